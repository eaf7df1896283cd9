//! Renews a diskless node's store lease, and keeps the copy of the cluster state up to date.
//!
//! Every node writes its own heartbeats, so that a leader without access to the store doesn't stop the other nodes'
//! durable modules. A node only does so while it has evidence of a majority. Otherwise, the survivors of a lost cluster
//! would prevent its replacement forever.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use outpost_cluster::Members;
use outpost_core::machine::{CoarseInstant, StoreLease};
use outpost_placement::State;
use outpost_raft::{Log, log::timing::Timing};
use outpost_store::{
    cluster_record::{ClusterTable, Heartbeat},
    engine::StoreError,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// Minimum interval between writes, which turns a burst of log entries into a single copy.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between copies by a node that is not the leader. These only matter if the leader can't reach the store.
const FOLLOWER_COPY_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of addresses in the record. A new node only has to reach one of them.
const MAX_ADDRESSES: usize = 16;

pub(super) struct HeartbeatWriter<'a> {
    pub(super) table: &'a ClusterTable,
    pub(super) log: &'a Log,
    pub(super) members: watch::Receiver<Arc<Members>>,
    pub(super) store_lease: Arc<StoreLease>,
    /// This node's name, secret ID and lease duration.
    pub(super) heartbeat: Heartbeat,
}

impl HeartbeatWriter<'_> {
    /// Writes heartbeats until the store rejects one, which means that the cluster has been released or replaced.
    pub(super) async fn run(self) {
        let lease = self.heartbeat.lease;
        let interval = lease / 8;
        let mut states = self.log.state();
        let mut leadership = self.log.leadership();
        let mut grants = self.log.grants();
        let mut requested = self.store_lease.requested();
        let mut last_write: Option<Instant> = None;
        let mut last_copy = Instant::now();
        let mut reported = None;
        loop {
            let state = Arc::clone(&states.borrow_and_update());
            let is_leader = leadership.borrow_and_update().is_me;
            let has_majority = is_leader || grants.borrow_and_update().is_some_and(|at| at.elapsed() < 2 * interval);
            let copied = self.store_lease.copied();
            let is_requested = *requested.borrow_and_update() > copied;
            let needs_copy =
                state.index > copied && (is_leader || is_requested || last_copy.elapsed() >= FOLLOWER_COPY_INTERVAL);
            let is_due = last_write.is_none_or(|at| at.elapsed() >= interval);
            if has_majority && (is_due || needs_copy) {
                let sent_at = Instant::now();
                match self.write(state, needs_copy).await {
                    Ok(true) => {
                        last_write = Some(sent_at);
                        last_copy = if needs_copy { sent_at } else { last_copy };
                        reported = None;
                        sleep(MIN_INTERVAL).await;
                    }
                    Ok(false) => return,
                    Err(error) => {
                        self.store_lease.record_failure();
                        if self.store_lease.is_failing() && reported.as_ref() != Some(&error) {
                            tracing::warn!(%error, "failed to write a heartbeat; durable modules and jobs are paused");
                            reported = Some(error);
                        }
                        sleep(interval / 4).await;
                    }
                }
                continue;
            }
            let remaining = last_write.map_or(Duration::ZERO, |at| interval.saturating_sub(at.elapsed()));
            tokio::select! {
                () = sleep(remaining), if has_majority => {}
                Ok(()) = states.changed() => {}
                Ok(()) = leadership.changed() => {}
                Ok(()) = grants.changed(), if !has_majority => {}
                Ok(()) = requested.changed() => {}
            }
        }
    }

    /// Writes a single heartbeat and renews the store lease. Returns `false` if the store rejects it.
    async fn write(&self, state: Arc<State>, needs_copy: bool) -> Result<bool, StoreError> {
        let running = state.nodes.values().filter(|node| !node.left);
        let longest =
            running.map(|node| Duration::from_millis(node.lease_ms)).fold(self.heartbeat.lease, Duration::max);
        let heartbeat = Heartbeat { lease: longest, addresses: self.addresses(), ..self.heartbeat.clone() };
        // Take these readings before sending, since a waiting node may start its timer as soon as the write is visible.
        let end = CoarseInstant::now() + Timing::usable(self.heartbeat.lease);
        let revocations = self.store_lease.expiry.revocations();
        // A plain heartbeat also fails if the database has lost a copy, which writing another one repairs.
        if needs_copy || !self.table.beat(&heartbeat, &state.cluster, self.store_lease.copied()).await? {
            if !self.table.copy(&heartbeat, Arc::clone(&state)).await? {
                return Ok(false);
            }
            self.store_lease.record_copy(state.index);
        }
        self.store_lease.renew(end, revocations);
        Ok(true)
    }

    /// Returns the addresses of the running nodes. Voters come first, so that the list includes any future leader.
    fn addresses(&self) -> Vec<SocketAddr> {
        let voters = self.log.leadership().borrow().voters.clone();
        let state = self.log.current_state();
        let members = Arc::clone(&self.members.borrow());
        let mut nodes = Vec::new();
        for (node, member) in members.iter() {
            let is_voter = voters.contains_key(&member.raft_id);
            let has_left = state.nodes.get(node).is_some_and(|record| record.left && record.raft_id == member.raft_id);
            if is_voter || (!has_left && (member.alive || member.is_new)) {
                nodes.push((!is_voter, member.address));
            }
        }
        nodes.sort();
        nodes.into_iter().map(|(_, address)| address).take(MAX_ADDRESSES).collect()
    }
}
