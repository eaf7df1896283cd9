//! Follows collections over server-sent events while shards move and nodes crash.
//!
//! A later row would make a follower notice a gap and repair it. The writers therefore pause after each fault until
//! every follower has caught up, which also detects a lost notice about the last row.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use futures_util::future::join_all;
use http_body_util::BodyExt as _;
use outpost_testkit::until;
use outpost_tests::{
    inventory::{
        Item,
        v1::{
            Revision, RevisionsRequest, WriteRequest, inventory_client::InventoryClient, search_client::SearchClient,
        },
    },
    postgres::Postgres,
    scaled,
};
use tokio::time::sleep;
use tonic::body::Body;
use tower::ServiceExt as _;

use crate::{
    faulty_cluster::{Connections, FaultyCluster, call},
    query_histories_fixture::start_cluster,
    query_model::key,
};

const ITEMS: usize = 20;
/// Number of followers that share a connection.
const FOLLOWERS_PER_CONNECTION: usize = 50;
const MOVES_PER_CRASH: usize = 10;
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
struct Follower {
    item: usize,
    /// The versions that have been received, in order.
    received: RefCell<Vec<u64>>,
    /// Number of streams that were opened with `Last-Event-ID`.
    resumptions: Cell<usize>,
}

impl Follower {
    /// Reconnects to a random node whenever the stream ends. Never returns.
    async fn run(&self, connections: &Connections) {
        loop {
            self.follow(connections).await;
            sleep(RETRY_DELAY).await;
        }
    }

    async fn follow(&self, connections: &Connections) {
        let mut request = http::Request::get(format!("/revisions/{}", key(self.item)));
        let last = self.received.borrow().len();
        if last > 0 {
            request = request.header("last-event-id", last);
        }
        let Ok(response) = connections.any().oneshot(request.body(Body::empty()).unwrap()).await else { return };
        if !response.status().is_success() {
            assert!(response.status().is_server_error(), "the request should be valid: {response:?}");
            return;
        }
        self.resumptions.update(|count| count + usize::from(last > 0));
        let mut body = response.into_body();
        let mut buffer = String::new();
        while let Some(Ok(frame)) = body.frame().await {
            let Some(data) = frame.data_ref() else { continue };
            buffer.push_str(str::from_utf8(data).unwrap());
            while let Some((event, rest)) = buffer.split_once("\n\n") {
                self.receive(event);
                buffer = rest.to_owned();
                // Leaving now and then also brings followers back to a node that has restarted.
                if rand::random_ratio(1, 100) {
                    return;
                }
            }
        }
    }

    fn receive(&self, event: &str) {
        // A comment only keeps the connection alive.
        if event.starts_with(':') {
            return;
        }
        let fields = event.strip_prefix("id: ").and_then(|rest| rest.split_once("\ndata: "));
        let (position, version) = fields.unwrap_or_else(|| panic!("unexpected event for item {}: {event}", self.item));
        let mut received = self.received.borrow_mut();
        assert_eq!(
            position.parse(),
            Ok(received.len() + 1),
            "a follower of item {} missed or repeated a row",
            self.item
        );
        received.push(version.parse().unwrap());
    }
}

/// The only writer of an item.
#[derive(Debug, Default)]
struct Appender {
    item: usize,
    version: u64,
    acknowledged: Vec<Revision>,
}

impl Appender {
    /// Appends at least one row, and continues until `is_done` is set.
    async fn run(&mut self, connections: &Connections, max_pause: Duration, is_done: &Cell<bool>) {
        loop {
            sleep(max_pause.mul_f64(rand::random())).await;
            self.version += 1;
            let version = self.version;
            let json = serde_json::to_string(&Item { version, ..Item::default() }).unwrap();
            let request = WriteRequest { key: key(self.item), version, json, creates: true };
            if let Ok(response) = call(InventoryClient::new(connections.any()).write(request)).await {
                self.acknowledged.push(Revision { position: response.position, version });
            }
            if is_done.get() {
                return;
            }
        }
    }

    /// Returns the versions in the item's collection, after checking them against the acknowledged writes.
    async fn stored(&self, connections: &Connections) -> Result<Vec<u64>, tonic::Status> {
        let mut request = RevisionsRequest { key: key(self.item), limit: 1000, token: String::new() };
        let mut versions = Vec::new();
        loop {
            let page = call(SearchClient::new(connections.any()).revisions(request.clone())).await?;
            versions.extend(page.revisions.iter().map(|row| row.version));
            request.token = page.next_token;
            if request.token.is_empty() {
                break;
            }
        }
        versions.reverse();
        assert!(versions.is_sorted_by(|one, other| one < other), "item {} has a duplicate row", self.item);
        for row in &self.acknowledged {
            assert_eq!(versions.get(row.position as usize - 1), Some(&row.version), "item {} lost a row", self.item);
        }
        Ok(versions)
    }
}

struct Workload<'a> {
    connections: Connections,
    appenders: Vec<Appender>,
    followers: &'a [Follower],
}

impl Workload<'_> {
    /// Appends to every item while `fault` runs.
    async fn append_during(&mut self, max_pause: Duration, fault: impl Future<Output = ()>) {
        let is_done = Cell::new(false);
        let appends = join_all(self.appenders.iter_mut().map(|it| it.run(&self.connections, max_pause, &is_done)));
        tokio::join!(appends, async {
            fault.await;
            is_done.set(true);
        });
    }

    /// Waits until every follower has received exactly the stored rows.
    async fn caught_up(&self) {
        for appender in &self.appenders {
            until(&format!("the followers of item {} to catch up", appender.item), async || {
                let stored = appender.stored(&self.connections).await.map_err(|status| status.to_string())?;
                for follower in self.followers.iter().filter(|follower| follower.item == appender.item) {
                    let received = follower.received.borrow();
                    if *received != stored {
                        return Err(format!("received {received:?}, but the store has {stored:?}"));
                    }
                }
                Ok(())
            })
            .await;
        }
    }

    async fn disturb(&mut self, cluster: &mut FaultyCluster, crashes: usize) {
        for _ in 0..crashes {
            for _ in 0..MOVES_PER_CRASH {
                self.append_during(Duration::from_millis(100), cluster.move_shard()).await;
                self.caught_up().await;
            }
            // Append without pauses, so that the node is likely to die between a commit and its notice.
            self.append_during(Duration::ZERO, async {
                sleep(Duration::from_millis(rand::random_range(20..100))).await;
                cluster.kill_owner().await;
            })
            .await;
            cluster.failed_over().await;
            self.caught_up().await;
            cluster.restart().await;
        }
    }
}

#[expect(clippy::print_stdout, reason = "the test prints its results")]
async fn check_followers(url: &str) {
    let crashes = scaled(1, 10);
    let mut cluster = start_cluster(url).await;
    let followers: Vec<Follower> =
        (0..scaled(100, 1000)).map(|index| Follower { item: index % ITEMS, ..Follower::default() }).collect();
    let appenders = (0..ITEMS).map(|item| Appender { item, ..Appender::default() }).collect();
    let mut workload = Workload { connections: cluster.connect(), appenders, followers: &followers };
    let mut groups = Vec::new();
    for group in followers.chunks(FOLLOWERS_PER_CONNECTION) {
        let connections = cluster.connect();
        groups.push(async move { join_all(group.iter().map(|follower| follower.run(&connections))).await });
    }
    tokio::select! {
        _ = join_all(groups) => unreachable!("followers never stop"),
        () = workload.disturb(&mut cluster, crashes) => {}
    }

    let rows: usize = followers.iter().map(|follower| follower.received.borrow().len()).sum();
    let resumptions: usize = followers.iter().map(|follower| follower.resumptions.get()).sum();
    println!(
        "{} followers received {rows} rows and resumed {resumptions} times, through {} moves and {crashes} crashes",
        followers.len(),
        crashes * MOVES_PER_CRASH,
    );
    assert!(resumptions > 0, "some followers should have resumed with `Last-Event-ID`");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn followers_miss_and_repeat_nothing_on_postgres() {
    let server = Postgres::database().await;
    check_followers(&server.url()).await;
}
