//! Enforces the size limit of stored entities, and shows those that are near it in `outpost status`.

use std::{collections::BTreeMap, time::Duration};

use outpost_proto::shard::Key;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use super::error::EntityError;
use crate::{module::Context, store::batch::Change, supervision::Problem};

/// The most bytes of a state with its reminders. All calls of a node wait for the batch that has it.
const MAX_ROW: usize = 2 << 20;
/// An entity of this size is reported.
const LARGE_ROW: usize = MAX_ROW / 4 * 3;
/// The most large entities that a shard remembers.
const MAX_KEYS: usize = 16;
/// How long a refused change is reported. The entity itself may be small, and may never be saved again.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(60);

pub(super) fn row_size(change: &Change) -> usize {
    change.row.as_ref().map_or(0, |row| row.state.len() + row.reminders.len())
}

/// Checks that a change is within the size limit.
pub(super) fn check(change: &Change) -> Result<(), EntityError> {
    match row_size(change) {
        0..=MAX_ROW => Ok(()),
        size => Err(EntityError::TooLarge { size, limit: MAX_ROW }),
    }
}

/// The large entities of one shard, among those that this instance has loaded or saved.
#[derive(Debug)]
pub(super) struct Sizes {
    context: Context,
    known: Mutex<KnownSizes>,
    has_refused: Notify,
}

#[derive(Debug, Default)]
struct KnownSizes {
    large: BTreeMap<Key, usize>,
    /// The last change that was over the limit: its key, its size and its time.
    refused: Option<(Key, usize, Instant)>,
}

impl Sizes {
    pub(super) fn new(context: Context) -> Self {
        Self { context, known: Mutex::default(), has_refused: Notify::new() }
    }

    /// Records the size of an entity's row; 0 if the entity is deleted.
    pub(super) fn record(&self, key: &Key, size: usize) {
        let mut known = self.known.lock();
        if size >= LARGE_ROW {
            if known.large.len() < MAX_KEYS || known.large.contains_key(key) {
                known.large.insert(key.clone(), size);
            }
        } else if known.large.remove(key).is_none() {
            return;
        }
        self.report(&known);
    }

    /// Records the size of a row that is about to be saved.
    ///
    /// # Errors
    /// The row is over the limit.
    pub(super) fn admit(&self, change: &Change) -> Result<(), EntityError> {
        let Err(error) = check(change) else {
            self.record(&change.key, row_size(change));
            return Ok(());
        };
        let mut known = self.known.lock();
        known.refused = Some((change.key.clone(), row_size(change), Instant::now()));
        self.report(&known);
        self.has_refused.notify_one();
        Err(error)
    }

    /// Ends the report of each refused change in time. Never returns.
    pub(super) async fn expire_refusals(&self) {
        loop {
            self.has_refused.notified().await;
            let Some((.., at)) = self.known.lock().refused.clone() else { continue };
            sleep_until(at + REFUSAL_SHOWN_FOR).await;
            let mut known = self.known.lock();
            known.refused.take_if(|(.., last)| *last == at);
            self.report(&known);
        }
    }

    fn report(&self, known: &KnownSizes) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        let largest = known.large.iter().max_by_key(|(_, size)| **size);
        let what = match (&known.refused, largest) {
            (Some((key, size, _)), _) => format!("a change of entity {key:?} to {} KiB was refused", size >> 10),
            (None, Some((key, size))) => format!("entity {key:?} is {} KiB", size >> 10),
            (None, None) => return supervisor.problem_ends(Problem::LargeEntity, shard),
        };
        let text = format!("{what}; the limit is {} KiB; divide it among more keys", MAX_ROW >> 10);
        supervisor.problem_begins(Problem::LargeEntity, shard, &text);
    }
}
