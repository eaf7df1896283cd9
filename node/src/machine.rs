//! Gives a node access to its machine: clocks and backoff, the disk, sockets, threads, and the deadline of its lease.
//!
//! With `--cfg outpost_simulation`, a simulated machine replaces the real one (`simulated`).
//!
//! **Invariant:** no other room reads a clock, opens a socket or blocks on the disk by itself.

mod backoff;
pub(crate) mod clock;
pub(crate) mod cluster_clock;
pub(crate) mod connection_task;
pub(crate) mod disk;
pub(crate) mod hardware;
mod lag;
pub(crate) mod latch;
pub(crate) mod lease_end;
mod log_throttle;
pub(crate) mod net;
mod opaque;
pub(crate) mod probes;
mod read_body;
mod relocation;
#[cfg(outpost_simulation)]
#[doc(hidden)]
pub(crate) mod simulated;
mod standby;
mod stopwatch;
mod stream_end;
mod switch;
pub(crate) mod thread_line;
mod threads;
pub(crate) mod watchdog;
pub(crate) mod write_coalescing;

pub(crate) use backoff::Backoff;
pub(crate) use clock::CoarseInstant;
pub(crate) use cluster_clock::{ClockVerdict, ClusterClock};
pub(crate) use connection_task::{ConnectionTask, PollLoop, StreamExecutor, StreamPlace, YieldOnce};
pub(crate) use lag::{Lag, requeue};
pub(crate) use lease_end::LeaseEnd;
pub(crate) use log_throttle::LogThrottle;
pub(crate) use net::{TcpListener, TcpSocket, TcpStream, UdpTransport};
pub(crate) use opaque::Opaque;
pub(crate) use read_body::ReadBody;
pub(crate) use relocation::{MovableStream, Relocation, Runtimes};
pub(crate) use standby::Standby;
pub(crate) use stopwatch::Stopwatch;
pub(crate) use stream_end::end_stream_at;
pub use switch::Switch;
pub(crate) use switch::SwitchedTransport;
pub(crate) use threads::Threads;
pub(crate) use write_coalescing::CoalescedWrites;
