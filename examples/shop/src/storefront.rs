//! Shows the shop to people in a browser: an axum router, as a web module on every node.
//!
//! ```text
//! GET  /                   the products and the cart          pages
//! POST /cart, /orders      forms
//! GET  /orders/ID          one order
//! GET  /orders/ID/live     its progress, by a WebSocket       live
//! POST /hooks/carrier      notes of the carrier, signed       webhook
//! ```
//! The module keeps nothing. A session is a cookie, and its cart and orders are in their modules. So any node can answer.

mod live;
mod pages;
mod session;
mod webhook;

use std::sync::Arc;

use axum::{
    Router,
    extract::MatchedPath,
    middleware,
    response::{IntoResponse, Response},
    routing::{any, get, post},
};
use outpost::{BoxError, Broadcast, Config, Secret};
use serde::{Deserialize, Serialize};
use standardwebhooks::Webhook;
use tonic::Status;

use crate::{
    check,
    v1::{
        CartHandle, CatalogHandle, CheckoutHandle, Order, OrdersGetRequest, OrdersHandle, orders_get_request::Selector,
    },
};

/// The configuration of the storefront, under `[modules.storefront]`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorefrontConfig {
    /// The secret with which the carrier signs its webhooks. Without one, each webhook is refused.
    pub carrier_secret: Secret,
}

/// Builds the module. Its state holds the handles, as that of any router holds its clients.
///
/// # Errors
/// When `carrier_secret` is not Base64.
pub async fn new(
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
        .route_layer(middleware::from_fn(session::keep))
        .route("/hooks/carrier", post(webhook::report))
        .layer(outpost::web::routes(MatchedPath::as_str));
    Ok(router.with_state(Arc::new(Shop { catalog, cart, checkout, orders, changes, carrier })))
}

struct Shop {
    catalog: CatalogHandle,
    cart: CartHandle,
    checkout: CheckoutHandle,
    orders: OrdersHandle,
    changes: Broadcast<Order>,
    carrier: Option<Webhook>,
}

impl Shop {
    /// Returns an order, if this session has placed it.
    async fn order(&self, session: &session::Session, id: &str) -> Result<Order, Status> {
        let found = self.orders.get(OrdersGetRequest { selector: Some(Selector::OrderId(id.to_owned())) }).await?;
        let order = check::required("order", found.into_inner().order)?;
        if order.user_id != session.user_id {
            return Err(Status::not_found(format!("there is no order `{id}`")));
        }
        Ok(order)
    }
}

/// The error of a handler. With it, `?` works on the calls of modules.
struct PageError(Status);

impl From<Status> for PageError {
    fn from(status: Status) -> Self {
        Self(status)
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        outpost::web::error(self.0).into_response()
    }
}
