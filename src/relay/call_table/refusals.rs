//! Calls that the server refuses before any tool runs: with a redirect, for their credentials, or for their session.
//!
//! * A refused call waits for its client to repeat it, and then only the repetition counts. Otherwise it is a failure.
//! * A stranger cannot create a tool label. A refused call counts under its tool's name only if the server has
//!   accepted a call of that tool. Otherwise it counts without a name if its session is lost, and else not at all.

use std::hash::BuildHasher as _;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use rustc_hash::FxBuildHasher;
use xxhash_rust::xxh3::xxh3_64;

use super::{Call, CallEnd, CallTable, Link, Reporter, Scope, durable, outcome};
use crate::event::ErrorClass;
use crate::relay::scanner::Answer;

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
    time: Instant,
    /// The latest exchange at that time. A session of a later one is new.
    last_exchange: u64,
}

/// Whether an answer with the call's id asks the client to repeat the call.
pub(super) fn is_refusal(status: Option<StatusCode>, answer: &Answer) -> bool {
    matches!(status, Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN))
        || answer.code.is_some_and(|code| CORRECTABLE.contains(&code))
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

    pub(super) fn await_repetition(
        &mut self,
        serial: u64,
        status: Option<StatusCode>,
        answer: Option<&Answer>,
        now: Instant,
    ) {
        let answer = answer.cloned().map(Box::new);
        let refusal = Refusal { status, answer, time: now, last_exchange: self.last_exchange };
        self.relink(serial, |call| {
            (call.request, call.carrier) = (None, Some(repetition_link(call)));
            (call.refusal, call.deadline) = (Some(refusal), now + REPETITION_TIMEOUT);
        });
    }

    /// Withdraws the latest refused call of the same tool and address, if `new` repeats it: with its id, in a session
    /// that was opened since, or after a request for a correction.
    pub(super) fn withdraw_repeated(&mut self, new: &Call) {
        let link = repetition_link(new);
        let session_start = self.sessions.get(&new.scope).map(|session| session.exchange);
        let is_repeated = |serial: &u64| {
            let old = &self.calls[serial];
            old.refusal.as_ref().is_some_and(|refusal| {
                let code = refusal.answer.as_ref().and_then(|answer| answer.code);
                old.id == new.id && durable(old.scope) == durable(new.scope)
                    || old.scope != new.scope && session_start > Some(refusal.last_exchange)
                    || code.is_some_and(|code| CORRECTABLE.contains(&code))
            })
        };
        // A client repeats a call before it makes many others, and a flood of refusals must not cost more.
        let repeated = self.find(link, link).rev().take(64).find(is_repeated);
        repeated.into_iter().for_each(|serial| self.withdraw(serial));
    }

    /// Ends a refused call that was not repeated.
    pub(super) fn end_refused(&mut self, serial: u64) {
        let Some(call) = self.calls.get_mut(&serial) else { return };
        let Some(Refusal { status, answer, time, .. }) = call.refusal.take() else { return };
        let has_lost_session = matches!(call.scope, Scope::Session(_))
            && matches!(status, Some(StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND));
        let may_be_stranger = answer.is_none() || status == Some(StatusCode::UNAUTHORIZED);
        if call.is_tool_call()
            && may_be_stranger
            && !self.known_tools.contains(&xxh3_64(call.tool.as_bytes()))
        {
            if !has_lost_session {
                return self.withdraw(serial);
            }
            call.tool = Box::default();
        }
        let answered = answer.as_deref().map(outcome).unwrap_or_default();
        let end = CallEnd { error: Some(ErrorClass::Protocol), status, ..answered };
        self.end(serial, end, Some(time));
    }
}
