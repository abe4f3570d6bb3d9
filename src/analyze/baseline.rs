//! The value of `--compare`, and the two periods that it selects.

use std::path::Path;

use crate::config::units::{self, Interval};
use crate::event::{DAY, Nanos, nanos};
use crate::fleet::log_reader::Period;

/// What an analysis is compared with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Baseline {
    /// The same period, this much earlier.
    Earlier(Nanos),
    /// Another period of the same input.
    Period(Period),
    /// All of other files.
    Files(String),
}

impl Baseline {
    /// Parses `yesterday`, a duration, `FROM..TO`, or a path. The error is a usage message.
    pub fn parse(text: &str, now: Nanos, utc: bool) -> Result<Baseline, String> {
        if text == "yesterday" {
            return Ok(Baseline::Earlier(DAY));
        }
        if text.starts_with("s3://")
            || Path::new(text).exists()
            || glob::glob(text).is_ok_and(|mut paths| paths.next().is_some())
        {
            return Ok(Baseline::Files(text.to_owned()));
        }
        if let Some((since, until)) = text.split_once("..").filter(|_| !text.contains('/')) {
            let [since, until] = [since, until].map(|time| units::parse_time_bound(time, now, utc));
            let (since, until) = (since?, until?);
            let period = Period { since: Some(since), until: Some(until) };
            return (since < until)
                .then_some(Baseline::Period(period))
                .ok_or(format!("the period {text} is empty"));
        }
        match Interval::parse(text) {
            Ok(Interval(length)) if !length.is_zero() => Ok(Baseline::Earlier(nanos(length))),
            _ => Err(format!(
                "no file '{text}'; write yesterday, a duration such as 7d, a period as FROM..TO, or a file"
            )),
        }
    }
}

/// The period that is `shift` before another. It ends before `since`, so that no record is in both.
pub fn shifted(since: Nanos, until: Option<Nanos>, shift: Nanos) -> Period {
    let until = until.map_or(Nanos::MAX, |until| until.saturating_sub(shift)).min(since.saturating_sub(1));
    Period { since: Some(since.saturating_sub(shift)), until: Some(until) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::HOUR;

    #[test]
    fn each_form_is_read() {
        let parse = |text| Baseline::parse(text, 100 * DAY, true);
        assert_eq!(parse("yesterday"), Ok(Baseline::Earlier(DAY)));
        assert_eq!(parse("7d"), Ok(Baseline::Earlier(7 * DAY)));
        let period = Period { since: Some(DAY), until: Some(DAY + 2 * HOUR) };
        assert_eq!(parse("1970-01-02..1970-01-02T02:00Z"), Ok(Baseline::Period(period)));
        assert_eq!(parse("Cargo.toml"), Ok(Baseline::Files("Cargo.toml".into())));
        for wrong in ["../missing.ndjson", "0s", "1h..2h", "1h..soon", "last week"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn earlier_period_never_overlaps() {
        assert_eq!(
            shifted(2 * DAY, Some(2 * DAY + HOUR), DAY),
            Period { since: Some(DAY), until: Some(DAY + HOUR) }
        );
        for until in [None, Some(9 * DAY)] {
            assert_eq!(shifted(2 * DAY, until, DAY), Period { since: Some(DAY), until: Some(2 * DAY - 1) });
        }
    }
}
