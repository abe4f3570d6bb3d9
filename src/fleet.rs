//! The running parts behind the commands: they watch container engines and read logs, and never print.
//!
//! `snapshot` supplies both dashboards:
//!
//! * Each engine has a `watch`, a `HealthState`, and one redacting pipeline that counts calls and collects the feed of
//!   errors. Another pipeline follows only the selected server, from before its trouble (`snapshot/log_excerpt.rs`).
//! * Twice a second, a snapshot applies the new counts and the latest poll, and sorts the findings and the monitors'
//!   alerts into rows. Durations are merged only for the selected server.

pub mod benchmark;
pub mod client_access;
pub mod command_flags;
pub mod data_dirs;
pub(crate) mod evidence;
pub mod exporter;
pub mod group_calls;
pub mod health_tracker;
pub mod host_metrics;
pub mod log_reader;
pub mod monitor;
pub(crate) mod monitors;
pub(crate) mod snapshot;
pub(crate) mod status_text;
pub mod tool_counts;
pub mod tool_metrics;
pub mod trends;
pub mod watch;
pub mod worker;
