//! Serves HTTP requests for web modules.
//!
//! ```text
//!                                                    ┌─ no body, local module ─▶ router ─┬─▶ response
//! request ─▶ mount ─▶ normalize ─▶ origin ─▶ policy ─┤                                   │
//!                                                    └─ intake ─▶ call (local or remote) ┴─▶ event stream, socket
//! ```

mod normalize;
pub(crate) mod sockets;
mod tunnel;

use std::{
    cmp::Reverse,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use http::{Method, StatusCode, uri::PathAndQuery};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use outpost_call::{
    context::{
        idempotency::IDEMPOTENCY_KEY,
        message::{PREFIX, Request, Response, code_in, put_prefix},
    },
    link::STREAM_WINDOW,
    routing::{activity::ConnectionActivity, fast_path::page::WebCall, retry::replay::MAX_REPLAY_BYTES},
    web::{
        self, ConnectionInfo, WebMethod, WebResponseInfo, error_page::error, has_grpc_type, mount::Mount,
        parts::CoalescedBody,
    },
};
use outpost_proto::id::ModuleName;
use outpost_security::ConnectionLifetime;
use tonic::{Status, body::Body};

use super::{
    calls::{AdmittedPage, CallPeer, CallRouter},
    early_response::expects_continue,
    intake::{BodyFormat, Intake, Pace},
    origins::{self, AllowedOrigins, authority},
    token_expiry::TokenExpiry,
};
use normalize::Upgrade;
use sockets::{SocketPermit, SocketTracker};

/// A routing entry that maps a mount point to a web module.
#[derive(Debug)]
pub struct WebRoute {
    mount: Mount,
    /// The routes that accept requests from any origin.
    cross_origin_routes: Vec<Mount>,
    /// The gRPC method path for each [`WebMethod`].
    methods: [PathAndQuery; 3],
}

impl WebRoute {
    pub fn new(module: &ModuleName, mount: Mount, cross_origin_routes: Vec<Mount>) -> Self {
        let service = web::service(module.as_str());
        let methods = WebMethod::ALL
            .map(|web_method| web_method.path(&service).parse().expect("module names are valid in a URI path"));
        Self { mount, cross_origin_routes, methods }
    }
}

/// Routes HTTP requests to web modules.
pub(super) struct WebIngress {
    /// Routes, ordered from most to least specific.
    sites: Vec<WebRoute>,
    calls: CallRouter,
    /// A copy of `calls` without request limits. Upgraded connections are limited by socket permits instead, and only
    /// read as fast as the module consumes data.
    upgrades: CallRouter,
    /// A copy of `calls` for a router's own gRPC services, whose request streams may pause for any length of time.
    grpc_calls: CallRouter,
    max_message: usize,
    origins: Arc<AllowedOrigins>,
    sockets: Arc<SocketTracker>,
}

/// Information about the client connection on which a request arrived.
#[derive(Clone)]
pub(super) struct WebClient {
    pub(super) peer: CallPeer,
    pub(super) remote: ConnectionInfo,
    pub(super) activity: Arc<ConnectionActivity>,
    /// Validity period of the client's certificate, if it presented one.
    pub(super) lifetime: Option<Arc<ConnectionLifetime>>,
}

impl WebIngress {
    pub(super) fn new(
        mut sites: Vec<WebRoute>,
        calls: CallRouter,
        origins: Arc<AllowedOrigins>,
        sockets: Arc<SocketTracker>,
    ) -> Self {
        sites.sort_by_key(|site| Reverse(site.mount.specificity()));
        let max_message = calls.intake.as_ref().map_or(usize::MAX, |intake| intake.max_message());
        let upgrades = CallRouter { intake: None, ..calls.clone() };
        let grpc_calls = CallRouter { intake: calls.intake.as_ref().map(Intake::without_timeout), ..calls.clone() };
        Self { sites, calls, upgrades, grpc_calls, max_message, origins, sockets }
    }

    /// Returns the index of the route that matches the request.
    pub(super) fn find(&self, request: &Request) -> Option<usize> {
        let path = Some(request.uri().path()).filter(|path| path.starts_with('/') || *path == "*")?;
        let authority = authority(request);
        self.sites.iter().position(|site| site.mount.matches(authority, path))
    }

    /// Serves a request. Dropping the returned future or the response body cancels the call.
    pub(super) async fn serve(self: Arc<Self>, site: usize, request: Request, web_client: WebClient) -> Response {
        self.respond(&self.sites[site], request, web_client).await.unwrap_or_else(|it| error(it).map(Body::new))
    }

    async fn respond(&self, site: &WebRoute, request: Request, web_client: WebClient) -> Result<Response, Status> {
        let (mut head, body) = request.into_parts();
        normalize::check_host(&head.headers)?;
        let remote = normalize::remote(web_client.remote, self.calls.forwarded_address(&head.headers), &head.headers);
        let upgrade = Upgrade::take(&mut head, body.is_end_stream());
        normalize::normalize(&mut head, upgrade.is_some());
        let mut request = Request::from_parts(head, body);
        if !site.cross_origin_routes.iter().any(|route| route.matches("", request.uri().path()))
            && let Err(rejection) = self.origins.check_page(&request, upgrade.is_some())
        {
            let Some(preflight) = origins::preflight(&request) else { return Err(rejection) };
            let response = Box::pin(self.call(site, preflight, None, remote, web_client.clone())).await;
            if !response.is_ok_and(|response| origins::is_allowed_by(&request, response.headers())) {
                return Err(rejection);
            }
        }
        if upgrade.is_none()
            && let Some(response) = self.try_fast_path(site, &mut request, remote, &web_client.peer).await?
        {
            return Ok(response);
        }
        // Box the general path to keep the future small for fast-path requests.
        Box::pin(self.call(site, request, upgrade, remote, web_client)).await
    }

    /// Tries to serve a request on the fast path. Returns `None` and leaves the request intact if it is not eligible.
    async fn try_fast_path(
        &self,
        site: &WebRoute,
        request: &mut Request,
        remote: ConnectionInfo,
        peer: &CallPeer,
    ) -> Result<Option<Response>, Status> {
        if !request.body().is_end_stream() {
            return Ok(None);
        }
        let method = &site.methods[WebMethod::Request as usize];
        let Some(AdmittedPage { call, token_expiry }) = self.calls.admit_page(method, request, peer)? else {
            return Ok(None);
        };
        let verb = request.method().clone();
        // Expose only the extension that the router would also see if the request had been forwarded to another node.
        let of_connection = mem::take(request.extensions_mut());
        request.extensions_mut().insert(remote);
        let response = call.serve(request).await;
        *request.extensions_mut() = of_connection;
        response?.map(|response| self.page(response, &verb, remote, token_expiry)).transpose()
    }

    /// Serves a request by wrapping it in a gRPC call.
    async fn call(
        &self,
        site: &WebRoute,
        request: Request,
        upgrade: Option<Upgrade>,
        remote: ConnectionInfo,
        web_client: WebClient,
    ) -> Result<Response, Status> {
        let (mut head, body) = request.into_parts();
        let verb = head.method.clone();
        // Bodies up to this size are buffered, so the request can be retried if a host rejects it.
        let max = (MAX_REPLAY_BYTES - PREFIX).min(self.max_message) as u64;
        let is_here = self.calls.table.find(site.methods[0].path()).is_ok_and(|slot| WebCall::is_possible(slot));
        // Reading the body sends `100 Continue`, so leave that to the router. A request that another node may have to
        // retry still needs to be buffered.
        let is_deferred = expects_continue(&head.headers) && (is_here || !head.headers.contains_key(IDEMPOTENCY_KEY));
        let is_buffered = !is_deferred && body.size_hint().exact().is_some_and(|size| size <= max);
        let is_grpc = has_grpc_type(&head.headers);
        let mut calls = if is_grpc { &self.grpc_calls } else { &self.calls };
        let mut tunnel = None;
        let (web_method, body) = match upgrade {
            Some(upgrade) => {
                let (opening, inbound) = tunnel::prepare(
                    upgrade,
                    self.sockets.permit(remote.address)?,
                    web_client.activity,
                    web_client.lifetime,
                );
                tunnel = Some(opening);
                calls = &self.upgrades;
                (WebMethod::Upgrade, framed(inbound, self.max_message))
            }
            None if is_buffered => (WebMethod::Request, body),
            None => (WebMethod::Upload, framed(CoalescedBody::of(body), self.max_message)),
        };
        web::wrap_request(&mut head, site.methods[web_method as usize].clone().into(), remote);

        let mut request = Request::from_parts(head, body);
        let has_envelopes = web_method != WebMethod::Request;
        // An upload to another node can have a full flow control window in transit, which counts toward the memory
        // limit.
        let ahead = if is_here { 0 } else { STREAM_WINDOW as usize };
        let format = BodyFormat { has_envelopes, encoding: None, translator: None, pace: Pace::Steady { ahead } };
        let admitted = calls.admit(&mut request, |_| Ok(format))?;
        let token_expiry = admitted.token_expiry();
        if let Some(expiry) = token_expiry
            && (is_grpc || tunnel.is_some())
        {
            request = request.map(|body| expiry.limit_requests(body));
        }
        // Extensions can't be forwarded to another node, so clear them for local modules too.
        request.extensions_mut().clear();
        let (mut head, body) = calls.serve(admitted, request, None, web_client.peer).await.into_response().into_parts();

        let Some(WebResponseInfo { status, .. }) = WebResponseInfo::of(&head.headers) else {
            return Err(Status::from_header_map(&head.headers)
                .unwrap_or_else(|| Status::internal("web module did not return an HTTP response")));
        };
        head.status = status;
        web::unescape(&mut head.headers);
        // If the module declined the upgrade, release the permit now, because the response may need one for an event
        // stream.
        if status != StatusCode::SWITCHING_PROTOCOLS {
            tunnel = None;
        }
        if let Some(tunnel) = tunnel {
            return Ok(tunnel.open(head, until(token_expiry, body), &self.sockets));
        }
        let body = if is_grpc { until(token_expiry, body) } else { body };
        self.page(Response::from_parts(head, body), &verb, remote, token_expiry)
    }

    /// Wraps a module's response for the client, acquiring a socket permit if it is an event stream.
    fn page(
        &self,
        response: Response,
        verb: &Method,
        remote: ConnectionInfo,
        token_expiry: Option<TokenExpiry>,
    ) -> Result<Response, Status> {
        let (head, body) = response.into_parts();
        let mut body = PageBody { body, close_signal: None, _permit: None };
        if web::is_event_stream(&head) {
            let permit = self.sockets.permit(remote.address)?;
            body.body = until(token_expiry, body.body);
            if web::is_endless(&head, verb) {
                body.close_signal = Some(async move { permit.close_signal().await }.boxed());
            } else {
                body._permit = Some(permit);
            }
        }
        Ok(Response::from_parts(head, Body::new(body)))
    }
}

/// Limits a response stream to the lifetime of the client's token, if it has one.
fn until(token_expiry: Option<TokenExpiry>, body: Body) -> Body {
    match token_expiry {
        Some(expiry) => expiry.limit_responses(body),
        None => body,
    }
}

/// Wraps the chunks of `body` in gRPC messages of at most `max` bytes. Request trailers are dropped.
fn framed(body: Body, max: usize) -> Body {
    let messages = body.into_data_stream().map_ok(move |data| {
        let frames: Vec<Result<_, Status>> = data.chunks(max).map(|part| Ok(message_frame(part))).collect();
        stream::iter(frames)
    });
    Body::new(StreamBody::new(messages.try_flatten().fuse()))
}

/// Returns a data frame containing `part` as a single gRPC message.
fn message_frame(part: &[u8]) -> Frame<Bytes> {
    let mut message = BytesMut::with_capacity(PREFIX + part.len());
    put_prefix(part.len(), &mut message);
    message.extend_from_slice(part);
    Frame::data(message.freeze())
}

/// The response body of a web module.
///
/// If the call is aborted, the body ends with an error, which closes the connection or resets the stream. This matters
/// because clients treat a clean end as a complete response, and some never reconnect after one.
struct PageBody {
    body: Body,
    /// A future that holds the socket permit and completes when the stream should be closed for shutdown. Only used for
    /// event streams that never end.
    close_signal: Option<BoxFuture<'static, ()>>,
    /// Socket permit for a finite event stream. Shutdown waits for such streams to finish.
    _permit: Option<SocketPermit>,
}

impl PageBody {
    fn abort(&mut self) -> Status {
        self.close_signal = None;
        Status::aborted("response was aborted before it completed")
    }
}

impl http_body::Body for PageBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.close_signal.as_mut().is_some_and(|close_signal| close_signal.poll_unpin(cx).is_ready()) {
            return Poll::Ready(Some(Err(self.abort())));
        }
        let Some(mut frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else { return Poll::Ready(None) };
        if let Some(trailers) = frame.trailers_mut() {
            // A gRPC status in the trailers means that the call failed. It is not an HTTP trailer for the client.
            if code_in(trailers).is_some() {
                return Poll::Ready(Some(Err(self.abort())));
            }
            web::unescape(trailers);
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
