//! Splits a record at the literals of a `pattern`.
//!
//! * A placeholder takes at least one byte, and ends at the first occurrence of the literal after it.
//! * A placeholder for a time takes the whole time, even if that literal also occurs inside it.
//! * A space in a literal stands for one or more, because columns are padded.
//! * The pattern starts where the record does. A last placeholder takes the rest, and text after a last literal is ignored.

use super::groups::Groups;
use crate::base::lexer::literals;
use crate::base::lexer::timestamp::{parse_time, parse_time_prefix};

/// A compiled pattern.
#[derive(Clone, Debug, Default)]
pub(super) struct Placeholders {
    /// The text before the first placeholder.
    start: Literal,
    /// The text after each placeholder. Only the last may be empty.
    separators: Vec<Literal>,
}

/// Constant text.
#[derive(Clone, Debug, Default)]
struct Literal {
    text: Vec<u8>,
    /// The length of the text before its first space.
    first_len: usize,
    /// Whether the placeholder before it is for a time.
    follows_time: bool,
}

impl Placeholders {
    /// Appends constant text.
    pub(super) fn push_literal(&mut self, text: &str) {
        let literal = self.separators.last_mut().unwrap_or(&mut self.start);
        literal.text.extend_from_slice(text.as_bytes());
        literal.first_len = literal.text.iter().take_while(|byte| **byte != b' ').count();
    }

    /// Appends a placeholder and returns the number of its group, unless it would directly follow another.
    pub(super) fn push_placeholder(&mut self) -> Option<usize> {
        if self.is_open() {
            return None;
        }
        self.separators.push(Literal::default());
        Some(self.separators.len())
    }

    /// Declares that the last placeholder is for a time.
    pub(super) fn expect_time(&mut self) {
        if let Some(separator) = self.separators.last_mut() {
            separator.follows_time = true;
        }
    }

    /// Whether it ends with a placeholder.
    fn is_open(&self) -> bool {
        self.separators.last().is_some_and(|last| last.text.is_empty())
    }

    /// Finds the places of the placeholders; `None` if the record does not match.
    pub(super) fn split(&self, record: &[u8], groups: &mut Groups) -> Option<()> {
        // Padding must leave a byte for a last placeholder.
        let searched = &record[..record.len().checked_sub(self.is_open().into())?];

        groups.set([None]);
        let mut at = self.start.end_if_at(searched, 0)?;
        for separator in &self.separators {
            let (end, next) = if separator.text.is_empty() {
                (record.len(), record.len())
            } else if separator.follows_time
                && let Some(place) = separator.after_time(searched, at)
            {
                place
            } else {
                separator.find(searched, at + 1)?
            };
            groups.places.push(Some(at..end));
            at = next;
        }
        Some(())
    }
}

impl Literal {
    /// The start and the end of its first occurrence from an offset on.
    fn find(&self, text: &[u8], mut from: usize) -> Option<(usize, usize)> {
        let first = &self.text[..self.first_len.max(1)];
        loop {
            let start = from + literals::find(text.get(from..)?, first)?;
            if let Some(end) = self.end_if_at(text, start) {
                return Some((start, end));
            }
            // A later start in the same padding would fail at the same word.
            from = start + padding(&text[start..]).max(1);
        }
    }

    /// Its start and its end, if it directly follows a time that starts at an offset.
    fn after_time(&self, text: &[u8], at: usize) -> Option<(usize, usize)> {
        // The plain search is faster, and finds a closing mark just as well.
        if matches!(self.text.first(), Some(b']' | b'"' | b'|')) {
            return None;
        }

        let (_, length) = parse_time_prefix(text.get(at..)?)?;
        let mut start = at + length;
        // In a header, a lone `Z` could start the message, so the prefix ends before it.
        if text.get(start..)?.starts_with(b" Z ") && parse_time(&text[at..start + 2]).is_some() {
            start += 2;
        }
        Some((start, self.end_if_at(text, start)?))
    }

    /// Its end, if it stands at an offset.
    fn end_if_at(&self, text: &[u8], mut at: usize) -> Option<usize> {
        for (number, byte) in self.text.iter().enumerate() {
            if text.get(at) != Some(byte) {
                return None;
            }
            at += 1;
            if *byte == b' ' && self.text.get(number + 1) != Some(&b' ') {
                at += padding(&text[at..]);
            }
        }
        Some(at)
    }
}

fn padding(text: &[u8]) -> usize {
    text.iter().take_while(|byte| **byte == b' ').count()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn compile(literals: &[String]) -> Placeholders {
        let mut pattern = Placeholders::default();
        pattern.push_literal(&literals[0]);
        for literal in &literals[1..] {
            pattern.push_placeholder().unwrap();
            pattern.push_literal(literal);
        }
        pattern
    }

    fn split<'t>(pattern: &Placeholders, text: &'t str) -> Option<Vec<&'t str>> {
        let mut groups = Groups::default();
        pattern.split(text.as_bytes(), &mut groups)?;
        Some(groups.places.into_iter().flatten().map(|place| &text[place]).collect())
    }

    #[test]
    fn padding_belongs_to_no_placeholder_but_an_empty_last_one() {
        let pattern = compile(&["", " - ", " ", ""].map(String::from));
        assert_eq!(split(&pattern, "a b  -  INFO   c d"), Some(vec!["a b", "INFO", "c d"]));
        assert_eq!(split(&pattern, "a - INFO  "), Some(vec!["a", "INFO", " "]));
        assert_eq!(split(&pattern, "a - INFO "), None);
        assert_eq!(split(&pattern, &" ".repeat(1 << 20)), None);
    }

    #[test]
    fn placeholder_for_a_time_takes_all_of_it() {
        let times = [
            "2026-03-10 14:03:26,120",
            "2026-03-10T14:03:26Z",
            "2026-03-10 14:03:26 +0100",
            "2026-03-10 14:03:26 UTC",
            "Mar 10 14:03:26",
            "Mar  1 14:03:26",
            "2026-03-10",
            "never",
        ];
        for separator in [" ", " - ", ": "] {
            let mut pattern = compile(&["", separator].map(String::from));
            pattern.expect_time();
            pattern.push_placeholder().unwrap();
            for time in times {
                let line = format!("{time}{separator}ERROR cannot pay");
                assert_eq!(split(&pattern, &line), Some(vec![time, "ERROR cannot pay"]), "{line}");
            }
        }
    }

    proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn groups_are_those_of_lazy_wildcards(
            start in "[ab]{0,1}",
            separators in prop::collection::vec("[ab]{1,2}|[ab] {1,2}[ab]| [ab]", 1..4),
            is_open in any::<bool>(),
            texts in prop::collection::vec("[aab \n]{0,14}", 40),
        ) {
            let mut literals = [vec![start], separators].concat();
            literals.extend(is_open.then(String::new));
            let written = literals.join("(.+?)").replace(' ', " +");
            let regex = regex::Regex::new(&format!("(?s)^{written}{}", if is_open { "$" } else { "" })).unwrap();

            for text in &texts {
                let expected = regex.captures(text).map(|all| all.iter().skip(1).flatten().map(|one| one.as_str()).collect());
                prop_assert_eq!(split(&compile(&literals), text), expected, "{:?} in {:?}", literals, text);
            }
        }
    }
}
