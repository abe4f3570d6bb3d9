//! JSON string escaping and unescaping.
//!
//! * [`unescape_into`] never fails. It keeps invalid escapes verbatim and turns a lone surrogate into U+FFFD, as
//!   container engines and browsers do.
//! * [`escape_into`] writes valid JSON for any bytes; invalid UTF-8 becomes U+FFFD.

use fearless_simd::{Level, Simd, dispatch, prelude::*, u8x16, u8x64};

use super::json::{self, hex4};
use super::short_text::{
    BLOCK, append_prefix, append_with, find_backslash, find_string_stop, is_short_and_plain, is_utf8,
    string_stops,
};

/// Unescapes the contents of a JSON string.
pub fn unescaped(text: &[u8]) -> Vec<u8> {
    // The vector code writes whole blocks.
    let mut plain = Vec::with_capacity(text.len() + 32);
    unescape_into(text, &mut plain);
    plain
}

/// Unescapes the contents of a JSON string and appends them to `out`.
pub fn unescape_into(mut s: &[u8], out: &mut Vec<u8>) {
    if s.starts_with(b"{\\\"") {
        s = dispatch!(Level::new(), simd => unescape_quotes(simd, s, out));
    }
    if s.len() > 2 * STRIDE {
        s = dispatch!(Level::new(), simd => unescape_long(simd, s, out));
    }
    unescape_any(s, out);
}

/// Unescapes the start of a text, as far as only quotes are escaped, as in a JSON document. Returns the rest.
#[inline(always)]
fn unescape_quotes<'a, S: Simd>(simd: S, mut s: &'a [u8], out: &mut Vec<u8>) -> &'a [u8] {
    let mut written = out.len();
    out.resize(written + s.len(), 0);
    while let Some(block) = s.first_chunk::<17>() {
        let text = u8x16::from_slice(simd, &block[..16]);
        let is_escape = text.simd_eq(b'\\');
        let escapes = is_escape.to_bitmask();
        if escapes & !u8x16::from_slice(simd, &block[1..]).simd_eq(b'"').to_bitmask() != 0 {
            break;
        }
        text.compress(!is_escape).store_slice(&mut out[written..written + 16]);
        written += 16 - escapes.count_ones() as usize;
        s = &s[16..];
    }
    out.truncate(written);
    s
}

/// Bytes that are searched and copied at once. Few lines of a stack trace are longer, so the loop is predictable.
const STRIDE: usize = 128;

/// Unescapes the start of a long text, as far as its escapes stand for ASCII. Returns the rest.
#[inline(always)]
fn unescape_long<'a, S: Simd>(simd: S, mut s: &'a [u8], out: &mut Vec<u8>) -> &'a [u8] {
    out.reserve(s.len());
    while let Some(block) = s.first_chunk::<{ STRIDE + 6 }>() {
        let low = u8x64::from_slice(simd, &block[..64]).simd_eq(b'\\').to_bitmask();
        let high = u8x64::from_slice(simd, &block[64..STRIDE]).simd_eq(b'\\').to_bitmask();
        let at = (u128::from(high) << 64 | u128::from(low)).trailing_zeros() as usize;

        let end = out.len() + at;
        out.extend_from_slice(&block[..STRIDE]);
        out.truncate(end);
        s = &s[at..];
        if at == STRIDE {
            continue;
        }

        let (byte, length) = match UNESCAPED[usize::from(block[at + 1])] {
            0 if block[at + 1] == b'u'
                && let Some(ascii @ ..0x80) = hex4(&block[at + 2..]) =>
            {
                (ascii as u8, 6)
            }
            0 => break,
            byte => (byte, 2),
        };
        out.push(byte);
        s = &s[length..];
    }
    s
}

#[inline(always)]
fn unescape_any(mut s: &[u8], out: &mut Vec<u8>) {
    // JSON inside a string has an escape every few bytes.
    while let Some(at) = find_backslash(s) {
        append_prefix(s, at, out);
        let Some(&kind) = s.get(at + 1) else {
            out.push(b'\\');
            return;
        };
        let mut used = at + 2;
        match kind {
            _ if UNESCAPED[usize::from(kind)] != 0 => out.push(UNESCAPED[usize::from(kind)]),
            b'u' => match hex4(&s[used..]) {
                Some(unit) => {
                    used += 4;
                    let mut code = unit;
                    if (0xD800..0xDC00).contains(&unit)
                        && s.get(used..used + 2) == Some(b"\\u")
                        && let Some(low) = hex4(&s[used + 2..])
                        && (0xDC00..0xE000).contains(&low)
                    {
                        code = 0x10000 + ((unit - 0xD800) << 10) + (low - 0xDC00);
                        used += 6;
                    }
                    let c = char::from_u32(code).unwrap_or('\u{fffd}');
                    out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                }
                None => out.extend_from_slice(b"\\u"),
            },
            other => out.extend_from_slice(&[b'\\', other]),
        }
        s = &s[used..];
    }
    out.extend_from_slice(s);
}

/// The byte that each short escape stands for. A table spares a branch that is often mispredicted.
const UNESCAPED: [u8; 256] = {
    let (letters, bytes, mut table, mut at) = (b"ntr\"\\/bf", b"\n\t\r\"\\/\x08\x0c", [0; 256], 0);
    while at < letters.len() {
        table[letters[at] as usize] = bytes[at];
        at += 1;
    }
    table
};

/// Appends `s` to `out`, JSON-escaped and without quotes.
pub fn escape_into(s: &[u8], out: &mut Vec<u8>) {
    if is_short_and_plain(s) {
        out.extend_from_slice(s);
    } else if is_utf8(s) {
        escape_valid_into(s, out);
    } else {
        escape_valid_into(String::from_utf8_lossy(s).as_bytes(), out);
    }
}

fn escape_valid_into(s: &[u8], out: &mut Vec<u8>) {
    let mut done = 0;
    while let Some(at) = find_string_stop(s, done) {
        append_prefix(&s[done..], at - done, out);
        if let Some(block) = s[at..].first_chunk()
            && escape_quotes(block, out)
        {
            done = at + BLOCK;
        } else {
            push_escaped(s[at], out);
            done = at + 1;
        }
    }
    out.extend_from_slice(&s[done..]);
}

/// Appends the first of two blocks, unless it has a control character. JSON has a quote every few bytes.
#[inline(always)]
fn escape_quotes(blocks: &[u8; 2 * BLOCK], out: &mut Vec<u8>) -> bool {
    let block = blocks.first_chunk::<BLOCK>().expect("there are two");
    if block.iter().fold(false, |any, byte| any | (*byte < b' ')) {
        return false;
    }

    append_with::<{ 3 * BLOCK }>(out, |room| {
        room[..BLOCK].copy_from_slice(block);
        let mut stops = string_stops(block);
        let mut added = 0;
        while stops != 0 {
            // The remainders change no value, but spare the bounds checks.
            let at = stops.trailing_zeros() as usize % BLOCK;
            let place = at + added % BLOCK;
            room[place] = b'\\';
            room[place + 1..][..BLOCK].copy_from_slice(&blocks[at..][..BLOCK]);
            added += 1;
            stops &= stops - 1;
        }
        BLOCK + added
    });
    true
}

#[inline(always)]
fn push_escaped(byte: u8, out: &mut Vec<u8>) {
    match byte {
        b'"' => out.extend_from_slice(b"\\\""),
        b'\\' => out.extend_from_slice(b"\\\\"),
        b'\n' => out.extend_from_slice(b"\\n"),
        b'\r' => out.extend_from_slice(b"\\r"),
        b'\t' => out.extend_from_slice(b"\\t"),
        other => {
            const HEX: &[u8; 16] = b"0123456789abcdef";
            out.extend_from_slice(b"\\u00");
            out.push(HEX[usize::from(other >> 4)]);
            out.push(HEX[usize::from(other & 15)]);
        }
    }
}

/// Whether `s` is valid JSON string content: UTF-8, valid escapes, and no bare quote or control character.
pub fn is_escaped(s: &[u8]) -> bool {
    let mut from = 0;
    while let Some(at) = find_string_stop(s, from) {
        let end = if s[at] == b'\\' { json::escape(s, at) } else { None };
        let Some(end) = end else { return false };
        from = end;
    }
    is_utf8(s)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn unescapes_json_escapes() {
        let cases: [(&str, &str); 6] = [
            (r"a\nb", "a\nb"),
            (r"\u003c\u00e9\ud83d\ude80", "<é🚀"),
            (r"\ud83d x", "\u{fffd} x"),
            (r"\q", "\\q"),
            (r"\u12", "\\u12"),
            ("tail\\", "tail\\"),
        ];
        for (escaped, plain) in cases {
            let mut out = Vec::new();
            unescape_into(escaped.as_bytes(), &mut out);
            assert_eq!(String::from_utf8_lossy(&out), plain, "{escaped}");
        }
    }

    proptest! {
        #[test]
        fn escaped_text_parses_with_serde_json(
            s in proptest::collection::vec(proptest::sample::select(
                b"\\\\\\\\\"nud83e0 abcdefgh\n\xc3\xa9\x07".to_vec()), 0..80)
        ) {
            let mut json = vec![b'"'];
            json.extend_from_slice(&s);
            json.push(b'"');
            prop_assert_eq!(is_escaped(&s), serde_json::from_slice::<String>(&json).is_ok());
        }

        #[test]
        fn escaping_round_trips(s in "\\PC*|[\\x00-\\x7f]*") {
            let mut json = vec![b'"'];
            escape_into(s.as_bytes(), &mut json);
            json.push(b'"');
            prop_assert_eq!(serde_json::from_slice::<String>(&json).unwrap(), s.clone());
            let mut back = Vec::new();
            unescape_into(&json[1..json.len() - 1], &mut back);
            prop_assert_eq!(back, s.into_bytes());
        }
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn long_text_is_escaped_as_by_serde_json(text in r#"(["\\]{0,40}[aé]{0,40}\n?){0,8}"#) {
            let mut own = vec![b'"'];
            escape_into(text.as_bytes(), &mut own);
            own.push(b'"');
            proptest::prop_assert_eq!(own, serde_json::to_vec(&text).unwrap());
        }

        #[test]
        fn an_escaped_document_is_unescaped_as_by_serde_json(text in r#"\{\\"([aé]{0,40}(\\["n\\/]){0,20}){0,12}(\\u003c)?(x{0,9}\\"){0,20}"#) {
            let mut own = Vec::new();
            unescape_into(text.as_bytes(), &mut own);
            proptest::prop_assert_eq!(own, serde_json::from_str::<String>(&format!("\"{text}\"")).unwrap().into_bytes());
        }

        #[test]
        fn long_text_is_unescaped_like_short_text(text in r#"(x{0,150}(\\["n\\]|\\u003c){0,3}){0,12}(\\u00e9|\\q|\\)?y{0,200}"#) {
            let (mut fast, mut plain) = (vec![1], vec![1]);
            unescape_into(text.as_bytes(), &mut fast);
            unescape_any(text.as_bytes(), &mut plain);
            proptest::prop_assert_eq!(fast, plain);
        }
    }
}
