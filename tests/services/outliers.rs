//! Tests outlier detection. A host that passes health checks but fails calls quickly must not attract most of the
//! traffic.

use std::{
    net::Ipv4Addr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use outpost_testkit::{TestCluster, view::module};
use outpost_tests::{
    ScriptedService, app,
    cluster::nodes,
    nameserver::{self, NameServer},
    outside::ExternalServer,
    ports,
    stranger::{GRPC, H2Client, envelope},
    v1::{Ask, Deed, KindsHandle},
};
use tokio::time::timeout;
use tonic::transport::Server;

use crate::external::explains;

/// Makes at least 100 calls, four at a time, and asserts that `host` is ejected.
///
/// The first five calls to the failing host are expected to fail, along with any that are in flight at that point.
async fn assert_avoided(cluster: &TestCluster, from: &str, host: &str) {
    let kinds: KindsHandle = cluster.handle(from);
    let mut failed = 0;
    // A pool gives few calls to a host that is slow to grant its first permits.
    for _ in 0..10 {
        let calls = stream::iter(0..100).map(|_| kinds.unary(Ask::default())).buffer_unordered(4);
        failed += calls.filter(|response| std::future::ready(response.is_err())).count().await;
        if failed >= 5 {
            break;
        }
    }
    // On a slow machine, the first ejection can expire before all calls are done.
    assert!((5..=16).contains(&failed), "{failed} calls from {from} failed");
    let shows = |view: &_| {
        let troubles = format!("{:?}", module(view, "kinds")?);
        if troubles.contains(&format!("ejected {host}")) { Ok(()) } else { Err(troubles) }
    };
    cluster.wait_until("the status to show the ejection", shows).await;
}

#[tokio::test]
async fn an_external_server_is_ejected() {
    let names = NameServer::on_free_port().await;
    let port = ports::reserve().port();
    let start =
        |last| ExternalServer::at((Ipv4Addr::new(127, 0, 0, last), port).into(), Server::builder(), &Arc::default());
    let servers = [1, 2, 3].map(start);
    servers[1].kinds.is_sick.store(true, Ordering::SeqCst);
    names.publish(servers.iter().map(|server| server.address.ip()));
    let address = format!("dns+http://{}/{}.:{port}", names.address, nameserver::NAME);
    let cluster = nodes(1).set("external.kinds.address", &address).start(|| app(ScriptedService::default())).await;
    cluster.move_module("kinds", "external").await;
    explains(&cluster, "kinds", "3 of 3 servers reachable").await;
    assert_avoided(&cluster, "n1", &format!("server {}", servers[1].address)).await;
}

#[tokio::test]
async fn a_replica_and_a_host_of_a_pool_are_ejected() {
    for kind in ["kind = 'replicated'\nreplicas = 2", "kind = 'pool'\nmin = 2"] {
        let program = |node: &str| {
            let kinds = ScriptedService::default();
            kinds.is_sick.store(node == "n2", Ordering::SeqCst);
            app(kinds)
        };
        let setup = nodes(3).set("node.labels.works", "\"yes\"").set_on("n1", "node.labels.works", "\"no\"");
        let cluster = setup.start_each(program).await;
        cluster.apply(&format!("[module.kinds]\n{kind}\nrequire = {{ works = 'yes' }}")).await;
        let on_both = |view: &_| {
            let hosts = outpost_testkit::view::serving_hosts(view, "kinds", 2)?;
            if hosts == ["n2", "n3"] { Ok(()) } else { Err(hosts.join(", ")) }
        };
        cluster.wait_until_at("n1", "both hosts", on_both).await;
        assert_avoided(&cluster, "n1", "node `n2`").await;
    }
}

#[tokio::test]
async fn malformed_requests_do_not_eject_hosts() {
    let cluster = nodes(2).start(|| app(ScriptedService::default())).await;
    cluster.apply("[module.kinds]\nkind = 'pool'\nmin = 2").await;
    cluster.hosts_of("kinds", 2).await;
    let stranger = H2Client::connect(cluster.node("n1").ingress_address()).await;
    for _ in 0..20 {
        assert_eq!(stranger.call("POST /kinds.v1.Kinds/Unary", &[GRPC], envelope(0, &[0xff])).await.verdict(), "13");
    }
    // Each host runs one call at a time, so the second stream only starts if neither host was ejected.
    let kinds: KindsHandle = cluster.handle("n1");
    let endless = || kinds.server_stream(Ask { deed: Deed::Hang.into(), ..Ask::default() });
    let _first = endless().await.unwrap();
    timeout(Duration::from_secs(4), endless())
        .await
        .expect("no host should be ejected (ejections last at least 5s)")
        .unwrap();
}
