//! Takes the request of a handle to its service, in the form of gRPC.

use std::{
    convert::Infallible,
    future::ready,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use http::{HeaderValue, Method, StatusCode, Version, header, uri::PathAndQuery};
use http_body_util::Full;
use prost::Message;
use tonic::{Code, Extensions, Status, body::Body, client::Grpc, codec::Codec, metadata::MetadataMap};

use crate::{
    BoxError,
    call::{
        call_response::CallResponse,
        incoming::{self, FirstAttempt, IncomingCall},
        slot::Slot,
        stream::request_stream::{self, CallEnd},
        target::RemoteTransport,
        upload::Upload,
    },
    context::message::{PREFIX, Reply, Request, Response, code_in, message_of, prefixed},
    observe::{observation::Observation, stats::Source},
};

/// The transport of a handle's tonic client, for one call.
pub(super) struct Transport {
    pub(super) way: Way,
    /// The end of the call, if the call has a stream of requests.
    pub(super) ended: Option<CallEnd>,
}

/// The way that the request of a tonic client takes.
pub(super) enum Way {
    /// The node serves the request, wherever the slot leads.
    Slot(SlotWay),
    Remote(RemoteTransport),
}

pub(super) struct SlotWay {
    pub(super) slot: Arc<Slot>,
    pub(super) source: Source,
    pub(super) observation: Option<Arc<Observation>>,
    pub(super) first_attempt: Option<Box<FirstAttempt>>,
}

impl SlotWay {
    fn call(&mut self, request: Request) -> IncomingCall {
        IncomingCall {
            source: Some(self.source.clone()),
            observation: self.observation.take(),
            first_attempt: self.first_attempt.take(),
            ..IncomingCall::new(Arc::clone(&self.slot), request)
        }
    }
}

impl Transport {
    /// Returns a tonic client that is ready for the call.
    pub(super) async fn client(self) -> Result<Grpc<Self>, Status> {
        // A module of the same program is trusted to send messages of a reasonable size. The direct path has no limit
        // either.
        let mut client = Grpc::new(self).max_decoding_message_size(usize::MAX);
        client.ready().await.map_err(Status::from_error)?;
        Ok(client)
    }

    /// Makes a unary call with messages of prost. They are not copied through the buffers of a tonic client.
    pub(super) async fn message<Req, Res, C>(
        mut self,
        path: &'static str,
        request: tonic::Request<Req>,
        codec: C,
    ) -> Result<tonic::Response<Res>, Status>
    where
        Req: Message + Default + 'static,
        Res: Message + Default + 'static,
        C: Codec<Encode = Req, Decode = Res> + Send + 'static,
    {
        let path = PathAndQuery::from_static(path);
        let Way::Slot(way) = &mut self.way else {
            return Box::pin(async move { self.client().await?.unary(request, path, codec).await }).await;
        };
        let (metadata, _, message) = request.into_parts();
        let encoded = prefixed(&message);
        drop(message);
        let request = grpc_request(path.clone(), metadata, Body::new(Full::new(encoded.clone())));
        let call = IncomingCall { upload: Upload::Whole(encoded), ..way.call(request) };
        let (fields, message) = match call.respond().await {
            CallResponse::Message { fields, message, .. } => (fields, message.slice(PREFIX..)),
            CallResponse::Response(response) => {
                let reply = Reply::read(response).await;
                let is_ok =
                    reply.status == StatusCode::OK && reply.trailers.as_ref().and_then(code_in) == Some(Code::Ok);
                let message = if is_ok { message_of(&reply.body) } else { None };
                let Some(message) = message else {
                    // tonic knows what each other answer means.
                    let responded = tower::service_fn(move |_| ready(Ok::<_, Infallible>(reply.response())));
                    let mut client = Grpc::new(responded).max_decoding_message_size(usize::MAX);
                    return Box::pin(client.unary(tonic::Request::new(Req::default()), path, codec)).await;
                };
                let Reply { mut headers, trailers, .. } = reply;
                headers.extend(trailers.unwrap_or_default());
                (headers, message)
            }
        };
        let message = Res::decode(message).map_err(|error| Status::internal(error.to_string()))?;
        Ok(tonic::Response::from_parts(MetadataMap::from_headers(fields), message, Extensions::default()))
    }
}

/// Returns a request as tonic's client makes it.
fn grpc_request(path: PathAndQuery, metadata: MetadataMap, body: Body) -> Request {
    let mut request = Request::new(body);
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = path.into();
    *request.headers_mut() = metadata.into_headers();
    request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
    request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request
}

impl tower::Service<Request> for Transport {
    type Response = Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match &mut self.way {
            Way::Slot(_) => Poll::Ready(Ok(())),
            Way::Remote(remote) => remote.poll_ready(cx),
        }
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let request = match self.ended.take() {
            Some(ended) => request.map(|body| Body::new(request_stream::ResettingBody::new(body, ended))),
            None => request,
        };
        match &mut self.way {
            Way::Slot(way) => {
                let call = way.call(request);
                Box::pin(async move { Ok(incoming::serve_local(call).await) })
            }
            Way::Remote(remote) => remote.call(request),
        }
    }
}
