//! The step that ends every header format: the start of the message, and its trailing `key=value` pairs.

use std::ops::Range;

use super::scanner::LineScanner;
use super::{access, key_values};

/// Search limit for the end of a header part.
pub(super) const MAX_HEADER_BYTES: usize = 240;

/// How to treat trailing `key=value` pairs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyValuePolicy {
    /// Extract them and remove them from the message, because the logger appended them.
    Strip,
    /// Extract them and keep them in the message, because the application wrote them.
    Keep,
}

/// Starts the message at `at` and extracts its trailing `key=value` pairs.
pub(super) fn finish(f: &mut LineScanner, format: &'static str, at: usize, policy: KeyValuePolicy) -> bool {
    f.done(format, at);
    if !f.extract_fields {
        return true;
    }
    let message = f.out.message.clone();
    access::message(f, message.start);
    let end = memchr::memchr(b'\n', &f.line[message.clone()]).map_or(message.end, |n| message.start + n);
    if let Some(start) = key_values::parse_strict(f.line, message.start, end, &mut f.out.fields)
        && policy == KeyValuePolicy::Strip
        && start > message.start
    {
        f.out.message = trimmed(f.line, message.start..start);
    }
    true
}

/// Trims spaces and tabs from both ends of a range.
pub(super) fn trimmed(b: &[u8], range: Range<usize>) -> Range<usize> {
    let (mut start, mut end) = (range.start, range.end.max(range.start));
    while start < end && matches!(b[start], b' ' | b'\t') {
        start += 1;
    }
    while end > start && matches!(b[end - 1], b' ' | b'\t') {
        end -= 1;
    }
    start..end
}
