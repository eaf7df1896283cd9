//! Tests that stopping voters preserves the quorum, and that a node reports a missing quorum.

use std::time::Duration;

use outpost_testkit::until;
use outpost_tests::{
    ports,
    processes::{Fleet, START},
    scrape::probe,
};
use tokio::time::sleep;

const PROGRAM: &str = env!("CARGO_BIN_EXE_node");

/// The injected pause consumes the half of `node.stop_timeout` that is reserved for moving modules.
#[tokio::test]
#[ignore = "slow"]
async fn stopping_two_voters_during_pause_preserves_quorum() {
    let mut fleet = Fleet::of(PROGRAM, 3, &["node.stop_timeout=16s"]);
    for index in 0..3 {
        fleet.node_mut(index).wrapper.extend(["env", "TEST_APP=whole", "TEST_SHARDED=1"].map(str::to_owned));
    }
    fleet.start_all().await;
    let leader = fleet.index(&fleet.settled(0, 3, START).await.leader);
    let ending = [leader, (leader + 1) % 3];
    let stays = (leader + 2) % 3;
    // Freeze the remaining node first so that the voter set cannot change before the pause.
    fleet.freeze(stays);
    for index in ending {
        fleet.terminate(index);
    }
    for index in ending {
        fleet.until(index, "shutdown to start", START, |view| view.nodes[index].state == "draining").await;
    }
    for index in ending {
        fleet.freeze(index);
    }
    sleep(Duration::from_secs(8)).await;
    for index in 0..3 {
        fleet.thaw(index);
    }
    for index in ending {
        assert!(fleet.ended(index, START).await.success());
    }
    let view = fleet.settled(stays, 1, START).await;
    assert_eq!(view.voters.len(), 1, "{:?}", view.voters);
}

#[tokio::test]
#[ignore = "slow"]
async fn disks_can_be_replaced_as_fast_as_nodes_are_ready() {
    let mut fleet = Fleet::of(PROGRAM, 3, &[]);
    let health = [(); 3].map(|()| ports::reserve());
    for (index, address) in health.iter().enumerate() {
        fleet.node_mut(index).settings.push(format!("health.listen={address}"));
    }
    fleet.start_all().await;
    let before = fleet.settled(0, 3, START).await;
    for (index, address) in health.into_iter().enumerate() {
        fleet.kill(index).await;
        fleet.wipe(index);
        fleet.start(index);
        let ready = async || match probe(address, "/readyz").await {
            Ok((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        until("the node to be ready", ready).await;
    }
    assert_eq!(fleet.settled(0, 3, START).await.id, before.id);
}

/// The operator does not wait for readiness between nodes, so the second node has to delay its shutdown until the first
/// one is a voter again.
#[tokio::test]
#[ignore = "slow"]
async fn voter_that_stops_does_not_count_on_a_wiped_one() {
    let mut fleet = Fleet::started(PROGRAM, 3, &[]).await;
    let before = fleet.settled(0, 3, START).await;
    let leader = fleet.index(&before.leader);
    let wiped = (leader + 1) % 3;
    let stops = (leader + 2) % 3;
    fleet.kill(wiped).await;
    fleet.wipe(wiped);
    fleet.start(wiped);
    fleet.settled(stops, 3, START).await;
    fleet.terminate(stops);
    assert!(fleet.ended(stops, START).await.success());
    fleet.wipe(stops);
    fleet.start(stops);
    assert_eq!(fleet.settled(stops, 3, START).await.id, before.id);
}

#[tokio::test]
async fn node_without_quorum_lists_missing_voters() {
    let mut fleet = Fleet::started(PROGRAM, 3, &[]).await;
    for index in 0..3 {
        fleet.kill(index).await;
    }
    fleet.start(0);
    let remedy = "(missing: node-2, node-3); start at least 1 of the missing voters with their original data";
    fleet.until(0, "the missing voters", START, |view| view.problems.iter().any(|it| it.contains(remedy))).await;
    fleet.logs(0, remedy, START).await;
    fleet.start(1);
    fleet.until(0, "the node to serve", START, |view| view.nodes[0].state == "ready" && view.problems.is_empty()).await;
}
