//! Pool autoscaling.
//!
//! Measures the demand for each pool and reports the desired number of hosts to the cluster and to the scaling hooks.
//! Every node aggregates the gossiped demand, so a new leader already has the recent history.

mod hook;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use indexmap::IndexMap;
use outpost_cluster::{Membership, PoolLoad, view::desired_host_count};
use outpost_core::config::PoolSettings;
use outpost_placement::Autoscaler;
use outpost_proto::id::ModuleName;
use outpost_server::{ClusterHandle, NodeInfo};
use tokio::time::{Instant, sleep};

use hook::ScalingHook;

/// Interval between demand samples. The first call to an empty pool waits for the next sample.
const INTERVAL: Duration = Duration::from_millis(250);

/// Runs the autoscaling loop. While there are no pools, the loop sleeps until the placement changes.
pub(super) async fn scale(
    info: Arc<NodeInfo>,
    view: ClusterHandle,
    membership: Membership,
    hooks: BTreeMap<String, PoolSettings>,
) {
    let started = Instant::now();
    let mut states = view.log.state();
    let mut pools: IndexMap<ModuleName, (Autoscaler, ScalingHook)> = IndexMap::new();
    while !pools.is_empty() || states.wait_for(|state| state.spec().1.pools().next().is_some()).await.is_ok() {
        sleep(INTERVAL).await;
        let state = Arc::clone(&states.borrow());
        let members = Arc::clone(&view.members.borrow());
        let is_leader = view.log.leadership().borrow().is_me;
        let mut loads = BTreeMap::new();
        for (module, size) in state.spec().1.pools() {
            let Some(supervisor) = info.supervisors().find(|supervisor| supervisor.module() == module) else {
                continue;
            };
            let Some(pool) = supervisor.active_budget().borrow().pool.clone() else { continue };
            let (scaler, hook) = pools.entry(module.clone()).or_insert_with(|| {
                let settings = hooks.get(module.as_str()).cloned().unwrap_or_default();
                (Autoscaler::default(), ScalingHook::start(module.clone(), settings))
            });
            let others = members.iter().filter(|(node, member)| member.alive && **node != view.me);
            // Use our own latest sample, since the copy in gossip is from the previous round.
            let demand = pool.take_demand();
            let all = others
                .filter_map(|(_, member)| Some(member.pools.get(module)?.demand))
                .chain([demand])
                .map(u64::from)
                .sum();
            let wanted = scaler.hosts(started.elapsed(), all, pool.concurrency as u64, size);
            // Don't release a machine until the pool has moved off it.
            let hosts = state.assignments.get(module).map_or(0, |assignment| assignment.hosts().len() as u16);
            let machines =
                size.clamp(desired_host_count(&members, module).max(wanted)).max(hosts.min(hook.requested()));
            hook.set_desired(machines, is_leader);
            loads.insert(
                module.clone(),
                PoolLoad {
                    demand,
                    wanted,
                    busy: supervisor.info.host.instances.admitted().1 > 0,
                    problem: hook.problem(),
                },
            );
        }
        // Scale removed pools to zero, and keep their hooks around until that has succeeded.
        for (_, (_, hook)) in pools.iter().filter(|(module, _)| !loads.contains_key(*module)) {
            hook.set_desired(0, is_leader);
        }
        pools.retain(|module, (_, hook)| loads.contains_key(module) || !hook.has_delivered(0));
        if let Err(error) = membership.update(|own| own.pools = loads) {
            tracing::debug!(%error, "failed to gossip pool load");
        }
    }
}
