//! Sanitises log text for a terminal.

use std::borrow::Cow;

use crate::lexer::ansi;
use crate::lexer::short_text::find_outside;

/// Removes or escapes everything that a terminal would interpret.
///
/// Keeps newlines, and tabs unless `terminal` is set. Removes colour sequences and a carriage return before a newline.
/// Makes other control characters visible (`␛`, `\x9b`, `\u202e`) and replaces invalid UTF-8.
pub fn clean(text: &[u8], terminal: bool) -> Cow<'_, str> {
    match simdutf8::basic::from_utf8(text) {
        Ok(valid) if harmless_len(text, terminal) == text.len() => Cow::Borrowed(valid),
        Ok(valid) => Cow::Owned(clean_slow_path(valid, terminal)),
        Err(_) => Cow::Owned(clean_slow_path(&String::from_utf8_lossy(text), terminal)),
    }
}

/// Makes a JSON line safe for a terminal by escaping the control characters that JSON leaves unescaped.
pub fn escape_json_controls(line: &mut Vec<u8>) {
    if !line.iter().any(|&b| b == 0x7f || b == 0xc2 || b == 0xe2) {
        return;
    }
    let text = String::from_utf8_lossy(line).into_owned();
    line.clear();
    for c in text.chars() {
        match c {
            '\x7f'
            | '\u{80}'..='\u{9f}'
            | '\u{200e}'
            | '\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}' => line.extend_from_slice(format!("\\u{:04x}", c as u32).as_bytes()),
            c => line.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
}

/// The length of the leading ASCII that [`clean`] keeps as it is.
#[inline]
pub(super) fn harmless_len(text: &[u8], terminal: bool) -> usize {
    let mut length = 0;
    while let Some(run) = find_outside(&text[length..], b' ', b'~', if terminal { b'\n' } else { b'\t' }) {
        length += run;
        if text[length] != b'\n' {
            return length;
        }
        length += 1;
    }
    text.len()
}

fn clean_slow_path(text: &str, terminal: bool) -> String {
    let mut out = String::with_capacity(text.len() + 16);
    let mut rest = text;
    loop {
        let harmless = if rest.starts_with(|c: char| c.is_ascii()) {
            harmless_len(rest.as_bytes(), terminal)
        } else {
            0
        };
        let (run, current) = rest.split_at(harmless);
        out.push_str(run);
        let Some(c) = current.chars().next() else { return out };
        let after = &current[c.len_utf8()..];
        rest = after;
        match c {
            '\t' => out.push_str("    "),
            '\r' if after.is_empty() || after.starts_with('\n') => {}
            '\x1b' => match ansi::colour_len(current.as_bytes()) {
                Some(length) => rest = &current[length..],
                None => out.push('␛'),
            },
            '\x7f' => out.push('␡'),
            '\0'..='\x1f' => out.push(char::from_u32(0x2400 + c as u32).unwrap_or('\u{fffd}')),
            '\u{80}'..='\u{9f}' => out.push_str(&format!("\\x{:02x}", c as u32)),
            '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                out.push_str(&format!("\\u{:04x}", c as u32));
            }
            c => out.push(c),
        }
    }
}

/// Like [`clean`], but keeps tabs and returns bytes. Used for the raw and template formats.
pub fn clean_bytes(text: &[u8]) -> Vec<u8> {
    clean(text, false).into_owned().into_bytes()
}

/// Replaces control characters with spaces, which keeps a name or a table cell on one line.
pub fn blank_controls(text: &str) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #![proptest_config(crate::lexer::seeded())]

        #[test]
        fn no_control_character_reaches_the_terminal(text in r"(\x1b[\[\](]?|[0;?mJé\r\t\x07\x9b]){0,12}") {
            assert!(!clean(text.as_bytes(), true).contains(char::is_control));
        }
    }
}
