//! Lets the watchers of a key share one read of its state, and paces these reads for the whole node.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use super::unread::AnyMessage;

/// The delay between a gap and its read. Gaps come in bursts, and one read covers all that come before it.
const SETTLE: Duration = Duration::from_millis(50);
/// The least time between the reads of two keys, so a node starts at most 2,000 per second.
const READ_INTERVAL: Duration = Duration::from_micros(500);
/// The time that watchers wait for a read before one of them starts another. A watcher runs only while its consumer polls it,
/// so a reader with a slow client may never finish.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a key. It includes every change whose message was delivered at or before `position`.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) state: AnyMessage,
    pub(super) position: u64,
}

#[derive(Debug, Clone)]
pub(super) enum Outcome {
    Pending,
    Read(Snapshot),
    Failed,
}

/// A watcher's part in a shared read.
#[derive(Debug)]
pub(super) enum ReadRole {
    /// It reads at `start`, and reports the outcome.
    Reader { start: Instant, outcome: Arc<watch::Sender<Outcome>> },
    /// It waits for the outcome until `deadline`.
    Follower { deadline: Instant, outcome: watch::Receiver<Outcome> },
}

/// The latest shared read of one key. It holds no state once the reader and its followers are done.
#[derive(Debug, Default)]
pub(super) struct SharedRead(Option<(Weak<watch::Sender<Outcome>>, Instant)>);

impl SharedRead {
    /// Follows the read that is in progress, or starts one.
    pub(super) fn join(&mut self, pacer: &ReadPacer) -> ReadRole {
        if let Some((reader, deadline)) = &self.0
            && Instant::now() < *deadline
            && let Some(reader) = reader.upgrade()
        {
            let outcome = reader.subscribe();
            if matches!(*outcome.borrow(), Outcome::Pending) {
                return ReadRole::Follower { deadline: *deadline, outcome };
            }
        }
        let start = pacer.next_start();
        let outcome = Arc::new(watch::Sender::new(Outcome::Pending));
        self.0 = Some((Arc::downgrade(&outcome), start + READ_TIMEOUT));
        ReadRole::Reader { start, outcome }
    }
}

/// The schedule of a node's shared reads.
#[derive(Debug, Default)]
pub(super) struct ReadPacer {
    last_start: Mutex<Option<Instant>>,
}

impl ReadPacer {
    fn next_start(&self) -> Instant {
        let mut last_start = self.last_start.lock();
        let earliest = Instant::now() + SETTLE;
        let start = last_start.map_or(earliest, |last| earliest.max(last + READ_INTERVAL));
        *last_start = Some(start);
        start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_of_different_keys_are_spread_out() {
        let pacer = ReadPacer::default();
        let first = Instant::now() + SETTLE;
        for key in 0..1000 {
            let ReadRole::Reader { start, .. } = SharedRead::default().join(&pacer) else {
                panic!("nobody else reads")
            };
            assert_eq!(start, first + READ_INTERVAL * key);
        }
    }
}
