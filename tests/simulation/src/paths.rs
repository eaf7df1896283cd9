//! The ways of calls from node to node: epochs rise along them, and they are short. (I8)
//!
//! What a node says of a call's way counts only if it is so: a call begins where its caller has made it, and goes on from
//! where another node has sent it, with what that one has said.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use outpost::simulation::Hop;
use serde::{Deserialize, Serialize};

use crate::app::CALL;

/// The longest way.
const MAX_HOPS: u8 = 3;

/// The sums of a run.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Hops {
    /// Times that a node sent a call to another one.
    pub made: u64,
    /// Those that were not the first of their call's way.
    pub onwards: u64,
    /// Of the longest way.
    pub longest: u8,
}

/// What is known of calls.
#[derive(Debug, Default)]
pub struct Paths {
    /// Where each was made.
    made: BTreeMap<String, BTreeSet<IpAddr>>,
    /// Where it was sent to, as a call of which module, with how many hops, and by which epoch.
    sent: BTreeMap<String, BTreeSet<(String, String, u8, u64)>>,
    /// See there.
    pub hops: Hops,
}

impl Paths {
    /// A client calls a node, or a module that runs there another one.
    pub fn made(&mut self, call: &str, at: IpAddr) {
        self.made.entry(call.to_owned()).or_default().insert(at);
    }

    /// A node sends a call to another one. What is wrong with that.
    pub fn goes_on(&mut self, node: &str, ip: IpAddr, hop: Hop<'_>) -> Option<String> {
        let Hop { module, to, came, goes, metadata } = hop;
        // Two nodes may know of different splits. The call of a reminder has no id.
        let module = module.split('/').next()?;
        let call = metadata.get(CALL)?.to_str().ok()?;
        let sent = self.sent.entry(call.to_owned()).or_default();
        let is_so = match came {
            (0, _) => self.made.get(call).is_some_and(|made| made.contains(&ip)),
            (hops, epoch) => sent.contains(&(node.to_owned(), module.to_owned(), hops, epoch)),
        };
        sent.insert((to.to_owned(), module.to_owned(), goes.0, goes.1));
        self.hops.made += 1;
        self.hops.onwards += u64::from(came.0 > 0);
        self.hops.longest = self.hops.longest.max(goes.0);
        let way =
            format!("{node} sends {call} for `{module}` to {to}: its hops and epoch were {came:?}, and are {goes:?}");
        if !is_so {
            Some(format!("{way}; and nobody has sent it there so"))
        } else if goes.0 != came.0 + 1 || goes.0 > MAX_HOPS || (came.0 > 0 && goes.1 <= came.1) {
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

    /// What a node says of a way: its hops, and the epoch of the last one.
    type Way = (u8, u64);

    /// Whether each of these hops is as it should be: from which node where to, and what it says of the way before and after.
    fn are_right(hops: &[(u8, u8, Way, Way)]) -> Vec<bool> {
        let ip = |node: u8| Ipv4Addr::new(10, 0, 0, node).into();
        let metadata = HeaderMap::from_iter([(CALL.parse().unwrap(), "c".parse().unwrap())]);
        let mut paths = Paths::default();
        paths.made("c", ip(1));
        let mut is_right = |(node, to, came, goes): &(u8, u8, Way, Way)| {
            let to = format!("n{to}");
            let hop = Hop { module: "register", to: &to, came: *came, goes: *goes, metadata: &metadata };
            paths.goes_on(&format!("n{node}"), ip(*node), hop).is_none()
        };
        hops.iter().map(&mut is_right).collect()
    }

    #[test]
    fn call_path_needs_rising_epochs_and_three_hops_at_most() {
        let way = [(1, 2, (0, 0), (1, 5)), (2, 3, (1, 5), (2, 6)), (3, 1, (2, 6), (3, 9)), (1, 2, (3, 9), (4, 10))];
        assert_eq!(are_right(&way), [true, true, true, false]);
        assert_eq!(are_right(&[(1, 2, (0, 0), (1, 5)), (2, 1, (1, 5), (2, 5))]), [true, false], "the same epoch again");
    }

    #[test]
    fn wrong_hop_count_or_epoch_in_a_call_path_is_found() {
        let first = (1, 2, (0, 0), (1, 5));
        assert_eq!(are_right(&[first, (2, 3, (0, 0), (1, 6))]), [true, false], "the call did not begin there");
        assert_eq!(are_right(&[first, (2, 3, (1, 4), (2, 5))]), [true, false], "it came by another epoch");
        assert_eq!(are_right(&[first, (2, 3, (1, 5), (1, 6))]), [true, false], "a hop is not counted");
        assert_eq!(are_right(&[first, first]), [true; 2], "a call may be sent again");
    }
}
