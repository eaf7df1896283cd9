//! Live pages and presence.
//!
//! A live page is a `GET` handler that runs again when something that it has read changes.
//!
//! ```text
//! browser ═ GET URL?outpost-live ═▶ router ─▶ page ─▶ render ─▶ the application's router ─▶ reads
//!         ◀═ HTML, if it differs ═══════════   ▲                                              │
//!                                              └──── broadcasts, entities, queries, presence ◀┘
//! ```
//!
//! **Invariant (INV-31):** a page's last render started after its last change, and after all nodes knew what it depends
//! on. A page keeps no state that a new connection couldn't rebuild, so any failure just ends its stream.
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.

#![allow(missing_docs, clippy::missing_errors_doc, reason = "`pub` means shared with the node's other crates")]

mod client;
mod extractor;
mod health;
mod node;
mod page;
mod permits;
mod presence;
mod render;
mod replay;
mod router;
mod shared;
mod stream;

pub use extractor::Live;
pub use health::watch_renders;
pub use node::{LiveModule, LiveNode};
pub use presence::{Presence, PresenceGuard};
pub use router::LiveRouter;
