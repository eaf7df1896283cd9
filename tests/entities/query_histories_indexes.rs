//! Records writes and queries through moves, splits, crashes and a rollback, and checks every page against the model.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use futures_util::future::join_all;
use outpost_testkit::until;
use outpost_tests::{
    inventory::{
        Item,
        v1::{
            ListRequest, RevisionsRequest, Source, WriteRequest, inventory_client::InventoryClient,
            search_client::SearchClient,
        },
    },
    postgres::Postgres,
    scaled,
};
use rand::seq::IndexedRandom as _;
use tokio::time::sleep;
use tonic::{Code, Status};

use crate::{
    faulty_cluster::{Connections, FaultyCluster, NODES, call},
    query_histories_fixture::{CURRENT, PREVIOUS, start_cluster},
    query_model::{History, ItemPage, Outcome, RevisionPage, Write, key},
};

const WRITERS: usize = 32;
const READERS: usize = 4;
const ITEMS: usize = 20 * WRITERS;
/// Shelves and tags. Some are prefixes of others, which a query for the shorter one must not return.
const NAMES: [&str; 5] = ["", "a", "a\0", "ab", "é"];
/// Number of distinct prices, chosen so that items often have the same price and the encoding spans two bytes.
const PRICES: u32 = 300;
/// Number of distinct serial numbers, chosen so that about half of all claims conflict.
const SERIALS: u32 = 400;
const SOURCES: [Source; 4] = [Source::Keys, Source::Shelf, Source::Tag, Source::Serial];
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The information that an item's writer needs in order to make late writes harmless.
#[derive(Debug, Clone, Default)]
struct WriterState {
    /// The item's state, or `None` if it may not exist.
    known: Option<Item>,
    /// Whether a write that can create the item may still be in flight. It would undo a deletion.
    has_pending_creation: bool,
}

struct Workload {
    connections: Connections,
    /// Maximum delay between two requests of a client. The small size leaves some CPU time for other tests.
    max_pause: Duration,
    history: RefCell<History>,
    clock: Cell<u64>,
    acknowledged: Cell<usize>,
    /// Number of pages that each source has returned.
    pages: [Cell<usize>; SOURCES.len()],
    /// Number of queries that failed because the `tag` index was incomplete.
    refusals: Cell<usize>,
    /// Whether the `tag` index is allowed to be unavailable.
    is_rolling_back: Cell<bool>,
    is_done: Cell<bool>,
}

impl Workload {
    fn tick(&self) -> u64 {
        self.clock.update(|time| time + 1);
        self.clock.get()
    }

    async fn pause(&self) {
        if !self.max_pause.is_zero() {
            sleep(self.max_pause.mul_f64(rand::random())).await;
        }
    }

    async fn run_writer(&self, writer: usize) {
        let mut states = vec![WriterState::default(); ITEMS / WRITERS];
        while !self.is_done.get() {
            let index = rand::random_range(0..states.len());
            self.write(index * WRITERS + writer, &mut states[index]).await;
            self.pause().await;
        }
    }

    async fn write(&self, number: usize, writer: &mut WriterState) {
        let version = self.history.borrow().writes[number].len() as u64;
        let is_deletion = !writer.has_pending_creation && rand::random_ratio(1, 12);
        let state = (!is_deletion).then(|| mutate(Item { version, ..writer.known.clone().unwrap_or_default() }));
        let json = state.as_ref().map_or_else(String::new, |item| serde_json::to_string(item).unwrap());
        let creates = writer.known.is_none() && !is_deletion;
        let request = WriteRequest { key: key(number), version, json, creates };

        let start = self.tick();
        let outcome = match call(InventoryClient::new(self.connections.any()).write(request)).await {
            Ok(_) => Outcome::Acknowledged,
            Err(status) if status.code() == Code::AlreadyExists => Outcome::Rejected,
            Err(status) => {
                assert_ne!(status.code(), Code::OutOfRange, "item {number} lost a write or ran one twice: {status}");
                Outcome::Unknown
            }
        };
        let during = start..self.tick();
        match outcome {
            Outcome::Acknowledged => {
                writer.known.clone_from(&state);
                self.acknowledged.update(|count| count + 1);
            }
            Outcome::Unknown if is_deletion => writer.known = None,
            Outcome::Unknown => writer.has_pending_creation |= creates,
            Outcome::Rejected => {}
        }
        self.history.borrow_mut().writes[number].push(Write { state, during, outcome });
        if outcome == Outcome::Unknown {
            sleep(RETRY_DELAY).await;
        }
    }

    async fn run_reader(&self) {
        while !self.is_done.get() {
            let result = if rand::random_ratio(1, 4) {
                self.read_revisions(rand::random_range(0..ITEMS), rand::random_range(1..20)).await
            } else {
                self.read_pages(random_query(), 3).await
            };
            if result.is_err() {
                sleep(RETRY_DELAY).await;
            }
            self.pause().await;
        }
    }

    /// Reads up to `max_pages` pages, each from a random node.
    async fn read_pages(&self, mut request: ListRequest, max_pages: usize) -> Result<(), Status> {
        let source = request.source();
        let mut after = None;
        for _ in 0..max_pages {
            let start = self.tick();
            let result = call(SearchClient::new(self.connections.any()).list(request.clone())).await;
            let during = start..self.tick();
            let response = result.inspect_err(|status| self.check_error(source == Source::Tag, status))?;
            let rows =
                response.items.iter().map(|it| (it.key.parse().unwrap(), serde_json::from_str(&it.json).unwrap()));
            let has_more = !response.next_token.is_empty();
            let page = ItemPage { request: request.clone(), after, during, rows: rows.collect(), has_more };
            after = page.rows.last().and_then(|(number, item)| page.place(*number, item));
            self.history.borrow_mut().pages.push(page);
            self.pages[source as usize].update(|count| count + 1);
            if !has_more {
                break;
            }
            request.token = response.next_token;
        }
        Ok(())
    }

    async fn read_revisions(&self, number: usize, limit: u32) -> Result<(), Status> {
        let request = RevisionsRequest { key: key(number), limit, token: String::new() };
        let start = self.tick();
        let result = call(SearchClient::new(self.connections.any()).revisions(request)).await;
        let during = start..self.tick();
        let response = result.inspect_err(|status| self.check_error(false, status))?;
        let page = RevisionPage { number, during, rows: response.revisions, has_more: !response.next_token.is_empty() };
        self.history.borrow_mut().revisions.push(page);
        Ok(())
    }

    /// Checks that a query only failed because of a crash, or because it needs the index that the rollback removed.
    fn check_error(&self, is_tag_query: bool, status: &Status) {
        let message = status.message();
        let is_incomplete = message.contains("cannot be queried yet");
        if is_incomplete || message.contains("is not declared") || message.contains("page token has expired") {
            assert!(is_tag_query && self.is_rolling_back.get(), "the index should have been available: {status}");
            self.refusals.update(|count| count + usize::from(is_incomplete));
        } else {
            let is_bug = status.code() == Code::InvalidArgument || message.contains("failed to decode");
            assert!(!is_bug, "the query should have succeeded: {status}");
        }
    }

    /// Waits until `writes` more writes have been acknowledged, and each of the `sources` has returned more pages.
    async fn progress(&self, writes: usize, sources: &[Source]) {
        let target = self.acknowledged.get() + writes;
        while self.acknowledged.get() < target {
            grown("an acknowledged write", &self.acknowledged, 1).await;
        }
        for source in sources {
            grown(&format!("pages from {source:?}"), &self.pages[*source as usize], 2).await;
        }
    }

    /// Reads every index and collection in full. Without concurrent writes, this leaves the model almost no freedom.
    async fn audit(&self) {
        let mut requests = vec![ListRequest::default()];
        requests.push(ListRequest { source: Source::Serial.into(), to: SERIALS, ..ListRequest::default() });
        for source in [Source::Shelf, Source::Tag] {
            for name in NAMES {
                let prefix = name.to_owned();
                requests.push(ListRequest { source: source.into(), prefix, to: PRICES, ..ListRequest::default() });
            }
        }
        for request in requests {
            self.read_pages(ListRequest { limit: 100, ..request }, usize::MAX).await.unwrap();
        }
        for first in (0..ITEMS).step_by(WRITERS) {
            for result in join_all((first..first + WRITERS).map(|number| self.read_revisions(number, 1000))).await {
                result.unwrap();
            }
        }
    }
}

/// Waits until a counter has increased by `amount`.
async fn grown(reason: &str, counter: &Cell<usize>, amount: usize) {
    let target = counter.get() + amount;
    until(reason, async || (counter.get() >= target).then_some(()).ok_or_else(|| counter.get().to_string())).await;
}

fn random_name() -> String {
    (*NAMES.choose(&mut rand::rng()).unwrap()).to_owned()
}

/// Changes some of an item's indexed values, or none of them.
fn mutate(mut item: Item) -> Item {
    if rand::random_ratio(1, 3) {
        item.shelf = rand::random_ratio(4, 5).then(random_name);
    }
    if rand::random_ratio(1, 3) {
        item.price = rand::random_range(0..PRICES);
    }
    if rand::random_ratio(1, 3) {
        item.tags = (0..rand::random_range(0..4)).map(|_| random_name()).collect();
    }
    if rand::random_ratio(1, 3) {
        // Several writers often race for the lowest numbers.
        let end = if rand::random_ratio(1, 4) { 4 } else { SERIALS };
        item.serial = rand::random_ratio(2, 3).then(|| rand::random_range(0..end));
    }
    item
}

fn random_query() -> ListRequest {
    let source = *SOURCES.choose(&mut rand::rng()).unwrap();
    let mut prefix = random_name();
    if source == Source::Keys {
        prefix = key(rand::random_range(0..ITEMS));
        prefix.truncate(rand::random_range(0..=4));
    }
    let from = if rand::random() { 0 } else { rand::random_range(0..PRICES) };
    ListRequest {
        source: source.into(),
        prefix,
        from,
        to: from + rand::random_range(0..SERIALS),
        is_descending: rand::random(),
        limit: rand::random_range(1..40),
        token: String::new(),
    }
}

/// Moves a shard, splits one and crashes a node in each round, with `writes` writes between two faults.
async fn disturb(cluster: &mut FaultyCluster, workload: &Workload, rounds: usize, writes: usize) {
    for round in 0..rounds {
        cluster.move_shard().await;
        workload.progress(writes, &SOURCES).await;
        cluster.split_shard().await;
        workload.progress(writes, &SOURCES).await;
        cluster.kill_owner().await;
        // Otherwise, the node usually returns before its shards have failed over.
        if round % 2 == 0 {
            cluster.failed_over().await;
        }
        cluster.restart().await;
        workload.progress(writes, &SOURCES).await;
    }
}

/// Deploys the version without the `tag` index to the first `nodes` nodes, and then the current version again.
async fn roll_back_and_forward(cluster: &mut FaultyCluster, workload: &Workload, nodes: usize, writes: usize) {
    workload.is_rolling_back.set(true);
    for version in [PREVIOUS, CURRENT] {
        for index in 0..nodes {
            cluster.deploy(index, version).await;
            cluster.move_shard_to(|_| index).await;
            if version == PREVIOUS && index == 0 {
                grown("the other nodes to refuse queries on the `tag` index", &workload.refusals, 1).await;
            }
            workload.progress(writes, &[Source::Keys, Source::Shelf, Source::Serial]).await;
        }
    }
    // Interrupt the rebuild, if it is still running.
    cluster.kill_owner().await;
    cluster.restart().await;
    workload.progress(writes, &SOURCES).await;
    // A query that was refused just before the index became ready can still be in flight.
    until("every refused query to return", async || {
        let refusals = workload.refusals.get();
        grown("pages from the `tag` index", &workload.pages[Source::Tag as usize], 2 * READERS).await;
        (workload.refusals.get() == refusals).then_some(()).ok_or_else(String::new)
    })
    .await;
    workload.is_rolling_back.set(false);
}

#[expect(clippy::print_stdout, reason = "the test prints its results")]
async fn check_history(url: &str) {
    let rounds = scaled(1, 10);
    let rolled_back_nodes = scaled(1, NODES);
    let writes = scaled(1500, 100_000).div_ceil(3 * rounds + 2 * rolled_back_nodes + 1);
    let mut cluster = start_cluster(url).await;
    let workload = Workload {
        connections: cluster.connect(),
        max_pause: Duration::from_millis(scaled(100, 0) as u64),
        history: RefCell::new(History::new(ITEMS)),
        clock: Cell::new(0),
        acknowledged: Cell::new(0),
        pages: Default::default(),
        refusals: Cell::new(0),
        is_rolling_back: Cell::new(false),
        is_done: Cell::new(false),
    };
    let writers = join_all((0..WRITERS).map(|writer| workload.run_writer(writer)));
    let readers = join_all((0..READERS).map(|_| workload.run_reader()));
    tokio::join!(writers, readers, async {
        disturb(&mut cluster, &workload, rounds.div_ceil(2), writes).await;
        roll_back_and_forward(&mut cluster, &workload, rolled_back_nodes, writes).await;
        disturb(&mut cluster, &workload, rounds / 2, writes).await;
        workload.is_done.set(true);
    });
    workload.audit().await;

    let history = workload.history.borrow();
    if let Err(error) = history.check() {
        panic!("{error}");
    }
    let rejected = history.writes.iter().flatten().filter(|write| write.outcome == Outcome::Rejected).count();
    let unknown = history.writes.iter().flatten().filter(|write| write.outcome == Outcome::Unknown).count();
    println!(
        "{} writes acknowledged, {rejected} rejected, {unknown} unknown; {} index pages and {} collection pages \
         checked; {} queries refused while the index was incomplete",
        workload.acknowledged.get(),
        history.pages.len(),
        history.revisions.len(),
        workload.refusals.get(),
    );
    assert!(rejected > 0, "some writes should have competed for a serial number");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn sqlite_queries_match_the_model() {
    let dir = tempfile::tempdir().unwrap();
    check_history(&format!("sqlite:{}/store.db", dir.path().display())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn postgres_queries_match_the_model() {
    let server = Postgres::database().await;
    check_history(&server.url()).await;
}
