//! The `checkout` module, which turns a cart into an order by orchestrating six other modules.
//!
//! The module is stateless. If a call is interrupted, for example because the client disconnected, a retry with the
//! same idempotency key picks up where it left off, because `payment`, `shipping` and `orders` each return their
//! earlier result.

use outpost::{BoxError, Context};
use tonic::{Code, Request, Response, Status};

use crate::{
    check,
    ids::IdGenerator,
    v1::{
        Address, CartEmptyRequest, CartGetRequest, CartHandle, CartLine, CatalogGetRequest, CatalogHandle, Charge,
        ChargeRequest, Order, OrdersCreateRequest, OrdersGetRequest, OrdersHandle, PaymentHandle, PlaceOrderRequest,
        PlaceOrderResponse, PricingHandle, QuoteItem, QuoteRequest, QuoteResponse, RefundRequest, ShipRequest,
        ShippingCancelRequest, ShippingHandle, ShippingQuoteRequest,
        checkout_server::{self, CheckoutServer},
        orders_get_request::Selector,
    },
};

/// Maximum number of attempts to record an order.
const CREATE_ATTEMPTS: usize = 3;

/// Creates the `checkout` service. The handle parameters declare which modules it depends on.
///
/// # Errors
/// This factory never fails.
pub async fn new(
    ctx: Context,
    cart: CartHandle,
    catalog: CatalogHandle,
    shipping: ShippingHandle,
    pricing: PricingHandle,
    payment: PaymentHandle,
    orders: OrdersHandle,
) -> Result<CheckoutServer<Checkout>, BoxError> {
    let keys = IdGenerator::new("CHECKOUT", ctx);
    Ok(CheckoutServer::new(Checkout { cart, catalog, shipping, pricing, payment, orders, keys }))
}

/// The `checkout` service.
#[derive(Debug)]
pub struct Checkout {
    cart: CartHandle,
    catalog: CatalogHandle,
    shipping: ShippingHandle,
    pricing: PricingHandle,
    payment: PaymentHandle,
    orders: OrdersHandle,
    keys: IdGenerator,
}

#[tonic::async_trait]
impl checkout_server::Checkout for Checkout {
    async fn place_order(&self, request: Request<PlaceOrderRequest>) -> Result<Response<PlaceOrderResponse>, Status> {
        let request = request.into_inner();
        let user_id = request.user_id;
        let address = check::required("address", request.address)?;
        let card = check::required("card", request.card)?;
        let key = self.key(&user_id, request.idempotency_key)?;

        let cart = self.cart.get(CartGetRequest { user_id: user_id.clone() }).await?;
        let lines = cart.into_inner().lines;
        if lines.is_empty() {
            // Either there is nothing to order, or the order was already placed and the client is retrying because it
            // missed the response.
            let order = self.existing_order(&key).await?;
            return Ok(Response::new(PlaceOrderResponse { order: Some(order) }));
        }
        let parcel = self.pack(lines, address).await?;
        let quote = self.quote(&parcel, request.currency_code).await?;

        let charge = self.payment.charge(ChargeRequest {
            idempotency_key: key.clone(),
            amount: quote.total.clone(),
            card: Some(card),
        });
        let charge = check::required_in_response("charge", charge.await?.into_inner().charge)?;

        // The card has been charged, so the payment has to be refunded if the order is not placed.
        let order = match self.fulfill(key, &user_id, parcel, quote, &charge).await {
            Ok(order) => order,
            Err(FulfillError::Failed(error)) => return Err(self.compensate(&charge, error).await),
            Err(FulfillError::Unconfirmed(error)) => {
                tracing::error!(charge_id = charge.id, %error, "failed to confirm order after charging the card");
                return Err(Status::unavailable(
                    "your order could not be confirmed; retry with the same `idempotency_key` to complete it",
                ));
            }
        };
        // The order has been placed at this point, so failing to empty the cart should not fail the call.
        if let Err(error) = self.cart.empty(CartEmptyRequest { user_id }).await {
            tracing::warn!(order_id = order.id, %error, "failed to empty the cart");
        }
        Ok(Response::new(PlaceOrderResponse { order: Some(order) }))
    }
}

/// The contents and destination of a parcel.
struct Parcel {
    items: Vec<QuoteItem>,
    weight_grams: u32,
    address: Address,
}

/// An error that occurred after the card was charged.
enum FulfillError {
    /// The order was not recorded.
    Failed(Status),
    /// The order may have been recorded, so the payment must not be refunded.
    Unconfirmed(Status),
}

/// Returns `true` if a call may have taken effect even though it failed.
fn may_have_run(error: &Status) -> bool {
    match error.metadata().get("outpost-outcome") {
        Some(outcome) => outcome == "unknown",
        // The error came from the module, which may have propagated the failure of a nested call.
        None => matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded),
    }
}

impl Checkout {
    /// Returns the idempotency key for an order.
    ///
    /// A key supplied by the caller is prefixed with the user ID, so that keys of different users cannot collide.
    /// Otherwise, a new key is generated. Generated keys never contain `/`, so they cannot collide with supplied keys
    /// either.
    fn key(&self, user_id: &str, from_caller: Option<String>) -> Result<String, Status> {
        check::id("user_id", user_id)?;
        let Some(key) = from_caller else { return Ok(self.keys.next_id()) };
        check::id("idempotency_key", &key)?;
        Ok(format!("{user_id}/{key}"))
    }

    /// Returns the order that was already placed with this key, or a "cart is empty" error if there is none.
    async fn existing_order(&self, key: &str) -> Result<Order, Status> {
        let selector = Some(Selector::IdempotencyKey(key.to_owned()));
        match self.orders.get(OrdersGetRequest { selector }).await {
            Ok(found) => check::required_in_response("order", found.into_inner().order),
            Err(error) if error.code() == Code::NotFound => Err(Status::failed_precondition("the cart is empty")),
            Err(error) => Err(error),
        }
    }

    /// Builds a parcel from the cart lines, looking up each product's current price and weight.
    async fn pack(&self, lines: Vec<CartLine>, address: Address) -> Result<Parcel, Status> {
        let mut parcel = Parcel { items: Vec::with_capacity(lines.len()), weight_grams: 0, address };
        for CartLine { product_id, quantity } in lines {
            let request = CatalogGetRequest { product_id: product_id.clone() };
            let found = self.catalog.get(request).await.map_err(|error| match error.code() {
                Code::NotFound => Status::failed_precondition(format!("`{product_id}` is no longer sold")),
                _ => error,
            })?;
            let product = check::required_in_response("product", found.into_inner().product)?;
            let weight = product.weight_grams.saturating_mul(quantity);
            parcel.weight_grams = parcel.weight_grams.saturating_add(weight);
            parcel.items.push(QuoteItem { product_id, unit_price: product.price, quantity });
        }
        Ok(parcel)
    }

    /// Calculates the price of the parcel, including shipping, in the buyer's currency.
    async fn quote(&self, parcel: &Parcel, currency_code: String) -> Result<QuoteResponse, Status> {
        let shipping = self
            .shipping
            .quote(ShippingQuoteRequest { address: Some(parcel.address.clone()), weight_grams: parcel.weight_grams });
        let shipping = shipping.await?.into_inner();
        let quote =
            self.pricing.quote(QuoteRequest { currency_code, items: parcel.items.clone(), shipping: shipping.cost });
        Ok(quote.await?.into_inner())
    }

    /// Ships the parcel and records the order.
    async fn fulfill(
        &self,
        key: String,
        user_id: &str,
        parcel: Parcel,
        quote: QuoteResponse,
        charge: &Charge,
    ) -> Result<Order, FulfillError> {
        let shipped = self.shipping.ship(ShipRequest {
            reference: charge.id.clone(),
            address: Some(parcel.address),
            weight_grams: parcel.weight_grams,
        });
        let tracking_id = shipped.await.map_err(FulfillError::Failed)?.into_inner().tracking_id;
        let request = OrdersCreateRequest {
            idempotency_key: key,
            user_id: user_id.to_owned(),
            items: quote.items,
            total: quote.total,
            charge_id: charge.id.clone(),
            tracking_id,
        };
        self.create_order(request).await
    }

    /// Records the order, retrying if the outcome is unknown. This is safe because `Create` is idempotent.
    async fn create_order(&self, request: OrdersCreateRequest) -> Result<Order, FulfillError> {
        let mut attempts = 1;
        loop {
            match self.orders.create(request.clone()).await {
                Ok(created) => {
                    let order = check::required_in_response("order", created.into_inner().order);
                    return order.map_err(FulfillError::Unconfirmed);
                }
                // Only the first attempt can prove that the order does not exist, since a retry means that an earlier
                // attempt may have recorded it.
                Err(error) if attempts == 1 && !may_have_run(&error) => return Err(FulfillError::Failed(error)),
                Err(error) if attempts == CREATE_ATTEMPTS => return Err(FulfillError::Unconfirmed(error)),
                Err(_) => attempts += 1,
            }
        }
    }

    /// Cancels the shipment, refunds the charge, and returns the error to report to the buyer.
    ///
    /// The shipment is always cancelled, because a failed `Ship` call may have taken effect even though its response
    /// was lost.
    async fn compensate(&self, charge: &Charge, cause: Status) -> Status {
        let charge_id = charge.id.as_str();
        let cancelled = self.shipping.cancel(ShippingCancelRequest { reference: charge_id.into() });
        if let Err(error) = cancelled.await {
            tracing::error!(charge_id, %error, "failed to cancel shipment after checkout failed");
        }
        let refunded = self.payment.refund(RefundRequest { charge_id: charge_id.into() });
        let refund_status = match refunded.await {
            Ok(_) => "your payment was refunded",
            Err(error) => {
                tracing::error!(charge_id, %error, "failed to refund charge after checkout failed");
                "your payment will be refunded manually"
            }
        };
        Status::new(cause.code(), format!("{}; {refund_status}", cause.message()))
    }
}
