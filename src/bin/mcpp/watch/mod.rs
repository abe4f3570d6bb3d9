//! The state of running servers. It uses the library, and [`deploy`](crate::deploy) to restart and scale them.
//!
//! * [`polls`] asks a container engine or a cluster, and [`health`] turns its answers and the counts of calls into findings.
//! * [`fleet`] keeps the present state of all servers for the views, and [`trends`] their past usage.
//! * [`alerts`] has the rules and the notifications. [`monitor`] is the thread that evaluates them.
//! * [`exporter`] serves the metrics, and [`doctor`] explains why a log shows no calls.

pub mod alerts;
pub mod doctor;
pub mod exporter;
pub mod fleet;
pub mod health;
pub mod monitor;
pub mod polls;
pub mod trends;
mod with_defaults;
