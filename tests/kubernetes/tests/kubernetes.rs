//! Tests for node discovery through Kubernetes EndpointSlices, and a contract test that checks the fake API server
//! against the behavior of a real one.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::{collections::BTreeSet, net::SocketAddr, path::Path};

use futures_util::StreamExt as _;
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{Namespace, Service},
    discovery::v1::EndpointSlice,
};
use kube::{
    Api, Client, Config, Error, ResourceExt,
    api::{DeleteParams, ListParams, PostParams, WatchEvent, WatchParams},
    config::{KubeConfigOptions, Kubeconfig},
};
use outpost_identity::crypto;
use outpost_kubernetes_tests::{ApiServer, NAMESPACE};
use outpost_proto::admin::v1::{ApplyRequest, Cluster, Document};
use outpost_testkit::{until, within};
use outpost_tests::processes::{Fleet, START, all_served, node, ready_nodes};
use serde_json::{Value, json};
use tokio::{net::UdpSocket, task::JoinSet};

const FLEET: &str = env!("CARGO_BIN_EXE_kubernetes-node");
const SEEDS: &str = r#"cluster.seeds=["kubernetes://nodes:cluster"]"#;
/// Enables the `resolved seeds` line, which is logged at debug level.
const DEBUG_DISCOVERY: &str = "log.filter=info,outpost_cluster::discovery=debug";

/// Returns the endpoint conditions of a starting pod whose Service sets `publishNotReadyAddresses`.
fn starting() -> Value {
    json!({"ready": true, "serving": false, "terminating": false})
}

fn serving() -> Value {
    json!({"ready": true, "serving": true, "terminating": false})
}

/// Returns an EndpointSlice for `service` with a single endpoint.
fn slice(name: &str, service: &str, address: SocketAddr, conditions: Value) -> EndpointSlice {
    let slice = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": service}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [address.ip()], "conditions": conditions}],
        "ports": [{"name": "cluster", "port": address.port(), "protocol": "TCP"}],
    });
    serde_json::from_value(slice).unwrap()
}

/// Creates a slice, replacing any existing slice with the same name.
async fn put(slices: &Api<EndpointSlice>, mut slice: EndpointSlice) -> EndpointSlice {
    let name = slice.name_any();
    match slices.get_opt(&name).await.unwrap() {
        Some(known) => {
            slice.metadata.resource_version = known.metadata.resource_version;
            slices.replace(&name, &PostParams::default(), &slice).await.unwrap()
        }
        None => slices.create(&PostParams::default(), &slice).await.unwrap(),
    }
}

async fn client(kubeconfig: impl AsRef<Path>) -> Client {
    crypto::install_default();
    let kubeconfig = Kubeconfig::read_from(kubeconfig).unwrap();
    let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.unwrap();
    Client::try_from(config).unwrap()
}

// API server contract

#[tokio::test]
async fn fake_api_server_satisfies_contract() {
    let server = ApiServer::start().await;
    contract(client(server.kubeconfig()).await).await;
}

#[tokio::test]
#[ignore = "requires TEST_KUBECONFIG"]
async fn real_api_server_satisfies_contract() {
    // We use a dedicated variable so that a normal test run never writes to the cluster in `KUBECONFIG`.
    let kubeconfig = std::env::var_os("TEST_KUBECONFIG")
        .expect("set TEST_KUBECONFIG to the kubeconfig of a cluster where this test can create a namespace");
    contract(client(kubeconfig).await).await;
}

/// Checks the API server behavior that discovery relies on, using a temporary namespace.
async fn contract(client: Client) {
    let name = format!("outpost-contract-{:x}", rand::random::<u32>());
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let namespace = serde_json::from_value(json!({"metadata": {"name": name}})).unwrap();
    namespaces.create(&PostParams::default(), &namespace).await.unwrap();
    let services: Api<Service> = Api::namespaced(client.clone(), &name);
    let service = json!({
        "metadata": {"name": "nodes"},
        "spec": {"clusterIP": "None", "ports": [{"name": "cluster", "port": 7002}]},
    });
    services.create(&PostParams::default(), &serde_json::from_value(service).unwrap()).await.unwrap();

    // Run the checks in a separate task so that the namespace is deleted even if they panic.
    let mut task = JoinSet::new();
    let slices = Api::namespaced(client, &name);
    task.spawn(async move {
        objects_are_stored_verbatim(&slices).await;
        changes_are_reported_in_order(&slices).await;
    });
    let kept = task.join_next().await.unwrap();
    namespaces.delete(&name, &DeleteParams::default()).await.unwrap();
    kept.unwrap();
}

async fn objects_are_stored_verbatim(slices: &Api<EndpointSlice>) {
    let of_nodes = ListParams::default().labels("kubernetes.io/service-name=nodes");
    let list = slices.list(&of_nodes).await.unwrap();
    assert!(list.items.is_empty(), "{list:?}");
    assert!(
        list.metadata.resource_version.is_some_and(|version| !version.is_empty()),
        "an empty list should have a version"
    );

    let address = "10.1.2.3:7002".parse().unwrap();
    let conditions = [
        json!({"ready": false, "serving": true, "terminating": true}),
        json!({"ready": true, "serving": false, "terminating": false}),
        json!({"ready": true}),
    ];
    for (at, conditions) in conditions.iter().enumerate() {
        put(slices, slice(&format!("kept-{at}"), "nodes", address, conditions.clone())).await;
    }
    put(slices, slice("of-others", "others", address, serving())).await;
    let listed = slices.list(&of_nodes).await.unwrap();
    let names: Vec<String> = listed.items.iter().map(ResourceExt::name_any).collect();
    assert_eq!(names, ["kept-0", "kept-1", "kept-2"], "only matching slices should be listed");
    for (slice, given) in listed.items.iter().zip(&conditions) {
        // Omitted conditions must stay unset instead of defaulting to `false`.
        assert_eq!(&serde_json::to_value(&slice.endpoints[0].conditions).unwrap(), given);
        assert_eq!(
            (slice.address_type.as_str(), &slice.endpoints[0].addresses[..]),
            ("IPv4", &["10.1.2.3".to_owned()][..])
        );
        let port = &slice.ports.as_ref().unwrap()[0];
        assert_eq!((port.name.as_deref(), port.port), (Some("cluster"), Some(7002)));
    }

    let again = slices.create(&PostParams::default(), &slice("kept-0", "nodes", address, serving())).await;
    assert!(matches!(again, Err(Error::Api(status)) if status.is_already_exists()));
    let missing = slices.delete("nobody", &DeleteParams::default()).await;
    assert!(matches!(missing, Err(Error::Api(status)) if status.is_not_found()));
    for name in ["kept-0", "kept-1", "kept-2", "of-others"] {
        slices.delete(name, &DeleteParams::default()).await.unwrap();
    }
}

async fn changes_are_reported_in_order(slices: &Api<EndpointSlice>) {
    let selected = "kubernetes.io/service-name=nodes";
    let begin = slices.list(&ListParams::default().labels(selected)).await.unwrap().metadata.resource_version.unwrap();
    let params = WatchParams::default().labels(selected).timeout(20);
    let mut early = slices.watch(&params, &begin).await.unwrap().boxed();

    let [first, second] = ["10.1.2.3:7002", "10.1.2.4:7003"].map(|address| address.parse().unwrap());
    put(slices, slice("a", "nodes", first, starting())).await;
    put(slices, slice("unseen", "others", first, serving())).await;
    put(slices, slice("a", "nodes", second, serving())).await;
    put(slices, slice("b", "nodes", first, serving())).await;
    // Moving the slice to another Service looks like a deletion to this watch.
    put(slices, slice("b", "others", first, serving())).await;
    slices.delete("a", &DeleteParams::default()).await.unwrap();

    // A watch opened after the changes must see the same events as one that was open throughout.
    let mut late = slices.watch(&params, &begin).await.unwrap().boxed();
    for watch in [&mut early, &mut late] {
        let mut told = Vec::new();
        let mut versions = Vec::new();
        while told.len() < 5 {
            let (kind, slice) = match within("a change", watch.next()).await.unwrap().unwrap() {
                WatchEvent::Added(slice) => ("added", slice),
                WatchEvent::Modified(slice) => ("modified", slice),
                WatchEvent::Deleted(slice) => ("deleted", slice),
                WatchEvent::Bookmark(_) => continue,
                WatchEvent::Error(status) => panic!("{status:?}"),
            };
            told.push(format!("{kind} {} {}", slice.name_any(), slice.endpoints[0].addresses[0]));
            versions.push(slice.resource_version().unwrap());
        }
        let expected =
            ["added a 10.1.2.3", "modified a 10.1.2.4", "added b 10.1.2.3", "deleted b 10.1.2.3", "deleted a 10.1.2.4"];
        assert_eq!(told, expected);
        assert_eq!(versions.iter().collect::<BTreeSet<_>>().len(), 5, "versions should be distinct: {versions:?}");
    }
    for name in ["b", "unseen"] {
        slices.delete(name, &DeleteParams::default()).await.unwrap();
    }
    // A watch that times out ends without an error, so the client can resume from the last version.
    let end = slices.list(&ListParams::default().labels(selected)).await.unwrap().metadata.resource_version.unwrap();
    let brief = slices.watch(&WatchParams::default().labels(selected).timeout(1), &end).await.unwrap();
    let rest: Vec<_> = within("the watch to time out", brief.collect::<Vec<_>>()).await;
    assert!(rest.iter().all(|event| matches!(event, Ok(WatchEvent::Bookmark(_)))), "{rest:?}");
}

#[tokio::test]
async fn fake_api_server_simulates_denials_and_broken_watches() {
    let server = ApiServer::start().await;
    let slices: Api<EndpointSlice> = Api::default_namespaced(client(server.kubeconfig()).await);
    let mut watch = slices.watch(&WatchParams::default(), "1").await.unwrap().boxed();
    server.cut_and_compact();
    let cut = within("the watch to break", watch.next()).await;
    assert!(!matches!(cut, Some(Ok(_))), "{cut:?}");
    let mut watch = slices.watch(&WatchParams::default(), "1").await.unwrap().boxed();
    match within("an event", watch.next()).await.unwrap().unwrap() {
        WatchEvent::Error(status) => assert_eq!((status.code, status.reason.as_str()), (410, "Expired")),
        other => panic!("{other:?}"),
    }
    server.forbid(true);
    let refused = slices.list(&ListParams::default()).await;
    assert!(matches!(refused, Err(Error::Api(status)) if status.is_forbidden()));
}

// Nodes

/// A fake API server and a set of nodes configured to use it.
struct Pods {
    server: ApiServer,
    slices: Api<EndpointSlice>,
    fleet: Fleet,
}

impl Pods {
    async fn of(count: usize) -> Self {
        let server = ApiServer::start().await;
        let slices = Api::default_namespaced(client(server.kubeconfig()).await);
        let mut fleet = Fleet::of(FLEET, count, &[SEEDS]);
        let kubeconfig = format!("KUBECONFIG={}", server.kubeconfig().display());
        for index in 0..count {
            fleet.node_mut(index).wrapper = vec!["env".to_owned(), kubeconfig.clone()];
        }
        Self { server, slices, fleet }
    }

    /// Publishes the address of node `index` as the endpoint of `pod`.
    async fn publish(&self, pod: &str, index: usize, conditions: Value) {
        put(&self.slices, slice(pod, "nodes", self.fleet.node(index).cluster, conditions)).await;
    }
}

/// Binds a UDP socket that stands in for a peer node.
async fn fake_peer() -> (UdpSocket, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

async fn wait_for_gossip(socket: &UdpSocket) {
    within("a gossip packet", socket.recv_from(&mut [0; 2048])).await.unwrap();
}

#[tokio::test]
async fn nodes_discover_each_other_and_a_moved_pod() {
    let mut pods = Pods::of(4).await;
    pods.fleet.node_mut(0).settings.push(DEBUG_DISCOVERY.to_owned());
    // While a new cluster is forming, no pod is ready, because readiness requires a quorum.
    for (index, pod) in ["node-1", "node-2", "node-3"].iter().enumerate() {
        pods.publish(pod, index, starting()).await;
        pods.fleet.start(index);
    }
    for index in 0..3 {
        pods.fleet.settled(index, 3, START).await;
        pods.publish(&pods.fleet.node(index).name.clone(), index, serving()).await;
    }

    // Restart node-2 without seeds at the unused address of the fourth node, so the others have to discover it.
    let elsewhere = pods.fleet.node(3).cluster;
    pods.fleet.kill(1).await;
    let node_2 = pods.fleet.node_mut(1);
    node_2.cluster = elsewhere;
    node_2.settings.push("cluster.seeds=[]".to_owned());
    pods.fleet.start(1);
    pods.publish("node-2", 1, serving()).await;
    for index in 0..3 {
        pods.fleet.settled(index, 3, START).await;
    }
    let line = pods.fleet.logs(0, &elsewhere.to_string(), START).await;
    assert!(line.contains("resolved seeds"), "{line}");
}

#[tokio::test]
async fn serving_endpoints_are_contacted_even_if_not_ready() {
    let mut pods = Pods::of(1).await;
    let [(one, at), (other, nowhere)] = [fake_peer().await, fake_peer().await];
    put(&pods.slices, slice("a", "nodes", at, json!({"ready": false, "serving": true, "terminating": true}))).await;
    put(&pods.slices, slice("b", "nodes", nowhere, starting())).await;
    pods.fleet.start(0);
    for _ in 0..5 {
        wait_for_gossip(&one).await;
    }
    assert!(other.try_recv_from(&mut [0; 2048]).is_err(), "serving endpoints should be preferred");
    // Once no endpoint is serving, the remaining ones are contacted.
    pods.slices.delete("a", &DeleteParams::default()).await.unwrap();
    wait_for_gossip(&other).await;
}

#[tokio::test]
async fn endpoint_watch_resumes_after_disconnect_and_compaction() {
    let mut pods = Pods::of(1).await;
    pods.fleet.node_mut(0).settings.push(DEBUG_DISCOVERY.to_owned());
    let [(one, at), (other, later)] = [fake_peer().await, fake_peer().await];
    put(&pods.slices, slice("a", "nodes", at, serving())).await;
    pods.fleet.start(0);
    wait_for_gossip(&one).await;
    pods.server.cut_and_compact();
    put(&pods.slices, slice("b", "nodes", later, serving())).await;
    wait_for_gossip(&other).await;
    pods.server.cut();
    pods.slices.delete("a", &DeleteParams::default()).await.unwrap();
    let line = pods.fleet.logs(0, &format!("seeds=[{later}]"), START).await;
    assert!(line.contains("resolved seeds"), "{line}");
}

#[tokio::test]
async fn missing_kubernetes_role_is_logged_once_with_remedy() {
    let mut pods = Pods::of(1).await;
    let (one, at) = fake_peer().await;
    put(&pods.slices, slice("a", "nodes", at, serving())).await;
    pods.server.forbid(true);
    pods.fleet.start(0);
    pods.server.refused(3).await;
    let log = pods.fleet.node(0).log();
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("forbid")).collect();
    assert_eq!(lines.len(), 1, "{log}");
    let remedy = format!("a Role in namespace `{NAMESPACE}` that allows `list` and `watch` on `endpointslices`");
    for part in ["kubernetes://nodes:cluster", "cannot list resource", &remedy, "RoleBinding"] {
        assert!(lines[0].contains(part), "expected `{part}` in {}", lines[0]);
    }
    // The node keeps running even though it cannot discover any peers.
    pods.fleet.settled(0, 1, START).await;
    pods.server.forbid(false);
    wait_for_gossip(&one).await;
}

#[tokio::test]
async fn missing_kubernetes_config_is_logged_with_remedy() {
    let mut fleet = Fleet::of(FLEET, 1, &[SEEDS]);
    let nowhere = fleet.dir().join("nowhere");
    fleet.node_mut(0).wrapper = vec!["env".to_owned(), format!("HOME={}", nowhere.display())];
    fleet.start(0);
    let line = fleet.logs(0, "kubernetes://nodes:cluster", START).await;
    assert!(line.contains("`automountServiceAccountToken: true`") && line.contains("KUBECONFIG"), "{line}");
    fleet.settled(0, 1, START).await;
}

/// Simulates force-deleting a pod on an unreachable machine. Kubernetes starts a replacement with the same name, and
/// then the original machine comes back.
#[tokio::test]
async fn newer_pod_of_the_same_name_replaces_the_older() {
    let mut pods = Pods::of(4).await;
    for index in 0..3 {
        pods.publish(&pods.fleet.node(index).name.clone(), index, serving()).await;
        pods.fleet.start(index);
    }
    for index in 0..3 {
        pods.fleet.settled(index, 3, START).await;
    }
    let generation = |view: &Cluster| node(view, "node-2").map_or(0, |node| node.generation);
    let before = generation(&pods.fleet.settled(0, 3, START).await);

    pods.fleet.freeze(1);
    pods.fleet.node_mut(3).settings.push("node.name=node-2".to_owned());
    pods.fleet.start(3);
    pods.publish("node-2", 3, serving()).await;
    let reason = "the new process to replace node-2 and all modules to be served";
    let taken = |view: &Cluster| generation(view) > before && ready_nodes(view).len() == 3 && all_served(view);
    pods.fleet.until(0, reason, START, taken).await;

    pods.fleet.thaw(1);
    assert_eq!(pods.fleet.ended(1, START).await.code(), Some(4), "{}", pods.fleet.node(1).log());
    for index in [0, 2, 3] {
        pods.fleet.until(index, reason, START, taken).await;
    }
    pods.fleet.assert_one_leader_per_term();
}

#[tokio::test]
async fn deployment_scales_to_desired_pool_size() {
    let mut pods = Pods::of(1).await;
    let deployments: Api<Deployment> = Api::default_namespaced(client(pods.server.kubeconfig()).await);
    let deployment = json!({"metadata": {"name": "gpus"}, "spec": {"replicas": 1, "selector": {}, "template": {}}});
    deployments.create(&PostParams::default(), &serde_json::from_value(deployment).unwrap()).await.unwrap();
    pods.fleet.node_mut(0).settings.push("pools.kinds.deployment=gpus".to_owned());
    pods.fleet.start_all().await;
    for hosts in [3, 0] {
        let text = format!("[module.kinds]\nkind = 'pool'\nmin = {hosts}\nidle_timeout = '100ms'");
        let document = Some(Document { text, format: "toml".to_owned(), name: String::new() });
        pods.fleet.admin(0).apply(ApplyRequest { document, ..ApplyRequest::default() }).await.unwrap();
        until("the Deployment to be scaled", async || {
            match deployments.get("gpus").await.unwrap().spec.unwrap().replicas {
                Some(replicas) if replicas == hosts => Ok(()),
                replicas => Err(format!("found {replicas:?} replicas")),
            }
        })
        .await;
    }
}
