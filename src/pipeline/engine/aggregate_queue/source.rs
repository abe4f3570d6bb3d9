//! The source and decoder that read an aggregate queue.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::AggregateQueue;
use crate::base::event::escape::escape_into;
use crate::base::event::time::TimeWriter;
use crate::base::event::unix_now;
use crate::base::event::{
    Batch, BoxFuture, Cell, EventKey, Field, FlushReason, Identity, Level, Origin, OutputStream, PartitionId,
    RecordField, Row, RowFlags, Schema, SharedOrigin, StageState,
};
use crate::base::lexer::short_text::lossy_str;
use crate::base::text::ndjson::milliseconds;
use crate::pipeline::sources::shared::sender::{MAX_BATCH_BYTES, PartitionSender};
use crate::pipeline::sources::shared::{
    Decoder, PartitionStart, RunMode, Shutdown, Source, SourceError, SourceSender,
};
use crate::pipeline::stages::aggregator::{EmittedEvent, OwnedEvent, OwnedValue};

/// Room for an event of a few fields.
const USUAL_LINE_BYTES: usize = 512;

/// A queued event: either emitted (`made`) or late (`read`).
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct QueuedEvent {
    pub(super) number: u64,
    /// 32 hexadecimal digits.
    pub(super) id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) made: Option<EmittedEvent>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) read: Option<OwnedEvent>,
}

impl QueuedEvent {
    /// Serialises to one JSON line, without the newline.
    pub(super) fn to_line(&self) -> String {
        let mut line = Vec::with_capacity(USUAL_LINE_BYTES);
        serde_json::to_writer(&mut line, self).expect("strings and numbers always serialise");
        String::from_utf8(line).expect("JSON is UTF-8")
    }
}

/// Reads an [`AggregateQueue`].
pub(in crate::pipeline::engine) struct QueueSource {
    pub(in crate::pipeline::engine) queue: Arc<AggregateQueue>,
    /// Schema of the queued events.
    pub(in crate::pipeline::engine) schema: Schema,
    /// Whether undelivered events are saved for the next run.
    pub(in crate::pipeline::engine) persistent: bool,
}

impl Source for QueueSource {
    fn schema(&self) -> Schema {
        self.schema.clone()
    }

    fn resumes(&self) -> bool {
        self.persistent
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        _mode: RunMode,
        mut shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        Box::pin(async move {
            let (mut next, mut partition) = self.open(&sender);
            // Without persistence, ignore shutdown and drain the queue. The sink enforces the deadline.
            let persistent = self.persistent;
            let stopped = async move {
                if !persistent || shutdown.wait_for(|stop| *stop).await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            tokio::pin!(stopped);
            sender.ready();
            loop {
                let (bytes, end) = self.queue.read(next, MAX_BATCH_BYTES);
                if end > next {
                    let mut permit = tokio::select! {
                        permit = partition.acquire(bytes.len()) => permit,
                        () = &mut stopped => break,
                    };
                    next = end;
                    permit.buffer.clear();
                    permit.buffer.extend_from_slice(&bytes);
                    if !partition.send(permit, 0, 0, unix_now(), position(next), None) {
                        break;
                    }
                    continue;
                }
                // Sinks that merge in time order wait for this message.
                partition.send_marker(unix_now(), position(next), FlushReason::Idle);
                if self.queue.is_drained(next) {
                    partition.send_marker(unix_now(), position(next), FlushReason::EndOfInput);
                    break;
                }
                tokio::select! {
                    () = self.queue.changed.notified() => {}
                    () = &mut stopped => break,
                }
            }
            Ok(())
        })
    }
}

impl QueueSource {
    /// Opens the queue as a partition. Returns the next event number and the partition's sender.
    fn open(&self, sender: &SourceSender) -> (u64, PartitionSender) {
        let key = format!("{:016x}", self.queue.epoch);
        sender.unclaimed().iter().filter(|other| **other != key).for_each(|other| sender.forget(other));
        let first = self.queue.lock().first;
        // The queue may still contain events delivered before a kill.
        let saved = sender.resume(&key).filter(|saved| saved.seq >= first);
        let next = saved.as_ref().map_or(first, |saved| saved.seq);
        let partition = PartitionId {
            key,
            name: String::new(),
            path: None,
            identity: Identity::Record,
            origin: SharedOrigin::new(Origin::default()),
        };
        let opened = PartitionStart {
            decoder: Arc::new(QueueDecoder),
            saved: saved.map(Box::new),
            seq: next,
            start: position(next),
        };
        let mut partition_sender = sender.open(partition, opened);
        self.queue.lock().committed = Some(
            partition_sender
                .track_committed_offset(next, crate::pipeline::sources::shared::sender::CommitPoint::Spooled),
        );
        (next, partition_sender)
    }
}

impl AggregateQueue {
    /// Reads about `max_bytes` of published lines, starting at `next`. Returns them and the following number.
    fn read(&self, next: u64, max_bytes: usize) -> (Vec<u8>, u64) {
        let state = self.lock();
        let (mut bytes, mut number) = (Vec::new(), next.max(state.first));
        while number < state.saved && bytes.len() < max_bytes {
            let Some(line) = state.lines.get((number - state.first) as usize) else { break };
            bytes.extend_from_slice(line.as_bytes());
            bytes.push(b'\n');
            number += 1;
        }
        (bytes, number)
    }

    /// Whether the queue is closed and has no events from `next` on.
    fn is_drained(&self, next: u64) -> bool {
        let state = self.lock();
        state.ended && next >= state.saved
    }
}

fn position(next: u64) -> Value {
    json!({ "next": next })
}

/// Decodes queue lines into events.
#[derive(Debug)]
struct QueueDecoder;

/// The decoder is stateless.
#[derive(Clone, Debug, Default)]
struct NoState;

impl StageState for NoState {
    fn pending_keys(&self) -> Vec<EventKey> {
        Vec::new()
    }

    fn save(&self) -> Value {
        Value::Null
    }

    fn restore(_saved: &Value) -> Result<NoState, String> {
        Ok(NoState)
    }
}

impl Decoder for QueueDecoder {
    type State = NoState;

    fn decode(&self, _state: &mut NoState, batch: &mut Batch, mut seq: u64) -> u64 {
        // The copy shares the buffer.
        let text = batch.text.clone();
        let lines = lossy_str(text.buf());
        let mut scratch = EventScratch::default();
        batch.seeds.clear();
        for line in lines.lines() {
            let Ok(QueuedEvent { number, id, made, read }) = serde_json::from_str(line) else { continue };
            let advanced = number + 1 - seq;
            seq = number + 1;
            let id = u128::from_str_radix(&id, 16).unwrap_or_default();
            let Some(late) = read.filter(OwnedEvent::is_valid) else {
                // Count these as emitted, not as read.
                batch.counts.unused += advanced;
                batch.counts.emitted += u64::from(made.is_some());
                batch.seeds.push(id);
                made.iter().for_each(|made| push_event(batch, seq, made, &mut scratch));
                continue;
            };
            batch.counts.unused += advanced - 1;
            let at = batch.rows.len();
            let row = late.insert_into(batch, at);
            batch.seeds.push(id);
            let seed = (batch.seeds.len() - 1) as u16;
            // The seed is used as the id only if `records` is 1.
            batch.rows.push(Row { key: EventKey { seq, index: 0 }, records: 1, seed, ..row });
        }
        if batch.seeds.is_empty() {
            batch.seeds.push(0);
        }
        seq
    }
}

/// What the emitted events of a batch share.
#[derive(Default)]
struct EventScratch {
    /// Those that have occurred. They are few, and [`Field::named`] takes a lock.
    fields: FxHashMap<&'static str, Field>,
    logfmt: Vec<u8>,
}

/// Appends an emitted event whose id is the batch's last seed.
fn push_event(batch: &mut Batch, seq: u64, event: &EmittedEvent, scratch: &mut EventScratch) {
    let at = batch.rows.len();
    let EventScratch { fields, logfmt } = scratch;
    logfmt.clear();
    let mut origin = Origin::default();
    let mut row = Row {
        timestamp: event.time,
        engine_time: event.time,
        key: EventKey { seq, index: 0 },
        position: seq,
        records: 1,
        fields_start: batch.pairs.len() as u32,
        seed: (batch.seeds.len() - 1) as u16,
        flags: RowFlags::PARSED,
        ..Row::default()
    };
    batch.rows.push(row);
    let mut message = None;
    for (name, value) in &event.fields {
        let field = fields.get(name.as_str()).copied().unwrap_or_else(|| {
            let field = Field::named(name);
            fields.insert(field.name(), field);
            field
        });
        let text = match value {
            OwnedValue::Text(text) => text.as_str(),
            _ => "",
        };
        match field {
            Field::DEPLOYMENT => origin.deployment = Some(text.to_owned()),
            Field::TEMPLATE => origin.template = Some(text.to_owned()),
            Field::CONTAINER => origin.container = Some(text.to_owned()),
            Field::EVENT_KIND => {
                let cell = cell(batch, value);
                batch.set(at, field, cell);
            }
            _ => {
                if name != "window.end" && field != Field::LEVEL {
                    write_logfmt(name, value, logfmt);
                }
                match field {
                    Field::MESSAGE => message = Some(batch.text.push(text.as_bytes())),
                    Field::LEVEL => row.level = Level::parse(text.as_bytes()),
                    Field::STREAM => {
                        row.stream =
                            if text == "stderr" { OutputStream::Stderr } else { OutputStream::Stdout }
                    }
                    _ if field.known().is_some() => {
                        let cell = cell(batch, value);
                        batch.set(at, field, cell);
                    }
                    _ => {
                        let (key, value) = (batch.text.push(name.as_bytes()), cell(batch, value));
                        batch.pairs.push(RecordField { key, value });
                        row.fields_len += 1;
                    }
                }
            }
        }
    }
    row.raw = batch.text.push(logfmt);
    row.message = message.unwrap_or(row.raw);
    if origin != Origin::default() {
        let known = batch.origins.iter().position(|known| known.origin == origin);
        row.origin = known.unwrap_or_else(|| {
            batch.origins.push(SharedOrigin::new(origin));
            batch.origins.len() - 1
        }) as u16;
    }
    batch.rows[at] = row;
}

/// Stores a value in the batch.
fn cell(batch: &mut Batch, value: &OwnedValue) -> Cell {
    value.as_value().to_cell(&mut batch.text.side)
}

/// Appends `name=value` in logfmt.
fn write_logfmt(name: &str, value: &OwnedValue, out: &mut Vec<u8>) {
    if !out.is_empty() {
        out.push(b' ');
    }
    out.extend_from_slice(name.as_bytes());
    out.push(b'=');
    match value {
        OwnedValue::Json(text) => out.extend_from_slice(text.as_bytes()),
        OwnedValue::Text(text) => {
            let plain = |byte: u8| byte > b' ' && !matches!(byte, b'"' | b'=' | b'\\' | 127);
            if !text.is_empty() && text.bytes().all(plain) {
                out.extend_from_slice(text.as_bytes());
            } else {
                out.push(b'"');
                escape_into(text.as_bytes(), out);
                out.push(b'"');
            }
        }
        OwnedValue::Duration(ns) => {
            milliseconds(*ns, out);
            out.extend_from_slice(b"ms");
        }
        OwnedValue::Time(t) => TimeWriter::default().write(*t, out),
        OwnedValue::Int(n) => out.extend_from_slice(n.to_string().as_bytes()),
        OwnedValue::Bytes(n) => out.extend_from_slice(n.to_string().as_bytes()),
        OwnedValue::Float(n) => out.extend_from_slice(format!("{n:?}").as_bytes()),
        OwnedValue::Bool(yes) => out.extend_from_slice(yes.to_string().as_bytes()),
    }
}
