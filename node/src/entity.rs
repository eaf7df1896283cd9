//! Gives each key of a module its own state, and runs each method that may change it as a transaction.
//!
//! ```text
//! call ─▶ table: the key's cell ─▶ its lock ─▶ storage: load ─▶ the method, on a copy ─┬─ Ok:  commit, to the store if durable
//!            ▲                                                                         └─ Err: drop the copy
//!            └─ eviction: idle, or over the memory limit
//! ```
//!
//! An entity is an entry in the table of its shard. It has no task, no mailbox and no timer. The table is the shard's
//! state, so it moves, splits and is checkpointed like any other.

mod catalog;
mod durable;
mod entities;
mod error;
mod eviction;
mod import;
mod live;
mod memory;
mod outbox;
mod run_to_end;
mod sizes;
mod snapshot;
mod storage;
mod store_health;
mod table;
mod transaction;
mod turn;
mod value;
mod versions;

pub(crate) use catalog::StoreCatalog;
pub use durable::{Durable, DurableMap};
pub use entities::{Entities, KeyedService};
pub use outbox::{Outbox, Publication, Topic};
pub use turn::EntityService;
pub use value::{DetachedEntity, Entity, EntityState};
pub use versions::Versions;
