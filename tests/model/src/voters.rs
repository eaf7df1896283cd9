//! Models the log's voters and membership changes while leaders grant leases, which the move protocol relies on.
//!
//! ```text
//!  leader of term 1       asks its voters to confirm it ──▶ a majority confirms, and the leader grants a lease
//!  leader of term 2       is elected by a majority of *its* voters, waits a full lease, and fails over
//! ```
//!
//! This is safe as long as any two such majorities share a voter that remembers its vote, because that voter has moved
//! on to the newer term and will not confirm the old leader. Voter changes and data loss can break this overlap.
//!
//! # Invariants
//!
//! - No majority confirms a leader that was replaced before the lease was requested.
//! - Every later leader has all committed entries.
//! - No leader measures leases from a time earlier than a granted request.
//! - A state with a leader is reachable from every state.
//!
//! The model trusts openraft and includes only the parts of Raft that it needs. Votes, heartbeats and entries take
//! effect as soon as they are sent, so an in-flight message is simply a step that has not happened yet. An election is
//! also a single step, won by a minimal majority.

use std::fmt;

use crate::{
    check::Model,
    rule::{Rule, Rules},
    world::Broken,
};

mod world;

pub use world::{Budget, Entry, FIRST, Log, MEMBERS, Member, MemberId, Set, Term, TimedRequest, Voters, World};

/// The voter model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Voting {
    /// The enabled rules.
    pub rules: Rules,
    /// Limits on elections, voter changes, losses and shutdowns.
    pub budget: Budget,
}

/// A step taken by a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "`Display` describes each step")]
pub enum Step {
    Elect { leader: MemberId, by: Set },
    Ask { leader: MemberId },
    Confirm { leader: MemberId, by: MemberId },
    Grant { leader: MemberId },
    Replicate { leader: MemberId, to: MemberId },
    Change { leader: MemberId, to: Set },
    Finish { leader: MemberId },
    Lose(MemberId),
    Stop(MemberId),
    Return(MemberId),
}

/// A callback that adds a step along with its effect.
type Go<'a> = dyn FnMut(Step, &dyn Fn(&mut World)) + 'a;

impl Voting {
    fn has(&self, rule: Rule) -> bool {
        self.rules.has(rule)
    }

    fn of(&self, world: &World, id: MemberId, next: &mut Vec<(Step, World)>) {
        let member = &world.members[id];
        if member.lost {
            return;
        }
        let mut go = |step, change: &dyn Fn(&mut World)| {
            let mut new = world.clone();
            change(&mut new);
            if new.request.is_granted && new.request.is_missed {
                new.broken = Some(Broken::LeaseCountedTooEarly);
            }
            self.tidy(&mut new);
            next.push((step, new));
        };
        if member.stopped {
            return go(Step::Return(id), &|new| {
                new.members[id].stopped = false;
                new.members[id].contact = new.request.is_made && self.has(Rule::StartIsContact);
            });
        }
        if world.budget.stops > 0 && world.committed.voters().agree(world.there().without(id)) {
            go(Step::Stop(id), &|new| {
                new.budget.stops -= 1;
                new.members[id].stopped = true;
                new.members[id].leads = false;
            });
        }
        if world.budget.losses > 0 && self.may_be_lost(world, id) {
            go(Step::Lose(id), &|new| {
                new.budget.losses -= 1;
                new.members[id] = Member { lost: self.has(Rule::VoterIsItsData), ..Member::default() };
            });
        }
        let voters = member.log.voters();
        if world.budget.elections > 0 && voters.all().has(id) && !(member.leads && member.term == world.newest) {
            let would = |voter: &MemberId| world.members[*voter].log.is_no_newer_than(&member.log);
            let would = world.there().each().filter(would).fold(Set::NONE, Set::with);
            for by in minimal_quorums(voters, would).filter(|by| by.has(id)) {
                go(Step::Elect { leader: id, by }, &|new| self.elect(new, id, by));
            }
        }
        if !member.leads {
            return;
        }
        let is_timed = self.budget.timed_request;
        let may_be_asked = match is_timed {
            true => member.term == world.newest && !world.request.is_made,
            false => member.term < world.newest && !member.asked,
        };
        if may_be_asked {
            go(Step::Ask { leader: id }, &|new| {
                new.request.is_made = is_timed;
                let member = &mut new.members[id];
                member.contact = is_timed;
                member.asked = true;
                if self.has(Rule::ConfirmAfterAsking) {
                    member.confirmed = Set::NONE.with(id);
                }
            });
        }
        let counts = if self.has(Rule::VotersInForce) { voters } else { member.elected_by };
        if member.asked && (counts.agree(member.confirmed) || !self.has(Rule::GrantConfirmed)) {
            go(Step::Grant { leader: id }, &|new| match is_timed {
                true => {
                    new.request.is_granted = true;
                    new.members[id].asked = false;
                }
                false => new.broken = Some(Broken::LeaseOfReplacedLeader),
            });
        }
        for to in world.there().without(id).each() {
            let other = &world.members[to];
            if other.term > member.term {
                continue;
            }
            if !member.confirmed.has(to) && (member.asked || !self.has(Rule::ConfirmAfterAsking)) {
                go(Step::Confirm { leader: id, by: to }, &|new| new.hear(id, to));
            }
            if other.log != member.log {
                go(Step::Replicate { leader: id, to }, &|new| {
                    new.hear(id, to);
                    new.members[to].log = member.log;
                    new.commit(id);
                });
            }
        }
        self.changes(world, id, &mut go);
    }

    fn changes(&self, world: &World, id: MemberId, go: &mut Go<'_>) {
        let Member { log, term, settled, .. } = world.members[id];
        let voters = log.voters();
        if settled && !voters.old.is_empty() {
            go(Step::Finish { leader: id }, &|new| {
                new.write(id, Entry { term, voters: Voters { old: Set::NONE, new: voters.new } });
            });
        }
        if world.budget.changes == 0 || !((settled && voters.old.is_empty()) || !self.has(Rule::OneChangeAtATime)) {
            return;
        }
        // A member that has voted for a later leader does not respond.
        let responses =
            world.there().each().filter(|member| world.members[*member].term <= term).fold(Set::NONE, Set::with);
        let healthy = |set: Set| set.and(responses).len() * 2 > set.len() || !self.has(Rule::HealthyBeforeChange);
        // In configurations with shutdowns, the cluster chooses its voters automatically.
        let stopped = voters.new.each().any(|voter| world.members[voter].stopped);
        let may_shrink = self.budget.stops == 0 || (stopped && !self.has(Rule::StoppingVoterKeepsVote));
        let odd = (1..=Set::ALL.0).map(Set).filter(|set| set.len() % 2 == 1);
        let odd = odd.filter(|to| to.len() >= voters.new.len() || may_shrink);
        for to in odd.filter(|to| *to != voters.new && healthy(*to) && healthy(voters.new)) {
            go(Step::Change { leader: id, to }, &|new| {
                new.budget.changes -= 1;
                let old = if self.has(Rule::ChangeIsJoint) { voters.new } else { Set::NONE };
                new.write(id, Entry { term, voters: Voters { old, new: to } });
            });
        }
    }

    fn elect(&self, world: &mut World, id: MemberId, by: Set) {
        world.budget.elections -= 1;
        let newest = Set::ALL.each().map(|member| world.members[member].term).max().unwrap_or_default();
        let term = newest.max(world.newest) + 1;
        for voter in by.each() {
            let voter = &mut world.members[voter];
            voter.term = term;
            voter.leads = false;
        }
        if !world.committed.is_in(&world.members[id].log) {
            world.broken = Some(Broken::CommittedEntryLost);
        }
        let witnesses = if self.has(Rule::VotesTellContact) { by } else { Set::NONE.with(id) };
        if world.request.is_made && !witnesses.each().any(|voter| world.members[voter].contact) {
            world.request.is_missed = true;
        }
        let leader = &mut world.members[id];
        leader.leads = true;
        leader.settled = false;
        leader.asked = false;
        leader.confirmed = Set::NONE.with(id);
        leader.elected_by = leader.log.voters();
        leader.log.last = term;
        world.newest = term;
        world.commit(id);
    }

    /// Returns `true` if the cluster is expected to survive losing this member now.
    ///
    /// Members are never lost during a voter change, because that is not always survivable (see the README). Without
    /// shutdowns, the remaining voters must form a majority. With shutdowns, it is up to the cluster to ensure that.
    fn may_be_lost(&self, world: &World, id: MemberId) -> bool {
        let there = world.there();
        let voters = world.committed.voters();
        voters.old.is_empty()
            && (self.budget.stops > 0 || voters.agree(there.without(id)))
            && there.each().all(|member| world.members[member].log.voters() == voters)
            && world.members.iter().all(|member| member.log.voters().old.is_empty())
    }

    /// Erases details that can no longer affect behavior.
    fn tidy(&self, world: &mut World) {
        for member in &mut world.members {
            if member.lost {
                *member = Member { lost: true, ..Member::default() };
            }
            if !member.leads {
                member.settled = false;
                member.asked = false;
                member.confirmed = Set::NONE;
            }
            if !member.asked && self.has(Rule::ConfirmAfterAsking) {
                member.confirmed = Set::NONE;
            }
            if !member.leads || self.has(Rule::VotersInForce) {
                member.elected_by = Voters::default();
            }
        }
    }
}

/// Returns the minimal majorities that can be formed from `these` members.
fn minimal_quorums(voters: Voters, these: Set) -> impl Iterator<Item = Set> {
    let some = (1..=Set::ALL.0).map(Set).filter(move |some| some.and(these) == *some && voters.agree(*some));
    some.filter(move |some| some.each().all(|one| !voters.agree(some.without(one))))
}

impl World {
    /// Delivers a message from a leader to a member, along with the member's acknowledgment.
    fn hear(&mut self, leader: MemberId, id: MemberId) {
        let term = self.members[leader].term;
        let member = &mut self.members[id];
        member.leads &= member.term == term;
        member.term = term;
        member.contact = self.request.is_made;
        self.members[leader].confirmed = self.members[leader].confirmed.with(id);
    }

    /// Appends a voter change to a leader's log.
    fn write(&mut self, leader: MemberId, entry: Entry) {
        let member = &mut self.members[leader];
        member.log.write(entry);
        member.settled = false;
        self.commit(leader);
    }

    /// Commits the leader's log if a majority has it.
    fn commit(&mut self, leader: MemberId) {
        let log = self.members[leader].log;
        let voters = log.voters();
        if log.last != self.members[leader].term || !voters.agree(self.who_has(&log)) {
            return;
        }
        self.members[leader].settled = true;
        if log.is_in(&self.committed) {
            return;
        }
        if !self.committed.is_in(&log) {
            self.broken = Some(Broken::CommittedEntryLost);
        }
        self.committed = log;
        if voters.old.is_empty() && !voters.new.has(leader) {
            self.members[leader].leads = false;
        }
    }
}

impl Model for Voting {
    type World = World;
    type Step = Step;

    fn initial(&self) -> World {
        let mut world = World::initial(self.budget);
        world.members[0].elected_by = Voters { old: Set::NONE, new: FIRST };
        self.tidy(&mut world);
        world
    }

    fn steps(&self, world: &World) -> Vec<(Step, World)> {
        let mut next = Vec::with_capacity(24);
        for id in Set::ALL.each() {
            self.of(world, id, &mut next);
        }
        next
    }

    fn canonical(&self, mut world: World) -> World {
        world.rank();
        world.renamed()
    }

    fn is_fault(step: &Step) -> bool {
        matches!(step, Step::Lose(_) | Step::Stop(_))
    }

    fn broken(world: &World) -> Option<Broken> {
        world.broken
    }

    /// Returns `true` if the newest leader can commit and be confirmed. States with no elections left also count as
    /// healthy, because the search cannot continue past them.
    fn is_healthy(&self, world: &World) -> bool {
        let leads = |member: &Member| member.leads && member.term == world.newest && member.log.is_in(&world.committed);
        world.budget.elections == 0
            || world.members.iter().any(|member| leads(member) && member.log.voters().agree(world.who_has(&member.log)))
    }

    fn describe(world: &World) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, member) in world.members.iter().enumerate() {
            let Member { lost, stopped, term, log, leads, asked, confirmed, .. } = member;
            if *lost {
                lines.push(format!("{}  data lost", name(id)));
                continue;
            }
            let mut line = format!("{}  term {term}, voters {}, log to term {}", name(id), log.voters(), log.last);
            if *stopped {
                line.push_str(", stopped");
            }
            if *leads {
                line.push_str(", leader");
            }
            if *asked {
                line.push_str(&format!(", was asked for a lease, confirmed by {confirmed}"));
            }
            lines.push(line);
        }
        lines.push(format!("committed: voters {}", world.committed.voters()));
        lines.extend(world.broken.map(|broken| broken.to_string()));
        lines
    }
}

/// Returns the name of a member: P, Q, R or S.
fn name(member: MemberId) -> char {
    char::from(b'P' + member as u8)
}

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: String = self.each().map(name).collect();
        f.write_str(&names)
    }
}

impl fmt::Display for Voters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.old.is_empty() { write!(f, "{}", self.new) } else { write!(f, "{} and {}", self.old, self.new) }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Elect { leader, by } => write!(f, "{}: is elected by {by}", name(leader)),
            Self::Ask { leader } => write!(f, "{}: is asked for a lease", name(leader)),
            Self::Confirm { leader, by } => write!(f, "{}: confirms {} as leader", name(by), name(leader)),
            Self::Grant { leader } => write!(f, "{}: grants the lease", name(leader)),
            Self::Replicate { leader, to } => write!(f, "{}: replicates the log from {}", name(to), name(leader)),
            Self::Change { leader, to } => write!(f, "{}: starts changing the voters to {to}", name(leader)),
            Self::Finish { leader } => write!(f, "{}: finishes the voter change", name(leader)),
            Self::Lose(member) => write!(f, "fault: {} is lost with its data", name(member)),
            Self::Stop(member) => write!(f, "{}: shuts down gracefully", name(member)),
            Self::Return(member) => write!(f, "{}: restarts with its data", name(member)),
        }
    }
}
