//! Hands the orders of operators from the admin API to a shard's own task.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::host::census::Order;

/// The orders whose operators wait for the shard's task.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    waiting: Mutex<VecDeque<Order>>,
    added: Notify,
}

impl Inbox {
    pub(super) fn add(&self, order: Order) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|order| !order.done.is_closed());
        waiting.push_back(order);
        self.added.notify_one();
    }

    /// Waits for the next order. Cancel safe.
    pub(super) async fn next(&self) -> Order {
        loop {
            let next = self.waiting.lock().pop_front();
            match next {
                Some(order) if !order.done.is_closed() => return order,
                Some(_) => {}
                None => self.added.notified().await,
            }
        }
    }
}
