//! Converts the messages of the forward protocol to [`Lines`].
//!
//! | Mode | Message |
//! |---|---|
//! | Message | `[tag, time, record, options?]` |
//! | Forward | `[tag, [[time, record], …], options?]` |
//! | PackedForward | `[tag, bytes of such entries, options?]`, compressed if the options say so |
//!
//! An entry with an unexpected time or record is kept: with the time of its arrival, or as its JSON.

use super::members::{Record, RelayedLine, TextMember};
use super::msgpack::{Reader, Token};
use crate::base::event::envelope::text_members;
use crate::base::event::partition::MAX_NAME_BYTES;
use crate::base::event::{NO_TIME, Nanos, Origin, OutputStream, SECOND};
use crate::pipeline::sources::container_files::container_origin;
use crate::pipeline::sources::shared::receiver::relayed_lines::{Line, LineOrigin, Lines};
use crate::pipeline::sources::shared::receiver::{ContentEncoding, Refusal, buffer_limit};

/// The label with the tag.
const TAG_LABEL: &str = "fluent.tag";

/// Maximum number of split lines that wait for their last part. A relay may interleave those of many containers.
const MAX_SPLIT_LINES: usize = 16;

/// A message whose entries are not read yet.
pub(super) struct Message<'a> {
    pub tag: &'a [u8],
    /// The id to acknowledge.
    pub chunk: Option<&'a [u8]>,
    pub encoding: ContentEncoding,
    entries: Entries<'a>,
}

enum Entries<'a> {
    /// A time and a record.
    One(Reader<'a>),
    /// Pairs of a time and a record.
    Many(&'a [u8]),
}

fn malformed() -> Refusal {
    Refusal::unreadable("expected a message of the forward protocol; check the sender's output type and TLS")
}

impl<'a> Message<'a> {
    /// Checks a message's first byte, so that a client of another protocol is refused at once. `nil` is a heartbeat.
    pub fn check_start(first: u8) -> Result<(), Refusal> {
        matches!(first, 0x92..=0x94 | 0x96 | 0xdc | 0xdd | 0xc0).then_some(()).ok_or_else(malformed)
    }

    /// Reads a complete value. Returns `None` for a heartbeat.
    pub fn parse(bytes: &'a [u8]) -> Result<Option<Message<'a>>, Refusal> {
        let mut reader = Reader(bytes);
        match reader.token() {
            Some(Token::Nil) => return Ok(None),
            Some(Token::Array(2..=4)) => {}
            _ => return Err(malformed()),
        }
        let tag = reader.text().ok_or_else(malformed)?;
        let start = reader;
        let mut second = reader.value().ok_or_else(malformed)?;
        let entries = match second.token() {
            // Fluent Bit pairs the time of a single record with metadata.
            Some(Token::Array(length))
                if length == 0 || matches!({ second }.token(), Some(Token::Array(_))) =>
            {
                Entries::Many(second.0)
            }
            Some(Token::Bytes(packed)) => Entries::Many(packed),
            _ => reader.value().map(|_| Entries::One(start)).ok_or_else(malformed)?,
        };
        let mut message = Message { tag, chunk: None, encoding: ContentEncoding::None, entries };
        let Some(Token::Map(options)) = reader.token() else { return message.checked() };
        for _ in 0..options {
            let (mut key, mut value) = reader.value().zip(reader.value()).ok_or_else(malformed)?;
            match (key.text(), value.token()) {
                (Some(b"chunk"), Some(Token::Bytes(id))) => message.chunk = Some(id),
                (Some(b"compressed"), Some(Token::Bytes(name))) if name != b"text" => {
                    message.encoding = ContentEncoding::parse("compressed", name)?;
                }
                // Metrics and traces.
                (Some(b"fluent_signal"), Some(Token::Int(1..))) => message.entries = Entries::Many(b""),
                _ => {}
            }
        }
        message.checked()
    }

    fn checked(self) -> Result<Option<Message<'a>>, Refusal> {
        match self.tag.len().max(self.chunk.map_or(0, <[u8]>::len)) > MAX_NAME_BYTES {
            true => {
                Err(Refusal::unreadable(format!("a tag or chunk id has more than {MAX_NAME_BYTES} bytes")))
            }
            false => Ok(Some(self)),
        }
    }
}

/// The first parts of a line that a container engine has split.
struct SplitLine {
    id: Vec<u8>,
    origin: LineOrigin,
    text: Vec<u8>,
    stream: OutputStream,
    time: Nanos,
}

/// The state of one connection.
pub(super) struct Converter {
    max_body: usize,
    max_line_bytes: usize,
    /// Oldest first.
    split_lines: Vec<SplitLine>,
}

impl Converter {
    pub fn new(max_body: usize, max_line_bytes: usize) -> Converter {
        Converter { max_body, max_line_bytes, split_lines: Vec::new() }
    }

    /// Appends a message's events.
    pub fn convert(&mut self, message: &Message<'_>, out: &mut Lines) -> Result<(), Refusal> {
        let tag = String::from_utf8_lossy(message.tag);
        let origin = LineOrigin::from(Origin {
            labels: vec![(TAG_LABEL.to_owned(), tag.to_string())],
            ..Origin::of_deployment(Some(tag.to_string()))
        });
        let entries = match message.entries {
            Entries::One(entry) => return self.add_entry(entry, &origin, out).ok_or_else(malformed),
            Entries::Many(b"") => return Ok(()),
            Entries::Many(entries) => message.encoding.decompress(entries, self.max_body)?,
        };
        let mut reader = Reader(&entries);
        while !reader.0.is_empty() {
            let mut entry = reader.value().ok_or_else(malformed)?;
            let is_pair = matches!(entry.token(), Some(Token::Array(2..)));
            is_pair.then(|| self.add_entry(entry, &origin, out)).flatten().ok_or_else(malformed)?;
            if out.bytes.len() > buffer_limit(self.max_body) {
                return Err(Refusal::too_large(self.max_body));
            }
        }
        if message.chunk.is_some() {
            self.finish(out);
        }
        Ok(())
    }

    /// Appends the split lines whose last part has not arrived.
    pub fn finish(&mut self, out: &mut Lines) {
        while !self.split_lines.is_empty() {
            self.end_split_line(0, out);
        }
    }

    /// The text of the lines whose last part is still to come.
    pub fn held_bytes(&self) -> usize {
        self.split_lines.iter().map(|line| line.text.len()).sum()
    }

    fn end_split_line(&mut self, at: usize, out: &mut Lines) {
        let SplitLine { origin, text, stream, time, .. } = self.split_lines.remove(at);
        self.add_text(&origin, &text, stream, time, out);
    }

    fn add_text(&self, origin: &LineOrigin, text: &[u8], stream: OutputStream, time: Nanos, out: &mut Lines) {
        let text = text.strip_suffix(b"\n").unwrap_or(text);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        out.push(
            origin,
            &Line { text, is_json: false, is_truncated: false, stream, time },
            self.max_line_bytes,
        );
    }

    /// `origin` is that of the tag.
    fn add_entry(&mut self, mut entry: Reader<'_>, origin: &LineOrigin, out: &mut Lines) -> Option<()> {
        let (time, mut record) = (read_time(entry.value()?), entry.value()?);
        let members = Record::read(record).unwrap_or_default();
        match members.to_texts().as_deref() {
            Some([(b"log" | b"message", text)]) => self.add_text(origin, text, OutputStream::None, time, out),
            Some(members) if self.add_docker_line(members, time, origin, out).is_some() => {}
            _ => {
                let pod = members.pod().map(|mut pod| {
                    pod.labels.extend_from_slice(&origin.origin.labels);
                    LineOrigin::from(pod)
                });
                if let Some(line) = members.line() {
                    self.add_relayed_line(
                        line,
                        time,
                        pod.map_or_else(|| origin.origin.clone(), |pod| pod.origin),
                        out,
                    );
                    return Some(());
                }
                let mut text = Vec::new();
                let is_truncated = !record.write_json(0, &mut text)?;
                let line =
                    Line { text: &text, is_json: true, is_truncated, stream: OutputStream::None, time };
                out.push(pod.as_ref().unwrap_or(origin), &line, self.max_line_bytes);
            }
        }
        Some(())
    }

    fn add_relayed_line(&mut self, line: RelayedLine<'_>, time: Nanos, origin: Origin, out: &mut Lines) {
        let RelayedLine { text, stream, is_partial, envelope, .. } = line;
        let (origin, time) = (LineOrigin { origin, envelope }, line.time.unwrap_or(time));
        if !is_partial && self.split_lines.is_empty() {
            return self.add_text(&origin, text, stream, time, out);
        }
        // The labels have the tag, the pod and its container.
        let id =
            format!("{stream:?}{:?}{:?}", origin.origin.labels, text_members(&origin.envelope)).into_bytes();
        self.add_part(SplitLine { id, origin, text: Vec::new(), stream, time }, text, !is_partial, out);
    }

    /// Returns `None` if the record is not from Docker's driver.
    fn add_docker_line(
        &mut self,
        members: &[TextMember<'_>],
        time: Nanos,
        tagged: &LineOrigin,
        out: &mut Lines,
    ) -> Option<()> {
        let get = |name: &[u8]| members.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
        let (text, id, name) = (get(b"log")?, get(b"container_id")?, get(b"container_name")?);
        let stream = match get(b"source")? {
            b"stdout" => OutputStream::Stdout,
            b"stderr" => OutputStream::Stderr,
            _ => return None,
        };
        let (mut labels, lossy) = (tagged.origin.labels.clone(), String::from_utf8_lossy);
        for (key, value) in members.iter().filter(|(key, _)| *key != b"log") {
            (key.len() + value.len() <= MAX_NAME_BYTES).then_some(())?;
            if !matches!(*key, b"container_id" | b"container_name" | b"source")
                && !key.starts_with(b"partial_")
            {
                labels.push((lossy(key).into(), lossy(value).into()));
            }
        }
        // Go writes the members of a map in any order.
        labels.sort();
        let origin = container_origin(&lossy(id), Some(&lossy(name)), None, labels).into();
        let Some(part) = get(b"partial_id") else {
            self.add_text(&origin, text, stream, time, out);
            return Some(());
        };
        let line = SplitLine { id: part.to_vec(), origin, text: Vec::new(), stream, time };
        self.add_part(line, text, get(b"partial_last") == Some(b"true"), out);
        Some(())
    }

    /// Appends a part to the split line that has the id of `new`, or else begins that one.
    fn add_part(&mut self, new: SplitLine, text: &[u8], is_last: bool, out: &mut Lines) {
        let at = self.split_lines.iter().position(|line| line.id == new.id).unwrap_or_else(|| {
            if self.split_lines.len() == MAX_SPLIT_LINES || self.held_bytes() > 2 * self.max_line_bytes {
                self.end_split_line(0, out);
            }
            self.split_lines.push(new);
            self.split_lines.len() - 1
        });
        // A few bytes over the limit mark the line as truncated.
        let joined = &mut self.split_lines[at].text;
        joined.extend(text.iter().take((self.max_line_bytes + 3).saturating_sub(joined.len())));
        if is_last {
            self.end_split_line(at, out);
        }
    }
}

/// Reads seconds, an `EventTime`, or Fluent Bit's pair of one and metadata. Anything else is [`NO_TIME`].
fn read_time(mut value: Reader<'_>) -> Nanos {
    let token =
        value.token().and_then(|token| if let Token::Array(_) = token { value.token() } else { Some(token) });
    let time = match token {
        Some(Token::Int(seconds)) => {
            i64::try_from(seconds).ok().and_then(|seconds| seconds.checked_mul(SECOND))
        }
        Some(Token::Float(seconds)) => ((seconds * 1e6).round() as i64).checked_mul(1000),
        Some(Token::Extension(0, data)) => data
            .try_into()
            .ok()
            .map(u64::from_be_bytes)
            .map(|both| (both >> 32).cast_signed() * SECOND + i64::from(both as u32)),
        _ => None,
    };
    time.filter(|time| *time > 0).unwrap_or(NO_TIME)
}
