//! Reserves ports for the life of the process.

use std::net::SocketAddr;

use outpost_testkit::Port;

/// Returns a loopback address that no other test gets while this process runs.
#[must_use]
pub fn reserve() -> SocketAddr {
    Box::leak(Box::new(Port::reserve())).address
}
