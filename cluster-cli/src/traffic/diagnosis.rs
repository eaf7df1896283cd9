//! Says where the time of a module's calls goes. A caller of a slow module is slow too, so the module's own time tells the two
//! apart.

use std::collections::BTreeMap;

use outpost_proto::{graph::CallStats, text::seconds};
use serde::Serialize;

use super::rates::Rates;

/// The share of its cores above which a node counts as busy.
const BUSY: f64 = 0.7;
/// The share of a call's duration from which a cause is named.
const NOTABLE: f64 = 0.05;

/// The calls of a module. The times are parts of the mean duration, in seconds.
#[derive(Debug, Serialize)]
pub(crate) struct Profile {
    #[serde(flatten)]
    measured: CallStats,
    /// The time between nodes.
    network: f64,
    /// The time in calls of other modules. Calls that overlap, and calls of tasks, make it too high.
    callees: f64,
    /// The time in loads and saves of entities. Those of reminders make it too high.
    store: f64,
    pub(crate) own: f64,
    /// The part of the own time that a call waits for the module's budget.
    queued: f64,
}

impl Profile {
    /// Returns the time that no other module and no way between nodes is to blame for.
    pub(crate) fn inside(&self) -> f64 {
        self.own + self.store
    }
}

/// Returns the profile of each module that has calls.
pub(crate) fn profiles(rates: &Rates) -> BTreeMap<&str, Profile> {
    let made = rates.by(|flow| Some(&*flow.from));
    let profiles = rates.by(|flow| Some(&*flow.module)).into_iter().map(|(module, sum)| {
        let mean = sum.mean().unwrap_or(0.0);
        let network = rates.hops.get(module).map_or(0.0, |hop| hop * sum.remote / sum.calls()).min(mean);
        let callees =
            made.get(module).filter(|_| mean > 0.0).map_or(0.0, |made| made.busy / sum.timed()).min(mean - network);
        let store = rates.stored.get(module).map_or(0.0, |stored| stored / sum.calls()).min(mean - network - callees);
        let own = mean - network - callees - store;
        let queued = rates.queued.get(module).map_or(0.0, |queued| queued / sum.calls()).min(own);
        (module, Profile { measured: sum.measured(), network, callees, store, own, queued })
    });
    profiles.collect()
}

/// Explains the duration of a module's calls in sentences, the main cause first.
pub(crate) fn explain(module: &str, profile: &Profile, rates: &Rates) -> Vec<String> {
    let Some(mean) = profile.measured.mean_seconds else { return Vec::new() };
    let hosts = || rates.supervised.get(module).into_iter().flatten().filter(|(_, it)| it.state != "elsewhere");
    let mut causes = Vec::new();
    if let Some((_, it)) = hosts().next().filter(|_| profile.queued > mean * NOTABLE) {
        causes.push(format!(
            "A call waits {} for room in the module's budget ({}).",
            seconds(profile.queued),
            it.budget.join(", ")
        ));
    }
    for (node, it) in hosts() {
        if let Some(cpu) = rates.cpu.get(node).filter(|cpu| **cpu > BUSY) {
            causes.push(format!("{node} is busy: it uses {:.0} % of its cores.", cpu * 100.0));
        }
        causes.extend(
            it.stalls
                .iter()
                .filter(|_| rates.stalled.contains(module))
                .map(|it| format!("{} has held a thread of {node} for up to {} ms.", it.source, it.longest_ms)),
        );
    }
    let longest = |of_callees: bool| {
        let sums = rates.by(|flow| {
            if of_callees {
                (flow.from == module).then_some(&*flow.module)
            } else {
                (flow.module == module).then_some(&*flow.method)
            }
        });
        sums.into_iter().max_by(|a, b| a.1.busy.total_cmp(&b.1.busy)).map_or("", |(name, _)| name)
    };
    let Profile { network, callees, store, own, .. } = *profile;
    let main = if store > own.max(network).max(callees) {
        format!("The module waits {} of that for its store.", seconds(store))
    } else if callees > own.max(network) {
        format!("The module waits {} of that for other modules, most of all for {}.", seconds(callees), longest(true))
    } else if network > own {
        format!("The way between nodes takes {} of that.", seconds(network))
    } else {
        if causes.is_empty() {
            causes.push(
                "Calls hardly queue and no host is busy, so the method itself works, or waits for something outside."
                    .to_owned(),
            );
        }
        format!("The module itself takes {} of that, most of all in {}.", seconds(own), longest(false))
    };
    [format!("A call takes {} on average. {main}", seconds(mean))].into_iter().chain(causes).collect()
}
