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
pub(crate) mod feed;
pub(crate) mod follower;
pub(crate) mod hub;
pub(crate) mod inbox;
mod shared_read;
mod source;
pub(crate) mod topic;
mod unread;
pub(crate) mod watcher;
