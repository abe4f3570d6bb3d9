//! Answers about recorded logs: `mcpp analyze`, `mcpp query`, `mcpp sessions` and `mcpp analyze-performance`, and beside them `mcpp benchmark`.
//! It uses the library and the [watcher](crate::watch).
//!
//! * No count depends on the order of the records or on the number of lanes. Only the evidence for a cause needs a call's
//!   lines near its record.
//! * A value that the logs cannot show is absent, never 0.
//! * Memory does not grow with the input. More groups than a limit are refused.
//!
//! `analyze` and `query` run the ordinary pipeline into a `SummarySink`; see `collector` and `query`. `report` is the
//! contract between the findings and the formats. Exports have a fast path (`pipeline/stages/parse/json/exported.rs`), and a
//! large one is read in parts (`pipeline/sources/shared/file_reader/tail/export_parts.rs`).

pub mod assertion;
pub mod baseline;
mod batch_facts;
pub mod benchmark;
mod client_starts;
pub mod collector;
mod conversation;
mod error_text;
mod failure_account;
pub mod findings;
pub mod folded_records;
pub mod group_selector;
mod history;
pub mod html;
mod lifecycle;
pub mod log_name;
pub mod performance;
pub mod query;
pub mod report;
pub mod sessions;
pub mod text;
pub mod timeline;
pub mod totals;
pub mod user_search;
