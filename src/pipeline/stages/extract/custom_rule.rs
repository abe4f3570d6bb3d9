//! Rules: the declarative description of a line about a call, in a pipeline, a rules file or the built-in catalog.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use regex::bytes::Regex;
use schemars::JsonSchema;
use serde::Deserialize;

use super::duration::DurationUnit;
use super::observation::{
    CallFormat, CallPhase, Direction, ErrorReporter, Observation, Observations, Wording,
};
use super::record::RecordView;
use super::rule_pattern::{CallDetail, CapturedDetails, PatternError, RulePattern};
use crate::base::config::{Diags, Settings};
use crate::base::event::{ErrorClass, Value};
use crate::base::lexer::encoding::searchable;
use crate::base::text::template::write_value;
use crate::pipeline::skipping::{RequiredLiterals, Requirement};

/// A rule finds tool calls in custom log lines by a `phrase` or a `regex`, and by `fields`. Placeholders such as `{tool}`
/// and named groups such as `(?<tool>\w+)` capture the details:
///
/// - `tool`: the tool's name.
/// - `duration`: how long the call took. `duration:ms` reads a number as milliseconds (units: `ns us ms s m h`).
///   Without a unit in the name, the text must include one (`1.2s`).
/// - `error`: the error text. If it is not empty, the call failed. `error:named` also takes the tool's name from the
///   text, and `error:traceback` reads only its last line.
/// - `outcome`: a status word, such as `error`, `failed`, or `true` in `isError={outcome:error}`.
/// - `id`: the request id, used to match a start with its end. Without it, they are matched by name and order.
///
/// A line that matches a rule is not checked against further rules or formats.
#[derive(Deserialize, JsonSchema, Debug, Clone, Default)]
#[serde(deny_unknown_fields)]
pub struct RuleSettings {
    /// The start of the message, such as `Ran {tool} in {duration}`; it may follow a log header. `{*}` skips text.
    pub phrase: Option<String>,
    /// A regular expression instead of a phrase. It is tried on the message first, then on the whole line.
    pub regex: Option<String>,
    /// Patterns for whole field values, such as `{ type: call, target.name: "{tool}" }`. A field whose name ends in `?`
    /// may be missing. `level`, `logger` and `line` (the whole line) exist too.
    #[serde(default)]
    pub fields: BTreeMap<String, String>,
    /// The meaning of a matching line. Default: `end` if the rule has a duration, an error or an outcome, else `call`.
    pub kind: Option<RuleKind>,
    /// The outcome of every matching line: `ok`, or a value of `tool.error` such as `tool` or `timeout`. A captured
    /// error text decides the value instead.
    pub outcome: Option<String>,
    /// The rank of these lines, if other lines of the same log report the same calls. Default: `rule`.
    pub notation: Option<RuleNotation>,
}

/// The rank of a rule's lines, highest first.
#[derive(Deserialize, JsonSchema, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum RuleNotation {
    /// Above all other lines.
    Rule,
    /// Like JSON-RPC messages: an end counts only with a start of the same `id`, and their times give the duration.
    Rpc,
    /// Like a structured record that names the tool.
    Record,
    /// Like a gateway's line, which is less exact than the server's.
    Gateway,
    /// Like a sentence in a tool's handler.
    Handler,
    /// A line about a failure, in a log that shows only some failures.
    Error,
    /// A line that shows only that a call arrived.
    Bare,
}

/// The meaning of a matching line.
#[derive(Deserialize, JsonSchema, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum RuleKind {
    /// A call, counted immediately.
    Call,
    /// The start of a call, counted when it ends or after 30 s.
    Start,
    /// The end of a call. Counts as a separate call if no `start` precedes it.
    End,
    /// A failure. Counts an error but not a call.
    Error,
    /// A duration only.
    Duration,
    /// The server has ended: its open calls are lost. With an error, the line gets the level ERROR.
    Exit,
    /// Nothing: the line repeats another one.
    Ignore,
}

/// A compiled rule.
#[derive(Clone, Debug)]
pub struct ExtractRule {
    phrase: Option<RulePattern>,
    /// The regular expression, and the meaning of its groups by index.
    regex: Option<(Regex, Vec<(usize, CallDetail)>)>,
    fields: Vec<FieldPattern>,
    format: CallFormat,
    /// `None` for [`RuleKind::Ignore`].
    phase: Option<CallPhase>,
    /// Whether a line without an error reports success.
    has_outcome: bool,
    /// The error class of every line.
    failure: Option<ErrorClass>,
    /// Literals of which every matching line contains one.
    pub required_literals: Option<RequiredLiterals>,
    /// Whether the warning about an invalid duration was logged.
    warned: Arc<AtomicBool>,
}

#[derive(Clone, Debug)]
struct FieldPattern {
    name: String,
    is_optional: bool,
    pattern: RulePattern,
}

/// A mistake in a rule.
#[derive(Debug)]
pub struct RuleError {
    /// The keys that lead from the rule to the setting.
    pub keys: Vec<String>,
    /// The byte range in the setting's text, the message and the hint.
    pub cause: PatternError,
}

impl RuleError {
    fn new(keys: &[&str], cause: PatternError) -> RuleError {
        RuleError { keys: keys.iter().map(|key| (*key).to_owned()).collect(), cause }
    }

    /// A mistake in a setting as a whole.
    fn whole(keys: &[&str], message: &str, help: &str) -> RuleError {
        RuleError::new(keys, (0..usize::MAX, message.to_owned(), Some(help.to_owned())))
    }
}

/// Compiles the list of rules at `path`, and reports the invalid ones.
pub fn compile_rules(
    rules: &[RuleSettings],
    settings: &Settings<'_>,
    path: &[&str],
    diags: &mut Diags,
) -> Vec<ExtractRule> {
    let mut compiled = Vec::new();
    for (at, rule) in rules.iter().enumerate() {
        match ExtractRule::new(rule) {
            Ok(rule) => compiled.push(rule),
            Err(RuleError { keys, cause: (part, message, help) }) => {
                let at = at.to_string();
                let mut path = [path, &[&at]].concat();
                path.extend(keys.iter().map(String::as_str));
                diags.error(settings.range_in(&path, part), message, "in this rule", help);
            }
        }
    }
    compiled
}

impl ExtractRule {
    /// Compiles a rule.
    pub fn new(settings: &RuleSettings) -> Result<ExtractRule, RuleError> {
        let phrase = settings.phrase.as_deref().map(RulePattern::parse).transpose();
        let phrase = phrase.map_err(|cause| RuleError::new(&["phrase"], cause))?;
        let regex = settings.regex.as_deref().map(compile_regex).transpose();
        let regex = regex.map_err(|cause| RuleError::new(&["regex"], cause))?;
        let mut fields = Vec::new();
        for (key, text) in &settings.fields {
            let pattern =
                RulePattern::parse(text).map_err(|cause| RuleError::new(&["fields", key], cause))?;
            let name = key.strip_suffix('?').unwrap_or(key).to_owned();
            fields.push(FieldPattern { is_optional: name != *key, name, pattern });
        }
        let required = || fields.iter().filter(|field| !field.is_optional);
        match (&phrase, &regex) {
            (Some(_), Some(_)) => {
                return Err(RuleError::whole(
                    &["regex"],
                    "a rule has both `phrase` and `regex`",
                    "remove one",
                ));
            }
            (Some(phrase), None) if !phrase.starts_with_text() => {
                let help = "start with the line's first word, or use `regex`";
                return Err(RuleError::whole(&["phrase"], "a phrase must start with text", help));
            }
            (None, None) if required().next().is_none() => {
                let help = "add `phrase`, `regex` or a required field in `fields`";
                return Err(RuleError::whole(&[], "this rule matches every line", help));
            }
            _ => {}
        }
        let outcome = settings.outcome.as_deref();
        let failure = outcome.and_then(|word| ErrorClass::parse(word.as_bytes()));
        if let Some(word) = outcome.filter(|word| *word != "ok" && failure.is_none()) {
            let help = format!("write ok, {}", ErrorClass::ALL.map(ErrorClass::as_str).join(", "));
            return Err(RuleError::whole(&["outcome"], &format!("unknown outcome `{word}`"), &help));
        }

        let patterns = phrase.iter().chain(fields.iter().map(|field| &field.pattern));
        let mut details: Vec<CallDetail> = patterns.flat_map(RulePattern::details).collect();
        details.extend(regex.iter().flat_map(|(_, groups)| groups).map(|(_, detail)| *detail));
        let has_duration = details.iter().any(|detail| matches!(detail, CallDetail::Duration(_)));
        let has_outcome = outcome.is_some()
            || details.iter().any(|detail| detail.is_error() || matches!(detail, CallDetail::Outcome(_)));
        let phase = match settings.kind {
            Some(RuleKind::Call) => Some(CallPhase::Call),
            Some(RuleKind::Start) => Some(CallPhase::Start),
            Some(RuleKind::End) => Some(CallPhase::End),
            Some(RuleKind::Error) => Some(CallPhase::Error),
            Some(RuleKind::Duration) if has_duration => Some(CallPhase::Duration),
            Some(RuleKind::Duration) => {
                let message = "a rule of kind `duration` has no group `duration`";
                let help = "add a named group: (?<duration:ms>\\d+), or the placeholder {duration:ms}";
                return Err(RuleError::whole(&["regex"], message, help));
            }
            Some(RuleKind::Exit) => Some(CallPhase::Exit),
            Some(RuleKind::Ignore) => None,
            None if has_duration || has_outcome => Some(CallPhase::End),
            None => Some(CallPhase::Call),
        };
        let format = match settings.notation {
            None | Some(RuleNotation::Rule) => CallFormat::Rule,
            Some(RuleNotation::Rpc) if details.iter().any(|detail| matches!(detail, CallDetail::Id)) => {
                CallFormat::Rpc
            }
            Some(RuleNotation::Rpc) => {
                return Err(RuleError::whole(
                    &["notation"],
                    "the notation `rpc` needs a request id",
                    "add the placeholder {id}",
                ));
            }
            Some(RuleNotation::Record) => CallFormat::Record,
            Some(RuleNotation::Gateway) => CallFormat::Gateway,
            Some(RuleNotation::Handler) => CallFormat::Handler,
            Some(RuleNotation::Bare) => CallFormat::Bare,
            Some(RuleNotation::Error) if phase == Some(CallPhase::Error) => CallFormat::Error,
            Some(RuleNotation::Error) => {
                let message = "the notation `error` is for failures only";
                return Err(RuleError::whole(&["notation"], message, "add `kind: error`"));
            }
        };

        // A level has many spellings.
        let values = required().filter(|field| field.name != "level").map(|field| &field.pattern);
        let literals = phrase.iter().chain(values).flat_map(RulePattern::literals);
        let literals = literals.chain(
            regex.as_ref().and_then(|(regex, _)| Requirement::of_pattern(regex.as_str()).to_literals().ok()),
        );
        let required_literals = literals.max_by_key(|one| one.texts.iter().map(|text| text.len()).min());
        let warned = Arc::default();
        Ok(ExtractRule {
            phrase,
            regex,
            fields,
            format,
            phase,
            has_outcome,
            failure,
            required_literals,
            warned,
        })
    }

    /// Tries the rule on a record, and returns any error text if it matched. `line` is the whole line without escapes for a
    /// regular expression; it is empty if it equals the message.
    pub fn try_match(
        &self,
        record: &RecordView<'_>,
        line: &[u8],
        found: &mut Observations<'_>,
    ) -> Option<Vec<u8>> {
        let mut captured = CapturedDetails::default();
        if self.phrase.as_ref().is_some_and(|phrase| !phrase.match_phrase(record.text, &mut captured)) {
            return None;
        }
        let matched = self.match_regex(record.text, line, &mut captured)?;
        if !self.fields.iter().all(|field| field.matches(record, &mut captured)) {
            return None;
        }
        let Some(phase) = self.phase else { return Some(Vec::new()) };
        let error = captured.error.or(captured.failed).or(self.failure);
        let error = error.or_else(|| (phase == CallPhase::Error).then(|| ErrorClass::from_text(matched)));
        let mut seen = match error {
            Some(class) if self.format == CallFormat::Error => {
                Observation::failure(ErrorReporter::Gateway, class)
            }
            _ => Observation { error, has_outcome: self.has_outcome, ..Observation::new(self.format, phase) },
        };
        if self.format == CallFormat::Rpc {
            let direction = if phase == CallPhase::End { Direction::Outbound } else { Direction::Inbound };
            seen.wording = Wording::Message(0, direction);
        }
        found.add(Observation { id: captured.id, ..seen }.with_duration(captured.duration), &captured.tool);
        Some(captured.error_text)
    }

    /// Returns the text that the regular expression matches, or the message if the rule has none.
    fn match_regex<'a>(
        &self,
        message: &'a [u8],
        line: &'a [u8],
        captured: &mut CapturedDetails,
    ) -> Option<&'a [u8]> {
        let Some((regex, groups)) = &self.regex else { return Some(message) };
        let whole = if line.is_empty() || regex.is_match(&searchable(message)) { message } else { line };
        let searched = searchable(whole);
        let captures = regex.captures(&searched)?;
        for (at, detail) in groups {
            let Some(text) = captures.get(*at).map(|group| &whole[group.range()]) else { continue };
            captured.set(*detail, text);
            if let CallDetail::Duration(unit) = detail
                && captured.duration.is_none()
                && !text.is_empty()
                && !self.warned.swap(true, Ordering::Relaxed)
            {
                warn_invalid_duration(regex, text, *unit);
            }
        }
        captures.get(0).map(|all| &whole[all.range()])
    }
}

impl FieldPattern {
    fn matches(&self, record: &RecordView<'_>, captured: &mut CapturedDetails) -> bool {
        let value = match self.name.as_str() {
            "level" => record.row.level.map_or(Value::Missing, Value::Level),
            "logger" => Value::Text(record.logger),
            "line" => Value::Text(record.raw()),
            name => record.field(&[name.as_bytes()]),
        };
        let text: Cow<'_, [u8]> = match value {
            Value::Missing | Value::Text(b"") | Value::Escaped(b"") | Value::Json(b"null") => {
                return self.is_optional;
            }
            Value::Text(text) | Value::Json(text) => text.into(),
            Value::Time(number) => number.to_string().into_bytes().into(),
            Value::Float(number) => number.to_string().into_bytes().into(),
            Value::Duration(nanos) => format!("{nanos}ns").into_bytes().into(),
            other => {
                let mut text = Vec::new();
                write_value(other, &mut text);
                text.into()
            }
        };
        self.pattern.match_value(&text, captured)
    }
}

/// Compiles a regular expression, and returns it with the meaning of its named groups.
fn compile_regex(text: &str) -> Result<(Regex, Vec<(usize, CallDetail)>), PatternError> {
    let (pattern, names) = split_groups(text)?;
    let regex = Regex::new(&pattern).map_err(|error| {
        let (message, help) = crate::base::config::diagnostic::regex_error(&error);
        (0..text.len(), message, help)
    })?;
    let indices = regex.capture_names().enumerate().filter_map(|(at, name)| name.map(|_| at));
    let groups = indices.zip(names).map(|(at, name)| Ok((at, CallDetail::parse(&text[name.clone()], name)?)));
    let groups = groups.collect::<Result<_, PatternError>>()?;
    Ok((regex, groups))
}

/// Warns that a captured value is not a duration. Called once per rule.
fn warn_invalid_duration(regex: &Regex, text: &[u8], unit: Option<DurationUnit>) {
    let text = String::from_utf8_lossy(&text[..text.len().min(60)]);
    let help = match text.trim().parse::<f64>() {
        Ok(_) if unit.is_none() => "a number needs a unit: write (?<duration:ms>…) in the rule",
        _ => "write a group that matches only the number and its unit",
    };
    tracing::warn!(rule = %regex, "`{text}` is not a duration, so such calls are not timed: {help}");
}

/// Strips the types from named groups. Returns the plain expression, and the range of each group's name and type.
fn split_groups(text: &str) -> Result<(String, Vec<Range<usize>>), PatternError> {
    let bytes = text.as_bytes();
    let mut pattern = String::with_capacity(text.len());
    let mut groups = Vec::new();
    let (mut at, mut done, mut in_class) = (0, 0, false);
    while at < bytes.len() {
        match bytes[at] {
            b'\\' => at += 1,
            b'[' => in_class = true,
            b']' => in_class = false,
            b'(' if !in_class => {
                let rest = &text[at..];
                let open = if rest.starts_with("(?P<") { 4 } else { 3 };
                let named = open == 4
                    || rest.starts_with("(?<") && !rest.starts_with("(?<=") && !rest.starts_with("(?<!");
                if named {
                    let start = at + open;
                    let Some(end) = text[start..].find('>').map(|end| start + end) else {
                        return Err((
                            at..text.len(),
                            "a group's name is not closed".into(),
                            Some("write (?<tool>…)".into()),
                        ));
                    };
                    let name_end = text[start..end].find(':').map_or(end, |colon| start + colon);
                    pattern.push_str(&text[done..name_end]);
                    done = end;
                    groups.push(start..end);
                    at = end;
                }
            }
            _ => {}
        }
        at += 1;
    }
    pattern.push_str(&text[done.min(text.len())..]);
    Ok((pattern, groups))
}
