//! Tests that cross-origin pages cannot submit forms or open WebSockets to a web module.

use std::net::SocketAddr;

use axum::{Router, body::Body, routing::post};
use http::Version;
use hyper::ext::Protocol;
use outpost::{App, BoxError, Module};
use outpost_tests::cluster::nodes;
use tokio::task::JoinSet;
use tower_http::cors::CorsLayer;

use crate::routers::{ask, send, start};

const FOREIGN: (&str, &str) = ("origin", "https://other.example");

/// Returns the status codes for a form submission, an HTTP/1.1 WebSocket, an HTTP/2 WebSocket and a GET request.
async fn statuses(at: SocketAddr, headers: &[(&str, &str)]) -> Vec<u16> {
    let upgrade = ask("GET", "/echo").header("connection", "upgrade").header("upgrade", "websocket");
    let connect = ask("CONNECT", "/echo").version(Version::HTTP_2).extension(Protocol::from_static("websocket"));
    let requests = [
        ask("POST", "/show"),
        upgrade.header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==").header("sec-websocket-version", "13"),
        connect.header("sec-websocket-version", "13"),
        ask("GET", "/show"),
    ];
    let mut statuses = Vec::new();
    for mut request in requests {
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        statuses.push(send(at, request.body(Body::empty()).unwrap(), &mut JoinSet::new()).await.status().as_u16());
    }
    statuses
}

const SERVED: [u16; 4] = [200, 101, 200, 200];
const REFUSED: [u16; 4] = [403, 403, 403, 200];

#[tokio::test]
async fn forms_and_sockets_of_other_origins_are_refused_by_default() {
    let (_cluster, addresses) = start(nodes(1), |it| it).await;
    for (headers, expected) in [
        (&[][..], SERVED),
        (&[("origin", "https://shop.example")], SERVED),
        (&[("origin", "https://behind-a-proxy.example"), ("sec-fetch-site", "same-origin")], SERVED),
        (&[("sec-fetch-site", "none")], SERVED),
        (&[FOREIGN], REFUSED),
        (&[("origin", "null")], REFUSED),
        (&[("origin", "https://shöp.example")], REFUSED),
        (&[("origin", "https://shop.example:8443")], REFUSED),
        (&[("origin", "https://blog.shop.example"), ("sec-fetch-site", "same-site")], REFUSED),
        (&[("origin", "http://shop.example"), ("sec-fetch-site", "cross-site")], REFUSED),
        (&[("sec-fetch-site", "cross-site")], REFUSED),
    ] {
        for at in addresses {
            assert_eq!(statuses(at, headers).await, expected, "{headers:?}");
        }
    }
}

#[tokio::test]
async fn listed_origin_is_allowed_and_the_wildcard_allows_nothing() {
    let setup = nodes(1).set("ingress.allowed_origins", r#"["*", "https://login.example"]"#);
    let (_cluster, [at, _]) = start(setup, |it| it).await;
    assert_eq!(statuses(at, &[("origin", "https://login.example"), ("sec-fetch-site", "cross-site")]).await, SERVED);
    assert_eq!(statuses(at, &[FOREIGN]).await, REFUSED);
}

#[tokio::test]
async fn module_can_allow_all_origins() {
    let (_cluster, [at, _]) = start(nodes(1), outpost::Module::allow_cross_origin).await;
    assert_eq!(statuses(at, &[FOREIGN]).await, SERVED);
}

#[tokio::test]
async fn one_route_can_allow_all_origins() {
    let (_cluster, addresses) = start(nodes(1), |it| it.cross_origin_routes("/show")).await;
    for at in addresses {
        for origin in [FOREIGN, ("origin", "null")] {
            assert_eq!(statuses(at, &[origin, ("cookie", "state=1")]).await, [200, 403, 403, 200], "{origin:?}");
        }
    }
}

#[tokio::test]
async fn cors_policy_of_the_router_takes_precedence() {
    let allowed = || CorsLayer::new().allow_origin([http::HeaderValue::from_static(FOREIGN.1)]);
    let factory = move || {
        let route = |cors: CorsLayer| post("served").layer(cors);
        let router = Router::new()
            .route("/any", route(CorsLayer::permissive()))
            .route("/listed", route(allowed()))
            .route("/credentials", route(allowed().allow_credentials(true)))
            .route("/none", post("served"));
        std::future::ready(Ok::<_, BoxError>(router))
    };
    let cluster = nodes(1).start(move || App::new("site", "1.0.0").add(Module::web("site", factory))).await;
    for (path, origin, has_cookie, expected) in [
        ("/any", FOREIGN.1, false, 200),
        ("/any", FOREIGN.1, true, 403),
        ("/any", "null", false, 403),
        ("/listed", FOREIGN.1, false, 200),
        ("/listed", FOREIGN.1, true, 403),
        ("/credentials", FOREIGN.1, true, 200),
        ("/credentials", "https://third.example", false, 403),
        ("/none", FOREIGN.1, false, 403),
    ] {
        let mut request = http::Request::post(path).header("origin", origin);
        if has_cookie {
            request = request.header("cookie", "session=1");
        }
        let status = cluster.http("n1", request.body("").unwrap()).await.status();
        assert_eq!(status, expected, "{path} from {origin}, has_cookie: {has_cookie}");
    }
}

#[tokio::test]
async fn wildcard_does_not_cover_credentials_that_the_browser_adds_by_itself() {
    struct Bank;

    #[outpost::service]
    impl Bank {
        pub async fn close(&self) -> bool {
            true
        }
    }

    let site = async || Ok::<_, BoxError>(Router::new().route("/", post("served")).layer(CorsLayer::permissive()));
    let app =
        move || App::new("site", "1.0.0").add(Module::web("site", site)).add(Module::service("bank", || Bank).public());
    let cluster = nodes(1).set("ingress.allowed_origins", r#"["*"]"#).start(app).await;
    let mut wrong = Vec::new();
    for (name, value, content_type, expected) in [
        ("authorization", "Basic YTpi", "application/x-www-form-urlencoded", 403),
        ("authorization", "Basic YTpi", "text/plain; application/json", 403),
        ("authorization", "Negotiate YTpi", "", 403),
        ("cookie", "session=1", "", 403),
        // Only a script can set these, after a preflight that a wildcard fails if the browser is to add credentials.
        ("authorization", "Basic YTpi", "application/json", 200),
        ("authorization", "Bearer 1", "", 200),
        ("authorization", "Token 1", "", 200),
    ] {
        for path in ["/", "/Bank/close"] {
            let request = http::Request::post(path).header(FOREIGN.0, FOREIGN.1).header(name, value);
            let response = cluster.http("n1", request.header("content-type", content_type).body("").unwrap()).await;
            if response.status() != expected {
                wrong.push(format!("{path} with `{value}` and `{content_type}`: {}", response.status()));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
