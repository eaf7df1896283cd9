//! Admin API handlers for stored entities and deliveries.
//!
//! Reads go directly to this node's store, while writes are routed to the node that owns the entity.

use std::time::Duration;

use indexmap::IndexMap;
use outpost_call::host::{
    deliveries::DeliverySelector,
    entity_admin::{DataBrowser, StoreAdmin},
};
use outpost_placement::{Notice, State};
use outpost_proto::{
    admin::v1::{
        DeliveriesRequest, DeliveriesResponse, EntitiesRequest, EntitiesResponse, PutEntitiesRequest,
        PutEntitiesResponse,
    },
    id::ModuleName,
    shard::MAX_KEY,
};
use outpost_security::Operator;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::{AdminError, AdminService, reports, with_reason};

/// Time window during which all pages of an import share a single audit log entry.
const AUDIT_WINDOW: Duration = Duration::from_secs(60);
/// Maximum duration of a request that waits for the store. This is shorter than the CLI's timeout, whose message would
/// blame the node.
pub(super) const STORE_TIMEOUT: Duration = Duration::from_secs(9);
/// Maximum length of an import ID, in bytes.
const MAX_IMPORT_ID: usize = 32;

/// Imports that were recently recorded in the audit log, keyed by operator name and entry text.
#[derive(Debug, Default)]
pub(super) struct RecentImports(Mutex<IndexMap<(Option<String>, String), Instant>>);

impl RecentImports {
    fn has(&self, operator: &Operator, text: &str) -> bool {
        let mut recent = self.0.lock();
        recent.retain(|_, at| at.elapsed() < AUDIT_WINDOW);
        recent.contains_key(&(operator.name.clone(), text.to_owned()))
    }

    fn add(&self, operator: &Operator, text: String) {
        self.0.lock().insert((operator.name.clone(), text), Instant::now());
    }
}

pub(super) async fn with_store_timeout<T>(request: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(STORE_TIMEOUT, request).await.map_err(|_| AdminError::StoreTimeout(STORE_TIMEOUT))?
}

impl AdminService {
    /// Looks up a durable module and checks that the operator is allowed to change it.
    pub(super) fn stored_module(
        &self,
        operator: &Operator,
        state: &State,
        name: &str,
    ) -> Result<ModuleName, AdminError> {
        let (module, declared) = self.module(state, name)?;
        operator.may_change(&module)?;
        if declared.uses_store { Ok(module) } else { Err(AdminError::NotDurable(module)) }
    }

    fn catalog(&self, module: &str) -> Result<&dyn StoreAdmin, AdminError> {
        self.node_info.catalog(module).ok_or(AdminError::NoStore)
    }

    /// Returns access to a module's indexes and collections, if the operator is allowed to read its entities.
    pub(super) fn browser(&self, operator: &Operator, name: &str) -> Result<&dyn DataBrowser, AdminError> {
        let state = self.state();
        let module = self.stored_module(operator, &state, name)?;
        self.catalog(name)?.browser().ok_or(AdminError::NotDurable(module))
    }

    pub(super) async fn read_entities(
        &self,
        operator: &Operator,
        request: &EntitiesRequest,
    ) -> Result<EntitiesResponse, AdminError> {
        let state = self.state();
        self.stored_module(operator, &state, &request.module)?;
        let listed = self.catalog(&request.module)?.entities(request).await;
        listed.map_err(|error| AdminError::Store(format!("failed to read from the store: {error}")))
    }

    /// Lists a module's deliveries, combining the shard owners' in-memory deliveries with any that exist only in the
    /// store.
    pub(super) async fn list_deliveries(
        &self,
        operator: &Operator,
        request: &DeliveriesRequest,
    ) -> Result<DeliveriesResponse, AdminError> {
        let state = self.state();
        let (module, declared) = self.module(&state, &request.module)?;
        operator.may_change(&module)?;
        let mut listed = reports::deliveries(&self.node_info, &self.view, request).await;
        match self.list_selected_jobs(&module, request).await {
            Ok(jobs) => reports::merge(&mut listed, jobs, request),
            Err(error) => listed.problems.push(error.to_string()),
        }
        if !declared.uses_store {
            return Ok(listed);
        }
        let selection = DeliverySelector::new(request.filter.as_ref(), request.only_dead_letters);
        let limit = reports::MAX_LISTED.min(request.limit as usize);
        let stored = self.catalog(module.as_str())?.deliveries(&selection, limit).await;
        let mut stored =
            stored.map_err(|error| AdminError::Store(format!("failed to read from the store: {error}")))?;
        let shards = state.shards.of(module.as_str());
        for delivery in &mut stored.deliveries {
            let shard = shards.iter().find(|(_, range)| range.contains(&delivery.key));
            delivery.shard = shard.map_or(&module, |(shard, _)| shard).to_string();
        }
        reports::merge(&mut listed, stored, request);
        Ok(listed)
    }

    pub(super) async fn write_entities(
        &self,
        operator: &Operator,
        request: &PutEntitiesRequest,
    ) -> Result<PutEntitiesResponse, AdminError> {
        let module = self.stored_module(operator, &self.state(), &request.module)?;
        if let Some(bad) = request.entities.iter().find(|entity| !(1..=MAX_KEY).contains(&entity.key.len())) {
            return Err(AdminError::InvalidKeyLength(bad.key.len()));
        }
        let needs_id = request.entities.iter().any(|entity| entity.has_more_rows || entity.is_continuation);
        if !(usize::from(needs_id)..=MAX_IMPORT_ID).contains(&request.import_id.len()) {
            return Err(AdminError::InvalidImportId { len: request.import_id.len(), limit: MAX_IMPORT_ID });
        }
        if !request.check_only {
            self.audit_put(operator, module, request).await?;
        }
        let done = reports::put(&self.node_info, &self.view, request).await;
        // Nodes only handle the entities that they own, so the write is complete once every entity is accounted for,
        // even if some nodes didn't respond.
        if let Some(refusal) = done.refusals.into_iter().next() {
            return Err(AdminError::InvalidEntity(refusal));
        }
        if done.handled < request.entities.len() as u64 {
            let problem = done
                .problems
                .into_iter()
                .next()
                .unwrap_or_else(|| "one of the module's shards is currently unavailable".to_owned());
            return Err(AdminError::Store(problem));
        }
        Ok(PutEntitiesResponse { written: done.written })
    }

    async fn audit_put(
        &self,
        operator: &Operator,
        module: ModuleName,
        request: &PutEntitiesRequest,
    ) -> Result<(), AdminError> {
        let deleted =
            request.entities.iter().filter(|entity| entity.state.is_none() && !entity.is_continuation).count();
        // Entity keys are left out of the entry because they may contain personal data and the audit log is long-lived.
        let (kind, what) = match deleted {
            0 if request.overwrite => ("entity-import", "import entities (overwriting existing ones)".to_owned()),
            0 => ("entity-import", "import entities".to_owned()),
            count => ("entity-deletion", format!("delete {count} {}", if count == 1 { "entity" } else { "entities" })),
        };
        let text = with_reason(format!("operator requested to {what} in {module}"), &request.reason);
        // An import arrives as many pages, which share one entry. Deletions are always recorded.
        if deleted > 0 || !self.imports.has(operator, &text) {
            let notice = Notice { module, kind: kind.to_owned(), text: text.clone() };
            self.announce(operator, request.author.clone(), notice).await?;
            self.imports.add(operator, text);
        }
        Ok(())
    }
}
