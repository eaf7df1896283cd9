//! Port reservations that last for the lifetime of the process.

use std::net::SocketAddr;

use outpost_testkit::Port;

/// Reserves a loopback address that no other test can use until this process exits.
#[must_use]
pub fn reserve() -> SocketAddr {
    Box::leak(Box::new(Port::reserve())).address
}
