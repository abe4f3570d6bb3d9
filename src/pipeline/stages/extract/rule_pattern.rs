//! The details that a rule captures, and the patterns with placeholders that capture them: `Calling {tool} now`.
//!
//! Matching never backtracks, so its time is linear in the text.

use std::ops::Range;

use memchr::memmem::Finder;

use super::duration::{self, DurationUnit};
use super::observation::{hash, take_name};
use super::phrases::{after_header, name_in_error};
use crate::base::event::ErrorClass;
use crate::pipeline::skipping::{RequiredLiterals, Requirement};

/// A mistake in a pattern or regular expression: byte range, message and hint.
pub type PatternError = (Range<usize>, String, Option<String>);

/// The meaning of a named group or a placeholder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallDetail {
    /// The tool's name.
    Tool,
    /// The request's id.
    Id,
    /// The error text.
    Error,
    /// An error text that also names the tool.
    NamedError,
    /// A Python traceback, whose last line is the error text.
    Traceback,
    /// The duration, with the unit of a bare number.
    Duration(Option<DurationUnit>),
    /// A status word, and whether `true` means failure.
    Outcome(bool),
}

impl CallDetail {
    /// Parses the `NAME` or `NAME:TYPE` at `range`.
    pub fn parse(text: &str, range: Range<usize>) -> Result<CallDetail, PatternError> {
        const NAMES: [&str; 5] = ["tool", "id", "duration", "error", "outcome"];
        let (name, ty) = text.split_once(':').unwrap_or((text, ""));
        let unit = DurationUnit::parse(ty.as_bytes());
        let help = match (name, ty) {
            ("tool", "") => return Ok(CallDetail::Tool),
            ("id", "") => return Ok(CallDetail::Id),
            ("error", "") => return Ok(CallDetail::Error),
            ("error", "named") => return Ok(CallDetail::NamedError),
            ("error", "traceback") => return Ok(CallDetail::Traceback),
            ("outcome", "" | "error") => return Ok(CallDetail::Outcome(ty == "error")),
            ("duration", _) if ty.is_empty() || unit.is_some() => return Ok(CallDetail::Duration(unit)),
            ("duration", _) => "write one of ns us ms s m h, or omit the type if the text has a unit",
            ("outcome", _) => "omit the type, or write `error` if `true` means failure",
            ("error", _) => "omit the type, or write `named` or `traceback`",
            ("tool" | "id", _) => "only `duration`, `error` and `outcome` have types",
            _ => {
                let help = match NAMES.iter().find(|known| strsim::damerau_levenshtein(known, name) <= 2) {
                    Some(near) => format!("did you mean `{near}`?"),
                    None => format!("supported groups are {}", NAMES.join(", ")),
                };
                return Err((range, format!("unknown group `{name}`"), Some(help)));
            }
        };
        Err((range, format!("a group `{name}` cannot be of type `{ty}`"), Some(help.to_owned())))
    }

    /// Whether it is an error text.
    pub fn is_error(self) -> bool {
        matches!(self, CallDetail::Error | CallDetail::NamedError | CallDetail::Traceback)
    }
}

/// The details that a rule has captured in one record.
#[derive(Debug, Default)]
pub struct CapturedDetails {
    /// The tool's name; empty if there is none.
    pub tool: Vec<u8>,
    /// Hash of the request's id; 0 if there is none.
    pub id: u64,
    /// The class of the error text.
    pub error: Option<ErrorClass>,
    /// That text, unless it is only the name of a class.
    pub error_text: Vec<u8>,
    /// The class of a status word that reports a failure.
    pub failed: Option<ErrorClass>,
    /// The duration in nanoseconds.
    pub duration: Option<i64>,
}

impl CapturedDetails {
    /// Interprets the whole text of a detail.
    pub fn set(&mut self, detail: CallDetail, text: &[u8]) {
        match detail {
            CallDetail::Tool => self.tool = text.to_vec(),
            CallDetail::Id => self.id = hash(text),
            CallDetail::Duration(unit) => self.duration = duration::parse(text, unit),
            CallDetail::Outcome(is_inverse) => self.failed = failure_in_word(text, is_inverse),
            _ if text.is_empty() => {}
            CallDetail::Error => {
                self.error = Some(ErrorClass::parse(text).unwrap_or_else(|| {
                    self.error_text = text.to_vec();
                    ErrorClass::from_text(text)
                }));
            }
            CallDetail::NamedError => {
                self.set(CallDetail::Error, text);
                self.set(CallDetail::Tool, name_in_error(text).unwrap_or_default());
            }
            CallDetail::Traceback => {
                let last = text.trim_ascii_end().rsplit(|b| *b == b'\n').next().unwrap_or(text);
                self.set(CallDetail::Error, last);
            }
        }
    }

    /// Reads a detail that starts `text`, and returns its length.
    fn take(&mut self, detail: CallDetail, text: &[u8]) -> Option<usize> {
        if let CallDetail::Duration(unit) = detail {
            let (duration, end) = duration::parse_prefix(text, unit)?;
            self.duration = Some(duration);
            return Some(end);
        }
        // Some loggers escape the quotes inside a message.
        let quote = if text.starts_with(b"\\\"") { 2 } else { 0 };
        let (word, end) = take_name(&text[quote..])?;
        self.set(detail, word);
        Some(text.len().min(end + 2 * quote))
    }
}

/// Returns the error class if a status word reports a failure.
fn failure_in_word(word: &[u8], is_inverse: bool) -> Option<ErrorClass> {
    let word = word.to_ascii_lowercase();
    let is_success = match &*word {
        b"ok" | b"success" | b"succeeded" | b"successful" | b"completed" | b"done" | b"finished" => true,
        b"true" | b"yes" | b"1" => !is_inverse,
        b"false" | b"no" | b"0" => is_inverse,
        _ => false,
    };
    (!is_success).then(|| ErrorClass::parse(&word).unwrap_or(ErrorClass::Tool))
}

#[derive(Clone, Debug)]
enum Piece {
    Text(Box<Finder<'static>>),
    Detail(CallDetail),
    /// `{*}`.
    Any,
}

impl Piece {
    /// Whether the piece has no end of its own, so that the next text is searched for.
    fn is_open(&self) -> bool {
        matches!(self, Piece::Any) || matches!(self, Piece::Detail(detail) if detail.is_error())
    }
}

/// A text with placeholders.
#[derive(Clone, Debug)]
pub struct RulePattern {
    pieces: Vec<Piece>,
}

impl RulePattern {
    /// Parses a pattern. Braces that enclose anything but a lower-case name or `*` are text.
    pub fn parse(text: &str) -> Result<RulePattern, PatternError> {
        let literal =
            |text: &str| (!text.is_empty()).then(|| Piece::Text(Finder::new(text).into_owned().into()));
        let (mut pieces, mut done) = (Vec::new(), 0);
        for (open, _) in text.match_indices('{') {
            let rest = &text[open + 1..];
            let name =
                &rest[..rest.bytes().take_while(|b| b.is_ascii_lowercase() || b":*".contains(b)).count()];
            if name.is_empty() || !rest[name.len()..].starts_with('}') {
                continue;
            }
            let range = open..open + name.len() + 2;
            pieces.extend(literal(&text[done..open]));
            if pieces.last().is_some_and(Piece::is_open) {
                let help = Some("write text between the two".to_owned());
                return Err((range, "a placeholder cannot follow `{*}` or `{error}`".to_owned(), help));
            }
            done = range.end;
            pieces.push(if name == "*" {
                Piece::Any
            } else {
                Piece::Detail(CallDetail::parse(name, range)?)
            });
        }
        pieces.extend(literal(&text[done..]));
        Ok(RulePattern { pieces })
    }

    /// Whether the pattern starts with text, as a phrase must.
    pub fn starts_with_text(&self) -> bool {
        matches!(self.pieces.first(), Some(Piece::Text(_)))
    }

    /// The details that the pattern captures.
    pub fn details(&self) -> impl Iterator<Item = CallDetail> {
        self.pieces
            .iter()
            .filter_map(|piece| if let Piece::Detail(detail) = piece { Some(*detail) } else { None })
    }

    /// The literals that every match contains.
    pub fn literals(&self) -> impl Iterator<Item = RequiredLiterals> {
        self.pieces.iter().filter_map(|piece| match piece {
            Piece::Text(text) => Requirement::of_text(text.needle()).to_literals().ok(),
            _ => None,
        })
    }

    /// Matches at the start of a message or after its log header. Any text may follow.
    pub fn match_phrase(&self, message: &[u8], captured: &mut CapturedDetails) -> bool {
        let [Piece::Text(first), pieces @ ..] = &self.pieces[..] else { return false };
        // Some loggers quote the message.
        let rest = after_header(message.strip_prefix(b"\"").unwrap_or(message), first);
        rest.and_then(|rest| match_start(pieces, rest, captured)).is_some()
    }

    /// Matches all of a field's value.
    pub fn match_value(&self, value: &[u8], captured: &mut CapturedDetails) -> bool {
        if let [Piece::Detail(detail)] = self.pieces[..] {
            captured.set(detail, value);
            return true;
        }
        match_start(&self.pieces, value, captured).is_some_and(<[u8]>::is_empty)
    }
}

/// Matches the start of `text` and returns the rest.
fn match_start<'a>(pieces: &[Piece], mut text: &'a [u8], captured: &mut CapturedDetails) -> Option<&'a [u8]> {
    let mut is_open = false;
    for piece in pieces {
        let length = match piece {
            Piece::Text(next) if is_open => next.find(text)? + next.needle().len(),
            Piece::Text(next) => text.starts_with(next.needle()).then_some(next.needle().len())?,
            Piece::Any => 0,
            Piece::Detail(detail) if detail.is_error() => {
                captured.set(*detail, text);
                0
            }
            Piece::Detail(detail) => captured.take(*detail, text)?,
        };
        (text, is_open) = (&text[length..], piece.is_open());
    }
    Some(if is_open { &[] } else { text })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn phrases_capture_their_placeholders() {
        for (pattern, text, expected) in [
            ("Ran {tool} in {duration}", "Ran 'a' in 3ms, fine", Some("a Some(3000000) None")),
            ("Ran {tool} in {duration:s}", "INFO: Ran a in 2", Some("a Some(2000000000) None")),
            ("Ran {tool} in {duration}", "Ran a in time", None),
            ("Ran {tool}", "we Ran a", None),
            ("Ran {tool} with {}", r#""Ran \"a\" with {}""#, Some("a None None")),
            ("Ran {*}, tool {tool}", "Ran 7 times, tool a", Some("a None None")),
            ("Lost {tool}: {error}", "Lost a: timed out", Some("a None Some(Timeout)")),
            ("Lost: {error:named}", "Lost: Unknown tool: a", Some("a None Some(UnknownTool)")),
            ("Lost {tool}: {error:traceback}", "Lost a: timeout.py\nValueError\n", Some("a None Some(Tool)")),
        ] {
            let mut found = CapturedDetails::default();
            let matches = RulePattern::parse(pattern).unwrap().match_phrase(text.as_bytes(), &mut found);
            let tool = String::from_utf8_lossy(&found.tool);
            let found = matches.then(|| format!("{tool} {:?} {:?}", found.duration, found.error));
            assert_eq!(found.as_deref(), expected, "{pattern}: {text}");
        }
    }

    #[test]
    fn values_match_as_a_whole() {
        for (pattern, value, expected) in [
            ("call", "call", true),
            ("call", "calls", false),
            ("{*}ll{*}", "calls", true),
            ("a{id}", "a", false),
        ] {
            let pattern = RulePattern::parse(pattern).unwrap();
            assert_eq!(
                pattern.match_value(value.as_bytes(), &mut CapturedDetails::default()),
                expected,
                "{value}"
            );
        }
    }

    proptest! {
        #[test]
        fn arbitrary_patterns_and_texts_do_not_panic(
            pattern in r"(\{(tool|id|\*|error|duration:ms|x)\}|[aé{} ]){0,6}",
            text in r#"([aé{}1 \n]|\\"|'){0,10}"#,
        ) {
            match RulePattern::parse(&pattern) {
                Ok(parsed) => {
                    parsed.match_phrase(text.as_bytes(), &mut CapturedDetails::default());
                    parsed.match_value(text.as_bytes(), &mut CapturedDetails::default());
                }
                Err((range, ..)) => prop_assert!(pattern[range].starts_with('{'), "{}", pattern),
            }
        }
    }
}
