//! Measures how closely a cluster follows a rate limit while its modules move.
//!
//! The three nodes run in this process, so that all arrivals are timed with the same clock.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use outpost::{App, BoxError, Entity, Module, Outbox, Queue, Rate, Shards};
use outpost_testkit::{TestCluster, nodes};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Request, Response, Status};

use crate::{
    cli::usage_error,
    contender::UNFINISHED_ROWS,
    database::Database,
    options::Options,
    ratio::{print_value, verdict},
    v1::{
        Count, LimitedHandle, SendRequest, SendersHandle,
        limited_server::{Limited, LimitedCall, LimitedServer},
        senders_server::KeyedSenders,
    },
};

const LIMIT: u32 = 100;
/// The number of calls that the limit allows in 100 ms.
const BURST: u32 = 10;
const TOLERANCE: f64 = 0.05;
const SENDER_SHARDS: u16 = 4;
/// Number of entities that the backlog is spread across.
const SENDERS: u32 = 100;
/// The modules that are moved, in turn.
const MOVED: [&str; 6] = ["senders/0", "limited", "senders/1", "limited", "senders/2", "senders/3"];
const MOVE_INTERVAL: Duration = Duration::from_secs(1);
const SECOND: Duration = Duration::from_secs(1);

pub(crate) async fn run(options: &Options) {
    if f64::from(options.backlog) < 2.0 * f64::from(LIMIT) * options.job_time.as_secs_f64() {
        usage_error("the backlog would run out during `rate`; increase `--backlog` or reduce `--job-seconds`");
    }
    let database = Database::start().await;
    let receiver = Receiver::default();
    let shared = receiver.clone();
    let setup = nodes(3).without_relays().set("store.url", &database.server.url());
    let cluster = setup.start(move || app(shared.clone())).await;

    let senders: SendersHandle = cluster.handle("n1");
    let calls = options.backlog.div_ceil(SENDERS);
    for key in 0..SENDERS {
        senders.send(SendRequest { key: key.to_string(), calls }).await.expect("failed to build up the backlog");
    }

    let started_at = Instant::now();
    let ends_at = started_at + options.job_time;
    let moves = move_until(&cluster, ends_at).await;
    let pending = database.count_rows(UNFINISHED_ROWS).await;
    let mut arrivals = receiver.arrivals.lock().expect("the lock is never poisoned").clone();
    arrivals.sort_unstable();
    assert!(pending > 0, "expected the backlog to last until the end");
    assert!(pending + arrivals.len() as u32 >= calls * SENDERS, "expected every call to be pending or delivered");

    let measured = arrivals.iter().filter(|at| (started_at..ends_at).contains(at)).count();
    let mean = measured as f64 / options.job_time.as_secs_f64();
    let is_accurate = (mean / f64::from(LIMIT) - 1.0).abs() <= TOLERANCE;
    let work = format!("mean rate, backlog of {}, {moves} moves", calls * SENDERS);
    print_value("rate", &work, &format!("{mean:.1} calls/s"), &format!("{LIMIT}, within 5%"), verdict(is_accurate));

    let peak = peak_per_second(&arrivals);
    let target = format!("at most {}", LIMIT + BURST);
    print_value("rate", "busiest sliding second", &format!("{peak} calls"), &target, verdict(peak <= LIMIT + BURST));
}

/// Moves one module after another until `ends_at`, and returns the number of moves.
async fn move_until(cluster: &TestCluster, ends_at: Instant) -> usize {
    let mut moves = 0;
    while Instant::now() + MOVE_INTERVAL < ends_at {
        sleep(MOVE_INTERVAL).await;
        let module = MOVED[moves % MOVED.len()];
        cluster.move_module(module, &cluster.node_without(module).await).await;
        moves += 1;
    }
    sleep_until(ends_at).await;
    moves
}

/// Returns the largest number of arrivals in any interval of one second. The arrivals must be sorted.
fn peak_per_second(arrivals: &[Instant]) -> u32 {
    let mut peak = 0;
    for (index, &first) in arrivals.iter().enumerate() {
        peak = peak.max(arrivals[index..].partition_point(|&at| at < first + SECOND));
    }
    peak as u32
}

fn app(receiver: Receiver) -> App {
    let senders = Module::entities("senders", |outbox| Sender { outbox });
    let limited = Module::new("limited", move || {
        let server = LimitedServer::new(receiver.clone());
        async move { Ok::<_, BoxError>(server) }
    });
    let queue = Queue::new(LimitedCall::receive).rate(Rate::per_second(LIMIT).burst(BURST)).unordered();
    App::new("rate", "1").add(senders.sharded(Shards::new(SENDER_SHARDS))).add(limited.stateless().queue(queue))
}

struct Sender {
    outbox: Outbox<LimitedHandle>,
}

impl KeyedSenders for Sender {
    type State = u32;

    async fn send(&self, sent: &mut Entity<u32>, request: SendRequest) -> Result<(), Status> {
        for value in 0..request.calls {
            self.outbox.send(sent, LimitedCall::receive(&Count { value }))?;
        }
        **sent += request.calls;
        Ok(())
    }
}

#[derive(Clone, Default)]
struct Receiver {
    arrivals: Arc<Mutex<Vec<Instant>>>,
}

#[tonic::async_trait]
impl Limited for Receiver {
    async fn receive(&self, _: Request<Count>) -> Result<Response<()>, Status> {
        let now = Instant::now();
        self.arrivals.lock().expect("the lock is never poisoned").push(now);
        Ok(Response::new(()))
    }
}
