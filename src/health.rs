//! Decides what is wrong with each deployment. It has no clock and performs no I/O.

pub mod container_metrics;
pub mod containers;
pub mod coverage;
mod engine_poll;
mod restarts;
pub mod thresholds;
pub mod wording;

pub use engine_poll::EnginePoll;
