//! Hashes of a call's arguments and result, computed while they pass.
//!
//! They have no key, so the [log](crate::mcp::relay::call_log) never writes them as they are.

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64, xxh3_64_with_seed};

/// Deeper values are hashed in the order of their text.
const MAX_DEPTH: usize = 64;

/// The hash of bytes that may arrive in pieces. It does not depend on where they are split.
#[derive(Default)]
pub(super) struct PieceHash(Option<Box<Xxh3Default>>);

impl PieceHash {
    pub(super) fn push(&mut self, piece: &[u8]) {
        self.0.get_or_insert_default().update(piece);
    }

    /// Adds the last piece, and starts anew.
    pub(super) fn finish(&mut self, piece: &[u8]) -> u64 {
        let Some(mut state) = self.0.take() else { return xxh3_64(piece) };
        state.update(piece);
        state.digest()
    }
}

impl std::fmt::Debug for PieceHash {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("PieceHash")
    }
}

/// An open object or array.
#[derive(Debug)]
enum Container {
    /// The sum of its members, which has no order, and the key that waits for its value.
    Object {
        sum: u64,
        key: Option<u64>,
    },
    Array {
        chain: u64,
    },
}

/// The hash of a JSON value from its tokens, whatever its white space and the order of its objects' members.
#[derive(Debug, Default)]
pub(super) struct ValueHash {
    open: Vec<Container>,
    /// The number of open containers beyond [`MAX_DEPTH`], and the hash of their tokens.
    surplus: usize,
    surplus_chain: u64,
    pub(super) scalar: PieceHash,
}

fn mix(first: u64, second: u64) -> u64 {
    xxh3_64_with_seed(&second.to_le_bytes(), first)
}

impl ValueHash {
    pub(super) fn open(&mut self, is_object: bool) {
        if self.open.len() == MAX_DEPTH {
            self.surplus += 1;
            self.add(u64::from(is_object));
        } else if is_object {
            self.open.push(Container::Object { sum: 0, key: None });
        } else {
            self.open.push(Container::Array { chain: 1 });
        }
    }

    /// Returns the hash if this closes the outermost value. That of `{}` is 0.
    pub(super) fn close(&mut self) -> Option<u64> {
        if self.surplus > 0 {
            self.add(2);
            self.surplus -= 1;
            if self.surplus == 0 {
                let chain = std::mem::take(&mut self.surplus_chain);
                self.add(chain);
            }
            return None;
        }

        let (Container::Object { sum: hash, .. } | Container::Array { chain: hash }) = self.open.pop()?;
        if self.open.is_empty() {
            return Some(hash);
        }
        self.add(hash);
        None
    }

    /// Adds a string or a literal, of which `scalar` has the earlier pieces.
    pub(super) fn end_scalar(&mut self, piece: &[u8], is_string: bool) {
        let hash = self.scalar.finish(piece);
        self.add(if is_string { hash } else { !hash });
    }

    fn add(&mut self, hash: u64) {
        match self.open.last_mut() {
            _ if self.surplus > 0 => self.surplus_chain = mix(self.surplus_chain, hash),
            Some(Container::Object { sum, key }) => match key.take() {
                Some(key) => *sum = sum.wrapping_add(mix(key, hash)),
                None => *key = Some(hash),
            },
            Some(Container::Array { chain }) => *chain = mix(*chain, hash),
            None => {}
        }
    }
}
