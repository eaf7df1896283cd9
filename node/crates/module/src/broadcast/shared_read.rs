//! Coalesces state reads from watchers of the same key, and applies a node-wide rate limit to those reads.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use super::unread::ErasedMessage;

/// How long to wait after a gap before rereading the state. Gaps tend to arrive in bursts, so waiting lets one read
/// cover several of them.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(50);
/// Minimum interval between reads, which limits a node to 2,000 reads per second.
const READ_INTERVAL: Duration = Duration::from_micros(500);
/// How long watchers wait for a shared read before starting a new one.
///
/// A watcher only makes progress while it is being polled, so a read on behalf of a slow client might never complete.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a key, including every change that was broadcast at or before `position`.
#[derive(Debug, Clone)]
pub(super) struct KeySnapshot {
    pub(super) state: ErasedMessage,
    pub(super) position: u64,
}

#[derive(Debug, Clone)]
pub(super) enum ReadOutcome {
    Pending,
    Read(KeySnapshot),
    Failed,
}

/// The role of a watcher in a shared read.
#[derive(Debug)]
pub(super) enum ReadRole {
    /// The watcher performs the read at `start` and publishes the result.
    Reader { start: Instant, outcome: Arc<watch::Sender<ReadOutcome>> },
    /// The watcher waits until `deadline` for another watcher's result.
    Follower { deadline: Instant, outcome: watch::Receiver<ReadOutcome> },
}

/// The most recent shared read for a key.
///
/// This only holds a weak reference, so the result is freed once all participants are done with it.
#[derive(Debug, Default)]
pub(super) struct SharedRead(Option<(Weak<watch::Sender<ReadOutcome>>, Instant)>);

impl SharedRead {
    /// Joins the read in progress, or starts a new one if there is none.
    pub(super) fn join(&mut self, pacer: &ReadPacer) -> ReadRole {
        if let Some((reader, deadline)) = &self.0
            && Instant::now() < *deadline
            && let Some(reader) = reader.upgrade()
        {
            let outcome = reader.subscribe();
            // Only join a read that is still pending. A finished one may predate this watcher's gap.
            if matches!(*outcome.borrow(), ReadOutcome::Pending) {
                return ReadRole::Follower { deadline: *deadline, outcome };
            }
        }
        let start = pacer.next_start();
        let outcome = Arc::new(watch::Sender::new(ReadOutcome::Pending));
        self.0 = Some((Arc::downgrade(&outcome), start + READ_TIMEOUT));
        ReadRole::Reader { start, outcome }
    }
}

/// Assigns start times to shared reads so that they are spread out over time.
#[derive(Debug, Default)]
pub(super) struct ReadPacer {
    last_start: Mutex<Option<Instant>>,
}

impl ReadPacer {
    fn next_start(&self) -> Instant {
        let mut last_start = self.last_start.lock();
        let earliest = Instant::now() + DEBOUNCE_DELAY;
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
        let first = Instant::now() + DEBOUNCE_DELAY;
        for key in 0..1000 {
            let ReadRole::Reader { start, .. } = SharedRead::default().join(&pacer) else {
                panic!("the first watcher should be the reader")
            };
            assert_eq!(start, first + READ_INTERVAL * key);
        }
    }
}
