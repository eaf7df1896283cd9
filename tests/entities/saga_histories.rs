//! Checks that every call gets exactly one reply (INV-25) and that a failed call never takes effect (INV-26), by running
//! sagas in real processes while shards move and split, nodes crash and pause, and a step is added and removed.
//!
//! `.ci/slow faults/sagas` runs 100,000 sagas on each engine.

use futures_util::future::join_all;
use outpost_proto::admin::v1::EntitiesRequest;
use outpost_testkit::until;
use outpost_tests::{postgres::Postgres, sagas::journal, scaled};

use crate::{
    faulty_cluster::{FaultyCluster, NODES},
    saga_audit::Audit,
    saga_workload::Workload,
};

const CURRENT: &str = "sagas";
const PREVIOUS: &str = "previous-sagas";
const MODULES: [&str; 2] = ["orders", "accounts"];
/// Number of times that [`disturb`] waits for progress.
const PHASES_PER_ROUND: usize = 4;

/// Moves and splits a shard of each module, and then kills a node and pauses one, with `sagas` sagas between two faults.
async fn disturb(cluster: &mut FaultyCluster, workload: &Workload, round: usize, sagas: usize) {
    for module in MODULES {
        cluster.target(module);
        cluster.move_shard().await;
        cluster.split_shard().await;
        workload.progress(sagas).await;
    }
    cluster.target(MODULES[round % 2]);
    cluster.kill_owner().await;
    // Otherwise, the node usually returns before its shards have failed over.
    if round % 4 < 2 {
        cluster.failed_over().await;
    }
    cluster.restart().await;
    workload.progress(sagas).await;
    cluster.target(MODULES[(round + 1) % 2]);
    cluster.pause_owner().await;
    workload.progress(sagas).await;
}

/// Deploys a version to one node at a time, with `sagas` sagas after each node.
async fn roll_out(cluster: &mut FaultyCluster, workload: &Workload, app: &str, sagas: usize) {
    for index in 0..NODES {
        cluster.deploy(index, app).await;
        // Make sure that senders and receivers of different versions meet.
        cluster.target(MODULES[index % 2]);
        cluster.move_shard_to(|_| index).await;
        workload.progress(sagas).await;
    }
}

/// Waits until the outbox is empty, after which a duplicate reply can no longer arrive.
async fn outbox_drained(cluster: &FaultyCluster) {
    until("the outbox to drain", async || {
        let request = EntitiesRequest { module: "orders".to_owned(), limit: 1, count: true, ..Default::default() };
        let response = cluster.fleet().admin(0).entities(request).await.map_err(|status| status.to_string())?;
        let pending = response.get_ref().pending_calls;
        if pending == 0 { Ok(()) } else { Err(format!("{pending} calls are pending")) }
    })
    .await;
}

#[expect(clippy::print_stdout, reason = "the test prints its results")]
async fn check_history(url: &str) {
    let rounds = scaled(1, 9);
    let sagas = scaled(600, 100_000).div_ceil(PHASES_PER_ROUND * rounds + 2 * NODES);
    let mut cluster = FaultyCluster::start(url, PREVIOUS, &MODULES).await;
    let workload = Workload::new(cluster.connect());
    let clients = join_all((0..scaled(6, 24)).map(|_| workload.run_client()));
    tokio::join!(clients, async {
        // A third of the rounds run before the upgrade, and a third after the rollback.
        for round in 0..rounds / 3 {
            disturb(&mut cluster, &workload, round, sagas).await;
        }
        roll_out(&mut cluster, &workload, CURRENT, sagas).await;
        for round in rounds / 3..rounds * 2 / 3 {
            disturb(&mut cluster, &workload, round, sagas).await;
        }
        let held = workload.place_held_orders().await;
        roll_out(&mut cluster, &workload, PREVIOUS, sagas).await;
        for round in rounds * 2 / 3..rounds {
            disturb(&mut cluster, &workload, round, sagas).await;
        }
        for number in held {
            workload.finished(number).await;
        }
        workload.stop();
    });
    outbox_drained(&cluster).await;

    let audit = Audit::new(workload.orders().await, workload.accounts("").await, journal::read(cluster.fleet().dir()));
    assert_eq!(audit.orders() as u64, workload.placed(), "every order should have been stored");
    audit.check();
    let coverage = audit.coverage();
    println!("{} sagas: {coverage:#?}", audit.orders());
    coverage.assert_complete();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn sqlite_sagas_complete_or_compensate() {
    let dir = tempfile::tempdir().unwrap();
    check_history(&format!("sqlite:{}/store.db", dir.path().display())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn postgres_sagas_complete_or_compensate() {
    let server = Postgres::database().await;
    check_history(&server.url()).await;
}
