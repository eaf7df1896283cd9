//! Accepts connections and serves their calls: by gRPC, by gRPC-Web, as JSON, and the requests of web modules.
//!
//! ```text
//! accept ─▶ TLS ─▶ preface ─▶ HTTP ─▶ front ─┬─ gRPC ──────────────────┬─▶ policy ─▶ intake ─▶ slot
//! (cap)   (timeout) (timeout) (limits)       ├─ gRPC-Web, JSON ─▶ CORS ┤           (size, time, memory)
//!                                            └─ web modules ───────────┘
//! ```

mod calls;
mod client_admission;
mod connection;
mod early_response;
mod forwarded;
mod front;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod head_timer;
pub(crate) mod idle_stream;
mod intake;
mod json;
mod message_buffer;
pub(crate) mod mux_server;
mod origins;
mod unread_response;
pub(crate) mod web;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::{task::JoinSet, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    config::IngressSettings,
    machine::{Runtimes, TcpListener},
    security::Acceptor,
};
use client_admission::accept;
use connection::Connection;
pub(crate) use front::Front;
pub(crate) use intake::Intake;

/// When no call is in flight and no connection has carried anything for this long, a stop closes the remaining
/// connections.
const IDLE_TIME: Duration = Duration::from_secs(1);

/// A listener that accepts connections until it is told to stop.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    pub(crate) connections: Arc<AtomicUsize>,
    /// The number of reads from clients, and of writes to them.
    moved: Arc<AtomicUsize>,
    front: Front,
    /// Cancelled when no more connections are to be admitted.
    stopping: CancellationToken,
    /// Cancelled when the remaining calls are to be cut off. Then their connections are closed.
    cut: CancellationToken,
    cut_passing: CancellationToken,
    /// The streams of responses whose modules are elsewhere.
    passing: TaskTracker,
    /// The accept loop, which owns the connections. Dropping the server ends both.
    running: JoinSet<()>,
}

debug_fields!(Server { address });

impl Server {
    /// Serves a listener that is already bound, on the current runtime. With `runtimes`, that is the runtime for control,
    /// and a connection moves to the workers with its first request for anything else.
    pub(crate) fn start(
        listener: TcpListener,
        tls: Option<Acceptor>,
        front: Front,
        settings: &IngressSettings,
        runtimes: Option<Runtimes>,
    ) -> Self {
        let address = listener.local_addr().expect("a listening socket has an address");
        let stopping = CancellationToken::new();
        let cut = CancellationToken::new();
        let cut_passing = CancellationToken::new();
        let passing = TaskTracker::new();
        let connections = Arc::new(AtomicUsize::new(0));
        let moved = Arc::new(AtomicUsize::new(0));
        let connection = Connection {
            moved: Arc::clone(&moved),
            settings: Arc::new(settings.clone()),
            tls,
            front: front.clone(),
            port_closed: CancellationToken::new(),
            cut: cut.clone(),
            cut_passing: cut_passing.clone(),
            passing: passing.clone(),
            refusals: Arc::default(),
            runtimes,
        };
        let mut running = JoinSet::new();
        running.spawn(accept(listener, connection, Arc::clone(&connections), stopping.clone()).boxed());
        Self { address, connections, moved, front, stopping, cut, cut_passing, passing, running }
    }

    /// Stops admitting connections, lets calls in flight finish until the deadline, then closes the remaining
    /// connections. Returns the number of calls that were cut off.
    pub(crate) async fn stop(mut self, deadline: Instant) -> usize {
        let left = self.finish(deadline).await;
        self.end().await;
        left
    }

    /// Stops admitting connections, and lets calls in flight finish until the deadline. Returns the number of calls
    /// that did not.
    ///
    /// A client that has heard of the end closes its connection, or lets the node close it, once its calls are over.
    /// The node does not wait for other clients: it returns when no call is in flight and nothing was read or written
    /// for a while.
    pub(crate) async fn finish(&mut self, deadline: Instant) -> usize {
        self.stopping.cancel();
        let calls = self.front.calls();
        let mut moved = self.moved.load(Ordering::Relaxed);
        loop {
            let quiet = Instant::now() + IDLE_TIME;
            if tokio::time::timeout_at(quiet.min(deadline), ended(&mut self.running)).await.is_ok() {
                return 0;
            }
            let before = std::mem::replace(&mut moved, self.moved.load(Ordering::Relaxed));
            // A stream that was cut off is still there if its client does not read.
            let ended = if self.cut_passing.is_cancelled() { self.passing.len() } else { 0 };
            let left = calls.len().saturating_sub(ended);
            if Instant::now() >= deadline || (left == 0 && moved == before) {
                return left;
            }
        }
    }

    /// Returns a signal that ends the streams of responses whose modules are elsewhere. They may be endless, and their
    /// callers can open them again at another node.
    pub(crate) fn passing_streams(&self) -> CancellationToken {
        self.cut_passing.clone()
    }

    /// Cuts off the remaining calls, each with a status, and closes the remaining connections.
    pub(crate) async fn end(mut self) {
        self.cut.cancel();
        // A connection whose module blocks its thread can't be dropped. It ends with the process.
        let _ = tokio::time::timeout(IDLE_TIME, ended(&mut self.running)).await;
    }
}

async fn ended(tasks: &mut JoinSet<()>) {
    while tasks.join_next().await.is_some() {}
}
