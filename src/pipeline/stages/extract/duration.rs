//! Parses durations from text. A number with no known unit is not a duration.

use super::record::plain;
use crate::base::event::Value;

/// The unit of a duration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DurationUnit {
    /// Nanoseconds.
    Ns,
    /// Microseconds.
    Us,
    /// Milliseconds.
    Ms,
    /// Seconds.
    S,
    /// Minutes.
    M,
    /// Hours.
    H,
}

impl DurationUnit {
    /// Nanoseconds per unit.
    pub fn nanos(self) -> f64 {
        match self {
            DurationUnit::Ns => 1.0,
            DurationUnit::Us => 1e3,
            DurationUnit::Ms => 1e6,
            DurationUnit::S => 1e9,
            DurationUnit::M => 60e9,
            DurationUnit::H => 3600e9,
        }
    }

    /// Parses a unit name: `ms`, `µs`, `seconds`.
    pub fn parse(word: &[u8]) -> Option<DurationUnit> {
        Some(match word {
            b"ns" | b"nsec" | b"nanos" | b"nanosecond" | b"nanoseconds" => DurationUnit::Ns,
            b"us" | b"\xc2\xb5s" | b"\xce\xbcs" | b"usec" | b"micros" | b"microsecond" | b"microseconds" => {
                DurationUnit::Us
            }
            b"ms" | b"msec" | b"msecs" | b"millis" | b"millisecond" | b"milliseconds" => DurationUnit::Ms,
            b"s" | b"sec" | b"secs" | b"second" | b"seconds" => DurationUnit::S,
            b"m" | b"min" | b"mins" | b"minute" | b"minutes" => DurationUnit::M,
            b"h" | b"hr" | b"hour" | b"hours" => DurationUnit::H,
            _ => return None,
        })
    }
}

/// Converts `count` units to nanoseconds. `None` if negative, not finite or over 292 years.
pub fn to_nanos(count: f64, unit: DurationUnit) -> Option<i64> {
    let ns = count * unit.nanos();
    (ns.is_finite() && (0.0..9.2e18).contains(&ns)).then_some(ns.round() as i64)
}

/// Parses a leading number with optional decimal point or comma and exponent, and returns it with its length. `None` if
/// there is none or it is ambiguous: the comma in `1,234` may separate decimals or thousands.
#[inline(always)]
fn number(text: &[u8]) -> Option<(f64, usize)> {
    let digits = |mut at: usize| {
        while text.get(at).is_some_and(u8::is_ascii_digit) {
            at += 1;
        }
        at
    };
    let whole = digits(0);
    let mut at = whole;
    let comma = text.get(at) == Some(&b',');
    if (comma || text.get(at) == Some(&b'.')) && text.get(at + 1).is_some_and(u8::is_ascii_digit) {
        at = digits(at + 1);
        if comma && at - whole == 4 && text[..whole] != *b"0" {
            return None;
        }
    }
    if whole > 0 && matches!(text.get(at), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(text.get(at + 1), Some(b'+' | b'-')));
        if text.get(at + 1 + sign).is_some_and(u8::is_ascii_digit) {
            at = digits(at + 1 + sign);
        }
    }
    let text = std::str::from_utf8(&text[..at]).ok().filter(|_| whole > 0)?;
    let number = if comma { text.replace(',', ".").parse() } else { text.parse() };
    number.ok().map(|number| (number, at))
}

/// Parses a leading duration and returns it with its end offset: `1.2s`, `941ns`, `54.9µs`, `1m2.5s`, `1m 30s`, `3 ms`.
/// A number without a unit needs `default_unit`.
#[inline(always)]
pub fn parse_prefix(text: &[u8], default_unit: Option<DurationUnit>) -> Option<(i64, usize)> {
    let (count, digits) = number(text)?;
    let Some((mut unit, mut end)) = unit_at(text, digits) else {
        let has_suffix = text.get(digits).is_some_and(|b| b.is_ascii_alphanumeric() || *b == b':');
        return Some((to_nanos(count, default_unit.filter(|_| !has_suffix)?)?, digits));
    };
    let mut total = to_nanos(count, unit)?;
    // Go writes compound durations without spaces, others with them: 1h2m3.5s, 1m 30s.
    while matches!(unit, DurationUnit::H | DurationUnit::M) {
        let start = end + usize::from(text.get(end) == Some(&b' '));
        let Some((count, digits)) = number(&text[start..]) else { break };
        let Some((next, next_end)) = unit_at(text, start + digits) else { break };
        if next.nanos() >= unit.nanos() {
            break;
        }
        total = total.checked_add(to_nanos(count, next)?)?;
        (unit, end) = (next, next_end);
    }
    Some((total, end))
}

/// Parses the unit at `at`, after an optional space, and returns it with its end offset.
fn unit_at(text: &[u8], at: usize) -> Option<(DurationUnit, usize)> {
    let at = at + usize::from(text.get(at) == Some(&b' '));
    unit_word(text.get(at..)?).map(|(unit, length)| (unit, at + length))
}

fn unit_word(text: &[u8]) -> Option<(DurationUnit, usize)> {
    let len = text
        .iter()
        .take(13)
        .position(|&b| !(b.is_ascii_alphabetic() || b >= 0x80))
        .unwrap_or(text.len().min(13));
    DurationUnit::parse(&text[..len]).map(|unit| (unit, len))
}

/// Parses all of `text` as a duration.
pub fn parse(text: &[u8], default_unit: Option<DurationUnit>) -> Option<i64> {
    let text = text.trim_ascii();
    parse_prefix(text, default_unit)
        .and_then(|(ns, end)| (end == text.len()).then_some(ns))
        .or_else(|| parse_clock(text))
}

/// Parses hours, minutes and seconds, as .NET and Python print a duration: `00:00:01.5`.
fn parse_clock(text: &[u8]) -> Option<i64> {
    let mut parts = text.splitn(3, |byte| *byte == b':');
    let mut next = |unit| {
        let part = parts.next()?;
        number(part).filter(|(_, length)| *length == part.len()).and_then(|(count, _)| to_nanos(count, unit))
    };
    next(DurationUnit::H)?.checked_add(next(DurationUnit::M)?)?.checked_add(next(DurationUnit::S)?)
}

/// Finds `in 3ms`, `after 3ms`, `took 3ms` or `(3ms` near the start of a line, before any printed object.
pub fn find_in_sentence(line: &[u8]) -> Option<i64> {
    let digits =
        line.iter().take(200).take_while(|b| **b != b'{').enumerate().filter(|(_, b)| b.is_ascii_digit());
    digits
        .filter(|(at, _)| {
            [" in ", " after ", " took ", "("].iter().any(|lead| line[..*at].ends_with(lead.as_bytes()))
        })
        .find_map(|(at, _)| parse_prefix(&line[at..], None))
        .map(|(ns, _)| ns)
}

/// Converts a field value to a duration. A number without a unit needs `default_unit`.
pub fn from_value(value: Value<'_>, default_unit: Option<DurationUnit>) -> Option<i64> {
    match value {
        Value::Duration(ns) => Some(ns),
        Value::Int(n) => to_nanos(n as f64, default_unit?),
        Value::Float(n) => to_nanos(n, default_unit?),
        // `µ` may be escaped in JSON.
        Value::Text(_) | Value::Escaped(_) => parse(plain(value, &mut Vec::new()), default_unit),
        _ => None,
    }
}

/// For the name of a duration field, returns the unit given by its suffix, if any. `None` for other fields.
pub fn unit_of_key(key: &[u8]) -> Option<Option<DurationUnit>> {
    let mut buf = [0u8; 48];
    if key.len() > buf.len() {
        return None;
    }
    // Normalize: `responseTime` → `responsetime`, `duration-ms` → `duration_ms`.
    let lower = &mut buf[..key.len()];
    for (to, &from) in lower.iter_mut().zip(key) {
        *to = if matches!(from, b'-' | b'.') { b'_' } else { from.to_ascii_lowercase() };
    }
    let base = |name: &[u8]| {
        let mut name = name.strip_suffix(b"_").unwrap_or(name);
        for prefix in [&b"tool_call_"[..], b"tool_", b"call_", b"mcp_", b"request_", b"total_", b"event_"] {
            if name.first() == prefix.first() {
                name = name.strip_prefix(prefix).unwrap_or(name);
            }
        }
        matches!(
            name,
            b"duration"
                | b"elapsed"
                | b"took"
                | b"latency"
                | b"responsetime"
                | b"response_time"
                | b"execution_time"
                | b"executiontime"
                | b"execution"
                | b"exec_time"
                | b"processing_time"
                | b"processingtime"
                | b"time_taken"
                | b"timetaken"
                | b"runtime"
                | b"run_time"
                | b"elapsed_time"
                | b"elapsedtime"
                | b"dur"
        )
    };
    if key == b"ms" {
        return Some(Some(DurationUnit::Ms));
    }
    if base(lower) {
        return Some(None);
    }
    if !matches!(lower, [.., b's' | b'c']) {
        return None;
    }
    const ENDINGS: [(&[u8], DurationUnit); 16] = [
        (b"_milliseconds", DurationUnit::Ms),
        (b"milliseconds", DurationUnit::Ms),
        (b"_millis", DurationUnit::Ms),
        (b"millis", DurationUnit::Ms),
        (b"_microseconds", DurationUnit::Us),
        (b"_micros", DurationUnit::Us),
        (b"micros", DurationUnit::Us),
        (b"_nanoseconds", DurationUnit::Ns),
        (b"_nanos", DurationUnit::Ns),
        (b"nanos", DurationUnit::Ns),
        (b"_seconds", DurationUnit::S),
        (b"seconds", DurationUnit::S),
        (b"_secs", DurationUnit::S),
        (b"_sec", DurationUnit::S),
        (b"_s", DurationUnit::S),
        (b"sec", DurationUnit::S),
    ];
    const SHORT: [(&[u8], DurationUnit); 3] =
        [(b"ms", DurationUnit::Ms), (b"us", DurationUnit::Us), (b"ns", DurationUnit::Ns)];
    for (ending, unit) in ENDINGS.iter().chain(&SHORT) {
        if let Some(name) = lower.strip_suffix(*ending)
            && (base(name) || matches!(name, b"time_" | b"elapsed_time_in_" | b"duration_in_"))
        {
            return Some(Some(*unit));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_unit() {
        for (text, bare, ns) in [
            ("1201.57ms", None, Some(1_201_570_000)),
            ("1.200139099s", None, Some(1_200_139_099)),
            ("941ns", None, Some(941)),
            ("54.9µs", None, Some(54_900)),
            ("54.9μs", None, Some(54_900)),
            ("1m2.5s", None, Some(62_500_000_000)),
            ("2m", None, Some(120_000_000_000)),
            ("1m 30s", None, Some(90_000_000_000)),
            ("1 h 2 min 3.5 s", None, Some(3_723_500_000_000)),
            ("2m 3m", None, None),
            ("900,5 ms", None, Some(900_500_000)),
            ("0,25s", None, Some(250_000_000)),
            ("0,250s", None, Some(250_000_000)),
            ("1,234 ms", None, None),
            ("1,234", Some(DurationUnit::S), None),
            ("3 ms", None, Some(3_000_000)),
            ("0.123", None, None),
            ("0.123", Some(DurationUnit::S), Some(123_000_000)),
            ("5.51e-7", Some(DurationUnit::S), Some(551)),
            ("12:30", Some(DurationUnit::S), None),
            ("3x", Some(DurationUnit::S), None),
            ("-1s", None, None),
            ("1e999s", None, None),
            ("", Some(DurationUnit::S), None),
        ] {
            assert_eq!(parse(text.as_bytes(), bare), ns, "{text}");
        }
    }

    #[test]
    fn keys_name_their_unit() {
        for (key, unit) in [
            ("duration", Some(None)),
            ("duration_ms", Some(Some(DurationUnit::Ms))),
            ("durationMs", Some(Some(DurationUnit::Ms))),
            ("duration_s", Some(Some(DurationUnit::S))),
            ("elapsed_seconds", Some(Some(DurationUnit::S))),
            ("durationNanos", Some(Some(DurationUnit::Ns))),
            ("responseTime", Some(None)),
            ("latency_us", Some(Some(DurationUnit::Us))),
            ("tool_duration_ms", Some(Some(DurationUnit::Ms))),
            ("timeout_ms", None),
            ("uptime_seconds", None),
            ("seconds", None),
            ("start_time_ms", None),
            ("status", None),
        ] {
            assert_eq!(unit_of_key(key.as_bytes()), unit, "{key}");
        }
    }
}
