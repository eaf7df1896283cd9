//! Measures how long it takes to add an index to existing entities, and how much that delays calls.

use std::{net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use outpost_tests::measure::quantile;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    client::{self, Caller as _, Connection, TIMEOUT},
    deployment::Deployment,
    options::Options,
    report::{self, Series, Target},
    tickets::{self, LIST, Updates},
};

const CALLERS: u32 = 32;
const TARGET: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Restarts a node with the ticket index. If the build takes longer than `limit`, its duration is extrapolated.
pub(crate) async fn run(deployment: &mut Deployment, limit: Duration, options: &Options) {
    let server = deployment.address();
    // Nearly every call has to load its ticket, so the restart doesn't affect the latency by emptying the memory.
    let updates = Updates { tickets: options.entities, changes_priority: true };
    let warm_up = client::run(server, updates, CALLERS as usize, options.time).await;
    if warm_up.per_second < f64::from(options.rate) * 2.0 {
        eprintln!("warning: the node only handles {:.0} calls/s; lower `--rate`", warm_up.per_second);
    }
    let mut before = Series::latency("p99 before");
    before.push(p99_during(server, updates, options.rate, sleep(options.time * options.rounds * 2)).await);

    deployment.stop_node().await;
    let started_at = Instant::now();
    deployment.start_node(true).await;
    let mut duration = None;
    let build = async {
        if timeout(limit, wait_until_ready(server)).await.is_ok() {
            duration = Some(started_at.elapsed());
        }
    };
    let mut during = Series::latency("p99 during the build");
    during.push(p99_during(server, updates, options.rate, build).await);

    let measured = match duration {
        Some(duration) => format!("{:.1} s", duration.as_secs_f64()),
        None => {
            let progress = progress(deployment).await;
            let elapsed = started_at.elapsed().as_secs_f64();
            format!("about {:.0} s (stopped at {:.0}% after {elapsed:.0} s)", elapsed / progress, progress * 100.0)
        }
    };
    let engine = deployment.engine;
    let result = match duration {
        Some(duration) => report::verdict(duration <= TARGET),
        None if started_at.elapsed() > TARGET => report::verdict(false),
        None => "unknown; increase `--minutes`",
    };
    report::print_value(engine, "index build, from process start", &measured, "at most 120 s", result);
    let work = format!("{} writes/s during the build", options.rate);
    report::print_ratio(engine, &work, &during, &before, Target::AtMost(2.0));
    if duration.is_some() {
        tickets::check_index(deployment, options.entities).await;
    }
}

async fn wait_until_ready(server: SocketAddr) {
    let mut connection = Connection::open(server).await;
    loop {
        match connection.send(LIST, "", r#"{"queue":1}"#).await.expect("call failed") {
            (200, _) => return,
            (503, _) => sleep(POLL_INTERVAL).await,
            (status, response) => panic!("unexpected status {status}: {response}"),
        }
    }
}

/// Returns the fraction of key hashes for which the index has been built.
async fn progress(deployment: &Deployment) -> f64 {
    const SWEPT: &str = "
        SELECT CAST(sum(next_hash - first_hash) AS bigint) FROM outpost_index_ranges
        WHERE module = 'tickets' AND name = 'queue'";
    deployment.database.number(SWEPT, &[]).await as f64 / 65_536.0
}

/// Makes `rate` calls per second until `activity` completes, and returns their p99 latency in milliseconds.
async fn p99_during(server: SocketAddr, updates: Updates, rate: u32, activity: impl Future<Output = ()>) -> f64 {
    let stop = CancellationToken::new();
    let spacing = Duration::from_secs(1) / rate;
    let started_at = Instant::now();
    let callers =
        (0..CALLERS).map(|index| pace(server, updates, started_at + spacing * index, spacing * CALLERS, &stop));
    let (latencies, ()) = tokio::join!(join_all(callers), async {
        activity.await;
        stop.cancel();
    });
    quantile(latencies.concat(), 0.99)
}

/// Makes one call per `interval`, starting at `due`, and returns the latencies in milliseconds.
async fn pace(
    server: SocketAddr,
    mut updates: Updates,
    mut due: Instant,
    interval: Duration,
    stop: &CancellationToken,
) -> Vec<f64> {
    let mut connection = Connection::open(server).await;
    let mut latencies = Vec::new();
    while !stop.is_cancelled() {
        // Measure a late call from its scheduled start, so that a stall counts for every call that it delays.
        let mut started_at = due;
        if due > Instant::now() {
            sleep_until(due).await;
            started_at = Instant::now();
        }
        let result = timeout(TIMEOUT, updates.call(&mut connection)).await;
        result.expect("timed out waiting for a response").expect("call failed");
        latencies.push(started_at.elapsed().as_secs_f64() * 1000.0);
        due += interval;
    }
    latencies
}
