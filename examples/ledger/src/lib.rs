//! A ledger that keeps its entries in PostgreSQL tables, and publishes an event with each of them.
//!
//! ```text
//! ledger, on any node: one transaction updates the balance, inserts the entry and publishes ─▶ turnover
//! ```

use outpost::{App, Module};

pub mod accounts;
pub mod turnover;

use accounts::Ledger;
use turnover::Turnover;

/// Builds the application from its modules.
#[must_use]
pub fn app() -> App {
    App::new("ledger", env!("CARGO_PKG_VERSION"))
        .migrations(outpost::migrate!())
        .add(Module::service("ledger", |ledger: Ledger| ledger).public())
        .add(Module::entities("turnover", || Turnover).public_methods(["get"]))
}
