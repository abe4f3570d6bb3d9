//! Literals in expressions: text, numbers, levels, durations, sizes, times, lists.

use nom::bytes::complete::take_while1;
use nom::character::complete::{char, digit1};
use nom::combinator::{opt, peek, recognize};
use nom::{IResult, Parser};

use super::operand::is_percent_sign;
use super::{ExprParser, is_word, recover, skip_space};
use crate::base::config::{suggest, units};
use crate::base::event::Level;
use crate::pipeline::expr::{CompareOp, Literal, LiteralValue, parse_time};

type ValueResult<'a, T> = IResult<&'a str, T>;

impl<'a> ExprParser<'a> {
    pub(super) fn list(&self, i: &'a str) -> (&'a str, Option<Vec<Literal>>) {
        let help = || Some("write a list, as in level in [WARN, ERROR]".to_owned());
        let Some(mut rest) = i.strip_prefix('[') else {
            let len = self.range(i, recover(i)).len();
            self.report(i, len, "`in` takes a list", "expected `[`", help());
            return (recover(i), None);
        };
        let (mut literals, mut good) = (Vec::new(), true);
        loop {
            rest = skip_space(rest);
            if let (Some(after), false) = (rest.strip_prefix(']'), literals.is_empty()) {
                return (after, good.then_some(literals));
            }
            if rest.is_empty() || rest.starts_with([']', ',']) {
                self.report(rest, 0, "a value is missing", "expected here", help());
                return (rest.strip_prefix(']').unwrap_or(recover(rest)), None);
            }
            let (after, literal) = self.literal(rest, "message", CompareOp::In);
            match literal {
                Some(literal) => literals.push(literal),
                None => good = false,
            }
            rest = skip_space(after);
            match rest.chars().next() {
                Some(',') => rest = &rest[1..],
                Some(']') if !good => return (&rest[1..], None),
                Some(']') => {}
                _ => {
                    self.report(i, 1, "`[` is not closed", "opened here", help());
                    return (recover(rest), None);
                }
            }
        }
    }

    /// Parses a value that `subject` is compared with. A missing or invalid one is reported and gives `None`.
    pub(super) fn literal(&self, i: &'a str, subject: &str, op: CompareOp) -> (&'a str, Option<Literal>) {
        if i.starts_with(['"', '\'']) {
            let Some((rest, text)) = self.quoted(i) else {
                self.report(
                    i,
                    i.trim_end().len(),
                    "a quote is not closed",
                    "opened here",
                    Some("close it".into()),
                );
                return ("", None);
            };
            let range = self.offset(i)..self.offset(rest);
            return (rest, Some(Literal { value: LiteralValue::text(text), range }));
        }
        let bare: ValueResult<'a, &str> =
            take_while1(|c| is_word(c) || matches!(c, ':' | '+' | 'µ')).parse(i);
        let Ok((rest, bare)) = bare else {
            if i.starts_with('[') {
                let past = i.find(']').map_or("", |end| &i[end + 1..]);
                let len = self.range(i, past).len();
                self.report(i, len, "a list is only allowed after `in`", "here", Some("write `in`".into()));
                return (past, None);
            }
            let len = self.range(i, recover(i)).len();
            let start = if i.is_empty() { &self.source[self.source.trim_end().len()..] } else { i };
            let help = Some("write text in quotes, or a number, level, duration, size or time".into());
            self.report(start, len, "a value is missing", "expected here", help);
            return (recover(i), None);
        };
        let is_percent = bare.ends_with(|c: char| c.is_ascii_digit()) && is_percent_sign(rest);
        let (bare, rest) = i.split_at(bare.len() + usize::from(is_percent));
        let range = self.offset(i)..self.offset(rest);
        match self.bare(bare, subject, op) {
            Ok(value) => (rest, Some(Literal { value, range })),
            Err((message, help)) => {
                let past = if op == CompareOp::In { rest } else { recover(i) };
                let len = self.range(i, past).len();
                let whole = &i[..len];
                let help = help.unwrap_or_else(|| format!("quote it: \"{whole}\""));
                self.report(i, len, message, "invalid value", Some(help));
                (past, None)
            }
        }
    }

    /// Parses quoted text without reporting errors.
    pub(super) fn quoted(&self, i: &'a str) -> Option<(&'a str, String)> {
        let quote = i.chars().next().filter(|c| matches!(c, '"' | '\''))?;
        // A variable substituted inside quotes is literal text, even if it contains quotes or backslashes.
        let start = self.offset(i);
        quoted(i, quote, |at| self.variables.is_value(start + at) && !self.variables.is_value(start))
    }

    /// A value without quotes: a number with or without unit, a time, a level, true or false.
    pub(super) fn bare(
        &self,
        text: &str,
        subject: &str,
        op: CompareOp,
    ) -> Result<LiteralValue, (String, Option<String>)> {
        match text {
            "true" => return Ok(LiteralValue::Bool(true)),
            "false" => return Ok(LiteralValue::Bool(false)),
            "null" | "nil" | "None" => {
                let help = format!("write exists({subject}) or not exists({subject})");
                return Err((format!("a field that is `{text}` counts as missing"), Some(help)));
            }
            _ => {}
        }
        if !text.starts_with(|c: char| c.is_ascii_digit() || c == '-') {
            if let Some(level) = Level::parse(text.as_bytes()) {
                return Ok(LiteralValue::Level(level));
            }
            if subject == "level" {
                let help = suggest::help(text, Level::ALL.map(Level::as_str));
                return Err((format!("`{text}` is not a level"), help));
            }
            let is_ordering = matches!(op, CompareOp::Lt | CompareOp::Le | CompareOp::Gt | CompareOp::Ge);
            let help =
                is_ordering.then(|| format!("write ({text}) for the field, or \"{text}\" for the text"));
            return Err((format!("`{text}` is text and needs quotes"), help));
        }
        let number =
            || recognize((opt(char('-')), digit1::<&str, nom::error::Error<&str>>, opt((char('.'), digit1))));
        let date: ValueResult<'_, &str> = peek(recognize((digit1, char('-'), digit1))).parse(text);
        if date.is_ok() {
            let help = Some("write 2026-01-27 or 2026-01-27T16:47Z".into());
            return parse_time(text)
                .map(LiteralValue::Time)
                .ok_or_else(|| (format!("`{text}` is not a time"), help));
        }
        let Ok((unit, digits)) = number().parse(text) else {
            return Err((format!("`{text}` is text and needs quotes"), None));
        };
        if unit.is_empty() {
            return match digits.parse() {
                Ok(n) => Ok(LiteralValue::Int(n)),
                // Probably a 64-bit id. Compare it as text, because a float would also match its neighbours.
                Err(_)
                    if !digits.contains('.')
                        && matches!(op, CompareOp::Eq | CompareOp::Ne | CompareOp::In | CompareOp::NotIn) =>
                {
                    Ok(LiteralValue::text(digits.to_owned()))
                }
                Err(_) => Ok(LiteralValue::Float(digits.parse().unwrap_or(f64::MAX))),
            };
        }
        // Shifting the exponent is exact, whereas 1.1 / 100 is not 0.011.
        if let ("%", Ok(n)) = (unit, format!("{digits}e-2").parse()) {
            return Ok(LiteralValue::Float(n));
        }
        if let (true, Ok(n)) = (unit.starts_with(['e', 'E']), text.parse()) {
            return Ok(LiteralValue::Float(n));
        }
        let scaled = |by| units::scale(digits, by).filter(|n| i64::try_from(*n).is_ok());
        let value = match units::unit(unit) {
            Some(units::Unit::Nanos(by)) => scaled(by).map(|n| LiteralValue::Duration(n as i64)),
            Some(units::Unit::Bytes(by)) => scaled(by).map(LiteralValue::Size),
            None => match units::Interval::parse(text) {
                Ok(several) => i64::try_from(several.0.as_nanos()).ok().map(LiteralValue::Duration),
                Err(_) => {
                    let help = Some("write 500ms, 30s, 5m, 24h or 512KiB, 4MiB; quote text".into());
                    return Err((format!("unknown unit '{unit}'"), help));
                }
            },
        };
        value.ok_or_else(|| (format!("`{text}` is out of range"), Some("write a smaller one".into())))
    }
}

/// Parses quoted text with the escapes `\"` `\'` `\\` `\n` `\t`. Other backslashes are kept, so patterns need no double
/// escaping.
fn quoted(i: &str, quote: char, is_text: impl Fn(usize) -> bool) -> Option<(&str, String)> {
    let mut text = String::new();
    let mut chars = i.char_indices().skip(1);
    while let Some((at, c)) = chars.next() {
        match c {
            _ if is_text(at) => text.push(c),
            _ if c == quote => return Some((&i[at + 1..], text)),
            '\\' => match chars.next()?.1 {
                'n' => text.push('\n'),
                't' => text.push('\t'),
                plain @ ('"' | '\'' | '\\') => text.push(plain),
                other => text.extend(['\\', other]),
            },
            other => text.push(other),
        }
    }
    None
}

impl LiteralValue {
    pub(super) fn text(text: String) -> LiteralValue {
        LiteralValue::Text {
            level: Level::parse(text.as_bytes()),
            time: parse_time(&text),
            number: text.parse().ok().filter(|n: &f64| n.is_finite()),
            text: text.into_bytes().into(),
        }
    }
}
