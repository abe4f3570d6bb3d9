//! The catalog of export layouts, `layouts.yaml`.

use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

use regex::Regex;
use serde::Deserialize;

use super::fields::{Fields, Initials};
use crate::config::{Diags, document};
use crate::event::envelope::EnvelopeFields;

/// The parsed catalog.
pub(super) static CATALOG: LazyLock<Catalog> = LazyLock::new(|| {
    let root = document::parse_built_in(include_str!("layouts.yaml"), &mut Diags::default());
    serde_json::from_value(root.expect("the catalog is YAML").to_json()).expect("the catalog is valid")
});

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Catalog {
    parts: BTreeMap<Part, Vec<String>>,
    pub wrappers: Vec<Vec<String>>,
    pub names: Vec<LazyRegex>,
    pub layouts: Vec<Layout>,
    pub unlisted: Layout,
}

impl Catalog {
    /// The common name that has the same letters and digits, for a header that a person has rewritten.
    pub fn spelling(&self, name: &str) -> Option<&str> {
        let letters = |name: &str| name.to_lowercase().replace([' ', '_', '.'], "");
        self.parts.values().flatten().map(String::as_str).find(|known| letters(known) == letters(name))
    }

    /// The usual names of the field that has the server.
    pub fn server_names(&self) -> impl Iterator<Item = &str> {
        self.names_of(Part::Server)
    }

    /// The usual names of a part.
    pub fn names_of(&self, part: Part) -> impl Iterator<Item = &str> {
        self.parts.get(&part).into_iter().flatten().map(String::as_str)
    }
}

/// The meaning of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Part {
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

/// One form of export. It has one of `json`, `table` and `text`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Layout {
    pub name: String,
    /// The keys that lead to the records, through any lists. Empty if each document is a record.
    pub json: Option<String>,
    /// The records are the rows of CSV.
    pub table: bool,
    /// A record is a line with these named groups. The group `labels` has `name="value"` pairs.
    pub text: Option<LazyRegex>,
    /// The start of a text must also match this, because servers write similar lines.
    pub evidence: Option<LazyRegex>,
    /// The lines above a text's first record.
    pub title: Option<LazyRegex>,
    /// The fields by which the first record or the header is recognised; `|` separates alternatives.
    pub has: Vec<String>,
    /// The fields that it must not have.
    lacks: Vec<String>,
    /// If there are any, it must match one of these too.
    marks: Conditions,
    /// The members of the enclosing objects that belong to each record.
    pub context: Vec<String>,
    /// The names of the elements, if a record is a list.
    pub columns: Vec<String>,
    /// The objects whose members become fields, in this order.
    pub inside: Vec<String>,
    /// The objects that a table has spread over dotted columns.
    pub groups: Vec<String>,
    /// Values are OTLP's `AnyValue`.
    pub typed_values: bool,
    /// Cells are JSON, and the columns of a line's own fields start with `@`.
    pub quoted_cells: bool,
    /// The service's own fields, which are dropped.
    pub omit: Vec<String>,
    /// The texts that stand for no value.
    missing: Vec<String>,
    /// Marks the service's own records.
    pub skip: Conditions,
    /// Where a document has the number of records that the search has found.
    pub total: Vec<String>,
    /// Marks a last document after which records are missing.
    pub incomplete: Conditions,
    /// Marks any document whose search did not finish.
    pub failed: Conditions,
    /// Times without a zone are UTC, and not in the zone of the user's browser.
    pub utc: bool,
    /// The order to assume until the times show it.
    pub newest_first: bool,
    /// Documents with several records may arrive as they are written.
    pub live: bool,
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

impl Layout {
    /// A layout that has only the usual names.
    pub fn named(name: &str) -> Layout {
        Layout { name: name.to_owned(), ..Layout::default() }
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

    /// Says what it is, and what was decided for it.
    pub fn describe(&self) -> String {
        let list = self
            .json
            .as_ref()
            .filter(|path| !path.is_empty())
            .map(|path| format!("the records are in `{path}`"));
        let parts = self.decided.iter().map(|(part, name)| format!("the {part} is in `{name}`"));
        Vec::from_iter([format!("an export of {}", self.name)].into_iter().chain(list).chain(parts))
            .join(", ")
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
        let mut all: Vec<PartNames> = Vec::new();
        for (&part, names) in self.parts.iter().chain(&CATALOG.parts) {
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

    /// Whether a record or a header has this layout's fields.
    pub fn fits(&self, fields: &Fields<'_>) -> bool {
        let has = |names: &String| names.split('|').any(|name| fields.get(name).is_some());
        self.has.iter().all(has)
            && !self.lacks.iter().any(has)
            && (self.marks.0.is_empty() || self.marks.find(fields).is_some())
    }
}

/// Patterns by the name of a field.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Conditions(BTreeMap<String, LazyRegex>);

impl Conditions {
    /// The first field that matches its pattern.
    pub fn find(&self, fields: &Fields<'_>) -> Option<&str> {
        let matches = |name, pattern: &LazyRegex| {
            fields.get(name).is_some_and(|value| pattern.get().is_match(&value.to_string()))
        };
        self.0.iter().find(|(name, pattern)| matches(name, pattern)).map(|(name, _)| name.as_str())
    }
}

/// A pattern that is compiled on first use, because most runs need few of them.
#[derive(Clone, Debug, Deserialize)]
#[serde(transparent)]
pub(super) struct LazyRegex {
    text: String,
    #[serde(skip)]
    compiled: OnceLock<Regex>,
}

impl LazyRegex {
    pub fn get(&self) -> &Regex {
        self.compiled.get_or_init(|| Regex::new(&self.text).expect("the catalog's patterns are valid"))
    }
}
