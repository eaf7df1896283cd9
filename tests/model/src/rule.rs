//! Defines the rules of the protocol. Each rule has a switch.

use clap::ValueEnum;

/// A rule of the protocol. The checker finds a problem when any one of them is off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Rule {
    // The assignment.
    /// A change of an assignment names the version that it is for. At any other version, it changes nothing.
    CasOnVersion,
    /// Each change of the owner raises the epoch.
    EpochPerOwner,
    /// The owner is an incarnation: a process that starts again under the same name is not the owner.
    OwnerIsIncarnation,
    /// An owner or source that gets the module by an Assign may continue with its state.
    SinceIsKept,
    /// A host that was neither owner nor source must not continue with an old state after an Assign.
    SinceIsNew,

    // The move.
    /// A host retires its instance if another host has owned the module since the instance's epoch.
    EpochDecides,
    /// The source seals the state only when no call is inside.
    DrainBeforeSeal,
    /// A new owner opens its gate only after the source has released the module.
    WordBeforeOpening,
    /// A source that has released the module does not ask for it back.
    WordIsKept,
    /// A source that has asked for the module back does not release it.
    NoWordAfterTakeBack,
    /// A new owner gives the module back only if it has never served it.
    BackIfNeverOpened,
    /// An owner that gets no release discards the state that it has installed for a move.
    FreshWithoutWord,

    // The lease, at the host that holds it.
    /// A gate admits a call only while the lease holds.
    LeaseAtAdmission,
    /// A gate that was opened in one term of the lease admits no call in the next term.
    TermAtAdmission,
    /// The host checks the lease again before a reply leaves.
    LeaseAtReply,
    /// A call that was admitted in one term of the lease gets no reply in the next term.
    TermAtReply,
    /// A gate opens for the term in which the host decided to open it, not for the term in which it opens.
    OpenInDecidedTerm,
    /// A host may use a lease only after it has applied all that was committed before the grant.
    MustApply,
    /// A lease counts from its request, not from the arrival of the grant.
    CountFromAsking,

    // The lease, at the leader.
    /// No host takes over before the owner's lease has ended.
    WaitForLease,
    /// After a handover, a take-over waits for the leases of the source and of the new owner, until the new owner
    /// serves.
    BothAreSilent,
    /// A new leader does not know the leases, so it waits for a whole lease before a take-over.
    NewLeaderWaits,
    /// A leader grants a lease only if a majority has confirmed the leader since the request.
    GrantConfirmed,
    /// An owner gets no lease while the leader takes the module over from it.
    HoldWhileTakingOver,
    /// A leader that takes a module over keeps the lease from the owner until the take-over is decided, however long
    /// that takes.
    HoldUntilDecided,
    /// A take-over is valid only in the term of the leader that proposed it.
    FailoverInTerm,

    // Callers, and the module's own store.
    /// Only a call that never began is tried again.
    RetryOnlyUnbegun,
    /// A caller that knows of a take-over rejects replies from before it.
    FenceAtCaller,
    /// A reply names the last take-over, and not only the epoch.
    FenceInReply,
    /// The store of a durable module refuses writes of epochs below its fence.
    StoreFence,
    /// At each new epoch, a durable module first raises the fence in its store, and then reads the store.
    ReadAfterFence,

    // Splits and entities.
    /// A split divides the state only when no call is inside.
    DrainBeforeDividing,
    /// After an owner has proposed the shards, only the log opens the parent's gate again.
    SealedUntilDecided,
    /// The state that was divided for an aborted split is not used for a later one.
    HeirsOfThisSplit,
    /// An entity stays in memory while a call or a save uses it.
    EntityStaysWhileUsed,
    /// An entity leaves memory only after its store has its changes.
    SaveBeforeEviction,
    /// A load waits for the save of a cancelled call.
    LoadWaitsForSave,

    // The voters.
    /// A majority confirms a leader after a host has asked the leader for a lease, not before.
    ConfirmAfterAsking,
    /// A leader needs a majority of the present voters, not of the voters that elected it.
    VotersInForce,
    /// A voter is bound to its data: without the data, it is a new member, and has no vote.
    VoterIsItsData,
    /// During a change of the voters, a decision needs a majority of the old and a majority of the new voters.
    ChangeIsJoint,
    /// A change of the voters begins only after the previous change is finished.
    OneChangeAtATime,
    /// A change of the voters begins only while a majority of the old and a majority of the new voters answer.
    HealthyBeforeChange,
    /// A voter that stops keeps its vote: the group of voters does not shrink by itself.
    StoppingVoterKeepsVote,
    /// Each vote tells the voter's last contact with a leader. A new leader counts leases from the latest of these.
    VotesTellContact,
    /// A voter forgets its last contact when its process ends, so the next start counts as a contact.
    StartIsContact,
}

impl Rule {
    /// Returns all rules, in the order of this file.
    pub fn all() -> &'static [Self] {
        Self::value_variants()
    }

    /// Returns the rule's name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Returns whether the rule is about the voters.
    pub fn is_of_voters(self) -> bool {
        self >= Self::ConfirmAfterAsking
    }

    /// Returns the rule as a sentence for people.
    pub fn text(self) -> String {
        let value = self.to_possible_value();
        value.and_then(|value| value.get_help().map(ToString::to_string)).unwrap_or_default()
    }
}

/// The set of rules in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules(u64);

impl Rules {
    /// All rules.
    pub const ALL: Self = Self(u64::MAX);

    /// Returns the set without one rule.
    #[must_use]
    pub fn without(self, rule: Rule) -> Self {
        Self(self.0 & !(1 << rule as u32))
    }

    /// Returns whether a rule is in force.
    #[inline]
    pub fn has(self, rule: Rule) -> bool {
        self.0 & (1 << rule as u32) != 0
    }
}
