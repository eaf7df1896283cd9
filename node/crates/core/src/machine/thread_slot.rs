//! Assigns each thread a small index, so that sharded counters can give every thread its own cache line.

use std::cell::Cell;

use parking_lot::Mutex;

/// Number of threads that get a dedicated slot. Any further threads share one slot and must update it atomically.
pub const THREADS: usize = 32;

thread_local! {
    static SLOT: Cell<usize> = const { Cell::new(usize::MAX) };
    /// Releases the thread's slot when the thread exits.
    static SLOT_GUARD: SlotGuard = SlotGuard::take();
}

/// Returns the current thread's slot, or [`THREADS`] if it uses the shared slot.
#[inline]
pub fn slot() -> usize {
    match SLOT.get() {
        usize::MAX => first(),
        slot => slot,
    }
}

/// Allocates a slot for the current thread on first use.
#[cold]
fn first() -> usize {
    // If the thread is exiting, its slot has already been released, so fall back to the shared one.
    let slot = SLOT_GUARD.try_with(|guard| guard.0).unwrap_or(THREADS);
    SLOT.set(slot);
    slot
}

/// Slots that are not assigned to any thread.
static FREE: Mutex<FreeSlots> = Mutex::new(FreeSlots { released: Vec::new(), next: 0 });

struct FreeSlots {
    released: Vec<usize>,
    next: usize,
}

/// Guard that releases a thread's slot when dropped.
///
/// Acquiring and releasing both lock `FREE`, which makes the previous owner's writes visible to the next owner.
struct SlotGuard(usize);

impl SlotGuard {
    fn take() -> Self {
        let mut free = FREE.lock();
        let new = free.next;
        Self(free.released.pop().unwrap_or_else(|| {
            free.next = (new + 1).min(THREADS);
            new
        }))
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        // Other thread-local destructors may still update counters, so switch to the shared slot first.
        SLOT.set(THREADS);
        if self.0 < THREADS {
            FREE.lock().released.push(self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_threads_share_one_slot() {
        let guards: Vec<SlotGuard> = (0..2 * THREADS).map(|_| SlotGuard::take()).collect();
        assert!(guards.iter().all(|guard| guard.0 <= THREADS));
        assert!(FREE.lock().next <= THREADS);
    }
}
