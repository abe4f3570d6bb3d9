//! Finds the time, the server and the original line in a record of an export.

use std::borrow::Cow;
use std::ops::Range;

use rustc_hash::FxHashMap;

use super::ExportOptions;
use super::entry::{Entry, Provenance, omit_unchanged};
use super::fields::{Fields, Initials, Value, starts_with_key};
use super::layouts::{CATALOG, Layout, Part};
use super::parts::{Parts, flatten, narrow, to_class, to_id, to_number, to_text, to_true};
use crate::event::envelope::EXPORT_MEMBERS;
use crate::event::field::RECORD_PREFIX;
use crate::event::time_resolution::{DefaultZone, ZoneState, resolve};
use crate::event::{Field, Level, NO_TIME, Nanos, Origin, template_of, time};
use crate::input::decode::{owner_of_pod, service_of_task};
use crate::lexer::export_line::is_whole_export_line;
use crate::lexer::json;
use crate::lexer::timestamp::{self, LineTime};

/// Limit on the fields beside a line: half of the decoder's limit on both.
pub(super) const MAX_FIELD_BYTES: usize = crate::input::decode::DEFAULT_LINE_LIMIT / 2;

/// Limits on the names of logs whose servers are remembered.
const MAX_CACHED_NAMES: usize = 4096;
const MAX_CACHED_NAME_LEN: usize = 512;

/// The facts about a record that its [`Entry`] does not keep.
#[derive(Clone, Copy, Default)]
pub(super) struct RecordFacts {
    pub time: Option<Nanos>,
    /// Whether it had text in a field for its line.
    pub has_line: bool,
    /// Whether mcpp has counted a call, a failure or a duration for it.
    pub has_counts: bool,
    /// Whether it has lost long fields.
    pub is_shortened: bool,
}

/// Takes the records of one export apart.
pub(super) struct RecordSplitter<'l> {
    layout: &'l Layout,
    zone: Option<DefaultZone>,
    zone_state: ZoneState,
    /// The names that the command reads, and that no built-in field has. They keep the values that they have in the record.
    asked: Vec<String>,
    /// The results of [`find_server`].
    servers: FxHashMap<String, Option<Range<usize>>>,
    envelope: Vec<u8>,
    hidden: Vec<u8>,
}

/// The names of a record's origin.
struct OriginNames<'a> {
    deployment: Option<Cow<'a, str>>,
    template: Option<Cow<'a, str>>,
    container: Option<Cow<'a, str>>,
}

/// A record's line.
struct Line<'a> {
    text: Cow<'a, str>,
    /// The keys that it has in common with its record, if it is JSON. A shipper has copied these members.
    copied: Vec<String>,
}

impl<'l> RecordSplitter<'l> {
    pub fn new(layout: &'l Layout, options: &ExportOptions) -> RecordSplitter<'l> {
        let mut zone_state = ZoneState::default();
        zone_state.date_orders = options.date_orders.unwrap_or(zone_state.date_orders);
        let asked = options.fields.iter().filter(|name| Field::named(name).known().is_none());
        RecordSplitter {
            layout,
            zone: options.zone.filter(|_| !layout.utc),
            zone_state,
            asked: asked.map(|name| name.strip_prefix(RECORD_PREFIX).unwrap_or(name).to_owned()).collect(),
            servers: FxHashMap::default(),
            envelope: Vec::new(),
            hidden: Vec::new(),
        }
    }

    /// Whether a date's day and month may be swapped.
    pub fn has_guessed_order(&self) -> bool {
        self.zone_state.guessed_order
    }

    /// Appends a record's encoded [`Entry`] to `out`. A record without a line is its own line.
    pub fn split(&mut self, mut fields: Fields<'_>, out: &mut Vec<u8>) -> RecordFacts {
        let asked = fields.iter().filter(|(key, _)| self.asked.iter().any(|name| starts_with_key(name, key)));
        let original = Fields::from_iter(asked.map(|(key, value)| (key.to_owned(), value.clone())));

        flatten(&mut fields, self.layout);
        let mut parts = Parts { fields, layout: self.layout };
        let time = self.take_time(&mut parts);
        let line = take_line(&mut parts);
        if line.as_ref().is_some_and(|line| is_whole_export_line(line.text.as_bytes())) {
            parts.fields = Fields::default();
        }

        let origin = self.take_origin(&mut parts);
        let stream = parts
            .take(Part::Stream, |value| to_text(value).filter(|name| name == "stdout" || name == "stderr"));
        let level = take_level(&mut parts);
        let sequence = parts.find(Part::Sequence, to_number).map(|(_, number)| number as u64);
        let copied = line.as_ref().map_or(&[][..], |line| &line.copied);
        parts.fields.retain(|key, value| {
            copied.binary_search_by(|other| other.as_str().cmp(key)).is_err() && !value.is_empty()
        });

        let has_line = line.as_ref().is_some_and(|line| !line.text.is_empty());
        let text = match line {
            Some(line) => line.text,
            None if is_own_event(&parts) => "".into(),
            None => Value::Object(std::mem::take(&mut parts.fields)).to_string().into(),
        };
        let has_counts = has_counts(&parts);
        let provenance = find_provenance(&parts, origin.deployment.is_some() || level.is_some());
        let has_error = parts.fields.member("error").is_some();

        if !original.is_empty() {
            parts.fields.insert(EXPORT_MEMBERS, Value::Object(original));
        }
        let is_shortened = self.render_fields(parts.fields, level);
        let entry = Entry {
            provenance,
            has_error,
            level,
            sequence,
            stream: as_bytes(&stream),
            origin: [&origin.deployment, &origin.template, &origin.container].map(as_bytes),
            envelope: &self.envelope,
            hidden: &self.hidden,
            line: text.as_bytes(),
        };
        entry.encode(out);
        RecordFacts { time, has_line, has_counts, is_shortened }
    }

    /// The origin of a record, if it names a server.
    pub fn origin_of(&mut self, mut fields: Fields<'_>) -> Option<Origin> {
        flatten(&mut fields, self.layout);
        let names = self.take_origin(&mut Parts { fields, layout: self.layout });
        Some(Origin {
            deployment: Some(names.deployment?.into_owned()),
            template: names.template.map(Cow::into_owned),
            container: names.container.map(Cow::into_owned),
            ..Origin::default()
        })
    }

    /// Fills `envelope` and `hidden`. Returns whether fields were dropped to leave room for the line.
    fn render_fields(&mut self, mut fields: Fields<'_>, level: Option<Level>) -> bool {
        let mut hidden = Fields::default();
        // An event's id would be taken for a request's.
        for key in ["_id", "id"] {
            if let Some(id) = fields.member(key).and_then(to_id) {
                hidden.insert(key, Value::String(id));
                fields.take_member(key);
            }
        }
        fields.take_member("_id");

        if let Some(original) = fields.member(EXPORT_MEMBERS) {
            hidden.insert(EXPORT_MEMBERS, original.clone());
            omit_unchanged(&mut fields);
        }
        if let Some(level) = level {
            if let Some(own) = fields.take_member("level") {
                hidden.insert("level", own);
            }
            fields.insert("level", Value::text(level.as_str()));
        }

        render_limited(hidden, &mut self.hidden) | render_limited(fields, &mut self.envelope)
    }

    fn read_time(&mut self, value: &Value<'_>) -> Option<Nanos> {
        let text = match value {
            Value::Number(digits) if digits.contains(['e', 'E']) => {
                value.as_number::<f64>()?.to_string().into()
            }
            // A spreadsheet's `1.77311E+12` has lost its digits.
            _ => to_text(value).filter(|text| !text.contains("E+"))?,
        };
        let kibana = || chrono::NaiveDateTime::parse_from_str(&text, "%b %d, %Y @ %H:%M:%S%.f").ok();
        let found = timestamp::parse_time(text.as_bytes())
            .or_else(|| timestamp::parse_epoch_text(text.as_bytes()))
            .or_else(|| timestamp::parse_time(kibana()?.to_string().as_bytes()))
            .or_else(|| timestamp::parse_time(format!("{text}:00").as_bytes()))
            .filter(|found| !matches!(found, LineTime::OfDay(_) | LineTime::NoYear { .. }))?;
        resolve(found, NO_TIME, time::process_start(), self.zone, &mut self.zone_state).0
    }

    /// Takes the time, and the service's other spellings of it.
    fn take_time(&mut self, parts: &mut Parts<'_, '_>) -> Option<Nanos> {
        if let Some(Value::String(date)) = parts.fields.member("date")
            && let Some(Value::String(time)) = parts.fields.member("time")
            && !date.contains(':')
            && time.find(':').is_some_and(|colon| colon <= 2)
        {
            parts.fields.insert("time", Value::text(format!("{} {time}", date.trim())));
            parts.fields.take_member("date");
        }

        let time = parts.take(Part::Time, |value| self.read_time(value))?;
        for key in ["date", "time"] {
            let other = parts.fields.member(key).and_then(|value| self.read_time(value));
            if other.is_some_and(|other| other.abs_diff(time) < 1_000_000) {
                parts.fields.take_member(key);
            }
        }
        Some(time)
    }

    fn take_origin<'a>(&mut self, parts: &mut Parts<'a, '_>) -> OriginNames<'a> {
        let pod = parts.find(Part::Pod, to_text).map(|(_, name)| name);
        let mut container = parts.find(Part::Container, to_text).map(|(_, name)| name);
        let (key, mut deployment) =
            parts.find(Part::Server, |value| self.server_in(&to_text(value)?)).unzip();
        let is_exact = key == Some("deployment") || parts.has(Part::Id, to_id);
        parts
            .fields
            .retain(|key, value| !(matches!(key, "deployment" | "container") && value.as_str().is_some()));

        if let Some(pod) = pod.filter(|_| !is_exact) {
            // Many workloads call their container `app`.
            container = Some([&pod, "/", deployment.as_deref().unwrap_or_default()].concat().into());
            let owner = narrow(&pod, |pod| Some(owner_of_pod(pod)));
            deployment = deployment.filter(|_| owner == Some(pod)).or(owner);
        }

        let stated = is_exact.then(|| parts.take(Part::Template, to_text)).flatten();
        let template = stated
            .or_else(|| narrow(deployment.as_ref()?, |name| template_of(name).or(service_of_task(name))));
        OriginNames { deployment, template, container }
    }

    fn server_in<'a>(&mut self, name: &Cow<'a, str>) -> Option<Cow<'a, str>> {
        let range = self.servers.get(&**name).cloned().unwrap_or_else(|| {
            let found = find_server(name);
            if self.servers.len() == MAX_CACHED_NAMES {
                self.servers.clear();
            }
            if name.len() <= MAX_CACHED_NAME_LEN {
                self.servers.insert(name.to_string(), found.clone());
            }
            found
        })?;
        narrow(name, |name| name.get(range.clone()))
    }
}

fn as_bytes<'t>(text: &'t Option<Cow<'_, str>>) -> &'t [u8] {
    text.as_deref().unwrap_or_default().as_bytes()
}

/// Replaces `out` by the fields, or by nothing if there are none. Returns whether the longest ones did not fit.
fn render_limited(mut fields: Fields<'_>, out: &mut Vec<u8>) -> bool {
    out.clear();
    if !fields.is_empty() {
        fields.write(out);
    }
    if out.len() <= MAX_FIELD_BYTES {
        return false;
    }

    let sizes =
        fields.iter().map(|(key, value)| Value::text(key).to_string().len() + value.to_string().len() + 2);
    let mut by_size = Vec::from_iter(sizes.zip(fields.iter()));
    by_size.sort_by_key(|(size, _)| *size);
    let mut total = 1;
    by_size.retain(|(size, _)| {
        total += size;
        total <= MAX_FIELD_BYTES
    });
    fields = by_size.into_iter().map(|(_, (key, value))| (key.to_owned(), value.clone())).collect();
    render_limited(fields, out);
    true
}

/// Takes the line out of the record and any shipper's record in it.
fn take_line<'a>(parts: &mut Parts<'a, '_>) -> Option<Line<'a>> {
    let (text, is_object) = take_line_text(parts)?;
    let (line, keys) = Line::new(text, parts);
    match as_wrapper(&line.text, keys, is_object) {
        Some(members) => parts.fields.merge(members.into_owned()),
        None => return Some(line),
    }

    let (text, _) = take_line_text(parts)?;
    Some(Line::new(text, parts).0)
}

/// Also returns whether the field was an object.
fn take_line_text<'a>(parts: &mut Parts<'a, '_>) -> Option<(Cow<'a, str>, bool)> {
    // The `log` of the Elastic Common Schema is metadata.
    let lines = parts
        .candidates(Part::Line)
        .filter(|(name, value)| value.as_str().is_some() || value.as_object().is_some() && *name != "log");
    let (name, _) = lines.min_by_key(|(_, value)| value.is_empty())?;
    Some(match parts.fields.take(name)? {
        Value::String(Cow::Borrowed(text)) => (text.trim_end_matches(['\r', '\n']).into(), false),
        Value::String(Cow::Owned(mut text)) => {
            text.truncate(text.trim_end_matches(['\r', '\n']).len());
            (text.into(), false)
        }
        object => (object.to_string().into(), true),
    })
}

impl<'a> Line<'a> {
    /// Also returns the initials of the line's keys.
    fn new(text: Cow<'a, str>, record: &Parts<'_, '_>) -> (Line<'a>, Initials) {
        let mut keys = Initials::default();
        let mut copied = Vec::new();
        if text.starts_with('{') {
            let end = json::members(text.as_bytes(), |member| {
                let key = &text[member.key.0..member.key.1];
                keys.add(Initials::of(key));
                let is_copy = |own: &Value<'_>| {
                    !record.layout.is_inferred
                        || Value::parse(&text[member.value.0..member.value.1])
                            .is_some_and(|value| to_text(&value) == to_text(own))
                };
                if record.fields.member(key).is_some_and(is_copy) {
                    copied.push(key.to_owned());
                }
            });
            copied.retain(|_| end == Some(text.trim_ascii_end().len()));
            copied.sort_unstable();
        }
        (Line { text, copied }, keys)
    }
}

/// The members of a line that is a log shipper's record.
fn as_wrapper(line: &str, keys: Initials, is_object: bool) -> Option<Fields<'_>> {
    let is_known =
        |has: &dyn Fn(&str) -> bool| CATALOG.wrappers.iter().any(|names| names.iter().all(|name| has(name)));
    if !line.starts_with('{') || !is_object && !is_known(&|name| keys.meets(Initials::of(name))) {
        return None;
    }

    let members = Fields::parse(line)?;
    let is_wrapper = is_known(&|name| members.get(name).is_some()) || is_object && members.len() == 1;
    (is_wrapper && !is_whole_export_line(line.as_bytes())).then_some(members)
}

fn take_level(parts: &mut Parts<'_, '_>) -> Option<Level> {
    let severity =
        parts.take(Part::Severity, |value| Level::ALL.get(value.as_number::<usize>()?.checked_sub(1)? / 4));
    let level = parts.take(Part::Level, |value| match value.as_number() {
        Some(number @ 10..=60) => Level::from_pino(number),
        _ => Level::parse(value.as_str()?.trim().as_bytes()),
    });
    severity.copied().or(level)
}

/// Whether one of mcpp's sinks has stored a record that has no line.
fn is_own_event(parts: &Parts<'_, '_>) -> bool {
    parts.has(Part::Id, to_id) && parts.fields.get("mcp").is_some()
        || has_counts(parts)
        || parts.fields.get("mcp.kind").is_some()
}

fn has_counts(parts: &Parts<'_, '_>) -> bool {
    parts.has(Part::Call, to_true)
        || parts.has(Part::Id, to_id)
            && (parts.has(Part::Error, to_class)
                || parts.has(Part::Milliseconds, to_number)
                || parts.has(Part::Nanoseconds, to_number) && parts.has(Part::Tool, to_text))
}

/// `has_other_parts` is whether the record had a server or a level.
fn find_provenance(parts: &Parts<'_, '_>, has_other_parts: bool) -> Provenance {
    // In Filebeat's place, mcpp writes a version that starts with 0.
    let is_from_beat =
        parts.fields.get("agent.version").and_then(to_text).is_some_and(|version| !version.starts_with("0."));
    if parts
        .find(Part::Kind, to_text)
        .is_some_and(|(_, kind)| kind.starts_with("container_") || kind == "gap")
    {
        Provenance::OwnEvent
    } else if parts.has(Part::Id, to_id) {
        Provenance::OwnId
    } else if is_from_beat || parts.fields.is_empty() && !has_other_parts {
        Provenance::Foreign
    } else {
        Provenance::Unknown
    }
}

fn find_server(name: &str) -> Option<Range<usize>> {
    match CATALOG.names.iter().find_map(|pattern| pattern.get().captures(name)) {
        Some(found) => Some(found.get(1)?.range()),
        None => Some(0..name.len()),
    }
}

/// The server in a service's name for a log; `None` if that is only an id.
pub(crate) fn server_name(name: String) -> Option<String> {
    Some(name[find_server(&name)?].to_owned())
}
