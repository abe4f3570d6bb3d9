//! A monitor's files in `DATA/PIPELINE/alerts/`: its private state, and the status that other processes read.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::alert::Alert;
use super::evaluator::EvaluatorState;
use super::history;
use crate::watch::health::containers::EndedRun;
use mcpp::base::event::Nanos;
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::telemetry::error_chain;
use mcpp::pipeline::checkpoint::data_dir;

const STATE: &str = "state.json.zst";
const STATUS: &str = "status.json";
const LOCK: &str = "monitor";
const VERSION: u64 = 1;

/// The result of a monitor's latest evaluation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MonitorStatus {
    /// The pipeline's name; `monitor` for `mcpp monitor`.
    pub pipeline: String,
    /// Whether the monitor runs. If not, the rest is out of date.
    #[serde(skip)]
    pub running: bool,
    /// The time of the evaluation.
    pub updated_at: Nanos,
    /// The alerts that fire.
    pub firing: Vec<Alert>,
    /// The alerts that wait for their `for` time.
    pub pending: Vec<Alert>,
    /// Rules that cannot be evaluated, and limits that cost data.
    pub problems: Vec<String>,
    /// The ids of the polled containers, by the label `engine` of their alerts. They tell a reader which of its container
    /// engines an alert concerns, under whatever address.
    #[serde(default)]
    pub containers: BTreeMap<String, BTreeSet<String>>,
    /// Each latest run that has ended, with its cause, by container id. It stays true when the monitor stops.
    #[serde(default)]
    pub ended_runs: BTreeMap<String, EndedRun>,
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u64,
    content: Option<T>,
}

/// The directory of a pipeline's monitor.
pub fn monitor_dir(data_dir: &Path, pipeline: &str) -> PathBuf {
    data_dir.join(pipeline).join("alerts")
}

/// Reads the status of every monitor that has used a data directory. An error is a complete message.
pub fn read_all(data_dir: &Path) -> Vec<Result<MonitorStatus, String>> {
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    let mut dirs: Vec<_> =
        entries.map(|one| monitor_dir(data_dir, &one.file_name().to_string_lossy())).collect();
    dirs.shared_sort();
    let statuses = dirs.iter().filter_map(|dir| {
        let running = data_dir::is_running(dir, LOCK);
        let Some(status) = read(&dir.join(STATUS)).map_err(|error| error.to_string()).transpose() else {
            let help = "check its log, and whether the disk is full";
            return running
                .then(|| Err(format!("the monitor in {} has not saved its alerts; {help}", dir.display())));
        };
        Some(status.map(|status| MonitorStatus { running, ..status }))
    });
    statuses.collect()
}

/// Reads a file, if it exists. The error kind `InvalidData` means that it is corrupt.
fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let failed = |kind, why: String| io::Error::new(kind, format!("cannot read {}: {why}", path.display()));
    let corrupt = |error: serde_json::Error| failed(io::ErrorKind::InvalidData, error.to_string());
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(error) => return Err(failed(error.kind(), error.to_string())),
    };
    let bytes = match path.ends_with(STATE) {
        true => zstd::decode_all(bytes.as_slice())
            .map_err(|error| failed(io::ErrorKind::InvalidData, error.to_string()))?,
        false => bytes,
    };
    let found = serde_json::from_slice::<Versioned<IgnoredAny>>(&bytes).map_err(corrupt)?.version;
    if found > VERSION {
        let why = format!("it has version {found}, but this mcpp supports up to {VERSION}; upgrade mcpp");
        return Err(failed(io::ErrorKind::Unsupported, why));
    }
    Ok(serde_json::from_slice::<Versioned<T>>(&bytes).map_err(corrupt)?.content)
}

/// Serialises and compresses piece by piece, because the text can take many megabytes. The checksum reveals damage that
/// would still be valid JSON.
fn compress(content: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 1)?;
    encoder.include_checksum(true)?;
    let mut buffered = io::BufWriter::new(encoder);
    serde_json::to_writer(&mut buffered, content)?;
    buffered.into_inner().map_err(io::IntoInnerError::into_error)?.finish()
}

/// The locked directory of a running monitor.
pub struct MonitorFiles {
    dir: PathBuf,
    _lock: File,
}

impl MonitorFiles {
    /// Locks the directory and loads the state. Corrupt state is set aside, because no monitoring is worse than a
    /// repeated alert. An error is a complete message.
    pub fn open(dir: &Path) -> Result<(MonitorFiles, EvaluatorState), String> {
        let failed = |cause| format!("cannot use {}: {cause}", dir.display());
        data_dir::create_private_dir(dir).map_err(failed)?;
        let lock = data_dir::lock(&dir.join(format!("{LOCK}.lock"))).map_err(|error| error_chain(&error))?;
        let state = match read(&dir.join(STATE)) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!("{error}; renaming it to {STATE}.corrupt and starting without history");
                fs::rename(dir.join(STATE), dir.join(format!("{STATE}.corrupt"))).map_err(failed)?;
                None
            }
            other => other.map_err(|error| error.to_string())?,
        };
        Ok((MonitorFiles { dir: dir.to_owned(), _lock: lock }, state.unwrap_or_default()))
    }

    /// Adds the `ended` alerts to the history, and replaces the other files. An error is a complete message.
    pub fn save(
        &self,
        state: &EvaluatorState,
        status: &MonitorStatus,
        ended: &[Alert],
    ) -> Result<(), String> {
        let appended = history::append(&self.dir, ended, status.updated_at);
        let written = self.write(STATE, state).and(appended);
        let status_written = self.write(STATUS, status).inspect_err(|_| {
            // An outdated status would suggest that all is well. Removing it needs no space.
            drop(fs::remove_file(self.dir.join(STATUS)));
        });
        written
            .and(status_written)
            .map_err(|cause| format!("cannot save the alerts in {}: {cause}", self.dir.display()))
    }

    fn write(&self, name: &str, content: &impl Serialize) -> io::Result<()> {
        let content = Versioned { version: VERSION, content: Some(content) };
        // The state is large and repetitive, and every evaluation rewrites it.
        let bytes = if name == STATE { compress(&content)? } else { serde_json::to_vec(&content)? };
        data_dir::replace(&self.dir.join(name), &bytes)
    }
}
