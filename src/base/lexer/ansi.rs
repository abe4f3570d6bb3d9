//! Removal of ANSI escape sequences: colours, cursor movement, hyperlinks.
//!
//! * Only the visible text remains; the raw record keeps the sequences.
//! * Text without the escape byte is unchanged.

use std::borrow::Cow;

use memchr::{memchr, memchr3};

/// The byte every code starts with.
pub const ESC: u8 = 0x1b;

/// The text without escape sequences.
pub fn stripped(text: &[u8]) -> Cow<'_, [u8]> {
    if memchr(ESC, text).is_none() {
        return text.into();
    }
    let mut plain = Vec::new();
    strip_into(text, &mut plain);
    plain.into()
}

/// Appends `text` to `out` without its escape sequences.
///
/// Handles CSI (`ESC [ … letter`), OSC (`ESC ] … BEL` or `ESC \`) and two-byte sequences. A sequence truncated by the
/// end of the text is dropped.
pub fn strip_into(mut text: &[u8], out: &mut Vec<u8>) {
    while let Some(at) = memchr(ESC, text) {
        out.extend_from_slice(&text[..at]);
        text = &text[at + sequence_len(&text[at..])..];
    }
    out.extend_from_slice(text);
}

/// Length of the colour sequence (`ESC [ … m`) that starts `text`, if one does.
pub fn colour_len(text: &[u8]) -> Option<usize> {
    let [ESC, b'[', parameters @ .., b'm'] = text.get(..sequence_len(text))? else { return None };
    parameters.iter().all(|b| matches!(b, b'0'..=b'9' | b':' | b';')).then_some(parameters.len() + 3)
}

/// Length of the sequence that starts `text`, whose first byte is [`ESC`].
pub fn sequence_len(text: &[u8]) -> usize {
    match text.get(1) {
        Some(b'[') => {
            for (at, &byte) in text.iter().enumerate().skip(2) {
                match byte {
                    0x40..=0x7e => return at + 1,
                    0x20..=0x3f => {}
                    // Invalid sequence: drop only the introducer.
                    _ => return 2,
                }
            }
            text.len()
        }
        Some(b']') => {
            // An unterminated title must not swallow the record. The next sequence or line ends it.
            match memchr3(0x07, ESC, b'\n', &text[2..]).map(|at| (at + 2, &text[at + 2..])) {
                Some((at, [0x07, ..])) => at + 1,
                Some((at, [ESC, b'\\', ..])) => at + 2,
                _ => 2,
            }
        }
        Some(b'(' | b')' | b'#' | b'%') => 2 + usize::from(text.get(2).is_some_and(u8::is_ascii_graphic)),
        Some(0x30..=0x7e) => 2,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_escape_sequences_and_keeps_text() {
        for (coloured, plain) in [
            ("\x1b[32mINFO\x1b[0m done", "INFO done"),
            ("\x1b[38;5;12mx\x1b[m", "x"),
            ("\x1b]8;;http://a\x1b\\link\x1b]8;;\x07", "link"),
            ("a\x1b", "a"),
            ("a\x1b[1", "a"),
            ("\x1b]never ends", "never ends"),
            ("\x1b]0;cut \x1b[32mgreen\x07", "0;cut green\x07"),
            ("\x1b[\u{1}x", "\u{1}x"),
            ("\x1b(Btext", "text"),
            ("\x1b(é \x1bé", "é é"),
            ("\x1b[\ntool=x", "\ntool=x"),
            ("\x1b]a\nb\x07", "a\nb\x07"),
            ("no codes", "no codes"),
        ] {
            let mut out = Vec::new();
            strip_into(coloured.as_bytes(), &mut out);
            assert_eq!(String::from_utf8_lossy(&out), plain, "{coloured:?}");
        }
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn stripping_keeps_lines_and_characters_whole(text in r"(\x1b[\[\](]?|[0;m\\é\n\x07]){0,12}") {
            let mut out = Vec::new();
            strip_into(text.as_bytes(), &mut out);
            assert!(!out.contains(&ESC));
            assert_eq!(String::from_utf8(out).unwrap().matches('\n').count(), text.matches('\n').count());
        }
    }
}
