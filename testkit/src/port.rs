//! Reserves ports for servers whose addresses must be known before they start.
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

/// A loopback address that is free for TCP and UDP. No other test gets the address until this value is dropped.
#[derive(Debug)]
pub struct Port {
    /// The address.
    pub address: SocketAddr,
    _lock: UdpSocket,
}

impl Port {
    /// Reserves a port.
    ///
    /// # Panics
    /// Without a free port.
    #[must_use]
    pub fn reserve() -> Self {
        let first = rand::random_range(PORTS);
        let reserved = (first..PORTS.end).chain(PORTS.start..first).find_map(Self::try_reserve);
        reserved.unwrap_or_else(|| panic!("no port in {PORTS:?} is free; is the limit of open files reached?"))
    }

    fn try_reserve(port: u16) -> Option<Self> {
        let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, port + LOCK_OFFSET)).ok()?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        TcpListener::bind(address).and(UdpSocket::bind(address)).ok()?;
        Some(Self { address, _lock: lock })
    }
}
