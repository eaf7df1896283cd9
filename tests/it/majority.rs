//! Voters that stop leave a majority behind, and a node that lacks one says so.

use std::time::Duration;

use outpost_tests::processes::{Fleet, START};
use tokio::time::sleep;

const PROGRAM: &str = env!("CARGO_BIN_EXE_node");

/// The pause is the fault: it uses up the half of `node.stop_timeout` in which modules move.
#[tokio::test]
#[ignore = "slow"]
async fn two_of_three_voters_that_stop_through_a_pause_leave_a_majority() {
    let mut fleet = Fleet::of(PROGRAM, 3, &["node.stop_timeout=16s"]);
    for index in 0..3 {
        fleet.node_mut(index).wrapper.extend(["env", "TEST_APP=whole", "TEST_SHARDED=1"].map(str::to_owned));
    }
    fleet.start_all().await;
    let leader = fleet.index(&fleet.settled(0, 3, START).await.leader);
    let ending = [leader, (leader + 1) % 3];
    let stays = (leader + 2) % 3;
    // The node that stays is frozen first, so that the voters can't change before the pause.
    fleet.freeze(stays);
    for index in ending {
        fleet.terminate(index);
    }
    for index in ending {
        fleet.until(index, "the stop to begin", START, |view| view.nodes[index].state == "draining").await;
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
async fn node_that_starts_without_its_majority_names_who_is_missing() {
    let mut fleet = Fleet::started(PROGRAM, 3, &[]).await;
    for index in 0..3 {
        fleet.kill(index).await;
    }
    fleet.start(0);
    let remedy = "missing: node-2, node-3. Start at least 1 of these with its data directory";
    fleet.until(0, "the missing voters", START, |view| view.problems.iter().any(|it| it.contains(remedy))).await;
    fleet.logs(0, remedy, START).await;
    fleet.start(1);
    fleet.until(0, "the node to serve", START, |view| view.nodes[0].state == "ready" && view.problems.is_empty()).await;
}
