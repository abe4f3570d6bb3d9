//! Splits the server output that a gateway relays inside its own record: `Child stderr: …`.
//!
//! A gateway relays whatever one read returned, so the text may contain several records, wrapped by Rich.

use memchr::memmem;

use super::phrases::is_level;
use super::record::first_line;

/// The text between the server's name and its output.
pub const MARKER: &str = " stderr: ";

/// Maximum length of the gateway's prefix.
const MAX_PREFIX: usize = 100;

/// Maximum number of messages read from one record.
const MAX_MESSAGES: usize = 100;

/// The column of Rich's level, after the time.
const LEVEL_COLUMN: usize = 20;

/// The column of Rich's message, after the level.
const MESSAGE_COLUMN: usize = 29;

/// Returns the relayed messages, or `None` if the text is the gateway's own.
pub fn messages(text: &[u8]) -> Option<Vec<Vec<u8>>> {
    let at = memmem::find(first_line(&text[..text.len().min(MAX_PREFIX)]), MARKER.as_bytes())?;
    // More than a name before the marker is a sentence, such as a tool's error text.
    if text[..at].rsplit(|b| *b == b']').next()?.trim_ascii().contains(&b' ') {
        return None;
    }
    let mut messages: Vec<Vec<u8>> = Vec::new();
    // The width of the current Rich record's message column, and whether its last part was cut inside a word.
    let (mut width, mut is_cut) = (None, false);
    let fills = |part: &[u8], width| Some(part.len()) == width && !part.contains(&b' ');
    for line in text[at + MARKER.len()..].split(|b| *b == b'\n') {
        let part = line.trim_ascii();
        let indent = line.len() - line.trim_ascii_start().len();
        // Boxed tracebacks quote source code.
        if part.is_empty() || part.starts_with("│".as_bytes()) {
            continue;
        }
        if !matches!(indent, 0 | LEVEL_COLUMN)
            && let Some(last) = messages.last_mut()
        {
            if width.is_some() && indent >= MESSAGE_COLUMN {
                last.extend((!is_cut).then_some(b' '));
                last.extend_from_slice(part);
            } else {
                last.push(b'\n');
                last.extend_from_slice(line);
            }
            is_cut = fills(part, width);
            continue;
        }
        if messages.len() == MAX_MESSAGES {
            break;
        }
        let column = rich_column(line);
        let part = column.map_or(part, <[u8]>::trim_ascii);
        width = column.map(<[u8]>::len);
        is_cut = fills(part, width);
        messages.push(part.to_vec());
    }
    Some(messages)
}

/// Returns the padded message column of a Rich record's first line, which ends with `file.py:LINE`.
fn rich_column(line: &[u8]) -> Option<&[u8]> {
    let level = line.get(LEVEL_COLUMN..MESSAGE_COLUMN)?.trim_ascii_end();
    let rest = line[MESSAGE_COLUMN..].trim_ascii_end();
    let (column, path) = rest.split_at(memchr::memrchr(b' ', rest)?);
    (is_level(level) && memmem::find(path, b".py:").is_some()).then_some(column)
}
