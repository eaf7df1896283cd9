//! Gives each thread a small number, so that it can count on a cache line of its own.

use std::cell::Cell;

use parking_lot::Mutex;

/// The number of threads with a line of their own. All others share one, and count with atomic additions.
pub(crate) const THREADS: usize = 32;

thread_local! {
    static LINE: Cell<usize> = const { Cell::new(usize::MAX) };
    /// Gives the thread's line back when the thread ends.
    static LENT: LineLoan = LineLoan::take();
}

/// Returns the line of this thread; [`THREADS`] if it has none.
#[inline]
pub(crate) fn line() -> usize {
    match LINE.get() {
        usize::MAX => first(),
        line => line,
    }
}

/// Takes a line for this thread, when it first needs one.
#[cold]
fn first() -> usize {
    // A thread that is ending has given its line back.
    let line = LENT.try_with(|lent| lent.0).unwrap_or(THREADS);
    LINE.set(line);
    line
}

/// The lines that no thread has.
static FREE: Mutex<FreeLines> = Mutex::new(FreeLines { back: Vec::new(), next: 0 });

struct FreeLines {
    back: Vec<usize>,
    next: usize,
}

/// A line that one thread has. The lock makes the counts of its last owner visible to the next one.
struct LineLoan(usize);

impl LineLoan {
    fn take() -> Self {
        let mut free = FREE.lock();
        let new = free.next;
        Self(free.back.pop().unwrap_or_else(|| {
            free.next = (new + 1).min(THREADS);
            new
        }))
    }
}

impl Drop for LineLoan {
    fn drop(&mut self) {
        // From now on the thread counts on the shared line.
        LINE.set(THREADS);
        if self.0 < THREADS {
            FREE.lock().back.push(self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_beyond_the_lines_share_one() {
        let loans: Vec<LineLoan> = (0..2 * THREADS).map(|_| LineLoan::take()).collect();
        assert!(loans.iter().all(|loan| loan.0 <= THREADS));
        assert!(FREE.lock().next <= THREADS);
    }
}
