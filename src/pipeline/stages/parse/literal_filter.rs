//! Prefilter: searches a whole batch for required literals before parsing.
//!
//! * The planner guarantees that a record without any of the literals cannot pass the downstream filter. This module
//!   guarantees that no occurrence is missed.
//! * Uncertain cases take the normal path: ANSI codes may split a word, and JSON may escape a letter as `\u0065`.

use std::collections::BTreeSet;

use aho_corasick::{AhoCorasick, Input, MatchKind};

use crate::base::lexer::ansi::ESC;
use crate::base::lexer::json::utf16_unit;

/// A set of literals, at least one of which occurs in every wanted record.
#[derive(Clone, Debug)]
pub struct LiteralFilter {
    /// Finds the spellings of the literals, and the starts of escapes.
    search: AhoCorasick,
    /// The number of those spellings.
    spellings: usize,
    /// The characters whose `\u` escape may hide a literal.
    escapable: BTreeSet<u32>,
    literals: Vec<String>,
}

impl LiteralFilter {
    /// Maximum number of literals for which the search pays off.
    pub const MAX_LITERALS: usize = 64;

    /// Builds a prefilter. Returns `None` if there are no or too many literals, or if one is very short or has
    /// characters whose JSON escapes the search cannot match (non-leading quotes, backslashes, control characters,
    /// non-ASCII).
    pub fn new<S: AsRef<str>>(literals: &[S]) -> Option<LiteralFilter> {
        if literals.is_empty() || literals.len() > LiteralFilter::MAX_LITERALS {
            return None;
        }
        let literals: Vec<String> = literals.iter().map(|l| l.as_ref().to_owned()).collect();
        for literal in &literals {
            let bytes = literal.as_bytes();
            // A leading quote still matches after the backslash that JSON adds.
            let rest = bytes.strip_prefix(b"\"").unwrap_or(bytes);
            if bytes.len() < 3 || !rest.iter().all(|b| (0x20..0x7f).contains(b) && *b != b'"' && *b != b'\\')
            {
                return None;
            }
        }

        // Some encoders escape slashes, and encoding again doubles the backslash.
        let slashes = literals.iter().filter(|literal| literal.contains('/'));
        let slashes = slashes.flat_map(|literal| [r"\/", r"\\/"].map(|slash| literal.replace('/', slash)));
        let mut texts: Vec<String> = literals.iter().cloned().chain(slashes).collect();
        let spellings = texts.len();

        // ANSI codes may occur inside a word. The search looks at a text's first four bytes, so these leave out the backslash.
        let escapable = BTreeSet::from_iter(literals.concat().bytes().chain([ESC]).map(u32::from));
        texts.extend(BTreeSet::from_iter(escapable.iter().map(|code| format!("u00{:x}", code >> 4))));

        let search = AhoCorasick::builder().match_kind(MatchKind::LeftmostFirst).build(texts).ok()?;
        Some(LiteralFilter { search, spellings, escapable, literals })
    }

    /// The literals, for `--explain`.
    pub fn literals(&self) -> &[String] {
        &self.literals
    }

    /// Appends the offsets of possible matches, which may overlap, in ascending order.
    pub fn search(&self, text: &[u8], hits: &mut Vec<u32>) {
        let mut input = Input::new(text);
        while let Some(found) = self.search.find(input.clone()) {
            let at = found.start();
            if found.pattern().as_usize() < self.spellings || self.is_hiding_escape(text, at) {
                hits.push(at as u32);
            }
            input.set_start(at + 1);
        }

        let of_literals = hits.len();
        hits.extend(memchr::memchr_iter(ESC, text).map(|at| at as u32));
        if hits.len() > of_literals {
            hits.sort_unstable();
        }
    }

    /// Whether the `u` at an offset is that of an escape which may hide a literal.
    fn is_hiding_escape(&self, text: &[u8], at: usize) -> bool {
        text[..at].ends_with(b"\\")
            && utf16_unit(text, at - 1).is_some_and(|unit| self.escapable.contains(&unit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::PrefilterHits;

    fn hit(prefilter: &LiteralFilter, text: &str) -> bool {
        let mut hits = Vec::new();
        prefilter.search(text.as_bytes(), &mut hits);
        !hits.is_empty()
    }

    #[test]
    fn rejects_literals_that_json_may_escape() {
        for bad in ["", "ab", "a\"bc", "a\\bc", "für", "a\nbc"] {
            assert!(LiteralFilter::new(&[bad]).is_none(), "{bad}");
        }
        assert!(LiteralFilter::new::<&str>(&[]).is_none());
    }

    #[test]
    fn uncertain_match_counts_as_a_hit() {
        let guard = LiteralFilter::new(&["tools/call", "ERROR"]).unwrap();
        for yes in [
            "x ERROR y",
            "tools/call",
            r"tools\/call",
            r"tools\\/call",
            r"\u0045RROR",
            "ERR\x1b[0mOR",
            r"\u001b[1mERR",
        ] {
            assert!(hit(&guard, yes), "{yes}");
        }
        for no in ["error", r"\u003cb\u003e", r"\n\t", "plain"] {
            assert!(!hit(&guard, no), "{no}");
        }
        let guard = LiteralFilter::new(&["\"tool"]).unwrap();
        for yes in [r#"{"tool":1}"#, r#"{\"tool\":1}"#, r"\u0022tool", r#"\\\"tools"#] {
            assert!(hit(&guard, yes), "{yes}");
        }
    }

    #[test]
    fn match_starting_in_the_framing_does_not_hide_the_next() {
        let guard = LiteralFilter::new(&["\"tool", "tool_"]).unwrap();
        let text = br#"{"log":"tool_call: x\n"}"#;
        let mut hits = PrefilterHits::default();
        hits.search(|at| guard.search(text, at));
        assert!(hits.any_within(8, 22));
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn every_occurrence_is_a_hit(
            literals in proptest::collection::vec("[a-d]{3,6}", 1..30),
            text in "[a-e\n]{0,400}",
        ) {
            let mut hits = Vec::new();
            LiteralFilter::new(&literals).unwrap().search(text.as_bytes(), &mut hits);

            let is_there = |at: &u32| literals.iter().any(|literal| text[*at as usize..].starts_with(literal));
            assert_eq!(hits, Vec::from_iter((0..text.len() as u32).filter(is_there)));
        }
    }
}
