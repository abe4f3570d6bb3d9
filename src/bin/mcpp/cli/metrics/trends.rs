//! `mcpp metrics --duration`: shows the per-minute container samples recorded by pipelines.
//!
//! * After the first recorded minute, one without samples has a line with only its time. All gaps are listed on stderr.
//! * Removed deployments are included, since the container engine is not queried.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::time::Duration;

use mcpp::base::sorting::IntoMap as _;
use mcpp::base::text::human;
use mcpp::base::text::human::table::{TableCell, framed};
use mcpp::containers::Deployment;
use mcpp::containers::select::{Selection, UnmatchedTarget};

use super::super::terminal::terminal_width;
use super::super::{CommandError, CommandResult, FAILED, existing_data_dir, print_data, print_notice, usage};
use super::{MetricsArgs, MetricsOutput};
use crate::watch::trends::sample::{self, TrendSample, csv_header, format_time, to_csv};
use crate::watch::trends::store::{self, STEP};
use mcpp::pipeline::checkpoint::locations::pipeline_dirs;

/// Maximum number of gaps listed on stderr.
const MAX_LISTED_GAPS: usize = 3;

/// The samples of a time range.
struct Trends {
    /// First and last minute, in seconds since the epoch.
    range: (i64, i64),
    /// The minutes that were recorded.
    recorded: BTreeSet<i64>,
    /// By time and deployment.
    rows: BTreeMap<(i64, String), TrendSample>,
}

/// Prints the samples of the last `duration`.
pub(super) fn run(args: &MetricsArgs, duration: Duration) -> CommandResult {
    let default_format =
        if std::io::stdout().is_terminal() { MetricsOutput::Text } else { MetricsOutput::Csv };
    let format = args.format.unwrap_or(default_format);
    if format == MetricsOutput::Prometheus {
        return Err(usage(
            "--duration: the Prometheus format supports only current values; use --output csv, json or text",
        ));
    }
    let dir = existing_data_dir(args.data_dir.as_deref())?;
    let length = i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    let last = sample::now().div_euclid(STEP) * STEP;
    // The current minute may not be recorded yet.
    let range = (last.saturating_sub(length).saturating_add(STEP).max(0), last);
    let mut all = Trends { range, recorded: BTreeSet::new(), rows: BTreeMap::new() };
    for (_, home) in pipeline_dirs(&dir) {
        store::read(&home, range.0, range.1).for_each(|(time, row)| all.add(time, row));
    }
    all.retain_selected(&args.to_selection())?;
    all.report_gaps();
    Ok(print_data(&match format {
        MetricsOutput::Json => all.to_json(),
        MetricsOutput::Text => all.to_table(),
        MetricsOutput::Csv | MetricsOutput::Prometheus => all.to_csv(),
    }))
}

impl Trends {
    fn add(&mut self, time: i64, row: Option<TrendSample>) {
        self.recorded.insert(time);
        let Some(row) = row else { return };
        // If two pipelines follow one deployment, prefer the fuller sample: only one may count calls.
        let key = (time, row.deployment.clone());
        if self.rows.get(&key).is_none_or(|other| other.known_count() <= row.known_count()) {
            self.rows.insert(key, row);
        }
    }

    /// Keeps only the selected deployments.
    fn retain_selected(&mut self, selection: &Selection) -> Result<(), CommandError> {
        let to_deployment = |row: &TrendSample| Deployment {
            name: row.deployment.clone(),
            template: row.template.clone(),
            labels: vec![("managed-by".to_owned(), "mcp-template".to_owned())],
            ..Deployment::default()
        };
        let by_name: BTreeMap<&str, Deployment> =
            self.rows.values().map(|row| (&*row.deployment, to_deployment(row))).into_map();
        let candidates: Vec<Deployment> = by_name.into_values().collect();
        let choice = selection.resolve(&candidates).map_err(|misses| {
            let describe = |miss| match miss {
                UnmatchedTarget::NotFound { target, ref suggestions }
                    if let Some((near, _)) = suggestions.first() =>
                {
                    format!("no samples recorded for '{target}'; did you mean '{near}'?")
                }
                UnmatchedTarget::NotFound { target, .. } => {
                    format!("no samples recorded for '{target}'")
                }
                UnmatchedTarget::Ambiguous { .. } | UnmatchedTarget::InvalidSelector(_) => miss.to_string(),
            };
            CommandError::new(FAILED, misses.into_iter().map(describe))
        })?;
        self.rows.retain(|_, row| choice.matches(&to_deployment(row)));
        Ok(())
    }

    /// Iterates over the requested minutes, including the last only if it is already recorded.
    fn minutes(&self) -> impl Iterator<Item = i64> {
        let (first, last) = self.range;
        let last = if self.recorded.contains(&last) { last } else { last - STEP };
        (first..=last).step_by(STEP.unsigned_abs() as usize)
    }

    /// Returns the first and last minute of each unrecorded range.
    fn gaps(&self) -> Vec<(i64, i64)> {
        let mut gaps: Vec<(i64, i64)> = Vec::new();
        for time in self.minutes().filter(|time| !self.recorded.contains(time)) {
            match gaps.last_mut().filter(|gap| gap.1 + STEP == time) {
                Some(gap) => gap.1 = time,
                None => gaps.push((time, time)),
            }
        }
        gaps
    }

    /// Prints the gaps and a hint on how samples are recorded.
    fn report_gaps(&self) {
        let gaps = self.gaps();
        if gaps.is_empty() {
            return;
        }
        let mut named: Vec<String> = gaps
            .iter()
            .take(MAX_LISTED_GAPS)
            .map(|(first, last)| format!("{} to {}", format_time(*first), format_time(last + STEP)))
            .collect();
        if gaps.len() > MAX_LISTED_GAPS {
            named.push(format!("and {} more gaps", gaps.len() - MAX_LISTED_GAPS));
        }
        print_notice(&format!(
            "no samples recorded from {}: mcpp run records them every minute while it follows containers with the \
             docker source, and so does mcpp monitor; use --data-dir to select their data directory",
            named.join(", ")
        ));
    }

    fn rows_of(&self, time: i64) -> impl Iterator<Item = &TrendSample> {
        self.rows.range((time, String::new())..(time + 1, String::new())).map(|(_, row)| row)
    }

    fn to_csv(&self) -> String {
        let mut text = csv_header();
        for time in self.minutes().skip_while(|time| !self.recorded.contains(time)) {
            if !self.recorded.contains(&time) {
                text += &to_csv(time, None);
            }
            text.extend(self.rows_of(time).map(|row| to_csv(time, Some(row))));
        }
        text
    }

    /// Renders one JSON object, with one sample per line.
    fn to_json(&self) -> String {
        let rows: Vec<String> =
            self.minutes().flat_map(|time| self.rows_of(time)).map(TrendSample::to_json).collect();
        let gap = |(first, last): &(i64, i64)| {
            serde_json::json!({ "from": format_time(*first), "to": format_time(last + STEP) }).to_string()
        };
        let gaps: Vec<String> = self.gaps().iter().map(gap).collect();
        format!("{{\"samples\":[\n{}\n],\"not_noted\":[{}]}}\n", rows.join(",\n"), gaps.join(","))
    }

    /// Renders one summary row per deployment.
    fn to_table(&self) -> String {
        let mut all: BTreeMap<&str, Vec<&TrendSample>> = BTreeMap::new();
        self.rows.values().for_each(|row| all.entry(&row.deployment).or_default().push(row));
        let first = self.recorded.first().copied().unwrap_or_default();
        let rows: Vec<Vec<TableCell>> = all
            .iter()
            .map(|(name, rows)| {
                let values = |key: &'static str| rows.iter().filter_map(move |row| row.get(key));
                let mean = |key| {
                    Some(values(key).sum::<f64>() / values(key).count() as f64)
                        .filter(|mean| mean.is_finite())
                };
                let max = |key| values(key).reduce(f64::max);
                let bytes = |count: f64| human::bytes(count as u64);
                // Counters of a deployment that appeared after the first sample started at zero.
                let is_new = !self.rows.contains_key(&(first, (*name).to_owned()));
                let increase = |key| counter_increase(values(key), is_new).map(|count| count.to_string());
                let cells = [
                    Some((*name).to_owned()),
                    Some(rows.len().to_string()),
                    mean("cpu_percent").map(human::percent),
                    max("cpu_percent").map(human::percent),
                    mean("memory_bytes").map(bytes),
                    max("memory_bytes").map(bytes),
                    increase("restarts"),
                    increase("tool_calls"),
                    increase("tool_errors"),
                ];
                cells.map(TableCell::or_unknown).to_vec()
            })
            .collect();
        let header =
            ["Deployment", "Minutes", "CPU", "most", "Memory", "most", "Restarts", "Tool calls", "Errors"];
        framed(&header, &rows, &[0], terminal_width(), false)
    }
}

/// Returns a counter's increase across resets, or `None` if it has no values. If `is_new`, it started at zero.
fn counter_increase(mut values: impl Iterator<Item = f64>, is_new: bool) -> Option<f64> {
    let mut last = values.next()?;
    let mut sum = if is_new { last } else { 0.0 };
    for value in values {
        sum += if value >= last { value - last } else { value };
        last = value;
    }
    Some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_increase_handles_resets() {
        let values = [3.0, 5.0, 1.0, 1.0, 4.0];
        assert_eq!(counter_increase(values.into_iter(), false), Some(6.0));
        assert_eq!(counter_increase(values.into_iter(), true), Some(9.0));
        assert_eq!(counter_increase(std::iter::empty(), true), None);
    }

    #[test]
    fn unrecorded_minutes_are_empty_lines_except_the_current_one() {
        let minute = |number: i64| 1_769_500_800 + number * STEP;
        let row = |number, name: &str, calls: Option<u64>| {
            let saved = serde_json::json!({ "time": format_time(minute(number)), "deployment": name, "tool_calls": calls });
            TrendSample::from_json(&saved)
        };
        let mut all =
            Trends { range: (minute(0), minute(4)), recorded: BTreeSet::new(), rows: BTreeMap::new() };
        all.add(minute(0), None);
        all.add(minute(2), row(2, "b", None));
        all.add(minute(2), row(2, "a", Some(7)));
        // A second pipeline with fewer values.
        all.add(minute(2), row(2, "a", None));
        let csv = all.to_csv();
        let lines: Vec<&str> = csv.lines().skip(1).map(|line| line.trim_end_matches(',')).collect();
        let wanted = [
            "2026-01-27T08:01:00Z".to_owned(),
            format!(
                "2026-01-27T08:02:00Z,a{}7",
                ",".repeat(csv.lines().next().unwrap().matches(',').count() - 2)
            ),
            "2026-01-27T08:02:00Z,b".to_owned(),
            "2026-01-27T08:03:00Z".to_owned(),
        ];
        assert_eq!(lines, wanted);
        assert_eq!(all.gaps(), [(minute(1), minute(1)), (minute(3), minute(3))]);
        let table = all.to_table();
        assert!(table.lines().any(|line| line.contains(" a ") && line.contains(" 7 ")), "{table}");
        let json: serde_json::Value = serde_json::from_str(&all.to_json()).unwrap();
        assert_eq!(json["samples"][0]["tool_calls"], 7);
        assert_eq!(json["not_noted"][0]["to"], "2026-01-27T08:02:00Z");
    }
}
