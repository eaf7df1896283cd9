//! Counts the calls inside a gate. Each thread counts for itself, and the thread that closes the gate adds up.
//!
//! A call is counted in before it reads whether the gate is open. The closing thread marks the gate as closed before it
//! reads the counts. For one of them to see the other, both need a barrier between the two steps (Dekker's algorithm).
//! Calls enter all the time, and a gate hardly ever closes. So the closing thread makes all threads pass a barrier
//! (`membarrier(2)`), and calls only keep the compiler from changing the order. Each thread counts on a cache line of
//! its own, with a load and a store: an atomic addition would cost more than all else that a call of a local module
//! does at the gate.
//!
//! The idea is from D. Dice, H. Huang, M. Yang: Asymmetric Dekker Synchronization (2001); folly has it as
//! `AsymmetricThreadFence`.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::{
    context::origin::Origin,
    machine::thread_line::{THREADS, line},
};

/// The counts of one thread, on a cache line of its own. Counts only grow. So a thread can count out a call that
/// another thread has counted in, and the number of past calls costs nothing extra.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Line {
    entered: AtomicU64,
    /// Calls that were inside and have left, by [`Origin`].
    left: [AtomicU64; 4],
    /// Calls that were refused.
    refused: AtomicU64,
}

impl Line {
    fn gone(&self) -> u64 {
        let left = self.left.iter().map(|left| left.load(Ordering::Acquire));
        left.sum::<u64>() + self.refused.load(Ordering::Acquire)
    }
}

/// The counters of one gate.
///
/// **Invariant:** a thread that has called [`fence`] sees every call that was counted in before. A call that is counted
/// in later sees everything that the thread wrote before [`fence`].
#[derive(Debug, Default)]
pub(crate) struct InFlightCounters {
    lines: [Line; THREADS],
    /// The line of all threads that have none of their own.
    shared: Line,
}

impl InFlightCounters {
    /// Counts a call in. Reads that follow are not moved before this.
    #[inline]
    pub(crate) fn enter(&self) {
        self.add(|line| &line.entered);
    }

    /// Counts a call out, on any thread. The thread that adds up sees what the call did before. Reads that follow are
    /// not moved before this.
    #[inline]
    pub(crate) fn leave(&self, origin: Origin) {
        self.add(|line| &line.left[origin as usize]);
    }

    /// Counts out a call that was refused. Otherwise like [`InFlightCounters::leave`].
    pub(crate) fn refuse(&self) {
        self.add(|line| &line.refused);
    }

    #[inline]
    fn add(&self, which: impl Fn(&Line) -> &AtomicU64) {
        match self.lines.get(line()) {
            Some(line) => {
                let count = which(line);
                count.store(count.load(Ordering::Relaxed) + 1, Ordering::Release);
            }
            None => drop(which(&self.shared).fetch_add(1, Ordering::Release)),
        }
        membarrier2::light();
    }

    /// Returns how many calls are inside: never too few, and exact once no call enters any more.
    pub(crate) fn inside(&self) -> usize {
        // Exits are read before entries. So each call that is seen to have left is also seen to have entered.
        let gone: u64 = self.lines().map(Line::gone).sum();
        let entered: u64 = self.lines().map(|line| line.entered.load(Ordering::Acquire)).sum();
        usize::try_from(entered - gone).unwrap_or(usize::MAX)
    }

    /// Returns how many calls were inside and have left, by origin: here, a client, another node.
    pub(crate) fn ended(&self) -> [u64; 3] {
        std::array::from_fn(|origin| self.lines().map(|line| line.left[origin].load(Ordering::Relaxed)).sum())
    }

    fn lines(&self) -> impl Iterator<Item = &Line> {
        self.lines.iter().chain([&self.shared])
    }
}

/// Makes all threads pass a barrier. Belongs between closing a gate and reading its counts.
pub(crate) fn fence() {
    membarrier2::heavy();
}

#[cfg(test)]
mod tests {
    use std::{sync::Barrier, thread};

    use super::*;

    #[test]
    fn call_ending_on_another_thread_is_counted_out() {
        let count = InFlightCounters::default();
        count.enter();
        count.enter();
        thread::scope(|threads| drop(threads.spawn(|| count.leave(Origin::Here)).join()));
        count.refuse();
        assert_eq!(count.inside(), 0);
        assert_eq!(count.ended(), [1, 0, 0], "who was turned away was not inside");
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
                        assert!(line() <= THREADS);
                        count.enter();
                        count.leave(Origin::Here);
                    });
                }
            });
        }
        assert_eq!(count.inside(), 6 * THREADS);
    }
}
