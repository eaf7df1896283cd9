//! Tests gRPC-Web and CORS.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::{Method, StatusCode, header};
use outpost_tests::{ScriptedService, app, cluster::nodes, v1::Deed};
use tonic::Code;

use crate::ingress::{Fixture, ask, assert_web_response, framed, http, post, sized, web_code};

#[tokio::test]
async fn grpc_web_call_succeeds() {
    let fixture = Fixture::new(&[]).await;
    for version in [http::Version::HTTP_11, http::Version::HTTP_2] {
        let request = post("application/grpc-web+proto").header("x-grpc-web", "1");
        let (status, headers, body) = http(fixture.address(), version, request, framed(&ask(Deed::Unspecified))).await;
        assert_eq!(status, StatusCode::OK);
        assert_eq!(headers[header::CONTENT_TYPE], "application/grpc-web+proto");
        assert_web_response(&body);

        let request = post("application/grpc-web-text+proto").header(header::ACCEPT, "application/grpc-web-text+proto");
        let sent = BASE64_STANDARD.encode(framed(&ask(Deed::Unspecified)));
        let (status, headers, body) = http(fixture.address(), version, request, sent).await;
        assert_eq!(status, StatusCode::OK);
        assert_eq!(headers[header::CONTENT_TYPE], "application/grpc-web-text+proto");
        // The body is a sequence of separately padded base64 chunks.
        let body: Vec<u8> = body.chunks(4).flat_map(|four| BASE64_STANDARD.decode(four).unwrap()).collect();
        assert_web_response(&body);
    }
}

/// gRPC-Web trailers are part of the body, so a forwarded response must not set `content-length`.
#[tokio::test]
async fn grpc_web_reaches_remote_modules() {
    let cluster = nodes(2).start(|| app(ScriptedService::default())).await;
    cluster.host_of("kinds").await;
    let versions = [http::Version::HTTP_11, http::Version::HTTP_2];
    for (node, version) in cluster.node_names().iter().flat_map(|node| versions.map(|version| (node, version))) {
        for bytes in [0, 40_000] {
            let request = post("application/grpc-web+proto");
            let (status, _, body) =
                http(cluster.node(node).ingress_address(), version, request, framed(&sized(bytes))).await;
            assert_eq!(status, StatusCode::OK);
            assert_web_response(&body);
        }
    }
}

#[tokio::test]
async fn grpc_web_returns_error_status() {
    let fixture = Fixture::new(&[]).await;
    for (deed, wanted) in [(Deed::Fail, Code::Aborted), (Deed::Panic, Code::Internal)] {
        let request = post("application/grpc-web+proto");
        let (status, headers, body) =
            http(fixture.address(), http::Version::HTTP_11, request, framed(&ask(deed))).await;
        assert_eq!(status, StatusCode::OK);
        assert_eq!(web_code(&headers, &body), Some(wanted));
    }
}

fn preflight(origin: &str) -> http::request::Builder {
    http::Request::builder()
        .method(Method::OPTIONS)
        .uri("/kinds.v1.Kinds/Unary")
        .header(header::ORIGIN, origin)
        .header(header::ACCESS_CONTROL_REQUEST_METHOD, "POST")
        .header(header::ACCESS_CONTROL_REQUEST_HEADERS, "content-type,x-grpc-web,x-of-mine")
}

#[tokio::test]
async fn cors_allows_only_listed_origins() {
    use http::Version;

    let fixture = Fixture::new(&[("ingress.allowed_origins", "[\"https://shop.example\"]")]).await;
    let (status, headers, _) = http(fixture.address(), Version::HTTP_11, preflight("https://shop.example"), "").await;
    assert_eq!(status, StatusCode::OK);
    assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_ORIGIN], "https://shop.example");
    assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_METHODS], "POST");
    assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_HEADERS], "content-type,x-grpc-web,x-of-mine");

    let request = post("application/grpc-web+proto").header(header::ORIGIN, "https://shop.example");
    let (_, headers, body) = http(fixture.address(), Version::HTTP_11, request, framed(&ask(Deed::Unspecified))).await;
    assert_web_response(&body);
    assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_ORIGIN], "https://shop.example");
    let exposed = headers[header::ACCESS_CONTROL_EXPOSE_HEADERS].to_str().unwrap();
    for key in ["grpc-status", "grpc-message", "outpost-outcome", "outpost-reason"] {
        assert!(exposed.contains(key), "{exposed}");
    }

    for other in ["https://evil.example", "http://shop.example", "https://shop.example.evil.example", "null"] {
        let (_, headers, _) = http(fixture.address(), Version::HTTP_11, preflight(other), "").await;
        assert!(!headers.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN), "{other}: {headers:?}");
    }

    let none = Fixture::new(&[]).await;
    let (_, headers, _) = http(none.address(), Version::HTTP_11, preflight("https://shop.example"), "").await;
    assert!(!headers.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN), "{headers:?}");
    let every = Fixture::new(&[("ingress.allowed_origins", "[\"*\"]")]).await;
    let (_, headers, _) = http(every.address(), Version::HTTP_11, preflight("https://shop.example"), "").await;
    assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_ORIGIN], "*");
}

#[tokio::test]
async fn grpc_web_can_be_turned_off() {
    let fixture = Fixture::new(&[
        ("ingress.grpc_web", "false"),
        ("ingress.json", "false"),
        ("ingress.allowed_origins", r#"["*"]"#),
    ])
    .await;
    let call = framed(&ask(Deed::Unspecified));
    for request in
        [post("application/grpc-web+proto"), post("application/grpc-web-text"), preflight("https://a.example")]
    {
        let (status, ..) = http(fixture.address(), http::Version::HTTP_11, request, call.clone()).await;
        assert_eq!(status, StatusCode::UNSUPPORTED_MEDIA_TYPE);
    }
    fixture.client().unary(ask(Deed::Unspecified)).await.expect("gRPC is served");
}
