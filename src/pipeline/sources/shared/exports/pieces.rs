//! The output that the readers of documents, tables and text share, and their limit.

use std::borrow::Cow;
use std::io::{self, BufRead, Read as _};

use crate::base::lexer::timestamp::LineTime;
use crate::pipeline::sources::shared::decode::{DEFAULT_LINE_LIMIT, mention_invalid_bytes};
use crate::pipeline::sources::shared::envelope::catalog::FORM_MEMBER;
use crate::pipeline::sources::shared::envelope::fields::{Fields, Value, write_object};

/// Limit on one record, which holds the longest line with its escapes and its envelope.
pub(super) const MAX_RECORD: usize = 2 * DEFAULT_LINE_LIMIT;

/// A part of an export.
#[derive(Debug, PartialEq)]
pub(super) enum Piece<'a> {
    Record(Fields<'a>),
    /// A document's members beside its records.
    Summary(Fields<'static>),
    /// Text between the records.
    Stray(String),
    /// A part of an ordinary log.
    Verbatim(VerbatimRows<'a>),
    /// A record or document that is cut or invalid.
    Damaged,
}

/// A line with a time, and the lines without one that follow it. They are sorted as one, and written as they are.
#[derive(Debug, PartialEq)]
pub(super) struct VerbatimRows<'a> {
    /// With its line ends.
    pub text: &'a [u8],
    pub time: Option<LineTime>,
}

/// Receives the pieces. An error ends the reading.
pub(super) type PieceSink<'a> = &'a mut dyn FnMut(Piece<'_>) -> io::Result<()>;

/// Appends a record as the row that names its form by this key.
pub(super) fn write_row(key: &str, record: &Fields<'_>, out: &mut Vec<u8>) {
    let key = Value::text(key);
    let own = record.iter().filter(|(name, _)| *name != FORM_MEMBER);
    write_object([(FORM_MEMBER, &key)].into_iter().chain(own), out);
}

pub(super) fn too_long() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("a record is longer than {} MiB", MAX_RECORD >> 20))
}

/// Appends a line with its end. Returns `false` at the end of the input.
pub(super) fn read_line(input: &mut dyn BufRead, text: &mut Vec<u8>) -> io::Result<bool> {
    let length = input.take(MAX_RECORD as u64 + 1).read_until(b'\n', text)?;
    if text.len() > MAX_RECORD { Err(too_long()) } else { Ok(length > 0) }
}

/// Removes the line end, and replaces the bytes that are not UTF-8.
pub(super) fn decode_text(text: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = simdutf8::basic::from_utf8(text) {
        return text.trim_end_matches(['\r', '\n']).into();
    }

    mention_invalid_bytes("an export");
    String::from_utf8_lossy(text).trim_end_matches(['\r', '\n']).to_owned().into()
}
