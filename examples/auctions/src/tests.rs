//! Tests that run the application on an in-process cluster and advance its clock to trigger reminders and jobs.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
        mpsc,
    },
    time::{Duration, UNIX_EPOCH},
};

use outpost_testkit::{TestCluster, nodes, within};
use serde_json::{Value, json};
use standardwebhooks::Webhook;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    net::TcpStream,
};
use tonic::{Code, Status};

use crate::{
    mail::{Email, Mailer},
    v1::{AuctionHandle, BidRequest, BillingHandle, Buyer, LotId, OpenRequest},
};

const DAY: Duration = Duration::from_secs(86_400);

/// Opens an auction that closes a week after its last bid, and places a first bid.
async fn bid_for_mug(cluster: &TestCluster) -> Result<(), Status> {
    let auctions: AuctionHandle = cluster.handle("n1");
    auctions.open(OpenRequest { id: "mug".into(), title: "A mug".into(), seconds: 7 * 86_400 }).await?;
    auctions.bid(BidRequest { id: "mug".into(), bidder: "ada".into(), cents: 500 }).await.map(drop)
}

async fn owed(cluster: &TestCluster, buyer: &str) -> Result<u64, Status> {
    let billing: BillingHandle = cluster.handle("n1");
    Ok(billing.get(Buyer { buyer: buyer.into(), ..Buyer::default() }).await?.get_ref().invoices.values().sum())
}

#[tokio::test]
async fn winner_is_invoiced_and_emailed_after_a_week() -> Result<(), Status> {
    let (mailbox, emails) = mpsc::channel::<Email>();
    let mailer = Mailer(Box::new(move |email| mailbox.send(email).map_err(|_| Status::internal("the test has ended"))));
    let cluster = nodes(1).provide(mailer).start(crate::app).await;
    bid_for_mug(&cluster).await?;

    cluster.advance(6 * DAY).await;
    let auctions: AuctionHandle = cluster.handle("n1");
    auctions.bid(BidRequest { id: "mug".into(), bidder: "bob".into(), cents: 700 }).await?;
    cluster.advance(6 * DAY).await;
    assert_eq!(owed(&cluster, "bob").await?, 0);

    cluster.advance(DAY).await;
    assert_eq!([owed(&cluster, "ada").await?, owed(&cluster, "bob").await?], [0, 700]);
    assert_eq!(emails.try_iter().map(|email| email.text).collect::<Vec<_>>(), ["A mug is yours for 700 cents"]);
    let late = auctions.bid(BidRequest { id: "mug".into(), bidder: "ada".into(), cents: 900 }).await;
    assert_eq!(late.unwrap_err().code(), Code::FailedPrecondition);
    Ok(())
}

#[tokio::test]
async fn invoice_is_created_despite_crash_and_mail_outage() -> Result<(), Status> {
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
async fn email_is_sent_after_day_long_provider_outage() -> Result<(), Status> {
    let (mailbox, emails) = mpsc::channel::<Email>();
    let is_down = Arc::new(AtomicBool::new(true));
    let provider_is_down = Arc::clone(&is_down);
    let mailer = Mailer(Box::new(move |email| {
        if provider_is_down.load(SeqCst) {
            return Err(Status::unavailable("the provider is down"));
        }
        mailbox.send(email).map_err(|_| Status::internal("the test has ended"))
    }));
    let cluster = nodes(1).provide(mailer).start(crate::app).await;
    bid_for_mug(&cluster).await?;
    cluster.advance(7 * DAY).await;

    // Each call to `advance` triggers one retry, no matter how far it moves the clock.
    cluster.advance(DAY).await;
    assert_eq!(emails.try_iter().count(), 0);
    is_down.store(false, SeqCst);
    cluster.advance(Duration::from_secs(600)).await;
    assert_eq!(emails.try_iter().count(), 1);
    Ok(())
}

#[tokio::test]
async fn special_opens_every_night() -> Result<(), Status> {
    let cluster = nodes(1).start(crate::app).await;
    // Advance to noon two days from now. This guarantees that the nightly job has run and that the date does not change
    // during the test.
    let now = cluster.now().duration_since(UNIX_EPOCH).unwrap();
    let day = now.as_secs() / DAY.as_secs() + 2;
    cluster.advance(Duration::from_secs(day * DAY.as_secs()) + DAY / 2 - now).await;
    let auctions: AuctionHandle = cluster.handle("n1");
    assert!(auctions.get(LotId { id: format!("special-{day}") }).await?.get_ref().is_open);
    Ok(())
}

/// Sends a raw HTTP request to the site and returns the lines of the response.
async fn send(cluster: &TestCluster, head: &str, body: &str) -> Lines<BufReader<TcpStream>> {
    let mut site = TcpStream::connect(cluster.node("n1").ingress_address()).await.unwrap();
    let request = format!("{head}\r\nhost: auctions\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    site.write_all(request.as_bytes()).await.unwrap();
    BufReader::new(site).lines()
}

/// Returns the next line of the response that contains `part`.
async fn expect(response: &mut Lines<BufReader<TcpStream>>, part: &str) -> String {
    within(part, async {
        loop {
            let line = response.next_line().await.unwrap().unwrap();
            if line.contains(part) {
                return line;
            }
        }
    })
    .await
}

/// Returns the data of the next server-sent event.
async fn next_event(response: &mut Lines<BufReader<TcpStream>>) -> Value {
    serde_json::from_str(&expect(response, "data: ").await["data: ".len()..]).unwrap()
}

#[tokio::test]
async fn front_page_tracks_the_open_auctions() -> Result<(), Status> {
    let cluster = nodes(1).start(crate::app).await;
    let auctions: AuctionHandle = cluster.handle("n1");
    for number in 10..=20 {
        auctions.open(OpenRequest { id: number.to_string(), title: format!("Lot {number}"), seconds: 86_400 }).await?;
    }
    expect(&mut send(&cluster, "GET / HTTP/1.1", "").await, "Open auctions").await;
    let mut first = send(&cluster, "GET /live HTTP/1.1", "").await;
    let page = next_event(&mut first).await;
    assert_eq!(page["lots"].as_array().unwrap().len(), 10);
    let mut second = send(&cluster, &format!("GET /live?page={} HTTP/1.1", page["next"].as_str().unwrap()), "").await;
    let last_page = json!({"lots": [{"id": "20", "title": "Lot 20", "cents": 0}], "next": ""});
    assert_eq!(next_event(&mut second).await, last_page);
    expect(&mut send(&cluster, "GET /live?page=forged HTTP/1.1", "").await, "invalid page token").await;

    auctions.bid(BidRequest { id: "10".into(), bidder: "ada".into(), cents: 500 }).await?;
    assert_eq!(next_event(&mut first).await["lots"][0], json!({"id": "10", "title": "Lot 10", "cents": 500}));
    auctions.close(LotId { id: "10".into() }).await?;
    let page = next_event(&mut first).await;
    assert_eq!([&page["lots"][0]["id"], &page["lots"][9]["id"], &page["next"]], ["11", "20", ""]);
    Ok(())
}

#[tokio::test]
async fn bid_history_resumes_after_the_last_event_and_survives_a_move() -> Result<(), Status> {
    let cluster = nodes(2).start(crate::app).await;
    bid_for_mug(&cluster).await?;
    let auctions: AuctionHandle = cluster.handle("n1");
    auctions.bid(BidRequest { id: "mug".into(), bidder: "bob".into(), cents: 700 }).await?;
    // The header takes precedence, because a browser that reconnects by itself keeps using the original URL.
    let mut by_header = send(&cluster, "GET /lots/mug/live?after=0 HTTP/1.1\r\nlast-event-id: 1", "").await;
    let mut by_url = send(&cluster, "GET /lots/mug/live?after=2 HTTP/1.1", "").await;
    assert_eq!(expect(&mut by_header, "id: ").await, "id: 2");
    assert_eq!(next_event(&mut by_header).await, json!({"bidder": "bob", "cents": 700}));

    for (number, node) in [(3, "n2"), (4, "n1")] {
        cluster.move_module("auctions", node).await;
        auctions.bid(BidRequest { id: "mug".into(), bidder: "eve".into(), cents: number * 1000 }).await?;
        for page in [&mut by_header, &mut by_url] {
            assert_eq!(expect(page, "id: ").await, format!("id: {number}"));
        }
    }
    Ok(())
}

#[tokio::test]
async fn page_streams_bids_and_webhook_settles_invoice() -> Result<(), Status> {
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
