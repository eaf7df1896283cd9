//! The `storefront` module, an axum router that serves the shop's web pages from every node.
//!
//! ```text
//! GET  /                   products and cart                  pages
//! POST /cart, /orders      form submissions
//! GET  /orders/ID          order details
//! GET  /orders/ID/live     order progress over a WebSocket    live
//! POST /hooks/carrier      signed notes from the carrier      webhook
//! ```
//!
//! The module is stateless. The session is stored in a cookie, and carts and orders live in their own modules, so
//! any node can handle any request.

mod live;
mod pages;
mod session;
mod webhook;

use std::sync::Arc;

use axum::{
    Router,
    extract::MatchedPath,
    middleware,
    routing::{any, get, post},
};
use outpost::{BoxError, Broadcast, Config, Context, Secret};
use serde::{Deserialize, Serialize};
use standardwebhooks::Webhook;
use tonic::Status;

use crate::{
    check,
    v1::{
        CartHandle, CatalogHandle, CheckoutHandle, Order, OrdersGetRequest, OrdersHandle, orders_get_request::Selector,
    },
};

/// Settings from the `[modules.storefront]` table of the configuration file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorefrontConfig {
    /// Secret that the carrier uses to sign its webhooks. If empty, all webhooks are rejected.
    pub carrier_secret: Secret,
}

/// Creates the storefront's router. Module handles go in the router's state, just like any other client would.
///
/// # Errors
/// Returns an error if `carrier_secret` is not valid Base64.
pub async fn new(
    ctx: Context,
    config: Config<StorefrontConfig>,
    catalog: CatalogHandle,
    cart: CartHandle,
    checkout: CheckoutHandle,
    orders: OrdersHandle,
    changes: Broadcast<Order>,
) -> Result<Router, BoxError> {
    let carrier = webhook::verifier(config.carrier_secret.expose())?;
    let router = Router::new()
        .route("/", get(pages::home))
        .route("/cart", post(pages::add))
        .route("/orders", post(pages::buy))
        .route("/orders/{id}", get(pages::order))
        .route("/orders/{id}/live", any(live::open))
        // `route_layer` only applies to the routes above it, so the webhook is not given a session.
        .route_layer(middleware::from_fn(session::attach))
        .route("/hooks/carrier", post(webhook::report))
        .layer(outpost::web::routes(MatchedPath::as_str));
    Ok(router.with_state(Arc::new(StorefrontState { ctx, catalog, cart, checkout, orders, changes, carrier })))
}

struct StorefrontState {
    ctx: Context,
    catalog: CatalogHandle,
    cart: CartHandle,
    checkout: CheckoutHandle,
    orders: OrdersHandle,
    changes: Broadcast<Order>,
    carrier: Option<Webhook>,
}

impl StorefrontState {
    /// Returns an order, provided that it belongs to the session's user.
    async fn order(&self, session: &session::Session, id: &str) -> Result<Order, Status> {
        let found = self.orders.get(OrdersGetRequest { selector: Some(Selector::OrderId(id.to_owned())) }).await?;
        let order = check::required_in_response("order", found.into_inner().order)?;
        if order.user_id != session.user_id {
            // Return `NOT_FOUND` rather than `PERMISSION_DENIED`, to avoid revealing that the order exists.
            return Err(Status::not_found(format!("order `{id}` not found")));
        }
        Ok(order)
    }
}
