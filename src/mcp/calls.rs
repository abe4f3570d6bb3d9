//! Counts, history and error causes of tool calls. Every view of calls takes its figures from here.
//!
//! [`outcome`] decides how a call has ended, [`tool_events`] finds the calls in a batch, and the [`tally`] counts them by tool.
//! The [`counter`] reduces batches to [`log_counts`]: [`counts`] per deployment,
//! tool and window, which merge in any order. [`history`] keeps them per template, and [`deployments`] per deployment.
//! [`conversation`] has what only a relay's lines show, and [`tool_lists`] compares the tools that servers offer.
//! [`failure_evidence`] finds the lines that come with failures.

pub mod access_log;
pub mod call_details;
pub mod causes;
pub mod conversation;
pub mod counter;
pub mod counts;
pub mod deployments;
pub mod event_values;
pub mod failure_evidence;
pub mod history;
pub mod log_counts;
mod merge;
pub mod outcome;
pub mod periods;
pub mod refused_clients;
mod relay_line;
pub mod signal_evidence;
pub mod tally;
pub mod tool_events;
pub mod tool_lists;
