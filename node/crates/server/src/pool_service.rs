//! The gRPC service through which other nodes reserve capacity in pools hosted on this node.

use std::{sync::Arc, task::Poll};

use futures_util::stream::{self, BoxStream, StreamExt as _};
use outpost_cluster::InstanceStage;
use outpost_proto::cluster::v1::{
    ReserveRequest, ReserveResponse,
    pool_server::{Pool, PoolServer},
};
use tonic::{Request, Response, Status};

use crate::NodeInfo;

pub fn server(node_info: Arc<NodeInfo>) -> PoolServer<impl Pool> {
    PoolServer::new(PoolReservations(node_info))
}

struct PoolReservations(Arc<NodeInfo>);

#[tonic::async_trait]
impl Pool for PoolReservations {
    type ReserveStream = BoxStream<'static, Result<ReserveResponse, Status>>;

    async fn reserve(&self, request: Request<ReserveRequest>) -> Result<Response<Self::ReserveStream>, Status> {
        let module = request.get_ref().module.as_str();
        let supervisor = self.0.supervisors().find(|supervisor| supervisor.module().as_str() == module);
        let pool = supervisor
            .and_then(|supervisor| supervisor.active_budget().borrow().pool.clone())
            .ok_or_else(|| not_hosted(module))?;
        let permit = pool.acquire_local_permit().await;
        // Check the state only after acquiring the permit, since the module may have stopped while we waited.
        let state = self.0.hosting.get().and_then(|hosting| Some(hosting.borrow().get(module)?.state));
        if state != Some(InstanceStage::Serving) {
            return Err(not_hosted(module));
        }
        // This stream never yields. It only holds the permit until the caller drops it.
        let holding = stream::poll_fn(move |_| {
            let _held = &permit;
            Poll::Pending
        });
        Ok(Response::new(holding.boxed()))
    }
}

fn not_hosted(module: &str) -> Status {
    Status::unavailable(format!("pool `{module}` is not hosted on this node"))
}
