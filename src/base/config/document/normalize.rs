//! Rewrites two forms that other tools accept and the YAML crate rejects.
//!
//! * JSON writes a character above U+FFFF as a pair of escapes: `"\ud83d\ude00"`.
//! * The parsers of Go and Python ignore indentation inside `[…]` and `{…}`.

use std::collections::BTreeMap;
use std::ops::Range;

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError};

use super::OffsetMap;
use crate::base::sorting::IntoMap as _;

/// Length of one `\uXXXX`.
const ESCAPE_LEN: usize = 6;

/// Maximum number of lines to indent. Each costs a pass over the text.
const MAX_INDENTED_LINES: usize = 32;

/// Spaces added to such a line.
const INDENT: usize = 128;

/// By offset: the number of bytes to remove, and their replacement.
type TextEdits = BTreeMap<usize, (usize, String)>;

/// Returns the text to parse, and its locations in the original text plus `base`.
pub(super) fn normalize(text: &str, base: usize) -> (String, OffsetMap) {
    let pairs = surrogate_pairs(text);
    let mut edits = pairs.clone();
    for _ in 0..=MAX_INDENTED_LINES {
        let (edited, offsets) = apply(text, &edits, 0);
        match scalars_without_escapes(&edited, &offsets) {
            Ok(scalars) => {
                edits.retain(|at, (removed, _)| {
                    let next = scalars.get(scalars.partition_point(|scalar| scalar.end <= *at));
                    *removed == 0 || next.is_none_or(|scalar| scalar.start > *at)
                });
                return apply(text, &edits, base);
            }
            Err(error) if is_flow_indentation(error.info()) => {
                edits.insert(offsets.at(error.marker().index()), (0, " ".repeat(INDENT)));
            }
            Err(_) => break,
        }
    }
    // The first error is the most useful one: a bracket may not be closed.
    apply(text, &pairs, base)
}

/// Whether a syntax error is about the indentation inside brackets or braces.
pub(super) fn is_flow_indentation(info: &str) -> bool {
    matches!(info, "invalid indentation" | "invalid indentation in flow construct")
}

fn surrogate_pairs(text: &str) -> TextEdits {
    let unit = |at: usize| u16::from_str_radix(text.get(at..at + ESCAPE_LEN)?.strip_prefix("\\u")?, 16).ok();
    let pair = |(at, _): (usize, &str)| {
        let is_escape = text[..at].bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 0;
        let decoded = char::decode_utf16([unit(at)?, unit(at + ESCAPE_LEN)?]).next()?.ok()?;
        (is_escape && decoded.len_utf16() == 2).then(|| (at, (2 * ESCAPE_LEN, decoded.to_string())))
    };
    text.match_indices("\\u").filter_map(pair).into_map()
}

/// The locations of the non-ASCII scalars that are not in double quotes, in order.
fn scalars_without_escapes(text: &str, offsets: &OffsetMap) -> Result<Vec<Range<usize>>, ScanError> {
    let (mut parser, mut scalars) = (Parser::new_from_str(text), Vec::new());
    while let Some(event) = parser.next_event() {
        if let (Event::Scalar(value, style, ..), span) = event?
            && style != ScalarStyle::DoubleQuoted
            && !value.is_ascii()
        {
            scalars.push(offsets.at(span.start.index())..offsets.at(span.end.index()));
        }
    }
    Ok(scalars)
}

fn apply(text: &str, edits: &TextEdits, base: usize) -> (String, OffsetMap) {
    let (mut edited, mut bytes, mut resume) = (String::new(), Vec::new(), 0);
    for (at, character) in text.char_indices() {
        if let Some((removed, replacement)) = edits.get(&at) {
            edited.push_str(replacement);
            bytes.extend(replacement.chars().map(|_| at));
            resume = at + removed;
        }
        if at >= resume {
            edited.push(character);
            bytes.push(at);
        }
    }
    (edited, OffsetMap { bytes, len: text.len(), base })
}
