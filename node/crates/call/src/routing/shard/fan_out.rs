//! Fans a call out to multiple shards and merges their response streams.
//!
//! Messages from different shards are interleaved in no particular order. If any shard fails, the merged stream ends
//! with that shard's status.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use http::{HeaderValue, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use outpost_proto::shard::HashRange;
use tonic::{Code, Status, body::Body};

use super::first_message;
use crate::{
    context::{
        arrival::ForwardedContext,
        message::{self, Request, Response, framed_size},
        origin::CallOrigin,
    },
    observe::stats::Locality,
    routing::{dispatch::Dispatch, incoming::IncomingCall, response::status_trailers},
};

/// Sends the call to every shard in `range`. Dropping the response cancels all of the calls.
pub(crate) fn each<'a>(
    call: &'a Dispatch<'a>,
    range: HashRange,
    mut request: Request,
) -> BoxFuture<'a, Result<Response, Status>> {
    Box::pin(async move {
        let max = call.slot.router().map_or(0, |router| router.max_message);
        // Buffer the request message, because every shard needs its own copy of the body.
        let mut body = BytesMut::new();
        if let Some(message) = first_message::peek(&mut request, max).await? {
            message::put_prefix(message.len(), &mut body);
            body.extend_from_slice(&message);
        }
        let body = body.freeze();
        let (mut parts, _) = request.into_parts();
        // Disable compression, because the merged stream can declare only one encoding and shards might choose
        // different ones.
        parts.headers.remove("grpc-accept-encoding");
        parts.headers.remove(header::CONTENT_LENGTH);
        let mut responses = stream::SelectAll::new();
        for slot in call.slot.shards_in(range) {
            if slot.target().here().is_none() {
                call.location.elsewhere(call.slot.shard().place(Locality::Remote));
            }
            let part = IncomingCall {
                request: Request::from_parts(parts.clone(), Body::new(Full::new(body.clone()))),
                origin: if call.origin == CallOrigin::Client { CallOrigin::Here } else { call.origin },
                source: None,
                arrival: ForwardedContext { range: Some(slot.shard().range), ..call.arrival },
                ..IncomingCall::new(Arc::clone(slot), Request::default())
            };
            responses.push(call.context.around(part.serve().boxed()).map(messages).flatten_stream());
        }
        let frames = stream::unfold(Some(responses), |responses| async move {
            let mut responses = responses?;
            let status = match responses.next().await {
                Some(Ok(message)) => return Some((Ok(Frame::data(message)), Some(responses))),
                Some(Err(status)) => status,
                None => Status::ok(""),
            };
            Some((status_trailers(status), None))
        });
        let mut response = Response::new(Body::new(StreamBody::new(frames.fuse())));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        Ok(response)
    })
}

/// Converts a response into a stream of length-prefixed messages, followed by an error if the status is not OK.
fn messages(response: Response) -> stream::BoxStream<'static, Result<Bytes, Status>> {
    let reader = MessageReader { response, read: BytesMut::new() };
    stream::try_unfold(reader, async |mut reader| Ok(reader.next().await?.map(|message| (message, reader)))).boxed()
}

/// Splits a shard's response body into complete messages.
struct MessageReader {
    response: Response,
    /// Buffered bytes that do not form a complete message yet.
    read: BytesMut,
}

impl MessageReader {
    /// Returns the next message, or `None` if the response completed successfully.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let end = loop {
            if let Some(size) = framed_size(&self.read).filter(|size| *size <= self.read.len()) {
                return Ok(Some(self.read.split_to(size).freeze()));
            }
            match self.response.body_mut().frame().await.transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => self.read.extend_from_slice(&data),
                Some(Err(frame)) => break frame.trailers_ref().and_then(Status::from_header_map),
                // A trailers-only response carries its status in the headers.
                None => break Status::from_header_map(self.response.headers()),
            }
        };
        let status = end.unwrap_or_else(|| Status::unknown("shard response ended without a gRPC status"));
        if status.code() == Code::Ok { Ok(None) } else { Err(status) }
    }
}
