//! Tracks which fields events can have, and maps Filebeat's field names to mcpp's.
//!
//! Filebeat accepts a reference to any field, but mcpp rejects one that no event has. The translation therefore omits
//! such references.

use std::collections::BTreeSet;

use crate::base::event::pod::{
    ANNOTATION_PREFIX, CONTAINER_LABEL, NAMESPACE_LABEL, NODE_LABEL, POD_LABEL, UID_LABEL,
};
use crate::pipeline::sinks::shared::beats;

use super::setting::Setting;
use super::tree::quote;

/// Filebeat's names of built-in fields. `host.name` is none of them, because a line may have an object `host`.
const BUILT_IN: [(&str, &str); 7] = [
    ("@timestamp", "timestamp"),
    ("message", "message"),
    ("stream", "stream"),
    ("container.id", "container"),
    ("container.name", "deployment"),
    ("container.image.name", "image"),
    ("container.labels", "labels"),
];

/// Prefixes of metadata that only Filebeat collects.
const UNAVAILABLE: [&str; 7] =
    ["kubernetes.", "cloud.", "host.", "agent.", "kafka.", "log.offset", "log.file."];

/// Words that need backticks as field names.
const KEYWORDS: [&str; 10] = ["and", "or", "not", "in", "if", "then", "else", "true", "false", "exists"];

/// A decoded member `message`, or the message decoded in place. It is written as `message` if that is empty.
pub(super) const DECODED_MESSAGE: &str = "record.message";

/// The fields at one point of the pipeline, by Filebeat's names.
#[derive(Clone, Default)]
pub(super) struct FieldSet {
    pub names: BTreeSet<String>,
    /// Those of the names that an input adds before it decodes a line.
    pub metadata: BTreeSet<String>,
    /// An input's own stages are being translated. Filebeat adds [`is_added_late`] fields only after them.
    pub is_in_input: bool,
    /// Decoded JSON may have added any other field.
    pub is_open: bool,
    /// Some JSON was decoded, at the top level or into a field.
    pub has_json: bool,
    /// Decoded keys with dots count as nested fields, because of `expand_keys`.
    pub expands_keys: bool,
    /// A reference to any other field is an error, because it would decide which containers are read.
    is_strict: bool,
}

impl FieldSet {
    /// The facts about a container that autodiscover provides.
    pub fn of_container() -> FieldSet {
        let names = ["container.id", "container.name", "container.image.name", "container.labels"];
        FieldSet { names: names.map(str::to_owned).into(), is_strict: true, ..FieldSet::default() }
    }

    /// Exactly these fields.
    pub fn only(&self, names: BTreeSet<String>) -> FieldSet {
        let FieldSet { metadata, is_in_input, expands_keys, .. } = self.clone();
        FieldSet { names, metadata, is_in_input, expands_keys, ..FieldSet::default() }
    }

    /// Adds a field and returns its name in mcpp.
    pub fn add(&mut self, name: &str) -> String {
        self.names.insert(name.to_owned());
        self.mcpp_name(name)
    }

    pub fn merge(&mut self, other: FieldSet) {
        self.names.extend(other.names);
        self.metadata.extend(other.metadata);
        self.is_open |= other.is_open;
        self.has_json |= other.has_json;
        self.expands_keys |= other.expands_keys;
    }

    pub fn mcpp_name(&self, name: &str) -> String {
        if let Some(label) = self.label(name) {
            // Filebeat writes the dots in a label as underscores. Labels in reverse DNS notation have dots.
            let is_dotted = ["com_", "org_", "io_", "co_"].iter().any(|start| label.starts_with(start));
            return format!("labels.{}", if is_dotted { label.replace('_', ".") } else { label.to_owned() });
        }
        match BUILT_IN.iter().find(|(theirs, _)| *theirs == name && self.names.contains(name)) {
            Some((_, ours)) => (*ours).to_owned(),
            None if beats::is_reserved(name) => format!("record.{name}"),
            None => name.to_owned(),
        }
    }

    /// Every name that the field may have in mcpp.
    pub fn mcpp_names(&self, name: &str) -> Vec<String> {
        match self.label(name) {
            Some(label) => label_spellings(label),
            // This name covers the built-in field and the record's.
            None if name == "stream" => vec![name.to_owned()],
            None => vec![self.mcpp_name(name)],
        }
    }

    /// Whether decoded JSON may have left a value of this name among the record's own fields.
    pub fn may_be_decoded(&self, name: &str) -> bool {
        self.is_open || self.has_json && self.is_known(name)
    }

    /// The name by which `drop` and `keep` find the decoded keys that count as nested in a field, if there may be any.
    pub fn dotted_keys(&self, name: &str) -> Option<String> {
        (self.expands_keys
            && (self.is_open || self.names.contains(name))
            && self.label(name).is_none()
            && name != "message")
            .then(|| format!("{}{name}.*", if self.is_open { "record." } else { "" }))
    }

    /// The name of the container label that a field refers to.
    pub fn label<'a>(&self, name: &'a str) -> Option<&'a str> {
        name.strip_prefix("container.labels.").filter(|_| self.names.contains("container.labels"))
    }

    /// Whether the field, or an object that may contain it, was added.
    fn is_known(&self, name: &str) -> bool {
        self.names.contains(name) || name.match_indices('.').any(|(dot, _)| self.names.contains(&name[..dot]))
    }

    /// The field and the fields nested in it, as far as events can have them.
    pub fn subtree(&self, name: &str) -> Vec<String> {
        let nested = self.names.range(format!("{name}.")..format!("{name}/")).cloned();
        nested.chain((self.is_open || self.is_known(name)).then(|| name.to_owned())).collect()
    }

    /// Like [`FieldSet::subtree`], for a value that moves. A decoded `log` is a line, not the object with the file's metadata.
    pub fn movable_subtree(&self, name: &str) -> Vec<String> {
        if name == "log" && self.is_open { vec![name.to_owned()] } else { self.subtree(name) }
    }

    /// Warns if a setting names a field that neither mcpp nor Filebeat would have here.
    pub fn check_exists(&self, field: &Setting) {
        #[rustfmt::skip]
        const METADATA: [&str; 18] = [
            "@metadata", "@timestamp", "agent", "beat", "cloud", "docker", "ecs", "host", "input", "kubernetes", "log", "offset", 
            "prospector", "container", "source", "stream", "tags", "type",
        ];
        let name = field.text();
        if self.subtree(name).is_empty()
            && !name.split('.').next().is_some_and(|root| METADATA.contains(&root))
        {
            report_absent(name, field);
        }
    }

    /// The expression for a field's value. If no event has the field, reports that at `setting`.
    pub fn read(&self, name: &str, setting: &Setting) -> Option<String> {
        if let Some(own) =
            name.strip_prefix("kubernetes.").filter(|_| self.is_strict).and_then(container_field_of_pod)
        {
            return self.read(&own, setting);
        }
        let name = match name {
            "agent.version" if !self.is_open => return Some(quote(beats::VERSION)),
            _ if self.is_known(name) => name,
            "host.hostname" if self.is_open && self.is_known("host.name") => {
                return Some("(record.host.hostname ?? host.name)".to_owned());
            }
            "beat.version" | "@metadata.version" => return Some(quote(beats::VERSION)),
            "@metadata.beat" => return Some(quote(beats::DEFAULT_BEAT)),
            "host.hostname" | "agent.hostname" | "beat.hostname" | "beat.name" => "host.name",
            "docker.container.image" => "container.image.name",
            "source" if !self.is_open => "log.file.path",
            _ => name.strip_prefix("docker.").filter(|name| name.starts_with("container.")).unwrap_or(name),
        };
        if let Some(label) = self.label(name).filter(|label| label.contains('_')) {
            let all: Vec<String> = label_spellings(label).iter().map(|name| reference(name)).collect();
            return Some(format!("({})", all.join(" ?? ")));
        }
        let shown = name.escape_debug();
        // Filebeat has no other members of these than a line's, unless `add_host_metadata` has added them.
        let is_decoded = self.is_open
            && (name.starts_with("agent.")
                || name.starts_with("host.") && !self.names.contains("host.hostname"));
        let comes_later = self.is_in_input && is_added_late(name);
        let is_unavailable =
            !is_decoded && !comes_later && UNAVAILABLE.iter().any(|start| name.starts_with(start));
        if !self.is_known(name) && (self.is_strict || is_unavailable) {
            setting.error(
                &format!("mcpp does not provide `{shown}` here"),
                "use a field listed in docs/reference/migrate.md",
            );
        } else if self.is_open || self.is_known(name) {
            return Some(reference(&self.mcpp_name(name)));
        } else if name != "tags" {
            // Filebeat's default file tests `tags` without setting any.
            report_absent(name, setting);
        }
        None
    }
}

/// Whether Filebeat adds a field after an input's processors, and only to an event that lacks it.
pub(super) fn is_added_late(name: &str) -> bool {
    name.starts_with("agent.") || matches!(name, "host.name" | "ecs.version")
}

/// The field of a container that holds a field below `kubernetes`.
fn container_field_of_pod(name: &str) -> Option<String> {
    let label = match name {
        "container.image" => return Some("container.image.name".to_owned()),
        "namespace" => NAMESPACE_LABEL,
        "pod.name" => POD_LABEL,
        "pod.uid" => UID_LABEL,
        "container.name" => CONTAINER_LABEL,
        "node.name" => NODE_LABEL,
        _ if let Some(key) = name.strip_prefix("annotations.") => &format!("{ANNOTATION_PREFIX}{key}"),
        _ => name.strip_prefix("labels.")?,
    };
    Some(format!("container.labels.{label}"))
}

fn report_absent(name: &str, setting: &Setting) {
    let message = format!("no event has a field `{}` here", name.escape_debug());
    setting.warn(&message, "set or decode it in an earlier processor");
}

/// The possible field names of a label whose first underscores may stand for dots.
fn label_spellings(label: &str) -> Vec<String> {
    const MAX_DOTS: usize = 8;
    let spelling = |dots| format!("labels.{}", label.replacen('_', ".", dots));
    (0..=label.matches('_').count().min(MAX_DOTS)).rev().map(spelling).collect()
}

/// A field name as an expression.
pub(super) fn reference(name: &str) -> String {
    let is_plain = name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.'));
    if is_plain && !KEYWORDS.contains(&name) { name.to_owned() } else { format!("`{name}`") }
}

/// Appends a name to a prefix that may be empty.
pub(super) fn nested_name(prefix: &str, name: &str) -> String {
    if prefix.is_empty() { name.to_owned() } else { format!("{prefix}.{name}") }
}
