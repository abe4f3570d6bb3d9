//! The status of a run's followed containers, and of the terminal that displays it.
//!
//! * Sources update it per batch or per change, never per line.
//! * The notice queue is bounded and drops the oldest entries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

use super::Counter;

/// Capacity of the notice queue.
const MAX_NOTICES: usize = 256;

/// A change that is reported to the user while following.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowNotice {
    /// mcpp started following a deployment.
    Joined(String),
    /// The labels of a pod have stopped matching the selection.
    Left(String),
    /// A deployment exited, with its exit code if known.
    Exited(String, Option<i64>),
    /// A stopped deployment restarted.
    StartedAgain(String),
    /// A deployment was renamed: old name, new name.
    Renamed(String, String),
    /// A deployment was removed.
    Removed(String),
    /// The container engine became unreachable.
    EngineLost(String),
    /// The container engine is reachable again.
    EngineBack,
    /// The API server of a cluster answers again.
    ClusterBack,
}

impl fmt::Display for FollowNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FollowNotice::Joined(name) => write!(f, "{name} joined"),
            FollowNotice::Left(name) => write!(f, "{name} left the selection"),
            FollowNotice::Exited(name, None) => write!(f, "{name} exited"),
            FollowNotice::Exited(name, Some(code)) => write!(f, "{name} exited with code {code}"),
            FollowNotice::StartedAgain(name) => write!(f, "{name} started again"),
            FollowNotice::Renamed(old, new) => write!(f, "{old} was renamed to {new}"),
            FollowNotice::Removed(name) => write!(f, "{name} was removed"),
            FollowNotice::EngineLost(why) => write!(f, "the container engine is unreachable: {why}"),
            FollowNotice::EngineBack => f.write_str("the container engine is back"),
            FollowNotice::ClusterBack => f.write_str("the cluster is back"),
        }
    }
}

/// Counters and pending notices for followed containers.
#[derive(Debug, Default)]
pub struct FollowStatus {
    /// Deployments currently being followed.
    pub deployments: Counter,
    /// How often following one has begun.
    pub starts: Counter,
    /// Times that a container switched between the API reader and the file reader.
    pub reader_changes: Counter,
    /// Reconnections to the container engine.
    pub reconnects: Counter,
    state: Mutex<FollowState>,
}

#[derive(Debug, Default)]
struct FollowState {
    notices: VecDeque<FollowNotice>,
    last: Option<(String, Instant)>,
    /// By the name of the source.
    pods: BTreeMap<String, BTreeSet<String>>,
}

/// The state of the terminal. Writers must hold its lock.
#[derive(Debug)]
pub struct Terminal {
    /// Whether a status line is shown. It has no newline, is redrawn in place, and is cleared before other output.
    pub has_status_line: bool,
    /// Whether regular output has been written.
    pub used: bool,
    /// Whether the status line is a progress bar, which no other status line may replace.
    pub bar: bool,
    /// When a sink last wrote output.
    pub written: Option<Instant>,
}

static TERMINAL: Mutex<Terminal> =
    Mutex::new(Terminal { has_status_line: false, used: false, bar: false, written: None });

/// Locks the terminal without clearing the status line.
pub fn lock_terminal() -> MutexGuard<'static, Terminal> {
    TERMINAL.lock().unwrap_or_else(|e| e.into_inner())
}

/// Locks the terminal for regular output and clears the status line.
pub fn lock_terminal_for_output() -> MutexGuard<'static, Terminal> {
    let mut terminal = clear_status_line();
    terminal.used = true;
    terminal.written = Some(Instant::now());
    terminal
}

/// Locks the terminal for messages of mcpp itself: clears the status line, which may be drawn again below them.
pub fn clear_status_line() -> MutexGuard<'static, Terminal> {
    let mut terminal = lock_terminal();
    if std::mem::take(&mut terminal.has_status_line) {
        eprint!("\r\x1b[K");
    }
    terminal
}

impl FollowStatus {
    fn lock(&self) -> MutexGuard<'_, FollowState> {
        self.state.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Records the uids of the pods whose files a source reads.
    pub fn set_pods(&self, source: &str, uids: BTreeSet<String>) {
        self.lock().pods.insert(source.to_owned(), uids);
    }

    /// The latest uids of each source that calls [`FollowStatus::set_pods`].
    pub fn pods(&self) -> Vec<BTreeSet<String>> {
        self.lock().pods.values().cloned().collect()
    }

    /// Queues a notice.
    pub fn push_notice(&self, note: FollowNotice) {
        let notes = &mut self.lock().notices;
        if notes.len() == MAX_NOTICES {
            notes.pop_front();
        }
        notes.push_back(note);
    }

    /// Removes and returns the pending notices, oldest first.
    pub fn take_notices(&self) -> Vec<FollowNotice> {
        self.lock().notices.drain(..).collect()
    }

    /// Records that lines of a deployment were just read.
    pub fn record_read(&self, name: &str) {
        let mut state = self.lock();
        let mut known = state.last.take().map(|(known, _)| known).unwrap_or_default();
        name.clone_into(&mut known);
        state.last = Some((known, Instant::now()));
    }

    /// The deployment whose lines were read last, and when.
    pub fn last_read(&self) -> Option<(String, Instant)> {
        self.lock().last.clone()
    }
}
