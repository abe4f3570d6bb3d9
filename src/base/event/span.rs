//! Byte ranges in a batch's text.
//!
//! * A span owns no bytes and is valid only with the [`Text`] of its batch.
//! * An *escaped* span is the content of a valid UTF-8 JSON string, as the source wrote it. Code that sets the flag
//!   must validate this, except for lines without [`PrefilterHits`](super::PrefilterHits). JSON encoders copy it
//!   verbatim; readers call [`Text::plain`].
//! * `buf` holds the source's bytes; `side` holds derived text (joined, unescaped, stripped).

use std::sync::Arc;

use super::escape;
use crate::base::lexer::literals;
use crate::base::lexer::short_text::is_short_and_plain;

/// A byte range in a batch's text: 8 bytes, `Copy`.
///
/// Layout: the start in the low 32 bits, 29 bits of length, then [`COMPUTED`], [`ESCAPED`] and [`SIDE`]. A single integer is written
/// with one store, which avoids a store-forwarding stall when it is read back.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Span(u64);

const SIDE: u64 = 1 << 63;
const ESCAPED: u64 = 1 << 62;
const COMPUTED: u64 = 1 << 61;
const FLAGS: u64 = SIDE | ESCAPED;
const LEN_MASK: usize = (1 << 29) - 1;

impl Span {
    /// The empty span.
    pub const EMPTY: Span = Span(0);

    /// Bytes `start..end` of the source buffer.
    pub fn in_buf(start: usize, end: usize) -> Span {
        Self::new(start, end, 0)
    }

    /// Bytes `start..end` of the side buffer.
    pub fn in_side(start: usize, end: usize) -> Span {
        Self::new(start, end, SIDE)
    }

    fn new(start: usize, end: usize, flags: u64) -> Span {
        debug_assert!(start <= end && end - start <= LEN_MASK && end <= u32::MAX as usize);
        Span(u64::from(start as u32) | (((end - start) & LEN_MASK) as u64) << 32 | flags)
    }

    /// The same range with the escaped flag set or cleared.
    pub fn escaped(self, yes: bool) -> Span {
        Span(if yes { self.0 | ESCAPED } else { self.0 & !ESCAPED })
    }

    /// Whether the bytes are JSON string content and may contain escapes.
    pub fn is_escaped(self) -> bool {
        self.0 & ESCAPED != 0
    }

    /// The same range, marked as computed or not.
    pub fn computed(self, yes: bool) -> Span {
        Span(if yes { self.0 | COMPUTED } else { self.0 & !COMPUTED })
    }

    /// Whether this is the key of a field, or a message, that the record's text does not have. A subrange loses the mark.
    pub fn is_computed(self) -> bool {
        self.0 & COMPUTED != 0
    }

    /// Whether the bytes are in the side buffer.
    pub fn is_side(self) -> bool {
        self.0 & SIDE != 0
    }

    /// Offset of the first byte in its buffer.
    pub fn start(self) -> usize {
        self.0 as u32 as usize
    }

    /// Length in bytes, as stored.
    pub fn len(self) -> usize {
        (self.0 >> 32) as usize & LEN_MASK
    }

    /// A cache slot below 2^`bits`, hashed from the start offset.
    pub fn cache_slot(self, bits: u32) -> usize {
        // Knuth's multiplicative hash, "The Art of Computer Programming" 3, 6.4. The upper bits are the best
        // distributed.
        ((self.0 as u32).wrapping_mul(2_654_435_769) >> (u32::BITS - bits)) as usize
    }

    /// Whether the span is empty.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Whether `other` is a part of this span.
    #[inline(always)]
    pub fn contains(self, other: Span) -> bool {
        // The offset is huge if `other` starts earlier or is in the other buffer.
        let place = |span: Span| (span.0 & SIDE) >> 1 | u64::from(span.0 as u32);
        place(other).wrapping_sub(place(self)).saturating_add(other.len() as u64) <= self.len() as u64
    }

    /// The subrange `from..to`, with the same flags.
    ///
    /// In escaped text the bounds must not split an escape.
    pub fn slice(self, from: usize, to: usize) -> Span {
        debug_assert!(from <= to && to <= self.len());
        Self::new(self.start() + from, self.start() + to, self.0 & FLAGS)
    }
}

impl std::fmt::Debug for Span {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}{}..{}{}",
            if self.is_side() { "side " } else { "" },
            self.start(),
            self.start() + self.len(),
            if self.is_escaped() { " escaped" } else { "" }
        )
    }
}

/// The bytes of a batch as its source read them. Shared by the branches of a pipeline.
#[derive(Debug, Default)]
pub struct Buffer {
    /// The bytes.
    pub bytes: Vec<u8>,
    /// The buffer's pool and share of the byte budget; released on drop.
    pub lease: Option<Arc<dyn Lease>>,
}

/// Returns a buffer to its pool and releases its share of the byte budget.
pub trait Lease: Send + Sync + std::fmt::Debug {
    /// Reports that the `input` bytes of the buffer take `memory` bytes as rows or encoded.
    fn charge(&self, _input: usize, _memory: usize) {}

    /// Recycles the allocation for the next read.
    fn recycle(&self, bytes: Vec<u8>);
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some(lease) = self.lease.take() {
            lease.recycle(std::mem::take(&mut self.bytes));
        }
    }
}

/// The buffers of a [`Text`], found without its pointers.
#[derive(Clone, Copy)]
pub struct TextView<'a>([&'a [u8]; 2]);

impl<'a> TextView<'a> {
    /// The stored bytes from the start of a span to the end of its buffer, for code that reads whole blocks.
    #[inline(always)]
    pub fn onwards(&self, span: Span) -> &'a [u8] {
        &self.0[usize::from(span.is_side())][span.start()..]
    }

    /// Whether the unescaped text of a span is `name`.
    #[inline(always)]
    pub fn equals(&self, span: Span, name: &[u8]) -> bool {
        // Unescaping only shortens a text, and most texts differ in the first byte.
        if span.len() < name.len() || !span.is_escaped() && span.len() != name.len() {
            return false;
        }
        self.may_start(span, name) && self.equals_unescaped(span, name)
    }

    /// Whether `name` may start with the unescaped text of a span, to judge by the first byte.
    #[inline(always)]
    pub fn may_start(&self, span: Span, name: &[u8]) -> bool {
        let first = self.onwards(span).first();
        first == name.first() || first == Some(&b'\\') || span.is_empty()
    }

    fn equals_unescaped(&self, span: Span, name: &[u8]) -> bool {
        let stored = &self.onwards(span)[..span.len()];
        if !span.is_escaped() {
            return stored == name;
        }

        // An escape matters only if the texts are equal up to it.
        let same = stored.iter().zip(name).take_while(|(a, b)| a == b && **a != b'\\').count();
        if stored.get(same) != Some(&b'\\') {
            return same == stored.len() && same == name.len();
        }
        let mut plain = Vec::new();
        escape::unescape_into(stored, &mut plain);
        plain == name
    }
}

/// All text of a batch.
#[derive(Debug, Clone, Default)]
pub struct Text {
    buf: Arc<Buffer>,
    /// Derived text.
    pub side: Vec<u8>,
}

impl Text {
    /// Wraps a source buffer.
    pub fn new(buf: Buffer) -> Text {
        Text { buf: Arc::new(buf), side: Vec::new() }
    }

    /// The source buffer.
    pub fn buf(&self) -> &[u8] {
        &self.buf.bytes
    }

    /// The buffer's lease, so that encoded output can inherit its share of the budget.
    pub fn lease(&self) -> Option<Arc<dyn Lease>> {
        self.buf.lease.clone()
    }

    /// The bytes of a span as stored: escaped ones stay escaped.
    #[inline]
    pub fn stored(&self, span: Span) -> &[u8] {
        let all: &[u8] = if span.is_side() { &self.side } else { &self.buf.bytes };
        &all[span.start()..span.start() + span.len()]
    }

    /// The span of bytes that are borrowed from this text.
    pub fn span_of(&self, bytes: &[u8]) -> Option<Span> {
        let start_in = |buffer: &[u8]| {
            let start = bytes.as_ptr().addr().checked_sub(buffer.as_ptr().addr())?;
            (start + bytes.len() <= buffer.len()).then_some(start)
        };
        let in_buf = start_in(&self.buf.bytes).map(|start| Span::in_buf(start, start + bytes.len()));
        in_buf.or_else(|| start_in(&self.side).map(|start| Span::in_side(start, start + bytes.len())))
    }

    /// Up to `len` bytes that precede a span in its buffer.
    pub fn before(&self, span: Span, len: usize) -> Span {
        Span::new(span.start().saturating_sub(len), span.start(), span.0 & SIDE)
    }

    /// Both buffers, for a loop over many spans.
    #[inline(always)]
    pub fn view(&self) -> TextView<'_> {
        TextView([&self.buf.bytes, &self.side])
    }

    /// Whether the unescaped text of a span may have a CR.
    pub fn may_have_carriage_return(&self, span: Span) -> bool {
        let stored = self.stored(span);
        if span.is_escaped() {
            memchr::memchr(b'\\', stored).is_some_and(|at| literals::find(&stored[at..], br"\r").is_some())
        } else {
            memchr::memchr(b'\r', stored).is_some()
        }
    }

    /// The unescaped bytes of a span. Uses `scratch` only if there are escapes.
    #[inline]
    pub fn plain<'a>(&'a self, span: Span, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        let stored = self.stored(span);
        if span.is_escaped() { Text::unescaped(stored, scratch) } else { stored }
    }

    #[inline(never)]
    fn unescaped<'a>(stored: &'a [u8], scratch: &'a mut Vec<u8>) -> &'a [u8] {
        if is_short_and_plain(stored) || memchr::memchr(b'\\', stored).is_none() {
            return stored;
        }
        scratch.clear();
        escape::unescape_into(stored, scratch);
        scratch
    }

    /// Appends to the side buffer.
    pub fn push(&mut self, bytes: &[u8]) -> Span {
        let start = self.side.len();
        self.side.extend_from_slice(bytes);
        Span::in_side(start, self.side.len())
    }

    /// Validates a span that should be JSON string content. Marks it as escaped if it is valid, else unescapes it into
    /// the side buffer.
    pub fn mark_escaped(&mut self, span: Span) -> Span {
        if escape::is_escaped(self.stored(span)) {
            return span.escaped(true);
        }
        self.make_plain(span.escaped(true))
    }

    /// A span without escapes: the same one if it has none, else a copy in the side buffer.
    pub fn make_plain(&mut self, span: Span) -> Span {
        if !span.is_escaped() {
            return span;
        }
        if memchr::memchr(b'\\', self.stored(span)).is_none() {
            return span.escaped(false);
        }
        let start = self.side.len();
        if span.is_side() {
            let copy = self.stored(span).to_vec();
            escape::unescape_into(&copy, &mut self.side);
        } else {
            let stored = &self.buf.bytes[span.start()..span.start() + span.len()];
            escape::unescape_into(stored, &mut self.side);
        }
        Span::in_side(start, self.side.len())
    }

    /// The bytes of a span for overwriting in place. Text shared with another branch is copied first.
    pub fn stored_mut(&mut self, span: Span) -> &mut [u8] {
        let range = span.start()..span.start() + span.len();
        if span.is_side() {
            return &mut self.side[range];
        }
        if Arc::get_mut(&mut self.buf).is_none() {
            self.buf = Arc::new(Buffer { bytes: self.buf.bytes.clone(), lease: self.buf.lease.clone() });
        }
        let buf = Arc::get_mut(&mut self.buf).expect("just made unique");
        &mut buf.bytes[range]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig { cases: 5000, ..crate::base::lexer::seeded() })]

        #[test]
        fn a_span_equals_only_its_unescaped_text(stored in r"(a|b|\\u0061|\\\\){0,3}", name in r"[ab\\]{0,3}") {
            let mut text = Text::default();
            let span = text.push(stored.as_bytes());
            text.push(b"ab");
            let plain: String = serde_json::from_str(&format!("\"{stored}\"")).unwrap();

            assert_eq!(text.view().equals(span.escaped(true), name.as_bytes()), plain == name);
            assert_eq!(text.view().equals(span, name.as_bytes()), stored == name);
        }
    }
}
