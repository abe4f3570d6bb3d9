//! Takes apart the records in which Fluent Bit and Fluentd relay a line.

use super::msgpack::{Reader, Token};
use crate::event::field::aliases_of;
use crate::event::{Field, Nanos, Origin, OutputStream, json};
use crate::lexer::timestamp::parse_rfc3339;
use crate::sources::container_files::pod_origin;

/// Maximum size of a tag, a chunk id, or a member that becomes a label. Stages keep origins for a long time.
pub(super) const MAX_NAME_BYTES: usize = 1024;

/// Maximum number of members in a record that is taken apart.
const MAX_MEMBERS: u32 = 128;

/// Maximum size of the members beside a line. Kubernetes allows 256 KiB of annotations.
const MAX_ENVELOPE_BYTES: usize = 512 << 10;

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
    /// The other members as JSON. Those that are part of this line are `null`.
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
        let stream = match self.text(b"stream") {
            Some(b"stdout") => OutputStream::Stdout,
            Some(b"stderr") => OutputStream::Stderr,
            _ => OutputStream::None,
        };
        let has = |name: &str| self.get(name.as_bytes()).is_some();
        let has_level = || aliases_of(Field::LEVEL).iter().any(|key| has(key));
        // Fluent Bit's parser `cri` and Fluentd's `tail` put the line in `message`.
        let is_tailed = || (stream != OutputStream::None || has("tailed_path")) && !has_level();
        let key: &[u8] = if !has("log") && (has("logtag") || is_tailed()) { b"message" } else { b"log" };
        let text = self.text(key)?;
        let is_event =
            || text.trim_ascii().is_empty() || has_level() || has("msg") || has("log") && has("message");
        if stream == OutputStream::None && is_event() {
            return None;
        }
        let time = self.text(b"time").and_then(parse_rfc3339);
        // `Merge_Log` copies the members of a JSON line, which `parse` finds anyway.
        let mut merged = Vec::new();
        let is_json = json::members(text, |member| merged.push(member)).is_some();
        let mut envelope = Vec::new();
        for (name, mut value) in self.0.iter().copied() {
            let is_used = match name {
                b"stream" | b"logtag" | b"_p" => stream != OutputStream::None,
                b"time" => time.is_some(),
                _ => name == key,
            };
            let start = envelope.len();
            crate::text::ndjson::write_key(&String::from_utf8_lossy(name), &mut envelope);
            if is_used {
                envelope.extend_from_slice(b"null");
                continue;
            }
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
        let envelope = String::from_utf8(envelope).ok().filter(|json| json.len() <= MAX_ENVELOPE_BYTES)?;
        let is_partial = self.text(b"logtag").or_else(|| self.text(b"_p")) == Some(b"P");
        Some(RelayedLine { text, stream, time, is_partial, envelope })
    }
}

/// Whether two values differ at most in their spaces, escapes and notation of numbers.
fn is_same_json(a: &[u8], b: &[u8]) -> bool {
    let parse = serde_json::from_slice::<serde_json::Value>;
    a == b || matches!((parse(a), parse(b)), (Ok(a), Ok(b)) if a == b)
}
