//! Tracks another node while this one follows it: the interests to send it, and the syncs that it has confirmed.

use outpost_proto::cluster::v1::{Interest, interest::Step};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::backlog::Backlog;

#[derive(Debug, Default)]
pub(super) struct Source {
    pub(super) interests: Backlog<Interest>,
    syncs: Mutex<Syncs>,
    /// The number of the last sync that the node has confirmed.
    pub(super) synced: watch::Sender<u64>,
}

/// The numbers of a source's syncs. At most one is in flight, and all who ask meanwhile share the next.
#[derive(Debug, Default)]
struct Syncs {
    sent: u64,
    wanted: u64,
}

impl Source {
    pub(super) fn tell(&self, step: Step) {
        self.interests.push(Interest { step: Some(step) });
    }

    /// Asks for a sync that is sent after all interests so far, and returns its number.
    pub(super) fn ask(&self) -> u64 {
        let mut syncs = self.syncs.lock();
        syncs.wanted = syncs.sent + 1;
        self.send_wanted(&mut syncs);
        syncs.wanted
    }

    /// Records the node's confirmation of a sync.
    pub(super) fn confirm(&self, number: u64) {
        let mut syncs = self.syncs.lock();
        self.synced.send_replace(number);
        self.send_wanted(&mut syncs);
    }

    fn send_wanted(&self, syncs: &mut Syncs) {
        let is_in_flight = *self.synced.borrow() < syncs.sent;
        if syncs.wanted > syncs.sent && !is_in_flight {
            syncs.sent = syncs.wanted;
            self.tell(Step::Sync(syncs.sent));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn sent(source: &Source) -> Vec<Step> {
        source.interests.next().await.unwrap().into_iter().filter_map(|interest| interest.step).collect()
    }

    #[tokio::test]
    async fn concurrent_syncs_are_merged_and_never_share_one_that_was_already_sent() {
        let source = Source::default();
        assert_eq!([source.ask(), source.ask(), source.ask()], [1, 2, 2]);
        assert_eq!(sent(&source).await, [Step::Sync(1)]);
        source.confirm(1);
        assert_eq!(source.ask(), 3);
        assert_eq!(sent(&source).await, [Step::Sync(2)]);
    }
}
