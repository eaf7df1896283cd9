//! Routes incoming HTTP requests to the handler for their protocol.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures_util::future::{BoxFuture, FutureExt as _, TryFutureExt as _};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use outpost_call::{
    auth::callers::{CallPolicy, ClientCertificate},
    context::error::CallError,
    executor::{InlineTracker, Standby, StreamExecutor, StreamPlacement},
    link::{MUX_PATH, cluster_check, received_body::ReceivedBody},
    routing::{
        activity::ConnectionActivity,
        cancellation::OnceSignal,
        fast_path::serving::MuxExecution,
        memory::{MemoryLimit, Reservation},
        table::ServiceTable,
    },
    web::has_grpc_type,
};
use outpost_core::{config::IngressSettings, debug_fields};
use outpost_proto::cluster::v1::{MuxCall, placement_server, supervision_server};
use outpost_security::{Peer, RemoteEnd};
use tokio::sync::watch;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};
use tonic::{Status, body::Body};
use tonic_web::GrpcWebLayer;
use tower::{Layer as _, ServiceExt as _};
use tower_http::cors::{CorsLayer, ExposeHeaders};

use super::{
    calls::{CallPeer, CallRouter, CallerKind},
    detached_stream::BodyHandoff,
    early_response::{self, RequestProgress},
    intake::Intake,
    json::{self, JsonIngress},
    mux_server::{self, LargeResponses},
    origins::AllowedOrigins,
    unread_response::CountedBody,
    web::{WebClient, WebIngress, WebRoute, sockets::SocketTracker},
};
use crate::plain_http::PlainResponse;

/// Services that run on the control threads. They use dedicated connections and never execute module code.
const CONTROL: [&str; 2] = [placement_server::SERVICE_NAME, supervision_server::SERVICE_NAME];

/// The services exposed by a listener, along with the rules for calling them.
///
/// This type is cheap to clone.
#[derive(Clone)]
pub struct Frontend {
    calls: CallRouter,
    /// CORS layer for gRPC-Web requests, or `None` if gRPC-Web is disabled.
    web: Option<CorsLayer>,
    json: Option<Arc<JsonService>>,
    sites: Option<Arc<WebIngress>>,
    origins: Arc<AllowedOrigins>,
    /// Memory limit for responses that clients have not read yet.
    pub(super) responses: Arc<MemoryLimit>,
    pub(super) standby: Arc<Standby>,
    has_new_requests: Arc<AtomicBool>,
}

/// Handler for API requests that are neither gRPC nor gRPC-Web.
struct JsonService {
    transcoder: JsonIngress,
    calls: CallRouter,
    cors: CorsLayer,
}

impl JsonService {
    async fn serve(self: Arc<Self>, request: Request<Body>, peer: CallPeer) -> Result<Response<Body>, Infallible> {
        Ok(self.transcoder.serve(&self.calls, request, peer).await)
    }

    /// Serves a request from a browser. CORS exposes all response headers, because unary calls return their trailers as
    /// headers.
    async fn serve_page(self: Arc<Self>, request: Request<Body>, peer: CallPeer) -> Result<Response<Body>, Infallible> {
        let cors = self.cors.clone().expose_headers(ExposeHeaders::any());
        cors.layer(tower::service_fn(move |request| Arc::clone(&self).serve(request, peer.clone()).boxed()))
            .oneshot(request)
            .await
    }
}

debug_fields!(Frontend {});

impl Frontend {
    /// Creates a frontend that serves the services in `table` to clients.
    ///
    /// The header size limit and the allowed origins are taken from `settings`. Calls are tracked in `in_flight`.
    pub fn new(
        table: Arc<ServiceTable>,
        settings: &IngressSettings,
        policy: CallPolicy,
        in_flight: TaskTracker,
    ) -> Self {
        let max_headers = settings.max_header_list_size.as_usize();
        let address_header = settings.client_address_header.as_deref().and_then(|name| name.parse().ok());
        let calls =
            CallRouter { policy, max_headers, in_flight, address_header, ..CallRouter::of(table, CallerKind::Clients) };
        let origins = Arc::new(AllowedOrigins::new(&settings.allowed_origins));
        let web = settings.grpc_web.then(|| origins.cors());
        let responses = MemoryLimit::new(settings.max_response_bytes.as_usize());
        Self {
            calls,
            web,
            json: None,
            sites: None,
            origins,
            responses,
            standby: Arc::default(),
            has_new_requests: Arc::default(),
        }
    }

    /// Applies the size, time and memory limits of `intake` to incoming requests.
    pub fn with_intake(self, intake: Intake) -> Self {
        Self { calls: CallRouter { intake: Some(intake), ..self.calls }, ..self }
    }

    /// Sets the [`Standby`] that looks after a connection while the connection's task is busy running a call inline.
    pub fn with_standby(self, standby: Arc<Standby>) -> Self {
        Self { standby, ..self }
    }

    /// Sets `has_new_requests` whenever a client sends a request.
    pub fn with_request_flag(self, has_new_requests: Arc<AtomicBool>) -> Self {
        Self { has_new_requests, ..self }
    }

    /// Enables the Connect protocol and HTTP rules, unless JSON is disabled in `settings`. `descriptors` maps each
    /// service name to its encoded descriptor set.
    pub fn with_json(self, descriptors: BTreeMap<String, &'static [u8]>, settings: &IngressSettings) -> Self {
        let transcoder = JsonIngress::new(descriptors, settings);
        let json = JsonService { transcoder, calls: self.calls.clone(), cors: self.origins.cors() };
        Self { json: settings.json.then(|| Arc::new(json)), ..self }
    }

    /// Enables web modules. Their services are kept in the separate `table` so that clients cannot call them over gRPC.
    pub fn with_web_routes(self, sites: Vec<WebRoute>, table: Arc<ServiceTable>, sockets: Arc<SocketTracker>) -> Self {
        let calls = CallRouter { table, ..self.calls.clone() };
        let origins = Arc::clone(&self.origins);
        Self { sites: (!sites.is_empty()).then(|| Arc::new(WebIngress::new(sites, calls, origins, sockets))), ..self }
    }

    pub(super) fn has_web_routes(&self) -> bool {
        self.sites.is_some()
    }

    /// Returns `true` if a request other than gRPC calls a public method, by its own path or by an HTTP rule. Only these
    /// requests take precedence over web modules.
    pub fn is_api(&self, verb: &str, path: &str) -> bool {
        let Some(json) = &self.json else { return self.has_service(path) && self.calls.is_public(path) };
        if self.has_service(path) && self.calls.is_public(json.transcoder.without_key(path)) {
            return true;
        }
        json.transcoder.method_of_rule(verb, path).is_some_and(|method| self.calls.is_public(method))
    }

    /// Returns `true` if the first segment of `path` is the name of a service.
    fn has_service(&self, path: &str) -> bool {
        self.calls.table.has(path.split('/').nth(1).unwrap_or_default())
    }

    /// Creates a frontend for peer nodes, which trusts the call metadata that they forward.
    pub fn for_nodes(table: Arc<ServiceTable>) -> Self {
        let calls = CallRouter::of(table, CallerKind::Nodes);
        Self {
            calls,
            web: None,
            json: None,
            sites: None,
            origins: Arc::default(),
            responses: MemoryLimit::new(usize::MAX),
            standby: Arc::default(),
            has_new_requests: Arc::default(),
        }
    }

    /// Rejects calls that are addressed to any cluster other than `cluster`.
    pub fn of_cluster(self, cluster: watch::Receiver<String>) -> Self {
        Self { calls: CallRouter { cluster: Some(cluster), ..self.calls }, ..self }
    }

    /// Returns `true` if the request is addressed to a different cluster.
    fn is_for_other_cluster(&self, request: &Request<Incoming>) -> bool {
        let cluster = self.calls.cluster.as_ref();
        cluster.is_some_and(|cluster| cluster_check::is_for_other_cluster(request.uri().authority(), &cluster.borrow()))
    }

    /// Enables the mux stream. Multiplexed calls can only reach services that were registered before this method was
    /// called.
    pub fn with_mux(self) -> Self {
        let table =
            Arc::new(ServiceTable::new(self.calls.table.slots().cloned().chain([mux_server::slot(self.clone())])));
        Self { calls: CallRouter { table, ..self.calls }, ..self }
    }

    /// Starts rejecting all new module calls with an error indicating that the call did not run.
    pub fn refuse(&self) {
        self.calls.refusing.set();
    }

    /// Returns `true` if new calls are being rejected.
    pub(crate) fn refuses(&self) -> bool {
        self.calls.refusing.is_set()
    }

    /// Waits until the frontend starts rejecting new calls.
    pub(crate) async fn refusing(&self) {
        self.calls.refusing.fired().await;
    }

    /// Serves a call that a peer node sent over the mux stream.
    pub(crate) async fn respond(&self, request: Request<Body>) -> Response<Body> {
        // Internal cluster services need the peer's identity, which multiplexed calls don't carry.
        if request.uri().path().starts_with("/outpost.cluster.") {
            return Status::unimplemented("internal cluster services cannot be called over a multiplexed stream")
                .into_http();
        }
        let Ok(response) = self.calls.call(request, None, CallPeer::default()).await;
        response
    }

    /// Tries to admit a multiplexed call to the fast path, and returns the call unchanged if it is not eligible. See
    /// [`MuxExecution::of`] for details.
    pub fn enter(&self, call: MuxCall) -> Result<(MuxExecution, MuxCallGuard), MuxCall> {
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
        Ok((entered, MuxCallGuard { _in_flight: self.calls.in_flight.token(), _reservation: reservation }))
    }

    /// Returns the inline tracker for the unary method at `path`.
    pub(crate) fn inline_tracker(&self, path: &[u8]) -> Option<&Arc<InlineTracker>> {
        let path = str::from_utf8(path).ok()?;
        self.calls.table.find(path).ok()?.service.inline_tracker(path)
    }

    /// Returns the large responses that are waiting to be fetched by peer nodes.
    pub(crate) fn large_responses(&self) -> &LargeResponses {
        &self.calls.large_responses
    }

    /// Returns `true` if this is the client listener, as opposed to the cluster or admin listener.
    pub(super) fn has_clients(&self) -> bool {
        self.calls.callers == CallerKind::Clients && self.calls.intake.is_some()
    }

    pub fn callers(&self) -> CallerKind {
        self.calls.callers
    }

    /// Returns the tracker for in-flight calls.
    ///
    /// Calls to built-in services are not tracked, because a health watch can stay open for the lifetime of the node.
    pub fn calls(&self) -> &TaskTracker {
        &self.calls.in_flight
    }
}

/// Guard that keeps a multiplexed call counted as in flight and holds its memory reservation.
#[derive(Debug)]
pub struct MuxCallGuard {
    _in_flight: TaskTrackerToken,
    _reservation: Option<Reservation>,
}

/// Signal indicating that a connection should not be used for new calls.
pub(crate) type DrainSignal = Arc<OnceSignal>;

/// The identity in a connection's certificate, in the form that is attached to each of its requests.
#[derive(Clone)]
pub(super) enum RemoteIdentity {
    Peer(Peer),
    Client(ClientCertificate),
}

impl From<RemoteEnd> for RemoteIdentity {
    fn from(remote: RemoteEnd) -> Self {
        match remote {
            RemoteEnd::Peer(peer) => Self::Peer(peer),
            RemoteEnd::Client(client) => Self::Client(ClientCertificate::new(client.name, client.expires)),
        }
    }
}

/// The hyper service for a single connection.
#[derive(Clone)]
pub(super) struct ConnectionService<I> {
    pub(super) frontend: Arc<Frontend>,
    /// Connection info that tonic exposes through `Request::remote_addr`.
    pub(super) info: I,
    /// Identity of the remote end, if it presented a certificate.
    pub(super) accepted: Option<RemoteIdentity>,
    /// Notifies calls from peer nodes that the connection is shutting down.
    pub(super) ending: DrainSignal,
    pub(super) web_client: WebClient,
    pub(super) streams: StreamExecutor,
    pub(super) handoff: BodyHandoff,
}

impl<I: Clone + Send + Sync + 'static> hyper::service::Service<Request<Incoming>> for ConnectionService<I> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        if self.frontend.is_for_other_cluster(&request) {
            return Box::pin(ready(Ok(Status::from(CallError::WrongCluster).into_http())));
        }
        let version = request.version();
        let mut request = request.map(|body| ReceivedBody::new(body, version));
        match &self.accepted {
            Some(RemoteIdentity::Peer(peer)) => drop(request.extensions_mut().insert(peer.clone())),
            Some(RemoteIdentity::Client(certified)) => drop(request.extensions_mut().insert(certified.clone())),
            None => {}
        }
        // Don't attach connect info to calls from peers, because a forwarding node is not the original caller.
        if self.frontend.callers() == CallerKind::Nodes {
            let mut request = request.map(Body::new);
            request.extensions_mut().insert(self.ending.clone());
            if !request.uri().path().split('/').nth(1).is_some_and(|service| CONTROL.contains(&service)) {
                self.streams.leave_control();
            }
            if request.uri().path() == MUX_PATH {
                self.streams.place_next(StreamPlacement::WithConnection);
                self.streams.turn().skip();
                request.extensions_mut().insert(self.streams.clone());
            }
            return self.respond(request, Some(&self.streams));
        }
        // Write coalescing gains nothing on HTTP/1.1, which handles one request at a time. An upgraded socket also
        // outlives the loop that flushes the writes.
        if version < Version::HTTP_2 {
            self.streams.turn().skip();
        }
        if let Some(fetch) = self.frontend.calls.fetch_token_key(request.headers()) {
            // By the time the keys arrive, the stream has its own task and can no longer be placed on the connection's.
            let service = self.clone();
            return Box::pin(fetch.then(move |()| service.serve_client(request, None)));
        }
        self.serve_client(request, Some(&self.streams))
    }
}

impl<I: Clone + Send + Sync + 'static> ConnectionService<I> {
    /// Serves a client's request. `streams` is the connection's executor, unless it has already spawned the stream.
    fn serve_client(
        &self,
        request: Request<ReceivedBody>,
        streams: Option<&StreamExecutor>,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        // Writing the flag every time would make all worker threads contend for it.
        if !self.frontend.has_new_requests.load(Ordering::Relaxed) {
            self.frontend.has_new_requests.store(true, Ordering::Relaxed);
        }
        let (mut request, progress) = early_response::watch(request);
        let is_head = request.method() == Method::HEAD;
        let exchange = ClientExchange { progress, connection: Arc::clone(&self.web_client.activity), is_head };
        if let Some((web_ingress, site)) = self.site(&request) {
            let handoff = BodyHandoff::supports(&request).then(|| self.handoff.clone());
            let response = Arc::clone(web_ingress).serve(site, request, self.web_client.clone());
            return Box::pin(response.map(|response| {
                let response = exchange.finish(response);
                Ok(match handoff {
                    Some(handoff) => handoff.detach_event_stream(response),
                    None => response,
                })
            }));
        }
        request.extensions_mut().insert(self.info.clone());
        self.respond(request, streams).map_ok(|response| exchange.finish(response)).boxed()
    }
}

/// Per-request state needed to finalize the response to a client.
struct ClientExchange {
    progress: RequestProgress,
    connection: Arc<ConnectionActivity>,
    is_head: bool,
}

impl ClientExchange {
    /// Applies `HEAD` handling, memory accounting and early-response handling to a response.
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
    /// Returns the web module that should handle the request, if any.
    fn site(&self, request: &Request<Body>) -> Option<(&Arc<WebIngress>, usize)> {
        let web_ingress = self.frontend.sites.as_ref()?;
        let site = web_ingress.find(request)?;
        let path = request.uri().path();
        let is_call = if has_grpc_type(request.headers()) {
            // The CLI recognizes the wrong port by the response to a call to one of our own services.
            self.frontend.has_service(path) || path.starts_with("/outpost.")
        } else {
            self.frontend.is_api(intended_verb(request), path)
        };
        if is_call { None } else { Some((web_ingress, site)) }
    }

    fn respond(
        &self,
        request: Request<Body>,
        streams: Option<&StreamExecutor>,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        // For forwarded calls, the origin was already checked by the node that the browser connected to.
        if self.frontend.callers() == CallerKind::Clients
            && let Err(refusal) = self.frontend.origins.check_call(&request)
        {
            return Box::pin(ready(Ok(json::cross_origin_denied(&refusal))));
        }
        match (kind(&request), &self.frontend.web) {
            (RequestProtocol::Grpc, _) if request.method() != Method::POST => Box::pin(ready(Ok(not_post()))),
            (RequestProtocol::Grpc, _) => self.frontend.calls.call(request, streams, self.web_client.peer.clone()),
            (RequestProtocol::Web, Some(web)) => {
                let calls = self.frontend.calls.clone();
                let peer = self.web_client.peer.clone();
                let service = tower::service_fn(move |request| calls.call(request, None, peer.clone()));
                (web, GrpcWebLayer::new()).layer(service).oneshot(request).boxed()
            }
            (RequestProtocol::Web, None) | (RequestProtocol::Other, _) if has_grpc_type(request.headers()) => {
                Box::pin(ready(Ok(not_grpc())))
            }
            (RequestProtocol::Web, None) | (RequestProtocol::Other, _) => match self.frontend.json.clone() {
                Some(json) if request.headers().contains_key(header::ORIGIN) => {
                    json.serve_page(request, self.web_client.peer.clone()).boxed()
                }
                Some(json) => json.serve(request, self.web_client.peer.clone()).boxed(),
                None => Box::pin(ready(Ok(not_grpc()))),
            },
        }
    }
}

enum RequestProtocol {
    Grpc,
    /// A gRPC-Web request or a CORS preflight request.
    Web,
    Other,
}

/// Returns the request's HTTP method or, for a CORS preflight, the one that it asks about.
fn intended_verb(request: &Request<Body>) -> &str {
    if request.method() == Method::OPTIONS
        && let Some(verb) = request.headers().get(header::ACCESS_CONTROL_REQUEST_METHOD)
    {
        return verb.to_str().unwrap_or_default();
    }
    request.method().as_str()
}

fn content_type(request: &Request<Body>) -> &[u8] {
    request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default()
}

/// Returns `true` if the content type is gRPC with protobuf encoding, ignoring any parameters.
fn is_grpc(content_type: &[u8]) -> bool {
    let media_type = content_type.split(|byte| *byte == b';').next().unwrap_or_default();
    matches!(media_type.trim_ascii_end(), b"application/grpc" | b"application/grpc+proto")
}

fn kind(request: &Request<Body>) -> RequestProtocol {
    let content_type = content_type(request);
    if let Some(codec) = content_type.strip_prefix(b"application/grpc-web") {
        if matches!(codec, b"" | b"+proto" | b"-text" | b"-text+proto") {
            RequestProtocol::Web
        } else {
            RequestProtocol::Other
        }
    } else if is_grpc(content_type) && request.version() == Version::HTTP_2 {
        RequestProtocol::Grpc
    } else if request.method() == Method::OPTIONS && request.headers().contains_key(header::ORIGIN) {
        RequestProtocol::Web
    } else {
        RequestProtocol::Other
    }
}

/// Builds the response to a non-gRPC request.
///
/// The gRPC specification recommends status 415 so that plain HTTP clients don't mistake the response for a success.
fn not_grpc() -> Response<Body> {
    const TEXT: &str = "This is a gRPC server. Use gRPC over HTTP/2 or gRPC-Web, with protobuf encoding.\n";
    let response =
        PlainResponse { status: StatusCode::UNSUPPORTED_MEDIA_TYPE, content_type: "text/plain", text: TEXT.into() };
    response.into_response().map(Body::new)
}

fn not_post() -> Response<Body> {
    let mut response =
        PlainResponse::text(StatusCode::METHOD_NOT_ALLOWED, "gRPC requests must use POST.\n").into_response();
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
    response.map(Body::new)
}

/// Strips the body from the response to a `HEAD` request, because hyper does not do so over HTTP/2.
fn without_body(mut response: Response<Body>) -> Response<Body> {
    // Preserve the length that the corresponding `GET` response would have had.
    if let Some(length @ 1..) = http_body::Body::size_hint(response.body()).exact() {
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
    response.map(|_| Body::empty())
}
