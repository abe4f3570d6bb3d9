//! Locates secrets in stored text and masks them.
//!
//! * Text is searched layer by layer: as stored (unless it is the inside of a JSON string), then after each round of
//!   unescaping while escapes remain. Each byte of a layer maps back to its stored bytes.
//! * Once those of JSON are undone, so are percent-encoding and the quoting of HTML and nginx.
//! * An escape is overwritten whole or not at all.
//! * A colour sequence counts as the escape of no text, because it may separate a name from its value.

use std::ops::Range;

use crate::base::event::escape::unescape_into;
use crate::base::lexer::{ansi, json};

use super::addresses;
use super::json_layout::{self, JsonLayout, JsonPlace, JsonScalar, ScalarKind};
use super::secret_patterns::{SecretHint, SecretPatterns, in_json_number};
use super::secret_values::Mask;

/// Maximum number of escape layers to undo. Real logs have up to three: container engine, logger and payload.
/// Colours are one more, and an address inside an address two.
const MAX_LAYERS: usize = 7;

/// Copies of shorter secrets are masked only if they are a whole value, because substrings would match other words.
pub const COPY_MIN: usize = 6;

/// A secret in stored text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretSpan {
    /// Its byte range in the stored text.
    pub stored: Range<usize>,
    /// The unescaped secret.
    pub plain: Vec<u8>,
    /// How to overwrite it.
    pub mask: Mask,
}

impl SecretSpan {
    /// Fits the span to the string or the number in which it starts, so that JSON stays valid.
    pub fn within(mut self, layout: &JsonLayout) -> Option<SecretSpan> {
        match layout.place_of(self.stored.start) {
            JsonPlace::Outside => {}
            JsonPlace::Structure => return None,
            JsonPlace::In(JsonScalar { range, kind: ScalarKind::Number }) => {
                (self.stored, self.mask) = (range.clone(), Mask::Zero)
            }
            JsonPlace::In(string) => self.stored.end = self.stored.end.min(string.range.end),
        }
        Some(self)
    }
}

/// Text after one or more rounds of unescaping.
#[derive(Debug, Default)]
struct UnescapedLayer {
    bytes: Vec<u8>,
    /// The stored range that each byte comes from.
    from: Vec<(u32, u32)>,
}

/// Layer buffers, reused between texts.
#[derive(Debug, Default)]
pub struct UnescapedLayers {
    last: UnescapedLayer,
    next: UnescapedLayer,
}

impl UnescapedLayers {
    /// Calls `f` with each layer of a text and a function that maps its ranges to stored ranges.
    pub fn for_each_layer(
        &mut self,
        stored: &[u8],
        escaped: bool,
        mut f: impl FnMut(&[u8], &dyn Fn(&Range<usize>) -> Range<usize>),
    ) {
        let mut escapes = has_escapes(stored);
        if !(escaped && escapes) {
            f(stored, &|range| if escapes { whole_escapes(stored, range) } else { range.clone() });
        }
        for depth in 0..MAX_LAYERS {
            let UnescapedLayers { last, next } = self;
            if !escapes && !has_encoded_bytes(if depth == 0 { stored } else { &last.bytes }) {
                return;
            }
            if depth == 0 {
                unescape(stored, escapes, |range| (range.start as u32, range.end as u32), next);
            } else {
                unescape(
                    &last.bytes,
                    escapes,
                    |range| (last.from[range.start].0, last.from[range.end - 1].1),
                    next,
                );
            }
            escapes = has_escapes(&next.bytes);
            f(&next.bytes, &|range| {
                let range = if escapes { whole_escapes(&next.bytes, range) } else { range.clone() };
                next.from[range.start].0 as usize..next.from[range.end - 1].1 as usize
            });
            std::mem::swap(last, next);
        }
    }

    /// Whether the prefilter matches any layer of an escaped text.
    fn may_contain_secret(&mut self, rules: &SecretPatterns, stored: &[u8]) -> bool {
        let (last, next) = (&mut self.last.bytes, &mut self.next.bytes);
        last.clear();
        unescape_into(stored, last);
        for _ in 0..MAX_LAYERS {
            match rules.prefilter(last, &|_| true) {
                SecretHint::None => return false,
                SecretHint::Some => return true,
                SecretHint::Escapes => {}
            }
            next.clear();
            unescape_into(last, next);
            if next == last {
                return false;
            }
            std::mem::swap(last, next);
        }
        true
    }
}

/// Length of the colour sequence that starts `text`. grep and gcc follow each with `ESC [ K`.
fn colour_len(text: &[u8]) -> Option<usize> {
    ansi::colour_len(text).or(text.starts_with(b"\x1b[K").then_some(3))
}

fn has_escapes(text: &[u8]) -> bool {
    memchr::memchr2_iter(b'\\', ansi::ESC, text).any(|at| match text[at] {
        ansi::ESC => colour_len(&text[at..]).is_some(),
        _ => escape_len(text, at) > 1,
    })
}

/// Length of the escape at a backslash; 1 if it is not a valid escape.
fn escape_len(text: &[u8], at: usize) -> usize {
    match json::escape(text, at) {
        Some(end) => end - at,
        // Half of a surrogate pair.
        None if json::utf16_unit(text, at).is_some() => 6,
        None => 1,
    }
}

fn has_encoded_bytes(text: &[u8]) -> bool {
    memchr::memchr3_iter(b'%', b'&', b'\\', text).any(|at| encoded_byte(&text[at..]).is_some())
}

/// The byte that the start of a text encodes as `%22`, `\x22` or `&quot;`, and the length of that form.
fn encoded_byte(text: &[u8]) -> Option<(u8, usize)> {
    const ENTITIES: [(&str, u8); 7] = [
        ("&quot;", b'"'),
        ("&#34;", b'"'),
        ("&#39;", b'\''),
        ("&#x27;", b'\''),
        ("&lt;", b'<'),
        ("&gt;", b'>'),
        ("&amp;", b'&'),
    ];
    let hex =
        |high: u8, low: u8| Some((char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?) as u8);

    match *text {
        [b'%', high, low, ..] => Some((hex(high, low)?, 3)),
        [b'\\', b'x', high, low, ..] => Some((hex(high, low)?, 4)),
        [b'&', ..] => ENTITIES
            .iter()
            .find(|(name, _)| text.starts_with(name.as_bytes()))
            .map(|(name, byte)| (*byte, name.len())),
        _ => None,
    }
}

/// Undoes one layer of escapes, or if the text has none, of its [encoded bytes](encoded_byte).
fn unescape(
    text: &[u8],
    has_escapes: bool,
    from: impl Fn(Range<usize>) -> (u32, u32),
    layer: &mut UnescapedLayer,
) {
    layer.bytes.clear();
    layer.from.clear();
    let mut at = 0;
    while at < text.len() {
        let rest = &text[at..];
        // These are most of the escapes of JSON within JSON.
        if has_escapes && let [b'\\', byte @ (b'"' | b'\\'), ..] = *rest {
            layer.bytes.push(byte);
            layer.from.push(from(at..at + 2));
            at += 2;
            continue;
        }

        let special = if has_escapes {
            memchr::memchr2(b'\\', ansi::ESC, rest)
        } else {
            memchr::memchr3(b'\\', b'%', b'&', rest)
        };
        let plain = at..at + special.unwrap_or(rest.len());
        if !plain.is_empty() {
            at = plain.end;
            layer.bytes.extend_from_slice(&text[plain.clone()]);
            layer.from.extend(plain.map(|at| from(at..at + 1)));
            continue;
        }

        if !has_escapes && let Some((byte, len)) = encoded_byte(&text[at..]) {
            layer.bytes.push(byte);
            layer.from.push(from(at..at + len));
            at += len;
            continue;
        }
        if text[at] == ansi::ESC
            && let Some(len) = colour_len(&text[at..])
        {
            at += len;
            continue;
        }
        let len = if text[at] == b'\\' { escape_len(text, at) } else { 1 };
        if len == 1 {
            layer.bytes.push(text[at]);
        } else {
            unescape_into(&text[at..at + len], &mut layer.bytes);
        }
        layer.from.resize(layer.bytes.len(), from(at..at + len));
        at += len;
    }
}

/// Widens a range that begins or ends inside an escape.
fn whole_escapes(text: &[u8], range: &Range<usize>) -> Range<usize> {
    let (mut start, mut end) = (range.start, range.end);
    // Escapes must be parsed from the left, so back up by one surrogate pair and any backslashes before it.
    let mut at = start.saturating_sub(12);
    while at > 0 && text[at - 1] == b'\\' {
        at -= 1;
    }
    while let Some(skipped) = memchr::memchr(b'\\', &text[at..end]) {
        at += skipped;
        let len = escape_len(text, at);
        if at < start && at + len > start {
            start = at;
        }
        if at + len > end {
            end = at + len;
        }
        at += len;
    }
    start..end
}

/// Adds the secrets that the built-in rules find in a text. Returns whether the prefilter matched.
pub fn search(
    rules: &SecretPatterns,
    stored: &[u8],
    escaped: bool,
    may_be_key: &dyn Fn(usize) -> bool,
    layers: &mut UnescapedLayers,
    found: &mut Vec<SecretSpan>,
) -> bool {
    let clean = match rules.prefilter(stored, may_be_key) {
        SecretHint::None => true,
        SecretHint::Escapes => !layers.may_contain_secret(rules, stored),
        SecretHint::Some => false,
    };
    if clean {
        return false;
    }

    let mut layout = None;
    let mut built_in = Vec::new();
    layers.for_each_layer(stored, escaped, |text, to_stored| {
        let layout = layout.get_or_insert_with(|| JsonLayout::read(text, to_stored));
        let reach = |name: &Range<usize>| reach_of(name, text.len(), layout, to_stored);
        rules.find(text, &reach, &mut |range, mask| add(text, range, mask, to_stored, &mut built_in));
    });

    let layout = layout.unwrap_or_default();
    found.extend(built_in.into_iter().filter_map(|span| span.within(&layout)));
    true
}

/// How far in a layer of `len` bytes the value of a name may reach. A name in the middle of a JSON string has its value
/// in that string.
fn reach_of(
    name: &Range<usize>,
    len: usize,
    layout: &JsonLayout,
    to_stored: &dyn Fn(&Range<usize>) -> Range<usize>,
) -> usize {
    let JsonPlace::In(JsonScalar { range: string, kind: ScalarKind::Text }) =
        layout.place_of(to_stored(name).end)
    else {
        return len;
    };

    let (mut inside, mut outside) = (name.end, len);
    while inside < outside {
        let middle = inside.midpoint(outside);
        if to_stored(&(middle..middle + 1)).start < string.end {
            inside = middle + 1
        } else {
            outside = middle
        }
    }
    outside
}

/// Reads the JSON of a text.
pub fn layout_of(stored: &[u8], escaped: bool, layers: &mut UnescapedLayers) -> JsonLayout {
    let mut layout = None;
    layers.for_each_layer(stored, escaped, |text, to_stored| {
        layout.get_or_insert_with(|| JsonLayout::read(text, to_stored));
    });
    layout.unwrap_or_default()
}

/// Reads the JSON of the first layer that has any.
pub fn layout_in_any_layer(stored: &[u8], escaped: bool, layers: &mut UnescapedLayers) -> JsonLayout {
    let mut layout = JsonLayout::default();
    layers.for_each_layer(stored, escaped, |text, to_stored| {
        if layout.scalars().is_empty() {
            layout = JsonLayout::read(text, to_stored);
        }
    });
    layout
}

/// Reports the secrets in a text without escapes.
pub type SecretRule<'a> = dyn Fn(&[u8], &mut dyn FnMut(Range<usize>, Mask)) + 'a;

/// Adds what a rule finds in any layer of a text.
pub fn search_with(
    rule: &SecretRule<'_>,
    stored: &[u8],
    escaped: bool,
    layers: &mut UnescapedLayers,
    found: &mut Vec<SecretSpan>,
) {
    layers.for_each_layer(stored, escaped, |text, to_stored| {
        rule(text, &mut |range, mask| add(text, range, mask, to_stored, found));
    });
}

fn add(
    text: &[u8],
    range: Range<usize>,
    mask: Mask,
    to_stored: &dyn Fn(&Range<usize>) -> Range<usize>,
    found: &mut Vec<SecretSpan>,
) {
    let plain = &text[range.clone()];
    let masked = match mask {
        Mask::Stars => plain.iter().all(|b| *b == b'*'),
        Mask::Zero => plain.iter().all(|b| matches!(b, b'0' | b'.' | b'-')),
    };
    if !masked {
        found.push(SecretSpan { stored: to_stored(&range), plain: plain.to_vec(), mask });
    }
}

/// Adds the whole text as a secret.
pub fn all(stored: &[u8], escaped: bool, found: &mut Vec<SecretSpan>) {
    if stored.is_empty() || stored.iter().all(|b| *b == b'*') {
        return;
    }
    let mut plain = stored.to_vec();
    if escaped {
        plain.clear();
        unescape_into(stored, &mut plain);
    }
    found.push(SecretSpan { stored: 0..stored.len(), plain, mask: Mask::Stars });
}

/// Adds every string and number of a JSON value, except keys.
pub fn all_values(text: &[u8], found: &mut Vec<SecretSpan>) {
    for JsonScalar { range, kind } in json_layout::scalars(text) {
        match kind {
            ScalarKind::Key => {}
            ScalarKind::Text => add(text, range, Mask::Stars, &Range::clone, found),
            ScalarKind::Number => add(text, range, Mask::Zero, &Range::clone, found),
        }
    }
}

/// Adds the occurrences of `secrets`, which were found in another text of the event.
pub fn find_copies(
    stored: &[u8],
    escaped: bool,
    secrets: &[Vec<u8>],
    whole: bool,
    layers: &mut UnescapedLayers,
    found: &mut Vec<SecretSpan>,
) {
    let mut copies = Vec::new();
    layers.for_each_layer(stored, escaped, |text, to_stored| {
        for secret in secrets {
            if secret.len() < COPY_MIN {
                if whole && text == secret {
                    add(text, 0..text.len(), Mask::Stars, to_stored, found);
                }
                continue;
            }
            let Some(first) = secret.first() else { continue };
            for start in memchr::memchr2_iter(*first, b'*', text) {
                if text[start] == b'*' && start > 0 && text[start - 1] == b'*' {
                    continue;
                }
                if let Some(parts) = match_wrapped(text, start, secret) {
                    for part in parts.into_iter().filter(|part| !addresses::is_public_part(text, part)) {
                        let mask = if in_json_number(text, &part) { Mask::Zero } else { Mask::Stars };
                        add(text, part, mask, to_stored, &mut copies);
                    }
                }
            }
        }
    });

    if !copies.is_empty() {
        let layout = layout_of(stored, escaped, layers);
        found.extend(copies.into_iter().filter_map(|copy| copy.within(&layout)));
    }
}

/// Adds the places where a text has one of `words` as a whole word. In JSON, a number must be the whole word.
pub fn find_words(
    stored: &[u8],
    escaped: bool,
    words: &[Vec<u8>],
    layers: &mut UnescapedLayers,
    found: &mut Vec<SecretSpan>,
) {
    let mut copies = Vec::new();
    layers.for_each_layer(stored, escaped, |text, to_stored| {
        for word in words {
            let ranges = memchr::memmem::find_iter(text, word).map(|start| start..start + word.len());
            for range in ranges.filter(|range| is_whole_word(text, range)) {
                add(text, range, Mask::Stars, to_stored, &mut copies);
            }
        }
    });

    if !copies.is_empty() {
        let layout = layout_of(stored, escaped, layers);
        let fitted = copies.into_iter().filter_map(|copy| copy.within(&layout));
        found.extend(fitted.filter(|copy| copy.mask == Mask::Stars || copy.stored.len() == copy.plain.len()));
    }
}

/// Matches `secret` at `start`, allowing line wraps, and returns the ranges of its fragments.
///
/// At a wrap, it skips the rest of the line (padding and any right-hand column) and the next line's indent or box
/// border.
fn match_wrapped(text: &[u8], start: usize, secret: &[u8]) -> Option<Vec<Range<usize>>> {
    let mut parts = Vec::new();
    let (mut at, mut part, mut matched) = (start, start, 0);
    while matched < secret.len() {
        let byte = text.get(at)?;
        // The fragment before a wrap may already be masked.
        if *byte == secret[matched] || *byte == b'*' {
            at += 1;
            matched += 1;
            continue;
        }
        if !matches!(byte, b' ' | b'\n' | b'\r') || at == part {
            return None;
        }
        parts.push(part..at);
        at += memchr::memchr(b'\n', &text[at..])? + 1;
        loop {
            match text.get(at..)? {
                [b' ' | b'\t' | b'|', ..] => at += 1,
                // A box border: U+2502.
                [0xE2, 0x94, 0x82, ..] => at += 3,
                _ => break,
            }
        }
        // Joining inserted a space if the line broke between two words.
        if secret[matched] == b' ' {
            matched += 1;
        }
        part = at;
    }
    parts.push(part..at);
    Some(parts)
}

/// Merges `found` into sorted, disjoint ranges and adds the unescaped secrets to `secrets`.
pub fn merge(found: &mut Vec<SecretSpan>, secrets: &mut Vec<Vec<u8>>) -> Vec<(Range<usize>, Mask)> {
    found.sort_by_key(|f| (f.stored.start, f.stored.end));
    let mut merged: Vec<(Range<usize>, Mask)> = Vec::new();
    for f in found.drain(..) {
        match merged.last_mut() {
            Some((last, mask)) if f.stored.start < last.end => {
                last.end = last.end.max(f.stored.end);
                if f.mask != *mask {
                    *mask = Mask::Stars;
                }
            }
            _ => merged.push((f.stored, f.mask)),
        }
        // Limits the search for copies. Further secrets are still masked where they were found.
        if secrets.len() < 64 && !secrets.contains(&f.plain) {
            secrets.push(f.plain);
        }
    }
    merged
}

/// Whether a range is a value of its own, and no part of a word, a time or an escape.
pub fn is_whole_word(text: &[u8], range: &Range<usize>) -> bool {
    let before = &text[..range.start];
    let value = &text[range.clone()];
    let after = &text[range.end..];
    let joins = |a: Option<&u8>, b: Option<&u8>| {
        a.is_some_and(u8::is_ascii_alphanumeric) && b.is_some_and(u8::is_ascii_alphanumeric)
    };
    let is_in_time = value.len() <= "2026".len()
        && value.iter().all(u8::is_ascii_digit)
        && (matches!(before, [.., b'0'..=b'9', b':' | b'.' | b'-'])
            || matches!(after, [b':' | b'.' | b'-', b'0'..=b'9', ..]));
    // The next layer has the text without this escape.
    let is_in_escape = value.len() <= 2 && matches!(before.last(), Some(b'%' | b'\\'));

    let follows_escape = matches!(before, [.., b'\\', b'n' | b'r' | b't'] | [.., b'%', _, _]);

    (follows_escape || !joins(before.last(), value.first()))
        && !joins(value.last(), after.first())
        && !is_in_time
        && !is_in_escape
}

/// A value as CSV writes it between quotes, if that differs.
pub fn with_doubled_quotes(value: &[u8]) -> Option<Vec<u8>> {
    value.contains(&b'"').then(|| Vec::from_iter(value.split(|byte| *byte == b'"')).join(&b"\"\""[..]))
}

/// Overwrites stored bytes.
pub fn overwrite(stored: &mut [u8], mask: Mask) {
    match mask {
        Mask::Stars => stored.fill(b'*'),
        Mask::Zero => {
            stored.fill(b'0');
            match stored {
                [sign, _] => *sign = b'-',
                [_, point, _, ..] => *point = b'.',
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layers_map_back_to_the_stored_bytes() {
        let stored = br#"a\\nb\u0041\"x"#;
        let mut seen = Vec::new();
        UnescapedLayers::default().for_each_layer(stored, true, |text, to_stored| {
            let all: Vec<String> = (0..text.len())
                .map(|at| String::from_utf8_lossy(&stored[to_stored(&(at..at + 1))]).into_owned())
                .collect();
            seen.push((String::from_utf8_lossy(text).into_owned(), all.join(" ")));
        });
        let expected = [(r#"a\nbA"x"#, r#"a \\n \\n b \u0041 \" x"#), ("a\nbA\"x", r#"a \\n b \u0041 \" x"#)];
        let expected: Vec<(String, String)> =
            expected.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
        assert_eq!(seen, expected);
    }

    #[test]
    fn numbers_become_zero_of_the_same_length() {
        for (number, zero) in [("7", "0"), ("42", "-0"), ("123", "0.0"), ("-1.5e3", "0.0000")] {
            let mut bytes = number.as_bytes().to_vec();
            overwrite(&mut bytes, Mask::Zero);
            assert_eq!(String::from_utf8(bytes.clone()).unwrap(), zero);
            assert_eq!(serde_json::from_slice::<f64>(&bytes).unwrap().abs(), 0.0);
        }
    }

    #[test]
    fn line_wrapped_secret_is_found() {
        let text = b"INFO  key sk-abc        server.py:12\n      defgh rest";
        let parts = match_wrapped(text, 10, b"sk-abcdefgh").unwrap();
        let read: Vec<&[u8]> = parts.into_iter().map(|part| &text[part]).collect();
        assert_eq!(read, [b"sk-abc".as_slice(), b"defgh"]);
        assert!(match_wrapped(text, 10, b"sk-abX").is_none());
    }
}
