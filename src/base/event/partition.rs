//! Partitions and their container metadata.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use super::escape::escape_into;
use super::observed::ObservedElsewhere;
use super::pod_calls::PodMember;
use crate::base::lexer::short_text::lossy_str;

/// Extracts the template from a container name of the form `mcp-TEMPLATE-MMDD-HHMMSS-HASH`.
pub fn template_of(name: &str) -> Option<&str> {
    let inside = name.strip_prefix("mcp-")?;
    let digits = |s: &str, n: usize| s.len() == n && s.bytes().all(|b| b.is_ascii_digit());
    let mut parts = inside.rsplitn(4, '-');
    let (hash, clock, day, template) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    let hex = hash.len() == 8 && hash.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    (hex && digits(clock, 6) && digits(day, 4) && !template.is_empty()).then_some(template)
}

/// Whether a text is the full id of a container.
pub fn is_container_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|b| b.is_ascii_hexdigit())
}

/// The label that marks a group's balancer.
pub const BALANCER: &str = "mcpp.balancer";

/// Metadata of the container, file or service that produced a line. Rendered once, not per event. Stage
/// state saves it under these field names.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Origin {
    /// Name of the deployment (= of the container), if known.
    pub deployment: Option<String>,
    /// Template of the deployment, if known.
    pub template: Option<String>,
    /// Full id of the container, else its name, if known.
    pub container: Option<String>,
    /// Image of the container, if known.
    pub image: Option<String>,
    /// Container labels, in the container engine's order.
    pub labels: Vec<(String, String)>,
    /// Whether the container exists only for one call of its template.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_one_call: bool,
    /// See [`ServerId::host`](super::ServerId::host). The sender sets it on a partition's origin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Set if the origin is an OpenTelemetry resource. It is never saved.
    #[serde(skip)]
    pub resource: Option<Arc<ReceivedResource>>,
}

/// What the sink `otlp` needs besides an [`Origin`] to write a resource as it was received. The attributes are the origin's
/// labels, so that stages mask and remove them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReceivedResource {
    /// The attributes that are no labels, but fields.
    pub fields: Vec<ResourceField>,
    /// The labels whose text is the JSON of another type.
    pub typed_labels: Vec<String>,
    /// The labels that come from the resource's container.
    pub container_labels: Vec<String>,
    /// The version of the conventions that its names follow, or nothing.
    pub schema_url: String,
}

/// An attribute of a resource that a built-in field stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceField {
    /// Its name.
    pub name: &'static str,
    /// The field.
    pub field: super::Field,
    /// Its value, if the resource had one.
    pub sent: Option<String>,
    /// The field's value before any stage, which may be derived or the container's.
    pub initial: String,
}

/// Limit on a name that an input chooses, because tables keep a copy of each.
pub const MAX_NAME_BYTES: usize = 1024;

/// An input's name for something, within [`MAX_NAME_BYTES`].
pub fn to_name(text: impl AsRef<[u8]>) -> String {
    let text = text.as_ref();
    // The last character may have three more bytes.
    let name = lossy_str(&text[..text.len().min(MAX_NAME_BYTES + 3)]);
    name[..name.floor_char_boundary(MAX_NAME_BYTES)].to_owned()
}

impl Origin {
    /// The origin with this deployment, and the template that its name shows.
    pub fn of_deployment(deployment: Option<String>) -> Origin {
        let template = deployment.as_deref().and_then(template_of).map(str::to_owned);
        Origin { deployment, template, ..Origin::default() }
    }

    /// Whether the log is a balancer's.
    pub fn is_balancer(&self) -> bool {
        self.labels.iter().any(|(key, _)| key == BALANCER)
    }

    /// The deployment under which metrics, alerts and health count its events. For a one-call container that is the
    /// template, because a series per call would never increase.
    pub fn counted_as(&self) -> Option<&str> {
        self.template.as_deref().filter(|_| self.is_one_call).or(self.deployment.as_deref())
    }

    /// Renders the known members of `,"deployment":"…","template":"…","container":"…"` for copying into NDJSON.
    pub fn to_json_members(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (key, value) in [
            (r#","deployment":""#, &self.deployment),
            (r#","template":""#, &self.template),
            (r#","container":""#, &self.container),
        ] {
            let Some(value) = value else { continue };
            out.reserve(key.len() + value.len() + 1);
            out.extend_from_slice(key.as_bytes());
            escape_into(value.as_bytes(), &mut out);
            out.push(b'"');
        }
        out
    }
}

/// An origin with its rendered form.
#[derive(Clone, Debug, Default)]
pub struct SharedOrigin {
    /// The metadata.
    pub origin: Origin,
    /// [`Origin::to_json_members`].
    pub json: Vec<u8>,
    /// When the log must not count tool calls. Set only on [`PartitionId::origin`] and for received spans, and never
    /// saved.
    pub observed: ObservedElsewhere,
    /// Set if other containers of its pod may log the same calls. Likewise never saved.
    pub pod_member: Option<PodMember>,
    /// For a balancer's log: the existing replicas that its call lines may name. Likewise never saved.
    pub replicas: Vec<Origin>,
    /// Whether `extract` has found a relay's lines in the log. The container's spans then count nothing, because they
    /// show neither timeouts nor rounds.
    pub has_call_lines: Arc<AtomicBool>,
    /// The JSON object of the members that a log shipper sent beside the line, or nothing. They become record fields.
    pub envelope: String,
    /// The text before the line that a guess has taken for a tool's prefix. `parse` puts it back into `raw`.
    pub prefix: String,
    /// The kind of log that the line was taken from. No literal search decides about such lines.
    pub wrapping: Option<Wrapping>,
    /// For one of several files whose names differ only by a date: the name without it. It is never saved.
    pub undated_name: Option<String>,
    /// For a later part of a file: its first lines have shown that they are no envelopes. It is never saved.
    pub is_ordinary: bool,
}

/// A log that holds the lines of servers among other things.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Wrapping {
    /// A desktop client's log.
    Client {
        /// The engine times lack a zone until `parse` applies its own.
        has_local_times: bool,
    },
    /// A row of a shipper or a log service, in which `parse` has found the line.
    #[serde(rename = "Inferred")]
    Envelope(super::envelope_marks::EnvelopeMarks),
}

impl SharedOrigin {
    /// Whether `parse` has taken the line out of an envelope.
    #[inline]
    pub fn is_unwrapped(&self) -> bool {
        matches!(self.wrapping, Some(Wrapping::Envelope(_)))
    }

    /// Whether two lines have the same origin, and the same envelope or prefix around them.
    pub fn is_same_row(&self, other: &SharedOrigin) -> bool {
        self.wrapping == other.wrapping
            && self.envelope == other.envelope
            && self.prefix == other.prefix
            && self.origin == other.origin
    }

    /// Whether another partition reports the calls, and so their coverage.
    pub fn has_observer(&self) -> bool {
        self.observed.has_proxy
            || self.observed.spans_since.is_some() && !self.has_call_lines.load(Ordering::Relaxed)
    }

    /// Renders an origin once.
    pub fn new(origin: Origin) -> Arc<SharedOrigin> {
        // Plain files have no metadata, and there may be very many.
        static EMPTY: LazyLock<Arc<SharedOrigin>> = LazyLock::new(Arc::default);
        if origin == EMPTY.origin {
            return EMPTY.clone();
        }
        SharedOrigin::with_observed(origin, ObservedElsewhere::default())
    }

    /// Renders the origin of a log whose tool calls may be observed elsewhere.
    pub fn with_observed(origin: Origin, observed: ObservedElsewhere) -> Arc<SharedOrigin> {
        SharedOrigin::with_replicas(origin, observed, Vec::new())
    }

    /// The same for a log that may be a balancer's.
    pub fn with_replicas(
        origin: Origin,
        observed: ObservedElsewhere,
        replicas: Vec<Origin>,
    ) -> Arc<SharedOrigin> {
        let json = origin.to_json_members();
        Arc::new(SharedOrigin { origin, json, observed, replicas, ..SharedOrigin::default() })
    }

    /// Renders the origin of lines that arrived in an envelope.
    pub fn with_envelope(origin: Origin, envelope: String) -> Arc<SharedOrigin> {
        Arc::new(SharedOrigin { json: origin.to_json_members(), origin, envelope, ..SharedOrigin::default() })
    }
}

/// Selects the hash inputs of a partition's event ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Identity {
    /// A container's record: (full container id, stream, engine time, ordinal among records of that stream and time).
    Container,
    /// A file's record: (machine id, path, inode, first line, offset in the uncompressed text). See also
    /// [`FileLead`](super::FileLead).
    File,
    /// A stream that cannot be read again: (origin of the run, seq).
    Stream,
    /// A named stream that cannot be read again: (name, hash of the text up to the record's end).
    Content,
    /// A record that carries an id. Each record has its own seed, which is that id.
    Record,
}

/// Identifies an ordered sequence of records from a source, such as a container's log or a file.
#[derive(Debug)]
pub struct PartitionId {
    /// Checkpoint key, stable across runs: `SOURCE/…`.
    pub key: String,
    /// Display name: the path or the deployment.
    pub name: String,
    /// The file that it reads, if any.
    pub path: Option<Arc<Path>>,
    /// How event ids are derived.
    pub identity: Identity,
    /// Default origin, for lines that name no other.
    pub origin: Arc<SharedOrigin>,
}

impl PartitionId {
    /// A partition without key, name or origin, for a batch that no source has read.
    pub fn unnamed(identity: Identity) -> Arc<PartitionId> {
        let (key, name) = (String::new(), String::new());
        Arc::new(PartitionId { key, name, path: None, identity, origin: Arc::default() })
    }

    /// The server of the records that name none.
    pub fn server_name(&self) -> &str {
        self.origin.undated_name.as_deref().unwrap_or(&self.name)
    }
}
