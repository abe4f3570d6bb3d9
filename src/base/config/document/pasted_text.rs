//! Finds what text from a web page or another language brings along: no-break spaces and `//` comments.
//!
//! YAML takes both for ordinary text, so its own errors point elsewhere, if there are any.

use std::ops::Range;

/// A character or comment that YAML does not read as intended.
pub(super) struct PastedText {
    bytes: Range<usize>,
    pub message: String,
    pub help: &'static str,
}

impl PastedText {
    /// Its location, if the searched text starts at `base`.
    pub fn range(&self, base: usize) -> Range<usize> {
        base + self.bytes.start..base + self.bytes.end
    }
}

/// Searches the source of an unquoted value. Text in an expression's quotes is exempt.
pub(super) fn in_plain_scalar(source: &str) -> Option<PastedText> {
    if source.is_ascii() && !source.contains("//") {
        return None;
    }
    find(source, 0..source.find(['"', '\'']).unwrap_or(source.len()))
}

/// Searches from the line of the parser's last event to the end of the line with a syntax error.
pub(super) fn before_error(text: &str, last_event: usize, error: usize) -> Option<PastedText> {
    let mut start = text[..last_event.min(error)].rfind('\n').map_or(0, |newline| newline + 1);
    let end = text[error..].find('\n').map_or(text.len(), |newline| error + newline);
    text[start..end].split_inclusive('\n').find_map(|line| {
        let from = start;
        start += line.len();
        find(text, from..from + line.find('#').unwrap_or(line.len()))
    })
}

fn find(text: &str, within: Range<usize>) -> Option<PastedText> {
    let mut quote = None;
    text[within.clone()].char_indices().find_map(|(at, letter)| {
        if quote.take_if(|quote| *quote == letter).is_none() && matches!(letter, '"' | '\'') {
            quote.get_or_insert(letter);
        }
        let (at, end) = (within.start + at, within.start + at + letter.len_utf8());
        let before = text[..at].chars().next_back().unwrap_or('\n');
        if quote.is_some() {
            return None;
        }
        if before.is_ascii_whitespace() && text[at..].starts_with("//") {
            let message = "`//` does not start a comment".to_owned();
            return Some(PastedText { bytes: at..at + 2, message, help: "write `#`, or quote the value" });
        }
        let name = space_name(letter)?;
        // Between two words it may be meant.
        let is_misplaced = !before.is_alphanumeric() || !text[end..].starts_with(char::is_alphanumeric);
        is_misplaced.then(|| PastedText {
            bytes: at..end,
            message: format!("{name} (U+{:04X}) is not a space in YAML", u32::from(letter)),
            help: "type an ordinary space instead; text copied from a web page often has several of these",
        })
    })
}

fn space_name(letter: char) -> Option<&'static str> {
    match letter {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some("a no-break space"),
        '\u{200b}' | '\u{2060}' | '\u{feff}' => Some("a zero-width space"),
        '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => Some("a typographic space"),
        _ => None,
    }
}
