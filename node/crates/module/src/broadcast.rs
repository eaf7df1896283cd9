//! In-memory pub/sub that delivers broadcast messages to subscribers on any node. Messages are not persisted.
//!
//! ```text
//! send ─▶ topic ─┬─▶ inbox of each local subscriber
//!                └─▶ feed of each subscribed node ═══▶ follower ─▶ topic ─▶ remote inboxes
//!                                                 ◀═══ keys that the node subscribes to
//! ```
//! Subscriptions are owned by the subscriber's node, which resends them to a peer every time it connects.
//!
//! **Invariant (INV-19):** a subscriber receives every message sent after it subscribed, and any missed message is
//! followed by a gap notification. All subscribers on a node share a single memory limit for unread messages.

mod backlog;
pub mod feed;
pub mod follower;
pub mod hub;
pub mod inbox;
pub(crate) mod parameter;
mod shared_read;
mod source;
pub mod topic;
mod unread;
pub mod watcher;
