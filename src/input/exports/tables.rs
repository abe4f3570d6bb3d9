//! Streams the rows of CSV as services and spreadsheets save it: with any usual separator, and titles above the header.

use std::io::{self, BufRead};

use serde_json::Value;

use super::layouts::{CATALOG, Fields, Layout, Part};
use super::pieces::{MAX_RECORD, Piece, PieceSink, decode_text, too_long};
use crate::event::Level;

const SEPARATORS: [u8; 4] = [b',', b';', b'\t', b'|'];

/// The header is among this many lines.
const MAX_HEADER_LINE: usize = 8;

/// The start of a table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    offset: usize,
    separator: u8,
}

/// The lines at the start of a text that may be a header, each with its names.
pub(super) fn headers(head: &[u8]) -> Vec<(Header, Fields)> {
    let (mut all, mut offset) = (Vec::new(), 0);
    for line in head.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')).take(2 * MAX_HEADER_LINE) {
        // A log's own line, which may be followed by a table that the server printed.
        let word = line.split(|byte| !byte.is_ascii_alphabetic()).next().unwrap_or_default();
        let has_level = Level::parse(word).is_some()
            && (word.iter().all(u8::is_ascii_uppercase) || line.get(word.len()) == Some(&b':'));
        if has_level
            || matches!(line, [b'{' | b'[', ..])
            || crate::lexer::timestamp::parse_time_prefix(line).is_some()
        {
            break;
        }
        for separator in SEPARATORS.into_iter().filter(|separator| line.contains(separator)) {
            if let Ok(Some((names, true))) = read_row(&mut &*line, separator, false) {
                let names = names.iter().map(|name| (column_name(name), Value::Bool(true)));
                all.push((Header { offset, separator }, names.collect()));
            }
        }
        offset += line.len();
    }
    all
}

/// A column's name, without the capitals and blanks that a person may have given it.
fn column_name(cell: &str) -> String {
    let name = unguarded(cell.trim_start_matches('\u{feff}').trim().trim_matches('"'));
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
    layout: &Layout,
    sink: PieceSink<'_>,
) -> io::Result<()> {
    input.read_exact(&mut vec![0; header.offset])?;
    let (first, _) = read_row(input, header.separator, false)?.unwrap_or_default();
    let mut names = Vec::from_iter(first.iter().map(|name| column_name(name)));
    names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
    let is_spaced = first.iter().skip(1).any(|name| name.starts_with(' '));
    let ends_in_line = names.last().is_some_and(|last| layout.names(Part::Line).any(|name| name == last));
    while let Some((mut cells, is_whole)) = read_row(input, header.separator, is_spaced)? {
        let is_blank = |cells: &[String]| cells.iter().all(|cell| cell.trim().is_empty());
        // Joined files repeat the header.
        if is_blank(&cells)
            || cells.iter().map(|cell| column_name(cell)).take(names.len()).eq(names.iter().cloned())
            || cells == ["```"]
        {
            continue;
        }
        // A program that writes CSV by hand may not quote its messages.
        if ends_in_line && cells.get(names.len()..).is_some_and(|more| !is_blank(more)) {
            let line = cells.split_off(names.len() - 1).join(&char::from(header.separator).to_string());
            cells.push(line);
        }
        if !is_whole || !cells.get(names.len()..).is_some_and(is_blank) {
            sink(Piece::Damaged)?;
            continue;
        }
        let mut fields = Fields::new();
        for (name, cell) in names.iter().zip(&cells).filter(|(_, cell)| !layout.missing.contains(cell)) {
            let (text, typed) = (|| Value::from(unguarded(cell)), || serde_json::from_str(cell).ok());
            let is_group = |name: &str| layout.groups.iter().any(|group| group.eq_ignore_ascii_case(name));
            match name.split_once('.').filter(|(group, _)| is_group(group)) {
                Some(_) if cell.is_empty() => {}
                None if fields.get(name).is_some_and(|earlier| earlier != "") => {
                    drop(fields.insert(format!("{name}_{}", fields.len()), text()))
                }
                Some((group, member)) => {
                    if let Value::Object(group) = fields.entry(group).or_insert(Fields::new().into()) {
                        group.insert(member.to_owned(), typed().unwrap_or_else(text));
                    }
                }
                None if layout.quoted_cells => {
                    let is_quoted = name.starts_with('@') || cell.starts_with('"');
                    let value = is_quoted.then(typed).flatten().unwrap_or_else(text);
                    fields.insert(name.trim_start_matches('@').to_owned(), value);
                }
                None => drop(fields.insert(name.clone(), text())),
            }
        }
        sink(Piece::Record(fields))?;
    }
    Ok(())
}

/// Reads the cells of a row, and whether its quotes are closed. Unlike a lookup table's, cells keep their blanks, which
/// indent a traceback. If it `is_spaced`, the first belongs to the separator.
fn read_row(
    input: &mut dyn BufRead,
    separator: u8,
    is_spaced: bool,
) -> io::Result<Option<(Vec<String>, bool)>> {
    let (mut cells, mut cell, mut size) = (Vec::new(), Vec::new(), 0);
    let (mut is_quoted, mut in_quotes, mut has_ended) = (false, false, false);
    let mut previous = 0;
    while !has_ended {
        let (bytes, mut used) = (input.fill_buf()?, 0);
        has_ended = bytes.is_empty();
        for &byte in bytes {
            used += 1;
            let follows_separator = std::mem::replace(&mut previous, byte) == separator && !in_quotes;
            match byte {
                b' ' if is_spaced && follows_separator => {}
                b'"' if in_quotes => in_quotes = false,
                b'"' if is_quoted => {
                    cell.push(byte);
                    in_quotes = true;
                }
                b'"' if cell.len() < 4 && cell.trim_ascii().is_empty() => {
                    cell.clear();
                    (is_quoted, in_quotes) = (true, true);
                }
                _ if in_quotes => cell.push(byte),
                b'\n' | b'\r' => {
                    has_ended = true;
                    break;
                }
                _ if byte == separator => {
                    cells.push(decode_text(&std::mem::take(&mut cell)));
                    is_quoted = false;
                }
                _ => {
                    cell.push(byte);
                    is_quoted = false;
                }
            }
        }
        input.consume(used);
        size += used;
        if size + size_of_val(&*cells) > MAX_RECORD {
            return Err(too_long());
        }
    }
    cells.push(decode_text(&cell));
    Ok((size > 0).then_some((cells, !in_quotes)))
}
