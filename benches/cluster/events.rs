//! Benchmarks events and one-way calls on SQLite and PostgreSQL, with synchronous commits.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use outpost::{App, ConfigSources};
use outpost_testkit::{TestCluster, nodes, until};
use outpost_tests::{
    measure::{Process, connect, drive, median, runtime},
    post::{
        self, Desk,
        v1::{
            Batch, JournalHandle, Note, SourceHandle, Switch, journal_client::JournalClient,
            source_client::SourceClient,
        },
    },
    postgres::Postgres,
};
use tokio::time::{Instant, sleep};
use wallets::v1::{DepositRequest, TransferRequest, WalletHandle};

use crate::{
    plan::Plan,
    report::{Cell, Report, hundredths, whole},
    rounds::{median_of, progress, ratio},
    served,
    store::{Engine, fresh_metrics},
};

const CALLERS: usize = 256;
const KEYS: usize = 20_000;
const WALLETS: usize = 1000;
const BACKLOG: usize = 1_000_000;

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("events", "events and one-way calls");
    let dir = tempfile::tempdir().expect("failed to create temporary directory");
    runtime(2).block_on(async {
        let server = Postgres::with("").await;
        for engine in [Engine::Sqlite(dir.path()), Engine::Postgres(&server)] {
            let mut rows = writes(&engine, plan).await;
            rows.push(latency(&engine).await);
            rows.push(transfers(&engine, plan).await);
            let (row, mib) = backlog(&engine).await;
            rows.push(row);
            report.table(engine.name(), &["workload", "result", "baseline", "baseline result", "vs. baseline"], rows);
            report.note(&format!("The backlog increased the node's RSS by {mib:.0} MiB."));
        }
    });
}

fn program(desk: &Arc<Desk>) -> App {
    App::new("post", "1.0.0").add(post::lone_source()).add(post::journal(desk))
}

async fn start(engine: &Engine<'_>, count: usize) -> (TestCluster, Arc<Desk>) {
    let desk = Arc::new(Desk::default());
    let shared = Arc::clone(&desk);
    let setup = nodes(count).without_relays().set("store.url", &engine.new_store().await);
    (setup.set("metrics.listen", "127.0.0.1:0").start(move || program(&shared)).await, desk)
}

fn batch(key: usize, notes: u32) -> Batch {
    Batch { key: key.to_string(), notes, padding: 100, ..Batch::default() }
}

/// Returns the throughput in calls per second, including the time needed to deliver everything that the calls sent.
async fn delivered_rate(cluster: &TestCluster, load: impl Future<Output = u32>) -> f64 {
    let started_at = Instant::now();
    let calls = load.await;
    cluster.wait_idle().await;
    f64::from(calls) / started_at.elapsed().as_secs_f64()
}

async fn writes(engine: &Engine<'_>, plan: &Plan) -> Vec<Vec<Cell>> {
    let (cluster, desk) = start(engine, 1).await;
    let sources: SourceHandle = cluster.handle("n1");
    for first in (0..KEYS).step_by(1000) {
        join_all((first..first + 1000).map(|key| sources.publish(batch(key, 0)))).await;
    }
    let load = async |callers: usize, notes: u32| {
        let sources = sources.clone();
        let write = move |_| {
            let sources = sources.clone();
            async move { drop(sources.publish(batch(rand::random_range(0..KEYS), notes)).await.expect("write failed")) }
        };
        drive(callers, plan.time, write).await
    };
    let commits = async || fresh_metrics(&cluster).await.sum("outpost_store_batch_size_count", &[]);
    let mut rounds = [const { Vec::new() }; 7];
    for round in 0..plan.rounds {
        progress("events", round, plan.rounds);
        for notes in [0, 1] {
            let before = commits().await;
            let alone = load(1, notes).await;
            rounds[notes as usize].push(alone.rate);
            rounds[2 + notes as usize].push((commits().await - before) / f64::from(alone.calls));
        }
        rounds[4].push(load(CALLERS, 0).await.rate);
        rounds[5].push(delivered_rate(&cluster, async { load(CALLERS, 1).await.calls }).await);
        desk.latch.shut(true);
        rounds[6].push(load(CALLERS, 1).await.rate);
        desk.latch.shut(false);
        cluster.wait_idle().await;
    }
    let row = |workload: &str, own: &[f64], other: &[f64], cell: fn(f64) -> Cell| {
        let [metric, others] = [own, other].map(|rounds| cell(median_of(rounds, |it| *it)));
        vec![workload.into(), metric, "no event".into(), others, hundredths(ratio(own, other, |it| *it))]
    };
    vec![
        row("1 client, one delivered event per write (writes/s)", &rounds[1], &rounds[0], whole),
        row("1 client, commits per write", &rounds[3], &rounds[2], hundredths),
        row("256 clients, one delivered event per write (writes/s)", &rounds[5], &rounds[4], whole),
        row("256 clients, subscriber stalled (writes/s)", &rounds[6], &rounds[4], whole),
    ]
}

/// Measures the latency from commit to delivery. The caller runs in the same process as the publisher, so the time of
/// the response approximates the time of the commit.
async fn latency(engine: &Engine<'_>) -> Vec<Cell> {
    const SAMPLES: usize = 300;
    const PAUSE: Duration = Duration::from_millis(5);
    let (cluster, desk) = start(engine, 2).await;
    cluster.move_module("source", "n1").await;
    cluster.move_module("journal", "n2").await;
    let sources: SourceHandle = cluster.handle("n1");
    let journal: JournalHandle = cluster.handle("n1");
    let mut arrivals = desk.arrivals.subscribe();
    let mut events = Vec::new();
    let mut calls = Vec::new();
    for key in 0..SAMPLES {
        sources.publish(batch(key, 1)).await.expect("write failed");
        let committed = Instant::now();
        let arrived =
            arrivals.wait_for(|all| all.len() > 2 * key).await.expect("the sender outlives the benchmark")[2 * key].at;
        events.push((arrived - committed).as_secs_f64() * 1e6);
        sleep(PAUSE).await;
        let sent = Instant::now();
        journal.on_note(Note { padding: vec![0; 100], ..Note::default() }).await.expect("call failed");
        calls.push(sent.elapsed().as_secs_f64() * 1e6);
        sleep(PAUSE).await;
    }
    let event = median(events);
    let call = median(calls);
    let workload = "latency from commit to remote subscriber, p50 (µs)";
    vec![workload.into(), whole(event), "remote call".into(), whole(call), hundredths(event / call)]
}

async fn transfers(engine: &Engine<'_>, plan: &Plan) -> Vec<Cell> {
    let cluster = nodes(1).set("store.url", &engine.new_store().await).start(wallets::app).await;
    let wallets: WalletHandle = cluster.handle("n1");
    join_all((0..WALLETS).map(|key| wallets.deposit(DepositRequest { owner: key.to_string(), cents: 1 << 30 }))).await;
    let load = async |transfers: bool| {
        let wallets = wallets.clone();
        let call = move |_| {
            let wallets = wallets.clone();
            let [owner, to] = [(); 2].map(|()| rand::random_range(0..WALLETS).to_string());
            async move {
                match transfers {
                    true => wallets.transfer(TransferRequest { owner, to, cents: 1 }).await.expect("transfer failed"),
                    false => wallets.deposit(DepositRequest { owner, cents: 1 }).await.expect("deposit failed"),
                };
            }
        };
        drive(CALLERS, plan.time * 2, call).await
    };
    let mut deposits = Vec::new();
    let mut paid = Vec::new();
    for round in 0..plan.rounds {
        progress("transfers", round, plan.rounds);
        deposits.push(load(false).await.rate);
        paid.push(delivered_rate(&cluster, async { load(true).await.calls }).await);
    }
    let [own, other] = [&paid, &deposits].map(|rounds| whole(median_of(rounds, |it| *it)));
    let workload = "completed transfers between 1,000 wallets (transfers/s)";
    vec![workload.into(), own, "deposits".into(), other, hundredths(ratio(&paid, &deposits, |it| *it))]
}

/// Runs a node that hosts both the publisher and the subscriber, using the store at `url`.
pub(crate) fn serve(url: &str) {
    let sources = ConfigSources::on_free_ports().set("store.url", url);
    let node =
        async { served::announce(program(&Arc::default()).start(&sources).await.expect("failed to start node")).await };
    runtime(2).block_on(node);
}

/// Builds up a backlog and then drains it. Returns a table row with both rates, and the peak growth of the node's RSS
/// in MiB.
async fn backlog(engine: &Engine<'_>) -> (Vec<Cell>, f64) {
    let (node, addresses) = Process::serving(&format!("events {}", engine.new_store().await), None);
    let channel = connect(addresses[0]).await;
    let hold = async |is_on| {
        let held = JournalClient::new(channel.clone()).hold(Switch { is_on }).await;
        held.map(|taken| taken.get_ref().number as usize).map_err(|status| status.to_string())
    };
    let write = async |changes: usize, notes: u32| {
        let caller = async |first: usize| {
            for change in (first..changes).step_by(CALLERS) {
                let batch = batch(change % KEYS, notes);
                SourceClient::new(channel.clone()).publish(batch).await.expect("write failed");
            }
        };
        join_all((0..CALLERS).map(caller)).await;
    };
    until("the node", async || hold(true).await).await;
    write(KEYS, 0).await;
    let before_kib = node.resident_kib();
    let started_at = Instant::now();
    write(BACKLOG, 1).await;
    let written = BACKLOG as f64 / started_at.elapsed().as_secs_f64();
    let started_at = Instant::now();
    let mut peak_kib = node.resident_kib();
    while hold(false).await.expect("failed to query the journal") < BACKLOG {
        peak_kib = peak_kib.max(node.resident_kib());
        sleep(Duration::from_millis(50)).await;
    }
    let drained = BACKLOG as f64 / started_at.elapsed().as_secs_f64();
    let workload = "draining a backlog of 1M events (events/s)";
    let row = vec![workload.into(), whole(drained), "publishing".into(), whole(written), hundredths(drained / written)];
    (row, peak_kib.saturating_sub(before_kib) as f64 / 1024.0)
}
