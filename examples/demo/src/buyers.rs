//! The load generator: simulated buyers that continuously place orders over gRPC and record the outcome of each call.

use std::{
    error::Error,
    future::ready,
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use outpost_proto::keys::metadata;
use shop::v1::{
    Address, Card, CartAddRequest, OrdersGetRequest, PlaceOrderRequest, cart_client::CartClient,
    checkout_client::CheckoutClient, orders_client::OrdersClient, orders_get_request::Selector,
};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval},
};
use tonic::{Code, Request, Response, Status, transport::Channel};

use crate::{
    nodes::{DemoNodes, connect},
    tally::{CallOutcome, Tally},
};

/// Deadline for each call that a buyer makes.
const DEADLINE: Duration = Duration::from_secs(15);
/// Maximum number of concurrent buyers. New orders are skipped while this limit is reached.
///
/// An order's saga continues even if its buyer times out. On a machine that can't keep up with the rate, this limit must
/// therefore keep the wait well below [`DEADLINE`], or the backlog of sagas would grow without limit.
const MAX_BUYERS: usize = 64;

/// Call statistics, shared between the buyers that update them and the screen that displays them.
#[derive(Debug, Default)]
pub(crate) struct LoadStats {
    tally: Mutex<Tally>,
    ended: Notify,
    /// IDs of the orders that the shop has acknowledged since the last lookup.
    acknowledged: Mutex<Vec<String>>,
    /// The orders that failed without a response from the shop, and have not been retried yet.
    interrupted: Mutex<Vec<PlaceOrderRequest>>,
}

/// The results of retrying the interrupted orders.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RetriedOrders {
    pub(crate) placed: usize,
    /// Number of orders that were cancelled, or that had not started when their cart was lost.
    pub(crate) cancelled: usize,
    pub(crate) unfinished: usize,
}

impl LoadStats {
    pub(crate) fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks up every order that was acknowledged since the previous lookup.
    ///
    /// Returns the number of orders that were checked and the number that could not be retrieved.
    pub(crate) async fn look_up_orders(&self, node: Channel) -> (usize, usize) {
        let ids = std::mem::take(&mut *self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner));
        let is_missing = |id: &String| {
            let mut orders = OrdersClient::new(node.clone());
            let request = OrdersGetRequest { selector: Some(Selector::OrderId(id.clone())) };
            async move { orders.get(request).await.is_err() }
        };
        let missing = stream::iter(&ids).map(is_missing).buffer_unordered(32).filter(|is_missing| ready(*is_missing));
        (ids.len(), missing.count().await)
    }

    /// Retries every interrupted order with its original idempotency key, to find out how its saga ended.
    pub(crate) async fn retry_interrupted_orders(&self, node: Channel) -> RetriedOrders {
        let orders = std::mem::take(&mut *self.interrupted.lock().unwrap_or_else(PoisonError::into_inner));
        let retries = stream::iter(orders).map(|order| {
            let mut checkout = CheckoutClient::new(node.clone());
            let mut request = Request::new(order);
            request.set_timeout(DEADLINE);
            async move { checkout.place_order(request).await }
        });
        let mut results = retries.buffer_unordered(32);
        let mut retried = RetriedOrders::default();
        while let Some(result) = results.next().await {
            match result {
                Ok(_) => retried.placed += 1,
                Err(status) if is_module_error(&status) => retried.cancelled += 1,
                Err(_) => retried.unfinished += 1,
            }
        }
        retried
    }

    /// Waits for all calls that are currently in flight to complete.
    pub(crate) async fn wait_for_in_flight_calls(&self) {
        let newest = self.tally().newest();
        loop {
            // Create the future before checking, so that a call that completes in between still wakes us.
            let ended = self.ended.notified();
            if self.tally().completed_up_to(newest) {
                return;
            }
            ended.await;
        }
    }
}

/// A handle to the running load generator. Dropping the handle stops all buyers.
#[derive(Debug)]
pub(crate) struct Buyers {
    _tasks: JoinSet<()>,
}

impl Buyers {
    /// Starts placing orders at up to the given rate, spreading the calls over the nodes in round-robin order.
    pub(crate) fn start(nodes: &DemoNodes, orders_per_second: u32, stats: Arc<LoadStats>) -> Self {
        let nodes = nodes.all().iter().map(|node| connect(node.ingress_addr())).collect();
        let shop = Arc::new(ShopClient { nodes, next: AtomicUsize::new(0), stats });
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut buyers = JoinSet::new();
            let mut ticks = interval(Duration::from_secs(1) / orders_per_second);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            for number in 0_u64.. {
                ticks.tick().await;
                // Reap finished tasks, so that `len` only counts active buyers.
                while buyers.try_join_next().is_some() {}
                if buyers.len() < MAX_BUYERS {
                    let shop = Arc::clone(&shop);
                    buyers.spawn(async move { shop.order(number).await });
                }
            }
        });
        Self { _tasks: tasks }
    }
}

struct ShopClient {
    nodes: Vec<Channel>,
    next: AtomicUsize,
    stats: Arc<LoadStats>,
}

impl ShopClient {
    /// Adds a mug to a new buyer's cart and checks out.
    async fn order(&self, number: u64) {
        let user_id = format!("buyer-{number}");
        let add = CartAddRequest { user_id: user_id.clone(), product_id: "mug".to_owned(), quantity: 1 };
        let added = self.call(&add, |node, add| async move { CartClient::new(node).add(add).await });
        if added.await.is_err() {
            return;
        }
        let address = Address {
            recipient: "Ada".to_owned(),
            street: "1 Analytical Way".to_owned(),
            city: "London".to_owned(),
            postcode: "N1 9GU".to_owned(),
            country_code: "GB".to_owned(),
        };
        let order = PlaceOrderRequest {
            user_id,
            currency_code: "GBP".to_owned(),
            address: Some(address),
            card: Some(Card { number: "4111 1111 1111 1111".to_owned(), expiry_month: 12, expiry_year: 2099 }),
            idempotency_key: Some(format!("order-{number}")),
        };
        let placed = self.call(&order, |node, order| async move { CheckoutClient::new(node).place_order(order).await });
        match placed.await {
            Ok(placed) => {
                self.stats.tally().order_placed();
                let mut acknowledged = self.stats.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
                acknowledged.extend(placed.order.map(|order| order.id));
            }
            Err(status) if is_module_error(&status) => self.stats.tally().cart_lost(),
            Err(_) => self.stats.interrupted.lock().unwrap_or_else(PoisonError::into_inner).push(order),
        }
    }

    /// Makes a call and records its outcome.
    ///
    /// If a node is unreachable or shutting down, it never read the request, so the call can safely be retried on the
    /// next node. Most other gRPC implementations do this automatically, but tonic does not.
    async fn call<T, U, F>(&self, message: &T, call: impl Fn(Channel, Request<T>) -> F) -> Result<U, Status>
    where
        T: Clone,
        F: Future<Output = Result<Response<U>, Status>>,
    {
        let number = self.stats.tally().begin();
        let started = Instant::now();
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        let mut result = Err(Status::unavailable("no node is available"));
        for node in (first..).map(|index| &self.nodes[index % self.nodes.len()]).take(2 * self.nodes.len()) {
            let mut request = Request::new(message.clone());
            request.set_timeout(DEADLINE);
            result = call(node.clone(), request).await.map(Response::into_inner);
            if !result.as_ref().is_err_and(was_not_sent) {
                break;
            }
        }
        let now = Instant::now();
        self.stats.tally().end(number, now, now - started, outcome(&result));
        self.stats.ended.notify_waiters();
        result
    }
}

/// Returns `true` if the error shows that the server never read the request.
fn was_not_sent(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        let refused = error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::ConnectionRefused);
        let unsent = error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled);
        // A graceful GOAWAY only fails the streams that the server has not started to process.
        let graceful_goaway = error
            .downcast_ref::<h2::Error>()
            .is_some_and(|it| it.is_go_away() && it.is_remote() && it.reason() == Some(h2::Reason::NO_ERROR));
        if refused || unsent || graceful_goaway {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Returns `true` if the error came from the module itself, which rejects an order when the cart is empty.
fn is_module_error(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition && !status.metadata().contains_key(metadata::OUTCOME)
}

fn outcome<T>(result: &Result<T, Status>) -> CallOutcome {
    let Err(status) = result else { return CallOutcome::Responded };
    let reported = status.metadata().get(metadata::OUTCOME).and_then(|outcome| outcome.to_str().ok());
    match reported {
        Some("not-executed") => CallOutcome::NotExecuted,
        None if is_module_error(status) => CallOutcome::Responded,
        None if was_not_sent(status) => CallOutcome::NotExecuted,
        _ => CallOutcome::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_with_outcome(outcome: &'static str) -> Status {
        let mut status = Status::unavailable("");
        status.metadata_mut().insert(metadata::OUTCOME, outcome.parse().unwrap());
        status
    }

    #[test]
    fn failed_call_is_classified_by_outcome_metadata() {
        assert_eq!(outcome(&Ok(())), CallOutcome::Responded);
        assert_eq!(outcome::<()>(&Err(status_with_outcome("not-executed"))), CallOutcome::NotExecuted);
        assert_eq!(outcome::<()>(&Err(status_with_outcome("unknown"))), CallOutcome::Unknown);
        assert_eq!(outcome::<()>(&Err(Status::failed_precondition("the cart is empty"))), CallOutcome::Responded);
        assert_eq!(outcome::<()>(&Err(Status::internal(""))), CallOutcome::Unknown);
    }

    #[tokio::test]
    async fn refused_connection_means_call_was_not_sent() {
        // The listener is dropped immediately, which leaves an address that refuses connections.
        let closed_addr = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let called = CartClient::new(connect(closed_addr)).add(CartAddRequest::default()).await;
        assert!(was_not_sent(&called.unwrap_err()));
        assert!(!was_not_sent(&Status::unavailable("")));
    }
}
