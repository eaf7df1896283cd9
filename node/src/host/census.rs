//! Lets operators look at the entities of a shard, and give orders for its reminders.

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
    /// Leaves an order for the shard's own task.
    fn unpark(&self, order: UnparkOrder);
}

/// The reminders that an operator asks about. The default is all.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selection {
    pub(crate) key: Option<Key>,
    pub(crate) name: Option<String>,
    pub(crate) only_parked: bool,
}

/// The ways in which an operator ends the parking of a reminder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unpark {
    /// The reminder gets all of its attempts anew.
    Retry,
    Cancel,
}

/// An operator's order for the parked reminders of a shard.
#[derive(Debug)]
pub(crate) struct UnparkOrder {
    pub(crate) selection: Selection,
    pub(crate) action: Unpark,
    /// Gets the number of changed reminders, or an error for people.
    pub(crate) done: tokio::sync::oneshot::Sender<Result<u64, String>>,
}
