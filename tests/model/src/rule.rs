//! The rules of the protocol, each of which can be disabled individually.

use clap::ValueEnum;

/// A rule of the protocol. Disabling any one rule causes the checker to find a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Rule {
    // The assignment.
    /// An assignment change specifies the version it applies to, and has no effect at any other version.
    CasOnVersion,
    /// Every change of owner increments the epoch.
    EpochPerOwner,
    /// Ownership belongs to an incarnation, so a process restarted under the same name is not the owner.
    OwnerIsIncarnation,
    /// An owner or source that receives the module through an Assign may keep its state.
    SinceIsKept,
    /// Any other host that receives the module through an Assign must discard its old state.
    SinceIsNew,

    // The move.
    /// A host retires its instance if another host has owned the module since the instance's epoch.
    EpochDecides,
    /// The source only seals the state once no calls are in flight.
    DrainBeforeSeal,
    /// A new owner opens its gate only after the source has released the module.
    WordBeforeOpening,
    /// A source never takes the module back after releasing it.
    WordIsKept,
    /// A source never releases the module after proposing to take it back.
    NoWordAfterTakeBack,
    /// A new owner gives the module back only if it has never served it.
    BackIfNeverOpened,
    /// An owner that never receives the release discards the state it installed for the move.
    FreshWithoutWord,

    // The lease, on the host that holds it.
    /// A gate only admits calls while the lease is valid.
    LeaseAtAdmission,
    /// A gate opened in one lease term admits no calls in a later term.
    TermAtAdmission,
    /// The host rechecks the lease before sending a response.
    LeaseAtReply,
    /// A call admitted in one lease term gets no response in a later term.
    TermAtReply,
    /// A gate opens for the lease term in which the decision was made, even if the term has since changed.
    OpenInDecidedTerm,
    /// A host may only use a lease after applying every entry committed before the grant.
    MustApply,
    /// A lease's duration is measured from the request rather than from the arrival of the grant.
    CountFromAsking,

    // The lease, on the leader.
    /// A failover waits until the owner's lease has expired.
    WaitForLease,
    /// Between a handover and the new owner's activation, a failover waits for the leases of both hosts.
    BothAreSilent,
    /// A new leader does not know the outstanding leases, so it waits a full lease duration before a failover.
    NewLeaderWaits,
    /// A leader only grants a lease after a majority has confirmed its leadership since the request.
    GrantConfirmed,
    /// The leader does not renew an owner's lease while failing its module over.
    HoldWhileTakingOver,
    /// The leader withholds the owner's lease until the failover is decided, however long that takes.
    HoldUntilDecided,
    /// A failover is only valid in the term of the leader that proposed it.
    FailoverInTerm,

    // Callers, and the module's own store.
    /// A call is only retried if it never started.
    RetryOnlyUnbegun,
    /// A caller that knows about a failover rejects responses that predate it.
    FenceAtCaller,
    /// A response carries the epoch of the last failover in addition to the current epoch.
    FenceInReply,
    /// A durable module's store rejects writes from epochs below its fence.
    StoreFence,
    /// In each new epoch, a durable module raises its store's fence before reading from the store.
    ReadAfterFence,

    // Splits and entities.
    /// A split only partitions the state once no calls are in flight.
    DrainBeforeDividing,
    /// Once the owner has proposed the shards, the parent's gate stays closed until the log decides.
    SealedUntilDecided,
    /// State partitioned for an aborted split is not reused by a later split.
    HeirsOfThisSplit,
    /// An entity stays in memory while a call or a save is using it.
    EntityStaysWhileUsed,
    /// An entity is only evicted after its changes have been saved.
    SaveBeforeEviction,
    /// A load waits for the save of a cancelled call.
    LoadWaitsForSave,

    // Succession.
    /// A node only founds a successor once the heartbeat has stood still for a lease, unless the record was released.
    WaitForHeartbeat,
    /// A node restarts its wait whenever it hears from a cluster that has a majority.
    WaitForMajority,
    /// A swap fails if the record has changed since the node began to wait.
    SwapIfUnchanged,
    /// The store rejects a heartbeat from an earlier era, or after a release.
    HeartbeatInEra,
    /// A leader only sends heartbeats while it has a majority.
    HeartbeatNeedsMajority,
    /// A store lease is measured from sending the heartbeat rather than from the arrival of the response.
    StoreLeaseFromSending,
    /// Durable modules and jobs need a store lease in addition to their node's lease.
    StoreNeedsHeartbeat,
    /// A cluster that has been without a majority for a whole lease needs a store lease before it resumes.
    ResumeAfterHeartbeat,
    /// A cluster stops serving for good before it releases the record.
    CloseBeforeRelease,
    /// A cluster stops when it learns that it has a successor.
    ReplacedClusterStops,
    /// Every epoch of a successor is higher than every epoch of earlier eras, including those that were never copied.
    EpochHasEra,
    /// A job only runs once the copy in the store says that it has started.
    CopyBeforeJob,
    /// A heartbeat never replaces the copy with an older one.
    CopyOnlyAdvances,

    // Coordination through the store.
    /// A lease is measured from sending the renewal rather than from the arrival of the response.
    RenewalFromSending,
    /// A node is only evicted once its heartbeat has stood still for a lease.
    WatchForALease,
    /// That wait starts again whenever the watching node has not been able to read the heartbeat.
    WatchWithoutGaps,
    /// An eviction fails if the heartbeat has changed since the wait began.
    EvictIfUnchanged,
    /// An eviction writes its position to the lease row, and a renewal whose snapshot is older grants no lease.
    EvictionMarksLease,
    /// An evicted node renews its lease as before, without a restart.
    EvictedNodeRenews,
    /// Any node can append to the log, without a leader or a majority.
    AnyNodeDecides,
    /// An entry is only appended in the instance of the store that it was meant for.
    AppendInInstance,
    /// A node that finds a new instance reads the log again, even if the log has become shorter.
    ReloadOnNewInstance,
    /// A node ignores pushed entries that come from another instance.
    PushInInstance,
    /// Until a new instance is adopted, a lease only covers what a node is still serving and the log still assigns to it.
    ContinueOnlyIfServing,
    /// A node only adopts a new instance once it has known it for a lease.
    AdoptAfterALease,
    /// An adoption moves all epochs into a range that no earlier instance can have used.
    EpochsPerInstance,

    // The voters.
    /// Only confirmations received after a lease request count toward granting it.
    ConfirmAfterAsking,
    /// A leader needs a majority of the current voters, rather than of the voters that elected it.
    VotersInForce,
    /// A voter that loses its data rejoins as a new member without a vote.
    VoterIsItsData,
    /// During a voter change, a decision needs a majority of both the old and the new voters.
    ChangeIsJoint,
    /// A voter change only starts after the previous one has finished.
    OneChangeAtATime,
    /// A voter change only starts while majorities of both the old and the new voters are responding.
    HealthyBeforeChange,
    /// A voter keeps its vote when it shuts down, so the voter set never shrinks automatically.
    StoppingVoterKeepsVote,
    /// Each vote includes the voter's last contact with a leader, and a new leader measures leases from the latest one.
    VotesTellContact,
    /// A voter does not persist its last leader contact, so it treats startup as a contact.
    StartIsContact,
}

impl Rule {
    /// Returns all rules in declaration order.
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

    /// Returns a one-sentence description of the rule.
    pub fn text(self) -> String {
        let value = self.to_possible_value();
        value.and_then(|value| value.get_help().map(ToString::to_string)).unwrap_or_default()
    }
}

/// A set of enabled rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules(u128);

impl Rules {
    /// All rules.
    pub const ALL: Self = Self(u128::MAX);

    /// Returns the set without one rule.
    #[must_use]
    pub fn without(self, rule: Rule) -> Self {
        Self(self.0 & !(1 << rule as u32))
    }

    /// Returns `true` if the rule is enabled.
    #[inline]
    pub fn has(self, rule: Rule) -> bool {
        self.0 & (1 << rule as u32) != 0
    }
}
