//! Percent-encoding (RFC 3986).

use percent_encoding::{percent_decode_str, percent_encode_byte};

/// Encodes the bytes that `keep` rejects. It gets each byte with its offset, and must reject all that are not ASCII.
pub fn encode_unless(text: &str, keep: impl Fn(usize, u8) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for (at, byte) in text.bytes().enumerate() {
        if keep(at, byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(percent_encode_byte(byte));
        }
    }
    out
}

/// Encodes a path segment or a query value: all but letters, digits and `-._~`.
pub fn percent_encode(text: &str) -> String {
    encode_unless(text, |_, byte| is_unreserved(&[byte]))
}

/// Appends bytes as [`percent_encode`] writes text.
pub fn encode_into(text: &[u8], out: &mut Vec<u8>) {
    if is_unreserved(text) {
        return out.extend_from_slice(text);
    }
    for &byte in text {
        if is_unreserved(&[byte]) {
            out.push(byte);
        } else {
            out.extend_from_slice(percent_encode_byte(byte).as_bytes());
        }
    }
}

/// Whether [`encode_into`] leaves the text unchanged.
pub fn is_unreserved(text: &[u8]) -> bool {
    const UNRESERVED: [bool; 256] = {
        let (mut table, mut byte) = ([false; 256], 0u8);
        while byte < 128 {
            table[byte as usize] = byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~');
            byte += 1;
        }
        table
    };
    text.iter().all(|byte| UNRESERVED[usize::from(*byte)])
}

/// Whether a URL parser or a server resolves this decoded segment of a path, instead of taking it as a name.
pub fn is_dot_segment(segment: &[u8]) -> bool {
    matches!(segment, b"." | b"..")
}

/// Changes an encoded segment of a path that would lead elsewhere: an empty one becomes `none`, and the dots of `.`
/// and `..` become `_`. That includes those between encoded slashes and before `;`, which some servers resolve too.
pub fn confine_segment(segment: &mut Vec<u8>) {
    let decoded: Vec<u8> = percent_encoding::percent_decode(segment).collect();
    let mut parts = decoded.split(|byte| matches!(byte, b'/' | b'\\' | b';'));

    if parts.clone().all(<[u8]>::is_empty) {
        *segment = b"none".to_vec();
    } else if parts.any(is_dot_segment) {
        let text = String::from_utf8_lossy(segment);
        *segment = text.replace("%2e", "_").replace("%2E", "_").replace('.', "_").into_bytes();
    }
}

/// Decodes text. A `%` without two hexadecimal digits stays.
pub fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}

/// Decodes text, replacing invalid UTF-8.
pub fn decode_lossy(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_components_are_encoded_and_decoded() {
        for (text, encoded) in [("mcp-a_b.c~1", "mcp-a_b.c~1"), ("../a b/ü?&", "..%2Fa%20b%2F%C3%BC%3F%26")]
        {
            let mut bytes = Vec::new();
            encode_into(text.as_bytes(), &mut bytes);
            assert_eq!((&*percent_encode(text), &*bytes), (encoded, encoded.as_bytes()));
            assert_eq!(decode_lossy(encoded), text);
        }
        assert_eq!(decode("%ff%+1%4"), b"\xff%+1%4");
    }
}
