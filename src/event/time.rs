//! Timestamps as nanoseconds since the Unix epoch, with RFC 3339 parsing and formatting.

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::{DateTime, Datelike, Timelike};

pub use crate::lexer::timestamp::{Nanos, SECOND, days_from_civil};

/// Sentinel for a missing time.
pub const NO_TIME: Nanos = i64::MIN;

/// The current time by the system clock.
pub fn unix_now() -> Nanos {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(Nanos::MAX)
}

/// Parses one partition's timestamps, caching the last date and minute.
#[derive(Clone, Debug, Default)]
pub struct TimeReader {
    /// Prefix of the last timestamp, such as `2025-01-27T16:47`; `base` is its value.
    minute: [u8; 16],
    base: Nanos,
}

fn two_digits(b: &[u8]) -> Option<i64> {
    let (a, b) = (b[0].wrapping_sub(b'0'), b[1].wrapping_sub(b'0'));
    (a < 10 && b < 10).then(|| i64::from(a) * 10 + i64::from(b))
}

impl TimeReader {
    /// Reads an RFC 3339 time in UTC (`2025-01-27T16:47:30.124550668Z`), as container engines write it.
    ///
    /// Anything else, offsets included, is `None`: see [`parse_rfc3339`].
    #[inline(always)]
    pub fn read_utc(&mut self, t: &[u8]) -> Option<Nanos> {
        let (body, end) = (t.get(..19)?, t.len() - 1);
        if t[end] != b'Z' || end < 19 {
            return None;
        }
        if self.minute != body[..16] {
            self.base = minute_start(body)?;
            self.minute.copy_from_slice(&body[..16]);
        }
        if body[16] != b':' {
            return None;
        }
        let second = two_digits(&body[17..19])?;
        if second > 60 {
            return None;
        }
        Some(self.base + second * SECOND + fraction(&t[19..end])?)
    }
}

fn minute_start(b: &[u8]) -> Option<Nanos> {
    if b[4] != b'-' || b[7] != b'-' || !matches!(b[10], b'T' | b't' | b' ') || b[13] != b':' {
        return None;
    }
    let year = two_digits(&b[0..2])? * 100 + two_digits(&b[2..4])?;
    let (month, day) = (two_digits(&b[5..7])? as u32, two_digits(&b[8..10])? as u32);
    let (hour, minute) = (two_digits(&b[11..13])?, two_digits(&b[14..16])?);
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) || hour > 23 || minute > 59 {
        return None;
    }
    let seconds = days_from_civil(year, month, day) * 86_400 + hour * 3_600 + minute * 60;
    seconds.checked_mul(SECOND)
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
    let Some((point, digits)) = f.split_first() else { return Some(0) };
    if !matches!(point, b'.' | b',') || digits.is_empty() {
        return None;
    }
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

/// Reads any RFC 3339 time, with `Z` or an offset.
pub fn parse_rfc3339(t: &[u8]) -> Option<Nanos> {
    if let Some(ns) = TimeReader::default().read_utc(t) {
        return Some(ns);
    }
    let text = std::str::from_utf8(t).ok()?;
    DateTime::parse_from_rfc3339(text).ok()?.timestamp_nanos_opt()
}

/// Formats UTC timestamps, caching the last second.
#[derive(Clone, Debug)]
pub struct TimeWriter {
    second: i64,
    text: [u8; 20],
}

impl Default for TimeWriter {
    fn default() -> Self {
        TimeWriter { second: i64::MIN, text: [0; 20] }
    }
}

impl TimeWriter {
    /// Appends `2025-01-27T16:47:30.124550668Z`: nine digits always, so that text order is time order.
    pub fn write(&mut self, t: Nanos, out: &mut Vec<u8>) {
        let (second, mut ns) = (t.div_euclid(SECOND), t.rem_euclid(SECOND));
        if self.second != second {
            let date = DateTime::from_timestamp(second, 0).unwrap_or_default();
            write_digits(&mut self.text[0..4], date.year() as u32);
            self.text[4] = b'-';
            write_digits(&mut self.text[5..7], date.month());
            self.text[7] = b'-';
            write_digits(&mut self.text[8..10], date.day());
            self.text[10] = b'T';
            write_digits(&mut self.text[11..13], date.hour());
            self.text[13] = b':';
            write_digits(&mut self.text[14..16], date.minute());
            self.text[16] = b':';
            write_digits(&mut self.text[17..19], date.second());
            self.text[19] = b'.';
            self.second = second;
        }
        out.extend_from_slice(&self.text);
        let mut digits = [b'0'; 10];
        for digit in digits[..9].iter_mut().rev() {
            *digit = b'0' + (ns % 10) as u8;
            ns /= 10;
        }
        digits[9] = b'Z';
        out.extend_from_slice(&digits);
    }
}

/// Fills `out` with the last digits of a number.
fn write_digits(out: &mut [u8], mut number: u32) {
    for digit in out.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

/// A time as [`TimeWriter`] writes it.
pub fn to_rfc3339(t: Nanos) -> String {
    let mut out = Vec::with_capacity(30);
    TimeWriter::default().write(t, &mut out);
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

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

    proptest! {
        #[test]
        fn reading_agrees_with_chrono(ns in 0i64..4_000_000_000 * SECOND) {
            let text = to_rfc3339(ns);
            prop_assert_eq!(TimeReader::default().read_utc(text.as_bytes()), Some(ns));
            prop_assert_eq!(DateTime::parse_from_rfc3339(&text).unwrap().timestamp_nanos_opt(), Some(ns));
        }
    }
}
