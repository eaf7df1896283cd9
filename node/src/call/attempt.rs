//! The result of one attempt to have a call served, on any path and at any kind of place.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::BodyExt as _;
use outpost_proto::id::Epoch;
use parking_lot::Mutex;
use tonic::{Code, body::Body};

use super::{module::ModuleFacts, outliers::Host, slot::Slot};
use crate::{
    context::{
        error::CallError,
        headers,
        message::{Response, code_in},
        requester::Requester,
    },
    host::gate::Pass,
    link::{Link, frame},
    util::LogThrottle,
};

static BROKEN_CALLS: Mutex<LogThrottle> = Mutex::new(LogThrottle::new());

/// The result of an attempt that has not failed.
pub(crate) enum Attempt {
    /// The answer is one message with code OK, and these header fields. Only the fast path reads that far.
    Message(HeaderMap, Bytes),
    /// The answer is any other response.
    Response(AttemptResponse),
    /// The module did not run.
    NotRun(Retry),
}

/// The time for the next attempt, after one in which the module did not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    AtOnce,
    /// A host could not be reached. It may come back, and the slot would not tell.
    AfterPause,
    /// The slot must lead elsewhere first, or a gate must open.
    AfterChange,
    /// The module starts on this node. The wait has no limit, since the start has one.
    AfterStart,
}

impl Attempt {
    /// Has a response [judged](AttemptResponse::judged).
    pub(crate) fn judged(self, slot: &Slot, among: usize, requester: Requester) -> Self {
        if let Self::Response(response) = self { Self::Response(response.judged(slot, among, requester)) } else { self }
    }

    /// Returns the answer as a response, or the time for the next attempt.
    pub(crate) fn into_attempt_response(self) -> Result<AttemptResponse, Retry> {
        match self {
            Self::Message(fields, message) => Ok(AttemptResponse::of(frame::message(fields, message, ()))),
            Self::Response(response) => Ok(response),
            Self::NotRun(retry) => Err(retry),
        }
    }
}

/// A response, and who gave it.
pub(crate) struct AttemptResponse {
    pub(crate) response: Response,
    /// The call's place at the gate, if the module is here. Held until the body of the response ends.
    pub(crate) pass: Option<Pass>,
    /// The process that answered, if that is another one.
    pub(crate) from: Option<Responder>,
    /// The slot that answered, if the call's own slot was split meanwhile.
    pub(crate) shard: Option<Arc<Slot>>,
}

impl AttemptResponse {
    /// Returns an answer that no gate and no fence applies to.
    pub(crate) fn of(response: Response) -> Self {
        Self { response, pass: None, from: None, shard: None }
    }

    /// Tells the module's outliers how the call ends. `among` is the number of hosts that the call could go to.
    pub(crate) fn judged(self, slot: &Slot, among: usize, requester: Requester) -> Self {
        if among < 2 {
            return self;
        }
        let module = Arc::clone(slot.facts());
        let host = self.from.as_ref().map_or(Host::Here, Responder::host);
        let judge = OutlierJudge { module, host, among, requester };
        judge.note(self.response.headers());
        let response = self.response.map(|body| {
            Body::new(body.inspect_frame(move |frame| {
                if let Some(trailers) = frame.trailers_ref() {
                    judge.note(trailers);
                }
            }))
        });
        Self { response, ..self }
    }

    /// Keeps a value until the body of the response is dropped.
    pub(crate) fn holding(self, held: impl Send + 'static) -> Self {
        let response = self.response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _held = &held;
                frame
            }))
        });
        Self { response, ..self }
    }
}

/// Reports the status of one response to the outlier detection of its module.
struct OutlierJudge {
    module: Arc<ModuleFacts>,
    host: Host,
    among: usize,
    requester: Requester,
}

impl OutlierJudge {
    /// Reports the status in these headers or trailers, if they have one.
    fn note(&self, headers: &HeaderMap) {
        let Some(code) = code_in(headers) else { return };
        // A node's own error says nothing about the module. Nor does INTERNAL, if a client has chosen the bytes: it is
        // gRPC's code for a request that does not decode.
        let may_be_bad_request = code == Code::Internal && self.requester.client().is_some();
        if !may_be_bad_request && !headers::is_of_a_node(headers) {
            self.module.outliers.note(&self.module.name, || self.host.clone(), code, self.among);
        }
    }
}

/// The other process that answers a call.
pub(crate) enum Responder {
    /// A node, and the epoch that the call is served at.
    Node(Arc<Link>, Option<Epoch>),
    External(SocketAddr),
}

impl Responder {
    fn host(&self) -> Host {
        match self {
            Self::Node(link, _) => Host::Node(link.node.clone()),
            Self::External(server) => Host::Server(*server),
        }
    }

    /// Returns the error for an answer that breaks off.
    pub(crate) fn broken(&self, slot: &Slot, error: String) -> CallError {
        let module = slot.module().clone();
        // The caller's error has no details. A crash breaks many calls at once, and one line is enough for them.
        if BROKEN_CALLS.lock().may_log() {
            let peer = match self {
                Self::Node(link, _) => link.node.to_string(),
                Self::External(server) => server.to_string(),
            };
            tracing::warn!(%module, peer, error, "lost the connection during a call");
        }
        match self {
            Self::Node(link, epoch) => CallError::ConnectionLost { module, node: link.node.clone(), epoch: *epoch },
            Self::External(server) => CallError::ExternalConnectionLost { module, server: *server },
        }
    }
}
