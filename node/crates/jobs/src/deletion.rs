//! The [`PrefixDeleter`] factory parameter, which records that the jobs and entities of a tenant are to be deleted.

pub mod admin;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use outpost_call::context::chain;
use outpost_core::machine::ClusterClock;
use outpost_module::{FactoryInputs, Parameter, Requirements};
use outpost_placement::State;
use outpost_proto::{
    delivery::JOBS_MODULE,
    shard::{AsKey, HashRange, Key, MAX_KEY},
};
use outpost_store::{
    engine::StoreError,
    node_store::NodeStore,
    tombstones::{Deletion, DeletionMode, covered_hashes, is_separator},
};
use tokio::{sync::watch, time::timeout};
use tonic::Status;

use crate::runner::JobRunner;

/// Interval at which [`PrefixDeleter::wait`] checks the store.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Deletes all durable entities whose keys start with a prefix, such as those of one tenant.
///
/// Add a `PrefixDeleter` parameter to a module's factory to obtain one. This type is cheap to clone.
///
/// A deletion applies to **every durable module** in the application. It removes the entities along with their index
/// entries, collections, reminders and cached responses, and the events and one-way calls that they have sent but that
/// have not been delivered. To have those delivered, use [`PrefixDeleter::delete_keeping_calls`]. To send further calls,
/// such as refunds, use `Module::on_delete`. A deletion runs in the background, and continues
/// after moves and crashes.
///
/// It also removes the jobs whose ID, [queue key](crate::queue::Queue::key) or receiving entity has the prefix,
/// along with their output, and cancels those that are running.
///
/// Within about a second, the prefix is *blocked*: calls to its keys fail with `NOT_FOUND`, and events and one-way calls
/// for them are dropped. Nothing that was already under way can therefore bring an entity back. The prefix stays blocked
/// until it is [released](PrefixDeleter::release).
///
/// This includes modules that the running version doesn't have. One that is added later blocks the prefix, and one that
/// was removed, for example by a rollback, deletes its entities when it returns. Only running modules are waited for.
///
/// # Examples
///
/// ```
/// async fn close_account(deleter: &outpost::PrefixDeleter, tenant: &str) -> Result<(), tonic::Status> {
///     let prefix = format!("{tenant}/");
///     deleter.delete(&prefix).await?;
///     deleter.wait(&prefix).await
/// }
/// ```
#[derive(Debug, Clone)]
pub struct PrefixDeleter {
    /// The node's store, or `None` if it doesn't have one.
    store: Option<Arc<NodeStore>>,
    scope: Arc<PrefixScope>,
    clock: ClusterClock,
}

/// The progress of a deletion. This type is returned by [`PrefixDeleter::progress`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeletionProgress {
    /// The modules that have not finished, in alphabetical order.
    pub pending_modules: Vec<String>,
    /// The share of shards that have finished, from 0 to 100.
    pub percent: u32,
}

/// The modules that a deletion applies to.
#[derive(Debug, Clone, Default)]
pub struct PrefixScope {
    /// Durable modules that the cluster is running.
    pub modules: BTreeSet<String>,
    /// The modules that have an `on_delete` hook in this node's version.
    pub with_hooks: BTreeSet<String>,
    /// The state of the cluster, if the deletion also applies to all other modules that it has had or will have.
    pub cluster: Option<watch::Receiver<Arc<State>>>,
}

impl PrefixScope {
    pub fn add(&mut self, module: &str, has_delete_hook: bool) {
        self.modules.insert(module.to_owned());
        if has_delete_hook {
            self.with_hooks.insert(module.to_owned());
        }
    }
}

impl DeletionProgress {
    /// Returns `true` if all data has been removed.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.pending_modules.is_empty()
    }
}

impl PrefixDeleter {
    pub(crate) fn new(store: Option<Arc<NodeStore>>, scope: PrefixScope, clock: ClusterClock) -> Self {
        Self { store, scope: Arc::new(scope), clock }
    }

    /// Starts deleting the entities whose keys start with `prefix`, and returns once the request has been committed.
    ///
    /// Deleting a prefix that is already blocked has no effect, so this method can be retried.
    ///
    /// # Errors
    ///
    /// - `INVALID_ARGUMENT` unless the prefix consists of a name and a separator, as in `acme/`. Any ASCII character other
    ///   than a letter, a digit, `*`, `%` or `?` counts as a separator. This keeps the deletion of `acme` from also deleting `acme2`.
    /// - `UNAVAILABLE` if the store is unreachable. The deletion may or may not have started.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the deletion may or may not have started.
    pub async fn delete(&self, prefix: &(impl AsKey + ?Sized)) -> Result<(), Status> {
        self.request(checked(prefix)?, DeletionMode::DiscardCalls).await
    }

    /// Starts a deletion like [`PrefixDeleter::delete`], but still delivers the events, one-way calls and jobs that the
    /// entities have already sent, such as refunds and cancellation emails.
    ///
    /// The deletion doesn't wait for these calls, and any that fail remain as dead letters. Calls to the deleted keys
    /// themselves are still dropped, and so are replies, so a saga ends with its current step.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`PrefixDeleter::delete`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the deletion may or may not have started.
    pub async fn delete_keeping_calls(&self, prefix: &(impl AsKey + ?Sized)) -> Result<(), Status> {
        self.request(checked(prefix)?, DeletionMode::KeepCalls).await
    }

    async fn request(&self, prefix: Key, mode: DeletionMode) -> Result<(), Status> {
        let store = self.store()?;
        chain::wait_until_durable().await?;
        let mut requested = BTreeSet::new();
        // A module that starts while we are recording the deletion shows up in the next round.
        loop {
            let modules = self.all_modules().await?;
            let mut statements = Vec::new();
            for module in modules.difference(&requested) {
                let mode = if module == store.future_modules() {
                    None
                } else if self.scope.with_hooks.contains(module) {
                    Some(DeletionMode::RunHooks)
                } else {
                    Some(mode)
                };
                statements.push(store.database.request_deletion(module, prefix.as_bytes(), mode, self.clock.now()));
            }
            if statements.is_empty() {
                return Ok(());
            }
            store.update_deletions(statements).await.map_err(unavailable)?;
            requested.extend(modules);
        }
    }

    /// Returns the progress of the deletion of `prefix`.
    ///
    /// # Errors
    ///
    /// - `NOT_FOUND` if exactly this prefix has not been deleted, or has been released.
    /// - `UNAVAILABLE` if the store is unreachable.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn progress(&self, prefix: &(impl AsKey + ?Sized)) -> Result<DeletionProgress, Status> {
        let deletions = self.deletions(&checked(prefix)?).await?;
        let mut pending_modules = Vec::new();
        let mut hashes = 0;
        for deletion in &deletions {
            if deletion.is_pending() {
                pending_modules.push(deletion.module.clone());
                let ranges = self.store()?.database.deleted_ranges(deletion).await.map_err(unavailable)?;
                // Only report 100% once the last shard has also removed what the shards share.
                hashes += u64::from(covered_hashes(&ranges, HashRange::ALL).saturating_sub(1));
            } else {
                hashes += u64::from(HashRange::ALL.size());
            }
        }
        pending_modules.sort();
        let percent = hashes * 100 / (deletions.len() as u64 * u64::from(HashRange::ALL.size()));
        Ok(DeletionProgress { pending_modules, percent: percent as u32 })
    }

    /// Waits until all data of a deleted prefix has been removed.
    ///
    /// Don't call this from a method of an entity that is being deleted, because the deletion waits for that method.
    ///
    /// # Errors
    ///
    /// Fails under the same conditions as [`PrefixDeleter::progress`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. Dropping the future doesn't stop the deletion.
    pub async fn wait(&self, prefix: &(impl AsKey + ?Sized)) -> Result<(), Status> {
        let prefix = checked(prefix)?;
        let mut tombstones = self.store()?.tombstones().subscribe();
        while self.deletions(&prefix).await?.iter().any(Deletion::is_pending) {
            let _ = timeout(POLL_INTERVAL, tombstones.changed()).await;
        }
        Ok(())
    }

    /// Unblocks a prefix whose deletion has finished, so that its keys can be used again.
    ///
    /// Events and calls for the old entities are no longer dropped after this, so make sure that none are left. A
    /// module that isn't running and still has to delete its entities keeps the prefix blocked until it is released again.
    ///
    /// # Errors
    ///
    /// Returns `FAILED_PRECONDITION` if the deletion has not finished, or any of the errors listed for
    /// [`PrefixDeleter::progress`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the prefix may or may not have been released.
    pub async fn release(&self, prefix: &(impl AsKey + ?Sized)) -> Result<(), Status> {
        let prefix = checked(prefix)?;
        let store = self.store()?;
        chain::wait_until_durable().await?;
        if let Some(pending) = self.deletions(&prefix).await?.iter().find(|it| it.is_pending()) {
            return Err(Status::failed_precondition(format!(
                "cannot release prefix {prefix:?} because module `{}` is still deleting it",
                pending.module
            )));
        }
        // This has no effect on a module that isn't running and still has to delete its entities.
        let mut statements = Vec::new();
        for module in self.all_modules().await? {
            if let Some(deletion) = store.tombstones().borrow().get(&module, prefix.as_bytes()) {
                statements.push(store.database.release_deletion(deletion));
            }
        }
        store.update_deletions(statements).await.map_err(unavailable)
    }

    /// Returns the modules that deletions apply to, including those that no node is running.
    pub(crate) async fn all_modules(&self) -> Result<BTreeSet<String>, Status> {
        let mut modules = self.scope.modules.clone();
        if let Some(cluster) = &self.scope.cluster {
            let store = self.store()?;
            // This waits until the node has verified the store.
            store.refresh_tombstones().await.map_err(unavailable)?;
            let cluster = cluster.borrow().cluster.clone();
            modules.extend(store.database.stored_modules(&cluster).await.map_err(unavailable)?);
            modules.insert(store.future_modules().to_owned());
        }
        Ok(modules)
    }

    fn running_modules(&self) -> BTreeSet<String> {
        let mut modules = self.scope.modules.clone();
        if let Some(cluster) = &self.scope.cluster {
            let state = Arc::clone(&cluster.borrow());
            for (module, _) in state.declared() {
                modules.insert(module.to_string());
            }
        }
        modules
    }

    /// Returns the current state of the prefix in each running module that has deleted it. The list is never empty.
    async fn deletions(&self, prefix: &Key) -> Result<Vec<Deletion>, Status> {
        let store = self.store()?;
        store.refresh_tombstones().await.map_err(unavailable)?;
        let modules = self.running_modules();
        let tombstones = store.tombstones().borrow();
        let found = modules.iter().filter_map(|module| tombstones.get(module, prefix.as_bytes()));
        let deletions: Vec<Deletion> = found.cloned().collect();
        if deletions.is_empty() {
            return Err(Status::not_found(format!("prefix {prefix:?} has not been deleted")));
        }
        Ok(deletions)
    }

    fn store(&self) -> Result<&NodeStore, Status> {
        let store = self.store.as_deref();
        store.ok_or_else(|| {
            Status::failed_precondition(
                "cannot delete a prefix, because this node has neither durable modules nor jobs",
            )
        })
    }
}

pub(crate) fn checked(prefix: &(impl AsKey + ?Sized)) -> Result<Key, Status> {
    let prefix = Key::new(prefix);
    match prefix.as_bytes() {
        bytes if bytes.len() > MAX_KEY => Err(Status::invalid_argument(format!(
            "prefix is {} bytes, which exceeds the limit of {MAX_KEY}",
            bytes.len()
        ))),
        [.., b'*' | b'%' | b'?'] => Err(Status::invalid_argument(format!(
            "invalid prefix {prefix:?}: wildcards are not supported; a prefix such as \"acme/\" already matches every \
             key that starts with it"
        ))),
        [_, .., last] if is_separator(*last) => Ok(prefix),
        _ => Err(Status::invalid_argument(format!(
            "invalid prefix {prefix:?}: expected a name followed by a separator, as in \"acme/\""
        ))),
    }
}

fn unavailable(error: StoreError) -> Status {
    tracing::warn!("failed to read or update deleted prefixes: {error}");
    Status::unavailable("failed to read or update deleted prefixes in the store; run `outpost status` for details")
}

impl Parameter for PrefixDeleter {
    fn declare(_: &mut Requirements) {}

    fn take(inputs: &mut FactoryInputs) -> Self {
        let durable = inputs.context.shared.get::<PrefixScope>().unwrap_or_default();
        let mut scope =
            PrefixScope { cluster: Some(inputs.context.ownership.states()), ..PrefixScope::clone(&durable) };
        let jobs = JobRunner::of(&inputs.context);
        if jobs.has_method_jobs {
            scope.add(JOBS_MODULE, false);
        }
        let store = (!scope.modules.is_empty()).then(|| Arc::clone(&jobs.store));
        Self::new(store, scope, inputs.context.clock.clone())
    }
}
