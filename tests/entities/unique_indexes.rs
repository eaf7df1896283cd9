//! INV-22: a unique value has one holder, and a change that loses its claim has no effect.

use std::{pin::pin, time::Duration};

use futures_util::future::join_all;
use outpost::Queries;
use outpost_proto::admin::v1::{DeliveryFilter, change_deliveries_request::Action};
use outpost_testkit::{TestCluster, within};
use outpost_tests::{
    admin::change_deliveries,
    cards::{Card, CardClient, EMAIL, Op, Reader, TAGS, indexed},
    engine::Engine,
    errors::refused,
    on_both_engines,
    postgres::Postgres,
};
use tokio_postgres::NoTls;
use tonic::Code;

use crate::query_fixture::{
    Model, assert_indexed, behind_store_proxy, count, fill, line, lines, numbered, push, start_cards, text,
    wait_for_count,
};

on_both_engines!(callers_on_two_nodes_race_for_values, losing_change_has_no_effect);

pub(crate) fn with_email(email: &str) -> Card {
    Card { email: email.to_owned(), ..Card::default() }
}

async fn holder(queries: &Queries<Card>, email: &str) -> Option<String> {
    queries.find(EMAIL, email).await.unwrap().map(|(key, _)| text(&key))
}

async fn callers_on_two_nodes_race_for_values(engine: Engine) {
    const VALUES: usize = 25;
    let (cluster, cards, rig) = start_cards(engine.nodes(2), indexed).await;
    cluster.move_module("cards/0", "n1").await;
    cluster.move_module("cards/1", "n2").await;
    let mut claims = Model::new();
    for number in 0..VALUES * 8 {
        claims.insert(format!("{}-{number}", number % VALUES), with_email(&(number % VALUES).to_string()));
    }
    let results = within("the claims", join_all(claims.iter().map(|(key, card)| cards.set(key, card)))).await;
    let mut winners = Model::new();
    for ((key, card), result) in claims.into_iter().zip(results) {
        if let Err(error) = &result {
            assert!(EMAIL.is_violated_by(error) && !TAGS.is_violated_by(error), "{error}");
            refused(result, Code::AlreadyExists, "unique index `email`");
            assert_eq!(cards.get(&key).await.unwrap(), Card::default());
        } else {
            winners.insert(key, card);
        }
    }
    assert_eq!(winners.len(), VALUES);
    assert_indexed(&rig.queries("n2").await, &winners).await;
}

async fn losing_change_has_no_effect(engine: Engine) {
    let (cluster, cards, rig) = start_cards(engine.nodes(1).set("delivery.max_attempts", "1"), indexed).await;
    let Reader { queries, broadcast, .. } = rig.reader("n1").await;
    let mut model = fill(&cards, "", 2).await;
    let taken = Card { email: model["0"].email.clone(), ..numbered(50) };

    let mut broadcasts = broadcast.subscribe("all").await;
    let send = Op::Send("receiver".to_owned(), vec![Op::Visit]);
    let remind = Op::Remind(Duration::ZERO, vec![Op::Visit]);
    let lost = cards.edit_once("1", "call", &[Op::Set(taken.clone()), push("lost"), send, remind, Op::Broadcast]).await;
    refused(lost, Code::AlreadyExists, "unique index `email`");
    cards.edit("0", &[Op::Broadcast]).await.unwrap();
    assert_eq!(within("a broadcast", broadcasts.recv()).await.unwrap().key, "0");
    cluster.wait_idle().await;
    assert_eq!(cards.get("1").await.unwrap(), model["1"]);
    assert_indexed(&queries, &model).await;
    for table in ["collections", "collection_rows", "outbox", "entities WHERE reminder_count > 0"] {
        assert_eq!(count(&engine, &format!("outpost_{table}")).await, 0, "{table}");
    }

    // A delivery that loses stays in the outbox, and succeeds once the holder has been deleted.
    cards.edit("1", &[Op::Send("late".to_owned(), vec![Op::Set(taken.clone())])]).await.unwrap();
    wait_for_count(&engine, "outpost_outbox WHERE due_ms < 0", 1).await;
    cards.edit("0", &[Op::Delete]).await.unwrap();
    assert_eq!(change_deliveries(&cluster, "cards", Action::Retry, DeliveryFilter::default()).await, 1);
    wait_for_count(&engine, "outpost_outbox", 0).await;
    model.remove("0");
    model.insert("late".to_owned(), taken.clone());
    assert_indexed(&queries, &model).await;

    check_conflicts_share_batches(&engine, &cluster, &cards, &taken).await;
}

/// Returns the number of batches that the node has sent, including any that the store rejected.
async fn sent_batches(engine: &Engine) -> u64 {
    engine.sql("SELECT batch FROM outpost_positions").await[0].parse().unwrap()
}

async fn check_conflicts_share_batches(engine: &Engine, cluster: &TestCluster, cards: &CardClient, taken: &Card) {
    let before = sent_batches(engine).await;
    // The delay makes the changes accumulate in a few batches.
    cluster.store().slow(Duration::from_millis(100));
    let free = Card::default();
    let calls = (0..64).map(async |it| cards.set(&format!("key-{it}"), if it % 2 == 0 { taken } else { &free }).await);
    for (number, result) in join_all(calls).await.into_iter().enumerate() {
        assert_eq!(result.err().map(|status| status.code()), (number % 2 == 0).then_some(Code::AlreadyExists));
    }
    let batches = sent_batches(engine).await - before;
    assert!((1..16).contains(&batches), "64 changes took {batches} batches");
}

#[tokio::test]
async fn claim_survives_a_lost_response_and_waits_for_other_sessions_outside_its_batch_on_postgres() {
    let server = Postgres::database().await;
    let (setup, proxy) = behind_store_proxy(&server).await;
    let (session, connection) = tokio_postgres::connect(&server.session_url(), NoTls).await.unwrap();
    tokio::runtime::Handle::current().spawn(connection);
    let engine = Engine::Postgres(server);
    let (_cluster, cards, rig) = start_cards(setup, indexed).await;
    let queries = rig.queries("n1").await;

    cards.set("ada", &with_email("old")).await.unwrap();
    proxy.drop_responses();
    let operations = [Op::Set(with_email("new")), push("once")];
    let cut = async {
        wait_for_count(&engine, "outpost_collection_rows", 1).await;
        // The retried batch must not remove the entry of the value's next holder.
        session.batch_execute(&claim("old")).await.unwrap();
        proxy.cut();
    };
    let (retried, ()) = tokio::join!(cards.edit("ada", &operations), cut);
    retried.unwrap();
    assert_eq!(holder(&queries, "new").await.as_deref(), Some("ada"));
    assert_eq!(lines(&queries, "ada").await, [line(1, "once")]);
    refused(cards.set("bob", &with_email("old")).await, Code::AlreadyExists, "unique index `email`");

    for (end, expected) in [("COMMIT", Some(Code::AlreadyExists)), ("ROLLBACK", None)] {
        session.batch_execute(&format!("BEGIN; {}", claim(end))).await.unwrap();
        let contested = with_email(end);
        let mut waiting = pin!(cards.set("bob", &contested));
        let others = async {
            for _ in 0..20 {
                cards.edit("ada", &[Op::Visit]).await.unwrap();
            }
        };
        tokio::select! {
            result = &mut waiting => panic!("the claim should wait for the other session: {result:?}"),
            () = others => {}
        }
        session.batch_execute(end).await.unwrap();
        assert_eq!(waiting.await.err().map(|status| status.code()), expected);
    }
    assert_eq!(holder(&queries, "ROLLBACK").await.as_deref(), Some("bob"));
}

/// Returns a statement that claims an email address as another node would.
fn claim(email: &str) -> String {
    let entry = format!("'\\x31'::bytea || '{email}'::bytea || '\\x00'::bytea");
    format!("SELECT outpost_claim('cards', 0, 'stranger', ARRAY['email'], ARRAY[{entry}])")
}
