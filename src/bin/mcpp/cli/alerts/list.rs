//! `mcpp alerts` without a subcommand: shows the alerts of the monitors that use a data directory.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};

use crate::cli::deployments::DeploymentFormat;
use crate::cli::timeline::local_time;
use crate::cli::{CommandResult, FAILED, existing_data_dir, fail, print, print_notice};
use crate::watch::alerts::alert::{Alert, fold_incidents};
use crate::watch::alerts::notify::{SilenceStore, read_receiver_status};
use crate::watch::alerts::status::{self, MonitorStatus};
use mcpp::base::event::{Nanos, time, unix_now};
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::text::human;
use mcpp::base::text::human::table::{self, TableCell};

#[derive(Debug, Args)]
pub(super) struct AlertListArgs {
    /// Data directory of `mcpp monitor` or `mcpp run`. Default: $XDG_STATE_HOME/mcpp, or /var/lib/mcpp for root.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// List the incidents since this time, also those that have ended: 7d, 03:00, 2026-01-27.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    format: DeploymentFormat,
}

struct ListedAlert<'a> {
    alert: &'a Alert,
    pipeline: &'a str,
    state: &'static str,
}

/// Fails if no monitor runs, because an empty list would suggest that all is well.
pub(super) fn run(args: &AlertListArgs) -> CommandResult {
    let (dir, now) = (existing_data_dir(args.data_dir.as_deref())?, unix_now());
    let monitors = status::read_all(&dir).into_iter().collect::<Result<Vec<_>, _>>().map_err(fail)?;
    if monitors.is_empty() {
        return Err(fail(format!(
            "no monitor has run in {}; start `mcpp monitor`, or use --data-dir",
            dir.display()
        )));
    }
    if let Some(since) = &args.since {
        let printed = super::incidents::print_since(since, &monitors, &dir, args.format)?;
        monitors.iter().for_each(|monitor| print_problems(monitor, &dir));
        return Ok(printed);
    }

    let silences = SilenceStore::new(&dir).active(now).map_err(fail)?;
    let mut listed = Vec::new();
    for monitor in &monitors {
        let firing = monitor.firing.iter().map(|alert| {
            let is_silenced = silences.iter().any(|silence| silence.mutes(&alert.labels, now));
            (alert, if is_silenced { "silenced" } else { "firing" })
        });
        for (alert, state) in firing.chain(monitor.pending.iter().map(|alert| (alert, "pending"))) {
            let state = if monitor.running { state } else { "stale" };
            listed.push(ListedAlert { alert, pipeline: &monitor.pipeline, state });
        }
    }
    listed.shared_sort_by_key(|one| (one.state, !one.alert.is_critical(), one.alert.starts_at));
    if args.format == DeploymentFormat::Text {
        fold_incidents(&mut listed, |one| one.alert);
    }
    let printed = print(&match args.format {
        DeploymentFormat::Json => format!("{:#}\n", to_json(&listed, &monitors)),
        DeploymentFormat::Text => to_table(&listed, now),
    });
    monitors.iter().for_each(|monitor| print_problems(monitor, &dir));
    Ok(if monitors.iter().any(|monitor| monitor.running) { printed } else { FAILED })
}

fn to_json(listed: &[ListedAlert<'_>], monitors: &[MonitorStatus]) -> Value {
    let alerts = listed.iter().map(|ListedAlert { alert, pipeline, state }| {
        json!({
            "rule": alert.name(), "state": state, "pipeline": pipeline, "since": time::to_rfc3339(alert.starts_at),
            "labels": alert.labels, "annotations": alert.annotations,
        })
    });
    let monitors = monitors.iter().map(|one| {
        let evaluated = time::to_rfc3339(one.updated_at);
        json!({ "pipeline": one.pipeline, "running": one.running, "evaluated": evaluated, "problems": one.problems })
    });
    json!({ "alerts": Value::from_iter(alerts), "monitors": Value::from_iter(monitors) })
}

fn to_table(listed: &[ListedAlert<'_>], now: Nanos) -> String {
    if listed.is_empty() {
        return "No alerts.\n".to_owned();
    }
    let row = |ListedAlert { alert, state, .. }: &ListedAlert<'_>| {
        let (age, severity) =
            (human::time_span(now - alert.starts_at), alert.label("severity").unwrap_or(""));
        [*state, severity, alert.name(), &age, &alert.summary()].map(TableCell::new).into()
    };
    let rows: Vec<Vec<TableCell>> = listed.iter().map(row).collect();
    let width = terminal_size::terminal_size_of(std::io::stdout()).map(|(width, _)| usize::from(width.0));
    table::framed(&["State", "Severity", "Rule", "For", "Summary"], &rows, &[4], width, false)
}

fn print_problems(monitor: &MonitorStatus, dir: &Path) {
    let notice = |text: &str| print_notice(&format!("{}: {text}", monitor.pipeline));
    if !monitor.running {
        return notice(&format!(
            "not running; its last evaluation was at {}",
            local_time(monitor.updated_at)
        ));
    }
    monitor.problems.iter().for_each(|problem| notice(problem));
    for receiver in read_receiver_status(&status::monitor_dir(dir, &monitor.pipeline)) {
        if let (Some(since), Some(error)) = (receiver.failing_since, receiver.error) {
            notice(&format!(
                "receiver {} has been failing since {}: {error}",
                receiver.name,
                local_time(since)
            ));
        }
    }
}
