//! Hands the orders of operators from the admin API to a shard's own task.

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::host::census::UnparkOrder;

/// The orders of operators that wait for the shard's task. The admin API may not run a module's code itself.
#[derive(Debug, Default)]
pub(super) struct Orders {
    waiting: Mutex<Vec<UnparkOrder>>,
    pub(super) added: Notify,
}

impl Orders {
    pub(super) fn add(&self, order: UnparkOrder) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|order| !order.done.is_closed());
        waiting.push(order);
        self.added.notify_one();
    }

    /// Takes the orders whose operators still wait.
    pub(super) fn take(&self) -> impl Iterator<Item = UnparkOrder> + use<> {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.into_iter().filter(|order| !order.done.is_closed())
    }
}
