//! CSV with named columns. Each cell of a row is a group of the rule.
//!
//! * A record matches if it is exactly one row with one cell per column, and is not a header.
//! * A header is recognised by its text alone, because reading may start anywhere in a log.

use std::cell::RefCell;

use super::groups::Groups;
use super::{Alternative, GroupSearch, GroupTarget, PatternError, PatternRule, parse_typed_name, target};
use crate::base::config::{Diags, Settings};
use crate::base::event::FieldType;
use crate::base::lexer::csv::{Blanks, RowEnd, RowReader};
use crate::base::lexer::encoding::without_mark;

thread_local! {
    /// The lane's readers, one per separator. Building one takes far longer than reading a row.
    static READERS: RefCell<Vec<RowReader>> = RefCell::default();
}

/// The layout of a row.
#[derive(Clone, Debug)]
pub(super) struct CsvLayout {
    separator: u8,
    /// A skipped column is `None`.
    columns: Vec<Option<CsvColumn>>,
}

#[derive(Clone, Debug)]
struct CsvColumn {
    name: String,
    target: GroupTarget,
}

/// Compiles the setting `csv`, and reports each error with its location. `path` leads to the list of names.
pub fn compile(
    names: &[String],
    path: &[&str],
    separator: &str,
    settings: &Settings<'_>,
    diags: &mut Diags,
) -> Option<PatternRule> {
    let mut columns = Vec::new();
    for (at, name) in names.iter().enumerate() {
        match parse_column(name, &columns) {
            Ok(column) => columns.push(column),
            Err(PatternError { part, message, help }) => {
                let range = settings.range_in(&[path, &[&at.to_string()]].concat(), part);
                diags.error(range, message, "this column", Some(help));
            }
        }
    }

    if names.iter().all(|name| name == "_") {
        let help = Some("write csv: [timestamp, level, message]".to_owned());
        diags.error(settings.range_at(path), "`csv` names no column, so it extracts nothing", "here", help);
    }

    if separator.len() != 1 || separator.contains(['"', '\r', '\n']) {
        let message = format!("cannot separate cells with '{}'", separator.escape_debug());
        let help =
            r#"write one ASCII character such as ";" or "\t", or use `pattern` for a longer separator"#;
        diags.error(settings.range_at(&["csv", "separator"]), message, "here", Some(help.to_owned()));
        return None;
    }

    let numbered = (1..).zip(&columns);
    let groups =
        numbered.filter_map(|(group, column)| Some((group, column.as_ref()?.target.clone()))).collect();
    let search = GroupSearch::Csv(CsvLayout { separator: separator.as_bytes()[0], columns });
    Some(PatternRule { alternatives: vec![Alternative { search, groups }], ..PatternRule::default() })
}

fn parse_column(text: &str, earlier: &[Option<CsvColumn>]) -> Result<Option<CsvColumn>, PatternError> {
    if text == "_" {
        return Ok(None);
    }

    let column = parse_typed_name(text, 0).map(|(name, ty)| CsvColumn { target: target(&name, ty), name })?;
    if earlier.iter().flatten().any(|other| other.name == column.name) {
        return Err(PatternError {
            part: 0..column.name.len(),
            message: format!("two columns are named '{}'", column.name),
            help: "rename one, or write _ to skip it".to_owned(),
        });
    }
    Ok(Some(column))
}

impl CsvLayout {
    /// Stores the cells of a record in `groups`. Returns whether the record matches.
    pub(super) fn split(&self, record: &[u8], groups: &mut Groups) -> bool {
        READERS.with_borrow_mut(|readers| {
            let reader = reader_for(readers, self.separator);
            if !self.read_row(reader, record) || self.is_header(reader) {
                return false;
            }

            groups.set_cells(record, self.separator, reader.cells());
            true
        })
    }

    fn read_row(&self, reader: &mut RowReader, record: &[u8]) -> bool {
        let mut rest = without_mark(record);
        let is_whole = matches!(reader.read(&mut rest, usize::MAX), Ok(Some(RowEnd::Whole)));
        is_whole && rest.trim_ascii().is_empty() && reader.cells().count() == self.columns.len()
    }

    /// Whether all named cells repeat their column's name, or one cell can only be a title.
    fn is_header(&self, row: &RowReader) -> bool {
        let mut repeats_all_names = true;
        for (column, cell) in self.columns.iter().zip(row.cells()) {
            let Some(column) = column else { continue };
            let repeats_name = cell.eq_ignore_ascii_case(column.name.as_bytes());
            if repeats_name && column.target.ty() != FieldType::Text {
                return true;
            }

            let is_word_for_time =
                column.target.ty() == FieldType::Time && cell.iter().any(u8::is_ascii_alphabetic);
            if is_word_for_time && !row.cells().flatten().any(u8::is_ascii_digit) {
                return true;
            }

            repeats_all_names &= repeats_name;
        }
        repeats_all_names
    }
}

fn reader_for(readers: &mut Vec<RowReader>, separator: u8) -> &mut RowReader {
    let at = readers.iter().position(|reader| reader.separator() == separator).unwrap_or(readers.len());
    if at == readers.len() {
        readers.push(RowReader::new(separator, Blanks::Trim));
    }
    &mut readers[at]
}
