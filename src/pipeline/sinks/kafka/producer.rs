//! One idempotent producer session: ordered delivery without duplicates, and tracking of in-flight messages.
//!
//! * A message stays in librdkafka until it is stored or rejected. The retry of an abandoned request finds its
//!   in-flight messages by id and awaits their delivery reports instead of producing them again.
//! * librdkafka preserves order within a partition; messages are enqueued in request order.
//! * If a broker rejects a batch and stores the next, the resent records land after later ones: see
//!   [`ProducerSession::is_overtaken`].

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, Producer as _, ThreadedProducer};
use rustc_hash::FxHashSet;

use super::delivery_reports::{ReportReceiver, ReportSender, RequestReports};
use crate::base::event::EventId;
use crate::base::net::kafka::{BrokerOutage, ConnectError};
use crate::pipeline::sinks::shared::network_sink::RequestError;
use crate::pipeline::sinks::shared::{FrameResult, Rejection};

/// Delay before enqueuing again when librdkafka's queue is full.
const QUEUE_FULL_BACKOFF: Duration = Duration::from_millis(5);

/// Interval between checks for a broker outage while awaiting a delivery report.
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The producer type of this sink.
pub type Producer = ThreadedProducer<BrokerOutage>;

impl From<ConnectError> for RequestError {
    fn from(ConnectError { reason, is_denied }: ConnectError) -> RequestError {
        match is_denied {
            true => RequestError::Denied { reason },
            false => RequestError::Retryable { reason, after: None },
        }
    }
}

/// State of a message that an earlier attempt enqueued.
enum MessageState {
    InFlight(ReportReceiver),
    Stored,
}

/// A producer and its delivery state.
pub struct ProducerSession {
    /// The librdkafka producer.
    pub handle: Producer,
    /// Why it cannot connect.
    pub outage: BrokerOutage,
    /// Messages from abandoned or failed requests, kept for the retry.
    carried_over: Mutex<HashMap<EventId, MessageState>>,
    /// Messages that are not stored yet although later ones are.
    overtaken: Mutex<HashSet<EventId>>,
    /// Held while enqueuing, so that messages keep request order.
    enqueue_lock: tokio::sync::Mutex<()>,
    /// `batch.num.messages` is 1, so each record is its own batch.
    has_single_batches: bool,
    is_transactional: bool,
}

/// The delivery result of one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageResult {
    /// Stored by the broker.
    Stored,
    /// Permanently rejected.
    Rejected(Rejection),
    /// The broker rejected the whole batch without naming a record.
    BatchRejected {
        /// The broker's reason.
        rejection: Rejection,
        /// The batch exceeds the topic's size limit; each record may fit on its own.
        too_large: bool,
    },
    /// A transient failure.
    Busy(String),
    /// Fails until settings or permissions change.
    Denied(String),
    /// The topic is missing or may not be written. Other topics are unaffected.
    TopicDenied(String),
    /// The producer must be replaced.
    Fatal(String),
}

impl MessageResult {
    /// The result for the message's frame.
    pub fn to_frame_result(&self) -> FrameResult {
        match self {
            MessageResult::Stored => FrameResult::Stored,
            MessageResult::Rejected(refusal) | MessageResult::BatchRejected { rejection: refusal, .. } => {
                FrameResult::Rejected(refusal.clone())
            }
            _ => FrameResult::Busy,
        }
    }

    /// Classifies a delivery report error, which applies to a whole batch.
    fn from_delivery_error(error: &KafkaError, has_single_batches: bool) -> MessageResult {
        use RDKafkaErrorCode::{MessageBatchTooLarge, MessageSizeTooLarge};
        match classify_error(error) {
            MessageResult::Rejected(rejection) if !has_single_batches => {
                let too_large = matches!(code(error), Some(MessageSizeTooLarge | MessageBatchTooLarge));
                MessageResult::BatchRejected { rejection, too_large }
            }
            other => other,
        }
    }
}

impl ProducerSession {
    /// Creates a producer, which connects lazily.
    pub fn new(config: &ClientConfig, outage: BrokerOutage) -> Result<ProducerSession, KafkaError> {
        let handle = config.create_with_context(outage.clone())?;
        Ok(ProducerSession {
            handle,
            outage,
            carried_over: Mutex::default(),
            overtaken: Mutex::default(),
            enqueue_lock: tokio::sync::Mutex::default(),
            has_single_batches: config.get("batch.num.messages") == Some("1"),
            is_transactional: config.get("transactional.id").is_some(),
        })
    }

    fn carried_over(&self) -> MutexGuard<'_, HashMap<EventId, MessageState>> {
        self.carried_over.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Sends records in order and awaits each result. If cancelled, the next call with the same ids takes over the
    /// in-flight messages.
    pub async fn send<'r>(
        &self,
        records: impl ExactSizeIterator<Item = (EventId, BaseRecord<'r, [u8], [u8]>)>,
    ) -> Result<Vec<MessageResult>, RequestError> {
        let mut waiting =
            PendingMessages { session: self, all: Vec::with_capacity(records.len()), ended: false };
        let reports = RequestReports::new(records.len());
        let enqueue_guard = self.enqueue_lock.lock().await;
        for (at, (id, record)) in records.enumerate() {
            let earlier =
                Some(self.carried_over()).filter(|all| !all.is_empty()).and_then(|mut all| all.remove(&id));
            let state = match earlier {
                Some(MessageState::InFlight(report)) => DeliveryState::InFlight(report),
                Some(MessageState::Stored) => DeliveryState::Done(MessageResult::Stored),
                None => self.enqueue(record, reports.channel(at)).await?,
            };
            waiting.all.push((id, state));
        }
        drop(enqueue_guard);
        for at in 0..waiting.all.len() {
            waiting.wait(at).await?;
        }
        waiting.ended = true;
        let results = waiting.all.drain(..).map(|(_, state)| match state {
            DeliveryState::Done(result) => result,
            DeliveryState::InFlight(_) => unreachable!("every delivery was awaited"),
        });
        Ok(results.collect())
    }

    /// Passes a record to librdkafka, waiting while its queue is full.
    async fn enqueue(
        &self,
        record: BaseRecord<'_, [u8], [u8]>,
        (delivery_opaque, report): (Box<ReportSender>, ReportReceiver),
    ) -> Result<DeliveryState, RequestError> {
        let BaseRecord { topic, partition, payload, key, timestamp, headers, .. } = record;
        let mut record = BaseRecord { topic, partition, payload, key, timestamp, headers, delivery_opaque };
        loop {
            match self.handle.send(record) {
                Ok(()) => return Ok(DeliveryState::InFlight(report)),
                Err((error, back)) if code(&error) == Some(RDKafkaErrorCode::QueueFull) => record = back,
                Err((error, _)) => return Ok(DeliveryState::Done(classify_error(&error))),
            }

            if let Some(error) = self.outage.current() {
                return Err(error.into());
            }
            tokio::time::sleep(QUEUE_FULL_BACKOFF).await;
        }
    }

    /// The result of a message, if its report has arrived.
    fn result_of(&self, report: &ReportReceiver) -> Option<MessageResult> {
        Some(match report.get()? {
            Ok(()) => MessageResult::Stored,
            Err(error) => MessageResult::from_delivery_error(error, self.has_single_batches),
        })
    }

    fn overtaken(&self) -> MutexGuard<'_, HashSet<EventId>> {
        self.overtaken.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Records, from a request's results, which messages will be stored after later ones of their topic.
    pub fn track_overtaken(&self, ids: &[EventId], topics: &[&[u8]], results: &[MessageResult]) {
        let in_batches =
            results.iter().filter(|result| matches!(result, MessageResult::BatchRejected { .. })).count();
        let (mut overtaken, mut later_stored) = (self.overtaken(), FxHashSet::default());
        if overtaken.is_empty() && results.iter().all(|result| *result == MessageResult::Stored) {
            return;
        }
        for ((id, topic), result) in ids.iter().zip(topics).zip(results).rev() {
            if *result == MessageResult::Stored {
                later_stored.insert(topic);
            }
            let is_final = match result {
                MessageResult::Stored | MessageResult::Rejected(_) => true,
                MessageResult::BatchRejected { .. } => in_batches == 1,
                _ => false,
            };
            if is_final {
                overtaken.remove(id);
            } else if later_stored.contains(topic) {
                overtaken.insert(*id);
            }
        }
    }

    /// Whether any later message of its topic is already stored.
    pub fn is_overtaken(&self, id: EventId) -> bool {
        self.overtaken().contains(&id)
    }

    /// Takes over the retry state of an earlier producer, which must have no messages in flight.
    pub fn inherit(&self, earlier: &ProducerSession) {
        let stored = earlier
            .carried_over()
            .drain()
            .filter(|(_, message)| matches!(message, MessageState::Stored))
            .collect();
        *self.carried_over() = stored;
        *self.overtaken() = std::mem::take(&mut *earlier.overtaken());
    }

    /// Remembers the stored messages of a failed request, so that its retry skips them.
    pub fn remember_stored(&self, stored: impl Iterator<Item = EventId>) {
        self.carried_over().extend(stored.map(|id| (id, MessageState::Stored)));
    }

    /// Forgets carried-over messages after their transaction was aborted.
    pub fn clear_carried_over(&self) {
        self.carried_over().clear();
    }

    /// The producer's fatal error, if any.
    pub fn fatal_error(&self) -> Option<String> {
        self.handle.client().fatal_error().map(|(_, reason)| reason)
    }
}

/// Messages of a request.
struct PendingMessages<'s> {
    session: &'s ProducerSession,
    all: Vec<(EventId, DeliveryState)>,
    ended: bool,
}

enum DeliveryState {
    InFlight(ReportReceiver),
    Done(MessageResult),
}

impl PendingMessages<'_> {
    /// Awaits one delivery report, or fails on a broker outage.
    async fn wait(&mut self, at: usize) -> Result<(), RequestError> {
        loop {
            let DeliveryState::InFlight(report) = &self.all[at].1 else { return Ok(()) };
            if report.get().is_none() {
                _ = tokio::time::timeout(OUTAGE_POLL_INTERVAL, report.wait()).await;
            }

            if let Some(result) = self.session.result_of(report) {
                self.all[at].1 = DeliveryState::Done(result);
            } else if let Some(error) = self.session.outage.current() {
                return Err(error.into());
            } else if let Some(reason) = self.session.outage.lasting_refusal() {
                return Err(RequestError::Retryable { reason, after: None });
            } else if self.session.is_transactional {
                self.abandon_failed_transaction();
            }
        }
    }

    /// Stops waiting if any message has failed: librdkafka then holds the unsent ones until the transaction is aborted.
    fn abandon_failed_transaction(&mut self) {
        let mut has_failed = false;
        for (_, state) in &mut self.all {
            if let DeliveryState::InFlight(report) = state
                && let Some(result) = self.session.result_of(report)
            {
                *state = DeliveryState::Done(result);
            }
            has_failed |= matches!(state, DeliveryState::Done(result) if *result != MessageResult::Stored);
        }
        if !has_failed {
            return;
        }
        for (_, state) in &mut self.all {
            if matches!(state, DeliveryState::InFlight(_)) {
                *state = DeliveryState::Done(MessageResult::Busy("the transaction has failed".to_owned()));
            }
        }
    }
}

impl Drop for PendingMessages<'_> {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let mut carried_over = self.session.carried_over();
        for (id, state) in self.all.drain(..) {
            match state {
                DeliveryState::InFlight(report) if report.get().is_some_and(Result::is_ok) => {
                    drop(carried_over.insert(id, MessageState::Stored))
                }
                DeliveryState::InFlight(report) => {
                    drop(carried_over.insert(id, MessageState::InFlight(report)))
                }
                DeliveryState::Done(MessageResult::Stored) => {
                    drop(carried_over.insert(id, MessageState::Stored))
                }
                DeliveryState::Done(_) => {}
            }
        }
    }
}

fn code(error: &KafkaError) -> Option<RDKafkaErrorCode> {
    error.rdkafka_error_code()
}

/// Maps an error to a message result.
pub fn classify_error(error: &KafkaError) -> MessageResult {
    use RDKafkaErrorCode as Code;
    let Some(code) = code(error) else { return MessageResult::Busy(error.to_string()) };
    match code {
        Code::MessageSizeTooLarge
        | Code::InvalidMessageSize
        | Code::MessageBatchTooLarge
        | Code::InvalidMessage
        | Code::InvalidRecord
        | Code::InvalidTimestamp
        | Code::PolicyViolation => MessageResult::Rejected(Rejection::from_reason(code.to_string())),
        Code::UnknownTopicOrPartition
        | Code::UnknownTopic
        | Code::UnknownPartition
        | Code::InvalidTopic
        | Code::TopicAuthorizationFailed => MessageResult::TopicDenied(code.to_string()),
        // Services that only speak Kafka's protocol may refuse a codec with the second code.
        Code::UnsupportedCompressionType | Code::UnsupportedForMessageFormat => MessageResult::TopicDenied(
            format!("{code}; set `compression` to a codec that the broker accepts, or to `none`"),
        ),
        Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed
        | Code::TransactionalIdAuthorizationFailed
        | Code::Authentication
        | Code::SaslAuthenticationFailed => MessageResult::Denied(code.to_string()),
        Code::Fatal | Code::ProducerFenced | Code::Fenced | Code::PurgeQueue | Code::PurgeInflight => {
            MessageResult::Fatal(code.to_string())
        }
        code => MessageResult::Busy(code.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_classified_by_recovery_action() {
        let of = |code| classify_error(&KafkaError::MessageProduction(code));
        assert!(matches!(of(RDKafkaErrorCode::MessageSizeTooLarge), MessageResult::Rejected(_)));
        assert!(matches!(of(RDKafkaErrorCode::TopicAuthorizationFailed), MessageResult::TopicDenied(_)));
        assert!(matches!(of(RDKafkaErrorCode::UnknownTopic), MessageResult::TopicDenied(_)));
        assert!(matches!(of(RDKafkaErrorCode::ClusterAuthorizationFailed), MessageResult::Denied(_)));
        assert!(matches!(of(RDKafkaErrorCode::NotLeaderForPartition), MessageResult::Busy(_)));
        assert!(matches!(of(RDKafkaErrorCode::PurgeQueue), MessageResult::Fatal(_)));
        assert!(matches!(of(RDKafkaErrorCode::QueueFull), MessageResult::Busy(_)));
    }

    #[test]
    fn broker_rejections_apply_to_the_whole_batch() {
        let of = |code| MessageResult::from_delivery_error(&KafkaError::MessageProduction(code), false);
        assert!(matches!(
            of(RDKafkaErrorCode::MessageSizeTooLarge),
            MessageResult::BatchRejected { too_large: true, .. }
        ));
        assert!(matches!(
            of(RDKafkaErrorCode::InvalidTimestamp),
            MessageResult::BatchRejected { too_large: false, .. }
        ));
        // librdkafka reports that another record of the batch was invalid.
        assert!(matches!(of(RDKafkaErrorCode::InvalidDifferentRecord), MessageResult::Busy(_)));
    }

    #[test]
    fn a_message_is_overtaken_until_it_is_stored() {
        let mut config = ClientConfig::new();
        let session =
            ProducerSession::new(config.set("bootstrap.servers", "127.0.0.1:1"), BrokerOutage::default())
                .unwrap();
        let ids = [1, 2, 3, 4].map(EventId);
        let topics = [&b"t"[..]; 4];
        let refused = || MessageResult::BatchRejected {
            rejection: Rejection::from_reason("too large".to_owned()),
            too_large: true,
        };
        let overtaken = |session: &ProducerSession| ids.map(|id| session.is_overtaken(id));
        session.track_overtaken(
            &ids,
            &topics,
            &[MessageResult::Stored, refused(), MessageResult::Stored, refused()],
        );
        assert_eq!(overtaken(&session), [false, true, false, false]);
        // It stays overtaken when retried alone.
        session.track_overtaken(&ids[1..2], &topics, &[MessageResult::Busy("no leader".to_owned())]);
        let next = ProducerSession::new(&config, BrokerOutage::default()).unwrap();
        next.inherit(&session);
        assert_eq!(overtaken(&next), [false, true, false, false]);
        next.track_overtaken(&ids[1..2], &topics, &[MessageResult::Stored]);
        assert_eq!(overtaken(&next), [false; 4]);
        // A message that becomes a dead letter is forgotten.
        next.track_overtaken(
            &ids,
            &topics,
            &[refused(), refused(), MessageResult::Stored, MessageResult::Stored],
        );
        assert_eq!(overtaken(&next), [true, true, false, false]);
        for id in &ids[..2] {
            next.track_overtaken(&[*id], &topics, &[refused()]);
        }
        assert_eq!(overtaken(&next), [false; 4]);
    }
}
