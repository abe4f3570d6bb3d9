//! The way of a record from a source to a sink. It uses the wings [`base`](crate::base), [`mcp`](crate::mcp) and
//! [`containers`](crate::containers), and knows no command.
//!
//! 1. A pipeline file is checked into a [`plan`], which the [`engine`] runs.
//! 2. [`sources`] read files, sockets or containers.
//! 3. [`stages`] parse, filter, enrich and aggregate, with the [`grammar`] of log lines and the expressions of [`expr`].
//!    [`skipping`] decides which text needs no parsing.
//! 4. [`sinks`] encode, send, retry and spool.
//! 5. [`checkpoint`] tracks their acks, and saves the positions to resume from.
//!
//! [`test_runner`] runs the `tests:` of a pipeline file.

pub mod checkpoint;
pub mod engine;
pub mod expr;
pub mod grammar;
pub mod plan;
pub mod sinks;
pub mod skipping;
pub mod sources;
pub mod stages;
pub mod test_runner;
