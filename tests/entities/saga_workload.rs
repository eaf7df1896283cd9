//! Clients that place orders and wait for them to finish.

use std::{cell::Cell, time::Duration};

use futures_util::future::join_all;
use outpost_testkit::until;
use outpost_tests::sagas::{
    common::{AccountState, Hold, ListRequest, OrderRequest, OrderState, Phase, Plan, Step},
    v1::{account_client::AccountClient, order_client::OrderClient},
};
use rand::seq::IndexedRandom as _;
use tokio::time::{Instant, sleep};

use crate::faulty_cluster::{Connections, call};

/// Number of orders that a client places at once. Waiting for a whole batch needs fewer polls per order.
const BATCH_SIZE: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which an order counts as stuck.
const ORDER_TIMEOUT: Duration = Duration::from_secs(90);
const FORWARD_STEPS: [Step; 4] = [Step::Reserve, Step::Pay, Step::Ship, Step::Settle];

pub(crate) struct Workload {
    connections: Connections,
    /// Number of the last order. The first one is 1.
    last_number: Cell<u64>,
    finished: Cell<usize>,
    is_stopped: Cell<bool>,
}

impl Workload {
    pub(crate) fn new(connections: Connections) -> Self {
        Self { connections, last_number: Cell::new(0), finished: Cell::new(0), is_stopped: Cell::new(false) }
    }

    pub(crate) fn placed(&self) -> u64 {
        self.last_number.get()
    }

    /// Makes the clients return once their current orders have finished.
    pub(crate) fn stop(&self) {
        self.is_stopped.set(true);
    }

    pub(crate) async fn run_client(&self) {
        while !self.is_stopped.get() {
            for plan in join_all((0..BATCH_SIZE).map(|_| self.place(random_plan()))).await {
                self.finished(plan.number).await;
            }
        }
    }

    /// Waits until `sagas` more orders have finished. The clients report an order that gets stuck.
    pub(crate) async fn progress(&self, sagas: usize) {
        let target = self.finished.get() + sagas;
        while self.finished.get() < target {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Assigns the next number to an order and places it, retrying until that is acknowledged.
    async fn place(&self, mut plan: Plan) -> Plan {
        self.last_number.update(|number| number + 1);
        plan.number = self.last_number.get();
        let deadline = Instant::now() + ORDER_TIMEOUT;
        while let Err(status) = call(OrderClient::new(self.connections.any()).place(plan)).await {
            assert!(Instant::now() < deadline, "failed to place order {}: {status}", plan.number);
            sleep(POLL_INTERVAL).await;
        }
        plan
    }

    /// Polls an order until it satisfies `condition`.
    async fn wait_for(&self, number: u64, condition: impl Fn(&OrderState) -> bool) {
        let deadline = Instant::now() + ORDER_TIMEOUT;
        loop {
            let result = call(OrderClient::new(self.connections.any()).get(OrderRequest { number })).await;
            if result.as_ref().is_ok_and(&condition) {
                return;
            }
            assert!(Instant::now() < deadline, "order {number} is stuck: {result:?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until an order is either completed or cancelled.
    pub(crate) async fn finished(&self, number: u64) {
        self.wait_for(number, |order| matches!(order.phase(), Phase::Completed | Phase::Cancelled)).await;
        self.finished.update(|count| count + 1);
    }

    /// Places orders that only a rollback can finish, and returns their numbers once they are all in the `AWARD` step.
    pub(crate) async fn place_held_orders(&self) -> Vec<u64> {
        let holds = [Hold::Call, Hold::Reply].repeat(BATCH_SIZE);
        join_all(holds.into_iter().map(|hold| self.place_held_order(hold))).await
    }

    async fn place_held_order(&self, hold: Hold) -> u64 {
        // The order is free, so it cannot be refused for insufficient funds.
        let plan = self.place(Plan { hold: hold.into(), ..Plan::default() }).await;
        self.wait_for(plan.number, |order| order.sent().any(|step| step == Step::Award)).await;
        if hold == Hold::Reply {
            until("the loyalty point to be awarded", async || {
                let accounts = self.accounts(&plan.account(Step::Award)).await;
                let is_awarded = accounts.iter().flat_map(|it| &it.effects).any(|effect| effect.order == plan.number);
                if is_awarded { Ok(()) } else { Err(format!("{accounts:?}")) }
            })
            .await;
        }
        plan.number
    }

    /// Reads all orders from the store.
    pub(crate) async fn orders(&self) -> Vec<OrderState> {
        let mut orders = Vec::new();
        let mut request = ListRequest::default();
        loop {
            let page = call(OrderClient::new(self.connections.any()).list(request.clone())).await.unwrap();
            orders.extend(page.orders);
            if page.next_token.is_empty() {
                return orders;
            }
            request.token = page.next_token;
        }
    }

    /// Reads the accounts whose names start with `prefix` from the store.
    pub(crate) async fn accounts(&self, prefix: &str) -> Vec<AccountState> {
        let mut accounts = Vec::new();
        let mut request = ListRequest { prefix: prefix.to_owned(), token: String::new() };
        loop {
            let page = call(AccountClient::new(self.connections.any()).list(request.clone())).await.unwrap();
            accounts.extend(page.accounts);
            if page.next_token.is_empty() {
                return accounts;
            }
            request.token = page.next_token;
        }
    }
}

fn random_plan() -> Plan {
    let mut plan = Plan { price: rand::random_range(1..=100), ..Plan::default() };
    if rand::random_ratio(1, 3) {
        plan.set_racing_step(*FORWARD_STEPS.choose(&mut rand::rng()).unwrap());
        // The shortest deadlines pass before the first attempt. The longest ones leave time for it even under load.
        plan.deadline_ms = 1 << rand::random_range(0..=9);
    }
    if rand::random_ratio(1, 8) {
        plan.set_refused_step(*FORWARD_STEPS.choose(&mut rand::rng()).unwrap());
    }
    plan
}
