//! Gossip tests that use real sockets and a short gossip interval.

use std::time::Duration;

use outpost_credentials::gossip::GossipKey;
use outpost_proto::id::Epoch;
use tokio::{
    net::UdpSocket,
    time::{Instant, timeout},
};

use super::*;
use crate::InstanceStage;

const ROUND: Duration = Duration::from_millis(50);
/// Failure detector threshold. This amounts to two seconds of silence, which is longer than stalls on a busy machine.
const PHI: f64 = 40.0;
const TIMEOUT: Duration = Duration::from_secs(20);

fn node(text: &str) -> NodeId {
    NodeId::parse(text).unwrap()
}

/// Returns a loopback address with an unused port.
///
/// On Linux, each test process uses its own loopback IP. Otherwise, another test could bind the port first and the two
/// clusters would merge.
async fn free_address() -> SocketAddr {
    let [_, a, b, c] = std::process::id().to_be_bytes();
    let own = if cfg!(target_os = "linux") { [127, a, b, c] } else { [127, 0, 0, 1] };
    UdpSocket::bind(SocketAddr::from((own, 0))).await.unwrap().local_addr().unwrap()
}

fn options(name: &str, address: SocketAddr, generation: u64, peers: &[SocketAddr]) -> GossipOptions {
    GossipOptions {
        node: node(name),
        cluster: "test".to_owned(),
        listen: address,
        peers: watch::channel(peers.to_vec()).1,
        gossip_keys: None,
        switch: None,
        interval: ROUND,
        phi: PHI,
        own: Member { application: "shop".to_owned(), cluster: String::new(), ..Member::new(generation, address) },
    }
}

/// Starts `count` nodes named `n-0`, `n-1`, and so on, using the first node as the seed.
async fn nodes(count: usize) -> Vec<(Membership, SocketAddr)> {
    let mut addresses = Vec::new();
    for _ in 0..count {
        addresses.push(free_address().await);
    }
    let mut started = Vec::new();
    for (i, address) in addresses.iter().enumerate() {
        let options = options(&format!("n-{i}"), *address, 1, &addresses[..1]);
        started.push((Membership::start(options).await.unwrap(), *address));
    }
    started
}

/// Waits until a node's view satisfies the predicate. Panics with the last view on timeout.
async fn wait(process: &Membership, what: &str, predicate: impl FnMut(&Arc<Members>) -> bool) {
    let mut members = process.members();
    let seen = timeout(TIMEOUT, members.wait_for(predicate)).await.map(drop);
    assert!(
        seen.is_ok(),
        "{process:?}: timed out after {TIMEOUT:?} waiting for {what}; last view: {:#?}",
        process.members().borrow()
    );
}

fn alive(members: &Members) -> Vec<&str> {
    members.iter().filter(|(_, member)| member.alive).map(|(name, _)| name.as_str()).collect()
}

async fn wait_alive(process: &Membership, names: &[&str]) {
    wait(process, &format!("live nodes {names:?}"), |members| alive(members) == names).await;
}

#[tokio::test]
async fn node_sees_itself_immediately() {
    let nodes = nodes(1).await;
    let members = nodes[0].0.members().borrow().clone();
    assert_eq!(alive(&members), ["n-0"]);
    let own = &members[&node("n-0")];
    assert_eq!((own.application.as_str(), own.generation), ("shop", 1));
}

#[tokio::test]
async fn concurrently_started_nodes_see_each_other() {
    let nodes = nodes(5).await;
    for (membership, _) in &nodes {
        wait_alive(membership, &["n-0", "n-1", "n-2", "n-3", "n-4"]).await;
    }
    let first = nodes[0].0.members().borrow().clone();
    for (membership, _) in &nodes {
        assert_eq!(*membership.members().borrow(), first);
    }
}

#[tokio::test]
async fn published_values_reach_all_nodes() {
    let nodes = nodes(3).await;
    let publisher = &nodes[2].0;
    let hosted = InstanceReport { epoch: Epoch(7), state: InstanceStage::Serving, error: None, bytes: 0, inside: None };
    let many: BTreeMap<_, _> =
        (0..300).map(|i| (ModuleName::parse(&format!("module-{i}")).unwrap(), hosted.clone())).collect();
    let few: BTreeMap<_, _> = many.iter().take(1).map(|(name, hosted)| (name.clone(), hosted.clone())).collect();
    publisher.update(|own| own.cluster = "c-9".to_owned()).unwrap();
    publisher.update(|own| own.ingress = "127.0.0.1:7000".to_owned()).unwrap();
    publisher.update(|own| own.ingress_tls = true).unwrap();
    publisher.update(|own| own.admin = "127.0.0.1:7001".to_owned()).unwrap();
    publisher.set_lifecycle(Lifecycle::Ready);
    publisher.set_load(NodeLoad { calls_in_flight: 4, connections: 2 });
    for hosting in [many, few] {
        publisher.set_hosting(hosting.clone()).unwrap();
        for (membership, _) in &nodes {
            wait(membership, "the state published by n-2", |members| {
                members.get(&node("n-2")).is_some_and(|member| {
                    member.hosting == hosting
                        && member.cluster == "c-9"
                        && (member.ingress.as_str(), member.ingress_tls) == ("127.0.0.1:7000", true)
                        && member.admin == "127.0.0.1:7001"
                        && member.lifecycle == Lifecycle::Ready
                        && member.load == NodeLoad { calls_in_flight: 4, connections: 2 }
                })
            })
            .await;
        }
    }
}

#[tokio::test]
async fn oversized_value_is_rejected_and_gossip_continues() {
    let nodes = nodes(2).await;
    assert!(nodes[0].0.update(|own| own.cluster = "x".repeat(5000)).is_err());
    nodes[0].0.update(|own| own.admin = "127.0.0.1:7001".to_owned()).unwrap();
    wait(&nodes[1].0, "the admin address", |members| {
        members.get(&node("n-0")).is_some_and(|member| member.admin == "127.0.0.1:7001")
    })
    .await;
}

#[tokio::test]
async fn constant_load_changes_rarely_wake_subscribers() {
    let nodes = nodes(2).await;
    wait_alive(&nodes[1].0, &["n-0", "n-1"]).await;
    let mut members = nodes[1].0.members();
    members.mark_unchanged();
    let start = Instant::now();
    let mut woken = 0;
    let mut calls = 0;
    while start.elapsed() < ROUND * 20 {
        calls += 1;
        nodes[0].0.set_load(NodeLoad { calls_in_flight: calls, connections: 0 });
        if timeout(Duration::from_millis(5), members.changed()).await.is_ok() {
            woken += 1;
        }
    }
    assert!((1..=8).contains(&woken), "woken {woken} times in 20 rounds by {calls} changes");
}

#[tokio::test]
async fn silent_node_is_marked_dead_but_stays_listed() {
    let mut nodes = nodes(3).await;
    for (membership, _) in &nodes {
        wait_alive(membership, &["n-0", "n-1", "n-2"]).await;
    }
    drop(nodes.pop());
    for (membership, _) in &nodes {
        wait_alive(membership, &["n-0", "n-1"]).await;
        assert!(membership.members().borrow().contains_key(&node("n-2")));
    }
}

#[tokio::test]
async fn all_nodes_learn_of_a_leave_within_a_second() {
    let nodes = nodes(5).await;
    for (membership, _) in &nodes {
        wait_alive(membership, &["n-0", "n-1", "n-2", "n-3", "n-4"]).await;
    }
    let (leaving, address) = nodes.last().unwrap();
    let ended = leaving.ended();
    let start = Instant::now();
    let others = &nodes[..4];
    let known = async {
        for (membership, _) in others {
            wait(membership, "n-4 to leave", |members| {
                members.get(&node("n-4")).is_some_and(|member| member.lifecycle == Lifecycle::Leaving)
            })
            .await;
        }
        start.elapsed()
    };
    let ((), known) = tokio::join!(leaving.leave(), known);
    assert!(known < Duration::from_secs(1), "leave took {known:?} to propagate");
    assert!(start.elapsed() < Duration::from_secs(1), "leave took {:?}", start.elapsed());
    leaving.leave().await; // leaving twice is a no-op
    leaving.set_lifecycle(Lifecycle::Ready);
    UdpSocket::bind(address).await.expect("the port should have been released");
    assert!(timeout(ROUND, ended).await.is_err(), "leaving should not be reported as a failure");
}

#[tokio::test]
async fn leave_is_quick_at_the_default_gossip_interval() {
    let one = free_address().await;
    let two = free_address().await;
    let slow = |name, address| {
        let usual = Duration::from_millis(500);
        GossipOptions { interval: usual, phi: 12.0, ..options(name, address, 1, &[one]) }
    };
    let stays = Membership::start(slow("stays", one)).await.unwrap();
    let goes = Membership::start(slow("goes", two)).await.unwrap();
    wait_alive(&stays, &["goes", "stays"]).await;
    wait_alive(&goes, &["goes", "stays"]).await;
    let start = Instant::now();
    let received = wait(&stays, "the node to leave", |members| members[&node("goes")].lifecycle == Lifecycle::Leaving);
    let received = async {
        received.await;
        start.elapsed()
    };
    let ((), received) = tokio::join!(goes.leave(), received);
    assert!(received < Duration::from_millis(500), "leave took {received:?} to propagate");
}

#[tokio::test]
async fn restarted_node_replaces_previous_process_immediately() {
    let mut nodes = nodes(2).await;
    wait_alive(&nodes[0].0, &["n-0", "n-1"]).await;
    let (old, address) = nodes.pop().unwrap();
    drop(old);
    // The dropped node releases its port asynchronously, so retry until the bind succeeds.
    let start = Instant::now();
    let again = loop {
        match Membership::start(options("n-1", address, 2, &[nodes[0].1])).await {
            Ok(again) => break again,
            Err(error) => assert!(start.elapsed() < TIMEOUT, "{error}"),
        }
        tokio::task::yield_now().await;
    };
    let received = Instant::now();
    wait(&nodes[0].0, "generation 2", |members| members[&node("n-1")].generation == 2).await;
    assert!(received.elapsed() < Duration::from_secs(1), "replacing the old process took {:?}", received.elapsed());
    wait_alive(&nodes[0].0, &["n-0", "n-1"]).await;
    wait_alive(&again, &["n-0", "n-1"]).await;
}

#[tokio::test]
async fn clusters_with_different_names_do_not_mix() {
    let nodes = nodes(2).await;
    let outsider =
        GossipOptions { cluster: "other".to_owned(), ..options("z", free_address().await, 1, &[nodes[0].1]) };
    let outsider = Membership::start(outsider).await.unwrap();
    wait_alive(&nodes[0].0, &["n-0", "n-1"]).await;
    // If the foreign node could join, it would be visible by the time a third node has joined.
    let third = Membership::start(options("n-2", free_address().await, 1, &[nodes[0].1])).await.unwrap();
    wait_alive(&third, &["n-0", "n-1", "n-2"]).await;
    assert!(!nodes[0].0.members().borrow().contains_key(&node("z")));
    assert_eq!(outsider.members().borrow().len(), 1);
}

#[tokio::test]
async fn node_with_invalid_values_is_ignored() {
    let nodes = nodes(1).await;
    let address = free_address().await;
    let config = |name: &str| ChitchatConfig {
        chitchat_id: ChitchatId::new(name, 1, address),
        cluster_id: "test".to_owned(),
        gossip_interval: ROUND,
        listen_addr: address,
        seed_nodes: vec![nodes[0].1.to_string()],
        failure_detector_config: FailureDetectorConfig::default(),
        marked_for_deletion_grace_period: DEAD_NODE_GRACE_PERIOD,
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V1,
    };
    let good = core::encode(&options("x", address, 1, &[]).own).unwrap();
    for (name, key, value) in
        [("Bad Name", "lifecycle", "ready"), ("mad", keys::HOSTING, "{{{"), ("sane", "colour", "red")]
    {
        let mut words = good.clone();
        words.retain(|(known, _)| known != key);
        words.push((key.to_owned(), value.to_owned()));
        let peer = spawn_chitchat(config(name), words, &UdpTransport).await.unwrap();
        let knows = async {
            while !nodes[0]
                .0
                .inner
                .chitchat
                .with_chitchat(|c| c.node_states().keys().any(|id| *id.node_id == *name))
                .await
            {
                sleep(ROUND).await;
            }
        };
        timeout(TIMEOUT, knows).await.expect("chitchat should discover the node");
        peer.shutdown().await.unwrap();
    }
    wait(&nodes[0].0, "the valid node", |members| members.contains_key(&node("sane"))).await;
    assert_eq!(nodes[0].0.members().borrow().len(), 2);
}

#[tokio::test]
async fn unexpected_gossip_exit_is_reported() {
    let nodes = nodes(1).await;
    let ended = nodes[0].0.ended();
    nodes[0].0.inner.chitchat.abort();
    let reason = timeout(TIMEOUT, ended).await.expect("the exit should be reported");
    assert!(!reason.is_empty());
}

#[tokio::test]
async fn unusable_gossip_address_is_reported() {
    let taken = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = taken.local_addr().unwrap();
    let text = Membership::start(options("n", address, 1, &[])).await.unwrap_err().to_string();
    assert!(text.contains(&address.to_string()) && text.contains("cluster.listen"), "{text}");
    let nowhere = "0.0.0.0:7002".parse().unwrap();
    let text = Membership::start(options("n", nowhere, 1, &[])).await.unwrap_err().to_string();
    assert!(text.contains("cluster.advertise"), "{text}");
}

/// Captures log output from the current thread, which runs all of a test's tasks.
#[derive(Clone, Default)]
struct Log(Arc<std::sync::Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Log {
    fn start() -> (Self, tracing::subscriber::DefaultGuard) {
        let log = Self::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
        (log, tracing::subscriber::set_default(subscriber))
    }

    fn count(&self, text: &str) -> usize {
        String::from_utf8_lossy(&self.0.lock().unwrap()).matches(text).count()
    }
}

/// This can happen when an IP address is reused, since most clusters have a `node-1`.
#[tokio::test]
async fn node_of_another_cluster_is_ignored_despite_same_name() {
    let (log, _guard) = Log::start();
    let of = |cluster: &str, options: GossipOptions| {
        let own = Member { cluster: cluster.to_owned(), ..options.own };
        GossipOptions { own, ..options }
    };
    let address = free_address().await;
    let older = Membership::start(of("x", options("node-1", address, 1, &[]))).await.unwrap();
    let newer = Membership::start(of("y", options("node-1", free_address().await, 9, &[address]))).await.unwrap();
    let both = async {
        while log.count("ignoring gossip from a node in another cluster") < 2 {
            sleep(ROUND).await;
        }
    };
    timeout(TIMEOUT, both).await.expect("both nodes should log the warning");
    for (membership, generation) in [(&older, 1), (&newer, 9)] {
        let members = membership.members().borrow().clone();
        assert_eq!(members.values().map(|member| member.generation).collect::<Vec<_>>(), [generation]);
    }
}

/// Adds gossip keys to `options`. Each key consists of one byte from `keys`, repeated.
fn encrypted(mut options: GossipOptions, keys: &[u8]) -> GossipOptions {
    let keys: Vec<_> = keys.iter().map(|byte| GossipKey::new([*byte; 32])).collect();
    options.gossip_keys = Some(GossipKeys::new(&keys));
    options
}

/// Starts two nodes, using the first as the seed for the second.
async fn pair(configure: impl Fn(usize, GossipOptions) -> GossipOptions) -> [Membership; 2] {
    let [first, second] = [free_address().await, free_address().await];
    let one = Membership::start(configure(0, options("n-0", first, 1, &[]))).await.unwrap();
    let two = Membership::start(configure(1, options("n-1", second, 1, &[first]))).await.unwrap();
    [one, two]
}

#[tokio::test]
async fn nodes_with_a_common_gossip_key_see_each_other() {
    let keys: [&[u8]; 2] = [&[1, 2], &[2, 1]];
    let [one, two] = pair(|node, options| encrypted(options, keys[node])).await;
    wait_alive(&one, &["n-0", "n-1"]).await;
    wait_alive(&two, &["n-0", "n-1"]).await;
    // This value does not fit in a single datagram.
    let hosted = InstanceReport { epoch: Epoch(7), state: InstanceStage::Serving, error: None, bytes: 0, inside: None };
    let many: BTreeMap<_, _> =
        (0..300).map(|i| (ModuleName::parse(&format!("module-{i}")).unwrap(), hosted.clone())).collect();
    two.set_hosting(many.clone()).unwrap();
    wait(&one, "the instance list of n-1", |members| {
        members.get(&node("n-1")).is_some_and(|member| member.hosting == many)
    })
    .await;
}

#[tokio::test]
async fn nodes_without_a_common_gossip_key_stay_apart() {
    for outsider_keys in [None, Some(&[3][..])] {
        let ours = |options| encrypted(options, &[1]);
        let [one, outsider] = pair(|node, options| match (node, outsider_keys) {
            (0, _) => ours(options),
            (_, Some(keys)) => encrypted(options, keys),
            (_, None) => options,
        })
        .await;
        // If the node with the wrong keys could join, it would be visible by the time a third node has joined.
        let at = one.members().borrow()[&node("n-0")].address;
        let third = Membership::start(ours(options("n-2", free_address().await, 1, &[at]))).await.unwrap();
        wait_alive(&one, &["n-0", "n-2"]).await;
        wait_alive(&third, &["n-0", "n-2"]).await;
        assert_eq!(alive(&outsider.members().borrow()), ["n-1"]);
    }
}

#[tokio::test]
async fn garbage_datagrams_do_not_stop_gossip() {
    let [one, two] = pair(|_, options| encrypted(options, &[1])).await;
    wait_alive(&one, &["n-0", "n-1"]).await;
    let outsider = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let at = one.members().borrow()[&node("n-0")].address;
    for size in (0..1300usize).chain([9_000, 65_000]) {
        // Prefix the garbage with the plaintext magic number, the encrypted magic number, or nothing.
        for head in [&45_139u16.to_le_bytes()[..], b"OPg1", b""] {
            let datagram: Vec<u8> = head.iter().copied().chain((0..size).map(|byte| byte as u8)).collect();
            let _ = outsider.send_to(&datagram, at).await;
        }
    }
    two.update(|own| own.admin = "127.0.0.1:7001".to_owned()).unwrap();
    wait(&one, "the next update from n-1", |members| {
        members.get(&node("n-1")).is_some_and(|member| member.admin == "127.0.0.1:7001")
    })
    .await;
}

#[test]
fn only_large_clusters_delay_their_member_lists() {
    let intervals = [1, 5, 100, 1000].map(|nodes| refresh_interval(Duration::from_millis(500), nodes).as_millis());
    assert_eq!(intervals, [50, 50, 1000, 2000]);
}
