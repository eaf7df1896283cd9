//! Checks that calling a local module through a handle allocates no more than calling the trait directly, except for
//! calls that are sampled for timing (INV-10).

use std::{alloc::System, sync::Arc};

use futures_util::FutureExt as _;
use outpost::{App, BoxError, ConfigSources, Module};
use outpost_tests::v1::{
    Answer, Ask, RelayHandle,
    relay_server::{Relay, RelayServer},
};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use tonic::{Request, Response, Status};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

struct Echo;

#[tonic::async_trait]
impl Relay for Echo {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        Ok(Response::new(Answer { payload: request.into_inner().payload, ..Answer::default() }))
    }
}

fn ask() -> Request<Ask> {
    Request::new(Ask { payload: vec![0; 100], ..Ask::default() })
}

/// Returns the number of allocations and bytes allocated by 1,000 calls.
///
/// Each call completes on its first poll, so no other task can run in between. The node's background threads can still
/// allocate, so we measure several times and take the minimum.
fn allocated<F: Future<Output = Result<Response<Answer>, Status>>>(call: impl Fn() -> F) -> (usize, usize) {
    let run = || call().now_or_never().expect("echo completes on the first poll").expect("echo never fails");
    run();
    let counted = (0..150).map(|_| {
        let region = Region::new(ALLOCATOR);
        for _ in 0..1000 {
            drop(run());
        }
        let change = region.change();
        (change.allocations + change.reallocations, change.bytes_allocated)
    });
    counted.min().expect("the range is not empty")
}

#[test]
fn local_call_allocates_no_more_than_a_trait_call() {
    // A current-thread runtime only runs tasks inside `block_on`, so no task allocates during the measurement.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let factory = || async { Ok::<_, BoxError>(RelayServer::new(Echo)) };
    let app = App::new("echo", "1").add(Module::new("echo", factory));
    let node = runtime.block_on(app.start(&ConfigSources::on_free_ports())).unwrap();
    let handle: RelayHandle = node.handle().unwrap();
    let plain: Arc<dyn Relay> = Arc::new(Echo);

    let _context = runtime.enter();
    // With the clock paused, the sampling rate drops as it would under full load, so most batches contain no sampled
    // call.
    tokio::time::pause();
    let plain = allocated(|| plain.unary(ask()));
    let local = allocated(|| handle.unary(ask()));
    assert_eq!(plain.0, 2000, "expected one allocation for the payload and one for the boxed future");
    assert_eq!(local, plain, "(allocations, bytes) should be equal for handle calls and trait calls");
}
