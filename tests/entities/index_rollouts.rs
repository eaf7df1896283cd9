//! INV-21 and INV-22 while two releases are running, or an index is being built.

use std::sync::Arc;

use outpost::{Index, Key};
use outpost_proto::shard::AsKey as _;
use outpost_testkit::{TestCluster, until};
use outpost_tests::{
    cards::{
        Card, CardClient, CardRig, EMAIL, IndexedLine, LINES, Op, RANK, TAGS, TEXT, indexed, non_empty, unindexed,
    },
    counters::Register,
    engine::Engine,
    errors::{outcome_and_reason, refused},
    on_both_engines,
};
use tonic::Code;

use crate::{
    index_builds::{UNSWEPT, redeploy, set_when_ready},
    query_fixture::{by_rank, fill, push, read_all, read_when_ready, start_cards, wait_for_count},
    unique_indexes::with_email,
};

on_both_engines!(
    value_cannot_be_claimed_until_its_index_is_built,
    value_cannot_be_claimed_while_a_shard_runs_a_release_without_its_index,
    release_only_reads_entries_that_its_own_function_computes,
    release_only_reads_row_entries_that_its_own_function_computes,
    query_does_not_return_an_entity_that_the_other_release_has_indexed_differently,
);

const NOT_READY: &str = "cannot be queried yet";
/// Has the name and type of [`RANK`], but leaves out negative ranks.
const POSITIVE: Index<Card, (String, i64)> =
    Index::new("rank", |card| (card.rank >= 0).then(|| (card.group.clone(), card.rank)));
/// Has the name and type of [`TEXT`], but leaves out drafts.
const PUBLISHED: Index<Card, String, IndexedLine> =
    Index::rows("text", LINES, |(.., text)| (text != "draft").then(|| text.clone()));

/// Returns a key that belongs to `cards/0` or `cards/1`.
fn key_in(shard: u16, name: &str) -> String {
    (0..).map(|number| format!("{name}-{number}")).find(|key| Key::new(key).key_hash() >> 15 == shard).unwrap()
}

/// Starts a cluster in which `n1` hosts all cards, and keeps them when other nodes join.
async fn start_on_n1(engine: &Engine, register: Register) -> (TestCluster, CardClient, Arc<CardRig>) {
    let (cluster, cards, rig) = start_cards(engine.nodes(1), register).await;
    cluster.move_module("cards", "n1").await;
    (cluster, cards, rig)
}

async fn value_cannot_be_claimed_until_its_index_is_built(engine: Engine) {
    const HELD_UP: Index<Card, String> = Index::unique("email", |card| {
        assert!(card.note != "panic", "the test has asked for this");
        non_empty(&card.email)
    });
    let (mut cluster, cards, rig) = start_cards(engine.nodes(1).set("delivery.max_attempts", "1"), unindexed).await;
    cards.set("ada", &Card { note: "panic".to_owned(), ..with_email("ada@x") }).await.unwrap();
    cards.set("bob", &with_email("bob@x")).await.unwrap();
    let cards = redeploy(&mut cluster, &rig, "1.0.0", |it| unindexed(it).index(HELD_UP)).await;

    cards.edit("bob", &[Op::Visit]).await.expect("a change that claims no value should not wait");
    cards.edit("bob", &[Op::Send("late".to_owned(), vec![Op::Set(with_email("late@x"))])]).await.unwrap();
    for _ in 0..2 {
        let error = cards.edit_once("eve", "call", &[Op::Set(with_email("ada@x"))]).await.unwrap_err();
        assert_eq!(outcome_and_reason(&error), "unknown index-not-ready");
        refused(Err::<(), _>(error), Code::Unavailable, "index `email` of module `cards`");
    }
    assert_eq!(cards.get("eve").await.unwrap(), Card::default());

    // Neither the idempotency key nor the delivery's only attempt has been used up.
    cards.edit("ada", &[Op::Delete]).await.unwrap();
    refused(set_when_ready(&cards, "eve", &with_email("bob@x")).await, Code::AlreadyExists, "unique index `email`");
    cards.edit_once("eve", "call", &[Op::Set(with_email("ada@x"))]).await.unwrap();
    wait_for_count(&engine, "outpost_outbox", 0).await;
    assert_eq!(cards.get("late").await.unwrap(), with_email("late@x"));
}

async fn value_cannot_be_claimed_while_a_shard_runs_a_release_without_its_index(engine: Engine) {
    let (mut cluster, cards, rig) = start_on_n1(&engine, |it| unindexed(it).index(EMAIL)).await;
    let newcomer = key_in(0, "eve");
    cards.set(&key_in(1, "ada"), &with_email("ada@x")).await.unwrap();
    refused(cards.set(&newcomer, &with_email("ada@x")).await, Code::AlreadyExists, "unique index `email`");

    rig.deploy("0.9.0", unindexed);
    cluster.add("n2").await;
    cluster.move_module("cards/1", "n2").await;
    wait_for_count(&engine, "outpost_index_entries WHERE name = 'email'", 0).await;
    refused(cards.set(&newcomer, &with_email("ada@x")).await, Code::Unavailable, "not running a version that declares");

    cluster.stop("n2").await;
    refused(set_when_ready(&cards, &newcomer, &with_email("ada@x")).await, Code::AlreadyExists, "unique index `email`");
}

async fn release_only_reads_entries_that_its_own_function_computes(engine: Engine) {
    let (mut cluster, cards, rig) = start_on_n1(&engine, indexed).await;
    let model = fill(&cards, "", 30).await;
    rig.deploy("1.1.0", |it| unindexed(it).index(POSITIVE).index(TAGS));
    cluster.add("n2").await;
    cluster.add("n3").await;
    let old = rig.queries("n1").await;
    let token = old.index(TAGS).limit(1).await.unwrap().next_token;

    for node in ["n2", "n3"] {
        let new = rig.queries(node).await;
        refused(new.index(POSITIVE).count_up_to(100).await, Code::Unavailable, "its function has changed");
        new.index(TAGS).after(&token).await.expect("an unchanged index should stay ready");
    }
    assert_eq!(read_all(old.index(RANK)).await.unwrap(), by_rank(&model));

    cluster.move_module("cards", "n2").await;
    let mut positive = by_rank(&model);
    positive.retain(|(_, card)| card.rank >= 0);
    for node in ["n2", "n3"] {
        assert_eq!(read_when_ready(rig.queries(node).await.index(POSITIVE)).await, positive);
    }
    // Every item that the old release would get now is correct, but others are missing.
    refused(old.index(RANK).await, Code::Unavailable, NOT_READY);
    old.index(TAGS).after(&token).await.expect("an unchanged index should stay ready");

    cluster.move_module("cards", "n1").await;
    assert_eq!(read_when_ready(old.index(RANK)).await, by_rank(&model));
}

async fn release_only_reads_row_entries_that_its_own_function_computes(engine: Engine) {
    let (mut cluster, cards, rig) = start_on_n1(&engine, |it| unindexed(it).index(PUBLISHED)).await;
    // The only difference comes after several pages, of which one ends inside an entity.
    cards.edit("ada", &vec![push("first"); 1500]).await.unwrap();
    cards.edit("bob", &vec![push("second"); 1500]).await.unwrap();
    cards.edit("bob", &[push("draft")]).await.unwrap();

    rig.deploy("1.0.1", |it| unindexed(it).index(PUBLISHED));
    cluster.add("n2").await;
    assert_eq!(rig.queries("n2").await.find(PUBLISHED, "draft").await.unwrap(), None);
    cluster.stop("n2").await;

    rig.deploy("1.1.0", |it| unindexed(it).index(TEXT));
    cluster.add("n3").await;
    let new = rig.queries("n3").await;
    refused(new.find(TEXT, "draft").await, Code::Unavailable, "its function has changed");
    cluster.move_module("cards", "n3").await;
    wait_for_count(&engine, UNSWEPT, 0).await;
    let find = async || new.find(TEXT, "draft").await.map_err(|status| status.to_string());
    assert_eq!(until("the index to be rebuilt", find).await.unwrap().1, 1501);
}

async fn query_does_not_return_an_entity_that_the_other_release_has_indexed_differently(engine: Engine) {
    let (mut cluster, cards, rig) = start_on_n1(&engine, |it| unindexed(it).index(RANK).index(TEXT)).await;
    cards.edit("ada", &[Op::Set(Card { rank: 1, ..Card::default() }), push("hello")]).await.unwrap();
    rig.deploy("1.1.0", |it| unindexed(it).index(POSITIVE).index(PUBLISHED));
    cluster.add("n2").await;
    let new = rig.queries("n2").await;
    assert_eq!(new.index(POSITIVE).await.unwrap().items.len(), 1, "no stored entity shows a difference");
    assert_eq!(new.index(PUBLISHED).await.unwrap().items.len(), 1, "no stored row shows a difference");

    cards.edit("bob", &[Op::Set(Card { rank: -1, ..Card::default() }), push("draft")]).await.unwrap();
    refused(new.index(POSITIVE).await, Code::Unavailable, "its function has changed");
    refused(new.index(POSITIVE).count_up_to(100).await, Code::Unavailable, "its function has changed");
    refused(new.index(PUBLISHED).await, Code::Unavailable, "its function has changed");

    cluster.move_module("cards", "n2").await;
    assert_eq!(read_when_ready(new.index(POSITIVE)).await.len(), 1);
}
