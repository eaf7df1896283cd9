//! Admin API handlers that delete, list and release key prefixes.
//!
//! A deletion is recorded in the store, where the owner of each shard finds it, so any node with a store can serve these
//! requests.

use std::collections::BTreeSet;

use outpost_jobs::deletion::{PrefixScope, admin::StorePrefixes};
use outpost_placement::Notice;
use outpost_proto::{
    admin::v1::{DeletionsRequest, DeletionsResponse, PrefixRequest, PrefixResponse},
    delivery::JOBS_MODULE,
    id::ModuleName,
    shard::Key,
};
use outpost_security::Operator;
use tonic::Status;

use super::{AdminError, AdminService, with_reason};

const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 1000;
/// Maximum number of modules that an audit log entry lists by name.
const MAX_AUDITED_MODULES: usize = 8;

impl AdminService {
    /// Returns the name that stands for all jobs, if the program has jobs and the operator may change all of them.
    fn jobs_module(&self, operator: &Operator) -> Option<ModuleName> {
        let has_jobs = self.node_info.jobs.get()?.has_method_jobs;
        (has_jobs && operator.may_change_all().is_ok())
            .then(|| ModuleName::parse(JOBS_MODULE).expect("the name is valid"))
    }

    /// Returns the named durable modules or, if `names` is empty, all of those that the operator may change.
    fn durable_modules(&self, operator: &Operator, names: &[String]) -> Result<BTreeSet<ModuleName>, AdminError> {
        let state = self.state();
        if !names.is_empty() {
            let find = |name: &String| match self.jobs_module(operator) {
                Some(jobs) if name == JOBS_MODULE => Ok(jobs),
                _ => self.stored_module(operator, &state, name),
            };
            return names.iter().map(find).collect();
        }
        let mut modules = BTreeSet::new();
        for (module, declared) in state.declared() {
            if declared.uses_store && operator.may_change(module).is_ok() {
                modules.insert(module.clone());
            }
        }
        modules.extend(self.jobs_module(operator));
        if modules.is_empty() { Err(AdminError::NoDurableModules) } else { Ok(modules) }
    }

    /// Returns the modules that a change applies to, and checks that the operator may change all of them.
    fn changed_modules(&self, operator: &Operator, names: &[String]) -> Result<BTreeSet<ModuleName>, AdminError> {
        // Skipping the other modules would leave some of the data behind without the operator noticing.
        if names.is_empty() {
            operator.may_change_all()?;
        }
        self.durable_modules(operator, names)
    }

    /// Returns access to the prefixes of `modules` and, if `is_cluster_wide` is set, of modules that aren't running.
    fn prefixes(&self, modules: &BTreeSet<ModuleName>, is_cluster_wide: bool) -> Result<StorePrefixes, AdminError> {
        let mut scope =
            PrefixScope { cluster: is_cluster_wide.then(|| self.view.log.state()), ..PrefixScope::default() };
        for module in modules.iter().map(ModuleName::as_str) {
            scope.add(module, self.node_info.catalog(module).is_some_and(|catalog| catalog.has_delete_hook()));
        }
        let clock = self.view.log.clock().clone();
        Ok(StorePrefixes::new(&self.runner()?.store, scope, clock))
    }

    pub(super) async fn start_deletion(
        &self,
        operator: &Operator,
        request: &PrefixRequest,
    ) -> Result<PrefixResponse, Status> {
        let modules = self.changed_modules(operator, &request.modules)?;
        let prefixes = self.prefixes(&modules, request.modules.is_empty())?;
        prefixes.check(&request.prefix)?;
        self.audit_prefix(operator, request, &modules, "prefix-deletion", "delete a key prefix").await?;
        prefixes.delete(&request.prefix).await?;
        Ok(PrefixResponse { modules: modules.iter().map(ToString::to_string).collect() })
    }

    pub(super) async fn release_deletion(
        &self,
        operator: &Operator,
        request: &PrefixRequest,
    ) -> Result<PrefixResponse, Status> {
        let mut modules = self.changed_modules(operator, &request.modules)?;
        let prefixes = self.prefixes(&modules, request.modules.is_empty())?;
        prefixes.check(&request.prefix)?;
        // Check the state first, so that a request that cannot succeed is not recorded in the audit log.
        let prefix = Key::new(&request.prefix);
        let running = self.prefixes(&modules, false)?;
        let Some(deletion) = running.list(Some(&request.prefix), 1).await?.deletions.pop() else {
            return Err(AdminError::PrefixNotDeleted(prefix).into());
        };
        if !deletion.pending_modules.is_empty() {
            return Err(AdminError::DeletionPending { prefix, modules: deletion.pending_modules }.into());
        }
        modules.retain(|module| deletion.modules.iter().any(|it| it == module.as_str()));
        self.audit_prefix(operator, request, &modules, "prefix-release", "release a deleted key prefix").await?;
        prefixes.release(&request.prefix).await?;
        Ok(PrefixResponse { modules: deletion.modules })
    }

    pub(super) async fn list_deletions(
        &self,
        operator: &Operator,
        request: &DeletionsRequest,
    ) -> Result<DeletionsResponse, Status> {
        let is_cluster_wide = request.modules.is_empty() && operator.may_change_all().is_ok();
        let prefixes = self.prefixes(&self.durable_modules(operator, &request.modules)?, is_cluster_wide)?;
        let limit = if request.limit == 0 { DEFAULT_LIMIT } else { MAX_LIMIT.min(request.limit as usize) };
        prefixes.list(request.prefix.as_deref(), limit).await
    }

    /// Records a request in the audit log. The prefix is left out, because it may contain personal data.
    async fn audit_prefix(
        &self,
        operator: &Operator,
        request: &PrefixRequest,
        modules: &BTreeSet<ModuleName>,
        kind: &str,
        action: &str,
    ) -> Result<(), AdminError> {
        let module = modules.first().ok_or(AdminError::NoDurableModules)?.clone();
        let scope = match modules.len() {
            0..=MAX_AUDITED_MODULES => outpost_proto::text::names(modules),
            count => format!("{count} modules"),
        };
        let text = with_reason(format!("operator requested to {action} in {scope}"), &request.reason);
        self.announce(operator, request.author.clone(), Notice { module, kind: kind.to_owned(), text }).await.map(drop)
    }
}
