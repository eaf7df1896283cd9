//! Networks that fail between nodes: each has one of its own, and the test hears all of them.

use std::collections::BTreeSet;

use outpost_tests::{
    network::{HUB, Network},
    processes::{node, seen},
};

use super::*;

/// Such a network, with a store, whose database is where the test is.
async fn scene(nodes: usize, class: Class, settings: &[&str]) -> Option<(Network, Scene)> {
    let network = Network::of(nodes)?;
    let fleet = network.fleet(PROGRAM, &[&[STAY], settings].concat());
    Some((network, Scene::of(fleet, class, HUB.into()).await))
}

#[tokio::test]
#[ignore = "slow"]
async fn move_between_disconnected_nodes_is_aborted_harmlessly() {
    let settings = [SHORT_LEASE, "cluster.move_timeout=5s"];
    let Some((network, scene)) = scene(3, Class::Durable, &settings).await else { return };
    let Roles { leader, source, target } = scene.roles().await;
    let callers = scene.callers();
    callers.more(200, LIMIT).await;
    network.cut_between(source, target);
    let cut = Instant::now();
    scene.fleet.start_move(leader, "store", target).await.unwrap();
    let name = scene.fleet.node(source).name.clone();
    scene.home(leader, Duration::from_secs(30), |owner| owner == name).await;
    println!("the move was given up after {:?}", cut.elapsed());
    network.heal();
    scene.fleet.settled(target, 3, START).await;
    callers.more(200, LIMIT).await;
    let history = callers.finish().await;
    // Whose calls can't get to the source.
    let target = scene.fleet.node(target).name.clone();
    let failed = history.calls().iter().filter(|call| call.served().is_none() && !call.client.starts_with(&target));
    let failed: Vec<String> = failed.map(|call| history.tell(call)).collect();
    assert_eq!(failed, [""; 0], "the source served on");
    scene.check(&history, Losses::None).await;
}

/// How an owner and each of the others are cut off.
type Cut = fn(&Network, usize, usize);

/// Where only one way is lost, its calls go on to be run, and their answers don't arrive.
#[tokio::test]
#[ignore = "slow"]
async fn owner_cut_off_in_any_way_stops_and_is_replaced() {
    let Some((network, scene)) = scene(3, Class::Durable, &[SHORT_LEASE]).await else { return };
    let ways: [(&str, Cut); 4] = [
        ("it is cut off", |network, owner, other| network.cut_between(owner, other)),
        ("it hears nobody", |network, owner, other| network.lose(other, owner)),
        ("nobody hears it", |network, owner, other| network.lose(owner, other)),
        ("only gossip gets through", |network, owner, other| network.cut_streams(owner, other)),
    ];
    for (how, cut) in ways {
        let Roles { leader, source, target } = scene.roles().await;
        let epoch = scene.epoch(leader).await;
        let callers = scene.callers_of(&format!("{how}: "));
        callers.more(100, LIMIT).await;
        let lost = Instant::now();
        for other in [leader, target] {
            cut(&network, source, other);
        }
        let name = scene.fleet.node(source).name.clone();
        let (_, view) = scene.home(leader, PROMISED, |owner| owner != name).await;
        let alive = node(&view, &name).map(|node| node.state.clone());
        callers.more(200, LIMIT).await;
        network.heal();
        for at in 0..3 {
            scene.fleet.settled(at, 3, START).await;
        }
        callers.more(100, LIMIT).await;
        let history = callers.finish().await;
        let own = history.calls().iter().filter(|call| call.served().is_some_and(|served| served.epoch == epoch));
        let last = own.map(|call| call.ended).max().expect("it was the owner").saturating_duration_since(lost);
        let again = history.served_again(lost).expect("somebody serves");
        println!("{how}: it acknowledged for {last:.1?}, others after {again:.1?}; seen as {alive:?}");
        assert!(last < LEASE, "it served without a lease");
        assert!(again < PROMISED);
        assert_eq!(history.unmarked(), [""; 0]);
        scene.check(&history, Losses::None).await;
    }
    println!("writes that the database refused: {:?}", scene.database.as_ref().map(Database::refused));
}

#[tokio::test]
#[ignore = "slow"]
async fn two_nodes_that_reach_only_the_third_have_one_leader() {
    let Some((network, scene)) = scene(3, Class::Durable, &[SHORT_LEASE]).await else { return };
    bridge(&network, &scene, Duration::from_secs(12)).await;
}

/// Two halves can't hear each other, and one node hears both: whoever has no leader asks it for its vote, again and again.
async fn bridge(network: &Network, scene: &Scene, span: Duration) {
    let count = scene.fleet.nodes().len();
    let Roles { leader, source, target: shared } = scene.roles().await;
    // In turns, from the leader on.
    let with_leader = |index: &usize| ((index + count - leader) % count).is_multiple_of(2);
    let (with_leader, with_source): (Vec<usize>, Vec<usize>) =
        (0..count).filter(|index| *index != shared).partition(with_leader);
    assert!(with_leader.contains(&leader) && with_source.contains(&source));
    let callers = scene.callers();
    callers.more(200, LIMIT).await;
    let term = scene.fleet.until(shared, "a leader", ELECTION, |view| !view.leader.is_empty()).await.term;
    let cut = Instant::now();
    for (one, other) in with_leader.iter().flat_map(|one| with_source.iter().map(move |other| (*one, *other))) {
        network.cut_between(one, other);
    }
    let name = scene.fleet.node(source).name.clone();
    scene.home(shared, PROMISED, |owner| owner != name).await;
    let taken_over = cut.elapsed();
    // These calls count towards the span. After it, they could make a short cut outlast the deadline of the calls that wait.
    callers.more(200, LIMIT).await;
    sleep(span.saturating_sub(cut.elapsed())).await;
    let view = scene.fleet.until(shared, "a leader", ELECTION, |view| !view.leader.is_empty()).await;
    let elections = view.term - term;
    network.heal();
    let healed = Instant::now();
    for at in 0..count {
        scene.fleet.settled(at, count, START).await;
    }
    println!(
        "{elections} elections in {span:?}, taken over after {taken_over:.1?}, whole after {:.1?}",
        healed.elapsed()
    );
    assert!(elections <= 1 + span.as_secs() / 60, "{elections} elections");
    callers.more(200, LIMIT).await;
    let history = callers.finish().await;
    assert_eq!(history.unmarked(), [""; 0]);
    scene.check(&history, Losses::None).await;
}

// The same at length

mod long {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// For so many minutes, or as many as `MINUTES` says.
    fn minutes(count: u32) -> Duration {
        MINUTE * std::env::var("MINUTES").map_or(count, |minutes| minutes.parse().expect("MINUTES is a number"))
    }

    #[tokio::test]
    #[ignore = "takes a minute"]
    async fn large_state_is_served_while_moving_over_a_slow_link() {
        let Some((network, scene)) = scene(3, Class::PreCopied, &["cluster.move_timeout=2m"]).await else { return };
        scene.fill(256 * MIB).await;
        let Roles { leader, target, .. } = scene.roles().await;
        let callers = scene.callers();
        callers.more(1000, LIMIT).await;
        network.narrow(100);
        callers.more(1000, LIMIT).await;
        let began = Instant::now();
        scene.fleet.start_move(leader, "store", target).await.unwrap();
        let name = scene.fleet.node(target).name.clone();
        scene.home(leader, 2 * MINUTE, |owner| owner == name).await;
        let took = began.elapsed();
        callers.more(1000, LIMIT).await;
        network.heal();
        let history = callers.finish().await;
        let stalls = history.stalls(&[began], took);
        println!("256 MiB at 100 Mbit/s: moved within {took:.1?}; {stalls}");
        assert!(took > Duration::from_secs(20), "the link was not slow");
        assert!(stalls.longest() < SECOND, "{stalls}");
        assert_eq!(history.failures(), [""; 0]);
        scene.check(&history, Losses::None).await;
    }

    #[tokio::test]
    #[ignore = "takes minutes"]
    async fn two_halves_that_share_one_node_have_one_leader() {
        let voters = r#"cluster.initial_voters=["node-1", "node-2", "node-3", "node-4", "node-5"]"#;
        // One half can't reach the new owner. Its nodes must give a call up before the client does.
        let Some((network, scene)) = scene(5, Class::Durable, &[voters, "cluster.max_call_wait=10s"]).await else {
            return;
        };
        bridge(&network, &scene, minutes(2)).await;
    }

    #[tokio::test]
    #[ignore = "takes minutes"]
    async fn owner_on_a_flapping_link_is_rarely_replaced() {
        let Some((network, scene)) = scene(3, Class::Durable, &[]).await else { return };
        let Roles { leader, source, .. } = scene.roles().await;
        let callers = scene.callers();
        callers.more(200, LIMIT).await;
        let before = scene.epoch(leader).await;
        let began = Instant::now();
        let span = minutes(5);
        while began.elapsed() < span {
            network.cut_off(source);
            sleep(SECOND).await;
            network.heal();
            sleep(SECOND).await;
        }
        let changes = scene.epoch(leader).await - before;
        callers.more(200, LIMIT).await;
        let history = callers.finish().await;
        let failed = history.failures().len() as f64 / history.calls().len() as f64;
        println!("{changes} other owners, {:.2} % of calls failed; {}", failed * 100.0, history.stalls(&[began], span));
        assert_eq!(history.unmarked(), [""; 0]);
        assert!(changes <= 2 && failed <= 0.05, "{changes} other owners, {failed} of calls failed");
        scene.check(&history, Losses::None).await;
    }

    /// There and back takes 100 to 300 ms. Where it takes more than 250 each time, nobody can lead: the log's leader waits no
    /// longer for an answer.
    #[tokio::test]
    #[ignore = "takes a minute"]
    async fn distant_nodes_are_not_taken_for_dead() {
        let Some((network, scene)) = scene(3, Class::PreCopied, &[]).await else { return };
        let Roles { leader, source, target } = scene.roles().await;
        scene.fill(MIB).await;
        network.delay(&(Duration::from_millis(50)..Duration::from_millis(150)), 0.05);
        let callers = scene.callers();
        let all: BTreeSet<String> = scene.fleet.nodes().iter().map(|node| node.name.clone()).collect();
        let mut watching = JoinSet::new();
        for at in scene.fleet.nodes() {
            let all = all.clone();
            let missing =
                move |view: &Cluster| all.iter().any(|name| node(view, name).is_none_or(|node| node.state != "ready"));
            watching.spawn(seen(at.admin, MINUTE, missing));
        }
        for round in 0..6 {
            let took = scene.fleet.move_module(leader, "store", [target, source][round % 2]).await;
            println!("a move took {took:.1?}");
            callers.more(50, LIMIT).await;
        }
        while let Some(watched) = watching.join_next().await {
            if let Ok(view) = watched.unwrap() {
                panic!("a node was taken for dead: {:?}", view.nodes);
            }
        }
        let history = callers.finish().await;
        network.heal();
        let mut took: Vec<Duration> = history.calls().iter().map(|call| call.ended - call.sent).collect();
        took.sort_unstable();
        let at = |percent: usize| took[(took.len() - 1) * percent / 100];
        println!("calls took p50 {:.1?}, p99 {:.1?}, at most {:.1?}", at(50), at(99), at(100));
        assert!(at(99) < Duration::from_secs(5));
        assert_eq!(history.unmarked(), [""; 0]);
        scene.check(&history, Losses::None).await;
    }
}
