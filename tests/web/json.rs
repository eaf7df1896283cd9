//! Tests for the JSON API. Interoperability with the official Connect clients is tested by `tests/e2e/connect.sh`.

use http::Response;
use outpost::{App, ConfigSources};
use outpost_tests::{
    ScriptedService,
    cluster::nodes,
    json::{JSON, STREAM, envelope, send},
    library,
    stranger::H2Client,
};
use serde_json::{Value, json};

const UNARY: &str = "POST /kinds.v1.Kinds/Unary";

fn error(response: &Response<String>) -> String {
    let error: Value = serde_json::from_str(response.body()).unwrap();
    let code = error["code"].as_str().map_or_else(|| error["code"].to_string(), str::to_owned);
    format!("{} {code}: {}", response.status().as_u16(), error["message"].as_str().unwrap())
}

#[tokio::test]
async fn each_node_serves_json_wherever_the_module_is() {
    let cluster = nodes(2).start(|| library::app(ScriptedService::default())).await;
    for at in cluster.node_names().iter().map(|node| cluster.node(node).ingress_address()) {
        let response = send(at, UNARY, &[JSON, ("echo-a", "1")], r#"{"text":"hi","count":2}"#).await;
        assert_eq!(
            (response.body().as_str(), response.headers()["echo-a"].as_bytes()),
            (r#"{"text":"hi","number":"2"}"#, &b"1"[..])
        );

        let failed = send(at, UNARY, &[JSON], r#"{"deed":"DEED_FAIL"}"#).await;
        assert_eq!(error(&failed), "409 aborted: asked to fail: ünïcödé");
        assert_eq!(failed.headers()["trailer-why"], "because");

        let late = send(at, UNARY, &[JSON, ("connect-timeout-ms", "20.7")], r#"{"deed":"DEED_HANG"}"#).await;
        assert!(error(&late).starts_with("504 deadline_exceeded"));

        let ask = envelope(0, r#"{"count":1,"deed":"DEED_REFUSE"}"#);
        let end = json!({"error": {"code": "invalid_argument", "message": ""}}).to_string();
        let streamed = send(at, "POST /kinds.v1.Kinds/ServerStream", &[STREAM], &ask).await;
        assert_eq!(*streamed.body(), envelope(0, r#"{"number":"1"}"#) + &envelope(2, &end));

        let got = send(at, "GET /library.v1.Library/Get?encoding=json&message=%7B%22int32%22:1%7D", &[], "").await;
        assert_eq!((got.body().as_str(), got.headers()["trailer-shelf"].as_bytes()), (r#"{"int32":1}"#, &b"top"[..]));
        assert_eq!(send(at, "GET /v1/books/tags?tags=a", &[], "").await.body(), r#"["a"]"#);
        assert_eq!(send(at, "GET /v1/books/a:watch", &[], "").await.body(), "{\"result\":{\"name\":\"a\"}}\n");
    }
}

#[tokio::test]
async fn invalid_requests_return_helpful_errors() {
    let sources = ConfigSources::on_free_ports().set("ingress.max_message_size", "2KiB");
    let node = library::app(ScriptedService::default()).start(&sources).await.unwrap();
    let form = ("content-type", "application/x-www-form-urlencoded");
    for (line, headers, body, status, text) in [
        (UNARY, &[JSON][..], r#"{"count":"x"}"#, "400 invalid_argument", "field `count`"),
        (UNARY, &[form], "{}", "415", "send `content-type: application/json`"),
        (UNARY, &[JSON, ("connect-timeout-ms", "soon")], "{}", "400", "milliseconds"),
        (UNARY, &[JSON, ("content-encoding", "br")], "{}", "501", "expected `gzip`"),
        (UNARY, &[JSON], &" ".repeat(2049), "429 resource_exhausted", "ingress.max_message_size"),
        ("GET /kinds.v1.Kinds/Unary", &[], "", "405", "NO_SIDE_EFFECTS"),
        ("POST /kinds.v1.Kinds/ServerStream", &[JSON], "{}", "415", "application/connect+json"),
        ("POST /kinds.v1.Kinds/Other", &[JSON], "{}", "404 unimplemented", "method `/kinds.v1.Kinds/Other` not found"),
        ("DELETE /v1/books/1", &[], "", "405", "allowed methods: GET, HEAD"),
        ("GET /v1/nothing", &[], "", "404 5", "no HTTP rule matches"),
        ("POST /v1/books/a:publish", &[("x-http-method-override", "GET")], "", "400", "the intended HTTP method"),
        ("GET /v1/books/a:watch?int32=x", &[], "", "400", "parameter `int32`"),
        ("POST /v1/books/a:publish", &[form], "", "415 12", "application/json"),
        ("POST /v1/books/a:publish", &[("content-type", "text/plain; a=é")], "{}", "415 12", "application/json"),
        (UNARY, &[JSON], r#"{"deed":"FAIL"}"#, "400", "`FAIL`, expected one of DEED_UNSPECIFIED, DEED_FAIL,"),
        ("POST /kinds.v1.Kinds/Unary?text=a", &[JSON], "{}", "400", "set the field in the request message"),
        (UNARY, &[("content-type", "application/json; charset=utf-16")], "{}", "415", "utf-16"),
        (UNARY, &[JSON, ("connect-protocol-version", "2")], "{}", "400", "expected 1"),
        (UNARY, &[JSON, ("connect-timeout-ms", "1e3")], "{}", "400", "milliseconds"),
        (UNARY, &[JSON, ("connect-timeout-ms", "12345678901")], "{}", "400", "10 digits"),
        (UNARY, &[JSON, ("connect-timeout-ms", "100"), ("connect-timeout-ms", "200")], "{}", "400", "duplicate header"),
        (UNARY, &[JSON, ("content-encoding", "br")], "", "501", "expected `gzip`"),
        (UNARY, &[JSON, ("connect-content-encoding", "gzip")], "{}", "400", "use `content-encoding`"),
        ("POST /kinds.v1.Kinds/Bidi", &[STREAM], "", "505", "HTTP/2"),
        ("GET /library.v1.Library/Get?encoding=json", &[], "", "400", "missing query parameter `message`"),
        ("GET /library.v1.Library/Get?message=%7B%7D", &[], "", "415", "encoding=json"),
        ("GET /library.v1.Library/Get?encoding=xml&message=", &[], "", "415", "encoding=json"),
        ("GET /library.v1.Library/Get?encoding=json&message=&message=", &[], "", "400", "duplicate query parameter"),
        ("GET /library.v1.Library/Get?encoding=json&message=&connect=v2", &[], "", "400", "expected v1"),
        ("GET /library.v1.Library/Get?encoding=json&message=&compression=br", &[], "", "501", "expected `gzip`"),
        ("GET /library.v1.Library/Get?encoding=json&message=&name=a", &[], "", "400", "in the request message"),
        ("GET /library.v1.Library/Get?encoding=json&message=", &[], "{}", "415", "must not have a body"),
    ] {
        let error = error(&send(node.ingress_address(), line, headers, body).await);
        assert!(error.starts_with(status) && error.contains(text), "{line}: {error}");
    }
}

#[tokio::test]
async fn a_private_module_refuses_json_before_it_is_read() {
    let node =
        App::new("library", "1").add(library::private_module()).start(&ConfigSources::on_free_ports()).await.unwrap();
    for line in ["POST /library.v1.Library/Get", "POST /v1/books/a:publish"] {
        let refused = send(node.ingress_address(), line, &[JSON], "not JSON").await;
        assert_eq!(refused.headers()["trailer-outpost-reason"], "client-denied");
    }
}

#[tokio::test]
async fn only_allowed_origins_may_call() {
    let sources = ConfigSources::on_free_ports().set("ingress.allowed_origins", r#"["https://shop.example"]"#);
    let node = library::app(ScriptedService::default()).start(&sources).await.unwrap();
    let at = node.ingress_address();
    for (origin, may) in [("https://shop.example", true), ("https://other.example", false), ("null", false)] {
        for (line, content_type) in [
            ("OPTIONS /v1/books/a:publish", ""),
            ("POST /v1/books/a:publish", ""),
            ("PUT /v1/scans/a", "text/plain"),
            (UNARY, "application/json"),
            (UNARY, "application/grpc-web"),
        ] {
            let headers =
                [("content-type", content_type), ("origin", origin), ("access-control-request-method", "POST")];
            let response = send(at, line, &headers, "").await;
            assert_eq!(response.status(), if may { 200 } else { 403 }, "{line} from {origin}");
            assert_eq!(response.headers().contains_key("access-control-allow-origin"), may, "{line} from {origin}");
        }
    }
    let page = ("origin", "https://own.example");
    for (own, status) in [
        (&[("host", "own.example")][..], 200),
        (&[("host", "10.0.0.1"), ("sec-fetch-site", "same-origin")], 200),
        (&[("host", "own.example"), ("sec-fetch-site", "cross-site")], 403),
    ] {
        assert_eq!(send(at, UNARY, &[&[JSON, page], own].concat(), "").await.status(), status, "{own:?}");
    }
}

#[tokio::test]
async fn unknown_name_handling_is_configurable() {
    for (setting, statuses) in [("ignore", [200, 200]), ("ignore-fields", [200, 400]), ("reject", [400, 400])] {
        let sources = ConfigSources::on_free_ports().set("ingress.json_unknown_names", setting);
        let node = library::app(ScriptedService::default()).start(&sources).await.unwrap();
        for (body, status) in [r#"{"txet":"a"}"#, r#"{"deed":"FAIL"}"#].into_iter().zip(statuses) {
            assert_eq!(send(node.ingress_address(), UNARY, &[JSON], body).await.status(), status, "{setting}: {body}");
        }
    }
}

#[tokio::test]
async fn get_is_rejected_only_if_body_is_not_empty() {
    const GET: &str = "GET /library.v1.Library/Get?encoding=json&message=%7B%22int32%22:1%7D";
    let sources = ConfigSources::on_free_ports().set("ingress.message_timeout", "500ms");
    let node = library::app(ScriptedService::default()).start(&sources).await.unwrap();
    let stranger = H2Client::connect(node.ingress_address()).await;
    let unended = stranger.begin(GET, &[]).await;
    for (line, body, expected) in [(GET, "", "200"), ("GET /v1/books/tags?tags=a", "", "200"), (GET, "{}", "415")] {
        let mut exchange = stranger.begin(line, &[]).await;
        // This round trip ensures that the node has received the headers of the unfinished request.
        stranger.call("GET /v1/books/tags", &[], "").await;
        exchange.write("");
        exchange.finish(body);
        assert_eq!(exchange.reply().await.verdict(), expected, "{line} with {body:?}");
    }
    assert_eq!(unended.reply().await.verdict(), "504 request-timeout");
}

#[tokio::test]
async fn http_rules_support_raw_bodies_and_head_requests() {
    let node = library::app(ScriptedService::default()).start(&ConfigSources::on_free_ports()).await.unwrap();
    let stranger = H2Client::connect(node.ingress_address()).await;
    let scan = stranger.call("PUT /v1/scans/a", &[("content-type", "image/png")], vec![0xff, 0]).await;
    assert_eq!((scan.field("content-type"), scan.body.as_slice()), ("image/png", &[0xff, 0][..]));
    let stream = stranger.call("GET /v1/scans?contentType=text/csv&data=YSxi", &[], "").await;
    assert_eq!((stream.field("content-type"), stream.text().as_str()), ("text/csv", "a,b"));

    let head = stranger.call("HEAD /v1/books/tags?tags=a", &[], "").await;
    assert_eq!((head.status.as_u16(), head.field("content-length"), head.body.len()), (200, "5", 0));
    let head = send(node.ingress_address(), "HEAD /v1/books/tags?tags=a", &[], "").await;
    assert_eq!((head.status().as_u16(), &head.headers()["content-length"]), (200, &5.into()));
}

#[tokio::test]
async fn http_rule_error_includes_json_details() {
    let node = library::app(ScriptedService::default()).start(&ConfigSources::on_free_ports()).await.unwrap();
    let response = send(node.ingress_address(), "GET /v1/books/1", &[("refuse", "LENT")], "").await;
    let details = json!([{"@type": "type.googleapis.com/google.rpc.ErrorInfo", "reason": "LENT", "domain": "library"}]);
    let error = json!({"code": 404, "status": "NOT_FOUND", "message": "no such book", "details": details});
    let status = json!({"code": 5, "message": "no such book", "details": details, "error": error});
    assert_eq!((response.status().as_u16(), serde_json::from_str::<Value>(response.body()).unwrap()), (404, status));
}

#[tokio::test]
async fn client_disconnect_cancels_call() {
    let kinds = ScriptedService::default();
    let node = library::app(kinds.clone()).start(&ConfigSources::on_free_ports()).await.unwrap();
    tokio::select! {
        response = send(node.ingress_address(), UNARY, &[JSON], r#"{"deed":"DEED_HANG"}"#) => panic!("{response:?}"),
        () = kinds.seen.running(1) => {}
    }
    kinds.seen.running(0).await;
}
