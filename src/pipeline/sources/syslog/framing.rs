//! Splits a connection into messages by RFC 6587. Each message shows its own framing.

use super::message::{Converter, MessageOptions};
use crate::base::event::{BoxFuture, unix_now};
use crate::pipeline::sources::shared::receiver::{Connection, Framing, Refusal, StreamProtocol};

/// A longer number is no length.
const MAX_DIGITS: usize = 9;

/// The most bytes that it takes to recognise the start of a message.
const MAX_START_LEN: usize = MAX_DIGITS + " <191>".len();

/// The start of a TLS handshake.
const TLS_START: &[u8] = b"\x16\x03";

/// Where a message ends.
#[derive(Clone, Copy)]
enum End {
    /// After this many bytes.
    After(usize),
    /// With a line break or a zero byte.
    Delimiter,
}

/// Yields messages, and long ones in pieces, of which only the first is kept.
pub(super) struct Framer {
    max_len: usize,
    /// The bytes that are known to have no delimiter.
    searched: usize,
    /// The end of the rest of a long message.
    rest: Option<End>,
    /// Whether the current piece is from such a rest.
    is_surplus: bool,
    previous: Previous,
}

/// How the previous message has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Previous {
    None,
    ZeroByte,
    Other,
}

impl Framer {
    pub fn new(max_len: usize) -> Framer {
        Framer { max_len, searched: 0, rest: None, is_surplus: false, previous: Previous::None }
    }

    /// The length of a message up to its delimiter. For a sender of zero bytes, a line break is none unless a message may follow it. The
    /// first message shows such a sender only if it arrives at once, as Python writes it.
    fn delimited_len(&self, piece: &[u8]) -> Option<usize> {
        let mut ends =
            memchr::memchr2_iter(b'\n', 0, &piece[self.searched..]).map(|at| self.searched + at + 1);
        let is_zero = |end: usize| piece[end - 1] == 0;
        let ends_message = |end: &usize| is_zero(*end) || may_start_message(&piece[*end..]);
        match self.previous {
            Previous::ZeroByte => ends.find(ends_message),
            Previous::None if read_priority(piece).is_some() => {
                ends.clone().find(ends_message).filter(|end| is_zero(*end)).or(ends.next())
            }
            Previous::None | Previous::Other => ends.next(),
        }
    }

    /// The message in the current piece, and whether its end is missing.
    pub fn message_in<'a>(&self, piece: &'a [u8]) -> Option<(&'a [u8], bool)> {
        if self.is_surplus {
            return None;
        }
        Some(match read_count(piece) {
            Some((start, end)) => (&piece[start..], piece.len() < end),
            None => (piece, self.rest.is_some()),
        })
    }
}

/// The start and end of a message that is preceded by its length: `11 <13>1 - - …`.
fn read_count(bytes: &[u8]) -> Option<(usize, usize)> {
    let digits = bytes.iter().take(MAX_DIGITS).take_while(|byte| byte.is_ascii_digit()).count();
    let length: usize = str::from_utf8(&bytes[..digits]).ok()?.parse().ok()?;
    let priority_len = read_priority(bytes[digits..].strip_prefix(b" ")?)?;
    (length >= priority_len).then_some((digits + 1, digits + 1 + length))
}

/// The length of the `<13>` with which a message starts.
fn read_priority(bytes: &[u8]) -> Option<usize> {
    let rest = bytes.strip_prefix(b"<")?;
    let digits = rest.iter().take(3).take_while(|byte| byte.is_ascii_digit()).count();
    (digits > 0 && rest.get(digits) == Some(&b'>')).then_some(digits + 2)
}

fn may_start_message(bytes: &[u8]) -> bool {
    let is_unfinished = bytes.len() < MAX_START_LEN
        && !bytes.starts_with(b" ")
        && bytes.iter().all(|byte| matches!(byte, b'0'..=b'9' | b' ' | b'<'));
    is_unfinished || read_priority(bytes).is_some() || read_count(bytes).is_some()
}

impl Framing for Framer {
    fn message_len(&mut self, bytes: &[u8]) -> Result<Option<usize>, Refusal> {
        if self.previous == Previous::None && bytes.starts_with(TLS_START) {
            return Err(Refusal::unreadable("it speaks TLS; add `tls` to the source"));
        }
        self.is_surplus = self.rest.is_some();

        let piece = &bytes[..bytes.len().min(self.max_len)];
        let counted = read_count(piece).map(|(_, end)| End::After(end));
        let end = self.rest.or(counted).unwrap_or(End::Delimiter);
        let length = match end {
            End::After(length) => (length <= piece.len()).then_some(length),
            End::Delimiter => self.delimited_len(piece),
        };
        if length.is_none() && piece.len() < self.max_len {
            self.searched = piece.len();
            return Ok(None);
        }

        self.searched = 0;
        self.previous = match length {
            Some(length) if piece[..length].ends_with(&[0]) => Previous::ZeroByte,
            None if self.previous == Previous::ZeroByte => Previous::ZeroByte,
            _ => Previous::Other,
        };
        self.rest = match (length, end) {
            (Some(_), _) => None,
            (None, End::After(length)) => Some(End::After(length - piece.len())),
            (None, End::Delimiter) => Some(End::Delimiter),
        };
        Ok(Some(length.unwrap_or(piece.len())))
    }
}

impl StreamProtocol for MessageOptions {
    fn receive<'a>(&'a self, connection: &'a mut Connection<'_>) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(async move {
            let mut framer = Framer::new(self.max_len);
            let mut converter = Converter::new(*self, connection.peer);
            let ended = loop {
                let piece = match connection.next_message(&mut framer, self.max_len).await {
                    Ok(Some(piece)) => piece,
                    other => break other.map(drop),
                };
                if let Some((message, is_cut)) = framer.message_in(piece.as_bytes()) {
                    converter.convert(message, is_cut, unix_now(), &mut connection.lines);
                }
                connection.release(piece).await?;
            };

            // Many senders do not end their last message.
            let last = connection.take_unfinished();
            if !last.starts_with(TLS_START)
                && let Some((message, is_cut)) = framer.message_in(&last)
            {
                let is_cut = is_cut || ended.is_err() || connection.is_abandoned;
                converter.convert(message, is_cut, unix_now(), &mut connection.lines);
            }
            ended
        })
    }
}
