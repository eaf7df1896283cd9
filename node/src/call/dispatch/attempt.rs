//! Sends a call to another node, once.

use std::{sync::Arc, task::Context};

use http::{HeaderValue, header};
use outpost_proto::id::ModuleName;

use crate::{
    call::retry::replay::Replay,
    context::{
        arrival::Arrival,
        message::{Request, Response},
    },
    link::{Link, SendError},
};

/// The next try of a call, at one host.
pub(crate) struct Attempt<'a> {
    pub(crate) module: &'a ModuleName,
    pub(crate) link: &'a Arc<Link>,
    /// The hops, epoch and call path that the host is sent with the call.
    pub(crate) way: Arrival,
    /// Whether both sides send one message only.
    pub(crate) unary: bool,
}

/// The result of an attempt.
pub(crate) enum Tried {
    Answered(Response),
    /// The module did not run. `again` is the request, if it can be sent again.
    NotRun {
        again: Option<Request>,
        why: String,
    },
    /// The module may have run.
    Broken(String),
}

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
        let mut request = http::Request::new(body);
        *request.method_mut() = self.parts.method.clone();
        *request.uri_mut() = self.parts.uri.clone();
        *request.version_mut() = self.parts.version;
        *request.headers_mut() = self.parts.headers.clone();
        // Extensions say who calls, which matters if the module is here after all.
        *request.extensions_mut() = self.parts.extensions.clone();
        Some(request)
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

impl Attempt<'_> {
    /// Sends the request. Looks only at the headers of the answer.
    pub(crate) async fn send(&self, request: Request) -> Tried {
        match self.link.send(self.module, prepared(request), self.way, self.unary).await {
            Ok(response) => Tried::Answered(response),
            Err(SendError::NotSent(request, why)) => Tried::NotRun { again: Some(*request), why },
            Err(SendError::NotRun(why)) => Tried::NotRun { again: None, why },
            Err(SendError::Broken(why)) => Tried::Broken(why),
        }
    }
}

/// Prepares a request to leave this process.
pub(crate) fn prepared(mut request: Request) -> Request {
    let headers = request.headers_mut();
    // These headers belong to a connection, not to a call, and HTTP/2 refuses them.
    for name in [header::CONNECTION, header::HOST, header::TRANSFER_ENCODING, header::UPGRADE] {
        headers.remove(name);
    }
    headers.insert(header::TE, HeaderValue::from_static("trailers"));
    request.extensions_mut().clear();
    request
}
