//! Tests for broadcast topics and entity watchers (INV-19).

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, Stream, StreamExt as _, future::join_all};
use outpost::{App, BoxError, Broadcast, Context, Module, SerdeState, State, StateClass, Subscription};
use outpost_proto::admin::v1::{MoveRequest, PutEntitiesRequest, StoredEntity};
use outpost_testkit::{until, within};
use outpost_tests::{
    cluster::{Setup, TestCluster, nodes},
    scrape::scrape,
};
use tokio::sync::watch;
use tonic::{Code, Response, Status};
use wallets::v1::{Balance, DepositRequest, GetRequest, WalletHandle};

fn balance(free: u64) -> Balance {
    Balance { free, ..Balance::default() }
}

fn deposit(cents: u32) -> DepositRequest {
    DepositRequest { owner: "ada".to_owned(), cents }
}

fn setup(count: usize) -> Setup {
    nodes(count).set("metrics.listen", "127.0.0.1:0").set("store.timeout", "300ms")
}

async fn start(count: usize) -> TestCluster {
    setup(count).start(wallets::app).await
}

/// Returns a fresh subscription on `node`, after confirming that messages from `sender` reach that node.
async fn connected_subscription(cluster: &TestCluster, node: &str, sender: &str) -> Subscription<Balance> {
    let mut subscription = cluster.node(node).broadcast::<Balance>().subscribe("ada").await;
    let topic = cluster.node(sender).broadcast();
    // Every new connection is reported as a gap, so retry until a message gets through.
    loop {
        topic.send("ada", balance(0)).unwrap();
        if within("a message or a gap", subscription.recv()).await.is_ok() {
            return cluster.node(node).broadcast::<Balance>().subscribe("ada").await;
        }
    }
}

#[tokio::test]
async fn messages_are_ordered_and_sent_only_to_subscribed_nodes() {
    let cluster = start(2).await;
    let mut subscription = connected_subscription(&cluster, "n2", "n1").await;
    let topic: Broadcast<Balance> = cluster.node("n1").broadcast();
    for free in 0..500 {
        topic.send("bob", balance(free)).unwrap();
        topic.send("ada", balance(free)).unwrap();
    }
    for free in 0..500 {
        assert_eq!(within("a message", subscription.recv()).await.unwrap().free, free);
    }
    let metrics = scrape(cluster.node("n1")).await;
    assert!(
        metrics.sum("outpost_broadcast_messages_total", &[]) - metrics.sum("outpost_broadcast_copies_total", &[])
            >= 500.0
    );
}

#[tokio::test]
async fn first_subscription_on_a_node_starts_without_a_gap() {
    let cluster = start(2).await;
    let mut subscription = cluster.node("n2").broadcast::<Balance>().subscribe("ada").await;
    cluster.node("n1").broadcast().send("ada", balance(7)).unwrap();
    assert_eq!(within("a message", subscription.recv()).await.unwrap().free, 7);
}

#[tokio::test]
async fn subscription_reports_gap_and_survives_crash() {
    let mut cluster = start(2).await;
    let mut subscription = connected_subscription(&cluster, "n1", "n2").await;
    cluster.kill("n2");
    within("the gap", subscription.recv()).await.unwrap_err();
    cluster.restart("n2").await;
    let topic = cluster.node("n2").broadcast();
    loop {
        topic.send("ada", balance(7)).unwrap();
        if let Ok(message) = within("a message or a gap", subscription.recv()).await {
            return assert_eq!(message.free, 7);
        }
    }
}

#[tokio::test]
async fn durable_update_is_broadcast_only_after_commit() {
    let cluster = start(1).await;
    let wallets: WalletHandle = cluster.handle("n1");
    wallets.deposit(deposit(1)).await.unwrap();
    let mut subscription = cluster.node("n1").broadcast::<Balance>().subscribe("ada").await;
    for free in 2.. {
        // After a failure, the node refuses calls until it has noticed that the store is back.
        until("a deposit", async || wallets.deposit(deposit(1)).await.map_err(|status| status.to_string())).await;
        assert_eq!(subscription.recv().await.unwrap().free, free);
        cluster.store().fail();
        // If the read lease lapses first, the call does not get as far as a commit.
        if wallets.deposit(deposit(1)).await.unwrap_err().metadata().get("outpost-outcome").unwrap() == "unknown" {
            break;
        }
        cluster.store().heal();
    }
    subscription.recv().await.unwrap_err();
}

#[tokio::test]
async fn slow_subscribers_share_one_memory_limit_and_a_fast_one_misses_nothing() {
    let cluster = start(1).await;
    let topic: Broadcast<String> = cluster.node("n1").broadcast();
    let mut slow = join_all((0..20).map(async |key| topic.subscribe(&key).await)).await;
    let mut fast = topic.subscribe("fast").await;
    for round in 0..10 {
        for key in 0..20 {
            topic.send(&key, "x".repeat(1_000_000)).unwrap();
        }
        topic.send("fast", round.to_string()).unwrap();
        assert_eq!(*fast.recv().await.unwrap(), round.to_string());
    }
    let mut unread = 0;
    for subscription in &mut slow {
        subscription.recv().await.unwrap_err();
        while let Some(message) = subscription.recv().now_or_never() {
            unread += message.unwrap().len();
        }
    }
    assert!(unread <= 64 << 20, "{unread} bytes were unread");
    assert_eq!(scrape(cluster.node("n1")).await.sum("outpost_broadcast_unread_bytes", &[]), 0.0);
}

#[tokio::test]
async fn slow_watcher_skips_to_the_latest_state() {
    let topic = Broadcast::<Balance>::detached();
    let mut states = topic.watch("ada", async || Ok(Response::new(balance(0))));
    assert_eq!(states.next().await.unwrap().unwrap().free, 0);
    for free in 1..=100 {
        topic.send("ada", balance(free)).unwrap();
    }
    assert_eq!(states.next().await.unwrap().unwrap().free, 100);
}

/// Overwrites Ada's wallet through the admin API, bypassing the module's methods. `None` deletes the wallet.
async fn import(cluster: &TestCluster, free: Option<u64>) {
    let state = free.map(|free| format!(r#"{{"free": {free}}}"#));
    let entities = vec![StoredEntity { key: b"ada".to_vec(), version: 1, state, ..StoredEntity::default() }];
    let request = PutEntitiesRequest { module: "wallets".to_owned(), entities, overwrite: true, ..Default::default() };
    // An import fails while the wallet's shard is still starting.
    until("the import", async || cluster.any_admin().put_entities(request.clone()).await.map_err(|it| it.to_string()))
        .await;
}

/// Reads from `states` until the balance equals `expected`.
async fn wait_for(mut states: impl Stream<Item = Result<Arc<Balance>, Status>> + Unpin, expected: u64) {
    within("a state", async { while states.next().await.unwrap().unwrap().free != expected {} }).await;
}

#[tokio::test]
async fn watchers_on_every_node_see_an_import_and_a_deletion() {
    let cluster = start(2).await;
    // Wait out the gaps caused by startup, which would otherwise trigger the re-read that we want to test.
    connected_subscription(&cluster, "n1", "n2").await;
    connected_subscription(&cluster, "n2", "n1").await;
    let wallets: WalletHandle = cluster.handle("n1");
    wallets.deposit(deposit(5)).await.unwrap();
    let mut watchers = ["n1", "n2"].map(|node| {
        cluster.node(node).broadcast::<Balance>().watch("ada", || wallets.get(GetRequest { owner: "ada".to_owned() }))
    });
    join_all(watchers.iter_mut().map(|states| wait_for(states, 5))).await;
    import(&cluster, Some(70)).await;
    join_all(watchers.iter_mut().map(|states| wait_for(states, 70))).await;
    import(&cluster, None).await;
    join_all(watchers.iter_mut().map(|states| wait_for(states, 0))).await;
}

/// A watched value that counts how often it is read.
#[derive(Default)]
struct Counted {
    free: AtomicU64,
    reads: AtomicU64,
}

impl Counted {
    async fn read(&self) -> Result<Response<Balance>, Status> {
        self.reads.fetch_add(1, SeqCst);
        Ok(Response::new(balance(self.free.load(SeqCst))))
    }
}

#[tokio::test]
async fn watchers_of_a_key_share_the_read_after_a_gap() {
    const KEYS: u64 = 200;
    let cluster = start(1).await;
    let topic: Broadcast<Balance> = cluster.node("n1").broadcast();
    let state = Counted::default();
    let mut watchers: Vec<_> = (0..5 * KEYS).map(|number| topic.watch(&(number % KEYS), || state.read())).collect();
    join_all(watchers.iter_mut().map(|states| wait_for(states, 0))).await;
    assert_eq!(state.reads.swap(0, SeqCst), 5 * KEYS, "each watcher should perform its own initial read");

    state.free.store(1, SeqCst);
    tokio::join!(join_all(watchers.iter_mut().map(|states| wait_for(states, 1))), import(&cluster, Some(1)));
    assert_eq!(state.reads.load(SeqCst), KEYS);
}

#[tokio::test]
async fn node_restart_causes_fewer_reads_than_watchers() {
    const WATCHERS: u64 = 100;
    let mut cluster = start(3).await;
    connected_subscription(&cluster, "n1", "n3").await;
    let topic: Broadcast<Balance> = cluster.node("n1").broadcast();
    let state = Counted::default();
    let mut watchers: Vec<_> = (0..WATCHERS).map(|number| topic.watch(&(number % 5), || state.read())).collect();
    join_all(watchers.iter_mut().map(|states| wait_for(states, 0))).await;
    state.reads.store(0, SeqCst);

    let restart = async {
        cluster.stop("n3").await;
        cluster.restart("n3").await;
        connected_subscription(&cluster, "n1", "n3").await;
        // Trigger one more gap so that the watchers see the final value and return.
        state.free.store(1, SeqCst);
        import(&cluster, Some(1)).await;
    };
    tokio::join!(join_all(watchers.iter_mut().map(|states| wait_for(states, 1))), restart);
    let reads = state.reads.load(SeqCst);
    assert!(reads < WATCHERS, "{reads} reads");
}

#[tokio::test]
async fn stateful_module_restart_causes_gap() {
    static IS_BROKEN: AtomicBool = AtomicBool::new(false);
    async fn cache(ctx: Context, _: State<SerdeState<u64>>) -> Result<(), BoxError> {
        IS_BROKEN.store(false, SeqCst);
        ctx.health_check(Duration::from_millis(20), async || {
            if IS_BROKEN.load(SeqCst) { Err("injected failure".into()) } else { Ok(()) }
        });
        Ok(())
    }
    let cluster = nodes(1).start(|| App::new("cache", "1.0.0").add(Module::worker("cache", cache))).await;
    let mut subscription = cluster.node("n1").broadcast::<Balance>().subscribe("ada").await;
    IS_BROKEN.store(true, SeqCst);
    within("the gap", subscription.recv()).await.unwrap_err();
    assert!(!IS_BROKEN.load(SeqCst), "the gap should be reported after the restart");
}

#[tokio::test]
async fn state_loss_causes_gap_without_disconnect() {
    fn app() -> App {
        let cache = Module::worker("cache", async || Ok::<_, BoxError>(()));
        App::new("cache", "1.0.0").add(cache.state(StateClass::Fixed))
    }
    let cluster = nodes(2).start(app).await;
    let node = cluster.node_without("cache").await;
    let mut subscription = connected_subscription(&cluster, "n1", "n2").await;
    let request = MoveRequest { module: "cache".into(), node, discard_state: true, ..MoveRequest::default() };
    cluster.any_admin().r#move(request).await.unwrap();
    within("the gap", subscription.recv()).await.unwrap_err();
}

#[tokio::test]
async fn watchers_are_isolated_from_each_other() {
    let cluster = start(1).await;
    let topic: Broadcast<Balance> = cluster.node("n1").broadcast();
    let state = Counted::default();
    let mut healthy = topic.watch("ada", || state.read());
    let mut stalled = topic.watch("ada", || state.read());
    let mut logged_out = topic.watch("ada", || async {
        if state.free.load(SeqCst) > 0 { Err(Status::unauthenticated("logged out")) } else { state.read().await }
    });
    tokio::join!(wait_for(&mut healthy, 0), wait_for(&mut stalled, 0), wait_for(&mut logged_out, 0));
    let mut gaps = topic.subscribe("ada").await;

    // The first watcher to see a gap performs the shared read. Here, that read fails.
    state.free.store(1, SeqCst);
    import(&cluster, Some(1)).await;
    gaps.recv().await.unwrap_err();
    assert!(logged_out.next().now_or_never().is_none());
    let (ended, (), ()) = tokio::join!(logged_out.next(), wait_for(&mut healthy, 1), wait_for(&mut stalled, 1));
    assert_eq!(ended.unwrap().unwrap_err().code(), Code::Unauthenticated);

    // This time, the watcher that performs the shared read is never polled again.
    state.free.store(2, SeqCst);
    import(&cluster, Some(2)).await;
    gaps.recv().await.unwrap_err();
    assert!(stalled.next().now_or_never().is_none());
    let mut stranger = topic.watch("ada", async || Err(Status::not_found("not yours")));
    let (refused, ()) = tokio::join!(stranger.next(), wait_for(&mut healthy, 2));
    assert_eq!(refused.unwrap().unwrap_err().code(), Code::NotFound);
}

/// Reads from `states` until the balance reaches `last`, asserting that it never decreases.
async fn follow(mut states: impl Stream<Item = Result<Arc<Balance>, Status>> + Unpin, last: u64) {
    let mut seen = 0;
    while seen < last {
        let free = states.next().await.unwrap().unwrap().free;
        assert!(free >= seen, "received {free} after {seen}");
        seen = free;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn watchers_are_monotonic_across_moves_and_crash() {
    const LAST: u64 = 1 << 20;
    let mut cluster = setup(3).set("cluster.lease_duration", "2s").start(wallets::app).await;
    let wallets: WalletHandle = cluster.handle("n1");
    let topic: Broadcast<Balance> = cluster.node("n1").broadcast();
    let paid = watch::Sender::new(0);
    let watchers = (0..50).map(async |number| {
        // Stagger the watchers so that they start while deposits are in progress.
        paid.subscribe().wait_for(|paid| *paid >= number).await.unwrap();
        follow(topic.watch("ada", || wallets.get(GetRequest { owner: "ada".to_owned() })), LAST).await;
    });
    let pay = async |cents| {
        until("a deposit", async || wallets.deposit(deposit(cents)).await.map_err(|it| it.to_string())).await
    };
    let changes = async {
        let faults = async {
            for to in ["n2", "n3", "n1", "n2"] {
                cluster.move_module("wallets/105", to).await;
            }
            cluster.kill("n2");
        };
        tokio::select! {
            () = faults => {}
            () = async { loop { pay(1).await; paid.send_modify(|paid| *paid += 1); } } => {}
        }
        paid.send_replace(u32::MAX);
        pay(LAST as u32).await;
    };
    within("the last state", async { tokio::join!(join_all(watchers), changes) }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn sockets_stay_open_and_report_gaps_across_moves_and_crash() {
    for seen in outpost_tests::live::through_faults(10, 4, 1).await {
        assert!(!seen.is_closed && seen.silent_gaps == 0 && seen.told_gaps > 0 && seen.balances > 1, "{seen:?}");
    }
}
