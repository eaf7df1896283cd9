//! INV-13 in real processes: events and one-way calls flow while shards move and split, and nodes are killed.

use std::time::Duration;

use futures_util::future::join_all;
use outpost_proto::admin::v1::{ChangeDeliveriesRequest, Cluster, SplitRequest};
use outpost_testkit::until;
use outpost_tests::{
    engine::Engine,
    post::v1::{Batch, sink_client::SinkClient, source_client::SourceClient},
    postgres::Postgres,
    processes::{self, Fleet, START},
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::events::notes;

const KEYS: usize = 16;
const MOVES_PER_CRASH: usize = 10;

fn any(nodes: &[Channel]) -> Channel {
    nodes[rand::random_range(0..nodes.len())].clone()
}

/// Publishes for a key until `done`. Returns the key's last number.
async fn publish(key: usize, nodes: &[Channel], done: &CancellationToken) -> i64 {
    let mut highest = 0;
    loop {
        let is_last = done.is_cancelled();
        let batch = Batch { is_one_way: key.is_multiple_of(4), ..notes(&key.to_string(), rand::random_range(1..4)) };
        if let Ok(Ok(last)) = timeout(START, SourceClient::new(any(nodes)).publish(batch)).await {
            assert!(last.get_ref().number > highest, "key {key} lost an update");
            highest = last.get_ref().number;
            if is_last {
                return highest;
            }
        }
        sleep(Duration::from_millis(rand::random_range(0..500))).await;
    }
}

/// Occasionally splits a shard, then moves several shards and kills a node.
async fn disturb(fleet: &mut Fleet, round: usize) {
    let victim = round % 3;
    let observer = (victim + 1) % 3;
    let first_step = usize::from(!round.is_multiple_of(5));
    for step in first_step..=MOVES_PER_CRASH {
        let view = fleet.settled(observer, 3, START).await;
        let shards = &processes::module(&view, ["source", "sink"][(round + step) % 2]).unwrap().shards;
        let shard = &shards[rand::random_range(0..shards.len())];
        let to = (fleet.index(&shard.hosts[0].node) + rand::random_range(1..3)) % 3;
        if step == 0 {
            let split = SplitRequest { module: shard.name.clone(), ..SplitRequest::default() };
            until("a split", async || fleet.admin(observer).split(split.clone()).await.map_err(|it| it.to_string()))
                .await;
            continue;
        }
        let host = &fleet.node(to).name;
        let has_moved = |view: &Cluster| {
            view.placed().any(|it| it.name == shard.name && it.hosts.iter().any(|it| it.node == *host))
        };
        // On a loaded machine a lease can expire and abort the move, so we retry.
        until("a move", async || {
            let started = fleet.start_move(observer, &shard.name, to).await;
            let moved = processes::seen(fleet.node(observer).admin, Duration::from_secs(3), has_moved).await;
            moved.map_err(|last| format!("{started:?}, {last}"))
        })
        .await;
    }
    fleet.kill(victim).await;
    fleet.start(victim);
    fleet.settled(victim, 3, START).await;
}

#[expect(clippy::print_stdout, reason = "the test prints its results")]
async fn check(engine: Engine, crashes: usize) {
    let settings =
        [&format!("store.url={}", engine.url()), "cluster.lease_duration=2s", "cluster.max_rebalance_moves=0"];
    let mut fleet = Fleet::of(env!("CARGO_BIN_EXE_node"), 3, &settings);
    for index in 0..3 {
        fleet.node_mut(index).wrapper = ["env", "TEST_APP=post"].map(str::to_owned).into();
    }
    fleet.start_all().await;
    let nodes: Vec<_> = fleet.nodes().iter().map(|node| node.channel()).collect();
    let done = CancellationToken::new();
    let (published, ()) = tokio::join!(join_all((0..KEYS).map(|key| publish(key, &nodes, &done))), async {
        for round in 0..crashes {
            disturb(&mut fleet, round).await;
        }
        done.cancel();
    });
    let mut retried = 0;
    until("an empty outbox", async || {
        // Crashes are so frequent here that a delivery can be interrupted twice and dead-lettered.
        let retry = ChangeDeliveriesRequest { module: "source".to_owned(), ..ChangeDeliveriesRequest::default() };
        retried += fleet.admin(0).change_deliveries(retry).await.map_err(|it| it.to_string())?.get_ref().count;
        let left = engine.sql("SELECT count(*) FROM outpost_outbox").await.remove(0);
        if left == "0" { Ok(()) } else { Err(left) }
    })
    .await;
    for (key, last) in published.iter().enumerate() {
        let sunk = SinkClient::new(any(&nodes)).get(notes(&key.to_string(), 0)).await.unwrap();
        assert_eq!(sunk.get_ref().number, *last, "a note for key {key} was lost, duplicated or reordered");
    }
    let notes: i64 = published.iter().sum();
    println!("{notes} notes, {} moves, {crashes} crashes, {retried} dead letters", crashes * MOVES_PER_CRASH);
}

async fn check_postgres(crashes: usize) {
    check(Engine::Postgres(Postgres::database().await), crashes).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn sqlite_holds_through_moves_splits_and_kills() {
    check(Engine::sqlite(), 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn postgres_holds_through_moves_splits_and_kills() {
    check_postgres(3).await;
}

/// `faults.sh` runs these.
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "takes many minutes"]
    async fn events_on_sqlite_hold_through_a_thousand_moves_and_a_hundred_kills() {
        check(Engine::sqlite(), 100).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "takes many minutes"]
    async fn events_on_postgres_hold_through_a_thousand_moves_and_a_hundred_kills() {
        check_postgres(100).await;
    }
}
