//! Reserves ports for nodes whose addresses must be known before they start.
//!
//! A port that the system chose, and that was closed again, is not safe: the next socket on port 0 may get it.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    ops::Range,
};

/// The system assigns none of these ports by itself.
const PORTS: Range<u16> = 10_000..15_000;
/// A process holds a port through a socket on the port that is this much higher.
const LOCK_OFFSET: u16 = PORTS.end - PORTS.start;

/// Returns a loopback address that is free for TCP and UDP. No other test gets the address while this process runs.
///
/// # Panics
/// Without a free port.
#[must_use]
pub fn reserve() -> SocketAddr {
    let first = rand::random_range(PORTS);
    (first..PORTS.end).chain(PORTS.start..first).find_map(try_reserve).expect("a free port")
}

fn try_reserve(port: u16) -> Option<SocketAddr> {
    let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port + LOCK_OFFSET)).ok()?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    TcpListener::bind(address).and(UdpSocket::bind(address)).ok()?;
    std::mem::forget(lock);
    Some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserved_port_is_free_and_is_not_reserved_twice() {
        let address = reserve();
        assert_eq!(try_reserve(address.port()), None);
        TcpListener::bind(address).and(UdpSocket::bind(address)).unwrap();
    }
}
