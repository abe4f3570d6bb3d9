//! The text of an unfinished line.
//!
//! The lane clones a decoder's state before each batch, and a long line spans many batches. So the clones share the text.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// Parts are merged up to this length, which bounds the number of pieces.
const MIN_PIECE_LEN: usize = 16 << 10;

/// It is saved as Base64.
#[derive(Clone, Debug, Default)]
pub(super) struct PartText {
    pieces: Vec<Arc<Vec<u8>>>,
    len: usize,
}

impl PartText {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.len += bytes.len();
        match self.pieces.last_mut() {
            Some(last) if last.len() < MIN_PIECE_LEN => Arc::make_mut(last).extend_from_slice(bytes),
            _ => self.pieces.push(Arc::new(bytes.to_vec())),
        }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.len);
        for piece in &self.pieces {
            bytes.extend_from_slice(piece);
        }
        bytes
    }
}

impl From<&[u8]> for PartText {
    fn from(bytes: &[u8]) -> PartText {
        PartText { pieces: vec![Arc::new(bytes.to_vec())], len: bytes.len() }
    }
}

impl Serialize for PartText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(self.to_bytes()))
    }
}

impl<'de> Deserialize<'de> for PartText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PartText, D::Error> {
        let bytes = BASE64_STANDARD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)?;
        Ok(PartText::from(&*bytes))
    }
}
