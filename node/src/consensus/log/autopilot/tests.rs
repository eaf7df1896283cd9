use proptest::prelude::*;

use super::*;

fn set(ids: &[RaftId]) -> BTreeSet<RaftId> {
    ids.iter().copied().collect()
}

fn good(raft_id: RaftId) -> NodeFacts {
    NodeFacts { name: format!("n{raft_id}"), persistent: true, alive: true, spare: true, ..NodeFacts::default() }
}

fn facts(voters: &[RaftId], nodes: impl IntoIterator<Item = RaftId>) -> VoterFacts {
    let nodes = nodes.into_iter().map(|raft_id| {
        let votes = voters.contains(&raft_id);
        (raft_id, NodeFacts { close: votes, told: votes, ..good(raft_id) })
    });
    VoterFacts { me: voters[0], set: 0, max: 5, configs: vec![set(voters)], learners: set(&[]), nodes: nodes.collect() }
}

/// Carries out a step, as Raft would.
fn carry_out(facts: &mut VoterFacts, step: Step) {
    match step {
        Step::Finish(voters) => facts.configs = vec![voters],
        Step::Learn(raft_id) => {
            facts.learners.insert(raft_id);
            if let Some(facet) = facts.nodes.get_mut(&raft_id) {
                facet.close = true;
                facet.told = true;
            }
        }
        Step::Vote(voters) => {
            let old = facts.configs[0].clone();
            facts.learners.retain(|raft_id| !voters.contains(raft_id));
            facts.learners.extend(old.difference(&voters));
            if !voters.contains(&facts.me) {
                facts.me = *voters.first().unwrap();
            }
            facts.configs = vec![voters];
        }
        Step::HandOver(raft_id) => facts.me = raft_id,
        Step::Drop(raft_id) => drop(facts.learners.remove(&raft_id)),
        Step::Wait(_) => {}
    }
}

/// Takes steps until there is nothing to do.
fn settle(facts: &mut VoterFacts) -> Vec<Step> {
    let mut steps = Vec::new();
    for _ in 0..40 {
        match next(facts) {
            None | Some(Step::Wait(_)) => return steps,
            Some(step) => {
                steps.push(step.clone());
                carry_out(facts, step);
            }
        }
    }
    panic!("it never settles: {steps:?} {facts:?}");
}

#[test]
fn two_nodes_stay_at_one_voter() {
    assert_eq!(next(&facts(&[1], 1..=2)), None);
}

#[test]
fn one_voter_grows_to_three_in_one_change() {
    let mut facts = facts(&[1], 1..=3);
    assert_eq!(next(&facts), Some(Step::Learn(2)));
    facts.learners.insert(2);
    assert_eq!(next(&facts), Some(Step::Learn(3)), "both are added before either is waited for");
    facts.learners.insert(3);
    assert!(matches!(next(&facts), Some(Step::Wait(_))));
    facts.nodes.get_mut(&2).unwrap().close = true;
    facts.nodes.get_mut(&3).unwrap().close = true;
    assert_eq!(next(&facts), Some(Step::Vote(set(&[1, 2, 3]))));
}

#[test]
fn seven_nodes_have_five_voters_unless_there_is_a_limit() {
    let mut many = facts(&[1, 2, 3], 1..=7);
    settle(&mut many);
    assert_eq!(many.configs, [set(&[1, 2, 3, 4, 5])]);
    let mut few = VoterFacts { max: 3, ..facts(&[1, 2, 3], 1..=7) };
    assert_eq!(settle(&mut few), []);
}

#[test]
fn voter_set_does_not_shrink_by_itself() {
    let mut facts = facts(&[1, 2, 3, 4, 5], 1..=7);
    for gone in 4..=7 {
        facts.nodes.get_mut(&gone).unwrap().alive = false;
        facts.nodes.get_mut(&gone).unwrap().spare = false;
    }
    facts.nodes.get_mut(&5).unwrap().dead = true;
    assert_eq!(next(&facts), None);
}

#[test]
fn operator_may_shrink_the_voter_set() {
    let mut facts = VoterFacts { set: 1, ..facts(&[1, 2, 3], 1..=3) };
    facts.me = 2;
    settle(&mut facts);
    assert_eq!((facts.configs, facts.learners), (vec![set(&[2])], set(&[])), "the leader stays");
}

#[test]
fn a_dead_voter_is_swapped_for_a_spare() {
    let mut facts = facts(&[1, 2, 3], 1..=4);
    let dead = facts.nodes.get_mut(&2).unwrap();
    dead.alive = false;
    dead.spare = false;
    dead.close = false;
    assert_eq!(next(&facts), None, "it may come back");
    facts.nodes.get_mut(&2).unwrap().dead = true;
    assert_eq!(settle(&mut facts), [Step::Learn(4), Step::Vote(set(&[1, 3, 4])), Step::Drop(2)]);
}

#[test]
fn voters_stay_unchanged_without_healthy_majority() {
    let mut facts = facts(&[1, 2, 3], 1..=4);
    for dead in [2, 3] {
        let dead = facts.nodes.get_mut(&dead).unwrap();
        dead.alive = false;
        dead.spare = false;
        dead.close = false;
        dead.dead = true;
    }
    facts.learners.insert(4);
    facts.nodes.get_mut(&4).unwrap().close = true;
    assert!(matches!(next(&facts), Some(Step::Wait(_))), "{:?}", next(&facts));
}

#[test]
fn wiped_voter_is_replaced_by_its_new_raft_id() {
    let mut facts = facts(&[1, 2, 3], 1..=3);
    *facts.nodes.get_mut(&3).unwrap() = NodeFacts { name: "n3".to_owned(), retired: true, ..NodeFacts::default() };
    assert_eq!(next(&facts), None);
    // It has only just become ready.
    facts.nodes.insert(33, NodeFacts { name: "n3".to_owned(), spare: false, ready: true, ..good(33) });
    assert_eq!(settle(&mut facts), [Step::Learn(33), Step::Vote(set(&[1, 2, 33])), Step::Drop(3)]);
}

#[test]
fn begun_membership_change_is_finished_first() {
    let mut facts = facts(&[1, 2, 3], 1..=5);
    facts.configs = vec![set(&[1]), set(&[1, 2, 3])];
    assert_eq!(next(&facts), Some(Step::Finish(set(&[1, 2, 3]))));
}

/// Makes a node one that is about to end, or is drained.
fn goes(facts: &mut VoterFacts, raft_id: RaftId, ends: bool) {
    let facet = facts.nodes.get_mut(&raft_id).unwrap();
    facet.going = true;
    facet.ends = ends;
    facet.spare = false;
}

#[test]
fn draining_leader_hands_over_and_is_replaced() {
    let mut facts = facts(&[1, 2, 3], 1..=4);
    goes(&mut facts, 1, false);
    let steps = settle(&mut facts);
    assert_eq!(steps, [Step::Learn(4), Step::HandOver(2), Step::Vote(set(&[2, 3, 4])), Step::Drop(1)]);
}

/// A voter that stops will be back. Until then, its log counts if another one is lost.
#[test]
fn stopping_voter_keeps_vote_if_others_are_a_majority() {
    for spares in [3, 4] {
        let mut facts = facts(&[1, 2, 3], 1..=spares);
        goes(&mut facts, 1, true);
        assert_eq!(settle(&mut facts), [Step::HandOver(2)], "it leads no more, and votes on");
        // The next voter stops before the first is back: too few would be left.
        goes(&mut facts, 3, true);
        settle(&mut facts);
        assert_eq!(facts.configs, [set(&[2])], "the one that stays goes on alone");
    }
}

#[test]
fn absent_voter_is_replaced_along_with_a_stopping_one() {
    let mut facts = facts(&[1, 2, 3], 1..=5);
    let away = facts.nodes.get_mut(&3).unwrap();
    away.alive = false;
    away.spare = false;
    assert_eq!(next(&facts), None, "it may be back");
    goes(&mut facts, 2, true);
    settle(&mut facts);
    assert_eq!(facts.configs, [set(&[1, 4, 5])]);
}

/// Two of three nodes and disks must be enough, in whatever order one is stopped and another one is lost.
#[test]
fn planned_stop_plus_one_failure_leaves_a_majority() {
    let pairs =
        (1..=3).flat_map(|stops| (1..=3).map(move |fails| (stops, fails))).filter(|(stops, fails)| stops != fails);
    for (stops, fails) in pairs {
        let mut facts = facts(&[1, 2, 3], 1..=3);
        goes(&mut facts, stops, true);
        settle(&mut facts);
        for away in [stops, fails] {
            let facet = facts.nodes.get_mut(&away).unwrap();
            *facet = NodeFacts { name: facet.name.clone(), persistent: true, ..NodeFacts::default() };
            if facts.me != stops && facts.me != fails {
                settle(&mut facts);
            }
        }
        *facts.nodes.get_mut(&stops).unwrap() = good(stops);
        let voters = &facts.configs[0];
        let there = voters.iter().filter(|raft_id| facts.nodes[raft_id].alive).count();
        assert!(there > voters.len() / 2, "{stops} was stopped, {fails} is lost, and {there} of {voters:?} are there");
    }
}

#[test]
fn drained_voter_without_spare_votes_while_majority_stays() {
    let mut facts = facts(&[1, 2, 3], 1..=3);
    goes(&mut facts, 3, false);
    assert_eq!(next(&facts), None);
    goes(&mut facts, 2, false);
    assert_eq!(next(&facts), Some(Step::Vote(set(&[1]))));
    goes(&mut facts, 1, false);
    assert_eq!(next(&facts), None, "nobody stays");
}

#[test]
fn drained_voter_is_replaced_once_spare_is_long_ready() {
    let mut facts = facts(&[1, 2, 3], 1..=4);
    goes(&mut facts, 3, false);
    let late = facts.nodes.get_mut(&4).unwrap();
    late.spare = false;
    late.ready = true;
    assert_eq!(next(&facts), None, "it votes on until then");
    facts.nodes.get_mut(&4).unwrap().spare = true;
    settle(&mut facts);
    assert_eq!(facts.configs, [set(&[1, 2, 4])]);
}

#[test]
fn new_leader_keeps_voters_until_it_knows_who_lags() {
    let mut facts = facts(&[1, 2, 3], 1..=3);
    facts.nodes.get_mut(&2).unwrap().close = false;
    goes(&mut facts, 3, true);
    assert_eq!(next(&facts), None);
}

#[test]
fn newly_ready_node_votes_if_majority_is_at_risk() {
    let mut facts = facts(&[1], 1..=2);
    goes(&mut facts, 1, true);
    let late = facts.nodes.get_mut(&2).unwrap();
    late.spare = false;
    late.ready = true;
    assert_eq!(settle(&mut facts), [Step::Learn(2), Step::Vote(set(&[2])), Step::Drop(1)]);
}

#[test]
fn the_only_voter_is_swapped_when_it_drains() {
    let mut facts = facts(&[1], 1..=2);
    let going = facts.nodes.get_mut(&1).unwrap();
    going.going = true;
    going.spare = false;
    assert_eq!(settle(&mut facts), [Step::Learn(2), Step::Vote(set(&[2])), Step::Drop(1)]);
}

#[test]
fn founder_without_disk_votes_only_as_sole_voter() {
    let mut facts = facts(&[1], 1..=3);
    let founder = facts.nodes.get_mut(&1).unwrap();
    founder.persistent = false;
    founder.spare = false;
    assert_eq!(next(&facts), None);
    facts.nodes.insert(4, good(4));
    settle(&mut facts);
    assert_eq!(facts.configs, [set(&[2, 3, 4])]);
}

#[test]
fn spares_in_other_zones_come_first() {
    let mut facts = facts(&[1], 1..=4);
    for (raft_id, zone) in [(1, "x"), (2, "x"), (3, "y"), (4, "z")] {
        facts.nodes.get_mut(&raft_id).unwrap().zone = Some(zone.to_owned());
    }
    settle(&mut facts);
    assert_eq!(facts.configs, [set(&[1, 3, 4])]);
}

#[test]
fn voters_are_spread_over_zones_again_when_a_zone_is_back() {
    let mut facts = facts(&[1, 2, 4], 1..=4);
    for (raft_id, zone) in [(1, "x"), (2, "y"), (3, "z"), (4, "x")] {
        facts.nodes.get_mut(&raft_id).unwrap().zone = Some(zone.to_owned());
    }
    assert_eq!(settle(&mut facts), [Step::Learn(3), Step::Vote(set(&[1, 2, 3])), Step::Drop(4)]);
    facts.nodes.get_mut(&3).unwrap().zone = Some("y".to_owned());
    assert_eq!(settle(&mut facts), [], "there is no third zone to go to");
}

prop_compose! {
    fn any_facet()(alive: bool, persistent: bool, going: bool, ends: bool, zone in prop::option::of("[xyz]"), dead: bool, retired in prop::bool::weighted(0.2),
        close: bool, settled: bool, ready: bool) -> NodeFacts
    {
        NodeFacts {
            alive: alive && !retired,
            persistent,
            going: going && alive && !retired,
            ends: ends && going && alive && !retired,
            zone,
            dead: dead && !alive,
            retired,
            close,
            told: close,
            ready: ready && alive && persistent && !going && !retired,
            spare: settled && ready && alive && persistent && !going && !retired,
            ..NodeFacts::default()
        }
    }
}

prop_compose! {
    fn any_facts()(size in prop::sample::select(vec![1usize, 3, 5]),
        facets in prop::collection::vec(any_facet(), 5..12),
        learners in prop::collection::btree_set(5u64..12, 0..3), set in prop::sample::select(vec![0u32, 0, 0, 1, 3, 5]),
        max in prop::sample::select(vec![1u32, 3, 5])) -> VoterFacts
    {
        let mut nodes: BTreeMap<RaftId, NodeFacts> = (0..).zip(facets).collect();
        // The leader is alive, and knows its own log.
        let me = nodes.get_mut(&0).unwrap();
        me.alive = true;
        me.close = true;
        me.dead = false;
        me.retired = false;
        for (raft_id, facet) in &mut nodes {
            facet.name = format!("n{raft_id}");
        }
        VoterFacts { me: 0, set, max, configs: vec![(0..size as u64).collect()], learners, nodes }
    }
}

proptest! {
    #[test]
    fn every_voter_change_keeps_a_healthy_majority(mut facts in any_facts()) {
        for _ in 0..40 {
            let Some(step) = next(&facts) else { break };
            let current = facts.configs[0].clone();
            let healthy = |set: &BTreeSet<RaftId>| {
                set.iter().filter(|id| facts.nodes.get(id).is_some_and(|facet| facet.alive && !facet.retired)).count()
            };
            match &step {
                Step::Vote(voters) => {
                    prop_assert!(voters.len() % 2 == 1, "an even number: {voters:?}");
                    prop_assert!(healthy(&current) > current.len() / 2);
                    prop_assert!(healthy(voters) > voters.len() / 2);
                    prop_assert!(voters.contains(&facts.me) || current.len() == 1, "the leader removes itself");
                    for joins in voters.difference(&current) {
                        prop_assert!(facts.learners.contains(joins) && facts.nodes[joins].close);
                        prop_assert!(facts.nodes[joins].persistent && !facts.nodes[joins].retired);
                    }
                    if facts.set == 0 && voters.len() < current.len() {
                        prop_assert!(current.iter().any(|id| facts.nodes[id].going), "it shrinks by itself");
                    }
                }
                Step::HandOver(heir) => prop_assert!(current.contains(heir) && facts.nodes[heir].alive),
                Step::Drop(learner) => prop_assert!(!current.contains(learner)),
                Step::Finish(_) | Step::Learn(_) => {}
                Step::Wait(_) => break,
            }
            carry_out(&mut facts, step);
        }
        let settled = matches!(next(&facts), None | Some(Step::Wait(_)));
        prop_assert!(settled, "it never settles: {facts:?}");
    }
}

/// Asks a node to end whose modules have yet to move.
fn ask_to_end(facts: &mut VoterFacts, raft_id: RaftId) {
    let facet = facts.nodes.get_mut(&raft_id).unwrap();
    facet.ends = true;
    facet.spare = false;
}

#[test]
fn votes_of_a_majority_that_ends_do_not_wait_for_its_moves() {
    let mut facts = facts(&[1, 2, 3], 1..=3);
    ask_to_end(&mut facts, 1);
    facts.hurry();
    assert_eq!(next(&facts), None, "two voters stay, so the modules go before the lead does");
    ask_to_end(&mut facts, 2);
    facts.hurry();
    assert_eq!(settle(&mut facts)[..2], [Step::HandOver(3), Step::Vote(set(&[3]))]);
}
