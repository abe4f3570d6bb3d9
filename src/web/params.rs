//! The parameters in a request's URL.

use std::ops::RangeInclusive;

use super::problem::Problem;
use crate::config::units::parse_time_bound;
use crate::event::{HOUR, Nanos, unix_now};

/// A period that includes its ends.
pub(super) type TimeRange = RangeInclusive<Nanos>;

/// Decoded parameters. An empty one counts as absent.
pub(super) struct Params(Vec<(String, String)>);

impl Params {
    pub(super) fn parse(query: &str) -> Params {
        Params(url::form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .filter(move |(key, value)| key == name && !value.is_empty())
            .map(|(_, value)| value.as_str())
    }

    pub(super) fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).next()
    }

    /// A time, or a duration before `now`.
    pub(super) fn time(&self, name: &'static str, now: Nanos) -> Result<Option<Nanos>, Problem> {
        let time = self.get(name).map(|text| parse_time_bound(text, now, true)).transpose();
        Ok(time.map_err(|why| Problem::invalid(format!("{name}: {why}")))?.map(|time| time.max(0)))
    }

    /// The period of `since` and `until`. By default it is an hour, and ends `ahead` of the present.
    pub(super) fn range(&self, ahead: Nanos) -> Result<TimeRange, Problem> {
        let now = unix_now();
        let until = self.time("until", now)?;
        let range = self.time("since", now)?.unwrap_or((until.unwrap_or(now) - HOUR).max(0))
            ..=until.unwrap_or(now + ahead);
        if range.is_empty() {
            return Err(
                Problem::invalid("the range ends before it begins").with_help("choose an earlier start")
            );
        }
        Ok(range)
    }
}
