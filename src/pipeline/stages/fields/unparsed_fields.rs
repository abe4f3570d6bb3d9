//! Lets `drop` and `keep` reach the fields that `parse` has left in an event's text, so that they never fail open.
//!
//! The JSON in a message counts as the record's own. A name such as `body.email` also enters the JSON in the text field `body`.

use super::quoted_json::{self, MemberRule, Verdict};
use super::record_fields;
use super::text_edit::{NewMessage, TextEditor};
use crate::base::event::key_path::{KeyPath, PathMatch};
use crate::base::event::{Batch, Cell, RowFlags};
use crate::base::lexer::literals;
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

/// What a stage does with the fields that it names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    Drop,
    Keep,
}

/// The names of a stage, or their rests inside an object.
#[derive(Clone)]
pub struct UnparsedFields {
    selection: Selection,
    paths: Vec<KeyPath<'static>>,
    is_root: bool,
}

impl MemberRule for UnparsedFields {
    fn judge(&self, key: &[u8], value: &[u8]) -> Verdict<Self> {
        let (mut is_named, mut inner) = (false, Vec::new());
        for path in &self.paths {
            match path.match_key(key) {
                PathMatch::Unrelated => {}
                PathMatch::Covers { .. } => is_named = true,
                PathMatch::Enters(rest) => inner.push(rest),
            }
        }

        let role = if self.is_root { role(key) } else { None };
        let has_members = || value.iter().find(|byte| !b"[ \r\n".contains(byte)) == Some(&b'{');
        let enter =
            |paths| Verdict::Enter(UnparsedFields { selection: self.selection, paths, is_root: false });
        match (self.selection, role) {
            (_, Some(KeyRole::Time(_) | KeyRole::Level(_))) if !has_members() => Verdict::Keep,
            (Selection::Drop, _) if is_named => Verdict::Remove,
            (Selection::Keep, _) if is_named => Verdict::Keep,
            (_, Some(KeyRole::Message(_))) if inner.is_empty() => Verdict::Enter(self.clone()),
            (Selection::Drop, _) if inner.is_empty() => Verdict::Keep,
            (Selection::Keep, _) if inner.is_empty() || !has_members() => Verdict::Remove,
            _ => enter(inner),
        }
    }
}

impl UnparsedFields {
    /// The rule for a stage's names in the record.
    pub fn new(selection: Selection, paths: impl IntoIterator<Item = KeyPath<'static>>) -> UnparsedFields {
        UnparsedFields { selection, paths: paths.into_iter().collect(), is_root: true }
    }

    /// Edits the events of a batch. Call it once their parsed fields are edited.
    pub fn edit(&self, batch: &mut Batch) {
        if batch.keeps_text || !batch.is_parsed {
            return;
        }

        let enters_fields =
            self.selection == Selection::Drop && self.paths.iter().any(|path| path.text.contains(&b'.'));
        let mut editor = TextEditor::default();
        for row in 0..batch.rows.len() {
            if !batch.rows[row].alive() {
                continue;
            }
            if enters_fields {
                self.edit_text_fields(batch, row, &mut editor);
            }
            if let Some(message) = self.edited_message(batch, row) {
                editor.begin(batch, row);
                batch.rows[row].message = batch.text.push(&message);
                editor.finish(batch, row, NewMessage::Updated);
            }
        }
    }

    fn edited_message(&self, batch: &Batch, row: usize) -> Option<Vec<u8>> {
        let record = &batch.rows[row];
        let is_document = record.flags.has(RowFlags::JSON) && record.message == record.raw;
        if is_document
            || record.message.is_computed()
            || !quoted_json::may_have_object(batch.text.stored(record.message))
        {
            return None;
        }

        let (mut of_message, mut of_raw) = (Vec::new(), Vec::new());
        let message = batch.text.plain(record.message, &mut of_message);
        // A document without a message stands in for one. The quotes of a string in it would be escaped.
        if record.flags.has(RowFlags::JSON)
            && message.contains(&b'"')
            && literals::find(batch.text.plain(record.raw, &mut of_raw), message).is_some()
        {
            return None;
        }

        let is_parsed_value = |rest: &[u8]| {
            batch.record_fields(record).iter().any(|pair| {
                let (Cell::Text(span) | Cell::Json(span)) = pair.value else { return false };
                // A message with joined lines is a copy of the text that has the fields.
                let is_copy = !record.flags.has(RowFlags::JSON) && !record.raw.contains(record.message);
                if !record.message.contains(span) && !is_copy {
                    return false;
                }
                let mut scratch = Vec::new();
                let value = batch.text.plain(span, &mut scratch);
                memchr::memchr(b'{', value)
                    .is_some_and(|at| value.len() > at + 1 && rest.starts_with(&value[at..]))
            })
        };
        quoted_json::edit(message, self, &is_parsed_value)
    }

    fn edit_text_fields(&self, batch: &mut Batch, row: usize, editor: &mut TextEditor) {
        for at in record_fields::range(batch, row) {
            let (pair, mut scratch) = (batch.pairs[at], Vec::new());
            let (Cell::Text(span) | Cell::Json(span)) = pair.value else { continue };
            if !quoted_json::may_have_object(batch.text.stored(span)) {
                continue;
            }
            let Verdict::Enter(inner) = self.judge(batch.text.plain(pair.key, &mut scratch), b"{") else {
                continue;
            };

            if let Some(edited) = quoted_json::edit(batch.text.plain(span, &mut scratch), &inner, &|_| false)
            {
                editor.begin(batch, row);
                batch.pairs[at].value = record_fields::store_like(batch, pair.value, &edited);
                editor.finish(batch, row, NewMessage::Moved);
            }
        }
    }
}
