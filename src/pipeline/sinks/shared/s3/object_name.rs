//! The names of archived objects, a stored format: `20260127T164700Z_20260127T164759Z_mcpp1_HASH.ndjson`.
//!
//! The times are the seconds of the earliest and the latest event. The hash is the first half of the body's SHA-256.

use std::ops::RangeInclusive;

use chrono::{DateTime, NaiveDateTime};

use crate::base::event::{Nanos, SECOND};

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const TIME_LEN: usize = 16;

/// The format and its version.
const MARKER: &str = "_mcpp1_";

/// The name for events of these times, whose object has this SHA-256 in hex digits.
pub(crate) fn new(times: impl Iterator<Item = Nanos>, sha256: &str) -> String {
    let bounds =
        times.fold([Nanos::MAX, Nanos::MIN], |[first, last], time| [first.min(time), last.max(time)]);
    let [first, last] = bounds.map(|time| DateTime::from_timestamp_nanos(time).format(TIME_FORMAT));
    format!("{first}_{last}{MARKER}{}.ndjson", &sha256[..32])
}

/// The times that an object's events may have; `None` if the sink did not name it.
pub(crate) fn times(key: &str) -> Option<RangeInclusive<Nanos>> {
    let (before, last) = key.rsplit('/').next()?.rsplit_once(MARKER)?.0.rsplit_once('_')?;
    let first = before.get(before.len().checked_sub(TIME_LEN)?..)?;
    let parse = |text| NaiveDateTime::parse_from_str(text, TIME_FORMAT).ok()?.and_utc().timestamp_nanos_opt();
    Some(parse(first)?..=parse(last)?.saturating_add(SECOND - 1))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_name_bounds_its_times_after_any_prefix() {
        let name = new([61 * SECOND + 1, 0].into_iter(), &"a".repeat(64));
        assert_eq!(name, format!("19700101T000000Z_19700101T000101Z_mcpp1_{}.ndjson", "a".repeat(32)));
        let any_times = prop::collection::vec(-(1_i64 << 62)..1 << 62, 1..4);
        proptest!(crate::base::lexer::seeded(), |(prefix in "(_mcpp1_|[/_1ä]){0,20}", all in any_times)| {
            assert_eq!(times(&prefix), None);
            let bounds = times(&(prefix + &new(all.iter().copied(), &"a".repeat(64)))).unwrap();
            assert!(all.iter().all(|time| bounds.contains(time)));
            assert!(all.iter().any(|time| !bounds.contains(&(time + SECOND))));
        });
    }
}
