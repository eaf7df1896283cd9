//! The service that the load generator calls.

use std::time::Duration;

use outpost::{BoxError, JobQueue};
use tokio::{task::JoinSet, time::Instant};
use tonic::{Request, Response, Status};

use super::{orders, worker};
use crate::v1::{
    CarriersHandle, Count, Order, OrdersHandle, ProduceRequest, ReadRequest, Step, StockHandle, WalletsHandle,
    WorkerHandle,
    driver_server::{Driver, DriverServer},
    worker_server::WorkerCall,
};

/// Number of producers that build up a backlog.
const FILLERS: u32 = 512;

pub(super) async fn new(
    jobs: JobQueue<WorkerHandle>,
    orders: OrdersHandle,
    stock: StockHandle,
    wallets: WalletsHandle,
    carriers: CarriersHandle,
) -> Result<DriverServer<DriverService>, BoxError> {
    Ok(DriverServer::new(DriverService { jobs, orders, stock, wallets, carriers }))
}

pub(super) struct DriverService {
    jobs: JobQueue<WorkerHandle>,
    orders: OrdersHandle,
    stock: StockHandle,
    wallets: WalletsHandle,
    carriers: CarriersHandle,
}

#[tonic::async_trait]
impl Driver for DriverService {
    async fn checkout(&self, request: Request<Order>) -> Result<Response<Count>, Status> {
        let finished = orders::subscribe(&request.get_ref().id);
        self.orders.place(request.into_inner()).await?;
        let value = finished.await.map_err(|_| Status::already_exists("duplicate order ID"))?;
        Ok(Response::new(Count { value }))
    }

    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<Count>, Status> {
        let ReadRequest { participant, key } = request.into_inner();
        let response = match participant.as_str() {
            "stock" => self.stock.read(Step { key }).await?,
            "wallets" => self.wallets.read(Step { key }).await?,
            "carriers" => self.carriers.read(Step { key }).await?,
            _ => return Err(Status::not_found(format!("participant `{participant}` not found"))),
        };
        Ok(Response::new(response.into_inner()))
    }

    async fn produce(&self, request: Request<ProduceRequest>) -> Result<Response<Count>, Status> {
        let ProduceRequest { producers, millis } = request.into_inner();
        let ends_at = Instant::now() + Duration::from_millis(millis.into());
        let mut tasks = JoinSet::new();
        for _ in 0..producers {
            tasks.spawn(enqueue_while(self.jobs.clone(), move |_| Instant::now() < ends_at));
        }
        total(tasks).await
    }

    async fn fill(&self, request: Request<Count>) -> Result<Response<Count>, Status> {
        worker::stall();
        let backlog = request.get_ref().value;
        let mut tasks = JoinSet::new();
        for filler in 0..FILLERS {
            tasks.spawn(enqueue_while(self.jobs.clone(), move |enqueued| enqueued * FILLERS + filler < backlog));
        }
        total(tasks).await
    }

    async fn release(&self, _: Request<()>) -> Result<Response<()>, Status> {
        worker::release();
        Ok(Response::new(()))
    }

    async fn runs(&self, _: Request<()>) -> Result<Response<Count>, Status> {
        Ok(Response::new(Count { value: worker::runs() }))
    }
}

/// Enqueues one job at a time while `condition` holds for the number enqueued so far, and returns that number.
async fn enqueue_while(jobs: JobQueue<WorkerHandle>, condition: impl Fn(u32) -> bool) -> Result<u32, Status> {
    let mut enqueued = 0;
    while condition(enqueued) {
        jobs.enqueue(WorkerCall::run(&())).await?;
        enqueued += 1;
    }
    Ok(enqueued)
}

async fn total(producers: JoinSet<Result<u32, Status>>) -> Result<Response<Count>, Status> {
    let value = producers.join_all().await.into_iter().sum::<Result<u32, Status>>()?;
    Ok(Response::new(Count { value }))
}
