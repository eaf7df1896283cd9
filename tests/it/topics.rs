//! Live topics, and the watchers of entities. Each test here stands for INV-15.

use futures_util::{Stream, StreamExt as _, future::join_all};
use outpost::{Broadcast, Subscription};
use outpost_testkit::{until, within};
use outpost_tests::{
    cluster::{TestCluster, nodes},
    scrape::scrape,
};
use tokio::sync::watch;
use tonic::Status;
use wallets::v1::{Balance, DepositRequest, GetRequest, WalletHandle};

fn balance(free: u64) -> Balance {
    Balance { free, ..Balance::default() }
}

fn deposit(cents: u32) -> DepositRequest {
    DepositRequest { owner: "ada".to_owned(), cents }
}

async fn start(count: usize) -> TestCluster {
    let setup = nodes(count).set("store.url", "sqlite:{folder}/store.db").set("cluster.lease", "2s");
    setup.set("metrics.listen", "127.0.0.1:0").set("store.timeout", "300ms").start(wallets::app).await
}

/// Returns a subscription at `node` that has got a message from `sender`, and has nothing left to read.
async fn working(cluster: &TestCluster, node: &str, sender: &str) -> Subscription<Balance> {
    let mut subscription = cluster.node(node).broadcast::<Balance>().subscribe("ada").await;
    let topic = cluster.node(sender).broadcast();
    // Each connection that begins is a gap.
    loop {
        topic.send("ada", balance(0)).unwrap();
        if within("a message or a gap", subscription.recv()).await.is_ok() {
            return cluster.node(node).broadcast::<Balance>().subscribe("ada").await;
        }
    }
}

#[tokio::test]
async fn messages_come_in_order_and_go_only_to_nodes_with_a_subscriber() {
    let cluster = start(2).await;
    let mut subscription = working(&cluster, "n2", "n1").await;
    let topic: Broadcast<Balance> = cluster.node("n1").broadcast();
    for free in 0..500 {
        topic.send("bob", balance(free)).unwrap();
        topic.send("ada", balance(free)).unwrap();
    }
    for free in 0..500 {
        assert_eq!(within("a message", subscription.recv()).await.unwrap().free, free);
    }
    let metrics = scrape(cluster.node("n1")).await;
    assert!(metrics.sum("outpost_live_messages_total", &[]) - metrics.sum("outpost_live_copies_total", &[]) >= 500.0);
}

#[tokio::test]
async fn subscription_is_told_of_a_crash_and_outlives_it() {
    let mut cluster = start(2).await;
    let mut subscription = working(&cluster, "n1", "n2").await;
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
async fn message_of_a_durable_change_waits_for_its_commit_and_is_a_gap_without_one() {
    let cluster = start(1).await;
    let wallets: WalletHandle = cluster.handle("n1");
    wallets.deposit(deposit(1)).await.unwrap();
    let mut subscription = cluster.node("n1").broadcast::<Balance>().subscribe("ada").await;
    wallets.deposit(deposit(1)).await.unwrap();
    assert_eq!(subscription.recv().await.unwrap().free, 2);
    cluster.store().fail();
    wallets.deposit(deposit(1)).await.unwrap_err();
    subscription.recv().await.unwrap_err();
}

/// Reads states until one has `last`. None may be older than the one before.
async fn follow(mut states: impl Stream<Item = Result<std::sync::Arc<Balance>, Status>> + Unpin, last: u64) {
    let mut seen = 0;
    while seen < last {
        let free = states.next().await.unwrap().unwrap().free;
        assert!(free >= seen, "{free} has come after {seen}");
        seen = free;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn watchers_never_go_back_and_see_the_last_state_through_moves_and_a_crash() {
    const LAST: u64 = 1 << 20;
    let mut cluster = start(3).await;
    let wallets: WalletHandle = cluster.handle("n1");
    let topic: Broadcast<Balance> = cluster.node("n1").broadcast();
    let paid = watch::Sender::new(0);
    let watchers = (0..50).map(async |number| {
        // They begin among the changes.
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
async fn moves_and_a_crash_of_an_entity_close_no_socket_and_hide_no_gap() {
    for seen in outpost_tests::live::through_faults(10, 4, 1).await {
        assert!(!seen.is_closed && seen.silent_gaps == 0 && seen.told_gaps > 0 && seen.balances > 1, "{seen:?}");
    }
}
