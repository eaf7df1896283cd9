//! Tests for moves that are aborted.

use std::sync::Arc;

use outpost::{App, BoxError, Module};
use outpost_proto::admin::{v1 as admin, v1::ExplainRequest};
use outpost_tests::{
    ScriptedService,
    cluster::{TestCluster, exclusive_host, nodes},
    load::Load,
    relay,
    v1::kinds_server::KindsServer,
    witness::{self, Book},
};

use crate::placement::assert_once;

/// Returns a program whose `kinds` module only starts on `n1`. On other nodes, the factory fails with `error` or hangs.
fn starts_on_n1(book: &Arc<Book>, error: Option<&'static str>) -> impl Fn(&str) -> App + Send + Sync + use<> {
    let book = Arc::clone(book);
    let factory = move || async move {
        match error {
            Some(error) => Err::<KindsServer<ScriptedService>, BoxError>(error.into()),
            None => std::future::pending().await,
        }
    };
    move |node| {
        let kinds = match node {
            "n1" => witness::kinds(node, &book, &ScriptedService::default()),
            _ => Module::new("kinds", factory).public().stateless(),
        };
        App::new("kinds", "1.0.0").add(kinds).add(Module::new("relay", relay).public().stateless())
    }
}

/// Attempts to move `kinds` to `n2` under load, and returns the text of the resulting `move-aborted` event.
async fn attempt_failing_move(cluster: &TestCluster, book: &Book) -> String {
    let load = Load::start(cluster, &cluster.node_names());
    let (home, epoch) = cluster.wait_until("kinds to serve", |view| exclusive_host(view, "kinds")).await;
    assert_eq!(home, "n1");
    cluster.start_move("kinds", "n2").await.unwrap();
    let stays = |view: &admin::Cluster| match exclusive_host(view, "kinds")? {
        (host, now) if host == home && now == epoch => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until("the move to be aborted", stays).await;
    load.more(100).await;
    assert_once(&load.stop().await, book);
    assert_eq!(book.admitted_by("n2"), 0);
    let explained =
        cluster.any_admin().explain(ExplainRequest { module: "kinds".to_owned() }).await.unwrap().into_inner();
    let aborted =
        explained.events.iter().find(|event| event.kind == "move-aborted").expect("the abort should be logged");
    assert_eq!(aborted.node, "n2");
    aborted.text.clone()
}

#[tokio::test]
async fn module_stays_when_it_fails_to_start_at_the_target() {
    let book = Arc::new(Book::default());
    let cluster = nodes(2).start_each(starts_on_n1(&book, Some("the disk is full"))).await;
    let told = attempt_failing_move(&cluster, &book).await;
    assert!(told.contains("kinds, which remains on n1") && told.contains("the disk is full"), "{told}");
}

#[tokio::test]
async fn module_stays_when_its_start_at_the_target_times_out() {
    let book = Arc::new(Book::default());
    let setup = nodes(2).set("cluster.move_timeout", "1s");
    let cluster = setup.start_each(starts_on_n1(&book, None)).await;
    let told = attempt_failing_move(&cluster, &book).await;
    assert!(told.contains("kinds, which remains on n1") && told.contains("cluster.move_timeout"), "{told}");
}
