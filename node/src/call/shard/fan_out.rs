//! Makes a call at each shard, and merges the streams of their answers.
//!
//! Messages pass whole and in no order. The first shard that fails ends the merged stream with its status.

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
    call::{call_response::status_trailers, dispatch::Dispatch, incoming::IncomingCall},
    context::{
        arrival::Arrival,
        message::{self, Request, Response, framed_size},
        origin::Origin,
    },
    observe::stats::Locality,
};

/// Sends a call to each shard in `range`. Dropping the response ends all of these calls.
pub(crate) fn each<'a>(
    call: &'a Dispatch<'a>,
    range: HashRange,
    mut request: Request,
) -> BoxFuture<'a, Result<Response, Status>> {
    Box::pin(async move {
        let max = call.slot.router().map_or(0, |router| router.max_message);
        let mut body = BytesMut::new();
        if let Some(message) = first_message::peek(&mut request, max).await? {
            message::put_prefix(message.len(), &mut body);
            body.extend_from_slice(&message);
        }
        let body = body.freeze();
        let (mut parts, _) = request.into_parts();
        // One stream can't have the compressions of several.
        parts.headers.remove("grpc-accept-encoding");
        parts.headers.remove(header::CONTENT_LENGTH);
        let mut responses = stream::SelectAll::new();
        for slot in call.slot.shards_in(range) {
            if slot.target().here().is_none() {
                call.location.elsewhere(call.slot.shard().place(Locality::Remote));
            }
            let part = IncomingCall {
                request: Request::from_parts(parts.clone(), Body::new(Full::new(body.clone()))),
                origin: if call.origin == Origin::Client { Origin::Here } else { call.origin },
                source: None,
                arrival: Arrival { range: Some(slot.shard().range), ..call.arrival },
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

/// Returns the messages of a response, each with its prefix, and then its status unless that is OK.
fn messages(response: Response) -> stream::BoxStream<'static, Result<Bytes, Status>> {
    let reader = MessageReader { response, read: BytesMut::new() };
    stream::try_unfold(reader, async |mut reader| Ok(reader.next().await?.map(|message| (message, reader)))).boxed()
}

/// Splits the body of one shard's response into whole messages.
struct MessageReader {
    response: Response,
    /// The bytes that are not a whole message yet.
    read: BytesMut,
}

impl MessageReader {
    /// Returns the next message, or `None` if the response has ended with OK.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let end = loop {
            if let Some(size) = framed_size(&self.read).filter(|size| *size <= self.read.len()) {
                return Ok(Some(self.read.split_to(size).freeze()));
            }
            match self.response.body_mut().frame().await.transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => self.read.extend_from_slice(&data),
                Some(Err(frame)) => break frame.trailers_ref().and_then(Status::from_header_map),
                None => break Status::from_header_map(self.response.headers()),
            }
        };
        let status = end.unwrap_or_else(|| Status::unknown("the answer of a shard has no status"));
        if status.code() == Code::Ok { Ok(None) } else { Err(status) }
    }
}
