//! The frames of the Beats protocol, version 2. The sink `logstash` describes them.
//!
//! A frame may have any size, so its body is read in pieces.

use crate::pipeline::sources::shared::receiver::{Framing, Refusal};

/// The length of an event's header, which is the longest.
pub(super) const EVENT_HEADER_LEN: usize = 10;

/// The header of a frame from a client, or a piece of its body.
#[derive(Clone, Copy, Debug)]
pub(super) enum Token<'a> {
    /// Announces this many events.
    Window(u32),
    /// The body is an event's JSON.
    Event {
        sequence: u32,
        length: usize,
    },
    /// The body is a zlib stream of frames.
    Compressed,
    Body(&'a [u8]),
}

/// Splits bytes into tokens, wherever the bytes are cut.
#[derive(Default)]
pub(super) struct FrameReader {
    header: [u8; EVENT_HEADER_LEN],
    header_len: usize,
    /// The missing bytes of the current body.
    body_len: usize,
}

impl FrameReader {
    /// Takes the next token from `input`; `None` once that is used up.
    pub fn next<'a>(&mut self, input: &mut &'a [u8]) -> Result<Option<Token<'a>>, Refusal> {
        if self.body_len > 0 {
            let body = self.take_body(input, usize::MAX);
            return Ok((!body.is_empty()).then_some(Token::Body(body)));
        }

        while let Some(byte) = input.split_off_first() {
            self.header[self.header_len] = *byte;
            self.header_len += 1;
            let number = |at: usize| u32::from_be_bytes(self.header[at..].as_chunks().0[0]);
            let (token, body_len) = match (&self.header[..self.header_len.min(2)], self.header_len) {
                (b"2W", 6) => (Token::Window(number(2)), 0),
                (b"2C", 6) => (Token::Compressed, number(2)),
                (b"2J", EVENT_HEADER_LEN) => {
                    (Token::Event { sequence: number(2), length: number(6) as usize }, number(6))
                }
                (b"2" | b"2W" | b"2C" | b"2J", _) => continue,
                _ => return Err(malformed()),
            };
            self.header_len = 0;
            self.body_len = body_len as usize;
            return Ok(Some(token));
        }
        Ok(None)
    }

    /// The start of `input`, as far as it belongs to the current body.
    pub fn body_in<'a>(&self, input: &'a [u8]) -> &'a [u8] {
        &input[..input.len().min(self.body_len)]
    }

    /// Takes up to `most` bytes of the current body from `input`.
    pub fn take_body<'a>(&mut self, input: &mut &'a [u8], most: usize) -> &'a [u8] {
        let (body, rest) = input.split_at(self.body_in(input).len().min(most));
        self.body_len -= body.len();
        *input = rest;
        body
    }

    /// Whether the last frame is complete.
    pub fn is_between_frames(&self) -> bool {
        self.header_len == 0 && self.body_len == 0
    }
}

pub(super) fn malformed() -> Refusal {
    Refusal::unreadable(
        "expected version 2 of the Beats protocol; check that the sender has `output.logstash`, and its TLS",
    )
}

/// The frame that confirms the events up to `sequence`. One that confirms no further event is a keepalive.
pub(super) fn ack(sequence: u32) -> Vec<u8> {
    [&b"2A"[..], &sequence.to_be_bytes()].concat()
}

/// Yields the frames that end with an ack: a whole window, or its frames up to a compressed one. Long ones come in pieces.
pub(super) struct Framer {
    max_len: usize,
    frames: FrameReader,
    /// The bytes of the next piece that are read.
    at: usize,
    missing_events: u32,
}

impl Framer {
    pub fn new(max_len: usize) -> Framer {
        Framer { max_len, frames: FrameReader::default(), at: 0, missing_events: 0 }
    }

    /// Whether the frames so far are complete up to an ack.
    pub fn is_at_end(&self) -> bool {
        self.frames.is_between_frames() && self.missing_events == 0
    }
}

impl Framing for Framer {
    fn message_len(&mut self, bytes: &[u8]) -> Result<Option<usize>, Refusal> {
        let piece = &bytes[..bytes.len().min(self.max_len)];
        let mut rest = &piece[std::mem::take(&mut self.at)..];
        while let Some(token) = self.frames.next(&mut rest)? {
            match token {
                Token::Window(events) => self.missing_events = events,
                Token::Event { .. } => self.missing_events = self.missing_events.saturating_sub(1),
                Token::Compressed => self.missing_events = 0,
                Token::Body(_) => {}
            }
            if self.is_at_end() {
                return Ok(Some(piece.len() - rest.len()));
            }
        }

        if piece.len() == self.max_len {
            return Ok(Some(piece.len()));
        }
        self.at = piece.len();
        Ok(None)
    }
}
