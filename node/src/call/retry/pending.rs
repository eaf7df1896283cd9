//! Holds a request until some instance has taken it, and remembers it if it may have to be sent again.

use std::task::Context;

use http::{Extensions, HeaderMap};
use tonic::Status;

use super::replay::Replay;
use crate::{context::message::Request, host::admission::WaitingRequest};

/// A request on its way to other nodes.
#[derive(Debug)]
pub(crate) struct RememberedRequest {
    parts: http::request::Parts,
    body: Replay,
}

impl RememberedRequest {
    pub(crate) fn new(request: Request) -> Self {
        let (parts, body) = request.into_parts();
        Self { parts, body: Replay::new(body) }
    }

    /// Returns the request as the module would get it; `None` if part of it was sent and forgotten.
    pub(crate) fn request(&self) -> Option<Request> {
        let body = self.body.body()?;
        // Extensions say who calls, which matters if the module is here after all.
        Some(Request::from_parts(self.parts.clone(), body))
    }

    /// Reads ahead in the request's body: see [`Replay::read_ahead`].
    pub(crate) fn read_ahead(&self, cx: &mut Context<'_>) -> usize {
        self.body.read_ahead(cx)
    }
}

/// A request that is remembered only when it may have to be sent again.
pub(crate) struct PendingRequest {
    /// The whole request, before it is sent.
    next: Option<Request>,
    outgoing: Option<RememberedRequest>,
}

impl PendingRequest {
    pub(crate) fn new(request: Request) -> Self {
        Self { next: Some(request), outgoing: None }
    }

    /// Remembers what is sent from now on.
    pub(crate) fn remember(&mut self) -> &RememberedRequest {
        let next = &mut self.next;
        self.outgoing.get_or_insert_with(|| RememberedRequest::new(next.take().unwrap_or_default()))
    }

    /// Returns the whole request; `None` if part of it was sent and not remembered.
    pub(crate) fn take(&mut self) -> Option<Request> {
        self.next.take().or_else(|| self.outgoing.as_ref()?.request())
    }

    /// Takes back a request of which nothing was sent.
    pub(crate) fn put_back(&mut self, request: Request) {
        self.next = Some(request);
    }
}

impl WaitingRequest for PendingRequest {
    fn size(&mut self, cx: &mut Context<'_>) -> usize {
        self.remember().read_ahead(cx)
    }

    fn intercept(
        &mut self,
        layers: impl FnOnce(&mut HeaderMap, Extensions) -> Result<Extensions, Status>,
    ) -> Result<(), Status> {
        // A request that is gone can't be served either.
        let Some(mut request) = self.take() else { return Ok(()) };
        request.intercept(layers)?;
        self.put_back(request);
        Ok(())
    }
}
