//! The saga, which stores its progress after each step.

use std::{collections::BTreeMap, sync::Mutex};

use outpost::{Entity, Outbox, Outcome, Reply};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tonic::Status;

use crate::v1::{
    CarriersHandle, Count, Order, Step, StockHandle, WalletsHandle,
    carriers_server::CarriersCall,
    orders_server::{KeyedOrders, OrdersCall},
    stock_server::StockCall,
    wallets_server::WalletsCall,
};

/// The callers that are waiting for a saga to finish, by order ID.
static WAITERS: Mutex<BTreeMap<String, oneshot::Sender<u32>>> = Mutex::new(BTreeMap::new());

/// Returns a channel that receives the number of steps when an order's saga handles its last reply.
///
/// This happens just before the last commit. It only paces the callers, because a round doesn't end until the outbox
/// is empty.
pub(super) fn subscribe(id: &str) -> oneshot::Receiver<u32> {
    let (sender, receiver) = oneshot::channel();
    WAITERS.lock().expect("the lock is never poisoned").insert(id.to_owned(), sender);
    receiver
}

pub(super) fn new(outbox: Outbox<(StockHandle, WalletsHandle, CarriersHandle)>) -> Saga {
    Saga { outbox }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct OrderState {
    wallet: String,
    carrier: String,
    steps: u32,
}

impl OrderState {
    fn record(&mut self, outcome: Outcome<Count>) -> Result<(), Status> {
        match outcome {
            Outcome::Done(_) => self.steps += 1,
            // No step fails in this benchmark. If one does, its saga never finishes, which fails the run.
            Outcome::Failed(status) | Outcome::Unknown(status) => return Err(status),
        }
        Ok(())
    }
}

pub(super) struct Saga {
    outbox: Outbox<(StockHandle, WalletsHandle, CarriersHandle)>,
}

impl KeyedOrders for Saga {
    type State = OrderState;

    async fn place(&self, order: &mut Entity<OrderState>, request: Order) -> Result<(), Status> {
        **order = OrderState { wallet: request.wallet, carrier: request.carrier, steps: 0 };
        self.outbox.send(order, StockCall::apply(&Step { key: request.product }).reply_to(OrdersCall::reserved))
    }

    async fn reserved(&self, order: &mut Entity<OrderState>, reply: Reply<Step, Count>) -> Result<(), Status> {
        order.record(reply.outcome)?;
        let charge = WalletsCall::apply(&Step { key: order.wallet.clone() });
        self.outbox.send(order, charge.reply_to(OrdersCall::charged))
    }

    async fn charged(&self, order: &mut Entity<OrderState>, reply: Reply<Step, Count>) -> Result<(), Status> {
        order.record(reply.outcome)?;
        let ship = CarriersCall::apply(&Step { key: order.carrier.clone() });
        self.outbox.send(order, ship.reply_to(OrdersCall::shipped))
    }

    async fn shipped(&self, order: &mut Entity<OrderState>, reply: Reply<Step, Count>) -> Result<(), Status> {
        order.record(reply.outcome)?;
        let waiter = WAITERS.lock().expect("the lock is never poisoned").remove(&order.key().to_string());
        if let Some(waiter) = waiter {
            // The caller is only gone if the run has already failed.
            let _ = waiter.send(order.steps);
        }
        Ok(())
    }
}
