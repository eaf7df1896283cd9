//! Updates each module's slots based on the placement log and gossip.
//!
//! A slot can point to a local instance, other nodes, a pool or an external service.
//!
//! ```text
//! state, members, hints ─┬─▶ destination (pure) ─▶ route ─▶ target ─▶ slots
//! this node's instances ─┘
//! ```
//!
//! An update only revisits changed assignments and local modules.
//!
//! **Invariant:** this layer makes no routing decisions. It only resolves the result of `destination` to connections
//! and services.

mod reachability;

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use indexmap::IndexMap;
use outpost_call::{
    host::{local::Local, shard::Shard},
    link::{Link, Links, external::ExternalModules},
    routing::{
        balance::HostSet,
        slot::Slot,
        target::{External, PoolHosts, SlotTarget},
    },
};
use outpost_cluster::{Members, Membership};
use outpost_core::util::Opaque;
use outpost_module::supervision::{ActiveBudget, Supervisor};
use outpost_placement::{
    State,
    destination::{Destination, LocalState, LocalityPreference, RoutedModule, RoutingContext, affected, destination},
    moves::InstanceId,
    peer::Lifecycle,
};
use outpost_proto::id::{Incarnation, ModuleName, NodeId};

use reachability::ReachabilityMonitor;

/// Provides access to a node's modules and shards, and to their instances.
pub(crate) trait ModuleLookup {
    fn names(&self) -> impl ExactSizeIterator<Item = &ModuleName>;

    /// Returns the names of the modules and shards that have an instance on this node.
    fn hosted(&self) -> impl Iterator<Item = ModuleName>;

    fn get(&self, name: &ModuleName) -> Option<Routable<'_>>;
}

/// The parts of a module or shard that are needed to compute its route.
pub(crate) struct Routable<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) slots: &'a [Arc<Slot>],
    pub(crate) supervisor: &'a Supervisor,
    pub(crate) own: LocalState,
    /// The local instance, if its factory has completed.
    pub(crate) instance: Option<InstanceId>,
    /// The services of the local instance, paired with their names.
    pub(crate) services: &'a [(String, Local)],
}

impl Routable<'_> {
    /// Returns the local service for a slot, with the module's budget applied.
    fn local(&self, slot: &Slot, active_budget: &ActiveBudget) -> Option<Local> {
        let (_, local) = self.services.iter().find(|(service, _)| *service == slot.service())?;
        Some(local.clone().within(active_budget.limiter.clone(), active_budget.executor.clone()))
    }
}

/// A resolved destination. A module's slots only need to be updated when this value changes.
#[derive(Debug, PartialEq, Eq)]
struct ResolvedRoute {
    destination: Destination,
    instance: Option<InstanceId>,
    addresses: Vec<SocketAddr>,
}

/// The cluster state from which routes are computed.
#[derive(Debug, Clone)]
pub(crate) struct ClusterView {
    pub(crate) state: Arc<State>,
    pub(crate) members: Arc<Members>,
}

/// Maintains this node's routes to all modules.
#[derive(Debug)]
pub(crate) struct RouteUpdater {
    me: Incarnation,
    prefer: LocalityPreference,
    links: Arc<Links>,
    externals: Arc<ExternalModules>,
    reachability: ReachabilityMonitor,
    /// The route most recently applied to each module's slots.
    current: IndexMap<ModuleName, ResolvedRoute>,
    /// The view used for the last update, or `None` if all routes need to be recomputed.
    basis: Option<ClusterView>,
    /// Modules whose route depends on a local instance or a hint, either of which can change without a new log entry.
    volatile: BTreeSet<ModuleName>,
}

impl RouteUpdater {
    pub(crate) fn new(
        me: Incarnation,
        prefer: LocalityPreference,
        links: Links,
        externals: Arc<ExternalModules>,
        membership: Membership,
    ) -> Self {
        Self {
            me,
            prefer,
            links: Arc::new(links),
            reachability: ReachabilityMonitor::new(Arc::clone(&externals), membership),
            externals,
            current: IndexMap::new(),
            basis: None,
            volatile: BTreeSet::new(),
        }
    }

    /// Returns the links to other nodes.
    pub(crate) fn links(&self) -> Arc<Links> {
        Arc::clone(&self.links)
    }

    /// Forces the next update to recompute every route, because any module may have received a new hint.
    pub(crate) fn invalidate_all(&mut self) {
        self.basis = None;
    }

    /// Forces the next update to set the slots of a module or shard, even if its destination is unchanged.
    pub(crate) fn forget(&mut self, name: &ModuleName) {
        self.current.swap_remove(name);
    }

    /// Updates the slots of every module whose destination has changed.
    ///
    /// The update is incremental. Its cost depends mostly on the number of changes and local modules, rather than on
    /// the total number of modules in the cluster.
    pub(crate) fn update(&mut self, program: &impl ModuleLookup, view: &ClusterView) {
        let ClusterView { state, members } = view;
        let mut modules = std::mem::take(&mut self.volatile);
        match self.basis.replace(view.clone()) {
            // An incremental update is possible only if there is a previous view and every module already has a route.
            Some(before) if self.current.len() == program.names().len() => {
                modules.extend(affected(&before.state, &before.members, state, members).into_iter().cloned());
                modules.extend(program.hosted());
            }
            _ => modules.extend(program.names().cloned()),
        }
        for module in modules {
            self.update_one(&module, program, view);
        }
        // Monitor the external addresses in use as well as those in the placement document. If a module has both, the
        // document's address wins because it is inserted last.
        let current = self.current.iter().filter_map(|(module, route)| match &route.destination {
            Destination::External(address) => Some((module, address)),
            _ => None,
        });
        let desired = state.spec().1.externals().filter(|(module, _)| self.current.contains_key(*module));
        self.reachability.watch(current.chain(desired).collect());
        // Gossip retains nodes that have left the cluster, so their links have to be dropped explicitly.
        self.links.keep(|node| {
            members.get(node).is_some_and(|member| member.alive || member.lifecycle != Lifecycle::Leaving)
        });
    }

    /// Updates the slots of a single module or shard if its destination has changed.
    pub(crate) fn update_one(&mut self, name: &ModuleName, program: &impl ModuleLookup, view: &ClusterView) {
        let Some(module) = program.get(name) else { return };
        let ClusterView { state, members } = view;
        let hint = module.shard.hint();
        if hint.is_some() || module.own != LocalState::Nothing || module.instance.is_some() {
            self.volatile.insert(name.clone());
        }
        let assignment = state.assignments.get(name);
        if let Some(assignment) = assignment {
            module.shard.set_epoch(assignment.epoch);
            module.shard.fence_off(assignment.fence);
            module.shard.set_internal_since(assignment.internal_since());
        }
        let contract = self.externals.contract(name);
        let own = if contract.is_some_and(|contract| contract.lacks_code) { LocalState::NoCode } else { module.own };
        let address = contract.and_then(|contract| contract.address.as_ref());
        let from = RoutingContext { me: &self.me, members, prefer: &self.prefer };
        let destination = destination(&from, &RoutedModule { name, assignment, own, hint, address });
        let addresses = match &destination {
            Destination::Remote { hosts, .. } | Destination::Pool { hosts, .. } => {
                hosts.iter().filter_map(|host| members.get(host)).map(|member| member.address).collect()
            }
            _ => Vec::new(),
        };
        let route = ResolvedRoute { destination, instance: module.instance, addresses };
        if self.current.get(name) == Some(&route) {
            return;
        }
        tracing::debug!(module = %name, destination = ?route.destination, "route changed");
        for slot in module.slots {
            slot.set(self.target(slot, &module, &route.destination, members));
        }
        self.current.insert(name.clone(), route);
    }

    /// Returns links to `hosts`, skipping any host whose address is unknown.
    fn links_to(&self, hosts: &[NodeId], members: &Members) -> Vec<Arc<Link>> {
        hosts.iter().filter_map(|host| Some(self.links.to(host, members.get(host)?.address))).collect()
    }

    fn target(&self, slot: &Slot, module: &Routable<'_>, destination: &Destination, members: &Members) -> SlotTarget {
        let active_budget = module.supervisor.active_budget().borrow().clone();
        match destination {
            Destination::Local => module.local(slot, &active_budget).map_or(SlotTarget::Starting, SlotTarget::Local),
            Destination::Starting => SlotTarget::Starting,
            Destination::Nowhere(reason) => SlotTarget::Nowhere(reason.as_str().into()),
            Destination::Remote { epoch, replicated, hosts, near, includes_local } => {
                let here = if *includes_local { module.local(slot, &active_budget) } else { None };
                let links = self.links_to(hosts, members);
                if links.is_empty() && here.is_none() {
                    return SlotTarget::Nowhere("the address of the module's host is not known yet".into());
                }
                SlotTarget::HostSet(Arc::new(HostSet::new(*epoch, *replicated, links, *near, here, rand::random())))
            }
            Destination::Pool { epoch, hosts, includes_local } => {
                // The pool settings can lag briefly behind the log. The slot is updated again once they catch up.
                let Some(pool) = active_budget.pool.clone() else { return SlotTarget::Starting };
                let here = if *includes_local { module.local(slot, &active_budget) } else { None };
                let hosts = HostSet::new(*epoch, true, self.links_to(hosts, members), 0, here, 0);
                SlotTarget::Pool(PoolHosts::new(pool, hosts))
            }
            Destination::External(address) => {
                let upstream = self.externals.open(slot.module(), address);
                SlotTarget::External(Opaque::new(External { upstream, limiter: active_budget.limiter }))
            }
        }
    }
}
