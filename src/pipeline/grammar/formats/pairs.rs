//! Pairs with configured separators, such as `user: ann | status: 200`.
//!
//! * Every part between two separators must be a pair or blank. Otherwise the line does not match, so no text is lost.
//! * Keys, numbers and escapes have the same meaning as in [`logfmt`](super::logfmt).

use std::ops::Range;

use memchr::memmem::Finder;

use super::logfmt::{StandardKeys, plain_value};
use super::{FieldValue, ParsedLine};
use crate::base::config::{Diags, Settings};
use crate::base::lexer::key_value::{closing_quote, quoted_value};

/// The text between pairs, and between a key and its value.
#[derive(Debug)]
pub struct PairSyntax {
    separator: Finder<'static>,
    assign: Finder<'static>,
}

struct Pair {
    key: Range<usize>,
    value: FieldValue,
    /// The offset of the next separator, or the end of the line.
    end: usize,
}

impl PairSyntax {
    /// Compiles the setting `pairs`, and reports an error with its location.
    pub fn new(
        separator: &str,
        assign: &str,
        settings: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<PairSyntax> {
        for (key, text, example) in [("separator", separator, "|"), ("assign", assign, ":")] {
            if text.is_empty() || text.contains(['"', '\'']) {
                let message = format!("`{key}` cannot be empty or contain a quote");
                let help = format!("write the text that the log uses, such as `{key}: \"{example}\"`");
                diags.error(settings.range_at(&["pairs", key]), message, "here", Some(help));
                return None;
            }
        }

        if assign.contains(separator) {
            let message = format!("`assign` {assign:?} contains the separator {separator:?}");
            let help = "write the text between pairs in `separator`, and a different text in `assign`";
            diags.error(settings.range_at(&["pairs", "assign"]), message, "here", Some(help.to_owned()));
            return None;
        }

        // Writers omit the blank of `: ` before an empty value.
        let trimmed = assign.trim_ascii();
        let assign = if trimmed.is_empty() { assign } else { trimmed };
        Some(PairSyntax {
            separator: Finder::new(separator).into_owned(),
            assign: Finder::new(assign).into_owned(),
        })
    }

    /// Whether the pairs of a record are on several lines.
    pub fn spans_lines(&self) -> bool {
        self.separator.needle().contains(&b'\n')
    }

    /// Parses a line into `out`. Returns whether it consists of one or more pairs.
    pub fn parse_line(&self, line: &[u8], out: &mut ParsedLine) -> bool {
        out.clear();
        let mut standard = StandardKeys::default();
        let mut has_pairs = false;

        let mut at = 0;
        while at < line.len() {
            at = self.skip_blanks(line, at);
            if !self.ends_part(line, at) {
                let Some(pair) = self.pair(line, at) else { return false };
                standard.add(line, pair.key, pair.value, out);
                has_pairs = true;
                at = pair.end;
            }
            at += self.separator.needle().len();
        }

        standard.finish(line, out);
        out.format = "pairs";
        has_pairs
    }

    fn pair(&self, line: &[u8], at: usize) -> Option<Pair> {
        let part_end = self.separator.find(&line[at..]).map_or(line.len(), |length| at + length);
        let key_end = at + self.assign.find(&line[at..part_end])?;
        let key = trim_end(line, at..key_end);
        if key.is_empty() || line[key.clone()].contains(&b'"') {
            return None;
        }

        // Quotes count only if they enclose the whole value.
        let start = self.skip_blanks(line, key_end + self.assign.needle().len());
        if let Some(quote @ (b'"' | b'\'')) = line.get(start)
            && let Some(close) = closing_quote(line, start + 1, line.len(), *quote)
        {
            let end = self.skip_blanks(line, close + 1);
            if self.ends_part(line, end) {
                return Some(Pair { key, value: quoted_value(line, start + 1..close), end });
            }
        }

        Some(Pair { key, value: plain_value(line, trim_end(line, start..part_end)), end: part_end })
    }

    /// Skips the blanks that do not start a separator.
    fn skip_blanks(&self, line: &[u8], mut at: usize) -> usize {
        while line.get(at).is_some_and(u8::is_ascii_whitespace) && !self.ends_part(line, at) {
            at += 1;
        }
        at
    }

    fn ends_part(&self, line: &[u8], at: usize) -> bool {
        at == line.len() || line[at..].starts_with(self.separator.needle())
    }
}

fn trim_end(line: &[u8], range: Range<usize>) -> Range<usize> {
    range.start..range.start + line[range].trim_ascii_end().len()
}
