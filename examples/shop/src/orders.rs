//! The `orders` module, which persists orders in a [`DurableMap`] and reports their status.
//!
//! Fulfillment is simulated. An order advances to its next status at a fixed interval, so the status is computed from
//! the order's age instead of being updated in the store.

use std::{collections::VecDeque, time::Duration};

use futures_util::{
    StreamExt as _,
    future::try_join_all,
    stream::{self, BoxStream},
};
use outpost::{BoxError, Broadcast, Config, DurableMap, Entity, Topic};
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
/// Maximum number of orders in a user's order list.
const MAX_LISTED: usize = 100;
/// Maximum number of carrier notes per order.
const MAX_NOTES: usize = 20;
/// Maximum length of a carrier note, in bytes.
const MAX_NOTE_BYTES: usize = 200;
/// The statuses that an order passes through, in sequence.
pub(crate) const STATUSES: [OrderStatus; 5] =
    [OrderStatus::Placed, OrderStatus::Paid, OrderStatus::Packed, OrderStatus::Shipped, OrderStatus::Delivered];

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
    placed: Topic<OrderPlaced>,
    changes: Broadcast<Order>,
) -> Result<OrdersServer<Orders>, BoxError> {
    if config.step_ms == 0 {
        return Err("`step_ms` must be at least 1".into());
    }
    Ok(OrdersServer::new(Orders { step_ms: config.step_ms.into(), records, placed, changes }))
}

/// The `orders` service.
///
/// Each order is stored under its ID, and each user's order list is stored under `user/ID`.
#[derive(Debug)]
pub struct Orders {
    step_ms: i64,
    records: DurableMap<Entry>,
    placed: Topic<OrderPlaced>,
    changes: Broadcast<Order>,
}

/// A stored value, which holds either an order or a user's order list depending on its key.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// The order as it was originally placed, including its tracking ID and any carrier notes.
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<Order>,
    /// IDs of a user's most recent orders, newest first.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    newest: VecDeque<String>,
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
        // The list and the order are separate commits. Updating the list first guarantees that every order is listed. A
        // crash in between leaves an ID without an order, which `list` skips.
        self.records.update(&user_list_key(&request.user_id), |list| list.add_order_id(&id)).await?;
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
            Selector::OrderId(id) => self.find_or_error(&id, &id).await?,
            Selector::IdempotencyKey(key) => self.find_or_error(&ids::from_key("ORDER", &key), &key).await?,
        };
        Ok(Response::new(OrdersGetResponse { order: Some(order) }))
    }

    async fn list(&self, request: Request<OrdersListRequest>) -> Result<Response<OrdersListResponse>, Status> {
        let OrdersListRequest { user_id, limit } = request.into_inner();
        check::id("user_id", &user_id)?;
        let ids = self.records.read(&user_list_key(&user_id), |list| list.newest.clone()).await?;
        let found = try_join_all(ids.iter().take(check::limit(limit)).map(|id| self.find(id))).await?;
        let orders = found.into_iter().flatten().filter(|order| order.user_id == user_id).collect();
        Ok(Response::new(OrdersListResponse { orders }))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let order_id = request.into_inner().order_id;
        Ok(Response::new(statuses(self.find_or_error(&order_id, &order_id).await?, self.step_ms)))
    }

    async fn report(&self, request: Request<OrdersReportRequest>) -> Result<Response<()>, Status> {
        let OrdersReportRequest { order_id, note } = request.into_inner();
        self.find_or_error(&order_id, &order_id).await?;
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
    /// Loads an order and fills in its current status.
    async fn find(&self, id: &str) -> Result<Option<Order>, Status> {
        let order = self.records.read(id, |entry| entry.order.clone()).await?;
        Ok(order.map(|order| as_of(order, clock::unix_ms(), self.step_ms)))
    }

    /// Loads an order, or returns a `NOT_FOUND` error that refers to it by the identifier that the caller used.
    async fn find_or_error(&self, id: &str, requested_id: &str) -> Result<Order, Status> {
        let order = if check::id("order_id", id).is_ok() { self.find(id).await? } else { None };
        order.ok_or_else(|| Status::not_found(format!("order `{requested_id}` not found")))
    }
}

impl Entry {
    /// Adds an order ID to the front of the list, unless the list already contains it.
    fn add_order_id(&mut self, id: &str) {
        if !self.newest.iter().any(|listed| listed == id) {
            self.newest.push_front(id.to_owned());
            self.newest.truncate(MAX_LISTED);
        }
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

fn user_list_key(user_id: &str) -> String {
    format!("user/{user_id}")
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

    #[test]
    fn order_list_is_bounded_and_deduplicated() {
        let mut list = Entry::default();
        for number in (0..=MAX_LISTED).chain([5]) {
            list.add_order_id(&number.to_string());
        }
        assert_eq!(list.newest.len(), MAX_LISTED);
        assert_eq!([&list.newest[0], &list.newest[MAX_LISTED - 1]], ["100", "1"]);
    }

    #[tokio::test]
    async fn slow_watcher_misses_no_status() {
        let long_ago = Order { status: OrderStatus::Paid.into(), ..Order::default() };
        let seen: Vec<i32> = statuses(long_ago, 500).map(|update| update.unwrap().status).collect().await;
        assert_eq!(seen, [2, 3, 4, 5]);
    }
}
