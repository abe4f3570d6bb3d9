//! Decompression of request bodies, up to a size limit.

use std::borrow::Cow;
use std::io::{self, Read};

use hyper::StatusCode;

use super::refusal::Refusal;

/// Body compression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentEncoding {
    /// Not compressed.
    None,
    /// gzip.
    Gzip,
    /// Zstandard.
    Zstd,
}

impl ContentEncoding {
    /// Parses the value of the header `name`, which is empty if the request has no such header.
    pub fn parse(name: &str, value: &[u8]) -> Result<ContentEncoding, Refusal> {
        match value.trim_ascii().to_ascii_lowercase().as_slice() {
            b"" | b"identity" => Ok(ContentEncoding::None),
            b"gzip" | b"x-gzip" => Ok(ContentEncoding::Gzip),
            b"zstd" => Ok(ContentEncoding::Zstd),
            _ => {
                let message = format!("{name} may be identity, gzip or zstd");
                Err(Refusal::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message))
            }
        }
    }

    /// Decompresses a body to at most `limit` bytes.
    pub fn decompress(self, body: &[u8], limit: usize) -> Result<Cow<'_, [u8]>, Refusal> {
        let corrupt =
            |error: io::Error| Refusal::unreadable(format!("the body cannot be decompressed: {error}"));
        let reader: Box<dyn Read + '_> = match self {
            ContentEncoding::None => return Ok(Cow::Borrowed(body)),
            ContentEncoding::Gzip => Box::new(flate2::read::MultiGzDecoder::new(body)),
            ContentEncoding::Zstd => Box::new(zstd::Decoder::with_buffer(body).map_err(corrupt)?),
        };
        let mut plain = Vec::new();
        reader.take(limit as u64 + 1).read_to_end(&mut plain).map_err(corrupt)?;
        if plain.len() > limit {
            return Err(Refusal::too_large(limit));
        }
        Ok(Cow::Owned(plain))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn bodies_are_decompressed_up_to_the_limit() {
        let text = "x".repeat(5000);
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(text.as_bytes()).unwrap();
        let packed = [
            (ContentEncoding::Gzip, gzip.finish().unwrap()),
            (ContentEncoding::Zstd, zstd::encode_all(text.as_bytes(), 1).unwrap()),
        ];
        for (packing, body) in packed {
            assert_eq!(packing.decompress(&body, 5000).unwrap(), text.as_bytes());
            let status = |body: &[u8], limit| packing.decompress(body, limit).unwrap_err().status;
            assert_eq!(status(&body, 4999), 413);
            assert_eq!(status(b"no", 9), 400);
            assert_eq!(status(&body[..body.len() / 2], 5000), 400);
        }
    }

    #[test]
    fn header_is_parsed_leniently_and_unknown_encoding_is_rejected() {
        let parse = |value| ContentEncoding::parse("Content-Encoding", value).ok();
        assert_eq!(parse(b" GZIP "), Some(ContentEncoding::Gzip));
        assert_eq!(parse(b"br"), None);
        assert_eq!(parse(b"gzip, gzip"), None);
    }
}
