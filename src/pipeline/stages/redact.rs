//! `redact`: overwrites secrets with `*` in place.
//!
//! * It searches the raw record and every text field, so no span, dead letter or raw output exposes a secret.
//! * It searches escaped text in unescaped form, through nested layers (a JSON string inside a JSON string), and
//!   overwrites the escaped bytes.
//! * A secret found in one text of an event is also masked in its other texts. This covers copies without context and
//!   records wrapped in the middle of a secret.
//! * JSON stays valid: escapes are overwritten whole, and a number becomes 0.
//! * The [values that the user has chosen](chosen_values) are replaced afterwards.
//! * A record without any prefilter literal costs one search.
//!
//! It cannot detect a secret that looks like an ordinary word and follows no recognisable name.

use std::ops::Range;

use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, Cell, Field, RecordField, Schema, Span, json};
use crate::base::masking::json_layout::{self, JsonScalar, ScalarKind};
use crate::base::masking::mask::{self, SecretSpan, UnescapedLayers, is_whole_word};
use crate::base::masking::own_secrets::OwnSecrets;
use crate::base::masking::private_keys;
use crate::base::masking::secret_names::{self, NameKind};
use crate::base::masking::secret_patterns::SecretPatterns;
use crate::base::masking::secret_values::is_secret_value;
use crate::base::masking::value_patterns::{AddressKinds, CustomPattern};
use crate::pipeline::stages::fields::record_fields;
use crate::pipeline::stages::watch::StepList;

use super::{Concealment, Map, Stage, StageKind};

mod chosen_values;
mod clean_fields;
mod labels;
mod masked_keys;
mod open_keys;
mod payloads;
mod quoted_rows;
mod settings;

use chosen_values::{BatchValues, ChosenValues, Replacement};
use clean_fields::CleanFields;
use open_keys::{MAX_KEY_RECORDS, OpenKeys};
use settings::PayloadSetting;
pub use settings::{RedactSettings, SecretSettings};

/// A record with more keys gets a full search, which costs less than finding the key at each hit.
const MAX_SCANNED_KEYS: usize = 64;

/// Limits the search for the copies of short matches in one event.
const MAX_WORDS: usize = 64;

/// `redact`
pub const KIND: StageKind = StageKind {
    name: "redact",
    summary: "masks keys, tokens, passwords and matches of custom patterns",
    schema: || schemars::schema_for!(RedactSettings),
    build,
};

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let config: RedactSettings = settings.read(diags)?;
    let secrets = config.secrets().compile(settings, diags);
    let replacement = config.read_replacement(settings, diags)?;
    if diags.has_errors() {
        return None;
    }

    Some(Stage::Map(Box::new(Redact { payloads: config.payloads, ..Redact::new(secrets, replacement) })))
}

/// Builds the stage as `redact: {}` does.
pub fn with_defaults() -> Stage {
    Stage::Map(Box::new(Redact::new(OwnSecrets::default(), Replacement::Stars)))
}

/// The same for a report, which quotes only some records. A user's own secrets may be in any name, so then all are masked.
pub fn for_reports() -> Stage {
    let masks_quoted_only = OwnSecrets::installed().is_none();
    Stage::Map(Box::new(Redact {
        masks_quoted_only,
        ..Redact::new(OwnSecrets::default(), Replacement::Stars)
    }))
}

struct Redact {
    rules: SecretPatterns,
    /// All rules, if `chosen` has some of them. A label gets stars in place of a hash.
    label_rules: Option<SecretPatterns>,
    chosen: Option<ChosenValues>,
    open_keys: OpenKeys,
    payloads: PayloadSetting,
    /// See [`quoted_rows`].
    masks_quoted_only: bool,
}

impl Map for Redact {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        if input.unnested && !input.redacted {
            let message = "`redact` would miss secrets that only the whole record shows";
            diags.error(
                settings.range(),
                message,
                "after `unnest`",
                Some("put a `redact` before `unnest`".to_owned()),
            );
        }

        let mut schema = input.clone();
        schema.redacted = true;
        schema
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        list.hide_values();
        list.paths().lock().hides_others |= list.settings.node.get("names").is_some();
        if let Some(chosen) = &mut self.chosen {
            chosen.watch(list);
        }
    }

    fn concealment(&self) -> Option<Concealment> {
        Some(Concealment::MasksText)
    }

    fn apply(&self, batch: &mut Batch) {
        if !self.masks_quoted_only {
            labels::mask(batch, self.label_rules.as_ref().unwrap_or(&self.rules));
        }
        self.mask_values(batch);
        // A secret that only an argument names may have a copy elsewhere, so this comes last.
        if self.payloads == PayloadSetting::Remove {
            payloads::remove(batch);
        }
    }
}

impl Redact {
    /// A stage for these secrets and those of the rules files.
    fn new(mut secrets: OwnSecrets, replacement: Replacement) -> Redact {
        secrets.extend(OwnSecrets::installed().cloned().unwrap_or_default());
        let label_rules = matches!(replacement, Replacement::Hash(_)).then(|| secrets.to_patterns());
        let (rules, chosen) = match replacement {
            Replacement::Stars => {
                let chosen =
                    ChosenValues::new(&secrets.fields, AddressKinds::default(), Vec::new(), replacement);
                (secrets.to_patterns(), (!secrets.fields.is_empty()).then_some(chosen))
            }
            Replacement::Hash(_) => {
                let chosen = ChosenValues::new(
                    &secrets.fields,
                    secrets.addresses(),
                    secrets.custom_patterns(),
                    replacement,
                );
                (SecretPatterns::new(AddressKinds::default(), Vec::new(), &secrets.names), Some(chosen))
            }
        };
        Redact {
            rules,
            label_rules,
            chosen,
            open_keys: OpenKeys::default(),
            payloads: PayloadSetting::Keep,
            masks_quoted_only: false,
        }
    }

    fn mask_values(&self, batch: &mut Batch) {
        let Some(chosen) = &self.chosen else {
            self.mask_secrets(batch, &BatchValues::default());
            return;
        };

        let mut values = chosen.find(batch);
        if self.mask_secrets(batch, &values) > 0 {
            // A value may have had a secret inside. The earlier values stay, because the name of a field may have had one too.
            values = chosen.find(batch).with_earlier(values);
        }
        chosen.replace(batch, &values);
    }

    /// Masks the secrets that are not among the chosen values, and returns their number.
    fn mask_secrets(&self, batch: &mut Batch, chosen: &BatchValues) -> u64 {
        let key_records = self.open_keys.take(&batch.partition.key);
        let done = self.redact(batch, chosen, key_records);
        batch.counts.redacted += done.masked;
        self.open_keys.keep(&batch.partition.key, done.key_records);
        done.masked
    }

    /// Masks the rows, and returns the state after the last.
    fn redact<'a>(&'a self, batch: &mut Batch, chosen: &'a BatchValues, key_records: u32) -> Redactor<'a> {
        let mut redactor = Redactor {
            rules: &self.rules,
            layers: UnescapedLayers::default(),
            found: Vec::new(),
            secrets: Vec::new(),
            words: Vec::new(),
            masked: 0,
            finds: 0,
            clean_fields: CleanFields::default(),
            chosen,
            row: 0,
            key_records,
            searches_each_field: false,
        };
        let quoted = self.masks_quoted_only.then(|| quoted_rows::select(batch));
        let is_selected = |row: usize| quoted.as_ref().is_none_or(|quoted| quoted.get(row) == Some(&true));
        let mut cells = cells_by_row(batch, &self.rules, is_selected);
        let mut next = 0;
        for row in 0..batch.rows.len() {
            let first = next;
            while cells.get(next).is_some_and(|cell| cell.row as usize == row) {
                next += 1;
            }
            if batch.rows[row].alive() && is_selected(row) {
                let before = redactor.masked;
                redactor.redact_row(batch, row, &mut cells[first..next]);
                if redactor.masked > before {
                    // Otherwise this follows the chosen values, so that no number is taken for one.
                    if !chosen.has_any(row) {
                        masked_keys::number_equal_keys(batch, row);
                    }
                    batch.update_envelope(row);
                }
            }
        }
        redactor
    }
}

/// A value of a column.
struct ColumnCell {
    row: u32,
    field: Field,
    kind: Option<NameKind>,
    cell: Cell,
}

/// The columns' values, row by row, except text that the search of the raw record covers.
fn cells_by_row(
    batch: &Batch,
    rules: &SecretPatterns,
    is_selected: impl Fn(usize) -> bool,
) -> Vec<ColumnCell> {
    let mut cells = Vec::new();
    for (field, column) in batch.columns() {
        let crate::base::event::Column::Sparse(values) = column else { continue };
        let kind =
            if field.known().is_none() { secret_names::kind_of(field.name().as_bytes()) } else { None };
        let is_covered = |(row, cell): &&(u32, Cell)| {
            let raw = batch
                .rows
                .get(*row as usize)
                .map(|row| row.raw)
                .filter(|_| kind.is_none() && !rules.has_patterns());
            matches!((raw, cell), (Some(raw), Cell::Text(span)) if raw.contains(*span))
        };
        for (row, cell) in values.iter().filter(|value| is_selected(value.0 as usize) && !is_covered(value)) {
            cells.push(ColumnCell { row: *row, field: *field, kind, cell: *cell });
        }
    }
    cells.sort_by_key(|cell| cell.row);
    cells
}

/// Finds and masks secrets, one event at a time.
struct Redactor<'a> {
    rules: &'a SecretPatterns,
    layers: UnescapedLayers,
    found: Vec<SecretSpan>,
    /// The unescaped secrets masked in the current event.
    secrets: Vec<Vec<u8>>,
    /// Its short matches of anchored patterns, whose copies count as whole words.
    words: Vec<Vec<u8>>,
    masked: u64,
    /// The number of searches that have found something, even if it was left for `chosen`.
    finds: u64,
    clean_fields: CleanFields,
    /// The current event.
    row: usize,
    /// These are replaced afterwards, also if they are secrets.
    chosen: &'a BatchValues,
    /// The number of further records that may be lines of a private key.
    key_records: u32,
    /// Whether a custom pattern may match in the current event. Its anchors then apply to each field.
    searches_each_field: bool,
}

impl Redactor<'_> {
    fn redact_row(&mut self, batch: &mut Batch, row: usize, cells: &mut [ColumnCell]) {
        self.secrets.clear();
        self.words.clear();
        self.row = row;
        let r = batch.rows[row];
        let first = r.fields_start as usize;
        let pairs = first..first + usize::from(r.fields_len);
        let suspicious = self.search_record(batch, r.raw, pairs.clone());
        if suspicious || self.key_records > 0 {
            self.follow_private_key(batch, row);
        }
        self.searches_each_field = suspicious && self.rules.has_patterns();
        if !self.covered(r.raw, r.message) {
            self.search(batch, r.message);
        }
        let is_covered = |pair: &RecordField| matches!(pair.value, Cell::Text(span) | Cell::Json(span) if r.raw.contains(span) & r.raw.contains(pair.key));
        let is_clean = !suspicious && batch.pairs[pairs.clone()].iter().all(is_covered);
        if !is_clean {
            self.redact_fields(batch, r.raw, pairs.clone(), suspicious);
        }
        for cell in cells.iter_mut() {
            let secret = cell
                .kind
                .is_some_and(|kind| is_secret_cell(batch, cell.field.name().as_bytes(), kind, cell.cell));
            let new = self.redact_value(batch, r.raw, cell.cell, secret);
            if new != cell.cell {
                cell.cell = new;
                batch.set(row, cell.field, new);
            }
        }
        if self.secrets.is_empty() {
            return;
        }
        self.clean_fields.clear();
        self.mask_copies(batch, row, cells);
        for pair in pairs {
            batch.pairs[pair].value = text_if_invalid_json(batch, batch.pairs[pair].value);
        }
        for cell in cells {
            let new = text_if_invalid_json(batch, cell.cell);
            if new != cell.cell {
                batch.set(row, cell.field, new);
            }
        }
    }

    /// Masks a record's own fields. `is_suspicious` is whether the prefilter has matched its text.
    fn redact_fields(&mut self, batch: &mut Batch, raw: Span, pairs: Range<usize>, is_suspicious: bool) {
        for at in pairs.clone() {
            let field = batch.pairs[at];
            let place = pairs.end - 1 - at;
            let is_outside = matches!(field.value, Cell::Text(span) | Cell::Json(span) if !raw.contains(span))
                && !raw.contains(field.key);
            if is_outside && self.is_described_secret(batch, field) {
                batch.pairs[at].value = self.redact_value(batch, raw, field.value, true);
                continue;
            }
            if is_outside && self.clean_fields.has(&batch.text, place, field) {
                continue;
            }

            let finds = self.finds;
            let is_key_searched = self.covered(raw, field.key);
            let is_secret = (is_suspicious || !is_key_searched) && self.is_secret_field(batch, field);
            if !is_key_searched {
                self.search(batch, field.key);
            }
            if !is_secret && self.is_lookalike(batch, field) {
                continue;
            }
            batch.pairs[at].value = self.redact_value(batch, raw, field.value, is_secret);

            if is_outside && self.finds == finds {
                self.clean_fields.insert(place, field);
            }
        }
    }

    /// Whether the members beside a field of the envelope call it a secret, as `"name":"password"` does for `value`.
    fn is_described_secret(&mut self, batch: &Batch, field: RecordField) -> bool {
        let Cell::Text(value) = field.value else { return false };
        if !matches!(batch.text.stored(field.key), b"value" | b"data") {
            return false;
        }

        let envelope = batch.origin(&batch.rows[self.row]).envelope.as_bytes();
        let mut found = Vec::new();
        mask::search(self.rules, envelope, false, &|_| true, &mut self.layers, &mut found);
        found.iter().any(|secret| envelope[secret.stored.clone()] == *batch.text.stored(value))
    }

    /// Masks a record that is a line of a private key, and notes where such a key begins and ends.
    fn follow_private_key(&mut self, batch: &mut Batch, row: usize) {
        let r = batch.rows[row];
        if self.key_records > 0 {
            self.key_records -= 1;
            for span in [r.message, r.raw] {
                mask::search_with(
                    &private_keys::in_later_record,
                    batch.text.stored(span),
                    span.is_escaped(),
                    &mut self.layers,
                    &mut self.found,
                );
                self.overwrite(batch, span);
            }
            if memchr::memmem::find(batch.text.stored(r.raw), private_keys::FOOTER).is_some() {
                self.key_records = 0;
            }
        }

        if private_keys::leaves_key_open(batch.text.stored(r.raw)) {
            self.key_records = MAX_KEY_RECORDS;
        }
    }

    /// Whether searching the raw record has searched this text too.
    #[inline]
    fn covered(&self, raw: Span, span: Span) -> bool {
        !self.searches_each_field && raw.contains(span)
    }

    /// Masks the secrets in a text.
    fn search(&mut self, batch: &mut Batch, span: Span) {
        self.search_record(batch, span, 0..0);
    }

    /// Masks the secrets in a text that has these pairs. Returns whether the prefilter matched.
    fn search_record(&mut self, batch: &mut Batch, span: Span, pairs: Range<usize>) -> bool {
        let pairs = &batch.pairs[pairs];
        let may_be_key = |at: usize| {
            pairs.len() > MAX_SCANNED_KEYS
                || pairs.iter().any(|pair| pair.key.contains(span.slice(at, at + 1)))
        };

        self.found.clear();
        let suspicious = mask::search(
            self.rules,
            batch.text.stored(span),
            span.is_escaped(),
            &may_be_key,
            &mut self.layers,
            &mut self.found,
        );
        if suspicious && self.rules.has_patterns() {
            self.search_patterns(batch.text.stored(span), span.is_escaped());
        }
        if pairs.len() <= MAX_SCANNED_KEYS {
            for found in &mut self.found {
                end_with_pair(found, span, pairs, batch.rows[self.row].message);
            }
        }
        self.overwrite(batch, span);
        suspicious
    }

    /// Adds the matches of the custom patterns to `found`.
    fn search_patterns(&mut self, stored: &[u8], is_escaped: bool) {
        for pattern in self.rules.patterns() {
            let first = self.found.len();
            pattern.search(stored, is_escaped, &mut self.layers, &mut self.found);
            if !pattern.is_anchored() {
                continue;
            }

            for SecretSpan { plain, .. } in &self.found[first..] {
                if plain.len() < mask::COPY_MIN && self.words.len() < MAX_WORDS && !self.words.contains(plain)
                {
                    self.words.push(plain.clone());
                }
            }
        }
    }

    /// Whether a custom pattern matches a number, by itself or where the record's text has it. Notes it as a secret.
    fn is_matched_number(&mut self, number: impl ToString) -> bool {
        if !self.rules.has_patterns() {
            return false;
        }

        let text = number.to_string().into_bytes();
        if self.rules.has_match(&text) {
            if text.len() < mask::COPY_MIN && self.rules.patterns().iter().any(CustomPattern::is_anchored) {
                self.words.push(text.clone());
            }
            self.secrets.push(text);
            return true;
        }

        // The text may have another spelling, such as `12.50`.
        let parse = |text: &[u8]| std::str::from_utf8(text).ok()?.parse::<f64>().ok();
        parse(&text).is_some_and(|value| self.secrets.iter().any(|secret| parse(secret) == Some(value)))
    }

    /// Whether only the name of a field shows that its value is no address.
    fn is_lookalike(&self, batch: &Batch, field: RecordField) -> bool {
        let (addresses, Cell::Text(value)) = (self.rules.addresses(), field.value) else { return false };
        !addresses.is_empty()
            && addresses.is_lookalike(batch.text.stored(field.key), batch.text.stored(value))
            && !self.rules.has_match(batch.text.stored(value))
    }

    /// Masks the ranges in `found`.
    fn overwrite(&mut self, batch: &mut Batch, span: Span) {
        if self.found.is_empty() {
            return;
        }
        self.finds += 1;
        let text = batch.text.stored(span);
        self.found.retain(|found| {
            !(self.chosen.contains(self.row, &found.plain) && is_whole_word(text, &found.stored))
        });
        let merged = mask::merge(&mut self.found, &mut self.secrets);
        let stored = batch.text.stored_mut(span);
        for (range, how) in merged {
            mask::overwrite(&mut stored[range], how);
            self.masked += 1;
        }
    }

    fn is_secret_field(&self, batch: &Batch, RecordField { key, value }: RecordField) -> bool {
        let mut scratch = Vec::new();
        let name = batch.text.plain(key, &mut scratch);
        self.rules.kind_of(name).is_some_and(|kind| is_secret_cell(batch, name, kind, value))
    }

    /// Redacts a field's value and returns the new cell. With `secret`, the whole value is masked.
    fn redact_value(&mut self, batch: &mut Batch, raw: Span, cell: Cell, secret: bool) -> Cell {
        match cell {
            Cell::Text(span) if secret => {
                self.found.clear();
                mask::all(batch.text.stored(span), span.is_escaped(), &mut self.found);
                self.overwrite(batch, span);
            }
            Cell::Json(span) if secret => {
                self.found.clear();
                mask::all_values(batch.text.stored(span), &mut self.found);
                self.overwrite(batch, span);
            }
            Cell::Json(span) if self.rules.has_patterns() && is_number(batch.text.stored(span)) => {
                let number = String::from_utf8_lossy(batch.text.stored(span));
                if self.is_matched_number(number) {
                    return self.redact_value(batch, raw, cell, true);
                }
            }
            Cell::Text(span) | Cell::Json(span) if !self.covered(raw, span) => {
                self.search(batch, span);
            }
            Cell::Int(n) if secret && self.chosen.contains(self.row, n.to_string().as_bytes()) => {}
            Cell::Int(n) if n != 0 && (secret || self.is_matched_number(n)) => {
                self.masked += 1;
                self.secrets.push(n.to_string().into_bytes());
                return Cell::Int(0);
            }
            Cell::Float(n) if n != 0.0 && (secret || self.is_matched_number(n)) => {
                self.masked += 1;
                return Cell::Float(0.0);
            }
            _ => {}
        }
        cell
    }

    /// Masks copies of the found secrets in derived texts and in line-wrapped records.
    fn mask_copies(&mut self, batch: &mut Batch, row: usize, cells: &[ColumnCell]) {
        let mut secrets = std::mem::take(&mut self.secrets);
        secrets.extend(Vec::from_iter(secrets.iter().filter_map(|secret| mask::with_doubled_quotes(secret))));

        let r = batch.rows[row];
        self.mask_copies_in(batch, r.raw, &secrets, false);
        if !r.raw.contains(r.message) {
            self.mask_copies_in(batch, r.message, &secrets, false);
        }
        let own = batch.record_fields(&r).iter().map(|pair| pair.value);
        let values: Vec<Cell> = own.chain(cells.iter().map(|cell| cell.cell)).collect();
        for value in values {
            if let Cell::Text(span) | Cell::Json(span) = value
                && !r.raw.contains(span)
            {
                self.mask_copies_in(batch, span, &secrets, true);
            }
            if let Cell::Json(span) = value
                && !r.raw.contains(span)
            {
                self.mask_short_members(batch, span, &secrets);
            }
        }

        for at in record_fields::range(batch, row) {
            let key = batch.pairs[at].key;
            if !r.raw.contains(key) {
                batch.pairs[at].key = self.key_without_copies(batch, key, &secrets);
            }
        }
    }

    /// Masks the strings and numbers of a JSON value that are a whole short secret.
    fn mask_short_members(&mut self, batch: &mut Batch, json: Span, secrets: &[Vec<u8>]) {
        let short = Vec::from_iter(secrets.iter().filter(|secret| secret.len() < mask::COPY_MIN).cloned());
        if short.is_empty() {
            return;
        }

        for JsonScalar { range, kind } in json_layout::scalars(batch.text.stored(json)) {
            let member = json.slice(range.start, range.end);
            match kind {
                ScalarKind::Key => {}
                ScalarKind::Text => self.mask_copies_in(batch, member.escaped(true), &short, true),
                ScalarKind::Number => {
                    self.found.clear();
                    mask::all_values(batch.text.stored(member), &mut self.found);
                    self.found.retain(|number| short.contains(&number.plain));
                    self.overwrite(batch, member);
                }
            }
        }
    }

    /// Returns a masked copy of a key that has a secret. Other events may share the key itself.
    fn key_without_copies(&mut self, batch: &mut Batch, key: Span, secrets: &[Vec<u8>]) -> Span {
        let text = batch.text.stored(key);
        self.found.clear();
        mask::find_copies(text, key.is_escaped(), secrets, false, &mut self.layers, &mut self.found);
        if self.found.is_empty() {
            return key;
        }

        let text = text.to_vec();
        let copy = batch.text.push(&text).escaped(key.is_escaped());
        self.overwrite(batch, copy);
        copy
    }

    fn mask_copies_in(&mut self, batch: &mut Batch, span: Span, secrets: &[Vec<u8>], whole: bool) {
        self.found.clear();
        mask::find_copies(
            batch.text.stored(span),
            span.is_escaped(),
            secrets,
            whole,
            &mut self.layers,
            &mut self.found,
        );
        if !self.words.is_empty() {
            mask::find_words(
                batch.text.stored(span),
                span.is_escaped(),
                &self.words,
                &mut self.layers,
                &mut self.found,
            );
        }
        self.overwrite(batch, span);
    }
}

fn is_number(json: &[u8]) -> bool {
    matches!(json, [b'-' | b'0'..=b'9', ..])
}

/// Shortens a word that starts with a pair's value and runs into later fields, as `abc|status:500` does. Only `parse` knows
/// that the log has such a separator.
fn end_with_pair(found: &mut SecretSpan, record: Span, pairs: &[RecordField], message: Span) {
    let word = record.slice(found.stored.start, found.stored.end);
    let has_other_field = word.contains(message) || pairs.iter().any(|pair| word.contains(pair.key));
    if !has_other_field || found.plain.iter().any(u8::is_ascii_whitespace) {
        return;
    }

    for pair in pairs {
        if let Cell::Text(value) | Cell::Json(value) = pair.value
            && word.contains(value)
            && value.start() == word.start()
        {
            found.stored.end = found.stored.start + value.len();
            found.plain.truncate(value.len());
        }
    }
}

/// Whether the whole value of a field with this name is a secret.
fn is_secret_cell(batch: &Batch, name: &[u8], kind: NameKind, cell: Cell) -> bool {
    match cell {
        Cell::Text(span) => is_secret_value(name, kind, batch.text.plain(span, &mut Vec::new())),
        Cell::Json(span) => kind.is_strong() && is_secret_value(name, kind, batch.text.stored(span)),
        Cell::Int(number) => is_secret_value(name, kind, number.to_string().as_bytes()),
        _ => kind.is_strong(),
    }
}

/// Turns JSON that masking made invalid into text, which encoders escape.
fn text_if_invalid_json(batch: &Batch, cell: Cell) -> Cell {
    let Cell::Json(span) = cell else { return cell };
    let text = batch.text.stored(span);
    match json::value(text, 0, json::MAX_DEPTH) {
        Some((end, _)) if end == text.len() => cell,
        _ => Cell::Text(span),
    }
}

#[cfg(test)]
mod tests;
