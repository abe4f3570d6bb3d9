//! Framing: decodes the bytes of a partition into rows.
//!
//! * A record is one physical line as the container engine or program wrote it. Each part of a split line is a record
//!   too.
//! * A line that does not match its framing is kept as text and counted.
//! * Framing is detected from content ([`sniff`]), never from a file name.
//! * A record over the length limit is truncated, whether or not its end was read. That counts as a loss.
//! * A record that follows a torn write is a record of its own, and the torn text is kept.
//! * Decoding depends only on the bytes and the state, never on batch boundaries. Only the search for a log's zone
//!   also uses the read times.

mod client_log;
mod container_log_state;
mod content_ids;
mod cri;
mod date_sample;
mod detect;
pub mod docker_stream;
pub mod json_file;
mod lifecycle;
mod line_encoding;
mod lines;
pub(crate) mod partial_lines;
mod prefix;
mod row_edit;
mod since;
mod stream_positions;
#[cfg(any(test, feature = "faults"))]
pub mod testing;
mod zone_sample;

pub(crate) use crate::base::event::template_of;
pub use container_log_state::ContainerLogState;
pub use content_ids::ContentIds;
pub use cri::Cri;
pub use date_sample::sample_dates;
pub use detect::{Framing, sniff};
pub use docker_stream::DockerStream;
pub use json_file::JsonFile;
pub use lifecycle::LifecycleDecoder;
pub(crate) use line_encoding::{mention_invalid_bytes, with_encoding};
pub(crate) use lines::has_late_prefix;
pub use lines::{LineDecoder, LineState};
pub use prefix::{PrefixLayout, PrefixNaming};
pub(crate) use prefix::{owner_of_pod, service_of_task};
pub(crate) use row_edit::edit_rows;
pub use since::drop_before;
pub use stream_positions::{StreamPositions, first_after, read_line};
pub(crate) use zone_sample::{rival_zone, sample_zone};

use crate::base::event::{
    Batch, EventKey, FileOffset, Identity, NO_TIME, Nanos, OutputStream, Row, RowFlags, Span, Text,
};
use crate::base::lexer::encoding::without_mark;

/// Default record length limit, in bytes. A tool's result with a screenshot has several MiB.
pub const DEFAULT_LINE_LIMIT: usize = 16 << 20;

/// Lowest configurable limit: a 16 KiB part of a split line can grow sixfold when JSON-escaped.
pub const MIN_LINE_LIMIT: usize = 128 << 10;

/// Highest configurable limit: span lengths have 29 bits, and a whole batch must fit in memory.
pub const MAX_LINE_LIMIT: usize = 64 << 20;

/// Reserves `more` bytes. The error names the settings to lower.
pub(crate) fn reserve(out: &mut Vec<u8>, more: usize) -> std::io::Result<()> {
    out.try_reserve(more).map_err(|_| {
        let text = format!("cannot allocate {more} bytes; lower `memory:` or `longest_line:`");
        std::io::Error::new(std::io::ErrorKind::OutOfMemory, text)
    })
}

/// Numbers the records of a stream that share an engine time, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
struct Ordinals {
    last: [(Nanos, u64); 3],
}

impl Default for Ordinals {
    fn default() -> Self {
        Ordinals { last: [(NO_TIME, u64::MAX); 3] }
    }
}

impl Ordinals {
    fn next(&mut self, stream: OutputStream, time: Nanos) -> u64 {
        let (last, ordinal) = &mut self.last[stream as usize];
        *ordinal = if *last == time { ordinal.wrapping_add(1) } else { 0 };
        *last = time;
        *ordinal
    }

    /// Continues numbering after the last record of each stream.
    fn after(streams: &StreamPositions) -> Ordinals {
        let last = streams
            .last
            .map(|(time, ordinal)| if time == NO_TIME { (time, u64::MAX) } else { (time, ordinal) });
        Ordinals { last }
    }
}

/// Returns the length to truncate a line to, without splitting a UTF-8 character.
pub(crate) fn truncated_len(line: &[u8], max_len: usize) -> usize {
    let mut end = max_len.min(line.len());
    // A character has at most three continuation bytes.
    for back in 0..4.min(end) {
        let byte = line[end - back - 1];
        if byte < 0x80 {
            break;
        }
        if byte >= 0xC0 {
            let whole = match byte {
                0xF0.. => 4,
                0xE0.. => 3,
                _ => 2,
            };
            if back + 1 < whole {
                end -= back + 1;
            }
            break;
        }
    }
    end
}

/// Offset of the first record in a buffer. Skips a byte order mark at the start of a partition or file.
fn first_record_start(batch: &Batch, buf: &[u8], seq: u64) -> usize {
    if seq == 0 || batch.offset == 0 { buf.len() - without_mark(buf).len() } else { 0 }
}

/// Builds the row for one line.
fn row(span: Span, time: Nanos, stream: OutputStream, seq: u64, position: u64) -> Row {
    Row {
        raw: span,
        message: span,
        engine_time: time,
        timestamp: time,
        key: EventKey { seq, index: 0 },
        position,
        records: 1,
        stream,
        flags: RowFlags::default(),
        ..Row::default()
    }
}

/// The position that identifies a record: its offset for a file, its ordinal for a container, otherwise its seq.
fn record_position(batch: &Batch, at: usize, ordinal: u64, seq: u64) -> u64 {
    match batch.partition.identity {
        Identity::Container => ordinal,
        Identity::File => batch.offset + at as u64,
        Identity::Stream | Identity::Content | Identity::Record => seq,
    }
}

/// The offset of the line at `at` in the buffer. It is meaningful only if the partition is a file.
fn file_offset(batch: &Batch, at: usize) -> FileOffset {
    FileOffset::new(batch.offset + at as u64)
}

/// Moves the text out of a batch, so that rows and side text can be added while the buffer is borrowed. The side text
/// stays in the batch. Undo with [`restore_text`].
fn take_text(batch: &mut Batch) -> Text {
    let mut text = std::mem::take(&mut batch.text);
    batch.text.side = std::mem::take(&mut text.side);
    text
}

fn restore_text(batch: &mut Batch, mut text: Text) {
    text.side = std::mem::take(&mut batch.text.side);
    batch.text = text;
}

/// Saves an id seed as 32 hexadecimal digits.
pub(crate) mod hex_seed {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(seed: &u128, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(&format_args!("{seed:032x}"))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<u128, D::Error> {
        let text = String::deserialize(d)?;
        u128::from_str_radix(&text, 16).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests;
