//! The `checkout` module, which prices a cart, starts the order's saga and waits for it to end.
//!
//! The module is stateless, and nothing needs to be undone if a call is interrupted. The saga, which is in
//! `orders/saga.rs`, continues without it, and a retry with the same idempotency key waits for the same saga.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use outpost::{BoxError, Broadcast, Context};
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};

use crate::{
    check,
    ids::{self, IdGenerator},
    v1::{
        CartEmptyRequest, CartGetRequest, CartHandle, CartLine, CatalogGetRequest, CatalogHandle, Order,
        OrderSagaHandle, PaymentHandle, PlaceOrderRequest, PlaceOrderResponse, PricingHandle, ProgressRequest,
        Purchase, QuoteItem, QuoteRequest, SagaProgress, ShippingHandle, ShippingQuoteRequest, TokenizeRequest,
        checkout_server::{self, CheckoutServer},
        saga_progress::End,
    },
};

/// Maximum time that `PlaceOrder` waits for a saga, which is long enough for a module to fail over.
const MAX_WAIT: Duration = Duration::from_secs(20);

/// Creates the `checkout` service. The handle parameters declare which modules it depends on.
///
/// # Errors
/// This factory never fails.
#[expect(clippy::too_many_arguments, reason = "a factory takes one parameter for each dependency")]
pub async fn new(
    ctx: Context,
    cart: CartHandle,
    catalog: CatalogHandle,
    shipping: ShippingHandle,
    pricing: PricingHandle,
    payment: PaymentHandle,
    saga: OrderSagaHandle,
    progress: Broadcast<SagaProgress>,
) -> Result<CheckoutServer<Checkout>, BoxError> {
    let keys = IdGenerator::new("CHECKOUT", ctx);
    Ok(CheckoutServer::new(Checkout { cart, catalog, shipping, pricing, payment, saga, progress, keys }))
}

/// The `checkout` service.
#[derive(Debug)]
pub struct Checkout {
    cart: CartHandle,
    catalog: CatalogHandle,
    shipping: ShippingHandle,
    pricing: PricingHandle,
    payment: PaymentHandle,
    saga: OrderSagaHandle,
    progress: Broadcast<SagaProgress>,
    keys: IdGenerator,
}

#[tonic::async_trait]
impl checkout_server::Checkout for Checkout {
    async fn place_order(&self, request: Request<PlaceOrderRequest>) -> Result<Response<PlaceOrderResponse>, Status> {
        let request = request.into_inner();
        let user_id = request.user_id.clone();
        let order_id = self.order_id(&request)?;

        // The cart can be empty when the client retries an order, in which case the saga exists already.
        let lines = self.cart.get(CartGetRequest { user_id: user_id.clone() }).await?.into_inner().lines;
        if !lines.is_empty() {
            self.saga.start(self.prepare(&order_id, request, lines).await?).await?;
        }
        let Ok(order) = timeout(MAX_WAIT, self.wait_for_saga(&order_id)).await else {
            return Err(Status::unavailable(format!(
                "order `{order_id}` is still being processed; retry with the same `idempotency_key` to get the result"
            )));
        };
        let order = order?;

        // The order has been placed at this point, so failing to empty the cart should not fail the call.
        if let Err(error) = self.cart.empty(CartEmptyRequest { user_id }).await {
            tracing::warn!(order_id, %error, "failed to empty the cart");
        }
        Ok(Response::new(PlaceOrderResponse { order: Some(order) }))
    }
}

impl Checkout {
    /// Derives the order's ID from its idempotency key.
    ///
    /// A key supplied by the caller is prefixed with the user ID, so that keys of different users cannot collide.
    /// Otherwise, a new key is generated. Generated keys never contain `/`, so they cannot collide with supplied keys
    /// either.
    fn order_id(&self, request: &PlaceOrderRequest) -> Result<String, Status> {
        check::id("user_id", &request.user_id)?;
        let Some(key) = &request.idempotency_key else { return Ok(ids::from_key("ORDER", &self.keys.next_id())) };
        check::id("idempotency_key", key)?;
        Ok(ids::from_key("ORDER", &format!("{}/{key}", request.user_id)))
    }

    /// Validates the request and calculates its price. None of these calls has a side effect.
    async fn prepare(
        &self,
        order_id: &str,
        request: PlaceOrderRequest,
        lines: Vec<CartLine>,
    ) -> Result<Purchase, Status> {
        let PlaceOrderRequest { user_id, currency_code, address, card, .. } = request;
        let mut items = Vec::with_capacity(lines.len());
        let mut weight_grams = 0_u32;
        for CartLine { product_id, quantity } in lines {
            let request = CatalogGetRequest { product_id: product_id.clone() };
            let found = self.catalog.get(request).await.map_err(|error| match error.code() {
                Code::NotFound => Status::failed_precondition(format!("`{product_id}` is no longer sold")),
                _ => error,
            })?;
            let product = check::required_in_response("product", found.into_inner().product)?;
            weight_grams = weight_grams.saturating_add(product.weight_grams.saturating_mul(quantity));
            items.push(QuoteItem { product_id, unit_price: product.price, quantity });
        }
        let parcel = ShippingQuoteRequest { address: address.clone(), weight_grams };
        let shipping = self.shipping.quote(parcel).await?.into_inner().cost;
        let quote = self.pricing.quote(QuoteRequest { currency_code, items, shipping }).await?.into_inner();
        // A saga's state and calls are written to the store, so the saga receives a token instead of the card number.
        let card_token = self.payment.tokenize(TokenizeRequest { card }).await?.into_inner().card_token;
        let order_id = order_id.to_owned();
        Ok(Purchase { order_id, user_id, items: quote.items, total: quote.total, card_token, address, weight_grams })
    }

    /// Waits for a saga to end. The wait survives moves and crashes of `orders`, and doesn't lock the order.
    async fn wait_for_saga(&self, order_id: &str) -> Result<Order, Status> {
        let mut updates =
            self.progress.watch(order_id, || self.saga.progress(ProgressRequest { order_id: order_id.to_owned() }));
        loop {
            let progress = updates.try_next().await.map_err(|error| match error.code() {
                Code::NotFound => Status::failed_precondition("the cart is empty"),
                _ => error,
            })?;
            match check::required_in_response("progress", progress)?.end.clone() {
                Some(End::Placed(order)) => return Ok(order),
                Some(End::Cancelled(reason)) => return Err(Status::failed_precondition(reason)),
                None => {}
            }
        }
    }
}
