//! Simulated network, clocks and disk. For use by Outpost's own tests only; see `tests/simulation`.
//!
//! All simulated nodes are interleaved on a single thread. [`take_turn`] selects the current [`Machine`], and all I/O
//! is directed to that machine until the next call.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::HeaderMap;
use outpost_proto::id::{Epoch, ModuleName, NodeId};
use parking_lot::{Mutex, MutexGuard};
use slab::Slab;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::Instant,
};

use super::probes::HopInfo;
pub use super::probes::SafetyRule;

/// A simulated machine.
pub trait Machine: Send + Sync {
    /// Returns the machine's wall-clock time as a duration since the Unix epoch.
    fn wall(&self) -> Duration;

    /// Returns the monotonic time, which does not advance while the machine is suspended.
    fn monotonic(&self) -> Duration;

    /// Returns the boot time, which keeps advancing while the machine is suspended.
    fn boottime(&self) -> Duration;

    /// Returns the latency of the next disk operation.
    fn disk(&self) -> Duration;

    /// Returns `false` if the machine is partitioned from the store.
    fn reaches_store(&self) -> bool;

    /// Returns the control runtime, if the simulation runs it separately from the workers.
    fn control(&self) -> Option<tokio::runtime::Handle>;

    /// Creates a listener bound to `address`.
    ///
    /// # Errors
    /// Returns an error if the address is in use or does not belong to this machine.
    fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>>;

    /// Opens a connection to `address`.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;

    /// Creates a datagram socket bound to `address`.
    ///
    /// # Errors
    /// Returns an error if the address is in use or does not belong to this machine.
    fn datagrams(&self, address: SocketAddr) -> io::Result<Box<dyn Datagrams>>;

    /// Resolves a `HOST:PORT` string to socket addresses.
    ///
    /// # Errors
    /// Returns an error if the host is unknown.
    fn look_up(&self, name: &str) -> io::Result<Vec<SocketAddr>>;
}

/// One end of a simulated TCP connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {
    /// Returns the local address of the connection.
    fn local_address(&self) -> SocketAddr;

    /// Returns the remote address of the connection.
    fn peer_address(&self) -> SocketAddr;
}

/// A simulated TCP listener. Dropping it closes the socket.
pub trait Listener: Send + Sync {
    /// Returns the local address that the listener is bound to.
    fn address(&self) -> SocketAddr;

    /// Polls to accept an incoming connection.
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>>;
}

/// A simulated UDP socket. Dropping it closes the socket.
///
/// Messages are passed without being serialized, since the gossip encoding is covered by other tests.
pub trait Datagrams: Send + Sync {
    /// Returns the local address that the socket is bound to.
    fn address(&self) -> SocketAddr;

    /// Sends a message to `to`. Delivery is not guaranteed.
    fn send(&self, to: SocketAddr, message: Box<dyn Any + Send>);

    /// Polls to receive a message, returning it along with the sender's address.
    fn poll_receive(&self, context: &mut Context<'_>) -> Poll<(SocketAddr, Box<dyn Any + Send>)>;
}

/// A response, recorded when its host sends it or when a node accepts it from another node.
///
/// The message and the trailers may be reported separately or together.
#[derive(Debug, Clone, Copy)]
pub struct ObservedResponse<'a> {
    /// Name of the module that produced the response.
    pub module: &'a str,
    /// The epoch at which the response was served, as reported by the local admission gate or by the remote node.
    pub epoch: u64,
    /// The node that sent the response, or `None` if it is being sent by this node as the host.
    pub from: Option<&'a str>,
    /// The encoded response message, if any.
    pub message: Option<&'a [u8]>,
}

/// A call observed as it is sent from one node to another.
#[derive(Debug, Clone, Copy)]
pub struct ObservedHop<'a> {
    /// Name of the module being called.
    pub module: &'a str,
    /// Name of the destination node.
    pub to: &'a str,
    /// Hop count and epoch with which the call arrived. Both are zero if the call originated on this node.
    pub incoming: (u8, u64),
    /// Hop count and epoch sent to the next node.
    pub outgoing: (u8, u64),
    /// The request metadata.
    pub metadata: &'a HeaderMap,
}

/// Callbacks for observing calls and responses.
#[derive(Debug, Clone, Copy)]
pub struct ProbeHooks {
    /// Called on the sending machine for every call that is sent to another node.
    pub calls: fn(ObservedHop<'_>),
    /// Called for every response, on the machine that is handling it.
    pub responses: fn(ObservedResponse<'_>),
}

thread_local! {
    static WATCH: Cell<Option<ProbeHooks>> = const { Cell::new(None) };
    static MACHINE: RefCell<Option<Arc<dyn Machine>>> = const { RefCell::new(None) };
    static BROKEN: Cell<Option<SafetyRule>> = const { Cell::new(None) };
    /// Total size of the gossip sent by all nodes, or `None` if it isn't being counted.
    pub(super) static GOSSIP_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Sets the current machine for this thread. Pass `None` to run code that does not belong to any node.
pub fn take_turn(machine: Option<Arc<dyn Machine>>) {
    MACHINE.set(machine);
}

/// Returns the current machine.
///
/// # Panics
/// Panics if no machine is set, which means that node code is running outside of the simulation.
pub fn machine() -> Arc<dyn Machine> {
    MACHINE
        .with_borrow(|machine| machine.clone())
        .expect("a node built with `--cfg outpost_simulation` must run inside a simulation")
}

/// Runs `act` and returns the number of bytes that all nodes gossiped in the meantime, along with its result.
///
/// Messages are only encoded while this function is running.
pub fn count_gossip_bytes<T>(act: impl FnOnce() -> T) -> (usize, T) {
    GOSSIP_BYTES.set(Some(0));
    let result = act();
    (GOSSIP_BYTES.take().unwrap_or_default(), result)
}

/// Disables a safety rule on this thread. Pass `None` to enforce all rules.
pub fn break_rule(rule: Option<SafetyRule>) {
    BROKEN.set(rule);
}

pub fn is_broken(rule: SafetyRule) -> bool {
    BROKEN.get() == Some(rule)
}

/// Installs callbacks that observe the calls and responses on this thread.
pub fn watch(watch: ProbeHooks) {
    WATCH.set(Some(watch));
}

pub fn hops(module: &ModuleName, to: &NodeId, incoming: HopInfo, outgoing: HopInfo, metadata: &HeaderMap) {
    if let Some(watch) = WATCH.get() {
        let incoming = (incoming.hops, incoming.epoch);
        let outgoing = (outgoing.hops, outgoing.epoch);
        (watch.calls)(ObservedHop { module: module.as_str(), to: to.as_str(), incoming, outgoing, metadata });
    }
}

pub fn passes(module: &ModuleName, epoch: Epoch, from: Option<&NodeId>, message: Option<&[u8]>) {
    if let Some(watch) = WATCH.get() {
        (watch.responses)(ObservedResponse {
            module: module.as_str(),
            epoch: epoch.0,
            from: from.map(NodeId::as_str),
            message,
        });
    }
}

/// The calls that are currently waiting for a module.
///
/// Each entry records when the wait started and whether the call is waiting for the module to start on this node.
#[derive(Debug, Default)]
pub struct WaitingCalls(Mutex<Slab<(Instant, bool)>>);

impl WaitingCalls {
    pub fn lock(&self) -> MutexGuard<'_, Slab<(Instant, bool)>> {
        self.0.lock()
    }

    /// Registers a waiting call. The entry is removed when the returned guard is dropped.
    pub fn note(&self, since: Instant, starts: bool) -> impl Drop + Send + use<'_> {
        struct WaitGuard<'a>(&'a WaitingCalls, usize);
        impl Drop for WaitGuard<'_> {
            fn drop(&mut self) {
                self.0.lock().remove(self.1);
            }
        }
        WaitGuard(self, self.lock().insert((since, starts)))
    }
}
