//! Builds the internal pipeline of a read: it finds the tool calls, and feeds the caller's own sinks.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::{Value, json};

use super::background::LogReader;
use super::period::Period;
use super::planned_read::{LogReadError, PlannedRead, ReadContext};
use super::resent_events::ResentEvents;
use super::seek::{self, TailSearch};
use crate::base::config::flag_sources::FlagSources;
use crate::base::config::report::Report;
use crate::base::event::envelope::EnvelopeFields;
use crate::base::event::field::{depends_on_calls, is_about_calls};
use crate::base::event::tool_calls::DROPPED_LINES;
use crate::base::event::{BoxFuture, Field, FieldDemand};
use crate::base::metrics::MetricsSnapshot;
use crate::pipeline::engine::Extent;
use crate::pipeline::expr::{Expr, fields_of};
use crate::pipeline::plan::web::SharedStages;
use crate::pipeline::plan::{CheckOptions, Plan, PlannedSource, PlannedStage};
use crate::pipeline::sinks::shared::metric_sink::MetricSink;
use crate::pipeline::sinks::shared::{AnySink, SendError, SummarySink};
use crate::pipeline::skipping::field_need::FieldNeed;
use crate::pipeline::skipping::{Dependence, RecordNeed, SearchTerms};
use crate::pipeline::sources::shared::backlog_limit::TailLimit;
use crate::pipeline::stages::{self, Stage, redact};

/// How long an idle series lasts. A deployment may be idle for a long time, and its counts must not reset.
const FOLLOWED_SERIES_LIFE: &str = "30d";

/// The same for a read that ends, whose result must have every call.
const COUNTED_SERIES_LIFE: &str = "36500d";

/// Matches log lines and container events. Excludes emitted tool call events, which have no line and appear only once
/// the call is known to be over.
pub const LINES: &str = "not event.kind == \"tool_call\"";

/// Turns the sink that the plan has built into the command's own.
type AttachSink = Box<dyn FnOnce(AnySink) -> AnySink>;

/// Which records are masked after the last stage, before any sink sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Masking {
    /// Those that a report may quote: all but the ordinary lines below WARN, and the calls that have succeeded.
    Quoted,
    /// Every record.
    All,
    /// None, as in `docker logs`.
    Off,
}

/// Describes the logs to read and their receivers. It needs at least one sink.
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
    masking: Masking,
    /// What the caller's stages and sinks use of a record.
    demand: FieldDemand,
    context: ReadContext,
}

impl LogRequest {
    /// Requests the records of `source`, which has the syntax of a pipeline file.
    pub fn new(command: &'static str, source: Value) -> LogRequest {
        LogRequest::from_sources(command, json!({ "input": source }), json!("auto"), ReadContext::default())
    }

    /// Requests the records of several named sources, with the given settings of `parse`.
    pub(super) fn from_sources(
        command: &'static str,
        sources: Value,
        parse: Value,
        mut context: ReadContext,
    ) -> LogRequest {
        let mut stages = SharedStages::default();
        stages.list[0]["parse"] = parse.clone();
        context.seek.parse = parse;
        LogRequest { context, ..LogRequest::with_stages(command, sources, stages) }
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
            masking: Masking::Quoted,
            demand: FieldDemand::all(),
            context: ReadContext::default(),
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

    /// Lets the later stages leave `message` and `raw` as the log has them.
    pub fn keeping_text(mut self) -> LogRequest {
        if let Some(parse) = self.pipeline["stages"][0].get_mut("parse") {
            if parse.is_string() {
                *parse = json!({ "format": parse });
            }
            parse["keep_text"] = true.into();
        }
        self
    }

    /// Appends the command's own stage, which may drop events but adds no fields.
    pub fn select(self, stage: impl stages::Map + 'static) -> LogRequest {
        LogRequest { own_stage: Some((self.stage_list().len(), Box::new(stage))), ..self }
    }

    fn stage_list(&self) -> &[Value] {
        self.pipeline["stages"].as_array().map_or(&[], Vec::as_slice)
    }

    /// The pipeline so far, in the syntax of a pipeline file.
    pub fn pipeline(&self) -> &Value {
        &self.pipeline
    }

    /// The limit for the last events that leave the stages so far.
    pub fn to_tail_limit(&self, tail: TailSearch) -> Option<TailLimit> {
        seek::tail_limit(&self.pipeline["sources"], self.stage_list(), tail)
    }

    /// Declares that the caller needs only the last events that leave the stages so far.
    pub fn needs_tail(mut self, tail: Option<TailSearch>) -> LogRequest {
        self.context.seek.tail = tail.and_then(|tail| self.to_tail_limit(tail));
        self
    }

    /// Declares that the caller needs no record outside a period. An earlier start that it has declared stays.
    pub fn needs_period(self, period: Period) -> LogRequest {
        self.declare(|need| {
            need.since = period.since.map(|since| need.since.unwrap_or(since).min(since));
            need.until = period.until;
        })
    }

    /// Declares that the caller selects no record without these terms.
    pub fn needs_terms(self, terms: SearchTerms) -> LogRequest {
        self.declare(|need| need.terms = SearchTerms::all([std::mem::take(&mut need.terms), terms]))
    }

    /// Declares that the answer depends on less than the whole log. A declared field that `extract` sets overrides that.
    pub fn depends_on(self, dependence: Dependence) -> LogRequest {
        let reads_calls = self.context.question.fields.iter().any(|name| depends_on_calls(name));
        self.declare(|need| {
            need.dependence = match dependence {
                Dependence::Text if reads_calls => Dependence::Calls,
                other => other,
            }
        })
    }

    fn declare(mut self, change: impl FnOnce(&mut RecordNeed)) -> LogRequest {
        if let Some(need) = &mut self.context.seek.need {
            change(need);
        }
        self
    }

    /// Gives the sinks this long to deliver after a stop, such as `20s`.
    pub fn shutdown_timeout(mut self, timeout: &str) -> LogRequest {
        self.pipeline["shutdown"] = json!(timeout);
        self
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

    /// Drops the records outside a period.
    pub fn within(mut self, period: Period) -> LogRequest {
        (self.context.question.since, self.context.question.until) = (period.since, period.until);
        self.needs_period(period).stages(period.to_stage())
    }

    /// Asks the inputs to vouch for a period. Without that, the outcome leaves unknown what containers' logs cover.
    pub fn covering(mut self, period: Period) -> LogRequest {
        self.context.covered = Some(period);
        self
    }

    /// Declares that the caller summarises the records, so the outcome has the losses that the logs themselves report.
    pub fn summarising(mut self) -> LogRequest {
        self.context.question.is_summary = true;
        self
    }

    /// Drops the records that fail the condition of `--where`, if there is one.
    pub fn matching(mut self, condition: Option<&str>) -> LogRequest {
        let Some(condition) = condition else { return self };
        self.flags.add("--where", condition);
        let terms = Expr::parse(condition).map(|condition| condition.search_terms()).unwrap_or_default();
        self.reads_fields(fields_of(condition))
            .needs_terms(terms)
            .stages([json!({ "filter": { "where": condition } })])
    }

    /// Declares fields of records that the caller reads. An export then has them under its own names too, and the
    /// outcome names those that no record has.
    pub fn reads_fields(mut self, names: impl IntoIterator<Item = String>) -> LogRequest {
        self.context.question.fields.extend(names);
        self
    }

    /// Declares that the caller uses nothing of a record but this, and the fields of [`LogRequest::reads_fields`].
    pub fn uses_only(self, demand: FieldDemand) -> LogRequest {
        LogRequest { demand, ..self }
    }

    /// `None` if whole records are used, or if a stage of a pipeline may read further fields.
    fn field_need(&self) -> Option<FieldNeed> {
        let [first, second, rest @ ..] = self.stage_list() else { return None };
        let names_no_rule = |(key, value): (&String, &Value)| match key.as_str() {
            "unwrap" => *value == json!(EnvelopeFields::default()),
            "timezone" | "date_order" | "keep_text" => true,
            _ => value == "auto",
        };
        let is_automatic = first["parse"] == "auto"
            || first["parse"].as_object().is_some_and(|map| map.iter().all(names_no_rule));
        let has_usual_stages = is_automatic
            && *second == json!({ "extract": "tools" })
            && rest
                .iter()
                .all(|stage| ["filter", "period", "set"].iter().any(|kind| stage.get(kind).is_some()));
        let question = &self.context.question;
        if !has_usual_stages || self.own_stage.is_some() || question.check.is_some() {
            return None;
        }
        FieldNeed::new(self.demand.names()?.chain(question.fields.iter().map(String::as_str)))
    }

    /// Declares that the caller reads the levels, times and durations, so the outcome names any that were not understood.
    pub fn reads_all_parts(self) -> LogRequest {
        self.reads_fields(
            [Field::LEVEL, Field::TIMESTAMP, Field::TOOL_DURATION].map(|field| field.name().to_owned()),
        )
    }

    /// Declares a condition that decides the caller's exit code.
    pub fn watches(mut self, check: Option<Expr>) -> LogRequest {
        self.context.question.check = check;
        self
    }

    /// Drops the calls that are no lines of the log, unless a declared field asks about calls.
    pub fn with_calls_if_asked(self) -> LogRequest {
        let is_asked = self.context.question.fields.iter().any(|name| is_about_calls(name));
        self.stages((!is_asked).then(|| json!({ "filter": { "where": LINES } })))
    }

    /// Masks every record at this point, so that the later stages see no secret either.
    pub fn redact(self) -> LogRequest {
        self.stages([json!({ "redact": {} })]).masking(Masking::Off)
    }

    /// Replaces the default, [`Masking::Quoted`]. It has no effect once masking is off or done.
    pub fn masking(self, masking: Masking) -> LogRequest {
        if self.masking == Masking::Off { self } else { LogRequest { masking, ..self } }
    }

    /// Adds a sink of a registered kind. `entry` has the syntax of a pipeline file.
    pub fn sink(mut self, name: &str, entry: Value) -> LogRequest {
        self.pipeline["sinks"][name] = entry;
        self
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
        self.reads_fields([Field::TOOL_DURATION.name().to_owned()]).attach_metrics(
            json!({}),
            COUNTED_SERIES_LIFE,
            move |_| Box::new(last),
        )
    }

    /// Serves the output of the `metrics` stage at `listen`, through the sink that `wrap` builds around the server.
    pub fn serve_tools(
        self,
        listen: SocketAddr,
        wrap: impl FnOnce(Box<dyn MetricSink>) -> Box<dyn MetricSink> + 'static,
    ) -> LogRequest {
        self.attach_metrics(json!({ "listen": listen.to_string() }), FOLLOWED_SERIES_LIFE, wrap)
    }

    fn attach_metrics(
        self,
        settings: Value,
        series_life: &str,
        wrap: impl FnOnce(Box<dyn MetricSink>) -> Box<dyn MetricSink> + 'static,
    ) -> LogRequest {
        let entry = json!({ "stages": [{ "metrics": { "idle": series_life } }], "prometheus": settings });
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
        self.sinks.push((name, Box::new(own)));
        self.sink(name, entry)
    }

    /// Starts reading the logs to their current end.
    pub fn read(self) -> Result<LogReader, LogReadError> {
        LogReader::start(self.check()?, Extent::ToEnd)
    }

    /// Starts following the logs.
    pub fn follow(self) -> Result<LogReader, LogReadError> {
        LogReader::start(self.check()?, Extent::Follow)
    }

    /// Checks the pipeline, and attaches the caller's own stage and sinks.
    pub fn check(self) -> Result<PlannedRead, LogReadError> {
        let listed = self.stage_list().len();
        let need = self.field_need().map(Arc::new);
        // A prefilter would hide the records that keep a gate from judging, and pass a damaged line for a whole one.
        let question = &self.context.question;
        let watched_text = question.is_summary.then_some(DROPPED_LINES);
        let options =
            CheckOptions { pushdown: question.check.is_none(), watched_text, ..CheckOptions::default() };
        let checked = Plan::from_flags_in(&self.dir, self.command, &self.pipeline, self.flags, &options);
        let Some(mut plan) = checked.plan else {
            return Err(LogReadError::Invalid(Box::new(checked.report)));
        };
        plan.stages.iter_mut().for_each(|planned| planned.stage.serve_reader());
        let mut context = self.context;
        // A source's own stages would precede the listed ones.
        if let Some(need) = need
            && plan.stages.len() == listed
        {
            plan.stages.iter_mut().for_each(|planned| planned.stage.narrow(&need));
            context.takes_records_alone = !need.depends_on_extract;
        }
        if let Some((before, stage)) = self.own_stage {
            // The sources' stages lead the plan's list.
            let at = plan.stages.len() - listed + before;
            let schema = plan.stages[..at].last().map(|last| last.schema.clone()).unwrap_or_default();
            let stage = Stage::Map(stage);
            plan.stages.insert(at, PlannedStage { kind: "select", key: "main/select".into(), stage, schema });
        }
        drop_resent_events(&mut plan);
        add_masking(&mut plan, self.masking);
        for (name, own) in self.sinks {
            let at = plan.branches.iter().position(|branch| branch.name == name);
            let mut branch = plan.branches.remove(at.expect("a valid plan has a branch per sink"));
            branch.sink = own(branch.sink);
            plan.branches.push(branch);
        }
        let warnings = if self.reports_warnings { checked.report } else { Report::default() };
        Ok(PlannedRead { plan, warnings, context })
    }
}

fn add_masking(plan: &mut Plan, masking: Masking) {
    let stage = match masking {
        Masking::Quoted => redact::for_reports(),
        Masking::All => redact::with_defaults(),
        Masking::Off => return,
    };
    let schema = plan.stages.last().map(|last| last.schema.clone()).unwrap_or_default();
    plan.stages.push(PlannedStage { kind: redact::KIND.name, key: "main/masking".into(), stage, schema });
}

/// Lets an archive's events pass once. `extract` shows which records are exported ones.
fn drop_resent_events(plan: &mut Plan) {
    if !plan.sources.iter().any(PlannedSource::is_recording) {
        return;
    }
    let Some(extract) = plan.stages.iter().position(|planned| planned.kind == "extract") else { return };

    let schema = plan.stages[extract].schema.clone();
    let stage = Stage::Map(Box::new(ResentEvents::default()));
    plan.stages
        .insert(extract + 1, PlannedStage { kind: "resent", key: "main/resent".into(), stage, schema });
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
