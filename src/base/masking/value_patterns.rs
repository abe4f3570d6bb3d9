//! The values that `redact` finds on request: the matches of a user's pattern, e-mail addresses and IP addresses.

use std::ops::Range;

use regex::bytes::Regex;

use super::ip_addresses;
use super::secret_values::Mask;
use crate::base::lexer::encoding::searchable;
use crate::base::requirement::Requirement;

/// The name of the group that limits a mask.
const SECRET_GROUP: &str = "secret";

/// A user's regular expression.
pub struct CustomPattern {
    regex: Regex,
    has_secret_group: bool,
    is_anchored: bool,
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
        self.regex.is_match(&searchable(text))
    }

    /// Whether it may name a key together with its value, as `"pin":"\d+"` does.
    pub(super) fn is_written_for_json(&self) -> bool {
        self.is_written_for_json
    }

    /// Reports each match, or its group `secret` if that takes part in it.
    pub(super) fn find(&self, text: &[u8], f: &mut dyn FnMut(Range<usize>, Mask)) {
        let mut report = |hit: regex::bytes::Match<'_>| {
            if !hit.is_empty() {
                f(hit.range(), Mask::Stars);
            }
        };

        let text = &*searchable(text);
        if self.has_secret_group {
            let hits = self.regex.captures_iter(text);
            hits.filter_map(|groups| groups.name(SECRET_GROUP).or(groups.get(0))).for_each(&mut report);
        } else {
            self.regex.find_iter(text).for_each(&mut report);
        }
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
        const EMAIL: &str = concat!(
            r"(?:(?:[A-Za-z]+[._])?[DOdo]')?[A-Za-z0-9\u{c0}-\u{24f}._%+-]+",
            r"@(?:[A-Za-z0-9\u{c0}-\u{24f}-]+\.)+[A-Za-z]{2,}"
        );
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
            let text = searchable(text);
            let addresses = email.find_iter(&text).filter(|hit| !is_prerelease(hit.as_bytes()));
            addresses.for_each(|hit| f(hit.range(), Mask::Stars));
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

/// Whether a match is a package's version, such as `sdk@1.0.0-beta.rc`.
fn is_prerelease(address: &[u8]) -> bool {
    let domain = address.rsplit(|byte| *byte == b'@').next().unwrap_or_default();
    let version = domain.split(|byte| *byte == b'-').next().unwrap_or_default();
    let numbers = version.split(|byte| *byte == b'.');
    numbers.clone().count() == 3 && numbers.flatten().all(u8::is_ascii_digit)
}
