//! Carries the messages of live topics to their subscribers, on any node. Nothing is saved.
//!
//! ```text
//! send ─▶ topic ─┬─▶ inbox of each subscriber here
//!                └─▶ feed of each node with a subscriber ═══▶ follower ─▶ topic ─▶ inboxes there
//!                                                       ◀═══ the keys that have subscribers there
//! ```
//! The subscriber's node owns a subscription, and tells each other node anew whenever it connects.
//!
//! **Invariant (INV-19):** a subscriber gets each message that is sent after its subscription, or a gap after the one that
//! it has missed. The unread messages of all subscribers on a node share one limit.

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
