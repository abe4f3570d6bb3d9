//! The places at which a record can have a line: a JSON member, a logfmt value, or the rest after a prefix.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Where each record has its line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LinePlace {
    /// The member or the logfmt value of this name. Dots lead into objects.
    Field(String),
    /// The text after a guessed [prefix](super::prefix).
    Rest {},
    /// The text after Skaffold's `[container]` or `[pod container]`.
    AfterService,
    /// The text after the header of a form in the catalog.
    AfterHeader,
    /// The record is its own line.
    Whole,
}

impl fmt::Display for LinePlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinePlace::Field(name) => write!(f, "in `{name}`"),
            LinePlace::Rest {} => f.write_str("after a prefix"),
            LinePlace::AfterService => f.write_str("after its server's name in brackets"),
            LinePlace::AfterHeader => f.write_str("after its header"),
            LinePlace::Whole => f.write_str("is the record"),
        }
    }
}
