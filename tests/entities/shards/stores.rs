//! Tests entities with a store that fails, is corrupt or belongs to another cluster.

use outpost_proto::admin::v1::AdoptRequest;
use outpost_tests::processes::{self, Fleet, START};
use wallets::v1::{DepositRequest, wallet_client::WalletClient};

use super::*;

/// Extracts the cluster ID from a status problem that suggests `outpost module adopt`.
pub(super) fn advised(troubles: &[String]) -> Option<String> {
    let (_, advice) = troubles.iter().find_map(|trouble| trouble.split_once(" --from "))?;
    Some(advice.split('`').next()?.to_owned())
}

#[tokio::test]
async fn second_process_in_same_directory_is_rejected() {
    let alone = ["cluster.seeds=[]", "cluster.initial_voters=[]", "node.name=node-1", "cluster.max_call_wait=200ms"];
    let mut fleet = Fleet::of(env!("CARGO_BIN_EXE_node"), 2, &[&alone[..], &["store.url=sqlite:wallets.db"]].concat());
    for index in 0..2 {
        fleet.node_mut(index).wrapper.extend(["env", "TEST_APP=wallets"].map(str::to_owned));
        fleet.node_mut(index).data_dir = "".into();
    }
    let deposit = async |fleet: &Fleet, at: usize, cents| {
        let request = DepositRequest { owner: "ada".to_owned(), cents };
        WalletClient::new(fleet.node(at).channel()).deposit(request).await.map(|balance| balance.get_ref().free)
    };
    fleet.start(0);
    let first = fleet.until(0, "the first node", START, processes::all_served).await.id;
    assert_eq!(deposit(&fleet, 0, 100).await.unwrap(), 100);
    fleet.start(1);
    let from = |view: &_| advised(&processes::module(view, "wallets")?.runtime_problems);
    fleet.until(1, "the advice", START, |view| from(view).as_ref() == Some(&first)).await;
    assert_eq!(outcome_and_reason(&deposit(&fleet, 1, 10).await.unwrap_err()), "not-executed no-host");
    fleet.kill(1).await;
    fleet.terminate(0);
    assert!(fleet.ended(0, START).await.success());
    fleet.start(0);
    fleet.until(0, "the restart", START, processes::all_served).await;
    assert_eq!(deposit(&fleet, 0, 1).await.unwrap(), 101);
}

#[tokio::test]
async fn second_process_on_default_store_exits() {
    let alone = ["cluster.seeds=[]", "cluster.initial_voters=[]", "node.name=node-1", "store.url="];
    let mut fleet = Fleet::of(env!("CARGO_BIN_EXE_node"), 2, &alone);
    for index in 0..2 {
        fleet.node_mut(index).wrapper.extend(["env", "TEST_APP=wallets"].map(str::to_owned));
        fleet.node_mut(index).data_dir = "".into();
    }
    fleet.start(0);
    fleet.until(0, "the first node", START, processes::all_served).await;
    fleet.start(1);
    assert_eq!(fleet.ended(1, START).await.code(), Some(3), "{}", fleet.node(1).log());
    fleet.logs(1, "is in use by another process; stop that process", START).await;
}

#[tokio::test]
async fn other_cluster_is_refused_at_any_epoch_until_it_adopts_the_data() {
    let (first, counters, rig) = start(with_store(1), PLAIN, STORED).await;
    counters.add(add("ada", 100)).await.unwrap();
    let shared = Arc::clone(&rig);
    let url = format!("sqlite:{}/store.db", first.dir().display());
    let setup = nodes(1).set("store.url", &url).set("cluster.epoch_offset", "1000");
    let second = setup.start(move || app(counter(&shared, PLAIN).state(StateClass::Durable))).await;
    let advice = |view: &_| advised(&module(view, "counter")?.runtime_problems).ok_or_else(String::new);
    let from = second.wait_until("the advice", advice).await;
    counters.add(add("ada", 1)).await.unwrap();

    let request = AdoptRequest { module: "counter".to_owned(), from, author: String::new() };
    second.any_admin().adopt(request).await.unwrap();
    healthy(&second).await;
    second.handle::<CounterHandle>("n1").add(add("ada", 10)).await.unwrap();
    assert_eq!(outcome_and_reason(&counters.add(add("ada", 1000)).await.unwrap_err()), "unknown commit-unconfirmed");
    first.wait_until("the advice", advice).await;
    assert_eq!(stored(&first, "ada"), Some(111));
}

#[tokio::test]
async fn store_problem_clears_without_a_call() {
    let (cluster, counters, _) =
        start(with_store(1), PLAIN, |it| it.sharded(Shards::new(4)).state(StateClass::Durable)).await;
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
    let (mut cluster, counters, _) = start(with_store(1), PLAIN, STORED).await;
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
    let (cluster, counters, rig) = start(with_store(1), PLAIN, STORED).await;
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
