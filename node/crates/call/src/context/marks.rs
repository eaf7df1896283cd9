//! Detects which module is blocking a thread, without reading the clock on the hot path.
//!
//! Each thread has a *mark*, an atomic word that identifies the code it is currently polling. A sampler on another
//! thread periodically writes a stamp into every unstamped mark. Since each poll overwrites the mark, a mark that still
//! has an old stamp belongs to a poll that has not returned since that sample.
//!
//! ```text
//! │ module: 16 bits │ fingerprint of the method or task: 24 bits │ stamp: 24 bits │
//! ```

use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

const STAMP_BITS: u32 = 24;
const STAMP: u64 = (1 << STAMP_BITS) - 1;
const MODULE_SHIFT: u32 = 48;

/// Compact identifier for a module in this process, or for one of its methods or tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PollSite(u64);

impl PollSite {
    /// Allocates an identifier for a new module.
    pub fn new() -> Self {
        static MODULES: AtomicU64 = AtomicU64::new(0);
        Self((MODULES.fetch_add(1, Ordering::Relaxed) % u64::from(u16::MAX) + 1) << MODULE_SHIFT)
    }

    /// Returns the identifier for one of this module's methods or tasks.
    ///
    /// Only the length and the last 16 bytes of `name` are hashed.
    #[inline]
    pub fn at(self, name: &str) -> Self {
        let tail = name.as_bytes().last_chunk().map_or_else(|| short(name), |tail| u128::from_le_bytes(*tail));
        let folded = (tail as u64).rotate_left(29).wrapping_add((tail >> 64) as u64).wrapping_add(name.len() as u64);
        // Fibonacci hashing (Knuth, TAOCP 6.4). We keep the high bits because they depend on every input bit.
        Self(self.0 | (folded.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) << STAMP_BITS)
    }

    /// Returns the identifier of the module, without the method or task.
    pub fn module(self) -> Self {
        Self(self.0 >> MODULE_SHIFT << MODULE_SHIFT)
    }

    /// Sets the current thread's mark to this site while running `body`, then restores the previous mark.
    #[inline]
    pub fn enter<T>(self, body: impl FnOnce() -> T) -> T {
        struct Restore(u64);
        impl Drop for Restore {
            #[inline]
            fn drop(&mut self) {
                replace(self.0);
            }
        }
        let _restore = Restore(replace(self.0));
        if HAS_IDLE_SAMPLERS.load(Ordering::Relaxed) {
            wake_samplers();
        }
        body()
    }
}

static HAS_IDLE_SAMPLERS: AtomicBool = AtomicBool::new(false);
static POLL_STARTED: Notify = Notify::const_new();

/// Returns a future that completes when any thread enters a [`PollSite`] after this call.
///
/// A poll that starts at the same moment can be missed, so the caller must also use a timeout.
pub fn next_poll() -> impl Future<Output = ()> {
    let started = POLL_STARTED.notified();
    HAS_IDLE_SAMPLERS.store(true, Ordering::SeqCst);
    started
}

#[cold]
fn wake_samplers() {
    HAS_IDLE_SAMPLERS.store(false, Ordering::SeqCst);
    POLL_STARTED.notify_waiters();
}

#[cold]
fn short(name: &str) -> u128 {
    name.bytes().fold(0, |tail, byte| tail << 8 | u128::from(byte))
}

#[derive(Debug, Default)]
#[repr(align(64))]
struct ThreadMark(AtomicU64);

static MARKS: Mutex<Vec<Weak<ThreadMark>>> = Mutex::new(Vec::new());

thread_local! {
    static MARK: Arc<ThreadMark> = {
        let mark = Arc::default();
        let mut marks = MARKS.lock();
        // Prune the marks of threads that have exited, so that the list does not grow without bound.
        marks.retain(|mark| mark.strong_count() > 0);
        marks.push(Arc::downgrade(&mark));
        mark
    };
}

/// Replaces the current thread's mark and returns the previous value.
///
/// A stamp written between the load and the store is lost. This is harmless, because the next sample writes a new one.
#[inline]
fn replace(mark: u64) -> u64 {
    let outer = MARK.try_with(|own| {
        let outer = own.0.load(Ordering::Relaxed);
        own.0.store(mark, Ordering::Relaxed);
        outer
    });
    // The thread-local is unavailable while the thread is exiting.
    outer.unwrap_or_default()
}

/// A poll that has been running since an earlier sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LongPoll {
    pub site: PollSite,
    /// Identifier that is unique among running threads.
    pub thread: usize,
    /// Sequence number of the first sample that observed the poll.
    pub since: u64,
}

/// Samples all threads and returns the polls that have been running for a long time, considering only the modules
/// selected by `ours`.
///
/// `number` is the sequence number of the sample. Each module must be observed by at most one sampler.
pub fn sample(number: u64, ours: impl Fn(PollSite) -> bool) -> Vec<LongPoll> {
    // Stamps start at 1 because 0 means that the mark is unstamped.
    let now = number % STAMP + 1;
    let mut long_polls = Vec::new();
    for mark in MARKS.lock().iter().filter_map(Weak::upgrade) {
        let seen = mark.0.load(Ordering::Relaxed);
        let site = PollSite(seen & !STAMP);
        let stamp = seen & STAMP;
        if !ours(site.module()) {
            continue;
        }
        if stamp == 0 {
            // The exchange fails if the poll has returned in the meantime, in which case there is nothing to stamp.
            let _ = mark.0.compare_exchange(seen, seen | now, Ordering::Relaxed, Ordering::Relaxed);
            continue;
        }
        // Stamps wrap around, so the age of the poll is computed modulo the stamp range.
        let since = number.saturating_sub((now + STAMP - stamp) % STAMP);
        long_polls.push(LongPoll { site, thread: Arc::as_ptr(&mark).addr(), since });
    }
    long_polls
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(module: PollSite, number: u64) -> Vec<(PollSite, u64)> {
        sample(number, |site| site == module).into_iter().map(|hold| (hold.site, hold.since)).collect()
    }

    #[test]
    fn short_polls_are_not_reported() {
        let module = PollSite::new();
        for number in 0..5 {
            assert_eq!(module.at("/shop.v1.Cart/Add").enter(|| held(module, number)), []);
        }
    }

    #[test]
    fn long_poll_is_reported_across_nested_calls_and_stamp_wraparound() {
        let module = PollSite::new();
        let site = module.at("/shop.v1.Cart/Add");
        site.enter(|| {
            assert_eq!(held(module, STAMP - 2), []);
            assert_eq!(PollSite::new().enter(|| held(module, STAMP - 1)), []);
            assert_eq!(held(module, STAMP + 3), [(site, STAMP - 2)]);
        });
        assert_eq!(held(module, STAMP + 4), []);
    }

    #[test]
    fn poll_wakes_every_idle_sampler() {
        let samplers = [next_poll(), next_poll()];
        PollSite::new().enter(|| {});
        assert_eq!(samplers.map(futures_util::FutureExt::now_or_never), [Some(()), Some(())]);
    }

    #[test]
    fn similar_names_have_different_sites() {
        let module = PollSite::new();
        let names = ["/shop.v1.Catalog/GetProduct", "/shop.v1.Catalog/SetProduct", "/a.B/C", "/a.B/D", "expire"];
        let sites = std::collections::BTreeSet::from(names.map(|name| module.at(name)));
        assert_eq!(sites.len(), names.len());
        assert!(sites.iter().all(|site| site.module() == module));
    }
}
