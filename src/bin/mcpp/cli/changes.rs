//! What the commands that change deployments share: their runtime, notices, progress, plans and errors.
//!
//! Every text passes [`secrets::mask`].

use std::io::IsTerminal;
use std::sync::{Arc, Mutex, PoisonError};

use indicatif::ProgressBar;
use tokio::sync::watch;

use super::engine_flags::{self, EngineFlags};
use super::{CommandError, CommandResult, DONE, FAILED, INTERRUPTED, fail, print, print_notice, signals};
use crate::deploy::host::Host;
use crate::deploy::limits::format_cpus;
use crate::deploy::plan::Plan;
use crate::deploy::readiness::Launched;
use crate::deploy::secrets::{self, mask, mask_value};
use crate::deploy::spec::{ContainerSpec, Readiness};
use crate::deploy::{DeployError, Deployer, Intent, Reporter};
use mcpp::base::net::tasks;
use mcpp::base::text::human::bytes;
use mcpp::base::text::human::table::pairs;
use mcpp::base::wording::grouped;

/// A quoted log line is cut after this many characters.
const MAX_LINE_CHARS: usize = 500;

/// Prints notices to stderr, with a progress bar below the last one if that is a terminal.
#[derive(Default)]
pub(super) struct Terminal(Mutex<Option<ProgressBar>>);

impl Terminal {
    fn clear(&self) {
        if let Some(bar) = self.0.lock().unwrap_or_else(PoisonError::into_inner).take() {
            bar.finish_and_clear();
        }
    }
}

impl Reporter for Terminal {
    fn notice(&self, text: &str) {
        self.clear();
        print_notice(&mask(text));
    }

    fn progress(&self, done: u64, total: u64) {
        let mut bar = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let bar = bar.get_or_insert_with(|| match std::io::stderr().is_terminal() {
            true => ProgressBar::new(0).with_style(super::progress::style(total)),
            false => ProgressBar::hidden(),
        });
        bar.set_length(total);
        bar.set_position(done);
    }
}

/// Runs a command, which returns its output and exit code. The first signal makes it undo its changes.
pub(super) fn run(
    engine: &EngineFlags,
    intent: Intent,
    is_dry_run: bool,
    command: impl AsyncFnOnce(&Deployer) -> Result<(String, u8), CommandError>,
) -> CommandResult {
    let (runtime, terminal) = (engine_flags::runtime()?, Arc::new(Terminal::default()));
    let result = tasks::block_on(&runtime, async {
        let client = engine.connect().await?;
        let host = Host::current(client.address().is_local()).map_err(fail)?;
        let (sender, stop) = watch::channel(false);
        signals::stop_at_hangup(sender.clone())?;
        signals::listen(sender, INTERRUPTED)?;
        let deployer =
            Deployer { client, host, reporter: terminal.clone(), stop, is_unattended: false, intent };
        if !is_dry_run {
            deployer.recover().await;
        }
        command(&deployer).await
    });
    // A credential helper may still wait for input.
    runtime.shutdown_background();
    terminal.clear();
    result.map(|(output, code)| code.max(print(&output)))
}

impl From<DeployError> for CommandError {
    fn from(error: DeployError) -> CommandError {
        match error {
            DeployError::Refused(reasons) => {
                CommandError::new(FAILED, reasons.iter().map(|reason| mask(reason)))
            }
            DeployError::Failed(why) => fail(mask(&why)),
            DeployError::Busy(_) => fail(mask(&error.to_string())),
            DeployError::Interrupted => {
                CommandError::new(INTERRUPTED, ["interrupted; unfinished changes are undone"])
            }
            DeployError::NotReady { why, log } => {
                let lines = log.iter().map(|line| format!("  | {:.MAX_LINE_CHARS$}\n", mask_value(line)));
                let title = if log.is_empty() { "  its log is empty\n" } else { "  its last log lines:\n" };
                fail(mask(&why)).with_hint(title).with_hint(&lines.collect::<String>())
            }
        }
    }
}

/// One line per container, and the exit code. Prints the errors of those that are not ready.
pub(super) fn report_launched(all: &[Launched]) -> (String, u8) {
    let failures = all.iter().filter_map(|one| one.failure.clone());
    let code = failures.map(|error| CommandError::from(error).print()).max();
    (launched_text(all), code.unwrap_or(DONE))
}

/// One line per container.
pub(super) fn launched_text(all: &[Launched]) -> String {
    all.iter().map(|one| mask(&format!("{} {}", one.name, one.state)) + "\n").collect()
}

/// The output of `--dry-run`. `later` are the steps after the containers have started.
pub(super) fn plan_text(plan: &Plan, later: &[String]) -> String {
    let mut steps = Vec::from_iter(plan.pulls.iter().map(|pull| format!("pull {}", pull.reference)));
    steps.extend(plan.networks.keys().map(|name| format!("create the network {name}")));
    steps.extend(plan.volumes.keys().map(|name| format!("create the volume {name}")));
    steps.extend(plan.replaced.iter().map(|container| format!("replace {}", container.name)));
    steps.extend(
        plan.restarted
            .iter()
            .map(|one| format!("{}start {}", if one.is_running { "re" } else { "" }, one.name)),
    );
    steps.extend(plan.data.iter().map(|data| {
        format!(
            "restore {} ({} entries, {})",
            data.target,
            grouped(data.summary.entries),
            bytes(data.summary.bytes)
        )
    }));
    steps.extend(plan.directories.iter().map(|path| format!("create the directory {}", path.display())));
    let mut text: String = steps.iter().map(|step| mask(step) + "\n").collect();
    for spec in &plan.containers {
        let verb = if spec.readiness == Readiness::Created { "create" } else { "start" };
        text += &format!("{verb} {}\n{}", spec.name, pairs(container_rows(spec, plan), "  "));
    }
    text.extend(later.iter().map(|step| mask(step) + "\n"));
    text + "This is a dry run: nothing was changed.\n"
}

fn container_rows(spec: &ContainerSpec, plan: &Plan) -> Vec<(&'static str, String)> {
    let mut rows = vec![("image", spec.image.reference.clone())];
    for port in &spec.ports {
        let address = if port.address.is_empty() { "0.0.0.0" } else { &port.address };
        let number = if port.host_port == 0 { "any".to_owned() } else { port.host_port.to_string() };
        rows.push(("port", format!("{address}:{number} -> {}/{}", port.container_port, port.protocol)));
    }
    rows.extend(spec.networks.iter().map(|network| ("network", network.name.clone())));
    for mount in &spec.mounts {
        rows.push(("mount", format!("{} -> {} {}", mount.source, mount.target, mount.options.join(","))));
    }
    rows.extend(spec.limits.memory.map(|memory| ("memory", bytes(memory))));
    rows.extend(spec.limits.nano_cpus.map(|cpus| ("cpu", format_cpus(cpus))));
    rows.extend(spec.labels.iter().map(|(name, value)| ("label", mask_value(&format!("{name}={value}")))));
    for (name, value) in &spec.variables {
        let value =
            if plan.secret_variables.contains(name) { secrets::HIDDEN.to_owned() } else { mask_value(value) };
        rows.push(("variable", format!("{name}={value}")));
    }
    if !spec.arguments.is_empty() {
        let shown = if plan.hides_arguments {
            secrets::HIDDEN.to_owned()
        } else {
            mask_value(&spec.arguments.join(" "))
        };
        rows.push(("arguments", shown));
    }
    rows.into_iter().map(|(key, value)| (key, mask(value.trim_end()))).collect()
}
