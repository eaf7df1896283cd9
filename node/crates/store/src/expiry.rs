//! Deletes cached responses that are older than `store.dedupe_ttl`.
//!
//! Deleting a response too early would allow its call to execute twice. To prevent this, a node only deletes responses
//! that belong to its own cluster, it guards against forward jumps of the clock, and it keeps those that the retry of a
//! delivery may ask for.

mod holds;
mod reminders;

use std::{ops::Range, time::Duration};

use outpost_proto::id::Timestamp;
use tokio::time::Instant;

use crate::{database::StoreDatabase, engine::StoreError};

/// Number of responses that one statement covers. On SQLite, the statement blocks all other writes.
const PAGE: i64 = 1000;
/// Time after which a pass ends even if expired responses remain.
const MAX_PASS_TIME: Duration = Duration::from_secs(10);
/// Interval at which the cursor is reset. A restore, an adoption or a hold can leave responses behind the cursor.
const REWIND_INTERVAL: Duration = Duration::from_secs(3600);

/// The outcome of an expiry pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum ExpiryStatus {
    #[default]
    UpToDate,
    /// The pass ran out of time.
    Behind,
    Failed(StoreError),
}

/// Walks through the cached responses in order of age and deletes the expired ones.
#[derive(Debug)]
pub struct ResponseExpiry<'a> {
    database: &'a StoreDatabase,
    cluster: &'a str,
    ttl: Duration,
    /// Responses that are older than this have expired.
    cutoff: Timestamp,
    cutoff_updated_at: Instant,
    /// Start of the range that has not been visited yet. Without it, each statement would have to step over the
    /// responses of other clusters, and over deleted rows that have not been vacuumed.
    cursor: Timestamp,
    rewound_at: Timestamp,
    /// The periods whose responses are kept, sorted by their start.
    holds: Vec<Range<Timestamp>>,
    holds_read_at: Option<Timestamp>,
}

impl<'a> ResponseExpiry<'a> {
    /// Creates the expiry for a cluster. `now` must be a time that a majority of nodes agree on.
    pub fn new(database: &'a StoreDatabase, cluster: &'a str, ttl: Duration, now: Timestamp) -> Self {
        Self {
            database,
            cluster,
            ttl,
            cutoff: now.saturating_sub(ttl),
            cutoff_updated_at: Instant::now(),
            cursor: Timestamp::MIN,
            rewound_at: now,
            holds: Vec::new(),
            holds_read_at: None,
        }
    }

    /// Deletes the responses that have expired by `now`, which must be a time that a majority of nodes agree on.
    pub async fn run_pass(&mut self, now: Timestamp) -> ExpiryStatus {
        let started_at = Instant::now();
        self.cutoff = next_cutoff(self.cutoff, now.saturating_sub(self.ttl), started_at - self.cutoff_updated_at);
        self.cutoff_updated_at = started_at;
        if now.saturating_duration_since(self.rewound_at) >= REWIND_INTERVAL {
            self.cursor = Timestamp::MIN;
            self.rewound_at = now;
        }
        while self.cursor < self.cutoff {
            if started_at.elapsed() >= MAX_PASS_TIME {
                return ExpiryStatus::Behind;
            }
            if let Err(error) = self.delete_page(now).await {
                return ExpiryStatus::Failed(error);
            }
        }
        ExpiryStatus::UpToDate
    }

    /// Returns the first hold that ends after the cursor.
    async fn next_hold(&mut self, now: Timestamp) -> Result<Option<Range<Timestamp>>, StoreError> {
        // The holds are always much newer than the responses that expire, so they include the attempts that made those.
        if self.holds_read_at.is_none_or(|read_at| now.saturating_duration_since(read_at) >= self.ttl / 2) {
            self.holds = holds::read(self.database, now).await?;
            self.holds_read_at = Some(now);
        }
        Ok(self.holds.iter().find(|hold| hold.end > self.cursor).cloned())
    }

    /// Deletes the cluster's responses from the page that starts at the cursor, and advances the cursor.
    async fn delete_page(&mut self, now: Timestamp) -> Result<(), StoreError> {
        const MEASURE: &str = "SELECT count(*), max(at_ms) FROM ( \
                 SELECT at_ms FROM outpost_answers WHERE at_ms >= $1 AND at_ms < $2 ORDER BY at_ms LIMIT $3 \
             ) AS page";
        // `IS TRUE` keeps the planner from turning the subquery into a join, which could scan all of a module's
        // responses by primary key. The responses of SQL transactions have no module.
        const DELETE: &str = "DELETE FROM outpost_answers WHERE at_ms >= $1 AND at_ms < $2 \
                              AND (module = '' OR module IN (SELECT module FROM outpost_fence WHERE owner = $3)) IS TRUE";
        let mut end = self.cutoff;
        if let Some(mut page) =
            self.database.query(MEASURE, vec![self.cursor.into(), end.into(), PAGE.into()]).await?.pop()
        {
            let count = page.number()?;
            if count == PAGE {
                // Extend the page to the end of its last millisecond, so that the cursor always advances.
                end = page.time()?.saturating_add(Duration::from_millis(1));
            }
            if count > 0 {
                if let Some(hold) = self.next_hold(now).await? {
                    if hold.contains(&self.cursor) {
                        self.cursor = hold.end.min(self.cutoff);
                        return Ok(());
                    }
                    end = end.min(hold.start);
                }
                self.database.update(DELETE, vec![self.cursor.into(), end.into(), self.cluster.into()]).await?;
            }
        }
        self.cursor = end;
        Ok(())
    }
}

/// Computes the next expiry cutoff.
///
/// If the clock jumps forward, the cutoff advances at no more than twice the rate of real time until it catches up.
fn next_cutoff(last: Timestamp, target: Timestamp, elapsed: Duration) -> Timestamp {
    target.min(last.saturating_add(elapsed).saturating_add(elapsed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cutoff_moves_back_immediately_but_forward_gradually() {
        let target = [1_000, 60_000, 9_000_000].map(Timestamp);
        let cutoffs = target.map(|target| next_cutoff(Timestamp(50_000), target, Duration::from_secs(10)));
        assert_eq!(cutoffs, [1_000, 60_000, 70_000].map(Timestamp));
    }
}
