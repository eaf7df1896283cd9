//! Commands that show the cluster. Each has a file of its own, with a pure function from the cluster's state to text.

pub(crate) mod audit;
pub(crate) mod events;
pub(crate) mod graph;
pub(crate) mod history;
pub(crate) mod hosts;
pub(crate) mod modules;
pub(crate) mod moves;
pub(crate) mod nodes;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod tree;
pub(crate) mod why;
