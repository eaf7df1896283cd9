//! Tests that the current version can read the placement log, checkpoints and store written by every release.
//!
//! `store-1` does not belong to a release. It only contains a store with the first schema, which a new cluster must
//! migrate.

pub(crate) mod archives;

use std::{sync::mpsc, time::Duration};

use auctions::{
    mail::{Email, Mailer},
    v1::{AuctionHandle, BidRequest, BillingHandle, Buyer, LotId, OpenRequest},
};
use outpost::{App, StateClass, StopReport};
use outpost_proto::admin::v1::{AdoptRequest, ChangeDeliveriesRequest, Cluster, HistoryRequest};
use outpost_tests::{
    cluster::{TestCluster, module},
    store::{
        Whole, store,
        v1::{GetRequest, PutRequest, store_client::StoreClient},
    },
};
use tonic::Status;

use self::archives::{CENTURY, Data, Engine, check};
use crate::shards::stores::advised;

const PLACEMENT: &str = "[module.mail]\nkind = \"replicated\"";

#[tokio::test]
async fn data_of_each_release_is_read_with_sqlite() {
    check(Engine::Sqlite, "sqlite", write, read).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn data_of_each_release_is_read_with_postgres() {
    check(Engine::Postgres, "postgres", write, read).await;
}

/// Writes a placement, a checkpoint, some entities with collections, a reminder and an undelivered event.
async fn write(data: &Data) {
    let mut cluster = start(data, Mailer(Box::new(|_| Err(Status::unavailable("the provider is down"))))).await;
    cluster.apply(PLACEMENT).await;
    StoreClient::new(cluster.client("n1")).put(PutRequest { key: "answer".into(), value: 42 }).await.unwrap();

    let auctions: AuctionHandle = cluster.handle("n1");
    let seconds = CENTURY.as_secs().try_into().unwrap();
    for (id, cents) in [("mug", 500), ("vase", 700)] {
        auctions.open(OpenRequest { id: id.into(), title: format!("A {id}"), seconds }).await.unwrap();
        auctions.bid(BidRequest { id: id.into(), bidder: "ada".into(), cents }).await.unwrap();
    }
    auctions.close(LotId { id: "mug".into() }).await.unwrap();
    cluster.wait_idle().await;
    assert_eq!(cluster.stop("n1").await, StopReport::default());
}

async fn read(data: &Data) {
    let (mailbox, letters) = mpsc::channel::<Email>();
    let mailer = Mailer(Box::new(move |letter| mailbox.send(letter).map_err(|_| Status::internal("the test is over"))));
    let has_log = data.dir.path().join("placement.redb").exists();
    let cluster = start(data, mailer).await;
    if has_log {
        read_log_and_checkpoint(&cluster).await;
    } else {
        adopt(&cluster).await;
    }
    let mails = || letters.try_iter().map(|letter| letter.text).collect::<Vec<_>>();
    let auctions: AuctionHandle = cluster.handle("n1");
    let mug = auctions.get(LotId { id: "mug".into() }).await.unwrap().into_inner();
    assert_eq!((&*mug.bidder, mug.cents, mug.is_open), ("ada", 500, false), "the entity should be restored");
    // `store-1` predates collections, and the example no longer reads the map that it used for invoices at the time.
    if has_log {
        assert_eq!(invoice(&cluster, "mug").await, Some(500), "the collection should be restored");
    }

    cluster.wait_idle().await;
    let retry = ChangeDeliveriesRequest { module: "auctions".into(), ..ChangeDeliveriesRequest::default() };
    cluster.any_admin().change_deliveries(retry).await.unwrap();
    cluster.wait_idle().await;
    assert_eq!(mails(), ["A mug is yours for 500 cents"], "the pending event should be delivered");

    cluster.advance(CENTURY).await;
    assert_eq!(invoice(&cluster, "vase").await, Some(700), "the reminder should fire");
    assert!(mails().contains(&"A vase is yours for 700 cents".to_owned()), "the reminder should publish its event");
}

/// Returns the amount that Ada owes for an auction.
async fn invoice(cluster: &TestCluster, id: &str) -> Option<u64> {
    let billing: BillingHandle = cluster.handle("n1");
    let account = billing.get(Buyer { buyer: "ada".into(), ..Buyer::default() }).await.unwrap();
    account.get_ref().invoices.get(id).copied()
}

async fn read_log_and_checkpoint(cluster: &TestCluster) {
    let history = cluster.any_admin().history(HistoryRequest {}).await.unwrap().into_inner();
    assert!(
        history.versions.iter().any(|version| version.document.contains("replicated")),
        "placement missing from the log: {history:?}"
    );
    let response = StoreClient::new(cluster.client("n1")).get(GetRequest { key: "answer".into() }).await.unwrap();
    assert_eq!(response.get_ref().value, 42, "the checkpoint should be restored");
}

async fn adopt(cluster: &TestCluster) {
    for name in ["auctions", "billing"] {
        let advice = |view: &Cluster| advised(&module(view, name)?.runtime_problems).ok_or_else(String::new);
        let from = cluster.wait_until("the advice", advice).await;
        cluster.any_admin().adopt(AdoptRequest { module: name.to_owned(), from, author: String::new() }).await.unwrap();
    }
    cluster.wait_idle().await;
}

fn app() -> App {
    let checkpointed = StateClass::Checkpointed { every: Duration::from_secs(600) };
    auctions::app().add(store::<Whole>("n1").state(checkpointed))
}

async fn start(data: &Data, mailer: Mailer) -> TestCluster {
    data.setup().provide(mailer).start(app).await
}
