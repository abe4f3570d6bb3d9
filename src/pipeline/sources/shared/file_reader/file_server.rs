//! Reads all files of a source on one thread.
//!
//! * A round visits only the tails that are awake, so idle and finished files cost no time. A text file sleeps once its
//!   lane reports that an idle marker left nothing buffered (`LaneTicket`). A notification or a staggered poll wakes
//!   it.
//! * After a round with new text the reader [rests](super::file_events), so its cost is per period and not per line.
//! * Every loop over the files checks for shutdown.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::watch;

use super::clock::SystemClock;
use super::descriptors::DescriptorLimits;
use super::file_events::{DirWatcher, WakeReason, Waker};
use super::file_position::FilePosition;
use super::file_target::{FileTarget, ReadOptions};
use super::replaced_mounts::ReplacedMount;
use super::tail::{ReadStep, Tail, TailContext, read_parts};
use super::{dir_index, rotated_files};
use crate::base::event::FlushReason;
use crate::base::telemetry::account::Impact;
use crate::base::telemetry::health::SourceHealth;
use crate::pipeline::sources::shared::last_read::LastRead;
use crate::pipeline::sources::shared::sender::Position;
use crate::pipeline::sources::shared::{PartitionSender, RunMode, Shutdown, SourceError, SourceSender};
use discovery::Discovery;
use poll_schedule::PollSchedule;

mod absent_folders;
mod discovery;
mod last_pass;
mod poll_schedule;

/// Polling interval; not every file system delivers notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often the mounts are read. A Kubernetes node has thousands.
const MOUNT_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Delay after a notification so that writes coalesce, because each batch has a fixed cost.
const COALESCE_DELAY: Duration = Duration::from_millis(8);

/// How long the reader rests after new text. A file that is emptied without warning loses the lines of that time.
const REST: Duration = Duration::from_millis(50);

/// How long the reader does not rest after a file was created, renamed or removed. A copy precedes a truncation.
const ROTATION_TIME: Duration = Duration::from_secs(2);

/// How often idle files are serviced while others keep the reader busy.
const IDLE_SERVICE_INTERVAL: Duration = Duration::from_millis(100);

/// How long to wait for a buffer permit before every blocked partition tries again.
const PERMIT_TIMEOUT: Duration = Duration::from_millis(5);

/// The reader pauses for `LANE_PAUSE` while more bytes than this wait for the lanes.
const MAX_QUEUED_BYTES: usize = 16 << 20;
const LANE_PAUSE: Duration = Duration::from_millis(1);

/// Minimum wait per awake tail, so that the markers of many files share a round.
const WAIT_PER_TAIL: Duration = Duration::from_micros(10);

/// Number of partitions read concurrently in `once` mode. Each has an open file.
const CONCURRENT_PARTITIONS: usize = 512;

/// Of these, so many may have a decompressor with a window of up to 128 MiB, unless they must advance together.
const CONCURRENT_WINDOWS: usize = 2;

/// More partitions are started after this long without progress, because a sink may be waiting for one of them.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of renamed files kept open alongside their successors.
const MAX_RENAMED_FILES: usize = 64;

/// Consecutive steps a partition gets when descriptors are scarce: enough to open, read and close a file.
const BURST_STEPS: usize = 8;

/// Polling interval for a renamed or missing file.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Supplies the paths to read.
pub(crate) trait PathsProvider: Send {
    /// The currently existing paths, sorted. Called every second.
    fn paths(&mut self) -> Vec<PathBuf>;

    /// Whether the directories are known to be unchanged since the last call of `paths`.
    fn is_unchanged(&self) -> bool {
        false
    }

    /// Why the last call of `paths` may have missed files.
    fn failure(&self) -> Option<&str> {
        None
    }

    /// The directories in which a new entry may lead to a path, as of the last call of `paths`. Outer ones come first.
    fn dirs(&self) -> Vec<&Path> {
        Vec::new()
    }

    /// Whether `path` would be listed if it existed.
    fn matches_path(&self, path: &Path) -> bool;

    /// Whether a pattern names this directory without a wildcard.
    fn names_folder(&self, _dir: &Path) -> bool {
        false
    }

    /// Describes a path, or returns `None` to skip it. `backlog` holds its rotated files among the listed paths.
    fn describe(&mut self, path: &Path, backlog: Vec<PathBuf>) -> Option<FileTarget>;

    /// Whether a described path has stopped being selected. Its partition then pauses, once it has caught up.
    fn is_deselected(&self, _path: &Path) -> bool {
        false
    }

    /// How to read the files.
    fn options(&self) -> ReadOptions {
        ReadOptions::default()
    }

    /// Receives the handle that wakes the reader when there may be new paths.
    fn set_waker(&mut self, _waker: Waker) {}

    /// Whether there may be new paths since the last call.
    fn has_new(&self) -> bool {
        false
    }
}

/// Reads until EOF (`once`) or shutdown. Call it on a blocking thread of the runtime. `description` names the
/// files in error messages.
pub(crate) fn run(
    provider: Box<dyn PathsProvider>,
    description: &str,
    max_len: usize,
    sender: &SourceSender,
    mode: RunMode,
    shutdown: Shutdown,
) -> Result<(), SourceError> {
    let cx = TailContext::new(sender, &SystemClock, mode, max_len).with_options(provider.options());
    serve(provider, description, &cx, mode.from_now, shutdown, &Handle::current())
}

/// Like [`run`], with the clock of `cx`.
pub(super) fn serve(
    mut provider: Box<dyn PathsProvider>,
    description: &str,
    cx: &TailContext<'_>,
    from_now: bool,
    shutdown: Shutdown,
    handle: &Handle,
) -> Result<(), SourceError> {
    let (sender, watcher) = (cx.sender, DirWatcher::new(cx.once, shutdown.clone(), handle));
    provider.set_waker(watcher.waker());
    let mut server = FileServer {
        provider,
        tails: Vec::new(),
        paths: HashMap::new(),
        targets: HashMap::new(),
        renamed: HashMap::new(),
        watcher,
        awake: Vec::new(),
        started: 0,
        unpinned: Vec::new(),
        has_ended: false,
        poll_schedule: PollSchedule::default(),
        shutdown: shutdown.clone(),
        last_read: sender.last_read().clone(),
        limits: DescriptorLimits::from_rlimit(),
        next_to_park: 0,
        discovery: Discovery::default(),
        absent_folders: HashMap::new(),
        rest: Rest::default(),
    };
    server.start(cx, from_now);
    server.check_mounts(cx);
    cx.first_logs.set(server.tails.len());
    let (mut empty, mut parts) = (Vec::new(), Vec::new());
    for (at, slot) in server.tails.iter_mut().enumerate() {
        if server.last_read.is_over(&shutdown) {
            break;
        }
        slot.tail.prepare(cx);
        empty.extend(slot.tail.save_start_position(cx));
        slot.tail.count_backlog(cx);
        if let Some(own) = slot.tail.split_export(cx) {
            parts.extend(own);
            slot.was_read = true;
        }
        if cx.once && at >= CONCURRENT_PARTITIONS || slot.should_park(&server.limits) {
            slot.tail.park();
        }
    }
    sender.ready();
    // `ready` has saved their start positions.
    server.close_empty_partitions(empty, cx);
    if cx.once && server.tails.is_empty() && !server.is_stopping() {
        return Err(SourceError::Nothing(format!("no file matches {description}")));
    }
    read_parts(parts, cx, &shutdown, handle);
    server.read_all(cx, handle);
    if server.last_read.has_begun() {
        server.find_last_files(description, cx);
        server.read_rest(cx, handle);
        server.report_unread(cx);
    }
    server.report_unseen(cx);
    server.save_empty_logs(cx);
    server.save_renamed(cx);
    server.save_copies(cx);
    dir_index::clear_cache();
    let has_failed = server.tails.iter().any(|slot| slot.tail.has_failed());
    let has_read = server.tails.iter().any(|slot| slot.was_read);
    if cx.once && has_failed && !has_read && !*shutdown.borrow() {
        return Err(SourceError::Nothing(format!("none of the files can be read: {description}")));
    }
    Ok(())
}

struct FileServer {
    provider: Box<dyn PathsProvider>,
    tails: Vec<TailSlot>,
    /// Tail index by active log path.
    paths: HashMap<Arc<Path>, usize>,
    /// Tail index by symlink target.
    targets: HashMap<PathBuf, usize>,
    /// Tail index by the path that a file was renamed to.
    renamed: HashMap<PathBuf, usize>,
    watcher: DirWatcher,
    /// Indices of the tails that a round visits: those started and neither asleep nor ended.
    awake: Vec<usize>,
    /// Number of tails that have been started. The others wait for their turn in `once` mode.
    started: usize,
    /// Indices of the renamed tails that may be unpinned.
    unpinned: Vec<usize>,
    /// A tail has ended since the last poll.
    has_ended: bool,
    poll_schedule: PollSchedule,
    shutdown: Shutdown,
    last_read: Arc<LastRead>,
    limits: DescriptorLimits,
    /// Index of the next tail to park when a descriptor is needed.
    next_to_park: usize,
    discovery: Discovery,
    /// A saved position for each folder whose logs may return.
    absent_folders: HashMap<PathBuf, FilePosition>,
    rest: Rest,
}

/// When the reader rests.
#[derive(Default)]
struct Rest {
    /// The end of the rest that the latest text has begun.
    until: Option<Instant>,
    /// Until then a rotation is under way or near, and would remove unread lines.
    not_before: Option<Instant>,
}

impl Rest {
    fn suspend(&mut self, now: Instant) {
        self.not_before = Some(now + ROTATION_TIME);
    }

    /// The end of the current rest.
    fn end(&self, now: Instant) -> Option<Instant> {
        self.until.filter(|until| now < *until && self.not_before.is_none_or(|time| time <= now))
    }
}

struct TailSlot {
    tail: Box<Tail>,
    state: SlotState,
    was_read: bool,
    /// See [`PathsProvider::is_deselected`].
    is_paused: bool,
    /// Its path is a [`ReplacedMount`].
    is_cut_off: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SlotState {
    /// There may be data to read.
    Ready,
    /// Woken from sleep by a poll, without a notification.
    Polled,
    /// Waiting for a buffer permit.
    Blocked,
    /// At EOF; an idle marker or a fast poll may become due.
    Idle,
    /// Nothing is due until the next poll or write.
    Asleep,
    Ended,
}

impl TailSlot {
    fn has_ended(&self) -> bool {
        self.state == SlotState::Ended
    }

    /// Why the log cannot be read.
    fn failure(&self) -> Option<String> {
        if !self.is_cut_off {
            return self.tail.failure().map(str::to_owned);
        }
        Some(format!(
            "{} is mounted as a single file and was replaced outside, so no new lines arrive; mount its folder instead",
            self.tail.target.path.display()
        ))
    }

    /// Whether to close a prepared file until it is read. Container logs stay open if possible: they may be removed
    /// before they are reopened.
    fn should_park(&self, limits: &DescriptorLimits) -> bool {
        limits.is_near() && !self.tail.target.tracks_streams || limits.is_reached()
    }

    fn may_need_window(&self) -> bool {
        self.tail.target.path.extension().is_some_and(|ending| ending == "zst" || ending == "xz")
    }

    fn can_step(&self) -> bool {
        match self.state {
            SlotState::Ready | SlotState::Polled => true,
            // Freed budget goes back to the partition that freed it, which is the one that a time merge needs next.
            SlotState::Blocked => self.tail.has_released(),
            SlotState::Idle | SlotState::Asleep | SlotState::Ended => false,
        }
    }
}

impl FileServer {
    fn add(&mut self, tail: Tail) {
        let at = self.tails.len();
        if tail.is_renamed() {
            self.unpinned.push(at);
        } else {
            self.watch(&tail.target.path, at);
            self.paths.insert(tail.target.path.clone(), at);
        }
        self.tails.push(TailSlot {
            tail: Box::new(tail),
            state: SlotState::Ready,
            was_read: false,
            is_paused: false,
            is_cut_off: false,
        });
    }

    /// Subscribes tail `at` to the changes of a path and its symlink targets.
    fn watch(&mut self, path: &Path, at: usize) {
        if self.watcher.has_notifications() {
            let names = rotated_files::link_chain(path);
            names.iter().for_each(|name| self.watcher.watch(name));
            self.targets.extend(names.into_iter().skip(1).map(|target| (target, at)));
        }
    }

    fn is_stopping(&self) -> bool {
        self.last_read.is_over(&self.shutdown)
    }

    fn wake(&mut self, at: usize) {
        match self.tails[at].state {
            SlotState::Ended => return,
            SlotState::Asleep => self.awake.push(at),
            _ => {}
        }
        self.tails[at].state = SlotState::Ready;
    }

    /// Makes the selected tails ready, among those that are awake.
    fn wake_where(&mut self, select: impl Fn(&TailSlot) -> bool) {
        for &at in &self.awake {
            let slot = &mut self.tails[at];
            if !slot.has_ended() && select(slot) {
                slot.state = SlotState::Ready;
            }
        }
    }

    fn read_all(&mut self, cx: &TailContext<'_>, handle: &Handle) {
        let (mut last_poll, mut last_idle_service) = (cx.clock.now(), cx.clock.now());
        let at_once = if cx.once { CONCURRENT_PARTITIONS.min(self.limits.max_open) } else { usize::MAX };
        let (mut concurrency, mut stalled_since) = (at_once, None);
        let mut releases = cx.sender.releases();
        let health = cx.sender.progress().sources.add_reader(cx.sender.health());
        let mut last_mount_check = cx.clock.now();
        while !*self.shutdown.borrow() {
            releases.mark_unchanged();
            let Some(progress) = self.read_round(cx, concurrency) else { return };
            let blocked = self.awake.iter().any(|at| self.tails[*at].state == SlotState::Blocked);
            let now = cx.clock.now();
            // A full sink queue is not a stall: further partitions would block too.
            if progress || cx.sender.is_full() {
                stalled_since = None;
            } else if blocked && now - *stalled_since.get_or_insert(now) >= STALL_TIMEOUT {
                (concurrency, stalled_since) = (concurrency.saturating_add(CONCURRENT_PARTITIONS), None);
            }
            match (progress, blocked) {
                (true, _) => self.rest.until = Some(now + REST),
                (false, true) => self.wait_for_permit(handle, &mut releases),
                (false, false) if cx.once && self.awake.is_empty() => return,
                (false, false) => self.wait_for_work(last_poll, cx),
            }
            let now = cx.clock.now();
            if !(progress || blocked) || now - last_idle_service >= IDLE_SERVICE_INTERVAL {
                last_idle_service = now;
                self.service_idle(now);
                self.discover_notified(cx);
            }
            if !cx.once && now - last_poll >= POLL_INTERVAL {
                last_poll = now;
                self.poll(cx);
                if now - last_mount_check >= MOUNT_CHECK_INTERVAL {
                    last_mount_check = now;
                    self.check_mounts(cx);
                }
                self.report_health(&health);
            }
            // Last, because the steps above discard the wakeup.
            if self.provider.has_new() {
                self.scan(cx, false);
            }
        }
    }

    /// Saves a position for each new log that is still empty. It may be filled and rotated while mcpp is stopped.
    fn save_empty_logs(&mut self, cx: &TailContext<'_>) {
        let logs = self.tails.iter_mut().filter(|slot| slot.tail.target.container.is_none());
        let empty = logs.filter_map(|slot| slot.tail.save_start_position(cx)).collect();
        self.close_empty_partitions(empty, cx);
    }

    /// Closes the partitions of [`Tail::save_start_position`]. The first marker makes a lane save all of them.
    fn close_empty_partitions(&self, empty: Vec<(PartitionSender, Position)>, cx: &TailContext<'_>) {
        for (mut partition, start) in empty {
            self.wait_for_lanes(cx);
            partition.send_marker(cx.clock.unix_now(), start, FlushReason::Idle);
        }
    }

    /// Publishes why files cannot be read. While others can, the fault is partial.
    fn report_health(&self, health: &SourceHealth) {
        let current = || self.tails.iter().filter(|slot| !slot.tail.is_renamed());
        let reason =
            self.provider.failure().map(str::to_owned).or_else(|| current().find_map(TailSlot::failure));
        let impact =
            if current().all(|slot| slot.failure().is_some()) { Impact::Whole } else { Impact::Partial };
        health.set_fault(impact, reason);
    }

    /// Marks the followed logs that a mount cuts off from their new file, and warns of each once.
    fn check_mounts(&mut self, cx: &TailContext<'_>) {
        if cx.once {
            return;
        }

        let mounts = ReplacedMount::list();
        for slot in self.tails.iter_mut().filter(|slot| !slot.tail.is_renamed()) {
            let was_cut_off = slot.is_cut_off;
            slot.is_cut_off =
                mounts.iter().any(|mount| mount.is_at(&slot.tail.target.path, slot.tail.last_file()));
            if slot.is_cut_off && !was_cut_off {
                tracing::warn!("{}", slot.failure().unwrap_or_default());
            }
        }
    }

    /// Wakes the next tails that wait for their turn.
    fn start_more(&mut self, cx: &TailContext<'_>, concurrency: usize) {
        while self.awake.len() < concurrency
            && let Some(next) = self.tails.get(self.started)
        {
            if cx.once && next.may_need_window() && !cx.sender.reads_abreast() {
                let windows = self.awake.iter().filter(|at| self.tails[**at].may_need_window());
                if windows.count() >= CONCURRENT_WINDOWS {
                    return;
                }
            }
            self.awake.push(self.started);
            self.started += 1;
        }
    }

    /// Steps each tail that has work, with up to `concurrency` awake. Returns whether any made progress, or `None` on
    /// shutdown.
    fn read_round(&mut self, cx: &TailContext<'_>, concurrency: usize) -> Option<bool> {
        self.start_more(cx, concurrency);
        let (mut progress, mut closed) = (false, false);
        for turn in 0..self.awake.len() {
            let at = self.awake[turn];
            if !self.tails[at].can_step() {
                continue;
            }
            self.wait_for_lanes(cx);
            let step = if self.is_stopping() { ReadStep::Closed } else { self.step(at, cx) };
            // An ended tail makes room for the next one.
            progress |= !matches!(step, ReadStep::Idle | ReadStep::Blocked);
            self.tails[at].state = match step {
                ReadStep::Progress => SlotState::Ready,
                // Added at once, so that its file can be closed when descriptors run out.
                ReadStep::Renamed(renamed) => {
                    self.add_renamed(*renamed, cx);
                    SlotState::Ready
                }
                ReadStep::Idle => SlotState::Idle,
                ReadStep::Blocked => SlotState::Blocked,
                ReadStep::Ended => SlotState::Ended,
                ReadStep::Closed => {
                    closed = true;
                    break;
                }
            };
        }
        self.retire(cx);
        if cx.sender.is_exhausted() {
            // The tails that have waited longest get the next permits.
            self.awake.sort_by_key(|at| self.tails[*at].state != SlotState::Blocked);
        }
        (!closed).then_some(progress)
    }

    /// Takes the tails that have ended or can sleep out of the rounds.
    fn retire(&mut self, cx: &TailContext<'_>) {
        self.awake.retain(|at| {
            let TailSlot { tail, state, .. } = &mut self.tails[*at];
            if *state == SlotState::Idle && !cx.once && tail.can_sleep() && !tail.needs_fast_poll() {
                *state = SlotState::Asleep;
            }
            self.has_ended |= *state == SlotState::Ended;
            !matches!(state, SlotState::Asleep | SlotState::Ended)
        });
    }

    /// Steps one tail within the descriptor limits, and sends its idle marker if that is due.
    fn step(&mut self, at: usize, cx: &TailContext<'_>) -> ReadStep {
        let slot = &mut self.tails[at];
        if slot.is_paused && slot.tail.is_removed(cx) {
            return slot.tail.end(cx);
        }
        slot.is_paused = slot.is_paused && self.provider.is_deselected(&slot.tail.target.path);
        if slot.is_paused || self.waits_for_original(at, cx) {
            self.tails[at].tail.tick(cx);
            return ReadStep::Idle;
        }
        let needs_file = self.tails[at].tail.needs_file(cx);
        if needs_file && !cx.once {
            self.locate_closed(at, cx);
        }
        let opens = needs_file && self.limits.is_near();
        if opens && self.limits.is_reached() {
            self.close_another(at);
        }
        let slot = &mut self.tails[at];
        let file = slot.tail.last_file();
        let mut step = slot.tail.step(cx);
        if slot.state == SlotState::Polled && matches!(step, ReadStep::Progress | ReadStep::Renamed(_)) {
            self.poll_schedule.record_missed();
        }
        // Read some data, or reach EOF, before another partition takes the descriptor.
        for _ in 0..if opens { BURST_STEPS } else { 0 } {
            // Stop at a renamed file too: its partition is created before its successor is read.
            if !matches!(step, ReadStep::Progress) {
                break;
            }
            slot.was_read |= slot.tail.is_open();
            step = slot.tail.step(cx);
        }
        slot.was_read |= matches!(step, ReadStep::Progress | ReadStep::Renamed(_)) && slot.tail.is_open();
        if matches!(step, ReadStep::Progress) && slot.tail.may_be_emptied() {
            self.rest.suspend(cx.clock.now());
        }
        if matches!(step, ReadStep::Idle) {
            slot.is_paused = self.provider.is_deselected(&slot.tail.target.path);
            slot.tail.tick(cx);
            if self.limits.is_near() {
                slot.tail.close_idle(cx);
            }
        }
        // The next file may be in a new directory, or at a new symlink target.
        if slot.tail.last_file() != file && !slot.tail.is_renamed() {
            let path = slot.tail.target.path.clone();
            self.watch(&path, at);
        }
        step
    }

    /// Keeps the reader from queueing a batch for each of very many files.
    fn wait_for_lanes(&self, cx: &TailContext<'_>) {
        while cx.sender.queued_bytes() > MAX_QUEUED_BYTES && !self.is_stopping() {
            std::thread::sleep(LANE_PAUSE);
        }
    }

    /// Waits until any blocked tail may get its permit.
    fn wait_for_permit(&mut self, handle: &Handle, releases: &mut watch::Receiver<()>) {
        let mut blocked = self.awake.iter().filter(|at| self.tails[**at].state == SlotState::Blocked);
        if let (Some(&only), None) = (blocked.next(), blocked.next()) {
            self.tails[only].tail.reserve(handle, PERMIT_TIMEOUT);
            return self.wake(only);
        }
        let timeout = PERMIT_TIMEOUT + self.min_wait();
        let released = handle.block_on(async {
            let _blocked = self.last_read.block();
            tokio::time::timeout(timeout, releases.changed()).await
        });
        if released.is_err() {
            self.wake_where(|slot| slot.state == SlotState::Blocked);
        }
    }

    fn min_wait(&self) -> Duration {
        (WAIT_PER_TAIL * u32::try_from(self.awake.len()).unwrap_or(u32::MAX)).min(FAST_POLL_INTERVAL)
    }

    /// Closes the file of another partition, which reopens it on its next step.
    fn close_another(&mut self, except: usize) {
        let count = self.tails.len();
        let found = (0..count)
            .map(|more| (self.next_to_park + more) % count)
            .find(|at| *at != except && self.tails[*at].tail.can_park());
        if let Some(at) = found {
            self.tails[at].tail.park();
            self.next_to_park = at + 1;
        }
    }

    /// Wakes the tails that were written to or whose idle marker is due.
    fn service_idle(&mut self, now: Instant) {
        self.note_written(&self.watcher.drain());
        self.wake_where(|slot| {
            slot.state == SlotState::Idle && slot.tail.next_marker().is_some_and(|due| due <= now)
        });
    }

    fn note_written(&mut self, paths: &[PathBuf]) {
        for path in paths {
            if let Some(&at) = self.renamed.get(path) {
                self.wake(at);
            }
            match self.paths.get(path.as_path()).or_else(|| self.targets.get(path)) {
                Some(&at) => self.wake(at),
                None => self.discovery.record_change(path),
            }
        }
    }

    /// Waits until a file is written to, or a marker or poll is due.
    fn wait_for_work(&mut self, last_poll: Instant, cx: &TailContext<'_>) {
        let now = cx.clock.now();
        let mut until = last_poll + POLL_INTERVAL;
        until = self.discovery.next_look().map_or(until, |due| due.min(until));
        for tail in self.awake.iter().map(|at| &self.tails[*at].tail) {
            until = tail.next_marker().map_or(until, |due| due.min(until));
            if tail.needs_fast_poll() {
                until = until.min(now + FAST_POLL_INTERVAL);
            }
        }
        if self.watcher.take_other_changes() {
            self.rest.suspend(now);
        }

        let wait = |until: Instant| {
            cx.clock.wait(&self.watcher, until.saturating_duration_since(now).max(self.min_wait()))
        };
        let reason = match self.rest.end(now) {
            Some(end) if !cx.once => self.watcher.rest(|| wait(until.min(end))),
            _ => self.watcher.listen(|| wait(until)),
        };
        match reason {
            WakeReason::Stop => return,
            WakeReason::Timeout => {}
            WakeReason::Written(first) => {
                std::thread::sleep(COALESCE_DELAY);
                self.note_written(&first);
            }
        }
        self.wake_where(|slot| slot.tail.needs_fast_poll());
    }

    /// Polls the known files and scans for new ones.
    fn poll(&mut self, cx: &TailContext<'_>) {
        if std::mem::take(&mut self.has_ended) {
            self.remove_ended(cx);
        }
        for at in &self.awake {
            let slot = &mut self.tails[*at];
            if matches!(slot.state, SlotState::Ready | SlotState::Blocked) {
                slot.tail.watch_path(cx);
            }
        }

        self.note_written(&self.watcher.drain());
        if self.watcher.take_lost() || !self.watcher.has_notifications() {
            (0..self.tails.len()).for_each(|at| self.wake(at));
        }
        // A tail with a scheduled marker reads before it sends that.
        self.wake_where(|slot| {
            slot.state == SlotState::Blocked || !slot.tail.is_idle() && slot.tail.next_marker().is_none()
        });
        if self.watcher.has_unwatched() {
            self.poll_schedule.record_missed();
        }
        for at in self.poll_schedule.next_round(self.tails.len()) {
            let was_asleep = self.tails[at].state == SlotState::Asleep;
            self.wake(at);
            if was_asleep {
                self.tails[at].state = SlotState::Polled;
            }
        }
        self.discover(cx);
        self.report_unseen(cx);
        self.save_empty_logs(cx);
        for at in 0..self.tails.len() {
            if self.tails[at].is_paused != self.provider.is_deselected(&self.tails[at].tail.target.path) {
                self.wake(at);
            }
        }
        self.expire_positions(cx);
        dir_index::clear_cache();
    }

    /// Drops the ended tails and renumbers the others.
    fn remove_ended(&mut self, cx: &TailContext<'_>) {
        let ended: Vec<usize> = (0..self.tails.len()).filter(|at| self.tails[*at].has_ended()).collect();
        self.discovery.record_ended(ended.iter().map(|at| &*self.tails[*at].tail), cx);
        self.tails.retain(|slot| !slot.has_ended());
        let renumber = |at: &mut usize| match ended.binary_search(at) {
            Ok(_) => false,
            Err(before) => {
                *at -= before;
                true
            }
        };
        self.paths.retain(|_, at| renumber(at));
        self.targets.retain(|_, at| renumber(at));
        self.renamed.retain(|_, at| renumber(at));
        self.awake.retain_mut(renumber);
        self.unpinned.retain_mut(renumber);
        self.started -= ended.partition_point(|at| *at < self.started);
    }
}
