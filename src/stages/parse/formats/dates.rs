//! Dates that contain a month name or do not start with the year.

use super::LineTime;
use super::timestamps::{ParsedTime, TimeFormat, count_digits, midnight, number, offset, time_of_day, zoned};
use crate::event::SECOND;

/// `22/Nov/2026:19:46:55 +0000`, `22 Nov 2026 19:46:55`, `22-Nov-2026 19:46:55`, `11/22/2026 19:46:55`,
/// `22.11.2026 19:46:55`, and Spark's `26/11/22 19:46:55`.
pub(super) fn day_first(b: &[u8], at: usize, digits: usize) -> Option<ParsedTime> {
    let first = number(b, at, digits)?;
    let (separator, mut next) = (b[at + digits], at + digits + 1);
    let named = month(b, next);
    let digits = if named.is_some() { 3 } else { count_digits(b, next, 2) };
    let second = named.or_else(|| number(b, next, digits))?;
    next += digits;
    if b.get(next) != Some(&separator) {
        return None;
    }
    let digits = count_digits(b, next + 1, 4);
    let last = number(b, next + 1, digits)?;
    let full = match digits {
        2 => 2000 + last,
        4 => last,
        _ => return None,
    };
    next += 1 + digits;
    let (year, month, day, format) = match (separator, digits) {
        _ if named.is_some() => (full, second, first, TimeFormat::Month),
        (b'/', 2) if first > 12 && last <= 31 => (2000 + first, second, last, TimeFormat::MonthFirst),
        (b'/', _) if first > 12 => (full, second, first, TimeFormat::MonthFirst),
        (b'/', _) => (full, first, second, TimeFormat::MonthFirst),
        (b'-', 4) if second > 12 => (full, first, second, TimeFormat::Dashes),
        (b'-', 4) | (b'.', _) => (full, second, first, TimeFormat::Dashes),
        _ => return None,
    };
    if !matches!(b.get(next)?, b' ' | b':' | b',' | b'T') {
        return None;
    }
    next += 1;
    while b.get(next) == Some(&b' ') {
        next += 1;
    }
    let (of_day, end, _) = time_of_day(b, next)?;
    let (time, end) = zoned(b, midnight(year, month, day)? + of_day, end);
    Some(ParsedTime { time, end, format, t_separator: false })
}

/// Parses a timestamp that starts with a month or weekday name.
pub(super) fn name_first(b: &[u8], at: usize) -> Option<ParsedTime> {
    let mut next = at;
    let mut weekday = false;
    if let Some(end) = day_of_week(b, at) {
        weekday = true;
        next = end;
        if b.get(next).is_some_and(u8::is_ascii_digit) {
            let digits = count_digits(b, next, 2); // RFC 1123: `Sun, 22 Nov 2026 19:46:55 GMT`
            return day_first(b, next, digits);
        }
    }
    let month = month(b, next)?;
    next += 3;
    while b.get(next).is_some_and(u8::is_ascii_lowercase) {
        next += 1; // the rest of a full name
    }
    next += usize::from(b.get(next) == Some(&b'.'));
    next = skip_padding(b, next)?;
    let digits = count_digits(b, next, 2);
    let day = number(b, next, digits)?;
    next += digits;
    let mut year = None;
    if b.get(next) == Some(&b',') {
        next = skip_padding(b, next + 1)?; // Java: `Nov 22, 2026 7:46:55 PM`
        year = Some(number(b, next, 4)?);
        next += 4;
        if b.get(next) == Some(&b',') {
            next += 1;
        }
    } else if count_digits(b, next + 1, 5) == 4 && b.get(next + 5) == Some(&b' ') {
        year = Some(number(b, next + 1, 4)?); // `Nov 22 2026 19:46:55`
        next += 5;
    }
    next = skip_padding(b, next)?;
    let (of_day, mut end, _) = time_of_day(b, next)?;
    let mut zone = None;
    if year.is_none() {
        // ctime and `date` put the year last, sometimes after a zone.
        let mut zone_end = end;
        if let Some((offset, after)) = offset(b, end) {
            (zone, zone_end) = (Some(offset), after);
        }
        let year_at = zone_end + 1;
        let is_year = b.get(year_at - 1) == Some(&b' ') && count_digits(b, year_at, 5) == 4;
        if is_year && weekday && b.get(year_at + 4).is_none_or(|c| !c.is_ascii_alphanumeric()) {
            year = number(b, year_at, 4);
            end = year_at + 4;
        } else {
            zone = None;
        }
    }
    let Some(year) = year else {
        midnight(1972, month, day)?; // 1972 was a leap year
        let time = LineTime::NoYear { month: month as u8, day: day as u8, of_day };
        return Some(ParsedTime { time, end, format: TimeFormat::Month, t_separator: false });
    };
    let local = midnight(year, month, day)? + of_day;
    let (time, end) = match zone {
        Some(offset) => (LineTime::Known(local - offset * SECOND), end),
        None => zoned(b, local, end),
    };
    Some(ParsedTime { time, end, format: TimeFormat::Month, t_separator: false })
}

/// Returns the number of the month whose three-letter abbreviation is at `at`.
fn month(b: &[u8], at: usize) -> Option<i64> {
    let name = b.get(at..at + 3)?;
    let at = [b"Jan", b"Feb", b"Mar", b"Apr", b"May", b"Jun", b"Jul", b"Aug", b"Sep", b"Oct", b"Nov", b"Dec"]
        .iter()
        .position(|month| name.eq_ignore_ascii_case(*month))?;
    Some(at as i64 + 1)
}

/// Returns the offset after a weekday name and its separator.
fn day_of_week(b: &[u8], at: usize) -> Option<usize> {
    let name = b.get(at..at + 3)?;
    if ![b"Mon", b"Tue", b"Wed", b"Thu", b"Fri", b"Sat", b"Sun"].iter().any(|day| name == *day) {
        return None;
    }
    let comma = usize::from(b.get(at + 3) == Some(&b','));
    skip_padding(b, at + 3 + comma)
}

/// Skips one or two spaces; single-digit days are padded.
fn skip_padding(b: &[u8], at: usize) -> Option<usize> {
    match (b.get(at)?, b.get(at + 1)) {
        (b' ', Some(b' ')) => Some(at + 2),
        (b' ', _) => Some(at + 1),
        _ => None,
    }
}
