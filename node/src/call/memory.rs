//! Bounds the bytes that calls hold on a node.
//!
//! Three rules keep room for an honest caller. A reservation leaves as much free as it takes, so large ones can't crowd
//! out small ones (A. Choudhury, E. Hahne: Dynamic Queue Length Thresholds for Shared-Memory Packet Switches, 1998).
//! Streams of requests, which may last for ever, get half at most. And a reservation that waits for a slow peer is
//! evicted when others need its room.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    mem,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::context::error::CallError;

/// How long an answer may wait for its client when memory is short.
pub(crate) const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
/// How often laggards are looked at while the limit is passed.
const REAP_INTERVAL: Duration = Duration::from_millis(50);

/// The bytes that all reservations share.
#[derive(Debug, Default)]
pub(crate) struct MemoryLimit {
    max: usize,
    used: AtomicUsize,
    /// The part of the used bytes that streams of requests have.
    of_streams: AtomicUsize,
    laggards: Mutex<Laggards>,
    /// Notified when a reservation has passed the limit.
    passed: Notify,
}

/// The time from which a reservation may be evicted, and a number that tells it from others.
type Rank = (Instant, u64);

/// The reservations that wait for their peers, each with its bytes and the signal of its eviction.
#[derive(Debug, Default)]
struct Laggards {
    /// Those of single messages, and those of streams.
    ranked: [BTreeMap<Rank, (usize, CancellationToken)>; 2],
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

/// The error of a reservation that the node has no room for, with the limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NoRoom(usize);

impl From<NoRoom> for CallError {
    fn from(NoRoom(max): NoRoom) -> Self {
        Self::RequestBufferFull { max }
    }
}

impl MemoryLimit {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, ..Self::default() })
    }

    /// Returns the bytes of all reservations.
    #[inline]
    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns whether an eighth of the memory is used.
    pub(crate) fn is_busy(&self) -> bool {
        self.used() > self.max / 8
    }

    /// Returns a reservation of no bytes.
    #[inline]
    pub(crate) fn reservation(self: &Arc<Self>, is_stream: bool) -> Reservation {
        Reservation { limit: Arc::clone(self), bytes: 0, is_stream, rank: None }
    }

    /// Returns a reservation for bytes that can't be refused. It may pass the limit: see [`MemoryLimit::reap`].
    pub(crate) fn insist(self: &Arc<Self>, bytes: usize) -> Reservation {
        if self.used.fetch_add(bytes, Ordering::Relaxed) + bytes > self.max {
            self.passed.notify_one();
        }
        Reservation { limit: Arc::clone(self), bytes, is_stream: false, rank: None }
    }

    /// Evicts laggards whenever the limit is passed. The further it is passed, the less patience they get.
    pub(crate) async fn reap(&self) -> Infallible {
        loop {
            self.passed.notified().await;
            while self.used() > self.max {
                let early = SLOW_CLIENT_TIMEOUT.mul_f64((1.0 - self.max as f64 / self.used() as f64).max(0.0));
                if !self.evict(false, Instant::now() + early) {
                    sleep(REAP_INTERVAL).await;
                }
            }
        }
    }

    /// Tries to keep this many bytes free, by evicting single messages that would be due within a time.
    #[inline]
    pub(crate) fn evict_early(&self, bytes: usize, within: Duration) {
        while self.used() + bytes > self.max && self.evict(false, Instant::now() + within) {}
    }

    /// Evicts the laggard of this kind that was due first, if it is due at this time.
    #[cold]
    fn evict(&self, is_stream: bool, now: Instant) -> bool {
        let mut laggards = self.laggards.lock();
        let first = laggards.ranked[usize::from(is_stream)].first_entry();
        let Some((bytes, evicted)) = first.filter(|it| it.key().0 <= now).map(|it| it.remove()) else { return false };
        self.release(bytes, is_stream);
        drop(laggards);
        evicted.cancel();
        true
    }

    #[inline]
    fn release(&self, bytes: usize, is_stream: bool) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        if is_stream {
            self.of_streams.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Evicts laggards until this many bytes are free. Returns whether they are.
    #[inline]
    fn keep_free(&self, bytes: usize) -> bool {
        while self.used() + bytes > self.max {
            // A stream may be idle for a good reason, so it goes last.
            if !self.evict(false, Instant::now()) && !self.evict(true, Instant::now()) {
                return false;
            }
        }
        true
    }

    /// Does the same within the half that streams may have.
    fn keep_free_for_streams(&self, bytes: usize) -> bool {
        while self.of_streams.load(Ordering::Relaxed) + bytes.min(self.max / 16) > self.max / 2 {
            if !self.evict(true, Instant::now()) {
                return false;
            }
        }
        true
    }
}

impl Reservation {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn limit(&self) -> &MemoryLimit {
        &self.limit
    }

    /// Makes the reservation at least this large. It must not wait for its peer meanwhile.
    ///
    /// # Errors
    /// The node has no room. The reservation is empty then.
    #[inline]
    pub(crate) fn grow_to(&mut self, bytes: usize) -> Result<(), NoRoom> {
        let Some(more @ 1..) = bytes.checked_sub(self.bytes) else { return Ok(()) };
        let limit = &self.limit;
        self.bytes = bytes;
        limit.used.fetch_add(more, Ordering::Relaxed);
        if self.is_stream {
            limit.of_streams.fetch_add(more, Ordering::Relaxed);
        }
        if (!self.is_stream || limit.keep_free_for_streams(bytes)) && limit.keep_free(bytes) {
            return Ok(());
        }
        limit.release(mem::take(&mut self.bytes), self.is_stream);
        Err(NoRoom(limit.max))
    }

    /// Notes that the call waits for its peer. From the time `due` on, others may take its room, and cancel `evicted`.
    pub(crate) fn lag(&mut self, due: Instant, evicted: CancellationToken) {
        let mut laggards = self.limit.laggards.lock();
        laggards.count += 1;
        let rank = (due, laggards.count);
        laggards.ranked[usize::from(self.is_stream)].insert(rank, (self.bytes, evicted));
        self.rank = Some(rank);
    }

    /// Notes that the call no longer waits for its peer.
    ///
    /// # Errors
    /// The reservation was evicted, and is empty.
    pub(crate) fn catch_up(&mut self) -> Result<(), NoRoom> {
        let Some(rank) = self.rank.take() else { return Ok(()) };
        if self.limit.laggards.lock().ranked[usize::from(self.is_stream)].remove(&rank).is_some() {
            return Ok(());
        }
        self.bytes = 0;
        Err(NoRoom(self.limit.max))
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        if self.rank.is_none() || self.catch_up().is_ok() {
            self.limit.release(self.bytes, self.is_stream);
        }
    }
}

#[cfg(test)]
mod tests {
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
            assert_eq!(streams.len(), 49);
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

    #[tokio::test(start_paused = true)]
    async fn patience_shrinks_with_the_excess() {
        let limit = MemoryLimit::new(100);
        let began = Instant::now();
        let evicted = CancellationToken::new();
        let mut unread = limit.insist(400);
        unread.lag(began + SLOW_CLIENT_TIMEOUT, evicted.clone());
        evicted.run_until_cancelled(limit.reap()).await;
        assert_eq!((began.elapsed(), limit.used()), (SLOW_CLIENT_TIMEOUT / 4, 0));
    }
}
