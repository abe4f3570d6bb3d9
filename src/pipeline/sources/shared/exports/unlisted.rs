//! Builds the form of a table or a document that the catalog does not list, from a sample of its records.

use std::borrow::Cow;

use super::pieces::{Piece, write_row};
use super::{Export, Rows, is_own_record, tables};
use crate::base::event::envelope::EnvelopeFields;
use crate::base::lexer::json;
use crate::base::lexer::json_nesting::{ByteRole, Nesting};
use crate::base::lexer::timestamp::{parse_time, parse_time_prefix};
use crate::pipeline::sources::shared::envelope::catalog::{CATALOG, Form};
use crate::pipeline::sources::shared::envelope::fields::Fields;
use crate::pipeline::sources::shared::envelope::layout::Part;
use crate::pipeline::sources::shared::envelope::parts::Parts;

const SAMPLE_RECORDS: usize = 200;

/// The most lists of a document that are tried.
const MAX_LISTS: usize = 8;

/// The most elements of a record that is a list.
const MAX_COLUMNS: usize = 64;

/// The first records of an export.
pub(super) struct Sample {
    records: Vec<Fields<'static>>,
    /// The same, as `parse` gets them.
    pub rows: Vec<Vec<u8>>,
    /// The lines and documents that are none.
    others: usize,
}

impl Sample {
    pub fn take(export: &Export, mut head: &[u8]) -> Sample {
        let mut sample = Sample { records: Vec::new(), rows: Vec::new(), others: 0 };
        drop(export.read(&mut head, &mut |piece| {
            match piece {
                Piece::Record(fields) => {
                    let mut row = Vec::new();
                    write_row(&export.form.key(), &fields, &mut row);
                    sample.rows.push(row);
                    sample.records.push(fields.into_owned());
                }
                Piece::Stray(_) | Piece::Verbatim(_) | Piece::Damaged => sample.others += 1,
                Piece::Summary(_) => {}
            }
            if sample.records.len() < SAMPLE_RECORDS { Ok(()) } else { Err(std::io::ErrorKind::Other.into()) }
        }));
        sample
    }

    /// Whether nearly everything is a record. The head may end within one.
    fn is_regular(&self) -> bool {
        // A log whose lines have a prefix has no header, but repeats the first cell.
        let repeats_header = |record: &Fields<'_>| {
            record.iter().any(|(name, value)| {
                value.as_str().is_some_and(|cell| cell.trim().eq_ignore_ascii_case(name))
            })
        };
        !self.records.is_empty()
            && self.others <= 1 + self.records.len() / 10
            && 10 * self.records.iter().filter(|record| repeats_header(record)).count() <= self.records.len()
    }

    fn has(&self, form: &Form, part: Part) -> bool {
        self.records.iter().any(|record| form.layout.names(part).any(|name| record.get(name).is_some()))
    }

    fn has_time(&self, form: &Form) -> bool {
        self.has(form, Part::Time)
            || self
                .records
                .iter()
                .any(|record| Parts::open(record.clone(), &form.layout).take_time().is_some())
    }
}

/// Finds a table or a list of records that has log lines, or times and messages.
pub(super) fn detect(head: &[u8], named: &EnvelopeFields) -> Option<Export> {
    let candidates = if head.trim_ascii_start().starts_with(b"{") { documents(head) } else { tables(head) };
    let mut logs = Vec::new();
    for mut export in candidates {
        let sample = Sample::take(&export, head);
        if !sample.is_regular() {
            continue;
        }

        export.decide_roles(&sample, named);
        let form = &export.form;
        let has_line =
            export.roles.as_ref().is_some_and(|roles| !roles.lines.is_empty() && roles.message.is_none());
        let has_text = sample.has(form, Part::Line);
        let is_log = if form.table {
            sample.has_time(form) && (has_text || sample.has(form, Part::Level)) || named.line.is_some()
        } else {
            has_line || has_text && sample.has_time(form)
        };
        logs.extend(is_log.then_some((sample.records.len(), export)));
    }
    logs.into_iter().rev().max_by_key(|(records, _)| *records).map(|(_, export)| export)
}

fn tables(head: &[u8]) -> Vec<Export> {
    let is_name = |name: &str| {
        name.len() <= 64 && !name.starts_with(|c: char| c.is_ascii_digit()) && !name.contains([':', '=', '{'])
    };
    let to_export = |(header, names): (tables::Header, Fields<'_>)| {
        // The comma in `03:00:00,123` is no separator.
        let row = header.first_row(head);
        let splits_time = parse_time_prefix(row).is_some_and(|(_, end)| header.is_separator_in(&row[..end]));
        (names.len() > 1
            && names.iter().all(|(name, _)| is_name(name))
            && !splits_time
            && !header.is_padded(head))
        .then(|| Export::listed(&CATALOG.unlisted_table, Some(header)))
    };
    tables::headers(head).into_iter().filter_map(to_export).collect()
}

fn documents(head: &[u8]) -> Vec<Export> {
    let to_export = |list: RecordList| {
        let mut form = CATALOG.unlisted.clone();
        form.json = Some(list.path);
        form.context = list.servers;
        if list.has_rows {
            form.columns = (1..=MAX_COLUMNS).map(|number| format!("column_{number}")).collect();
        }
        Export { form: Cow::Owned(form), rows: Rows::OfForm, roles: None }
    };
    let head = head.trim_ascii_start();
    // `parse` joins indented records only if each starts a line.
    if json::members(head, |_| {})
        .is_some_and(|end| head[..end].contains(&b'\n') && head[end..].starts_with(b" {"))
    {
        return vec![to_export(RecordList { path: String::new(), has_rows: false, servers: Vec::new() })];
    }
    if is_own_record(head) || is_timed_line(head) {
        return Vec::new();
    }
    lists(head).into_iter().map(to_export).collect()
}

/// Whether the first of several JSON lines has a time of its own. Its lists are then details of one record.
fn is_timed_line(head: &[u8]) -> bool {
    let mut has_time = false;
    let end = json::members(head, |member| {
        let value = &head[member.value.0..member.value.1];
        has_time |=
            parse_time(value.strip_prefix(b"\"").and_then(|text| text.strip_suffix(b"\"")).unwrap_or(value))
                .is_some();
    });
    has_time && end.is_some_and(|end| head[end..].trim_ascii_start().starts_with(b"{"))
}

/// A list of objects or lists in a document.
struct RecordList {
    /// The keys that lead to it, through any other lists.
    path: String,
    /// Whether its elements are lists of values.
    has_rows: bool,
    /// The keys before it that may name a server.
    servers: Vec<String>,
}

/// The lists of the first document, which may be cut.
fn lists(head: &[u8]) -> Vec<RecordList> {
    let mut found: Vec<RecordList> = Vec::new();
    // The key of each open object or list, and the number of `servers` before it.
    let mut open: Vec<(Option<&[u8]>, usize)> = Vec::new();
    let mut servers: Vec<String> = Vec::new();
    let mut nesting = Nesting::default();
    let mut string = 0..0;
    let mut key = None;

    for (at, &byte) in head.iter().enumerate() {
        let was_quoted = nesting.is_in_string();
        match (nesting.step(byte), byte) {
            (ByteRole::Last, _) => break,
            (ByteRole::Quoted, _) if was_quoted => string.end = at,
            (ByteRole::Quoted, _) => string = at + 1..at + 1,
            (_, b':') => {
                let name = &head[string.clone()];
                key = Some(name);
                servers
                    .extend(CATALOG.server_names().find(|known| known.as_bytes() == name).map(str::to_owned));
            }
            (_, b',') => key = None,
            (_, b'}' | b']') => servers.truncate(open.pop().map_or(0, |(_, before)| before)),
            (_, b'{' | b'[') => {
                let is_list = byte == b'[' && key.is_some();
                open.push((key.take(), servers.len()));
                let rest = head[at + 1..].trim_ascii_start();
                if is_list && matches!(rest.first(), Some(b'{' | b'[')) {
                    let path =
                        Vec::from_iter(open.iter().filter_map(|(key, _)| key.map(String::from_utf8_lossy)))
                            .join(".");
                    let has_rows = rest.starts_with(b"[") && !rest[1..].trim_ascii_start().starts_with(b"{");
                    if found.len() < MAX_LISTS && found.iter().all(|other| other.path != path) {
                        found.push(RecordList { path, has_rows, servers: servers.clone() });
                    }
                }
            }
            _ => {}
        }
    }
    found
}
