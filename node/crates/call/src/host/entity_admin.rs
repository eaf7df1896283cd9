//! Interfaces that the admin API uses to inspect and import a module's entities.

use std::fmt;

use outpost_core::BoxError;
use outpost_proto::admin::v1 as admin;
use tonic::Status;

use super::{deliveries::DeliverySelector, inbox::CommandQueue};

/// Administrative access to the entities of one shard. These methods never run module code.
pub trait EntityAdmin: fmt::Debug + Send + Sync {
    /// Returns the number of entities in memory.
    fn entities(&self) -> u64;
    fn imports(&self) -> &CommandQueue<Import>;
}

/// Administrative access to a module's rows in the store. These methods never run module code.
///
/// The `recorded` argument is the store ID recorded in the placement log. Errors are boxed because this layer does not
/// depend on the store's error type.
#[async_trait::async_trait]
pub trait StoreAdmin: fmt::Debug + Send + Sync {
    async fn entities(&self, request: &admin::EntitiesRequest) -> Result<admin::EntitiesResponse, BoxError>;

    /// Lists the deliveries that exist only in the store: failed calls and upcoming reminders.
    ///
    /// The returned entries do not have their shard filled in.
    async fn deliveries(
        &self,
        selection: &DeliverySelector,
        limit: usize,
    ) -> Result<admin::DeliveriesResponse, BoxError>;

    /// Returns access to the module's indexes and collections, or `None` if it has no entities.
    fn browser(&self) -> Option<&dyn DataBrowser>;

    fn has_delete_hook(&self) -> bool;
}

/// Read-only access to a module's indexes and collections. These methods never run module code.
#[async_trait::async_trait]
pub trait DataBrowser: fmt::Debug + Send + Sync {
    async fn schema(&self) -> Result<admin::SchemaResponse, Status>;
    async fn query(&self, request: &admin::QueryEntitiesRequest) -> Result<admin::QueryEntitiesResponse, Status>;
    async fn rows(&self, request: &admin::RowsRequest) -> Result<admin::RowsResponse, Status>;
    async fn measure(&self, request: &admin::MeasureRequest) -> Result<admin::MeasureResponse, Status>;
}

/// An operator request to import entities into a shard.
///
/// `allowed_fields` names the fields that a state or row may have although its type doesn't.
#[derive(Debug)]
pub enum Import {
    /// Inserts the entities that are not in the store yet, and replaces existing ones if `overwrite` is set. Importing
    /// an entity with no state deletes it. `id` identifies the import across requests.
    Put { entities: Vec<admin::StoredEntity>, allowed_fields: Vec<String>, overwrite: bool, id: Vec<u8> },
    /// Checks that the module can deserialize the entities and their rows, without writing them.
    Check { entities: Vec<admin::StoredEntity>, allowed_fields: Vec<String> },
}
