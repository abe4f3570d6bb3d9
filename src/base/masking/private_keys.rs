//! Finds the body of a private key in the PEM format.

use std::ops::Range;
use std::sync::LazyLock;

use memchr::memmem;

use super::secret_values::Mask;
use super::value_shapes::{Evidence, may_be_prose};

/// The ends of the first line of a key.
pub const HEADERS: [&str; 2] = ["PRIVATE KEY-----", "PRIVATE KEY BLOCK-----"];

/// The start of its last line.
pub const FOOTER: &[u8] = b"-----END";

fn is_base64(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'=')
}

/// Whether the header that ends at `at` is that of a first line.
fn begins_key(text: &[u8], at: usize) -> bool {
    let head = &text[at.saturating_sub(64)..at];
    memmem::rfind(head, b"BEGIN") > memmem::rfind(head, FOOTER)
}

/// Whether a key begins in a text, and does not end there.
pub fn leaves_key_open(text: &[u8]) -> bool {
    static HEADER: LazyLock<memmem::Finder<'_>> = LazyLock::new(|| memmem::Finder::new("PRIVATE KEY"));
    HEADER
        .find_iter(text)
        .last()
        .is_some_and(|at| begins_key(text, at) && memmem::find(&text[at..], FOOTER).is_none())
}

/// Finds a key's line in a record between its first and its last. Only at the end of a text may the line be short.
pub fn in_later_record(text: &[u8], f: &mut dyn FnMut(Range<usize>, Mask)) {
    let mut start = 0;
    for run in text.split(|byte| !is_base64(byte)) {
        let end = start + run.len();
        let ends_text =
            text[end..].first() == Some(&b'"') || text[end..].iter().take(4).all(u8::is_ascii_whitespace);
        let is_last_line =
            ends_text && run.len() % 4 == 0 && run.iter().any(u8::is_ascii_uppercase) && !may_be_prose(run);
        if is_last_line && (start == 0 || b" \t\"".contains(&text[start - 1]))
            || Evidence::MixedCase.is_in(run)
            || run.len() >= 64
        {
            f(start..end, Mask::Stars);
        }
        start = end + 1;
    }
}

/// Finds the body of a key, line by line, and returns its end. `at` is the offset after its header.
pub fn in_pem(text: &[u8], at: usize, f: &mut dyn FnMut(Range<usize>, Mask)) -> usize {
    if !begins_key(text, at) {
        return at;
    }

    let end = memmem::find(&text[at..], FOOTER).map_or(text.len(), |end| at + end);
    // A short word after the last `=` or newline is not part of the key.
    let last = memchr::memrchr2(b'=', b'\n', &text[at..end]).map_or(0, |last| at + last + 1);
    let mut start = at;
    while start < end {
        // The `n` of an escaped `\n` is not part of the key.
        let slashes = text[start..end].iter().take_while(|b| **b == b'\\').count();
        if slashes > 0 {
            start += slashes + 1;
            continue;
        }
        let len = text[start..end].iter().take_while(|b| is_base64(b)).count();
        if len >= 16 || (len > 1 && start > at && start < last) {
            f(start..start + len, Mask::Stars);
        }
        start += len.max(1);
    }
    end
}
