//! Tells a long call that is being served from one that hangs.
//!
//! * A call is served while the server reports its progress, or waits for the answer to a question to its client.
//! * A question belongs to the calls of the exchange that carries it, or else to all open calls of its scope.

use std::time::{Duration, Instant};

use super::{Call, CallTable, Channel, Link, MAX_OPEN_CALLS, Reporter, Scope, durable, hash_id};
use crate::base::event::ErrorClass;
use crate::mcp::relay::scanner::{Message, RequestId};

/// The shortest time between two reports of one call's progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

/// Maximum number of open questions that are remembered per call.
const MAX_QUESTIONS: usize = 16;

/// The requests of a server that a person may have to answer.
const QUESTIONS: [&[u8]; 2] = [b"elicitation/create", b"sampling/createMessage"];

/// The signs that the server works on a call.
#[derive(Debug, Default)]
pub(super) struct CallProgress {
    /// The hash of the call's `progressToken`.
    token: Option<u64>,
    /// The hashes of the ids of the server's open questions.
    questions: Vec<u64>,
    /// Whether the server has given up a question.
    has_lapsed: bool,
    /// Whether there was a sign since the last report.
    pub(super) is_new: bool,
    reported_at: Option<Instant>,
}

impl CallProgress {
    pub(super) fn new(request: &Message) -> CallProgress {
        CallProgress { token: request.progress_token.as_ref().map(hash_id), ..CallProgress::default() }
    }

    /// Whether the call has ended with this error only because a question got no answer in time.
    pub(super) fn excuses(&self, error: Option<ErrorClass>) -> bool {
        matches!(error, Some(ErrorClass::Cancelled | ErrorClass::Timeout))
            && (self.has_lapsed || !self.questions.is_empty())
    }

    /// Returns whether a sign is due to be reported, and then forgets it.
    pub(super) fn take_due(&mut self, now: Instant) -> bool {
        let is_due = self.is_new && self.reported_at.is_none_or(|time| now >= time + REPORT_INTERVAL);
        if is_due {
            (self.is_new, self.reported_at) = (false, Some(now));
        }
        is_due
    }
}

impl<R: Reporter> CallTable<R> {
    /// Applies a request or a notification of the server.
    pub(super) fn on_server_sign(&mut self, channel: &Channel, message: &Message) {
        match (&message.method[..], &message.id) {
            (b"notifications/progress", None) if self.progressed.len() < MAX_OPEN_CALLS => {
                self.progressed
                    .extend(message.progress_token.as_ref().map(|token| (channel.scope, hash_id(token))));
            }
            (b"notifications/cancelled", None) => {
                if let Some(id) = &message.cancelled_id {
                    self.end_question(channel.scope, id, |progress| progress.has_lapsed = true);
                }
            }
            (method, Some(id)) if QUESTIONS.contains(&method) => {
                let exchange = Link::Exchange(channel.exchange);
                let mut serials = self.find_all(exchange, exchange);
                if serials.is_empty() {
                    let scope = channel.scope;
                    serials =
                        self.find_all(Link::Request(scope, 0, 0), Link::Request(scope, u64::MAX, u64::MAX));
                }

                for serial in serials {
                    let Some(Call { progress, .. }) = self.calls.get_mut(&serial) else { continue };
                    if progress.questions.len() < MAX_QUESTIONS {
                        progress.questions.push(hash_id(id));
                    }
                }
            }
            _ => {}
        }
    }

    /// Applies the client's answer to a request of the server.
    pub(super) fn on_client_answer(&mut self, channel: &Channel, id: &RequestId) {
        self.end_question(channel.scope, id, |progress| progress.is_new = true);
    }

    fn end_question(&mut self, scope: Scope, id: &RequestId, change: impl Fn(&mut CallProgress)) {
        let id = hash_id(id);
        for call in self.calls.values_mut().filter(|call| durable(call.scope) == durable(scope)) {
            if let Some(at) = call.progress.questions.iter().position(|question| *question == id) {
                call.progress.questions.swap_remove(at);
                change(&mut call.progress);
            }
        }
    }

    /// Assigns the signs since the last tick to their calls.
    pub(super) fn collect_progress(&mut self) {
        let progressed = std::mem::take(&mut self.progressed);
        for Call { scope, progress, .. } in self.calls.values_mut() {
            progress.is_new |= !progress.questions.is_empty()
                || progress.token.is_some_and(|token| progressed.contains(&(*scope, token)));
        }
    }
}
