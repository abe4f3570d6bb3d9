//! File change notifications.
//!
//! Each wakeup and each batch has a fixed cost, so a reader that has caught up *rests*: it collects the paths of appends,
//! and reads them together. Many appends or any other change end the rest, because a rotation may remove unread lines.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use notify::event::ModifyKind;
use notify::{EventKind, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::runtime::Handle;

use super::file_position::FileId;
use super::rotated_files::parent_dir;
use super::short_lives::ShortLives;
use crate::pipeline::sources::shared::Shutdown;

/// Capacity of the event queue.
const QUEUE_CAPACITY: usize = 1024;

/// Maximum number of distinct paths kept while the queue is full.
const MAX_OVERFLOW_PATHS: usize = 16 * 1024;

/// Number of watched directories from which removed ones are forgotten. Each container has its own.
const MIN_DIRS_TO_SWEEP: usize = 64;

/// The number of appends that end a rest.
const MAX_RESTING_APPENDS: usize = 512;

/// While the reader rests, appends at such intervals are worth a pause of the notifying thread, in which the kernel collects
/// them. A shorter interval means that the thread is working off such a collection.
const FREQUENT_APPENDS: Range<Duration> = Duration::from_micros(200)..Duration::from_millis(3);

/// The length of that pause. It also delays the notice of a rotation.
const NOTIFIER_PAUSE: Duration = Duration::from_millis(10);

/// The events that are not in the queue, because it was full or the reader rested.
#[derive(Default)]
struct EventOverflow {
    paths: HashSet<PathBuf>,
    /// How many more appends do not wake the reader.
    quiet_appends: usize,
    /// The reader is in [`DirWatcher::rest`].
    is_resting: bool,
    /// A file was created, renamed or removed.
    has_other_changes: bool,
    /// Events were dropped, here or in the kernel.
    lost: bool,
    short_lives: ShortLives,
}

fn lock(overflow: &Mutex<EventOverflow>) -> MutexGuard<'_, EventOverflow> {
    overflow.lock().unwrap_or_else(|e| e.into_inner())
}

/// Passes a notification to the reader without blocking. Returns whether it is an append that leaves the reader at rest.
fn enqueue(event: notify::Event, queue: &SyncSender<FileEvent>, overflow: &Mutex<EventOverflow>) -> bool {
    let mut overflow = lock(overflow);
    if event.need_rescan() {
        overflow.lost = true;
        return false;
    }

    overflow.short_lives.record(&event);
    let is_append = matches!(event.kind, EventKind::Modify(ModifyKind::Data(_) | ModifyKind::Metadata(_)));
    overflow.has_other_changes |= !is_append;
    if is_append && overflow.quiet_appends > 0 {
        overflow.quiet_appends -= 1;
        overflow.add(event.paths);
        return overflow.is_resting;
    }
    if let Err(TrySendError::Full(FileEvent::Paths(paths))) = queue.try_send(FileEvent::Paths(event.paths)) {
        overflow.add(paths);
    }
    false
}

impl EventOverflow {
    fn add(&mut self, paths: Vec<PathBuf>) {
        if self.paths.len() < MAX_OVERFLOW_PATHS {
            self.paths.extend(paths);
        } else {
            self.lost = true;
        }
    }
}

/// Why a wait ended.
#[derive(Debug)]
pub(super) enum WakeReason {
    /// Shutdown was requested.
    Stop,
    /// The wait timed out, or a `Waker` ended it.
    Timeout,
    /// These paths were written to, created or renamed.
    Written(Vec<PathBuf>),
}

enum FileEvent {
    Stop,
    Wake,
    Paths(Vec<PathBuf>),
}

/// Wakes the file reader from another thread.
pub(crate) struct Waker(SyncSender<FileEvent>);

impl Waker {
    /// Ends a wait.
    pub(crate) fn wake(&self) {
        // If the channel is full, the reader wakes up anyway.
        let _ = self.0.try_send(FileEvent::Wake);
    }
}

/// Watches directories. Only sleeps if file notifications are unavailable.
pub(super) struct DirWatcher {
    notify: Option<RecommendedWatcher>,
    /// The directory that each path named when it was watched.
    dirs: HashMap<PathBuf, Option<FileId>>,
    /// The size of `dirs` at which the removed ones are dropped.
    sweep_at: usize,
    has_unwatched: bool,
    events: Receiver<FileEvent>,
    overflow: Arc<Mutex<EventOverflow>>,
    /// Keeps the channel open.
    sender: SyncSender<FileEvent>,
}

impl DirWatcher {
    /// Creates a watcher that wakes on shutdown. With `once`, nothing is watched.
    pub(super) fn new(once: bool, mut shutdown: Shutdown, handle: &Handle) -> DirWatcher {
        let (sender, events) = sync_channel(QUEUE_CAPACITY);
        let stop = sender.clone();
        handle.spawn(async move {
            // An error means that the engine dropped the sender, which also counts as shutdown.
            while !*shutdown.borrow() && shutdown.changed().await.is_ok() {}
            while let Err(TrySendError::Full(_)) = stop.try_send(FileEvent::Stop) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        let overflow = Arc::<Mutex<EventOverflow>>::default();
        let (queue, spare) = (sender.clone(), overflow.clone());
        let notify = (!once).then(|| {
            let mut handled_at = Instant::now();
            let handler = move |event: notify::Result<notify::Event>| {
                let Ok(event) = event else { return };
                if enqueue(event, &queue, &spare) && FREQUENT_APPENDS.contains(&handled_at.elapsed()) {
                    std::thread::sleep(NOTIFIER_PAUSE);
                }
                handled_at = Instant::now();
            };
            // Without the mask, each of the reader's own listings would be an event.
            RecommendedWatcher::new(handler, notify::Config::default().with_event_kinds(EventKindMask::CORE))
        });
        let notify = match notify {
            Some(Err(cause)) => {
                tracing::warn!(
                    %cause,
                    "file notifications are unavailable; polling files every second; \
                     check the sysctl fs.inotify.max_user_instances and `ulimit -n`"
                );
                None
            }
            other => other.and_then(Result::ok),
        };
        DirWatcher {
            notify,
            dirs: HashMap::new(),
            sweep_at: MIN_DIRS_TO_SWEEP,
            has_unwatched: false,
            events,
            overflow,
            sender,
        }
    }

    /// Whether file notifications are available.
    pub(super) fn has_notifications(&self) -> bool {
        self.notify.is_some()
    }

    /// Whether a directory could not be watched, as at the system's limit on watches.
    pub(super) fn has_unwatched(&self) -> bool {
        self.has_unwatched
    }

    /// Whether events were dropped since the last call.
    pub(super) fn take_lost(&self) -> bool {
        std::mem::take(&mut lock(&self.overflow).lost)
    }

    /// Records the files that a scan has seen and chosen not to read.
    pub(super) fn note_skipped(&self, is_skipped: impl Fn(&PathBuf) -> bool) {
        lock(&self.overflow).short_lives.forget(is_skipped);
    }

    /// Returns the files that were lately created, written and removed.
    pub(super) fn take_removed(&self) -> Vec<PathBuf> {
        lock(&self.overflow).short_lives.take_removed()
    }

    /// Returns a handle that wakes this watcher.
    pub(super) fn waker(&self) -> Waker {
        Waker(self.sender.clone())
    }

    /// Watches the parent directory of `path`.
    pub(super) fn watch(&mut self, path: &Path) {
        self.watch_dir(parent_dir(path));
    }

    /// Whether the directory that `dir` now names is watched.
    pub(super) fn is_watching(&self, dir: &Path) -> bool {
        self.dirs.get(dir).is_some_and(|id| *id == FileId::from_path(dir))
    }

    /// Watches a directory.
    pub(super) fn watch_dir(&mut self, dir: &Path) {
        let Some(notify) = &mut self.notify else { return };
        if self.dirs.len() >= self.sweep_at {
            for (removed, _) in self.dirs.extract_if(|dir, _| !dir.exists()) {
                // Fails harmlessly if the watch has ended already.
                drop(notify.unwatch(&removed));
            }
            self.sweep_at = MIN_DIRS_TO_SWEEP.max(2 * self.dirs.len());
        }
        let id = FileId::from_path(dir);
        match self.dirs.insert(dir.to_owned(), id) {
            Some(old) if old == id => return,
            // The watch of a removed directory has ended already.
            Some(_) => drop(notify.unwatch(dir)),
            None => {}
        }
        if let Err(cause) = notify.watch(dir, RecursiveMode::NonRecursive) {
            tracing::warn!(path = %dir.display(), %cause, "cannot watch directory; polling it instead");
            self.has_unwatched = true;
        }
    }

    /// Whether a file was created, renamed or removed since the last call.
    pub(super) fn take_other_changes(&self) -> bool {
        std::mem::take(&mut lock(&self.overflow).has_other_changes)
    }

    /// Runs a wait that only many appends or another change end.
    pub(super) fn rest(&self, wait: impl FnOnce() -> WakeReason) -> WakeReason {
        lock(&self.overflow).is_resting = true;
        let reason = wait();
        lock(&self.overflow).is_resting = false;
        reason
    }

    /// Runs a wait that any append ends, also one since the last [`DirWatcher::drain`].
    pub(super) fn listen(&self, wait: impl FnOnce() -> WakeReason) -> WakeReason {
        let written = self.take_paths(0);
        if written.is_empty() { wait() } else { WakeReason::Written(Vec::from_iter(written)) }
    }

    /// Returns the collected paths, and lets this many more appends pass without a wakeup.
    fn take_paths(&self, quiet_appends: usize) -> HashSet<PathBuf> {
        let mut overflow = lock(&self.overflow);
        overflow.quiet_appends = quiet_appends;
        std::mem::take(&mut overflow.paths)
    }

    /// Waits for the first event.
    pub(super) fn wait(&self, timeout: Duration) -> WakeReason {
        match self.events.recv_timeout(timeout) {
            Ok(FileEvent::Paths(paths)) => WakeReason::Written(paths),
            Ok(FileEvent::Stop) | Err(RecvTimeoutError::Disconnected) => WakeReason::Stop,
            Ok(FileEvent::Wake) | Err(RecvTimeoutError::Timeout) => WakeReason::Timeout,
        }
    }

    /// Drains the queued paths. Discards stop events; the caller checks the shutdown signal itself.
    pub(super) fn drain(&self) -> Vec<PathBuf> {
        let mut all = self.take_paths(MAX_RESTING_APPENDS);
        for event in self.events.try_iter() {
            if let FileEvent::Paths(paths) = event {
                all.extend(paths);
            }
        }
        all.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn removed_directories_are_forgotten() {
        let (root, (_stop, shutdown)) = (tempfile::tempdir().unwrap(), tokio::sync::watch::channel(false));
        let mut watcher = DirWatcher::new(false, shutdown, &Handle::current());
        watcher.watch(&root.path().join("stays.log"));
        for number in 0..3 * MIN_DIRS_TO_SWEEP {
            let dir = root.path().join(number.to_string());
            std::fs::create_dir(&dir).unwrap();
            watcher.watch(&dir.join("a.log"));
            std::fs::remove_dir(&dir).unwrap();
        }
        assert!(watcher.dirs.len() <= MIN_DIRS_TO_SWEEP && watcher.dirs.contains_key(root.path()));
    }

    #[tokio::test]
    async fn only_many_appends_or_a_rotation_end_a_rest() {
        let append = EventKind::Modify(ModifyKind::Data(notify::event::DataChange::Any));
        let rename = EventKind::Modify(ModifyKind::Name(notify::event::RenameMode::From));
        for (kind, count, wakes) in
            [(append, MAX_RESTING_APPENDS, false), (append, MAX_RESTING_APPENDS + 1, true), (rename, 1, true)]
        {
            let (_stop, shutdown) = tokio::sync::watch::channel(false);
            let watcher = DirWatcher::new(true, shutdown, &Handle::current());
            watcher.drain();
            for _ in 0..count {
                let event = notify::Event::new(kind).add_path("a.log".into());
                enqueue(event, &watcher.sender, &watcher.overflow);
            }

            let wait = || watcher.wait(Duration::ZERO);
            assert_eq!(matches!(wait(), WakeReason::Written(_)), wakes, "{kind:?} {count}");
            assert_eq!(matches!(watcher.listen(wait), WakeReason::Written(_)), kind == append);
            assert_eq!(watcher.take_other_changes(), kind == rename);
        }
    }

    #[tokio::test]
    async fn a_replaced_directory_is_watched_again() {
        let (root, (_stop, shutdown)) = (tempfile::tempdir().unwrap(), tokio::sync::watch::channel(false));
        let mut watcher = DirWatcher::new(false, shutdown, &Handle::current());
        let dir = root.path().join("logs");
        for name in ["first", "second"] {
            std::fs::create_dir(&dir).unwrap();
            watcher.watch(&dir.join(name));
            std::fs::write(dir.join(name), "line").unwrap();
            loop {
                let WakeReason::Written(paths) = watcher.wait(Duration::from_secs(60)) else {
                    panic!("no event for {name}")
                };
                if paths.contains(&dir.join(name)) {
                    break;
                }
            }
            std::fs::rename(&dir, root.path().join(name)).unwrap();
        }
    }
}
