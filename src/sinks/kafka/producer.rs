//! One idempotent producer session: ordered delivery without duplicates, and tracking of in-flight messages.
//!
//! * A message stays in librdkafka until it is stored or rejected. The retry of an abandoned request finds its
//!   in-flight messages by id and awaits their delivery reports instead of producing them again.
//! * librdkafka preserves order within a partition; messages are enqueued in request order.
//! * If a broker rejects a batch and stores the next, the resent records land after later ones: see
//!   [`ProducerSession::is_overtaken`].

use std::collections::{HashMap, HashSet};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use rdkafka::ClientContext;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{DeliveryFuture, FutureProducer, FutureRecord, Producer as _};

use crate::event::EventId;
use crate::output::network_sink::RequestError;
use crate::output::{FrameResult, Rejection};
use crate::telemetry::librdkafka;

use super::transaction::TransactionState;

/// Delay before enqueuing again when librdkafka's queue is full.
const FULL: Duration = Duration::from_millis(5);

/// Interval between checks for a broker outage while awaiting a delivery report.
const LOOK: Duration = Duration::from_millis(500);

/// The producer type of this sink.
pub type Producer = FutureProducer<ProducerCallbacks>;

/// Receives librdkafka's log and error callbacks and tracks broker outages.
#[derive(Clone, Debug, Default)]
pub struct ProducerCallbacks {
    down: Arc<Mutex<BrokerOutage>>,
}

#[derive(Debug, Default)]
struct BrokerOutage {
    /// Why the last connection failed.
    last: Option<String>,
    /// Set while all brokers are unreachable or authentication fails.
    trouble: Option<RequestError>,
}

impl ProducerCallbacks {
    fn lock(&self) -> MutexGuard<'_, BrokerOutage> {
        self.down.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// The known error that blocks all messages, if any.
    pub fn trouble(&self) -> Option<RequestError> {
        self.lock().trouble.clone()
    }

    /// Clears the outage after a broker has responded.
    pub fn works(&self) {
        *self.lock() = BrokerOutage::default();
    }
}

impl ClientContext for ProducerCallbacks {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        librdkafka::log(level, facility, text);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        let mut down = self.lock();
        let reason = readable(reason);
        match error.rdkafka_error_code() {
            Some(RDKafkaErrorCode::AllBrokersDown) => {
                let reason = down.last.clone().unwrap_or(reason);
                // Keep an authentication error: it also closes connections, and is more specific.
                if !matches!(down.trouble, Some(RequestError::Denied { .. })) {
                    down.trouble = Some(RequestError::Later { reason, after: None });
                }
            }
            Some(RDKafkaErrorCode::Authentication | RDKafkaErrorCode::SaslAuthenticationFailed) => {
                down.trouble = Some(RequestError::Denied { reason });
            }
            _ => down.last = Some(reason),
        }
    }
}

/// Strips internal names and timings from a librdkafka message such as
/// `sasl_plaintext://127.0.0.1:1/bootstrap: Connect to … failed: Connection refused (after 0ms in state CONNECT)`.
fn readable(reason: &str) -> String {
    let reason = reason.split(" (after ").next().unwrap_or(reason);
    let reason = reason
        .split_once("]: ")
        .map_or(reason, |(head, rest)| if head.starts_with('[') { rest } else { reason });
    let reason = match reason.split_once("://") {
        Some((protocol, rest)) if !protocol.contains(' ') => rest,
        _ => reason,
    };
    reason.replacen("/bootstrap: ", ": ", 1)
}

/// State of a message that an earlier attempt enqueued.
enum MessageState {
    UnderWay(DeliveryFuture),
    Stored,
}

/// A producer and its delivery state.
pub struct ProducerSession {
    /// The librdkafka producer.
    pub producer: Producer,
    /// Its callbacks, which track broker outages.
    pub voice: ProducerCallbacks,
    /// Messages from abandoned or failed requests, kept for the retry.
    left: Mutex<HashMap<EventId, MessageState>>,
    /// Messages that are not stored yet although later ones are.
    overtaken: Mutex<HashSet<EventId>>,
    /// Held while enqueuing, so that messages keep request order.
    turn: tokio::sync::Mutex<()>,
    /// Transaction state.
    pub transaction: tokio::sync::Mutex<TransactionState>,
    /// `batch.num.messages` is 1, so each record is its own batch.
    has_single_batches: bool,
}

/// The delivery result of one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageResult {
    /// Stored by the broker.
    Stored,
    /// Permanently rejected.
    Refused(Rejection),
    /// The broker rejected the whole batch without naming a record.
    InBatch {
        /// The broker's reason.
        refusal: Rejection,
        /// The batch exceeds the topic's size limit; each record may fit on its own.
        is_size: bool,
    },
    /// A transient failure.
    Busy(String),
    /// Fails until settings or permissions change.
    Denied(String),
    /// The producer must be replaced.
    Over(String),
}

impl MessageResult {
    /// The result for the message's frame.
    pub fn verdict(&self) -> FrameResult {
        match self {
            MessageResult::Stored => FrameResult::Stored,
            MessageResult::Refused(refusal) | MessageResult::InBatch { refusal, .. } => {
                FrameResult::Rejected(refusal.clone())
            }
            _ => FrameResult::Busy,
        }
    }

    /// Classifies a delivery report error, which applies to a whole batch.
    fn answered(error: &KafkaError, has_single_batches: bool) -> MessageResult {
        use RDKafkaErrorCode::{MessageBatchTooLarge, MessageSizeTooLarge};
        match fate(error) {
            MessageResult::Refused(refusal) if !has_single_batches => {
                let is_size = matches!(code(error), Some(MessageSizeTooLarge | MessageBatchTooLarge));
                MessageResult::InBatch { refusal, is_size }
            }
            other => other,
        }
    }
}

impl ProducerSession {
    /// Creates a producer, which connects lazily.
    pub fn new(config: &ClientConfig) -> Result<ProducerSession, KafkaError> {
        let voice = ProducerCallbacks::default();
        let producer = config.create_with_context(voice.clone())?;
        Ok(ProducerSession {
            producer,
            voice,
            left: Mutex::default(),
            overtaken: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            transaction: tokio::sync::Mutex::default(),
            has_single_batches: config.get("batch.num.messages") == Some("1"),
        })
    }

    fn left(&self) -> MutexGuard<'_, HashMap<EventId, MessageState>> {
        self.left.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Sends records in order and awaits each result. If cancelled, the next call with the same ids takes over the
    /// in-flight messages.
    pub async fn send<'r>(
        &self,
        records: impl Iterator<Item = (EventId, FutureRecord<'r, [u8], [u8]>)>,
    ) -> Result<Vec<MessageResult>, RequestError> {
        let mut waiting = PendingMessages { session: self, all: Vec::new(), ended: false };
        let turn = self.turn.lock().await;
        for (id, mut record) in records {
            let left = self.left().remove(&id);
            let state = match left {
                Some(MessageState::UnderWay(future)) => SessionState::UnderWay(future),
                Some(MessageState::Stored) => SessionState::Ended(MessageResult::Stored),
                None => loop {
                    match self.producer.send_result(record) {
                        Ok(future) => break SessionState::UnderWay(future),
                        Err((error, back)) if code(&error) == Some(RDKafkaErrorCode::QueueFull) => {
                            record = back;
                            if let Some(trouble) = self.voice.trouble() {
                                return Err(trouble);
                            }
                            tokio::time::sleep(FULL).await;
                        }
                        Err((error, _)) => break SessionState::Ended(fate(&error)),
                    }
                },
            };
            waiting.all.push((id, state));
        }
        drop(turn);
        for at in 0..waiting.all.len() {
            waiting.wait(at).await?;
        }
        waiting.ended = true;
        let fates = waiting.all.drain(..).map(|(_, state)| match state {
            SessionState::Ended(fate) => fate,
            SessionState::UnderWay(_) => unreachable!("every delivery was awaited"),
        });
        Ok(fates.collect())
    }

    fn overtaken(&self) -> MutexGuard<'_, HashSet<EventId>> {
        self.overtaken.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Records, from a request's results, which messages will be stored after later ones.
    pub fn note_order(&self, ids: &[EventId], fates: &[MessageResult]) {
        let in_batches = fates.iter().filter(|fate| matches!(fate, MessageResult::InBatch { .. })).count();
        let (mut overtaken, mut is_behind) = (self.overtaken(), false);
        for (id, fate) in ids.iter().zip(fates).rev() {
            is_behind |= *fate == MessageResult::Stored;
            let is_final = match fate {
                MessageResult::Stored | MessageResult::Refused(_) => true,
                MessageResult::InBatch { .. } => in_batches == 1,
                _ => false,
            };
            if is_final {
                overtaken.remove(id);
            } else if is_behind {
                overtaken.insert(*id);
            }
        }
    }

    /// Whether any later message is already stored.
    pub fn is_overtaken(&self, id: EventId) -> bool {
        self.overtaken().contains(&id)
    }

    /// Takes over the retry state of an earlier producer, which must have no messages in flight.
    pub fn inherit(&self, earlier: &ProducerSession) {
        let stored =
            earlier.left().drain().filter(|(_, message)| matches!(message, MessageState::Stored)).collect();
        *self.left() = stored;
        *self.overtaken() = std::mem::take(&mut *earlier.overtaken());
    }

    /// Remembers the stored messages of a failed request, so that its retry skips them.
    pub fn remember(&self, stored: impl Iterator<Item = EventId>) {
        self.left().extend(stored.map(|id| (id, MessageState::Stored)));
    }

    /// Forgets carried-over messages after their transaction was aborted.
    pub fn forget(&self) {
        self.left().clear();
    }

    /// The producer's fatal error, if any.
    pub fn fatal(&self) -> Option<String> {
        self.producer.client().fatal_error().map(|(_, reason)| reason)
    }
}

/// Messages of a request.
struct PendingMessages<'s> {
    session: &'s ProducerSession,
    all: Vec<(EventId, SessionState)>,
    ended: bool,
}

enum SessionState {
    UnderWay(DeliveryFuture),
    Ended(MessageResult),
}

impl PendingMessages<'_> {
    /// Awaits one delivery report, or fails on a broker outage.
    async fn wait(&mut self, at: usize) -> Result<(), RequestError> {
        loop {
            let SessionState::UnderWay(future) = &mut self.all[at].1 else { return Ok(()) };
            let Ok(answer) = tokio::time::timeout(LOOK, Answered(future)).await else {
                match self.session.voice.trouble() {
                    Some(trouble) => return Err(trouble),
                    None => continue,
                }
            };
            let fate = match answer {
                Ok(Ok(_)) => {
                    self.session.voice.works();
                    MessageResult::Stored
                }
                Ok(Err((error, _))) => MessageResult::answered(&error, self.session.has_single_batches),
                Err(_) => MessageResult::Over("the producer has shut down".to_owned()),
            };
            self.all[at].1 = SessionState::Ended(fate);
        }
    }
}

impl Drop for PendingMessages<'_> {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        let mut left = self.session.left();
        for (id, state) in self.all.drain(..) {
            match state {
                SessionState::UnderWay(future) => drop(left.insert(id, MessageState::UnderWay(future))),
                SessionState::Ended(MessageResult::Stored) => drop(left.insert(id, MessageState::Stored)),
                SessionState::Ended(_) => {}
            }
        }
    }
}

/// Polls a delivery future by reference, so that a timeout does not cancel it.
struct Answered<'f>(&'f mut DeliveryFuture);

impl Future for Answered<'_> {
    type Output = <DeliveryFuture as Future>::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut *self.0).poll(context)
    }
}

fn code(error: &KafkaError) -> Option<RDKafkaErrorCode> {
    error.rdkafka_error_code()
}

/// Maps an error to a message result.
pub fn fate(error: &KafkaError) -> MessageResult {
    use RDKafkaErrorCode as Code;
    let Some(code) = code(error) else { return MessageResult::Busy(error.to_string()) };
    match code {
        Code::MessageSizeTooLarge
        | Code::InvalidMessageSize
        | Code::MessageBatchTooLarge
        | Code::InvalidMessage
        | Code::InvalidRecord
        | Code::InvalidTimestamp
        | Code::PolicyViolation => MessageResult::Refused(Rejection::because(code.to_string())),
        Code::UnknownTopicOrPartition
        | Code::UnknownTopic
        | Code::UnknownPartition
        | Code::InvalidTopic
        | Code::TopicAuthorizationFailed
        | Code::GroupAuthorizationFailed
        | Code::ClusterAuthorizationFailed
        | Code::TransactionalIdAuthorizationFailed
        | Code::Authentication
        | Code::SaslAuthenticationFailed => MessageResult::Denied(code.to_string()),
        Code::Fatal | Code::ProducerFenced | Code::Fenced | Code::PurgeQueue | Code::PurgeInflight => {
            MessageResult::Over(code.to_string())
        }
        code => MessageResult::Busy(code.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_classified_by_recovery_action() {
        let of = |code| fate(&KafkaError::MessageProduction(code));
        assert!(matches!(of(RDKafkaErrorCode::MessageSizeTooLarge), MessageResult::Refused(_)));
        assert!(matches!(of(RDKafkaErrorCode::TopicAuthorizationFailed), MessageResult::Denied(_)));
        assert!(matches!(of(RDKafkaErrorCode::UnknownTopic), MessageResult::Denied(_)));
        assert!(matches!(of(RDKafkaErrorCode::NotLeaderForPartition), MessageResult::Busy(_)));
        assert!(matches!(of(RDKafkaErrorCode::PurgeQueue), MessageResult::Over(_)));
        assert!(matches!(of(RDKafkaErrorCode::QueueFull), MessageResult::Busy(_)));
    }

    #[test]
    fn broker_rejections_apply_to_the_whole_batch() {
        let of = |code| MessageResult::answered(&KafkaError::MessageProduction(code), false);
        assert!(matches!(
            of(RDKafkaErrorCode::MessageSizeTooLarge),
            MessageResult::InBatch { is_size: true, .. }
        ));
        assert!(matches!(
            of(RDKafkaErrorCode::InvalidTimestamp),
            MessageResult::InBatch { is_size: false, .. }
        ));
        // librdkafka reports that another record of the batch was invalid.
        assert!(matches!(of(RDKafkaErrorCode::InvalidDifferentRecord), MessageResult::Busy(_)));
    }

    #[test]
    fn a_message_is_overtaken_until_it_is_stored() {
        let mut config = ClientConfig::new();
        let session = ProducerSession::new(config.set("bootstrap.servers", "127.0.0.1:1")).unwrap();
        let ids = [1, 2, 3, 4].map(EventId);
        let refused =
            || MessageResult::InBatch { refusal: Rejection::because("too large".to_owned()), is_size: true };
        let overtaken = |session: &ProducerSession| ids.map(|id| session.is_overtaken(id));
        session.note_order(&ids, &[MessageResult::Stored, refused(), MessageResult::Stored, refused()]);
        assert_eq!(overtaken(&session), [false, true, false, false]);
        // It stays overtaken when retried alone.
        session.note_order(&ids[1..2], &[MessageResult::Busy("no leader".to_owned())]);
        let next = ProducerSession::new(&config).unwrap();
        next.inherit(&session);
        assert_eq!(overtaken(&next), [false, true, false, false]);
        next.note_order(&ids[1..2], &[MessageResult::Stored]);
        assert_eq!(overtaken(&next), [false; 4]);
        // A message that becomes a dead letter is forgotten.
        next.note_order(&ids, &[refused(), refused(), MessageResult::Stored, MessageResult::Stored]);
        assert_eq!(overtaken(&next), [true, true, false, false]);
        for id in &ids[..2] {
            next.note_order(&[*id], &[refused()]);
        }
        assert_eq!(overtaken(&next), [false; 4]);
    }

    #[test]
    fn librdkafka_messages_are_simplified() {
        for (said, told) in [
            (
                "127.0.0.1:1/bootstrap: Connect to ipv4#127.0.0.1:1 failed: Connection refused (after 0ms in state CONNECT)",
                "127.0.0.1:1: Connect to ipv4#127.0.0.1:1 failed: Connection refused",
            ),
            (
                "[thrd:sasl_plaintext://a:1/bootstrap]: sasl_plaintext://a:1/bootstrap: SASL authentication error (after 3ms in state AUTH_REQ)",
                "a:1: SASL authentication error",
            ),
            ("1/1 brokers are down", "1/1 brokers are down"),
        ] {
            assert_eq!(readable(said), told);
        }
    }
}
