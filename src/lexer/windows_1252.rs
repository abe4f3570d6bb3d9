//! Detects and decodes Windows-1252, which includes the printable characters of Latin-1.
//!
//! Detection is conservative: it rejects damaged UTF-8, binary data and the long non-ASCII runs of other scripts.

/// The characters of the bytes `0x80..0xa0`. Unassigned bytes are NUL.
const BLOCK_80: [char; 32] = [
    '€', '\0', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\0', 'Ž', '\0', '\0', '‘', '’', '“',
    '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\0', 'ž', 'Ÿ',
];

/// Maximum number of consecutive non-ASCII characters in Western text.
const MAX_RUN: usize = 3;

/// Bytes tested for ASCII at once.
const BLOCK: usize = 512;

/// Whether a continuation byte follows ASCII, or a lead byte has no continuation. Much faster than validating UTF-8,
/// and true for a buffer if it is true for one of its lines.
pub fn has_stray_byte(text: &[u8]) -> bool {
    if simdutf8::basic::from_utf8(text).is_ok() {
        return false;
    }

    let is_stray = |before: u8, byte: u8| {
        let continues = byte & 0xc0 == 0x80;
        // Non-short-circuit operators let the compiler vectorise the loop.
        ((before < 0x80) & continues) | ((before >= 0xc0) & !continues)
    };
    let (Some(&first), Some(&last)) = (text.first(), text.last()) else { return false };
    let in_block = |start: usize| {
        let block = &text[start..text.len().min(start + BLOCK + 1)];
        !block.is_ascii() && block.iter().zip(&block[1..]).fold(false, |any, (a, b)| any | is_stray(*a, *b))
    };
    is_stray(b'\n', first) || is_stray(last, b'\n') || (0..text.len()).step_by(BLOCK).any(in_block)
}

/// Whether a character has a code.
pub fn has(letter: char) -> bool {
    letter <= '\u{ff}' || BLOCK_80.contains(&letter)
}

/// Decodes `text`, or returns `None` unless it is evidently Windows-1252.
pub fn decode(text: &[u8]) -> Option<String> {
    if !has_stray_byte(text)
        || text.utf8_chunks().any(|chunk| !chunk.valid().is_ascii() || chunk.invalid().len() > 2)
        || text.split(u8::is_ascii).any(|run| run.len() > MAX_RUN)
    {
        return None;
    }
    let decode_byte = |&byte: &u8| {
        let c = match byte {
            0x80..0xa0 => BLOCK_80[usize::from(byte - 0x80)],
            _ => char::from(byte),
        };
        (!c.is_control() || matches!(c, '\t' | '\n' | '\r' | '\x1b')).then_some(c)
    };
    text.iter().map(decode_byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_western_text_is_decoded() {
        assert_eq!(decode(b"\x93Gr\xf6\xdfe\x94 \x96 5 \x80 \x9f").unwrap(), "“Größe” – 5 € Ÿ");
        for other in
            [&b"\xc3\xa9 \xe9"[..], b"cut \xe2\x82", b"\xe9\0", b"a\x81", b"\xee\xf8\xe8\xe1\xea\xe0"]
        {
            assert_eq!(decode(other), None, "{other:?}");
        }
    }

    proptest::proptest! {
        #![proptest_config(crate::lexer::seeded())]

        #[test]
        fn utf8_has_no_stray_byte(text in ".{0,40}", padding in 480..520usize) {
            assert!(!has_stray_byte((" ".repeat(padding) + &text).as_bytes()));
        }

        #[test]
        fn a_letter_is_found_at_any_offset(before in 505..520usize, after in 0..3usize, byte in 0xa0..=0xffu8) {
            let text = [vec![b'a'; before], vec![byte], vec![b'z'; after]].concat();
            assert_eq!(decode(&text).unwrap().chars().nth(before), Some(char::from(byte)));
        }
    }
}
