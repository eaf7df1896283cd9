//! Benchmarks the `wallets` example on SQLite and PostgreSQL with synchronous commits, covering writes, failover and
//! pending reminders.

mod peers;

use std::{path::Path, time::Duration};

use futures_util::future::join_all;
use outpost::ConfigSources;
use outpost_proto::admin::v1::{
    Cluster, ClusterModule, EntitiesRequest, PutEntitiesRequest, StoredEntity, admin_client::AdminClient,
};
use outpost_testkit::{TestCluster, nodes, until, view::module};
use outpost_tests::{
    measure::{LoadStats, Process, connect, drive, runtime},
    postgres::Postgres,
    scrape::{Scrape, scrape},
};
use tokio::time::{Instant, sleep};
use wallets::v1::{DepositRequest, HoldRequest, WalletHandle, wallet_client::WalletClient};

use crate::{
    plan::Plan,
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{median_of, progress, ratio},
    served,
};
use peers::Baseline;

const CALLERS: usize = 256;
const KEYS: usize = 20_000;
const INACTIVE_ENTITIES: usize = 1_000_000;

/// A database engine in which fresh stores can be created.
pub(crate) enum Engine<'a> {
    Sqlite(&'a Path),
    Postgres(&'a Postgres),
}

impl Engine<'_> {
    pub(crate) fn name(&self) -> &'static str {
        if matches!(self, Self::Sqlite(_)) { "SQLite" } else { "PostgreSQL" }
    }

    pub(crate) async fn new_store(&self) -> String {
        match self {
            Self::Sqlite(dir) => format!("sqlite:{}/{}.db", dir.display(), rand::random::<u32>()),
            Self::Postgres(server) => {
                server
                    .sql("DROP SCHEMA IF EXISTS outpost, public CASCADE; CREATE SCHEMA public AUTHORIZATION shop")
                    .await;
                server.url()
            }
        }
    }
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("store", "durable entities");
    let dir = tempfile::tempdir().expect("failed to create temporary directory");
    runtime(2).block_on(async {
        let server = Postgres::with("").await;
        let engines = [Engine::Sqlite(dir.path()), Engine::Postgres(&server)];
        for engine in &engines {
            writes(engine, plan, report).await;
        }
        let mut rows = Vec::new();
        for engine in &engines {
            let (start, failover) = activations(engine).await;
            let (imported, restarted) = inactive_entities(engine).await;
            rows.push(vec![engine.name().into(), whole(start), whole(failover), whole(imported), whole(restarted)]);
        }
        let columns = [
            "engine",
            "startup, 256 shards (ms)",
            "failover, first to last shard (ms)",
            "import (entities/s)",
            "RSS after restart (MiB)",
        ];
        report.table("Shard activation, and 1M inactive entities with one reminder each", &columns, rows);
    });
}

/// Returns the current metrics of the first node. A node caches them for one second, so this waits for the cache to
/// expire. Otherwise, a short round would read the same counts before and after.
pub(crate) async fn fresh_metrics(cluster: &TestCluster) -> Scrape {
    sleep(Duration::from_secs(1)).await;
    scrape(cluster.node("n1")).await
}

async fn deposits(wallets: &WalletHandle, callers: usize, keys: usize, time: Duration) -> LoadStats {
    let wallets = wallets.clone();
    let deposit = move |_| {
        let wallets = wallets.clone();
        let request = DepositRequest { owner: rand::random_range(0..keys).to_string(), cents: 1 };
        async move { drop(wallets.deposit(request).await.expect("deposit failed")) }
    };
    drive(callers, time, deposit).await
}

async fn writes(engine: &Engine<'_>, plan: &Plan, report: &mut Report) {
    let url = engine.new_store().await;
    let cluster = nodes(1).set("store.url", &url).set("metrics.listen", "127.0.0.1:0").start(wallets::app).await;
    let wallets: WalletHandle = cluster.handle("n1");
    for first in (0..KEYS).step_by(1000) {
        join_all((first..first + 1000).map(|key| wallets.deposit(DepositRequest { owner: key.to_string(), cents: 1 })))
            .await;
    }
    let peer = match engine {
        Engine::Sqlite(dir) => Baseline::sqlite(dir),
        Engine::Postgres(server) => Baseline::postgres(server).await,
    };
    let batches = async || {
        let metrics = fresh_metrics(&cluster).await;
        ["sum", "count"].map(|part| metrics.sum(&format!("outpost_store_batch_size_{part}"), &[]))
    };
    let mut rounds = [const { Vec::new() }; 5];
    let mut sizes = Vec::new();
    for round in 0..plan.rounds {
        progress("store", round, plan.rounds);
        rounds[0].push(peer.fenced_transactions(CALLERS, plan.time).await);
        let before = batches().await;
        rounds[1].push(deposits(&wallets, CALLERS, KEYS, plan.time * 2).await);
        let after = batches().await;
        sizes.push((after[0] - before[0]) / (after[1] - before[1]));
        rounds[2].push(peer.plain_commits(plan.time).await);
        rounds[3].push(deposits(&wallets, 1, KEYS, plan.time).await);
        rounds[4].push(deposits(&wallets, 64, 1, plan.time).await);
    }
    let names = [
        "baseline: 256 clients, one fenced transaction per write",
        "Outpost: 256 clients, 20,000 keys",
        "baseline: 1 client, single-row commits",
        "Outpost: 1 client",
        "Outpost: 64 clients, 1 key",
    ];
    let row = |(name, own): (&str, &Vec<LoadStats>)| -> Vec<Cell> {
        let times = tenths(ratio(own, &rounds[0], |it| it.rate));
        let ms = |part: fn(&LoadStats) -> f64| hundredths(median_of(own, part) / 1000.0);
        vec![name.into(), whole(median_of(own, |it| it.rate)), times, ms(|it| it.p50), ms(|it| it.p99)]
    };
    let columns = ["workload", "writes/s", "vs. first baseline", "p50 (ms)", "p99 (ms)"];
    report.table(engine.name(), &columns, names.into_iter().zip(&rounds).map(row).collect());
    report
        .note(&format!("With 256 clients, the average batch contains {:.0} writes.", median_of(&sizes, |size| *size)));
    if let Engine::Postgres(server) = engine {
        let sessions = server.sql("SELECT pid FROM pg_stat_activity WHERE application_name = 'outpost'").await;
        report.note(&format!("The node uses {} database connections.", sessions.len()));
    }
}

/// Returns the time until all shards are serving after a node restart and after a failover, in milliseconds.
async fn activations(engine: &Engine<'_>) -> (f64, f64) {
    fn when(predicate: impl Fn(&ClusterModule) -> bool) -> impl Fn(&Cluster) -> Result<Instant, String> {
        move |view| predicate(module(view, "wallets")?).then(Instant::now).ok_or_else(String::new)
    }
    let serves_on = |node| when(move |it| it.state == "serving" && it.shards_on(node).count() == 256);
    let mut cluster = nodes(1).set("store.url", &engine.new_store().await).start(wallets::app).await;
    cluster.wait_until("the shards", serves_on("n1")).await;
    cluster.stop("n1").await;
    let started_at = Instant::now();
    cluster.restart("n1").await;
    let start = cluster.wait_until("the shards", serves_on("n1")).await - started_at;

    cluster.add("n2").await;
    cluster.move_module("wallets", "n2").await;
    cluster.kill("n2");
    let first = cluster.wait_until("a new owner", when(|it| it.shards_on("n1").count() > 0)).await;
    let failover = cluster.wait_until("the shards", serves_on("n1")).await - first;
    (start.as_secs_f64() * 1000.0, failover.as_secs_f64() * 1000.0)
}

/// Runs a node of the `wallets` example, using the store at `url`.
pub(crate) fn serve(url: &str) {
    // With a fixed name, the restarted node replaces the one that was killed.
    let sources = ConfigSources::on_free_ports().set("store.url", url).set("node.name", "node-1");
    runtime(2).block_on(async {
        served::announce(wallets::app().start(&sources).await.expect("failed to start node")).await
    });
}

/// Imports entities with a reminder that is due tomorrow. Returns the import rate, and the node's RSS in MiB after a
/// restart.
async fn inactive_entities(engine: &Engine<'_>) -> (f64, f64) {
    let setup = format!("store {}", engine.new_store().await);
    let (node, addresses) = Process::serving(&setup, None);
    let hold = HoldRequest { owner: "ada".to_owned(), hold: "mug".to_owned(), cents: 0, seconds: 86_400 };
    WalletClient::new(connect(addresses[0]).await).hold(hold).await.expect("failed to place hold");
    let mut admin = AdminClient::new(connect(addresses[2]).await);
    let module = "wallets".to_owned();
    let page = admin.entities(EntitiesRequest { module: module.clone(), limit: 1, ..EntitiesRequest::default() }).await;
    let model = page.expect("failed to list entities").into_inner().entities.remove(0);
    let started_at = Instant::now();
    for first in (0..INACTIVE_ENTITIES).step_by(1000) {
        let entities = (first..first + 1000).map(|key| StoredEntity { key: key.to_string().into(), ..model.clone() });
        let request = PutEntitiesRequest { module: module.clone(), entities: entities.collect(), ..Default::default() };
        // Retry, because some shards may not be serving yet.
        until("an import", async || admin.clone().put_entities(request.clone()).await.map_err(|it| it.to_string()))
            .await;
    }
    let rate = INACTIVE_ENTITIES as f64 / started_at.elapsed().as_secs_f64();
    drop(node);
    let (node, _) = Process::serving(&setup, None);
    // Give every shard time to query the store for its reminders.
    sleep(Duration::from_secs(5)).await;
    (rate, node.resident_kib() as f64 / 1024.0)
}
