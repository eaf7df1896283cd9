//! INV-23: followers receive each row once and in order, and watchers end up with the current page.

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use futures_util::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use outpost::{Key, Page, Queries};
use outpost_testkit::{until, within};
use outpost_tests::{
    admin::wait_serving,
    cards::{Card, CardClient, LINES, Line, Op, RANK, indexed, unindexed},
    engine::Engine,
    errors::{outcome_and_reason, refused},
    on_both_engines,
    postgres::Postgres,
};
use tonic::{Code, Status};

use crate::query_fixture::{behind_store_proxy, line, push, start_cards};

on_both_engines!(
    streams_continue_through_moves,
    entity_watcher_sees_only_its_own_key,
    watchers_with_different_filters_or_ranges_get_their_own_pages,
    wait_for_returns_the_first_matching_state,
    follower_fails_if_its_rows_are_lost_or_its_entity_is_gone,
    follower_fails_if_its_position_is_past_the_end,
    #[ignore = "slow"]
    streams_continue_through_a_crash_and_an_outage,
);

type Follower = BoxStream<'static, Result<Line, Status>>;
type Watcher<I = (Key, Card)> = BoxStream<'static, Result<Arc<Page<I>>, Status>>;

async fn next<I>(stream: &mut BoxStream<'static, Result<I, Status>>) -> Result<I, Status> {
    within("the next item", stream.next()).await.expect("the stream should not end")
}

/// Appends the row for `number` to the `room` entity, and uses the number as its rank.
async fn append(cards: &CardClient, number: u64) -> Result<Vec<Line>, Status> {
    let card = Card { group: "rooms".to_owned(), rank: number as i64, ..Card::default() };
    cards.edit("room", &[Op::Set(card), push(&number.to_string())]).await
}

async fn expect_rows(follower: &mut Follower, numbers: impl IntoIterator<Item = u64>) {
    for number in numbers {
        assert_eq!(next(follower).await.unwrap(), (number, number.to_string()));
    }
}

/// Skips pages until one has exactly these ranks.
async fn expect_ranks(watcher: &mut Watcher, ranks: &[i64]) -> Arc<Page<(Key, Card)>> {
    loop {
        let page = next(watcher).await.unwrap();
        if page.items.iter().map(|(_, card)| card.rank).eq(ranks.iter().copied()) {
            return page;
        }
    }
}

fn watch_rooms(queries: &Queries<Card>) -> Watcher {
    queries.index(RANK).prefix("rooms").descending().limit(2).watch()
}

async fn watchers_with_different_filters_or_ranges_get_their_own_pages(engine: Engine) {
    let (_cluster, cards, rig) = start_cards(engine.nodes(1), indexed).await;
    for rank in 0..6 {
        cards.set(&rank.to_string(), &Card { rank, ..Card::default() }).await.unwrap();
    }
    let query = rig.queries("n1").await.index(RANK).prefix("").limit(2);
    let [mut new, mut visited] = [0, 1].map(|visits| query.clone().filter(move |(_, it)| it.visits == visits).watch());
    let [mut low, mut high] = [0, 4].map(|start| query.clone().range(start..).watch());
    expect_ranks(&mut new, &[0, 1]).await;
    expect_ranks(&mut visited, &[]).await;
    expect_ranks(&mut low, &[0, 1]).await;
    expect_ranks(&mut high, &[4, 5]).await;

    // These changes don't touch an indexed value, and the first is to an entity that was skipped in a later read.
    cards.edit("5", &[Op::Visit]).await.unwrap();
    expect_ranks(&mut visited, &[5]).await;
    cards.edit("0", &[Op::Visit]).await.unwrap();
    expect_ranks(&mut visited, &[0, 5]).await;
    expect_ranks(&mut new, &[1, 2]).await;
}

async fn streams_continue_through_moves(engine: Engine) {
    let (cluster, cards, rig) = start_cards(engine.nodes(2), indexed).await;
    cluster.move_module("cards", "n2").await;
    let queries = rig.queries("n1").await;
    let mut early = queries.follow(LINES, "room", None);
    let mut watcher = watch_rooms(&queries);
    assert_eq!(next(&mut watcher).await.unwrap().items, []);
    let (appended, ()) = tokio::join!(append(&cards, 1), expect_rows(&mut early, [1]));
    appended.unwrap();

    let mut last = 1;
    for node in ["n1", "n2"] {
        let has_moved = std::sync::atomic::AtomicBool::new(false);
        let moves = async {
            cluster.move_module("cards", node).await;
            has_moved.store(true, SeqCst);
        };
        let writes = async {
            while !has_moved.load(SeqCst) {
                last += 1;
                append(&cards, last).await.unwrap();
                expect_rows(&mut early, [last]).await;
            }
        };
        tokio::join!(moves, writes);
        expect_ranks(&mut watcher, &[last as i64]).await;
    }
    let mut resumed = queries.follow(LINES, "room", Some(1));
    expect_rows(&mut resumed, 2..=last).await;

    // Rows that are rolled back or replaced are not yielded, and a large row is read from the store.
    cards.edit("room", &[push("lost"), Op::Fail]).await.unwrap_err();
    cards.edit("room", &[Op::Put(1, "replaced".to_owned())]).await.unwrap();
    let large = "x".repeat(100_000);
    cards.edit("room", &[push(&large)]).await.unwrap();
    append(&cards, last + 2).await.unwrap();
    for follower in [&mut early, &mut resumed] {
        assert_eq!(next(follower).await.unwrap(), line(last + 1, &large));
        expect_rows(follower, [last + 2]).await;
    }

    check_watchers(&cards, &queries, last as i64 + 2).await;
    cards.edit("room", &[Op::Delete, push("recreated")]).await.unwrap();
    refused(next(&mut early).await, Code::NotFound, "was deleted");
}

async fn check_watchers(cards: &CardClient, queries: &Queries<Card>, top: i64) {
    let mut watchers: Vec<Watcher> = (0..50).map(|_| watch_rooms(queries)).collect();
    let mut keys = queries.keys("other").watch();
    let mut rows: Watcher<Line> = queries.collection(LINES, "other").watch();
    expect_ranks(&mut watchers[49], &[top]).await;
    expect_ranks(&mut keys, &[]).await;
    assert_eq!(next(&mut rows).await.unwrap().items, []);

    let other = Card { group: "rooms".to_owned(), rank: -1, ..Card::default() };
    cards.edit("other", &[Op::Set(other.clone()), push("hello")]).await.unwrap();
    let shared = expect_ranks(&mut watchers[0], &[top, -1]).await;
    for watcher in &mut watchers[1..] {
        assert!(Arc::ptr_eq(&expect_ranks(watcher, &[top, -1]).await, &shared), "watchers should share one read");
    }
    expect_ranks(&mut keys, &[-1]).await;
    assert_eq!(next(&mut rows).await.unwrap().items, [line(1, "hello")]);

    // A page also changes if an item changes without moving, or leaves the prefix.
    cards.edit("other", &[Op::Visit]).await.unwrap();
    assert_eq!(next(&mut watchers[0]).await.unwrap().items[1].1.visits, 1);
    cards.set("other", &Card { group: "halls".to_owned(), ..other }).await.unwrap();
    expect_ranks(&mut watchers[0], &[top]).await;
    cards.edit("other", &[Op::Delete]).await.unwrap();
    expect_ranks(&mut keys, &[]).await;
    assert_eq!(next(&mut rows).await.unwrap().items, []);
}

async fn streams_continue_through_a_crash_and_an_outage(engine: Engine) {
    let (mut cluster, cards, rig) = start_cards(engine.mortal_nodes(2).set("store.timeout", "2s"), indexed).await;
    cluster.move_module("cards", "n2").await;
    let queries = rig.queries("n1").await;
    let mut follower = queries.follow(LINES, "room", None);
    let mut watcher = watch_rooms(&queries);
    append(&cards, 1).await.unwrap();
    expect_rows(&mut follower, [1]).await;
    expect_ranks(&mut watcher, &[1]).await;

    append(&cards, 2).await.unwrap();
    cluster.kill("n2");
    expect_rows(&mut follower, [2]).await;
    wait_serving(&cluster, "cards", |it| it.shards_on("n1").count() == 2).await;
    append(&cards, 3).await.unwrap();
    expect_rows(&mut follower, [3]).await;
    expect_ranks(&mut watcher, &[3]).await;

    cluster.store().fail();
    let mut late_follower = queries.follow(LINES, "room", Some(1));
    let mut late_watcher = watch_rooms(&queries);
    let outage = async {
        for _ in 0..3 {
            refused(queries.index(RANK).await, Code::Unavailable, "failed to read index `rank`");
        }
        cluster.store().heal();
    };
    tokio::join!(outage, expect_rows(&mut late_follower, 2..=3), expect_ranks(&mut late_watcher, &[3]));
    until("the store to recover", async || cards.edit("probe", &[Op::Visit]).await.map_err(|it| it.to_string())).await;
    append(&cards, 4).await.unwrap();
    expect_rows(&mut follower, [4]).await;
    expect_ranks(&mut watcher, &[4]).await;
}

#[tokio::test]
async fn streams_receive_a_commit_whose_response_never_arrived_on_postgres() {
    let server = Postgres::database().await;
    let (setup, proxy) = behind_store_proxy(&server).await;
    let (_cluster, cards, rig) = start_cards(setup.set("store.timeout", "2s"), indexed).await;
    let queries = rig.queries("n1").await;
    append(&cards, 1).await.unwrap();
    let mut follower = queries.follow(LINES, "room", None);
    let mut watcher = watch_rooms(&queries);
    expect_rows(&mut follower, [1]).await;
    expect_ranks(&mut watcher, &[1]).await;

    // A commit renews the read lease, without which the next call would not be admitted.
    cards.edit("probe", &[Op::Visit]).await.unwrap();
    proxy.drop_responses();
    assert_eq!(outcome_and_reason(&append(&cards, 2).await.unwrap_err()), "unknown commit-unconfirmed");
    assert_eq!(server.sql("SELECT count(*) FROM outpost_collection_rows").await, ["2"]);
    proxy.cut();
    expect_rows(&mut follower, [2]).await;
    expect_ranks(&mut watcher, &[2]).await;
}

async fn follower_fails_if_its_rows_are_lost_or_its_entity_is_gone(engine: Engine) {
    let (_cluster, cards, rig) = start_cards(engine.nodes(1), indexed).await;
    let queries = rig.reader("n1").await.queries;
    cards.edit("ada", &[push("kept"), push("lost")]).await.unwrap();
    let mut follower = queries.follow(LINES, "ada", Some(1));
    assert_eq!(follower.try_next().await.unwrap(), Some(line(2, "lost")));
    assert_eq!(queries.get("ada").await.unwrap(), Some(Card::default()));
    assert_eq!(queries.get("ad").await.unwrap(), None);
    refused(within("the error", queries.follow(LINES, "ad", Some(1)).try_next()).await, Code::NotFound, "was deleted");

    // Take back the row along with the node's position, as an asynchronous failover would.
    engine
        .sql("DELETE FROM outpost_collection_rows WHERE value LIKE '%lost%'; UPDATE outpost_positions SET batch = 0")
        .await;
    refused(within("the follower to end", follower.try_next()).await, Code::DataLoss, "has lost rows");
}

async fn follower_fails_if_its_position_is_past_the_end(engine: Engine) {
    let (_cluster, cards, rig) = start_cards(engine.nodes(1), unindexed).await;
    let queries = rig.queries("n1").await;
    cards.edit("ada", &[push("1"), push("2")]).await.unwrap();
    cards.edit("bob", &[Op::Visit]).await.unwrap();
    for (key, after) in [("ada", 3), ("ada", u64::MAX), ("bob", 1)] {
        let first = within("the error", queries.follow(LINES, key, Some(after)).try_next()).await;
        refused(first, Code::OutOfRange, &format!("position {after} is past the end"));
    }

    // A position stays valid after its row has been removed.
    cards.edit("ada", &[Op::RemoveRange(0, 3)]).await.unwrap();
    for (key, after, next) in [("ada", 2, 3), ("bob", 0, 1)] {
        let mut follower = queries.follow(LINES, key, Some(after));
        assert!(tokio::time::timeout(Duration::from_millis(200), follower.next()).await.is_err(), "it should wait");
        cards.edit(key, &[push(&next.to_string())]).await.unwrap();
        expect_rows(&mut follower, [next]).await;
    }
}

async fn entity_watcher_sees_only_its_own_key(engine: Engine) {
    let (cluster, cards, rig) = start_cards(engine.nodes(2), unindexed).await;
    cluster.move_module("cards", "n2").await;
    let mut watcher = rig.queries("n1").await.watch("room");
    assert_eq!(next(&mut watcher).await.unwrap(), None);
    cards.edit("room2", &[Op::Visit]).await.unwrap();
    for (visits, node) in [(1, "n1"), (2, "n2"), (3, "n2")] {
        cards.edit("room", &[Op::Visit]).await.unwrap();
        assert_eq!(next(&mut watcher).await.unwrap(), Some(Card { visits, ..Card::default() }));
        cluster.move_module("cards", node).await;
    }
    cards.edit("room", &[Op::Delete]).await.unwrap();
    assert_eq!(next(&mut watcher).await.unwrap(), None);
}

async fn wait_for_returns_the_first_matching_state(engine: Engine) {
    let (_cluster, cards, rig) = start_cards(engine.nodes(1), unindexed).await;
    let queries = rig.queries("n1").await;
    let (seen, mut last_seen) = tokio::sync::watch::channel(0);
    let waiting = queries.wait_for("room", Duration::MAX, |card| {
        seen.send_replace(card.visits);
        card.visits >= 2
    });
    let visiting = async {
        for visits in 1..=2 {
            cards.edit("room", &[Op::Visit]).await.unwrap();
            last_seen.wait_for(|seen| *seen == visits).await.unwrap();
        }
    };
    let (card, ()) = within("the second visit", async { tokio::join!(waiting, visiting) }).await;
    assert_eq!(card.unwrap().visits, 2);
    let current = within("a condition that is already met", queries.wait_for("room", Duration::MAX, |_| true)).await;
    assert_eq!(current.unwrap().visits, 2);
    let never = queries.wait_for("room", Duration::from_millis(50), |card| card.visits > 2);
    refused(within("the timeout", never).await, Code::DeadlineExceeded, "within 50ms");
}
