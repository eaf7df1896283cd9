//! An in-process channel for calling modules with any tonic client.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use outpost_core::util::Opaque;
use outpost_proto::id::{Epoch, ModuleName};
use tonic::{Status, body::Body};

use super::{
    incoming::{self, IncomingCall},
    slot::Slot,
    table::ServiceTable,
    upload::Upload,
};
use crate::{
    context::{
        chain,
        error::CallError,
        message::{Request, Response},
        requester::Requester,
    },
    observe::stats::{CallSource, Locality},
};

/// How long a call from an outbox waits for its module. Most moves complete within this time.
const OUTBOX_MAX_WAIT: Duration = Duration::from_millis(200);

/// An in-process transport for tonic clients.
///
/// Pass the channel to any generated client, as in `CartClient::new(channel)`. Each call is routed by its path to the
/// module that serves it, on whichever node that module is running. Local calls use neither a socket nor a separate
/// task, but their messages are still encoded. Use a [`Handle`](super::handle::Handle) to avoid the encoding as well.
///
/// The channel itself never fails. All errors are returned as responses with a gRPC status.
///
/// Cloning a `Channel` is cheap.
///
/// # Examples
///
/// ```
/// # use outpost_docs::v1::{Name, counter_client::CounterClient};
/// # async fn count(ctx: outpost::Context) -> Result<(), tonic::Status> {
/// // The calling module must be registered with `.depends_on("counter")`.
/// let mut counter = CounterClient::new(ctx.channel());
/// counter.add(Name { name: "ada".into() }).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Channel {
    table: Opaque<ServiceTable>,
    from: Option<Arc<DeclaredCalls>>,
    /// Whether the channel delivers calls from an outbox. These calls skip the dependency check, because they were
    /// checked when they were saved and the current version may declare different dependencies.
    is_outbox: bool,
    /// How long a call waits if its module is unavailable. If `None`, only the module's queue timeout applies.
    max_wait: Option<Duration>,
}

/// A module's name and its declared dependencies.
#[derive(Debug)]
pub struct DeclaredCalls {
    pub module: ModuleName,
    pub calls: BTreeSet<ModuleName>,
}

impl Channel {
    #[doc(hidden)]
    pub fn new(table: Arc<ServiceTable>) -> Self {
        Self { table: table.into(), from: None, is_outbox: false, max_wait: None }
    }

    /// Creates a channel that makes calls on behalf of a module.
    #[doc(hidden)]
    pub fn of_module(from: Arc<DeclaredCalls>, table: Arc<ServiceTable>) -> Self {
        Self { from: Some(from), ..Self::new(table) }
    }

    /// Converts this channel into one that delivers calls from an outbox.
    ///
    /// Outbox calls fail fast if the module is unavailable, because they can wait in the store instead. They do not
    /// require a declared dependency, but the authorization policy still applies.
    #[doc(hidden)]
    pub fn for_outbox(self) -> Self {
        Self { is_outbox: true, max_wait: Some(OUTBOX_MAX_WAIT), ..self }
    }

    /// Returns a channel that delivers stored calls as if they came from `module`.
    #[doc(hidden)]
    pub fn on_behalf_of(&self, module: ModuleName) -> Self {
        let from = Arc::new(DeclaredCalls { module, calls: BTreeSet::new() });
        Self { from: Some(from), ..self.clone() }.for_outbox()
    }

    /// Checks that `path` belongs to a known service and that the channel's owner is allowed to call it.
    #[doc(hidden)]
    pub fn check(&self, path: &str) -> Result<(), CallError> {
        self.may_call(self.table.find(path)?, path)
    }

    /// Returns the name of the module that provides the service in `path`.
    #[doc(hidden)]
    pub fn module_of(&self, path: &str) -> Option<&str> {
        Some(self.table.find(path).ok()?.module().module())
    }

    /// Returns `true` if the program is known not to have the given method.
    ///
    /// A service without descriptors is assumed to have every method.
    #[doc(hidden)]
    pub fn lacks_method(&self, path: &str) -> bool {
        let Ok(slot) = self.table.find(path) else { return true };
        let methods = &slot.service.deliveries;
        !methods.contains(path) && !methods.paths().is_empty()
    }

    /// Returns the first epoch since which the method's module has been in the cluster, or `None` if it is external.
    ///
    /// # Errors
    /// Returns an error if the program doesn't have the method's service.
    #[doc(hidden)]
    pub fn internal_since(&self, path: &str) -> Result<Option<Epoch>, CallError> {
        // Only an unsharded module can be external, so all shards have the same history.
        Ok(self.table.find(path)?.shard_of(0).shard().internal_since())
    }

    /// Sends a delivery attempt. If the method panics, the status includes the panic message.
    #[doc(hidden)]
    pub fn send(&self, request: Request, upload: Upload) -> BoxFuture<'static, Result<Response, Infallible>> {
        self.send_as(Requester::DELIVERY, request, upload)
    }

    /// Sends a request. The call is eligible for the local fast path only if `upload` contains the request message.
    fn send_as(
        &self,
        requester: Requester,
        request: Request,
        upload: Upload,
    ) -> BoxFuture<'static, Result<Response, Infallible>> {
        let path = request.uri().path();
        let source = self.from.as_ref().map_or(CallSource::Program, |from| CallSource::Module(from.module.clone()));
        let max_wait = self.max_wait;
        match self.permitted_slot(path, &source) {
            Ok(slot) => Box::pin(async move {
                if let Err(error) = chain::wait_until_durable().await {
                    return Ok(Status::from(error).into_http());
                }
                let mut call =
                    IncomingCall { source: Some(source), upload, max_wait, ..IncomingCall::new(slot, request) };
                call.arrival.requester = requester;
                Ok(incoming::serve_local(call).await)
            }),
            Err(status) => Box::pin(async move { Ok(status.into_http()) }),
        }
    }

    /// Looks up the slot for `path` and authorizes the call. Denied calls are recorded in the metrics.
    fn permitted_slot(&self, path: &str, source: &CallSource) -> Result<Arc<Slot>, Status> {
        let slot = self.table.find(path)?;
        if let Err(denied) = self.may_call(slot, path) {
            let status = Status::from(denied);
            slot.service.series(path, source.as_str()).at(Locality::Local).codes.count(status.code());
            return Err(status);
        }
        Ok(Arc::clone(slot))
    }

    /// Checks that the channel's owner is allowed to call the method.
    fn may_call(&self, slot: &Slot, path: &str) -> Result<(), CallError> {
        let Some(from) = &self.from else { return Ok(()) };
        if slot.is_built_in() {
            return Ok(());
        }
        let module = slot.module_info();
        if !self.is_outbox && from.module != *slot.module() && !from.calls.contains(slot.module()) {
            module.callers.undeclared(&from.module, &module.name, path)?;
        }
        Ok(module.callers.authorize_module(&from.module, &module.name, path)?)
    }
}

impl tower::Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        self.send_as(Requester::default(), request, Upload::Trusted)
    }
}
