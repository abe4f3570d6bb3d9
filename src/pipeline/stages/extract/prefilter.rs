//! The literal search that selects records for the recognisers.

use aho_corasick::{AhoCorasick, Input, MatchKind};

use crate::base::event::{Batch, Row, Span};
use crate::base::lexer::literals::LiteralSet;

use super::{program_catalog, relayed};

/// A record about a tool call contains at least one of these, or a `prefilter` of the program catalog. Only the first
/// character may be a quote, so that a JSON escape before it does not break the match.
///
/// The SIMD search uses the first four bytes of each literal, so these are chosen to be rare: `ool_` for `tool_`,
/// because `tool` is in every stack trace path, and `.busy`, because `time` is in every line.
const LITERALS: &[&str] = &[
    "onrpc",
    "s/call",
    "ool ",
    "ool]",
    "ool_",
    "\"tool",
    "'tool",
    "ool=",
    "ool:",
    "oolName",
    "ool.name",
    ".tool",
    "pTool",
    "Processing requ",
    "lToolRequest(",
    "lToolResult",
    "alling ",
    "uting tool",
    "nse error",
    "nse message",
    "te_tool",
    ".busy",
    "_inner",
    // The search before parsing cannot tell a bare `TOOL` from the common `tool`.
    "TOOL ",
    "TOOL]",
    "TOOL:",
    "TOOL_",
    "TOOLS]",
    "ols]",
    "ols - ",
    "failed",
    "pleted in ",
    " content: [",
];

/// Escapes that may hide a literal: colour codes inside `tool=`, and quotes as Unicode escapes.
const ESCAPED_FORMS: &[&str] = &["ool\u{1b}", "ool\\u001", "u0022", "u0027"];

/// Prefixes that replace their literals in the search for candidates, which is fastest with at most 32 patterns.
const SHARED_PREFIXES: [&str; 3] = ["TOOL", "lToolRe", "u002"];

/// No built-in literal, together with the one that it implies, is longer.
const MAX_LITERAL_LEN: usize = 48;

/// Left out of the search for candidates, because `CallToolRequest` follows it.
const IMPLIED: &str = "Processing requ";

/// Further literals that select recognisers. Only records with one of [`LITERALS`] are searched for them.
const REFINEMENTS: &[&str] = &["ool '", "l_tool ", "alling tool", "tool result", relayed::MARKER];

/// The literals of which every record that the built-in formats recognise contains one.
pub fn built_in_literals() -> Vec<&'static str> {
    let programs = program_catalog::built_in().iter().flat_map(|program| &program.prefilter);
    LITERALS.iter().copied().chain(programs.map(String::as_str)).collect()
}

/// The set of format families that a record may belong to, based on its literals.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FormatFamilies(u64);

impl FormatFamilies {
    /// JSON-RPC.
    pub const RPC: FormatFamilies = FormatFamilies(1);
    /// `tool_call: NAME`.
    pub const DOCUMENT: FormatFamilies = FormatFamilies(1 << 1);
    /// FastMCP's and the SDK's own lines.
    pub const FRAMEWORK: FormatFamilies = FormatFamilies(1 << 2);
    /// The record mentions `tools/call`.
    pub const METHOD: FormatFamilies = FormatFamilies(1 << 3);
    /// A field may name a tool.
    pub const FIELD: FormatFamilies = FormatFamilies(1 << 4);
    /// rmcp.
    pub const RMCP: FormatFamilies = FormatFamilies(1 << 5);
    /// `tracing` spans.
    pub const SPAN: FormatFamilies = FormatFamilies(1 << 6);
    /// OpenTelemetry spans.
    pub const OTEL: FormatFamilies = FormatFamilies(1 << 7);
    /// The families above, which are tried if literals cannot decide.
    pub const GENERAL: FormatFamilies = FormatFamilies((1 << 8) - 1);
    /// The entries of the program catalog, each of which has its own bit.
    pub const PROGRAMS: FormatFamilies = FormatFamilies(u64::MAX << 16);
    /// A server's output inside a gateway's record.
    pub const RELAYED: FormatFamilies = FormatFamilies(1 << 10);
    /// Authors' own sentences.
    pub const SENTENCE: FormatFamilies = FormatFamilies(1 << 11);
    /// A tool's result, printed by Node.
    pub const RESULT: FormatFamilies = FormatFamilies(1 << 12);

    /// The built-in entry with this index. Beyond 48, entries share bits.
    pub fn program(index: usize) -> FormatFamilies {
        FormatFamilies(1 << (16 + index % 48))
    }

    fn from_literal(literal: &str) -> FormatFamilies {
        match literal {
            "onrpc" => FormatFamilies::RPC,
            " content: [" => FormatFamilies::RESULT,
            "s/call" => FormatFamilies::METHOD
                .union(FormatFamilies::FRAMEWORK)
                .union(FormatFamilies::OTEL)
                .union(FormatFamilies::RMCP)
                .union(FormatFamilies::SENTENCE),
            "ool '" | "l_tool " | "uting tool" => FormatFamilies::FRAMEWORK,
            "ool_" => FormatFamilies::DOCUMENT.union(FormatFamilies::FIELD),
            "ool:" => FormatFamilies::FIELD.union(FormatFamilies::SENTENCE),
            "ool.name" => FormatFamilies::FIELD.union(FormatFamilies::OTEL),
            "\"tool" | "'tool" | "ool=" | "oolName" | ".tool" | "pTool" | "tool result" => {
                FormatFamilies::FIELD
            }
            "Processing requ" => FormatFamilies::FRAMEWORK,
            "lToolRequest(" | "lToolResult" => FormatFamilies::RMCP,
            "alling tool" => FormatFamilies::FIELD.union(FormatFamilies::FRAMEWORK),
            "nse error" | "nse message" => FormatFamilies::RMCP,
            "te_tool" => FormatFamilies::OTEL.union(FormatFamilies::SPAN),
            ".busy" | "_inner" => FormatFamilies::SPAN,
            "ool " | "ool]" | "alling " | "ols]" | "ols - " | "failed" | "pleted in " => {
                FormatFamilies::SENTENCE
            }
            _ if literal.starts_with("TOOL") => FormatFamilies::SENTENCE,
            relayed::MARKER => FormatFamilies::RELAYED,
            _ if literal.starts_with("ool") => FormatFamilies::GENERAL.union(FormatFamilies::SENTENCE),
            _ => FormatFamilies::GENERAL,
        }
    }

    /// Returns the union of both sets.
    pub fn union(self, other: FormatFamilies) -> FormatFamilies {
        FormatFamilies(self.0 | other.0)
    }

    /// Whether the sets have a family in common.
    pub fn intersects(self, other: FormatFamilies) -> bool {
        self.0 & other.0 != 0
    }
}

/// Searches records for literals.
#[derive(Debug)]
pub struct FamilySearch {
    /// Finds the next literal.
    first: AhoCorasick,
    /// Number of leading patterns of `first` that come from rules.
    rule_literals: usize,
    /// Finds the families of all literals in a record.
    classifier: LiteralSet,
    /// Every record is a candidate, because a rule has no required literal.
    all: bool,
}

impl FamilySearch {
    /// Builds a search for the rules' literals and, if `tools` is set, the built-in ones.
    pub fn new(tools: bool, rules: &[String], all: bool) -> FamilySearch {
        let mut literals: Vec<&str> = rules.iter().map(String::as_str).collect();
        if tools {
            let is_unshared = |literal: &&str| {
                *literal != IMPLIED && !SHARED_PREFIXES.iter().any(|prefix| literal.starts_with(prefix))
            };
            let known = built_in_literals().into_iter().chain(ESCAPED_FORMS.iter().copied());
            literals.extend(known.filter(is_unshared).chain(SHARED_PREFIXES));
            debug_assert!(literals.len() - rules.len() <= 32, "more patterns halve the SIMD search's step");
        }
        let general = LITERALS.iter().chain(ESCAPED_FORMS).chain(REFINEMENTS);
        let general = general.map(|literal| (*literal, FormatFamilies::from_literal(literal)));
        let programs = program_catalog::built_in().iter().enumerate().flat_map(|(at, program)| {
            program.literals().map(move |literal| (literal, FormatFamilies::program(at)))
        });
        let classifier = LiteralSet::new(
            general.chain(programs).map(|(literal, families)| (literal.as_bytes(), families.0)),
        );
        // Leftmost matching enables the SIMD searcher.
        let first = AhoCorasick::builder().match_kind(MatchKind::LeftmostFirst).build(&literals);
        FamilySearch {
            first: first.expect("a few short literals make an automaton"),
            classifier,
            rule_literals: rules.len(),
            all,
        }
    }

    /// The offset of the first literal at or after `from`.
    fn find(&self, text: &[u8], mut from: usize) -> Option<usize> {
        loop {
            let found = self.first.find(Input::new(text).range(from..))?;
            // Container engines escape every `&`, which shares its prefix with the escaped quotes.
            if found.pattern().as_usize() < self.rule_literals || !text[found.start()..].starts_with(b"u0026")
            {
                return Some(found.start());
            }
            from = found.start() + 1;
        }
    }

    /// Creates a search cursor for one batch.
    pub fn hits(&self) -> LiteralHits<'_> {
        LiteralHits { search: self, from: usize::MAX, next: 0 }
    }

    /// Returns the families whose literals occur in a record.
    pub fn families(&self, batch: &Batch, row: &Row) -> FormatFamilies {
        let mut families = if self.all { FormatFamilies::GENERAL } else { FormatFamilies(0) };
        if let Some(envelope) = unwrapped_fields(batch, row) {
            families = families.union(self.families_in(envelope));
        }
        for span in [row.raw, row.message] {
            families = families.union(self.families_in(batch.text.stored(span)));
            if row.raw.contains(row.message) {
                break;
            }
        }
        families
    }

    /// Returns the families whose literals occur in a text.
    pub fn families_in(&self, text: &[u8]) -> FormatFamilies {
        FormatFamilies(self.classifier.bits_in(text))
    }
}

/// The fields beside a line of an export. The service may have taken them out of the line.
#[inline]
fn unwrapped_fields<'a>(batch: &'a Batch, row: &Row) -> Option<&'a [u8]> {
    (row.origin != 0 && batch.origin(row).wrapping.is_some()).then(|| batch.origin(row).envelope.as_bytes())
}

/// A cursor that caches the position of the next literal in the source buffer.
pub struct LiteralHits<'a> {
    search: &'a FamilySearch,
    /// Start of the last search; `next` is its first match.
    from: usize,
    next: usize,
}

impl LiteralHits<'_> {
    /// Whether a row's raw text, or its message if stored separately, contains a literal. Unwrapped rows always pass.
    pub fn any(&mut self, batch: &Batch, row: &Row) -> bool {
        if self.search.all || self.span(batch, row.raw) {
            return true;
        }
        !row.raw.contains(row.message) && self.search.find(batch.text.stored(row.message), 0).is_some()
            || unwrapped_fields(batch, row).is_some()
    }

    fn span(&mut self, batch: &Batch, span: Span) -> bool {
        if span.is_side() {
            return self.search.find(batch.text.stored(span), 0).is_some();
        }
        let start = span.start();
        if let Some(hits) = batch.hits.of_tools().filter(|_| self.search.rule_literals == 0) {
            let (end, first) = (start + span.len(), hits.partition_point(|hit| (*hit as usize) < start));
            return hits[first..].iter().map(|hit| *hit as usize).take_while(|hit| *hit < end).any(|hit| {
                let text = &batch.text.buf()[..end.min(hit + MAX_LITERAL_LEN)];
                self.search.find(text, start.max(hit.saturating_sub(MAX_LITERAL_LEN))).is_some()
            });
        }
        if start < self.from || self.next < start {
            self.from = start;
            self.next = self.search.find(batch.text.buf(), start).unwrap_or(usize::MAX);
        }
        self.next < start + span.len()
    }
}
