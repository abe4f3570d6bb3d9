//! Resolves collisions between a record's keys and mcpp's keys.

use std::collections::HashSet;

use super::{RESERVED, WrittenKeys, bit, column_key};
use crate::base::event::escape::unescape_into;
use crate::base::event::{Batch, Event, Field, RecordField, Value};

/// The context needed to detect key collisions in one event.
pub(super) struct KeyCollisions<'a> {
    pub(super) event: &'a Event<'a>,
    pub(super) written: &'a WrittenKeys,
    pub(super) extracted: bool,
    pub(super) with_id: bool,
}

impl KeyCollisions<'_> {
    /// Whether the field repeats the tool name that was already written.
    pub(super) fn repeats_tool_name(&self, pair: &RecordField) -> bool {
        let Event { batch, index } = *self.event;
        if self.written.reserved & const { bit("tool") } == 0 || batch.text.stored(pair.key) != b"tool" {
            return false;
        }
        let plain = |value: Value<'_>| match value {
            Value::Text(text) => Some(text.to_vec()),
            Value::Escaped(text) => {
                let mut plain = Vec::new();
                unescape_into(text, &mut plain);
                Some(plain)
            }
            _ => None,
        };
        plain(batch.cell_value(pair.value))
            .is_some_and(|own| Some(own) == plain(batch.assigned_value(index, Field::TOOL_NAME)))
    }

    pub(super) fn collides(&self, key: &[u8]) -> bool {
        if let Some(at) = RESERVED.iter().position(|name| name.as_bytes() == key) {
            return !self.extracted
                || self.written.reserved & (1 << at) != 0
                || self.with_id && key == b"id"
                || self.is_origin_key(key);
        }
        self.written.columns != 0
            && self.event.batch.columns().iter().enumerate().any(|(at, (field, _))| {
                self.written.columns & (1 << at.min(63)) != 0
                    && !key.is_empty()
                    && column_key(*field).as_bytes() == key
            })
    }

    /// Whether the origin of the partition or line provides this key.
    fn is_origin_key(&self, key: &[u8]) -> bool {
        // Check all origins of the batch: there are few, and this case is rare.
        self.event.batch.origins.iter().any(|shared| match key {
            b"deployment" => shared.origin.deployment.is_some(),
            b"template" => shared.origin.template.is_some(),
            b"container" => shared.origin.container.is_some(),
            _ => false,
        })
    }
}

/// A record's unescaped keys, for cases in which comparing spans is not enough.
pub(super) struct UnescapedKeys {
    plain: Vec<Vec<u8>>,
    last: Vec<bool>,
}

impl UnescapedKeys {
    pub(super) fn new(batch: &Batch, pairs: &[RecordField]) -> UnescapedKeys {
        let mut scratch = Vec::new();
        let plain: Vec<Vec<u8>> =
            pairs.iter().map(|pair| batch.text.plain(pair.key, &mut scratch).to_vec()).collect();
        let mut seen = HashSet::with_capacity(plain.len());
        let mut last = vec![false; plain.len()];
        for (at, key) in plain.iter().enumerate().rev() {
            last[at] = seen.insert(lossy_key(key));
        }
        UnescapedKeys { plain, last }
    }

    /// Whether no later key is equal.
    pub(super) fn is_last(&self, at: usize) -> bool {
        self.last[at]
    }

    /// Whether a key collides with one of mcpp's or with another record key after prefixing, so that `level` and
    /// `record.level` stay distinct.
    pub(super) fn collides(&self, at: usize, collisions: &KeyCollisions<'_>) -> bool {
        let mut key = &self.plain[at][..];
        loop {
            if collisions.collides(key) {
                return true;
            }
            let Some(shorter) = key.strip_prefix(b"record.") else {
                return false;
            };
            if !self.plain.iter().any(|k| k == shorter) {
                return false;
            }
            key = shorter;
        }
    }
}

/// A key as it appears in the output, with invalid UTF-8 replaced.
fn lossy_key(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}
