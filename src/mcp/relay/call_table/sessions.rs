//! Assigns calls to sessions, remembers the client of each, and counts the open sessions of a proxy.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Instant;

use super::{CallTable, Channel, Notice, Peer, RUNNING_INTERVAL, Reporter, Scope, TOOL_CALL};
use crate::base::event::tool_calls::SESSION_PAUSE;
use crate::mcp::relay::scanner::Message;

/// Maximum number of sessions whose client is remembered.
pub(super) const MAX_SESSIONS: usize = 4096;

/// An inferred session ends early once this many other callers have followed its latest call.
const MAX_CALLERS: usize = 16_384;

/// The session of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CallSession {
    /// The hash of the protocol's id.
    Stated(u64),
    /// The calls to a stdio server after its handshake with this number.
    Pipe(u64),
    /// The calls of one client, user and address until a pause. It has the serial number of the first.
    Inferred(u64),
}

/// The number and the latest call of each caller's session. The earlier half is dropped when the recent one is full.
#[derive(Debug, Default)]
pub(super) struct InferredSessions {
    key: RandomState,
    recent: HashMap<u64, (u64, Instant)>,
    earlier: HashMap<u64, (u64, Instant)>,
}

impl InferredSessions {
    /// Returns the number of a caller's session, which is `serial` if its call begins one.
    fn add_call(&mut self, caller: u64, serial: u64, now: Instant) -> u64 {
        let known = self.recent.remove(&caller).or_else(|| self.earlier.remove(&caller));
        let number =
            known.filter(|(_, last)| now < *last + SESSION_PAUSE).map_or(serial, |(number, _)| number);
        if self.recent.len() >= MAX_CALLERS {
            self.earlier = std::mem::take(&mut self.recent);
        }
        self.recent.insert(caller, (number, now));
        number
    }
}

/// A session, or the exchange that opens one.
#[derive(Debug)]
pub(super) struct Session {
    /// The number of the exchange that has introduced it.
    pub exchange: u64,
    pub peer: Peer,
    /// The time of its latest message; `None` for mcpp's own probes, which do not count.
    pub last_seen: Option<Instant>,
}

impl<R: Reporter> CallTable<R> {
    /// The session of a request that is being opened.
    pub(super) fn session_of(
        &mut self,
        channel: &Channel,
        peer: &Peer,
        message: &Message,
        now: Instant,
    ) -> Option<CallSession> {
        match channel.scope {
            Scope::Session(hash) => Some(CallSession::Stated(hash)),
            Scope::Process => Some(CallSession::Pipe(self.handshakes)),
            Scope::Exchange(_) if message.method == TOOL_CALL.as_bytes() => {
                // Before the stateless revision, a call does not name its client, and only its program tells it apart.
                let caller = (&peer.client, channel.agent, &channel.user, channel.address);
                let caller = self.inferred.key.hash_one(caller);
                Some(CallSession::Inferred(self.inferred.add_call(caller, self.last_serial + 1, now)))
            }
            Scope::Exchange(_) => None,
        }
    }

    pub(super) fn remember(&mut self, scope: Scope, session: Session) {
        if self.sessions.len() >= MAX_SESSIONS
            && let Some((&oldest, _)) =
                self.sessions.iter().min_by_key(|(_, one)| (one.last_seen, one.exchange))
        {
            self.sessions.remove(&oldest);
        }
        self.sessions.insert(scope, session);
    }

    /// Reports the number of open sessions when it changes, and repeats it for readers of the recent log.
    pub(super) fn count_sessions(&mut self, now: Instant) {
        // Most clients never close their sessions.
        let is_open = |(scope, one): &(&Scope, &Session)| {
            matches!(scope, Scope::Session(_)) && one.last_seen.is_some_and(|seen| now < seen + SESSION_PAUSE)
        };
        let open = self.sessions.iter().filter(is_open).count();
        let is_known = match self.reported_sessions {
            Some((count, at)) => count == open && now < at + RUNNING_INTERVAL,
            None => open == 0,
        };
        if !is_known {
            self.reported_sessions = (open > 0).then_some((open, now));
            self.reporter.notify(Notice::Sessions(open));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inferred_session_ends_with_a_pause_and_their_number_is_bounded() {
        let (mut sessions, start) = (InferredSessions::default(), Instant::now());
        let minute = SESSION_PAUSE / 30;
        let numbers = [0, 29, 58, 88].map(|at| sessions.add_call(7, u64::from(at), start + minute * at));
        assert_eq!(numbers, [0, 0, 0, 88]);

        for caller in 100..100 + 3 * MAX_CALLERS as u64 {
            sessions.add_call(caller, caller, start + minute * 88);
            assert_eq!(sessions.add_call(7, caller, start + minute * 88), 88);
        }
        assert!(sessions.recent.len() + sessions.earlier.len() <= 2 * MAX_CALLERS);
    }
}
