//! The header of Erlang's reports.

use super::scanner::LineScanner;
use crate::base::event::Level;
use crate::base::lexer::timestamp;

/// `=ERROR REPORT==== 22-Nov-2026::19:46:55.123456 ===`. The message is on the following lines.
pub(super) fn report(f: &mut LineScanner) -> bool {
    const MARKER: &[u8] = b" REPORT==== ";
    let end = f.word_end(1);
    if !f.starts(end, MARKER) {
        return false;
    }
    let Some(stamp) = timestamp::parse_at(f.line, f.skip(end + MARKER.len())) else { return false };
    let level = match &f.line[1..end] {
        b"CRASH" | b"SUPERVISOR" => Some(Level::Error),
        b"PROGRESS" => Some(Level::Info),
        word => Level::parse(word),
    };
    f.set_time(stamp);
    (f.out.level, f.out.level_text) = (level, 1..end);
    level.is_some() && f.starts(stamp.end, b" ===") && f.done("erlang", stamp.end + 4)
}
