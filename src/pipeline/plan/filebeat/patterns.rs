//! Converts Go's regular expressions and time layouts, and the tokenizers of `dissect`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use regex_syntax::hir::{Hir, HirKind, Look};

use crate::base::sorting::SharedSort as _;

/// Compiles one of the translator's own patterns.
pub(super) fn constant_regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// Escapes the characters that are literal in Go's syntax but special in Rust's, such as the brace in `^{`. Limits
/// `\d`, `\s`, `\w` and `\b` to ASCII, as Go does: otherwise a number between Chinese letters has no word boundary.
pub(super) fn regex_from_go(pattern: &str) -> String {
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
        constant_regex(concat!(
            r"(?s)\\Q(?<quoted>.*?)(?:\\E|$)|(?:\\[pPx]|\$)\{[^{}]*\}|\\.|\{[0-9]+,?[0-9]*\}|[{}]",
            r"|\[(?<class>\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]\\])*)\]"
        ))
    });
    static IN_CLASS: LazyLock<Regex> =
        LazyLock::new(|| constant_regex(r"\[:\^?[a-z]+:\]|\\[dswDSW]-|\\.|[\[&~]"));
    const CLASSES: [(&str, &str); 6] = [
        (r"\d", "[0-9]"),
        (r"\D", "[^0-9]"),
        (r"\s", "[[:space:]]"),
        (r"\S", "[[:^space:]]"),
        (r"\w", "[[:word:]]"),
        (r"\W", "[[:^word:]]"),
    ];
    let escape = |token: &Captures<'_>| match &token[0] {
        text @ ("{" | "}" | "[" | "&" | "~") => format!("\\{text}"),
        text @ (r"\<" | r"\>") => text[1..].to_owned(),
        text @ (r"\b" | r"\B") => format!("(?-u:{text})"),
        text => match CLASSES.iter().find(|(name, _)| text.starts_with(name)) {
            Some((_, class)) => format!("{class}{}", if text.ends_with('-') { r"\-" } else { "" }),
            None => text.to_owned(),
        },
    };
    let convert = |token: &Captures<'_>| match (token.name("quoted"), token.name("class")) {
        (Some(quoted), _) => regex::escape(quoted.as_str()),
        (_, Some(class)) => format!("[{}]", IN_CLASS.replace_all(class.as_str(), escape)),
        _ => escape(token),
    };
    TOKEN.replace_all(pattern, convert).into_owned()
}

/// The name and the default of a `${data.NAME:default}`.
pub(super) type ContainerValue<'a> = (&'a str, Option<&'a str>);

/// Splits text at the values of a discovered container. Each literal but the last is followed by a value.
pub(super) fn split_container_values(mut text: &str) -> Vec<(&str, Option<ContainerValue<'_>>)> {
    let mut parts = Vec::new();
    while let Some((literal, (inside, rest))) =
        text.split_once("$${data.").and_then(|(literal, after)| Some((literal, after.split_once('}')?)))
    {
        parts.push((
            literal,
            Some(inside.split_once(':').map_or((inside, None), |(name, default)| (name, Some(default)))),
        ));
        text = rest;
    }
    parts.push((text, None));
    parts
}

/// The glob for a regular expression that consists of literals, `.`, `.*` and anchors.
pub(super) fn glob_from_regex(pattern: &str) -> Option<String> {
    let hir = regex_syntax::parse(pattern).ok()?;
    let parts = match hir.kind() {
        HirKind::Concat(parts) => parts.as_slice(),
        _ => std::slice::from_ref(&hir),
    };
    let dot = Hir::dot(regex_syntax::hir::Dot::AnyCharExceptLF);
    let push_star = |glob: &mut String| glob.extend((!glob.ends_with('*')).then_some('*'));
    let mut glob = String::from("*");
    for part in parts {
        match part.kind() {
            HirKind::Literal(text) => glob += &glob::Pattern::escape(std::str::from_utf8(&text.0).ok()?),
            HirKind::Repetition(any) if *any.sub == dot && (any.min, any.max) == (0, None) => {
                push_star(&mut glob)
            }
            HirKind::Look(Look::Start) => glob.clear(),
            HirKind::Look(Look::End) => return Some(glob),
            _ if *part == dot => glob.push('?'),
            _ => return None,
        }
    }
    push_star(&mut glob);
    Some(glob)
}

/// Parts of Go's reference time and their strptime codes. A part precedes its prefixes.
#[rustfmt::skip]
const LAYOUT_PARTS: &[(&str, &str)] = &[
    ("January", "%B"), ("Jan", "%b"), ("Monday", "%A"), ("Mon", "%a"), ("MST", "%Z"), ("PM", "%p"), ("pm", "%P"),
    ("Z07:00", "%#z"), ("Z0700", "%#z"), ("Z07", "%#z"), ("-07:00", "%#z"), ("-0700", "%#z"), ("-07", "%#z"),
    ("2006", "%Y"), ("_2006", "_%Y"), ("002", "%j"), ("01", "%m"), ("02", "%d"), ("_2", "%e"), ("03", "%I"), ("04", "%M"),
    ("05", "%S"), ("06", "%y"), ("15", "%H"), ("1", "%m"), ("2", "%d"), ("3", "%I"), ("4", "%M"), ("5", "%S"), ("%", "%%"),
];

/// The format argument of `time` for a layout of the `timestamp` processor.
pub(super) fn time_format(layout: &str) -> String {
    let (mut format, mut rest) = match layout {
        "UNIX" => return "s".to_owned(),
        "UNIX_MS" => return "ms".to_owned(),
        _ => (String::new(), layout),
    };
    while let Some(first) = rest.chars().next() {
        let literal = &rest[..first.len_utf8()];
        let (part, code) = LAYOUT_PARTS
            .iter()
            .copied()
            .find(|(part, _)| rest.starts_with(part))
            .unwrap_or((literal, literal));
        format.push_str(code);
        rest = &rest[part.len()..];
        if code == "%S" {
            // Go accepts a fraction after the seconds, with a dot or a comma, even if the layout has none.
            let fraction = rest.strip_prefix(['.', ',']).unwrap_or_default();
            let digits = fraction.len() - fraction.trim_start_matches(['0', '9']).len();
            // More digits follow in a layout such as `05.01.2006`.
            let digits =
                if fraction[digits..].starts_with(|c: char| c.is_ascii_digit()) { 0 } else { digits };
            format += if digits == 0 && rest.starts_with('.') { "" } else { "%.f" };
            rest = if digits > 0 { &fraction[digits..] } else { rest };
        }
    }
    format
}

/// A `dissect` tokenizer as a regular expression with the groups `f1`, `f2`, …
pub(super) struct Tokenizer<'a> {
    pub regex: String,
    /// The parts of each key's value, in order.
    pub keys: BTreeMap<&'a str, Vec<TokenPart<'a>>>,
    /// For each `%{&key}`, the group with the field's name and the one with its value.
    pub pairs: Vec<[String; 2]>,
}

/// One `%{key}`.
pub(super) struct TokenPart<'a> {
    pub group: String,
    /// The text that joins it to the key's previous part.
    pub separator: &'a str,
    /// The type after `|`.
    pub ty: &'a str,
    order: u32,
}

impl Tokenizer<'_> {
    /// Parses a tokenizer. The error is a remedy.
    pub fn parse(mut text: &str) -> Result<Tokenizer<'_>, &'static str> {
        let (mut tokenizer, mut groups) =
            (Tokenizer { regex: "(?s)^".into(), keys: BTreeMap::new(), pairs: Vec::new() }, 0);
        let (mut is_padded, mut named, mut indirect) = (false, BTreeMap::new(), Vec::new());
        while let Some((literal, rest)) = text.split_once("%{") {
            let (key, rest) = rest.split_once('}').ok_or("close each `%{` with `}`")?;
            let delimiter = regex::escape(literal);
            tokenizer.regex += &if is_padded { format!("(?:{delimiter})+") } else { delimiter };
            (text, is_padded) = (rest, key.ends_with("->"));
            let key = key.trim_end_matches("->");
            let fixed =
                key.rsplit_once('#').and_then(|(key, length)| Some((key, length.parse::<u16>().ok()?)));
            let (key, value) = match fixed {
                Some((key, length)) => (key, format!(".{{{length}}}")),
                None => (key, if rest.is_empty() { ".*" } else { ".*?" }.to_owned()),
            };
            if key.is_empty() {
                tokenizer.regex += &value;
                continue;
            }
            groups += 1;
            tokenizer.regex += &format!("(?P<f{groups}>{value})");
            if let Some(name) = key.strip_prefix('&') {
                indirect.push((name, format!("f{groups}")));
                continue;
            }
            named.insert(key.trim_start_matches(['*', '?']), format!("f{groups}"));
            if key.starts_with(['*', '?']) {
                continue;
            }
            let (key, ty) = key.split_once('|').unwrap_or((key, "string"));
            let (key, order) =
                key.rsplit_once('/').and_then(|(key, n)| Some((key, n.parse().ok()?))).unwrap_or((key, 0));
            let parts = tokenizer.keys.entry(key.trim_start_matches('+')).or_default();
            if !key.starts_with('+') {
                parts.clear();
            }
            let separator = if literal.is_empty() { " " } else { literal };
            parts.push(TokenPart { group: format!("f{groups}"), separator, ty, order });
        }
        tokenizer.regex += &regex::escape(text);
        tokenizer.keys.values_mut().for_each(|parts| parts.shared_sort_by_key(|part| part.order));
        for (name, value) in indirect {
            let name = named.get(name).ok_or("give each `%{&key}` a `%{*key}` with the field's name")?;
            tokenizer.pairs.push([name.clone(), value]);
        }
        let is_empty = tokenizer.keys.is_empty() && tokenizer.pairs.is_empty();
        if is_empty { Err("name at least one key, as in `%{level} %{text}`") } else { Ok(tokenizer) }
    }
}
