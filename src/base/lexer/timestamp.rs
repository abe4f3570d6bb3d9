//! Timestamp parsing.
//!
//! * Parsing starts at the timestamp's first byte; the caller handles the text after it.
//! * An unknown format or an out-of-range month, day or hour gives `None`, never a guess.
//! * The current time is never used: [`LineTime`] records a missing year, date or zone.

use super::date_order::DateOrders;
use super::zone_name;

/// Nanoseconds since the Unix epoch, UTC.
pub type Nanos = i64;

/// Nanoseconds in a second.
pub const SECOND: Nanos = 1_000_000_000;

/// A timestamp as written in a line, possibly incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineTime {
    /// A full time with its zone: nanoseconds since the epoch.
    Known(Nanos),
    /// A date and time without zone: nanoseconds as if it were UTC.
    Local(Nanos),
    /// A date and time without year or zone (RFC 3164, klog).
    NoYear {
        /// 1–12.
        month: u8,
        /// 1–31.
        day: u8,
        /// Nanoseconds since midnight.
        of_day: Nanos,
    },
    /// Only a time of day (env_logger short forms, zerolog's `3:04PM`): nanoseconds since midnight.
    OfDay(Nanos),
    /// A date whose order of day and month depends on the log, and nanoseconds since midnight.
    Unordered(NumericDate, Nanos),
}

/// A date of three numbers that does not start with a four-digit year. At least one order gives a valid date.
// Six bytes, so that `LineTime` fits two words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NumericDate {
    first: u8,
    second: u8,
    /// The hundreds of the last number, and the remainder.
    last: [u8; 2],
    slashes: bool,
    /// The zone's offset in quarter hours, or `NO_ZONE`.
    zone: i8,
}

impl NumericDate {
    const NO_ZONE: i8 = i8::MIN;

    /// The valid orders, each with its time as if it were UTC. The most usual order for the separator is first.
    pub fn readings(self, of_day: Nanos) -> impl Iterator<Item = (DateOrders, Nanos)> {
        let [first, second, century, last] =
            [self.first, self.second, self.last[0], self.last[1]].map(i64::from);
        let year = if century == 0 { 2000 + last } else { century * 100 + last };
        let mut days = [
            (
                DateOrders::YEAR_FIRST,
                midnight(2000 + first, second, last).filter(|_| century == 0 && first > 12),
            ),
            (DateOrders::MONTH_FIRST, midnight(year, first, second)),
            (DateOrders::DAY_FIRST, midnight(year, second, first)),
        ];
        if !self.slashes {
            days.reverse();
        }
        days.into_iter().filter_map(move |(order, day)| Some((order, day? + of_day)))
    }

    /// The orders that give a valid date.
    pub fn orders(self) -> DateOrders {
        self.readings(0).fold(DateOrders::NONE, |all, (order, _)| all.union(order))
    }

    /// The UTC offset, if the timestamp has a zone.
    pub fn offset(self) -> Option<Nanos> {
        (self.zone != NumericDate::NO_ZONE).then(|| i64::from(self.zone) * 900 * SECOND)
    }
}

impl LineTime {
    /// The time, if it has a whole date. One without a zone is taken for UTC.
    pub fn to_nanos(self) -> Option<Nanos> {
        if let LineTime::Known(time) | LineTime::Local(time) = self { Some(time) } else { None }
    }

    /// Reads an unordered date in its most usual order, for a timestamp that has no log as context.
    pub fn in_usual_order(self) -> LineTime {
        let LineTime::Unordered(date, of_day) = self else { return self };
        let Some((_, local)) = date.readings(of_day).next() else { return self };
        date.offset().map_or(LineTime::Local(local), |offset| LineTime::Known(local - offset))
    }
}

/// The format of a timestamp. Some headers occur with only one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeFormat {
    /// `2026-11-22T19:46:55.123Z`, with a `T`, space or other separator.
    Dashes,
    /// `2026/11/22 19:46:55`: Go's `log`, nginx.
    Slashes,
    /// A month by name: `Nov 22 19:46:55`, `22/Nov/2026:19:46:55 +0000`, `Sun Nov 22 19:46:55 2026`.
    Month,
    /// `11/22/26 19:46:55`, `11/22/2026, 7:46:55 PM`.
    MonthFirst,
    /// `19:46:55.123`, `7:46PM`.
    OfDay,
    /// A number since the epoch.
    Number,
}

/// A timestamp found in a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ParsedTime {
    pub time: LineTime,
    /// End offset.
    pub end: usize,
    pub format: TimeFormat,
    /// Whether date and time are joined by a `T`.
    pub t_separator: bool,
}

/// Parses a leading, optionally bracketed timestamp. Returns it and its end offset, including the bracket.
pub fn parse_time_prefix(line: &[u8]) -> Option<(LineTime, usize)> {
    if line.first() == Some(&b'[') {
        let stamp = parse_at(line, 1)?;
        return (line.get(stamp.end) == Some(&b']')).then_some((stamp.time, stamp.end + 1));
    }
    parse_at(line, 0).map(|stamp| (stamp.time, stamp.end))
}

/// Parses the whole text as a timestamp: any format of [`parse_time_prefix`], a bare date or an epoch number.
pub fn parse_time(text: &[u8]) -> Option<LineTime> {
    let text = text.trim_ascii();
    if let Some((time, end)) = parse_time_prefix(text)
        && end == text.len()
    {
        return Some(time);
    }
    match date(text, 0)? {
        (date, end) if end == text.len() => Some(LineTime::Local(date)),
        // ` Z` and ` +02` are zones only at the end of a value; inside a line they may start the message.
        _ => TimeReader::default().read(text),
    }
}

/// Parses an epoch number as seconds, milliseconds, microseconds or nanoseconds, depending on its magnitude.
///
/// Times after 2262 do not fit [`Nanos`]. Values below 100,000,000 (1973) are rejected, because a field called
/// `time` often holds a duration.
pub fn parse_epoch(number: i64) -> Option<LineTime> {
    if let Some(time) = compact_number(number) {
        return Some(LineTime::Local(time));
    }
    let unit = match number {
        100_000_000..100_000_000_000 => SECOND,
        100_000_000_000..100_000_000_000_000 => 1_000_000,
        100_000_000_000_000..100_000_000_000_000_000 => 1_000,
        100_000_000_000_000_000.. => 1,
        _ => return None,
    };
    number.checked_mul(unit).map(LineTime::Known)
}

/// As [`parse_epoch`], for the text of an integer or a floating-point number.
pub fn parse_epoch_text(text: &[u8]) -> Option<LineTime> {
    let text = std::str::from_utf8(text).ok()?;
    text.parse().map_or_else(|_| parse_epoch_float(text.parse().ok()?), parse_epoch)
}

/// Parses `20261122194655` or, with milliseconds, `20261122194655123`. As epoch values these would be centuries in the
/// future.
fn compact_number(number: i64) -> Option<Nanos> {
    let (whole, millis) = match number {
        19_700_101_000_000..=22_001_231_235_959 => (number, 0),
        19_700_101_000_000_000..=22_001_231_235_959_999 => (number / 1_000, number % 1_000),
        _ => return None,
    };
    let (day, clock) = (whole / 1_000_000, whole % 1_000_000);
    let day = midnight(day / 10_000, day / 100 % 100, day % 100)?;
    Some(day + clock_nanos(clock / 10_000, clock / 100 % 100, clock % 100)? + millis * 1_000_000)
}

/// As [`parse_epoch`], for a number with a fraction.
pub fn parse_epoch_float(number: f64) -> Option<LineTime> {
    let unit = match number {
        n if !(1e8..9.2e18).contains(&n) => return None,
        n if n < 1e11 => 1e9,
        n if n < 1e14 => 1e6,
        n if n < 1e17 => 1e3,
        _ => 1.0,
    };
    let whole = number.trunc();
    // Convert the fraction separately and round to microseconds, the precision of current epoch seconds in an `f64`.
    let fraction = ((number - whole) * unit / 1e3).round() as i64 * 1_000;
    (whole as i64).checked_mul(unit as i64)?.checked_add(fraction).map(LineTime::Known)
}

/// Parses a timestamp at `at`.
pub(crate) fn parse_at(b: &[u8], at: usize) -> Option<ParsedTime> {
    match b.get(at)? {
        b'0'..=b'9' => numeric(b, at),
        b'A'..=b'Z' | b'a'..=b'z' => name_first(b, at),
        _ => None,
    }
}

fn numeric(b: &[u8], at: usize) -> Option<ParsedTime> {
    let rest = &b[at..];
    if rest.len() < 6 {
        return None;
    }
    let digits = rest.iter().take(20).take_while(|c| c.is_ascii_digit()).count();
    match (digits, rest.get(digits).copied().unwrap_or(b'\0')) {
        (4, b'-' | b'/' | b'.') => year_first(b, at),
        (1 | 2, b':') => {
            let (of_day, end, _) = time_of_day(b, at)?;
            // `12:34:56:78:9a:bc` is an address, `00:01:23,456 --> ` a subtitle's time.
            let is_hex = |at: usize| b.get(at).is_some_and(u8::is_ascii_hexdigit);
            let is_address = b.get(end) == Some(&b':') && is_hex(end + 1) && is_hex(end + 2);
            let is_time = !is_address && !b[end..].starts_with(b" --> ");
            is_time.then_some(ParsedTime {
                time: LineTime::OfDay(of_day),
                end,
                format: TimeFormat::OfDay,
                t_separator: false,
            })
        }
        (1 | 2, b'/' | b'-' | b'.' | b' ') => day_first(b, at, digits),
        (8, b' ' | b'T' | b'-' | b'_') => compact(b, at),
        _ => None,
    }
    .or_else(|| epoch(b, at, digits))
}

/// `2026-11-22 …` and `2026/11/22 …`.
fn year_first(b: &[u8], at: usize) -> Option<ParsedTime> {
    let (day, end) = date(b, at)?;
    let mut clock = end;
    let t_separator = match b.get(clock)? {
        b'T' | b't' => true,
        b' ' | b'_' | b',' | b':' => false,
        _ => return None,
    };
    clock += 1;
    if b[clock..].starts_with(b"- ") {
        clock += 2; // gin: `2026/11/22 - 19:46:55`
    } else if b[clock..].starts_with(b"at ") {
        clock += 3; // loguru's example
    } else if b.get(clock) == Some(&b' ') {
        clock += 1;
    }
    let (of_day, end, _) = time_of_day(b, clock)?;
    let (time, end) = zoned(b, day + of_day, end);
    let format = if b[at + 4] == b'/' { TimeFormat::Slashes } else { TimeFormat::Dashes };
    Some(ParsedTime { time, end, format, t_separator })
}

/// Fast path of [`year_first`] for the fixed 19-byte layout. `None` is inconclusive.
pub(crate) fn fixed_width(b: &[u8], at: usize) -> Option<ParsedTime> {
    let d: &[u8; 19] = b.get(at..at + 19)?.try_into().ok()?;
    if d[4] != d[7]
        || !matches!(d[4], b'-' | b'/')
        || !matches!(d[10], b' ' | b'T')
        || d[13] != b':'
        || d[16] != b':'
    {
        return None;
    }
    let mut digits = true;
    for at in [0, 1, 2, 3, 5, 6, 8, 9, 11, 12, 14, 15, 17, 18] {
        digits &= d[at].is_ascii_digit();
    }
    if !digits {
        return None;
    }
    let two = |at: usize| i64::from(d[at] & 15) * 10 + i64::from(d[at + 1] & 15);
    let day = midnight(two(0) * 100 + two(2), two(5), two(8))?;
    let of_day = clock_nanos(two(11), two(14), two(17))?;
    let (nanos, end) = fraction_at(b, at + 19);
    // AM/PM or an invalid extra digit may follow. Both are rare, so leave them to the slow path.
    let next = b.get(end).copied().unwrap_or(b'\n');
    let after = if next == b' ' { b.get(end + 1).copied().unwrap_or(b'\n') } else { next };
    if next.is_ascii_digit() || next > 0x7f || matches!(after | 0x20, b'a' | b'p') && am_pm(b, end).is_some()
    {
        return None;
    }
    let local = day + of_day + nanos;
    let (time, end) = match next {
        b'Z' | b' ' | b'+' | b'-' | b'z' | b'U' | b'G' => zoned(b, local, end),
        _ => (LineTime::Local(local), end),
    };
    let format = if d[4] == b'/' { TimeFormat::Slashes } else { TimeFormat::Dashes };
    Some(ParsedTime { time, end, format, t_separator: d[10] == b'T' })
}

/// Parses a year-first date. Returns nanoseconds and the end offset.
fn date(b: &[u8], at: usize) -> Option<(Nanos, usize)> {
    let d = b.get(at..at + 10)?;
    if d[4] != d[7] || !matches!(d[4], b'-' | b'/' | b'.') {
        return None;
    }
    let year = two_digits(d, 0)? * 100 + two_digits(d, 2)?;
    Some((midnight(year, two_digits(d, 5)?, two_digits(d, 8)?)?, at + 10))
}

/// `20261122T194655Z`, `20261122 19:46:55`.
fn compact(b: &[u8], at: usize) -> Option<ParsedTime> {
    let year = two_digits(b, at)? * 100 + two_digits(b, at + 2)?;
    let day = midnight(year, two_digits(b, at + 4)?, two_digits(b, at + 6)?)?;
    let t_separator = b[at + 8] == b'T';
    let (of_day, end) = match time_of_day(b, at + 9) {
        Some((of_day, end, _)) => (of_day, end),
        None => {
            let of_day =
                clock_nanos(two_digits(b, at + 9)?, two_digits(b, at + 11)?, two_digits(b, at + 13)?)?;
            let (fraction, end) = fraction_at(b, at + 15);
            (of_day + fraction, end)
        }
    };
    let (time, end) = zoned(b, day + of_day, end);
    Some(ParsedTime { time, end, format: TimeFormat::Dashes, t_separator })
}

/// `1795377555`, `1795377555.870`, `1795377555870`, microseconds, nanoseconds.
fn epoch(b: &[u8], at: usize, digits: usize) -> Option<ParsedTime> {
    let mut end = at + digits;
    let mut time = match digits {
        10 | 13 | 14 | 16 | 17 | 19 => parse_epoch(
            b[at..end].iter().fold(0i64, |n, c| n.wrapping_mul(10).wrapping_add(i64::from(c - b'0'))),
        )
        .filter(|time| matches!(time, LineTime::Local(_)) == matches!(digits, 14 | 17))?,
        1 => return exponent(b, at),
        _ => return None,
    };
    if b.get(end) == Some(&b'.') && digits < 19 {
        let (nanos, after) = fraction_at(b, end);
        let LineTime::Known(whole) = time else { return None };
        let unit = [SECOND, 1_000_000, 1_000][(digits - 10) / 3];
        time = LineTime::Known(whole.checked_add(nanos / (SECOND / unit))?);
        end = after;
    }
    if b.get(end).is_some_and(|c| c.is_ascii_alphanumeric() || matches!(c, b'.' | b':' | b'-' | b'_' | b'/'))
    {
        return None;
    }
    Some(ParsedTime { time, end, format: TimeFormat::Number, t_separator: false })
}

/// `1.7953775578e+09`: seconds as zap's console writes them.
fn exponent(b: &[u8], at: usize) -> Option<ParsedTime> {
    let digits = count_digits(b, at + 2, 18);
    let end = at + 2 + digits;
    if b.get(at + 1) != Some(&b'.') || b.get(end..end + 4) != Some(b"e+09") {
        return None;
    }
    let seconds: f64 = std::str::from_utf8(&b[at..end + 4]).ok()?.parse().ok()?;
    Some(ParsedTime {
        time: parse_epoch_float(seconds)?,
        end: end + 4,
        format: TimeFormat::Number,
        t_separator: false,
    })
}

/// Parses a time of day. Returns nanoseconds, the end offset and whether seconds are present.
pub(crate) fn time_of_day(b: &[u8], at: usize) -> Option<(Nanos, usize, bool)> {
    let digits = count_digits(b, at, 2);
    if digits == 0 || b.get(at + digits) != Some(&b':') {
        return None;
    }
    let (mut hour, mut end) = (number(b, at, digits)?, at + digits + 1);
    let minute = two_digits(b, end)?;
    end += 2;
    let (mut second, mut nanos, mut seconds) = (0, 0, false);
    if b.get(end) == Some(&b':') && count_digits(b, end + 1, 2) == 2 {
        second = two_digits(b, end + 1)?;
        (nanos, end) = fraction_at(b, end + 3);
        seconds = true;
    }
    if let Some((afternoon, after)) = am_pm(b, end) {
        if hour == 0 || hour > 12 {
            return None;
        }
        hour = hour % 12 + if afternoon { 12 } else { 0 };
        end = after;
    } else if !seconds
        && b.get(end).is_some_and(|c| c.is_ascii_alphanumeric() && !matches!(c, b'Z' | b'z') || *c == b':')
    {
        return None;
    }
    if b.get(end).is_some_and(u8::is_ascii_digit) {
        return None;
    }
    Some((clock_nanos(hour, minute, second)? + nanos, end, seconds))
}

/// Parses `AM`, `PM` or `p.m.` after an optional space. Returns whether it is PM, and the end offset.
fn am_pm(b: &[u8], at: usize) -> Option<(bool, usize)> {
    let mut at = at;
    if b.get(at) == Some(&b' ') {
        at += 1;
    } else if b[at..].starts_with("\u{202f}".as_bytes()) {
        at += 3; // Java 20 and later
    }
    let (afternoon, end) = match b.get(at..)? {
        [b'P', b'M', ..] | [b'p', b'm', ..] => (true, at + 2),
        [b'A', b'M', ..] | [b'a', b'm', ..] => (false, at + 2),
        [letter @ (b'a' | b'p'), b'.', b'm', b'.', ..] => (*letter == b'p', at + 4),
        _ => return None,
    };
    b.get(end).is_none_or(|c| !c.is_ascii_alphanumeric()).then_some((afternoon, end))
}

/// Parses fractional seconds (`.123456`, `,126`, `:126`). Returns nanoseconds and the end offset.
fn fraction_at(b: &[u8], at: usize) -> (Nanos, usize) {
    match b.get(at) {
        Some(b'.' | b',') => {}
        Some(b':') if count_digits(b, at + 1, 4) == 3 => {}
        _ => return (0, at),
    }
    let end = at + 1 + count_digits(b, at + 1, usize::MAX);
    // Digits between commas are a CSV column.
    let is_column = b[at] == b',' && b.get(end) == Some(&b',');
    if end == at + 1 || is_column { (0, at) } else { (fraction_digits(&b[at + 1..end]).unwrap_or(0), end) }
}

/// Applies the zone that follows a local time, if any.
pub(crate) fn zoned(b: &[u8], local: Nanos, end: usize) -> (LineTime, usize) {
    match zone_at(b, end) {
        Some((Some(offset), end)) => (LineTime::Known(local - offset * SECOND), end),
        Some((None, end)) => (LineTime::Local(local), end),
        None => (LineTime::Local(local), end),
    }
}

/// Parses a zone at `at`, after an optional space. Returns its UTC offset in seconds, if known, and its end.
fn zone_at(b: &[u8], at: usize) -> Option<(Option<i64>, usize)> {
    let (blank, at) = match b.get(at)? {
        b' ' => (true, at + 1),
        b'Z' | b'z' if b.get(at + 1).is_none_or(|c| !c.is_ascii_alphanumeric()) => {
            return Some((Some(0), at + 1));
        }
        b'+' | b'-' | b'U' | b'G' => (false, at),
        _ => return None,
    };
    if b.get(at)?.is_ascii_uppercase() {
        let (offset, end) = zone_name::parse_at(b, at)?;
        // Java and JavaScript: `GMT+05:30`.
        let shifted = numeric_zone(b, end).filter(|_| offset == Some(0));
        return Some(shifted.map_or((offset, end), |(offset, end)| (Some(offset), end)));
    }
    let (offset, mut end) = numeric_zone(b, at)?;
    if blank && end == at + 3 {
        // A message may start with `-12`, but not with `-03`.
        let is_padded = b[at + 1] == b'0' && matches!(b.get(end), Some(b' ' | b':'));
        if !is_padded && !zone_name::precedes_header(b, end) {
            return None;
        }
    } else if blank && b.get(end) == Some(&b' ') {
        // Go prints the zone's name after the offset, or repeats the offset if there is no name.
        let name = zone_name::parse_at(b, end + 1).filter(|(named, _)| named.is_none_or(|n| n == offset));
        let number = numeric_zone(b, end + 1).filter(|(repeated, _)| *repeated == offset);
        end = name.map(|(_, end)| end).or(number.map(|(_, end)| end)).unwrap_or(end);
    }
    if b.get(end) == Some(&b'[')
        && let Some(close) = b[end..].iter().take(40).position(|c| *c == b']')
        && b[end..end + close].contains(&b'/')
    {
        end += close + 1; // Java: `+01:00[Europe/Berlin]`
    }
    Some((Some(offset), end))
}

/// Parses `+07`, `+0530` or `-03:00`. Returns the offset in seconds and its end.
#[inline]
fn numeric_zone(b: &[u8], at: usize) -> Option<(i64, usize)> {
    let sign = match b.get(at)? {
        b'+' => 1,
        b'-' => -1,
        _ => return None,
    };
    let hours = two_digits(b, at + 1)?;
    let (minutes, end) = match (count_digits(b, at + 1, 5), b.get(at + 3)) {
        (4, _) => (two_digits(b, at + 3)?, at + 5),
        // Amazon RDS puts a colon and the client's address after the zone.
        (2, Some(b':'))
            if count_digits(b, at + 4, 3) == 2
                && !(b.get(at + 6) == Some(&b'.') && count_digits(b, at + 7, 1) == 1) =>
        {
            (two_digits(b, at + 4)?, at + 6)
        }
        (2, _) => (0, at + 3),
        _ => return None,
    };
    (hours <= 14 && minutes <= 59).then_some((sign * (hours * 3_600 + minutes * 60), end))
}

#[inline]
pub(crate) fn two_digits(b: &[u8], at: usize) -> Option<i64> {
    let pair = b.get(at..at + 2)?;
    let (tens, ones) = (pair[0].wrapping_sub(b'0'), pair[1].wrapping_sub(b'0'));
    (tens < 10 && ones < 10).then(|| i64::from(tens) * 10 + i64::from(ones))
}

/// Counts consecutive digits at `at`, up to `limit`.
pub(crate) fn count_digits(b: &[u8], at: usize, limit: usize) -> usize {
    b.get(at..).map_or(0, |b| b.iter().take(limit).take_while(|c| c.is_ascii_digit()).count())
}

/// Parses exactly `digits` digits at `at`.
pub(crate) fn number(b: &[u8], at: usize, digits: usize) -> Option<i64> {
    if digits == 0 || digits > 18 {
        return None;
    }
    b.get(at..at + digits)?
        .iter()
        .try_fold(0, |n, c| c.is_ascii_digit().then(|| n * 10 + i64::from(c - b'0')))
}

/// The start of a calendar day. The range of years leaves room to add a time of day and a zone without overflow.
pub(crate) fn midnight(year: i64, month: i64, day: i64) -> Option<Nanos> {
    let days = match month {
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        1..=12 => 31,
        _ => return None,
    };
    if day < 1 || day > days || !(1700..=2261).contains(&year) {
        return None;
    }
    Some(days_from_civil(year, month as u32, day as u32) * 86_400 * SECOND)
}

#[inline]
pub(crate) fn clock_nanos(hour: i64, minute: i64, second: i64) -> Option<Nanos> {
    (hour < 24 && minute < 60 && second <= 60).then(|| (hour * 3_600 + minute * 60 + second) * SECOND)
}

/// klog's `1122 19:46:55.123456`, and with a year `20261122 19:46:55.123456`.
pub(crate) fn month_day(b: &[u8], at: usize) -> Option<(LineTime, usize)> {
    if count_digits(b, at, 9) == 8 {
        let stamp = compact(b, at).filter(|_| b.get(at + 8) == Some(&b' '))?;
        return Some((stamp.time, stamp.end));
    }
    let (month, day) = (two_digits(b, at)?, two_digits(b, at + 2)?);
    midnight(1972, month, day)?;
    if b.get(at + 4) != Some(&b' ') {
        return None;
    }
    let (of_day, end, seconds) = time_of_day(b, at + 5)?;
    let time = LineTime::NoYear { month: month as u8, day: day as u8, of_day };
    seconds.then_some((time, end))
}

/// `11-22 19:46:55`.
pub(crate) fn without_year(b: &[u8], at: usize) -> Option<ParsedTime> {
    if b.get(at + 2) != Some(&b'-') || b.get(at + 5) != Some(&b' ') {
        return None;
    }
    let (month, day) = (two_digits(b, at)?, two_digits(b, at + 3)?);
    midnight(1972, month, day)?;
    let (of_day, end, seconds) = time_of_day(b, at + 6)?;
    let time = LineTime::NoYear { month: month as u8, day: day as u8, of_day };
    seconds.then_some(ParsedTime { time, end, format: TimeFormat::Dashes, t_separator: false })
}

/// Tornado's `261122 19:46:55`.
pub(crate) fn short_date(b: &[u8], at: usize) -> Option<(LineTime, usize)> {
    if count_digits(b, at, 7) != 6 || b.get(at + 6) != Some(&b' ') {
        return None;
    }
    let day = midnight(2000 + two_digits(b, at)?, two_digits(b, at + 2)?, two_digits(b, at + 4)?)?;
    let (of_day, end, seconds) = time_of_day(b, at + 7)?;
    seconds.then_some((LineTime::Local(day + of_day), end))
}

/// Parses a leading `[2026-11-22][19:46:55]`. Also returns the offset of the last bracket.
pub(crate) fn separate_brackets(b: &[u8]) -> Option<(ParsedTime, usize)> {
    let (day, end) = date(b, 1)?;
    let clock = end + if b.get(end + 1) == Some(&b' ') { 3 } else { 2 };
    if b.get(end) != Some(&b']') || b.get(clock - 1) != Some(&b'[') {
        return None;
    }
    let (of_day, end, _) = time_of_day(b, clock)?;
    let (time, end) = zoned(b, day + of_day, end);
    (b.get(end) == Some(&b']'))
        .then_some((ParsedTime { time, end, format: TimeFormat::Dashes, t_separator: false }, end))
}

/// `22/Nov/2026:19:46:55 +0000`, `22 Nov 2026 19:46:55`, `22-Nov-2026 19:46:55`, `11/22/2026 19:46:55`,
/// `22.11.2026 19:46:55`, and Spark's `26/11/22 19:46:55`.
fn day_first(b: &[u8], at: usize, digits: usize) -> Option<ParsedTime> {
    let first = number(b, at, digits)?;
    let (separator, mut next) = (*b.get(at + digits)?, at + digits + 1);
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
        4 if last >= 100 => last,
        _ => return None,
    };
    next += 1 + digits;
    let format = match (separator, digits) {
        _ if named.is_some() => TimeFormat::Month,
        (b'/', _) => TimeFormat::MonthFirst,
        (b'-', 4) | (b'.', _) => TimeFormat::Dashes,
        _ => return None,
    };
    if !matches!(b.get(next)?, b' ' | b':' | b',' | b'T') {
        return None;
    }
    next += if b[next..].starts_with(b"::") { 2 } else { 1 }; // Erlang doubles the colon
    while b.get(next) == Some(&b' ') {
        next += 1;
    }
    let (of_day, end, _) = time_of_day(b, next)?;
    if named.is_some() || separator == b'.' {
        let (time, end) = zoned(b, midnight(full, second, first)? + of_day, end);
        return Some(ParsedTime { time, end, format, t_separator: false });
    }
    let (offset, end) = zone_at(b, end).unwrap_or((None, end));
    let date = NumericDate {
        first: first as u8,
        second: second as u8,
        last: [(last / 100) as u8, (last % 100) as u8],
        slashes: separator == b'/',
        zone: offset.map_or(NumericDate::NO_ZONE, |seconds| (seconds / 900) as i8),
    };
    date.readings(of_day).next()?;
    let time = LineTime::Unordered(date, of_day);
    Some(ParsedTime { time, end, format, t_separator: false })
}

/// Parses a timestamp that starts with a month or weekday name.
fn name_first(b: &[u8], at: usize) -> Option<ParsedTime> {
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
        if let Some((offset, after)) = zone_at(b, end) {
            (zone, zone_end) = (offset, after);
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
/// Days from 1970-01-01 to a civil date.
///
/// Howard Hinnant, "chrono-Compatible Low-Level Date Algorithms", `days_from_civil`.
fn days_from_civil(year: i64, month: u32, day: u32) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year - era * 400;
    let shifted = i64::from((month + 9) % 12);
    let day_of_year = (153 * shifted + 2) / 5 + i64::from(day) - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    era * 146_097 + day_of_era - 719_468
}

/// Fast path for ISO 8601 timestamps that caches the last date and minute.
#[derive(Clone, Debug)]
pub struct TimeReader {
    /// Prefix of the last timestamp; `base` is its value.
    minute: [u8; 16],
    base: Nanos,
}

impl Default for TimeReader {
    fn default() -> Self {
        TimeReader { minute: *b"1970-01-01T00:00", base: 0 }
    }
}

impl TimeReader {
    /// Reads an RFC 3339 time in UTC (`2025-01-27T16:47:30.124550668Z`), as container engines write it.
    ///
    /// Anything else, offsets included, is `None`: see [`parse_rfc3339`].
    #[inline(always)]
    pub fn read_utc(&mut self, t: &[u8]) -> Option<Nanos> {
        let (body, [rest @ .., b'Z']) = t.split_first_chunk()? else { return None };
        Some(self.whole_seconds(body)? + fraction(rest)?)
    }

    /// Reads all of `t`, with any zone or none: `2026-11-22 19:46:55,898`, `2026-11-22T19:46:55+02:00`.
    #[inline(always)]
    pub fn read(&mut self, t: &[u8]) -> Option<LineTime> {
        let (body, rest) = t.split_first_chunk()?;
        let (part, zone) = rest.split_at(match rest.first() {
            Some(b'.' | b',') => 1 + count_digits(rest, 1, usize::MAX),
            _ => 0,
        });
        let local = self.whole_seconds(body)? + fraction(part)?;
        match zone.strip_prefix(b" ").unwrap_or(zone) {
            b"" => Some(LineTime::Local(local)),
            b"Z" => Some(LineTime::Known(local)),
            zone => {
                let (time, end) = zoned(zone, local, 0);
                (end == zone.len()).then_some(time)
            }
        }
    }

    #[inline(always)]
    fn whole_seconds(&mut self, body: &[u8; 19]) -> Option<Nanos> {
        if self.minute != body[..16] {
            self.base = minute_start(body)?;
            self.minute.copy_from_slice(&body[..16]);
        }
        let second = two_digits(body, 17).filter(|_| body[16] == b':')?;
        Some(self.base + clock_nanos(0, 0, second)?)
    }
}

fn minute_start(b: &[u8; 19]) -> Option<Nanos> {
    if b[4] != b'-' || !matches!(b[10], b'T' | b't' | b' ') || b[13] != b':' {
        return None;
    }
    Some(date(b, 0)?.0 + clock_nanos(two_digits(b, 11)?, two_digits(b, 14)?, 0)?)
}

/// Reads any RFC 3339 time, with `Z` or an offset.
pub fn parse_rfc3339(t: &[u8]) -> Option<Nanos> {
    if let Some(ns) = TimeReader::default().read_utc(t) {
        return Some(ns);
    }
    let text = std::str::from_utf8(t).ok()?;
    chrono::DateTime::parse_from_rfc3339(text).ok()?.timestamp_nanos_opt()
}

/// Nanoseconds per unit of each fractional digit.
const DIGIT_WEIGHTS: [u32; 9] = [100_000_000, 10_000_000, 1_000_000, 100_000, 10_000, 1_000, 100, 10, 1];

/// A fraction of a second with its point (`.5`, `,126`, or nothing), in nanoseconds; digits past the ninth are dropped.
#[inline(always)]
pub fn fraction(f: &[u8]) -> Option<Nanos> {
    // Container engines write nine digits in 90 % of timestamps.
    if let [b'.', first @ .., last] = f
        && let Ok(eight) = first.try_into()
        && last.is_ascii_digit()
    {
        return Some(Nanos::from(eight_digits(eight)? * 10 + u32::from(last - b'0')));
    }
    any_fraction(f)
}

fn any_fraction(f: &[u8]) -> Option<Nanos> {
    match f {
        [] => Some(0),
        [b'.' | b',', digits @ ..] if !digits.is_empty() => fraction_digits(digits),
        _ => None,
    }
}

#[inline(always)]
fn fraction_digits(digits: &[u8]) -> Option<Nanos> {
    // Branch-free, and the digits are converted independently.
    let (mut ns, mut valid) = (0u32, true);
    for (digit, weight) in digits.iter().zip(DIGIT_WEIGHTS) {
        let digit = digit.wrapping_sub(b'0');
        valid &= digit < 10;
        ns = ns.wrapping_add(u32::from(digit).wrapping_mul(weight));
    }
    let rest = digits.get(DIGIT_WEIGHTS.len()..).unwrap_or_default();
    (valid && rest.iter().all(u8::is_ascii_digit)).then_some(Nanos::from(ns))
}

/// Parses eight digits at once (SWAR).
#[inline]
fn eight_digits(digits: [u8; 8]) -> Option<u32> {
    const UPPER: u64 = 0xf0f0_f0f0_f0f0_f0f0;
    const ZEROS: u64 = 0x3030_3030_3030_3030;
    let word = u64::from_le_bytes(digits);
    // A byte is a digit if its high nibble is 3 both before and after adding 6.
    if word & UPPER != ZEROS || word.wrapping_add(0x0606_0606_0606_0606) & UPPER != ZEROS {
        return None;
    }
    // Combine neighbours into 2-, 4- and 8-digit numbers. The first digit is in the lowest byte.
    let twos = (word - ZEROS).wrapping_mul(10 << 8 | 1) >> 8 & 0x00ff_00ff_00ff_00ff;
    let fours = twos.wrapping_mul(100 << 16 | 1) >> 16 & 0x0000_ffff_0000_ffff;
    Some((fours.wrapping_mul(10_000 << 32 | 1) >> 32) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_timestamps_are_rejected() {
        for bad in [
            "",
            "Z",
            "2025-01-27",
            "2025-13-27T16:47:30Z",
            "2025-01-27T16:47:30",
            "2025-01-27T16:47:30.Z",
            "2025-01-27T16:47:3xZ",
            "2025-01-27T16:47:30.12a4Z",
        ] {
            assert_eq!(TimeReader::default().read_utc(bad.as_bytes()), None, "{bad}");
        }
    }

    proptest::proptest! {
        #[test]
        fn fixed_width_matches_general_path(
            text in r"20[0-9]{2}(-[01][0-9]-|/[01][0-9]/)[0-3][0-9][ T][0-2][0-9]:[0-6][0-9]:[0-6][0-9]([.,][0-9]{1,10})?(Z|\+02:00| UTC| PM| INFO|)",
        ) {
            if let Some(fast) = fixed_width(text.as_bytes(), 0) {
                let plain = year_first(text.as_bytes(), 0).unwrap();
                proptest::prop_assert_eq!((fast.time, fast.end, fast.format), (plain.time, plain.end, plain.format));
            }
        }
    }

    #[test]
    fn nine_digit_fast_path_matches_general_path() {
        for at in 0..9 {
            for byte in 0..=u8::MAX {
                let mut digits = *b".123456789";
                digits[at + 1] = byte;
                let text = std::str::from_utf8(&digits[1..]).ok();
                let number = text.filter(|_| byte.is_ascii_digit()).and_then(|text| text.parse().ok());
                assert_eq!(fraction(&digits), number, "{byte} at {at}");
            }
        }
    }

    #[test]
    fn parses_iso_8601_variants() {
        let noon = 1_795_348_800 * SECOND;
        let mut reader = TimeReader::default();
        for (text, time) in [
            ("2026-11-22T12:00:00Z", Some(LineTime::Known(noon))),
            ("2026-11-22T14:00:00.5+02:00", Some(LineTime::Known(noon + SECOND / 2))),
            ("2026-11-22 12:00:00,250", Some(LineTime::Local(noon + SECOND / 4))),
            ("2026-11-22 12:00:00 UTC", Some(LineTime::Known(noon))),
            ("2026-11-22T07:00:00-0500", Some(LineTime::Known(noon))),
            ("2026-11-22T12:00", None),
            ("2026-13-22T12:00:00Z", None),
            ("2026-11-22T12:00:00.Z", None),
            ("2026-11-22T12:00:00Zx", None),
        ] {
            assert_eq!(reader.read(text.as_bytes()), time, "{text}");
        }
    }

    #[test]
    fn every_reader_rejects_impossible_times() {
        let zeros = "\0".repeat(16) + ":00Z";
        for text in [
            "2262-04-11T23:47:17Z",
            "2026-02-31T12:00:00Z",
            "2026-11-22T24:30:00Z",
            "2026-11-22T12:00:69Z",
            "2026-11-22T12:00:00+99:99",
            "9999999999",
            "9999999999999",
            "9223372036.9",
            "Sun 22",
            &zeros,
        ] {
            let b = text.as_bytes();
            assert_eq!(parse_rfc3339(b), None, "{text}");
            assert_eq!(
                [TimeReader::default().read(b), parse_time(b), parse_epoch_text(b)],
                [None; 3],
                "{text}"
            );
        }
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn readers_agree_with_chrono(
            minute in "2[01][0-9]{2}-[01][0-9]-[0-3][0-9]T[0-2][0-9]:[0-6][0-9]",
            rest in r":[0-6][0-9](\.[0-9]{0,11})?(Z|[+-]0[0-9]:[0-6]0)",
        ) {
            let text = minute + &rest;
            let nanos = chrono::DateTime::parse_from_rfc3339(&text).ok().and_then(|t| t.timestamp_nanos_opt());
            let b = text.as_bytes();
            assert_eq!(parse_rfc3339(b), nanos);
            assert_eq!([TimeReader::default().read(b), parse_time(b)], [nanos.map(LineTime::Known); 2]);
        }
    }
}
