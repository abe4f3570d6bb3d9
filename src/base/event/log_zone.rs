//! The finding whether a log's zoneless times are local or UTC.

use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

static ASSUMES_LOCAL_TIMES: AtomicBool = AtomicBool::new(false);

/// Makes this process take zoneless times for local, unless the present time shows that they are UTC. A file, its copy and
/// a pipe have that in common, so a reading command finds the same times in all of them.
pub fn assume_local_times() {
    ASSUMES_LOCAL_TIMES.store(true, Ordering::Relaxed);
}

/// See [`assume_local_times`].
#[inline]
pub fn assumes_local_times() -> bool {
    ASSUMES_LOCAL_TIMES.load(Ordering::Relaxed)
}

/// The zone that puts a log's zoneless times near the moment at which they were written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogZone {
    /// No such time was seen, or this machine's zone is UTC.
    #[default]
    Unknown,
    /// No zone has fitted so far, so a pipeline takes the times for UTC.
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
