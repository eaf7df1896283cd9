//! Helpers for the tests of indexes, collections, live queries, deletion by prefix and expiry.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::{TryStreamExt as _, future::join_all};
use outpost::{Key, Queries, Query};
use outpost_proto::admin::v1::TopRequest;
use outpost_testkit::{TestCluster, until};
use outpost_tests::{
    admin::wait_serving,
    cards::{Card, CardClient, CardRig, EMAIL, LINES, Line, Op, RANK, TAGS, non_empty},
    cluster::{Setup, nodes},
    counters::Register,
    engine::Engine,
    postgres::Postgres,
};
use tonic::{Code, Status};

/// The state that each entity is expected to have, by key.
pub(crate) type Model = BTreeMap<String, Card>;

/// Starts a cluster with the `cards` module, and returns a client on the first node.
pub(crate) async fn start_cards(setup: Setup, register: Register) -> (TestCluster, CardClient, Arc<CardRig>) {
    let rig = CardRig::new(register);
    let shared = Arc::clone(&rig);
    let cluster = setup.start_each(move |node| shared.app(node)).await;
    wait_serving(&cluster, "cards", |_| true).await;
    let cards = CardClient::on(&cluster, "n1");
    (cluster, cards, rig)
}

/// Returns a card that has a value in every index. Its email address is unique to `number`.
pub(crate) fn numbered(number: usize) -> Card {
    Card {
        group: format!("group-{}", number % 3),
        rank: (number * 7 % 11) as i64 - 5,
        tags: vec![format!("tag-{}", number % 2), format!("tag-{}", number % 5)],
        email: format!("{number}@example.com"),
        ..Card::default()
    }
}

/// Creates `count` entities whose keys start with `prefix`.
pub(crate) async fn fill(cards: &CardClient, prefix: &str, count: usize) -> Model {
    let mut model = Model::new();
    for number in 0..count {
        model.insert(format!("{prefix}{number}"), numbered(number));
    }
    for chunk in model.iter().collect::<Vec<_>>().chunks(100) {
        for result in join_all(chunk.iter().map(|(key, card)| cards.set(key, card))).await {
            result.unwrap();
        }
    }
    model
}

pub(crate) fn text(key: &Key) -> String {
    String::from_utf8(key.as_bytes().to_vec()).unwrap()
}

/// Reads all pages of a query.
pub(crate) async fn read_all<V>(query: Query<(Key, Card), V>) -> Result<Vec<(String, Card)>, Status> {
    query.stream().map_ok(|(key, card)| (text(&key), card)).try_collect().await
}

/// Reads all pages of a query, retrying for as long as its index is not ready.
pub(crate) async fn read_when_ready<V>(query: Query<(Key, Card), V>) -> Vec<(String, Card)> {
    until("the index to be ready", async || match read_all(query.clone()).await {
        Err(status) if status.code() == Code::Unavailable => Err(status.to_string()),
        result => Ok(result.unwrap()),
    })
    .await
}

/// Returns the items of an index over the model, ordered by value and then by key.
pub(crate) fn sorted_by<V: Ord>(model: &Model, values: impl Fn(&Card) -> Vec<V>) -> Vec<(String, Card)> {
    let mut entries = BTreeMap::new();
    for (key, card) in model {
        for value in values(card) {
            entries.insert((value, key), (key.clone(), card.clone()));
        }
    }
    entries.into_values().collect()
}

pub(crate) fn by_rank(model: &Model) -> Vec<(String, Card)> {
    sorted_by(model, |card| vec![(card.group.clone(), card.rank)])
}

/// Checks that the first successful result of each index equals the model (INV-21).
pub(crate) async fn assert_indexed(queries: &Queries<Card>, model: &Model) {
    assert_eq!(read_when_ready(queries.keys("")).await, sorted_by(model, |_| vec![()]));
    assert_eq!(read_when_ready(queries.index(RANK)).await, by_rank(model));
    assert_eq!(read_when_ready(queries.index(TAGS)).await, sorted_by(model, |card| card.tags.clone()));
    let by_email = sorted_by(model, |card| non_empty(&card.email).into_iter().collect());
    assert_eq!(read_when_ready(queries.index(EMAIL)).await, by_email);
}

/// Returns an entity's committed rows.
pub(crate) async fn lines(queries: &Queries<Card>, key: &str) -> Vec<Line> {
    queries.collection(LINES, key).stream().try_collect().await.unwrap()
}

pub(crate) fn line(position: u64, text: &str) -> Line {
    (position, text.to_owned())
}

pub(crate) fn push(text: &str) -> Op {
    Op::Push(text.to_owned())
}

/// Counts the rows of a table, which may be followed by a `WHERE` clause.
pub(crate) async fn count(engine: &Engine, from: &str) -> usize {
    engine.sql(&format!("SELECT count(*) FROM {from}")).await[0].parse().unwrap()
}

pub(crate) async fn wait_for_count(engine: &Engine, from: &str, expected: usize) {
    until(&format!("{expected} rows in {from}"), async || match count(engine, from).await {
        found if found == expected => Ok(()),
        found => Err(format!("{found} rows")),
    })
    .await;
}

/// Returns the number of cards that the nodes have in memory.
pub(crate) async fn cards_in_memory(cluster: &TestCluster) -> u64 {
    let top = cluster.any_admin().top(TopRequest { module: "cards".to_owned(), window_ms: 100 }).await.unwrap();
    top.get_ref().shards.iter().map(|shard| shard.entities).sum()
}

/// Starts a proxy in front of a database, and returns it along with a one-node setup that connects through it.
pub(crate) async fn behind_store_proxy(server: &Postgres) -> (Setup, outpost_tests::proxy::Proxy) {
    let proxy = outpost_tests::proxy::Proxy::before(([127, 0, 0, 1], server.port).into()).await;
    (nodes(1).set("store.url", &server.url_at(proxy.address.port())), proxy)
}
