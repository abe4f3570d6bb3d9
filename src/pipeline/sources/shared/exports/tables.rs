//! Streams the rows of CSV as services and spreadsheets save it: with any usual separator, and titles above the header.

use std::borrow::Cow;
use std::io::{self, BufRead};

use serde::{Deserialize, Serialize};

use super::pieces::{MAX_RECORD, Piece, PieceSink, decode_text, too_long, write_row};
use crate::base::event::Level;
use crate::base::lexer::csv::{Blanks, RowEnd, RowReader};
use crate::pipeline::sources::shared::envelope::catalog::{CATALOG, Form};
use crate::pipeline::sources::shared::envelope::fields::{Fields, Value};
use crate::pipeline::sources::shared::envelope::layout::Part;

const SEPARATORS: [u8; 4] = *b",;\t|";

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
            && line.get(word.len()) != Some(&b'_')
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

fn column_name(cell: &str) -> String {
    CATALOG.column_name(unguarded(cell.trim().trim_matches('"')))
}

/// Removes the quote that keeps a spreadsheet from running a cell as a formula.
fn unguarded(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|rest| rest.starts_with(['=', '+', '-', '@', '\t'])).unwrap_or(cell)
}

/// The columns of a table. A checkpoint saves them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Columns {
    /// The [key](Form::key) of its form.
    form: String,
    names: Vec<String>,
    separator: u8,
    /// A blank follows each separator.
    is_padded: bool,
    ends_in_line: bool,
}

/// A line of a table that is read as it grows.
#[derive(Debug, PartialEq)]
pub(crate) enum TableLine {
    /// A record, as the row that an export would have.
    Row(Vec<u8>),
    /// The header, or empty cells.
    NoRecord,
    /// Its last cell goes on in the next line.
    OpenCell,
    Other,
}

impl Columns {
    /// Reads a table up to the end of its header.
    pub(super) fn read(input: &mut dyn BufRead, header: Header, form: &Form) -> io::Result<Columns> {
        input.read_exact(&mut vec![0; header.offset])?;
        let mut rows = RowReader::new(header.separator, Blanks::Keep);
        let (first, _) = read_row(input, &mut rows)?.unwrap_or_default();
        let mut names = Vec::from_iter(first.iter().map(|name| column_name(name)));
        names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
        Ok(Columns {
            form: form.key().into_owned(),
            separator: header.separator,
            is_padded: first.iter().skip(1).any(|name| name.starts_with(' ')),
            ends_in_line: names
                .last()
                .is_some_and(|last| form.layout.names(Part::Line).any(|name| name == last)),
            names,
        })
    }

    pub(crate) fn reader(&self) -> RowReader {
        RowReader::new(self.separator, if self.is_padded { Blanks::SkipFirst } else { Blanks::Keep })
    }

    /// Frames a single line.
    pub(crate) fn frame(&self, mut line: &[u8], reader: &mut RowReader) -> TableLine {
        let (Some(form), Ok(row)) = (CATALOG.form(&self.form), read_row(&mut line, reader)) else {
            return TableLine::Other;
        };
        let Some((mut cells, is_whole)) = row else { return TableLine::NoRecord };
        match self.to_piece(&mut cells, is_whole, form) {
            None => TableLine::NoRecord,
            Some(Piece::Record(fields)) => {
                let mut row = Vec::new();
                write_row(&self.form, &fields, &mut row);
                TableLine::Row(row)
            }
            Some(_) if is_whole => TableLine::Other,
            Some(_) => TableLine::OpenCell,
        }
    }

    fn to_piece<'a>(
        &'a self,
        cells: &'a mut Vec<Cow<'_, str>>,
        is_whole: bool,
        form: &Form,
    ) -> Option<Piece<'a>> {
        let names = &self.names;
        let is_blank = |cells: &[Cow<'_, str>]| cells.iter().all(|cell| cell.trim().is_empty());
        // Joined files repeat the header.
        if is_blank(cells) || is_header(cells, names) || *cells == ["```"] {
            return None;
        }
        // A program that writes CSV by hand may not quote its messages.
        if self.ends_in_line && cells.get(names.len()..).is_some_and(|more| !is_blank(more)) {
            let line = cells.split_off(names.len() - 1).join(&char::from(self.separator).to_string());
            cells.push(line.into());
        }
        let is_valid = is_whole && cells.get(names.len()..).is_some_and(is_blank);
        Some(if is_valid { Piece::Record(to_fields(names, cells, form)) } else { Piece::Damaged })
    }
}

/// Reads all rows.
pub(super) fn read(
    input: &mut dyn BufRead,
    header: Header,
    form: &Form,
    sink: PieceSink<'_>,
) -> io::Result<()> {
    let columns = Columns::read(input, header, form)?;
    let mut rows = columns.reader();
    while let Some((mut cells, is_whole)) = read_row(input, &mut rows)? {
        columns.to_piece(&mut cells, is_whole, form).map_or(Ok(()), &mut *sink)?;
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
