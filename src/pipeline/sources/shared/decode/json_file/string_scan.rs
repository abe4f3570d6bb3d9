//! Fast SIMD check that log text is a valid JSON string body.
//!
//! * There are no false positives, but there may be false negatives: fall back to the JSON parser.
//! * Bytes are compared with their neighbours one vector at a time, without branching. The last block overlaps the
//!   previous one, so there is no remainder.
//!
//! Without it, the benchmark W1 takes three times the CPU time.

use fearless_simd::{Level, Simd, dispatch, prelude::*};
use memchr::memchr;

/// Result of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StringScan {
    /// The text is a valid UTF-8 JSON string body.
    pub(super) valid: bool,
    /// The text may contain an unusual `\u....` escape. Usual ones are `<`, `>`, `&` and control characters except ESC.
    pub(super) unicode_escapes: bool,
}

/// Scans escaped log text.
#[inline]
pub(super) fn scan_string(log: &[u8]) -> StringScan {
    let level = Level::new();
    dispatch!(level, simd => scan_padded(simd, log))
}

/// Length of a `\uXXXX` escape.
const ESCAPE_LEN: usize = 6;

#[inline(always)]
fn scan_padded<S: Simd>(simd: S, log: &[u8]) -> StringScan {
    if log.len() > S::u8s::LEN {
        return scan_blocks(simd, log);
    }
    // Pad short text with spaces, which do not affect the result.
    let mut padded = [b' '; 64 + ESCAPE_LEN];
    padded[..log.len()].copy_from_slice(log);
    scan_blocks(simd, &padded)
}

/// Scans text that is longer than one vector.
#[inline(always)]
fn scan_blocks<S: Simd>(simd: S, log: &[u8]) -> StringScan {
    let last = log[log.len() - 1];
    let mut bad = S::mask8s::splat(simd, false);
    let (mut simple, mut unicode_escapes) = (true, false);
    let mut low = S::u8s::splat(simd, last);
    let mut bits = low;
    let width = S::u8s::LEN;
    let end = log.len() - 1 - width;
    let mut at = 0;
    loop {
        let a = S::u8s::from_slice(simd, &log[at..at + width]);
        let b = S::u8s::from_slice(simd, &log[at + 1..at + 1 + width]);
        let (escapes, unit) = (a.simd_eq(b'\\'), b.simd_eq(b'u'));
        let letter = b.simd_eq(b'n') | b.simd_eq(b't') | b.simd_eq(b'r') | unit;
        // Reject an unescaped quote, and a backslash followed by anything but a quote or these letters (including
        // `\\`).
        bad |= (escapes ^ b.simd_eq(b'"')) & !letter;
        low = low.min(a);
        bits |= a;
        let mut units = (escapes & unit).to_bitmask();
        while units != 0 {
            let code = log.get(at + units.trailing_zeros() as usize + 2..).unwrap_or_default();
            units &= units - 1;
            simple &= matches!(code, [b'0', b'0', b'0'..=b'7', digit, ..] if digit.is_ascii_hexdigit());
            unicode_escapes |= is_unusual_escape(code);
        }
        if at == end {
            break;
        }
        at = (at + width).min(end);
    }
    let bad = bad.any_true() || low.simd_lt(0x20).any_true() || log[0] == b'"' || last == b'\\';
    let utf8 = !bits.simd_ge(0x80).any_true() || std::str::from_utf8(log).is_ok();
    StringScan { valid: !bad && simple && utf8, unicode_escapes: bad || unicode_escapes }
}

/// Whether the digits after `\u` encode ESC or a character that container engines do not normally escape.
#[inline(always)]
fn is_unusual_escape(code: &[u8]) -> bool {
    match code {
        [b'0', b'0', b'0', _, ..] => false,
        [b'0', b'0', b'1', low, ..] => matches!(low, b'b' | b'B'),
        [b'0', b'0', b'2', low, ..] => *low != b'6',
        [b'0', b'0', b'3', low, ..] => !matches!(low, b'c' | b'C' | b'e' | b'E'),
        _ => true,
    }
}

/// Scalar check for unusual Unicode escapes in a JSON string body. `\/` counts as one.
pub(super) fn has_unicode_escapes(mut log: &[u8]) -> bool {
    while let Some(at) = memchr(b'\\', log) {
        let used = match log.get(at + 1) {
            Some(b'u') if !is_unusual_escape(&log[at + 2..]) => ESCAPE_LEN,
            Some(b'u' | b'/') | None => return true,
            Some(_) => 2,
        };
        log = &log[at + used..];
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    use crate::base::event::escape;
    use crate::base::event::json;

    /// The reference result, from the JSON parser.
    fn is_string_body(log: &[u8]) -> bool {
        let quoted = [b"\"", log, b"\""].concat();
        std::str::from_utf8(log).is_ok() && json::string(&quoted, 0) == Some(quoted.len())
    }

    fn assert_matches_parser(log: &[u8]) {
        let seen = scan_string(log);
        let shown = String::from_utf8_lossy(log);
        assert!(!seen.valid || is_string_body(log), "{shown}");
        if seen.valid {
            assert_eq!(seen.unicode_escapes, has_unicode_escapes(log), "{shown}");
        }
        if is_string_body(log) && !has_unicode_escapes(log) {
            // Without unusual escapes, no letter, quote or ESC is hidden in a `\u` escape.
            let mut plain = Vec::new();
            escape::unescape_into(log, &mut plain);
            let count = |text: &[u8], b: u8| text.iter().filter(|x| **x == b).count();
            assert!(!plain.contains(&0x1b), "{shown}");
            for b in (0x21..0x7f).filter(|b| !b"<>&\\ntru0123456789abcdefABCDEF".contains(b)) {
                assert_eq!(count(&plain, b), count(log, b), "{} in {shown}", char::from(b));
            }
        }
    }

    #[test]
    fn scan_accepts_typical_container_engine_output() {
        let long = "x".repeat(100);
        for log in ["", "a", r"a \u0009 b\n", r#"{\"a\":\"b\u003c\u003e\u0026\"}\r\n"#, "Grüße", &long] {
            assert_eq!(
                scan_string(log.as_bytes()),
                StringScan { valid: true, unicode_escapes: false },
                "{log}"
            );
            let log = format!("{long}{log}");
            assert_eq!(
                scan_string(log.as_bytes()),
                StringScan { valid: true, unicode_escapes: false },
                "{log}"
            );
        }
        for log in [r"\u001b[1m", r"\u0041", r"\u001B", r"\u0022tool"] {
            assert_eq!(
                scan_string(log.as_bytes()),
                StringScan { valid: true, unicode_escapes: true },
                "{log}"
            );
            let log = format!("{long}{log}{long}");
            assert_eq!(
                scan_string(log.as_bytes()),
                StringScan { valid: true, unicode_escapes: true },
                "{log}"
            );
        }
        for log in [r"\u00e9", r"\u12", "\\", "a\"b", "\t", r"\x", r"a\/b", r"\u0", "\u{1b}"] {
            assert!(!scan_string(log.as_bytes()).valid, "{log}");
            assert!(scan_string(log.as_bytes()).unicode_escapes || !log.contains('\u{1b}'), "{log}");
        }
    }

    proptest! {
        #[test]
        fn scan_agrees_with_the_json_parser(pieces in proptest::collection::vec(
            proptest::sample::select(vec![
                "a", "u", "\\u0009", "\\u003c", "\\u001b", "\\u0041", "\\u00e9", "\\\"", "\\n", "\\t", "\\\\", "\"", "\\",
                "0", "\t", "é", "xxxxxxxxxxxxxxxx", "\\u", "tool",
            ]), 0..24))
        {
            assert_matches_parser(pieces.concat().as_bytes());
        }

        #[test]
        fn scan_agrees_on_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            assert_matches_parser(&bytes);
        }
    }
}
