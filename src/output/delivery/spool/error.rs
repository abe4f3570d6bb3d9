//! Spool errors.

use std::io;
use std::path::Path;

use crate::checkpoint::data_dir::version_behind;

/// The newest supported format version of segments and cursors.
const VERSION: u64 = 1;

/// Why the spool cannot be used. Its files are left unchanged.
#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    /// Reading or writing failed.
    #[error("spool {path}")]
    Io {
        /// Path.
        path: String,
        /// The underlying error.
        #[source]
        cause: io::Error,
    },
    /// The file was written by a newer mcpp.
    #[error("spool {path} has version {found}, and this mcpp knows version {known}; it is left as it is")]
    Newer {
        /// Path.
        path: String,
        /// The file's format version.
        found: u64,
        /// The newest supported version.
        known: u64,
    },
    /// A file in the spool directory is damaged or was not written by mcpp.
    #[error(
        "spool {path} cannot be used: {why}; it is left as it is and may contain the only copy of undelivered events"
    )]
    Refused {
        /// Path.
        path: String,
        /// The reason.
        why: String,
    },
}

pub(super) fn failed(path: &Path, cause: io::Error) -> SpoolError {
    SpoolError::Io { path: path.display().to_string(), cause }
}

pub(super) fn refused(path: &Path, why: &str) -> SpoolError {
    SpoolError::Refused { path: path.display().to_string(), why: why.to_owned() }
}

/// The error for a file with an unexpected signature: `Newer` if it starts with `prefix` and a higher version, else
/// `Invalid`.
pub(super) fn refused_or_newer(path: &Path, file: &[u8], what: &str, why: &str) -> SpoolError {
    match version_behind(file, what) {
        Some(found) if found > VERSION => {
            SpoolError::Newer { path: path.display().to_string(), found, known: VERSION }
        }
        _ => refused(path, why),
    }
}
