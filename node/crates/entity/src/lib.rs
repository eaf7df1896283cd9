//! Entities (virtual actors): per-key state with transactional methods.
//!
//! ```text
//! call ─▶ table: the key's cell ─▶ its lock ─▶ storage: load ─▶ run method on a copy ─┬─ Ok:  commit the copy
//!            ▲                                                                        └─ Err: drop the copy
//!            └─ eviction: idle, or over the memory limit
//! ```
//!
//! An entity is just an entry in its shard's table, and has no task, mailbox or timer of its own. The table is
//! registered as the shard's state, so moves and splits handle it like any other module state.
//!
//! A durable entity's commit also writes its index entries and collection rows. Queries read those from the store, and
//! never touch the table.
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.
//! It may use `outpost-module` and the crates below that, but not the server.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "`pub` means shared with the node's other crates"
)]

mod catalog;
pub mod deletion;
pub mod delivery;
pub mod entities;
mod erased;
mod error;
mod eviction;
mod export;
mod import;
mod instance;
mod memory;
mod metadata;
mod model;
pub mod query;
pub mod registration;
mod snapshot;
mod table;
mod transaction;
mod value;
mod versions;

pub use catalog::StoreCatalog;
pub use delivery::{events::start_dispatcher, sample::stored_reminders};
pub use entities::KeyedService;
pub use model::{DurableModule, ProgramModels};
pub use query::{
    Query,
    collection::{Collection, CollectionValue},
    index::Index,
    notices::entity_changes,
    ordered::{AsComponent, Component, IndexValue},
    page::Page,
    queries::Queries,
};
pub use registration::{EntityServer, GeneratedServers, WithServices};
pub use transaction::method::{EntityService, read_entity, write_entity};
pub use value::{DetachedEntity, Entity, EntityState};
pub use versions::Versions;
