//! Decides the [form](SampledForm) of each origin's rows by the first of them, and keeps it.

mod spared;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::origin_hash::origin_hash;
use crate::base::event::envelope::EnvelopeFields;
use crate::base::event::{Batch, Nanos, Row, RowFlags, SharedOrigin, is_container_id, json};
use crate::base::lexer::short_text::lossy_str;
use crate::pipeline::sources::shared::envelope::guess::rival_messages;
use crate::pipeline::sources::shared::envelope::sampled_form::SampledForm;
use crate::pipeline::sources::shared::exports::{Columns, Export, TableLine};
use crate::pipeline::stages::watch::StepPaths;

/// The most records and bytes in a sample.
const SAMPLE_RECORDS: usize = 200;
const SAMPLE_BYTES: usize = 256 << 10;

/// A decision is final once its sample has this many records. Until then, each batch adds to the sample.
const MIN_SAMPLE_RECORDS: usize = 32;

/// The origins of a partition that get a decision of their own. Further ones share a decision for each set of keys.
const MAX_OWN_DECISIONS: usize = 255;

/// With this many decisions, further sets of keys share one with the lines that have no keys.
const MAX_DECISIONS: usize = 512;

/// The subject of that decision.
const NO_KEYS: u64 = 0;

/// The settings for unwrapping.
#[derive(Clone, Debug, Default)]
pub(super) struct Unwrap {
    pub named: EnvelopeFields,
    /// Unless the user has asked for unwrapping, it takes none of these fields away: a `drop` of one would let its text pass.
    pub spared: Option<StepPaths>,
}

impl Unwrap {
    pub(super) fn is_automatic(&self) -> bool {
        self.named == EnvelopeFields::default()
    }
}

/// The decisions of one partition. A restart keeps the forms, and takes a new sample of an ordinary log.
#[derive(Clone, Debug, Default)]
pub struct UnwrapState {
    pub(super) decisions: Vec<Arc<Decision>>,
    /// The servers whose rows after the sample have had the counts of mcpp's sinks.
    pub(super) counted: Arc<BTreeSet<String>>,
    /// The origin and the time in the last header of a text.
    pub(super) last_header: Option<(Arc<SharedOrigin>, Nanos)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Decision {
    /// The hash of an origin, which is odd, or of the keys that the records of several have, which is even.
    origin: u64,
    /// `None` for an ordinary log.
    pub(super) form: Option<Arc<SampledForm>>,
    /// `None` once the decision is final.
    sample: Option<Vec<Vec<u8>>>,
    is_restored: bool,
    /// Set if the lines are rows of CSV, which are framed first.
    pub(super) table: Option<Arc<Columns>>,
}

/// A decision in the saved state.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedDecision {
    origin: u64,
    #[serde(rename = "layout")]
    form: Option<SampledForm>,
    is_final: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    table: Option<Columns>,
}

impl UnwrapState {
    pub(super) fn save(&self) -> Vec<SavedDecision> {
        if self.decisions.iter().all(|decision| decision.form.is_none()) {
            return Vec::new();
        }
        let save = |decision: &Arc<Decision>| SavedDecision {
            origin: decision.origin,
            form: decision.form.as_deref().cloned(),
            is_final: decision.sample.is_none() && decision.form.is_some(),
            table: decision.table.as_deref().cloned(),
        };
        self.decisions.iter().map(save).collect()
    }

    /// A prefix is guessed again, because its saved shapes may be those of another version.
    pub(super) fn restore(saved: Vec<SavedDecision>) -> UnwrapState {
        let restore = |SavedDecision { origin, form, is_final, table }| {
            Arc::new(Decision {
                origin,
                sample: (!is_final || form.as_ref().is_some_and(SampledForm::has_prefix)).then(Vec::new),
                form: form.map(Arc::new),
                is_restored: true,
                table: table.map(Arc::new),
            })
        };
        let decisions = saved.into_iter().take(MAX_DECISIONS + 1).map(restore).collect();
        UnwrapState { decisions, ..UnwrapState::default() }
    }

    /// A hash of the decided forms; `None` for an ordinary log.
    pub fn forms_hash(&self) -> Option<u64> {
        let forms = Vec::from_iter(self.decisions.iter().filter_map(|decision| decision.form.as_deref()));
        (!forms.is_empty())
            .then(|| xxhash_rust::xxh3::xxh3_64(serde_json::json!(forms).to_string().as_bytes()))
    }

    /// The index of the decision for a hash. It is added if there are fewer than `limit`.
    fn index_of(&mut self, origin: u64, limit: usize) -> Option<u16> {
        if let Some(index) = self.decisions.iter().position(|decision| decision.origin == origin) {
            return Some(index as u16);
        }
        if self.decisions.len() >= limit {
            return None;
        }

        self.decisions.push(Arc::new(Decision::open(origin)));
        Some(self.decisions.len() as u16 - 1)
    }

    /// The index of the decision for the records that have the keys of this one.
    fn shared_index(&mut self, record: &[u8]) -> Option<u16> {
        let mut keys = NO_KEYS;
        json::members(record, |member| {
            keys ^= xxhash_rust::xxh3::xxh3_64(&record[member.key.0..member.key.1]) << 1
        });
        self.index_of(keys, MAX_DECISIONS).or_else(|| self.index_of(NO_KEYS, usize::MAX))
    }

    /// The form of the batch's log, if that has only one origin.
    pub(super) fn only_form(&self, batch: &Batch) -> Option<&SampledForm> {
        if self.decisions.len() == 1 { self.form_of(&batch.origins[0]) } else { None }
    }

    /// The form that an origin has for itself.
    pub(super) fn form_of(&self, shared: &SharedOrigin) -> Option<&SampledForm> {
        let mut decided = self.decisions.iter().filter(|decision| decision.form.is_some());
        decided.find(|decision| decision.origin == origin_hash(&shared.origin))?.form.as_deref()
    }

    /// Whether the records of any origin get their message from a field.
    pub(super) fn fills_messages(&self) -> bool {
        self.decisions
            .iter()
            .any(|decision| decision.form.as_ref().is_some_and(|form| form.message.is_some()))
    }
}

impl Decision {
    fn open(origin: u64) -> Decision {
        Decision { origin, sample: Some(Vec::new()), ..Decision::default() }
    }

    /// Adds records to an open sample, and decides again.
    fn extend(&mut self, records: impl Iterator<Item = Vec<u8>>, unwrap: &Unwrap, log: &str) {
        let Some(sample) = &mut self.sample else { return };
        let earlier = sample.len();
        let is_first = earlier == 0;
        let mut bytes: usize = sample.iter().map(Vec::len).sum();
        for record in records {
            if sample.len() == SAMPLE_RECORDS || bytes > SAMPLE_BYTES {
                break;
            }
            bytes += record.len();
            sample.push(record);
        }

        // A slowly growing log is judged again whenever its sample has doubled.
        let is_final = sample.len() >= MIN_SAMPLE_RECORDS || bytes > SAMPLE_BYTES;
        if !is_final && sample.len().checked_ilog2() == earlier.checked_ilog2() {
            return;
        }

        if self.table.is_none() {
            self.table = find_table(sample, &unwrap.named, log, is_first).map(Arc::new);
        }
        let framed = self.table.as_deref().map(|table| frame_all(table, sample));
        let rows = Vec::from_iter(framed.as_ref().unwrap_or(sample).iter().map(Vec::as_slice));
        let found = SampledForm::infer(&rows, &unwrap.named);
        if is_first {
            warn_of_undecided(&rows, found.as_ref(), &unwrap.named, log);
        }
        if let Some(name) =
            unwrap.spared.as_ref().and_then(|needed| spared::find(needed, found.as_ref()?, &rows))
        {
            tracing::warn!(
                "the rows of {log} are not unwrapped, because a stage needs their field `{name}`; write `unwrap: false` in \
                 `parse` to keep it so, or `unwrap: true` and name the fields of the records"
            );
            *self = Decision { origin: self.origin, ..Decision::default() };
            return;
        }

        // After a restart, a few rows say less than the saved form.
        if found.is_some() || !self.is_restored {
            self.form = found.map(Arc::new);
        }
        if is_final {
            self.sample = None;
        }
    }
}

/// The columns of a table that starts with these lines, if each has one row.
fn find_table(lines: &[Vec<u8>], named: &EnvelopeFields, log: &str, warns: bool) -> Option<Columns> {
    let columns = Export::columns_of(&[lines.join(&b'\n'), b"\n".to_vec()].concat(), named)?;
    let mut reader = columns.reader();
    if lines.iter().all(|line| columns.frame(line, &mut reader) != TableLine::OpenCell) {
        return Some(columns);
    }
    if warns {
        tracing::warn!(
            "{log} is a table with cells of several lines, so it is read as text; `mcpp logs FILE` reads its rows"
        );
    }
    None
}

fn frame_all(table: &Columns, lines: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut reader = table.reader();
    let frame = |line: &Vec<u8>| {
        if let TableLine::Row(row) = table.frame(line, &mut reader) { Some(row) } else { None }
    };
    lines.iter().filter_map(frame).collect()
}

/// Says what the first rows of a log leave open.
fn warn_of_undecided(rows: &[&[u8]], form: Option<&SampledForm>, named: &EnvelopeFields, log: &str) {
    if let Some(form) = form {
        named.warn_of_missing(log, |name| rows.iter().any(|row| form.has_field(&lossy_str(row), name)));
    }

    let rivals = rival_messages(rows);
    if !rivals.is_empty() && form.is_none_or(SampledForm::is_own_line) {
        tracing::warn!(
            "the message of {log} may be in `{}`, so each record is its own; name one with `--message-field` or \
             `unwrap: {{ message: … }}`",
            rivals.join("` or `")
        );
    }
    if let Some(service) = rows.first().and_then(|record| Export::live_list_of(record)) {
        tracing::warn!(
            "each line of {log} is a list of {service}'s records, and is read as one JSON record; to get them, pipe the \
             file into `mcpp logs -`, or send them to the source `otlp`"
        );
    }
}

/// Whether a row is text that its source has not parsed.
pub(super) fn is_record(row: &Row) -> bool {
    row.alive() && !row.flags.has(RowFlags::EMITTED) && !row.flags.has(RowFlags::OTLP)
}

/// Which decision applies to the records of an origin.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// None, because they are a container's or a desktop client's lines.
    Unwrapped,
    Own(u16),
    /// That for each record's keys.
    Shared,
}

/// The index of a row's decision.
pub(super) fn decision_of(
    state: &mut UnwrapState,
    scopes: &[Scope],
    batch: &Batch,
    row: &Row,
) -> Option<u16> {
    match scopes[usize::from(row.origin)] {
        Scope::Own(index) if is_record(row) => Some(index),
        Scope::Shared if is_record(row) => state.shared_index(batch.text.plain(row.raw, &mut Vec::new())),
        _ => None,
    }
}

/// Adds a batch to the open samples. Returns the scope of each of its origins.
pub(super) fn decide(state: &mut UnwrapState, batch: &Batch, unwrap: &Unwrap) -> Vec<Scope> {
    let is_automatic = unwrap.is_automatic();
    let mut scopes = Vec::with_capacity(batch.origins.len());
    for shared in &batch.origins {
        // A container's log is no shipper's output, by whichever driver it has come.
        let is_container = shared.origin.container.as_deref().is_some_and(is_container_id);
        if shared.wrapping.is_some() || shared.is_ordinary || is_container && is_automatic {
            scopes.push(Scope::Unwrapped);
        } else {
            scopes.push(
                state
                    .index_of(origin_hash(&shared.origin), MAX_OWN_DECISIONS)
                    .map_or(Scope::Shared, Scope::Own),
            );
        }
    }

    // A saved form may stem from other settings, or from another catalog.
    for decision in &mut state.decisions {
        if decision.form.as_ref().is_some_and(|form| {
            form.named != unwrap.named || form.listed.is_some() && form.listed_form().is_none()
        }) {
            *decision = Arc::new(Decision::open(decision.origin));
        }
    }

    if !scopes.contains(&Scope::Shared) && state.decisions.iter().all(|decision| decision.sample.is_none()) {
        return scopes;
    }

    let mut sampled: BTreeMap<usize, Vec<&Row>> = BTreeMap::new();
    for row in &batch.rows {
        if let Some(index) = decision_of(state, &scopes, batch, row).map(usize::from)
            && state.decisions[index].sample.is_some()
        {
            sampled.entry(index).or_default().push(row);
        }
    }
    for (index, rows) in sampled {
        let records = rows.iter().map(|row| batch.text.plain(row.raw, &mut Vec::new()).to_vec());
        Arc::make_mut(&mut state.decisions[index]).extend(records, unwrap, &batch.partition.name);
    }
    scopes
}
