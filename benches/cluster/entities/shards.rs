//! Measures 256 shards on two nodes: `here` in this process, and `there` in another.

use std::{cell::Cell, time::Duration};

use futures_util::{
    StreamExt as _,
    future::{join, join_all},
    stream,
};
use outpost::{AsKey as _, ConfigSources, Node};
use outpost_proto::admin::v1::{ClusterModule, DrainRequest, MoveRequest, admin_client::AdminClient};
use outpost_tests::measure::{Process, connect, drive, median, quantile, runtime};
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;

use super::{
    BUSY,
    app::{PlainHandle, SHARDS, ScoreHandle, add, app, player},
};
use crate::{
    nodes::until,
    plan::Plan,
    report::{Report, hundredths, tenths, whole},
    rounds::{middle, progress},
    served,
    targets::Target,
};

/// Runs node `there`. `setup` is the address of the other node, and the number of shards.
pub(crate) fn serve(setup: &str) {
    let (seed, shards) = setup.split_once(' ').expect("two words");
    let sources =
        ConfigSources::on_free_ports().set("node.name", "there").set("cluster.seeds", &format!("[\"{seed}\"]"));
    let app = app(shards.parse().expect("a number"));
    runtime(1).block_on(async { served::announce(app.start(&sources).await.expect("it starts")).await });
}

struct Here {
    node: Node,
    scores: ScoreHandle,
    admin: AdminClient<Channel>,
    shards: u16,
}

impl Here {
    async fn start(balances: bool) -> Self {
        Self::with_shards(balances, SHARDS).await
    }

    async fn with_shards(balances: bool, shards: u16) -> Self {
        let sources = ConfigSources::on_free_ports().set("node.name", "here");
        let sources = if balances { sources } else { sources.set("cluster.max_rebalance_moves", "0") };
        let node = app(shards).start(&sources).await.expect("it starts");
        let admin = AdminClient::new(connect(node.admin_address().expect("it is on")).await);
        Self { scores: node.handle().expect("it is there"), node, admin, shards }
    }

    async fn start_there(&self) -> Process {
        let setup = format!("shards {} {}", self.node.cluster_address(), self.shards);
        let there = tokio::task::spawn_blocking(move || Process::serving(&setup, None).0).await.expect("it starts");
        until(&self.admin, "two nodes", |view| crate::nodes::ready(view) == 2).await;
        there
    }

    /// Waits until all shards serve, and their number on node `there` is as wanted.
    async fn until_there(&self, is_wanted: impl Fn(usize) -> bool) {
        let is_so = |it: &ClusterModule| {
            it.state == "serving" && (it.shards.is_empty() || is_wanted(it.shards_on("there").count()))
        };
        until(&self.admin, "shards at rest", |view| view.modules.iter().all(is_so)).await;
    }

    async fn start_move(&self, module: &str, node: &str) {
        let request = MoveRequest { module: module.to_owned(), node: node.to_owned(), ..MoveRequest::default() };
        self.admin.clone().r#move(request).await.expect("it may move");
    }

    async fn drain(&self, node: &str) {
        self.admin
            .clone()
            .drain(DrainRequest { node: node.to_owned(), ..DrainRequest::default() })
            .await
            .expect("a node");
    }

    /// Calls each key, and returns the sum of their points.
    async fn add_to_each(&self, keys: &[usize]) -> u64 {
        stream::iter(keys)
            .map(|key| add(&self.scores, *key))
            .buffer_unordered(256)
            .fold(0, async |sum, it| sum + it)
            .await
    }
}

/// Returns keys of some of the 256 shards.
fn keys(shards: std::ops::Range<u16>, count: usize) -> Vec<usize> {
    (0..).filter(|number| shards.contains(&(player(*number).id.key_hash() >> 8))).take(count).collect()
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.part("shards", "256 shards on two nodes, each with one worker");
    for shards in [SHARDS, 1] {
        runtime(1).block_on(remote(shards, plan, report));
    }
    runtime(1).block_on(moves(plan, report));
    runtime(1).block_on(share(plan, report));
}

async fn remote(shards: u16, plan: &Plan, report: &mut Report) {
    let here = Here::with_shards(false, shards).await;
    let _there = here.start_there().await;
    here.drain("here").await;
    here.until_there(|there| there == usize::from(shards)).await;
    until(&here.admin, "an empty node", |view| {
        view.modules.iter().all(|it| it.hosts.iter().all(|host| host.node != "here"))
    })
    .await;
    // A task that borrows its handle does not clone it for each call.
    let (scores, plain): &(ScoreHandle, PlainHandle) =
        Box::leak((here.scores.clone(), here.node.handle().expect("it is there")).into());
    let any = || player(rand::random_range(0..BUSY));
    let mut rounds = Vec::new();
    for round in 0..plan.rounds {
        progress("shards", round, plan.rounds);
        let plain =
            drive(64, plan.time, move |_| async move { drop(plain.add(any()).await.expect("an answer")) }).await;
        let entity =
            drive(64, plan.time, move |_| async move { drop(scores.add(any()).await.expect("an answer")) }).await;
        let read =
            drive(64, plan.time, move |_| async move { drop(scores.get(any()).await.expect("an answer")) }).await;
        rounds.push([plain.rate, entity.rate, read.rate]);
    }
    let beside_plain = |which: usize| middle(&rounds, |rates| rates[which] / rates[0]);
    let rows =
        ["a plain module", "an entity", "an entity that is only read"].into_iter().enumerate().map(|(which, name)| {
            vec![name.into(), whole(middle(&rounds, |rates| rates[which])), hundredths(beside_plain(which))]
        });
    let title = format!("Calls to the other node, 64 in flight; shards: {shards}");
    report.table(&title, &["callee", "calls/s", "times the plain module"], rows.collect());
    if shards == SHARDS {
        report.target(Target::at_least(
            "an entity on another node",
            "rate, beside a plain module",
            beside_plain(1),
            0.9,
        ));
    }
}

async fn moves(plan: &Plan, report: &mut Report) {
    let here = Here::start(false).await;
    let keys = keys(0..1, 10_000);
    let _there = here.start_there().await;
    here.add_to_each(&keys).await;
    let calls = Cell::new(0);
    let longest = Cell::new(Duration::ZERO);
    let is_done = Cell::new(false);
    let caller = async |_| {
        while !is_done.get() {
            let began = Instant::now();
            add(&here.scores, keys[rand::random_range(0..keys.len())]).await;
            calls.update(|calls| calls + 1);
            sleep(Duration::ZERO).await;
            longest.update(|longest| longest.max(began.elapsed()));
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
    assert_eq!(here.add_to_each(&keys).await, calls.get() + 2 * keys.len() as u64, "calls were lost or doubled");
    let row = vec![
        whole(plan.moves as f64),
        whole(calls.get() as f64),
        tenths(median(gaps.clone())),
        tenths(quantile(gaps, 1.0)),
    ];
    let columns = ["moves", "calls; none failed, lost or doubled", "longest gap of a move, median ms", "of all moves"];
    report.table("A shard with 10,000 entities moves, and 16 callers call each millisecond", &columns, vec![row]);
}

async fn share(plan: &Plan, report: &mut Report) {
    let mut rounds = Vec::new();
    for _ in 0..plan.rounds.min(5) {
        let here = Here::start(true).await;
        here.add_to_each(&keys(0..256, 25_600)).await;
        let began = Instant::now();
        let _there = here.start_there().await;
        here.until_there(|shards| shards >= 127).await;
        let share = began.elapsed();
        here.start_move("score", "there").await;
        here.until_there(|shards| shards == 256).await;
        let began = Instant::now();
        here.drain("there").await;
        here.until_there(|shards| shards == 0).await;
        rounds.push([share, began.elapsed()]);
    }
    let row = [0, 1].map(|at| hundredths(middle(&rounds, |it| it[at].as_secs_f64())));
    let columns = ["a new process has its share, s", "a drained node gives 256 shards away, s"];
    report.table("Shards with 100 entities each", &columns, vec![row.to_vec()]);
}
