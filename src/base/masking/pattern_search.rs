//! Applies a user's pattern to a stored text.
//!
//! * A pattern sees a text as a whole, and each key, string and number of the JSON in it by itself, without escapes.
//! * Only a pattern that is written for JSON matches across those. It never changes JSON's punctuation.

use std::ops::Range;

use super::json_layout::{JsonLayout, JsonPlace, JsonScalar, ScalarKind};
use super::mask::{self, SecretSpan, UnescapedLayers};
use super::value_patterns::CustomPattern;

/// How often JSON may be inside a string of other JSON.
const MAX_NESTING: usize = 6;

impl CustomPattern {
    /// Adds the matches in a stored text.
    pub fn search(
        &self,
        stored: &[u8],
        escaped: bool,
        layers: &mut UnescapedLayers,
        found: &mut Vec<SecretSpan>,
    ) {
        self.search_nested(stored, escaped, MAX_NESTING, layers, found);
    }

    fn search_nested(
        &self,
        stored: &[u8],
        escaped: bool,
        nesting: usize,
        layers: &mut UnescapedLayers,
        found: &mut Vec<SecretSpan>,
    ) {
        let mut matches = Vec::new();
        mask::search_with(&|text, report| self.find(text, report), stored, escaped, layers, &mut matches);
        if nesting == 0 || matches.is_empty() && !self.is_anchored() {
            return found.append(&mut matches);
        }

        let layout = mask::layout_in_any_layer(stored, escaped, layers);
        for span in matches {
            if !layout.contains(&span.stored) {
                found.push(span);
            } else if self.is_written_for_json() {
                add_covered_scalars(stored, &span.stored, &layout, found);
            }
        }

        for JsonScalar { range, kind } in layout.scalars() {
            if *kind != ScalarKind::Number {
                let first = found.len();
                self.search_nested(&stored[range.clone()], true, nesting - 1, layers, found);
                shift(&mut found[first..], range.start);
            } else if self.is_match(&stored[range.clone()]) {
                add_number(stored, range, found);
            }
        }
    }
}

/// Adds the parts of keys and values that a match covers. A match that starts in a string value ends with it.
fn add_covered_scalars(stored: &[u8], hit: &Range<usize>, layout: &JsonLayout, found: &mut Vec<SecretSpan>) {
    let end = match layout.place_of(hit.start) {
        JsonPlace::In(JsonScalar { range, kind: ScalarKind::Text }) => hit.end.min(range.end),
        _ => hit.end,
    };
    let scalars = layout.scalars();
    let later = &scalars[scalars.partition_point(|scalar| scalar.range.end <= hit.start)..];

    for JsonScalar { range, kind } in later.iter().take_while(|scalar| scalar.range.start < end) {
        if *kind == ScalarKind::Number {
            add_number(stored, range, found);
        } else {
            let first = found.len();
            let start = hit.start.max(range.start);
            mask::all(&stored[start..end.min(range.end)], true, found);
            shift(&mut found[first..], start);
        }
    }
}

fn add_number(stored: &[u8], range: &Range<usize>, found: &mut Vec<SecretSpan>) {
    let first = found.len();
    mask::all_values(&stored[range.clone()], found);
    shift(&mut found[first..], range.start);
}

/// Moves spans from a part of a text to the text.
fn shift(spans: &mut [SecretSpan], offset: usize) {
    for span in spans {
        span.stored = span.stored.start + offset..span.stored.end + offset;
    }
}
