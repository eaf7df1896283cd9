//! Tests that a split loses no state, whether it completes, is aborted or is interrupted by a crash.

use outpost::{Shards, StateClass};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn whole_module_and_its_shard_split_under_load() {
    let setup = nodes(2).voters(1);
    let (cluster, counters, _) = start(setup, PLAIN, |it| it.sharded(Shards::new(1))).await;
    let once = async || {
        let mut request = tonic::Request::new(add("ada", 5));
        request.metadata_mut().insert("outpost-call-id", "first".parse().unwrap());
        counters.add_once(request).await.unwrap().into_inner().value
    };
    once().await;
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
    assert_eq!((once().await, value(&counters, "ada").await), (0, 5), "cached responses should follow their keys");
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
async fn shard_without_a_checkpoint_restores_its_part_of_its_parents() {
    let dir = tempfile::tempdir().unwrap();
    let setup = nodes(1).set("checkpoints.url", &format!("file://{}", dir.path().display()));
    let (mut cluster, counters, _) = start(setup, PLAIN, |it| {
        it.sharded(Shards::new(1)).state(StateClass::Checkpointed { every: Duration::from_secs(60) })
    })
    .await;
    join_all((0..20).map(|key| counters.add(add(&key.to_string(), 3)))).await;
    cluster.stop("n1").await;
    cluster.restart("n1").await;
    wait_serving(&cluster, "counter", |_| true).await;
    let root = dir.path().join(cluster.view_at("n1").await.id);
    // Putting a file where the shard's directory belongs prevents the shard from writing checkpoints.
    std::fs::write(root.join("counter.1"), "").unwrap();
    split(&cluster, "counter", 2).await.unwrap();
    cluster.kill("n1");
    std::fs::remove_file(root.join("counter.1")).unwrap();
    cluster.restart("n1").await;
    let lost = wait_serving(&cluster, "counter", |it| it.state_loss.is_some()).await.state_loss.unwrap().text;
    assert!(lost.starts_with("in 2 shards") && lost.contains("from a checkpoint"), "{lost}");
    for key in 0..20 {
        assert_eq!(value(&cluster.handle("n1"), &key.to_string()).await, 3);
    }
    assert_eq!(top(&cluster).await.shards.iter().map(|shard| shard.entities).sum::<u64>(), 20);
}

#[tokio::test]
async fn stop_right_after_a_split_checkpoints_the_new_shards() {
    let (mut cluster, counters, _) = start(nodes(1), PLAIN, |it| {
        it.sharded(Shards::new(1)).state(StateClass::Checkpointed { every: Duration::from_secs(60) })
    })
    .await;
    join_all((0..20).map(|key| counters.add(add(&key.to_string(), 3)))).await;
    split(&cluster, "counter", 4).await.unwrap();
    cluster.stop("n1").await;
    cluster.restart("n1").await;
    for key in 0..20 {
        assert_eq!(value(&cluster.handle("n1"), &key.to_string()).await, 3);
    }
}
