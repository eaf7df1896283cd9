//! Prefetches the reminders of unloaded entities from the store shortly before they are due.
//!
//! ```text
//! due times ──────────┬───────────────┬──────────────────────────▶
//!   in the schedule   cursor          a minute from now      only in the store
//! ```
//!
//! **Invariant:** when an entity is evicted, its reminders are only removed from the schedule if they are due after the
//! latest time that has been queried so far. This guarantees that a later page will find them.

use std::time::Duration;

use outpost_store::{
    scans::{DueCursor, DueEntity},
    shard_store::ShardStore,
};
use prost::Message as _;
use tokio::time::{sleep, timeout};

use super::{Reminders, reminder::SavedReminders};

/// How far in advance to prefetch reminders. The next query is issued when half of this window remains.
const PREFETCH_WINDOW: Duration = Duration::from_secs(60);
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
            let page = rows.node.database.due(module, context.range(), &cursor, until, PAGE_SIZE).await;
            // No need to report the error, since the node's health probe already reports store failures.
            let Ok(page) = page else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            for entity in &page {
                self.schedule_unloaded(entity);
            }
            if let Some(last) = page.get(PAGE_SIZE - 1) {
                // The page was full, so there may be more. Let the schedule drain before reading on.
                cursor = DueCursor::after_entity(last);
                while schedule.has_waiting(PAGE_SIZE / 2, last.due) {
                    let _ = timeout(RETRY_DELAY, schedule.taken.notified()).await;
                }
            } else {
                // We have caught up, so wait until the next window is needed.
                cursor = DueCursor::after_time(until);
                schedule.set_paged_until(until);
                context.clock.reaches(until.saturating_sub(PREFETCH_WINDOW / 2)).await;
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
