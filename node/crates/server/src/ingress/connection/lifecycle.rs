//! Determines when a connection is shut down gracefully and when it is closed.

use std::{future::pending, mem, sync::Arc, time::Duration};

use outpost_call::routing::{
    activity::ConnectionActivity,
    cancellation::{CANCEL_GRACE_PERIOD, CallCanceller},
};
use outpost_security::{ConnectionLifetime, LifetimeEvent};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::ingress::frontend::DrainSignal;

/// The next action to take on a connection.
pub(super) enum LifecycleAction {
    /// Start a graceful shutdown, which stops the client from making new calls.
    Shutdown,
    Close,
}

/// Tracks the conditions that can end a connection, and which of them have occurred.
pub(super) struct ConnectionLifecycle {
    /// Signal that cancels all calls on the connection.
    pub(super) calls: CallCanceller,
    pub(super) ending: DrainSignal,
    /// Cancelled once the client has sent its first bytes.
    pub(super) preface_received: CancellationToken,
    activity: Arc<ConnectionActivity>,
    lifetime: ConnectionLifetime,
    abort: CancellationToken,
    abort_proxied: CancellationToken,
    port_closed: CancellationToken,
    grace: Duration,
    /// Whether the connection should be shut down gracefully.
    is_draining: bool,
    shutdown_sent: bool,
    is_expired: bool,
    is_displaced: bool,
    allows_proxied: bool,
    /// Deadline for the expiry timer. This is initially when the connection reaches its maximum age, and is then moved
    /// to the end of the grace period.
    expires_at: Option<Instant>,
    /// When to close the connection. This is set once its calls have been cancelled.
    closed_at: Option<Instant>,
}

impl ConnectionLifecycle {
    pub(super) fn new(
        connection: &super::ConnectionContext,
        activity: Arc<ConnectionActivity>,
        lifetime: ConnectionLifetime,
    ) -> Self {
        let settings = &connection.settings;
        // Add jitter so that connections that were opened together don't all expire together.
        let age = settings.max_connection_age.map(|age| age.get().mul_f64(rand::random_range(0.9..1.1)));
        Self {
            calls: CallCanceller::for_connection(Arc::clone(&activity)),
            ending: DrainSignal::default(),
            preface_received: CancellationToken::new(),
            activity,
            lifetime,
            // Use a child token, so that this connection can abort its own calls without affecting others.
            abort: connection.abort.child_token(),
            abort_proxied: connection.abort_proxied.clone(),
            port_closed: connection.port_closed.clone(),
            grace: settings.max_connection_age_grace.get(),
            is_draining: false,
            shutdown_sent: false,
            is_expired: false,
            is_displaced: false,
            allows_proxied: true,
            expires_at: age.map(|age| Instant::now() + age),
            closed_at: None,
        }
    }

    /// Waits for the next action to take. `idle` is the reference count of `calls` when no calls are in flight.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub(super) async fn next(&mut self, idle: usize) -> LifecycleAction {
        loop {
            tokio::select! {
                biased;
                () = self.abort.cancelled(), if self.closed_at.is_none() => {
                    if self.calls.ref_count() <= idle {
                        return LifecycleAction::Close;
                    }
                    self.calls.cancel();
                    // Give the cancelled calls a moment to send their error status.
                    self.closed_at = Some(Instant::now() + CANCEL_GRACE_PERIOD);
                }
                () = reached(self.closed_at) => return LifecycleAction::Close,
                event = self.lifetime.next_event() => {
                    if event == LifetimeEvent::Close {
                        tracing::info!("closing connection because its certificate is no longer valid");
                        return LifecycleAction::Close;
                    }
                    self.ending.set();
                    self.is_draining = true;
                }
                () = reached(self.expires_at) => self.age(),
                // Shut down gracefully first, because the client may have just sent a call.
                () = self.activity.displaced.cancelled(), if !self.is_displaced => {
                    self.is_displaced = true;
                    self.is_draining = true;
                    self.is_expired = true;
                    self.expires_at = Some(Instant::now() + CANCEL_GRACE_PERIOD);
                }
                () = self.abort_proxied.cancelled(), if self.allows_proxied => {
                    self.allows_proxied = false;
                    self.calls.cancel_proxied();
                }
                () = self.port_closed.cancelled(), if !self.is_draining => self.is_draining = true,
                // Wait until the client has sent something. Before that, a graceful shutdown closes the connection
                // immediately and could drop a call that is in transit.
                () = self.preface_received.cancelled(), if self.is_draining && !self.shutdown_sent => {
                    self.shutdown_sent = true;
                    return LifecycleAction::Shutdown;
                }
            }
        }
    }

    /// Handles the expiry timer, which first starts a graceful shutdown and then, after the grace period, aborts the
    /// remaining calls.
    fn age(&mut self) {
        if mem::replace(&mut self.is_expired, true) {
            self.expires_at = None;
            self.abort.cancel();
        } else {
            self.expires_at = Some(Instant::now() + self.grace);
            self.is_draining = true;
        }
    }
}

async fn reached(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}
