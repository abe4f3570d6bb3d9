//! Builds the form of a table or a document that the catalog does not list, from a sample of its records.

use std::borrow::Cow;

use super::pieces::Piece;
use super::{Export, ExportOptions, Rows, is_own_record, tables};
use crate::base::event::envelope::EnvelopeFields;
use crate::base::lexer::json;
use crate::base::lexer::json_nesting::{ByteRole, Nesting};
use crate::base::lexer::timestamp::{parse_time, parse_time_prefix};
use crate::pipeline::sources::shared::envelope::catalog::{CATALOG, Form};
use crate::pipeline::sources::shared::envelope::fields::{Fields, Value};
use crate::pipeline::sources::shared::envelope::layout::Part;
use crate::pipeline::sources::shared::envelope::parts::Parts;
use crate::pipeline::sources::shared::envelope::sample::{find_fields, find_writers};

const SAMPLE_RECORDS: usize = 200;

/// The most lists of a document that are tried.
const MAX_LISTS: usize = 8;

/// The most elements of a record that is a list.
const MAX_COLUMNS: usize = 64;

/// The first records of an export.
struct Sample {
    records: Vec<Fields<'static>>,
    /// The lines and documents that are none.
    others: usize,
}

impl Sample {
    fn take(export: &Export, mut head: &[u8]) -> Sample {
        let mut sample = Sample { records: Vec::new(), others: 0 };
        drop(export.read(&mut head, &mut |piece| {
            match piece {
                Piece::Record(fields) => {
                    sample.records.push(Parts::open(fields, &export.form.layout).fields.into_owned())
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

    fn find_fields(&self) -> EnvelopeFields {
        find_fields(&Vec::from_iter(self.to_json().iter().map(String::as_bytes)))
    }

    fn find_writers(&self, form: &Form) -> Vec<String> {
        let is_used = |name: &&str| self.records.iter().any(|record| record.get(name).is_some());
        let Some(line) = form.layout.names(Part::Line).find(is_used) else { return Vec::new() };
        find_writers(&Vec::from_iter(self.to_json().iter().map(String::as_bytes)), line)
    }

    fn to_json(&self) -> Vec<String> {
        self.records.iter().map(|record| Value::Object(record.clone()).to_string()).collect()
    }
}

/// The user's names as an export's records spell them. A column may be named as its header shows it.
fn names_in(export: &Export, options: &ExportOptions) -> EnvelopeFields {
    let EnvelopeFields { line, time, level, server } = &options.named;
    let spell = |name: &String| if export.form.table { tables::column_name(name) } else { name.clone() };
    let [line, time, level, server] = [line, time, level, server].map(|name| name.as_ref().map(spell));
    EnvelopeFields { line, time, level, server }
}

/// Adds the user's names to a listed form, and for each part that the records lack, the field that has its content.
pub(super) fn complete(mut export: Export, head: &[u8], options: &ExportOptions) -> Export {
    let sample = Sample::take(&export, head);
    let named = names_in(&export, options);
    named.warn_of_missing("an export", |name| sample.records.iter().any(|record| record.get(name).is_some()));
    let lacks = |part| !sample.has(&export.form, part);
    let mut found = EnvelopeFields::default();
    if lacks(Part::Line) || lacks(Part::Time) || lacks(Part::Level) && export.form.table {
        found = sample.find_fields();
        found.line.take_if(|_| !lacks(Part::Line));
        found.time.take_if(|_| !lacks(Part::Time));
        found.level.take_if(|_| !lacks(Part::Level));
    }

    for names in [&found, &named] {
        if *names != EnvelopeFields::default() {
            export.form.to_mut().layout.prefer(names);
        }
    }
    export
}

/// Finds a table or a list of records that has log lines, or times and messages.
pub(super) fn detect(head: &[u8], options: &ExportOptions) -> Option<Export> {
    let candidates = if head.trim_ascii_start().starts_with(b"{") { documents(head) } else { tables(head) };
    let mut logs = Vec::new();
    for mut export in candidates {
        let sample = Sample::take(&export, head);
        if !sample.is_regular() {
            continue;
        }

        let found = sample.find_fields();
        let has_line = found.line.is_some() || options.named.line.is_some();
        let named = names_in(&export, options);
        let form = export.form.to_mut();
        form.layout.prefer(&found);
        form.layout.prefer(&named);
        form.layout.add_writers(sample.find_writers(form));
        form.layout.is_inferred = true;
        let has_time = sample.has(form, Part::Time);
        let has_text = has_line || sample.has(form, Part::Line);
        let is_log = match form.table {
            true => has_time && (has_text || sample.has(form, Part::Level)) || options.named.line.is_some(),
            false => has_line || has_time && has_text,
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
        .then(|| {
            let mut form = Form::named("a table");
            form.table = true;
            Export { form: Cow::Owned(form), rows: Rows::Table(header) }
        })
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
        Export { form: Cow::Owned(form), rows: Rows::OfForm }
    };
    let head = head.trim_ascii_start();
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
