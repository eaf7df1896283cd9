//! A factory that hangs on one node takes no shard down for long.

use outpost::{BoxError, Entities};
use outpost_tests::keyed::v1::counter_server::CounterServer;

use super::*;
use crate::rollouts::Unserved;

/// Starts `n1`, `n2` and `n3`. The factory of `counter` hangs on `n3`.
async fn start(setup: Setup) -> TestCluster {
    let program = |node: &str| {
        let module = if node == "n3" {
            Module::new("counter", |_: Entities<i64>| async {
                std::future::pending::<()>().await;
                Ok::<_, BoxError>(CounterServer::new(Unserved))
            })
        } else {
            counter(&Arc::default(), IN_MEMORY)
        };
        app(module.sharded(Shards::new(6)))
    };
    setup.start_each(program).await
}

#[tokio::test]
async fn shards_of_a_crashed_node_leave_the_node_where_their_start_hangs() {
    let mut cluster = start(nodes(3).set("cluster.lease", "2s")).await;
    cluster.move_module("counter", "n2").await;
    cluster.kill("n2");
    at_rest(&cluster, "counter", |it| it.shards_on("n1").count() == 6).await;
}

#[tokio::test]
async fn stopping_node_hands_its_shards_to_the_node_that_starts_them() {
    let mut cluster = start(nodes(3)).await;
    cluster.move_module("counter", "n2").await;
    let counters: CounterHandle = cluster.handle("n1");
    for key in 0..20 {
        counters.add(add(&key.to_string(), 1)).await.unwrap();
    }
    cluster.stop("n2").await;
    let counter = at_rest(&cluster, "counter", |it| it.shards_on("n1").count() == 6).await;
    assert_eq!(counter.lost, None);
    for key in 0..20 {
        assert_eq!(value(&counters, &key.to_string()).await, 1);
    }
}
