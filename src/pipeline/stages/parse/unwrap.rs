//! Unwraps the rows of a shipper or a log service as they arrive, with the [unwrapper](crate::pipeline::sources::shared::envelope).
//!
//! * The first rows of each origin decide their form.
//! * [`mod@split`] narrows the rows to their lines, which `parse` then joins and parses like a bare log.
//! * [`mod@merge`] parses each envelope as it would be without unwrapping, and adds the line's level, time and fields. A
//!   record therefore loses nothing, and `extract` reads the line through [`Batch::with_inner_lines`].
//!
//! Tables and documents with a list of records are converted to lines before, by `pipeline/sources/shared/exports.rs`.

mod merge;
mod split;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub(super) use merge::{merge, set_fields};
pub(super) use split::split;

use super::origin_hash::origin_hash;
use crate::base::event::envelope::EnvelopeFields;
use crate::base::event::{Batch, Row, RowFlags, SharedOrigin, is_container_id, json};
use crate::pipeline::grammar::formats::{LineTime, parse_time, parse_time_prefix};
use crate::pipeline::sources::shared::envelope::place;
use crate::pipeline::sources::shared::envelope::sample::rival_messages;
use crate::pipeline::sources::shared::envelope::sampled_form::SampledForm;
use crate::pipeline::sources::shared::exports::Export;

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

/// The decisions of one partition. A restart keeps the forms, and takes a new sample of an ordinary log.
#[derive(Clone, Debug, Default)]
pub struct UnwrapState(Vec<Arc<Decision>>);

#[derive(Clone, Debug, Default)]
struct Decision {
    /// The hash of an origin, which is odd, or of the keys that the records of several have, which is even.
    origin: u64,
    /// `None` for an ordinary log.
    form: Option<Arc<SampledForm>>,
    /// `None` once the decision is final.
    sample: Option<Vec<Vec<u8>>>,
    /// The origin that the last header of a text has named. The lines without a header belong to it.
    last_server: Option<Arc<SharedOrigin>>,
}

/// A decision in the saved state.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedDecision {
    origin: u64,
    #[serde(rename = "layout")]
    form: Option<SampledForm>,
    is_final: bool,
}

impl UnwrapState {
    pub(super) fn save(&self) -> Vec<SavedDecision> {
        if self.0.iter().all(|decision| decision.form.is_none()) {
            return Vec::new();
        }
        let save = |decision: &Arc<Decision>| SavedDecision {
            origin: decision.origin,
            form: decision.form.as_deref().cloned(),
            is_final: decision.sample.is_none() && decision.form.is_some(),
        };
        self.0.iter().map(save).collect()
    }

    pub(super) fn restore(saved: Vec<SavedDecision>) -> UnwrapState {
        let restore = |SavedDecision { origin, form, is_final }| {
            Arc::new(Decision {
                origin,
                form: form.map(Arc::new),
                sample: (!is_final).then(Vec::new),
                last_server: None,
            })
        };
        UnwrapState(saved.into_iter().take(MAX_DECISIONS + 1).map(restore).collect())
    }

    /// A hash of the decided forms; `None` for an ordinary log.
    pub fn forms_hash(&self) -> Option<u64> {
        let forms = Vec::from_iter(self.0.iter().filter_map(|decision| decision.form.as_deref()));
        (!forms.is_empty())
            .then(|| xxhash_rust::xxh3::xxh3_64(serde_json::json!(forms).to_string().as_bytes()))
    }

    /// The index of the decision for a hash. It is added if there are fewer than `limit`.
    fn index_of(&mut self, origin: u64, limit: usize) -> Option<u16> {
        if let Some(index) = self.0.iter().position(|decision| decision.origin == origin) {
            return Some(index as u16);
        }
        if self.0.len() >= limit {
            return None;
        }

        self.0.push(Arc::new(Decision::open(origin)));
        Some(self.0.len() as u16 - 1)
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
    fn only_form(&self, batch: &Batch) -> Option<&SampledForm> {
        let [only] = &self.0[..] else { return None };
        if only.form.is_some() && only.origin == origin_hash(&batch.origins[0].origin) {
            only.form.as_deref()
        } else {
            None
        }
    }

    fn form(&self, index: u16) -> Option<&SampledForm> {
        self.0.get(usize::from(index))?.form.as_deref()
    }
}

impl Decision {
    fn open(origin: u64) -> Decision {
        Decision { origin, sample: Some(Vec::new()), ..Decision::default() }
    }

    /// Adds records to an open sample, and decides again.
    fn extend(&mut self, records: impl Iterator<Item = Vec<u8>>, named: &EnvelopeFields, log: &str) {
        let Some(sample) = &mut self.sample else { return };
        let is_first = sample.is_empty();
        let mut bytes: usize = sample.iter().map(Vec::len).sum();
        for record in records {
            if sample.len() == SAMPLE_RECORDS || bytes > SAMPLE_BYTES {
                break;
            }
            bytes += record.len();
            sample.push(record);
        }

        let found = SampledForm::infer(&Vec::from_iter(sample.iter().map(Vec::as_slice)), named);
        if is_first {
            named.warn_of_missing(log, |name| {
                sample.iter().any(|record| place::text_of(record, name).is_some())
            });
            let rivals = rival_messages(&Vec::from_iter(sample.iter().map(Vec::as_slice)));
            if !rivals.is_empty()
                && named.line.is_none()
                && found.as_ref().is_none_or(SampledForm::is_own_line)
            {
                tracing::warn!(
                    "the message of {log} may be in `{}`, so each record is its own; name one with `--message-field` or \
                     `unwrap: {{ message: … }}`",
                    rivals.join("` or `")
                );
            }
            if let Some(service) = sample.first().and_then(|record| Export::live_list_of(record)) {
                tracing::warn!(
                    "each line of {log} is a list of {service}'s records, and is read as one JSON record; to get them, pipe the \
                     file into `mcpp logs -`, or send them to the source `otlp`"
                );
            }
        }

        // Held records still need the form that has split them.
        self.form = found.map(Arc::new).or(self.form.take());
        if sample.len() >= MIN_SAMPLE_RECORDS || bytes > SAMPLE_BYTES {
            self.sample = None;
        }
    }
}

/// Whether a row is text that its source has not parsed.
fn is_record(row: &Row) -> bool {
    row.alive() && !row.flags.has(RowFlags::EMITTED) && !row.flags.has(RowFlags::OTLP)
}

/// Which decision applies to the records of an origin.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// None, because their source has unwrapped them or they need no unwrapping.
    Unwrapped,
    Own(u16),
    /// That for each record's keys.
    Shared,
}

/// The index of a row's decision.
fn decision_of(state: &mut UnwrapState, scopes: &[Scope], batch: &Batch, row: &Row) -> Option<u16> {
    match scopes[usize::from(row.origin)] {
        Scope::Own(index) if is_record(row) => Some(index),
        Scope::Shared if is_record(row) => state.shared_index(batch.text.plain(row.raw, &mut Vec::new())),
        _ => None,
    }
}

/// Adds a batch to the open samples. Returns the scope of each of its origins.
fn decide(state: &mut UnwrapState, batch: &Batch, named: &EnvelopeFields) -> Vec<Scope> {
    let is_automatic = *named == EnvelopeFields::default();
    let mut scopes = Vec::with_capacity(batch.origins.len());
    for shared in &batch.origins {
        // A container's log is no shipper's output, by whichever driver it has come.
        let is_container = shared.origin.container.as_deref().is_some_and(is_container_id);
        if shared.wrapping.is_some() || !shared.envelope.is_empty() || is_container && is_automatic {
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
    for decision in &mut state.0 {
        if decision
            .form
            .as_ref()
            .is_some_and(|form| form.named != *named || form.listed.is_some() && form.listed_form().is_none())
        {
            *decision = Arc::new(Decision::open(decision.origin));
        }
    }

    if !scopes.contains(&Scope::Shared) && state.0.iter().all(|decision| decision.sample.is_none()) {
        return scopes;
    }

    let mut sampled: BTreeMap<usize, Vec<&Row>> = BTreeMap::new();
    for row in &batch.rows {
        if let Some(index) = decision_of(state, &scopes, batch, row).map(usize::from)
            && state.0[index].sample.is_some()
        {
            sampled.entry(index).or_default().push(row);
        }
    }
    for (index, rows) in sampled {
        let records = rows.iter().map(|row| batch.text.plain(row.raw, &mut Vec::new()).to_vec());
        Arc::make_mut(&mut state.0[index]).extend(records, named, &batch.partition.name);
    }
    scopes
}

/// The first time among the fields of a record, or at its start.
pub(super) fn first_time(record: &[u8]) -> Option<LineTime> {
    let of_field = || place::fields(record).iter().find_map(|(_, found)| parse_time(&found.to_text(record)));
    parse_time_prefix(record.strip_prefix(b"[").unwrap_or(record)).map(|(time, _)| time).or_else(of_field)
}
