//! An online shop made of twelve modules. This is Outpost's main example application.
//!
//! ```text
//!  storefront ─▶ catalog, cart, checkout, orders
//!
//!  checkout ─┬▶ cart ─────────┐      recommendations ─┐
//!            ├▶ catalog ◀─────┴───────────────────────┴─ reviews
//!            ├▶ pricing
//!            ├▶ shipping ◀─┐
//!            ├▶ payment ◀──┤
//!            └▶ orders ────┴▶ stock
//!                 ▲
//!              support
//! ```
//!
//! Each service lives in its own file, and the files all follow the same layout: settings, factory, service
//! implementation, and finally the business logic as plain functions and structs. A factory's parameters declare which
//! other modules it calls.
//!
//! Orders, stock, charges and parcels are persisted in the store. All other state is held in memory, has a documented
//! size limit, and is transferred when its module moves. [`app`] declares how much each module can lose in a crash.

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
pub mod recommendations;
pub mod reviews;
mod served_by;
pub mod shipping;
mod state;
pub mod stock;
pub mod storefront;
pub mod support;
pub mod v1;

/// Builds the shop application from its modules.
///
/// The placement options declared here are defaults, which an operator can override. Stateless modules can run on many
/// nodes at once, while a stateful module runs on one node and takes its state along when it moves.
///
/// If a node crashes, the carts and reviews in its memory are lost.
/// Orders, stock, charges and parcels are never lost.
///
/// Clients can browse the catalog, fill a cart, check out and track their orders. `Stock`, `Payment`, `Shipping` and
/// `OrderSaga` are private, so clients can only reach them through the checkout.
///
/// This example has no user accounts, so its public methods trust the `user_id` in the request, and any client can read
/// any buyer's cart and orders. A real shop would either keep `Cart` and `Orders` private, or require a token and check
/// that its subject matches `user_id`, which the `owner` policy rule can do for `Cart`.
#[must_use]
pub fn app() -> App {
    App::new("shop", env!("CARGO_PKG_VERSION"))
        .add(Module::new("catalog", catalog::new).on_every_node().public())
        .add(Module::new("pricing", pricing::new).on_every_node().public())
        .add(Module::new("cart", cart::new).state(StateClass::Ephemeral).sharded(Shards::new(12)).public())
        // These modules are not sharded, so that each one can be moved or replaced as a whole.
        .add(Module::entities("stock", stock::new).unsharded())
        .add(Module::entities("payment", payment::new).unsharded())
        .add(Module::entities("shipping", shipping::new).unsharded())
        .add(
            Module::entities("orders", orders::new)
                .unsharded()
                .index(orders::BY_USER)
                .public_methods(["Get", "List", "Watch"]),
        )
        .add(Module::new("checkout", checkout::new).stateless().public())
        // Ranking is CPU-bound. A dedicated thread and a concurrency limit keep it from slowing down the checkout.
        .add(
            Module::new("recommendations", recommendations::new)
                .replicated(2)
                .budget(Budget::new().threads(1).concurrency(32).queue(256))
                .public(),
        )
        .add(Module::new("reviews", reviews::new).public())
        .add(Module::new("support", support::new).stateless().public_methods(["Chat"]))
        .add(Module::web("storefront", storefront::new))
}
