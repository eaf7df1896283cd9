//! Tests that a poison call, which crashes the process that runs it, takes down at most two hosts.

use std::sync::Arc;

use outpost_testkit::{TestCluster, admin::Cluster, view::module, within};
use outpost_tests::{
    cluster::nodes,
    deliveries::{
        self, Ledger,
        v1::{Deed, DeliveriesHandle, Work},
    },
    verdict,
};
use tonic::Code;

/// Starts one node that acts as leader and caller, and three hosts that use the given placement rules.
async fn start(rules: &str, hosts: usize) -> (TestCluster, Arc<Ledger>) {
    let ledger = Arc::new(Ledger::default());
    let shared = Arc::clone(&ledger);
    let setup = nodes(4).set("cluster.lease_duration", "2s");
    let setup = setup.set("node.labels.role", "host").set_on("n1", "node.labels.role", "caller");
    let cluster = setup.start_each(move |node| deliveries::stateless_app(node, &shared)).await;
    cluster.apply(&format!("[module.deliveries]\nrequire = {{ role = 'host' }}\n{rules}")).await;
    cluster.hosts_of("deliveries", hosts).await;
    (cluster, ledger)
}

/// Simulates a poison call by killing each node on which the call starts running.
async fn call_ends_two_hosts(rules: &str, hosts: usize) {
    let (mut cluster, ledger) = start(rules, hosts).await;
    let handle: DeliveriesHandle = cluster.handle("n1");
    let call = handle.idempotent(Work { text: "poison".into(), deed: Deed::Hold.into(), ..Work::default() });
    let kills = async {
        for run in 0..2 {
            ledger.started("poison", run + 1).await;
            cluster.kill(&ledger.runs("poison")[run]);
        }
        ledger.started("poison", 3).await;
    };
    let status = tokio::select! {
        response = within("the call to fail", call) => response.unwrap_err(),
        () = kills => panic!("the call reached a third host"),
    };
    assert_eq!(verdict(&status), (Code::Internal, "poison-call", "unknown"), "{status}");
    let method = "/delivery.v1.Deliveries/Idempotent";
    assert!(status.message().contains(method), "{status}");
    let names_it = |view: &Cluster| {
        let troubles = &module(view, "deliveries")?.runtime_problems;
        troubles.iter().any(|it| it.contains(method)).then_some(()).ok_or_else(|| format!("{troubles:?}"))
    };
    cluster.wait_until("the method in the status", names_it).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn poison_call_stops_after_two_pool_hosts() {
    call_ends_two_hosts("kind = 'pool'\nmin = 3", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn poison_call_stops_after_two_replicas() {
    call_ends_two_hosts("kind = 'replicated'\nreplicas = 3", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn poison_call_stops_after_two_owners() {
    call_ends_two_hosts("", 1).await;
}
