//! In-process cluster tests that communicate over TCP.

mod faults;

use std::{
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::StreamExt as _;
use outpost_cluster::{Lifecycle, Member};
use outpost_placement::{
    AssignmentChange, HostingKind, Node, Registration,
    scheduler::world::{declared, module},
};
use outpost_proto::{
    cluster::v1::{WatchRequest, placement_server::Placement as _, watch_response::Change},
    id::{Incarnation, ModuleName, RaftId, Timestamp},
    protocol::ProtocolLevel,
};
use tempfile::TempDir;
use tokio::{
    net::TcpListener,
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tower::Service as _;

use super::{leadership::RaftRole, *};

/// Maximum time to wait for a condition to become true.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn timing() -> Timing {
    Timing {
        heartbeat: Duration::from_millis(60),
        election_min: Duration::from_millis(250),
        election_max: Duration::from_millis(500),
        lease: Duration::from_millis(1500),
        propose: Duration::from_secs(10),
        autopilot: Duration::from_millis(200),
        settled: Duration::from_millis(100),
        dead_after: Duration::from_millis(800),
        snapshot_every: 50,
        probe_interval: Duration::from_millis(100),
    }
}

fn name(node: &str) -> NodeId {
    NodeId::parse(node).unwrap()
}

/// A stand-in for gossip that gives every node the same view of the members, except during a partition.
#[derive(Clone, Default)]
struct FakeGossip {
    inner: Arc<Mutex<FakeGossipState>>,
}

#[derive(Default)]
struct FakeGossipState {
    members: Members,
    views: BTreeMap<NodeId, watch::Sender<Arc<Members>>>,
    partition: Vec<NodeId>,
}

impl FakeGossip {
    fn change(&self, change: impl FnOnce(&mut Members)) {
        let mut inner = self.inner.lock().unwrap();
        change(&mut inner.members);
        inner.broadcast();
    }

    fn view(&self, node: &NodeId) -> watch::Receiver<Arc<Members>> {
        let mut inner = self.inner.lock().unwrap();
        let view = inner.views.entry(node.clone()).or_default().subscribe();
        inner.broadcast();
        view
    }

    /// Isolates the given nodes from all other nodes. Pass an empty slice to heal the partition.
    fn partition(&self, nodes: &[&NodeId]) {
        let mut inner = self.inner.lock().unwrap();
        inner.partition = nodes.iter().copied().cloned().collect();
        inner.broadcast();
    }
}

impl FakeGossipState {
    fn broadcast(&self) {
        for (viewer, view) in &self.views {
            let apart = self.partition.contains(viewer);
            let sees = |node: &NodeId| node == viewer || (!apart && !self.partition.contains(node));
            let seen = self.members.iter().filter(|(node, _)| sees(node));
            view.send_replace(Arc::new(seen.map(|(node, member)| (node.clone(), member.clone())).collect()));
        }
    }
}

/// A node that runs only the placement log and its gRPC services.
struct TestNode {
    log: Log,
    node: NodeId,
    gossip: FakeGossip,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

struct TestNodeConfig<'a> {
    node: &'a str,
    raft_id: RaftId,
    generation: u64,
    dir: Option<&'a Path>,
    initial_voters: &'a [&'a str],
    /// Whether the node has seeds.
    seeds: bool,
    max_voters: u32,
    timing: Timing,
}

impl<'a> TestNodeConfig<'a> {
    fn new(node: &'a str, raft_id: RaftId) -> Self {
        Self {
            node,
            raft_id,
            generation: 1,
            dir: None,
            initial_voters: &[],
            seeds: false,
            max_voters: 5,
            timing: timing(),
        }
    }

    async fn start(self, gossip: &FakeGossip) -> TestNode {
        let node = name(self.node);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let seeds = watch::Sender::new(Vec::new());
        let options = LogOptions {
            bootstrap: Bootstrap::Discover,
            clock: ClusterClock::default(),
            identity: NodeIdentity::for_test(self.generation, self.raft_id, self.dir.is_some()),
            node: node.clone(),
            cluster_name: "test".to_owned(),
            data_dir: self.dir.map(Path::to_owned),
            members: gossip.view(&node),
            trust: NodeTls::default(),
            seeds: self.seeds.then(|| seeds.subscribe()),
            initial_voters: self.initial_voters.iter().map(|node| name(node)).collect(),
            max_voters: self.max_voters,
            zone_label: "zone".to_owned(),
            datagrams: None,
            timing: self.timing,
        };
        let log = Log::open(options).await.unwrap();
        let member = Member {
            alive: true,
            lifecycle: Lifecycle::Ready,
            application: "test".to_owned(),
            version: "1".to_owned(),
            raft_id: self.raft_id,
            persistent: self.dir.is_some(),
            cluster: log.cluster().borrow().clone(),
            ..Member::new(self.generation, address)
        };
        gossip.change(|members| drop(members.insert(node.clone(), Arc::new(member))));
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        let (mut consensus, mut placement) = log.services();
        let both = tower::service_fn(move |request: http::Request<tonic::body::Body>| {
            if request.uri().path().contains(".Consensus/") { consensus.call(request) } else { placement.call(request) }
        });
        let server = Server::builder().serve_with_incoming(both, TcpListenerStream::new(listener));
        tasks.spawn(until(stop.clone(), async move { drop(server.await) }));
        let mut cluster = log.cluster();
        let told = gossip.clone();
        let me = node.clone();
        tasks.spawn(until(stop.clone(), async move {
            loop {
                let found = cluster.borrow_and_update().clone();
                told.change(|members| Arc::make_mut(members.get_mut(&me).unwrap()).cluster = found);
                if cluster.changed().await.is_err() {
                    return;
                }
            }
        }));
        TestNode { log, node, gossip: gossip.clone(), stop, tasks }
    }
}

impl TestNode {
    /// Stops the node in a way that looks like a crash to the other nodes.
    async fn kill(mut self) {
        self.stop.cancel();
        self.log.shutdown().await;
        while self.tasks.join_next().await.is_some() {}
        self.gossip.change(|members| {
            if let Some(member) = members.get_mut(&self.node) {
                Arc::make_mut(member).alive = false;
            }
        });
    }

    fn state(&self) -> Arc<State> {
        self.log.state().borrow().clone()
    }

    fn leadership(&self) -> Leadership {
        self.log.leadership().borrow().clone()
    }

    async fn cordon(&self, cordoned: bool) -> u64 {
        let command = Command::Cordon { node: self.node.clone(), cordoned };
        self.propose(command).await
    }

    async fn cordon_other(&self, other: &TestNode) -> u64 {
        self.propose(Command::Cordon { node: other.node.clone(), cordoned: true }).await
    }

    async fn propose(&self, command: Command) -> u64 {
        let proposal = Proposal::new(Timestamp(1), "test".to_owned(), command);
        self.log.propose(proposal).await.unwrap().unwrap()
    }

    async fn register(&self, generation: u64) -> u64 {
        let record = self.record(generation);
        self.propose(Command::Register(Registration {
            node: self.node.clone(),
            record,
            new_interfaces: BTreeMap::new(),
            compared: 0,
            before: Vec::new(),
        }))
        .await
    }

    fn record(&self, generation: u64) -> Node {
        let identity = &self.log.inner.shared.identity;
        Node {
            generation,
            marker: identity.marker.clone(),
            marker_since: 0,
            raft_id: identity.raft_id,
            persistent: identity.persistent,
            start: String::new(),
            epochs_above: outpost_proto::id::Epoch::default(),
            lease_ms: 0,
            labels: BTreeMap::new(),
            application: "test".to_owned(),
            version: "1".to_owned(),
            version_since: 0,
            modules: BTreeMap::from([(module("cart"), declared(HostingKind::Exclusive, false))]).into(),
            cordoned: false,
            draining: false,
            may_discard_state: false,
            left: false,
            left_at: Timestamp(0),
            protocol: ProtocolLevel::CURRENT,
            store: None,
            store_since: outpost_proto::id::Timestamp::MIN,
            build: String::new(),
            overrides: Vec::new(),
            needs_state_check: false,
        }
    }
}

/// Waits until a condition is true. On timeout, panics with the status of each of `nodes`.
async fn wait(what: &str, nodes: &[&TestNode], condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !condition() {
        if Instant::now() > deadline {
            let views: Vec<String> = nodes
                .iter()
                .map(|node| format!("{}: index {}, {}", node.node, node.state().index, node.log.status()))
                .collect();
            panic!("timed out waiting until {what}: {views:#?}");
        }
        sleep(Duration::from_millis(10)).await;
    }
}

fn voters(node: &TestNode) -> Vec<String> {
    node.leadership()
        .voters
        .values()
        .map(NodeId::to_string)
        .collect::<std::collections::BTreeSet<_>>()
        .into_iter()
        .collect()
}

fn leader_of<'a>(nodes: &[&'a TestNode]) -> Option<&'a TestNode> {
    nodes.iter().find(|node| node.leadership().is_me).copied()
}

async fn dirs<const N: usize>() -> [TempDir; N] {
    std::array::from_fn(|_| tempfile::tempdir().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_cluster_works_within_a_second() {
    let gossip = FakeGossip::default();
    let started = Instant::now();
    let node = TestNodeConfig::new("a", 11).start(&gossip).await;
    node.register(1).await;
    assert!(started.elapsed() < Duration::from_secs(1), "startup took {:?}", started.elapsed());
    wait("the cluster is created", &[&node], || !node.state().cluster.is_empty()).await;
    assert!(node.state().nodes.contains_key(&node.node));
    wait("the node is the leader", &[&node], || node.leadership().is_me).await;
    assert_eq!(node.leadership().role, RaftRole::Leader);
    let renewed = node.log.renew(node.state().index).await.unwrap();
    assert_eq!(renewed, LeaseResponse::Granted { must_apply: node.state().index });
    assert!(node.log.status().starts_with("role: leader; leader: a; term:"), "{}", node.log.status());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_initial_voters_form_one_cluster() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<3>().await;
    let initial_voters = &["a", "b", "c"];
    let start = |node, raft_id, dir: usize| {
        let dir = Some(dirs[dir].path());
        TestNodeConfig { dir, initial_voters, seeds: true, ..TestNodeConfig::new(node, raft_id) }.start(&gossip)
    };
    let a = start("a", 11, 0).await;
    let b = start("b", 12, 1).await;
    wait("a reports the missing voter", &[&a, &b], || a.log.status().contains("initial voters: c")).await;
    assert_eq!(a.state().index, 0);
    let c = start("c", 13, 2).await;
    let nodes = [&a, &b, &c];
    wait("a leader is elected", &nodes, || leader_of(&nodes).is_some()).await;
    for node in nodes {
        node.register(1).await;
    }
    wait("all nodes see all registrations", &nodes, || nodes.iter().all(|node| node.state().nodes.len() == 3)).await;
    assert_eq!(a.state().cluster, b.state().cluster);
    assert_eq!(voters(&c), ["a", "b", "c"]);

    // Kill the leader. The other two nodes should keep making progress.
    let leader = leader_of(&nodes).unwrap().node.clone();
    let mut rest = Vec::new();
    for node in [a, b, c] {
        if node.node == leader {
            node.kill().await;
        } else {
            rest.push(node);
        }
    }
    let started = Instant::now();
    rest[0].cordon(true).await;
    rest[1].cordon(true).await;
    assert!(started.elapsed() < Duration::from_secs(8), "recovery took {:?}", started.elapsed());
    let nodes: Vec<&TestNode> = rest.iter().collect();
    wait("the states converge", &nodes, || {
        nodes.iter().all(|node| node.state().nodes.values().filter(|record| record.cordoned).count() == 2)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_sets_of_initial_voters_do_not_mix() {
    let gossip = FakeGossip::default();
    let first = ["a", "b", "c"];
    let second = ["c", "d", "e"];
    let start = |node, raft_id, initial_voters| {
        TestNodeConfig { initial_voters, seeds: true, ..TestNodeConfig::new(node, raft_id) }.start(&gossip)
    };
    let a = start("a", 11, &first).await;
    let b = start("b", 12, &first).await;
    let d = start("d", 14, &second).await;
    let e = start("e", 15, &second).await;
    let c = start("c", 13, &second).await;
    let others = [&c, &d, &e];
    wait("the second set has a leader", &others, || leader_of(&others).is_some()).await;
    wait("the first set discovers the second set's cluster", &[&a, &b], || {
        [&a, &b].iter().all(|node| {
            let cluster = node.log.cluster().borrow().clone();
            cluster == c.state().cluster && !cluster.is_empty()
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watcher_follows_the_state_and_can_propose() {
    let gossip = FakeGossip::default();
    let a = TestNodeConfig::new("a", 11).start(&gossip).await;
    a.register(1).await;
    let w = TestNodeConfig { seeds: true, ..TestNodeConfig::new("w", 21) }.start(&gossip).await;
    wait("the watcher has the state", &[&a, &w], || w.state().nodes.contains_key(&a.node)).await;
    let index = w.register(1).await;
    assert!(w.state().index >= index, "a node should read its own writes");
    assert_eq!(w.leadership().role, RaftRole::Watcher);
    assert_eq!(w.leadership().leader, Some((11, a.node.clone())));
    assert_eq!(w.log.renew(index).await.unwrap(), LeaseResponse::Granted { must_apply: index });
    a.register(2).await;
    a.propose(Command::Cordon { node: w.node.clone(), cordoned: true }).await;
    wait("the states converge", &[&a, &w], || a.state() == w.state()).await;

    let assignment = Command::Assignment {
        module: ModuleName::parse("cart").unwrap(),
        expect: 0,
        change: AssignmentChange::Assign(Incarnation { node: a.node.clone(), generation: 2 }),
        reason: String::new(),
    };
    w.propose(assignment).await;
    assert_eq!(w.state().assignments.len(), 1);

    let late = TestNodeConfig { seeds: true, ..TestNodeConfig::new("late", 22) }.start(&gossip).await;
    wait("a late watcher has the state", &[&a, &late], || a.state() == late.state()).await;
    assert_eq!(late.state().programs().count(), 1, "both nodes should share one copy of the program");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn known_program_is_omitted_from_watch_entries() {
    let a = TestNodeConfig::new("a", 11).start(&FakeGossip::default()).await;
    // Wait for the leader's barrier entry, so that it does not end up between the two registrations.
    wait("the node is the leader", &[&a], || a.leadership().is_me).await;
    let after = a.register(1).await;
    a.register(2).await;
    let service = service::PlacementService { shared: Arc::clone(&a.log.inner.shared) };
    let request = WatchRequest { cluster: a.state().cluster.clone(), after };
    let mut changes = service.watch(tonic::Request::new(request)).await.unwrap().into_inner();
    let Some(Change::Entry(entry)) = changes.next().await.unwrap().unwrap().change else {
        panic!("expected a log entry")
    };
    assert_eq!(entry.same_program_as, "a");
    assert!(!String::from_utf8(entry.proposal).unwrap().contains("cart"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_watcher_reconnects_without_backoff() {
    // Make the watcher's reconnect backoff longer than the test timeout.
    let heartbeat = TEST_TIMEOUT * 6;
    let patient = Timing { heartbeat, election_min: heartbeat * 2, election_max: heartbeat * 3, ..timing() };
    let gossip = FakeGossip::default();
    let [dir] = dirs().await;
    let a = TestNodeConfig { dir: Some(dir.path()), ..TestNodeConfig::new("a", 11) };
    let a = a.start(&gossip).await;
    a.register(1).await;
    let w = TestNodeConfig { seeds: true, timing: patient, ..TestNodeConfig::new("w", 21) }.start(&gossip).await;
    w.register(1).await;
    a.kill().await;
    let a =
        TestNodeConfig { dir: Some(dir.path()), generation: 2, ..TestNodeConfig::new("a", 11) }.start(&gossip).await;
    let index = a.register(2).await;
    wait("the node is the leader again", &[&a, &w], || a.leadership().is_me).await;
    let renewed = w.log.renew(w.state().index).await.unwrap();
    assert!(matches!(renewed, LeaseResponse::Granted { must_apply } if must_apply >= index), "{renewed:?}");
    wait("the watcher catches up", &[&a, &w], || w.state().index >= index).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_seeds_never_creates_a_cluster() {
    let gossip = FakeGossip::default();
    let w = TestNodeConfig { seeds: true, ..TestNodeConfig::new("w", 21) }.start(&gossip).await;
    wait("the node reports that it is waiting", &[&w], || w.log.status().contains("waiting for a cluster to join"))
        .await;
    let refused = timeout(Duration::from_millis(700), async { w.cordon(true).await }).await;
    assert!(refused.is_err(), "the proposal should not complete without a cluster");
    let a = TestNodeConfig::new("a", 11).start(&gossip).await;
    wait("the node joins", &[&w, &a], || !w.state().cluster.is_empty() && w.state().cluster == a.state().cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_keeps_committed_state() {
    let gossip = FakeGossip::default();
    let [dir] = dirs::<1>().await;
    let start = |generation| {
        TestNodeConfig { dir: Some(dir.path()), generation, ..TestNodeConfig::new("a", 11) }.start(&gossip)
    };
    let a = start(1).await;
    a.register(1).await;
    for turn in 0..120 {
        a.cordon(turn % 2 == 0).await;
    }
    let before = a.state();
    a.kill().await;
    let a = start(2).await;
    wait("the node is the leader again", &[&a], || a.leadership().is_me).await;
    let after = a.state();
    assert!(after.index >= before.index);
    assert_eq!((&after.cluster, &after.nodes), (&before.cluster, &before.nodes));
    a.register(2).await;
    assert_eq!(a.state().nodes[&a.node].generation, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn growing_from_one_to_five_voters_loses_no_entries() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<7>().await;
    let a = TestNodeConfig { dir: Some(dirs[0].path()), ..TestNodeConfig::new("a", 11) }.start(&gossip).await;
    a.register(1).await;

    // Propose changes continuously in the background, and record which ones were acknowledged.
    let applied: Arc<Mutex<Vec<u64>>> = Arc::default();
    let mut writes = JoinSet::new();
    let log = a.log.clone();
    let node = a.node.clone();
    let noted = applied.clone();
    writes.spawn(async move {
        for turn in 0.. {
            let command = Command::SetSpec { expect: turn, spec: Default::default(), reason: String::new() };
            let proposal = Proposal::new(Timestamp(1), node.to_string(), command);
            let index = log.propose(proposal).await.unwrap().unwrap();
            noted.lock().unwrap().push(index);
            sleep(Duration::from_millis(2)).await;
        }
    });

    let mut nodes = vec![a];
    for (at, node) in ["b", "c", "d", "e", "f", "g"].into_iter().enumerate() {
        let setup =
            TestNodeConfig { dir: Some(dirs[at + 1].path()), seeds: true, ..TestNodeConfig::new(node, 12 + at as u64) };
        nodes.push(setup.start(&gossip).await);
        if at == 1 {
            let all: Vec<&TestNode> = nodes.iter().collect();
            wait("there are three voters", &all, || voters(all[0]).len() == 3).await;
        }
    }
    let all: Vec<&TestNode> = nodes.iter().collect();
    wait("there are five voters", &all, || voters(all[0]).len() == 5).await;
    let enough = applied.lock().unwrap().len() + 60;
    wait("more entries are committed", &all, || applied.lock().unwrap().len() >= enough).await;
    writes.shutdown().await;
    let (count, last) = {
        let applied = applied.lock().unwrap();
        (applied.len() as u64, *applied.last().unwrap())
    };
    wait("all nodes have all entries", &all, || all.iter().all(|node| node.state().index >= last)).await;
    for node in &all {
        let (version, _) = node.state().spec();
        assert!(version == count || version == count + 1, "{}: {version} of {count}", node.node);
    }
    wait("the states converge", &all, || all.iter().all(|node| node.state() == all[0].state())).await;

    // The leader and its successor are not a majority of five, so the transfer only succeeds once the other voters stop
    // recognizing the old leader.
    let goes = leader_of(&all).unwrap();
    gossip.change(|members| Arc::make_mut(members.get_mut(&goes.node).unwrap()).lifecycle = Lifecycle::Draining);
    wait("the draining leader is replaced", &all, || {
        let voters = voters(goes);
        voters.len() == 5 && !voters.contains(&goes.node.to_string()) && goes.leadership().leader.is_some()
    })
    .await;
    goes.register(2).await;
}

/// Starts and registers one node per directory. The first three nodes are voters and the rest are watchers.
async fn cluster(gossip: &FakeGossip, dirs: &[TempDir]) -> Vec<TestNode> {
    let initial_voters = &["a", "b", "c"];
    let mut nodes = Vec::new();
    for (at, dir) in dirs.iter().enumerate() {
        let node = ["a", "b", "c", "d", "e"][at];
        let setup = TestNodeConfig {
            dir: Some(dir.path()),
            initial_voters,
            seeds: true,
            ..TestNodeConfig::new(node, 11 + at as u64)
        };
        nodes.push(setup.start(gossip).await);
    }
    let all: Vec<&TestNode> = nodes.iter().collect();
    wait("a leader is elected", &all, || leader_of(&all).is_some()).await;
    for node in &nodes {
        node.register(1).await;
    }
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_dead_voter_returns_as_watcher() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<4>().await;
    let mut nodes = cluster(&gossip, &dirs).await;
    let leader = leader_of(&nodes.iter().collect::<Vec<_>>()).unwrap().node.clone();
    let at = (0..3).find(|at| nodes[*at].node != leader).unwrap();
    let gone = nodes.remove(at);
    let node = gone.node.clone();
    let raft_id = gone.log.inner.shared.me();
    gone.kill().await;
    let rest: Vec<&TestNode> = nodes.iter().collect();
    wait("the spare replaces the dead voter", &rest, || {
        rest.iter().all(|running| {
            let voters = voters(running);
            voters.len() == 3 && voters.contains(&"d".to_owned()) && !voters.contains(&node.to_string())
        })
    })
    .await;
    rest[0].cordon(true).await;

    let dir = Some(dirs[at].path());
    let initial_voters = &["a", "b", "c"];
    let setup = TestNodeConfig {
        dir,
        generation: 2,
        initial_voters,
        seeds: true,
        ..TestNodeConfig::new(node.as_str(), raft_id)
    };
    let back = setup.start(&gossip).await;
    wait("the restarted node catches up", &[&back, rest[0]], || back.state() == rest[0].state()).await;
    let index = back.register(2).await;
    assert!(back.state().index >= index);
    assert!(!leader_of(&rest).unwrap().leadership().voters.contains_key(&raft_id));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_voter_returns_under_a_new_raft_id() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<3>().await;
    let mut nodes = cluster(&gossip, &dirs).await;
    let leader = leader_of(&nodes.iter().collect::<Vec<_>>()).unwrap().node.clone();
    let at = (0..3).find(|at| nodes[*at].node != leader).unwrap();
    let gone = nodes.remove(at);
    let node = gone.node.clone();
    let old = gone.log.inner.shared.me();
    gone.kill().await;
    let fresh = tempfile::tempdir().unwrap();
    let dir = Some(fresh.path());
    let initial_voters = &["a", "b", "c"];
    let setup =
        TestNodeConfig { dir, generation: 2, initial_voters, seeds: true, ..TestNodeConfig::new(node.as_str(), 99) };
    let back = setup.start(&gossip).await;
    back.register(2).await;
    assert!(back.state().retired.contains(&old));
    let mut all: Vec<&TestNode> = nodes.iter().collect();
    all.push(&back);
    wait("the new Raft ID replaces the old one", &all, || {
        all.iter().all(|node| {
            let voters = node.leadership().voters;
            voters.len() == 3 && voters.contains_key(&99) && !voters.contains_key(&old)
        })
    })
    .await;
    wait("the new member sees itself as a voter", &all, || back.leadership().role == RaftRole::Voter).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn draining_leader_hands_over_and_is_replaced() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<4>().await;
    let nodes = cluster(&gossip, &dirs).await;
    let all: Vec<&TestNode> = nodes.iter().collect();
    let leader = leader_of(&all).unwrap();
    gossip.change(|members| Arc::make_mut(members.get_mut(&leader.node).unwrap()).lifecycle = Lifecycle::Draining);
    wait("the draining leader is replaced", &all, || {
        let voters = voters(leader);
        voters.len() == 3 && !voters.contains(&leader.node.to_string()) && leader.leadership().leader.is_some()
    })
    .await;
    leader.cordon(true).await;
    wait("it is demoted", &all, || {
        leader.leadership().role == RaftRole::Watcher || leader.leadership().role == RaftRole::Learner
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_of_two_nodes_hands_over_when_it_drains() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<2>().await;
    let a = TestNodeConfig { dir: Some(dirs[0].path()), ..TestNodeConfig::new("a", 11) }.start(&gossip).await;
    let b =
        TestNodeConfig { dir: Some(dirs[1].path()), seeds: true, ..TestNodeConfig::new("b", 12) }.start(&gossip).await;
    let nodes = [&a, &b];
    a.register(1).await;
    b.register(1).await;
    gossip.change(|members| Arc::make_mut(members.get_mut(&a.node).unwrap()).lifecycle = Lifecycle::Draining);
    wait("b is the leader", &nodes, || b.leadership().is_me && voters(&b) == ["b"]).await;
    a.kill().await;
    b.cordon(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_voter_steps_down_when_replaced_by_three_voters() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<3>().await;
    // An in-memory voter should be replaced once three persistent nodes are available.
    let a = TestNodeConfig::new("a", 11).start(&gossip).await;
    a.register(1).await;
    let mut others = Vec::new();
    for ((node, raft_id), dir) in [("b", 12), ("c", 13), ("d", 14)].into_iter().zip(&dirs) {
        others.push(
            TestNodeConfig { dir: Some(dir.path()), seeds: true, ..TestNodeConfig::new(node, raft_id) }
                .start(&gossip)
                .await,
        );
    }
    let all: Vec<&TestNode> = others.iter().chain([&a]).collect();
    let is_new_leader = |node: &TestNode| node.leadership().is_me && voters(node) == ["b", "c", "d"];
    wait("one of the new voters is the leader", &all, || others.iter().any(is_new_leader)).await;
    a.cordon(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_is_fenced_against_a_late_renewal() {
    let gossip = FakeGossip::default();
    let a = TestNodeConfig::new("a", 11).start(&gossip).await;
    let w = TestNodeConfig { seeds: true, ..TestNodeConfig::new("w", 21) }.start(&gossip).await;
    a.register(1).await;
    w.register(1).await;
    let silent = Incarnation { node: w.node.clone(), generation: 1 };
    assert!(matches!(w.log.renew(0).await, Ok(LeaseResponse::Granted { .. })));
    wait("the lease expires", &[&a], || a.log.leases().expired(Instant::now(), &silent)).await;
    let term = a.log.leases().hold(Instant::now(), &silent).unwrap();
    assert_eq!(w.log.renew(0).await, Ok(LeaseResponse::Held));
    let change = AssignmentChange::Assign(Incarnation { node: a.node.clone(), generation: 1 });
    let module = ModuleName::parse("cart").unwrap();
    let command = Command::Assignment { module, expect: 0, change, reason: String::new() };
    let stale = a.log.propose_in_term(term + 1, command.clone()).await;
    assert_eq!(stale, Err(ProposeError::NotLeader));
    let index = a.log.propose_in_term(term, command).await.unwrap().unwrap();
    a.log.leases().release(&silent);
    let Ok(LeaseResponse::Granted { must_apply }) = w.log.renew(0).await else { panic!("expected a lease grant") };
    assert!(must_apply >= index, "the grant should require applying the failover entry");
    assert!(matches!(
        w.log.propose_in_term(term, Command::RemoveNode(a.node.clone())).await,
        Err(ProposeError::NotLeader)
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_voter_catches_up_from_a_snapshot() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<3>().await;
    let a = TestNodeConfig { dir: Some(dirs[0].path()), ..TestNodeConfig::new("a", 11) }.start(&gossip).await;
    a.register(1).await;
    for turn in 0..300 {
        a.cordon(turn % 2 == 0).await;
    }
    wait("old entries are purged", &[&a], || {
        a.log.inner.shared.metrics().purged.is_some_and(|purged| purged.index > 100)
    })
    .await;
    let b =
        TestNodeConfig { dir: Some(dirs[1].path()), seeds: true, ..TestNodeConfig::new("b", 12) }.start(&gossip).await;
    let c =
        TestNodeConfig { dir: Some(dirs[2].path()), seeds: true, ..TestNodeConfig::new("c", 13) }.start(&gossip).await;
    let all = [&a, &b, &c];
    wait("there are three voters", &all, || all.iter().all(|node| node.leadership().voters.len() == 3)).await;
    let learned = b.log.inner.shared.metrics().snapshot;
    assert!(learned.is_some_and(|snapshot| snapshot.index > 100), "{learned:?}");
    b.cordon_other(&a).await;
    wait("the states converge", &all, || all.iter().all(|node| node.state() == a.state())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watcher_fails_over_and_operator_shrinks_voter_set() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<4>().await;
    let mut nodes = cluster(&gossip, &dirs[..3]).await;
    let w = TestNodeConfig { seeds: true, ..TestNodeConfig::new("w", 21) }.start(&gossip).await;
    w.register(1).await;
    let gone = nodes.remove(0);
    gone.kill().await;
    w.cordon(true).await;
    let rest: Vec<&TestNode> = nodes.iter().chain([&w]).collect();
    wait("the states converge", &rest, || rest.iter().all(|node| node.state() == w.state())).await;
    w.log.propose(set_voters(1)).await.unwrap().unwrap();
    wait("there is one voter", &rest, || rest.iter().all(|node| node.leadership().voters.len() == 1)).await;
    w.cordon(false).await;
    wait("the states converge", &rest, || rest.iter().all(|node| node.state() == w.state())).await;
    let refused = w.log.propose(set_voters(2)).await.unwrap();
    assert_eq!(refused, Err(outpost_placement::Rejection::InvalidVoterCount(2)));
}

fn set_voters(count: u32) -> Proposal {
    Proposal::new(Timestamp(1), "test".to_owned(), Command::SetVoters { count })
}
