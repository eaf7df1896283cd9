//! Decides which node hosts which module, and explains the decisions.
//!
//! ```text
//! document ─▶ spec ───┐
//! live nodes, labels ─┼─▶ scheduler (pure) ─▶ commands ─▶ log (Raft) ─▶ state, the same at every node
//! state ──────────────┘       on the leader
//! ```
//!
//! **Invariant:** everything here is pure: facts in, decisions out. The log and the leader's loop, which do I/O, are in
//! `consensus`.

pub(crate) mod assignment;
mod audit;
mod budget;
pub(crate) mod document;
pub(crate) mod interface;
mod pool;
pub(crate) mod scheduler;
mod shards;
pub(crate) mod spec;
pub(crate) mod state;
pub(crate) mod versions;

pub(crate) use assignment::{Assignment, AssignmentChange, Hosting, LastOwner, Move, MoveCause, Outside, Version};
pub(crate) use budget::{Budget, RestartLimit};
pub(crate) use document::{Document, Fault, Format};
pub(crate) use interface::Interface;
pub(crate) use pool::{Autoscaler, PoolSize};
pub(crate) use scheduler::{Explanation, Facts, Limits, Observed, Plan, ShardLoad, Standing, Unmet};
pub(crate) use shards::{KeyField, Keys, Sharding};
pub(crate) use spec::{Count, Kind, KindName, Pin, Spec, StateClass};
pub(crate) use state::{
    Asked, Claim, Command, CommandRejected, Declarations, Declared, Event, Node, Notice, Outcome, Packed, Proposal,
    Registration, SpecVersion, Split, State,
};
pub(crate) use versions::Versions;
