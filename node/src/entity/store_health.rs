//! Remembers the keys for which the store of a shard fails, shows them in `outpost status`, and tries them again.
//!
//! An outage and one damaged row look the same from here: some keys fail. Each is dropped from the list when it works again,
//! in a call or in a probe. So a problem ends even if nobody calls.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use outpost_proto::shard::Key;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::sleep};

use crate::{module::Context, supervision::Problem};

/// The most failing keys that a shard remembers.
const MAX_KEYS: usize = 16;
/// The pause between two probes of a store that fails.
const PROBE_PAUSE: Duration = Duration::from_secs(2);

/// The steps at which a store can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Load,
    /// The store has returned reminders that Outpost has not written.
    Decode,
    Save,
}

impl Access {
    fn describe(self, key: &Key, error: &dyn Display) -> String {
        match self {
            Self::Load => format!("the store can't load entity {key:?}: {error}"),
            Self::Save => format!("the store can't save entity {key:?}: {error}"),
            Self::Decode => {
                format!("the stored reminders of entity {key:?} are damaged; restore or empty them: {error}")
            }
        }
    }

    fn problem(self) -> Problem {
        if self == Self::Decode { Problem::DamagedEntity } else { Problem::Store }
    }
}

#[derive(Debug)]
struct Failure {
    access: Access,
    text: String,
}

/// The present failures of one shard's store.
#[derive(Debug)]
pub(super) struct StoreHealth {
    context: Context,
    failures: Mutex<BTreeMap<Key, Failure>>,
    has_failed: Notify,
}

impl StoreHealth {
    pub(super) fn new(context: Context) -> Self {
        Self { context, failures: Mutex::default(), has_failed: Notify::new() }
    }

    /// Reports a failure. Callers do not get its text, which may tell of the database.
    pub(super) fn failed(&self, key: &Key, access: Access, error: &dyn Display) {
        let text = access.describe(key, error);
        let mut failures = self.failures.lock();
        match failures.get(key) {
            Some(known) if known.text == text => {}
            // More keys than are remembered would take turns, and fill the log.
            None if failures.len() >= MAX_KEYS => drop(failures.pop_last()),
            _ => tracing::error!(module = %self.context.module(), "{text}"),
        }
        failures.insert(key.clone(), Failure { access, text });
        self.report(&failures);
        self.has_failed.notify_one();
    }

    /// Notes a success. A load does not prove that a save would work.
    pub(super) fn worked(&self, key: &Key, access: Access) {
        let mut failures = self.failures.lock();
        if failures.get(key).is_some_and(|failure| access == Access::Save || failure.access != Access::Save) {
            failures.remove(key);
            self.report(&failures);
        }
    }

    fn report(&self, failures: &BTreeMap<Key, Failure>) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        for problem in [Problem::Store, Problem::DamagedEntity] {
            let mut own = failures.values().filter(|failure| failure.access.problem() == problem);
            match own.next() {
                None => supervisor.problem_ends(problem, shard),
                Some(first) if own.next().is_none() => supervisor.problem_begins(problem, shard, &first.text),
                Some(first) => {
                    supervisor.problem_begins(problem, shard, &format!("{}; other keys fail too", first.text))
                }
            }
        }
    }

    pub(super) fn is_failing(&self, key: &Key) -> bool {
        self.failures.lock().contains_key(key)
    }

    /// Tries the failing keys again and again. `probe` returns whether a key works. Never returns.
    pub(super) async fn keep_probing<F: Future<Output = bool>>(&self, probe: impl Fn(Key) -> F) {
        let mut last: Option<Key> = None;
        loop {
            if self.failures.lock().is_empty() {
                self.has_failed.notified().await;
            }
            sleep(PROBE_PAUSE).await;
            // A round ends at its first failure, and the next one begins behind that key.
            let mut keys: Vec<Key> = self.failures.lock().keys().cloned().collect();
            let tried = keys.partition_point(|key| Some(key) <= last.as_ref());
            keys.rotate_left(tried);
            for key in keys {
                last = Some(key.clone());
                if !probe(key).await {
                    break;
                }
            }
        }
    }
}
