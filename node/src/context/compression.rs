//! Decompresses a message that a node has to read itself.

use std::io::Read;

use flate2::bufread::{MultiGzDecoder, ZlibDecoder};

use super::error::CallError;

/// The header that names the encoding of a request or an answer. A name that is a constant is not parsed for each call.
pub(crate) const ENCODING: http::HeaderName = http::HeaderName::from_static("grpc-encoding");
/// The names of the encodings, for the header `grpc-accept-encoding`.
pub(crate) const ENCODINGS: &str = "gzip,deflate,zstd,identity";

/// A way to compress messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Gzip,
    Deflate,
    Zstd,
}

impl Encoding {
    /// Returns the encoding that a header names; `None` if messages are not compressed.
    pub(crate) fn parse(name: &[u8]) -> Result<Option<Self>, CallError> {
        match name.to_ascii_lowercase().as_slice() {
            b"" | b"identity" => Ok(None),
            b"gzip" => Ok(Some(Self::Gzip)),
            b"deflate" => Ok(Some(Self::Deflate)),
            b"zstd" => Ok(Some(Self::Zstd)),
            _ => Err(CallError::UnknownEncoding(String::from_utf8_lossy(name).into_owned())),
        }
    }

    /// Returns the plain message, if it has at most `max` bytes. No bytes stand for an empty message.
    pub(crate) fn decompress(self, mut message: &[u8], max: usize) -> Result<Vec<u8>, CallError> {
        let mut plain = Vec::new();
        if message.is_empty() {
            return Ok(plain);
        }
        let decoder: Box<dyn Read> = match self {
            Self::Gzip => Box::new(MultiGzDecoder::new(&mut message)),
            Self::Deflate => Box::new(ZlibDecoder::new(&mut message)),
            Self::Zstd => Box::new(zstd::Decoder::with_buffer(&mut message).map_err(damaged)?),
        };
        decoder.take((max as u64).saturating_add(1)).read_to_end(&mut plain).map_err(damaged)?;
        if plain.len() > max {
            return Err(CallError::RequestTooLarge { max });
        }
        if !message.is_empty() {
            return Err(CallError::InvalidCompression(format!("{} bytes follow its end", message.len())));
        }
        Ok(plain)
    }
}

fn damaged(error: std::io::Error) -> CallError {
    CallError::InvalidCompression(error.to_string())
}
