//! The parameters in a request's URL.

use std::ops::RangeInclusive;

use super::problem::Problem;
use mcpp::base::config::units::{parse_time, parse_time_bound};
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{EventId, HOUR, Nanos, unix_now};
use mcpp::read::Period;

/// A period that includes its ends.
pub(super) type TimeRange = RangeInclusive<Nanos>;

/// Identifies and orders lines.
pub(super) type Cursor = (Nanos, EventId);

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
        let since = self.time("since", now)?.unwrap_or((until.unwrap_or(now) - HOUR).max(0));
        checked(since..=until.unwrap_or(now + ahead))
    }

    /// The period of `since` and `until`, which default to `whole`. Durations count back from `last`.
    pub(super) fn range_of_files(&self, last: Nanos, whole: Period) -> Result<TimeRange, Problem> {
        let since = self.time("since", last)?.max(whole.since);
        let until = self.time("until", last)?.into_iter().chain(whole.until).min();
        checked(since.unwrap_or(0).max(0)..=until.unwrap_or(Nanos::MAX))
    }

    /// Parses `TIME_ID`, or a time alone, which precedes its lines.
    pub(super) fn cursor(&self, name: &'static str) -> Result<Option<Cursor>, Problem> {
        let parse = |text: &str| {
            let (time, id) = text
                .split_once('_')
                .map_or((text, Some(EventId(0))), |(time, id)| (time, EventId::parse(id)));
            let cursor = parse_time(time, true).filter(|time| *time >= 0).zip(id);
            cursor.ok_or_else(|| {
                Problem::invalid(format!("{name}: not the place of a line")).with_help("copy the whole link")
            })
        };
        self.get(name).map(parse).transpose()
    }

    /// The browser's time zone.
    pub(super) fn zone(&self) -> Result<Option<DefaultZone>, Problem> {
        let parse = |name| DefaultZone::parse(name).ok_or_else(|| Problem::invalid("unknown time zone"));
        self.get("zone").map(parse).transpose()
    }
}

fn checked(range: TimeRange) -> Result<TimeRange, Problem> {
    if range.is_empty() {
        return Err(Problem::invalid("the range ends before it begins").with_help("choose an earlier start"));
    }
    Ok(range)
}
