//! HTTP liveness (`/livez`) and readiness (`/readyz`) probes for orchestrators such as Kubernetes.
//!
//! gRPC clients should use the `grpc.health.v1.Health` service on the ingress instead.
//!
//! Probes are read-only and return only a short status message, so they require neither TLS nor authentication.
//!
//! **Invariant:** liveness never depends on other nodes or on startup progress, because restarting the node would not
//! help. Once a node is ready, losing its peers or the store does not make it unready (INV-33).

use std::{future::ready, sync::Arc, time::Duration};

use http::{Method, StatusCode, request::Parts};
use outpost_core::machine::TcpListener;
use outpost_proto::text::names;
use outpost_security::NodeTls;
use tokio::sync::watch;

use crate::{
    NodeInfo,
    plain_http::{self, PlainResponse},
};

/// Timeout for reading a probe request and writing its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The lifecycle phase of a node, as reported by the health probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodePhase {
    /// The node is connecting to the store and registering with its cluster.
    Joining,
    /// The node has joined its cluster and is starting its initial modules.
    Starting,
    /// The node has a routing table and is accepting calls.
    Serving,
    /// A module that is still hosted on this node keeps failing here, but is healthier on another node.
    Failing,
    Stopping,
}

impl NodePhase {
    /// Returns the reason the node should not receive traffic, or `None` if it is ready.
    fn unready(self) -> Option<&'static str> {
        match self {
            Self::Joining => Some("the node has not joined its cluster yet\n"),
            Self::Starting => Some("the node's modules are starting\n"),
            Self::Failing => Some("a module is failing repeatedly on this node; see `outpost module tree`\n"),
            Self::Serving => None,
            Self::Stopping => Some("shutting down\n"),
        }
    }
}

/// Serves health probes until the returned future is dropped.
pub async fn serve(listener: TcpListener, phase: watch::Receiver<NodePhase>, node_info: Arc<NodeInfo>, tls: NodeTls) {
    plain_http::serve(listener, "health.listen", REQUEST_TIMEOUT, move |request: Parts| {
        ready(respond(&request.method, request.uri.path(), *phase.borrow(), readiness_problem(&node_info, &tls)))
    })
    .await;
}

/// Returns the reason this node should not receive traffic or let a rolling update proceed, if any.
///
/// Error details are omitted because the endpoint is unauthenticated.
fn readiness_problem(node_info: &NodeInfo, tls: &NodeTls) -> Option<String> {
    if tls.is_invalid() {
        return Some("this node's certificate has expired; renew `trust.certificate`\n".to_owned());
    }
    let is_checking_state = node_info.state_check_passed.get().is_none();
    if is_checking_state && node_info.unreadable().next().is_some() {
        let modules = names(node_info.unreadable().map(|supervisor| supervisor.module()));
        return Some(format!("this version cannot read the state of {modules}; see `outpost status`\n"));
    }
    if let Some(unready) = &*node_info.unready.lock() {
        return Some(match &unready.module {
            Some(module) => format!("module `{module}` has not started on this node; see `outpost status`\n"),
            None => "this node is waiting for the store or for the other nodes; see `outpost status`\n".to_owned(),
        });
    }
    is_checking_state.then(|| "checking that this version can read the state of the running version\n".to_owned())
}

fn respond(method: &Method, path: &str, phase: NodePhase, readiness_problem: Option<String>) -> PlainResponse {
    match (method, path) {
        (&Method::GET | &Method::HEAD, "/livez") => PlainResponse::text(StatusCode::OK, "ok\n"),
        (&Method::GET | &Method::HEAD, "/readyz") => match phase.unready().map(str::to_owned).or(readiness_problem) {
            None => PlainResponse::text(StatusCode::OK, "ok\n"),
            Some(reason) => PlainResponse::text(StatusCode::SERVICE_UNAVAILABLE, reason),
        },
        (_, "/livez" | "/readyz") => {
            PlainResponse::text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed; use GET\n")
        }
        _ => PlainResponse::text(StatusCode::NOT_FOUND, "not found; use /livez or /readyz\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn liveness_and_readiness_depend_on_the_phase() {
        for phase in [NodePhase::Joining, NodePhase::Starting, NodePhase::Serving, NodePhase::Stopping] {
            let ready = if phase == NodePhase::Serving { 200 } else { 503 };
            assert_eq!(respond(&Method::GET, "/livez", phase, None).status, 200, "{phase:?}");
            assert_eq!(respond(&Method::GET, "/readyz", phase, None).status, ready, "{phase:?}");
        }
        assert_eq!(respond(&Method::POST, "/livez", NodePhase::Serving, None).status, 405);
        assert_eq!(respond(&Method::GET, "/", NodePhase::Serving, None).status, 404);
    }
}
