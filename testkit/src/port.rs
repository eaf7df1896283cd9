//! Reserves ports for servers whose addresses must be known before they start.
//!
//! Binding to port 0 and then closing the socket is racy, because the OS may assign the same port to another socket.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    ops::Range,
};

/// The range of ports to choose from. These ports are below the ephemeral range, so the OS never assigns them
/// automatically.
const PORTS: Range<u16> = 10_000..15_000;
/// Offset from a port to the port that acts as its lock. A process reserves a port by binding a UDP socket to the lock
/// port.
const LOCK_OFFSET: u16 = PORTS.end - PORTS.start;

/// A reserved loopback address that is free for both TCP and UDP. The reservation is released when this value is
/// dropped.
#[derive(Debug)]
pub struct Port {
    /// The reserved address.
    pub address: SocketAddr,
    _lock: UdpSocket,
}

impl Port {
    /// Reserves a free port. No other test can reserve the same port until the returned value is dropped.
    ///
    /// # Panics
    /// Panics if no port is available.
    #[must_use]
    pub fn reserve() -> Self {
        // Start at a random port to reduce contention between tests that run in parallel.
        let first = rand::random_range(PORTS);
        let reserved = (first..PORTS.end).chain(PORTS.start..first).find_map(Self::try_reserve);
        reserved.unwrap_or_else(|| {
            panic!("failed to find a free port in {PORTS:?}; check the open file limit (`ulimit -n`)")
        })
    }

    fn try_reserve(port: u16) -> Option<Self> {
        let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port + LOCK_OFFSET)).ok()?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        TcpListener::bind(address).and(UdpSocket::bind(address)).ok()?;
        Some(Self { address, _lock: lock })
    }
}
