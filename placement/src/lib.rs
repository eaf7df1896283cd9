//! Makes the decisions of an Outpost cluster: which node hosts which module, how a module moves, and where its calls go.
//!
//! ```text
//! document ─▶ spec ───┐
//! live nodes, labels ─┼─▶ scheduler ─▶ commands ─▶ log (Raft) ─▶ state ─┬─▶ migration: start, open, seal, stop
//! state ──────────────┘   on the leader                                 └─▶ destination: where calls go
//! ```
//!
//! The crate `outpost` carries these decisions out, and the project's model checks them. An application needs only `outpost`.
//!
//! **Invariant:** everything here is pure: facts in, decisions out. The crate has no runtime, socket, clock or random source.
#![expect(missing_docs, reason = "no application uses this crate, so a comment says only what a name can't")]

pub mod assignment;
mod audit;
mod budget;
pub mod destination;
pub mod document;
pub mod interface;
pub mod migration;
pub mod overrides;
pub mod peer;
mod pool;
pub mod scheduler;
pub mod schema;
mod shards;
pub mod spec;
pub mod state;
pub mod versions;

pub use assignment::{Assignment, AssignmentChange, Hosting, Keeping, LastOwner, Move, MoveCause, Version};
pub use budget::{Budget, RestartLimit};
pub use document::{Document, Fault, Format};
pub use interface::Interface;
pub use overrides::{Incompatibility, Override};
pub use pool::{Autoscaler, PoolSize};
pub use scheduler::{Explanation, Facts, Limits, NodeReport, Plan, ShardLoad, Shortfall, Standing};
pub use schema::StateSchema;
pub use shards::{KeyField, Keys, Sharding};
pub use spec::{Count, Kind, KindName, Pin, Spec, StateClass};
pub use state::{
    Claim, Command, Declarations, Event, Job, JobChange, JobStep, KnownStore, ModuleDeclaration, Node, Notice,
    OperatorRequest, Outcome, PackedState, Proposal, Registration, Rejection, SpecVersion, Split, State, StoreReach,
};
pub use versions::Versions;
