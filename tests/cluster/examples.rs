//! Tests that the examples preserve their data across moves, crashes and retries.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use ledger::{
    store::{LedgerStore, StoreError},
    v1::{BalanceRequest, EntriesRequest, LedgerHandle, PostRequest, TurnoverHandle, ledger_client::LedgerClient},
};
use outpost::{
    Topic,
    fence::{Dialect, Fence, FenceError},
};
use outpost_testkit::{until, within};
use outpost_tests::{
    cluster::{TestCluster, nodes},
    postgres::Postgres,
    stranger::H2Client,
};
use tokio::{task::JoinSet, time::sleep};
use tonic::{Code, Status};

// ---- The ledger ----

/// Starts three nodes that share a database, with a short lease for fast failover.
async fn ledgers(database: &Postgres) -> TestCluster {
    let setup = nodes(3).initial_nodes(3).set("cluster.lease_duration", "2s").set("cluster.max_call_wait", "20s");
    setup.set("store.url", &database.url()).set("modules.ledger.database", &database.url()).start(ledger::app).await
}

/// Background callers that post unique entries, retrying each one until it is acknowledged.
#[derive(Debug)]
struct Bookings {
    tasks: JoinSet<()>,
    stop: Arc<Mutex<bool>>,
    booked: Arc<Mutex<BookingLog>>,
}

#[derive(Debug, Default)]
struct BookingLog {
    acknowledged: Vec<String>,
    /// Errors from attempts that were retried.
    failed: Vec<Status>,
}

const ACCOUNT: &str = "ada";

impl Bookings {
    /// Starts two callers on each node, one using a tonic client and one using a handle.
    fn start(cluster: &TestCluster, nodes: &[String]) -> Self {
        let mut bookings = Self { tasks: JoinSet::new(), stop: Arc::default(), booked: Arc::default() };
        for node in nodes {
            let client = LedgerClient::new(cluster.client(node));
            bookings.caller(format!("{node} client"), move |request| {
                let mut client = client.clone();
                async move { client.post(request).await.map(drop) }
            });
            let handle: LedgerHandle = cluster.handle(node);
            bookings.caller(format!("{node} handle"), move |request| {
                let handle = handle.clone();
                async move { handle.post(request).await.map(drop) }
            });
        }
        bookings
    }

    fn caller<F>(&mut self, name: String, post: impl Fn(PostRequest) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), Status>> + Send,
    {
        let stop = Arc::clone(&self.stop);
        let booked = Arc::clone(&self.booked);
        self.tasks.spawn(async move {
            for number in 0.. {
                if *stop.lock().unwrap_or_else(PoisonError::into_inner) {
                    return;
                }
                let id = format!("{name} {number}");
                let request = PostRequest { id: id.clone(), account: ACCOUNT.to_owned(), amount: 1 };
                while let Err(status) = post(request.clone()).await {
                    booked.lock().unwrap_or_else(PoisonError::into_inner).failed.push(status);
                    // The host may be down, so back off before retrying.
                    sleep(Duration::from_millis(20)).await;
                }
                booked.lock().unwrap_or_else(PoisonError::into_inner).acknowledged.push(id);
            }
        });
    }

    async fn more(&self, calls: usize) {
        let acknowledged = || self.booked.lock().unwrap_or_else(PoisonError::into_inner).acknowledged.len();
        let wanted = acknowledged() + calls;
        until("more entries to be acknowledged", async || match acknowledged() {
            done if done >= wanted => Ok(()),
            done => Err(format!("{done} of {wanted}")),
        })
        .await;
    }

    async fn stop(mut self) -> BookingLog {
        *self.stop.lock().unwrap_or_else(PoisonError::into_inner) = true;
        while let Some(ended) = within("all callers to finish", self.tasks.join_next()).await {
            ended.expect("callers should not panic");
        }
        std::mem::take(&mut *self.booked.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl BookingLog {
    /// Asserts that the ledger contains every acknowledged entry exactly once, and nothing else.
    async fn assert_kept(&self, cluster: &TestCluster) {
        let handle: LedgerHandle = cluster.handle(&cluster.node_names()[0]);
        let entries = handle.entries(EntriesRequest { account: ACCOUNT.into() }).await.unwrap();
        let mut there = entries.into_inner().ids;
        let mut acknowledged = self.acknowledged.clone();
        there.sort();
        acknowledged.sort();
        assert_eq!(there, acknowledged);
        let balance = handle.balance(BalanceRequest { account: ACCOUNT.into() }).await.unwrap().into_inner().balance;
        assert_eq!(balance, acknowledged.len() as i64);

        let turnover: TurnoverHandle = cluster.handle(&cluster.node_names()[0]);
        let credits =
            async || turnover.get(BalanceRequest { account: ACCOUNT.into() }).await.unwrap().get_ref().credits;
        // If the publisher crashed right after committing, its event is only picked up by the next outbox scan.
        until("an event for every entry", async || match credits().await {
            all if all >= acknowledged.len() as u64 => Ok(()),
            some => Err(format!("{some} of {}", acknowledged.len())),
        })
        .await;
        cluster.wait_idle().await;
        assert_eq!(credits().await, acknowledged.len() as u64);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ledger_moves_without_lost_entry_or_failed_call_on_postgres() {
    let database = Postgres::database().await;
    let cluster = ledgers(&database).await;
    cluster.host_of("ledger").await;
    let bookings = Bookings::start(&cluster, &cluster.node_names());
    for round in 0..6 {
        bookings.more(30).await;
        cluster.move_module("ledger", ["n2", "n3", "n1"][round % 3]).await;
    }
    bookings.more(30).await;
    let booked = bookings.stop().await;
    assert!(booked.failed.is_empty(), "{:?}", booked.failed.first());
    booked.assert_kept(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crash_loses_no_acknowledged_ledger_entry_on_postgres() {
    let database = Postgres::database().await;
    let mut cluster = ledgers(&database).await;
    let home = cluster.host_of("ledger").await;
    let others: Vec<String> = cluster.node_names().into_iter().filter(|name| *name != home).collect();
    let bookings = Bookings::start(&cluster, &others);
    bookings.more(30).await;
    cluster.kill(&home);
    bookings.more(30).await;
    cluster.restart(&home).await;
    bookings.more(30).await;
    let booked = bookings.stop().await;
    booked.assert_kept(&cluster).await;
}

fn entry(id: &str, amount: i64) -> PostRequest {
    PostRequest { id: id.to_owned(), account: ACCOUNT.to_owned(), amount }
}

fn fence(epoch: u64) -> Fence {
    Fence::detached("ledger", "blue", epoch).unwrap()
}

/// Opens the ledger's store without a node. The fence table exists, but is empty.
async fn ledger_store(database: &Postgres) -> LedgerStore {
    database.sql(&format!("SET ROLE shop; {}", Dialect::Postgres.table())).await;
    LedgerStore::new(&database.url(), Topic::detached()).unwrap()
}

#[tokio::test]
async fn ledger_books_an_id_once_and_only_for_its_owner_on_postgres() {
    let database = Postgres::database().await;
    let store = ledger_store(&database).await;
    let early = store.post(&fence(4), &entry("1", 10)).await;
    assert!(matches!(early, Err(StoreError::Fenced(FenceError::Behind { ours: 4, .. }))), "{early:?}");
    store.raise(&fence(4)).await.unwrap();
    store.raise(&fence(4)).await.unwrap();
    for (id, balance) in [("1", 10), ("2", 20), ("1", 10)] {
        assert_eq!(store.post(&fence(4), &entry(id, 10)).await.unwrap(), balance);
    }
    assert!(matches!(store.post(&fence(4), &entry("1", 11)).await, Err(StoreError::DuplicateId)));
    assert!(matches!(store.post(&fence(4), &entry("3", i64::MAX)).await, Err(StoreError::Overflow)));

    store.raise(&fence(5)).await.unwrap();
    for late in [store.post(&fence(4), &entry("4", 10)).await.map(drop), store.raise(&fence(4)).await] {
        assert!(matches!(late, Err(StoreError::Fenced(FenceError::Replaced { ours: 4, stored: 5, .. }))), "{late:?}");
    }
    assert_eq!(store.post(&fence(5), &entry("5", 10)).await.unwrap(), 30);
    assert_eq!(store.ids(ACCOUNT).await.unwrap(), ["1", "2", "5"]);
}

/// Several owners write concurrently, each assuming that it is the only one.
#[tokio::test]
async fn racing_ledger_owners_lose_no_acknowledged_entry_on_postgres() {
    const OWNERS: u64 = 6;
    let database = Postgres::database().await;
    let store = ledger_store(&database).await;
    let own = async |epoch: u64| {
        // Each owner starts once its predecessor is writing. Raising the fence terminates the previous owner's session,
        // so an owner stops on any error.
        let before = format!("{}-", epoch - 1);
        until("an entry from the previous owner", async || {
            let ids = store.ids(ACCOUNT).await.unwrap_or_default();
            if epoch == 1 || ids.iter().any(|id| id.starts_with(&before)) { Ok(()) } else { Err(format!("{ids:?}")) }
        })
        .await;
        let own_store = LedgerStore::new(&database.url(), Topic::detached()).unwrap();
        own_store.raise(&fence(epoch)).await.unwrap();
        let mut acknowledged = Vec::new();
        while epoch < OWNERS || acknowledged.len() < 5 {
            let id = format!("{epoch}-{}", acknowledged.len());
            if own_store.post(&fence(epoch), &entry(&id, 1)).await.is_err() {
                break;
            }
            acknowledged.push(id);
        }
        acknowledged
    };
    let acknowledged = within("all owners", join_all((1..=OWNERS).map(own))).await;
    assert_eq!(acknowledged[OWNERS as usize - 1].len(), 5, "the last owner should never be fenced");
    let booked = store.ids(ACCOUNT).await.unwrap();
    assert!(booked.is_sorted_by_key(|id| id.as_bytes()[0]), "an owner wrote after its successor: {booked:?}");
    for id in acknowledged.concat() {
        assert!(booked.contains(&id), "{id} was lost");
    }
    assert_eq!(store.balance(ACCOUNT).await.unwrap(), booked.len() as i64);
}

// ---- The wallets ----

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_is_released_after_a_crash_unless_it_was_captured() {
    use wallets::v1::{Balance, DepositRequest, GetRequest, HoldId, HoldRequest, WalletHandle};

    let mut cluster = nodes(1).start(wallets::app).await;
    let owner = || "ada".to_owned();
    let wallets: WalletHandle = cluster.handle("n1");
    wallets.deposit(DepositRequest { owner: owner(), cents: 500 }).await.unwrap();
    let hold = |name: &str, cents, seconds| {
        wallets.hold(HoldRequest { owner: owner(), hold: name.to_owned(), cents, seconds })
    };
    hold("mug", 100, 600).await.unwrap();
    assert_eq!(hold("tent", 401, 600).await.unwrap_err().code(), Code::FailedPrecondition);
    wallets.capture(HoldId { owner: owner(), hold: "mug".to_owned() }).await.unwrap();
    assert_eq!(hold("tea", 30, 1).await.unwrap().into_inner(), Balance { free: 370, held: 30 });
    cluster.kill("n1");
    cluster.restart("n1").await;
    outpost_testkit::until("the hold to be released", async || {
        let balance =
            cluster.handle::<WalletHandle>("n1").get(GetRequest { owner: owner() }).await.unwrap().into_inner();
        if balance == (Balance { free: 400, held: 0 }) { Ok(()) } else { Err(format!("{balance:?}")) }
    })
    .await;
}

/// Runs the `curl` commands from the example's README.
#[tokio::test]
async fn retried_deposit_pays_once() {
    let cluster = nodes(1).start(wallets::app).await;
    let client = H2Client::connect(cluster.node("n1").ingress_address()).await;
    let readme = include_str!("../../examples/wallets/README.md");
    let session: Vec<&str> = readme.lines().skip_while(|line| !line.starts_with("$ curl")).take(4).collect();
    assert_eq!(session[..2], session[2..], "the README should show the same command and response twice");
    for exchange in session.chunks(2) {
        let [_, header, _, body, url] = exchange[0].split('\'').collect::<Vec<_>>()[..] else { panic!("{exchange:?}") };
        let headers = [("content-type", "application/json"), header.split_once(": ").unwrap()];
        let line = url.replace(" localhost:7000", "POST ");
        assert_eq!(client.call(&line, &headers, body).await.text(), exchange[1]);
    }
}
