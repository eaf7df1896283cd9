//! Reads and writes the message envelopes used by both gRPC and Connect streams.
//!
//! An envelope consists of a flags byte, a four-byte length, and the message.

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::BodyExt as _;
use outpost_call::context::{
    error::CallError,
    message::{PREFIX, append, framed_size},
};
use tonic::{Status, body::Body};

/// Flag that marks the final envelope of a Connect stream.
pub(super) const END: u8 = 2;

/// Builds an envelope around the bytes that `write` appends. `size` is a capacity hint.
pub(super) fn around<E>(flags: u8, size: usize, write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>) -> Result<Bytes, E> {
    let mut out = Vec::with_capacity(PREFIX + size);
    out.resize(PREFIX, flags);
    write(&mut out)?;
    let length = u32::try_from(out.len() - PREFIX).unwrap_or(u32::MAX);
    out[1..PREFIX].copy_from_slice(&length.to_be_bytes());
    Ok(out.into())
}

/// Splits a response body into envelopes.
pub(super) struct Envelopes {
    body: Body,
    read: Bytes,
    /// The response trailers, which are populated once the body has ended.
    pub(super) trailers: HeaderMap,
}

impl Envelopes {
    pub(super) fn new(body: Body) -> Self {
        Self { body, read: Bytes::new(), trailers: HeaderMap::new() }
    }

    /// Returns the flags and message of the next envelope, or `None` at the end of the body.
    pub(super) async fn next(&mut self) -> Result<Option<(u8, Bytes)>, Status> {
        loop {
            if let Some(size) = framed_size(&self.read).filter(|size| *size <= self.read.len()) {
                let framed = self.read.split_to(size);
                return Ok(Some((framed[0], framed.slice(PREFIX..))));
            }
            match self.body.frame().await.transpose()?.map(http_body::Frame::into_data) {
                Some(Ok(data)) => append(&mut self.read, data),
                Some(Err(trailers)) => {
                    self.trailers = trailers.into_trailers().unwrap_or_default();
                    // If the call failed mid-message, report its status instead of a truncation error.
                    if self.trailers.get(Status::GRPC_STATUS).is_some_and(|code| code != "0") {
                        return Ok(None);
                    }
                }
                None if self.read.is_empty() => return Ok(None),
                None => {
                    return Err(CallError::InvalidResponse("body ended in the middle of a message".to_owned()).into());
                }
            }
        }
    }
}
