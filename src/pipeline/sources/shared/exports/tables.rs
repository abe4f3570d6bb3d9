//! Streams the rows of CSV as services and spreadsheets save it: with any usual separator, and titles above the header.

use std::borrow::Cow;
use std::io::{self, BufRead};

use super::pieces::{MAX_RECORD, Piece, PieceSink, decode_text, too_long};
use crate::base::event::Level;
use crate::base::lexer::csv::{Blanks, RowEnd, RowReader};
use crate::pipeline::sources::shared::envelope::catalog::{CATALOG, Form};
use crate::pipeline::sources::shared::envelope::fields::{Fields, Value};
use crate::pipeline::sources::shared::envelope::layout::Part;

const SEPARATORS: [u8; 4] = [b',', b';', b'\t', b'|'];

/// The header is among this many lines.
const MAX_HEADER_LINE: usize = 8;

/// The start of a table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    offset: usize,
    separator: u8,
}

impl Header {
    /// The line below it.
    pub(super) fn first_row(self, head: &[u8]) -> &[u8] {
        let mut lines =
            head[self.offset..].split(|byte| matches!(byte, b'\n' | b'\r')).filter(|line| !line.is_empty());
        lines.nth(1).unwrap_or_default()
    }

    /// Whether a blank follows its first separator, as in a sentence or a banner.
    pub(super) fn is_padded(self, head: &[u8]) -> bool {
        head[self.offset..]
            .split(|byte| *byte == self.separator)
            .nth(1)
            .is_some_and(|cell| cell.starts_with(b" "))
    }

    pub(super) fn is_separator_in(self, text: &[u8]) -> bool {
        text.contains(&self.separator)
    }
}

/// The lines at the start of a text that may be a header, each with its names.
pub(super) fn headers(head: &[u8]) -> Vec<(Header, Fields<'static>)> {
    let (mut all, mut offset) = (Vec::new(), 0);
    for line in head.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')).take(2 * MAX_HEADER_LINE) {
        // A log's own line, which may be followed by a table that the server printed.
        let word = line.split(|byte| !byte.is_ascii_alphabetic()).next().unwrap_or_default();
        let has_level = Level::parse(word).is_some()
            && (word.iter().all(u8::is_ascii_uppercase) || line.get(word.len()) == Some(&b':'));
        if has_level
            || matches!(line, [b'{' | b'[', ..])
            || crate::base::lexer::timestamp::parse_time_prefix(line).is_some()
        {
            break;
        }
        for separator in SEPARATORS.into_iter().filter(|separator| line.contains(separator)) {
            if let Ok(Some((names, true))) =
                read_row(&mut &*line, &mut RowReader::new(separator, Blanks::Keep))
            {
                let names = names.iter().map(|name| (column_name(name), Value::Bool(true)));
                all.push((Header { offset, separator }, names.collect()));
            }
        }
        offset += line.len();
    }
    all
}

/// A column's name, without the capitals and blanks that a person may have given it.
pub(super) fn column_name(cell: &str) -> String {
    let name = unguarded(cell.trim().trim_matches('"'));
    match name.contains(' ') && name.len() < 50 {
        true => CATALOG.spelling(name).map_or_else(|| name.to_lowercase().replace(' ', "_"), str::to_owned),
        false if name.trim_start_matches('@').starts_with(char::is_uppercase) => name.to_lowercase(),
        false => name.to_owned(),
    }
}

/// Removes the quote that keeps a spreadsheet from running a cell as a formula.
fn unguarded(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|rest| rest.starts_with(['=', '+', '-', '@', '\t'])).unwrap_or(cell)
}

/// Reads all rows.
pub(super) fn read(
    input: &mut dyn BufRead,
    header: Header,
    form: &Form,
    sink: PieceSink<'_>,
) -> io::Result<()> {
    input.read_exact(&mut vec![0; header.offset])?;
    let mut rows = RowReader::new(header.separator, Blanks::Keep);
    let (first, _) = read_row(input, &mut rows)?.unwrap_or_default();
    let mut names = Vec::from_iter(first.iter().map(|name| column_name(name)));
    names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
    if first.iter().skip(1).any(|name| name.starts_with(' ')) {
        rows.blanks = Blanks::SkipFirst;
    }
    let ends_in_line =
        names.last().is_some_and(|last| form.layout.names(Part::Line).any(|name| name == last));
    while let Some((mut cells, is_whole)) = read_row(input, &mut rows)? {
        let is_blank = |cells: &[Cow<'_, str>]| cells.iter().all(|cell| cell.trim().is_empty());
        // Joined files repeat the header.
        if is_blank(&cells) || is_header(&cells, &names) || cells == ["```"] {
            continue;
        }
        // A program that writes CSV by hand may not quote its messages.
        if ends_in_line && cells.get(names.len()..).is_some_and(|more| !is_blank(more)) {
            let line = cells.split_off(names.len() - 1).join(&char::from(header.separator).to_string());
            cells.push(line.into());
        }
        if !is_whole || !cells.get(names.len()..).is_some_and(is_blank) {
            sink(Piece::Damaged)?;
            continue;
        }
        sink(Piece::Record(to_fields(&names, &cells, form)))?;
    }
    Ok(())
}

fn is_header(cells: &[Cow<'_, str>], names: &[String]) -> bool {
    // Nearly every row differs from the header by a cell that starts with a digit, which spares building the names.
    let is_number = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
    cells.len() >= names.len()
        && cells.iter().zip(names).all(|(cell, name)| !is_number(cell) || is_number(name))
        && cells.iter().zip(names).all(|(cell, name)| column_name(cell) == *name)
}

fn to_fields<'a>(names: &'a [String], cells: &'a [Cow<'_, str>], form: &Form) -> Fields<'a> {
    let mut fields = Fields::for_record();
    for (name, cell) in names.iter().zip(cells).filter(|(_, cell)| !form.layout.is_missing(cell)) {
        let text = Value::text(unguarded(cell));
        let grouped = form
            .groups
            .iter()
            .find_map(|group| name.split_once('.').filter(|(own, _)| own.eq_ignore_ascii_case(group)));
        match grouped {
            Some(_) if cell.is_empty() => {}
            Some((group, member)) => {
                let mut value = fields.take_member(group).unwrap_or(Value::Object(Fields::default()));
                if let Value::Object(members) = &mut value {
                    members.insert(member, Value::parse(cell).unwrap_or(text));
                }
                fields.insert(group, value);
            }
            None if fields.member(name).is_some_and(|earlier| earlier.as_str() != Some("")) => {
                fields.insert(format!("{name}_{}", fields.len()), text)
            }
            None if form.quoted_cells => {
                let is_quoted = name.starts_with('@') || cell.starts_with('"');
                let value = is_quoted.then(|| Value::parse(cell)).flatten().unwrap_or(text);
                fields.insert(name.trim_start_matches('@'), value);
            }
            None => fields.insert(name, text),
        }
    }
    fields
}

/// Reads the cells of a row, and whether its quotes are closed. Unlike a lookup table's, cells keep their blanks, which
/// indent a traceback.
fn read_row<'r>(
    input: &mut dyn BufRead,
    rows: &'r mut RowReader,
) -> io::Result<Option<(Vec<Cow<'r, str>>, bool)>> {
    match rows.read(input, MAX_RECORD)? {
        Some(RowEnd::TooLong) => Err(too_long()),
        end => Ok(end.map(|end| (rows.cells().map(decode_text).collect(), end == RowEnd::Whole))),
    }
}
