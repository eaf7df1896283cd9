//! Keeps a save that may still reach the database from overwriting a later one.
//!
//! ```text
//! a save has no sure end ─▶ its key is in doubt ─▶ the store answers again ─▶ the shard restarts, and raises its fence
//! ```
//!
//! **Invariant:** a key in doubt is neither loaded nor saved before the next epoch. All other keys go on meanwhile.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use outpost_proto::{id::ModuleName, shard::Key};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until},
};

use super::{Entities, EntityState, store_health::PROBE_PAUSE};

/// The least time between two restarts of a shard for keys in doubt. It doubles with each restart in a row.
const FIRST_GAP: Duration = Duration::from_millis(250);
/// The most time between two such restarts. A doubt that comes later than this after a restart begins a new row.
const MAX_GAP: Duration = Duration::from_secs(30);

/// The keys of one shard whose last save may still reach the database.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    keys: Mutex<BTreeSet<Key>>,
    added: Notify,
}

impl Doubts {
    pub(super) fn has(&self, key: &Key) -> bool {
        self.keys.lock().contains(key)
    }

    /// Notes that the fence is raised, so that no earlier save can reach the database.
    pub(super) fn end(&self) {
        self.keys.lock().clear();
    }

    pub(super) fn save_begins<'a>(&'a self, key: &'a Key) -> PendingSave<'a> {
        PendingSave { doubts: self, key: Some(key) }
    }
}

/// A save that may still reach the database. Dropping it before its end puts its key in doubt.
pub(super) struct PendingSave<'a> {
    doubts: &'a Doubts,
    key: Option<&'a Key>,
}

impl PendingSave<'_> {
    pub(super) fn end(mut self) {
        self.key = None;
    }
}

impl Drop for PendingSave<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.doubts.keys.lock().insert(key.clone());
            self.doubts.added.notify_one();
        }
    }
}

/// The last restart of each shard for keys in doubt, and the gap after it. So one bad key restarts its shard seldom.
#[derive(Debug, Default)]
pub(super) struct Gaps(Mutex<BTreeMap<ModuleName, (Instant, Duration)>>);

impl Gaps {
    /// Returns the time of a shard's next restart.
    fn book(&self, shard: &ModuleName, now: Instant) -> Instant {
        let mut gaps = self.0.lock();
        let next = match gaps.get(shard) {
            Some(&(last, gap)) if now < last + MAX_GAP => (now.max(last + gap), MAX_GAP.min(gap * 2)),
            _ => (now, FIRST_GAP),
        };
        gaps.insert(shard.clone(), next);
        next.0
    }
}

impl<T: EntityState> Entities<T> {
    /// Asks for a new epoch whenever a key is in doubt. Never returns.
    pub(super) async fn end_doubts(&self) {
        loop {
            self.until_store_answers_for_a_doubt().await;
            sleep_until(self.throttles().gaps.book(self.context.module(), Instant::now())).await;
            if !self.doubts.keys.lock().is_empty() {
                self.context.tasks.renew("a new epoch must fence off a save that may still reach the store");
                // The restart ends this task.
                std::future::pending::<()>().await;
            }
        }
    }

    /// A shard can't restart without its store. Until that is back, the entities in memory still answer reads.
    async fn until_store_answers_for_a_doubt(&self) {
        loop {
            let keys = self.doubts.keys.lock().clone();
            for key in &keys {
                if self.is_loadable(key).await {
                    return;
                }
                sleep(PROBE_PAUSE).await;
            }
            if keys.is_empty() {
                self.doubts.added.notified().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_in_a_row_become_rare() {
        let gaps = Gaps::default();
        let shard = ModuleName::parse("cart").unwrap();
        let start = Instant::now();
        let mut times = vec![gaps.book(&shard, start)];
        for _ in 0..9 {
            times.push(gaps.book(&shard, times[times.len() - 1]));
        }
        assert_eq!(times[..2], [start, start + FIRST_GAP]);
        assert_eq!(times[9] - times[8], MAX_GAP);
        let later = times[9] + MAX_GAP;
        assert_eq!([gaps.book(&shard, later), gaps.book(&shard, later)], [later, later + FIRST_GAP]);
    }
}
