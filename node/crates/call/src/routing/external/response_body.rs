//! Validates responses from external servers: enforces the message size limit, decompresses messages, and strips
//! metadata that is reserved for nodes.
//!
//! A grpcio 1.86.1 server with compression enabled gzips its responses even if the client only accepts `identity`.

use bytes::{Bytes, BytesMut};
use futures_util::stream;
use http::{HeaderMap, HeaderValue, header::CONTENT_TYPE};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use outpost_proto::id::ModuleName;
use tonic::{Code, Status, body::Body};

use crate::{
    context::{
        compression::Encoding,
        error::CallError,
        headers,
        message::{PREFIX, Response, code_in, framed_size, put_prefix},
    },
    routing::response::status_trailers,
};

/// The size limit for response messages from an external module.
pub(super) struct ResponseLimit {
    pub(super) module: ModuleName,
    pub(super) max: usize,
}

/// Splits a response body into validated, uncompressed messages.
struct ResponseReader {
    body: Body,
    limit: ResponseLimit,
    encoding: Option<Encoding>,
    /// Buffered bytes that do not form a complete message yet.
    read: BytesMut,
    is_unary: bool,
    /// Whether at least one complete message has been received.
    has_message: bool,
}

impl ResponseLimit {
    fn exceeded(&self) -> CallError {
        CallError::ResponseTooLarge { module: self.module.clone(), max: self.max }
    }

    /// Wraps `response` so that each data frame contains exactly one uncompressed message.
    ///
    /// The body terminates with an error status if a message exceeds the limit.
    pub(super) fn apply(self, mut response: Response, is_unary: bool) -> Result<Response, CallError> {
        match code_in(response.headers()) {
            Some(Code::Ok) if is_unary && response.body().is_end_stream() => return Err(invalid_response(NO_MESSAGE)),
            // If there is a body, the status in the trailers is authoritative.
            Some(Code::Ok) if !response.body().is_end_stream() => {
                drop(response.headers_mut().remove(Status::GRPC_STATUS))
            }
            // A status in the headers ends the call, so any body is ignored.
            Some(_) => return Ok(response.map(|_| Body::empty())),
            None => {}
        }
        let content_type = response.headers().get(CONTENT_TYPE);
        if content_type.is_some_and(|name| !name.as_bytes().starts_with(b"application/grpc")) {
            return Err(invalid_response("unexpected content type; check that the address points to a gRPC server"));
        }
        let name = response.headers_mut().remove("grpc-encoding");
        let encoding = Encoding::parse(name.as_ref().map(HeaderValue::as_bytes).unwrap_or_default());
        let encoding =
            encoding.map_err(|_| invalid_response("unsupported compression algorithm in `grpc-encoding`"))?;
        Ok(response.map(|body| {
            let reader =
                ResponseReader { body, limit: self, encoding, read: BytesMut::new(), is_unary, has_message: false };
            Body::new(StreamBody::new(stream::try_unfold(Some(reader), async |reader| {
                let Some(mut reader) = reader else { return Ok(None) };
                Ok::<_, Status>(reader.next().await?.map(|frame| {
                    // Drop the reader after the trailers, which ends the stream.
                    let reader = frame.is_data().then_some(reader);
                    (frame, reader)
                }))
            })))
        }))
    }
}

impl ResponseReader {
    /// Returns the next message, or the trailers at the end of the response.
    ///
    /// Only connection errors are returned as `Err`. An invalid response is reported in the trailers.
    async fn next(&mut self) -> Result<Option<Frame<Bytes>>, Status> {
        loop {
            match self.message() {
                Ok(Some(message)) => return Ok(Some(Frame::data(message))),
                Ok(None) => {}
                Err(error) => return status_trailers(error).map(Some),
            }
            match self.body.frame().await.transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => self.read.extend_from_slice(&data),
                Some(Err(frame)) => return self.end(frame.into_trailers().unwrap_or_default()).map(Some),
                None => return self.end(HeaderMap::new()).map(Some),
            }
        }
    }

    /// Returns the server's trailers, or error trailers if the response is incomplete.
    fn end(&self, mut trailers: HeaderMap) -> Result<Frame<Bytes>, Status> {
        match code_in(&trailers) {
            None => status_trailers(invalid_response("missing `grpc-status` trailer")),
            Some(Code::Ok) if !self.read.is_empty() => {
                status_trailers(invalid_response("unexpected end of stream in the middle of a message"))
            }
            Some(Code::Ok) if self.is_unary && !self.has_message => status_trailers(invalid_response(NO_MESSAGE)),
            Some(_) => {
                headers::strip(&mut trailers);
                Ok(Frame::trailers(trailers))
            }
        }
    }

    /// Removes the next message from the buffer, if it has been received in full.
    fn message(&mut self) -> Result<Option<Bytes>, CallError> {
        let max = self.limit.max;
        let Some(size) = framed_size(&self.read) else { return Ok(None) };
        // Check the declared size first, so that an oversized message is rejected without being buffered.
        if size - PREFIX > max {
            return Err(self.limit.exceeded());
        }
        if size > self.read.len() {
            return Ok(None);
        }
        if self.is_unary && self.has_message {
            return Err(invalid_response("received more than one message for a unary call"));
        }
        self.has_message = true;
        let framed = self.read.split_to(size).freeze();
        // The first byte of the prefix is the compression flag.
        if framed[0] == 0 {
            return Ok(Some(framed));
        }
        let encoding =
            self.encoding.ok_or_else(|| invalid_response("message is compressed, but `grpc-encoding` is not set"))?;
        let plain = encoding.decompress(&framed[PREFIX..], max).map_err(|error| match error {
            CallError::RequestTooLarge { .. } => self.limit.exceeded(),
            _ => invalid_response("failed to decompress message"),
        })?;
        let mut framed = BytesMut::with_capacity(PREFIX + plain.len());
        put_prefix(plain.len(), &mut framed);
        framed.extend_from_slice(&plain);
        Ok(Some(framed.freeze()))
    }
}

const NO_MESSAGE: &str = "received status OK without a response message";

fn invalid_response(problem: &str) -> CallError {
    CallError::InvalidResponse(problem.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{context::message::Reply, link::frame};

    fn envelope(flags: u8, message: &[u8]) -> Vec<u8> {
        [&[flags][..], &(message.len() as u32).to_be_bytes(), message].concat()
    }

    /// Feeds `body` to the reader one byte at a time, and returns the resulting messages and reason code.
    async fn read(body: &[u8], is_unary: bool) -> (Vec<u8>, String) {
        let bytes = body.iter().map(|byte| Frame::data(Bytes::from(vec![*byte])));
        let frames: Vec<_> = bytes.chain([Frame::trailers(frame::ok())]).map(Ok::<_, Status>).collect();
        let mut response = Response::new(Body::new(StreamBody::new(stream::iter(frames))));
        response.headers_mut().insert("grpc-encoding", HeaderValue::from_static("zstd"));
        let limit = ResponseLimit { module: ModuleName::node(), max: 100 };
        let reply = Reply::read(limit.apply(response, is_unary).unwrap()).await;
        let reason = reply.trailers.unwrap().get("outpost-reason").map(|it| it.to_str().unwrap().to_owned());
        (reply.body.into(), reason.unwrap_or_default())
    }

    #[tokio::test]
    async fn response_is_decompressed_and_stops_at_first_error() {
        let compressed = |size| envelope(1, &zstd::encode_all(&*vec![7; size], 1).unwrap());
        let good = envelope(0, &[7; 100]);
        assert_eq!(read(&[compressed(100), good.clone()].concat(), false).await, (good.repeat(2), String::new()));
        for (next, is_unary, reason) in [
            (envelope(0, &[7; 101]), false, "response-too-large"),
            (compressed(101), false, "response-too-large"),
            (good.clone(), true, "invalid-response"),
            (vec![0], false, "invalid-response"),
        ] {
            assert_eq!(read(&[good.clone(), next].concat(), is_unary).await, (good.clone(), reason.to_owned()));
        }
    }

    #[tokio::test]
    async fn unary_response_requires_one_message_and_trailing_status() {
        let fields = |fields: &[(&'static str, &'static str)]| -> HeaderMap {
            fields.iter().map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value))).collect()
        };
        let ok = [("grpc-status", "0")];
        let message = envelope(0, b"hello");
        for (head, body, trailers, code) in [
            (&[][..], &message[..], Some(&ok[..]), Code::Ok),
            (&ok, &message, Some(&[("grpc-status", "5")]), Code::NotFound),
            (&[], &message, None, Code::Internal),
            (&[], &message, Some(&[("x-other", "1")]), Code::Internal),
            (&[], &[], Some(&ok), Code::Internal),
            (&[], &[], None, Code::Internal),
            (&ok, &[], None, Code::Internal),
            (&[("content-type", "text/html")], b"<html>", None, Code::Internal),
        ] {
            let body = Bytes::copy_from_slice(body);
            let sent =
                Reply { status: http::StatusCode::OK, headers: fields(head), body, trailers: trailers.map(fields) };
            let limit = ResponseLimit { module: ModuleName::node(), max: 100 };
            let read = match limit.apply(sent.response(), true) {
                Ok(response) => Reply::read(response).await,
                Err(error) => Reply::of(error.into()),
            };
            let first = code_in(&read.headers).or_else(|| code_in(read.trailers.as_ref()?));
            assert_eq!(first, Some(code), "{sent:?}");
        }
    }
}
