//! The result of each receiver's latest request, published for other processes.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use mcpp::base::event::{Nanos, unix_now};
use mcpp::base::sorting::SharedSort as _;
use mcpp::pipeline::sinks::shared::network_sink::RequestError;

use super::state_file;

/// Whether notifications reach a receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverStatus {
    /// The receiver's name.
    pub name: String,
    /// When it last accepted a notification.
    pub last_sent: Option<Nanos>,
    /// The first failure since then.
    pub failing_since: Option<Nanos>,
    /// The latest failure, without secrets.
    pub error: Option<String>,
}

/// Reads the status of the receivers that have been contacted, sorted by name.
pub fn read_receiver_status(state_dir: &Path) -> Vec<ReceiverStatus> {
    let mut all: Vec<ReceiverStatus> =
        status_files(state_dir).filter_map(|path| state_file::read(&path).ok()?).collect();
    all.shared_sort_by(|a, b| a.name.cmp(&b.name));
    all
}

/// The directory of the receivers' files.
pub fn receivers_dir(state_dir: &Path) -> PathBuf {
    state_dir.join("notifications")
}

/// Removes the status of receivers that are not configured.
pub fn retain_status(state_dir: &Path, receivers: &[&str]) {
    for path in status_files(state_dir) {
        if !receivers.iter().any(|name| path.file_stem() == Some(name.as_ref())) {
            // A leftover is only displayed.
            drop(std::fs::remove_file(path));
        }
    }
}

fn status_files(state_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(receivers_dir(state_dir)).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|end| end == "status"))
}

/// Logs and publishes the results of one receiver.
pub struct StatusWriter {
    path: PathBuf,
    status: ReceiverStatus,
}

impl StatusWriter {
    /// Continues the status of the previous run.
    pub fn open(state_dir: &Path, receiver: &str) -> StatusWriter {
        let path = receivers_dir(state_dir).join(format!("{receiver}.status"));
        let saved: ReceiverStatus = state_file::read(&path).unwrap_or_default();
        StatusWriter { path, status: ReceiverStatus { name: receiver.to_owned(), error: None, ..saved } }
    }

    /// Whether the latest request failed, also in the previous run.
    pub fn is_failing(&self) -> bool {
        self.status.failing_since.is_some()
    }

    /// Records the result of a request. A repeated error is logged once.
    pub fn record(&mut self, result: &Result<(), RequestError>) {
        let status = &mut self.status;
        let error = result.as_ref().err().map(ToString::to_string);
        match &error {
            Some(_) if error == status.error => return,
            Some(cause) => {
                tracing::error!(receiver = %status.name, %cause, "cannot notify; retrying");
                status.failing_since.get_or_insert_with(unix_now);
            }
            None => {
                if status.failing_since.take().is_some() {
                    tracing::warn!(receiver = %status.name, "the receiver accepts notifications again");
                }
                status.last_sent = Some(unix_now());
            }
        }
        status.error = error;
        if let Err(cause) = state_file::write(&self.path, status) {
            tracing::debug!(%cause, "cannot publish the receiver's status");
        }
    }
}
