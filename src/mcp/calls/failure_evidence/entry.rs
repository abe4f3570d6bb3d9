//! Finds the ended calls of a batch, and the lines that may explain their failures.

use std::num::NonZeroU64;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::base::event::{
    Batch, ErrorClass, Event, Field, Level, MILLISECOND, NO_TIME, Nanos, Row, RowFlags, SECOND, Value,
};
use crate::base::lexer::error_words::names_failure;
use crate::base::text::human::failure_reason;
use crate::mcp::calls::causes::cause_key;
use crate::mcp::calls::event_values::label_text;
use crate::mcp::calls::relay_line::{failed_request, is_relay_logger};
use crate::mcp::calls::tool_events::{ToolEvent, for_each_tool_row};

/// A call or a line.
#[derive(Clone, Debug)]
pub enum Entry {
    /// A call whose duration is known, or another request that has failed.
    Call(Call),
    /// A warning, an error, or a complaint without a level.
    Line(Line),
}

/// See [`Entry::Call`].
#[derive(Clone, Debug)]
pub struct Call {
    /// The hash of its log's key.
    pub(super) log: u64,
    pub(super) tool: Arc<str>,
    pub(super) start: Nanos,
    pub(super) end: Nanos,
    pub(super) outcome: Outcome,
    /// Only a failure has them.
    pub(super) ids: RequestIds,
}

/// The hashes of a record's trace id and request id.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RequestIds([Option<NonZeroU64>; 2]);

impl RequestIds {
    fn of(batch: &Batch, row: &Row) -> RequestIds {
        const KEYS: [&[&str]; 2] =
            [&["trace_id", "traceId"], &["jsonrpc.request.id", "request_id", "requestId", "mcp.request.id"]];
        if row.fields_len == 0 {
            return RequestIds::default();
        }
        RequestIds(KEYS.map(|keys| {
            let mut values = batch.own_values(row, keys.iter().map(|key| key.as_bytes()));
            values.find_map(|value| match value {
                Value::Text(id) | Value::Escaped(id) | Value::Json(id) if !id.is_empty() => {
                    NonZeroU64::new(xxh3_64(id))
                }
                _ => None,
            })
        }))
    }

    /// Whether both records have one of the ids, with the same value.
    pub(super) fn overlap(self, other: RequestIds) -> bool {
        self.0.iter().zip(other.0).any(|(own, other)| own.is_some() && *own == other)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Success,
    /// The server has answered with an error.
    Error,
    /// The client has got no answer, so the server may fail later.
    Abandoned,
    /// A filter has dropped it. It only accounts for its lines.
    Unjudged,
}

/// See [`Entry::Line`].
#[derive(Clone, Debug)]
pub struct Line {
    pub(super) log: u64,
    pub(super) time: Nanos,
    /// Whether its time is on the clock of the calls.
    pub(super) is_placed: bool,
    pub(super) wording: Arc<Wording>,
    pub(super) ids: RequestIds,
    /// Whether a call that has not succeeded was open at its time.
    pub(super) is_in_failure: bool,
    /// The tool whose failure it reports beside a relay, until one of the relay's calls accounts for it.
    pub(super) unrelayed_tool: Option<Arc<str>>,
}

/// The text of a line.
#[derive(Debug)]
pub(super) struct Wording {
    /// The hash of its [pattern](cause_key).
    pub key: u64,
    pub text: String,
    pub kind: LineKind,
}

/// How much a line can say about a failure, least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LineKind {
    /// It only says which tool has failed.
    Heading,
    Warning,
    Error,
}

impl Wording {
    pub(super) fn new(text: String, kind: LineKind) -> Arc<Wording> {
        Arc::new(Wording { key: xxh3_64(cause_key(&text).as_bytes()), text, kind })
    }
}

impl Outcome {
    pub(super) fn is_failure(self) -> bool {
        matches!(self, Outcome::Error | Outcome::Abandoned)
    }

    fn of(batch: &Batch, event: &ToolEvent) -> Outcome {
        // Another line may have counted the error.
        let class = event.error.or_else(|| match batch.assigned_value(event.index, Field::TOOL_END) {
            Value::Text(end) => ErrorClass::parse(end),
            _ => None,
        });
        match class {
            _ if !batch.rows[event.index].alive() => Outcome::Unjudged,
            None => Outcome::Success,
            Some(ErrorClass::Timeout | ErrorClass::Lost | ErrorClass::Cancelled) => Outcome::Abandoned,
            Some(_) => Outcome::Error,
        }
    }
}

impl Entry {
    pub(super) fn time(&self) -> Nanos {
        match self {
            Entry::Call(call) => call.end,
            Entry::Line(line) => line.time,
        }
    }

    pub(super) fn call(&self) -> Option<&Call> {
        if let Entry::Call(call) = self { Some(call) } else { None }
    }

    pub(super) fn line(&self) -> Option<&Line> {
        if let Entry::Line(line) = self { Some(line) } else { None }
    }
}

/// Calls `f` with the index of each row that is an entry, in the order of the rows.
///
/// `known_words` returns the [words](failure_reason::of_record) of a row, if the caller has them already. A traceback is costly
/// to read twice.
pub fn for_each_entry(
    batch: &Batch,
    known_words: impl Fn(usize) -> Option<String>,
    mut f: impl FnMut(usize, Entry),
) {
    let log = xxh3_64(batch.partition.key.as_bytes());
    let add_lines = |rows: std::ops::Range<usize>, f: &mut dyn FnMut(usize, Entry)| {
        for index in rows.filter(|index| may_explain(batch, &batch.rows[*index])) {
            let entry = if is_relay_logger(batch.assigned_value(index, Field::LOGGER)) {
                to_request(batch, index, log).map(Entry::Call)
            } else {
                let event = Event { batch, index };
                let words = known_words(index).unwrap_or_else(|| failure_reason::of_record(&event));
                to_line(&event, words, log).map(Entry::Line)
            };
            entry.into_iter().for_each(|entry| f(index, entry));
        }
    };

    let mut names = Vec::<Arc<str>>::new();
    let mut scratch = Vec::new();
    let mut next_row = 0;
    for_each_tool_row(batch, |event| {
        add_lines(next_row..event.index, &mut f);
        next_row = event.index + 1;
        let Some((duration, (earliest, latest))) = event.duration.zip(time_range(&batch.rows[event.index]))
        else {
            return;
        };

        let tool = shared_name(&mut names, event.tool(batch, &mut scratch));
        let outcome = Outcome::of(batch, &event);
        let ids = if outcome.is_failure() {
            RequestIds::of(batch, &batch.rows[event.index])
        } else {
            RequestIds::default()
        };
        f(
            event.index,
            Entry::Call(Call {
                log,
                tool,
                start: earliest.saturating_sub(duration),
                end: latest,
                outcome,
                ids,
            }),
        );
    });
    add_lines(next_row..batch.rows.len(), &mut f);
}

/// A batch has few tools and many calls.
fn shared_name(names: &mut Vec<Arc<str>>, name: &[u8]) -> Arc<str> {
    const MAX_NAMES: usize = 32;
    if let Some(known) = names.iter().find(|known| known.as_bytes() == name) {
        return known.clone();
    }

    let new: Arc<str> = label_text(Value::Text(name)).into();
    if names.len() < MAX_NAMES {
        names.push(new.clone());
    }
    new
}

#[inline]
fn may_explain(batch: &Batch, row: &Row) -> bool {
    let is_complaint = || !row.flags.has(RowFlags::JSON) && names_failure(batch.text.stored(row.message));
    row.level.is_none_or(|level| level >= Level::Warn)
        && row.alive()
        && !row.flags.has(RowFlags::EMITTED)
        && (row.level.is_some() || is_complaint())
        && !is_protocol_message(batch, row)
}

/// Whether a row is a JSON-RPC message, such as the answer of the failed call itself.
fn is_protocol_message(batch: &Batch, row: &Row) -> bool {
    let message = batch.text.stored(row.message);
    message.starts_with(b"{") && memchr::memmem::find(message, b"jsonrpc").is_some()
        || row.fields_len > 0 && batch.own_value(row, b"jsonrpc") != Value::Missing
}

fn to_request(batch: &Batch, index: usize, log: u64) -> Option<Call> {
    let (name, duration) = failed_request(batch, index)?;
    let (earliest, end) = time_range(&batch.rows[index])?;
    Some(Call {
        log,
        tool: name.into(),
        start: earliest.saturating_sub(duration),
        end,
        outcome: Outcome::Error,
        ids: RequestIds::of(batch, &batch.rows[index]),
    })
}

fn to_line(event: &Event<'_>, text: String, log: u64) -> Option<Line> {
    let (batch, row) = (event.batch, event.row());
    let kind = if failure_reason::is_only_heading(event) {
        LineKind::Heading
    } else if row.level >= Some(Level::Error) {
        LineKind::Error
    } else {
        LineKind::Warning
    };
    let tool = || label_text(batch.assigned_value(event.index, Field::TOOL_NAME)).into();
    (!text.is_empty()).then(|| Line {
        log,
        time: time_range(row).map_or(NO_TIME, |(earliest, latest)| {
            // The container engine may read a line only after the end of its call.
            latest.min(earliest.saturating_add(resolution(earliest)))
        }),
        is_placed: row.engine_time != NO_TIME,
        wording: Wording::new(text, kind),
        ids: RequestIds::of(batch, row),
        is_in_failure: false,
        unrelayed_tool: row.flags.has(RowFlags::FAILURE_BESIDE_RELAY).then(tool),
    })
}

/// The earliest and the latest time at which a row may have been written.
fn time_range(row: &Row) -> Option<(Nanos, Nanos)> {
    let (own, engine) = (row.timestamp, row.engine_time);
    if engine == NO_TIME {
        return (own != NO_TIME).then(|| (own, own.saturating_add(resolution(own))));
    }
    let is_exact = (engine.saturating_sub(SECOND)..engine).contains(&own) && resolution(own) < SECOND;
    Some((if is_exact { own } else { engine }, engine))
}

/// The unit to which a time seems to be cut.
fn resolution(time: Nanos) -> Nanos {
    [SECOND, MILLISECOND].into_iter().find(|unit| time % unit == 0).unwrap_or(0)
}
