//! Tests entities that delete themselves after a set time.

use std::time::Duration;

use outpost_tests::{
    cards::{Card, CardClient, CardRig, Op, indexed, unindexed},
    cluster::nodes,
    counters::app,
    engine::Engine,
    errors::refused,
    on_both_engines,
};
use tonic::Code;

use crate::query_fixture::{Model, assert_indexed, fill, lines, numbered, push, start_cards, wait_for_count};

on_both_engines!(sleeping_entity_expires_along_with_its_entries_and_rows);

const HOUR: Duration = Duration::from_secs(3600);

/// Creates four entities that expire in an hour, and then changes the expiry of all but `0`.
async fn schedule(cards: &CardClient) -> Model {
    let model = fill(cards, "", 4).await;
    for key in model.keys() {
        cards.edit(key, &[Op::Expire(HOUR)]).await.unwrap();
    }
    cards.edit("1", &[Op::Expire(3 * HOUR)]).await.unwrap();
    cards.edit("2", &[Op::CancelExpiry]).await.unwrap();
    cards.edit("3", &[Op::Delete, Op::Set(numbered(3))]).await.unwrap();
    model
}

async fn sleeping_entity_expires_along_with_its_entries_and_rows(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(1), indexed).await;
    let mut model = schedule(&cards).await;
    cards.edit("0", &[push("line")]).await.unwrap();
    cluster.kill("n1");
    cluster.restart("n1").await;
    let queries = rig.queries("n1").await;

    for key in ["0", "1"] {
        assert_indexed(&queries, &model).await;
        cluster.advance(2 * HOUR).await;
        model.remove(key);
        wait_for_count(&engine, "outpost_entities", model.len()).await;
    }
    assert_indexed(&queries, &model).await;
    assert_eq!(lines(&queries, "0").await, []);
    CardClient::on(&cluster, "n1").set("heir", &numbered(0)).await.expect("the unique value should be free");
}

#[tokio::test]
async fn entity_expires_at_the_given_time_or_at_once_if_that_has_passed() {
    let engine = Engine::sqlite();
    let (cluster, cards, _) = start_cards(engine.nodes(1), indexed).await;
    fill(&cards, "", 3).await;
    let now = cluster.now();
    cards.edit("0", &[Op::ExpireAt(now - HOUR)]).await.unwrap();
    cards.edit("1", &[Op::ExpireAt(now + HOUR)]).await.unwrap();
    // An entity has one expiry, so the later call replaces the earlier one.
    cards.edit("2", &[Op::Expire(HOUR), Op::ExpireAt(now + 3 * HOUR)]).await.unwrap();
    for (time, left) in [(HOUR / 2, &["1", "2"][..]), (HOUR, &["2"]), (2 * HOUR, &[])] {
        cluster.advance(time).await;
        wait_for_count(&engine, "outpost_entities", left.len()).await;
        assert_eq!(engine.sql("SELECT CAST(key AS TEXT) FROM outpost_entities ORDER BY key").await, left);
    }
}

#[tokio::test]
async fn entity_without_a_store_expires_after_a_move() {
    let rig = CardRig::new(unindexed);
    let cluster = nodes(2).start(move || app(rig.in_memory_module())).await;
    let cards = CardClient::on(&cluster, "n1");
    let mut model = schedule(&cards).await;
    cluster.move_module("cards", &cluster.node_without("cards").await).await;
    for expired in ["0", "1"] {
        cluster.advance(2 * HOUR).await;
        model.insert(expired.to_owned(), Card::default());
        for (key, card) in &model {
            assert_eq!(&cards.get(key).await.unwrap(), card, "{key}");
        }
    }
    refused(cards.edit("0", &[push("line")]).await, Code::Internal, "on a durable module");
}
