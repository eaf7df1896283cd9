//! Tells which module holds a thread, without a look at the clock.
//!
//! Each thread has a mark: one word that names the code which the thread polls. A sampler on another thread writes a
//! stamp into each mark that has none. The next poll overwrites the mark. So a mark with an old stamp belongs to a poll
//! that has not returned since.
//!
//! ```text
//! │ module: 16 bits │ fingerprint of the method or task: 24 bits │ stamp: 24 bits │
//! ```

use std::sync::{
    Arc, Weak,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;

const STAMP_BITS: u32 = 24;
const STAMP: u64 = (1 << STAMP_BITS) - 1;
const MODULE_SHIFT: u32 = 48;

/// A module of a node of this process, or one of its methods or tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Site(u64);

impl Site {
    /// Returns the site of a new module.
    pub(crate) fn new() -> Self {
        static MODULES: AtomicU64 = AtomicU64::new(0);
        Self((MODULES.fetch_add(1, Ordering::Relaxed) % u64::from(u16::MAX) + 1) << MODULE_SHIFT)
    }

    /// Returns the site of a method or a task of this module. Only the length and the last 16 bytes of the name count.
    #[inline]
    pub(crate) fn at(self, name: &str) -> Self {
        let tail = name.as_bytes().last_chunk().map_or_else(|| short(name), |tail| u128::from_le_bytes(*tail));
        let folded = (tail as u64).rotate_left(29).wrapping_add((tail >> 64) as u64).wrapping_add(name.len() as u64);
        // Fibonacci hashing (Knuth, TAOCP 6.4): the upper bits depend on all others.
        Self(self.0 | (folded.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) << STAMP_BITS)
    }

    /// Returns the site of the module alone.
    pub(crate) fn module(self) -> Self {
        Self(self.0 >> MODULE_SHIFT << MODULE_SHIFT)
    }

    /// Runs `body` with this site in the thread's mark, and restores the outer mark afterwards.
    #[inline]
    pub(crate) fn enter<T>(self, body: impl FnOnce() -> T) -> T {
        struct Restore(u64);
        impl Drop for Restore {
            #[inline]
            fn drop(&mut self) {
                replace(self.0);
            }
        }
        let _restore = Restore(replace(self.0));
        body()
    }
}

#[cold]
fn short(name: &str) -> u128 {
    name.bytes().fold(0, |tail, byte| tail << 8 | u128::from(byte))
}

#[derive(Debug, Default)]
#[repr(align(64))]
struct Mark(AtomicU64);

static MARKS: Mutex<Vec<Weak<Mark>>> = Mutex::new(Vec::new());

thread_local! {
    static MARK: Arc<Mark> = {
        let mark = Arc::default();
        let mut marks = MARKS.lock();
        marks.retain(|mark| mark.strong_count() > 0);
        marks.push(Arc::downgrade(&mark));
        mark
    };
}

/// Replaces this thread's mark. A stamp between the load and the store is lost, and the next sample writes another.
#[inline]
fn replace(mark: u64) -> u64 {
    let outer = MARK.try_with(|own| {
        let outer = own.0.load(Ordering::Relaxed);
        own.0.store(mark, Ordering::Relaxed);
        outer
    });
    // A thread that is ending has no mark.
    outer.unwrap_or_default()
}

/// A poll that has held its thread since an earlier sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Hold {
    pub(crate) site: Site,
    /// A number that no other running thread has.
    pub(crate) thread: usize,
    /// The number of the sample that first saw the poll.
    pub(crate) since: u64,
}

/// Takes the sample with this number, of the modules for which `ours` holds. Only one sampler may look at a module.
pub(crate) fn sample(number: u64, ours: impl Fn(Site) -> bool) -> Vec<Hold> {
    let now = number % STAMP + 1;
    let mut holds = Vec::new();
    for mark in MARKS.lock().iter().filter_map(Weak::upgrade) {
        let seen = mark.0.load(Ordering::Relaxed);
        let site = Site(seen & !STAMP);
        let stamp = seen & STAMP;
        if !ours(site.module()) {
            continue;
        }
        if stamp == 0 {
            // This fails if the poll has returned meanwhile.
            let _ = mark.0.compare_exchange(seen, seen | now, Ordering::Relaxed, Ordering::Relaxed);
            continue;
        }
        let since = number.saturating_sub((now + STAMP - stamp) % STAMP);
        holds.push(Hold { site, thread: Arc::as_ptr(&mark).addr(), since });
    }
    holds
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(module: Site, number: u64) -> Vec<(Site, u64)> {
        sample(number, |site| site == module).into_iter().map(|hold| (hold.site, hold.since)).collect()
    }

    #[test]
    fn many_short_polls_are_no_hold() {
        let module = Site::new();
        for number in 0..5 {
            assert_eq!(module.at("/shop.v1.Cart/Add").enter(|| held(module, number)), []);
        }
    }

    #[test]
    fn long_poll_is_a_hold_through_nested_calls_and_a_wrapping_stamp() {
        let module = Site::new();
        let site = module.at("/shop.v1.Cart/Add");
        site.enter(|| {
            assert_eq!(held(module, STAMP - 2), []);
            assert_eq!(Site::new().enter(|| held(module, STAMP - 1)), []);
            assert_eq!(held(module, STAMP + 3), [(site, STAMP - 2)]);
        });
        assert_eq!(held(module, STAMP + 4), []);
    }

    #[test]
    fn similar_names_have_different_sites() {
        let module = Site::new();
        let names = ["/shop.v1.Catalog/GetProduct", "/shop.v1.Catalog/SetProduct", "/a.B/C", "/a.B/D", "expire"];
        let sites = std::collections::BTreeSet::from(names.map(|name| module.at(name)));
        assert_eq!(sites.len(), names.len());
        assert!(sites.iter().all(|site| site.module() == module));
    }
}
