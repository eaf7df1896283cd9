//! Admits or refuses each new connection of a client, before anything is read from it.
//!
//! The accept loop is ours. tonic's loop spins when file descriptors run out, has no limit on connections, and finally
//! waits for clients that never answer.
//!
//! When all places are taken, a new connection displaces an idle one. A request that is only half sent does not make its
//! connection busy. So it costs a stranger more than an open socket to keep others out.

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
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

use super::Connection;
use crate::{
    call::activity::Activity,
    machine::{TcpListener, TcpStream, net},
    util::{Backoff, LogThrottle},
};

/// A connection may be displaced once it has run no call for this long.
const IDLE: Duration = Duration::from_secs(1);
/// The number of connections among which the one that has been idle longest is displaced.
const SAMPLE: usize = 128;
/// The delay after a failed accept.
const ACCEPT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));

/// The open connections, in the order in which they are sampled.
#[derive(Default)]
struct Candidates(VecDeque<Weak<Activity>>);

impl Candidates {
    /// Adds a connection. `open` is the number of connections that have not ended.
    fn add(&mut self, activity: &Arc<Activity>, open: usize) {
        if self.0.len() > 2 * open + SAMPLE {
            self.0.retain(|activity| activity.strong_count() > 0);
        }
        self.0.push_back(Arc::downgrade(activity));
    }

    /// Tells an idle connection to end. Returns whether there is one.
    fn displace(&mut self) -> bool {
        let mut sample = Vec::new();
        while sample.len() < SAMPLE
            && let Some(next) = self.0.pop_front()
        {
            sample.extend(next.upgrade().filter(|activity| !activity.displaced.is_cancelled()));
        }
        self.0.extend(sample.iter().map(Arc::downgrade));
        let idle = sample.iter().filter_map(|activity| Some((activity.idle_since()?, activity)));
        let longest = idle.min_by_key(|(since, _)| *since).filter(|(since, _)| *since + IDLE <= Instant::now());
        let Some((_, activity)) = longest else { return false };
        activity.displaced.cancel();
        true
    }
}

/// Decides whether a new connection is served.
struct ConnectionLimiter<'a> {
    connection: &'a Connection,
    candidates: Candidates,
    refusals: LogThrottle,
    /// The number of the last admitted connection.
    number: u32,
}

impl<'a> ConnectionLimiter<'a> {
    fn new(connection: &'a Connection) -> Self {
        Self { connection, candidates: Candidates::default(), refusals: LogThrottle::default(), number: 0 }
    }

    /// Serves a connection in a task of `open`, or closes it if the limit is reached.
    fn admit(&mut self, open: &mut JoinSet<()>, stream: TcpStream) {
        let connection = self.connection;
        let max = connection.settings.max_connections;
        // Only the calls of clients tell whether a connection is in use.
        if open.len() < max || connection.front.has_clients() && self.candidates.displace() {
            let activity = Activity::new(Arc::clone(&connection.front.responses), connection.passing.clone());
            self.candidates.add(&activity, open.len());
            self.number = self.number.wrapping_add(1);
            open.spawn(connection.clone().serve(stream, self.number, activity).boxed());
            return;
        }
        // The connection is closed, not left in the backlog, so that the client learns at once that it should go
        // elsewhere.
        drop(stream);
        if self.refusals.may_log() {
            tracing::warn!(max_connections = max, "closed a new connection: too many are open");
        }
    }
}

/// Serves at most `max_connections` connections, not counting displaced ones, which end within a second. After
/// `stopping`, returns once the last connection has ended.
pub(super) async fn accept(
    listener: TcpListener,
    connection: Connection,
    connections: Arc<AtomicUsize>,
    stopping: CancellationToken,
) {
    let mut open = JoinSet::new();
    let mut limiter = ConnectionLimiter::new(&connection);
    let mut failures = 0;
    let mut reaping = pin!(connection.front.responses.reap());
    loop {
        connections.store(open.len(), Ordering::Relaxed);
        let stream = tokio::select! {
            biased;
            () = stopping.cancelled() => break,
            never = &mut reaping => match never {},
            Some(ended) = open.join_next() => {
                log_panic(ended);
                continue;
            }
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => stream,
                Err(error) if is_of_one_connection(&error) => continue,
                Err(error) => {
                    // The process may be out of descriptors or memory. The next try would fail at once, and so keep a
                    // core busy.
                    failures += 1;
                    let wait = ACCEPT_BACKOFF.delay(failures);
                    tracing::warn!(%error, retry_in_ms = wait.as_millis() as u64, "can't accept a connection");
                    tokio::select! {
                        () = tokio::time::sleep(wait) => {}
                        Some(ended) = open.join_next() => log_panic(ended), // frees a descriptor
                        () = stopping.cancelled() => break,
                    }
                    continue;
                }
            },
        };
        failures = 0;
        limiter.admit(&mut open, stream);
    }
    // A client in the queue may have sent a call already, and would not know whether it was executed.
    for accepted in net::close(listener) {
        match accepted {
            Ok(stream) => limiter.admit(&mut open, stream),
            Err(error) if is_of_one_connection(&error) => {}
            Err(error) => {
                tracing::warn!(%error, "can't accept who had connected before the stop");
                break;
            }
        }
    }
    connection.port_closed.cancel();
    while let Some(ended) = open.join_next().await {
        log_panic(ended);
        connections.store(open.len(), Ordering::Relaxed);
    }
}

fn log_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "a connection's task ended");
    }
}

/// Whether the peer went away between connecting and being accepted.
fn is_of_one_connection(error: &io::Error) -> bool {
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
    fn pause_after_failures_grows_to_a_second() {
        let waits: Vec<u128> = (1..=10).map(|failures| ACCEPT_BACKOFF.delay(failures).as_millis()).collect();
        assert_eq!(waits, [10, 20, 40, 80, 160, 320, 640, 1000, 1000, 1000]);
    }
}
