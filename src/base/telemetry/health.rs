//! What sinks and sources show about their work. The [`account`](super::account) judges a pipeline from it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::{BranchCounters, Counter};

/// How long a sink may fail, or store nothing, before the pipeline is not ready.
pub const UNREADY_AFTER: Duration = Duration::from_secs(30);

/// Fewer dead letters in a row are single bad events.
const MIN_REJECTIONS: u64 = 3;

/// Dead letters within a shorter time are one burst of bad events, if the sink has stored others before.
const MIN_REJECTION_SPAN: Duration = Duration::from_secs(10);

/// A sink that has rejected nothing for this long is idle.
const REJECTIONS_EXPIRE_AFTER: Duration = Duration::from_mins(5);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A part of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Component {
    /// The pipeline itself: before its parts exist, or while it cannot save its state.
    Pipeline,
    /// A source.
    Source {
        /// Its name in the pipeline file.
        name: String,
        /// Its kind, such as `docker`.
        kind: &'static str,
    },
    /// A sink, by its name.
    Sink(String),
}

impl fmt::Display for Component {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Component::Pipeline => f.write_str("pipeline"),
            Component::Source { name, .. } => write!(f, "source {name}"),
            Component::Sink(name) => write!(f, "sink {name}"),
        }
    }
}

/// How much of a component's work a fault stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impact {
    /// All of it, because the component has not started.
    Starting,
    /// All of it.
    Whole,
    /// That for some of a source's inputs, or some groups of a sink's events. Taking the pipeline out of service would
    /// stop the others too.
    Partial,
}

/// The health of one sink, updated by its delivery code.
#[derive(Debug, Default)]
pub struct SinkHealth {
    /// Requests that received any response.
    pub requests: Counter,
    /// Requests that failed and were sent again.
    pub retries: Counter,
    /// Request body bytes sent, after compression.
    pub bytes: Counter,
    /// Size of the spool on disk, in bytes.
    pub spool_bytes: Counter,
    /// Maximum spool size in bytes; 0 without a spool.
    pub spool_max: Counter,
    /// Events lost in corrupt spool entries.
    pub spool_lost: Counter,
    /// Events dropped by a full spool, as configured.
    pub spool_dropped: Counter,
    /// Whether a source waits for the sink's events to be delivered, so that requests must not wait to fill.
    pub is_awaited: AtomicBool,
    failure: Mutex<Option<Failing>>,
    /// The failures of groups that have their own queues, by the group's key.
    groups: Mutex<BTreeMap<u64, Failing>>,
    flow: Mutex<Flow>,
    /// Every event that a network sink has acknowledged before this time has left its spools.
    drained_at: Mutex<Option<Instant>>,
}

/// The recent history of a sink's counters.
#[derive(Debug, Default)]
struct Flow {
    /// How long events may wait for a request to fill.
    linger: Duration,
    delivered: u64,
    dead_lettered: u64,
    waiting: u64,
    /// Since when events have waited while none has left.
    waiting_since: Option<Instant>,
    /// The dead letters since the last stored event.
    rejections: Option<Rejections>,
    last_rejection: String,
}

#[derive(Debug)]
struct Rejections {
    first: Instant,
    last: Instant,
    count: u64,
}

impl Flow {
    fn observe(&mut self, counters: &BranchCounters, now: Instant) {
        let stored = counters.delivered.get() - self.delivered;
        let rejected = counters.dead_lettered.get() - self.dead_lettered;
        self.delivered += stored;
        self.dead_lettered += rejected;
        self.waiting = counters.in_flight.get().wrapping_add(counters.spooled.get());

        if self.waiting == 0 || stored + rejected > 0 {
            self.waiting_since = None;
        }
        if self.waiting > 0 {
            self.waiting_since.get_or_insert(now);
        }

        self.rejections.take_if(|rejections| stored > 0 || now > rejections.last + REJECTIONS_EXPIRE_AFTER);
        if stored == 0 && rejected > 0 {
            let rejections = self.rejections.get_or_insert(Rejections { first: now, last: now, count: 0 });
            rejections.last = now;
            rejections.count += rejected;
        }
    }

    fn rejecting(&self) -> Option<Failing> {
        let rejections = self.rejections.as_ref().filter(|rejections| rejections.count >= MIN_REJECTIONS)?;
        if self.delivered > 0 && rejections.last - rejections.first < MIN_REJECTION_SPAN {
            return None;
        }

        let reason = format!("every event is rejected, and becomes a dead letter: {}", self.last_rejection);
        Some(Failing { since: rejections.first, reason })
    }

    fn stalled(&self, now: Instant) -> Option<Failing> {
        let since = self.waiting_since?.checked_add(self.linger)?;
        let is_stalled = now.saturating_duration_since(since) >= UNREADY_AFTER;
        is_stalled.then(|| Failing {
            since,
            reason: format!(
                "the destination stores nothing and reports no error; waiting events: {}",
                self.waiting
            ),
        })
    }
}

/// An ongoing failure.
#[derive(Clone, Debug)]
pub struct Failing {
    /// When the failure began.
    pub since: Instant,
    /// The latest error message.
    pub reason: String,
}

impl SinkHealth {
    /// Records a failure. Returns `true` if the sink was healthy before.
    pub fn record_failure(&self, reason: &str) -> bool {
        let mut failure = lock(&self.failure);
        let since = failure.as_ref().map_or_else(Instant::now, |failing| failing.since);
        failure.replace(Failing { since, reason: reason.to_owned() }).is_none()
    }

    /// Records a success. Returns the length of the outage, if the sink was failing.
    pub fn record_success(&self) -> Option<Duration> {
        let mut failure = lock(&self.failure);
        failure.take().map(|failing| failing.since.elapsed())
    }

    /// Returns the ongoing failure, if any.
    pub fn failing(&self) -> Option<Failing> {
        lock(&self.failure).clone()
    }

    /// Records the latest failure of a group that has its own queue.
    pub fn record_group_failure(&self, key: u64, reason: String) {
        let mut groups = lock(&self.groups);
        let since = groups.get(&key).map_or_else(Instant::now, |failing| failing.since);
        groups.insert(key, Failing { since, reason });
    }

    /// Records that such a group works.
    pub fn record_group_success(&self, key: u64) {
        lock(&self.groups).remove(&key);
    }

    /// Records the reason for the latest dead letter.
    pub fn record_rejection(&self, reason: &str) {
        reason.clone_into(&mut lock(&self.flow).last_rejection);
    }

    /// Declares how long events may wait for a request to fill.
    pub fn set_linger(&self, linger: Duration) {
        lock(&self.flow).linger = linger;
    }

    /// Records that every event that was acknowledged before `time` has left the spools.
    pub fn set_drained_at(&self, time: Instant) {
        *lock(&self.drained_at) = Some(time);
    }

    /// The latest time of [`SinkHealth::set_drained_at`].
    pub fn drained_at(&self) -> Option<Instant> {
        *lock(&self.drained_at)
    }

    pub(super) fn observe(&self, counters: &BranchCounters, now: Instant) {
        lock(&self.flow).observe(counters, now);
    }

    /// The most specific reason why events are not stored, with the earliest start of any.
    pub(super) fn fault(&self, now: Instant) -> Option<(Impact, Failing)> {
        let group = lock(&self.groups).values().min_by_key(|failing| failing.since).cloned();
        let flow = lock(&self.flow);
        let [failing, rejecting, stalled] = [self.failing(), flow.rejecting(), flow.stalled(now)];

        let Some(since) = [&failing, &rejecting, &stalled].into_iter().flatten().map(|one| one.since).min()
        else {
            return group.map(|failing| (Impact::Partial, failing));
        };
        let reason = failing.or(rejecting).or(group).or(stalled)?.reason;
        Some((Impact::Whole, Failing { since, reason }))
    }
}

/// Whether a source reads.
#[derive(Clone, Debug)]
enum SourceState {
    /// It has shown neither records nor that there are none.
    Starting(Instant),
    /// It reads, waits for records, or has read all.
    Reading,
    Failing(Impact, Failing),
}

/// The health of a source, or of one of its readers.
#[derive(Debug)]
pub struct SourceHealth {
    name: String,
    kind: &'static str,
    state: Mutex<SourceState>,
    lag: Mutex<Option<u64>>,
}

impl SourceHealth {
    /// A source that is starting.
    pub fn new(name: &str, kind: &'static str) -> SourceHealth {
        let state = Mutex::new(SourceState::Starting(Instant::now()));
        SourceHealth { name: name.to_owned(), kind, state, lag: Mutex::default() }
    }

    /// The source's name in the pipeline file.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The source as a part of its pipeline.
    pub fn component(&self) -> Component {
        Component::Source { name: self.name.clone(), kind: self.kind }
    }

    /// Records that the source has opened its input, unless it has reported a failure.
    pub fn record_start(&self) {
        let mut state = lock(&self.state);
        if matches!(*state, SourceState::Starting(_)) {
            *state = SourceState::Reading;
        }
    }

    /// Whether the source has reported neither its start nor a failure.
    pub fn is_starting(&self) -> bool {
        matches!(*lock(&self.state), SourceState::Starting(_))
    }

    /// Records why the source cannot read; `None` once it can.
    pub fn set_failure(&self, reason: Option<String>) {
        self.set_fault(Impact::Whole, reason);
    }

    /// Like [`SourceHealth::set_failure`], also for a failure that stops only a part of the input.
    pub fn set_fault(&self, impact: Impact, reason: Option<String>) {
        let mut state = lock(&self.state);
        let since = match &*state {
            SourceState::Starting(since) | SourceState::Failing(_, Failing { since, .. }) => *since,
            SourceState::Reading => Instant::now(),
        };
        *state = reason
            .map_or(SourceState::Reading, |reason| SourceState::Failing(impact, Failing { since, reason }));
    }

    /// Why the source cannot read.
    pub fn failure(&self) -> Option<String> {
        let SourceState::Failing(_, failing) = &*lock(&self.state) else { return None };
        Some(failing.reason.clone())
    }

    /// Records how many records wait at the source's server; `None` if that is unknown.
    pub fn set_lag(&self, records: Option<u64>) {
        *lock(&self.lag) = records;
    }

    /// The latest value of [`SourceHealth::set_lag`].
    pub fn lag(&self) -> Option<u64> {
        *lock(&self.lag)
    }

    pub(super) fn fault(&self) -> Option<(Impact, Failing)> {
        match lock(&self.state).clone() {
            SourceState::Starting(since) => Some((
                Impact::Starting,
                Failing { since, reason: "it has not opened its input yet".to_owned() },
            )),
            SourceState::Reading => None,
            SourceState::Failing(impact, failing) => Some((impact, failing)),
        }
    }
}

/// The sources of a run.
#[derive(Debug, Default)]
pub struct SourceHealthList(Mutex<Vec<Arc<SourceHealth>>>);

impl SourceHealthList {
    /// Adds a source that is starting.
    pub fn add(&self, name: &str, kind: &'static str) -> Arc<SourceHealth> {
        let health = Arc::new(SourceHealth::new(name, kind));
        lock(&self.0).push(health.clone());
        health
    }

    /// Adds a working reader of a source, which fails and recovers independently of the source's other parts.
    pub fn add_reader(&self, source: &SourceHealth) -> Arc<SourceHealth> {
        let health = self.add(&source.name, source.kind);
        health.record_start();
        health
    }

    /// One entry for each source.
    pub fn without_readers(&self) -> Vec<Arc<SourceHealth>> {
        let mut names = std::collections::HashSet::new();
        self.all().into_iter().filter(|health| names.insert(health.name.clone())).collect()
    }

    /// All sources, followed by their readers.
    pub fn all(&self) -> Vec<Arc<SourceHealth>> {
        lock(&self.0).clone()
    }
}
