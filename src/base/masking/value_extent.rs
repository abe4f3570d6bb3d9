//! Finds where a printed value ends: at its quote, its bracket, or the end of its word.

use std::ops::Range;

use super::secret_names::{MAX_NAME_SCAN, is_name_byte};

/// A value without its quotes.
#[derive(Clone, Debug)]
pub struct PrintedValue {
    /// Its text.
    pub range: Range<usize>,
    /// The offset after it, and after its closing quote.
    pub after: usize,
    /// Whether it is in quotes.
    pub is_quoted: bool,
}

impl PrintedValue {
    /// The string or the word that starts at `at`.
    pub fn read(text: &[u8], at: usize) -> PrintedValue {
        let Some((quote, start)) = quote_at(text, skip_string_prefix(text, at)) else {
            let end = end_of_word(text, at);
            return PrintedValue { range: at..end, after: end, is_quoted: false };
        };

        let end = closing_quote(text, start, quote);
        PrintedValue { range: start..end, after: (end + quote.slashes + 1).min(text.len()), is_quoted: true }
    }
}

/// An opening quote character and the number of backslashes before it.
#[derive(Clone, Copy)]
struct OpeningQuote {
    slashes: usize,
    mark: u8,
}

/// Returns the quote at `at` and the offset after it.
fn quote_at(text: &[u8], at: usize) -> Option<(OpeningQuote, usize)> {
    let slashes = text[at..].iter().take(MAX_NAME_SCAN).take_while(|b| **b == b'\\').count();
    let mark = *text.get(at + slashes)?;
    is_quote(mark).then_some((OpeningQuote { slashes, mark }, at + slashes + 1))
}

/// Whether a byte may open or close a string.
pub fn is_quote(byte: u8) -> bool {
    matches!(byte, b'"' | b'\'' | b'`')
}

/// Whether a string starts here.
pub fn starts_string(text: &[u8], at: usize) -> bool {
    quote_at(text, skip_string_prefix(text, at)).is_some()
}

/// Skips the letter of `b'…'`, `u"…"` or SQL's `N'…'`, unless that quote ends a string.
pub fn skip_string_prefix(text: &[u8], at: usize) -> usize {
    let is_prefix = matches!(text.get(at), Some(b'b' | b'u' | b'r' | b'f' | b'N' | b'E' | b'@'))
        && quote_at(text, at + 1).is_some_and(|(_, start)| {
            !closes(text, start) || text[start..].starts_with(&text[at + 1..start])
        });
    at + usize::from(is_prefix)
}

/// The offset after the blanks at `at`.
pub fn skip_spaces(text: &[u8], at: usize) -> usize {
    at + text[at..].iter().take_while(|b| matches!(**b, b' ' | b'\t')).count()
}

/// The offset of the quote that closes a value, else of the end of its line.
fn closing_quote(text: &[u8], start: usize, quote: OpeningQuote) -> usize {
    let mut slashes = 0;
    for (at, byte) in text.iter().enumerate().skip(start) {
        match *byte {
            b'\\' => slashes += 1,
            mark if mark == quote.mark => {
                // With n backslashes before the opening quote an inner quote has more, an outer one fewer.
                let inner = if quote.slashes == 0 { slashes % 2 == 1 } else { slashes > quote.slashes };
                // SQL doubles a quote inside a string.
                let is_doubled = mark == b'\''
                    && at > start
                    && (text[at - 1] == mark || text.get(at + 1) == Some(&mark))
                    && text.get(at + 1).is_some_and(|next| next.is_ascii_alphanumeric() || *next == mark);
                if !inner && !is_doubled {
                    return at - slashes.min(quote.slashes);
                }
                slashes = 0;
            }
            _ => slashes = 0,
        }
    }
    start + memchr::memchr(b'\n', &text[start..]).unwrap_or(text.len() - start)
}

/// The end of a header's value: the end of the line or the quote that encloses the header.
pub fn end_of_header(text: &[u8], start: usize) -> usize {
    let stop = |at: &usize| {
        matches!(text[*at], b'\n' | b'\r' | b'"' | b'\'')
            || text[*at] == b'\\' && matches!(text.get(at + 1), Some(b'n' | b'r' | b'"' | b'\''))
    };

    let mut at = start;
    loop {
        at = (at..text.len()).find(stop).unwrap_or(text.len());
        // A cookie's own quotes: `a="1"; b=2`.
        if !text[..at].ends_with(b"=")
            || !matches!(text[at..], [b'"', next, ..] if next.is_ascii_alphanumeric())
        {
            return at;
        }
        at = PrintedValue::read(text, at).after;
    }
}

/// The end of a value without quotes. A comma, bracket or quote that is followed by more of the value belongs to it.
fn end_of_word(text: &[u8], start: usize) -> usize {
    let mut at = start;
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' | b'\'' | b'`' | b'<' | b'>'
                if at == start || !text.get(at + 1).is_some_and(u8::is_ascii_alphanumeric) =>
            {
                break;
            }
            b if b.is_ascii_whitespace() => break,
            b'\\' if matches!(text.get(at + 1), Some(b'n' | b'r' | b't' | b'"' | b'\'')) => break,
            b'&' | b',' | b';' if begins_next(text, at + 1) => break,
            b')' | b']' | b'}' if closes(text, at + 1) => break,
            _ => at += 1,
        }
    }
    at
}

/// Whether another key, a blank or the end follows a separator.
fn begins_next(text: &[u8], at: usize) -> bool {
    match text.get(at) {
        None => true,
        Some(b) if b.is_ascii_whitespace() || matches!(b, b'"' | b'\'' | b'\\' | b'{' | b'[') => true,
        Some(_) => {
            let name = text[at..].iter().take(MAX_NAME_SCAN).take_while(|b| is_name_byte(**b)).count();
            name > 0 && matches!(text.get(at + name), Some(b'=' | b':'))
        }
    }
}

/// Whether a bracket closes something around the value.
fn closes(text: &[u8], at: usize) -> bool {
    match text.get(at) {
        None => true,
        Some(b) => {
            b.is_ascii_whitespace()
                || matches!(b, b',' | b';' | b'.' | b')' | b']' | b'}' | b'"' | b'\'' | b'\\')
        }
    }
}
