//! Network faults between nodes. Each node has its own network, and the test can always reach all of them.

#![allow(clippy::print_stdout, reason = "tests print timings")]

use std::{collections::BTreeSet, time::Duration};

use outpost_proto::admin::v1::Cluster;
use outpost_tests::{
    database::Database,
    history::Losses,
    network::{HUB, Network},
    processes::{START, node, seen},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::state_faults::{
    Class, LIMIT, MAX_FAILOVER, MIB, NO_REBALANCING, PROGRAM, Roles, SECOND, SHORT_LEASE, Scenario,
};

/// Makes nodes that cannot reach the owner time out calls before the client does.
const SHORT_CALL_WAIT: &str = "cluster.max_call_wait=5s";

/// Starts a cluster on such a network, with the database running on the test's side.
async fn scenario(nodes: usize, class: Class, settings: &[&str]) -> (Network, Scenario) {
    let network = Network::of(nodes);
    let fleet = network.fleet(PROGRAM, &[&[NO_REBALANCING], settings].concat());
    (network, Scenario::of(fleet, class, HUB.into()).await)
}

#[tokio::test]
#[ignore = "slow"]
async fn move_between_disconnected_nodes_is_aborted_harmlessly() {
    let settings = [SHORT_LEASE, "cluster.move_timeout=5s"];
    let (network, scenario) = scenario(3, Class::Durable, &settings).await;
    let Roles { leader, source, target } = scenario.roles().await;
    let callers = scenario.callers();
    callers.more(200, LIMIT).await;
    network.cut_between(source, target);
    let cut = Instant::now();
    scenario.fleet.start_move(leader, "store", target).await.unwrap();
    let name = scenario.fleet.node(source).name.clone();
    scenario.home(leader, Duration::from_secs(30), |owner| owner == name).await;
    println!("the move was aborted after {:?}", cut.elapsed());
    network.heal();
    scenario.fleet.settled(target, 3, START).await;
    callers.more(200, LIMIT).await;
    let history = callers.finish().await;
    // Clients on the target cannot reach the source, so their calls are expected to fail.
    let target = scenario.fleet.node(target).name.clone();
    let failed = history.calls().iter().filter(|call| call.served().is_none() && !call.client.starts_with(&target));
    let failed: Vec<String> = failed.map(|call| history.tell(call)).collect();
    assert_eq!(failed, [""; 0], "the source should keep serving");
    scenario.check(&history, Losses::None).await;
}

/// A function that partitions the owner from another node.
type Cut = fn(&Network, usize, usize);

#[tokio::test]
#[ignore = "slow"]
async fn partitioned_owner_is_replaced() {
    replace_owner(|network, owner, other| network.cut_between(owner, other)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn owner_that_receives_no_packets_is_replaced() {
    replace_owner(|network, owner, other| network.lose(other, owner)).await;
}

/// Requests are still executed, but their responses are lost.
#[tokio::test]
#[ignore = "slow"]
async fn owner_whose_packets_are_dropped_is_replaced() {
    replace_owner(|network, owner, other| network.lose(owner, other)).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn owner_that_can_only_gossip_is_replaced() {
    replace_owner(|network, owner, other| network.cut_streams(owner, other)).await;
}

async fn replace_owner(cut: Cut) {
    let (network, scenario) = scenario(3, Class::Durable, &[SHORT_LEASE]).await;
    let Roles { leader, source, target } = scenario.roles().await;
    let epoch = scenario.epoch(leader).await;
    let callers = scenario.callers();
    callers.more(100, LIMIT).await;
    let lost = Instant::now();
    for other in [leader, target] {
        cut(&network, source, other);
    }
    let name = scenario.fleet.node(source).name.clone();
    scenario.home(leader, MAX_FAILOVER, |owner| owner != name).await;
    callers.more(200, LIMIT).await;
    network.heal();
    for at in 0..3 {
        scenario.fleet.settled(at, 3, START).await;
    }
    callers.more(100, LIMIT).await;
    let history = callers.finish().await;
    let own = history.calls().iter().filter(|call| call.served().is_some_and(|served| served.epoch == epoch));
    let last = own.map(|call| call.ended).max().expect("the old owner should have served calls");
    let last = last.saturating_duration_since(lost);
    let again = history.served_again(lost).expect("another node should take over");
    println!("old owner served for {last:.1?}, new owner after {again:.1?}");
    assert!(last < again && again < MAX_FAILOVER);
    assert_eq!(history.unmarked(), [""; 0]);
    scenario.check(&history, Losses::None).await;
    println!("writes rejected by the database: {:?}", scenario.database.as_ref().map(Database::refused));
}

#[tokio::test]
#[ignore = "slow"]
async fn two_nodes_that_reach_only_the_third_have_one_leader() {
    let (network, scenario) = scenario(3, Class::Durable, &[SHORT_LEASE, SHORT_CALL_WAIT]).await;
    bridge(&network, &scenario, Duration::from_secs(12)).await;
}

/// Partitions the cluster into two halves that can both reach one shared node. The leadership must not flap
/// between them.
async fn bridge(network: &Network, scenario: &Scenario, span: Duration) {
    let count = scenario.fleet.nodes().len();
    let Roles { leader, source, target: shared } = scenario.roles().await;
    // Assign nodes to the halves alternately, starting with the leader.
    let with_leader = |index: &usize| ((index + count - leader) % count).is_multiple_of(2);
    let (with_leader, with_source): (Vec<usize>, Vec<usize>) =
        (0..count).filter(|index| *index != shared).partition(with_leader);
    assert!(with_leader.contains(&leader) && with_source.contains(&source));
    let callers = scenario.callers();
    callers.more(200, LIMIT).await;
    let cut = Instant::now();
    for (one, other) in with_leader.iter().flat_map(|one| with_source.iter().map(move |other| (*one, *other))) {
        network.cut_between(one, other);
    }
    // These calls count toward `span`. If they ran afterward, a short partition could outlast the deadline of the
    // waiting calls.
    callers.more(200, LIMIT).await;
    let mut leaders = vec![scenario.fleet.node(leader).name.clone()];
    let record = |view: &Cluster| {
        leaders.push(view.leader.clone());
        false
    };
    seen(scenario.fleet.node(shared).admin, span.saturating_sub(cut.elapsed()), record).await.unwrap_err();
    leaders.dedup();
    let changes = leaders.len() as u64 - 1;
    network.heal();
    let healed = Instant::now();
    for at in 0..count {
        scenario.fleet.settled(at, count, START).await;
    }
    println!("{changes} leader changes in {span:?}, recovered after {:.1?}", healed.elapsed());
    assert!(changes <= 1 + span.as_secs() / 60, "{leaders:?}");
    callers.more(200, LIMIT).await;
    let history = callers.finish().await;
    assert_eq!(history.unmarked(), [""; 0]);
    scenario.check(&history, Losses::None).await;
}

// Long-running variants

mod long {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Returns `count` minutes, unless overridden by `MINUTES`.
    fn minutes(count: u32) -> Duration {
        MINUTE * std::env::var("MINUTES").map_or(count, |minutes| minutes.parse().expect("MINUTES is a number"))
    }

    #[tokio::test]
    #[ignore = "takes a minute"]
    async fn large_state_is_served_while_moving_over_a_slow_link() {
        let (network, scenario) = scenario(3, Class::PreCopied, &["cluster.move_timeout=2m"]).await;
        scenario.fill(256 * MIB).await;
        let Roles { leader, target, .. } = scenario.roles().await;
        let callers = scenario.callers();
        callers.more(1000, LIMIT).await;
        network.narrow(100);
        callers.more(1000, LIMIT).await;
        let began = Instant::now();
        scenario.fleet.start_move(leader, "store", target).await.unwrap();
        let name = scenario.fleet.node(target).name.clone();
        scenario.home(leader, 2 * MINUTE, |owner| owner == name).await;
        let took = began.elapsed();
        callers.more(1000, LIMIT).await;
        network.heal();
        let history = callers.finish().await;
        let stalls = history.stalls(&[began], took);
        println!("256 MiB at 100 Mbit/s: moved within {took:.1?}; {stalls}");
        assert!(took > Duration::from_secs(20), "the link was not slow");
        assert!(stalls.longest() < SECOND, "{stalls}");
        assert_eq!(history.failures(), [""; 0]);
        scenario.check(&history, Losses::None).await;
    }

    #[tokio::test]
    #[ignore = "takes minutes"]
    async fn two_halves_that_share_one_node_have_one_leader() {
        let (network, scenario) = scenario(5, Class::Durable, &[SHORT_CALL_WAIT]).await;
        bridge(&network, &scenario, minutes(2)).await;
    }

    #[tokio::test]
    #[ignore = "takes minutes"]
    async fn owner_on_a_flapping_link_is_rarely_replaced() {
        let (network, scenario) = scenario(3, Class::Durable, &[]).await;
        let Roles { leader, source, .. } = scenario.roles().await;
        let callers = scenario.callers();
        callers.more(200, LIMIT).await;
        let before = scenario.epoch(leader).await;
        let began = Instant::now();
        let span = minutes(5);
        while began.elapsed() < span {
            network.cut_off(source);
            sleep(SECOND).await;
            network.heal();
            sleep(SECOND).await;
        }
        let changes = scenario.epoch(leader).await - before;
        callers.more(200, LIMIT).await;
        let history = callers.finish().await;
        let failed = history.failures().len() as f64 / history.calls().len() as f64;
        println!("{changes} failovers, {:.2} % of calls failed; {}", failed * 100.0, history.stalls(&[began], span));
        assert_eq!(history.unmarked(), [""; 0]);
        assert!(changes <= 2 && failed <= 0.05, "{changes} failovers, {failed} of calls failed");
        scenario.check(&history, Losses::None).await;
    }

    /// The round-trip time is 100 to 300 ms.
    #[tokio::test]
    #[ignore = "takes a minute"]
    async fn high_latency_nodes_are_not_declared_dead() {
        let (network, scenario) = scenario(3, Class::PreCopied, &[]).await;
        let Roles { leader, source, target } = scenario.roles().await;
        scenario.fill(MIB).await;
        network.delay(&(Duration::from_millis(50)..Duration::from_millis(150)), 0.05);
        let callers = scenario.callers();
        let all: BTreeSet<String> = scenario.fleet.nodes().iter().map(|node| node.name.clone()).collect();
        let mut watching = JoinSet::new();
        for at in scenario.fleet.nodes() {
            let all = all.clone();
            let missing =
                move |view: &Cluster| all.iter().any(|name| node(view, name).is_none_or(|node| node.state != "ready"));
            watching.spawn(seen(at.admin, MINUTE, missing));
        }
        for round in 0..6 {
            let took = scenario.fleet.move_module(leader, "store", [target, source][round % 2]).await;
            println!("a move took {took:.1?}");
            callers.more(50, LIMIT).await;
        }
        while let Some(watched) = watching.join_next().await {
            if let Ok(view) = watched.unwrap() {
                panic!("a node was wrongly declared dead: {:?}", view.nodes);
            }
        }
        let history = callers.finish().await;
        network.heal();
        let mut took: Vec<Duration> = history.calls().iter().map(|call| call.ended - call.sent).collect();
        took.sort_unstable();
        let at = |percent: usize| took[(took.len() - 1) * percent / 100];
        println!("calls took p50 {:.1?}, p99 {:.1?}, max {:.1?}", at(50), at(99), at(100));
        assert!(at(99) < Duration::from_secs(5));
        assert_eq!(history.unmarked(), [""; 0]);
        scenario.check(&history, Losses::None).await;
    }
}
