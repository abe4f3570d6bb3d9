//! Converts a request body to lines.
//!
//! * A body that decompresses to more than the limit is rejected.
//! * A JSON array of objects or a multi-line JSON document becomes one line per object; text is unchanged.
//! * A truncated array is rejected entirely, since the client believes it sent more.
//! * Blank lines are skipped.

use std::io::{self, Read};

use serde::de::IgnoredAny;

use crate::input::file_reader::ArrayReader;

/// Body compression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContentEncoding {
    None,
    Gzip,
    Zstd,
}

impl ContentEncoding {
    /// Parses `Content-Encoding`; `None` if unsupported.
    pub(super) fn parse(header: &[u8]) -> Option<ContentEncoding> {
        match header.trim_ascii().to_ascii_lowercase().as_slice() {
            b"" | b"identity" => Some(ContentEncoding::None),
            b"gzip" | b"x-gzip" => Some(ContentEncoding::Gzip),
            b"zstd" => Some(ContentEncoding::Zstd),
            _ => None,
        }
    }
}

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

/// Why a body cannot be used.
#[derive(Debug)]
pub(super) enum BodyError {
    /// The body exceeds the size limit.
    TooLarge,
    /// The body does not match its declared encoding.
    Corrupt(io::Error),
    /// A JSON array ends after this many bytes without its closing bracket.
    UnclosedArray(usize),
}

/// The lines of a request, each with its newline.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct BodyLines {
    pub(super) text: Vec<u8>,
    pub(super) count: u64,
    /// Invalid lines in a body declared as JSON.
    pub(super) not_json: u64,
}

/// Decompresses a body to at most `limit` bytes and splits it into lines.
pub(super) fn to_lines(
    body: &[u8],
    encoding: ContentEncoding,
    content_type: ContentType,
    limit: usize,
) -> Result<BodyLines, BodyError> {
    let mut plain;
    let text = match encoding {
        ContentEncoding::None => body,
        ContentEncoding::Gzip | ContentEncoding::Zstd => {
            let reader: Box<dyn Read + '_> = match encoding {
                ContentEncoding::Gzip => Box::new(flate2::read::MultiGzDecoder::new(body)),
                _ => Box::new(zstd::Decoder::with_buffer(body).map_err(BodyError::Corrupt)?),
            };
            plain = Vec::new();
            reader.take(limit as u64 + 1).read_to_end(&mut plain).map_err(BodyError::Corrupt)?;
            plain.as_slice()
        }
    };
    if text.len() > limit {
        return Err(BodyError::TooLarge);
    }
    let mut lines = BodyLines::default();
    lines.text.reserve(text.len() + 1);
    if content_type == ContentType::Text {
        lines.add_all(text, false);
    } else if is_document(text) {
        let one: Vec<u8> =
            text.trim_ascii().iter().map(|b| if matches!(b, b'\n' | b'\r') { b' ' } else { *b }).collect();
        lines.add_all(&one, false);
    } else {
        let mut flattened = Vec::with_capacity(text.len());
        let mut array = ArrayReader::new(text);
        array.read_to_end(&mut flattened).map_err(BodyError::Corrupt)?;
        if array.is_open() {
            return Err(BodyError::UnclosedArray(text.len()));
        }
        lines.add_all(&flattened, content_type == ContentType::Json);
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

impl BodyLines {
    fn add_all(&mut self, text: &[u8], validate_json: bool) {
        for line in text.split(|byte| *byte == b'\n') {
            if line.trim_ascii().is_empty() {
                continue;
            }
            self.count += 1;
            self.not_json += u64::from(validate_json && !is_json(line));
            self.text.extend_from_slice(line);
            self.text.push(b'\n');
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn lines(body: &str, content_type: ContentType) -> (String, u64, u64) {
        let lines = to_lines(body.as_bytes(), ContentEncoding::None, content_type, 1 << 20).unwrap();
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
            let cut = to_lines(br#"[{"msg":"a1"},{"msg""#, ContentEncoding::None, says, 1 << 20);
            assert!(matches!(cut, Err(BodyError::UnclosedArray(20))), "{cut:?}");
        }
    }

    #[test]
    fn bodies_are_decompressed_up_to_the_limit() {
        let text = "x".repeat(5000);
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(text.as_bytes()).unwrap();
        let packed = [
            (ContentEncoding::Gzip, gzip.finish().unwrap()),
            (ContentEncoding::Zstd, zstd::encode_all(text.as_bytes(), 1).unwrap()),
        ];
        for (packing, body) in packed {
            let lines = to_lines(&body, packing, ContentType::Unknown, 5000).unwrap();
            assert_eq!(lines.text.len(), 5001);
            assert!(matches!(to_lines(&body, packing, ContentType::Unknown, 4999), Err(BodyError::TooLarge)));
            assert!(matches!(to_lines(b"no", packing, ContentType::Unknown, 9), Err(BodyError::Corrupt(_))));
            let half = &body[..body.len() / 2];
            assert!(matches!(
                to_lines(half, packing, ContentType::Unknown, 5000),
                Err(BodyError::Corrupt(_))
            ));
        }
    }

    #[test]
    fn headers_are_parsed_leniently_and_unknown_encoding_is_rejected() {
        assert_eq!(ContentEncoding::parse(b" GZIP "), Some(ContentEncoding::Gzip));
        assert_eq!(ContentEncoding::parse(b"br"), None);
        assert_eq!(ContentEncoding::parse(b"gzip, gzip"), None);
        assert_eq!(ContentType::parse(b"application/x-ndjson; charset=utf-8"), ContentType::Json);
        assert_eq!(ContentType::parse(b"application/x-www-form-urlencoded"), ContentType::Unknown);
    }
}
