//! Deletes every entity with a key prefix, such as those of one tenant.
//!
//! ```text
//! PrefixDeleter records the request ─▶ purge: each shard removes its share ─▶ delete_hook: an entity's last calls
//! ```

pub mod delete_hook;
pub(crate) mod purge;
