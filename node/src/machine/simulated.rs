//! Replaces the network, the clocks and the disk of a node's machine in a simulation. For this project's own tests
//! only: see `tests/simulation`.
//!
//! All nodes of a simulation run on one thread, in turns. [`take_turn`] names the [`Machine`] whose turn it is.
//! Everything that a node does in its turn happens on that machine.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt as _, TryStreamExt as _, future::BoxFuture};
use http::HeaderMap;
use object_store::{ObjectStore as _, ObjectStoreExt as _, memory::InMemory};
use outpost_proto::id::{Epoch, ModuleName, NodeId};
use parking_lot::{Mutex, MutexGuard};
use slab::Slab;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::Instant,
};

use super::probes::Leg;
pub use super::probes::Rule;

/// A computer in the simulation.
pub trait Machine: Send + Sync {
    /// Returns the time since 1970, by the machine's wall clock.
    fn wall(&self) -> Duration;

    /// Returns the time since some moment. This clock stands still while the machine is suspended.
    fn monotonic(&self) -> Duration;

    /// Returns the time since some moment. This clock continues while the machine is suspended.
    fn boottime(&self) -> Duration;

    /// Returns how long the next operation of the disk takes.
    fn disk(&self) -> Duration;

    /// Returns the runtime of the control threads, if the simulation runs it apart from the workers.
    fn control(&self) -> Option<tokio::runtime::Handle>;

    /// Listens for connections.
    ///
    /// # Errors
    /// An address that is in use, or that is not the machine's.
    fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn Listener>>;

    /// Connects to an address.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;

    /// Opens a socket for datagrams.
    ///
    /// # Errors
    /// An address that is in use, or that is not the machine's.
    fn datagrams(&self, address: SocketAddr) -> io::Result<Box<dyn Datagrams>>;

    /// Returns the addresses of `HOST:PORT`.
    ///
    /// # Errors
    /// An unknown name.
    fn look_up(&self, name: &str) -> io::Result<Vec<SocketAddr>>;
}

/// An end of a connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {
    /// The address of this end.
    fn local_address(&self) -> SocketAddr;

    /// The address of the other end.
    fn peer_address(&self) -> SocketAddr;
}

/// A socket that listens until it is dropped.
pub trait Listener: Send + Sync {
    /// Returns the socket's address.
    fn address(&self) -> SocketAddr;

    /// Accepts the next connection.
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>>;
}

/// A socket for datagrams, open until it is dropped. It sends messages themselves, not bytes: other tests cover the
/// encoding of gossip.
pub trait Datagrams: Send + Sync {
    /// Returns the socket's address.
    fn address(&self) -> SocketAddr;

    /// Sends a message, which may be lost.
    fn send(&self, to: SocketAddr, message: Box<dyn Any + Send>);

    /// Receives the next message, with the address of its sender.
    fn poll_receive(&self, context: &mut Context<'_>) -> Poll<(SocketAddr, Box<dyn Any + Send>)>;
}

/// A module's answer that leaves its host, or that a node takes from another one. It is reported once for the message
/// and once for what follows the message, or once for both.
#[derive(Debug, Clone, Copy)]
pub struct ObservedResponse<'a> {
    /// The module that answers.
    pub module: &'a str,
    /// The epoch of the gate by which the answer leaves, or the epoch that the other node reports.
    pub epoch: u64,
    /// The node that the answer comes from. `None` if the answer leaves its host.
    pub from: Option<&'a str>,
    /// The encoded message, if there is one.
    pub message: Option<&'a [u8]>,
}

/// A call that a node sends to another one.
#[derive(Debug, Clone, Copy)]
pub struct Hop<'a> {
    /// The called module.
    pub module: &'a str,
    /// The node that receives the call.
    pub to: &'a str,
    /// The hops that the call had made when it came here, and the epoch of the last hop. Zeros if the call begins here.
    pub came: (u8, u64),
    /// The hops and the epoch that are sent to the next node.
    pub goes: (u8, u64),
    /// The call's metadata.
    pub metadata: &'a HeaderMap,
}

/// The functions that observe calls and answers.
#[derive(Debug, Clone, Copy)]
pub struct Watch {
    /// Observes each call that goes to another node, in the turn of its sender.
    pub calls: fn(Hop<'_>),
    /// Observes each answer, in the turn of the node that has it.
    pub responses: fn(ObservedResponse<'_>),
}

thread_local! {
    static WATCH: Cell<Option<Watch>> = const { Cell::new(None) };
    static MACHINE: RefCell<Option<Arc<dyn Machine>>> = const { RefCell::new(None) };
    static BROKEN: Cell<Option<Rule>> = const { Cell::new(None) };
    /// The object store that all nodes of a simulation reach.
    static OBJECTS: Arc<InMemory> = Arc::default();
}

/// Makes this thread act as a machine from now on. `None` is for code that belongs to no node.
pub fn take_turn(machine: Option<Arc<dyn Machine>>) {
    MACHINE.set(machine);
}

/// Returns the machine whose turn it is.
///
/// # Panics
/// If it is no machine's turn: a part of the node runs outside of the simulation.
pub(crate) fn machine() -> Arc<dyn Machine> {
    MACHINE.with_borrow(|machine| machine.clone()).expect("a node with `--cfg outpost_simulation` runs in one")
}

/// Breaks a rule on this thread. `None` keeps all rules.
pub fn break_rule(rule: Option<Rule>) {
    BROKEN.set(rule);
}

pub(crate) fn is_broken(rule: Rule) -> bool {
    BROKEN.get() == Some(rule)
}

/// Observes the calls and answers on this thread.
pub fn watch(watch: Watch) {
    WATCH.set(Some(watch));
}

pub(crate) fn hops(module: &ModuleName, to: &NodeId, came: Leg, goes: Leg, metadata: &HeaderMap) {
    if let Some(watch) = WATCH.get() {
        let came = (came.hops, came.epoch);
        let goes = (goes.hops, goes.epoch);
        (watch.calls)(Hop { module: module.as_str(), to: to.as_str(), came, goes, metadata });
    }
}

pub(crate) fn passes(module: &ModuleName, epoch: Epoch, from: Option<&NodeId>, message: Option<&[u8]>) {
    if let Some(watch) = WATCH.get() {
        (watch.responses)(ObservedResponse {
            module: module.as_str(),
            epoch: epoch.0,
            from: from.map(NodeId::as_str),
            message,
        });
    }
}

/// The calls that wait for a module now: since when each waits, and whether it waits for a start on this node.
#[derive(Debug, Default)]
pub(crate) struct Waits(Mutex<Slab<(Instant, bool)>>);

impl Waits {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Slab<(Instant, bool)>> {
        self.0.lock()
    }

    /// Adds a waiting call until the returned guard is dropped.
    pub(crate) fn note(&self, since: Instant, starts: bool) -> impl Drop + Send + use<'_> {
        struct WaitGuard<'a>(&'a Waits, usize);
        impl Drop for WaitGuard<'_> {
            fn drop(&mut self) {
                self.0.lock().remove(self.1);
            }
        }
        WaitGuard(self, self.lock().insert((since, starts)))
    }
}

/// The URL of the object store that all nodes of a simulation share.
pub const CHECKPOINTS: &str = "memory:///";

pub(crate) fn objects() -> Arc<InMemory> {
    OBJECTS.with(Arc::clone)
}

/// Returns the names and contents of all checkpoints, the oldest first.
#[must_use]
pub fn checkpoints() -> Vec<(String, Bytes)> {
    let objects = objects();
    // A store in memory is always ready at once.
    let read = async {
        let listed: Vec<_> = objects.list(None).try_collect().await.ok()?;
        let mut all = Vec::new();
        for object in listed {
            all.push((object.location.to_string(), objects.get(&object.location).await.ok()?.bytes().await.ok()?));
        }
        all.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        Some(all)
    };
    read.now_or_never().flatten().unwrap_or_default()
}
