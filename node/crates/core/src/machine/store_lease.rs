//! Tracks whether a diskless node's cluster is still the one that the store knows about.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use tokio::sync::watch;

use super::{
    clock::CoarseInstant,
    lease_end::LeaseExpiry,
    probes::{self, SafetyRule},
};

/// The lease that a diskless node gets from each heartbeat that the store accepts.
///
/// While the lease is valid, the cluster cannot have a successor. Unlike the node's own lease, this one has no terms:
/// the store only accepts a heartbeat if there has never been a successor, so a gap in the lease is harmless.
#[derive(Debug, Default)]
pub struct StoreLease {
    pub expiry: Arc<LeaseExpiry>,
    /// Notified after every renewal.
    renewed: watch::Sender<()>,
    has_failed: AtomicBool,
    /// Log index that the copy of the cluster state in the store is known to have reached.
    copied: watch::Sender<u64>,
    /// Highest log index that some task has asked to be copied.
    requested: watch::Sender<u64>,
}

impl StoreLease {
    #[inline]
    pub fn is_valid(&self) -> bool {
        self.expiry.is_valid() || probes::is_broken(SafetyRule::EntitiesNeedStoreLease)
    }

    /// Returns `true` if the lease has expired because heartbeats are failing.
    pub fn is_failing(&self) -> bool {
        self.has_failed.load(Relaxed) && !self.is_valid()
    }

    /// Records an accepted heartbeat. `revocations` must have been read from the expiry before it was sent.
    pub fn renew(&self, end: CoarseInstant, revocations: u64) {
        self.has_failed.store(false, Relaxed);
        self.expiry.grant(end, revocations);
        self.renewed.send_replace(());
    }

    pub fn record_failure(&self) {
        self.has_failed.store(true, Relaxed);
    }

    /// Waits until the lease is valid. This method is cancel safe.
    pub async fn wait_until_valid(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.renewed.subscribe().wait_for(|()| self.is_valid()).await;
    }

    pub fn copied(&self) -> u64 {
        *self.copied.borrow()
    }

    pub fn record_copy(&self, index: u64) {
        raise(&self.copied, index);
    }

    /// Subscribes to the log index that [`StoreLease::copy`] is waiting for.
    pub fn requested(&self) -> watch::Receiver<u64> {
        self.requested.subscribe()
    }

    /// Waits until any successor is guaranteed to inherit the log entry at `index`. This method is cancel safe.
    pub async fn copy(&self, index: u64) {
        raise(&self.requested, index);
        // This cannot fail, because `self` owns the sender.
        let _ = self.copied.subscribe().wait_for(|copied| *copied >= index).await;
    }
}

fn raise(index: &watch::Sender<u64>, to: u64) {
    index.send_if_modified(|index| {
        let is_higher = to > *index;
        *index = to.max(*index);
        is_higher
    });
}
