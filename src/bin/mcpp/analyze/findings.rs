//! Turns [`Totals`] into a [`Report`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::report::{
    CallBucket, Change, Comparison, Coverage, DeploymentRow, ErrorGroup, Onset, Report, ResultCost,
    SlowerTool, Timestamp, ToolRow,
};
use super::sessions::SessionError;
use super::timeline::TimeSpan;
use super::totals::{CallCell, ErrorKey, ErrorKind, FOLDED, Tool, Totals};
use super::{conversation, failure_account, lifecycle};
use crate::watch::health::Thresholds;
use mcpp::base::event::{DAY, HOUR, Level, Nanos};
use mcpp::base::lexer::pattern;
use mcpp::base::sorting::{IntoMap as _, SharedSort as _};
use mcpp::base::text::human::clean;
use mcpp::mcp::calls::causes::{is_unanswered, without_lead_in};
use mcpp::mcp::calls::counts::Merge as _;
use mcpp::mcp::calls::tool_lists::estimated_tokens;

/// Records that are further than this from the others have a wrong time.
const MAX_PAUSE: Nanos = 366 * DAY;

/// An error with this many words has one cause, wherever it is raised.
const MIN_SPECIFIC_WORDS: usize = 3;

/// A rise in failures needs this many calls before it, and this many failures more than the earlier rate predicts.
const MIN_CALLS_BEFORE: u64 = 20;
const MIN_EXCESS: f64 = 5.0;
/// The best stretch of the worst tool has many chances to look like a rise, so the test is strict.
const MIN_DEVIATIONS: f64 = 5.0;

/// Builds the report of `totals`, compared with an earlier period and its name, if given.
pub fn to_report(mut totals: Totals, mut earlier: Option<(&str, Totals)>) -> Report {
    let earlier_servers = earlier.iter_mut().flat_map(|(_, earlier)| &mut earlier.servers);
    for server in totals.servers.iter_mut().chain(earlier_servers) {
        server.client_starts.finish(&mut server.conversation.starts);
    }
    failure_account::settle(&mut totals);
    earlier.iter_mut().for_each(|(_, earlier)| failure_account::settle(earlier));

    Totals::qualify_names(&mut Vec::from_iter(
        [&mut totals].into_iter().chain(earlier.as_mut().map(|(_, earlier)| earlier)),
    ));
    let (exits, crash_loops, changes) = lifecycle::findings(&mut totals);
    let patterns = patterns([&totals].into_iter().chain(earlier.as_ref().map(|(_, earlier)| earlier)));
    let shared =
        shared_causes([&totals].into_iter().chain(earlier.as_ref().map(|(_, earlier)| earlier)), &patterns);
    let groups = error_groups(&totals, &patterns, &shared);
    let compare = earlier.as_ref().map(|(against, earlier)| {
        let (before, records) = (error_groups(earlier, &patterns, &shared), earlier.records());
        let only = |own: &Groups<'_>, other: &Groups<'_>| {
            by_count(own.iter().filter(|(key, _)| !other.contains_key(*key)).map(|(_, group)| group.clone()))
        };
        Comparison {
            against: (*against).to_owned(),
            records,
            new: (records > 0).then(|| only(&groups, &before)),
            gone: (records > 0).then(|| only(&before, &groups)),
            slower: (records > 0).then(|| slower_tools(&totals, earlier)),
        }
    });
    let (period, outliers) = totals.period();
    let mut levels = BTreeMap::new();
    for (at, name) in ["none"].into_iter().chain(Level::ALL.map(Level::as_str)).enumerate() {
        let count: u64 = totals.deployments.iter().map(|deployment| deployment.levels[at]).sum();
        levels.extend((count > 0).then_some((name, count)));
    }
    let mut report = Report {
        records: totals.records(),
        unparsed: totals.damaged,
        folded_errors: Some(totals.folded_errors).filter(|count| *count > 0),
        gaps: totals.gaps,
        first: period.map(|(first, _)| Timestamp(first)),
        last: period.map(|(_, last)| Timestamp(last)),
        outliers,
        step: totals.times.step(),
        short_names: totals.short_names(),
        levels,
        deployments: deployment_rows(&totals),
        tools: tool_rows(&totals),
        error_groups: by_count(groups.into_values()),
        exits,
        crash_loops,
        onset: onset(&totals, &changes),
        changes,
        compare,
        ..Report::default()
    };
    conversation::add_to(&mut report, &totals);
    match totals.loops.finish() {
        Ok(loops) => report.loops = loops,
        Err(cause) => report.loops_unknown = Some(SessionError::from(cause).to_string()),
    }
    report
}

impl Totals {
    /// The first and last time without outliers, and the number of outliers.
    pub fn period(&self) -> (Option<(Nanos, Nanos)>, u64) {
        let runs =
            self.times.buckets().chunk_by(|(_, a), (_, b)| b.first.saturating_sub(a.last) <= MAX_PAUSE);
        let (mut main, mut timed) = (TimeSpan::default(), 0);
        for run in runs {
            let mut span = TimeSpan::default();
            run.iter().for_each(|(_, part)| span.merge(*part));
            timed += span.count;
            if span.count >= main.count {
                main = span;
            }
        }
        (main.ends(), timed - main.count)
    }

    /// Each tool with its server's index, in no particular order.
    fn tools(&self) -> impl Iterator<Item = (usize, &[u8], &Tool)> {
        self.tools.rows().iter().map(|row| (row.group, &*row.tool, &row.value))
    }
}

fn tool_name(name: &[u8]) -> Option<String> {
    (!name.is_empty()).then(|| String::from_utf8_lossy(name).into_owned())
}

fn milliseconds(nanos: u64) -> f64 {
    nanos as f64 / 1e6
}

fn deployment_rows(totals: &Totals) -> Vec<DeploymentRow> {
    let mut rows = Vec::new();
    for deployment in &totals.deployments {
        let (shows, records) = (deployment.evidence.shows(), deployment.levels.iter().sum());
        let errors = shows.errors || deployment.errors > 0;
        rows.extend((records > 0).then(|| DeploymentRow {
            deployment: deployment.name.clone(),
            server: totals.servers[deployment.server].name.clone(),
            records,
            calls: shows.calls.then_some(deployment.calls),
            errors: errors.then_some(deployment.errors),
            coverage: Coverage { calls: shows.calls, errors, duration: shows.durations },
        }));
    }
    rows.shared_sort_by(|a, b| (&a.server, &a.deployment).cmp(&(&b.server, &b.deployment)));
    rows
}

fn tool_rows(totals: &Totals) -> Vec<ToolRow> {
    let mut shows_errors = vec![false; totals.servers.len()];
    for deployment in &totals.deployments {
        shows_errors[deployment.server] |= deployment.evidence.shows().errors;
    }
    let row = |(server, name, tool): (usize, &[u8], &Tool)| {
        let (counts, durations) = (&tool.counts, &tool.counts.durations);
        let calls = Some(counts.calls).filter(|calls| *calls > 0);
        let errors = Some(counts.errors()).filter(|errors| *errors > 0 || shows_errors[server]);
        let bucket = |(start, cell): &(Nanos, CallCell)| CallBucket {
            start: *start,
            calls: cell.calls,
            errors: cell.errors.count,
            durations: cell.durations.to_counts(),
        };
        let results = totals.servers[server].conversation.counts.results.get(&*String::from_utf8_lossy(name));
        ToolRow {
            results: results.map(|sizes| ResultCost {
                mean_bytes: sizes.total / sizes.count,
                max_bytes: sizes.max,
                mean_tokens: estimated_tokens(sizes.total / sizes.count),
                tokens: estimated_tokens(sizes.total),
            }),
            server: totals.servers[server].name.clone(),
            tool: tool_name(name),
            calls,
            errors,
            caller_errors: errors.map(|_| counts.caller_errors()),
            unknown: Some(counts.unknown).filter(|count| *count > 0),
            // The start of a period may separate a failure from its call.
            error_rate: errors
                .zip(Some(counts.ended()).filter(|calls| *calls > 0))
                .map(|(errors, calls)| (errors as f64 / calls as f64).min(1.0)),
            p50_ms: durations.percentile(50.0).map(milliseconds),
            p95_ms: durations.percentile(95.0).map(milliseconds),
            p99_ms: durations.percentile(99.0).map(milliseconds),
            max_ms: durations.max().map(milliseconds),
            last_error: tool.last_error.as_ref().map(|(_, reason)| reason.clone()),
            logged: tool.logged.clone(),
            past_proxy: Some(tool.unrelayed).filter(|count| *count > 0),
            series: tool.series.buckets().iter().map(bucket).collect(),
        }
    };
    let mut rows: Vec<ToolRow> = totals.tools().map(row).collect();
    rows.shared_sort_by(|a, b| {
        let badness =
            |row: &ToolRow| Reverse((row.errors.unwrap_or(0), row.p95_ms.map(f64::to_bits), row.calls));
        (badness(a), &a.server, &a.tool).cmp(&(badness(b), &b.server, &b.tool))
    });
    rows
}

/// The pattern of each mask, by server.
type Patterns<'a> = BTreeMap<(&'a str, &'a str), String>;

/// Error groups by server, and by key with the pattern in place of the mask.
type Groups<'a> = BTreeMap<(&'a str, ErrorKey), ErrorGroup>;

/// Merges the masks of each server across all periods, so that an error has the same pattern in each.
fn patterns<'a>(periods: impl Iterator<Item = &'a Totals>) -> Patterns<'a> {
    let servers = periods.flat_map(|totals| &totals.servers);
    let masks: BTreeSet<(&str, &str)> =
        servers.flat_map(|server| server.errors.keys().map(|key| (&*server.name, &*key.mask))).collect();
    let mut patterns = Patterns::new();
    for own in Vec::from_iter(masks).chunk_by(|a, b| a.0 == b.0) {
        let merged = pattern::merge(&Vec::from_iter(own.iter().map(|(_, mask)| *mask)));
        patterns.extend(own.iter().copied().zip(merged));
    }
    patterns
}

/// The servers and patterns of the causes for which several tools fail.
type SharedCauses<'a> = BTreeSet<(&'a str, &'a str)>;

/// Whether errors say why their tool has failed, by the server's fault.
fn has_cause(key: &ErrorKey, kind: &ErrorKind) -> bool {
    !key.tool.is_empty()
        && key.mask != FOLDED
        && (!kind.is_bare || is_unanswered(&key.mask))
        && 2 * kind.of_callers <= kind.count
}

fn shared_causes<'a>(
    periods: impl Iterator<Item = &'a Totals>,
    patterns: &'a Patterns<'a>,
) -> SharedCauses<'a> {
    let mut shared = SharedCauses::new();
    for server in periods.flat_map(|totals| &totals.servers) {
        let mut keys = BTreeMap::<&str, Vec<&ErrorKey>>::new();
        for (key, _) in server.errors.iter().filter(|(key, kind)| has_cause(key, kind)) {
            keys.entry(without_lead_in(&patterns[&(&*server.name, &*key.mask)])).or_default().push(key);
        }
        for (pattern, keys) in keys {
            // `KeyError: <*>` in two places is two mistakes.
            let is_specific =
                pattern.split(' ').filter(|word| !word.contains("<*>")).count() >= MIN_SPECIFIC_WORDS;
            let has_one_place = keys.iter().all(|key| key.frame == keys[0].frame);
            if keys.iter().any(|key| key.tool != keys[0].tool) && (is_specific || has_one_place) {
                shared.insert((&server.name, pattern));
            }
        }
    }
    shared
}

fn error_groups<'a>(totals: &'a Totals, patterns: &Patterns<'_>, shared: &SharedCauses<'_>) -> Groups<'a> {
    let mut merged = BTreeMap::<_, Vec<_>>::new();
    for server in &totals.servers {
        for (key, kind) in &server.errors {
            let mask = patterns[&(&*server.name, &*key.mask)].clone();
            let own = if shared.contains(&(&*server.name, without_lead_in(&mask))) {
                ErrorKey { mask: without_lead_in(&mask).to_owned(), tool: Vec::new(), frame: None }
            } else {
                ErrorKey { mask, ..key.clone() }
            };
            merged.entry((&*server.name, own)).or_default().push((key, kind));
        }
    }
    let mut groups = Groups::new();
    for ((server, key), members) in merged {
        let (keys, kinds): (Vec<&ErrorKey>, Vec<&ErrorKind>) = members.into_iter().unzip();
        let names = keys.iter().map(|key| &key.tool).chain(kinds.iter().flat_map(|kind| &kind.comes_with));
        let mut tools = Vec::from_iter(BTreeSet::from_iter(names.filter_map(|name| tool_name(name))));
        let tool = tool_name(&key.tool).or_else(|| if tools.len() == 1 { tools.pop() } else { None });
        let frames = BTreeSet::from_iter(keys.iter().filter_map(|key| key.frame.as_ref()));

        let (mut span, mut series) = (TimeSpan::default(), BTreeMap::new());
        for kind in &kinds {
            span.merge(kind.span);
            kind.series
                .buckets()
                .iter()
                .for_each(|(start, count)| *series.entry(*start).or_default() += count);
        }
        let example = kinds.iter().map(|kind| &kind.example).min();
        let group = ErrorGroup {
            server: server.to_owned(),
            tools: if tool.is_some() { Vec::new() } else { tools },
            tool,
            pattern: key.mask.clone(),
            count: kinds.iter().map(|kind| kind.count).sum(),
            first: span.ends().map(|(first, _)| Timestamp(first)),
            last: span.ends().map(|(_, last)| Timestamp(last)),
            example: example.map(|(_, text)| clean(text.as_bytes(), false).into_owned()).unwrap_or_default(),
            frame: frames.first().filter(|_| frames.len() == 1).map(|frame| (*frame).clone()),
            series: series.into_iter().collect(),
        };
        groups.insert((server, key), group);
    }
    groups
}

/// Sorts groups that are in the order of their keys.
fn by_count(groups: impl Iterator<Item = ErrorGroup>) -> Vec<ErrorGroup> {
    let mut groups = Vec::from_iter(groups);
    groups.shared_sort_by_key(|group| Reverse(group.count));
    groups
}

/// The tools whose p95 has risen by the factor of the health rule, with as many calls in each period as that needs.
fn slower_tools(totals: &Totals, earlier: &Totals) -> Vec<SlowerTool> {
    let limits = Thresholds::default().slower;
    let p95 = |tool: &Tool| {
        let durations = &tool.counts.durations;
        durations.percentile(95.0).filter(|_| durations.count() >= limits.calls).map(milliseconds)
    };
    let before: BTreeMap<_, _> =
        earlier.tools().map(|(server, name, tool)| ((&earlier.servers[server].name, name), tool)).into_map();
    let compare = |(server, name, tool): (usize, &[u8], &Tool)| {
        let server = &totals.servers[server].name;
        let (p95_ms, p95_ms_before) = (p95(tool)?, p95(before.get(&(server, name))?)?);
        let calls = tool.counts.durations.count();
        (p95_ms > p95_ms_before && p95_ms >= limits.factor * p95_ms_before).then(|| SlowerTool {
            server: server.clone(),
            tool: tool_name(name),
            calls,
            p95_ms,
            p95_ms_before,
        })
    };
    let mut slower: Vec<SlowerTool> = totals.tools().filter_map(compare).collect();
    slower.shared_sort_by(|a, b| {
        let rise = |tool: &SlowerTool| tool.p95_ms - tool.p95_ms_before;
        rise(b).total_cmp(&rise(a)).then_with(|| (&a.server, &a.tool).cmp(&(&b.server, &b.tool)))
    });
    slower
}

/// The largest rise in any tool's failures.
fn onset(totals: &Totals, changes: &[Change]) -> Option<Onset> {
    let rises = totals.tools().filter_map(|(server, name, tool)| {
        let (excess, time) = rise(tool.series.buckets())?;
        Some((excess, Reverse((time, &totals.servers[server].name, name))))
    });
    let (_, Reverse((time, server, name))) = rises.max()?;
    let is_recent = |change: &&Change| {
        change.server == *server && (0..HOUR).contains(&time.saturating_sub(change.timestamp.0))
    };
    let redeploy = changes.iter().rfind(is_recent).map(|change| change.timestamp);
    Some(Onset { timestamp: Timestamp(time), server: server.clone(), tool: tool_name(name), redeploy })
}

/// Finds the stretch that has the most failures above a tool's mean rate. Returns its failures above the rate before it,
/// and the time of its first failure; `None` if chance explains them.
fn rise(buckets: &[(Nanos, CallCell)]) -> Option<(u64, Nanos)> {
    let sum = |buckets: &[(Nanos, CallCell)]| {
        let (calls, errors) =
            buckets.iter().fold((0, 0), |sum, (_, cell)| (sum.0 + cell.calls, sum.1 + cell.errors.count));
        (calls as f64, errors as f64)
    };
    let (calls, errors) = sum(buckets);
    let mean_rate = errors / calls.max(1.0);
    let (mut best, mut stretch, mut start, mut surplus) = (0.0, 0..0, 0, 0.0);
    for (at, (_, cell)) in buckets.iter().enumerate() {
        if surplus <= 0.0 {
            (start, surplus) = (at, 0.0);
        }
        surplus += cell.errors.count as f64 - mean_rate * cell.calls as f64;
        if surplus > best {
            (best, stretch) = (surplus, start..at + 1);
        }
    }
    let ((calls_before, errors_before), (calls, errors)) =
        (sum(&buckets[..stretch.start]), sum(&buckets[stretch.clone()]));
    let expected = calls * errors_before / calls_before.max(1.0);
    // A test of two proportions.
    let pooled = ((errors + errors_before) / (calls + calls_before)).min(1.0);
    let deviation = (pooled * (1.0 - pooled) * calls * (1.0 + calls / calls_before)).sqrt();
    let is_clear = errors - expected >= MIN_EXCESS.max(2.0 * expected).max(MIN_DEVIATIONS * deviation);
    (is_clear && calls_before >= MIN_CALLS_BEFORE as f64)
        .then(|| ((errors - expected) as u64, buckets[stretch.start].1.errors.first))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 100 buckets of 3 calls, which fail with the percentage that `rate` gives for the bucket.
    fn series(seed: u64, rate: impl Fn(Nanos) -> u64) -> Vec<(Nanos, CallCell)> {
        let bucket = |time: Nanos| {
            let mut cell = CallCell { calls: 3, ..CallCell::default() };
            let draw = |call: i64| {
                xxhash_rust::xxh3::xxh3_64_with_seed(&(3 * time + call).to_le_bytes(), seed) % 100
            };
            (0..3).filter(|call| draw(*call) < rate(time)).for_each(|_| cell.errors.add(time));
            (time, cell)
        };
        (0..100).map(bucket).collect()
    }

    #[test]
    fn steady_failures_are_no_rise_but_an_outage_is() {
        for seed in 0..200 {
            assert_eq!(rise(&series(seed, |_| 20)), None, "seed {seed}");
            let outage = rise(&series(seed, |time| if (60..80).contains(&time) { 100 } else { 2 }));
            assert!(outage.is_some_and(|(_, start)| (55..=60).contains(&start)), "seed {seed}: {outage:?}");
        }
    }
}
