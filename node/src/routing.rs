//! Sets the slots of each module from the log and from gossip: to an instance here, to other nodes, to a pool, or to an
//! external service.
//!
//! ```text
//! state, members, hints ─┬─▶ destination (pure) ─▶ route ─▶ target ─▶ slots
//! this node's instances ─┘
//! ```
//!
//! **Invariant:** this room decides nothing. It turns the answer of `destination` into connections and services.

mod reaches;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use outpost_placement::{
    State,
    destination::{Callee, Destination, LocalState, Preference, Viewpoint, affected, destination},
    migration::InstanceId,
    peer::Lifecycle,
};
use outpost_proto::id::{Incarnation, ModuleName, NodeId};

use crate::{
    call::{
        balance::Hosts,
        slot::Slot,
        target::{External, PoolHosts, Target},
    },
    host::{local::Local, shard::Shard},
    link::{Link, Links, external::Externals},
    membership::{Members, Membership},
    supervision::{Supervisor, Terms},
    util::Opaque,
};
use reaches::Reaches;

/// The modules and shards of a node, with their instances.
pub(crate) trait Program {
    fn names(&self) -> impl ExactSizeIterator<Item = &ModuleName>;

    /// Returns the names of those that have an instance on this node.
    fn hosted(&self) -> impl Iterator<Item = ModuleName>;

    fn get(&self, name: &ModuleName) -> Option<Routable<'_>>;
}

/// A module or a shard, as far as its route depends on it.
pub(crate) struct Routable<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) slots: &'a [Arc<Slot>],
    pub(crate) supervisor: &'a Supervisor,
    pub(crate) own: LocalState,
    /// The instance on this node, once its factory has ended.
    pub(crate) instance: Option<InstanceId>,
    /// The services of that instance, by name.
    pub(crate) services: &'a [(String, Local)],
}

impl Routable<'_> {
    /// Returns the instance's service for a slot, within the module's budget.
    fn local(&self, slot: &Slot, terms: &Terms) -> Option<Local> {
        let (_, local) = self.services.iter().find(|(service, _)| *service == slot.service())?;
        Some(local.clone().within(terms.limiter.clone(), terms.executor.clone()))
    }
}

/// A destination, with everything that makes one target differ from another.
#[derive(Debug, PartialEq, Eq)]
struct Route {
    destination: Destination,
    instance: Option<InstanceId>,
    addresses: Vec<SocketAddr>,
}

/// The facts that routes are set from.
#[derive(Debug, Clone)]
pub(crate) struct ClusterView {
    pub(crate) state: Arc<State>,
    pub(crate) members: Arc<Members>,
}

/// The routes of a node.
#[derive(Debug)]
pub(crate) struct Routes {
    me: Incarnation,
    prefer: Preference,
    links: Arc<Links>,
    externals: Arc<Externals>,
    reaches: Reaches,
    /// The route that each module's slots were last set to.
    current: BTreeMap<ModuleName, Route>,
    /// The facts that the routes were last set from. `None` if any route may be out of date.
    basis: Option<ClusterView>,
    /// The modules whose route depends on an instance or a hint. These end without a change of the log.
    volatile: BTreeSet<ModuleName>,
}

impl Routes {
    pub(crate) fn new(
        me: Incarnation,
        prefer: Preference,
        links: Links,
        externals: Arc<Externals>,
        membership: Membership,
    ) -> Self {
        Self {
            me,
            prefer,
            links: Arc::new(links),
            reaches: Reaches::new(Arc::clone(&externals), membership),
            externals,
            current: BTreeMap::new(),
            basis: None,
            volatile: BTreeSet::new(),
        }
    }

    /// Returns the links to other nodes.
    pub(crate) fn links(&self) -> Arc<Links> {
        Arc::clone(&self.links)
    }

    /// Makes the next update look at each module, since any of them may have a new hint.
    pub(crate) fn review_all(&mut self) {
        self.basis = None;
    }

    /// Makes the next update set the slots of a module or a shard, even if its destination is the same.
    pub(crate) fn forget(&mut self, name: &ModuleName) {
        self.current.remove(name);
    }

    /// Sets the slots of each module whose destination has changed. The work grows with the changes and with the modules of
    /// this node, and hardly with those of the cluster.
    pub(crate) fn update(&mut self, program: &impl Program, view: &ClusterView) {
        let ClusterView { state, members } = view;
        let mut modules = std::mem::take(&mut self.volatile);
        match self.basis.replace(view.clone()) {
            Some(before) if self.current.len() == program.names().len() => {
                modules.extend(affected(&before.state, &before.members, state, members).into_iter().cloned());
                modules.extend(program.hosted());
            }
            _ => modules.extend(program.names().cloned()),
        }
        for module in modules {
            self.update_one(&module, program, view);
        }
        let current = self.current.iter().filter_map(|(module, route)| match &route.destination {
            Destination::External(address) => Some((module, address)),
            _ => None,
        });
        let wanted = state.spec().1.externals().filter(|(module, _)| self.current.contains_key(*module));
        self.reaches.watch(current.chain(wanted).collect());
        // Gossip remembers nodes that have left.
        self.links.keep(|node| {
            members.get(node).is_some_and(|member| member.alive || member.lifecycle != Lifecycle::Leaving)
        });
    }

    /// Sets the slots of a module or a shard, if its destination has changed.
    pub(crate) fn update_one(&mut self, name: &ModuleName, program: &impl Program, view: &ClusterView) {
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
        }
        let contract = self.externals.contract(name);
        let own = if contract.is_some_and(|contract| contract.lacks_code) { LocalState::NoCode } else { module.own };
        let address = contract.and_then(|contract| contract.address.as_ref());
        let from = Viewpoint { me: &self.me, members, prefer: &self.prefer };
        let destination = destination(&from, &Callee { name, assignment, own, hint, address });
        let addresses = match &destination {
            Destination::Elsewhere { hosts, .. } | Destination::Pool { hosts, .. } => {
                hosts.iter().filter_map(|host| members.get(host)).map(|member| member.address).collect()
            }
            _ => Vec::new(),
        };
        let route = Route { destination, instance: module.instance, addresses };
        if self.current.get(name) == Some(&route) {
            return;
        }
        tracing::debug!(module = %name, destination = ?route.destination, "calls go elsewhere now");
        for slot in module.slots {
            slot.set(self.target(slot, &module, &route.destination, members));
        }
        self.current.insert(name.clone(), route);
    }

    /// Returns the links to those of `hosts` whose address is known.
    fn links_to(&self, hosts: &[NodeId], members: &Members) -> Vec<Arc<Link>> {
        hosts.iter().filter_map(|host| Some(self.links.to(host, members.get(host)?.address))).collect()
    }

    fn target(&self, slot: &Slot, module: &Routable<'_>, destination: &Destination, members: &Members) -> Target {
        let terms = module.supervisor.terms().borrow().clone();
        match destination {
            Destination::Here => module.local(slot, &terms).map_or(Target::Starting, Target::Local),
            Destination::Starting => Target::Starting,
            Destination::Nowhere(why) => Target::Nowhere(why.as_str().into()),
            Destination::Elsewhere { epoch, replicated, hosts, near, and_here } => {
                let here = if *and_here { module.local(slot, &terms) } else { None };
                let links = self.links_to(hosts, members);
                if links.is_empty() && here.is_none() {
                    return Target::Nowhere("the address of its node is not known yet".into());
                }
                Target::Hosts(Arc::new(Hosts::new(*epoch, *replicated, links, *near, here, rand::random())))
            }
            Destination::Pool { epoch, hosts, and_here } => {
                // The module's terms follow the log in a moment, and the slot is set again then.
                let Some(pool) = terms.pool.clone() else { return Target::Starting };
                let here = if *and_here { module.local(slot, &terms) } else { None };
                let hosts = Hosts::new(*epoch, true, self.links_to(hosts, members), 0, here, 0);
                Target::Pool(PoolHosts::new(pool, hosts))
            }
            Destination::External(address) => {
                let upstream = self.externals.open(slot.module(), address);
                Target::External(Opaque::new(External { upstream, limiter: terms.limiter }))
            }
        }
    }
}
