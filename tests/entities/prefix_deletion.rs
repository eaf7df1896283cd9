//! INV-24: deleting a prefix removes all of its data in every module, and nothing brings it back.

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use futures_util::{TryStreamExt as _, future::join_all};
use outpost::Queries;
use outpost_testkit::{TestCluster, within};
use outpost_tests::{
    admin::shown_for,
    cards::{Card, CardClient, CardRig, LINES, Op, Reader, TEXT, indexed, with_delete_hook},
    cluster::Setup,
    counters::{add, with_id},
    engine::Engine,
    errors::refused,
    keyed::v1::CounterHandle,
    on_both_engines,
};
use tonic::Code;

use crate::query_fixture::{
    Model, assert_indexed, count, fill, line, lines, numbered, push, start_cards, wait_for_count,
};

on_both_engines!(
    hook_reads_the_rows_of_its_entity,
    prefix_is_deleted_in_every_module_until_it_is_released,
    deletion_covers_modules_that_are_added_later_or_return_after_a_rollback,
    deletion_can_keep_undelivered_calls,
    hook_sends_its_calls_once_and_after_pending_deadlines,
    #[ignore = "slow"]
    hook_waits_for_a_step_without_a_deadline,
    #[ignore = "slow"]
    shard_without_the_hook_leaves_a_deletion_that_needs_it,
    #[ignore = "slow"]
    rollback_keeps_the_calls_and_entities_of_an_interrupted_hook,
    #[ignore = "slow"]
    failing_hook_is_reported_and_retried_after_a_crash,
    #[ignore = "slow"]
    deletion_continues_after_a_crash,
);

const DELETED: &str = "all keys with its prefix have been deleted";
/// The modules that have finished a deletion.
const FINISHED: &str = "outpost_deletions WHERE state = 'done' AND module NOT LIKE '*%'";
/// The tables in which the tenants have rows.
const TABLES: [&str; 6] = ["entities", "index_entries", "collections", "collection_rows", "outbox", "answers"];

async fn start_with_counter(setup: Setup) -> (TestCluster, CardClient, Arc<CardRig>) {
    let rig = CardRig::new(indexed);
    let shared = Arc::clone(&rig);
    let cluster = setup.set("delivery.max_attempts", "1").start_each(move |node| shared.app_with_counter(node)).await;
    cluster.wait_idle().await;
    let cards = CardClient::on(&cluster, "n1");
    (cluster, cards, rig)
}

/// Gives a tenant entities in both modules, along with rows, reminders, cached responses and undelivered calls.
async fn populate(cluster: &TestCluster, prefix: &str, count: usize) -> Model {
    let cards = CardClient::on(cluster, "n1");
    let mut model = Model::new();
    for number in 0..count {
        model.insert(format!("{prefix}{number}"), Card { email: format!("{prefix}{number}"), ..numbered(number) });
    }
    assert!(join_all(model.iter().map(|(key, card)| cards.set(key, card))).await.iter().all(Result::is_ok));
    let remind = Op::Remind(Duration::from_secs(3600), vec![Op::Send("witness".to_owned(), vec![push(prefix)])]);
    // The first call becomes a dead letter, and the second waits behind it.
    let send = Op::Send("outsider".to_owned(), vec![Op::Fail]);
    cards.edit_once(&format!("{prefix}0"), prefix, &[push("line"), remind, send.clone(), send]).await.unwrap();
    let counters: CounterHandle = cluster.handle("n1");
    counters.add(with_id(add(&format!("{prefix}0"), 1), prefix)).await.unwrap();
    cluster.wait_idle().await;
    model
}

async fn row_counts(engine: &Engine) -> Vec<usize> {
    let mut counts = Vec::new();
    for table in TABLES {
        counts.push(count(engine, &format!("outpost_{table}")).await);
    }
    counts
}

async fn prefix_is_deleted_in_every_module_until_it_is_released(engine: Engine) {
    let (cluster, cards, rig) = start_with_counter(engine.nodes(1)).await;
    let Reader { queries, deleter, .. } = rig.reader("n1").await;
    let mut neighbors = populate(&cluster, "acme", 2).await;
    neighbors.extend(populate(&cluster, "acme.", 2).await);
    let before = row_counts(&engine).await;
    assert!(!before.contains(&0), "{before:?}");
    populate(&cluster, "acme/", 100).await;
    let mut follower = queries.follow(LINES, "acme/0", None);
    assert_eq!(follower.try_next().await.unwrap(), Some(line(1, "line")));
    for invalid in ["", "/", "acme", "acme/*"] {
        refused(deleter.delete(invalid).await, Code::InvalidArgument, "invalid prefix");
    }
    refused(deleter.progress("acme/").await, Code::NotFound, "has not been deleted");

    // The deletion waits for a call that is about to create an entity.
    rig.latch.shut(true);
    let delete = async {
        rig.latch.reached(1).await;
        deleter.delete("acme/").await.unwrap();
        wait_for_count(&engine, FINISHED, 1).await;
        let progress = deleter.progress("acme/").await.unwrap();
        assert!(progress.pending_modules == ["cards"] && (50..100).contains(&progress.percent), "{progress:?}");
        refused(deleter.release("acme/").await, Code::FailedPrecondition, "`cards` is still deleting it");
        rig.latch.shut(false);
    };
    let (running, ()) = tokio::join!(cards.edit("acme/new", &[Op::Wait, Op::Visit]), delete);
    refused(running, Code::NotFound, DELETED);
    within("the deletion", deleter.wait("acme/")).await.unwrap();
    assert_eq!(row_counts(&engine).await, before, "{TABLES:?}");
    assert_eq!(deleter.progress("acme/").await.unwrap().percent, 100);
    refused(within("the follower to end", follower.try_next()).await, Code::NotFound, "was deleted");
    refused(
        within("the error", queries.follow(LINES, "acme/0", Some(1)).try_next()).await,
        Code::NotFound,
        "was deleted",
    );
    assert_indexed(&queries, &neighbors).await;

    let counters: CounterHandle = cluster.handle("n1");
    refused(cards.get("acme/0").await, Code::NotFound, DELETED);
    refused(counters.add(add("acme/0", 1)).await, Code::NotFound, DELETED);
    cards.edit("acme1", &[Op::Send("acme/0".to_owned(), vec![Op::Visit])]).await.unwrap();
    cluster.wait_idle().await;
    assert_eq!(row_counts(&engine).await, before, "a late call should be dropped");
    // A call to another key must not be dropped just because its method passes on the error.
    let indirect = Op::Send("acme0".to_owned(), vec![Op::Call("acme/0".to_owned(), vec![Op::Visit])]);
    cards.edit("acme1", &[indirect]).await.unwrap();
    wait_for_count(&engine, "outpost_outbox WHERE due_ms < 0", 3).await;

    deleter.delete("acme/").await.unwrap();
    deleter.release("acme/").await.unwrap();
    assert_eq!(cards.get("acme/0").await.unwrap(), Card::default());
    cards.edit_once("acme/0", "other", &[push("fresh")]).await.unwrap();
    assert_eq!(lines(&queries, "acme/0").await, [line(1, "fresh")]);
    deleter.delete("acme/").await.unwrap();
    within("the second deletion", deleter.wait("acme/")).await.unwrap();
    assert_eq!(queries.keys("acme/").await.unwrap().items, []);

    cluster.advance(Duration::from_secs(3600)).await;
    wait_for_count(&engine, "outpost_entities WHERE reminder_count > 0", 0).await;
    cluster.wait_idle().await;
    let mut reminded: Vec<String> = lines(&queries, "witness").await.into_iter().map(|(_, text)| text).collect();
    reminded.sort();
    assert_eq!(reminded, ["acme", "acme."]);
}

async fn deletion_continues_after_a_crash(engine: Engine) {
    let (mut cluster, cards, rig) = start_with_counter(engine.mortal_nodes(2)).await;
    let Reader { queries, deleter, .. } = rig.reader("n1").await;
    let neighbors = populate(&cluster, "other/", 2).await;
    let before = row_counts(&engine).await;
    populate(&cluster, "acme/", 200).await;
    // After the moves, the entities are only in the store.
    for (name, node) in [("cards", "n1"), ("cards", "n2"), ("counter", "n1")] {
        cluster.move_module(name, node).await;
    }

    rig.latch.shut(true);
    let crash = async {
        rig.latch.reached(1).await;
        deleter.delete("acme/").await.unwrap();
        // One shard of `cards` finishes, while the other waits for the running call.
        wait_for_count(&engine, FINISHED, 1).await;
        wait_for_count(&engine, "outpost_deletion_ranges", 1).await;
        cluster.kill("n2");
    };
    let (interrupted, ()) = tokio::join!(cards.edit("acme/7", &[Op::Wait, Op::Visit]), crash);
    interrupted.unwrap_err();
    within("the deletion", deleter.wait("acme/")).await.unwrap();
    assert_eq!(row_counts(&engine).await, before, "{TABLES:?}");
    assert_indexed(&queries, &neighbors).await;

    // A node that starts later rejects the very first call.
    cluster.add("n3").await;
    cluster.move_module("cards", "n3").await;
    refused(cards.edit("acme/7", &[Op::Visit]).await, Code::NotFound, DELETED);
    deleter.release("acme/").await.unwrap();
    cards.edit("acme/7", &[Op::Visit]).await.expect("a release should take effect on other nodes at once");
}

async fn deletion_can_keep_undelivered_calls(engine: Engine) {
    let (cluster, cards, rig) = start_cards(engine.nodes(2), indexed).await;
    let Reader { queries, deleter, .. } = rig.reader("n1").await;
    cluster.move_module("cards", "n1").await;
    cluster.pause("Cards/Edit").await;
    for sender in ["acme/kept/1", "acme/1", "acme/z"] {
        let outside = Op::Send(format!("from-{sender}"), vec![push("farewell")]);
        let inside = Op::Send(format!("{sender}0"), vec![push("late")]);
        cards.edit(sender, &[push("line"), outside, inside]).await.unwrap();
    }
    deleter.delete_keeping_calls("acme/kept/").await.unwrap();
    deleter.delete("acme/").await.unwrap();
    cluster.wait_deleted().await;
    assert_eq!(count(&engine, "outpost_entities").await, 0);

    // The new owner has to find the calls in the store, although their senders no longer exist.
    cluster.move_module("cards", "n2").await;
    cluster.resume("Cards/Edit").await;
    wait_for_count(&engine, "outpost_outbox", 0).await;
    let keys: Vec<String> = queries.keys("").await.unwrap().items.iter().map(|(key, _)| key.to_string()).collect();
    assert_eq!(keys, ["from-acme/kept/1"]);
}

async fn receipts(queries: &Queries<Card>) -> Vec<String> {
    lines(queries, "receipts").await.into_iter().map(|(_, text)| text).collect()
}

async fn hook_sends_its_calls_once_and_after_pending_deadlines(engine: Engine) {
    let (cluster, cards, rig) = start_cards(engine.nodes(1), with_delete_hook).await;
    let Reader { queries, deleter, .. } = rig.reader("n1").await;
    cards.edit("acme/idle", &[Op::Visit]).await.unwrap();
    cards.set("acme/busy", &Card { note: "twice".to_owned(), ..Card::default() }).await.unwrap();
    cards.edit("acme/busy", &[Op::SendLater("receipts".to_owned(), vec![push("step")])]).await.unwrap();
    cards.get("acme/only-read").await.unwrap();
    cards.edit("other/1", &[Op::Visit]).await.unwrap();

    deleter.delete("acme/").await.unwrap();
    cluster.wait_deleted().await;
    assert_eq!(queries.keys("acme/").await.unwrap().items, []);
    wait_for_count(&engine, "outpost_outbox", 3).await;
    for pending in [2, 1, 0] {
        cluster.advance(Duration::from_secs(3600)).await;
        wait_for_count(&engine, "outpost_outbox", pending).await;
    }
    assert_eq!(receipts(&queries).await, ["acme/idle", "step", "acme/busy", "acme/busy"]);
}

async fn hook_waits_for_a_step_without_a_deadline(engine: Engine) {
    let (cluster, cards, rig) = start_cards(engine.nodes(1), with_delete_hook).await;
    let Reader { queries, deleter, .. } = rig.reader("n1").await;
    cluster.pause("Cards/EditOnce").await;
    cards.edit("acme/1", &[Op::Visit, Op::Step("receipts".to_owned(), vec![push("step")])]).await.unwrap();
    deleter.delete("acme/").await.unwrap();
    shown_for(&cluster, "cards", "\"acme/1\" is waiting for its call to `/cards.v1.Cards/EditOnce`").await;

    cluster.resume("Cards/EditOnce").await;
    cluster.wait_deleted().await;
    wait_for_count(&engine, "outpost_outbox", 0).await;
    assert_eq!(receipts(&queries).await, ["step", "acme/1"]);
}

/// Starts a cluster in the middle of a rollout, in which only `n2` has the hook.
async fn start_adding_hook(engine: &Engine) -> (TestCluster, CardClient, Arc<CardRig>) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(1), indexed).await;
    rig.deploy("1.1.0", with_delete_hook);
    cluster.add("n2").await;
    (cluster, cards, rig)
}

/// Checks that the deletion is stuck until the module moves to `n2`, and that the hook then has run once per card.
async fn finish_with_hook(engine: &Engine, cluster: &TestCluster, rig: &CardRig, model: Model) {
    shown_for(cluster, "cards", "an `on_delete` hook that this version doesn't have").await;
    cluster
        .wait_until("a problem that doesn't block the rollout", |view| {
            let problems = view.data_problems.join("\n");
            if problems.contains("`on_delete` hook") { Ok(()) } else { Err(problems) }
        })
        .await;
    rig.is_hook_fixed.store(true, SeqCst);
    cluster.move_module("cards", "n2").await;
    cluster.wait_deleted().await;
    cluster.resume("Cards/Edit").await;
    wait_for_count(engine, "outpost_outbox", 0).await;
    let mut received = receipts(&rig.queries("n1").await).await;
    received.sort();
    assert_eq!(received, model.into_keys().collect::<Vec<_>>());
}

async fn shard_without_the_hook_leaves_a_deletion_that_needs_it(engine: Engine) {
    let (cluster, cards, rig) = start_adding_hook(&engine).await;
    cluster.move_module("cards", "n1").await;
    cluster.pause("Cards/Edit").await;
    let model = fill(&cards, "acme/eu/", 10).await;
    rig.reader("n2").await.deleter.delete("acme/eu/").await.unwrap();
    rig.reader("n1").await.deleter.delete("acme/").await.unwrap();
    finish_with_hook(&engine, &cluster, &rig, model).await;
}

async fn rollback_keeps_the_calls_and_entities_of_an_interrupted_hook(engine: Engine) {
    let (cluster, cards, rig) = start_adding_hook(&engine).await;
    cluster.move_module("cards", "n2").await;
    cluster.pause("Cards/Edit").await;
    let model = fill(&cards, "acme/", 10).await;
    cards.set("acme/0", &Card { note: "stuck".to_owned(), ..Card::default() }).await.unwrap();
    // The node that requests the deletion doesn't know about the hook.
    rig.reader("n1").await.deleter.delete("acme/").await.unwrap();
    wait_for_count(&engine, "outpost_outbox", 9).await;
    cluster.move_module("cards", "n1").await;
    finish_with_hook(&engine, &cluster, &rig, model).await;
}

async fn hook_reads_the_rows_of_its_entity(engine: Engine) {
    let (_cluster, cards, rig) = start_cards(engine.nodes(1), |it| with_delete_hook(it).index(TEXT)).await;
    let Reader { queries, deleter, .. } = rig.reader("n1").await;
    cards.edit("acme/1", &[push("refund 1"), push("other"), push("refund 2")]).await.unwrap();
    deleter.delete("acme/").await.unwrap();
    within("the deletion", deleter.wait("acme/")).await.unwrap();
    wait_for_count(&engine, "outpost_outbox", 0).await;
    assert_eq!(receipts(&queries).await, ["acme/1", "refund 1", "refund 2"]);
    assert_eq!(count(&engine, "outpost_index_entries WHERE name = 'text'").await, 3, "only the receipts should remain");
}

async fn failing_hook_is_reported_and_retried_after_a_crash(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(2), with_delete_hook).await;
    let Reader { queries, deleter, .. } = rig.reader("n1").await;
    cluster.move_module("cards", "n2").await;
    let model = fill(&cards, "acme/", 90).await;
    cards.set("acme/0", &Card { note: "stuck".to_owned(), ..Card::default() }).await.unwrap();

    deleter.delete("acme/").await.unwrap();
    shown_for(&cluster, "cards", "`on_delete` panicked for \"acme/0\"").await;
    assert_eq!(queries.keys("acme/").count_up_to(100).await.unwrap(), 1);
    refused(cards.get("acme/0").await, Code::NotFound, DELETED);

    cluster.kill("n2");
    rig.is_hook_fixed.store(true, SeqCst);
    within("the deletion", deleter.wait("acme/")).await.unwrap();
    wait_for_count(&engine, "outpost_outbox", 0).await;
    let mut received = receipts(&queries).await;
    received.sort();
    assert_eq!(received, model.into_keys().collect::<Vec<_>>());
}

#[tokio::test]
#[ignore = "slow"]
async fn hook_that_hangs_times_out_and_is_retried() {
    let engine = Engine::sqlite();
    let (cluster, cards, rig) = start_cards(engine.nodes(1), with_delete_hook).await;
    let Reader { queries, deleter, .. } = rig.reader("n1").await;
    cards.set("acme/1", &Card { note: "slow".to_owned(), ..Card::default() }).await.unwrap();
    rig.latch.shut(true);
    deleter.delete("acme/").await.unwrap();
    rig.latch.reached(1).await;
    // The timeout is longer than a test waits for a condition.
    tokio::time::sleep(Duration::from_secs(55)).await;
    shown_for(&cluster, "cards", "`on_delete` timed out after 60s for \"acme/1\"").await;

    rig.latch.shut(false);
    cluster.wait_deleted().await;
    wait_for_count(&engine, "outpost_outbox", 0).await;
    assert_eq!(receipts(&queries).await, ["acme/1"]);
}

async fn deploy(cluster: &mut TestCluster, rig: &Arc<CardRig>, has_counter: bool) {
    let rig = Arc::clone(rig);
    cluster.upgrade(move || if has_counter { rig.app_with_counter("n1") } else { rig.app("n1") }).await;
    cluster.wait_idle().await;
}

async fn deletion_covers_modules_that_are_added_later_or_return_after_a_rollback(engine: Engine) {
    let (mut cluster, _, rig) = start_cards(engine.mortal_nodes(1), indexed).await;
    rig.reader("n1").await.deleter.delete("old/").await.unwrap();

    deploy(&mut cluster, &rig, true).await;
    let counters: CounterHandle = cluster.handle("n1");
    refused(counters.add(add("old/1", 1)).await, Code::NotFound, DELETED);
    counters.add(add("acme/1", 1)).await.unwrap();

    deploy(&mut cluster, &rig, false).await;
    let deleter = rig.reader("n1").await.deleter;
    deleter.delete("acme/").await.unwrap();
    within("the deletion", deleter.wait("acme/")).await.unwrap();
    deleter.release("old/").await.unwrap();
    assert_eq!(count(&engine, "outpost_entities").await, 1);

    deploy(&mut cluster, &rig, true).await;
    wait_for_count(&engine, "outpost_entities", 0).await;
    let counters: CounterHandle = cluster.handle("n1");
    refused(counters.add(add("acme/1", 1)).await, Code::NotFound, DELETED);
    counters.add(add("old/1", 1)).await.unwrap();
}
