//! Entities (virtual actors): per-key state with transactional methods.
//!
//! ```text
//! call ─▶ table: the key's cell ─▶ its lock ─▶ storage: load ─▶ run method on a copy ─┬─ Ok:  commit the copy
//!            ▲                                                                        └─ Err: drop the copy
//!            └─ eviction: idle, or over the memory limit
//! ```
//!
//! An entity is just an entry in its shard's table, and has no task, mailbox or timer of its own. The table is
//! registered as the shard's state, so moves, splits and checkpoints handle it like any other module state.

mod catalog;
mod durable;
mod entities;
mod error;
mod eviction;
mod import;
mod live;
mod memory;
mod outbox;
mod recall;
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
