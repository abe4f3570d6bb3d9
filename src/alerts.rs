//! Alerting: rules turn metrics and events into alerts, and a notifier turns alerts into messages.

pub mod alert;
pub mod backtest;
pub mod config;
mod defaults;
pub mod evaluator;
mod event_groups;
pub mod export;
pub mod handoff;
mod instances;
mod known_metrics;
mod label_set;
pub mod log_counter;
pub mod notify;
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
