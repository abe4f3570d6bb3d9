//! `mcpp dashboard`: a full-screen view of all deployments, worst first.
//!
//! [`EngineReaders`] collect in the background. Each tick takes a snapshot of their data with the health rules' findings
//! and the firing alerts. [`controls`] applies the user's input, and [`view`] draws. Input never waits for a container
//! engine.

mod controls;
mod screen;
mod view;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::alert_files::AlertFiles;
use super::deployments::engines::{EngineSetFlags, all_containers};
use super::deployments::selection::{SelectionFlags, TARGETS_HELP};
use super::status::{parse_interval, parse_refresh};
use super::terminal::{ColorFlag, has_colour};
use super::{CommandError, CommandResult, data_dirs, deployments, engine_flags, fail, usage};
use crate::alerts::alert::Alert;
use crate::alerts::notify::{Silence, SilenceStore, SilenceTarget};
use crate::event::{BoxFuture, Nanos, nanos, unix_now};
use crate::fleet::monitors;
use crate::fleet::snapshot::log_excerpt::ExcerptReader;
use crate::fleet::snapshot::{EngineReaders, Fleet, FleetScope};
use crate::fleet::watch::{ProbeSettings, WatchSettings};
use crate::health::HealthSettings;
use crate::masking::mask_text;
use crate::platform::select::Selection;
use controls::{ContainerRequest, Controls, Effect, Notice, Operation, SortOrder};
use screen::{Screen, ScreenEvent};

/// Time between two updates of the screen.
const TICK: Duration = Duration::from_millis(500);

/// Long, because the engine walks a layer's files to measure it.
const LAYER_SIZE_INTERVAL: Duration = Duration::from_secs(600);

/// States the default itself, because one given to clap would override the files.
const TEAM_LABEL_HELP: &str =
    "Take each deployment's team from this container label, instead of the files' team_label [default: team]";

const EXAMPLES: &str = "\
Examples:
  mcpp dashboard
  mcpp dashboard github jira --history 24h
  mcpp dashboard --alerts alerts.yaml
  mcpp dashboard --label team=search --sort memory
  mcpp dashboard --host https://web-1 --host https://web-2

Press ? for the keys, and q to quit.";

/// Arguments of `mcpp dashboard`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DashboardArgs {
    #[arg(value_name = "TARGET", help = TARGETS_HELP)]
    targets: Vec<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Seconds between refreshes. Exits and log lines appear at once.
    #[arg(long, value_name = "N", default_value = "5", value_parser = parse_refresh)]
    refresh: Duration,
    /// Read this much of each log at the start, for charts and usual durations.
    #[arg(long, value_name = "TIME", default_value = "6h", value_parser = parse_interval)]
    history: Duration,
    /// Read thresholds from this file of `mcpp monitor`, such as health-check.json.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Read thresholds from this file of `mcpp monitor`, such as alerts.yaml; repeatable.
    #[arg(long, value_name = "FILE")]
    alerts: Vec<PathBuf>,
    #[arg(long, value_name = "KEY", help = TEAM_LABEL_HELP)]
    team_label: Option<String>,
    /// Sort the servers in this order. The key s changes it.
    #[arg(long, value_enum, value_name = "ORDER", default_value = "worst")]
    sort: SortOrder,
    /// Do not request tool lists from the servers. A hung server then looks healthy.
    #[arg(long)]
    no_probe: bool,
    /// Disable the keys that restart, stop and silence.
    #[arg(long)]
    read_only: bool,
    /// Read alerts and store silences in this data directory, which must be that of `mcpp monitor`.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// When to use colours; auto checks NO_COLOR and CLICOLOR_FORCE.
    #[arg(long, value_enum, default_value = "auto")]
    color: ColorFlag,
    #[command(flatten)]
    engine: EngineSetFlags,
}

impl DashboardArgs {
    /// Whether an alert's own labels show that the targets and labels select its server.
    fn selects(&self, alert: &Alert, team_label: &str) -> bool {
        let is_target =
            |name: &String| ["deployment", "template"].iter().any(|key| alert.label(key) == Some(name));
        let team = alert.label("team").map(|team| format!("{team_label}={team}"));
        (self.selection.all || self.targets.is_empty() || self.targets.iter().any(is_target))
            && self.selection.project.is_empty()
            && self.selection.label.iter().all(|label| Some(label) == team.as_ref())
    }
}

/// Runs the command and returns the exit code.
pub fn run(args: &DashboardArgs) -> CommandResult {
    let files = AlertFiles { config: args.config.clone(), alerts: args.alerts.clone(), alert_config: None };
    let mut config = files.load_rules()?;
    config.team_label = args.team_label.clone().unwrap_or(config.team_label);
    let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
    if is_dumb || !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        return Err(usage(
            "the dashboard needs a terminal; use `ssh -t` or `docker run -it`, or `mcpp status` for plain output",
        ));
    }
    let runtime = engine_flags::runtime()?;
    let ended = runtime.block_on(async {
        let shown = Dashboard::start(args, config.health_settings()).await?.show().await;
        shown.map_err(|error| fail(&format!("cannot use the terminal: {error}")))
    });
    // A pending name lookup must not delay the exit.
    runtime.shutdown_background();
    ended
}

/// Resolves the targets and starts collecting from every engine.
async fn start_readers(
    args: &DashboardArgs,
    settings: &HealthSettings,
) -> Result<Vec<EngineReaders>, CommandError> {
    let engines = args.engine.list().await?;
    let selection = Selection { allow_unmatched_globs: true, ..args.selection.to_selection(&args.targets) };
    let selection = deployments::resolve(&selection, &all_containers(&engines))?;
    let source = args.selection.to_source(&selection.to_targets());
    let watch = WatchSettings {
        limits: settings.limits,
        probes: (!args.no_probe).then(ProbeSettings::default),
        layer_sizes: Some(LAYER_SIZE_INTERVAL),
        is_live: true,
        ..WatchSettings::new(args.refresh, move |one| selection.matches(one))
    };
    let since = unix_now().saturating_sub(nanos(args.history)).max(0);
    let scope = FleetScope { watch, source, since };
    let started = engines.into_iter().map(|one| EngineReaders::start(one.name, one.choice, &scope, settings));
    Ok(started.collect::<Result<_, _>>()?)
}

/// A running dashboard.
struct Dashboard<'a> {
    args: &'a DashboardArgs,
    engines: Vec<EngineReaders>,
    data_dir: Option<PathBuf>,
    fleet: Fleet,
    controls: Controls,
    /// Reads the selected server's log while it is on the screen.
    excerpt: Option<ExcerptReader>,
    /// Restarts and stops in progress.
    requests: JoinSet<Notice>,
}

impl<'a> Dashboard<'a> {
    async fn start(args: &'a DashboardArgs, settings: HealthSettings) -> Result<Dashboard<'a>, CommandError> {
        Ok(Dashboard {
            args,
            engines: start_readers(args, &settings).await?,
            data_dir: data_dirs::data_dir(args.data_dir.as_deref()),
            fleet: Fleet::new(settings),
            controls: Controls::new(args.read_only, args.sort),
            excerpt: None,
            requests: JoinSet::new(),
        })
    }

    /// Runs until the user quits, and returns the exit code.
    async fn show(mut self) -> io::Result<u8> {
        let mut screen = Screen::open(has_colour(self.args.color))?;
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => self.update(),
                Some(Ok(notice)) = self.requests.join_next() => self.controls.notice = Some(notice),
                event = screen.next_event() => {
                    let effect = match event {
                        ScreenEvent::Input(input) => self.controls.handle(input, &self.fleet),
                        ScreenEvent::Ended(code) => Some(Effect::Quit(code)),
                    };
                    match effect {
                        Some(Effect::Quit(code)) => return Ok(code),
                        Some(Effect::Repaint) => screen.clear()?,
                        Some(Effect::Refresh) => self.engines.iter().for_each(|engine| engine.watch.refresh()),
                        Some(Effect::Container(request)) => self.send(request),
                        Some(Effect::Silence(target, duration)) => self.set_silence(target, duration),
                        None => {}
                    }
                }
            }
            self.draw(&mut screen)?;
        }
    }

    fn update(&mut self) {
        let (now, dir) = (unix_now(), self.data_dir.as_deref());
        let mut fleet = self.fleet.next(&mut self.engines, now);
        let (alerts, notes) = dir.map(|dir| monitors::read(dir, now)).unwrap_or_default();
        for one in alerts {
            let is_selected = self.args.selects(&one.alert, &fleet.settings.team_label);
            fleet.add_alert(one, is_selected);
        }
        // Changing a silence reports an unreadable store; the list is useful without it.
        let silences = dir.and_then(|dir| SilenceStore::new(dir).active(now).ok()).unwrap_or_default();
        fleet.finish(&self.fleet, &silences);
        self.fleet = Fleet { notes, ..fleet };
        self.controls.keep_selection(&self.fleet);
        let entry = self.controls.entry(&self.fleet).filter(|_| self.controls.layout.shows_log);
        let wanted = entry.and_then(|entry| Some((entry.engine, entry.excerpt_range(now)?)));
        self.excerpt = wanted.and_then(|(engine, range)| {
            let current = self.excerpt.take().filter(|reader| reader.serves(&range));
            current.or_else(|| ExcerptReader::start(&self.engines[engine].choice, range))
        });
    }

    fn draw(&mut self, screen: &mut Screen) -> io::Result<()> {
        let entry = self.controls.entry(&self.fleet);
        let id = entry.and_then(|entry| entry.id());
        let tools = entry.zip(id).map(|(entry, id)| self.engines[entry.engine].report(id, self.fleet.now));
        screen.draw(|buffer| {
            let log = self.excerpt.as_ref().zip(id).and_then(|(reader, id)| reader.lock_for(id));
            let scene = view::Scene {
                fleet: &self.fleet,
                tools: tools.unwrap_or_default(),
                log: log.as_deref(),
                refresh: self.args.refresh,
            };
            view::draw(&scene, &mut self.controls, buffer);
        })
    }

    fn send(&mut self, ContainerRequest { operation, engine, id, name }: ContainerRequest) {
        let watch = &self.engines[engine].watch;
        let Some(client) = watch.state().client() else { return };
        self.controls.notice = Some(Notice::info(format!("waiting for {name} to {}", operation.verb())));
        let (request, done): (BoxFuture<'static, _>, _) = match operation {
            Operation::Stop => (watch.stop(client, id), "stopped"),
            Operation::Restart => (Box::pin(async move { client.restart(&id, None).await }), "restarted"),
        };
        self.requests.spawn(async move {
            match request.await {
                Ok(()) => Notice::info(format!("{done} {name}")),
                Err(error) => {
                    let why = error.message().map_or_else(|| error.to_string(), str::to_owned);
                    Notice::error(format!("cannot {} {name}: {}", operation.verb(), mask_text(&why)))
                }
            }
        });
    }

    /// Adds a silence, or removes it if there is no duration.
    fn set_silence(&mut self, target: SilenceTarget, duration: Option<Nanos>) {
        let Some(store) = self.data_dir.as_deref().map(SilenceStore::new) else {
            self.controls.notice =
                Some(Notice::error("no data directory: HOME is not set; name one with --data-dir"));
            return;
        };
        let now = unix_now();
        let result = match duration {
            Some(duration) => {
                let silence =
                    Silence { target: target.clone(), ends_at: now.saturating_add(duration), comment: None };
                store.add(silence, now).map(|()| format!("silenced {target}"))
            }
            None => store.remove(&target, now).map(|_| format!("ended the silence of {target}")),
        };
        self.controls.notice =
            Some(result.map_or_else(|error| Notice::error(error.to_string()), Notice::info));
        self.update();
    }
}

#[cfg(test)]
mod tests;
