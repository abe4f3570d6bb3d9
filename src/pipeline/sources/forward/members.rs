//! Frames a MessagePack record by the [catalog](crate::pipeline::sources::shared::envelope), and renders the members beside its line.

use std::borrow::Cow;

use super::msgpack::{Reader, Token};
use crate::base::event::partition::MAX_NAME_BYTES;
use crate::base::event::{Nanos, Origin, OutputStream, json};
use crate::base::lexer::timestamp::parse_rfc3339;
use crate::pipeline::sources::container_files::pod_origin;
use crate::pipeline::sources::shared::envelope::catalog::CATALOG;
use crate::pipeline::sources::shared::envelope::fields::Value;
use crate::pipeline::sources::shared::envelope::layout::{EnvelopeLayout, Part};
use crate::pipeline::sources::shared::envelope::parts::{Parts, to_stream};
use crate::pipeline::sources::shared::receiver::relayed_lines::MAX_ENVELOPE_BYTES;

/// Maximum number of members in a record that is taken apart.
const MAX_MEMBERS: u32 = 128;

/// A key and a value that are both strings.
pub(super) type TextMember<'a> = (&'a [u8], &'a [u8]);

/// A small map whose keys are strings.
#[derive(Default)]
pub(super) struct Record<'a>(Vec<(&'a [u8], Reader<'a>)>);

/// A line that a log shipper has read.
pub(super) struct RelayedLine<'a> {
    pub text: &'a [u8],
    pub stream: OutputStream,
    /// The container engine's time.
    pub time: Option<Nanos>,
    /// The container engine has split the line, and this is not its last part.
    pub is_partial: bool,
    /// The other members as JSON, or nothing.
    pub envelope: String,
}

impl<'a> Record<'a> {
    /// Returns `None` for any other value.
    pub fn read(mut value: Reader<'a>) -> Option<Record<'a>> {
        let Token::Map(length @ ..=MAX_MEMBERS) = value.token()? else { return None };
        (0..length).map(|_| value.text().zip(value.value())).collect::<Option<_>>().map(Record)
    }

    fn get(&self, name: &[u8]) -> Option<Reader<'a>> {
        self.0.iter().find(|(key, _)| *key == name).map(|(_, value)| *value)
    }

    fn text(&self, name: &[u8]) -> Option<&'a [u8]> {
        self.get(name)?.text()
    }

    /// The members, if all are strings.
    pub fn to_texts(&self) -> Option<Vec<TextMember<'a>>> {
        self.0.iter().copied().map(|(key, mut value)| Some((key, value.text()?))).collect()
    }

    /// The origin in the member that the shippers' Kubernetes filters add.
    pub fn pod(&self) -> Option<Origin> {
        let pod = Record::read(self.get(b"kubernetes")?)?;
        let short =
            |text: &'a [u8]| std::str::from_utf8(text).ok().filter(|text| text.len() <= MAX_NAME_BYTES);
        let name = |key: &str| pod.text(key.as_bytes()).and_then(short);
        let [namespace, uid, container] =
            ["namespace_name", "pod_id", "container_name"].map(|key| name(key).unwrap_or_default());
        let mut origin = pod_origin(namespace, name("pod_name")?, uid, container);
        origin.image = name("container_image").map(str::to_owned);
        let labels = pod.get(b"labels").and_then(Record::read).and_then(|labels| labels.to_texts());
        for (key, value) in labels.into_iter().flatten() {
            origin
                .labels
                .extend(short(key).zip(short(value)).map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        Some(origin)
    }

    /// The line, unless the record is an application's own event.
    pub fn line(&self) -> Option<RelayedLine<'a>> {
        let forms =
            CATALOG.relayed.iter().filter(|form| form.has_fields(|name| self.get(name.as_bytes()).is_some()));
        let (_, mut parts) = forms
            .map(|form| (form, self.frame(&form.layout)))
            .find(|(form, parts)| form.has_mark(&parts.fields))?;
        let (time_key, time) =
            parts.find(Part::Time, |value| parse_rfc3339(value.as_str()?.as_bytes())).unzip();
        let stream = parts.take(Part::Stream, to_stream).unwrap_or_default();

        // The engine may split a line inside a character, so a part must keep its bytes.
        let key = parts.layout.names(Part::Line).next()?.as_bytes();
        let text = self.text(key)?;
        if text.trim_ascii().is_empty() && stream == OutputStream::None {
            return None;
        }
        let envelope = self.to_envelope(text, |name| match name {
            b"stream" | b"logtag" | b"_p" => stream != OutputStream::None,
            _ => name == key || Some(name) == time_key.map(str::as_bytes),
        })?;
        let is_partial = self.text(b"logtag").or_else(|| self.text(b"_p")) == Some(b"P");
        Some(RelayedLine { text, stream, time, is_partial, envelope })
    }

    /// The texts that a layout names.
    fn frame(&self, layout: &'static EnvelopeLayout) -> Parts<'a, 'static> {
        let texts = layout
            .own_names()
            .filter_map(|name| Some((name, Value::String(to_text(self.text(name.as_bytes())?)))));
        Parts { fields: texts.collect(), layout }
    }

    /// See [`RelayedLine::envelope`].
    fn to_envelope(&self, text: &[u8], is_used: impl Fn(&[u8]) -> bool) -> Option<String> {
        // `Merge_Log` copies the members of a JSON line, which `parse` finds anyway.
        let mut merged = Vec::new();
        let is_json = text.len() <= 2 * MAX_ENVELOPE_BYTES
            && json::members(text, |member| merged.push(member)).is_some();
        let mut envelope = Vec::with_capacity(512);
        for (name, mut value) in self.0.iter().copied() {
            if is_used(name) {
                continue;
            }
            let start = envelope.len();
            crate::base::text::ndjson::write_key(&to_text(name), &mut envelope);
            let value_start = envelope.len();
            value.write_json(1, &mut envelope)?.then_some(())?;
            let is_copy = |own: &json::JsonMember| {
                text[own.key.0..own.key.1] == *name
                    && is_same_json(&text[own.value.0..own.value.1], &envelope[value_start..])
            };
            if is_json && merged.iter().any(is_copy) {
                envelope.truncate(start);
            }
        }
        if let Some(comma) = envelope.first_mut() {
            *comma = b'{';
            envelope.push(b'}');
        }
        String::from_utf8(envelope).ok().filter(|json| json.len() <= MAX_ENVELOPE_BYTES)
    }
}

fn to_text(bytes: &[u8]) -> Cow<'_, str> {
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// Longer values are compared only as text, because their trees would take much memory.
const MAX_COMPARED_BYTES: usize = 64 << 10;

/// Whether two values differ at most in their spaces, escapes and notation of numbers.
fn is_same_json(a: &[u8], b: &[u8]) -> bool {
    let parse = serde_json::from_slice::<serde_json::Value>;
    a == b
        || a.len().max(b.len()) <= MAX_COMPARED_BYTES
            && matches!((parse(a), parse(b)), (Ok(a), Ok(b)) if a == b)
}
