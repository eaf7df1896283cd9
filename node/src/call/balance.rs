//! Chooses the host of a call among the nodes that serve its module.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use outpost_proto::id::{Epoch, NodeId};

use super::outliers::{Host, Outliers};
use crate::{
    context::arrival::Arrival,
    host::local::Local,
    link::{CountGuard, Link},
    machine::probes::{self, Rule},
};

/// The most hops of a call. Epochs rise along its way, so it could not go in circles anyhow.
pub(crate) const MAX_HOPS: u8 = 3;

/// The nodes that serve a module, as far as this node knows.
#[derive(Debug)]
pub(crate) struct Hosts {
    pub(crate) epoch: Epoch,
    /// Whether any of the hosts will do. If so, no call waits for a host that does not serve.
    pub(crate) replicated: bool,
    /// The links to other hosts. Only a pool may have none.
    pub(crate) links: Vec<Arc<Link>>,
    /// The number of links to near hosts, which come first. The others are called only if no near host can be.
    near: usize,
    /// The instance in this process, which takes its share of the calls.
    pub(crate) here: Option<Local>,
    /// The number of this node's own calls that the instance here is serving.
    here_in_flight: AtomicUsize,
    /// The state of the random sequence.
    chosen: AtomicU64,
}

/// The host that was chosen for a call.
pub(crate) enum Choice<'a> {
    Here(&'a Local),
    There(&'a Arc<Link>),
    /// All hosts have been tried.
    Nowhere,
}

impl Hosts {
    /// Creates the list of hosts, of which the first `near` are near. `seed` begins the random sequence.
    pub(crate) fn new(
        epoch: Epoch,
        replicated: bool,
        links: Vec<Arc<Link>>,
        near: usize,
        here: Option<Local>,
        seed: u64,
    ) -> Self {
        Self { epoch, replicated, links, near, here, here_in_flight: AtomicUsize::new(0), chosen: AtomicU64::new(seed) }
    }

    /// Returns the number of hosts.
    pub(crate) fn count(&self) -> usize {
        self.links.len() + usize::from(self.here.is_some())
    }

    /// Chooses a host that was not `tried`. It is an ejected one only if no other one is up.
    pub(crate) fn choose(&self, tried: &[NodeId], outliers: &Outliers) -> Choice<'_> {
        if let ([link], None, []) = (&*self.links, &self.here, tried) {
            return Choice::There(link);
        }
        let ejected = outliers.ejected();
        if !ejected.is_empty() {
            let nodes = ejected.iter().filter_map(|host| if let Host::Node(node) = host { Some(node) } else { None });
            let avoided: Vec<NodeId> = nodes.chain(tried).cloned().collect();
            let here = if ejected.contains(&Host::Here) { None } else { self.here.as_ref() };
            match self.best(&avoided, here) {
                Choice::There(link) if link.is_down() => {}
                Choice::Nowhere => {}
                chosen => return chosen,
            }
        }
        self.best(tried, self.here.as_ref())
    }

    /// Returns the better one of two random hosts that are not known to be down (Mitzenmacher, "The Power of Two Choices in
    /// Randomized Load Balancing").
    fn best<'a>(&'a self, tried: &[NodeId], local: Option<&'a Local>) -> Choice<'a> {
        let untried: Vec<&Arc<Link>> = self.links.iter().filter(|link| !tried.contains(&link.node)).collect();
        let near = self.links.iter().take(self.near);
        let near: Vec<_> = near.filter(|link| !link.is_down() && !tried.contains(&link.node)).collect();
        let up: Vec<&Arc<Link>> = untried.iter().copied().filter(|link| !link.is_down()).collect();
        let none = Vec::new();
        let candidates = match (&near, local) {
            // The instance here is near.
            (near, Some(_)) if near.is_empty() && self.near < self.links.len() => &none,
            (near, _) if !near.is_empty() => near,
            _ if up.is_empty() => &untried,
            _ => &up,
        };
        let count = candidates.len() + usize::from(local.is_some());
        let (first, second) = match count {
            0 => return Choice::Nowhere,
            1 => (0, 0),
            count => {
                let random = self.random();
                let first = (random as u32 as usize) % count;
                // A host other than the first.
                (first, (first + 1 + ((random >> 32) as usize) % (count - 1)) % count)
            }
        };
        let better = if self.cost(candidates, second) < self.cost(candidates, first) { second } else { first };
        match (candidates.get(better), local) {
            (Some(link), _) => Choice::There(link),
            (None, Some(local)) => Choice::Here(local),
            (None, None) => Choice::Nowhere,
        }
    }

    /// Returns the cost of a call to a candidate. The index after the last link stands for the instance here.
    fn cost(&self, candidates: &[&Arc<Link>], index: usize) -> u64 {
        if let Some(link) = candidates.get(index) {
            return link.cost();
        }
        // The latency of the instance here is not measured, so the latency of the fastest other host stands for it. The
        // time saved on the way does not count: the instance gets its share of the load, and no more.
        let fastest = candidates.iter().map(|link| link.latency()).min().unwrap_or(1);
        fastest * (self.here_in_flight.load(Ordering::Relaxed) as u64 + 1)
    }

    /// Counts a call to the instance here until it is answered.
    pub(crate) fn count_here(&self) -> CountGuard<'_> {
        CountGuard::new(&self.here_in_flight)
    }

    /// Returns the next random number: SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number
    /// generators").
    fn random(&self) -> u64 {
        const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut z = self.chosen.fetch_add(GAMMA, Ordering::Relaxed).wrapping_add(GAMMA);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns whether this node may forward a call. Epochs rise along a call's way, so two nodes with different views
    /// can't send the call to and fro.
    pub(crate) fn may_forward(&self, arrival: Arrival) -> bool {
        if probes::is_broken(Rule::EpochsRise) {
            return arrival.hops < MAX_HOPS;
        }
        arrival.hops == 0 || (arrival.hops < MAX_HOPS && self.epoch > arrival.epoch)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::{BoxFuture, pending};

    use super::*;
    use crate::{
        BoxError,
        context::message::{Request, Response},
        host::local::GrpcService,
        link::Links,
        security::NodeTls,
    };

    /// A service that never answers.
    struct Nothing;

    impl GrpcService for Nothing {
        fn call(&self, _: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
            Box::pin(pending())
        }
    }

    #[tokio::test]
    async fn local_replica_gets_its_share_unless_it_is_busier() {
        let links = Links::new(NodeTls::default(), String::new());
        let other = links.to(&NodeId::parse("b").unwrap(), "127.0.0.1:9".parse().unwrap());
        let here = Some(Local::new(None, Box::new(Nothing)));
        let hosts = Hosts::new(Epoch(1), true, vec![other], 1, here, 7);
        let chosen = || (0..100).filter(|_| matches!(hosts.choose(&[], &Outliers::default()), Choice::Here(_))).count();
        assert!((20..80).contains(&chosen()), "nobody is busier than the other");
        let busy = hosts.count_here();
        assert_eq!(chosen(), 0);
        drop(busy);
        assert!(chosen() > 0);
    }
}
