//! What a cluster of processes does when some of them end, stop or can't hear each other.

#![allow(clippy::print_stdout, reason = "tests say how long things took")]

use std::{
    collections::BTreeSet, net::UdpSocket, os::unix::process::ExitStatusExt as _, path::PathBuf, time::Duration,
};

use outpost_proto::admin::v1::{Cluster, HistoryRequest, ScaleRequest};
use outpost_testkit::until;
use outpost_tests::{
    clients::{Call, Load, Service, failures, longest_silence, owners, tell_process, was_not_read},
    processes::{Fleet, START, all_served, module, node, owner, ready_nodes},
    v1::{Ask, Deed, kinds_client::KindsClient},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

const FLEET: &str = env!("CARGO_BIN_EXE_node");

/// Half of what it is by default: the tests are as long as it is.
const LEASE: Duration = Duration::from_secs(4);
const SHORT_LEASE: &str = "cluster.lease_duration=4s";
/// How much longer than a lease it may take until others serve what a lost node hosted.
const FAILOVER: Duration = Duration::from_secs(6);
const ELECTION: Duration = Duration::from_secs(10);
/// Those who vote are looked at every few seconds, and a node has to be ready for 10 before it may.
const NEW_VOTERS: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

/// Clients of both services at each of these nodes, named by node and service.
fn load(fleet: &Fleet, at: &[usize], limit: Duration) -> Load {
    let mut load = Load::default();
    for node in at.iter().map(|index| fleet.node(*index)) {
        load.add(&format!("{} kinds", node.name), node.channel(), Service::Kinds, limit);
        load.add(&format!("{} everywhere", node.name), node.channel(), Service::Everywhere, limit);
    }
    load
}

/// The calls of the clients of one service.
fn of(calls: &[Call], service: &str) -> Vec<Call> {
    calls.iter().filter(|call| call.client.ends_with(service)).cloned().collect()
}

async fn leader(fleet: &Fleet, at: usize) -> usize {
    let view = fleet.until(at, "a leader", ELECTION, |view| !view.leader.is_empty()).await;
    fleet.index(&view.leader)
}

/// Moves `kinds` to a node, unless it is there.
async fn bring_kinds_to(fleet: &Fleet, at: usize, to: usize) {
    let view = fleet.until(at, "kinds to be served", START, |view| owner(view, "kinds").is_some()).await;
    if owner(&view, "kinds") != Some(&fleet.node(to).name) {
        fleet.move_module(at, "kinds", to).await;
    }
}

fn voter_ids(view: &Cluster) -> BTreeSet<u64> {
    view.voters.iter().map(|voter| voter.raft_id).collect()
}

fn generation(view: &Cluster, name: &str) -> u64 {
    node(view, name).map_or(0, |node| node.generation)
}

// Nodes that end without a word

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    Leader,
    Voter,
    Plain,
}

#[tokio::test]
#[ignore = "slow"]
async fn killed_leader_is_replaced_and_rejoins() {
    survive(Victim::Leader).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn killed_voter_is_replaced_and_rejoins() {
    survive(Victim::Voter).await;
}

#[tokio::test]
async fn killed_non_voter_is_replaced_and_rejoins() {
    survive(Victim::Plain).await;
}

async fn survive(who: Victim) {
    let mut fleet = Fleet::started(FLEET, 4, &[SHORT_LEASE, "cluster.max_voters=3"]).await;
    let leads = leader(&fleet, 0).await;
    let (lost, at) = match who {
        Victim::Leader => (leads, (leads + 1) % 3),
        Victim::Voter => ((leads + 1) % 3, leads),
        Victim::Plain => (3, leads),
    };
    let name = fleet.node(lost).name.clone();
    bring_kinds_to(&fleet, at, lost).await;
    let before = fleet.settled(at, 4, START).await;
    let lost_pid = fleet.node(lost).pid();
    let raft_id = fleet.node(lost).raft_id();
    assert_eq!(voter_ids(&before).contains(&raft_id), who != Victim::Plain, "{before:?}");

    let others: Vec<usize> = (0..4).filter(|index| *index != lost).collect();
    let load = load(&fleet, &others, LEASE + FAILOVER);
    load.more(50).await;
    fleet.kill(lost).await;
    let killed = Instant::now();
    fleet.until(at, "a new leader", ELECTION, |view| !view.leader.is_empty() && view.leader != name).await;
    println!("{who:?}: a leader after {:?}", killed.elapsed());
    let limit = (LEASE + FAILOVER).saturating_sub(killed.elapsed());
    fleet
        .until(at, "every module served elsewhere", limit, |view| {
            ["kinds", "relay"].iter().all(|module| owner(view, module).is_some_and(|owner| owner != name))
        })
        .await;
    println!("{who:?}: served elsewhere after {:?}", killed.elapsed());
    sleep(SECOND).await;
    let calls = load.finish().await;
    for client in others.iter().map(|other| format!("{} everywhere", fleet.node(*other).name)) {
        let silence = longest_silence(&calls, &client);
        assert!(silence < SECOND, "{client}: no answer for {silence:?}; {:#?}", failures(&of(&calls, "everywhere")));
    }
    let owners = owners(&of(&calls, "kinds"));
    assert!(owners.len() == 2 && owners[0] == lost_pid, "{lost_pid} first, then one other, not {owners:?}");

    // It comes back as who it was.
    fleet.start(lost);
    let back = fleet.settled(at, 4, START).await;
    assert_eq!(fleet.node(lost).raft_id(), raft_id);
    assert_eq!(voter_ids(&back), voter_ids(&before), "{:?}", back.voters);
    assert!(generation(&back, &name) > generation(&before, &name));
    let own = fleet.settled(lost, 4, START).await;
    assert_eq!((own.id, own.seen_by), (before.id.clone(), name.clone()));

    // Without its data, it is somebody new.
    fleet.kill(lost).await;
    fleet.wipe(lost);
    fleet.start(lost);
    fleet.settled(lost, 4, START).await;
    assert_ne!(fleet.node(lost).raft_id(), raft_id);
    let began = Instant::now();
    let settled = fleet
        .until(at, "three voters, the old id not among them", NEW_VOTERS, |view| {
            view.voters.len() == 3 && !voter_ids(view).contains(&raft_id)
        })
        .await;
    println!("{who:?}: the old id votes no more after {:?}", began.elapsed());
    assert_eq!(settled.id, before.id);
    fleet.one_leader_a_term();
}

#[tokio::test]
async fn cluster_keeps_its_placement_after_all_nodes_are_killed() {
    let mut fleet = Fleet::started(FLEET, 3, &[SHORT_LEASE]).await;
    let scale = ScaleRequest { module: "everywhere".to_owned(), replicas: 2, ..ScaleRequest::default() };
    let placement = fleet.admin(0).scale(scale).await.unwrap().into_inner().placement;
    let before = fleet
        .until(1, "everywhere on two nodes", START, |view| {
            view.placement == placement
                && all_served(view)
                && module(view, "everywhere").is_some_and(|module| module.hosts.len() == 2)
        })
        .await;
    let history = fleet.admin(0).history(HistoryRequest {}).await.unwrap().into_inner();
    for index in 0..3 {
        fleet.kill(index).await;
    }
    let killed = Instant::now();
    for index in 0..3 {
        fleet.start(index);
    }
    for index in 0..3 {
        let after = fleet.settled(index, 3, Duration::from_secs(30).saturating_sub(killed.elapsed())).await;
        assert_eq!((&after.id, after.placement), (&before.id, placement));
        assert_eq!(voter_ids(&after), voter_ids(&before));
        assert_eq!(module(&after, "everywhere").map(|module| module.hosts.len()), Some(2));
        assert_eq!(fleet.admin(index).history(HistoryRequest {}).await.unwrap().into_inner(), history);
    }
    println!("served again after {:?}", killed.elapsed());
    let calls = {
        let load = load(&fleet, &[0, 1, 2], Duration::from_secs(10));
        load.more(50).await;
        load.finish().await
    };
    assert_eq!(failures(&calls), [""; 0]);
    fleet.one_leader_a_term();
}

// Nodes that pause

#[tokio::test]
async fn owner_frozen_past_its_lease_answers_no_call() {
    frozen(false).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn leading_owner_frozen_past_its_lease_answers_no_call() {
    frozen(true).await;
}

async fn frozen(leads: bool) {
    let fleet = Fleet::started(FLEET, 3, &[SHORT_LEASE]).await;
    let leading = leader(&fleet, 0).await;
    let lost = if leads { leading } else { (leading + 1) % 3 };
    let at = (lost + 1) % 3;
    bring_kinds_to(&fleet, at, lost).await;
    let name = fleet.node(lost).name.clone();
    let mut calls = {
        let load = load(&fleet, &[0, 1, 2], Duration::from_secs(5));
        load.more(50).await;
        load.finish().await
    };
    assert_eq!(failures(&calls), [""; 0]);

    let connected: Vec<_> = (0..50).map(|_| fleet.node(lost).channel()).collect();
    for channel in &connected {
        tell_process(channel.clone(), Service::Kinds, Duration::from_secs(5)).await.unwrap();
    }
    // Nothing is inside a module when it freezes, as a call that was admitted before may end after.
    fleet.freeze(lost);
    let began = Instant::now();
    let others: Vec<usize> = (0..3).filter(|index| *index != lost).collect();
    let mut load = load(&fleet, &others, Duration::from_secs(20));
    // These wait in the sockets of the frozen process.
    for (number, channel) in connected.into_iter().enumerate() {
        load.add(&format!("{name} {number} kinds"), channel, Service::Kinds, Duration::from_secs(60));
    }
    fleet
        .until(at, "kinds served elsewhere", ELECTION + LEASE + FAILOVER, |view| {
            owner(view, "kinds").is_some_and(|owner| owner != name)
        })
        .await;
    println!("taken over after {:?}", began.elapsed());
    assert!(began.elapsed() >= LEASE * 5 / 8, "before the lease could end");
    sleep(SECOND).await;
    fleet.thaw(lost);
    fleet.settled(lost, 3, START).await;
    // The node that woke passes calls on.
    load.more(50).await;
    calls.extend(load.finish().await);

    let kinds = of(&calls, "kinds");
    let owners = owners(&kinds);
    assert!(owners.len() == 2 && owners[0] == fleet.node(lost).pid(), "one owner after the other: {owners:?}");
    let silence =
        others.iter().map(|other| longest_silence(&calls, &format!("{} everywhere", fleet.node(*other).name)));
    assert!(silence.max() < Some(SECOND), "{:#?}", failures(&of(&calls, "everywhere")));
    fleet.one_leader_a_term();
}

/// Unlike above, the process is busy when it freezes: calls that it has read wait in its queues, before the task that
/// notices the end of the lease.
#[tokio::test]
#[ignore = "slow"]
async fn owner_frozen_under_load_answers_no_later_call() {
    let fleet = Fleet::started(FLEET, 3, &[SHORT_LEASE]).await;
    let lost = (leader(&fleet, 0).await + 1) % 3;
    let at = (lost + 1) % 3;
    bring_kinds_to(&fleet, at, lost).await;
    let name = fleet.node(lost).name.clone();
    let pid = fleet.node(lost).pid();
    let mut load = Load::default();
    for number in 0..200 {
        load.add(&format!("{number} kinds"), fleet.node(lost).channel(), Service::Kinds, Duration::from_secs(60));
    }
    sleep(SECOND * 2).await;
    fleet.freeze(lost);
    let frozen = Instant::now();
    fleet
        .until(at, "kinds served elsewhere", ELECTION + LEASE + FAILOVER, |view| {
            owner(view, "kinds").is_some_and(|owner| owner != name)
        })
        .await;
    fleet.thaw(lost);
    fleet.settled(lost, 3, START).await;
    let calls = load.finish().await;
    // Calls from before may have been inside the module already.
    let later =
        calls.iter().filter(|call| call.sent > frozen && call.response.as_ref().is_ok_and(|(by, _)| *by == pid));
    assert_eq!(later.count(), 0, "calls sent after the freeze, and answered by the owner of before");
}

#[tokio::test]
#[ignore = "slow"]
async fn node_with_all_threads_blocked_aborts_to_be_replaced() {
    let mut fleet =
        Fleet::started(FLEET, 3, &[SHORT_LEASE, "node.worker_threads=1", "supervision.stuck_threshold=2s"]).await;
    let view = fleet.until(0, "three voters", NEW_VOTERS, |view| view.voters.len() == 3).await;
    let stuck = fleet.index(owner(&view, "kinds").expect("it is served"));
    let mut client = KindsClient::new(fleet.node(stuck).channel());
    let mut calls = JoinSet::new();
    calls.spawn(async move { client.unary(Ask { deed: Deed::Block.into(), ..Ask::default() }).await });
    let status = fleet.ended(stuck, START).await;
    assert_eq!(status.signal(), Some(6), "{}", fleet.node(stuck).log());
    let line = fleet.logs(stuck, "cluster.abort_when_stuck", SECOND).await;
    assert!(line.contains("in kinds"), "{line}");
    let at = (stuck + 1) % 3;
    let name = fleet.node(stuck).name.clone();
    fleet.until(at, "another owner", LEASE + FAILOVER, |view| owner(view, "kinds").is_some_and(|o| o != name)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn node_with_a_stuck_module_ends_with_code_6_though_the_thread_never_returns() {
    let mut fleet = Fleet::started(FLEET, 3, &["node.worker_threads=2", "supervision.stuck_threshold=2s"]).await;
    let view = fleet.until(0, "three voters", NEW_VOTERS, |view| view.voters.len() == 3).await;
    let stuck = fleet.index(owner(&view, "kinds").expect("it is served"));
    let mut client = KindsClient::new(fleet.node(stuck).channel());
    let _call =
        JoinSet::from_iter([async move { client.unary(Ask { deed: Deed::Block.into(), ..Ask::default() }).await }]);
    let status = fleet.ended(stuck, 3 * START).await;
    assert_eq!(status.code(), Some(6), "{}", fleet.node(stuck).log());
    KindsClient::new(fleet.node((stuck + 1) % 3).channel()).unary(Ask::default()).await.unwrap();
}

// Names and places that are taken

#[tokio::test]
async fn older_process_of_the_same_node_name_ends() {
    let mut fleet = Fleet::of(FLEET, 4, &[SHORT_LEASE]);
    fleet.node_mut(3).name = "node-2".to_owned();
    for index in 0..3 {
        fleet.start(index);
    }
    let before = fleet.settled(0, 3, START).await;
    fleet.start(3);
    let status = fleet.ended(1, START).await;
    assert_eq!(status.code(), Some(4), "{}", fleet.node(1).log());
    let line = fleet.logs(1, "another process has started as node `node-2`", SECOND).await;
    assert!(line.contains("node.name") && line.contains("ERROR"), "{line}");
    let after = fleet.settled(3, 3, START).await;
    assert_eq!((&after.id, after.seen_by.as_str()), (&before.id, "node-2"));
    assert!(generation(&after, "node-2") > generation(&before, "node-2"));
    fleet.one_leader_a_term();
}

/// The seed's machine stays dead: those that are left know each other from before.
#[tokio::test]
#[ignore = "slow"]
async fn majority_restarts_without_its_seed_after_power_failure() {
    let mut fleet = Fleet::of(FLEET, 3, &[SHORT_LEASE]);
    let seed = format!("cluster.seeds=[\"{}\"]", fleet.node(0).cluster);
    for index in 0..3 {
        fleet.node_mut(index).settings.push(seed.clone());
    }
    fleet.start_all().await;
    for index in 1..3 {
        let known = fleet.node(index).data_dir.join("members.json");
        until("the others to be written down", async || {
            let text = std::fs::read_to_string(&known).unwrap_or_default();
            if text.matches("node-").count() == 2 { Ok(()) } else { Err(text) }
        })
        .await;
    }
    for index in 0..3 {
        fleet.kill(index).await;
    }
    fleet.start(1);
    fleet.start(2);
    fleet.settled(1, 2, START).await;
}

/// It had no disk, or an empty one, and founds another cluster. Those that it left behind have nothing in memory, and join that one.
#[tokio::test]
#[ignore = "slow"]
async fn nodes_join_new_cluster_of_sole_voter_without_disk() {
    only_voter_forgets(false).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn nodes_join_new_cluster_of_sole_voter_with_wiped_disk() {
    only_voter_forgets(true).await;
}

/// With a disk, it has the others as its seeds.
async fn only_voter_forgets(disk: bool) {
    let voters = if disk { r#"cluster.initial_voters=["node-1"]"# } else { "cluster.initial_voters=[]" };
    let mut fleet = Fleet::of(FLEET, 3, &[SHORT_LEASE, voters, "cluster.max_voters=1"]);
    let seed = format!("cluster.seeds=[\"{}\"]", fleet.node(0).cluster);
    if !disk {
        fleet.node_mut(0).data_dir = PathBuf::new();
        fleet.node_mut(0).settings.push("cluster.seeds=[]".to_owned());
    }
    for index in 1..3 {
        fleet.node_mut(index).settings.push(seed.clone());
    }
    fleet.start_all().await;
    let before = fleet.settled(1, 3, START).await;
    fleet.kill(0).await;
    if disk {
        fleet.wipe(0);
    }
    fleet.start(0);
    // It is dead for a minute before anybody gives it up.
    fleet.logs(1, "most voters are back without it (node-1)", START * 4).await;
    for index in 0..3 {
        let after = fleet.settled(index, 3, START * 2).await;
        assert_ne!(after.id, before.id);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn copied_data_directory_is_refused_and_original_serves() {
    for name in ["node-1", "node-2"] {
        let mut fleet = Fleet::of(FLEET, 2, &[SHORT_LEASE]);
        fleet.node_mut(1).name = name.to_owned();
        fleet.start(0);
        let before = fleet.settled(0, 1, START).await;
        fleet.kill(0).await;
        let original = fleet.node(0).data_dir.clone();
        let copy = fleet.node(1).data_dir.clone();
        let copied = std::process::Command::new("cp").arg("-r").args([original, copy]).status().unwrap();
        assert!(copied.success());
        fleet.start(0);
        let original = fleet.settled(0, 1, START).await.nodes.remove(0);
        fleet.start(1);
        let status = fleet.ended(1, START).await;
        assert!(!status.success(), "{}", fleet.node(1).log());
        fleet.logs(1, &format!("data directory of node `{name}` is a copy of"), SECOND).await;
        // The fleet would take the copy for a restart of the original.
        fleet.node_mut(1).name = "copy".to_owned();
        let after = fleet.settled(0, 1, SECOND).await;
        assert_eq!((after.id, &after.nodes[0].address), (before.id, &original.address));
    }
}

#[tokio::test]
async fn a_second_process_on_one_data_directory_does_not_start() {
    let mut fleet = Fleet::of(FLEET, 2, &[]);
    fleet.start(0);
    fleet.settled(0, 1, START).await;
    let data_dir = fleet.node(0).data_dir.clone();
    fleet.node_mut(1).data_dir.clone_from(&data_dir);
    fleet.start(1);
    let status = fleet.ended(1, START).await;
    assert_eq!(status.code(), Some(3), "{}", fleet.node(1).log());
    let line = fleet.logs(1, "is in use by another process", SECOND).await;
    assert!(line.contains(&data_dir.display().to_string()) && line.contains("`node.data_dir`"), "{line}");
    fleet.settled(0, 1, SECOND).await;
}

#[tokio::test]
async fn taken_gossip_port_is_reported() {
    let mut fleet = Fleet::of(FLEET, 1, &[]);
    let address = fleet.node(0).cluster;
    let _taken = UdpSocket::bind(address).unwrap();
    fleet.start(0);
    let status = fleet.ended(0, START).await;
    assert_eq!(status.code(), Some(3), "{}", fleet.node(0).log());
    let line = fleet.logs(0, "by UDP", SECOND).await;
    assert!(line.contains(&address.to_string()) && line.contains("`cluster.listen`"), "{line}");
}

#[tokio::test]
async fn node_reports_missing_seeds_and_joins_once_they_start() {
    let mut fleet = Fleet::of(FLEET, 2, &[]);
    fleet.start(1);
    let line = fleet.logs(1, "no cluster yet", START).await;
    assert!(line.contains("waiting for a cluster to join") && line.contains("0 nodes have answered"), "{line}");
    fleet.start(0);
    fleet.settled(1, 2, START).await;
}

// Nodes that are told to stop

#[tokio::test]
async fn terminated_node_fails_no_call() {
    let mut fleet = Fleet::started(FLEET, 3, &[SHORT_LEASE]).await;
    let leads = leader(&fleet, 0).await;
    for (round, goes) in [(leads + 1) % 3, leads].into_iter().enumerate() {
        let at = (goes + 2) % 3;
        bring_kinds_to(&fleet, at, goes).await;
        let name = fleet.node(goes).name.clone();
        let pid = fleet.node(goes).pid();
        let load = load(&fleet, &[0, 1, 2], Duration::from_secs(10));
        load.more(50).await;
        fleet.terminate(goes);
        let told = Instant::now();
        let status = fleet.ended(goes, START).await;
        println!("round {round}: it ended after {:?}", told.elapsed());
        assert_eq!(status.code(), Some(0), "{}", fleet.node(goes).log());
        for other in (0..3).filter(|index| *index != goes) {
            fleet
                .until(other, "the others to know that it left", SECOND, |view| {
                    node(view, &name).is_some_and(|node| node.state == "left")
                })
                .await;
        }
        fleet.settled(at, 2, START).await;
        let calls = load.finish().await;

        let (mut own, others): (Vec<Call>, Vec<Call>) =
            calls.into_iter().partition(|call| call.client.starts_with(&name));
        assert_eq!(failures(&others), [""; 0], "round {round}");
        // Until it listens no more.
        own.retain(|call| !call.response.as_ref().is_err_and(|status| status.message() == "tcp connect error"));
        // tonic does not repeat the call that a client sends just when it is told to go: one at the most, as it is told once.
        for client in ["kinds", "everywhere"] {
            let failed = of(&own, client).into_iter().filter(|call| call.response.is_err());
            assert!(failed.count() <= 1, "round {round}: {:?}", failures(&own));
        }
        own.retain(|call| !call.response.as_ref().is_err_and(was_not_read));
        assert_eq!(failures(&own), [""; 0], "round {round}");
        let owners = owners(&of(&others, "kinds"));
        assert!(owners.len() >= 2 && owners[0] == pid && !owners[1..].contains(&pid), "{owners:?}, {pid} first");
        fleet.start(goes);
        fleet.settled(at, 3, START).await;
    }
    fleet.one_leader_a_term();
}

// Networks that fail

#[cfg(target_os = "linux")]
mod networks {
    use outpost_tests::{authority::gossip_keys, network::Network, processes::seen};

    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn a_minority_stops_serving_before_the_majority_begins() {
        let Some(network) = Network::of(3) else { return };
        let mut fleet = network.fleet(FLEET, &[SHORT_LEASE]);
        fleet.start_all().await;
        let lost = leader(&fleet, 0).await;
        let at = (lost + 1) % 3;
        let pid = fleet.node(lost).pid();
        bring_kinds_to(&fleet, at, lost).await;
        let load = load(&fleet, &[0, 1, 2], Duration::from_secs(2));
        load.more(50).await;

        network.cut_off(lost);
        let cut = Instant::now();
        let name = fleet.node(lost).name.clone();
        fleet
            .until(at, "the majority to serve every module", ELECTION + LEASE + FAILOVER, |view| {
                ["kinds", "relay"].iter().all(|module| owner(view, module).is_some_and(|owner| owner != name))
            })
            .await;
        println!("the majority serves after {:?}", cut.elapsed());
        sleep(SECOND * 3).await;
        let calls = load.finish().await;
        let kinds = of(&calls, "kinds");
        let by_it = kinds.iter().filter(|call| matches!(call.response, Ok((responded, _)) if responded == pid));
        let last = by_it.map(|call| call.ended).max().expect("it was the owner");
        assert!(last < cut + LEASE, "the minority answered {:?} after the cut", last - cut);
        println!("the minority served until {:?} after the cut", last.saturating_duration_since(cut));
        let owners = owners(&kinds);
        assert!(owners.len() == 2 && owners[0] == pid, "one owner after the other: {owners:?}");
        for index in 0..3 {
            let silence = longest_silence(&calls, &format!("{} everywhere", fleet.node(index).name));
            assert!(silence < SECOND, "{index}: {silence:?}; {:#?}", failures(&of(&calls, "everywhere")));
        }

        network.heal();
        let healed = Instant::now();
        agree(&fleet, ELECTION).await;
        println!("all agree {:?} after the network is whole", healed.elapsed());
        fleet.one_leader_a_term();
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn calls_and_moves_go_on_without_gossip() {
        let Some(network) = Network::of(3) else { return };
        let mut fleet = network.fleet(FLEET, &[SHORT_LEASE]);
        fleet.start_all().await;
        let load = load(&fleet, &[0, 1, 2], Duration::from_secs(5));
        load.more(50).await;
        network.mute_gossip();
        for round in 0..4 {
            // Until long after every node has counted the others as dead.
            sleep(Duration::from_secs(5)).await;
            let to = round % 3;
            let took = fleet.move_module(to, "kinds", to).await;
            println!("a move without gossip took {took:?}");
        }
        let calls = load.finish().await;
        assert_eq!(failures(&calls), [""; 0]);
        network.heal();
        agree(&fleet, START).await;
        fleet.one_leader_a_term();
    }

    /// A node that serves nothing calls a module on both of the others. One of those can't be connected to any more.
    #[tokio::test]
    #[ignore = "slow"]
    async fn a_host_that_only_gossip_reaches_gets_no_calls() {
        let Some(network) = Network::of(3) else { return };
        let mut fleet = network.fleet(FLEET, &[]);
        fleet.start_all().await;
        let scale = ScaleRequest { module: "everywhere".to_owned(), replicas: 2, ..ScaleRequest::default() };
        fleet.admin(0).scale(scale).await.unwrap();
        let hosts = |view: &Cluster| -> Vec<usize> {
            let hosts = module(view, "everywhere").map(|module| module.hosts.as_slice()).unwrap_or_default();
            hosts.iter().map(|host| fleet.index(&host.node)).collect()
        };
        let view = fleet.until(0, "two hosts", START, |view| all_served(view) && hosts(view).len() == 2).await;
        let hosts = hosts(&view);
        let leads = fleet.index(&view.leader);
        let caller = (0..3).find(|index| !hosts.contains(index)).unwrap();
        let lost = hosts.into_iter().find(|host| *host != leads).unwrap();
        let name = fleet.node(lost).name.clone();
        let pid = fleet.node(lost).pid();
        let mut load = Load::default();
        for number in 0..20 {
            let client = format!("{number} everywhere");
            load.add(&client, fleet.node(caller).channel(), Service::Everywhere, Duration::from_secs(20));
        }
        let is_by_it = |call: &&Call| matches!(call.response, Ok((by, _)) if by == pid);
        load.until("it to be called", |calls| calls.iter().filter(is_by_it).count() > 100).await;

        for other in (0..3).filter(|other| *other != lost) {
            network.cut_streams(lost, other);
        }
        let cut = Instant::now();
        sleep(SECOND * 7).await;
        let view = fleet.until(caller, "a look at the nodes", SECOND, |_| true).await;
        assert_eq!(node(&view, &name).map(|node| node.state.as_str()), Some("no-lease"), "gossip sees it alive");
        let calls = load.finish().await;
        let lost: Vec<Call> = calls.iter().filter(|call| call.response.is_err()).cloned().collect();
        let last = lost.iter().map(|call| call.sent.saturating_duration_since(cut)).max().unwrap_or_default();
        let longest = lost.iter().map(|call| call.ended - call.sent).max().unwrap_or_default();
        println!("{} calls were lost, the last {last:.1?} after the cut; they took {longest:.1?}", lost.len());
        assert!(last < SECOND, "{:#?}", failures(&lost));
        // To connect again is tried with a call that was not sent yet.
        let late = calls.iter().filter(|call| call.response.is_ok() && call.ended - call.sent > SECOND);
        let late: Vec<Duration> = late.map(|call| call.sent.saturating_duration_since(cut)).collect();
        println!("{} came late, sent {late:.1?} after the cut", late.len());
        assert!(late.len() < 5, "{late:?}");
        fleet.one_leader_a_term();
    }

    /// What these nodes say of themselves takes more than a packet.
    #[tokio::test]
    #[ignore = "slow"]
    async fn sealed_gossip_works_where_ip_fragments_are_dropped() {
        let labels = (0..20).map(|label| {
            let text: String = (0..250).map(|_| rand::random_range('a'..='z')).collect();
            format!("l{label} = \"{text}\"")
        });
        let labels = format!("node.labels={{ {} }}", labels.collect::<Vec<_>>().join(", "));
        for sealed in [false, true] {
            let Some(network) = Network::of(3) else { return };
            let mut fleet = network.fleet(FLEET, &[&labels]);
            if sealed {
                let keys = fleet.dir().join("gossip.keys");
                std::fs::write(&keys, gossip_keys(&[7])).unwrap();
                let told = format!("trust.gossip_keys={}", keys.display());
                for index in 0..3 {
                    fleet.node_mut(index).settings.push(told.clone());
                }
            }
            network.lose_fragments();
            for index in 0..3 {
                fleet.start(index);
            }
            let began = Instant::now();
            if !sealed {
                let met = seen(fleet.node(0).admin, SECOND * 8, |view| ready_nodes(view).len() == 3).await;
                assert!(met.is_err(), "fragments got through");
                network.heal();
            }
            for index in 0..3 {
                fleet.settled(index, 3, START).await;
            }
            println!("sealed: {sealed}; the nodes have met after {:.1?}", began.elapsed());
        }
    }

    /// All nodes see the same.
    async fn agree(fleet: &Fleet, limit: Duration) {
        let began = Instant::now();
        let left = || limit.saturating_sub(began.elapsed());
        // A node that is back hears of the leader by a heartbeat, which comes before the entries that it has missed.
        let mut newest = 0;
        for index in 0..fleet.nodes().len() {
            newest = newest.max(fleet.until(index, "its view", left(), |_| true).await.index);
        }
        let mut views = Vec::new();
        for index in 0..fleet.nodes().len() {
            fleet.until(index, "the entries that others have", left(), |view| view.index >= newest).await;
            views.push(fleet.settled(index, fleet.nodes().len(), left()).await);
        }
        for view in &views {
            assert_eq!((&view.leader, view.term, &view.id), (&views[0].leader, views[0].term, &views[0].id));
            assert_eq!(ready_nodes(view), ready_nodes(&views[0]));
            for name in ["kinds", "relay"] {
                assert_eq!(owner(view, name), owner(&views[0], name), "{name}");
            }
        }
    }
}

/// `tests/e2e/upgrade.sh` runs this, and names the program of the last release in `TEST_RELEASE`, if there is one.
mod upgrade {
    use outpost_proto::admin::v1::{ApplyRequest, Document, EventsRequest};
    use tokio_stream::StreamExt as _;

    use super::*;

    fn release() -> String {
        std::env::var("TEST_RELEASE").unwrap_or_else(|_| FLEET.to_owned())
    }

    /// Restarts a node with another program, while clients call the other nodes.
    async fn replace(fleet: &mut Fleet, index: usize, program: &str) -> Vec<Call> {
        let load = load(fleet, &[(index + 1) % 3, (index + 2) % 3], 10 * SECOND);
        fleet.terminate(index);
        assert!(fleet.ended(index, START).await.success());
        fleet.node_mut(index).program = Some(program.into());
        fleet.start(index);
        for at in 0..3 {
            fleet.settled(at, 3, START).await;
        }
        bring_kinds_to(fleet, index, index).await;
        load.finish().await
    }

    async fn apply(fleet: &Fleet, at: usize, text: &str) -> Result<(), tonic::Status> {
        let document = Some(Document { text: text.to_owned(), format: "toml".to_owned(), name: String::new() });
        fleet.admin(at).apply(ApplyRequest { document, ..ApplyRequest::default() }).await.map(drop)
    }

    /// Makes calls panic until `kinds` has restarted on a node, which writes notices and a new epoch into the log.
    async fn restart_kinds(fleet: &Fleet, at: usize) {
        let mut client = KindsClient::new(fleet.node(at).channel());
        until("a restart", async || {
            client.unary(Ask { deed: Deed::Panic.into(), ..Ask::default() }).await.unwrap_err();
            fleet.node(at).log().contains("the module has restarted").then_some(()).ok_or_else(String::new)
        })
        .await;
    }

    #[tokio::test]
    #[ignore = "tests/e2e/upgrade.sh runs it"]
    async fn upgrade_and_rollback_fail_no_call() {
        const BUDGET: &str = "[module.kinds]\nthreads = 1\nconcurrency = 8";
        let before = release();
        let mut fleet = Fleet::started(&before, 3, &["cluster.max_rebalance_moves=0"]).await;
        let mut calls = Vec::new();
        for index in 0..3 {
            calls.extend(replace(&mut fleet, index, FLEET).await);
            restart_kinds(&fleet, index).await;
        }
        apply(&fleet, 0, BUDGET).await.unwrap();
        until("a notice in the log", async || {
            let mut events = fleet.admin(0).events(EventsRequest::default()).await.unwrap().into_inner();
            events.any(|event| event.unwrap().kind == "module-restarted").await.then_some(()).ok_or_else(String::new)
        })
        .await;
        for index in 0..3 {
            calls.extend(replace(&mut fleet, index, &before).await);
        }
        assert_eq!(failures(&calls), Vec::<String>::new());
        println!("{} calls, 0 failed", calls.len());
        fleet.one_leader_a_term();
    }

    #[tokio::test]
    #[ignore = "tests/e2e/upgrade.sh runs it"]
    async fn cluster_of_two_versions_changes_kinds_and_fails_no_call() {
        const POOL: &str = "[module.kinds]\nkind = 'pool'\nmin = 2\nconcurrency = 8";
        let outside = outpost_tests::outside::Outside::start();
        let external = format!("[module.kinds]\nkind = 'external'\naddress = '{}'", outside.url());
        let before = release();
        let mut fleet = Fleet::started(&before, 3, &["cluster.max_rebalance_moves=0"]).await;
        let mut calls = replace(&mut fleet, 0, FLEET).await;
        let load = load(&fleet, &[0, 1, 2], 10 * SECOND);
        for (text, kind) in [(POOL, "pool"), (&external, "external"), ("[default]", "exclusive")] {
            apply(&fleet, 0, text).await.unwrap();
            let is_so = |view: &Cluster| all_served(view) && module(view, "kinds").is_some_and(|it| it.kind == kind);
            fleet.until(0, kind, START, is_so).await;
        }
        calls.extend(load.finish().await);
        assert_eq!(failures(&calls), Vec::<String>::new());
        println!("{} calls, 0 failed", calls.len());
        fleet.one_leader_a_term();
    }
}
