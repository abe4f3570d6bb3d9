//! Unwraps the rows of a shipper or a log service as they arrive, in the form that is [decided](super::unwrap_decision) for them.
//!
//! * [`mod@split`] narrows the rows to their lines, which `parse` then joins and parses like a bare log.
//! * [`mod@complete`] gives each record the level, the stream and the other fields of its envelope.

pub(super) mod complete;
pub(super) mod split;
