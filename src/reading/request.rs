//! Reads logs for a command: an internal pipeline finds the tool calls, and feeds the command's own sinks.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::{Map, Value, json};
use tokio::sync::{oneshot, watch};

use crate::config::flag_sources::FlagSources;
use crate::config::report::Report;
use crate::engine::{self, EngineOptions, RunOutcome, StartError, TrialPlan};
use crate::event::{BoxFuture, Nanos, time};
use crate::input::backlog_limit::{BacklogLimit, FIRST_WINDOW, SinceLimit, TrialStages};
use crate::metrics::MetricsSnapshot;
use crate::output::metric_sink::MetricSink;
use crate::output::{AnySink, SendError, SummarySink};
use crate::plan::web::SharedStages;
use crate::plan::{CheckOptions, Plan, PlannedStage};
use crate::platform::discovery::{ClusterChoice, EngineChoice};
use crate::stages::{self, Stage};

/// Why logs were not read.
#[derive(Debug, thiserror::Error)]
pub enum LogReadError {
    /// The source has an invalid setting.
    #[error("invalid source settings")]
    Invalid(Box<Report>),
    /// The system has no thread left.
    #[error("cannot spawn a thread")]
    Spawn(#[from] std::io::Error),
    /// The pipeline did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The panic hook has reported the cause.
    #[error("the pipeline panicked")]
    Panicked,
}

/// Builds the source that reads a backend, from `since` if given. `settings` has further settings of a `docker` source.
pub fn backend_source(engine: &EngineChoice, since: Option<Nanos>, mut settings: Value) -> Value {
    let ClusterChoice { kubeconfig, context, namespaces, container, max_streams, .. } = &engine.cluster;
    let (kind, own) = if engine.is_cluster() {
        settings
            .as_object_mut()
            .into_iter()
            .for_each(|all| all.retain(|key, _| key != "projects" && key != "read"));
        let kubeconfig = kubeconfig.as_ref().map(|path| path.to_string_lossy());
        let own = json!({
            "kubeconfig": kubeconfig, "context": context, "namespaces": namespaces, "container": container,
            "max_streams": max_streams,
        });
        ("kubernetes", own)
    } else {
        ("docker", json!({ "host": engine.host, "backend": engine.product.map(|product| product.as_str()) }))
    };
    let since = [("since".to_owned(), json!(since.map(time::to_rfc3339)))];
    for (key, value) in
        own.as_object().cloned().into_iter().flatten().chain(since).filter(|(_, value)| !value.is_null())
    {
        settings[key] = value;
    }
    json!({ kind: settings })
}

/// A range of time that includes its ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Period {
    /// The start, if there is one.
    pub since: Option<Nanos>,
    /// The end, if there is one.
    pub until: Option<Nanos>,
}

impl Period {
    /// The stage that keeps the records of this period; `None` if that is all.
    pub fn to_stage(self) -> Option<Value> {
        let bounds = [("since", self.since), ("until", self.until)].into_iter();
        let bounds: Map<_, _> = bounds
            .filter_map(|(key, bound)| Some((key.to_owned(), json!(time::to_rfc3339(bound?)))))
            .collect();
        (!bounds.is_empty()).then(|| json!({ "period": bounds }))
    }
}

/// Turns the sink that the plan has built into the command's own.
type AttachSink = Box<dyn FnOnce(AnySink) -> AnySink>;

/// Describes the logs to read and their receivers. It needs a reducer, tool metrics, or both.
pub struct LogRequest {
    command: &'static str,
    pipeline: Value,
    flags: FlagSources,
    sinks: Vec<(&'static str, AttachSink)>,
    /// Base directory for relative paths.
    dir: PathBuf,
    /// The command's own stage, and the number of listed stages before it.
    own_stage: Option<(usize, Box<dyn stages::Map>)>,
    reports_warnings: bool,
}

impl LogRequest {
    /// Requests the records of `source`, which has the syntax of a pipeline file.
    pub fn new(command: &'static str, source: Value) -> LogRequest {
        LogRequest::from_sources(command, json!({ "input": source }), json!("auto"))
    }

    /// Requests the records of several named sources, with the given settings of `parse`.
    pub fn from_sources(command: &'static str, sources: Value, parse: Value) -> LogRequest {
        let mut stages = SharedStages::default();
        stages.list[0]["parse"] = parse;
        LogRequest::with_stages(command, sources, stages)
    }

    /// Requests the records of several named sources, as they leave the stages of a pipeline.
    pub fn with_stages(command: &'static str, sources: Value, stages: SharedStages) -> LogRequest {
        let pipeline = json!({ "name": command, "sources": sources, "stages": stages.list });
        LogRequest {
            command,
            pipeline,
            flags: FlagSources::default(),
            sinks: Vec::new(),
            dir: stages.dir,
            own_stage: None,
            reports_warnings: true,
        }
    }

    /// The flags from which settings come, so that a mistake is shown where it was typed.
    pub fn flags(&mut self) -> &mut FlagSources {
        &mut self.flags
    }

    /// Appends stages, which have the syntax of a pipeline file.
    pub fn stages(mut self, more: impl IntoIterator<Item = Value>) -> LogRequest {
        if let Some(stages) = self.pipeline["stages"].as_array_mut() {
            stages.extend(more);
        }
        self
    }

    /// Appends the command's own stage, which may drop events but adds no fields.
    pub fn select(self, stage: impl stages::Map + 'static) -> LogRequest {
        LogRequest { own_stage: Some((self.stage_count(), Box::new(stage))), ..self }
    }

    fn stage_count(&self) -> usize {
        self.pipeline["stages"].as_array().map_or(0, Vec::len)
    }

    /// The limit with which sources skip the part of a long log before `time`.
    pub fn to_backlog_limit(&self, time: Nanos, shutdown: watch::Receiver<bool>) -> Option<BacklogLimit> {
        let stages = trial_stages(&self.pipeline, &[json!({ "parse": "auto" })], Nanos::MAX)?;
        Some(BacklogLimit {
            since: Some(SinceLimit { time, stages }),
            tail: None,
            first_window: FIRST_WINDOW,
            shutdown,
        })
    }

    /// Reads on one lane, so that the records of each input arrive in their order.
    pub fn in_one_lane(mut self) -> LogRequest {
        self.pipeline["lanes"] = json!(1);
        self
    }

    /// Omits the plan's warnings, for a command that has checked its stages itself.
    pub fn without_warnings(self) -> LogRequest {
        LogRequest { reports_warnings: false, ..self }
    }

    /// Drops the records before `since`, for a source that cannot start at a time.
    pub fn since(self, since: Option<Nanos>) -> LogRequest {
        self.stages(Period { since, until: None }.to_stage())
    }

    /// Masks secrets with the defaults of the `redact` stage.
    pub fn redact(self) -> LogRequest {
        self.stages([json!({ "redact": {} })])
    }

    /// Passes every batch to `reducer`.
    pub fn reduce(self, reducer: impl SummarySink + 'static) -> LogRequest {
        self.reduce_after("calls", None, reducer)
    }

    /// Adds the branch `name`, which passes every batch through its own stages to `reducer`.
    pub fn reduce_after(
        self,
        name: &'static str,
        stages: impl IntoIterator<Item = Value>,
        reducer: impl SummarySink + 'static,
    ) -> LogRequest {
        // A plan is checked with sinks of registered kinds; this one accepts any event.
        let entry = json!({ "stages": Value::from_iter(stages), "blackhole": {} });
        self.attach(name, entry, |_| AnySink::Summary(Box::new(reducer)))
    }

    /// Counts tool calls with the `metrics` stage, and keeps its latest output in `last`.
    pub fn count_tools(self, last: &LastMetrics) -> LogRequest {
        let last = last.clone();
        self.attach_metrics(json!({}), move |_| Box::new(last))
    }

    /// Serves the output of the `metrics` stage at `listen`, through the sink that `wrap` builds around the server.
    pub fn serve_tools(
        self,
        listen: SocketAddr,
        wrap: impl FnOnce(Box<dyn MetricSink>) -> Box<dyn MetricSink> + 'static,
    ) -> LogRequest {
        self.attach_metrics(json!({ "listen": listen.to_string() }), wrap)
    }

    fn attach_metrics(
        self,
        settings: Value,
        wrap: impl FnOnce(Box<dyn MetricSink>) -> Box<dyn MetricSink> + 'static,
    ) -> LogRequest {
        // A deployment may be idle for a long time; its series must not expire and reset.
        let entry = json!({ "stages": [{ "metrics": { "idle": "30d" } }], "prometheus": settings });
        self.attach("metrics", entry, |built| match built {
            AnySink::Metrics(server) => AnySink::Metrics(wrap(server)),
            other => other,
        })
    }

    fn attach(
        mut self,
        name: &'static str,
        entry: Value,
        own: impl FnOnce(AnySink) -> AnySink + 'static,
    ) -> Self {
        self.pipeline["sinks"][name] = entry;
        self.sinks.push((name, Box::new(own)));
        self
    }

    /// Starts reading the logs to their current end.
    pub fn read(self) -> Result<LogReader, LogReadError> {
        self.start(true)
    }

    /// Starts following the logs.
    pub fn follow(self) -> Result<LogReader, LogReadError> {
        self.start(false)
    }

    /// Checks the pipeline. Returns its plan, with the command's own sinks, and the warnings.
    pub fn into_plan(self) -> Result<(Plan, Report), LogReadError> {
        let listed = self.stage_count();
        let checked = Plan::from_flags_in(
            &self.dir,
            self.command,
            &self.pipeline,
            self.flags,
            &CheckOptions::default(),
        );
        let Some(mut plan) = checked.plan else {
            return Err(LogReadError::Invalid(Box::new(checked.report)));
        };
        if let Some((before, stage)) = self.own_stage {
            // The sources' stages lead the plan's list.
            let at = plan.stages.len() - listed + before;
            let schema = plan.stages[..at].last().map(|last| last.schema.clone()).unwrap_or_default();
            let stage = Stage::Map(stage);
            plan.stages.insert(at, PlannedStage { kind: "select", key: "main/select".into(), stage, schema });
        }
        for (name, own) in self.sinks {
            let at = plan.branches.iter().position(|branch| branch.name == name);
            let mut branch = plan.branches.remove(at.expect("a valid plan has a branch per sink"));
            branch.sink = own(branch.sink);
            plan.branches.push(branch);
        }
        Ok((plan, if self.reports_warnings { checked.report } else { Report::default() }))
    }

    fn start(self, once: bool) -> Result<LogReader, LogReadError> {
        let (plan, _) = self.into_plan()?;
        let (stop, (sender, ended)) = (watch::Sender::new(false), oneshot::channel());
        let (stopped, options) =
            (stop.clone(), EngineOptions { once, fail_fast: once, ..EngineOptions::default() });
        // The receiver may have been dropped.
        std::thread::Builder::new().spawn(move || drop(sender.send(engine::run(plan, options, &stopped))))?;
        Ok(LogReader { stop, ended })
    }
}

/// Builds `stages` for the sources of `pipeline`. Errors were reported when that pipeline was built.
pub fn trial_stages(pipeline: &Value, stages: &[Value], new_from: Nanos) -> Option<Box<dyn TrialStages>> {
    let sinks = json!({ "out": { "console": { "format": "json" } } });
    let trial = json!({ "name": "logs", "sources": pipeline["sources"], "stages": stages, "sinks": sinks });
    let plan = Plan::from_flags("logs", &trial, FlagSources::default(), &CheckOptions::default()).plan?;
    Some(Box::new(TrialPlan::new(plan, new_from)))
}

/// A pipeline on a background thread, which does not delay process exit. It stops when this is dropped.
pub struct LogReader {
    stop: watch::Sender<bool>,
    ended: oneshot::Receiver<Result<RunOutcome, StartError>>,
}

impl LogReader {
    /// Whether the pipeline has finished or failed.
    pub fn has_ended(&self) -> bool {
        !self.ended.is_empty() || *self.stop.borrow()
    }

    /// Waits until the pipeline finishes or fails. Cancel safe.
    pub async fn wait(&mut self) -> Result<RunOutcome, LogReadError> {
        Ok((&mut self.ended).await.map_err(|_| LogReadError::Panicked)??)
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        self.stop.send_replace(true);
    }
}

/// A sink that keeps the latest metrics.
#[derive(Clone, Default)]
pub struct LastMetrics(Arc<Mutex<Arc<MetricsSnapshot>>>);

impl LastMetrics {
    /// Returns a copy of the latest metrics.
    pub fn snapshot(&self) -> MetricsSnapshot {
        MetricsSnapshot::clone(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl MetricSink for LastMetrics {
    fn open(&self) -> Result<(), SendError> {
        Ok(())
    }

    fn publish(&self, metrics: Arc<MetricsSnapshot>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = metrics;
    }

    fn close(&self) -> BoxFuture<'_, Result<(), SendError>> {
        Box::pin(async { Ok(()) })
    }
}
