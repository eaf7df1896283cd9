//! Decompresses a message that a node has to read itself.

use std::io::Read;

use bytes::Bytes;
use flate2::read::{GzDecoder, ZlibDecoder};

use super::error::CallError;

/// Returns the plain message, if it has at most `most` bytes.
pub(crate) fn decompress(message: &[u8], encoding: &str, most: usize) -> Result<Bytes, CallError> {
    let damaged = |error: std::io::Error| CallError::BadCompression(error.to_string());
    let decoder: Box<dyn Read> = match encoding {
        "gzip" => Box::new(GzDecoder::new(message)),
        "deflate" => Box::new(ZlibDecoder::new(message)),
        "zstd" => Box::new(zstd::Decoder::with_buffer(message).map_err(damaged)?),
        other => return Err(CallError::UnknownEncoding(other.to_owned())),
    };
    let mut plain = Vec::new();
    decoder.take((most as u64).saturating_add(1)).read_to_end(&mut plain).map_err(damaged)?;
    if plain.len() > most { Err(CallError::TooLarge { most }) } else { Ok(plain.into()) }
}
