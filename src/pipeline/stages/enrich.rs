//! `enrich`: adds fields from the container, the host, the settings or a lookup file.
//!
//! * Constants are stored once per batch, and container values once per origin.
//! * Lookup files are read when the pipeline is checked, so errors in them are reported before it runs.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::base::config::{Diags, Settings};
use crate::base::event::batch::is_core;
use crate::base::event::escape::escape_into;
use crate::base::event::partition::Origin;
use crate::base::event::pod::{
    ANNOTATION_PREFIX, CONTAINER_LABEL, NAMESPACE_LABEL, NODE_LABEL, OWNER_LABEL, POD_LABEL, UID_LABEL,
};
use crate::base::event::{Batch, Cell, Column, Constant, Field, FieldType, Presence, Schema, Value, time};
use crate::base::text::template::write_value;
use crate::pipeline::stages::watch::StepList;

use super::fields::field_writer::FieldWriter;
use super::{Map, Stage, StageKind, dedot};
use crate::pipeline::skipping::{PushdownHint, StageLiterals};

mod csv;
mod lookup;
mod table_file;

use lookup::{LookupTable, TableSettings};

/// `enrich`
pub const KIND: StageKind = StageKind {
    name: "enrich",
    summary: "adds fields from the container, the host, the settings or a lookup file",
    schema: || schemars::schema_for!(EnrichSettings),
    build,
};

/// Adds constant fields, facts about the host or the container, or the columns of a lookup file.
///
/// A `lookup` file is CSV with a header row (separated by commas, semicolons or tabs), a JSON array of objects, a JSON
/// object of objects by key, or NDJSON. It must be under 4 GiB, and takes its size plus 12 bytes per row in memory.
///
/// Example: `enrich: { host: true, fields: { environment: production } }`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EnrichSettings {
    /// The deployment (the container's name). Set by the source; `false` removes it.
    #[serde(default = "crate::base::config::yes")]
    deployment: bool,
    /// The deployment's template. Set by the source; `false` removes it.
    #[serde(default = "crate::base::config::yes")]
    template: bool,
    /// The container's id. Set by the source; `false` removes it.
    #[serde(default = "crate::base::config::yes")]
    container: bool,
    /// The container's image, as `image`.
    #[serde(default)]
    image: bool,
    /// The container's labels, as `labels`.
    #[serde(default)]
    labels: bool,
    /// The name of a field for the container's labels, with `_` for the dots in their names.
    #[serde(default)]
    labels_into: Option<String>,
    /// The name of a field for the facts of a pod, in Filebeat's layout: `namespace`, `pod.name`, `pod.uid`,
    /// `container.name`, `node.name`, the workload such as `deployment.name`, and `labels` with `_` for dots.
    #[serde(default)]
    pod_into: Option<String>,
    /// The hostname of the machine that runs mcpp, as `host`.
    #[serde(default)]
    host: bool,
    /// The name of another field for that hostname, such as `host.name`.
    #[serde(default)]
    host_into: Option<String>,
    /// The path of the file that the event was read from, as `log.file.path`. A container read through the API has
    /// none.
    #[serde(default)]
    path: bool,
    /// The offset of the event's first line in its file, as `log.offset`.
    #[serde(default)]
    offset: bool,
    /// The running mcpp, as `agent.type`, `agent.version`, `agent.name`, `agent.hostname`, `agent.id` (the same for one
    /// hostname) and `agent.ephemeral_id` (new at each start).
    #[serde(default)]
    agent: bool,
    /// Constant fields to add to every event. A record field of the same name becomes `record.NAME`.
    #[serde(default)]
    fields: BTreeMap<String, Json>,
    /// Fields from a CSV or JSON file.
    #[serde(default)]
    lookup: Option<TableSettings>,
}

/// The field that `path` sets.
const PATH_FIELD: &str = "log.file.path";

/// The field that `offset` sets.
const OFFSET_FIELD: &str = "log.offset";

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let config: EnrichSettings = settings.read(diags)?;
    let host = hostname::get().unwrap_or_default().to_string_lossy().into_owned();
    let mut constants = if config.agent { agent_fields(&host) } else { Vec::new() };
    let mut names = OriginNames::default();
    for (name, json) in &config.fields {
        match name.as_str() {
            "deployment" => names.deployment = text_of(json),
            "template" => names.template = text_of(json),
            "container" => names.container = text_of(json),
            _ => match constant(name, json) {
                Ok(constant) => constants.push((Field::named(name), constant)),
                Err(reason) => {
                    let range = settings.range_at(&["fields", name]);
                    diags.error(range, format!("`{name}` cannot be set: {reason}"), "this field", None);
                }
            },
        }
    }
    for (key, name, contents) in [
        ("labels_into", &config.labels_into, "labels"),
        ("pod_into", &config.pod_into, "pod"),
        ("host_into", &config.host_into, "hostname"),
    ] {
        if let Some(name) =
            name.as_ref().filter(|name| name.is_empty() || Field::named(name).known().is_some())
        {
            let help = Some("choose a name that is not built in".to_owned());
            diags.error(
                settings.range_at(&[key]),
                format!("`{name}` cannot hold the {contents}"),
                "invalid target",
                help,
            );
        }
    }
    for field in
        config.host.then_some(Field::HOST).into_iter().chain(config.host_into.as_deref().map(Field::named))
    {
        constants.push((field, Constant::Text(host.as_str().into())));
    }
    let table = match &config.lookup {
        Some(lookup) => Some(LookupTable::read(lookup, settings, diags)?),
        None => None,
    };
    Some(Stage::Map(Box::new(Enrich { config, constants, names, table })))
}

fn agent_fields(host: &str) -> Vec<(Field, Constant)> {
    let uuid = |text: &str| {
        let digits = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(text.as_bytes()));
        [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-")
    };
    let fields = [
        ("agent.type", "mcpp"),
        ("agent.version", env!("CARGO_PKG_VERSION")),
        ("agent.name", host),
        ("agent.hostname", host),
        ("agent.id", &uuid(host)),
        ("agent.ephemeral_id", &uuid(&format!("{host} {}", time::process_start()))),
    ];
    fields.map(|(name, value)| (Field::named(name), Constant::Text(value.into()))).into()
}

fn text_of(json: &Json) -> Option<String> {
    match json {
        Json::String(text) => Some(text.clone()),
        Json::Null => None,
        other => Some(other.to_string()),
    }
}

/// Converts a configured value to a constant for all rows.
fn constant(name: &str, json: &Json) -> Result<Constant, String> {
    let field = Field::named(name);
    if is_core(field) {
        return Err("it is read from the line; see `rename`".to_owned());
    }
    let constant = table_file::constant(json).ok_or("it has no value")?;
    let ty = type_of(&constant);
    match field.known() {
        Some(known) if known.ty != ty => Err(format!("expected {}, found {ty}", known.ty)),
        _ => Ok(constant),
    }
}

fn type_of(constant: &Constant) -> FieldType {
    crate::pipeline::expr::value::type_of(constant.as_value())
}

/// Overrides for the container metadata from the source.
#[derive(Default)]
struct OriginNames {
    deployment: Option<String>,
    template: Option<String>,
    container: Option<String>,
}

struct Enrich {
    config: EnrichSettings,
    constants: Vec<(Field, Constant)>,
    names: OriginNames,
    table: Option<LookupTable>,
}

impl Map for Enrich {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        let mut output = input.clone();
        if let Some(table) = &self.table {
            table.check(input, &mut output, settings, diags);
        }
        for (field, constant) in &self.constants {
            output.set(*field, type_of(constant), Presence::Always, "enrich");
        }
        for (field, wanted, set) in [
            (Field::DEPLOYMENT, self.config.deployment, &self.names.deployment),
            (Field::TEMPLATE, self.config.template, &self.names.template),
            (Field::CONTAINER, self.config.container, &self.names.container),
        ] {
            if set.is_some() {
                output.set_known(field, Presence::Always, "enrich");
            } else if !wanted {
                output.remove(field, KIND.name);
            }
        }
        let EnrichSettings { path, offset, image, labels, .. } = self.config;
        for (key, is_futile, sources) in [
            ("path", path && input.without_files, "files"),
            ("offset", offset && input.without_files, "files"),
            ("image", image && input.without_containers, "containers"),
            ("labels", labels && input.without_containers, "containers"),
            ("labels_into", self.config.labels_into.is_some() && input.without_containers, "containers"),
        ] {
            if is_futile {
                let help = Some("remove it, or use the source `docker` or `container_files`".to_owned());
                diags.warning(
                    settings.key_at(&[key]),
                    format!("`{key}` adds nothing: no source reads {sources}"),
                    "no effect",
                    help,
                );
            }
        }
        for name in self.config.labels_into.iter().chain(&self.config.pod_into) {
            output.set(Field::named(name), FieldType::Json, Presence::Maybe, "enrich");
            (output.open, output.lost_by_joining) = (true, Some(KIND.name));
        }
        for (name, ty, wanted) in
            [(PATH_FIELD, FieldType::Text, path), (OFFSET_FIELD, FieldType::Int, offset)]
        {
            if wanted {
                output.set(Field::named(name), ty, Presence::Maybe, "enrich");
            }
        }
        for (field, wanted) in [(Field::IMAGE, self.config.image), (Field::LABELS, self.config.labels)] {
            if wanted {
                output.set_known(field, Presence::Maybe, "enrich");
            }
        }
        output
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        if let Some(table) = &mut self.table {
            table.watch(list);
        }
    }

    fn pushdown_hint(&self, _input: &Schema, _stage_literals: StageLiterals<'_>) -> PushdownHint {
        PushdownHint::Adds
    }

    fn apply(&self, batch: &mut Batch) {
        // Look up first, because the settings may replace or remove the key field.
        if let Some(table) = &self.table {
            table.apply(batch);
        }
        if let Some(path) = batch.partition.path.clone() {
            if self.config.path {
                batch.set_column(
                    Field::named(PATH_FIELD),
                    Column::All(Constant::Text(path.to_string_lossy().into())),
                );
            }
            if self.config.offset {
                let offsets = (0..)
                    .zip(&batch.rows)
                    .filter_map(|(at, row)| Some((at, Cell::Int(row.offset.get()?.cast_signed()))));
                batch.set_column(Field::named(OFFSET_FIELD), Column::Sparse(offsets.collect()));
            }
        }
        if self.config.image {
            set_from_origin(batch, Field::IMAGE, |origin| {
                origin.image.as_deref().map(|image| Constant::Text(image.into()))
            });
        }
        if self.config.labels {
            set_from_origin(batch, Field::LABELS, |origin| {
                (!origin.labels.is_empty()).then(|| Constant::Json(labels_json(&origin.labels).into()))
            });
        }
        if let Some(name) = &self.config.labels_into {
            write_object(batch, Field::named(name), flat_labels_json);
        }
        if let Some(name) = &self.config.pod_into {
            write_object(batch, Field::named(name), pod_json);
        }
        for (field, constant) in &self.constants {
            batch.set_column(*field, Column::All(constant.clone()));
        }
        batch.change_origins(|origin| {
            for (value, wanted, set) in [
                (&mut origin.deployment, self.config.deployment, &self.names.deployment),
                (&mut origin.template, self.config.template, &self.names.template),
                (&mut origin.container, self.config.container, &self.names.container),
            ] {
                if set.is_some() {
                    value.clone_from(set);
                } else if !wanted {
                    *value = None;
                }
            }
        });
    }
}

/// Sets a field that depends only on the origin. A batch with one origin gets a constant column.
fn set_from_origin(batch: &mut Batch, field: Field, make: impl Fn(&Origin) -> Option<Constant>) {
    let constants: Vec<Option<Constant>> = batch.origins.iter().map(|shared| make(&shared.origin)).collect();
    if let [only] = constants.as_slice() {
        if let Some(constant) = only {
            batch.set_column(field, Column::All(constant.clone()));
        }
        return;
    }
    let cells: Vec<Cell> =
        constants.iter().map(|made| made.as_ref().map_or(Cell::Missing, |c| cell(batch, c))).collect();
    for row in 0..batch.rows.len() {
        let cell = cells[usize::from(batch.rows[row].origin)];
        if cell != Cell::Missing {
            batch.set(row, field, cell);
        }
    }
}

/// Converts a constant to a cell for individual rows.
fn cell(batch: &mut Batch, constant: &Constant) -> Cell {
    constant.as_value().to_cell(&mut batch.text.side)
}

/// Stores an object that depends only on the origin as a record field, so that later stages can read and remove its members.
fn write_object(batch: &mut Batch, field: Field, to_json: impl Fn(&Origin) -> Option<String>) {
    let (writer, mut cells) = (FieldWriter::new(batch, field), vec![None; batch.origins.len()]);
    for row in 0..batch.rows.len() {
        let origin = usize::from(batch.rows[row].origin);
        let make = |batch: &mut Batch| {
            Some(Cell::Json(
                to_json(&batch.origins[origin].origin).map(|json| batch.text.push(json.as_bytes()))?,
            ))
        };
        if batch.rows[row].alive()
            && let Some(cell) = *cells[origin].get_or_insert_with(|| make(batch))
        {
            writer.write(batch, row, cell);
        }
    }
}

fn flat_labels_json(origin: &Origin) -> Option<String> {
    (!origin.labels.is_empty()).then(|| labels_json(&dedot::rename_labels(&origin.labels, "_")))
}

/// The facts of a pod. It reads only labels, which Docker has too for the containers of a kubelet.
fn pod_json(origin: &Origin) -> Option<String> {
    let mut pod = serde_json::json!({ "namespace": origin.label(NAMESPACE_LABEL)? });
    let owner =
        origin.label(OWNER_LABEL).and_then(|owner| owner.split_once('/')).filter(|(kind, _)| *kind != "Pod");
    let names = [
        ("pod", "name", POD_LABEL),
        ("pod", "uid", UID_LABEL),
        ("container", "name", CONTAINER_LABEL),
        ("node", "name", NODE_LABEL),
    ];
    for (object, key, label) in names {
        origin.label(label).inspect(|value| pod[object][key] = (*value).into());
    }
    // The kind of a custom resource may be any word.
    if let Some((kind, name)) =
        owner.filter(|(kind, _)| !["Namespace", "Labels"].iter().any(|own| own.eq_ignore_ascii_case(kind)))
    {
        pod[kind.to_lowercase()]["name"] = name.into();
    }
    let is_own = |key: &str| !key.starts_with("io.kubernetes.") && !key.starts_with(ANNOTATION_PREFIX);
    let labels = Vec::from_iter(origin.labels.iter().filter(|(key, _)| is_own(key)).cloned());
    for (key, value) in dedot::rename_labels(&labels, "_").iter() {
        pod["labels"][key] = value.as_str().into();
    }
    Some(pod.to_string())
}

fn labels_json(labels: &[(String, String)]) -> String {
    let mut out = vec![b'{'];
    for (at, (name, value)) in labels.iter().enumerate() {
        out.extend_from_slice(if at == 0 { b"\"" } else { b",\"" });
        escape_into(name.as_bytes(), &mut out);
        out.extend_from_slice(b"\":\"");
        escape_into(value.as_bytes(), &mut out);
        out.push(b'"');
    }
    out.push(b'}');
    String::from_utf8_lossy(&out).into_owned()
}

/// Writes a value as a lookup key. Returns `false` if it is missing or its type cannot be a key.
fn write_text(value: Value<'_>, out: &mut Vec<u8>) -> bool {
    match value {
        Value::Missing | Value::Time(_) | Value::Duration(_) | Value::Bytes(_) => return false,
        Value::Float(n) => out.extend_from_slice(n.to_string().as_bytes()),
        other => write_value(other, out),
    }
    true
}

#[cfg(test)]
mod tests;
