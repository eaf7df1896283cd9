//! Monitors connectivity to external modules and publishes the results through gossip.

use std::sync::Arc;

use indexmap::IndexMap;
use outpost_call::link::external::{ExternalModules, Upstream, UpstreamHealth};
use outpost_cluster::{Membership, Reachability};
use outpost_proto::id::ModuleName;

/// Tracks the health of the external modules that this node connects to.
#[derive(Debug)]
pub(super) struct ReachabilityMonitor {
    externals: Arc<ExternalModules>,
    membership: Membership,
    upstreams: IndexMap<ModuleName, Arc<Upstream>>,
}

impl ReachabilityMonitor {
    pub(super) fn new(externals: Arc<ExternalModules>, membership: Membership) -> Self {
        Self { externals, membership, upstreams: IndexMap::new() }
    }

    /// Replaces the set of monitored addresses and publishes their current health.
    pub(super) fn watch(&mut self, addresses: IndexMap<&ModuleName, &String>) {
        if addresses.is_empty() && self.upstreams.is_empty() {
            return;
        }
        let upstreams =
            addresses.into_iter().map(|(module, address)| (module.clone(), self.externals.open(module, address)));
        self.upstreams = upstreams.collect();
        let health = self.upstreams.iter().map(|(module, upstream)| (module.clone(), reachability(upstream))).collect();
        if let Err(error) = self.membership.update(|own| own.externals = health) {
            tracing::debug!(%error, "failed to publish external module health");
        }
    }
}

fn reachability(upstream: &Upstream) -> Reachability {
    let UpstreamHealth { up, known, is_ready, problem } = upstream.health();
    Reachability {
        address: upstream.address.clone(),
        up,
        known,
        is_ready,
        // The text is truncated because it is spread by gossip.
        problem: problem.map(|it| format!("{it:.300}")),
    }
}
