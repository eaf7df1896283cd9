//! Serves the requests that are for web modules.
//!
//! ```text
//!                                                   ┌─ no body, and its module is here ─▶ router ─┬─▶ response
//! request ─▶ mount ─▶ one form ─▶ origin ─▶ policy ─┤                                             │
//!                                                   └─ intake ─▶ call, to wherever the module is ─┴─▶ event stream, socket
//! ```

mod form;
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
use outpost_proto::id::ModuleName;
use tonic::{Status, body::Body};

use super::{
    calls::{Calls, Peer},
    intake::{Format, Pace},
    origins::{Origins, authority},
};
use crate::{
    call::{activity::Activity, fast_path::page::PageCall, retry::replay::MAX_REMEMBERED},
    context::{
        message::{PREFIX, Request, Response, code_in, put_prefix},
        web::{self, ConnectionInfo, Exchange, Page, error_page::error, mount::Mount, parts::JoinedParts},
    },
    link::STREAM_WINDOW,
    security::ConnectionLifetime,
};
use form::Upgrade;
use sockets::{Seat, Sockets};

/// A web module, as the ingress finds it.
#[derive(Debug)]
pub(crate) struct Site {
    mount: Mount,
    /// The path of each [`Exchange`].
    methods: [PathAndQuery; 3],
}

impl Site {
    pub(crate) fn new(module: &ModuleName, mount: Mount) -> Self {
        let service = web::service(module.as_str());
        let methods =
            Exchange::ALL.map(|exchange| exchange.path(&service).parse().expect("a module's name fits into a path"));
        Self { mount, methods }
    }
}

/// The door for the requests of web modules.
pub(super) struct WebIngress {
    /// The most specific one comes first.
    sites: Vec<Site>,
    calls: Calls,
    /// The same without the intake: a socket has a seat instead, and reads only what its module takes.
    upgrades: Calls,
    max_message: usize,
    origins: Arc<Origins>,
    sockets: Arc<Sockets>,
}

/// The connection that a request has come by.
#[derive(Clone)]
pub(super) struct Visitor {
    pub(super) peer: Peer,
    pub(super) remote: ConnectionInfo,
    pub(super) activity: Arc<Activity>,
    /// The life of the client's certificate, if it has shown one.
    pub(super) lifetime: Option<Arc<ConnectionLifetime>>,
}

impl WebIngress {
    pub(super) fn new(mut sites: Vec<Site>, calls: Calls, origins: Arc<Origins>, sockets: Arc<Sockets>) -> Self {
        sites.sort_by_key(|site| Reverse(site.mount.specificity()));
        let max_message = calls.intake.as_ref().map_or(usize::MAX, |intake| intake.max_message());
        Self { sites, upgrades: Calls { intake: None, ..calls.clone() }, calls, max_message, origins, sockets }
    }

    /// Returns the number of the site that a request is for.
    pub(super) fn find(&self, request: &Request) -> Option<usize> {
        let path = Some(request.uri().path()).filter(|path| path.starts_with('/'))?;
        let authority = authority(request);
        self.sites.iter().position(|site| site.mount.takes(authority, path))
    }

    /// Answers a request. Dropping the future, or the body of the response, ends the call.
    pub(super) async fn serve(self: Arc<Self>, site: usize, request: Request, visitor: Visitor) -> Response {
        self.respond(&self.sites[site], request, visitor).await.unwrap_or_else(|it| error(it).map(Body::new))
    }

    async fn respond(&self, site: &Site, request: Request, visitor: Visitor) -> Result<Response, Status> {
        let (mut head, body) = request.into_parts();
        form::check_host(&head.headers)?;
        let remote = form::remote(visitor.remote, self.calls.told_address(&head.headers), &head.headers);
        let upgrade = Upgrade::take(&mut head, body.is_end_stream());
        form::normalize(&mut head, upgrade.is_some());
        let verb = head.method.clone();
        let mut request = Request::from_parts(head, body);
        if !site.mount.allows_cross_origin {
            self.origins.check_page(&request, upgrade.is_some())?;
        }
        if upgrade.is_none()
            && let Some(response) = self.show(site, &mut request, remote, &visitor.peer).await?
        {
            return self.page(response, &verb, remote);
        }
        // The call is boxed, so that other requests do not carry its size.
        Box::pin(self.call(site, request, upgrade, remote, visitor)).await
    }

    /// Has a request answered on the fast path. Returns `None`, and leaves the request, if it can't take that.
    async fn show(
        &self,
        site: &Site,
        request: &mut Request,
        remote: ConnectionInfo,
        peer: &Peer,
    ) -> Result<Option<Response>, Status> {
        if !request.body().is_end_stream() {
            return Ok(None);
        }
        let method = &site.methods[Exchange::Request as usize];
        let Some(call) = self.calls.admit_page(method, request, peer)? else { return Ok(None) };
        // The router gets only the extension that it would get on another node.
        let of_connection = mem::take(request.extensions_mut());
        request.extensions_mut().insert(remote);
        let response = call.serve(request).await;
        *request.extensions_mut() = of_connection;
        response
    }

    /// Has a request answered as a call.
    async fn call(
        &self,
        site: &Site,
        request: Request,
        upgrade: Option<Upgrade>,
        remote: ConnectionInfo,
        visitor: Visitor,
    ) -> Result<Response, Status> {
        let (mut head, body) = request.into_parts();
        let verb = head.method.clone();
        // A request of this size can be sent again, if a host does not run it.
        let max = (MAX_REMEMBERED - PREFIX).min(self.max_message) as u64;
        let mut tunnel = None;
        let (exchange, body) = match upgrade {
            Some(upgrade) => {
                let (opening, inbound) =
                    tunnel::prepare(upgrade, self.sockets.seat(remote.address)?, visitor.activity, visitor.lifetime);
                tunnel = Some(opening);
                (Exchange::Upgrade, framed(inbound, self.max_message))
            }
            None if body.size_hint().exact().is_some_and(|size| size <= max) => (Exchange::Request, body),
            None => (Exchange::Upload, framed(JoinedParts::of(body), self.max_message)),
        };
        web::wrap_request(&mut head, site.methods[exchange as usize].clone().into(), remote);

        let mut request = Request::from_parts(head, body);
        let calls = if tunnel.is_some() { &self.upgrades } else { &self.calls };
        let has_envelopes = exchange != Exchange::Request;
        let is_here = calls.table.find(request.uri().path()).is_ok_and(|slot| PageCall::is_possible(slot));
        let ahead = if is_here { 0 } else { STREAM_WINDOW as usize };
        let format = Format { has_envelopes, encoding: None, translator: None, pace: Pace::Steady { ahead } };
        let admitted = calls.admit(&mut request, |_| Ok(format))?;
        // They would not reach a module on another node.
        request.extensions_mut().clear();
        let (mut head, body) = calls.serve(admitted, request, None, visitor.peer).await.into_response().into_parts();

        let Some(Page { status, .. }) = Page::of(&head.headers) else {
            return Err(Status::from_header_map(&head.headers).unwrap_or_else(|| Status::internal("it is no page")));
        };
        head.status = status;
        web::unescape(&mut head.headers);
        // A socket that the module has not accepted gives back its seat here, since the response may need one.
        if status != StatusCode::SWITCHING_PROTOCOLS {
            tunnel = None;
        }
        if let Some(tunnel) = tunnel {
            return Ok(tunnel.open(head, body, &self.sockets));
        }
        self.page(Response::from_parts(head, body), &verb, remote)
    }

    /// Returns a response as its client gets it.
    fn page(&self, response: Response, verb: &Method, remote: ConnectionInfo) -> Result<Response, Status> {
        let (head, body) = response.into_parts();
        let mut body = PageBody { body, turn: None, _seat: None };
        if web::is_events(&head) {
            let seat = self.sockets.seat(remote.address)?;
            if web::is_endless(&head, verb) {
                body.turn = Some(async move { seat.turn().await }.boxed());
            } else {
                body._seat = Some(seat);
            }
        }
        Ok(Response::from_parts(head, Body::new(body)))
    }
}

/// Makes a message of each part of a body, of `max` bytes at most. The trailers of a request are dropped.
fn framed(body: Body, max: usize) -> Body {
    let messages = body.into_data_stream().map_ok(move |data| {
        let frames: Vec<Result<_, Status>> = data.chunks(max).map(|part| Ok(message_frame(part))).collect();
        stream::iter(frames)
    });
    Body::new(StreamBody::new(messages.try_flatten().fuse()))
}

/// Returns a frame with one gRPC message.
fn message_frame(part: &[u8]) -> Frame<Bytes> {
    let mut message = BytesMut::with_capacity(PREFIX + part.len());
    put_prefix(part.len(), &mut message);
    message.extend_from_slice(part);
    Frame::data(message.freeze())
}

/// The body of a web module's response, as its client gets it.
///
/// A body that is cut off ends with an error, which breaks the connection or resets the stream. Clients take a clean end
/// for a complete response, and some never reconnect after one.
struct PageBody {
    body: Body,
    /// Completes when a stopping node cuts off this endless event stream. It holds the stream's seat.
    turn: Option<BoxFuture<'static, ()>>,
    /// The seat of an event stream that a stopping node waits for.
    _seat: Option<Seat>,
}

impl PageBody {
    fn cut_off(&mut self) -> Status {
        self.turn = None;
        Status::aborted("the response was cut off")
    }
}

impl http_body::Body for PageBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.turn.as_mut().is_some_and(|turn| turn.poll_unpin(cx).is_ready()) {
            return Poll::Ready(Some(Err(self.cut_off())));
        }
        let Some(mut frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else { return Poll::Ready(None) };
        if let Some(trailers) = frame.trailers_mut() {
            if code_in(trailers).is_some() {
                return Poll::Ready(Some(Err(self.cut_off())));
            }
            web::unescape(trailers);
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
