//! Decides when a request or an exit shows that the server does not start, or that a client does not connect.
//!
//! The handshake is `initialize` and `tools/list`. Each failed start has one problem.

use std::sync::Arc;
use std::time::Instant;

use hyper::StatusCode;

use super::{Call, CallEnd, CallTable, Notice, Reporter, Scope, label};
use crate::base::event::ErrorClass;
use crate::base::event::error_class::{INVALID_PARAMS, METHOD_NOT_FOUND};
use crate::mcp::calls::conversation::INITIALIZED;
use crate::mcp::calls::conversation::starts::ProblemKind;
use crate::mcp::relay::scanner::Message;

/// The end of the server's process.
#[derive(Clone, Copy, Debug)]
pub struct ServerExit<'a> {
    /// Its exit code.
    pub code: u8,
    /// The end of its stderr, unmasked.
    pub stderr: &'a [u8],
    /// Whether a signal has asked it to stop.
    pub is_requested: bool,
    /// Whether the client has closed its input.
    pub has_client_left: bool,
}

/// The request with which a client asks whether a server needs no handshake.
pub(super) const DISCOVER: &str = "server/discover";

/// JSON-RPC's code for a server that has understood a request, and broken.
const INTERNAL_ERROR: i64 = -32603;

/// What the client has asked so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Opening {
    Silent,
    /// Only [`DISCOVER`]. Some older servers exit on that, and the client then starts them again.
    Discovering,
    Begun,
}

impl Opening {
    pub(super) fn after(self, request: &Call) -> Opening {
        if self != Opening::Begun && request.method == DISCOVER {
            Opening::Discovering
        } else {
            Opening::Begun
        }
    }
}

impl Call {
    /// Whether this is an older server's reaction to [`DISCOVER`], after which a client sends `initialize`.
    pub(super) fn leads_to_handshake(&self, end: &CallEnd<'_>, speaks_stateless: bool) -> bool {
        let has_exited = end.error == Some(ErrorClass::Lost) && self.scope == Scope::Process;
        let is_refused = end
            .status
            .is_some_and(|status| status.is_client_error() && !matches!(status.as_u16(), 401 | 403 | 429));
        let has_error = match end.code {
            None | Some(INTERNAL_ERROR) => false,
            Some(METHOD_NOT_FOUND | INVALID_PARAMS) => true,
            // The SDKs have no common code for it.
            Some(_) => !speaks_stateless && end.status.is_none_or(|status| status.is_success()),
        };
        self.method == DISCOVER && (has_exited || is_refused || has_error)
    }

    /// The revision in the answer to `initialize`, if it is newer than the requested one. A client asks for the newest that it knows.
    pub fn newer_revision(&self, answer: &Message) -> Option<Arc<str>> {
        if self.method != "initialize" {
            return None;
        }
        let requested = self.peer.version.as_ref()?;
        label(&answer.version).filter(|chosen| chosen > requested)
    }

    /// Whether it is a request without which a client offers no tool.
    pub fn is_handshake(&self) -> bool {
        matches!(&*self.method, "initialize" | INITIALIZED | "tools/list")
    }
}

impl<R: Reporter> CallTable<R> {
    /// Applies the exit of the server, and reports it if it has kept the server from serving.
    pub fn on_server_exit(&mut self, exit: ServerExit<'_>, now: Instant) {
        let is_awaited = self.calls.values().any(Call::is_handshake);
        let is_unexpected = exit.code != 0 || !exit.has_client_left;
        let has_failed = if self.has_answered {
            (is_awaited || !self.has_passed_greeting) && is_unexpected
        } else {
            is_awaited || is_unexpected
        };
        if has_failed && self.opening == Opening::Discovering {
            self.reporter.notify(Notice::ExitedOnDiscovery(exit));
        } else if has_failed && !exit.is_requested {
            self.has_reported_exit = true;
            self.reporter.notify(Notice::Exited(exit));
        }

        // A server ends in good order when its client closes the input, even with open calls.
        if !is_unexpected {
            for call in self.calls.values_mut().filter(|call| call.is_work()) {
                call.left_at = Some(now);
            }
        }
    }

    /// The problem that the end of a request shows.
    pub(super) fn problem_of(&self, call: &Call, end: &CallEnd<'_>) -> Option<ProblemKind> {
        let error = end.error.filter(|_| call.is_handshake() && !self.has_reported_exit)?;
        let status = end.status.unwrap_or_default();
        Some(match error {
            _ if end.code == Some(METHOD_NOT_FOUND) && &*call.method == "tools/list" => return None,
            _ if status == StatusCode::UNAUTHORIZED && call.credentials == 0 => ProblemKind::Challenge,
            _ if status == StatusCode::UNAUTHORIZED => ProblemKind::Credentials,
            _ if status == StatusCode::FORBIDDEN && call.credentials != 0 => ProblemKind::Credentials,
            _ if !status.is_success() || error.is_callers_fault() => ProblemKind::Refused,
            ErrorClass::Lost if call.scope != Scope::Process && end.status.is_none() => {
                ProblemKind::Unreachable
            }
            ErrorClass::Cancelled if call.scope != Scope::Process && !call.is_announced => {
                ProblemKind::Handshake
            }
            // A client that quits leaves requests open, and a long wait is reported already.
            ErrorClass::Lost | ErrorClass::Cancelled if self.has_answered || call.is_announced => {
                return None;
            }
            _ => ProblemKind::Handshake,
        })
    }
}
