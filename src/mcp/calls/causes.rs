//! Groups error texts by their cause.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::base::event::ErrorClass;
use crate::base::lexer::{literals, pattern};
use crate::base::recent_results::RecentResults;
use crate::base::sorting::SharedSort as _;

/// Whether a cause is only the class of a failure without a text: `lost`, `protocol (HTTP 500)`, `tool (no text)`.
pub fn is_class(text: &str) -> bool {
    let class = match literals::split_once(text, " (") {
        Some((class, rest)) if rest.starts_with("HTTP ") || rest.starts_with("no ") => class,
        _ => text,
    };
    ErrorClass::parse(class.as_bytes()).is_some()
}

/// Whether a cause is the class of a failure that has no answer, and so no words.
pub fn is_unanswered(text: &str) -> bool {
    let class = ErrorClass::parse(text.as_bytes());
    matches!(class, Some(ErrorClass::Timeout | ErrorClass::Lost | ErrorClass::Cancelled))
}

/// Removes what one tool has put before a cause that others may share: `Failed to update page: the token has expired`.
pub fn without_lead_in(text: &str) -> &str {
    let Some((head, rest)) = text.split_once(": ") else { return text };
    let is_lead_in = ["Failed to ", "Could not ", "Unable to "].iter().any(|start| head.starts_with(start))
        || head
            .strip_prefix("Error ")
            .and_then(|doing| doing.split(' ').next())
            .is_some_and(|verb| verb.ends_with("ing"));
    if is_lead_in && rest.split(' ').filter(|word| word.contains(char::is_alphabetic)).count() > 1 {
        rest
    } else {
        text
    }
}

/// The words of a text's pattern. The exception's type is omitted, because the layers of a server log one failure with and
/// without it.
pub fn cause_key(text: &str) -> String {
    let is_type =
        |word: &str| !word.contains(' ') && (word.ends_with("Error") || word.ends_with("Exception"));
    let text = without_lead_in(text);
    let text = text.split_once(": ").filter(|(word, _)| is_type(word)).map_or(text, |(_, rest)| rest);
    let mut key = cached_mask(text);
    key.retain(char::is_alphanumeric);
    key
}

/// [`pattern::mask`], which a lane remembers for its latest reasons.
pub fn cached_mask(reason: &str) -> String {
    thread_local!(static MASKS: RefCell<RecentResults> = RefCell::default());
    MASKS.with_borrow_mut(|masks| masks.get(reason, || pattern::mask(reason)))
}

/// Whether two [keys](cause_key) have the same words, of which one may have more.
pub fn is_same_cause(a: &str, b: &str) -> bool {
    !a.is_empty() && !b.is_empty() && (a.contains(b) || b.contains(a))
}

/// Groups texts with their counts, oldest first, and lists the three most frequent causes in their latest wording.
pub fn top_causes<'a>(texts: impl Iterator<Item = (&'a str, u64)>) -> String {
    let mut groups: BTreeMap<String, (&str, u64)> = BTreeMap::new();
    for (text, count) in texts {
        let group = groups.entry(cause_key(text)).or_default();
        *group = (text, group.1 + count);
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.shared_sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let line =
        |(text, count): (&str, u64)| if count > 1 { format!("{text} (×{count})") } else { text.into() };
    groups.into_iter().take(3).map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_differ_by_status_but_not_by_numbers_or_exception_type() {
        let texts = [
            ("RuntimeError: API 403: wait 9 s", 1),
            ("API 403: a/b wait 8 s", 1),
            ("API 403: wait 8 s", 4),
            ("API 500: wait 8 s", 1),
        ];
        assert_eq!(top_causes(texts.into_iter()), "API 403: wait 8 s (×6)\nAPI 500: wait 8 s");
    }
}
