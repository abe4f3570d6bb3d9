//! Skips the days outside a period in a listing, if the sink's prefix has the date: `logs/%Y/%m/%d/`.
//!
//! * The keys show the prefix. It counts as dated once two days' objects have their own dates in the same place.
//! * A listing that has shown other objects, or keys out of order, is not shortened.

use std::sync::LazyLock;

use chrono::{DateTime, Datelike, NaiveDate};
use regex::Regex;

use crate::event::Nanos;
use crate::output::s3::object_name;
use crate::reading::Period;

/// A year, a month and a day, with the texts before and between them.
static DATE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^(.*?)(2[0-9]{3})((?:[-_./]|/month=)?)([01][0-9])((?:[-_./]|/day=)?)([0-3][0-9])")
        .expect("the pattern is valid")
});

/// The state of one listing.
pub(super) struct DatedFolders {
    period: Period,
    last_key: String,
    last: Option<DatedKey>,
    /// Whether an earlier day had the layout of the last key.
    is_dated: bool,
    is_regular: bool,
}

/// The key of an object whose events are all of the day in its folder.
struct DatedKey {
    /// The texts before the year, the month and the day.
    layout: [String; 3],
    day: NaiveDate,
}

fn day_of(time: Nanos) -> NaiveDate {
    DateTime::from_timestamp_nanos(time).date_naive()
}

impl DatedKey {
    fn parse(key: &str) -> Option<DatedKey> {
        let times = object_name::times(key)?;
        let (folder, _) = key.rsplit_once('/')?;
        let (start, [before_year, _, before_month, _, before_day, _]) = DATE.captures(folder)?.extract();
        let dated = DatedKey {
            layout: [before_year, before_month, before_day].map(str::to_owned),
            day: day_of(*times.end()),
        };
        (dated.folder_of(dated.day) == start && day_of(*times.start()) == dated.day).then_some(dated)
    }

    fn folder_of(&self, day: NaiveDate) -> String {
        let [before_year, before_month, before_day] = &self.layout;
        format!("{before_year}{:04}{before_month}{:02}{before_day}{:02}", day.year(), day.month(), day.day())
    }
}

impl DatedFolders {
    pub fn new(period: Period) -> DatedFolders {
        DatedFolders { period, last_key: String::new(), last: None, is_dated: false, is_regular: true }
    }

    /// Takes the keys of a page. Returns the key after which the listing continues, if it can skip any.
    pub fn jump_after<'k>(&mut self, keys: impl Iterator<Item = &'k str>) -> Option<String> {
        for key in keys.filter(|key| !key.ends_with('/')) {
            self.is_regular &= *key > *self.last_key && object_name::times(key).is_some();
            key.clone_into(&mut self.last_key);

            let previous = std::mem::replace(&mut self.last, DatedKey::parse(key));
            let alike =
                previous.zip(self.last.as_ref()).filter(|(previous, last)| previous.layout == last.layout);
            self.is_dated = alike.is_some_and(|(previous, last)| self.is_dated || previous.day != last.day);
        }

        let last = self.last.as_ref().filter(|_| self.is_regular && self.is_dated)?;
        // A jump stays within its year, beyond which folders of another layout may come first.
        let year_end = NaiveDate::from_ymd_opt(last.day.year(), 12, 31)?;
        let first_day = self.period.since.map(day_of).filter(|since| last.day < *since);
        let is_past = self.period.until.is_some_and(|until| last.day > day_of(until));
        let day = first_day.or(is_past.then_some(year_end))?;
        // SeaweedFS skips a folder whose own name is the key, so the key ends the day before.
        Some(last.folder_of(day.min(year_end).pred_opt()?) + "~").filter(|key| *key > self.last_key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{DAY, HOUR};

    #[test]
    fn a_listing_skips_only_the_days_outside_the_period() {
        let start = 20_440 * DAY;
        let period = Period { since: Some(start + 40 * DAY), until: Some(start + 41 * DAY - 1) };
        for (prefixes, most) in [
            (&["mcp/%Y/%m/%d/"][..], 120),
            (&["mcp/%Y/%m/%d/", "mcp/%Y-%m-%d/"], 300),
            (&["a/dt=%Y-%m-%d/%H/", "b/year=%Y/month=%m/day=%d/"], 240),
            (&["run-2025-12-18/", "%d/%m/%Y/", "flat/", "%Y/%d/%m/"], usize::MAX),
        ] {
            let key = |prefix: &str, time: Nanos| {
                DateTime::from_timestamp_nanos(time).format(prefix).to_string()
                    + &object_name::new([time].into_iter(), &"a".repeat(32))
            };
            let mut keys = Vec::from_iter(
                prefixes
                    .iter()
                    .flat_map(|prefix| (0..60 * 24).map(move |hour| key(prefix, start + hour * HOUR))),
            );
            keys.sort();

            let mut folders = DatedFolders::new(period);
            let mut listed = Vec::new();
            let mut after = String::new();
            while let Some(page) = keys[keys.partition_point(|key| *key <= after)..].chunks(10).next() {
                listed.extend_from_slice(page);
                after = folders
                    .jump_after(page.iter().map(String::as_str))
                    .unwrap_or(page[page.len() - 1].clone());
            }
            let is_needed = |key: &&String| {
                (period.since..=period.until).contains(&object_name::times(key).map(|times| *times.end()))
            };
            assert_eq!(listed.iter().filter(is_needed).count(), 24 * prefixes.len(), "{prefixes:?}");
            assert!(listed.len() <= most, "{prefixes:?}: {}", listed.len());
        }
    }
}
