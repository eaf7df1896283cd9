//! The same at length, most of it with the settings that nodes have by default: `faults.sh` runs these.

use outpost_tests::tally::Tally;

use super::*;

/// By default.
const LEASE: Duration = Duration::from_secs(8);
/// As many as `MOVES` says, or a thousand; with a thousand calls for each.
fn moves() -> usize {
    std::env::var("MOVES").map_or(1_000, |moves| moves.parse().expect("MOVES is a number"))
}

const CALLS_PER_MOVE: u64 = 1_000;
/// Until memory is what it will be: the log is as long by then as it gets, and so is what is remembered of events.
const WARM_UP: usize = 1_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes many minutes"]
async fn thousand_moves_lose_none_of_a_million_calls() {
    let scene = Scene::start(Class::PreCopied, &[]).await;
    scene.fill(MIB).await;
    let Roles { leader, source, target } = scene.roles().await;
    let channels = (0..24).map(|number| scene.fleet.node(number % 3).channel()).collect();
    let tally = Tally::start(channels, LIMIT);
    let memory = || -> Vec<u64> { scene.fleet.nodes().iter().map(|node| node.memory() >> 10).collect() };
    let moves = WARM_UP + moves();
    let mut spans = Vec::new();
    let mut before = Vec::new();
    for round in 0..moves {
        if round == WARM_UP {
            before = memory();
        }
        let began = Instant::now();
        scene.fleet.move_module(leader, "store", [target, source][round % 2]).await;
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
        "longest call about a move (0 if below 20 ms): p50 {:?}, p99 {:?}, at most {:?}",
        at(&stalls, 50),
        at(&stalls, 99),
        at(&stalls, 100)
    );
    println!("a move: p50 {:?}, p99 {:?}, at most {:?}", at(&took, 50), at(&took, 99), at(&took, 100));
    println!("memory in KiB: {before:?} before, {after:?} after");
    assert_eq!(counts.failures(), [""; 0]);
    assert_eq!((counts.lost(), counts.twice()), (0, 0));
    for (before, after) in before.iter().zip(&after) {
        assert!(after * 10 <= before * 11, "memory has grown from {before} to {after} KiB");
    }
}

#[tokio::test]
#[ignore = "takes many minutes"]
async fn fifty_owner_crashes_lose_no_more_than_allowed() {
    deaths(Scene::start(Class::Durable, &[]).await, LEASE, 25).await;
    deaths(Scene::start(Class::Checkpointed, &[]).await, LEASE, 25).await;
}

#[tokio::test]
#[ignore = "takes many minutes"]
async fn any_node_may_crash_at_any_step_of_a_move() {
    let delays = [0, 5, 10, 20, 30, 45, 60, 80, 100, 130, 170, 250];
    for class in [Class::Durable, Class::PreCopied] {
        for victim in VICTIMS {
            deaths_amid_moves(Scene::start(class, &[SHORT_LEASE]).await, &[victim], &delays).await;
        }
    }
}

/// Owners must not lose their leases over it, if an election is quick enough.
#[tokio::test]
#[ignore = "takes many minutes"]
async fn leader_may_crash_during_a_move_with_default_lease() {
    let delays = [0, 30, 60, 100, 150, 200];
    deaths_amid_moves(Scene::start(Class::Durable, &[]).await, &[Victim::Leader], &delays).await;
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
    // A database would not be waited for so long.
    let scene = Scene::start(Class::PreCopied, &[]).await;
    let Roles { leader, source, .. } = scene.roles().await;
    let before = scene.epoch(leader).await;
    let callers = scene.callers();
    let mut froze = Vec::new();
    for _ in 0..10 {
        callers.more(500, LIMIT).await;
        scene.fleet.freeze(source);
        froze.push(Instant::now());
        sleep(PAUSE).await;
        scene.fleet.thaw(source);
    }
    callers.more(500, LIMIT).await;
    assert_eq!(scene.epoch(leader).await, before, "somebody took over");
    let history = callers.finish().await;
    let stalls = history.stalls(&froze, PAUSE);
    println!("{} pauses of {PAUSE:?}: {stalls}", froze.len());
    assert_eq!(history.failures(), [""; 0]);
    assert!(stalls.longest() < PAUSE + SECOND / 2, "{stalls}");
    scene.check(&history, Losses::None).await;
}

/// Where it has the store, callers wait longer, or another node takes over; where it has nothing, nobody notices.
#[tokio::test]
#[ignore = "takes a minute"]
async fn cpu_starved_node_harms_no_other() {
    const SPAN: Duration = Duration::from_secs(20);
    let scene = Scene::start(Class::Durable, &[]).await;
    let Roles { leader, source, target } = scene.roles().await;
    for starved in [target, source] {
        let mut callers = Callers::new(&format!("while {starved} starves, "), LIMIT);
        for at in (0..3).filter(|at| *at != starved) {
            for number in 0..4 {
                callers.add(&format!("{at} {number}"), scene.fleet.node(at).channel());
            }
        }
        let before = scene.epoch(leader).await;
        let Some(starving) = scene.fleet.node(starved).starve(10) else { return };
        let began = Instant::now();
        sleep(SPAN).await;
        drop(starving);
        callers.more(100, LIMIT).await;
        let after = scene.epoch(leader).await;
        let history = callers.finish().await;
        let stalls = history.stalls(&[began], SPAN);
        println!(
            "a tenth of a core for node {starved} of {source}, the owner: {} take-overs, {stalls}",
            after - before
        );
        assert_eq!(history.unmarked(), [""; 0]);
        if starved == target {
            assert_eq!((after, history.failures()), (before, Vec::new()));
            assert!(stalls.longest() < SECOND, "{stalls}");
        }
        scene.check(&history, Losses::None).await;
    }
}
