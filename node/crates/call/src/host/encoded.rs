//! Invokes a service's unary methods with encoded messages.
//!
//! The fast paths use this to bypass the tonic server. The generated server uses it too, so that tonic's machinery is
//! compiled once instead of once per method.
//!
//! The cost is one more copy of each response that misses the fast paths.

use std::{convert::Infallible, pin::Pin, sync::Arc};

use bytes::Bytes;
use futures_util::{TryFutureExt as _, future::BoxFuture};
use outpost_core::BoxError;
use outpost_proto::codec::BytesCodec;
use tonic::{Request, Response, Status, body::Body, codec::EnabledCompressionEncodings, server::Grpc};

use super::{bulkhead::handoff::ThreadHandoff, execution::Invocation};
use crate::context::{
    direct_response::CallFuture,
    error::CallError,
    message::PREFIX,
    wire::{Decode, Encode},
};

/// A boxed future that resolves to a response with an encoded message.
pub type EncodedFuture<'a> = Pin<Box<dyn Future<Output = Result<Response<Bytes>, Status>> + Send + 'a>>;

/// A service whose methods accept and return encoded messages. Implementations are generated.
pub trait EncodedService: Send + Sync + 'static {
    /// Calls the unary method identified by `path`.
    fn call_encoded<'a>(&'a self, path: &str, request: Request<Bytes>) -> EncodedFuture<'a>;
}

/// The settings of a generated tonic server.
#[derive(Debug, Clone, Copy, Default)]
pub struct ServerSettings {
    /// The encodings with which requests can be compressed.
    pub accepted: EnabledCompressionEncodings,
    /// The encodings with which responses are compressed.
    pub sent: EnabledCompressionEncodings,
    /// Maximum size of a request message in bytes.
    pub max_request: Option<usize>,
    /// Maximum size of a response message in bytes.
    pub max_response: Option<usize>,
}

/// A method call with an encoded request message.
pub(crate) struct EncodedInvocation<'a> {
    pub(crate) service: &'a Arc<dyn EncodedService>,
    pub(crate) path: &'a str,
    pub(crate) request: Request<Bytes>,
}

impl<'a> Invocation<'a> for EncodedInvocation<'a> {
    type Outcome = Result<Response<Bytes>, Status>;

    #[inline]
    fn begin(self) -> EncodedFuture<'a> {
        self.service.call_encoded(self.path, self.request)
    }

    fn hand_off(self, handoff: ThreadHandoff) -> BoxFuture<'static, Result<Self::Outcome, CallError>> {
        let service = Arc::clone(self.service);
        let path = self.path.to_owned();
        let request = self.request;
        handoff.run(async move { service.call_encoded(&path, request).await })
    }
}

/// Decodes `request`, passes it to `call`, and encodes the response.
pub fn call_encoded<'a, Req, Res>(
    request: Request<Bytes>,
    call: impl FnOnce(Request<Req>) -> CallFuture<'a, Res>,
) -> EncodedFuture<'a>
where
    Req: Decode,
    Res: Encode + 'a,
{
    let (metadata, extensions, message) = request.into_parts();
    match Req::from_wire(message) {
        Ok(message) => {
            let response = call(Request::from_parts(metadata, extensions, message));
            Box::pin(async move {
                let (metadata, message, extensions) = response.await?.into_parts();
                Ok(Response::from_parts(metadata, message.to_prefixed()?, extensions))
            })
        }
        Err(status) => Box::pin(std::future::ready(Err(status))),
    }
}

/// Serves a gRPC request for one of the unary methods of `service`.
pub fn serve_unary<B>(
    service: Arc<dyn EncodedService>,
    request: http::Request<B>,
    settings: ServerSettings,
) -> BoxFuture<'static, Result<http::Response<Body>, Infallible>>
where
    B: http_body::Body + Send + 'static,
    B::Error: Into<BoxError> + Send,
{
    let mut grpc = Grpc::new(BytesCodec)
        .apply_compression_config(settings.accepted, settings.sent)
        .apply_max_message_size_config(settings.max_request, settings.max_response);
    let uri = request.uri().clone();
    Box::pin(async move {
        let method = tower::service_fn(|request| {
            let response = service.call_encoded(uri.path(), request);
            response.map_ok(|response| response.map(|message| message.slice(PREFIX..)))
        });
        Ok(grpc.unary(method, request).await)
    })
}

/// Serves a gRPC request for a method that the service doesn't have, in the same way as tonic's server.
pub fn serve_unimplemented() -> BoxFuture<'static, Result<http::Response<Body>, Infallible>> {
    Box::pin(std::future::ready(Ok(Status::unimplemented("").into_http())))
}

/// Returns an `UNIMPLEMENTED` status, for paths that do not match any method of the service.
pub fn unknown_method<'a, T: Send + 'a>() -> CallFuture<'a, T> {
    Box::pin(std::future::ready(Err(Status::unimplemented(""))))
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::DrainRequest;
    use prost::Message as _;

    use super::*;
    use crate::context::message::message_of;

    #[test]
    fn fast_path_accepts_only_one_uncompressed_message() {
        let message = DrainRequest { node: "a".repeat(300), ..DrainRequest::default() };
        let body = message.to_prefixed().unwrap();
        assert_eq!(DrainRequest::decode(message_of(&body).unwrap()).unwrap(), message);
        assert_eq!(message_of(&DrainRequest::default().to_prefixed().unwrap()).unwrap(), "");
        let changed = |at: usize, to: u8| {
            let mut body = body.to_vec();
            body[at] = to;
            message_of(&body.into())
        };
        assert_eq!(changed(0, 1), None, "compressed message should be rejected");
        assert_eq!(changed(4, 0), None, "wrong length prefix should be rejected");
        for short in [&b""[..], b"\0\0\0\0"] {
            assert_eq!(message_of(&Bytes::copy_from_slice(short)), None);
        }
        assert_eq!(message_of(&[&body[..], b"x"].concat().into()), None, "trailing data should be rejected");
    }

    #[tokio::test]
    async fn undecodable_request_is_rejected_before_reaching_module() {
        let request = Request::new(Bytes::from_static(b"\xff"));
        let call =
            |_: Request<DrainRequest>| -> CallFuture<'_, DrainRequest> { panic!("the method should not be called") };
        let status = call_encoded(request, call).await.unwrap_err();
        assert_eq!(status.code(), tonic::Code::Internal);
        assert_eq!(unknown_method::<()>().await.unwrap_err().code(), tonic::Code::Unimplemented);
    }
}
