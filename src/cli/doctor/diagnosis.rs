//! Applies the rules to a deployment's evidence to find missing signals and their fixes.

use crate::platform::deployment::{ContainerState, Deployment};

use super::evidence::Evidence;
use super::rules::{
    COLUMNS, DRIVER, FORMATS, FormatCoverage, LINE, READABLE_DRIVERS, SERVERS, STDIO_REASONS, ServerKind,
    SuggestedFix, UNBUFFERED, UNKNOWN_SERVER_REASONS,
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
        format: Option<&'static str>,
        /// An example line in that format.
        example: Option<&'static str>,
        /// Describes the missing part, if coverage is partial.
        caveat: Option<String>,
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
pub(super) fn diagnose(deployment: &Deployment, evidence: &Evidence) -> Diagnosis {
    let details = deployment.details.as_deref();
    let variables = details.map_or(&[][..], |details| &details.variables);
    let is_set = |name: &str| variables.iter().any(|(key, value)| key == name && !value.is_empty());
    let server = detect_server(evidence, is_set);

    let driver = details.and_then(|details| details.log_driver.as_deref());
    let driver = driver.filter(|driver| evidence.is_empty() && !READABLE_DRIVERS.contains(driver));
    let signals = if let Some(driver) = driver {
        [0; 3].map(|_| {
            SignalCoverage::Missing(format!("its log driver is `{driver}`, which does not support reading"))
        })
    } else if evidence.is_empty() {
        let never = deployment.state == ContainerState::Created;
        let why = if never { "it has never run" } else { "it logged nothing in this period" };
        [0; 3].map(|_| SignalCoverage::Missing(why.to_owned()))
    } else {
        let uses_stdio = details.and_then(|details| details.transport.as_deref()) == Some("stdio");
        let over_stdin = evidence.counts[0] == 0 && (evidence.protocol || uses_stdio);
        let usual = server.map_or(&UNKNOWN_SERVER_REASONS, |server| &server.reasons);
        [0, 1, 2]
            .map(|signal| signal_coverage(signal, evidence, if over_stdin { &STDIO_REASONS } else { usual }))
    };
    if driver.is_some() {
        return Diagnosis { server, signals, fixes: vec![&DRIVER] };
    }

    let is_done =
        |fix: &SuggestedFix| variables.iter().any(|(key, value)| format!("{key}={value}") == fix.snippet);
    let mut fixes = select_fixes(server.map_or(&[&LINE], |server| server.fixes), &signals, is_done);
    // Python buffers its output unless it writes to a terminal.
    let prints = signals.iter().any(|signal| match signal {
        SignalCoverage::Shown { format: notation, .. } => *notation == Some("document"),
        SignalCoverage::Missing(_) => true,
    });
    let buffers_output =
        server.is_some_and(ServerKind::is_python) && !details.is_some_and(|details| details.tty);
    if prints && buffers_output && !is_set("PYTHONUNBUFFERED") {
        fixes.push(&UNBUFFERED);
    }
    if evidence.wrapped && !is_set("COLUMNS") {
        fixes.push(&COLUMNS);
    }
    Diagnosis { server, signals, fixes }
}

/// Detects the kind of server from its log, falling back to its image's environment variables.
fn detect_server(evidence: &Evidence, is_set: impl Fn(&str) -> bool) -> Option<&'static ServerKind> {
    let from_log = SERVERS.iter().enumerate().find(|(at, _)| evidence.servers & (1 << at) != 0);
    // Search backwards: FastMCP precedes generic Python in the list, and an image only reveals the language.
    let from_image = || SERVERS.iter().rfind(|server| server.variables.iter().any(|name| is_set(name)));
    from_log.map(|(_, server)| server).or_else(from_image)
}

fn signal_coverage(signal: usize, evidence: &Evidence, reasons: &[&str; 3]) -> SignalCoverage {
    let shows: Option<&FormatCoverage> =
        FORMATS.iter().find(|shows| shows.format.rank() == evidence.format_ranks[signal]);
    if shows.is_none() && evidence.counts[signal] == 0 {
        return SignalCoverage::Missing(reasons[signal].to_owned());
    }
    let caveat = match signal {
        0 if evidence.nameless > 0 => Some(format!("{} of them without the tool's name", evidence.nameless)),
        1 => shows.and_then(|shows| shows.caveat).map(str::to_owned),
        _ => None,
    };
    SignalCoverage::Shown {
        count: evidence.counts[signal],
        format: shows.map(|shows| shows.key),
        example: shows.map(|shows| shows.examples[signal]).filter(|example| !example.is_empty()),
        caveat,
    }
}

/// Selects the first fixes that together cover the missing signals, skipping redundant and already applied ones.
fn select_fixes(
    all: &[&'static SuggestedFix],
    signals: &[SignalCoverage; 3],
    is_done: impl Fn(&SuggestedFix) -> bool,
) -> Vec<&'static SuggestedFix> {
    let mut missing =
        [0, 1, 2].map(|at: usize| !matches!(signals[at], SignalCoverage::Shown { caveat: None, .. }));
    let mut chosen = Vec::new();
    for fix in all {
        let helps = missing.iter().zip(fix.enables).any(|(missing, shows)| *missing && shows);
        if helps && !is_done(fix) {
            chosen.push(*fix);
            missing.iter_mut().zip(fix.enables).for_each(|(missing, shows)| *missing &= !shows);
        }
    }
    chosen
}
