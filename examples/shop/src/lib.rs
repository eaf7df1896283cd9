//! A web shop in eleven modules: the example application of Outpost.
//!
//! ```text
//!  storefront ─▶ catalog, cart, checkout, orders
//!
//!  checkout ─┬▶ cart ─────────┐      recommendations ─┐
//!            ├▶ catalog ◀─────┴───────────────────────┴─ reviews
//!            ├▶ shipping
//!            ├▶ pricing
//!            ├▶ payment
//!            └▶ orders ◀─ support
//! ```
//!
//! Each service is one file, and all files have the same order: configuration, factory, service, and then the logic as
//! plain functions and plain state. The parameters of a module's factory name the modules that it calls.
//!
//! Orders and charges are in the store. All other state is in memory, and moves with its module, whose documentation states
//! its limit. [`app`] declares what each module loses in a crash.

use std::time::Duration;

use outpost::{App, Budget, Module, Shards, StateClass};

pub mod cart;
pub mod catalog;
mod check;
pub mod checkout;
mod clock;
mod ids;
mod money;
pub mod orders;
pub mod payment;
pub mod pricing;
mod recent;
pub mod recommendations;
pub mod reviews;
pub mod shipping;
mod state;
pub mod storefront;
pub mod support;
pub mod v1;

/// Returns the shop, ready to run. The modules' declarations here hold in a cluster unless the placement overrides
/// them: modules without state may run on many nodes, and modules with state run on one node and move with it.
///
/// A crash empties the carts of its shards, which buyers fill again. Parcels and reviews lose the updates since their last
/// checkpoint. Orders and charges lose nothing.
///
/// Clients can browse, fill a cart, check out and follow their orders. Payment, shipping and `Orders/Create` are private, so
/// the checkout is the only way to reach them.
///
/// This demo has no accounts, so its public methods trust the `user_id` of a request: any client can read any buyer's cart and
/// orders. A real shop keeps `Cart` and `Orders` private, or requires a token and compares its subject with `user_id`.
#[must_use]
pub fn app() -> App {
    App::new("shop", env!("CARGO_PKG_VERSION"))
        .add(Module::new("catalog", catalog::new).on_every_node().public())
        .add(Module::new("pricing", pricing::new).on_every_node().public())
        .add(Module::new("cart", cart::new).state(StateClass::Ephemeral).sharded(Shards::new(12)).public())
        .add(Module::new("payment", payment::new).durable())
        .add(Module::new("shipping", shipping::new).state(StateClass::Checkpointed { every: Duration::from_secs(5) }))
        .add(Module::new("orders", orders::new).durable().public_methods(["Get", "List", "Watch"]))
        .add(Module::new("checkout", checkout::new).stateless().public())
        // Ranking computes, and no buyer should wait for it at the checkout.
        .add(
            Module::new("recommendations", recommendations::new)
                .replicated(2)
                .budget(Budget::new().threads(1).concurrency(32).queue(256))
                .public(),
        )
        .add(
            Module::new("reviews", reviews::new)
                .state(StateClass::Checkpointed { every: Duration::from_secs(30) })
                .public(),
        )
        .add(Module::new("support", support::new).stateless().public_methods(["Chat"]))
        .add(Module::web("storefront", storefront::new))
}
