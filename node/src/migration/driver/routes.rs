//! Sets the slots of each module: to an instance here, to other nodes, to a pool, or to an external service.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use outpost_proto::id::{ModuleName, NodeId};

use super::Driver;
use crate::{
    call::{
        balance::Hosts,
        slot::Slot,
        target::{External, PoolHosts, Target},
    },
    link::external::Health,
    machine::Opaque,
    membership::{Members, Reach},
    migration::{
        core::InstanceId,
        destination::{Destination, Own, Preference, affected, destination},
    },
    placement::{Hosting, State},
    supervision::Supervisor,
};

/// A destination, with everything that makes one target differ from another.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Route {
    destination: Destination,
    instance: Option<InstanceId>,
    addresses: Vec<SocketAddr>,
    is_pool: bool,
}

/// The facts that the routes were last set from.
#[derive(Debug)]
pub(super) struct Routed {
    state: Arc<State>,
    members: Arc<Members>,
}

impl Driver {
    /// Sets the slots of each module whose destination has changed. The work grows with the changes and with the modules of
    /// this node, and hardly with those of the cluster.
    pub(super) fn route_changed(&mut self, state: &Arc<State>, members: &Arc<Members>) {
        let before = self.routed.replace(Routed { state: Arc::clone(state), members: Arc::clone(members) });
        let mut modules: BTreeSet<ModuleName> = std::mem::take(&mut self.volatile);
        match before.filter(|before| before.state.spec().0 == state.spec().0 && self.routes.len() == self.modules.len())
        {
            Some(before) => {
                modules.extend(affected((&before.state, &before.members), (state, members)).into_iter().cloned());
                modules.extend(self.core.instances().into_keys());
            }
            None => modules.extend(self.modules.keys().cloned()),
        }
        for module in modules {
            self.route(&module, state, members);
        }
    }

    /// Sets the slots of a module or a shard, if its destination has changed.
    pub(super) fn route(&mut self, module: &ModuleName, state: &State, members: &Members) {
        let Some(runnable) = self.modules.get(module) else { return };
        let (own, instance) = match self.core.instance_of(module) {
            None => (Own::Nothing, None),
            Some((id, own)) => (own, Some(id).filter(|id| self.instances.contains_key(id))),
        };
        let (me, hint) = (&self.deps.me, runnable.shard.hint());
        if hint.is_some() || self.core.instance_of(module).is_some() {
            self.volatile.insert(module.clone());
        }
        let assignment = state.assignments.get(module);
        if let Some(assignment) = assignment {
            runnable.shard.set_epoch(assignment.epoch);
            runnable.shard.fence_off(assignment.fence);
        }
        let is_pool = state.spec().1.pool(module).is_some()
            && assignment.is_none_or(|it| matches!(it.hosting, Hosting::Replicated { .. }));
        // A pool's call takes whichever host is free.
        let prefer = if is_pool { &Preference::default() } else { &self.deps.prefer };
        let find = |own| destination(module, assignment, own, me, members, hint.as_ref(), prefer);
        let destination =
            match instance.filter(|_| own == Own::Instance).and_then(|id| self.instances[&id].down.as_ref()) {
                None => find(own),
                Some(_) => match find(Own::Failed) {
                    other @ Destination::Elsewhere { replicated: true, .. } => other,
                    _ => Destination::Nowhere("it has failed, and restarts; see `outpost tree`".to_owned()),
                },
            };
        let destination = self.outside(module, state).unwrap_or(destination);
        let addresses = match &destination {
            Destination::Elsewhere { hosts, .. } => {
                hosts.iter().filter_map(|host| members.get(host)).map(|member| member.address).collect()
            }
            _ => Vec::new(),
        };
        let route = Route { destination, instance, addresses, is_pool };
        if self.routes.get(module) == Some(&route) {
            return;
        }
        tracing::debug!(%module, destination = ?route.destination, "calls go elsewhere now");
        for slot in &runnable.slots {
            slot.set(self.target(slot, &runnable.supervisor, &route, members));
        }
        self.routes.insert(module.clone(), route);
    }

    fn target(&self, slot: &Slot, supervisor: &Supervisor, route: &Route, members: &Members) -> Target {
        let terms = supervisor.terms().borrow().clone();
        let local = || {
            let instance = self.instances.get(&route.instance?)?;
            let (_, local) = instance.services.iter().find(|(service, _)| *service == slot.service())?;
            Some(local.clone().within(terms.limiter.clone(), terms.executor.clone()))
        };
        let links = |hosts: &[NodeId]| -> Vec<_> {
            hosts.iter().filter_map(|host| Some(self.links.to(host, members.get(host)?.address))).collect()
        };
        match &route.destination {
            Destination::External(address) => {
                let upstream = self.deps.externals.open(slot.module(), address);
                Target::External(Opaque::new(External { upstream, limiter: terms.limiter }))
            }
            other if let Some(pool) = terms.pool.clone().filter(|_| route.is_pool) => {
                let (links, is_here) = match other {
                    Destination::Elsewhere { hosts, and_here, .. } => (links(hosts), *and_here),
                    other => (Vec::new(), *other == Destination::Here),
                };
                let hosts =
                    Hosts::new(slot.epoch().unwrap_or_default(), true, (links, 0), local().filter(|_| is_here), 0);
                Target::Pool(Arc::new(PoolHosts { pool, hosts }))
            }
            Destination::Here => local().map_or(Target::Starting, Target::Local),
            Destination::Starting => Target::Starting,
            Destination::Nowhere(why) => Target::Nowhere(why.as_str().into()),
            Destination::Elsewhere { epoch, replicated, hosts, near, and_here } => {
                let here = if *and_here { local() } else { None };
                let links = links(hosts);
                if links.is_empty() && here.is_none() {
                    return Target::Nowhere("the address of its node is not known yet".into());
                }
                Target::Hosts(Arc::new(Hosts::new(*epoch, *replicated, (links, *near), here, rand::random())))
            }
        }
    }

    /// Returns the destination of a module whose calls leave the cluster.
    fn outside(&self, module: &ModuleName, state: &State) -> Option<Destination> {
        if let Some(outside) = state.assignments.get(module).and_then(|assignment| assignment.external.as_ref()) {
            return Some(Destination::External(outside.address.clone()));
        }
        let contract = self.deps.externals.contract(module).filter(|contract| contract.is_always_external)?;
        let missing =
            || Destination::Nowhere(format!("it is external, and has no address; set `external.{module}.address`"));
        Some(contract.address.clone().map_or_else(missing, Destination::External))
    }

    /// Connects to each address that a module has or is about to have, and tells the cluster how well that works.
    pub(super) fn watch_externals(&mut self, state: &State) {
        let current = self.routes.iter().filter_map(|(module, route)| match &route.destination {
            Destination::External(address) => Some((module, address)),
            _ => None,
        });
        let wanted = state.spec().1.externals().filter(|(module, _)| self.modules.contains_key(*module));
        let addresses: BTreeMap<_, _> = current.chain(wanted).collect();
        if addresses.is_empty() && self.upstreams.is_empty() {
            return;
        }
        self.upstreams = addresses
            .into_iter()
            .map(|(module, address)| (module.clone(), self.deps.externals.open(module, address)))
            .collect();
        let reaches = self.upstreams.iter().map(|(module, upstream)| {
            let Health { up, known, is_ready, problem } = upstream.health();
            (
                module.clone(),
                Reach {
                    address: upstream.address.clone(),
                    up,
                    known,
                    is_ready,
                    problem: problem.map(|it| format!("{it:.300}")),
                },
            )
        });
        if let Err(error) = self.deps.membership.set_externals(reaches.collect()) {
            tracing::debug!(%error, "can't publish the health of external modules by gossip");
        }
    }
}
