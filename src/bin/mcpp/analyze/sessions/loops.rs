//! Finds the tools at which sessions go in circles.
//!
//! A repeat is *wasted* if it follows the equal call soon, and fails again or gets the same result. Two wasted repeats make a
//! *loop*, unless the result changes meanwhile: that is polling.
//!
//! Every report does this for every call, so a call becomes one short row. The rows sort so that equal calls are neighbours.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use rustc_hash::FxHashSet;
use xxhash_rust::xxh3::xxh3_64;

use super::call::{Caller, Fields, Outcome, deployment_of, sort_key};
use super::known_sum;
use super::selector::inferred_id;
use super::sorted_calls::RowSort;
use crate::analyze::report::LoopRow;
use mcpp::base::event::{Batch, Event, MINUTE, Nanos, Value};
use mcpp::base::sorting::SharedSort as _;
use mcpp::mcp::calls::event_values::label_text;
use mcpp::mcp::calls::tool_events::ToolEvent;
use mcpp::mcp::calls::tool_lists::estimated_tokens;

/// A stdio session may last for days, and have many conversations that begin with the same call.
const MAX_PAUSE: Nanos = 5 * MINUTE;
const MIN_WASTED: u64 = 2;

/// The most sessions that are remembered of one user's equal failures.
const MAX_SESSIONS: usize = 100_000;

/// A call that can be compared with others.
#[derive(Clone, Copy)]
struct Call<'a> {
    /// The hash of its session and its tool.
    group: u64,
    arguments: u64,
    start: Nanos,
    end: Nanos,
    has_failed: bool,
    /// Whether it is a copy whose group has the failures of its user in all sessions.
    is_across_sessions: bool,
    /// That of a success.
    result: Option<u64>,
    /// The size of its request and its response.
    bytes: Option<u64>,
    session: &'a [u8],
    tool: &'a [u8],
    server: &'a [u8],
}

impl<'a> Call<'a> {
    fn encode(&self, row: &mut Vec<u8>) {
        row.extend(self.group.to_be_bytes());
        row.extend(self.arguments.to_be_bytes());
        row.extend(sort_key(self.start));
        for number in [self.start, self.end] {
            row.extend(number.to_be_bytes());
        }
        for number in [self.result, self.bytes] {
            row.extend(number.unwrap_or(0).to_be_bytes());
        }
        row.extend(
            [self.has_failed, self.is_across_sessions, self.result.is_some(), self.bytes.is_some()]
                .map(u8::from),
        );
        for part in [self.session, b"\n", self.tool, b"\n", self.server] {
            row.extend_from_slice(part);
        }
    }

    fn decode(row: &'a [u8]) -> Option<Call<'a>> {
        let (numbers, rest) = row.split_at_checked(7 * size_of::<u64>())?;
        let [group, arguments, _, start, end, result, bytes] = numbers.as_chunks().0 else { return None };
        let (flags, names) = rest.split_first_chunk()?;
        let [has_failed, is_across_sessions, has_result, has_bytes] = flags.map(|flag| flag != 0);
        let mut names = names.splitn(3, |byte| *byte == b'\n');
        Some(Call {
            group: u64::from_be_bytes(*group),
            arguments: u64::from_be_bytes(*arguments),
            start: Nanos::from_be_bytes(*start),
            end: Nanos::from_be_bytes(*end),
            has_failed,
            is_across_sessions,
            result: has_result.then(|| u64::from_be_bytes(*result)),
            bytes: has_bytes.then(|| u64::from_be_bytes(*bytes)),
            session: names.next()?,
            tool: names.next()?,
            server: names.next()?,
        })
    }
}

/// The rows of a batch.
#[derive(Default)]
pub(in crate::analyze) struct ComparableCalls {
    rows: Vec<u8>,
    ends: Vec<usize>,
}

impl ComparableCalls {
    /// Adds a call if its record shows its arguments. `tool` is its name.
    pub(in crate::analyze) fn add(&mut self, batch: &Batch, event: &ToolEvent, tool: &[u8]) {
        let fields = Fields::new(Event { batch, index: event.index });
        let Some(arguments) = fields.arguments_hash().filter(|_| event.is_call) else { return };
        let Some(end) = fields.end() else { return };

        let origin = &batch.origin(&batch.rows[event.index]).origin;
        let deployment = deployment_of(batch, origin);
        let caller = Caller::read(&fields, &deployment);
        let session = caller.session.unwrap_or_else(|| inferred_id(caller.group, end));
        let tool = label_text(Value::Text(tool));
        let outcome = fields.outcome(event);
        let call = Call {
            group: caller.group ^ xxh3_64(tool.as_bytes()),
            arguments,
            start: end.saturating_sub(event.duration.unwrap_or(0)),
            end,
            has_failed: outcome == Outcome::Failed,
            is_across_sessions: false,
            result: fields.result_hash().filter(|_| outcome == Outcome::Ok),
            bytes: known_sum(fields.size("mcpp.request.size"), fields.size("mcpp.response.size")),
            session: session.as_bytes(),
            tool: tool.as_bytes(),
            server: origin.template.as_ref().unwrap_or(&deployment).as_bytes(),
        };
        self.push(&call);

        // A gateway may open a session for each call.
        if call.has_failed
            && let Some(user) = caller.user.filter(|_| fields.has_stated_session())
        {
            let group = xxh3_64(format!("{deployment}\0{user}\0{tool}").as_bytes());
            self.push(&Call { group, is_across_sessions: true, ..call });
        }
    }

    fn push(&mut self, call: &Call<'_>) {
        call.encode(&mut self.rows);
        self.ends.push(self.rows.len());
    }
}

/// Wasted repeats, with the size of their requests and responses if the log has it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Waste {
    bytes: Option<u64>,
    calls: u64,
}

impl Waste {
    fn add(&mut self, other: Waste) {
        self.calls += other.calls;
        self.bytes = known_sum(self.bytes, other.bytes);
    }
}

/// Equal calls without a pause.
#[derive(Default)]
struct Run {
    arguments: u64,
    last_end: Option<Nanos>,
    has_just_failed: bool,
    /// That of the latest success.
    result: Option<u64>,
    has_changed: bool,
    failures: Waste,
    successes: Waste,
    /// Across sessions: those that have made the call. A repeat within one counts there.
    sessions: FxHashSet<u64>,
    /// The row of the first wasted repeat.
    example: Vec<u8>,
}

impl Run {
    fn ends_before(&self, call: &Call<'_>) -> bool {
        call.arguments != self.arguments
            || self.last_end.is_none_or(|end| call.start.saturating_sub(end) > MAX_PAUSE)
    }

    fn add(&mut self, call: &Call<'_>, row: &[u8]) {
        (self.arguments, self.last_end) = (call.arguments, Some(call.end));
        if self.sessions.len() == MAX_SESSIONS {
            self.sessions.clear();
        }
        if call.is_across_sessions && !self.sessions.insert(xxh3_64(call.session)) {
            return;
        }

        let fails_again = self.has_just_failed && call.has_failed;
        let has_same_result = call.result.is_some() && call.result == self.result;
        if fails_again || has_same_result {
            let kind = if fails_again { &mut self.failures } else { &mut self.successes };
            kind.add(Waste { calls: 1, bytes: call.bytes });
            if self.example.is_empty() {
                self.example.extend_from_slice(row);
            }
        }

        self.has_changed |= self.result.is_some() && call.result.is_some() && !has_same_result;
        self.has_just_failed = call.has_failed;
        self.result = call.result.or(self.result);
    }
}

/// Walks through the sorted rows.
#[derive(Default)]
struct Walk {
    group: u64,
    run: Run,
    /// That of the group's loops, and a row of the first.
    waste: Waste,
    example: Vec<u8>,
    /// Across sessions: the most that one of its loops has.
    sessions: u64,
    /// By server and tool.
    found: BTreeMap<(String, String), ToolLoops>,
}

#[derive(Default)]
struct ToolLoops {
    row: LoopRow,
    worst: Waste,
    /// Loops within and across sessions may have the same sessions, so only the greater number is certain.
    sessions_within: u64,
    sessions_across: u64,
}

impl Walk {
    fn add(&mut self, call: &Call<'_>, row: &[u8]) {
        if call.group != self.group {
            self.end_group();
            self.group = call.group;
        } else if self.run.ends_before(call) {
            self.end_run();
        }
        self.run.add(call, row);
    }

    fn end_run(&mut self) {
        let Run { failures: mut waste, successes, has_changed, sessions, example, .. } =
            std::mem::take(&mut self.run);
        if !has_changed {
            waste.add(successes);
        }
        if waste.calls >= MIN_WASTED {
            self.waste.add(waste);
            self.sessions = self.sessions.max(sessions.len() as u64);
            if self.example.is_empty() {
                self.example = example;
            }
        }
    }

    fn end_group(&mut self) {
        self.end_run();
        let (waste, example) = (std::mem::take(&mut self.waste), std::mem::take(&mut self.example));
        let Some(call) = Call::decode(&example) else { return };

        let [server, tool, session] =
            [call.server, call.tool, call.session].map(|name| String::from_utf8_lossy(name).into_owned());
        let ToolLoops { row, worst, sessions_within, sessions_across } =
            self.found.entry((server.clone(), tool.clone())).or_default();
        *sessions_within += u64::from(!call.is_across_sessions);
        *sessions_across += std::mem::take(&mut self.sessions);
        row.server = server;
        row.tool = tool;
        row.sessions = *sessions_within.max(sessions_across);
        row.repeats += waste.calls;
        row.tokens = known_sum(row.tokens, waste.bytes.map(estimated_tokens));
        if waste > *worst {
            (*worst, row.session) = (waste, session);
        }
    }
}

/// The calls that were read so far.
#[derive(Default)]
pub(in crate::analyze) struct LoopFinder(RowSort);

impl LoopFinder {
    /// Takes the calls of a batch.
    pub(in crate::analyze) fn add(&mut self, calls: &mut ComparableCalls) {
        let mut start = 0;
        for end in calls.ends.drain(..) {
            self.0.push(&calls.rows[start..end]);
            start = end;
        }
        calls.rows.clear();
    }

    /// The loops, the most wasteful first.
    pub(in crate::analyze) fn finish(self) -> io::Result<Vec<LoopRow>> {
        let mut walk = Walk::default();
        self.0.finish(|row| {
            walk.add(&Call::decode(row).ok_or(io::ErrorKind::InvalidData)?, row);
            Ok(())
        })?;
        walk.end_group();

        let mut rows = Vec::from_iter(walk.found.into_values().map(|loops| loops.row));
        rows.shared_sort_by_key(|row| Reverse((row.tokens, row.repeats)));
        Ok(rows)
    }
}
