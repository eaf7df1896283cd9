//! Reads the reminders of sleeping entities from the node's store, shortly before they are due.
//!
//! ```text
//! due times ──────────┬───────────────┬──────────────────────────▶
//!   in the schedule   cursor          a minute from now      only in the store
//! ```
//!
//! **Invariant:** an entity takes its reminders out of the schedule only if they are due after each time that a page has asked
//! for. So a later page finds them.

use std::time::Duration;

use prost::Message as _;
use tokio::time::{sleep, timeout};

use super::{MAX_SLEEP, Reminders, reminder::SavedReminders};
use crate::store::{
    scans::{DueCursor, DueEntity},
    shard_store::ShardStore,
};

/// How long before its time a reminder may be read. It is read at least half as long before.
const AHEAD: Duration = Duration::from_secs(60);
/// The most entities of a page. A shard has one and a half pages of overdue reminders in memory, however many there are.
const PAGE: usize = 64;

impl Reminders {
    /// Keeps the reminders that are nearly due in the schedule. Never returns.
    pub(super) async fn read_pages(&self, rows: &ShardStore) {
        let schedule = &self.schedule;
        let context = &self.engine.context;
        let module = context.module().module();
        let mut cursor = DueCursor::start();
        loop {
            let until = context.clock.until_trusted().await.saturating_add(AHEAD);
            schedule.keep_until(until);
            let page = rows.node.database.due(module, context.range(), &cursor, until, PAGE).await;
            // The node's own probe reports a store that fails.
            let Ok(page) = page else {
                sleep(MAX_SLEEP).await;
                continue;
            };
            for entity in &page {
                self.schedule_sleeper(entity);
            }
            if let Some(last) = page.get(PAGE - 1) {
                cursor = DueCursor::behind(last);
                while schedule.has_waiting(PAGE / 2, last.due) {
                    let _ = timeout(MAX_SLEEP, schedule.taken.notified()).await;
                }
            } else {
                cursor = DueCursor::behind_time(until);
                schedule.set_paged_until(until);
                while timeout(MAX_SLEEP, context.clock.reaches(until.saturating_sub(AHEAD / 2))).await.is_err() {}
            }
        }
    }

    fn schedule_sleeper(&self, DueEntity { key, reminders, .. }: &DueEntity) {
        match SavedReminders::decode(&**reminders) {
            // The page may be older than what the schedule has.
            Ok(list) if !self.schedule.has_key(key) => self.schedule.add(key, &list.reminders),
            Ok(_) => {}
            Err(error) => self.owner.report_damage(key, &error),
        }
    }
}
