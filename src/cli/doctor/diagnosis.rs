//! Applies the rules to a deployment's evidence to find missing signals and their fixes.

use crate::platform::deployment::{ContainerState, Deployment};

use super::evidence::Evidence;
use super::rules::{
    COLUMNS, DRIVER, FormatCoverage, LINE, NOTATIONS, READABLE, SERVERS, STDIO, ServerKind, SuggestedFix,
    UNBUFFERED, UNKNOWN,
};

/// Signal names, in the order used by all per-signal arrays.
pub(super) const SIGNALS: [&str; 3] = ["calls", "errors", "durations"];

/// How well a log covers one signal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SignalCoverage {
    /// The log contains the signal.
    Shown {
        /// Number of occurrences.
        count: u64,
        /// Key of the log format; `None` if the records carry the fields of mcpp's own export.
        notation: Option<&'static str>,
        /// An example line in that format.
        example: Option<&'static str>,
        /// Describes the missing part, if coverage is partial.
        partly: Option<String>,
    },
    /// The log lacks the signal, for this reason.
    Missing(String),
}

/// The diagnosis of a deployment's log.
#[derive(Debug)]
pub(super) struct Diagnosis {
    /// The detected kind of server.
    pub(super) server: Option<&'static ServerKind>,
    /// Coverage of each signal.
    pub(super) signals: [SignalCoverage; 3],
    /// Suggested fixes.
    pub(super) fixes: Vec<&'static SuggestedFix>,
}

/// Applies the rules.
pub(super) fn examine(deployment: &Deployment, seen: &Evidence) -> Diagnosis {
    let details = deployment.details.as_deref();
    let variables = details.map_or(&[][..], |details| &details.variables);
    let is_set = |name: &str| variables.iter().any(|(key, value)| key == name && !value.is_empty());
    let server = server_of(seen, is_set);

    let driver = details.and_then(|details| details.log_driver.as_deref());
    let driver = driver.filter(|driver| seen.is_empty() && !READABLE.contains(driver));
    let signals = if let Some(driver) = driver {
        [0; 3].map(|_| {
            SignalCoverage::Missing(format!("its log driver is `{driver}`, which does not support reading"))
        })
    } else if seen.is_empty() {
        let never = deployment.state == ContainerState::Created;
        let why = if never { "it has never run" } else { "it logged nothing in this period" };
        [0; 3].map(|_| SignalCoverage::Missing(why.to_owned()))
    } else {
        let speaks = details.and_then(|details| details.transport.as_deref()) == Some("stdio");
        let over_stdin = seen.counts[0] == 0 && (seen.protocol || speaks);
        let usual = server.map_or(&UNKNOWN, |server| &server.why);
        [0, 1, 2].map(|signal| judge(signal, seen, if over_stdin { &STDIO } else { usual }))
    };
    if driver.is_some() {
        return Diagnosis { server, signals, fixes: vec![&DRIVER] };
    }

    let is_done =
        |fix: &SuggestedFix| variables.iter().any(|(key, value)| format!("{key}={value}") == fix.lines);
    let mut fixes = choose(server.map_or(&[&LINE], |server| server.fixes), &signals, is_done);
    // Python buffers its output unless it writes to a terminal.
    let prints = signals.iter().any(|signal| match signal {
        SignalCoverage::Shown { notation, .. } => *notation == Some("document"),
        SignalCoverage::Missing(_) => true,
    });
    let holds_back = server.is_some_and(ServerKind::is_python) && !details.is_some_and(|details| details.tty);
    if prints && holds_back && !is_set("PYTHONUNBUFFERED") {
        fixes.push(&UNBUFFERED);
    }
    if seen.wrapped && !is_set("COLUMNS") {
        fixes.push(&COLUMNS);
    }
    Diagnosis { server, signals, fixes }
}

/// Detects the kind of server from its log, falling back to its image's environment variables.
fn server_of(seen: &Evidence, is_set: impl Fn(&str) -> bool) -> Option<&'static ServerKind> {
    let prints = SERVERS.iter().enumerate().find(|(at, _)| seen.servers & (1 << at) != 0);
    // Search backwards: FastMCP precedes generic Python in the list, and an image only reveals the language.
    let made = || SERVERS.iter().rfind(|server| server.variables.iter().any(|name| is_set(name)));
    prints.map(|(_, server)| server).or_else(made)
}

fn judge(signal: usize, seen: &Evidence, why: &[&str; 3]) -> SignalCoverage {
    let shows: Option<&FormatCoverage> =
        NOTATIONS.iter().find(|shows| shows.notation.rank() == seen.notations[signal]);
    if shows.is_none() && seen.counts[signal] == 0 {
        return SignalCoverage::Missing(why[signal].to_owned());
    }
    let partly = match signal {
        0 if seen.nameless > 0 => Some(format!("{} of them without the tool's name", seen.nameless)),
        1 => shows.and_then(|shows| shows.partly).map(str::to_owned),
        _ => None,
    };
    SignalCoverage::Shown {
        count: seen.counts[signal],
        notation: shows.map(|shows| shows.key),
        example: shows.map(|shows| shows.examples[signal]).filter(|example| !example.is_empty()),
        partly,
    }
}

/// Selects the first fixes that together cover the missing signals, skipping redundant and already applied ones.
fn choose(
    all: &[&'static SuggestedFix],
    signals: &[SignalCoverage; 3],
    is_done: impl Fn(&SuggestedFix) -> bool,
) -> Vec<&'static SuggestedFix> {
    let mut missing =
        [0, 1, 2].map(|at: usize| !matches!(signals[at], SignalCoverage::Shown { partly: None, .. }));
    let mut chosen = Vec::new();
    for fix in all {
        let helps = missing.iter().zip(fix.shows).any(|(missing, shows)| *missing && shows);
        if helps && !is_done(fix) {
            chosen.push(*fix);
            missing.iter_mut().zip(fix.shows).for_each(|(missing, shows)| *missing &= !shows);
        }
    }
    chosen
}
