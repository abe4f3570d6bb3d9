//! The structure of a pipeline file: names, kinds and validated settings, ready to build.
//!
//! * One file is one pipeline.
//! * Every entry has exactly one kind.
//! * Keys that start with `x-` are ignored and free for the user.

use std::collections::HashMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::document::{Node, NodeValue};
use super::listen_address::ListenAddress;
use super::test_cases::TestCase;
use super::toggle::Toggle;
use super::validate::{Validator, unknown_key};
use super::web::WebSettings;
use super::{Diags, Interval, Settings, Size, suggest};

/// A kind of source, stage or sink, as needed for validation.
#[derive(Clone, Copy)]
pub struct ComponentKind {
    /// Its key.
    pub name: &'static str,
    /// One line for the manual.
    pub summary: &'static str,
    /// JSON Schema of its settings.
    pub schema: fn() -> schemars::Schema,
}

/// The available kinds.
#[derive(Clone, Default)]
pub struct ComponentKinds {
    /// Source kinds.
    pub sources: Vec<ComponentKind>,
    /// Stage kinds.
    pub stages: Vec<ComponentKind>,
    /// Sink kinds.
    pub sinks: Vec<ComponentKind>,
    /// Keys allowed next to a sink's kind, with their schemas.
    pub sink_options: Vec<ComponentKind>,
    /// Kinds of sources and sinks that this binary was built without.
    pub absent: Vec<&'static str>,
}

/// Where to start if no position is saved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StartPosition {
    /// Start at the oldest available line.
    #[default]
    Oldest,
    /// Read only new lines.
    Now,
}

/// Top-level settings, next to `sources`, `stages` and `sinks`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RunOptions {
    /// Name of the pipeline, and of [its state](../operations.md#data-directory). Default: the file name without its extension,
    /// numbered if another file has that state.
    pub name: Option<String>,
    /// Where to start if no position is saved: `oldest` (default) reads existing lines, `now` only new ones.
    pub start: Option<StartPosition>,
    /// Memory for events in flight between sources and sinks, counted as they are encoded. Sources wait while it is used
    /// up. Default: 64MiB.
    pub memory: Option<Size>,
    /// Threads that parse and filter. Default: one per core. A single busy log uses up to four. With 1, files are read on the same thread, which takes the least CPU time.
    #[schemars(range(min = 1, max = 1024))]
    pub lanes: Option<usize>,
    /// Time allowed at a [stop](../concepts/delivery.md#stopping) to read and deliver the rest. Default: 20s.
    pub shutdown: Option<Interval>,
    /// Declare that [no run follows a stop](../concepts/delivery.md#the-last-stop), as for a pod's sidecar. Write `true`,
    /// or `{ quiet: 10s }` to wait longer than 3s for quiet logs.
    #[serde(skip_serializing)]
    pub final_stop: Option<Toggle<FinalStop>>,
    /// How long to keep the per-minute container samples of `docker` sources, shown by `mcpp metrics --duration`.
    /// Default: 7d, limited to 64MiB. `0s` disables sampling.
    pub trends: Option<Interval>,
    /// HTTP endpoint that serves `/healthz`, `/readyz` and `/metrics`. Disabled by default.
    pub api: Option<ApiSettings>,
    /// Alert rules to evaluate, as in `mcpp monitor`: `true` for the default rules, the paths of alerts files, or the
    /// contents of one. See [Alerts](../reference/alerts.md).
    pub alerts: Option<AlertsSection>,
    /// Serve the dashboard in the browser. See [its page](../reference/web.md).
    #[serde(skip_serializing)]
    pub web: Option<WebSettings>,
    /// Tests of this pipeline, which `mcpp test` runs. See [Testing](../reference/testing.md).
    pub tests: Option<Vec<TestCase>>,
}

/// Settings of `final_stop`.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct FinalStop {
    /// How long no line must arrive for the server to count as ended. Default: 3s, or half of a shorter `shutdown`.
    pub quiet: Option<Interval>,
}

/// The forms of `alerts:`. The plan checks the contents.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum AlertsSection {
    /// Whether to evaluate the default rules.
    Enabled(bool),
    /// The path of an alerts file.
    Path(String),
    /// Several paths, or rules.
    List(Vec<Value>),
    /// The contents of an alerts file.
    Inline(serde_json::Map<String, Value>),
}

/// The endpoint of a running mcpp.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApiSettings {
    /// Where to listen: `9600` for loopback, `:9600` for every interface, or an address with a port. The endpoint has no
    /// authentication and exposes no secrets.
    pub listen: ListenAddress,
}

/// A source, stage or sink of a file.
#[derive(Clone, Debug)]
pub struct Component {
    /// Its name; empty for stages.
    pub name: String,
    /// Index of its kind in the list of kinds.
    pub kind: usize,
    /// Location of the kind's key.
    pub location: Range<usize>,
    /// The settings, after validation.
    pub settings: Node,
    /// Base directory for relative paths.
    pub dir: PathBuf,
    /// Whether the settings are valid, so that it can be built.
    pub valid: bool,
    /// The `stages:` of a source, a sink or a `when`.
    pub stages: Vec<Component>,
    /// The `else:` of a `when`.
    pub else_stages: Vec<Component>,
    /// Validated keys next to the kind, as name, location and value; sinks only.
    pub sink_options: Vec<(String, Range<usize>, Node)>,
}

impl Component {
    /// The settings, for building and checking.
    pub fn settings(&self) -> Settings<'_> {
        Settings { node: &self.settings, dir: &self.dir }
    }

    /// The value of a key next to a sink's kind.
    pub fn sink_option(&self, key: &str) -> Option<Settings<'_>> {
        let (.., node) = self.sink_options.iter().find(|(name, ..)| name == key)?;
        Some(Settings { node, dir: &self.dir })
    }

    /// The stages inside this component, at any depth.
    pub fn nested_stages(&self) -> Vec<&Component> {
        let own = self.stages.iter().chain(&self.else_stages);
        own.flat_map(|stage| std::iter::once(stage).chain(stage.nested_stages())).collect()
    }
}

/// A parsed pipeline file.
#[derive(Clone, Debug, Default)]
pub struct PipelineFile {
    /// Settings of the run.
    pub run: RunOptions,
    /// The sources.
    pub sources: Vec<Component>,
    /// The stages shared by all sinks.
    pub stages: Vec<Component>,
    /// The sinks.
    pub sinks: Vec<Component>,
    /// The value of `alerts:`, unchecked; `None` if it is absent or `false`.
    pub alerts: Option<Node>,
    /// The value of `web:`, if it has passed validation.
    pub web: Option<Node>,
    /// Whether an invalid entry was skipped. Later components may then use fields that it would have set.
    pub incomplete: bool,
    locations: HashMap<String, Range<usize>>,
}

impl PipelineFile {
    /// Location of a top-level key.
    pub fn location_of(&self, key: &str) -> Range<usize> {
        self.locations.get(key).cloned().unwrap_or_default()
    }
}

const KEYS: [&str; 3] = ["sources", "stages", "sinks"];

/// Reads a document tree into a [`PipelineFile`].
pub struct PipelineReader<'a> {
    /// Validates settings.
    pub validator: Validator<'a>,
    /// The available kinds.
    pub kinds: &'a ComponentKinds,
    /// Base directory for relative paths.
    pub dir: &'a Path,
}

/// The type of an entry, for messages.
#[derive(Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
enum ComponentType {
    Source,
    Stage,
    Sink,
}

impl ComponentType {
    fn name(self) -> &'static str {
        self.into()
    }

    fn example(self) -> &'static str {
        match self {
            ComponentType::Source => "write NAME: { file: … }",
            ComponentType::Stage => "write - filter: level >= WARN",
            ComponentType::Sink => "write NAME: { console: … }",
        }
    }
}

impl PipelineReader<'_> {
    /// Reads a file's tree, reporting invalid and missing entries.
    pub fn read(&self, root: Node, diags: &mut Diags) -> PipelineFile {
        let mut pipeline = PipelineFile::default();
        let range = root.range.clone();
        let described = root.describe();
        let NodeValue::Map(entries) = root.value else {
            let help = Some("a pipeline has `sources:`, `stages:` and `sinks:`".into());
            diags.error(range, format!("expected a map, found {described}"), "not a map", help);
            return pipeline;
        };
        let schema = schemars::schema_for!(RunOptions).to_value();
        let properties = schema["properties"].as_object().cloned().unwrap_or_default();
        let mut run = serde_json::Map::new();
        for (key, range, mut node) in entries {
            if key.starts_with("x-") {
                continue;
            }
            let known = properties.keys().map(String::as_str).chain(KEYS);
            if !KEYS.contains(&key.as_str()) && !properties.contains_key(&key) {
                unknown_key(&key, &range, &node, known, diags);
                continue;
            }
            pipeline.locations.insert(key.clone(), range.clone());
            match key.as_str() {
                "sources" => self.read_named(ComponentType::Source, node, &range, &mut pipeline, diags),
                "sinks" => self.read_named(ComponentType::Sink, node, &range, &mut pipeline, diags),
                "alerts" => {
                    pipeline.alerts = Some(node).filter(|node| !matches!(node.value, NodeValue::Bool(false)))
                }
                "stages" => {
                    let before = diags.findings.len();
                    pipeline.stages.extend(self.stages(node, &range, diags));
                    pipeline.incomplete |= diags.findings.len() > before;
                }
                _ => {
                    let before = diags.findings.len();
                    self.validator.validate(&with_root(&schema, &properties[&key]), &mut node, &range, diags);
                    if diags.findings.len() == before {
                        run.insert(key.clone(), node.to_json());
                        if key == "web" {
                            pipeline.web = Some(node);
                        }
                    }
                }
            }
        }
        match serde_json::from_value(Value::Object(run)) {
            Ok(run) => pipeline.run = run,
            Err(error) => diags.error(range.clone(), error.to_string(), "in this file", None),
        }
        if let Some(name) = &pipeline.run.name {
            check_name(name, &pipeline.location_of("name"), diags);
        }
        check_required(&pipeline, range.start, diags);
        pipeline
    }

    /// `sources:` or `sinks:`, a map from name to entry.
    fn read_named(
        &self,
        ty: ComponentType,
        node: Node,
        key: &Range<usize>,
        pipeline: &mut PipelineFile,
        diags: &mut Diags,
    ) {
        let described = node.describe();
        let NodeValue::Map(entries) = node.value else {
            let message = format!("expected a map, found {described}");
            let location = if node.range.is_empty() { key.clone() } else { node.range };
            diags.error(location, message, "not a map of names", Some(ty.example().into()));
            return;
        };
        if entries.is_empty() {
            let message = format!("there is no {}", ty.name());
            diags.error(key.clone(), message, "empty", Some(ty.example().into()));
        }
        for (name, range, node) in entries {
            check_name(&name, &range, diags);
            if ty == ComponentType::Sink && name == "main" {
                let help = Some("give it another name".into());
                diags.error(
                    range.clone(),
                    "a sink cannot be called `main`",
                    "reserved for the shared stages",
                    help,
                );
            }
            let before = diags.findings.len();
            let entry = self.entry(ty, node, &range, diags);
            pipeline.incomplete |=
                entry.is_none() || ty == ComponentType::Source && diags.findings.len() > before;
            if let Some(mut entry) = entry {
                entry.name = name;
                match ty {
                    ComponentType::Source => pipeline.sources.push(entry),
                    _ => pipeline.sinks.push(entry),
                }
            }
        }
    }

    fn stages(&self, node: Node, key: &Range<usize>, diags: &mut Diags) -> Vec<Component> {
        let location = if node.range.is_empty() { key.clone() } else { node.range.clone() };
        let described = node.describe();
        let items = match node.value {
            NodeValue::List(items) => items,
            NodeValue::Null => return Vec::new(),
            _ => {
                let message = format!("expected a list, found {described}");
                diags.error(location, message, "not a list", Some("begin every stage with `- `".into()));
                return Vec::new();
            }
        };
        let mut stages = Vec::new();
        for item in items {
            let range = item.range.clone();
            stages.extend(self.entry(ComponentType::Stage, item, &range, diags));
        }
        stages
    }

    /// Reads `{kind: settings}`, and the stages and options next to it.
    fn entry(
        &self,
        ty: ComponentType,
        node: Node,
        name: &Range<usize>,
        diags: &mut Diags,
    ) -> Option<Component> {
        let kinds = match ty {
            ComponentType::Source => &self.kinds.sources,
            ComponentType::Stage => &self.kinds.stages,
            ComponentType::Sink => &self.kinds.sinks,
        };
        let names = || kinds.iter().map(|kind| kind.name);
        let location = if node.range.is_empty() { name.clone() } else { node.range.clone() };
        let described = node.describe();
        let NodeValue::Map(entries) = node.value else {
            let help = match &node.value {
                NodeValue::Text { text, .. } if names().any(|kind| kind == text) => {
                    format!("write {text}: and its settings")
                }
                _ => ty.example().to_owned(),
            };
            let message = format!("expected a {}, found {described}", ty.name());
            diags.error(location, message, "no kind here", Some(help));
            return None;
        };
        let stage_lists: &[&str] = match ty {
            ComponentType::Source | ComponentType::Sink => &["stages"],
            ComponentType::Stage if entries.iter().any(|(key, ..)| key == "when") => &["stages", "else"],
            ComponentType::Stage => &[],
        };
        let mut lists = [Vec::new(), Vec::new()];
        let mut found: Option<(usize, Range<usize>, Node)> = None;
        let mut unknown = Vec::new();
        let mut sink_options = Vec::new();
        for (key, range, mut node) in entries {
            let kind = kinds.iter().position(|kind| kind.name == key);
            if let Some(list) = stage_lists.iter().position(|name| *name == key) {
                lists[list] = self.stages(node, &range, diags);
            } else if let Some(option) = self.kinds.sink_options.iter().find(|option| option.name == key)
                && ty == ComponentType::Sink
            {
                let before = diags.findings.len();
                self.validator.validate(&(option.schema)().to_value(), &mut node, &range, diags);
                if diags.findings.len() == before {
                    sink_options.push((key, range, node));
                }
            } else if let Some(kind) = kind {
                if let Some((first, _, _)) = &found {
                    let message =
                        format!("two kinds in one {}: `{}` and `{key}`", ty.name(), kinds[*first].name);
                    let help = match ty {
                        ComponentType::Stage if !stage_lists.is_empty() => {
                            "list the conditional stage under `stages:`, next to `when:`"
                        }
                        ComponentType::Stage => "begin the second one with `- `",
                        _ => "give each its own name",
                    };
                    diags.error(range, message, "a second kind", Some(help.into()));
                    continue;
                }
                found = Some((kind, range, node));
            } else {
                unknown.push((key, range, node));
            }
        }
        let Some((kind, key_location, mut settings)) = found else {
            self.report_no_kind(ty, unknown, kinds, location, diags);
            return None;
        };
        let schema = (kinds[kind].schema)().to_value();
        for (key, range, node) in unknown {
            let is_setting = schema["properties"].get(&key).is_some();
            if is_setting {
                let kind = kinds[kind].name;
                let help = Some(format!("indent it below `{kind}:`"));
                diags.error(range, format!("`{key}` is a setting of `{kind}`"), "wrong level", help);
            } else if ty != ComponentType::Stage && self.kinds.stages.iter().any(|stage| stage.name == key) {
                let help = Some(format!("write `stages: [ {{ {key}: … }} ]`"));
                diags.error(range, format!("`{key}` is a stage"), "not in `stages`", help);
            } else {
                let mut extra = stage_lists.to_vec();
                if ty == ComponentType::Sink {
                    extra.extend(self.kinds.sink_options.iter().map(|option| option.name));
                }
                unknown_key(&key, &range, &node, names().chain(extra), diags);
            }
        }
        let before = diags.findings.len();
        self.validator.validate(&schema, &mut settings, &key_location, diags);
        let valid = diags.findings.len() == before;
        if settings.range.is_empty() {
            settings.range = key_location.clone();
        }
        let [stages, else_stages] = lists;
        Some(Component {
            name: String::new(),
            kind,
            location: key_location,
            settings,
            dir: self.dir.to_owned(),
            valid,
            stages,
            else_stages,
            sink_options,
        })
    }

    fn report_no_kind(
        &self,
        ty: ComponentType,
        unknown: Vec<(String, Range<usize>, Node)>,
        kinds: &[ComponentKind],
        location: Range<usize>,
        diags: &mut Diags,
    ) {
        let names: Vec<&str> = kinds.iter().map(|kind| kind.name).collect();
        if unknown.is_empty() {
            let help = Some(format!("expected one of: {}", names.join(", ")));
            diags.error(location, format!("this {} has no kind", ty.name()), "no kind here", help);
        }
        // The syntax of other tools: `{ type: file, … }`.
        let named = unknown.iter().find_map(|(key, range, node)| match &node.value {
            NodeValue::Text { text, .. } if ["kind", "type"].contains(&key.as_str()) => Some((text, range)),
            _ => None,
        });
        if let Some((kind, range)) = named.filter(|(kind, _)| names.contains(&kind.as_str())) {
            let message = format!("the kind of a {} is the key of its settings", ty.name());
            diags.error(range.clone(), message, "not a key", Some(format!("write `{kind}: {{ … }}`")));
            return;
        }
        for (key, range, node) in unknown {
            let is_word = key.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.'));
            if !is_word {
                unknown_key(&key, &range, &node, names.iter().copied(), diags);
                continue;
            }
            if ty != ComponentType::Stage && self.kinds.absent.contains(&key.as_str()) {
                let message = format!("this mcpp was built without `{key}`");
                let help = format!("build it with `--features {key}`, which is the default");
                diags.error(range, message, "not in this binary", Some(help));
                continue;
            }
            let message = format!("unknown {} kind `{key}`", ty.name());
            let help = match suggest::near_miss(&key, ["opensearch"]) {
                Some(_) if ty == ComponentType::Sink => Some("write `elasticsearch`, which also serves OpenSearch; `mcpp init opensearch` prints an example".into()),
                _ => suggest::help(&key, names.iter().copied()),
            };
            diags.error(range, message, "unknown", help);
        }
    }
}

/// Whether a character is allowed in names, which are used for directories and files.
pub fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.')
}

fn check_name(name: &str, range: &Range<usize>, diags: &mut Diags) {
    if !name.chars().all(is_name_char) || name.starts_with('.') || name.is_empty() || name.len() > 64 {
        let help = Some("use letters, digits, `_`, `-` and `.`, at most 64".into());
        diags.error(range.clone(), format!("`{name}` is not a valid name"), "this name", help);
    }
}

/// Reports missing `sources` or `sinks`.
fn check_required(pipeline: &PipelineFile, start: usize, diags: &mut Diags) {
    for ty in [ComponentType::Source, ComponentType::Sink] {
        let key = format!("{}s", ty.name());
        let is_optional = ty == ComponentType::Sink && pipeline.alerts.is_some();
        if !is_optional && !pipeline.locations.contains_key(&key) {
            let help = Some(format!("a pipeline needs at least one {}: {}", ty.name(), ty.example()));
            diags.error(start..start, format!("`{key}` is missing"), "nowhere in this file", help);
        }
    }
}

/// A subschema with the root schema's `$defs` attached.
fn with_root(root: &Value, part: &Value) -> Value {
    let mut part = part.clone();
    if let (Some(rules), Some(definitions)) = (part.as_object_mut(), root.get("$defs")) {
        rules.insert("$defs".to_owned(), definitions.clone());
    }
    part
}
