//! Measures the demand for each pool, and tells the cluster and the hooks how many hosts the pool wants.
//!
//! Each node adds up what all nodes gossip. So a new leader knows the recent demand as well as the old one did.

mod hook;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use outpost_placement::Autoscaler;
use outpost_proto::id::ModuleName;
use tokio::time::{Instant, sleep};

use crate::{
    config::PoolSettings,
    consensus::view::hosts_wanted,
    membership::{Membership, PoolLoad},
    server::{Facts, View},
};
use hook::Hook;

/// The time between two measurements. The first call of an empty pool waits for one.
const INTERVAL: Duration = Duration::from_millis(250);

/// Runs until the future is dropped. Without a pool, it only waits for the next placement.
pub(super) async fn scale(
    facts: Arc<Facts>,
    view: View,
    membership: Membership,
    hooks: BTreeMap<String, PoolSettings>,
) {
    let began = Instant::now();
    let mut states = view.log.state();
    let mut pools: BTreeMap<ModuleName, (Autoscaler, Hook)> = BTreeMap::new();
    while !pools.is_empty() || states.wait_for(|state| state.spec().1.pools().next().is_some()).await.is_ok() {
        sleep(INTERVAL).await;
        let state = Arc::clone(&states.borrow());
        let members = Arc::clone(&view.members.borrow());
        let leads = view.log.leadership().borrow().is_me;
        let mut loads = BTreeMap::new();
        for (module, size) in state.spec().1.pools() {
            let Some(supervisor) = facts.supervisors().find(|supervisor| supervisor.module() == module) else {
                continue;
            };
            let Some(pool) = supervisor.terms().borrow().pool.clone() else { continue };
            let (scaler, hook) = pools.entry(module.clone()).or_insert_with(|| {
                let settings = hooks.get(module.as_str()).cloned().unwrap_or_default();
                (Autoscaler::default(), Hook::start(module.clone(), settings))
            });
            let others = members.iter().filter(|(node, member)| member.alive && **node != view.me);
            let demand = pool.take_demand();
            let all = others
                .filter_map(|(_, member)| Some(member.pools.get(module)?.demand))
                .chain([demand])
                .map(u64::from)
                .sum();
            let wanted = scaler.hosts(began.elapsed(), all, pool.concurrency as u64, size);
            // A machine is given back only after the pool has left it.
            let hosts = state.assignments.get(module).map_or(0, |assignment| assignment.hosts().len() as u16);
            let machines = size.clamp(hosts_wanted(&members, module).max(wanted)).max(hosts.min(hook.asked()));
            hook.ask(machines, leads);
            loads.insert(
                module.clone(),
                PoolLoad {
                    demand,
                    wanted,
                    busy: supervisor.facts.host.instances.admitted().1 > 0,
                    problem: hook.problem(),
                },
            );
        }
        // A pool that has ended gives all its machines back.
        for (_, (_, hook)) in pools.iter().filter(|(module, _)| !loads.contains_key(*module)) {
            hook.ask(0, leads);
        }
        pools.retain(|module, (_, hook)| loads.contains_key(module) || !hook.has_heard(0));
        if let Err(error) = membership.update(|own| own.pools = loads) {
            tracing::debug!(%error, "can't publish the load of pools by gossip");
        }
    }
}
