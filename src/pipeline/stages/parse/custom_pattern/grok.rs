//! Translates a grok pattern, whose regular expressions have Ruby's syntax, for `fancy-regex`.
//!
//! As in Logstash, a pattern may match anywhere, `^` and `$` match at each line, and `.` also matches a line end.

use std::collections::BTreeMap;

use fancy_regex::{BytesMode, RegexBuilder};

use super::grok_library::Edition;
use super::{Alternative, GroupSearch, GroupTarget, PatternError, TYPES, parse_type_or_unit, target};
use crate::base::config::suggest;

/// Limits of an expansion, which can double with each definition.
const MAX_BYTES: usize = 256 << 10;
const MAX_DEPTH: usize = 32;

/// The standard patterns for firewalls exceed the default size of an automaton.
const MAX_AUTOMATON_BYTES: usize = 64 << 20;

/// The starts of atomic groups and look-around.
const SPECIAL_GROUPS: [&str; 5] = ["(?>", "(?=", "(?!", "(?<=", "(?<!"];

/// In Ruby, these reach beyond ASCII.
const POSIX_CLASSES: [(&str, &str); 7] = [
    ("[:alpha:]", r"[\p{Alphabetic}]"),
    ("[:alnum:]", r"[\p{Alphabetic}\d]"),
    ("[:upper:]", r"[\p{Uppercase}]"),
    ("[:lower:]", r"[\p{Lowercase}]"),
    ("[:word:]", r"[\w]"),
    ("[:graph:]", r"[^\s\p{Cc}]"),
    ("[:print:]", r"[^\p{Cc}]"),
];

/// A pattern's text so far, in the syntax of `fancy-regex`.
struct Expansion<'a> {
    definitions: &'a BTreeMap<String, String>,
    edition: Edition,
    regex: String,
    targets: Vec<(usize, GroupTarget)>,
    /// The definitions that are being expanded.
    path: Vec<&'a str>,
    /// The number of open brackets.
    class_depth: usize,
}

/// A compiled pattern.
#[derive(Debug)]
pub(super) struct CompiledGrok {
    /// The pattern in the first edition that defines all its names.
    pub(super) first: Alternative,
    /// The pattern in the extended edition, if that differs.
    pub(super) fallback: Option<Alternative>,
}

/// Compiles a pattern. The user's `definitions` take precedence over the standard ones.
pub(super) fn compile(
    pattern: &str,
    definitions: &BTreeMap<String, String>,
) -> Result<CompiledGrok, PatternError> {
    let extended = Expansion::new(pattern, definitions, Edition::Extended);
    let Ok(base) = Expansion::new(pattern, definitions, Edition::Base) else {
        return Ok(CompiledGrok { first: extended?.compile(pattern)?, fallback: None });
    };

    // A pattern stays valid if only its extended form exceeds a limit.
    let fallback = match extended {
        Ok(extended) if extended.regex != base.regex => extended.compile(pattern).ok(),
        _ => None,
    };
    Ok(CompiledGrok { first: base.compile(pattern)?, fallback })
}

/// An error about the text with which the unread part starts.
fn error(text: &str, message: impl Into<String>, help: &str) -> PatternError {
    PatternError { part: 0..text.len(), message: message.into(), help: help.to_owned() }
}

/// An error's text without its position, which is one in the expansion.
fn describe(error: &fancy_regex::Error) -> String {
    match error {
        fancy_regex::Error::ParseError(_, cause) => cause.to_string(),
        other => other.to_string(),
    }
}

impl<'a> Expansion<'a> {
    fn new(
        pattern: &'a str,
        definitions: &'a BTreeMap<String, String>,
        edition: Edition,
    ) -> Result<Self, PatternError> {
        let mut expansion = Expansion {
            definitions,
            edition,
            regex: "(?sm)".to_owned(),
            targets: Vec::new(),
            path: Vec::new(),
            class_depth: 0,
        };
        expansion.add(pattern)?;
        Ok(expansion)
    }

    fn compile(self, pattern: &str) -> Result<Alternative, PatternError> {
        let regex = RegexBuilder::new(&self.regex)
            .oniguruma_mode(true)
            .bytes_mode(BytesMode::UnicodeBytes)
            .delegate_size_limit(MAX_AUTOMATON_BYTES)
            // A search without look-around rules out most records first, which spares them the backtracking.
            .seek(true)
            .build()
            .map_err(|cause| {
                error(pattern, describe(&cause), "write a backslash before a literal bracket or sign")
            })?;
        if regex.captures_len() != self.targets.len() + 1 {
            return Err(error(pattern, "a group has an unknown form", "write (?<name>…)"));
        }
        Ok(Alternative { search: GroupSearch::Grok(Box::new(regex)), groups: self.targets })
    }

    fn add(&mut self, pattern: &'a str) -> Result<(), PatternError> {
        let mut at = 0;
        while at < pattern.len() {
            let length = self.add_token(&pattern[at..]);
            at += length.map_err(|error| PatternError { part: at..at + error.part.len(), ..error })?;
        }
        Ok(())
    }

    /// Translates the start of a text, and returns its length.
    fn add_token(&mut self, text: &'a str) -> Result<usize, PatternError> {
        let first = &text[..text.ceil_char_boundary(1)];
        let in_class = self.class_depth > 0;
        let (translated, length) = match first {
            "%" if text.starts_with("%{") => return self.add_reference(text),
            "\\" => return self.add_escape(text),
            "[" if in_class
                && let Some((name, class)) =
                    POSIX_CLASSES.iter().find(|(name, _)| text.starts_with(name)) =>
            {
                (*class, name.len())
            }
            "[" => {
                self.class_depth += 1;
                let opening =
                    ["[^]", "[]"].into_iter().find(|start| text.starts_with(start)).unwrap_or(first);
                (opening, opening.len())
            }
            "]" if in_class => {
                self.class_depth -= 1;
                (first, 1)
            }
            "~" => (r"\~", 1),
            "-" if in_class && self.cannot_start_range() => (r"\-", 1),
            _ if in_class => (first, first.len()),
            "(" => return self.add_group(text),
            _ => (first, first.len()),
        };
        self.regex.push_str(translated);
        Ok(length)
    }

    fn cannot_start_range(&self) -> bool {
        match self.regex.as_bytes() {
            [.., b'\\', letter] => b"wdsWDS".contains(letter),
            other => other.ends_with(b"-"),
        }
    }

    fn add_escape(&mut self, text: &str) -> Result<usize, PatternError> {
        let escape = match text.as_bytes() {
            [_, b'p' | b'P' | b'x' | b'u', b'{', ..] => text.split_inclusive('}').next().unwrap_or(text),
            _ => &text[..text.ceil_char_boundary(2)],
        };
        match &escape[1..] {
            // Only the groups of fields have numbers here.
            "1" | "2" | "3" | "4" | "5" | "6" | "7" | "8" | "9" | "k" | "g" => {
                return Err(error(escape, "back references are not supported", "repeat the group's pattern"));
            }
            // Look-around stays out of the first search, whose automaton cannot decide a word's boundary beyond ASCII.
            "b" if self.class_depth == 0 => self.regex.push_str(r"(?!\B)"),
            "B" if self.class_depth == 0 => self.regex.push_str(r"(?!\b)"),
            _ => self.regex.push_str(escape),
        }
        Ok(escape.len())
    }

    fn add_group(&mut self, text: &str) -> Result<usize, PatternError> {
        if let Some(opening) = SPECIAL_GROUPS.into_iter().find(|opening| text.starts_with(opening)) {
            self.regex.push_str(opening);
            return Ok(opening.len());
        }
        if let Some((field, rest)) =
            text.strip_prefix("(?<").or(text.strip_prefix("(?P<")).and_then(|rest| rest.split_once('>'))
        {
            let opening = &text[..text.len() - rest.len()];
            return self.open_field(field, opening).map(|()| opening.len());
        }
        if !text.starts_with("(?") {
            self.regex.push_str("(?:");
            return Ok(1);
        }

        // Ruby's flag `m` concerns the dot.
        let flags = text.split_inclusive([':', ')']).next().unwrap_or(text);
        self.regex.push_str(&flags.replace('m', if flags.contains('s') { "" } else { "s" }));
        Ok(flags.len())
    }

    /// Expands `%{NAME}`, `%{NAME:field}` or `%{NAME:field:type}`.
    fn add_reference(&mut self, text: &'a str) -> Result<usize, PatternError> {
        let end = text
            .find('}')
            .ok_or_else(|| error(text, "this reference is not closed", "write %{NAME:field}"))?;
        let reference = &text[..=end];
        let (name, field) = text[2..end].split_once(':').unwrap_or((&text[2..end], ""));
        let definition = self.definition(name, reference)?;
        if self.path.contains(&name) {
            return Err(error(
                reference,
                format!("`{name}` refers to itself"),
                "give the new definition another name",
            ));
        }
        if self.path.len() == MAX_DEPTH || self.regex.len() > MAX_BYTES {
            return Err(error(reference, "the pattern is too large", "split it into a list of patterns"));
        }
        if self.class_depth > 0 {
            return Err(error(
                reference,
                "this reference is inside a character class",
                r"write \[ and \] for literal brackets",
            ));
        }

        match field {
            "" => self.regex.push_str("(?:"),
            _ => self.open_field(field, reference)?,
        }
        self.path.push(name);
        self.add(definition).map_err(|inner| PatternError { part: 0..reference.len(), ..inner })?;
        self.path.pop();
        self.regex.push(')');
        Ok(reference.len())
    }

    fn definition(&self, name: &str, reference: &str) -> Result<&'a str, PatternError> {
        let own = self.definitions.iter().map(|(name, text)| (name.as_str(), text.as_str()));
        let all = own.chain(self.edition.definitions().iter().map(|(name, text)| (*name, text.as_str())));
        let found = all.clone().find(|(known, _)| *known == name);
        found.map(|(_, text)| text).ok_or_else(|| {
            let near = suggest::near_miss(name, all.map(|(known, _)| known));
            let help = near.map_or("define it in `grok_definitions`".to_owned(), |near| {
                format!("did you mean `{near}`?")
            });
            error(reference, format!("unknown grok pattern `{name}`"), &help)
        })
    }

    /// Opens the group of `name`, `name:type` or `[outer][inner]:type`.
    fn open_field(&mut self, field: &str, written: &str) -> Result<(), PatternError> {
        let (name, ty) = field.split_once(':').unwrap_or((field, "text"));
        let name = name.trim_start_matches('[').replace('[', ".").replace(']', "");
        if name.is_empty() {
            return Err(error(written, "the field has no name", "write %{NAME:field:type}"));
        }

        // The names in Elasticsearch's and Vector's patterns.
        let usual = match ty {
            "long" | "integer" => "int",
            "double" => "float",
            "boolean" => "bool",
            "string" => "text",
            other => other,
        };
        let reader = parse_type_or_unit(usual).ok_or_else(|| {
            error(written, format!("unknown type '{ty}'"), &format!("write one of {TYPES}"))
        })?;
        let group = self.targets.len() + 1;
        self.targets.push((group, target(if name == "@timestamp" { "timestamp" } else { &name }, reader)));
        self.regex.push('(');
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Exhausted, Groups};
    use super::*;

    /// The text of the first field.
    fn find<'t>(pattern: &str, text: &'t str) -> Result<Option<&'t str>, Exhausted> {
        let compiled = compile(pattern, &BTreeMap::new()).unwrap().first;
        let mut groups = Groups::default();
        let is_found = compiled.search.find(text.as_bytes(), &mut groups)?;
        Ok(groups.get(compiled.groups[0].0).filter(|_| is_found).map(|part| &text[part]))
    }

    #[test]
    fn every_standard_pattern_compiles() {
        let failures = Edition::Extended
            .definitions()
            .iter()
            .filter_map(|(name, text)| Some((*name, compile(text, &BTreeMap::new()).err()?.message)));
        assert_eq!(Vec::from_iter(failures), []);
    }

    #[test]
    fn the_syntax_is_rubys() {
        for (pattern, text, expected) in [
            (".*%{IP:a}", "from 192.0.2.254:80", Some("192.0.2.254")),
            ("%{IP:a} ", "at 2001:db8::1 now", Some("2001:db8::1")),
            ("%{IPV4:a}", "1.2.3.456", None),
            ("(?<a>[[:alpha:]-]+)", "1 grün-blau", Some("grün-blau")),
            ("%{IP:a}:%{NUMBER}", "::ffff:192.0.2.1:35606", Some("::ffff:192.0.2.1")),
            ("%{IP:a}", "from 64:ff9b::192.0.2.15.", Some("64:ff9b::192.0.2.15")),
            ("%{IP:a}", "from fe80::1%eth0 port 22", Some("fe80::1%eth0")),
            (r"(?<a>[\--9]+)", "-.5", Some("-.5")),
            (".*%{NUMBER:a}ms", "took -12.5ms", Some("-12.5")),
            ("%{QS:a}", r#"said \"no "a \"b\"" c"#, Some(r#""a \"b\"""#)),
            (r"(?<a>(?>a+)a)", "aaa", None),
            (r"(?<=é|id=)(?<a>\h{,3})(?=;)", "id=1f, é2f;", Some("2f")),
            (r"{\<(?<a>[\w-.]+)\>}\Z", "{<a-b.c>}", Some("a-b.c")),
            ("^b%{GREEDYDATA:a}", "a\nbc\nd", Some("c\nd")),
            ("(?-m)b(?<a>.*)", "bc\nd", Some("c")),
            ("(?<a>(a*)*b)", "aab", Some("aab")),
            ("(?<a>a++a)", "aaa", None),
            (r"(?<a>[\h]+\e\é\H)", "x1f\x1béx", Some("1f\x1béx")),
        ] {
            assert_eq!(find(pattern, text), Ok(expected), "{pattern}");
        }
    }

    #[test]
    fn an_exponential_search_ends() {
        let text = "a".repeat(5000) + " ab";
        assert_eq!(find("(?<x>(a+)+b)", &text), Ok(Some("ab")));
        assert_eq!(find("(?<x>(a+)+(?>b))", &text), Ok(Some("ab")));
        assert_eq!(find("(?<x>(a+)+(?>c))", &text), Ok(None));
        assert_eq!(find("(?<x>(a+)+(?=c))", &text), Err(Exhausted));
    }

    #[test]
    fn wildcards_in_a_row_match_a_long_record() {
        let text = format!("a b c took 5ms{}", " and more".repeat(10_000));
        assert_eq!(find("%{GREEDYDATA:a} %{DATA} %{GREEDYDATA} took %{INT}ms", &text), Ok(Some("a")));
        assert_eq!(find("%{DATA:a} %{DATA} %{GREEDYDATA} took %{NUMBER}ms", &text), Ok(Some("a")));
    }

    #[test]
    fn errors_have_locations() {
        let definitions = BTreeMap::from([("LOOP".to_owned(), "a%{LOOP}".to_owned())]);
        for (pattern, part, word) in [
            ("a %{WROD:b}", 2..11, "unknown grok"),
            ("a %{LOOP}", 2..9, "itself"),
            ("%{INT:a:big}", 0..12, "unknown type"),
            ("[%{INT:a}]", 1..9, "character class"),
            ("(?'a'b)", 0..7, "unknown form"),
            (r"(a)\1", 3..5, "back references"),
        ] {
            let error = compile(pattern, &definitions).unwrap_err();
            assert!(error.part == part && error.message.contains(word), "{error:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn an_error_points_into_any_pattern(pattern in r"(%\{|INT|\(\?|[\\(){}\[\]<>:=!,+é1m-]){0,9}") {
            if let Err(error) = compile(&pattern, &BTreeMap::new()) {
                assert!(pattern.get(error.part).is_some());
            }
        }
    }
}
