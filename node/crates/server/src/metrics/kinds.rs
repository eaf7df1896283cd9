//! Metrics for external modules and pools.

use std::{fmt, sync::Arc};

use super::page::{MetricDescriptor, MetricsEncoder};
use crate::ClusterHandle;

pub(super) fn write(page: &mut MetricsEncoder<'_>, view: &ClusterHandle) -> fmt::Result {
    let members = Arc::clone(&view.members.borrow());
    let Some(me) = members.get(&view.me) else { return Ok(()) };
    let servers = me.externals.iter().flat_map(|(module, reach)| {
        [("up", reach.up), ("ejected", reach.known - reach.up)]
            .map(|(state, count)| ([("module", module.as_str()), ("state", state)], count as u64))
    });
    page.gauge(
        MetricDescriptor(
            "external_servers",
            "Number of the external module's servers that are up or ejected, as seen by this node.",
        ),
        servers,
    )?;
    let pools = me.pools.iter().map(|(module, load)| ([("module", module.as_str())], load));
    page.gauge(
        MetricDescriptor("pool_desired_hosts", "Desired number of hosts for the pool."),
        pools.clone().map(|(labels, load)| (labels, u64::from(load.wanted))),
    )?;
    let descriptor =
        MetricDescriptor("pool_demand", "Number of running or queued calls to the pool that originated on this node.");
    page.gauge(descriptor, pools.map(|(labels, load)| (labels, f64::from(load.demand) / 100.0)))
}
