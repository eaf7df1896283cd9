//! The outcome of a single call attempt, shared by all call paths and target kinds.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http::HeaderMap;
use http_body_util::BodyExt as _;
use outpost_core::util::LogThrottle;
use outpost_proto::id::Epoch;
use parking_lot::Mutex;
use tonic::{Code, body::Body};

use super::{module::ModuleInfo, outliers::HostId, slot::Slot};
use crate::{
    context::{
        error::CallError,
        headers,
        message::{Response, code_in},
        requester::Requester,
    },
    host::gate::GateGuard,
    link::{Link, frame},
};

static CONNECTION_LOST_LOG: Mutex<LogThrottle> = Mutex::new(LogThrottle::new());

/// The result of a call attempt: either a response or an indication that the call can be retried.
pub enum Attempt {
    /// A successful unary response, consisting of headers and a single message. Only the fast path returns this
    /// variant.
    Message(HeaderMap, Bytes),
    /// A response whose body has yet to be interpreted.
    Response(AttemptResponse),
    /// The call did not reach the module, so it is safe to retry.
    NotRun(RetryWhen),
}

/// Specifies when to retry a call that did not reach its module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryWhen {
    /// Retry immediately.
    Immediately,
    /// Retry after a short delay. Used when a host is unreachable, because there is no notification when the host
    /// recovers.
    AfterDelay,
    /// Retry when the slot's routing target changes or an admission gate opens.
    AfterChange,
    /// Retry once the module has started on this node. No timeout applies, because module startup has its own timeout.
    AfterStart,
}

impl Attempt {
    /// Applies [`AttemptResponse::with_outlier_detection`] if the attempt produced a response.
    pub(crate) fn with_outlier_detection(self, slot: &Slot, host_count: usize, requester: Requester) -> Self {
        if let Self::Response(response) = self {
            Self::Response(response.with_outlier_detection(slot, host_count, requester))
        } else {
            self
        }
    }

    /// Converts the attempt into a response. If the call did not reach the module, returns an error that says when to
    /// retry.
    pub(crate) fn into_attempt_response(self) -> Result<AttemptResponse, RetryWhen> {
        match self {
            Self::Message(fields, message) => Ok(AttemptResponse::of(frame::message(fields, message, ()))),
            Self::Response(response) => Ok(response),
            Self::NotRun(retry) => Err(retry),
        }
    }
}

/// A response together with information about where it came from.
pub struct AttemptResponse {
    pub response: Response,
    /// Admission permit for the call, if the module is local. It is held until the response body ends.
    pub(crate) pass: Option<GateGuard>,
    /// Remote process that sent the response, or `None` if the module is local.
    pub from: Option<Responder>,
    /// Slot that served the call, if the original slot was split while the call was in flight.
    pub shard: Option<Arc<Slot>>,
}

impl AttemptResponse {
    /// Wraps a response that does not need admission or fencing checks.
    pub(crate) fn of(response: Response) -> Self {
        Self { response, pass: None, from: None, shard: None }
    }

    /// Reports the final status of the response to the module's outlier detection.
    ///
    /// `host_count` is the number of hosts that could have served the call.
    pub(crate) fn with_outlier_detection(self, slot: &Slot, host_count: usize, requester: Requester) -> Self {
        // A module's only host is never ejected, so there is nothing to track.
        if host_count < 2 {
            return self;
        }
        let module = Arc::clone(slot.module_info());
        let host = self.from.as_ref().map_or(HostId::Local, Responder::host);
        let reporter = OutlierReporter { module, host, host_count, requester };
        reporter.note(self.response.headers());
        let response = self.response.map(|body| {
            Body::new(body.inspect_frame(move |frame| {
                if let Some(trailers) = frame.trailers_ref() {
                    reporter.note(trailers);
                }
            }))
        });
        Self { response, ..self }
    }

    /// Keeps `held` alive until the response body is dropped.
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

/// Reports the status of a response to outlier detection.
struct OutlierReporter {
    module: Arc<ModuleInfo>,
    host: HostId,
    host_count: usize,
    requester: Requester,
}

impl OutlierReporter {
    /// Records the gRPC status in the given headers or trailers, if present.
    fn note(&self, headers: &HeaderMap) {
        let Some(code) = code_in(headers) else { return };
        // Errors generated by a node say nothing about the module's health. We also ignore INTERNAL for client
        // requests: gRPC uses that code for requests that fail to decode, so a client could otherwise get a healthy
        // host ejected.
        let may_be_bad_request = code == Code::Internal && self.requester.client().is_some();
        if !may_be_bad_request && !headers::is_framework_error(headers) {
            self.module.outliers.note(&self.module.name, || self.host.clone(), code, self.host_count);
        }
    }
}

/// The remote process that responded to a call.
pub enum Responder {
    /// Another node, along with the epoch at which it served the call.
    Node(Arc<Link>, Option<Epoch>),
    /// A server of an external module.
    External(SocketAddr),
}

impl Responder {
    fn host(&self) -> HostId {
        match self {
            Self::Node(link, _) => HostId::Node(link.node.clone()),
            Self::External(server) => HostId::Server(*server),
        }
    }

    /// Logs a connection failure during a call and returns the error to report to the caller.
    pub(crate) fn connection_lost(&self, slot: &Slot, error: String) -> CallError {
        let module = slot.module().clone();
        // The error returned to the caller omits the cause, so we log it here. The log is throttled because a crash
        // fails many calls at once.
        if CONNECTION_LOST_LOG.lock().may_log() {
            let peer = match self {
                Self::Node(link, _) => link.node.to_string(),
                Self::External(server) => server.to_string(),
            };
            tracing::warn!(%module, peer, error, "connection lost during a call");
        }
        match self {
            Self::Node(link, epoch) => CallError::ConnectionLost { module, node: link.node.clone(), epoch: *epoch },
            Self::External(server) => CallError::ExternalConnectionLost { module, server: *server },
        }
    }
}
