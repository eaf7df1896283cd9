//! The ledger and the wallets in clusters: what they keep is there, wherever their modules go.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use ledger::v1::{BalanceRequest, EntriesRequest, LedgerHandle, PostRequest, ledger_client::LedgerClient};
use outpost_testkit::{until, within};
use outpost_tests::cluster::{TestCluster, nodes};
use tempfile::TempDir;
use tokio::{task::JoinSet, time::sleep};
use tonic::{Code, Status};

// ---- The ledger ----

/// Three nodes with one database; a crash is noticed soon.
async fn ledgers(database: &TempDir) -> TestCluster {
    let path = database.path().join("ledger.db");
    let setup = nodes(3).voters(3).set("cluster.lease", "2s").set("cluster.call_wait", "20s");
    setup.set("modules.ledger.database", path.to_str().unwrap()).start(ledger::app).await
}

/// Callers that book, each an entry of its own each time, and the same one again until it has an answer.
#[derive(Debug)]
struct Bookings {
    tasks: JoinSet<()>,
    stop: Arc<Mutex<bool>>,
    booked: Arc<Mutex<BookingLog>>,
}

#[derive(Debug, Default)]
struct BookingLog {
    acknowledged: Vec<String>,
    /// What was answered with an error before.
    failed: Vec<Status>,
}

const ACCOUNT: &str = "ada";

impl Bookings {
    /// By a stock client and by a handle of each node.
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
                    // Whoever could answer may be gone.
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
        while let Some(ended) = within("each caller to have its answer", self.tasks.join_next()).await {
            ended.expect("a caller gave up");
        }
        std::mem::take(&mut *self.booked.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl BookingLog {
    /// All that was acknowledged is there, once; and nothing else.
    async fn assert_kept(&self, cluster: &TestCluster) {
        let handle: LedgerHandle = cluster.handle(&cluster.names()[0]);
        let entries = handle.entries(EntriesRequest { account: ACCOUNT.into() }).await.unwrap();
        let mut there = entries.into_inner().ids;
        let mut acknowledged = self.acknowledged.clone();
        there.sort();
        acknowledged.sort();
        assert_eq!(there, acknowledged);
        let balance = handle.balance(BalanceRequest { account: ACCOUNT.into() }).await.unwrap().into_inner().balance;
        assert_eq!(balance, acknowledged.len() as i64);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ledger_moves_without_lost_entry_or_failed_call() {
    let database = tempfile::tempdir().unwrap();
    let cluster = ledgers(&database).await;
    cluster.host_of("ledger").await;
    let bookings = Bookings::start(&cluster, &cluster.names());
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
async fn crash_loses_no_acknowledged_ledger_entry() {
    let database = tempfile::tempdir().unwrap();
    let mut cluster = ledgers(&database).await;
    let home = cluster.host_of("ledger").await;
    let others: Vec<String> = cluster.names().into_iter().filter(|name| *name != home).collect();
    let bookings = Bookings::start(&cluster, &others);
    bookings.more(30).await;
    cluster.kill(&home);
    bookings.more(30).await;
    cluster.restart(&home).await;
    bookings.more(30).await;
    let booked = bookings.stop().await;
    booked.assert_kept(&cluster).await;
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
    outpost_testkit::until("the release", async || {
        let balance =
            cluster.handle::<WalletHandle>("n1").get(GetRequest { owner: owner() }).await.unwrap().into_inner();
        if balance == (Balance { free: 400, held: 0 }) { Ok(()) } else { Err(format!("{balance:?}")) }
    })
    .await;
}
