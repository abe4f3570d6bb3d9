//! Go: `log`, slog's default handler, zap's console, logrus on a terminal, zerolog's console, klog.

use super::message::{KeyValuePolicy, finish};
use super::scanner::{LetterCase, LineScanner, code_location, level_at};
use super::{access, bracket_groups, trailing_json};
use crate::base::lexer::timestamp;

/// Parses the text after `2026/11/22 19:46:55 `: Go's `log`, slog's default handler, nginx errors.
pub(super) fn log(f: &mut LineScanner, mut at: usize) -> bool {
    let end = f.word_end(at);
    if end > at && f.line[end - 1] == b':' && code_location(f.line, at..end - 1).is_some() {
        f.add_location(at..end - 1);
        at = f.skip(end);
    }
    if f.at(at) == Some(b'[') {
        if let Some(close) = f.find(at, b']', 40)
            && bracket_groups::parse_level(f, at + 1..close, true)
        {
            if let Some(message) = access::nginx_error(f, close + 1) {
                return f.done("nginx-error", message);
            }
            return bracket_groups::after_level(f, close + 1);
        }
        return f.done("go-log", at);
    }
    let Some(word) = level_at(f.line, at).filter(|_| !f.has_level()) else {
        return finish(f, "go-log", at, KeyValuePolicy::Keep);
    };
    let plain = !word.ambiguous;
    match f.at(word.end) {
        Some(b':') if plain && word.case != LetterCase::Title => {
            f.set_level(at, word);
            finish(f, "go-log", word.end + 1, KeyValuePolicy::Keep)
        }
        Some(b' ') if plain && word.case == LetterCase::Upper => {
            f.set_level(at, word);
            finish(f, "slog", word.end, KeyValuePolicy::Strip)
        }
        // slog writes intermediate levels as `INFO+2`.
        Some(b'+' | b'-')
            if plain
                && word.case == LetterCase::Upper
                && timestamp::count_digits(f.line, word.end + 1, 3) > 0 =>
        {
            f.set_level(at, word);
            let end = f.word_end(word.end);
            finish(f, "slog", end, KeyValuePolicy::Strip)
        }
        _ => finish(f, "go-log", at, KeyValuePolicy::Keep),
    }
}

/// Parses zap's console format after the timestamp and tab: `LEVEL\tlogger\tfile.go:12\ttext\t{"key": …}`.
pub(super) fn zap(f: &mut LineScanner, at: usize) -> bool {
    let Some(word) = level_at(f.line, at).filter(|word| matches!(f.at(word.end), None | Some(b'\t'))) else {
        return false;
    };
    f.set_level(at, word);
    if f.at(word.end).is_none() {
        return f.done("zap", word.end);
    }
    zap_fields(f, word.end + 1)
}

/// Parses zap's console format after the level and tab.
pub(super) fn zap_fields(f: &mut LineScanner, mut at: usize) -> bool {
    for _ in 0..2 {
        let Some(tab) = f.find(at, b'\t', 300) else { break };
        if code_location(f.line, at..tab).is_some() {
            f.add_location(at..tab);
            at = tab + 1;
            break;
        }
        if f.has_logger() || !super::scanner::is_name(&f.line[at..tab]) || f.starts(tab + 1, b"{\"") {
            break;
        }
        f.set_logger(at..tab);
        at = tab + 1;
    }
    trailing_json::finish(f, "zap", at, KeyValuePolicy::Strip)
}

/// Parses the text after an abbreviated level, as in zerolog's console format: `INF text key=value`.
pub(super) fn zerolog(f: &mut LineScanner, end: usize) -> bool {
    let level = f.out.level_text.clone();
    let short = matches!(
        &f.line[level],
        b"DEBU" | b"ERRO" | b"FATA" | b"TRC" | b"DBG" | b"INF" | b"WRN" | b"ERR" | b"FTL" | b"PNC"
    );
    if !short || f.at(end) != Some(b' ') {
        return false;
    }
    let mut at = f.skip(end);
    let caller = f.word_end(at);
    if f.starts(caller, b" > ") && code_location(f.line, at..caller).is_some() {
        f.add_location(at..caller);
        at = caller + 3;
    }
    finish(f, "zerolog", at, KeyValuePolicy::Strip)
}

/// `<nil> INF text key=value`: zerolog's console format without a timestamp.
pub(super) fn zerolog_untimed(f: &mut LineScanner) -> bool {
    let Some(word) = level_at(f.line, 6).filter(|_| f.starts(0, b"<nil> ")) else { return false };
    f.set_level(6, word);
    zerolog(f, word.end)
}

/// `INFO[0012] text key=value`: logrus on a terminal. The brackets contain the uptime in seconds or a timestamp.
pub(super) fn logrus(f: &mut LineScanner) -> bool {
    let Some(word) =
        level_at(f.line, 0).filter(|word| word.case == LetterCase::Upper && f.at(word.end) == Some(b'['))
    else {
        return false;
    };
    let inside = word.end + 1;
    let digits = timestamp::count_digits(f.line, inside, 9);
    let close = match timestamp::parse_at(f.line, inside) {
        Some(stamp) if f.at(stamp.end) == Some(b']') => {
            f.set_time(stamp);
            stamp.end
        }
        _ if digits >= 4 && f.at(inside + digits) == Some(b']') => inside + digits,
        _ => return false,
    };
    f.set_level(0, word);
    finish(f, "logrus", close + 1, KeyValuePolicy::Strip)
}

/// `I1122 19:46:55.123456       1 file.go:12] text`.
pub(super) fn klog(f: &mut LineScanner) -> bool {
    let Some(level) = klog_level(f.line[0]) else { return false };
    let Some((time, end)) = timestamp::month_day(f.line, 1) else { return false };
    let at = f.skip(end);
    let digits = timestamp::count_digits(f.line, at, 18);
    let location_at = f.skip(at + digits);
    let Some(close) = f.find(location_at, b']', 200) else { return false };
    if digits == 0 || code_location(f.line, location_at..close).is_none() {
        return false;
    }
    f.out.time = Some(time);
    f.out.level = Some(level);
    f.out.level_text = 0..1;
    f.add_number("process.pid", at..at + digits);
    f.add_location(location_at..close);
    // Structured klog calls quote the message: `"Pod status updated" pod="x"`. Pairs after an unquoted message are part
    // of it.
    let tail =
        if f.at(f.skip(close + 1)) == Some(b'"') { KeyValuePolicy::Strip } else { KeyValuePolicy::Keep };
    finish(f, "klog", close + 1, tail);
    let message = f.out.message.clone();
    if matches!(&f.line[message.clone()], [b'"', inside @ .., b'"'] if !inside.contains(&b'"')) {
        f.out.message = message.start + 1..message.end - 1;
    }
    true
}

/// Maps the first letter of a klog or glog line to a level.
pub(super) fn klog_level(letter: u8) -> Option<crate::base::event::Level> {
    use crate::base::event::Level;
    Some(match letter {
        b'I' => Level::Info,
        b'W' => Level::Warn,
        b'E' => Level::Error,
        b'F' => Level::Fatal,
        b'D' => Level::Debug,
        _ => return None,
    })
}
