//! A consumer group member: reads its partitions, sends records to the lanes, commits offsets and handles rebalances.
//!
//! * Commits follow the ack tracker: everything before the offset is durably delivered, and none of it is still
//!   buffered.
//! * A revoked partition is drained first, with a timeout, while polling continues. Records buffered in its stage state
//!   are not sent: they are after the committed offset, so the next owner reads them.
//! * A partition resumes from its saved state if no other member can have advanced past it, otherwise from the group's
//!   offset with empty state.
//! * A partition under backpressure is paused; the others continue.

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
use xxhash_rust::xxh3::xxh3_128;

use super::context::{AssignmentChange, ConsumerCallbacks, TopicPartition, assign, list, unassign};
use super::record_codec::{KafkaRecord, ProducerSequence, RecordDecoder, time_of};
use crate::event::unix_now;
use crate::event::{EventId, FlushReason, Identity, PartitionId, SharedOrigin};
use crate::input::sender::CommittedOffset;
use crate::input::{PartitionSender, PartitionStart, RunMode, Shutdown, SourceError, SourceSender};
use crate::telemetry::failpoint;

/// How long a poll waits when no records are pending.
const LOOK: Duration = Duration::from_millis(20);

/// Maximum time to fill a batch while records keep arriving.
const LINGER: Duration = Duration::from_millis(50);

/// Maximum records polled per step.
const BURST: usize = 256;

/// Each record needs its own id seed, and a batch has at most 65,536.
const RECORDS: usize = 8 * 1024;

/// How often offsets are committed.
const COMMIT: Duration = Duration::from_secs(1);

/// How long to wait for a revoked partition's in-flight batches.
const FINISH: Duration = Duration::from_secs(10);

/// Timeout for broker requests.
const ANSWER: Duration = Duration::from_secs(10);

/// How long `once` mode waits for an assignment; other members may own all partitions.
const NOTHING: Duration = Duration::from_secs(60);

/// Minimum interval between identical warnings.
const TELL: Duration = Duration::from_secs(60);

/// Idle time before the first and the last clock marker. In between, one is sent every second.
const QUIET_FIRST: Duration = Duration::from_millis(1200);
const QUIET_LAST: Duration = Duration::from_secs(35);

/// A consumer group member.
pub struct GroupMember {
    pub(super) consumer: BaseConsumer<ConsumerCallbacks>,
    pub(super) emit: SourceSender,
    pub(super) mode: RunMode,
    pub(super) shutdown: Shutdown,
    /// Cluster id, used in partition keys and event ids.
    pub(super) cluster: String,
    pub(super) origin: Arc<SharedOrigin>,
    pub(super) longest: usize,
    pub(super) reading: HashMap<TopicPartition, AssignedPartition>,
    /// The rebalance in progress.
    pub(super) change: Option<PendingChange>,
    pub(super) told: HashMap<String, Instant>,
    pub(super) committed_at: Instant,
    /// An assignment has been received.
    pub(super) joined: bool,
    pub(super) began: Instant,
}

/// An assignment change that is not applied yet.
pub enum PendingChange {
    /// Assigned partitions to open.
    Open(Vec<TopicPartition>),
    /// Revoked partitions being drained, and the deadline.
    Finish(Vec<TopicPartition>, Instant),
}

/// Read state of an assigned partition.
pub struct AssignedPartition {
    /// `None` once the partition is draining.
    outlet: Option<PartitionSender>,
    safe: Arc<CommittedOffset>,
    /// Encoded records for the next batch.
    pending: Vec<u8>,
    records: usize,
    since: Instant,
    /// The next offset.
    next: u64,
    committed: Option<u64>,
    paused: bool,
    /// In `once` mode, the high watermark at assignment.
    end: Option<u64>,
    /// When the last record arrived, and when the next clock marker is due.
    last: Instant,
    notice: Option<Instant>,
}

fn position(offset: u64) -> Value {
    json!({ "offset": offset })
}

impl GroupMember {
    /// Reads until shutdown, the end of all partitions (`once`) or a fatal error.
    pub fn run(mut self) -> Result<(), SourceError> {
        let mut result = Ok(());
        while !*self.shutdown.borrow() && !self.is_done() {
            match self.step() {
                Ok(()) => {}
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }
        self.leave();
        result
    }

    /// One iteration: poll, send, rebalance, commit.
    fn step(&mut self) -> Result<(), SourceError> {
        if self.mode.once && !self.joined && self.began.elapsed() >= NOTHING {
            let why = "kafka: no partitions assigned: other members own all of them, or the group coordinator is not responding";
            return Err(SourceError::Nothing(why.to_owned()));
        }
        let wait = if self.reading.values().any(|reading| !reading.pending.is_empty()) {
            Duration::from_millis(1)
        } else {
            LOOK
        };
        let mut quiet = false;
        for turn in 0..BURST {
            let wait = if turn == 0 { wait } else { Duration::ZERO };
            let failed = match self.consumer.poll(wait) {
                None => {
                    quiet = true;
                    break;
                }
                Some(Ok(message)) => {
                    take(&mut self.reading, &self.cluster, &message);
                    continue;
                }
                Some(Err(error)) => error,
            };
            if let KafkaError::MessageConsumptionFatal(code) = failed {
                return Err(SourceError::Nothing(format!("kafka: {code}")));
            }
            self.tell(failed.to_string());
            break;
        }
        if let Some(trouble) = self.consumer.context().trouble() {
            self.tell(trouble);
        }
        self.hand_over(quiet);
        self.answer();
        if self.committed_at.elapsed() >= COMMIT {
            self.commit(None, CommitMode::Async);
            self.committed_at = Instant::now();
        }
        Ok(())
    }

    fn tell(&mut self, text: String) {
        let now = Instant::now();
        self.told.retain(|_, at| now.duration_since(*at) < TELL);
        if let Entry::Vacant(new) = self.told.entry(text) {
            tracing::warn!(source = "kafka", "{}", new.key());
            new.insert(now);
        }
    }

    /// In `once` mode, whether every partition has reached its initial high watermark.
    fn is_done(&self) -> bool {
        let at_end = |(part, reading): (&TopicPartition, &AssignedPartition)| {
            let is_read = |end| reading.next >= end || self.consumer.context().has_read(part, end);
            reading.end.is_some_and(is_read) && reading.pending.is_empty()
        };
        self.mode.once && self.joined && self.change.is_none() && self.reading.iter().all(at_end)
    }

    /// Sends pending records. Pauses partitions under backpressure and resumes them when there is capacity.
    fn hand_over(&mut self, quiet: bool) {
        let now = Instant::now();
        for (part, reading) in &mut self.reading {
            let Some(outlet) = &mut reading.outlet else { continue };
            if reading.pending.is_empty() {
                if let Some(due) = reading.notice
                    && now >= due
                {
                    outlet.send_marker(unix_now(), position(reading.next), FlushReason::Clock);
                    let next = due + Duration::from_secs(1);
                    reading.notice = (next.duration_since(reading.last) <= QUIET_LAST).then_some(next);
                }
                continue;
            }
            let full = reading.pending.len() >= outlet.batch_size() || reading.records >= RECORDS;
            if !full && !quiet && reading.since.elapsed() < LINGER {
                continue;
            }
            match outlet.try_room(reading.pending.len()) {
                Some(mut room) => {
                    room.memory.clear();
                    room.memory.extend_from_slice(&reading.pending);
                    reading.pending.clear();
                    reading.records = 0;
                    outlet.send(room, 0, 0, unix_now(), position(reading.next), None);
                    failpoint::point("kafka-handed-over");
                    if std::mem::take(&mut reading.paused)
                        && let Err(error) = self.consumer.resume(&list(std::slice::from_ref(part)))
                    {
                        tracing::warn!(source = "kafka", "cannot resume {}[{}]: {error}", part.0, part.1);
                    }
                }
                None if full && !reading.paused => {
                    reading.paused = self.consumer.pause(&list(std::slice::from_ref(part))).is_ok();
                }
                None => {}
            }
        }
    }

    /// Advances the pending assignment change, or starts the next one.
    fn answer(&mut self) {
        match self.change.take() {
            None => match self.consumer.context().change() {
                None => {}
                Some(AssignmentChange::Assign(parts)) => self.change = Some(PendingChange::Open(parts)),
                Some(AssignmentChange::Revoke(parts)) => {
                    self.finish(&parts);
                    self.change = Some(PendingChange::Finish(parts, Instant::now() + FINISH));
                }
            },
            Some(PendingChange::Open(parts)) => match self.open(&parts) {
                Ok(()) => {
                    self.joined = true;
                    self.emit.ready();
                }
                Err(error) => {
                    self.tell(format!("cannot open assigned partitions: {error}"));
                    self.change = Some(PendingChange::Open(parts));
                }
            },
            Some(PendingChange::Finish(parts, until)) => {
                let lost = self.consumer.assignment_lost();
                if !lost && !self.is_finished(&parts) && Instant::now() < until {
                    self.change = Some(PendingChange::Finish(parts, until));
                    return;
                }
                self.let_go(&parts, lost);
            }
        }
    }

    /// Stops reading partitions; in-flight batches continue.
    fn finish(&mut self, parts: &[TopicPartition]) {
        if let Err(error) = self.consumer.pause(&list(parts)) {
            tracing::debug!("kafka: pausing: {error}");
        }
        for part in parts {
            if let Some(reading) = self.reading.get_mut(part) {
                reading.pending = Vec::new();
                reading.outlet = None;
            }
        }
    }

    fn is_finished(&self, parts: &[TopicPartition]) -> bool {
        parts.iter().filter_map(|part| self.reading.get(part)).all(|reading| reading.safe.is_settled())
    }

    fn let_go(&mut self, parts: &[TopicPartition], lost: bool) {
        if !lost {
            failpoint::point("kafka-before-commit");
            self.commit(Some(parts), CommitMode::Sync);
            failpoint::point("kafka-committed");
        }
        for part in parts {
            self.reading.remove(part);
        }
        if let Err(error) = unassign(&self.consumer, &list(parts)) {
            tracing::warn!(source = "kafka", "cannot unassign partitions: {error}");
        }
        tracing::info!(source = "kafka", partitions = parts.len(), lost, "partitions revoked");
    }

    /// Opens partitions at their resume offsets.
    fn open(&mut self, parts: &[TopicPartition]) -> KafkaResult<()> {
        let committed = self.consumer.committed_offsets(list(parts), ANSWER)?;
        let mut places = TopicPartitionList::with_capacity(parts.len());
        let mut all = Vec::with_capacity(parts.len());
        for part in parts {
            let offset = match committed.find_partition(&part.0, part.1).map(|found| found.offset()) {
                Some(Offset::Offset(offset)) => u64::try_from(offset).ok(),
                _ => None,
            };
            let (low, high) = self.consumer.fetch_watermarks(&part.0, part.1, ANSWER)?;
            let unsigned = |offset: i64| u64::try_from(offset).unwrap_or(0);
            all.push((part, offset, unsigned(low), unsigned(high)));
        }
        for (part, offset, low, high) in all {
            let reading = self.open_one(part, offset, low, high);
            let next = i64::try_from(reading.next).unwrap_or(i64::MAX);
            places.add_partition_offset(&part.0, part.1, Offset::Offset(next))?;
            self.reading.insert(part.clone(), reading);
        }
        assign(&self.consumer, &places)?;
        // A previously owned partition is still paused.
        self.consumer.resume(&list(parts))?;
        if !parts.is_empty() {
            tracing::info!(source = "kafka", partitions = parts.len(), "partitions assigned");
        }
        Ok(())
    }

    fn open_one(
        &self,
        part: &TopicPartition,
        committed: Option<u64>,
        low: u64,
        high: u64,
    ) -> AssignedPartition {
        let key = format!("{}/{}/{}", self.cluster, part.0, part.1);
        let name = format!("{}[{}]", part.0, part.1);
        let saved = self.emit.resume(&key);
        let offset = saved.as_ref().and_then(|saved| saved.position["offset"].as_u64());
        // If the group's offset is past the saved one, another member has read on and the saved state is stale.
        let own =
            offset.filter(|own| committed.is_some_and(|group| group <= *own) && (low..=high).contains(own));
        let start = own.or(committed).unwrap_or(if self.mode.from_now { high } else { low });
        let next = start.clamp(low, high.max(start));
        if next > start {
            tracing::warn!(source = "kafka", partition = %name, records = next - start, "records expired before they were read; increase the topic's retention");
        }
        let saved = match own {
            Some(_) => saved,
            None => {
                self.emit.forget(&key);
                None
            }
        };
        let partition = PartitionId { key, name, identity: Identity::Record, origin: self.origin.clone() };
        let opened = PartitionStart {
            decoder: Arc::new(RecordDecoder::new(self.longest)),
            saved,
            seq: next,
            start: position(next),
        };
        let mut outlet = self.emit.open(partition, opened);
        // Restored state may buffer records after the group's offset, which advances only once they are flushed.
        let safe = outlet.keep_elsewhere(committed.unwrap_or(next));
        let now = Instant::now();
        AssignedPartition {
            outlet: Some(outlet),
            safe,
            pending: Vec::new(),
            records: 0,
            since: now,
            next,
            committed,
            paused: false,
            end: self.mode.once.then_some(high),
            last: now,
            // Records buffered before a restart need a clock marker to be flushed.
            notice: Some(now + QUIET_FIRST),
        }
    }

    /// Commits acknowledged offsets for `parts`, or for all partitions.
    fn commit(&mut self, parts: Option<&[TopicPartition]>, mode: CommitMode) {
        let mut offsets = TopicPartitionList::new();
        for (part, reading) in &mut self.reading {
            let safe = reading.safe.offset();
            if parts.is_some_and(|parts| !parts.contains(part)) || reading.committed == Some(safe) {
                continue;
            }
            let offset = Offset::Offset(i64::try_from(safe).unwrap_or(i64::MAX));
            if offsets.add_partition_offset(&part.0, part.1, offset).is_ok() {
                reading.committed = Some(safe);
            }
        }
        if offsets.count() == 0 {
            return;
        }
        match self.consumer.commit(&offsets, mode) {
            Ok(()) | Err(KafkaError::ConsumerCommit(RDKafkaErrorCode::NoOffset)) => {}
            Err(error) => {
                self.tell(format!("cannot commit: {error}; re-read records keep their ids"));
                self.reading.values_mut().for_each(|reading| reading.committed = None);
            }
        }
    }

    /// Drains all partitions, commits and leaves the group.
    fn leave(&mut self) {
        let parts: Vec<TopicPartition> = self.reading.keys().cloned().collect();
        if self.mode.once {
            for reading in self.reading.values_mut() {
                if let Some(outlet) = &mut reading.outlet {
                    outlet.send_marker(unix_now(), position(reading.next), FlushReason::Input);
                }
            }
        }
        self.finish(&parts);
        let until = Instant::now() + FINISH;
        while !self.is_finished(&parts) && Instant::now() < until {
            // Poll to stay in the group; paused partitions yield no records.
            drop(self.consumer.poll(LOOK));
        }
        failpoint::point("kafka-before-commit");
        self.commit(None, CommitMode::Sync);
        failpoint::point("kafka-committed");
        self.consumer.context().closing.store(true, Ordering::Relaxed);
        // The consumer cannot close until every rebalance is completed.
        let mut change = self.change.take().map(|answer| match answer {
            PendingChange::Open(parts) => AssignmentChange::Assign(parts),
            PendingChange::Finish(parts, _) => AssignmentChange::Revoke(parts),
        });
        while let Some(open) = change {
            let answered = match open {
                AssignmentChange::Assign(_) => assign(&self.consumer, &TopicPartitionList::new()),
                AssignmentChange::Revoke(parts) => unassign(&self.consumer, &list(&parts)),
            };
            if let Err(error) = answered {
                tracing::debug!("kafka: leaving the group: {error}");
            }
            change = self.consumer.context().change();
        }
    }
}

/// Appends a message to its partition's pending batch.
fn take(
    reading: &mut HashMap<TopicPartition, AssignedPartition>,
    cluster: &str,
    message: &BorrowedMessage<'_>,
) {
    let part = (message.topic().to_owned(), message.partition());
    let Some(reading) = reading.get_mut(&part) else { return };
    let offset = u64::try_from(message.offset()).unwrap_or(0);
    // Drop messages prefetched before a revocation or a seek.
    if reading.outlet.is_none() || offset < reading.next {
        return;
    }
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
    let text = |bytes: &[u8]| std::str::from_utf8(bytes).ok().and_then(EventId::parse);
    let id = id.and_then(text).map_or_else(
        || xxh3_128(format!("kafka1\0{cluster}\0{}\0{}\0{offset}", part.0, part.1).as_bytes()),
        |id| id.0,
    );
    let number = origin
        .zip(epoch)
        .zip(seq)
        .and_then(|((origin, epoch), seq)| ProducerSequence::read(origin, epoch, seq));
    let record = KafkaRecord {
        offset,
        time: time_of(message.timestamp().to_millis()),
        id,
        number,
        value: message.payload().unwrap_or_default(),
    };
    if reading.pending.is_empty() {
        reading.since = Instant::now();
    }
    record.write(&mut reading.pending);
    reading.records += 1;
    reading.next = offset + 1;
    reading.last = Instant::now();
    reading.notice = Some(reading.last + QUIET_FIRST);
}
