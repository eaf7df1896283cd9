//! Automatic voter selection. The leader checks the voter set every few seconds and adjusts it one step at a time.
//!
//! | eligible nodes | voters |
//! |---|---|
//! | 1 or 2 | 1 (with two voters, losing either would lose quorum) |
//! | 3 to 6 | 3 |
//! | 7 or more | 5 |
//!
//! A voter that has died or lost its data directory is replaced if a spare is available. Otherwise, it remains a voter
//! and can resume when it comes back. **A voter that is shutting down remains a voter as long as the others form a
//! majority without it.** It is expected to return, and its copy of the log still counts if another voter is lost in
//! the meantime. A voter that is drained by an operator is replaced by a spare, or remains a voter if there is no
//! spare.
//!
//! A voter that is shutting down is only demoted if too few voters would remain. In that case, it is demoted
//! immediately, without waiting for its modules to move, and any ready node can replace it. If no node is ready, the
//! voter set shrinks to the next smaller odd size, provided that all remaining voters are healthy and caught up. In all
//! other cases, the set only shrinks at an operator's request.
//!
//! Voters are spread across zones by replacing a voter in an overrepresented zone with a spare from a zone that has
//! fewer voters.
//!
//! A new voter first catches up as a learner. Every membership change uses joint consensus to go from one odd-sized set
//! to another. A change only starts while a majority of both the old and the new set is healthy, and a change in
//! progress is completed before anything else. Outside of a diskless cluster, nodes without a data directory are not
//! eligible. A node that created an in-memory cluster remains its sole voter until three other nodes can take over.
//!
//! **In a diskless cluster, every node is eligible, and no voter is expected to return.** A voter that is shutting down
//! or has died is therefore always removed, even if the set has to shrink. Nodes that are dedicated to a pool come and go
//! in groups, so they are only promoted if no other nodes remain.
//!
//! The leader does not remove itself if another voter can take over. Instead, it first transfers leadership: it stops
//! accepting entries, and the chosen voter starts an election as soon as its log is up to date (D. Ongaro, *Consensus:
//! Bridging Theory and Practice*, 2014, section 3.10). The leader also stops sending heartbeats, so a regular election
//! follows if the chosen voter fails to win.
//!
//! The leader only has to remove itself when it is the sole voter and is being replaced. Raft then transfers leadership
//! automatically.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
    time::Duration,
};

use openraft::{
    ChangeMembers, Instant as _,
    errors::{ClientWriteError, Fatal, RaftError},
};
use outpost_cluster::{Lifecycle, Member, Members};
use outpost_placement::{Assignment, Hosting, State};
use outpost_proto::{
    id::{Incarnation, NodeId, ParseNodeIdError, RaftId},
    keys::labels,
};
use tokio::time::{Instant, error::Elapsed, sleep, timeout};
use tracing::{debug, warn};

use super::{
    shared::SharedState,
    types::{RaftMember, RaftTypes},
};

/// Maximum number of entries by which a learner may lag and still be promoted to voter.
const MAX_LAG: u64 = 16;
/// How long a departing node keeps its role as voter or leader, so that its modules can move first.
///
/// The delay is extended while one of its modules is moving, and is skipped if the voters that are staying do not form
/// a majority (see [`AutopilotView::expedite_departures`]).
const HANDOVER_TIME: Duration = Duration::from_secs(2);

/// A snapshot of the cluster from which the autopilot chooses its next step.
#[derive(Debug, Clone, Default)]
struct AutopilotView {
    me: RaftId,
    is_diskless: bool,
    /// Number of voters requested by an operator, or 0 to choose automatically.
    set: u32,
    /// Maximum number of voters when the count is chosen automatically.
    max: u32,
    /// Voter sets of the current membership. During a membership change, this holds both the old and the new set.
    configs: Vec<BTreeSet<RaftId>>,
    learners: BTreeSet<RaftId>,
    /// All Raft members and all nodes known through gossip.
    nodes: BTreeMap<RaftId, AutopilotNode>,
}

impl AutopilotView {
    /// Returns the status of a node. Unknown nodes are treated as neither alive nor persistent.
    fn node(&self, raft_id: &RaftId) -> &AutopilotNode {
        static UNKNOWN: LazyLock<AutopilotNode> = LazyLock::new(AutopilotNode::default);
        self.nodes.get(raft_id).unwrap_or(&UNKNOWN)
    }

    /// Returns the name of a node, or `?` if the node is unknown.
    fn name(&self, raft_id: &RaftId) -> &str {
        self.nodes.get(raft_id).map_or("?", |node| node.name.as_str())
    }

    /// Returns `true` if `condition` holds for a majority of `voters`.
    fn is_majority(&self, voters: &BTreeSet<RaftId>, condition: impl Fn(&AutopilotNode) -> bool) -> bool {
        voters.iter().filter(|raft_id| condition(self.node(raft_id))).count() > voters.len() / 2
    }

    /// Returns the number of `voters` in the same zone as the given node, or `None` if the node has no zone.
    fn voters_in_zone_of(&self, raft_id: &RaftId, voters: &BTreeSet<RaftId>) -> Option<usize> {
        let zone = self.node(raft_id).zone.as_ref()?;
        Some(voters.iter().filter(|voter| self.node(voter).zone.as_ref() == Some(zone)).count())
    }

    /// Immediately marks every node that is shutting down as departing, unless the remaining voters form a majority.
    ///
    /// Without that majority, the autopilot cannot wait for the nodes' modules to move, because the moves can outlast
    /// the shutdown timeout.
    fn expedite_departures(&mut self) {
        if self.configs.iter().any(|voters| !self.is_majority(voters, |node| node.alive && !node.shutting_down)) {
            for status in self.nodes.values_mut() {
                status.departing |= status.shutting_down && status.alive;
            }
        }
    }

    /// Returns `true` if any voter is shutting down but still running.
    fn is_urgent(&self) -> bool {
        self.configs
            .iter()
            .flatten()
            .filter_map(|raft_id| self.nodes.get(raft_id))
            .any(|it| it.shutting_down && it.alive)
    }

    /// Returns `true` if a node is about to become a spare, which may allow the voter set to grow.
    fn expects_spare(&self) -> bool {
        self.nodes.values().any(|node| node.ready && !node.spare)
    }
}

/// The status of a single node, as seen by the autopilot.
#[derive(Debug, Clone, Default)]
struct AutopilotNode {
    name: String,
    zone: Option<String>,
    /// Whether the node's log outlives its process, either on disk or through a successor cluster.
    persistent: bool,
    alive: bool,
    /// Whether the node is eligible for promotion: it belongs to this cluster, is alive and persistent, and has been
    /// ready for long enough.
    spare: bool,
    /// Whether the node will become a spare if it stays ready. Such a node can be promoted early if too few voters
    /// would remain or a voter has been retired.
    ready: bool,
    /// Whether the node is about to exit or is being drained.
    departing: bool,
    /// Whether the node's process is shutting down. Such a node is expected to come back.
    shutting_down: bool,
    /// Whether the node has been unreachable for long enough to be replaced.
    dead: bool,
    /// Whether this Raft ID is permanently gone because the node now uses a different data directory.
    retired: bool,
    /// Whether the node is responding to the leader and lags by at most [`MAX_LAG`] entries.
    caught_up: bool,
    /// Whether the node has received the log entry that contains the current membership.
    has_membership: bool,
}

impl AutopilotNode {
    fn is_healthy(&self) -> bool {
        self.alive && !self.retired
    }

    fn is_caught_up(&self) -> bool {
        self.alive && self.caught_up
    }
}

/// The next action for the autopilot to take.
#[derive(Debug, Clone, PartialEq, Eq)]
enum AutopilotStep {
    /// Complete a membership change that is already in progress.
    Finish(BTreeSet<RaftId>),
    /// Add a node as a learner.
    AddLearner(RaftId),
    /// Change the voter set to the given nodes.
    SetVoters(BTreeSet<RaftId>),
    /// Transfer leadership to the given voter.
    TransferLeadership(RaftId),
    /// Remove a learner that is no longer needed.
    RemoveLearner(RaftId),
    /// Do nothing for now, for the given reason.
    Wait(String),
}

/// Returns the default number of voters for the given number of eligible nodes.
fn usual_voters(nodes: usize) -> usize {
    match nodes {
        0..=2 => 1,
        3..=6 => 3,
        7.. => 5,
    }
}

/// Returns the number of voters that a cluster with `nodes` eligible nodes grows to.
///
/// `desired` is the number that an operator has set, or 0 to choose one that doesn't exceed `max`.
pub fn target_voters(nodes: usize, desired: u32, max: u32) -> usize {
    match desired {
        0 => usual_voters(nodes).min(max as usize),
        desired => odd((desired as usize).min(nodes)),
    }
}

/// Returns the number of voters that the cluster will have once its ready nodes have been promoted.
pub(super) fn expected_voters(state: &State, members: &Members, max: u32) -> usize {
    let mut nodes = 0;
    for member in members.values() {
        let may_vote =
            if state.is_diskless() { !member.labels.contains_key(labels::DEDICATED) } else { member.persistent };
        if may_vote && member.alive && member.lifecycle == Lifecycle::Ready && member.cluster == state.cluster {
            nodes += 1;
        }
    }
    target_voters(nodes, state.desired_voters, max)
}

/// Rounds `count` down to an odd number. Zero is returned unchanged.
fn odd(count: usize) -> usize {
    if count == 0 || count % 2 == 1 { count } else { count - 1 }
}

/// The current voter set, when no membership change is in progress.
struct CurrentVoters<'a> {
    view: &'a AutopilotView,
    current: &'a BTreeSet<RaftId>,
}

impl CurrentVoters<'_> {
    /// Returns `true` if the node's copy of the log can be relied on. An in-memory log is acceptable for a sole voter
    /// until there are three spares.
    fn is_reliable(&self, node: &AutopilotNode) -> bool {
        let few = self.current.len() == 1 && self.view.nodes.values().filter(|other| other.spare).count() < 3;
        (node.persistent || few) && !node.dead && !node.retired
    }

    /// Returns `true` if the voter is participating in consensus and is not about to depart.
    fn is_active(&self, node: &AutopilotNode) -> bool {
        self.is_reliable(node) && node.alive && !node.departing
    }

    fn can_lead(&self, node: &AutopilotNode) -> bool {
        self.is_active(node) && node.caught_up
    }

    /// Returns the desired voter set, without rebalancing across zones.
    fn desired(&self) -> BTreeSet<RaftId> {
        let Self { view, current } = *self;
        // Check whether the active voters form a quorum on their own. Lagging voters count as active, because they will
        // catch up and because a new leader does not yet know which voters are lagging.
        let has_quorum = view.is_majority(current, |node| self.is_active(node));
        let mut keep = Vec::new();
        // Drained voters are kept if there is no replacement. Voters that may never return have the lowest priority.
        let mut drained = Vec::new();
        let mut unreliable = Vec::new();
        for raft_id in current {
            let node = view.node(raft_id);
            let will_not_return = !self.is_reliable(node) || (node.departing && node.shutting_down);
            if view.is_diskless && will_not_return {
                continue;
            }
            if self.is_reliable(node) && (!node.departing || (node.shutting_down && has_quorum)) {
                keep.push(*raft_id);
            } else if !node.departing {
                unreliable.push(*raft_id);
            } else if has_quorum && self.is_reliable(node) {
                drained.push(*raft_id);
            }
        }
        // The leader sorts first, so that it keeps its vote if the set shrinks. Live, caught-up voters follow.
        keep.sort_by_key(|raft_id| {
            let node = view.node(raft_id);
            (*raft_id != view.me, !node.alive, !node.caught_up, *raft_id)
        });
        // A retired voter will never return, so we do not wait for its replacement to have been ready for the usual
        // time.
        let is_urgent = !has_quorum
            || current.iter().any(|raft_id| view.node(raft_id).retired)
            || (view.is_diskless && keep.len() < current.len());
        let spares = spares(view, current, &keep, is_urgent);
        // If every voter is leaving, none of them can take over from the leader. A sole voter can be replaced directly.
        let is_any_staying = !keep.is_empty();
        if view.is_diskless && !is_any_staying && !spares.is_empty() && current.len() > 1 {
            return BTreeSet::from([view.me]);
        }

        let lasting = keep.iter().map(|raft_id| view.node(raft_id)).filter(|node| node.alive && node.persistent);
        let eligible = spares.len() + lasting.count();
        let goal = match view.set as usize {
            // Automatic sizing never goes below the current size, even if fewer nodes are eligible now.
            0 => current.len().max(usual_voters(eligible).min(view.max as usize)),
            set => set,
        };
        // Rank the candidates: voters that should stay (leader first), then spares, then voters that should be
        // replaced.
        let mut desired = [keep, spares, drained, unreliable].concat();
        let first: BTreeSet<RaftId> = desired.iter().copied().take(odd(goal.min(desired.len()))).collect();
        if first != *current {
            // Since the set has to change anyway, also prefer spares over voters that are temporarily down.
            desired.sort_by_key(|raft_id| !view.node(raft_id).alive);
        }
        // A diskless cluster is lost if a majority exits while we wait for the replacements to catch up.
        let cannot_wait = view.is_diskless && is_any_staying && !view.is_majority(current, |node| !node.shutting_down);
        if cannot_wait || desired.len() < current.len().min(goal) {
            // Some voters are about to exit and have no replacement, so shrink the set to nodes that are caught up.
            desired.retain(|raft_id| view.node(raft_id).is_caught_up());
        }
        desired.truncate(odd(goal.min(desired.len())));
        desired.into_iter().collect()
    }
}

/// Returns the next step towards the desired voter set, or `None` if there is nothing to do.
fn next(view: &AutopilotView) -> Option<AutopilotStep> {
    let current = match view.configs.as_slice() {
        [current] => current,
        // A joint configuration means that an earlier change was interrupted. It has to be completed first.
        [.., new] => return Some(AutopilotStep::Finish(new.clone())),
        [] => return None,
    };
    let voters = CurrentVoters { view, current };
    let mut desired = voters.desired();
    if view.node(&view.me).departing && desired.contains(&view.me) {
        // The leader is departing but remains a voter. Transfer leadership now, so that the cluster does not have to
        // wait for an election timeout when it exits.
        let successor = current.iter().find(|raft_id| **raft_id != view.me && voters.can_lead(view.node(raft_id)));
        if let Some(successor) = successor {
            return Some(AutopilotStep::TransferLeadership(*successor));
        }
    }
    // Spreading voters across zones is optional, so only do it while every voter is healthy.
    if desired == *current && current.iter().all(|raft_id| voters.can_lead(view.node(raft_id))) {
        desired = spread(view, current);
    }
    if desired.is_empty() || desired == *current {
        let unneeded = view.learners.iter().find(|raft_id| {
            let node = view.node(raft_id);
            // Do not remove a live learner until it has received the entry that demotes it.
            !current.contains(raft_id) && (node.has_membership || node.retired || !node.alive)
        });
        return unneeded.copied().map(AutopilotStep::RemoveLearner);
    }

    // New voters join as learners and catch up first, so that promoting them does not stall commits.
    let joining: Vec<RaftId> = desired.difference(current).copied().collect();
    if let Some(unknown) = joining.iter().find(|raft_id| !view.learners.contains(raft_id)) {
        return Some(AutopilotStep::AddLearner(*unknown));
    }
    if let Some(behind) = joining.iter().find(|raft_id| !view.node(raft_id).caught_up) {
        return Some(AutopilotStep::Wait(format!(
            "waiting for {} to catch up before promoting it to voter",
            view.node(behind).name
        )));
    }
    if !view.is_majority(current, AutopilotNode::is_healthy) || !view.is_majority(&desired, AutopilotNode::is_healthy) {
        return Some(AutopilotStep::Wait("not enough healthy voters for a membership change".to_owned()));
    }
    if desired.len() < current.len() && !desired.iter().all(|raft_id| view.node(raft_id).is_caught_up()) {
        return Some(AutopilotStep::Wait(
            "waiting for the remaining voters to catch up before shrinking the voter set".to_owned(),
        ));
    }
    // The leader is about to be removed. Transfer leadership first and let the new leader make the change.
    if !desired.contains(&view.me) && current.len() > 1 {
        let successor = desired.intersection(current).find(|raft_id| view.node(raft_id).is_caught_up());
        return Some(match successor {
            Some(successor) => AutopilotStep::TransferLeadership(*successor),
            None => AutopilotStep::Wait(
                "the leader needs to step down, but no other voter is ready to take over".to_owned(),
            ),
        });
    }
    Some(AutopilotStep::SetVoters(desired))
}

/// Returns the candidates for promotion in order of preference. If the need is urgent, any ready node qualifies.
fn spares(view: &AutopilotView, current: &BTreeSet<RaftId>, keep: &[RaftId], is_urgent: bool) -> Vec<RaftId> {
    let zones: BTreeSet<&str> = keep.iter().filter_map(|raft_id| view.nodes.get(raft_id)?.zone.as_deref()).collect();
    let others = view.nodes.iter().filter(|(raft_id, _)| !current.contains(raft_id));
    let mut spares: Vec<_> = others.filter(|(_, status)| status.spare || (status.ready && is_urgent)).collect();
    spares.sort_by_key(|(raft_id, status)| {
        // Prefer zones that have no voter yet, and then existing learners, which have less catching up to do.
        let crowded = status.zone.as_deref().is_some_and(|zone| zones.contains(zone));
        (crowded, !view.learners.contains(raft_id), &status.name, **raft_id)
    });
    spares.into_iter().map(|(raft_id, _)| *raft_id).collect()
}

/// Returns a voter set that is better balanced across zones, by replacing one voter with a spare. The spare's zone must
/// have at least two fewer voters than the zone of the voter it replaces.
fn spread(view: &AutopilotView, current: &BTreeSet<RaftId>) -> BTreeSet<RaftId> {
    let spares = view.nodes.iter().filter(|(id, status)| status.spare && !current.contains(id));
    let spare = spares.filter_map(|(raft_id, _)| Some((view.voters_in_zone_of(raft_id, current)?, *raft_id))).min();
    let others = current.iter().filter(|raft_id| **raft_id != view.me);
    let crowded = others.filter_map(|raft_id| Some((view.voters_in_zone_of(raft_id, current)?, *raft_id))).max();
    let mut voters = current.clone();
    if let Some((few, spare)) = spare
        // With a difference of only one, the swap would just move the imbalance to the other zone.
        && let Some((many, crowded)) = crowded
        && many >= few + 2
    {
        voters.remove(&crowded);
        voters.insert(spare);
    }
    voters
}

/// Records when each node became ready, went down, or started departing.
#[derive(Debug, Default)]
struct NodeTimers {
    ready: BTreeMap<RaftId, Instant>,
    gone: BTreeMap<RaftId, Instant>,
    departing: BTreeMap<RaftId, Instant>,
}

/// Records whether a condition currently holds for a node and, if so, returns how long it has held.
fn elapsed_if(since: &mut BTreeMap<RaftId, Instant>, raft_id: RaftId, holds: bool, now: Instant) -> Option<Duration> {
    if !holds {
        since.remove(&raft_id);
        return None;
    }
    Some(now.saturating_duration_since(*since.entry(raft_id).or_insert(now)))
}

/// Returns the exclusive modules hosted on `node`, including those that are moving away from it.
fn exclusive_assignments<'a>(state: &'a State, node: &NodeId) -> Vec<&'a Assignment> {
    let exclusive = state.assignments.values().filter(|it| matches!(it.hosting, Hosting::Exclusive { .. }));
    exclusive.filter(|assignment| assignment.hosts().contains(&node)).collect()
}

/// Builds the autopilot's view of the cluster from the Raft metrics, gossip and the placement state.
fn observe(shared: &SharedState, since: &mut NodeTimers, now: Instant) -> AutopilotView {
    let state = shared.states.borrow().clone();
    let members = shared.peers.members();
    let cluster = shared.cluster.borrow().clone();
    let metrics = shared.metrics();
    let membership = metrics.membership_config.membership();
    let mut names: BTreeMap<RaftId, Option<NodeId>> =
        membership.nodes().map(|(raft_id, peer)| (*raft_id, peer.node())).collect();
    for (node, member) in &*members {
        names.entry(member.raft_id).or_insert_with(|| Some(node.clone()));
    }

    let is_dedicated = |member: &Member| state.is_diskless() && member.labels.contains_key(labels::DEDICATED);
    let has_regular_nodes = members.values().any(|it| it.alive && !it.shutting_down && !is_dedicated(it));

    let mut nodes = BTreeMap::new();
    for (raft_id, node) in names {
        let me = raft_id == shared.me();
        let record = node.as_ref().and_then(|node| state.nodes.get(node));
        let member = shared.peers.find(raft_id, None).map(|(_, member)| member);
        let alive = me || member.as_ref().is_some_and(|member| member.alive);
        let retired = state.retired.contains(&raft_id)
            || record.is_some_and(|record| record.raft_id != raft_id || (state.is_diskless() && record.left && !alive));
        let lifecycle = member.as_ref().map_or(Lifecycle::Joining, |member| member.lifecycle);
        let persistent = match &member {
            _ if state.is_diskless() => true,
            _ if me => shared.identity.persistent,
            Some(member) => member.persistent,
            None => record.is_none_or(|record| record.persistent),
        };
        let ready = elapsed_if(&mut since.ready, raft_id, alive && lifecycle == Lifecycle::Ready, now);
        let gone = elapsed_if(&mut since.gone, raft_id, !alive, now);
        // Let the node's modules move before it gives up its role, because their callers would have to wait while there
        // is no leader.
        let departs = matches!(lifecycle, Lifecycle::Draining | Lifecycle::Leaving) && alive;
        let departing = elapsed_if(&mut since.departing, raft_id, departs, now);
        let owned = node.as_ref().map(|node| exclusive_assignments(&state, node)).unwrap_or_default();
        let hosts = !owned.is_empty();
        let moves = owned.iter().any(|assignment| assignment.movement().is_some());
        let may_vote = |member: &Member| member.cluster == cluster && !(is_dedicated(member) && has_regular_nodes);
        let fit = persistent && !retired && member.as_ref().is_some_and(|member| may_vote(member));
        // A node that still renews its lease is not dead, regardless of what gossip says.
        let renews = node.as_ref().zip(record).is_some_and(|(node, record)| {
            let incarnation = Incarnation { node: node.clone(), generation: record.generation };
            shared.leases.lock().renewing(now, &incarnation)
        });
        let matched = metrics.replication.as_ref().and_then(|replication| replication.get(&raft_id).copied().flatten());
        let last = metrics.last_log_index.unwrap_or(0);
        // Use Raft heartbeats here because gossip is slower to detect a frozen node, and transferring leadership to
        // such a node would stall the log.
        let responded = metrics.heartbeat.as_ref().and_then(|heartbeats| *heartbeats.get(&raft_id)?);
        let is_responsive = responded.is_some_and(|at| at.elapsed() < shared.timing.election_min);
        let status = AutopilotNode {
            name: node.as_ref().map(NodeId::to_string).unwrap_or_default(),
            zone: member.as_ref().and_then(|member| member.labels.get(&shared.zone_label).cloned()),
            persistent,
            alive,
            spare: fit && ready.is_some_and(|ready| ready >= shared.timing.settled),
            ready: fit && ready.is_some(),
            departing: departing.is_some_and(|departing| departing >= HANDOVER_TIME || !hosts) && !moves,
            shutting_down: member.as_ref().is_some_and(|member| member.shutting_down),
            dead: gone.is_some_and(|gone| gone >= shared.timing.dead_after) && !renews,
            retired,
            has_membership: me || matched.is_some_and(|matched| Some(matched) >= *metrics.membership_config.log_id()),
            caught_up: me || (is_responsive && matched.is_some_and(|matched| matched.index + MAX_LAG >= last)),
        };
        nodes.insert(raft_id, status);
    }
    since.ready.retain(|raft_id, _| nodes.contains_key(raft_id));
    since.gone.retain(|raft_id, _| nodes.contains_key(raft_id));
    since.departing.retain(|raft_id, _| nodes.contains_key(raft_id));
    AutopilotView {
        me: shared.me(),
        is_diskless: state.is_diskless(),
        set: state.desired_voters,
        max: shared.max_voters,
        configs: membership.get_joint_config().clone(),
        learners: membership.non_write_voter_ids().collect(),
        nodes,
    }
}

/// Runs the autopilot, which is idle unless this node is the leader.
pub(crate) async fn run(shared: Arc<SharedState>) {
    let mut leadership = shared.leadership.subscribe();
    loop {
        shared.autopilot.send_replace(String::new());
        // This cannot fail because `shared` owns the sender.
        let _ = leadership.wait_for(|leadership| leadership.is_me).await;
        // The timers start over each time we become the leader, because they are not updated in between.
        let mut since = NodeTimers::default();
        let mut members = shared.peers.watch();
        while leadership.borrow_and_update().is_me {
            let mut view = observe(&shared, &mut since, Instant::now());
            view.expedite_departures();
            let soon = shared.timing.autopilot.min(shared.timing.heartbeat * 2);
            let later = if view.is_urgent() || view.expects_spare() { soon } else { shared.timing.autopilot };
            let delay = match next(&view) {
                None => {
                    shared.autopilot.send_replace(String::new());
                    later
                }
                Some(AutopilotStep::Wait(reason)) => {
                    shared.autopilot.send_replace(reason);
                    soon
                }
                Some(step) => match perform(&shared, &view, &step).await {
                    // Give the new membership a moment to show up in the Raft metrics.
                    Ok(()) => shared.timing.heartbeat / 2,
                    // Raft rejects a step if leadership changes or the node shuts down at the same time, which is
                    // normal during a rolling restart.
                    Err(error @ (AutopilotError::Write(_) | AutopilotError::Stopped(_))) => {
                        debug!(?step, error = error.to_string(), "voter change was interrupted");
                        later
                    }
                    Err(error) => {
                        warn!(?step, error = error.to_string(), "failed to change the voter set; retrying");
                        later
                    }
                },
            };
            let members_changed = tokio::select! {
                () = sleep(delay) => false,
                // Wake up on gossip changes, since a node may have started shutting down.
                Ok(()) = members.changed() => true,
                _ = leadership.wait_for(|leadership| !leadership.is_me) => false,
            };
            if members_changed {
                // Debounce, so that changes arriving in quick succession are handled together.
                sleep(shared.timing.heartbeat).await;
            }
        }
    }
}

/// Error returned when an autopilot step fails.
#[derive(Debug, thiserror::Error)]
enum AutopilotError {
    #[error("timed out waiting for a quorum to commit the membership change")]
    Timeout(#[from] Elapsed),
    #[error("timed out waiting for an election to start after the leadership transfer")]
    NoElection,
    #[error(transparent)]
    Name(#[from] ParseNodeIdError),
    #[error(transparent)]
    Write(Box<RaftError<RaftTypes, ClientWriteError<RaftTypes>>>),
    #[error(transparent)]
    Stopped(Box<Fatal<RaftTypes>>),
}

impl From<RaftError<RaftTypes, ClientWriteError<RaftTypes>>> for AutopilotError {
    fn from(error: RaftError<RaftTypes, ClientWriteError<RaftTypes>>) -> Self {
        Self::Write(Box::new(error))
    }
}

async fn perform(shared: &SharedState, view: &AutopilotView, step: &AutopilotStep) -> Result<(), AutopilotError> {
    let limit = shared.timing.propose * 3;
    match step {
        AutopilotStep::Finish(voters) | AutopilotStep::SetVoters(voters) => {
            let names = voters.iter().map(|raft_id| view.name(raft_id)).collect::<Vec<_>>().join(", ");
            debug!(voters = names, "changing voter set");
            shared.autopilot.send_replace(format!("changing voters to {names}"));
            // Demoted voters normally stay on as learners until they have seen the change. We cannot do that when
            // demoting ourselves, because Raft allows a learner to remain the leader.
            let keep_as_learners = voters.contains(&view.me);
            timeout(limit, shared.raft.change_membership(voters.clone(), keep_as_learners)).await??;
        }
        AutopilotStep::AddLearner(raft_id) => {
            debug!(peer_node_id = view.name(raft_id), "adding learner");
            let node = NodeId::parse(view.name(raft_id))?;
            timeout(limit, shared.raft.add_learner(*raft_id, RaftMember::new(&node), false)).await??;
        }
        AutopilotStep::RemoveLearner(raft_id) => {
            debug!(peer_node_id = view.name(raft_id), "removing learner");
            let remove = ChangeMembers::RemoveNodes(BTreeSet::from([*raft_id]));
            timeout(limit, shared.raft.change_membership(remove, true)).await??;
        }
        AutopilotStep::TransferLeadership(successor) => {
            debug!(target_node_id = view.name(successor), "transferring leadership");
            shared.autopilot.send_replace(format!("transferring leadership to {}", view.name(successor)));
            transfer_leadership(shared, *successor).await?;
        }
        AutopilotStep::Wait(_) => {}
    }
    Ok(())
}

/// Transfers leadership to `successor` and waits for the next term to start.
async fn transfer_leadership(shared: &SharedState, successor: RaftId) -> Result<(), AutopilotError> {
    let term = shared.metrics().current_term;
    shared.raft.trigger().transfer_leader(successor).await.map_err(|error| AutopilotError::Stopped(Box::new(error)))?;
    let wait = shared.raft.wait(Some(shared.timing.election_max * 3));
    let ended = wait.metrics(|metrics| metrics.current_term > term, "the next term").await;
    ended.map(drop).map_err(|_| AutopilotError::NoElection)
}

#[cfg(test)]
mod tests;
