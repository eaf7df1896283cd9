//! Keeps one connection of a link open: connects on demand, renews it, and reconnects with backoff.

use std::{
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use outpost_core::util::Backoff;
use outpost_security::{ConnectionLifetime, LifetimeEvent};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep},
};

use super::{Link, error::LinkError};

const RECONNECT: Backoff = Backoff::new(Duration::from_millis(15), Duration::from_millis(750));
/// Minimum time a connection must stay up for the reconnect backoff to be reset.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// A connection that is established lazily and reconnects automatically.
#[derive(Debug)]
pub(super) struct ManagedConnection<T> {
    state: watch::Sender<ConnectionState<T>>,
    established: AtomicU64,
    failed: AtomicU64,
    /// Notified when a call is waiting for the connection.
    pub(super) demand: Notify,
}

#[derive(Debug, Clone)]
enum ConnectionState<T> {
    Connecting,
    Up(T),
    Down(Arc<LinkError>),
}

impl<T: Clone> ManagedConnection<T> {
    pub(super) fn new() -> Self {
        Self {
            state: watch::Sender::new(ConnectionState::Connecting),
            established: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            demand: Notify::new(),
        }
    }

    pub(super) fn is_down(&self) -> bool {
        matches!(&*self.state.borrow(), ConnectionState::Down(_))
    }

    /// Returns the connection if it is currently up and usable.
    pub(super) fn now(&self, is_usable: impl Fn(&T) -> bool) -> Option<T> {
        match &*self.state.borrow() {
            ConnectionState::Up(up) if is_usable(up) => Some(up.clone()),
            _ => None,
        }
    }

    /// Returns the connection, waiting for it to be established if necessary. Fails immediately if the last connection
    /// attempt failed.
    pub(super) async fn get(&self, is_usable: impl Fn(&T) -> bool) -> Result<T, Arc<LinkError>> {
        // Fast path: avoid subscribing to the watch channel if the connection is already up.
        if let Some(up) = self.now(&is_usable) {
            return Ok(up);
        }
        let mut watched = self.state.subscribe();
        loop {
            match &*watched.borrow_and_update() {
                ConnectionState::Up(up) if is_usable(up) => return Ok(up.clone()),
                ConnectionState::Down(reason) => return Err(Arc::clone(reason)),
                ConnectionState::Up(_) | ConnectionState::Connecting => self.demand.notify_one(),
            }
            if watched.changed().await.is_err() {
                return Err(Arc::new(LinkError::Stopping));
            }
        }
    }

    /// Opens the connection when the first call needs it, and maintains it from then on.
    ///
    /// New connections are opened with `connect`. When a connection becomes unusable or is about to expire, it is
    /// replaced and passed to `retire`.
    pub(super) async fn keep(
        &self,
        link: &Link,
        connect: for<'a> fn(&'a Link) -> ConnectFuture<'a, T>,
        is_usable: fn(&T) -> bool,
        retire: fn(T),
    ) {
        // Wake up any callers still waiting for a connection if this future is dropped or panics.
        let _ending = CloseOnDrop(self);
        self.demand.notified().await;
        let mut failures = 0_u32;
        // `draining` holds retired connections that still have calls in flight. `last` is an expiring connection that
        // stays in use until its replacement is up.
        let mut draining = FuturesUnordered::new();
        let mut last: Option<T> = None;
        loop {
            match await_while_draining(&mut draining, connect(link)).await {
                Ok(NewConnection { up, mut connection, mut lifetime }) => {
                    tracing::debug!(peer_node_id = %link.node, address = %link.address, "connected");
                    self.established.fetch_add(1, Ordering::Relaxed);
                    let since = Instant::now();
                    self.state.send_replace(ConnectionState::Up(up.clone()));
                    // Retire the previous connection only after publishing its replacement, so that callers always find
                    // a usable one.
                    if let Some(last) = last.take() {
                        retire(last);
                    }
                    let ended = loop {
                        tokio::select! {
                            // Poll the connection last, since it may always have work to do and would starve the other
                            // branches.
                            biased;
                            next_event = lifetime.next_event() => break match next_event {
                                LifetimeEvent::Renew => RetireReason::Renew,
                                LifetimeEvent::Drain | LifetimeEvent::Close => RetireReason::Drain,
                            },
                            Some(()) = draining.next() => {}
                            // A caller may have found that the peer stopped accepting calls, even though the connection
                            // is still open for earlier ones.
                            () = self.demand.notified() => if !is_usable(&up) {
                                break RetireReason::Drain;
                            },
                            // Treat a panic in the connection task as a closed connection.
                            error = AssertUnwindSafe(&mut connection).catch_unwind() => {
                                break RetireReason::Ended(error.unwrap_or(None));
                            }
                        }
                    };
                    let lasted = since.elapsed() >= STABLE_AFTER;
                    if !matches!(ended, RetireReason::Ended(_)) {
                        tracing::debug!(peer_node_id = %link.node, "replacing connection");
                        draining.push(drain(connection));
                    }
                    let error = match ended {
                        RetireReason::Renew if lasted => {
                            last = Some(up);
                            continue;
                        }
                        RetireReason::Renew | RetireReason::Drain => {
                            retire(up);
                            None
                        }
                        RetireReason::Ended(error) => error,
                    };
                    let text = error.as_ref().map(ToString::to_string);
                    tracing::debug!(peer_node_id = %link.node, error = text, "connection closed");
                    if lasted {
                        failures = 0;
                        self.state.send_replace(ConnectionState::Connecting);
                        continue;
                    }
                    // A short-lived connection suggests that the peer is shutting down. Mark the link as down so that
                    // calls go elsewhere instead of waiting.
                    let reason = error.unwrap_or(LinkError::ShortLived);
                    self.state.send_replace(ConnectionState::Down(reason.into()));
                }
                Err(error) => {
                    let text = error.to_string();
                    tracing::debug!(peer_node_id = %link.node, address = %link.address, error = text, "failed to connect");
                    self.failed.fetch_add(1, Ordering::Relaxed);
                    // Renewal starts before the previous connection expires, so keep using that connection for as long
                    // as it works.
                    if !last.as_ref().is_some_and(is_usable) {
                        if let Some(last) = last.take() {
                            retire(last);
                        }
                        self.state.send_replace(ConnectionState::Down(error.into()));
                    }
                }
            }
            // Add jitter so that nodes that lost the same peer don't all reconnect at the same time.
            failures = failures.saturating_add(1);
            await_while_draining(&mut draining, sleep(RECONNECT.jittered(failures))).await;
        }
    }

    pub(super) fn stats(&self) -> ConnectionStats {
        ConnectionStats {
            up: matches!(&*self.state.borrow(), ConnectionState::Up(_)),
            established: self.established.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
        }
    }

    pub(super) fn close(&self) {
        self.state.send_replace(ConnectionState::Down(Arc::new(LinkError::PeerGone)));
    }
}

/// State and counters for one of a link's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionStats {
    pub up: bool,
    /// Number of successful connection attempts.
    pub established: u64,
    /// Number of failed connection attempts.
    pub failed: u64,
}

/// Marks the connection as down when dropped.
struct CloseOnDrop<'a, T: Clone>(&'a ManagedConnection<T>);

impl<T: Clone> Drop for CloseOnDrop<'_, T> {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The reason why a connection stops taking new calls.
enum RetireReason {
    /// The connection is about to expire, but can be used until its replacement is up.
    Renew,
    /// The connection no longer accepts new calls.
    Drain,
    /// The connection was closed, possibly with an error.
    Ended(Option<LinkError>),
}

/// Awaits a future while continuing to drive the draining connections.
async fn await_while_draining<T>(
    draining: &mut FuturesUnordered<BoxFuture<'static, ()>>,
    waited: impl Future<Output = T>,
) -> T {
    let mut waited = pin!(waited);
    loop {
        tokio::select! {
            waited = &mut waited => return waited,
            Some(()) = draining.next() => {}
        }
    }
}

/// Drives a retired connection until its last call completes or its certificates expire.
fn drain(connection: ConnectionFuture) -> BoxFuture<'static, ()> {
    AssertUnwindSafe(connection).catch_unwind().map(drop).boxed()
}

/// A future that drives a connection and resolves to the error that closed it, if any.
pub(super) type ConnectionFuture = BoxFuture<'static, Option<LinkError>>;

/// A newly established connection, along with the future that drives it and its certificate lifetime.
pub(super) struct NewConnection<T> {
    pub(super) up: T,
    pub(super) connection: ConnectionFuture,
    pub(super) lifetime: ConnectionLifetime,
}

type ConnectFuture<'a, T> = BoxFuture<'a, Result<NewConnection<T>, LinkError>>;
