//! The in-process channel, through which any tonic client can call modules.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use outpost_proto::id::ModuleName;
use tonic::{Status, body::Body};

use super::{
    incoming::{self, IncomingCall},
    slot::Slot,
    table::Table,
    upload::Upload,
};
use crate::{
    context::{
        error::CallError,
        message::{Request, Response},
    },
    observe::stats::{Locality, Source},
};

/// A transport for any tonic client: `CartClient::new(channel)`. Cheap to clone.
///
/// The channel sends each call to the module that serves its path, wherever that module is. A call within the process
/// needs no socket and no task, but its messages are encoded. A [`Handle`](crate::Handle) avoids the encoding too.
///
/// The channel returns a response in any case: an error becomes a gRPC status.
///
/// ```
/// # use outpost_docs::v1::{Name, counter_client::CounterClient};
/// # async fn count(ctx: outpost::Context) -> Result<(), tonic::Status> {
/// // The module's registration says `.depends_on("counter")`.
/// let mut counter = CounterClient::new(ctx.channel());
/// counter.add(Name { name: "ada".into() }).await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Channel {
    table: Arc<Table>,
    from: Option<Arc<DeclaredCalls>>,
    /// Whether it makes saved calls. The program that saved one has checked its dependencies, and this one may have others.
    is_for_saved_calls: bool,
}

/// A module, and the dependencies that it declares.
#[derive(Debug)]
pub(crate) struct DeclaredCalls {
    pub(crate) module: ModuleName,
    pub(crate) calls: BTreeSet<ModuleName>,
}

impl Channel {
    pub(crate) fn new(table: Arc<Table>) -> Self {
        Self { table, from: None, is_for_saved_calls: false }
    }

    /// Returns the channel of a module.
    pub(crate) fn of_module(from: Arc<DeclaredCalls>, table: Arc<Table>) -> Self {
        Self { from: Some(from), ..Self::new(table) }
    }

    /// Returns the channel of an outbox. Its calls can wait in the store, and need no declared dependency. The operator's
    /// policy still applies to them.
    pub(crate) fn for_saved_calls(self) -> Self {
        Self { is_for_saved_calls: true, ..self }
    }

    /// Checks whether the program has a method, and the channel's owner may call it.
    pub(crate) fn check(&self, path: &str) -> Result<(), CallError> {
        self.may_call(self.table.find(path)?, path)
    }

    /// Returns whether the program is known to lack a method. A service without descriptors may have any.
    pub(crate) fn lacks(&self, path: &str) -> bool {
        let Ok(slot) = self.table.find(path) else { return true };
        let methods = &slot.service.deliveries;
        !methods.knows(path) && !methods.paths().is_empty()
    }

    /// Makes a call. It can take the fast path only if `upload` has its message.
    pub(crate) fn send(&self, request: Request, upload: Upload) -> BoxFuture<'static, Result<Response, Infallible>> {
        let path = request.uri().path();
        let source = self.from.as_ref().map_or(Source::Program, |from| Source::Module(from.module.clone()));
        let fails_fast = self.is_for_saved_calls;
        match self.permitted_slot(path, &source) {
            Ok(slot) => Box::pin(async move {
                let call =
                    IncomingCall { source: Some(source), upload, fails_fast, ..IncomingCall::new(slot, request) };
                Ok(incoming::serve_local(call).await)
            }),
            Err(status) => Box::pin(async move { Ok(status.into_http()) }),
        }
    }

    /// Returns the slot of a method that the channel's owner may call. Counts a call that is denied.
    fn permitted_slot(&self, path: &str, source: &Source) -> Result<Arc<Slot>, Status> {
        let slot = self.table.find(path)?;
        if let Err(denied) = self.may_call(slot, path) {
            let status = Status::from(denied);
            slot.service.series(path, source.as_str()).at(Locality::Local).codes.count(status.code());
            return Err(status);
        }
        Ok(Arc::clone(slot))
    }

    /// Checks whether the channel's owner may call a method.
    fn may_call(&self, slot: &Slot, path: &str) -> Result<(), CallError> {
        let Some(from) = &self.from else { return Ok(()) };
        if slot.is_built_in() {
            return Ok(());
        }
        let module = slot.facts();
        if !self.is_for_saved_calls && from.module != *slot.module() && !from.calls.contains(slot.module()) {
            module.callers.undeclared(&from.module, &module.name, path)?;
        }
        Ok(module.callers.admits_module(&from.module, &module.name, path)?)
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
        self.send(request, Upload::Trusted)
    }
}
