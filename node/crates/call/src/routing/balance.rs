//! Load balancing across the nodes that host a module.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use outpost_core::machine::probes::{self, SafetyRule};
use outpost_proto::id::{Epoch, NodeId};

use super::outliers::{HostId, Outliers};
use crate::{
    context::arrival::ForwardedContext,
    host::local::Local,
    link::{CountGuard, Link},
};

/// Maximum number of hops a call may make between nodes.
///
/// This is only a safeguard. Routing loops are already ruled out because the epoch must increase with every hop.
pub(crate) const MAX_HOPS: u8 = 3;

/// This node's view of the nodes that host a module.
#[derive(Debug)]
pub struct HostSet {
    pub epoch: Epoch,
    /// Whether the hosts are interchangeable. If they are, a call tries another host instead of waiting for one that is
    /// not serving.
    pub(crate) replicated: bool,
    /// Links to the remote hosts. This can be empty only for a pool.
    pub links: Vec<Arc<Link>>,
    /// Number of nearby hosts at the front of `links`. The remaining hosts are used only if no nearby host is
    /// available.
    near: usize,
    /// Local instance, if any. It is load balanced together with the remote hosts.
    pub(crate) here: Option<Local>,
    /// Number of calls from this node that are in flight on the local instance.
    local_in_flight: AtomicUsize,
    /// State of the random number generator.
    chosen: AtomicU64,
}

/// The host selected for a call.
pub enum HostChoice<'a> {
    Local(&'a Local),
    Remote(&'a Arc<Link>),
    /// Every host has already been tried.
    Exhausted,
}

impl HostSet {
    /// Creates a new host set.
    ///
    /// The first `near` entries of `links` are the nearby hosts. `seed` initializes the random number generator used
    /// for host selection.
    pub fn new(
        epoch: Epoch,
        replicated: bool,
        links: Vec<Arc<Link>>,
        near: usize,
        here: Option<Local>,
        seed: u64,
    ) -> Self {
        Self {
            epoch,
            replicated,
            links,
            near,
            here,
            local_in_flight: AtomicUsize::new(0),
            chosen: AtomicU64::new(seed),
        }
    }

    /// Returns the number of hosts.
    pub fn count(&self) -> usize {
        self.links.len() + usize::from(self.here.is_some())
    }

    /// Selects a host that is not in `tried`.
    ///
    /// An ejected host is selected only if no other host is up.
    pub fn choose(&self, tried: &[NodeId], outliers: &Outliers) -> HostChoice<'_> {
        // With a single host there is nothing to choose, so skip the allocations below.
        if let ([link], None, []) = (&*self.links, &self.here, tried) {
            return HostChoice::Remote(link);
        }
        let ejected = outliers.ejected();
        if !ejected.is_empty() {
            let nodes = ejected.iter().filter_map(|host| if let HostId::Node(node) = host { Some(node) } else { None });
            let avoided: Vec<NodeId> = nodes.chain(tried).cloned().collect();
            let here = if ejected.contains(&HostId::Local) { None } else { self.here.as_ref() };
            // Look for a host that is not ejected first. If none is up, fall through and consider all of them.
            match self.best(&avoided, here) {
                HostChoice::Remote(link) if link.is_down() => {}
                HostChoice::Exhausted => {}
                chosen => return chosen,
            }
        }
        self.best(tried, self.here.as_ref())
    }

    /// Picks two hosts at random, preferring hosts that are up, and returns the one with the lower cost.
    ///
    /// See Mitzenmacher, "The Power of Two Choices in Randomized Load Balancing".
    fn best<'a>(&'a self, tried: &[NodeId], local: Option<&'a Local>) -> HostChoice<'a> {
        let untried: Vec<&Arc<Link>> = self.links.iter().filter(|link| !tried.contains(&link.node)).collect();
        let near = self.links.iter().take(self.near);
        let near: Vec<_> = near.filter(|link| !link.is_down() && !tried.contains(&link.node)).collect();
        let up: Vec<&Arc<Link>> = untried.iter().copied().filter(|link| !link.is_down()).collect();
        let none = Vec::new();
        let candidates = match (&near, local) {
            // The local instance counts as nearby, so it takes precedence over distant hosts.
            (near, Some(_)) if near.is_empty() && self.near < self.links.len() => &none,
            (near, _) if !near.is_empty() => near,
            // If every remaining host appears to be down, try them anyway.
            _ if up.is_empty() => &untried,
            _ => &up,
        };
        let count = candidates.len() + usize::from(local.is_some());
        let (first, second) = match count {
            0 => return HostChoice::Exhausted,
            1 => (0, 0),
            count => {
                let random = self.random();
                let first = (random as u32 as usize) % count;
                // Offset the second index by 1..count so that it always differs from the first.
                (first, (first + 1 + ((random >> 32) as usize) % (count - 1)) % count)
            }
        };
        let better = if self.cost(candidates, second) < self.cost(candidates, first) { second } else { first };
        match (candidates.get(better), local) {
            (Some(link), _) => HostChoice::Remote(link),
            (None, Some(local)) => HostChoice::Local(local),
            (None, None) => HostChoice::Exhausted,
        }
    }

    /// Returns the estimated cost of calling the candidate at `index`. An index past the end refers to the local
    /// instance.
    fn cost(&self, candidates: &[&Arc<Link>], index: usize) -> u64 {
        if let Some(link) = candidates.get(index) {
            return link.cost();
        }
        // We don't measure the local instance's latency, so assume that it matches the fastest remote host. The saved
        // network round trip is ignored on purpose, so that the local instance receives no more than its fair share of
        // the load.
        let fastest = candidates.iter().map(|link| link.latency()).min().unwrap_or(1);
        fastest * (self.local_in_flight.load(Ordering::Relaxed) as u64 + 1)
    }

    /// Counts a call as in flight on the local instance until the returned guard is dropped.
    pub(crate) fn count_local_call(&self) -> CountGuard<'_> {
        CountGuard::new(&self.local_in_flight)
    }

    /// Returns the next pseudorandom number.
    ///
    /// This is SplitMix64, from Steele, Lea and Flood, "Fast Splittable Pseudorandom Number Generators".
    fn random(&self) -> u64 {
        const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut z = self.chosen.fetch_add(GAMMA, Ordering::Relaxed).wrapping_add(GAMMA);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns `true` if this node is allowed to forward the call.
    ///
    /// A call that came from another node is forwarded again only if this node knows a newer epoch. This prevents two
    /// nodes with different views of the placement from bouncing the call back and forth.
    pub(crate) fn may_forward(&self, arrival: ForwardedContext) -> bool {
        if probes::is_broken(SafetyRule::EpochsIncrease) {
            return arrival.hops < MAX_HOPS;
        }
        arrival.hops == 0 || (arrival.hops < MAX_HOPS && self.epoch > arrival.epoch)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::{BoxFuture, pending};
    use outpost_core::BoxError;
    use outpost_security::NodeTls;

    use super::*;
    use crate::{
        context::message::{Request, Response},
        host::local::GrpcService,
        link::Links,
    };

    /// A service that never responds.
    struct PendingService;

    impl GrpcService for PendingService {
        fn call(&self, _: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
            Box::pin(pending())
        }
    }

    #[tokio::test]
    async fn local_replica_gets_its_share_unless_it_is_busier() {
        let links = Links::new(NodeTls::default(), String::new());
        let other = links.to(&NodeId::parse("b").unwrap(), "127.0.0.1:9".parse().unwrap());
        let here = Some(Local::new(None, Box::new(PendingService)));
        let hosts = HostSet::new(Epoch(1), true, vec![other], 1, here, 7);
        let chosen =
            || (0..100).filter(|_| matches!(hosts.choose(&[], &Outliers::default()), HostChoice::Local(_))).count();
        assert!((20..80).contains(&chosen()), "idle hosts should share the load evenly");
        let busy = hosts.count_local_call();
        assert_eq!(chosen(), 0);
        drop(busy);
        assert!(chosen() > 0);
    }
}
