//! Sanitises log text for a terminal.

use std::borrow::Cow;

use crate::base::lexer::ansi;
use crate::base::lexer::controls::{is_control, push_visible};
use crate::base::lexer::short_text::find_outside;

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
            '\u{80}'..='\u{9f}' => out.push_str(&format!("\\x{:02x}", c as u32)),
            c if is_control(c) => push_visible(c, &mut out),
            c => out.push(c),
        }
    }
}

/// Replaces control characters with spaces, which keeps a name or a table cell on one line.
pub fn blank_controls(text: &str) -> String {
    text.replace(is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn no_control_character_reaches_the_terminal(text in r"(\x1b[\[\](]?|[0;?mJé\r\t\x07\x9b]){0,12}") {
            assert!(!clean(text.as_bytes(), true).contains(char::is_control));
        }
    }
}
