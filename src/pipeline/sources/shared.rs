//! The source and decoder traits, and code shared by sources. A source only does I/O; its decoder runs in the lane.
//!
//! * A source sends bytes that end at a record boundary, with the position after them. It never exceeds the memory
//!   budget and never parses the text.
//! * Positions are opaque to the engine: any JSON value from which the source can resume exactly.

use std::any::Any;

use serde_json::Value;

use crate::base::config::canonical_path::Inode;
use crate::base::config::{Diags, Settings};
use crate::base::event::envelope::EnvelopeFields;
use crate::base::event::stage_state::{self, DynStageState, FlushReason, StageState};
use crate::base::event::{Batch, BoxFuture, Field, Nanos, Presence, Schema};

pub mod backlog_limit;
pub mod block_index;
mod dated_names;
pub mod decode;
mod dir_stamp;
pub(crate) mod envelope;
pub(crate) mod exports;
pub mod file_reader;
pub(crate) mod idle_timer;
pub mod last_read;
pub(crate) mod lifecycle;
pub mod path_patterns;
pub(crate) mod receiver;
pub mod sender;
pub(crate) mod start_times;

pub use sender::{InlineLane, PartitionSender, PartitionStart, Shutdown, SourceBatch, SourceSender};

/// One kind of source.
pub struct SourceKind {
    /// Its key in the pipeline file.
    pub name: &'static str,
    /// One line for the manual.
    pub summary: &'static str,
    /// JSON Schema of its settings.
    pub schema: fn() -> schemars::Schema,
    /// Builds the source from its settings, without opening anything.
    pub build: fn(&Settings<'_>, &mut Diags) -> Option<Box<dyn Source>>,
}

/// The schema of unparsed text lines.
pub(crate) fn text_schema(source: &str) -> Schema {
    let mut schema = Schema::default();
    for field in [Field::MESSAGE, Field::RAW, Field::ID] {
        schema.set_known(field, Presence::Always, source);
    }
    let maybe = [
        Field::TIMESTAMP,
        Field::ENGINE_TIME,
        Field::STREAM,
        Field::DEPLOYMENT,
        Field::TEMPLATE,
        Field::CONTAINER,
    ];
    for field in maybe {
        schema.set_known(field, Presence::Maybe, source);
    }
    schema
}

/// Declares the fields of a pod's events. In other logs, a record's own field of such a name may have any type.
pub(crate) fn add_pod_fields(schema: &mut Schema, source: &str) {
    for (field, _) in crate::base::event::pod::pod_fields() {
        schema.set(field, crate::base::event::FieldType::Json, Presence::Maybe, source);
    }
}

/// Declares the fields of a Compose container's events.
pub(crate) fn add_compose_fields(schema: &mut Schema, source: &str) {
    for field in crate::base::event::compose::compose_fields() {
        schema.set(field, crate::base::event::FieldType::Text, Presence::Maybe, source);
    }
}

/// The schema of unparsed lines that come from no file and no container.
pub(crate) fn stream_schema(source: &str) -> Schema {
    let mut schema = text_schema(source);
    (schema.without_files, schema.without_containers) = (true, true);
    schema
}

/// The schema of lines that arrive with a time and further fields.
pub(crate) fn relayed_schema(source: &str) -> Schema {
    let mut schema = text_schema(source);
    schema.set_known(Field::ENGINE_TIME, Presence::Always, source);
    (schema.open, schema.without_files) = (true, true);
    schema
}

/// Run options passed to every source.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunMode {
    /// Stop at the current end of the input (`--once`).
    pub once: bool,
    /// Start at the end if there is no saved position (`start: now`).
    pub from_now: bool,
    /// A user is watching the output, so report idleness sooner.
    pub live: bool,
}

/// How to read an export.
#[derive(Clone, Debug, Default)]
pub struct ExportOptions {
    /// The zone of times without one.
    pub zone: Option<crate::base::event::time_resolution::DefaultZone>,
    /// The order of day, month and year.
    pub date_orders: Option<crate::base::lexer::date_order::DateOrders>,
    /// The fields that the user has named.
    pub named: EnvelopeFields,
}

/// Decides whether a line in this framing has its own date and time.
pub type DateTest = fn(decode::Framing, &[u8]) -> bool;

/// A failure of a whole source. Errors in a single partition are only logged and counted.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// None of the configured inputs can be read.
    #[error("{0}")]
    Nothing(String),
    /// Reading failed permanently.
    #[error("cannot read {name}")]
    Read {
        /// Path or address.
        name: String,
        /// The underlying error.
        #[source]
        cause: std::io::Error,
    },
}

/// A source of log records.
pub trait Source: Any + Send {
    /// The schema of its events.
    fn schema(&self) -> Schema;

    /// Whether a partition can be read again from a saved position (a file) or not (standard input).
    fn resumes(&self) -> bool {
        false
    }

    /// Whether the source ends by itself, even in a run that follows. Its failure is then a past loss.
    fn is_finite(&self) -> bool {
        false
    }

    /// Whether the source acknowledges data to its clients, which resend anything unacknowledged.
    fn acknowledges(&self) -> bool {
        false
    }

    /// Whether it reads a queue that keeps its records until they are delivered, as a spool would.
    fn is_durable_queue(&self) -> bool {
        false
    }

    /// Whether its events have fields that are not in their lines, so that no search of the lines can rule one out.
    fn has_envelopes(&self) -> bool {
        false
    }

    /// The paths and patterns of the files that it reads.
    fn paths(&self) -> Option<&path_patterns::PathPatterns> {
        None
    }

    /// Leaves out a file that receives the pipeline's events, because reading it would never end.
    fn skip_output(&mut self, _file: Inode) {}

    /// A warning, if its paths match files but its other settings reject them all.
    fn selection_warning(&self) -> Option<String> {
        None
    }

    /// Connects to the server that it reads from, without consuming anything. Yields a description of the server, or the
    /// failure.
    fn probe(&self) -> Option<BoxFuture<'static, Result<String, String>>> {
        None
    }

    /// Reads until the end (`once`), the shutdown or an error. Resumes each partition through [`SourceSender::resume`].
    fn run(
        self: Box<Self>,
        sender: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>>;
}

/// Decodes the bytes of a partition into rows. Runs in the lane; chosen per partition by content.
pub trait Decoder: Send + Sync {
    /// State kept between batches: partial lines, ordinals, the last time.
    type State: StageState + Default;

    /// An empty state.
    fn start(&self) -> Self::State {
        Self::State::default()
    }

    /// Adds a row for each record in `batch.text.buf()`, which ends at a record boundary.
    ///
    /// Sets `raw`, `message` (= `raw`), `engine_time`, `timestamp` (= engine time), `key.seq` (continuing from `seq`,
    /// the number of records before this batch), the position, `records`, `stream`, `origin` and flags. Returns the new
    /// `seq`.
    fn decode(&self, state: &mut Self::State, batch: &mut Batch, seq: u64) -> u64;

    /// Adds rows for buffered partial lines that are due.
    fn flush(&self, _state: &mut Self::State, _batch: &mut Batch, _now: Nanos, _end: FlushReason) {}

    /// Length of the first record: at most `bytes.len()`, and 0 only for empty input.
    fn first_record_len(&self, bytes: &[u8]) -> usize {
        memchr::memchr(b'\n', bytes).map_or(bytes.len(), |at| at + 1)
    }
}

/// A type-erased [`Decoder`], as the engine uses it.
pub trait DynDecoder: Send + Sync {
    /// See [`Decoder::start`].
    fn start(&self) -> Box<dyn DynStageState>;
    /// See [`StageState::restore`].
    fn restore(&self, saved: &Value) -> Result<Box<dyn DynStageState>, String>;
    /// See [`Decoder::decode`].
    fn decode(&self, state: &mut dyn DynStageState, batch: &mut Batch, seq: u64) -> u64;
    /// See [`Decoder::flush`].
    fn flush(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos, end: FlushReason);
    /// See [`Decoder::first_record_len`].
    fn first_record_len(&self, bytes: &[u8]) -> usize;
}

impl<D: Decoder> DynDecoder for D {
    fn start(&self) -> Box<dyn DynStageState> {
        Box::new(Decoder::start(self))
    }
    fn restore(&self, saved: &Value) -> Result<Box<dyn DynStageState>, String> {
        Ok(Box::new(<D::State as StageState>::restore(saved)?))
    }
    fn decode(&self, state: &mut dyn DynStageState, batch: &mut Batch, seq: u64) -> u64 {
        Decoder::decode(self, stage_state::downcast_state(state), batch, seq)
    }
    fn flush(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        Decoder::flush(self, stage_state::downcast_state(state), batch, now, end);
    }
    fn first_record_len(&self, bytes: &[u8]) -> usize {
        Decoder::first_record_len(self, bytes)
    }
}
