//! The leader's table of leases: when it last heard from each node. Pure: callers pass the time.
//!
//! A node may serve for some time after its last request. Another node may take over only after a longer time since the
//! leader's last grant. Only the leader has this table, and only in memory. A new leader knows nothing, and so waits for a
//! whole lease before it believes that a node is silent.
//!
//! The last leader is the exception, since its silence has caused the election. Its lease counts from the voters' last
//! contact with a leader, which is later than each request that was granted: see `contact`. That would be safe for every node.
//! But other nodes need time to find the new leader, and must not lose their modules meanwhile.
//!
//! **Why this is safe.** The leader grants a lease only after a majority has confirmed, later than the node's request, that
//! it leads. A later leader therefore begins after that, and waits for a whole lease: longer than the node may go on.
//! Before a take-over, the silent node is *held*: it gets no grant until the entry of the take-over was applied. The next
//! grant has that entry's index, which the node has to apply first. A leader that loses its place in between can't finish
//! the take-over, since its proposal is bound to its term. A leader that leads again in the same term may go on with the
//! take-over, so a hold lasts for the whole term.

use std::{collections::BTreeMap, time::Duration};

use outpost_proto::id::{Incarnation, NodeId};
use tokio::time::Instant;

use crate::machine::probes::{self, Rule};

/// The table of leases.
#[derive(Debug)]
pub(crate) struct Leases {
    lease: Duration,
    /// The term in which this node leads, and the time since when it does.
    leads: Option<(u64, Instant)>,
    predecessor: Option<Predecessor>,
    nodes: BTreeMap<Incarnation, LastRequest>,
    /// The nodes that are being taken over from, each with the term in which it gets no grant.
    held: BTreeMap<Incarnation, u64>,
}

/// The node that led before this one.
#[derive(Debug, Clone)]
pub(crate) struct Predecessor {
    pub(crate) node: NodeId,
    /// No earlier leader has granted a lease that was asked for after this time.
    pub(crate) last_contact: Instant,
}

/// The last request of a node.
#[derive(Debug, Clone, Copy)]
struct LastRequest {
    at: Instant,
    applied: u64,
}

impl Leases {
    /// Creates a table. Nobody takes over from a node before `lease` has passed since the node's last request.
    pub(crate) fn new(lease: Duration) -> Self {
        Self { lease, leads: None, predecessor: None, nodes: BTreeMap::new(), held: BTreeMap::new() }
    }

    /// Notes that this node leads from now on. Forgets what it knew of another term.
    pub(crate) fn lead(&mut self, term: u64, now: Instant, predecessor: Option<Predecessor>) {
        if self.leads.is_none_or(|(known, _)| known != term) {
            self.leads = Some((term, now));
            self.predecessor = predecessor;
            self.nodes.clear();
        }
    }

    /// Notes that this node leads no more.
    pub(crate) fn step_down(&mut self) {
        self.leads = None;
        self.nodes.clear();
    }

    /// Notes that a node asked at `asked`, and has applied `applied`. Returns whether the node gets a grant.
    pub(crate) fn renew(&mut self, incarnation: &Incarnation, asked: Instant, applied: u64) -> bool {
        if self.leads.is_none_or(|(term, _)| self.held.get(incarnation) == Some(&term)) {
            return false;
        }
        // An older process of this name may still run, and serves until its own lease has ended.
        self.nodes.retain(|known, seen| {
            let older = known.node == incarnation.node && known.generation < incarnation.generation;
            !older || asked.saturating_duration_since(seen.at) < self.lease
        });
        let seen = self.nodes.entry(incarnation.clone()).or_insert(LastRequest { at: asked, applied });
        seen.at = seen.at.max(asked);
        seen.applied = seen.applied.max(applied);
        true
    }

    /// Notes that a node is about to join, so that it does not count as silent before its first request.
    pub(crate) fn joins(&mut self, incarnation: &Incarnation, now: Instant) {
        if self.leads.is_some() {
            self.nodes.entry(incarnation.clone()).or_insert(LastRequest { at: now, applied: 0 });
        }
    }

    /// Returns whether a node may not serve any more: no leader has granted it anything for one lease.
    pub(crate) fn expired(&self, now: Instant, incarnation: &Incarnation) -> bool {
        let Some((_, since)) = self.leads else { return false };
        let lease = self.waited_for();
        let led_for = now.saturating_duration_since(since);
        let earlier_grants_ended = match self.predecessor.as_ref().filter(|it| it.node == incarnation.node) {
            // After a long time without a leader, the node may be alive, and needs time to find this one.
            Some(predecessor) => {
                now.saturating_duration_since(predecessor.last_contact) >= lease && led_for >= lease / 2
            }
            None => led_for >= lease,
        };
        earlier_grants_ended
            && self.nodes.get(incarnation).is_none_or(|seen| now.saturating_duration_since(seen.at) >= lease)
    }

    /// Returns how long a node must be silent before another node takes over.
    fn waited_for(&self) -> Duration {
        if probes::is_broken(Rule::FailoverWaitsForLease) {
            return self.lease / 4;
        }
        self.lease
    }

    /// Returns whether a node asked within the last lease.
    pub(crate) fn renewing(&self, now: Instant, incarnation: &Incarnation) -> bool {
        self.nodes.get(incarnation).is_some_and(|seen| now.saturating_duration_since(seen.at) < self.waited_for())
    }

    /// Begins to take over from a node whose lease has ended. The node gets no grant until [`Leases::release`]. Returns the
    /// term that the proposals have to be bound to; `None` if the lease has not ended.
    pub(crate) fn hold(&mut self, now: Instant, incarnation: &Incarnation) -> Option<u64> {
        let (term, _) = self.leads?;
        if !self.expired(now, incarnation) {
            return None;
        }
        self.held.insert(incarnation.clone(), term);
        Some(term)
    }

    /// Ends a take-over that was applied here, or was given up.
    pub(crate) fn release(&mut self, incarnation: &Incarnation) {
        // The node was silent before, and still counts as silent until it asks again.
        self.held.remove(incarnation);
    }

    /// Returns the index that a node last reported as applied; 0 if it has reported nothing to this leader.
    pub(crate) fn applied(&self, incarnation: &Incarnation) -> u64 {
        self.nodes.get(incarnation).map_or(0, |seen| seen.applied)
    }

    /// Makes the lease at least this long, since nodes may have different settings.
    pub(crate) fn at_least(&mut self, lease: Duration) {
        self.lease = self.lease.max(lease);
    }

    /// Returns the nodes that asked within the last lease.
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
        let mut leases = Leases::new(LEASE);
        assert!(!leases.expired(now + LEASE * 9, &a), "it does not lead");
        leases.lead(3, now, None);
        assert!(!leases.expired(now + LEASE - SECOND, &a));
        assert!(leases.expired(now + LEASE, &a));
        leases.lead(4, now + LEASE, None);
        assert!(!leases.expired(now + LEASE, &a), "another term begins anew");
        leases.lead(4, now + LEASE * 2, None);
        assert!(leases.expired(now + LEASE * 2, &a), "to hear of the same term again changes nothing");
    }

    #[test]
    fn lease_of_the_last_leader_counts_from_the_last_contact() {
        let crash = Instant::now();
        let last_leader = incarnation("a", 1);
        let predecessor = Predecessor { node: last_leader.node.clone(), last_contact: crash };
        let mut leases = Leases::new(LEASE);
        leases.lead(4, crash + SECOND * 3, Some(predecessor.clone()));
        assert!(!leases.expired(crash + LEASE - SECOND, &last_leader));
        assert!(leases.expired(crash + LEASE, &last_leader));
        assert!(
            !leases.expired(crash + LEASE, &incarnation("b", 1)),
            "another node has a whole lease to find the leader"
        );
        assert!(leases.renew(&last_leader, crash + SECOND * 4, 1));
        assert!(!leases.expired(crash + LEASE, &last_leader), "it has only lost the lead");

        let late_election = crash + LEASE * 9;
        leases.lead(5, late_election, Some(predecessor));
        assert!(!leases.expired(late_election + LEASE / 2 - SECOND, &last_leader));
        assert!(leases.expired(late_election + LEASE / 2, &last_leader));
    }

    #[test]
    fn lease_expires_one_period_after_last_renewal() {
        let now = Instant::now();
        let a = incarnation("a", 1);
        let mut leases = Leases::new(LEASE);
        assert!(!leases.renew(&a, now, 1), "nobody to grant");
        leases.lead(3, now, None);
        assert!(leases.renew(&a, now + SECOND * 20, 1));
        assert!(leases.renew(&a, now + SECOND * 10, 1), "answers overtake each other");
        assert!(!leases.expired(now + SECOND * 27, &a));
        assert!(leases.renewing(now + SECOND * 27, &a));
        assert!(leases.expired(now + SECOND * 28, &a));
        assert!(!leases.renewing(now + SECOND * 28, &a));
        assert!(leases.expired(now + SECOND * 20, &incarnation("a", 2)), "a process that never asked");
    }

    #[test]
    fn held_node_gets_no_lease() {
        let now = Instant::now();
        let a = incarnation("a", 1);
        let mut leases = Leases::new(LEASE);
        leases.lead(3, now, None);
        assert!(leases.renew(&a, now, 1));
        assert_eq!(leases.hold(now + SECOND, &a), None, "it may still serve");
        let later = now + LEASE;
        assert_eq!(leases.hold(later, &a), Some(3));
        assert!(!leases.renew(&a, later, 1));
        assert!(leases.expired(later, &a), "asking does not help");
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
        let mut leases = Leases::new(LEASE);
        let later = now + LEASE;
        leases.lead(3, now, None);
        assert_eq!(leases.hold(later, &a), Some(3));
        assert!(leases.renew(&incarnation("a", 2), later, 1));
        assert!(!leases.renew(&a, later, 1), "a newer process of the node ends no hold");
        leases.step_down();
        leases.lead(3, later, None);
        assert!(!leases.renew(&a, later, 1), "take-overs that waited for their turn can still be proposed");
        leases.lead(4, later, None);
        assert!(leases.renew(&a, later, 1), "take-overs of an earlier term change nothing");
    }

    #[test]
    fn applied_index_is_what_nodes_reported_in_this_term() {
        let now = Instant::now();
        let a = incarnation("a", 1);
        let mut leases = Leases::new(LEASE);
        leases.lead(3, now, None);
        assert_eq!(leases.applied(&a), 0);
        assert!(leases.renew(&a, now, 5));
        assert!(leases.renew(&a, now, 4), "answers overtake each other");
        assert_eq!(leases.applied(&a), 5);
        leases.lead(4, now, None);
        assert_eq!(leases.applied(&a), 0, "another term begins anew");
    }

    #[test]
    fn expiry_waits_for_the_longest_configured_lease() {
        let now = Instant::now();
        let a = incarnation("a", 1);
        let mut leases = Leases::new(LEASE);
        leases.lead(3, now, None);
        leases.at_least(LEASE * 3);
        leases.at_least(SECOND);
        assert!(!leases.expired(now + LEASE * 3 - SECOND, &a));
        assert!(leases.expired(now + LEASE * 3, &a));
    }
}
