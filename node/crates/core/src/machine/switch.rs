//! Hook that lets the test kit intercept traffic between nodes.

use std::{fmt::Debug, io, net::SocketAddr};

/// Lets a test control a node's network connectivity, for example to simulate a partition.
pub trait NetworkSwitch: Debug + Send + Sync {
    /// Returns the address that the node should connect to in order to reach `to`.
    ///
    /// # Errors
    /// Returns an error if `to` is unreachable from this node.
    fn connect(&self, to: SocketAddr) -> io::Result<SocketAddr>;

    /// Returns `true` if gossip from `from` should be delivered to this node.
    fn accepts_gossip_from(&self, from: SocketAddr) -> bool;
}
