//! Converts a request body to lines.
//!
//! * A JSON array of objects or a multi-line JSON document becomes one line per object; text is unchanged.
//! * A truncated array is rejected entirely, since the client believes it sent more.
//! * Blank lines are skipped.

use std::io::Read;

use serde::de::IgnoredAny;

use crate::pipeline::sources::shared::file_reader::ArrayReader;
use crate::pipeline::sources::shared::receiver::{BodyLines, Refusal};

/// The body's declared type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContentType {
    /// JSON: invalid lines are counted.
    Json,
    /// Plain text: no JSON detection.
    Text,
    /// Missing or unrecognised: JSON is detected automatically.
    Unknown,
}

impl ContentType {
    /// Parses `Content-Type`.
    pub(super) fn parse(header: &[u8]) -> ContentType {
        let header = header.to_ascii_lowercase();
        let holds = |part: &[u8]| memchr::memmem::find(&header, part).is_some();
        if holds(b"json") {
            ContentType::Json
        } else if holds(b"text/plain") {
            ContentType::Text
        } else {
            ContentType::Unknown
        }
    }
}

/// Splits a body into lines.
pub(super) fn to_lines(text: &[u8], content_type: ContentType) -> Result<BodyLines, Refusal> {
    let mut lines = BodyLines::default();
    lines.text.reserve(text.len() + 1);
    if content_type == ContentType::Text {
        add_all(&mut lines, text, false);
    } else if is_document(text) {
        let one: Vec<u8> =
            text.trim_ascii().iter().map(|b| if matches!(b, b'\n' | b'\r') { b' ' } else { *b }).collect();
        add_all(&mut lines, &one, false);
    } else {
        let mut flattened = Vec::with_capacity(text.len());
        let mut array = ArrayReader::new(text);
        array
            .read_to_end(&mut flattened)
            .map_err(|error| Refusal::unreadable(format!("the body cannot be read: {error}")))?;
        if array.is_open() {
            let why = format!("the JSON array ends after {} bytes without its closing bracket", text.len());
            return Err(Refusal::unreadable(why));
        }
        add_all(&mut lines, &flattened, content_type == ContentType::Json);
    }
    Ok(lines)
}

/// Whether `text` is a single multi-line JSON object.
fn is_document(text: &[u8]) -> bool {
    let text = text.trim_ascii();
    let Some(first) = memchr::memchr(b'\n', text) else { return false };
    // Most bodies are NDJSON, which the first line reveals cheaply.
    text.starts_with(b"{") && !is_json(&text[..first]) && is_json(text)
}

fn is_json(text: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(text).is_ok()
}

fn add_all(lines: &mut BodyLines, text: &[u8], validate_json: bool) {
    for line in text.split(|byte| *byte == b'\n') {
        if line.trim_ascii().is_empty() {
            continue;
        }
        lines.count += 1;
        lines.not_json += u64::from(validate_json && !is_json(line));
        lines.text.extend_from_slice(line);
        lines.text.push(b'\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(body: &str, content_type: ContentType) -> (String, u64, u64) {
        let lines = to_lines(body.as_bytes(), content_type).unwrap();
        (String::from_utf8(lines.text).unwrap(), lines.count, lines.not_json)
    }

    #[test]
    fn every_shape_of_body_becomes_lines() {
        for (body, says, text, not_json) in [
            ("a\nb", ContentType::Unknown, "a\nb\n", 0),
            ("a\r\n\n  \nb\n", ContentType::Text, "a\r\nb\n", 0),
            ("{\"a\":1}\n{\"b\":2}\n", ContentType::Json, "{\"a\":1}\n{\"b\":2}\n", 0),
            ("{\"a\":1}\nnot {\n{\"b\"", ContentType::Json, "{\"a\":1}\nnot {\n{\"b\"\n", 2),
            ("[ {\"a\":\n1}, {\"b\":[2]} ]", ContentType::Json, "{\"a\": 1}\n{\"b\":[2]}\n", 0),
            ("[{\"a\":1}]", ContentType::Text, "[{\"a\":1}]\n", 0),
            ("[12:00] hello", ContentType::Unknown, "[12:00] hello\n", 0),
            ("{\n  \"a\": \"x\\ny\"\n}\n", ContentType::Unknown, "{   \"a\": \"x\\ny\" }\n", 0),
            ("", ContentType::Json, "", 0),
            ("[]", ContentType::Json, "[]\n", 0),
        ] {
            let count = text.lines().count() as u64;
            assert_eq!(lines(body, says), (text.to_owned(), count, not_json), "{body}");
        }
    }

    #[test]
    fn truncated_array_is_rejected() {
        for says in [ContentType::Json, ContentType::Unknown] {
            let cut = to_lines(br#"[{"msg":"a1"},{"msg""#, says).unwrap_err();
            assert!(cut.status == 400 && cut.message.contains("after 20 bytes"), "{cut:?}");
        }
    }

    #[test]
    fn content_type_is_parsed_leniently() {
        assert_eq!(ContentType::parse(b"application/x-ndjson; charset=utf-8"), ContentType::Json);
        assert_eq!(ContentType::parse(b"application/x-www-form-urlencoded"), ContentType::Unknown);
    }
}
