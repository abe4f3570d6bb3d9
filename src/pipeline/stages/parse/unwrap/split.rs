//! Narrows the rows that are envelopes to their lines. Each gets an origin of its own, which holds the envelope.

use std::hash::BuildHasher as _;
use std::sync::Arc;

use rustc_hash::{FxBuildHasher, FxHashMap};

use super::{UnwrapState, decide, decision_of};
use crate::base::event::envelope::EnvelopeFields;
use crate::base::event::{
    Batch, Identity, Level, Origin, OutputStream, SharedOrigin, Span, Wrapping, escape,
};
use crate::base::lexer::short_text::lossy_str;
use crate::pipeline::grammar::formats::own_level;
use crate::pipeline::sources::shared::envelope::place::LinePlace;
use crate::pipeline::sources::shared::envelope::sampled_form::SampledForm;
use crate::pipeline::sources::shared::envelope::unwrapper::{OriginNames, Unwrapper};

/// Leaves room in a batch for the origins that later stages add.
const MAX_ORIGINS: usize = 60_000;

/// Narrows the rows of a batch, after it has added them to the open samples.
pub(in super::super) fn split(state: &mut UnwrapState, batch: &mut Batch, named: &EnvelopeFields) {
    // A container's log is no shipper's output.
    let is_automatic = *named == EnvelopeFields::default();
    if is_automatic && batch.partition.identity == Identity::Container {
        return;
    }

    let scopes = decide(state, batch, named);
    if state.0.iter().all(|decision| decision.form.is_none()) {
        return;
    }
    // Records that lack only their time need only one parse.
    if let Some(form) = state.only_form(batch).filter(|form| form.lone_time_field().is_some()) {
        batch.inner_lines.layout = Some(form.description.clone());
        return;
    }

    let mut splitter = Splitter::default();
    for at in 0..batch.rows.len() {
        let Some(index) = decision_of(state, &scopes, batch, &batch.rows[at]) else { continue };
        let decision = &mut state.0[usize::from(index)];
        let Some(form) = &decision.form else { continue };
        if batch.origins.len() >= MAX_ORIGINS {
            break;
        }

        batch.inner_lines.layout.get_or_insert_with(|| form.description.clone());
        let server = splitter.split_row(batch, at, form, index);
        if form.lines != [LinePlace::AfterHeader] {
            continue;
        }
        if server.is_some() {
            Arc::make_mut(decision).last_server = server;
        } else if let Some(last) = &decision.last_server {
            set_origin(batch, at, last.clone());
        }
    }
}

/// The innermost line of a row, with what its envelopes say about it.
struct InnerLine {
    text: Option<Span>,
    server: Arc<SharedOrigin>,
    stream: OutputStream,
    level: Option<Level>,
    writer: u64,
}

/// The state for one batch.
#[derive(Default)]
struct Splitter {
    unwrapper: Unwrapper,
    /// The origins that envelopes have named, by the address of the enclosing origin and a hash of the names.
    servers: FxHashMap<(usize, u64), Arc<SharedOrigin>>,
    /// The index of the previous row's origin, if that row was narrowed.
    previous: Option<u16>,
}

impl Splitter {
    /// Returns the row's server if it was narrowed.
    fn split_row(
        &mut self,
        batch: &mut Batch,
        at: usize,
        form: &SampledForm,
        layout: u16,
    ) -> Option<Arc<SharedOrigin>> {
        let row = batch.rows[at];
        let envelope = lossy_str(batch.text.plain(row.raw, &mut Vec::new())).into_owned();
        let previous = self.previous.take();

        let own = batch.origins[usize::from(row.origin)].clone();
        let InnerLine { text, server, stream, level, writer } = self.find(batch, &envelope, form, &own)?;
        let before = previous.map(|origin| batch.origins[usize::from(origin)].envelope.as_str());
        let Some(text) = text.filter(|text| !would_vanish(form, &envelope, batch.text.stored(*text), before))
        else {
            if text.is_some() || form.listed.is_some() {
                set_origin(batch, at, server);
            }
            return None;
        };

        let wrapping = Some(Wrapping::Inferred { layout, writer: writer as u32, stream, level });
        set_origin(batch, at, Arc::new(SharedOrigin { envelope, wrapping, ..SharedOrigin::clone(&server) }));
        batch.rows[at].raw = text;
        batch.rows[at].message = text;
        self.previous = Some(batch.rows[at].origin);
        Some(server)
    }

    /// Unwraps a text and the envelopes within it. The first form that finds a server or a stream decides that.
    fn find(
        &mut self,
        batch: &mut Batch,
        row: &str,
        form: &SampledForm,
        own: &Arc<SharedOrigin>,
    ) -> Option<InnerLine> {
        let found = form.unwrap(row, &mut self.unwrapper)?;
        let is_named = found.origin.deployment.is_some()
            && (own.origin.deployment.is_none() || form.named.server.is_some());
        let server = if is_named { self.server_of(&found.origin, own) } else { own.clone() };

        if let Some((line, form)) = found.line.as_ref().zip(form.inner.as_ref())
            && let Some(inner @ InnerLine { text: Some(_), .. }) = self.find(batch, line, form, &server)
        {
            let stream = if found.stream == OutputStream::None { inner.stream } else { found.stream };
            return Some(InnerLine {
                stream,
                level: inner.level.or(found.level),
                writer: found.writer.rotate_left(1) ^ inner.writer,
                ..inner
            });
        }
        Some(InnerLine {
            text: found.line.map(|line| store_line(batch, line.as_bytes())),
            server,
            stream: found.stream,
            level: found.level,
            writer: found.writer,
        })
    }

    fn server_of(&mut self, names: &OriginNames<'_>, own: &Arc<SharedOrigin>) -> Arc<SharedOrigin> {
        let [deployment, template, container] =
            [&names.deployment, &names.template, &names.container].map(|name| name.as_deref());
        let key = (Arc::as_ptr(own).addr(), FxBuildHasher.hash_one(names));
        if let Some(known) = self.servers.get(&key)
            && known.origin.deployment.as_deref() == deployment
            && known.origin.container.as_deref() == container
        {
            return known.clone();
        }

        let server = SharedOrigin::new(Origin {
            deployment: deployment.map(str::to_owned),
            template: template.map(str::to_owned),
            container: container.map(str::to_owned),
            ..own.origin.clone()
        });
        self.servers.entry(key).or_insert(server.clone());
        server
    }
}

fn set_origin(batch: &mut Batch, at: usize, origin: Arc<SharedOrigin>) {
    batch.rows[at].origin = batch.origins.len() as u16;
    batch.origins.push(origin);
}

/// A text of several lines is escaped, so that the joiner takes it for one row.
fn store_line(batch: &mut Batch, line: &[u8]) -> Span {
    if memchr::memchr(b'\n', line).is_none() {
        return batch.text.push(line);
    }
    let mut escaped = Vec::new();
    escape::escape_into(line, &mut escaped);
    batch.text.push(&escaped).escaped(true)
}

/// Whether a row is only a prefix, which is more serious than the previous one. The joiner sees no fields in a prefix, and
/// would take the row for a blank line.
fn would_vanish(form: &SampledForm, envelope: &str, line: &[u8], before: Option<&str>) -> bool {
    if !line.trim_ascii().is_empty() || envelope.starts_with('{') {
        return false;
    }

    let level_of = |text: &str| Some(own_level(text.as_bytes())?.0);
    level_of(envelope).is_some_and(|level| {
        form.is_serious(level) && !form.has_level_in_line(envelope) && before.and_then(level_of) < Some(level)
    })
}
