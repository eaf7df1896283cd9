//! Gives operators access to the entities of a module.

use std::fmt;

use outpost_proto::admin::v1 as admin;

use super::{deliveries::Selection, inbox::Inbox};
use crate::BoxError;

/// The operators' view of the entities of one shard. Runs no code of the module.
pub(crate) trait Census: fmt::Debug + Send + Sync {
    /// Returns the number of entities in memory.
    fn entities(&self) -> u64;
    /// Returns whether the entities save the responses of their `DEDUPE` methods, if they have a store.
    fn caches_responses(&self) -> bool;
    fn imports(&self) -> &Inbox<Import>;
}

/// The operators' view of a module's rows in the node's store. Runs no code of the module.
///
/// `recorded` is the id of the cluster's store. The errors are the store's, whose type this layer does not know.
#[async_trait::async_trait]
pub(crate) trait Catalog: fmt::Debug + Send + Sync {
    async fn entities(
        &self,
        recorded: Option<&str>,
        request: &admin::EntitiesRequest,
    ) -> Result<admin::EntitiesResponse, BoxError>;

    /// Returns the deliveries that only the store knows, without their shards: failed calls, and upcoming reminders.
    async fn deliveries(
        &self,
        recorded: Option<&str>,
        selection: &Selection,
        limit: usize,
    ) -> Result<admin::DeliveriesResponse, BoxError>;
}

/// An operator's order for the entities of a shard.
#[derive(Debug)]
pub(crate) enum Import {
    /// Writes entities that the store lacks. With `overwrite`, replaces the others. An entity without a state is deleted.
    Put { entities: Vec<admin::StoredEntity>, overwrite: bool },
    /// Checks that the module can read the entities.
    Check(Vec<admin::StoredEntity>),
}
