//! The words that an exported line has if the page shows a text for it. An archive's index skips the blocks without them.

use std::sync::LazyLock;

use regex::Regex;

use super::line_text::PYTHON_LEVELS;
use super::pattern;
use mcpp::pipeline::skipping::SearchTerms;

/// The page adds these to a line: escapes, and the signs between its parts and of its call, and the dots of a nested name.
static ADDED: LazyLock<Regex> = LazyLock::new(|| pattern(r#"<\*>|\\\S*|[\s=".]|[^\x00-\x7f\w]"#));

/// The parts of a call's duration.
static DURATION: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?i)^(?:\d{0,3}\.?\d?|µs|min)$"));

/// The page puts no blank before a sign between a name and its value.
static COMPARISON: LazyLock<Regex> = LazyLock::new(|| pattern(r"[\w.]+ (?:[!<>=]=|in \[)"));

pub(super) fn of_shown(text: &str) -> SearchTerms {
    let own = ADDED.split(text).filter(|piece| !DURATION.is_match(piece) && !is_in_level(piece));
    let comparisons = COMPARISON.find_iter(text).map(|found| found.as_str());
    SearchTerms::all(own.chain(comparisons).map(|piece| SearchTerms::of_text(piece, true)))
}

fn is_in_level(piece: &str) -> bool {
    PYTHON_LEVELS.iter().any(|(_, name)| name.contains(&piece.to_uppercase()))
}
