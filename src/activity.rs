//! Counts, history and error causes of tool calls. Every view of calls takes its figures from here.
//!
//! [`tool_events`] finds the calls in a batch. The [`counter`] reduces batches to [`counts`] per deployment, tool and
//! window, which merge in any order. [`history`] keeps them per template, and [`deployments`] per deployment.

pub mod causes;
pub mod counter;
pub mod counts;
pub mod deployments;
pub mod history;
pub mod periods;
pub mod signal_evidence;
pub mod tool_events;
