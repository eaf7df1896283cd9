//! Prices moves by the calls that would cross between nodes.
//!
//! The model: clients stay on their nodes, each shard and each replica does an equal share of its module's work, and a call
//! of a replicated module stays on its node if a replica is there.

use std::{collections::BTreeMap, fmt, time::Duration};

use outpost_proto::{
    admin::v1::{Cluster, ClusterModule, PlannedChange},
    text::{rate, seconds},
};
use serde::Serialize;

use super::rates::{Flow, Rates};

/// The most edges in the text of a price.
const LISTED: usize = 8;
/// Rates below this one are rounding errors.
const NOTHING: f64 = 1e-6;

/// The effect of moves. Negative numbers are savings.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Price {
    /// The calls of the cluster, which the price is based on.
    measured_per_second: f64,
    pub(crate) remote_per_second: f64,
    pub(crate) cores: f64,
    /// The edges that change, the largest change first.
    pub(crate) edges: Vec<EdgePrice>,
}

#[derive(Debug, Serialize)]
pub(crate) struct EdgePrice {
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) remote_per_second: f64,
    /// The change of the mean duration of the edge's calls. `None` while no call crosses between nodes.
    pub(crate) seconds: Option<f64>,
}

/// The hosts of a module, each with its number of shards.
#[derive(Debug, Clone, PartialEq)]
struct HostShares<'a> {
    is_sharded: bool,
    shards: BTreeMap<&'a str, f64>,
}

impl<'a> HostShares<'a> {
    fn of(module: &'a ClusterModule) -> Self {
        let shards = module.hosts.iter().map(|host| (&*host.node, module.shards_on(&host.node).count().max(1) as f64));
        Self { is_sharded: !module.shards.is_empty(), shards: shards.collect() }
    }

    fn change(&mut self, change: &'a PlannedChange) {
        let count = f64::from(change.count.max(1));
        for node in change.from.iter() {
            *self.shards.entry(node).or_default() -= count;
        }
        for node in change.to.iter() {
            *self.shards.entry(node).or_default() += count;
        }
        self.shards.retain(|_, shards| *shards > 0.0);
    }

    fn share(&self, node: &str) -> f64 {
        self.shards.get(node).map_or(0.0, |own| own / self.shards.values().sum::<f64>())
    }

    /// Returns the share of a node's calls of the module that leave the node.
    fn leaving(&self, node: &str) -> f64 {
        if self.is_sharded { 1.0 - self.share(node) } else { f64::from(!self.shards.contains_key(node)) }
    }
}

impl Price {
    /// Prices changes at the measured rates. `call_cost` is the CPU time of a call between nodes.
    pub(crate) fn of(changes: &[PlannedChange], cluster: &Cluster, rates: &Rates, call_cost: Duration) -> Self {
        let before: BTreeMap<&str, HostShares<'_>> =
            cluster.modules.iter().map(|it| (&*it.name, HostShares::of(it))).collect();
        let mut after = before.clone();
        for change in changes {
            after.entry(module_of(change)).and_modify(|hosts| hosts.change(change));
        }
        let mut edges: BTreeMap<(&str, &str), (f64, f64)> = BTreeMap::new();
        for Flow { node, from, module, sum, .. } in &rates.flows {
            let (Some(old), Some(new)) = (before.get(&**module), after.get(&**module)) else { continue };
            let leaving = match after.get(&**from).filter(|caller| Some(*caller) != before.get(&**from)) {
                Some(moved) => moved.shards.keys().map(|node| moved.share(node) * new.leaving(node)).sum(),
                None => new.leaving(node),
            };
            let (calls, more) = edges.entry((from, module)).or_default();
            *calls += sum.calls();
            *more += sum.calls() * (leaving - old.leaving(node));
        }
        let any_hop = (!rates.hops.is_empty()).then(|| rates.hops.values().sum::<f64>() / rates.hops.len() as f64);
        let mut price = Self::default();
        for ((from, to), (calls, more)) in edges {
            price.measured_per_second += calls;
            if more.abs() > NOTHING {
                let seconds = rates.hops.get(to).copied().or(any_hop).map(|hop| hop * more / calls);
                price.remote_per_second += more;
                price.edges.push(EdgePrice {
                    from: from.to_owned(),
                    to: to.to_owned(),
                    remote_per_second: more,
                    seconds,
                });
            }
        }
        price.edges.sort_by(|a, b| b.remote_per_second.abs().total_cmp(&a.remote_per_second.abs()));
        Self { cores: price.remote_per_second * call_cost.as_secs_f64(), ..price }
    }
}

/// Returns the module of a change, which may name shards.
pub(crate) fn module_of(change: &PlannedChange) -> &str {
    change.module.split('/').next().unwrap_or_default()
}

pub(crate) fn cores(cores: f64) -> String {
    if cores.abs() < 0.01 { "less than 0.01 cores".to_owned() } else { format!("about {:.2} cores", cores.abs()) }
}

impl fmt::Display for Price {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = |more: f64| if more < 0.0 { ["fewer", "saves", "faster"] } else { ["more", "costs", "slower"] };
        let [more, costs, _] = words(self.remote_per_second);
        let calls = self.remote_per_second.abs();
        match (self.measured_per_second > 0.0, calls > NOTHING) {
            (false, _) => write!(f, "unknown, since the cluster had no calls")?,
            (true, false) => write!(f, "as many calls between nodes as now")?,
            (true, true) => {
                write!(f, "{} {more} calls a second between nodes, which {costs} {}", rate(calls), cores(self.cores))?
            }
        }
        for edge in self.edges.iter().take(LISTED) {
            let [more, _, slower] = words(edge.remote_per_second);
            let time =
                edge.seconds.map(|time| format!("; on average {} {slower}", seconds(time.abs()))).unwrap_or_default();
            write!(f, "\n  {} -> {}: {} {more}{time}", edge.from, edge.to, rate(edge.remote_per_second.abs()))?;
        }
        Ok(())
    }
}
