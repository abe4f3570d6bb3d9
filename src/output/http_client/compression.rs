//! Request body compression.

use super::{RequestBody, gzip};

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
        match self {
            Compression::None => Ok(body),
            Compression::Gzip => Ok(body.with_bytes(gzip::compress).into()),
            Compression::Zstd => match body.with_bytes(|bytes| zstd::bulk::compress(bytes, 1)) {
                Ok(compressed) => Ok(compressed.into()),
                Err(error) => Err(format!("cannot compress the body: {error}")),
            },
        }
    }
}
