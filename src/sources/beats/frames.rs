//! The frames of the Beats protocol, version 2. The sink `logstash` describes them.

use crate::input::receiver::{Framing, Refusal};

/// A frame from a client.
#[derive(Clone, Copy)]
pub(super) enum Frame<'a> {
    /// Announces this many events.
    Window(u32),
    Event {
        sequence: u32,
        json: &'a [u8],
    },
    /// Events as a zlib stream.
    Compressed(&'a [u8]),
}

impl Frame<'_> {
    /// The first frame and its length, once it is complete. `limit` is the source's `max_body`.
    pub fn read(bytes: &[u8], limit: usize) -> Result<Option<(Frame<'_>, usize)>, Refusal> {
        let header_len = match bytes {
            [] | [b'2'] => return Ok(None),
            [b'2', b'W' | b'C', ..] => 6,
            [b'2', b'J', ..] => 10,
            _ => return Err(malformed()),
        };
        let Some((header, rest)) = bytes.split_at_checked(header_len) else { return Ok(None) };
        let numbers = header[2..].as_chunks().0;
        let first = u32::from_be_bytes(numbers[0]);
        if header[1] == b'W' {
            return Ok(Some((Frame::Window(first), header_len)));
        }

        let length = u32::from_be_bytes(numbers[numbers.len() - 1]) as usize;
        if length > limit {
            return Err(Refusal::too_large(limit));
        }
        let Some(body) = rest.get(..length) else { return Ok(None) };
        let frame = if header[1] == b'C' {
            Frame::Compressed(body)
        } else {
            Frame::Event { sequence: first, json: body }
        };
        Ok(Some((frame, header_len + length)))
    }
}

pub(super) fn malformed() -> Refusal {
    Refusal::unreadable(
        "expected version 2 of the Beats protocol; check that the sender has `output.logstash`, and its TLS",
    )
}

/// The frame that confirms the events up to `sequence`. With 0, it is a keepalive.
pub(super) fn ack(sequence: u32) -> Vec<u8> {
    [&b"2A"[..], &sequence.to_be_bytes()].concat()
}

/// Finds the end of the frames that get one ack: a whole window, or its part up to a compressed frame.
pub(super) struct Framer {
    limit: usize,
    /// The length of the complete frames.
    at: usize,
    missing_events: u32,
}

impl Framer {
    pub fn new(limit: usize) -> Framer {
        Framer { limit, at: 0, missing_events: 0 }
    }
}

impl Framing for Framer {
    fn message_len(&mut self, bytes: &[u8]) -> Result<Option<usize>, Refusal> {
        while let Some((frame, length)) = Frame::read(&bytes[self.at..], self.limit)? {
            self.at += length;
            self.missing_events = match frame {
                Frame::Window(events) => events,
                Frame::Event { .. } => self.missing_events.saturating_sub(1),
                Frame::Compressed(_) => 0,
            };
            if self.missing_events == 0 {
                return Ok(Some(std::mem::take(&mut self.at)));
            }
        }
        Ok(None)
    }
}
