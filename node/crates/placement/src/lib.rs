//! Placement logic for Outpost clusters: which node hosts each module, how modules move, and where calls are routed.
//!
//! ```text
//! document ─▶ spec ───┐
//! live nodes, labels ─┼─▶ scheduler ─▶ commands ─▶ log ─▶ state ─┬─▶ moves: start, open, seal, stop
//! state ──────────────┘   on the leader                          └─▶ destination: where calls go
//! ```
//!
//! The `outpost` crate executes these decisions, and the model checker verifies them. Applications should depend on
//! `outpost` instead of using this crate directly.
//!
//! **Invariant:** this crate is sans-IO and deterministic. It does not use a runtime, sockets, clocks or
//! randomness.
#![expect(missing_docs, reason = "internal crate; self-explanatory items are left undocumented")]

pub mod assignment;
mod audit;
mod budget;
pub mod destination;
pub mod document;
mod failure;
pub mod interface;
pub mod moves;
pub mod overrides;
pub mod peer;
mod pool;
pub mod provisional;
pub mod scheduler;
mod shards;
pub mod spec;
pub mod state;
pub mod versions;

pub use assignment::{Assignment, AssignmentChange, AssignmentVersion, Hosting, Move, MoveCause, StateLocation};
pub use budget::{Budget, RestartLimit};
pub use document::{Document, DocumentError, Format};
pub use failure::{Accusation, Failover};
pub use interface::Interface;
pub use outpost_proto::schema::{self, CollectionSchema, StateSchema};
pub use overrides::{Incompatibility, Override};
pub use pool::{Autoscaler, PoolSize};
pub use scheduler::{
    Explanation, MoveLimits, NodeCondition, NodeReport, PlacementProblem, Plan, SchedulingInfo, ShardLoad,
};
pub use shards::{KeyField, MethodKeys, Sharding};
pub use spec::{HostingKind, KindName, Pin, ReplicaCount, Spec, StateClass};
pub use state::{
    Command, Declarations, Event, KnownStore, ModuleDeclaration, Node, Notice, OperatorRequest, OwnershipClaim,
    PackedState, Proposal, ProposalResult, Registration, Rejection, SpecVersion, Split, State, StoreLineage,
    StoreRecovery,
};
pub use versions::CompatChecker;
