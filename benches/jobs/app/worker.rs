//! The receiver of the jobs, which only counts them.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};

use outpost::BoxError;
use tokio::sync::Notify;
use tonic::{Request, Response, Status};

use crate::v1::worker_server::{Worker, WorkerServer};

static RUNS: AtomicU32 = AtomicU32::new(0);
static IS_STALLED: AtomicBool = AtomicBool::new(false);
static RELEASED: Notify = Notify::const_new();

/// Returns the number of jobs that have run.
pub(super) fn runs() -> u32 {
    RUNS.load(SeqCst)
}

/// Makes jobs wait until [`release`] is called.
pub(super) fn stall() {
    IS_STALLED.store(true, SeqCst);
}

pub(super) fn release() {
    IS_STALLED.store(false, SeqCst);
    RELEASED.notify_waiters();
}

pub(super) async fn new() -> Result<WorkerServer<JobCounter>, BoxError> {
    Ok(WorkerServer::new(JobCounter))
}

pub(super) struct JobCounter;

#[tonic::async_trait]
impl Worker for JobCounter {
    async fn run(&self, _: Request<()>) -> Result<Response<()>, Status> {
        // Create the future before checking the flag, so that a concurrent release cannot be missed.
        let released = RELEASED.notified();
        if IS_STALLED.load(SeqCst) {
            released.await;
        }
        RUNS.fetch_add(1, SeqCst);
        Ok(Response::new(()))
    }
}
