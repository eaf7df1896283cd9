//! Tests for changes made through the admin API.

use outpost_proto::admin::{
    v1 as admin,
    v1::{
        ApplyRequest, CordonRequest, Document, HistoryRequest, MoveRequest, PinRequest, PlanRequest, RollbackRequest,
        ScaleRequest, UnpinRequest,
    },
};
use outpost_tests::{
    cluster::{exclusive_host, module, nodes},
    load::Load,
};
use tonic::Code;

use crate::placement::{assert_once, witnessed};

#[tokio::test]
async fn invalid_placement_is_rejected_with_locations() {
    let (cluster, _) = witnessed(nodes(2)).await;
    let before = cluster.view_at("n1").await.placement;
    let wrong = "[module.kinds]\nkind = \"exclusive\"\n[module.kind]\nreplicas = 0\n";
    let status = cluster.try_apply(wrong).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(status.message().contains("test.toml:4: module.kind.replicas: "), "{}", status.message());
    let status = cluster.try_apply("[module.kinds]\npin = { node = \"n9\", reason = \"r\" }").await.unwrap_err();
    assert!(
        status.message().contains("test.toml:2: module.kinds.pin") && status.message().contains("n9"),
        "{status:?}"
    );
    let status = cluster.try_apply("[module.kind]\nkind = \"exclusive\"").await.unwrap_err();
    assert!(status.message().contains("test.toml:1: module.kind") && status.message().contains("kinds"), "{status:?}");
    let plan = Document { text: wrong.to_owned(), format: "toml".to_owned(), name: String::new() };
    let status = cluster.any_admin().plan(PlanRequest { document: Some(plan) }).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(cluster.view_at("n1").await.placement, before);
}

#[tokio::test]
async fn placement_change_with_a_stale_index_is_refused() {
    let (cluster, _) = witnessed(nodes(2)).await;
    let apply = async |check_index, kind: &str| {
        let text = format!("[module.kinds]\nkind = \"{kind}\"\n");
        let document = Document { text, format: "toml".into(), name: "test.toml".into() };
        let request = ApplyRequest { document: Some(document), check_index, ..ApplyRequest::default() };
        cluster.any_admin().apply(request).await.map(|changed| changed.into_inner())
    };
    let first = apply(Some(0), "replicated").await.unwrap();
    assert_eq!((first.placement, first.changed), (1, true));
    assert_eq!(apply(Some(0), "exclusive").await.unwrap_err().code(), Code::Aborted);
    let again = apply(Some(1), "replicated").await.unwrap();
    assert_eq!((again.placement, again.changed), (1, false), "applying the same placement should be a no-op");
    apply(Some(1), "exclusive").await.unwrap();

    let index = cluster.wait_until("kinds to serve", |view| {
        exclusive_host(view, "kinds")?;
        Ok(module(view, "kinds")?.index)
    });
    let check_index = Some(index.await - 1);
    let request = MoveRequest { module: "kinds".into(), node: "n2".into(), check_index, ..MoveRequest::default() };
    assert_eq!(cluster.any_admin().r#move(request).await.unwrap_err().code(), Code::Aborted);
}

#[tokio::test]
async fn module_is_scaled_out_and_in_and_rolled_back() {
    let (cluster, book) = witnessed(nodes(3)).await;
    let load = Load::start(&cluster, &cluster.node_names());
    let scale = async |replicas| {
        let request =
            ScaleRequest { module: "kinds".into(), replicas, author: "tester".into(), ..ScaleRequest::default() };
        cluster.any_admin().scale(request).await.unwrap().into_inner().placement
    };
    assert_eq!(scale(2).await, 1);
    cluster.hosts_of("kinds", 2).await;
    assert_eq!(scale(0).await, 2);
    assert_eq!(cluster.hosts_of("kinds", 3).await, cluster.node_names());
    assert_eq!(scale(1).await, 3);
    cluster.hosts_of("kinds", 1).await;
    let back = RollbackRequest { version: 2, ..RollbackRequest::default() };
    assert_eq!(cluster.any_admin().rollback(back).await.unwrap().into_inner().placement, 4);
    cluster.hosts_of("kinds", 3).await;
    let exclusive = RollbackRequest { version: 0, ..RollbackRequest::default() };
    cluster.any_admin().rollback(exclusive).await.unwrap();
    cluster.host_of("kinds").await;
    load.more(100).await;
    assert_once(&load.stop().await, &book);
    let history = cluster.any_admin().history(HistoryRequest {}).await.unwrap().into_inner().versions;
    let told: Vec<_> = history.iter().map(|version| (version.version, version.reason.as_str())).collect();
    let scaled = [(3, "scale kinds to 1"), (2, "scale kinds to every"), (1, "scale kinds to 2")];
    assert_eq!(told[2..], scaled, "history should be sorted newest first");
    assert_eq!((history[2].author.as_str(), told[1].1), ("tester", "roll back to version 2"));
    let unknown = RollbackRequest { version: 99, ..RollbackRequest::default() };
    assert_eq!(cluster.any_admin().rollback(unknown).await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test]
async fn pin_holds_a_module_until_expiry_or_unpin() {
    let (cluster, _) = witnessed(nodes(3)).await;
    let pin = PinRequest { module: "kinds".into(), node: "n2".into(), ..PinRequest::default() };
    let without_reason = cluster.any_admin().pin(pin.clone()).await.unwrap_err();
    assert_eq!(without_reason.code(), Code::InvalidArgument);
    cluster.any_admin().pin(PinRequest { reason: "a test".into(), ttl_seconds: 2, ..pin.clone() }).await.unwrap();
    let on = |node: &'static str| {
        move |view: &admin::Cluster| match exclusive_host(view, "kinds")? {
            (host, _) if host == node => Ok(()),
            other => Err(format!("{other:?}")),
        }
    };
    cluster.wait_until("the pin to take effect", on("n2")).await;
    let moved = outpost_testkit::until("the pin to expire", async || match cluster.start_move("kinds", "n3").await {
        Err(status) if status.message().contains("unpin") => Err(status.message().to_owned()),
        moved => Ok(moved),
    });
    moved.await.unwrap();
    cluster.wait_until("the move", on("n3")).await;
    cluster.any_admin().pin(PinRequest { reason: "a test".into(), ..pin }).await.unwrap();
    cluster.wait_until("the pin to take effect", on("n2")).await;
    let status = cluster.start_move("kinds", "n1").await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
    cluster.any_admin().unpin(UnpinRequest { module: "kinds".into(), ..UnpinRequest::default() }).await.unwrap();
    cluster.move_module("kinds", "n1").await;
}

#[tokio::test]
async fn cordoned_node_receives_no_new_modules() {
    let (cluster, _) = witnessed(nodes(3)).await;
    let cordon = async |cordoned| {
        let request = CordonRequest { node: "n3".into(), cordoned, author: String::new() };
        cluster.any_admin().cordon(request).await.unwrap().into_inner().changed
    };
    assert!(cordon(true).await);
    assert!(!cordon(true).await, "cordoning twice should be a no-op");
    let status = cluster.start_move("kinds", "n3").await.unwrap_err();
    assert!(status.message().contains("cordoned"), "{status:?}");
    cluster.try_apply("[module.kinds]\nkind = \"replicated\"\nreplicas = \"every\"").await.unwrap();
    assert_eq!(cluster.hosts_of("kinds", 2).await, ["n1", "n2"]);
    cordon(false).await;
    assert_eq!(cluster.hosts_of("kinds", 3).await, cluster.node_names());
}
