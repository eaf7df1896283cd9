//! Abstractions over the host machine: clocks, lease expiry, disk I/O, sockets, threads and hardware labels.
//!
//! When built with `--cfg outpost_simulation`, these are backed by a simulated machine (see `simulated`), and
//! [`probes`] report to the simulator.
//!
//! **Invariant:** all other layers go through this module to read clocks, open sockets or block on the disk.

pub(crate) mod clock;
pub(crate) mod cluster_clock;
pub(crate) mod disk;
pub(crate) mod hardware;
pub(crate) mod lease_end;
pub(crate) mod net;
pub(crate) mod probes;
#[cfg(outpost_simulation)]
#[doc(hidden)]
pub(crate) mod simulated;
mod store_lease;
mod switch;
pub(crate) mod thread_slot;
mod threads;
pub(crate) mod watchdog;

pub(crate) use clock::CoarseInstant;
pub(crate) use cluster_clock::{ClockVerdict, ClusterClock};
pub(crate) use lease_end::LeaseExpiry;
pub(crate) use net::{TcpListener, TcpSocket, TcpStream, UdpTransport};
pub(crate) use store_lease::StoreLease;
pub use switch::NetworkSwitch;
pub(crate) use switch::SwitchedTransport;
pub(crate) use threads::{Runtimes, Threads};
