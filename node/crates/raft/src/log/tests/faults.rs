//! Tests of the placement log under crashes, network partitions and disk failures.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_leader_grants_no_lease_and_commits_nothing() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<3>().await;
    let nodes = cluster(&gossip, &dirs).await;
    let all: Vec<&TestNode> = nodes.iter().collect();
    let alone = leader_of(&all).unwrap();
    let rest: Vec<&TestNode> = all.iter().copied().filter(|node| node.node != alone.node).collect();
    assert!(matches!(alone.log.renew(0).await, Ok(LeaseResponse::Granted { .. })));
    gossip.partition(&[&alone.node]);
    assert!(alone.log.renew(0).await.is_err(), "a lease should not be granted without a quorum");
    let term = alone.leadership().term;
    let command = Command::Cordon { node: alone.node.clone(), cordoned: true };
    let mut writes = JoinSet::new();
    let log = alone.log.clone();
    writes.spawn(async move { log.propose_in_term(term, command).await });
    wait("the isolated leader steps down", &all, || !alone.leadership().is_me).await;
    wait("the others have a leader", &rest, || leader_of(&rest).is_some()).await;
    rest[0].cordon(true).await;
    gossip.partition(&[]);
    let written = writes.join_next().await.unwrap().unwrap();
    assert!(matches!(written, Err(ProposeError::NotLeader | ProposeError::Unknown { .. })), "{written:?}");
    wait("the states converge", &all, || all.iter().all(|node| node.state() == rest[0].state())).await;
    assert!(!alone.state().nodes[&alone.node].cordoned, "the isolated leader's proposal should be discarded");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_voter_loses_leader_without_increasing_term() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<3>().await;
    let nodes = cluster(&gossip, &dirs).await;
    let alone = nodes.iter().find(|node| node.leadership().role == RaftRole::Voter).unwrap();
    gossip.partition(&[&alone.node]);
    let term = alone.log.inner.shared.metrics().current_term;
    // By the time the voter gives up on the leader, it has already attempted an election.
    wait("the voter has no leader", &[alone], || alone.leadership().leader.is_none()).await;
    assert_eq!(alone.log.inner.shared.metrics().current_term, term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_to_dead_voter_triggers_an_election() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<3>().await;
    let mut nodes = cluster(&gossip, &dirs).await;
    let successor = nodes.remove(nodes.iter().position(|node| node.leadership().role == RaftRole::Voter).unwrap());
    let successor_id = successor.log.inner.shared.me();
    successor.kill().await;
    let rest: Vec<&TestNode> = nodes.iter().collect();
    wait("a leader is elected", &rest, || leader_of(&rest).is_some()).await;
    let leader = leader_of(&rest).unwrap();
    let term = leader.leadership().term;
    leader.log.inner.shared.raft.trigger().transfer_leader(successor_id).await.unwrap();
    wait("a leader is elected in a later term", &rest, || {
        leader_of(&rest).is_some_and(|next| next.leadership().term > term)
    })
    .await;
    rest[0].cordon(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crashed_leader_lease_is_measured_from_last_contact() {
    let gossip = FakeGossip::default();
    let dirs = dirs::<3>().await;
    let mut nodes = cluster(&gossip, &dirs).await;
    let leader = nodes.remove(nodes.iter().position(|node| node.leadership().is_me).unwrap());
    let crashed = Incarnation { node: leader.node.clone(), generation: 1 };
    let asked = Instant::now();
    assert!(matches!(leader.log.renew(0).await, Ok(LeaseResponse::Granted { .. })));
    leader.kill().await;
    let rest: Vec<&TestNode> = nodes.iter().collect();
    wait("the others have a leader", &rest, || leader_of(&rest).is_some()).await;

    let leases = leader_of(&rest).unwrap().log.leases();
    let lease = timing().lease;
    let other = Incarnation { node: name("z"), generation: 1 };
    let end = |node: &Incarnation| {
        let mut times = (0..).map(|millis| asked + Duration::from_millis(millis));
        times.find(|time| leases.expired(*time, node)).unwrap()
    };
    assert!(end(&crashed) >= asked + lease, "the last lease should run for its full duration");
    assert!(end(&crashed) + timing().election_min < end(&other), "the election time should count towards the lease");
}

/// A deterministic pseudorandom number generator.
struct SeededRng(u64);

impl SeededRng {
    fn roll(&mut self, sides: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % sides
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_crashes_and_partitions() {
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(7);
    let rounds = std::env::var("ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(8);
    let mut rng = SeededRng(seed);
    let gossip = FakeGossip::default();
    let dirs = dirs::<5>().await;
    let mut nodes: Vec<Option<TestNode>> = cluster(&gossip, &dirs).await.into_iter().map(Some).collect();

    let acknowledged: Arc<Mutex<Vec<ModuleName>>> = Arc::default();
    let logs: Arc<Mutex<Vec<Option<Log>>>> =
        Arc::new(Mutex::new(nodes.iter().map(|node| node.as_ref().map(|node| node.log.clone())).collect()));
    let mut writers = JoinSet::new();
    for writer in 0..3 {
        let acknowledged = acknowledged.clone();
        let logs = logs.clone();
        writers.spawn(async move {
            for turn in 0usize.. {
                let log = logs.lock().unwrap()[(turn + writer) % 5].clone();
                let Some(log) = log else {
                    sleep(Duration::from_millis(5)).await;
                    continue;
                };
                let module = ModuleName::parse(&format!("m-{writer}-{turn}")).unwrap();
                let change = AssignmentChange::Replicate([name("a")].into());
                let command = Command::Assignment { module: module.clone(), expect: 0, change, reason: String::new() };
                let proposal = Proposal::new(Timestamp(1), "test".to_owned(), command);
                // A rejection also counts as success, since it means that an earlier attempt was applied but its
                // response was lost.
                if log.propose(proposal).await.is_ok() {
                    acknowledged.lock().unwrap().push(module);
                }
                sleep(Duration::from_millis(3)).await;
            }
        });
    }

    for round in 0..rounds {
        let at = rng.roll(5);
        let pause = Duration::from_millis(100 + rng.roll(600) as u64);
        if rng.roll(2) == 0 {
            let gone = nodes[at].take().unwrap();
            let node = gone.node.clone();
            let raft_id = gone.log.inner.shared.me();
            logs.lock().unwrap()[at] = None;
            gone.kill().await;
            sleep(pause).await;
            let dir = Some(dirs[at].path());
            let initial_voters = &["a", "b", "c"];
            let generation = 2 + round;
            let setup = TestNodeConfig {
                dir,
                generation,
                initial_voters,
                seeds: true,
                ..TestNodeConfig::new(node.as_str(), raft_id)
            };
            let back = setup.start(&gossip).await;
            logs.lock().unwrap()[at] = Some(back.log.clone());
            nodes[at] = Some(back);
        } else {
            let node = nodes[at].as_ref().unwrap().node.clone();
            gossip.partition(&[&node]);
            sleep(pause).await;
            gossip.partition(&[]);
        }
    }
    writers.shutdown().await;
    let all: Vec<&TestNode> = nodes.iter().flatten().collect();
    wait("a leader is elected", &all, || leader_of(&all).is_some()).await;
    leader_of(&all).unwrap().cordon(true).await;
    wait("the states converge", &all, || all.iter().all(|node| node.state() == all[0].state())).await;
    let acknowledged = acknowledged.lock().unwrap();
    let state = all[0].state();
    assert!(!acknowledged.is_empty());
    let lost: Vec<&ModuleName> =
        acknowledged.iter().filter(|module| !state.assignments.contains_key(*module)).collect();
    assert!(lost.is_empty(), "seed {seed}: {lost:?} of {} acknowledged writes were lost", acknowledged.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_failure_stops_the_log() {
    let gossip = FakeGossip::default();
    let [dir] = dirs::<1>().await;
    let a = TestNodeConfig { dir: Some(dir.path()), ..TestNodeConfig::new("a", 11) }.start(&gossip).await;
    a.register(1).await;
    // Simulate a disk failure by closing the store, which makes all further writes fail.
    a.log.inner.shared.store.close().await;
    let command = Command::Cordon { node: a.node.clone(), cordoned: true };
    let proposal = Proposal::new(Timestamp(1), "test".to_owned(), command);
    let response = a.log.propose(proposal).await;
    assert!(matches!(response, Err(ProposeError::Ended(_) | ProposeError::Unknown { .. })), "{response:?}");
    let reason = timeout(TEST_TIMEOUT, a.log.ended()).await.unwrap();
    assert!(reason.contains("closed"), "{reason}");
    assert!(a.log.status().contains("has stopped"), "{}", a.log.status());
}
