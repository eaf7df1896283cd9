//! Runs the program on real nodes in this process, and turns their clock.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
        mpsc,
    },
    time::{Duration, UNIX_EPOCH},
};

use outpost_testkit::{TestCluster, nodes, within};
use standardwebhooks::Webhook;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    net::TcpStream,
};
use tonic::{Code, Status};

use crate::{
    mail::{Letter, Mailer},
    v1::{AuctionHandle, BidRequest, BillingHandle, Buyer, LotId, OpenRequest},
};

const DAY: Duration = Duration::from_secs(86_400);

/// Opens an auction that lasts for a week after its last bid, and bids for it.
async fn bid_for_mug(cluster: &TestCluster) -> Result<(), Status> {
    let auctions: AuctionHandle = cluster.handle("n1");
    auctions.open(OpenRequest { id: "mug".into(), title: "A mug".into(), seconds: 7 * 86_400 }).await?;
    auctions.bid(BidRequest { id: "mug".into(), bidder: "ada".into(), cents: 500 }).await.map(drop)
}

async fn owed(cluster: &TestCluster, buyer: &str) -> Result<u64, Status> {
    let billing: BillingHandle = cluster.handle("n1");
    Ok(billing.get(Buyer { buyer: buyer.into() }).await?.get_ref().invoices.values().sum())
}

#[tokio::test]
async fn last_bidder_gets_an_invoice_and_a_mail_after_a_week() -> Result<(), Status> {
    let (mailbox, letters) = mpsc::channel::<Letter>();
    let mailer = Mailer(Box::new(move |letter| mailbox.send(letter).map_err(|_| Status::internal("the test is over"))));
    let cluster = nodes(1).provide(mailer).start(crate::app).await;
    bid_for_mug(&cluster).await?;

    cluster.advance(6 * DAY).await;
    let auctions: AuctionHandle = cluster.handle("n1");
    auctions.bid(BidRequest { id: "mug".into(), bidder: "bob".into(), cents: 700 }).await?;
    cluster.advance(6 * DAY).await;
    assert_eq!(owed(&cluster, "bob").await?, 0);

    cluster.advance(DAY).await;
    assert_eq!([owed(&cluster, "ada").await?, owed(&cluster, "bob").await?], [0, 700]);
    assert_eq!(letters.try_iter().map(|letter| letter.text).collect::<Vec<_>>(), ["A mug is yours for 700 cents"]);
    let late = auctions.bid(BidRequest { id: "mug".into(), bidder: "ada".into(), cents: 900 }).await;
    assert_eq!(late.unwrap_err().code(), Code::FailedPrecondition);
    Ok(())
}

#[tokio::test]
async fn invoice_comes_after_a_crash_and_although_mail_fails() -> Result<(), Status> {
    let broken = Mailer(Box::new(|_| Err(Status::unavailable("the provider is down"))));
    let mut cluster = nodes(3).provide(broken).start(crate::app).await;
    cluster.move_module("auctions", "n3").await;
    bid_for_mug(&cluster).await?;
    cluster.kill("n3");
    cluster.advance(7 * DAY).await;
    assert_eq!(owed(&cluster, "ada").await?, 500);
    Ok(())
}

#[tokio::test]
async fn mail_is_sent_after_its_provider_was_down_for_a_day() -> Result<(), Status> {
    let (mailbox, letters) = mpsc::channel::<Letter>();
    let is_down = Arc::new(AtomicBool::new(true));
    let provider_is_down = Arc::clone(&is_down);
    let mailer = Mailer(Box::new(move |letter| {
        if provider_is_down.load(SeqCst) {
            return Err(Status::unavailable("the provider is down"));
        }
        mailbox.send(letter).map_err(|_| Status::internal("the test is over"))
    }));
    let cluster = nodes(1).provide(mailer).start(crate::app).await;
    bid_for_mug(&cluster).await?;
    cluster.advance(7 * DAY).await;

    // Each `advance` causes one more attempt, however far it goes.
    cluster.advance(DAY).await;
    assert_eq!(letters.try_iter().count(), 0);
    is_down.store(false, SeqCst);
    cluster.advance(Duration::from_secs(600)).await;
    assert_eq!(letters.try_iter().count(), 1);
    Ok(())
}

#[tokio::test]
async fn special_opens_each_night() -> Result<(), Status> {
    let cluster = nodes(1).start(crate::app).await;
    // The clock goes to noon in two days. So a night has passed, and no midnight comes during the test.
    let now = cluster.now().duration_since(UNIX_EPOCH).unwrap();
    let day = now.as_secs() / DAY.as_secs() + 2;
    cluster.advance(Duration::from_secs(day * DAY.as_secs()) + DAY / 2 - now).await;
    let auctions: AuctionHandle = cluster.handle("n1");
    assert!(auctions.get(LotId { id: format!("special-{day}") }).await?.get_ref().is_open);
    Ok(())
}

/// Sends a request to the site, as a browser or a bank would.
async fn send(cluster: &TestCluster, head: &str, body: &str) -> Lines<BufReader<TcpStream>> {
    let mut site = TcpStream::connect(cluster.node("n1").ingress_address()).await.unwrap();
    let request = format!("{head}\r\nhost: auctions\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    site.write_all(request.as_bytes()).await.unwrap();
    BufReader::new(site).lines()
}

async fn expect(response: &mut Lines<BufReader<TcpStream>>, part: &str) {
    within(part, async { while !response.next_line().await.unwrap().unwrap().contains(part) {} }).await;
}

#[tokio::test]
async fn page_shows_bids_live_and_the_bank_settles_the_invoice() -> Result<(), Status> {
    const SECRET: &str = "c2VjcmV0";
    let cluster = nodes(1).set("modules.site.bank_secret", SECRET).start(crate::app).await;
    bid_for_mug(&cluster).await?;
    let mut page = send(&cluster, "GET /lots/mug/live HTTP/1.1", "").await;
    expect(&mut page, r#""bidder":"ada""#).await;
    let form = "POST /lots/mug HTTP/1.1\r\ncontent-type: application/x-www-form-urlencoded";
    expect(&mut send(&cluster, form, "bidder=bob&cents=700").await, "204").await;
    expect(&mut page, r#""bidder":"bob""#).await;
    cluster.advance(7 * DAY).await;
    expect(&mut page, r#""open":false"#).await;

    let paid = r#"{"buyer": "bob", "auction": "mug"}"#;
    expect(&mut send(&cluster, "POST /hooks/bank HTTP/1.1", paid).await, "401").await;
    assert_eq!(owed(&cluster, "bob").await?, 700);
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed();
    let signature = Webhook::new(SECRET).unwrap().sign("1", now, paid.as_bytes()).unwrap();
    let signed = format!("webhook-id: 1\r\nwebhook-timestamp: {now}\r\nwebhook-signature: {signature}");
    expect(&mut send(&cluster, &format!("POST /hooks/bank HTTP/1.1\r\n{signed}"), paid).await, "204").await;
    assert_eq!(owed(&cluster, "bob").await?, 0);
    Ok(())
}
