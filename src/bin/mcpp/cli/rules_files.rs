//! The user's rules files: entries for the program catalog, and secrets. They apply to every `extract: tools` and all masking of the
//! process.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::diagnostics::{describe, print_report};
use super::{BAD_FILE, CommandError, fail};
use mcpp::base::config::document::{self, Node};
use mcpp::base::config::expand::Secrets;
use mcpp::base::config::report::Report;
use mcpp::base::config::source_files::SourceFiles;
use mcpp::base::config::validate::Validator;
use mcpp::base::config::{Diags, Settings};
use mcpp::base::masking::own_secrets::OwnSecrets;
use mcpp::pipeline::plan::PipelineText;
use mcpp::pipeline::plan::files::{read_file, yaml_files};
use mcpp::pipeline::stages::extract::fault_rules::{self, FaultRule};
use mcpp::pipeline::stages::extract::program_catalog::{self, CatalogFile, Program, Sample};
use mcpp::pipeline::stages::redact::SecretSettings;
use mcpp::pipeline::test_runner;

/// A parsed rules file.
struct RulesFile {
    sources: SourceFiles,
    /// `None` if it is blank or does not match the schema.
    root: Option<Node>,
    diags: Diags,
}

/// The entries of all files.
#[derive(Default)]
struct Entries {
    programs: Vec<Program>,
    faults: Vec<FaultRule>,
    secrets: OwnSecrets,
}

impl RulesFile {
    /// Validates a file and appends its entries to those of the earlier ones.
    fn parse(file: &PipelineText, Entries { programs, faults, secrets }: &mut Entries) -> RulesFile {
        let (mut sources, mut diags) = (SourceFiles::default(), Diags::default());
        sources.add(&file.name, &file.folder, file.text.clone());
        let is_blank = file.text.lines().all(|line| line.trim().is_empty() || line.trim().starts_with('#'));
        let mut root = if is_blank { None } else { document::parse(&file.text, 0, &mut diags) };
        if let Some(node) = &mut root {
            let (schema, range) = (schemars::schema_for!(CatalogFile).to_value(), node.range.clone());
            Validator { files: &sources, secrets: &Secrets::default() }
                .validate(&schema, node, &range, &mut diags);
        }
        let root = root.filter(|_| !diags.has_errors());
        if let Some(node) = &root {
            programs.extend(program_catalog::compile(&Settings { node, dir: &file.folder }, &mut diags));
        }
        if let Some(node) = root.as_ref().and_then(|root| root.get("faults")) {
            faults.extend(fault_rules::compile(&Settings { node, dir: &file.folder }, &mut diags));
        }
        if let Some(node) = root.as_ref().and_then(|root| root.get("redact")) {
            let settings = Settings { node, dir: &file.folder };
            if let Some(own) = settings.read::<SecretSettings>(&mut diags) {
                secrets.extend(own.compile(&settings, &mut diags));
            }
        }
        RulesFile { sources, root, diags }
    }

    fn into_report(self) -> Report {
        Report::new(self.sources, self.diags, Secrets::default())
    }
}

/// Returns the first default place that has a file.
fn default_paths() -> Vec<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    let own = [Some(PathBuf::from("mcpp-rules.yaml")), config.map(|dir| dir.join("mcpp/rules.yaml"))];
    let own = own.into_iter().flatten().find(|path| path.is_file());
    own.map_or_else(|| yaml_files(Path::new("/etc/mcpp/rules")), |path| vec![path])
}

/// Reads the files of `--rules`, or else the default ones.
pub(super) fn read(named: &[PathBuf]) -> Result<Vec<PipelineText>, CommandError> {
    let paths = if named.is_empty() { default_paths() } else { named.to_vec() };
    let read = |path: &PathBuf| {
        read_file(path).map_err(|error| match path.is_dir() {
            true => fail(format!("--rules: {error}: is a directory; name a file in it")),
            false => fail(format!("--rules: {}", describe(&error))),
        })
    };
    paths.iter().map(read).collect()
}

/// Installs the files' entries.
fn install(texts: &[PipelineText]) -> Vec<RulesFile> {
    let mut entries = Entries::default();
    let files = texts.iter().map(|text| RulesFile::parse(text, &mut entries)).collect();
    program_catalog::install(entries.programs);
    fault_rules::install(entries.faults);
    entries.secrets.install();
    files
}

/// Installs the files' entries and prints their findings.
pub(super) fn load(named: &[PathBuf]) -> Result<(), CommandError> {
    let files = install(&read(named)?);
    let reports: Vec<Report> = files.into_iter().map(RulesFile::into_report).collect();
    reports.iter().for_each(print_report);
    if reports.iter().any(Report::has_errors) { Err(CommandError::reported(BAD_FILE)) } else { Ok(()) }
}

/// Installs the files' entries and runs their samples. Returns a report for each file.
pub(super) fn check(texts: &[PipelineText]) -> Vec<Report> {
    let mut files = install(texts);
    // With a rule missing, a sample would fail for no reason of its own.
    if !files.iter().any(|file| file.diags.has_errors()) {
        for RulesFile { root, diags, .. } in &mut files {
            root.iter().for_each(|root| check_samples(root, diags));
        }
    }
    files.into_iter().map(RulesFile::into_report).collect()
}

/// Reports the samples of a valid file whose logs give other counts than expected.
fn check_samples(node: &Node, diags: &mut Diags) {
    let settings = Settings { node, dir: Path::new("") };
    let Ok(file) = settings.decode::<CatalogFile>() else { return };
    for (at, program) in file.programs.iter().enumerate() {
        for (number, sample) in program.samples.iter().enumerate() {
            let (at, number) = (at.to_string(), number.to_string());
            let place = |key: &str| settings.key_at(&["programs", &at, "samples", &number, key]);
            let found = match count(&sample.log) {
                Ok(found) => found,
                Err(message) => {
                    diags.error(place("log"), message, "in this sample", None);
                    continue;
                }
            };
            for (key, expected, found) in [
                ("calls", json!(sample.calls), json!(found.calls)),
                ("errors", json!(sample.errors), json!(found.errors)),
                ("durations_ms", json!(sample.durations_ms), json!(found.durations_ms)),
            ] {
                if expected != found {
                    let message = format!("a sample of {} gives `{key}: {found}`", program.name);
                    let help = Some("correct the rules or the sample".to_owned());
                    diags.error(place(key), message, format!("expected {expected}"), help);
                }
            }
        }
    }
}

/// Counts the calls, errors and durations in a log.
fn count(log: &str) -> Result<Sample, String> {
    let mut found = Sample::default();
    for event in test_runner::extract_events(log)? {
        let text = |key: &str| event.get(key).and_then(|value| value.as_str()).map(str::to_owned);
        let tool = || text("tool").unwrap_or_else(|| "?".to_owned());
        if event.get("tool_call").is_some_and(|value| value == true) {
            *found.calls.entry(tool()).or_default() += 1;
        }
        if let Some(class) = text("tool_error") {
            found.errors.entry(tool()).or_default().push(class);
        }
        if let Some(duration) = event.get("tool_duration_ms").and_then(|value| value.as_f64()) {
            found.durations_ms.entry(tool()).or_default().push(duration);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_samples_give_their_counts() {
        let mut diags = Diags::default();
        let root = document::parse(program_catalog::BUILT_IN_TEXT, 0, &mut diags).unwrap();
        check_samples(&root, &mut diags);
        let wrong: Vec<String> =
            diags.findings.iter().map(|one| format!("{}; {}", one.message, one.label)).collect();
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
        for program in program_catalog::built_in() {
            assert!(program.literals().next().is_none() || !program.samples.is_empty(), "{}", program.name);
            assert!(program.rules.is_empty() || program.literals().next().is_some(), "{}", program.name);
        }
    }
}
