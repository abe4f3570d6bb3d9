//! Alerting: rules turn metrics and events into alerts, and a notifier turns alerts into messages.

pub mod alert;
pub mod backtest;
pub mod config;
mod containers;
mod defaults;
pub mod evaluator;
mod event_groups;
pub mod export;
pub mod handoff;
mod history;
mod instances;
mod known_metrics;
mod label_set;
pub mod log_counter;
mod log_counts;
pub mod notify;
mod periods;
pub mod promql;
mod restarts;
pub mod rule;
pub mod series_store;
pub mod settings;
pub mod status;
pub mod template;
mod tool_series;
mod user_rules;
mod wording;

pub use instances::Transition;
pub use log_counts::LogCounts;
