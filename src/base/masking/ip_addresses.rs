//! Finds IPv4 and IPv6 addresses in text.
//!
//! * A port, a zone and a prefix length are no part of an address.
//! * Times, versions, MAC addresses and the paths of Rust and C++ are no addresses, even if they parse as one.

use core::net::{Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use crate::base::lexer::short_text::find_any;

/// Besides `version`, these words announce one.
const VERSION_WORDS: [&str; 4] = ["ver", "build", "firmware", "revision"];

/// The suffixes of a version that is not released.
const PRERELEASES: [&str; 4] = ["-alpha", "-beta", "-rc", "-SNAPSHOT"];

/// Whether a text may have an address, whatever the escapes around it.
pub fn may_be_in(text: &[u8]) -> bool {
    let may_be_ipv6 = |run: &[u8]| {
        run.len() >= "::1".len()
            && (run.windows(2).any(|pair| pair == b"::")
                || run.iter().filter(|byte| **byte == b':').count() >= 7)
    };
    ipv4_runs(text).next().is_some() || ipv6_runs(text).any(|run| may_be_ipv6(&text[run]))
}

/// The addresses in a text without escapes. The IPv4 address at the end of an IPv6 address is listed too.
pub fn find(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let numbers = ipv4_runs(text).flat_map(move |run| numbers_in(text, run));
    let ipv4 = numbers.filter(move |run| is_ipv4_at(text, run));
    ipv4.chain(ipv6_runs(text).filter_map(move |run| ipv6_in(text, run)))
}

/// Whether a field has a version that looks like an address.
pub fn is_version_field(name: &[u8], value: &[u8]) -> bool {
    ends_in_version_word(name) && value.iter().copied().all(is_ipv4_byte)
}

fn is_ipv4_byte(byte: u8) -> bool {
    byte.is_ascii_digit() || byte == b'.'
}

fn is_ipv6_byte(byte: u8) -> bool {
    byte.is_ascii_hexdigit() || matches!(byte, b':' | b'.')
}

fn ipv4_runs(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    runs(text, is_ipv4_byte, b'.', 3)
}

fn ipv6_runs(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    runs(text, is_ipv6_byte, b':', 2)
}

/// The longest runs of some bytes that have a separator at least `least` times, without the dots at their ends.
fn runs(
    text: &[u8],
    is_member: impl Fn(u8) -> bool,
    separator: u8,
    least: usize,
) -> impl Iterator<Item = Range<usize>> {
    let mut end = 0;
    std::iter::from_fn(move || {
        loop {
            let first = end + find_any(&text[end..], [separator])?;
            let mut separators = 0;
            end = first;
            while let Some(byte) = text.get(end).filter(|byte| is_member(**byte)) {
                separators += usize::from(*byte == separator);
                end += 1;
            }
            if separators < least {
                continue;
            }

            let start = first - text[..first].iter().rev().take_while(|byte| is_member(**byte)).count();
            let run = &text[start..end];
            let is_inner = |byte: &u8| *byte != b'.';
            if let Some((from, last)) = run.iter().position(is_inner).zip(run.iter().rposition(is_inner)) {
                return Some(start + from..start + last + 1);
            }
        }
    })
}

/// The parts of a run between `..`, each without a port that follows a dot, as tcpdump and netstat write it.
fn numbers_in(text: &[u8], run: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let mut at = run.start;
    std::iter::from_fn(move || {
        let start = at + text[at..run.end].iter().position(u8::is_ascii_digit)?;
        at = memchr::memmem::find(&text[start..run.end], b"..").map_or(run.end, |len| start + len);

        let last_dot = memchr::memchr_iter(b'.', &text[start..at]).nth(3).map(|dot| start + dot);
        let has_port = |dot: &usize| at - dot > 2 && !text[dot + 1..at].contains(&b'.');
        Some(start..last_dot.filter(has_port).unwrap_or(at))
    })
}

fn is_inside_word(text: &[u8], range: &Range<usize>) -> bool {
    text[..range.start].last().is_some_and(u8::is_ascii_alphanumeric)
        || text.get(range.end).is_some_and(u8::is_ascii_alphanumeric)
}

fn is_ipv4_at(text: &[u8], run: &Range<usize>) -> bool {
    let before = &text[..run.start];
    let number = &text[run.clone()];
    let after = &text[run.end..];
    std::str::from_utf8(number).is_ok_and(|number| number.parse::<Ipv4Addr>().is_ok())
        && !is_inside_word(text, run)
        && !is_version(before, number, after)
}

fn is_version(before: &[u8], number: &[u8], after: &[u8]) -> bool {
    if after.starts_with(b":") && after.get(1).is_some_and(u8::is_ascii_digit) {
        return false;
    }
    if PRERELEASES.iter().any(|suffix| after.starts_with(suffix.as_bytes())) {
        return true;
    }

    // A product in a user agent: `Chrome/120.0.0.0`.
    if let Some(path) = before.strip_suffix(b"/") {
        let letters = path.iter().rev().take_while(|byte| byte.is_ascii_alphabetic()).count();
        let (start, name) = path.split_at(path.len() - letters);
        let is_first_part = matches!(start.last(), None | Some(b' ' | b'"' | b'\'' | b'(' | b'='));
        return is_first_part
            && name.first().is_some_and(u8::is_ascii_uppercase)
            && number.ends_with(b".0.0");
    }

    let gap = before.iter().rev().take_while(|byte| b" :=\"'\\".contains(byte)).count();
    ends_in_version_word(&before[..before.len() - gap])
}

fn ends_in_version_word(name: &[u8]) -> bool {
    let letters = name.iter().rev().take_while(|byte| byte.is_ascii_alphabetic()).count();
    let word = name[name.len() - letters..].to_ascii_lowercase();
    word.ends_with(b"version") || VERSION_WORDS.iter().any(|known| known.as_bytes() == word)
}

/// The address in a run, which may also have the end of a label before a colon, and a port.
fn ipv6_in(text: &[u8], run: Range<usize>) -> Option<Range<usize>> {
    let bytes = &text[run.clone()];
    let after_label = run.start + memchr::memchr(b':', bytes)? + 1;
    let before_port = run.start + memchr::memrchr2(b':', b'.', bytes)?;

    for start in [run.start, after_label] {
        for end in [run.end, before_port] {
            let range = start..end;
            if start < end && !is_inside_word(text, &range) && is_ipv6(&text[range.clone()]) {
                return Some(range);
            }
        }
    }
    None
}

fn is_ipv6(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    if text.parse::<Ipv6Addr>().is_err() {
        return false;
    }

    let Some((head, tail)) = text.split_once("::") else {
        // Eight pairs of digits are a hardware address.
        return text.split(':').any(|group| group.len() != 2);
    };
    let first_group = head.split(':').next().unwrap_or_default();
    let has_single_separator = head.contains(':') || tail.contains([':', '.']);
    match first_group {
        "" => tail == "1" || has_single_separator,
        // The prefix of NAT64.
        "64" => has_single_separator,
        // Every assigned prefix has four digits, unlike `f64::add` and `10:42:07::`. `face::add` has no number.
        _ => first_group.len() == 4 && (has_single_separator || text.contains(|c: char| c.is_ascii_digit())),
    }
}
