//! Per-thread counters for the in-flight calls of a gate, summed up by the thread that closes the gate.
//!
//! A call increments its counter before checking whether the gate is open, and the closing thread marks the gate as
//! closed before reading the counters. As in Dekker's algorithm, both sides need a memory barrier between their two
//! steps to guarantee that at least one of them observes the other.
//!
//! Since calls are frequent and closing is rare, the barrier is asymmetric: the closing thread forces a barrier on all
//! threads with `membarrier(2)`, and calls only need a compiler fence. Each thread updates its own cache line with a
//! plain load and store, because an atomic read-modify-write would cost more than everything else a local call does at
//! the gate.
//!
//! The technique is described in D. Dice, H. Huang and M. Yang, "Asymmetric Dekker Synchronization" (2001), and is
//! implemented in folly as `AsymmetricThreadFence`.

use std::sync::atomic::{AtomicU64, Ordering};

use outpost_core::machine::thread_slot::{THREADS, slot};

use crate::context::origin::CallOrigin;

/// One thread's counters, aligned to a cache line to avoid false sharing.
///
/// The counters are monotonic. This allows a call to enter on one thread and leave on another, and provides the number
/// of completed calls for free.
#[derive(Debug, Default)]
#[repr(align(64))]
struct ThreadCounters {
    entered: AtomicU64,
    /// Number of completed calls, indexed by [`CallOrigin`].
    left: [AtomicU64; 4],
    /// Number of rejected calls.
    rejected: AtomicU64,
}

impl ThreadCounters {
    fn exited(&self) -> u64 {
        let left = self.left.iter().map(|left| left.load(Ordering::Acquire));
        left.sum::<u64>() + self.rejected.load(Ordering::Acquire)
    }
}

/// The in-flight call counters for one gate.
///
/// **Invariant:** after calling [`fence`], a thread observes every call that entered before the fence. A call that
/// enters after the fence observes everything that the thread wrote before it.
#[derive(Debug, Default)]
pub(crate) struct InFlightCounters {
    lines: [ThreadCounters; THREADS],
    /// Fallback counters, shared by all threads that do not have a dedicated cache line.
    shared: ThreadCounters,
}

impl InFlightCounters {
    /// Records that a call has entered. Subsequent reads are not reordered before this operation.
    #[inline]
    pub(crate) fn enter(&self) {
        self.add(|slot| &slot.entered);
    }

    /// Records that a call has left. This may be called from any thread.
    ///
    /// A thread that observes the update also observes the call's earlier writes. Subsequent reads are not reordered
    /// before this operation.
    #[inline]
    pub(crate) fn leave(&self, origin: CallOrigin) {
        self.add(|slot| &slot.left[origin as usize]);
    }

    /// Like [`InFlightCounters::leave`], but for a call that was rejected.
    pub(crate) fn reject(&self) {
        self.add(|slot| &slot.rejected);
    }

    #[inline]
    fn add(&self, which: impl Fn(&ThreadCounters) -> &AtomicU64) {
        match self.lines.get(slot()) {
            Some(slot) => {
                let count = which(slot);
                // Only this thread writes to these counters, so the increment does not need to be atomic.
                count.store(count.load(Ordering::Relaxed) + 1, Ordering::Release);
            }
            None => drop(which(&self.shared).fetch_add(1, Ordering::Release)),
        }
        membarrier2::light();
    }

    /// Returns an upper bound on the number of in-flight calls. The result is exact once no new calls are entering.
    pub(crate) fn inside(&self) -> usize {
        // Read exits before entries, so that every exit we observe has a matching entry and the subtraction cannot
        // underflow.
        let exited: u64 = self.lines().map(ThreadCounters::exited).sum();
        let entered: u64 = self.lines().map(|slot| slot.entered.load(Ordering::Acquire)).sum();
        usize::try_from(entered - exited).unwrap_or(usize::MAX)
    }

    /// Returns the number of completed calls for each origin, as `[local, client, remote node]`.
    pub(crate) fn ended(&self) -> [u64; 3] {
        std::array::from_fn(|origin| self.lines().map(|slot| slot.left[origin].load(Ordering::Relaxed)).sum())
    }

    fn lines(&self) -> impl Iterator<Item = &ThreadCounters> {
        self.lines.iter().chain([&self.shared])
    }
}

/// Issues a memory barrier on all threads. This must be called between closing a gate and reading its counters.
pub(crate) fn fence() {
    membarrier2::heavy();
}

#[cfg(test)]
mod tests {
    use std::{sync::Barrier, thread};

    use super::*;

    #[test]
    fn call_can_leave_on_another_thread() {
        let count = InFlightCounters::default();
        count.enter();
        count.enter();
        thread::scope(|threads| drop(threads.spawn(|| count.leave(CallOrigin::Here)).join()));
        count.reject();
        assert_eq!(count.inside(), 0);
        assert_eq!(count.ended(), [1, 0, 0], "rejected calls should not count as completed");
    }

    #[test]
    fn counter_lines_are_shared_and_reused_by_threads() {
        let count = InFlightCounters::default();
        for _round in 0..3 {
            let all = Barrier::new(2 * THREADS);
            thread::scope(|threads| {
                for _thread in 0..2 * THREADS {
                    threads.spawn(|| {
                        count.enter();
                        all.wait();
                        assert!(slot() <= THREADS);
                        count.enter();
                        count.leave(CallOrigin::Here);
                    });
                }
            });
        }
        assert_eq!(count.inside(), 6 * THREADS);
    }
}
