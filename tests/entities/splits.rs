//! Tests that a split loses no state, whether it completes or is aborted, and that a later loss is reported.

use std::sync::atomic::Ordering::SeqCst;

use futures_util::future::join_all;
use outpost::{Shards, StateClass};
use outpost_proto::admin::v1::TopRequest;
use outpost_tests::{
    admin::{split, wait_serving},
    cluster::nodes,
    counters::{PLAIN, add, start, value},
    errors::refused,
};
use tonic::Code;

use crate::shards::{Load, top};

#[tokio::test(flavor = "multi_thread")]
async fn whole_module_and_its_shard_split_under_load() {
    let (cluster, counters, _) = start(nodes(2), PLAIN, |it| it.sharded(Shards::new(1))).await;
    counters.add(add("ada", 5)).await.unwrap();
    let load = Load::on(&cluster, &["n1", "n2"], 50);
    for (parent, into, first) in
        [("counter", 5, "counter/0"), ("counter/2", 0, "counter/2.0"), ("counter/2.1", 3, "counter/2.1.0")]
    {
        load.more(300).await;
        assert_eq!(split(&cluster, parent, into).await.unwrap()[0], first);
        wait_serving(&cluster, first, |_| true).await;
        cluster.move_module(first, "n2").await;
    }
    assert_eq!(load.check(&counters).await, 0);
    assert_eq!(value(&counters, "ada").await, 5);
    refused(split(&cluster, "counter", 2).await, Code::FailedPrecondition, "already split");
    refused(split(&cluster, "counter/2", 2).await, Code::NotFound, "counter/0-1,2.0,2.1.0-2.1.2,3-4");
    let of_shard = cluster.any_admin().top(TopRequest { module: "counter/0".to_owned(), window_ms: 0 }).await;
    assert!(of_shard.unwrap_err().message().contains("shard"));
    refused(split(&cluster, "counter/0", 1020).await, Code::FailedPrecondition, "at most 1017");
}

#[tokio::test]
async fn split_is_aborted_if_new_shard_fails_to_start() {
    let (cluster, counters, rig) = start(nodes(1), PLAIN, |it| it.sharded(Shards::new(1))).await;
    join_all((0..20).map(|key| counters.add(add(&key.to_string(), 3)))).await;
    rig.refuses_to_start.store(true, SeqCst);
    refused(split(&cluster, "counter", 4).await, Code::FailedPrecondition, "no licence");
    counters.add(add("7", 1)).await.unwrap();
    rig.refuses_to_start.store(false, SeqCst);
    split(&cluster, "counter", 4).await.unwrap();
    assert_eq!(value(&counters, "7").await, 4);
    assert_eq!(
        top(&cluster).await.shards.iter().map(|shard| shard.entities).sum::<u64>(),
        20,
        "no key should be duplicated"
    );
}

/// INV-11 for shards.
#[tokio::test]
async fn stop_or_crash_right_after_a_split_reports_the_loss_in_every_new_shard() {
    for is_crash in [false, true] {
        let (mut cluster, counters, _) =
            start(nodes(1), PLAIN, |it| it.sharded(Shards::new(1)).state(StateClass::Ephemeral)).await;
        counters.add(add("ada", 3)).await.unwrap();
        split(&cluster, "counter", 2).await.unwrap();
        if is_crash {
            cluster.kill("n1");
        } else {
            cluster.stop("n1").await;
        }
        cluster.restart("n1").await;
        let lost = wait_serving(&cluster, "counter", |it| it.state_loss.is_some()).await.state_loss.unwrap().text;
        assert!(lost.starts_with("in 2 shards") && lost.contains("in-memory state on n1 was lost"), "{lost}");
        assert_eq!(value(&cluster.handle("n1"), "ada").await, 0);
    }
}
