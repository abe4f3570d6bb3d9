//! Time zone abbreviations after a timestamp.
//!
//! * A name with several meanings, or one that is not listed, has no offset. The timestamp then counts as local time.
//! * A name that could be the first word of a message is a zone only if the header continues after it.

use super::level::{LetterCase, level_at};

/// Parses the abbreviation at `at`. Returns its UTC offset in seconds, if known, and its end.
#[inline]
pub(super) fn parse_at(b: &[u8], at: usize) -> Option<(Option<i64>, usize)> {
    let letters = b.get(at..)?.iter().take(5).take_while(|c| c.is_ascii_uppercase()).count();
    let end = at + letters;
    // The last letter rules out the common levels.
    if !matches!(letters, 3 | 4) || !matches!(b[end - 1], b'T' | b'C' | b'K' | b'B' | b'A') {
        return None;
    }
    if b.get(end).is_some_and(|c| c.is_ascii_alphanumeric() || *c == b'_') {
        return None;
    }
    let name = &b[at..end];
    let minutes = offset_minutes(name);
    let is_zone = match name {
        b"CST" | b"IST" => true,
        b"ART" | b"CAT" | b"EAT" | b"MET" | b"WEST" | b"WIT" => precedes_header(b, end),
        _ if minutes.is_some() => true,
        b"CRIT" | b"CRT" | b"GET" | b"PUT" | b"POST" | b"SET" | b"TEST" | b"INIT" | b"ROOT" | b"OUT"
        | b"NET" | b"REST" | b"MQTT" | b"JWT" | b"GIT" | b"BOT" | b"BOOT" | b"CHAT" | b"HOST" | b"HINT"
        | b"EXIT" | b"LIST" | b"SENT" | b"NOT" | b"GOT" | b"LAST" => false,
        _ => name.ends_with(b"T") && end < b.len() && precedes_header(b, end),
    };
    is_zone.then_some((minutes.map(|minutes| minutes * 60), end))
}

/// Whether the text ends at `at`, or continues with a separator, a bracketed number or a level.
pub(super) fn precedes_header(b: &[u8], at: usize) -> bool {
    match &b[at..] {
        [] | [b']' | b'|' | b'\t', ..] | [b',', b',' | b'"', ..] | [b' ', b'|', ..] => true,
        [b' ', b'[', b'0'..=b'9', ..] | [b' ', b'L', b'O', b'G', b':', ..] => true,
        [b' ', b'[', ..] => level_at(b, at + 2).is_some(),
        [b' ', b'-', b' ', ..] => level_at(b, at + 3).is_some(),
        [b' ', ..] => level_at(b, at + 1).is_some_and(|word| word.case == LetterCase::Upper),
        _ => false,
    }
}

/// The offset, in minutes, of an abbreviation that is unambiguous in logs.
#[inline(never)]
pub(crate) fn offset_minutes(name: &[u8]) -> Option<i64> {
    Some(match name {
        b"HST" => -600,
        b"AKST" | b"HDT" => -540,
        b"PST" | b"AKDT" => -480,
        b"MST" | b"PDT" => -420,
        b"MDT" => -360,
        b"EST" | b"CDT" => -300,
        b"EDT" => -240,
        b"NST" => -210,
        b"ADT" | b"ART" | b"BRT" => -180,
        b"NDT" => -150,
        b"UTC" | b"GMT" | b"WET" => 0,
        b"CET" | b"BST" | b"MET" | b"WAT" | b"WEST" => 60,
        b"CEST" | b"EET" | b"CAT" | b"MEST" | b"SAST" => 120,
        b"EEST" | b"MSK" | b"EAT" | b"IDT" | b"TRT" => 180,
        b"PKT" => 300,
        b"NPT" => 345,
        b"ICT" | b"WIB" => 420,
        b"AWST" | b"HKT" | b"MYT" | b"PHT" | b"SGT" | b"WITA" => 480,
        b"JST" | b"KST" | b"WIT" => 540,
        b"ACST" => 570,
        b"AEST" => 600,
        b"ACDT" => 630,
        b"AEDT" => 660,
        b"NZST" => 720,
        b"NZDT" => 780,
        _ => return None,
    })
}
