//! Request URLs and headers that reference event fields.
//!
//! * An event's group holds only the values of these fields. A token next to a field therefore never reaches the spool
//!   or a dead letter, and stored events are sent with the currently configured URL and headers.
//! * A field that was not configured when the group was written is read from the events themselves.
//! * A field's value never changes the number of segments in a URL's path, and never leads out of its segment.
//! * The first release's group format, one rendered URL or header per line, is also accepted.

use std::collections::HashMap;

use crate::base::event::{Event, Field};
use crate::base::lexer::percent;
use crate::base::text::template::{Template, TemplatePiece, write_sent_field};
use crate::pipeline::sinks::shared::network_sink::{Request, RequestError};

/// Appends the group of an event: `deployment=a%20b&level=INFO`.
pub(super) fn write_group(event: &Event<'_>, fields: &[Field], out: &mut Vec<u8>) {
    for field in fields {
        if !out.is_empty() {
            out.push(b'&');
        }
        percent::encode_into(field.name().as_bytes(), out);
        out.push(b'=');
        let start = out.len();
        write_sent_field(event, *field, out);
        if !percent::is_unreserved(&out[start..]) {
            let value = out.split_off(start);
            percent::encode_into(&value, out);
        }
    }
}

/// The field values for one request.
pub(super) enum TargetValues<'a> {
    /// Values by field name.
    Named { values: HashMap<Vec<u8>, Vec<u8>>, request: &'a Request },
    /// The remaining rendered lines of a group in the first release's format.
    Rendered(std::str::Split<'a, char>),
}

impl<'a> TargetValues<'a> {
    /// Parses a request's group.
    pub(super) fn from_request(request: &'a Request) -> TargetValues<'a> {
        let group = request.group();
        if group.contains('\n') {
            return TargetValues::Rendered(group.split('\n'));
        }
        let pairs = group.split('&').filter_map(|pair| pair.split_once('='));
        let values = pairs.map(|(name, value)| (percent::decode(name), percent::decode(value))).collect();
        TargetValues::Named { values, request }
    }

    /// Renders the URL.
    pub(super) fn render_url(&mut self, pattern: &Template) -> Result<Vec<u8>, RequestError> {
        let mut url = UrlWriter::default();
        self.render(pattern, &mut |piece| match piece {
            RenderedPiece::Text(text) => url.push_text(text),
            RenderedPiece::Value(value) => url.push_value(value),
        })?;
        url.end_segment();
        Ok(url.done)
    }

    /// Renders the next header. The control characters of a value become spaces.
    pub(super) fn render_header(&mut self, pattern: &Template) -> Result<Vec<u8>, RequestError> {
        let mut out = Vec::new();
        self.render(pattern, &mut |piece| match piece {
            RenderedPiece::Text(text) => out.extend_from_slice(text),
            RenderedPiece::Value(value) => {
                out.extend(value.iter().map(|&byte| if byte.is_ascii_control() { b' ' } else { byte }));
            }
        })?;
        Ok(out)
    }

    fn render(
        &mut self,
        pattern: &Template,
        write: &mut dyn FnMut(RenderedPiece<'_>),
    ) -> Result<(), RequestError> {
        let (values, request) = match self {
            TargetValues::Rendered(parts) => {
                write(RenderedPiece::Text(parts.next().unwrap_or_default().as_bytes()));
                return Ok(());
            }
            TargetValues::Named { values, request } => (values, *request),
        };
        for piece in pattern.pieces() {
            match piece {
                TemplatePiece::Text(text) => write(RenderedPiece::Text(text.as_bytes())),
                TemplatePiece::Field(field, _) => match values.get(field.name().as_bytes()) {
                    Some(value) => write(RenderedPiece::Value(value)),
                    None => write(RenderedPiece::Value(common_value(request, *field)?.as_bytes())),
                },
            }
        }
        Ok(())
    }
}

/// A part of a URL or a header.
enum RenderedPiece<'a> {
    /// The user's text.
    Text(&'a [u8]),
    /// A field's value, not yet escaped.
    Value(&'a [u8]),
}

/// Joins a URL. It judges each segment as a whole, because adjacent fields and text can form `..` together.
#[derive(Default)]
struct UrlWriter {
    done: Vec<u8>,
    segment: Vec<u8>,
    segment_has_value: bool,
    is_past_path: bool,
}

impl UrlWriter {
    fn push_text(&mut self, text: &[u8]) {
        for &byte in text {
            if matches!(byte, b'/' | b'\\' | b'?' | b'#') {
                self.end_segment();
                self.done.push(byte);
                self.is_past_path |= matches!(byte, b'?' | b'#');
            } else {
                self.segment.push(byte);
            }
        }
    }

    fn push_value(&mut self, value: &[u8]) {
        percent::encode_into(value, &mut self.segment);
        self.segment_has_value = true;
    }

    fn end_segment(&mut self) {
        if std::mem::take(&mut self.segment_has_value) && !self.is_past_path {
            percent::confine_segment(&mut self.segment);
        }
        self.done.append(&mut self.segment);
    }
}

/// The field value shared by all events of a request. If values differ, the request is rejected so that it gets split.
fn common_value(request: &Request, field: Field) -> Result<String, RequestError> {
    let key = field.known().map(|known| known.json).filter(|name| !name.is_empty()).unwrap_or(field.name());
    let mut common: Option<String> = None;
    for piece in request.iter_frames() {
        let event: serde_json::Value = serde_json::from_slice(piece.body).unwrap_or_default();
        let value = match &event[key] {
            serde_json::Value::Null => String::new(),
            serde_json::Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        if common.as_ref().is_some_and(|common| *common != value) {
            let reason = format!("the events differ in the field {key}, which the URL or a header uses");
            return Err(RequestError::Rejected { status: None, reason });
        }
        common = Some(value);
    }
    Ok(common.unwrap_or_default())
}
