//! Recognises the lines of mcpp's NDJSON export by their start, whether they are whole or cut.

use std::sync::LazyLock;

use memchr::memmem::{self, Finder};

use super::json;

/// The start of an exported line that has a time; `0` stands for any digit.
const EXPORT_START: &[u8] = br#"{"timestamp":"0000-00-00T00:00:00.000000000Z","#;
const EXPORT_START_LEN: usize = EXPORT_START.len();

/// The key under which a `file` sink with `sequence` stores the number of a record.
pub const SEQUENCE_KEY: &str = "mcpp_seq";

/// Whether a line is a whole exported record with a time, and with an origin or a tool.
pub fn is_whole_export_line(line: &[u8]) -> bool {
    let (mut has_message, mut is_marked) = (false, false);
    let note_key = |member: json::JsonMember| match &line[member.key.0..member.key.1] {
        b"message" => has_message = true,
        b"deployment" | b"container" | b"tool" => is_marked |= has_message,
        _ => {}
    };
    let end = if has_export_start(line) { json::members(line, note_key) } else { None };
    is_marked && end == Some(line.trim_ascii_end().len())
}

/// Whether a line starts like an exported record. It may be cut anywhere after its brace, and another record may follow
/// the cut.
pub fn starts_like_export(line: &[u8]) -> bool {
    const FIRST_KEYS: [&[u8]; 3] = [b"{\"timestamp\":\"", b"{\"level\":\"", b"{\"message\":\""];
    match export_start_len(line) {
        0 => false,
        EXPORT_START_LEN => true,
        length if length == line.len() => length > 1,
        length if has_export_start(&line[length..]) => true,
        // Without the export's time, only the origin distinguishes the line from a server's own JSON.
        _ => {
            FIRST_KEYS.iter().any(|key| line.starts_with(key))
                && memmem::find(line, b",\"deployment\":\"").is_some()
        }
    }
}

/// The offset of a whole exported record at the end of a line, as `cat` leaves it after a cut one.
pub fn find_appended_record(line: &[u8]) -> Option<usize> {
    // Further candidates are nested objects, and each costs a pass over the line.
    const MAX_CANDIDATES: usize = 16;
    let mut starts = memmem::find_iter(line, b"{\"timestamp\":\"").take(MAX_CANDIDATES);
    starts.find(|&at| at > 0 && json::is_object(&line[at..]) && starts_like_export(&line[at..]))
}

/// Parses the id at the end of a line: `,"id":"32 digits"}`.
pub fn parse_id(line: &[u8]) -> Option<u128> {
    let head = line.strip_suffix(b"\"}")?;
    let (head, digits) = head.split_at_checked(head.len().checked_sub(32)?)?;
    head.strip_suffix(b"\"id\":\"")?;
    u128::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

/// The deployment that an exported line names, as it is stored.
pub fn exported_deployment(line: &[u8]) -> Option<&[u8]> {
    static KEY: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(br#"","deployment":""#));
    let rest = &line[KEY.find(line)? + KEY.needle().len()..];
    Some(&rest[..memchr::memchr(b'"', rest)?])
}

/// The text of the time with which an exported line starts.
pub fn exported_time(line: &[u8]) -> Option<&[u8]> {
    line.get(..EXPORT_START_LEN)?.strip_prefix(br#"{"timestamp":""#)?.strip_suffix(b"\",")
}

/// Whether the text starts with the export's first key and a time in its format.
fn has_export_start(text: &[u8]) -> bool {
    export_start_len(text) == EXPORT_START_LEN
}

/// The number of leading bytes that match [`EXPORT_START`].
fn export_start_len(text: &[u8]) -> usize {
    let matches =
        |(expected, byte): &(&u8, &u8)| expected == byte || **expected == b'0' && byte.is_ascii_digit();
    EXPORT_START.iter().zip(text).take_while(matches).count()
}
