//! Ack tracking, resume points and the checkpoint.
//!
//! * An `EventKey` is the sequence number (`seq`) of the first record of an event, plus an index among the events
//!   derived from that record. A key is *pending* while a stage has started the event but not emitted it.
//! * A lane takes a `ResumePoint` after a batch about once a second, and more often in a run's first seconds. It holds
//!   the position, `seq`, all stage state and each branch's pending keys.
//! * A branch passes a resume point when it has acked every batch up to it.
//! * Per partition, the checkpoint stores the position and stage state of the slowest branch, and each branch's own
//!   `seq` and pending keys.
//!
//! `pipeline/engine/checkpointer.rs` writes the checkpoint, and `pipeline/engine/replay_filter.rs` explains the replay after a restart.

pub mod data_dir;
pub mod locations;
pub mod machine_id;
pub mod notifier;
mod raw_json;
pub mod snapshot;
pub mod tracker;

pub use notifier::AckNotifier;
pub use raw_json::RawJson;
pub use tracker::{AckReceipt, AckTracker, FlushRecord, ResumePoint};
