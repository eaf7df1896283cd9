//! A service of an instance in this process, and the forms in which calls reach it.

use std::{any::Any, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use tonic::body::Body;
use tower::ServiceExt as _;

use super::{
    bulkhead::{Bulkhead, executor::Executor, limiter::Limiter},
    dedupe::Dedupe,
    encoded::EncodedService,
    gate::Gate,
};
use crate::{
    BoxError,
    context::message::{Request, Response},
};

/// A service in this process. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Local {
    /// The trait behind the server, for direct calls. A server has one only if `outpost-build` generated its code and
    /// no interceptor or layer wraps it: to bypass those would change what a call means.
    direct: Option<Direct>,
    pub(super) wire: Arc<dyn GrpcService>,
    /// The gate of the instance that the service belongs to.
    pub(crate) gate: Arc<Gate>,
    /// The answers that the instance keeps, for methods that ask for it. The node's own services have none.
    pub(super) kept: Option<Arc<Dedupe>>,
    pub(super) bulkhead: Option<Arc<Bulkhead>>,
}

debug_fields!(Local { direct });

impl Local {
    pub(crate) fn new(direct: Option<Direct>, wire: Box<dyn GrpcService>) -> Self {
        Self { direct, wire: wire.into(), gate: Arc::default(), kept: None, bulkhead: None }
    }

    pub(crate) fn without_direct(self) -> Self {
        Self { direct: None, ..self }
    }

    /// Puts the service behind a bulkhead, if its module has a limiter or threads.
    pub(crate) fn within(self, limiter: Option<Arc<Limiter>>, executor: Option<Executor>) -> Self {
        if limiter.is_none() && executor.is_none() {
            return self;
        }
        Self { bulkhead: Some(Arc::new(Bulkhead { limiter, executor })), ..self }
    }

    /// Puts the service behind the gate that all services of its instance share.
    pub(crate) fn behind(self, gate: Arc<Gate>) -> Self {
        Self { gate, ..self }
    }

    /// Makes the service keep answers in the table that all services of its instance share.
    pub(crate) fn keeping(self, kept: Arc<Dedupe>) -> Self {
        Self { kept: Some(kept), ..self }
    }

    /// Returns the service without its table of answers, for a run that the table itself started.
    pub(crate) fn not_keeping(&self) -> Self {
        Self { kept: None, ..self.clone() }
    }

    /// Returns whether the module has a limiter or threads of its own.
    #[inline]
    pub(crate) fn has_budget(&self) -> bool {
        self.bulkhead.is_some()
    }

    /// Returns the limiter of the module's budget, if it has one.
    pub(super) fn limiter(&self) -> Option<&Arc<Limiter>> {
        self.bulkhead.as_ref()?.limiter.as_ref()
    }

    /// Returns whether calls of both services pass the same limiter and the same gate.
    pub(crate) fn has_admission_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.gate, &other.gate) && self.limiter().map(Arc::as_ptr) == other.limiter().map(Arc::as_ptr)
    }

    /// Returns the service's trait, if a call needs nothing but the gate to reach it.
    #[inline]
    pub(crate) fn direct<L: ?Sized + 'static>(&self) -> Option<&L> {
        if self.has_budget() {
            return None;
        }
        self.local_trait::<L>().map(|local| &**local)
    }

    /// Returns the service's trait, for a call that [`Local::admit`] will admit.
    #[inline]
    pub(crate) fn local_trait<L: ?Sized + 'static>(&self) -> Option<&Arc<L>> {
        self.direct.as_ref()?.local.downcast_ref()
    }

    /// Returns the service's methods on encoded messages, if they are known. Returns `None` for a request that needs the
    /// tonic server: only that refuses a message for its `size`, and compresses an answer.
    pub(crate) fn encoded(&self, size: usize, headers: &HeaderMap) -> Option<&Arc<dyn EncodedService>> {
        let EncodedMethods { service, max, compresses } = self.direct.as_ref()?.encoded.as_ref()?;
        let is_compressed = *compresses && headers.contains_key("grpc-accept-encoding");
        (size <= *max && !is_compressed).then_some(service)
    }
}

#[derive(Clone)]
struct EncodedMethods {
    service: Arc<dyn EncodedService>,
    /// The size of the largest message that the server takes.
    max: usize,
    /// Whether the server compresses answers for the clients that accept that.
    compresses: bool,
}

/// An `Arc` of a service's generated, object-safe trait.
#[derive(Clone)]
pub struct Direct {
    local: Arc<dyn Any + Send + Sync>,
    encoded: Option<EncodedMethods>,
}

impl Direct {
    /// Erases the type of the trait.
    #[must_use]
    pub fn new<L: ?Sized + Send + Sync + 'static>(local: Arc<L>) -> Self {
        Self { local: Arc::new(local), encoded: None }
    }

    /// Adds the service's methods on encoded messages. Their server takes messages of at most `max` bytes, and may compress.
    #[must_use]
    pub fn carrying(self, service: Arc<dyn EncodedService>, max: Option<usize>, compresses: bool) -> Self {
        Self { encoded: Some(EncodedMethods { service, max: max.unwrap_or(usize::MAX), compresses }), ..self }
    }
}

debug_fields!(Direct {});

/// A gRPC server with its type erased.
pub(crate) trait GrpcService: Send + Sync {
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>>;
}

/// Any server that a stock tonic `Router` would take.
pub(crate) struct Tonic<S>(pub(crate) S);

impl<S, B> GrpcService for Tonic<S>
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
