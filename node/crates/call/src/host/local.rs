//! A service hosted in this process, with its direct, encoded and gRPC entry points.

use std::{any::Any, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use outpost_core::{BoxError, debug_fields};
use tonic::body::Body;
use tower::ServiceExt as _;

use super::{
    bulkhead::{Bulkhead, executor::Executor, limiter::Limiter},
    encoded::{EncodedService, ServerSettings},
    gate::Gate,
};
use crate::context::message::{Request, Response};

/// A handle to a service hosted in this process. Cheap to clone.
#[derive(Clone)]
pub struct Local {
    /// The service implementation behind the server, used for direct calls. Only available if the server was generated
    /// by `outpost-build` and is not wrapped in an interceptor or layer, since bypassing those would change the call's
    /// behavior.
    direct: Option<Direct>,
    pub(super) wire: Arc<dyn GrpcService>,
    /// Gate of the instance that this service belongs to.
    pub gate: Arc<Gate>,
    pub(super) bulkhead: Option<Arc<Bulkhead>>,
}

debug_fields!(Local { direct });

impl Local {
    pub fn new(direct: Option<Direct>, wire: Box<dyn GrpcService>) -> Self {
        Self { direct, wire: wire.into(), gate: Arc::default(), bulkhead: None }
    }

    pub fn without_direct(self) -> Self {
        Self { direct: None, ..self }
    }

    /// Wraps the service in a bulkhead if its module has a concurrency limit or dedicated threads.
    pub fn within(self, limiter: Option<Arc<Limiter>>, executor: Option<Executor>) -> Self {
        if limiter.is_none() && executor.is_none() {
            return self;
        }
        Self { bulkhead: Some(Arc::new(Bulkhead { limiter, executor })), ..self }
    }

    /// Sets the gate, which is shared by all services of an instance.
    pub fn with_gate(self, gate: Arc<Gate>) -> Self {
        Self { gate, ..self }
    }

    /// Returns `true` if the module has a concurrency limit or dedicated threads.
    #[inline]
    pub(crate) fn has_budget(&self) -> bool {
        self.bulkhead.is_some()
    }

    /// Returns the module's concurrency limiter, if it has one.
    pub(super) fn limiter(&self) -> Option<&Arc<Limiter>> {
        self.bulkhead.as_ref()?.limiter.as_ref()
    }

    /// Returns `true` if both services share the same gate and limiter.
    pub(crate) fn shares_admission_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.gate, &other.gate) && self.limiter().map(Arc::as_ptr) == other.limiter().map(Arc::as_ptr)
    }

    /// Returns the service implementation if it can be called inline, which requires that the module has no budget.
    #[inline]
    pub fn direct<L: ?Sized + 'static>(&self) -> Option<&L> {
        if self.has_budget() {
            return None;
        }
        self.local_trait::<L>().map(|local| &**local)
    }

    /// Returns the service implementation for a call that goes through [`Local::admit`].
    #[inline]
    pub(crate) fn local_trait<L: ?Sized + 'static>(&self) -> Option<&Arc<L>> {
        self.direct.as_ref()?.local.downcast_ref()
    }

    /// Returns the entry point for encoded messages, if the service has one.
    ///
    /// Returns `None` if the request has to go through the tonic server, either because `size` exceeds the server's
    /// limit or because the response may need to be compressed.
    pub fn encoded(&self, size: usize, headers: &HeaderMap) -> Option<&Arc<dyn EncodedService>> {
        let EncodedMethods { service, max, compresses } = self.direct.as_ref()?.encoded.as_ref()?;
        let is_compressed = *compresses && headers.contains_key("grpc-accept-encoding");
        (size <= *max && !is_compressed).then_some(service)
    }
}

#[derive(Clone)]
struct EncodedMethods {
    service: Arc<dyn EncodedService>,
    /// Maximum message size that the server accepts.
    max: usize,
    /// Whether the server compresses responses for clients that support it.
    compresses: bool,
}

/// A type-erased `Arc` of a service's generated, object-safe trait.
#[derive(Clone)]
pub struct Direct {
    local: Arc<dyn Any + Send + Sync>,
    encoded: Option<EncodedMethods>,
}

impl Direct {
    /// Creates a `Direct` by erasing the type of `local`.
    #[must_use]
    pub fn new<L: ?Sized + Send + Sync + 'static>(local: Arc<L>) -> Self {
        Self { local: Arc::new(local), encoded: None }
    }

    /// Adds an entry point for encoded messages, which behaves like a tonic server with the given settings.
    #[must_use]
    pub fn with_encoded(self, service: Arc<dyn EncodedService>, settings: ServerSettings) -> Self {
        // Only tonic's server enforces the response size limit, so it cannot be bypassed if a limit is set.
        if settings.max_response.is_some() {
            return self;
        }
        let max = settings.max_request.unwrap_or(usize::MAX);
        Self { encoded: Some(EncodedMethods { service, max, compresses: !settings.sent.is_empty() }), ..self }
    }
}

debug_fields!(Direct {});

/// A type-erased gRPC server.
pub trait GrpcService: Send + Sync {
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>>;
}

/// Adapts any server that tonic's `Router` accepts to [`GrpcService`].
pub struct TonicService<S>(pub S);

impl<S, B> GrpcService for TonicService<S>
where
    S: tower::Service<Request, Response = http::Response<B>> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        let service = self.0.clone();
        Box::pin(async move {
            let response = service.oneshot(request).await.map_err(Into::into)?;
            Ok(response.map(Body::new))
        })
    }
}
