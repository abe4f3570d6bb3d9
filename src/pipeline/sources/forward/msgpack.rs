//! Reads MessagePack token by token with `rmp`, so that memory does not depend on the lengths that a client claims.
//!
//! A tree of `rmpv` takes over 30 bytes for a value of one byte, and `rmp`'s `MessageLen` panics at an extension such as
//! an event's time.

use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rmp::{Marker, decode};

use crate::base::event::escape::escape_into;
use crate::base::event::json::MAX_DEPTH;

/// A scalar, or the header of a collection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Token<'a> {
    Nil,
    Bool(bool),
    Int(i128),
    Float(f64),
    /// A string or binary data. Senders put text into both.
    Bytes(&'a [u8]),
    Extension(i8, &'a [u8]),
    Array(u32),
    Map(u32),
}

impl Token<'_> {
    /// The number of values that follow as its members.
    fn members(self) -> u64 {
        match self {
            Token::Array(length) => length.into(),
            Token::Map(length) => 2 * u64::from(length),
            _ => 0,
        }
    }
}

/// The unread bytes. Methods return `None` if they end too early.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    pub fn token(&mut self) -> Option<Token<'a>> {
        use Marker::*;
        let bytes = &mut self.0;
        match Marker::from_u8(*bytes.first()?) {
            Null | Reserved => self.take(1).map(|_| Token::Nil),
            True | False => decode::read_bool(bytes).ok().map(Token::Bool),
            FixPos(_) | FixNeg(_) | U8 | U16 | U32 | U64 | I8 | I16 | I32 | I64 => {
                decode::read_int(bytes).ok().map(Token::Int)
            }
            F32 => Some(Token::Float(decode::read_f32(bytes).ok()?.into())),
            F64 => decode::read_f64(bytes).ok().map(Token::Float),
            FixArray(_) | Array16 | Array32 => decode::read_array_len(bytes).ok().map(Token::Array),
            FixMap(_) | Map16 | Map32 => decode::read_map_len(bytes).ok().map(Token::Map),
            FixStr(_) | Str8 | Str16 | Str32 => {
                let length = decode::read_str_len(bytes).ok()?;
                self.take(length as usize).map(Token::Bytes)
            }
            Bin8 | Bin16 | Bin32 => {
                let length = decode::read_bin_len(bytes).ok()?;
                self.take(length as usize).map(Token::Bytes)
            }
            FixExt1 | FixExt2 | FixExt4 | FixExt8 | FixExt16 | Ext8 | Ext16 | Ext32 => {
                let header = decode::read_ext_meta(bytes).ok()?;
                Some(Token::Extension(header.typeid, self.take(header.size as usize)?))
            }
        }
    }

    /// A string, if that is next.
    pub fn text(&mut self) -> Option<&'a [u8]> {
        if let Token::Bytes(text) = self.token()? { Some(text) } else { None }
    }

    /// Passes one value with its members, and returns a reader of it.
    pub fn value(&mut self) -> Option<Reader<'a>> {
        let length = Framer::default().length(self.0)?;
        self.take(length).map(Reader)
    }

    /// Appends one value as JSON. Returns `false` if it was nested so deeply that a part became `null`.
    pub fn write_json(&mut self, depth: usize, out: &mut Vec<u8>) -> Option<bool> {
        let start = *self;
        let token = self.token()?;
        let mut is_whole = true;
        match token {
            Token::Array(_) | Token::Map(_) if depth + 1 >= MAX_DEPTH => {
                *self = start;
                self.value()?;
                out.extend_from_slice(b"null");
                is_whole = false;
            }
            Token::Array(length) | Token::Map(length) => {
                let is_map = matches!(token, Token::Map(_));
                out.push(if is_map { b'{' } else { b'[' });
                for at in 0..length {
                    out.extend((at > 0).then_some(b','));
                    if is_map {
                        is_whole &= self.write_key(out)?;
                    }
                    is_whole &= self.write_json(depth + 1, out)?;
                }
                out.push(if is_map { b'}' } else { b']' });
            }
            Token::Bytes(text) => write_string(text, out),
            Token::Extension(_, data) => write_string(STANDARD.encode(data).as_bytes(), out),
            Token::Bool(yes) => write!(out, "{yes}").ok()?,
            Token::Int(number) => write!(out, "{number}").ok()?,
            Token::Float(number) if number.is_finite() => write!(out, "{number:?}").ok()?,
            Token::Float(_) | Token::Nil => out.extend_from_slice(b"null"),
        }
        Some(is_whole)
    }

    /// Appends a key and its colon. A key that is no string becomes one.
    fn write_key(&mut self, out: &mut Vec<u8>) -> Option<bool> {
        let start = out.len();
        let is_whole = self.write_json(MAX_DEPTH, out)?;
        if out[start] != b'"' {
            let key = out.split_off(start);
            write_string(&key, out);
        }
        out.push(b':');
        Some(is_whole)
    }
}

fn write_string(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    escape_into(text, out);
    out.push(b'"');
}

/// Writes tokens.
pub(super) fn encode(tokens: &[Token<'_>]) -> Vec<u8> {
    use rmp::encode as write;
    let mut out = Vec::new();
    for token in tokens {
        let is_written = match *token {
            Token::Nil => write::write_nil(&mut out).is_ok(),
            Token::Bool(yes) => write::write_bool(&mut out, yes).is_ok(),
            Token::Int(number @ 0..) => write::write_uint(&mut out, number as u64).is_ok(),
            Token::Int(number) => write::write_sint(&mut out, number as i64).is_ok(),
            Token::Float(number) => write::write_f64(&mut out, number).is_ok(),
            Token::Bytes(text) => {
                write::write_str_len(&mut out, text.len() as u32).is_ok() && out.write_all(text).is_ok()
            }
            Token::Extension(ty, data) => {
                write::write_ext_meta(&mut out, data.len() as u32, ty).is_ok() && out.write_all(data).is_ok()
            }
            Token::Array(length) => write::write_array_len(&mut out, length).is_ok(),
            Token::Map(length) => write::write_map_len(&mut out, length).is_ok(),
        };
        assert!(is_written, "writing to a Vec cannot fail");
    }
    out
}

/// Finds the end of a value whose bytes arrive in pieces, reading each token once.
#[derive(Debug, Default)]
pub(super) struct Framer {
    /// The length of the complete tokens.
    at: usize,
    /// The values that are still missing, apart from the next one.
    missing: u64,
}

impl Framer {
    /// The length of the value at the start of `bytes`, once it is complete. The next call then starts another value.
    pub fn length(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut reader = Reader(&bytes[self.at..]);
        loop {
            let missing = self.missing.saturating_add(reader.token()?.members());
            self.at = bytes.len() - reader.0.len();
            match missing.checked_sub(1) {
                Some(missing) => self.missing = missing,
                None => return Some(std::mem::take(self).at),
            }
        }
    }
}
