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
    pub(super) fn read(header: &[u8]) -> Option<ContentEncoding> {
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
    Nothing,
}

impl ContentType {
    /// Parses `Content-Type`.
    pub(super) fn read(header: &[u8]) -> ContentType {
        let header = header.to_ascii_lowercase();
        let holds = |part: &[u8]| memchr::memmem::find(&header, part).is_some();
        if holds(b"json") {
            ContentType::Json
        } else if holds(b"text/plain") {
            ContentType::Text
        } else {
            ContentType::Nothing
        }
    }
}

/// Why a body cannot be used.
#[derive(Debug)]
pub(super) enum BodyError {
    /// The body exceeds the size limit.
    TooLarge,
    /// The body does not match its declared encoding.
    Broken(io::Error),
    /// A JSON array ends after this many bytes without its closing bracket.
    Open(usize),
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
pub(super) fn lines_of(
    body: &[u8],
    packing: ContentEncoding,
    says: ContentType,
    most: usize,
) -> Result<BodyLines, BodyError> {
    let mut plain;
    let text = match packing {
        ContentEncoding::None => body,
        ContentEncoding::Gzip | ContentEncoding::Zstd => {
            let reader: Box<dyn Read + '_> = match packing {
                ContentEncoding::Gzip => Box::new(flate2::read::MultiGzDecoder::new(body)),
                _ => Box::new(zstd::Decoder::with_buffer(body).map_err(BodyError::Broken)?),
            };
            plain = Vec::new();
            reader.take(most as u64 + 1).read_to_end(&mut plain).map_err(BodyError::Broken)?;
            plain.as_slice()
        }
    };
    if text.len() > most {
        return Err(BodyError::TooLarge);
    }
    let mut lines = BodyLines::default();
    lines.text.reserve(text.len() + 1);
    if says == ContentType::Text {
        lines.add_all(text, false);
    } else if is_document(text) {
        let one: Vec<u8> =
            text.trim_ascii().iter().map(|b| if matches!(b, b'\n' | b'\r') { b' ' } else { *b }).collect();
        lines.add_all(&one, false);
    } else {
        let mut made = Vec::with_capacity(text.len());
        let mut array = ArrayReader::if_array(text);
        array.read_to_end(&mut made).map_err(BodyError::Broken)?;
        if array.is_open() {
            return Err(BodyError::Open(text.len()));
        }
        lines.add_all(&made, says == ContentType::Json);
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
    fn add_all(&mut self, text: &[u8], look: bool) {
        for line in text.split(|byte| *byte == b'\n') {
            if line.trim_ascii().is_empty() {
                continue;
            }
            self.count += 1;
            self.not_json += u64::from(look && !is_json(line));
            self.text.extend_from_slice(line);
            self.text.push(b'\n');
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn lines(body: &str, says: ContentType) -> (String, u64, u64) {
        let lines = lines_of(body.as_bytes(), ContentEncoding::None, says, 1 << 20).unwrap();
        (String::from_utf8(lines.text).unwrap(), lines.count, lines.not_json)
    }

    #[test]
    fn every_shape_of_body_becomes_lines() {
        for (body, says, text, not_json) in [
            ("a\nb", ContentType::Nothing, "a\nb\n", 0),
            ("a\r\n\n  \nb\n", ContentType::Text, "a\r\nb\n", 0),
            ("{\"a\":1}\n{\"b\":2}\n", ContentType::Json, "{\"a\":1}\n{\"b\":2}\n", 0),
            ("{\"a\":1}\nnot {\n{\"b\"", ContentType::Json, "{\"a\":1}\nnot {\n{\"b\"\n", 2),
            ("[ {\"a\":\n1}, {\"b\":[2]} ]", ContentType::Json, "{\"a\": 1}\n{\"b\":[2]}\n", 0),
            ("[{\"a\":1}]", ContentType::Text, "[{\"a\":1}]\n", 0),
            ("[12:00] hello", ContentType::Nothing, "[12:00] hello\n", 0),
            ("{\n  \"a\": \"x\\ny\"\n}\n", ContentType::Nothing, "{   \"a\": \"x\\ny\" }\n", 0),
            ("", ContentType::Json, "", 0),
            ("[]", ContentType::Json, "[]\n", 0),
        ] {
            let count = text.lines().count() as u64;
            assert_eq!(lines(body, says), (text.to_owned(), count, not_json), "{body}");
        }
    }

    #[test]
    fn truncated_array_is_rejected() {
        for says in [ContentType::Json, ContentType::Nothing] {
            let cut = lines_of(br#"[{"msg":"a1"},{"msg""#, ContentEncoding::None, says, 1 << 20);
            assert!(matches!(cut, Err(BodyError::Open(20))), "{cut:?}");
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
            let lines = lines_of(&body, packing, ContentType::Nothing, 5000).unwrap();
            assert_eq!(lines.text.len(), 5001);
            assert!(matches!(lines_of(&body, packing, ContentType::Nothing, 4999), Err(BodyError::TooLarge)));
            assert!(matches!(lines_of(b"no", packing, ContentType::Nothing, 9), Err(BodyError::Broken(_))));
            let half = &body[..body.len() / 2];
            assert!(matches!(lines_of(half, packing, ContentType::Nothing, 5000), Err(BodyError::Broken(_))));
        }
    }

    #[test]
    fn headers_are_parsed_leniently_and_unknown_encoding_is_rejected() {
        assert_eq!(ContentEncoding::read(b" GZIP "), Some(ContentEncoding::Gzip));
        assert_eq!(ContentEncoding::read(b"br"), None);
        assert_eq!(ContentEncoding::read(b"gzip, gzip"), None);
        assert_eq!(ContentType::read(b"application/x-ndjson; charset=utf-8"), ContentType::Json);
        assert_eq!(ContentType::read(b"application/x-www-form-urlencoded"), ContentType::Nothing);
    }
}
