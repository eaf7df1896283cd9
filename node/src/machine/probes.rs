//! Lets a simulation observe calls, and break rules on purpose. In a real node, these functions are empty.

#[cfg(not(outpost_simulation))]
pub(crate) use real::{hops, is_broken, passes};

#[cfg(outpost_simulation)]
pub(crate) use super::simulated::{hops, is_broken, passes};

/// One step of a call from node to node. The default is that of a call which begins here.
#[derive(Debug, Clone, Copy, Default)]
#[cfg_attr(not(outpost_simulation), expect(dead_code, reason = "only the simulation reads it"))]
pub(crate) struct Leg {
    /// The hops that the call has made with this step.
    pub(crate) hops: u8,
    pub(crate) epoch: u64,
}

/// A rule that can be broken on purpose, to see whether the simulation notices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[cfg_attr(not(outpost_simulation), expect(unreachable_pub, reason = "the simulation names it"))]
pub enum Rule {
    /// No node takes over before the owner's lease has ended.
    FailoverWaitsForLease,
    /// A gate with a lease admits a call only while the lease holds.
    GateChecksLease,
    /// The gate checks the lease again before an answer leaves.
    ResponseChecksLease,
    /// A node that knows of a take-over rejects answers from before it.
    CallerChecksFence,
    /// A call that may have run is not sent again.
    NoSecondAttempt,
    /// State is sealed only after the calls inside have finished.
    SealWaitsForCalls,
    /// Kept answers move with the state.
    DedupeCacheMoves,
    /// A store refuses the writes of an earlier owner.
    FenceIsChecked,
    /// A copy of the state is served only after its source has released the module.
    CopyIsNamed,
    /// A call is forwarded only at a later epoch than the one that it came by.
    EpochsRise,
    /// Only a limited number of calls wait for a module.
    WaitingAreFew,
    /// Calls wait for a module only for a limited time.
    WaitingEnds,
    /// A split divides the state only after the calls inside have finished.
    SplitSealsFirst,
    /// An entity stays in its table while a call uses it. So a key never has two locks.
    EntityStaysWhileUsed,
    /// A node's repeat of a `DEDUPE` call does not run after a take-over.
    RepeatNeedsMemory,
    /// A method that may change its entity runs to its end, whoever hangs up.
    WriterRunsOn,
    /// A store refuses the writes of another cluster.
    FenceKnowsItsCluster,
    /// The change of a durable entity deletes the entry that has made its call, or is left out.
    ReceiverTakesTheEntry,
    /// The later entries of a key wait for one that has failed.
    KeyKeepsItsOrder,
    /// `outpost status` lists the problems of modules.
    StatusNamesCauses,
    /// A method that returns an error commits nothing.
    ErrorRollsBack,
}

#[cfg(not(outpost_simulation))]
mod real {
    use http::HeaderMap;
    use outpost_proto::id::{Epoch, ModuleName, NodeId};

    pub(crate) const fn is_broken(_: super::Rule) -> bool {
        false
    }

    /// Reports a call that goes to another node: the hops and the epoch by which it came here, and those by which it
    /// goes.
    pub(crate) const fn hops(_: &ModuleName, _: &NodeId, _: super::Leg, _: super::Leg, _: &HeaderMap) {}

    /// Reports an answer that leaves its host, or that a node takes from another one.
    pub(crate) const fn passes(_: &ModuleName, _: Epoch, _: Option<&NodeId>, _: Option<&[u8]>) {}
}
