//! Runs buyers: gRPC clients that place orders continuously, and record the outcome of each call.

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
    nodes::{Nodes, connect},
    tally::{Outcome, Tally},
};

/// The deadline of a buyer's call.
const DEADLINE: Duration = Duration::from_secs(15);
/// The largest number of buyers that wait at the same time. No new buyer starts while there are so many.
const MAX_BUYERS: usize = 2_000;

/// The tally, which buyers write and the screen reads.
#[derive(Debug, Default)]
pub(crate) struct Record {
    tally: Mutex<Tally>,
    ended: Notify,
    /// The ids of the orders that the shop has acknowledged, since they were last looked up.
    acknowledged: Mutex<Vec<String>>,
}

impl Record {
    pub(crate) fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks up each order that was acknowledged since the last call. Returns their number, and how many are gone.
    pub(crate) async fn look_up_orders(&self, node: Channel) -> (usize, usize) {
        let ids = std::mem::take(&mut *self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner));
        let is_gone = |id: &String| {
            let mut orders = OrdersClient::new(node.clone());
            let request = OrdersGetRequest { selector: Some(Selector::OrderId(id.clone())) };
            async move { orders.get(request).await.is_err() }
        };
        let gone = stream::iter(&ids).map(is_gone).buffer_unordered(32).filter(|is_gone| ready(*is_gone));
        (ids.len(), gone.count().await)
    }

    /// Waits until every call that is under way now has ended.
    pub(crate) async fn calls_under_way(&self) {
        let newest = self.tally().newest();
        loop {
            let ended = self.ended.notified();
            if self.tally().have_ended(newest) {
                return;
            }
            ended.await;
        }
    }
}

/// Running buyers. Dropping this value stops them.
#[derive(Debug)]
pub(crate) struct Buyers {
    _tasks: JoinSet<()>,
}

impl Buyers {
    /// Places a fixed number of orders a second, in turn through each of the nodes.
    pub(crate) fn start(nodes: &Nodes, orders_a_second: u32, record: Arc<Record>) -> Self {
        let nodes = nodes.all().iter().map(|node| connect(node.clients())).collect();
        let shop = Arc::new(Shop { nodes, next: AtomicUsize::new(0), record });
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut buyers = JoinSet::new();
            let mut ticks = interval(Duration::from_secs(1) / orders_a_second);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            for number in 0_u64.. {
                ticks.tick().await;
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

struct Shop {
    nodes: Vec<Channel>,
    next: AtomicUsize,
    record: Arc<Record>,
}

impl Shop {
    /// Puts a mug into a cart, and orders it.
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
                self.record.tally().order_placed();
                let mut acknowledged = self.record.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
                acknowledged.extend(placed.order.map(|order| order.id));
            }
            Err(status) if is_response(&status) => self.record.tally().cart_lost(),
            Err(_) => {}
        }
    }

    /// Makes a call, and records its outcome. A node that can't be reached or is about to stop has not read the call,
    /// so the next node gets it. gRPC clients of other languages do this by themselves.
    async fn call<T, U, F>(&self, message: &T, call: impl Fn(Channel, Request<T>) -> F) -> Result<U, Status>
    where
        T: Clone,
        F: Future<Output = Result<Response<U>, Status>>,
    {
        let number = self.record.tally().begin();
        let began = Instant::now();
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        let mut result = Err(Status::unavailable("there is no node"));
        for node in (first..).map(|index| &self.nodes[index % self.nodes.len()]).take(2 * self.nodes.len()) {
            let mut request = Request::new(message.clone());
            request.set_timeout(DEADLINE);
            result = call(node.clone(), request).await.map(Response::into_inner);
            if !result.as_ref().is_err_and(was_not_sent) {
                break;
            }
        }
        let now = Instant::now();
        self.record.tally().end(number, now, now - began, outcome(&result));
        self.record.ended.notify_waiters();
        result
    }
}

/// Returns whether a failed call was never read by a server, as far as the client knows.
fn was_not_sent(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        let refused = error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == io::ErrorKind::ConnectionRefused);
        let unsent = error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled);
        let told_to_go = error
            .downcast_ref::<h2::Error>()
            .is_some_and(|it| it.is_go_away() && it.is_remote() && it.reason() == Some(h2::Reason::NO_ERROR));
        if refused || unsent || told_to_go {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Returns whether the module itself refused the call, because the cart is empty.
fn is_response(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition && !status.metadata().contains_key(metadata::OUTCOME)
}

fn outcome<T>(result: &Result<T, Status>) -> Outcome {
    let Err(status) = result else { return Outcome::Responded };
    let told = status.metadata().get(metadata::OUTCOME).and_then(|outcome| outcome.to_str().ok());
    match told {
        Some("not-executed") => Outcome::NotExecuted,
        None if is_response(status) => Outcome::Responded,
        None if was_not_sent(status) => Outcome::NotExecuted,
        _ => Outcome::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(outcome: &'static str) -> Status {
        let mut status = Status::unavailable("");
        status.metadata_mut().insert(metadata::OUTCOME, outcome.parse().unwrap());
        status
    }

    #[test]
    fn failed_call_is_counted_by_its_outcome_metadata() {
        assert_eq!(outcome(&Ok(())), Outcome::Responded);
        assert_eq!(outcome::<()>(&Err(marked("not-executed"))), Outcome::NotExecuted);
        assert_eq!(outcome::<()>(&Err(marked("unknown"))), Outcome::Unknown);
        assert_eq!(outcome::<()>(&Err(Status::failed_precondition("the cart is empty"))), Outcome::Responded);
        assert_eq!(outcome::<()>(&Err(Status::internal(""))), Outcome::Unknown);
    }

    #[tokio::test]
    async fn refused_connection_means_call_was_not_sent() {
        let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let called = CartClient::new(connect(nobody)).add(CartAddRequest::default()).await;
        assert!(was_not_sent(&called.unwrap_err()));
        assert!(!was_not_sent(&Status::unavailable("")));
    }
}
