//! Sends a request as a transaction: all of its records become visible together, or none do.
//!
//! * One transaction runs at a time. Any failure aborts it, and all of its records are retried.
//! * An abandoned request leaves its transaction open; the next request aborts it first.
//! * librdkafka continues a timed-out call in the background and accepts no other until that call is repeated and
//!   completes. A started commit is therefore repeated to completion, even for an abandoned request, and its records
//!   are not resent.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, Producer as _};
use tokio::task::JoinHandle;

use crate::base::event::EventId;
use crate::base::net::tasks;
use crate::pipeline::sinks::shared::network_sink::RequestError;

use super::producer::{MessageResult, ProducerSession, classify_error};

/// Timeout of one blocking call, after which the sink checks for a broker outage.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// A blocking call of the transaction API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BrokerCall {
    Init,
    Begin,
    Abort,
    Commit,
}

/// The thread that runs a blocking call.
type CallThread = JoinHandle<Result<(), KafkaError>>;

/// Transaction state of a producer session.
#[derive(Debug, Default)]
pub struct TransactionState {
    /// `init_transactions` has succeeded, fencing older producers with the same id.
    initialized: bool,
    /// A transaction is open.
    open: bool,
    /// The unfinished call, and the thread running it, if any.
    call: Option<(BrokerCall, Option<CallThread>)>,
    /// Ids in the transaction that is being committed.
    committing: Vec<EventId>,
    /// Ids that are committed but not yet acknowledged.
    committed: HashSet<EventId>,
}

/// Sends records in one transaction and returns their results. Unless all are stored, the transaction is aborted.
/// Committed records are skipped by later calls until [`TransactionState::acknowledge`].
pub async fn send<'r>(
    session: &Arc<ProducerSession>,
    state: &mut TransactionState,
    records: impl Iterator<Item = (EventId, BaseRecord<'r, [u8], [u8]>)>,
) -> Result<Vec<MessageResult>, RequestError> {
    state.finish_call(session).await?;
    if !state.initialized {
        state.call(session, BrokerCall::Init).await?;
    }
    if state.open {
        state.call(session, BrokerCall::Abort).await?;
    }
    let (mut ids, mut missing) = (Vec::new(), Vec::new());
    for (id, record) in records {
        ids.push(id);
        if !state.committed.contains(&id) {
            missing.push((id, record));
        }
    }
    if !missing.is_empty() {
        state.call(session, BrokerCall::Begin).await?;
        let sent: Vec<EventId> = missing.iter().map(|(id, _)| *id).collect();
        let results = session.send(missing.into_iter()).await?;
        if root_cause(&results).is_some() {
            state.call(session, BrokerCall::Abort).await?;
            let mut results = results.into_iter();
            let result =
                |id| if state.committed.contains(id) { Some(MessageResult::Stored) } else { results.next() };
            return Ok(ids.iter().filter_map(result).collect());
        }
        state.committing = sent;
        state.call(session, BrokerCall::Commit).await?;
    }
    Ok(vec![MessageResult::Stored; ids.len()])
}

/// The root cause of a failed transaction. One rejected record fails the others with secondary errors.
pub fn root_cause(results: &[MessageResult]) -> Option<&MessageResult> {
    let failed = results.iter().filter(|result| **result != MessageResult::Stored);
    failed.min_by_key(|result| match result {
        MessageResult::Denied(_) | MessageResult::TopicDenied(_) => 0,
        MessageResult::Rejected(_) | MessageResult::BatchRejected { .. } => 1,
        MessageResult::Fatal(_) => 2,
        _ => 3,
    })
}

/// The error of a request whose transaction failed for this root cause.
pub fn request_error(cause: &MessageResult) -> RequestError {
    match cause.clone() {
        MessageResult::Denied(reason) | MessageResult::TopicDenied(reason) => RequestError::Denied { reason },
        // Splitting the request finds the bad record.
        MessageResult::Rejected(rejection) | MessageResult::BatchRejected { rejection, .. } => {
            RequestError::Rejected { status: rejection.status, reason: rejection.reason }
        }
        MessageResult::Busy(reason) | MessageResult::Fatal(reason) => {
            RequestError::Retryable { reason, after: None }
        }
        MessageResult::Stored => unreachable!("a root cause is a failure"),
    }
}

impl TransactionState {
    /// Forgets committed records whose result is being reported.
    pub fn acknowledge(&mut self, ids: impl Iterator<Item = EventId>) {
        for id in ids {
            self.committed.remove(&id);
        }
    }

    /// Whether a new producer can take over without repeating committed records.
    pub fn is_settled(&self) -> bool {
        self.call.is_none() && self.committed.is_empty()
    }

    async fn call(&mut self, session: &Arc<ProducerSession>, call: BrokerCall) -> Result<(), RequestError> {
        self.call = Some((call, None));
        self.finish_call(session).await
    }

    /// Completes the unfinished call, if any. If cancelled, the next caller resumes it.
    async fn finish_call(&mut self, session: &Arc<ProducerSession>) -> Result<(), RequestError> {
        while let Some((call, thread)) = &mut self.call {
            let (call, shared) = (*call, session.clone());
            let waiting = thread.get_or_insert_with(|| tasks::spawn_blocking(move || call.run(&shared)));
            let result = waiting.await;
            *thread = None;
            let error = match result {
                Ok(Ok(())) => {
                    self.call = None;
                    self.record_success(session, call);
                    break;
                }
                Ok(Err(error)) => error,
                Err(error) => return Err(RequestError::unreachable(&error)),
            };
            let outage = session.outage.current().map(RequestError::from);
            if matches!(&error, KafkaError::Transaction(error) if error.is_retriable()) {
                let is_slow = error.rdkafka_error_code() == Some(RDKafkaErrorCode::OperationTimedOut);
                if is_slow && outage.is_none() {
                    continue;
                }
            } else {
                self.call = None;
            }
            return Err(outage.unwrap_or_else(|| match classify_error(&error) {
                MessageResult::Denied(reason) | MessageResult::TopicDenied(reason) => {
                    RequestError::Denied { reason }
                }
                _ => RequestError::Retryable { reason: error.to_string(), after: None },
            }));
        }
        Ok(())
    }

    fn record_success(&mut self, session: &ProducerSession, call: BrokerCall) {
        match call {
            BrokerCall::Init => self.initialized = true,
            BrokerCall::Begin => self.open = true,
            BrokerCall::Abort => {
                self.open = false;
                session.clear_carried_over();
            }
            BrokerCall::Commit => {
                self.open = false;
                self.committed.extend(self.committing.drain(..));
            }
        }
    }
}

impl BrokerCall {
    fn run(self, session: &ProducerSession) -> Result<(), KafkaError> {
        match self {
            BrokerCall::Init => session.handle.init_transactions(CALL_TIMEOUT),
            BrokerCall::Begin => session.handle.begin_transaction(),
            BrokerCall::Abort => session.handle.abort_transaction(CALL_TIMEOUT),
            BrokerCall::Commit => session.handle.commit_transaction(CALL_TIMEOUT),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::sinks::shared::Rejection;

    #[test]
    fn rejected_record_is_the_root_cause_not_secondary_failures() {
        let refused = MessageResult::Rejected(Rejection::from_reason("too large"));
        let others = || MessageResult::Fatal("purged".to_owned());
        assert_eq!(root_cause(&[MessageResult::Stored, others(), refused.clone(), others()]), Some(&refused));
        assert_eq!(root_cause(&[MessageResult::Stored, others()]), Some(&others()));
        assert_eq!(root_cause(&[MessageResult::Stored]), None);
    }
}
