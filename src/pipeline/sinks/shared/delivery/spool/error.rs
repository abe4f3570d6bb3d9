//! Spool errors.

use std::io;
use std::path::Path;

use crate::pipeline::checkpoint::data_dir::version_after;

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
    Invalid {
        /// Path.
        path: String,
        /// The reason.
        why: String,
    },
}

pub(super) fn io_error(path: &Path, cause: io::Error) -> SpoolError {
    SpoolError::Io { path: path.display().to_string(), cause }
}

pub(super) fn invalid_file(path: &Path, reason: &str) -> SpoolError {
    SpoolError::Invalid { path: path.display().to_string(), why: reason.to_owned() }
}

/// The error for a file with an unexpected signature: `Newer` if it starts with `prefix` and a higher version, else
/// `Invalid`.
pub(super) fn signature_error(path: &Path, file: &[u8], prefix: &str, reason: &str) -> SpoolError {
    match version_after(file, prefix) {
        Some(found) if found > VERSION => {
            SpoolError::Newer { path: path.display().to_string(), found, known: VERSION }
        }
        _ => invalid_file(path, reason),
    }
}
