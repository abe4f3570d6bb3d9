//! Remembers the client of each session, and counts the open sessions of a proxy.

use std::time::{Duration, Instant};

use super::{CallTable, Notice, Peer, RUNNING_INTERVAL, Reporter, Scope};

/// Maximum number of sessions whose client is remembered.
pub(super) const MAX_SESSIONS: usize = 4096;

/// Most clients never close their sessions, so one counts as closed after this time without a message.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1800);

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
        let is_open = |(scope, one): &(&Scope, &Session)| {
            matches!(scope, Scope::Session(_)) && one.last_seen.is_some_and(|seen| now < seen + IDLE_TIMEOUT)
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
