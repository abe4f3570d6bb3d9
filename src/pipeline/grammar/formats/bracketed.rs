//! Lines that begin with a bracket.

use super::bracket_groups::{self, parse_level};
use super::message::{KeyValuePolicy, finish, trimmed};
use super::scanner::{LetterCase, LevelWord, LineScanner, is_name, level_at};
use super::time_first::{self, after_level};
use super::{LineTime, access, go, level_first, node, rust, single_programs};
use crate::base::event::time_resolution::DefaultZone;
use crate::base::event::{Level, Nanos};
use crate::base::lexer::timestamp::{self, ParsedTime, TimeFormat};

/// Parses a line that starts with `[`.
pub(super) fn line(f: &mut LineScanner) -> bool {
    if let Some(stamp) = timestamp::parse_at(f.line, 1) {
        if f.at(stamp.end) == Some(b']') {
            return timed_group(f, stamp);
        }
        if let Some(stamp) = in_zone(f, &stamp) {
            return timed_group(f, stamp);
        }
        return rust::env_logger(f, &stamp);
    }
    if tornado(f) || level_first::redis(f) || single_programs::couchbase(f) || single_programs::uwsgi(f) {
        return true;
    }
    if let Some((stamp, end)) = timestamp::separate_brackets(f.line) {
        return timed_group(f, ParsedTime { end, ..stamp });
    }
    let Some(close) = f.group_end(0, 200) else { return false };
    let group = trimmed(f.line, 1..close);
    if group.is_empty() {
        return false;
    }
    if f.starts(0, b"[Nest] ") && node::nest(f, close + 1) {
        return true;
    }
    if parse_level(f, group.clone(), false) {
        return after_level_group(f, close + 1);
    }
    let next = f.skip(close + 1);
    if next == close + 1 && f.at(next) != Some(b'[') && f.at(next) != Some(b':') {
        return false;
    }
    named_group(f, group, close + 1)
}

/// `[time] …`.
fn timed_group(f: &mut LineScanner, stamp: ParsedTime) -> bool {
    f.set_time(stamp);
    let at = f.skip(stamp.end + 1);
    match f.at(at) {
        None => return false,
        // Any text after a timestamp matches some format.
        Some(first) if !f.extract_fields && first != b':' => return true,
        Some(b'"') if access::envoy(f, at) => return true,
        Some(_) => {}
    }
    let inside = ParsedTime {
        format: if stamp.format == TimeFormat::Slashes { TimeFormat::Dashes } else { stamp.format },
        ..stamp
    };
    single_programs::php(f, at) || time_first::after_time(f, at, inside)
}

/// PHP names the zone: `[22-Nov-2026 19:46:55 Europe/Berlin]`.
fn in_zone(f: &LineScanner, stamp: &ParsedTime) -> Option<ParsedTime> {
    let LineTime::Local(local) = stamp.time.in_usual_order() else { return None };
    let close = f.find(stamp.end, b']', 40).filter(|_| f.at(stamp.end) == Some(b' '))?;
    let name = std::str::from_utf8(&f.line[stamp.end + 1..close]).ok().filter(|name| name.contains('/'))?;
    let time = LineTime::Known(DefaultZone::parse(name)?.to_utc(local, Nanos::MAX));
    Some(ParsedTime { time, end: close, ..*stamp })
}

/// Parses the text after `[LEVEL]`: an optional timestamp, groups, a name.
fn after_level_group(f: &mut LineScanner, mut at: usize) -> bool {
    let start = f.skip(at);
    let bracket = usize::from(f.at(start) == Some(b'['));
    if let Some(stamp) = timestamp::parse_at(f.line, start + bracket)
        && !matches!(stamp.format, TimeFormat::Number)
        && (bracket == 0 || f.at(stamp.end) == Some(b']'))
    {
        f.set_time(stamp);
        at = stamp.end + bracket;
        at = match f.at(at) {
            Some(b':' | b',') => at + 1,
            _ => at,
        };
        let dash = f.skip(at);
        if f.starts(dash, b"- ") {
            at = dash + 2;
        }
    }
    if f.has_logger() && f.out.time.is_none() {
        // `[INFO target] text`, `[FastMCP info] text`
        let at = if f.at(at) == Some(b':') { at + 1 } else { at };
        return finish(f, "brackets", at, KeyValuePolicy::Keep);
    }
    bracket_groups::after_level(f, at)
}

/// `123 [main] INFO logger - text`: milliseconds since startup, then as in [`line()`].
pub(super) fn uptime_first(f: &mut LineScanner) -> bool {
    let open = timestamp::count_digits(f.line, 0, 10) + 1;
    if !f.starts(open - 1, b" [") {
        return false;
    }
    let Some(close) = f.group_end(open, 200) else { return false };
    let level = f.skip(close + 1);
    upper_level(f, level).is_some() && named_group(f, trimmed(f.line, open + 1..close), close + 1)
}

/// `[main] INFO logger - text`, `[mcp-server] 2026/11/22 …`, `[name] text`.
fn named_group(f: &mut LineScanner, group: std::ops::Range<usize>, at: usize) -> bool {
    let name = is_name(&f.line[group.clone()]);
    let start = f.skip(at);
    if let Some(stamp) = timestamp::parse_at(f.line, start).filter(|stamp| stamp.format != TimeFormat::Number)
    {
        f.set_time(stamp);
        let matched = time_first::after_time(f, stamp.end, stamp);
        if matched && !f.has_logger() && name {
            f.set_logger(group);
        }
        return matched;
    }
    if f.at(start) == Some(b'[')
        && let Some(close) = f.find(start, b']', 200)
    {
        let second = trimmed(f.line, start + 1..close);
        if let Some(stamp) = timestamp::parse_at(f.line, second.start).filter(|stamp| stamp.end == second.end)
        {
            f.set_time(stamp);
            if name {
                f.set_logger(group);
            }
            return time_first::after_time(f, close + 1, ParsedTime { format: TimeFormat::Dashes, ..stamp });
        }
        if parse_level(f, second, true) {
            bracket_groups::store_group(f, group, true);
            return after_level_group(f, close + 1);
        }
    }
    if let Some(word) = upper_level(f, start) {
        f.set_level(start, word);
        // The group before the level is the thread if a logger follows, otherwise the logger.
        let stamp = ParsedTime {
            time: LineTime::OfDay(0),
            end: start,
            format: TimeFormat::MonthFirst,
            t_separator: false,
        };
        after_level(f, word.end, &stamp);
        f.out.format = if f.has_logger() { "slf4j-simple" } else { "brackets" };
        let logger = !f.has_logger();
        bracket_groups::store_group(f, group, logger);
        return true;
    }
    if !name || f.at(start).is_none() || f.line[group.start].is_ascii_digit() {
        return false;
    }
    // The tag stays in the message, which may not make sense without it.
    f.set_logger(group);
    f.done("tagged", 0)
}

fn upper_level(f: &LineScanner, at: usize) -> Option<LevelWord> {
    let word = level_at(f.line, at)?;
    let marked = f.at(word.end) == Some(b':');
    let accepted = match word.case {
        LetterCase::Upper => {
            !word.ambiguous && matches!(f.at(word.end), None | Some(b' ' | b':' | b'[')) || marked
        }
        LetterCase::Lower => marked && !word.ambiguous,
        LetterCase::Title => false,
    };
    accepted.then_some(word)
}

/// `[I 2026-11-22 19:46:55.123 ServerApp] text`, `[W 261122 19:46:55 web:2250] text`: Jupyter and Tornado.
fn tornado(f: &mut LineScanner) -> bool {
    let level = |letter| if letter == b'C' { Some(Level::Fatal) } else { go::klog_level(letter) };
    let Some(level) = f.at(1).and_then(level).filter(|_| f.at(2) == Some(b' ')) else {
        return false;
    };
    let (time, end) = if let Some(stamp) = timestamp::parse_at(f.line, 3) {
        (stamp.time, stamp.end)
    } else if let Some(short) = timestamp::short_date(f.line, 3) {
        short
    } else {
        return false;
    };
    let Some(close) = f.find(end, b']', 200) else { return false };
    let name = trimmed(f.line, end..close);
    f.out.time = Some(time);
    f.out.level = Some(level);
    f.out.level_text = 1..2;
    if super::scanner::code_location(f.line, name.clone()).is_some() {
        f.add_location(name);
    } else {
        let name = f.split_line_number(name);
        f.set_logger(name);
    }
    f.done("tornado", close + 1)
}
