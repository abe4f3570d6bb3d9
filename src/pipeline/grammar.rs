//! The grammar of one log line: its header, its keys and its shape.
//!
//! `parse` reads records with it, and the readers of envelopes ask it which field has a log line.

pub mod formats;
pub(crate) mod key_aliases;
pub(crate) mod level_scale;
pub(crate) mod line_prefix;
pub(crate) mod line_shape;
pub(crate) mod record_start;
