//! The places at which a record can have a line: a JSON member, a logfmt value, or the rest after a prefix.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The separators that may end a prefix.
pub(super) const SEPARATORS: [u8; 7] = *b" \t|;,:]";

/// Where each record has its line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LinePlace {
    /// The member or the logfmt value of this name. Dots lead into objects.
    Field(String),
    /// The text after this many separators. A run of spaces is one separator.
    Rest { separator: u8, count: usize, padding: Padding },
    /// The text after Skaffold's `[container]` or `[pod container]`.
    AfterService,
    /// The text after the header of a form in the catalog.
    AfterHeader,
    /// The record is its own line.
    Whole,
}

/// The spaces between a prefix and its line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Padding {
    /// At most one. Further ones indent the line.
    One,
    /// Any number, which align the lines.
    Aligned,
}

impl LinePlace {
    /// The prefix of a record and its line, for [`LinePlace::Rest`].
    pub(crate) fn split<'a>(&self, record: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let LinePlace::Rest { separator, count, padding } = *self else { return None };
        Some(record.split_at(start_of_rest(record, separator, count, padding)?))
    }
}

impl fmt::Display for LinePlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinePlace::Field(name) => write!(f, "in `{name}`"),
            LinePlace::Rest { separator: b' ', count, .. } => write!(f, "after word {count}"),
            LinePlace::Rest { separator, count, .. } => {
                write!(f, "after separator {count} ({:?})", char::from(*separator))
            }
            LinePlace::AfterService => f.write_str("after its server's name in brackets"),
            LinePlace::AfterHeader => f.write_str("after its header"),
            LinePlace::Whole => f.write_str("is the record"),
        }
    }
}

fn start_of_rest(record: &[u8], separator: u8, count: usize, padding: Padding) -> Option<usize> {
    let after_spaces = |at: usize| at + record[at..].iter().take_while(|byte| **byte == b' ').count();
    let mut at = 0;
    for number in 1..=count {
        let start = if separator == b' ' { after_spaces(at) } else { at };
        at = match memchr::memchr(separator, &record[start..]) {
            Some(length) => start + length + 1,
            // The prefix of a blank line may have lost its last space.
            None if separator == b' ' && number == count && start < record.len() => record.len(),
            None => return None,
        };
    }
    Some(match padding {
        Padding::Aligned => after_spaces(at),
        Padding::One if separator != b' ' && separator != b'\t' && record.get(at) == Some(&b' ') => at + 1,
        Padding::One => at,
    })
}

/// A prefix without digits and final blanks.
pub(crate) fn prefix_shape(prefix: &[u8]) -> impl Iterator<Item = u8> {
    prefix.trim_ascii_end().iter().copied().filter(|byte| !byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::super::text_fields::{flat_values, text_of};
    use super::*;

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn every_place_is_within_its_record(record in r#"([{}":, =|a.\\n]|"a":){0,16}"#, count in 1..4usize) {
            let record = record.as_bytes();
            for (name, _) in flat_values(record) {
                assert!(text_of(record, &name).is_some(), "{name}");
            }
            let rests = b" |".map(|separator| LinePlace::Rest { separator, count, padding: Padding::One });
            for (prefix, line) in rests.iter().filter_map(|place| place.split(record)) {
                assert_eq!([prefix, line].concat(), record);
            }
        }
    }
}
