//! Narrows the rows that are envelopes to their lines. Each gets an origin that holds the rest of its envelope.

use std::hash::BuildHasher as _;
use std::sync::Arc;

use rustc_hash::{FxBuildHasher, FxHashMap};
use xxhash_rust::xxh3::xxh3_64;

use super::super::Parse;
use super::super::state::ParseState;
use super::super::unwrap_decision::{Unwrap, decide, decision_of};
use crate::base::event::envelope::text_members;
use crate::base::event::envelope_marks::{EnvelopeMarks, LevelClaim};
use crate::base::event::partition::to_name;
use crate::base::event::time_resolution::{DefaultZone, set_time};
use crate::base::event::{
    Batch, Identity, NO_TIME, Nanos, Origin, OutputStream, Row, SharedOrigin, Span, Wrapping,
};
use crate::base::lexer::short_text::lossy_str;
use crate::pipeline::sources::shared::envelope::sampled_form::{OpenedRow, SampledForm};
use crate::pipeline::sources::shared::envelope::stored_event::Provenance;
use crate::pipeline::sources::shared::envelope::text_header::is_title;
use crate::pipeline::sources::shared::envelope::unwrapper::{OriginNames, Unwrapper};
use crate::pipeline::sources::shared::exports::TableLine;

/// Leaves room in a batch for the origins that later stages add.
const MAX_ORIGINS: usize = 60_000;

/// Limit on the servers that are known to have counts. The events of further ones are recognised by their ids.
const MAX_COUNTED_SERVERS: usize = 10_000;

/// Narrows the rows of a batch, after it has added them to the open samples.
pub(in super::super) fn split(parse: &Parse, unwrap: &Unwrap, state: &mut ParseState, batch: &mut Batch) {
    // A container's log is no shipper's output.
    if unwrap.is_automatic() && batch.partition.identity == Identity::Container {
        return;
    }

    let scopes = decide(&mut state.unwrap, batch, unwrap);
    if state.unwrap.decisions.iter().all(|decision| decision.form.is_none()) {
        return;
    }
    let given = parse.date_order.unwrap_or(batch.date_orders);
    let orders = &mut state.envelope_clock.date_orders;
    *orders = orders.common(given).unwrap_or(given);

    // Records that lack only their time or message get it after their one parse.
    if let Some(form) = state.unwrap.only_form(batch).filter(|form| form.needs_no_opening()) {
        batch.layout = Some(form.describe());
        return;
    }

    let mut splitter = Splitter { zone: parse.zone, ..Splitter::default() };
    splitter.unwrapper.scale = state.envelope_scale;
    let mut row = Vec::new();
    let mut readers = FxHashMap::default();
    for at in 0..batch.rows.len() {
        let Some(index) = decision_of(&mut state.unwrap, &scopes, batch, &batch.rows[at]) else { continue };
        let Some(form) = state.unwrap.decisions[usize::from(index)].form.clone() else { continue };
        if batch.origins.len() >= MAX_ORIGINS {
            break;
        }

        batch.layout.get_or_insert_with(|| form.describe());
        row.clear();
        row.extend_from_slice(batch.text.plain(batch.rows[at].raw, &mut Vec::new()));
        if let Some(table) = &state.unwrap.decisions[usize::from(index)].table {
            match table.frame(&row, readers.entry(index).or_insert_with(|| table.reader())) {
                TableLine::Row(framed) => row = framed,
                TableLine::NoRecord => set_line(batch, at, Span::EMPTY),
                TableLine::OpenCell | TableLine::Other => batch.counts.misframed += 1,
            }
        }
        splitter.split_row(state, batch, at, &lossy_str(&row), &form);
    }
    state.envelope_scale = splitter.unwrapper.scale;
}

/// The state for one batch.
#[derive(Default)]
struct Splitter {
    zone: Option<DefaultZone>,
    unwrapper: Unwrapper,
    /// The origins that envelopes have named, by the index of the enclosing origin and a hash of the names.
    servers: FxHashMap<(u16, u64), Arc<SharedOrigin>>,
}

impl Splitter {
    fn split_row(
        &mut self,
        state: &mut ParseState,
        batch: &mut Batch,
        at: usize,
        row: &str,
        form: &SampledForm,
    ) {
        let with_headers = form.listed_form().filter(|listed| listed.text.is_some());
        let Some(mut opened) = form.open(row, &mut self.unwrapper) else {
            // A line without a header belongs to the last one.
            match (with_headers, state.unwrap.last_header.clone()) {
                (Some(_), Some((last, time))) => lend(batch, at, SharedOrigin::clone(&last), time),
                (Some(listed), None) if is_title(listed, row) => set_line(batch, at, Span::EMPTY),
                // A line that stays whole may start a record that lines with the prefix continue.
                _ if form.has_prefix() => {
                    let line = batch.text.make_plain(batch.rows[at].raw);
                    set_line(batch, at, line);
                    let wrapping = Some(Wrapping::Envelope(EnvelopeMarks::default()));
                    let own = SharedOrigin { wrapping, ..batch.origin(&batch.rows[at]).clone() };
                    lend(batch, at, own, NO_TIME);
                }
                _ => {}
            }
            return;
        };

        let is_utc = form.listed_form().is_some_and(|listed| listed.utc);
        let zone = if is_utc { Some(DefaultZone::Fixed(0)) } else { self.zone };
        let mut clock = Row { engine_time: NO_TIME, timestamp: NO_TIME, ..Row::default() };
        set_time(batch, &mut clock, opened.time, &mut state.envelope_clock, zone);
        let time = clock.timestamp;
        let prefix = std::mem::take(&mut opened.prefix);

        let (server, marks, envelope) = if form.listed.is_some() && is_counted(state, form, &opened) {
            let mut line = Vec::new();
            opened.write_as_export(time, &mut line);
            let line = batch.text.push(&line);
            set_line(batch, at, line);
            let own = &batch.origins[usize::from(batch.rows[at].origin)];
            (own.clone(), EnvelopeMarks::default(), own.envelope.clone())
        } else {
            // `extract` reads an error only in a record that has a message.
            let is_bare_error =
                opened.line().trim().is_empty() && opened.parts.fields.member("error").is_some();
            let line = if is_bare_error { r#"{"message":""}"# } else { opened.line() };
            let line = batch.text.push(line.trim_start_matches(['\r', '\n']).as_bytes());
            set_line(batch, at, line);

            let outer = &batch.origin(&batch.rows[at]).envelope;
            if !outer.is_empty() {
                // A shipper may relay several files under one tag.
                opened.found.writer ^= xxh3_64(text_members(outer).concat().as_bytes());
                opened.add_outer_fields(outer);
            }

            let found = &opened.found;
            // Each stream is a writer. But a recorded protocol message ends the record on stderr, which must not follow it.
            let is_message = !form.prefixes.is_empty()
                && opened.line().starts_with('{')
                && opened.line().contains("\"jsonrpc\"");
            let has_stream = found.stream != OutputStream::None;
            let stream = if is_message && has_stream { OutputStream::Stderr } else { found.stream };
            let marks = EnvelopeMarks {
                writer: (found.writer ^ stream as u64) as u32,
                stream: found.stream,
                level: found.level,
                claim: found.level.map_or(LevelClaim::Fallback, |level| form.claim_of(level)),
                named_time: (form.named.time.is_some() && time != NO_TIME).then_some(time),
                has_borrowed_time: form.layout().is_inferred && batch.rows[at].engine_time == NO_TIME,
            };
            (self.server_of(&found.origin, batch, at, form), marks, opened.into_envelope())
        };

        let wrapping = Some(Wrapping::Envelope(marks));
        lend(batch, at, SharedOrigin { envelope, wrapping, prefix, ..SharedOrigin::clone(&server) }, time);
        if with_headers.is_some() {
            state.unwrap.last_header = batch.origins.last().map(|origin| (origin.clone(), time));
        }
    }

    /// A server that a prefix or a container names outranks the envelope's, unless the user has chosen that.
    fn server_of(
        &mut self,
        names: &OriginNames<'_>,
        batch: &Batch,
        at: usize,
        form: &SampledForm,
    ) -> Arc<SharedOrigin> {
        let index = batch.rows[at].origin;
        let own = &batch.origins[usize::from(index)];
        let has_server = own.origin.deployment.is_some() && (index != 0 || own.origin.container.is_some());
        if names.deployment.is_none() || has_server && form.named.server.is_none() {
            return own.clone();
        }

        let [deployment, template, container] =
            [&names.deployment, &names.template, &names.container].map(|name| name.as_deref());
        let key = (index, FxBuildHasher.hash_one(names));
        if let Some(known) = self.servers.get(&key)
            && known.origin.deployment.as_deref() == deployment
            && known.origin.container.as_deref() == container
        {
            return known.clone();
        }

        let server = SharedOrigin::new(Origin {
            deployment: deployment.map(to_name),
            template: template.map(to_name),
            container: container.map(to_name),
            ..own.origin.clone()
        });
        self.servers.insert(key, server.clone());
        server
    }
}

/// Whether one of mcpp's sinks has stored a row after `extract`.
fn is_counted(state: &mut ParseState, form: &SampledForm, row: &OpenedRow<'_>) -> bool {
    let server = row.found.origin.deployment.as_deref().unwrap_or_default();
    let later = &mut state.unwrap.counted;
    let mut has_counts = form.counted.contains(server) || later.contains(server);
    if !has_counts && row.parts.has_counts() {
        has_counts = true;
        if later.len() < MAX_COUNTED_SERVERS {
            Arc::make_mut(later).insert(server.to_owned());
        }
    }

    match row.provenance() {
        Provenance::Foreign => false,
        Provenance::Unknown => has_counts,
        Provenance::OwnId => !form.counted.is_empty() || !later.is_empty(),
        Provenance::OwnEvent => true,
    }
}

fn set_line(batch: &mut Batch, at: usize, line: Span) {
    batch.rows[at].raw = line;
    batch.rows[at].message = line;
}

/// Gives a row the origin and the time of an envelope. That time acts like a container engine's, unless the row has one.
fn lend(batch: &mut Batch, at: usize, origin: SharedOrigin, time: Nanos) {
    if !batch.origins.last().is_some_and(|last| last.is_same_row(&origin)) {
        batch.origins.push(Arc::new(origin));
    }

    let row = &mut batch.rows[at];
    row.origin = batch.origins.len() as u16 - 1;
    if time != NO_TIME {
        row.timestamp = time;
    }
    if row.engine_time == NO_TIME {
        row.engine_time = time;
    }
}
