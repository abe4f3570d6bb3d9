//! Gives rows the members that a log shipper sent beside their lines.
//!
//! The members travel with the origin, because `parse` rebuilds a row's fields and may hold its line for a later batch.

use std::sync::Arc;

use super::field::aliases_of;
use super::json::{self, JsonType};
use super::{Batch, Cell, Field, OutputStream, RecordField, RowFlags, SharedOrigin, escape};

/// The label with the machine or file that a relayed line is from. Lines of different senders are never joined.
pub const SENDER_LABEL: &str = "mcpp.sender";

/// The field that lists the values in which the later rows of a record differ from its first.
pub const JOINED_ROWS: &str = "joined_rows";

/// The fields that have the parts of a record. Dots lead into objects.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(deny_unknown_fields, default)]
pub struct EnvelopeFields {
    /// The field with the log line or the message.
    #[serde(rename = "message", skip_serializing_if = "Option::is_none")]
    pub line: Option<String>,
    /// The field with the time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// The field with the level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<String>,
    /// The field with the name of the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
}

impl EnvelopeFields {
    /// Warns of each name that fails the test whether the first records of a log have it.
    pub fn warn_of_missing(&self, log: &str, has: impl Fn(&str) -> bool) {
        for name in [&self.line, &self.time, &self.level, &self.server]
            .into_iter()
            .flatten()
            .filter(|name| !has(name))
        {
            tracing::warn!(
                "the first records of {log} have no field `{name}`; `mcpp logs --no-unwrap --format json` shows theirs"
            );
        }
    }
}

/// The members of an envelope that may name a line's file. Times, and numbers such as offsets, differ within one.
pub fn text_members(envelope: &str) -> Vec<&str> {
    let mut all = Vec::new();
    json::members(envelope.as_bytes(), |member| {
        let is_time = aliases_of(Field::TIMESTAMP).contains(&&envelope[member.key.0..member.key.1]);
        let is_name = member.kind == JsonType::String && !is_time;
        all.extend(envelope.get(member.key.0..member.value.1).filter(|_| is_name));
    });
    all
}

impl OutputStream {
    /// The stream that a container engine means by a syslog severity.
    pub fn of_severity(severity: Option<u8>) -> OutputStream {
        match severity {
            Some(6) => OutputStream::Stdout,
            Some(3) => OutputStream::Stderr,
            _ => OutputStream::None,
        }
    }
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
            let members: &Vec<RecordField> = members[origin].get_or_insert_with(|| {
                self.store_members(Arc::clone(&self.origins[origin]).envelope.as_bytes())
            });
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

    /// Replaces the values in a row's envelope by those of its fields, so that a later `parse` restores no secret.
    pub fn update_envelope(&mut self, at: usize) {
        let row = self.rows[at];
        let old = self.origin(&row);
        if old.envelope.is_empty() {
            return;
        }
        let mut envelope = vec![b'{'];
        json::members(old.envelope.as_bytes(), |member| {
            let key = &old.envelope.as_bytes()[member.key.0..member.key.1];
            let comma: &[u8] = if envelope.len() > 1 { b"," } else { b"" };
            if member.kind == JsonType::Null {
                return envelope.extend([comma, b"\"", key, b"\":null"].concat());
            }
            let field = self.record_fields(&row).iter().rfind(|field| self.text.stored(field.key) == key);
            let Some(&RecordField { value: cell @ (Cell::Text(span) | Cell::Json(span)), .. }) = field else {
                return;
            };
            let quote: &[u8] = if matches!(cell, Cell::Text(_)) { b"\"" } else { b"" };
            envelope.extend([comma, b"\"", key, b"\":", quote].concat());
            if quote.is_empty() || span.is_escaped() {
                envelope.extend_from_slice(self.text.stored(span));
            } else {
                escape::escape_into(self.text.stored(span), &mut envelope);
            }
            envelope.extend_from_slice(quote);
        });
        envelope.push(b'}');
        let envelope = String::from_utf8_lossy(&envelope).into_owned();
        self.origins[usize::from(row.origin)] =
            Arc::new(SharedOrigin { envelope, ..SharedOrigin::clone(old) });
    }

    /// Copies a JSON object into the batch, and returns its members that are not null.
    pub fn store_members(&mut self, envelope: &[u8]) -> Vec<RecordField> {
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
