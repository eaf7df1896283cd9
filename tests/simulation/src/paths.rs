//! Checks INV-4: a call's path between nodes is short, and the epoch increases with every hop.
//!
//! The hop count and epoch that a node reports are verified rather than trusted. A path must start on the node that
//! received the call, and each later hop must match what the previous node sent.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use outpost::simulation::ObservedHop;
use serde::{Deserialize, Serialize};

use crate::app::CALL;

/// Maximum number of hops in a path.
const MAX_HOPS: u8 = 3;

/// Forwarding statistics for a run.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Hops {
    /// Number of times a node sent a call to another node.
    pub made: u64,
    /// Number of hops that were not the first in their path.
    pub onwards: u64,
    /// Number of hops in the longest path.
    pub longest: u8,
}

/// The observed paths of all calls.
#[derive(Debug, Default)]
pub struct Paths {
    /// Nodes on which each call originated.
    made: BTreeMap<String, BTreeSet<IpAddr>>,
    /// Destination, module, hop count and epoch of every hop, by call.
    sent: BTreeMap<String, BTreeSet<(String, String, u8, u64)>>,
    /// Forwarding statistics.
    pub hops: Hops,
}

impl Paths {
    /// Records that a call originated on a node, either from a client or from a local module.
    pub fn made(&mut self, call: &str, at: IpAddr) {
        self.made.entry(call.to_owned()).or_default().insert(at);
    }

    /// Records a hop, and returns a description of the violation if the hop is invalid.
    pub fn goes_on(&mut self, node: &str, ip: IpAddr, hop: ObservedHop<'_>) -> Option<String> {
        let ObservedHop { module, to, incoming, outgoing, metadata } = hop;
        // Ignore the shard, because two nodes may know about different splits. Reminder calls have no ID and are
        // skipped.
        let module = module.split('/').next()?;
        let call = metadata.get(CALL)?.to_str().ok()?;
        let sent = self.sent.entry(call.to_owned()).or_default();
        let is_so = match incoming {
            (0, _) => self.made.get(call).is_some_and(|made| made.contains(&ip)),
            (hops, epoch) => sent.contains(&(node.to_owned(), module.to_owned(), hops, epoch)),
        };
        sent.insert((to.to_owned(), module.to_owned(), outgoing.0, outgoing.1));
        self.hops.made += 1;
        self.hops.onwards += u64::from(incoming.0 > 0);
        self.hops.longest = self.hops.longest.max(outgoing.0);
        let way = format!(
            "{node} forwarded {call} for `{module}` to {to}, changing (hops, epoch) from {incoming:?} to {outgoing:?}"
        );
        if !is_so {
            Some(format!("{way}, but never received the call with those values"))
        } else if outgoing.0 != incoming.0 + 1 || outgoing.0 > MAX_HOPS || (incoming.0 > 0 && outgoing.1 <= incoming.1)
        {
            Some(way)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use http::HeaderMap;

    use super::*;

    /// The hop count and latest epoch reported by a node.
    type Way = (u8, u64);

    /// Returns whether each hop is valid. A hop is given as `(from, to, incoming, outgoing)`.
    fn are_right(hops: &[(u8, u8, Way, Way)]) -> Vec<bool> {
        let ip = |node: u8| Ipv4Addr::new(10, 0, 0, node).into();
        let metadata = HeaderMap::from_iter([(CALL.parse().unwrap(), "c".parse().unwrap())]);
        let mut paths = Paths::default();
        paths.made("c", ip(1));
        let mut is_right = |(node, to, incoming, outgoing): &(u8, u8, Way, Way)| {
            let to = format!("n{to}");
            let hop = ObservedHop {
                module: "register",
                to: &to,
                incoming: *incoming,
                outgoing: *outgoing,
                metadata: &metadata,
            };
            paths.goes_on(&format!("n{node}"), ip(*node), hop).is_none()
        };
        hops.iter().map(&mut is_right).collect()
    }

    #[test]
    fn call_path_needs_rising_epochs_and_three_hops_at_most() {
        let way = [(1, 2, (0, 0), (1, 5)), (2, 3, (1, 5), (2, 6)), (3, 1, (2, 6), (3, 9)), (1, 2, (3, 9), (4, 10))];
        assert_eq!(are_right(&way), [true, true, true, false]);
        assert_eq!(
            are_right(&[(1, 2, (0, 0), (1, 5)), (2, 1, (1, 5), (2, 5))]),
            [true, false],
            "the epoch must increase"
        );
    }

    #[test]
    fn wrong_hop_count_or_epoch_in_a_call_path_is_found() {
        let first = (1, 2, (0, 0), (1, 5));
        assert_eq!(
            are_right(&[first, (2, 3, (0, 0), (1, 6))]),
            [true, false],
            "a path must start at the call's origin"
        );
        assert_eq!(are_right(&[first, (2, 3, (1, 4), (2, 5))]), [true, false], "the epoch must match the previous hop");
        assert_eq!(are_right(&[first, (2, 3, (1, 5), (1, 6))]), [true, false], "every hop must be counted");
        assert_eq!(are_right(&[first, first]), [true; 2], "a call may be retried");
    }
}
