//! The servers that a dashboard shows, and how their logs are read.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use crate::watch::alerts::alert::Alert;
use crate::watch::alerts::pipeline::PlannedAlerts;
use crate::watch::health::HealthSettings;
use mcpp::base::event::{Nanos, time};
use mcpp::containers::Deployment;
use mcpp::containers::deployment::log_target;
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::select::{LabelFilter, ResolvedSelection, Selection};
use mcpp::mcp::client::ProbeMode;
use mcpp::pipeline::plan::Plan;
use mcpp::pipeline::plan::web::{PlannedWeb, SharedStages};
use mcpp::read::LogRequest;

/// The servers and the data that the snapshots cover.
#[derive(Default)]
pub(crate) struct FleetScope {
    pub(crate) engines: Vec<EngineScope>,
    /// The selections as the user has written them.
    pub(crate) selections: Vec<Selection>,
    /// The pipeline whose sources have these selections.
    pub(crate) pipeline: Option<String>,
    pub(crate) stages: SharedStages,
    pub(crate) settings: HealthSettings,
    /// Time between two polls.
    pub(crate) refresh: Duration,
    /// The age of the oldest lines that the health rules see at the start.
    pub(crate) history: Duration,
    /// `None` disables probes.
    pub(crate) probes: Option<ProbeMode>,
    /// The only containers that are probed, if not all.
    pub(crate) probed: Option<ResolvedSelection>,
    /// Says which containers are shown, if the user has not selected them.
    pub(crate) notice: Option<String>,
    /// The data directory of the monitors.
    pub(crate) data_dir: Option<PathBuf>,
}

/// One container engine or cluster.
#[derive(Clone)]
pub(crate) struct EngineScope {
    /// Its name, if it is one of several.
    pub(crate) name: Option<String>,
    pub(crate) choice: EngineChoice,
    /// The sources that read it, in the syntax of a pipeline file, each with its containers.
    pub(crate) sources: Vec<(Value, ResolvedSelection)>,
}

impl FleetScope {
    /// The containers of a pipeline's sources, with the defaults of `mcpp dashboard`.
    pub(crate) fn from_plan(plan: &Plan, web: &PlannedWeb, data_dir: Option<PathBuf>) -> FleetScope {
        let all = Vec::from_iter(plan.sources.iter().filter_map(|planned| Some(planned.containers()?.0)));
        let (mut engines, mut selections) = (Vec::<EngineScope>::new(), Vec::new());
        for (planned, entry) in plan.sources.iter().zip(&web.sources) {
            let Some((choice, selection)) = planned.containers() else {
                // Any server may forward its lines.
                selections.push(Selection::default());
                continue;
            };
            selections.push(selection.clone());
            let source = (entry.clone(), selection.to_matcher());
            match engines.iter_mut().find(|known| known.choice == *choice) {
                Some(known) => known.sources.push(source),
                None => engines.push(EngineScope {
                    name: choice.name_among(&all),
                    choice: choice.clone(),
                    sources: vec![source],
                }),
            }
        }
        let alerts = PlannedAlerts::of(plan).map(|alerts| alerts.config.clone()).unwrap_or_default();
        FleetScope {
            engines,
            selections,
            pipeline: Some(plan.name.clone()),
            stages: web.stages.clone(),
            settings: alerts.health_settings(),
            refresh: Duration::from_secs(5),
            history: Duration::from_hours(6),
            probes: alerts.probes(),
            probed: None,
            notice: None,
            data_dir,
        }
    }

    /// The label `engine` of an engine's alerts, which is empty for the default one; `None` if there is only one.
    pub(crate) fn engine_label(&self, engine: usize) -> Option<String> {
        let all = Vec::from_iter(self.engines.iter().map(|one| &one.choice));
        (all.len() > 1).then(|| all.get(engine).and_then(|one| one.name_among(&all)).unwrap_or_default())
    }

    /// The index of the engine that forwarded lines count for: one that omits its logs, or else one after the last.
    pub(crate) fn forwarded_engine(&self) -> usize {
        self.engines.iter().position(EngineScope::omits_logs).unwrap_or(self.engines.len())
    }

    /// Requests the records and lifecycle events of these engines from `since` on.
    pub(crate) fn request(&self, engines: &[EngineScope], since: Nanos) -> LogRequest {
        let mut sources = serde_json::Map::new();
        for engine in engines {
            for (entry, _) in &engine.sources {
                let mut entry = entry.clone();
                entry[engine.kind()]["since"] = json!(time::to_rfc3339(since.max(0)));
                entry[engine.kind()]["events"] = json!(true);
                sources.insert(format!("{}-{}", engine.kind(), sources.len() + 1), entry);
            }
        }
        LogRequest::with_stages("dashboard", Value::Object(sources), self.stages.clone())
    }

    /// Whether an alert's own labels show that its server is selected.
    pub(super) fn selects(&self, alert: &Alert) -> bool {
        let is_target =
            |name: &String| ["deployment", "template"].iter().any(|key| alert.label(key) == Some(name));
        let is_team = |label: &LabelFilter| {
            label.key == self.settings.team_label
                && label.value.is_some()
                && label.value.as_deref() == alert.label("team")
        };
        self.selections.iter().any(|selection| {
            (selection.all || selection.targets.is_empty() || selection.targets.iter().any(is_target))
                && selection.projects.is_empty()
                && selection.labels.iter().all(is_team)
        })
    }
}

impl EngineScope {
    /// The kind of its sources.
    fn kind(&self) -> &'static str {
        if self.choice.is_cluster() { "kubernetes" } else { "docker" }
    }

    /// Whether its sources leave the logs to another, as a cluster's monitor does behind Kafka.
    pub(crate) fn omits_logs(&self) -> bool {
        self.sources.iter().all(|(entry, _)| entry[self.kind()]["logs"] == false)
    }

    /// The same engine with sources that read only these of its listed deployments.
    pub(crate) fn narrowed(&self, deployments: &[&Deployment]) -> EngineScope {
        let narrow = |(entry, selection): &(Value, ResolvedSelection)| {
            let own = deployments.iter().filter(|one| self.sources.len() == 1 || selection.matches(one));
            let targets = Vec::from_iter(own.map(|one| log_target(&one.id)));
            let mut entry = entry.clone();
            entry[self.kind()]["all"] = json!(false);
            entry[self.kind()]["targets"] = json!(targets);
            (!targets.is_empty()).then(|| (entry, selection.clone()))
        };
        EngineScope { sources: self.sources.iter().filter_map(narrow).collect(), ..self.clone() }
    }
}
