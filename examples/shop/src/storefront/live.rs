//! Sends an order's page each change of the order.
//!
//! The socket stays at the node that has accepted it, and the order is in the module `orders`. So the socket outlasts the
//! moves and crashes of that module.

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
use outpost::BoxError;
use tokio::time::{Instant, interval_at, sleep};

use super::{PageError, Shop, pages::Progress, session::Session};
use crate::v1::{Order, OrderStatus, OrdersHandle, WatchRequest};

/// The page sends nothing, so its socket needs no more room. axum's default is 128 KiB.
const BUFFER: usize = 1024;
/// The time between two pings. They keep gateways from closing the socket, and find a browser that has vanished.
const PING: Duration = Duration::from_secs(30);
/// The pause before a broken stream is opened again.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) async fn open(
    State(shop): State<Arc<Shop>>,
    Extension(session): Extension<Session>,
    Path(id): Path<String>,
    upgrade: WebSocketUpgrade,
) -> Result<Response, PageError> {
    let order = shop.order(&session, &id).await?;
    Ok(upgrade.read_buffer_size(BUFFER).max_frame_size(BUFFER).max_message_size(BUFFER).on_upgrade(
        async move |socket| {
            if let Err(error) = follow(&shop, &session, order, socket).await {
                tracing::debug!(order_id = id, %error, "a live page has ended");
            }
        },
    ))
}

/// Sends the progress of an order until the browser leaves.
async fn follow(shop: &Shop, session: &Session, mut order: Order, mut socket: WebSocket) -> Result<(), BoxError> {
    let id = order.id.clone();
    let mut changes = shop.changes.watch(&id, || async { shop.order(session, &id).await.map(tonic::Response::new) });
    let mut statuses = pin!(statuses(&shop.orders, &id));
    let mut pings = interval_at(Instant::now() + PING, PING);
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
        socket.send(Message::text(Progress { order: &order }.render()?)).await?;
    }
}

/// Returns the statuses of an order. A move or a crash of `orders` breaks its stream, which is then opened again.
fn statuses(orders: &OrdersHandle, id: &str) -> impl Stream<Item = OrderStatus> {
    let open = move |()| orders.watch(WatchRequest { order_id: id.to_owned() });
    let updates = stream::repeat(()).then(open).map_ok(tonic::Response::into_inner).try_flatten();
    updates.filter_map(|update| async move {
        if update.is_err() {
            sleep(PAUSE).await;
        }
        Some(update.ok()?.status())
    })
}
