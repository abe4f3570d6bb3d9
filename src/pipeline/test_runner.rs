//! Runs the `tests:` of pipeline files, and the samples of rules files.
//!
//! * Each test runs the engine on a new plan, with scripted sources, capturing sinks and no data directory.
//! * The result depends neither on the wall clock nor on the environment's variables.

use std::path::Path;
use std::time::Instant;

use serde_json::{Map, Value, json};
use tokio::sync::watch;

use crate::base::config::document::{self, Node, NodeValue};
use crate::base::config::expand::Secrets;
use crate::base::config::flag_sources::FlagSources;
use crate::base::config::report::Report;
use crate::base::config::source_files::SourceFiles;
use crate::base::config::test_cases::{self, TestCase};
use crate::base::config::validate::Validator;
use crate::base::config::{Diags, Settings};
use crate::base::telemetry::error_chain;
use crate::pipeline::engine::{self, EngineOptions, Extent, Forwarding, Purpose};
use crate::pipeline::plan::alerts_section::ALERTS_BRANCH;
use crate::pipeline::plan::{CheckOptions, CheckedPipeline, PipelineText, Plan};
use crate::pipeline::stages::watch::{Moment, StepWatch};
use expectations::Mismatch;
use results::{FileResult, TestResult};
use script::Script;

mod capture;
mod expectations;
pub mod results;
mod script;

/// Maximum number of tests in a file. Each one builds the plan again.
const MAX_TESTS: usize = 500;

/// Runs the tests of one file. `options` check the file, but each test has its own variables.
pub fn run_file(document: &PipelineText, options: &CheckOptions<'_>) -> FileResult {
    let mut tests = Vec::new();
    let mut watches = Vec::new();
    let outcome = read_tests(document, options).and_then(|nodes| {
        nodes
            .iter()
            .try_for_each(|node| run_test(document, node, options, &mut watches).map(|test| tests.push(test)))
    });
    StepWatch::log_for_all(&watches, Moment::End);
    FileResult { name: document.name.clone(), tests, invalid: outcome.err() }
}

/// Returns the validated entries of `tests:`. The rest of the file can be checked only with a test's variables.
fn read_tests(document: &PipelineText, options: &CheckOptions<'_>) -> Result<Vec<Node>, Report> {
    let (mut files, secrets, mut diags) = (SourceFiles::default(), Secrets::default(), Diags::default());
    files.add(&document.name, &document.folder, document.text.clone());
    let root = document::parse(&document.text, 0, &mut diags);
    let Some(mut section) = root.and_then(|root| root.get(test_cases::KEY).cloned()) else {
        // The key may be misspelt.
        let report = Plan::build(document, options).report;
        return if report.has_errors() { Err(report) } else { Ok(Vec::new()) };
    };
    let (schema, range) = (schemars::schema_for!(Vec<TestCase>).to_value(), section.range.clone());
    Validator { files: &files, secrets: &secrets }.validate(&schema, &mut section, &range, &mut diags);
    let nodes = match section.value {
        NodeValue::List(nodes) => nodes,
        _ => Vec::new(),
    };
    if let Some(extra) = nodes.get(MAX_TESTS) {
        let help = Some("combine tests that have the same variables".into());
        diags.error(extra.range.clone(), format!("more than {MAX_TESTS} tests"), "one too many", help);
    }
    if diags.has_errors() { Err(Report::new(files, diags, secrets)) } else { Ok(nodes) }
}

fn run_test(
    document: &PipelineText,
    node: &Node,
    options: &CheckOptions<'_>,
    watches: &mut Vec<StepWatch>,
) -> Result<TestResult, Report> {
    let (started, settings) = (Instant::now(), Settings { node, dir: &document.folder });
    let CheckedPipeline { plan, report, sources, .. } = build_plan(document, node, options);
    let Some(mut plan) = plan else { return Err(report) };
    plan.branches.retain(|branch| branch.name != ALERTS_BRANCH);

    let mut diags = Diags::default();
    let case = settings
        .decode::<TestCase>()
        .map_err(|error| diags.error(settings.range(), error, "this test", None));
    let prepared = case.ok().map(|case| {
        expectations::check(&case, &plan.branches, &settings, &mut diags);
        (Script::new(&case, &sources, &settings, &mut diags), case)
    });
    let Some((script, case)) = prepared.filter(|_| !diags.has_errors()) else {
        return Err(Report::new(report.files, diags, report.secrets));
    };

    let outputs = capture::replace_sinks(&mut plan);
    watches.push(plan.watch.collect());
    let mismatches = match run_plan(plan, script) {
        Ok(()) => expectations::compare(&case, &outputs, &settings),
        Err(text) => vec![Mismatch { offset: node.range.start, text }],
    };
    let line = |offset: usize| report.files.file_at(offset).map_or(1, |file| file.line_column(offset).line);
    let secrets = report.secrets.to_file_secrets();
    let locate =
        |one: &Mismatch| format!("{}:{}: {}", document.name, line(one.offset), secrets.mask(&one.text));
    let failures = mismatches.iter().map(locate).collect();
    Ok(TestResult { name: case.name, line: line(node.range.start), elapsed: started.elapsed(), failures })
}

/// Builds the plan with a test's variables. Without pushdown, the test can also check fields that no sink writes.
fn build_plan(document: &PipelineText, test: &Node, options: &CheckOptions<'_>) -> CheckedPipeline {
    let variables = |name: &str| match &test.get("variables")?.get(name)?.value {
        NodeValue::Text { text, .. } => Some(text.clone()),
        _ => None,
    };
    let mut checked = Plan::build(
        document,
        &CheckOptions { variables: &variables, pushdown: false, watched_text: None, alerts: options.alerts },
    );
    for finding in &mut checked.report.findings {
        if finding.label == crate::base::config::expand::UNSET_LABEL {
            finding.label = "tests ignore the environment".into();
            finding.help = Some("add it to the `variables:` of each test".into());
        }
    }
    checked
}

/// Returns the events that `parse: auto` and `extract: tools` make of a log.
pub fn extract_events(log: &str) -> Result<Vec<Map<String, Value>>, String> {
    let pipeline = json!({
        "sources": { "input": { "stdin": {} } },
        "stages": [{ "parse": "auto" }, { "extract": "tools" }],
        "sinks": { "output": { "blackhole": {} } },
    });
    let options = CheckOptions { pushdown: false, ..CheckOptions::default() };
    let CheckedPipeline { plan, sources, .. } =
        Plan::from_flags("sample", &pipeline, FlagSources::default(), &options);
    let mut plan = plan.expect("the pipeline is constant and valid");
    let node = FlagSources::default().to_tree(&json!({ "name": "sample", "input": log }));
    let (settings, mut diags) = (Settings { node: &node, dir: Path::new("") }, Diags::default());
    let script = Script::new(&settings.decode()?, &sources, &settings, &mut diags);
    if let Some(finding) = diags.findings.pop() {
        return Err(finding.message);
    }
    let outputs = capture::replace_sinks(&mut plan);
    run_plan(plan, script)?;
    Ok(outputs.values().flat_map(|output| std::mem::take(&mut output.lock().events)).collect())
}

fn run_plan(mut plan: Plan, script: Script) -> Result<(), String> {
    let forwarding = Forwarding { end_time: Some(script.end_time), ..Forwarding::default() };
    let options = EngineOptions::new(Purpose::Forward(forwarding), Extent::ToEnd);
    script.replace_sources(&mut plan);
    let outcome =
        engine::run(plan, options, &watch::Sender::new(false)).map_err(|error| error_chain(&error))?;
    if outcome.dead_letters > 0 {
        return Err("a stage panicked; the record is on standard error".into());
    }
    outcome.failed.into_iter().next().map_or(Ok(()), Err)
}
