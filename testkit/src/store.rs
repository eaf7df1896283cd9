//! Lets a test fail and slow the store of its cluster.

use std::{sync::Arc, time::Duration};

use outpost::testing::StoreFaults;
use parking_lot::Mutex;

/// The way from all nodes to their store. [`TestCluster::store`](crate::TestCluster::store) returns it.
///
/// The store is a file of SQLite in the cluster's folder, so it outlives each kill and restart.
///
/// ```ignore
/// cluster.store().fail();
/// assert_eq!(wallets.deposit(ten_cents()).await.unwrap_err().code(), Code::Unavailable);
/// cluster.store().heal();
/// ```
#[derive(Debug, Default)]
pub struct TestStore(pub(crate) Arc<Mutex<StoreFaults>>);

impl TestStore {
    /// Fails each request from now on. Calls wait for `store.timeout`, and then fail too.
    pub fn fail(&self) {
        self.0.lock().is_down = true;
    }

    /// Delays each request from now on.
    pub fn slow(&self, delay: Duration) {
        self.0.lock().delay = delay;
    }

    /// Ends both faults. A node that has given its store up tries it again within a second.
    pub fn heal(&self) {
        *self.0.lock() = StoreFaults::default();
    }
}
