//! Tests the rows that an entity owns.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use outpost::{Collection, Queries, Versions};
use outpost_tests::{
    admin::shown_for,
    cards::{Card, CardClient, LINES, Op, unindexed},
    engine::Engine,
    errors::refused,
    on_both_engines,
};
use tonic::Code;

use crate::query_fixture::{line, lines, push, start_cards, wait_for_count};

on_both_engines!(rows_follow_the_transactions_of_their_entity, watchers_with_different_upgrades_do_not_share_pages);

const ASCENDING: Op = Op::ReadRows { is_descending: false };
const DESCENDING: Op = Op::ReadRows { is_descending: true };

async fn watchers_with_different_upgrades_do_not_share_pages(engine: Engine) {
    const MASKED: Collection<Card, u64, String> =
        LINES.versions(|| Versions::since(1).then(|_: String| "***".to_owned()));
    let (_cluster, cards, rig) = start_cards(engine.nodes(1), unindexed).await;
    let queries = rig.queries("n1").await;
    cards.edit("ada", &[push("secret")]).await.unwrap();
    let mut full = queries.collection(LINES, "ada").watch();
    assert_eq!(full.try_next().await.unwrap().unwrap().items, [line(1, "secret")]);
    let mut masked = queries.collection(MASKED, "ada").watch();
    assert_eq!(masked.try_next().await.unwrap().unwrap().items, [line(1, "***")]);
}

async fn rows_follow_the_transactions_of_their_entity(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(1), unindexed).await;
    let queries = rig.queries("n1").await;
    check_own_writes(&cards, &queries).await;
    check_limits(&cards, &queries).await;

    // Deleting an entity hides its rows at once, and a new entity with the same key starts over.
    let token = queries.collection(LINES, "ada").limit(1).await.unwrap().next_token;
    let seen = cards.edit("ada", &[push("gone"), Op::Delete, ASCENDING, push("first"), ASCENDING]).await.unwrap();
    assert_eq!(seen, [line(1, "first")]);
    assert_eq!(lines(&queries, "ada").await, seen);
    refused(queries.collection(LINES, "ada").after(&token).await, Code::FailedPrecondition, "page token has expired");
    for key in ["many", "large"] {
        cards.edit(key, &[Op::Delete]).await.unwrap();
        assert_eq!(lines(&queries, key).await, []);
    }
    cluster.advance(Duration::from_secs(20)).await;
    wait_for_count(&engine, "outpost_collection_rows", 1).await;
    wait_for_count(&engine, "outpost_collections", 1).await;

    const LENGTHS: Collection<Card, u64, usize> =
        Collection::<Card, u64, usize>::new("lines").versions(|| Versions::since(1).then(|text: String| text.len()));
    assert_eq!(queries.collection(LENGTHS, "ada").await.unwrap().items, [(1, 5)]);

    // A row that cannot be decoded doesn't affect the entity, because it is not loaded with it.
    engine.sql("UPDATE outpost_collection_rows SET version = 2").await;
    cluster.stop("n1").await;
    cluster.restart("n1").await;
    let cards = CardClient::on(&cluster, "n1");
    assert_eq!(cards.edit("ada", &[push("second"), Op::ReadRow(2)]).await.unwrap(), [line(2, "second")]);
    refused(cards.edit("ada", &[ASCENDING]).await, Code::Internal, "failed to decode an item of collection `lines`");
    shown_for(&cluster, "cards", "version 2 is newer than the latest supported version (1)").await;
}

async fn check_own_writes(cards: &CardClient, queries: &Queries<Card>) {
    let pushes: Vec<Op> = (1..=12).map(|number| push(&format!("{number}\0"))).collect();
    cards.edit("ada", &pushes).await.unwrap();
    // More stored rows are removed than fit on a page.
    let edits = [Op::Put(2, "new".to_owned()), Op::RemoveRange(3, 10), Op::Remove(12), push("13"), push("14")];
    let edits = [&edits[..], &[Op::Remove(13), Op::Put(5, "back".to_owned())]].concat();
    let expected = [(1, "1\0"), (2, "new"), (5, "back"), (10, "10\0"), (11, "11\0"), (14, "14")];
    let expected = expected.map(|(position, text)| line(position, text)).to_vec();

    let stored = lines(queries, "ada").await;
    cards.edit("ada", &[&edits[..], &[Op::Fail]].concat()).await.unwrap_err();
    assert_eq!(lines(queries, "ada").await, stored);

    let reads = [ASCENDING, DESCENDING, Op::ReadRow(2), Op::ReadRow(3), Op::ReadRow(10)];
    let seen = cards.edit("ada", &[&edits[..], &reads].concat()).await.unwrap();
    let reversed = expected.iter().rev().cloned().collect();
    assert_eq!(seen, [expected.clone(), reversed, vec![line(2, "new"), line(10, "10\0")]].concat());
    assert_eq!(lines(queries, "ada").await, expected);
    let range = queries.collection(LINES, "ada").range(2..=10).descending().await.unwrap();
    assert_eq!(range.items, [line(10, "10\0"), line(5, "back"), line(2, "new")]);

    assert_eq!(queries.collection(LINES, "ada").range(2..=10).count_up_to(100).await.unwrap(), 3);
    assert_eq!(queries.collection(LINES, "nobody").count_up_to(100).await.unwrap(), 0);

    // Removing a row that doesn't exist and replacing one that does must not change the count.
    let edits = [Op::Remove(14), Op::Remove(3), Op::Put(2, "newer".to_owned()), Op::CountRows(100), Op::CountRows(2)];
    assert_eq!(cards.edit("ada", &edits).await.unwrap(), [line(5, ""), line(2, "")]);
    assert_eq!(cards.edit("ada", &[push("15"), Op::ReadRow(15)]).await.unwrap(), [line(15, "15")]);
}

async fn check_limits(cards: &CardClient, queries: &Queries<Card>) {
    const MISSING: Collection<Card, u64, String> = Collection::new("missing");
    refused(queries.collection(MISSING, "ada").await, Code::Internal, "collection `missing` is not declared");
    refused(cards.edit("large", &[push(&"x".repeat(1 << 20))]).await, Code::InvalidArgument, "exceeds the limit");
    refused(cards.edit("many", &vec![push(""); 10_001]).await, Code::ResourceExhausted, "limit of 10000 rows");

    cards.edit("many", &vec![push(""); 3200]).await.unwrap();
    cards.edit("many", &[Op::RemoveRange(2, 1102)]).await.unwrap();
    let positions: Vec<u64> = lines(queries, "many").await.into_iter().map(|(position, _)| position).collect();
    assert_eq!(positions, [1].into_iter().chain(1102..=3200).collect::<Vec<_>>());

    for _ in 0..4 {
        cards.edit("large", &[push(&"x".repeat(750_000))]).await.unwrap();
    }
    let page = queries.collection(LINES, "large").await.unwrap();
    assert_eq!(page.items.len(), 3, "a page should end once it exceeds 2 MiB");
    assert_eq!(queries.collection(LINES, "large").after(&page.next_token).await.unwrap().items.len(), 1);
}
