//! Entities and a store that fails, hangs, is restored, or belongs to another cluster.

use futures_util::FutureExt as _;
use outpost::{Shards, StateClass};
use outpost_proto::admin::v1::AdoptRequest;
use outpost_tests::{
    keyed::v1::counter_client::CounterClient,
    processes::{self, Fleet, START},
};
use wallets::v1::{DepositRequest, wallet_client::WalletClient};

use super::*;

const FENCED: Tune = Tune::Own(|it, rows| it.with(rows.with_token()));

/// Returns the cluster that a problem in `status` tells the operator to adopt from.
pub(super) fn advised(troubles: &[String]) -> Option<String> {
    let (_, advice) = troubles.iter().find_map(|trouble| trouble.split_once(" --from "))?;
    Some(advice.split('`').next()?.to_owned())
}

#[tokio::test]
async fn second_process_in_one_folder_is_refused_and_the_first_goes_on_after_a_restart() {
    let alone = ["cluster.seeds=[]", "cluster.initial_voters=[]", "node.name=node-1", "cluster.call_wait=200ms"];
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
    let first = fleet.until(0, "the first", START, processes::all_served).await.id;
    assert_eq!(deposit(&fleet, 0, 100).await.unwrap(), 100);
    fleet.start(1);
    let from = |view: &_| advised(&processes::module(view, "wallets")?.troubles);
    fleet.until(1, "the advice", START, |view| from(view).as_ref() == Some(&first)).await;
    assert_eq!(told(&deposit(&fleet, 1, 10).await.unwrap_err()), "not-executed nowhere");
    fleet.kill(1).await;
    fleet.terminate(0);
    assert!(fleet.ended(0, START).await.success());
    fleet.start(0);
    fleet.until(0, "the restart", START, processes::all_served).await;
    assert_eq!(deposit(&fleet, 0, 1).await.unwrap(), 101);
}

#[tokio::test]
async fn second_process_on_the_default_store_is_told_that_the_first_runs() {
    let alone = ["cluster.seeds=[]", "cluster.initial_voters=[]", "node.name=node-1", "store.url="];
    let mut fleet = Fleet::of(env!("CARGO_BIN_EXE_node"), 2, &alone);
    for index in 0..2 {
        fleet.node_mut(index).wrapper.extend(["env", "TEST_APP=wallets"].map(str::to_owned));
        fleet.node_mut(index).data_dir = "".into();
    }
    fleet.start(0);
    fleet.until(0, "the first", START, processes::all_served).await;
    fleet.start(1);
    assert_eq!(fleet.ended(1, START).await.code(), Some(3), "{}", fleet.node(1).log());
    fleet.logs(1, "is in use by another process; stop that one", START).await;
}

#[tokio::test]
async fn other_cluster_is_refused_at_any_epoch_until_it_adopts_the_data() {
    let (first, counters, rig) = start(nodes(1), FENCED, |it| it.state(StateClass::Durable)).await;
    counters.add(add("ada", 100)).await.unwrap();
    let shared = Arc::clone(&rig);
    let setup = nodes(1).set("cluster.epochs_above", "1000");
    let second = setup.start(move || app(counter(&shared, FENCED).state(StateClass::Durable))).await;
    let advice = |view: &_| advised(&module(view, "counter")?.troubles).ok_or_else(String::new);
    let from = second.wait_until("the advice", advice).await;
    counters.add(add("ada", 1)).await.unwrap();

    let request = AdoptRequest { module: "counter".to_owned(), from, by: String::new() };
    second.any_admin().adopt(request).await.unwrap();
    healthy(&second).await;
    second.handle::<CounterHandle>("n1").add(add("ada", 10)).await.unwrap();
    assert_eq!(told(&counters.add(add("ada", 1000)).await.unwrap_err()), "unknown not-saved");
    first.wait_until("the advice", advice).await;
    assert_eq!(rig.stored("ada"), Some(111));
}

#[tokio::test]
async fn fence_that_is_behind_activates_the_shard_anew() {
    let (cluster, counters, rig) = start(nodes(2), FENCED, |it| it.state(StateClass::Durable)).await;
    join_all(["ada", "bob"].map(|key| counters.add(add(key, 1)))).await;
    let backup = rig.backup();
    cluster.move_module("counter", "n2").await;
    join_all(["ada", "bob"].map(|key| counters.add(add(key, 10)))).await;
    rig.restore(backup);
    counters.add(add("ada", 100)).await.unwrap_err();
    until("a save", async || counters.add(add("ada", 0)).await.map_err(|status| status.to_string())).await;
    assert_eq!([value(&counters, "ada").await, value(&counters, "bob").await], [1, 1], "memory follows the store");
    healthy(&cluster).await;
    let loss = |view: &_| module(view, "counter")?.lost.clone().ok_or_else(String::new);
    assert!(cluster.wait_until("the loss", loss).await.text.contains("was restored or replaced"));
}

#[tokio::test]
async fn failure_of_the_store_shows_until_it_ends_without_a_call() {
    let (cluster, counters, rig) =
        start(nodes(1), STORED, |it| it.sharded(Shards::new(4)).state(StateClass::Durable)).await;
    counters.add(add("ada", 1)).await.unwrap();
    rig.is_broken.store(true, SeqCst);
    counters.add(add("ada", 10)).await.unwrap_err();
    shown(&cluster, r#"can't save entity "ada": the disk is full"#).await;
    rig.is_broken.store(false, SeqCst);
    healthy(&cluster).await;
    assert_eq!(rig.stored("ada"), Some(1));
}

#[tokio::test]
async fn save_that_may_arrive_late_blocks_only_its_key_until_a_new_epoch() {
    let tune = Tune::Own(|it, rows| it.with(rows).store_timeout(Duration::from_millis(300)));
    for never_returns in [true, false] {
        let (cluster, counters, rig) = start(nodes(1), tune, |it| it.state(StateClass::Durable)).await;
        let before = at_rest(&cluster, "counter", |_| true).await.epoch;
        join_all(["ada", "bob"].map(|key| counters.add(add(key, 1)))).await;
        // A shard restarts only while its store answers.
        rig.loads.shut(true);
        rig.saves.shut(never_returns);
        rig.loses_answers.store(true, SeqCst);
        assert_eq!(
            told(&within("the save's end", counters.add(add("ada", 0))).await.unwrap_err()),
            "unknown not-saved"
        );
        rig.saves.shut(false);
        rig.loses_answers.store(false, SeqCst);
        // The first save might still overwrite this one.
        assert_eq!(told(&counters.add(add("ada", 10)).now_or_never().unwrap().unwrap_err()), "not-executed not-loaded");
        counters.add(add("bob", 10)).await.unwrap();
        rig.loads.shut(false);
        at_rest(&cluster, "counter", |it| it.epoch > before).await;
        until("a save", async || counters.add(add("ada", 100)).await.map_err(|status| status.to_string())).await;
        assert_eq!([rig.stored("ada"), rig.stored("bob")], [Some(101), Some(11)]);
        let events = cluster.events("counter").await;
        assert!(events.iter().all(|(kind, _)| kind != "module-failed"), "{events:?}");
    }
}

#[tokio::test]
async fn damaged_row_harms_only_its_key() {
    let (mut cluster, counters, rig) = start(nodes(1), STORED, |it| it.state(StateClass::Durable)).await;
    join_all(["ada", "bob"].map(|key| counters.add(add(key, 1)))).await;
    cluster.kill("n1");
    rig.set_reminders("ada", b"no reminders");
    cluster.restart("n1").await;
    let counters = cluster.handle("n1");
    assert_eq!(value(&counters, "bob").await, 1);
    assert_eq!(told(&counters.get(add("ada", 0)).await.unwrap_err()), "not-executed not-loaded");
    shown(&cluster, r#"entity "ada" are damaged"#).await;
    rig.set_reminders("ada", b"");
    assert_eq!(value(&counters, "ada").await, 1);
    healthy(&cluster).await;
}

#[tokio::test]
async fn stop_of_the_last_node_saves_its_entities_or_says_that_it_could_not() {
    let (mut cluster, counters, rig) = start(nodes(1), STORED, |it| it.sharded(Shards::new(2))).await;
    counters.add(add("ada", 1)).await.unwrap();
    assert_eq!(cluster.stop("n1").await.states_lost, 0);
    assert_eq!(rig.stored("ada"), Some(1));
    cluster.restart("n1").await;
    let counters: CounterHandle = cluster.handle("n1");
    join_all(["ada", "huge"].map(|key| counters.add(add(key, 10)))).await;
    assert_eq!(cluster.stop("n1").await.states_lost, 1);
    assert_eq!(rig.stored("ada"), Some(11));
}

/// Lets the owner crash after the effect of a call, and before its answer.
async fn add_once_through_a_crash(tune: Tune, register: Register, step: Step, is_durable: bool) {
    let setup = nodes(2).set("cluster.lease", "2s").set("cluster.call_wait", "20s");
    let (mut cluster, _, rig) = start(setup, tune, register).await;
    cluster.move_module("counter", "n2").await;
    let mut client = CounterClient::new(cluster.client("n1"));
    let latch = if is_durable { &rig.commits } else { &rig.calls };
    latch.shut(true);
    let (lost, ()) = tokio::join!(client.add_once(with_id(step.clone(), "once")), async {
        latch.reached(1).await;
        cluster.kill("n2");
        latch.deserted().await;
        latch.shut(false);
    });
    assert_eq!(told(&lost.unwrap_err()), "unknown broken");
    assert_eq!(latch.arrivals(), 1, "the node has run the call again");
    if is_durable {
        assert_eq!(client.add_once(with_id(step, "once")).await.unwrap().get_ref().value, 0, "the first answer");
        assert_eq!(rig.stored("ada"), Some(100));
    }
}

#[tokio::test]
async fn dedupe_doubles_no_effect_through_a_crash() {
    tokio::join!(
        add_once_through_a_crash(STORED, |it| it.state(StateClass::Durable), add("ada", 100), true),
        // A method in memory may have had an effect elsewhere.
        add_once_through_a_crash(IN_MEMORY, |it| it, waiting(add("ada", 100)), false),
    );
}

#[tokio::test]
async fn error_of_a_save_is_not_the_answer_of_an_id_whether_or_not_the_store_has_the_change() {
    let (_cluster, counters, rig) = start(nodes(1), STORED, |it| it.state(StateClass::Durable)).await;
    for (key, fault) in [("ada", &rig.is_broken), ("bob", &rig.loses_answers)] {
        fault.store(true, SeqCst);
        let saves = rig.saves.arrivals();
        assert_eq!(told(&counters.add_once(with_id(add(key, 100), key)).await.unwrap_err()), "unknown not-saved");
        assert_eq!(rig.saves.arrivals(), saves + 1, "the node has run the call again");
        fault.store(false, SeqCst);
        let retry = async || counters.add_once(with_id(add(key, 100), key)).await.map_err(|it| it.to_string());
        assert_eq!(until("the retry", retry).await.get_ref().value, 0);
        assert_eq!(rig.stored(key), Some(100));
    }
}
