//! Fast path for documents that differ from an earlier one only in their values, as most lines of a program do.
//!
//! * The text between values is compared rather than parsed; keys and their roles come from the cache.
//! * Only simple shapes are cached: no duplicate roles and no export keys. Everything else falls back to the general
//!   path of [`JsonReader`], and a test checks that both agree.
//!
//! Without it, the benchmark W2a takes 7 % more CPU time.

use super::{
    JsonReader, JsonRecord, KeyRole, PickedMembers, has_text, is_in_seconds, push_pair, read_level,
    read_time, scalar,
};
use crate::event::json::{self, JsonMember, JsonType};
use crate::event::{Batch, Levels, Span};
use crate::lexer::short_text::find_backslash;

/// Cache capacity. Programs print only a few different shapes.
const MAX_SHAPES: usize = 4;

/// A document without its values.
#[derive(Debug, Default)]
struct DocumentShape {
    /// The text before, between and after the values, concatenated.
    skeleton: Vec<u8>,
    members: Vec<ShapeMember>,
    picked: PickedMembers,
}

#[derive(Clone, Copy, Debug)]
struct ShapeMember {
    /// End offset in `skeleton` of the text before the value.
    skeleton_end: usize,
    /// Distances from the start and end of the key to the value.
    key: (usize, usize),
    kind: JsonType,
    /// The member is a record field, not the time, level, message or logger.
    is_field: bool,
}

/// Recently seen document shapes.
#[derive(Debug, Default)]
pub(super) struct ShapeCache {
    known: Vec<DocumentShape>,
    /// Index of the most recent match.
    last: usize,
    /// Index of the next shape to evict.
    oldest: usize,
    /// Value ranges of the last document, excluding quotes.
    values: Vec<(u32, u32)>,
}

/// Returns the range of a value, excluding quotes.
fn unquoted_range(m: &JsonMember) -> (usize, usize) {
    match m.kind {
        JsonType::String => (m.value.0 + 1, m.value.1 - 1),
        _ => m.value,
    }
}

impl DocumentShape {
    /// `text` is escaped: each quote is preceded by a backslash.
    fn from_document(
        text: &[u8],
        members: &[(JsonMember, Option<KeyRole>)],
        picked: &PickedMembers,
    ) -> Option<DocumentShape> {
        if picked.time == u32::MAX {
            return None;
        }
        let mut shape = DocumentShape { picked: *picked, ..DocumentShape::default() };
        let mut at = 0;
        for (number, (m, role)) in members.iter().enumerate() {
            let is_field = !picked.is_core(number as u32);
            if is_field && role.is_some() || m.kind == JsonType::Null {
                return None;
            }
            let (start, end) = unquoted_range(m);
            shape.skeleton.extend_from_slice(&text[at..start]);
            let key = (start - m.key.0, start - m.key.1);
            shape.members.push(ShapeMember {
                skeleton_end: shape.skeleton.len(),
                key,
                kind: m.kind,
                is_field,
            });
            at = end;
        }
        shape.skeleton.extend_from_slice(&text[at..]);
        Some(shape)
    }

    /// Finds the document's values if it has this shape.
    #[inline(always)]
    fn match_values(&self, text: &[u8], values: &mut Vec<(u32, u32)>) -> Option<()> {
        values.clear();
        let (mut at, mut skeleton_at) = (0, 0);
        for part in &self.members {
            let before = &self.skeleton[skeleton_at..part.skeleton_end];
            let start = at + before.len();
            if !is_same(text.get(at..start)?, before) {
                return None;
            }
            match part.kind {
                JsonType::String => at = start + find_backslash(&text[start..])?,
                _ => {
                    let (end, kind) = json::inlined_value(text, start, 1)?;
                    at = end;
                    (kind == part.kind).then_some(())?;
                }
            }
            values.push((start as u32, at as u32));
            skeleton_at = part.skeleton_end;
        }
        // A string that does not end here contains an escape.
        (text[at..] == self.skeleton[skeleton_at..]).then_some(())
    }
}

/// Compares two slices of equal length. The text between values is usually 8 to 32 bytes, which two overlapping word
/// comparisons cover without a call.
#[inline]
fn is_same(a: &[u8], b: &[u8]) -> bool {
    fn ends<const WORD: usize>(a: &[u8], b: &[u8]) -> bool {
        a.first_chunk::<WORD>() == b.first_chunk() && a.last_chunk::<WORD>() == b.last_chunk()
    }
    match a.len() {
        8..16 => ends::<8>(a, b),
        16..=32 => ends::<16>(a, b),
        _ => a == b,
    }
}

impl ShapeMember {
    /// Reconstructs the member from the range of its value.
    #[inline(always)]
    fn member(&self, (start, end): (u32, u32)) -> JsonMember {
        let (start, end) = (start as usize, end as usize);
        let value = match self.kind {
            JsonType::String => (start - 1, end + 1),
            _ => (start, end),
        };
        JsonMember { key: (start - self.key.0, start - self.key.1), value, kind: self.kind }
    }
}

/// Returns the member at index `at`, if any.
#[inline(always)]
fn member(members: &[ShapeMember], values: &[(u32, u32)], at: u32) -> Option<JsonMember> {
    Some(members.get(at as usize)?.member(*values.get(at as usize)?))
}

impl ShapeCache {
    /// Caches the shape of a parsed document.
    pub(super) fn insert(
        &mut self,
        text: &[u8],
        members: &[(JsonMember, Option<KeyRole>)],
        picked: &PickedMembers,
    ) {
        let Some(shape) = DocumentShape::from_document(text, members, picked) else { return };
        if self.known.len() < MAX_SHAPES {
            self.known.push(shape);
            return;
        }
        self.known[self.oldest] = shape;
        self.oldest = (self.oldest + 1) % MAX_SHAPES;
    }

    /// Returns the index of the matching shape and fills `values`.
    #[inline(always)]
    fn find(&mut self, text: &[u8]) -> Option<usize> {
        let values = &mut self.values;
        if self.known.get(self.last)?.match_values(text, values).is_none() {
            self.last = self.known.iter().position(|shape| shape.match_values(text, values).is_some())?;
        }
        Some(self.last)
    }
}

impl JsonReader {
    /// Parses an object in escaped text if it matches a cached shape.
    // Inlined to avoid copying the large return value.
    #[inline(always)]
    pub(super) fn read_cached(
        &mut self,
        batch: &mut Batch,
        span: Span,
        dropped_levels: Levels,
    ) -> Option<JsonRecord> {
        let text = batch.text.stored(span);
        let at = self.shapes.find(text)?;
        let (values, DocumentShape { members, picked, .. }) = (&self.shapes.values, &self.shapes.known[at]);
        // Only the quotes are escaped, and the values exclude them.
        let span = span.escaped(false);
        let mut doc = JsonRecord { level: picked.implied_level, ..JsonRecord::default() };
        let time = member(members, values, picked.time)?;
        doc.time = Some(read_time(text, &time, &mut self.iso)?);
        doc.in_seconds = is_in_seconds(&text[time.value.0..time.value.1]);
        if let Some(level) = member(members, values, picked.level) {
            let (level, level_member) = read_level(text, &level, self.scale)?;
            (doc.level, doc.extra.level_text) = (Some(level), scalar(span, level_member));
        }
        doc.message = member(members, values, picked.message).map(|m| scalar(span, m));
        if let Some(logger) = member(members, values, picked.logger) {
            // An empty logger stays a record field.
            has_text(&logger).then_some(())?;
            doc.extra.logger = scalar(span, logger);
        }
        if picked.wants_pairs(&doc, dropped_levels) {
            let start = batch.pairs.len();
            batch.pairs.reserve(members.len());
            for (part, value) in members.iter().zip(values).filter(|(part, _)| part.is_field) {
                push_pair(&mut batch.pairs, span, part.member(*value), text);
            }
            doc.rest_at = start as u32;
            doc.rest_len = (batch.pairs.len() - start).min(usize::from(u16::MAX)) as u16;
        }
        Some(doc)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::event::{Buffer, Identity, PartitionId, Row, Text, escape};
    use proptest::prelude::*;

    fn read(reader: &mut JsonReader, line: &str) -> String {
        let mut bytes = Vec::new();
        escape::escape_into(line.as_bytes(), &mut bytes);
        let span = Span::in_buf(0, bytes.len()).escaped(true);
        let partition = PartitionId {
            key: String::new(),
            name: String::new(),
            path: None,
            identity: Identity::Container,
            origin: Arc::default(),
        };
        let text = Text::new(Buffer { bytes, lease: None });
        let mut batch = Batch::new(Arc::new(partition), text);
        let doc = reader.read_escaped(&mut batch, &Row::default(), span, Levels::default());
        format!("{doc:?} {:?}", batch.pairs)
    }

    #[test]
    fn lines_of_one_program_hit_the_cache() {
        let mut reader = JsonReader::default();
        let line = |text: &str, n: u32| {
            format!(
                r#"{{"time":"2025-01-27T16:47:30.{n}Z","level":"INFO","msg":"{text}","n":{n},"ok":true}}"#
            )
        };
        read(&mut reader, &line("a", 1));
        let mut bytes = Vec::new();
        escape::escape_into(line("quite another", 12345).as_bytes(), &mut bytes);
        assert!(reader.shapes.find(&bytes).is_some());
        bytes.clear();
        escape::escape_into(line("quoted \\\" text", 7).as_bytes(), &mut bytes);
        assert!(reader.shapes.find(&bytes).is_none());
    }

    const KEYS: [&str; 14] = [
        "time", "ts", "level", "severity", "msg", "message", "logger", "name", "pid", "tool", "event", "n",
        "a.b", "fields",
    ];
    const VALUES: [&str; 14] = [
        "\"2025-01-27T16:47:30.5Z\"",
        "\"2025-01-27T16:47:31Z\"",
        "1737996450",
        "1737996450.25",
        "\"INFO\"",
        "\"warn\"",
        "30",
        "\"\"",
        "\"a text\"",
        "\"a \\\"quote\\\"\"",
        "true",
        "null",
        "{}",
        "-1.5e3",
    ];

    proptest! {
        #[test]
        fn cached_and_uncached_results_agree(
            keys in proptest::collection::vec(0..KEYS.len(), 1..7),
            values in proptest::collection::vec(proptest::collection::vec(0..VALUES.len(), 7), 2..5),
        ) {
            let mut warm = JsonReader::default();
            for values in values {
                let members = keys.iter().zip(&values).map(|(key, value)| format!("\"{}\":{}", KEYS[*key], VALUES[*value]));
                let line = format!("{{{}}}", members.collect::<Vec<_>>().join(","));
                prop_assert_eq!(read(&mut warm, &line), read(&mut JsonReader::default(), &line), "{}", line);
            }
        }
    }
}
