//! The accept loop, which admits or rejects each new connection before reading from it.
//!
//! We don't use tonic's accept loop because it spins when the process runs out of file descriptors, has no connection
//! limit, and waits for unresponsive clients during shutdown.
//!
//! When the connection limit is reached, a new connection evicts an idle one. A partially sent request does not count
//! as activity, so an attacker cannot lock out other clients just by holding sockets open.

use std::{
    collections::VecDeque,
    io,
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_call::routing::activity::ConnectionActivity;
use outpost_core::{
    machine::{TcpListener, TcpStream, net},
    util::{Backoff, LogThrottle},
};
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

use super::ConnectionContext;

/// How long a connection must go without calls before it can be evicted.
const IDLE: Duration = Duration::from_secs(1);
/// Number of connections to sample when choosing one to evict. The longest-idle connection in the sample is chosen.
const SAMPLE: usize = 128;
/// Backoff applied after `accept` fails.
const ACCEPT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));

/// Open connections that are candidates for eviction, in round-robin sampling order.
#[derive(Default)]
struct EvictionCandidates(VecDeque<Weak<ConnectionActivity>>);

impl EvictionCandidates {
    /// Registers a connection. `open` is the current number of open connections.
    fn add(&mut self, activity: &Arc<ConnectionActivity>, open: usize) {
        // Prune closed connections only once they outnumber the open ones, which amortizes the cost of the scan.
        if self.0.len() > 2 * open + SAMPLE {
            self.0.retain(|activity| activity.strong_count() > 0);
        }
        self.0.push_back(Arc::downgrade(activity));
    }

    /// Signals an idle connection to close. Returns `false` if no idle connection was found.
    fn displace(&mut self) -> bool {
        let mut sample = Vec::new();
        while sample.len() < SAMPLE
            && let Some(next) = self.0.pop_front()
        {
            sample.extend(next.upgrade().filter(|activity| !activity.displaced.is_cancelled()));
        }
        // Move the sample to the back of the queue, so that the next eviction considers other connections.
        self.0.extend(sample.iter().map(Arc::downgrade));
        let idle = sample.iter().filter_map(|activity| Some((activity.idle_since()?, activity)));
        let longest = idle.min_by_key(|(since, _)| *since).filter(|(since, _)| *since + IDLE <= Instant::now());
        let Some((_, activity)) = longest else { return false };
        activity.displaced.cancel();
        true
    }
}

/// Enforces the `max_connections` limit on newly accepted connections.
struct ConnectionLimiter<'a> {
    connection: &'a Arc<ConnectionContext>,
    candidates: EvictionCandidates,
    refusals: LogThrottle,
    /// Sequence number of the most recently admitted connection.
    number: u32,
}

impl<'a> ConnectionLimiter<'a> {
    fn new(connection: &'a Arc<ConnectionContext>) -> Self {
        Self { connection, candidates: EvictionCandidates::default(), refusals: LogThrottle::default(), number: 0 }
    }

    /// Spawns a task on `open` to serve the connection, or closes the connection if the limit has been reached.
    fn admit(&mut self, open: &mut JoinSet<()>, stream: TcpStream) {
        let connection = self.connection;
        let max = connection.settings.max_connections;
        // Activity is only tracked for client calls, so the other listeners cannot tell which connections are safe to
        // evict.
        if open.len() < max || connection.frontend.has_clients() && self.candidates.displace() {
            let activity =
                ConnectionActivity::new(Arc::clone(&connection.frontend.responses), connection.long_lived.clone());
            self.candidates.add(&activity, open.len());
            self.number = self.number.wrapping_add(1);
            open.spawn(Arc::clone(connection).serve(stream, self.number, activity).boxed());
            return;
        }
        // Close the connection instead of leaving it in the backlog, so that the client can fail over to another node
        // immediately.
        drop(stream);
        if self.refusals.may_log() {
            tracing::warn!(max_connections = max, "connection limit reached; rejecting new connection");
        }
    }
}

/// Accepts and serves connections until `stopping` is cancelled, then waits for the open connections to close.
///
/// At most `max_connections` are served at a time, not counting evicted connections, which close within a second.
pub(super) async fn accept(
    listener: TcpListener,
    connection: Arc<ConnectionContext>,
    connections: Arc<AtomicUsize>,
    stopping: CancellationToken,
) {
    let mut open = JoinSet::new();
    let mut limiter = ConnectionLimiter::new(&connection);
    let mut failures = 0;
    let mut reaping = pin!(connection.frontend.responses.reap());
    loop {
        connections.store(open.len(), Ordering::Relaxed);
        let stream = tokio::select! {
            // Reap closed connections before accepting new ones, so that they don't count toward the limit.
            biased;
            () = stopping.cancelled() => break,
            never = &mut reaping => match never {},
            Some(ended) = open.join_next() => {
                log_panic(ended);
                continue;
            }
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => stream,
                Err(error) if is_connection_error(&error) => continue,
                Err(error) => {
                    // The process is probably out of file descriptors or memory. Retrying immediately would fail again
                    // and spin the CPU.
                    failures += 1;
                    let wait = ACCEPT_BACKOFF.delay(failures);
                    tracing::warn!(%error, retry_in_ms = wait.as_millis() as u64, "failed to accept connection; retrying");
                    tokio::select! {
                        () = tokio::time::sleep(wait) => {}
                        Some(ended) = open.join_next() => log_panic(ended), // A descriptor was freed.
                        () = stopping.cancelled() => break,
                    }
                    continue;
                }
            },
        };
        failures = 0;
        limiter.admit(&mut open, stream);
    }
    // Serve the connections that are still in the backlog. Their clients may have sent a request already, and a reset
    // would leave them unsure whether it ran.
    for accepted in net::close(listener) {
        match accepted {
            Ok(stream) => limiter.admit(&mut open, stream),
            Err(error) if is_connection_error(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "failed to accept pending connections during shutdown");
                break;
            }
        }
    }
    // Clients that reconnect will now be refused rather than reset, so it is safe to ask them to disconnect.
    connection.port_closed.cancel();
    while let Some(ended) = open.join_next().await {
        log_panic(ended);
        connections.store(open.len(), Ordering::Relaxed);
    }
}

fn log_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "connection task failed");
    }
}

/// Returns `true` if an `accept` error affects only a single connection, for example because the peer disconnected.
fn is_connection_error(error: &io::Error) -> bool {
    use io::ErrorKind as Kind;
    matches!(
        error.kind(),
        Kind::ConnectionAborted | Kind::ConnectionReset | Kind::ConnectionRefused | Kind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_backoff_doubles_up_to_one_second() {
        let waits: Vec<u128> = (1..=10).map(|failures| ACCEPT_BACKOFF.delay(failures).as_millis()).collect();
        assert_eq!(waits, [10, 20, 40, 80, 160, 320, 640, 1000, 1000, 1000]);
    }
}
