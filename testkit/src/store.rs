//! Fault injection for a test cluster's store.

use std::{sync::Arc, time::Duration};

use outpost::testing::StoreFaults;
use parking_lot::Mutex;

/// A handle for injecting faults into the store shared by all nodes. Returned by
/// [`TestCluster::store`](crate::TestCluster::store).
///
/// The store is an SQLite database in the cluster's temporary directory, so its data survives node crashes and
/// restarts.
///
/// ```ignore
/// cluster.store().fail();
/// assert_eq!(wallets.deposit(ten_cents()).await.unwrap_err().code(), Code::Unavailable);
/// cluster.store().heal();
/// ```
#[derive(Debug, Default)]
pub struct TestStore(pub(crate) Arc<Mutex<StoreFaults>>);

impl TestStore {
    /// Makes all subsequent store requests fail. Calls that need the store will fail after `store.timeout`.
    ///
    /// The nodes cannot renew their leases either, so exclusive modules pause until [`Self::heal`] if the outage lasts
    /// for more than about half of `cluster.lease_duration`. Replicated modules keep serving.
    pub fn fail(&self) {
        self.0.lock().is_down = true;
    }

    /// Adds `delay` to all subsequent store requests.
    pub fn slow(&self, delay: Duration) {
        self.0.lock().delay = delay;
    }

    /// Clears any injected failure and delay. Nodes that consider the store unreachable will retry within a second.
    pub fn heal(&self) {
        *self.0.lock() = StoreFaults::default();
    }
}
