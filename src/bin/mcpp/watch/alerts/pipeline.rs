//! Loads alerts files, and adds the branch that counts events for their rules to a plan.

use std::any::Any;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::config::{AlertsConfig, AlertsDocument, AlertsReader};
use super::handoff::Handoff;
use super::log_counter::LogCounter;
use mcpp::base::config::document::{Node, NodeValue};
use mcpp::base::event::server_id::SCOPE_LABELS;
use mcpp::base::event::{BoxFuture, Field};
use mcpp::base::metrics::MetricsSnapshot;
use mcpp::base::telemetry::error_chain;
use mcpp::pipeline::plan::alerts_section::{ALERTS_BRANCH, AlertsBranch, AlertsSection};
use mcpp::pipeline::plan::files::{LoadError, read_file};
use mcpp::pipeline::plan::{Branch, CheckOptions, PipelineText, Plan, PlannedStage};
use mcpp::pipeline::sinks::shared::delivery::DeliverySettings;
use mcpp::pipeline::sinks::shared::metric_sink::MetricSink;
use mcpp::pipeline::sinks::shared::{AnySink, SendError};
use mcpp::pipeline::stages::{Stage, redact};

/// The file of notification settings that is read without being named.
const NOTIFY_FILE: &str = "alert-config.json";

/// The rules of a plan, and the source of their log counts. It is the sink of the counting branch.
#[derive(Clone)]
pub struct PlannedAlerts {
    /// Rules, actions and receivers.
    pub config: Arc<AlertsConfig>,
    /// Delivers the counts.
    pub handoff: Arc<Handoff>,
}

impl PlannedAlerts {
    /// The alerts of a plan, if it has the counting branch.
    pub fn of(plan: &Plan) -> Option<&PlannedAlerts> {
        plan.branches.iter().find_map(|branch| match &branch.sink {
            AnySink::Metrics(sink) => (sink.as_ref() as &dyn Any).downcast_ref(),
            _ => None,
        })
    }

    /// Rules that have no counts yet.
    pub fn new(config: AlertsConfig) -> PlannedAlerts {
        PlannedAlerts { config: Arc::new(config), handoff: Arc::default() }
    }

    /// The counting branch for a plan, which needs every event. It masks secrets first, because messages quote log lines.
    pub fn to_branch(&self, plan: &Plan, is_recording: bool) -> Branch {
        let counter = LogCounter::new(&self.config, self.handoff.clone(), is_recording);
        let schema = plan.stages.last().map(|last| last.schema.clone()).unwrap_or_default();
        let planned = |kind, stage| PlannedStage {
            kind,
            key: format!("{ALERTS_BRANCH}/{kind}"),
            stage,
            schema: schema.clone(),
        };
        Branch {
            name: ALERTS_BRANCH.to_owned(),
            kind: "alerts",
            stages: vec![planned(redact::KIND.name, redact::with_defaults())],
            aggregator: Some(planned("alerts", Stage::Aggregator(Box::new(counter)))),
            downstream: Vec::new(),
            late_of: None,
            delivery: DeliverySettings::default(),
            spool: None,
            sink: AnySink::Metrics(Box::new(self.clone())),
        }
    }
}

/// The engine publishes to metric sinks when a checkpoint is durable.
impl MetricSink for PlannedAlerts {
    fn open(&self) -> Result<(), SendError> {
        Ok(())
    }

    fn publish(&self, _: Arc<MetricsSnapshot>) {
        self.handoff.release_sealed();
    }

    fn observe(&self, all: &[Arc<MetricsSnapshot>]) {
        self.handoff.lock().metrics = all.to_vec();
    }

    fn close(&self) -> BoxFuture<'_, Result<(), SendError>> {
        Box::pin(async { Ok(()) })
    }
}

/// The options that check a whole pipeline file, with its `alerts:`.
pub fn check_options() -> CheckOptions<'static> {
    CheckOptions { alerts: Some(read_section), ..CheckOptions::default() }
}

/// Parses files. Unless one of them has notification settings, adds the `alert-config.json` beside them or in `dir`.
pub fn read_documents(
    paths: &[PathBuf],
    dir: &Path,
    reader: &mut AlertsReader<'_>,
) -> Result<Vec<AlertsDocument>, LoadError> {
    let files: Result<Vec<_>, _> = paths.iter().map(|path| read_file(path)).collect();
    parse_documents(&files?, dir, reader)
}

/// Like [`read_documents`], for files that are already read.
pub fn parse_documents(
    files: &[PipelineText],
    dir: &Path,
    reader: &mut AlertsReader<'_>,
) -> Result<Vec<AlertsDocument>, LoadError> {
    let mut parse = |file: &PipelineText| reader.parse(&file.name, &file.folder, &file.text);
    let mut documents = Vec::from_iter(files.iter().filter_map(&mut parse));

    let is_named = files.iter().any(|file| Path::new(&file.name).ends_with(NOTIFY_FILE));
    if !is_named && !documents.iter().any(AlertsDocument::is_notify_settings) {
        let dirs = files.iter().map(|file| file.folder.as_path()).chain([dir]);
        if let Some(path) = dirs.map(|dir| dir.join(NOTIFY_FILE)).find(|path| path.is_file()) {
            documents.extend(parse(&read_file(&path)?));
        }
    }
    Ok(documents)
}

fn read_section(section: AlertsSection<'_>) -> Option<AlertsBranch> {
    let AlertsSection { node, key, dir, plan, schema, web, variables, files, secrets, diags } = section;
    let reader = &mut AlertsReader { files, secrets, diags, variables };

    let as_path = |node: &Node| match &node.value {
        NodeValue::Text { text, .. } => Some(dir.join(text)),
        _ => None,
    };
    let (paths, inline) = match &node.value {
        NodeValue::Bool(_) | NodeValue::Null => (Vec::new(), None),
        NodeValue::Text { .. } => (Vec::from_iter(as_path(node)), None),
        NodeValue::List(items) => match items.iter().map(as_path).collect() {
            Some(paths) => (paths, None),
            None => {
                let value = NodeValue::Map(vec![("alerts".to_owned(), key.clone(), node.clone())]);
                (Vec::new(), Some(Node { value, range: node.range.clone() }))
            }
        },
        _ => (Vec::new(), Some(node.clone())),
    };
    let help = || Some("a relative path starts from the pipeline file's directory".into());
    let mut documents = read_documents(&paths, dir, reader)
        .map_err(|error| reader.diags.error(node.range.clone(), error_chain(&error), "named here", help()))
        .ok()?;
    documents.extend(inline.map(|node| AlertsDocument::inline(node, dir)));
    let aggregators = plan.branches.iter().filter_map(Branch::aggregator);
    let derived: Vec<_> = aggregators.flat_map(|aggregator| aggregator.custom_metrics()).collect();
    let engines = || plan.sources.iter().map(|planned| planned.containers().map(|(engine, _)| engine));
    let all = Vec::from_iter(engines().flatten());
    // Any other source than a container engine may read pods.
    let is_used = [
        all.iter().any(|engine| engine.name_among(&all).is_some()),
        engines().any(|one| one.is_none_or(|engine| engine.is_cluster())),
    ];
    let scope = Vec::from_iter(
        SCOPE_LABELS.into_iter().zip(is_used).filter_map(|(name, is_used)| is_used.then_some(name)),
    );
    let mut config = reader.build_with(documents, schema, &derived, &scope);
    if config.needs_containers() && plan.sources.iter().all(|planned| planned.containers().is_none()) {
        let message = "actions and rules about `mcp_deployment_` metrics can never apply";
        reader.diags.warning(
            key.clone(),
            message,
            "no container is polled",
            Some("add a `docker` source".into()),
        );
    }
    if config.needs_tool_calls() && schema.get(Field::TOOL_END).is_none() {
        let help = Some("add the stages `parse: auto` and `extract: tools`".into());
        reader.diags.warning(key, "the rules about tools see no calls", "no stage extracts them", help);
    }

    *web = web.take().or(config.web.take());
    config.web.clone_from(web);
    let team_label = config.team_label.clone();
    Some(AlertsBranch { branch: PlannedAlerts::new(config).to_branch(plan, false), team_label })
}
