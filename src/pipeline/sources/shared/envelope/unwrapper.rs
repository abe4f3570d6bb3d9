//! Applies a layout to one row: finds its line, its origin and its stream, and leaves the other fields.
//!
//! The caller reads the time with [`Parts::take_time`].

use std::borrow::Cow;
use std::ops::Range;

use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::catalog::CATALOG;
use super::fields::{Fields, Initials, Value};
use super::layout::Part;
use super::parts::{Parts, is_same_value, narrow, to_id, to_stream, to_text};
use crate::base::event::{Level, OutputStream, template_of};
use crate::base::lexer::export_line::is_whole_export_line;
use crate::base::lexer::json;
use crate::pipeline::grammar::key_aliases::KeyRole;
use crate::pipeline::grammar::level_scale::{LevelScale, level_word};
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
    pub level: Option<Level>,
    /// The row's word for it.
    pub written_level: Option<Value<'a>>,
    /// A hash of the fields that tell the writers of one server apart.
    pub writer: u64,
    /// The keys of the members that a JSON line has in common with its row, in order. A shipper has copied these members.
    pub copied: Vec<String>,
}

/// The names of a row's origin.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct OriginNames<'a> {
    pub deployment: Option<Cow<'a, str>>,
    pub template: Option<Cow<'a, str>>,
    pub container: Option<Cow<'a, str>>,
}

impl OriginNames<'_> {
    pub fn into_owned(self) -> OriginNames<'static> {
        let [deployment, template, container] =
            [self.deployment, self.template, self.container].map(|name| Some(name?.into_owned().into()));
        OriginNames { deployment, template, container }
    }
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
    /// The scale of the rows' levels.
    pub scale: LevelScale,
}

impl Unwrapper {
    /// Takes the parts out of a row, whose text is `row`.
    pub fn unwrap<'a>(&mut self, parts: &mut Parts<'a, '_>, row: &str) -> Unwrapped<'a> {
        let writers = parts.candidates(Part::Writer).filter_map(|(_, value)| value.as_str());
        let mut writer = writers.fold(0, |sum, text| xxh3_64_with_seed(text.as_bytes(), sum));

        let (line, copied) = take_innermost_line(parts).map(|line| (line.text, line.copied)).unzip();
        // A line of mcpp's export has all its fields itself.
        if line.as_ref().is_some_and(|line| is_whole_export_line(line.as_bytes())) {
            parts.fields = Fields::default();
        }

        // A stream or an instance that names no server still has lines of its own.
        let origin = self.take_origin(parts);
        if let (None, Some(container)) = (&origin.deployment, &origin.container) {
            writer = xxh3_64_with_seed(container.as_bytes(), writer);
        }

        let (level, written_level) = self.take_level(parts, row.as_bytes()).unzip();
        Unwrapped {
            line,
            origin,
            stream: parts.take(Part::Stream, to_stream).unwrap_or_default(),
            level,
            written_level,
            writer,
            copied: copied.unwrap_or_default(),
        }
    }

    fn take_level<'a>(&mut self, parts: &mut Parts<'a, '_>, row: &[u8]) -> Option<(Level, Value<'a>)> {
        let scale = self.scale;
        let read = |key: &str, value: &Value<'a>| {
            let word = to_text(value)?;
            Some((level_word(word.as_bytes(), key.as_bytes(), row, scale)?, word))
        };
        let rank = |role| if let KeyRole::Level(rank) = role { Some(rank) } else { None };
        let severity = parts
            .take(Part::Severity, |value| Level::ALL.get(value.as_number::<usize>()?.checked_sub(1)? / 4));
        let found =
            parts.take(Part::Level, |value| read("level", value)).or_else(|| parts.take_alias(rank, read));
        let (level, word) = found.unzip();
        if row.starts_with(b"{") {
            self.scale = scale.after(word.as_deref().unwrap_or_default().as_bytes(), row);
        }

        let level = severity.copied().or(level)?;
        let word = word.filter(|word| Level::parse(word.as_bytes()) == Some(level));
        Some((level, Value::String(word.unwrap_or(level.as_str().into()))))
    }

    fn take_origin<'a>(&mut self, parts: &mut Parts<'a, '_>) -> OriginNames<'a> {
        let pod = parts.find(Part::Pod, to_text).map(|(_, name)| name);
        let mut container = parts.find(Part::Container, to_text).map(|(_, name)| name);
        let (key, mut deployment) =
            parts.find(Part::Server, |value| self.server_in(&to_text(value)?)).unzip();
        let is_stated = key == Some("deployment") || parts.has(Part::Id, to_id);
        parts
            .fields
            .retain(|key, value| !(matches!(key, "deployment" | "container") && value.as_str().is_some()));

        if let Some(pod) = pod.filter(|_| !is_stated) {
            // Many workloads call their container `app`.
            container = Some([&pod, "/", deployment.as_deref().unwrap_or_default()].concat().into());
            let has_owner = owner_of_pod(&pod) != pod;
            if has_owner || deployment.is_none() {
                deployment = narrow(&pod, |pod| Some(owner_of_pod(pod)));
            }
        }

        let stated = is_stated.then(|| parts.take(Part::Template, to_text)).flatten();
        let template = stated.or_else(|| {
            narrow(deployment.as_ref()?, |name| template_of(name).or_else(|| service_of_task(name)))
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

/// The members of a shipper's record that stands in place of the line become fields of the row.
fn take_innermost_line<'a>(parts: &mut Parts<'a, '_>) -> Option<Line<'a>> {
    let Some((text, is_object)) = take_line_text(parts) else {
        return has_omitted_line(parts).then(|| Line { text: "".into(), copied: Vec::new() });
    };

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

    let value = parts.fields.take(name)?;
    let Value::String(mut text) = value else { return Some((value.to_string().into(), true)) };

    let length = text.trim_end_matches(['\r', '\n']).len();
    match &mut text {
        Cow::Borrowed(text) => *text = &text[..length],
        Cow::Owned(text) => text.truncate(length),
    }
    Some((text, false))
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
                    Value::parse(&text[member.value.0..member.value.1])
                        .is_some_and(|value| is_same_value(&value, own))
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

/// The server in a service's name for a log; `None` if that is only an id.
fn find_server(name: &str) -> Option<Range<usize>> {
    match CATALOG.names.iter().find_map(|pattern| pattern.get().captures(name)) {
        Some(found) => Some(found.get(1)?.range()),
        None => Some(0..name.len()),
    }
}
