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

mod catalog;
mod collection;
mod delete_hook;
mod deleter;
mod entities;
mod erased;
mod error;
mod eviction;
mod export;
mod filter;
mod follow;
mod import;
mod index;
mod job_queue;
mod live;
mod live_query;
mod memory;
mod metadata;
mod method;
mod model;
mod notices;
mod ordered;
mod outbox;
mod output_gate;
mod page;
mod page_token;
mod plan;
mod purge;
mod queries;
mod query;
mod queues_module;
mod recall;
mod receivers;
mod registration;
mod row_fields;
mod row_index;
mod run_to_end;
mod sizes;
mod snapshot;
mod storage;
mod store_health;
mod sweep;
mod table;
mod transaction;
mod turn;
mod value;
mod value_text;
mod versions;

pub(crate) use catalog::StoreCatalog;
pub use collection::{Collection, CollectionValue};
pub use deleter::{DeletionProgress, PrefixDeleter};
pub use entities::KeyedService;
pub use index::Index;
pub use job_queue::JobQueue;
pub use method::{EntityService, read_entity, write_entity};
pub(crate) use model::ProgramModels;
pub use ordered::{AsComponent, Component, IndexValue};
pub use outbox::{Outbox, Publication, Topic};
pub use page::Page;
pub use queries::Queries;
pub use query::Query;
pub use receivers::{HasMethod, Receivers, Receives};
pub use registration::{EntityServer, GeneratedServers, WithServices};
pub use value::{DetachedEntity, Entity, EntityState};
pub use versions::Versions;
