//! Bounds the bytes that calls hold on a node.
//!
//! Three rules keep room for an honest caller. A reservation leaves as much free as it takes, so large ones can't crowd
//! out small ones (A. Choudhury, E. Hahne: Dynamic Queue Length Thresholds for Shared-Memory Packet Switches, 1998).
//! Streams of requests, which may last for ever, get half at most. And a reservation that waits for a slow peer is
//! evicted when others need its room.

use std::{
    collections::BTreeMap,
    mem,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::context::error::CallError;

/// The bytes that all reservations share.
#[derive(Debug)]
pub(crate) struct MemoryLimit {
    most: usize,
    used: AtomicUsize,
    /// The part of the used bytes that streams of requests have.
    of_streams: AtomicUsize,
    laggards: Mutex<Laggards>,
}

/// The time from which a reservation may be evicted, and a number that tells it from others.
type Rank = (Instant, u64);

/// The reservations that wait for their peers, each with its bytes and the signal of its eviction.
#[derive(Debug, Default)]
struct Laggards {
    ranked: BTreeMap<Rank, (usize, CancellationToken)>,
    count: u64,
}

/// The bytes of one call. Dropping the reservation frees them.
#[derive(Debug)]
pub(crate) struct Reservation {
    limit: Arc<MemoryLimit>,
    bytes: usize,
    is_stream: bool,
    /// The rank, while the reservation waits for its peer.
    rank: Option<Rank>,
}

impl MemoryLimit {
    pub(crate) fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { most, used: AtomicUsize::new(0), of_streams: AtomicUsize::new(0), laggards: Mutex::default() })
    }

    /// Returns the bytes of all reservations.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns a reservation of no bytes.
    pub(crate) fn reservation(self: &Arc<Self>, is_stream: bool) -> Reservation {
        Reservation { limit: Arc::clone(self), bytes: 0, is_stream, rank: None }
    }

    /// Returns a reservation for bytes that are there already. It is granted even beyond the limit.
    pub(crate) fn insist(self: &Arc<Self>, bytes: usize) -> Reservation {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        self.keep_free(0);
        Reservation { limit: Arc::clone(self), bytes, is_stream: false, rank: None }
    }

    /// Evicts laggards until this many bytes are free. Returns whether they are.
    fn keep_free(&self, bytes: usize) -> bool {
        while self.used().saturating_add(bytes) > self.most {
            let mut laggards = self.laggards.lock();
            let Some(first) = laggards.ranked.first_entry().filter(|it| it.key().0 <= Instant::now()) else {
                return false;
            };
            let (freed, evicted) = first.remove();
            self.used.fetch_sub(freed, Ordering::Relaxed);
            drop(laggards);
            evicted.cancel();
        }
        true
    }
}

impl Reservation {
    /// Makes the reservation at least this large. It must not wait for its peer meanwhile.
    ///
    /// # Errors
    /// The node has no room. The reservation is empty then.
    pub(crate) fn grow_to(&mut self, bytes: usize) -> Result<(), CallError> {
        let Some(more @ 1..) = bytes.checked_sub(self.bytes) else { return Ok(()) };
        let limit = &self.limit;
        self.bytes = bytes;
        limit.used.fetch_add(more, Ordering::Relaxed);
        let is_within_half =
            !self.is_stream || limit.of_streams.fetch_add(more, Ordering::Relaxed) + more <= limit.most / 2;
        if is_within_half && limit.keep_free(bytes) {
            return Ok(());
        }
        self.free(true);
        Err(self.no_room())
    }

    /// Notes that the call waits for its peer. From the time `due` on, others may take its room, and cancel `evicted`.
    pub(crate) fn lag(&mut self, due: Instant, evicted: CancellationToken) {
        let mut laggards = self.limit.laggards.lock();
        laggards.count += 1;
        let rank = (due, laggards.count);
        laggards.ranked.insert(rank, (self.bytes, evicted));
        self.rank = Some(rank);
    }

    /// Notes that the call no longer waits for its peer.
    ///
    /// # Errors
    /// The reservation was evicted, and is empty.
    pub(crate) fn catch_up(&mut self) -> Result<(), CallError> {
        if self.rank.take().is_none_or(|rank| self.limit.laggards.lock().ranked.remove(&rank).is_some()) {
            return Ok(());
        }
        self.free(false);
        Err(self.no_room())
    }

    /// Empties the reservation. An evicted one `is_counted` no more among the used bytes.
    fn free(&mut self, is_counted: bool) {
        let bytes = mem::take(&mut self.bytes);
        if is_counted {
            self.limit.used.fetch_sub(bytes, Ordering::Relaxed);
        }
        if self.is_stream {
            self.limit.of_streams.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    fn no_room(&self) -> CallError {
        CallError::NoRoom { most: self.limit.most }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.catch_up().is_ok() {
            self.free(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn reserve(limit: &Arc<MemoryLimit>, bytes: usize, is_stream: bool) -> Option<Reservation> {
        let mut reservation = limit.reservation(is_stream);
        reservation.grow_to(bytes).ok().map(|()| reservation)
    }

    #[test]
    fn large_reservations_leave_room_for_small_ones() {
        let limit = MemoryLimit::new(100);
        let large: Vec<_> = std::iter::from_fn(|| reserve(&limit, 20, false)).collect();
        assert_eq!(limit.used(), 80);
        assert!(reserve(&limit, 10, false).is_some());
        drop(large);
        assert_eq!(limit.used(), 0);
    }

    #[test]
    fn streams_get_half() {
        let limit = MemoryLimit::new(100);
        for _ in 0..2 {
            let streams: Vec<_> = std::iter::from_fn(|| reserve(&limit, 1, true)).collect();
            assert_eq!(streams.len(), 50);
            assert!(reserve(&limit, 25, false).is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn laggards_are_evicted_once_they_are_due_and_only_as_needed() {
        let limit = MemoryLimit::new(100);
        let mut laggards = [1, 2, 3].map(|seconds| {
            let evicted = CancellationToken::new();
            let mut reservation = reserve(&limit, 25, false).unwrap();
            reservation.lag(Instant::now() + Duration::from_secs(seconds), evicted.clone());
            (reservation, evicted)
        });
        assert!(reserve(&limit, 20, false).is_none());
        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(reserve(&limit, 20, false).is_some());
        assert_eq!(laggards.each_ref().map(|(_, evicted)| evicted.is_cancelled()), [true, false, false]);
        assert!(laggards[0].0.catch_up().is_err());
        assert!(laggards[1].0.catch_up().is_ok());
        assert_eq!(limit.used(), 50);
        drop(laggards);
        assert_eq!(limit.used(), 0);
    }
}
