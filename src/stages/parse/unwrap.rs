//! Finds the log line inside each record of a shipper or a log service, whatever the record's layout.
//!
//! * [`sample`] decides from the first records of each origin where the line and its time are.
//! * [`split`] narrows the rows to their lines, which `parse` then joins and parses like a bare log.
//! * [`mod@merge`] parses each envelope as it would be without unwrapping, and adds the line's level, time and fields. A
//!   record therefore loses nothing, and `extract` reads the line through [`Batch::with_inner_lines`].
//!
//! Tables and documents with a list of records are converted to lines before, by `input/exports.rs`.

mod merge;
mod place;
mod sample;
mod service_prefix;

use std::collections::BTreeMap;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

pub(super) use merge::merge;
pub(super) use place::pairs_of;
pub use sample::find_fields;

use super::origin_hash::origin_hash;
use crate::event::envelope::EnvelopeFields;
use crate::event::{Batch, Identity, Origin, Row, RowFlags, SharedOrigin, Wrapping, json, template_of};
use crate::grammar::formats::{LineTime, own_level, parse_time, parse_time_prefix};
use crate::input::exports::{ListedRecords, server_name};
use place::{FoundLine, text_of};
use sample::EnvelopeLayout;
use service_prefix::ServicePrefix;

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

/// Leaves room in a batch for the origins that later stages add.
const MAX_ORIGINS: usize = 60_000;

/// The decisions of one partition. A restart keeps the layouts, and takes a new sample of an ordinary log.
#[derive(Clone, Debug, Default)]
pub struct UnwrapState(Vec<Arc<Decision>>);

#[derive(Clone, Debug, Default)]
struct Decision {
    /// The hash of an origin, which is odd, or of the keys that the records of several have, which is even.
    origin: u64,
    /// `None` for an ordinary log.
    layout: Option<Arc<EnvelopeLayout>>,
    /// `None` once the decision is final.
    sample: Option<Vec<Vec<u8>>>,
}

/// A decision in the saved state.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedDecision {
    origin: u64,
    layout: Option<EnvelopeLayout>,
    is_final: bool,
}

impl UnwrapState {
    pub(super) fn save(&self) -> Vec<SavedDecision> {
        let save = |decision: &Arc<Decision>| SavedDecision {
            origin: decision.origin,
            layout: decision.layout.as_deref().cloned(),
            is_final: decision.sample.is_none() && decision.layout.is_some(),
        };
        self.0.iter().map(save).collect()
    }

    pub(super) fn restore(saved: Vec<SavedDecision>) -> UnwrapState {
        let restore = |SavedDecision { origin, layout, is_final }| {
            Arc::new(Decision { origin, layout: layout.map(Arc::new), sample: (!is_final).then(Vec::new) })
        };
        UnwrapState(saved.into_iter().take(MAX_DECISIONS + 1).map(restore).collect())
    }

    /// The index of the decision for a hash. It is added if there are fewer than `limit`.
    fn index_of(&mut self, origin: u64, limit: usize) -> Option<u16> {
        if let Some(index) = self.0.iter().position(|decision| decision.origin == origin) {
            return Some(index as u16);
        }
        if self.0.len() >= limit {
            return None;
        }

        self.0.push(Arc::new(Decision { origin, layout: None, sample: Some(Vec::new()) }));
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

    /// The layout of the batch's log, if that has only one origin.
    fn only_layout(&self, batch: &Batch) -> Option<&EnvelopeLayout> {
        let [only] = &self.0[..] else { return None };
        only.layout.as_deref().filter(|_| only.origin == origin_hash(&batch.origins[0].origin))
    }

    fn layout(&self, index: u16) -> Option<&EnvelopeLayout> {
        self.0.get(usize::from(index))?.layout.as_deref()
    }
}

impl Decision {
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

        if is_first {
            named.warn_of_missing(log, |name| {
                sample.iter().any(|record| place::find_field(record, name).is_some())
            });
        }

        // Held records still need the layout that has split them.
        let found = EnvelopeLayout::infer(&Vec::from_iter(sample.iter().map(Vec::as_slice)), named);
        self.layout = found.map(Arc::new).or(self.layout.take());
        if sample.len() >= MIN_SAMPLE_RECORDS || bytes > SAMPLE_BYTES {
            self.sample = None;
        }
    }
}

/// Narrows the rows that are envelopes to their lines. Each gets an origin of its own, which holds the envelope.
pub(super) fn split(state: &mut UnwrapState, batch: &mut Batch, named: &EnvelopeFields) {
    // A container's log is no shipper's output.
    let is_automatic = *named == EnvelopeFields::default();
    if is_automatic && batch.partition.identity == Identity::Container {
        return;
    }

    let scopes = decide(state, batch, named);
    if state.0.iter().all(|decision| decision.layout.is_none()) {
        return;
    }
    // Records that lack only their time need only one parse.
    if let Some(layout) = state.only_layout(batch).filter(|layout| layout.lone_time_field().is_some()) {
        batch.inner_lines.layout = Some(layout.description.clone());
        return;
    }

    let mut servers = ServerOrigins::default();
    let mut previous = None;
    for at in 0..batch.rows.len() {
        let row = batch.rows[at];
        let Some(index) = decision_of(state, &scopes, batch, &row) else { continue };
        let Some(layout) = state.layout(index).filter(|_| batch.origins.len() < MAX_ORIGINS) else {
            continue;
        };
        batch.inner_lines.layout.get_or_insert_with(|| layout.description.clone());

        let span = if row.raw.is_escaped() { batch.text.make_plain(row.raw) } else { row.raw };
        let before = previous.take();
        let record = batch.text.stored(span);
        let Some(line) = layout.find_line(record) else {
            continue;
        };

        let envelope = String::from_utf8_lossy(record).into_owned();
        let mut origin = servers.origin_of(layout, record, &batch.origins[usize::from(row.origin)]);
        let mut writer = place::hash_of(record, &layout.writer);
        let mut raw = span.slice(line.range.start, line.range.end).escaped(line.is_escaped);
        for inner in std::iter::successors(layout.inner.as_deref(), |layout| layout.inner.as_deref()) {
            let span = if raw.is_escaped() { batch.text.make_plain(raw) } else { raw };
            let record = batch.text.stored(span);
            let Some(line) = inner.find_line(record) else { break };
            origin = servers.origin_of(inner, record, &origin);
            writer = writer.rotate_left(1) ^ place::hash_of(record, &inner.writer);
            raw = span.slice(line.range.start, line.range.end).escaped(line.is_escaped);
        }

        let before = before.map(|span| batch.text.stored(span));
        // The joiner compares all members of a blank line's record.
        let is_compared = raw.is_empty() && envelope.starts_with('{');
        if !is_compared
            && may_continue(batch.text.stored(raw))
            && would_vanish(layout, batch.text.stored(span), &line, before)
        {
            continue;
        }
        previous = Some(span);

        let wrapping = Some(Wrapping::Inferred { layout: index, writer: writer as u32 });
        let origin = SharedOrigin { envelope, wrapping, ..SharedOrigin::clone(&origin) };
        let row = &mut batch.rows[at];
        row.raw = raw;
        row.message = row.raw;
        row.origin = batch.origins.len() as u16;
        batch.origins.push(Arc::new(origin));
    }
}

/// Whether a row is text that its source has not parsed.
fn is_record(row: &Row) -> bool {
    row.alive() && !row.flags.has(RowFlags::EMITTED) && !row.flags.has(RowFlags::OTLP)
}

/// Which decision applies to the records of an origin.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// None, because their source has unwrapped them.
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
    let mut scopes = Vec::with_capacity(batch.origins.len());
    for shared in &batch.origins {
        if shared.wrapping.is_some() || !shared.envelope.is_empty() {
            scopes.push(Scope::Unwrapped);
        } else {
            scopes.push(
                state
                    .index_of(origin_hash(&shared.origin), MAX_OWN_DECISIONS)
                    .map_or(Scope::Shared, Scope::Own),
            );
        }
    }

    // A saved layout may stem from other settings.
    for decision in &mut state.0 {
        if decision.layout.as_ref().is_some_and(|layout| layout.named != *named) {
            *decision =
                Arc::new(Decision { origin: decision.origin, layout: None, sample: Some(Vec::new()) });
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

/// Whether a line, which may be escaped, is blank or indented.
fn may_continue(line: &[u8]) -> bool {
    matches!(line, [] | [b' ' | b'\t', ..] | [b'\\', b't', ..])
}

/// Whether a line would become part of a record that is less serious than its envelope.
fn would_vanish(layout: &EnvelopeLayout, record: &[u8], line: &FoundLine, before: Option<&[u8]>) -> bool {
    own_level(record).is_some_and(|(level, word)| {
        layout.is_serious(level)
            && !line.range.contains(&word.start)
            && before.and_then(own_level).is_none_or(|(earlier, _)| earlier < level)
    })
}

/// The first time among the fields of a record, or at its start.
pub(super) fn first_time(record: &[u8]) -> Option<LineTime> {
    let of_field = || place::fields(record).iter().find_map(|(_, found)| parse_time(&found.to_text(record)));
    parse_time_prefix(record.strip_prefix(b"[").unwrap_or(record)).map(|(time, _)| time).or_else(of_field)
}

/// Finds the origins that a batch's envelopes name.
#[derive(Default)]
struct ServerOrigins {
    /// By the address of the enclosing origin, and the texts of the server and the container.
    known: FxHashMap<(usize, String, Option<String>), Arc<SharedOrigin>>,
    listed: Option<ListedRecords>,
}

impl ServerOrigins {
    fn origin_of(
        &mut self,
        layout: &EnvelopeLayout,
        record: &[u8],
        own: &Arc<SharedOrigin>,
    ) -> Arc<SharedOrigin> {
        if own.origin.deployment.is_some() && layout.named.server.is_none() {
            return own.clone();
        }
        let Origin { deployment: Some(server), template, container, .. } = self.read(layout, record) else {
            return own.clone();
        };

        let key = (Arc::as_ptr(own).addr(), server, container);
        let origin = self.known.entry(key).or_insert_with_key(|(_, server, container)| {
            let Some(name) = server_name(server.clone()) else { return own.clone() };
            SharedOrigin::new(Origin {
                template: template.or_else(|| template_of(&name).map(str::to_owned)),
                deployment: Some(name),
                container: container.clone(),
                ..own.origin.clone()
            })
        });
        origin.clone()
    }

    /// The names in a record.
    fn read(&mut self, layout: &EnvelopeLayout, record: &[u8]) -> Origin {
        if layout.has_service_prefix() {
            return ServicePrefix::parse(record).map(|prefix| prefix.to_origin()).unwrap_or_default();
        }
        if layout.is_listed && self.listed.is_none() {
            self.listed = ListedRecords::like(record);
        }
        if layout.is_listed
            && let Some(listed) = &mut self.listed
        {
            return listed.origin_of(record).unwrap_or_default();
        }

        let text = |name: &Option<String>| text_of(record, name.as_deref()?);
        Origin { deployment: text(&layout.server), container: text(&layout.container), ..Origin::default() }
    }
}
