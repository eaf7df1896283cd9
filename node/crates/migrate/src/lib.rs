//! Applies an application's SQL migrations, and finds or starts its database. The node, the CLI and the test kit share this.
//!
//! ```text
//! a starting node ─┬─▶ run: history ─▶ lock ─▶ apply each file ─▶ check the running release's queries ─▶ commit
//! outpost dev ─────┤
//! the test kit ────┴─▶ project: `sqlx.toml` and `DATABASE_URL` ─▶ local: that server, or else an installed one
//! ```
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    reason = "`pub` means shared with Outpost's other crates"
)]

mod apply;
mod check;
mod contention;
mod error;
mod event;
mod history;
pub mod local;
mod lock;
pub mod project;
pub mod releases;
mod run;
mod syntax;
pub mod text;

pub use check::find_broken;
pub use error::MigrationError;
pub use event::MigrationEvent;
pub use run::{MigrationRun, MigrationSet};
