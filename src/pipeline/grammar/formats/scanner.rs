//! Line-scanning helpers shared by all log formats.

use std::ops::Range;

use super::{FieldValue, ParsedLine};
pub(super) use crate::base::lexer::level::{LetterCase, LevelWord, level_at};
use crate::base::lexer::literals;
use crate::base::lexer::timestamp::{self, ParsedTime};

/// Scans one line and fills a [`ParsedLine`].
pub(super) struct LineScanner<'a> {
    /// The line without trailing whitespace.
    pub line: &'a [u8],
    pub out: &'a mut ParsedLine,
    /// Whether to extract fields. `false` when only testing for a header.
    pub extract_fields: bool,
    /// Whether the text follows another header.
    pub nested: bool,
}

impl<'a> LineScanner<'a> {
    pub fn new(line: &'a [u8], out: &'a mut ParsedLine, extract_fields: bool) -> LineScanner<'a> {
        out.clear();
        LineScanner { line: line.trim_ascii_end(), out, extract_fields, nested: false }
    }

    pub fn at(&self, at: usize) -> Option<u8> {
        self.line.get(at).copied()
    }

    pub fn starts(&self, at: usize, prefix: &[u8]) -> bool {
        self.line.get(at..).is_some_and(|rest| rest.starts_with(prefix))
    }

    /// Returns the offset after any spaces and tabs at `at`.
    pub fn skip(&self, at: usize) -> usize {
        skip(self.line, at)
    }

    /// Returns the end of the word at `at`: the next space, tab or end of line.
    pub fn word_end(&self, at: usize) -> usize {
        word_end(self.line, at)
    }

    /// Finds `text` starting within the next `limit` bytes.
    pub fn find_text(&self, mut at: usize, text: &[u8], limit: usize) -> Option<usize> {
        let end = self.line.len().min(at.saturating_add(limit));
        loop {
            at = self.find(at, text[0], end.checked_sub(at)?)?;
            if self.starts(at, text) {
                return Some(at);
            }
            at += 1;
        }
    }

    /// Finds `byte` within the next `limit` bytes.
    pub fn find(&self, at: usize, byte: u8, limit: usize) -> Option<usize> {
        let end = self.line.len().min(at.saturating_add(limit));
        Some(at + memchr::memchr(byte, self.line.get(at..end)?)?)
    }

    /// Finds the `]` for the `[` at `open` within the next `limit` bytes. Brackets nest, as in the thread
    /// `[Worker[Engine[main]]]`; if they do not balance, the first `]` counts.
    pub fn group_end(&self, open: usize, limit: usize) -> Option<usize> {
        let end = self.line.len().min(open.saturating_add(limit));
        let mut at = open;
        let mut depth = 1;
        while let Some(gap) = memchr::memchr2(b'[', b']', self.line.get(at + 1..end)?) {
            at += 1 + gap;
            depth += if self.line[at] == b'[' { 1 } else { -1 };
            if depth == 0 {
                return Some(at);
            }
        }
        self.find(open, b']', limit)
    }

    pub fn set_time(&mut self, stamp: ParsedTime) {
        self.out.time = Some(stamp.time);
    }

    pub fn set_level(&mut self, at: usize, word: LevelWord) {
        self.out.level = Some(word.level);
        self.out.level_text = at..word.end;
    }

    pub fn has_level(&self) -> bool {
        self.out.level.is_some()
    }

    pub fn has_logger(&self) -> bool {
        !self.out.logger.is_empty()
    }

    pub fn set_logger(&mut self, range: Range<usize>) {
        self.out.logger = range;
    }

    /// Adds a field whose name is implied by the format.
    pub fn add_field(&mut self, name: &'static str, value: FieldValue) {
        // The first value wins: a second thread or process group has an unknown meaning.
        if self.extract_fields && !self.out.implied_fields.iter().any(|(known, _)| *known == name) {
            self.out.implied_fields.push((name, value));
        }
    }

    /// Adds a text field unless it is empty.
    pub fn add_text(&mut self, name: &'static str, range: Range<usize>) {
        if !range.is_empty() {
            self.add_field(name, FieldValue::Text(range));
        }
    }

    /// Adds an integer field if the range contains only digits.
    pub fn add_number(&mut self, name: &'static str, range: Range<usize>) {
        if let Some(number) = timestamp::number(self.line, range.start, range.len()) {
            self.add_field(name, FieldValue::Int(number));
        }
    }

    /// Adds the fields of a code location: `main.go:120`, `src/main.rs:12:5`.
    pub fn add_location(&mut self, range: Range<usize>) {
        let Some((file, line)) = code_location(self.line, range.clone()) else { return };
        self.add_text("code.file", file);
        self.add_number("code.line", line);
    }

    /// Splits `org.acme.Main:42`: stores the line number as a field and returns the name.
    pub fn split_line_number(&mut self, name: Range<usize>) -> Range<usize> {
        let text = &self.line[name.clone()];
        if !text.last().is_some_and(u8::is_ascii_digit) {
            return name;
        }
        let Some(colon) = text.iter().rposition(|c| *c == b':') else { return name };
        let line = name.start + colon + 1..name.end;
        if colon == 0 || line.is_empty() || !self.line[line.clone()].iter().all(u8::is_ascii_digit) {
            return name;
        }
        self.add_number("code.line", line);
        name.start..name.start + colon
    }

    /// Completes a match: sets the format and uses the rest of the line as the message. Always returns `true`.
    pub fn done(&mut self, format: &'static str, message: usize) -> bool {
        let start = message.min(self.line.len());
        self.out.format = format;
        self.out.message = self.skip(start)..self.line.len();
        true
    }
}

pub(super) fn skip(b: &[u8], mut at: usize) -> usize {
    while matches!(b.get(at), Some(b' ' | b'\t')) {
        at += 1;
    }
    at
}

pub(super) fn word_end(b: &[u8], at: usize) -> usize {
    let mut end = at;
    while !matches!(b.get(end), None | Some(b' ' | b'\t' | b'\n')) {
        end += 1;
    }
    end
}

/// Splits a code location such as `dir/main.go:12` into file and line, ignoring an optional column.
pub(super) fn code_location(b: &[u8], range: Range<usize>) -> Option<(Range<usize>, Range<usize>)> {
    let text = &b[range.clone()];
    if !text.last()?.is_ascii_digit() {
        return None;
    }
    let mut colon = text.iter().rposition(|c| *c == b':')?;
    let mut end = text.len();
    if let Some(before) = text[..colon].iter().rposition(|c| *c == b':')
        && is_line_number(&text[before + 1..colon])
    {
        (end, colon) = (colon, before);
    }
    let file = &text[..colon];
    let is_url = file.starts_with(b"//") || literals::find(file, b"://").is_some();
    if is_url
        || !is_line_number(&text[colon + 1..end])
        || file.is_empty()
        || file.iter().any(|c| matches!(c, b' ' | b'\t'))
    {
        return None;
    }
    let is_synthetic = file[0] == b'<' && file.ends_with(b">"); // Python's `<string>`
    if !(is_synthetic || is_source_file(file) || file.iter().any(|c| matches!(c, b'/' | b'\\'))) {
        return None;
    }
    Some((range.start..range.start + colon, range.start + colon + 1..range.start + end))
}

/// Source file extensions. Without one, `mcp.server:42` is a logger and a line number.
const SOURCE_EXTENSIONS: [&[u8]; 28] = [
    b"py", b"pyx", b"go", b"rs", b"js", b"mjs", b"cjs", b"ts", b"mts", b"cts", b"tsx", b"jsx", b"java",
    b"kt", b"scala", b"rb", b"php", b"c", b"cc", b"cpp", b"cxx", b"h", b"hpp", b"cs", b"swift", b"ex",
    b"exs", b"erl",
];

fn is_source_file(file: &[u8]) -> bool {
    let Some(dot) = file.iter().rposition(|c| *c == b'.') else { return false };
    dot > 0 && SOURCE_EXTENSIONS.contains(&&file[dot + 1..])
}

fn is_line_number(b: &[u8]) -> bool {
    !b.is_empty() && b.len() < 10 && b.iter().all(u8::is_ascii_digit)
}

/// Lookup table of the bytes allowed in names.
const NAME_BYTES: [bool; 256] = {
    let mut table = [false; 256];
    let mut c = 0u8;
    while c < 128 {
        table[c as usize] =
            c.is_ascii_alphanumeric() || matches!(c, b'_' | b'.' | b'-' | b':' | b'$' | b'/' | b'@' | b'#');
        c += 1;
    }
    table
};

/// Whether `word` is a valid logger name: letters, digits and module, class or package separators.
pub(super) fn is_name(word: &[u8]) -> bool {
    let Some(first) = word.first() else { return false };
    (first.is_ascii_alphabetic() || matches!(first, b'_' | b'.' | b'o' | b'$'))
        && word.len() <= 200
        && word.iter().all(|c| NAME_BYTES[usize::from(*c)])
        && !matches!(word.last(), Some(b':' | b'.' | b'-'))
        && !is_tool_word(word)
}

/// Whether `name` is a logger in any position: a module or package path, `root` or `__main__`.
pub(super) fn is_logger(name: &[u8]) -> bool {
    let dotted = name.contains(&b'.') || name.windows(2).any(|pair| pair == b"::");
    is_name(name) && (dotted || matches!(name, b"root" | b"__main__"))
}

/// Whether `word` starts a tool line (`tool_call: NAME …`). Such a word is never a logger.
pub(super) fn is_tool_word(word: &[u8]) -> bool {
    matches!(word, b"tool_call" | b"tool_error" | b"tool_duration")
}
