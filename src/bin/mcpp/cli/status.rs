//! `mcpp status`: shows the health and resource usage of deployments, once or continuously.

use std::collections::HashSet;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use futures_util::future::{join_all, try_join_all};

use tokio::time::Instant;
use unicode_width::UnicodeWidthStr;

use super::deployments::engines::{EngineSetFlags, ListedEngine, all_containers, print_result};
use super::deployments::humanize;
use super::deployments::json_output::{self, DetailLevel, EngineStatuses, each_status};
use super::deployments::selection::{SelectionFlags, TARGETS_HELP};
use super::deployments::view_selection::ViewSelection;
use super::inputs::InputFlags;
use super::terminal::{ColorFlag, has_colour, terminal_width};
use super::{CommandError, CommandResult, DONE, engine_flags, fail, print_notice};
use crate::watch::fleet::health_tracker::{CallVisibility, HealthTracker};
use crate::watch::health::status_text::{
    clients, group, open_sessions, pods, probe_error, recent_calls, to_facts, tools, traffic,
};
use crate::watch::health::thresholds::{CrashLoop, NotAnswering};
use crate::watch::health::{DeploymentHealth, HealthLevel, Rule, Severity, Thresholds};
use crate::watch::polls::{EngineWatch, ProbeSettings, WatchSettings};
use live_screen::LiveScreen;
use mcpp::base::config::units::Interval;
use mcpp::base::event::nanos;
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::text::human;
use mcpp::base::text::human::table::{Colour, TableCell, framed, pairs, wrap};
use mcpp::base::text::json_yaml::{to_json, to_json_line, to_yaml};
use mcpp::containers::row_names::RowNames;
use mcpp::containers::select::ResolvedSelection;
use mcpp::containers::status_collector::StatusCollector;
use mcpp::mcp::client::ProbeMode;
use quit_key::QuitKey;

mod lines;
mod live_screen;
mod quit_key;

const EXAMPLES: &str = "\
Examples:
  mcpp status
  mcpp status --watch --refresh 5
  mcpp status --health-only
  mcpp status filesystem-prod --detailed
  mcpp status --probe
  mcpp status --format json | jq '.deployments[] | select(.status.health == \"critical\")'

Each server gets a probe that opens no session, and two seconds to answer it. The worst finding determines health:
  critical  down, in a crash loop, failing its health check or its probes, or hung as its log or a monitor confirms
  warning   one missed probe, failing or unanswered calls, a firing alert, high usage, or a recent restart
  healthy   none of the above; the table says Running unless a probe, health check or call shows that it works
  unknown   paused, never started, finished, or not reported by the container engine";

/// Explains [`humanize::RUNNING`].
const ONLY_RUNS: &str = "no probe, health check or recent call shows that it works";

/// Arguments of `mcpp status`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct StatusArgs {
    #[arg(value_name = "TARGET", help = TARGETS_HELP)]
    names: Vec<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Refresh continuously until q or Ctrl-C is pressed.
    #[arg(long, short)]
    pub watch: bool,
    /// Seconds between refreshes.
    #[arg(long, value_name = "N", default_value = "5", value_parser = parse_refresh)]
    pub refresh: Duration,
    /// Show only health and its reasons.
    #[arg(long, conflicts_with = "detailed")]
    pub health_only: bool,
    /// Also show network, disk, restarts, timestamps, clients and sessions.
    #[arg(long)]
    pub detailed: bool,
    /// Probe in a session, like an MCP client, and repeat unanswered probes. That lists the tools of every server, but can break one that has only one session.
    #[arg(long)]
    pub probe: bool,
    /// Timeout of --probe per deployment.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_interval)]
    pub probe_timeout: Duration,
    /// Include the firing alerts of the `mcpp monitor` with this data directory.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Output format; with --watch, one JSON line or YAML document per refresh.
    #[arg(long, value_enum, default_value = "text")]
    pub format: StatusFormat,
    /// When to use colours; auto checks the terminal, NO_COLOR and CLICOLOR_FORCE.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorFlag,
    #[command(flatten)]
    engine: EngineSetFlags,
    #[command(flatten)]
    limits: HealthLimits,
    /// Print [`lines`] in place of the table.
    #[arg(skip)]
    as_lines: bool,
}

impl StatusArgs {
    fn probes(&self) -> ProbeSettings {
        if self.probe {
            ProbeSettings {
                timeout: self.probe_timeout,
                interval: Duration::ZERO,
                ..ProbeSettings::with_sessions()
            }
        } else if self.watch {
            ProbeSettings::harmless()
        } else {
            ProbeSettings::harmless_once()
        }
    }
}

/// Health thresholds.
#[derive(Clone, Debug, Args)]

struct HealthLimits {
    /// Warn above this percentage of a deployment's CPU limit.
    #[arg(long, value_name = "PERCENT", default_value = "60")]
    cpu_warning: f64,
    /// Warn above this percentage of a deployment's memory limit.
    #[arg(long, value_name = "PERCENT", default_value = "80")]
    memory_warning: f64,
    /// Warn only if usage stays above its threshold for this long.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_interval)]
    sustained: Duration,
    /// Treat N or more crashes as critical until the server runs again, and any restart as a warning.
    #[arg(long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u32).range(1..))]
    restarts_critical: u32,
    /// Time window for counting restarts.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_interval)]
    restart_window: Duration,
    /// Warn if more than this percentage of the logged tool calls fail.
    #[arg(long, value_name = "PERCENT", default_value = "10")]
    tool_errors_warning: f64,
    /// Time window for counting tool calls.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_interval)]
    tool_window: Duration,
    /// Treat N unanswered probes in a row as critical.
    #[arg(long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u32).range(1..))]
    probes_critical: u32,
    /// Time window for counting unanswered probes.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_interval)]
    probe_window: Duration,
}

impl HealthLimits {
    fn to_thresholds(&self) -> Thresholds {
        let (restarts, probes) = (self.restarts_critical, self.probes_critical);
        Thresholds {
            cpu: self.cpu_warning,
            memory: self.memory_warning,
            sustained: nanos(self.sustained),
            tool_errors: self.tool_errors_warning,
            tool_window: nanos(self.tool_window),
            crash_loop: CrashLoop { restarts, within: Interval(self.restart_window) },
            not_answering: NotAnswering {
                probes,
                within: Interval(self.probe_window),
                ..NotAnswering::default()
            },
            ..Thresholds::default()
        }
    }
}

/// Output format of `mcpp status`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum StatusFormat {
    /// Human-readable table.
    #[default]
    #[value(alias = "table")]
    Text,
    /// JSON.
    Json,
    /// YAML.
    Yaml,
}

pub(super) fn parse_interval(text: &str) -> Result<Duration, String> {
    Interval::parse(text).map(|interval| interval.0)
}

/// Parses bare seconds or a duration with a unit.
pub(super) fn parse_seconds(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).map_err(|_| "invalid duration".to_owned()),
        Err(_) => parse_interval(text),
    }
}

/// Like [`parse_seconds`]. The minimum is the sampling time of one second.
pub(super) fn parse_refresh(text: &str) -> Result<Duration, String> {
    let time = parse_seconds(text)?;
    if time < Duration::from_secs(1) {
        return Err("must be at least one second, the sampling time".to_owned());
    }
    Ok(time)
}

/// Runs the command and returns the exit code.
pub fn run(args: &StatusArgs) -> CommandResult {
    engine_flags::block_on(async {
        let quit_key = (args.watch && std::io::stdout().is_terminal()).then(QuitKey::listen).flatten();
        let Some(quit_key) = quit_key else { return show(args, "").await };
        tokio::select! {
            ended = show(args, "    q: quit") => ended,
            true = quit_key.pressed() => Ok(DONE),
        }
    })
}

/// Prints a line of JSON for each deployment of these inputs, with the defaults of the command.
pub(super) fn print_lines(names: Vec<String>, input: &InputFlags) -> CommandResult {
    let matches = StatusArgs::augment_args(clap::Command::new("status")).get_matches_from(["status"]);
    let defaults = <StatusArgs as clap::FromArgMatches>::from_arg_matches(&matches).map_err(fail)?;
    let (selection, engine) = (input.selection.clone(), input.engine.clone());
    run(&StatusArgs { names, selection, engine, as_lines: true, ..defaults })
}

async fn show(args: &StatusArgs, key_hint: &str) -> CommandResult {
    let mut engines = args.engine.list().await?;
    let is_text = args.format == StatusFormat::Text;
    let shown = ViewSelection::new(&engines, args.selection.to_selection(&args.names)).await;
    let choice = shown.resolve(&engines, "status", is_text).await?;
    let selection = &shown.selection;
    let mut calls = Vec::from_iter(engines.iter().map(|_| EngineCalls {
        shown: &shown,
        tracker: None,
        visibility: CallVisibility::default(),
    }));
    if !args.watch {
        let polls =
            engines.iter().zip(&mut calls).map(|(engine, calls)| collect(args, engine, calls, &choice));
        let view = StatusView::new(args, &engines, try_join_all(polls).await?, &calls);
        let text = view.render(false);
        if args.as_lines && text.is_empty() {
            return Err(fail("no server was seen, so nothing is known about its health"));
        }
        return Ok(print_result(&text, &engines));
    }
    let mut watches: Vec<_> =
        engines.iter().map(|engine| (start_watch(args, engine, &shown, &choice), None)).collect();
    let mut screen = LiveScreen::new(args.format == StatusFormat::Text && std::io::stdout().is_terminal());
    loop {
        if !join_all(engines.iter_mut().zip(&mut watches).map(next_poll)).await.contains(&true) {
            continue;
        }
        // A name may have lost its match.
        let choice = selection.resolve(&all_containers(&engines)).unwrap_or_else(|_| selection.to_matcher());
        let polls =
            engines.iter().zip(&mut calls).zip(&watches).map(async |((engine, calls), (watch, _))| {
                let product = engine.backend()?.product();
                let tracker = calls.tracker(args, engine, &choice);
                tracker.catch_up().await;
                let poll = watch.to_poll();
                tracker.explain_failures(&poll.statuses).await;
                let mut statuses = tracker.assess(&poll);
                watch.set_serving(tracker.serving_containers(&poll));
                calls.check_visibility(args, engine, &choice).await;
                statuses.retain(|one| {
                    let mut members =
                        one.pods.iter().map(|(pod, _)| &pod.deployment).chain([&one.deployment]);
                    members.any(|member| choice.matches(member)) || one.deployment.is_stand_in()
                });
                statuses.iter_mut().for_each(|one| one.status.deployment.host.clone_from(&engine.name));
                Some(EngineStatuses { product, statuses })
            });
        let view = StatusView::new(args, &engines, join_all(polls).await, &calls);
        let mut text = view.render(false);
        if screen.overflows(&text) {
            // Keep unhealthy deployments visible.
            text = view.render(true);
        }
        if args.format == StatusFormat::Text {
            text += &format!(
                "🔄 Auto-refresh: {}s    ⏰ Last Update: {}{key_hint}\n",
                args.refresh.as_secs_f64(),
                chrono::Utc::now().format("%Y-%m-%d %H:%M:%S UTC")
            );
        }
        match screen.show(&text) {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => return Ok(DONE),
            Err(error) => return Err(fail(format!("cannot write to stdout: {error}"))),
        }
    }
}

fn start_watch(
    args: &StatusArgs,
    engine: &ListedEngine,
    shown: &ViewSelection,
    choice: &ResolvedSelection,
) -> EngineWatch {
    let selections = [choice.clone(), shown.selection.to_matcher()];
    let settings = WatchSettings {
        limits: args.limits.to_thresholds(),
        probes: Some(args.probes()),
        probed: shown.probed.clone(),
        layer_sizes: args.detailed.then_some(Duration::ZERO),
        ..WatchSettings::new(args.refresh, move |one| {
            selections.iter().any(|selection| selection.matches(one))
        })
    };
    EngineWatch::start(engine.choice.clone(), settings)
}

/// Waits for an engine's next poll, and returns whether it was reachable. Reports each outage once.
async fn next_poll(
    (engine, (watch, after)): (&mut ListedEngine, &mut (EngineWatch, Option<Instant>)),
) -> bool {
    let was_reachable = engine.error().is_none();
    *after = watch.wait_for_poll(*after).await;
    engine.take_over(&watch.state());
    if let Some(error) = engine.error().filter(|_| was_reachable) {
        print_notice(&format!("{error}; waiting for it"));
    }
    engine.error().is_none()
}

/// Polls an engine once. Returns `None` if it is unreachable.
async fn collect(
    args: &StatusArgs,
    engine: &ListedEngine,
    calls: &mut EngineCalls<'_>,
    choice: &ResolvedSelection,
) -> Result<Option<EngineStatuses>, CommandError> {
    let Some(backend) = engine.backend() else { return Ok(None) };
    let prober = args.probes().to_prober(backend).map_err(fail)?.limited_to(calls.shown.probed.clone());
    let (tracker, collector) = (calls.tracker(args, engine, choice), StatusCollector::start(backend).await);
    let statuses =
        tracker.assess_once(&collector, engine.selected(choice), Some(&prober), args.detailed).await;
    calls.check_visibility(args, engine, choice).await;
    Ok(Some(EngineStatuses { product: backend.product(), statuses }))
}

/// The tool calls in the logs of one container engine.
struct EngineCalls<'a> {
    shown: &'a ViewSelection,
    tracker: Option<HealthTracker>,
    visibility: CallVisibility,
}

impl EngineCalls<'_> {
    /// Starts reading the logs at the first call.
    fn tracker(
        &mut self,
        args: &StatusArgs,
        engine: &ListedEngine,
        choice: &ResolvedSelection,
    ) -> &mut HealthTracker {
        self.tracker.get_or_insert_with(|| {
            let (chosen, limits) =
                (engine.selected(choice), args.probes().adapt(args.limits.to_thresholds()));
            if !args.watch {
                return HealthTracker::read(&engine.choice, &chosen, limits, None)
                    .with_data_dir(args.data_dir.as_deref());
            }
            let targets = [choice.to_targets(), args.names.clone()].concat();
            let selection = args.selection.to_source_of(&self.shown.selection, &targets);
            HealthTracker::follow(&engine.choice, &chosen, limits, selection)
                .with_data_dir(args.data_dir.as_deref())
        })
    }

    async fn check_visibility(
        &mut self,
        args: &StatusArgs,
        engine: &ListedEngine,
        choice: &ResolvedSelection,
    ) {
        if let Some(tracker) =
            self.tracker.as_ref().filter(|_| args.format == StatusFormat::Text && !args.health_only)
        {
            let servers = engine.selected(self.shown.probed.as_ref().unwrap_or(choice));
            self.visibility.update(&engine.choice, &servers, tracker).await;
        }
    }
}

/// The result of one refresh.
struct StatusView<'a> {
    args: &'a StatusArgs,
    engines: &'a [ListedEngine],
    collected: Vec<EngineStatuses>,
    /// Ids of the containers whose logs show no tool calls.
    invisible: HashSet<String>,
}

impl<'a> StatusView<'a> {
    fn new(
        args: &'a StatusArgs,
        engines: &'a [ListedEngine],
        polls: Vec<Option<EngineStatuses>>,
        calls: &[EngineCalls<'_>],
    ) -> StatusView<'a> {
        let invisible = calls.iter().flat_map(|own| &own.visibility.invisible).cloned().collect();
        StatusView { args, engines, collected: polls.into_iter().flatten().collect(), invisible }
    }

    /// Renders the hint for deployments whose logs show no tool calls, if there are any.
    fn visibility_hint(&self, statuses: &[DeploymentHealth]) -> String {
        let servers = statuses
            .iter()
            .map(|one| &one.deployment)
            .filter(|one| one.proxy_for.is_none() && !one.runs_relay() && one.group().is_none());
        let invisible = servers.filter(|one| self.invisible.contains(&one.id));
        let subject = match invisible.collect::<Vec<_>>()[..] {
            [] => return String::new(),
            [one] => human::blank_controls(&one.to_arguments()),
            ref several if several[0].replica.is_some() => {
                format!("--backend kubernetes ({} deployments)", several.len())
            }
            ref several => format!("({} deployments)", several.len()),
        };
        wrap(&format!("– tool calls not visible: mcpp doctor {subject}"), terminal_width())
    }

    /// Names the unreachable container engines, because a watched screen overwrites their errors.
    fn outages(&self) -> String {
        let lost = self.engines.iter().filter(|engine| self.args.watch && engine.error().is_some());
        let names = lost.filter_map(|engine| engine.name.as_deref());
        names.map(|name| format!("❌ {name}: the container engine is unreachable\n")).collect()
    }

    fn render(&self, worst_first: bool) -> String {
        let args = self.args;
        let detail = DetailLevel { health_only: args.health_only, detailed: args.detailed };
        let mut statuses: Vec<_> = each_status(&self.collected).map(|(one, _)| one.clone()).collect();
        if worst_first || args.as_lines {
            statuses.shared_sort_by_key(|one| std::cmp::Reverse(one.health.level()));
        }
        if args.as_lines {
            return statuses
                .iter()
                .map(|one| lines::to_line(one, self.invisible.contains(&one.deployment.id)))
                .collect();
        }
        let one =
            each_status(&self.collected).next().filter(|_| statuses.len() == 1 && args.names.len() == 1);
        if args.format == StatusFormat::Text {
            let (hint, width, colours) =
                (self.visibility_hint(&statuses), terminal_width(), has_colour(args.color));
            let text = match one {
                Some((one, _)) => to_page(one, detail, colours) + &hint,
                None => {
                    to_table(&statuses, &args.limits.to_thresholds(), detail, width, colours)
                        + &hint
                        + &to_summary(&statuses, width)
                }
            };
            return self.outages() + &text;
        }
        match one {
            Some((one, engine)) => serialize(&json_output::nested(one, engine, detail), args),
            None => serialize(&json_output::status(&self.collected, self.engines, detail), args),
        }
    }
}

fn serialize(value: &impl serde::Serialize, args: &StatusArgs) -> String {
    match (args.format, args.watch) {
        (StatusFormat::Yaml, true) => format!("---\n{}", to_yaml(value)),
        (StatusFormat::Yaml, false) => to_yaml(value),
        (_, true) => to_json_line(value) + "\n",
        (_, false) => to_json(value),
    }
}

pub(super) fn colour_of(one: &DeploymentHealth) -> Colour {
    match one.health.level() {
        _ if one.only_runs() => Colour::Faint,
        HealthLevel::Healthy => Colour::Green,
        HealthLevel::Warning => Colour::Yellow,
        HealthLevel::Critical => Colour::Red,
        HealthLevel::Unknown => Colour::Faint,
    }
}

/// Formats resource usage, or the container's state if there is none.
fn resources(status: &DeploymentHealth, limits: &Thresholds) -> String {
    let mut parts = Vec::new();
    if let Some(usage) = &status.usage {
        parts.extend(usage.cpu_percent.map(|share| format!("{} CPU", human::percent(share))));
        parts.extend(usage.memory.map(human::bytes));
    }
    if parts.is_empty() && status.deployment.replica.is_some() {
        return human::UNKNOWN.to_owned();
    }
    if parts.is_empty() {
        return status.deployment.status.clone().unwrap_or_else(|| status.deployment.state_name().to_owned());
    }
    let light = status.sample.map_or("", |sample| humanize::usage_icon(sample, limits));
    format!("{light} {}", parts.join(", "))
}

/// Renders one row per deployment, followed by any problems.
pub(super) fn to_table(
    all: &[DeploymentHealth],
    limits: &Thresholds,
    detail: DetailLevel,
    width: Option<usize>,
    colours: bool,
) -> String {
    let names = RowNames::new(all.iter().map(|seen| &seen.deployment));
    let mut header = vec!["Deployment", names.parent_title(), "Status"];
    let name_of = |seen: &DeploymentHealth| names.of(&seen.deployment);
    let has_replicas = all.iter().any(|seen| seen.deployment.replica.is_some());
    if has_replicas {
        header.push("Replicas");
    }
    let has_groups = !detail.health_only && all.iter().any(|seen| seen.deployment.group().is_some());
    if has_groups {
        header.push("Group");
    }
    if !detail.health_only {
        header.push("Resource Usage");
    }
    let has_calls = !detail.health_only && all.iter().any(|seen| seen.logged_calls().is_some());
    if has_calls {
        header.push("Recent Calls");
    }
    if detail.detailed {
        header.extend(["Uptime", "Restarts", "Network in / out", "Written"]);
    }
    let is_probed = all.iter().any(|seen| seen.probe.is_some() && seen.probe_mode == ProbeMode::Handshake);
    if is_probed {
        header.push("Tools");
    }
    let rows: Vec<Vec<TableCell>> = all
        .iter()
        .map(|seen| {
            let one = &seen.deployment;
            let mut row = vec![
                TableCell::new(&name_of(seen)),
                TableCell::new(names.parent_of(one)),
                TableCell::coloured(humanize::health(seen), colour_of(seen)),
            ];
            if has_replicas {
                row.push(TableCell::new(one.status.as_deref().unwrap_or_default()));
            }
            if has_groups {
                row.push(TableCell::new(&group(seen).unwrap_or_default()));
            }
            if !detail.health_only {
                row.push(TableCell::new(&resources(seen, limits)));
            }
            if has_calls {
                row.push(TableCell::new(&recent_calls(seen).unwrap_or_else(|| "–".to_owned())));
            }
            if detail.detailed {
                let usage = seen.usage.as_ref();
                let restarts = one.details.as_ref().and_then(|details| details.restarts);
                row.push(TableCell::new(&seen.uptime().map(human::time_span).unwrap_or_default()));
                row.push(TableCell::new(&restarts.map(|count| count.to_string()).unwrap_or_default()));
                let network = usage.map(|usage| traffic(usage.received, usage.sent));
                row.push(TableCell::new(&network.unwrap_or_default()));
                row.push(TableCell::new(&one.written.map(human::bytes).unwrap_or_default()));
            }
            if is_probed {
                row.push(TableCell::new(&tools(seen).unwrap_or_else(|| "–".to_owned())));
            }
            row
        })
        .collect();
    let mut text = framed(&header, &rows, &[0, 1], width, colours);
    text.extend(all.iter().map(|seen| problem_lines(seen, &name_of(seen), width, colours)));
    for seen in all.iter().filter(|_| detail.detailed) {
        for pod in pods(seen) {
            text += &wrap(&format!("📦 {}: {pod}", name_of(seen)), width);
        }
        let parts = Vec::from_iter(open_sessions(seen).into_iter().chain(clients(seen)));
        if !parts.is_empty() {
            let line = format!("👥 {}: {}", name_of(seen), parts.join("; "));
            text += &wrap(&line, width);
        }
    }
    if all.iter().any(DeploymentHealth::only_runs) {
        text += &wrap(&format!("{}: {ONLY_RUNS}", humanize::RUNNING), width);
    }
    for seen in all.iter().filter(|seen| {
        seen.health.of(Rule::NotAnswering).is_none_or(|found| found.severity == Severity::Hung)
    }) {
        if let Some(error) = probe_error(seen) {
            text += &wrap(&format!("– {}: {error}", name_of(seen)), width);
        }
    }
    text
}

/// Renders a deployment's worst findings and their causes; nothing if it has none.
pub(super) fn problem_lines(
    seen: &DeploymentHealth,
    name: &str,
    width: Option<usize>,
    colours: bool,
) -> String {
    if seen.health.level() == HealthLevel::Healthy {
        return String::new();
    }

    let (sign, _) = humanize::level(seen.health.level()).split_once(' ').unwrap_or_default();
    let reasons = format!("{sign} {name}: {}", seen.health.reasons().join("; "));
    let painted = String::from_iter(
        wrap(&reasons, width).lines().map(|line| colour_of(seen).paint(line, colours) + "\n"),
    );
    painted + &cause_lines(seen, width)
}

fn cause_lines(seen: &DeploymentHealth, width: Option<usize>) -> String {
    let line = |cause: String| wrap(&format!("   {cause}"), width);
    seen.health.causes().into_iter().map(line).collect()
}

/// Renders the summary line, without the names of the health levels if they do not fit.
fn to_summary(all: &[DeploymentHealth], width: Option<usize>) -> String {
    let count = |level: HealthLevel| all.iter().filter(|seen| seen.health.level() == level).count();
    let memory = all.iter().filter_map(|seen| seen.usage.as_ref()?.memory).reduce(u64::saturating_add);
    let is_unknown = memory.is_none() && all.iter().any(|seen| seen.deployment.has_processes());
    let memory = if is_unknown { human::UNKNOWN.to_owned() } else { human::bytes(memory.unwrap_or(0)) };
    let [healthy, warning, critical, unknown] =
        [HealthLevel::Healthy, HealthLevel::Warning, HealthLevel::Critical, HealthLevel::Unknown].map(count);
    let line = |levels: String| format!("🚀 Deployments: {}    {levels}    📊 Memory: {memory}\n", all.len());
    let running = all.iter().filter(|seen| seen.only_runs()).count();
    let healthy = healthy - running;
    let [named, short] = match running {
        0 => Default::default(),
        _ => [format!("{}: {running}    ", humanize::RUNNING), format!("⚪ {running}  ")],
    };
    let full = line(format!(
        "✅ Healthy: {healthy}    {named}⚠️ Warning: {warning}    ❌ Critical: {critical}    ❔ Unknown: {unknown}"
    ));
    if width.is_none_or(|width| full.trim_end().width() <= width) {
        return full;
    }
    line(format!("✅ {healthy}  {short}⚠️ {warning}  ❌ {critical}  ❔ {unknown}"))
}

/// Renders the detail view of one deployment.
fn to_page(status: &DeploymentHealth, detail: DetailLevel, colours: bool) -> String {
    let one = &status.deployment;
    let mut text = format!(
        "{}  {}\n",
        colour_of(status).paint(humanize::health(status), colours),
        human::blank_controls(&one.with_host(one.scoped_name()))
    );
    for reason in status.health.reasons() {
        text += &format!("  {}\n", colour_of(status).paint(&human::blank_controls(reason), colours));
    }
    text += &cause_lines(status, terminal_width());
    if status.only_runs() {
        text += &format!("  {ONLY_RUNS}\n");
    }
    if detail.health_only {
        return text;
    }
    text + &pairs(to_facts(status, detail.detailed), "  ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refresh_is_in_seconds_and_at_least_one() {
        for (text, expected) in [
            ("5", Some(5_000)),
            ("1.5", Some(1_500)),
            ("2s", Some(2_000)),
            ("1m", Some(60_000)),
            ("0", None),
            ("500ms", None),
            ("-3", None),
            ("NaN", None),
            ("1e300", None),
            ("soon", None),
        ] {
            let parsed = parse_refresh(text).ok().map(|time| time.as_millis());
            assert_eq!(parsed, expected, "{text}");
        }
    }
}
