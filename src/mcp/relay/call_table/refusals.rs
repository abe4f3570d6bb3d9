//! Calls that the server refuses before any tool runs: with a redirect, for their credentials, or for their session.
//!
//! * A refused call waits for its client to repeat it, and then only the repetition counts. Otherwise it is a failure.
//! * If the repetition gets the same refusal, the first has kept its client out too.
//! * A request outside a session, which a server with sessions refuses for that, is a health checker's and does not count.
//! * A stranger cannot create a tool label. A refused call counts under its tool's name only if the server has
//!   accepted a call of that tool. Otherwise it counts without a name if its session is lost, and else not at all.

use std::hash::BuildHasher as _;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use rustc_hash::FxBuildHasher;
use xxhash_rust::xxh3::xxh3_64;

use super::{Call, CallEnd, CallEvent, CallTable, Channel, Link, Reporter, Scope, durable, outcome};
use crate::base::event::ErrorClass;
use crate::base::event::error_class::is_about_session;
use crate::mcp::calls::conversation::INITIALIZED;
use crate::mcp::relay::scanner::Answer;

/// The time in which a client follows a redirect, renews its token or opens a new session.
const REPETITION_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of tools that are remembered as accepted.
const MAX_KNOWN_TOOLS: usize = 4096;

/// The codes after which a client corrects its request: a header that contradicts the body, and an unsupported revision.
const CORRECTABLE: [i64; 2] = [-32020, -32022];

/// The response to a refused call.
#[derive(Debug)]
pub(super) struct Refusal {
    status: Option<StatusCode>,
    /// The JSON-RPC error, if it has the call's id.
    answer: Option<Box<Answer>>,
    /// The words of the response otherwise.
    text: Box<[u8]>,
    time: Instant,
    /// The latest exchange at that time. A session of a later one is new.
    last_exchange: u64,
}

/// Whether an answer with the call's id asks the client to repeat the call.
pub(super) fn is_refusal(status: Option<StatusCode>, answer: &Answer) -> bool {
    matches!(status, Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN))
        || answer.code.is_some_and(|code| CORRECTABLE.contains(&code))
}

/// Whether a refusal is more than the first step of OAuth, a redirect, or the answer to mcpp's probe.
fn keeps_out(call: &Call, status: Option<StatusCode>) -> bool {
    let is_challenge = status == Some(StatusCode::UNAUTHORIZED) && call.credentials == 0;
    !is_challenge && !call.is_probe && !status.is_some_and(|status| status.is_redirection())
}

fn repetition_link(call: &Call) -> Link {
    Link::Repetition(FxBuildHasher.hash_one((call.address, &call.method, &call.tool)))
}

impl<R: Reporter> CallTable<R> {
    /// Remembers that the server has accepted a call of this tool.
    pub(super) fn learn_tool(&mut self, serial: u64) {
        if self.known_tools.len() < MAX_KNOWN_TOOLS {
            self.known_tools.insert(xxh3_64(self.calls[&serial].tool.as_bytes()));
        }
    }

    /// Whether a request has failed only because it has no session. Work counts until the server has opened a session,
    /// because its clients may have connected when it had none.
    pub(super) fn is_outside_session(&self, call: &Call, status: Option<StatusCode>, text: &[u8]) -> bool {
        let lacks_session = matches!(call.scope, Scope::Exchange(_))
            && !matches!(&*call.method, "initialize" | INITIALIZED)
            && !call.has_stateless_revision();
        let is_refused = status
            .is_some_and(|status| status.is_client_error() && !matches!(status.as_u16(), 401 | 403 | 429));

        match self.has_sessions {
            _ if !lacks_session => false,
            Some(true) => is_refused || !call.is_work() || is_about_session(text),
            Some(false) => false,
            None => !call.is_work() && (is_refused || is_about_session(text)),
        }
    }

    pub(super) fn await_repetition(
        &mut self,
        serial: u64,
        channel: &Channel,
        answer: Option<&Answer>,
        now: Instant,
    ) {
        let status = channel.status;
        let earlier = self.calls.get_mut(&serial).and_then(|call| call.earlier.take());
        if let Some(earlier) =
            earlier.filter(|call| call.refusal.as_ref().is_some_and(|one| one.status == status))
        {
            self.end_repeated(*earlier, status, now);
        }

        let answer = answer.cloned().map(Box::new);
        let text = channel.error_text.clone();
        let refusal = Refusal { status, answer, text, time: now, last_exchange: self.last_exchange };
        self.relink(serial, |call| {
            (call.request, call.carrier) = (None, Some(repetition_link(call)));
            (call.refusal, call.deadline) = (Some(refusal), now + REPETITION_TIMEOUT);
        });
    }

    /// Reports a call whose repetition was refused too. A tool call counts only once, with its last attempt.
    fn end_repeated(&mut self, call: Call, status: Option<StatusCode>, now: Instant) {
        if call.is_tool_call() {
            let text = call.refusal.as_ref().map_or(&[][..], |refusal| &refusal.text);
            return self.report_uncounted(&call, status, text);
        }

        let serial = call.serial;
        self.insert(call);
        self.end_refused(serial, now);
    }

    fn report_uncounted(&mut self, call: &Call, status: Option<StatusCode>, text: &[u8]) {
        if keeps_out(call, status) && !self.is_outside_session(call, status, text) {
            self.reporter.report(call, CallEvent::Refused(status, text));
        }
    }

    /// Withdraws and returns the latest refused call of the same tool and address, if `new` repeats it: with its id, in a session
    /// that was opened since, or after a request for a correction.
    pub(super) fn withdraw_repeated(&mut self, new: &Call) -> Option<Call> {
        let link = repetition_link(new);
        let session_start = self.sessions.get(&new.scope).map(|session| session.exchange);
        let is_repeated = |serial: &u64| {
            let old = &self.calls[serial];
            // Clients may share an address, and only a redirect makes one drop its credentials.
            let is_same_client = |refusal: &&Refusal| {
                new.credentials != 0
                    || old.credentials == 0
                    || refusal.status.is_some_and(|status| status.is_redirection())
            };
            old.refusal.as_ref().filter(is_same_client).is_some_and(|refusal| {
                let code = refusal.answer.as_ref().and_then(|answer| answer.code);
                old.id == new.id && durable(old.scope) == durable(new.scope)
                    || old.scope != new.scope && session_start > Some(refusal.last_exchange)
                    || code.is_some_and(|code| CORRECTABLE.contains(&code))
            })
        };
        // A client repeats a call before it makes many others, and a flood of refusals must not cost more.
        let repeated = self.find(link, link).rev().take(64).find(is_repeated);
        self.take_withdrawn(repeated?)
    }

    /// Ends a refused call that was not repeated.
    pub(super) fn end_refused(&mut self, serial: u64, now: Instant) {
        let Some(call) = self.calls.get_mut(&serial) else { return };
        let Some(Refusal { status, answer, text, time, .. }) = call.refusal.take() else { return };
        let has_lost_session = matches!(call.scope, Scope::Session(_))
            && matches!(status, Some(StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND));
        let may_be_stranger = answer.is_none() || status == Some(StatusCode::UNAUTHORIZED);
        if call.is_tool_call()
            && may_be_stranger
            && !self.known_tools.contains(&xxh3_64(call.tool.as_bytes()))
        {
            if !has_lost_session {
                let Some(call) = self.take_withdrawn(serial) else { return };
                return self.report_uncounted(&call, status, &text);
            }
            call.tool = Box::default();
        }
        let is_locked_out = keeps_out(call, status) && (call.is_work() || call.is_handshake());
        let answered = answer.as_deref().map_or(CallEnd { text: &text, ..CallEnd::default() }, outcome);
        let delay = Some(now.saturating_duration_since(time));
        let end = CallEnd { error: Some(ErrorClass::Protocol), status, is_locked_out, delay, ..answered };
        self.end(serial, end, Some(time));
    }
}
