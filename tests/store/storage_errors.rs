//! Tests entities with a store that fails, is corrupt or has the data of another cluster.

use futures_util::future::join_all;
use outpost::{Shards, StateClass};
use outpost_proto::admin::v1::AdoptRequest;
use outpost_tests::{
    cluster::{module, nodes},
    counters::{
        PLAIN, STORED, accept_saves, add, database, healthy, refuse_saves, start, stored, value, wait_for_problem,
        waiting, with_id,
    },
    errors::outcome_and_reason,
    keyed::v1::CounterHandle,
    processes::{self, Fleet, START},
};
use wallets::v1::{DepositRequest, wallet_client::WalletClient};

/// Extracts the cluster ID from a status problem that suggests `outpost module adopt`.
pub(crate) fn advised(troubles: &[String]) -> Option<String> {
    let (_, advice) = troubles.iter().find_map(|trouble| trouble.split_once(" --from "))?;
    Some(advice.split('`').next()?.to_owned())
}

#[tokio::test]
async fn second_process_on_default_store_exits_and_leaves_the_first_alone() {
    let mut fleet = Fleet::of(env!("CARGO_BIN_EXE_node"), 2, &["node.name=node-1", "store.url="]);
    for index in 0..2 {
        fleet.node_mut(index).wrapper.extend(["env", "TEST_APP=wallets"].map(str::to_owned));
    }
    let deposit = async |fleet: &Fleet, at: usize, cents| {
        let request = DepositRequest { owner: "ada".to_owned(), cents };
        WalletClient::new(fleet.node(at).channel()).deposit(request).await.unwrap().get_ref().free
    };
    fleet.start(0);
    fleet.until(0, "the first process", START, processes::all_served).await;
    assert_eq!(deposit(&fleet, 0, 100).await, 100);
    fleet.start(1);
    assert_eq!(fleet.ended(1, START).await.code(), Some(3), "{}", fleet.node(1).log());
    fleet.logs(1, "is already running", START).await;
    assert_eq!(deposit(&fleet, 0, 10).await, 110);

    fleet.kill(0).await;
    fleet.start(1);
    fleet.until(1, "the second process", START, processes::all_served).await;
    assert_eq!(deposit(&fleet, 1, 1).await, 111);
}

/// INV-12.
#[tokio::test]
async fn data_of_another_cluster_is_refused_at_any_epoch_until_it_is_adopted() {
    let (mut cluster, counters, _) = start(nodes(1), PLAIN, STORED).await;
    counters.add(add("ada", 100)).await.unwrap();
    let advice = |view: &_| advised(&module(view, "counter")?.runtime_problems).ok_or_else(String::new);
    for (owner, epoch) in [("older", 1), ("newer", 1000)] {
        let before = stored(&cluster, "ada").unwrap();
        database(&cluster).execute("UPDATE outpost_fence SET owner = ?1, epoch = ?2", (owner, epoch)).unwrap();
        let counters: CounterHandle = cluster.handle("n1");
        let refusal = counters.add(add("ada", 1000)).await.unwrap_err();
        assert_eq!(outcome_and_reason(&refusal), "unknown commit-unconfirmed");
        assert_eq!(cluster.wait_until("the advice", advice).await, owner);

        cluster.stop("n1").await;
        cluster.restart("n1").await;
        let from = cluster.wait_until("the advice after a restart", advice).await;
        let request = AdoptRequest { module: "counter".to_owned(), from, author: String::new() };
        cluster.any_admin().adopt(request).await.unwrap();
        healthy(&cluster).await;
        cluster.handle::<CounterHandle>("n1").add(add("ada", 10)).await.unwrap();
        assert_eq!(stored(&cluster, "ada"), Some(before + 10));
    }
}

#[tokio::test]
async fn store_problem_clears_without_a_call() {
    let (cluster, counters, _) =
        start(nodes(1), PLAIN, |it| it.sharded(Shards::new(4)).state(StateClass::Durable)).await;
    counters.add(add("ada", 1)).await.unwrap();
    refuse_saves(&cluster, "true");
    counters.add(add("ada", 10)).await.unwrap_err();
    wait_for_problem(&cluster, r#"failed to save entity "ada""#).await;
    accept_saves(&cluster);
    healthy(&cluster).await;
    assert_eq!(stored(&cluster, "ada"), Some(1));
}

#[tokio::test]
async fn damaged_row_harms_only_its_key() {
    let (mut cluster, counters, _) = start(nodes(1), PLAIN, STORED).await;
    join_all(["ada", "bob"].map(|key| counters.add(add(key, 1)))).await;
    cluster.kill("n1");
    let set_reminders = "UPDATE outpost_entities SET reminders = ?1 WHERE key = CAST('ada' AS BLOB)";
    database(&cluster).execute(set_reminders, ["no reminders".as_bytes()]).unwrap();
    cluster.restart("n1").await;
    let counters = cluster.handle("n1");
    assert_eq!(value(&counters, "bob").await, 1);
    assert_eq!(outcome_and_reason(&counters.get(add("ada", 0)).await.unwrap_err()), "not-executed load-failed");
    wait_for_problem(&cluster, r#"entity "ada" are corrupt"#).await;
    database(&cluster).execute(set_reminders, ["".as_bytes()]).unwrap();
    assert_eq!(value(&counters, "ada").await, 1);
    healthy(&cluster).await;
}

#[tokio::test]
async fn commit_error_is_not_cached() {
    let (cluster, counters, rig) = start(nodes(1), PLAIN, STORED).await;
    let step = waiting(add("ada", 100));
    refuse_saves(&cluster, "true");
    assert_eq!(
        outcome_and_reason(&counters.add(with_id(step.clone(), "once")).await.unwrap_err()),
        "unknown commit-unconfirmed"
    );
    assert_eq!(rig.calls.arrivals(), 1, "the call was executed twice");
    accept_saves(&cluster);
    assert_eq!(counters.add(with_id(step, "once")).await.unwrap().get_ref().value, 0);
    assert_eq!(stored(&cluster, "ada"), Some(100));
}
