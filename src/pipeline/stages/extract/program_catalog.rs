//! The program catalog: how to detect a server, gateway or library, read its lines and make it log more.
//!
//! * The built-in entries are in `programs.yaml`. Users add entries of the same format in rules files.
//! * The rules of all entries apply to every log. Detection only selects the advice of `mcpp doctor`.
//! * The built-in file is parsed on first use, so commands that extract nothing do not pay for it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{LazyLock, OnceLock};

use schemars::JsonSchema;
use serde::Deserialize;

use super::custom_rule::{ExtractRule, RuleSettings, compile_rules};
use super::fault_rules::FaultSettings;
use super::observation::Observations;
use super::program_parsers::ProgramParser;
use super::record::RecordView;
use crate::base::config::{Diags, Settings, document};
use crate::base::sorting::SharedSort as _;
use crate::pipeline::stages::redact::SecretSettings;

/// The text of the built-in entries.
pub const BUILT_IN_TEXT: &str = include_str!("programs.yaml");

/// A rules file.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub struct CatalogFile {
    /// The entries.
    #[serde(default)]
    pub programs: Vec<Program>,
    /// The sides that have caused errors.
    #[serde(default)]
    pub faults: Vec<FaultSettings>,
    /// The user's own secrets.
    #[serde(default)]
    pub redact: SecretSettings,
}

/// One server, gateway or library.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub struct Program {
    /// Its name in reports.
    pub name: String,
    /// Whether it is a library or language, whose advice applies only if no particular program is detected.
    #[serde(default)]
    pub library: bool,
    /// Its rules apply only in a desktop client's log, and before all others. Built-in entries only.
    #[schemars(skip)]
    #[serde(default)]
    pub client: bool,
    /// How `mcpp doctor` detects it.
    #[serde(default)]
    pub detect: Detection,
    /// The rows of the manual's table.
    #[serde(default)]
    pub shows: Vec<ShownSignals>,
    /// Why its log lacks a signal.
    #[serde(default)]
    pub missing: MissingReasons,
    /// Changes that make it log more, easiest first.
    #[serde(default)]
    pub fixes: Vec<Fix>,
    /// The rules for its lines. The first match applies.
    #[serde(default)]
    pub rules: Vec<RuleSettings>,
    /// Logs with their expected counts.
    #[serde(default)]
    pub samples: Vec<Sample>,
    /// Code for the lines that no rule can describe. Built-in entries only.
    #[schemars(skip)]
    parser: Option<ProgramParser>,
    /// Texts that select a record for `parser`, or for rules without a literal. Built-in entries only.
    #[schemars(skip)]
    #[serde(default)]
    literals: Vec<String>,
    /// Like `literals`, for lines without any of the general ones. These slow the search of all records.
    #[schemars(skip)]
    #[serde(default)]
    pub prefilter: Vec<String>,
    /// The compiled `rules`.
    #[serde(skip)]
    pub compiled: Vec<ExtractRule>,
}

/// Signs of a program, any of which is enough.
#[derive(Deserialize, JsonSchema, Debug, Default)]
#[serde(deny_unknown_fields, default)]
pub struct Detection {
    /// Texts that only this program logs.
    pub log: Vec<String>,
    /// Texts in the name of its image or in its command.
    pub names: Vec<String>,
    /// Environment variables of its usual images. Built-in entries only, because mcpp reads only a few variables.
    #[schemars(skip)]
    pub variables: Vec<String>,
}

/// The signals that a program logs in one configuration.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub struct ShownSignals {
    /// The configuration, unless it is the default.
    pub with: Option<String>,
    /// The calls that it logs.
    pub calls: String,
    /// The failures that it logs.
    pub errors: String,
    /// The durations that it logs.
    pub durations: String,
}

/// The reasons that `mcpp doctor` gives for missing signals.
#[derive(Deserialize, JsonSchema, Debug, Default)]
#[serde(deny_unknown_fields)]
pub struct MissingReasons {
    /// For calls.
    pub calls: Option<String>,
    /// For failures.
    pub errors: Option<String>,
    /// For durations.
    pub durations: Option<String>,
}

impl MissingReasons {
    /// The reason for one signal.
    pub fn get(&self, signal: Signal) -> Option<&str> {
        match signal {
            Signal::Calls => self.calls.as_deref(),
            Signal::Errors => self.errors.as_deref(),
            Signal::Durations => self.durations.as_deref(),
        }
    }
}

/// A kind of fact about tool calls.
#[derive(Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Signal {
    /// Calls, with their tool names.
    Calls,
    /// Failures.
    Errors,
    /// Durations.
    Durations,
}

impl Signal {
    /// All signals, in the order of per-signal arrays.
    pub const ALL: [Signal; 3] = [Signal::Calls, Signal::Errors, Signal::Durations];
}

/// A change that improves a server's log.
#[derive(Deserialize, JsonSchema, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub struct Fix {
    /// Its name in JSON.
    pub id: String,
    /// Where to paste the snippet.
    #[serde(rename = "where")]
    pub target: PasteTarget,
    /// Instructions for the user.
    #[serde(rename = "what")]
    pub description: String,
    /// The snippet to paste.
    #[serde(rename = "paste")]
    pub snippet: String,
    /// The signals that it adds.
    pub enables: Vec<Signal>,
}

/// The destination of a snippet.
#[derive(Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum PasteTarget {
    /// The server's environment variables.
    Environment,
    /// The server's arguments.
    Arguments,
    /// The server's code.
    Code,
    /// The server's log output.
    Output,
    /// The command that creates the container.
    Run,
    /// The compose file that defines the container.
    Compose,
    /// The Dockerfile of the container's image.
    Dockerfile,
    /// The configuration of the client that starts the server.
    Client,
    /// A shell.
    Shell,
}

/// A log and its expected counts by tool. The name `?` stands for calls without a name.
#[derive(Deserialize, JsonSchema, Debug, Default, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Sample {
    /// The lines, as the program writes them.
    pub log: String,
    /// The number of calls.
    #[serde(default)]
    pub calls: BTreeMap<String, u64>,
    /// The value of `tool.error` for each failure.
    #[serde(default)]
    pub errors: BTreeMap<String, Vec<String>>,
    /// Each duration in milliseconds.
    #[serde(default)]
    pub durations_ms: BTreeMap<String, Vec<f64>>,
}

impl Program {
    /// The texts that select a record for [`Program::recognise`].
    pub fn literals(&self) -> impl Iterator<Item = &str> {
        let derived =
            self.compiled.iter().flat_map(|rule| &rule.required_literals).flat_map(|one| &one.texts);
        derived.map(|text| &**text).chain(self.literals.iter().chain(&self.prefilter).map(String::as_str))
    }

    /// Tries the rules, then the parser. Returns whether the record belongs to this program.
    pub fn recognise(&self, record: &RecordView<'_>, found: &mut Observations<'_>) -> bool {
        self.compiled.iter().any(|rule| rule.try_match(record, b"", found).is_some())
            || self.parser.is_some_and(|parser| parser.recognise(record, found))
    }
}

/// Builds the entries of a file that matches the schema of [`CatalogFile`], and reports invalid ones.
pub fn compile(settings: &Settings<'_>, diags: &mut Diags) -> Vec<Program> {
    let file = settings.decode::<CatalogFile>();
    let file = file.map_err(|error| diags.error(settings.range(), error, "in this file", None));
    let mut programs = file.map_or_else(|()| Vec::new(), |file| file.programs);
    for (at, program) in programs.iter_mut().enumerate() {
        let at = at.to_string();
        program.compiled = compile_rules(&program.rules, settings, &["programs", &at, "rules"], diags);
        if program.detect.log.iter().chain(&program.detect.names).any(String::is_empty) {
            let (range, help) = (settings.key_at(&["programs", &at, "detect"]), Some("remove it".to_owned()));
            diags.error(range, "an empty text detects every server", "in this entry", help);
        }
    }
    programs
}

/// The built-in entries.
pub fn built_in() -> &'static [Program] {
    static PROGRAMS: LazyLock<Vec<Program>> = LazyLock::new(|| {
        let mut diags = Diags::default();
        let root = document::parse_built_in(BUILT_IN_TEXT, &mut diags);
        let programs = root.map(|node| compile(&Settings { node: &node, dir: Path::new("") }, &mut diags));
        assert!(diags.findings.is_empty(), "programs.yaml is invalid: {:?}", diags.findings);
        programs.unwrap_or_default()
    });
    &PROGRAMS
}

static USER_PROGRAMS: OnceLock<Vec<Program>> = OnceLock::new();

/// Sets the entries of the user's rules files, for all stages that this process builds later. Only the first call has
/// an effect.
pub fn install(programs: Vec<Program>) {
    USER_PROGRAMS.get_or_init(|| programs);
}

/// The entries of the user's rules files.
pub fn installed() -> &'static [Program] {
    USER_PROGRAMS.get().map_or(&[], Vec::as_slice)
}

/// All entries, the user's first.
pub fn all() -> impl DoubleEndedIterator<Item = &'static Program> {
    installed().iter().chain(built_in())
}

/// The manual's table of the built-in programs, as Markdown.
pub fn to_table() -> String {
    let mut programs: Vec<&Program> = built_in().iter().collect();
    programs.shared_sort_by_key(|program| program.name.to_lowercase());
    let mut table = "| Program | With | Calls | Failures | Durations |\n|---|---|---|---|---|\n".to_owned();
    for program in programs {
        for ShownSignals { with, calls, errors, durations } in &program.shows {
            let with = with.as_deref().unwrap_or_default();
            table += &format!("| {} | {with} | {calls} | {errors} | {durations} |\n", program.name);
        }
    }
    table
}
