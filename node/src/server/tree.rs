//! Collects the supervision tree of the cluster. Each node knows only its own part, and is asked when an operator looks.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use outpost_proto::{
    admin::v1::{SupervisedNode, TreeResponse},
    cluster::v1::{
        ReportRequest,
        supervision_client::SupervisionClient,
        supervision_server::{Supervision, SupervisionServer},
    },
};
use tonic::{Code, Request, Response, Status};

use super::view::{Facts, View};
use crate::call::CallError;

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the service by which other nodes ask for this node's part.
pub(crate) fn server(
    facts: Arc<Facts>,
    cluster: tokio::sync::watch::Receiver<String>,
) -> SupervisionServer<impl Supervision> {
    SupervisionServer::new(Reporter { facts, cluster })
}

struct Reporter {
    facts: Arc<Facts>,
    cluster: tokio::sync::watch::Receiver<String>,
}

#[tonic::async_trait]
impl Supervision for Reporter {
    async fn report(&self, request: Request<ReportRequest>) -> Result<Response<SupervisedNode>, Status> {
        if request.get_ref().cluster != *self.cluster.borrow() {
            return Err(CallError::OtherCluster.into());
        }
        Ok(Response::new(SupervisedNode { modules: self.facts.supervised(), ..SupervisedNode::default() }))
    }
}

/// Asks all nodes at once. A node that does not answer is listed with the reason.
pub(super) async fn collect(facts: &Facts, view: &View) -> TreeResponse {
    let state = Arc::clone(&view.log.state().borrow());
    let members = Arc::clone(&view.members.borrow());
    let mut asked = Vec::new();
    for (name, member) in members.iter().filter(|(name, _)| state.incarnation(name).is_some()) {
        let request = ReportRequest { cluster: state.cluster.clone() };
        asked.push(async move {
            let modules = match member.alive {
                _ if *name == view.me => Ok(facts.supervised()),
                true => ask(view.log.channel(member.address, name), request).await.map(|node| node.modules),
                false => Err("the node is dead".to_owned()),
            };
            let (modules, error) = modules.map_or_else(|error| (Vec::new(), error), |modules| (modules, String::new()));
            SupervisedNode { name: name.to_string(), modules, error }
        });
    }
    TreeResponse { nodes: join_all(asked).await }
}

async fn ask(channel: tonic::transport::Channel, request: ReportRequest) -> Result<SupervisedNode, String> {
    match tokio::time::timeout(TIMEOUT, SupervisionClient::new(channel).report(request)).await {
        Ok(Ok(node)) => Ok(node.into_inner()),
        Ok(Err(status)) if status.code() == Code::Unimplemented => {
            Err("the node's version has no supervision".to_owned())
        }
        Ok(Err(status)) => Err(format!("the node does not answer: {}", status.message())),
        Err(_) => Err(format!("the node did not answer within {TIMEOUT:?}")),
    }
}
