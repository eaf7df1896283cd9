//! `outpost topics`, `unpark` and `run` against the example auctions.

use auctions::mail::Mailer;
use outpost::Sources;

use crate::cli::Shop;

#[tokio::test]
async fn job_runs_at_once_and_a_parked_event_is_shown_and_skipped() {
    let mut app = auctions::app();
    let broken = Mailer(Box::new(|_| Err(tonic::Status::unavailable("the provider is down"))));
    outpost::testing::provide(&mut app, std::sync::Arc::new(broken)).unwrap();
    let sources = Sources::on_free_ports().set("store.url", "sqlite::memory:").set("outbox.attempts", "1");
    let tool = Shop { node: app.start(&sources).await.unwrap() };
    assert!(tool.run(&["graph", "--window", "100ms"]).await.out.contains("mail (event Sold)"));

    tool.until(&["tree"], "next run: ").await;
    tool.run(&["run", "specials", "nightly"]).await.ok();
    tool.until(&["entities", "list", "auctions"], "special-").await;
    tool.until(&["tree"], "last run: ").await;

    tool.run(&["call", "--internal", "Auction/Open", r#"{"id": "mug", "title": "A mug", "seconds": 2}"#]).await.ok();
    tool.run(&["call", "--internal", "Auction/Bid", r#"{"id": "mug", "bidder": "ada", "cents": 5}"#]).await.ok();
    let topics = tool.until(&["topics", "mail"], "a parked call waits").await;
    let row = topics.lines().find(|line| line.contains("Mail/OnSold")).unwrap();
    let cells: Vec<&str> = row.split_whitespace().take(7).collect();
    assert_eq!(cells, ["auctions", "Sold", "auctions.v1.Mail/OnSold", "1", "1", "-", "Unavailable:"]);
    assert!(tool.run(&["topics", "auctions", "--failed"]).await.ok().contains("1, parked"));
    let skip = ["unpark", "auctions", "--skip", "--key", "mug", "--method", "Mail/OnSold"];
    assert_eq!(tool.run(&skip).await.ok(), "cancelled 1 call\n");
    assert!(!tool.run(&["topics", "-o", "json"]).await.ok().contains(r#""parked": 1"#));
}
