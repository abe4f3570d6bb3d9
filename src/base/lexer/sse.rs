//! Incremental parser for server-sent events.
//!
//! * Lines end with CR LF, LF or CR, and input may be split anywhere.
//! * Data is passed on as it arrives, so memory does not depend on the size of an event.

use std::time::Duration;

/// Longer event names and ids are truncated.
const MAX_VALUE: usize = 1024;

/// Longer than any field name, with a byte order mark before it.
const MAX_FIELD_NAME: usize = 16;

/// A part of an event.
#[derive(Debug, PartialEq, Eq)]
pub enum EventPart<'a> {
    /// The next bytes of the event's data. Several `data` lines are joined with LF.
    Data(&'a [u8]),
    /// The empty line after an event or a comment.
    End {
        /// The `event` field; empty if there is none.
        name: &'a [u8],
        /// The `id` field; empty if there is none.
        id: &'a [u8],
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EventField {
    Data,
    Name,
    Id,
    Retry,
    Other,
}

/// The state between two pieces of a stream.
#[derive(Debug, Default)]
pub struct EventParser {
    /// The current line before its colon.
    field_name: Vec<u8>,
    /// The field of the current line, once its colon is read.
    field: Option<EventField>,
    /// Whether the next byte directly follows the colon, where one space is dropped.
    after_colon: bool,
    after_carriage_return: bool,
    has_data: bool,
    name: Vec<u8>,
    id: Vec<u8>,
    retry: Vec<u8>,
}

impl EventParser {
    /// Parses the next piece of the stream.
    pub fn push(&mut self, mut piece: &[u8], mut on_part: impl FnMut(EventPart<'_>)) {
        while let Some(&first) = piece.first() {
            if std::mem::take(&mut self.after_carriage_return) && first == b'\n' {
                piece = &piece[1..];
                continue;
            }
            let Some(end) = memchr::memchr2(b'\r', b'\n', piece) else {
                return self.continue_line(piece, &mut on_part);
            };
            self.continue_line(&piece[..end], &mut on_part);
            self.end_line(&mut on_part);
            self.after_carriage_return = piece[end] == b'\r';
            piece = &piece[end + 1..];
        }
    }

    /// The wait before a reconnection that the stream has last asked for.
    pub fn retry(&self) -> Option<Duration> {
        str::from_utf8(&self.retry).ok()?.parse().ok().map(Duration::from_millis)
    }

    fn continue_line(&mut self, mut text: &[u8], on_part: &mut impl FnMut(EventPart<'_>)) {
        if self.field.is_none() {
            let colon = memchr::memchr(b':', text);
            append_up_to(&mut self.field_name, &text[..colon.unwrap_or(text.len())], MAX_FIELD_NAME);
            let Some(colon) = colon else { return };
            self.begin_value(on_part);
            text = &text[colon + 1..];
        }
        if !text.is_empty() && std::mem::take(&mut self.after_colon) {
            text = text.strip_prefix(b" ").unwrap_or(text);
        }
        match self.field {
            Some(EventField::Data) if !text.is_empty() => on_part(EventPart::Data(text)),
            Some(EventField::Name) => append_up_to(&mut self.name, text, MAX_VALUE),
            Some(EventField::Id) => append_up_to(&mut self.id, text, MAX_VALUE),
            Some(EventField::Retry) => append_up_to(&mut self.retry, text, MAX_VALUE),
            _ => {}
        }
    }

    fn begin_value(&mut self, on_part: &mut impl FnMut(EventPart<'_>)) {
        let field = match super::encoding::without_mark(&self.field_name) {
            b"data" => EventField::Data,
            b"event" => EventField::Name,
            b"id" => EventField::Id,
            b"retry" => EventField::Retry,
            _ => EventField::Other,
        };
        match field {
            EventField::Data if self.has_data => on_part(EventPart::Data(b"\n")),
            EventField::Data => self.has_data = true,
            EventField::Name => self.name.clear(),
            EventField::Id => self.id.clear(),
            EventField::Retry => self.retry.clear(),
            EventField::Other => {}
        }
        (self.field, self.after_colon) = (Some(field), true);
    }

    fn end_line(&mut self, on_part: &mut impl FnMut(EventPart<'_>)) {
        match self.field {
            None if self.field_name.is_empty() => {
                on_part(EventPart::End { name: &self.name, id: &self.id });
                self.name.clear();
                self.id.clear();
                self.has_data = false;
            }
            // A line without a colon is a field with an empty value.
            None => self.begin_value(on_part),
            Some(_) => {}
        }
        self.field_name.clear();
        self.field = None;
    }
}

/// Appends as much of `more` as keeps `buffer` within `limit` bytes.
pub fn append_up_to(buffer: &mut Vec<u8>, more: &[u8], limit: usize) {
    buffer.extend_from_slice(&more[..more.len().min(limit.saturating_sub(buffer.len()))]);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each event as `name|id|data`.
    fn events(stream: &[u8], length: usize) -> Vec<String> {
        let (mut parser, mut data, mut found) = (EventParser::default(), Vec::new(), Vec::new());
        for piece in stream.chunks(length) {
            parser.push(piece, |part| match part {
                EventPart::Data(more) => data.extend_from_slice(more),
                EventPart::End { name, id } => {
                    found
                        .push(String::from_utf8([name, id, &std::mem::take(&mut data)].join(&b'|')).unwrap());
                }
            });
        }
        found
    }

    #[test]
    fn parsing_is_independent_of_line_ends_and_input_splits() {
        let stream = "\u{feff}data:[]\n\n: ping\n\nevent: message\nid: 1\ndata: {\"a\":\ndata\ndata:  1}\n\n\
                      data: /x\nevent: endpoint\nretry: 5\ndatabase: no\n\ndata: unfinished";
        for line_end in ["\n", "\r\n", "\r"] {
            let stream = stream.replace('\n', line_end);
            for length in 1..=stream.len() {
                let expected = ["||[]", "||", "message|1|{\"a\":\n\n 1}", "endpoint||/x"];
                assert_eq!(events(stream.as_bytes(), length), expected, "{line_end:?} {length}");
            }
        }
    }

    #[test]
    fn long_fields_are_truncated() {
        let long = "x".repeat(100_000);
        let found = events(format!("{long}\nid: {long}\n\n").as_bytes(), 4096);
        assert_eq!(found, [format!("|{}|", &long[..MAX_VALUE])]);
    }
}
