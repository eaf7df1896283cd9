//! Checks that the CLI and the ingress use the same JSON mapping, focusing on cases that protobuf libraries get wrong.

use std::net::SocketAddr;

use outpost::{ConfigSources, Node};
use outpost_tests::{ScriptedService, library};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::tool::{CliOutput, TIMEOUT, outpost, output};

/// Starts a node whose `Library/Get` method echoes its request.
async fn start() -> Node {
    library::app(ScriptedService::default()).start(&ConfigSources::on_free_ports()).await.unwrap()
}

async fn via_cli(ingress: SocketAddr, json: &str) -> CliOutput {
    output(outpost(&["call", "Library/Get", json, "-o", "json", "--address", &ingress.to_string()]).spawn().unwrap())
        .await
}

/// Returns the HTTP status and the body.
async fn via_ingress(ingress: SocketAddr, json: &str) -> (u16, String) {
    let head = "POST /library.v1.Library/Get HTTP/1.0\r\ncontent-type: application/json";
    let mut socket = TcpStream::connect(ingress).await.unwrap();
    socket.write_all(format!("{head}\r\ncontent-length: {}\r\n\r\n{json}", json.len()).as_bytes()).await.unwrap();
    let mut response = String::new();
    tokio::time::timeout(TIMEOUT, socket.read_to_string(&mut response)).await.unwrap().unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// Splits each `LEFT => RIGHT` line into its two sides. A line without an arrow is used for both.
fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.trim().lines().map(str::trim).map(|line| line.split_once(" => ").unwrap_or((line, line)))
}

#[tokio::test]
async fn cli_and_ingress_return_same_json() {
    let node = start().await;
    let table = r#"
        {"weight":"NaN"}
        {"double":"-0","weight":-0.0} => {"double":-0.0,"weight":-0.0}
        {"any":{"@type":"x/google.protobuf.Empty"}}
        {"any":{"@type":"x/google.protobuf.Empty","value":{}}} => {"any":{"@type":"x/google.protobuf.Empty"}}
        {"any":{}}
        {"any":{"@type":"library.v1.Book","name":"n"}}
        {"byName":{"d":1,"b":1,"c":1,"a":1}} => {"byName":{"a":"RED","b":"RED","c":"RED","d":"RED"}}
        {"single":3.4028235e38} => {"single":3.4028235e+38}
        {"int32":"1.0","int64":"1e3","uint32":"-0"} => {"int32":1,"int64":"1000"}
        {"color":1.0,"nothing":0} => {"color":"RED","nothing":null}
        {"values":null} => {}"#;
    for (json, response) in rows(table) {
        assert_eq!(via_ingress(node.ingress_address(), json).await, (200, response.to_owned()), "{json}");
        assert_eq!(via_cli(node.ingress_address(), json).await.ok().trim_end(), response, "{json}");
    }
}

#[tokio::test]
async fn cli_and_ingress_reject_same_json() {
    let node = start().await;
    let table = r#"
        {"name":"a","name":"b"} => field `name`: specified more than once
        {"inPrint":true,"in_print":true} => field `in_print`: specified more than once
        {"int64":9.223372036854775808e18} => field `int64`: invalid value `9.223372036854775808e18`, expected an integer
        {"double":"1e400"} => field `double`: invalid value `1e400`, expected a 64-bit floating-point number
        {"double":"inf"} => field `double`: invalid value `inf`, expected a 64-bit floating-point number
        {"time":"2016-12-31T23:59:60Z"} => field `time`: invalid value
        {"duration":"0.0000000001s"} => field `duration`: invalid value"#;
    let deep = format!("{}{{}}{}", r#"{"sequel":"#.repeat(101), "}".repeat(101));
    for (json, fault) in rows(table).chain([(&*deep, "nesting exceeds the limit of 100 levels")]) {
        let (status, body) = via_ingress(node.ingress_address(), json).await;
        assert!(status == 400 && body.contains(fault), "{json}: {status} {body}");
        let error = via_cli(node.ingress_address(), json).await.failed(2);
        assert!(error.contains(fault), "{json}: {error}");
    }
}

/// An unknown field sent to the ingress may come from a newer client, whereas on the command line it is likely a typo.
#[tokio::test]
async fn only_cli_rejects_unknown_fields() {
    let node = start().await;
    for (json, status) in [(r#"{"nmae":"a"}"#, 200), (r#"{"color":"GREEN"}"#, 400)] {
        assert_eq!(via_ingress(node.ingress_address(), json).await.0, status);
        let error = via_cli(node.ingress_address(), json).await.failed(2);
        assert!(error.contains("valid fields of `library.v1.Book`: name, sequel"), "{error}");
    }
}
