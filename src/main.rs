//! The command `mcpp`: the commands, and the parts that only they use.
//!
//! * [`cli`] has one module per command.
//! * [`analyze`] answers questions about recorded logs, and [`web`] and [`tui`] are the dashboards.
//! * [`fleet`] has the servers' present state. [`monitor`] evaluates the rules of [`alerts`] over it, and notifies.
//! * [`coverage`] explains why a log shows no calls.
//! * [`deploy`] starts, updates, backs up and restores the servers.
//!
//! These modules are compiled apart from the library, which limits the compiler's memory. They name the
//! library's modules as `crate::…`, like their own.

mod analyze;
mod benchmark;
mod cli;
mod coverage;
mod deploy;
mod exporter;
mod fleet;
mod monitor;
mod test_runner;
mod trends;
mod tui;
mod web;

#[cfg(test)]
#[path = "health/testing.rs"]
mod health_testing;

use std::process::ExitCode;

use mcpp::{
    activity, alerts, checkpoint, config, engine, engine_watch, event, expr, health, input, lexer, masking,
    metrics, net, output, plan, platform, reading, relay, self_container, sinks, skipping, sorting, sources,
    stages, telemetry, text, wording,
};

/// Empty outside a git checkout. It is not in the library, which every commit would otherwise recompile.
const COMMIT: &str =
    git_version::git_version!(args = ["--always", "--exclude=*", "--abbrev=9"], fallback = "");

fn main() -> ExitCode {
    ExitCode::from(cli::main(std::env::args_os(), COMMIT))
}
