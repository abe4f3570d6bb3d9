//! Alerting: rules turn metrics and events into alerts, and a notifier turns alerts into messages.
//!
//! * A plan with alerts has one more branch, `@alerts`: `redact`, then the aggregator `log_counter`, which counts
//!   events in windows of their own time.
//! * The counts reach the monitor (`monitor.rs`) in numbered *parcels*; see `handoff`. A stalled checkpoint
//!   delays only the rules about logs.
//! * The monitor feeds these counts and its container polls to the `evaluator`, saves its state, then notifies and
//!   restarts. `backtest` feeds the evaluator a recording.
//! * `defaults` adds `for` and precedence to the findings of the health rules.
//! * For the user's rules, `promql` checks and evaluates conditions over the `series_store`, and `template` expands
//!   annotations. A query adds the labels `template` and `team` as it reads a series, so stored counters keep their
//!   identity.
//! * `notify` sends the messages.

pub mod alert;
pub mod backtest;
pub mod config;
mod defaults;
mod deselected;
pub mod evaluator;
mod event_groups;
pub mod export;
pub mod file_kind;
pub mod handoff;
pub mod history;
mod instances;
mod known_metrics;
mod label_set;
pub mod log_counter;
pub mod notify;
pub mod pipeline;
pub mod promql;
pub mod rule;
mod rule_groups;
pub mod scale_query;
pub mod series_store;
pub mod settings;
pub mod status;
pub mod template;
mod tool_series;
mod user_rules;

pub use instances::Transition;

#[cfg(test)]
mod tests;
