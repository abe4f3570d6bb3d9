//! Headers delimited by pipes or dashes: loguru and formats from Python, .NET and others.
//!
//! * Segments (level, name, process id, thread, code location) are parsed in any order, up to the first that is free
//!   text.
//! * If no segment is a level, there is no header and everything is the message.

use std::ops::Range;

use super::message::{KeyValuePolicy, MAX_HEADER_BYTES, finish, trimmed};
use super::scanner::{LetterCase, LevelWord, LineScanner, code_location, is_name, level_at};
use super::time_first::{after_level_colon, after_level_generic, name_at};

/// Parses pipe-delimited segments.
pub(super) fn pipes(f: &mut LineScanner, at: usize) -> bool {
    let (first, mut at) = (at, at);
    for _ in 0..5 {
        at = f.skip(at);
        let loguru = f.has_level() && loguru(f, at);
        if loguru {
            return true;
        }
        let Some(bar) = f.find(at, b'|', MAX_HEADER_BYTES) else { break };
        let part = trimmed(f.line, at..bar);
        if !segment(f, part) {
            break;
        }
        at = bar + 1;
    }
    if !f.has_level() {
        f.out.logger = 0..0;
        f.out.implied_fields.clear();
        return f.out.time.is_some() && finish(f, "timestamp", first, KeyValuePolicy::Keep);
    }
    let start = f.skip(at);
    if !f.has_logger()
        && let Some((name, message)) = name_at(f, start)
        && f.at(name.end) == Some(b' ')
    {
        f.set_logger(name);
        return finish(f, "bars", message, KeyValuePolicy::Keep);
    }
    finish(f, "bars", start, KeyValuePolicy::Keep)
}

/// `module:function:line - text`, with a dash or a pipe.
fn loguru(f: &mut LineScanner, at: usize) -> bool {
    let end = f.word_end(at);
    let word = &f.line[at..end];
    if !f.starts(end, b" - ") && !f.starts(end, b" | ") && f.line[end..] != b" -"[..] {
        return false;
    }
    let Some(second) = word.iter().rposition(|c| *c == b':') else { return false };
    let Some(first) = word[..second].iter().rposition(|c| *c == b':') else { return false };
    if !word[second + 1..].iter().all(u8::is_ascii_digit) {
        return false;
    }
    f.set_logger(at..at + first);
    f.add_text("code.function", at + first + 1..at + second);
    f.add_number("code.line", at + second + 1..end);
    finish(f, "loguru", end + 2, KeyValuePolicy::Keep)
}

/// Parses dash-delimited segments in any order: `asctime - name - LEVEL - text`.
pub(super) fn dashes(f: &mut LineScanner, at: usize) -> bool {
    let start = at;
    let mut at = at;
    for part in 0..6 {
        at = f.skip(at);
        let dash = f.find_text(at, b" - ", MAX_HEADER_BYTES);
        // An empty message leaves no space after the last dash.
        let dash = dash
            .or_else(|| Some(at + f.line.get(at..)?.strip_suffix(b" -").filter(|_| !f.has_level())?.len()));
        let first_word = if f.has_level() { None } else { level_at(f.line, at) };
        if let Some(word) = first_word
            && let colon = if word.case == LetterCase::Upper { f.skip(word.end) } else { word.end }
            && matches!(f.at(colon), Some(b':'))
        {
            f.set_level(at, word);
            return after_level_colon(f, "python", colon + 1);
        }
        // ZooKeeper's layout: `TIME - LEVEL [thread] - text`.
        if let Some(word) = first_word
            && let group = f.skip(word.end)
            && matches!(f.at(group), Some(b'[' | b'('))
            && (word.case == LetterCase::Upper && f.at(group) == Some(b'[')
                || !word.ambiguous && dash.is_some_and(|dash| matches!(f.line[dash - 1], b']' | b')')))
        {
            f.set_level(at, word);
            // Unlike other groups, a thread's name may have spaces: `[Thread-1 (worker)]`.
            if let Some(dash) = dash.filter(|dash| *dash > group)
                && let [b'[', name @ .., b']'] = &f.line[group..dash]
                && name.contains(&b' ')
                && !name.iter().any(|c| matches!(c, b']' | b'='))
            {
                f.add_text("thread.name", group + 1..dash - 1);
                at = (dash + 3).min(f.line.len());
                continue;
            }
            return after_level_generic(f, "python", group);
        }
        if !f.has_level()
            && let Some(dash) = dash.filter(|_| f.at(at) == Some(b'['))
            && let Some(close) = f.group_end(at, dash - at)
            && let Some(word) = level_in(f, f.skip(close + 1)..dash)
        {
            f.add_text("thread.name", at + 1..close);
            f.set_level(f.skip(close + 1), word);
            at = (dash + 3).min(f.line.len());
            continue;
        }
        let end = dash.unwrap_or(f.line.len());
        let segment_range = trimmed(f.line, at..end);
        let whole = dash.is_none();
        if whole && (f.has_level() || level_in(f, segment_range.clone()).is_none()) {
            break;
        }
        // Any first segment is accepted as a name; after the level it must look like one.
        let loose = part == 0 && !f.has_level() && next_is_level(f, end + 3);
        if loose && !level_segment(f, segment_range.clone()) {
            f.set_logger(segment_range);
        } else if !segment(f, segment_range.clone()) && !name_and_level(f, segment_range) {
            break;
        }
        at = (end + 3).min(f.line.len());
    }
    if !f.has_level() {
        if f.out.time.is_none() {
            return false;
        }
        // Without a level there is no header, so the supposed names were message text.
        f.out.logger = 0..0;
        f.out.implied_fields.clear();
        return finish(f, "timestamp", start, KeyValuePolicy::Keep);
    }
    finish(f, "python", at, KeyValuePolicy::Keep)
}

/// Parses LiteLLM's segment `name:LEVEL: file.py:12`.
fn name_and_level(f: &mut LineScanner, part: Range<usize>) -> bool {
    if !f.has_level()
        && let Some(colon) = f.find(part.start, b':', part.len())
        && let Some(word) = level_at(f.line, colon + 1)
        && f.starts(word.end, b": ")
        && word.end + 2 < part.end
        && code_location(f.line, word.end + 2..part.end).is_some()
    {
        f.set_logger(part.start..colon);
        f.set_level(colon + 1, word);
        f.add_location(word.end + 2..part.end);
        return true;
    }
    false
}

fn next_is_level(f: &LineScanner, at: usize) -> bool {
    let at = f.skip(at.min(f.line.len()));
    level_at(f.line, at).is_some_and(|word| matches!(f.at(word.end), None | Some(b' ' | b':')))
        || f.at(at) == Some(b'[') && level_at(f.line, at + 1).is_some_and(|word| f.at(word.end) == Some(b']'))
}

fn level_in(f: &LineScanner, part: Range<usize>) -> Option<LevelWord> {
    level_at(f.line, part.start).filter(|word| word.end == part.end)
}

fn level_segment(f: &LineScanner, part: Range<usize>) -> bool {
    level_in(f, part.clone()).is_some()
        || f.line[part.clone()].starts_with(b"[") && level_in(f, part.start + 1..part.end - 1).is_some()
}

/// Parses one segment. Returns `false` if it is message text.
fn segment(f: &mut LineScanner, mut part: Range<usize>) -> bool {
    if f.line[part.clone()].starts_with(b"[") && f.line[part.clone()].ends_with(b"]") && part.len() > 2 {
        part = trimmed(f.line, part.start + 1..part.end - 1);
    }
    let word = &f.line[part.clone()];
    if !f.has_level()
        && let Some(level) = level_in(f, part.clone())
    {
        f.set_level(part.start, level);
        return true;
    }
    if word.is_empty() {
        return true;
    }
    if word.iter().all(u8::is_ascii_digit) {
        f.add_number("process.pid", part);
    } else if code_location(f.line, part.clone()).is_some() {
        f.add_location(part);
    } else if is_thread_name(word) {
        f.add_text("thread.name", part);
    } else if !is_name(word) || f.has_logger() && f.has_level() {
        return false; // message text, possibly a single word
    } else if f.has_logger() {
        f.add_text("thread.name", part);
    } else {
        f.set_logger(part);
    }
    true
}

pub(super) fn is_thread_name(word: &[u8]) -> bool {
    match word.first() {
        Some(b'M') => word.starts_with(b"MainThread") || word.starts_with(b"MainProcess"),
        Some(b'T') => word.starts_with(b"Thread-") || word.starts_with(b"ThreadPool"),
        Some(b'a' | b'A') => word.starts_with(b"asyncio_") || word.starts_with(b"AnyIO worker"),
        _ => false,
    }
}

/// Returns the end of a default Python thread name at `at`: `MainThread`, `Thread-1 (worker)`.
pub(super) fn thread_end(f: &LineScanner, at: usize) -> Option<usize> {
    let end = f.word_end(at);
    if !is_thread_name(&f.line[at..end]) {
        return None;
    }
    let target = f.starts(end, b" (") && f.line[at..end].starts_with(b"Thread-");
    Some(if target { f.find(end, b')', 80).map_or(end, |close| close + 1) } else { end })
}
