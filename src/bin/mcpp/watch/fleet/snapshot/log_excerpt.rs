//! The log of the selected server: the lines around the start of its trouble, and the latest ones.
//!
//! However much the server logs, both parts are retained. The lines between them are only counted.

use std::collections::VecDeque;
use std::sync::MutexGuard;

use super::log_line::{LineKind, LogFollower, LogLine, LogStore, text_of};
use mcpp::base::event::{Batch, Event, Nanos};
use mcpp::containers::deployment::log_target;
use mcpp::containers::discovery::EngineChoice;
use mcpp::read::{LogRequest, backend_source};

/// Lines retained before the trouble, after its start, and at the end of the log.
pub(crate) const PART_LINES: usize = 2_000;

/// The part of a log to read.
#[derive(Clone, Debug)]
pub(crate) struct ExcerptRange {
    /// Id of the container.
    pub(crate) id: String,
    pub(crate) since: Nanos,
    /// Start of the trouble, if there is any.
    pub(crate) trouble: Option<Nanos>,
}

/// Identifies and orders lines: their time, then their arrival.
pub(crate) type LineKey = (Nanos, u64);

/// A bounded part of a log, in time order.
#[derive(Default)]
pub(crate) struct LogExcerpt {
    /// Id of the container.
    id: String,
    pub(crate) trouble: Option<Nanos>,
    /// The lines that have left `latest` and precede the trouble.
    before: VecDeque<(LineKey, LogLine)>,
    /// The first lines of the trouble that have left `latest`, then a note about the omitted ones.
    after: Vec<(LineKey, LogLine)>,
    latest: VecDeque<(LineKey, LogLine)>,
    received: u64,
    omitted: u64,
}

impl LogExcerpt {
    pub(crate) fn new(trouble: Option<Nanos>) -> LogExcerpt {
        LogExcerpt { trouble, ..LogExcerpt::default() }
    }

    /// The retained lines, oldest first.
    pub(crate) fn lines(&self) -> Vec<&(LineKey, LogLine)> {
        self.before.iter().chain(&self.after).chain(&self.latest).collect()
    }

    fn retire(&mut self, (key, line): (LineKey, LogLine)) {
        if self.trouble.is_none_or(|trouble| line.time < trouble) {
            self.before.insert(self.before.partition_point(|(other, _)| *other < key), (key, line));
            self.before.drain(..self.before.len().saturating_sub(PART_LINES));
        } else if self.after.len() < PART_LINES {
            self.after.insert(self.after.partition_point(|(other, _)| *other < key), (key, line));
        } else {
            self.omitted += 1;
            let text = format!("{} lines omitted; mcpp logs shows them", self.omitted);
            self.after.truncate(PART_LINES);
            self.after.push((key, LogLine { text, level: None, kind: LineKind::Lifecycle, ..line }));
        }
    }
}

impl LogStore for LogExcerpt {
    /// A container's id and lines.
    type Update = (String, Vec<LogLine>);

    fn extract(batch: &Batch) -> (String, Vec<LogLine>) {
        let mut all = Vec::new();
        for event in batch.alive().map(|index| Event { batch, index }) {
            let text = text_of(&event);
            let mut lines = text.lines().map(|line| LogLine::new(&event, line));
            all.extend(lines.next());
            all.extend(lines.map(|line| LogLine { kind: LineKind::Continuation, ..line }));
        }
        (batch.partition.origin.origin.container.clone().unwrap_or_default(), all)
    }

    fn add(&mut self, (id, mut lines): (String, Vec<LogLine>)) {
        // Lines have no container name, so the exit of a proxy would look like the server's.
        lines.retain(|line| line.kind != LineKind::Lifecycle || id == self.id);
        for line in lines {
            self.received += 1;
            let key = (line.time, self.received);
            self.latest.insert(self.latest.partition_point(|(other, _)| *other < key), (key, line));
            if self.latest.len() > PART_LINES
                && let Some(oldest) = self.latest.pop_front()
            {
                self.retire(oldest);
            }
        }
    }
}

/// Follows one container's log until dropped.
pub(crate) struct ExcerptReader {
    range: ExcerptRange,
    follower: LogFollower<LogExcerpt>,
}

impl ExcerptReader {
    pub(crate) fn start(engine: &EngineChoice, range: ExcerptRange) -> Option<ExcerptReader> {
        let store = LogExcerpt { id: range.id.clone(), ..LogExcerpt::new(range.trouble) };
        let settings = serde_json::json!({ "targets": [log_target(&range.id)], "events": true });
        let request = LogRequest::new("dashboard", backend_source(engine, Some(range.since), settings));
        let follower = LogFollower::start(store, request, None, None).ok()?;
        Some(ExcerptReader { range, follower })
    }

    /// Whether this reader has the lines of `range`. It outlasts the trouble, so that a recovery keeps the view.
    pub(crate) fn serves(&self, range: &ExcerptRange) -> bool {
        let own = &self.range;
        let has_recovered = own.trouble.is_some() && range.trouble.is_none();
        own.id == range.id && (has_recovered || own.trouble == range.trouble && own.since <= range.since)
    }

    /// Locks the excerpt, unless it belongs to another container.
    pub(crate) fn lock_for(&self, id: &str) -> Option<MutexGuard<'_, LogExcerpt>> {
        (self.range.id == id).then(|| self.follower.lock())
    }
}
