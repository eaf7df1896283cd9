//! Pushes live updates to the order page over a WebSocket.
//!
//! The socket belongs to the node that accepted it, while the order is stored in the `orders` module. The socket
//! therefore stays open when that module moves or fails over.

use std::{pin::pin, sync::Arc, time::Duration};

use askama::Template as _;
use axum::{
    Extension,
    body::Bytes,
    extract::{
        Path, State, WebSocketUpgrade,
        ws::{Message, WebSocket},
    },
    response::Response,
};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use outpost::{BoxError, web};
use tokio::time::{Instant, interval_at, sleep};

use super::{StorefrontState, pages::ProgressFragment, session::Session};
use crate::v1::{Order, OrderStatus, OrdersHandle, WatchRequest};

/// Size of the read buffer. The page never sends messages, so axum's default of 128 KiB would waste memory.
const BUFFER_SIZE: usize = 1024;
/// Interval between pings, which keep proxies from closing an idle socket and detect dead connections.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Delay before reopening the status stream after it fails.
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) async fn open(
    State(shop): State<Arc<StorefrontState>>,
    Extension(session): Extension<Session>,
    Path(id): Path<String>,
    upgrade: WebSocketUpgrade,
) -> web::Result<Response> {
    let order = shop.order(&session, &id).await?;
    Ok(upgrade.read_buffer_size(BUFFER_SIZE).max_frame_size(BUFFER_SIZE).max_message_size(BUFFER_SIZE).on_upgrade(
        async move |socket| {
            if let Err(error) = push_updates(&shop, &session, order, socket).await {
                tracing::debug!(order_id = id, %error, "order page socket closed with an error");
            }
        },
    ))
}

/// Sends the rendered order progress on every update, until the browser disconnects.
async fn push_updates(
    shop: &StorefrontState,
    session: &Session,
    mut order: Order,
    mut socket: WebSocket,
) -> Result<(), BoxError> {
    let id = order.id.clone();
    let mut changes = shop.changes.watch(&id, || async { shop.order(session, &id).await.map(tonic::Response::new) });
    let mut statuses = pin!(statuses(&shop.orders, &id));
    let mut pings = interval_at(Instant::now() + PING_INTERVAL, PING_INTERVAL);
    loop {
        tokio::select! {
            Some(changed) = changes.next() => order.notes.clone_from(&changed?.notes),
            Some(status) = statuses.next(), if order.status() < OrderStatus::Delivered => order.set_status(status),
            _ = pings.tick() => socket.send(Message::Ping(Bytes::new())).await?,
            message = socket.recv() => match message.transpose()? {
                Some(_) => continue,
                None => return Ok(()),
            },
        }
        socket.send(Message::text(ProgressFragment { order: &order }.render()?)).await?;
    }
}

/// Returns a stream of an order's statuses, reopening the underlying call if a move or crash of `orders` interrupts it.
fn statuses(orders: &OrdersHandle, id: &str) -> impl Stream<Item = OrderStatus> {
    let open = move |()| orders.watch(WatchRequest { order_id: id.to_owned() });
    let updates = stream::repeat(()).then(open).map_ok(tonic::Response::into_inner).try_flatten();
    updates.filter_map(|update| async move {
        if update.is_err() {
            sleep(RETRY_DELAY).await;
        }
        Some(update.ok()?.status())
    })
}
