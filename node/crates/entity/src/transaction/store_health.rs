//! Tracks keys whose store operations are failing, reports them in `outpost status` and retries them periodically.
//!
//! A key is removed from the list as soon as a call or a background probe succeeds, so problems clear even when there is
//! no traffic.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use outpost_module::{Context, supervision::Problem};
use outpost_proto::shard::Key;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::sleep};

/// Maximum number of failing keys tracked per shard.
const MAX_KEYS: usize = 16;
/// Delay between rounds of probing the failing keys.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The store operation that succeeded or failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreOperation {
    Load,
    /// Decoding an entity's stored reminders. This can only fail if something other than Outpost wrote them.
    Decode,
    Save,
}

impl StoreOperation {
    fn describe(self, key: &Key, error: &dyn Display) -> String {
        match self {
            Self::Load => format!("failed to load entity {key:?} from the store: {error}"),
            Self::Save => format!("failed to save entity {key:?} to the store: {error}"),
            Self::Decode => {
                format!(
                    "stored reminders for entity {key:?} are corrupt: {error}; restore or clear them in the database"
                )
            }
        }
    }

    fn problem(self) -> Problem {
        if self == Self::Decode { Problem::CorruptEntity } else { Problem::Store }
    }
}

#[derive(Debug)]
struct KeyFailure {
    operation: StoreOperation,
    text: String,
}

/// The current store failures for one shard.
#[derive(Debug)]
pub(crate) struct StoreHealth {
    context: Context,
    failures: Mutex<BTreeMap<Key, KeyFailure>>,
    has_failed: Notify,
}

impl StoreHealth {
    pub(crate) fn new(context: Context) -> Self {
        Self { context, failures: Mutex::default(), has_failed: Notify::new() }
    }

    /// Records and reports a failure.
    ///
    /// The error text is only shown to operators, not to callers, because it may reveal details about the database.
    pub(crate) fn failed(&self, key: &Key, operation: StoreOperation, error: &dyn Display) {
        let text = operation.describe(key, error);
        let mut failures = self.failures.lock();
        match failures.get(key) {
            Some(known) if known.text == text => {}
            // Don't log once the map is full. Keys would keep displacing each other and flood the log.
            None if failures.len() >= MAX_KEYS => drop(failures.pop_last()),
            _ => tracing::error!(module = %self.context.module(), "{text}"),
        }
        failures.insert(key.clone(), KeyFailure { operation, text });
        self.report(&failures);
        self.has_failed.notify_one();
    }

    /// Records a successful operation. A successful load does not clear a save failure.
    pub(crate) fn succeeded(&self, key: &Key, operation: StoreOperation) {
        let mut failures = self.failures.lock();
        if failures
            .get(key)
            .is_some_and(|failure| operation == StoreOperation::Save || failure.operation != StoreOperation::Save)
        {
            failures.remove(key);
            self.report(&failures);
        }
    }

    fn report(&self, failures: &BTreeMap<Key, KeyFailure>) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        for problem in [Problem::Store, Problem::CorruptEntity] {
            let mut matching = failures.values().filter(|failure| failure.operation.problem() == problem);
            match matching.next() {
                None => supervisor.resolve_problem(problem, shard),
                Some(first) if matching.next().is_none() => supervisor.report_problem(problem, shard, &first.text),
                Some(first) => {
                    supervisor.report_problem(problem, shard, &format!("{} (other keys are also failing)", first.text))
                }
            }
        }
    }

    pub(crate) fn is_failing(&self, key: &Key) -> bool {
        self.failures.lock().contains_key(key)
    }

    /// Periodically retries the failing keys using `probe`, which returns `true` on success. Never returns.
    pub(crate) async fn probe_loop<F: Future<Output = bool>>(&self, probe: impl Fn(Key) -> F) {
        let mut last: Option<Key> = None;
        loop {
            if self.failures.lock().is_empty() {
                self.has_failed.notified().await;
            }
            sleep(PROBE_INTERVAL).await;
            // Each round stops at its first failure, so resume after that key to make sure that every key is eventually
            // probed.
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
