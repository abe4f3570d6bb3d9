//! The catalog of the forms in which services and shippers store lines, `layouts.yaml`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, OnceLock};

use regex::Regex;
use serde::Deserialize;

use super::fields::{Fields, Value};
use super::layout::{EnvelopeLayout, NamesByPart, Part};
use crate::base::config::{Diags, document};
use crate::base::event::Field;
use crate::base::event::field::aliases_of;

/// The parsed catalog.
pub(crate) static CATALOG: LazyLock<Catalog> = LazyLock::new(|| {
    let root = document::parse_built_in(include_str!("layouts.yaml"), &mut Diags::default());
    let mut catalog: Catalog =
        serde_json::from_value(root.expect("the catalog is YAML").to_json()).expect("the catalog is valid");

    let usual = Arc::new(catalog.parts.clone());
    catalog.exports.iter_mut().for_each(|form| form.layout.usual = usual.clone());
    for form in [&mut catalog.unlisted, &mut catalog.unlisted_table] {
        form.layout.usual = usual.clone();
        form.layout.is_inferred = true;
    }
    catalog
});

/// The first member of a row that was framed out of an export. It has the [key](Form::key) of the export's form.
pub(crate) const FORM_MEMBER: &str = "@@form";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Catalog {
    parts: NamesByPart,
    pub wrappers: Vec<Vec<String>>,
    pub names: Vec<LazyRegex>,
    pub exports: Vec<Form>,
    pub relayed: Vec<Form>,
    pub unlisted: Form,
    pub unlisted_table: Form,
}

impl Catalog {
    /// The form with this [key](Form::key).
    pub fn form(&self, key: &str) -> Option<&Form> {
        [&self.unlisted, &self.unlisted_table].into_iter().chain(&self.exports).find(|form| form.key() == key)
    }

    /// A column's name, without the capitals and blanks that a person may have given it.
    pub fn column_name(&self, name: &str) -> String {
        if name.contains(' ') && name.len() < 50 {
            self.spelling(name).map_or_else(|| name.to_lowercase().replace(' ', "_"), str::to_owned)
        } else if name.trim_start_matches('@').starts_with(char::is_uppercase) {
            name.to_lowercase()
        } else {
            name.to_owned()
        }
    }

    /// The common name that has the same letters and digits, for a header that a person has rewritten.
    fn spelling(&self, name: &str) -> Option<&str> {
        let letters = |name: &str| name.to_lowercase().replace([' ', '_', '.'], "");
        // A writer's column stays a field, under the name that the table gives it.
        let names = self.parts.iter().filter(|(part, _)| **part != Part::Writer).flat_map(|(_, names)| names);
        names.map(String::as_str).find(|known| letters(known) == letters(name))
    }

    /// The usual names of the field that has the server.
    pub fn server_names(&self) -> impl Iterator<Item = &str> {
        self.parts.get(&Part::Server).into_iter().flatten().map(String::as_str)
    }
}

/// One way to store lines. An export has one of `json`, `table` and `text`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Form {
    pub name: String,
    /// The keys that lead to the records, through any lists. Empty if each document is a record.
    pub json: Option<String>,
    /// The records are the rows of CSV.
    pub table: bool,
    /// A record is a line with these named groups. The group `labels` has `name="value"` pairs.
    pub text: Option<LazyRegex>,
    /// The start of a text must also match this, because servers write similar lines.
    pub evidence: Option<LazyRegex>,
    /// Its header is also the start of log formats, which come first.
    pub yields: bool,
    /// The lines above a text's first record.
    pub title: Option<LazyRegex>,
    /// The fields by which the first record or the header is recognised; `|` separates alternatives.
    pub has: Vec<String>,
    /// The fields that it must not have.
    lacks: Vec<String>,
    /// It must not have any of the keys that `parse` reads as a level.
    lacks_level: bool,
    /// If there are any, it must match one of these too.
    marks: Conditions,
    /// The members of the enclosing objects that belong to each record.
    pub context: Vec<String>,
    /// The names of the elements, if a record is a list.
    pub columns: Vec<String>,
    /// The objects that a table has spread over dotted columns.
    pub groups: Vec<String>,
    /// Cells are JSON, and the columns of a line's own fields start with `@`.
    pub quoted_cells: bool,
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
    /// Where each record has its parts.
    #[serde(flatten)]
    pub layout: EnvelopeLayout,
}

impl Form {
    /// Identifies it in a framed row and in a saved state. Forms of JSON lines that have the same name have the same layout.
    pub fn key(&self) -> Cow<'_, str> {
        match (&self.text, self.json.as_deref()) {
            (Some(pattern), _) => pattern.text.as_str().into(),
            _ if self.layout.is_inferred => self.name.as_str().into(),
            (None, Some("")) => self.name.as_str().into(),
            (None, list) => format!("{}:{}", self.name, list.unwrap_or("table")).into(),
        }
    }

    /// Whether each line is a record, so that it can be read as it arrives.
    pub fn has_record_per_line(&self) -> bool {
        self.text.is_some() || self.json.as_deref() == Some("")
    }

    /// Says what it is, before what was `decided` for it.
    pub fn describe(&self, decided: &str) -> String {
        let mut parts = vec![format!("an export of {}", self.name)];
        let list = self.json.as_ref().filter(|path| !path.is_empty());
        parts.extend(list.map(|path| format!("the records are in `{path}`")));
        parts.extend((!decided.is_empty()).then(|| decided.to_owned()));
        parts.join(", ")
    }

    /// Whether a record or a header has this form's fields.
    pub fn fits(&self, fields: &Fields<'_>) -> bool {
        self.has_fields(|name| fields.get(name).is_some()) && self.has_mark(fields)
    }

    /// The part of [`Form::fits`] that needs only to know which fields a record has.
    pub fn has_fields(&self, has: impl Fn(&str) -> bool) -> bool {
        let has_any = |names: &String| names.split('|').any(&has);
        self.has.iter().all(has_any)
            && !self.lacks.iter().any(has_any)
            && !(self.lacks_level && aliases_of(Field::LEVEL).iter().any(|key| has(key)))
    }

    /// The part that needs their values.
    pub fn has_mark(&self, fields: &Fields<'_>) -> bool {
        self.marks.0.is_empty() || self.marks.find(fields).is_some()
    }
}

/// Patterns for the JSON of a field, by its name.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Conditions(BTreeMap<String, LazyRegex>);

impl Conditions {
    /// The first field that matches its pattern.
    pub fn find(&self, fields: &Fields<'_>) -> Option<&str> {
        let matches =
            |name, pattern: &LazyRegex| fields.get(name).is_some_and(|value| pattern.matches_json(value));
        self.0.iter().find(|(name, pattern)| matches(name, pattern)).map(|(name, _)| name.as_str())
    }
}

/// A pattern that is compiled on first use, because most runs need few of them.
#[derive(Clone, Debug, Deserialize)]
#[serde(transparent)]
pub(crate) struct LazyRegex {
    text: String,
    #[serde(skip)]
    compiled: OnceLock<Regex>,
}

impl LazyRegex {
    fn matches_json(&self, value: &Value<'_>) -> bool {
        let mut json = Vec::with_capacity(256);
        value.write(&mut json);
        str::from_utf8(&json).is_ok_and(|json| self.get().is_match(json))
    }

    pub fn get(&self) -> &Regex {
        self.compiled.get_or_init(|| Regex::new(&self.text).expect("the catalog's patterns are valid"))
    }
}
