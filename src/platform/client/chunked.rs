//! Incremental decoder for HTTP/1.1 chunked transfer coding (RFC 9112, section 7.1).

use std::fmt;

/// Hex digits of a chunk size that fit into 64 bits.
const MAX_SIZE_DIGITS: u32 = 16;

/// Decoder state before the next byte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ChunkState {
    /// In a chunk size, with the value and digit count so far.
    Size { size: u64, digits: u32 },
    /// After a size: skipping the chunk extension up to the end of the line.
    Extension { size: u64 },
    /// In a chunk, with `left` bytes remaining.
    Data { left: u64 },
    /// Between chunks.
    #[default]
    Between,
    /// In the trailers after the last chunk; `empty` if the current line has no text yet.
    Trailers { empty: bool },
    /// The body is complete.
    End,
}

/// An invalid byte in a chunk size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChunkError(u8);

impl std::error::Error for ChunkError {}

impl fmt::Display for ChunkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "chunk size contains {:?}", char::from(self.0))
    }
}

impl ChunkState {
    /// Decodes `bytes[from..]` in place, leaving only the data. Returns the number of chunks started.
    pub(super) fn decode(&mut self, bytes: &mut Vec<u8>, from: usize) -> Result<usize, ChunkError> {
        let (mut at, mut to, mut begun) = (from, from, 0);
        let mut error = None;
        while let Some(&byte) = bytes.get(at) {
            *self = match *self {
                ChunkState::Data { left } => {
                    let data_len = (bytes.len() - at).min(usize::try_from(left).unwrap_or(usize::MAX));
                    bytes.copy_within(at..at + data_len, to);
                    (at, to) = (at + data_len, to + data_len);
                    let left = left - data_len as u64;
                    *self = if left == 0 { ChunkState::Between } else { ChunkState::Data { left } };
                    continue;
                }
                ChunkState::Between => {
                    if matches!(byte, b'\r' | b'\n') {
                        at += 1;
                        continue;
                    }
                    begun += 1;
                    *self = ChunkState::Size { size: 0, digits: 0 };
                    continue;
                }
                ChunkState::Size { size, digits } => match char::from(byte).to_digit(16) {
                    Some(digit) if digits < MAX_SIZE_DIGITS => {
                        ChunkState::Size { size: size << 4 | u64::from(digit), digits: digits + 1 }
                    }
                    None if digits > 0 && matches!(byte, b'\r' | b';' | b' ' | b'\t') => {
                        ChunkState::Extension { size }
                    }
                    None if digits > 0 && byte == b'\n' => ChunkState::after_size_line(size),
                    _ => {
                        error = Some(ChunkError(byte));
                        break;
                    }
                },
                ChunkState::Extension { size } if byte == b'\n' => ChunkState::after_size_line(size),
                ChunkState::Extension { size } => ChunkState::Extension { size },
                ChunkState::Trailers { empty: true } if byte == b'\n' => ChunkState::End,
                ChunkState::Trailers { empty } => {
                    ChunkState::Trailers { empty: byte == b'\n' || empty && byte == b'\r' }
                }
                ChunkState::End => break,
            };
            at += 1;
        }
        bytes.truncate(to);
        error.map_or(Ok(begun), Err)
    }

    /// The state after a size line.
    fn after_size_line(size: u64) -> ChunkState {
        if size == 0 { ChunkState::Trailers { empty: true } } else { ChunkState::Data { left: size } }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn decoding_is_independent_of_input_splits(
            data in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..40), 0..12),
            cuts in prop::collection::vec(1_usize..30, 1..60),
        ) {
            let mut body = Vec::new();
            for (at, chunk) in data.iter().enumerate() {
                let extension = if at % 3 == 0 { ";a=b" } else { "" };
                body.extend(format!("{:x}{extension}\r\n", chunk.len()).bytes());
                body.extend(chunk);
                body.extend(b"\r\n");
            }
            body.extend(b"0\r\nsum: 1\r\n\r\n");
            let (mut chunks, mut out, mut rest) = (ChunkState::default(), Vec::new(), &body[..]);
            let mut begun = 0;
            for cut in cuts.iter().cycle() {
                let (piece, behind) = rest.split_at(rest.len().min(*cut));
                let clean = out.len();
                out.extend_from_slice(piece);
                begun += chunks.decode(&mut out, clean).unwrap();
                prop_assert_eq!(chunks == ChunkState::End, behind.is_empty());
                rest = behind;
                if rest.is_empty() {
                    break;
                }
            }
            prop_assert_eq!(out, data.concat());
            prop_assert_eq!(begun, data.len() + 1);
        }
    }

    #[test]
    fn invalid_chunk_size_is_rejected() {
        for wrong in ["x\r\n", ";\r\n", "11112222333344445\r\n", "-1\r\n"] {
            let mut bytes = format!("clean{wrong}").into_bytes();
            assert!(ChunkState::default().decode(&mut bytes, 5).is_err(), "{wrong:?}");
            assert_eq!(bytes, b"clean");
        }
    }
}
