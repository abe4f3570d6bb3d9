//! Applies the rules to a deployment's evidence to find missing signals and their fixes.

use mcpp::base::wording::count;
use mcpp::containers::deployment::{ContainerState, Deployment};
use mcpp::pipeline::stages::extract::program_catalog::{self, Fix, Program, Signal};

use super::evidence::Evidence;
use super::relay_advice::{self, Installation};
use super::rules::{
    self, FORMATS, FormatCoverage, READABLE_DRIVERS, RELAY_REASON, STDIO_REASONS, UNKNOWN_SERVER_REASONS,
};

/// Signal names, in the order used by all per-signal arrays.
pub const SIGNALS: [&str; 3] = ["calls", "errors", "durations"];

/// How well a log covers one signal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SignalCoverage {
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
pub struct Diagnosis {
    /// The server's library or language.
    pub library: Option<&'static Program>,
    /// The server, if the program catalog knows it.
    pub program: Option<&'static Program>,
    /// Coverage of each signal.
    pub signals: [SignalCoverage; 3],
    /// Suggested fixes, the most direct one first.
    pub fixes: Vec<Fix>,
}

impl Diagnosis {
    /// Whether a fix would add a signal.
    pub fn lacks_signals(&self) -> bool {
        self.fixes.iter().any(|fix| !fix.enables.is_empty())
    }
}

/// Applies the rules. A deployment without details stands for a file.
pub fn diagnose(deployment: &Deployment, evidence: &Evidence, installation: &Installation) -> Diagnosis {
    let mut diagnosis = diagnose_signals(deployment, evidence, installation);
    if evidence.unflagged > 0
        && let SignalCoverage::Shown { caveat, .. } = &mut diagnosis.signals[Signal::Errors as usize]
    {
        let note = format!(
            "{} said `success: false` without `isError`, which clients take for a success; set `isError: true`",
            count(evidence.unflagged, "result")
        );
        *caveat = Some(caveat.take().map_or_else(|| note.clone(), |other| format!("{other}; {note}")));
    }
    super::compose::adapt(&mut diagnosis.fixes, deployment);
    diagnosis
}

fn diagnose_signals(deployment: &Deployment, evidence: &Evidence, installation: &Installation) -> Diagnosis {
    let has_relay = evidence.relay || deployment.runs_relay() || deployment.proxy_for.is_some();
    let details = deployment.details.as_deref();
    let variables = details.map_or(&[][..], |details| &details.variables);
    let is_set = |name: &str| variables.iter().any(|(key, value)| key == name && !value.is_empty());
    let library = detect(true, evidence.library, deployment, is_set);
    let program = detect(false, evidence.program, deployment, is_set);

    let driver = details.and_then(|details| details.log_driver.as_deref());
    let driver = driver.filter(|driver| evidence.is_empty() && !READABLE_DRIVERS.contains(driver));
    let signals = if let Some(driver) = driver {
        [0; 3].map(|_| {
            SignalCoverage::Missing(format!("its log driver is `{driver}`, which does not support reading"))
        })
    } else if let Some(server) = deployment.proxy_for.as_ref().filter(|_| evidence.is_empty()) {
        [0; 3].map(|_| SignalCoverage::Missing(format!("it is a proxy, whose lines count for {server}")))
    } else if evidence.is_empty() {
        let never = deployment.state == ContainerState::Created;
        let why = if never { "it has never run" } else { "it logged nothing in this period" };
        [0; 3].map(|_| SignalCoverage::Missing(why.to_owned()))
    } else {
        let uses_stdio = details.and_then(|details| details.transport.as_deref()) == Some("stdio");
        let over_stdin = evidence.counts[0] == 0 && (evidence.protocol || uses_stdio);
        [0, 1, 2].map(|at| {
            let reason_of = |entry: Option<&'static Program>| entry?.missing.get(Signal::ALL[at]);
            let reason = (has_relay.then_some(RELAY_REASON))
                .or(reason_of(program))
                .or(over_stdin.then_some(STDIO_REASONS[at]))
                .or(reason_of(library));
            signal_coverage(at, evidence, reason.unwrap_or(UNKNOWN_SERVER_REASONS[at]))
        })
    };
    if driver.is_some() || has_relay {
        return Diagnosis {
            library,
            program,
            signals,
            fixes: Vec::from_iter(driver.map(|_| rules::driver_fix())),
        };
    }

    let missing = missing_signals(&signals);
    let mut fixes = match details {
        _ if missing.is_empty() => Vec::new(),
        Some(details) => relay_advice::for_container(deployment, details, evidence, installation),
        None => vec![relay_advice::for_file(&deployment.name, evidence, installation)],
    };
    // The code of a well-known program is not the user's to change.
    let mut own = program.or(library).map_or_else(Vec::new, |entry| entry.fixes.clone());
    let is_done = |fix: &Fix| variables.iter().any(|(key, value)| format!("{key}={value}") == fix.snippet);
    own.retain(|fix| missing.iter().any(|signal| fix.enables.contains(signal)) && !is_done(fix));
    let is_covered = missing.iter().all(|signal| own.iter().any(|fix| fix.enables.contains(signal)));
    fixes.extend(own);
    if program.is_none() && !is_covered {
        fixes.push(rules::line_fix());
    }
    // Python buffers its output unless it writes to a terminal.
    let prints = signals.iter().any(|signal| match signal {
        SignalCoverage::Shown { format: notation, .. } => *notation == Some("document"),
        SignalCoverage::Missing(_) => true,
    });
    let is_python = library.is_some_and(|library| library.detect.variables == ["PYTHON_VERSION"]);
    let buffers_output = is_python && !details.is_some_and(|details| details.tty);
    if prints && buffers_output && !is_set("PYTHONUNBUFFERED") {
        fixes.push(rules::unbuffered_fix());
    }
    if evidence.wrapped && !is_set("COLUMNS") {
        fixes.push(rules::columns_fix());
    }
    Diagnosis { library, program, signals, fixes }
}

/// The signals that the log lacks in whole or in part.
fn missing_signals(signals: &[SignalCoverage; 3]) -> Vec<Signal> {
    let is_complete =
        |signal: Signal| matches!(signals[signal as usize], SignalCoverage::Shown { caveat: None, .. });
    Signal::ALL.into_iter().filter(|signal| !is_complete(*signal)).collect()
}

/// Returns the library or the program that the log revealed, or else the one that the container resembles.
fn detect(
    is_library: bool,
    logged: Option<usize>,
    deployment: &Deployment,
    is_set: impl Fn(&str) -> bool,
) -> Option<&'static Program> {
    let words = || {
        deployment.image.as_deref().into_iter().chain(deployment.details.iter().flat_map(|one| one.command()))
    };
    let entries = || program_catalog::all().filter(|entry| entry.library == is_library);
    let is_named = |name: &String| words().any(|word| word.contains(name));
    logged
        .and_then(|at| program_catalog::all().nth(at))
        .or_else(|| entries().find(|entry| entry.detect.names.iter().any(is_named)))
        // Search backwards: FastMCP precedes generic Python, and an image only reveals the language.
        .or_else(|| entries().rfind(|entry| entry.detect.variables.iter().any(|name| is_set(name))))
}

fn signal_coverage(signal: usize, evidence: &Evidence, reason: &str) -> SignalCoverage {
    let shows: Option<&FormatCoverage> =
        FORMATS.iter().find(|shows| shows.format.rank() == evidence.format_ranks[signal]);
    if shows.is_none() && evidence.counts[signal] == 0 {
        return SignalCoverage::Missing(reason.to_owned());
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
