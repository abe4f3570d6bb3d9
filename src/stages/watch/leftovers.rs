//! Finds a value that a step has removed or replaced, but that a sink still gets.
//!
//! The step notes the value in the batch, and the engine looks for it before the sink. A later stage that masks the value,
//! replaces the message or drops the event therefore prevents the warning.

use std::sync::Arc;

use memchr::memmem;

use super::leaves;
use super::probe::Probe;
use super::step::{EventSample, Step, StepState};
use crate::event::batch::RemovedValue;
use crate::event::escape::unescape_into;
use crate::event::key_path::{KeyPath, PathReach};
use crate::event::{Batch, Cell, Field, Value};
use crate::expr::plain;
use crate::masking::mask::is_whole_word;
use crate::stages::fields::field_path::{BoundPath, FieldPath};
use crate::text::template::to_utf8;

/// The most values of one event that are looked for.
const MAX_VALUES: usize = 64;

/// A shorter value may be in another field by chance.
const MIN_DISTINCT_LEN: usize = 8;

/// A stage's end of the watch for leftovers.
#[derive(Debug)]
pub struct LeftoverWatch {
    pub(super) step: Arc<Step>,
    /// The step's number in the watch.
    pub(super) number: usize,
    /// Whether an earlier `redact` may have left a hash in a field and in the message.
    pub(super) follows_redact: bool,
    pub(super) sample: EventSample,
    /// Records whose message is their whole line have a sample of their own, because they may be rare.
    pub(super) whole_lines: EventSample,
}

impl LeftoverWatch {
    #[inline]
    fn takes(&self, batch: &Batch, row: usize) -> bool {
        let row = &batch.rows[row];
        let sample = if row.message == row.raw { &self.whole_lines } else { &self.sample };
        self.step.is_open() && sample.takes(row)
    }

    /// Notes the values of a path, before the step removes them or writes `new` in their place.
    #[inline]
    pub fn note_path(&self, batch: &mut Batch, row: usize, bound: &BoundPath, new: Cell) {
        if self.takes(batch, row) {
            self.note_sampled_path(batch, row, bound, new);
        }
    }

    fn note_sampled_path(&self, batch: &mut Batch, row: usize, bound: &BoundPath, new: Cell) {
        let path = &bound.path;
        let mut values = Vec::new();
        let mut add = |value: Value<'_>| {
            leaves::of_value(&mut Vec::new(), value, &mut |_, leaf| {
                self.add(batch, row, path.name.as_bytes(), leaf, &mut values)
            });
        };

        let found = bound.resolve(batch, row);
        if found.covers_any() {
            bound.visit(batch, row, found.path, &mut |covered| add(covered.value));
        } else if path.field.alias_target() == Some(Field::MESSAGE) {
            add(batch.value_named(row, path.field, path.name));
        }

        // A value in another letter case, or with more text around it, is not meant to vanish.
        let new = to_utf8(batch.cell_value(new), &mut Vec::new()).to_ascii_lowercase();
        values.retain(|value| memmem::find(&new, &value.text.to_ascii_lowercase()).is_none());
        if path.is_literal() {
            values.retain(|value| is_member_of_line(batch, row, &value.name));
        }
        batch.removed.append(&mut values);
    }

    /// Notes the values of a record that none of the paths covers.
    pub fn note_all_except(&self, batch: &mut Batch, row: usize, kept: &[FieldPath]) {
        if !self.takes(batch, row) {
            return;
        }

        let mut values = Vec::new();
        leaves::of_record(batch, row, &mut |name, value| {
            let covers =
                |path: &FieldPath| KeyPath { reach: PathReach::Wildcards, ..path.in_record() }.covers(name);
            if !kept.iter().any(covers) {
                self.add(batch, row, name, value, &mut values);
            }
        });
        batch.removed.append(&mut values);
    }

    fn add(&self, batch: &Batch, row: usize, name: &[u8], value: Value<'_>, values: &mut Vec<RemovedValue>) {
        if values.len() >= MAX_VALUES {
            return;
        }

        let text = text_of(value);
        let is_masked = !text.iter().any(|byte| *byte != b'0' && !byte.is_ascii_punctuation())
            || self.follows_redact && text.len() == 16 && text.iter().all(u8::is_ascii_hexdigit);
        if !is_masked && !matches!(&text[..], b"true" | b"false") {
            let name = String::from_utf8_lossy(name).into_owned();
            values.push(RemovedValue { step: self.number, key: batch.rows[row].key, row, name, text });
        }
    }
}

/// A scalar as text without escapes.
fn text_of(value: Value<'_>) -> Vec<u8> {
    match plain(value, &mut Vec::new()) {
        Some(value) => to_utf8(value, &mut Vec::new()).into_owned(),
        None => Vec::new(),
    }
}

/// Whether the message is the record's whole line, and has this key.
fn is_member_of_line(batch: &Batch, row: usize, name: &str) -> bool {
    let row = &batch.rows[row];
    row.message == row.raw && batch.has_raw_key(row, name.rsplit('.').next().unwrap_or(name))
}

/// Ends the step with a warning if its event still has the value.
pub(super) fn check(step: &Step, batch: &Batch, removed: &RemovedValue) {
    let Probe::Leftover { written } = &step.probe else { return };
    if !step.is_open() {
        return;
    }

    // Later stages may have inserted rows.
    let mut rows = (removed.row..batch.rows.len()).chain(0..removed.row.min(batch.rows.len()));
    let Some(row) =
        rows.find(|row| batch.rows[*row].key == removed.key).filter(|row| batch.rows[*row].alive())
    else {
        return;
    };
    let Some(holder) = find_holder(batch, row, removed, written) else { return };

    let name = leaves::to_shown(&removed.name);
    let remedy = if step.stage == "set" {
        format!("use `redact: {{ fields: [{name}] }}` instead, which also has `with: hash`")
    } else {
        format!("put `redact: {{ fields: [{name}] }}` before it")
    };
    let example = format!("record {} of {}", removed.key.seq, batch.partition.name);
    step.close(StepState::Faulty(format!("leaves `{name}` in `{holder}`, as in {example}; {remedy}")));
}

/// The name of a field that has the value, unless it is among the `written` ones.
fn find_holder(batch: &Batch, row: usize, removed: &RemovedValue, written: &[&str]) -> Option<String> {
    let is_written = |name: &[u8]| {
        written
            .iter()
            .any(|field| KeyPath { text: field.as_bytes(), reach: PathReach::DottedKeys }.covers(name))
    };
    if !is_written(b"message") && is_in_message(&text_of(batch.assigned_value(row, Field::MESSAGE)), removed)
    {
        return Some(Field::MESSAGE.name().to_owned());
    }
    if removed.text.len() < MIN_DISTINCT_LEN {
        return None;
    }

    let mut holder = None;
    leaves::of_record(batch, row, &mut |name, other| {
        if holder.is_none() && has_word(&text_of(other), &removed.text) && !is_written(name) {
            holder = Some(leaves::to_shown(&String::from_utf8_lossy(name)));
        }
    });
    holder
}

fn is_in_message(message: &[u8], removed: &RemovedValue) -> bool {
    let value = &removed.text[..];
    if message == value {
        return true;
    }

    // A short value, such as a status, counts only if its key is there too.
    let is_short = matches!(value, [] | [_] | [_, _] | [b'0'..=b'9', _, _]);
    let key = removed.name.rsplit('.').next().unwrap_or_default();
    if is_short && !["=", "\":"].iter().any(|sign| has_word(message, format!("{key}{sign}").as_bytes())) {
        return false;
    }

    // A message that is JSON has the value with its escapes.
    let mut unescaped = Vec::new();
    unescape_into(message, &mut unescaped);
    has_word(message, value) || has_word(&unescaped, value)
}

fn has_word(text: &[u8], word: &[u8]) -> bool {
    memmem::find_iter(text, word).any(|at| is_whole_word(text, &(at..at + word.len())))
}
