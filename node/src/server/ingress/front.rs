//! Turns HTTP requests into calls.

use std::{convert::Infallible, future::ready, sync::Arc};

use bytes::Bytes;
use futures_util::{
    future::{BoxFuture, FutureExt as _, TryFutureExt as _},
    stream,
};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::body::Incoming;
use outpost_proto::{
    cluster::v1::{CarriedCall, consensus_server, placement_server, supervision_server},
    keys::metadata as keys,
};
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tonic::{Status, body::Body};
use tonic_web::{GrpcWebLayer, GrpcWebService};
use tower::{Layer as _, ServiceExt as _};
use tower_http::cors::{AllowHeaders, AllowOrigin, Cors, CorsLayer, ExposeHeaders};

use super::{early_answer, mux_server::Parcels};
use crate::{
    call::{
        Arrival, CARRY, CallError, CutOff, Held, InFlight, IncomingCall, Inside, Origin, Signal, Slot, Source, Table,
        fast_path,
        link::{cluster_check, headers},
    },
    config::IngressSettings,
    machine::{StreamExecutor, YieldOnce},
    security::{Accepted, CallPolicy, Certified, Client},
};

type Web = Cors<GrpcWebService<Calls>>;

/// The size from which an error's fields are sent as trailers. nginx takes no headers of more than 4,000 bytes.
const LONG_ERROR: usize = 2 << 10;

/// The services that the control threads serve. They run no code of a module, and have connections of their own.
const CONTROL: [&str; 3] =
    [consensus_server::SERVICE_NAME, placement_server::SERVICE_NAME, supervision_server::SERVICE_NAME];

/// The services of a listener, and the rules for their callers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Front {
    calls: Calls,
    web: Option<Web>,
}

debug_fields!(Front {});

impl Front {
    /// `settings` has the limit for headers, and the origins that may call by gRPC-Web.
    pub(crate) fn new(table: Arc<Table>, settings: &IngressSettings, policy: CallPolicy) -> Self {
        let max_headers = usize::try_from(settings.max_header_list_size.bytes()).unwrap_or(usize::MAX);
        let calls = Calls { policy, max_headers, ..Calls::of(table, Callers::Clients) };
        let web_origins = settings.grpc_web.then_some(settings.grpc_web_origins.as_slice());
        let web = web_origins.map(|origins| (cors(origins), GrpcWebLayer::new()).layer(calls.clone()));
        Self { calls, web }
    }

    /// Makes a front for other nodes. It trusts what they report about a call.
    pub(crate) fn for_nodes(table: Arc<Table>) -> Self {
        Self { calls: Calls::of(table, Callers::Nodes), web: None }
    }

    pub(crate) fn table(&self) -> &Table {
        &self.calls.table
    }

    /// Restricts the front to calls that are meant for this node's cluster.
    pub(crate) fn of_cluster(self, cluster: watch::Receiver<String>) -> Self {
        Self { calls: Calls { cluster: Some(cluster), ..self.calls }, web: self.web }
    }

    /// Whether a request is meant for another cluster.
    fn is_for_others(&self, request: &Request<Incoming>) -> bool {
        let cluster = self.calls.cluster.as_ref();
        cluster.is_some_and(|cluster| cluster_check::for_others(request.uri().authority(), &cluster.borrow()))
    }

    /// Returns this front with another table.
    pub(crate) fn with(&self, table: Arc<Table>) -> Self {
        Self { calls: Calls { table, ..self.calls.clone() }, web: self.web.clone() }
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

    /// Admits a call that another node has sent in the shared stream, or returns it: see [`Inside::enter`].
    pub(crate) fn enter(&self, call: CarriedCall) -> Result<(Inside, InFlight), CarriedCall> {
        let path = str::from_utf8(&call.path).unwrap_or_default();
        let entered = match self.calls.table.find(path) {
            Ok(slot) if !slot.is_built_in() && !self.calls.refusing.is_given() => {
                let method = slot.deliveries.of(path);
                Inside::enter(slot, method, call)?
            }
            _ => return Err(call),
        };
        Ok((entered, InFlight::new(Some(self.calls.in_flight.token()), CutOff::default())))
    }

    /// Returns the answers that other nodes may fetch.
    pub(crate) fn parcels(&self) -> &Parcels {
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
        accepted: Option<Accepted>,
        (ending, cut): (Ending, CutOff),
        (streams, turn): (StreamExecutor, YieldOnce),
    ) -> Connected<I>
    where
        I: Clone + Send + Sync + 'static,
    {
        Connected { front: self.clone(), info, accepted, ending, cut, streams, turn }
    }
}

/// A signal that a connection is to get no more calls.
pub(crate) type Ending = Arc<Signal>;

#[derive(Clone)]
pub(crate) struct Connected<I> {
    front: Front,
    info: I,
    accepted: Option<Accepted>,
    ending: Ending,
    cut: CutOff,
    streams: StreamExecutor,
    turn: YieldOnce,
}

impl<I: Clone + Send + Sync + 'static> hyper::service::Service<Request<Incoming>> for Connected<I> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        if self.front.is_for_others(&request) {
            return Box::pin(ready(Ok(Status::from(CallError::OtherCluster).into_http())));
        }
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

impl<I> Connected<I> {
    fn answer(&self, mut request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        match &self.accepted {
            Some(Accepted::Peer(peer)) => drop(request.extensions_mut().insert(peer.clone())),
            Some(Accepted::Client(certified)) => drop(request.extensions_mut().insert(certified.clone())),
            None => {}
        }
        let kind = kind(&request);
        match (kind, &self.front.web) {
            (Kind::Grpc, _) => self.front.calls.call(request, Some(&self.streams), self.cut.clone()),
            (Kind::Web, Some(web)) => {
                request.extensions_mut().insert(self.cut.clone());
                web.clone().oneshot(request).boxed()
            }
            (Kind::Web, None) | (Kind::Other, _) => Box::pin(ready(Ok(not_grpc()))),
        }
    }
}

enum Kind {
    Grpc,
    /// gRPC-Web, or a browser's preflight request.
    Web,
    Other,
}

fn kind(request: &Request<Body>) -> Kind {
    let content_type = request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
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
    const TEXT: &[u8] = b"This is a gRPC server: call it by gRPC over HTTP/2, or by gRPC-Web with protobuf messages.\n";
    let mut response = Response::new(Body::new(http_body_util::Full::new(Bytes::from_static(TEXT))));
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

fn cors(origins: &[String]) -> CorsLayer {
    let origins = if origins.iter().any(|origin| origin == "*") {
        AllowOrigin::any()
    } else {
        AllowOrigin::list(origins.iter().filter_map(|origin| HeaderValue::from_str(origin).ok()))
    };
    CorsLayer::new()
        .allow_origin(origins)
        .allow_methods([Method::POST])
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

/// The service that passes gRPC requests to the services of a table.
#[derive(Clone)]
struct Calls {
    table: Arc<Table>,
    in_flight: TaskTracker,
    callers: Callers,
    /// The policy for clients' calls.
    policy: CallPolicy,
    /// Maximum size of the headers of a client's call.
    max_headers: usize,
    refusing: Arc<Signal>,
    parcels: Parcels,
    /// The id of this node's cluster, if calls for other clusters are to be refused.
    cluster: Option<watch::Receiver<String>>,
}

/// The kind of callers that connect to a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Callers {
    Clients,
    /// Other nodes of the cluster. Each of them brings the calls of many clients.
    Nodes,
}

impl tower::Service<Request<Body>> for Calls {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Infallible>> {
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let cut = request.extensions_mut().remove::<CutOff>().unwrap_or_default();
        Calls::call(self, request, None, cut)
    }
}

impl Calls {
    fn of(table: Arc<Table>, callers: Callers) -> Self {
        let (in_flight, refusing, parcels) = (TaskTracker::new(), Arc::default(), Parcels::default());
        let (policy, max_headers) = (CallPolicy::default(), usize::MAX);
        Self { table, in_flight, callers, policy, max_headers, refusing, parcels, cluster: None }
    }

    /// Returns the client that makes a call, if it is known. Refuses the call if its headers are too large, or by the
    /// policy.
    fn client(&self, slot: &Slot, request: &Request<Body>) -> Result<Option<Arc<Client>>, CallError> {
        let size = headers::size(request.headers());
        if size > self.max_headers {
            return Err(CallError::HeadersTooLarge { size, most: self.max_headers });
        }
        // The node's own services are open to everybody: health, and reflection if it is enabled.
        if slot.is_built_in() {
            return Ok(None);
        }
        let (extensions, path) = (request.extensions(), request.uri().path());
        let module = (slot.module(), slot.exposed());
        Ok(self.policy.admit(module, path, request.headers(), extensions.get::<Certified>())?)
    }

    /// Serves a call. `streams` is the executor of the connection, if the call has a stream there.
    fn call(
        &self,
        mut request: Request<Body>,
        streams: Option<&StreamExecutor>,
        cut: CutOff,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        if self.callers == Callers::Nodes
            && let Some(parcel) = self.parcels.fetch(request.uri().path())
        {
            return Box::pin(ready(Ok(parcel)));
        }
        let slot = match self.table.find(request.uri().path()) {
            Ok(slot) => Arc::clone(slot),
            Err(error) => return Box::pin(ready(Ok(Status::from(error).into_http()))),
        };
        let client = match self.callers {
            Callers::Clients => self.client(&slot, &request),
            Callers::Nodes => Ok(None),
        };
        let client = match client {
            Ok(client) => client,
            Err(refused) => {
                let status = Status::from(refused);
                slot.refused_client(request.uri().path(), status.code());
                return Box::pin(ready(Ok(status.into_http())));
            }
        };
        if !slot.is_built_in() && self.refusing.is_given() {
            let status = Status::from(CallError::Stopped { module: slot.module().clone(), epoch: slot.epoch() });
            if self.callers == Callers::Clients {
                slot.refused_client(request.uri().path(), status.code());
            }
            return Box::pin(ready(Ok(status.into_http())));
        }
        let in_flight = InFlight::new((!slot.is_built_in()).then(|| self.in_flight.token()), cut.clone());
        let mut stays = None;
        let (origin, (arrival, held)) = match self.callers {
            Callers::Nodes => (Origin::Node, Arrival::take(request.headers_mut())),
            Callers::Clients => {
                headers::strip_request(request.headers_mut());
                // A call that is only forwarded costs less in the connection's task.
                stays = streams.filter(|_| fast_path::passes_on(&slot, request.uri().path())).cloned();
                stays.iter().for_each(StreamExecutor::next_stays);
                let held = client.map(Held::of);
                (Origin::Client, (Arrival { baggage: held.as_ref().map(Held::id), ..Arrival::default() }, held))
            }
        };
        let (module, callers) = (slot.module().clone(), self.callers);
        let source = (origin == Origin::Client).then_some(Source::Clients);
        let served = IncomingCall {
            slot,
            request,
            origin,
            source,
            observation: None,
            arrival,
            client: held,
            in_flight: Some(in_flight),
            streams: stays,
        }
        .serve();
        Box::pin(async move {
            let served = cut.unless_cut(served).await;
            let response = served.unwrap_or_else(|| Status::from(CallError::NodeStops { module }).into_http());
            Ok(if callers == Callers::Clients { with_trailers(response) } else { response })
        })
    }
}

/// Moves the fields of a long error from the headers to trailers: some proxies take no large headers.
fn with_trailers(mut response: Response<Body>) -> Response<Body> {
    let fields = response.headers_mut();
    if !fields.contains_key("grpc-status") || headers::size(fields) <= LONG_ERROR {
        return response;
    }
    let mut trailers = std::mem::take(fields);
    let content_type = trailers.remove(header::CONTENT_TYPE);
    *fields = HeaderMap::from_iter(content_type.map(|content_type| (header::CONTENT_TYPE, content_type)));
    // hyper would announce the length of an empty body, and nginx then expects no trailers.
    let body = StreamBody::new(stream::iter([Ok::<Frame<Bytes>, Status>(Frame::trailers(trailers))]));
    response.map(|_| Body::new(body))
}
