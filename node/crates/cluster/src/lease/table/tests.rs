use std::sync::Arc;

use outpost_placement::scheduler::world::node_record;

use super::*;
use crate::Member;

const LEASE: Duration = Duration::from_secs(8);

/// Three processes, of which `a` is the oldest, as watched by `c`.
struct World {
    table: LeaseTable,
    state: State,
    members: Members,
    rows: BTreeMap<&'static str, LeaseRow>,
    now: Instant,
}

fn process(name: &str) -> Incarnation {
    Incarnation { node: NodeId::parse(name).unwrap(), generation: name.as_bytes()[0].into() }
}

impl World {
    fn new() -> Self {
        let table = LeaseTable::new(process("c"), LEASE);
        let mut world = Self {
            table,
            state: State::default(),
            members: Members::new(),
            rows: BTreeMap::new(),
            now: Instant::now(),
        };
        for name in ["a", "b", "c"] {
            let Incarnation { node, generation } = process(name);
            world.state.nodes.insert(node.clone(), node_record(generation, BTreeMap::new()));
            let member = Member { alive: true, ..Member::new(generation, "127.0.0.1:1".parse().unwrap()) };
            world.members.insert(node, Arc::new(member));
            world
                .rows
                .insert(name, LeaseRow { is_leased: true, is_outnumbered: false, ..LeaseRow::missing(process(name)) });
        }
        world.run(1, "abc");
        world
    }

    /// Reads the rows once a second, while the named processes renew theirs.
    fn run(&mut self, seconds: u64, renewing: &str) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            for (_, row) in self.rows.iter_mut().filter(|(name, _)| renewing.contains(**name)) {
                row.sequence += 1;
            }
            self.table.observe(self.now, self.rows.values().cloned().collect(), &self.state, &self.members);
        }
    }

    fn row(&mut self, name: &str) -> &mut LeaseRow {
        self.rows.get_mut(name).unwrap()
    }

    fn is_expired(&self, name: &str) -> bool {
        self.table.expired(self.now, &process(name)).is_some()
    }

    fn leader(&self) -> (String, LeaderContact) {
        let Leadership { leader, contact, .. } = self.table.leadership(self.now, &self.state);
        (leader.unwrap().to_string(), contact)
    }
}

#[test]
fn lease_expires_once_its_row_has_been_unchanged_for_its_duration() {
    let mut world = World::new();
    world.row("b").lease = LEASE * 2;
    world.run(1, "abc");
    world.run(7, "c");
    assert!(!world.is_expired("a"));
    world.run(1, "c");
    assert!(world.is_expired("a") && !world.is_expired("b") && !world.is_expired("c"));
    world.run(8, "c");
    assert!(world.is_expired("b"));
}

#[test]
fn every_node_gets_a_whole_lease_after_an_outage_or_a_failover() {
    let outage: fn(&mut World) = |world| world.now += LEASE * 10;
    let failover: fn(&mut World) = |world| world.state.store.changed_at += 1;
    for interrupt in [outage, failover] {
        let mut world = World::new();
        world.run(6, "c");
        interrupt(&mut world);
        assert!(!world.is_expired("a"));
        world.run(8, "c");
        assert!(!world.is_expired("a"));
        world.run(1, "c");
        assert!(world.is_expired("a"));
    }
}

#[test]
fn released_lease_expires_at_once() {
    let mut world = World::new();
    world.row("b").is_leased = false;
    world.run(1, "abc");
    assert!(world.is_expired("b"));
    assert!(world.table.view(world.now, &world.state).running_without_lease.contains(&process("b")));
}

#[test]
fn any_survivor_becomes_the_leader_before_the_leases_expire() {
    let mut world = World::new();
    world.members.clear();
    world.run(3, "c");
    assert_eq!(world.leader(), ("a".to_owned(), LeaderContact::Silent));
    assert!(
        !world.table.is_outnumbered(world.now, &world.state),
        "crashed nodes are not the other side of a partition"
    );
    world.run(1, "c");
    assert_eq!(world.leader(), ("c".to_owned(), LeaderContact::Connected));
}

#[test]
fn larger_side_of_a_partition_leads() {
    let mut world = World::new();
    world.members.remove(&process("a").node);
    world.run(3, "abc");
    assert!(!world.table.is_outnumbered(world.now, &world.state));
    assert_eq!(world.leader(), ("a".to_owned(), LeaderContact::Searching));
    world.row("a").is_outnumbered = true;
    world.run(1, "abc");
    assert_eq!(world.leader(), ("b".to_owned(), LeaderContact::Connected));

    world.members.remove(&process("b").node);
    world.run(5, "abc");
    assert!(world.table.is_outnumbered(world.now, &world.state));
    assert_eq!(world.leader(), ("b".to_owned(), LeaderContact::CutOffFromMajority));
}

#[test]
fn claim_only_wins_against_a_leader_without_a_majority() {
    let mut world = World::new();
    world.row("c").claim = world.table.next_claim();
    world.row("c").is_outnumbered = true;
    world.run(1, "abc");
    assert_eq!(world.leader().0, "a");
    world.row("a").is_outnumbered = true;
    world.row("b").is_outnumbered = true;
    world.run(1, "abc");
    assert_eq!(world.leader().0, "c");
}

#[test]
fn probes_override_gossip() {
    for probe in [Probe::Unanswered, Probe::OneWay] {
        let mut world = World::new();
        world.table.record_probe(&process("a"), probe);
        world.run(5, "abc");
        assert_eq!(world.leader(), ("a".to_owned(), LeaderContact::CutOffFromMajority));
        world.members.clear();
        world.table.record_probe(&process("a"), Probe::TwoWay);
        world.run(1, "abc");
        assert_eq!(world.leader(), ("a".to_owned(), LeaderContact::Connected));
    }
}

#[test]
fn leader_that_returns_has_time_to_become_reachable() {
    let pause: fn(&mut World) = |world| world.run(20, "bc");
    let partition: fn(&mut World) = |world| {
        world.row("a").is_outnumbered = true;
        world.run(20, "abc");
        world.row("a").is_outnumbered = false;
    };
    for leave in [pause, partition] {
        let mut world = World::new();
        world.table.record_probe(&process("a"), Probe::Unanswered);
        leave(&mut world);
        world.run(4, "abc");
        assert_eq!(world.leader(), ("a".to_owned(), LeaderContact::Searching));
        world.run(1, "abc");
        assert_eq!(world.leader(), ("a".to_owned(), LeaderContact::CutOffFromMajority));
    }
}
