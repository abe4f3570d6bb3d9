//! Versioned JSON files that are replaced atomically.
//!
//! If the data directory is lost, so is the history of alerts, and announced alerts resolve unless mcpp finds their problem
//! again.

use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use mcpp::pipeline::checkpoint::data_dir::replace;

const VERSION: u64 = 1;

/// Why notifications cannot start, or silences cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum NotifyError {
    /// A file cannot be read or written.
    #[error("cannot access {}: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
    /// A file has unexpected contents.
    #[error("{} is corrupt: {}; remove the file", .0.display(), .1)]
    Corrupt(PathBuf, serde_json::Error),
    /// A later release wrote the file.
    #[error("{} has the unknown format version {}; upgrade mcpp", .0.display(), .1)]
    UnknownVersion(PathBuf, u64),
    /// The number of silences is at its limit.
    #[error("there are already {0} silences; remove some, or silence a whole template or label")]
    TooManySilences(usize),
    /// The system refused another thread.
    #[error("cannot spawn a thread: {0}")]
    Spawn(io::Error),
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u64,
    state: T,
}

/// Reads a file; a missing one yields the default.
pub fn read<T: DeserializeOwned + Default>(path: &Path) -> Result<T, NotifyError> {
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(T::default()),
        Err(cause) => return Err(NotifyError::Io(path.to_owned(), cause)),
    };
    let corrupt = |cause| NotifyError::Corrupt(path.to_owned(), cause);
    let file: Versioned<&RawValue> = serde_json::from_slice(&bytes).map_err(corrupt)?;
    if file.version != VERSION {
        return Err(NotifyError::UnknownVersion(path.to_owned(), file.version));
    }
    serde_json::from_str(file.state.get()).map_err(corrupt)
}

/// Replaces a file durably.
pub fn write(path: &Path, state: &impl Serialize) -> Result<(), NotifyError> {
    let bytes = serde_json::to_vec(&Versioned { version: VERSION, state }).expect("all map keys are strings");
    replace(path, &bytes).map_err(|cause| NotifyError::Io(path.to_owned(), cause))
}
