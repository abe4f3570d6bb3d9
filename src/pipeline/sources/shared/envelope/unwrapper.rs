//! Applies a layout to one row: finds its line, its origin and its stream, and leaves the other fields.
//!
//! The caller reads the time with [`Parts::take`], because that needs the zone and the dates of its log.

use std::borrow::Cow;
use std::ops::Range;

use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::catalog::CATALOG;
use super::fields::{Fields, Initials, Value};
use super::layout::Part;
use super::parts::{Parts, narrow, to_id, to_text};
use crate::base::event::{Level, OutputStream, template_of};
use crate::base::lexer::export_line::is_whole_export_line;
use crate::base::lexer::json;
use crate::pipeline::sources::shared::decode::{owner_of_pod, service_of_task};

/// Limits on the names of logs whose servers are remembered.
const MAX_CACHED_NAMES: usize = 4096;
const MAX_CACHED_NAME_LEN: usize = 512;

/// The parts of a row.
pub(crate) struct Unwrapped<'a> {
    /// Without its line end.
    pub line: Option<Cow<'a, str>>,
    pub origin: OriginNames<'a>,
    pub stream: OutputStream,
    /// The level, if it is a usual word or number.
    pub level: Option<Level>,
    /// A hash of the fields that tell the writers of one server apart.
    pub writer: u64,
    /// The keys that a JSON line has in common with its row, in order. A shipper has copied these members.
    pub copied: Vec<String>,
}

/// The names of a row's origin.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct OriginNames<'a> {
    pub deployment: Option<Cow<'a, str>>,
    pub template: Option<Cow<'a, str>>,
    pub container: Option<Cow<'a, str>>,
}

struct Line<'a> {
    text: Cow<'a, str>,
    /// See [`Unwrapped::copied`].
    copied: Vec<String>,
}

/// Unwraps the rows of any layout.
#[derive(Default)]
pub(crate) struct Unwrapper {
    /// The results of [`find_server`].
    servers: FxHashMap<String, Option<Range<usize>>>,
}

impl Unwrapper {
    /// Takes the parts out of a row.
    pub fn unwrap<'a>(&mut self, parts: &mut Parts<'a, '_>) -> Unwrapped<'a> {
        let writers = parts.candidates(Part::Writer).filter_map(|(_, value)| value.as_str());
        let mut writer = writers.fold(0, |sum, text| xxh3_64_with_seed(text.as_bytes(), sum));

        let (line, copied) = take_innermost_line(parts).map(|line| (line.text, line.copied)).unzip();
        // A line of mcpp's export has all its fields itself.
        if !parts.layout.is_exact() && line.as_ref().is_some_and(|line| is_whole_export_line(line.as_bytes()))
        {
            parts.fields = Fields::default();
        }

        // A stream or an instance that names no server still has lines of its own.
        let origin = self.take_origin(parts);
        if let (None, Some(container)) = (&origin.deployment, &origin.container) {
            writer = xxh3_64_with_seed(container.as_bytes(), writer);
        }

        Unwrapped {
            line,
            origin,
            stream: parts.take(Part::Stream, to_stream).unwrap_or_default(),
            level: take_level(parts),
            writer,
            copied: copied.unwrap_or_default(),
        }
    }

    fn take_origin<'a>(&mut self, parts: &mut Parts<'a, '_>) -> OriginNames<'a> {
        let pod = parts.find(Part::Pod, to_text).map(|(_, name)| name);
        let mut container = parts.find(Part::Container, to_text).map(|(_, name)| name);
        let (key, mut deployment) =
            parts.find(Part::Server, |value| self.server_in(&to_text(value)?)).unzip();
        let is_stated = key == Some("deployment") || parts.has(Part::Id, to_id);
        if !parts.layout.is_exact() {
            parts.fields.retain(|key, value| {
                !(matches!(key, "deployment" | "container") && value.as_str().is_some())
            });
        }

        if let Some(pod) = pod.filter(|_| !is_stated) {
            // Many workloads call their container `app`.
            container = Some([&pod, "/", deployment.as_deref().unwrap_or_default()].concat().into());
            let has_owner = owner_of_pod(&pod) != pod;
            if has_owner || deployment.is_none() {
                deployment = narrow(&pod, |pod| Some(owner_of_pod(pod)));
            }
        }

        let may_be_task = !parts.layout.is_exact();
        let stated = is_stated.then(|| parts.take(Part::Template, to_text)).flatten();
        let template = stated.or_else(|| {
            narrow(deployment.as_ref()?, |name| {
                template_of(name).or_else(|| service_of_task(name).filter(|_| may_be_task))
            })
        });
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

/// Takes only the line out of a row.
pub(crate) fn take_line<'a>(parts: &mut Parts<'a, '_>) -> Option<Cow<'a, str>> {
    Some(take_innermost_line(parts)?.text)
}

/// The members of a shipper's record that stands in place of the line become fields of the row.
fn take_innermost_line<'a>(parts: &mut Parts<'a, '_>) -> Option<Line<'a>> {
    let Some((text, is_object)) = take_line_text(parts) else {
        return has_omitted_line(parts).then(|| Line { text: "".into(), copied: Vec::new() });
    };
    if parts.layout.is_exact() {
        return Some(Line { text, copied: Vec::new() });
    }

    let (line, keys) = Line::new(text, parts);
    match as_wrapper(&line.text, keys, is_object) {
        Some(members) => parts.fields.merge(members.into_owned()),
        None => return Some(line),
    }
    let (text, _) = take_line_text(parts)?;
    Some(Line::new(text, parts).0)
}

/// Whether a row has no line because that was empty.
fn has_omitted_line(parts: &Parts<'_, '_>) -> bool {
    let others = &parts.layout.blank_without;
    let is_other = |key: &str| others.iter().any(|other| key.starts_with(other.as_str()));
    !others.is_empty() && !parts.fields.iter().any(|(key, value)| is_other(key) && !value.is_empty())
}

/// Also returns whether the field was an object.
fn take_line_text<'a>(parts: &mut Parts<'a, '_>) -> Option<(Cow<'a, str>, bool)> {
    // The `log` of the Elastic Common Schema is metadata.
    let lines = parts
        .candidates(Part::Line)
        .filter(|(name, value)| value.as_str().is_some() || value.as_object().is_some() && *name != "log");
    let (name, _) = lines.min_by_key(|(_, value)| value.is_empty())?;

    let is_exact = parts.layout.is_exact();
    let value = if is_exact { parts.fields.take_member(name)? } else { parts.fields.take(name)? };
    let Value::String(mut text) = value else { return Some((value.to_string().into(), true)) };

    let length =
        if is_exact { without_line_end(&text).len() } else { text.trim_end_matches(['\r', '\n']).len() };
    match &mut text {
        Cow::Borrowed(text) => *text = &text[..length],
        Cow::Owned(text) => text.truncate(length),
    }
    Some((text, false))
}

fn without_line_end(text: &str) -> &str {
    let text = text.strip_suffix('\n').unwrap_or(text);
    text.strip_suffix('\r').unwrap_or(text)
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

fn to_stream(value: &Value<'_>) -> Option<OutputStream> {
    match value.as_str()?.trim() {
        "stdout" => Some(OutputStream::Stdout),
        "stderr" => Some(OutputStream::Stderr),
        _ => None,
    }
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

/// The server in a service's name for a log; `None` if that is only an id.
fn find_server(name: &str) -> Option<Range<usize>> {
    match CATALOG.names.iter().find_map(|pattern| pattern.get().captures(name)) {
        Some(found) => Some(found.get(1)?.range()),
        None => Some(0..name.len()),
    }
}
