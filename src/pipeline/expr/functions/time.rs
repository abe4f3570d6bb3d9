//! Functions that parse and format times.

use chrono::format::{Fixed, Item, Parsed, parse_and_remainder};
use chrono::{DateTime, Datelike};

use super::Invocation;
use crate::base::config::units;
use crate::base::event::time_resolution::{DefaultZone, ZoneState, resolve};
use crate::base::event::{NO_TIME, Nanos, SECOND, Value};
use crate::base::lexer::timestamp::{self, LineTime};
use crate::base::text::template::write_value;
use crate::pipeline::expr::ZONE;
use crate::pipeline::expr::arithmetic::{self, Operator};
use crate::pipeline::expr::value::quantity;

const DAY: Nanos = 86_400 * SECOND;

pub(super) fn parse<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    if let time @ Value::Time(_) = call.values[0] {
        if call.compiled.zone.is_some() && call.compiled.warned.set(()).is_ok() {
            tracing::warn!(
                "`time` ignores its zone for a value that `parse` has already read as a time; set `timezone` in `parse`"
            );
        }
        return Some(time);
    }
    if let Some(unit) = call.compiled.unit {
        return from_epoch(call.values[0], unit);
    }
    write_value(call.values[0], out);
    let text = std::str::from_utf8(out).ok()?.trim();
    let (row, read_at) = (call.event.row(), call.event.batch.read_at);
    let near = [row.timestamp, row.engine_time].into_iter().find(|time| *time != NO_TIME).unwrap_or(read_at);
    let time = match &call.compiled.time_format {
        Some(items) => parse_formatted(text, items, near, zone_of(call))?,
        None => timestamp::parse_time(text.as_bytes())
            .or_else(|| timestamp::parse_epoch_text(text.as_bytes()))
            .or_else(|| parse_short(text))?,
    };
    resolve(time, NO_TIME, near, zone_of(call), &mut ZoneState::default()).0.map(Value::Time)
}

/// The zone that the call names, or else that of the command. `None` is UTC.
fn zone_of(call: &Invocation<'_>) -> Option<DefaultZone> {
    call.compiled.zone.or(ZONE.get().copied().filter(|zone| *zone != DefaultZone::Fixed(0)))
}

fn from_epoch(value: Value<'_>, unit: Nanos) -> Option<Value<'static>> {
    let number = quantity(value)?;
    let Value::Duration(nanos) = arithmetic::apply(number, Operator::Multiply, Value::Duration(unit))? else {
        return None;
    };
    // A float has no significant digits below microseconds.
    let nanos = if matches!(number, Value::Float(_)) { nanos.checked_add(500)? / 1000 * 1000 } else { nanos };
    (nanos != NO_TIME).then_some(Value::Time(nanos))
}

/// Parses a date, or a time without seconds.
fn parse_short(text: &str) -> Option<LineTime> {
    let time = units::parse_time(text, true)?;
    if text.len() <= "2026-01-27T16:47".len() { local(time) } else { Some(LineTime::Known(time)) }
}

/// A time without zone, unless a zone's offset could make it overflow.
fn local(nanos: Nanos) -> Option<LineTime> {
    nanos.checked_abs()?.checked_add(DAY).map(|_| LineTime::Local(nanos))
}

/// Reads all of `text`. Returns the name that `%Z` matched, which chrono would skip.
fn read_items<'t>(parsed: &mut Parsed, mut text: &'t str, items: &[Item<'_>]) -> Option<Option<&'t str>> {
    let mut name = None;
    for (at, item) in items.iter().enumerate() {
        let after_comma = text.strip_prefix(',').unwrap_or_default();
        let digits = after_comma.bytes().take_while(u8::is_ascii_digit).count();
        let expects_comma =
            || matches!(items.get(at + 1), Some(Item::OwnedLiteral(next)) if next.starts_with(','));
        text = match item {
            Item::Fixed(Fixed::TimezoneName) => {
                let (word, rest) = text.split_at(zone_length(text));
                name = Some(word);
                rest
            }
            // Python and log4j write a comma before the fraction.
            Item::Fixed(Fixed::Nanosecond) if digits > 0 && !expects_comma() => {
                let (digits, rest) = after_comma.split_at(digits);
                parse_and_remainder(parsed, &format!(".{digits}"), [item].into_iter()).ok()?;
                rest
            }
            _ => parse_and_remainder(parsed, text, [item].into_iter()).ok()?,
        };
    }
    text.is_empty().then_some(name)
}

/// The length of the zone at the start of `text`: `CEST`, `+03`, `GMT+05:30`, `America/Port-au-Prince`.
fn zone_length(text: &str) -> usize {
    let word = text.find(|c: char| !c.is_ascii_alphanumeric() && !"/_+-:".contains(c)).unwrap_or(text.len());
    text[..word].trim_end_matches(['-', ':']).len()
}

/// Parses text in a time format. Without a year, the date is the latest one up to a day after `near`.
fn parse_formatted(
    text: &str,
    items: &[Item<'_>],
    near: Nanos,
    zone: Option<DefaultZone>,
) -> Option<LineTime> {
    let mut parsed = Parsed::new();
    let zone_name = read_items(&mut parsed, text, items)?;
    if let Some(seconds) = parsed.timestamp() {
        return seconds
            .checked_mul(SECOND)?
            .checked_add(parsed.nanosecond().unwrap_or(0).into())
            .map(LineTime::Known);
    }
    if parsed.hour_mod_12().is_none() {
        parsed.set_hour(0).ok()?;
    }
    if parsed.minute().is_none() {
        parsed.set_minute(0).ok()?;
    }
    if parsed.year().or(parsed.year_mod_100()).or(parsed.isoyear()).is_none() && near != NO_TIME {
        let latest = DateTime::from_timestamp_nanos(near.saturating_add(DAY));
        let is_last_year = (parsed.month()?, parsed.day()?) > (latest.month(), latest.day());
        parsed.set_year(i64::from(latest.year()) - i64::from(is_last_year)).ok()?;
    }
    if parsed.offset().is_some() {
        return parsed.to_datetime().ok()?.timestamp_nanos_opt().map(LineTime::Known);
    }
    let nanos = parsed.to_naive_datetime_with_offset(0).ok()?.and_utc().timestamp_nanos_opt()?;
    let time = local(nanos)?;
    match zone_name {
        Some(name) => Some(LineTime::Known(DefaultZone::from_name(name, zone, nanos)?.to_utc(nanos, near))),
        None => Some(time),
    }
}

pub(super) fn format<'a>(call: &Invocation<'a>, out: &'a mut Vec<u8>) -> Option<Value<'a>> {
    let Value::Time(nanos) = quantity(call.values[0])? else { return None };
    let (time, items) = (DateTime::from_timestamp_nanos(nanos), call.compiled.time_format.as_ref()?.iter());
    let formatted = match zone_of(call) {
        None => time.format_with_items(items),
        Some(zone @ DefaultZone::Fixed(_)) => zone.show(nanos).format_with_items(items),
        Some(DefaultZone::Named(zone)) => time.with_timezone(&zone).format_with_items(items),
    };
    let mut text = String::from_utf8(std::mem::take(out)).ok()?;
    formatted.write_to(&mut text).ok()?;
    *out = text.into_bytes();
    Some(Value::Text(out))
}
