//! Finds the periods whose responses must not expire yet, because a delivery that ran in them can run again.
//!
//! An attempt may pass its idempotency key on to the calls that it makes. Its retry can come days later, after a long
//! backoff or from an operator, and must still find their responses. Nothing links a response to the attempt, so all
//! responses from that time are kept.

use std::{ops::Range, time::Duration};

use outpost_proto::{delivery::Attempts, id::Timestamp};
use prost::Message as _;

use super::reminders;
use crate::{database::StoreDatabase, engine::StoreError};

/// Maximum number of deliveries to read. If there are more, the period of the last one has no end.
const MAX_DELIVERIES: usize = 10_000;
/// Allowance for the clocks of the nodes that have stored the responses.
const CLOCK_MARGIN: Duration = Duration::from_secs(60);

/// Reads when each unfinished delivery that has had an attempt was stored, when it was dead-lettered if that is known, and
/// its history. The runs of a cron job have no key.
const READ: &str = "SELECT created_ms, CASE WHEN state = 'dead-letter' THEN due_ms ELSE 0 END, history FROM outpost_jobs \
     WHERE (state = 'scheduled' OR state = 'running' OR state = 'dead-letter' OR state = 'blocked') \
         AND claim <> 0 AND substr(id, 1, 5) <> 'cron:' \
     UNION ALL SELECT created_ms, 0, history FROM outpost_jobs \
     WHERE state = 'ready' AND claim <> 0 AND substr(id, 1, 5) <> 'cron:' \
     UNION ALL SELECT at_ms, 0, attempts FROM outpost_outbox WHERE due_ms <> 0 \
     ORDER BY 1 LIMIT $1";

/// Returns the periods, sorted by their start. They can overlap.
pub(super) async fn read(database: &StoreDatabase, now: Timestamp) -> Result<Vec<Range<Timestamp>>, StoreError> {
    let mut periods = Vec::new();
    for mut row in database.query(READ, vec![(MAX_DELIVERIES as i64).into()]).await? {
        let stored_at = row.time()?;
        let mut end = row.time()?;
        if end == Timestamp::MIN {
            end = end_of_attempts(&Attempts::decode(&*row.bytes()?).unwrap_or_default(), now);
        }
        if periods.len() + 1 == MAX_DELIVERIES {
            end = Timestamp::MAX;
        }
        periods.push(with_margin(stored_at, end));
    }
    // Reminders are not read in the order of their age, so those past the limit could be from any time.
    let Some(reminders) = reminders::read(database, MAX_DELIVERIES).await? else {
        return Ok(vec![with_margin(Timestamp::MIN, Timestamp::MAX)]);
    };
    for (due_at, attempts) in reminders {
        // Otherwise, a periodic reminder has moved on to a firing with another key.
        if due_at <= now {
            periods.push(with_margin(due_at, end_of_attempts(&attempts, now)));
        }
    }
    periods.sort_by_key(|period| period.start);
    Ok(periods)
}

fn with_margin(start: Timestamp, end: Timestamp) -> Range<Timestamp> {
    start.saturating_sub(CLOCK_MARGIN)..end.saturating_add(CLOCK_MARGIN)
}

/// Returns the time at which the last attempt failed, or [`Timestamp::MAX`] if another one may have started since.
fn end_of_attempts(attempts: &Attempts, now: Timestamp) -> Timestamp {
    let retry_at = Timestamp(attempts.retry_ms);
    let is_waiting = attempts.is_dead_letter || retry_at > now;
    if is_waiting && attempts.crashes == 0 && attempts.claim.is_none() {
        retry_at.saturating_sub(Duration::from_millis(attempts.delay_ms))
    } else {
        Timestamp::MAX
    }
}
