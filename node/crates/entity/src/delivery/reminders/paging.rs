//! Prefetches the reminders of unloaded entities from the store shortly before they are due.
//!
//! ```text
//! due times ──────────┬───────────────┬──────────────────────────▶
//!   in the schedule   cursor          a minute from now      only in the store
//! ```
//!
//! **Invariant:** when an entity is evicted, its reminders are only removed from the schedule if they are due after the
//! latest time that has been queried so far. This guarantees that a later page will find them.
//!
//! Each query also looks further ahead, so a shard without upcoming reminders rarely has to ask again.

use std::time::Duration;

use outpost_proto::id::Timestamp;
use outpost_store::{
    scans::{DueCursor, DueEntity},
    shard_store::ShardStore,
};
use prost::Message as _;
use tokio::time::{sleep, timeout};

use super::{Reminders, reminder::SavedReminders};

/// How far in advance to prefetch reminders. The shard queries the store half a window before the next one is due.
const PREFETCH_WINDOW: Duration = Duration::from_secs(60);
/// How far past the prefetch window a query looks for the next reminder.
const LOOKAHEAD: Duration = Duration::from_secs(3600);
/// Maximum number of entities per page.
///
/// The next page is read when half a page remains, so at most one and a half pages of overdue reminders are held in
/// memory.
const PAGE_SIZE: usize = 64;
/// Delay before retrying a failed query, or checking again whether the schedule has room for a page.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Reminders {
    /// Continuously loads upcoming reminders from the store into the schedule. Never returns.
    pub(super) async fn read_pages(&self, rows: &ShardStore) {
        let schedule = &self.schedule;
        let context = &self.engine.context;
        let module = context.module().module();
        let mut cursor = DueCursor::start();
        loop {
            let until = context.clock.until_trusted().await.saturating_add(PREFETCH_WINDOW);
            // This must happen before the query, or an entity evicted in the meantime could drop reminders that the
            // query misses.
            schedule.set_queried_until(until);
            let horizon = until.saturating_add(LOOKAHEAD);
            let page = rows.node.due(module, context.range(), &cursor, horizon, PAGE_SIZE).await;
            // No need to report the error, since the node's health probe already reports store failures.
            let Ok(page) = page else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            let (page, later) = page.split_at(page.partition_point(|entity| entity.due <= until));
            for entity in page {
                self.schedule_unloaded(entity);
            }
            if let Some(last) = page.get(PAGE_SIZE - 1) {
                // The page was full, so there may be more. Let the schedule drain before reading on.
                cursor = DueCursor::after_entity(last);
                while schedule.has_waiting(PAGE_SIZE / 2, last.due) {
                    let _ = timeout(RETRY_DELAY, schedule.taken.notified()).await;
                }
            } else {
                cursor = DueCursor::after_time(until);
                schedule.set_next_stored(later.first().map_or(horizon, |entity| entity.due));
                self.wait_for_next_window().await;
            }
        }
    }

    /// Waits until the earliest reminder that is only in the store has to be prefetched.
    async fn wait_for_next_window(&self) {
        loop {
            let next = self.schedule.next_stored().unwrap_or(Timestamp::MIN);
            tokio::select! {
                () = self.engine.context.clock.reaches(next.saturating_sub(PREFETCH_WINDOW / 2)) => return,
                () = self.schedule.deferred.notified() => {}
            }
        }
    }

    fn schedule_unloaded(&self, DueEntity { key, reminders, .. }: &DueEntity) {
        match SavedReminders::decode(&**reminders) {
            // Skip keys that are already scheduled, since the page may be older than the schedule.
            Ok(list) if !self.schedule.has_key(key) => self.schedule.add(key, &list.reminders),
            Ok(_) => {}
            Err(error) => self.owner.report_corruption(key, &error),
        }
    }
}
