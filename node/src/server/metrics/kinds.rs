//! Writes the metrics of external modules and of pools.

use std::{fmt, sync::Arc};

use super::page::{Description, Page};
use crate::server::View;

pub(super) fn write(page: &mut Page<'_>, view: &View) -> fmt::Result {
    let members = Arc::clone(&view.members.borrow());
    let Some(me) = members.get(&view.me) else { return Ok(()) };
    let servers = me.externals.iter().flat_map(|(module, reach)| {
        [("up", reach.up), ("ejected", reach.known - reach.up)]
            .map(|(state, count)| ([("module", module.as_str()), ("state", state)], count as u64))
    });
    page.gauge(Description("external_servers", "Servers of an external module, as this node reaches them."), servers)?;
    let pools = me.pools.iter().map(|(module, load)| ([("module", module.as_str())], load));
    page.gauge(
        Description("pool_desired_hosts", "Hosts that a pool wants."),
        pools.clone().map(|(labels, load)| (labels, u64::from(load.wanted))),
    )?;
    let about = Description("pool_demand", "Calls of a pool that began at this node, and run or wait.");
    page.gauge(about, pools.map(|(labels, load)| (labels, f64::from(load.demand) / 100.0)))
}
