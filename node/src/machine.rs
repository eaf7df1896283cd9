//! Gives a node access to its machine: clocks and the lease deadline that they measure, the disk, sockets, threads
//! and hardware labels.
//!
//! With `--cfg outpost_simulation`, a simulated machine replaces the real one (`simulated`), and [`probes`] report
//! to it.
//!
//! **Invariant:** no other room reads a clock, opens a socket or blocks on the disk by itself.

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
mod switch;
pub(crate) mod thread_line;
mod threads;
pub(crate) mod watchdog;

pub(crate) use clock::CoarseInstant;
pub(crate) use cluster_clock::{ClockVerdict, ClusterClock};
pub(crate) use lease_end::LeaseEnd;
pub(crate) use net::{TcpListener, TcpSocket, TcpStream, UdpTransport};
pub use switch::Switch;
pub(crate) use switch::SwitchedTransport;
pub(crate) use threads::{Runtimes, Threads};
