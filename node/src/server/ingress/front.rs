//! Turns HTTP requests into calls.

use std::{collections::BTreeMap, convert::Infallible, future::ready, sync::Arc};

use futures_util::future::{BoxFuture, FutureExt as _, TryFutureExt as _};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use outpost_proto::{
    cluster::v1::{MuxCall, consensus_server, placement_server, supervision_server},
    keys::metadata as keys,
};
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tonic::{Status, body::Body};
use tonic_web::{GrpcWebLayer, GrpcWebService};
use tower::{Layer as _, ServiceExt as _};
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, Cors, CorsLayer, ExposeHeaders};

use super::{
    calls::{Callers, Calls},
    early_answer,
    json::JsonIngress,
    mux_server::LargeResponses,
};
use crate::{
    call::{
        ending::{CutOff, InFlight, Signal},
        fast_path::serving::MuxExecution,
        table::Table,
    },
    config::IngressSettings,
    context::error::CallError,
    link::{CARRY, cluster_check, received_body::ReceivedBody},
    machine::{StreamExecutor, YieldOnce},
    security::{CallPolicy, RemoteEnd},
    server::http1::Answer,
};

type Web = Cors<GrpcWebService<Calls>>;

/// The services that the control threads serve. They run no code of a module, and have connections of their own.
const CONTROL: [&str; 3] =
    [consensus_server::SERVICE_NAME, placement_server::SERVICE_NAME, supervision_server::SERVICE_NAME];

/// The services of a listener, and the rules for their callers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Front {
    calls: Calls,
    web: Option<Web>,
    json: Option<Arc<JsonService>>,
}

/// The service for all requests that are neither gRPC nor gRPC-Web.
struct JsonService {
    door: JsonIngress,
    calls: Calls,
    cors: CorsLayer,
}

impl JsonService {
    async fn serve(self: Arc<Self>, request: Request<Body>, cut: CutOff) -> Result<Response<Body>, Infallible> {
        Ok(self.door.serve(&self.calls, request, cut).await)
    }

    /// Serves a page. The page may read each header, since a unary call has its trailers there.
    async fn serve_page(self: Arc<Self>, request: Request<Body>, cut: CutOff) -> Result<Response<Body>, Infallible> {
        let cors = self.cors.clone().expose_headers(ExposeHeaders::any());
        cors.layer(tower::service_fn(move |request| Arc::clone(&self).serve(request, cut.clone()).boxed()))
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
        let max_headers = usize::try_from(settings.max_header_list_size.bytes()).unwrap_or(usize::MAX);
        let calls = Calls { policy, max_headers, in_flight, ..Calls::of(table, Callers::Clients) };
        let web_origins = settings.grpc_web.then_some(settings.grpc_web_origins.as_slice());
        let web = web_origins.map(|origins| (cors(origins), GrpcWebLayer::new()).layer(calls.clone()));
        Self { calls, web, json: None }
    }

    /// Serves the Connect protocol and HTTP rules too, if the settings allow it. Each service comes with its descriptors.
    pub(crate) fn with_json(self, descriptors: BTreeMap<String, &'static [u8]>, settings: &IngressSettings) -> Self {
        let door = JsonIngress::new(descriptors, settings);
        let json = JsonService { door, calls: self.calls.clone(), cors: cors(&settings.grpc_web_origins) };
        Self { json: settings.json.then(|| Arc::new(json)), ..self }
    }

    /// Makes a front for other nodes. It trusts what they report about a call.
    pub(crate) fn for_nodes(table: Arc<Table>) -> Self {
        Self { calls: Calls::of(table, Callers::Nodes), web: None, json: None }
    }

    pub(crate) fn table(&self) -> &Table {
        &self.calls.table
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

    /// Returns this front with another table.
    pub(crate) fn with(&self, table: Arc<Table>) -> Self {
        Self { calls: Calls { table, ..self.calls.clone() }, ..self.clone() }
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
    pub(crate) async fn answer(&self, request: Request<Body>) -> Response<Body> {
        // Services between nodes need the identity of the peer, which a call in the shared stream does not carry.
        if request.uri().path().starts_with("/outpost.cluster.") {
            return Status::unimplemented("this service is not called by way of a link").into_http();
        }
        let Ok(response) = self.calls.call(request, None, CutOff::default()).await;
        response
    }

    /// Takes a call that another node has sent in the shared stream, or returns it: see [`MuxExecution::of`].
    pub(crate) fn enter(&self, call: MuxCall) -> Result<(MuxExecution, InFlight), MuxCall> {
        let path = str::from_utf8(&call.path).unwrap_or_default();
        let entered = match self.calls.table.find(path) {
            Ok(slot) if !slot.is_built_in() && !self.calls.refusing.is_given() => {
                let method = slot.service.deliveries.of(path);
                MuxExecution::of(slot, method, call)?
            }
            _ => return Err(call),
        };
        Ok((entered, InFlight::new(Some(self.calls.in_flight.token()), CutOff::default())))
    }

    /// Returns the answers that other nodes may fetch.
    pub(crate) fn parcels(&self) -> &LargeResponses {
        &self.calls.parcels
    }

    pub(crate) fn callers(&self) -> Callers {
        self.calls.callers
    }

    /// Returns the calls in flight, except those of the node's own services: a client may watch the node's health for
    /// as long as the node runs.
    pub(crate) fn calls(&self) -> &TaskTracker {
        &self.calls.in_flight
    }

    /// Makes the service of one connection.
    ///
    /// - `info` is tonic's connect info, which `Request::remote_addr` reads.
    /// - `accepted` is the identity of the peer, if it is known.
    /// - `ending` tells calls of other nodes that the connection ends. `cut` ends all calls of the connection.
    /// - `streams` keeps the shared stream in the connection's task. `turn` then lets its answers go out at once.
    pub(crate) fn for_connection<I>(
        &self,
        info: I,
        accepted: Option<RemoteEnd>,
        ending: Ending,
        cut: CutOff,
        streams: StreamExecutor,
        turn: YieldOnce,
    ) -> ConnectionService<I>
    where
        I: Clone + Send + Sync + 'static,
    {
        ConnectionService { front: self.clone(), info, accepted, ending, cut, streams, turn }
    }
}

/// A signal that a connection is to get no more calls.
pub(crate) type Ending = Arc<Signal>;

#[derive(Clone)]
pub(crate) struct ConnectionService<I> {
    front: Front,
    info: I,
    accepted: Option<RemoteEnd>,
    ending: Ending,
    cut: CutOff,
    streams: StreamExecutor,
    turn: YieldOnce,
}

impl<I: Clone + Send + Sync + 'static> hyper::service::Service<Request<Incoming>> for ConnectionService<I> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        if self.front.is_for_others(&request) {
            return Box::pin(ready(Ok(Status::from(CallError::OtherCluster).into_http())));
        }
        let version = request.version();
        let request = request.map(|body| ReceivedBody::new(body, version));
        // A node that forwards a call is not its caller.
        if self.front.callers() == Callers::Nodes {
            let mut request = request.map(Body::new);
            request.extensions_mut().insert(self.ending.clone());
            if !request.uri().path().split('/').nth(1).is_some_and(|service| CONTROL.contains(&service)) {
                self.streams.leave_control();
            }
            if request.uri().path() == CARRY {
                self.streams.next_stays();
                self.turn.skip();
            }
            return self.answer(request);
        }
        let (mut request, progress) = early_answer::watch(request);
        request.extensions_mut().insert(self.info.clone());
        self.answer(request).map_ok(|response| progress.answer(response)).boxed()
    }
}

impl<I> ConnectionService<I> {
    fn answer(&self, mut request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        match &self.accepted {
            Some(RemoteEnd::Peer(peer)) => drop(request.extensions_mut().insert(peer.clone())),
            Some(RemoteEnd::Client(certified)) => drop(request.extensions_mut().insert(certified.clone())),
            None => {}
        }
        match (kind(&request), &self.front.web) {
            (Kind::Grpc, _) => self.front.calls.call(request, Some(&self.streams), self.cut.clone()),
            (Kind::Web, Some(web)) => {
                request.extensions_mut().insert(self.cut.clone());
                web.clone().oneshot(request).boxed()
            }
            (Kind::Web, None) | (Kind::Other, _) => {
                match self.front.json.clone().filter(|_| !content_type(&request).starts_with(b"application/grpc")) {
                    Some(json) if request.headers().contains_key(header::ORIGIN) => {
                        json.serve_page(request, self.cut.clone()).boxed()
                    }
                    Some(json) => json.serve(request, self.cut.clone()).boxed(),
                    None => Box::pin(ready(Ok(not_grpc()))),
                }
            }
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

fn kind(request: &Request<Body>) -> Kind {
    let content_type = content_type(request);
    if let Some(codec) = content_type.strip_prefix(b"application/grpc-web") {
        if matches!(codec, b"" | b"+proto" | b"-text" | b"-text+proto") { Kind::Web } else { Kind::Other }
    } else if content_type.starts_with(b"application/grpc") && request.version() == Version::HTTP_2 {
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
    const TEXT: &str = "This is a gRPC server: call it by gRPC over HTTP/2, or by gRPC-Web with protobuf messages.\n";
    let answer = Answer { status: StatusCode::UNSUPPORTED_MEDIA_TYPE, content_type: "text/plain", text: TEXT.into() };
    answer.into_response().map(Body::new)
}

fn cors(origins: &[String]) -> CorsLayer {
    let origins = if origins.iter().any(|origin| origin == "*") {
        AllowOrigin::any()
    } else {
        AllowOrigin::list(origins.iter().filter_map(|origin| HeaderValue::from_str(origin).ok()))
    };
    CorsLayer::new()
        .allow_origin(origins)
        .allow_methods(AllowMethods::mirror_request())
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers(ExposeHeaders::list(
            [
                "grpc-status",
                "grpc-message",
                "grpc-status-details-bin",
                keys::OUTCOME,
                keys::REASON,
                keys::EPOCH,
                keys::CALL_ID,
            ]
            .map(header::HeaderName::from_static),
        ))
}
