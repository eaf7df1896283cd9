//! Keeps the orders in the store, and tells how far each has come.
//!
//! Nothing real is packed or shipped. An order gets its next status after each step of time, so its status follows from its
//! age, and is never written.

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

/// The largest order with its key, in bytes of its wire format.
const MAX_ORDER_BYTES: usize = 64 * 1024;
/// The most orders of a user that can be listed.
const MAX_LISTED: usize = 100;
/// The most notes of an order, and the most bytes of one.
const MAX_NOTES: usize = 20;
const MAX_NOTE_BYTES: usize = 200;
/// The statuses of an order, one after the other.
pub(crate) const STATUSES: [OrderStatus; 5] =
    [OrderStatus::Placed, OrderStatus::Paid, OrderStatus::Packed, OrderStatus::Shipped, OrderStatus::Delivered];

/// The configuration of orders, under `[modules.orders]`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OrdersConfig {
    /// The time between two statuses of an order, in milliseconds; at least 1.
    pub step_ms: u32,
}

impl Default for OrdersConfig {
    fn default() -> Self {
        Self { step_ms: 500 }
    }
}

/// Builds the module. It calls no other module.
///
/// # Errors
/// When `step_ms` is 0.
pub async fn new(
    config: Config<OrdersConfig>,
    book: DurableMap<Entry>,
    placed: Topic<OrderPlaced>,
    changes: Broadcast<Order>,
) -> Result<OrdersServer<Orders>, BoxError> {
    if config.step_ms == 0 {
        return Err("step_ms must be at least 1".into());
    }
    Ok(OrdersServer::new(Orders { step_ms: config.step_ms.into(), book, placed, changes }))
}

/// The module. The store has each order under its id, and the list of each user under `user/ID`.
#[derive(Debug)]
pub struct Orders {
    step_ms: i64,
    book: DurableMap<Entry>,
    placed: Topic<OrderPlaced>,
    changes: Broadcast<Order>,
}

/// The value of one key in the store. Each key uses one of the two fields.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// The order as it was placed, with its tracking id.
    #[serde(skip_serializing_if = "Option::is_none")]
    order: Option<Order>,
    /// The ids of a user's last orders, the newest first.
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
            return Err(Status::invalid_argument("idempotency_key is missing"));
        }
        if request.encoded_len() > MAX_ORDER_BYTES {
            return Err(Status::resource_exhausted(format!("an order holds {MAX_ORDER_BYTES} bytes")));
        }
        let id = ids::of_key("ORDER", &request.idempotency_key);
        // The list comes first, so each order is in its list. A crash may leave an id without an order, which is skipped.
        self.book.update(&list_of(&request.user_id), |list| list.note(&id)).await?;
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
                // The event is saved with the order, or not at all.
                self.placed.publish(entry, &OrderPlaced { order: Some(new.clone()) })?;
            }
            Ok(entry.order.get_or_insert(new).clone())
        };
        let order = self.book.update_entity(&id, place).await?;
        Ok(Response::new(OrdersCreateResponse { order: Some(as_of(order, clock::unix_ms(), self.step_ms)) }))
    }

    async fn get(&self, request: Request<OrdersGetRequest>) -> Result<Response<OrdersGetResponse>, Status> {
        let order = match check::present("selector", request.into_inner().selector)? {
            Selector::OrderId(id) => self.known(&id, &id).await?,
            Selector::IdempotencyKey(key) => self.known(&ids::of_key("ORDER", &key), &key).await?,
        };
        Ok(Response::new(OrdersGetResponse { order: Some(order) }))
    }

    async fn list(&self, request: Request<OrdersListRequest>) -> Result<Response<OrdersListResponse>, Status> {
        let OrdersListRequest { user_id, limit } = request.into_inner();
        check::id("user_id", &user_id)?;
        let ids = self.book.read(&list_of(&user_id), |list| list.newest.clone()).await?;
        let found = try_join_all(ids.iter().take(check::limit(limit)).map(|id| self.find(id))).await?;
        let orders = found.into_iter().flatten().filter(|order| order.user_id == user_id).collect();
        Ok(Response::new(OrdersListResponse { orders }))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let order_id = request.into_inner().order_id;
        Ok(Response::new(statuses(self.known(&order_id, &order_id).await?, self.step_ms)))
    }

    async fn report(&self, request: Request<OrdersReportRequest>) -> Result<Response<()>, Status> {
        let OrdersReportRequest { order_id, note } = request.into_inner();
        self.known(&order_id, &order_id).await?;
        let change = |entry: &mut Entry| {
            let order = check::required("order", entry.order.as_mut())?;
            add_note(order, note)?;
            // The message leaves after the commit.
            self.changes.send(&order_id, as_of(order.clone(), clock::unix_ms(), self.step_ms))
        };
        self.book.try_update(&order_id, change).await.map(Response::new)
    }
}

impl Orders {
    /// Returns an order as it is now.
    async fn find(&self, id: &str) -> Result<Option<Order>, Status> {
        let order = self.book.read(id, |entry| entry.order.clone()).await?;
        Ok(order.map(|order| as_of(order, clock::unix_ms(), self.step_ms)))
    }

    async fn known(&self, id: &str, known_as: &str) -> Result<Order, Status> {
        let order = if check::id("order_id", id).is_ok() { self.find(id).await? } else { None };
        order.ok_or_else(|| Status::not_found(format!("there is no order `{known_as}`")))
    }
}

impl Entry {
    fn note(&mut self, id: &str) {
        if !self.newest.iter().any(|known| known == id) {
            self.newest.push_front(id.to_owned());
            self.newest.truncate(MAX_LISTED);
        }
    }
}

/// Adds a note once, since a carrier repeats a webhook whose answer it has missed.
fn add_note(order: &mut Order, note: String) -> Result<(), Status> {
    if order.notes.contains(&note) {
        return Ok(());
    }
    if note.len() > MAX_NOTE_BYTES || order.notes.len() >= MAX_NOTES {
        return Err(Status::out_of_range(format!("an order holds {MAX_NOTES} notes of {MAX_NOTE_BYTES} bytes")));
    }
    order.notes.push(note);
    Ok(())
}

fn list_of(user_id: &str) -> String {
    format!("user/{user_id}")
}

/// Gives an order the status that it has at a time. Buyers see the tracking id once it is shipped.
fn as_of(mut order: Order, now_ms: i64, step_ms: i64) -> Order {
    let steps = usize::try_from((now_ms - order.created_at_unix_ms) / step_ms).unwrap_or_default();
    order.set_status(STATUSES[steps.min(STATUSES.len() - 1)]);
    if order.status() < OrderStatus::Shipped {
        order.tracking_id = None;
    }
    order
}

/// Returns each status of an order, from the current one until its delivery, without gaps.
fn statuses(order: Order, step_ms: i64) -> BoxStream<'static, Result<WatchResponse, Status>> {
    let current = order.status();
    let coming = (0..).zip(STATUSES).filter(move |(_, status)| *status >= current);
    let updates = stream::iter(coming).then(move |(steps, status)| {
        let left_ms = order.created_at_unix_ms + steps * step_ms - clock::unix_ms();
        let update = WatchResponse { order_id: order.id.clone(), status: status.into() };
        async move {
            sleep(Duration::from_millis(left_ms.try_into().unwrap_or_default())).await;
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
    fn list_has_each_of_the_newest_orders_once() {
        let mut list = Entry::default();
        for number in (0..=MAX_LISTED).chain([5]) {
            list.note(&number.to_string());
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
