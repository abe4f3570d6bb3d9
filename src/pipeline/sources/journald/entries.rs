//! Reads systemd's Journal Export Format into records of bounded size.
//!
//! * In the export, a field is `NAME=TEXT`, or `NAME`, a line break, a length of 64 bits and the bytes. A line break follows either,
//!   and another ends the entry.
//! * In a record, a field is `NAME=`, a length of 32 bits and the bytes. [`WHOLE`] or [`TRUNCATED`] ends the entry.

use std::ops::Range;

use crate::base::event::Nanos;
use crate::base::lexer::short_text::{append_prefix, find_any};

const WHOLE: u8 = b'\n';
const TRUNCATED: u8 = b'+';

/// journald allows 64 bytes.
const MAX_NAME_LEN: usize = 255;

/// Limits on a field other than the message, and on all of them.
const MAX_FIELD_BYTES: usize = 64 << 10;
const MAX_FIELDS_BYTES: usize = 256 << 10;

/// journald allows 1,024 fields.
const MAX_FIELDS: usize = 4096;

/// Whether a field can have this name.
pub(super) fn is_name(name: &[u8]) -> bool {
    (1..=MAX_NAME_LEN).contains(&name.len()) && name_len(name) == name.len()
}

/// The number of leading bytes that a name may have.
fn name_len(text: &[u8]) -> usize {
    static IS_IN_NAME: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0;
        while byte < table.len() {
            table[byte] = matches!(byte as u8, b'A'..=b'Z' | b'0'..=b'9' | b'_');
            byte += 1;
        }
        table
    };
    text.iter().position(|byte| !IS_IN_NAME[usize::from(*byte)]).unwrap_or(text.len())
}

/// The part of a field that the next byte belongs to.
#[derive(Clone, Copy)]
enum Place {
    Name,
    Text,
    Length { value: u64, bytes_read: u8 },
    Bytes { left: u64 },
}

/// Converts the output of one `journalctl`, in pieces of any size.
pub(super) struct EntryReader {
    max_line_bytes: usize,
    place: Place,
    record: Vec<u8>,
    /// The start of the current name or value in `record`.
    start: usize,
    /// The length that `record` may have with the current value.
    limit: usize,
    fields: usize,
    has_message: bool,
    is_truncated: bool,
}

/// The text is not in the export format.
#[derive(Debug)]
pub(super) struct NoExport;

impl EntryReader {
    pub fn new(max_line_bytes: usize) -> EntryReader {
        EntryReader {
            max_line_bytes,
            place: Place::Name,
            record: Vec::new(),
            start: 0,
            limit: 0,
            fields: 0,
            has_message: false,
            is_truncated: false,
        }
    }

    /// Reads a piece, and passes on the record of each entry that ends in it.
    pub fn push(&mut self, mut piece: &[u8], mut on_record: impl FnMut(&[u8])) -> Result<(), NoExport> {
        while let Some(&first) = piece.first() {
            let used = match self.place {
                Place::Name if first == b'\n' && self.record.len() == self.start => {
                    self.record.push(if self.is_truncated { TRUNCATED } else { WHOLE });
                    if self.fields > 0 {
                        on_record(&self.record);
                    }
                    self.record.clear();
                    *self = EntryReader {
                        record: std::mem::take(&mut self.record),
                        ..EntryReader::new(self.max_line_bytes)
                    };
                    1
                }
                Place::Name => self.read_name(piece)?,
                Place::Text | Place::Bytes { left: 0 } if first == b'\n' => {
                    let length = (self.record.len() - self.start) as u32;
                    self.record[self.start - 4..self.start].copy_from_slice(&length.to_le_bytes());
                    self.start = self.record.len();
                    self.place = Place::Name;
                    1
                }
                Place::Text => self.keep(&piece[..find_any(piece, *b"\n").unwrap_or(piece.len())]),
                Place::Length { value, bytes_read } => {
                    let value = value | u64::from(first) << (8 * bytes_read);
                    self.place = if bytes_read == 7 {
                        Place::Bytes { left: value }
                    } else {
                        Place::Length { value, bytes_read: bytes_read + 1 }
                    };
                    1
                }
                Place::Bytes { left: 0 } => return Err(NoExport),
                Place::Bytes { left } => {
                    let length = left.min(piece.len() as u64);
                    self.place = Place::Bytes { left: left - length };
                    self.keep(&piece[..length as usize])
                }
            };
            piece = &piece[used..];
        }
        Ok(())
    }

    /// Returns the number of bytes that belong to the name and its separator.
    fn read_name(&mut self, piece: &[u8]) -> Result<usize, NoExport> {
        let end = name_len(piece);
        append_prefix(piece, end, &mut self.record);
        let name = &self.record[self.start..];
        if !(1..=MAX_NAME_LEN).contains(&name.len()) || self.fields == MAX_FIELDS {
            return Err(NoExport);
        }
        match piece.get(end) {
            None => return Ok(end),
            Some(b'=' | b'\n') => {}
            Some(_) => return Err(NoExport),
        }

        let is_message = name == b"MESSAGE" && !self.has_message;
        self.record.extend_from_slice(b"=\0\0\0\0");
        self.start = self.record.len();
        self.limit = if is_message {
            self.start + self.max_line_bytes
        } else {
            (self.start + MAX_FIELD_BYTES).min(self.max_line_bytes + MAX_FIELDS_BYTES)
        };
        self.has_message |= is_message;
        self.fields += 1;
        self.place = if piece[end] == b'=' { Place::Text } else { Place::Length { value: 0, bytes_read: 0 } };
        Ok(end + 1)
    }

    /// Appends a part of a value, as far as there is room. Returns its whole length.
    fn keep(&mut self, part: &[u8]) -> usize {
        let room = self.limit.saturating_sub(self.record.len());
        self.record.extend_from_slice(&part[..part.len().min(room)]);
        self.is_truncated |= part.len() > room;
        part.len()
    }
}

/// The names and the ranges of the values in the record that `bytes` start with.
pub(super) fn fields(bytes: &[u8]) -> impl Iterator<Item = (&[u8], Range<usize>)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let rest = bytes.get(at..).filter(|rest| !matches!(rest, [WHOLE | TRUNCATED, ..]))?;
        let name = &rest[..find_any(rest, *b"=")?];
        let start = at + name.len() + 5;
        at = start + u32::from_le_bytes(*rest[name.len() + 1..].first_chunk()?) as usize;
        Some((name, start..at))
    })
}

/// The first value of a field as text. It is quick for the cursor and the time, which come first.
pub(super) fn text<'a>(record: &'a [u8], name: &str) -> Option<&'a str> {
    str::from_utf8(&record[fields(record).find(|(own, _)| *own == name.as_bytes())?.1]).ok()
}

/// When journald received an entry.
pub(super) fn time(record: &[u8]) -> Option<Nanos> {
    text(record, "__REALTIME_TIMESTAMP")?.parse::<Nanos>().ok()?.checked_mul(1000)
}

/// A record with its fields.
pub(super) struct Entry<'a> {
    pub record: &'a [u8],
    pub fields: Vec<(&'a [u8], &'a [u8])>,
    /// The range of the first `MESSAGE` in the record.
    pub message: Range<usize>,
}

impl<'a> Entry<'a> {
    /// Reads the record that `bytes` start with.
    pub fn read(bytes: &'a [u8]) -> Entry<'a> {
        let mut entry = Entry { record: bytes, fields: Vec::with_capacity(32), message: 0..0 };
        for (name, value) in fields(bytes) {
            entry.record = &bytes[..=value.end];
            if name == b"MESSAGE" && entry.message.end == 0 {
                entry.message = value;
            } else {
                entry.fields.push((name, &bytes[value]));
            }
        }
        entry
    }

    pub fn text(&self, name: &str) -> Option<&'a str> {
        str::from_utf8(self.fields.iter().find(|(own, _)| *own == name.as_bytes())?.1).ok()
    }

    pub fn is_truncated(&self) -> bool {
        self.record.ends_with(&[TRUNCATED])
    }
}
