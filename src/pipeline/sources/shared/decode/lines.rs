//! Plain text or NDJSON: one record per line, with an optional prefix added by a tool.
//!
//! * All bytes are kept, including invalid UTF-8 and NUL. Only the line ending (`\n` or `\r\n`) and a sparse-file hole
//!   before a line are stripped.
//! * A prefix supplies the origin and engine time. A line that lacks the expected prefix is kept whole, counted, and
//!   gets the time of the previous line.
//! * If sniffing found no prefix, detection continues for the first [`DETECT_LINES`] lines, because a tool that follows
//!   a log may print a banner first. The layout applies from the line that reveals it.
//! * Without a prefix, lines have no engine time.

use std::sync::Arc;

use memchr::memchr;
use rustc_hash::FxHashMap;
use serde::Deserialize;
use serde_json::{Value, json};

use super::json_file::SPLIT_LEN;
use super::prefix::{LinePrefix, PrefixLayout, PrefixNaming, owner_of_pod, service_of_task};
use super::zone_sample::{ZoneSearch, rival_zone};
use super::{client_log, template_of};
use super::{file_offset, restore_text, row, take_text, truncated_len};
use crate::base::event::log_zone::LogZone;
use crate::base::event::time::TimeReader;
use crate::base::event::{
    Batch, EventKey, FileLead, Identity, NO_TIME, Nanos, Origin, OutputStream, Row, RowFlags, SharedOrigin,
    Span, StageState,
};
use crate::base::lexer::date_order::DateOrders;
use crate::base::lexer::encoding::without_mark;
use crate::mcp::desktop::DesktopClient;
use crate::pipeline::sources::shared::Decoder;

/// Maximum number of names whose rendered origin is cached. Further names are rendered again for each batch.
const MAX_CACHED_NAMES: usize = 1024;

/// Number of initial lines checked for a prefix.
const DETECT_LINES: u64 = 100;

/// Maximum length of a prefix, in bytes.
const MAX_PREFIX_LEN: usize = 600;

/// Minimum run of leading NUL bytes that counts as a hole.
const MIN_HOLE_LEN: usize = 16;

/// Decodes lines.
#[derive(Debug)]
pub struct LineDecoder {
    layout: PrefixLayout,
    max_len: usize,
    /// Number of initial lines checked for a prefix if `layout` has none.
    detect_lines: u64,
    date_orders: DateOrders,
    /// The zone that a sample of the input shows; `None` if the decoder looks for no zone.
    sampled_zone: Option<LogZone>,
}

impl LineDecoder {
    /// Creates a decoder for the given prefix layout that truncates records to `max_len` bytes.
    pub fn new(layout: PrefixLayout, max_len: usize) -> LineDecoder {
        LineDecoder {
            layout,
            max_len,
            detect_lines: DETECT_LINES,
            date_orders: DateOrders::ANY,
            sampled_zone: None,
        }
    }

    /// Creates a decoder without prefix detection.
    pub fn plain(max_len: usize) -> LineDecoder {
        LineDecoder {
            layout: PrefixLayout::default(),
            max_len,
            detect_lines: 0,
            date_orders: DateOrders::ANY,
            sampled_zone: None,
        }
    }

    /// Passes the findings from a sample of the input to every batch.
    pub fn with_sample(self, date_orders: DateOrders, sampled_zone: Option<LogZone>) -> LineDecoder {
        LineDecoder { date_orders, sampled_zone, ..self }
    }
}

/// Per-partition state of the line decoder.
#[derive(Clone, Debug)]
pub struct LineState {
    clock: TimeReader,
    last_time: Nanos,
    zone_search: ZoneSearch,
    /// The layout detected while decoding, if sniffing found none.
    detected: PrefixLayout,
    /// Start of the last line checked for a prefix, if it may start with a name. In a client's log, the last header with one.
    previous_line: Arc<[u8]>,
    /// Cache of origins by [`BatchNames::key`].
    names: Option<Arc<OriginCache>>,
}

type OriginCache = FxHashMap<Arc<[u8]>, Arc<SharedOrigin>>;

/// The names that have an origin in one batch.
#[derive(Default)]
struct BatchNames {
    /// The last line's name and container, with a line break between them.
    key: Vec<u8>,
    /// The index of that line's origin.
    last: u16,
    /// The index of each key's origin.
    indexes: FxHashMap<Arc<[u8]>, u16>,
}

impl Default for LineState {
    fn default() -> LineState {
        LineState::new(NO_TIME, PrefixLayout::default(), b"")
    }
}

impl LineState {
    fn new(last_time: Nanos, detected: PrefixLayout, previous_line: &[u8]) -> LineState {
        LineState {
            clock: TimeReader::default(),
            last_time,
            zone_search: ZoneSearch::default(),
            detected,
            previous_line: if previous_line.is_empty() { Arc::default() } else { previous_line.into() },
            names: None,
        }
    }

    /// Detects the layout from a line, alone or together with the previous one.
    fn detect_layout(&mut self, line: &[u8]) -> PrefixLayout {
        let line = &line[..line.len().min(MAX_PREFIX_LEN)];
        self.detected = match PrefixLayout::sniff(&[line]) {
            none if none == PrefixLayout::default() => PrefixLayout::sniff(&[&self.previous_line, line]),
            detected => detected,
        };
        self.previous_line = if PrefixLayout::may_be_named(line) { line.into() } else { Arc::default() };
        self.detected
    }
}

/// Whether the decoder detects a prefix in the first lines of a log for which sniffing found none.
pub(crate) fn has_late_prefix(head: &[u8]) -> bool {
    let mut state = LineState::default();
    let mut lines = without_mark(head).split(|byte| *byte == b'\n').take(DETECT_LINES as usize);
    lines.any(|line| state.detect_layout(line) != PrefixLayout::default())
}

impl Decoder for LineDecoder {
    type State = LineState;

    fn decode(&self, state: &mut LineState, batch: &mut Batch, mut seq: u64) -> u64 {
        batch.date_orders = self.date_orders;
        let text = take_text(batch);
        let buf = text.buf();
        if let (Some(sampled), Some(local)) = (self.sampled_zone, rival_zone()) {
            batch.log_zone = state.zone_search.advance(sampled, buf, batch.read_at, local);
        }
        let is_detected = self.layout == PrefixLayout::default() && self.detect_lines > 0;
        let mut layout = if is_detected { state.detected } else { self.layout };
        let first_row = batch.rows.len();
        let mut names = BatchNames::default();
        let mut at = 0;
        while at < buf.len() {
            let end = memchr(b'\n', &buf[at..]).map_or(buf.len(), |length| at + length);
            seq += 1;
            let line = &buf[at..end];
            if seq == 1 {
                at += line.len() - without_mark(line).len();
                warn_of_cr_line_ends(&batch.partition.name, line);
            }
            if buf[at..end].first() == Some(&0) {
                // A writer that keeps its offset after the file is truncated leaves a hole before its next line.
                let hole = buf[at..end].iter().take_while(|byte| **byte == 0).count();
                at += if hole < MIN_HOLE_LEN { 0 } else { hole };
            }
            let line = &buf[at..end];
            let mut length = line.strip_suffix(b"\r").unwrap_or(line).len();
            let mut flags = RowFlags::default();
            if length > self.max_len {
                length = truncated_len(line, self.max_len);
                flags.set(RowFlags::TRUNCATED);
                batch.counts.truncated += 1;
            }
            let (mut from, mut origin) = (0, 0);
            if seq <= self.detect_lines && layout == PrefixLayout::default() {
                layout = state.detect_layout(&line[..length]);
            }
            if let PrefixNaming::Client(client) = layout.naming {
                seq = push_client_rows(client, state, &mut names, batch, (at, &line[..length]), flags, seq);
                at = end + 1;
                continue;
            }
            if layout != PrefixLayout::default() {
                match layout.parse(&line[..length], &mut state.clock) {
                    Some(prefix) => {
                        from = prefix.text_start.min(length);
                        origin = origin_of(layout.naming, state, &mut names, batch, &prefix);
                        if prefix.time != NO_TIME {
                            state.last_time = prefix.time;
                        }
                    }
                    None => batch.counts.misframed += 1,
                }
            }
            let position = line_position(batch, at, seq);
            let mut row =
                row(Span::in_buf(at + from, at + length), state.last_time, OutputStream::None, seq, position);
            (row.origin, row.offset) = (origin, file_offset(batch, at));
            row.flags = flags;
            batch.rows.push(row);
            at = end + 1;
        }
        if let Some(lead) = batch.lead {
            hash_positions(&mut batch.rows[first_row..], buf, batch.offset, lead);
        }
        if layout != PrefixLayout::default() {
            remove_times_of_parts(batch, buf, first_row);
        }
        restore_text(batch, text);
        seq
    }
}

#[inline]
fn line_position(batch: &Batch, at: usize, seq: u64) -> u64 {
    match batch.partition.identity {
        Identity::Stream | Identity::Content | Identity::Record => seq,
        Identity::File | Identity::Container => batch.offset + at as u64,
    }
}

/// Replaces the rows' positions, which are offsets, with hashes. `buf` starts at `offset` of its file, after `lead`.
fn hash_positions(rows: &mut [Row], buf: &[u8], offset: u64, mut lead: FileLead) {
    for row in rows {
        let start = (row.position - offset) as usize;
        lead = lead.after(offset, &buf[..start]);
        row.position = lead.position_of(row.position, &buf[start..row.raw.start() + row.raw.len()]);
    }
}

/// Adds the rows for the line at an offset of a desktop client's log. Returns the last one's seq.
#[cold]
fn push_client_rows(
    client: DesktopClient,
    state: &mut LineState,
    names: &mut BatchNames,
    batch: &mut Batch,
    (at, line): (usize, &[u8]),
    flags: RowFlags,
    mut seq: u64,
) -> u64 {
    let mut header = state.previous_line.clone();
    let name = client_log::server_of(line, &mut header, &batch.partition.origin.origin);
    let prefix = LinePrefix { name, container: b"", time: NO_TIME, text_start: 0 };
    let origin = origin_of(PrefixNaming::Client(client), state, names, batch, &prefix);
    state.previous_line = header;
    let first = seq;
    client_log::unwrap(client, line, |text| {
        let span = Span::in_buf(at + text.range.start, at + text.range.end).escaped(text.is_escaped);
        let position = line_position(batch, if seq == first { at } else { span.start() }, seq);
        let mut row = row(span, text.time, OutputStream::None, seq, position);
        (row.origin, row.offset, row.flags) = (origin, file_offset(batch, at), flags);
        batch.rows.push(row);
        seq += 1;
    });
    seq - 1
}

/// Warns if an input's first line is many lines that end in CR alone. They are not split, because a progress bar redraws
/// one line in the same way.
#[cold]
fn warn_of_cr_line_ends(input: &str, first_line: &[u8]) {
    let is_progress_bar = first_line.starts_with(b"\r");
    if !is_progress_bar && memchr::memchr_iter(b'\r', first_line.trim_ascii_end()).nth(1).is_some() {
        tracing::warn!(
            r"{input}: lines that end in CR alone are read as one record; convert them with `tr '\r' '\n'`"
        );
    }
}

/// `docker logs -t` repeats a long line's time before each of its parts.
fn remove_times_of_parts(batch: &mut Batch, buf: &[u8], first_row: usize) {
    let is_split = |row: &&mut Row| {
        row.raw.len() > SPLIT_LEN && row.engine_time != NO_TIME && !row.raw.is_side() && !row.raw.is_escaped()
    };
    for row in batch.rows[first_row..].iter_mut().filter(is_split) {
        let (before, rest) = buf.split_at(row.raw.start());
        let Some(time) = before.last_chunk::<{ "2026-01-27T16:47:30.123456789Z ".len() }>() else { continue };

        let (mut rest, mut joined) = (&rest[..row.raw.len()], Vec::new());
        while let Some((part, next)) = rest.split_at_checked(SPLIT_LEN)
            && let Some(next) = next.strip_prefix(time).filter(|_| time.ends_with(b"Z "))
        {
            joined.extend_from_slice(part);
            rest = next;
        }
        if !joined.is_empty() {
            joined.extend_from_slice(rest);
            row.raw = batch.text.push(&joined);
            row.message = row.raw;
        }
    }
}

/// The index of the line's origin in the batch.
fn origin_of(
    naming: PrefixNaming,
    state: &mut LineState,
    names: &mut BatchNames,
    batch: &mut Batch,
    prefix: &LinePrefix<'_>,
) -> u16 {
    if naming == PrefixNaming::None {
        return 0;
    }
    if let Some([b'\n', container @ ..]) = names.key.strip_prefix(prefix.name)
        && *container == *prefix.container
    {
        return names.last;
    }

    names.key.clear();
    names.key.extend_from_slice(prefix.name);
    names.key.push(b'\n');
    names.key.extend_from_slice(prefix.container);
    let known = names.indexes.get(names.key.as_slice()).copied();
    names.last = match known {
        Some(index) => index,
        None => add_origin(naming, state, names, batch, prefix),
    };
    names.last
}

/// Adds the origin of the last line to the batch, and returns its index.
fn add_origin(
    naming: PrefixNaming,
    state: &mut LineState,
    names: &mut BatchNames,
    batch: &mut Batch,
    prefix: &LinePrefix<'_>,
) -> u16 {
    let Ok(index) = u16::try_from(batch.origins.len()) else { return 0 };
    let cache = state.names.get_or_insert_default();
    if let Some((key, shared)) = cache.get_key_value(names.key.as_slice()) {
        names.indexes.insert(key.clone(), index);
        batch.origins.push(shared.clone());
        return index;
    }

    let shared = match naming {
        PrefixNaming::Client(client) => {
            client_log::to_origin(client, prefix.name, &batch.partition.origin.origin)
        }
        _ => SharedOrigin::new(origin_from_prefix(naming, prefix)),
    };
    let key: Arc<[u8]> = Arc::from(names.key.as_slice());
    if cache.len() < MAX_CACHED_NAMES {
        Arc::make_mut(cache).insert(key.clone(), shared.clone());
    }
    names.indexes.insert(key, index);
    batch.origins.push(shared);
    index
}

fn origin_from_prefix(naming: PrefixNaming, prefix: &LinePrefix<'_>) -> Origin {
    let name = String::from_utf8_lossy(prefix.name).into_owned();
    match naming {
        PrefixNaming::None | PrefixNaming::Client(_) => Origin::default(),
        PrefixNaming::Compose => Origin {
            template: template_of(&name).or(service_of_task(&name)).map(str::to_owned),
            container: Some(name.clone()),
            deployment: Some(name),
            ..Origin::default()
        },
        PrefixNaming::Kubectl | PrefixNaming::Stern => {
            let owner = owner_of_pod(&name);
            Origin {
                template: template_of(owner).map(str::to_owned),
                deployment: Some(owner.to_owned()),
                container: Some(format!("{name}/{}", String::from_utf8_lossy(prefix.container))),
                ..Origin::default()
            }
        }
    }
}
impl StageState for LineState {
    fn pending_keys(&self) -> Vec<EventKey> {
        Vec::new()
    }

    fn save(&self) -> Value {
        let before = String::from_utf8_lossy(&self.previous_line);
        let mut saved =
            json!({ "version": 1, "last": self.last_time, "shown": self.detected, "before": before });
        if !self.zone_search.zone.is_unknown() {
            saved["zone"] = json!(self.zone_search.zone);
        }
        saved
    }

    fn restore(saved: &Value) -> Result<LineState, String> {
        if saved["version"] != 1 {
            return Err(format!("unknown decoder state version {}", saved["version"]));
        }
        let last = saved["last"].as_i64().ok_or("invalid decoder state")?;
        let detected = PrefixLayout::deserialize(&saved["shown"]).unwrap_or_default();
        let mut state =
            LineState::new(last, detected, saved["before"].as_str().unwrap_or_default().as_bytes());
        state.zone_search.zone = LogZone::deserialize(&saved["zone"]).unwrap_or_default();
        Ok(state)
    }
}

#[cfg(test)]
mod tests;
