//! Sanitises log text for a terminal.

use std::borrow::Cow;

/// Removes or escapes everything that a terminal would interpret.
///
/// Keeps newlines, and tabs unless `terminal` is set. Removes colour sequences and a carriage return before a newline.
/// Makes other control characters visible (`␛`, `\x9b`, `\u202e`) and replaces invalid UTF-8.
pub fn clean(text: &[u8], terminal: bool) -> Cow<'_, str> {
    let harmless = text.iter().fold(true, |all, &b| all & (b == b'\n' || (32..127).contains(&b)));
    match std::str::from_utf8(text) {
        Ok(text) if harmless => Cow::Borrowed(text),
        _ => Cow::Owned(clean_slow_path(&String::from_utf8_lossy(text), terminal)),
    }
}

fn clean_slow_path(text: &str, terminal: bool) -> String {
    let mut out = String::with_capacity(text.len() + 16);
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        let after = &rest[c.len_utf8()..];
        rest = after;
        match c {
            '\n' => out.push('\n'),
            '\t' if terminal => out.push_str("    "),
            '\t' => out.push('\t'),
            '\r' if after.is_empty() || after.starts_with('\n') => {}
            '\x1b' => match colour_sequence_len(after) {
                Some(length) => rest = &after[length..],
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
    out
}

/// The length of `[…m` at the start of `text`.
fn colour_sequence_len(text: &str) -> Option<usize> {
    let inside = text.strip_prefix('[')?;
    let length = inside.bytes().take_while(|b| b.is_ascii_digit() || matches!(b, b';' | b':')).count();
    (inside.as_bytes().get(length) == Some(&b'm')).then_some(length + 2)
}

/// Like [`clean`], but keeps tabs and returns bytes. Used for the raw and template formats.
pub fn clean_bytes(text: &[u8]) -> Vec<u8> {
    clean(text, false).into_owned().into_bytes()
}
