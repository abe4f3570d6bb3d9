//! Reads all files of a source on one thread.

use std::collections::HashMap;
use std::fs::File;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedSender;

use super::descriptors::DescriptorLimits;
use super::file_events::{FolderWatcher, WakeReason, Waker};
use super::file_owners::FileOwners;
use super::file_position::FilePosition;
use super::known_paths::KnownPaths;
use super::missing_text::MissingText;
use super::rotated_files;
use super::run_boundaries::RunBoundaries;
use super::step::ReadStep;
use super::tail::Tail;
use crate::checkpoint::machine_id::machine_id;
use crate::event::unix_now;
use crate::event::{FlushReason, Nanos, Origin};
use crate::input::{RunMode, Shutdown, SourceError, SourceSender};
use crate::telemetry::read_counters::READ;
use discovery::Discovery;

mod discovery;

/// Polling interval; not every file system delivers notifications.
const POLL: Duration = Duration::from_secs(1);

/// Delay after a notification so that writes coalesce, because each batch has a fixed cost.
const GATHER: Duration = Duration::from_millis(8);

/// How often idle files are serviced while others keep the reader busy.
const TURN: Duration = Duration::from_millis(100);

/// How long to wait for one partition's buffer permit before checking the others.
const PATIENCE: Duration = Duration::from_millis(5);

/// Above this number of files, and with notifications available, each idle file is polled only once in `POLL_ROUNDS`
/// intervals.
const MANY: usize = 64;
const TURNS: usize = 8;

/// Number of partitions read concurrently in `once` mode. Each has an open file.
const AT_ONCE: usize = 512;

/// More partitions are started after this long without progress, because a sink may be waiting for one of them.
const STUCK: Duration = Duration::from_secs(1);

/// Maximum number of renamed files kept open alongside their successors.
const LATE_MOST: usize = 64;

/// Consecutive steps a partition gets when descriptors are scarce: enough to open, read and close a file.
const STEPS: usize = 8;

/// Polling interval for a renamed or missing file.
const RESTLESS: Duration = Duration::from_millis(250);

/// A log to read: its path and metadata.
#[derive(Clone, Debug)]
pub(crate) struct FileTarget {
    /// Path of the active log.
    pub(crate) path: PathBuf,
    /// Key of the partition, without the source's name.
    pub(crate) key: String,
    /// Display name.
    pub(crate) name: String,
    /// Container metadata.
    pub(crate) origin: Origin,
    /// The id seed, if records are identified by engine time.
    pub(crate) container_seed: Option<u128>,
    /// Rotated files to read first; `None` means all rotated siblings of the path.
    pub(crate) backlog: Option<Vec<PathBuf>>,
    /// End the partition when the path is removed, because it will not be recreated.
    pub(crate) ends_when_gone: bool,
    /// Whether positions include the (time, ordinal) of each stream, for container logs also readable through the API.
    pub(crate) tracked: bool,
    /// Drop records before this time.
    pub(crate) since: Option<Nanos>,
    /// An already open handle, in case the file is removed before the reader opens it.
    pub(crate) held: Option<Arc<File>>,
    /// Starts and exits of the writer, if reported.
    pub(crate) lives: Option<Arc<RunBoundaries>>,
    /// Rotation size in bytes, if known. A rotated file is at least this long.
    pub(crate) rotates_at: Option<u64>,
    /// Receives reports of data lost before it could be read.
    pub(crate) gaps: Option<UnboundedSender<MissingText>>,
}

/// Supplies the paths to read.
pub(crate) trait PathsProvider: Send {
    /// The currently existing paths, sorted. Called every second.
    fn paths(&mut self) -> Vec<PathBuf>;

    /// Whether `path` would be listed if it existed.
    fn wants(&self, path: &std::path::Path) -> bool;

    /// Describes a path, or returns `None` to skip it. `backlog` holds its rotated files among the listed paths.
    fn describe(&mut self, path: &std::path::Path, backlog: Vec<PathBuf>) -> Option<FileTarget>;

    /// The path for a saved partition key and position.
    fn path_of(&self, key: &str, position: &serde_json::Value) -> Option<PathBuf>;

    /// Receives the handle that wakes the reader when there may be new paths.
    fn take_waker(&mut self, _waker: Waker) {}

    /// Whether there may be new paths since the last call.
    fn has_new(&self) -> bool {
        false
    }
}

/// State shared by all tails of a source.
pub(super) struct TailContext<'a> {
    pub(super) emit: &'a SourceSender,
    pub(super) once: bool,
    pub(super) live: bool,
    pub(super) longest: usize,
    pub(super) machine: String,
    pub(super) owners: FileOwners,
    pub(super) names: Rc<KnownPaths>,
}

impl TailContext<'_> {
    /// Whether the patterns match a compressed copy of a removed file. If so, records the position so that the copy is
    /// read from there.
    pub(super) fn is_packed_elsewhere(&self, place: &FilePosition) -> bool {
        let is_packed = self.names.is_packed(place);
        if is_packed {
            self.owners.remember(place);
        }
        is_packed
    }
}

/// Reads until EOF (`once`) or shutdown. Blocks, using `handle` to wait for buffer permits. `description` names the
/// files in error messages.
pub(crate) fn run(
    finder: Box<dyn PathsProvider>,
    what: &str,
    longest: usize,
    emit: &SourceSender,
    mode: RunMode,
    shutdown: Shutdown,
    handle: &Handle,
) -> Result<(), SourceError> {
    let owners = FileOwners::default();
    let cx = TailContext {
        emit,
        once: mode.once,
        live: mode.live,
        longest,
        machine: machine_id(),
        owners,
        names: Rc::default(),
    };
    let watcher = FolderWatcher::new(mode.once, shutdown.clone(), handle);
    let mut finder = finder;
    finder.take_waker(watcher.waker());
    let failed = READ.failed.get();
    let mut pool = FileServer {
        finder,
        tails: Vec::new(),
        paths: HashMap::new(),
        targets: HashMap::new(),
        watcher,
        turns: 0,
        limits: DescriptorLimits::of_process(),
        next: 0,
        discovery: Discovery::default(),
    };
    pool.begin(&cx, mode.from_now);
    let mut empty = Vec::new();
    for (at, slot) in pool.tails.iter_mut().enumerate() {
        slot.tail.prepare(&cx);
        if mode.from_now && !cx.once {
            empty.extend(slot.tail.save_beginning(&cx));
        }
        slot.tail.count_backlog();
        // Keep container logs open if possible: they may be removed before they are reopened.
        let is_many = pool.limits.is_near() && !slot.tail.found.tracked || pool.limits.is_reached();
        if cx.once && at >= AT_ONCE || is_many {
            slot.tail.park();
        }
    }
    emit.ready();
    // `ready` has saved their start positions.
    for (mut outlet, start) in empty {
        outlet.send_marker(unix_now(), start, FlushReason::Clock);
    }
    if mode.once && pool.tails.is_empty() {
        return Err(SourceError::Nothing(format!("no file matches {what}")));
    }
    pool.read_all(&cx, &shutdown, handle);
    let read = pool.tails.iter().any(|tail| tail.was_read);
    if mode.once && !read && READ.failed.get() > failed && !*shutdown.borrow() {
        return Err(SourceError::Nothing(format!("none of the files can be read: {what}")));
    }
    Ok(())
}

struct FileServer {
    finder: Box<dyn PathsProvider>,
    tails: Vec<TailSlot>,
    /// Tail index by active log path.
    paths: HashMap<PathBuf, usize>,
    /// Tail index by symlink target.
    targets: HashMap<PathBuf, usize>,
    watcher: FolderWatcher,
    /// Current round of staggered polling.
    turns: usize,
    limits: DescriptorLimits,
    /// Index of the next tail to park when a descriptor is needed.
    next: usize,
    discovery: Discovery,
}

struct TailSlot {
    tail: Box<Tail>,
    /// There may be data to read.
    active: bool,
    was_read: bool,
    ended: bool,
    /// Nothing is due until the next poll or write.
    asleep: bool,
}

impl TailSlot {
    fn wake(&mut self) {
        (self.active, self.asleep) = (!self.ended, false);
    }
}

impl FileServer {
    fn add(&mut self, tail: Tail) {
        if !tail.is_late() {
            let at = self.tails.len();
            let names = rotated_files::names_of(&tail.found.path);
            names.iter().for_each(|name| self.watcher.watch(name));
            self.targets.extend(names.into_iter().skip(1).map(|target| (target, at)));
            self.paths.insert(tail.found.path.clone(), at);
        }
        self.tails.push(TailSlot {
            tail: Box::new(tail),
            active: true,
            was_read: false,
            ended: false,
            asleep: false,
        });
    }

    fn read_all(&mut self, cx: &TailContext<'_>, shutdown: &Shutdown, handle: &Handle) {
        let (mut looked, mut turned) = (Instant::now(), Instant::now());
        let at_once = if cx.once { AT_ONCE.min(self.limits.most) } else { usize::MAX };
        let (mut most, mut stuck) = (at_once, None);
        loop {
            if *shutdown.borrow() {
                return;
            }
            let (mut progress, mut blocked, mut late) = (false, None, Vec::new());
            let mut places = most;
            for at in 0..self.tails.len() {
                if self.tails[at].ended {
                    continue;
                }
                if places == 0 {
                    break;
                }
                places -= 1;
                if !self.tails[at].active {
                    continue;
                }
                let opens = self.limits.is_near() && self.tails[at].tail.needs_file();
                if opens && self.limits.is_reached() {
                    self.close_another(at);
                }
                let slot = &mut self.tails[at];
                let mut step = slot.tail.step(cx);
                // Read some data, or reach EOF, before another partition takes the descriptor.
                for _ in 0..if opens { STEPS } else { 0 } {
                    // Create the renamed file's partition before reading its successor.
                    if step != ReadStep::Progress || slot.tail.left.is_some() {
                        break;
                    }
                    slot.was_read |= slot.tail.is_open();
                    step = slot.tail.step(cx);
                }
                match step {
                    ReadStep::Progress => {
                        progress = true;
                        slot.was_read |= slot.tail.is_open();
                    }
                    ReadStep::Idle => {
                        slot.active = false;
                        if self.limits.is_near() {
                            slot.tail.rest();
                        }
                    }
                    ReadStep::Blocked => blocked = Some(at),
                    ReadStep::Ended => (slot.active, slot.ended) = (false, true),
                    ReadStep::Closed => return,
                }
                late.extend(slot.tail.left.take());
            }
            late.into_iter().for_each(|late| self.add_late(*late, cx));
            if (progress || blocked.is_some()) && turned.elapsed() >= TURN {
                turned = Instant::now();
                self.turn(cx);
            }
            // A full sink queue is not a stall: further partitions would block too.
            if progress || cx.emit.is_full() {
                stuck = None;
            } else if blocked.is_some() && stuck.get_or_insert_with(Instant::now).elapsed() >= STUCK {
                (most, stuck) = (most.saturating_add(AT_ONCE), None);
            }
            if let Some(at) = blocked {
                if !progress {
                    self.tails[at].tail.reserve(handle, PATIENCE);
                }
            } else if !progress {
                if cx.once && self.tails.iter().all(|slot| slot.ended) {
                    return;
                }
                self.rest(cx, looked);
            }
            if self.finder.has_new() {
                self.search(cx, false);
            }
            if !cx.once && looked.elapsed() >= POLL {
                looked = Instant::now();
                self.look(cx);
            }
        }
    }

    /// Closes the file of another partition, which reopens it on its next step.
    fn close_another(&mut self, but: usize) {
        let count = self.tails.len();
        let found = (0..count)
            .map(|more| (self.next + more) % count)
            .find(|at| *at != but && self.tails[*at].tail.can_park());
        if let Some(at) = found {
            self.tails[at].tail.park();
            self.next = at + 1;
        }
    }

    /// While other files are busy, handles notifications and sends due idle markers for the idle ones.
    fn turn(&mut self, cx: &TailContext<'_>) {
        self.note_written(&self.watcher.more());
        let now = Instant::now();
        for slot in self.tails.iter_mut().filter(|slot| !slot.active && !slot.ended && !slot.asleep) {
            if slot.tail.is_due(now) {
                // An idle marker is valid only right after a read that finds nothing.
                match slot.tail.step(cx) {
                    ReadStep::Idle => drop(slot.tail.tick(cx, now)),
                    ReadStep::Ended => slot.ended = true,
                    _ => slot.active = true,
                }
            }
        }
    }

    fn note_written(&mut self, paths: &[PathBuf]) {
        for path in paths {
            match self.paths.get(path).or_else(|| self.targets.get(path)) {
                Some(&at) => self.tails[at].wake(),
                None => self.discovery.note(path),
            }
        }
    }

    /// Waits until a file is written to, or a marker or poll is due.
    fn rest(&mut self, cx: &TailContext<'_>, looked: Instant) {
        let now = Instant::now();
        let mut until = looked + POLL;
        for slot in self.tails.iter_mut().filter(|slot| !slot.asleep) {
            let due = slot.tail.tick(cx, now);
            if let Some(due) = due {
                until = until.min(due);
            }
            if slot.tail.is_restless() {
                until = until.min(now + RESTLESS);
            } else {
                slot.asleep = due.is_none() && !slot.active && slot.tail.can_sleep();
            }
        }
        match self.watcher.wait(until.saturating_duration_since(Instant::now())) {
            WakeReason::Stop => return,
            WakeReason::Quiet => {}
            WakeReason::Written(first) => {
                std::thread::sleep(GATHER);
                self.note_written(&first);
                self.note_written(&self.watcher.more());
            }
        }
        for slot in self.tails.iter_mut().filter(|slot| !slot.asleep) {
            slot.active |= slot.tail.is_restless();
        }
    }

    /// Polls the known files and scans for new ones.
    fn look(&mut self, cx: &TailContext<'_>) {
        let mut ended = false;
        self.turns = (self.turns + 1) % TURNS;
        let spread = self.tails.len() > MANY && self.watcher.is_told();
        for (at, slot) in self.tails.iter_mut().enumerate() {
            if !spread || at % TURNS == self.turns || !slot.asleep && !slot.tail.is_quiet() {
                slot.wake();
            }
            ended |= slot.ended;
        }
        if ended {
            self.discovery.ended(self.tails.iter().filter(|slot| slot.ended).map(|slot| &*slot.tail));
            self.tails.retain(|slot| !slot.ended);
            let own = self.tails.iter().enumerate().filter(|(_, slot)| !slot.tail.is_late());
            self.paths = own.map(|(at, slot)| (slot.tail.found.path.clone(), at)).collect();
            let targets = |(path, at): (&PathBuf, &usize)| {
                let at = *at;
                rotated_files::names_of(path).into_iter().skip(1).map(move |target| (target, at))
            };
            self.targets = self.paths.iter().flat_map(targets).collect();
        }
        self.discover(cx);
        self.forget(cx);
    }
}
