//! Registers a node with its cluster, after checking that its program is compatible with the other versions.

use std::{collections::BTreeMap, fmt::Display, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_cluster::Log;
use outpost_core::machine::Threads;
use outpost_jobs::sample::{StoredCall, stored_calls};
use outpost_module::{StartError, service::definition::ServiceDefinition};
use outpost_placement::{
    Command, CompatChecker, Incompatibility, Interface, Override, Registration, Rejection, State,
    versions::{RemovedMethod, StoredModules, is_new_release, removed_methods, renames_in_store},
};
use outpost_proto::{compat, id::ModuleName};
use outpost_server::NodeInfo;
use outpost_store::{database::StoreDatabase, engine::StoreError};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::node::entities::{ProgramEntities, stored_reminders};

/// Delay before a running node tries to register again.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Delay before a check reads from the store again after a failure.
const READ_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Everything that is needed to register a node.
pub(super) struct Registrar {
    pub(super) log: Log,
    /// The part of the registration that does not change between attempts.
    pub(super) registration: Registration,
    /// The program's interfaces that have descriptors, keyed by digest.
    pub(super) interfaces: BTreeMap<String, Interface>,
    /// The program's services that are defined in Rust, each with its module.
    pub(super) rust_services: Vec<(ModuleName, &'static ServiceDefinition)>,
    pub(super) entities: ProgramEntities,
    pub(super) versions: Arc<CompatChecker>,
    /// The database, if a module uses the store.
    pub(super) database: Option<Arc<StoreDatabase>>,
    pub(super) workers: Threads,
    /// How long to keep trying while the store is unreachable.
    pub(super) timeout: Duration,
}

fn incompatible(rejected: &[Incompatibility]) -> StartError {
    let problems: Vec<&str> = rejected.iter().map(|it| it.problem.as_str()).collect();
    let overrides: Vec<String> = rejected.iter().map(|it| it.allowed_by.to_string()).collect();
    StartError::Incompatible { problems: problems.join("; "), overrides: overrides.join(", ") }
}

/// The results of the checks that only depend on the store.
struct StoreFindings {
    verified_indexes: Vec<String>,
    unbuildable: Vec<Incompatibility>,
    stored: StoredModules,
}

impl Registrar {
    /// Fails if the cluster would reject this program. This writes nothing.
    pub(super) async fn check_program(&self) -> Result<(), StartError> {
        self.compare(&self.log.current_state(), &self.inspect_store().await?).await.map(drop)
    }

    async fn inspect_store(&self) -> Result<StoreFindings, StartError> {
        Ok(StoreFindings {
            verified_indexes: self.verify_indexes().await?,
            unbuildable: self.check_indexes().await?,
            stored: self.stored_modules().await?,
        })
    }

    /// Returns the incompatibilities that the node's settings allow, and fails if there are others.
    async fn compare(&self, state: &State, findings: &StoreFindings) -> Result<Vec<Incompatibility>, StartError> {
        let Registration { node, record, .. } = &self.registration;
        let mut found = self.versions.incompatibilities(state, node, record, &self.interfaces, cfg!(dev_profile));
        // A running node and the store can both reveal the same rename.
        for rename in renames_in_store(state, node, record, &findings.stored) {
            if found.iter().all(|it| it.allowed_by != rename.allowed_by) {
                found.push(rename);
            }
        }
        found.extend(self.check_removed_methods(state).await?);
        found.extend(self.check_stored_calls(state).await?);
        found.extend(findings.unbuildable.iter().cloned());
        let (allowed, rejected): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|it| record.overrides.contains(&it.allowed_by));
        if rejected.is_empty() { Ok(allowed) } else { Err(incompatible(&rejected)) }
    }

    /// Registers this node and returns the index of the resulting log entry.
    pub(super) async fn register(&self) -> Result<u64, StartError> {
        let findings = self.inspect_store().await?;
        let deadline = Instant::now() + self.timeout;
        loop {
            let state = self.log.current_state();
            let allowed = self.compare(&state, &findings).await?;
            // Only send the interfaces that the log doesn't have yet, to keep the entry small.
            let new = self.interfaces.iter().filter(|(digest, _)| !state.interfaces.contains_key(*digest));
            let new_interfaces = new.map(|(digest, interface)| (digest.clone(), interface.clone())).collect();
            let mut registration = Registration { new_interfaces, compared: state.index, ..self.registration.clone() };
            registration.record.verified_indexes.clone_from(&findings.verified_indexes);
            match self.log.propose_own(Command::Register(registration)).await {
                Ok(Ok(index)) => {
                    for Incompatibility { problem, allowed_by } in allowed {
                        tracing::warn!(problem, %allowed_by, "accepting incompatible change listed in `cluster.allow_incompatible`");
                    }
                    self.log_opaque_types(&state);
                    return Ok(index);
                }
                // Another version has joined in the meantime, so repeat the checks.
                Ok(Err(Rejection::StaleCompatCheck { .. })) => {}
                Ok(Err(rejected)) => return Err(StartError::Cluster(rejected.to_string())),
                Err(error @ outpost_cluster::ProposeError::Timeout(_)) if Instant::now() < deadline => {
                    tracing::warn!(%error, "failed to register with the cluster; retrying");
                }
                Err(error) => return Err(StartError::Cluster(format!("failed to register with the cluster: {error}"))),
            }
        }
    }

    /// Pauses all deliveries if the store may be a copy of another cluster's, whose work must not run a second time.
    ///
    /// This must precede the registration, after which the node can host modules and record the store's new owner.
    pub(super) async fn pause_taken_over_store(&self) -> Result<(), StartError> {
        if !self.log.is_taken_over() {
            return Ok(());
        }
        let error = match self.log.propose_own(Command::pause_all("the database was taken over")).await {
            Ok(Ok(_)) => {
                tracing::warn!(
                    "took over the database and paused all deliveries; run `outpost job resume --all` to start them"
                );
                return Ok(());
            }
            Ok(Err(rejection)) => rejection.to_string(),
            Err(error) => error.to_string(),
        };
        Err(StartError::Cluster(format!("failed to pause the deliveries in a database that was taken over: {error}")))
    }

    /// Registers this node once the store accepts writes.
    pub(super) async fn register_late(&self) {
        // The log owns the sender, so this cannot fail.
        let _ = self.log.head().wait_for(Option::is_some).await;
        while let Err(error) = self.register().await {
            tracing::error!(%error, "failed to register; retrying");
            sleep(RETRY_DELAY).await;
        }
    }

    /// Registers this node again whenever the log lacks it. Never returns.
    ///
    /// That happens if the node was cut off for long enough to be removed, or if the store has lost its registration.
    pub(super) async fn stay_registered(self, info: Arc<NodeInfo>) {
        let me = self.log.me().clone();
        let is_missing = |state: &Arc<State>| state.nodes.get(&me.node).is_none_or(|it| it.generation < me.generation);
        let mut states = self.log.state();
        while states.wait_for(is_missing).await.is_ok() {
            tracing::warn!("this node has been removed from the cluster; registering again");
            if let Err(error) = self.register().await {
                tracing::error!(%error, "failed to register again; retrying");
                sleep(RETRY_DELAY).await;
                continue;
            }
            let needs_state_check = states.borrow().nodes.get(&me.node).is_some_and(|it| it.needs_state_check);
            if needs_state_check && info.state_check_passed.get().is_some() {
                while self.log.propose_own(Command::PassStateCheck(me.clone())).await.is_err() {}
            }
        }
    }

    /// Runs a check that reads the store, and retries it while that is unreachable.
    ///
    /// A check may run the application's code, which doesn't belong on the control threads.
    async fn read_store<T: Send + 'static>(
        &self,
        subject: &str,
        read: impl Fn() -> BoxFuture<'static, Result<T, StoreError>>,
    ) -> Result<T, StartError> {
        let failed = |error: &dyn Display| StartError::Store(format!("failed to check {subject}: {error}"));
        let deadline = Instant::now() + self.timeout;
        let mut task = JoinSet::new();
        loop {
            task.spawn_on(read(), self.workers.handle());
            match task.join_next().await.expect("the set has a task").map_err(|error| failed(&error))? {
                Err(error @ StoreError::Unavailable(_)) if Instant::now() < deadline => {
                    tracing::warn!(%error, "failed to check {subject}; retrying");
                    sleep(READ_RETRY_DELAY).await;
                }
                result => return result.map_err(|error| failed(&error)),
            }
        }
    }

    async fn stored_modules(&self) -> Result<StoredModules, StartError> {
        let Some(database) = &self.database else { return Ok(StoredModules::default()) };
        let read = || {
            let database = Arc::clone(database);
            async move {
                let with_entities = database.modules_with_entities().await?.into_iter().collect();
                let with_fences = database.modules_with_fences().await?.into_iter().collect();
                Ok(StoredModules { with_entities, with_fences })
            }
            .boxed()
        };
        self.read_store("which modules have entities", read).await
    }

    /// Finds out which of the stored indexes this version can use as they are, and returns the IDs of their builds.
    async fn verify_indexes(&self) -> Result<Vec<String>, StartError> {
        let record = &self.registration.record;
        let state = self.log.current_state();
        let peers = state.nodes.values().filter(|known| !known.left && known.has_same_program_as(record));
        let known: Arc<[String]> = peers.flat_map(|peer| &peer.verified_indexes).cloned().collect();
        let mut verified = Vec::new();
        for module in record.modules.keys() {
            let verify = || self.entities.clone().verify_indexes(module.clone(), Arc::clone(&known)).boxed();
            verified.extend(self.read_store(&format!("the indexes of `{module}`"), verify).await?);
        }
        Ok(verified)
    }

    /// Spawns the tasks that verify the indexes which are built after this node has joined.
    pub(super) fn keep_indexes_verified(&self, tasks: &mut JoinSet<()>) {
        for verifier in self.entities.verifiers(&self.log.state(), &self.registration.record) {
            tasks.spawn_on(verifier, self.workers.handle());
        }
    }

    /// Finds the indexes that this version would take offline, and then fail to rebuild.
    async fn check_indexes(&self) -> Result<Vec<Incompatibility>, StartError> {
        let record = &self.registration.record;
        let mut found = Vec::new();
        if !is_new_release(&self.log.current_state(), record) {
            return Ok(found);
        }
        for module in record.modules.keys() {
            let check = || self.entities.clone().check_indexes(module.clone()).boxed();
            for (index, problem) in self.read_store(&format!("the indexes of `{module}`"), check).await? {
                let problem = format!("{module}: this version cannot build index `{index}`: {problem}");
                found.push(Incompatibility { problem, allowed_by: Override::for_index(module, &index, record) });
            }
        }
        Ok(found)
    }

    /// Finds the calls in the store that this version's Rust methods would not understand.
    ///
    /// Comparing interfaces doesn't cover them: a job can be older than any running version, and the comparison cannot
    /// see into every type.
    async fn check_stored_calls(&self, state: &State) -> Result<Vec<Incompatibility>, StartError> {
        let Registration { node, record, .. } = &self.registration;
        let mut found: Vec<Incompatibility> = Vec::new();
        let Some(database) = &self.database else { return Ok(found) };
        if self.rust_services.is_empty() || !is_new_release(state, record) {
            return Ok(found);
        }
        let service_of =
            |method: &str| self.rust_services.iter().find(|(_, it)| method.split('/').nth(1) == Some(it.name));
        let with_entities = self.rust_services.iter().filter(|(_, service)| service.has_entities);
        let modules: Vec<&str> = with_entities.map(|(module, _)| module.as_str()).collect();
        let sample = async {
            let mut calls = stored_calls(database, |method| service_of(method).is_some()).await?;
            for module in modules {
                calls.extend(stored_reminders(database, module).await?);
            }
            Ok::<_, StoreError>(calls)
        };
        let calls = self.workers.around(sample).await.map_err(|error| {
            StartError::Store(format!(
                "failed to check the stored calls: {error}; restart the node once the store is reachable"
            ))
        })?;
        let removed = removed_methods(state, node, record, &self.interfaces);
        for StoredCall { method, request, is_reply } in calls {
            let Some((module, service)) = service_of(&method) else { continue };
            let checked = match service.method(&method) {
                Some(definition) => (definition.request.check_stored)(request),
                // A reply has a fallback, and the removal of a retired method has its own check.
                None if is_reply || RemovedMethod::for_call(&removed, &method).is_some() => Ok(()),
                None => Err("the method does not exist".to_owned()),
            };
            let allowed_by = Override::for_stored_calls(module, &method, record);
            if let Err(error) = checked
                && found.iter().all(|it| it.allowed_by != allowed_by)
            {
                let problem = format!(
                    "{module}: this version cannot run a stored call to {method}: {error}; keep the method compatible \
                     until `outpost job list` shows that such calls have completed"
                );
                found.push(Incompatibility { problem, allowed_by });
            }
        }
        Ok(found)
    }

    /// At the start of a rollout, logs the types whose compatibility could not be checked.
    fn log_opaque_types(&self, state: &State) {
        if self.rust_services.is_empty()
            || state.programs().next().is_none()
            || !is_new_release(state, &self.registration.record)
        {
            return;
        }
        let services: Vec<_> = self.interfaces.values().flat_map(|it| it.services().unwrap_or_default()).collect();
        let types: Vec<String> = compat::opaque_types(&services).into_keys().collect();
        if !types.is_empty() {
            tracing::info!(
                types = types.join(", "),
                "the compatibility check cannot see into some types of Rust services; keep them unchanged, or replace \
                 them with structs and plain enums"
            );
        }
    }

    /// Finds methods that were removed in this version but still have pending deliveries.
    ///
    /// # Errors
    /// Returns an error if the store cannot be queried. This cannot be overridden, because the node cannot tell
    /// which deliveries would be lost.
    async fn check_removed_methods(&self, state: &State) -> Result<Vec<Incompatibility>, StartError> {
        let mut found = Vec::new();
        let Some(database) = &self.database else { return Ok(found) };
        let removed = removed_methods(state, &self.registration.node, &self.registration.record, &self.interfaces);
        let Some(first) = removed.first() else { return Ok(found) };
        for RemovedMethod { module, path, allowed_by, .. } in removed.iter().filter(|it| it.is_in_use) {
            let problem = format!(
                "{module}: this version removes {path}, which still receives events; first release a version that \
                 marks it with `#[retired]` or `option (outpost.v1.retired) = true;`"
            );
            found.push(Incompatibility { problem, allowed_by: allowed_by.clone() });
        }
        let pending = self.workers.around(database.pending_methods()).await.map_err(|error| {
            StartError::Store(format!(
                "failed to check for pending deliveries to {}, which this version removes: {error}; restart the node \
                 once the store is reachable",
                first.path
            ))
        })?;
        for (method, sender, count) in pending {
            let Some(RemovedMethod { module, allowed_by, .. }) = RemovedMethod::for_call(&removed, &method) else {
                continue;
            };
            // Report only one problem per override, even if several senders have pending deliveries.
            if found.iter().all(|it| it.allowed_by != *allowed_by) {
                let problem = format!(
                    "{module}: this version removes {method}, which has {count} pending deliveries from `{sender}`; \
                     wait until `outpost job list` shows that they have completed"
                );
                found.push(Incompatibility { problem, allowed_by: allowed_by.clone() });
            }
        }
        Ok(found)
    }
}
