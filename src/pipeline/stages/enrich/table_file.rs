//! The file of a lookup table: CSV or JSON. It stays in memory as text, and a row is decoded when it is needed.

use std::borrow::Cow;
use std::fmt;

use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Map, Value as Json};

use crate::base::config::Settings;
use crate::base::event::{Constant, FieldType};
use crate::base::lexer::encoding::TextEncoding;

use super::{csv, type_of};

/// The start of a row in the text.
pub(super) type RowOffset = u32;

/// The column that the keys of an object of objects become.
const KEY: &str = "key";

#[derive(Clone, Copy, PartialEq, Eq)]
enum TableFormat {
    Csv {
        separator: char,
    },
    /// A list of objects, or one object per line.
    Objects,
    /// An object of objects. A row starts at its key.
    KeyedObjects,
}

/// A validated table.
pub(super) struct TableFile {
    text: String,
    format: TableFormat,
    /// The column names.
    pub names: Vec<String>,
    /// The types of the JSON columns that have values.
    types: Vec<Option<FieldType>>,
}

impl TableFile {
    /// Reads a file and lists its rows. `key_column` is a name that a CSV header is expected to have.
    pub fn read(
        path: &str,
        encoding: TextEncoding,
        key_column: &str,
        settings: &Settings<'_>,
    ) -> Result<(TableFile, Vec<RowOffset>), String> {
        let too_large = || format!("{path} has 4 GiB or more; remove unused rows and columns");
        let bytes = settings.read_file_within(path, RowOffset::MAX.into())?.ok_or_else(too_large)?;
        let Some(text) = encoding.decode_file(&bytes).map(Cow::into_owned) else {
            let name = TextEncoding::from_mark(&bytes).unwrap_or(encoding).name();
            return Err(format!(
                "{path} has bytes that are not {name}; name its encoding, as in `encoding: windows-1252`"
            ));
        };
        drop(bytes);
        RowOffset::try_from(text.len()).map_err(|_| too_large())?;
        TableFile::parse(text, key_column).map_err(|reason| format!("{path}: {reason}"))
    }

    fn parse(text: String, key_column: &str) -> Result<(TableFile, Vec<RowOffset>), String> {
        let mut rows = Vec::new();
        let offset = |row: &str| (row.as_ptr().addr() - text.as_ptr().addr()) as RowOffset;
        let json = skip_comments(&text);
        if !json.trim_start().starts_with(['[', '{']) {
            let layout = csv::scan(&text, key_column, |row| rows.push(offset(row)))?;
            let format = TableFormat::Csv { separator: layout.separator };
            return Ok((TableFile { text, format, names: layout.header, types: Vec::new() }, rows));
        }
        let (format, starts) = scan_json(json)?;
        rows.extend(starts.into_iter().map(|row| offset(row.get())));
        let mut file = TableFile { text, format, names: Vec::new(), types: Vec::new() };
        file.find_columns(&rows)?;
        Ok((file, rows))
    }

    /// Collects the names and types of the members of JSON rows.
    fn find_columns(&mut self, rows: &[RowOffset]) -> Result<(), String> {
        if self.format == TableFormat::KeyedObjects {
            self.names.push(KEY.to_owned());
        }
        for (at, row) in rows.iter().enumerate() {
            let object =
                self.object(*row).ok_or_else(|| format!("not a list of objects: see entry {}", at + 1))?;
            for (name, value) in object {
                let column = self.names.iter().position(|known| *known == name).unwrap_or(self.names.len());
                if column == self.names.len() {
                    self.names.push(name);
                }
                self.types.resize(self.names.len(), None);
                if let Some(ty) = constant(&value).as_ref().map(type_of) {
                    let is_uniform = self.types[column].is_none_or(|known| known == ty);
                    self.types[column] = Some(if is_uniform { ty } else { FieldType::Json });
                }
            }
        }
        if self.names.is_empty() { Err("the file has no fields".to_owned()) } else { Ok(()) }
    }

    /// Whether the first column is the default key column.
    pub fn first_is_key(&self) -> bool {
        self.format != TableFormat::Objects
    }

    /// The type that all values of a column have, else JSON.
    pub fn column_type(&self, column: usize) -> FieldType {
        self.types.get(column).copied().flatten().unwrap_or(FieldType::Text)
    }

    /// Decodes a row to one value per column.
    pub fn row(&self, row: RowOffset) -> Vec<Option<Constant>> {
        if let TableFormat::Csv { separator } = self.format {
            let values =
                csv::take_record(&mut &self.text[row as usize..], separator).expect("the row was validated");
            return values
                .iter()
                .map(|value| (!value.is_empty()).then(|| Constant::Text((&**value).into())))
                .collect();
        }
        let object = self.object(row).expect("the row was validated");
        self.names.iter().map(|name| constant(object.get(name)?)).collect()
    }

    fn object(&self, row: RowOffset) -> Option<Map<String, Json>> {
        let first_object =
            |text: &str| Deserializer::from_str(text).into_iter::<Map<String, Json>>().next()?.ok();
        let text = &self.text[row as usize..];
        if self.format == TableFormat::Objects {
            return first_object(text);
        }
        let mut values = Deserializer::from_str(text).into_iter::<Json>();
        let key = values.next()?.ok()?;
        let mut object = first_object(text[values.byte_offset()..].split_once(':')?.1)?;
        object.insert(KEY.to_owned(), key);
        Some(object)
    }
}

/// Removes comment lines before JSON. Other text keeps them: a CSV header may start with `#`.
fn skip_comments(text: &str) -> &str {
    let mut rest = text.trim_start();
    while rest.starts_with('#') || rest.starts_with("//") {
        rest = rest.split_once('\n').map_or("", |(_, rest)| rest.trim_start());
    }
    let members = rest.trim_start_matches(|c: char| c == '[' || c.is_whitespace()).strip_prefix('{');
    let has_comments = rest.len() < text.trim_start().len();
    if has_comments && members.is_some_and(|members| members.trim_start().starts_with('"')) {
        rest
    } else {
        text
    }
}

/// Returns the format of a JSON table and the value with which each row starts.
fn scan_json(text: &str) -> Result<(TableFormat, Vec<&RawValue>), String> {
    if text.trim_start().starts_with('[') {
        let rows = serde_json::from_str(text).map_err(|e| format!("not a list of objects: {e}"))?;
        return Ok((TableFormat::Objects, rows));
    }
    let rows: Result<Vec<&RawValue>, _> = Deserializer::from_str(text).into_iter().collect();
    let rows = rows.map_err(|e| format!("not an object: {e}"))?;
    if rows.len() == 1
        && let Ok(keys) = Deserializer::from_str(text).deserialize_map(KeysOfObjects)
        && !keys.is_empty()
    {
        return Ok((TableFormat::KeyedObjects, keys));
    }
    Ok((TableFormat::Objects, rows))
}

/// Lists the keys of an object, and fails unless all its values are objects.
struct KeysOfObjects;

impl<'de> Visitor<'de> for KeysOfObjects {
    type Value = Vec<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of objects")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut keys = Vec::new();
        while let Some((key, _)) = map.next_entry::<&'de RawValue, Map<String, Json>>()? {
            keys.push(key);
        }
        Ok(keys)
    }
}

/// Converts a JSON value to a constant; `None` for null.
pub fn constant(json: &Json) -> Option<Constant> {
    Some(match json {
        Json::Null => return None,
        Json::String(text) => Constant::Text(text.as_str().into()),
        Json::Bool(b) => Constant::Bool(*b),
        Json::Number(n) => match n.as_i64() {
            Some(n) => Constant::Int(n),
            None => Constant::Float(n.as_f64()?),
        },
        Json::Array(_) | Json::Object(_) => Constant::Json(json.to_string().into()),
    })
}
