//! The flags that name alerts files, and the internal pipeline of `mcpp monitor`.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};

use super::{BAD_FILE, CommandError, USAGE, diagnostics, fail};
use crate::watch::alerts::config::{AlertsConfig, AlertsDocument, AlertsReader};
use crate::watch::alerts::pipeline::{parse_documents, read_documents};
use mcpp::base::config::flag_sources::FlagSources;
use mcpp::base::config::report::Report;
use mcpp::pipeline::plan::files::{LoadError, read_file};
use mcpp::pipeline::plan::{CheckOptions, PipelineText, Plan};

/// The files that configure alerting.
#[derive(Clone, Debug, Default, Args)]
pub struct AlertFiles {
    /// Read deployments, actions and notifications from this file, such as health-check.json.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Read rules and notifications from this file, such as alerts.yaml; repeatable.
    #[arg(long, value_name = "FILE")]
    pub alerts: Vec<PathBuf>,
    /// Read receivers and the mail server from this file. Default: alert-config.json beside the other files or in the
    /// working directory.
    #[arg(long, value_name = "FILE")]
    pub alert_config: Option<PathBuf>,
}

impl AlertFiles {
    /// Adds files that were given without a flag.
    pub(super) fn with(&self, files: &[PathBuf]) -> AlertFiles {
        AlertFiles { alerts: [self.alerts.as_slice(), files].concat(), ..self.clone() }
    }

    /// Reads and checks the files.
    pub(super) fn check(&self) -> Result<(AlertsConfig, Report), CommandError> {
        self.check_with(|paths, reader| read_documents(paths, Path::new(""), reader))
    }

    /// Checks files that are already read, as one monitor would read them together.
    pub(super) fn check_texts(files: &[PipelineText]) -> Result<Report, CommandError> {
        let (_, report) =
            AlertFiles::default().check_with(|_, reader| parse_documents(files, Path::new(""), reader))?;
        Ok(report)
    }

    fn check_with(
        &self,
        read: impl FnOnce(&[PathBuf], &mut AlertsReader<'_>) -> Result<Vec<AlertsDocument>, LoadError>,
    ) -> Result<(AlertsConfig, Report), CommandError> {
        let paths: Vec<_> =
            self.alert_config.iter().chain(&self.config).chain(&self.alerts).cloned().collect();
        let mut plan = counting_plan(&json!({ "docker": { "events": true } }))?;
        let schema = plan.stages.pop().map(|last| last.schema).unwrap_or_default();
        let (mut files, mut secrets, mut diags) = Default::default();
        let variables = CheckOptions::default().variables;
        let mut reader =
            AlertsReader { files: &mut files, secrets: &mut secrets, diags: &mut diags, variables };
        let documents = read(&paths, &mut reader).map_err(|error| fail(diagnostics::describe(&error)))?;
        let config = reader.build(documents, &schema);
        if let Some((_, range)) = config.web.as_ref().and_then(|web| web.history.clone()) {
            let help = Some("`mcpp init web` prints a pipeline with an archive".into());
            reader.diags.warning(range, "only `mcpp run` has sinks to read", "has no effect here", help);
        }
        Ok((config, Report::new(files, diags, secrets)))
    }

    /// Reads the files and prints their findings.
    pub(super) fn load(&self) -> Result<AlertsConfig, CommandError> {
        report(self.check()?)
    }

    /// Like [`AlertFiles::load`], but skips the sections whose secrets a dashboard does not need.
    pub(super) fn load_rules(&self, keeps_web: bool) -> Result<AlertsConfig, CommandError> {
        let skipped: &[&str] = if keeps_web { &["notifications"] } else { &["notifications", "web"] };
        report(self.check_with(|paths, reader| {
            let mut documents = Vec::new();
            for path in paths {
                let file = read_file(path)?;
                let document = reader.parse(&file.name, &file.folder, &file.text);
                documents.extend(document.and_then(|document| document.without(skipped)));
            }
            Ok(documents)
        })?)
    }
}

fn report((config, report): (AlertsConfig, Report)) -> Result<AlertsConfig, CommandError> {
    diagnostics::print_report(&report);
    if report.has_errors() { Err(CommandError::reported(BAD_FILE)) } else { Ok(config) }
}

/// Builds a plan without branches that parses a source's logs and extracts tool calls.
pub(super) fn counting_plan(source: &Value) -> Result<Plan, CommandError> {
    let pipeline = json!({
        "sources": { "input": source },
        "stages": [{ "parse": "auto" }, { "extract": "tools" }],
        "sinks": { "unused": { "blackhole": {} } },
    });
    let options = CheckOptions { pushdown: false, ..CheckOptions::default() };
    let checked = Plan::from_flags("monitor", &pipeline, FlagSources::default(), &options);
    let Some(plan) = checked.plan else {
        diagnostics::print_report(&checked.report);
        return Err(CommandError::reported(USAGE));
    };
    Ok(Plan { branches: Vec::new(), ..plan })
}
