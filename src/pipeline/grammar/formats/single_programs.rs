//! The headers of single programs.

use std::ops::Range;

use super::go;
use super::message::{KeyValuePolicy, finish};
use super::scanner::{LineScanner, code_location, level_at};
use crate::base::event::Level;
use crate::base::lexer::timestamp;

/// AWS Lambda's runtime for Node: `TIME\tREQUEST\tLEVEL\ttext`.
pub(super) fn lambda(f: &mut LineScanner, at: usize) -> bool {
    const REQUEST_ID_LEN: usize = 36;
    let end = at + REQUEST_ID_LEN;
    let is_id = |id: &[u8]| id[8] == b'-' && id.iter().all(|b| b.is_ascii_hexdigit() || *b == b'-');
    if f.at(end) != Some(b'\t') || !is_id(&f.line[at..end]) {
        return false;
    }
    let Some(word) = level_at(f.line, end + 1).filter(|word| matches!(f.at(word.end), None | Some(b'\t')))
    else {
        return false;
    };
    f.set_level(end + 1, word);
    f.add_text("faas.invocation_id", at..end);
    finish(f, "lambda", word.end, KeyValuePolicy::Keep)
}

/// Parses the rest of `2026-11-22 19:46:55.123456: E tensorflow/x.cc:467] text` after the timestamp.
pub(super) fn tensorflow(f: &mut LineScanner, at: usize) -> bool {
    let at = f.skip(at);
    let Some(level) = f.at(at).and_then(go::klog_level).filter(|_| f.at(at + 1) == Some(b' ')) else {
        return false;
    };
    let Some(close) = f.find(at, b']', 200).filter(|close| code_location(f.line, at + 2..*close).is_some())
    else {
        return false;
    };
    (f.out.level, f.out.level_text) = (Some(level), at..at + 1);
    f.add_location(at + 2..close);
    finish(f, "klog", close + 1, KeyValuePolicy::Keep)
}

/// MySQL's `[Note]` and `[System]` levels.
pub(super) fn mysql(f: &mut LineScanner, group: Range<usize>) -> bool {
    let is_level = matches!(&f.line[group.clone()], b"Note" | b"System");
    if is_level {
        (f.out.level, f.out.level_text) = (Some(Level::Info), group);
    }
    is_level
}

/// PHP's error log: `PHP Warning: text`.
pub(super) fn php(f: &mut LineScanner, at: usize) -> bool {
    const KINDS: [(&[u8], Level); 10] = [
        (b"Fatal error:", Level::Fatal),
        (b"Parse error:", Level::Fatal),
        (b"Core error:", Level::Fatal),
        (b"Compile error:", Level::Fatal),
        (b"Recoverable fatal error:", Level::Error),
        (b"Warning:", Level::Warn),
        (b"Core Warning:", Level::Warn),
        (b"Deprecated:", Level::Warn),
        (b"Notice:", Level::Info),
        (b"Strict Standards:", Level::Info),
    ];
    if !f.starts(at, b"PHP ") {
        return false;
    }
    let Some((kind, level)) = KINDS.iter().find(|(kind, _)| f.starts(at + 4, kind)) else { return false };
    let end = at + 4 + kind.len();
    (f.out.level, f.out.level_text) = (Some(*level), at + 4..end - 1);
    finish(f, "php", end, KeyValuePolicy::Keep)
}

/// PostgreSQL with any `log_line_prefix` that starts with the process id: `[42]: user=a,db=b ERROR:  text`. The prefix
/// stays in the message.
pub(super) fn postgres(f: &mut LineScanner, at: usize) -> bool {
    if f.at(at) != Some(b'[') || !f.at(at + 1).is_some_and(|c| c.is_ascii_digit()) {
        return false;
    }
    let Some(end) = f.find_text(at, b":  ", 200) else { return false };
    let start = end - f.line[..end].iter().rev().take_while(|c| c.is_ascii_uppercase()).count();
    let word = &f.line[start..end];
    let Some(level) = Level::parse(word).or((word == b"LOG").then_some(Level::Info)) else { return false };
    (f.out.level, f.out.level_text) = (Some(level), start..end);
    finish(f, "timestamp", at, KeyValuePolicy::Keep)
}

/// MongoDB before 4.4: `TIME I NETWORK  [listener] text`.
pub(super) fn mongodb(f: &mut LineScanner, at: usize) -> bool {
    let Some(level) = f.at(at).and_then(go::klog_level).filter(|_| f.at(at + 1) == Some(b' ')) else {
        return false;
    };
    let start = f.skip(at + 1);
    let component = start..f.word_end(start);
    let message = f.skip(component.end);
    if !f.line[component.clone()].iter().all(|c| c.is_ascii_uppercase() || b"_-".contains(c))
        || f.at(message) != Some(b'[')
    {
        return false;
    }

    (f.out.level, f.out.level_text) = (Some(level), at..at + 1);
    f.set_logger(component);
    finish(f, "mongodb", message, KeyValuePolicy::Keep)
}

/// Couchbase and other users of Erlang's `ale`: `[ns_server:error,TIME,node:process]text`.
pub(super) fn couchbase(f: &mut LineScanner) -> bool {
    let colon = 1 + f.line[1..].iter().take_while(|c| c.is_ascii_lowercase() || **c == b'_').count();
    if f.at(colon) != Some(b':') {
        return false;
    }
    let Some(word) = level_at(f.line, colon + 1).filter(|word| f.at(word.end) == Some(b',')) else {
        return false;
    };
    let Some(stamp) = timestamp::parse_at(f.line, word.end + 1) else { return false };
    let Some(close) = f.find(stamp.end, b']', 200) else { return false };

    f.set_time(stamp);
    f.set_level(colon + 1, word);
    f.set_logger(1..colon);
    finish(f, "couchbase", close + 1, KeyValuePolicy::Keep)
}

/// uWSGI's requests: `[pid: 7|app: 0|req: 1/1] 10.0.0.1 () {38 vars in 696 bytes} [TIME] GET / => …`. The prefix stays in
/// the message.
pub(super) fn uwsgi(f: &mut LineScanner) -> bool {
    let group = f.starts(0, b"[pid: ").then(|| f.find_text(0, b"} [", 300)).flatten();
    let Some(stamp) = group.and_then(|at| timestamp::parse_at(f.line, at + 3)) else { return false };
    f.set_time(stamp);
    f.done("uwsgi", 0)
}
