//! Long-running variants, mostly with default node settings. `faults.sh` runs these.

#![allow(clippy::print_stdout, reason = "tests print timings")]

use std::time::Duration;

use outpost_tests::{
    history::{Callers, Losses},
    tally::Tally,
};
use tokio::time::{Instant, sleep};

use crate::state_faults::{
    Class, LIMIT, MIB, Roles, SECOND, SHORT_LEASE, Scenario, VICTIMS, Victim, crashes_during_moves, frozen,
    owner_crashes,
};

/// The default lease duration.
const LEASE: Duration = Duration::from_secs(8);

/// Returns the number of moves to make: `MOVES` if it is set, or 1,000.
fn moves() -> usize {
    std::env::var("MOVES").map_or(1_000, |moves| moves.parse().expect("MOVES is a number"))
}

const CALLS_PER_MOVE: u64 = 1_000;
/// Number of moves before memory use levels off, as the log and the event history reach their maximum size.
const WARM_UP: usize = 1_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes many minutes"]
async fn thousand_moves_lose_none_of_a_million_calls() {
    let scenario = Scenario::start(Class::PreCopied, &[]).await;
    scenario.fill(MIB).await;
    let Roles { leader, source, target } = scenario.roles().await;
    let channels = (0..24).map(|number| scenario.fleet.node(number % 3).channel()).collect();
    let tally = Tally::start(channels, LIMIT);
    let memory = || -> Vec<u64> { scenario.fleet.nodes().iter().map(|node| node.memory() >> 10).collect() };
    let moves = WARM_UP + moves();
    let mut spans = Vec::new();
    let mut before = Vec::new();
    for round in 0..moves {
        if round == WARM_UP {
            before = memory();
        }
        let began = Instant::now();
        scenario.fleet.move_module(leader, "store", [target, source][round % 2]).await;
        spans.push((began, Instant::now()));
        tally.reach(round as u64 * CALLS_PER_MOVE).await;
        if round % 100 == 99 {
            println!("{} moves: {}; memory {:?} KiB", round + 1, tally.counts, memory());
        }
    }
    tally.reach(moves as u64 * CALLS_PER_MOVE).await;
    let after = memory();
    let counts = tally.finish().await;
    let stalls = counts.longest_in(&spans);
    let mut took: Vec<Duration> = spans.iter().map(|(began, ended)| *ended - *began).collect();
    took.sort_unstable();
    let at = |all: &[Duration], percent: usize| all[(all.len() - 1) * percent / 100];
    println!("{moves} moves: {counts}");
    println!(
        "slowest call per move (0 if below 20 ms): p50 {:?}, p99 {:?}, max {:?}",
        at(&stalls, 50),
        at(&stalls, 99),
        at(&stalls, 100)
    );
    println!("move duration: p50 {:?}, p99 {:?}, max {:?}", at(&took, 50), at(&took, 99), at(&took, 100));
    println!("memory in KiB: {before:?} before, {after:?} after");
    assert_eq!(counts.failures(), [""; 0]);
    assert_eq!((counts.lost(), counts.twice()), (0, 0));
    for (before, after) in before.iter().zip(&after) {
        assert!(after * 10 <= before * 11, "memory grew from {before} to {after} KiB");
    }
}

#[tokio::test]
#[ignore = "takes many minutes"]
async fn fifty_owner_crashes_lose_no_more_than_allowed() {
    owner_crashes(Scenario::start(Class::Durable, &[]).await, LEASE, 25).await;
    owner_crashes(Scenario::start(Class::PreCopied, &[]).await, LEASE, 25).await;
}

#[tokio::test]
#[ignore = "takes many minutes"]
async fn any_node_may_crash_at_any_step_of_a_move() {
    let delays = [0, 5, 10, 20, 30, 45, 60, 80, 100, 130, 170, 250];
    for class in [Class::Durable, Class::PreCopied] {
        for victim in VICTIMS {
            crashes_during_moves(Scenario::start(class, &[SHORT_LEASE]).await, &[victim], &delays).await;
        }
    }
}

/// The other nodes must keep their leases while the leadership changes.
#[tokio::test]
#[ignore = "takes many minutes"]
async fn leader_may_crash_during_a_move_with_default_lease() {
    let delays = [0, 30, 60, 100, 150, 200];
    crashes_during_moves(Scenario::start(Class::Durable, &[]).await, &[Victim::Leader], &delays).await;
}

#[tokio::test]
#[ignore = "takes many minutes"]
async fn owner_frozen_past_default_lease_acknowledges_nothing() {
    for _ in 0..5 {
        frozen(&[], LEASE).await;
    }
}

#[tokio::test]
#[ignore = "takes more than a minute"]
async fn owner_paused_within_its_lease_stays_owner() {
    const PAUSE: Duration = Duration::from_secs(3);
    // Durable state is not used because database requests would time out during the pause.
    let scenario = Scenario::start(Class::PreCopied, &[]).await;
    let Roles { leader, source, .. } = scenario.roles().await;
    let before = scenario.epoch(leader).await;
    let callers = scenario.callers();
    let mut froze = Vec::new();
    for _ in 0..10 {
        callers.more(500, LIMIT).await;
        scenario.fleet.freeze(source);
        froze.push(Instant::now());
        sleep(PAUSE).await;
        scenario.fleet.thaw(source);
    }
    callers.more(500, LIMIT).await;
    assert_eq!(scenario.epoch(leader).await, before, "unexpected failover");
    let history = callers.finish().await;
    let stalls = history.stalls(&froze, PAUSE);
    println!("{} pauses of {PAUSE:?}: {stalls}", froze.len());
    assert_eq!(history.failures(), [""; 0]);
    assert!(stalls.longest() < PAUSE + SECOND / 2, "{stalls}");
    scenario.check(&history, Losses::None).await;
}

/// Starving the owner may slow down calls or cause a failover. Starving any other node must have no effect.
#[tokio::test]
#[ignore = "takes a minute"]
async fn cpu_starved_node_harms_no_other() {
    const SPAN: Duration = Duration::from_secs(20);
    let scenario = Scenario::start(Class::Durable, &[]).await;
    let Roles { leader, source, target } = scenario.roles().await;
    for starved in [target, source] {
        let mut callers = Callers::new(&format!("while {starved} starves, "), LIMIT);
        for at in (0..3).filter(|at| *at != starved) {
            for number in 0..4 {
                callers.add(&format!("{at} {number}"), scenario.fleet.node(at).channel());
            }
        }
        let before = scenario.epoch(leader).await;
        let starving = scenario.fleet.node(starved).starve(10);
        let began = Instant::now();
        sleep(SPAN).await;
        drop(starving);
        callers.more(100, LIMIT).await;
        let after = scenario.epoch(leader).await;
        let history = callers.finish().await;
        let stalls = history.stalls(&[began], SPAN);
        println!(
            "node {starved} limited to 10% of a core (owner: node {source}): {} failovers, {stalls}",
            after - before
        );
        assert_eq!(history.unmarked(), [""; 0]);
        if starved == target {
            assert_eq!((after, history.failures()), (before, Vec::new()));
            assert!(stalls.longest() < SECOND, "{stalls}");
        }
        scenario.check(&history, Losses::None).await;
    }
}
