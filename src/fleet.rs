//! The running parts behind the commands: they watch container engines and read logs, and never print.

pub mod benchmark;
pub mod command_flags;
pub mod data_dirs;
pub mod exporter;
pub mod group_calls;
pub mod health_tracker;
pub mod log_reader;
pub mod monitor;
pub(crate) mod snapshot;
pub mod tool_counts;
pub mod tool_metrics;
pub mod trends;
pub mod watch;
pub mod worker;
