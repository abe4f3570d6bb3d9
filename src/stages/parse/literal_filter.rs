//! Prefilter: searches a whole batch for required literals before parsing.
//!
//! * The planner guarantees that a record without any of the literals cannot pass the downstream filter. This module
//!   guarantees that no occurrence is missed.
//! * Uncertain cases take the normal path: ANSI codes may split a word, and JSON may escape a letter as `\u0065`.

mod teddy;

use teddy::LiteralSearch;

/// A set of literals, at least one of which occurs in every wanted record.
#[derive(Clone, Debug)]
pub struct LiteralFilter {
    search: LiteralSearch,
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
        let mut escapable = Box::new([false; 256]);
        for literal in &literals {
            let bytes = literal.as_bytes();
            // A leading quote still matches after the backslash that JSON adds.
            let rest = bytes.strip_prefix(b"\"").unwrap_or(bytes);
            if bytes.len() < 3 || !rest.iter().all(|b| (0x20..0x7f).contains(b) && *b != b'"' && *b != b'\\')
            {
                return None;
            }
            bytes.iter().for_each(|b| escapable[usize::from(*b)] = true);
        }
        // ANSI codes may occur inside a word.
        escapable[0x1b] = true;
        // Some encoders escape slashes, and encoding again doubles the backslash.
        let slashes = literals.iter().filter(|literal| literal.contains('/'));
        let slashes = slashes.flat_map(|literal| [r"\/", r"\\/"].map(|slash| literal.replace('/', slash)));
        let variants: Vec<String> = literals.iter().cloned().chain(slashes).collect();
        let variants: Vec<&[u8]> = variants.iter().map(String::as_bytes).collect();
        Some(LiteralFilter { search: LiteralSearch::new(&variants, escapable), literals })
    }

    /// The literals, for `--explain`.
    pub fn literals(&self) -> &[String] {
        &self.literals
    }

    /// Appends the offsets of possible matches to `hits` and of newlines to `line_ends`, both in ascending order.
    pub fn search(&self, text: &[u8], hits: &mut Vec<u32>, line_ends: &mut Vec<u32>) {
        self.search.find(text, hits, line_ends);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::PrefilterHits;

    fn hit(prefilter: &LiteralFilter, text: &str) -> bool {
        let mut hits = Vec::new();
        prefilter.search(text.as_bytes(), &mut hits, &mut Vec::new());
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
        hits.search(|at, line_ends| guard.search(text, at, line_ends));
        assert!(hits.any_within(8, 22));
    }
}
