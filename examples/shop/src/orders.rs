//! The `orders` module, in which each order is a durable entity. This file reports the status of an order, and
//! `orders/saga.rs` contains the saga that places it.
//!
//! Delivery is simulated. An order advances to its next status at a fixed interval, so the status is computed from
//! the order's age instead of being updated in the store.

mod saga;

use std::time::Duration;

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use outpost::{BoxError, Broadcast, Config, Entity, Index, Outbox, Queries, Topic, WithServices};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tonic::Status;

use crate::{
    check, clock, ids,
    v1::{
        Order, OrderPlaced, OrderSagaHandle, OrderStatus, OrdersGetRequest, OrdersGetResponse, OrdersHandle,
        OrdersListRequest, OrdersListResponse, OrdersReportRequest, PaymentHandle, SagaProgress, ShippingHandle,
        StockHandle, WatchRequest, WatchResponse, orders_get_request::Selector, orders_server::KeyedOrders,
    },
};

/// Maximum number of carrier notes per order.
const MAX_NOTES: usize = 20;
/// Maximum length of a carrier note, in bytes.
const MAX_NOTE_BYTES: usize = 200;
/// The statuses that an order passes through, in sequence.
pub(crate) const STATUSES: [OrderStatus; 5] =
    [OrderStatus::Placed, OrderStatus::Paid, OrderStatus::Packed, OrderStatus::Shipped, OrderStatus::Delivered];

/// The orders by user, and then by the time at which they were placed.
pub const BY_USER: Index<Entry, (String, i64)> =
    Index::new("by-user", |entry| entry.order.as_ref().map(|order| (order.user_id.clone(), order.created_at_unix_ms)));

/// Settings from the `[modules.orders]` table of the configuration file.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OrdersConfig {
    /// Time that an order spends in each status, in milliseconds. Must be at least 1.
    pub step_ms: u32,
}

impl Default for OrdersConfig {
    fn default() -> Self {
        Self { step_ms: 500 }
    }
}

/// Creates the `Orders` and `OrderSaga` services, which share the same entities.
///
/// # Errors
/// Returns an error if `step_ms` is 0.
pub fn new(
    config: Config<OrdersConfig>,
    queries: Queries<Entry>,
    outbox: SagaOutbox,
    placed: Topic<OrderPlaced>,
    progress: Broadcast<SagaProgress>,
    changes: Broadcast<Order>,
) -> Result<WithServices<Orders, (OrdersHandle, OrderSagaHandle)>, BoxError> {
    let step_ms: i64 = config.into_inner().step_ms.into();
    if step_ms == 0 {
        return Err("`step_ms` must be at least 1".into());
    }
    Ok(WithServices::new(Orders { step_ms, queries, outbox, placed, progress, changes }))
}

/// An outbox for the steps of the saga.
type SagaOutbox = Outbox<(StockHandle, PaymentHandle, ShippingHandle)>;

/// The implementation of both services.
#[derive(Debug)]
pub struct Orders {
    step_ms: i64,
    queries: Queries<Entry>,
    outbox: SagaOutbox,
    placed: Topic<OrderPlaced>,
    progress: Broadcast<SagaProgress>,
    changes: Broadcast<Order>,
}

/// The state that is stored under an order's ID.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    saga: saga::Saga,
    /// The order as it was placed, along with any carrier notes. This is `None` unless the saga has succeeded.
    order: Option<Order>,
}

impl KeyedOrders for Orders {
    type State = Entry;

    async fn get(&self, request: OrdersGetRequest) -> Result<OrdersGetResponse, Status> {
        let order = match check::required("selector", request.selector)? {
            Selector::OrderId(id) => self.find(&id, &id).await?,
            Selector::IdempotencyKey(key) => self.find(&ids::from_key("ORDER", &key), &key).await?,
        };
        Ok(OrdersGetResponse { order: Some(order) })
    }

    async fn list(&self, request: OrdersListRequest) -> Result<OrdersListResponse, Status> {
        let OrdersListRequest { user_id, limit, page_token } = request;
        check::id("user_id", &user_id)?;
        let newest = self.queries.index(BY_USER).prefix(&user_id).descending();
        let page = newest.limit(limit.unwrap_or(20)).after(&page_token).await?;
        let orders = page.items.iter().filter_map(|(_, entry)| self.current_order(entry)).collect();
        Ok(OrdersListResponse { orders, next_page_token: page.next_token })
    }

    async fn watch(&self, request: WatchRequest) -> Result<BoxStream<'static, Result<WatchResponse, Status>>, Status> {
        Ok(statuses(self.find(&request.order_id, &request.order_id).await?, self.step_ms))
    }

    async fn report(&self, entry: &mut Entity<Entry>, request: OrdersReportRequest) -> Result<(), Status> {
        let OrdersReportRequest { order_id, note } = request;
        let order = entry.order.as_mut().ok_or_else(|| not_found(&order_id))?;
        add_note(order, note)?;
        // The broadcast is held back until the change has been committed.
        self.changes.send(&order_id, as_of(order.clone(), clock::unix_ms(), self.step_ms))
    }
}

impl Orders {
    /// Loads an order with its current status. The `NOT_FOUND` error uses the identifier that the caller sent.
    async fn find(&self, id: &str, requested_id: &str) -> Result<Order, Status> {
        let is_valid = check::id("order_id", id).is_ok();
        let entry = if is_valid { self.queries.get(id).await? } else { None };
        entry.and_then(|entry| self.current_order(&entry)).ok_or_else(|| not_found(requested_id))
    }

    /// Returns an entry's order with its current status, or `None` if the order has not been placed.
    fn current_order(&self, entry: &Entry) -> Option<Order> {
        Some(as_of(entry.order.clone()?, clock::unix_ms(), self.step_ms))
    }
}

fn not_found(order_id: &str) -> Status {
    Status::not_found(format!("order `{order_id}` not found"))
}

/// Adds a note to an order. Duplicates are ignored, because the carrier retries a webhook if it misses the response.
fn add_note(order: &mut Order, note: String) -> Result<(), Status> {
    if order.notes.contains(&note) {
        return Ok(());
    }
    if note.len() > MAX_NOTE_BYTES || order.notes.len() >= MAX_NOTES {
        return Err(Status::out_of_range(format!(
            "an order is limited to {MAX_NOTES} notes of up to {MAX_NOTE_BYTES} bytes each"
        )));
    }
    order.notes.push(note);
    Ok(())
}

/// Sets the status that an order has at the given time, and hides the tracking ID until the order has shipped.
fn as_of(mut order: Order, now_ms: i64, step_ms: i64) -> Order {
    let steps = usize::try_from((now_ms - order.created_at_unix_ms) / step_ms).unwrap_or_default();
    order.set_status(STATUSES[steps.min(STATUSES.len() - 1)]);
    if order.status() < OrderStatus::Shipped {
        order.tracking_id = None;
    }
    order
}

/// Returns a stream that yields every status of an order, from the current one until it is delivered.
fn statuses(order: Order, step_ms: i64) -> BoxStream<'static, Result<WatchResponse, Status>> {
    let current = order.status();
    let remaining = (0..).zip(STATUSES).filter(move |(_, status)| *status >= current);
    let updates = stream::iter(remaining).then(move |(steps, status)| {
        let delay_ms = order.created_at_unix_ms + steps * step_ms - clock::unix_ms();
        let update = WatchResponse { order_id: order.id.clone(), status: status.into() };
        async move {
            sleep(Duration::from_millis(delay_ms.try_into().unwrap_or_default())).await;
            Ok(update)
        }
    });
    updates.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_advances_through_every_status_to_delivered() {
        let order = Order { created_at_unix_ms: 100, tracking_id: Some("PARCEL-1".into()), ..Order::default() };
        let seen = [0, 109, 110, 120, 130, 140, 900].map(|now_ms| as_of(order.clone(), now_ms, 10));
        assert_eq!(seen.each_ref().map(|order| order.status), [1, 1, 2, 3, 4, 5, 5]);
        assert!(seen.iter().all(|order| order.tracking_id.is_some() == (order.status() >= OrderStatus::Shipped)));
    }

    #[tokio::test]
    async fn slow_watcher_misses_no_status() {
        let long_ago = Order { status: OrderStatus::Paid.into(), ..Order::default() };
        let seen: Vec<i32> = statuses(long_ago, 500).map(|update| update.unwrap().status).collect().await;
        assert_eq!(seen, [2, 3, 4, 5]);
    }
}
