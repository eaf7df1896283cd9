//! INV-21: an index over the rows of a collection either matches those rows or cannot be queried.

use std::{cell::Cell, time::Duration};

use futures_util::{StreamExt as _, TryStreamExt as _, future::join_all};
use outpost::{Index, Key, Module, Queries};
use outpost_proto::admin::v1::{PutEntitiesRequest, StoredCollection, StoredEntity, StoredRow};
use outpost_testkit::{until, within};
use outpost_tests::{
    admin::shown_for,
    cards::{Card, IndexedLine, LINES, Op, TEXT, indexed, non_empty, unindexed},
    counters::Register,
    engine::Engine,
    errors::refused,
    on_both_engines,
};
use tonic::Code;

use crate::{
    index_builds::{UNSWEPT, redeploy},
    query_fixture::{count, lines, numbered, push, start_cards, wait_for_count},
};

on_both_engines!(
    index_follows_random_transactions,
    failed_transaction_leaves_no_entries,
    import_is_checked_and_indexed,
    watcher_sees_rows_change_leave_and_lose_their_entity,
    index_is_correct_after_every_deployment,
    #[ignore = "slow"]
    build_passes_a_busy_entity_and_survives_a_crash,
    #[ignore = "slow"]
    query_gives_up_on_too_many_entries_of_deleted_entities,
    #[ignore = "slow"]
    index_stays_correct_through_crashes_and_rebuilds,
);

/// Has the name and type of [`TEXT`], but a different function.
const BACKWARDS: Index<Card, String, IndexedLine> =
    Index::rows("text", LINES, |(.., text)| non_empty(&text.chars().rev().collect::<String>()));
const KEYS: [&str; 3] = ["ada", "bob", "eve"];
const ENTRIES: &str = "outpost_index_entries WHERE name = 'text'";
const LISTS: &str = "outpost_collection_rows WHERE name = '#entries'";

fn with_text(module: Module) -> Module {
    indexed(module).index(TEXT)
}

fn put(position: u64, text: &str) -> Op {
    Op::Put(position, text.to_owned())
}

fn random_operations() -> Vec<Op> {
    let mut operations = Vec::new();
    for _ in 0..rand::random_range(1..4) {
        // Some values are prefixes of others, and the empty one is not indexed.
        let text = ["", "a", "a\0", "ab", "b"][rand::random_range(0..5)];
        let position = rand::random_range(0..12);
        operations.push(match rand::random_range(0..40) {
            0 => Op::Delete,
            1 => Op::Fail,
            2..5 => Op::RemoveRange(position, position + 3),
            5..12 => Op::Remove(position),
            12..22 => push(text),
            _ => put(position, text),
        });
    }
    operations
}

/// Checks that the first successful result of an index contains exactly the rows of `KEYS`, and returns their number.
async fn assert_rows_indexed(queries: &Queries<Card>, index: Index<Card, String, IndexedLine>) -> usize {
    let mut expected = Vec::new();
    for key in KEYS {
        for (position, text) in lines(queries, key).await {
            if !text.is_empty() {
                expected.push((Key::new(key), position, text));
            }
        }
    }
    let mut found: Vec<IndexedLine> = until("the index to be ready", async || {
        queries.index(index).limit(40).stream().try_collect().await.map_err(|status| status.to_string())
    })
    .await;
    assert_eq!(queries.index(index).count_up_to(10_000).await.unwrap() as usize, expected.len());
    found.sort();
    assert_eq!(found, expected);
    expected.len()
}

async fn index_follows_random_transactions(engine: Engine) {
    let (cluster, cards, rig) = start_cards(engine.nodes(1), with_text).await;
    let queries = rig.queries("n1").await;
    for _ in 0..12 {
        // Concurrent calls to one key share commits, and can replace rows that have not been committed yet.
        let calls: Vec<_> = KEYS.iter().cycle().take(18).map(|key| (key, random_operations())).collect();
        for result in join_all(calls.iter().map(|(key, operations)| cards.edit(key, operations))).await {
            assert!(result.as_ref().err().is_none_or(|it| it.code() == Code::FailedPrecondition), "{result:?}");
        }
        assert_rows_indexed(&queries, TEXT).await;
    }

    cards.edit("ada", &[Op::Delete, put(2, "only"), put(1, "only"), put(3, "other")]).await.unwrap();
    let row = |position, text: &str| (Key::new("ada"), position, text.to_owned());
    let page = queries.index(TEXT).starts_with("o").descending().await.unwrap();
    assert_eq!(page.items, [row(3, "other"), row(2, "only"), row(1, "only")]);
    assert_eq!(queries.find(TEXT, "only").await.unwrap(), Some(row(1, "only")));

    // The entries of deleted entities are removed in the background.
    let rows = assert_rows_indexed(&queries, TEXT).await;
    cluster.advance(Duration::from_secs(20)).await;
    wait_for_count(&engine, ENTRIES, rows).await;
    wait_for_count(&engine, LISTS, rows).await;
}

async fn failed_transaction_leaves_no_entries(engine: Engine) {
    let (_cluster, cards, rig) = start_cards(engine.nodes(1), with_text).await;
    cards.edit("ada", &[Op::Set(numbered(1)), push("kept")]).await.unwrap();
    cards.edit("bob", &[push("kept")]).await.unwrap();
    refused(cards.edit("bob", &[put(1, "lost"), Op::Set(numbered(1))]).await, Code::AlreadyExists, "`email`");
    refused(cards.edit("bob", &[put(1, "lost"), push(&"x".repeat(2000))]).await, Code::InvalidArgument, "`text`");
    assert_eq!(cards.edit("bob", &[put(1, "lost"), push("panic")]).await.unwrap_err().code(), Code::Internal);
    assert_eq!(count(&engine, ENTRIES).await, 2);
    cards.edit("bob", &[put(1, "next")]).await.unwrap();
    assert_eq!(assert_rows_indexed(&rig.queries("n1").await, TEXT).await, 2);
}

async fn import_is_checked_and_indexed(engine: Engine) {
    let (cluster, cards, rig) = start_cards(engine.nodes(1), with_text).await;
    cards.edit("ada", &[push("old"), push("older")]).await.unwrap();
    let import = async |text: &str, check_only| {
        let row = StoredRow { position: "1".to_owned(), version: 1, value: format!("{text:?}"), line: 0 };
        let entity = StoredEntity {
            key: b"ada".to_vec(),
            version: 1,
            state: Some(serde_json::to_string(&Card::default()).unwrap()),
            collections: vec![StoredCollection { name: "lines".to_owned(), rows: vec![row], ..Default::default() }],
            ..StoredEntity::default()
        };
        let module = "cards".to_owned();
        let entities = vec![entity];
        let request = PutEntitiesRequest { module, entities, overwrite: true, check_only, ..Default::default() };
        cluster.any_admin().put_entities(request).await
    };
    // A large collection takes several commits, so finding such a row later would leave the entity half overwritten.
    let error = import(&"x".repeat(2000), true).await.unwrap_err();
    assert!(error.message().contains("row 1 of collection `lines`: value for index `text`"), "{error}");
    import("new", false).await.unwrap();
    assert_eq!(assert_rows_indexed(&rig.queries("n1").await, TEXT).await, 1);
}

async fn watcher_sees_rows_change_leave_and_lose_their_entity(engine: Engine) {
    /// Leaves out everything but the first letter, so that a row can change while its entry doesn't.
    const INITIAL: Index<Card, String, IndexedLine> =
        Index::rows("initial", LINES, |(.., it)| Some(it[..1].to_owned()));
    let (_cluster, cards, rig) = start_cards(engine.nodes(2), |it| unindexed(it).index(INITIAL)).await;
    let mut watcher = rig.queries("n2").await.index(INITIAL).prefix("a").watch();
    let steps: [(&[Op], &[&str]); 6] = [
        (&[push("ant"), push("bee")], &["ant"]),
        (&[put(1, "ape")], &["ape"]),
        (&[put(2, "asp")], &["ape", "asp"]),
        (&[put(1, "cat")], &["asp"]),
        (&[Op::Remove(2), push("auk")], &["auk"]),
        (&[Op::Delete], &[]),
    ];
    for (operations, expected) in steps {
        cards.edit("ada", operations).await.unwrap();
        loop {
            let page = within("the next page", watcher.next()).await.unwrap().unwrap();
            if page.items.iter().map(|(.., text)| text).eq(expected) {
                break;
            }
        }
    }
}

async fn index_is_correct_after_every_deployment(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(1), unindexed).await;
    // The sweep needs several chunks for these rows, and for their lists, of which there are fewer.
    let rows: Vec<Op> = (0..600).map(|n| if n % 4 == 0 { push("") } else { push(&n.to_string()) }).collect();
    cards.edit("ada", &rows).await.unwrap();
    cards.edit("bob", &[push("gone")]).await.unwrap();

    let cards = redeploy(&mut cluster, &rig, "1.0.0", with_text).await;
    cards.edit("ada", &[put(2, "new"), Op::Remove(3)]).await.unwrap();
    assert_eq!(assert_rows_indexed(&rig.queries("n1").await, TEXT).await, 450);
    let token = rig.queries("n1").await.index(TEXT).limit(1).await.unwrap().next_token;

    let cards = redeploy(&mut cluster, &rig, "1.1.0", with_text).await;
    within("the index to be verified", async {
        while count(&engine, UNSWEPT).await > 0 {
            cards.edit("ada", &[put(2, &rand::random::<u32>().to_string())]).await.unwrap();
        }
    })
    .await;
    rig.queries("n1").await.index(TEXT).after(&token).await.expect("an unchanged index should stay ready");

    redeploy(&mut cluster, &rig, "1.2.0", |it| unindexed(it).index(BACKWARDS)).await;
    wait_for_count(&engine, UNSWEPT, 0).await;
    let queries = rig.queries("n1").await;
    assert_rows_indexed(&queries, BACKWARDS).await;
    assert_eq!(queries.find(BACKWARDS, "enog").await.unwrap().unwrap().2, "gone");
    refused(queries.index(BACKWARDS).after(&token).await, Code::FailedPrecondition, "page token has expired");

    let cards = redeploy(&mut cluster, &rig, "1.0.0", unindexed).await;
    cards.edit("ada", &[Op::RemoveRange(100, 400), put(2, "unseen")]).await.unwrap();
    cards.edit("bob", &[Op::Delete]).await.unwrap();
    cluster.advance(Duration::from_secs(20)).await;
    wait_for_count(&engine, ENTRIES, 0).await;
    wait_for_count(&engine, LISTS, 0).await;

    let cards = redeploy(&mut cluster, &rig, "1.0.0", with_text).await;
    let rows = assert_rows_indexed(&rig.queries("n1").await, TEXT).await;
    cards.edit("ada", &[Op::RemoveRange(0, 1000)]).await.unwrap();
    assert!(rows > 200 && count(&engine, ENTRIES).await == 0 && count(&engine, LISTS).await == 0);
}

async fn build_passes_a_busy_entity_and_survives_a_crash(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(1), |it| it).await;
    cards.edit("ada", &vec![push("busy"); 300]).await.unwrap();
    // This row cannot be indexed, so the sweep keeps starting over.
    cards.edit("bob", &[push(&"x".repeat(2000))]).await.unwrap();
    cards.edit("eve", &[push("idle")]).await.unwrap();
    rig.max_wait.set(Duration::from_millis(300)).unwrap();
    let cards = redeploy(&mut cluster, &rig, "1.0.0", |it| it.index(TEXT)).await;
    wait_for_count(&engine, ENTRIES, 301).await;

    rig.latch.shut(true);
    let disturb = async {
        rig.latch.reached(1).await;
        engine.sql(&format!("DELETE FROM {ENTRIES}; DELETE FROM {LISTS}")).await;
        wait_for_count(&engine, ENTRIES, 1).await;
        cards.edit("bob", &[put(1, "short")]).await.unwrap();
        shown_for(&cluster, "cards", "cannot finish index `text`: failed to update the rows of entity \"ada\"").await;
        refused(rig.queries("n1").await.index(TEXT).await, Code::Unavailable, "it is being built (");
    };
    tokio::select! {
        result = cards.edit("ada", &[Op::Wait]) => panic!("the call should still be running: {result:?}"),
        () = disturb => {}
    }

    cluster.kill("n1");
    cluster.restart("n1").await;
    assert_eq!(assert_rows_indexed(&rig.queries("n1").await, TEXT).await, 302);
}

async fn query_gives_up_on_too_many_entries_of_deleted_entities(engine: Engine) {
    let (_cluster, cards, rig) = start_cards(engine.nodes(1), with_text).await;
    cards.edit("ada", &[push("kept")]).await.unwrap();
    let queries = rig.queries("n1").await;
    assert_rows_indexed(&queries, TEXT).await;
    // These look like the entries of a deleted entity, but have no lists, so they are not removed in the background.
    let bytes = match engine {
        Engine::Sqlite(_) => "CAST('orphan' || n AS BLOB)",
        Engine::Postgres(_) => "convert_to('orphan' || n, 'UTF8')",
    };
    let insert = format!(
        "WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 103000) \
         INSERT INTO outpost_index_entries SELECT 'cards', 'text', {bytes}, -n, {bytes} FROM numbers"
    );
    engine.sql(&insert).await;
    refused(queries.index(TEXT).await, Code::Unavailable, "too many entries of deleted entities");
    assert_eq!(queries.index(TEXT).prefix("kept").await.unwrap().items.len(), 1, "other ranges should be readable");
    let mut pages = queries.index(TEXT).watch();
    let first = tokio::time::timeout(Duration::from_secs(3), pages.next()).await;
    assert!(first.is_err(), "a watcher should wait for the cleanup instead of failing");

    engine.sql(&format!("DELETE FROM {ENTRIES} AND hash < -5000")).await;
    assert_eq!(within("the first page", pages.next()).await.unwrap().unwrap().items.len(), 1);
    assert_eq!(assert_rows_indexed(&queries, TEXT).await, 1);
}

async fn index_stays_correct_through_crashes_and_rebuilds(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(3), with_text).await;
    let written = Cell::new(0);
    let is_done = Cell::new(false);
    let write = async |key: &str| {
        while !is_done.get() {
            if cards.edit(key, &random_operations()).await.is_ok() {
                written.update(|count| count + 1);
            }
        }
    };
    let wait_for_writes = async || {
        let target = written.get() + 60;
        until("more writes", async || if written.get() >= target { Ok(()) } else { Err(String::new()) }).await;
    };
    let disturb = async {
        let releases: [Register; 4] = [indexed, with_text, indexed, with_text];
        for register in releases {
            cluster.move_module("cards", "n2").await;
            wait_for_writes().await;
            rig.deploy("1.0.0", register);
            cluster.kill("n2");
            wait_for_writes().await;
            cluster.restart("n2").await;
        }
        cluster.move_module("cards", "n2").await;
        wait_for_writes().await;
        is_done.set(true);
    };
    tokio::join!(join_all(KEYS.iter().cycle().take(9).map(|key| write(key))), disturb);

    let rows = assert_rows_indexed(&rig.queries("n1").await, TEXT).await;
    wait_for_count(&engine, ENTRIES, rows).await;
    wait_for_count(&engine, LISTS, rows).await;
}
