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

impl DeliveryPermits {
    pub(crate) fn new(connections: u32) -> Self {
        let count = (connections as usize / 2).max(1);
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
