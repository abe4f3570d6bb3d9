//! Sessions: the calls of one client, for `mcpp sessions`, the page, and the loops in a report.
//!
//! * Calls are sorted by session and time through a temporary file, so memory does not grow with the number of sessions.
//! * A call whose record has no session belongs to an inferred one: that of its client, user and address until a pause.
//! * The server's lines beside the failed calls of one session take a second read; see [`evidence`].

mod call;
pub mod evidence;
pub(super) mod loops;
mod selector;
mod sorted_calls;
mod tally;
pub mod text;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::Serialize;

use super::report::Timestamp;
pub use call::session_of;
use call::{CallRecords, CallTexts, Outcome, Reading, SessionCall};
use evidence::ServerLine;
use mcpp::base::event::reducer::Reducer;
use mcpp::base::event::{Batch, Nanos};
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::wording::count;
use mcpp::mcp::calls::tool_events::for_each_tool_event;
use mcpp::pipeline::sinks::shared::SummarySink;
use mcpp::pipeline::sinks::shared::time_merge::external_sort::{ExternalSort, SortLimits};
pub use selector::SessionSelector;
use sorted_calls::{SortedCalls, Step};

/// The most calls that are shown of one session.
const MAX_SHOWN_CALLS: usize = 20_000;
/// The most ids that an error names.
const MAX_NAMED: usize = 5;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The temporary file has failed.
    #[error(
        "cannot sort the calls in a temporary file: {0}; name a writable folder with TMPDIR, or select a part with --since"
    )]
    Spill(#[from] io::Error),
    /// No id fits.
    #[error(
        "no session in these logs has this id; use the inputs of the list, and a period that has the session"
    )]
    Unknown,
    /// Several ids fit.
    #[error("several sessions fit this id: {}; write more of it, or read only its server", .0.join(", "))]
    Ambiguous(Vec<String>),
}

/// One session. A figure that its log does not show is null.
#[derive(Clone, Debug, Serialize)]
pub struct SessionRow {
    /// 12 hexadecimal digits. For a relay's session they are its `mcp.session.id`.
    pub id: String,
    /// The start of the id that a list shows.
    #[serde(skip)]
    pub shown_digits: usize,
    /// The deployment, or else the file.
    pub deployment: String,
    /// Its Compose service.
    #[serde(skip)]
    pub short_name: Option<String>,
    /// Its template, or else the deployment.
    #[serde(skip)]
    pub server: String,
    /// The client's name.
    pub client: Option<String>,
    /// The user.
    pub user: Option<String>,
    /// The client's address.
    pub address: Option<String>,
    /// Whether the protocol does not state it.
    pub inferred: bool,
    /// The start of its first call.
    pub start: Timestamp,
    /// The end of its last call.
    pub end: Timestamp,
    /// Its calls.
    pub calls: Option<u64>,
    /// The failed ones.
    pub failed: Option<u64>,
    /// The calls with the tool and the arguments of an earlier one.
    pub repeats: Option<u64>,
    /// The size of all responses.
    pub response_bytes: Option<u64>,
}

/// One call of a session.
#[derive(Clone, Debug, Serialize)]
pub struct CallRow {
    /// When it began.
    pub start: Timestamp,
    /// Its user. A gateway may share a session among several.
    pub user: Option<String>,
    /// The tool, if the log names it.
    pub tool: Option<String>,
    /// `ok`, `failed`, `open` or `unknown`.
    pub outcome: Outcome,
    /// The class of its failure.
    pub error: Option<String>,
    /// Its duration.
    pub duration_ms: Option<f64>,
    /// The size of its response.
    pub response_bytes: Option<u64>,
    /// Whether an earlier call had its tool and arguments.
    pub repeat: Option<bool>,
    /// Whether it only repeats the call before it, with the same outcome.
    pub same_as_previous: bool,
    /// Its texts, as far as they were logged.
    #[serde(flatten)]
    pub texts: CallTexts,
    /// The server's lines during a failed call.
    pub lines: Vec<ServerLine>,
    /// The number of its further, less severe lines.
    pub omitted_lines: u64,
    /// The number of the server's other calls during a failed call.
    pub overlapping_calls: u64,
    #[serde(skip)]
    end: Nanos,
}

/// A session with its calls, oldest first.
#[derive(Clone, Debug, Serialize)]
pub struct SessionDetail {
    /// Its figures.
    pub session: SessionRow,
    /// Up to [`MAX_SHOWN_CALLS`].
    pub calls: Vec<CallRow>,
    /// The number of later calls.
    pub omitted_calls: u64,
    /// The log that has its calls, if their lines name no container.
    #[serde(skip)]
    log: Option<String>,
}

impl SessionDetail {
    /// Whether a read for its [`evidence`] can add anything.
    pub fn has_failed_calls(&self) -> bool {
        self.calls.iter().any(|call| call.outcome == Outcome::Failed)
    }
}

/// Selects from the list.
#[derive(Clone, Debug, Default)]
pub struct SessionFilter {
    /// Only sessions with a failed call.
    pub has_failed: bool,
    /// Only this user's, in any case.
    pub user: Option<String>,
}

impl SessionFilter {
    fn selects(&self, row: &SessionRow) -> bool {
        (!self.has_failed || row.failed > Some(0))
            && selector::is_user(self.user.as_deref(), row.user.as_deref())
    }
}

/// How many sessions a list is selected from.
#[derive(Clone, Copy, Debug, Default)]
pub struct SessionCounts {
    /// All sessions.
    pub all: u64,
    /// Those that the filter selects.
    pub selected: u64,
    /// Those that have a user.
    pub with_user: u64,
    /// Those whose log does not show failures.
    pub without_outcomes: u64,
    /// Calls that are in no session, because they have no time.
    pub untimed_calls: u64,
}

impl SessionCounts {
    /// Says what a list lacks.
    pub fn to_notes(self, filter: &SessionFilter) -> Vec<String> {
        let mut notes = Vec::new();
        if self.untimed_calls > 0 {
            notes.push(format!("no session has the {} without a time", count(self.untimed_calls, "call")));
        }
        if filter.has_failed && self.without_outcomes > 0 {
            let sessions = count(self.without_outcomes, "session");
            notes.push(format!(
                "the logs do not show the failures of {sessions}; `mcpp doctor` says how to log them"
            ));
        }
        if self.all == 0 {
            notes.push("the logs show no tool call; `mcpp doctor` says how to log them".to_owned());
        }
        notes
    }
}

/// The reducer that collects calls. Clones share them.
#[derive(Clone)]
pub struct SessionCollector {
    calls: Arc<Mutex<SortedCalls>>,
    selector: Option<SessionSelector>,
}

impl SessionCollector {
    /// Collects all calls, or with their texts those that a selector may mean.
    pub fn new(selector: Option<SessionSelector>) -> SessionCollector {
        SessionCollector { calls: Arc::default(), selector }
    }

    fn lock(&self) -> MutexGuard<'_, SortedCalls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes the selected sessions to `emit`, in no particular order.
    fn for_each(
        &self,
        filter: &SessionFilter,
        mut emit: impl FnMut(SessionRow) -> io::Result<()>,
    ) -> io::Result<SessionCounts> {
        let calls = std::mem::take(&mut *self.lock());
        let mut counts = SessionCounts { untimed_calls: calls.untimed, ..SessionCounts::default() };
        calls.walk(|step| {
            let Step::End(tally) = step else { return Ok(()) };
            let row = tally.to_row();
            counts.all += 1;
            counts.with_user += u64::from(row.user.is_some());
            counts.without_outcomes += u64::from(row.failed.is_none());
            if filter.selects(&row) {
                counts.selected += 1;
                emit(row)?;
            }
            Ok(())
        })?;
        Ok(counts)
    }

    /// The `limit` selected sessions that have ended last, by their start.
    pub fn latest(
        &self,
        filter: &SessionFilter,
        limit: usize,
    ) -> Result<(Vec<SessionRow>, SessionCounts), SessionError> {
        let mut latest = BTreeMap::new();
        let counts = self.for_each(filter, |row| {
            latest.insert((row.end, row.id.clone(), row.deployment.clone()), row);
            if latest.len() > limit {
                latest.pop_first();
            }
            Ok(())
        })?;

        let mut rows = Vec::from_iter(latest.into_values());
        rows.shared_sort_by_key(|row| row.start);
        Ok((rows, counts))
    }

    /// Passes each selected session to `write` as a line of JSON, by their start.
    pub fn write_json(
        &self,
        filter: &SessionFilter,
        mut write: impl FnMut(&str),
    ) -> Result<SessionCounts, SessionError> {
        let mut sorted = ExternalSort::new(SortLimits::default(), None);
        let counts = self.for_each(filter, |row| {
            let mut bytes = call::sort_key(row.start.0).to_vec();
            serde_json::to_writer(&mut bytes, &row)?;
            bytes.push(b'\n');
            sorted.spill_if_full()?;
            sorted.push_row(&bytes, 0);
            Ok(())
        })?;

        sorted.finish(|_, row| {
            write(&String::from_utf8_lossy(&row[size_of::<Nanos>()..]));
            io::Result::Ok(())
        })?;
        Ok(counts)
    }

    /// The one session that the selector means. The lines of its failed calls are still missing.
    pub fn detail(&self) -> Result<SessionDetail, SessionError> {
        let calls = std::mem::take(&mut *self.lock());
        let (mut found, mut names) = (None, Vec::new());
        let mut shown = ShownCalls::default();
        calls.walk(|step| {
            match step {
                Step::Call { call, is_repeat } => shown.add(call, is_repeat),
                Step::End(tally) => {
                    let (session, own) = (tally.to_row(), std::mem::take(&mut shown));
                    let SessionCall { group, start, .. } = tally.first;
                    let is_meant = tally.first.session.is_some()
                        || self
                            .selector
                            .as_ref()
                            .is_some_and(|selector| selector.means_inferred(group, start, tally.end));
                    if is_meant && names.len() < MAX_NAMED {
                        names.push(format!("{} of {}", session.id, session.deployment));
                        let log = tally.first.log.clone();
                        found =
                            Some(SessionDetail { session, calls: own.rows, omitted_calls: own.omitted, log });
                    }
                }
            }
            Ok(())
        })?;

        if names.len() > 1 {
            return Err(SessionError::Ambiguous(names));
        }
        found.ok_or(SessionError::Unknown)
    }
}

impl Reducer for SessionCollector {
    type Delta = CallRecords;

    fn absorb(&self, records: &mut CallRecords, batch: &Batch) {
        let reading = self.selector.as_ref().map_or(Reading::Figures, Reading::Texts);
        for_each_tool_event(batch, |event| records.add(batch, &event, reading));
        records.add_open_calls(batch, reading);
    }

    fn merge(&self, _lane_total: &mut CallRecords, records: &mut CallRecords) {
        self.lock().add(records);
    }
}

impl SummarySink for SessionCollector {}

/// The rows of one session's calls.
#[derive(Default)]
struct ShownCalls {
    rows: Vec<CallRow>,
    omitted: u64,
    /// The arguments and the result of the last row.
    last_hashes: (Option<u64>, Option<u64>),
}

impl ShownCalls {
    /// How far back the start of a call is looked for.
    const MAX_OPEN: usize = 256;

    fn add(&mut self, call: &SessionCall, is_repeat: Option<bool>) {
        let duration_ms = call.duration.map(|nanos| nanos as f64 / 1e6);
        let texts = call.texts.clone().unwrap_or_default();

        // A server's own log may have a call's end on another line than its start.
        let mut recent = self.rows.iter_mut().rev().take(Self::MAX_OPEN);
        let is_its_start = |row: &&mut CallRow| row.tool == call.tool && row.outcome != Outcome::Failed;
        if !call.is_call
            && let Some(row) =
                recent.find(is_its_start).filter(|row| row.duration_ms.is_none() || duration_ms.is_none())
            && self.omitted == 0
        {
            (row.outcome, row.end) = (call.outcome, row.end.max(call.end));
            (row.error, row.duration_ms) = (call.error.clone(), duration_ms.or(row.duration_ms));
            row.texts.reason = texts.reason;
            return;
        }
        if self.rows.len() == MAX_SHOWN_CALLS {
            self.omitted += u64::from(call.is_call);
            return;
        }

        let (arguments, result) =
            std::mem::replace(&mut self.last_hashes, (call.arguments_hash, call.result_hash));
        let has_same_result =
            call.outcome == Outcome::Failed || result.is_some() && result == call.result_hash;
        let same_as_previous = self.rows.last().is_some_and(|last| {
            let is_same_call = last.tool == call.tool
                && last.user == call.user
                && arguments.is_some()
                && arguments == call.arguments_hash;
            is_same_call && has_same_result && last.error == call.error && last.texts.reason == texts.reason
        });
        self.rows.push(CallRow {
            start: Timestamp(call.start),
            user: call.user.clone(),
            tool: call.tool.clone(),
            outcome: call.outcome,
            error: call.error.clone(),
            duration_ms,
            response_bytes: call.response_bytes,
            repeat: is_repeat,
            same_as_previous,
            texts,
            lines: Vec::new(),
            omitted_lines: 0,
            overlapping_calls: 0,
            end: call.end,
        });
    }
}

/// The sum of the figures that are known.
fn known_sum(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).reduce(u64::saturating_add)
}
