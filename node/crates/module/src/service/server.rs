//! Serves a Rust service to the node, and over gRPC.

use std::{
    convert::Infallible,
    marker::PhantomData,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{StreamExt as _, future::BoxFuture};
use outpost_call::{
    context::{
        direct_response::{BoxStream, CallFuture},
        wire::{Decode as _, Encode as _},
    },
    host::{
        encoded::{EncodedFuture, EncodedService, ServerSettings, serve_unary, serve_unimplemented},
        local::{Direct, Local, TonicService},
    },
};
use outpost_proto::codec::BytesCodec;
use tonic::{Request, body::Body, codec::CompressionEncoding, server::Grpc};

use super::{
    definition::{RustService, ServiceDefinition},
    envelope::{JsonRequest, JsonResponse, Returns},
};
use crate::{BuiltService, ServiceSet, direct_access::LIMITS};

/// The future that opens a stream of encoded items.
pub type EncodedStream<'a> = CallFuture<'a, BoxStream<Bytes>>;

/// Calls the methods of a service's local trait by their paths. Implementations are generated.
pub trait Dispatch: Send + Sync + 'static {
    fn unary<'a>(&'a self, path: &str, request: Request<Bytes>) -> EncodedFuture<'a>;
    fn stream<'a>(&'a self, path: &str, request: Request<Bytes>) -> EncodedStream<'a>;
}

/// Adapts a service's local trait object to the node's traits.
struct Dispatcher<L: ?Sized>(Arc<L>);

trait EncodedMethods: EncodedService {
    fn stream<'a>(&'a self, path: &str, request: Request<Bytes>) -> EncodedStream<'a>;
}

impl<L: ?Sized + Dispatch> EncodedService for Dispatcher<L> {
    fn call_encoded<'a>(&'a self, path: &str, request: Request<Bytes>) -> EncodedFuture<'a> {
        self.0.unary(path, request)
    }
}

impl<L: ?Sized + Dispatch> EncodedMethods for Dispatcher<L> {
    fn stream<'a>(&'a self, path: &str, request: Request<Bytes>) -> EncodedStream<'a> {
        self.0.stream(path, request)
    }
}

/// Decodes `request`, passes it to `open`, and encodes the items of the resulting stream.
pub fn stream_encoded<'a, A: Returns<T>, T: Send + Sync + 'static>(
    request: Request<Bytes>,
    open: impl FnOnce(Request<JsonRequest<A>>) -> CallFuture<'a, BoxStream<T>> + Send + 'a,
) -> EncodedStream<'a> {
    Box::pin(async move {
        let (metadata, extensions, message) = request.into_parts();
        let response = open(Request::from_parts(metadata, extensions, JsonRequest::from_wire(message)?)).await?;
        Ok(response.map(|items| items.map(|item| Ok(JsonResponse::<A, T>::new(item?).to_wire()?.into())).boxed()))
    })
}

/// Wraps the implementation of a service's generated `Fake` trait.
#[derive(Debug)]
pub struct Fake<F>(pub F);

/// Implemented by a service's handle for each implementation of its `Fake` trait.
pub trait FakedBy<F>: Sized {
    fn server(fake: F) -> RustServer<Self>;
}

/// A running implementation of the Rust service whose handle is `H`. Cheap to clone.
///
/// A fake's `into_service` method returns this type. Pass it to the test kit's `Setup::fake`, or to `Handle::over` to
/// get a handle without starting a node.
#[derive(Debug)]
pub struct RustServer<H>(ErasedServer, PhantomData<H>);

#[derive(Clone)]
struct ErasedServer {
    definition: &'static ServiceDefinition,
    direct: Direct,
    methods: Arc<dyn EncodedMethods>,
    settings: ServerSettings,
}

outpost_core::debug_fields!(ErasedServer { settings });

impl<H: RustService> RustServer<H> {
    #[doc(hidden)]
    pub fn new<L: ?Sized + Dispatch>(service: Arc<L>) -> Self {
        let server = ErasedServer {
            definition: H::definition(),
            direct: Direct::new(Arc::clone(&service)),
            methods: Arc::new(Dispatcher(service)),
            settings: ServerSettings::default(),
        };
        Self(server, PhantomData)
    }
}

impl<H> Clone for RustServer<H> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<H: RustService> ServiceSet for RustServer<H> {
    fn names() -> Vec<&'static str> {
        vec![H::SERVICE]
    }

    fn definitions() -> Vec<&'static ServiceDefinition> {
        vec![H::definition()]
    }

    fn into_built(self) -> Vec<BuiltService> {
        vec![self.0.into_built()]
    }
}

impl ErasedServer {
    fn into_built(mut self) -> BuiltService {
        self.settings.accepted.enable(CompressionEncoding::Gzip);
        self.settings.accepted.enable(CompressionEncoding::Zstd);
        self.settings.max_request = LIMITS.try_with(|limits| limits.max_message_bytes).ok();
        let direct = self.direct.clone().with_encoded(Arc::clone(&self.methods) as _, self.settings);
        let service = self.definition.name.to_owned();
        BuiltService {
            service,
            local: Local::new(Some(direct), Box::new(TonicService(RustServer::<()>(self, PhantomData)))),
        }
    }

    fn serve(&self, request: http::Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, Infallible>> {
        let Some(method) = self.definition.method(request.uri().path()) else { return serve_unimplemented() };
        let methods = Arc::clone(&self.methods);
        if !method.is_stream {
            return serve_unary(methods, request, self.settings);
        }
        let mut grpc = Grpc::new(BytesCodec)
            .apply_compression_config(self.settings.accepted, self.settings.sent)
            .apply_max_message_size_config(self.settings.max_request, None);
        Box::pin(async move {
            let open = tower::service_fn(|request| methods.stream(method.path, request));
            Ok(grpc.server_streaming(open, request).await)
        })
    }
}

impl<H> tower::Service<http::Request<Body>> for RustServer<H> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        self.0.serve(request)
    }
}
