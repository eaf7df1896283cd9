//! Shares half of a pool's connections among the methods whose deliveries take a `Tx`.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

#[derive(Debug)]
pub(crate) struct DeliveryPermits {
    count: usize,
    shared: Arc<Semaphore>,
    /// Limits each method's places in the line for `shared`, so that its backlog doesn't hold up the others.
    by_method: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

#[derive(Debug)]
pub(crate) struct DeliveryPermit {
    _shared: OwnedSemaphorePermit,
    _method: OwnedSemaphorePermit,
}

/// Returns how many connections of a pool of this size deliveries can use.
pub fn delivery_connections(pool_size: u32) -> u32 {
    (pool_size / 2).max(1)
}

impl DeliveryPermits {
    pub(crate) fn new(connections: u32) -> Self {
        let count = delivery_connections(connections) as usize;
        Self { count, shared: Arc::new(Semaphore::new(count)), by_method: Mutex::default() }
    }

    pub(crate) async fn acquire(&self, method: &str) -> Result<DeliveryPermit, AcquireError> {
        let of_method = self.semaphore_of(method).acquire_owned().await?;
        Ok(DeliveryPermit { _shared: Arc::clone(&self.shared).acquire_owned().await?, _method: of_method })
    }

    fn semaphore_of(&self, method: &str) -> Arc<Semaphore> {
        let mut by_method = self.by_method.lock();
        Arc::clone(by_method.entry(method.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(self.count))))
    }

    /// Fails all attempts that are waiting.
    pub(crate) fn close(&self) {
        self.shared.close();
        for semaphore in self.by_method.lock().values() {
            semaphore.close();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::{FutureExt as _, future::join_all};

    use super::*;

    #[tokio::test]
    async fn method_does_not_wait_for_the_backlog_of_another() {
        let permits = DeliveryPermits::new(2);
        let running = permits.acquire("busy").await.unwrap();
        let mut backlog = pin!(join_all((0..10).map(|_| permits.acquire("busy"))));
        let mut other = pin!(permits.acquire("other"));
        assert!((&mut backlog).now_or_never().is_none() && (&mut other).now_or_never().is_none());
        drop(running);
        assert!(backlog.now_or_never().is_none());
        other.now_or_never().unwrap().unwrap();
    }
}
