//! `extract`: finds tool calls, their errors and durations in server logs.
//!
//! * A call counts once even if several lines describe it. Counters never decrease, and no line is buffered. See
//!   [`correlation`].
//! * Counts are stored in the fields of the line that causes them. A call whose end is not logged gets a synthetic
//!   event on timeout, at the end of the input, or when the container exits.
//! * Results come from messages and fields, never from arrival times.
//! * A record without any of [`LITERALS`] yields nothing and changes no state.
//! * Records exported by mcpp already contain the results and are left unchanged.

pub mod correlation;
pub mod custom_rule;
pub mod duration;
pub mod json_rpc;
pub mod observation;
pub mod otel;
mod own_export;
pub mod phrases;
pub mod prefilter;
pub mod record;
pub mod rust_tracing;
pub mod settings;
pub mod state;
pub mod structured;
pub mod synthetic_events;
pub mod tool_call;

use super::prefilter::{PushdownHint, RequiredLiterals};
use super::{Scan, StageKind};
use crate::config::{Diags, Settings};
use crate::event::{Batch, Field, FlushReason, Level, NO_TIME, Nanos, Presence, Row, RowFlags, Schema};
use custom_rule::ExtractRule;
use observation::{CallPhase, Observations, RecognizerScratch};
pub use prefilter::LITERALS;
use prefilter::{FamilySearch, FormatFamilies};
use record::RecordView;
use settings::{ExtractSettings, build};
use state::{ExtractState, OPEN, ToolNames, is_due};
use synthetic_events::{OutcomeWriter, SyntheticEvent};
use tool_call::{NAMELESS, RecordRef, ToolCall, clock};

/// `extract`
pub const KIND: StageKind = StageKind {
    name: "extract",
    summary: "finds tool calls, their errors and durations",
    schema: || schemars::schema_for!(ExtractSettings),
    build,
};

/// The stage.
#[derive(Debug)]
pub struct Extract {
    tools: bool,
    rules: Vec<ExtractRule>,
    search: FamilySearch,
}

/// Working state of `apply` for one batch.
#[derive(Default)]
struct BatchWalk {
    scratch: RecognizerScratch,
    made: Vec<SyntheticEvent>,
    /// The container index for each origin index of the batch.
    containers: Vec<Option<usize>>,
    /// Writes tool names and counts to rows.
    writer: OutcomeWriter,
}

impl Extract {
    /// Creates the stage with custom `rules` and, if `tools` is set, the built-in formats.
    pub fn new(tools: bool, rules: Vec<ExtractRule>) -> Extract {
        let all = rules.iter().any(|rule| rule.needles.is_none());
        let texts = rules.iter().filter_map(|rule| rule.needles.as_ref()).flat_map(|needles| &needles.texts);
        let texts: Vec<String> = texts.map(|text| text.to_string()).collect();
        let search = FamilySearch::new(tools, &texts, all);
        Extract { tools, rules, search }
    }

    /// `extract: tools`.
    pub fn tools() -> Extract {
        Extract::new(true, Vec::new())
    }

    /// Literals of which a relevant record must contain one; `None` if a rule has none.
    pub fn needles(&self) -> Option<RequiredLiterals> {
        let mut needles =
            if self.tools { RequiredLiterals::texts(LITERALS) } else { RequiredLiterals::default() };
        for rule in &self.rules {
            needles.or(rule.needles.as_ref()?);
        }
        Some(needles)
    }

    /// Fast path for the documented `tool_call:` format, which most relevant records use.
    fn recognise_document(&self, batch: &Batch, row: &Row, scratch: &mut RecognizerScratch) -> bool {
        let stored = batch.text.stored(row.message);
        self.tools
            && self.rules.is_empty()
            && stored.starts_with(b"tool_")
            && document_head(stored, &mut Observations { names: &mut scratch.names, seen: &mut scratch.seen })
    }

    /// Runs the recognisers on a record and stores the observations in `scratch`.
    fn recognise(&self, batch: &Batch, row: &Row, scratch: &mut RecognizerScratch) {
        let RecognizerScratch { text, more, names, seen } = scratch;
        let mut found = Observations { names, seen };
        text.clear();
        let plain = batch.text.plain(row.message, more);
        if memchr::memchr(0x1b, plain).is_some() {
            record::strip_colours(plain, text);
        } else {
            text.extend_from_slice(plain);
        }
        if self.try_rules(batch, row, text, more, &mut found) || !self.tools {
            return;
        }
        let record = RecordView { batch, row, text };
        let is = self.search.families(batch, row);
        if is.any(FormatFamilies::DOCUMENT) {
            phrases::document(text, &mut found);
            if !found.seen.is_empty() {
                return;
            }
        }
        // Checked first, because its error text may resemble a framework line.
        if is.any(FormatFamilies::METHOD) && structured::middleware(&record, &mut found) {
            return;
        }
        if is.any(FormatFamilies::FRAMEWORK) && phrases::framework(text, &mut found) {
            return;
        }
        if is.any(FormatFamilies::RPC) {
            json_rpc::messages(&record, &mut found);
            if !found.seen.is_empty() {
                return;
            }
        }
        if is.any(FormatFamilies::METHOD.and(FormatFamilies::FIELD))
            && structured::mcp_go(&record, &mut found)
        {
            return;
        }
        if is.any(FormatFamilies::RMCP) && rust_tracing::rmcp(&record, &mut found) {
            return;
        }
        if is.any(FormatFamilies::SPAN) && rust_tracing::spans(&record, &mut found) {
            return;
        }
        if is.any(FormatFamilies::OTEL) && otel::spans(&record, &mut found) {
            return;
        }
        if is.any(FormatFamilies::GATEWAY) {
            phrases::gateway(text, &mut found);
            phrases::spring(text, &mut found);
            if !found.seen.is_empty() {
                return;
            }
        }
        if is.any(FormatFamilies::FIELD.and(FormatFamilies::METHOD)) {
            structured::record(&record, &mut found);
        }
    }

    fn try_rules(
        &self,
        batch: &Batch,
        row: &Row,
        text: &[u8],
        more: &mut Vec<u8>,
        found: &mut Observations<'_>,
    ) -> bool {
        if self.rules.is_empty() {
            return false;
        }
        let mut plain = std::mem::take(more);
        let line = batch.text.plain(row.raw, &mut plain);
        let mut clean = Vec::new();
        let line = if memchr::memchr(0x1b, line).is_some() {
            record::strip_colours(line, &mut clean);
            &clean
        } else {
            line
        };
        let line = if line == text { &[] } else { line };
        let matched = self.rules.iter().any(|rule| rule.read(text, line, found));
        *more = plain;
        matched
    }

    /// Correlates a record's observations and writes the outcomes to its row or to synthetic events.
    fn note(&self, memory: &mut ExtractState, batch: &mut Batch, at: usize, walk: &mut BatchWalk) {
        let row = batch.rows[at];
        let Some(container) = self.container(memory, batch, &row, at, walk) else { return };
        let mut place = RecordRef::of(batch, &row);
        let mut used = false;
        for seen in &walk.scratch.seen {
            let name = match &seen.name {
                Some(range) => ToolNames::number(&mut memory.names, &walk.scratch.names[range.clone()]),
                None => NAMELESS,
            };
            let before = memory.containers[container].open.len();
            let outcome = memory.containers[container].note(seen, name, &place);
            let after = memory.containers[container].open.len();
            memory.open = memory.open + after - before;
            let open = &memory.containers[container].open;
            let waits = match seen.phase {
                CallPhase::Start | CallPhase::Middle => Some(ToolCall::new(place, name)),
                CallPhase::End => open.front().copied().filter(|call| call.unnamed.is_some()),
                _ => None,
            };
            if let Some(call) = waits {
                memory.wait_for(&call);
            }
            if seen.error.is_some() && row.level.is_none() && !seen.deferred {
                batch.rows[at].level = Some(Level::Error);
            }
            let counts = outcome.call || outcome.error.is_some() || outcome.duration.is_some();
            if !used {
                walk.writer.write(batch, at, &outcome, &memory.names);
            } else if counts {
                let origin = memory.containers[container].origin.clone();
                walk.made.push(SyntheticEvent { before: at + 1, place, origin, outcome });
            }
            used |= counts;
            place.key.index += 1;
        }
        while memory.open > OPEN {
            self.evict(memory, batch, at, walk);
        }
    }

    /// Returns the index of a row's container, adding it and evicting another if needed.
    fn container(
        &self,
        memory: &mut ExtractState,
        batch: &mut Batch,
        row: &Row,
        at: usize,
        walk: &mut BatchWalk,
    ) -> Option<usize> {
        let origin = usize::from(row.origin);
        if let Some(Some(known)) = walk.containers.get(origin) {
            return Some(*known);
        }
        let shared = batch.origins.get(origin)?.clone();
        let found = match memory.find(&shared.origin) {
            Some(found) => found,
            None => {
                if let Some(oldest) = memory.longest_unused() {
                    self.settle(memory, oldest, false, |_| true, at, &mut walk.made);
                    memory.containers.remove(oldest);
                    batch.tally.evicted += 1;
                    walk.containers.clear();
                    memory.refresh();
                }
                memory.add(&shared)
            }
        };
        if walk.containers.len() <= origin {
            walk.containers.resize(origin + 1, None);
        }
        walk.containers[origin] = Some(found);
        Some(found)
    }

    fn evict(&self, memory: &mut ExtractState, batch: &mut Batch, at: usize, walk: &mut BatchWalk) {
        let Some(container) = memory.containers.iter_mut().max_by_key(|c| c.open.len()) else { return };
        let origin = container.origin.clone();
        let made = &mut walk.made;
        container.evict(|call, outcome| made.push(SyntheticEvent::call(at, &origin, call, outcome)));
        memory.open = memory.open.saturating_sub(1);
        batch.tally.evicted += 1;
    }

    fn settle(
        &self,
        memory: &mut ExtractState,
        container: usize,
        lost: bool,
        due: impl Fn(&tool_call::ToolCall) -> bool,
        before: usize,
        made: &mut Vec<SyntheticEvent>,
    ) {
        let container = &mut memory.containers[container];
        let origin = container.origin.clone();
        container.settle(lost, due, |call, outcome| {
            made.push(SyntheticEvent::call(before, &origin, call, outcome))
        });
    }

    /// Flushes the timed-out calls as events before row `at`.
    fn expire(
        &self,
        memory: &mut ExtractState,
        time: Nanos,
        seq: u64,
        at: usize,
        made: &mut Vec<SyntheticEvent>,
    ) {
        let first = made.len();
        for container in 0..memory.containers.len() {
            self.settle(memory, container, false, |call| is_due(call, time, seq), at, made);
        }
        made[first..].sort_by_key(|made| made.place.key);
        memory.refresh();
    }
}

/// `tool_call: `, `tool_error: `, `tool_duration: ` at the start of a message, which may still be escaped.
fn document_head(text: &[u8], found: &mut Observations<'_>) -> bool {
    let (phase, rest) = match text {
        [_, _, _, _, _, b'c', b'a', b'l', b'l', b':', rest @ ..] => (CallPhase::Call, rest),
        [_, _, _, _, _, b'e', b'r', b'r', b'o', b'r', b':', rest @ ..] => (CallPhase::Error, rest),
        _ => match text.strip_prefix(b"tool_duration:") {
            Some(rest) => (CallPhase::Duration, rest),
            None => return false,
        },
    };
    phrases::document_line(phase, rest, found)
}

impl Scan for Extract {
    type State = ExtractState;

    fn check(&self, input: &Schema, _settings: &Settings<'_>, _diags: &mut Diags) -> Schema {
        let mut schema = input.clone();
        for field in [
            Field::TOOL_NAME,
            Field::TOOL_CALL,
            Field::TOOL_ERROR,
            Field::TOOL_DURATION,
            Field::TOOL_END,
            Field::EVENT_KIND,
        ] {
            schema.set_known(field, Presence::Maybe, KIND.name);
        }
        schema
    }

    fn start(&self) -> ExtractState {
        ExtractState::default()
    }

    fn apply(&self, memory: &mut ExtractState, batch: &mut Batch, _now: Nanos) {
        memory.tidy();
        let mut walk = BatchWalk::default();
        let mut hits = self.search.hits();
        for at in 0..batch.rows.len() {
            if !batch.rows[at].alive() || batch.rows[at].flags.has(RowFlags::MADE) {
                continue;
            }
            let row = batch.rows[at];
            let is_extracted = row.flags.has(RowFlags::EXTRACTED);
            if is_extracted && !memory.exported && own_export::tells(batch, at) {
                memory.be_exported(&batch.partition.origin.origin);
                walk.containers.clear();
            }
            let time = clock(row.engine_time, row.timestamp);
            if (time != NO_TIME && time >= memory.due) || row.key.seq >= memory.due_seq {
                self.expire(memory, time, row.key.seq, at, &mut walk.made);
            }
            if is_extracted {
                continue;
            }
            walk.scratch.clear();
            if !self.recognise_document(batch, &row, &mut walk.scratch) {
                if !hits.any(batch, &row) {
                    continue;
                }
                self.recognise(batch, &row, &mut walk.scratch);
            }
            if walk.scratch.seen.is_empty() || memory.exported && own_export::take(batch, at) {
                continue;
            }
            self.note(memory, batch, at, &mut walk);
        }
        for (origin, container) in walk.containers.iter().enumerate() {
            if let Some(container) = container.and_then(|at| memory.containers.get(at)) {
                batch.calls.push(synthetic_events::calls_of(origin, container, &memory.names));
            }
        }
        synthetic_events::insert(batch, walk.made, &mut walk.writer, &memory.names);
    }

    fn release(&self, memory: &mut ExtractState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        let mut made = Vec::new();
        let at = batch.rows.len();
        memory.exported &= matches!(end, FlushReason::Clock | FlushReason::Pause);
        for container in 0..memory.containers.len() {
            match end {
                // Only the container engine's time is comparable with the clock; a line's timestamp may be arbitrary.
                FlushReason::Clock => self.settle(
                    memory,
                    container,
                    false,
                    |call| call.place.engine_time != NO_TIME && is_due(call, now, 0),
                    at,
                    &mut made,
                ),
                FlushReason::Pause | FlushReason::Text => {}
                FlushReason::Input => self.settle(memory, container, false, |_| true, at, &mut made),
                FlushReason::Life => {
                    let origin = synthetic_events::origin_of(batch, &memory.containers[container].origin);
                    let mut calls =
                        synthetic_events::calls_of(origin, &memory.containers[container], &memory.names);
                    // No call is running after the container exits.
                    calls.running.iter_mut().for_each(Vec::clear);
                    batch.calls.push(calls);
                    self.settle(memory, container, true, |_| true, at, &mut made);
                    memory.containers[container].forget();
                }
            }
        }
        if matches!(end, FlushReason::Clock | FlushReason::Pause | FlushReason::Text) && made.is_empty() {
            return;
        }
        made.sort_by_key(|made| made.place.key);
        memory.refresh();
        synthetic_events::insert(batch, made, &mut OutcomeWriter::default(), &memory.names);
    }

    fn pushdown_hint(&self, _input: &Schema) -> PushdownHint {
        match self.needles() {
            Some(needles) => PushdownHint::Passes(needles),
            None => PushdownHint::Opaque("a rule of `extract` has no required literal"),
        }
    }
}

#[cfg(test)]
mod tests;
