//! INV-21: an index that is added, dropped or changed either matches the entities or cannot be queried.

use std::time::Duration;

use outpost::Index;
use outpost_testkit::{TestCluster, until};
use outpost_tests::{
    admin::{shown_for, split, wait_serving},
    cards::{Card, CardClient, CardRig, EMAIL, NOTE, Op, RANK, TAGS, indexed, non_empty, unindexed},
    cluster::module,
    counters::Register,
    engine::Engine,
    errors::refused,
    on_both_engines,
};
use tonic::{Code, Status};

use crate::{
    query_fixture::{
        Model, assert_indexed, by_rank, count, fill, numbered, push, read_all, read_when_ready, sorted_by, start_cards,
        text, wait_for_count,
    },
    unique_indexes::with_email,
};

on_both_engines!(
    index_is_correct_after_every_deployment,
    release_that_cannot_build_an_index_does_not_start,
    duplicate_from_during_a_rollout_does_not_take_the_index_away,
    #[ignore = "slow"]
    build_that_is_held_up_survives_a_split_and_moves,
    #[ignore = "slow"]
    one_shard_on_an_older_version_takes_the_index_offline,
);

/// Has the name and type of [`RANK`], but a different function.
const REVERSED: Index<Card, (String, i64)> = Index::new("rank", |card| Some((card.group.clone(), -card.rank)));
/// Has the name and type of [`EMAIL`], but a different function.
const LOWERCASE: Index<Card, String> = Index::unique("email", |card| non_empty(&card.email.to_lowercase()));
const RENAMED: Index<Card, String> = Index::unique("email2", |card| non_empty(&card.email.to_lowercase()));
/// The stamps whose shards have not finished comparing their entries.
pub(crate) const UNSWEPT: &str = "outpost_index_ranges WHERE next_hash <= last_hash";

/// Restarts `n1` with another version of the application.
pub(crate) async fn redeploy(
    cluster: &mut TestCluster,
    rig: &CardRig,
    version: &'static str,
    register: Register,
) -> CardClient {
    rig.deploy(version, register);
    cluster.stop("n1").await;
    cluster.restart("n1").await;
    cluster.wait_idle().await;
    CardClient::on(cluster, "n1")
}

/// Sets a card, retrying for as long as its email address cannot be checked.
pub(crate) async fn set_when_ready(cards: &CardClient, key: &str, card: &Card) -> Result<(), Status> {
    until("the unique index to be ready", async || match cards.set(key, card).await {
        Err(status) if status.message().contains("cannot be checked") => Err(status.to_string()),
        result => Ok(result),
    })
    .await
}

/// Changes, creates and deletes one entity each. `round` must be different every time.
async fn change_some(cards: &CardClient, model: &mut Model, round: usize) {
    for (key, number) in [(format!("{}", round % 10), 10_000 + round), (format!("new-{round}"), 20_000 + round)] {
        set_when_ready(cards, &key, &numbered(number)).await.unwrap();
        model.insert(key, numbered(number));
    }
    let deleted = (10 + round).to_string();
    cards.edit(&deleted, &[Op::Delete]).await.unwrap();
    model.remove(&deleted);
}

async fn index_is_correct_after_every_deployment(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(1), unindexed).await;
    let mut model = fill(&cards, "", 30).await;
    let reminder = Op::Remind(Duration::from_secs(3600), vec![Op::Visit]);
    cards.edit("29", &[push("kept"), reminder]).await.unwrap();

    let cards = redeploy(&mut cluster, &rig, "1.0.0", indexed).await;
    change_some(&cards, &mut model, 0).await;
    assert_indexed(&rig.queries("n1").await, &model).await;
    let token = rig.queries("n1").await.index(RANK).limit(1).await.unwrap().next_token;

    let cards = redeploy(&mut cluster, &rig, "1.0.0", unindexed).await;
    change_some(&cards, &mut model, 1).await;
    wait_for_count(&engine, "outpost_index_entries WHERE name <> ''", 0).await;
    wait_for_count(&engine, "outpost_index_ranges WHERE name <> ''", 0).await;

    redeploy(&mut cluster, &rig, "1.0.0", indexed).await;
    let queries = rig.queries("n1").await;
    assert_indexed(&queries, &model).await;
    refused(queries.index(RANK).after(&token).await, Code::FailedPrecondition, "page token has expired");
    let rank_token = queries.index(RANK).limit(1).await.unwrap().next_token;
    let tags_token = queries.index(TAGS).limit(1).await.unwrap().next_token;

    redeploy(&mut cluster, &rig, "1.1.0", |it| unindexed(it).index(REVERSED).index(TAGS)).await;
    wait_for_count(&engine, UNSWEPT, 0).await;
    let queries = rig.queries("n1").await;
    let reversed = sorted_by(&model, |card| vec![(card.group.clone(), -card.rank)]);
    assert_eq!(read_all(queries.index(REVERSED)).await.unwrap(), reversed);
    refused(queries.index(REVERSED).after(&rank_token).await, Code::FailedPrecondition, "page token has expired");
    queries.index(TAGS).after(&tags_token).await.expect("an index whose function is unchanged should stay ready");

    // The sweeps have rewritten the entity's row, which must not affect its collections and reminders.
    cluster.advance(Duration::from_secs(3600)).await;
    let cards = CardClient::on(&cluster, "n1");
    assert_eq!(cards.edit("29", &[push("next"), Op::ReadRow(1), Op::ReadRow(2)]).await.unwrap().len(), 2);
    wait_for_count(&engine, "outpost_entities WHERE state LIKE '%\"visits\":1%'", 1).await;
}

async fn release_that_cannot_build_an_index_does_not_start(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(1), |it| unindexed(it).index(EMAIL)).await;
    cards.set("eve", &Card { note: "panic".to_owned(), ..with_email("eve@x") }).await.unwrap();
    cards.set("first", &with_email("Bob@x")).await.unwrap();

    rig.deploy("1.1.0", indexed);
    let error = cluster.try_add("n2").await.unwrap_err().to_string();
    assert!(error.contains("cannot build index `note`: entity \"eve\""), "{error}");

    rig.deploy("1.1.0", |it| unindexed(it).index(LOWERCASE));
    let error = cluster.try_add("n2").await.unwrap_err().to_string();
    assert!(error.contains("value of entity \"first\"") && error.contains("under a new name"), "{error}");

    rig.deploy("1.1.0", |it| unindexed(it).index(EMAIL).index(RENAMED));
    cards.set("second", &with_email("bob@x")).await.unwrap();
    cards.set("third", &with_email("EVE@x")).await.unwrap();
    let error = cluster.try_add("n2").await.unwrap_err().to_string();
    for part in ["cannot build index `email2`", "\"first\"", "\"second\"", "\"eve\"", "\"third\"", "index:cards:"] {
        assert!(error.contains(part), "{error}");
    }
    assert!(rig.queries("n1").await.find(EMAIL, "eve@x").await.unwrap().is_some());

    // A release that has passed the check once is checked again after an aborted rollout.
    cards.set("second", &with_email("Eve@y")).await.unwrap();
    cards.edit("third", &[Op::Delete]).await.unwrap();
    cluster.add("canary").await;
    cluster.stop("canary").await;
    cluster.wait_idle().await;
    cards.set("third", &with_email("EVE@y")).await.unwrap();
    cluster.try_add("n2").await.unwrap_err();

    cards.edit("third", &[Op::Delete]).await.unwrap();
    cluster.add("n2").await;
    cluster.stop("n1").await;
    wait_for_count(&engine, UNSWEPT, 0).await;
    let queries = rig.queries("n2").await;
    until("the new index", async || match queries.find(RENAMED, "bob@x").await {
        Ok(Some(_)) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

async fn duplicate_from_during_a_rollout_does_not_take_the_index_away(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(1), |it| unindexed(it).index(EMAIL)).await;
    cluster.move_module("cards", "n1").await;
    cards.set("eve", &with_email("Eve@x")).await.unwrap();
    cards.set("first", &with_email("bob@x")).await.unwrap();
    rig.deploy("1.1.0", |it| unindexed(it).index(LOWERCASE));
    let refusal = cluster.try_add("n2").await.unwrap_err().to_string();
    outpost_tests::cluster::allow(&mut cluster, &refusal);
    cluster.add("n2").await;
    cards.set("second", &with_email("Bob@x")).await.unwrap();
    cluster.stop("n1").await;

    let queries = rig.queries("n2").await;
    let wait_for_holder = async |email: &str, expected: &str| {
        let find = async || match queries.find(LOWERCASE, email).await {
            Ok(Some((key, _))) if text(&key) == expected => Ok(()),
            other => Err(format!("{other:?}")),
        };
        until("the holder of a value", find).await;
    };
    wait_for_holder("eve@x", "eve").await;
    wait_for_holder("bob@x", "first").await;
    shown_for(&cluster, "cards", "index `email` leaves out a duplicate: entities \"first\" and \"second\"").await;

    // Another sweep over the duplicate would invalidate the token if it took the index offline.
    let token = queries.index(LOWERCASE).limit(1).await.unwrap().next_token;
    let serials = "SELECT sum(serial) FROM outpost_index_ranges";
    let before = engine.sql(serials).await;
    until("another sweep", async || (engine.sql(serials).await != before).then_some(()).ok_or(String::new())).await;
    queries.index(LOWERCASE).after(&token).await.unwrap();

    CardClient::on(&cluster, "n2").edit("first", &[Op::Delete]).await.unwrap();
    wait_for_holder("bob@x", "second").await;
    wait_serving(&cluster, "cards", |it| it.runtime_problems.is_empty()).await;
}

async fn build_that_is_held_up_survives_a_split_and_moves(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(1), unindexed).await;
    // Each shard has more entities than a sweep reads at once.
    let mut model = fill(&cards, "", 1300).await;
    let twins = ["twin-a", "twin-b"];
    for key in twins {
        model.insert(key.to_owned(), numbered(5000));
    }
    model.insert("huge".to_owned(), Card { note: "x".repeat(2000), ..numbered(5001) });
    for key in ["twin-a", "twin-b", "huge"] {
        cards.set(key, &model[key]).await.unwrap();
    }

    let cards = redeploy(&mut cluster, &rig, "1.0.0", indexed).await;
    let queries = rig.queries("n1").await;
    for round in 0..20 {
        change_some(&cards, &mut model, round).await;
    }
    assert_eq!(read_when_ready(queries.index(RANK)).await, by_rank(&model), "other indexes should not be held up");
    refused(queries.index(NOTE).await, Code::Unavailable, "it is being built (");
    shown_for(&cluster, "cards", "cannot be queried yet: it is being built (").await;

    cluster.add("n2").await;
    for shard in ["cards/0", "cards/1"] {
        until("the split to start", async || split(&cluster, shard, 2).await.map_err(|it| it.to_string())).await;
    }
    let has_split = |view: &_| match module(view, "cards")?.shards_on("n1").count() {
        4 => Ok(()),
        count => Err(format!("{count} shards")),
    };
    cluster.wait_until("the splits to finish", has_split).await;
    cluster.move_module("cards", "n2").await;
    change_some(&cards, &mut model, 20).await;
    refused(queries.index(NOTE).await, Code::Unavailable, "it is being built (");
    model.insert("huge".to_owned(), numbered(5001));
    cards.set("huge", &model["huge"]).await.unwrap();
    assert_eq!(read_when_ready(queries.index(NOTE)).await, []);

    shown_for(&cluster, "cards", "index `email` leaves out a duplicate: entities \"twin-").await;
    for key in twins {
        cards.edit(key, &[Op::Visit]).await.expect("a duplicate should not prevent unrelated changes");
        model.get_mut(key).unwrap().visits += 1;
    }
    refused(cards.set("third", &numbered(5000)).await, Code::AlreadyExists, "unique index `email`");
    cards.edit("twin-a", &[Op::Delete]).await.unwrap();
    model.remove("twin-a");
    wait_for_count(&engine, UNSWEPT, 0).await;
    assert_indexed(&queries, &model).await;
    wait_serving(&cluster, "cards", |it| it.runtime_problems.is_empty()).await;
}

async fn one_shard_on_an_older_version_takes_the_index_offline(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(2), indexed).await;
    cluster.move_module("cards", "n1").await;
    let mut model = fill(&cards, "", 30).await;
    let queries = rig.queries("n1").await;
    let first = read_when_ready(queries.index(RANK)).await.remove(0);

    // A rebuild would invalidate the token.
    let token = queries.index(RANK).limit(1).await.unwrap().next_token;
    split(&cluster, "cards/1", 2).await.unwrap();
    wait_serving(&cluster, "cards", |it| it.shards_on("n1").count() == 3).await;
    cluster.move_module("cards", "n2").await;
    assert_eq!(count(&engine, UNSWEPT).await, 0);
    let rest = read_all(queries.index(RANK).after(&token)).await.unwrap();
    assert_eq!([vec![first], rest].concat(), by_rank(&model));

    rig.deploy("1.0.0", unindexed);
    cluster.add("n3").await;
    cluster.move_module("cards/0", "n3").await;
    for round in 0..5 {
        change_some(&cards, &mut model, round).await;
    }
    refused(queries.index(RANK).await, Code::Unavailable, "not running a version that declares it");
    assert_eq!(read_all(queries.keys("")).await.unwrap().len(), model.len());
    cluster.move_module("cards/0", "n1").await;
    assert_indexed(&queries, &model).await;
}
