//! Request body compression.

use libdeflater::{CompressionLvl, Compressor};

use super::RequestBody;

/// Compression of request bodies.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// gzip, which nearly every server supports.
    Gzip,
    /// Zstandard: faster and smaller, if the server supports it.
    Zstd,
}

/// The schema of a [`Compression`] for a server that has no Zstandard.
#[derive(schemars::JsonSchema)]
#[schemars(rename_all = "snake_case")]
pub enum GzipOrNone {
    /// No compression.
    None,
    /// gzip.
    Gzip,
}

impl Compression {
    /// The `Content-Encoding` value; `None` without compression.
    pub fn name(self) -> Option<&'static str> {
        match self {
            Compression::None => None,
            Compression::Gzip => Some("gzip"),
            Compression::Zstd => Some("zstd"),
        }
    }

    /// Compresses a body.
    pub fn compress(self, body: impl Into<RequestBody>) -> Result<RequestBody, String> {
        let body = body.into();
        if self == Compression::None {
            return Ok(body);
        }
        body.with_bytes(|bytes| self.compress_bytes(bytes))
    }

    /// The same for a body that is in a borrowed buffer.
    pub fn compress_bytes(self, bytes: &[u8]) -> Result<RequestBody, String> {
        let compressed = match self {
            Compression::None => Ok(bytes.to_vec()),
            Compression::Gzip => gzip(bytes).map_err(|error| error.to_string()),
            Compression::Zstd => zstd::bulk::compress(bytes, 1).map_err(|error| error.to_string()),
        };
        compressed.map(RequestBody::from).map_err(|error| format!("cannot compress the body: {error}"))
    }
}

/// A whole body is in memory, which lets libdeflate compress it faster than a stream of `flate2`.
///
/// The one faster library, zlib-rs at level 1, sends 40 % more bytes.
fn gzip(bytes: &[u8]) -> Result<Vec<u8>, libdeflater::CompressionError> {
    let mut compressor =
        Compressor::new(CompressionLvl::new(1).expect("1 is the fastest level that compresses"));
    let mut compressed = vec![0; compressor.gzip_compress_bound(bytes.len())];
    let len = compressor.gzip_compress(bytes, &mut compressed)?;
    compressed.truncate(len);
    compressed.shrink_to_fit();
    Ok(compressed)
}
