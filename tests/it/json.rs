//! JSON at the ingress. `tests/connect.sh` has the official clients.

use std::net::SocketAddr;

use bytes::Bytes;
use http::Response;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use outpost::{App, Sources};
use outpost_testkit::within;
use outpost_tests::{Obedient, cluster::nodes, library};
use serde_json::{Value, json};

const JSON: (&str, &str) = ("content-type", "application/json");
const STREAM: (&str, &str) = ("content-type", "application/connect+json");
const UNARY: &str = "POST /kinds.v1.Kinds/Unary";

/// Sends a request over HTTP/1.1. Dropping the future closes the connection.
async fn send(to: SocketAddr, line: &str, headers: &[(&str, &str)], body: &str) -> Response<String> {
    let socket = TokioIo::new(tokio::net::TcpStream::connect(to).await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http1::handshake(socket).await.unwrap();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(connection);
    let (verb, path) = line.split_once(' ').unwrap();
    let request = headers
        .iter()
        .fold(http::Request::builder().method(verb).uri(path), |request, (name, value)| request.header(*name, *value));
    let answer = sender.send_request(request.body(Full::<Bytes>::from(body.to_owned())).unwrap());
    let (head, body) = within(line, answer).await.unwrap().into_parts();
    Response::from_parts(head, String::from_utf8_lossy(&body.collect().await.unwrap().to_bytes()).into_owned())
}

fn envelope(flags: u8, json: &str) -> String {
    String::from_utf8(vec![flags, 0, 0, 0, json.len().try_into().unwrap()]).unwrap() + json
}

fn error(response: &Response<String>) -> String {
    let error: Value = serde_json::from_str(response.body()).unwrap();
    format!(
        "{} {}: {}",
        response.status().as_u16(),
        error["code"].as_str().unwrap(),
        error["message"].as_str().unwrap()
    )
}

#[tokio::test]
async fn each_node_serves_json_wherever_the_module_is() {
    let cluster = nodes(2).start(|| library::app(Obedient::default())).await;
    for at in cluster.names().iter().map(|node| cluster.node(node).ingress_address()) {
        let answer = send(at, UNARY, &[JSON, ("echo-a", "1")], r#"{"text":"hi","count":2}"#).await;
        assert_eq!(
            (answer.body().as_str(), answer.headers()["echo-a"].as_bytes()),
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
async fn a_wrong_request_learns_the_remedy() {
    let sources = Sources::on_free_ports().set("ingress.max_message_size", "2KiB");
    let node = library::app(Obedient::default()).start(&sources).await.unwrap();
    let form = ("content-type", "application/x-www-form-urlencoded");
    for (line, headers, body, status, text) in [
        (UNARY, &[JSON][..], r#"{"count":"x"}"#, "400 invalid_argument", "field `count`"),
        (UNARY, &[form], "{}", "415", "send `content-type: application/json`"),
        (UNARY, &[JSON, ("connect-timeout-ms", "soon")], "{}", "400", "milliseconds"),
        (UNARY, &[JSON, ("content-encoding", "br")], "{}", "501", "use gzip"),
        (UNARY, &[JSON], &" ".repeat(2049), "400 out_of_range", "ingress.max_message_size"),
        ("GET /kinds.v1.Kinds/Unary", &[], "", "405", "NO_SIDE_EFFECTS"),
        ("POST /kinds.v1.Kinds/ServerStream", &[JSON], "{}", "415", "application/connect+json"),
        ("POST /kinds.v1.Kinds/Other", &[JSON], "{}", "404 unimplemented", "no method has the path"),
        ("DELETE /v1/books/1", &[], "", "405", "takes GET"),
        ("GET /v1/books/a:watch?int32=x", &[], "", "400", "parameter `int32`"),
        ("POST /v1/books/a:publish", &[("origin", "https://other.example")], "", "415", "application/json"),
    ] {
        let error = error(&send(node.ingress_address(), line, headers, body).await);
        assert!(error.starts_with(status) && error.contains(text), "{line}: {error}");
    }
}

#[tokio::test]
async fn an_internal_module_refuses_json_before_it_is_read() {
    let node =
        App::new("library", "1").add(library::module().internal()).start(&Sources::on_free_ports()).await.unwrap();
    for line in ["POST /library.v1.Library/Get", "POST /v1/books/a:publish"] {
        assert!(
            error(&send(node.ingress_address(), line, &[JSON], "no JSON").await).starts_with("403 permission_denied")
        );
    }
}

#[tokio::test]
async fn only_pages_of_listed_origins_may_call() {
    let sources = Sources::on_free_ports().set("ingress.grpc_web_origins", r#"["https://shop.example"]"#);
    let node = library::app(Obedient::default()).start(&sources).await.unwrap();
    for (origin, may) in [("https://shop.example", true), ("https://other.example", false)] {
        for verb in ["OPTIONS", "PATCH"] {
            let headers = [JSON, ("origin", origin), ("access-control-request-method", "PATCH")];
            let answer = send(node.ingress_address(), &format!("{verb} /v1/shelves/1/books/2"), &headers, "").await;
            assert_eq!(answer.headers().contains_key("access-control-allow-origin"), may, "{verb} from {origin}");
        }
    }
}

#[tokio::test]
async fn a_client_that_leaves_ends_its_call() {
    let kinds = Obedient::default();
    let node = library::app(kinds.clone()).start(&Sources::on_free_ports()).await.unwrap();
    tokio::select! {
        answer = send(node.ingress_address(), UNARY, &[JSON], r#"{"deed":"DEED_HANG"}"#) => panic!("{answer:?}"),
        () = kinds.seen.running(1) => {}
    }
    kinds.seen.running(0).await;
}
