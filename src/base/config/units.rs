//! Human-readable quantities: `4MiB`, `30s`, `5m ago`.
//!
//! A quantity always has a unit: in the pipeline file, in expressions and on the command line.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeZone, Utc};
use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::base::lexer::local_zone::local_zone;

/// A size in bytes, written `4MiB`, `512KiB`, `1GB`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, JsonSchema)]
#[schemars(inline, with = "String", description = "")]
#[schemars(extend("format" = "size", "pattern" = r"^[0-9]+(\.[0-9]+)? ?([kKMGT]i?B|B)$"))]
pub struct Size(pub u64);

/// A duration, written `30s`, `500ms`, `5m`, `24h`, `7d`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, JsonSchema)]
#[schemars(inline, with = "String", description = "")]
#[schemars(extend("format" = "interval", "pattern" = r"^([0-9]+(\.[0-9]+)? ?(ns|us|µs|ms|s|min|m|h|d|w) ?)+$"))]
pub struct Interval(pub Duration);

const SIZES: &[(&str, u64)] = &[
    ("B", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("kB", 1_000),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
];

const INTERVALS: &[(&str, u64)] = &[
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("min", 60_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
    ("d", 86_400_000_000_000),
    ("w", 604_800_000_000_000),
];

/// A unit's dimension and factor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit {
    /// Bytes.
    Bytes(u64),
    /// Nanoseconds.
    Nanos(u64),
}

/// The unit of this name; names are case-sensitive (`m` is a minute, `MB` a size).
pub fn unit(name: &str) -> Option<Unit> {
    if let Some((_, bytes)) = SIZES.iter().find(|(n, _)| *n == name) {
        return Some(Unit::Bytes(*bytes));
    }
    INTERVALS.iter().find(|(n, _)| *n == name).map(|(_, nanos)| Unit::Nanos(*nanos))
}

/// Multiplies a decimal number by a unit. Exact for integers.
pub fn scale(number: &str, unit: u64) -> Option<u64> {
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(unit);
    }
    let (whole, fraction) = number.split_once('.')?;
    let digits = |s: &str| !s.is_empty() && s.bytes().all(|b| b.is_ascii_digit());
    if !digits(whole) || !digits(fraction) {
        return None;
    }
    let total = number.parse::<f64>().ok()? * unit as f64;
    (total < u64::MAX as f64).then_some(total.round() as u64)
}

/// Splits `1.5GiB` into number and unit.
fn split_unit(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    (&text[..end], text[end..].trim_start())
}

impl Size {
    /// Parses a size. The error includes examples.
    pub fn parse(text: &str) -> Result<Size, String> {
        const WRITE: &str = "write 512KiB, 4MiB, 1GB";
        let (number, name) = split_unit(text.trim());
        if number.is_empty() {
            return Err(format!("'{text}' is not a size; {WRITE}"));
        }
        if name.is_empty() {
            return Err(format!("'{text}' has no unit; {WRITE}"));
        }
        let Some((_, unit)) = SIZES.iter().find(|(n, _)| *n == name) else {
            return Err(format!("unknown unit '{name}'; {WRITE}"));
        };
        scale(number, *unit).map(Size).ok_or_else(|| format!("'{text}' is not a size; {WRITE}"))
    }
}

impl Interval {
    /// Parses a duration, which may have several parts (`1h30m`). The error includes examples.
    pub fn parse(text: &str) -> Result<Interval, String> {
        parse_nanos(text, "write 500ms, 30s, 5m, 24h, 7d").map(|ns| Interval(Duration::from_nanos(ns)))
    }
}

fn parse_nanos(text: &str, write: &str) -> Result<u64, String> {
    let mut rest = text.trim();
    let mut total = 0u64;
    while !rest.is_empty() || total == 0 {
        let (number, suffix) = split_unit(rest);
        if number.is_empty() {
            return Err(format!("'{text}' is not a duration; {write}"));
        }
        let end = suffix.find(|c: char| c.is_ascii_digit() || c == ' ').unwrap_or(suffix.len());
        let name = &suffix[..end];
        if name.is_empty() {
            return Err(format!("'{text}' has no unit; {write}"));
        }
        let Some((_, unit)) = INTERVALS.iter().find(|(n, _)| *n == name) else {
            return Err(format!("unknown unit '{name}'; {write}"));
        };
        total = scale(number, *unit)
            .and_then(|part| total.checked_add(part))
            .ok_or_else(|| format!("'{text}' is too long; {write}"))?;
        rest = suffix[end..].trim_start();
        if rest.is_empty() {
            break;
        }
    }
    Ok(total)
}

/// Parses a duration in a log line to nanoseconds, without allocating. Accepts Go's `1m30.5s`.
pub fn parse_duration_nanos(text: &str) -> Option<u64> {
    let (mut rest, mut total) = (text.trim(), 0u64);
    loop {
        let (number, suffix) = split_unit(rest);
        let end = suffix.find(|c: char| c.is_ascii_digit() || c == ' ').unwrap_or(suffix.len());
        let (_, unit) = INTERVALS.iter().find(|(n, _)| *n == &suffix[..end])?;
        total = total.checked_add(scale(number, *unit)?)?;
        rest = suffix[end..].trim_start();
        if rest.is_empty() {
            return Some(total);
        }
    }
}

/// Parses a network such as `10.0.0.0/8`, or a single address.
pub fn parse_network(text: &str) -> Option<IpNet> {
    text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok()
}

/// Parses a size in a log line to bytes, without allocating.
pub fn parse_size_bytes(text: &str) -> Option<u64> {
    let (number, name) = split_unit(text.trim());
    let (_, unit) = SIZES.iter().find(|(n, _)| *n == name)?;
    scale(number, *unit)
}

/// Parses `--since` and `--until` to nanoseconds since the epoch. Accepts a duration before `now` (`5m`, `24h`), a
/// date, a date and time, a time of day, or Unix seconds. Without a zone it is local time, or UTC if `utc`.
pub fn parse_time_bound(text: &str, now: i64, utc: bool) -> Result<i64, String> {
    const WRITE: &str = "write 5m, 24h, 2026-01-27, 2026-01-27T16:47Z";
    let text = text.trim();
    if text.len() > 9
        && let Some(ns) = parse_unix_seconds(text)
    {
        return Ok(ns);
    }
    if text.len() > 4 && text.as_bytes()[..4].iter().all(u8::is_ascii_digit) && text.as_bytes()[4] == b'-' {
        return parse_time(text, utc).ok_or_else(|| match parse_time(text, true) {
            Some(_) => format!("a clock change skips '{text}' in local time; add an offset such as +01:00"),
            None => format!("'{text}' is not a valid time; {WRITE}"),
        });
    }
    if let Some(time) = parse_time_of_day(text, now, utc) {
        return Ok(time);
    }
    let before = parse_nanos(text, WRITE)?;
    i64::try_from(before)
        .ok()
        .and_then(|before| now.checked_sub(before))
        .ok_or_else(|| format!("'{text}' is too long; {WRITE}"))
}

/// Parses a time of day, `16:47` or `16:47:30`, as its most recent occurrence.
fn parse_time_of_day(text: &str, now: i64, utc: bool) -> Option<i64> {
    ["%H:%M", "%H:%M:%S"].iter().find_map(|format| NaiveTime::parse_from_str(text, format).ok())?;
    let now = Utc.timestamp_nanos(now);
    let today = match local_zone() {
        _ if utc => now.date_naive(),
        Some(zone) => now.with_timezone(&zone).date_naive(),
        None => now.with_timezone(&Local).date_naive(),
    };
    let on = |date: NaiveDate| parse_time(&format!("{date}T{text:0>5}"), utc);
    on(today).filter(|time| *time <= now.timestamp_nanos_opt().unwrap_or(0)).or_else(|| on(today.pred_opt()?))
}

fn parse_unix_seconds(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |s: &str| s.bytes().all(|b| b.is_ascii_digit());
    if !digits(whole) || !digits(fraction) || fraction.len() > 9 {
        return None;
    }
    let nanos: i64 = format!("{fraction:0<9}").parse().ok()?;
    whole.parse::<i64>().ok()?.checked_mul(1_000_000_000)?.checked_add(nanos)
}

/// Parses `2026-01-27` or `2026-01-27T16:47`, optionally with seconds, a fraction and a zone.
///
/// Returns nanoseconds since the epoch. Without a zone it is local time, or UTC if `utc`.
pub fn parse_time(text: &str, utc: bool) -> Option<i64> {
    let text = text.replacen(' ', "T", 1);
    if let Ok(time) = DateTime::parse_from_rfc3339(&text) {
        return time.timestamp_nanos_opt();
    }
    let (body, zone) = split_zone(&text);
    let naive = if let Ok(date) = NaiveDate::parse_from_str(body, "%Y-%m-%d") {
        date.and_hms_opt(0, 0, 0)?
    } else {
        ["%Y-%m-%dT%H:%M", "%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%dT%H"]
            .iter()
            .find_map(|format| NaiveDateTime::parse_from_str(body, format).ok())?
    };
    if let Some(zone) = zone {
        let time = DateTime::parse_from_rfc3339(&format!("1970-01-01T00:00:00{zone}")).ok()?;
        return naive.and_local_timezone(*time.offset()).single()?.timestamp_nanos_opt();
    }
    if utc {
        return Utc.from_utc_datetime(&naive).timestamp_nanos_opt();
    }
    match local_zone() {
        Some(zone) => zone.from_local_datetime(&naive).latest()?.timestamp_nanos_opt(),
        None => Local.from_local_datetime(&naive).earliest()?.timestamp_nanos_opt(),
    }
}

/// Whether a text is a date, a date and a time, or a time of day, and names no zone.
pub fn is_time_without_zone(text: &str) -> bool {
    text.contains([':', '-']) && split_zone(text.trim()).1.is_none()
}

/// Splits a trailing `Z`, `+01:00` or `-0500` off a time.
fn split_zone(text: &str) -> (&str, Option<String>) {
    if let Some(body) = text.strip_suffix(['Z', 'z']) {
        return (body, Some("Z".into()));
    }
    let Some(at) = text.rfind(['+', '-']).filter(|at| *at > 10) else {
        return (text, None);
    };
    let zone = &text[at..];
    let zone = if zone.len() == 5 && zone.is_ascii() {
        format!("{}:{}", &zone[..3], &zone[3..])
    } else {
        zone.to_owned()
    };
    (&text[..at], Some(zone))
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, unit) in [("TiB", 1u64 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)] {
            if self.0 >= unit && self.0.is_multiple_of(unit) {
                return write!(f, "{}{name}", self.0 / unit);
            }
        }
        write!(f, "{}B", self.0)
    }
}

impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ns = self.0.as_nanos();
        for (name, unit) in [
            ("d", 86_400_000_000_000u128),
            ("h", 3_600_000_000_000),
            ("m", 60_000_000_000),
            ("s", 1_000_000_000),
            ("ms", 1_000_000),
            ("us", 1_000),
        ] {
            if ns >= unit && ns.is_multiple_of(unit) {
                return write!(f, "{}{name}", ns / unit);
            }
        }
        write!(f, "{ns}ns")
    }
}

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Size, D::Error> {
        Size::parse(&String::deserialize(d)?).map_err(serde::de::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Interval {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Interval, D::Error> {
        Interval::parse(&String::deserialize(d)?).map_err(serde::de::Error::custom)
    }
}

impl Serialize for Size {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl Serialize for Interval {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl std::str::FromStr for Size {
    type Err = String;
    fn from_str(text: &str) -> Result<Size, String> {
        Size::parse(text)
    }
}

impl std::str::FromStr for Interval {
    type Err = String;
    fn from_str(text: &str) -> Result<Interval, String> {
        Interval::parse(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_and_written() {
        for (text, bytes) in
            [("0B", 0), ("512KiB", 524_288), ("4MiB", 4 << 20), ("1GB", 1_000_000_000), ("1.5 KiB", 1536)]
        {
            assert_eq!(Size::parse(text), Ok(Size(bytes)), "{text}");
            assert_eq!(Size::parse(&Size(bytes).to_string()), Ok(Size(bytes)));
        }
        assert_eq!(Size(4 << 20).to_string(), "4MiB");
    }

    #[test]
    fn intervals_are_read_and_written() {
        for (text, ms) in [
            ("500ms", 500),
            ("30s", 30_000),
            ("5m", 300_000),
            ("24h", 86_400_000),
            ("1h30m", 5_400_000),
            ("0s", 0),
        ] {
            assert_eq!(Interval::parse(text), Ok(Interval(Duration::from_millis(ms))), "{text}");
        }
        assert_eq!(Interval(Duration::from_secs(86_400)).to_string(), "1d");
        assert_eq!(Interval(Duration::from_millis(1500)).to_string(), "1500ms");
    }

    #[test]
    fn invalid_quantity_errors_include_examples() {
        for (text, error) in [
            ("4", "'4' has no unit; write 512KiB, 4MiB, 1GB"),
            ("4Mib", "unknown unit 'Mib'; write 512KiB, 4MiB, 1GB"),
            ("much", "'much' is not a size; write 512KiB, 4MiB, 1GB"),
            ("99999999999TiB", "'99999999999TiB' is not a size; write 512KiB, 4MiB, 1GB"),
        ] {
            assert_eq!(Size::parse(text), Err(error.to_owned()));
        }
        for (text, error) in [
            ("30", "'30' has no unit; write 500ms, 30s, 5m, 24h, 7d"),
            ("30sec", "unknown unit 'sec'; write 500ms, 30s, 5m, 24h, 7d"),
            ("", "'' is not a duration; write 500ms, 30s, 5m, 24h, 7d"),
            ("1h x", "'1h x' is not a duration; write 500ms, 30s, 5m, 24h, 7d"),
        ] {
            assert_eq!(Interval::parse(text), Err(error.to_owned()));
        }
    }

    #[test]
    fn times_are_read_in_every_form() {
        let now = 1_800_000_000_000_000_000;
        let at = |rfc: &str| DateTime::parse_from_rfc3339(rfc).unwrap().timestamp_nanos_opt().unwrap();
        for (text, expected) in [
            ("5m", now - 300_000_000_000),
            ("1h30m", now - 5_400_000_000_000),
            ("5min", now - 300_000_000_000),
            ("07:59", at("2027-01-15T07:59:00Z")),
            ("8:01", at("2027-01-14T08:01:00Z")),
            ("2026-01-27", at("2026-01-27T00:00:00Z")),
            ("2026-01-27T16:47Z", at("2026-01-27T16:47:00Z")),
            ("2026-01-27 16:47", at("2026-01-27T16:47:00Z")),
            ("2026-01-27T16:47:01.5+01:00", at("2026-01-27T15:47:01.5Z")),
            ("2026-01-27T16:47+0100", at("2026-01-27T15:47:00Z")),
            ("1769532420", 1_769_532_420_000_000_000),
        ] {
            assert_eq!(parse_time_bound(text, now, true), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_time_errors_include_examples() {
        for (text, error) in [
            ("5mn", "unknown unit 'mn'; write 5m, 24h, 2026-01-27, 2026-01-27T16:47Z"),
            ("5", "'5' has no unit; write 5m, 24h, 2026-01-27, 2026-01-27T16:47Z"),
            ("2026-13-27", "'2026-13-27' is not a valid time; write 5m, 24h, 2026-01-27, 2026-01-27T16:47Z"),
            ("soon", "'soon' is not a duration; write 5m, 24h, 2026-01-27, 2026-01-27T16:47Z"),
        ] {
            assert_eq!(parse_time_bound(text, 0, true), Err(error.to_owned()));
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(text in "\\PC{0,20}") {
            let _ = (Size::parse(&text), Interval::parse(&text), parse_time_bound(&text, 0, true));
        }
    }
}
