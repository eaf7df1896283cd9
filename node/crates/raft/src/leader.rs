//! The placement planner, which runs the scheduler on the leader and proposes the resulting changes to the log.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use outpost_cluster::{InstanceStage, Lifecycle, Members};
use outpost_core::util::Backoff;
use outpost_placement::{
    AssignmentChange, Command, CompatChecker, Hosting, MoveLimits, Plan, SchedulingInfo, State, scheduler,
};
use outpost_proto::id::{Incarnation, ModuleName, NodeId};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval},
};

use crate::{
    log::{Log, requests::ProposeError},
    view::{self, LeaseView},
};

/// Interval at which the leader replans even if nothing has changed. Polling is needed because no event signals that a
/// lease has expired.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum time to wait for all initial voters to join before placing the first modules.
///
/// Stateful modules stay where they are first placed, so the scheduler should see all initial nodes before it decides.
const INITIAL_NODES_TIMEOUT: Duration = Duration::from_secs(10);

/// Minimum time for which the record of a departed node is retained.
///
/// The record must outlive any retries of the node's `Leave` proposal.
const LEAVE_RETRY_WINDOW: Duration = Duration::from_secs(60);

/// Maximum number of concurrent proposals from the planner. Lease renewals share the log's queue and would be delayed
/// by a long backlog.
const MAX_IN_FLIGHT: usize = 8;

/// The placement planner. It is spawned on every node, but is only active on the leader.
#[derive(Debug)]
pub struct PlacementPlanner {
    pub log: Log,
    pub members: watch::Receiver<Arc<Members>>,
    pub limits: MoveLimits,
    pub versions: Arc<CompatChecker>,
    /// Initial voters of a new cluster.
    pub initial: Vec<NodeId>,
    /// Maximum time a move may wait for its target to become ready.
    pub move_timeout: Duration,
    /// Time after which a departed node is removed from the cluster.
    pub forget_after: Duration,
    /// Log index of the most recent placement state that the planner found no need to change.
    pub settled: watch::Sender<Option<u64>>,
}

/// The inputs that determine the scheduler's plan, unless it [depends on the time](scheduler::depends_on_time).
#[derive(Debug, PartialEq, Eq)]
struct PlanInputs {
    log_index: u64,
    members: Arc<Members>,
    leases: LeaseView,
}

impl PlacementPlanner {
    /// Runs the planning loop, which is idle unless this node is the leader.
    pub async fn run(self) {
        let mut state = self.log.state();
        let mut leadership = self.log.leadership();
        let mut members = self.members.clone();
        let mut poll_timer = interval(POLL_INTERVAL);
        poll_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut moves = MoveTracker::default();
        // Owners whose failover proposals have an unknown outcome, along with the term they were proposed in.
        let mut unresolved: BTreeMap<Incarnation, u64> = BTreeMap::new();
        let mut settled_inputs = None;
        let started = Instant::now();
        loop {
            let is_leader = leadership.borrow_and_update().is_me;
            if is_leader {
                let state = Arc::clone(&state.borrow_and_update());
                let members = Arc::clone(&members.borrow_and_update());
                if !self.is_waiting_for_initial_nodes(&state, started) {
                    self.remove_departed_node(&state).await;
                    self.remove_crashed_node(&state).await;
                    self.release_store(&state).await;
                    self.resolve_failovers(&state, &mut unresolved).await;
                    self.step(&state, &members, &mut moves, &mut unresolved, &mut settled_inputs).await;
                }
            } else {
                // Move timeouts and backoff are local to the leader, so they start over if we are elected again.
                moves = MoveTracker::default();
            }
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return },
                Ok(()) = state.changed(), if is_leader => {}
                Ok(()) = members.changed(), if is_leader => {}
                _ = poll_timer.tick(), if is_leader => {}
            }
        }
    }

    /// Returns `true` if the first placement should wait for more of the initial nodes to join.
    fn is_waiting_for_initial_nodes(&self, state: &State, started: Instant) -> bool {
        let missing = self.initial.iter().any(|node| !state.nodes.contains_key(node));
        state.assignments.is_empty() && missing && started.elapsed() < INITIAL_NODES_TIMEOUT
    }

    /// Removes at most one node that left more than `forget_after` ago and is no longer referenced.
    async fn remove_departed_node(&self, state: &State) {
        // The first node of a successor has yet to check its compatibility with the departed nodes.
        if state.incarnations().next().is_none() {
            return;
        }
        let now = self.log.clock().now().0;
        let after = self.forget_after.max(LEAVE_RETRY_WINDOW).as_millis();
        // Cordoned nodes are retained, because a cordon lasts until an operator lifts it.
        let voters = self.log.leadership().borrow().voters.clone();
        let departed = state.nodes.iter().find(|(name, node)| {
            node.left
                && !node.cordoned
                && u128::from(now.saturating_sub(node.left_at.0)) > after
                && !voters.values().any(|voter| voter == *name)
                && !state.assignments.values().any(|assignment| assignment.names(name))
        });
        if let Some((name, node)) = departed {
            let command = Command::Expire(Incarnation { node: name.clone(), generation: node.generation });
            if let Err(error) = self.log.propose_own(command).await {
                tracing::debug!(node = %name, %error, "failed to remove departed node");
            }
        }
    }

    /// Removes at most one diskless node that has crashed and whose modules have failed over.
    ///
    /// Such a node never returns under the same identity. If it was only cut off, it restarts as a new member.
    async fn remove_crashed_node(&self, state: &State) {
        if !state.is_diskless() {
            return;
        }
        self.log.leases().forget(Instant::now(), |process| state.nodes.contains_key(&process.node));
        let crashed = state.incarnations().find(|process| {
            self.log.leases().is_abandoned(Instant::now(), process)
                && !state.assignments.values().any(|assignment| assignment.names(&process.node))
        });
        if let Some(process) = crashed
            && let Err(error) = self.log.propose_own(Command::RemoveNode(process.node.clone())).await
        {
            tracing::debug!(node = %process.node, %error, "failed to remove crashed node");
        }
    }

    /// Records that nodes without a lease are no longer using the store, if they are keeping the cluster from following
    /// a database failover.
    async fn release_store(&self, state: &State) {
        if state.next_store().is_none() {
            return;
        }
        let ended = lease_view(&self.log, state).ended;
        for user in state.store_users().filter(|user| ended.contains(user)) {
            let text = "the node was down when the database restarted or failed over, so a loss of its last commits \
                        can only be detected when it returns";
            let command = Command::ReportStore { reporter: user, store: Err(text.to_owned()) };
            if let Err(error) = self.log.propose_own(command).await {
                tracing::debug!(%error, "failed to record that a node has stopped using the store");
            }
        }
    }

    /// Resolves failovers with an unknown outcome, so that the affected owners can renew their leases again.
    async fn resolve_failovers(&self, state: &State, unresolved: &mut BTreeMap<Incarnation, u64>) {
        for (owner, term) in std::mem::take(unresolved) {
            // This proposal is a no-op because no assignment has this version. It acts as a barrier: once it completes,
            // all earlier proposals from the same term have been resolved.
            let expect = u64::MAX;
            let change = AssignmentChange::AbortMove;
            let Some(module) = state.assignments.keys().next().cloned() else { continue };
            let command = Command::Assignment { module, expect, change, reason: String::new() };
            match self.propose_one(command, Some(term)).await {
                ProposalStatus::Resolved => self.log.leases().release(&owner),
                ProposalStatus::Unknown => {
                    unresolved.insert(owner, term);
                }
            }
        }
    }

    /// Runs the scheduler once and proposes the resulting changes.
    ///
    /// `settled_inputs` holds the last inputs for which there was nothing to do, so that an idle cluster isn't
    /// replanned.
    async fn step(
        &self,
        state: &State,
        members: &Arc<Members>,
        moves: &mut MoveTracker,
        unresolved: &mut BTreeMap<Incarnation, u64>,
        settled_inputs: &mut Option<PlanInputs>,
    ) {
        // The cluster has not been created yet.
        if state.cluster.is_empty() {
            return;
        }
        // A split replaces assignments, so commit it first and plan against the resulting state in the next round.
        if let Some(split) = state.first_split() {
            self.propose_one(Command::Split(split), None).await;
            return;
        }
        let (_, spec) = state.spec();
        // Do not plan until the clock has been checked against other nodes, since a wrong clock could expire a pin
        // early.
        let mut pins = spec.modules.values().filter_map(|rules| rules.pin.as_ref());
        if self.log.clock().agreed().is_none() && pins.any(|pin| pin.expires.is_some()) {
            return;
        }
        let inputs =
            PlanInputs { log_index: state.index, members: Arc::clone(members), leases: lease_view(&self.log, state) };
        if settled_inputs.as_ref() == Some(&inputs) {
            return;
        }
        let timed_out_moves = self.timed_out_moves(state, moves);
        let mut info = view::scheduling_info(
            state,
            spec,
            members,
            &inputs.leases,
            &self.versions,
            self.log.clock().now(),
            self.limits,
        );
        let Plan { mut changes, .. } = scheduler::plan(&info);
        if changes.is_empty() && moves.seen.is_empty() && !scheduler::depends_on_time(&info) {
            *settled_inputs = Some(inputs);
        }
        moves.redirect(&mut changes, &mut info, Instant::now());
        changes.retain(|planned| {
            // Backoff does not apply if the host is shutting down, because the module has to move before it exits.
            let in_backoff = target(planned).is_some()
                && moves.in_backoff(&planned.module, Instant::now())
                && !has_stopping_host(state, members, &planned.module);
            !(timed_out_moves.contains_key(&planned.module) || in_backoff)
        });
        if changes.is_empty() && timed_out_moves.is_empty() {
            self.settled.send_replace(Some(state.index));
            return;
        }
        let planned = changes.into_iter().map(|planned| {
            let scheduler::PlanStep { module, expect, change, reason } = planned;
            Command::Assignment { module, expect, change, reason }
        });
        let timed_out_moves = timed_out_moves.into_iter().map(|(module, expect)| {
            let within = humantime::format_duration(self.move_timeout);
            let reason = format!("the target node did not become ready within {within} (`cluster.move_timeout`)");
            Command::Assignment { module, expect, change: AssignmentChange::AbortMove, reason }
        });
        unresolved.extend(self.propose(state, members, planned.chain(timed_out_moves).collect()).await);
    }

    /// Returns the modules whose moves have timed out, along with their current assignment versions.
    fn timed_out_moves(&self, state: &State, moves: &mut MoveTracker) -> BTreeMap<ModuleName, u64> {
        let now = Instant::now();
        moves.observe(state, now);
        let timed_out_moves = state.assignments.iter().filter_map(|(module, assignment)| {
            let seen = moves.seen.get(&(module.clone(), assignment.moving()?.id))?;
            (now - seen.since >= self.move_timeout).then(|| (module.clone(), assignment.version))
        });
        timed_out_moves.collect()
    }

    /// Proposes a set of changes, each for a different module.
    ///
    /// Failovers from unresponsive nodes are proposed last, because those nodes cannot renew their leases while a
    /// failover is in flight. Returns the nodes whose failover has an unknown outcome.
    async fn propose(&self, state: &State, members: &Members, commands: Vec<Command>) -> Vec<(Incarnation, u64)> {
        let mut by_expired_owners: BTreeMap<BTreeSet<Incarnation>, Vec<Command>> = BTreeMap::new();
        for command in commands {
            by_expired_owners.entry(expired_owners(state, members, &command)).or_default().push(command);
        }
        let others = Command::batched(by_expired_owners.remove(&BTreeSet::new()).unwrap_or_default());
        // Stop if we lose leadership, since the new leader will compute its own plan. The iterator is lazy, so this is
        // checked before each proposal.
        let others = others.into_iter().take_while(|_| self.log.leadership().borrow().is_me);
        stream::iter(others)
            .map(|command| self.propose_one(command, None))
            .buffer_unordered(MAX_IN_FLIGHT)
            .count()
            .await;
        let mut failovers = Vec::new();
        for (expired_owners, commands) in by_expired_owners {
            failovers.extend(Command::batched(commands).into_iter().map(|command| (command, expired_owners.clone())));
        }
        self.fail_over(failovers).await
    }

    /// Proposes failovers while withholding lease renewals from the nodes being replaced.
    ///
    /// Returns the nodes that remain on hold because the outcome of their failover is unknown.
    async fn fail_over(&self, mut commands: Vec<(Command, BTreeSet<Incarnation>)>) -> Vec<(Incarnation, u64)> {
        let all: BTreeSet<Incarnation> =
            commands.iter().flat_map(|(_, expired_owners)| expired_owners).cloned().collect();
        let mut held: BTreeMap<Incarnation, u64> = BTreeMap::new();
        for node in all {
            // `hold` fails if the node has renewed its lease since the plan was computed.
            if let Some(term) = self.log.leases().hold(Instant::now(), &node) {
                held.insert(node, term);
            }
        }
        commands.retain(|(_, expired_owners)| expired_owners.iter().all(|node| held.contains_key(node)));
        if !commands.is_empty() {
            let nodes: Vec<&str> = held.keys().map(|node| node.node.as_str()).collect();
            tracing::warn!(
                nodes = %nodes.join(","),
                assignments = commands.iter().map(|(command, _)| command.members().len()).sum::<usize>(),
                "leases of unresponsive nodes have expired; failing over their modules"
            );
        }
        let proposed =
            stream::iter(commands).map(async |(command, expired_owners): (Command, BTreeSet<Incarnation>)| {
                // All holds belong to the current leader term. Binding the entry to that term makes it a no-op if it is
                // appended in any other term.
                let term = expired_owners.first().and_then(|node| held.get(node)).copied();
                (self.propose_one(command, term).await, expired_owners)
            });
        let proposed: Vec<_> = proposed.buffer_unordered(MAX_IN_FLIGHT).collect().await;
        // Keep holding nodes whose failover may still commit. If they were granted a lease now, they would keep serving
        // until they learned about the failover entry.
        let unknown = proposed.into_iter().filter(|(decided, _)| *decided == ProposalStatus::Unknown);
        let unknown: BTreeSet<Incarnation> = unknown.flat_map(|(_, expired_owners)| expired_owners).collect();
        for node in held.keys().filter(|node| !unknown.contains(*node)) {
            self.log.leases().release(node);
        }
        held.into_iter().filter(|(node, _)| unknown.contains(node)).collect()
    }

    async fn propose_one(&self, command: Command, term: Option<u64>) -> ProposalStatus {
        let (module, text) = match command.members().first() {
            Some(Command::Assignment { module, change, .. }) => (module.clone(), change.to_string()),
            Some(Command::Split(split)) => (split.module.clone(), "split".to_owned()),
            _ => return ProposalStatus::Resolved,
        };
        let proposed = match term {
            Some(term) => self.log.propose_in_term(term, command).await,
            None => self.log.propose_own(command).await,
        };
        match proposed {
            Ok(Ok(index)) => {
                tracing::debug!(%module, change = text, "placement changed");
                self.log.log_state_loss(index);
            }
            Ok(Err(refused)) => tracing::debug!(%module, reason = %refused, "discarding outdated placement change"),
            Err(error) => {
                tracing::warn!(%module, %error, "failed to commit placement change");
                if matches!(error, ProposeError::Unknown { .. }) {
                    return ProposalStatus::Unknown;
                }
            }
        }
        ProposalStatus::Resolved
    }
}

/// Tracks the moves observed by this leader in order to apply timeouts and backoff.
#[derive(Debug, Default)]
struct MoveTracker {
    /// Moves in progress, keyed by module and move ID.
    seen: BTreeMap<(ModuleName, u64), MoveInProgress>,
    /// Modules whose most recent move was aborted.
    aborted: BTreeMap<ModuleName, AbortedMove>,
}

/// A move in progress.
#[derive(Debug, Clone)]
struct MoveInProgress {
    since: Instant,
    from: NodeId,
    to: NodeId,
    /// Whether the move has reached the handover phase, in which callers have to wait.
    handed_over: bool,
}

#[derive(Debug, Clone)]
struct AbortedMove {
    /// Number of consecutive aborted moves.
    attempts: u32,
    /// End of the backoff period. Until then, the module is only moved if an operator requests it or its host is
    /// shutting down.
    until: Instant,
    /// The target node of the aborted move, paired with an expiry time. Until that time, the node is only chosen as a
    /// last resort.
    avoid: (NodeId, Instant),
}

/// Returns the target of a planned move.
fn target(planned: &scheduler::PlanStep) -> Option<&NodeId> {
    match &planned.change {
        AssignmentChange::StartMove { to, .. } => Some(&to.node),
        _ => None,
    }
}

/// Returns `true` if any host of `module` is not ready, ignoring hosts that an operator is draining.
fn has_stopping_host(state: &State, members: &Members, module: &ModuleName) -> bool {
    let Some(assignment) = state.assignments.get(module) else { return false };
    assignment.hosts().into_iter().any(|host| {
        members.get(host).is_some_and(|member| member.lifecycle != Lifecycle::Ready)
            && state.nodes.get(host).is_some_and(|node| !node.draining)
    })
}

/// Backoff applied after a move is aborted before the handover.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// Backoff applied after a move is aborted during the handover.
///
/// The maximum is much higher because each attempt stalls callers and is likely to fail again, for example if the state
/// takes longer to transfer than callers are allowed to wait.
const BACKOFF_AFTER_HANDOVER: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(3600));

impl MoveTracker {
    /// Updates the set of moves in progress, and starts a backoff for each move that was aborted.
    fn observe(&mut self, state: &State, now: Instant) {
        let mut in_progress = BTreeMap::new();
        for (module, assignment) in &state.assignments {
            if let Some(moving) = assignment.movement() {
                let key = (module.clone(), moving.id);
                let from = assignment
                    .source()
                    .map_or_else(|| assignment.hosts().into_iter().next(), |from| Some(&from.process.node));
                let Some(from) = from.cloned() else { continue };
                let started = MoveInProgress { since: now, from, to: moving.to.node.clone(), handed_over: false };
                let mut seen = self.seen.remove(&key).unwrap_or(started);
                seen.handed_over |= assignment.source().is_some();
                in_progress.insert(key, seen);
            }
        }
        for ((module, _), MoveInProgress { from, to, handed_over, .. }) in
            std::mem::replace(&mut self.seen, in_progress)
        {
            match state.assignments.get(&module) {
                // The move has ended but the module is still on the source node, so the move was aborted.
                Some(assignment) if assignment.hosts() == [&from] => {
                    let attempts = self.aborted.get(&module).map_or(0, |aborted| aborted.attempts) + 1;
                    let delay = if handed_over { BACKOFF_AFTER_HANDOVER } else { BACKOFF }.delay(attempts);
                    // Avoid the failed target for twice the delay, so that the first retry prefers a different node.
                    let until = now + delay;
                    self.aborted.insert(module, AbortedMove { attempts, until, avoid: (to, until + delay) });
                }
                _ => {
                    self.aborted.remove(&module);
                }
            }
        }
    }

    fn in_backoff(&self, module: &ModuleName, now: Instant) -> bool {
        self.aborted.get(module).is_some_and(|aborted| now < aborted.until)
    }

    /// Picks a different target for each planned move if the previous move to that target was aborted.
    fn redirect(&self, changes: &mut [scheduler::PlanStep], info: &mut SchedulingInfo<'_>, now: Instant) {
        let mut redirected = BTreeSet::new();
        for planned in changes.iter() {
            if let Some(to) = target(planned)
                && let Some(AbortedMove { avoid: (avoided, until), .. }) = self.aborted.get(&planned.module)
                && to == avoided
                && now < *until
                && let Some(node) = info.nodes.get_mut(to)
            {
                node.failed.insert(planned.module.clone(), "a recent move to this node was aborted".to_owned());
                redirected.insert(planned.module.clone());
            }
        }
        if redirected.is_empty() {
            return;
        }
        // Replan with those targets marked as failed. If the scheduler finds no alternative, the original move stands.
        for other in scheduler::plan(info).changes {
            if redirected.contains(&other.module)
                && target(&other).is_some()
                && let Some(planned) = changes.iter_mut().find(|planned| planned.module == other.module)
            {
                *planned = other;
            }
        }
    }
}

/// Whether the outcome of a proposal is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProposalStatus {
    /// The outcome is known. Either the change was applied, or it can no longer be applied while this node is granting
    /// leases.
    Resolved,
    /// The change may still be applied.
    Unknown,
}

/// Returns the previous owners that `command` would replace in a failover. An owner is only included if an expired
/// lease is the sole evidence that it has stopped serving.
fn expired_owners(state: &State, members: &Members, command: &Command) -> BTreeSet<Incarnation> {
    let Command::Assignment { module, change: AssignmentChange::Assign(to), .. } = command else {
        return BTreeSet::new();
    };
    let Some(assignment) = state.assignments.get(module) else { return BTreeSet::new() };
    let Hosting::Exclusive { owner, from, .. } = &assignment.hosting else { return BTreeSet::new() };
    // An owner that failed to start cannot serve until the log has confirmed its activation. That would change the
    // assignment version, in which case this command is rejected.
    let failed = members.get(&owner.node).is_some_and(|member| {
        let hosted = member.hosting.get(module);
        member.generation == owner.generation
            && hosted.is_some_and(|hosted| hosted.state == InstanceStage::Failed && hosted.epoch == assignment.epoch)
    });
    // During a handover, either the target or the source may be serving, so both have to be considered.
    let mut servers = Vec::new();
    if assignment.is_settled() || from.is_some() || !failed {
        servers.push(owner);
    }
    if let Some(from) = from {
        servers.push(&from.process);
    }
    servers.into_iter().filter(|process| *process != to && !view::has_gone(state, process)).cloned().collect()
}

/// Returns a snapshot of the lease table.
///
/// Only the leader tracks leases, so the snapshot is empty on all other nodes.
pub fn lease_view(log: &Log, state: &State) -> LeaseView {
    let now = Instant::now();
    let mut leases = log.leases();
    // Nodes may be configured with different lease durations, so use the longest.
    leases.raise_duration(Duration::from_millis(
        state.nodes.values().map(|node| node.lease_ms).max().unwrap_or_default(),
    ));
    let hosts = view::owners(state).into_iter().chain(state.incarnations());
    LeaseView {
        renewing: leases.live(now).cloned().collect(),
        ended: hosts.filter(|incarnation| leases.expired(now, incarnation)).collect(),
        applied_by_leased: state
            .incarnations()
            .filter(|it| !leases.expired(now, it))
            .map(|it| leases.applied(&it))
            .min()
            .unwrap_or_default(),
        // Unresponsive nodes are included because they may still be serving replicated modules, and we do not know
        // which entries they have applied.
        applied_by_all: state.incarnations().map(|incarnation| leases.applied(&incarnation)).min().unwrap_or_default(),
    }
}
