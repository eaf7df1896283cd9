//! Plans the placement on the node that leads: looks at the facts, and proposes the changes of the scheduler.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use outpost_placement::{AssignmentChange, Command, Facts, Hosting, Limits, Plan, State, Versions, scheduler};
use outpost_proto::id::{Incarnation, ModuleName, NodeId};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval},
};

use super::{
    log::{Log, requests::ProposeError},
    view::{self, LeaseView},
};
use crate::{
    membership::{Lifecycle, Members, Stage},
    util::Backoff,
};

/// The interval at which the leader looks when nothing has changed, since leases end without a sign.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The time that the first placement waits for the nodes that a cluster begins with, since a module with state stays where
/// it is put.
const GATHER: Duration = Duration::from_secs(10);

/// A node that gets no answer may propose its leave again within this time. So the log keeps its record at least as long.
const LEAVE_REPEATED: Duration = Duration::from_secs(60);

/// The most proposals of the leader that wait for the log. Leases would wait behind a long queue.
const IN_FLIGHT: usize = 8;

/// The planner of the placement. It runs at every node, and works at the one that leads.
#[derive(Debug)]
pub(crate) struct Leader {
    pub(crate) log: Log,
    pub(crate) members: watch::Receiver<Arc<Members>>,
    pub(crate) limits: Limits,
    pub(crate) versions: Arc<Versions>,
    /// The nodes that a new cluster begins with.
    pub(crate) initial: Vec<NodeId>,
    /// The time that a move may wait for its target to be ready.
    pub(crate) move_timeout: Duration,
    /// The time after which a node that has left is forgotten.
    pub(crate) forget_after: Duration,
    /// The index of the last state that left nothing to do.
    pub(crate) settled: watch::Sender<Option<u64>>,
}

impl Leader {
    /// Plans whenever this node leads. Never returns.
    pub(crate) async fn run(self) {
        let mut state = self.log.state();
        let mut leadership = self.log.leadership();
        let mut members = self.members.clone();
        let mut looks = interval(POLL_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut moves = Moves::default();
        // Owners that may have been taken over from: the proposals were not answered.
        let mut undecided: BTreeMap<Incarnation, u64> = BTreeMap::new();
        let began = Instant::now();
        loop {
            let leads = leadership.borrow_and_update().is_me;
            if leads {
                let state = Arc::clone(&state.borrow_and_update());
                let members = Arc::clone(&members.borrow_and_update());
                if !self.gathers(&state, began) {
                    self.forget(&state).await;
                    self.decide(&state, &mut undecided).await;
                    self.step(&state, &members, &mut moves, &mut undecided).await;
                }
            } else {
                moves = Moves::default();
            }
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return },
                Ok(()) = state.changed(), if leads => {}
                Ok(()) = members.changed(), if leads => {}
                _ = looks.tick(), if leads => {}
            }
        }
    }

    /// Returns whether nothing was placed yet, and some of the initial nodes have yet to join.
    fn gathers(&self, state: &State, began: Instant) -> bool {
        let missing = self.initial.iter().any(|node| !state.nodes.contains_key(node));
        state.assignments.is_empty() && missing && began.elapsed() < GATHER
    }

    /// Removes a node that has left long ago, if nothing depends on it any more.
    async fn forget(&self, state: &State) {
        let now = self.log.clock().now().0;
        let after = self.forget_after.max(LEAVE_REPEATED).as_millis();
        let voters = self.log.leadership().borrow().voters.clone();
        let long_gone = state.nodes.iter().find(|(name, node)| {
            node.left
                && !node.cordoned
                && u128::from(now.saturating_sub(node.left_at.0)) > after
                && !voters.values().any(|voter| voter == *name)
                && !state.assignments.values().any(|assignment| assignment.names(name))
        });
        if let Some((name, node)) = long_gone {
            let command = Command::Expire(Incarnation { node: name.clone(), generation: node.generation });
            if let Err(error) = self.log.propose_own(command).await {
                tracing::debug!(node = %name, %error, "can't forget a node that has left");
            }
        }
    }

    /// Lets owners renew their leases again, once it is decided whether they were taken over from.
    async fn decide(&self, state: &State, undecided: &mut BTreeMap<Incarnation, u64>) {
        for (owner, term) in std::mem::take(undecided) {
            // This proposal changes nothing, since no assignment has this version. Once it is answered, all earlier
            // proposals of the same term are decided, too.
            let expect = u64::MAX;
            let change = AssignmentChange::AbortMove;
            let Some(module) = state.assignments.keys().next().cloned() else { continue };
            let command = Command::Assignment { module, expect, change, why: String::new() };
            match self.propose_one(command, Some(term)).await {
                ProposalFate::Decided => self.log.leases().release(&owner),
                ProposalFate::Unknown => {
                    undecided.insert(owner, term);
                }
            }
        }
    }

    async fn step(
        &self,
        state: &State,
        members: &Members,
        moves: &mut Moves,
        undecided: &mut BTreeMap<Incarnation, u64>,
    ) {
        if state.cluster.is_empty() {
            return;
        }
        if let Some(split) = state.first_split() {
            self.propose_one(Command::Split(split), None).await;
            return;
        }
        let (_, spec) = state.spec();
        // A clock that nobody has confirmed yet could end a pin early.
        let mut pins = spec.modules.values().filter_map(|rules| rules.pin.as_ref());
        if self.log.clock().agreed().is_none() && pins.any(|pin| pin.expires.is_some()) {
            return;
        }
        let heard = heard(&self.log, state);
        let late = self.late(state, moves);
        let mut facts = view::facts(state, spec, members, &heard, &self.versions, self.log.clock().now(), self.limits);
        let Plan { mut changes, .. } = scheduler::plan(&facts);
        moves.steer(&mut changes, &mut facts, Instant::now());
        changes.retain(|planned| {
            // A host that stops has no time to lose.
            let pauses = target(planned).is_some()
                && moves.pauses(&planned.module, Instant::now())
                && !has_stopping_host(state, members, &planned.module);
            !(late.contains_key(&planned.module) || pauses)
        });
        if changes.is_empty() && late.is_empty() {
            self.settled.send_replace(Some(state.index));
            return;
        }
        let planned = changes.into_iter().map(|planned| {
            let scheduler::PlanStep { module, expect, change, reason } = planned;
            Command::Assignment { module, expect, change, why: reason }
        });
        let late = late.into_iter().map(|(module, expect)| {
            let within = humantime::format_duration(self.move_timeout);
            let why = format!("its target was not ready within {within} (cluster.move_timeout)");
            Command::Assignment { module, expect, change: AssignmentChange::AbortMove, why }
        });
        undecided.extend(self.propose(state, members, planned.chain(late).collect()).await);
    }

    /// Returns the modules whose move has waited for too long, and the version of each assignment.
    fn late(&self, state: &State, moves: &mut Moves) -> BTreeMap<ModuleName, u64> {
        let now = Instant::now();
        moves.look(state, now);
        let late = state.assignments.iter().filter_map(|(module, assignment)| {
            let seen = moves.seen.get(&(module.clone(), assignment.moving()?.id))?;
            (now - seen.since >= self.move_timeout).then(|| (module.clone(), assignment.version))
        });
        late.collect()
    }

    /// Proposes changes of different modules. Take-overs from silent nodes come last, since these nodes get no lease until
    /// then. Returns the nodes of which it is not known whether they were taken over from.
    async fn propose(&self, state: &State, members: &Members, commands: Vec<Command>) -> Vec<(Incarnation, u64)> {
        let mut by_silent: BTreeMap<BTreeSet<Incarnation>, Vec<Command>> = BTreeMap::new();
        for command in commands {
            by_silent.entry(silent(state, members, &command)).or_default().push(command);
        }
        let others = Command::batched(by_silent.remove(&BTreeSet::new()).unwrap_or_default());
        // Another leader makes its own plan. The iterator is lazy, so this is checked before each proposal.
        let others = others.into_iter().take_while(|_| self.log.leadership().borrow().is_me);
        stream::iter(others).map(|command| self.propose_one(command, None)).buffer_unordered(IN_FLIGHT).count().await;
        let mut failovers = Vec::new();
        for (silent, commands) in by_silent {
            failovers.extend(Command::batched(commands).into_iter().map(|command| (command, silent.clone())));
        }
        self.take_over(failovers).await
    }

    async fn take_over(&self, mut commands: Vec<(Command, BTreeSet<Incarnation>)>) -> Vec<(Incarnation, u64)> {
        let all: BTreeSet<Incarnation> = commands.iter().flat_map(|(_, silent)| silent).cloned().collect();
        let mut held: BTreeMap<Incarnation, u64> = BTreeMap::new();
        for node in all {
            // A node that can't be held was heard of again.
            if let Some(term) = self.log.leases().hold(Instant::now(), &node) {
                held.insert(node, term);
            }
        }
        commands.retain(|(_, silent)| silent.iter().all(|node| held.contains_key(node)));
        if !commands.is_empty() {
            let nodes: Vec<&str> = held.keys().map(|node| node.node.as_str()).collect();
            tracing::warn!(
                ?nodes,
                assignments = commands.iter().map(|(command, _)| command.members().len()).sum::<usize>(),
                "nodes do not respond, and their leases have expired: moving their modules to other nodes"
            );
        }
        let proposed = stream::iter(commands).map(async |(command, silent): (Command, BTreeSet<Incarnation>)| {
            // All nodes are held in the term in which this node leads. In another term, the entry would change nothing.
            let term = silent.first().and_then(|node| held.get(node)).copied();
            (self.propose_one(command, term).await, silent)
        });
        let proposed: Vec<_> = proposed.buffer_unordered(IN_FLIGHT).collect().await;
        // With a lease, these nodes would serve until they hear of an entry that may still come.
        let unknown = proposed.into_iter().filter(|(decided, _)| *decided == ProposalFate::Unknown);
        let unknown: BTreeSet<Incarnation> = unknown.flat_map(|(_, silent)| silent).collect();
        for node in held.keys().filter(|node| !unknown.contains(*node)) {
            self.log.leases().release(node);
        }
        held.into_iter().filter(|(node, _)| unknown.contains(node)).collect()
    }

    async fn propose_one(&self, command: Command, term: Option<u64>) -> ProposalFate {
        let (module, text) = match command.members().first() {
            Some(Command::Assignment { module, change, .. }) => (module.clone(), change.to_string()),
            Some(Command::Split(split)) => (split.module.clone(), "split".to_owned()),
            _ => return ProposalFate::Decided,
        };
        let proposed = match term {
            Some(term) => self.log.propose_in_term(term, command).await,
            None => self.log.propose_own(command).await,
        };
        match proposed {
            Ok(Ok(index)) => {
                tracing::debug!(%module, change = text, "placement changed");
                self.log.tell_loss(index);
            }
            Ok(Err(refused)) => tracing::debug!(%module, reason = %refused, "the placement has moved on"),
            Err(error) => {
                tracing::warn!(%module, %error, "the placement log did not take a change");
                if matches!(error, ProposeError::Unknown { .. }) {
                    return ProposalFate::Unknown;
                }
            }
        }
        ProposalFate::Decided
    }
}

/// The moves that this leader remembers.
#[derive(Debug, Default)]
struct Moves {
    /// The moves in progress.
    seen: BTreeMap<(ModuleName, u64), MoveInProgress>,
    /// The modules whose last move was given up.
    given_up: BTreeMap<ModuleName, AbandonedMove>,
}

/// A move in progress.
#[derive(Debug, Clone)]
struct MoveInProgress {
    since: Instant,
    from: NodeId,
    to: NodeId,
    /// Callers have waited for the move.
    handed_over: bool,
}

#[derive(Debug, Clone)]
struct AbandonedMove {
    /// The number of moves in a row that were given up.
    times: u32,
    /// Until this time, the module is moved only by an operator, or off a node that stops.
    until: Instant,
    /// The target of the last move, and the time until which the module goes there only if it can't go elsewhere.
    avoid: (NodeId, Instant),
}

/// Returns the target of a planned move.
fn target(planned: &scheduler::PlanStep) -> Option<&NodeId> {
    match &planned.change {
        AssignmentChange::BeginMove { to, .. } => Some(&to.node),
        _ => None,
    }
}

/// Returns whether a host of a module is not ready, for another reason than an operator's drain.
fn has_stopping_host(state: &State, members: &Members, module: &ModuleName) -> bool {
    let Some(assignment) = state.assignments.get(module) else { return false };
    assignment.hosts().into_iter().any(|host| {
        members.get(host).is_some_and(|member| member.lifecycle != Lifecycle::Ready)
            && state.nodes.get(host).is_some_and(|node| !node.draining)
    })
}

/// The backoff after a move was aborted.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// The backoff after a move for which callers waited in vain. If a state takes longer than callers may wait, for
/// example, the next move will fail, too.
const BACKOFF_AFTER_HANDOVER: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(3600));

impl Moves {
    fn look(&mut self, state: &State, now: Instant) {
        let mut under_way = BTreeMap::new();
        for (module, assignment) in &state.assignments {
            if let Some(moving) = assignment.movement() {
                let key = (module.clone(), moving.id);
                let from = assignment
                    .source()
                    .map_or_else(|| assignment.hosts().into_iter().next(), |from| Some(&from.who.node));
                let Some(from) = from.cloned() else { continue };
                let started = MoveInProgress { since: now, from, to: moving.to.node.clone(), handed_over: false };
                let mut seen = self.seen.remove(&key).unwrap_or(started);
                seen.handed_over |= assignment.source().is_some();
                under_way.insert(key, seen);
            }
        }
        for ((module, _), MoveInProgress { from, to, handed_over, .. }) in std::mem::replace(&mut self.seen, under_way)
        {
            match state.assignments.get(&module) {
                // The module is where it was.
                Some(assignment) if assignment.hosts() == [&from] => {
                    let times = self.given_up.get(&module).map_or(0, |given_up| given_up.times) + 1;
                    let pause = if handed_over { BACKOFF_AFTER_HANDOVER } else { BACKOFF }.delay(times);
                    let until = now + pause;
                    self.given_up.insert(module, AbandonedMove { times, until, avoid: (to, until + pause) });
                }
                _ => {
                    self.given_up.remove(&module);
                }
            }
        }
    }

    fn pauses(&self, module: &ModuleName, now: Instant) -> bool {
        self.given_up.get(module).is_some_and(|given_up| now < given_up.until)
    }

    /// Redirects planned moves to other nodes, if the last move to the same target was given up.
    fn steer(&self, changes: &mut [scheduler::PlanStep], facts: &mut Facts<'_>, now: Instant) {
        let mut again = BTreeSet::new();
        for planned in changes.iter() {
            if let Some(to) = target(planned)
                && let Some(AbandonedMove { avoid: (avoided, until), .. }) = self.given_up.get(&planned.module)
                && to == avoided
                && now < *until
                && let Some(node) = facts.nodes.get_mut(to)
            {
                node.failed.insert(planned.module.clone(), "a move there was given up".to_owned());
                again.insert(planned.module.clone());
            }
        }
        if again.is_empty() {
            return;
        }
        for other in scheduler::plan(facts).changes {
            if again.contains(&other.module)
                && target(&other).is_some()
                && let Some(planned) = changes.iter_mut().find(|planned| planned.module == other.module)
            {
                *planned = other;
            }
        }
    }
}

/// The fate of a proposal, as far as it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProposalFate {
    /// The change was applied, or will not be while this node grants leases.
    Decided,
    /// The change may still be applied.
    Unknown,
}

/// Returns the nodes that a command takes over from, if only the end of their leases shows that they serve no more.
fn silent(state: &State, members: &Members, command: &Command) -> BTreeSet<Incarnation> {
    let Command::Assignment { module, change: AssignmentChange::Assign(to), .. } = command else {
        return BTreeSet::new();
    };
    let Some(assignment) = state.assignments.get(module) else { return BTreeSet::new() };
    let Hosting::Exclusive { owner, from, .. } = &assignment.hosting else { return BTreeSet::new() };
    // An owner that failed to start serves only after the log has confirmed that, and then the assignment has another
    // version.
    let failed = members.get(&owner.node).is_some_and(|member| {
        let hosted = member.hosting.get(module);
        member.generation == owner.generation
            && hosted.is_some_and(|hosted| hosted.state == Stage::Failed && hosted.epoch == assignment.epoch)
    });
    let mut servers = Vec::new();
    if assignment.is_settled() || from.is_some() || !failed {
        servers.push(owner);
    }
    if let Some(from) = from {
        servers.push(&from.who);
    }
    servers.into_iter().filter(|who| *who != to && !view::has_gone(state, who)).cloned().collect()
}

/// Returns what the leases say. Only the leader knows leases; elsewhere the view has none.
pub(crate) fn heard(log: &Log, state: &State) -> LeaseView {
    let now = Instant::now();
    let mut leases = log.leases();
    // If nodes differ in their settings, the longest lease counts.
    leases.at_least(Duration::from_millis(state.nodes.values().map(|node| node.lease_ms).max().unwrap_or_default()));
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
        // Silent nodes count, too: they may still serve calls of replicated modules, and nobody knows what they have
        // applied.
        applied_by_all: state.incarnations().map(|incarnation| leases.applied(&incarnation)).min().unwrap_or_default(),
    }
}
