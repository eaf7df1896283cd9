//! Deletes every entity with a key prefix, such as those of one tenant.
//!
//! ```text
//! deleter: records the request ─▶ purge: each shard removes its share ─▶ delete_hook: an entity's last calls
//! ```

pub mod delete_hook;
pub(crate) mod deleter;
pub(crate) mod purge;
