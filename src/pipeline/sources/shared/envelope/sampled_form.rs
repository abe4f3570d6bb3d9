//! The form that a [decision](super::precedence) has found for the rows of one origin, and its use on a row. A checkpoint saves it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use super::catalog::{CATALOG, Form};
use super::fields::{Fields, Value};
use super::layout::{EnvelopeLayout, Part};
use super::parts::{Parts, to_id};
use super::place::LinePlace;
use super::prefix;
use super::service_prefix::ServicePrefix;
use super::text_fields::{self, TextFields, is_applications_record};
use super::unwrapper::{OriginNames, Unwrapped, Unwrapper};
use crate::base::event::envelope::EnvelopeFields;
use crate::base::event::envelope_marks::LevelClaim;
use crate::base::event::{Level, OutputStream};
use crate::base::lexer::export_line::is_whole_export_line;
use crate::pipeline::grammar::formats::{self, LineTime, ParsedLine};

/// How the rows of one origin are framed, and which of their fields the sample or the user has chosen. The catalog's names apply
/// after those.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SampledForm {
    /// Either fields, of which a row has one, or one other place. Empty if the catalog knows it.
    pub lines: Vec<LinePlace>,
    /// The fields as the user has named them.
    pub named: EnvelopeFields,
    /// The field with the message, for rows that have no line inside and no message under a usual name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    pub time: Option<String>,
    pub level: Option<String>,
    pub server: Option<String>,
    pub stream: Option<String>,
    /// The [key](Form::key) of the catalog's form that the rows have.
    pub listed: Option<String>,
    /// The levels that envelopes have whatever their lines say, because they stand for the stream.
    pub stream_levels: BTreeSet<Level>,
    /// The [shapes](prefix::guess) of the prefixes that are cut off any line.
    pub prefixes: BTreeSet<Vec<u8>>,
    /// The fields that tell the writers apart, such as a host or a file. Only the lines of one writer are joined.
    pub writer: Vec<String>,
    /// The servers whose rows in the sample have the counts of mcpp's sinks.
    pub counted: BTreeSet<String>,
    /// Set if the lines are envelopes too, as when one shipper has read another's file.
    pub inner: Option<Box<SampledForm>>,
    pub description: String,
    #[serde(skip)]
    pub resolved: OnceLock<Resolved>,
}

/// What follows from a [`SampledForm`], and so is not saved.
#[derive(Clone, Debug)]
pub(crate) struct Resolved {
    layout: EnvelopeLayout,
    listed: Option<&'static Form>,
}

/// A row whose parts are taken out.
pub(crate) struct OpenedRow<'a> {
    /// It always has a line: a row without one is its own.
    pub found: Unwrapped<'a>,
    pub time: Option<LineTime>,
    /// The text before the line, if only a guess has told it from the line.
    pub prefix: String,
    /// The other fields.
    pub parts: Parts<'a, 'a>,
}

impl SampledForm {
    /// Unwraps a row and the envelopes within it. Returns `None` for a row of another form.
    pub fn open<'a>(&'a self, row: &'a str, unwrapper: &mut Unwrapper) -> Option<OpenedRow<'a>> {
        if is_whole_export_line(row.as_bytes()) {
            return None;
        }
        let TextFields { fields, time } = self.frame(row)?;
        let mut parts = Parts::open(fields, self.layout());
        let time = parts.take_time().or(time);
        let mut found = unwrapper.unwrap(&mut parts, row);
        parts.fields.retain(|key, value| {
            found.copied.binary_search_by(|other| other.as_str().cmp(key)).is_err() && !value.is_empty()
        });

        if self.is_own_line() {
            found.line = Some(row.into());
            found.written_level = None;
            parts.fields = Fields::default();
            if self.server.is_none() {
                found.origin = OriginNames::default();
            }
        }
        if self.listed_form().is_some_and(|form| form.table) {
            parts.fields.values_mut().for_each(open_object);
        }
        if found.line.is_none() {
            let own = if parts.is_own_event() { String::new() } else { take_as_json(&mut parts.fields) };
            found.line = Some(own.into());
        }

        let mut opened = OpenedRow { found, time, parts, prefix: String::new() };
        if self.has_prefix() {
            let prefix = row.trim_end_matches(['\r', '\n']).strip_suffix(opened.line());
            opened.prefix = prefix.unwrap_or_default().to_owned();
        }
        if let Some(inner) = &self.inner {
            let line = opened.line().to_owned();
            if let Some(inner) = inner.open(&line, unwrapper) {
                opened.adopt(inner);
            }
        }
        Some(opened)
    }

    /// Whether a row has a value under a name, in its text or once its service's structure is removed.
    pub fn has_field(&self, row: &str, name: &str) -> bool {
        let Some(TextFields { fields, .. }) = self.frame(row) else { return false };
        let is_table = self.listed_form().is_some_and(|form| form.table);
        let name = if is_table { CATALOG.column_name(name) } else { name.to_owned() };
        fields.get(&name).is_some() || Parts::open(fields, self.layout()).fields.get(&name).is_some()
    }

    /// The catalog's form that the rows have.
    pub fn listed_form(&self) -> Option<&'static Form> {
        self.resolved().listed
    }

    /// The names of all parts.
    pub fn layout(&self) -> &EnvelopeLayout {
        &self.resolved().layout
    }

    /// Says what the rows are, and what was decided for them.
    pub fn describe(&self) -> String {
        self.listed_form().map_or_else(|| self.description.clone(), |form| form.describe(&self.description))
    }

    /// Whether a row has no line inside.
    pub fn is_own_line(&self) -> bool {
        self.lines == [LinePlace::Whole]
    }

    /// Whether the line follows a prefix that the server itself may have written.
    pub fn has_prefix(&self) -> bool {
        matches!(self.lines[..], [LinePlace::Rest {} | LinePlace::AfterService])
    }

    /// Whether the records are those of an ordinary log, which only get their time or message from a field.
    pub fn needs_no_opening(&self) -> bool {
        self.is_own_line() && self.level.is_none() && self.server.is_none()
    }

    /// How an envelope's level ranks against that of its line.
    pub fn claim_of(&self, level: Level) -> LevelClaim {
        if self.named.level.is_some() {
            LevelClaim::Named
        } else if level >= Level::Warn && !self.is_own_line() && !self.stream_levels.contains(&level) {
            LevelClaim::Serious
        } else {
            LevelClaim::Fallback
        }
    }

    fn frame<'a>(&self, row: &'a str) -> Option<TextFields<'a>> {
        if let Some(form) = self.listed_form() {
            return Some(TextFields { fields: text_fields::of_form(row, form)?, time: None });
        }

        let (mut framed, start) = match self.lines.first()? {
            LinePlace::Whole | LinePlace::AfterHeader => return text_fields::of_record(row),
            LinePlace::Field(_) => {
                let record = text_fields::of_record(row)?;
                let is_spared = self.named.line.is_none() && is_applications_record(&record.fields);
                return (!is_spared).then_some(record);
            }
            LinePlace::AfterService => {
                let prefix = ServicePrefix::parse(row.as_bytes())?;
                let pod = prefix.pod.map_or(Value::Null, Value::text);
                let mut fields = Fields::from_iter([(SERVICE, Value::text(prefix.container)), (POD, pod)]);
                let mut parsed = ParsedLine::default();
                formats::parse_line(row.as_bytes(), &mut parsed);
                fields.merge(text_fields::parsed_values(row, &parsed, prefix.len));
                (TextFields { fields, time: None }, prefix.len)
            }
            LinePlace::Rest {} => prefix::cut(row, &self.prefixes)?,
        };
        framed.fields.insert(REST, Value::text(row.get(start..)?));
        Some(framed)
    }

    fn resolved(&self) -> &Resolved {
        self.resolved.get_or_init(|| {
            let listed = self.listed.as_deref().and_then(|key| CATALOG.form(key));
            let mut layout = listed.unwrap_or(&CATALOG.unlisted).layout.clone();
            let lines = self.lines.iter().map(|place| match place {
                LinePlace::Field(name) => name.clone(),
                _ => REST.to_owned(),
            });
            layout.prefer(Part::Line, lines);
            if self.named.level.is_none() {
                layout.fall_back(Part::Level, self.level.clone());
            } else {
                layout.prefer(Part::Level, self.level.clone());
            }
            layout.prefer(Part::Time, self.time.clone());
            layout.prefer(Part::Server, self.server.clone());
            layout.prefer(Part::Stream, self.stream.clone());
            layout.prefer(Part::Writer, self.writer.clone());
            Resolved { layout, listed }
        })
    }
}

/// The names that the parts of a row with a prefix get.
const REST: &str = "line";
const SERVICE: &str = "container";
const POD: &str = "pod";

impl OpenedRow<'_> {
    pub fn line(&self) -> &str {
        self.found.line.as_deref().unwrap_or_default()
    }

    /// Whether the line is JSON or logfmt, and has a field. A shipper may have copied that.
    pub fn line_has(&self, name: &str) -> bool {
        text_fields::text_of(self.line().as_bytes(), name).is_some()
    }

    /// Takes over the parts of the envelope that was the line. Its time and level are nearer to the server, and count first.
    fn adopt(&mut self, inner: OpenedRow<'_>) {
        let OpenedRow { found, time, parts, prefix } = inner;
        self.prefix += &prefix;
        self.time = time.or(self.time);
        self.found.line = found.line.map(|line| Cow::Owned(line.into_owned()));
        self.found.writer ^= found.writer.rotate_left(1);
        if found.level > self.found.level || self.found.level < Some(Level::Warn) && found.level.is_some() {
            self.found.level = found.level;
            self.found.written_level = found.written_level.map(Value::into_owned);
        }
        if self.found.stream == OutputStream::None {
            self.found.stream = found.stream;
        }
        if self.found.origin.deployment.is_none() {
            self.found.origin = found.origin.into_owned();
        }
        add_inner_fields(&mut self.parts.fields, &parts.fields);
    }

    /// Adds the members that a protocol's message had beside this row. They are a JSON object, or nothing.
    pub fn add_outer_fields(&mut self, members: &str) {
        if let Some(mut outer) = Fields::parse(members).map(Fields::into_owned) {
            add_inner_fields(&mut outer, &self.parts.fields);
            self.parts.fields = outer;
        }
    }

    /// The level and the other fields as a JSON object, or nothing if there are none.
    pub fn into_envelope(self) -> String {
        let OpenedRow { found, parts: Parts { mut fields, layout }, .. } = self;
        // `extract` would take the id of a service's row for that of a request.
        if !layout.is_inferred {
            fields.retain(|key, value| key != "_id" && (key != "id" || to_id(value).is_none()));
        }
        if let Some(level) = found.written_level {
            let other = fields.take_member("level");
            fields.merge(other.map(|other| ("log_level", other)).into_iter().collect());
            fields.insert("level", level);
        }
        if fields.is_empty() { String::new() } else { take_as_json(&mut fields) }
    }
}

/// Gives an envelope the fields of the one within it. A name that it uses for another value gets the prefix `log_`.
fn add_inner_fields(outer: &mut Fields<'_>, inner: &Fields<'_>) {
    let mut gained = Vec::new();
    for (key, value) in inner.iter() {
        let is_taken = outer.member(key).is_some_and(|own| own != value);
        gained
            .push((if is_taken { format!("log_{key}") } else { key.to_owned() }, value.clone().into_owned()));
    }
    outer.merge(gained.into_iter().collect());
}

fn take_as_json(fields: &mut Fields<'_>) -> String {
    let mut json = Vec::with_capacity(256);
    std::mem::take(fields).write(&mut json);
    String::from_utf8(json).expect("JSON is UTF-8")
}

/// Replaces a cell that holds a JSON object by that object.
fn open_object(cell: &mut Value<'_>) {
    let text = cell.as_str().filter(|text| text.starts_with('{'));
    if let Some(members) = text.and_then(Fields::parse).map(Fields::into_owned) {
        *cell = Value::Object(members);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_keeps_its_indentation_and_loses_its_line_end() {
        let field = |name: &str| LinePlace::Field(name.to_owned());
        for (place, record, line) in [
            (field("a.b.c"), r#"{"a":{"x":1},"a.b":{"c":"  at f()\r\n"}}"#, Some("  at f()")),
            (field("a"), r#"{"a":"C:\\n"}"#, Some(r"C:\n")),
            (field("a"), r#"{"a":"x"}{"a":"y"}"#, None),
            (field("text"), r#"host=h text="say \"a\"""#, Some(r#"say "a""#)),
            (LinePlace::Rest {}, "web-1 h   at f()", Some("  at f()")),
            (LinePlace::Rest {}, "web-12 h", Some("")),
            (LinePlace::Rest {}, "any other words", None),
            (LinePlace::Rest {}, "db | 2026-03-10 03:00:00 INFO up", Some("2026-03-10 03:00:00 INFO up")),
        ] {
            let prefixes = BTreeSet::from([b"web-0 h ".to_vec()]);
            let form = SampledForm { lines: vec![place], prefixes, ..SampledForm::default() };
            let opened = form.open(record, &mut Unwrapper::default());
            assert_eq!(opened.as_ref().map(OpenedRow::line), line, "{record}");
        }
    }
}
