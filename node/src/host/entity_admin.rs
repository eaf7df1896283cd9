//! Interfaces that the admin API uses to inspect and import a module's entities.

use std::fmt;

use outpost_proto::admin::v1 as admin;

use super::{deliveries::DeliverySelector, inbox::CommandQueue};
use crate::BoxError;

/// Administrative access to the entities of one shard. These methods never run module code.
pub(crate) trait EntityAdmin: fmt::Debug + Send + Sync {
    /// Returns the number of entities in memory.
    fn entities(&self) -> u64;
    /// Returns `true` if the entities persist their `DEDUPE` responses when a store is configured.
    fn caches_responses(&self) -> bool;
    fn imports(&self) -> &CommandQueue<Import>;
}

/// Administrative access to a module's rows in the store. These methods never run module code.
///
/// The `recorded` argument is the store ID recorded in the placement log. Errors are boxed because this layer does not
/// depend on the store's error type.
#[async_trait::async_trait]
pub(crate) trait StoreAdmin: fmt::Debug + Send + Sync {
    async fn entities(
        &self,
        recorded: Option<&str>,
        request: &admin::EntitiesRequest,
    ) -> Result<admin::EntitiesResponse, BoxError>;

    /// Lists the deliveries that exist only in the store: failed calls and upcoming reminders.
    ///
    /// The returned entries do not have their shard filled in.
    async fn deliveries(
        &self,
        recorded: Option<&str>,
        selection: &DeliverySelector,
        limit: usize,
    ) -> Result<admin::DeliveriesResponse, BoxError>;
}

/// An operator request to import entities into a shard.
#[derive(Debug)]
pub(crate) enum Import {
    /// Inserts the entities that are not in the store yet, and replaces existing ones if `overwrite` is set. Importing
    /// an entity with no state deletes it.
    Put { entities: Vec<admin::StoredEntity>, overwrite: bool },
    /// Checks that the module can deserialize the entities, without writing them.
    Check(Vec<admin::StoredEntity>),
}
