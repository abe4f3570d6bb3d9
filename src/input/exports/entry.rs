//! Finds the time, the server and the original line in a record of an export, and writes them as lines for the decoder.

use std::io::Write as _;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::layouts::{CATALOG, Fields, Layout, Part, get, remove, starts_with_key};
use crate::event::envelope::{CONTINUATION, EXPORT_MEMBERS};
use crate::event::time_resolution::{DefaultZone, ZoneState, resolve};
use crate::event::{ErrorClass, Level, NO_TIME, Nanos, Origin, template_of, time};
use crate::input::decode::{UnwrappedPrefix, owner_of_pod, service_of_task};
use crate::lexer::export_line::is_whole_export_line;
use crate::lexer::timestamp::{self, LineTime};

/// The names of the built-in fields in an exported line, which no other field may have.
const BUILT_IN: [&str; 14] = [
    "timestamp",
    "level",
    "message",
    "deployment",
    "template",
    "container",
    "stream",
    "tool",
    "tool_call",
    "tool_error",
    "tool_duration_ms",
    "event.kind",
    "cut",
    "logger",
];

/// Limit on the fields beside a line: half of the decoder's limit on both.
pub(super) const MAX_FIELD_BYTES: usize = crate::input::decode::DEFAULT_LINE_LIMIT / 2;

/// One record without its service's structure.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Entry {
    pub line: String,
    /// Whether the record had text in a field for its line.
    pub has_line: bool,
    pub origin: Origin,
    pub sequence: Option<u64>,
    stream: String,
    level: Option<String>,
    /// The remaining fields.
    fields: Fields,
}

/// Reads the times of one export.
pub(super) struct ExportClock {
    pub zone: Option<DefaultZone>,
    pub state: ZoneState,
}

impl ExportClock {
    fn read(&mut self, value: &Value) -> Option<Nanos> {
        // A spreadsheet's `1.77311E+12` has lost its digits.
        let text = to_text(value).filter(|text| !text.contains("E+"))?;
        let kibana = || chrono::NaiveDateTime::parse_from_str(text.trim(), "%b %d, %Y @ %H:%M:%S%.f").ok();
        let found = timestamp::parse_time(text.as_bytes())
            .or_else(|| timestamp::parse_epoch_text(text.trim().as_bytes()))
            .or_else(|| timestamp::parse_time(kibana()?.to_string().as_bytes()))
            .or_else(|| timestamp::parse_time(format!("{text}:00").as_bytes()))
            .filter(|found| !matches!(found, LineTime::OfDay(_) | LineTime::NoYear { .. }))?;
        resolve(found, NO_TIME, time::process_start(), self.zone, &mut self.state).0
    }
}

impl Entry {
    /// Text that is no record.
    pub fn stray(line: String) -> Entry {
        Entry { line, has_line: true, ..Entry::default() }
    }

    /// Takes a record apart, and returns it with its time. A record without a line is its own line.
    /// The `asked` names keep the values that they have in the record.
    pub fn new(
        fields: Fields,
        layout: &Layout,
        clock: &mut ExportClock,
        asked: &[String],
    ) -> (Entry, Option<Nanos>) {
        let mut original = Fields::new();
        for (key, value) in
            fields.iter().filter(|(key, _)| asked.iter().any(|name| starts_with_key(name, key)))
        {
            original.insert(key.clone(), value.clone());
        }

        let (mut entry, time) = Entry::take_apart(fields, layout, clock);
        if !original.is_empty() {
            entry.fields.insert(EXPORT_MEMBERS.to_owned(), original.into());
        }
        (entry, time)
    }

    fn take_apart(mut fields: Fields, layout: &Layout, clock: &mut ExportClock) -> (Entry, Option<Nanos>) {
        flatten(&mut fields, layout);
        let mut parts = Parts { fields, layout };
        let time = parts.take_time(clock);
        let (line, members) = parts.take_line();
        if line.as_ref().is_some_and(|line| is_whole_export_line(line.as_bytes())) {
            return (Entry::stray(line.unwrap_or_default()), time);
        }
        let origin = parts.origin();
        let stream = parts
            .take(Part::Stream, |value| to_text(value).filter(|name| name == "stdout" || name == "stderr"));
        let severity = parts
            .take(Part::Severity, |value| Level::ALL.get((value.as_u64()?.checked_sub(1)? / 4) as usize));
        let level = parts.take(Part::Level, |value| match value.as_i64() {
            Some(number @ 10..=60) => Level::from_pino(number),
            _ => Level::parse(value.as_str()?.trim().as_bytes()),
        });
        let level = severity.copied().or(level).map(|level| level.as_str().to_owned());
        let sequence = parts.find(Part::Sequence, to_number).map(|(_, number)| number as u64);
        let mut fields = parts.fields;
        // A shipper may have copied the line's members.
        fields.retain(|key, value| !members.contains_key(key) && !is_empty(value));
        let mut entry = Entry {
            origin,
            sequence,
            stream: stream.unwrap_or_default(),
            level,
            fields,
            line: String::new(),
            has_line: line.as_ref().is_some_and(|line| !line.is_empty()),
        };
        entry.line = match line {
            Some(line) => line,
            None if entry.has_id(layout) && get(&entry.fields, "mcp").is_some() => String::new(),
            None if entry.has_counts(layout) || get(&entry.fields, "mcp.kind").is_some() => String::new(),
            None => Value::Object(std::mem::take(&mut entry.fields)).to_string(),
        };
        (entry, time)
    }

    /// Whether the service calls it a warning or worse.
    pub fn is_serious(&self) -> bool {
        self.level.as_ref().and_then(|name| Level::parse(name.as_bytes())) >= Some(Level::Warn)
    }

    /// Keeps a blank or indented line from vanishing in the record before it.
    pub fn start_record(&mut self) {
        self.line = Some(self.line.trim_start())
            .filter(|line| !line.is_empty())
            .unwrap_or(r#"{"message":""}"#)
            .to_owned();
    }

    /// Drops the longest fields if they leave no room for the line. Returns whether it did.
    pub fn limit_fields(&mut self) -> bool {
        let mut sizes = Vec::from_iter(
            self.fields.iter().map(|(key, value)| (key.len() + value.to_string().len() + 4, key.clone())),
        );
        sizes.sort_unstable();
        let mut total = 0;
        for (size, key) in sizes {
            total += size;
            if total > MAX_FIELD_BYTES {
                self.fields.remove(&key);
            }
        }
        total > MAX_FIELD_BYTES
    }

    /// Whether it is only a line.
    pub fn is_bare(&self) -> bool {
        self.origin.deployment.is_none()
            && self.level.is_none()
            && self.fields.keys().all(|key| key == EXPORT_MEMBERS)
    }

    /// Whether Filebeat itself has shipped it. In its place, mcpp writes a version that starts with 0.
    pub fn is_from_beat(&self) -> bool {
        get(&self.fields, "agent.version").and_then(to_text).is_some_and(|version| !version.starts_with("0."))
    }

    /// Whether it has an id as mcpp's sinks write it.
    pub fn has_id(&self, layout: &Layout) -> bool {
        find(&self.fields, layout, Part::Id, to_id).is_some()
    }

    /// Whether mcpp has counted a call, a failure or a duration for it.
    pub fn has_counts(&self, layout: &Layout) -> bool {
        let has_number = |part| find(&self.fields, layout, part, to_number).is_some();
        let has_tool = || find(&self.fields, layout, Part::Tool, to_text).is_some();
        find(&self.fields, layout, Part::Call, to_true).is_some()
            || self.has_id(layout)
                && (find(&self.fields, layout, Part::Error, to_class).is_some()
                    || has_number(Part::Milliseconds)
                    || has_number(Part::Nanoseconds) && has_tool())
    }

    /// Writes the original lines, each with the origin and the other fields.
    pub fn write_original(
        mut self,
        time: Nanos,
        layout: &Layout,
        out: &mut dyn std::io::Write,
    ) -> std::io::Result<()> {
        // These events have no line to parse.
        if let Some((_, kind)) = find(&self.fields, layout, Part::Kind, to_text)
            && (kind.starts_with("container_") || kind == "gap")
        {
            return self.write_counted(time, layout, out);
        }
        if self.line.trim().is_empty() && self.fields.contains_key("error") {
            self.start_record();
        }
        // It would be taken for a request's id.
        self.fields.retain(|key, value| key != "_id" && (key != "id" || to_id(value).is_none()));
        // A service that gives a text one level takes it for one record.
        let later = if self.level.is_some() { CONTINUATION } else { "" };
        omit_unchanged(&mut self.fields);
        self.fields.extend(self.level.map(|level| ("level".to_owned(), level.into())));
        let mut envelope =
            if self.fields.is_empty() { String::new() } else { Value::Object(self.fields).to_string() };
        for line in self.line.trim_start_matches(['\r', '\n']).split('\n') {
            UnwrappedPrefix::write(time, &self.stream, &self.origin, &envelope, out)?;
            later.clone_into(&mut envelope);
            writeln!(out, "{line}")?;
        }
        Ok(())
    }

    /// Writes an event that one of mcpp's sinks has stored as a line of mcpp's export, so that nothing is counted again.
    pub fn write_counted(
        self,
        time: Nanos,
        layout: &Layout,
        out: &mut dyn std::io::Write,
    ) -> std::io::Result<()> {
        let mut parts = Parts { fields: self.fields, layout };
        let (tool, call) = (parts.take(Part::Tool, to_text), parts.take(Part::Call, to_true));
        let is_of_tool = tool.is_some() || call.is_some();
        let duration = parts.take(Part::Milliseconds, to_number).or_else(|| {
            parts.take(Part::Nanoseconds, |value| Some(to_number(value).filter(|_| is_of_tool)? / 1e6))
        });
        let values: [Value; 14] = [
            (time != NO_TIME).then(|| time::to_rfc3339(time)).into(),
            self.level.into(),
            self.line.into(),
            self.origin.deployment.into(),
            parts.take(Part::Template, to_text).or(self.origin.template).into(),
            self.origin.container.into(),
            Some(self.stream).filter(|stream| !stream.is_empty()).into(),
            tool.into(),
            call.into(),
            parts.take(Part::Error, to_class).into(),
            duration.into(),
            parts.take(Part::Kind, to_text).into(),
            Value::Null,
            parts.take(Part::Logger, to_text).into(),
        ];
        let (image, id) = (parts.take(Part::Image, to_text), parts.take(Part::Id, to_id));
        let mut fields = parts.fields;
        lift(&mut fields, "mcp.fields");
        fields.remove("_id");
        omit_unchanged(&mut fields);
        let original =
            fields.remove(EXPORT_MEMBERS).map(|original| json!({ EXPORT_MEMBERS: original }).to_string());
        fields.extend(
            [("image", image), ("id", id)]
                .into_iter()
                .filter_map(|(key, text)| Some((key.to_owned(), text?.into()))),
        );
        let own = fields.into_iter().map(|(key, value)| match BUILT_IN.contains(&key.as_str()) {
            true => (format!("record.{key}"), value),
            false => (key, value),
        });
        let mut line = Vec::new();
        for (key, value) in BUILT_IN.map(str::to_owned).into_iter().zip(values).chain(own) {
            if !value.is_null() {
                write!(line, ",{}:{value}", Value::String(key))?;
            }
        }
        line[0] = b'{';
        UnwrappedPrefix::write(time, "", &Origin::default(), &original.unwrap_or_default(), out)?;
        out.write_all(&line)?;
        out.write_all(b"}\n")
    }
}

/// Removes those of the export's members that are still among the fields.
fn omit_unchanged(fields: &mut Fields) {
    let Some(Value::Object(mut original)) = fields.remove(EXPORT_MEMBERS) else { return };
    original.retain(|key, value| fields.get(key) != Some(value));
    if !original.is_empty() {
        fields.insert(EXPORT_MEMBERS.to_owned(), original.into());
    }
}

/// Fields that are looked up by their meaning.
struct Parts<'a> {
    fields: Fields,
    layout: &'a Layout,
}

/// The first of a part's names whose value `read` accepts.
fn find<'a, T>(
    fields: &Fields,
    layout: &'a Layout,
    part: Part,
    mut read: impl FnMut(&Value) -> Option<T>,
) -> Option<(&'a str, T)> {
    layout.names(part).find_map(|name| Some((name, read(get(fields, name)?)?)))
}

impl<'a> Parts<'a> {
    fn find<T>(&self, part: Part, read: impl FnMut(&Value) -> Option<T>) -> Option<(&'a str, T)> {
        find(&self.fields, self.layout, part, read)
    }

    /// Finds a part. Its field is removed, unless it is inside an object, whose members queries may name.
    fn take<T>(&mut self, part: Part, read: impl FnMut(&Value) -> Option<T>) -> Option<T> {
        let (name, value) = self.find(part, read)?;
        self.fields.retain(|key, _| !key.eq_ignore_ascii_case(name));
        Some(value)
    }

    /// Takes the time, and the service's other spellings of it.
    fn take_time(&mut self, clock: &mut ExportClock) -> Option<Nanos> {
        if let Some((Value::String(date), Value::String(time))) =
            self.fields.get("date").zip(self.fields.get("time"))
            && !date.contains(':')
            && time.find(':').is_some_and(|colon| colon <= 2)
        {
            self.fields.insert("time".to_owned(), format!("{} {time}", date.trim()).into());
            self.fields.remove("date");
        }
        let time = self.take(Part::Time, |value| clock.read(value))?;
        let mut is_same =
            |value: &Value| clock.read(value).is_some_and(|other| other.abs_diff(time) < 1_000_000);
        self.fields.retain(|key, value| !(matches!(key.as_str(), "time" | "date") && is_same(value)));
        Some(time)
    }

    /// Takes the line out of the record and any shipper's record in it. Also returns its members, if it is JSON.
    fn take_line(&mut self) -> (Option<String>, Fields) {
        for is_outer in [true, false] {
            // The `log` of the Elastic Common Schema is metadata.
            let is_line = |name: &str, value: &Value| value.is_string() || value.is_object() && name != "log";
            let lines =
                self.layout.names(Part::Line).filter_map(|name| Some((name, get(&self.fields, name)?)));
            let Some((name, value)) =
                lines.filter(|(name, value)| is_line(name, value)).min_by_key(|(_, value)| is_empty(value))
            else {
                break;
            };
            let text = value
                .as_str()
                .map_or_else(|| value.to_string(), |text| text.trim_end_matches(['\r', '\n']).to_owned());
            let is_object = value.is_object();
            remove(&mut self.fields, name);
            let members: Fields =
                text.starts_with('{').then(|| serde_json::from_str(&text).ok()).flatten().unwrap_or_default();
            let has_all = |names: &Vec<String>| names.iter().all(|name| get(&members, name).is_some());
            let is_wrapper = CATALOG.wrappers.iter().any(has_all) || is_object && members.len() == 1;
            if !is_outer || !is_wrapper || is_whole_export_line(text.as_bytes()) {
                return (Some(text), members);
            }
            self.fields.extend(members);
        }
        (None, Fields::new())
    }

    fn origin(&mut self) -> Origin {
        let (pod, container) = (self.find(Part::Pod, to_text), self.find(Part::Container, to_text));
        let named = self.find(Part::Server, |value| server_name(to_text(value)?));
        let is_exact = named.as_ref().is_some_and(|(key, _)| *key == "deployment")
            || self.find(Part::Id, to_id).is_some();
        self.fields
            .retain(|key, value| !(matches!(key.as_str(), "deployment" | "container") && value.is_string()));
        let [pod, mut container, mut deployment] =
            [pod, container, named].map(|found| found.map(|(_, text)| text));
        if let Some(pod) = pod.filter(|_| !is_exact) {
            // Many workloads call their container `app`.
            container = Some(format!("{pod}/{}", deployment.as_deref().unwrap_or_default()));
            let owner = owner_of_pod(&pod);
            deployment = deployment.filter(|_| owner == pod).or_else(|| Some(owner.to_owned()));
        }
        let derived = || deployment.as_deref().and_then(|name| template_of(name).or(service_of_task(name)));
        let template = is_exact
            .then(|| self.take(Part::Template, to_text))
            .flatten()
            .or_else(|| derived().map(str::to_owned));
        Origin { deployment, template, container, ..Origin::default() }
    }
}

/// The server in a service's name for a log; `None` if that is only an id.
pub(crate) fn server_name(name: String) -> Option<String> {
    match CATALOG.names.iter().find_map(|pattern| pattern.get().captures(&name)) {
        Some(found) => Some(found.get(1)?.as_str().to_owned()),
        None => Some(name),
    }
}

/// Removes the service's structure from a record.
pub(super) fn flatten(fields: &mut Fields, layout: &Layout) {
    if layout.typed_values {
        fields.values_mut().for_each(untype);
    }
    layout.omit.iter().for_each(|name| remove(fields, name));
    layout.inside.iter().for_each(|name| lift(fields, name));
    let is_missing = |text: &str| layout.missing.iter().any(|missing| missing == text);
    fields.retain(|key, value| !key.ends_with(".keyword") && !value.as_str().is_some_and(is_missing));
}

/// Replaces an object by its members.
fn lift(fields: &mut Fields, name: &str) {
    let inner: Fields = match fields.remove(name).or_else(|| get(fields, name).cloned()) {
        Some(Value::Object(inner)) => inner,
        Some(other) => match other.as_str().and_then(|text| serde_json::from_str(text).ok()) {
            Some(inner) => inner,
            None => return drop(fields.insert(name.to_owned(), other)),
        },
        None => return,
    };
    remove(fields, name);
    // A search that asks for `fields` returns each value as a list.
    let has_only_lists = inner.values().all(Value::is_array);
    for (key, value) in inner {
        let value = match value {
            Value::Array(mut one) if has_only_lists && one.len() == 1 => one.remove(0),
            other => other,
        };
        // The service's level, time and line outrank a parsed line's fields of the same name.
        if key == "status" && fields.get(&key).is_some_and(|level| *level != value) {
            fields.insert("log_status".to_owned(), value);
        } else if !matches!(key.as_str(), "timestamp" | "line" | "body") || !fields.contains_key(&key) {
            fields.insert(key, value);
        }
    }
}

/// Converts OTLP's typed values and lists of pairs to ordinary JSON.
fn untype(value: &mut Value) {
    match value {
        Value::Array(items) => {
            items.iter_mut().for_each(untype);
            if !items.is_empty() && items.iter().all(|item| item["key"].is_string()) {
                *value = items
                    .iter_mut()
                    .map(|pair| (to_text(&pair["key"]).unwrap_or_default(), pair["value"].take()))
                    .collect();
            }
        }
        Value::Object(members) => {
            members.values_mut().for_each(untype);
            let is_alone = members.len() == 1;
            *value = match members.iter_mut().next().filter(|_| is_alone) {
                Some((key, Value::String(digits))) if key == "intValue" => digits.parse::<i64>().ok().into(),
                Some((key, inner)) if key == "values" || key.ends_with("Value") => inner.take(),
                _ => return,
            };
        }
        _ => {}
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value == "" || value.as_object().is_some_and(Fields::is_empty)
}

fn to_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.trim().to_owned()).filter(|text| !text.is_empty()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Also reads Kibana's `1,234.5` and a spreadsheet's `12,5`.
fn to_number(value: &Value) -> Option<f64> {
    let text = to_text(value)?;
    let is_grouped =
        !text.starts_with('0') && text.split('.').next()?.split(',').skip(1).all(|group| group.len() == 3);
    text.replace(',', if is_grouped { "" } else { "." }).parse().ok()
}

fn to_true(value: &Value) -> Option<bool> {
    (value == true || value.as_str()?.eq_ignore_ascii_case("true")).then_some(true)
}

fn to_class(value: &Value) -> Option<String> {
    to_text(value).filter(|text| ErrorClass::parse(text.as_bytes()).is_some())
}

fn to_id(value: &Value) -> Option<String> {
    to_text(value).filter(|id| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
