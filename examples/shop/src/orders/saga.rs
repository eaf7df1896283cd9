//! The saga that turns a purchase into an order.
//!
//! ```text
//! Start ─▶ Stock/Reserve ─▶ Payment/Charge ─▶ Shipping/Ship ─▶ placed
//!                │ failed          │ failed          │ failed
//!                ▼                 ▼                 ▼
//!            cancelled ◀──── Stock/Release ◀─── Payment/Refund
//! ```
//!
//! Each method is a transaction that records the outcome of one step and sends the call for the next one. A crash
//! therefore cannot leave an order between two steps, and the order is not locked while a step is running.
//!
//! The compensating calls have no reply method. They are retried until they succeed, or else become dead letters,
//! which `outpost status` reports until an operator has dealt with them.

use std::time::Duration;

use outpost::{Entity, Outcome, Reply};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use super::{Entry, Orders};
use crate::{
    check, clock,
    v1::{
        ChargeRequest, ChargeResponse, Order, OrderPlaced, OrderStatus, ProgressRequest, Purchase, RefundRequest,
        Reservation, SagaProgress, ShipRequest, ShipResponse,
        order_saga_server::{KeyedOrderSaga, OrderSagaCall},
        payment_server::PaymentCall,
        saga_progress::End,
        shipping_server::ShippingCall,
        stock_server::StockCall,
    },
};

/// Maximum time for which an order holds its stock while the payment provider is unavailable.
const CHARGE_DEADLINE: Duration = Duration::from_secs(600);
/// Maximum encoded size of a purchase, in bytes. This keeps the call for each step below the outbox's size limit.
const MAX_PURCHASE_BYTES: usize = 64 * 1024;
/// Name of the shop's only warehouse.
const WAREHOUSE: &str = "main";

/// The state of an order's saga.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saga {
    step: Step,
    purchase: Purchase,
    charge_id: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Step {
    #[default]
    NotStarted,
    Reserving,
    Charging,
    Shipping,
    Placed,
    Cancelled {
        reason: String,
    },
}

impl KeyedOrderSaga for Orders {
    type State = Entry;

    async fn start(&self, entry: &mut Entity<Entry>, purchase: Purchase) -> Result<(), Status> {
        if entry.saga.step != Step::NotStarted {
            if reservation(&purchase) != reservation(&entry.saga.purchase) {
                return Err(Status::invalid_argument("`idempotency_key` was already used for a different cart"));
            }
            return Ok(());
        }
        if purchase.encoded_len() > MAX_PURCHASE_BYTES {
            return Err(Status::resource_exhausted(format!("order exceeds the limit of {MAX_PURCHASE_BYTES} bytes")));
        }
        let reserve = StockCall::reserve(&reservation(&purchase));
        entry.saga.purchase = purchase;
        entry.saga.step = Step::Reserving;
        self.outbox.send(entry, reserve.reply_to(OrderSagaCall::reserved))
    }

    async fn reserved(&self, entry: &mut Entity<Entry>, reply: Reply<Reservation, ()>) -> Result<(), Status> {
        // If an operator has deleted the order, its reply must not bring it back.
        if !entry.exists() {
            return Ok(());
        }
        match reply.outcome {
            Outcome::Done(()) => self.charge(entry),
            // A warehouse is a durable entity, so the outcome is never actually unknown.
            Outcome::Failed(error) | Outcome::Unknown(error) => self.cancel(entry, reason(&error)),
        }
    }

    async fn charged(
        &self,
        entry: &mut Entity<Entry>,
        reply: Reply<ChargeRequest, ChargeResponse>,
    ) -> Result<(), Status> {
        if !entry.exists() {
            return Ok(());
        }
        match reply.outcome {
            Outcome::Done(response) => self.ship(entry, response),
            Outcome::Failed(error) => self.release_and_cancel(entry, reason(&error)),
            // An external provider may have charged the card, or an attempt may still be on its way. The refund covers
            // both cases, because `payment` rejects a charge that arrives after its refund.
            Outcome::Unknown(error) => self.refund_and_cancel(entry, reason(&error)),
        }
    }

    async fn shipped(&self, entry: &mut Entity<Entry>, reply: Reply<ShipRequest, ShipResponse>) -> Result<(), Status> {
        if !entry.exists() {
            return Ok(());
        }
        match reply.outcome {
            Outcome::Done(response) => self.place(entry, response),
            // A parcel is a durable entity too, so a failed shipment can never leave the warehouse later.
            Outcome::Failed(error) | Outcome::Unknown(error) => self.refund_and_cancel(entry, reason(&error)),
        }
    }

    async fn progress(&self, entry: &Entity<Entry>, _: ProgressRequest) -> Result<SagaProgress, Status> {
        if entry.saga.step == Step::NotStarted {
            return Err(Status::not_found(format!("order `{}` not found", entry.key())));
        }
        Ok(self.progress_of(entry))
    }
}

impl Orders {
    fn charge(&self, entry: &mut Entity<Entry>) -> Result<(), Status> {
        let Purchase { order_id, total, card_token, .. } = entry.saga.purchase.clone();
        let charge = PaymentCall::charge(&ChargeRequest { idempotency_key: order_id, amount: total, card_token });
        entry.saga.step = Step::Charging;
        self.outbox.send(entry, charge.within(CHARGE_DEADLINE).reply_to(OrderSagaCall::charged))
    }

    fn ship(&self, entry: &mut Entity<Entry>, response: ChargeResponse) -> Result<(), Status> {
        let Purchase { order_id, address, weight_grams, .. } = entry.saga.purchase.clone();
        let ship = ShippingCall::ship(&ShipRequest { reference: order_id, address, weight_grams });
        entry.saga.charge_id = check::required_in_response("charge", response.charge)?.id;
        entry.saga.step = Step::Shipping;
        self.outbox.send(entry, ship.reply_to(OrderSagaCall::shipped))
    }

    fn place(&self, entry: &mut Entity<Entry>, response: ShipResponse) -> Result<(), Status> {
        let Saga { purchase, charge_id, .. } = entry.saga.clone();
        let order = Order {
            id: purchase.order_id,
            user_id: purchase.user_id,
            items: purchase.items,
            total: purchase.total,
            status: OrderStatus::Placed.into(),
            charge_id,
            tracking_id: Some(response.tracking_id),
            created_at_unix_ms: clock::unix_ms(),
            notes: Vec::new(),
        };
        self.placed.publish(entry, &OrderPlaced { order: Some(order.clone()) })?;
        entry.order = Some(order);
        entry.saga.step = Step::Placed;
        self.progress.send(entry.key(), self.progress_of(entry))
    }

    fn refund_and_cancel(&self, entry: &mut Entity<Entry>, reason: &str) -> Result<(), Status> {
        let refund = PaymentCall::refund(&RefundRequest { idempotency_key: entry.saga.purchase.order_id.clone() });
        self.outbox.send(entry, refund)?;
        self.release_and_cancel(entry, &format!("{reason}; any payment will be refunded"))
    }

    fn release_and_cancel(&self, entry: &mut Entity<Entry>, reason: &str) -> Result<(), Status> {
        let release = StockCall::release(&reservation(&entry.saga.purchase));
        self.outbox.send(entry, release)?;
        self.cancel(entry, reason)
    }

    fn cancel(&self, entry: &mut Entity<Entry>, reason: &str) -> Result<(), Status> {
        entry.saga.step = Step::Cancelled { reason: reason.to_owned() };
        self.progress.send(entry.key(), self.progress_of(entry))
    }

    fn progress_of(&self, entry: &Entry) -> SagaProgress {
        let end = match &entry.saga.step {
            Step::NotStarted | Step::Reserving | Step::Charging | Step::Shipping => None,
            Step::Placed => self.current_order(entry).map(End::Placed),
            Step::Cancelled { reason } => Some(End::Cancelled(reason.clone())),
        };
        SagaProgress { end }
    }
}

fn reservation(purchase: &Purchase) -> Reservation {
    let units = purchase.items.iter().map(|item| (item.product_id.clone(), item.quantity));
    Reservation { warehouse: WAREHOUSE.to_owned(), units: units.collect() }
}

/// Returns the text that the buyer sees for a failed step. Unexpected errors are logged instead of being shown.
fn reason(error: &Status) -> &str {
    if error.code() == Code::FailedPrecondition {
        return error.message();
    }
    tracing::warn!(%error, "cancelling order after a step failed");
    "the order could not be completed"
}
