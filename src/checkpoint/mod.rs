//! Ack tracking, resume points and the checkpoint.

pub mod data_dir;
pub mod machine_id;
pub mod notifier;
pub mod snapshot;
pub mod tracker;

pub use notifier::AckNotifier;
pub use tracker::{AckReceipt, AckTracker, FlushRecord, ResumePoint};
