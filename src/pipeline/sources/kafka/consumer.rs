//! A consumer group member: reads its partitions, sends records to the lanes, commits offsets and handles rebalances.
//!
//! * Commits follow the ack tracker: everything before the offset is delivered, and none of it is still buffered or
//!   spooled.
//! * A revoked partition is drained first, with a timeout, while polling continues. Records buffered in its stage state
//!   are not sent: they are after the committed offset, so the next owner reads them.
//! * A partition resumes from its saved state if no other member can have advanced past it, otherwise from the group's
//!   offset with empty state.
//! * A partition under backpressure is paused; the others continue.
//! * A partition whose offsets start over is flushed, drained and reopened.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers as _, Message as _};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::{Value, json};

use super::connection::{ConnectionStatus, WARN_INTERVAL};
use super::context::{AssignmentChange, ConsumerCallbacks, TopicPartition, assign, partition_list, unassign};
use super::offset_history::OffsetHistory;
use super::record_codec::{KafkaRecord, RecordDecoder, timestamp_nanos};
use super::seen_records::fingerprint;
use super::skipped_offsets::{SkippedOffsets, report_expired};
use crate::base::event::unix_now;
use crate::base::event::{EventId, FlushReason, Identity, PartitionId, SharedOrigin};
use crate::base::telemetry::account::Impact;
use crate::base::telemetry::failpoint;
use crate::base::telemetry::health::SourceHealth;
use crate::pipeline::sources::shared::sender::{CommitPoint, CommittedOffset};
use crate::pipeline::sources::shared::{
    PartitionSender, PartitionStart, RunMode, Shutdown, SourceError, SourceSender,
};

mod backlog;

/// How long a poll waits when no records are pending.
const POLL_TIMEOUT: Duration = Duration::from_millis(20);

/// Maximum time to fill a batch while records keep arriving.
const LINGER: Duration = Duration::from_millis(50);

/// Maximum records polled per step.
const BURST: usize = 256;

/// Each record needs its own id seed, and a batch has at most 65,536.
const MAX_BATCH_RECORDS: usize = 8 * 1024;

/// How often offsets are committed.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// How often commits are verified, and how long that may block polling.
const VERIFY_INTERVAL: Duration = Duration::from_secs(15);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a refusal counts while partitions are assigned. librdkafka repeats that of a fetch, but not that of a
/// subscription.
const REFUSAL_EXPIRY: Duration = Duration::from_secs(15);

/// How long to wait for a revoked partition's in-flight batches.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for broker requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long `once` mode waits for an assignment; other members may own all partitions.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Idle time before the first and the last clock marker. In between, one is sent every second.
const FIRST_IDLE_MARKER: Duration = Duration::from_millis(1200);
const LAST_IDLE_MARKER: Duration = Duration::from_secs(35);

/// A consumer group member.
pub struct GroupMember {
    pub(super) consumer: BaseConsumer<ConsumerCallbacks>,
    pub(super) connection: ConnectionStatus,
    pub(super) sender: SourceSender,
    pub(super) mode: RunMode,
    pub(super) shutdown: Shutdown,
    /// Cluster id, used in partition keys and event ids.
    pub(super) cluster: String,
    pub(super) origin: Arc<SharedOrigin>,
    pub(super) max_record_bytes: usize,
    pub(super) assigned: HashMap<TopicPartition, AssignedPartition>,
    /// The histories of revoked partitions. Deleting a topic also deletes the group's copy.
    pub(super) released: HashMap<TopicPartition, OffsetHistory>,
    /// The rebalance in progress.
    pub(super) change: Option<PendingChange>,
    pub(super) warned_at: HashMap<String, Instant>,
    pub(super) committed_at: Instant,
    pub(super) verified_at: Instant,
    pub(super) skips_checked_at: Instant,
    pub(super) lag_measured_at: Instant,
    /// Fails while the brokers refuse to let the member read.
    pub(super) access: Arc<SourceHealth>,
    /// When the brokers last refused, if they have not delivered anything since.
    pub(super) refused_at: Option<Instant>,
    /// When a topic was last found unavailable, after the end of a refusal.
    pub(super) topic_missing_at: Option<Instant>,
    /// The latest rebalance has left the member without partitions.
    pub(super) is_standby: bool,
    /// An assignment has been received.
    pub(super) joined: bool,
    pub(super) began: Instant,
    /// When records last arrived or waited for the lanes.
    pub(super) active_at: Instant,
    /// How long `once` mode waits for the brokers.
    pub(super) stall_timeout: Duration,
}

/// An assignment change that is not applied yet.
pub enum PendingChange {
    /// Assigned partitions to open.
    Open(Vec<TopicPartition>),
    /// Revoked partitions being drained, and the deadline.
    Drain(Vec<TopicPartition>, Instant),
}

/// Read state of an assigned partition.
pub struct AssignedPartition {
    /// `None` once the partition is draining.
    sender: Option<PartitionSender>,
    committable: Arc<CommittedOffset>,
    /// Encoded records for the next batch.
    pending: Vec<u8>,
    records: usize,
    since: Instant,
    /// The next offset.
    next: u64,
    skipped: SkippedOffsets,
    committed: Option<u64>,
    /// The brokers have reported an offset for the group.
    has_group_offset: bool,
    history: OffsetHistory,
    /// Where to reopen the partition, once its offsets have started over.
    rewind_to: Option<u64>,
    paused: bool,
    /// In `once` mode, the high watermark at assignment.
    end: Option<u64>,
    /// When the last record arrived, and when the next clock marker is due.
    last_record_at: Instant,
    next_marker_at: Option<Instant>,
}

/// The brokers' view of a partition.
struct BrokerOffsets {
    /// The group's offset, and the history stored with it.
    committed: Option<u64>,
    history: OffsetHistory,
    low: u64,
    high: u64,
}

fn position(offset: u64, history: &OffsetHistory) -> Value {
    json!({ "offset": offset, "history": history })
}

fn kafka_offset(offset: u64) -> Offset {
    Offset::Offset(i64::try_from(offset).unwrap_or(i64::MAX))
}

fn offset_of(offsets: &TopicPartitionList, part: &TopicPartition) -> Option<u64> {
    let Offset::Offset(offset) = offsets.find_partition(&part.0, part.1)?.offset() else { return None };
    u64::try_from(offset).ok()
}

impl GroupMember {
    /// Reads until shutdown, the end of all partitions (`once`) or a fatal error.
    /// Rejoins the group whenever `renewed` has a consumer with newer credentials.
    pub fn run(
        mut self,
        topics: &[&str],
        mut renewed: impl FnMut() -> Option<BaseConsumer<ConsumerCallbacks>>,
    ) -> Result<(), SourceError> {
        let mut result = Ok(());
        while result.is_ok() && !*self.shutdown.borrow() && !self.is_done() {
            result = match renewed() {
                Some(consumer) => self.rejoin(consumer, topics),
                None => self.step(),
            };
        }
        if result.is_ok()
            && self.is_done()
            && let Some(missing) = self.find_unavailable_topic()
        {
            result = Err(SourceError::Nothing(format!("kafka: {missing}; check `topics`")));
        }
        self.report_unread();
        self.leave();
        result
    }

    /// Gives up the partitions as in a rebalance, and subscribes with another consumer.
    fn rejoin(
        &mut self,
        consumer: BaseConsumer<ConsumerCallbacks>,
        topics: &[&str],
    ) -> Result<(), SourceError> {
        self.leave();
        self.released.extend(self.assigned.drain().map(|(part, state)| (part, state.history)));
        self.consumer = consumer;
        self.consumer.subscribe(topics).map_err(|error| SourceError::Nothing(format!("kafka: {error}")))
    }

    /// One iteration: poll, send, rebalance, commit.
    fn step(&mut self) -> Result<(), SourceError> {
        if self.mode.once && !self.joined && self.began.elapsed() >= ASSIGNMENT_TIMEOUT {
            let why = "kafka: no partitions assigned: other members own all of them, or the group coordinator is not responding";
            return Err(SourceError::Nothing(why.to_owned()));
        }
        let wait = if self.assigned.values().any(|reading| !reading.pending.is_empty()) {
            Duration::from_millis(1)
        } else {
            POLL_TIMEOUT
        };
        let (mut quiet, mut has_records) = (false, false);
        for turn in 0..BURST {
            let wait = if turn == 0 { wait } else { Duration::ZERO };
            let failed = match self.consumer.poll(wait) {
                None => {
                    quiet = true;
                    break;
                }
                Some(Ok(message)) => {
                    buffer_message(&mut self.assigned, &self.cluster, &message);
                    has_records = true;
                    continue;
                }
                Some(Err(error)) => error,
            };
            if let KafkaError::MessageConsumptionFatal(code) = failed {
                return Err(SourceError::Nothing(format!("kafka: {code}")));
            }
            // The connection status reports these, with their cause. During an outage, they arrive faster than one per step.
            use RDKafkaErrorCode::{AllBrokersDown, BrokerTransportFailure};
            if !matches!(failed.rdkafka_error_code(), Some(AllBrokersDown | BrokerTransportFailure)) {
                self.record_refusal(&failed);
                self.warn_throttled(failed.to_string());
                break;
            }
        }
        // A test blocks, so the pending errors and records come first.
        if quiet || has_records {
            self.connection.update(&self.consumer, has_records);
        }
        let is_member = self.is_standby || !self.assigned.is_empty();
        let is_over = |at: &mut Instant| has_records || is_member && at.elapsed() >= REFUSAL_EXPIRY;
        let has_ended = self.refused_at.take_if(is_over).is_some();
        let is_due = self.topic_missing_at.is_some_and(|at| at.elapsed() >= REFUSAL_EXPIRY);
        if has_ended || is_due && self.refused_at.is_none() {
            let fault = self.find_unavailable_topic();
            self.topic_missing_at = fault.is_some().then(Instant::now);
            self.access.set_fault(Impact::Partial, fault);
        }
        self.check_progress()?;
        self.send_pending(quiet);
        self.watch_backlog();
        self.advance_rewinds();
        self.advance_rebalance();
        if self.committed_at.elapsed() >= COMMIT_INTERVAL {
            self.commit(None, CommitMode::Async);
            self.committed_at = Instant::now();
        }
        Ok(())
    }

    /// Marks the source as failing after an error that the connection does not explain. A missing topic leaves it
    /// ready, because a producer may be about to create it.
    fn record_refusal(&mut self, error: &KafkaError) {
        use RDKafkaErrorCode::{
            PollExceeded, RebalanceInProgress, UnknownPartition, UnknownTopic, UnknownTopicOrPartition,
        };
        let code = error.rdkafka_error_code();
        let is_missing = matches!(code, Some(UnknownTopicOrPartition | UnknownTopic | UnknownPartition));
        let impact = if is_missing { Impact::Partial } else { Impact::Whole };
        let is_routine = matches!(code, Some(RebalanceInProgress | PollExceeded));
        if !is_routine && self.sender.health().failure().is_none() {
            self.access.set_fault(impact, Some(error.to_string()));
            self.refused_at = Some(Instant::now());
        }
    }

    /// Describes a subscribed topic that the brokers lack or refuse. librdkafka reports that only once.
    fn find_unavailable_topic(&self) -> Option<String> {
        let subscription = self.consumer.subscription().ok()?;
        let is_assigned = |topic: &str| self.assigned.keys().any(|part| *part.0 == *topic);
        let describe = |topic: &str| {
            let metadata = self.consumer.fetch_metadata(Some(topic), VERIFY_TIMEOUT).ok()?;
            let error = RDKafkaErrorCode::from(metadata.topics().first()?.error()?);
            Some(format!("topic {topic}: {error}"))
        };

        let topics = subscription.elements();
        let names = topics.iter().map(|element| element.topic());
        names.filter(|topic| !topic.starts_with('^') && !is_assigned(topic)).find_map(describe)
    }

    /// In `once` mode, fails if the remaining records do not arrive.
    fn check_progress(&mut self) -> Result<(), SourceError> {
        let is_busy = |state: &AssignedPartition| {
            !state.pending.is_empty() || (state.sender.is_none() && !state.committable.is_drained())
        };
        if !self.mode.once || !self.joined || self.assigned.values().any(is_busy) {
            self.active_at = Instant::now();
        } else if self.active_at.elapsed() >= self.stall_timeout {
            return Err(SourceError::Nothing(format!(
                "kafka: the remaining records did not arrive within {} s; check the brokers, then run again to continue",
                self.stall_timeout.as_secs()
            )));
        }
        Ok(())
    }

    fn warn_throttled(&mut self, text: String) {
        let now = Instant::now();
        self.warned_at.retain(|_, at| now.duration_since(*at) < WARN_INTERVAL);
        if let Entry::Vacant(new) = self.warned_at.entry(text) {
            tracing::warn!(source = "kafka", "{}", new.key());
            new.insert(now);
        }
    }

    /// In `once` mode, whether every partition has reached its initial high watermark.
    fn is_done(&self) -> bool {
        let at_end = |(part, state): (&TopicPartition, &AssignedPartition)| {
            let is_read = |end| state.next >= end || self.consumer.context().has_read(part, end);
            state.end.is_some_and(is_read) && state.pending.is_empty() && state.rewind_to.is_none()
        };
        self.mode.once && self.joined && self.change.is_none() && self.assigned.iter().all(at_end)
    }

    /// Sends pending records. Pauses partitions under backpressure and resumes them when there is capacity.
    fn send_pending(&mut self, quiet: bool) {
        let now = Instant::now();
        for (part, state) in &mut self.assigned {
            let Some(sender) = &mut state.sender else { continue };
            if state.pending.is_empty() {
                if let Some(due) = state.next_marker_at
                    && now >= due
                {
                    sender.send_marker(unix_now(), position(state.next, &state.history), FlushReason::Idle);
                    let next = due + Duration::from_secs(1);
                    state.next_marker_at =
                        (next.duration_since(state.last_record_at) <= LAST_IDLE_MARKER).then_some(next);
                }
                continue;
            }
            let full = state.pending.len() >= sender.batch_size() || state.records >= MAX_BATCH_RECORDS;
            if !full && !quiet && state.since.elapsed() < LINGER {
                continue;
            }
            match sender.try_acquire(state.pending.len()) {
                Some(mut permit) => {
                    permit.buffer.clear();
                    permit.buffer.extend_from_slice(&state.pending);
                    state.pending.clear();
                    state.records = 0;
                    sender.send(permit, 0, 0, unix_now(), position(state.next, &state.history), None);
                    failpoint::point("kafka-handed-over");
                    if std::mem::take(&mut state.paused)
                        && let Err(error) = self.consumer.resume(&partition_list(std::slice::from_ref(part)))
                    {
                        tracing::warn!(source = "kafka", "cannot resume {}[{}]: {error}", part.0, part.1);
                    }
                }
                None if full && !state.paused => {
                    state.paused = self.consumer.pause(&partition_list(std::slice::from_ref(part))).is_ok();
                }
                None => {}
            }
        }
    }

    /// Flushes and drains the partitions whose offsets have started over, then reopens them.
    fn advance_rewinds(&mut self) {
        if self.change.is_some() {
            return;
        }
        let due = self.assigned.iter().filter(|(_, state)| state.pending.is_empty());
        let due: Vec<_> =
            due.filter_map(|(part, state)| state.rewind_to.map(|to| (part.clone(), to))).collect();
        for (part, offset) in due {
            let Some(state) = self.assigned.get_mut(&part) else { continue };
            if let Some(sender) = &mut state.sender {
                tracing::warn!(
                    source = "kafka",
                    "{}[{}] was deleted, recreated or truncated after offset {}; reading from offset {offset}",
                    part.0,
                    part.1,
                    state.next
                );
                sender.send_marker(unix_now(), position(state.next, &state.history), FlushReason::EndOfInput);
                self.start_drain(&[part]);
            } else if state.committable.is_drained() {
                let history = state.history.rewound();
                if let Err(error) = self.reopen(&part, offset, history) {
                    // Poll before the next attempt: a deleted topic ends with a rebalance.
                    return self.warn_throttled(format!("cannot reopen {}[{}]: {error}", part.0, part.1));
                }
            }
        }
    }

    /// Reopens a drained partition at `offset`, with empty stage state.
    fn reopen(&mut self, part: &TopicPartition, offset: u64, history: OffsetHistory) -> KafkaResult<()> {
        let (low, high) = self.watermarks(part)?;
        let offset = offset.min(high).max(low);
        self.consumer.resume(&partition_list(std::slice::from_ref(part)))?;
        self.consumer.seek(&part.0, part.1, kafka_offset(offset), REQUEST_TIMEOUT)?;
        self.sender.forget(&self.key(part));
        let state = self.open_one(part, BrokerOffsets { committed: Some(offset), history, low, high });
        // The group does not have this offset yet.
        self.assigned
            .insert(part.clone(), AssignedPartition { committed: None, has_group_offset: false, ..state });
        Ok(())
    }

    /// The partition's key in the checkpoint.
    fn key(&self, part: &TopicPartition) -> String {
        format!("{}/{}/{}", self.cluster, part.0, part.1)
    }

    fn watermarks(&self, part: &TopicPartition) -> KafkaResult<(u64, u64)> {
        let (low, high) = self.consumer.fetch_watermarks(&part.0, part.1, REQUEST_TIMEOUT)?;
        Ok((u64::try_from(low).unwrap_or(0), u64::try_from(high).unwrap_or(0)))
    }

    /// Advances the pending assignment change, or starts the next one.
    fn advance_rebalance(&mut self) {
        match self.change.take() {
            None => match self.consumer.context().next_change() {
                None => {}
                Some(AssignmentChange::Assign(parts)) => self.change = Some(PendingChange::Open(parts)),
                Some(AssignmentChange::Revoke(parts)) => {
                    self.is_standby = false;
                    self.check_skipped();
                    self.start_drain(&parts);
                    self.change = Some(PendingChange::Drain(parts, Instant::now() + DRAIN_TIMEOUT));
                }
            },
            Some(PendingChange::Open(parts)) => match self.open(&parts) {
                Ok(()) => {
                    self.joined = true;
                    self.is_standby = self.assigned.is_empty();
                    self.sender.ready();
                }
                Err(error) => {
                    self.warn_throttled(format!("cannot open assigned partitions: {error}"));
                    self.change = Some(PendingChange::Open(parts));
                }
            },
            Some(PendingChange::Drain(parts, until)) => {
                let lost = self.consumer.assignment_lost();
                if !lost && !self.is_drained(&parts) && Instant::now() < until {
                    self.change = Some(PendingChange::Drain(parts, until));
                    return;
                }
                self.commit_and_unassign(&parts, lost);
            }
        }
    }

    /// Stops reading partitions; in-flight batches continue.
    fn start_drain(&mut self, parts: &[TopicPartition]) {
        if let Err(error) = self.consumer.pause(&partition_list(parts)) {
            tracing::debug!("kafka: pausing: {error}");
        }
        for part in parts {
            if let Some(state) = self.assigned.get_mut(part) {
                state.pending = Vec::new();
                state.sender = None;
            }
        }
    }

    fn is_drained(&self, parts: &[TopicPartition]) -> bool {
        parts
            .iter()
            .filter_map(|part| self.assigned.get(part))
            .all(|reading| reading.committable.is_drained())
    }

    fn commit_and_unassign(&mut self, parts: &[TopicPartition], lost: bool) {
        if !lost {
            failpoint::point("kafka-before-commit");
            self.commit(Some(parts), CommitMode::Sync);
            failpoint::point("kafka-committed");
        }
        for part in parts {
            self.released.extend(self.assigned.remove_entry(part).map(|(part, state)| (part, state.history)));
        }
        if let Err(error) = unassign(&self.consumer, &partition_list(parts)) {
            tracing::warn!(source = "kafka", "cannot unassign partitions: {error}");
        }
        tracing::info!(source = "kafka", partitions = parts.len(), lost, "partitions revoked");
    }

    /// Opens partitions at their resume offsets.
    fn open(&mut self, parts: &[TopicPartition]) -> KafkaResult<()> {
        let committed = self.consumer.committed_offsets(partition_list(parts), REQUEST_TIMEOUT)?;
        let mut offsets = TopicPartitionList::with_capacity(parts.len());
        let mut all = Vec::with_capacity(parts.len());
        for part in parts {
            let (low, high) = self.watermarks(part)?;
            let entry = committed.find_partition(&part.0, part.1);
            let history =
                entry.and_then(|entry| serde_json::from_str(entry.metadata()).ok()).unwrap_or_default();
            all.push((part, BrokerOffsets { committed: offset_of(&committed, part), history, low, high }));
        }
        for (part, found) in all {
            let state = self.open_one(part, found);
            offsets.add_partition_offset(&part.0, part.1, kafka_offset(state.next))?;
            self.assigned.insert(part.clone(), state);
        }
        assign(&self.consumer, &offsets)?;
        // A previously owned partition is still paused.
        self.consumer.resume(&partition_list(parts))?;
        if !parts.is_empty() {
            tracing::info!(source = "kafka", partitions = parts.len(), "partitions assigned");
        }
        Ok(())
    }

    fn open_one(&mut self, part: &TopicPartition, found: BrokerOffsets) -> AssignedPartition {
        let BrokerOffsets { committed, low, high, .. } = found;
        let key = self.key(part);
        let name = format!("{}[{}]", part.0, part.1);
        let saved = self.sender.resume(&key);
        let saved_position: Value = saved.as_ref().map(|saved| saved.position.get()).unwrap_or_default();
        let offset = saved_position["offset"].as_u64();
        let saved_history = OffsetHistory::from_position(&saved_position);
        // The saved state is stale if another member has read on or has rewound the partition.
        let own = offset.filter(|own| {
            committed.is_some_and(|group| group <= *own)
                && (low..=high).contains(own)
                && !saved_history.is_behind(&found.history)
        });
        let mut history = OffsetHistory::default();
        for copy in [found.history, saved_history].into_iter().chain(self.released.remove(part)) {
            history.merge(&if committed.is_none() || copy.exceeds(high) { copy.rewound() } else { copy });
        }
        // A recreated topic that has already grown past the old offset is not read from its start.
        let group = committed.map(|group| if group > high { low } else { group });
        if group != committed {
            tracing::warn!(source = "kafka", partition = %name, offset = committed, end = high, "the group's offset is past the end of a recreated or truncated topic; reading from the start");
        }
        // A partition that was created during the run, or recreated since the last one, has no backlog to skip.
        let from_now = self.mode.from_now && !self.joined && offset.is_none_or(|offset| offset <= high);
        let start = own.or(group).unwrap_or(if from_now { high } else { low });
        let next = start.max(low);
        // The group's offset may have expired together with the records.
        let reached = own.or(group).max(offset.filter(|offset| *offset < low));
        if let Some(expired) =
            reached.and_then(|reached| low.checked_sub(reached)).filter(|expired| *expired > 0)
        {
            report_expired(self.sender.progress(), &name, expired);
        }
        let saved = match own {
            Some(_) => saved,
            None => {
                self.sender.forget(&key);
                None
            }
        };
        let partition =
            PartitionId { key, name, path: None, identity: Identity::Record, origin: self.origin.clone() };
        let opened = PartitionStart {
            decoder: Arc::new(RecordDecoder::new(self.max_record_bytes)),
            saved: saved.map(Box::new),
            seq: next,
            start: position(next, &history),
        };
        let mut sender = self.sender.open(partition, opened);
        // Restored state may buffer records after the group's offset, which advances only once they are flushed.
        let committable = sender.track_committed_offset(group.unwrap_or(next), CommitPoint::Delivered);
        let now = Instant::now();
        AssignedPartition {
            sender: Some(sender),
            committable,
            pending: Vec::new(),
            records: 0,
            since: now,
            next,
            skipped: SkippedOffsets::default(),
            committed,
            has_group_offset: committed.is_some(),
            history,
            rewind_to: None,
            paused: false,
            end: self.mode.once.then_some(high),
            last_record_at: now,
            // Records buffered before a restart need a clock marker to be flushed.
            next_marker_at: Some(now + FIRST_IDLE_MARKER),
        }
    }

    /// Commits acknowledged offsets for `parts`, or for all partitions.
    fn commit(&mut self, parts: Option<&[TopicPartition]>, mode: CommitMode) {
        if matches!(mode, CommitMode::Sync) || self.verified_at.elapsed() >= VERIFY_INTERVAL {
            self.verify_commits();
        }
        let mut offsets = TopicPartitionList::new();
        for (part, state) in &mut self.assigned {
            let (acked, history) = match state.rewind_to {
                Some(offset) => (offset.min(state.committable.offset()), &state.history.rewound()),
                None => (state.committable.offset(), &state.history),
            };
            if parts.is_some_and(|parts| !parts.contains(part)) || state.committed == Some(acked) {
                continue;
            }
            let mut entry = offsets.add_partition(&part.0, part.1);
            entry.set_metadata(json!(history).to_string());
            if entry.set_offset(kafka_offset(acked)).is_ok() {
                state.committed = Some(acked);
            }
        }
        if offsets.count() == 0 {
            return;
        }
        match self.consumer.commit(&offsets, mode) {
            Ok(()) | Err(KafkaError::ConsumerCommit(RDKafkaErrorCode::NoOffset)) => {}
            Err(error) => {
                self.warn_throttled(format!("cannot commit: {error}; re-read records keep their ids"));
                self.assigned.values_mut().for_each(|reading| reading.committed = None);
            }
        }
    }

    /// Reads the group's offsets back, so that a failed commit is repeated. rdkafka does not report the result of an
    /// asynchronous commit.
    fn verify_commits(&mut self) {
        self.verified_at = Instant::now();
        let parts: Vec<TopicPartition> = self.assigned.keys().cloned().collect();
        if !parts.is_empty()
            && let Ok(stored) = self.consumer.committed_offsets(partition_list(&parts), VERIFY_TIMEOUT)
        {
            for (part, state) in &mut self.assigned {
                state.committed = offset_of(&stored, part);
                let is_answered =
                    stored.find_partition(&part.0, part.1).is_some_and(|entry| entry.error().is_ok());
                // The brokers delete a group's offsets together with the topic.
                if is_answered && state.has_group_offset && state.committed.is_none() {
                    state.rewind_to = Some(0);
                }
                state.has_group_offset |= state.committed.is_some();
            }
        }
    }

    /// Drains all partitions, commits and leaves the group.
    fn leave(&mut self) {
        self.check_skipped();
        let parts: Vec<TopicPartition> = self.assigned.keys().cloned().collect();
        if self.mode.once {
            for state in self.assigned.values_mut() {
                if let Some(sender) = &mut state.sender {
                    sender.send_marker(
                        unix_now(),
                        position(state.next, &state.history),
                        FlushReason::EndOfInput,
                    );
                }
            }
        }
        self.start_drain(&parts);
        let until = Instant::now() + DRAIN_TIMEOUT;
        while !self.is_drained(&parts) && Instant::now() < until {
            // Poll to stay in the group; paused partitions yield no records.
            drop(self.consumer.poll(POLL_TIMEOUT));
        }
        failpoint::point("kafka-before-commit");
        self.commit(None, CommitMode::Sync);
        failpoint::point("kafka-committed");
        self.consumer.context().closing.store(true, Ordering::Relaxed);
        // The consumer cannot close until every rebalance is completed.
        let mut change = self.change.take().map(|pending| match pending {
            PendingChange::Open(parts) => AssignmentChange::Assign(parts),
            PendingChange::Drain(parts, _) => AssignmentChange::Revoke(parts),
        });
        while let Some(open) = change {
            let result = match open {
                AssignmentChange::Assign(_) => assign(&self.consumer, &TopicPartitionList::new()),
                AssignmentChange::Revoke(parts) => unassign(&self.consumer, &partition_list(&parts)),
            };
            if let Err(error) = result {
                tracing::debug!("kafka: leaving the group: {error}");
            }
            change = self.consumer.context().next_change();
        }
    }
}

/// Appends a message to its partition's pending batch.
fn buffer_message(
    assigned: &mut HashMap<TopicPartition, AssignedPartition>,
    cluster: &str,
    message: &BorrowedMessage<'_>,
) {
    let part = (message.topic().to_owned(), message.partition());
    let Some(reading) = assigned.get_mut(&part) else { return };
    let offset = u64::try_from(message.offset()).unwrap_or(0);
    // The next owner, or the reopened partition, reads these messages.
    if reading.sender.is_none() || reading.rewind_to.is_some() {
        return;
    }
    // librdkafka goes back when the offset that it requests is out of range.
    if offset < reading.next {
        reading.rewind_to = Some(offset);
        return;
    }
    let time_ms = message.timestamp().to_millis();
    let (mut id, mut origin, mut epoch, mut seq) = (None, None, None, None);
    for header in message.headers().into_iter().flat_map(|headers| headers.iter()) {
        match header.key {
            "mcpp-id" => id = header.value,
            "mcpp-origin" => origin = header.value,
            "mcpp-epoch" => epoch = header.value,
            "mcpp-seq" => seq = header.value,
            _ => {}
        }
    }
    let fingerprint = origin.zip(epoch).zip(seq).and_then(|((origin, epoch), seq)| {
        fingerprint([origin, epoch, seq, id.or(message.payload()).unwrap_or_default()])
    });
    let text = |bytes: &[u8]| std::str::from_utf8(bytes).ok().and_then(EventId::parse);
    let id = id.and_then(text).map_or_else(
        || {
            let location = format!("kafka1\0{cluster}\0{}\0{}\0{offset}", part.0, part.1);
            reading.history.id_of(&location, offset, time_ms, message.payload().unwrap_or_default())
        },
        |id| id.0,
    );
    let record = KafkaRecord {
        offset,
        time: timestamp_nanos(time_ms),
        id,
        fingerprint,
        value: message.payload().unwrap_or_default(),
    };
    if reading.pending.is_empty() {
        reading.since = Instant::now();
    }
    record.write(&mut reading.pending);
    reading.records += 1;
    reading.skipped.add(reading.next..offset);
    reading.next = offset + 1;
    reading.history.record(offset, time_ms.unwrap_or(0));
    reading.last_record_at = Instant::now();
    reading.next_marker_at = Some(reading.last_record_at + FIRST_IDLE_MARKER);
}
