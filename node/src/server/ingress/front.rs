//! Turns HTTP requests into calls.

use std::{collections::BTreeMap, convert::Infallible, future::ready, sync::Arc};

use futures_util::future::{BoxFuture, FutureExt as _, TryFutureExt as _};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use outpost_proto::cluster::v1::{MuxCall, consensus_server, placement_server, supervision_server};
use tokio::sync::watch;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};
use tonic::{Status, body::Body};
use tonic_web::GrpcWebLayer;
use tower::{Layer as _, ServiceExt as _};
use tower_http::cors::{CorsLayer, ExposeHeaders};

use super::{
    calls::{Callers, Calls, Peer},
    early_response::{self, Progress},
    intake::Intake,
    json::{self, JsonIngress},
    mux_server::{self, LargeResponses},
    origins::Origins,
    unread_response::CountedBody,
    web::{Site, Visitor, WebIngress, sockets::Sockets},
};
use crate::{
    call::{
        activity::Activity,
        ending::Signal,
        fast_path::serving::MuxExecution,
        memory::{MemoryLimit, Reservation},
        table::Table,
    },
    config::IngressSettings,
    context::error::CallError,
    executor::{InlineTracker, Standby, StreamExecutor, StreamPlace},
    link::{CARRY, cluster_check, received_body::ReceivedBody},
    security::{CallPolicy, RemoteEnd},
    server::plain_http::PlainResponse,
};

/// The services that the control threads serve. They run no code of a module, and have connections of their own.
const CONTROL: [&str; 3] =
    [consensus_server::SERVICE_NAME, placement_server::SERVICE_NAME, supervision_server::SERVICE_NAME];

/// The services of a listener, and the rules for their callers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Front {
    calls: Calls,
    /// The rules for pages, if they may call by gRPC-Web.
    web: Option<CorsLayer>,
    json: Option<Arc<JsonService>>,
    sites: Option<Arc<WebIngress>>,
    origins: Arc<Origins>,
    /// The memory for answers that clients have yet to read.
    pub(super) responses: Arc<MemoryLimit>,
    pub(super) standby: Arc<Standby>,
}

/// The service for all requests that are neither gRPC nor gRPC-Web.
struct JsonService {
    transcoder: JsonIngress,
    calls: Calls,
    cors: CorsLayer,
}

impl JsonService {
    async fn serve(self: Arc<Self>, request: Request<Body>, peer: Peer) -> Result<Response<Body>, Infallible> {
        Ok(self.transcoder.serve(&self.calls, request, peer).await)
    }

    /// Serves a page. The page may read each header, since a unary call has its trailers there.
    async fn serve_page(self: Arc<Self>, request: Request<Body>, peer: Peer) -> Result<Response<Body>, Infallible> {
        let cors = self.cors.clone().expose_headers(ExposeHeaders::any());
        cors.layer(tower::service_fn(move |request| Arc::clone(&self).serve(request, peer.clone()).boxed()))
            .oneshot(request)
            .await
    }
}

debug_fields!(Front {});

impl Front {
    /// `settings` has the limit for headers, and the origins that may call by gRPC-Web. `in_flight` counts the calls.
    pub(crate) fn new(
        table: Arc<Table>,
        settings: &IngressSettings,
        policy: CallPolicy,
        in_flight: TaskTracker,
    ) -> Self {
        let max_headers = settings.max_header_list_size.in_memory();
        let address_header = settings.client_address_header.as_deref().and_then(|name| name.parse().ok());
        let calls = Calls { policy, max_headers, in_flight, address_header, ..Calls::of(table, Callers::Clients) };
        let origins = Arc::new(Origins::new(&settings.allowed_origins));
        let web = settings.grpc_web.then(|| origins.cors());
        let responses = MemoryLimit::new(settings.max_response_bytes.in_memory());
        Self { calls, web, json: None, sites: None, origins, responses, standby: Arc::default() }
    }

    /// Receives requests within these bounds.
    pub(crate) fn with_intake(self, intake: Intake) -> Self {
        Self { calls: Calls { intake: Some(intake), ..self.calls }, ..self }
    }

    /// Leaves connections with this standby while their tasks run calls.
    pub(crate) fn with_standby(self, standby: Arc<Standby>) -> Self {
        Self { standby, ..self }
    }

    /// Serves the Connect protocol and HTTP rules too, if the settings allow it. Each service comes with its descriptors.
    pub(crate) fn with_json(self, descriptors: BTreeMap<String, &'static [u8]>, settings: &IngressSettings) -> Self {
        let transcoder = JsonIngress::new(descriptors, settings);
        let json = JsonService { transcoder, calls: self.calls.clone(), cors: self.origins.cors() };
        Self { json: settings.json.then(|| Arc::new(json)), ..self }
    }

    /// Serves web modules too. Only `table` has their services, so no client can call those by gRPC.
    pub(crate) fn with_sites(self, sites: Vec<Site>, table: Arc<Table>, sockets: Arc<Sockets>) -> Self {
        let calls = Calls { table, ..self.calls.clone() };
        let origins = Arc::clone(&self.origins);
        Self { sites: (!sites.is_empty()).then(|| Arc::new(WebIngress::new(sites, calls, origins, sockets))), ..self }
    }

    pub(super) fn has_sites(&self) -> bool {
        self.sites.is_some()
    }

    /// Returns whether a path belongs to a service or to an HTTP rule. These come before web modules.
    pub(crate) fn is_api(&self, path: &str) -> bool {
        let service = path.split('/').nth(1).unwrap_or_default();
        self.calls.table.has(service) || self.json.as_ref().is_some_and(|json| json.transcoder.has_rule(path))
    }

    /// Makes a front for other nodes. It trusts what they report about a call.
    pub(crate) fn for_nodes(table: Arc<Table>) -> Self {
        let calls = Calls::of(table, Callers::Nodes);
        Self {
            calls,
            web: None,
            json: None,
            sites: None,
            origins: Arc::default(),
            responses: MemoryLimit::new(usize::MAX),
            standby: Arc::default(),
        }
    }

    /// Restricts the front to calls that are meant for this node's cluster.
    pub(crate) fn of_cluster(self, cluster: watch::Receiver<String>) -> Self {
        Self { calls: Calls { cluster: Some(cluster), ..self.calls }, ..self }
    }

    /// Whether a request is meant for another cluster.
    fn is_for_others(&self, request: &Request<Incoming>) -> bool {
        let cluster = self.calls.cluster.as_ref();
        cluster.is_some_and(|cluster| cluster_check::for_others(request.uri().authority(), &cluster.borrow()))
    }

    /// Serves the shared stream too. Calls in that stream reach the services that the front has so far.
    pub(crate) fn with_shared_stream(self) -> Self {
        let table = Arc::new(Table::new(self.calls.table.slots().cloned().chain([mux_server::slot(self.clone())])));
        Self { calls: Calls { table, ..self.calls }, ..self }
    }

    /// Admits no more calls of modules. Callers learn that their call did not run.
    pub(crate) fn refuse(&self) {
        self.calls.refusing.give();
    }

    /// Whether the front admits no more calls.
    pub(crate) fn refuses(&self) -> bool {
        self.calls.refusing.is_given()
    }

    /// Waits until the front admits no more calls.
    pub(crate) async fn refusing(&self) {
        self.calls.refusing.given().await;
    }

    /// Serves a call that another node has sent in the shared stream.
    pub(crate) async fn respond(&self, request: Request<Body>) -> Response<Body> {
        // Services between nodes need the identity of the peer, which a call in the shared stream does not carry.
        if request.uri().path().starts_with("/outpost.cluster.") {
            return Status::unimplemented("this service is not called by way of a link").into_http();
        }
        let Ok(response) = self.calls.call(request, None, Peer::default()).await;
        response
    }

    /// Takes a call that another node has sent in the shared stream, or returns it: see [`MuxExecution::of`].
    pub(crate) fn enter(&self, call: MuxCall) -> Result<(MuxExecution, CarriedCall), MuxCall> {
        let path = str::from_utf8(&call.path).unwrap_or_default();
        let slot = self.calls.table.find(path).ok().filter(|slot| !slot.is_built_in() && !self.refuses());
        let Some(slot) = slot else { return Err(call) };
        let reservation = match &self.calls.intake {
            Some(intake) => match intake.reserve(&call.body) {
                None => return Err(call),
                reserved => reserved,
            },
            None => None,
        };
        let method = slot.service.deliveries.of(path);
        let entered = MuxExecution::of(slot, method, call)?;
        Ok((entered, CarriedCall { _in_flight: self.calls.in_flight.token(), _reservation: reservation }))
    }

    /// Returns the record of a unary method of a module.
    pub(crate) fn inline_tracker(&self, path: &[u8]) -> Option<&Arc<InlineTracker>> {
        let path = str::from_utf8(path).ok()?;
        self.calls.table.find(path).ok()?.service.inline_tracker(path)
    }

    /// Returns the answers that other nodes may fetch.
    pub(crate) fn parcels(&self) -> &LargeResponses {
        &self.calls.parcels
    }

    /// Returns whether this is the listener for clients, and not one for nodes or operators.
    pub(super) fn has_clients(&self) -> bool {
        self.calls.callers == Callers::Clients && self.calls.intake.is_some()
    }

    pub(crate) fn callers(&self) -> Callers {
        self.calls.callers
    }

    /// Returns the calls in flight, except those of the node's own services: a client may watch the node's health for
    /// as long as the node runs.
    pub(crate) fn calls(&self) -> &TaskTracker {
        &self.calls.in_flight
    }
}

/// A call of the shared stream, which is in flight and has its memory until this value is dropped.
#[derive(Debug)]
pub(crate) struct CarriedCall {
    _in_flight: TaskTrackerToken,
    _reservation: Option<Reservation>,
}

/// A signal that a connection is to get no more calls.
pub(crate) type Ending = Arc<Signal>;

/// The service of one connection.
#[derive(Clone)]
pub(super) struct ConnectionService<I> {
    pub(super) front: Front,
    /// tonic's connect info, which `Request::remote_addr` reads.
    pub(super) info: I,
    /// The identity of the peer, if it is known.
    pub(super) accepted: Option<RemoteEnd>,
    /// Tells calls of other nodes that the connection ends.
    pub(super) ending: Ending,
    pub(super) visitor: Visitor,
    pub(super) streams: StreamExecutor,
}

impl<I: Clone + Send + Sync + 'static> hyper::service::Service<Request<Incoming>> for ConnectionService<I> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        if self.front.is_for_others(&request) {
            return Box::pin(ready(Ok(Status::from(CallError::WrongCluster).into_http())));
        }
        let version = request.version();
        let mut request = request.map(|body| ReceivedBody::new(body, version));
        match &self.accepted {
            Some(RemoteEnd::Peer(peer)) => drop(request.extensions_mut().insert(peer.clone())),
            Some(RemoteEnd::Client(certified)) => drop(request.extensions_mut().insert(certified.clone())),
            None => {}
        }
        // A node that forwards a call is not its caller.
        if self.front.callers() == Callers::Nodes {
            let mut request = request.map(Body::new);
            request.extensions_mut().insert(self.ending.clone());
            if !request.uri().path().split('/').nth(1).is_some_and(|service| CONTROL.contains(&service)) {
                self.streams.leave_control();
            }
            if request.uri().path() == CARRY {
                self.streams.place_next(StreamPlace::WithConnection);
                self.streams.turn().skip();
                request.extensions_mut().insert(self.streams.clone());
            }
            return self.respond(request);
        }
        // With one request at a time, a turn gathers nothing. And a socket outlasts the loop that gives the turns.
        if version < Version::HTTP_2 {
            self.streams.turn().skip();
        }
        let (mut request, progress) = early_response::watch(request);
        let is_head = request.method() == Method::HEAD;
        let exchange = ClientExchange { progress, connection: Arc::clone(&self.visitor.activity), is_head };
        if let Some((transcoder, site)) = self.site(&request) {
            return Arc::clone(transcoder)
                .serve(site, request, self.visitor.clone())
                .map(|response| Ok(exchange.finish(response)))
                .boxed();
        }
        request.extensions_mut().insert(self.info.clone());
        self.respond(request).map_ok(|response| exchange.finish(response)).boxed()
    }
}

/// The state of a client's request that is needed to finish its response.
struct ClientExchange {
    progress: Progress,
    connection: Arc<Activity>,
    is_head: bool,
}

impl ClientExchange {
    /// Returns the response as it is sent to the client.
    fn finish(self, response: Response<Body>) -> Response<Body> {
        let response = if self.is_head {
            without_body(response)
        } else {
            response.map(|body| Body::new(CountedBody::new(body, self.connection)))
        };
        self.progress.respond(response)
    }
}

impl<I> ConnectionService<I> {
    /// Finds the web module that a request is for.
    fn site(&self, request: &Request<Body>) -> Option<(&Arc<WebIngress>, usize)> {
        let transcoder = self.front.sites.as_ref()?;
        if has_grpc_type(request) {
            return None;
        }
        let site = transcoder.find(request)?;
        if self.front.is_api(request.uri().path()) { None } else { Some((transcoder, site)) }
    }

    fn respond(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        // The node that a page has called has judged its origin.
        if self.front.callers() == Callers::Clients
            && let Err(refusal) = self.front.origins.check_call(&request)
        {
            return Box::pin(ready(Ok(json::foreign_page(&refusal))));
        }
        match (kind(&request), &self.front.web) {
            (Kind::Grpc, _) if request.method() != Method::POST => Box::pin(ready(Ok(not_post()))),
            (Kind::Grpc, _) => self.front.calls.call(request, Some(&self.streams), self.visitor.peer.clone()),
            (Kind::Web, Some(web)) => {
                let calls = self.front.calls.clone();
                let peer = self.visitor.peer.clone();
                let service = tower::service_fn(move |request| calls.call(request, None, peer.clone()));
                (web, GrpcWebLayer::new()).layer(service).oneshot(request).boxed()
            }
            (Kind::Web, None) | (Kind::Other, _) if has_grpc_type(&request) => Box::pin(ready(Ok(not_grpc()))),
            (Kind::Web, None) | (Kind::Other, _) => match self.front.json.clone() {
                Some(json) if request.headers().contains_key(header::ORIGIN) => {
                    json.serve_page(request, self.visitor.peer.clone()).boxed()
                }
                Some(json) => json.serve(request, self.visitor.peer.clone()).boxed(),
                None => Box::pin(ready(Ok(not_grpc()))),
            },
        }
    }
}

enum Kind {
    Grpc,
    /// gRPC-Web, or a browser's preflight request.
    Web,
    Other,
}

fn content_type(request: &Request<Body>) -> &[u8] {
    request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default()
}

/// Returns whether the content type is any variant of gRPC or gRPC-Web, supported or not.
fn has_grpc_type(request: &Request<Body>) -> bool {
    content_type(request).starts_with(b"application/grpc")
}

/// Returns whether a content type is that of gRPC with protobuf messages. Parameters may follow it.
fn is_grpc(content_type: &[u8]) -> bool {
    let media_type = content_type.split(|byte| *byte == b';').next().unwrap_or_default();
    matches!(media_type.trim_ascii_end(), b"application/grpc" | b"application/grpc+proto")
}

fn kind(request: &Request<Body>) -> Kind {
    let content_type = content_type(request);
    if let Some(codec) = content_type.strip_prefix(b"application/grpc-web") {
        if matches!(codec, b"" | b"+proto" | b"-text" | b"-text+proto") { Kind::Web } else { Kind::Other }
    } else if is_grpc(content_type) && request.version() == Version::HTTP_2 {
        Kind::Grpc
    } else if request.method() == Method::OPTIONS && request.headers().contains_key(header::ORIGIN) {
        Kind::Web
    } else {
        Kind::Other
    }
}

/// Returns the answer to a request that is not gRPC. The gRPC specification asks for status 415, so that no HTTP client
/// takes the answer for a success.
fn not_grpc() -> Response<Body> {
    const TEXT: &str = "This is a gRPC server: call it by gRPC over HTTP/2, or by gRPC-Web, with protobuf messages.\n";
    let response =
        PlainResponse { status: StatusCode::UNSUPPORTED_MEDIA_TYPE, content_type: "text/plain", text: TEXT.into() };
    response.into_response().map(Body::new)
}

fn not_post() -> Response<Body> {
    let mut response = PlainResponse::text(StatusCode::METHOD_NOT_ALLOWED, "A gRPC call is a POST.\n").into_response();
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
    response.map(Body::new)
}

/// Returns the answer to a HEAD. hyper would send its body over HTTP/2.
fn without_body(mut response: Response<Body>) -> Response<Body> {
    if let Some(length @ 1..) = http_body::Body::size_hint(response.body()).exact() {
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
    response.map(|_| Body::empty())
}
