//! Renders a summary as tables or as JSON.

use std::collections::BTreeSet;

use crate::base::event::pod::scoped_name;
use crate::base::sorting::{IntoMap as _, SharedSort as _};
use serde_json::{Map, Value, json};

use crate::base::event::Level;
use crate::base::text::human::table::{Colour, TableCell, plain};
use crate::base::text::human::{ShortNames, UNKNOWN, clean, duration};

use super::{DeploymentCounts, SummaryCounts, SummarySettings, ToolRow};

/// Which of a tool's counts are known from the logs. A tool with only errors or durations has an unknown call count,
/// not 0.
struct ToolCoverage {
    calls: bool,
    errors: bool,
}

impl ToolCoverage {
    fn new(deployment: &DeploymentCounts, tool: &ToolRow) -> ToolCoverage {
        ToolCoverage {
            calls: tool.value.calls > 0,
            errors: deployment.evidence.shows().errors || tool.value.errors() > 0,
        }
    }
}

/// Sorts deployments by name, and their tools by calls, then name.
fn sorted(total: &SummaryCounts) -> Vec<(&DeploymentCounts, Vec<&ToolRow>)> {
    let mut all: Vec<_> = total
        .deployments
        .list
        .iter()
        .enumerate()
        .map(|(at, deployment)| {
            let mut tools: Vec<_> = total.tools.of_group(at).collect();
            tools.shared_sort_by_key(|tool| {
                (std::cmp::Reverse(tool.value.calls.max(tool.value.errors())), &tool.tool)
            });
            (deployment, tools)
        })
        .collect();
    all.shared_sort_by_key(|(deployment, _)| &deployment.name);
    all
}

/// Renders the tables, separated by a blank line.
pub(super) fn as_table(total: &SummaryCounts, settings: &SummarySettings, colour: bool) -> String {
    let mut names = ShortNames::default();
    for deployment in &total.deployments.list {
        names.add(deployment.is_file, deployment.split_name().1, &deployment.template);
    }
    let namespaces = BTreeSet::from_iter(total.deployments.list.iter().filter_map(|one| one.split_name().0));
    let name_of = |deployment: &DeploymentCounts| {
        let (namespace, name) = deployment.split_name();
        scoped_name(namespace.filter(|_| namespaces.len() > 1), &names.get(name))
    };
    let all = sorted(total);
    let mut out = String::new();
    if settings.tools {
        let header = ["deployment", "tool", "calls", "errors", "error %", "p50", "p95", "p99", "max"];
        let mut rows = vec![header.map(title).to_vec()];
        for (deployment, tools) in &all {
            let name = name_of(deployment);
            if tools.is_empty() {
                rows.push([vec![TableCell::new(&name)], vec![TableCell::new(UNKNOWN); 8]].concat());
            }
            for tool in tools {
                rows.push(tool_row(&name, tool, &ToolCoverage::new(deployment, tool)));
            }
        }
        out += &plain(&rows, 2, colour);
    }
    if settings.levels {
        if settings.tools {
            out.push('\n');
        }
        // Most severe first; unused levels get no column.
        let mut columns: Vec<usize> = (1..=Level::ALL.len()).rev().collect();
        columns.push(0);
        columns.retain(|level| all.iter().any(|(deployment, _)| deployment.levels[*level] > 0));
        let header = ["deployment"].into_iter().chain(columns.iter().map(|level| level_name(*level)));
        let mut rows = vec![header.map(title).collect()];
        for (deployment, _) in &all {
            let has_levels = deployment.levels[1..].iter().any(|count| *count > 0);
            let mut row = vec![TableCell::new(&name_of(deployment))];
            for level in &columns {
                let count = deployment.levels[*level];
                let red = *level >= Level::Error as usize && count > 0;
                row.push(figure(has_levels || *level == 0, count, red));
            }
            rows.push(row);
        }
        out += &plain(&rows, 1, colour);
    }
    out
}

fn level_name(level: usize) -> &'static str {
    if level == 0 { "no level" } else { Level::ALL[level - 1].as_str() }
}

fn title(text: &str) -> TableCell {
    TableCell::coloured(text, Colour::Faint)
}

fn figure(is_known: bool, value: impl ToString, is_red: bool) -> TableCell {
    let text = if is_known { &value.to_string() } else { UNKNOWN };
    TableCell::coloured(text, if is_red { Colour::Red } else { Colour::None })
}

fn tool_row(deployment: &str, tool: &ToolRow, shows: &ToolCoverage) -> Vec<TableCell> {
    let share = 100.0 * tool.value.errors() as f64 / tool.value.calls.max(1) as f64;
    let length =
        |ns: Option<u64>| TableCell::or_unknown(ns.map(|ns| duration(i64::try_from(ns).unwrap_or(i64::MAX))));
    vec![
        TableCell::new(deployment),
        TableCell::new(&tool_name(tool)),
        figure(shows.calls, tool.value.calls, false),
        figure(shows.errors, tool.value.errors(), tool.value.errors() > 0),
        figure(shows.errors && shows.calls, format!("{share:.1}"), tool.value.errors() > 0),
        length(tool.value.durations.percentile(50.0)),
        length(tool.value.durations.percentile(95.0)),
        length(tool.value.durations.percentile(99.0)),
        length(tool.value.durations.max()),
    ]
}

fn tool_name(tool: &ToolRow) -> String {
    if tool.tool.is_empty() {
        return "(not named)".to_owned();
    }
    clean(&tool.tool, true).replace('\n', "␤")
}

/// The members that name a deployment.
fn to_entry(deployment: &DeploymentCounts) -> Map<String, Value> {
    let (namespace, name) = deployment.split_name();
    let members = [("deployment", Some(name)), ("namespace", namespace)];
    members.into_iter().filter_map(|(key, text)| Some((key.to_owned(), json!(text?)))).into_members()
}

/// Renders one object with `tools` and `levels`; unknown values are omitted.
pub(super) fn as_json(total: &SummaryCounts, settings: &SummarySettings) -> String {
    let (mut tools, mut levels) = (Vec::new(), Vec::new());
    for (deployment, own) in sorted(total) {
        for tool in own {
            let shows = ToolCoverage::new(deployment, tool);
            let mut entry = to_entry(deployment);
            if !tool.tool.is_empty() {
                entry.insert("tool".into(), json!(String::from_utf8_lossy(&tool.tool)));
            }
            if shows.calls {
                entry.insert("calls".into(), json!(tool.value.calls));
            }
            if shows.errors {
                entry.insert("errors".into(), json!(tool.value.errors()));
            }
            if tool.value.durations.count() > 0 {
                entry.insert("durations".into(), json!(tool.value.durations.count()));
            }
            let durations = [
                ("p50_ms", tool.value.durations.percentile(50.0)),
                ("p95_ms", tool.value.durations.percentile(95.0)),
                ("p99_ms", tool.value.durations.percentile(99.0)),
                ("max_ms", tool.value.durations.max()),
            ];
            for (key, ns) in durations {
                if let Some(ns) = ns {
                    entry.insert(key.into(), json!(ns as f64 / 1e6));
                }
            }
            tools.push(Value::Object(entry));
        }
        let mut entry = to_entry(deployment);
        for (level, count) in deployment.levels.iter().enumerate().filter(|(_, count)| **count > 0) {
            let key = if level == 0 { "none" } else { level_name(level) };
            entry.insert(key.into(), json!(count));
        }
        levels.push(Value::Object(entry));
    }
    let mut all = Map::new();
    if settings.tools {
        all.insert("tools".into(), Value::Array(tools));
    }
    if settings.levels {
        all.insert("levels".into(), Value::Array(levels));
    }
    format!("{}\n", Value::Object(all))
}
