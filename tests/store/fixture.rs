//! Helpers for the tests of connections to the store.

use std::sync::Arc;

use outpost::ConfigSources;
use outpost_testkit::until;
use outpost_tests::{
    cluster::{Setup, TestCluster},
    counters::{DURABLE, PLAIN, app, start},
    keyed::counter,
    postgres::Postgres,
};

/// Returns the error of a node that gives up on connecting to its store.
pub(crate) async fn connection_error(sources: ConfigSources) -> String {
    let sources = sources.set("node.start_timeout", "1s");
    let started = app(DURABLE(counter(&Arc::default(), PLAIN))).start(&sources).await;
    started.expect_err("the node should not start").to_string()
}

/// Returns everything that a server has logged.
pub(crate) async fn server_log(server: &Postgres) -> String {
    server.sql("SELECT pg_read_file('../log')").await.remove(0)
}

/// Starts a cluster, and calls `fix` once the server has logged `rejection` again.
pub(crate) async fn start_after_rejection(
    setup: Setup,
    server: &Postgres,
    rejection: &str,
    fix: impl FnOnce(),
) -> TestCluster {
    let before = server_log(server).await.len();
    let fixed = async {
        let is_logged =
            async || server_log(server).await[before..].contains(rejection).then_some(()).ok_or_else(String::new);
        until(rejection, is_logged).await;
        fix();
    };
    let ((cluster, ..), ()) = tokio::join!(start(setup, PLAIN, DURABLE), fixed);
    cluster
}
