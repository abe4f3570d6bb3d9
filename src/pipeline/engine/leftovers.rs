//! What a run has not delivered at its end, and where that is.

use std::fmt;
use std::path::{Path, PathBuf};

use super::RunOutcome;
use crate::base::telemetry::account::Loss;
use crate::base::text::human;
use crate::base::wording::count;
use crate::pipeline::sources::shared::last_read::{UnreadLog, UnreadText};

/// Further logs are summed up.
const MAX_NAMED_LOGS: usize = 10;

/// One part of the data that a run leaves behind.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each variant explains its fields")]
pub enum Leftover {
    /// Events that a sink has neither confirmed nor spooled. If positions are saved, the next run reads them again.
    Undelivered { sink: String, events: u64 },
    /// The same from a pipeline that a reload has replaced, and whose source cannot be read again.
    LostInReload { sink: String, events: u64 },
    /// Events in a sink's spool, which is the directory `dir`.
    Spooled { sink: String, events: u64, dir: PathBuf },
    /// The same for a sink or a pipeline that was renamed or removed.
    Orphaned { sink: String, events: u64, dir: PathBuf },
    /// Events that an aggregator has emitted and no sink has taken. A checkpoint keeps them.
    Queued { events: u64 },
    /// Records that unread lines may continue.
    Held { records: u64 },
    /// The text after a log's position.
    Unread(UnreadLog),
    /// Sources that still had input when their time was up.
    BusySources,
    /// A source that could not read at the stop, with the cause.
    FailingSource { source: String, reason: String },
    /// Events that no later run can replay.
    DeadLetters { events: u64 },
    /// Events that a full spool has dropped.
    Dropped { sink: String, events: u64 },
    /// Records that were lost during the run.
    Lost(Loss),
}

impl Leftover {
    /// One for each log, but few enough for a message.
    pub(super) fn from_logs(mut logs: Vec<UnreadLog>) -> impl Iterator<Item = Leftover> {
        if logs.len() > MAX_NAMED_LOGS {
            let further = logs.split_off(MAX_NAMED_LOGS);
            let lines = further.iter().map(|log| match log.rest {
                UnreadText::Lines(lines) => Some(lines),
                UnreadText::Bytes(_) | UnreadText::Unknown => None,
            });
            let rest = lines.sum::<Option<u64>>().map_or(UnreadText::Unknown, UnreadText::Lines);
            logs.push(UnreadLog { name: count(further.len() as u64, "more log"), rest });
        }
        logs.into_iter().map(Leftover::Unread)
    }
}

/// What the pipelines before a reload have left, and their successors do not report.
#[derive(Debug, Default)]
pub struct ReloadLeftovers(Vec<Leftover>);

impl ReloadLeftovers {
    /// Adds those of a run that a reload has ended.
    pub fn add(&mut self, outcome: &RunOutcome) {
        for left in &outcome.leftovers {
            match left {
                Leftover::Undelivered { sink, events } if !outcome.can_replay => {
                    self.0.push(Leftover::LostInReload { sink: sink.clone(), events: *events });
                }
                Leftover::Spooled { sink, events, dir } | Leftover::Orphaned { sink, events, dir } => {
                    self.0.push(Leftover::Orphaned { sink: sink.clone(), events: *events, dir: dir.clone() });
                }
                _ => {}
            }
        }
    }

    /// Forgets the spools in the directory of a pipeline that starts.
    pub fn hand_over(&mut self, home: &Path) {
        self.0.retain(|left| !matches!(left, Leftover::Orphaned { dir, .. } if dir.starts_with(home)));
    }

    /// Whether no later run can deliver some of them.
    pub fn has_lost_events(&self) -> bool {
        self.0.iter().any(|left| matches!(left, Leftover::LostInReload { .. }))
    }

    /// All of them, oldest first.
    pub fn as_slice(&self) -> &[Leftover] {
        &self.0
    }
}

/// A phrase that follows "stopped with". Counts have no separators, because scripts read them.
impl fmt::Display for Leftover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plain = |number: &u64, noun: &str| count(*number, noun).replace(',', "");
        match self {
            Leftover::Undelivered { sink, events } => {
                write!(f, "{} not delivered to sink {sink}", plain(events, "event"))
            }
            Leftover::LostInReload { sink, events } => {
                write!(f, "{} not delivered to sink {sink}, before a reload", plain(events, "event"))
            }
            Leftover::Spooled { sink, events, dir } => {
                write!(f, "{} of sink {sink} in the spool {}", plain(events, "event"), dir.display())
            }
            Leftover::Orphaned { sink, events, dir } => {
                let events = plain(events, "event");
                write!(
                    f,
                    "{events} of sink {sink} in the spool {}, which waits for its old name",
                    dir.display()
                )
            }
            Leftover::Queued { events } => write!(f, "{} not delivered", plain(events, "aggregated event")),
            Leftover::Held { records } => {
                write!(f, "{} in the checkpoint", plain(records, "unfinished record"))
            }
            Leftover::Unread(UnreadLog { name, rest }) => match rest {
                UnreadText::Lines(lines) => write!(f, "{} not read from {name}", plain(lines, "line")),
                UnreadText::Bytes(bytes) => write!(f, "{} not read from {name}", human::bytes(*bytes)),
                UnreadText::Unknown => write!(f, "an unknown rest not read from {name}"),
            },
            Leftover::Dropped { sink, events } => {
                write!(f, "{} dropped by the full spool of sink {sink}", plain(events, "event"))
            }
            Leftover::Lost(loss) => write!(f, "a loss ({loss})"),
            Leftover::BusySources => f.write_str("sources that were still busy, and may have further lines"),
            Leftover::FailingSource { source, reason } => {
                write!(f, "an unknown rest of source {source} ({reason})")
            }
            Leftover::DeadLetters { events } => {
                write!(f, "{} in the data directory", plain(events, "dead letter"))
            }
        }
    }
}
