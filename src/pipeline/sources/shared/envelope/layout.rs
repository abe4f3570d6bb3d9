//! The description of an envelope: which fields of a row have which meaning.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use serde::Deserialize;

use super::fields::{Fields, Initials, Value};
use crate::base::event::envelope::EnvelopeFields;

/// The meaning of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Part {
    Line,
    Time,
    /// A number that orders the lines of one time.
    Sequence,
    Level,
    /// OpenTelemetry's number for the level.
    Severity,
    Stream,
    Server,
    Pod,
    Container,
    /// Any text that tells the writers of one server apart.
    Writer,
    Template,
    Id,
    Tool,
    Call,
    Error,
    Milliseconds,
    Nanoseconds,
    Kind,
    Logger,
    Image,
}

/// The names that each part may have, best first.
pub(crate) type NamesByPart = BTreeMap<Part, Vec<String>>;

/// How the rows of a layout are read.
#[derive(Clone, Debug, Default)]
pub(crate) enum Lookup {
    /// A part is a member with exactly one of the layout's names, and the line is that member's text.
    #[default]
    Exact,
    /// A service may store any shipper's record. The parts therefore also have these usual names, in any case and at any
    /// depth, and a line that is a shipper's record is unwrapped too.
    Usual(Arc<NamesByPart>),
}

/// Where a row has its parts.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct EnvelopeLayout {
    #[serde(skip)]
    pub lookup: Lookup,
    /// The objects whose members become fields, in this order.
    pub inside: Vec<String>,
    /// Values are OTLP's `AnyValue`.
    pub typed_values: bool,
    /// The service's own fields, which are dropped.
    pub omit: Vec<String>,
    /// The service omits an empty line. A row without a line therefore has a blank one, unless it has one of these members.
    pub blank_without: Vec<String>,
    /// The texts that stand for no value.
    missing: Vec<String>,
    /// Its content has shown it. A document's other lists may then have records too, and no field is a known copy.
    #[serde(skip)]
    pub is_inferred: bool,
    parts: BTreeMap<Part, Vec<String>>,
    /// The parts whose fields the content or the user has decided.
    #[serde(skip)]
    decided: BTreeMap<&'static str, String>,
    /// Its own and the catalog's names, by the number of their part.
    #[serde(skip)]
    all_names: OnceLock<Vec<PartNames>>,
}

/// The names of one part, each with its initials.
#[derive(Clone, Debug, Default)]
struct PartNames {
    names: Vec<(String, Initials)>,
    initials: Initials,
}

impl EnvelopeLayout {
    /// A layout that has only these names.
    pub fn exact(parts: NamesByPart) -> EnvelopeLayout {
        EnvelopeLayout { parts, ..EnvelopeLayout::default() }
    }

    /// See [`Lookup::Exact`].
    #[inline]
    pub fn is_exact(&self) -> bool {
        matches!(self.lookup, Lookup::Exact)
    }

    /// The value that a row has under one of the layout's names.
    #[inline]
    pub fn value_in<'f, 'a>(&self, fields: &'f Fields<'a>, name: &str) -> Option<&'f Value<'a>> {
        if self.is_exact() { fields.member(name) } else { fields.get(name) }
    }

    /// The names that it has for any part, without the usual ones.
    pub fn own_names(&self) -> impl Iterator<Item = &str> {
        self.parts.values().flatten().map(String::as_str)
    }

    /// The parts that [`EnvelopeLayout::prefer`] has decided, in words.
    pub fn decisions(&self) -> impl Iterator<Item = String> {
        self.decided.iter().map(|(part, name)| format!("the {part} is in `{name}`"))
    }

    /// Puts these names before the others of their parts.
    pub fn prefer(&mut self, fields: &EnvelopeFields) {
        let EnvelopeFields { line, time, level, server } = fields;
        let all = [
            ("line", Part::Line, line),
            ("time", Part::Time, time),
            ("level", Part::Level, level),
            ("server", Part::Server, server),
        ];
        for (word, part, name) in all {
            let Some(name) = name else { continue };
            self.parts.entry(part).or_default().insert(0, name.clone());
            self.decided.insert(word, name.clone());
            self.all_names.take();
        }
    }

    /// Adds fields that tell writers apart.
    pub fn add_writers(&mut self, names: Vec<String>) {
        self.parts.entry(Part::Writer).or_default().extend(names);
        self.all_names.take();
    }

    /// The names that a part may have.
    pub fn names(&self, part: Part) -> impl Iterator<Item = &str> {
        self.part_names(part).into_iter().flat_map(|all| &all.names).map(|(name, _)| name.as_str())
    }

    /// Those of a part's names that a record with such keys may have.
    #[inline]
    pub fn names_among(&self, part: Part, keys: Initials) -> impl Iterator<Item = &str> {
        let names =
            self.part_names(part).filter(|all| all.initials.meets(keys)).map_or(&[][..], |all| &all.names);
        names.iter().filter(move |(_, initials)| initials.meets(keys)).map(|(name, _)| name.as_str())
    }

    #[inline]
    fn part_names(&self, part: Part) -> Option<&PartNames> {
        self.all_names.get_or_init(|| self.collect_names()).get(part as usize)
    }

    fn collect_names(&self) -> Vec<PartNames> {
        let usual = match &self.lookup {
            Lookup::Usual(names) => &**names,
            Lookup::Exact => &NamesByPart::new(),
        };

        let mut all: Vec<PartNames> = Vec::new();
        for (&part, names) in self.parts.iter().chain(usual) {
            all.resize_with(all.len().max(part as usize + 1), PartNames::default);
            for name in names {
                all[part as usize].initials.add(Initials::of(name));
                all[part as usize].names.push((name.clone(), Initials::of(name)));
            }
        }
        all
    }

    /// Whether a text stands for no value.
    pub fn is_missing(&self, text: &str) -> bool {
        self.missing.iter().any(|missing| missing == text)
    }
}
