//! Tests for `outpost delivery` and for commands that check for pending calls.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use auctions::mail::Mailer;
use outpost::ConfigSources;
use serde_json::Value;

use crate::{cli::Shop, fake::FakeCluster};

/// Starts the auctions example, whose mail provider fails while `is_down` is set.
async fn start(is_down: Arc<AtomicBool>) -> Shop {
    let mut app = auctions::app();
    let mailer = Mailer(Box::new(move |_| {
        if is_down.load(Ordering::SeqCst) { Err(tonic::Status::unavailable("the provider is down")) } else { Ok(()) }
    }));
    outpost::testing::provide(&mut app, Arc::new(mailer)).unwrap();
    let sources = ConfigSources::on_free_ports().set("store.url", "sqlite::memory:").set("delivery.max_attempts", "1");
    let cli = Shop { node: app.start(&sources).await.unwrap() };
    cli.run(&["status", "--check", "--wait", "1m"]).await.ok();
    cli
}

/// Sells a mug, waits for the event sent to `mail` to be dead-lettered, and returns the delivery summary.
async fn sell_mug(cli: &Shop) -> String {
    cli.run(&["call", "--internal", "Auction/Open", r#"{"id": "mug", "title": "A mug", "seconds": 2}"#]).await.ok();
    cli.run(&["call", "--internal", "Auction/Bid", r#"{"id": "mug", "bidder": "ada", "cents": 5}"#]).await.ok();
    cli.until(&["delivery", "list"], "see `outpost delivery list auctions --dead-letters`").await
}

fn has_row(table: &str, cells: &[&str]) -> bool {
    table.lines().any(|line| line.split_whitespace().take(cells.len()).eq(cells.iter().copied()))
}

#[tokio::test]
async fn list_and_run_jobs_and_reminders() {
    let cli = start(Arc::default()).await;
    assert!(cli.run(&["module", "graph", "--window", "100ms"]).await.out.contains("mail (event Sold)"));
    cli.until(&["delivery", "list", "specials", "--kind", "job"], "nightly").await;
    let summary = cli.until(&["delivery", "list"], "nightly").await;
    assert!(has_row(&summary, &["specials", "job", "nightly"]), "{summary}");
    assert!(has_row(&summary, &["auctions", "call", "mail", "0", "0"]), "{summary}");
    assert!(has_row(&summary, &["auctions.v1.Sold", "auctions", "mail", "auctions.v1.Mail/OnSold"]), "{summary}");

    cli.run(&["delivery", "run", "specials", "nightly"]).await.ok();
    cli.until(&["cluster", "log"], "task-completed").await;
    let listed = cli.run(&["delivery", "list", "auctions", "-o", "json"]).await.ok().parse::<Value>().unwrap();
    assert_eq!(listed["deliveries"][0]["kind"], "reminder", "{listed}");
    assert!(listed["deliveries"][0]["key"].as_str().unwrap().starts_with("special-"), "{listed}");
    assert!(
        cli.run(&["delivery", "list", "auctions", "--dead-letters"])
            .await
            .ok()
            .starts_with("no dead letters found for auctions")
    );
}

#[tokio::test]
async fn dead_letter_is_listed_and_discarded() {
    let cli = start(Arc::new(AtomicBool::new(true))).await;
    let summary = sell_mug(&cli).await;
    assert!(has_row(&summary, &["auctions", "call", "mail", "1", "1", "-", "Unavailable:"]), "{summary}");
    let listed = cli.run(&["delivery", "list", "auctions", "--dead-letters"]).await.ok();
    assert!(listed.contains("auctions.v1.Mail/OnSold") && listed.contains("1 (dead letter)"), "{listed}");

    let error = cli.run(&["delivery", "discard", "auctions", "--key", "cup"]).await.failed(1);
    assert!(error.contains("no matching dead letters found for `auctions`"), "{error}");
    let discard = ["delivery", "discard", "auctions", "--key", "mug", "--name", "Mail/OnSold", "--reason", "by hand"];
    assert_eq!(cli.run(&discard).await.ok(), "discarded 1 delivery\n");
    let audit = cli.run(&["cluster", "audit"]).await.ok();
    assert!(audit.contains("deliveries-discarded") && audit.contains("by hand"), "{audit}");
    assert!(
        cli.run(&["delivery", "list", "auctions", "--dead-letters"])
            .await
            .ok()
            .starts_with("no dead letters found for auctions")
    );
    cli.run(&["delivery", "retry", "auctions"]).await.failed(1);
}

#[tokio::test]
async fn export_fails_until_the_pending_call_is_delivered() {
    let is_down = Arc::new(AtomicBool::new(true));
    let cli = start(Arc::clone(&is_down)).await;
    sell_mug(&cli).await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("auctions.jsonl");
    let export = ["entity", "export", "auctions", path.to_str().unwrap()];
    let error = cli.run(&export).await.failed(1);
    assert!(error.contains("pending call") && error.contains("--leave-pending"), "{error}");
    assert!(!path.exists());
    let forced = cli.run(&["entity", "export", "auctions", "--leave-pending"]).await;
    assert!(
        forced.code == Some(0) && forced.out.contains("A mug") && forced.err.contains("pending call"),
        "{forced:?}"
    );

    is_down.store(false, Ordering::SeqCst);
    assert_eq!(cli.run(&["delivery", "retry", "auctions"]).await.ok(), "retrying 1 delivery\n");
    let exported = async { while cli.run(&export).await.code != Some(0) {} };
    tokio::time::timeout(crate::tool::TIMEOUT, exported).await.unwrap();
    assert!(path.exists());
}

#[tokio::test]
async fn export_fails_if_a_call_becomes_pending_while_it_runs() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cart.jsonl");
    // The fake reports no pending calls on the initial check, one with the only page, and two on the final check.
    let error = FakeCluster::start().await.run(&["entity", "export", "cart", path.to_str().unwrap()]).await.failed(1);
    assert!(error.contains("module `cart` has 2 pending calls"), "{error}");
    assert!(!path.exists());
}

#[tokio::test]
async fn store_switch_refuses_to_leave_pending_calls_behind() {
    let fake = FakeCluster::start().await;
    let error = fake.run(&["cluster", "adopt-store", "9b1d"]).await.failed(1);
    assert!(error.contains("20 from cart to checkout") && error.contains("--leave-pending"), "{error}");
    assert_eq!(fake.requests(), Vec::<String>::new());

    fake.change_module("checkout", |checkout| {
        checkout.state_class = "durable".to_owned();
        checkout.state = "unplaced".to_owned();
    });
    let forced = fake.run(&["cluster", "adopt-store", "9b1d", "--leave-pending"]).await;
    assert_eq!(forced.code, Some(0), "{forced:?}");
    assert!(forced.err.contains("20 from cart") && forced.err.contains("module checkout is unplaced"), "{forced:?}");
    assert_eq!(fake.requests(), ["adopt store 9b1d"]);
}

#[tokio::test]
async fn retry_fails_if_node_or_shard_is_unreachable() {
    let fake = FakeCluster::start().await;
    fake.change_module("cart", |cart| {
        cart.state_class = "durable".to_owned();
        cart.state = "degraded".to_owned();
    });
    let output = fake.run(&["delivery", "retry", "cart"]).await;
    assert_eq!(output.out, "retrying 2 deliveries\n");
    let error = output.failed(1);
    assert!(error.contains("node-3: node is down") && error.contains("module cart is degraded"), "{error}");
}
