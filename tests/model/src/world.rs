//! Defines a state of the model: the assignment in the log, three hosts, the messages between them, calls, and the
//! module's store.
//!
//! Versions and epochs only grow, and the protocol only compares them. So the model keeps their ranks, and two states
//! that differ only by the size of gaps are equal. That allows any number of moves and take-overs in a finite number of
//! states. Of a lease's term, the protocol only asks whether it still holds. So terms are booleans.

mod same;

use crate::real::CoreState;

/// The number of hosts.
pub const HOSTS: usize = 3;
/// The most calls.
pub const CALLS: usize = 2;
/// The most messages under way, and the most proposals. Any further one is lost.
const UNDER_WAY: usize = 4;

/// The number of a host.
pub type HostId = u8;
/// The rank of an assignment's version among all versions in the state; 0 if there is none.
pub type Version = u8;
/// The rank of an epoch among all epochs in the state; 0 if there is none.
pub type Epoch = u8;
/// The content of a module's state. Bit `k` is the effect of call `k`.
pub type Content = u8;

/// A process of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation {
    /// The host.
    pub host: HostId,
    /// The number of the process. It grows with each restart.
    pub generation: u8,
}

/// A move that is under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Move {
    /// The version at which the move began.
    pub id: Version,
    /// The target of the move.
    pub to: Incarnation,
}

/// The previous owner of a module that is being handed over. It serves until it releases the module to the new owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Source {
    /// The previous owner.
    pub who: Incarnation,
    /// The epoch at which the source serves.
    pub epoch: Epoch,
    /// The epoch since which the source has had the module.
    pub since: Epoch,
    /// The move that the handover belongs to.
    pub of: Version,
    /// Whether somebody has asked to give the move up.
    pub unwanted: bool,
}

/// The assignment of the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Record {
    /// The version of the last change.
    pub version: Version,
    /// The epoch of the owner.
    pub epoch: Epoch,
    /// The epoch of the last take-over.
    pub fence: Epoch,
    /// The epoch since which no other host has had the module. The owner may continue with an instance from then.
    pub since: Epoch,
    /// The owner. `None` only in the reduced view of a host that does not own the module.
    pub owner: Option<Incarnation>,
    /// Whether the owner has reported that it serves.
    pub active: bool,
    /// The move that is under way.
    pub moving: Option<Move>,
    /// The source of a handover, until the new owner has reported that it serves.
    pub from: Option<Source>,
}

impl Record {
    /// Returns the id of the move that is being prepared, or whose handover is under way.
    pub fn movement(&self) -> Option<Version> {
        self.moving.map(|moving| moving.id).or(self.from.map(|from| from.of))
    }

    /// Returns the record with other processes in the places of its owner, target and source.
    #[must_use]
    pub fn renamed(&self, rename: impl Fn(Incarnation) -> Incarnation) -> Self {
        Self {
            owner: self.owner.map(&rename),
            moving: self.moving.map(|moving| Move { to: rename(moving.to), ..moving }),
            from: self.from.map(|from| Source { who: rename(from.who), ..from }),
            ..*self
        }
    }
}

/// A change of the assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "`AssignmentChange` describes each")]
pub enum Change {
    Assign(Incarnation),
    BeginMove(Incarnation),
    AbortMove,
    Handover,
    TakeBack,
    Moved,
    Activated,
}

/// The term of the lease that a host's core has last heard of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Term {
    /// The core knows that the host has no lease.
    None,
    /// The host still believes in that term.
    Current,
    /// That term has ended, and the core has yet to hear of it.
    Past,
}

/// The lease of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Lease {
    /// The host has no lease.
    #[default]
    None,
    /// The lease was granted. The host may not use it yet.
    Granted {
        /// The version that the host must apply first.
        must: Version,
        /// Whether a leader that was already replaced has granted the lease.
        old: bool,
    },
    /// The lease holds.
    Held {
        /// Whether a leader that was already replaced has granted the lease.
        old: bool,
    },
    /// The lease has ended, but the host has not noticed, since its clock stood still.
    Suspended,
}

/// The phase of an instance, as its driver sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// The factory runs.
    Starting,
    /// The gate is closed, and no job runs.
    Ready,
    /// The instance takes what it can get of the state while the source serves.
    Copying,
    /// The instance waits for the rest of the state, and for the release.
    Copied,
    /// The module's hooks run.
    Activating,
    /// The host has decided to open the gate, for one term of the lease.
    Opening,
    /// The gate is open, for one term of the lease.
    Serving,
    /// The gate is closed for a move. Calls may be inside.
    Sealing,
    /// No call is inside, and the state is on its way to the target.
    Sealed,
    /// The source has released the module to the new owner, and can't take that back.
    Given,
}

/// An instance of the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instance {
    /// The phase.
    pub phase: Phase,
    /// The last epoch at which the instance was the owner's; 0 before.
    pub epoch: Epoch,
    /// The epoch with which the module writes to its store.
    pub own: Epoch,
    /// The assignment's fence at that time.
    pub fence: Epoch,
    /// The state in memory. In a durable module, this is what the instance has read from its store.
    pub content: Content,
    /// Whether the instance has the source's state, but not the release.
    pub installed: bool,
    /// The move for which the instance is filled or offers its state; 0 if there is none.
    pub of: Version,
    /// Whether the lease term that the gate was opened for still holds.
    pub term: bool,
}

impl Instance {
    /// An instance whose factory has begun.
    pub const STARTING: Self =
        Self { phase: Phase::Starting, epoch: 0, own: 0, fence: 0, content: 0, installed: false, of: 0, term: false };

    /// Returns whether the instance takes the state of a source.
    pub fn is_filling(&self) -> bool {
        matches!(self.phase, Phase::Copying | Phase::Copied)
    }
}

/// A host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Host {
    /// The generation of the last process. The log has the same number.
    pub generation: u8,
    /// Whether the host runs.
    pub up: bool,
    /// The lease.
    pub lease: Lease,
    /// The assignment as this host knows it.
    pub view: Record,
    /// The node's own core.
    pub core: CoreState,
    /// The term that the core has last heard of.
    pub term: Term,
    /// The instance, if there is one.
    pub instance: Option<Instance>,
    /// Whether the leader has heard from the host in this term. Kept only while the rule `new-leader-waits` is off.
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
    pub says: Says,
}

/// The kind of a message between a source and a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Says {
    /// The source sends the state.
    FinalPart,
    /// The target has installed the state.
    Installed,
    /// The source releases the module.
    Word,
}

/// A proposed change of the assignment that the log has not decided yet. The model decides the leader's other changes at
/// once, since they depend only on the version that they name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Proposal {
    /// A change that a host's core has proposed.
    OfHost {
        /// The version that the proposal is for.
        expect: Version,
        /// The change.
        change: Change,
    },
    /// Takes the module over. A leader proposes this when no other host may serve the module by its lease.
    Assign {
        /// The version that the proposal is for.
        expect: Version,
        /// The new owner.
        to: Incarnation,
        /// Whether the leader that proposed the change still leads.
        leads: bool,
        /// Whether the leader still refuses a lease to the hosts that it takes the module over from.
        hold: bool,
    },
}

/// The progress of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// The call has not begun, or was refused.
    New,
    /// A gate has admitted the call.
    Inside {
        /// The host that runs the call.
        host: HostId,
        /// Whether the call has had its effect.
        applied: bool,
        /// Whether the lease term in which the call was admitted still holds.
        term: bool,
    },
    /// The reply has left the host.
    Reply,
    /// The caller has the answer.
    Responded,
    /// The call is over. Its caller will never know the answer, or a take-over may have lost the effect of an answered
    /// call.
    Over,
}

/// A call. One caller makes them all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Call {
    /// The progress of the call.
    pub stage: Stage,
    /// The epoch of the instance that admitted the call.
    pub epoch: Epoch,
    /// The epoch of the last take-over before the call was admitted.
    pub fence: Epoch,
    /// Whether a take-over may have lost the call's effect. The class of the module's state allows that.
    pub excused: bool,
    /// Whether the caller has tried the call again.
    pub retried: bool,
    /// Whether any attempt of the call has had an effect.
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

/// The knowledge of the caller's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Caller {
    /// The highest fence that the caller has heard of.
    pub known: Epoch,
    /// The fence of the newest answer that the caller took. Only the invariants use it.
    pub seen: Epoch,
}

/// The number of events that may still happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Budget {
    /// Leases that end while their host runs, after a pause or a partition.
    pub lease_ends: u8,
    /// Crashes.
    pub crashes: u8,
    /// Changes of the leader.
    pub elections: u8,
    /// Clocks that stand still while a lease ends.
    pub suspensions: u8,
    /// Factories, transfers and hooks that fail. If any may, each of these jobs takes a step of its own.
    pub failures: u8,
    /// Moves; [`Budget::UNLIMITED`] sets no limit.
    pub moves: u8,
}

impl Budget {
    /// The value of `moves` that sets no limit.
    pub const UNLIMITED: u8 = u8::MAX;
}

/// An invariant that a step broke.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Broken {
    /// I1: one owner per epoch.
    TwoOwnersOfAnEpoch,
    /// I2: one host admits calls.
    TwoServe,
    /// I2 needs this: a gate opens only for a term of the lease.
    GateWithoutLease,
    /// I3: no answered call is lost.
    AcknowledgedCallLost,
    /// I4: no call has its effect twice.
    CallTwice,
    /// I5, at the host: no reply leaves after a take-over.
    ReplyAfterFailover,
    /// I5, at the caller: no old answer follows a newer one.
    OlderResponseAfterNewer,
    /// I6: no old owner writes to the store.
    WriteBelowFence,
    /// I9: an owner opens only the state that the assignment names.
    OtherContent,
    /// INV-8: a key has one writer at a time.
    TwoWriters,
    /// The other invariants need this: only the present leader grants leases.
    LeaseOfReplacedLeader,
    /// The other invariants need this: a leader waits for the leases that earlier leaders have granted.
    LeaseCountedTooEarly,
    /// The other invariants need this: each later leader has all committed entries.
    CommittedEntryLost,
}

impl std::fmt::Display for Broken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::TwoOwnersOfAnEpoch => "I1: two owners have the same epoch",
            Self::TwoServe => "I2: two hosts admit calls at the same instant",
            Self::GateWithoutLease => "I2: a gate opens for no term of the lease, and so would never close",
            Self::AcknowledgedCallLost => "I3: a call that was answered has no effect in what is served now",
            Self::CallTwice => "I4: a call has had its effect twice",
            Self::ReplyAfterFailover => "I5: a reply leaves a host from which the part was taken over",
            Self::OlderResponseAfterNewer => {
                "I5: a caller takes an answer from before a take-over after one from behind it"
            }
            Self::WriteBelowFence => "I6: the store takes a write of an epoch below its fence",
            Self::OtherContent => "I9: an owner opens content that the record does not name",
            Self::TwoWriters => "INV-8: a key has two writers",
            Self::LeaseOfReplacedLeader => "a leader grants what it was asked for after a later one was elected",
            Self::LeaseCountedTooEarly => "a leader counts leases from before a request that was granted",
            Self::CommittedEntryLost => "what was committed, a later leader does not have",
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
    /// The messages that are under way, sorted.
    pub messages: [Option<Message>; UNDER_WAY],
    /// The proposals that are under way, sorted.
    pub proposals: [Option<Proposal>; UNDER_WAY],
    /// The calls.
    pub calls: [Call; CALLS],
    /// The module's store.
    pub store: Store,
    /// The caller.
    pub caller: Caller,
    /// The events that may still happen.
    pub budget: Budget,
    /// The invariant that the last step broke.
    pub broken: Option<Broken>,
}

/// Adds a message or a proposal, unless it is there already or there is no room.
pub(crate) fn put<T: Copy + PartialEq>(all: &mut [Option<T>; UNDER_WAY], one: T) {
    if !all.contains(&Some(one))
        && let Some(free) = all.iter_mut().find(|slot| slot.is_none())
    {
        *free = Some(one);
    }
}

impl World {
    /// Returns a state in which host 0 is the owner at epoch 1, and every host has a lease and this core.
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
            lease: Lease::Held { old: false },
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
            messages: [None; UNDER_WAY],
            proposals: [None; UNDER_WAY],
            calls: [call(0), call(1)],
            store: Store { fence: 1, content: 0 },
            caller: Caller { known: 1, seen: 1 },
            budget,
            broken: None,
        }
    }

    /// Returns the present process of a host.
    pub fn incarnation(&self, host: HostId) -> Incarnation {
        Incarnation { host, generation: self.hosts[usize::from(host)].generation }
    }

    /// Returns whether a process runs.
    pub fn runs(&self, incarnation: Incarnation) -> bool {
        let host = &self.hosts[usize::from(incarnation.host)];
        host.up && host.generation == incarnation.generation
    }
}
