//! Decides what is wrong with each deployment. It has no clock and performs no I/O.
//!
//! A [`HealthState`] remembers log counts and container polls. The rules turn them into [`Finding`]s, and
//! [`Severity`] maps a finding to the words of `mcpp status`, the metrics, the dashboard and the alerts.
//! `docs/reference/health.md` states the rules.
//!
//! ```text
//! logs ──▶ activity::ActivityCounter ──▶ LogCounts ──┐
//!                                                    ├─▶ HealthState ──▶ rules ──▶ Findings
//! container engine ──▶ engine_watch ──▶ EnginePoll ──┘
//! ```
//!
//! Each view owns a `HealthState`: `bin/mcpp/watch/fleet/health_tracker.rs` for commands such as `status` and `metrics`, the dashboard
//! per engine, the trend recorder, and `bin/mcpp/watch/alerts/evaluator.rs`, which also saves it.

pub mod canary;
pub mod container_metrics;
mod container_rules;
pub mod containers;
pub mod conversation_rules;
mod deployment_health;
pub mod disk_rules;
mod engine_poll;
mod facts;
mod finding;
mod forgotten_exits;
pub mod forwarders;
mod group_rules;
pub mod incidents;
mod open_calls;
mod outages;
mod own_lines;
pub mod phrases;
pub mod probe_rules;
mod restarts;
pub mod scaling;
mod settings;
mod sidecar_rules;
pub mod slowdown;
mod state;
pub mod status_text;
#[cfg(test)]
pub(crate) mod testing;
pub mod thresholds;
pub mod tool_rules;
pub mod unserved;
mod workload_rules;

pub use deployment_health::{DeploymentHealth, listed_levels};
pub use engine_poll::EnginePoll;
pub use facts::Facts;
pub use finding::{Finding, Health, HealthLevel, Rule, Severity, Subject};
pub use settings::HealthSettings;
pub use state::HealthState;
pub use thresholds::Thresholds;
