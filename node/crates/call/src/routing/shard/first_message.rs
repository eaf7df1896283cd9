//! Peeks at the first message of a request without consuming it.

use std::mem;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use http::HeaderValue;
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, BodyStream, Full, StreamBody};
use tonic::{Status, body::Body};

use crate::context::{
    compression::Encoding,
    error::CallError,
    message::{PREFIX, Request, framed_size},
};

/// Returns the decompressed first message, or `None` if the request ends before a complete message is received.
///
/// # Errors
///
/// Returns an error if reading the body fails, or if the message exceeds `max` bytes or cannot be decompressed.
///
/// # Cancel safety
///
/// This function is not cancel safe. If the future is dropped, the request body is lost.
pub(crate) async fn peek(request: &mut Request, max: usize) -> Result<Option<Bytes>, Status> {
    let mut rest = mem::take(request.body_mut());
    let mut read = BytesMut::new();
    let size = loop {
        match framed_size(&read) {
            Some(size) if size - PREFIX > max => return Err(CallError::RequestTooLarge { max }.into()),
            Some(size) if size <= read.len() => break size,
            _ => {}
        }
        let Some(Ok(data)) = rest.frame().await.transpose()?.map(Frame::into_data) else { return Ok(None) };
        read.extend_from_slice(&data);
    };
    let read = read.freeze();
    let is_compressed = read[0] != 0;
    let message = read.slice(PREFIX..size);
    // Put the bytes we consumed back in front of the body, so that the module sees the original request.
    *request.body_mut() = match rest.is_end_stream() {
        true => Body::new(Full::new(read)),
        false => Body::new(StreamBody::new(stream::iter([Ok(Frame::data(read))]).chain(BodyStream::new(rest)))),
    };
    if !is_compressed {
        return Ok(Some(message));
    }
    let encoding = request.headers().get("grpc-encoding").map(HeaderValue::as_bytes).unwrap_or_default();
    Ok(Some(Encoding::parse(encoding)?.ok_or(CallError::MissingEncoding)?.decompress(&message, max)?.into()))
}
