//! Hooks that let the simulator observe calls and deliberately disable safety checks.
//!
//! In regular builds, these functions are no-ops.

#[cfg(not(outpost_simulation))]
pub use real::{hops, is_broken, passes};

#[cfg(outpost_simulation)]
pub use super::simulated::{hops, is_broken, passes};

/// Routing metadata for one hop of a call. The default value describes a call that originated on this node.
#[derive(Debug, Clone, Copy, Default)]
pub struct HopInfo {
    /// Number of hops that the call has made, including this one.
    pub hops: u8,
    pub epoch: u64,
}

/// A safety rule that can be disabled to verify that the simulator detects the resulting violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SafetyRule {
    /// Failover waits until the previous owner's lease has expired.
    FailoverWaitsForLease,
    /// A gate that requires a lease only admits calls while the lease is valid.
    GateChecksLease,
    /// The gate checks the lease again before a response is sent.
    ResponseChecksLease,
    /// A node that is aware of a failover rejects responses from earlier epochs.
    CallerChecksFence,
    /// A call that may have executed is not retried.
    NoSecondAttempt,
    /// State is only sealed after all in-flight calls have completed.
    SealWaitsForCalls,
    /// The store rejects writes from a previous owner.
    FenceIsChecked,
    /// The target of a move only starts serving after the source has released the module.
    TargetWaitsForRelease,
    /// A call is only forwarded if the destination's epoch is higher than the epoch that the call arrived with.
    EpochsIncrease,
    /// The number of calls waiting for a module is bounded.
    WaitQueueIsBounded,
    /// The time that a call waits for a module is bounded.
    WaitTimeIsBounded,
    /// A split only divides the state after all in-flight calls have completed.
    SplitSealsFirst,
    /// An entity is not evicted while a call is using it, which ensures that each key has a single lock.
    EntityStaysWhileUsed,
    /// A method that can modify its entity runs to completion even if the caller disconnects.
    WriterRunsToCompletion,
    /// The store rejects writes from a different cluster.
    FenceChecksCluster,
    /// A durable entity only commits a delivery if the same transaction deletes its outbox entry.
    ReceiverDeletesEntry,
    /// A failed delivery blocks later outbox entries with the same key.
    DeliveryIsOrderedByKey,
    /// `outpost status` reports module problems.
    StatusReportsProblems,
    /// A method's changes are rolled back if it returns an error.
    ErrorRollsBack,
    /// Every shard reads its outbox again after the store may have lost commits.
    OutboxIsReadAfterFailover,
    /// A change that alters an indexed value removes the previous entry in the same commit.
    IndexFollowsState,
    /// The store skips a change that claims a unique value of another entity.
    UniqueValueHasOneHolder,
    /// A call that has failed for good is turned into a reply.
    CallEndsInReply,
    /// The store skips the change of an attempt whose call has already ended with a reply.
    FailureRemovesCall,
    /// A module without a single owner serves whether or not its node has a lease.
    ReplicasNeedNoLease,
    /// A call only responds once the changes that it has made or seen are committed, even if another call commits them.
    ResponseWaitsForCommit,
    /// A shard's new owner leaves a call alone while a previous owner is running it.
    ClaimIsRespected,
    /// A node leaves a job alone while another live process has claimed it (INV-32).
    JobClaimIsRespected,
}

#[cfg(not(outpost_simulation))]
mod real {
    use http::HeaderMap;
    use outpost_proto::id::{Epoch, ModuleName, NodeId};

    pub const fn is_broken(_: super::SafetyRule) -> bool {
        false
    }

    /// Reports that a call is being sent to another node. The report includes the incoming and outgoing hop metadata.
    pub const fn hops(_: &ModuleName, _: &NodeId, _: super::HopInfo, _: super::HopInfo, _: &HeaderMap) {}

    /// Reports that this node has sent a response as the host, or has accepted a response from another node.
    pub const fn passes(_: &ModuleName, _: Epoch, _: Option<&NodeId>, _: Option<&[u8]>) {}
}
