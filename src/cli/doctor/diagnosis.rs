//! Applies the rules to a deployment's evidence to find missing signals and their fixes.

use crate::platform::deployment::{ContainerState, Deployment};

use super::evidence::Evidence;
use super::relay_advice::{self, Installation};
use super::rules::{
    COLUMNS, DRIVER, FORMATS, FormatCoverage, LINE, PasteTarget, READABLE_DRIVERS, RELAY_REASON, SERVERS,
    STDIO_REASONS, ServerKind, SuggestedFix, UNBUFFERED, UNKNOWN_SERVER_REASONS,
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
    /// Suggested fixes, the most direct one first.
    pub(super) fixes: Vec<Advice>,
}

/// A fix as it is reported.
#[derive(Clone, Debug)]
pub(super) struct Advice {
    /// Its name in JSON.
    pub(super) id: String,
    /// Where to paste the snippet.
    pub(super) target: PasteTarget,
    /// Instructions for the user.
    pub(super) description: String,
    /// The snippet to paste.
    pub(super) snippet: String,
    /// The signals that the fix enables.
    pub(super) enables: [bool; 3],
}

impl From<&SuggestedFix> for Advice {
    fn from(fix: &SuggestedFix) -> Advice {
        Advice {
            id: fix.id.to_owned(),
            target: fix.target,
            description: fix.description.to_owned(),
            snippet: fix.snippet.to_owned(),
            enables: fix.enables,
        }
    }
}

/// Applies the rules. A deployment without details stands for a file.
pub(super) fn diagnose(
    deployment: &Deployment,
    evidence: &Evidence,
    installation: &Installation,
) -> Diagnosis {
    let has_relay = evidence.relay || deployment.runs_relay();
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
    } else if has_relay {
        [0, 1, 2].map(|signal| signal_coverage(signal, evidence, &[RELAY_REASON; 3]))
    } else {
        let uses_stdio = details.and_then(|details| details.transport.as_deref()) == Some("stdio");
        let over_stdin = evidence.counts[0] == 0 && (evidence.protocol || uses_stdio);
        let usual = server.map_or(&UNKNOWN_SERVER_REASONS, |server| &server.reasons);
        [0, 1, 2]
            .map(|signal| signal_coverage(signal, evidence, if over_stdin { &STDIO_REASONS } else { usual }))
    };
    if driver.is_some() {
        return Diagnosis { server, signals, fixes: vec![Advice::from(&DRIVER)] };
    }
    if has_relay {
        return Diagnosis { server, signals, fixes: Vec::new() };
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
    let relays = match details {
        _ if missing_signals(&signals) == [false; 3] => Vec::new(),
        Some(details) => relay_advice::for_container(deployment, details, evidence, installation),
        None => vec![relay_advice::for_file(&deployment.name, evidence, installation)],
    };
    Diagnosis {
        server,
        signals,
        fixes: relays.into_iter().chain(fixes.into_iter().map(Advice::from)).collect(),
    }
}

/// The signals that the log lacks in whole or in part.
fn missing_signals(signals: &[SignalCoverage; 3]) -> [bool; 3] {
    signals.each_ref().map(|signal| !matches!(signal, SignalCoverage::Shown { caveat: None, .. }))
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
    let mut missing = missing_signals(signals);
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
