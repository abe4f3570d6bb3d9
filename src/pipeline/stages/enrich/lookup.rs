//! The lookup table of `enrich`: a CSV or JSON file, read once and indexed by key.

use std::collections::BTreeSet;

use ipnet::IpNet;
use rustc_hash::{FxHashMap, FxHashSet};

use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, Cell, Constant, Field, FieldType, Presence, Schema};
use crate::base::lexer::ip_address;
use crate::pipeline::expr::field_refs;
use crate::pipeline::stages::fields::field_path::FieldPath;
use crate::pipeline::stages::watch::{StepList, Steps};

use super::table_file::{RowOffset, TableFile};
use super::{cell, write_text};

const FORMATS: &str = r#"write CSV with a header row, or JSON such as {"KEY": {"team": "shop"}}"#;

/// Fields from a CSV or JSON file, for example
/// `lookup: { file: teams.csv, key: deployment, on: name, fields: [team, owner] }`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TableSettings {
    /// Path relative to the pipeline file's directory.
    file: String,
    /// The [encoding](../reference/files.md#long-lines-and-encodings) of a file without a byte order mark, such as `windows-1252`. Default: UTF-8.
    #[serde(default)]
    encoding: Option<String>,
    /// The field of the event to look up, for example `deployment`.
    key: String,
    /// The column to match against. Default: the column named like the field, else the first CSV column, else the keys
    /// of an object of objects (that column is named `key`).
    #[serde(default)]
    on: Option<String>,
    /// The columns to add as fields. Default: all other columns.
    #[serde(default)]
    fields: Option<Vec<String>>,
    /// How the field is compared with the column. mcpp warns if none of the first 100 events has a match.
    #[serde(default, rename = "match")]
    matching: KeyMatch,
}

/// How a lookup compares.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "lowercase")]
enum KeyMatch {
    /// The texts are equal.
    #[default]
    Exact,
    /// The field is an IPv4 or IPv6 address, perhaps with a port. The column has addresses or networks such as
    /// `192.0.2.0/24`, and the longest prefix counts.
    Network,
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
    matching: KeyMatch,
    /// The prefix lengths of the networks.
    prefix_lengths: BTreeSet<u8>,
    key_steps: Steps,
    matches: Steps,
}

impl LookupTable {
    /// Reads the configured file. Errors in the file or the settings are reported to `diags`.
    pub fn read(lookup: &TableSettings, settings: &Settings<'_>, diags: &mut Diags) -> Option<LookupTable> {
        let location = |name: &str| settings.range_at(&["lookup", name]);
        let key_column = lookup.on.as_deref().unwrap_or(&lookup.key);
        let encoding = settings.encoding_at(&["lookup", "encoding"], lookup.encoding.as_deref(), diags)?;
        let (file, rows) = match TableFile::read(&lookup.file, encoding, key_column, settings) {
            Ok(read) => read,
            Err(reason) => {
                diags.error(location("file"), reason, "this file", None);
                return None;
            }
        };
        if lookup.matching == KeyMatch::Network
            && let Some(name) = file.names.iter().find(|name| starts_with_network(name))
        {
            let message = format!("{} has no column names: it has {name:?} in their place", lookup.file);
            diags.error(location("file"), message, "this file", Some(FORMATS.to_owned()));
            return None;
        }

        let find = |name: &str| file.names.iter().position(|n| n == name);
        let on = match &lookup.on {
            Some(on) => find(on),
            None => find(&lookup.key).or(file.first_is_key().then_some(0)),
        };
        let Some(on) = on else {
            if rows.len() == 1 && lookup.on.is_none() {
                let message = format!("{} is one object, which has no member `{key_column}`", lookup.file);
                diags.error(
                    location("file"),
                    message,
                    "this file",
                    Some(format!("set `on`; for a dictionary, {FORMATS}")),
                );
            } else {
                report_column(location("on"), key_column, &file.names, diags);
            }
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
        let mut prefix_lengths = BTreeSet::new();
        let mut has_networks = false;
        for row in rows {
            let Some(mut key) = key_of(&file.row(row), on) else { continue };
            if lookup.matching == KeyMatch::Network {
                let Some(network) = parse_network(&key) else {
                    let message = format!(
                        "{} has {:?}, which is no network",
                        lookup.file,
                        String::from_utf8_lossy(&key)
                    );
                    let help = Some(
                        "write networks as 192.0.2.0/24 or 2001:db8::/32, and name their column with `on`"
                            .to_owned(),
                    );
                    diags.error(location("file"), message, "this file", help);
                    return None;
                };
                prefix_lengths.insert(network.prefix_len());
                key = network_key(network);
            } else {
                has_networks = has_networks || key.contains(&b'/') && parse_network(&key).is_some();
            }
            index.push((hash(&key), row));
        }
        if has_networks && settings.at(&["lookup"]).node.get("match").is_none() {
            let message = format!("{} has networks, which equal no address", lookup.file);
            diags.warning(location("file"), message, "this file", Some("add `match: network`".to_owned()));
        }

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
            matching: lookup.matching,
            prefix_lengths,
            key_steps: Steps::default(),
            matches: Steps::default(),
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
            rows.iter().find_map(|(_, row)| seen.replace(self.indexed_key(&self.file.row(*row))?))
        })
    }

    fn indexed_key(&self, row: &[Option<Constant>]) -> Option<Vec<u8>> {
        let key = key_of(row, self.key_column)?;
        match self.matching {
            KeyMatch::Exact => Some(key),
            KeyMatch::Network => parse_network(&key).map(network_key),
        }
    }

    /// Returns the row for the value of an event's field.
    fn look_up(&self, value: &[u8]) -> Option<Vec<Option<Constant>>> {
        if self.matching == KeyMatch::Exact {
            return self.find(value);
        }
        let address = ip_address::parse(value)?;
        self.prefix_lengths
            .iter()
            .rev()
            .find_map(|length| self.find(&network_key(IpNet::new(address, *length).ok()?)))
    }

    /// Returns the last row with this key.
    fn find(&self, key: &[u8]) -> Option<Vec<Option<Constant>>> {
        let wanted = hash(key);
        let end = self.index.partition_point(|(hash, _)| *hash <= wanted);
        let candidates = self.index[..end].iter().rev().take_while(|(hash, _)| *hash == wanted);
        candidates
            .map(|(_, row)| self.file.row(*row))
            .find(|row| self.indexed_key(row).as_deref() == Some(key))
    }

    /// Adds the columns to the schema.
    pub fn check(&self, input: &Schema, output: &mut Schema, settings: &Settings<'_>, diags: &mut Diags) {
        field_refs::check_field(&self.key_name, settings.range_at(&["lookup", "key"]), input, diags);
        for (field, ty, _) in &self.columns {
            output.set(*field, *ty, Presence::Maybe, "enrich");
        }
    }

    /// Watches for a key that no event has, or that matches no row.
    pub fn watch(&mut self, list: &mut StepList<'_>) {
        self.key_steps =
            list.single_source(FieldPath::new(&self.key_name), list.settings.range_at(&["lookup", "key"]));
        let failure = format!("the lookup has matched no event's `{}` so far", self.key_name);
        self.matches = list.effect(&["lookup", "file"], failure, "check `key`, `on` and `match`");
    }

    /// Adds the values of the matching table entry to each row.
    pub fn apply(&self, batch: &mut Batch) {
        self.key_steps.observe(batch);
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
                    let Some(values) = self.look_up(&text) else { continue };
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
        self.matches.report(batch, self.key, |_| !cache.is_empty());
    }
}

/// Parses a network. An address alone is a network of one.
fn parse_network(text: &[u8]) -> Option<IpNet> {
    let Ok(network) = str::from_utf8(text).ok()?.trim().parse::<IpNet>() else {
        return ip_address::parse(text).map(IpNet::from);
    };

    // IPv4 in IPv6's notation has 96 more bits.
    let address = network.network().to_canonical();
    let extra_bits = if address == network.network() { 0 } else { 96 };
    IpNet::new(address, network.prefix_len() - extra_bits).ok()
}

/// Whether a column's name is rather a row of CSV or of a YAML dictionary.
fn starts_with_network(name: &str) -> bool {
    let first = name.split(['"', '\'', ' ']).find(|word| !word.is_empty()).unwrap_or_default();
    parse_network(first.strip_suffix(':').unwrap_or(first).as_bytes()).is_some()
}

/// The one spelling of a network.
fn network_key(network: IpNet) -> Vec<u8> {
    network.trunc().to_string().into_bytes()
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
