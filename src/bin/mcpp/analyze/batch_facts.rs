//! Reduces a batch to the facts that an analysis counts. This is the costly part, and runs in the lane.

use std::ops::Range;
use std::sync::Arc;

use super::client_starts::ClientLine;
use super::error_text::ErrorText;
use super::history::{ContainerEvent, LineKind};
use super::sessions::loops::ComparableCalls;
use super::timeline::{TimeSpan, Timeline};
use mcpp::base::event::{Batch, Event, Fault, Level, NO_TIME, Nanos, RowFlags, SharedOrigin};
use mcpp::base::text::human::failure_reason;
use mcpp::mcp::calls::access_log::{AccessCounts, PostRequest};
use mcpp::mcp::calls::conversation::{Conversation, for_each_relay_line};
use mcpp::mcp::calls::counter::error_line_has_level;
use mcpp::mcp::calls::event_values::event_time;
use mcpp::mcp::calls::failure_evidence::{Entry, for_each_entry};
use mcpp::mcp::calls::signal_evidence::SignalEvidence;
use mcpp::mcp::calls::tally::{CallTally, tool_key};
use mcpp::mcp::calls::tool_events::ToolEvent;
use mcpp::mcp::desktop::is_client_log;

/// What one batch adds to the totals.
#[derive(Default)]
pub struct BatchFacts {
    /// The name of the log, for origins without a deployment.
    pub(super) log: String,
    /// By the batch's origins.
    pub(super) origins: Vec<OriginFacts>,
    pub(super) times: Timeline<TimeSpan>,
    pub(super) damaged: u64,
    pub(super) gaps: u64,
    /// The groups are the origins.
    pub(super) calls: CallTally<Vec<CallFact>>,
    /// The requests in access logs, with their origins and times.
    pub(super) requests: Vec<(usize, Nanos, AccessCounts)>,
    pub(super) comparable_calls: ComparableCalls,
    pub(super) errors: Vec<ErrorFact>,
    /// Lines on stderr without a level: origin, time and text.
    pub(super) stderr: Vec<(usize, Nanos, String)>,
    /// With their origins.
    pub(super) evidence: Vec<(usize, Entry)>,
    pub(super) events: Vec<(usize, ContainerEvent)>,
    /// The lines of a desktop client's log, with their origins.
    pub(super) client_lines: Vec<(usize, ClientLine)>,
    /// The tool names and the whole texts of the errors.
    pub(super) texts: Vec<u8>,
}

/// The records of one origin.
#[derive(Default)]
pub(super) struct OriginFacts {
    pub(super) origin: Arc<SharedOrigin>,
    /// Whether it has a record, or a call that was derived from earlier ones.
    pub(super) has_events: bool,
    /// The records by [`Level`]; 0 is no level.
    pub(super) levels: [u64; 7],
    pub(super) span: TimeSpan,
    pub(super) evidence: SignalEvidence,
    pub(super) conversation: Option<Box<Conversation>>,
}

pub(super) struct CallFact {
    pub(super) time: Option<Nanos>,
    pub(super) event: ToolEvent,
}

pub(super) struct ErrorFact {
    /// The index of its row in the batch.
    row: usize,
    pub(super) origin: usize,
    pub(super) tool: Range<usize>,
    pub(super) time: Option<Nanos>,
    /// Set for a failed call.
    pub(super) fault: Option<Fault>,
    /// Whether it is a relay's line.
    pub(super) is_relayed: bool,
    /// Set if it may explain an exit.
    pub(super) line: Option<LineKind>,
    pub(super) text: ErrorText,
}

impl BatchFacts {
    /// Adds the live rows of a batch.
    pub(super) fn add(&mut self, batch: &Batch) {
        // After a panic, the lines of a batch arrive one by one before a merge.
        let base = self.origins.len();
        let origins = batch
            .origins
            .iter()
            .map(|origin| OriginFacts { origin: origin.clone(), ..OriginFacts::default() });
        self.origins.extend(origins);
        for calls in &batch.calls {
            self.origins[base + usize::from(calls.origin)].evidence.report(calls.shows);
        }
        let (times, errors) = self.add_rows(batch, base);
        let mut failed = Vec::new();
        self.calls.count(
            batch,
            |event| {
                let origin = base + usize::from(batch.rows[event.index].origin);
                self.origins[origin].evidence.observe(event);
                Some(origin)
            },
            |row, event| {
                self.comparable_calls.add(batch, event, &row.tool);
                row.value.push(CallFact {
                    time: Some(times[event.index]).filter(|time| *time != NO_TIME),
                    event: *event,
                });
                failed.extend(event.fault.map(|fault| (event.index, fault)));
            },
        );
        if PostRequest::may_be_in(batch) {
            self.add_requests(batch, base, &times);
        }
        let mut relayed = Vec::new();
        for_each_relay_line(batch, |line| {
            relayed.push(line.index);
            let origin = &mut self.origins[base + usize::from(batch.rows[line.index].origin)];
            origin.conversation.get_or_insert_default().add(&line);
        });
        let first_error = self.errors.len();
        let others =
            errors.iter().filter(|index| failed.binary_search_by_key(*index, |(at, _)| *at).is_err());
        for (index, fault) in
            failed.iter().map(|(at, fault)| (*at, Some(*fault))).chain(others.map(|at| (*at, None)))
        {
            self.add_error(
                &Event { batch, index },
                base + usize::from(batch.rows[index].origin),
                times[index],
                fault,
                relayed.binary_search(&index).is_ok(),
            );
        }

        // The errors that are no failed calls come last, in the order of their rows.
        let others = &self.errors[first_error + failed.len()..];
        let known_words = |index: usize| {
            let text = &others[others.binary_search_by_key(&index, |error| error.row).ok()?].text;
            text.is_only_exception.then(|| text.reason.clone())
        };
        for_each_entry(batch, known_words, |index, entry| {
            self.evidence.push((base + usize::from(batch.rows[index].origin), entry))
        });
    }

    /// Empties the facts, and keeps their largest buffer. The next times get buckets of length `step`.
    pub(super) fn reset(&mut self, step: Nanos) {
        let mut texts = std::mem::take(&mut self.texts);
        texts.clear();
        *self = BatchFacts { times: Timeline::new(step), texts, ..BatchFacts::default() };
    }

    fn add_requests(&mut self, batch: &Batch, base: usize, times: &[Nanos]) {
        for index in batch.alive() {
            let row = &batch.rows[index];
            let Some(request) = PostRequest::parse(batch.text.stored(row.raw)) else { continue };
            let counts = AccessCounts::of(request, times[index]);
            if !counts.is_empty() {
                self.requests.push((base + usize::from(row.origin), times[index], counts));
            }
        }
    }

    /// Stores a tool's name.
    fn push_name(&mut self, name: &[u8]) -> Range<usize> {
        let start = self.texts.len();
        self.texts.extend_from_slice(tool_key(name));
        start..self.texts.len()
    }

    /// Counts the rows. Returns the time of each, and the rows of level ERROR or higher.
    fn add_rows(&mut self, batch: &Batch, base: usize) -> (Vec<Nanos>, Vec<usize>) {
        let (mut times, mut errors) = (Vec::with_capacity(batch.rows.len()), Vec::new());
        let (mut latest, mut scratch) = (batch.previous_time, Vec::new());
        let is_client = Vec::from_iter(batch.origins.iter().map(|origin| is_client_log(origin)));
        for (index, row) in batch.rows.iter().enumerate() {
            // A line of a text log without a time follows the lines before it. JSON records may come in any order.
            let inherited = if row.flags.has(RowFlags::JSON) { NO_TIME } else { latest };
            let time = event_time(row).unwrap_or(inherited);
            latest = latest.max(if row.engine_time == NO_TIME { row.timestamp } else { row.engine_time });
            times.push(time);
            if row.flags.has(RowFlags::DAMAGED) {
                self.damaged += 1;
                continue;
            }
            if !row.alive() {
                continue;
            }
            let origin = base + usize::from(row.origin);
            let facts = &mut self.origins[origin];
            facts.has_events = true;
            facts.levels[row.level.map_or(0, |level| level as usize)] +=
                u64::from(!batch.is_derived_call(index));
            if time != NO_TIME {
                facts.span.add(time);
                self.times.at(time).add(time);
            }
            if is_client[usize::from(row.origin)] && time != NO_TIME && !row.flags.has(RowFlags::EMITTED) {
                let line = ClientLine::new(batch.text.plain(row.raw, &mut scratch), time);
                self.client_lines.extend(line.map(|line| (origin, line)));
            }
            if let Some(kind) = batch.lifecycle_kind(index) {
                self.gaps += u64::from(kind == b"gap");
                self.events.extend(
                    ContainerEvent::new(kind, &Event { batch, index }, time).map(|event| (origin, event)),
                );
            } else if row.level >= Some(Level::Error) {
                errors.push(index);
            } else if time != NO_TIME && error_line_has_level(row) == Some(false) {
                let text = failure_reason::of_record(&Event { batch, index });
                if !text.is_empty() {
                    self.stderr.push((origin, time, text));
                }
            }
        }
        (times, errors)
    }

    fn add_error(
        &mut self,
        event: &Event<'_>,
        origin: usize,
        time: Nanos,
        fault: Option<Fault>,
        is_relayed: bool,
    ) {
        let mut scratch = Vec::new();
        let named = ToolEvent::uncounted(event.index);
        let tool = self.push_name(named.tool(event.batch, &mut scratch));
        let text = ErrorText::from_event(event, is_relayed, &mut self.texts);
        let line = error_line_has_level(event.row()).map(|has_level| match has_level {
            false => LineKind::Stderr,
            true if fault.is_some() => LineKind::FailedCall,
            true if text.has_traceback || event.row().level == Some(Level::Fatal) => LineKind::Crash,
            true => LineKind::Error,
        });
        let time = (time != NO_TIME).then_some(time);
        self.errors.push(ErrorFact { row: event.index, origin, tool, time, fault, is_relayed, line, text });
    }
}
