//! The value of `--compare`, and the two periods that it selects.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::totals::Totals;
use mcpp::base::config::units::Interval;
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{DAY, Nanos, nanos};
use mcpp::read::Period;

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
    pub fn parse(text: &str, now: Nanos, zone: Option<DefaultZone>) -> Result<Baseline, String> {
        let is_path = text.starts_with("s3://")
            || Path::new(text).exists()
            || mcpp::pipeline::sources::shared::path_patterns::has_match(text);
        if is_path && text != "yesterday" {
            return Ok(Baseline::Files(text.to_owned()));
        }
        Baseline::parse_period(text, now, zone)?.ok_or_else(|| {
            format!(
                "no file '{text}'; write yesterday, a duration such as 7d, a period as FROM..TO, or a file"
            )
        })
    }

    /// Like [`Baseline::parse`], without looking at any file. Returns `None` if the text is no period.
    pub fn parse_period(
        text: &str,
        now: Nanos,
        zone: Option<DefaultZone>,
    ) -> Result<Option<Baseline>, String> {
        if text == "yesterday" {
            return Ok(Some(Baseline::Earlier(DAY)));
        }
        if let Some((since, until)) = text.split_once("..").filter(|_| !text.contains('/')) {
            let [since, until] = [since, until].map(|time| Period::parse_bound(time, now, zone));
            let (since, until) = (since?, until?);
            if since >= until {
                return Err(format!("the period {text} is empty"));
            }
            return Ok(Some(Baseline::Period(Period { since: Some(since), until: Some(until) })));
        }
        let length = Interval::parse(text).ok().filter(|Interval(length)| !length.is_zero());
        Ok(length.map(|Interval(length)| Baseline::Earlier(nanos(length))))
    }
}

/// Gives the servers of other files the names of their counterparts, where a file's name stands for the server. Returns
/// `false` if both have servers, but none in common.
pub fn pair_servers(totals: &Totals, earlier: &mut Totals) -> bool {
    let files = |totals: &Totals| {
        Vec::from_iter(
            totals.servers.iter().filter(|server| server.is_file).map(|server| server.name.clone()),
        )
    };
    let (now, before) = (files(totals), files(earlier));
    let mut partners = BTreeMap::new();
    let mut taken = BTreeSet::new();
    for keys in [file_names, undated_names, distinct_parts] {
        let [now, before] = [&now, &before].map(|paths| by_unique_key(paths, keys(paths)));
        for (old, new) in before.iter().filter_map(|(key, old)| old.zip(*now.get(key)?)) {
            if !partners.contains_key(old) && taken.insert(new) {
                partners.insert(old, new);
            }
        }
    }
    let only = match (&*totals.servers, &*earlier.servers) {
        ([now], [before]) if now.is_file || before.is_file => Some(now.name.as_str()),
        _ => None,
    };
    for server in &mut earlier.servers {
        if let Some(name) = only.or(partners.get(server.name.as_str()).copied()) {
            name.clone_into(&mut server.name);
        }
    }
    let names = BTreeSet::from_iter(totals.servers.iter().map(|server| &server.name));
    names.is_empty()
        || earlier.servers.is_empty()
        || earlier.servers.iter().any(|server| names.contains(&server.name))
}

/// Each key with its path, unless several have it.
fn by_unique_key(paths: &[String], keys: Vec<String>) -> BTreeMap<String, Option<&str>> {
    let mut all = BTreeMap::new();
    for (key, path) in keys.into_iter().zip(paths) {
        all.entry(key).and_modify(|known| *known = None).or_insert(Some(path.as_str()));
    }
    all
}

fn file_names(paths: &[String]) -> Vec<String> {
    paths.iter().map(|path| path.rsplit('/').next().unwrap_or(path).to_owned()).collect()
}

fn undated_names(paths: &[String]) -> Vec<String> {
    file_names(paths).iter().map(|name| name.replace(|c: char| c.is_ascii_digit(), "")).collect()
}

/// The paths without the words that all of them have: `shop` of `old/shop-1.log` beside `old/mail-1.log`.
fn distinct_parts(paths: &[String]) -> Vec<String> {
    let words =
        Vec::from_iter(paths.iter().map(|path| Vec::from_iter(path.split(|c: char| !c.is_alphanumeric()))));
    let mut shared = words.first().cloned().unwrap_or_default();
    shared.retain(|word| words.iter().all(|own| own.contains(word)));
    words.iter().map(|own| own.iter().copied().filter(|word| !shared.contains(word)).collect()).collect()
}

/// The period that is `shift` before another. It ends before `since`, so that no record is in both.
pub fn shifted(since: Nanos, until: Option<Nanos>, shift: Nanos) -> Period {
    let until = until.map_or(Nanos::MAX, |until| until.saturating_sub(shift)).min(since.saturating_sub(1));
    Period { since: Some(since.saturating_sub(shift)), until: Some(until) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mcpp::base::event::HOUR;

    #[test]
    fn each_form_is_read() {
        let parse = |text| Baseline::parse(text, 100 * DAY, Some(DefaultZone::Fixed(0)));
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
