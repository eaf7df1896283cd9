//! Tests for `outpost entity`, using the shop example's payment module.

mod data;

use crate::cli::Shop;

const CHARGE: &str = r#"{"idempotencyKey": "KEY", "amount": {"currencyCode": "EUR", "minorUnits": 5},
    "cardToken": "tok_valid_1111"}"#;

#[tokio::test]
async fn reminders_and_collections_survive_an_import() {
    fn records(text: &str) -> Vec<serde_json::Value> {
        let mut records = Vec::new();
        for line in text.lines() {
            let mut record: serde_json::Value = serde_json::from_str(line).unwrap();
            record["changed_ms"] = 0.into();
            records.push(record);
        }
        records
    }
    let sources = outpost::ConfigSources::on_free_ports().set("store.url", "sqlite::memory:");
    let cli = Shop { node: auctions::app().start(&sources).await.unwrap() };
    cli.run(&["status", "--check", "--wait", "1m"]).await.ok();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("auctions.jsonl");
    let original = include_str!("entities/auctions.jsonl");
    std::fs::write(&path, original).unwrap();

    let file = path.to_str().unwrap();
    cli.run(&["entity", "import", "auctions", file]).await.ok();
    std::fs::remove_file(&path).unwrap();
    cli.run(&["entity", "export", "auctions", file]).await.ok();
    assert_eq!(records(&std::fs::read_to_string(&path).unwrap()), records(original));
}

#[tokio::test]
async fn export_and_import_round_trip_with_validation() {
    let (source, target) = tokio::join!(Shop::start(), Shop::start());
    for key in ["a", "b", "c"] {
        source.run(&["call", "--internal", "Payment/Charge", &CHARGE.replace("KEY", key)]).await.ok();
    }
    let listed = source.run(&["entity", "list", "payment", "--limit", "2"]).await.ok();
    assert!(listed.contains("showing 2 of 3; for the next page, pass --after"), "{listed}");
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("payment.jsonl");
    let file = path.to_str().unwrap();
    source.run(&["entity", "export", "payment", file]).await.ok();
    let exported = std::fs::read_to_string(&path).unwrap();

    std::fs::write(&path, exported.clone() + r#"{"key": "x", "version": 1, "state": {"refunded": 1}}"#).unwrap();
    let refused = target.run(&["entity", "import", "payment", file]).await;
    assert!(refused.code == Some(1) && refused.err.contains(r#"entity "x""#), "{refused:?}");
    assert_eq!(target.run(&["entity", "list", "payment"]).await.ok(), "no entities found\n");

    std::fs::write(&path, &exported).unwrap();
    assert_eq!(target.run(&["entity", "import", "payment", file]).await.ok(), "imported 3 entities into payment\n");
    let refund = target.run(&["call", "--internal", "Payment/Refund", r#"{"idempotencyKey": "a"}"#]).await.ok();
    assert!(refund.contains("EUR"), "the refund should find the imported charge: {refund}");
    let key = "a";
    assert!(target.run(&["entity", "import", "payment", file]).await.ok().contains("skipped 3 that already existed"));
    assert!(target.run(&["entity", "get", "payment", key]).await.ok().contains(r#""refunded":true"#));

    target.run(&["entity", "delete", "payment", key]).await.ok();
    assert_eq!(target.run(&["entity", "get", "payment", key]).await.code, Some(1));
    // This would be rejected if the refunded charge were still in memory.
    target.run(&["call", "--internal", "Payment/Charge", &CHARGE.replace("KEY", "a")]).await.ok();
    assert!(target.run(&["entity", "list", "cart"]).await.err.contains("has no stored entities"));
}
