//! Calls from JSON and Connect clients.

use outpost_tests::{
    cluster::TestCluster,
    desk::{self, TicketsHandle},
    json::send,
};
use serde_json::{Value, json};
use uuid::Uuid;

const JSON: (&str, &str) = ("content-type", "application/json");

async fn call(cluster: &TestCluster, line: &str, body: &str) -> (u16, Value) {
    let response = send(cluster.node("n1").ingress_address(), line, &[JSON], body).await;
    let body = serde_json::from_str(response.body()).unwrap_or_else(|_| response.body().as_str().into());
    (response.status().as_u16(), body)
}

fn message(body: &Value) -> String {
    json!({"author": Uuid::nil(), "body": body}).to_string()
}

#[tokio::test]
async fn the_key_is_in_the_url_and_the_arguments_are_the_body() {
    let (cluster, _) = desk::start().await;
    assert_eq!(call(&cluster, "POST /Tickets/post/acme/caf%C3%A9", &message(&json!("Empty"))).await, (200, json!(1)));
    let ticket = cluster.handle::<TicketsHandle>("n1").get("acme/café").await.unwrap();
    assert_eq!(ticket.messages.len(), 1);
    for line in ["GET /Tickets/get/acme%2Fcaf%C3%A9", "POST /Tickets/get/acme/caf%C3%A9?utm_source=mail"] {
        assert_eq!(call(&cluster, line, "").await, (200, json!(ticket)), "{line}");
    }
    assert_eq!(call(&cluster, "POST /Tickets/close/1", "").await, (200, Value::Null));

    for (line, status, problem) in [
        ("POST /Tickets/close", 400, "missing key; add it to the URL, as in `/Tickets/close/KEY`"),
        ("POST /Tickets/post/1?cc=ada", 400, "argument `cc` must be in the JSON body"),
        ("GET /Tickets/close/1", 405, "allowed methods: POST"),
        ("POST /Tickets/count/1", 404, "only add a key if it takes one"),
        ("POST /Tickets/purge/1", 403, "internal"),
        ("POST /Tickets/surveyed/1", 403, "internal"),
        ("POST /Mail/send", 403, "is private"),
    ] {
        let (found, error) = call(&cluster, line, "").await;
        assert!(found == status && error["message"].as_str().unwrap().contains(problem), "{line}: {found} {error}");
    }
}

#[tokio::test]
async fn a_refusal_has_its_status_and_value_and_a_failure_has_neither() {
    let (cluster, _) = desk::start().await;
    let long = message(&json!({"Text": "x".repeat(101)}));
    let error = json!({"code": "failed_precondition", "message": "the message has 101 characters", "refusal": {"TooLong": {"length": 101}}});
    assert_eq!(call(&cluster, "POST /Tickets/post/1", &long).await, (400, error));

    let cc = |address: &str| json!({"author": Uuid::nil(), "body": "Empty", "cc": address}).to_string();
    let (status, error) = call(&cluster, "POST /Tickets/post/1", &cc("nobody")).await;
    assert_eq!((status, &error["refusal"]), (422, &json!({"Mail": {"BadAddress": "nobody"}})));
    let failure = json!({"code": "internal", "message": "Internal error"});
    assert_eq!(call(&cluster, "POST /Tickets/post/1", &cc("flaky@example.com")).await, (500, failure));
}

#[tokio::test]
async fn bad_json_never_reaches_the_method() {
    let (cluster, _) = desk::start().await;
    let nested = format!(r#"{{"body": {{"Form": {{"fields": {}{}}}}}}}"#, "[".repeat(200), "]".repeat(200));
    for (body, status, problem) in [
        (r#"{"author": 7}"#, 400, "invalid argument `author`: invalid type: integer `7`"),
        (r#"{"body": "Empty"}"#, 400, "missing field `author`"),
        (r#"{"body": {"Text": 1}}"#, 400, "invalid argument `body.Text`"),
        (r#"{"body": "Emp"#, 400, "invalid argument `body`: EOF"),
        (&format!("{} {{}}", message(&json!("Empty"))), 400, "trailing characters"),
        ("[]", 400, "expected a JSON object"),
        (&nested, 400, "invalid argument `body.Form.fields[0][0]"),
        (&" ".repeat(5 << 20), 413, "`ingress.max_message_size`"),
    ] {
        let (found, error) = call(&cluster, "POST /Tickets/post/1", body).await;
        assert_eq!((found, &error["code"]), (status, &json!("invalid_argument")), "{body:.80}: {error}");
        assert!(error["message"].as_str().unwrap().contains(problem), "{body:.80}: {error}");
    }
    assert_eq!(cluster.handle::<TicketsHandle>("n1").get("1").await.unwrap().messages, []);
}

#[tokio::test]
async fn a_stream_is_one_line_per_item() {
    let (cluster, _) = desk::start().await;
    let lines = "{\"result\":1}\n{\"result\":2}\n";
    assert_eq!(call(&cluster, "POST /Tickets/count", r#"{"last": 2}"#).await, (200, json!(lines)));
    let (_, failed) = call(&cluster, "POST /Tickets/count", r#"{"last": 2, "must_fail": true}"#).await;
    assert_eq!(failed, format!("{lines}{}\n", json!({"error": {"code": "internal", "message": "Internal error"}})));
    let (status, refused) = call(&cluster, "POST /Tickets/count", r#"{"last": 101}"#).await;
    assert_eq!((status, &refused["refusal"]), (400, &json!({"TooLong": {"length": 101}})));
}

#[tokio::test]
async fn a_connect_client_sees_the_envelope() {
    let (cluster, _) = desk::start().await;
    let request = json!({"key": "1", "json": message(&json!("Empty"))}).to_string();
    let headers = [JSON, ("connect-protocol-version", "1")];
    let response = send(cluster.node("n1").ingress_address(), "POST /Tickets/post", &headers, &request).await;
    assert_eq!(response.body(), r#"{"json":"1"}"#);
}
