//! Field names.
//!
//! * A field has the same name in expressions, schemas, columns and documents.
//! * [`KNOWN`] lists the built-in fields. Other names are interned when a plan mentions them.
//! * `labels.NAME` is a container label; `NAME` may contain dots.
//! * [`ALIASES`] are the keys that records use for the time, level, message and logger. A reference to an alias
//!   resolves to the built-in field in every record that uses that key.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt;
use std::sync::{LazyLock, RwLock};

/// The type of a field's values.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
    Hash,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
    strum::Display,
    strum::EnumString,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum FieldType {
    /// Text.
    Text,
    /// A 64-bit integer.
    Int,
    /// A number, 64-bit floating point.
    Float,
    /// true or false.
    Bool,
    /// A [`Level`](super::Level).
    Level,
    /// A point in time, nanoseconds since the epoch.
    Time,
    /// A duration in nanoseconds.
    Duration,
    /// A size in bytes.
    Bytes,
    /// Any JSON value: an object, an array, or a value whose type is not known in advance.
    Json,
}

/// A field's number and lookup rule. Numbers of fields that are not [`KNOWN`] are valid only within one process.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Field {
    number: u32,
    lookup: FieldLookup,
}

/// Where to look up a value besides the columns and the record's own fields.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum FieldLookup {
    /// Nowhere else.
    Plain,
    /// The labels of the container.
    Label,
    /// The timestamp, if the record uses this alias for it.
    Timestamp,
    /// The level, likewise.
    Level,
    /// The message, likewise.
    Message,
    /// The logger, likewise.
    Logger,
    /// The masked message.
    Pattern,
    /// The tool field that an export has under this key.
    ExportKey,
}

/// The fields of `extract` that an export has under another name.
pub const EXPORTED_TOOL_FIELDS: [Field; 5] =
    [Field::TOOL_NAME, Field::TOOL_CALL, Field::TOOL_ERROR, Field::TOOL_FAULT, Field::TOOL_DURATION];

/// The tool field that an export has under `key`.
pub fn exported_as(key: &str) -> Option<Field> {
    EXPORTED_TOOL_FIELDS.into_iter().find(|field| KNOWN[field.number()].json == key)
}

/// Whether a condition on this name asks about tool calls, including those that no line shows.
pub fn is_about_calls(name: &str) -> bool {
    name.starts_with("tool.") || name == "event.kind" || exported_as(name).is_some()
}

/// Whether `extract` may set or change the field of this name.
pub fn depends_on_calls(name: &str) -> bool {
    let field = Field::named(name);
    is_about_calls(name) || field.alias_target().unwrap_or(field) == Field::LEVEL
}

/// The name of the message with its values masked. It is not [`KNOWN`], so a record's own field of this name is an
/// ordinary field and takes precedence.
pub const PATTERN: &str = "pattern";

/// The name of the log that a record was read from: a file's path, `stdin`, or a container's name.
pub const FILE: &str = "@file";

/// Stands for [`USER_ID`] in a record that has no value of this name.
pub const USER: &str = "user";

/// The name under which a relay logs the caller.
pub const USER_ID: &str = "user.id";

/// Prefix of container label fields.
pub const LABEL_PREFIX: &str = "labels.";

/// Prefix that selects a record's own field instead of the built-in field of the same name.
pub const RECORD_PREFIX: &str = "record.";

/// The first part of a dotted name, after any [`RECORD_PREFIX`]. Fields with different roots never overlap.
pub fn root_name(name: &str) -> &str {
    name.trim_start_matches(RECORD_PREFIX).split('.').next().unwrap_or_default()
}

/// JSON keys that `parse` maps to built-in fields, most common first. If a record has several for one field, `parse`
/// maps one and leaves the others as record fields. So it does with an unknown level, and with a time that is more than a day
/// from the container engine's.
///
/// `event`, `text` and `M` are the message only if the record also has a time or a level. Besides these keys, `name` is the
/// logger in records of Python, pino and bunyan, and a text `log` is the message. The members of a `fields` object become
/// top-level fields, or `fields.NAME` if that name is taken.
pub const ALIASES: &[(Field, &[&str])] = &[
    (
        Field::TIMESTAMP,
        &[
            "timestamp",
            "time",
            "ts",
            "@timestamp",
            "Timestamp",
            "TIMESTAMP",
            "Time",
            "@t",
            "asctime",
            "_time",
            "datetime",
            "dateTime",
            "instant",
            "timeMillis",
            "eventTime",
            "logged_at",
            "date",
            "created",
            "T",
            "t",
            "_SOURCE_REALTIME_TIMESTAMP",
            "__REALTIME_TIMESTAMP",
        ],
    ),
    (
        Field::LEVEL,
        &[
            "level",
            "severity",
            "lvl",
            "sev",
            "Level",
            "LEVEL",
            "@level",
            "@l",
            "Severity",
            "loglevel",
            "logLevel",
            "LogLevel",
            "log_level",
            "log.level",
            "levelname",
            "levelName",
            "level_name",
            "severity_text",
            "severityText",
            "SeverityText",
            "priority",
            "PRIORITY",
            "L",
        ],
    ),
    (
        Field::MESSAGE,
        &[
            "message",
            "msg",
            "Message",
            "MESSAGE",
            "@message",
            "@m",
            "short_message",
            "RenderedMessage",
            "textPayload",
            "fields.message",
            "@mt",
            "MessageTemplate",
            "body",
            "Body",
            "event",
            "text",
            "M",
        ],
    ),
    (
        Field::LOGGER,
        &[
            "logger",
            "Logger",
            "@logger",
            "@module",
            "log.logger",
            "loggerName",
            "logger_name",
            "logger.name",
            "target",
            "Category",
            "SourceContext",
            "SYSLOG_IDENTIFIER",
        ],
    ),
];

/// The keys that `parse` maps to a built-in field.
pub fn aliases_of(field: Field) -> &'static [&'static str] {
    ALIASES.iter().find(|(target, _)| *target == field).map_or(&[], |(_, keys)| keys)
}

/// One line of the table in `docs/tables/fields.md`.
#[derive(Debug)]
pub struct KnownField {
    /// Name in expressions, settings and schemas.
    pub name: &'static str,
    /// Type of its values.
    pub ty: FieldType,
    /// Key in NDJSON: the export of `mcpp logs`. Empty: not exported.
    pub json: &'static str,
    /// Name in documents for Elasticsearch (Elastic Common Schema).
    pub ecs: &'static str,
    /// Name in OTLP log records.
    pub otlp: &'static str,
    /// The component that sets it.
    pub from: &'static str,
    /// Meaning, for the manual.
    pub doc: &'static str,
}

impl KnownField {
    /// Explains how events get this field. With `open`, records may have their own field of this name.
    pub fn help(&self, open: bool) -> String {
        let name = self.name;
        match self.from {
            "extract" => "put `extract: tools` before it".to_owned(),
            "enrich" if open => format!(
                "put `enrich: {{ {name}: true }}` before it, or write `{RECORD_PREFIX}{name}` for the record's field"
            ),
            "enrich" => format!("put `enrich: {{ {name}: true }}` before it"),
            "source" => "use a source that sets it".to_owned(),
            from => format!("put `{from}` before it"),
        }
    }
}

macro_rules! known {
    ($($konst:ident $name:literal $ty:ident $json:literal $ecs:literal $otlp:literal $from:literal $doc:literal;)*) => {
        /// Every built-in field, in NDJSON export order.
        pub const KNOWN: &[KnownField] = &[$(KnownField {
            name: $name, ty: FieldType::$ty, json: $json, ecs: $ecs, otlp: $otlp, from: $from, doc: $doc,
        }),*];
        #[allow(non_camel_case_types, clippy::upper_case_acronyms)]
        enum Number { $($konst),* }
        impl Field {
            $(#[doc = $doc] pub const $konst: Field = Field { number: Number::$konst as u32, lookup: FieldLookup::Plain };)*
        }
    };
}

known! {
    TIMESTAMP "timestamp" Time "timestamp" "@timestamp" "time_unix_nano" "parse" "Event time: from the line if plausible, else the container engine's time. The latter is also used if the line has only whole seconds and both fall in the same second.";
    LEVEL "level" Level "level" "log.level" "severity_number" "parse" "Normalised severity: TRACE DEBUG INFO WARN ERROR FATAL.";
    MESSAGE "message" Text "message" "message" "body" "source" "The message without the line's header; lines of one record are joined by newlines.";
    DEPLOYMENT "deployment" Text "deployment" "service.name" "service.name" "source" "Name of the container, which is the name of the deployment.";
    TEMPLATE "template" Text "template" "service.type" "mcp.template" "source" "Template the deployment was created from: the container's label `template`.";
    CONTAINER "container" Text "container" "container.id" "container.id" "source" "The container's full id, else its name.";
    STREAM "stream" Text "stream" "stream" "log.iostream" "source" "`stdout` or `stderr`.";
    TOOL_NAME "tool.name" Text "tool" "mcp.tool.name" "gen_ai.tool.name" "extract" "The tool that the event is about.";
    TOOL_CALL "tool.call" Bool "tool_call" "mcp.tool.call" "mcp.tool.call" "extract" "true on exactly one event per tool call.";
    TOOL_ERROR "tool.error" Text "tool_error" "mcp.tool.error" "error.type" "extract" "Error kind, set on one event per failed call: tool, protocol, invalid_params, unknown_tool, timeout, lost or cancelled.";
    TOOL_FAULT "tool.fault" Text "tool_fault" "mcp.tool.fault" "mcp.tool.fault" "extract" "The side that has caused the failure, set with `tool.error`: caller or server.";
    TOOL_DURATION "tool.duration" Duration "tool_duration_ms" "event.duration" "mcp.tool.duration" "extract" "Duration of the call, set on one event per measured call.";
    TOOL_END "tool.end" Text "" "" "" "extract" "Outcome of the call that this event ends: ok, unknown, or a `tool.error` value.";
    TOOL_ERROR_TEXT "tool.error_text" Text "" "" "" "extract" "The text that the `{error}` of one of your rules has matched.";
    EVENT_KIND "event.kind" Text "event.kind" "event.kind" "event.kind" "extract" "Kind of a synthetic event (one without a log line), such as `tool_call`.";
    LOGGER "logger" Text "logger" "log.logger" "scope.name" "parse" "Name of the logger, target or module that wrote the record.";
    HOST "host" Text "host" "host.name" "host.name" "enrich" "Name of the machine mcpp runs on.";
    IMAGE "image" Text "image" "container.image.name" "container.image.name" "enrich" "The container's image.";
    LABELS "labels" Json "labels" "container.labels" "container.label" "enrich" "The container's labels.";
    LEVEL_TEXT "level.text" Text "" "" "severity_text" "parse" "The level as it was written.";
    ENGINE_TIME "engine_time" Time "" "event.created" "observed_time_unix_nano" "source" "When the container engine received the line; not set for text files.";
    RAW "raw" Text "" "event.original" "log.record.original" "source" "The whole record as it was read, including the header.";
    ID "id" Text "id" "event.id" "log.record.uid" "source" "Event id, stable across re-reads.";
}

impl FieldLookup {
    /// The lookup rule for a name that is not [`KNOWN`].
    fn from_name(name: &str) -> FieldLookup {
        if name.len() > LABEL_PREFIX.len() && name.starts_with(LABEL_PREFIX) {
            return FieldLookup::Label;
        }
        let own = name.strip_prefix(RECORD_PREFIX).unwrap_or(name);
        match ALIASES.iter().find(|(_, names)| names.contains(&own)) {
            Some((Field::TIMESTAMP, _)) => FieldLookup::Timestamp,
            Some((Field::LEVEL, _)) => FieldLookup::Level,
            Some((Field::MESSAGE, _)) => FieldLookup::Message,
            Some(_) => FieldLookup::Logger,
            None if name == PATTERN => FieldLookup::Pattern,
            None if exported_as(name).is_some() => FieldLookup::ExportKey,
            None => FieldLookup::Plain,
        }
    }
}

/// The interned names that are not [`KNOWN`].
#[derive(Default)]
struct CustomNames {
    names: Vec<&'static str>,
    indexes: HashMap<&'static str, usize>,
}

static CUSTOM_NAMES: LazyLock<RwLock<CustomNames>> = LazyLock::new(RwLock::default);

impl Field {
    /// Interns a field name. Use it only for names from the configuration, never for names from log lines.
    pub fn named(name: &str) -> Field {
        if let Some(at) = KNOWN.iter().position(|known| known.name == name) {
            return Field { number: at as u32, lookup: FieldLookup::Plain };
        }
        let CustomNames { names, indexes } = &mut *CUSTOM_NAMES.write().unwrap_or_else(|e| e.into_inner());
        let at = indexes.get(name).copied().unwrap_or_else(|| {
            // Leaking is fine: plans are few and live as long as the process.
            let name: &str = name.to_owned().leak();
            indexes.insert(name, names.len());
            names.push(name);
            names.len() - 1
        });
        Field { number: (KNOWN.len() + at) as u32, lookup: FieldLookup::from_name(name) }
    }

    /// The built-in fields with their table entries, in the order of [`KNOWN`].
    pub fn built_in() -> impl Iterator<Item = (Field, &'static KnownField)> {
        (0..).map(|number| Field { number, lookup: FieldLookup::Plain }).zip(KNOWN)
    }

    /// Whether it is a label of the container.
    pub fn is_label(self) -> bool {
        self.lookup == FieldLookup::Label
    }

    /// Whether [`exported_as`] knows its name.
    pub fn is_export_key(self) -> bool {
        self.lookup == FieldLookup::ExportKey
    }

    /// Whether it is [`PATTERN`].
    pub fn is_pattern(self) -> bool {
        self.lookup == FieldLookup::Pattern
    }

    /// The built-in field that `parse` maps this key to; see [`ALIASES`].
    pub fn alias_target(self) -> Option<Field> {
        match self.lookup {
            FieldLookup::Plain | FieldLookup::Label | FieldLookup::Pattern | FieldLookup::ExportKey => None,
            FieldLookup::Timestamp => Some(Field::TIMESTAMP),
            FieldLookup::Level => Some(Field::LEVEL),
            FieldLookup::Message => Some(Field::MESSAGE),
            FieldLookup::Logger => Some(Field::LOGGER),
        }
    }

    /// The index in [`KNOWN`]; custom fields have higher numbers.
    pub fn number(self) -> usize {
        self.number as usize
    }

    /// The table entry of a built-in field; `None` for a custom field.
    pub fn known(self) -> Option<&'static KnownField> {
        KNOWN.get(self.number())
    }

    /// The name used in settings.
    pub fn name(self) -> &'static str {
        match self.known() {
            Some(known) => known.name,
            None => {
                // Lanes ask for each event, and would contend for the lock.
                thread_local!(static COPY: RefCell<Vec<&'static str>> = const { RefCell::new(Vec::new()) });
                COPY.with_borrow_mut(|copy| {
                    let at = self.number() - KNOWN.len();
                    if at >= copy.len() {
                        copy.extend(
                            &CUSTOM_NAMES.read().unwrap_or_else(|e| e.into_inner()).names[copy.len()..],
                        );
                    }
                    copy[at]
                })
            }
        }
    }
}

impl fmt::Debug for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
