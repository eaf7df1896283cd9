//! Chooses the voters of the log. The leader checks them every few seconds, and takes one step at a time.
//!
//! | nodes that may vote | voters |
//! |---|---|
//! | 1 or 2 | 1: with two voters, the end of either would stop both |
//! | 3 to 6 | 3 |
//! | 7 and more | 5 |
//!
//! A voter that has died, or whose data directory is gone, is replaced if there is a spare. Otherwise it stays a voter, and
//! can go on as before when it comes back. **A voter that stops keeps its vote, as long as the others are a majority
//! without it.** It will be back, and until then its log counts if another one is lost. A voter that an operator drains is
//! replaced by a spare, and keeps its vote if there is none.
//!
//! A voter loses its vote before it ends only if too few voters would be left. Then it does so at once, before its modules
//! have moved, and any node that is ready takes its place.
//! If there is none, the group shrinks to the next odd number, provided that all that remain are healthy and have the whole
//! log. Apart from that, the group shrinks only when an operator says so.
//!
//! Voters are spread over zones: a spare in a zone with fewer voters takes the place of a voter in a crowded zone.
//!
//! A new voter learns the whole log before it votes. Each change is one joint change from one odd set to another. It begins
//! only while a majority of the old and of the new set is healthy, and a change that has begun is finished first. Nodes
//! without a data directory do not count, and none of them votes beside others: the node that founded a cluster in memory
//! is its only voter until three others can take over.
//!
//! The leader does not remove itself while another voter can lead. It first has Raft transfer the lead: it takes no more
//! entries, and the chosen voter stands for election as soon as it has the whole log (D. Ongaro, Consensus: Bridging Theory
//! and Practice, 2014, section 3.10). The leader sends no more heartbeats. So if that voter is not elected, an ordinary
//! election follows.
//!
//! A leader has to remove itself in one case: the swap of a single voter for others. Raft then transfers the lead by itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
    time::Duration,
};

use openraft::{
    ChangeMembers, Instant as _,
    errors::{ClientWriteError, Fatal, RaftError},
};
use outpost_placement::{Assignment, Hosting, State};
use outpost_proto::id::{Incarnation, NodeId, ParseNodeIdError, RaftId};
use tokio::time::{Instant, error::Elapsed, sleep, timeout};
use tracing::{info, warn};

use super::{
    shared::SharedState,
    types::{Peer, Types},
};
use crate::membership::Lifecycle;

/// The most entries that a learner may lack when it begins to vote.
const MAX_LAG: u64 = 16;
/// The time for which a node that goes keeps its vote and the lead, so that its modules go first. While a module is moving,
/// the node keeps them for longer. A majority that is about to end does not wait: see [`VoterFacts::hurry`].
const HANDOVER_TIME: Duration = Duration::from_secs(2);

/// The facts that the leader decides upon.
#[derive(Debug, Clone, Default)]
struct VoterFacts {
    me: RaftId,
    /// The number of voters that an operator wants; 0 leaves it to the rules.
    set: u32,
    /// The most voters that the rules choose.
    max: u32,
    /// The voters: one set, or the old and the new one of a change that was begun.
    configs: Vec<BTreeSet<RaftId>>,
    learners: BTreeSet<RaftId>,
    /// Every member, and every node that gossip knows.
    nodes: BTreeMap<RaftId, NodeFacts>,
}

impl VoterFacts {
    /// Returns the facts about a node. An unknown node is neither alive nor persistent.
    fn node(&self, raft_id: &RaftId) -> &NodeFacts {
        static UNKNOWN: LazyLock<NodeFacts> = LazyLock::new(NodeFacts::default);
        self.nodes.get(raft_id).unwrap_or(&UNKNOWN)
    }

    /// Returns the name of a node, or `?` if the node is unknown.
    fn name(&self, raft_id: &RaftId) -> &str {
        self.nodes.get(raft_id).map_or("?", |node| node.name.as_str())
    }

    /// Returns whether the condition holds for a majority of `voters`.
    fn is_majority(&self, voters: &BTreeSet<RaftId>, condition: impl Fn(&NodeFacts) -> bool) -> bool {
        voters.iter().filter(|raft_id| condition(self.node(raft_id))).count() > voters.len() / 2
    }

    /// Returns the number of `voters` in the zone of a node, if it has a zone.
    fn voters_in_zone_of(&self, raft_id: &RaftId, voters: &BTreeSet<RaftId>) -> Option<usize> {
        let zone = self.node(raft_id).zone.as_ref()?;
        Some(voters.iter().filter(|voter| self.node(voter).zone.as_ref() == Some(zone)).count())
    }

    /// Lets all nodes that end go now, if the other voters are no majority. Moves can outlast those nodes' time to stop.
    fn hurry(&mut self) {
        if self.configs.iter().any(|voters| !self.is_majority(voters, |node| node.alive && !node.ends)) {
            for facet in self.nodes.values_mut() {
                facet.going |= facet.ends && facet.alive;
            }
        }
    }

    /// Returns whether a voter was asked to end, and still runs.
    fn is_urgent(&self) -> bool {
        self.configs.iter().flatten().filter_map(|raft_id| self.nodes.get(raft_id)).any(|it| it.ends && it.alive)
    }
}

/// The facts about one node.
#[derive(Debug, Clone, Default)]
struct NodeFacts {
    name: String,
    zone: Option<String>,
    /// The node's log outlives its process.
    persistent: bool,
    alive: bool,
    /// The node may begin to vote: it is of this cluster, alive and persistent, and has been ready for some time.
    spare: bool,
    /// The node will be a spare if it stays ready. It may vote at once if too few voters would be left, or if one is retired.
    ready: bool,
    /// The node is about to end, or is drained.
    going: bool,
    /// The node's process was asked to end. It will be back, most likely.
    ends: bool,
    /// The node has been gone for long.
    dead: bool,
    /// The node can't come back, since its data directory is another one now.
    retired: bool,
    /// The node answers the leader, and has all of the log but for the last few entries.
    close: bool,
    /// The node has the entry that says who votes now.
    told: bool,
}

impl NodeFacts {
    fn is_healthy(&self) -> bool {
        self.alive && !self.retired
    }

    fn is_caught_up(&self) -> bool {
        self.alive && self.close
    }
}

/// The next step of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    /// Finish a change that was begun.
    Finish(BTreeSet<RaftId>),
    Learn(RaftId),
    /// Make these the voters.
    Vote(BTreeSet<RaftId>),
    HandOver(RaftId),
    /// Remove a learner that is not needed.
    Drop(RaftId),
    /// Wait, since nothing can be done yet.
    Wait(String),
}

/// Returns how many nodes vote if so many may.
pub(crate) fn usual_voters(nodes: usize) -> usize {
    match nodes {
        0..=2 => 1,
        3..=6 => 3,
        7.. => 5,
    }
}

/// Returns the count, or one less if it is even.
pub(crate) fn odd(count: usize) -> usize {
    if count == 0 || count % 2 == 1 { count } else { count - 1 }
}

/// The present voters, while no change is in progress.
struct Voters<'a> {
    facts: &'a VoterFacts,
    current: &'a BTreeSet<RaftId>,
}

impl Voters<'_> {
    /// Returns whether a node's log can be relied on. A log in memory is good enough for as long as there is only one.
    fn lasts(&self, node: &NodeFacts) -> bool {
        let few = self.current.len() == 1 && self.facts.nodes.values().filter(|other| other.spare).count() < 3;
        (node.persistent || few) && !node.dead && !node.retired
    }

    /// Returns whether a voter takes part in decisions, and is not about to go.
    fn is_active(&self, node: &NodeFacts) -> bool {
        self.lasts(node) && node.alive && !node.going
    }

    fn can_lead(&self, node: &NodeFacts) -> bool {
        self.is_active(node) && node.close
    }

    /// Returns the voters that the rules want, regardless of the spread over zones.
    fn wanted(&self) -> BTreeSet<RaftId> {
        let Self { facts, current } = *self;
        // The other voters decide while some are away. A voter that is behind counts, since it catches up, and a new leader
        // does not know yet who is behind.
        let enough = facts.is_majority(current, |node| self.is_active(node));
        let mut keep = Vec::new();
        // Drained voters keep their vote if nobody can take their place. Voters that may never be back come last.
        let mut drained = Vec::new();
        let mut poor = Vec::new();
        for raft_id in current {
            let node = facts.node(raft_id);
            if self.lasts(node) && (!node.going || (node.ends && enough)) {
                keep.push(*raft_id);
            } else if !node.going {
                poor.push(*raft_id);
            } else if enough && self.lasts(node) {
                drained.push(*raft_id);
            }
        }
        keep.sort_by_key(|raft_id| {
            let node = facts.node(raft_id);
            (*raft_id != facts.me, !node.alive, !node.close, *raft_id)
        });
        // A vote whose log is gone never comes back, so its successor has no time to prove itself.
        let is_pressing = !enough || current.iter().any(|raft_id| facts.node(raft_id).retired);
        let spares = spares(facts, current, &keep, is_pressing);

        let lasting = keep.iter().map(|raft_id| facts.node(raft_id)).filter(|node| node.alive && node.persistent);
        let eligible = spares.len() + lasting.count();
        let goal = match facts.set as usize {
            0 => current.len().max(usual_voters(eligible).min(facts.max as usize)),
            set => set,
        };
        // First come the voters that should stay, with the leader in front; then nodes that could join them; then voters that
        // should be replaced.
        let mut wanted = [keep, spares, drained, poor].concat();
        let first: BTreeSet<RaftId> = wanted.iter().copied().take(odd(goal.min(wanted.len()))).collect();
        if first != *current {
            // If there is a change at all, spares also take the places of voters that are away and may be back.
            wanted.sort_by_key(|raft_id| !facts.node(raft_id).alive);
        }
        if wanted.len() < current.len().min(goal) {
            // Some voters are about to end, and have no successor.
            wanted.retain(|raft_id| facts.node(raft_id).is_caught_up());
        }
        wanted.truncate(odd(goal.min(wanted.len())));
        wanted.into_iter().collect()
    }
}

/// Returns the next step towards the voters that the rules want; `None` if these vote already.
fn next(facts: &VoterFacts) -> Option<Step> {
    let current = match facts.configs.as_slice() {
        [current] => current,
        [.., new] => return Some(Step::Finish(new.clone())),
        [] => return None,
    };
    let voters = Voters { facts, current };
    let mut wanted = voters.wanted();
    if facts.node(&facts.me).going && wanted.contains(&facts.me) {
        // The leader keeps its vote, and its end should cost no election.
        let heir = current.iter().find(|raft_id| **raft_id != facts.me && voters.can_lead(facts.node(raft_id)));
        if let Some(heir) = heir {
            return Some(Step::HandOver(*heir));
        }
    }
    if wanted == *current && current.iter().all(|raft_id| voters.can_lead(facts.node(raft_id))) {
        wanted = spread(facts, current);
    }
    if wanted.is_empty() || wanted == *current {
        let unneeded = facts.learners.iter().find(|raft_id| {
            let node = facts.node(raft_id);
            // A learner that is alive should hear first that it does not vote any more.
            !current.contains(raft_id) && (node.told || node.retired || !node.alive)
        });
        return unneeded.copied().map(Step::Drop);
    }

    let joining: Vec<RaftId> = wanted.difference(current).copied().collect();
    if let Some(unknown) = joining.iter().find(|raft_id| !facts.learners.contains(raft_id)) {
        return Some(Step::Learn(*unknown));
    }
    if let Some(behind) = joining.iter().find(|raft_id| !facts.node(raft_id).close) {
        return Some(Step::Wait(format!("{} learns the log before it votes", facts.node(behind).name)));
    }
    if !facts.is_majority(current, NodeFacts::is_healthy) || !facts.is_majority(&wanted, NodeFacts::is_healthy) {
        return Some(Step::Wait("too few voters are healthy for a change".to_owned()));
    }
    if wanted.len() < current.len() && !wanted.iter().all(|raft_id| facts.node(raft_id).is_caught_up()) {
        return Some(Step::Wait("fewer voters are wanted, but not all that would remain know everything".to_owned()));
    }
    if !wanted.contains(&facts.me) && current.len() > 1 {
        let heir = wanted.intersection(current).find(|raft_id| facts.node(raft_id).is_caught_up());
        return Some(match heir {
            Some(heir) => Step::HandOver(*heir),
            None => Step::Wait("the leader is to go, and no other voter can lead".to_owned()),
        });
    }
    Some(Step::Vote(wanted))
}

/// Returns the nodes that could join the voters that are kept, the best first. If the need is pressing, any ready node will do.
fn spares(facts: &VoterFacts, current: &BTreeSet<RaftId>, keep: &[RaftId], is_pressing: bool) -> Vec<RaftId> {
    let zones: BTreeSet<&str> = keep.iter().filter_map(|raft_id| facts.nodes.get(raft_id)?.zone.as_deref()).collect();
    let others = facts.nodes.iter().filter(|(raft_id, _)| !current.contains(raft_id));
    let mut spares: Vec<_> = others.filter(|(_, facet)| facet.spare || (facet.ready && is_pressing)).collect();
    spares.sort_by_key(|(raft_id, facet)| {
        let crowded = facet.zone.as_deref().is_some_and(|zone| zones.contains(zone));
        (crowded, !facts.learners.contains(raft_id), &facet.name, **raft_id)
    });
    spares.into_iter().map(|(raft_id, _)| *raft_id).collect()
}

/// Returns the voters, with a spare in place of one if the spare's zone has at least two voters less.
fn spread(facts: &VoterFacts, current: &BTreeSet<RaftId>) -> BTreeSet<RaftId> {
    let spares = facts.nodes.iter().filter(|(id, facet)| facet.spare && !current.contains(id));
    let spare = spares.filter_map(|(raft_id, _)| Some((facts.voters_in_zone_of(raft_id, current)?, *raft_id))).min();
    let others = current.iter().filter(|raft_id| **raft_id != facts.me);
    let crowded = others.filter_map(|raft_id| Some((facts.voters_in_zone_of(raft_id, current)?, *raft_id))).max();
    let mut voters = current.clone();
    if let Some((few, spare)) = spare
        && let Some((many, crowded)) = crowded
        && many >= few + 2
    {
        voters.remove(&crowded);
        voters.insert(spare);
    }
    voters
}

/// The times since when facts about nodes have held.
#[derive(Debug, Default)]
struct FactAges {
    ready: BTreeMap<RaftId, Instant>,
    gone: BTreeMap<RaftId, Instant>,
    going: BTreeMap<RaftId, Instant>,
}

/// Notes whether a fact holds now. Returns how long it has held, if it does.
fn held(since: &mut BTreeMap<RaftId, Instant>, raft_id: RaftId, holds: bool, now: Instant) -> Option<Duration> {
    if !holds {
        since.remove(&raft_id);
        return None;
    }
    Some(now.saturating_duration_since(*since.entry(raft_id).or_insert(now)))
}

/// Returns the exclusive modules on a node. A module that is on its way from the node is still there.
fn exclusive_assignments<'a>(state: &'a State, node: &NodeId) -> Vec<&'a Assignment> {
    let exclusive = state.assignments.values().filter(|it| matches!(it.hosting, Hosting::Exclusive { .. }));
    exclusive.filter(|assignment| assignment.hosts().contains(&node)).collect()
}

fn look(shared: &SharedState, since: &mut FactAges, now: Instant) -> VoterFacts {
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

    let mut nodes = BTreeMap::new();
    for (raft_id, node) in names {
        let me = raft_id == shared.me();
        let record = node.as_ref().and_then(|node| state.nodes.get(node));
        let retired = state.retired.contains(&raft_id) || record.is_some_and(|record| record.raft_id != raft_id);
        let member = shared.peers.find(raft_id, None).map(|(_, member)| member);
        let alive = me || member.as_ref().is_some_and(|member| member.alive);
        let lifecycle = member.as_ref().map_or(Lifecycle::Joining, |member| member.lifecycle);
        let persistent = match &member {
            _ if me => shared.identity.persistent,
            Some(member) => member.persistent,
            None => record.is_none_or(|record| record.persistent),
        };
        let ready = held(&mut since.ready, raft_id, alive && lifecycle == Lifecycle::Ready, now);
        let gone = held(&mut since.gone, raft_id, !alive, now);
        // The node's modules go first: while nobody leads, their callers would wait.
        let goes = matches!(lifecycle, Lifecycle::Draining | Lifecycle::Leaving) && alive;
        let going = held(&mut since.going, raft_id, goes, now);
        let owned = node.as_ref().map(|node| exclusive_assignments(&state, node)).unwrap_or_default();
        let hosts = !owned.is_empty();
        let moves = owned.iter().any(|assignment| assignment.movement().is_some());
        let fit = persistent && !retired && member.as_ref().is_some_and(|member| member.cluster == cluster);
        let renews = node.as_ref().zip(record).is_some_and(|(node, record)| {
            let incarnation = Incarnation { node: node.clone(), generation: record.generation };
            shared.leases.lock().renewing(now, &incarnation)
        });
        let matched = metrics.replication.as_ref().and_then(|replication| replication.get(&raft_id).copied().flatten());
        let last = metrics.last_log_index.unwrap_or(0);
        // Gossip needs longer to notice a node that is frozen. A transfer of the lead to that node would stop the log.
        let responded = metrics.heartbeat.as_ref().and_then(|heartbeats| *heartbeats.get(&raft_id)?);
        let responses = responded.is_some_and(|at| at.elapsed() < shared.timing.election_min);
        let facet = NodeFacts {
            name: node.as_ref().map(NodeId::to_string).unwrap_or_default(),
            zone: member.as_ref().and_then(|member| member.labels.get(&shared.zone_label).cloned()),
            persistent,
            alive,
            spare: fit && ready.is_some_and(|ready| ready >= shared.timing.settled),
            ready: fit && ready.is_some(),
            going: going.is_some_and(|going| going >= HANDOVER_TIME || !hosts) && !moves,
            ends: member.as_ref().is_some_and(|member| member.ends),
            dead: gone.is_some_and(|gone| gone >= shared.timing.dead_after) && !renews,
            retired,
            told: me || matched.is_some_and(|matched| Some(matched) >= *metrics.membership_config.log_id()),
            close: me || (responses && matched.is_some_and(|matched| matched.index + MAX_LAG >= last)),
        };
        nodes.insert(raft_id, facet);
    }
    since.ready.retain(|raft_id, _| nodes.contains_key(raft_id));
    since.gone.retain(|raft_id, _| nodes.contains_key(raft_id));
    since.going.retain(|raft_id, _| nodes.contains_key(raft_id));
    VoterFacts {
        me: shared.me(),
        set: state.voters_set,
        max: shared.max_voters,
        configs: membership.get_joint_config().clone(),
        learners: membership.non_write_voter_ids().collect(),
        nodes,
    }
}

/// Looks after the voters whenever this node leads.
pub(crate) async fn run(shared: Arc<SharedState>) {
    let mut leadership = shared.leadership.subscribe();
    loop {
        shared.autopilot.send_replace(String::new());
        // `shared` keeps the channel open.
        let _ = leadership.wait_for(|leadership| leadership.is_me).await;
        let mut since = FactAges::default();
        let mut members = shared.peers.watch();
        while leadership.borrow_and_update().is_me {
            let mut facts = look(&shared, &mut since, Instant::now());
            facts.hurry();
            let soon = shared.timing.autopilot.min(shared.timing.heartbeat * 2);
            let later = if facts.is_urgent() { soon } else { shared.timing.autopilot };
            let pause = match next(&facts) {
                None => {
                    shared.autopilot.send_replace(String::new());
                    later
                }
                Some(Step::Wait(why)) => {
                    shared.autopilot.send_replace(why);
                    soon
                }
                Some(step) => match perform(&shared, &facts, &step).await {
                    // The new voters are known here a moment later.
                    Ok(()) => shared.timing.heartbeat / 2,
                    Err(error) => {
                        warn!(?step, error = error.to_string(), "could not change who votes");
                        later
                    }
                },
            };
            let news = tokio::select! {
                () = sleep(pause) => false,
                // A node may be about to end.
                Ok(()) = members.changed() => true,
                _ = leadership.wait_for(|leadership| !leadership.is_me) => false,
            };
            if news {
                // Changes that come together are looked at together.
                sleep(shared.timing.heartbeat).await;
            }
        }
    }
}

/// The reasons why a step fails.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("no majority has confirmed it in time")]
    Timeout(#[from] Elapsed),
    #[error("no election has begun")]
    NoElection,
    #[error(transparent)]
    Name(#[from] ParseNodeIdError),
    #[error(transparent)]
    Write(Box<RaftError<Types, ClientWriteError<Types>>>),
    #[error(transparent)]
    Stopped(Box<Fatal<Types>>),
}

impl From<RaftError<Types, ClientWriteError<Types>>> for StepError {
    fn from(error: RaftError<Types, ClientWriteError<Types>>) -> Self {
        Self::Write(Box::new(error))
    }
}

async fn perform(shared: &SharedState, facts: &VoterFacts, step: &Step) -> Result<(), StepError> {
    let limit = shared.timing.propose * 3;
    match step {
        Step::Finish(voters) | Step::Vote(voters) => {
            let names = voters.iter().map(|raft_id| facts.name(raft_id)).collect::<Vec<_>>().join(", ");
            info!(voters = names, "changing who votes");
            shared.autopilot.send_replace(format!("the voters become {names}"));
            // Former voters stay learners until they have heard of the change. But Raft lets a learner go on leading.
            let keep_as_learners = voters.contains(&facts.me);
            timeout(limit, shared.raft.change_membership(voters.clone(), keep_as_learners)).await??;
        }
        Step::Learn(raft_id) => {
            info!(peer_node_id = facts.name(raft_id), "adding a node to the placement log, as a future voter");
            let node = NodeId::parse(facts.name(raft_id))?;
            timeout(limit, shared.raft.add_learner(*raft_id, Peer::new(&node), false)).await??;
        }
        Step::Drop(raft_id) => {
            info!(peer_node_id = facts.name(raft_id), "removing a member that does not vote from the placement log");
            let remove = ChangeMembers::RemoveNodes(BTreeSet::from([*raft_id]));
            timeout(limit, shared.raft.change_membership(remove, true)).await??;
        }
        Step::HandOver(heir) => {
            info!(target_node_id = facts.name(heir), "handing over the lead");
            shared.autopilot.send_replace(format!("{} is to lead", facts.name(heir)));
            hand_over(shared, *heir).await?;
        }
        Step::Wait(_) => {}
    }
    Ok(())
}

/// Transfers the lead, and waits until the term has ended.
async fn hand_over(shared: &SharedState, heir: RaftId) -> Result<(), StepError> {
    let term = shared.metrics().current_term;
    shared.raft.trigger().transfer_leader(heir).await.map_err(|error| StepError::Stopped(Box::new(error)))?;
    let wait = shared.raft.wait(Some(shared.timing.election_max * 3));
    let ended = wait.metrics(|metrics| metrics.current_term > term, "the next term").await;
    ended.map(drop).map_err(|_| StepError::NoElection)
}

#[cfg(test)]
mod tests;
