//! Tests sharded modules: routing, moves, splits and entities.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use outpost::{Budget, Shards, StateClass};
use outpost_proto::admin::v1::{DrainRequest, TopRequest, TopResponse};
use outpost_testkit::{until, within};
use outpost_tests::{
    admin::{shares, split, wait_serving},
    cluster::{TestCluster, nodes},
    counters::{PLAIN, add, balanced, start, value},
    keyed::v1::{CounterHandle, Step},
    linear::{Deed, MAX_OPERATIONS, Operation, is_linearizable},
};
use tokio::{sync::watch, task::JoinSet, time::Instant};

/// Returns the number of entities that the nodes have in memory.
pub(crate) async fn in_memory(cluster: &TestCluster) -> u64 {
    top(cluster).await.shards.iter().map(|shard| shard.entities).sum()
}

/// Waits until the nodes have at most `count` entities in memory.
pub(crate) async fn evicted_to(cluster: &TestCluster, count: u64) {
    until("evictions", async || {
        let now = in_memory(cluster).await;
        if now <= count { Ok(()) } else { Err(format!("{now} entities are in memory")) }
    })
    .await;
}

pub(crate) async fn top(cluster: &TestCluster) -> TopResponse {
    cluster.any_admin().top(TopRequest { module: "counter".to_owned(), window_ms: 100 }).await.unwrap().into_inner()
}

/// A load generator that increments and reads counters, and records every call.
pub(crate) struct Load {
    /// The number of calls so far, or `None` to stop the callers.
    pub(crate) calls: watch::Sender<Option<usize>>,
    callers: JoinSet<Vec<(usize, Operation)>>,
}

impl Load {
    /// Starts callers on the given nodes.
    ///
    /// Four consecutive calls share a key so that they overlap. Keys are reused in rotation, and are replaced before
    /// their history becomes too long to check.
    pub(crate) fn on(cluster: &TestCluster, nodes: &[&str], keys: usize) -> Self {
        let calls = watch::Sender::new(Some(0));
        let mut callers = JoinSet::new();
        for node in nodes.iter().cycle().take(6) {
            let counters: CounterHandle = cluster.handle(node);
            let calls = calls.clone();
            callers.spawn(async move {
                let mut history = Vec::new();
                loop {
                    let mut number = None;
                    calls.send_modify(|calls| number = std::mem::replace(calls, calls.map(|it| it + 1)));
                    let Some(number) = number else { return history };
                    let key = number / 4 % keys + number / (keys * MAX_OPERATIONS / 2) * keys;
                    let sent = Instant::now();
                    let step = add(&key.to_string(), 1);
                    let (deed, response) = match number % 4 {
                        0 => (Deed::Get, counters.get(step).await),
                        _ => (Deed::Add(1), counters.add(step).await),
                    };
                    history.push((
                        key,
                        Operation {
                            deed,
                            sent,
                            response: response.ok().map(|it| (Instant::now(), it.get_ref().value)),
                        },
                    ));
                }
            });
        }
        Self { calls, callers }
    }

    pub(crate) async fn more(&self, calls: usize) {
        let goal = self.calls.borrow().map(|now| now + calls);
        within("more calls", self.calls.subscribe().wait_for(|now| *now >= goal)).await.unwrap();
    }

    /// Reads each key once more, and checks that its history is linearizable. Returns the number of failed calls.
    pub(crate) async fn check(self, counters: &CounterHandle) -> usize {
        self.calls.send_replace(None);
        let mut histories: BTreeMap<usize, Vec<Operation>> = BTreeMap::new();
        for (key, operation) in self.callers.join_all().await.into_iter().flatten() {
            histories.entry(key).or_default().push(operation);
        }
        for (key, history) in &mut histories {
            let sent = Instant::now();
            let last = value(counters, &key.to_string()).await;
            history.push(Operation { deed: Deed::Get, sent, response: Some((Instant::now(), last)) });
            assert!(is_linearizable(history), "key {key}: {history:#?}");
        }
        histories.values().flatten().filter(|operation| operation.response.is_none()).count()
    }
}

async fn drain(cluster: &TestCluster, node: &str) {
    cluster.any_admin().drain(DrainRequest { node: node.to_owned(), ..DrainRequest::default() }).await.unwrap();
    wait_serving(cluster, "counter", |it| it.shards_on(node).count() == 0).await;
}

/// INV-2, INV-3 and INV-6 for shards.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn rebalance_and_drain_use_few_log_entries() {
    let (mut cluster, counters, _) = start(balanced(1), PLAIN, |it| it.sharded(Shards::default())).await;
    assert!(cluster.view_at("n1").await.index < 20, "256 shards should need only a few log entries");
    let load = Load::on(&cluster, &["n1"], 300);
    load.more(1200).await;
    cluster.add("n2").await;
    wait_serving(&cluster, "counter", |it| shares(it).len() == 2 && shares(it)[1] >= 100).await;
    drain(&cluster, "n1").await;
    assert_eq!(load.check(&counters).await, 0);
    let entries = cluster.view_at("n1").await.index;
    assert!(entries < 256, "{entries} entries for 256 moves of three steps");
}

/// INV-8, and INV-1 to INV-3 for shards.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn thousands_of_keys_are_linearizable_through_moves_splits_and_a_crash() {
    let setup = nodes(3).set("cluster.lease_duration", "2s");
    let (mut cluster, counters, _) =
        start(setup, |it| it.memory_limit(20_000), |it| it.sharded(Shards::new(8)).state(StateClass::Durable)).await;
    let load = Load::on(&cluster, &["n1", "n2"], 2000);
    for (shard, node) in [("counter/0", "n2"), ("counter", "n3"), ("counter/1", "n1"), ("counter/2", "n2")] {
        load.more(2000).await;
        cluster.move_module(shard, node).await;
    }
    split(&cluster, "counter/3", 3).await.unwrap();
    load.more(500).await;
    cluster.start_move("counter/4", "n1").await.unwrap();
    cluster.kill("n3");
    load.more(1000).await;
    let failed = load.check(&counters).await;
    assert!(failed <= 12, "{failed} calls failed, far more than were in flight during the crash");
}

#[tokio::test(flavor = "multi_thread")]
async fn top_names_the_busiest_key_and_its_shard() {
    let (cluster, counters, _) = start(balanced(2), PLAIN, |it| it.sharded(Shards::new(4))).await;
    let shard = wait_serving(&cluster, "counter", |_| true).await.shard_of("ada").name.clone();
    let calls = async {
        for other in 0.. {
            join_all(["ada", "ada", &format!("{other}")].map(|key| counters.add(add(key, 1)))).await;
        }
    };
    let busiest = until("calls in a window", async || {
        Some(top(&cluster).await).filter(|it| it.keys.len() > 3).ok_or_else(String::new)
    });
    let top = tokio::select! { top = busiest => top, () = calls => unreachable!() };
    assert_eq!([&top.keys[0].key, &top.keys[0].shard, &top.shards[0].name], ["ada", &shard, &shard]);
}

/// INV-9 for shards.
#[tokio::test]
async fn shard_restarts_alone_with_its_entities() {
    let (cluster, counters, _) = start(nodes(1), PLAIN, |it| {
        it.sharded(Shards::new(4)).budget(Budget::new().restart_limit(1, Duration::from_secs(60)))
    })
    .await;
    let failing = counters.add(Step { crashes: true, ..add("ada", 7) }).await.unwrap().into_inner().shard;
    let restarted = until("a restart", async || {
        let view = cluster.view_at("n1").await;
        let restarted: Vec<_> = view.placed().filter(|shard| shard.epoch > 1).map(|shard| shard.name.clone()).collect();
        if restarted.is_empty() { Err(String::new()) } else { Ok(restarted) }
    });
    assert_eq!((restarted.await, value(&counters, "ada").await), (vec![failing], 7));
}
