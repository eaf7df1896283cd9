//! Tests routing calls to shards by key.

use std::sync::Arc;

use futures_util::{TryStreamExt as _, stream};
use outpost::Shards;
use outpost_proto::admin::v1::ClusterModule;
use outpost_tests::{
    admin::{shares, split, wait_serving},
    cluster::TestCluster,
    counters::{PLAIN, add, app, balanced},
    errors::refused,
    keyed::{
        counter,
        v1::{CounterHandle, Guest, Owner, VisitsHandle, counter_client::CounterClient, visits_client::VisitsClient},
        visits,
    },
    store::{
        Whole, shards, store,
        v1::{AddRequest, StoreHandle},
    },
};
use tonic::{
    Code,
    codec::CompressionEncoding::{Gzip, Zstd},
};

fn guest(id: i64, luggage: usize) -> Guest {
    Guest { owner: Some(Owner { id }), luggage: vec![7; luggage] }
}

async fn two_nodes() -> (TestCluster, ClusterModule) {
    let cluster = balanced(2).start(|| app(visits().sharded(Shards::new(4)))).await;
    let placed = wait_serving(&cluster, "visits", |it| shares(it) == [2, 2]).await;
    (cluster, placed)
}

/// INV-5 for shards.
#[tokio::test]
async fn every_path_finds_the_same_shard() {
    let (cluster, placed) = two_nodes().await;
    for id in [0, -1, 5, 77, i64::MIN] {
        let mut responses = Vec::new();
        for node in ["n1", "n2"] {
            let handle = cluster.handle::<VisitsHandle>(node);
            let mut client = VisitsClient::new(cluster.client(node));
            responses.push(handle.visit(guest(id, 0)).await);
            responses.push(handle.upload(stream::iter([guest(id, 0)])).await);
            responses.push(VisitsClient::new(cluster.node(node).channel()).visit(guest(id, 0)).await);
            responses.push(client.visit(guest(id, 0)).await);
            responses.push(client.visit(guest(id, 200_000)).await);
            responses.push(client.clone().send_compressed(Gzip).visit(guest(id, 1000)).await);
            responses.push(client.send_compressed(Zstd).upload(stream::iter([guest(id, 1000)])).await);
            let followed = handle.follow(Owner { id }).await.unwrap().into_inner().message().await;
            assert_eq!(followed.unwrap().unwrap().value, responses.len() as i64);
        }
        for (count, response) in (1..).zip(responses) {
            let response = response.unwrap().into_inner();
            assert_eq!((response.value, &response.shard), (count, &placed.shard_of(&id).name));
        }
    }
    let upload =
        VisitsClient::new(cluster.client("n2")).upload(stream::iter((100..150).map(|id| guest(id, 9000)))).await;
    assert_eq!(upload.unwrap().get_ref().value, 50, "the first message decides, and none is lost");
}

#[tokio::test]
async fn any_is_local_and_each_visits_all_shards_once() {
    let (cluster, placed) = two_nodes().await;
    let handle: VisitsHandle = cluster.handle("n2");
    for id in 1..=40 {
        handle.visit(guest(id, 0)).await.unwrap();
        let near = handle.ping(Owner::default()).await.unwrap().into_inner().shard;
        assert!(placed.shards_on("n2").any(|shard| shard == near));
    }
    split(&cluster, "visits/1", 3).await.unwrap();
    for node in ["n1", "n2"] {
        let client = VisitsClient::new(cluster.client(node)).send_compressed(Gzip);
        let list = async |id| {
            client.clone().list(Owner { id }).await?.into_inner().map_ok(|it| it.id).try_collect::<Vec<_>>().await
        };
        let mut owners = list(0).await.unwrap();
        owners.sort_unstable();
        assert_eq!(owners, (1..=40).collect::<Vec<_>>());
        refused(list(3).await, Code::DataLoss, "a page is missing");
    }
    wait_serving(&cluster, "visits", |it| shares(it).iter().sum::<usize>() == 6).await;
    cluster.move_module("visits", "n1").await;
    handle.ping(Owner::default()).await.unwrap();
}

#[tokio::test]
async fn bad_key_is_refused_with_its_field() {
    let program =
        |_: &str| app(visits().sharded(Shards::new(2))).add(counter(&Arc::default(), PLAIN).sharded(Shards::new(2)));
    let cluster = balanced(1).set("ingress.max_message_size", "64KiB").start_each(program).await;
    let mut client = VisitsClient::new(cluster.client("n1"));
    let invalid = Code::InvalidArgument;
    refused(cluster.handle::<VisitsHandle>("n1").visit(Guest::default()).await, invalid, "`owner.id` is missing");
    refused(client.visit(Guest::default()).await, invalid, "`owner.id` is missing");
    refused(
        client.upload(stream::empty()).await,
        invalid,
        "`owner.id` is missing because the request contains no message",
    );
    refused(client.send_compressed(Gzip).visit(guest(1, 70_000)).await, Code::ResourceExhausted, "max_message_size");
    for (key, problem) in [(String::new(), "`key` is empty"), ("k".repeat(1025), "`key` exceeds the limit")] {
        refused(cluster.handle::<CounterHandle>("n1").add(add(&key, 1)).await, invalid, problem);
        refused(CounterClient::new(cluster.client("n1")).add(add(&key, 1)).await, invalid, problem);
    }
}

#[tokio::test]
async fn registration_shards_a_service_and_other_keys_are_refused() {
    let program = |node: &str| {
        let plain = store::<Whole>(node);
        app(match node {
            "other-key" => plain.sharded(shards(256).method_key("Put", "value")),
            "no-shards" => plain,
            "no-key" => plain.sharded(Shards::default()),
            "no-field" => plain.sharded(Shards::default().key("key")),
            "no-method" => plain.sharded(shards(256).any_shard("list")),
            "no-stream" => plain.sharded(
                Shards::default()
                    .key("key")
                    .method_key("Append", "id")
                    .any_shard("Fill")
                    .each_shard("Follow")
                    .each_shard("List"),
            ),
            "n1" => plain.sharded(shards(4)),
            _ => plain.sharded(shards(9)),
        })
    };
    let mut cluster = balanced(1).start_each(program).await;
    cluster.add("n2").await;
    wait_serving(&cluster, "store", |it| shares(it) == [2, 2]).await;
    for (before, node) in (0..).zip(["n1", "n2"]) {
        let added = cluster.handle::<StoreHandle>(node).add(AddRequest { key: "ada".into(), by: 1 }).await;
        assert_eq!(added.unwrap().get_ref().value, before);
    }
    for (node, problem) in [
        ("other-key", "/store.v1.Store/Put is sharded by `key` (field 1, string), but this version uses `value`"),
        ("no-shards", "this version does not register it as sharded"),
        ("no-key", "/store.v1.Store/Append has no shard key; add `option (outpost.v1.key)"),
        ("no-field", "available fields: [id, take_ms]"),
        ("no-method", "method `list` not found"),
        ("no-stream", "must take a single request and return a stream"),
    ] {
        let error = cluster.try_add(node).await.unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}
