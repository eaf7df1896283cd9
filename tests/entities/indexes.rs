//! INV-21: the results, errors and costs of queries on a complete index.

use std::ops::{Bound, RangeBounds as _};

use futures_util::future::join_all;
use outpost::{Index, Key, Queries, Query};
use outpost_tests::{
    cards::{Card, EMAIL, LINES, NOTE, Op, RANK, TAGS, indexed},
    engine::Engine,
    errors::refused,
    on_both_engines,
};
use tonic::Code;

use crate::query_fixture::{
    Model, assert_indexed, by_rank, cards_in_memory, fill, lines, numbered, push, sorted_by, start_cards, text,
};

on_both_engines!(
    queries_match_a_model_on_every_node,
    invalid_queries_and_changes_fail_without_a_trace,
    #[ignore = "slow"]
    filter_fails_instead_of_returning_an_incomplete_page,
);

/// Strings that a collation or a naive encoding would order differently.
const GROUPS: [&str; 7] = ["", "Z", "a", "a\0", "a\0b", "ab", "é"];
const RANKS: [i64; 7] = [i64::MIN, -256, -1, 0, 1, 256, i64::MAX];

async fn queries_match_a_model_on_every_node(engine: Engine) {
    let (cluster, cards, rig) = start_cards(engine.nodes(2), indexed).await;
    cluster.move_module("cards", "n1").await;
    let mut model = Model::new();
    // There are more entities than pairs of values, so some of them tie.
    for number in 0..70 {
        let card = Card { group: GROUPS[number % 7].to_owned(), rank: RANKS[number / 7 % 7], ..numbered(number) };
        model.insert(format!("{}{number}", ["t/", "t0", "t\0", "t/é"][number % 4]), card);
    }
    assert!(join_all(model.iter().map(|(key, card)| cards.set(key, card))).await.iter().all(Result::is_ok));

    let queries = rig.queries("n2").await;
    for round in 0..10 {
        let card = Card { email: format!("round-{round}"), ..model["t/0"].clone() };
        cards.set("t/0", &card).await.unwrap();
        assert_eq!(queries.find(EMAIL, &card.email).await.unwrap(), Some((Key::new("t/0"), card.clone())));
        assert_eq!(queries.find(EMAIL, &model["t/0"].email).await.unwrap(), None);
        model.insert("t/0".to_owned(), card);
    }
    cards.edit("t/4", &[Op::Delete]).await.unwrap();
    model.remove("t/4");

    // The new owner starts with an empty cache.
    cluster.move_module("cards", "n2").await;
    assert_indexed(&queries, &model).await;
    check_selections(&queries, &model).await;
    assert_eq!(cards_in_memory(&cluster).await, 0, "queries should not load entities");
    cards.get("t/0").await.unwrap();
    assert_eq!(cards_in_memory(&cluster).await, 1);
}

async fn check_selections(queries: &Queries<Card>, model: &Model) {
    let all = by_rank(model);
    check_pages(queries.index(RANK), &all, |_, _| true).await;
    for group in GROUPS {
        check_pages(queries.index(RANK).prefix(group), &all, |_, card| card.group == group).await;
        check_pages(queries.index(RANK).starts_with(group), &all, |_, card| card.group.starts_with(group)).await;
    }
    let exact = queries.index(RANK).prefix("a").prefix(&i64::MIN);
    check_pages(exact, &all, |_, card| card.group == "a" && card.rank == i64::MIN).await;
    for start in [Bound::Included(-256), Bound::Excluded(-256), Bound::Unbounded] {
        for end in [Bound::Included(1), Bound::Excluded(1), Bound::Excluded(i64::MIN), Bound::Unbounded] {
            let query = queries.index(RANK).prefix("a\0").range((start, end));
            check_pages(query, &all, |_, card| card.group == "a\0" && (start, end).contains(&card.rank)).await;
        }
    }
    let groups = (Bound::Excluded("a".to_owned()), Bound::Included("a\0".to_owned()));
    check_pages(queries.index(RANK).range(groups), &all, |_, card| card.group == "a\0").await;

    for rank in [i64::MIN, 0, 2] {
        let query = queries.index(RANK).filter(move |(_, card)| card.rank == rank);
        check_pages(query.clone(), &all, |_, card| card.rank == rank).await;
        let both = query.starts_with("a").filter(|(key, _)| text(key).starts_with("t/"));
        check_pages(both, &all, |key, card| card.rank == rank && card.group.starts_with('a') && key.starts_with("t/"))
            .await;
    }

    // A token from another range narrows the new one, but never widens it.
    let group = queries.index(RANK).prefix("ab");
    let token = group.clone().range(0..).limit(1).await.unwrap().next_token;
    for (range, expected) in [(-256..257, vec![1, 256]), (256..257, vec![256]), (-256..0, vec![])] {
        let page = group.clone().range(range).after(&token).await.unwrap();
        assert_eq!(page.items.iter().map(|(_, card)| card.rank).collect::<Vec<_>>(), expected);
    }
    let token = queries.keys("t/").limit(1).await.unwrap().next_token;
    refused(queries.keys("t0").after(&token).await, Code::InvalidArgument, "invalid page token");

    let by_key = sorted_by(model, |_| vec![()]);
    for prefix in ["t/", "t\0", "t/é", "t/0", "u"] {
        check_pages(queries.keys(prefix), &by_key, |key, _| key.starts_with(prefix)).await;
    }
}

/// Checks that the pages of a query contain exactly the selected items, in both directions.
async fn check_pages<V>(query: Query<(Key, Card), V>, all: &[(String, Card)], selects: impl Fn(&str, &Card) -> bool) {
    const LIMIT: usize = 5;
    let mut expected: Vec<_> = all.iter().filter(|(key, card)| selects(key, card)).cloned().collect();
    for max in [0, 3, u32::MAX] {
        assert_eq!(query.clone().limit(1).count_up_to(max).await.unwrap(), max.min(expected.len() as u32));
    }
    for query in [query.clone(), query.descending()] {
        let mut token = String::new();
        for number in 0..expected.len().div_ceil(LIMIT).max(1) {
            let page = query.clone().limit(LIMIT as u32).after(&token).await.unwrap();
            let items: Vec<_> = page.items.into_iter().map(|(key, card)| (text(&key), card)).collect();
            let end = expected.len().min((number + 1) * LIMIT);
            assert_eq!(items, expected[number * LIMIT..end]);
            assert_eq!(page.next_token.is_empty(), end == expected.len(), "only the last page should lack a token");
            token = page.next_token;
        }
        expected.reverse();
    }
}

async fn invalid_queries_and_changes_fail_without_a_trace(engine: Engine) {
    let (_cluster, cards, rig) = start_cards(engine.nodes(1), indexed).await;
    let queries = rig.queries("n1").await;
    let mut model = fill(&cards, "", 12).await;
    check_invalid_queries(&queries).await;

    let changed = Card { group: "other".to_owned(), ..numbered(100) };
    let failed = cards.edit("1", &[Op::Set(changed.clone()), push("lost"), Op::Fail]).await;
    refused(failed, Code::FailedPrecondition, "the test has asked");
    for (card, code, part) in [
        (Card { note: "x".repeat(1023), ..changed.clone() }, Code::InvalidArgument, "index `note` is 1025 bytes"),
        (Card { tags: tags(4097, 4), ..changed.clone() }, Code::Internal, "4097 values"),
        (Card { tags: tags(600, 998), ..changed.clone() }, Code::Internal, "total 600000 bytes"),
        (Card { note: "panic".to_owned(), ..changed }, Code::Internal, "index `note` panicked"),
    ] {
        refused(cards.edit("1", &[Op::Set(card), push("lost")]).await, code, part);
    }
    assert_eq!(cards.get("1").await.unwrap(), model["1"]);
    assert_eq!(lines(&queries, "1").await, []);

    // The largest entry must fit into a PostgreSQL index, even if it cannot be compressed.
    let key = random_text(1024);
    let largest = Card { note: random_text(1022), ..numbered(101) };
    cards.set(&key, &largest).await.unwrap();
    assert_eq!(queries.find(NOTE, &largest.note).await.unwrap(), Some((Key::new(&key), largest.clone())));
    model.insert(key, largest);
    assert_indexed(&queries, &model).await;

    cards.set("crowd", &Card { tags: tags(4096, 4), ..Card::default() }).await.unwrap();
    assert_eq!(queries.find(TAGS, "4095").await.unwrap().unwrap().0, Key::new("crowd"));
    cards.edit("crowd", &[Op::Delete]).await.unwrap();
    assert_indexed(&queries, &model).await;

    forbid_index_writes(&engine).await;
    cards.edit("1", &[Op::Visit, push("kept")]).await.unwrap();
    assert_eq!(queries.find(EMAIL, &model["1"].email).await.unwrap().unwrap().1.visits, 1);
    cards.set("1", &numbered(102)).await.expect_err("the trigger should reject a change of an indexed value");
}

async fn filter_fails_instead_of_returning_an_incomplete_page(engine: Engine) {
    let (_cluster, cards, rig) = start_cards(engine.nodes(1), indexed).await;
    for _ in 0..11 {
        cards.edit("long", &vec![push("row"); 2000]).await.unwrap();
    }
    let rows = rig.queries("n1").await.collection(LINES, "long");
    let query = rows.filter(|(position, _)| [1, 22_000].contains(position));
    refused(query.clone().await, Code::ResourceExhausted, "narrow the query's range");
    let full = query.clone().limit(1).await.unwrap();
    assert_eq!(full.items, [(1, "row".to_owned())]);
    assert_ne!(full.next_token, "", "the rest of the range has not been read");
    assert_eq!(query.range(3000..).await.unwrap().items, [(22_000, "row".to_owned())]);
}

fn tags(count: usize, length: usize) -> Vec<String> {
    (0..count).map(|number| format!("{number:0length$}")).collect()
}

fn random_text(length: usize) -> String {
    (0..length).map(|_| rand::random_range('0'..='z')).collect()
}

async fn check_invalid_queries(queries: &Queries<Card>) {
    const MISSING: Index<Card, String> = Index::new("missing", |_| None);
    const OTHER_TYPE: Index<Card, u64> = Index::new("tags", |_| None);
    refused(queries.index(MISSING).await, Code::Internal, "index `missing` is not declared");
    refused(queries.index(OTHER_TYPE).await, Code::Internal, "index `tags` is not declared with this type");
    refused(queries.index(TAGS).prefix(&"x".repeat(1023)).await, Code::InvalidArgument, "is 1025 bytes");
    refused(queries.keys(&"x".repeat(1025)).await, Code::InvalidArgument, "is 1025 bytes");
    refused(
        queries.keys("").filter(|_| panic!("the test has asked for this")).await,
        Code::Internal,
        "filter panicked",
    );

    let query = queries.index(RANK).prefix("group-0").limit(1);
    let token = query.clone().await.unwrap().next_token;
    assert_eq!(query.clone().limit(0).after(&token).await.unwrap().items.len(), 3);
    let altered = format!("{}{}", if token.starts_with('A') { 'B' } else { 'A' }, &token[1..]);
    for forged in [&*altered, &token[..token.len() - 4], "garbage"] {
        refused(query.clone().after(forged).await, Code::InvalidArgument, "invalid page token");
    }
    for foreign in [query.descending(), queries.index(RANK).prefix("group-1")] {
        refused(foreign.after(&token).await, Code::InvalidArgument, "invalid page token");
    }
    refused(queries.index(TAGS).after(&token).await, Code::InvalidArgument, "invalid page token");
}

/// Makes the store reject every attempt to write an index entry, even one that would have no effect.
async fn forbid_index_writes(engine: &Engine) {
    let triggers = match engine {
        Engine::Sqlite(_) => {
            "CREATE TRIGGER no_insert BEFORE INSERT ON outpost_index_entries BEGIN SELECT RAISE(ABORT, 'no'); END; \
             CREATE TRIGGER no_delete BEFORE DELETE ON outpost_index_entries BEGIN SELECT RAISE(ABORT, 'no'); END"
        }
        Engine::Postgres(_) => {
            "CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no'; END $$; \
             CREATE TRIGGER no_write BEFORE INSERT OR UPDATE OR DELETE ON outpost_index_entries EXECUTE FUNCTION reject()"
        }
    };
    engine.sql(triggers).await;
}
