//! The `orders` module, which persists orders in a [`DurableMap`] and reports their status.
//!
//! Fulfillment is simulated. An order advances to its next status at a fixed interval, so the status is computed from
//! the order's age instead of being updated in the store.

use std::time::Duration;

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use outpost::{BoxError, Broadcast, Config, DurableMap, Entity, Index, Queries, Topic};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tonic::{Request, Response, Status};

use crate::{
    check, clock, ids,
    v1::{
        Order, OrderPlaced, OrderStatus, OrdersCreateRequest, OrdersCreateResponse, OrdersGetRequest,
        OrdersGetResponse, OrdersListRequest, OrdersListResponse, OrdersReportRequest, WatchRequest, WatchResponse,
        orders_get_request::Selector,
        orders_server::{self, OrdersServer},
    },
};

/// Maximum encoded size of a `Create` request, in bytes.
const MAX_ORDER_BYTES: usize = 64 * 1024;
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

/// Creates the `orders` service.
///
/// # Errors
/// Returns an error if `step_ms` is 0.
pub async fn new(
    config: Config<OrdersConfig>,
    records: DurableMap<Entry>,
    queries: Queries<Entry>,
    placed: Topic<OrderPlaced>,
    changes: Broadcast<Order>,
) -> Result<OrdersServer<Orders>, BoxError> {
    if config.step_ms == 0 {
        return Err("`step_ms` must be at least 1".into());
    }
    Ok(OrdersServer::new(Orders { step_ms: config.step_ms.into(), records, queries, placed, changes }))
}

/// The `orders` service.
#[derive(Debug)]
pub struct Orders {
    step_ms: i64,
    records: DurableMap<Entry>,
    queries: Queries<Entry>,
    placed: Topic<OrderPlaced>,
    changes: Broadcast<Order>,
}

/// The value that is stored under an order's ID.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// The order as it was originally placed, including its tracking ID and any carrier notes.
    order: Option<Order>,
}

#[tonic::async_trait]
impl orders_server::Orders for Orders {
    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn create(&self, request: Request<OrdersCreateRequest>) -> Result<Response<OrdersCreateResponse>, Status> {
        let request = request.into_inner();
        check::id("user_id", &request.user_id)?;
        if request.idempotency_key.is_empty() {
            return Err(Status::invalid_argument("`idempotency_key` is required"));
        }
        if request.encoded_len() > MAX_ORDER_BYTES {
            return Err(Status::resource_exhausted(format!("order exceeds the limit of {MAX_ORDER_BYTES} bytes")));
        }
        let id = ids::from_key("ORDER", &request.idempotency_key);
        let new = Order {
            id: id.clone(),
            user_id: request.user_id,
            items: request.items,
            total: request.total,
            status: OrderStatus::Placed.into(),
            charge_id: request.charge_id,
            tracking_id: Some(request.tracking_id),
            created_at_unix_ms: clock::unix_ms(),
            notes: Vec::new(),
        };
        let place = |entry: &mut Entity<Entry>| {
            if entry.order.is_none() {
                // The event is committed atomically with the order.
                self.placed.publish(entry, &OrderPlaced { order: Some(new.clone()) })?;
            }
            Ok(entry.order.get_or_insert(new).clone())
        };
        let order = self.records.update_entity(&id, place).await?;
        Ok(Response::new(OrdersCreateResponse { order: Some(as_of(order, clock::unix_ms(), self.step_ms)) }))
    }

    async fn get(&self, request: Request<OrdersGetRequest>) -> Result<Response<OrdersGetResponse>, Status> {
        let order = match check::required("selector", request.into_inner().selector)? {
            Selector::OrderId(id) => self.find(&id, &id).await?,
            Selector::IdempotencyKey(key) => self.find(&ids::from_key("ORDER", &key), &key).await?,
        };
        Ok(Response::new(OrdersGetResponse { order: Some(order) }))
    }

    async fn list(&self, request: Request<OrdersListRequest>) -> Result<Response<OrdersListResponse>, Status> {
        let OrdersListRequest { user_id, limit, page_token } = request.into_inner();
        check::id("user_id", &user_id)?;
        let newest = self.queries.index(BY_USER).prefix(&user_id).descending();
        let page = newest.limit(limit.unwrap_or(20)).after(&page_token).await?;
        let orders = page.items.into_iter().filter_map(|(_, entry)| entry.order);
        let orders = orders.map(|order| as_of(order, clock::unix_ms(), self.step_ms)).collect();
        Ok(Response::new(OrdersListResponse { orders, next_page_token: page.next_token }))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let order_id = request.into_inner().order_id;
        Ok(Response::new(statuses(self.find(&order_id, &order_id).await?, self.step_ms)))
    }

    async fn report(&self, request: Request<OrdersReportRequest>) -> Result<Response<()>, Status> {
        let OrdersReportRequest { order_id, note } = request.into_inner();
        self.find(&order_id, &order_id).await?;
        let change = |entry: &mut Entry| {
            let order = check::required_in_response("order", entry.order.as_mut())?;
            add_note(order, note)?;
            // The broadcast is held back until the change has been committed.
            self.changes.send(&order_id, as_of(order.clone(), clock::unix_ms(), self.step_ms))
        };
        self.records.try_update(&order_id, change).await.map(Response::new)
    }
}

impl Orders {
    /// Loads an order and fills in its current status. The `NOT_FOUND` error uses the identifier that the caller sent.
    async fn find(&self, id: &str, requested_id: &str) -> Result<Order, Status> {
        let is_valid = check::id("order_id", id).is_ok();
        let order = if is_valid { self.records.read(id, |entry| entry.order.clone()).await? } else { None };
        let order = order.ok_or_else(|| Status::not_found(format!("order `{requested_id}` not found")))?;
        Ok(as_of(order, clock::unix_ms(), self.step_ms))
    }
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
