//! Defines the protocol level: what a node's version of Outpost writes to the log, gossips and sends to other nodes.
//!
//! A release raises the level if the release before it would misread something that it writes. It then still reads all that
//! the level before it writes, and writes what is new only once each registered node has the new level.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The protocol level of a node. The levels in one cluster differ by one at most.
///
/// ```
/// use outpost_proto::protocol::ProtocolLevel;
///
/// assert!(ProtocolLevel(2).works_with(ProtocolLevel(1)));
/// assert!(!ProtocolLevel(1).works_with(ProtocolLevel(3)));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ProtocolLevel(pub u32);

impl ProtocolLevel {
    /// The level of this version of Outpost.
    pub const CURRENT: Self = Self(1);

    /// Returns whether nodes of the two levels can be in one cluster.
    #[must_use]
    pub const fn works_with(self, other: Self) -> bool {
        self.0.abs_diff(other.0) <= 1
    }
}

impl fmt::Display for ProtocolLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
