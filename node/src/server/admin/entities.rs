//! Serves the requests about the entities in the store. A read asks this node's store. A write goes to the entity's owner.

use std::{collections::BTreeMap, time::Duration};

use outpost_placement::{Notice, State};
use outpost_proto::{
    admin::v1::{
        DeliveriesRequest, DeliveriesResponse, EntitiesRequest, EntitiesResponse, PutEntitiesRequest,
        PutEntitiesResponse,
    },
    id::ModuleName,
    shard::MAX_KEY,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{AdminError, Operators, reports, with_reason};
use crate::{
    host::{census::Catalog, deliveries::Selection},
    security::Operator,
};

/// The time for which one entry of the audit log stands for all pages of an import.
const AUDITED_FOR: Duration = Duration::from_secs(60);

/// The imports that the audit log has got lately, by their operator and their text.
#[derive(Debug, Default)]
pub(super) struct RecentImports(Mutex<BTreeMap<(Option<String>, String), Instant>>);

impl RecentImports {
    fn has(&self, asker: &Operator, text: &str) -> bool {
        let mut recent = self.0.lock();
        recent.retain(|_, at| at.elapsed() < AUDITED_FOR);
        recent.contains_key(&(asker.name.clone(), text.to_owned()))
    }

    fn add(&self, asker: &Operator, text: String) {
        self.0.lock().insert((asker.name.clone(), text), Instant::now());
    }
}

fn recorded(state: &State) -> Option<&str> {
    state.store.as_ref().map(|store| &*store.id)
}

impl Operators {
    /// Finds a module whose entities are in the store.
    fn stored_module(&self, asker: &Operator, state: &State, name: &str) -> Result<ModuleName, AdminError> {
        let (module, declared) = self.module(state, name)?;
        asker.may_change(&module)?;
        if declared.uses_store { Ok(module) } else { Err(AdminError::NotStored(module)) }
    }

    fn catalog(&self, module: &str) -> Result<&dyn Catalog, AdminError> {
        self.facts
            .catalog(module)
            .ok_or_else(|| AdminError::Store("this node has no store; ask another node".to_owned()))
    }

    pub(super) async fn read_entities(
        &self,
        asker: &Operator,
        request: &EntitiesRequest,
    ) -> Result<EntitiesResponse, AdminError> {
        let state = self.state();
        self.stored_module(asker, &state, &request.module)?;
        let listed = self.catalog(&request.module)?.entities(recorded(&state), request).await;
        listed.map_err(|error| AdminError::Store(error.to_string()))
    }

    /// Lists the deliveries of a module: those that the owners of its shards know, and those that only the store knows.
    pub(super) async fn list_deliveries(
        &self,
        asker: &Operator,
        request: &DeliveriesRequest,
    ) -> Result<DeliveriesResponse, AdminError> {
        let state = self.state();
        let (module, declared) = self.module(&state, &request.module)?;
        asker.may_change(&module)?;
        let mut listed = reports::deliveries(&self.facts, &self.view, request).await;
        if !declared.uses_store {
            return Ok(listed);
        }
        let selection = Selection::new(request.filter.as_ref(), request.only_dead_letters);
        let limit = reports::MAX_LISTED.min(request.limit as usize);
        let stored = self.catalog(module.as_str())?.deliveries(recorded(&state), &selection, limit).await;
        let mut stored = stored.map_err(|error| AdminError::Store(error.to_string()))?;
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
        asker: &Operator,
        request: &PutEntitiesRequest,
    ) -> Result<PutEntitiesResponse, AdminError> {
        let module = self.stored_module(asker, &self.state(), &request.module)?;
        if let Some(bad) = request.entities.iter().find(|entity| !(1..=MAX_KEY).contains(&entity.key.len())) {
            return Err(AdminError::BadKey(bad.key.len()));
        }
        if !request.check_only {
            self.audit_put(asker, module, request).await?;
        }
        let done = reports::put(&self.facts, &self.view, request).await;
        if let Some(refusal) = done.refusals.into_iter().next() {
            return Err(AdminError::BadEntity(refusal));
        }
        if done.handled < request.entities.len() as u64 {
            let problem = done.problems.into_iter().next().unwrap_or_else(|| "a shard is not served now".to_owned());
            return Err(AdminError::Store(problem));
        }
        Ok(PutEntitiesResponse { written: done.written })
    }

    async fn audit_put(
        &self,
        asker: &Operator,
        module: ModuleName,
        request: &PutEntitiesRequest,
    ) -> Result<(), AdminError> {
        let deleted = request.entities.iter().filter(|entity| entity.state.is_none()).count();
        // A key may name a person, and the log keeps it for a long time.
        let (kind, what) = match deleted {
            0 if request.overwrite => ("entity-import", "import entities, and to replace those that exist,".to_owned()),
            0 => ("entity-import", "import entities".to_owned()),
            count => ("entity-deletion", format!("delete {count} of the entities")),
        };
        let text = with_reason(format!("an operator asks to {what} in {module}"), &request.reason);
        if deleted > 0 || !self.imports.has(asker, &text) {
            let notice = Notice { module, kind: kind.to_owned(), text: text.clone() };
            self.announce(asker, request.author.clone(), notice).await?;
            self.imports.add(asker, text);
        }
        Ok(())
    }
}
