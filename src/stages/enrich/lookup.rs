//! The lookup table of `enrich`: a CSV or JSON file, read once and indexed by key.

use rustc_hash::{FxHashMap, FxHashSet};

use crate::config::{Diags, Settings};
use crate::event::{Batch, Cell, Constant, Field, FieldType, Presence, Schema};
use crate::expr::field_refs;

use super::table_file::{RowOffset, TableFile};
use super::{cell, write_text};

/// Fields from a CSV or JSON file, for example
/// `lookup: { file: teams.csv, key: deployment, on: name, fields: [team, owner] }`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TableSettings {
    /// Path relative to the pipeline file's directory.
    file: String,
    /// The field of the event to look up, for example `deployment`.
    key: String,
    /// The column to match against. Default: the column named like the field, else the first CSV column, else the keys
    /// of an object of objects (that column is named `key`).
    #[serde(default)]
    on: Option<String>,
    /// The columns to add as fields. Default: all other columns.
    #[serde(default)]
    fields: Option<Vec<String>>,
}

/// An indexed lookup file.
pub struct LookupTable {
    key: Field,
    key_name: String,
    key_column: usize,
    /// The fields to add, each with its column.
    columns: Vec<(Field, FieldType, usize)>,
    file: TableFile,
    /// The hash of each row's key, sorted.
    index: Vec<(u32, RowOffset)>,
}

impl LookupTable {
    /// Reads the configured file. Errors in the file or the settings are reported to `diags`.
    pub fn read(lookup: &TableSettings, settings: &Settings<'_>, diags: &mut Diags) -> Option<LookupTable> {
        let location = |name: &str| settings.range_at(&["lookup", name]);
        let key_column = lookup.on.as_deref().unwrap_or(&lookup.key);
        let (file, rows) = match TableFile::read(&lookup.file, key_column, settings) {
            Ok(read) => read,
            Err(reason) => {
                diags.error(location("file"), reason, "this file", None);
                return None;
            }
        };
        let find = |name: &str| file.names.iter().position(|n| n == name);
        let on = match &lookup.on {
            Some(on) => find(on),
            None => find(&lookup.key).or(file.first_is_key().then_some(0)),
        };
        let Some(on) = on else {
            report_column(location("on"), key_column, &file.names, diags);
            return None;
        };
        let mut wanted = Vec::new();
        match &lookup.fields {
            None => {
                wanted.extend((0..file.names.len()).filter(|at| *at != on && !file.names[*at].is_empty()))
            }
            Some(fields) => {
                for (at, name) in fields.iter().enumerate() {
                    match find(name) {
                        Some(column) => wanted.push(column),
                        None => {
                            let range = settings.range_at(&["lookup", "fields", &at.to_string()]);
                            report_column(range, name, &file.names, diags);
                        }
                    }
                }
            }
        }
        let mut columns = Vec::new();
        for &column in &wanted {
            let name = &file.names[column];
            let field = Field::named(name);
            let ty = file.column_type(column);
            if super::is_core(field) || matches!(name.as_str(), "deployment" | "template" | "container") {
                let message = format!("`{name}` of {} cannot be added", lookup.file);
                let help = Some("name the columns to add with `fields`".to_owned());
                diags.error(location("fields"), message, "the source sets that field", help);
            } else if let Some(known) = field.known()
                && known.ty != ty
            {
                let message = format!("`{name}` is {}, the file has {ty}", known.ty);
                diags.error(location("file"), message, "type mismatch", None);
            }
            columns.push((field, ty, column));
        }
        let mut index = Vec::with_capacity(rows.len());
        index.extend(rows.into_iter().filter_map(|row| Some((hash(&key_of(&file.row(row), on)?), row))));
        index.sort_unstable();
        if index.is_empty() || (columns.is_empty() && lookup.fields.is_none()) {
            let missing = if index.is_empty() { "no row with a key" } else { "no column besides the key" };
            let help = "use CSV with a header row and commas, semicolons or tabs, or JSON objects".to_owned();
            diags.warning(
                location("file"),
                format!("this lookup adds nothing: {} has {missing}", lookup.file),
                "this file",
                Some(help),
            );
        }
        let table = LookupTable {
            key: Field::named(&lookup.key),
            key_name: lookup.key.clone(),
            key_column: on,
            columns,
            file,
            index,
        };
        if let Some(key) = table.find_duplicate() {
            let key = String::from_utf8_lossy(&key);
            let message = format!("{} has `{key}` more than once; the last entry is used", lookup.file);
            diags.warning(location("file"), message, "this file", None);
        }
        Some(table)
    }

    /// Returns a key that several rows have.
    fn find_duplicate(&self) -> Option<Vec<u8>> {
        let mut collisions = self.index.chunk_by(|a, b| a.0 == b.0).filter(|rows| rows.len() > 1);
        collisions.find_map(|rows| {
            let mut seen = FxHashSet::default();
            rows.iter().find_map(|(_, row)| seen.replace(key_of(&self.file.row(*row), self.key_column)?))
        })
    }

    /// Returns the last row with this key.
    fn find(&self, key: &[u8]) -> Option<Vec<Option<Constant>>> {
        let wanted = hash(key);
        let end = self.index.partition_point(|(hash, _)| *hash <= wanted);
        let candidates = self.index[..end].iter().rev().take_while(|(hash, _)| *hash == wanted);
        candidates
            .map(|(_, row)| self.file.row(*row))
            .find(|row| key_of(row, self.key_column).as_deref() == Some(key))
    }

    /// Adds the columns to the schema.
    pub fn check(&self, input: &Schema, output: &mut Schema, settings: &Settings<'_>, diags: &mut Diags) {
        field_refs::check_field(&self.key_name, settings.range_at(&["lookup", "key"]), input, diags);
        for (field, ty, _) in &self.columns {
            output.set(*field, *ty, Presence::Maybe, "enrich");
        }
    }

    /// Adds the values of the matching table entry to each row.
    pub fn apply(&self, batch: &mut Batch) {
        let mut cache: FxHashMap<Vec<u8>, Vec<Cell>> = FxHashMap::default();
        let mut text = Vec::new();
        for row in 0..batch.rows.len() {
            if !batch.rows[row].alive() {
                continue;
            }
            text.clear();
            if !write_text(batch.value(row, self.key), &mut text) {
                continue;
            }
            let cells = match cache.get(&text) {
                Some(cells) => cells,
                None => {
                    let Some(values) = self.find(&text) else { continue };
                    let values = self.columns.iter().map(|(.., column)| values[*column].as_ref());
                    let cells = values.map(|value| value.map_or(Cell::Missing, |c| cell(batch, c))).collect();
                    &*cache.entry(text.clone()).or_insert(cells)
                }
            };
            for ((field, ..), value) in self.columns.iter().zip(cells) {
                if *value != Cell::Missing {
                    batch.set(row, *field, *value);
                }
            }
        }
    }
}

fn key_of(row: &[Option<Constant>], column: usize) -> Option<Vec<u8>> {
    let mut key = Vec::new();
    write_text(row[column].as_ref()?.as_value(), &mut key).then_some(key)
}

pub(super) fn hash(key: &[u8]) -> u32 {
    xxhash_rust::xxh3::xxh3_64(key) as u32
}

fn report_column(range: std::ops::Range<usize>, name: &str, names: &[String], diags: &mut Diags) {
    let help = format!("available columns: {}", names.join(", "));
    diags.error(range, format!("the file has no column `{name}`"), "no such column", Some(help));
}
