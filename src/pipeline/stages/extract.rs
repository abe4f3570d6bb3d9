//! `extract`: finds tool calls, their errors and durations in server logs.
//!
//! * A call counts once even if several lines describe it. Counters never decrease, and no line is buffered. See
//!   [`correlation`].
//! * Counts are stored in the fields of the line that causes them. A call whose end is not logged gets a synthetic
//!   event on timeout, at the end of the input, or when the container exits.
//! * Results come from messages and fields, never from arrival times. Those only limit the wait of a response.
//! * A record without any of the [`prefilter`]'s literals yields nothing and changes no state, unless it is a received
//!   span, or from an export or a desktop client's log.
//! * Records exported by mcpp already contain the counts. Only [`outcomes`] may complete them.

mod call_line;
pub mod correlation;
pub mod custom_rule;
pub mod duration;
mod exported_calls;
pub mod fault_rules;
mod js_object;
pub mod json_rpc;
mod mounted;
mod nested_fields;
pub mod observation;
pub mod otel;
mod outcome_words;
mod outcomes;
mod own_export;
pub mod phrases;
mod pod_repeats;
pub mod prefilter;
pub mod program_catalog;
mod program_parsers;
mod quotation;
pub mod record;
mod relayed;
mod rule_pattern;
pub mod rust_tracing;
mod sentence;
pub mod settings;
pub mod span_history;
pub mod state;
pub mod structured;
pub mod synthetic_events;
pub mod tool_call;
pub mod wording;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Scan, StageKind};
use crate::base::config::{Diags, Settings};
use crate::base::event::{
    Batch, Cell, Field, FlushReason, Level, NO_TIME, Nanos, Presence, Row, RowFlags, Schema, SharedOrigin,
    Value, Wrapping,
};
use crate::base::lexer::ansi;
use crate::pipeline::skipping::field_need::FieldNeed;
use crate::pipeline::skipping::{PushdownHint, RequiredLiterals};
use correlation::responses::MAX_RESPONSES;
use correlation::{ContainerCalls, RecordOutcome};
use custom_rule::ExtractRule;
use mounted::MountedFailure;
use observation::{CallFormat, CallPhase, NameEvidence, Observation, Observations, RecognizerScratch};
use prefilter::{FamilySearch, FormatFamilies};
use record::RecordView;
use settings::{ExtractSettings, build};
use state::{ExtractState, MAX_OPEN_CALLS, ToolNames, is_due};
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
    /// Nothing uses its results.
    is_unneeded: bool,
}

/// Working state of `apply` for one batch.
#[derive(Default)]
struct BatchWalk {
    scratch: RecognizerScratch,
    synthetic: Vec<SyntheticEvent>,
    /// The container index for each origin index of the batch.
    containers: Vec<Option<usize>>,
    /// Writes tool names and counts to rows.
    writer: OutcomeWriter,
}

impl Extract {
    /// Creates the stage with custom `rules` and, if `tools` is set, the user's rules files and the built-in formats.
    pub fn new(tools: bool, mut rules: Vec<ExtractRule>) -> Extract {
        if tools {
            rules.extend(program_catalog::installed().iter().flat_map(|program| program.compiled.clone()));
        }
        let all = rules.iter().any(|rule| rule.required_literals.is_none());
        let texts = rules
            .iter()
            .filter_map(|rule| rule.required_literals.as_ref())
            .flat_map(|needles| &needles.texts);
        let texts: Vec<String> = texts.map(|text| text.to_string()).collect();
        let search = FamilySearch::new(tools, &texts, all);
        Extract { tools, rules, search, is_unneeded: false }
    }

    /// `extract: tools`.
    pub fn tools() -> Extract {
        Extract::new(true, Vec::new())
    }

    /// Literals of which a relevant record must contain one; `None` if a rule has none.
    pub fn required_literals(&self) -> Option<RequiredLiterals> {
        let mut literals = if self.tools {
            RequiredLiterals::texts(&prefilter::built_in_literals())
        } else {
            RequiredLiterals::default()
        };
        for rule in &self.rules {
            literals.or(rule.required_literals.as_ref()?);
        }
        Some(literals)
    }

    /// Fast path for the documented `tool_call:` format, which most relevant records use.
    fn recognise_document(&self, batch: &Batch, row: &Row, scratch: &mut RecognizerScratch) -> bool {
        let stored = batch.text.stored(row.message);
        self.tools
            && self.rules.is_empty()
            && stored.starts_with(b"tool_")
            && document_head(stored, &mut Observations { names: &mut scratch.names, seen: &mut scratch.seen })
    }

    /// Runs the recognisers on a record and stores the observations in `scratch`. Returns the origin that a call line
    /// names.
    fn recognise(
        &self,
        batch: &Batch,
        at: usize,
        scratch: &mut RecognizerScratch,
    ) -> Option<Arc<SharedOrigin>> {
        let row = &batch.rows[at];
        let RecognizerScratch { text, unescaped: more, error_text, names, seen } = scratch;
        let mut found = Observations { names, seen };
        text.clear();
        let plain = batch.text.plain(row.message, more);
        ansi::strip_into(plain, text);
        let mut logger = Vec::new();
        let logger = record::plain(batch.value(at, Field::LOGGER), &mut logger);
        let record = RecordView { batch, row, text, logger };
        if self.tools && call_line::recognise(&record, &mut found) {
            return call_line::named_origin(&record);
        }
        match self.try_rules(&record, more, &mut found) {
            Some(text) => *error_text = text,
            None if self.tools => self.recognise_own_line(record, &mut found),
            None => {}
        }
        None
    }

    /// Lets an exported record open or end a call in flight.
    fn follow_exported_call(
        &self,
        state: &mut ExtractState,
        batch: &Batch,
        at: usize,
        scratch: &mut RecognizerScratch,
    ) {
        scratch.clear();
        let message = batch.text.stored(batch.rows[at].message);
        if message.starts_with(b"tool call ") || message == b"watching tool calls" {
            self.recognise(batch, at, scratch);
        }
        let seen = scratch.seen.first().filter(|seen| seen.format == CallFormat::CallLine);
        let line = seen.map(|seen| (seen, &scratch.names[seen.name.clone().unwrap_or_default()]));
        state.exported_calls.apply(batch, at, line);
    }

    /// Runs the built-in recognisers on a line of the server.
    fn recognise_own_line(&self, record: RecordView<'_>, found: &mut Observations<'_>) {
        let RecordView { batch, row, text, .. } = record;
        if matches!(batch.origin(row).wrapping, Some(Wrapping::Client { .. }))
            && program_catalog::built_in().iter().any(|one| one.client && one.recognise(&record, found))
        {
            return;
        }
        let families = self.search.families(batch, row);
        if families.intersects(FormatFamilies::RELAYED)
            && let Some(messages) = relayed::messages(text)
        {
            // The level and the fields are the gateway's.
            let row = &Row { level: None, fields_len: 0, ..*row };
            for text in &messages {
                recognise_families(&RecordView { row, text, ..record }, self.search.families_in(text), found);
            }
            return;
        }
        recognise_families(&record, families, found);
    }

    fn try_rules(
        &self,
        record: &RecordView<'_>,
        more: &mut Vec<u8>,
        found: &mut Observations<'_>,
    ) -> Option<Vec<u8>> {
        if self.rules.is_empty() {
            return None;
        }
        let mut plain = std::mem::take(more);
        let line = record.batch.text.plain(record.row.raw, &mut plain);
        let mut clean = Vec::new();
        let line = if memchr::memchr(ansi::ESC, line).is_some() {
            ansi::strip_into(line, &mut clean);
            &clean
        } else {
            line
        };
        let line = if line == record.text { &[] } else { line };
        let matched = self.rules.iter().find_map(|rule| rule.try_match(record, line, found));
        *more = plain;
        matched
    }

    /// Correlates a record's observations and writes the outcomes to its row or to synthetic events.
    fn correlate(&self, state: &mut ExtractState, batch: &mut Batch, at: usize, walk: &mut BatchWalk) {
        let row = batch.rows[at];
        let Some(container) = self.container(state, batch, &row, at, walk) else { return };
        let mut record = RecordRef::from_row(batch, &row);
        let mut used = false;
        count_saved_sentences(state, container, at, &mut walk.synthetic);
        for seen in &mut walk.scratch.seen {
            if seen.phase == CallPhase::Exit {
                batch.rows[at].level = row.level.max(seen.error.map(|_| Level::Error));
                self.end_container(state, container, true, at, &mut walk.synthetic);
                return state.refresh();
            }
            let mut name = match &seen.name {
                Some(range) => ToolNames::intern(&mut state.names, &walk.scratch.names[range.clone()]),
                None => NAMELESS,
            };
            if is_observed_elsewhere(batch, &row, seen)
                || state.containers[container].ignores_own_lines() && seen.format.is_servers_own()
            {
                // A single sentence is too little evidence for a name or a level, unless it explains a named tool's failure.
                if seen.evidence == NameEvidence::Format
                    || seen.evidence == NameEvidence::Stated && seen.error.is_some()
                {
                    mark_failure(&mut batch.rows[at], seen);
                    let has_relay = state.containers[container].ignores_own_lines()
                        || batch.partition.origin.observed.has_proxy;
                    if has_relay
                        && seen.format.is_servers_own()
                        && seen.error.is_some_and(|class| !class.is_callers_fault())
                    {
                        batch.rows[at].flags.set(RowFlags::FAILURE_BESIDE_RELAY);
                    }
                    walk.writer.write(batch, at, &RecordOutcome::uncounted(name), &state.names);
                }
                return;
            }
            if seen.parent != 0
                && !otel::nesting::admit(state, container, seen, name, &record, at, &mut walk.synthetic)
            {
                record.key.index += 1;
                continue;
            }
            let mut is_counted = false;
            if matches!(seen.format, CallFormat::Error | CallFormat::Handler)
                && seen.error.is_some()
                && seen.duration.is_none()
            {
                match state.containers[container].resolve_mounted(seen, name, &record, &state.names) {
                    MountedFailure::Of(tool) => name = tool,
                    MountedFailure::CountedAsInner => is_counted = true,
                    MountedFailure::Repeated => {
                        mark_failure(&mut batch.rows[at], seen);
                        return walk.writer.write(batch, at, &RecordOutcome::uncounted(name), &state.names);
                    }
                }
            }
            if seen.evidence != NameEvidence::Format {
                let calls = &mut state.containers[container];
                let mut emit = events_of(calls.origin.clone(), at, &mut walk.synthetic);
                let before = calls.open.len();
                *seen = calls.judge_sentence(seen.clone(), name, &mut emit);
                if calls.open.len() != before {
                    state.refresh();
                }
            }
            if !state.containers[container].unclaimed.reports.is_empty() {
                lapse(&mut state.containers[container], seen.format, false, at, &mut walk.synthetic);
            }
            let before = state.containers[container].open.len();
            let mut outcome = state.containers[container].observe(seen, name, &record);
            outcome.error = outcome.error.filter(|_| !is_counted);
            let after = state.containers[container].open.len();
            state.open = state.open + after - before;
            let ContainerCalls { open, responses, .. } = &state.containers[container];
            let pending = match seen.phase {
                CallPhase::Start | CallPhase::Middle => Some(ToolCall::new(record, name)),
                CallPhase::End if seen.is_result => responses.back().copied(),
                CallPhase::End => open.front().copied().filter(|call| call.unnamed.is_some()),
                _ => None,
            };
            if let Some(call) = pending {
                state.schedule_timeout(&call);
            }
            mark_failure(&mut batch.rows[at], seen);
            let counts = outcome.counts();
            if !used {
                if let Some(pod) = &batch.partition.origin.pod_member {
                    outcome = pod_repeats::unrepeated(outcome, &record, pod, &state.names);
                }
                walk.writer.write(batch, at, &outcome, &state.names);
            } else if counts {
                let origin = state.containers[container].origin.clone();
                walk.synthetic.push(SyntheticEvent { before: at + 1, record, origin, outcome });
            }
            used |= counts;
            record.key.index += 1;
        }
        let calls = &mut state.containers[container];
        if calls.responses.len() > MAX_RESPONSES {
            calls.settle_response(&mut events_of(calls.origin.clone(), at, &mut walk.synthetic));
            state.refresh();
        }
        while state.open > MAX_OPEN_CALLS {
            self.evict(state, batch, at, walk);
        }
    }

    /// Ends the counting of the server's own lines at the first call line, and moves the row to the origin it names.
    #[inline(never)]
    fn prepare_call_line(
        &self,
        state: &mut ExtractState,
        batch: &mut Batch,
        at: usize,
        named: Option<Arc<SharedOrigin>>,
        walk: &mut BatchWalk,
    ) {
        let row = batch.rows[at];
        let Some(host) = self.container(state, batch, &row, at, walk) else { return };
        batch.partition.origin.has_call_lines.store(true, Ordering::Relaxed);
        let mut logged = None;
        if !state.containers[host].has_call_lines {
            // No call line repeats a call from before the start line.
            let is_start = walk.scratch.seen[0].phase == CallPhase::Watching;
            if is_start {
                // The container engine copies each stream on its own, so a response may overtake the start line.
                let is_later =
                    |call: &ToolCall| row.timestamp != NO_TIME && call.place.engine_time >= row.timestamp;
                state.containers[host].responses.retain(|response| !is_later(response));
                self.end_container(state, host, false, at, &mut walk.synthetic);
            }
            let calls = &mut state.containers[host];
            calls.ignore_own_lines();
            let taken = (std::mem::take(&mut calls.open), std::mem::take(&mut calls.done));
            logged = (!is_start).then_some(taken);
            if is_start {
                state.refresh();
            }
        }
        move_to(batch, at, named);
        let row = batch.rows[at];
        if let Some((open, done)) = logged
            && let Some(target) = self.container(state, batch, &row, at, walk)
        {
            state.containers[target].open.extend(open);
            state.containers[target].done = done;
        }
    }

    /// Returns the index of a row's container, adding it and evicting another if needed.
    fn container(
        &self,
        state: &mut ExtractState,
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
        let found = match state.find(&shared.origin) {
            Some(found) => found,
            None => {
                if let Some(oldest) = state.eviction_candidate() {
                    self.end_container(state, oldest, false, at, &mut walk.synthetic);
                    state.containers.remove(oldest);
                    batch.counts.evicted += 1;
                    walk.containers.clear();
                    state.refresh();
                }
                state.add(&shared)
            }
        };
        if walk.containers.len() <= origin {
            walk.containers.resize(origin + 1, None);
        }
        walk.containers[origin] = Some(found);
        Some(found)
    }

    fn evict(&self, state: &mut ExtractState, batch: &mut Batch, at: usize, walk: &mut BatchWalk) {
        let Some(container) = state.containers.iter_mut().max_by_key(|c| c.open.len()) else { return };
        container.evict(events_of(container.origin.clone(), at, &mut walk.synthetic));
        state.open = state.open.saturating_sub(1);
        batch.counts.evicted += 1;
    }

    fn flush_container(
        &self,
        state: &mut ExtractState,
        container: usize,
        lost: bool,
        due: impl Fn(&tool_call::ToolCall) -> bool,
        before: usize,
        synthetic: &mut Vec<SyntheticEvent>,
    ) {
        otel::nesting::flush_due(state, container, &due, before, synthetic);
        let container = &mut state.containers[container];
        container.flush_due(lost, due, events_of(container.origin.clone(), before, synthetic));
    }

    /// Counts everything that a container still holds, because no more lines follow.
    fn end_container(
        &self,
        state: &mut ExtractState,
        container: usize,
        lost: bool,
        before: usize,
        synthetic: &mut Vec<SyntheticEvent>,
    ) {
        count_saved_sentences(state, container, before, synthetic);
        self.flush_container(state, container, lost, |_| true, before, synthetic);
        for weaker in CallFormat::ALL {
            lapse(&mut state.containers[container], weaker, true, before, synthetic);
        }
    }

    /// Flushes the timed-out calls as events before row `at`.
    fn expire(
        &self,
        state: &mut ExtractState,
        time: Nanos,
        seq: u64,
        at: usize,
        synthetic: &mut Vec<SyntheticEvent>,
    ) {
        let first = synthetic.len();
        for container in 0..state.containers.len() {
            self.flush_container(state, container, false, |call| is_due(call, time, seq), at, synthetic);
        }
        synthetic[first..].sort_by_key(|made| made.record.key);
        state.refresh();
    }
}

/// Lets the precedence over `weaker` lapse if it is due. The recovered counts become events before row `before`.
fn lapse(
    calls: &mut ContainerCalls,
    weaker: CallFormat,
    is_ending: bool,
    before: usize,
    synthetic: &mut Vec<SyntheticEvent>,
) {
    calls.lapse(weaker, is_ending, &mut events_of(calls.origin.clone(), before, synthetic));
}

/// Returns a function that turns counts into events before row `before`.
fn events_of(
    origin: Arc<SharedOrigin>,
    before: usize,
    synthetic: &mut Vec<SyntheticEvent>,
) -> impl FnMut(&ToolCall, RecordOutcome) {
    move |call, outcome| synthetic.push(SyntheticEvent::call(before, &origin, call, outcome))
}

/// Gives a relay's line the origin that it names.
fn move_to(batch: &mut Batch, at: usize, named: Option<Arc<SharedOrigin>>) {
    if let Some(origin) = named {
        let index = batch.origin_index(&origin);
        batch.rows[at].origin = u16::try_from(index).unwrap_or(batch.rows[at].origin);
    }
}

fn set_error_text(batch: &mut Batch, row: usize, text: &[u8]) {
    if !text.is_empty() {
        let span = batch.text.push(text);
        batch.set(row, Field::TOOL_ERROR_TEXT, Cell::Text(span));
    }
}

/// Gives a failure without a level of its own the level ERROR.
#[inline(always)]
fn mark_failure(row: &mut Row, seen: &Observation) {
    let lacks_level =
        row.level.is_none() || row.flags.has(RowFlags::LEVEL_OF_ENVELOPE) && row.level < Some(Level::Warn);
    if seen.error.is_some() && lacks_level && !seen.deferred && seen.phase != CallPhase::Cancel {
        row.level = Some(Level::Error);
    }
}

/// Turns the uncounted sentences of a checkpoint into events before row `before`.
#[inline(always)]
fn count_saved_sentences(
    state: &mut ExtractState,
    container: usize,
    before: usize,
    synthetic: &mut Vec<SyntheticEvent>,
) {
    let calls = &mut state.containers[container];
    if !calls.saved_sentences.uncounted.is_empty() {
        calls.observe_saved_sentences(&mut events_of(calls.origin.clone(), before, synthetic));
        state.refresh();
    }
}

/// Withdraws the coverage of a log whose calls another partition observes, so that the two do not alternate.
fn leave_coverage_to_observer(batch: &mut Batch) {
    if batch.partition.origin.has_observer() || batch.partition.origin.observed.is_sidecar {
        batch.calls.clear();
    }
    let origins = &batch.origins;
    batch.calls.retain(|calls| origins.get(usize::from(calls.origin)).is_none_or(|one| !one.has_observer()));
}

/// Whether another partition counts the call. A proxy outranks a relay in the container, which outranks spans, which
/// outrank the server's own lines.
#[inline(always)]
fn is_observed_elsewhere(batch: &Batch, row: &Row, seen: &Observation) -> bool {
    let observed = &batch.partition.origin.observed;
    match seen.format {
        CallFormat::CallLine => observed.is_proxied(row.engine_time),
        _ if row.flags.has(RowFlags::OTLP) => batch.origin(row).observed.has_proxy,
        _ => observed.contains(row.engine_time),
    }
}

/// Runs the built-in recognisers of the given families until one accepts the record.
fn recognise_families(record: &RecordView<'_>, families: FormatFamilies, found: &mut Observations<'_>) {
    let (text, before) = (record.text, found.seen.len());
    // Everything inside a message is the client's or the tool's data.
    if families.intersects(FormatFamilies::RPC) && json_rpc::whole_message(record, found) {
        return;
    }
    if families.intersects(FormatFamilies::DOCUMENT) {
        phrases::document(text, found);
        if found.seen.len() > before {
            return;
        }
    }
    // Checked first, because its error text may resemble a framework line.
    if families.intersects(FormatFamilies::METHOD) && structured::middleware(record, found) {
        return;
    }
    if families.intersects(FormatFamilies::FRAMEWORK) && phrases::framework(text, found) {
        return;
    }
    if families.intersects(FormatFamilies::PROGRAMS) {
        let mut programs = program_catalog::built_in().iter().enumerate().filter(|(_, one)| !one.client);
        if programs
            .any(|(at, one)| families.intersects(FormatFamilies::program(at)) && one.recognise(record, found))
        {
            return;
        }
    }
    if families.intersects(FormatFamilies::RPC) {
        json_rpc::messages(record, found);
        if found.seen.len() > before {
            let session = record.session();
            found.seen[before..].iter_mut().for_each(|seen| seen.session = session);
            return;
        }
    }
    if families.intersects(FormatFamilies::METHOD) && json_rpc::request_without_id(record, found) {
        return;
    }
    if families.intersects(FormatFamilies::METHOD.union(FormatFamilies::FIELD))
        && structured::mcp_go(record, found)
    {
        return;
    }
    if families.intersects(FormatFamilies::RMCP) && rust_tracing::rmcp(record, found) {
        return;
    }
    if families.intersects(FormatFamilies::SPAN) && rust_tracing::spans(record, found) {
        return;
    }
    if families.intersects(FormatFamilies::OTEL) && otel::spans(record, found) {
        return;
    }
    if families.intersects(FormatFamilies::FIELD.union(FormatFamilies::METHOD)) {
        structured::record(record, found);
    }
    if families.intersects(FormatFamilies::SENTENCE) && found.seen.len() == before {
        sentence::recognise(record, found);
    }
    if families.intersects(FormatFamilies::RESULT) && found.seen.len() == before {
        json_rpc::result_without_id(record, found);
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

impl Extract {
    fn extract(&self, state: &mut ExtractState, batch: &mut Batch) {
        if self.is_unneeded {
            return;
        }
        state.compact_names();
        let mut walk = BatchWalk::default();
        let mut hits = self.search.hits();
        for at in 0..batch.rows.len() {
            if !batch.rows[at].alive() || batch.rows[at].flags.has(RowFlags::EMITTED) {
                continue;
            }
            let row = batch.rows[at];
            let is_extracted = row.flags.has(RowFlags::EXTRACTED);
            if is_extracted && !state.exported && own_export::implies_export(batch, at) {
                state.mark_exported(&batch.partition.origin.origin);
                walk.containers.clear();
            }
            if is_extracted && state.may_be_rewritten() && own_export::implies_rewritten(batch, at) {
                state.mark_rewritten();
                walk.containers.clear();
            }
            let time = clock(row.engine_time, row.timestamp);
            if (time != NO_TIME && time >= state.due) || row.key.seq >= state.due_seq {
                self.expire(state, time, row.key.seq, at, &mut walk.synthetic);
            }
            // An export has the counts, but not this text.
            if is_extracted
                && !self.rules.is_empty()
                && batch.assigned_value(at, Field::TOOL_ERROR) != Value::Missing
            {
                walk.scratch.clear();
                self.recognise(batch, at, &mut walk.scratch);
                set_error_text(batch, at, &walk.scratch.error_text);
            }
            if is_extracted
                && (!state.exported_calls.is_empty()
                    || batch.text.stored(row.message) == exported_calls::RUNNING)
            {
                self.follow_exported_call(state, batch, at, &mut walk.scratch);
            }
            if is_extracted || row.flags.has(RowFlags::DAMAGED) {
                continue;
            }
            walk.scratch.clear();
            let mut named = None;
            let is_received = row.flags.has(RowFlags::OTLP);
            let is_traced = is_received && self.tools && otel::read_received(batch, at, &mut walk.scratch);
            if !is_traced && !self.recognise_document(batch, &row, &mut walk.scratch) {
                if !hits.any(batch, &row) {
                    continue;
                }
                named = self.recognise(batch, at, &mut walk.scratch);
                set_error_text(batch, at, &walk.scratch.error_text);
                let RecognizerScratch { names, seen, .. } = &mut walk.scratch;
                if !seen.is_empty() {
                    batch.rows[at].flags.set(RowFlags::CALL_TEXT);
                }
                let is_known =
                    |name: Range<usize>| state.knows_tool(&batch.origin(&row).origin, &names[name]);
                seen.retain(|seen| {
                    seen.evidence != NameEvidence::Guessed || seen.name.clone().is_some_and(is_known)
                });
                // From here on, only a sentence has weaker evidence.
                for seen in seen.iter_mut().filter(|seen| seen.format == CallFormat::Record) {
                    seen.evidence = NameEvidence::Format;
                }
            } else {
                batch.rows[at].flags.set(RowFlags::CALL_TEXT);
            }
            if walk.scratch.seen.is_empty() {
                move_to(batch, at, named.take());
            }
            if walk.scratch.seen.is_empty()
                || is_received && !is_traced && state.spans.is_repeated_record(batch, at)
                || state.exported && own_export::mark_if_exported(batch, at, state.rewritten)
            {
                continue;
            }
            if walk.scratch.seen[0].format == CallFormat::CallLine {
                self.prepare_call_line(state, batch, at, named, &mut walk);
            }
            self.correlate(state, batch, at, &mut walk);
        }
        for (origin, container) in walk.containers.iter().enumerate() {
            if let Some(container) = container.and_then(|at| state.containers.get(at)) {
                batch.calls.push(synthetic_events::call_coverage(origin, container, &state.names));
            }
        }
        state.exported_calls.report(batch);
        leave_coverage_to_observer(batch);
        pod_repeats::reconcile(batch, &mut walk.synthetic, &state.names);
        synthetic_events::insert(batch, walk.synthetic, &mut walk.writer, &state.names);
        state.pasts.judge(batch, 0, &mut |batch, word| walk.writer.word(batch, word));
    }
}

impl Scan for Extract {
    type State = ExtractState;

    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        if input.unnested {
            let help = Some("put it before `unnest`, unless the elements are the calls".to_owned());
            diags.warning(
                settings.range(),
                "a record's call counts once per element",
                "after `unnest`",
                help,
            );
        }

        let mut schema = input.clone();
        for field in [
            Field::TOOL_NAME,
            Field::TOOL_CALL,
            Field::TOOL_ERROR,
            Field::TOOL_FAULT,
            Field::TOOL_DURATION,
            Field::TOOL_END,
            Field::TOOL_ERROR_TEXT,
            Field::EVENT_KIND,
        ] {
            schema.set_known(field, Presence::Maybe, KIND.name);
        }
        schema
    }

    fn apply(&self, state: &mut ExtractState, batch: &mut Batch, _now: Nanos) {
        self.extract(state, batch);
    }

    fn flush(&self, state: &mut ExtractState, batch: &mut Batch, now: Nanos, reason: FlushReason) {
        let mut synthetic = Vec::new();
        let at = batch.rows.len();
        state.exported &= matches!(reason, FlushReason::Idle | FlushReason::LivePause | FlushReason::Stop);
        state.rewritten &= state.exported;
        if reason == FlushReason::EndOfInput {
            state.exported_calls.end_all();
            state.exported_calls.report(batch);
        }
        for container in 0..state.containers.len() {
            if matches!(reason, FlushReason::Idle | FlushReason::LivePause) {
                let calls = &mut state.containers[container];
                calls.age_responses(now, &mut events_of(calls.origin.clone(), at, &mut synthetic));
            }
            match reason {
                // Only the container engine's time is comparable with the clock; a line's timestamp may be arbitrary.
                FlushReason::Idle => self.flush_container(
                    state,
                    container,
                    false,
                    |call| call.place.engine_time != NO_TIME && is_due(call, now, 0),
                    at,
                    &mut synthetic,
                ),
                FlushReason::LivePause | FlushReason::EndOfText | FlushReason::Stop => {}
                FlushReason::EndOfInput => self.end_container(state, container, false, at, &mut synthetic),
                FlushReason::ContainerExit => {
                    let origin = batch.origin_index(&state.containers[container].origin);
                    let mut calls =
                        synthetic_events::call_coverage(origin, &state.containers[container], &state.names);
                    // No call is running after the container exits.
                    calls.running.iter_mut().for_each(Vec::clear);
                    batch.calls.push(calls);
                    self.end_container(state, container, true, at, &mut synthetic);
                    state.containers[container].reset();
                }
            }
        }
        state.refresh();
        if matches!(
            reason,
            FlushReason::Idle | FlushReason::LivePause | FlushReason::EndOfText | FlushReason::Stop
        ) && synthetic.is_empty()
        {
            return;
        }
        leave_coverage_to_observer(batch);
        synthetic.sort_by_key(|made| made.record.key);
        pod_repeats::reconcile(batch, &mut synthetic, &state.names);
        let mut writer = OutcomeWriter::default();
        synthetic_events::insert(batch, synthetic, &mut writer, &state.names);
        state.pasts.judge(batch, at, &mut |batch, word| writer.word(batch, word));
    }

    fn narrow(&mut self, need: &Arc<FieldNeed>) {
        self.is_unneeded = !need.depends_on_extract;
    }

    fn pushdown_hint(&self, _input: &Schema) -> PushdownHint {
        match self.required_literals() {
            Some(literals) => PushdownHint::Passes(literals),
            None => PushdownHint::Opaque("a rule of `extract` has no required literal"),
        }
    }
}

#[cfg(test)]
mod tests;
