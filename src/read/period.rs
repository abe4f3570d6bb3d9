//! The time range of a read.

use std::ops::RangeInclusive;

use serde_json::{Map, Value, json};

use crate::base::config::units::{is_time_without_zone, parse_time_bound};
use crate::base::event::time_resolution::DefaultZone;
use crate::base::event::{Nanos, time};
use crate::base::sorting::IntoMap as _;

/// A range of time that includes its ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Period {
    /// The start, if there is one.
    pub since: Option<Nanos>,
    /// The end, if there is one.
    pub until: Option<Nanos>,
}

impl Period {
    /// Parses the values of `--since` and `--until`. The error is a usage message.
    pub fn parse(
        since: Option<&str>,
        until: Option<&str>,
        now: Nanos,
        zone: Option<DefaultZone>,
    ) -> Result<Period, String> {
        let parse = |flag: &str, text: Option<&str>| {
            let time = text.map(|text| Period::parse_bound(text, now, zone));
            time.transpose().map_err(|message| format!("{flag}: {message}"))
        };
        let period = Period { since: parse("--since", since)?, until: parse("--until", until)? };

        match since.zip(until) {
            Some((since, until)) if period.since >= period.until => {
                Err(format!("--since {since} is not before --until {until}: the range is empty"))
            }
            _ => Ok(period),
        }
    }

    /// Parses one end. A time without a zone is in `zone`, or else in this machine's.
    pub fn parse_bound(text: &str, now: Nanos, zone: Option<DefaultZone>) -> Result<Nanos, String> {
        match zone {
            Some(zone) if is_time_without_zone(text) => {
                let local = parse_time_bound(text, zone.to_local(now), true)?;
                zone.typed_time(local).ok_or_else(|| format!("'{text}' is out of range"))
            }
            _ => parse_time_bound(text, now, false),
        }
    }

    /// Its times.
    pub fn to_range(self) -> RangeInclusive<Nanos> {
        self.since.unwrap_or(Nanos::MIN)..=self.until.unwrap_or(Nanos::MAX)
    }

    /// The stage that keeps the records of this period; `None` if that is all.
    pub fn to_stage(self) -> Option<Value> {
        let bounds = [("since", self.since), ("until", self.until)].into_iter();
        let bounds: Map<_, _> = bounds
            .filter_map(|(key, bound)| Some((key.to_owned(), json!(time::to_rfc3339(bound?)))))
            .into_members();
        (!bounds.is_empty()).then(|| json!({ "period": bounds }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::HOUR;

    #[test]
    fn an_empty_or_invalid_range_is_refused() {
        let parse = |since, until| Period::parse(since, until, 3 * HOUR, Some(DefaultZone::Fixed(0)));
        assert_eq!(parse(Some("2h"), Some("1h")), Ok(Period { since: Some(HOUR), until: Some(2 * HOUR) }));
        assert_eq!(parse(None, None), Ok(Period::default()));
        assert_eq!(
            parse(Some("1h"), Some("2h")).unwrap_err(),
            "--since 1h is not before --until 2h: the range is empty"
        );
        assert!(parse(None, Some("soon")).unwrap_err().starts_with("--until: 'soon' is not a duration"));
    }
}
