//! Calls and checks services that are defined in Rust.

use outpost_tests::desk;

use crate::tool::{outpost, output};

const MESSAGE: &str = r#"{"author": "00000000-0000-0000-0000-000000000000", "body": "Empty"}"#;

#[tokio::test]
async fn call_takes_a_key_and_plain_json() {
    let (cluster, _) = desk::start().await;
    let address = cluster.node("n1").ingress_address().to_string();
    let call = async |args: &[&str]| {
        output(outpost(&[&["call", "--address", &address], args].concat()).spawn().unwrap()).await
    };

    let described = call(&["Tickets"]).await.ok();
    for line in ["Adds a message", "`post(key, author: Uuid, body: Body, cc: Option<String>) -> usize`"] {
        assert!(described.contains(line), "{described}");
    }
    assert_eq!(call(&["Tickets/post", "--key", "1", MESSAGE]).await.ok(), "1\n");
    assert_eq!(call(&["Tickets/count", r#"{"last": 2}"#]).await.ok(), "1\n2\n");
    assert_eq!(call(&["Tickets/close", "--key", "1"]).await.ok(), "null\n");

    let refused = call(&["Tickets/post", "--key", "1", MESSAGE]).await.failed(1);
    assert!(refused.contains("the ticket is closed") && refused.contains(r#"refusal: "Closed""#), "{refused}");
    assert!(call(&["Tickets/post", MESSAGE]).await.failed(2).contains("add --key"));
    assert!(call(&["Tickets/count", "--key", "1"]).await.failed(2).contains("remove --key"));
    assert!(call(&["Tickets/count", r#"{"last": }"#]).await.failed(2).contains("line 1, column 10"));

    let compared = output(outpost(&["cluster", "check-compat", &address, &address]).spawn().unwrap()).await;
    assert!(compared.failed(2).contains("APP descriptors"));
}
