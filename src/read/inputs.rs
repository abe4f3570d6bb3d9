//! The resolved inputs of a command, and the sources that read them.

use std::sync::Arc;

use serde_json::{Value, json};

use super::desktop;
use super::planned_read::ReadContext;
use super::request::LogRequest;
use super::s3::Download;
use crate::base::event::envelope::EnvelopeFields;
use crate::base::event::time_resolution::DefaultZone;
use crate::base::event::{Nanos, time};
use crate::base::lexer::encoding::TextEncoding;
use crate::base::sorting::IntoMap as _;
use crate::containers::discovery::{ClusterChoice, EngineChoice};
use crate::mcp::desktop::DesktopLogs;
use crate::pipeline::engine::Extent;
use crate::pipeline::skipping::RecordNeed;
use crate::pipeline::sources::shared::ExportOptions;
use crate::pipeline::stages::parse::DateOrder;

/// One place that has logs.
#[derive(Clone)]
pub enum Input {
    /// Standard input.
    Stdin,
    /// The files that match a pattern.
    Files(String),
    /// The downloaded objects of archives in S3.
    Archive(Arc<Download>),
    /// The logs of desktop clients.
    Desktop(DesktopLogs),
    /// Containers of one engine, or pods of one cluster.
    Deployments(Box<DeploymentInput>),
    /// One of several container engines, which does not answer.
    UnreachableEngine,
}

/// The selected deployments of one backend.
#[derive(Clone)]
pub struct DeploymentInput {
    /// The backend.
    pub engine: EngineChoice,
    /// Its name, if it is one of several.
    pub host: Option<String>,
    /// The settings of a `docker` source that select them.
    pub settings: Value,
}

/// How the lines of all inputs are read.
#[derive(Clone, Debug, Default)]
pub struct LineOptions {
    /// The deployment of lines that have none.
    pub name: Option<String>,
    /// The zone of times without one, as the user has written it.
    pub timezone: Option<String>,
    /// `dmy`, `mdy` or `ymd`.
    pub date_order: Option<String>,
    /// The encoding of files and standard input without a byte order mark.
    pub encoding: Option<TextEncoding>,
    /// Whether the exports of log services are read as they are.
    pub keeps_envelopes: bool,
    /// The fields that the user has named.
    pub fields: EnvelopeFields,
    /// Whether secrets are masked before any condition sees them.
    pub masks_secrets: bool,
    /// Whether every line is parsed, also those that cannot be selected.
    pub reads_everything: bool,
}

/// All that a command reads.
#[derive(Clone, Default)]
pub struct Inputs {
    /// The inputs.
    pub list: Vec<Input>,
    /// How their lines are read.
    pub lines: LineOptions,
}

impl Inputs {
    /// The deployments of one backend that `settings` of a `docker` source select.
    pub fn of_backend(engine: &EngineChoice, settings: Value, lines: LineOptions) -> Inputs {
        let input = DeploymentInput { engine: engine.clone(), host: None, settings };
        Inputs { list: vec![Input::Deployments(Box::new(input))], lines }
    }

    fn deployments(&self) -> impl Iterator<Item = &DeploymentInput> {
        self.list.iter().filter_map(|input| match input {
            Input::Deployments(deployments) => Some(&**deployments),
            _ => None,
        })
    }

    /// The start of the partition keys of each engine that is one of several, with the engine's name.
    pub fn host_names(&self) -> Vec<(String, String)> {
        let all = self.deployments().enumerate();
        all.filter_map(|(at, one)| Some((source_name(at) + "/", one.host.clone()?))).collect()
    }

    /// The targets that select the deployments, in their resolved form.
    pub fn targets(&self) -> Vec<String> {
        let targets = self.deployments().next().map(|one| one.settings["targets"].clone());
        targets.and_then(|targets| serde_json::from_value(targets).ok()).unwrap_or_default()
    }

    /// Requests the records with their tool calls. Containers are read from `since`; the request has no period yet.
    pub fn into_request(self, command: &'static str, since: Option<Nanos>, extent: Extent) -> LogRequest {
        let mut sources = Vec::from_iter(
            self.deployments().map(|one| backend_source(&one.engine, since, one.settings.clone())),
        );
        let mut settings = self.lines.name.as_ref().map_or(json!({}), |name| json!({ "deployment": name }));
        if let Some(encoding) = self.lines.encoding {
            settings["encoding"] = json!(encoding.name());
        }
        let mut context = ReadContext { exports: self.lines.to_export_options(), ..ReadContext::default() };
        let renames_fields = self.lines.fields != EnvelopeFields::default();
        context.seek.need =
            (!self.lines.reads_everything).then(|| RecordNeed { renames_fields, ..RecordNeed::default() });
        let mut timezone = self.lines.timezone.clone();
        let mut patterns = Vec::new();
        let mut stages = Vec::new();

        for input in self.list {
            match input {
                Input::Stdin => sources.push(json!({ "stdin": settings })),
                Input::Files(pattern) => patterns.push(pattern),
                Input::Archive(download) => {
                    patterns.push(download.pattern());
                    context.downloads.push(download);
                }
                Input::Desktop(logs) => {
                    stages.extend(desktop::to_stages(&logs, extent));
                    patterns.extend(logs.patterns);
                    // The editors log local times.
                    timezone.get_or_insert_with(|| "local".to_owned());
                }
                Input::Deployments(_) => context.has_deployments = true,
                Input::UnreachableEngine => context.unreachable_engines += 1,
            }
        }
        // One source reads a file once, even if several patterns match it.
        if !patterns.is_empty() {
            settings["paths"] = json!(patterns);
            sources.push(json!({ "file": settings }));
        }

        let sources = sources.into_iter().enumerate().map(|(at, source)| (source_name(at), source));
        let parse = self.lines.to_parse_settings(timezone.as_deref());
        let mut request =
            LogRequest::from_sources(command, Value::Object(sources.into_members()), parse, context)
                .stages(stages);

        let flags = request.flags();
        patterns.iter().for_each(|pattern| flags.add("--file", pattern));
        self.lines.timezone.iter().for_each(|zone| flags.add("--timezone", zone));
        self.lines.name.iter().for_each(|name| flags.add("--as", name));
        if self.lines.masks_secrets { request.redact() } else { request }
    }
}

impl LineOptions {
    fn to_export_options(&self) -> Option<ExportOptions> {
        let order = serde_json::from_value::<DateOrder>(json!(self.date_order)).ok();
        (!self.keeps_envelopes).then(|| ExportOptions {
            zone: self.timezone.as_deref().and_then(DefaultZone::parse),
            date_orders: order.map(DateOrder::to_orders),
            named: self.fields.clone(),
        })
    }

    fn to_parse_settings(&self, timezone: Option<&str>) -> Value {
        let mut settings = json!({ "format": "auto" });
        for (name, value) in [("timezone", timezone), ("date_order", self.date_order.as_deref())] {
            if let Some(value) = value {
                settings[name] = json!(value);
            }
        }
        settings["unwrap"] = if self.keeps_envelopes { json!(false) } else { json!(self.fields) };
        settings
    }
}

fn source_name(index: usize) -> String {
    if index == 0 { "input".to_owned() } else { format!("input{index}") }
}

/// Builds the source that reads a backend, from `since` if given. `settings` has further settings of a `docker` source.
pub fn backend_source(engine: &EngineChoice, since: Option<Nanos>, mut settings: Value) -> Value {
    let ClusterChoice { kubeconfig, context, namespaces, container, exclusions, max_streams, .. } =
        &engine.cluster;
    let (kind, own) = if engine.is_cluster() {
        settings
            .as_object_mut()
            .into_iter()
            .for_each(|all| all.retain(|key, _| key != "projects" && key != "read"));
        let kubeconfig = kubeconfig.as_ref().map(|path| path.to_string_lossy());
        let own = json!({
            "kubeconfig": kubeconfig, "context": context, "namespaces": namespaces, "container": container,
            "exclude_namespaces": exclusions.namespaces, "exclude_containers": exclusions.containers,
            "max_streams": max_streams,
        });
        ("kubernetes", own)
    } else {
        if !engine.excluded.is_empty() {
            let own = settings["exclude"].as_array().cloned().unwrap_or_default();
            settings["exclude"] =
                own.into_iter().chain(engine.excluded.iter().map(|name| json!(name))).collect();
        }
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
