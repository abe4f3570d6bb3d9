//! The channel from sources to lanes, with backpressure.
//!
//! * One memory [`budget`] limits the batches in flight. Only sources wait for it, so nothing downstream can deadlock on it.
//! * Each partition has a window of [`IN_FLIGHT`] full batches, so that a busy partition cannot starve the others and a
//!   time-ordered merge always gets the partition it waits for. The window is in bytes and fits many small batches, so
//!   that a sink lingering for more events does not throttle one busy partition among a thousand.
//! * A batch's permit is released when its buffer *and* everything encoded from it are dropped.
//! * A partition always uses the same lane and the same route to it, which preserves its order.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustc_hash::FxBuildHasher;
use serde_json::Value;
use tokio::sync::{Semaphore, watch};

use crate::base::event::{
    Buffer, FileLead, FlushReason, NO_TIME, Nanos, PartitionId, SharedOrigin, unix_now,
};
use crate::base::telemetry::Progress;
use crate::base::telemetry::health::SourceHealth;
use crate::pipeline::checkpoint::AckNotifier;
use crate::pipeline::checkpoint::snapshot::SavedPartition;

use super::DynDecoder;
use super::backlog_limit::BacklogLimit;
use super::last_read::LastRead;
use super::{DateTest, ExportOptions};
use budget::{Budget, Expansion};
use buffer_pool::BufferPool;

mod budget;
mod buffer_pool;
mod committed_offset;
mod lane_ticket;
mod origins;
mod position;

pub use buffer_pool::BufferPermit;
pub use committed_offset::{CommitPoint, CommittedOffset};
pub use lane_ticket::LaneTicket;
pub use origins::PartitionOrigins;
pub use position::Position;

/// Full batches in flight per partition: one being read, one in the lane, one being written.
pub const IN_FLIGHT: usize = 3;

/// Minimum bytes charged to the window per batch, to account for per-batch overhead.
const MIN_BATCH_COST: usize = MAX_BATCH_BYTES / 16;

/// Maximum batch size in bytes, unless a single record is longer.
pub const MAX_BATCH_BYTES: usize = 768 * 1024;

/// Each line takes a row, so a batch has no more than these, even if its log's lines have suddenly become much shorter.
const MAX_BATCH_LINES: usize = 64 * 1024;

/// The length of the whole lines at the start of a read that fit one batch; `None` if it has no line end.
pub fn batch_lines_len(text: &[u8]) -> Option<usize> {
    let mut ends = memchr::memchr_iter(b'\n', text);
    let has_too_many = text.len() > MAX_BATCH_LINES && ends.clone().count() > MAX_BATCH_LINES;
    let last = if has_too_many { ends.nth(MAX_BATCH_LINES - 1) } else { ends.next_back() };
    last.map(|at| at + 1)
}

/// Smallest batch, in bytes, however many partitions share the budget.
pub const MIN_BATCH_BYTES: usize = 4 * 1024;

/// Bytes per semaphore permit.
const BYTES_PER_PERMIT: usize = 1024;

/// In-flight limit per partition, in semaphore permits. With several lanes it doubles, because the batches of one
/// partition may then be on several threads.
const WINDOW: usize = IN_FLIGHT * MAX_BATCH_BYTES / BYTES_PER_PERMIT;

/// The shutdown signal for sources.
pub type Shutdown = watch::Receiver<bool>;

/// A message from a source to a lane.
pub struct SourceBatch {
    /// Partition number assigned by [`SourceSender`].
    pub number: usize,
    /// The partition that the bytes belong to.
    pub partition: Arc<PartitionId>,
    /// The decoder and start state. Set only on a partition's first batch.
    pub opened: Option<Box<PartitionStart>>,
    /// Handle for publishing the committable offset. Set only on the first batch of a partition whose offsets are
    /// stored externally.
    pub committed_offset: Option<Arc<CommittedOffset>>,
    /// The bytes, ending at a record boundary. Empty for a control message.
    pub buffer: Buffer,
    /// Seed of the event ids of these records.
    pub seed: u128,
    /// Offset of the first byte in the uncompressed text of its file.
    pub offset: u64,
    /// See [`Batch::lead`](crate::base::event::Batch::lead).
    pub lead: Option<FileLead>,
    /// The bytes are the first of a file that the partition's start position does not identify.
    pub starts_next_file: bool,
    /// Wall-clock time of the read.
    pub read_at: Nanos,
    /// Where to resume after these bytes.
    pub position: Position,
    /// Requests a flush after these bytes. `FlushReason::Idle` means that the source polled and found nothing more.
    pub end: Option<FlushReason>,
    /// Notified once every branch has acknowledged these bytes.
    pub ack_notifier: Option<AckNotifier>,
    /// The source would soon be blocked if the sinks held this batch and the earlier ones.
    pub is_short_of_room: bool,
    /// The source has closed the partition; no more batches follow in this run.
    pub closed: bool,
    /// Records were lost at this point; see [`PartitionSender::skip_gap`].
    pub gap: bool,
    /// The backlog has been sent; see [`PartitionSender::catch_up`].
    pub caught_up: bool,
    /// Feedback to the source.
    pub ticket: LaneTicket,
}

/// Where a batch's bytes are in their file. [`SourceBatch`] explains the fields.
pub(crate) struct FilePlace {
    pub(crate) seed: u128,
    pub(crate) offset: u64,
    pub(crate) lead: Option<FileLead>,
    pub(crate) starts_next_file: bool,
}

/// The initial state of a partition.
pub struct PartitionStart {
    /// Its decoder.
    pub decoder: Arc<dyn DynDecoder>,
    /// The saved state, if reading resumes exactly there.
    pub saved: Option<Box<SavedPartition>>,
    /// Number of records before the first one that will be read.
    pub seq: u64,
    /// Start position of a new partition, saved before any of its events is sent. `null` if the input cannot be
    /// replayed; such a partition is never checkpointed.
    pub start: Value,
}

impl PartitionStart {
    /// Continues after the saved state, or else begins with the first record, at `start`.
    pub fn resuming(
        decoder: Arc<dyn DynDecoder>,
        saved: Option<SavedPartition>,
        start: Value,
    ) -> PartitionStart {
        let seq = saved.as_ref().map_or(0, |saved| saved.seq);
        PartitionStart { decoder, saved: saved.map(Box::new), seq, start }
    }
}

/// Learns about partitions before they are read, as a time-ordered merge requires.
pub trait PartitionObserver: Send + Sync {
    /// Called when a partition opens, with its number in this run, its key, and its start position if it has no saved
    /// state.
    fn opened(&self, number: usize, key: &str, start: &Value);
    /// Called when a source has opened all partitions known at startup.
    fn ready(&self);
    /// Called when a partition's saved state is obsolete.
    fn forget(&self, _key: &str) {}
    /// Called when a partition's input is gone; see [`SourceSender::retire`]. `read_until` includes the source's name.
    fn retire(&self, _key: &str, _read_until: Option<(&str, Nanos)>) {}
    /// See [`SourceSender::retired_until`].
    fn retired_until(&self, _source: &str) -> Option<Nanos> {
        None
    }
    /// See [`SourceSender::state_created_at`].
    fn state_created_at(&self) -> Option<Nanos> {
        None
    }
    /// Removes and returns the start times of the partitions whose keys have this prefix, by the rest of the key.
    fn take_start_times(&self, _prefix: &str) -> HashMap<String, Nanos> {
        HashMap::new()
    }
    /// The saved start time of a source or a partition.
    fn start_time(&self, _key: &str) -> Option<Nanos> {
        None
    }
    /// Saves the start time of a source or a partition, and returns the previous one.
    fn save_start_time(&self, _key: String, _time: Nanos) -> Option<Nanos> {
        None
    }
    /// Whether a sink merges the partitions in time order, and holds batches until it has one of each.
    fn is_merged(&self) -> bool {
        false
    }
    /// Whether a branch has an aggregator.
    fn has_aggregator(&self) -> bool {
        false
    }
    /// Whether a sink's queue of emitted events is full, so that reading must pause.
    fn is_full(&self) -> bool {
        false
    }
}

/// A lane that can run on the reader's thread.
pub trait InlineLane: Send + Sync {
    /// Processes a batch, blocking the caller. Returns `false` if the pipeline has shut down.
    fn process_inline(&self, batch: SourceBatch) -> bool;
}

/// How often a blocked source rechecks whether it may read.
const BACKPRESSURE_POLL: Duration = Duration::from_millis(50);

/// Maximum wait for more capacity than one batch needs.
const COALESCE_TIMEOUT: Duration = Duration::from_millis(2);

/// A source's handle to the lanes.
pub struct SourceSender {
    shared: Arc<SenderState>,
    /// Prefix of its partition keys: `SOURCE/`.
    prefix: String,
    /// The name of the source's container engine, if the pipeline reads several.
    host: Option<String>,
    ready: AtomicBool,
    progress: Arc<Progress>,
    health: Arc<SourceHealth>,
    backlog_limit: Option<Arc<BacklogLimit>>,
    part_lanes: Vec<Arc<dyn InlineLane>>,
    splits_documents: bool,
    exports: Option<ExportOptions>,
    date_test: Option<DateTest>,
}

struct SenderState {
    lanes: Vec<Sender<SourceBatch>>,
    /// The lane, if there is only one.
    inline_lane: Option<Arc<dyn InlineLane>>,
    budget: Budget,
    pool: Arc<BufferPool>,
    /// See [`SourceSender::queued_bytes`].
    queued: Arc<AtomicUsize>,
    open_partitions: AtomicUsize,
    next_number: AtomicUsize,
    saved: Mutex<HashMap<String, SavedPartition>>,
    origins: Arc<PartitionOrigins>,
    observer: Arc<dyn PartitionObserver>,
    last_read: Arc<LastRead>,
}

impl SenderState {
    /// See [`WINDOW`].
    fn window(&self) -> usize {
        WINDOW * self.lanes.len().min(2)
    }
}

impl SourceSender {
    /// Creates a sender to `lanes` with a budget in bytes and the state saved by earlier runs. `inline_lane` is set if
    /// there is only one lane.
    pub fn new(
        lanes: Vec<Sender<SourceBatch>>,
        inline_lane: Option<Arc<dyn InlineLane>>,
        budget: usize,
        saved: HashMap<String, SavedPartition>,
        observer: Arc<dyn PartitionObserver>,
    ) -> SourceSender {
        SourceSender {
            shared: Arc::new(SenderState {
                lanes,
                inline_lane,
                budget: Budget::new(budget, observer.is_merged()),
                pool: Arc::default(),
                queued: Arc::default(),
                open_partitions: AtomicUsize::new(0),
                next_number: AtomicUsize::new(0),
                saved: Mutex::new(saved),
                origins: Arc::default(),
                observer,
                last_read: Arc::default(),
            }),
            prefix: String::new(),
            host: None,
            backlog_limit: None,
            part_lanes: Vec::new(),
            splits_documents: false,
            exports: None,
            date_test: None,
            progress: Arc::default(),
            health: Arc::new(SourceHealth::new("", "")),
            ready: AtomicBool::new(false),
        }
    }

    /// Returns a sender that prefixes partition keys with the source name, so that two sources can read the same files.
    pub fn for_source(&self, name: &str) -> SourceSender {
        self.shared.last_read.add_source(name);
        SourceSender {
            shared: self.shared.clone(),
            prefix: format!("{name}/"),
            host: None,
            backlog_limit: self.backlog_limit.clone(),
            part_lanes: self.part_lanes.clone(),
            splits_documents: self.splits_documents,
            exports: self.exports.clone(),
            date_test: self.date_test,
            progress: self.progress.clone(),
            health: self.health.clone(),
            ready: AtomicBool::new(false),
        }
    }

    /// Keeps all batches small, if a stage may make many events of one.
    pub fn with_multiplier(self, has_multiplier: bool) -> SourceSender {
        self.shared.budget.has_multiplier.store(has_multiplier, Ordering::Relaxed);
        self
    }

    /// Lets the sources count in `progress`.
    pub fn with_progress(mut self, progress: Arc<Progress>) -> SourceSender {
        self.progress = progress;
        self
    }

    /// The counters of the run.
    pub fn progress(&self) -> &Arc<Progress> {
        &self.progress
    }

    /// How the sources end after the shutdown signal.
    pub fn last_read(&self) -> &Arc<LastRead> {
        &self.shared.last_read
    }

    /// Declares that the source has looked for unread input after the shutdown signal, and has reported any. Otherwise the
    /// run ends with an unknown rest.
    pub fn confirm_last_read(&self) {
        self.shared.last_read.confirm(self.source_name());
    }

    /// Lets the source report its state in `health`.
    pub fn with_health(mut self, health: Arc<SourceHealth>) -> SourceSender {
        self.health = health;
        self
    }

    /// Whether the source reads. It counts as starting until [`SourceSender::ready`] or its first report.
    pub fn health(&self) -> &Arc<SourceHealth> {
        &self.health
    }

    /// Lets the sources skip the backlog outside `limit`.
    pub fn with_backlog_limit(mut self, limit: Option<Arc<BacklogLimit>>) -> SourceSender {
        self.backlog_limit = limit;
        self
    }

    /// The limit for a partition that opens now. After startup there is none, because all records are new.
    pub fn backlog_limit(&self) -> Option<Arc<BacklogLimit>> {
        self.backlog_limit.clone().filter(|_| !self.is_ready())
    }

    /// Lets the sources unwrap the exports of log services.
    pub fn with_exports(mut self, exports: Option<ExportOptions>) -> SourceSender {
        self.exports = exports;
        self
    }

    /// How to unwrap exports; `None` to read them as they are.
    pub fn exports(&self) -> Option<ExportOptions> {
        self.exports.clone()
    }

    /// Gives a [`FileLead`] to each file whose first line fails this test.
    pub fn with_date_test(mut self, test: Option<DateTest>) -> SourceSender {
        self.date_test = test;
        self
    }

    /// See [`SourceSender::with_date_test`].
    pub fn date_test(&self) -> Option<DateTest> {
        self.date_test
    }

    /// Lets the sources split a large export into parts, and run these lanes inline to process them. With
    /// `splits_documents`, that also applies to any log of JSON records.
    pub fn with_part_lanes(
        mut self,
        lanes: Vec<Arc<dyn InlineLane>>,
        splits_documents: bool,
    ) -> SourceSender {
        (self.part_lanes, self.splits_documents) = (lanes, splits_documents);
        self
    }

    /// See [`SourceSender::with_part_lanes`].
    pub fn splits_documents(&self) -> bool {
        self.splits_documents
    }

    /// The lanes for the parts of a large export; none if files must be read in order.
    pub fn part_lanes(&self) -> &[Arc<dyn InlineLane>] {
        &self.part_lanes
    }

    /// Signals that all partitions known at startup are open. A time-ordered merge waits for this, so call it early and
    /// before blocking.
    pub fn ready(&self) {
        self.health.record_start();
        self.release_merge();
    }

    fn release_merge(&self) {
        if !self.ready.swap(true, Ordering::Relaxed) {
            self.shared.observer.ready();
        }
    }

    /// Whether `ready` was called.
    pub fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Relaxed)
    }

    /// Whether a sink's queue is full, so that no buffer permits are granted.
    pub fn is_full(&self) -> bool {
        self.shared.observer.is_full()
    }

    /// Whether the partitions must advance together, because a merge or an aggregator's windows wait for each.
    pub fn reads_abreast(&self) -> bool {
        self.shared.observer.is_merged() || self.shared.observer.has_aggregator()
    }

    /// Whether the budget is used up, so that partitions must take turns.
    pub fn is_exhausted(&self) -> bool {
        self.shared.budget.is_exhausted()
    }

    /// Size of the batches that wait for a lane. The budget bounds neither markers nor the first batches of a merge.
    pub fn queued_bytes(&self) -> usize {
        self.shared.queued.load(Ordering::Relaxed)
    }

    /// A signal that changes whenever a batch of any partition releases its permit.
    pub fn releases(&self) -> watch::Receiver<()> {
        self.shared.pool.released.subscribe()
    }

    /// Takes the saved state of a partition when opening it. `key` excludes the source prefix.
    pub fn resume(&self, key: &str) -> Option<SavedPartition> {
        let mut saved = self.shared.saved.lock().unwrap_or_else(|e| e.into_inner());
        let partition = saved.remove(&format!("{}{key}", self.prefix));
        if saved.len() < saved.capacity() / 4 {
            saved.shrink_to_fit();
        }
        partition
    }

    /// Keys, without the source prefix, of saved partitions that are not open yet.
    pub fn unclaimed(&self) -> Vec<String> {
        let saved = self.shared.saved.lock().unwrap_or_else(|e| e.into_inner());
        saved.keys().filter_map(|key| key.strip_prefix(&self.prefix)).map(str::to_owned).collect()
    }

    /// Discards a partition's saved state, for example because another consumer has advanced it. Call before reopening
    /// it. `key` excludes the source prefix.
    pub fn forget(&self, key: &str) {
        self.resume(key);
        self.shared.observer.forget(&format!("{}{key}", self.prefix));
    }

    /// Saves that the source has started, and returns when it last did.
    pub fn record_start(&self) -> Option<Nanos> {
        self.shared.observer.save_start_time(self.source_name().to_owned(), unix_now())
    }

    /// Removes the partitions' start times from the checkpoint, and returns them.
    pub fn take_start_times(&self) -> HashMap<String, Nanos> {
        self.shared.observer.take_start_times(&self.prefix)
    }

    /// The saved time from which a partition is read.
    pub fn start_time(&self, key: &str) -> Option<Nanos> {
        self.shared.observer.start_time(&format!("{}{key}", self.prefix))
    }

    /// Saves the time from which a partition is read.
    pub fn save_start_time(&self, key: &str, time: Nanos) {
        self.shared.observer.save_start_time(format!("{}{key}", self.prefix), time);
    }

    fn source_name(&self) -> &str {
        self.prefix.trim_end_matches('/')
    }

    /// Whether an unopened partition has saved state.
    pub fn has_saved(&self, key: &str) -> bool {
        let saved = self.shared.saved.lock().unwrap_or_else(|e| e.into_inner());
        saved.contains_key(&format!("{}{key}", self.prefix))
    }

    /// Whether an unopened partition's saved state has buffered records, which are flushed only if it is opened.
    pub fn has_pending(&self, key: &str) -> bool {
        let saved = self.shared.saved.lock().unwrap_or_else(|e| e.into_inner());
        saved.get(&format!("{}{key}", self.prefix)).is_some_and(SavedPartition::has_pending)
    }

    /// The saved position of an unopened partition.
    pub fn peek(&self, key: &str) -> Option<Value> {
        let saved = self.shared.saved.lock().unwrap_or_else(|e| e.into_inner());
        saved.get(&format!("{}{key}", self.prefix)).map(|partition| partition.position.get())
    }

    /// Changes a partition's name and origin for later batches. Positions and ids are unaffected. `key` excludes the
    /// source prefix.
    pub fn rename(&self, key: &str, name: &str, origin: Arc<SharedOrigin>) {
        self.shared.origins.rename(format!("{}{key}", self.prefix), name, self.add_host(origin));
    }

    /// Declares that a partition's input is gone and that it will not be opened again. Its saved state is discarded once
    /// its events are delivered, except for `read_until`. `key` excludes the source prefix.
    pub fn retire(&self, key: &str, read_until: Option<Nanos>) {
        self.resume(key);
        let key = format!("{}{key}", self.prefix);
        self.shared.origins.close(&key);
        self.shared.observer.retire(&key, read_until.map(|time| (self.source_name(), time)));
    }

    /// The latest `read_until` of the partitions that were retired and delivered, also in earlier runs.
    pub fn retired_until(&self) -> Option<Nanos> {
        self.shared.observer.retired_until(self.source_name())
    }

    /// When the pipeline's state was first written, or copied, to where it is now.
    pub fn state_created_at(&self) -> Option<Nanos> {
        self.shared.observer.state_created_at()
    }

    /// The origins of the container logs that the pipeline reads, through any source.
    pub fn origins(&self) -> Arc<PartitionOrigins> {
        self.shared.origins.clone()
    }

    /// Sets [`Origin::host`](crate::base::event::Origin::host) for all of its partitions.
    pub fn with_host(mut self, host: Option<String>) -> SourceSender {
        self.host = host;
        self
    }

    fn add_host(&self, mut origin: Arc<SharedOrigin>) -> Arc<SharedOrigin> {
        if self.host.is_some() {
            Arc::make_mut(&mut origin).origin.host.clone_from(&self.host);
        }
        origin
    }

    /// Opens a partition. Its key must not include the source prefix.
    pub fn open(&self, mut partition: PartitionId, mut opened: PartitionStart) -> PartitionSender {
        partition.key = [self.prefix.as_str(), partition.key.as_str()].concat();
        partition.origin = self.add_host(partition.origin);
        self.shared.origins.open(&partition);
        self.shared.open_partitions.fetch_add(1, Ordering::Relaxed);
        let lane = FxBuildHasher.hash_one(&partition.key) as usize % self.shared.lanes.len();
        let number = self.shared.next_number.fetch_add(1, Ordering::Relaxed);
        let start = if opened.saved.is_none() && opened.seq == 0 { &opened.start } else { &Value::Null };
        self.shared.observer.opened(number, &partition.key, start);
        // The observer has the position. The lane only asks whether there is one.
        if let Value::Object(members) = &mut opened.start {
            *members = Default::default();
        }
        PartitionSender {
            shared: self.shared.clone(),
            number,
            lane,
            partition: Arc::new(partition),
            opened: Some(Box::new(opened)),
            committed_offset: None,
            window: Arc::new(Semaphore::new(self.shared.window())),
            expansion: Arc::default(),
            origins_version: 0,
            drained: None,
            keeps_held_records: false,
            inline_lane: None,
        }
    }
}

impl Drop for SourceSender {
    fn drop(&mut self) {
        // A source that ends before the stop has reached the end of its input, or has failed.
        if !self.shared.last_read.has_begun() {
            self.confirm_last_read();
        }
        self.release_merge();
    }
}

/// Sends one partition's batches to its lane. Dropping it closes the partition.
pub struct PartitionSender {
    shared: Arc<SenderState>,
    number: usize,
    lane: usize,
    partition: Arc<PartitionId>,
    opened: Option<Box<PartitionStart>>,
    committed_offset: Option<Arc<CommittedOffset>>,
    /// Remaining capacity of [`WINDOW`].
    window: Arc<Semaphore>,
    expansion: Arc<Expansion>,
    /// Last seen version of the shared origins.
    origins_version: usize,
    /// The lane's answer, if the last batch was sent by [`PartitionSender::send_idle`].
    drained: Option<Arc<AtomicBool>>,
    /// See [`PartitionSender::keep_held_records`].
    keeps_held_records: bool,
    /// The lane, if it runs on the sending thread.
    inline_lane: Option<Arc<dyn InlineLane>>,
}

impl PartitionSender {
    /// The partition.
    pub fn partition(&self) -> &Arc<PartitionId> {
        &self.partition
    }

    /// Runs the lane on the calling thread if there is only one lane, so sending blocks while a batch is processed.
    /// This keeps the data in the CPU cache and avoids a wakeup. Call before the first send.
    pub fn run_inline(mut self) -> PartitionSender {
        self.inline_lane = self.shared.inline_lane.clone();
        self
    }

    /// Like [`PartitionSender::run_inline`], with one of [`SourceSender::part_lanes`].
    pub fn run_on(mut self, lane: Arc<dyn InlineLane>) -> PartitionSender {
        self.inline_lane = Some(lane);
        self
    }

    /// Declares that the partition's offsets are also stored externally, currently at `offset`. From the first batch
    /// on, the returned handle reports the offset that is safe to commit.
    pub fn track_committed_offset(&mut self, offset: u64, point: CommitPoint) -> Arc<CommittedOffset> {
        let committed = Arc::new(CommittedOffset::new(offset, point));
        self.committed_offset = Some(committed.clone());
        // The next reader starts before them.
        self.keep_held_records();
        committed
    }

    /// Declares that unread lines may continue the held records, so that a stop must not end them.
    pub fn keep_held_records(&mut self) {
        self.keeps_held_records = true;
    }

    /// Current read size in bytes, from dividing the budget among the open partitions.
    pub fn batch_size(&self) -> usize {
        self.shared.budget.batch_size(self.shared.open_partitions.load(Ordering::Relaxed), &self.expansion)
    }

    /// Sizes the first batch by the lines that it starts with. Otherwise it is small, in case they are very short.
    pub fn preview(&self, input: &[u8]) {
        self.expansion.preview(input);
    }

    /// Waits for a buffer permit for `size` bytes.
    pub async fn acquire(&self, size: usize) -> BufferPermit {
        let _blocked = self.shared.last_read.block();
        while self.shared.observer.is_full() {
            tokio::time::sleep(BACKPRESSURE_POLL).await;
        }
        let cost = window_cost(size);
        let window = self.window.clone().acquire_many_owned(cost).await.expect("never closed");
        // Its batches in flight may be acknowledged while others hold the shared half of the budget.
        let is_first = async {
            while !self.is_first(cost) {
                tokio::time::sleep(BACKPRESSURE_POLL).await;
            }
        };
        let budget = &self.shared.budget;
        let share = budget.take(budget.estimate(size, &self.expansion), is_first).await;
        self.shared.pool.permit(size, window, share, self.expansion.clone())
    }

    /// Waits briefly for capacity for two batches of `size` bytes, because waking up for each batch costs more than
    /// reading it.
    pub async fn wait_to_coalesce(&self, size: usize) {
        let both = (2 * window_cost(size)).min(WINDOW as u32);
        drop(tokio::time::timeout(COALESCE_TIMEOUT, self.window.acquire_many(both)).await);
    }

    /// Returns a buffer permit for `size` bytes without waiting, so that a reader can move on to another partition.
    pub fn try_acquire(&self, size: usize) -> Option<BufferPermit> {
        if self.shared.observer.is_full() {
            return None;
        }
        let cost = window_cost(size);
        let window = self.window.clone().try_acquire_many_owned(cost).ok()?;
        let budget = &self.shared.budget;
        let share = budget.try_take(budget.estimate(size, &self.expansion), self.is_first(cost))?;
        Some(self.shared.pool.permit(size, window, share, self.expansion.clone()))
    }

    /// The unused part of the partition's window, in permits; zero while the budget is exhausted. It grows when a
    /// refused permit is worth another try.
    pub fn free_window(&self) -> usize {
        if self.shared.budget.is_exhausted() { 0 } else { self.window.available_permits() }
    }

    /// Whether the batch that has just taken `cost` from the window is the only one in flight.
    fn is_first(&self, cost: u32) -> bool {
        self.window.available_permits() + cost as usize == self.shared.window()
    }

    /// Sends bytes to the lane. Returns `false` if the pipeline has shut down and the source should stop.
    pub fn send(
        &mut self,
        permit: BufferPermit,
        seed: u128,
        offset: u64,
        read_at: Nanos,
        position: impl Into<Position>,
        end: Option<FlushReason>,
    ) -> bool {
        let buffer = permit.into_buffer();
        let batch = self.empty_batch(read_at, position);
        self.deliver(SourceBatch { buffer, seed, offset, end, ..batch })
    }

    /// Like [`PartitionSender::send`], for the bytes of a file.
    pub(crate) fn send_from_file(
        &mut self,
        permit: BufferPermit,
        FilePlace { seed, offset, lead, starts_next_file }: FilePlace,
        read_at: Nanos,
        position: Position,
    ) -> bool {
        let buffer = permit.into_buffer();
        let batch = self.empty_batch(read_at, position);
        self.deliver(SourceBatch { buffer, seed, offset, lead, starts_next_file, ..batch })
    }

    /// Sends bytes that cannot be replayed. `notifier` fires once every branch has acknowledged them.
    pub fn send_with_ack(
        &mut self,
        permit: BufferPermit,
        seed: u128,
        offset: u64,
        read_at: Nanos,
        end: Option<FlushReason>,
        notifier: AckNotifier,
    ) -> bool {
        let buffer = permit.into_buffer();
        let batch = self.empty_batch(read_at, Value::Null);
        self.deliver(SourceBatch { buffer, seed, offset, end, ack_notifier: Some(notifier), ..batch })
    }

    /// Sends a control message: the input is idle (`FlushReason::Idle`), or a container run or the input has ended.
    pub fn send_marker(&mut self, read_at: Nanos, position: impl Into<Position>, end: FlushReason) -> bool {
        let batch = self.empty_batch(read_at, position);
        self.deliver(SourceBatch { end: Some(end), ..batch })
    }

    /// Sends an idle marker, and asks the lane whether more are needed; see [`PartitionSender::is_drained`].
    pub fn send_idle(&mut self, read_at: Nanos, position: Position) -> bool {
        let mut batch = self.empty_batch(read_at, position);
        batch.ticket.drained = Some(self.drained.insert(Arc::default()).clone());
        self.deliver(SourceBatch { end: Some(FlushReason::Idle), ..batch })
    }

    /// Whether the last batch was an idle marker that left nothing to flush.
    pub fn is_drained(&self) -> bool {
        self.drained.as_ref().is_some_and(|drained| drained.load(Ordering::Relaxed))
    }

    /// Reports that unread records were lost. Stages flush their buffered records, and sinks do not mistake later
    /// records for replayed ones.
    pub fn skip_gap(&mut self, read_at: Nanos) -> bool {
        let batch = self.empty_batch(read_at, Value::Null);
        self.deliver(SourceBatch { end: Some(FlushReason::EndOfText), gap: true, ..batch })
    }

    /// Reports the first EOF: later data is live. Text files need this because their lines may have no timestamps.
    pub fn catch_up(&mut self, read_at: Nanos, position: impl Into<Position>) -> bool {
        let batch = self.empty_batch(read_at, position);
        self.deliver(SourceBatch { caught_up: true, ..batch })
    }

    /// An empty batch for this partition.
    fn empty_batch(&mut self, read_at: Nanos, position: impl Into<Position>) -> SourceBatch {
        if let Some(current) = self.shared.origins.refresh(&self.partition, &mut self.origins_version) {
            self.partition = Arc::new(current);
        }
        self.drained = None;
        SourceBatch {
            number: self.number,
            partition: self.partition.clone(),
            opened: self.opened.take(),
            committed_offset: self.committed_offset.take(),
            buffer: Buffer::default(),
            seed: 0,
            offset: 0,
            lead: None,
            starts_next_file: false,
            read_at,
            position: position.into(),
            end: None,
            ack_notifier: None,
            is_short_of_room: self.free_window() <= self.shared.window() / 2,
            closed: false,
            gap: false,
            caught_up: false,
            ticket: LaneTicket::new(self.shared.queued.clone()),
        }
    }

    fn deliver(&self, mut batch: SourceBatch) -> bool {
        batch.ticket.enqueue(batch.buffer.bytes.len());
        match &self.inline_lane {
            Some(lane) => lane.process_inline(batch),
            None => self.shared.lanes[self.lane].send(batch).is_ok(),
        }
    }
}

/// The number of window permits that a batch takes.
fn window_cost(size: usize) -> u32 {
    (size.clamp(MIN_BATCH_COST, MAX_BATCH_BYTES) / BYTES_PER_PERMIT) as u32
}

impl Drop for PartitionSender {
    fn drop(&mut self) {
        self.shared.open_partitions.fetch_sub(1, Ordering::Relaxed);
        self.shared.origins.close(&self.partition.key);
        let end =
            if self.keeps_held_records { None } else { self.shared.last_read.closing_flush(&self.partition) };
        let read_at = if end.is_some() { unix_now() } else { NO_TIME };
        let batch = SourceBatch { closed: true, end, ..self.empty_batch(read_at, Value::Null) };
        // A failed send means that the pipeline has already shut down.
        self.deliver(batch);
    }
}

#[cfg(test)]
mod tests;
