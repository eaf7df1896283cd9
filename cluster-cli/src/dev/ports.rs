//! Port allocation for the load balancer and the nodes.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
};

/// Distance between consecutive port blocks. A multiple of ten keeps the port numbers easy to remember.
const BLOCK_STRIDE: u16 = 10;

/// A block of five consecutive ports for a node or the load balancer, identified by its first port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PortBlock(u16);

impl PortBlock {
    pub(super) fn ingress(self) -> SocketAddr {
        self.at(0)
    }

    pub(super) fn admin(self) -> SocketAddr {
        self.at(1)
    }

    pub(super) fn cluster(self) -> SocketAddr {
        self.at(2)
    }

    pub(super) fn health(self) -> SocketAddr {
        self.at(3)
    }

    /// Returns the address that the CLI binds in order to reserve this block.
    fn claim(self) -> SocketAddr {
        self.at(4)
    }

    /// Returns the first port of the next block.
    pub(super) fn next(self) -> u16 {
        self.0.saturating_add(BLOCK_STRIDE)
    }

    fn at(self, offset: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.0.saturating_add(offset)).into()
    }
}

impl fmt::Display for PortBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.0.saturating_add(4))
    }
}

/// Returns an iterator over the port blocks starting at `from`.
pub(super) fn blocks(from: u16) -> impl Iterator<Item = PortBlock> {
    (from..=u16::MAX - BLOCK_STRIDE).step_by(BLOCK_STRIDE.into()).map(PortBlock)
}

/// Reserves a block if all of its ports are free.
///
/// The returned listener keeps other `outpost dev` processes from using the block, even while its node is down.
pub(super) fn claim(block: PortBlock) -> Option<TcpListener> {
    let claim = TcpListener::bind(block.claim()).ok()?;
    let listeners = [block.ingress(), block.admin(), block.cluster(), block.health()];
    let is_free = listeners.iter().all(|address| TcpListener::bind(address).is_ok());
    // The cluster port is also used for gossip over UDP.
    (is_free && UdpSocket::bind(block.cluster()).is_ok()).then_some(claim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_ports_are_consecutive() {
        let block = PortBlock(7010);
        assert_eq!(block.ingress().to_string(), "127.0.0.1:7010");
        assert_eq!(block.admin().to_string(), "127.0.0.1:7011");
        assert_eq!(block.cluster().to_string(), "127.0.0.1:7012");
        assert_eq!(block.next(), 7020);
    }

    #[test]
    fn block_with_a_used_port_is_not_free() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(claim(PortBlock(listener.local_addr().unwrap().port() - 1)).is_none());
    }

    #[test]
    fn claimed_block_stays_reserved_while_node_is_down() {
        let (block, _claim) = blocks(19_000).find_map(|block| Some((block, claim(block)?))).unwrap();
        assert!(claim(block).is_none());
    }
}
