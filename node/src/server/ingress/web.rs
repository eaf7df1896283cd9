//! Serves the requests that are for web modules.
//!
//! ```text
//! request ─▶ mount ─▶ one form ─▶ policy ─▶ intake ─▶ call, to wherever the module is ─┬─▶ response
//!                                                                                      └─▶ event stream, socket
//! ```

mod form;
mod frames;
pub(crate) mod sockets;
mod tunnel;

use std::{
    cmp::Reverse,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use http::{StatusCode, Uri};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use outpost_proto::id::ModuleName;
use tonic::{Status, body::Body};

use super::{
    calls::{Calls, Peer},
    intake::Format,
};
use crate::{
    call::{activity::Activity, retry::replay::MAX_REMEMBERED},
    context::{
        message::{PREFIX, Request, Response, code_in, put_prefix},
        web::{self, Exchange, Page, Remote, error::error, mount::Mount},
    },
};
use form::Upgrade;
use sockets::Sockets;

/// A web module, as the ingress finds it.
#[derive(Debug)]
pub(crate) struct Site {
    mount: Mount,
    /// The path of each [`Exchange`].
    methods: [Uri; 3],
}

impl Site {
    pub(crate) fn new(module: &ModuleName, mount: Mount) -> Self {
        let service = web::service(module.as_str());
        let path = |exchange: Exchange| exchange.path(&service).parse().expect("a module's name fits into a path");
        Self { mount, methods: Exchange::ALL.map(path) }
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
    sockets: Arc<Sockets>,
}

/// The connection that a request has come by.
pub(super) struct Visitor {
    pub(super) peer: Peer,
    pub(super) remote: Remote,
    pub(super) activity: Arc<Activity>,
}

impl WebIngress {
    pub(super) fn new(mut sites: Vec<Site>, calls: Calls, sockets: Arc<Sockets>) -> Self {
        sites.sort_by_key(|site| Reverse(site.mount.specificity()));
        let max_message = calls.intake.as_ref().map_or(usize::MAX, |intake| intake.max_message());
        Self { sites, upgrades: Calls { intake: None, ..calls.clone() }, calls, max_message, sockets }
    }

    /// Returns the number of the site that a request is for.
    pub(super) fn find(&self, request: &Request) -> Option<usize> {
        let path = Some(request.uri().path()).filter(|path| path.starts_with('/'))?;
        let authority = form::authority(request);
        self.sites.iter().position(|site| site.mount.takes(authority, path))
    }

    /// Answers a request. Dropping the future, or the body of the response, ends the call.
    pub(super) async fn serve(self: Arc<Self>, site: usize, request: Request, visitor: Visitor) -> Response {
        self.respond(&self.sites[site], request, visitor).await.unwrap_or_else(|it| error(it).map(Body::new))
    }

    async fn respond(&self, site: &Site, request: Request, visitor: Visitor) -> Result<Response, Status> {
        let (mut head, body) = request.into_parts();
        let remote = form::remote(visitor.remote, self.calls.told_address(&head.headers), &head.headers);
        let upgrade = Upgrade::take(&mut head, body.is_end_stream());
        form::normalize(&mut head, upgrade.is_some());
        // A request of this size can be sent again, if a host does not run it.
        let most = (MAX_REMEMBERED - PREFIX).min(self.max_message) as u64;
        let mut tunnel = None;
        let (exchange, body) = match upgrade {
            Some(upgrade) => {
                let (opening, inbound) = tunnel::prepare(upgrade, self.sockets.seat()?, visitor.activity);
                tunnel = Some(opening);
                (Exchange::Upgrade, framed(inbound, self.max_message))
            }
            None if body.size_hint().exact().is_some_and(|size| size <= most) => (Exchange::Request, body),
            None => (Exchange::Upload, framed(body, self.max_message)),
        };
        web::wrap_request(&mut head, site.methods[exchange as usize].clone(), remote);

        let mut request = Request::from_parts(head, body);
        let calls = if tunnel.is_some() { &self.upgrades } else { &self.calls };
        let has_envelopes = exchange != Exchange::Request;
        let format = Format { has_envelopes, encoding: None, translator: None, is_steady: true };
        let admitted = calls.admit(&mut request, |_| Ok(format))?;
        // They would not reach a module on another node.
        request.extensions_mut().clear();
        let (mut head, body) = calls.serve(admitted, request, None, visitor.peer).await.into_parts();

        let Some(Page { status, is_events, .. }) = Page::of(&head.headers) else {
            return Err(Status::from_header_map(&head.headers).unwrap_or_else(|| Status::internal("it is no page")));
        };
        head.status = status;
        web::unescape(&mut head.headers);
        if let Some(tunnel) = tunnel.filter(|_| status == StatusCode::SWITCHING_PROTOCOLS) {
            return Ok(tunnel.open(head, body, &self.sockets));
        }
        let turn =
            is_events.then(|| self.sockets.seat()).transpose()?.map(|seat| async move { seat.turn().await }.boxed());
        Ok(Response::from_parts(head, Body::new(PageBody { body, turn })))
    }
}

/// Makes a message of each part of a body, of `most` bytes at most. The trailers of a request are dropped.
fn framed(body: Body, most: usize) -> Body {
    let message = |part: &[u8]| {
        let mut message = BytesMut::with_capacity(PREFIX + part.len());
        put_prefix(part.len(), &mut message);
        message.extend_from_slice(part);
        Ok::<_, Status>(Frame::data(message.freeze()))
    };
    let messages = move |data: Bytes| stream::iter(data.chunks(most).map(message).collect::<Vec<_>>());
    Body::new(StreamBody::new(body.into_data_stream().map_ok(messages).try_flatten().fuse()))
}

/// The body of a web module's response, as its client gets it.
struct PageBody {
    body: Body,
    /// The moment at which an event stream ends, since the node stops. It holds the stream's seat.
    turn: Option<BoxFuture<'static, ()>>,
}

impl http_body::Body for PageBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.turn.as_mut().is_some_and(|turn| turn.poll_unpin(cx).is_ready()) {
            *self = Self { body: Body::empty(), turn: None };
        }
        let Some(mut frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else { return Poll::Ready(None) };
        Poll::Ready(match frame.trailers_mut() {
            // A node has cut the call off. A browser opens an event stream again, and must not take half a page for all.
            Some(cut) if code_in(cut).is_some() => {
                self.turn.is_none().then(|| Err(Status::aborted("the call was cut off")))
            }
            Some(trailers) => {
                web::unescape(trailers);
                Some(Ok(frame))
            }
            None => Some(Ok(frame)),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
