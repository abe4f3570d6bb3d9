//! Request body compression.

use std::io::Write as _;

use flate2::write::GzEncoder;

use super::RequestBody;

/// Compression of request bodies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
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
        let compressed = match self {
            Compression::None => return Ok(body),
            Compression::Gzip => {
                // Level 1: logs shrink to a tenth at any level, and mcpp shares the CPU with the monitored servers.
                let mut encoder =
                    GzEncoder::new(Vec::with_capacity(body.len() / 8), flate2::Compression::fast());
                encoder.write_all(&body.to_bytes()).and_then(|()| encoder.finish())
            }
            Compression::Zstd => zstd::bulk::compress(&body.to_bytes(), 1),
        };
        compressed.map(RequestBody::from).map_err(|error| format!("cannot compress the body: {error}"))
    }
}
