//! The form that a sample has shown for the rows of one origin. A checkpoint saves it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use super::catalog::{CATALOG, Form};
use super::fields::{Fields, Value};
use super::layout::{EnvelopeLayout, NamesByPart, Part};
use super::parts::Parts;
use super::place::{FoundLine, LinePlace, is_structured, prefix_shape, select};
use super::service_prefix::ServicePrefix;
use super::signs::Signs;
use super::text_header;
use super::unwrapper::{Unwrapped, Unwrapper, take_line};
use crate::base::event::envelope::EnvelopeFields;
use crate::base::event::{Level, OutputStream};
use crate::pipeline::grammar::formats::own_level;

/// The names that the parts of a row with a prefix get. No key of a record starts so.
const REST: &str = "\0rest";
const SERVICE: &str = "\0service";
const POD: &str = "\0pod";

/// How the rows of one origin are framed, and which of their fields the sample or the user has chosen.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SampledForm {
    /// Either fields, of which a row has one, or one other place.
    pub lines: Vec<LinePlace>,
    /// The fields that the user has named.
    pub named: EnvelopeFields,
    /// These two replace the time and the level that `parse` finds in an envelope.
    pub time: Option<String>,
    pub level: Option<String>,
    pub server: Option<String>,
    pub container: Option<String>,
    pub stream: Option<String>,
    /// The [key](Form::key) of the catalog's form that the rows have.
    pub listed: Option<String>,
    /// The levels that envelopes have whatever their lines say, because they stand for the stream.
    pub stream_levels: BTreeSet<Level>,
    /// The prefixes of the sample's lines, without their digits.
    pub prefixes: BTreeSet<Vec<u8>>,
    /// The fields that tell the writers apart, such as a host or a file. Only the lines of one writer are joined.
    pub writer: Vec<String>,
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
    /// The layout's names that are fields of the row.
    selected: Vec<String>,
    listed: Option<&'static Form>,
}

impl SampledForm {
    /// Unwraps a row. If the catalog lists it, it gets the origin, stream and level that it has in an export, where a shipper's
    /// record in place of the line may name them.
    pub fn unwrap<'a>(&'a self, row: &'a str, unwrapper: &mut Unwrapper) -> Option<Unwrapped<'a>> {
        let mut found = unwrapper.unwrap(&mut self.frame(row)?);
        // Each stream is a writer, even if the sample had only one.
        found.writer ^= found.stream as u64;

        if let Some(mut parts) = self.frame_as_listed(row) {
            let listed = unwrapper.unwrap(&mut parts);
            found.line = found.line.or(listed.line.filter(|line| line.is_empty()));
            found.level = listed.level.or(found.level);
            found.writer ^= listed.writer.rotate_left(1);
            if listed.stream != OutputStream::None {
                found.stream = listed.stream;
            }
            if self.named.server.is_none() && listed.origin.deployment.is_some() {
                found.origin = listed.origin;
            }
        }
        Some(found)
    }

    /// Only the line of a row.
    pub fn line_of<'a>(&'a self, row: &'a str) -> Option<Cow<'a, str>> {
        take_line(&mut self.frame(row)?)
    }

    /// The fields beside the line as a JSON object, if a listed service keeps them inside objects of its own.
    pub fn lifted_fields(&self, row: &str) -> Option<Vec<u8>> {
        if self.listed_form()?.layout.inside.is_empty() {
            return None;
        }

        let mut parts = self.frame_as_listed(row)?;
        take_line(&mut parts);
        let mut json = Vec::new();
        parts.fields.write(&mut json);
        Some(json)
    }

    /// A named group of the catalog's pattern for a row with a header.
    pub fn header_part<'a>(&self, row: &'a str, name: &str) -> Option<regex::Match<'a>> {
        self.listed_form()?.text.as_ref()?.get().captures(row)?.name(name)
    }

    /// The catalog's form that the rows have.
    pub fn listed_form(&self) -> Option<&'static Form> {
        self.resolved().listed
    }

    /// Whether `message` is that of the line even if the envelope has one.
    pub fn has_message_of_line(&self) -> bool {
        self.named.line.is_some() || self.lines == [LinePlace::AfterService]
    }

    /// Whether a row has no line inside.
    pub fn is_own_line(&self) -> bool {
        self.lines == [LinePlace::Whole]
    }

    /// The field with the time, if the records are otherwise those of an ordinary log.
    pub fn lone_time_field(&self) -> Option<&str> {
        self.time.as_deref().filter(|_| self.is_own_line() && self.level.is_none() && self.server.is_none())
    }

    /// Whether a row's level is a word of its line, which the parser of a header has found behind a prefix.
    pub fn has_level_in_line(&self, row: &str) -> bool {
        if matches!(self.lines.first(), Some(LinePlace::Field(_) | LinePlace::Whole)) {
            return false;
        }
        self.line_of(row)
            .zip(own_level(row.as_bytes()))
            .is_some_and(|(line, (_, word))| word.start + line.len() >= row.len())
    }

    /// Whether an envelope's level is a warning or worse, and not only the name of its stream.
    pub fn is_serious(&self, level: Level) -> bool {
        level >= Level::Warn && !self.stream_levels.contains(&level)
    }

    /// The level of a record. Its line's outranks the envelope's, but hides no serious one.
    pub fn level_of(&self, envelope: Option<Level>, line: Option<Level>) -> Option<Level> {
        match envelope {
            Some(level) if self.is_serious(level) => line.max(envelope),
            // As in an export, only a line's own level outranks that of a listed service.
            _ if self.listed.is_some() => line.or(envelope),
            _ => line.or(envelope.filter(|level| *level < Level::Warn)),
        }
    }

    /// Splits a row into the fields that the layout names. Returns `None` for a row of another form.
    fn frame<'a>(&'a self, row: &'a str) -> Option<Parts<'a, 'a>> {
        let Resolved { layout, selected, .. } = self.resolved();
        let mut fields = select(row, selected);
        let start = match self.lines.first()? {
            LinePlace::Field(_) => return Some(Parts::open(fields, layout)),
            LinePlace::Whole => is_structured(row.as_bytes()).then_some(0)?,
            LinePlace::AfterHeader => self.header_part(row, "line")?.start(),
            LinePlace::AfterService => {
                let prefix = ServicePrefix::parse(row.as_bytes())?;
                fields.insert(SERVICE, Value::text(prefix.container));
                fields.insert(POD, prefix.pod.map_or(Value::Null, Value::text));
                prefix.len
            }
            place @ LinePlace::Rest { .. } => {
                place
                    .find_rest(row.as_bytes())
                    .filter(|rest| self.has_prefix(row.as_bytes(), rest))?
                    .range
                    .start
            }
        };

        fields.insert(REST, Value::text(row.get(start..)?));
        Some(Parts::open(fields, layout))
    }

    fn frame_as_listed<'a>(&self, row: &'a str) -> Option<Parts<'a, 'static>> {
        let form = self.listed_form()?;
        let fields = match &form.text {
            Some(pattern) => text_header::fields_of(row, pattern.get())?,
            None => Fields::parse(row)?,
        };
        Some(Parts::open(fields, &form.layout))
    }

    /// Any text can be cut after some words. A line without the prefix must stay whole, or it may seem blank.
    fn has_prefix(&self, row: &[u8], rest: &FoundLine) -> bool {
        let is_known = || {
            self.prefixes.is_empty()
                || self.prefixes.iter().any(|known| prefix_shape(row, rest).eq(known.iter().copied()))
        };
        if rest.is_blank(row) {
            return is_known();
        }
        self.prefixes.len() > 1 || is_known() || Signs::of(&row[rest.range.clone()]).score() > 0
    }

    fn resolved(&self) -> &Resolved {
        self.resolved.get_or_init(|| {
            let layout = self.to_layout();
            let selected =
                layout.own_names().filter(|name| !name.starts_with('\0')).map(str::to_owned).collect();
            let listed = CATALOG
                .exports
                .iter()
                .find(|form| form.has_record_per_line() && self.listed.as_deref() == Some(form.key()));
            Resolved { layout, selected, listed }
        })
    }

    fn to_layout(&self) -> EnvelopeLayout {
        let name_of = |place: &LinePlace| match place {
            LinePlace::Field(name) => name.clone(),
            _ => REST.to_owned(),
        };
        let mut parts = NamesByPart::from([
            (Part::Line, self.lines.iter().map(name_of).collect()),
            (Part::Level, Vec::from_iter(self.level.clone())),
            (Part::Server, Vec::from_iter(self.server.clone())),
            (Part::Container, Vec::from_iter(self.container.clone())),
            (Part::Stream, Vec::from_iter(self.stream.clone())),
            (Part::Writer, self.writer.clone()),
        ]);
        if self.lines == [LinePlace::AfterService] {
            parts.insert(Part::Server, vec![SERVICE.to_owned()]);
            parts.insert(Part::Pod, vec![POD.to_owned()]);
        }
        EnvelopeLayout::exact(parts)
    }
}

#[cfg(test)]
mod tests {
    use super::super::place::Padding;
    use super::*;

    #[test]
    fn a_line_keeps_its_indentation_and_loses_its_line_end() {
        let field = |name: &str| LinePlace::Field(name.to_owned());
        let rest = |separator, count| LinePlace::Rest { separator, count, padding: Padding::One };
        for (place, record, line) in [
            (field("a.b.c"), r#"{"a":{"x":1},"a.b":{"c":"  at f()\r\n"}}"#, Some("  at f()")),
            (field("a"), r#"{"a":"C:\\n"}"#, Some(r"C:\n")),
            (field("a.b"), r#"{"a.b":"x","a":{"b":"y"}}"#, Some("x")),
            (field("a"), r#"{"a":"x"}{"a":"y"}"#, None),
            (field("text"), r#"host=h text="say \"a\"""#, Some(r#"say "a""#)),
            (rest(b' ', 2), "web-1   h   at f()", Some("  at f()")),
            (rest(b' ', 2), "web-1 h", Some("")),
            (rest(b'|', 1), "web-1 |   at f()", Some("  at f()")),
            (rest(b'|', 2), "web-1 | a", None),
        ] {
            let form = SampledForm { lines: vec![place], ..SampledForm::default() };
            assert_eq!(form.line_of(record).as_deref(), line, "{record}");
        }
    }
}
