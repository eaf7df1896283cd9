//! Lets operators look at the entities of a shard, and give orders for them.

use std::fmt;

use outpost_proto::{admin::v1 as admin, shard::Key};

/// The view that operators have into the entities of a shard. Runs no code of the module.
pub(crate) trait Census: fmt::Debug + Send + Sync {
    /// Returns the number of entities in memory.
    fn entities(&self) -> u64;
    /// Returns the number of parked reminders.
    fn parked(&self) -> u64;
    /// Returns the next reminders of a selection, without their shard, and the number of all that it has.
    fn reminders(&self, selection: &Selection, limit: usize) -> (Vec<admin::Reminder>, u64);
    /// Returns the backlog of each method that the entities have sent calls to.
    fn backlogs(&self) -> Vec<admin::Backlog>;
    /// Returns whether the entities save the answers of their `DEDUPE` methods, if they have a store.
    fn keeps_answers(&self) -> bool;
    /// Leaves an order for the shard's own task.
    fn order(&self, order: Order);
}

/// The view that operators have into the rows of a module in the node's store. Runs no code of the module.
///
/// `recorded` is the id of the cluster's store. The errors are for people.
#[async_trait::async_trait]
pub(crate) trait Catalog: fmt::Debug + Send + Sync {
    async fn entities(
        &self,
        recorded: Option<&str>,
        request: &admin::EntitiesRequest,
    ) -> Result<admin::EntitiesResponse, String>;
    /// Returns the next reminders of one key or of all, without their shards, and their number.
    async fn reminders(
        &self,
        recorded: Option<&str>,
        key: Option<&Key>,
        limit: usize,
    ) -> Result<(Vec<admin::Reminder>, u64), String>;
    /// Returns the one-way calls and events that have failed, without their shards, and their number.
    async fn failed_calls(
        &self,
        recorded: Option<&str>,
        selection: &Selection,
        limit: usize,
    ) -> Result<(Vec<admin::Reminder>, u64), String>;
}

/// The saved calls that an operator asks about. The default is all.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selection {
    pub(crate) key: Option<Key>,
    /// The name of a reminder, or the path of the method of any other call.
    pub(crate) name: Option<String>,
    pub(crate) only_parked: bool,
}

/// The ways in which an operator ends the parking of a saved call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unpark {
    /// The call gets all of its attempts anew.
    Retry,
    Cancel,
    /// Deletes one-way calls and events, whether they are parked or not.
    Discard,
}

/// An operator's order for a shard.
#[derive(Debug)]
pub(crate) struct Order {
    pub(crate) action: Action,
    /// Gets the number of changed reminders or entities.
    pub(crate) done: tokio::sync::oneshot::Sender<Result<u64, OrderError>>,
}

/// The reason why an order was not carried out. The texts are for people.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OrderError {
    /// The module can't read an entity of the order.
    #[error("{0}")]
    Unreadable(String),
    /// The shard could not carry the order out now. The operator may give it again.
    #[error("{0}")]
    Failed(String),
}

#[derive(Debug)]
pub(crate) enum Action {
    Unpark(Selection, Unpark),
    /// Writes entities that the store lacks. With `overwrite`, replaces the others. An entity without a state is deleted.
    Put {
        entities: Vec<admin::StoredEntity>,
        overwrite: bool,
    },
    /// Checks that the module can read entities.
    Check(Vec<admin::StoredEntity>),
}
