//! The finding whether a log's zoneless times are local or UTC.

use serde::{Deserialize, Serialize};

/// The zone that puts a log's zoneless times near the moment at which they were written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogZone {
    /// No such time was seen, or this machine's zone is UTC.
    #[default]
    Unknown,
    /// No zone has fitted so far, so the times are taken for UTC.
    Neither,
    /// Both zones have fitted, as in London's winter.
    Either,
    /// UTC.
    Utc,
    /// This machine's zone.
    Local,
}

impl LogZone {
    /// Whether nothing is known.
    pub fn is_unknown(&self) -> bool {
        *self == LogZone::Unknown
    }

    /// Whether no later line changes it.
    pub fn is_decided(self) -> bool {
        matches!(self, LogZone::Utc | LogZone::Local)
    }

    /// Adds a later finding. A decision is final, and old lines refute no fit.
    pub fn updated(self, later: LogZone) -> LogZone {
        match (self, later) {
            (LogZone::Utc | LogZone::Local, _)
            | (_, LogZone::Unknown)
            | (LogZone::Either, LogZone::Neither) => self,
            _ => later,
        }
    }
}
