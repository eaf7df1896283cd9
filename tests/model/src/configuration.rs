//! The configurations to check. The quick ones run as tests, while the slow ones have larger bounds.

use crate::{
    check::{Model, SearchFailure, explore},
    coordination::{self, Coordination},
    entities::Entities,
    protocol::{Class, Protocol},
    rule::{Rule, Rules},
    splits::Splits,
    succession::{Succession, Workload},
    voters::{self, Voting},
    world::Budget,
};

/// Maximum number of states in a search. Every configuration stays below this limit.
pub const MAX_STATES: usize = 60_000_000;

/// A model to check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// The model of moves and failovers.
    Part(Protocol),
    /// The model of the voters.
    Voters(Voting),
    /// The model of a split.
    Splits(Splits),
    /// The model of an entity.
    Entities(Entities),
    /// The model of succession.
    Succession(Succession),
    /// The model of coordination through the store.
    Coordination(Coordination),
}

/// The result of a check.
#[derive(Debug)]
pub struct Outcome {
    /// Number of states visited.
    pub states: usize,
    /// Maximum depth reached by the search.
    pub depth: usize,
    /// The problem that was found, if any.
    pub wrong: Option<SearchFailure>,
    /// Length of the counterexample.
    pub steps: usize,
    /// Human-readable counterexample.
    pub trace: String,
}

impl Subject {
    /// Searches all states of the model.
    pub fn explore(&self) -> Outcome {
        match self {
            Self::Part(protocol) => outcome(protocol),
            Self::Voters(voting) => outcome(voting),
            Self::Splits(splits) => outcome(splits),
            Self::Entities(entities) => outcome(entities),
            Self::Succession(succession) => outcome(succession),
            Self::Coordination(coordination) => outcome(coordination),
        }
    }

    /// Returns a copy of the model with the given rules enabled.
    #[must_use]
    pub fn with(self, rules: Rules) -> Self {
        match self {
            Self::Part(protocol) => Self::Part(Protocol { rules, ..protocol }),
            Self::Voters(voting) => Self::Voters(Voting { rules, ..voting }),
            Self::Splits(_) => Self::Splits(Splits(rules)),
            Self::Entities(entities) => Self::Entities(Entities { rules, ..entities }),
            Self::Succession(succession) => Self::Succession(Succession { rules, ..succession }),
            Self::Coordination(coordination) => Self::Coordination(Coordination { rules, ..coordination }),
        }
    }
}

fn outcome<M: Model>(model: &M) -> Outcome {
    let found = explore(model, MAX_STATES);
    let trace = if found.wrong.is_some() { found.trace(model) } else { String::new() };
    Outcome { states: found.states, depth: found.depth, wrong: found.wrong, steps: found.steps(), trace }
}

/// A named model with specific bounds.
#[derive(Debug, Clone, Copy)]
pub struct Configuration {
    /// Name used on the command line.
    pub name: &'static str,
    /// Human-readable summary of the events that can occur.
    pub about: &'static str,
    /// Whether the check takes minutes and needs gigabytes of memory.
    pub slow: bool,
    /// The model, with all rules enabled.
    pub subject: Subject,
}

const NO_FAULTS: Budget = Budget { lease_ends: 0, crashes: 0, elections: 0, suspensions: 0, failures: 0, moves: 0 };
const ANY_MOVES: Budget = Budget { moves: Budget::UNLIMITED, ..NO_FAULTS };
const LEASE: Budget = Budget { lease_ends: 1, moves: 2, ..NO_FAULTS };
const ANY_MOVES_LEASE: Budget = Budget { lease_ends: 1, ..ANY_MOVES };
const CRASH: Budget = Budget { crashes: 1, moves: 2, ..NO_FAULTS };
const LEADER: Budget = Budget { lease_ends: 1, elections: 1, moves: 1, ..NO_FAULTS };
const LEADERS: Budget = Budget { lease_ends: 2, elections: 1, ..NO_FAULTS };
const CLOCK: Budget = Budget { suspensions: 1, moves: 1, ..NO_FAULTS };
const ONE_MOVE: Budget = Budget { moves: 1, ..LEASE };
const FAILURE: Budget = Budget { failures: 1, moves: 1, ..NO_FAULTS };
const FAILURE_LEASE: Budget = Budget { lease_ends: 1, ..FAILURE };
const BOTH: Budget = Budget { lease_ends: 1, crashes: 1, moves: 1, ..NO_FAULTS };
const MUCH: Budget = Budget { lease_ends: 2, elections: 1, moves: 1, ..NO_FAULTS };

const fn protocol(class: Class, budget: Budget, calls: usize) -> Protocol {
    Protocol { class, rules: Rules::ALL, budget, calls, reduce: true, late_drivers: false }
}

/// Returns a protocol with state reduction disabled. Reductions assume that the core is correct, so they can hide bugs
/// in it.
const fn whole(class: Class, budget: Budget, calls: usize) -> Protocol {
    Protocol { reduce: false, ..protocol(class, budget, calls) }
}

const fn late(budget: Budget) -> Protocol {
    Protocol { late_drivers: true, ..protocol(Class::Ephemeral, budget, 1) }
}

const fn quick(name: &'static str, about: &'static str, protocol: Protocol) -> Configuration {
    Configuration { name, about, slow: false, subject: Subject::Part(protocol) }
}

const fn slow(name: &'static str, about: &'static str, protocol: Protocol) -> Configuration {
    Configuration { name, about, slow: true, subject: Subject::Part(protocol) }
}

const fn voters(name: &'static str, about: &'static str, slow: bool, budget: voters::Budget) -> Configuration {
    Configuration { name, about, slow, subject: Subject::Voters(Voting { rules: Rules::ALL, budget }) }
}

const fn small(name: &'static str, about: &'static str, subject: Subject) -> Configuration {
    Configuration { name, about, slow: false, subject }
}

const fn entity(is_durable: bool) -> Subject {
    Subject::Entities(Entities { rules: Rules::ALL, is_durable })
}

const IN_MEMORY: Succession =
    Succession { rules: Rules::ALL, workload: Workload::InMemory, has_partitions: false, has_stopped_clocks: false };
const DURABLE: Succession = Succession { workload: Workload::Durable, has_partitions: true, ..IN_MEMORY };
const DURABLE_CLOCK: Succession = Succession { has_stopped_clocks: true, ..DURABLE };
const JOB: Succession = Succession { workload: Workload::Job, ..DURABLE };
const JOB_CLOCK: Succession = Succession { has_stopped_clocks: true, ..JOB };

const fn store(budget: coordination::Budget, has_outages: bool) -> Subject {
    Subject::Coordination(Coordination { rules: Rules::ALL, budget, has_outages })
}

const STORE_IDLE: coordination::Budget = coordination::Budget { moves: 0, suspicions: 0, crashes: 0, failovers: 0 };
const STORE_NODES: Subject = store(coordination::Budget { moves: 1, suspicions: 2, crashes: 1, ..STORE_IDLE }, false);
const STORE_OUTAGE: Subject = store(coordination::Budget { suspicions: 1, crashes: 1, ..STORE_IDLE }, true);
const STORE_FAILOVER: Subject =
    store(coordination::Budget { moves: 1, suspicions: 1, failovers: 1, ..STORE_IDLE }, false);
const STORE_CRASH: Subject = store(coordination::Budget { moves: 1, crashes: 1, failovers: 1, ..STORE_IDLE }, false);
const STORE_FAILOVERS: Subject = store(coordination::Budget { moves: 1, failovers: 2, ..STORE_IDLE }, false);

const fn votes(elections: u8, changes: u8, losses: u8) -> voters::Budget {
    voters::Budget { elections, changes, losses, stops: 0, timed_request: false }
}

const STOP: voters::Budget = voters::Budget { stops: 1, ..votes(3, 1, 1) };
const TIMED: voters::Budget = voters::Budget { timed_request: true, ..votes(2, 2, 0) };
const TIMED_STOP: voters::Budget = voters::Budget { timed_request: true, stops: 1, ..votes(2, 1, 0) };

/// All configurations.
pub const ALL: &[Configuration] = &[
    quick("ephemeral-moves", "any number of moves and aborts, no faults", protocol(Class::Ephemeral, ANY_MOVES, 1)),
    quick("ephemeral-lease", "two moves, a lease expires", protocol(Class::Ephemeral, LEASE, 1)),
    quick("ephemeral-crash", "two moves, a crash", protocol(Class::Ephemeral, CRASH, 1)),
    quick("ephemeral-calls", "a move, a lease expires, two calls", protocol(Class::Ephemeral, ONE_MOVE, 2)),
    quick("ephemeral-leader", "a move, a lease expires, the leader changes", protocol(Class::Ephemeral, LEADER, 1)),
    quick("ephemeral-clock", "a move, a clock stops, two calls", protocol(Class::Ephemeral, CLOCK, 2)),
    quick("durable-moves", "any number of moves and aborts, no faults", protocol(Class::Durable, ANY_MOVES, 1)),
    quick("durable-lease", "two moves, a lease expires", protocol(Class::Durable, LEASE, 1)),
    quick("durable-crash", "two moves, a crash", protocol(Class::Durable, CRASH, 1)),
    quick("durable-calls", "a move, a lease expires, two calls", protocol(Class::Durable, ONE_MOVE, 2)),
    quick("durable-leader", "a move, a lease expires, the leader changes", protocol(Class::Durable, LEADER, 1)),
    quick("durable-clock", "a move, a clock stops, two calls", protocol(Class::Durable, CLOCK, 2)),
    quick("none-moves", "any number of moves and aborts, no faults", protocol(Class::None, ANY_MOVES, 1)),
    quick("none-lease", "two moves, a lease expires", protocol(Class::None, LEASE, 1)),
    quick("none-crash", "two moves, a crash", protocol(Class::None, CRASH, 1)),
    quick("none-leader", "no move, two leases expire, the leader changes", protocol(Class::None, LEADERS, 1)),
    quick("core-moves", "two moves; no reduction", whole(Class::Ephemeral, Budget { moves: 2, ..NO_FAULTS }, 1)),
    quick("core-lease", "a move, a lease expires; no reduction", whole(Class::Ephemeral, ONE_MOVE, 1)),
    quick("core-crash", "a move, a crash; no reduction", whole(Class::Ephemeral, Budget { moves: 1, ..CRASH }, 1)),
    quick("core-failure", "a move, a job fails; no reduction", whole(Class::Ephemeral, FAILURE, 1)),
    quick("core-failure-lease", "a move, a job fails, a lease expires", protocol(Class::Ephemeral, FAILURE_LEASE, 1)),
    quick("core-late", "a move, a lease expires, drivers lag", late(ONE_MOVE)),
    voters("voters-change", "two elections, a change", false, votes(2, 1, 0)),
    voters("voters-changes", "two elections, two changes", false, votes(2, 2, 0)),
    voters("voters-lost", "two elections, a change, a loss", false, votes(2, 1, 1)),
    voters("voters-much", "three elections, two changes, a loss", false, votes(3, 2, 1)),
    voters("voters-stop", "a node restarts, a change, a loss, three elections", false, STOP),
    voters("voters-timed", "a lease is granted; two elections, two changes", true, TIMED),
    voters("voters-timed-stop", "a lease is granted; two elections, a change, a stop", false, TIMED_STOP),
    small("shards-split", "three attempts to split, three calls, a crash", Subject::Splits(Splits(Rules::ALL))),
    small("shards-entity", "three calls of a key, cancellations, evictions", entity(false)),
    small("shards-durable", "like shards-entity, but every change is saved", entity(true)),
    small("succession-memory", "a module without the store; crashes, pauses, outages", Subject::Succession(IN_MEMORY)),
    small("succession-durable", "a durable module; partitions as well", Subject::Succession(DURABLE)),
    small("succession-job", "a job; partitions as well", Subject::Succession(JOB)),
    small("succession-durable-clock", "a durable module; clocks stop as well", Subject::Succession(DURABLE_CLOCK)),
    small("succession-job-clock", "a job; clocks stop as well", Subject::Succession(JOB_CLOCK)),
    small("store-nodes", "a move, two slow nodes, a crash", STORE_NODES),
    small("store-outage", "a slow node, a crash, any number of outages", STORE_OUTAGE),
    small("store-failover", "a move, a slow node, the database goes back in time", STORE_FAILOVER),
    small("store-crash", "a move, a crash, the database goes back in time", STORE_CRASH),
    small("store-failovers", "a move, the database goes back in time twice", STORE_FAILOVERS),
    slow("ephemeral-both", "a move, a crash, a lease expires", protocol(Class::Ephemeral, BOTH, 1)),
    slow("ephemeral-much", "a move, two leases expire, the leader changes", protocol(Class::Ephemeral, MUCH, 1)),
    slow("ephemeral-any", "any number of moves, a lease expires", protocol(Class::Ephemeral, ANY_MOVES_LEASE, 1)),
    slow("durable-both", "a move, a crash, a lease expires", protocol(Class::Durable, BOTH, 1)),
    slow("durable-any", "any number of moves, a lease expires", protocol(Class::Durable, ANY_MOVES_LEASE, 1)),
    slow("none-any", "any number of moves, a lease expires", protocol(Class::None, ANY_MOVES_LEASE, 1)),
    slow("none-both", "a move, a crash, a lease expires", protocol(Class::None, BOTH, 1)),
];

impl Configuration {
    /// Returns the configuration with this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        ALL.iter().find(|configuration| configuration.name == name)
    }
}

impl Rule {
    /// Returns a model with this rule disabled and bounds just large enough to produce a counterexample.
    pub fn missed_in(self) -> Subject {
        let rules = Rules::ALL.without(self);
        let subject = match self {
            Self::DrainBeforeDividing | Self::SealedUntilDecided | Self::HeirsOfThisSplit => {
                Subject::Splits(Splits(rules))
            }
            Self::EntityStaysWhileUsed | Self::SaveBeforeEviction => entity(false),
            Self::LoadWaitsForSave => entity(true),
            Self::WaitForMajority
            | Self::HeartbeatNeedsMajority
            | Self::ResumeAfterHeartbeat
            | Self::CloseBeforeRelease
            | Self::ReplacedClusterStops => Subject::Succession(IN_MEMORY),
            Self::WaitForHeartbeat
            | Self::SwapIfUnchanged
            | Self::HeartbeatInEra
            | Self::StoreLeaseFromSending
            | Self::StoreNeedsHeartbeat => Subject::Succession(DURABLE),
            Self::CopyOnlyAdvances => Subject::Succession(JOB),
            // Unlike the leases, these two rules must also work while clocks are stopped.
            Self::EpochHasEra => Subject::Succession(DURABLE_CLOCK),
            Self::CopyBeforeJob => Subject::Succession(JOB_CLOCK),
            Self::RenewalFromSending | Self::WatchForALease | Self::EvictIfUnchanged | Self::EvictionMarksLease => {
                STORE_NODES
            }
            Self::EvictedNodeRenews | Self::AnyNodeDecides => {
                store(coordination::Budget { suspicions: 1, crashes: 1, ..STORE_IDLE }, false)
            }
            Self::WatchWithoutGaps => STORE_OUTAGE,
            Self::ReloadOnNewInstance
            | Self::PushInInstance
            | Self::ContinueOnlyIfServing
            | Self::AdoptAfterALease
            | Self::EpochsPerInstance => STORE_FAILOVER,
            Self::AppendInInstance => STORE_FAILOVERS,
            _ if self.is_of_voters() => self.missed_by_voters(),
            _ => self.missed_by_part(),
        };
        subject.with(rules)
    }

    fn missed_by_voters(self) -> Subject {
        let budget = match self {
            Self::VoterIsItsData => votes(2, 0, 1),
            Self::HealthyBeforeChange => votes(1, 1, 2),
            Self::OneChangeAtATime => votes(2, 2, 0),
            Self::StoppingVoterKeepsVote => STOP,
            Self::VotesTellContact | Self::StartIsContact => TIMED_STOP,
            _ => votes(2, 1, 0),
        };
        Subject::Voters(Voting { rules: Rules::ALL, budget })
    }

    fn missed_by_part(self) -> Subject {
        let (class, budget, calls) = match self {
            Self::TermAtAdmission | Self::TermAtReply => return Subject::Part(late(Budget { moves: 0, ..LEASE })),
            Self::StoreFence => (Class::Durable, Budget { moves: 0, ..CLOCK }, 2),
            Self::ReadAfterFence => (Class::Durable, ONE_MOVE, 2),
            Self::FenceAtCaller | Self::FenceInReply => (Class::Ephemeral, Budget { moves: 0, ..LEASE }, 2),
            Self::NewLeaderWaits | Self::GrantConfirmed | Self::FailoverInTerm => {
                (Class::Ephemeral, Budget { moves: 0, ..LEADERS }, 1)
            }
            Self::OwnerIsIncarnation => (Class::Ephemeral, Budget { moves: 1, ..CRASH }, 1),
            Self::SinceIsNew | Self::EpochDecides => (Class::Durable, Budget { elections: 0, ..LEADERS }, 0),
            Self::RetryOnlyUnbegun => (Class::Ephemeral, NO_FAULTS, 1),
            _ => (Class::Ephemeral, ONE_MOVE, 1),
        };
        Subject::Part(protocol(class, budget, calls))
    }
}
