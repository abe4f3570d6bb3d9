//! Opens the log files of new containers as soon as they appear: a container and its log may be removed before it can
//! be inspected.
//!
//! * A file stays open until the supervisor takes it, to read or close it.
//! * Without file notifications, files are opened only on demand.

use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use notify::{RecommendedWatcher, RecursiveMode, Watcher as _};

/// Maximum number of expected files; each costs an OS watch.
const MAX_FILES: usize = 1024;

type FilesByPath = HashMap<PathBuf, Option<File>>;

/// Expected log files, with their handles once opened.
pub(super) struct EarlyFiles {
    held: Arc<Mutex<FilesByPath>>,
    watcher: Option<RecommendedWatcher>,
}

fn lock(held: &Mutex<FilesByPath>) -> MutexGuard<'_, FilesByPath> {
    held.lock().unwrap_or_else(|e| e.into_inner())
}

/// Opens an expected file if it exists.
fn open(held: &Mutex<FilesByPath>, path: &Path) {
    if let Some(file @ None) = lock(held).get_mut(path) {
        *file = File::open(path).ok();
    }
}

impl EarlyFiles {
    /// Creates an empty set. `watch` enables file notifications.
    pub(super) fn new(watch: bool) -> EarlyFiles {
        let held: Arc<Mutex<FilesByPath>> = Arc::default();
        let shared = held.clone();
        let watcher = watch.then(|| {
            notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
                for path in event.map(|event| event.paths).unwrap_or_default() {
                    open(&shared, &path);
                }
            })
        });
        let watcher = watcher.and_then(|result| {
            result.inspect_err(|cause| tracing::debug!(%cause, "file notifications are unavailable")).ok()
        });
        EarlyFiles { held, watcher }
    }

    /// Watches for a file. Its directory must exist.
    pub(super) fn expect(&mut self, path: &Path) {
        let Some(folder) = path.parent() else { return };
        {
            let mut held = lock(&self.held);
            if held.len() >= MAX_FILES || held.contains_key(path) {
                return;
            }
            held.insert(path.to_owned(), None);
        }
        if let Some(watcher) = &mut self.watcher
            && let Err(cause) = watcher.watch(folder, RecursiveMode::NonRecursive)
        {
            tracing::debug!(%cause, folder = %folder.display(), "cannot watch a container's directory");
        }
        open(&self.held, path);
    }

    /// Whether a file is held open.
    pub(super) fn has(&self, path: &Path) -> bool {
        open(&self.held, path);
        matches!(lock(&self.held).get(path), Some(Some(_)))
    }

    /// Takes a file and stops watching for it.
    pub(super) fn take(&mut self, path: &Path) -> Option<File> {
        let file = lock(&self.held).remove(path)?;
        if let (Some(watcher), Some(folder)) = (&mut self.watcher, path.parent()) {
            // Fails harmlessly if the directory was deleted.
            drop(watcher.unwatch(folder));
        }
        file.or_else(|| File::open(path).ok())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn deleted_file_stays_open() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.log");
        let mut holds = EarlyFiles::new(true);
        holds.expect(&path);
        assert!(!holds.has(&path));
        std::fs::write(&path, "text").unwrap();
        let since = Instant::now();
        while !matches!(lock(&holds.held).get(&path), Some(Some(_))) {
            assert!(since.elapsed() < Duration::from_secs(30), "no file notification arrived");
            std::thread::sleep(Duration::from_millis(1));
        }
        std::fs::remove_file(&path).unwrap();
        let mut text = String::new();
        holds.take(&path).unwrap().read_to_string(&mut text).unwrap();
        assert_eq!(text, "text");
        assert!(holds.take(&path).is_none());
    }

    #[test]
    fn opens_only_expected_files_and_existing_ones_immediately() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.log");
        let mut holds = EarlyFiles::new(false);
        assert!(holds.take(&path).is_none());
        std::fs::write(&path, "text").unwrap();
        assert!(holds.take(&path).is_none());
        holds.expect(&path);
        assert!(holds.has(&path));
        holds.expect(&path);
        assert!(holds.has(&path));
        assert!(holds.take(&path).is_some());
        holds.expect(&folder.path().join("no/such/folder"));
    }
}
