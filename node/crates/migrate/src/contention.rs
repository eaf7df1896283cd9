//! Decides how long a migration waits for the lock of a table, and when it tries again.
//!
//! Every query that needs the same table queues up behind a waiting migration, so the first attempts are short. After
//! that, the migration stays out of the queue until the transactions that were in its way have ended. If others have
//! taken their place, the table has steady work, and only a longer wait can outlast it.

use std::{convert::Infallible, time::Duration};

use sqlx::{PgConnection, Row as _, postgres::PgConnectOptions};
use tokio::time::{Instant, sleep};

use crate::text::{code, connect, literal, run};

const FIRST_TIMEOUT: Duration = Duration::from_millis(250);
const TIMEOUT_GROWTH: u32 = 4;
/// Minimum delay before the next attempt, in which the queries that have queued up catch up.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns `true` for the SQLSTATEs `lock_not_available` and `deadlock_detected`.
pub(super) fn is_lock_error(error: &sqlx::Error) -> bool {
    matches!(code(error), Some("55P03" | "40P01"))
}

/// A transaction that was in the way of an attempt.
struct Blocker {
    transaction: String,
    pid: i32,
    /// `None` for autovacuum.
    user: Option<String>,
}

/// The state of the attempts to run one transaction.
pub(super) struct LockContention {
    /// The `application_name` of the attempts. Behind a pooler, each of them can have another process.
    tag: String,
    timeout: Duration,
    /// What is left of the time for waiting. The time for which statements run doesn't count.
    remaining: Duration,
    /// The connection that watches the attempts. Most migrations never need one.
    observer: Option<PgConnection>,
    blockers: Vec<Blocker>,
}

impl LockContention {
    pub(super) fn new(limit: Duration) -> Self {
        let tag = format!("outpost migration {:08x}", rand::random::<u32>());
        Self { tag, timeout: FIRST_TIMEOUT, remaining: limit, observer: None, blockers: Vec::new() }
    }

    /// Returns the statements that an attempt starts with.
    pub(super) fn settings(&self) -> String {
        let timeout = self.timeout.as_millis().min(i32::MAX as u128);
        format!("SET LOCAL lock_timeout = {timeout}; SET LOCAL application_name = {}", literal(&self.tag))
    }

    /// Records the transactions that an attempt waits for. This only completes if that fails.
    pub(super) async fn observe(&mut self) -> Result<Infallible, sqlx::Error> {
        let Some(observer) = &mut self.observer else { return std::future::pending().await };
        // Any role can see that a process has no user, but not what kind of process it is.
        let read = format!(
            "SELECT DISTINCT virtualtransaction, pid, usename::text FROM pg_locks JOIN pg_stat_activity USING (pid) \
             WHERE pid IN ( \
                 SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_activity WHERE application_name = {} \
             ) ORDER BY pid",
            literal(&self.tag)
        );
        loop {
            let mut blockers = Vec::new();
            for row in run(observer, &read).await? {
                blockers.push(Blocker { transaction: row.try_get(0)?, pid: row.try_get(1)?, user: row.try_get(2)? });
            }
            if !blockers.is_empty() {
                self.blockers = blockers;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Describes the sessions that the last attempt has waited for, if any are known.
    pub(super) fn sessions(&self) -> Option<String> {
        let mut sessions = Vec::new();
        for Blocker { pid, user, .. } in self.blockers.iter().take(3) {
            sessions.push(format!("pid {pid} of {}", user.as_deref().unwrap_or("autovacuum")));
        }
        (!sessions.is_empty()).then(|| sessions.join(", "))
    }

    /// Waits until another attempt is worthwhile. Returns `false` if the time for waiting has run out.
    pub(super) async fn wait(&mut self, options: &PgConnectOptions) -> Result<bool, sqlx::Error> {
        let started_at = Instant::now();
        self.remaining = self.remaining.saturating_sub(self.timeout);
        let Some(observer) = &mut self.observer else {
            // Repeat the short attempt, to see what is in the way.
            self.observer = Some(connect(options).await?);
            sleep(RETRY_DELAY).await;
            return Ok(true);
        };
        let mut next_timeout = if self.blockers.is_empty() { self.timeout } else { self.timeout * TIMEOUT_GROWTH };
        // Autovacuum makes way for a statement that has waited for `deadlock_timeout`, unless it prevents a wraparound.
        let cancels_vacuum = deadlock_timeout(observer).await? + FIRST_TIMEOUT;
        let mut awaited = Vec::new();
        for blocker in &self.blockers {
            if blocker.user.is_none() && self.timeout < cancels_vacuum {
                next_timeout = cancels_vacuum;
            } else {
                awaited.push(literal(&blocker.transaction));
            }
        }
        let find =
            format!("SELECT FROM pg_locks WHERE virtualxid = ANY(ARRAY[{}]::text[]) LIMIT 1", awaited.join(", "));
        while started_at.elapsed() < self.remaining {
            if run(observer, &find).await?.is_empty() && started_at.elapsed() >= RETRY_DELAY {
                self.remaining = self.remaining.saturating_sub(started_at.elapsed());
                self.timeout = next_timeout.min(self.remaining).max(FIRST_TIMEOUT);
                self.blockers.clear();
                return Ok(true);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }
}

async fn deadlock_timeout(connection: &mut PgConnection) -> Result<Duration, sqlx::Error> {
    let rows = run(connection, "SELECT setting::bigint FROM pg_settings WHERE name = 'deadlock_timeout'").await?;
    Ok(Duration::from_millis(rows[0].try_get::<i64, _>(0)?.unsigned_abs()))
}
