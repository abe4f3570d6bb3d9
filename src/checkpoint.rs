//! Ack tracking, resume points and the checkpoint.

pub mod data_dir;
pub mod machine_id;
pub mod notifier;
mod raw_json;
pub mod snapshot;
pub mod tracker;

pub use notifier::AckNotifier;
pub use raw_json::RawJson;
pub use tracker::{AckReceipt, AckTracker, FlushRecord, ResumePoint};
