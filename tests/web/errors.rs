//! Tests that internal error details are logged but not shown to visitors.

use std::{fs, future::pending, sync::Arc};

use axum::{Router, routing::post};
use outpost::{BoxError, Module, web};
use outpost_testkit::within;
use outpost_tests::cluster::nodes;
use tokio::sync::Notify;
use tonic::{Code, Status};

use crate::routers::{app, ask, fetch_text};

fn error(error: impl Into<web::Error>) -> http::Response<String> {
    error.into().into()
}

/// This test installs the global tracing subscriber.
#[tokio::test]
async fn lost_node_is_named_in_the_log_and_not_on_the_page() {
    static ARRIVED: Notify = Notify::const_new();
    async fn hang() {
        ARRIVED.notify_one();
        pending().await
    }
    let log = tempfile::NamedTempFile::new().unwrap();
    tracing_subscriber::fmt().with_writer(Arc::new(log.reopen().unwrap())).init();
    let factory = async || Ok::<Router, BoxError>(Router::new().route("/", post(hang)));
    let mut cluster = nodes(1).start(move || app(Module::web("site", factory).on_one_node())).await;
    cluster.add("n2").await;
    cluster.move_module("site", "n2").await;

    let edge = cluster.node("n1").ingress_address();
    let crash = async {
        within("the request", ARRIVED.notified()).await;
        cluster.kill("n2");
    };
    let (page, ()) = tokio::join!(fetch_text(edge, ask("POST", "/").body(Default::default()).unwrap()), crash);
    assert!(page.starts_with("503") && page.ends_with(" Service Unavailable\n"), "{page}");
    let log = fs::read_to_string(log.path()).unwrap();
    assert!(log.lines().any(|line| line.contains("web request failed") && line.contains("module `site`")), "{log}");
    assert!(log.lines().any(|line| line.contains("connection lost during a call") && line.contains("n2")), "{log}");
}

#[test]
fn only_the_rejections_of_modules_keep_their_message() {
    for (code, expected) in [
        (Code::NotFound, "detail"),
        (Code::FailedPrecondition, "detail"),
        (Code::PermissionDenied, "detail"),
        (Code::Aborted, "Conflict"),
        (Code::ResourceExhausted, "Too Many Requests"),
        (Code::Cancelled, "Request Cancelled"),
        (Code::Internal, "Internal Server Error"),
        (Code::Unavailable, "Service Unavailable"),
        (Code::DeadlineExceeded, "Gateway Timeout"),
    ] {
        assert_eq!(error(Status::new(code, "detail")).body().trim_end(), expected, "{code:?}");
    }
    let mut of_a_node = Status::permission_denied("module `site` may not call module `payment`");
    of_a_node.metadata_mut().insert("outpost-outcome", "not-executed".parse().unwrap());
    assert_eq!(error(of_a_node).body(), "Forbidden\n");
    let mut duplicate = Status::already_exists("another entity already has this value in unique index `email`");
    duplicate.metadata_mut().insert("outpost-outcome", "unknown".parse().unwrap());
    duplicate.metadata_mut().insert("outpost-reason", "unique-violation".parse().unwrap());
    assert_eq!(error(duplicate).body(), "this value is already in use\n");
    let mut empty_key = Status::invalid_argument("request key `name` is empty");
    empty_key.metadata_mut().insert("outpost-outcome", "not-executed".parse().unwrap());
    empty_key.metadata_mut().insert("outpost-reason", "invalid-key".parse().unwrap());
    assert_eq!(error(empty_key).body(), "request key `name` is empty\n");
    assert_eq!(error(std::io::Error::other("/etc/secret")).body(), "Internal Server Error\n");
}
