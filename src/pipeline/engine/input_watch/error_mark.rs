//! Judges the names of levels in a record that `parse` has found no level in.
//!
//! A level stands in one of two places: between a line's header and its message, or under a level's key beside a
//! message. The same word in a setting, a list or a counter says nothing about its record.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::{Captures, Regex};

use crate::base::event::Level;
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

/// The bytes on each side of a word that decide its place.
const REACH: usize = 400;

/// The signs between the cells of a row, and between the items of a list.
const SEPARATORS: &[u8] = b",;|\t";

/// An error's level as a word or as pino's number, and the starts of a traceback, a panic and a failed Go test.
static ERROR: LazyLock<Regex> = LazyLock::new(|| {
    let words = r"(?i:err(?:or)?|fatal|crit(?:ical)?|emerg)|SEVERE|PANIC";
    let number = r#"(?i:level|severity|lvl)[\\"']*\s?[=:]\s?[\\"']*(?<number>[56]0)"#;
    compile(&format!(r"{words}|{number}|(?<crash>Traceback \(most recent|--- FAIL: |panic: )"))
});

static HARMLESS: LazyLock<Regex> = LazyLock::new(|| compile("(?i:info|debug|warn(?:ing)?)"));

/// Colour codes in three spellings, and the escapes of line ends, tabs and quotes.
static DISGUISE: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"(?:\x1b|\\+u001[bB]|#033)\[[0-9;]*m|\\+[nrt"]|#01[125]"#));

/// The name, the sign and the quote before a value, at the end of a text.
static ASSIGNMENT: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"(?<name>[^\s"'{(\[,]+)(?:(?<pair>=) ?["']?|["'] ?: ?["']?| ?: ?["'])$"#));

/// A key and the sign after it: `msg=` or `"msg":`.
static KEY: LazyLock<Regex> = LazyLock::new(|| compile(r#"(?<name>[\w@]+)(?:(?<pair>=)|["']? ?:)"#));

/// A name whose value may be a level's: `level`, `--log-level`, `minLevel`, `LOGLEVEL` or `Status`, but not `lowlevel`.
static VALUE_NAME: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"(?i:(?:^|[_-]|log)(?:level|severity|lvl|threshold|status)s?)$|[a-z](?:Level|Severity|Threshold|Status)s?$",
    )
});

/// The start of a further field in a row of `Name: value`.
static NEXT_FIELD: LazyLock<Regex> = LazyLock::new(|| compile(r"^ ?[|,;] ?[A-Z][\w ]*: "));

static TIME: LazyLock<Regex> = LazyLock::new(|| compile(r"[0-9]:[0-9]{2}|[0-9]{10}"));

/// The words with which a banner describes its own logging.
static LOGGING: LazyLock<Regex> = LazyLock::new(|| compile(r"\b(?i:logs?|logging|logger|verbosity)\b"));

fn compile(pattern: &str) -> Regex {
    Regex::new(&format!("(?-u){pattern}")).expect("the pattern is valid")
}

/// Whether a level would stand where a word does, least likely first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    /// The word is about something other than its record.
    Elsewhere,
    /// Only the log's other records can show it, as for a word in a sentence or under an unknown key.
    Possible,
    /// The word is the record's level, or starts the report of a crash.
    Level,
}

/// The likeliest place of an error's mark in a record's text, which may be escaped.
pub(super) fn place_of_error(text: &[u8]) -> Place {
    likeliest_place(&ERROR, text)
}

/// The same for the name of a level below ERROR.
pub(super) fn place_of_harmless_level(text: &[u8]) -> Place {
    likeliest_place(&HARMLESS, text)
}

fn likeliest_place(marks: &Regex, text: &[u8]) -> Place {
    if !marks.is_match(text) {
        return Place::Elsewhere;
    }

    let text = reveal(text);
    let mut likeliest = Place::Elsewhere;
    for mark in marks.captures_iter(&text) {
        let word = Word::at(&text, mark.name("number").unwrap_or(mark.get_match()).range());
        let place = if mark.name("crash").is_some() { word.place_of_crash() } else { word.place() };
        likeliest = likeliest.max(place);
        if likeliest == Place::Level {
            break;
        }
    }
    likeliest
}

/// The text without colours, and with its line ends, tabs and quotes.
fn reveal(text: &[u8]) -> Cow<'_, [u8]> {
    DISGUISE.replace_all(text, |disguise: &Captures<'_>| match disguise[0] {
        [.., b'm'] => "",
        [.., b'"'] => "\"",
        [.., b't'] | [b'#', b'0', b'1', b'1'] => "\t",
        _ => "\n",
    })
}

/// A mark with the text around it.
struct Word<'a> {
    before: &'a [u8],
    text: &'a [u8],
    after: &'a [u8],
}

impl<'a> Word<'a> {
    fn at(text: &'a [u8], range: Range<usize>) -> Word<'a> {
        Word {
            before: &text[range.start.saturating_sub(REACH)..range.start],
            after: &text[range.end..text.len().min(range.end + REACH)],
            text: &text[range],
        }
    }

    fn place(&self) -> Place {
        if !self.is_whole() {
            return Place::Elsewhere;
        }

        match ASSIGNMENT.captures(self.before) {
            Some(assignment) if assignment.name("pair").is_some() => self.place_in_pair(&assignment["name"]),
            Some(assignment) if self.ends_value() => self.place_in_object(&assignment["name"]),
            _ => self.place_in_line(),
        }
    }

    /// Whether it is no part of a name or of a path, and no key.
    fn is_whole(&self) -> bool {
        let is_between_dashes =
            self.before.ends_with(b"-") && self.after.starts_with(b"-") && TIME.is_match(self.line_before());
        let joins =
            |sign: &u8| sign.is_ascii_alphanumeric() || *sign == b'_' || *sign == b'-' && !is_between_dashes;
        let is_key = self.after.starts_with(b"=") || self.after.starts_with(b"\":");
        let token = self.before.rsplit(u8::is_ascii_whitespace).next().unwrap_or_default();
        let is_in_path = token.ends_with(b"/") && token.iter().filter(|sign| **sign == b'/').count() > 1;
        !is_key
            && !is_in_path
            && !self.before.last().is_some_and(joins)
            && !self.after.first().is_some_and(joins)
    }

    fn ends_value(&self) -> bool {
        self.after.first().is_none_or(|sign| b"\"',}".contains(sign))
    }

    /// Judges `name=word`.
    fn place_in_pair(&self, name: &[u8]) -> Place {
        let has_message =
            [self.line_before(), self.line_after()].iter().any(|text| has_message_key(text, Notation::Pairs));
        if is_level_key(name) && has_message {
            return Place::Level;
        }

        // The names of variables are in capitals, and those of options and parameters follow a sign.
        let is_field = name.first().is_some_and(u8::is_ascii_lowercase) && !name.contains(&b'?');
        if is_field { Place::Possible } else { Place::Elsewhere }
    }

    /// Judges `"name": "word"`.
    fn place_in_object(&self, name: &[u8]) -> Place {
        let earlier = self.before.rsplit(|sign| *sign == b'{').next().unwrap_or_default();
        let later = self.after.split(|sign| *sign == b'}').next().unwrap_or_default();
        let is_cut = later.len() == self.after.len() && later.len() < REACH;
        let has_message = [earlier, later].iter().any(|text| has_message_key(text, Notation::Members));

        if is_level_key(name) && (has_message || is_cut) {
            Place::Level
        } else if self.is_in_capitals() || mentions_level(name) {
            Place::Possible
        } else {
            Place::Elsewhere
        }
    }

    /// Judges a word that has no key.
    fn place_in_line(&self) -> Place {
        let is_set_off = self.is_in_capitals() || self.is_cell();
        if !is_set_off || self.is_value() {
            return Place::Elsewhere;
        }

        let before = self.line_before();
        let has_time = TIME.is_match(before);
        if !self.precedes_text() {
            return self.place_at_end(has_time);
        }

        // Only a level introduces a text with a colon, whatever precedes it.
        if self.after.starts_with(b":") {
            return Place::Level;
        }

        let starts_remark = before.ends_with(b" (") && self.after.starts_with(b" ");
        let describes_logging = !has_time && LOGGING.is_match(before);
        if ends_in_prose(before) || starts_remark || describes_logging || self.is_listed() {
            Place::Possible
        } else {
            Place::Level
        }
    }

    /// Judges a line's last word. Few layouts have the level there, so it needs a record's time or a cell of its own.
    fn place_at_end(&self, has_time: bool) -> Place {
        if self.is_listed() {
            Place::Elsewhere
        } else if has_time && self.is_cell() {
            Place::Level
        } else if has_time || self.is_cell() {
            Place::Possible
        } else {
            Place::Elsewhere
        }
    }

    fn place_of_crash(&self) -> Place {
        if self.before.last().is_some_and(u8::is_ascii_alphanumeric) {
            Place::Elsewhere
        } else if self.text == b"panic: " && ends_in_prose(self.line_before()) {
            Place::Possible
        } else {
            Place::Level
        }
    }

    /// Whether it is the value of an option, a setting or a field, as in `--on ERROR` and `log level ERROR`, or counts zero.
    fn is_value(&self) -> bool {
        let before = self.line_before();
        let name = words(before).next_back().unwrap_or_default();
        // In a record's header, the previous cell is a logger, whatever its name.
        let is_next_cell = TIME.is_match(before)
            && !before.strip_suffix(b": ").unwrap_or(before.trim_ascii_end()).ends_with(name);
        let is_named = !is_next_cell && (name.starts_with(b"--") || VALUE_NAME.is_match(name));

        let is_zero = before.ends_with(b", 0 ")
            || self.after.starts_with(b":") && words(self.after).next() == Some(b"0");
        let is_field = before.ends_with(b": ") && NEXT_FIELD.is_match(self.after);
        is_named || is_zero || is_field
    }

    /// Whether it is an item of an array of strings, or its neighbour in a list is another level in the same case.
    fn is_listed(&self) -> bool {
        let before = self.line_before();
        let is_in_array =
            is_quoted(before) && before.iter().rfind(|sign| b"[]".contains(sign)) == Some(&b'[');

        let is_level = |item: &[u8]| {
            let word = item.trim_ascii().split(|sign| b"[]().".contains(sign)).find(|word| !word.is_empty());
            word.is_some_and(|word| {
                Level::parse(word).is_some()
                    && word.iter().all(u8::is_ascii_uppercase) == self.is_in_capitals()
            })
        };
        let is_separator = |sign: &u8| b",|/".contains(sign);
        let previous = before.trim_ascii_end().split_last().filter(|(sign, _)| is_separator(sign));
        let next = self.line_after().trim_ascii_start().split_first().filter(|(sign, _)| is_separator(sign));

        is_in_array
            || previous.and_then(|(_, earlier)| words(earlier).next_back()).is_some_and(is_level)
            || next.and_then(|(_, later)| later.split(is_separator).next()).is_some_and(is_level)
    }

    /// Whether its line, or its string, has more words than a remark in parentheses.
    fn precedes_text(&self) -> bool {
        let after = self.line_after();
        let ends_string = after.starts_with(b"\"") && !is_quoted(self.before);
        let is_remark =
            after.starts_with(b" (") && after.iter().position(|sign| *sign == b')') == Some(after.len() - 1);
        words(after).next().is_some() && !ends_string && !is_remark
    }

    fn is_in_capitals(&self) -> bool {
        self.text.iter().all(u8::is_ascii_uppercase)
    }

    /// Whether it fills a cell or a pair of brackets. Blanks may pad only a word in capitals.
    fn is_cell(&self) -> bool {
        let is_padding = |sign: &&u8| b"\"'".contains(sign) || **sign == b' ' && self.is_in_capitals();
        let opening = self.line_before().iter().rfind(|sign| !is_padding(sign));
        let closing = self.line_after().iter().find(|sign| !is_padding(sign));
        opening.is_some_and(|sign| SEPARATORS.contains(sign) || b"[<".contains(sign))
            && closing.is_none_or(|sign| SEPARATORS.contains(sign) || b"]>".contains(sign))
    }

    fn line_before(&self) -> &'a [u8] {
        self.before.rsplit(|sign| b"\r\n".contains(sign)).next().unwrap_or_default()
    }

    fn line_after(&self) -> &'a [u8] {
        self.after.split(|sign| b"\r\n".contains(sign)).next().unwrap_or_default()
    }
}

/// The names, numbers and options of a text.
fn words(text: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    let is_gap = |sign: &u8| sign.is_ascii() && !sign.is_ascii_alphanumeric() && !b"_-".contains(sign);
    text.split(is_gap).filter(|word| word.iter().any(|sign| !b"_-".contains(sign)))
}

/// Whether a text ends in two plain words and a blank. Few headers do, such as a host's name and a program's.
fn ends_in_prose(text: &[u8]) -> bool {
    let Some(text) = text.strip_suffix(b" ") else { return false };
    let is_plain = |word: &&[u8]| !word.is_empty() && word.iter().all(u8::is_ascii_alphabetic);
    text.rsplit(|sign| b" \"".contains(sign)).take(2).filter(is_plain).count() == 2
}

fn is_quoted(before: &[u8]) -> bool {
    before.ends_with(b"\"") || before.ends_with(b"'")
}

/// How a text writes its fields.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Notation {
    Pairs,
    Members,
}

/// Whether a text has a key under which `parse` reads a message. One of another notation belongs to an enclosing record.
fn has_message_key(text: &[u8], notation: Notation) -> bool {
    KEY.captures_iter(text).any(|key| {
        let own = if key.name("pair").is_some() { Notation::Pairs } else { Notation::Members };
        own == notation && matches!(role(&key["name"].to_ascii_lowercase()), Some(KeyRole::Message(_)))
    })
}

/// Whether `parse` reads a record's level under this key.
fn is_level_key(name: &[u8]) -> bool {
    matches!(role(name), Some(KeyRole::Level(0..3)))
}

fn mentions_level(name: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    ["level", "severity", "lvl"].iter().any(|word| memchr::memmem::find(&name, word.as_bytes()).is_some())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LEVELS: &[&str] = &[
        "~ shop ~ 7 ~ ERROR ~ a",
        "ERROR down",
        "nginx: [emerg] open() failed",
        "2026-05-01 10:00:00,123-shop-ERROR-db down",
        "10:00:00 ~ order-status ~ ERROR ~ db down",
        "worker 3 | ERROR | Error connecting to db",
        "7,shop,error,error connecting",
        "7 | INFO | ERROR: config file missing",
        "worker 3 | mcp.server.lowlevel | ERROR | db down",
        "[7] [main/ERROR]: db down",
        "03:05:00 no connection [ERROR]",
        r#"shop ~ LEVEL=ERROR MSG="db down""#,
        r#"{"data":{"level":"error","text":"db down"}}"#,
        "node-7 shop: #033[31mERROR#033[0m stored",
        "node-7 shop: \x1b[1;31mFATAL\x1b[0m stored",
        "#7 shop ERROR code=5",
        "the host says [error] no disk",
        "the host says ERROR: no disk",
        "7 app.ERROR: no disk",
        "ERROR 1045 (28000): Access denied",
        "10:00,shop,error,no disk",
        r#""10:00";"no disk";"Error""#,
        "a ? level=error msg=down",
        r#"{"msg":"output:\nERROR down"}"#,
        r#"{"text":"ERROR down"}"#,
        r#"{"data":{"level":"error","msg":"down"}}"#,
        r#"part of "{\"level\":50,"#,
        "{ level: 'error', message: 'down' }",
        "a | Traceback (most recent call last):",
        "7 panic: nil map",
        r#"{"Output":"--- FAIL: TestPay (0.1s)"}"#,
    ];

    const POSSIBLE: &[&str] = &[
        "the till says ERROR 7",
        "Retry on ERROR responses",
        "Sentry enabled (ERROR and above)",
        "Logging: ERROR and above to stderr",
        "choose [DEBUG|INFO|ERROR] or ERROR, WARN",
        "03:05:00 no connection ERROR",
        "usage: shop [--log-level {DEBUG,INFO,ERROR}] [--port PORT]",
        "Setting level to ERROR for httpx",
        "starting with level=error port=80",
        "action on panic: abort",
        r#"{"msg":"starting with level=error"}"#,
        r#"{"msg":"settings","logging":{"level":"error"}}"#,
        r#"{"msg":"settings","LOG_LEVEL":"ERROR"}"#,
        r#"{"kind":"ERROR","text":"down"}"#,
        r#"{"msg":"settings","notify":["error","timeout"]}"#,
    ];

    const ELSEWHERE: &[&str] = &[
        "LOG_LEVEL=ERROR",
        "FASTMCP_LOG_LEVEL=ERROR PORT=8000",
        "RUST_LOG=error",
        "Alert threshold: ERROR (default), sink: slack",
        "Tests: 12 passed, 0 FAILED, 0 ERROR in 3s",
        "10:00:00 using log level ERROR for httpx",
        "sending the header X-ERROR-CODE too",
        "  LOG_LEVEL: ERROR",
        "| LOG_LEVEL | ERROR | default |",
        "Using log level ERROR for httpx",
        "Log level set to ERROR",
        "Status: ERROR after 3 tries",
        "upstream: ERROR (retrying)",
        "19:46:31 [RESPONSE] Method: a | Result: ERROR | Duration: 1ms",
        "done: WARN=0 ERROR=0, GET /a/ERROR/b, npm ci --loglevel=error",
        "PASS: 9 ERROR: 0 SKIP: 1",
        "GET /logs?level=error 200",
        "run --on-failure ERROR --port 80",
        "choose [DEBUG|INFO|ERROR]",
        "ERROR_REPORTING is on, no error so far",
        r#"{"msg":"logging enabled","levels":["info","error"]}"#,
        r#"{"msg":"state: ERROR","status":"error","error":null}"#,
    ];

    #[test]
    fn an_error_counts_only_where_a_level_would_stand() {
        for (texts, expected) in
            [(LEVELS, Place::Level), (POSSIBLE, Place::Possible), (ELSEWHERE, Place::Elsewhere)]
        {
            for text in texts {
                assert_eq!(place_of_error(text.as_bytes()), expected, "{text}");

                let escaped = serde_json::to_string(text).unwrap();
                assert_eq!(place_of_error(&escaped.as_bytes()[1..escaped.len() - 1]), expected, "{escaped}");
            }
        }
    }

    proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn no_other_line_of_a_record_hides_an_error(
            others in prop::collection::vec(prop::sample::select(ELSEWHERE), 0..4),
            noise in r#"[ -~]{0,30}"#,
            header in r"([0-9]{1,4}|\[[a-k]{1,6}\]|[~|*>]|[a-k]{1,6}:)( [0-9:.]{1,8})?",
        ) {
            let text = format!("{}\n{noise}\n{header} ERROR no disk\n{noise}", others.join("\n"));
            prop_assert_eq!(place_of_error(text.as_bytes()), Place::Level);
        }
    }
}
