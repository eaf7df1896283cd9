//! The leader's lease table, which records the last renewal of each node. This module performs no I/O, and callers pass
//! in the current time.
//!
//! A node may serve for a limited time after its last renewal request, and the leader waits for a longer time after its
//! last grant before failing over. The table exists only in the leader's memory. A new leader starts with an empty
//! table and therefore waits for a full lease duration before it considers any lease expired.
//!
//! The previous leader is an exception, since its failure is what triggered the election. Its lease is measured from
//! the voters' last contact with a leader, which is later than any request that was granted (see `contact`). The same
//! rule would be safe for all nodes, but the others need time to discover the new leader and should not lose their
//! modules in the meantime.
//!
//! # Why this is safe
//!
//! The leader only grants a lease once a majority has confirmed its leadership after the request was made. Any later
//! leader takes office after that point and waits for a full lease duration, which is longer than the node is allowed
//! to serve.
//!
//! Before a failover, the unresponsive node is put on *hold*, which denies its renewals until the failover entry has
//! been applied. Its next grant includes the index of that entry, which the node must apply before serving again. A
//! leader that is deposed in between cannot complete the failover, because the proposal is bound to its term. A leader
//! that regains its quorum within the same term can resume the failover, so a hold remains in effect throughout the
//! term.

use std::{collections::BTreeMap, time::Duration};

use outpost_core::machine::probes::{self, SafetyRule};
use outpost_proto::id::{Incarnation, NodeId};
use tokio::time::Instant;

use super::timing::Timing;

/// Tracks the leases granted by this node while it is the leader.
#[derive(Debug)]
pub(crate) struct LeaseTable {
    lease: Duration,
    /// The term in which this node is the leader and the time at which it took office, or `None` if it is not the
    /// leader.
    leader_term: Option<(u64, Instant)>,
    predecessor: Option<PreviousLeader>,
    nodes: BTreeMap<Incarnation, LastRequest>,
    /// Nodes that are being failed over, each with the Raft term during which its lease renewals are denied.
    held: BTreeMap<Incarnation, u64>,
}

/// The leader that preceded this node.
#[derive(Debug, Clone)]
pub(crate) struct PreviousLeader {
    pub(crate) node: NodeId,
    /// No lease granted by an earlier leader was requested after this time.
    pub(crate) last_contact: Instant,
}

/// A node's most recent renewal request.
#[derive(Debug, Clone, Copy)]
struct LastRequest {
    at: Instant,
    applied: u64,
}

impl LeaseTable {
    /// Creates an empty table in which a lease expires `lease` after the node's last request.
    pub(crate) fn new(lease: Duration) -> Self {
        Self { lease, leader_term: None, predecessor: None, nodes: BTreeMap::new(), held: BTreeMap::new() }
    }

    /// Records that this node is the leader of `term`, discarding any renewals from a different term.
    pub(crate) fn lead(&mut self, term: u64, now: Instant, predecessor: Option<PreviousLeader>) {
        if self.leader_term.is_none_or(|(known, _)| known != term) {
            self.leader_term = Some((term, now));
            self.predecessor = predecessor;
            self.nodes.clear();
        }
    }

    /// Records that this node is no longer the leader.
    pub(crate) fn step_down(&mut self) {
        // Holds are retained, because this node may regain its quorum in the same term and resume the failover.
        self.leader_term = None;
        self.nodes.clear();
    }

    /// Records a renewal requested at `requested_at` by a node that has applied the log up to `applied`. Returns `true`
    /// if the lease is granted.
    pub(crate) fn renew(&mut self, incarnation: &Incarnation, requested_at: Instant, applied: u64) -> bool {
        if self.leader_term.is_none_or(|(term, _)| self.held.get(incarnation) == Some(&term)) {
            return false;
        }
        // An older process with the same node name may still be serving, so keep its entry until its lease expires.
        self.nodes.retain(|known, seen| {
            let older = known.node == incarnation.node && known.generation < incarnation.generation;
            !older || requested_at.saturating_duration_since(seen.at) < self.lease
        });
        let seen = self.nodes.entry(incarnation.clone()).or_insert(LastRequest { at: requested_at, applied });
        // Requests can be processed out of order, so never move either value backwards.
        seen.at = seen.at.max(requested_at);
        seen.applied = seen.applied.max(applied);
        true
    }

    /// Records that a node is joining, so that it is not considered unresponsive before its first renewal.
    pub(crate) fn record_join(&mut self, incarnation: &Incarnation, now: Instant) {
        if self.leader_term.is_some() {
            self.nodes.entry(incarnation.clone()).or_insert(LastRequest { at: now, applied: 0 });
        }
    }

    /// Returns `true` if the node's lease has expired, meaning that no leader has renewed it for a full lease duration.
    pub(crate) fn expired(&self, now: Instant, incarnation: &Incarnation) -> bool {
        let Some((_, since)) = self.leader_term else { return false };
        let lease = self.failover_delay();
        let led_for = now.saturating_duration_since(since);
        let earlier_grants_ended = match self.predecessor.as_ref().filter(|it| it.node == incarnation.node) {
            // If the cluster was leaderless for a long time, the previous leader may still be alive, so give it time to
            // discover the new leader.
            Some(predecessor) => {
                now.saturating_duration_since(predecessor.last_contact) >= lease && led_for >= lease / 2
            }
            None => led_for >= lease,
        };
        earlier_grants_ended
            && self.nodes.get(incarnation).is_none_or(|seen| now.saturating_duration_since(seen.at) >= lease)
    }

    /// Returns `true` if a diskless node has not requested a lease for long enough to be evicted.
    pub(crate) fn is_abandoned(&self, now: Instant, incarnation: &Incarnation) -> bool {
        let Some((_, since)) = self.leader_term else { return false };
        let last_request = self.nodes.get(incarnation).map_or(since, |seen| seen.at);
        now.saturating_duration_since(last_request) >= Timing::evict_after(self.lease)
    }

    /// Discards the requests of processes for which `is_member` returns `false`, once their leases have expired.
    pub(crate) fn forget(&mut self, now: Instant, is_member: impl Fn(&Incarnation) -> bool) {
        self.nodes.retain(|process, seen| is_member(process) || now.saturating_duration_since(seen.at) < self.lease);
    }

    /// Returns how long a node must go without renewing its lease before it can be failed over.
    fn failover_delay(&self) -> Duration {
        // The simulation breaks this rule on purpose to verify that its checks detect an early failover.
        if probes::is_broken(SafetyRule::FailoverWaitsForLease) {
            return self.lease / 4;
        }
        self.lease
    }

    /// Returns `true` if the node has requested a renewal within the last lease duration.
    pub(crate) fn renewing(&self, now: Instant, incarnation: &Incarnation) -> bool {
        self.nodes.get(incarnation).is_some_and(|seen| now.saturating_duration_since(seen.at) < self.failover_delay())
    }

    /// Puts a node with an expired lease on hold, denying its renewals until [`LeaseTable::release`] is called.
    ///
    /// Returns the term to which the failover proposals must be bound, or `None` if the lease has not expired.
    pub(crate) fn hold(&mut self, now: Instant, incarnation: &Incarnation) -> Option<u64> {
        let (term, _) = self.leader_term?;
        if !self.expired(now, incarnation) {
            return None;
        }
        self.held.insert(incarnation.clone(), term);
        Some(term)
    }

    /// Releases the hold on a node once its failover has been applied locally or abandoned.
    pub(crate) fn release(&mut self, incarnation: &Incarnation) {
        // The lease remains expired until the node renews it.
        self.held.remove(incarnation);
    }

    /// Returns the last applied index reported by a node, or 0 if it has not reported to this leader yet.
    pub(crate) fn applied(&self, incarnation: &Incarnation) -> u64 {
        self.nodes.get(incarnation).map_or(0, |seen| seen.applied)
    }

    /// Raises the lease duration to at least `lease`, to accommodate nodes that are configured with a longer one.
    pub(crate) fn raise_duration(&mut self, lease: Duration) {
        self.lease = self.lease.max(lease);
    }

    /// Returns the nodes that have requested a renewal within the last lease duration.
    pub(crate) fn live(&self, now: Instant) -> impl Iterator<Item = &Incarnation> {
        self.nodes.keys().filter(move |incarnation| self.renewing(now, incarnation))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(8);
    const SECOND: Duration = Duration::from_secs(1);

    fn incarnation(node: &str, generation: u64) -> Incarnation {
        Incarnation { node: NodeId::parse(node).unwrap(), generation }
    }

    #[test]
    fn new_leader_waits_one_lease_before_any_lease_expires() {
        let now = Instant::now();
        let a = incarnation("a", 1);
        let mut leases = LeaseTable::new(LEASE);
        assert!(!leases.expired(now + LEASE * 9, &a), "leases should only expire on the leader");
        leases.lead(3, now, None);
        assert!(!leases.expired(now + LEASE - SECOND, &a));
        assert!(leases.expired(now + LEASE, &a));
        leases.lead(4, now + LEASE, None);
        assert!(!leases.expired(now + LEASE, &a), "a new term should restart the wait");
        leases.lead(4, now + LEASE * 2, None);
        assert!(leases.expired(now + LEASE * 2, &a), "repeating the same term should have no effect");
    }

    #[test]
    fn previous_leader_lease_is_measured_from_last_contact() {
        let crash = Instant::now();
        let last_leader = incarnation("a", 1);
        let predecessor = PreviousLeader { node: last_leader.node.clone(), last_contact: crash };
        let mut leases = LeaseTable::new(LEASE);
        leases.lead(4, crash + SECOND * 3, Some(predecessor.clone()));
        assert!(!leases.expired(crash + LEASE - SECOND, &last_leader));
        assert!(leases.expired(crash + LEASE, &last_leader));
        assert!(
            !leases.expired(crash + LEASE, &incarnation("b", 1)),
            "other nodes should have a full lease duration to find the leader"
        );
        assert!(leases.renew(&last_leader, crash + SECOND * 4, 1));
        assert!(!leases.expired(crash + LEASE, &last_leader), "the previous leader should be able to renew");

        let late_election = crash + LEASE * 9;
        leases.lead(5, late_election, Some(predecessor));
        assert!(!leases.expired(late_election + LEASE / 2 - SECOND, &last_leader));
        assert!(leases.expired(late_election + LEASE / 2, &last_leader));
    }

    #[test]
    fn lease_expires_one_period_after_last_renewal() {
        let now = Instant::now();
        let a = incarnation("a", 1);
        let mut leases = LeaseTable::new(LEASE);
        assert!(!leases.renew(&a, now, 1), "only the leader should grant leases");
        leases.lead(3, now, None);
        assert!(leases.renew(&a, now + SECOND * 20, 1));
        assert!(leases.renew(&a, now + SECOND * 10, 1), "out-of-order requests should be granted");
        assert!(!leases.expired(now + SECOND * 27, &a));
        assert!(leases.renewing(now + SECOND * 27, &a));
        assert!(leases.expired(now + SECOND * 28, &a));
        assert!(!leases.renewing(now + SECOND * 28, &a));
        assert!(
            leases.expired(now + SECOND * 20, &incarnation("a", 2)),
            "a process that never renewed should be expired"
        );
    }

    #[test]
    fn held_node_cannot_renew() {
        let now = Instant::now();
        let a = incarnation("a", 1);
        let mut leases = LeaseTable::new(LEASE);
        leases.lead(3, now, None);
        assert!(leases.renew(&a, now, 1));
        assert_eq!(leases.hold(now + SECOND, &a), None, "a node with a valid lease should not be held");
        let later = now + LEASE;
        assert_eq!(leases.hold(later, &a), Some(3));
        assert!(!leases.renew(&a, later, 1));
        assert!(leases.expired(later, &a), "a denied renewal should not extend the lease");
        leases.release(&a);
        assert!(leases.renew(&a, later, 1));
        assert!(!leases.expired(later, &a));
        let unheard = incarnation("b", 1);
        assert_eq!(leases.hold(later, &unheard), Some(3));
        assert!(!leases.renew(&unheard, later, 1));
    }

    #[test]
    fn hold_lasts_for_its_whole_term() {
        let now = Instant::now();
        let a = incarnation("a", 1);
        let mut leases = LeaseTable::new(LEASE);
        let later = now + LEASE;
        leases.lead(3, now, None);
        assert_eq!(leases.hold(later, &a), Some(3));
        assert!(leases.renew(&incarnation("a", 2), later, 1));
        assert!(!leases.renew(&a, later, 1), "a newer generation should not release the hold");
        leases.step_down();
        leases.lead(3, later, None);
        assert!(!leases.renew(&a, later, 1), "the hold should persist because queued failovers can still be proposed");
        leases.lead(4, later, None);
        assert!(leases.renew(&a, later, 1), "holds from an earlier term should be ignored");
    }

    #[test]
    fn applied_index_is_tracked_per_term() {
        let now = Instant::now();
        let a = incarnation("a", 1);
        let mut leases = LeaseTable::new(LEASE);
        leases.lead(3, now, None);
        assert_eq!(leases.applied(&a), 0);
        assert!(leases.renew(&a, now, 5));
        assert!(leases.renew(&a, now, 4), "out-of-order requests should be granted");
        assert_eq!(leases.applied(&a), 5);
        leases.lead(4, now, None);
        assert_eq!(leases.applied(&a), 0, "a new term should reset the index");
    }

    #[test]
    fn expiry_waits_for_the_longest_configured_lease() {
        let now = Instant::now();
        let a = incarnation("a", 1);
        let mut leases = LeaseTable::new(LEASE);
        leases.lead(3, now, None);
        leases.raise_duration(LEASE * 3);
        leases.raise_duration(SECOND);
        assert!(!leases.expired(now + LEASE * 3 - SECOND, &a));
        assert!(leases.expired(now + LEASE * 3, &a));
    }
}
