//! Converts a syslog message to a line with its origin and fields.

use std::io::Write as _;
use std::net::IpAddr;

use super::control_escapes::restore_controls;
use crate::base::event::envelope::SENDER_LABEL;
use crate::base::event::partition::to_name;
use crate::base::event::time_resolution::{DefaultZone, ZoneState, resolve};
use crate::base::event::{Level, NO_TIME, Nanos, Origin, OutputStream, SECOND, Value, template_of};
use crate::base::lexer::encoding::without_mark;
use crate::base::telemetry::receive_counters::RECEIVE;
use crate::base::text::ndjson;
use crate::pipeline::grammar::formats::{CUT_TAG_LEN, FieldValue, LineTime, ParsedLine, parse_syslog_header};
use crate::pipeline::sources::container_files::container_origin;
use crate::pipeline::sources::shared::receiver::relayed_lines::{
    Line, LineOrigin, Lines, MAX_ENVELOPE_BYTES,
};

/// The settings that a conversion needs.
#[derive(Clone, Copy)]
pub(super) struct MessageOptions {
    pub zone: Option<DefaultZone>,
    pub max_len: usize,
}

/// The fields of a larger header are not copied to the lines without one.
const MAX_INHERITED_BYTES: usize = 4 << 10;

/// Converts the messages of one sender.
pub(super) struct Converter {
    options: MessageOptions,
    peer: String,
    header: ParsedLine,
    /// These are from the last header, and also hold for the lines without one that follow it.
    origin: LineOrigin,
    stream: OutputStream,
    delay: Nanos,
}

impl Converter {
    pub fn new(options: MessageOptions, peer: IpAddr) -> Converter {
        let peer = peer.to_canonical().to_string();
        Converter {
            options,
            peer,
            header: ParsedLine::default(),
            origin: LineOrigin::default(),
            stream: OutputStream::None,
            delay: 0,
        }
    }

    /// Appends a message that has arrived `now`.
    pub fn convert(&mut self, message: &[u8], is_truncated: bool, now: Nanos, out: &mut Lines) {
        let Some(last) = message.iter().rposition(|byte| !matches!(byte, b'\n' | b'\r' | 0)) else { return };
        let message = &message[..=last];
        RECEIVE.requests.add(1);

        let header = parse_syslog_header(message, &mut self.header)
            .filter(|(_, length)| *length <= MAX_ENVELOPE_BYTES);
        let (priority, start) = header.unzip();
        if header.is_none() {
            self.header.clear();
        }
        if header.is_some() || !(1..=MAX_INHERITED_BYTES).contains(&self.origin.envelope.len()) {
            self.describe(message, priority);
            self.delay = self.header.time.map_or(0, |time| delay_of(time, self.options.zone, now));
        }

        let text = &message[start.unwrap_or(0)..];
        let text = &*restore_controls(without_mark(text));
        let line = Line { text, is_json: false, is_truncated, stream: self.stream, time: now - self.delay };
        let has_structured_data = message[..start.unwrap_or(0)].trim_ascii_end().ends_with(b"]");
        if text.trim_ascii().is_empty() && self.stream == OutputStream::None && has_structured_data {
            // `parse` drops a blank line, so the structured data becomes the line.
            let fields = Line { text: self.origin.envelope.as_bytes(), is_json: true, ..line };
            return out.push(&self.origin.origin.clone().into(), &fields, self.options.max_len);
        }
        out.push(&self.origin, &line, self.options.max_len);
    }

    /// Sets the origin and the stream from the header.
    fn describe(&mut self, message: &[u8], priority: Option<u8>) {
        let tag = to_name(&message[self.header.logger.clone()]);
        let is_of_rfc_5424 = message.windows(3).take(5).any(|signs| signs == b">1 ");
        let is_cut =
            tag.len() == CUT_TAG_LEN && message.get(self.header.logger.end) == Some(&b' ') && !is_of_rfc_5424;
        let container = container_of(&tag, is_cut);
        let severity = priority.map(|priority| priority % 8);
        self.stream =
            if container.is_some() { OutputStream::of_severity(severity) } else { OutputStream::None };

        let mut envelope = Vec::with_capacity(256);
        _ = write!(envelope, r#"{{"syslog.peer":"{}""#, self.peer);
        let mut add = |name: &str, value: Value<'_>| {
            ndjson::write_key(name, &mut envelope);
            ndjson::value(value, &mut envelope);
        };
        if let Some(priority) = priority {
            add("syslog.priority", Value::Int(priority.into()));
            add("syslog.facility", Value::Int((priority / 8).into()));
        }
        if let (Some(severity), OutputStream::None) = (severity, self.stream) {
            add("severity", Value::Text(Level::SYSLOG_NAMES[usize::from(severity)].as_bytes()));
        }
        if !tag.is_empty() {
            add("syslog.appname", Value::Text(tag.as_bytes()));
        }

        let mut sender = self.peer.as_bytes();
        for (name, value) in &self.header.implied_fields {
            match value {
                FieldValue::Int(number) => add(name, Value::Int(*number)),
                text => add(name, Value::Text(text_of(text, message))),
            }
            if *name == "syslog.host" {
                sender = text_of(value, message);
            }
        }
        for (at, (key, value)) in self.header.fields.iter().enumerate() {
            let key = &message[key.clone()];
            let earlier =
                self.header.fields[..at].iter().filter(|(other, _)| message[other.clone()] == *key).count();
            let name = match earlier + usize::from(key == b"severity") {
                0 => to_name(key),
                taken => format!("{}_{}", to_name(key), taken + 1),
            };
            add(&name, Value::Text(&unescape_parameter(text_of(value, message))));
        }
        envelope.push(b'}');

        let origin = container.unwrap_or_else(|| Origin {
            template: template_of(&tag).map(str::to_owned),
            deployment: Some(if tag.is_empty() { to_name(sender) } else { tag }),
            labels: vec![(SENDER_LABEL.to_owned(), to_name(sender))],
            ..Origin::default()
        });
        self.origin = LineOrigin { origin, envelope: String::from_utf8(envelope).expect("JSON is UTF-8") };
    }
}

fn text_of<'a>(value: &FieldValue, message: &'a [u8]) -> &'a [u8] {
    match value {
        FieldValue::Text(range) | FieldValue::Escaped(range) | FieldValue::Json(range) => {
            &message[range.clone()]
        }
        FieldValue::Int(_) | FieldValue::Float(_) => b"",
    }
}

/// RFC 5424, 6.3.3: a backslash escapes only three characters.
fn unescape_parameter(mut rest: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(rest.len());
    while let [b'\\', byte @ (b'"' | b'\\' | b']'), after @ ..] | [byte, after @ ..] = rest {
        plain.push(*byte);
        rest = after;
    }
    plain
}

/// The container in a tag of Docker's driver.
fn container_of(tag: &str, is_cut: bool) -> Option<Origin> {
    let mut parts = tag.rsplitn(3, '/');
    let id = parts.next().filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
    if !is_cut && !matches!(id.len(), 12 | 64) {
        return None;
    }

    let name = parts.next().filter(|name| *name != "docker");
    let mut origin = container_origin(id, name, parts.next(), Vec::new());
    origin.container.take_if(|id| id.is_empty());
    Some(origin)
}

/// How long before its arrival a message was written.
fn delay_of(stated: LineTime, zone: Option<DefaultZone>, now: Nanos) -> Nanos {
    let (near_arrival, is_far) = resolve(stated, now, now, zone, &mut ZoneState::default());
    let time =
        if is_far { resolve(stated, NO_TIME, now, zone, &mut ZoneState::default()).0 } else { near_arrival };
    let time = time.filter(|time| (0..now).contains(time)).unwrap_or(now);

    // The arrival is more exact than a whole second, and keeps the lines of one record together.
    let is_rounded = time % SECOND == 0 && now - time < SECOND + SECOND / 4;
    if is_rounded { 0 } else { now - time }
}
