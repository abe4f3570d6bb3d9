//! Bounds the times of the records in a block of raw text, without parsing the records.
//!
//! Which timestamp of a line is its record's time depends on its format, so every one counts. Each timestamp that
//! [`timestamp`](crate::base::lexer::timestamp) reads has a date, a time of day or a long number, and the search finds those.
//! If one of them does not give a time by itself, the block has no known bounds and must be parsed.

use fearless_simd::{Level, Simd, dispatch, prelude::*, u8x64};
use memchr::{memchr, memmem};

use super::block_search::reveal;
use crate::base::event::time_resolution::DefaultZone;
use crate::base::event::{HOUR, NO_TIME};
use crate::base::lexer::ansi::ESC;
use crate::base::lexer::timestamp::{LineTime, ParsedTime, fixed_width, parse_at, parse_epoch_text};
use crate::base::telemetry::TimeExtent;

/// The places that one vector decides. Its other bytes complete the patterns that start there.
const STRIDE: usize = 56;

/// No timestamp starts further before its time of day, and no number before its eighth last digit.
const REACH: usize = 40;

/// Returns bounds for the times of the records in whole lines; `None` if only parsing can tell. `zone` is that of the
/// timestamps without one.
pub fn raw_time_bounds(lines: &[u8], zone: Option<DefaultZone>) -> Option<TimeExtent> {
    let is_disguised = memchr(ESC, lines).is_some()
        || memmem::find(lines, br"\u00").is_some()
        || memmem::find(lines, br"\/").is_some();
    let revealed = is_disguised.then(|| reveal(lines));

    let text = revealed.as_deref().unwrap_or(lines);
    let mut scan = TimeScan { text, zoned: TimeExtent::default(), local: TimeExtent::default() };
    dispatch!(Level::new(), simd => scan.run(simd))?;

    let mut bounds = scan.zoned;
    if let Some((first, last)) = scan.local.0 {
        let zone = zone.unwrap_or(DefaultZone::Fixed(0));
        // Around a change of daylight saving, a later local time may be an earlier moment.
        let slack = if matches!(zone, DefaultZone::Named(_)) { HOUR } else { 0 };
        bounds.add(zone.to_utc(first, NO_TIME) - slack);
        bounds.add(zone.to_utc(last, NO_TIME) + slack);
    }
    Some(bounds)
}

/// The `read_` methods return the offset at which the search continues, or `None` if a time is unknown.
struct TimeScan<'a> {
    text: &'a [u8],
    zoned: TimeExtent,
    /// The times without a zone, as if they were UTC.
    local: TimeExtent,
}

impl TimeScan<'_> {
    #[inline(always)]
    fn run<S: Simd>(&mut self, simd: S) -> Option<()> {
        let mut at = 0;
        while at < self.text.len() {
            let rest = &self.text[at..];
            let bytes = if let Some(bytes) = rest.first_chunk::<64>() {
                u8x64::from_slice(simd, bytes)
            } else {
                let mut padded = [0; 64];
                padded[..rest.len()].copy_from_slice(rest);
                u8x64::from_slice(simd, &padded)
            };

            let digit = (bytes.simd_ge(b'0') & bytes.simd_le(b'9')).to_bitmask();
            if digit == 0 {
                at += 64;
                continue;
            }

            // `-`, `.` and `/` are neighbours.
            let separator = (bytes.simd_ge(b'-') & bytes.simd_le(b'/')).to_bitmask();
            let colon = bytes.simd_eq(b':').to_bitmask();
            let exponent = (bytes.simd_eq(b'e') | bytes.simd_eq(b'E')).to_bitmask();
            let plus = bytes.simd_eq(b'+').to_bitmask();
            let two = digit & (digit >> 1);
            let four = two & (two >> 2);

            let dates = four & (separator >> 4) & (two >> 5) & (separator >> 7);
            let clocks = digit & (colon >> 1) & (two >> 2) & !(digit >> 4);
            let numbers = (four & (four >> 4)) | (digit & (exponent >> 1) & ((digit | plus) >> 2));
            let first = (dates | clocks | numbers).trailing_zeros() as usize;
            at = if first >= STRIDE {
                at + STRIDE
            } else if (dates >> first) & 1 == 1 {
                self.read_date(at + first)?
            } else if (clocks >> first) & 1 == 1 {
                self.read_clock(at + first)?
            } else {
                self.read_number(at + first)?
            };
        }
        Some(())
    }

    /// Reads a timestamp that starts with its year.
    fn read_date(&mut self, at: usize) -> Option<usize> {
        self.add_stamp(fixed_width(self.text, at).or_else(|| parse_at(self.text, at))?)
    }

    /// Reads the timestamps that have their date before the time of day at `at`.
    fn read_clock(&mut self, at: usize) -> Option<usize> {
        let mut end = None;
        for start in at.saturating_sub(REACH)..at {
            if self.text[..start].last().is_some_and(u8::is_ascii_alphanumeric) {
                continue;
            }
            if let Some(stamp) = parse_at(self.text, start)
                && stamp.end > at
                && !matches!(stamp.time, LineTime::OfDay(_))
            {
                end = Some(self.add_stamp(stamp)?);
            }
        }
        end
    }

    /// Reads the number that has a digit at `at`, if it can be a time.
    fn read_number(&mut self, at: usize) -> Option<usize> {
        let is_in_mantissa = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'.');
        let is_in_number = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+');
        let mut start = at - self.text[..at].iter().rev().take(REACH).take_while(is_in_mantissa).count();
        start += self.text[start..].iter().take_while(|byte| **byte == b'.').count();
        let end = at + self.text[at..].iter().take_while(is_in_number).count();

        let before = &self.text[..start];
        let follows_escape = matches!(before, [.., b'\\', _]);
        if before.last().is_some_and(u8::is_ascii_alphabetic) && !follows_escape {
            return Some(end);
        }
        let stamp_end = parse_at(self.text, start).map_or(Some(end), |stamp| self.add_stamp(stamp))?;

        // A whole value may have any number of digits, and is rounded. A part of a UUID is none.
        let is_whole = !before.ends_with(b"-") && !self.text.get(end).is_some_and(u8::is_ascii_alphabetic);
        if is_whole && let Some(time) = parse_epoch_text(&self.text[start..end]) {
            self.add(time)?;
        }
        Some(end.max(stamp_end))
    }

    fn add_stamp(&mut self, stamp: ParsedTime) -> Option<usize> {
        if matches!(stamp.time, LineTime::Local(_)) && may_start_with_zone(&self.text[stamp.end..]) {
            return None;
        }
        self.add(stamp.time)?;
        Some(stamp.end)
    }

    fn add(&mut self, time: LineTime) -> Option<()> {
        match time {
            LineTime::Known(time) => self.zoned.add(time),
            LineTime::Local(time) => self.local.add(time),
            LineTime::NoYear { .. } | LineTime::OfDay(_) | LineTime::Unordered(..) => return None,
        }
        Some(())
    }
}

/// Whether a text starts with something that only some formats take for a zone: ` Z`, ` +02` or ` Europe/Berlin`.
fn may_start_with_zone(text: &[u8]) -> bool {
    let text = text.strip_prefix(b" ").unwrap_or(text);
    let letters = text.iter().take(REACH).take_while(|byte| byte.is_ascii_alphabetic()).count();
    match text.split_at(letters) {
        ([], [b'+' | b'-', digit, ..]) => digit.is_ascii_digit(),
        ([b'Z' | b'z'], _) | ([b'A'..=b'Z', ..], [b'/', ..]) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::SECOND;

    #[test]
    fn every_timestamp_gives_its_time_or_leaves_the_bounds_unknown() {
        const NOON: i64 = 1_773_144_000 * SECOND;
        let noon = Some(TimeExtent(Some((NOON, NOON))));
        let untimed = Some(TimeExtent(None));
        for (line, expected) in [
            ("2026-03-10T12:00:00Z INFO from 10.0.0.1:8080", noon),
            ("INFO [2026/03/10 14:00:00] in the given zone", noon),
            ("[10/Mar/2026:07:00:00 -0500]", noon),
            ("20260310T120000Z", noon),
            (r#"{"ts":1773144000000}"#, noon),
            (r#"{"ts":1.773144e9}"#, noon),
            (r#"{"ts":"2026-03-10T12\u003a00\u003a00Z"}"#, noon),
            ("2026-03-10 \x1b[2m14\x1b[0m:00:00", noon),
            ("1773144000 expires 2026-03-10T13:00:00Z", Some(TimeExtent(Some((NOON, NOON + HOUR))))),
            ("id 12345678-17e8-4abc-9def-123456789012 a1773144000 took 1.25 s", untimed),
            ("Mar 10 12:00:00 host", None),
            // Its middle is also a time without a year.
            ("Tue Mar 10 14:00:00 2026", None),
            ("12:00:00 INFO", None),
            ("03/10/2026 12:00:00", None),
            ("[10-Mar-2026 13:00:00 Europe/Berlin]", None),
            (r#"{"time":"2026-03-10 12:00:00 Z"}"#, None),
            (r#"{"date":"2026-03-10"}"#, None),
        ] {
            // Every place in a vector, and after the last one.
            for padding in (0..80).map(|length| " ".repeat(length)) {
                let text = format!("{padding}{line}\n");
                let zone = Some(DefaultZone::Fixed(7200));
                assert_eq!(raw_time_bounds(text.as_bytes(), zone), expected, "{text}");
            }
        }
    }
}
