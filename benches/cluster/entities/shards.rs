//! Benchmarks 256 shards on two nodes. Node `here` runs in this process and node `there` runs in a child process.

use std::{cell::Cell, time::Duration};

use futures_util::{
    StreamExt as _,
    future::{join, join_all},
    stream,
};
use outpost::{AsKey as _, ConfigSources, Node};
use outpost_proto::admin::v1::{ClusterModule, DrainRequest, MoveRequest, admin_client::AdminClient};
use outpost_tests::measure::{Process, connect, drive, median, quantile, runtime};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;

use super::{
    ACTIVE_KEYS,
    app::{PlainHandle, SHARDS, ScoreHandle, add, app, player},
};
use crate::{
    nodes::{store_in, until},
    plan::Plan,
    report::{Report, hundredths, tenths, whole},
    rounds::{median_of, progress},
    served,
    targets::Target,
};

/// Runs node `there`. `setup` has the form `STORE_URL SHARD_COUNT`.
pub(crate) fn serve(setup: &str) {
    let (store, shards) = setup.split_once(' ').expect("expected two space-separated arguments");
    let sources = ConfigSources::on_free_ports().set("node.name", "there").set("store.url", store);
    let app = app(shards.parse().expect("invalid number"));
    runtime(1).block_on(async { served::announce(app.start(&sources).await.expect("failed to start node")).await });
}

struct LocalNode {
    node: Node,
    scores: ScoreHandle,
    admin: AdminClient<Channel>,
    shards: u16,
    /// Directory of the store.
    dir: TempDir,
}

impl LocalNode {
    async fn start(balances: bool) -> Self {
        Self::with_shards(balances, SHARDS).await
    }

    async fn with_shards(balances: bool, shards: u16) -> Self {
        let dir = tempfile::tempdir().expect("failed to create temporary directory");
        let sources = ConfigSources::on_free_ports().set("node.name", "here").set("store.url", &store_in(dir.path()));
        let sources = if balances { sources } else { sources.set("cluster.max_rebalance_moves", "0") };
        let node = app(shards).start(&sources).await.expect("failed to start node");
        let admin = AdminClient::new(connect(node.admin_address().expect("the admin API should be enabled")).await);
        Self { scores: node.handle().expect("failed to get module handle"), node, admin, shards, dir }
    }

    async fn start_there(&self) -> Process {
        let setup = format!("shards {} {}", store_in(self.dir.path()), self.shards);
        let there = tokio::task::spawn_blocking(move || Process::serving(&setup, None).0)
            .await
            .expect("failed to start the second node");
        until(&self.admin, "two nodes", |view| crate::nodes::ready(view) == 2).await;
        there
    }

    /// Waits until all shards are serving and the number of shards on node `there` matches the predicate.
    async fn until_there(&self, is_wanted: impl Fn(usize) -> bool) {
        let is_settled = |it: &ClusterModule| {
            it.state == "serving" && (it.shards.is_empty() || is_wanted(it.shards_on("there").count()))
        };
        until(&self.admin, "the shards to settle", |view| view.modules.iter().all(is_settled)).await;
    }

    async fn start_move(&self, module: &str, node: &str) {
        let request = MoveRequest { module: module.to_owned(), node: node.to_owned(), ..MoveRequest::default() };
        self.admin.clone().r#move(request).await.expect("failed to start move");
    }

    async fn drain(&self, node: &str) {
        self.admin
            .clone()
            .drain(DrainRequest { node: node.to_owned(), ..DrainRequest::default() })
            .await
            .expect("failed to drain node");
    }

    /// Adds a point to each key and returns the sum of the resulting scores.
    async fn add_to_each(&self, keys: &[usize]) -> u64 {
        stream::iter(keys)
            .map(|key| add(&self.scores, *key))
            .buffer_unordered(256)
            .fold(0, async |sum, it| sum + it)
            .await
    }
}

/// Returns `count` keys that hash to the given range of the 256 shards.
fn keys(shards: std::ops::Range<u16>, count: usize) -> Vec<usize> {
    (0..).filter(|number| shards.contains(&(player(*number).id.key_hash() >> 8))).take(count).collect()
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("shards", "256 shards on two single-threaded nodes");
    for shards in [SHARDS, 1] {
        runtime(1).block_on(remote(shards, plan, report));
    }
    runtime(1).block_on(moves(plan, report));
    runtime(1).block_on(share(plan, report));
}

async fn remote(shards: u16, plan: &Plan, report: &mut Report) {
    let here = LocalNode::with_shards(false, shards).await;
    let _there = here.start_there().await;
    here.drain("here").await;
    here.until_there(|there| there == usize::from(shards)).await;
    until(&here.admin, "the node to drain", |view| {
        view.modules.iter().all(|it| it.hosts.iter().all(|host| host.node != "here"))
    })
    .await;
    // Leak the handles so that tasks can borrow them instead of cloning them for every call.
    let (scores, plain): &(ScoreHandle, PlainHandle) =
        Box::leak((here.scores.clone(), here.node.handle().expect("failed to get module handle")).into());
    let any = || player(rand::random_range(0..ACTIVE_KEYS));
    let mut rounds = Vec::new();
    for round in 0..plan.rounds {
        progress("shards", round, plan.rounds);
        let plain =
            drive(64, plan.time, move |_| async move { drop(plain.add(any()).await.expect("call failed")) }).await;
        let entity =
            drive(64, plan.time, move |_| async move { drop(scores.add(any()).await.expect("call failed")) }).await;
        let read =
            drive(64, plan.time, move |_| async move { drop(scores.get(any()).await.expect("call failed")) }).await;
        rounds.push([plain.rate, entity.rate, read.rate]);
    }
    let vs_plain = |which: usize| median_of(&rounds, |rates| rates[which] / rates[0]);
    let rows = ["plain module", "entity", "entity, read-only call"].into_iter().enumerate().map(|(which, name)| {
        vec![name.into(), whole(median_of(&rounds, |rates| rates[which])), hundredths(vs_plain(which))]
    });
    let title = format!("Remote calls, 64 in flight, {shards} shard(s)");
    report.table(&title, &["callee", "req/s", "vs. plain module"], rows.collect());
    if shards == SHARDS {
        report.target(Target::at_least("remote entity call", "throughput vs. plain module", vs_plain(1), 0.9));
    }
}

async fn moves(plan: &Plan, report: &mut Report) {
    let here = LocalNode::start(false).await;
    let keys = keys(0..1, 10_000);
    let _there = here.start_there().await;
    here.add_to_each(&keys).await;
    let calls = Cell::new(0);
    let longest = Cell::new(Duration::ZERO);
    let is_done = Cell::new(false);
    let caller = async |_| {
        while !is_done.get() {
            let started_at = Instant::now();
            add(&here.scores, keys[rand::random_range(0..keys.len())]).await;
            calls.update(|calls| calls + 1);
            sleep(Duration::ZERO).await;
            longest.update(|longest| longest.max(started_at.elapsed()));
        }
    };
    let mover = async {
        let mut gaps = Vec::new();
        for (node, there) in [("there", 1), ("here", 0)].into_iter().cycle().take(plan.moves) {
            here.start_move("score/0", node).await;
            here.until_there(|shards| shards == there).await;
            sleep(Duration::from_millis(50)).await;
            gaps.push(longest.take().as_secs_f64() * 1e3);
        }
        is_done.set(true);
        gaps
    };
    let (_, gaps) = join(join_all((0..16).map(caller)), mover).await;
    assert_eq!(here.add_to_each(&keys).await, calls.get() + 2 * keys.len() as u64, "calls were lost or duplicated");
    let row = vec![
        whole(plan.moves as f64),
        whole(calls.get() as f64),
        tenths(median(gaps.clone())),
        tenths(quantile(gaps, 1.0)),
    ];
    let columns = [
        "moves",
        "requests (none failed, lost or duplicated)",
        "longest stall, median (ms)",
        "longest stall, max (ms)",
    ];
    report.table("Moving a shard with 10,000 entities, 16 clients calling every millisecond", &columns, vec![row]);
}

async fn share(plan: &Plan, report: &mut Report) {
    let mut rounds = Vec::new();
    for _ in 0..plan.rounds.min(5) {
        let here = LocalNode::start(true).await;
        here.add_to_each(&keys(0..256, 25_600)).await;
        let started_at = Instant::now();
        let _there = here.start_there().await;
        here.until_there(|shards| shards >= 127).await;
        let share = started_at.elapsed();
        here.start_move("score", "there").await;
        here.until_there(|shards| shards == 256).await;
        let started_at = Instant::now();
        here.drain("there").await;
        here.until_there(|shards| shards == 0).await;
        rounds.push([share, started_at.elapsed()]);
    }
    let row = [0, 1].map(|at| hundredths(median_of(&rounds, |it| it[at].as_secs_f64())));
    let columns = ["rebalance onto a new node (s)", "drain 256 shards (s)"];
    report.table("Rebalancing, 100 entities per shard", &columns, vec![row.to_vec()]);
}
