//! The rules that detect secrets in unescaped text.
//!
//! * Every built-in rule has prefilter literals; text without any of them is skipped.
//! * A rule matches only the secret, so surrounding names, schemes and users stay readable.

use std::ops::{ControlFlow, Range};

use regex::bytes::Regex;

use super::addresses::{before_host, in_url};
use super::known_formats::FORMATS;
use super::literal_index::LiteralIndex;
use super::nearby_words::{NearbyWord, WordPlace, find_nearby};
use super::private_keys::{self, in_pem};
use super::secret_names::{self, NameKind, is_in_sentence, name_around};
use super::secret_values::{Mask, SecretName, ValueSearch};
use super::value_extent::is_quote;
use super::value_patterns::{AddressKinds, CustomPattern};
use super::value_shapes::{JUDGED_LEN, MIN_GENERATED_LEN, may_be_prose};
use crate::base::lexer::ansi::ESC;

/// Encoded punctuation, which may hide where a name or a value ends.
const ENCODED: [&str; 12] =
    ["%20", "%22", "%25", "%27", "%2f", "%3a", "%3d", "\\x2", "&quot;", "&#3", "&#x", "&gt;"];

/// The rule that a literal triggers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    /// An entry of [`FORMATS`]. The literal's first byte rules out most hits in another letter case.
    Format {
        index: u16,
        initial: u8,
    },
    Name,
    /// The end of a weak name. Such words are common, so they count only before a long word.
    WeakName,
    Url,
    Scheme,
    PrivateKey,
    /// A user's pattern, or [`ENCODED`] text.
    Search,
    /// Escapes may hide letters or slashes, so the unescaped text must be checked.
    Escape,
}

/// The result of the prefilter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretHint {
    /// No literal matched.
    None,
    /// Only escapes matched, which may hide a literal.
    Escapes,
    /// The text may contain a secret.
    Some,
}

/// The rules of one `redact`.
pub struct SecretPatterns {
    literals: LiteralIndex<Trigger>,
    schemes: Regex,
    addresses: AddressKinds,
    patterns: Vec<CustomPattern>,
    /// Whether one of them has no literals.
    searches_all: bool,
    names: Vec<String>,
}

impl Default for SecretPatterns {
    fn default() -> SecretPatterns {
        SecretPatterns::new(AddressKinds::default(), Vec::new(), &[])
    }
}

impl SecretPatterns {
    /// Compiles the built-in and custom rules.
    pub fn new(addresses: AddressKinds, patterns: Vec<CustomPattern>, names: &[String]) -> SecretPatterns {
        let mut literals = Vec::new();
        let mut add = |literal: &str, trigger| literals.push((literal.to_owned(), trigger));
        for (index, format) in (0..).zip(FORMATS.iter()) {
            format
                .literals
                .iter()
                .for_each(|literal| add(literal, Trigger::Format { index, initial: literal.as_bytes()[0] }));
        }

        secret_names::LITERALS.iter().for_each(|literal| add(literal, Trigger::Name));
        // `verifier` starts like too many other words.
        secret_names::WEAK_WORDS
            .iter()
            .for_each(|word| add(word.trim_start_matches("ver"), Trigger::WeakName));
        for parameter in secret_names::PARAMETERS {
            add(&format!("?{parameter}"), Trigger::WeakName);
            add(&format!("&{parameter}"), Trigger::WeakName);
        }
        for name in names {
            let spellings = ["_", "-", "."].map(|separator| name.replace(['_', '-', '.'], separator));
            let spellings = spellings.into_iter().chain([name.clone(), secret_names::normalize(name)]);
            spellings.for_each(|spelling| add(&spelling, Trigger::Name));
        }

        let custom_literals = Vec::from_iter(patterns.iter().map(CustomPattern::literals));
        custom_literals.iter().flatten().for_each(|literal| add(literal, Trigger::Search));
        ENCODED.iter().for_each(|literal| add(literal, Trigger::Search));
        private_keys::HEADERS.iter().for_each(|literal| add(literal, Trigger::PrivateKey));
        add("://", Trigger::Url);
        add("bearer", Trigger::Scheme);
        add("basic ", Trigger::Scheme);
        (0..16).for_each(|digit| add(&format!("\\u{digit:x}"), Trigger::Escape));
        add("\\/", Trigger::Escape);

        let regex = |text: &str| Regex::new(text).expect("the built-in rules are regular expressions");
        SecretPatterns {
            literals: LiteralIndex::new(&literals),
            schemes: regex(r#"(?i-u)\b(?:bearer,?|basic)[ :=+]+["']?[A-Za-z0-9._~+/=-]{8,}"#),
            addresses,
            searches_all: custom_literals.iter().any(Vec::is_empty),
            patterns,
            names: names.iter().map(|name| secret_names::normalize(name)).collect(),
        }
    }

    /// Whether there are custom patterns, which must be matched against each field separately.
    pub fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    /// The custom patterns, which [`SecretPatterns::find`] does not apply.
    pub fn patterns(&self) -> &[CustomPattern] {
        &self.patterns
    }

    /// The addresses that count as secrets.
    pub fn addresses(&self) -> &AddressKinds {
        &self.addresses
    }

    /// Checks whether a text needs a full search. `may_be_key` is asked whether an offset may be in a field's key.
    pub fn prefilter(&self, text: &[u8], may_be_key: &dyn Fn(usize) -> bool) -> SecretHint {
        let is_coloured = || memchr::memchr(ESC, text).is_some();
        let has_at_sign = memchr::memchr(b'@', text).is_some();
        if has_at_sign && memchr::memchr_iter(b'@', text).any(|at| before_host(text, at).is_some()) {
            return SecretHint::Some;
        }
        if !self.addresses.is_empty() && self.addresses.may_be_in(text) {
            return SecretHint::Some;
        }
        // A colour code may be inside a custom literal.
        if self.searches_all || self.has_patterns() && is_coloured() {
            return SecretHint::Some;
        }

        let mut suspicion = SecretHint::None;
        let found = self.literals.find(text, |hit, trigger| {
            let needs_search = match confirm(text, &hit, trigger) {
                None => false,
                Some(Trigger::Escape) => {
                    suspicion = SecretHint::Escapes;
                    false
                }
                Some(Trigger::Url) => has_at_sign,
                Some(Trigger::WeakName) => may_have_value(text, hit, is_long_or_argument),
                Some(Trigger::Name) if is_in_sentence(text, &hit) => {
                    may_be_key(hit.start)
                        || text[hit.clone()].eq_ignore_ascii_case(b"cookie")
                        || !ends_in_prose(&text[hit.end..]) && may_have_value(text, hit, is_no_prose)
                }
                Some(Trigger::Name) if self.names.is_empty() => !secret_names::is_exception(text, &hit),
                Some(_) => true,
            };
            if needs_search { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if found.is_break() { SecretHint::Some } else { suspicion }
    }

    /// How much the name of a record's field says about its value.
    pub fn kind_of(&self, name: &[u8]) -> Option<NameKind> {
        if self.is_own_name(name) {
            return Some(NameKind::Own);
        }

        // The literals rule out most names faster.
        let is_name = |trigger| matches!(trigger, Trigger::Name | Trigger::WeakName);
        self.literals
            .find(
                name,
                |_, trigger| {
                    if is_name(trigger) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                },
            )
            .break_value()?;
        secret_names::kind_of(name)
    }

    fn is_own_name(&self, name: &[u8]) -> bool {
        if self.names.is_empty() {
            return false;
        }
        let plain = secret_names::normalize(&String::from_utf8_lossy(name));
        self.names.iter().any(|own| plain.ends_with(own))
    }

    /// Whether a custom pattern matches a text without escapes.
    pub fn has_match(&self, text: &[u8]) -> bool {
        self.patterns.iter().any(|pattern| pattern.is_match(text))
    }

    /// Calls `f` with every secret that the built-in rules find in a text without escapes. `reach` gives the offset
    /// at which the value of a name must end.
    pub fn find(
        &self,
        text: &[u8],
        reach: &dyn Fn(&Range<usize>) -> usize,
        f: &mut dyn FnMut(Range<usize>, Mask),
    ) {
        let mut values = ValueSearch::new(text);
        let mut formats = Vec::new();
        let mut names_end = 0;
        let mut keys_end = 0;
        let mut has_scheme = false;
        let _: ControlFlow<()> = self.literals.find(text, |hit, trigger| {
            match confirm(text, &hit, trigger) {
                Some(Trigger::Name | Trigger::WeakName) if hit.end > names_end => {
                    let skipped = usize::from(matches!(text[hit.start], b'?' | b'&'));
                    let range = name_around(text, hit.start + skipped..hit.end);
                    names_end = range.end;
                    let own = self.is_own_name(&text[range.clone()]).then_some(NameKind::Own);
                    for kind in own.into_iter().chain(secret_names::kind_in_text(text, &range)) {
                        values.find(&SecretName { range: range.clone(), kind, reach: reach(&range) }, f);
                    }
                }
                Some(Trigger::Url) => {
                    in_url(text, hit.end).into_iter().for_each(|range| f(range, Mask::Stars))
                }
                Some(Trigger::PrivateKey) if hit.start >= keys_end => keys_end = in_pem(text, hit.end, f),
                Some(Trigger::Format { index, .. }) if !formats.contains(&index) => formats.push(index),
                Some(Trigger::Scheme) => has_scheme = true,
                _ => {}
            }
            ControlFlow::Continue(())
        });

        let known = formats.into_iter().flat_map(|index| FORMATS[usize::from(index)].find(text));
        let passwords = memchr::memchr_iter(b'@', text).filter_map(|at| before_host(text, at));
        known.chain(passwords).for_each(|range| f(range, Mask::Stars));

        if has_scheme {
            self.schemes.find_iter(text).filter_map(after_scheme).for_each(|range| f(range, Mask::Stars));
        }
        self.addresses.find(text, f);
    }
}

/// The secret in a match of `Bearer …` or `Basic …`. A capture group would cost several times as much.
fn after_scheme(found: regex::bytes::Match<'_>) -> Option<Range<usize>> {
    let after_word = found.as_bytes().iter().skip_while(|byte| byte.is_ascii_alphabetic());
    let len = after_word.skip_while(|byte| b" ,:=+\"'".contains(byte)).count();
    let secret = &found.as_bytes()[found.len() - len..];

    // A challenge has parameters in that place: `Bearer resource_metadata="…"`.
    let name = secret.split(|byte| *byte == b'=').next().unwrap_or_default();
    let is_parameter = name.len() < len && name.iter().all(|byte| byte.is_ascii_lowercase() || *byte == b'_');
    (!is_parameter && !may_be_prose(secret)).then(|| found.end() - len..found.end())
}

/// The rule that a literal triggers in its context.
#[inline(always)]
fn confirm(text: &[u8], hit: &Range<usize>, trigger: Trigger) -> Option<Trigger> {
    match trigger {
        Trigger::Format { index, initial } => (text[hit.start] == initial
            && FORMATS[usize::from(index)].has_literal_at(&text[hit.start..]))
        .then_some(trigger),
        Trigger::WeakName
            if text[hit.start].eq_ignore_ascii_case(&b'k')
                && secret_names::is_secret_key(&text[..hit.start]) =>
        {
            Some(Trigger::Name)
        }
        Trigger::WeakName if text.get(hit.end).is_some_and(u8::is_ascii_alphabetic) => None,
        _ => Some(trigger),
    }
}

/// Whether a word that passes a test may be the value of the name around a literal.
fn may_have_value(text: &[u8], hit: Range<usize>, test: fn(&[u8], &NearbyWord) -> bool) -> bool {
    let is_coloured = memchr::memchr(ESC, &text[hit.end..text.len().min(hit.end + JUDGED_LEN)]).is_some();
    is_coloured
        || find_nearby(text, name_around(text, hit).end, |nearby| test(text, &nearby).then_some(())).is_some()
}

/// Whether only a few plain words remain of a line or of a JSON string.
fn ends_in_prose(rest: &[u8]) -> bool {
    let words =
        rest.iter().take(2 * MIN_GENERATED_LEN).take_while(|byte| matches!(byte, b'a'..=b'z' | b' ')).count();
    matches!(rest[words..], [] | [b'"', b',' | b'}', ..] | [b'\\', b'"', b',' | b'}', ..])
}

fn is_long_or_argument(text: &[u8], nearby: &NearbyWord) -> bool {
    nearby.word.len() >= MIN_GENERATED_LEN
        || nearby.place == WordPlace::Second
        || text[nearby.gap.start] == b'('
}

fn is_no_prose(text: &[u8], nearby: &NearbyWord) -> bool {
    let word = &text[nearby.word.clone()];
    if nearby.place == WordPlace::InSentence {
        return word.len() >= MIN_GENERATED_LEN;
    }

    let is_cut = text.get(nearby.word.end).is_some_and(|next| !matches!(next, b' ' | b'"' | b'\\'));
    is_cut
        || is_quote(text[nearby.word.start - 1])
        || word.len() >= MIN_GENERATED_LEN
        || !word.iter().all(u8::is_ascii_alphabetic)
}

/// Whether a range covers an entire number in a JSON text.
pub fn in_json_number(text: &[u8], range: &Range<usize>) -> bool {
    let number = |b: &u8| matches!(b, b'0'..=b'9' | b'.' | b'-' | b'+' | b'e' | b'E');
    let blank = |b: &&u8| b.is_ascii_whitespace();
    if !text[range.clone()].iter().all(number) {
        return false;
    }
    let before = text[..range.start].iter().rev().find(|b| !blank(b));
    let after = text[range.end..].iter().find(|b| !blank(b));
    let starts = text.iter().find(|b| !blank(b));
    matches!(starts, Some(b'{' | b'['))
        && matches!(before, Some(b':' | b'[' | b','))
        && matches!(after, Some(b',' | b']' | b'}'))
}

#[cfg(test)]
mod tests {
    use proptest::strategy::{Strategy as _, ValueTree as _};
    use proptest::test_runner::TestRunner;

    use super::*;

    fn is_found(rules: &SecretPatterns, text: &str) -> bool {
        let mut found = false;
        rules.find(text.as_bytes(), &|_| text.len(), &mut |_, _| found = true);
        found && rules.prefilter(text.as_bytes(), &|_| false) == SecretHint::Some
    }

    #[test]
    fn every_known_format_finds_its_generated_examples() {
        let rules = SecretPatterns::default();
        let mut runner = TestRunner::deterministic();
        for format in FORMATS.iter() {
            let examples = proptest::string::string_regex(&format.example).unwrap();
            for _ in 0..20 {
                let example = examples.new_tree(&mut runner).unwrap().current();
                let is_matched = format.find(example.as_bytes()).next().is_some();
                assert!(
                    is_matched && is_found(&rules, &example)
                        || may_be_prose(example.as_bytes()) && !example.contains(' '),
                    "{example}"
                );
            }
        }
        assert_eq!(
            rules.prefilter(b"ACCESS trace cache_key=1 token refreshed", &|_| false),
            SecretHint::None
        );
    }

    #[test]
    fn prefilter_skips_no_sentence_with_a_secret() {
        let rules = SecretPatterns::new(AddressKinds::default(), Vec::new(), &["--pin".to_owned()]);
        let word = r#"(| |"|--|x)(token|password|api key|--pin|is|hunter2)(| |  |=|: |" )"#;
        proptest::proptest!(crate::base::lexer::seeded(), |(words in proptest::collection::vec(word, 1..4))| {
            let text = words.concat();
            rules.find(text.as_bytes(), &|_| text.len(), &mut |_, _| assert!(is_found(&rules, &text)));
        });
        assert_eq!(rules.prefilter(br#"{"password hash":1}"#, &|at| at == 2), SecretHint::Some);
    }

    #[test]
    fn prefilter_covers_every_name_with_every_separator() {
        let rules = SecretPatterns::new(AddressKinds::default(), Vec::new(), &["door_key".to_owned()]);
        for name in secret_names::SUFFIXES.iter().chain(secret_names::WORDS) {
            for key in ["Key", "_key", "-key", ".key", "__KEY"] {
                assert!(is_found(&rules, &format!("{}=hunter2", name.replace("key", key))), "{name} {key}");
            }
        }
        assert!(is_found(&rules, "door.key=hunter2"));
    }
}
