//! Chooses the ports of the balancer, and of each node.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
};

/// The distance between the first ports of two nodes. Multiples of ten are easy to read and to type.
const APART: u16 = 10;

/// The five ports of a node or of the balancer, represented by the first one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Block(u16);

impl Block {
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

    /// Returns the port that this tool holds while it runs.
    fn claim(self) -> SocketAddr {
        self.at(4)
    }

    /// Returns the first port of the next block.
    pub(super) fn next(self) -> u16 {
        self.0.saturating_add(APART)
    }

    fn at(self, offset: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.0.saturating_add(offset)).into()
    }
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.0.saturating_add(4))
    }
}

/// Returns all blocks from a port on.
pub(super) fn blocks(from: u16) -> impl Iterator<Item = Block> {
    (from..=u16::MAX - APART).step_by(APART.into()).map(Block)
}

/// Takes a block if all its ports are free. While the result exists, no other cluster takes the block, even if its node
/// is down.
pub(super) fn claim(block: Block) -> Option<TcpListener> {
    let claim = TcpListener::bind(block.claim()).ok()?;
    let listeners = [block.ingress(), block.admin(), block.cluster(), block.health()];
    let is_free = listeners.iter().all(|address| TcpListener::bind(address).is_ok());
    // Gossip uses the third port with UDP.
    (is_free && UdpSocket::bind(block.cluster()).is_ok()).then_some(claim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_of_a_block_are_in_a_row() {
        let block = Block(7010);
        assert_eq!(block.ingress().to_string(), "127.0.0.1:7010");
        assert_eq!(block.admin().to_string(), "127.0.0.1:7011");
        assert_eq!(block.cluster().to_string(), "127.0.0.1:7012");
        assert_eq!(block.next(), 7020);
    }

    #[test]
    fn block_with_a_used_port_is_not_free() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(claim(Block(listener.local_addr().unwrap().port() - 1)).is_none());
    }

    #[test]
    fn claimed_block_is_not_free_although_its_node_is_down() {
        let (block, _claim) = blocks(19_000).find_map(|block| Some((block, claim(block)?))).unwrap();
        assert!(claim(block).is_none());
    }
}
