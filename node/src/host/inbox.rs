//! Passes the orders of operators from the admin API to a task of the module. The admin API must not run a module's code.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// The number of items that an order has changed, or the reason why it failed.
pub(crate) type OrderResult = Result<u64, OrderError>;

/// The reason why an order failed. The texts are for operators.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OrderError {
    /// The module can't read an entity of the order.
    #[error("{0}")]
    Unreadable(String),
    /// The shard could not carry out the order now. The operator may retry it.
    #[error("{0}")]
    Failed(String),
}

impl OrderError {
    /// Returns the error of an order that was cut off.
    pub(crate) fn interrupted() -> Self {
        Self::Failed("the shard is moving or restarting, or the module has panicked".to_owned())
    }
}

/// The orders that operators are waiting for.
#[derive(Debug)]
pub(crate) struct Inbox<A> {
    waiting: Mutex<VecDeque<(A, oneshot::Sender<OrderResult>)>>,
    added: Notify,
}

impl<A> Default for Inbox<A> {
    fn default() -> Self {
        Self { waiting: Mutex::default(), added: Notify::new() }
    }
}

impl<A> Inbox<A> {
    /// Queues an order. Dropping the receiver cancels it, unless it has started.
    pub(crate) fn add(&self, order: A) -> oneshot::Receiver<OrderResult> {
        let (done, result) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        waiting.retain(|(_, done)| !done.is_closed());
        waiting.push_back((order, done));
        self.added.notify_one();
        result
    }

    /// Carries out one order after another. Never returns.
    pub(crate) async fn serve<F: Future<Output = OrderResult>>(&self, carry_out: impl Fn(A) -> F) {
        loop {
            let next = self.waiting.lock().pop_front();
            match next {
                // The operator may give up meanwhile.
                Some((order, done)) if !done.is_closed() => drop(done.send(carry_out(order).await)),
                Some(_) => {}
                None => self.added.notified().await,
            }
        }
    }
}
