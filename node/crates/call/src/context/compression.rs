//! Decompression of gRPC messages that the node needs to inspect.

use std::io::Read;

use flate2::bufread::{MultiGzDecoder, ZlibDecoder};

use super::error::CallError;

/// The header that specifies how a request or response is compressed.
///
/// Using a `HeaderName` constant avoids parsing the name on every call.
pub const ENCODING: http::HeaderName = http::HeaderName::from_static("grpc-encoding");
/// The supported encodings, formatted as a `grpc-accept-encoding` header value.
pub const ENCODINGS: &str = "gzip,deflate,zstd,identity";

/// A supported compression algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    Gzip,
    Deflate,
    Zstd,
}

impl Encoding {
    /// Parses a `grpc-encoding` header value. Returns `None` if messages are uncompressed.
    pub fn parse(name: &[u8]) -> Result<Option<Self>, CallError> {
        match name.to_ascii_lowercase().as_slice() {
            b"" | b"identity" => Ok(None),
            b"gzip" => Ok(Some(Self::Gzip)),
            b"deflate" => Ok(Some(Self::Deflate)),
            b"zstd" => Ok(Some(Self::Zstd)),
            _ => Err(CallError::UnknownEncoding(String::from_utf8_lossy(name).into_owned())),
        }
    }

    /// Decompresses a message, failing if the output exceeds `max` bytes. Empty input yields an empty message.
    pub fn decompress(self, mut message: &[u8], max: usize) -> Result<Vec<u8>, CallError> {
        let mut decompressed = Vec::new();
        if message.is_empty() {
            return Ok(decompressed);
        }
        let decoder: Box<dyn Read> = match self {
            Self::Gzip => Box::new(MultiGzDecoder::new(&mut message)),
            Self::Deflate => Box::new(ZlibDecoder::new(&mut message)),
            Self::Zstd => Box::new(zstd::Decoder::with_buffer(&mut message).map_err(invalid_compression)?),
        };
        // Read at most one byte past the limit. That is enough to detect an oversized message without inflating all of
        // a decompression bomb.
        decoder.take((max as u64).saturating_add(1)).read_to_end(&mut decompressed).map_err(invalid_compression)?;
        if decompressed.len() > max {
            return Err(CallError::RequestTooLarge { max });
        }
        if !message.is_empty() {
            return Err(CallError::InvalidCompression(format!(
                "{} trailing bytes after the compressed data",
                message.len()
            )));
        }
        Ok(decompressed)
    }
}

fn invalid_compression(error: std::io::Error) -> CallError {
    CallError::InvalidCompression(error.to_string())
}
