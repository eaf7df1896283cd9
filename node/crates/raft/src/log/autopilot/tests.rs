use proptest::prelude::*;

use super::*;

fn set(ids: &[RaftId]) -> BTreeSet<RaftId> {
    ids.iter().copied().collect()
}

fn healthy_node(raft_id: RaftId) -> AutopilotNode {
    AutopilotNode {
        name: format!("n{raft_id}"),
        persistent: true,
        alive: true,
        spare: true,
        ..AutopilotNode::default()
    }
}

fn view(voters: &[RaftId], nodes: impl IntoIterator<Item = RaftId>) -> AutopilotView {
    let nodes = nodes.into_iter().map(|raft_id| {
        let votes = voters.contains(&raft_id);
        (raft_id, AutopilotNode { caught_up: votes, has_membership: votes, ..healthy_node(raft_id) })
    });
    AutopilotView {
        me: voters[0],
        is_diskless: false,
        set: 0,
        max: 5,
        configs: vec![set(voters)],
        learners: set(&[]),
        nodes: nodes.collect(),
    }
}

/// Simulates the effect that `step` would have in Raft.
fn apply_step(view: &mut AutopilotView, step: AutopilotStep) {
    match step {
        AutopilotStep::Finish(voters) => view.configs = vec![voters],
        AutopilotStep::AddLearner(raft_id) => {
            view.learners.insert(raft_id);
            if let Some(status) = view.nodes.get_mut(&raft_id) {
                status.caught_up = true;
                status.has_membership = true;
            }
        }
        AutopilotStep::SetVoters(voters) => {
            let old = view.configs[0].clone();
            view.learners.retain(|raft_id| !voters.contains(raft_id));
            view.learners.extend(old.difference(&voters));
            if !voters.contains(&view.me) {
                view.me = *voters.first().unwrap();
            }
            view.configs = vec![voters];
        }
        AutopilotStep::TransferLeadership(raft_id) => view.me = raft_id,
        AutopilotStep::RemoveLearner(raft_id) => drop(view.learners.remove(&raft_id)),
        AutopilotStep::Wait(_) => {}
    }
}

/// Applies steps until the autopilot is idle or waiting, and returns the steps taken.
fn settle(view: &mut AutopilotView) -> Vec<AutopilotStep> {
    let mut steps = Vec::new();
    for _ in 0..40 {
        match next(view) {
            None | Some(AutopilotStep::Wait(_)) => return steps,
            Some(step) => {
                steps.push(step.clone());
                apply_step(view, step);
            }
        }
    }
    panic!("autopilot did not converge: {steps:?} {view:?}");
}

#[test]
fn two_nodes_stay_at_one_voter() {
    assert_eq!(next(&view(&[1], 1..=2)), None);
}

#[test]
fn one_voter_grows_to_three_in_one_change() {
    let mut view = view(&[1], 1..=3);
    assert_eq!(next(&view), Some(AutopilotStep::AddLearner(2)));
    view.learners.insert(2);
    assert_eq!(
        next(&view),
        Some(AutopilotStep::AddLearner(3)),
        "both learners should be added before waiting for either"
    );
    view.learners.insert(3);
    assert!(matches!(next(&view), Some(AutopilotStep::Wait(_))));
    view.nodes.get_mut(&2).unwrap().caught_up = true;
    view.nodes.get_mut(&3).unwrap().caught_up = true;
    assert_eq!(next(&view), Some(AutopilotStep::SetVoters(set(&[1, 2, 3]))));
}

#[test]
fn seven_nodes_have_five_voters_unless_there_is_a_limit() {
    let mut many = view(&[1, 2, 3], 1..=7);
    settle(&mut many);
    assert_eq!(many.configs, [set(&[1, 2, 3, 4, 5])]);
    let mut few = AutopilotView { max: 3, ..view(&[1, 2, 3], 1..=7) };
    assert_eq!(settle(&mut few), []);
}

#[test]
fn voter_set_does_not_shrink_automatically() {
    let mut view = view(&[1, 2, 3, 4, 5], 1..=7);
    for gone in 4..=7 {
        view.nodes.get_mut(&gone).unwrap().alive = false;
        view.nodes.get_mut(&gone).unwrap().spare = false;
    }
    view.nodes.get_mut(&5).unwrap().dead = true;
    assert_eq!(next(&view), None);
}

#[test]
fn operator_can_shrink_the_voter_set() {
    let mut view = AutopilotView { set: 1, ..view(&[1, 2, 3], 1..=3) };
    view.me = 2;
    settle(&mut view);
    assert_eq!((view.configs, view.learners), (vec![set(&[2])], set(&[])), "the leader should remain a voter");
}

#[test]
fn a_dead_voter_is_swapped_for_a_spare() {
    let mut view = view(&[1, 2, 3], 1..=4);
    let dead = view.nodes.get_mut(&2).unwrap();
    dead.alive = false;
    dead.spare = false;
    dead.caught_up = false;
    assert_eq!(next(&view), None, "a voter should not be replaced until it is considered dead");
    view.nodes.get_mut(&2).unwrap().dead = true;
    assert_eq!(
        settle(&mut view),
        [AutopilotStep::AddLearner(4), AutopilotStep::SetVoters(set(&[1, 3, 4])), AutopilotStep::RemoveLearner(2)]
    );
}

#[test]
fn voters_stay_unchanged_without_healthy_majority() {
    let mut view = view(&[1, 2, 3], 1..=4);
    for dead in [2, 3] {
        let dead = view.nodes.get_mut(&dead).unwrap();
        dead.alive = false;
        dead.spare = false;
        dead.caught_up = false;
        dead.dead = true;
    }
    view.learners.insert(4);
    view.nodes.get_mut(&4).unwrap().caught_up = true;
    assert!(matches!(next(&view), Some(AutopilotStep::Wait(_))), "{:?}", next(&view));
}

#[test]
fn wiped_voter_is_replaced_by_its_new_raft_id() {
    let mut view = view(&[1, 2, 3], 1..=3);
    *view.nodes.get_mut(&3).unwrap() =
        AutopilotNode { name: "n3".to_owned(), retired: true, ..AutopilotNode::default() };
    assert_eq!(next(&view), None);
    // The new member has only just become ready, so it is not a spare yet.
    view.nodes.insert(33, AutopilotNode { name: "n3".to_owned(), spare: false, ready: true, ..healthy_node(33) });
    assert_eq!(
        settle(&mut view),
        [AutopilotStep::AddLearner(33), AutopilotStep::SetVoters(set(&[1, 2, 33])), AutopilotStep::RemoveLearner(3)]
    );
}

#[test]
fn membership_change_in_progress_is_finished_first() {
    let mut view = view(&[1, 2, 3], 1..=5);
    view.configs = vec![set(&[1]), set(&[1, 2, 3])];
    assert_eq!(next(&view), Some(AutopilotStep::Finish(set(&[1, 2, 3]))));
}

/// Marks a node as departing, either because it is shutting down (`shutting_down`) or because it is being drained.
fn departs(view: &mut AutopilotView, raft_id: RaftId, shutting_down: bool) {
    let status = view.nodes.get_mut(&raft_id).unwrap();
    status.departing = true;
    status.shutting_down = shutting_down;
    status.spare = false;
}

#[test]
fn draining_leader_hands_over_and_is_replaced() {
    let mut view = view(&[1, 2, 3], 1..=4);
    departs(&mut view, 1, false);
    let steps = settle(&mut view);
    assert_eq!(
        steps,
        [
            AutopilotStep::AddLearner(4),
            AutopilotStep::TransferLeadership(2),
            AutopilotStep::SetVoters(set(&[2, 3, 4])),
            AutopilotStep::RemoveLearner(1)
        ]
    );
}

/// A voter that shuts down is expected to return, and its log still counts if another voter is lost in the meantime.
#[test]
fn stopping_voter_keeps_vote_if_others_are_a_majority() {
    for spares in [3, 4] {
        let mut view = view(&[1, 2, 3], 1..=spares);
        departs(&mut view, 1, true);
        assert_eq!(
            settle(&mut view),
            [AutopilotStep::TransferLeadership(2)],
            "the leader should step down but remain a voter"
        );
        // A second voter shuts down before the first has returned, which would leave too few voters.
        departs(&mut view, 3, true);
        settle(&mut view);
        assert_eq!(view.configs, [set(&[2])], "the remaining node should become the sole voter");
    }
}

#[test]
fn absent_voter_is_replaced_along_with_a_stopping_one() {
    let mut view = view(&[1, 2, 3], 1..=5);
    let away = view.nodes.get_mut(&3).unwrap();
    away.alive = false;
    away.spare = false;
    assert_eq!(next(&view), None, "a voter that is temporarily down should not be replaced");
    departs(&mut view, 2, true);
    settle(&mut view);
    assert_eq!(view.configs, [set(&[1, 4, 5])]);
}

/// Two out of three nodes must be enough for a quorum, regardless of which node is stopped and which one fails.
#[test]
fn planned_stop_plus_one_failure_leaves_a_majority() {
    let pairs =
        (1..=3).flat_map(|stops| (1..=3).map(move |fails| (stops, fails))).filter(|(stops, fails)| stops != fails);
    for (stops, fails) in pairs {
        let mut view = view(&[1, 2, 3], 1..=3);
        departs(&mut view, stops, true);
        settle(&mut view);
        for away in [stops, fails] {
            let status = view.nodes.get_mut(&away).unwrap();
            *status = AutopilotNode { name: status.name.clone(), persistent: true, ..AutopilotNode::default() };
            if view.me != stops && view.me != fails {
                settle(&mut view);
            }
        }
        *view.nodes.get_mut(&stops).unwrap() = healthy_node(stops);
        let voters = &view.configs[0];
        let there = voters.iter().filter(|raft_id| view.nodes[raft_id].alive).count();
        assert!(
            there > voters.len() / 2,
            "only {there} of {voters:?} are alive after {stops} restarted and {fails} failed"
        );
    }
}

#[test]
fn drained_voter_without_spare_is_kept_while_majority_remains() {
    let mut view = view(&[1, 2, 3], 1..=3);
    departs(&mut view, 3, false);
    assert_eq!(next(&view), None);
    departs(&mut view, 2, false);
    assert_eq!(next(&view), Some(AutopilotStep::SetVoters(set(&[1]))));
    departs(&mut view, 1, false);
    assert_eq!(next(&view), None, "the last voter should be kept");
}

#[test]
fn drained_voter_is_replaced_once_spare_is_stable() {
    let mut view = view(&[1, 2, 3], 1..=4);
    departs(&mut view, 3, false);
    let late = view.nodes.get_mut(&4).unwrap();
    late.spare = false;
    late.ready = true;
    assert_eq!(next(&view), None, "the voter should be kept until the spare is stable");
    view.nodes.get_mut(&4).unwrap().spare = true;
    settle(&mut view);
    assert_eq!(view.configs, [set(&[1, 2, 4])]);
}

#[test]
fn new_leader_keeps_voters_until_it_knows_who_lags() {
    let mut view = view(&[1, 2, 3], 1..=3);
    view.nodes.get_mut(&2).unwrap().caught_up = false;
    departs(&mut view, 3, true);
    assert_eq!(next(&view), None);
}

#[test]
fn newly_ready_node_votes_if_majority_is_at_risk() {
    let mut view = view(&[1], 1..=2);
    departs(&mut view, 1, true);
    let late = view.nodes.get_mut(&2).unwrap();
    late.spare = false;
    late.ready = true;
    assert_eq!(
        settle(&mut view),
        [AutopilotStep::AddLearner(2), AutopilotStep::SetVoters(set(&[2])), AutopilotStep::RemoveLearner(1)]
    );
}

#[test]
fn the_only_voter_is_swapped_when_it_drains() {
    let mut view = view(&[1], 1..=2);
    let departing = view.nodes.get_mut(&1).unwrap();
    departing.departing = true;
    departing.spare = false;
    assert_eq!(
        settle(&mut view),
        [AutopilotStep::AddLearner(2), AutopilotStep::SetVoters(set(&[2])), AutopilotStep::RemoveLearner(1)]
    );
}

#[test]
fn founder_without_disk_votes_only_as_sole_voter() {
    let mut view = view(&[1], 1..=3);
    let founder = view.nodes.get_mut(&1).unwrap();
    founder.persistent = false;
    founder.spare = false;
    assert_eq!(next(&view), None);
    view.nodes.insert(4, healthy_node(4));
    settle(&mut view);
    assert_eq!(view.configs, [set(&[2, 3, 4])]);
}

#[test]
fn spares_in_other_zones_are_preferred() {
    let mut view = view(&[1], 1..=4);
    for (raft_id, zone) in [(1, "x"), (2, "x"), (3, "y"), (4, "z")] {
        view.nodes.get_mut(&raft_id).unwrap().zone = Some(zone.to_owned());
    }
    settle(&mut view);
    assert_eq!(view.configs, [set(&[1, 3, 4])]);
}

#[test]
fn voters_are_rebalanced_when_a_zone_recovers() {
    let mut view = view(&[1, 2, 4], 1..=4);
    for (raft_id, zone) in [(1, "x"), (2, "y"), (3, "z"), (4, "x")] {
        view.nodes.get_mut(&raft_id).unwrap().zone = Some(zone.to_owned());
    }
    assert_eq!(
        settle(&mut view),
        [AutopilotStep::AddLearner(3), AutopilotStep::SetVoters(set(&[1, 2, 3])), AutopilotStep::RemoveLearner(4)]
    );
    view.nodes.get_mut(&3).unwrap().zone = Some("y".to_owned());
    assert_eq!(settle(&mut view), [], "two zones leave nothing to rebalance");
}

prop_compose! {
    fn any_node()(alive: bool, persistent: bool, departing: bool, shutting_down: bool, zone in prop::option::of("[xyz]"), dead: bool, retired in prop::bool::weighted(0.2),
        caught_up: bool, settled: bool, ready: bool) -> AutopilotNode
    {
        AutopilotNode {
            alive: alive && !retired,
            persistent,
            departing: departing && alive && !retired,
            shutting_down: shutting_down && departing && alive && !retired,
            zone,
            dead: dead && !alive,
            retired,
            caught_up,
            has_membership: caught_up,
            ready: ready && alive && persistent && !departing && !retired,
            spare: settled && ready && alive && persistent && !departing && !retired,
            ..AutopilotNode::default()
        }
    }
}

prop_compose! {
    fn any_view()(size in prop::sample::select(vec![1usize, 3, 5]),
        statuses in prop::collection::vec(any_node(), 5..12),
        learners in prop::collection::btree_set(5u64..12, 0..3), set in prop::sample::select(vec![0u32, 0, 0, 1, 3, 5]),
        max in prop::sample::select(vec![1u32, 3, 5])) -> AutopilotView
    {
        let mut nodes: BTreeMap<RaftId, AutopilotNode> = (0..).zip(statuses).collect();
        // The leader is always alive and caught up with its own log.
        let me = nodes.get_mut(&0).unwrap();
        me.alive = true;
        me.caught_up = true;
        me.dead = false;
        me.retired = false;
        for (raft_id, status) in &mut nodes {
            status.name = format!("n{raft_id}");
        }
        AutopilotView { me: 0, set, max, configs: vec![(0..size as u64).collect()], learners, nodes, is_diskless: false }
    }
}

proptest! {
    #[test]
    fn every_voter_change_keeps_a_healthy_majority(mut view in any_view()) {
        for _ in 0..40 {
            let Some(step) = next(&view) else { break };
            let current = view.configs[0].clone();
            let healthy = |set: &BTreeSet<RaftId>| {
                set.iter().filter(|id| view.nodes.get(id).is_some_and(|status| status.alive && !status.retired)).count()
            };
            match &step {
                AutopilotStep::SetVoters(voters) => {
                    prop_assert!(voters.len() % 2 == 1, "the number of voters should be odd: {voters:?}");
                    prop_assert!(healthy(&current) > current.len() / 2);
                    prop_assert!(healthy(voters) > voters.len() / 2);
                    prop_assert!(voters.contains(&view.me) || current.len() == 1, "the leader should not remove itself");
                    for joins in voters.difference(&current) {
                        prop_assert!(view.learners.contains(joins) && view.nodes[joins].caught_up);
                        prop_assert!(view.nodes[joins].persistent && !view.nodes[joins].retired);
                    }
                    if view.set == 0 && voters.len() < current.len() {
                        prop_assert!(current.iter().any(|id| view.nodes[id].departing), "the voter set should only shrink when a voter departs");
                    }
                }
                AutopilotStep::TransferLeadership(successor) => prop_assert!(current.contains(successor) && view.nodes[successor].alive),
                AutopilotStep::RemoveLearner(learner) => prop_assert!(!current.contains(learner)),
                AutopilotStep::Finish(_) | AutopilotStep::AddLearner(_) => {}
                AutopilotStep::Wait(_) => break,
            }
            apply_step(&mut view, step);
        }
        let settled = matches!(next(&view), None | Some(AutopilotStep::Wait(_)));
        prop_assert!(settled, "autopilot did not converge: {view:?}");
    }
}

/// Marks a node as shutting down while its modules have yet to move.
fn start_shutdown(view: &mut AutopilotView, raft_id: RaftId) {
    let status = view.nodes.get_mut(&raft_id).unwrap();
    status.shutting_down = true;
    status.spare = false;
}

#[test]
fn stopping_majority_is_demoted_without_waiting_for_moves() {
    let mut view = view(&[1, 2, 3], 1..=3);
    start_shutdown(&mut view, 1);
    view.expedite_departures();
    assert_eq!(next(&view), None, "modules should move before leadership while a quorum remains");
    start_shutdown(&mut view, 2);
    view.expedite_departures();
    assert_eq!(settle(&mut view)[..2], [AutopilotStep::TransferLeadership(3), AutopilotStep::SetVoters(set(&[3]))]);
}

#[test]
fn diskless_voters_that_shut_down_are_replaced_by_whichever_nodes_remain() {
    for voter_count in [1, 3, 5] {
        for node_count in voter_count..=8 {
            // Each bit says whether a node is shutting down. At least one node stays.
            for stopping in 0..(1 << node_count) - 1 {
                let voters: Vec<RaftId> = (0..voter_count).collect();
                let mut view = AutopilotView { is_diskless: true, ..view(&voters, 0..node_count) };
                for (raft_id, node) in &mut view.nodes {
                    node.shutting_down = stopping >> raft_id & 1 == 1;
                    node.departing = node.shutting_down;
                    node.ready = !node.shutting_down;
                    node.spare = false;
                }
                let steps = settle(&mut view);
                let voters = &view.configs[0];
                assert!(voters.iter().all(|voter| view.nodes[voter].ready), "{stopping:b}: {steps:?} {voters:?}");
            }
        }
    }
}

#[test]
fn dead_diskless_voter_is_removed_even_without_a_spare() {
    let mut view = AutopilotView { is_diskless: true, ..view(&[1, 2, 3], 1..=3) };
    view.nodes.insert(3, AutopilotNode { alive: false, dead: true, spare: false, ..healthy_node(3) });
    settle(&mut view);
    assert_eq!(view.configs, [set(&[1])]);
}

#[test]
fn stopping_diskless_majority_does_not_wait_for_slow_learners() {
    let mut view = AutopilotView { is_diskless: true, learners: set(&[4, 5]), ..view(&[1, 2, 3], 1..=5) };
    let stop = |view: &mut AutopilotView, raft_id| {
        let node = view.nodes.get_mut(&raft_id).unwrap();
        *node = AutopilotNode { shutting_down: true, departing: true, spare: false, ..node.clone() };
    };
    stop(&mut view, 2);
    assert!(matches!(next(&view), Some(AutopilotStep::Wait(_))), "one voter can exit without harm");
    stop(&mut view, 1);
    assert_eq!(settle(&mut view)[..2], [AutopilotStep::TransferLeadership(3), AutopilotStep::SetVoters(set(&[3]))]);
    assert!(view.learners.is_superset(&set(&[4, 5])), "the learners should keep catching up");
}
