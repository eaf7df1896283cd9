//! Read-only commands that inspect the cluster.
//!
//! Each command has its own module, and renders its output in pure functions that can be tested without a cluster.

pub(crate) mod audit;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod graph;
pub(crate) mod history;
pub(crate) mod hosts;
pub(crate) mod modules;
pub(crate) mod moves;
pub(crate) mod nodes;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod tree;
