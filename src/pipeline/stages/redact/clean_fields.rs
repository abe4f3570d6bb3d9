//! Remembers the fields in which `redact` has found nothing, because a shipper sends the same ones beside every line.

use crate::base::event::{Cell, RecordField, Span, Text};

/// The last clean field at each place of a batch's records. Places count from the end, where an envelope's members are.
#[derive(Default)]
pub(super) struct CleanFields(Vec<Option<RecordField>>);

impl CleanFields {
    /// Whether the field at this place has the same key and value.
    pub fn has(&self, text: &Text, place: usize, field: RecordField) -> bool {
        let Some(Some(known)) = self.0.get(place) else { return false };
        let is_same =
            |a: Span, b: Span| a == b || a.is_escaped() == b.is_escaped() && text.stored(a) == text.stored(b);

        match (known.value, field.value) {
            (Cell::Text(a), Cell::Text(b)) | (Cell::Json(a), Cell::Json(b)) => {
                is_same(a, b) && is_same(known.key, field.key)
            }
            _ => false,
        }
    }

    pub fn insert(&mut self, place: usize, field: RecordField) {
        if self.0.len() <= place {
            self.0.resize(place + 1, None);
        }
        self.0[place] = Some(field);
    }

    /// Forgets all fields, before their text may be overwritten.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}
