//! Admits gRPC requests by the policy, and passes them to the services of a table.

use std::{convert::Infallible, future::ready, net::IpAddr, sync::Arc};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture, stream};
use http::{HeaderMap, HeaderName, Request, Response, header, uri::PathAndQuery};
use http_body::Frame;
use http_body_util::StreamBody;
use outpost_proto::options::MethodDelivery;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tonic::{Status, body::Body, metadata::MetadataValue};

use super::{
    forwarded,
    intake::{Format, Intake},
    mux_server::LargeResponses,
};
use crate::{
    call::{
        call_response::CallResponse,
        ending::{CutOff, InFlight, Signal},
        fast_path::{self, page::PageCall},
        incoming::IncomingCall,
        slot::Slot,
        table::Table,
        upload::Upload,
    },
    context::{
        arrival::Arrival,
        caller::BaggageGuard,
        compression::{ENCODING, ENCODINGS},
        error::CallError,
        headers,
        origin::Origin,
        requester::Requester,
    },
    executor::{CallTask, StreamExecutor, StreamPlace},
    observe::stats::Source,
    security::{CallDenial, CallPolicy, ClientCertificate, ClientIdentity},
};

/// The size from which an error's fields are sent as trailers. nginx takes no headers of more than 4,000 bytes.
const LONG_ERROR: usize = 2 << 10;

/// The service that passes gRPC requests to the services of a table.
#[derive(Clone)]
pub(super) struct Calls {
    pub(super) table: Arc<Table>,
    pub(super) in_flight: TaskTracker,
    pub(super) callers: Callers,
    /// The policy for clients' calls.
    pub(super) policy: CallPolicy,
    /// Maximum size of the headers of a client's call.
    pub(super) max_headers: usize,
    /// The header in which a proxy names the address of a client.
    pub(super) address_header: Option<HeaderName>,
    /// The bounds for requests. Operators have none: their listener must not read for a stranger.
    pub(super) intake: Option<Intake>,
    pub(super) refusing: Arc<Signal>,
    pub(super) parcels: LargeResponses,
    /// The id of this node's cluster, if calls for other clusters are to be refused.
    pub(super) cluster: Option<watch::Receiver<String>>,
}

/// A call that the policy allows.
pub(super) struct AdmittedCall {
    slot: Arc<Slot>,
    method: MethodDelivery,
    client: Option<Arc<ClientIdentity>>,
    upload: Upload,
}

/// The connection that a request has come by.
#[derive(Debug, Clone, Default)]
pub(super) struct Peer {
    /// Ends all calls of the connection.
    pub(super) cut: CutOff,
    pub(super) requester: Requester,
}

/// Returns the part of an address that stands for a client. One client may have a whole network of IPv6.
pub(super) fn network(address: IpAddr) -> u128 {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits() >> 64,
    }
}

/// The kind of callers that connect to a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Callers {
    Clients,
    /// Other nodes of the cluster. Each of them brings the calls of many clients.
    Nodes,
}

impl Calls {
    pub(super) fn of(table: Arc<Table>, callers: Callers) -> Self {
        Self {
            table,
            in_flight: TaskTracker::new(),
            callers,
            policy: CallPolicy::default(),
            max_headers: usize::MAX,
            address_header: None,
            intake: None,
            refusing: Arc::default(),
            parcels: LargeResponses::default(),
            cluster: None,
        }
    }

    /// Returns the client that makes a call, if it is known. Refuses the call if its headers are too large, or by the
    /// policy.
    fn client(
        &self,
        slot: &Slot,
        method: MethodDelivery,
        request: &Request<Body>,
    ) -> Result<Option<Arc<ClientIdentity>>, CallError> {
        let size = headers::size(request.headers());
        if size > self.max_headers {
            return Err(CallError::HeadersTooLarge { size, max: self.max_headers });
        }
        // The node's own services are open to everybody: health, and reflection if it is enabled.
        if slot.is_built_in() {
            return Ok(None);
        }
        let path = request.uri().path();
        // A web module is always public.
        if !slot.service.is_web && (method.internal || !slot.facts().public.contains(path)) {
            return Err(self.refuse_private(slot, method, path));
        }
        self.ask_policy(slot, path, request)
    }

    /// Returns the error for a client's call of a method that is not public (INV-16).
    #[cold]
    fn refuse_private(&self, slot: &Slot, method: MethodDelivery, path: &str) -> CallError {
        let module = slot.module().clone();
        let has_descriptors = !slot.service.deliveries.paths().is_empty();
        if has_descriptors && !slot.service.deliveries.knows(path) {
            return CallError::UnknownMethod { module, path: path.to_owned() };
        }
        let denial = if method.internal {
            CallDenial::Client { module, why: "this method is internal" }
        } else {
            let method = path.rsplit('/').next().unwrap_or_default();
            CallDenial::Private { module, method: format!("{method:.200}") }
        };
        self.policy.count_refusal(&denial);
        denial.into()
    }

    fn ask_policy(
        &self,
        slot: &Slot,
        path: &str,
        request: &Request<Body>,
    ) -> Result<Option<Arc<ClientIdentity>>, CallError> {
        let certificate = request.extensions().get::<ClientCertificate>();
        Ok(self.policy.admit(slot.module(), path, request.headers(), certificate)?)
    }

    /// Admits a request without a body to the fast path of pages. `path` is the method that it has as a call. Returns `None`
    /// if it has to take the general path, which waits for its module or refuses it.
    pub(super) fn admit_page<'a>(
        &'a self,
        path: &'a PathAndQuery,
        request: &Request<Body>,
        peer: &Peer,
    ) -> Result<Option<PageCall<'a>>, Status> {
        let slot = self.table.find(path.path())?;
        let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
        let size = headers::size(request.headers()) + target;
        if size > self.max_headers || self.refusing.is_given() || !PageCall::is_possible(slot) {
            return Ok(None);
        }
        let Some(reservation) = self.intake.as_ref().and_then(|intake| intake.reserve_head(size)) else {
            return Ok(None);
        };
        let client = match self.ask_policy(slot, path.path(), request) {
            Ok(client) => client,
            Err(error) => return Err(self.refusal(slot, path.path(), error)),
        };
        Ok(Some(PageCall {
            slot,
            path,
            requester: self.requester(peer.requester, client.as_deref(), request.headers()),
            client: client.map(BaggageGuard::of),
            in_flight: InFlight::new(Some(self.in_flight.token()), peer.cut.clone()),
            _reservation: reservation,
        }))
    }

    /// Serves a call. `streams` is the executor of the connection, if the call has a stream there.
    pub(super) fn call(
        &self,
        mut request: Request<Body>,
        streams: Option<&StreamExecutor>,
        peer: Peer,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        if self.callers == Callers::Nodes
            && let Some(parcel) = self.parcels.fetch(request.uri().path())
        {
            return Box::pin(ready(Ok(parcel)));
        }
        // A small message may take long to decompress.
        let is_compressed = request.headers().get(ENCODING).is_some_and(|name| name != "identity");
        let streams = if is_compressed { None } else { streams };
        let admitted = match self.admit(&mut request, grpc_format) {
            Ok(admitted) => admitted,
            Err(status) => return Box::pin(ready(Ok(status.into_http()))),
        };
        let callers = self.callers;
        let response = self.serve(admitted, request, streams, peer).map(move |call_response| match call_response {
            CallResponse::Response(response) if callers == Callers::Clients => Ok(with_trailers(response)),
            call_response => Ok(call_response.into_response()),
        });
        response.boxed()
    }

    /// Finds the service of a call, checks that the caller may call it now, and begins to receive the request. `format`
    /// reads the rest of the head.
    pub(super) fn admit(
        &self,
        request: &mut Request<Body>,
        format: impl FnOnce(&mut Request<Body>) -> Result<Format, CallError>,
    ) -> Result<AdmittedCall, Status> {
        let slot = self.table.find(request.uri().path())?;
        self.admit_to(slot, request, format).map_err(|error| self.refusal(slot, request.uri().path(), error))
    }

    /// Does the work of [`Calls::admit`] once the service is known.
    fn admit_to(
        &self,
        slot: &Arc<Slot>,
        request: &mut Request<Body>,
        format: impl FnOnce(&mut Request<Body>) -> Result<Format, CallError>,
    ) -> Result<AdmittedCall, CallError> {
        let is_client = self.callers == Callers::Clients;
        let method = slot.service.deliveries.of(request.uri().path());
        let client = if is_client { self.client(slot, method, request)? } else { None };
        if self.refusing.is_given() && !slot.is_built_in() {
            return Err(CallError::ModuleStopped { module: slot.module().clone(), epoch: slot.epoch() });
        }
        let upload = match &self.intake {
            // The services between nodes have limits of their own, and must work on a node that is full.
            Some(intake) if is_client || !slot.is_built_in() => {
                let format = format(request)?;
                intake.open(request, format, method.single_request)?
            }
            _ => Upload::Trusted,
        };
        Ok(AdmittedCall { slot: Arc::clone(slot), method, client, upload })
    }

    /// Returns the status of a refused call. A client's call also counts in the metrics.
    fn refusal(&self, slot: &Slot, path: &str, error: CallError) -> Status {
        let lists_encodings = matches!(error, CallError::UnknownEncoding(_));
        let mut status = Status::from(error);
        if lists_encodings {
            status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static(ENCODINGS));
        }
        if self.callers == Callers::Clients {
            slot.service.refused_client(path, status.code());
        }
        status
    }

    /// Returns the requester of a client's call. The client is known by its name, by the address that a proxy tells, or by
    /// the address of its connection.
    fn requester(&self, of_connection: Requester, client: Option<&ClientIdentity>, headers: &HeaderMap) -> Requester {
        if let Some(client) = client {
            return of_connection.with_client(client.key());
        }
        self.told_address(headers).map_or(of_connection, |address| of_connection.with_client(network(address)))
    }

    /// Returns the client's address, if a proxy tells it.
    pub(super) fn told_address(&self, headers: &HeaderMap) -> Option<IpAddr> {
        forwarded::address(headers, self.address_header.as_ref()?)
    }

    /// Serves a call that was admitted.
    pub(super) fn serve(
        &self,
        AdmittedCall { slot, method, client, mut upload }: AdmittedCall,
        mut request: Request<Body>,
        streams: Option<&StreamExecutor>,
        Peer { cut, requester }: Peer,
    ) -> impl Future<Output = CallResponse> + Send + use<> {
        let token = if slot.is_built_in() { None } else { Some(self.in_flight.token()) };
        let in_flight = InFlight::new(token, cut.clone());
        let mut task = CallTask::Own;
        let (origin, (arrival, held)) = match self.callers {
            Callers::Nodes => (Origin::Node, Arrival::take(request.headers_mut())),
            Callers::Clients => {
                headers::strip_request(request.headers_mut());
                // The entry of another cluster is not in this store, so its call would pass for a repeat.
                request.headers_mut().remove(const { HeaderName::from_static(headers::ENTRY) });
                if let Some(streams) = streams {
                    let place = match fast_path::first_place(&slot, request.uri().path(), method) {
                        // Many clients send the head and the message in two packets.
                        StreamPlace::Aside if upload.is_late() => StreamPlace::WithConnection,
                        place => place,
                    };
                    task = CallTask::of_stream(streams, place);
                }
                let requester = self.requester(requester, client.as_deref(), request.headers());
                let held = client.map(BaggageGuard::of);
                let baggage = held.as_ref().map(BaggageGuard::id);
                (Origin::Client, (Arrival { baggage, requester, ..Arrival::default() }, held))
            }
        };
        let module = slot.module().clone();
        let source = (origin == Origin::Client).then_some(Source::Clients);
        let served = IncomingCall {
            slot,
            request,
            upload,
            origin,
            source,
            observation: None,
            arrival,
            client: held,
            in_flight: Some(in_flight),
            task,
            first_attempt: None,
            fails_fast: false,
        }
        .respond();
        cut.unless_cut(Box::pin(served)).map(|response| match response {
            Some(response) => response,
            None => CallResponse::Response(Status::from(CallError::NodeStopping { module }).into_http()),
        })
    }
}

fn grpc_format(request: &mut Request<Body>) -> Result<Format, CallError> {
    match request.uri().query() {
        Some(query) => Err(CallError::InvalidPath(format!("{}?{query:.80}", request.uri().path()))),
        None => Format::of_grpc(request),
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
