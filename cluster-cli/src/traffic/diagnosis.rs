//! Breaks down the latency of a module's calls.
//!
//! A slow module makes its callers slow as well. To find the culprit, we compute each module's self time, which
//! excludes time spent in callees, in the store and on the network.

use std::collections::BTreeMap;

use outpost_proto::{graph::CallStats, text::seconds};
use serde::Serialize;

use super::rates::TrafficRates;

/// CPU utilization above which a node is considered busy.
const BUSY_CPU: f64 = 0.7;
/// Queueing is reported as a cause of latency if it exceeds this fraction of the mean latency.
const QUEUEING_THRESHOLD: f64 = 0.05;

/// Call statistics and latency breakdown for a module.
///
/// All times are in seconds. `network`, `callees`, `store` and `own` add up to the mean latency.
#[derive(Debug, Serialize)]
pub(crate) struct LatencyProfile {
    #[serde(flatten)]
    measured: CallStats,
    /// Time spent on the network between nodes.
    network: f64,
    /// Time spent calling other modules. This is an overestimate if calls run concurrently or are made by background
    /// tasks.
    callees: f64,
    /// Time spent loading and saving entities. This is an overestimate if reminders also access the store.
    store: f64,
    /// Self time, which is the latency not accounted for by the other components.
    pub(crate) own: f64,
    /// The portion of the self time that calls spent queued, waiting for capacity in the module's budget.
    queued: f64,
}

impl LatencyProfile {
    /// Returns the time attributable to the module and its store, excluding callees and the network.
    pub(crate) fn attributable_time(&self) -> f64 {
        self.own + self.store
    }
}

/// Returns the latency profile of every module that received calls.
pub(crate) fn profiles(rates: &TrafficRates) -> BTreeMap<&str, LatencyProfile> {
    let outgoing = rates.group_by(|flow| Some(&*flow.from));
    let profiles = rates.group_by(|flow| Some(&*flow.module)).into_iter().map(|(module, sum)| {
        let mean = sum.mean().unwrap_or(0.0);
        // The components are estimated independently, so each is capped at what remains of the mean.
        let network = rates.hops.get(module).map_or(0.0, |hop| hop * sum.remote / sum.calls()).min(mean);
        let callees = match outgoing.get(module) {
            Some(outgoing) if mean > 0.0 => outgoing.busy / sum.timed(),
            _ => 0.0,
        };
        let callees = callees.min(mean - network);
        let store = rates.stored.get(module).map_or(0.0, |stored| stored / sum.calls()).min(mean - network - callees);
        let own = mean - network - callees - store;
        let queued = rates.queued.get(module).map_or(0.0, |queued| queued / sum.calls()).min(own);
        (module, LatencyProfile { measured: sum.measured(), network, callees, store, own, queued })
    });
    profiles.collect()
}

/// Explains a module's latency as a list of sentences, starting with the largest contributor.
pub(crate) fn explain(module: &str, profile: &LatencyProfile, rates: &TrafficRates) -> Vec<String> {
    let Some(mean) = profile.measured.mean_seconds else { return Vec::new() };
    let hosts = || rates.supervised.get(module).into_iter().flatten().filter(|(_, it)| it.state != "elsewhere");
    let mut causes = Vec::new();
    if profile.queued > mean * QUEUEING_THRESHOLD
        && let Some((_, it)) = hosts().next()
    {
        causes.push(format!(
            "Calls spend {} queued for the module's budget ({}).",
            seconds(profile.queued),
            it.budget.join(", ")
        ));
    }
    for (node, it) in hosts() {
        if let Some(cpu) = rates.cpu.get(node).filter(|cpu| **cpu > BUSY_CPU) {
            causes.push(format!("{node} is busy ({:.0}% CPU).", cpu * 100.0));
        }
        if rates.stalled.contains(module) {
            for stall in &it.stalls {
                causes.push(format!("{} blocked a thread on {node} for up to {} ms.", stall.source, stall.longest_ms));
            }
        }
    }
    let longest = |of_callees: bool| {
        let sums = rates.group_by(|flow| {
            if of_callees {
                (flow.from == module).then_some(&*flow.module)
            } else {
                (flow.module == module).then_some(&*flow.method)
            }
        });
        sums.into_iter().max_by(|a, b| a.1.busy.total_cmp(&b.1.busy)).map_or("", |(name, _)| name)
    };
    let LatencyProfile { network, callees, store, own, .. } = *profile;
    let main = if store > own.max(network).max(callees) {
        format!("Of that, {} is spent waiting for the store.", seconds(store))
    } else if callees > own.max(network) {
        format!("Of that, {} is spent calling other modules, mostly {}.", seconds(callees), longest(true))
    } else if network > own {
        format!("Of that, {} is spent on the network.", seconds(network))
    } else {
        if causes.is_empty() {
            causes.push(
                "There is little queueing and no host is busy, so the method is either computing or waiting on an \
                 external resource."
                    .to_owned(),
            );
        }
        format!("Of that, {} is spent in the module itself, mostly in {}.", seconds(own), longest(false))
    };
    [format!("Calls take {} on average. {main}", seconds(mean))].into_iter().chain(causes).collect()
}
