//! Authorizes incoming gRPC requests and dispatches them to the matching service.

use std::{convert::Infallible, future::ready, net::IpAddr, sync::Arc};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture, stream};
use http::{HeaderMap, HeaderName, Request, Response, header, uri::PathAndQuery};
use http_body::Frame;
use http_body_util::StreamBody;
use outpost_call::{
    auth::{
        caller_policy::CallKey,
        callers::{CallDenial, CallPolicy, ClientAccess, ClientCertificate},
        client::ClientIdentity,
    },
    context::{
        arrival::ForwardedContext,
        caller::BaggageGuard,
        compression::{ENCODING, ENCODINGS},
        error::CallError,
        headers,
        origin::CallOrigin,
        requester::Requester,
    },
    executor::{CallTask, StreamExecutor, StreamPlacement},
    observe::stats::CallSource,
    routing::{
        cancellation::{CallCanceller, InFlight, OnceSignal},
        fast_path::{self, page::WebCall},
        incoming::IncomingCall,
        response::CallResponse,
        shard::key_field::ShardLookup,
        slot::Slot,
        table::ServiceTable,
        upload::Upload,
    },
};
use outpost_proto::options::MethodDelivery;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tonic::{Status, body::Body, metadata::MetadataValue};

use super::{
    forwarded,
    intake::{BodyFormat, Intake},
    mux_server::LargeResponses,
    token_expiry::TokenExpiry,
};

/// Maximum size of an error that is sent in response headers. Larger errors are sent in trailers, because nginx rejects
/// response headers over about 4 KB by default.
const MAX_ERROR_HEADER_SIZE: usize = 2 << 10;

/// A service that authorizes gRPC requests and dispatches them using a service table.
#[derive(Clone)]
pub struct CallRouter {
    pub(super) table: Arc<ServiceTable>,
    pub(super) in_flight: TaskTracker,
    pub(super) callers: CallerKind,
    /// Authorization policy for client calls.
    pub(super) policy: CallPolicy,
    /// Maximum size of a client's request headers, in bytes.
    pub(super) max_headers: usize,
    /// Header from which to read the client address when running behind a proxy.
    pub(super) address_header: Option<HeaderName>,
    /// Request limits. This is `None` on the admin listener, which must not read a body before the client is
    /// authenticated.
    pub intake: Option<Intake>,
    pub(super) refusing: Arc<OnceSignal>,
    pub(super) large_responses: LargeResponses,
    /// ID of this node's cluster. If set, calls addressed to a different cluster are rejected.
    pub(super) cluster: Option<watch::Receiver<String>>,
}

/// A call that has passed authorization.
pub(super) struct AdmittedCall {
    slot: Arc<Slot>,
    method: MethodDelivery,
    access: ClientAccess,
    upload: Upload,
}

impl AdmittedCall {
    pub(super) fn token_expiry(&self) -> Option<TokenExpiry> {
        TokenExpiry::of(self.access.client.as_deref())
    }
}

/// A web request that has been admitted to the fast path.
pub(super) struct AdmittedPage<'a> {
    pub(super) call: WebCall<'a>,
    pub(super) token_expiry: Option<TokenExpiry>,
}

/// Information about the connection on which a request arrived.
#[derive(Debug, Clone, Default)]
pub struct CallPeer {
    /// Signal that cancels all calls on the connection.
    pub(super) canceller: CallCanceller,
    pub(super) requester: Requester,
}

/// Returns the part of an IP address that identifies a client.
///
/// For IPv6 this is the /64 prefix, because a single client often controls an entire subnet.
pub(super) fn network(address: IpAddr) -> u128 {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits() >> 64,
    }
}

/// The kind of callers that a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallerKind {
    Clients,
    /// Other nodes in the cluster, each of which forwards calls from many clients.
    Nodes,
}

impl CallRouter {
    pub fn of(table: Arc<ServiceTable>, callers: CallerKind) -> Self {
        Self {
            table,
            in_flight: TaskTracker::new(),
            callers,
            policy: CallPolicy::default(),
            max_headers: usize::MAX,
            address_header: None,
            intake: None,
            refusing: Arc::default(),
            large_responses: LargeResponses::default(),
            cluster: None,
        }
    }

    /// Returns `true` if `path` is a method that the application exposes to clients.
    pub(super) fn is_public(&self, path: &str) -> bool {
        self.table.find(path).is_ok_and(|slot| slot.is_built_in() || slot.module_info().public.contains(path))
    }

    /// Checks a client call against the header size limit and the authorization policy.
    fn client(&self, slot: &Slot, method: MethodDelivery, request: &Request<Body>) -> Result<ClientAccess, CallError> {
        let size = headers::size(request.headers());
        if size > self.max_headers {
            return Err(CallError::HeadersTooLarge { size, max: self.max_headers });
        }
        // Built-in services (health and, if enabled, reflection) do not require authorization.
        if slot.is_built_in() {
            return Ok(ClientAccess::default());
        }
        let path = request.uri().path();
        // Web modules are always public.
        if !slot.service.is_web && (method.internal || !slot.module_info().public.contains(path)) {
            return Err(self.reject_private(slot, method, path));
        }
        // Only the first message of a stream is routed, so the later ones could name other keys.
        let lookup = slot.router().and_then(|router| router.methods.get(path));
        let has_one_key = method.single_request && matches!(lookup, Some(ShardLookup::Key(_)));
        self.authorize(slot, path, request, if has_one_key { CallKey::Pending } else { CallKey::Absent })
    }

    /// Returns a future to wait for before admitting a request, if the key that signed its token is being fetched.
    ///
    /// After a key rotation, such a token is valid although we cannot verify it yet.
    pub(super) fn fetch_token_key(&self, headers: &HeaderMap) -> Option<impl Future<Output = ()> + Send + use<>> {
        self.policy.fetch_token_key(headers).filter(|_| headers::size(headers) <= self.max_headers)
    }

    /// Builds the error for a client call to a non-public method (INV-16).
    #[cold]
    fn reject_private(&self, slot: &Slot, method: MethodDelivery, path: &str) -> CallError {
        let module = slot.module().clone();
        let has_descriptors = !slot.service.deliveries.paths().is_empty();
        if has_descriptors && !slot.service.deliveries.contains(path) {
            return CallError::UnknownMethod { module, path: path.to_owned() };
        }
        let denial = if method.internal {
            CallDenial::Client { module, reason: "this method is internal".to_owned() }
        } else {
            // The path is supplied by the client, so truncate it before including it in the error.
            let method = path.rsplit('/').next().unwrap_or_default();
            CallDenial::Private { module, method: format!("{method:.200}") }
        };
        self.policy.record_denial(&denial);
        denial.into()
    }

    fn authorize(
        &self,
        slot: &Slot,
        path: &str,
        request: &Request<Body>,
        key: CallKey<'_>,
    ) -> Result<ClientAccess, CallError> {
        let certificate = request.extensions().get::<ClientCertificate>();
        Ok(self.policy.admit(slot.module(), path, request.headers(), certificate, key)?)
    }

    /// Tries to admit a bodyless web request to the fast path. `path` is the gRPC method path that represents the
    /// request.
    ///
    /// Returns `None` if the request must take the general path, which will either wait for the module or reject the
    /// request.
    pub(super) fn admit_page<'a>(
        &'a self,
        path: &'a PathAndQuery,
        request: &Request<Body>,
        peer: &CallPeer,
    ) -> Result<Option<AdmittedPage<'a>>, Status> {
        let slot = self.table.find(path.path())?;
        let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
        let size = headers::size(request.headers()) + target;
        if size > self.max_headers || self.refusing.is_set() || !WebCall::is_possible(slot) {
            return Ok(None);
        }
        let Some(reservation) = self.intake.as_ref().and_then(|intake| intake.reserve_head(size)) else {
            return Ok(None);
        };
        let client = match self.authorize(slot, path.path(), request, CallKey::Absent) {
            Ok(access) => access.client,
            Err(error) => return Err(self.refusal(slot, path.path(), error)),
        };
        let token_expiry = TokenExpiry::of(client.as_deref());
        let call = WebCall {
            slot,
            path,
            requester: self.requester(peer.requester, client.as_deref(), request.headers()),
            client: client.map(BaggageGuard::of),
            in_flight: InFlight::new(Some(self.in_flight.token()), peer.canceller.clone()),
            _reservation: reservation,
        };
        Ok(Some(AdmittedPage { call, token_expiry }))
    }

    /// Serves a gRPC call. `streams` is the connection's executor, if the call runs as a stream on it.
    pub(super) fn call(
        &self,
        mut request: Request<Body>,
        streams: Option<&StreamExecutor>,
        peer: CallPeer,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        if self.callers == CallerKind::Nodes
            && let Some(stored) = self.large_responses.fetch(request.uri().path())
        {
            return Box::pin(ready(Ok(stored)));
        }
        // Even a small message can be slow to decompress, so compressed calls never run on the connection's task.
        let is_compressed = request.headers().get(ENCODING).is_some_and(|name| name != "identity");
        let streams = if is_compressed { None } else { streams };
        let admitted = match self.admit(&mut request, grpc_format) {
            Ok(admitted) => admitted,
            Err(status) => return Box::pin(ready(Ok(status.into_http()))),
        };
        let callers = self.callers;
        let response = self.serve(admitted, request, streams, peer).map(move |call_response| match call_response {
            CallResponse::Response(response) if callers == CallerKind::Clients => Ok(with_trailers(response)),
            call_response => Ok(call_response.into_response()),
        });
        response.boxed()
    }

    /// Looks up the service for a call, authorizes the caller, and starts receiving the request body.
    ///
    /// `format` is called after authorization to determine the body format from the request headers.
    pub(super) fn admit(
        &self,
        request: &mut Request<Body>,
        format: impl FnOnce(&mut Request<Body>) -> Result<BodyFormat, CallError>,
    ) -> Result<AdmittedCall, Status> {
        let slot = self.table.find(request.uri().path())?;
        self.admit_to(slot, request, format).map_err(|error| self.refusal(slot, request.uri().path(), error))
    }

    /// The part of [`CallRouter::admit`] that runs after the service lookup.
    fn admit_to(
        &self,
        slot: &Arc<Slot>,
        request: &mut Request<Body>,
        format: impl FnOnce(&mut Request<Body>) -> Result<BodyFormat, CallError>,
    ) -> Result<AdmittedCall, CallError> {
        let is_client = self.callers == CallerKind::Clients;
        let method = slot.service.deliveries.of(request.uri().path());
        let access = if is_client { self.client(slot, method, request)? } else { ClientAccess::default() };
        if self.refusing.is_set() && !slot.is_built_in() {
            return Err(CallError::ModuleStopped { module: slot.module().clone(), epoch: slot.epoch() });
        }
        let upload = match &self.intake {
            // Internal node-to-node services enforce their own limits and must keep working when the node is
            // overloaded.
            Some(intake) if is_client || !slot.is_built_in() => {
                let format = format(request)?;
                intake.open(request, format, method.single_request)?
            }
            _ => Upload::Trusted,
        };
        Ok(AdmittedCall { slot: Arc::clone(slot), method, access, upload })
    }

    /// Converts a rejection into a status, and records it in the metrics if the caller is a client.
    fn refusal(&self, slot: &Slot, path: &str, error: CallError) -> Status {
        let lists_encodings = matches!(error, CallError::UnknownEncoding(_));
        let mut status = Status::from(error);
        if lists_encodings {
            status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static(ENCODINGS));
        }
        if self.callers == CallerKind::Clients {
            slot.service.record_client_rejection(path, status.code());
        }
        status
    }

    /// Returns the fair queuing key for a client call.
    ///
    /// In order of preference, the client is identified by its authenticated name, the address reported by a proxy, or
    /// the connection's remote address.
    fn requester(&self, of_connection: Requester, client: Option<&ClientIdentity>, headers: &HeaderMap) -> Requester {
        if let Some(client) = client {
            return of_connection.with_client(client.key());
        }
        self.forwarded_address(headers).map_or(of_connection, |address| of_connection.with_client(network(address)))
    }

    /// Returns the client address reported by a proxy, if any.
    pub(super) fn forwarded_address(&self, headers: &HeaderMap) -> Option<IpAddr> {
        forwarded::address(headers, self.address_header.as_ref()?)
    }

    /// Serves a call that has already been admitted.
    pub(super) fn serve(
        &self,
        AdmittedCall { slot, method, access: ClientAccess { client, key_check }, mut upload }: AdmittedCall,
        mut request: Request<Body>,
        streams: Option<&StreamExecutor>,
        CallPeer { canceller, requester }: CallPeer,
    ) -> impl Future<Output = CallResponse> + Send + use<> {
        // Built-in calls don't delay shutdown, because a health watch can stay open indefinitely.
        let token = if slot.is_built_in() { None } else { Some(self.in_flight.token()) };
        let in_flight = InFlight::new(token, canceller.clone());
        // Only its HTTP response shows whether a web request is a stream, so `WebIngress` limits those.
        let token_expiry = if method.unary || slot.service.is_web { None } else { TokenExpiry::of(client.as_deref()) };
        if let Some(expiry) = token_expiry {
            request = request.map(|body| expiry.limit_requests(body));
        }
        let mut task = CallTask::Own;
        let (origin, (arrival, held)) = match self.callers {
            CallerKind::Nodes => (CallOrigin::Node, ForwardedContext::take(request.headers_mut())),
            CallerKind::Clients => {
                // Clients must not be able to forge the headers that nodes use among themselves.
                headers::strip_request(request.headers_mut());
                // An outbox entry ID from another cluster does not exist in our store, so the call would be mistaken
                // for a duplicate.
                request.headers_mut().remove(const { HeaderName::from_static(headers::DELIVERY_ID) });
                if let Some(streams) = streams {
                    let place = match fast_path::initial_placement(&slot, request.uri().path(), method) {
                        // Many clients send the headers and the message in separate packets.
                        StreamPlacement::Inline if upload.is_incomplete() => StreamPlacement::WithConnection,
                        place => place,
                    };
                    task = CallTask::of_stream(streams, place);
                }
                let requester = self.requester(requester, client.as_deref(), request.headers());
                let held = client.map(BaggageGuard::of);
                let baggage = held.as_ref().map(BaggageGuard::id);
                (CallOrigin::Client, (ForwardedContext { baggage, requester, ..ForwardedContext::default() }, held))
            }
        };
        let module = slot.module().clone();
        let source = (origin == CallOrigin::Client).then_some(CallSource::Clients);
        let served = IncomingCall {
            slot,
            request,
            upload,
            origin,
            source,
            observation: None,
            arrival,
            client: held,
            key_check,
            in_flight: Some(in_flight),
            task,
            first_attempt: None,
            max_wait: None,
        }
        .respond();
        canceller.run_until_cancelled(Box::pin(served)).map(move |response| match (response, token_expiry) {
            (Some(response), None) => response,
            (Some(response), Some(expiry)) => CallResponse::Response(expiry.limit_call(response.into_response())),
            (None, _) => CallResponse::Response(Status::from(CallError::NodeStopping { module }).into_http()),
        })
    }
}

fn grpc_format(request: &mut Request<Body>) -> Result<BodyFormat, CallError> {
    match request.uri().query() {
        Some(query) => Err(CallError::InvalidPath(format!("{}?{query:.80}", request.uri().path()))),
        None => BodyFormat::of_grpc(request),
    }
}

/// Moves a large error status from the response headers to trailers, because some proxies reject large headers.
fn with_trailers(mut response: Response<Body>) -> Response<Body> {
    let fields = response.headers_mut();
    if !fields.contains_key("grpc-status") || headers::size(fields) <= MAX_ERROR_HEADER_SIZE {
        return response;
    }
    let mut trailers = std::mem::take(fields);
    let content_type = trailers.remove(header::CONTENT_TYPE);
    *fields = HeaderMap::from_iter(content_type.map(|content_type| (header::CONTENT_TYPE, content_type)));
    // With an empty body, hyper would send `content-length: 0`, and nginx would then ignore the trailers.
    let body = StreamBody::new(stream::iter([Ok::<Frame<Bytes>, Status>(Frame::trailers(trailers))]));
    response.map(|_| Body::new(body))
}
