//! Partitions between nodes that all reach the database.

use outpost_proto::admin::v1::Cluster;
use outpost_testkit::until;
use outpost_tests::{
    clients::{Load, Service, failures, owners},
    network::{HUB, Network},
    postgres::Postgres,
    processes::{START, owner},
    scrape::probe,
};
use tokio::time::sleep;

use crate::deployments::SECOND;

#[tokio::test]
#[ignore = "slow"]
async fn isolated_node_stays_ready_and_only_gives_up_its_exclusive_modules() {
    let network = Network::of(3);
    let database = Postgres::with("fsync = off\nlisten_addresses = '*'").await;
    database.write("pg_hba.conf", b"host all all all trust\n");
    database.sql("SELECT pg_reload_conf()").await;
    let store = format!("store.url=postgres://shop@{HUB}:{}/shop?sslmode=disable", database.port);
    let settings = [&store, "cluster.lease_duration=2s", "cluster.max_rebalance_moves=0", "health.listen=0.0.0.0:7003"];
    let mut fleet = network.fleet(env!("CARGO_BIN_EXE_node"), &settings);
    fleet.start_all().await;

    for is_leader in [false, true] {
        let leader = fleet.index(&fleet.settled(0, 3, START).await.leader);
        let isolated = if is_leader { leader } else { (leader + 1) % 3 };
        let other = (isolated + 1) % 3;
        let node = fleet.node(isolated);
        let health = (node.ingress.ip(), 7003).into();
        fleet.move_module(other, "kinds", isolated).await;
        until("the node to be ready", async || match probe(health, "/readyz").await {
            Ok((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
        let mut stateless = Load::default();
        stateless.add("isolated", node.channel(), Service::Everywhere, SECOND);
        let mut exclusive = Load::default();
        exclusive.add("isolated", node.channel(), Service::Kinds, SECOND);
        exclusive.add("other", fleet.node(other).channel(), Service::Kinds, SECOND);
        exclusive.more(10).await;

        network.cut_off(isolated);
        let has_failed_over = |view: &Cluster| owner(view, "kinds").is_some_and(|owner| owner != node.name);
        fleet.until(other, "the failover", START, has_failed_over).await;
        let problem = format!("on {}, the node has no lease because it cannot reach the leader", node.name);
        let is_reported = |view: &Cluster| view.problems.iter().any(|line| line.starts_with(&problem));
        fleet.until(other, "the isolation to be reported", START, is_reported).await;
        // Give the node two leases in which to misbehave.
        sleep(4 * SECOND).await;
        stateless.more(20).await;
        assert_eq!(probe(health, "/readyz").await.unwrap().0, 200);

        network.heal();
        for index in 0..3 {
            fleet.settled(index, 3, START).await;
        }
        exclusive.more(10).await;
        assert_eq!(failures(&stateless.finish().await), [""; 0]);
        let owners = owners(&exclusive.finish().await);
        assert!(owners.len() == 2 && owners[0] == node.pid(), "expected two consecutive owners: {owners:?}");
    }
}
