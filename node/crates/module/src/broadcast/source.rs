//! Per-peer state for an incoming broadcast stream: pending subscription changes and sync progress.

use outpost_proto::{
    cluster::v1::{Interest, interest::Step},
    id::NodeId,
};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::backlog::OutboundQueue;

#[derive(Debug)]
pub(super) struct FollowedPeer {
    pub(super) node: NodeId,
    pub(super) interests: OutboundQueue<Interest>,
    syncs: Mutex<SyncCounters>,
    /// Sequence number of the last sync that the peer acknowledged.
    pub(super) synced: watch::Sender<u64>,
}

/// Sequence numbers that track the sync requests sent to a peer.
///
/// At most one sync is in flight at a time. All requests made in the meantime share the next one.
#[derive(Debug, Default)]
struct SyncCounters {
    sent: u64,
    requested: u64,
}

impl FollowedPeer {
    pub(super) fn new(node: NodeId) -> Self {
        Self { node, interests: OutboundQueue::default(), syncs: Mutex::default(), synced: watch::Sender::new(0) }
    }

    pub(super) fn send_interest(&self, step: Step) {
        self.interests.push(Interest { step: Some(step) });
    }

    /// Requests a sync that is ordered after all subscription changes so far, and returns its sequence number.
    pub(super) fn request_sync(&self) -> u64 {
        let mut syncs = self.syncs.lock();
        syncs.requested = syncs.sent + 1;
        self.send_pending_sync(&mut syncs);
        syncs.requested
    }

    /// Records a sync acknowledgement from the peer and sends the next sync if one is pending.
    pub(super) fn confirm(&self, number: u64) {
        let mut syncs = self.syncs.lock();
        self.synced.send_replace(number);
        self.send_pending_sync(&mut syncs);
    }

    fn send_pending_sync(&self, syncs: &mut SyncCounters) {
        let is_in_flight = *self.synced.borrow() < syncs.sent;
        if syncs.requested > syncs.sent && !is_in_flight {
            syncs.sent = syncs.requested;
            self.send_interest(Step::Sync(syncs.sent));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn sent(source: &FollowedPeer) -> Vec<Step> {
        source.interests.next().await.unwrap().into_iter().filter_map(|interest| interest.step).collect()
    }

    #[tokio::test]
    async fn concurrent_syncs_coalesce_into_next_request() {
        let source = FollowedPeer::new(NodeId::parse("peer").unwrap());
        assert_eq!([source.request_sync(), source.request_sync(), source.request_sync()], [1, 2, 2]);
        assert_eq!(sent(&source).await, [Step::Sync(1)]);
        source.confirm(1);
        assert_eq!(source.request_sync(), 3);
        assert_eq!(sent(&source).await, [Step::Sync(2)]);
    }
}
