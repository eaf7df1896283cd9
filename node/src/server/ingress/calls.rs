//! Admits gRPC requests by the policy, and passes them to the services of a table.

use std::{convert::Infallible, future::ready, sync::Arc};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture, stream};
use http::{HeaderMap, Request, Response, header};
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tonic::{Status, body::Body};

use super::mux_server::LargeResponses;
use crate::{
    call::{
        ending::{CutOff, InFlight, Signal},
        fast_path,
        incoming::IncomingCall,
        slot::Slot,
        table::Table,
    },
    context::{arrival::Arrival, caller::BaggageGuard, error::CallError, headers, origin::Origin},
    machine::StreamExecutor,
    observe::figures::Source,
    security::{CallPolicy, Client, ClientCertificate},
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
    pub(super) refusing: Arc<Signal>,
    pub(super) parcels: LargeResponses,
    /// The id of this node's cluster, if calls for other clusters are to be refused.
    pub(super) cluster: Option<watch::Receiver<String>>,
}

/// A call that the policy allows.
pub(super) struct AdmittedCall {
    slot: Arc<Slot>,
    client: Option<Arc<Client>>,
}

impl AdmittedCall {
    /// Counts a client's call that does not begin after all.
    pub(super) fn refuse(&self, request: &Request<Body>, status: Status) -> Status {
        self.slot.service.refused_client(request.uri().path(), status.code());
        status
    }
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
    pub(super) fn of(table: Arc<Table>, callers: Callers) -> Self {
        Self {
            table,
            in_flight: TaskTracker::new(),
            callers,
            policy: CallPolicy::default(),
            max_headers: usize::MAX,
            refusing: Arc::default(),
            parcels: LargeResponses::default(),
            cluster: None,
        }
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
        Ok(self.policy.admit(
            slot.module(),
            slot.facts().exposed,
            request.uri().path(),
            request.headers(),
            request.extensions().get::<ClientCertificate>(),
        )?)
    }

    /// Serves a call. `streams` is the executor of the connection, if the call has a stream there.
    pub(super) fn call(
        &self,
        request: Request<Body>,
        streams: Option<&StreamExecutor>,
        cut: CutOff,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        if self.callers == Callers::Nodes
            && let Some(parcel) = self.parcels.fetch(request.uri().path())
        {
            return Box::pin(ready(Ok(parcel)));
        }
        let (admitted, callers) = match self.admit(&request) {
            Ok(admitted) => (admitted, self.callers),
            Err(status) => return Box::pin(ready(Ok(status.into_http()))),
        };
        let finish = move |response| Ok(if callers == Callers::Clients { with_trailers(response) } else { response });
        self.serve(admitted, request, streams, cut).map(finish).boxed()
    }

    /// Finds the service of a call, and checks that the caller may call it now.
    pub(super) fn admit(&self, request: &Request<Body>) -> Result<AdmittedCall, Status> {
        let call = AdmittedCall { slot: Arc::clone(self.table.find(request.uri().path())?), client: None };
        let slot = &call.slot;
        let is_client = self.callers == Callers::Clients;
        let refused = match if is_client { self.client(slot, request) } else { Ok(None) } {
            Ok(client) if slot.is_built_in() || !self.refusing.is_given() => {
                return Ok(AdmittedCall { client, ..call });
            }
            Ok(_) => CallError::Stopped { module: slot.module().clone(), epoch: slot.epoch() },
            Err(refused) => refused,
        };
        Err(if is_client { call.refuse(request, refused.into()) } else { refused.into() })
    }

    /// Serves a call that was admitted.
    pub(super) fn serve(
        &self,
        AdmittedCall { slot, client }: AdmittedCall,
        mut request: Request<Body>,
        streams: Option<&StreamExecutor>,
        cut: CutOff,
    ) -> impl Future<Output = Response<Body>> + Send + use<> {
        let in_flight = InFlight::new((!slot.is_built_in()).then(|| self.in_flight.token()), cut.clone());
        let mut stays = None;
        let (origin, (arrival, held)) = match self.callers {
            Callers::Nodes => (Origin::Node, Arrival::take(request.headers_mut())),
            Callers::Clients => {
                headers::strip_request(request.headers_mut());
                // A call that is only forwarded costs less in the connection's task.
                stays = streams.filter(|_| fast_path::passes_on(&slot, request.uri().path())).cloned();
                if let Some(streams) = &stays {
                    streams.next_stays();
                }
                let held = client.map(BaggageGuard::of);
                (Origin::Client, (Arrival { baggage: held.as_ref().map(BaggageGuard::id), ..Arrival::default() }, held))
            }
        };
        let module = slot.module().clone();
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
            first_attempt: None,
        }
        .serve();
        async move {
            cut.unless_cut(served).await.unwrap_or_else(|| Status::from(CallError::NodeStops { module }).into_http())
        }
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
