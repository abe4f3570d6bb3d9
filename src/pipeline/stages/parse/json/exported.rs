//! Fast path for the lines that mcpp exports, whose leading keys have a fixed order.
//!
//! * Keys are compared rather than parsed. Strings are validated with SIMD and stay escaped.
//! * Any other line falls back to the general path of [`JsonReader`], and a test checks that both agree. That includes
//!   an exported line without a time, or with a record field whose key has a role.
//!
//! Without it, `mcpp query` takes 2.4 times the CPU time on an export.

use fearless_simd::Simd;

use super::{ExtraFields, JsonReader, duration_of_milliseconds, push_pair};
use crate::base::event::json::{self, JsonMember, JsonType};
use crate::base::event::{Cell, Level, Nanos, OutputStream, RecordField, Span};
use crate::base::lexer::json_string::closing_quote;
use crate::pipeline::stages::fields::export_keys::{TIME_LEN, is_plain_field, is_time};

/// The leading members of an exported line.
pub struct ExportedRecord {
    /// The timestamp.
    pub time: Nanos,
    /// The level.
    pub level: Option<Level>,
    /// The message.
    pub message: Span,
    /// Deployment, template and container.
    pub origin: [Span; 3],
    /// The text of these three members, which identifies the origin.
    pub origin_text: Span,
    /// The output stream.
    pub stream: OutputStream,
    /// Logger, level as written, tool fields.
    pub extra: ExtraFields,
    /// The line has a key that distinguishes an export from other JSON.
    pub is_marked: bool,
}

/// A position in a line. The line's buffer continues after it, so that most strings end inside a whole vector.
struct LineCursor<'a, S> {
    simd: S,
    buf: &'a [u8],
    at: usize,
    end: usize,
}

impl<S: Simd> LineCursor<'_, S> {
    /// Advances past `text` if it is next.
    #[inline(always)]
    fn skip<const LEN: usize>(&mut self, text: &[u8; LEN]) -> bool {
        let is_next = self.buf.get(self.at..self.at + LEN) == Some(text);
        if is_next {
            self.at += LEN;
        }
        is_next
    }

    /// Reads the rest of a string after its opening quote, and returns its content.
    #[inline(always)]
    fn string(&mut self) -> Option<Span> {
        let start = self.at;
        self.at = closing_quote(self.simd, self.buf, start)? + 1;
        Some(Span::in_buf(start, self.at - 1).escaped(true))
    }

    /// Reads a string that `opening` introduces. Returns an empty span if it is absent, and `None` if it is empty.
    #[inline(always)]
    fn optional_text<const LEN: usize>(&mut self, opening: &[u8; LEN]) -> Option<Span> {
        if self.skip(opening) { self.string().filter(|text| !text.is_empty()) } else { Some(Span::EMPTY) }
    }

    /// Reads any value, and returns its type.
    #[inline(always)]
    fn value(&mut self) -> Option<JsonType> {
        if self.skip(b"\"") {
            return self.string().map(|_| JsonType::String);
        }
        let (end, kind) = json::value(&self.buf[..self.end], self.at, json::MAX_DEPTH - 1)?;
        let text = &self.buf[std::mem::replace(&mut self.at, end)..end];
        let is_nested = matches!(kind, JsonType::Object | JsonType::Array);
        (!is_nested || std::str::from_utf8(text).is_ok()).then_some(kind)
    }

    /// Reads the name of a level and its closing quote.
    #[inline(always)]
    fn level(&mut self) -> Option<(Level, Span)> {
        let (start, rest) = (self.at, self.buf.get(self.at..)?);
        let level = match rest.first_chunk()? {
            [b'I', b'N', b'F', b'O', b'"', _] => Level::Info,
            [b'W', b'A', b'R', b'N', b'"', _] => Level::Warn,
            b"ERROR\"" => Level::Error,
            b"DEBUG\"" => Level::Debug,
            b"TRACE\"" => Level::Trace,
            b"FATAL\"" => Level::Fatal,
            _ => return None,
        };
        self.at += level.as_str().len() + 1;
        Some((level, Span::in_buf(start, self.at - 1).escaped(true)))
    }

    /// Reads the name, call, error, fault and duration of a tool.
    #[inline(always)]
    fn tool(&mut self, cells: &mut [Cell; 5]) -> Option<()> {
        cells[0] = if self.skip(b",\"tool\":\"") { Cell::Text(self.string()?) } else { Cell::Missing };
        cells[1] = if self.skip(b",\"tool_call\":true") { Cell::Bool(true) } else { Cell::Missing };
        cells[2..].fill(Cell::Missing);
        if self.skip(b",\"tool_error\":\"") {
            cells[2] = Cell::Text(self.string()?);
            if self.skip(b",\"tool_fault\":\"") {
                cells[3] = Cell::Text(self.string()?);
            }
        }
        if self.skip(b",\"tool_duration_ms\":") {
            let start = self.at;
            (self.value()? == JsonType::Number).then_some(())?;
            cells[4] = duration_of_milliseconds(&self.buf[start..self.at]);
        }
        Some(())
    }

    /// Reads the remaining members as record fields, up to the end of the line.
    #[inline(always)]
    fn record_fields(&mut self, pairs: &mut Vec<RecordField>) -> Option<()> {
        while self.skip(b",\"") {
            let key = self.string()?;
            let key = (key.start(), key.start() + key.len());
            (is_plain_field(&self.buf[key.0..key.1]) && self.skip(b":")).then_some(())?;
            let (start, kind) = (self.at, self.value()?);
            if kind != JsonType::Null {
                let member = JsonMember { key, value: (start, self.at), kind };
                push_pair(pairs, Span::in_buf(0, self.buf.len()), member, self.buf);
            }
        }
        (self.skip(b"}") && self.at == self.end).then_some(())
    }
}

impl JsonReader {
    /// Parses `line`, a span of `buf`, if it has the export's format, and appends its record fields to `pairs`. Some may
    /// have been appended even if the result is `None`.
    #[inline(always)]
    pub fn read_exported<S: Simd>(
        &mut self,
        simd: S,
        buf: &[u8],
        line: Span,
        pairs: &mut Vec<RecordField>,
    ) -> Option<ExportedRecord> {
        let mut cursor = LineCursor { simd, buf, at: line.start(), end: line.start() + line.len() };
        cursor.skip(b"{\"timestamp\":\"").then_some(())?;
        let time = buf.get(cursor.at..cursor.at + TIME_LEN).filter(|time| is_time(time))?;
        let time = self.iso.read_utc(time)?;
        cursor.at += TIME_LEN;
        cursor.skip(b"\"").then_some(())?;
        let (mut level, mut extra) = (None, ExtraFields::default());
        if cursor.skip(b",\"level\":\"") {
            let (found, text) = cursor.level()?;
            (level, extra.level_text) = (Some(found), text);
        }
        cursor.skip(b",\"message\":\"").then_some(())?;
        let message = cursor.string()?;
        let origin_start = cursor.at;
        let origin = [
            cursor.optional_text(b",\"deployment\":\"")?,
            cursor.optional_text(b",\"template\":\"")?,
            cursor.optional_text(b",\"container\":\"")?,
        ];
        let origin_text = Span::in_buf(origin_start, cursor.at);
        let stream = if cursor.skip(b",\"stream\":\"stdout\"") {
            OutputStream::Stdout
        } else if cursor.skip(b",\"stream\":\"stderr\"") {
            OutputStream::Stderr
        } else {
            OutputStream::None
        };
        let (mut is_marked, tool_start) = (cursor.at > origin_start, cursor.at);
        if buf.get(tool_start..tool_start + 6) == Some(b",\"tool") {
            cursor.tool(&mut self.tool)?;
            extra.tool = cursor.at > tool_start;
            is_marked |= matches!(self.tool[0], Cell::Text(_));
            // Without a marker, the values decide whether these are an export's tool fields.
            (is_marked || !extra.tool).then_some(())?;
        }
        extra.logger = cursor.optional_text(b",\"logger\":\"")?;
        cursor.record_fields(pairs)?;
        Some(ExportedRecord { time, level, message, origin, origin_text, stream, extra, is_marked })
    }
}
