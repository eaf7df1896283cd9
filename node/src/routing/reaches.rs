//! Connects to the addresses of external modules, and tells the cluster how well that works.

use std::{collections::BTreeMap, sync::Arc};

use outpost_proto::id::ModuleName;

use crate::{
    link::external::{Externals, Health, Upstream},
    membership::{Membership, Reach},
};

/// The external addresses that this node reports on.
#[derive(Debug)]
pub(super) struct Reaches {
    externals: Arc<Externals>,
    membership: Membership,
    upstreams: BTreeMap<ModuleName, Arc<Upstream>>,
}

impl Reaches {
    pub(super) fn new(externals: Arc<Externals>, membership: Membership) -> Self {
        Self { externals, membership, upstreams: BTreeMap::new() }
    }

    /// Keeps connections to these addresses and to no others, and publishes their health.
    pub(super) fn watch(&mut self, addresses: BTreeMap<&ModuleName, &String>) {
        if addresses.is_empty() && self.upstreams.is_empty() {
            return;
        }
        let upstreams =
            addresses.into_iter().map(|(module, address)| (module.clone(), self.externals.open(module, address)));
        self.upstreams = upstreams.collect();
        let reaches = self.upstreams.iter().map(|(module, upstream)| (module.clone(), reach(upstream))).collect();
        if let Err(error) = self.membership.update(|own| own.externals = reaches) {
            tracing::debug!(%error, "can't publish the health of external modules by gossip");
        }
    }
}

fn reach(upstream: &Upstream) -> Reach {
    let Health { up, known, is_ready, problem } = upstream.health();
    Reach { address: upstream.address.clone(), up, known, is_ready, problem: problem.map(|it| format!("{it:.300}")) }
}
