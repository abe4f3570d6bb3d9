//! The first rows of a log, with their values and with what the grammar reads in them.

use std::collections::{BTreeMap, BTreeSet};

use memchr::memmem;

use super::catalog::{CATALOG, FORM_MEMBER, Form};
use super::fields::{Fields, Value};
use super::layout::Part;
use super::parts::Parts;
use super::signs::{Signs, level_of_document};
use super::text_fields::{FlatValue, flat_values, is_applications_record, of_form, of_record};
use super::text_header::{self, MAX_LEADING_LINES};
use crate::base::event::{Level, json};
use crate::base::lexer::export_line::{is_whole_export_line, starts_like_export};
use crate::base::lexer::short_text::lossy_str;
use crate::base::lexer::timestamp::{LineTime, parse_time};
use crate::base::masking::secret_names::{NameKind, kind_of};
use crate::base::sorting::{IntoMap as _, SharedSort as _};
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

/// The most fields of one row that may get a role. Each costs a pass over the sample.
const MAX_SAMPLED_FIELDS: usize = 256;

pub(super) struct Sample {
    /// Without the blank ones. Those of a listed form are JSON, without their service's structure.
    pub rows: Vec<SampledRow>,
    /// The names of all fields, the outer ones first.
    pub names: Vec<String>,
    /// The catalog's form that the rows have.
    pub listed: Option<&'static Form>,
    opened: Vec<Fields<'static>>,
}

pub(super) struct SampledRow {
    pub text: Vec<u8>,
    pub fields: BTreeMap<String, FlatValue>,
    /// Its signs without unwrapping.
    pub own: Signs,
}

impl Sample {
    pub fn new(texts: &[&[u8]]) -> Sample {
        let listed = find_listed(texts);
        let mut opened = Vec::new();
        let mut rows = Vec::new();
        for text in texts.iter().filter(|text| !text.trim_ascii().is_empty()) {
            let Some(form) = listed else {
                rows.push(SampledRow::new(text.to_vec()));
                continue;
            };
            if let Some(fields) = of_form(&lossy_str(text), form) {
                let fields = Parts::open(fields, &form.layout).fields.into_owned();
                rows.push(SampledRow::new(Value::Object(fields.clone()).to_string().into_bytes()));
                opened.push(fields);
            }
        }
        Sample { names: names_in(&rows), rows, listed, opened }
    }

    /// Whether the rows are a known service's, and have a part under one of its names.
    pub fn is_in_catalog(&self, part: Part) -> bool {
        let Some(form) = self.listed.filter(|form| !form.layout.is_inferred) else { return false };
        self.opened.iter().any(|fields| form.layout.names(part).any(|name| fields.get(name).is_some()))
    }

    /// Whether `parse` knows all about the rows. mcpp has searched all messages of an export in which it has found one call.
    pub fn is_complete(&self) -> bool {
        let is_exported_call = |row: &SampledRow| {
            starts_like_export(&row.text) && memmem::find(&row.text, br#","tool_call":true"#).is_some()
        };
        self.listed.is_none()
            && (4 * self.count(SampledRow::is_complete) > self.rows.len() || self.count(is_exported_call) > 0)
    }

    pub fn is_an_applications_log(&self) -> bool {
        self.listed.is_none() && 2 * self.count(SampledRow::is_an_applications) > self.rows.len()
    }

    /// Whether every row is an application's record with a time, a level and a message, so that nothing is left to guess.
    pub fn has_only_whole_records(&self) -> bool {
        let is_whole = |row: &SampledRow| {
            let mut times =
                row.fields.iter().filter(|(name, _)| matches!(role(name.as_bytes()), Some(KeyRole::Time(_))));
            row.own.level.is_some()
                && times.any(|(_, value)| matches!(parse_time(&value.text), Some(LineTime::Known(_))))
                && row.has_role(|role| matches!(role, KeyRole::Message(_)))
                && row.is_an_applications()
        };
        self.listed.is_none() && !self.rows.is_empty() && self.rows.iter().all(is_whole)
    }

    pub fn has_messages(&self) -> bool {
        self.is_most(|row| row.has_role(|role| matches!(role, KeyRole::Message(_))))
    }

    pub fn has_messages_or_levels(&self) -> bool {
        self.is_most(|row| row.has_role(|role| matches!(role, KeyRole::Message(_) | KeyRole::Level(_))))
    }

    /// The levels that the rows have without unwrapping.
    pub fn own_levels(&self) -> BTreeSet<Level> {
        self.rows.iter().filter_map(|row| row.own.level).collect()
    }

    /// A user's name for a field. A column may be named as its header shows it.
    pub fn spelling(&self, name: &str) -> String {
        if self.listed.is_some_and(|form| form.table) { CATALOG.column_name(name) } else { name.to_owned() }
    }

    pub fn count(&self, test: impl Fn(&SampledRow) -> bool) -> usize {
        self.rows.iter().filter(|row| test(row)).count()
    }

    /// Whether at least nine in ten rows pass a test.
    pub fn is_most(&self, test: impl Fn(&SampledRow) -> bool) -> bool {
        10 * self.count(test) >= 9 * self.rows.len()
    }

    pub fn values<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s [u8]> {
        self.rows.iter().filter_map(move |row| row.value(name))
    }

    /// Whether nearly all rows have a text under a name.
    pub fn has_strings(&self, name: &str) -> bool {
        self.is_most(|row| row.fields.get(name).is_some_and(|value| value.is_string))
    }
}

impl SampledRow {
    fn new(text: Vec<u8>) -> SampledRow {
        let mut own = Signs::of(&text);
        if text.starts_with(b"{") {
            own.level = level_of_document(&text);
        }

        let mut all = flat_values(&text);
        // As a message, a secret would lose the name by which `redact` knows it.
        all.retain(|(name, _)| {
            !name.split('.').any(|key| kind_of(key.as_bytes()).is_some_and(NameKind::is_strong))
        });
        if all.len() > MAX_SAMPLED_FIELDS {
            all.shared_sort_by_key(|(name, found)| {
                (role(name.as_bytes()).is_none(), name.matches('.').count(), !found.is_string)
            });
            all.truncate(MAX_SAMPLED_FIELDS);
        }
        SampledRow { text, fields: all.into_map(), own }
    }

    fn is_an_applications(&self) -> bool {
        of_record(&lossy_str(&self.text)).is_some_and(|record| is_applications_record(&record.fields))
    }

    pub fn value(&self, name: &str) -> Option<&[u8]> {
        Some(&self.fields.get(name)?.text)
    }

    pub fn has_role(&self, test: fn(KeyRole) -> bool) -> bool {
        self.fields.keys().any(|name| role(name.as_bytes()).is_some_and(test))
    }

    /// Whether it is a line of mcpp's export, loguru's record, a protocol message, or an application's report of a call.
    pub fn is_complete(&self) -> bool {
        is_whole_export_line(&self.text)
            || names_tool(&self.text)
            || ["record.level.name", "jsonrpc"].iter().any(|name| self.fields.contains_key(*name))
    }
}

/// The catalog's form that a framed row names, or that the rows have, if that has a record on each line.
fn find_listed(sample: &[&[u8]]) -> Option<&'static Form> {
    let lines = Vec::from_iter(sample.iter().map(|row| lossy_str(row)));
    let mut forms = CATALOG.exports.iter().filter(|form| form.has_record_per_line());
    let mark = format!("{{\"{FORM_MEMBER}\":");
    if let Some(framed) = lines.iter().find(|line| line.starts_with(&mark)) {
        return CATALOG.form(Value::parse_start(&framed[mark.len()..])?.0.as_str()?);
    }
    if let Some(fields) = lines.iter().take(MAX_LEADING_LINES + 1).find_map(|line| Fields::parse(line)) {
        return forms.find(|form| form.text.is_none() && form.fits(&fields));
    }

    let head = lines.join("\n");
    forms.find(|form| form.text.as_ref().is_some_and(|pattern| text_header::fits(&head, pattern.get(), form)))
}

fn names_in(rows: &[SampledRow]) -> Vec<String> {
    let mut first_places = BTreeMap::new();
    for (row, name) in rows.iter().flat_map(|row| row.fields.keys().map(move |name| (row, name))) {
        let key = name.rsplit('.').next().unwrap_or(name);
        let find = |text: &str| memmem::find(&row.text, text.as_bytes());
        first_places.entry(name).or_insert_with(|| find(&format!("\"{key}\"")).or_else(|| find(key)));
    }

    let mut names = Vec::from_iter(first_places);
    names.shared_sort_by_key(|(name, start)| (name.matches('.').count(), *start));
    names.into_iter().map(|(name, _)| name.clone()).collect()
}

/// Whether a JSON record has a member that is about a tool. It then reports a call itself, whatever texts it quotes.
fn names_tool(record: &[u8]) -> bool {
    let mut is_found = false;
    json::members(record, |member| {
        let key = &record[member.key.0..member.key.1];
        // A `toolchain` or a `toolkit` is none.
        let ends_word =
            |rest: &[u8]| !rest.first().is_some_and(u8::is_ascii_lowercase) || matches!(rest, b"s" | b"name");
        is_found |= key
            .windows(4)
            .enumerate()
            .any(|(at, part)| part.eq_ignore_ascii_case(b"tool") && ends_word(&key[at + 4..]));
    });
    is_found
}
