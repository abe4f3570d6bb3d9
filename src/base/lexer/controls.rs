//! The characters that a terminal interprets, and their visible forms.
//!
//! * These are the C0 and C1 controls, and the characters that change the direction of text.
//! * Newlines and tabs stay, because they lay out mcpp's own text.
//! * Escaped JSON has the same values as before.

use std::borrow::Cow;

use super::ansi;

/// The colours of mcpp's tables, and their end.
const PALETTE: [&str; 5] = ["\x1b[0m", "\x1b[2m", "\x1b[31m", "\x1b[32m", "\x1b[33m"];

/// Whether a terminal interprets a character instead of showing it.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Appends the visible form of a control character: `␛` or `\u202e`.
pub fn push_visible(control: char, out: &mut String) {
    let code = u32::from(control);
    match char::from_u32(0x2400 + code) {
        Some(picture) if control < ' ' => out.push(picture),
        _ => out.push_str(&format!("\\u{code:04x}")),
    }
}

/// Removes colours, and makes the other control characters visible.
pub fn escape(text: &str) -> Cow<'_, str> {
    escape_except(text, &[])
}

/// Like [`escape`], but keeps the colours of mcpp's tables.
pub fn escape_painted(text: &str) -> Cow<'_, str> {
    escape_except(text, &PALETTE)
}

/// Like [`escape`], and replaces invalid UTF-8, which a terminal may read as C1 controls.
pub fn escape_bytes(text: &[u8]) -> Vec<u8> {
    escape(&String::from_utf8_lossy(text)).into_owned().into_bytes()
}

/// Like [`escape`], and indents the later lines, so that none can pass for another message.
pub fn escape_message(message: &str) -> String {
    let mut out = String::with_capacity(message.len());
    for line in escape(message).split_inclusive('\n') {
        if !out.is_empty() && !line.starts_with([' ', '\n']) {
            out.push_str("  ");
        }
        out.push_str(line);
    }
    out
}

fn escape_except<'a>(text: &'a str, kept_colours: &[&str]) -> Cow<'a, str> {
    let is_escaped = |c: char| is_control(c) && !matches!(c, '\n' | '\t');
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }

    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((at, control)) = rest.char_indices().find(|(_, c)| is_escaped(*c)) {
        out.push_str(&rest[..at]);
        rest = &rest[at..];

        let colour_len = if control == '\x1b' { ansi::colour_len(rest.as_bytes()) } else { None };
        let (sequence, after) = rest.split_at(colour_len.unwrap_or(control.len_utf8()));
        if kept_colours.contains(&sequence) || rest.starts_with("\r\n") {
            out.push_str(sequence);
        } else if colour_len.is_none() {
            push_visible(control, &mut out);
        }
        rest = after;
    }
    out.push_str(rest);
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_colours_and_layout_stay() {
        let text = "\x1b[31ma\x1b[0m\x1b[8m\tb\r\n\r\x1b]0;c\x07\u{9b}\u{202e}";
        assert_eq!(escape(text), "a\tb\r\n␍␛]0;c␇\\u009b\\u202e");
        assert_eq!(escape_painted(text), "\x1b[31ma\x1b[0m\tb\r\n␍␛]0;c␇\\u009b\\u202e");
        assert_eq!(escape_message("a\nmcpp: b\n  c"), "a\n  mcpp: b\n  c");
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn escaped_json_has_the_same_value_and_no_controls(value in r"[\x00-\xff\u{2066}\u{202e}\\]{0,20}") {
            let json = serde_json::to_string(&value).unwrap();
            assert!(!escape(&json).contains(is_control));
            assert_eq!(serde_json::from_str::<String>(&escape(&json)).unwrap(), value);
        }
    }
}
