//! Reads MessagePack token by token, so that memory does not depend on the lengths that a client claims.

use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rmp::Marker;

use crate::event::escape::escape_into;
use crate::event::json::MAX_DEPTH;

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
    fn take(&mut self, length: u64) -> Option<&'a [u8]> {
        self.0.split_off(..usize::try_from(length).ok()?)
    }

    fn unsigned(&mut self, size: u64) -> Option<u64> {
        Some(self.take(size)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn signed(&mut self, size: u64) -> Option<Token<'a>> {
        let unused = 64 - 8 * size;
        Some(Token::Int(((self.unsigned(size)? << unused).cast_signed() >> unused).into()))
    }

    fn bytes(&mut self, size: u64) -> Option<Token<'a>> {
        let length = self.unsigned(size)?;
        self.take(length).map(Token::Bytes)
    }

    fn extension(&mut self, length: u64) -> Option<Token<'a>> {
        Some(Token::Extension(self.take(1)?[0].cast_signed(), self.take(length)?))
    }

    pub fn token(&mut self) -> Option<Token<'a>> {
        let byte = self.take(1)?[0];
        // In each family of markers, the size doubles from one to the next.
        let size = |first: Marker| 1 << (byte - first.to_u8());
        match Marker::from_u8(byte) {
            Marker::Null | Marker::Reserved => Some(Token::Nil),
            marker @ (Marker::True | Marker::False) => Some(Token::Bool(marker == Marker::True)),
            Marker::FixPos(number) => Some(Token::Int(number.into())),
            Marker::FixNeg(number) => Some(Token::Int(number.into())),
            Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => {
                Some(Token::Int(self.unsigned(size(Marker::U8))?.into()))
            }
            Marker::I8 | Marker::I16 | Marker::I32 | Marker::I64 => self.signed(size(Marker::I8)),
            Marker::F32 => Some(Token::Float(f32::from_bits(self.unsigned(4)? as u32).into())),
            Marker::F64 => Some(Token::Float(f64::from_bits(self.unsigned(8)?))),
            Marker::FixStr(length) => self.take(length.into()).map(Token::Bytes),
            Marker::Str8 | Marker::Str16 | Marker::Str32 => self.bytes(size(Marker::Str8)),
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => self.bytes(size(Marker::Bin8)),
            Marker::FixArray(length) => Some(Token::Array(length.into())),
            Marker::Array16 | Marker::Array32 => {
                Some(Token::Array(self.unsigned(2 * size(Marker::Array16))? as u32))
            }
            Marker::FixMap(length) => Some(Token::Map(length.into())),
            Marker::Map16 | Marker::Map32 => Some(Token::Map(self.unsigned(2 * size(Marker::Map16))? as u32)),
            Marker::FixExt1 | Marker::FixExt2 | Marker::FixExt4 | Marker::FixExt8 | Marker::FixExt16 => {
                self.extension(size(Marker::FixExt1))
            }
            Marker::Ext8 | Marker::Ext16 | Marker::Ext32 => {
                self.unsigned(size(Marker::Ext8)).and_then(|length| self.extension(length))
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
        self.take(length as u64).map(Reader)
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
