//! The functions that Prometheus adds to Go templates.

use chrono::DateTime;
use gotmpl::{Result, Template, TemplateError as GoError, Value};
use regex::{Regex, RegexBuilder};

/// The internal function that turns a missing value into `""` and refuses an oversized one. Without it, each
/// `$x = print $x $x` could double the memory in use.
pub const GUARD: &str = "guard";

/// The start of the message for an invalid pattern.
pub const INVALID_REGEX: &str = "invalid or oversized regular expression";

const MAX_VALUE_BYTES: usize = 4 * super::MAX_BYTES;
const MAX_REGEX_BYTES: usize = 1 << 20;

const BUILT_IN: &[&str] = &[
    "and", "or", "not", "eq", "ne", "lt", "le", "gt", "ge", "len", "index", "slice", "print", "printf",
    "println", "html", "js", "urlquery",
];

type TemplateFunction = fn(&[Value]) -> Result<Value>;

/// Each name with its number of arguments.
const FUNCTIONS: &[(&str, usize, TemplateFunction)] = &[
    ("humanize", 1, |args| format_number(&args[0], humanize)),
    ("humanize1024", 1, |args| format_number(&args[0], humanize_1024)),
    ("humanizeDuration", 1, |args| format_number(&args[0], humanize_duration)),
    ("humanizePercentage", 1, |args| string(four_digits(number(&args[0])? * 100.0) + "%")),
    ("humanizeTimestamp", 1, |args| format_number(&args[0], humanize_timestamp)),
    ("title", 1, |args| string(title(text(&args[0])?))),
    ("toLower", 1, |args| string(text(&args[0])?.to_lowercase())),
    ("toUpper", 1, |args| string(text(&args[0])?.to_uppercase())),
    ("match", 2, |args| Ok(Value::Bool(regex(&args[0])?.is_match(text(&args[1])?)))),
    ("reReplaceAll", 3, |args| replace_all(&regex(&args[0])?, text(&args[1])?, text(&args[2])?)),
];

/// The functions that a template may call.
pub fn names<'a>() -> impl Iterator<Item = &'a str> + Clone {
    FUNCTIONS.iter().map(|entry| entry.0).chain(BUILT_IN.iter().copied())
}

pub fn register(mut template: Template) -> Template {
    for &(name, expected, function) in FUNCTIONS {
        template = template.func(name, move |args| match args.len() {
            got if got == expected => function(args),
            got => Err(GoError::ArgCount { name: name.to_owned(), expected, got }),
        });
    }
    template.func(GUARD, |args| match args.first() {
        None | Some(Value::Nil) => string(String::new()),
        Some(Value::String(text)) if text.len() > MAX_VALUE_BYTES => Err(oversized()),
        Some(value) => Ok(value.clone()),
    })
}

fn oversized() -> GoError {
    GoError::Exec(format!("a value exceeds {MAX_VALUE_BYTES} bytes"))
}

fn string(text: String) -> Result<Value> {
    Ok(Value::String(text.into()))
}

fn text(value: &Value) -> Result<&str> {
    value.as_str().ok_or(GoError::TypeMismatch { expected: "string", got: value.type_name() })
}

fn number(value: &Value) -> Result<f64> {
    let number = value.as_float().or_else(|| value.as_str()?.parse().ok());
    number.ok_or_else(|| GoError::Exec(format!("{:?} is not a number", value.to_string())))
}

fn regex(pattern: &Value) -> Result<Regex> {
    let pattern = text(pattern)?;
    let built = RegexBuilder::new(pattern).size_limit(MAX_REGEX_BYTES).build();
    built.map_err(|_| GoError::Exec(format!("{INVALID_REGEX} {pattern:?}; use the syntax of RE2")))
}

fn replace_all(pattern: &Regex, replacement: &str, text: &str) -> Result<Value> {
    // The result can be as long as this product, and the guard sees it only once it is allocated.
    if text.len() * replacement.len() > MAX_VALUE_BYTES * 64 {
        return Err(oversized());
    }
    string(pattern.replace_all(text, replacement).into_owned())
}

fn title(text: &str) -> String {
    let mut out = String::new();
    for word in text.split_inclusive(|c: char| c.is_whitespace() || (c.is_ascii_punctuation() && c != '_')) {
        let mut letters = word.chars();
        out.extend(letters.next().into_iter().flat_map(char::to_uppercase).chain(letters));
    }
    out
}

/// Applies `format` to a finite number, and spells out any other.
fn format_number(value: &Value, format: fn(f64) -> String) -> Result<Value> {
    let number = number(value)?;
    string(if number.is_finite() { format(number) } else { four_digits(number) })
}

/// Go's `%.4g`.
fn four_digits(number: f64) -> String {
    let rounded: f64 = format!("{number:.3e}").parse().unwrap_or(number);
    let scientific = format!("{rounded:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent @ (..-4 | 4..)))) => format!("{digits}e{exponent:+03}"),
        _ if rounded.is_infinite() => if rounded > 0.0 { "+Inf" } else { "-Inf" }.to_owned(),
        _ => rounded.to_string(),
    }
}

/// Applies `step` once per prefix for as long as it yields a number, and appends the last prefix used.
fn with_prefix(mut number: f64, prefixes: [&str; 8], step: fn(f64) -> Option<f64>) -> String {
    let mut chosen = "";
    for prefix in prefixes {
        let Some(scaled) = step(number) else { break };
        (number, chosen) = (scaled, prefix);
    }
    four_digits(number) + chosen
}

fn humanize(number: f64) -> String {
    if number != 0.0 && number.abs() < 1.0 {
        return with_prefix(number, ["m", "u", "n", "p", "f", "a", "z", "y"], |x| {
            (x.abs() < 1.0).then_some(x * 1e3)
        });
    }
    with_prefix(number, ["k", "M", "G", "T", "P", "E", "Z", "Y"], |x| (x.abs() >= 1e3).then_some(x / 1e3))
}

fn humanize_1024(number: f64) -> String {
    let prefixes = ["ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi"];
    with_prefix(number, prefixes, |x| (x.abs() >= 1024.0).then_some(x / 1024.0))
}

fn humanize_duration(seconds: f64) -> String {
    let (sign, whole) = (if seconds < 0.0 { "-" } else { "" }, seconds.abs() as u64);
    match (whole / 86_400, whole / 3600 % 24, whole / 60 % 60, whole % 60) {
        (0, 0, 0, _) => humanize(seconds) + "s",
        (0, 0, m, s) => format!("{sign}{m}m {s}s"),
        (0, h, m, s) => format!("{sign}{h}h {m}m {s}s"),
        (d, h, m, s) => format!("{sign}{d}d {h}h {m}m {s}s"),
    }
}

fn humanize_timestamp(seconds: f64) -> String {
    let Some(time) = DateTime::from_timestamp_millis((seconds * 1e3) as i64) else {
        return four_digits(seconds);
    };
    let text = time.format("%F %T%.3f").to_string();
    format!("{} +0000 UTC", text.trim_end_matches('0').trim_end_matches('.'))
}
