//! Tests shards in real processes, with a frozen owner and with an unsharded version of the program.

use futures_util::future::join_all;
use outpost_proto::admin::v1::{ClusterModule, SplitRequest};
use outpost_tests::{
    errors::refused,
    processes::{Fleet, START},
    store::v1::{AddRequest, GetRequest, store_client::StoreClient},
};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

const PROGRAM: &str = env!("CARGO_BIN_EXE_node");
const KEYS: usize = 40;

/// Starts three nodes that register the `store` module as either sharded or unsharded.
async fn fleet(is_sharded: bool) -> Fleet {
    let mut fleet = Fleet::of(PROGRAM, 3, &["cluster.lease_duration=2s"]);
    for index in 0..3 {
        set_program(&mut fleet, index, is_sharded);
    }
    fleet.start_all().await;
    fleet
}

fn set_program(fleet: &mut Fleet, index: usize, is_sharded: bool) {
    let words = ["env", "TEST_APP=whole"].into_iter().chain(is_sharded.then_some("TEST_SHARDED=1"));
    fleet.node_mut(index).wrapper = words.map(str::to_owned).collect();
}

/// Increments every key through node `at` while `change` runs. Each response must reflect all previous `rounds`.
async fn under_load(fleet: &mut Fleet, at: usize, rounds: &mut i64, change: impl AsyncFnOnce(&mut Fleet)) {
    let client = StoreClient::new(fleet.node(at).channel());
    let done = CancellationToken::new();
    let load = async {
        while !done.is_cancelled() {
            let add = async |key: usize| {
                client.clone().add(AddRequest { key: key.to_string(), by: 1 }).await.unwrap().get_ref().value
            };
            assert_eq!(join_all((0..KEYS).map(add)).await, [*rounds; KEYS]);
            *rounds += 1;
        }
    };
    tokio::join!(load, async {
        change(fleet).await;
        done.cancel();
    });
}

/// INV-1 and INV-11 for shards.
#[tokio::test]
#[ignore = "slow"]
async fn frozen_owner_loses_its_shards_and_serves_no_stale_reads() {
    let mut fleet = fleet(true).await;
    let mut rounds = 0;
    under_load(&mut fleet, 0, &mut rounds, async |fleet| drop(fleet.settled(0, 3, START).await)).await;
    let before = fleet.settled(0, 3, START).await.modules.remove(0);
    let frozen = fleet.node(2).name.clone();
    fleet.freeze(2);
    let is_taken =
        |it: &ClusterModule| it.state == "serving" && it.shards_on(&frozen).count() == 0 && it.state_loss.is_some();
    fleet.until(0, "the failover", START, |view| is_taken(&view.modules[0])).await;
    let client = StoreClient::new(fleet.node(2).channel());
    let read = async |key: usize| {
        let key = key.to_string();
        let expected = if before.shard_of(&key).hosts[0].node == frozen { 0 } else { rounds };
        assert_eq!(client.clone().get(GetRequest { key }).await.unwrap().get_ref().value, expected);
    };
    tokio::join!(join_all((0..KEYS).map(read)), async { fleet.thaw(2) });
}

mod upgrade {
    use super::*;

    async fn replace(fleet: &mut Fleet, index: usize, is_sharded: bool) {
        fleet.terminate(index);
        assert!(fleet.ended(index, START).await.success());
        set_program(fleet, index, is_sharded);
        fleet.start(index);
        for at in 0..3 {
            fleet.settled(at, 3, START).await;
        }
    }

    async fn split(fleet: &Fleet) -> Result<(), Status> {
        fleet.admin(0).split(SplitRequest { module: "store".to_owned(), ..SplitRequest::default() }).await.map(drop)
    }

    #[tokio::test]
    #[ignore = "slow"]
    #[expect(clippy::print_stdout, reason = "the test prints its results")]
    async fn module_stays_whole_through_upgrade_and_rollback_and_splits_afterwards() {
        let mut fleet = fleet(false).await;
        let mut rounds = 0;
        for is_sharded in [true, false, true] {
            for index in 0..3 {
                under_load(&mut fleet, (index + 1) % 3, &mut rounds, async |fleet| {
                    replace(fleet, index, is_sharded).await
                })
                .await;
                if is_sharded && index < 2 {
                    refused(split(&fleet).await, Code::FailedPrecondition, "does not register the module with");
                }
            }
        }
        let split_and_restart = async |fleet: &mut Fleet| {
            split(fleet).await.unwrap();
            fleet.until(0, "shards on all nodes", START, |view| view.modules[0].hosts.len() == 3).await;
            replace(fleet, 0, true).await;
        };
        under_load(&mut fleet, 1, &mut rounds, split_and_restart).await;
        println!("{} calls, 0 failed", rounds * KEYS as i64);
    }
}
