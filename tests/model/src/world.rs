//! The state of the protocol model, consisting of the assignment, three hosts, messages, calls and the module's store.
//!
//! The protocol only ever compares versions and epochs, so the model stores their ranks instead of their values. This
//! keeps the state space finite for any number of moves and failovers. Similarly, the protocol only checks whether a
//! lease term is still current, so terms are stored as booleans.

mod same;

use crate::real::CoreState;

/// The number of hosts.
pub const HOSTS: usize = 3;
/// Maximum number of calls.
pub const CALLS: usize = 2;
/// Maximum number of in-flight messages, and of pending proposals. Any beyond this are dropped.
const MAX_IN_FLIGHT: usize = 4;

/// The index of a host.
pub type HostId = u8;
/// The rank of an assignment's version among all versions in the state; 0 if there is none.
pub type Version = u8;
/// The rank of an epoch among all epochs in the state; 0 if there is none.
pub type Epoch = u8;
/// The content of a module's state. Bit `k` is the effect of call `k`.
pub type Content = u8;

/// A specific process on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation {
    /// The host.
    pub host: HostId,
    /// Process number, which is incremented on every restart.
    pub generation: u8,
}

/// A move in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Move {
    /// Version at which the move started.
    pub id: Version,
    /// The target of the move.
    pub to: Incarnation,
}

/// The previous owner of a module that is being handed over. It serves until it releases the module to the new owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MoveSource {
    /// The previous owner.
    pub process: Incarnation,
    /// The epoch at which the source serves.
    pub epoch: Epoch,
    /// Epoch since which the source has held the module.
    pub since: Epoch,
    /// The move that the handover belongs to.
    pub of: Version,
    /// Whether an abort of the move has been requested.
    pub abort_requested: bool,
}

/// The assignment of the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Record {
    /// The version of the last change.
    pub version: Version,
    /// The epoch of the owner.
    pub epoch: Epoch,
    /// The epoch of the last failover.
    pub fence: Epoch,
    /// Epoch since which no other host has held the module. The owner may reuse any instance from this epoch onward.
    pub since: Epoch,
    /// The owner. `None` only in the reduced view of a host that does not own the module.
    pub owner: Option<Incarnation>,
    /// Whether the owner has reported that it is serving.
    pub active: bool,
    /// The move in progress, if any.
    pub moving: Option<Move>,
    /// Source of the handover, until the new owner reports that it is serving.
    pub from: Option<MoveSource>,
}

impl Record {
    /// Returns the ID of the move that is being prepared or handed over.
    pub fn movement(&self) -> Option<Version> {
        self.moving.map(|moving| moving.id).or(self.from.map(|from| from.of))
    }

    /// Returns a copy of the record with `rename` applied to its owner, target and source.
    #[must_use]
    pub fn renamed(&self, rename: impl Fn(Incarnation) -> Incarnation) -> Self {
        Self {
            owner: self.owner.map(&rename),
            moving: self.moving.map(|moving| Move { to: rename(moving.to), ..moving }),
            from: self.from.map(|from| MoveSource { process: rename(from.process), ..from }),
            ..*self
        }
    }
}

/// A change of the assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "`AssignmentChange` describes each")]
pub enum Change {
    Assign(Incarnation),
    StartMove(Incarnation),
    AbortMove,
    Handover,
    TakeBack,
    Moved,
    Activated,
}

/// The status of the last lease term that a host's core was notified of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Term {
    /// The core knows that the host has no lease.
    None,
    /// The host still considers the term valid.
    Current,
    /// The term has ended, but the core has not been notified yet.
    Past,
}

/// The lease of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Lease {
    /// The host has no lease.
    #[default]
    None,
    /// The lease has been granted, but the host cannot use it yet.
    Granted {
        /// The version that the host must apply first.
        must: Version,
    },
    /// The lease is valid.
    Held,
    /// The lease has expired, but the host has not noticed because its clock was stopped.
    Suspended,
}

/// The phase of an instance, as its driver sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// The factory is running.
    Starting,
    /// The gate is closed and no job is running.
    Ready,
    /// The instance is pre-copying the state while the source continues to serve.
    Copying,
    /// The instance is waiting for the remaining state and the release.
    Copied,
    /// The module's activation hooks are running.
    Activating,
    /// The host has decided to open the gate for a specific lease term.
    Opening,
    /// The gate is open for a specific lease term.
    Serving,
    /// The gate is closed for a move, but calls may still be in flight.
    Sealing,
    /// All calls have drained, and the state is being sent to the target.
    Sealed,
    /// The source has irrevocably released the module to the new owner.
    Released,
}

/// An instance of the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instance {
    /// The phase.
    pub phase: Phase,
    /// Last epoch in which the instance belonged to the owner, or 0 if it never has.
    pub epoch: Epoch,
    /// The epoch with which the module writes to its store.
    pub own: Epoch,
    /// The assignment's fence as of `epoch`.
    pub fence: Epoch,
    /// The state in memory. In a durable module, this is what the instance has read from its store.
    pub content: Content,
    /// Whether the instance has installed the source's state but not yet received the release.
    pub installed: bool,
    /// ID of the move for which the instance is receiving or offering state, or 0 if there is none.
    pub of: Version,
    /// Whether the lease term for which the gate was opened is still current.
    pub term: bool,
}

impl Instance {
    /// An instance whose factory has just started.
    pub const STARTING: Self =
        Self { phase: Phase::Starting, epoch: 0, own: 0, fence: 0, content: 0, installed: false, of: 0, term: false };

    /// Returns `true` if the instance is receiving state from a source.
    pub fn is_filling(&self) -> bool {
        matches!(self.phase, Phase::Copying | Phase::Copied)
    }
}

/// A host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Host {
    /// Generation of the latest process, which is also recorded in the log.
    pub generation: u8,
    /// Whether the host is running.
    pub up: bool,
    /// The lease.
    pub lease: Lease,
    /// The host's view of the assignment, which may be stale.
    pub view: Record,
    /// State of the production move core.
    pub core: CoreState,
    /// Status of the last lease term that the core was notified of.
    pub term: Term,
    /// The instance, if there is one.
    pub instance: Option<Instance>,
    /// Whether the current leader has seen the host renew its lease. Only tracked while `new-leader-waits` is disabled.
    pub heard: bool,
}

/// A message between the source and the target of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Message {
    /// The sender.
    pub from: Incarnation,
    /// The receiver.
    pub to: Incarnation,
    /// The move that the message is about.
    pub of: Version,
    /// The state that the message carries, or that the target has installed.
    pub content: Content,
    /// The kind of the message.
    pub kind: MessageKind,
}

/// The kind of a message between a source and a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MessageKind {
    /// The source sends the state.
    FinalPart,
    /// The target has installed the state.
    Installed,
    /// The source releases the module.
    Release,
}

/// A pending proposal to change the assignment. The leader's other changes are applied immediately, because they depend
/// only on the version they specify.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Proposal {
    /// A change that a host's core has proposed.
    OfHost {
        /// The version that the proposal is for.
        expect: Version,
        /// The change.
        change: Change,
    },
    /// A failover, which the leader proposes once no other host can be serving the module under a valid lease.
    Assign {
        /// The version that the proposal is for.
        expect: Version,
        /// The new owner.
        to: Incarnation,
        /// Whether the proposer is still the leader.
        leads: bool,
        /// Whether leases are still being withheld from the hosts being replaced.
        hold: bool,
    },
}

/// The progress of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// The call has not started, or was rejected.
    New,
    /// A gate has admitted the call.
    Inside {
        /// The host that runs the call.
        host: HostId,
        /// Whether the call has taken effect.
        applied: bool,
        /// Whether the lease term in which the call was admitted is still current.
        term: bool,
    },
    /// The response is in flight.
    Reply,
    /// The caller has accepted the response.
    Responded,
    /// The call is no longer tracked, because its outcome is unknown or a failover may have lost its effect.
    Over,
}

/// A call made by the model's single caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Call {
    /// The progress of the call.
    pub stage: Stage,
    /// The epoch of the instance that admitted the call.
    pub epoch: Epoch,
    /// The epoch of the last failover before the call was admitted.
    pub fence: Epoch,
    /// Whether the call's effect may have been lost in a failover, as permitted by the module's state class.
    pub excused: bool,
    /// Whether the call has been retried.
    pub retried: bool,
    /// Whether any attempt has taken effect.
    pub applied: bool,
}

/// The database of a durable module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Store {
    /// The lowest epoch that may write.
    pub fence: Epoch,
    /// The content that was written.
    pub content: Content,
}

/// The failovers that the caller's node knows about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Caller {
    /// Highest fence known to the caller.
    pub known: Epoch,
    /// Highest fence of any accepted response. This is only used to check invariants.
    pub seen: Epoch,
}

/// The remaining number of each kind of event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Budget {
    /// Remaining lease expirations on a running host, as caused by a pause or a partition.
    pub lease_ends: u8,
    /// Remaining crashes.
    pub crashes: u8,
    /// Remaining leader changes.
    pub leader_changes: u8,
    /// Remaining lease expirations that go unnoticed because the host's clock is stopped.
    pub suspensions: u8,
    /// Remaining failures of factories, transfers and hooks. If any are allowed, each of these jobs is a separate step.
    pub failures: u8,
    /// Remaining moves, or [`Budget::UNLIMITED`].
    pub moves: u8,
}

impl Budget {
    /// Value of `moves` that allows any number of moves.
    pub const UNLIMITED: u8 = u8::MAX;
}

/// An invariant violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Broken {
    /// INV-1: An epoch has two owners.
    TwoOwnersOfAnEpoch,
    /// INV-1: Two hosts admit calls at the same time.
    TwoServe,
    /// A gate opened without a lease term, which would undermine INV-1.
    GateWithoutLease,
    /// INV-3: An acknowledged call was lost.
    AcknowledgedCallLost,
    /// INV-2: A call took effect twice.
    CallTwice,
    /// INV-1: A host sent a response after it was failed over.
    ReplyAfterFailover,
    /// INV-1: A caller accepted a pre-failover response after a post-failover one.
    OlderResponseAfterNewer,
    /// INV-12: A previous owner wrote to the store.
    WriteBelowFence,
    /// INV-3: An owner served a state other than the one specified by the assignment.
    OtherContent,
    /// INV-8: A key has two concurrent writers.
    TwoWriters,
    /// INV-1: The module was served in a lower epoch than before.
    EpochDecreases,
    /// A node was evicted before it had had a whole lease in which to reach the store.
    EvictedDuringOutage,
    /// INV-1: A read missed a write that had been acknowledged before the read arrived.
    StaleRead,
}

impl std::fmt::Display for Broken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::TwoOwnersOfAnEpoch => "INV-1: two owners have the same epoch",
            Self::TwoServe => "INV-1: two hosts admit calls at the same instant",
            Self::GateWithoutLease => "INV-1: a gate opens without a lease term, so it would never close",
            Self::AcknowledgedCallLost => "INV-3: an acknowledged call is missing from the served state",
            Self::CallTwice => "INV-2: a call takes effect twice",
            Self::ReplyAfterFailover => "INV-1: a host responds after it was failed over",
            Self::OlderResponseAfterNewer => {
                "INV-1: a caller accepts a pre-failover response after a post-failover one"
            }
            Self::WriteBelowFence => "INV-12: the store accepts a write from an epoch below its fence",
            Self::OtherContent => "INV-3: an owner serves a state that the assignment does not specify",
            Self::TwoWriters => "INV-8: a key has two writers",
            Self::EpochDecreases => "INV-1: the module is served in a lower epoch than before",
            Self::EvictedDuringOutage => "a node is evicted because the store was unreachable",
            Self::StaleRead => "INV-1: a read misses an earlier write",
        })
    }
}

/// A state of the model.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct World {
    /// The assignment in the log.
    pub log: Record,
    /// The hosts.
    pub hosts: [Host; HOSTS],
    /// In-flight messages, in sorted order.
    pub messages: [Option<Message>; MAX_IN_FLIGHT],
    /// Pending proposals, in sorted order.
    pub proposals: [Option<Proposal>; MAX_IN_FLIGHT],
    /// The calls.
    pub calls: [Call; CALLS],
    /// The module's store.
    pub store: Store,
    /// The caller.
    pub caller: Caller,
    /// Remaining events.
    pub budget: Budget,
    /// Invariant violated by the last step, if any.
    pub broken: Option<Broken>,
}

/// Adds a message or proposal, unless it is already present or all slots are taken.
pub(crate) fn put<T: Copy + PartialEq>(all: &mut [Option<T>; MAX_IN_FLIGHT], one: T) {
    if !all.contains(&Some(one))
        && let Some(free) = all.iter_mut().find(|slot| slot.is_none())
    {
        *free = Some(one);
    }
}

impl World {
    /// Returns the initial state, in which host 0 is the owner at epoch 1 and every host has a lease and a copy of
    /// `core`.
    pub fn initial(budget: Budget, calls: usize, core: CoreState) -> Self {
        let owner = Incarnation { host: 0, generation: 1 };
        let log = Record {
            version: 1,
            epoch: 1,
            fence: 1,
            since: 1,
            owner: Some(owner),
            active: true,
            moving: None,
            from: None,
        };
        let host = Host {
            generation: 1,
            up: true,
            lease: Lease::Held,
            view: log,
            core,
            term: Term::None,
            instance: None,
            heard: true,
        };
        let call = |id: usize| Call {
            stage: if id < calls { Stage::New } else { Stage::Over },
            epoch: 0,
            fence: 0,
            excused: false,
            retried: false,
            applied: false,
        };
        Self {
            log,
            hosts: [host; HOSTS],
            messages: [None; MAX_IN_FLIGHT],
            proposals: [None; MAX_IN_FLIGHT],
            calls: [call(0), call(1)],
            store: Store { fence: 1, content: 0 },
            caller: Caller { known: 1, seen: 1 },
            budget,
            broken: None,
        }
    }

    /// Returns the current incarnation of a host.
    pub fn incarnation(&self, host: HostId) -> Incarnation {
        Incarnation { host, generation: self.hosts[usize::from(host)].generation }
    }

    /// Returns `true` if the given incarnation is running.
    pub fn runs(&self, incarnation: Incarnation) -> bool {
        let host = &self.hosts[usize::from(incarnation.host)];
        host.up && host.generation == incarnation.generation
    }
}
