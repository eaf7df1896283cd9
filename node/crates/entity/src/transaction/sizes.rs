//! Enforces the size limit for stored entities, and reports entities that approach it in `outpost status`.

use std::time::Duration;

use indexmap::IndexMap;
use outpost_module::{Context, supervision::Problem};
use outpost_proto::shard::Key;
use outpost_store::batch::EntityChange;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use crate::error::EntityError;

/// Maximum size of an entity's state and reminders, in bytes.
///
/// Writes are group-committed, so one large row delays all other writes on the node.
const MAX_ROW: usize = 2 << 20;
/// Size at which an entity is reported as approaching the limit.
const LARGE_ROW: usize = MAX_ROW / 4 * 3;
/// Maximum number of large entities tracked per shard.
const MAX_KEYS: usize = 16;
/// How long a rejected write continues to be reported as a problem.
///
/// The report has to expire on a timer, because the stored entity may be small and may never be written again.
const REJECTION_REPORT_DURATION: Duration = Duration::from_secs(60);

pub(crate) fn row_size(change: &EntityChange) -> usize {
    change.row.as_ref().map_or(0, |row| row.state.len() + row.reminders.len())
}

fn describe(size: usize) -> String {
    format!("{} KiB (limit: {} KiB)", size >> 10, MAX_ROW >> 10)
}

/// Returns an error if `change` exceeds the size limit.
pub(crate) fn check(change: &EntityChange) -> Result<(), EntityError> {
    match row_size(change) {
        0..=MAX_ROW => Ok(()),
        size => Err(EntityError::TooLarge { size, limit: MAX_ROW }),
    }
}

/// Tracks unusually large entities among those that this instance has loaded or saved.
#[derive(Debug)]
pub(crate) struct SizeTracker {
    context: Context,
    known: Mutex<KnownSizes>,
    on_rejection: Notify,
}

#[derive(Debug, Default)]
struct KnownSizes {
    large: IndexMap<Key, usize>,
    /// Description and time of the most recent write that exceeded a limit.
    rejected: Option<(String, Instant)>,
}

impl SizeTracker {
    pub(crate) fn new(context: Context) -> Self {
        Self { context, known: Mutex::default(), on_rejection: Notify::new() }
    }

    /// Records the stored size of an entity. Deleted entities have a size of 0.
    pub(crate) fn record(&self, key: &Key, size: usize) {
        let mut known = self.known.lock();
        if size >= LARGE_ROW {
            if known.large.len() < MAX_KEYS || known.large.contains_key(key) {
                known.large.insert(key.clone(), size);
            }
        } else if known.large.swap_remove(key).is_none() {
            return;
        }
        self.report(&known);
    }

    /// Checks and records the size of a row that is about to be saved.
    ///
    /// # Errors
    ///
    /// Returns an error if the row exceeds the size limit.
    pub(crate) fn admit(&self, change: &EntityChange) -> Result<(), EntityError> {
        let Err(error) = check(change) else {
            self.record(&change.key, row_size(change));
            return Ok(());
        };
        let size = describe(row_size(change));
        self.report_rejection(format!("rejected a write that would grow entity {:?} to {size}", change.key));
        Err(error)
    }

    /// Reports a write that has failed because its entity is too large, until the report expires.
    pub(super) fn report_rejection(&self, summary: String) {
        let mut known = self.known.lock();
        known.rejected = Some((summary, Instant::now()));
        self.report(&known);
        self.on_rejection.notify_one();
    }

    /// Clears reports of rejected writes as they expire. Never returns.
    pub(crate) async fn expire_rejections(&self) {
        loop {
            self.on_rejection.notified().await;
            let Some((_, at)) = self.known.lock().rejected.clone() else { continue };
            sleep_until(at + REJECTION_REPORT_DURATION).await;
            let mut known = self.known.lock();
            // Keep the report if there has been another rejection in the meantime.
            known.rejected.take_if(|(_, last)| *last == at);
            self.report(&known);
        }
    }

    fn report(&self, known: &KnownSizes) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        let largest = known.large.iter().max_by_key(|(_, size)| **size);
        let summary = match (&known.rejected, largest) {
            (Some((summary, _)), _) => summary.clone(),
            (None, Some((key, size))) => format!("entity {key:?} is {}", describe(*size)),
            (None, None) => return supervisor.resolve_problem(Problem::LargeEntity, shard),
        };
        let text = format!("{summary}; split its state across multiple keys");
        supervisor.report_problem(Problem::LargeEntity, shard, &text);
    }
}
