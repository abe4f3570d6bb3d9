//! Finds the end of a JSON string with SIMD, and validates its escapes and UTF-8 on the way.
//!
//! It accepts the same strings as [`json::string`] followed by a UTF-8 check; a test compares the two.
//!
//! Without it, `mcpp query` takes 44 % more CPU time on an export.

use fearless_simd::{Level, Simd, dispatch, prelude::*};

use super::json;

/// The offset of the quote that closes the string whose content starts at `start`, after its opening quote.
///
/// The search reads whole vectors, so it is fastest if `text` continues after the string.
#[inline(always)]
pub fn closing_quote<S: Simd>(simd: S, text: &[u8], start: usize) -> Option<usize> {
    let mut at = start;
    while let Some(block) = text.get(at..at + S::u8s::LEN) {
        let bytes = S::u8s::from_slice(simd, block);
        let quotes = bytes.simd_eq(b'"').to_bitmask();
        let is_unprintable = (bytes - b' ').simd_ge(0x80 - b' ');
        let unusual = (bytes.simd_eq(b'\\') | is_unprintable).to_bitmask();
        let before_quote = quotes.wrapping_sub(1) & !quotes;
        if unusual & before_quote != 0 {
            break;
        }
        if quotes != 0 {
            return Some(at + quotes.trailing_zeros() as usize);
        }
        at += S::u8s::LEN;
    }
    closing_quote_from(text, at)
}

/// Continues the search at `from`, which follows printable ASCII without escapes.
#[inline(never)]
fn closing_quote_from(text: &[u8], from: usize) -> Option<usize> {
    let (end, is_ascii) = match dispatch!(Level::new(), simd => scan_escapes(simd, text, from)) {
        Ok(found) => found,
        // The string is invalid, or ends in the last bytes of the text.
        Err(at) => (json::rest_of_string(text, at)? - 1, false),
    };
    (is_ascii || std::str::from_utf8(&text[from..end]).is_ok()).then_some(end)
}

/// Skips content of a string that may be invalid or incomplete, and never its closing quote. Neither `from` nor the result is
/// inside an escape.
pub fn skip_content(text: &[u8], from: usize) -> usize {
    match dispatch!(Level::new(), simd => scan_escapes(simd, text, from)) {
        Ok((at, _)) | Err(at) => at,
    }
}

/// Returns the offset of the closing quote, and whether the text up to it is certainly ASCII. The error is the offset up to which
/// the content is known to be valid.
#[inline(always)]
fn scan_escapes<S: Simd>(simd: S, text: &[u8], mut at: usize) -> Result<(usize, bool), usize> {
    let width = S::u8s::LEN;
    let (mut all_bits, mut ends_in_backslash) = (S::u8s::splat(simd, 0), 0);
    loop {
        let bytes =
            S::u8s::from_slice(simd, text.get(at..at + width).ok_or(at - ends_in_backslash as usize)?);
        all_bits |= bytes;
        let backslashes = bytes.simd_eq(b'\\').to_bitmask();
        let escaped = (backslashes << 1 | ends_in_backslash) & u64::MAX >> (64 - width);
        let is_quote = bytes.simd_eq(b'"');
        // Stack traces are full of these three escapes, so they take no branch.
        let common = (is_quote | bytes.simd_eq(b'n') | bytes.simd_eq(b't')).to_bitmask();
        let stops = (is_quote | bytes.simd_lt(b' ')).to_bitmask() & !escaped | escaped & !common;
        if stops == 0 {
            (at, ends_in_backslash) = (at + width, backslashes >> (width - 1));
            continue;
        }
        let first = stops.trailing_zeros();
        at += first as usize;
        if escaped >> first & 1 == 0 {
            return (text[at] == b'"').then_some((at, !all_bits.simd_ge(0x80).any_true())).ok_or(at);
        }
        (at, ends_in_backslash) = (json::escape(text, at - 1).ok_or(at - 1)?, 0);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PIECES: [&[u8]; 20] = [
        b"a",
        b"n",
        b"0123456789abcde",
        b"0123456789abcdefghijklmnopqrstu",
        b"\\\"",
        b"\\n",
        b"\\t",
        b"\\\\",
        b"\\/",
        b"\\u001b",
        b"\\ud83d\\ude80",
        "é文".as_bytes(),
        b"\x7f",
        // The others end or break a string.
        b"\"",
        b"\\",
        b"\\ud83d",
        b"\n",
        b"\x1f",
        b"\xc3",
        b"\x80",
    ];

    proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn agrees_with_the_scalar_scanner(
            pieces in prop::collection::vec(prop_oneof![15 => 0..13usize, 1 => 13..PIECES.len()], 0..24),
            padding in 0..80usize,
        ) {
            let content: Vec<u8> = pieces.iter().flat_map(|piece| PIECES[*piece]).copied().collect();
            let text = [b"\"", &content[..], b"\"", &vec![b' '; padding]].concat();
            let expected = json::string(&text, 0).map(|end| end - 1);
            let expected = expected.filter(|end| std::str::from_utf8(&text[..*end]).is_ok());
            for level in [Level::new(), Level::baseline()] {
                prop_assert_eq!(dispatch!(level, simd => closing_quote(simd, &text, 1)), expected);
            }
        }
    }
}
