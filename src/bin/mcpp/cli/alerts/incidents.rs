//! `mcpp alerts --since`: lists the incidents of a period.

use std::path::Path;

use serde_json::{Value, json};

use crate::cli::deployments::DeploymentFormat;
use crate::cli::timeline::local_time;
use crate::cli::{CommandResult, fail, print, print_notice, usage};
use crate::watch::alerts::alert::one_line;
use crate::watch::alerts::history::{AlertHistory, PastIncident, to_incidents};
use crate::watch::alerts::status::{MonitorStatus, monitor_dir};
use mcpp::base::event::{Nanos, SECOND, time, unix_now};
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::text::human::table::{self, TableCell};
use mcpp::base::text::human::time_span;
use mcpp::read::Period;

/// The characters of a cause in the table.
const MAX_CAUSE: usize = 200;

pub(super) fn print_since(
    since: &str,
    monitors: &[MonitorStatus],
    dir: &Path,
    format: DeploymentFormat,
) -> CommandResult {
    let now = unix_now();
    let since = Period::parse(Some(since), None, now, None).map_err(usage)?.since.unwrap_or(Nanos::MIN);

    let mut listed = Vec::new();
    for monitor in monitors {
        let own_dir = monitor_dir(dir, &monitor.pipeline);
        let history = AlertHistory::read(&own_dir);
        let history = history
            .map_err(|cause| fail(format!("cannot read the history in {}: {cause}", own_dir.display())))?;
        let history = history.unwrap_or(AlertHistory { since: monitor.updated_at, alerts: Vec::new() });
        if history.since > since {
            print_notice(&format!(
                "{}: incidents before {} are unknown",
                monitor.pipeline,
                local_time(history.since)
            ));
        }

        let incidents = to_incidents([history.alerts, monitor.firing.clone()].concat());
        let is_within = |one: &PastIncident| one.end.is_none_or(|end| end >= since);
        listed.extend(incidents.into_iter().filter(is_within).map(|incident| (incident, monitor)));
    }
    listed.shared_sort_by_key(|(incident, _)| incident.start);

    Ok(print(&match format {
        DeploymentFormat::Json => {
            format!(
                "{:#}\n",
                json!({ "incidents": Value::from_iter(listed.iter().map(|(one, monitor)| to_json(one, monitor))) })
            )
        }
        DeploymentFormat::Text if listed.is_empty() => "No incidents.\n".to_owned(),
        DeploymentFormat::Text => {
            let rows = Vec::from_iter(listed.iter().map(|(one, monitor)| to_row(one, monitor)));
            let width =
                terminal_size::terminal_size_of(std::io::stdout()).map(|(width, _)| usize::from(width.0));
            table::framed(&["Start", "Length", "Severity", "Rule", "Cause"], &rows, &[4], width, false)
        }
    }))
}

/// One that still fires has lasted until the monitor's latest evaluation.
fn length(incident: &PastIncident, monitor: &MonitorStatus) -> Nanos {
    (incident.end.unwrap_or(monitor.updated_at) - incident.start).max(0)
}

fn to_json(incident: &PastIncident, monitor: &MonitorStatus) -> Value {
    let alert = &incident.alert;
    json!({
        "rule": alert.name(), "pipeline": monitor.pipeline, "start": time::to_rfc3339(incident.start),
        "end": incident.end.map(time::to_rfc3339), "seconds": length(incident, monitor) / SECOND,
        "summary": alert.summary(), "cause": alert.annotation("description"), "labels": alert.subject_labels(),
    })
}

fn to_row(incident: &PastIncident, monitor: &MonitorStatus) -> Vec<TableCell> {
    let alert = &incident.alert;
    let length = time_span(length(incident, monitor)) + if incident.end.is_none() { ", firing" } else { "" };
    let details = alert.annotation("description").and_then(|text| text.lines().next());
    let cause = [Some(alert.summary()), details.map(|line| one_line(line, MAX_CAUSE))];
    let cause = Vec::from_iter(cause.into_iter().flatten()).join("; ");
    let severity = alert.label("severity").unwrap_or_default();
    [&*local_time(incident.start), &length, severity, alert.name(), &cause].map(TableCell::new).into()
}
