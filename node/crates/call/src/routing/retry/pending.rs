//! Holds a request until an instance accepts it, buffering it for replay when necessary.

use std::task::Context;

use http::{Extensions, HeaderMap};
use tonic::Status;

use super::replay::Replay;
use crate::{context::message::Request, host::admission::WaitingRequest};

/// A request that can be sent more than once.
#[derive(Debug)]
pub(crate) struct ReplayableRequest {
    parts: http::request::Parts,
    body: Replay,
}

impl ReplayableRequest {
    pub(crate) fn new(request: Request) -> Self {
        let (parts, body) = request.into_parts();
        Self { parts, body: Replay::new(body) }
    }

    /// Returns a fresh copy of the request, or `None` if part of the body was sent without being buffered.
    pub(crate) fn request(&self) -> Option<Request> {
        let body = self.body.body()?;
        // Keep the extensions. They identify the caller, which is needed if the module turns out to be local.
        Some(Request::from_parts(self.parts.clone(), body))
    }

    /// Buffers the available part of the request body. See [`Replay::read_ahead`].
    pub(crate) fn read_ahead(&self, cx: &mut Context<'_>) -> usize {
        self.body.read_ahead(cx)
    }
}

/// A request that is made replayable lazily, only once it might have to be sent again.
pub(crate) struct PendingRequest {
    /// Complete request, if it has not been sent yet.
    next: Option<Request>,
    outgoing: Option<ReplayableRequest>,
}

impl PendingRequest {
    pub(crate) fn new(request: Request) -> Self {
        Self { next: Some(request), outgoing: None }
    }

    /// Makes the request replayable, if it is not already.
    pub(crate) fn make_replayable(&mut self) -> &ReplayableRequest {
        let next = &mut self.next;
        self.outgoing.get_or_insert_with(|| ReplayableRequest::new(next.take().unwrap_or_default()))
    }

    /// Returns the complete request, or `None` if part of it was sent without being buffered.
    pub(crate) fn take(&mut self) -> Option<Request> {
        self.next.take().or_else(|| self.outgoing.as_ref()?.request())
    }

    /// Puts back a request that was taken but never sent.
    pub(crate) fn put_back(&mut self, request: Request) {
        self.next = Some(request);
    }
}

impl WaitingRequest for PendingRequest {
    fn size(&mut self, cx: &mut Context<'_>) -> usize {
        self.make_replayable().read_ahead(cx)
    }

    fn intercept(
        &mut self,
        layers: impl FnOnce(&mut HeaderMap, Extensions) -> Result<Extensions, Status>,
    ) -> Result<(), Status> {
        // If the request is gone, there is nothing to intercept. The call fails later, when the request is needed.
        let Some(mut request) = self.take() else { return Ok(()) };
        request.intercept(layers)?;
        self.put_back(request);
        Ok(())
    }
}
