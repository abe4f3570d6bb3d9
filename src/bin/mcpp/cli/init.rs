//! `mcpp init`: prints a ready-made pipeline. The files of `pipelines/` are compiled in.

use clap::Args;

use super::{CommandResult, print, usage};
use mcpp::base::config::suggest;
use mcpp::base::text::human::table::pairs;

const EXAMPLES: &str = "\
Examples:
  mcpp init --list
  mcpp init opensearch > mcpp.yaml && mcpp test && mcpp run";

macro_rules! embed {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../../../pipelines/", $name, ".yaml")))),*]
    };
}

/// Names and texts. The first line of each is its summary.
const PIPELINES: &[(&str, &str)] = embed![
    "host",
    "web",
    "opensearch",
    "team-indices",
    "errors-and-archive",
    "team-metrics",
    "audit",
    "access-log",
    "webhook",
    "elasticsearch",
    "logstash",
    "loki",
    "otlp",
    "s3",
    "datadog",
    "splunk",
    "clickhouse",
    "cloudwatch",
    "victorialogs",
    "http-forward",
    "tool-metrics",
    "otlp-metrics",
    "container-files",
    "kafka-agent",
    "kafka-aggregator",
    "kafka-metrics",
    "kafka-alerts",
    "sidecar",
    "pod-sidecar",
    "quickstart-docker",
    "tail-all-errors",
    "tail-all-errors-docker",
];

/// Arguments of `mcpp init`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct InitArgs {
    /// The pipeline to write to stdout.
    #[arg(required_unless_present = "list")]
    pub name: Option<String>,
    /// List the pipelines.
    #[arg(long, conflicts_with = "name")]
    pub list: bool,
}

/// Prints the pipeline or the list, and returns the exit code.
pub fn run(args: &InitArgs) -> CommandResult {
    let Some(name) = args.name.as_deref() else { return Ok(print(&list())) };
    let Some((_, text)) = PIPELINES.iter().find(|(known, _)| *known == name) else {
        let all = PIPELINES.iter().map(|(known, _)| *known);
        let help = suggest::help(name, all.clone().filter(|known| known.contains(name)))
            .or_else(|| suggest::help(name, all))
            .unwrap_or_default();
        return Err(usage(format!("unknown pipeline `{name}`; {help}")));
    };
    Ok(print(&text.replace(&format!("pipelines/{name}.yaml"), "mcpp.yaml")))
}

fn list() -> String {
    let summary = |text: &'static str| text.lines().next().unwrap_or_default().trim_start_matches("# ");
    pairs(PIPELINES.iter().map(|(name, text)| (name, summary(text))), "")
}
