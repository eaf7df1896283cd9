//! Limits the memory that in-flight calls can hold on a node.
//!
//! Three rules keep capacity available for well-behaved callers:
//!
//! - A reservation must leave at least as much memory free as it uses, so that large requests cannot crowd out small
//!   ones. See Choudhury and Hahne, "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches" (1998).
//! - Request streams, which can stay open indefinitely, are limited to half of the memory.
//! - A reservation that is waiting on a slow peer is evicted when other calls need the memory.
//!
//! Without eviction, an attacker could lock out other clients by leaving request bodies unfinished.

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

/// How long response data can remain unread by a client before it is eligible for eviction under memory pressure.
pub(crate) const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between eviction checks while the limit is exceeded.
const REAP_INTERVAL: Duration = Duration::from_millis(50);

/// A memory limit shared by a set of reservations.
#[derive(Debug, Default)]
pub struct MemoryLimit {
    max: usize,
    used: AtomicUsize,
    /// Portion of `used` that is reserved by request streams.
    used_by_streams: AtomicUsize,
    stalled: Mutex<StalledReservations>,
    /// Notified when a reservation pushes usage over the limit.
    exceeded: Notify,
}

/// The time at which a reservation becomes evictable, plus a sequence number to break ties.
type EvictionKey = (Instant, u64);

/// The reservations that are waiting on their peers, each stored with its size and eviction token.
#[derive(Debug, Default)]
struct StalledReservations {
    /// Eviction queues for single messages (index 0) and streams (index 1).
    queues: [BTreeMap<EvictionKey, (usize, CancellationToken)>; 2],
    count: u64,
}

/// Memory reserved for a single call. The memory is released when the reservation is dropped.
#[derive(Debug)]
pub struct Reservation {
    limit: Arc<MemoryLimit>,
    bytes: usize,
    is_stream: bool,
    /// Key in the eviction queue, set while the reservation is waiting on its peer.
    eviction_key: Option<EvictionKey>,
}

/// Error returned when a reservation does not fit within the memory limit. Contains the limit in bytes.
#[derive(Debug, Clone, Copy)]
pub struct MemoryLimitExceeded(usize);

impl From<MemoryLimitExceeded> for CallError {
    fn from(MemoryLimitExceeded(max): MemoryLimitExceeded) -> Self {
        Self::RequestBufferFull { max }
    }
}

impl MemoryLimit {
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, ..Self::default() })
    }

    /// Returns the total number of reserved bytes.
    #[inline]
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns `true` if more than an eighth of the limit is in use.
    pub fn is_busy(&self) -> bool {
        self.used() > self.max / 8
    }

    /// Creates an empty reservation.
    #[inline]
    pub fn reservation(self: &Arc<Self>, is_stream: bool) -> Reservation {
        Reservation { limit: Arc::clone(self), bytes: 0, is_stream, eviction_key: None }
    }

    /// Reserves `bytes` unconditionally, even if that exceeds the limit.
    ///
    /// [`MemoryLimit::reap`] later brings usage back under the limit.
    pub(crate) fn force_reserve(self: &Arc<Self>, bytes: usize) -> Reservation {
        if self.used.fetch_add(bytes, Ordering::Relaxed) + bytes > self.max {
            self.exceeded.notify_one();
        }
        Reservation { limit: Arc::clone(self), bytes, is_stream: false, eviction_key: None }
    }

    /// Evicts stalled reservations whenever usage exceeds the limit.
    ///
    /// The more the limit is exceeded, the sooner stalled reservations are evicted.
    pub async fn reap(&self) -> Infallible {
        loop {
            self.exceeded.notified().await;
            while self.used() > self.max {
                // Shorten the timeout in proportion to the overshoot. At twice the limit, for example, it is halved.
                let early = SLOW_CLIENT_TIMEOUT.mul_f64((1.0 - self.max as f64 / self.used() as f64).max(0.0));
                if !self.evict(false, Instant::now() + early) {
                    sleep(REAP_INTERVAL).await;
                }
            }
        }
    }

    /// Tries to keep `bytes` free by evicting single-message reservations up to `within` ahead of their eviction time.
    #[inline]
    pub fn evict_early(&self, bytes: usize, within: Duration) {
        while self.used() + bytes > self.max && self.evict(false, Instant::now() + within) {}
    }

    /// Evicts the most overdue reservation of the given kind. Returns `false` if none is evictable at `now`.
    #[cold]
    fn evict(&self, is_stream: bool, now: Instant) -> bool {
        let mut stalled = self.stalled.lock();
        let first = stalled.queues[usize::from(is_stream)].first_entry();
        let Some((bytes, evicted)) = first.filter(|it| it.key().0 <= now).map(|it| it.remove()) else { return false };
        self.release(bytes, is_stream);
        drop(stalled);
        evicted.cancel();
        true
    }

    #[inline]
    fn release(&self, bytes: usize, is_stream: bool) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        if is_stream {
            self.used_by_streams.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Evicts stalled reservations until at least `bytes` are free. Returns `false` if that is not possible.
    #[inline]
    fn keep_free(&self, bytes: usize) -> bool {
        while self.used() + bytes > self.max {
            // Streams can be idle for legitimate reasons, so they are evicted last.
            if !self.evict(false, Instant::now()) && !self.evict(true, Instant::now()) {
                return false;
            }
        }
        true
    }

    /// Like [`MemoryLimit::keep_free`], but for the half of the limit that is available to streams.
    fn keep_free_for_streams(&self, bytes: usize) -> bool {
        while self.used_by_streams.load(Ordering::Relaxed) + bytes.min(self.max / 16) > self.max / 2 {
            if !self.evict(true, Instant::now()) {
                return false;
            }
        }
        true
    }
}

impl Reservation {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn limit(&self) -> &MemoryLimit {
        &self.limit
    }

    /// Grows the reservation to at least `bytes`.
    ///
    /// This must not be called while the reservation is marked as stalled.
    ///
    /// # Errors
    ///
    /// Returns an error if there is not enough memory, in which case the entire reservation is released.
    #[inline]
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), MemoryLimitExceeded> {
        let Some(more @ 1..) = bytes.checked_sub(self.bytes) else { return Ok(()) };
        let limit = &self.limit;
        self.bytes = bytes;
        // Count the memory before checking the limit, so that concurrent reservations cannot both claim the same free
        // space.
        limit.used.fetch_add(more, Ordering::Relaxed);
        if self.is_stream {
            limit.used_by_streams.fetch_add(more, Ordering::Relaxed);
        }
        if (!self.is_stream || limit.keep_free_for_streams(bytes)) && limit.keep_free(bytes) {
            return Ok(());
        }
        limit.release(mem::take(&mut self.bytes), self.is_stream);
        Err(MemoryLimitExceeded(limit.max))
    }

    /// Marks the reservation as stalled, meaning that the call is waiting on its peer.
    ///
    /// After `due`, the reservation can be evicted to free memory for other calls, which cancels `evicted`.
    pub fn mark_stalled(&mut self, due: Instant, evicted: CancellationToken) {
        let mut stalled = self.limit.stalled.lock();
        stalled.count += 1;
        let eviction_key = (due, stalled.count);
        stalled.queues[usize::from(self.is_stream)].insert(eviction_key, (self.bytes, evicted));
        self.eviction_key = Some(eviction_key);
    }

    /// Marks the reservation as no longer stalled.
    ///
    /// # Errors
    ///
    /// Returns an error if the reservation has already been evicted, in which case it is now empty.
    pub fn clear_stalled(&mut self) -> Result<(), MemoryLimitExceeded> {
        let Some(eviction_key) = self.eviction_key.take() else { return Ok(()) };
        if self.limit.stalled.lock().queues[usize::from(self.is_stream)].remove(&eviction_key).is_some() {
            return Ok(());
        }
        // Eviction has already released the memory, so don't release it again on drop.
        self.bytes = 0;
        Err(MemoryLimitExceeded(self.limit.max))
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        if self.eviction_key.is_none() || self.clear_stalled().is_ok() {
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
    fn streams_are_limited_to_half_of_the_memory() {
        let limit = MemoryLimit::new(100);
        for _ in 0..2 {
            let streams: Vec<_> = std::iter::from_fn(|| reserve(&limit, 1, true)).collect();
            assert_eq!(streams.len(), 49);
            assert!(reserve(&limit, 25, false).is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_reservations_are_evicted_when_due_and_only_as_needed() {
        let limit = MemoryLimit::new(100);
        let mut stalled = [1, 2, 3].map(|seconds| {
            let evicted = CancellationToken::new();
            let mut reservation = reserve(&limit, 25, false).unwrap();
            reservation.mark_stalled(Instant::now() + Duration::from_secs(seconds), evicted.clone());
            (reservation, evicted)
        });
        assert!(reserve(&limit, 20, false).is_none());
        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(reserve(&limit, 20, false).is_some());
        assert_eq!(stalled.each_ref().map(|(_, evicted)| evicted.is_cancelled()), [true, false, false]);
        assert!(stalled[0].0.clear_stalled().is_err());
        assert!(stalled[1].0.clear_stalled().is_ok());
        assert_eq!(limit.used(), 50);
        drop(stalled);
        assert_eq!(limit.used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn eviction_timeout_shrinks_as_usage_exceeds_the_limit() {
        let limit = MemoryLimit::new(100);
        let started_at = Instant::now();
        let evicted = CancellationToken::new();
        let mut unread = limit.force_reserve(400);
        unread.mark_stalled(started_at + SLOW_CLIENT_TIMEOUT, evicted.clone());
        evicted.run_until_cancelled(limit.reap()).await;
        assert_eq!((started_at.elapsed(), limit.used()), (SLOW_CLIENT_TIMEOUT / 4, 0));
    }
}
