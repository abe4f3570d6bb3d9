//! The values that `redact` finds on request: the matches of a user's pattern, e-mail addresses and IP addresses.
//!
//! * A pattern sees a text as a whole, and each key, string and number of the JSON in it by itself, without escapes.
//! * Only a pattern that is written for JSON matches across those. It never changes JSON's punctuation.

use std::ops::Range;

use regex::bytes::Regex;

use super::ip_addresses;
use super::json_layout::{JsonLayout, JsonPlace, JsonScalar, ScalarKind};
use super::mask::{self, SecretSpan, UnescapedLayers};
use super::secret_values::Mask;
use crate::skipping::Requirement;

/// The name of the group that limits a mask.
const SECRET_GROUP: &str = "secret";

/// How often JSON may be inside a string of other JSON.
const MAX_NESTING: usize = 6;

/// A user's regular expression.
pub struct CustomPattern {
    regex: Regex,
    has_secret_group: bool,
    is_anchored: bool,
    /// Whether it may name a key together with its value, as `"pin":"\d+"` does.
    is_written_for_json: bool,
}

impl CustomPattern {
    /// Wraps a compiled expression.
    pub fn new(regex: Regex) -> CustomPattern {
        let source = regex.as_str();
        let syntax = regex_syntax::ParserBuilder::new().utf8(false).build().parse(source);
        let has_secret_group = regex.capture_names().any(|name| name == Some(SECRET_GROUP));
        let has_punctuation = ["\"", "\\{", "\\["].iter().any(|sign| source.contains(sign));

        CustomPattern {
            has_secret_group,
            is_anchored: syntax.is_ok_and(|syntax| syntax.properties().look_set().contains_anchor()),
            is_written_for_json: has_secret_group || has_punctuation,
            regex,
        }
    }

    /// Every match has one of these, which no encoder escapes. Without any, every text must be searched.
    pub fn literals(&self) -> Vec<String> {
        let required = Requirement::of_pattern(self.regex.as_str()).to_literals().unwrap_or_default();
        required.texts.into_iter().map(String::from).collect()
    }

    /// Whether it has `^` or `$`, so that it cannot find the copies of its matches in longer texts.
    pub fn is_anchored(&self) -> bool {
        self.is_anchored
    }

    /// Whether it matches in a text without escapes.
    pub fn is_match(&self, text: &[u8]) -> bool {
        self.regex.is_match(text)
    }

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
        if nesting == 0 || matches.is_empty() && !self.is_anchored {
            return found.append(&mut matches);
        }

        let layout = mask::layout_in_any_layer(stored, escaped, layers);
        for span in matches {
            if !layout.contains(&span.stored) {
                found.push(span);
            } else if self.is_written_for_json {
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

    /// Reports each match, or its group `secret` if that takes part in it.
    fn find(&self, text: &[u8], f: &mut dyn FnMut(Range<usize>, Mask)) {
        let mut report = |hit: regex::bytes::Match<'_>| {
            if !hit.is_empty() {
                f(hit.range(), Mask::Stars);
            }
        };

        if self.has_secret_group {
            let hits = self.regex.captures_iter(text);
            hits.filter_map(|groups| groups.name(SECRET_GROUP).or(groups.get(0))).for_each(&mut report);
        } else {
            self.regex.find_iter(text).for_each(&mut report);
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
            let (first, start) = (found.len(), hit.start.max(range.start));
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

/// The kinds of addresses to find.
#[derive(Default)]
pub struct AddressKinds {
    email: Option<Regex>,
    ip: bool,
}

impl AddressKinds {
    /// Compiles the rules.
    pub fn new(email: bool, ip: bool) -> AddressKinds {
        const EMAIL: &str = r"(?-u)[A-Za-z0-9._%+-]+@(?:[A-Za-z0-9-]+\.)+[A-Za-z]{2,}";
        AddressKinds {
            email: email.then(|| Regex::new(EMAIL).expect("the rule is a regular expression")),
            ip,
        }
    }

    /// Whether there is nothing to find.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.email.is_none() && !self.ip
    }

    /// Whether a text may have one.
    pub fn may_be_in(&self, text: &[u8]) -> bool {
        self.email_rule(text).is_some() || self.ip && ip_addresses::may_be_in(text)
    }

    /// Whether a field's value would be taken for an address without its name.
    pub fn is_lookalike(&self, name: &[u8], value: &[u8]) -> bool {
        self.ip && ip_addresses::is_version_field(name, value)
    }

    /// Reports those in a text without escapes.
    pub fn find(&self, text: &[u8], f: &mut dyn FnMut(Range<usize>, Mask)) {
        if let Some(email) = self.email_rule(text) {
            email.find_iter(text).for_each(|hit| f(hit.range(), Mask::Stars));
        }
        if self.ip {
            ip_addresses::find(text).for_each(|range| f(range, Mask::Stars));
        }
    }

    /// The rule for e-mail addresses, if it is enabled and may match.
    fn email_rule(&self, text: &[u8]) -> Option<&Regex> {
        self.email.as_ref().filter(|_| memchr::memchr(b'@', text).is_some())
    }
}
