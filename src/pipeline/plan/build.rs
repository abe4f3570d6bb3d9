//! Turns a document into a plan: parse, validate, build, check, and decide on pushdown.
//!
//! * Nothing is opened or connected; components read files named in their settings through [`Settings`].
//! * Every step continues after errors, so that one run reports them all. A plan is returned only if there are none.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use super::aggregator_checks;
use super::alerts_section::{AlertsSection, ReadAlerts};
use super::examples;
use super::explain::PlanExplanation;
use super::file_conflicts;
use super::filebeat::{self, FilebeatReader};
use super::files::{LoadError, PipelineText, read_files};
use super::owner::StateClaim;
use super::{
    Branch, Plan, PlannedSource, PlannedStage, RunSettings, StageInputs, source_stage_path, stage_key,
};
use super::{hinted_input, pushdown, routes, source_scope, web};
use crate::base::config::document::{self, Node, NodeValue};
use crate::base::config::expand::{Secrets, VariableLookup, expand};
use crate::base::config::flag_sources::FlagSources;
use crate::base::config::pipeline_file::{self, Component, PipelineFile, StartPosition};
use crate::base::config::report::Report;
use crate::base::config::source_files::SourceFiles;
use crate::base::config::test_cases::excluding_tests;
use crate::base::config::validate::Validator;
use crate::base::config::{Diags, Settings, units};
use crate::base::event::field::KNOWN;
use crate::base::event::server_id::DEFAULT_TEAM_LABEL;
use crate::base::event::{Field, Presence, Schema};
use crate::base::net::web_config::WebConfig;
use crate::base::sorting::SharedSort as _;
use crate::pipeline::expr;
use crate::pipeline::sinks::shared::delivery::{DeliverySettings, MIN_SPOOL_SIZE, SpoolChoice};
use crate::pipeline::sinks::shared::{AnySink, renewed_sink};
use crate::pipeline::stages::watch::{StepList, StepWatch};
use crate::pipeline::stages::{self, Stage, filebeat_hints, when};

/// Smallest `memory:`; a batch and an unfinished record must fit.
const MIN_MEMORY: u64 = 1 << 20;

impl PipelineText {
    /// Translates a Filebeat configuration. Returns the text of the pipeline file, unless the report has errors.
    pub fn import(&self, variables: VariableLookup<'_>) -> (Option<String>, Report) {
        let mut context = BuildContext::default();
        let mut root = context.parse(self);
        if root.take_if(|root| !filebeat::is_filebeat(root)).is_some() {
            let help = "name a file with `filebeat.inputs`; for Vector and Fluent Bit, see docs/reference/migrate.md";
            context.diags.error(0..0, "not a Filebeat configuration", "this file", Some(help.into()));
        }
        let pipeline = root.and_then(|root| context.translate(&root, self, variables));
        let text = pipeline.map(|pipeline| filebeat::to_yaml(&self.default_name(), &pipeline));
        (text, Report::new(context.files, context.diags, context.secrets))
    }

    fn default_name(&self) -> String {
        Path::new(&self.name).file_stem().map_or("pipeline".into(), |stem| as_name(&stem.to_string_lossy()))
    }
}

/// Options for checking a pipeline.
#[derive(Clone, Copy)]
pub struct CheckOptions<'a> {
    /// Resolves `${VAR}`.
    pub variables: VariableLookup<'a>,
    /// Whether to prefilter by required literals before parsing, and to skip unused fields. Tests disable it: the
    /// output is the same, only slower.
    pub pushdown: bool,
    /// The prefilter also lets `parse` read the records with this text, although no sink gets them.
    pub watched_text: Option<&'static str>,
    /// Reads `alerts:`. Without it, the plan forwards the same events and counts nothing for rules.
    pub alerts: Option<ReadAlerts>,
}

impl Default for CheckOptions<'_> {
    fn default() -> Self {
        CheckOptions {
            variables: &|name| std::env::var(name).ok(),
            pushdown: true,
            watched_text: None,
            alerts: None,
        }
    }
}

/// The result of checking a pipeline.
pub struct CheckedPipeline {
    /// The plan, if there was no error.
    pub plan: Option<Plan>,
    /// Errors and warnings.
    pub report: Report,
    /// The plan's description, for `check --explain`.
    pub explain: PlanExplanation,
    /// The sources as configured, with their locations.
    pub sources: Vec<Component>,
    /// The sinks, likewise.
    pub sinks: Vec<Component>,
}

/// Returns the names and settings schemas of all component kinds.
pub fn kinds() -> pipeline_file::ComponentKinds {
    let kind = |name, summary, schema| pipeline_file::ComponentKind { name, summary, schema };
    pipeline_file::ComponentKinds {
        sources: crate::pipeline::sources::KINDS.iter().map(|k| kind(k.name, k.summary, k.schema)).collect(),
        stages: stages::KINDS.iter().map(|k| kind(k.name, k.summary, k.schema)).collect(),
        sinks: crate::pipeline::sinks::KINDS.iter().map(|k| kind(k.name, k.summary, k.schema)).collect(),
        sink_options: vec![
            kind("when", "sends only matching events to the sink", when::KIND.schema),
            kind("otherwise", "`true` sends the sink the events that match no sink's `when`", || {
                schemars::schema_for!(bool)
            }),
            kind("delivery", "request settings of a network sink", || {
                schemars::schema_for!(DeliverySettings)
            }),
            kind("spool", "buffers events on disk while a network destination is unavailable", || {
                schemars::schema_for!(SpoolChoice)
            }),
        ],
        absent: crate::pipeline::sources::ABSENT
            .iter()
            .chain(crate::pipeline::sinks::ABSENT)
            .copied()
            .collect(),
    }
}

impl Plan {
    /// Reads and checks pipeline files. Each is a separate pipeline and must have a unique name.
    pub fn load(paths: &[PathBuf], options: &CheckOptions<'_>) -> Result<Vec<CheckedPipeline>, LoadError> {
        Ok(Plan::build_all(&read_files(paths)?, options))
    }

    /// Checks the pipelines that one process would run together.
    pub fn build_all(documents: &[PipelineText], options: &CheckOptions<'_>) -> Vec<CheckedPipeline> {
        let mut all: Vec<CheckedPipeline> = Vec::new();
        for document in documents {
            let mut checked = Plan::build(document, options);
            let name = checked.explain.name();
            if let Some(other) = all.iter().find(|other| other.explain.name() == name) {
                let first = other.report.files.all().first().map_or("", |file| file.name.as_str());
                let message = format!("{first} is called `{name}` too");
                let help = Some("positions are saved by pipeline name; set a unique `name:`".into());
                checked.report.add_error(0..0, message, "this pipeline", help);
                checked.plan = None;
            }
            all.push(checked);
        }
        all
    }

    /// Checks a pipeline given as text. Messages call it `name`; paths are relative to the working directory.
    pub fn from_text(name: &str, text: &str, options: &CheckOptions<'_>) -> CheckedPipeline {
        let document = PipelineText { name: name.to_owned(), folder: PathBuf::new(), text: text.to_owned() };
        Plan::build(&document, options)
    }

    /// Checks a pipeline built from flags. Their values are literal: variables are not expanded.
    pub fn from_flags(
        name: &str,
        pipeline: &Value,
        flags: FlagSources,
        options: &CheckOptions<'_>,
    ) -> CheckedPipeline {
        Plan::from_flags_in(Path::new(""), name, pipeline, flags, options)
    }

    /// The same with relative paths that start from `dir`.
    pub fn from_flags_in(
        dir: &Path,
        name: &str,
        pipeline: &Value,
        flags: FlagSources,
        options: &CheckOptions<'_>,
    ) -> CheckedPipeline {
        let root = flags.to_tree(pipeline);
        let context = BuildContext { files: flags.into_files(), ..BuildContext::default() };
        context.build(Some(root), dir, name.to_owned(), None, options)
    }

    /// Builds a plan from a document.
    pub fn build(document: &PipelineText, options: &CheckOptions<'_>) -> CheckedPipeline {
        let mut context = BuildContext::default();
        let mut root = context.parse(document);
        if let Some(original) = root.take_if(|root| filebeat::is_filebeat(root)) {
            root = context.translate(&original, document, options.variables);
        }
        if let Some(root) = &mut root {
            excluding_tests(root, |root| {
                expand(root, &document.folder, options.variables, &mut context.secrets, &mut context.diags);
            });
        }
        context.build(
            root,
            &document.folder,
            document.default_name(),
            Some(Path::new(&document.name)),
            options,
        )
    }
}

/// The source files, secrets and diagnostics that accompany a pipeline's tree.
#[derive(Default)]
struct BuildContext {
    files: SourceFiles,
    secrets: Secrets,
    diags: Diags,
    /// The stages come from a Filebeat configuration.
    is_translated: bool,
}

impl BuildContext {
    /// Parses a document and adds its text to the report.
    fn parse(&mut self, document: &PipelineText) -> Option<Node> {
        let root = document::parse(&document.text, 0, &mut self.diags);
        let text = match root.as_ref().map_or(document.text.contains("filebeat"), filebeat::is_filebeat) {
            true => filebeat::mask_credentials(&document.text),
            false => document.text.clone(),
        };
        self.files.add(&document.name, &document.folder, text);
        root
    }

    /// Translates a Filebeat configuration to a pipeline's tree.
    fn translate(
        &mut self,
        root: &Node,
        document: &PipelineText,
        variables: VariableLookup<'_>,
    ) -> Option<Node> {
        self.is_translated = true;
        FilebeatReader { dir: &document.folder, variables, files: &mut self.files, diags: &mut self.diags }
            .translate(root)
    }

    /// Builds a plan from a tree. `stem` is the default pipeline name.
    fn build(
        self,
        root: Option<Node>,
        folder: &Path,
        stem: String,
        file: Option<&Path>,
        options: &CheckOptions<'_>,
    ) -> CheckedPipeline {
        let BuildContext { mut files, mut secrets, mut diags, is_translated } = self;
        let kinds = kinds();
        let mut shape = PipelineFile::default();
        if let Some(root) = root {
            let walker = Validator { files: &files, secrets: &secrets };
            shape = pipeline_file::PipelineReader { validator: walker, kinds: &kinds, dir: folder }
                .read(root, &mut diags);
            examples::add(&shape, &kinds, &mut diags);
        }
        let mut builder = PlanBuilder {
            diags: &mut diags,
            incomplete: shape.incomplete,
            inputs: Vec::new(),
            watch: StepWatch::default(),
        };
        let mut plan = builder.assemble(&shape, stem);
        plan.claim = file.map(|file| StateClaim::new(file, &shape, &plan.sources));
        let mut web = shape.web.as_ref().map(|node| {
            let settings = shape.run.web.clone().unwrap_or_default();
            WebConfig::build(settings, &Settings { node, dir: folder }, builder.diags)
        });
        let mut team_label = DEFAULT_TEAM_LABEL.to_owned();
        if let (Some(node), Some(read_alerts)) = (&shape.alerts, options.alerts) {
            let schema = builder.inputs[0].schemas[plan.stages.len()].clone();
            let section = AlertsSection {
                node,
                key: shape.location_of("alerts"),
                dir: folder,
                plan: &plan,
                schema: &schema,
                web: &mut web,
                variables: options.variables,
                files: &mut files,
                secrets: &mut secrets,
                diags: builder.diags,
            };
            if let Some(alerts) = read_alerts(section) {
                plan.branches.push(alerts.branch);
                team_label = alerts.team_label;
                // The inputs of the branch's two stages and of its sink.
                builder.inputs.push(StageInputs { schemas: vec![schema; 3] });
            }
        }
        plan.web = web.map(|config| web::build(config, &shape, folder, builder.diags));
        web::mark_history(&mut plan, &team_label);
        let mut explain = PlanExplanation::default();
        // The page shows every event and field.
        let pushdown = match options.pushdown && plan.web.is_none() {
            true => {
                pushdown::prune_fields(&mut plan);
                pushdown::decide(&mut plan, &builder.inputs, options.watched_text)
            }
            false => pushdown::PushdownPlan::default(),
        };
        explain.fill(&plan, &builder.inputs, pushdown, &secrets);
        plan.watch.locate(&files, is_translated);
        let report = Report::new(files, diags, secrets);
        CheckedPipeline {
            plan: (!report.has_errors()).then_some(plan),
            report,
            explain,
            sources: shape.sources,
            sinks: shape.sinks,
        }
    }
}

/// Builds a list of stages for the lines of a container, as part of a pipeline of its own. Variables are not expanded.
fn container_stages(stages: Node, diags: &mut Diags) -> Option<(Vec<Stage>, Schema)> {
    let frame = json!({ "sources": { "in": { "docker": {} } }, "sinks": { "out": { "blackhole": {} } } });
    let mut root = FlagSources::default().to_tree(&frame);
    if let NodeValue::Map(entries) = &mut root.value {
        entries.push(("stages".to_owned(), 0..0, stages));
    }
    let options = CheckOptions { pushdown: false, ..CheckOptions::default() };
    let mut checked = BuildContext::default().build(Some(root), Path::new(""), String::new(), None, &options);
    diags.findings.append(&mut checked.report.findings);
    let stages = checked.plan?.stages;
    let schema = stages.last()?.schema.clone();
    Some((stages.into_iter().map(|planned| planned.stage).collect(), schema))
}

/// Consecutive stages.
struct StageChain {
    input: Schema,
    stages: Vec<PlannedStage>,
}

impl StageChain {
    fn new(input: Schema) -> StageChain {
        StageChain { input, stages: Vec::new() }
    }

    fn output(&mut self) -> &mut Schema {
        self.stages.last_mut().map_or(&mut self.input, |last| &mut last.schema)
    }
}

/// Where a list of stages is in the file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Placement {
    /// Before the branches.
    Shared,
    Branch,
    /// Inside a `when`.
    Conditional,
}

struct PlanBuilder<'a> {
    diags: &'a mut Diags,
    /// Set if a component failed to build; later components then assume that any field may exist.
    incomplete: bool,
    /// Schemas of the shared stages, then of each branch.
    inputs: Vec<StageInputs>,
    watch: StepWatch,
}

impl PlanBuilder<'_> {
    fn assemble(&mut self, shape: &PipelineFile, stem: String) -> Plan {
        let (mut sources, mut main) = self.sources(&shape.sources);
        self.add_stages(&mut main, "main", &shape.stages, Placement::Shared);
        let (stages, schema) = self.finish(main);
        let late_of = aggregator_checks::resolve_late_routes(&shape.sinks, self.diags);
        // Build late-event sinks last, because they need the schema of the originating branch.
        let mut order: Vec<usize> = (0..shape.sinks.len()).collect();
        order.shared_sort_by_key(|at| late_of[*at].is_some());
        let mut built: Vec<(usize, Branch, StageInputs)> = Vec::new();
        for at in order {
            let entry = &shape.sinks[at];
            let upstream = late_of[at].and_then(|upstream| built.iter().find(|(at, ..)| *at == upstream));
            let schema = upstream.map_or(&schema, |(_, of, inputs)| &inputs.schemas[of.stages.len()]).clone();
            let mut chain = StageChain::new(schema);
            chain.stages.extend(routes::build(
                &shape.sinks,
                &late_of,
                at,
                &chain.input,
                &mut self.watch,
                self.diags,
            ));
            let Some(mut branch) = self.branch(entry, chain, late_of[at].is_some()) else { continue };
            branch.late_of = late_of[at].map(|of| shape.sinks[of].name.clone());
            built.extend(self.inputs.pop().map(|inputs| (at, branch, inputs)));
        }
        built.shared_sort_by_key(|(at, ..)| *at);
        let mut branches = Vec::new();
        for (_, branch, inputs) in built {
            branches.push(branch);
            self.inputs.push(inputs);
        }
        let name = shape.run.name.clone().unwrap_or(stem);
        let run = self.run_settings(shape);
        aggregator_checks::check_addresses(&shape.sinks, &branches, run.api, self.diags);
        file_conflicts::check(&shape.sinks, &sources, &branches, self.diags);
        file_conflicts::skip_redirected_files(&mut sources, &branches);
        Plan {
            name,
            claim: None,
            sources,
            stages,
            branches,
            run,
            web: None,
            watch: std::mem::take(&mut self.watch),
        }
    }

    /// Builds a sink with its own stages and pushes their schemas onto `inputs`.
    fn branch(&mut self, entry: &Component, mut chain: StageChain, gets_late: bool) -> Option<Branch> {
        self.add_stages(&mut chain, &entry.name, &entry.stages, Placement::Branch);
        let (mut stages, schema) = self.finish(chain);
        let aggregator_index =
            stages.iter().position(|planned| matches!(planned.stage, Stage::Aggregator(_)));
        let downstream = aggregator_index.map(|at| stages.split_off(at + 1)).unwrap_or_default();
        let aggregator = if aggregator_index.is_some() { stages.pop() } else { None };
        let kind = &crate::pipeline::sinks::KINDS[entry.kind];
        let Some(sink) =
            self.build_component(entry, |settings, diags| renewed_sink::build(kind, settings, diags))
        else {
            self.inputs.pop();
            return None;
        };
        match &sink {
            _ if gets_late
                && aggregator_checks::check_late(entry, aggregator.as_ref(), &sink, self.diags) => {}
            _ if aggregator_checks::check(
                entry,
                aggregator.as_ref(),
                &downstream,
                &sink,
                self.incomplete,
                self.diags,
            ) => {}
            AnySink::Sink(sink) => sink.check(&schema, &entry.settings(), self.diags),
            AnySink::Network(remote) => remote.check(&schema, &entry.settings(), self.diags),
            AnySink::Summary(summary) => summary.check(&schema, &entry.settings(), self.diags),
            AnySink::Metrics(_) => {}
        }
        let (delivery, spool) = self.delivery(entry, &sink);
        let (name, kind) = (entry.name.clone(), kind.name);
        Some(Branch { name, kind, stages, aggregator, downstream, late_of: None, delivery, spool, sink })
    }

    /// Parses a sink's `delivery:` and `spool:` settings. Of the local sinks, `file` supports `spool`.
    fn delivery(&mut self, entry: &Component, sink: &AnySink) -> (DeliverySettings, Option<SpoolChoice>) {
        let mut read = (DeliverySettings::default(), None);
        for (key, range, value) in
            entry.sink_options.iter().filter(|(key, ..)| key == "delivery" || key == "spool")
        {
            let is_supported = matches!(sink, AnySink::Network(_)) || key == "spool" && sink.stores_events();
            if !is_supported {
                let kind = crate::pipeline::sinks::KINDS[entry.kind].name;
                let message = format!("`{kind}` is a local sink and does not support `{key}`");
                self.diags.error(range.clone(), message, "only for network sinks", None);
                continue;
            }
            let parsed = match key.as_str() {
                "delivery" => serde_json::from_value(value.to_json()).map(|given| read.0 = given),
                _ => serde_json::from_value(value.to_json()).map(|given| read.1 = Some(given)),
            };
            if let Err(error) = parsed {
                self.diags.error(range.clone(), error.to_string(), "these settings", None);
            }
        }
        let range = |key: &str| {
            let found = entry.sink_options.iter().find(|(name, ..)| name == key);
            found.map(|(_, range, _)| range.clone()).unwrap_or_default()
        };
        if read.0.timeout.is_some_and(|timeout| timeout.0.is_zero()) {
            let help = Some("write `timeout: 30s`".into());
            self.diags.error(
                range("delivery"),
                "the timeout must be greater than zero",
                "`timeout` is 0",
                help,
            );
        }
        if let Some(SpoolChoice::Settings(spool)) = &read.1
            && spool.max_size.0 < MIN_SPOOL_SIZE
        {
            let message = format!("{} is too small for a spool", spool.max_size);
            self.diags.error(range("spool"), message, "too small", Some("use at least 4MiB".into()));
        }
        read
    }

    fn run_settings(&mut self, shape: &PipelineFile) -> RunSettings {
        let (given, default) = (&shape.run, RunSettings::default());
        if let Some(memory) = given.memory
            && memory.0 < MIN_MEMORY
        {
            let help = Some("use at least 1MiB".into());
            self.diags.error(
                shape.location_of("memory"),
                format!("{memory} is too little memory"),
                "too small",
                help,
            );
        }
        let api = given.api.as_ref().and_then(|api| api.listen.check(shape.location_of("api"), self.diags));
        let shutdown = given.shutdown.map_or(default.shutdown, |time| time.0);
        RunSettings {
            api,
            from_now: given.start == Some(StartPosition::Now),
            memory: given.memory.map_or(default.memory, |size| usize::try_from(size.0).unwrap_or(usize::MAX)),
            lanes: given.lanes,
            shutdown,
            final_stop: self.quiet_time(shape, shutdown),
            trends: given.trends.map_or(default.trends, |time| time.0),
        }
    }

    /// The quiet time of `final_stop`, which must leave time to deliver.
    fn quiet_time(&mut self, shape: &PipelineFile, shutdown: Duration) -> Option<Duration> {
        const DEFAULT: Duration = Duration::from_secs(3);

        let Some(quiet) = shape.run.final_stop?.get()?.quiet else { return Some(DEFAULT.min(shutdown / 2)) };
        if quiet.0 > shutdown / 2 {
            let message = format!("a quiet time of {quiet} is more than half of `shutdown`");
            let help = Some(format!("write `shutdown: {}`", units::Interval(quiet.0.saturating_mul(2))));
            self.diags.error(shape.location_of("final_stop"), message, "leaves no time to deliver", help);
        }
        Some(quiet.0)
    }

    /// Builds a component if its settings are valid.
    fn build_component<T>(
        &mut self,
        entry: &Component,
        build: impl FnOnce(&Settings<'_>, &mut Diags) -> Option<T>,
    ) -> Option<T> {
        let built = match entry.valid {
            true => build(&entry.settings(), self.diags),
            false => None,
        };
        if built.is_none() {
            self.incomplete = true;
            if entry.valid && !self.diags.has_errors() {
                self.diags.error(
                    entry.location.clone(),
                    "cannot build this component",
                    "these settings",
                    None,
                );
            }
        }
        built
    }

    /// Builds the sources, and one chain of all their own stages.
    fn sources(&mut self, entries: &[Component]) -> (Vec<PlannedSource>, StageChain) {
        let (mut sources, mut stages) = (Vec::new(), Vec::new());
        let (mut inputs, mut outputs) = (Vec::new(), Vec::new());
        for entry in entries {
            let kind = &crate::pipeline::sources::KINDS[entry.kind];
            let Some(source) = self.build_component(entry, kind.build) else { continue };
            let mut own = source.schema();
            if own.get(Field::CONTAINER).is_some() {
                own.set_labels(kind.name);
            }
            let mut chain = StageChain::new(own);
            self.add_stages(&mut chain, &source_stage_path(&entry.name), &entry.stages, Placement::Shared);
            outputs.push(chain.output().clone());
            inputs.push(chain.input);
            stages.extend(chain.stages.into_iter().map(|planned| match entries.len() {
                1 => planned,
                _ => PlannedStage { stage: source_scope::wrap(&entry.name, planned.stage), ..planned },
            }));
            if kind.name == "stdin" && sources.iter().any(|other: &PlannedSource| other.kind == "stdin") {
                let message = "only one source can read standard input: two would split its lines";
                self.diags.error(
                    entry.settings().range(),
                    message,
                    "second stdin source",
                    Some("remove it".into()),
                );
            }
            sources.push(PlannedSource { name: entry.name.clone(), kind: kind.name, source });
        }
        let union = |schemas: Vec<Schema>| schemas.into_iter().reduce(|a, b| a.union(&b)).unwrap_or_default();
        let mut chain = StageChain { input: union(inputs), stages };
        *chain.output() = union(outputs);
        if self.incomplete {
            allow_any_field(chain.output());
        }
        (sources, chain)
    }

    /// Builds stages and appends them to a chain. `path` starts their keys.
    fn add_stages(
        &mut self,
        chain: &mut StageChain,
        path: &str,
        entries: &[Component],
        placement: Placement,
    ) {
        let mut ordinals = vec![0_usize; stages::KINDS.len()];
        for entry in entries {
            let kind = &stages::KINDS[entry.kind];
            let stage = if kind.name == when::KIND.name {
                self.conditional(entry, chain.output())
            } else if kind.name == filebeat_hints::KIND.name {
                let input = chain.output();
                self.build_component(entry, |settings, diags| {
                    hinted_input::build(settings, input, container_stages, diags)
                })
            } else {
                self.build_component(entry, kind.build)
            };
            let Some(mut stage) = stage else {
                allow_any_field(chain.output());
                continue;
            };
            if matches!(stage, Stage::Aggregator(_)) {
                if placement == Placement::Conditional {
                    let help =
                        Some("move it to the `stages:` of a sink, and give that sink the `when:`".into());
                    self.diags.error(
                        entry.location.clone(),
                        format!("`{}` cannot run inside `when`", kind.name),
                        "not allowed here",
                        help,
                    );
                    continue;
                }
                let other = chain.stages.iter().find(|planned| matches!(planned.stage, Stage::Aggregator(_)));
                aggregator_checks::check_placement(
                    kind.name,
                    entry,
                    placement == Placement::Shared,
                    other.map(|other| other.kind),
                    self.diags,
                );
            }
            let schema = stage.check(chain.output(), &entry.settings(), self.diags);
            stage.watch(&mut StepList::new(&mut self.watch, kind.name, chain.output(), &entry.settings()));
            let key = stage_key(path, kind.name, ordinals[entry.kind], &settings_text(entry));
            ordinals[entry.kind] += 1;
            chain.stages.push(PlannedStage { kind: kind.name, key, stage, schema });
        }
    }

    /// Builds a `when` with its nested stages.
    fn conditional(&mut self, entry: &Component, input: &Schema) -> Option<Stage> {
        if entry.stages.is_empty() && entry.else_stages.is_empty() && !self.diags.has_errors() {
            let help = Some("add `stages:` next to it, or write `filter` to drop the other events".into());
            self.diags.error(entry.location.clone(), "this `when` has no stages", "does nothing", help);
        }
        let condition = self.build_component(entry, when::condition);
        let (mut matching, mut others) = (StageChain::new(input.clone()), StageChain::new(input.clone()));
        if let Some(condition) = &condition {
            expr::report(condition.check(input), &entry.settings(), &[], self.diags);
        }
        let splits_records =
            condition.as_ref().is_some_and(|condition| !when::selects_whole_logs(condition, input));
        for (chain, entries) in [(&mut matching, &entry.stages), (&mut others, &entry.else_stages)] {
            chain.input.conditional |= splits_records;
            self.add_stages(chain, "", entries, Placement::Conditional);
        }
        let mut output = matching.output().union(others.output());
        output.conditional = input.conditional;
        if !output.iter().eq(input.iter()) {
            output.lost_by_joining = Some(when::KIND.name);
        }
        let paths =
            [matching, others].map(|chain| chain.stages.into_iter().map(|planned| planned.stage).collect());
        Some(when::assemble(condition?, paths, output))
    }

    /// Pushes a chain's schemas onto `inputs`, and returns its stages and its output schema.
    fn finish(&mut self, mut chain: StageChain) -> (Vec<PlannedStage>, Schema) {
        let output = chain.output().clone();
        let outputs = chain.stages.iter().map(|planned| planned.schema.clone());
        self.inputs.push(StageInputs { schemas: std::iter::once(chain.input).chain(outputs).collect() });
        (chain.stages, output)
    }
}

/// The settings of a stage and of those nested in it, for its key.
fn settings_text(entry: &Component) -> String {
    let mut text = entry.settings.to_json().to_string();
    for (list, nested) in [("stages", &entry.stages), ("else", &entry.else_stages)] {
        text.extend(
            nested
                .iter()
                .map(|stage| format!("({list} {} {})", stages::KINDS[stage.kind].name, settings_text(stage))),
        );
    }
    text
}

/// Converts a file stem to a pipeline name, which must be usable as a directory name.
fn as_name(stem: &str) -> String {
    let name: String =
        stem.chars().map(|c| if pipeline_file::is_name_char(c) { c } else { '_' }).take(64).collect();
    if name.trim_matches('.').is_empty() { "pipeline".to_owned() } else { name }
}

/// Allows any field after a component that failed to build, to avoid follow-up errors.
fn allow_any_field(schema: &mut Schema) {
    schema.open = true;
    schema.set_labels("?");
    for known in KNOWN {
        let field = Field::named(known.name);
        if schema.get(field).is_none() {
            schema.set_known(field, Presence::Maybe, "?");
        }
    }
}
