//! The part of a block's entry that has a fixed size. It is a stored format; another one needs another [`VERSION`].

use std::sync::LazyLock;

use memchr::memmem::Finder;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::base::event::Nanos;
use crate::base::event::time::TimeReader;
use crate::base::lexer::export_line::{exported_time, is_whole_export_line, parse_id};
use crate::base::lexer::json;
use crate::base::telemetry::TimeExtent;

/// Part of the checksum, so that an entry of another version counts as damaged.
const VERSION: u64 = 1;

static DEPLOYMENT: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(br#"","deployment":""#));
static RECORD_START: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(br#"{"timestamp":""#));

/// The lines of a block.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct BlockSummary {
    pub text_bytes: u32,
    /// The size of its gzip member, if it has its own.
    pub(super) stored_bytes: u32,
    /// The exported lines that have a message. Derived calls have none, and are no context.
    pub messages: u32,
    pub times: TimeExtent,
    /// Whether an exported line has no time.
    pub has_untimed: bool,
    /// Whether a line is damaged or no export. Nothing is known about such a line.
    pub has_foreign: bool,
    /// Whether a line names no origin and no tool. Its calls are extracted when it is read, also from other lines.
    pub has_unextracted: bool,
    pub(super) filter_bytes: u16,
    filter_hash: u64,
}

/// Whether a line is a whole record of mcpp's export or of its `file` sink.
pub(crate) fn is_exported(line: &[u8]) -> bool {
    let is_own_start = exported_time(line).is_some()
        || line.starts_with(br#"{"level":""#)
        || line.starts_with(br#"{"message":""#);
    is_whole_export_line(line)
        || is_own_start && parse_id(line.trim_ascii_end()).is_some() && json::is_object(line)
}

impl BlockSummary {
    pub(super) const BYTES: usize = 49;

    /// Summarises a block. `add_server` gets each line's deployment as it is stored, or `None` if that is not known.
    pub(super) fn of(block: &[u8], mut add_server: impl FnMut(Option<&[u8]>)) -> BlockSummary {
        let mut summary = BlockSummary {
            text_bytes: block.len() as u32,
            has_foreign: !block.ends_with(b"\n"),
            ..BlockSummary::default()
        };
        let mut clock = TimeReader::default();
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', block) {
            let line = block[std::mem::replace(&mut start, end + 1)..end].trim_ascii_end();
            let time = exported_time(line).and_then(|text| clock.read_utc(text));
            time.into_iter().for_each(|time| summary.times.add(time));

            let (message, server) = split_at_server(line).unzip();
            // Only the lines that may be cut or unusual are worth a check of their JSON.
            let is_usual = time.is_some()
                && server.is_some()
                && line.ends_with(b"}")
                && RECORD_START.find(&line[1..]).is_none();
            if !is_usual && !is_exported(line) {
                summary.has_foreign = true;
                continue;
            }

            add_server(server.filter(|name| !name.is_empty() && !name.contains(&b'\\') && time.is_some()));
            let is_blank = message
                .map_or_else(|| memchr::memmem::find(line, br#""message":"""#).is_some(), <[u8]>::is_empty);
            summary.messages += u32::from(!is_blank);
            summary.has_untimed |= time.is_none();
            summary.has_unextracted =
                summary.has_unextracted || server.is_none() && !is_whole_export_line(line);
        }
        summary
    }

    pub(super) fn with_filter(self, filter: &[u8]) -> BlockSummary {
        BlockSummary { filter_bytes: filter.len() as u16, filter_hash: xxh3_64(filter), ..self }
    }

    /// Whether it has a filter, and these bytes are that.
    pub(super) fn has_filter(&self, filter: &[u8]) -> bool {
        !filter.is_empty() && xxh3_64(filter) == self.filter_hash
    }

    /// The stored form, whose checksum also covers `seal`.
    pub(super) fn encode(&self, seal: u64) -> Vec<u8> {
        let (first, last) = self.times.0.unwrap_or((Nanos::MAX, Nanos::MIN));
        let mut bytes = Vec::with_capacity(BlockSummary::BYTES);
        bytes.extend(
            [self.text_bytes, self.stored_bytes, self.messages].into_iter().flat_map(u32::to_le_bytes),
        );
        bytes.extend([first, last].into_iter().flat_map(Nanos::to_le_bytes));
        bytes.extend([self.has_untimed, self.has_foreign, self.has_unextracted].map(u8::from));
        bytes.extend(self.filter_bytes.to_le_bytes());
        bytes.extend(self.filter_hash.to_le_bytes());
        bytes.extend(xxh3_64_with_seed(&bytes, seal ^ VERSION).to_le_bytes());
        bytes
    }

    /// Returns `None` if the bytes are damaged, or have another seal.
    pub(super) fn decode(bytes: &[u8], seal: u64) -> Option<BlockSummary> {
        fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
            bytes.split_off(..N)?.try_into().ok()
        }

        let (mut body, checksum) = bytes.split_last_chunk()?;
        if u64::from_le_bytes(*checksum) != xxh3_64_with_seed(body, seal ^ VERSION) {
            return None;
        }
        let body = &mut body;
        Some(BlockSummary {
            text_bytes: u32::from_le_bytes(take(body)?),
            stored_bytes: u32::from_le_bytes(take(body)?),
            messages: u32::from_le_bytes(take(body)?),
            times: TimeExtent(
                Some((Nanos::from_le_bytes(take(body)?), Nanos::from_le_bytes(take(body)?)))
                    .filter(|(first, last)| first <= last),
            ),
            has_untimed: take(body)? != [0],
            has_foreign: take(body)? != [0],
            has_unextracted: take(body)? != [0],
            filter_bytes: u16::from_le_bytes(take(body)?),
            filter_hash: u64::from_le_bytes(take(body)?),
        })
    }
}

/// The message and the deployment of a line in which the one follows the other.
fn split_at_server(line: &[u8]) -> Option<(&[u8], &[u8])> {
    const MESSAGE: &[u8] = br#""message":""#;
    let end = DEPLOYMENT.find(line)?;
    // Every quote within the message is escaped.
    let quote = memchr::memrchr_iter(b'"', &line[..end]).find(|at| !line[..*at].ends_with(b"\\"))?;
    let is_top = line[..=quote].ends_with(MESSAGE) && !line.get(1..quote)?.contains(&b'{');
    let rest = &line[end + DEPLOYMENT.needle().len()..];
    is_top.then_some((&line[quote + 1..end], &rest[..memchr::memchr(b'"', rest)?]))
}
