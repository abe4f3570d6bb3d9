//! Gives rows the members that a log shipper sent beside their lines.
//!
//! The members travel with the origin, because `parse` rebuilds a row's fields and may hold its line for a later batch.

use super::json::{self, JsonType};
use super::{Batch, Cell, RecordField, RowFlags};

/// The members of an envelope that may name a line's file. Numbers, such as offsets, differ within one.
pub fn text_members(envelope: &str) -> Vec<&str> {
    let mut all = Vec::new();
    json::members(envelope.as_bytes(), |member| {
        all.extend(envelope.get(member.key.0..member.value.1).filter(|_| member.kind == JsonType::String));
    });
    all
}

impl Batch {
    /// The live rows from `first` on whose origin has an envelope.
    pub fn rows_in_envelopes(&self, first: usize) -> Vec<usize> {
        if self.origins.iter().all(|origin| origin.envelope.is_empty()) {
            return Vec::new();
        }
        let has_envelope = |at: &usize| {
            let row = &self.rows[*at];
            row.alive() && !row.flags.has(RowFlags::EMITTED) && !self.origin(row).envelope.is_empty()
        };
        (first..self.rows.len()).filter(has_envelope).collect()
    }

    /// Adds the members of their envelopes to rows. A line's own field of the same name gets the prefix `log_`.
    pub fn add_envelopes(&mut self, rows: &[usize]) {
        let mut members = vec![None; self.origins.len()];
        for &at in rows {
            let row = self.rows[at];
            let origin = usize::from(row.origin);
            let members: &Vec<RecordField> =
                members[origin].get_or_insert_with(|| self.envelope_members(origin));
            let start = self.pairs.len();
            if row.fields_len > 0 {
                let own = row.fields_start as usize;
                self.pairs.extend_from_within(own..own + usize::from(row.fields_len));
            }
            for own in &mut self.pairs[start..] {
                let key = self.text.stored(own.key);
                if members.iter().any(|member| self.text.stored(member.key) == key) {
                    let renamed = [b"log_", key].concat();
                    own.key = self.text.push(&renamed).escaped(own.key.is_escaped());
                }
            }
            self.pairs.extend_from_slice(members);
            self.rows[at].fields_start = start as u32;
            self.rows[at].fields_len = u16::try_from(self.pairs.len() - start).unwrap_or(u16::MAX);
        }
    }

    fn envelope_members(&mut self, origin: usize) -> Vec<RecordField> {
        let envelope = self.origins[origin].envelope.as_bytes();
        let span = self.text.push(envelope);
        let mut members = Vec::new();
        json::members(envelope, |member| {
            let (start, end) = member.value;
            let value = match member.kind {
                JsonType::Null => return,
                JsonType::String => Cell::Text(span.slice(start + 1, end - 1).escaped(true)),
                _ => Cell::Json(span.slice(start, end)),
            };
            members.push(RecordField { key: span.slice(member.key.0, member.key.1).escaped(true), value });
        });
        members
    }
}
