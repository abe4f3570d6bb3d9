//! Selects the journal's entries, and makes rows of them. An event's id derives from its cursor.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use glob::Pattern;
use rustc_hash::FxHashMap;
use serde_json::{Value, json};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::cursor;
use super::entries::{self, Entry};
use crate::base::event::envelope::SENDER_LABEL;
use crate::base::event::partition::to_name;
use crate::base::event::{
    Batch, EventKey, FlushReason, Level, Nanos, Origin, OutputStream, Row, RowFlags, SharedOrigin, Span,
    StageState,
};
use crate::base::self_container;
use crate::pipeline::sources::container_files::container_origin;
use crate::pipeline::sources::shared::Decoder;
use crate::pipeline::sources::shared::decode::partial_lines::{PartLink, PartialLines, SourceRecord};

/// The starts of the names that number or time an entry. They differ between the lines of one record, and are not kept.
const BOOKKEEPING: [&str; 7] = [
    "__",
    "_SOURCE_",
    "_LINE_BREAK",
    "CONTAINER_PARTIAL_",
    "CONTAINER_LOG_",
    "SYSLOG_TIMESTAMP",
    "SYSLOG_RAW",
];

/// The most writers whose split lines wait for their last part.
const MAX_SPLIT_LINES: usize = 64;

/// The number of entries after which a selection without a match is reported.
const MAX_UNMATCHED: u64 = 10_000;

/// A condition: one of the fields has one of the values.
pub(super) struct FieldMatch {
    pub fields: Vec<String>,
    pub values: Vec<Pattern>,
}

impl FieldMatch {
    fn matches(&self, entry: &Entry<'_>) -> bool {
        let message = (&b"MESSAGE"[..], &entry.record[entry.message.clone()]);
        entry.fields.iter().chain([&message]).any(|(name, value)| {
            self.fields.iter().any(|own| own.as_bytes() == *name)
                && self.values.iter().any(|pattern| pattern.matches(&String::from_utf8_lossy(value)))
        })
    }
}

/// Decodes the records of [`entries`].
pub(super) struct JournalDecoder {
    conditions: Vec<FieldMatch>,
    pub max_line_bytes: usize,
    own_pid: String,
    has_matched: AtomicBool,
    unmatched: AtomicU64,
}

/// The writers that have unfinished lines, by their container or stream.
#[derive(Clone, Debug, Default)]
pub(super) struct SplitLines(BTreeMap<String, (Arc<SharedOrigin>, PartialLines)>);

impl StageState for SplitLines {
    fn pending_keys(&self) -> Vec<EventKey> {
        self.0.values().flat_map(|(_, lines)| lines.pending_keys()).collect()
    }

    fn save(&self) -> Value {
        self.0
            .iter()
            .map(|(writer, (shared, lines))| json!([writer, shared.origin, shared.envelope, lines]))
            .collect()
    }

    fn restore(saved: &Value) -> Result<SplitLines, String> {
        let saved: Vec<(String, Origin, String, PartialLines)> =
            serde_json::from_value(saved.clone()).map_err(|why| why.to_string())?;
        let mut state = SplitLines::default();
        for (writer, origin, envelope, lines) in saved {
            state.0.insert(writer, (SharedOrigin::with_envelope(origin, envelope), lines));
        }
        Ok(state)
    }
}

impl SplitLines {
    fn flush(&mut self, batch: &mut Batch, now: Nanos, reason: FlushReason) {
        self.0.retain(|_, (origin, lines)| {
            let first = batch.rows.len();
            lines.flush(batch, now, reason);
            if batch.rows.len() > first {
                let index = add_origin(batch, origin.clone());
                batch.rows[first..].iter_mut().for_each(|row| row.origin = index);
            }
            !lines.pending_keys().is_empty()
        });
    }
}

impl JournalDecoder {
    pub fn new(conditions: Vec<FieldMatch>, max_line_bytes: usize) -> JournalDecoder {
        let own_pid = std::process::id().to_string();
        JournalDecoder { conditions, max_line_bytes, own_pid, has_matched: false.into(), unmatched: 0.into() }
    }

    fn selects(&self, entry: &Entry<'_>) -> bool {
        if !self.conditions.iter().all(|condition| condition.matches(entry)) {
            if self.unmatched.fetch_add(1, Ordering::Relaxed) == MAX_UNMATCHED {
                self.warn_if_unmatched();
            }
            return false;
        }
        self.has_matched.store(true, Ordering::Relaxed);

        let is_own_process = entry.text("_COMM") == Some("mcpp") && entry.text("_PID") == Some(&self.own_pid);
        !is_own_process && !entry.text("CONTAINER_ID_FULL").is_some_and(self_container::is_own)
    }

    /// Warns once.
    fn warn_if_unmatched(&self) {
        if self.unmatched.load(Ordering::Relaxed) > 0 && !self.has_matched.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "no entry of the journal has matched `units` and `matches` yet; `journalctl -o verbose` shows their fields"
            );
        }
    }
}

impl Decoder for JournalDecoder {
    type State = SplitLines;

    fn decode(&self, state: &mut SplitLines, batch: &mut Batch, mut seq: u64) -> u64 {
        let first = batch.rows.len();
        // A copy, because joining lines changes the batch.
        let records = batch.text.buf().to_vec();
        let mut origins = FxHashMap::default();
        let mut at = 0;

        while at < records.len() {
            let entry = Entry::read(&records[at..]);
            seq += 1;
            let part = to_part(&entry, at, seq, batch.read_at);
            at += entry.record.len();

            let row = batch.rows.len();
            if !self.selects(&entry) {
                batch.rows.push(part.to_row());
                batch.drop_row(row);
                continue;
            }

            let writer =
                entry.text("CONTAINER_ID_FULL").or_else(|| entry.text("_STREAM_ID")).unwrap_or_default();
            if writer.is_empty() && part.bytes.trim_ascii().is_empty() {
                add_fields_as_line(batch, &entry, &part);
                continue;
            }

            let hash = kept_fields(&entry)
                .fold(0, |hash, (name, value)| xxh3_64_with_seed(value, xxh3_64_with_seed(name, hash)));
            let origin = *origins.entry(hash).or_insert_with(|| add_origin(batch, to_origin(&entry)));

            let mut lines = state.0.remove(writer).map(|(_, lines)| lines).unwrap_or_default();
            lines.push(batch, &part, self.max_line_bytes, PartLink::Order);
            let added = &mut batch.rows[row..];
            added.iter_mut().for_each(|row| row.origin = origin);
            if let Some(last) = added.last_mut()
                && entry.is_truncated()
            {
                last.flags.set(RowFlags::TRUNCATED);
                batch.counts.truncated += 1;
            }

            // A busy journal is never idle, so its own times end the lines of the other writers.
            let reason =
                if state.0.len() < MAX_SPLIT_LINES { FlushReason::Idle } else { FlushReason::EndOfText };
            state.flush(batch, part.time, reason);
            if !lines.pending_keys().is_empty() {
                state.0.insert(writer.to_owned(), (batch.origins[usize::from(origin)].clone(), lines));
            }
        }

        batch.add_envelopes(&batch.rows_in_envelopes(first));
        seq
    }

    fn flush(&self, state: &mut SplitLines, batch: &mut Batch, now: Nanos, end: FlushReason) {
        let first = batch.rows.len();
        state.flush(batch, now, end);
        batch.add_envelopes(&batch.rows_in_envelopes(first));
        self.warn_if_unmatched();
    }

    fn first_record_len(&self, bytes: &[u8]) -> usize {
        Entry::read(bytes).record.len()
    }
}

/// Makes a line of JSON of an entry without text, which `parse` would drop as blank.
fn add_fields_as_line(batch: &mut Batch, entry: &Entry<'_>, part: &SourceRecord<'_>) {
    let shared = to_origin(entry);
    let line = batch.text.push(shared.envelope.as_bytes());
    let origin = add_origin(batch, SharedOrigin::new(shared.origin.clone()));
    batch.rows.push(Row { raw: line, message: line, origin, ..part.to_row() });
}

fn add_origin(batch: &mut Batch, origin: Arc<SharedOrigin>) -> u16 {
    batch.origins.push(origin);
    // A batch is too small for 65,536 origins.
    (batch.origins.len() - 1) as u16
}

/// The line, or part of a line, of the entry at `offset` in its batch.
fn to_part<'a>(entry: &Entry<'a>, offset: usize, seq: u64, read_at: Nanos) -> SourceRecord<'a> {
    let partial = entry.text("CONTAINER_PARTIAL_MESSAGE") == Some("true")
        || entry.text("_LINE_BREAK") == Some("line-max");
    let mut bytes = &entry.record[entry.message.clone()];
    if !partial {
        // Podman keeps the line end.
        bytes = bytes.strip_suffix(b"\n").unwrap_or(bytes);
        bytes = bytes.strip_suffix(b"\r").unwrap_or(bytes);
    }

    let start = offset + entry.message.start;
    SourceRecord {
        bytes,
        span: Span::in_buf(start, start + bytes.len()),
        time: entries::time(entry.record).unwrap_or(read_at),
        stream: stream_of(entry),
        seq,
        position: xxh3_64(cursor::entry_of(entry.text("__CURSOR").unwrap_or_default()).as_bytes()),
        offset: None.into(),
        partial,
    }
}

fn severity_of(entry: &Entry<'_>) -> Option<u8> {
    entry.text("PRIORITY")?.parse().ok().filter(|severity| *severity < 8)
}

fn stream_of(entry: &Entry<'_>) -> OutputStream {
    if entry.text("CONTAINER_ID_FULL").is_some() {
        OutputStream::of_severity(severity_of(entry))
    } else {
        OutputStream::None
    }
}

fn kept_fields<'a>(entry: &Entry<'a>) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
    entry
        .fields
        .iter()
        .copied()
        .filter(|(name, _)| !BOOKKEEPING.iter().any(|start| name.starts_with(start.as_bytes())))
}

fn to_origin(entry: &Entry<'_>) -> Arc<SharedOrigin> {
    let name = |field| entry.text(field).map(to_name);
    let origin = match name("CONTAINER_ID_FULL") {
        Some(id) => container_origin(
            &id,
            name("CONTAINER_NAME").as_deref(),
            name("IMAGE_NAME").as_deref(),
            Vec::new(),
        ),
        None => {
            let unit = entry.text("_SYSTEMD_USER_UNIT").or_else(|| entry.text("_SYSTEMD_UNIT"));
            let service = unit.and_then(|unit| unit.strip_suffix(".service")).map(to_name);
            Origin {
                deployment: service.or_else(|| name("SYSLOG_IDENTIFIER")).or_else(|| name("_COMM")),
                labels: Vec::from_iter(name("_HOSTNAME").map(|host| (SENDER_LABEL.to_owned(), host))),
                ..Origin::default()
            }
        }
    };

    let mut envelope = json!({});
    for (name, value) in kept_fields(entry) {
        let value = Value::from(String::from_utf8_lossy(value));
        // A field may occur several times.
        match &mut envelope[&*String::from_utf8_lossy(name)] {
            absent @ Value::Null => *absent = value,
            Value::Array(earlier) => earlier.push(value),
            earlier => *earlier = json!([earlier, value]),
        }
    }
    if let (Some(severity), OutputStream::None) = (severity_of(entry), stream_of(entry)) {
        envelope["severity"] = Level::SYSLOG_NAMES[usize::from(severity)].into();
    }
    SharedOrigin::with_envelope(origin, envelope.to_string())
}
