//! Turns bytes into text. Text is UTF-8, or what its byte order mark or the user says; the mark wins.

use std::borrow::Cow;
use std::io::Read;

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;

use super::short_text::is_utf8;

/// An encoding of the WHATWG Encoding Standard. The default is UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextEncoding(&'static Encoding);

impl Default for TextEncoding {
    fn default() -> TextEncoding {
        TextEncoding(UTF_8)
    }
}

impl TextEncoding {
    /// Finds an encoding by any of its labels. The error includes examples.
    pub fn parse(label: &str) -> Result<TextEncoding, String> {
        Encoding::for_label_no_replacement(label.as_bytes()).map(TextEncoding).ok_or_else(|| {
            format!("unknown encoding {label:?}; write a name such as windows-1252, shift_jis or utf-16le")
        })
    }

    /// The encoding that the mark at the start of `text` names.
    pub fn from_mark(text: &[u8]) -> Option<TextEncoding> {
        Encoding::for_bom(text).map(|(encoding, _)| TextEncoding(encoding))
    }

    /// The standard name.
    pub fn name(self) -> &'static str {
        self.0.name()
    }

    /// Whether this is the default.
    pub fn is_utf8(self) -> bool {
        self.0 == UTF_8
    }

    /// Whether lines can be split before they are decoded, which is false for UTF-16.
    pub fn is_ascii_compatible(self) -> bool {
        self.0.is_ascii_compatible()
    }

    /// Decodes a whole file, without its mark. Returns `None` if it has invalid bytes.
    pub fn decode_file(self, bytes: &[u8]) -> Option<Cow<'_, str>> {
        let (text, _, has_invalid_bytes) = self.0.decode(bytes);
        (!has_invalid_bytes).then_some(text)
    }

    /// Decodes a line. Invalid bytes become U+FFFD.
    pub fn decode_line(self, line: &[u8]) -> Cow<'_, str> {
        self.0.decode_without_bom_handling(line).0
    }

    /// Decodes a stream. UTF-8 passes unchanged, with its mark and invalid bytes, so offsets in it stay valid.
    pub fn to_reader<R: Read>(self, bytes: R) -> impl Read + use<R> {
        let named = (!self.is_utf8()).then_some(self.0);
        DecodeReaderBytesBuilder::new()
            .encoding(named)
            .bom_override(true)
            .utf8_passthru(self.is_utf8())
            .build(bytes)
    }
}

/// The text in which a user's regular expression is searched. No class of characters matches a byte that is not UTF-8, so even `.*`
/// would end there. Such a byte is most often a letter of another encoding, and becomes a rare one. Offsets stay valid.
#[inline]
pub fn searchable(text: &[u8]) -> Cow<'_, [u8]> {
    if is_utf8(text) {
        return Cow::Borrowed(text);
    }

    let mut letters = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        letters.extend_from_slice(chunk.valid().as_bytes());
        letters.extend(chunk.invalid().iter().map(|_| b'q'));
    }
    Cow::Owned(letters)
}

/// UTF-8 text without its byte order mark.
#[inline]
pub fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_wins_over_the_name_and_nothing_is_guessed() {
        for (label, bytes, expected) in [
            ("utf-8", "Нет".as_bytes(), Some("Нет")),
            ("utf-8", b"\xcd\xe5\xf2", None),
            ("utf-8", b"\xff\xfeK\0\xf6\0", Some("Kö")),
            ("utf-8", b"\xfe\xff\0K\0\xf6", Some("Kö")),
            ("cp1251", b"\xcd\xe5\xf2", Some("Нет")),
            ("cp1251", "\u{feff}Нет".as_bytes(), Some("Нет")),
            ("utf-16le", b"K\0\xf6\0", Some("Kö")),
            ("utf-16le", b"\xfe\xff\0K\0\xf6", Some("Kö")),
        ] {
            let encoding = TextEncoding::parse(label).unwrap();
            assert_eq!(encoding.decode_file(bytes).as_deref(), expected, "{label} {bytes:?}");

            let mut streamed = Vec::new();
            encoding.to_reader(bytes).read_to_end(&mut streamed).unwrap();
            assert_eq!(streamed, expected.map_or(bytes, str::as_bytes), "{label} {bytes:?}");
        }
    }
}
