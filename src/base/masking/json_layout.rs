//! The strings and numbers of a JSON record, so that no mask runs from one of them into the record's other fields.

use std::ops::Range;

use crate::base::event::json;

/// Most records have fewer keys and values.
const USUAL_SCALARS: usize = 32;

/// What a scalar is in its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScalarKind {
    /// The name of a member.
    Key,
    /// Any other string.
    Text,
    /// A number.
    Number,
}

/// A number, or a string without its quotes.
#[derive(Clone, Debug)]
pub struct JsonScalar {
    /// Its bytes.
    pub range: Range<usize>,
    /// What it is.
    pub kind: ScalarKind,
}

/// The scalars of valid JSON that are not empty, in order.
pub fn scalars(text: &[u8]) -> Vec<JsonScalar> {
    let mut all = Vec::with_capacity(USUAL_SCALARS);
    let mut at = 0;
    while at < text.len() {
        match text[at] {
            b'"' => {
                let Some(end) = json::string(text, at) else { break };
                let kind = if text[end..].trim_ascii_start().starts_with(b":") {
                    ScalarKind::Key
                } else {
                    ScalarKind::Text
                };
                if end - at > 2 {
                    all.push(JsonScalar { range: at + 1..end - 1, kind });
                }
                at = end;
            }
            b'-' | b'0'..=b'9' => {
                let end = at
                    + text[at..]
                        .iter()
                        .take_while(|b| matches!(b, b'0'..=b'9' | b'.' | b'-' | b'+' | b'e' | b'E'))
                        .count();
                all.push(JsonScalar { range: at..end, kind: ScalarKind::Number });
                at = end;
            }
            _ => at += 1,
        }
    }
    all
}

/// Where a stored byte is.
pub enum JsonPlace<'a> {
    /// In text before or after the JSON, or in a text without any.
    Outside,
    /// In punctuation, `true`, `false` or `null`.
    Structure,
    /// In this scalar.
    In(&'a JsonScalar),
}

/// The JSON of a text, in the offsets of its stored form.
#[derive(Debug, Default)]
pub struct JsonLayout {
    whole: Range<usize>,
    scalars: Vec<JsonScalar>,
}

impl JsonLayout {
    /// Reads the list that starts a text, or else the object at its first brace, which may follow a log header.
    pub fn read(text: &[u8], to_stored: &dyn Fn(&Range<usize>) -> Range<usize>) -> JsonLayout {
        let starts = [text.starts_with(b"[").then_some(0), memchr::memchr(b'{', text)];
        let valid = |start: usize| Some(start..json::value(text, start, json::MAX_DEPTH)?.0);
        let Some(whole) = starts.into_iter().flatten().find_map(valid) else { return JsonLayout::default() };

        let mut scalars = scalars(&text[whole.clone()]);
        for JsonScalar { range, .. } in &mut scalars {
            *range = to_stored(&(whole.start + range.start..whole.start + range.end));
        }
        // A value may start with the opening bracket, and is then no part of a record.
        JsonLayout { whole: to_stored(&(whole.start + 1..whole.end)), scalars }
    }

    /// The keys, strings and numbers, in order.
    pub fn scalars(&self) -> &[JsonScalar] {
        &self.scalars
    }

    /// Whether a stored range is within the JSON, which includes its opening bracket.
    pub fn contains(&self, range: &Range<usize>) -> bool {
        self.whole.start <= range.start + 1 && range.end <= self.whole.end
    }

    /// Where the byte at a stored offset is.
    pub fn place_of(&self, at: usize) -> JsonPlace<'_> {
        match self.scalars.get(self.scalars.partition_point(|scalar| scalar.range.end <= at)) {
            Some(scalar) if scalar.range.contains(&at) => JsonPlace::In(scalar),
            _ if self.whole.contains(&at) => JsonPlace::Structure,
            _ => JsonPlace::Outside,
        }
    }
}
