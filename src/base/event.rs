//! The event data model: batches of spans over one shared buffer.

pub mod batch;
pub mod batch_counts;
pub mod compose;
pub mod demand;
pub mod envelope;
pub mod envelope_marks;
pub mod error_class;
pub mod field;
mod file_lead;
mod file_offset;
pub mod flags;
pub mod id;
pub mod json;
pub mod key_path;
pub mod log_zone;
pub mod observed;
mod output_stream;
pub mod partition;
mod pattern_cache;
pub mod pod;
pub mod pod_calls;
pub mod prefilter_hits;
pub mod reducer;
pub mod schema;
pub mod server_id;
pub mod span;
pub mod span_fields;
pub mod stage_state;
pub mod time;
pub mod time_resolution;
pub mod tool_calls;
pub mod value;

pub use crate::base::lexer::{escape, level};
pub use batch::{Batch, EventKey, RecordField, Row};
pub use batch_counts::BatchCounts;
pub use demand::FieldDemand;
pub use error_class::{ErrorClass, Fault};
pub use field::{Field, FieldType};
pub use file_lead::FileLead;
pub use file_offset::FileOffset;
pub use flags::RowFlags;
pub use id::EventId;
pub use level::{Level, Levels};
pub use observed::ObservedElsewhere;
pub use output_stream::OutputStream;
pub use partition::{
    Identity, Origin, PartitionId, ReceivedResource, ResourceField, SharedOrigin, Wrapping, is_container_id,
    template_of,
};
pub use prefilter_hits::PrefilterHits;
pub use schema::{Presence, Schema};
pub use server_id::ServerId;
pub use span::{Buffer, Lease, Span, Text, TextView};
pub use stage_state::{DynStageState, FlushReason, StageState};
pub use time::{DAY, HOUR, MILLISECOND, MINUTE, NO_TIME, Nanos, SECOND, nanos, unix_now};
pub use tool_calls::{CallInFlight, CallSignal, NO_FORMAT, Signals, ToolCallCoverage};
pub use value::{Cell, Column, Constant, Cursor, Value};

/// A future that a trait object can return.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A reference to one event.
#[derive(Clone, Copy)]
pub struct Event<'a> {
    /// The batch that contains the event.
    pub batch: &'a Batch,
    /// Row index in the batch.
    pub index: usize,
}

impl<'a> Event<'a> {
    /// The event's row.
    pub fn row(&self) -> &'a Row {
        &self.batch.rows[self.index]
    }

    /// The event's id.
    pub fn id(&self) -> EventId {
        EventId::from_row(self.batch, self.row())
    }
}

/// Whether the labels of a pod or of a Compose container supply a field.
pub fn is_from_labels(field: Field) -> bool {
    pod::pod_fields().iter().any(|(own, _)| *own == field) || compose::compose_fields().contains(&field)
}
