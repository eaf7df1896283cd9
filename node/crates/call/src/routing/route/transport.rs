//! The gRPC transport that handles use when they cannot call a service directly.

use std::{
    convert::Infallible,
    future::ready,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Method, StatusCode, Version, header, uri::PathAndQuery};
use http_body_util::Full;
use outpost_core::BoxError;
use outpost_proto::codec::BytesCodec;
use tonic::{Code, Extensions, Status, body::Body, client::Grpc, metadata::MetadataMap};

use crate::{
    context::message::{AnyMessage, PREFIX, Reply, Request, Response, code_in, message_of, prefixed},
    observe::{observation::Observation, stats::CallSource},
    routing::{
        incoming::{self, FirstAttempt, IncomingCall},
        response::CallResponse,
        slot::Slot,
        stream::request_stream::{self, CallEnd},
        target::RemoteTransport,
        upload::Upload,
    },
};

/// A single-use transport for a handle's tonic client.
pub(super) struct HandleTransport {
    pub(super) via: TransportKind,
    /// Signals the end of the call. Set only for calls with a request stream.
    pub(super) ended: Option<CallEnd>,
}

/// The destination of a request sent through a [`HandleTransport`].
pub(super) enum TransportKind {
    /// The request is served by this node, which routes it to the slot's current target.
    Slot(SlotTransport),
    /// The request is sent over a transport provided by the application.
    Remote(RemoteTransport),
}

pub(super) struct SlotTransport {
    pub(super) slot: Arc<Slot>,
    pub(super) source: CallSource,
    pub(super) observation: Option<Arc<Observation>>,
    pub(super) first_attempt: Option<Box<FirstAttempt>>,
}

impl SlotTransport {
    fn call(&mut self, request: Request) -> IncomingCall {
        IncomingCall {
            source: Some(self.source.clone()),
            observation: self.observation.take(),
            first_attempt: self.first_attempt.take(),
            ..IncomingCall::new(Arc::clone(&self.slot), request)
        }
    }
}

impl HandleTransport {
    /// Wraps the transport in a tonic client and waits for it to become ready.
    pub(super) async fn client(self) -> Result<Grpc<Self>, Status> {
        // Modules in the same program are trusted to send reasonably sized messages. This also matches direct calls,
        // which have no size limit.
        let mut client = Grpc::new(self).max_decoding_message_size(usize::MAX);
        client.ready().await.map_err(Status::from_error)?;
        Ok(client)
    }

    /// Makes a unary call and returns the encoded response, avoiding a copy through the tonic client's buffers.
    pub(super) async fn message(
        mut self,
        path: &'static str,
        request: tonic::Request<Box<dyn AnyMessage>>,
    ) -> Result<tonic::Response<Bytes>, Status> {
        let path = PathAndQuery::from_static(path);
        // This frees the message, so that it isn't held next to its encoded copy for the duration of the call.
        let request = request.map(|message| prefixed(&*message));
        let TransportKind::Slot(via) = &mut self.via else {
            let request = request.map(|encoded| encoded.slice(PREFIX..));
            return Box::pin(async move { self.client().await?.unary(request, path, BytesCodec).await }).await;
        };
        let (metadata, _, encoded) = request.into_parts();
        let request = grpc_request(path.clone(), metadata, Body::new(Full::new(encoded.clone())));
        let call = IncomingCall { upload: Upload::Whole(encoded), ..via.call(request) };
        let (fields, message) = match call.respond().await {
            CallResponse::Message { fields, message, .. } => (fields, message.slice(PREFIX..)),
            CallResponse::Response(response) => {
                let reply = Reply::read(response).await;
                let is_ok =
                    reply.status == StatusCode::OK && reply.trailers.as_ref().and_then(code_in) == Some(Code::Ok);
                let message = if is_ok { message_of(&reply.body) } else { None };
                let Some(message) = message else {
                    // Replay any other response through a tonic client, so that it is interpreted exactly as tonic
                    // would.
                    let responded = tower::service_fn(move |_| ready(Ok::<_, Infallible>(reply.response())));
                    let mut client = Grpc::new(responded).max_decoding_message_size(usize::MAX);
                    return Box::pin(client.unary(tonic::Request::new(Bytes::new()), path, BytesCodec)).await;
                };
                let Reply { mut headers, trailers, .. } = reply;
                // tonic merges the trailers of a unary response into its metadata, so we do the same.
                headers.extend(trailers.unwrap_or_default());
                (headers, message)
            }
        };
        Ok(tonic::Response::from_parts(MetadataMap::from_headers(fields), message, Extensions::default()))
    }
}

/// Builds the same HTTP request that a tonic client would send.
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

impl tower::Service<Request> for HandleTransport {
    type Response = Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match &mut self.via {
            TransportKind::Slot(_) => Poll::Ready(Ok(())),
            TransportKind::Remote(remote) => remote.poll_ready(cx),
        }
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let request = match self.ended.take() {
            Some(ended) => request.map(|body| Body::new(request_stream::ResettingBody::new(body, ended))),
            None => request,
        };
        match &mut self.via {
            TransportKind::Slot(via) => {
                let call = via.call(request);
                Box::pin(async move { Ok(incoming::serve_local(call).await) })
            }
            TransportKind::Remote(remote) => remote.call(request),
        }
    }
}
