//! Gives other nodes the seats of the pools that this node hosts.

use std::{sync::Arc, task::Poll};

use futures_util::stream::{self, BoxStream, StreamExt as _};
use outpost_proto::cluster::v1::{
    ReserveRequest, ReserveResponse,
    pool_server::{Pool, PoolServer},
};
use tonic::{Request, Response, Status};

use super::Facts;
use crate::membership::Stage;

pub(crate) fn server(facts: Arc<Facts>) -> PoolServer<impl Pool> {
    PoolServer::new(Seats(facts))
}

struct Seats(Arc<Facts>);

#[tonic::async_trait]
impl Pool for Seats {
    type ReserveStream = BoxStream<'static, Result<ReserveResponse, Status>>;

    async fn reserve(&self, request: Request<ReserveRequest>) -> Result<Response<Self::ReserveStream>, Status> {
        let module = request.get_ref().module.as_str();
        let supervisor = self.0.supervisors().find(|supervisor| supervisor.module().as_str() == module);
        let pool = supervisor
            .and_then(|supervisor| supervisor.terms().borrow().pool.clone())
            .ok_or_else(|| not_here(module))?;
        let seat = pool.own_seat().await;
        let state = self.0.hosting.get().and_then(|hosting| Some(hosting.borrow().get(module)?.state));
        if state != Some(Stage::Serving) {
            return Err(not_here(module));
        }
        // The stream never yields. It holds the seat until the caller drops it.
        let holding = stream::poll_fn(move |_| {
            let _held = &seat;
            Poll::Pending
        });
        Ok(Response::new(holding.boxed()))
    }
}

fn not_here(module: &str) -> Status {
    Status::unavailable(format!("this node is no host of a pool `{module}`"))
}
