//! `mcpp alerts silence`: adds, removes and lists silences.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use crate::cli::deployments::DeploymentFormat;
use crate::cli::timeline::local_time;
use crate::cli::{CommandResult, existing_data_dir, fail, print, print_notice};
use crate::watch::alerts::alert::{Alert, one_line};
use crate::watch::alerts::notify::{Silence, SilenceStore, SilenceTarget};
use crate::watch::alerts::status;
use mcpp::base::config::{Interval, suggest};
use mcpp::base::event::time::to_rfc3339;
use mcpp::base::event::{Nanos, unix_now};

const EXAMPLES: &str = "\
Examples:
  mcpp alerts silence github/create_issue 1h
  mcpp alerts silence team=search,severity=warning 2d --comment migration
  mcpp alerts silence github/create_issue --remove
  mcpp alerts silence";

const MAX_DURATION: Duration = Duration::from_secs(365 * 86_400);

/// Characters of a listed silence.
const MAX_LINE: usize = 1000;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct SilenceArgs {
    /// A deployment, template or rule; NAME/TOOL; NAME/RULE; or LABEL=VALUE,… Omit it to list the silences.
    target: Option<SilenceTarget>,
    /// Length of the silence, such as 30m or 2d.
    #[arg(default_value = "1h", value_parser = parse_duration, conflicts_with = "remove")]
    duration: Nanos,
    /// Record the reason.
    #[arg(long, value_name = "TEXT", requires = "target", conflicts_with = "remove")]
    comment: Option<String>,
    /// End the target's silence.
    #[arg(long, requires = "target")]
    remove: bool,
    /// Data directory of `mcpp monitor` or `mcpp run`. Default: $XDG_STATE_HOME/mcpp, or /var/lib/mcpp for root.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    format: DeploymentFormat,
}

fn parse_duration(text: &str) -> Result<Nanos, String> {
    let Interval(time) = Interval::parse(text)?;
    if time.as_secs() == 0 || time > MAX_DURATION {
        return Err(format!("write 1s to {}; --remove ends a silence", Interval(MAX_DURATION)));
    }
    Ok(time.as_nanos() as Nanos)
}

/// Applies the change, if any, and lists the silences that are then active.
pub(super) fn run(args: &SilenceArgs) -> CommandResult {
    let (dir, now) = (existing_data_dir(args.data_dir.as_deref())?, unix_now());
    let (store, firing) = (SilenceStore::new(&dir), firing_alerts(&dir));
    if let Some(target) = &args.target {
        if !args.remove {
            let silence = Silence {
                target: target.clone(),
                ends_at: now + args.duration,
                comment: args.comment.clone(),
            };
            store.add(silence, now).map_err(fail)?;
            warn_if_ineffective(target, firing.as_deref(), &dir);
        } else if !store.remove(target, now).map_err(fail)? {
            return Err(fail(format!(
                "no silence has the target {target}; list them with `mcpp alerts silence`"
            )));
        }
    }
    let silences = store.active(now).map_err(fail)?;
    let muted =
        |silence: &Silence| firing.iter().flatten().filter(|alert| silence.mutes(&alert.labels, now)).count();
    Ok(print(&match args.format {
        DeploymentFormat::Json => {
            format!("{:#}\n", silences.iter().map(|one| to_json(one, muted(one))).collect::<Value>())
        }
        DeploymentFormat::Text if silences.is_empty() => "no silences\n".to_owned(),
        DeploymentFormat::Text => silences.iter().map(|one| to_line(one, muted(one))).collect(),
    }))
}

/// `None` if no monitor is running.
fn firing_alerts(dir: &Path) -> Option<Vec<Alert>> {
    let running: Vec<_> = status::read_all(dir).into_iter().flatten().filter(|one| one.running).collect();
    (!running.is_empty()).then(|| running.into_iter().flat_map(|monitor| monitor.firing).collect())
}

/// A silence may precede its alerts, but a typo or the wrong directory must not go unnoticed.
fn warn_if_ineffective(target: &SilenceTarget, firing: Option<&[Alert]>, dir: &Path) {
    let Some(firing) = firing else {
        return print_notice(&format!(
            "no monitor is running in {}; use --data-dir if it runs elsewhere",
            dir.display()
        ));
    };
    if firing.iter().any(|alert| target.matches(&alert.labels)) {
        return;
    }
    let known: BTreeSet<_> =
        firing.iter().map(|alert| SilenceTarget::for_alert(&alert.labels).to_string()).collect();
    let candidates = known.iter().flat_map(|target| target.split('/').take(1).chain([target.as_str()]));
    if let Some(near) = suggest::near_miss(&target.to_string(), candidates) {
        print_notice(&format!("{target} matches no firing alert; did you mean `{near}`?"));
    }
}

fn to_line(silence: &Silence, firing: usize) -> String {
    let comment = silence.comment.as_ref().map(|text| format!(": {text}")).unwrap_or_default();
    let line = format!(
        "{} is silenced until {} ({firing} firing){comment}",
        silence.target,
        local_time(silence.ends_at)
    );
    one_line(&line, MAX_LINE) + "\n"
}

fn to_json(silence: &Silence, firing: usize) -> Value {
    let mut object = json!({ "target": silence.target.to_string(), "ends_at": to_rfc3339(silence.ends_at), "firing": firing });
    if let Some(comment) = &silence.comment {
        object["comment"] = json!(comment);
    }
    object
}
