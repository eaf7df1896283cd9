//! Answers an orchestrator's probes: whether the process is alive, and whether it serves clients. Orchestrators speak
//! plain HTTP. A gRPC client asks `grpc.health.v1.Health` at the ingress instead.
//!
//! A probe gets one word and can change nothing, so it needs neither TLS nor a right.
//!
//! **Invariant:** liveness never depends on other nodes, nor on the progress of the start, because a restart would not
//! help. There is one exception: if the cluster is lost for good, a restart is the remedy.

use std::{future::ready, sync::Arc, time::Duration};

use http::{Method, StatusCode, request::Parts};
use outpost_proto::text::names;
use tokio::sync::watch;

use super::{
    Facts,
    plain_http::{self, PlainResponse},
};
use crate::machine::TcpListener;

/// Time limit for a request and its answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The progress of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The node looks for its cluster, or waits for one.
    Joining,
    /// The node belongs to its cluster, and its first modules are about to start.
    Starting,
    /// The node takes calls, but fewer nodes vote than should in a cluster of this size.
    AwaitsVoters,
    /// The node knows where modules are, and takes calls.
    Serving,
    /// A module keeps failing here and has not left, while another node does better.
    Failing,
    /// The node's cluster is lost for good.
    Stranded {
        restart_helps: bool,
    },
    Stopping,
}

impl Phase {
    /// Returns why clients should not be sent here, or `None` if they should.
    fn unready(self) -> Option<&'static str> {
        match self {
            Self::Joining => Some("the node has not joined its cluster yet\n"),
            Self::Starting => Some("the node's modules are starting\n"),
            Self::AwaitsVoters => Some("the cluster is choosing its voters: see `outpost cluster voters`\n"),
            Self::Failing => Some("a module keeps failing on this node: see `outpost module tree`\n"),
            Self::Serving => None,
            Self::Stranded { .. } => Some("the placement log of its cluster is lost: see `outpost status`\n"),
            Self::Stopping => Some("shutting down\n"),
        }
    }
}

/// Answers probes until the future is dropped.
pub(crate) async fn serve(listener: TcpListener, phase: watch::Receiver<Phase>, facts: Arc<Facts>) {
    plain_http::serve(listener, "health.listen", REQUEST_TIMEOUT, move |asked: Parts| {
        ready(respond(&asked.method, asked.uri.path(), *phase.borrow(), readiness_problem(&facts)))
    })
    .await;
}

/// Returns why a rollout must not go on to the next node. Errors are left out, since anyone can read the response.
fn readiness_problem(facts: &Facts) -> Option<String> {
    if facts.reads_state.get().is_some() {
        return facts.unready.lock().as_ref().map(|unready| match &unready.module {
            Some(module) => format!("module `{module}` has not started on this node: see `outpost status`\n"),
            None => "this node can't use the cluster's store: see `outpost status`\n".to_owned(),
        });
    }
    let modules = names(facts.unreadable().map(|supervisor| supervisor.module()));
    Some(match facts.unreadable().next() {
        None => "this version tries to read the state of the other nodes\n".to_owned(),
        Some(_) => format!("this version can't read the state of {modules}: see `outpost status`\n"),
    })
}

fn respond(method: &Method, path: &str, phase: Phase, readiness_problem: Option<String>) -> PlainResponse {
    match (method, path) {
        (&Method::GET | &Method::HEAD, "/livez") => match phase {
            Phase::Stranded { restart_helps: true } => {
                PlainResponse::text(StatusCode::SERVICE_UNAVAILABLE, phase.unready().unwrap_or_default())
            }
            _ => PlainResponse::text(StatusCode::OK, "ok\n"),
        },
        (&Method::GET | &Method::HEAD, "/readyz") => match phase.unready().map(str::to_owned).or(readiness_problem) {
            None => PlainResponse::text(StatusCode::OK, "ok\n"),
            Some(why) => PlainResponse::text(StatusCode::SERVICE_UNAVAILABLE, why),
        },
        (_, "/livez" | "/readyz") => PlainResponse::text(StatusCode::METHOD_NOT_ALLOWED, "ask by GET\n"),
        _ => PlainResponse::text(StatusCode::NOT_FOUND, "not found; use /livez or /readyz\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn liveness_and_readiness_depend_on_the_phase() {
        for phase in [Phase::Joining, Phase::Starting, Phase::AwaitsVoters, Phase::Serving, Phase::Stopping] {
            let ready = if phase == Phase::Serving { 200 } else { 503 };
            assert_eq!(respond(&Method::GET, "/livez", phase, None).status, 200, "{phase:?}");
            assert_eq!(respond(&Method::GET, "/readyz", phase, None).status, ready, "{phase:?}");
        }
        for (restart_helps, alive) in [(true, 503), (false, 200)] {
            let phase = Phase::Stranded { restart_helps };
            assert_eq!(
                respond(&Method::GET, "/livez", phase, None).status,
                alive,
                "it is to be restarted only where that helps"
            );
            assert_eq!(respond(&Method::GET, "/readyz", phase, None).status, 503);
        }
        assert_eq!(respond(&Method::POST, "/livez", Phase::Serving, None).status, 405);
        assert_eq!(respond(&Method::GET, "/", Phase::Serving, None).status, 404);
    }
}
