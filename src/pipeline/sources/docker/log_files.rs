//! Supplies the file reader with the log files of selected containers.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use tokio::sync::mpsc::UnboundedSender;

use crate::base::event::{Nanos, Origin, SharedOrigin};
use crate::containers::Deployment;
use crate::pipeline::sources::shared::decode::sniff;
use crate::pipeline::sources::shared::file_reader::{
    ContainerLog, FileTarget, GapReport, PathsProvider, RunBoundaries, RunBoundary, Waker, container_seed,
};

/// Bytes read to detect a file's format.
const SNIFF_BYTES: u64 = 64 * 1024;

/// The files to read, shared by the supervisor and the file reader.
#[derive(Clone, Default)]
pub(super) struct LogFiles {
    inner: Arc<LogFilesState>,
}

#[derive(Default)]
struct LogFilesState {
    paths: Mutex<BTreeMap<PathBuf, LogFileEntry>>,
    waker: Mutex<Option<Waker>>,
    has_new: AtomicBool,
    since: Option<Nanos>,
    gaps: Option<UnboundedSender<GapReport>>,
}

struct LogFileEntry {
    id: String,
    name: String,
    origin: Origin,
    /// An open handle, if the file may be deleted before the reader opens it.
    held: Option<Arc<File>>,
    start_time: Option<Nanos>,
    rotates_at: Option<u64>,
    run_boundaries: Arc<RunBoundaries>,
    /// The file reader has picked up this entry.
    described: bool,
    /// The container was removed.
    removed: bool,
}

impl LogFiles {
    /// Records before `since` are skipped. Lost text is reported to `gaps`.
    pub(super) fn new(since: Option<Nanos>, gaps: Option<UnboundedSender<GapReport>>) -> LogFiles {
        LogFiles { inner: Arc::new(LogFilesState { since, gaps, ..LogFilesState::default() }) }
    }

    fn paths(&self) -> MutexGuard<'_, BTreeMap<PathBuf, LogFileEntry>> {
        self.inner.paths.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Adds a container's log, with its handle if already open. Records before `start_time` are skipped.
    pub(super) fn add(
        &self,
        path: &Path,
        container: &Deployment,
        held: Option<File>,
        start_time: Option<Nanos>,
    ) {
        let entry = LogFileEntry {
            id: container.id.clone(),
            name: container.name.clone(),
            origin: container.to_origin(),
            held: held.map(Arc::new),
            start_time,
            rotates_at: container.details.as_ref().and_then(|details| Some(details.log_rotation?.file_bytes)),
            run_boundaries: Arc::default(),
            described: false,
            removed: false,
        };
        self.paths().insert(path.to_owned(), entry);
        self.inner.has_new.store(true, Ordering::Release);
        self.wake();
    }

    fn wake(&self) {
        if let Some(waker) = &*self.inner.waker.lock().unwrap_or_else(|e| e.into_inner()) {
            waker.wake();
        }
    }

    /// Notifies the file reader that a container started or exited.
    pub(super) fn add_run_boundary(&self, id: &str, boundary: RunBoundary) {
        let boundaries =
            self.paths().values().find(|boxed| boxed.id == id).map(|boxed| boxed.run_boundaries.clone());
        if let Some(boundaries) = boundaries {
            boundaries.push(boundary);
            self.wake();
        }
    }

    /// Updates a container's name, in case the file reader has not picked it up yet.
    pub(super) fn rename(&self, container: &Deployment) {
        if let Some(entry) = self.paths().values_mut().find(|entry| entry.id == container.id) {
            (entry.name, entry.origin) = (container.name.clone(), container.to_origin());
        }
    }

    /// Removes a container. Its log is still read to the end; the result has strong references until then.
    pub(super) fn remove(&self, id: &str) -> Weak<RunBoundaries> {
        let mut reading = Weak::new();
        self.paths().retain(|path, entry| {
            if entry.id != id {
                return true;
            }
            (entry.removed, reading) = (true, Arc::downgrade(&entry.run_boundaries));
            !entry.described && (entry.held.is_some() || path.exists())
        });
        reading
    }

    /// Whether there are no files.
    pub(super) fn is_empty(&self) -> bool {
        self.paths().is_empty()
    }
}

/// Opens a file; `None` if it is not a container log. An empty file is judged by its name.
pub(super) fn open_log(path: &Path) -> std::io::Result<Option<File>> {
    let file = File::open(path)?;
    Ok(is_log(&file, path)?.then_some(file))
}

/// Whether a newly opened file is a container log.
pub(super) fn is_log(file: &File, path: &Path) -> std::io::Result<bool> {
    let mut head = Vec::new();
    if file.take(SNIFF_BYTES).read_to_end(&mut head)? == 0 {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        return Ok(name.ends_with("-json.log") || name == "ctr.log");
    }
    Ok(sniff(&head).has_engine_time())
}

impl PathsProvider for LogFiles {
    fn paths(&mut self) -> Vec<PathBuf> {
        let paths = LogFiles::paths(self);
        paths
            .iter()
            .filter(|(path, entry)| entry.held.is_some() || path.exists())
            .map(|(path, _)| path.clone())
            .collect()
    }

    fn matches_path(&self, path: &Path) -> bool {
        LogFiles::paths(self).contains_key(path)
    }

    fn describe(&mut self, path: &Path, _backlog: Vec<PathBuf>) -> Option<FileTarget> {
        let mut paths = LogFiles::paths(self);
        let entry = paths.get_mut(path)?;
        entry.described = true;
        let found = FileTarget {
            path: path.into(),
            name: entry.name.as_str().into(),
            key: entry.id.as_str().into(),
            origin: SharedOrigin::new(entry.origin.clone()),
            backlog: None,
            tracks_streams: true,
            container: Some(Box::new(ContainerLog {
                seed: container_seed(&entry.id),
                since: self.inner.since.max(entry.start_time),
                starts_by_time: entry.start_time.is_some(),
                preopened: entry.held.take(),
                runs: Some(entry.run_boundaries.clone()),
                rotates_at: entry.rotates_at,
                gaps: self.inner.gaps.clone(),
            })),
        };
        if entry.removed {
            paths.remove(path);
        }
        Some(found)
    }

    fn set_waker(&mut self, waker: Waker) {
        *self.inner.waker.lock().unwrap_or_else(|e| e.into_inner()) = Some(waker);
    }

    fn has_new(&self) -> bool {
        self.inner.has_new.swap(false, Ordering::AcqRel)
    }
}
