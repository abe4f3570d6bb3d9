//! The per-partition state of `extract`: containers, their calls and tool names.
//!
//! * Cloned for every batch: calls are plain data, and names are copy-on-write.
//! * Bounded by [`MAX_OPEN_CALLS`], [`MAX_CONTAINERS`] and [`MAX_NAMES`]. Evicted calls are flushed and counted.

use std::sync::{Arc, LazyLock};

use rustc_hash::FxHashMap;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::base::event::stage_state::state_text;
use crate::base::event::{EventKey, NO_FORMAT, NO_TIME, Nanos, Origin, SharedOrigin, Signals, StageState};
use crate::base::text::json_yaml::object;

use super::correlation::lapse::Unclaimed;
use super::correlation::sentences::SavedSentences;
use super::correlation::{ContainerCalls, START_TIMEOUT_RECORDS};
use super::exported_calls::ExportedCalls;
use super::observation::CallFormat;
use super::outcomes::ToolPasts;
use super::span_history::SpanHistory;
use super::tool_call::{NAMELESS, ToolCall};

/// Maximum number of open calls per partition.
pub const MAX_OPEN_CALLS: usize = 10_000;

/// Maximum number of containers per partition. Input such as `docker compose logs` has several.
pub const MAX_CONTAINERS: usize = 1_000;

/// Number of tool names above which unused ones are removed.
pub const MAX_NAMES: usize = 16_384;

/// Format version of the saved state.
const VERSION: u64 = 1;

/// Interned tool names.
#[derive(Clone, Debug, Default)]
pub struct ToolNames {
    list: Vec<Arc<str>>,
    numbers: FxHashMap<Arc<[u8]>, u32>,
}

impl ToolNames {
    /// Returns the name with this number, if any.
    pub fn get(&self, number: u32) -> Option<&str> {
        self.list.get(number as usize).map(|name| &**name)
    }

    /// Returns the name as a shared string.
    pub fn shared(&self, number: u32) -> Option<Arc<str>> {
        self.list.get(number as usize).cloned()
    }

    /// Returns the number of a name, adding it if it is new. Invalid UTF-8 counts as no name.
    #[inline(always)]
    pub fn intern(this: &mut Arc<ToolNames>, name: &[u8]) -> u32 {
        if let Some(number) = this.numbers.get(name) {
            return *number;
        }
        let Ok(name) = std::str::from_utf8(name) else { return NAMELESS };
        let names = Arc::make_mut(this);
        let number = names.list.len() as u32;
        let name: Arc<str> = name.into();
        names.list.push(name.clone());
        names.numbers.insert(name.into(), number);
        number
    }
}

/// The state of one partition.
#[derive(Clone, Debug)]
pub struct ExtractState {
    /// Names of tools.
    pub names: Arc<ToolNames>,
    /// Containers, in order of appearance.
    pub containers: Vec<ContainerCalls>,
    /// Upper bound on the number of open calls across all containers.
    pub open: usize,
    /// When the first pending call times out, in log time.
    pub due: Nanos,
    /// The same for calls without a time, as a record sequence number.
    pub due_seq: u64,
    /// Whether the partition contains mcpp's own export; see `own_export.rs`.
    pub exported: bool,
    /// Whether another tool has rewritten that export.
    pub rewritten: bool,
    /// The calls that are in flight according to that export.
    pub(super) exported_calls: ExportedCalls,
    /// Recent OpenTelemetry spans.
    pub spans: SpanHistory,
    /// The evidence for the faults of failures.
    pub(super) pasts: ToolPasts,
    /// Number of names that triggers the next compaction.
    compact_at: usize,
}

impl Default for ExtractState {
    fn default() -> Self {
        // Most of very many files have no tool call.
        static NO_NAMES: LazyLock<Arc<ToolNames>> = LazyLock::new(Arc::default);
        ExtractState {
            names: NO_NAMES.clone(),
            containers: Vec::new(),
            open: 0,
            due: Nanos::MAX,
            due_seq: u64::MAX,
            exported: false,
            rewritten: false,
            exported_calls: ExportedCalls::default(),
            spans: SpanHistory::default(),
            pasts: ToolPasts::default(),
            compact_at: MAX_NAMES,
        }
    }
}

/// The key of a container: its id, else its deployment's name, else empty (all of the partition).
pub fn container_key(origin: &Origin) -> &str {
    origin.container.as_deref().or(origin.deployment.as_deref()).unwrap_or("")
}

/// Returns a call's deadline: a time or, if it has none, a record sequence number.
fn deadline(call: &ToolCall) -> (Nanos, u64) {
    match call.due() {
        NO_TIME => (Nanos::MAX, call.place.key.seq.saturating_add(START_TIMEOUT_RECORDS)),
        at => (at, u64::MAX),
    }
}

/// Whether a pending call has timed out at this time and sequence number.
pub fn is_due(call: &ToolCall, clock: Nanos, seq: u64) -> bool {
    match call.due() {
        NO_TIME => seq.saturating_sub(call.place.key.seq) >= START_TIMEOUT_RECORDS,
        at => clock != NO_TIME && clock >= at,
    }
}

impl ContainerCalls {
    /// Which signals the container's output reports: calls, errors, durations. The others are unknown, not zero.
    pub fn covers(&self) -> Signals<bool> {
        let mut covers = self.best_rank.map(|best| best != NO_FORMAT);
        // Tracebacks cover only some failures, and which ones depends on the version.
        covers.errors &= self.best_rank.errors != CallFormat::Error.rank();
        covers
    }

    /// The unfinished calls, if the output reports both starts and ends.
    pub fn in_flight(&self) -> Option<impl Iterator<Item = &ToolCall>> {
        let shows = |call: &&ToolCall| self.expects_end(call) && call.unnamed.is_none();
        let known = self.formats_seen & CallFormat::CallLine.bit() != 0
            || self.open.iter().chain(&self.done).any(|call| shows(&call));
        known.then(|| self.open.iter().filter(shows).filter(|call| !call.error.counted))
    }
}

impl ExtractState {
    /// The container of an origin, if it is known.
    pub fn find(&self, origin: &Origin) -> Option<usize> {
        let key = container_key(origin);
        self.containers.iter().position(|container| &*container.key == key)
    }

    /// Whether earlier lines of a container have named this tool.
    pub fn knows_tool(&self, origin: &Origin, name: &[u8]) -> bool {
        let Some(name) = self.names.numbers.get(name) else { return false };
        self.find(origin).map(|at| &self.containers[at]).is_some_and(|container| {
            container.tools.contains_key(name)
                || container.saved_sentences.uncounted.iter().any(|sentence| sentence.name == *name)
        })
    }

    /// Adds a container. The caller must evict one first if needed: see [`ExtractState::eviction_candidate`].
    pub fn add(&mut self, origin: &Arc<SharedOrigin>) -> usize {
        self.containers.push(ContainerCalls::new(container_key(&origin.origin).into(), origin.clone()));
        self.containers.len() - 1
    }

    /// Returns the least recently used container if the limit is reached.
    pub fn eviction_candidate(&self) -> Option<usize> {
        if self.containers.len() < MAX_CONTAINERS {
            return None;
        }
        (0..self.containers.len()).min_by_key(|at| self.containers[*at].last_used)
    }

    /// Marks the partition as an export, and discards calls extracted from its earlier, unflagged records.
    pub fn mark_exported(&mut self, origin: &Origin) {
        self.exported = true;
        if let Some(at) = self.find(origin) {
            self.containers.remove(at);
            self.refresh();
        }
    }

    /// Whether to look for a rewritten export. An export from which nothing was extracted needs no such check.
    pub fn may_be_rewritten(&self) -> bool {
        !self.rewritten && (!self.exported || !self.containers.is_empty())
    }

    /// Marks the partition as a rewritten export, and discards the calls of all its deployments.
    pub fn mark_rewritten(&mut self) {
        (self.exported, self.rewritten) = (true, true);
        self.containers.clear();
        self.refresh();
    }

    /// Recomputes the next deadline and the number of open calls.
    pub fn refresh(&mut self) {
        self.open = self.containers.iter().map(|container| container.open.len()).sum();
        self.spans.retain_containers(|key| self.containers.iter().any(|container| &*container.key == key));
        let pending = self
            .containers
            .iter()
            .flat_map(|one| one.first_pending().into_iter().chain(one.responses.front()));
        let deadlines = self.spans.waiting().chain(pending).map(deadline);
        (self.due, self.due_seq) =
            deadlines.fold((Nanos::MAX, u64::MAX), |a, b| (a.0.min(b.0), a.1.min(b.1)));
    }

    /// Registers a pending call's deadline.
    pub fn schedule_timeout(&mut self, call: &ToolCall) {
        let (time, seq) = deadline(call);
        (self.due, self.due_seq) = (self.due.min(time), self.due_seq.min(seq));
    }

    /// Removes unused names once there are many. This renumbers them, so call it only between batches.
    pub fn compact_names(&mut self) {
        if self.names.list.len() <= self.compact_at {
            return;
        }
        let old = std::mem::take(&mut self.names);
        let mut names = Arc::new(ToolNames::default());
        let mut renumber = |number| Some(ToolNames::intern(&mut names, old.get(number)?.as_bytes()));
        for container in &mut self.containers {
            let calls =
                container.open.iter_mut().chain(&mut container.done).chain(&mut container.last_failure);
            let sentences = container.saved_sentences.uncounted.iter_mut().map(|sentence| &mut sentence.name);
            let reports = container.unclaimed.reports.iter_mut().map(|report| &mut report.outcome.name);
            for name in calls.map(|call| &mut call.name).chain(sentences).chain(reports) {
                *name = renumber(*name).unwrap_or(NAMELESS);
            }
            let tools = container.tools.iter().filter_map(|(name, best)| Some((renumber(*name)?, *best)));
            container.tools = Arc::new(tools.collect());
        }
        // Postpone the next compaction if most names are in use.
        self.compact_at = MAX_NAMES.max(2 * names.list.len());
        self.names = names;
    }

    /// Which signals the container's output reports: calls, errors, durations. The others are unknown, not zero.
    #[cfg(test)]
    pub(super) fn coverage(&self, origin: &Origin) -> Signals<bool> {
        self.find(origin).map_or(Signals::all(false), |at| self.containers[at].covers())
    }
}

/// Converts ranks to the numbers of their formats, which stay the same when a format is added.
fn saved_ranks(ranks: Signals<u8>) -> Signals<u8> {
    ranks.map(|rank| CallFormat::from_rank(rank).map_or(NO_FORMAT, |format| format as u8))
}

fn restored_ranks(numbers: Signals<u8>) -> Signals<u8> {
    numbers.map(CallFormat::rank_of_number)
}

impl ExtractState {
    fn saved(&self) -> impl serde::Serialize {
        let containers = self.containers.iter().map(|c| {
            object! {
                key: &*c.key,
                origin: &c.origin.origin,
                used: c.last_used,
                authority: saved_ranks(c.best_rank),
                nameless: saved_ranks(c.nameless),
                tools: FxHashMap::from_iter(c.tools.iter().map(|(name, ranks)| (name, saved_ranks(*ranks)))),
                call_lines: c.has_call_lines,
                last_failure: &c.last_failure,
                unclaimed: &c.unclaimed,
                responses: &c.responses,
                changes: 0,
                told: c.formats_seen,
                sentences: &c.saved_sentences,
                ended: c.end_formats,
                timed: c.duration_formats,
                worded: c.explicit_starts,
                unnamed: c.waited_for_name,
                open: &c.open,
                done: &c.done,
            }
        });
        object! {
            version: VERSION,
            names: Vec::from_iter(self.names.list.iter().map(|name| &**name)),
            containers: Vec::from_iter(containers),
            exported: self.exported,
            exported_calls: &self.exported_calls,
            rewritten: self.rewritten,
            spans: &self.spans,
            pasts: &self.pasts,
        }
    }
}

impl StageState for ExtractState {
    fn pending_keys(&self) -> Vec<EventKey> {
        let mut keys: Vec<EventKey> = self.spans.waiting().map(|call| call.place.key).collect();
        for container in &self.containers {
            // A call without the precedence counts only if that lapses, so it must not block.
            let key = |call: &ToolCall| {
                if container.has_precedence(call) { call.place.key } else { call.place.key.to_late() }
            };
            keys.extend(container.open.iter().filter(|call| !call.start.counted).map(key));
            keys.extend(container.responses.iter().map(|response| response.place.key));
            keys.extend(container.unclaimed.reports.iter().map(|report| report.record.key));
            let may_be_lost = |call: &&ToolCall| call.start.counted && container.lacks_end(call);
            keys.extend(container.open.iter().filter(may_be_lost).map(|call| call.place.lost_key()));
            keys.extend(container.saved_sentences.uncounted.iter().map(|sentence| sentence.record.key));
            keys.extend(container.failures_without_calls().map(|record| record.key));
        }
        keys.sort_unstable();
        keys
    }

    fn save(&self) -> Value {
        json!(self.saved())
    }

    fn save_text(&self) -> Box<RawValue> {
        state_text(&self.saved())
    }

    fn restore(saved: &Value) -> Result<Self, String> {
        #[derive(serde::Deserialize)]
        struct SavedContainer {
            key: String,
            origin: Origin,
            used: u64,
            authority: Signals<u8>,
            #[serde(default)]
            nameless: Option<Signals<u8>>,
            #[serde(default)]
            tools: FxHashMap<u32, Signals<u8>>,
            told: u16,
            ended: u16,
            #[serde(default)]
            timed: u16,
            worded: bool,
            #[serde(default)]
            unnamed: bool,
            #[serde(default)]
            call_lines: bool,
            #[serde(default)]
            unclaimed: Unclaimed,
            #[serde(default)]
            last_failure: Option<ToolCall>,
            #[serde(default)]
            sentences: SavedSentences,
            #[serde(default)]
            responses: std::collections::VecDeque<ToolCall>,
            open: std::collections::VecDeque<ToolCall>,
            done: std::collections::VecDeque<ToolCall>,
        }
        #[derive(serde::Deserialize)]
        struct Saved {
            names: Vec<String>,
            containers: Vec<SavedContainer>,
            #[serde(default)]
            exported: bool,
            #[serde(default)]
            rewritten: bool,
            #[serde(default)]
            exported_calls: ExportedCalls,
            #[serde(default)]
            spans: SpanHistory,
            #[serde(default)]
            pasts: ToolPasts,
        }
        match saved["version"].as_u64() {
            Some(VERSION) => {}
            version => return Err(format!("tool calls saved as version {version:?}, not {VERSION}")),
        }
        let saved = <Saved as serde::Deserialize>::deserialize(saved).map_err(|e| e.to_string())?;
        let mut state =
            ExtractState { exported: saved.exported, rewritten: saved.rewritten, ..ExtractState::default() };
        (state.spans, state.exported_calls, state.pasts) = (saved.spans, saved.exported_calls, saved.pasts);
        for name in &saved.names {
            ToolNames::intern(&mut state.names, name.as_bytes());
        }
        for c in saved.containers {
            state.containers.push(ContainerCalls {
                key: c.key.into(),
                origin: SharedOrigin::new(c.origin),
                last_used: c.used,
                best_rank: restored_ranks(c.authority),
                nameless: restored_ranks(c.nameless.unwrap_or(c.authority)),
                tools: Arc::new(
                    c.tools.into_iter().map(|(name, saved)| (name, restored_ranks(saved))).collect(),
                ),
                formats_seen: c.told,
                end_formats: c.ended,
                duration_formats: c.timed,
                explicit_starts: c.worded,
                waited_for_name: c.unnamed,
                has_call_lines: c.call_lines,
                saved_sentences: c.sentences,
                last_failure: c.last_failure,
                unclaimed: c.unclaimed,
                responses: c.responses,
                open: c.open,
                done: c.done,
            });
        }
        state.refresh();
        Ok(state)
    }
}
