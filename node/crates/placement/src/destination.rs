//! Resolves where calls to a module should be sent, based on the placement state and gossip. This module performs no
//! I/O.

use std::collections::BTreeSet;

use outpost_proto::id::{Epoch, Incarnation, ModuleName, NodeId};

use crate::{
    assignment::{Assignment, Hosting},
    peer::{Lifecycle, Peer, Peers},
    state::State,
};

const RESTARTING: &str = "the module is restarting after a failure (see `outpost module tree`)";

/// The location to which calls to a module are routed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// Calls are handled by the local instance.
    Local,
    /// Calls wait for a local instance that has not finished starting.
    Starting,
    /// Calls are sent to one or more other nodes.
    Remote {
        epoch: Epoch,
        replicated: bool,
        /// Candidate hosts, with preferred hosts first. This list is never empty.
        hosts: Vec<NodeId>,
        /// Number of preferred hosts at the front of `hosts`. The remaining hosts are only used if none of the
        /// preferred hosts is reachable.
        near: usize,
        /// Whether calls are also load balanced to the local instance.
        includes_local: bool,
    },
    /// Calls run on the first pool host with a free permit. They are queued locally until one is available, even if the
    /// pool currently has no hosts.
    Pool {
        epoch: Epoch,
        /// Remote hosts from which a permit can be requested.
        hosts: Vec<NodeId>,
        /// Whether the local instance is also a member of the pool.
        includes_local: bool,
    },
    /// Calls are sent to an external service at the given address.
    External(String),
    /// The module is unavailable for the given reason.
    Nowhere(String),
}

/// Locality preferences for choosing among the hosts of a replicated module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalityPreference {
    /// Whether to always use the local instance if there is one.
    pub local: bool,
    /// Label name and value that identify this node's zone. Hosts with a matching label are preferred.
    pub zone: Option<(String, String)>,
}

impl LocalityPreference {
    fn is_near(&self, member: &impl Peer) -> bool {
        self.zone.as_ref().is_some_and(|(label, value)| member.label(label) == Some(value))
    }
}

/// The state of a module on the local node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalState {
    Nothing,
    Starting,
    /// The instance is running, although its gate may be closed during a move.
    Instance,
    /// This node owns the module but is not currently allowed to serve it.
    Held,
    /// The module failed to start.
    Failed,
    /// The module has been released to its new owner.
    Released,
    /// The instance failed while serving and is being restarted.
    Restarting,
    /// The module is not implemented in this node's program.
    NoCode,
}

/// The local node's identity, membership view and locality preferences, as used for routing.
#[derive(Debug)]
pub struct RoutingContext<'a, P> {
    pub me: &'a Incarnation,
    pub members: &'a Peers<P>,
    pub prefer: &'a LocalityPreference,
}

/// The local node's view of the module or shard being routed.
#[derive(Debug)]
pub struct RoutedModule<'a> {
    pub name: &'a ModuleName,
    pub assignment: Option<&'a Assignment>,
    pub own: LocalState,
    /// A hint from another node about the module's owner. The hint is only used if its epoch is newer than the
    /// assignment's.
    pub hint: Option<(Epoch, NodeId)>,
    /// External address configured for the module in the node's settings.
    pub address: Option<&'a String>,
}

/// Returns the destination for calls from the local node to a module.
///
/// All routing decisions are made here, and callers apply the result as is.
pub fn destination<P: Peer>(from: &RoutingContext<'_, P>, to: &RoutedModule<'_>) -> Destination {
    if let Some(address) = to.assignment.and_then(Assignment::address) {
        return Destination::External(address.clone());
    }
    if to.own == LocalState::NoCode {
        return configured(to);
    }
    let Some(assignment) = to.assignment else { return unavailable("the module has not been placed yet") };
    let epoch = assignment.epoch;
    match &assignment.hosting {
        Hosting::Exclusive { owner, from: source, .. } => {
            // During a handover, calls go to the source until it releases the module. The two nodes involved learn
            // about the release before it is recorded in the log, so they rely on their local state.
            let is_released = match to.own {
                LocalState::Released => true,
                LocalState::Starting | LocalState::Instance | LocalState::Held => owner == from.me,
                LocalState::Nothing | LocalState::Failed | LocalState::Restarting | LocalState::NoCode => false,
            };
            match source {
                Some(source) if !is_released => from.owner(to, &source.process, source.epoch),
                _ => from.owner(to, owner, epoch),
            }
        }
        Hosting::Replicated { hosts } => from.replicas(to, hosts, epoch),
        // Pool calls run on whichever host is free first, so locality preferences do not apply.
        Hosting::Pool { hosts } => {
            let hosts = from.other_hosts(to, hosts).unwrap_or_default();
            Destination::Pool { epoch, hosts, includes_local: to.own == LocalState::Instance }
        }
        Hosting::External { .. } => configured(to),
    }
}

impl<P: Peer> RoutingContext<'_, P> {
    /// Returns the destination for an exclusive module that is served by `host` at the given epoch.
    fn owner(&self, to: &RoutedModule<'_>, host: &Incarnation, epoch: Epoch) -> Destination {
        let node = &host.node;
        let hint = to.hint.as_ref().filter(|(newer, _)| *newer > epoch);
        match (to.own, hint) {
            (LocalState::Restarting, _) => unavailable(RESTARTING),
            (LocalState::Instance, _) if host == self.me => Destination::Local,
            (_, Some((_, hinted))) if *hinted == self.me.node => unavailable("the module is being moved to this node"),
            (_, Some((newer, hinted))) => single_host(*newer, hinted.clone()),
            (LocalState::Held, None) if host == self.me => {
                unavailable("the module's host has lost contact with the cluster")
            }
            (LocalState::Failed, None) if host == self.me => unavailable("the module failed to start on its host"),
            (_, None) if host == self.me => Destination::Starting,
            (_, None) => match self.members.get(node) {
                Some(member) if member.generation() == host.generation => single_host(epoch, node.clone()),
                None if *node != self.me.node => {
                    unavailable(format!("the module's host `{node}` has not been discovered yet"))
                }
                _ => unavailable(format!("the module's host `{node}` has restarted")),
            },
        }
    }

    /// Returns the destination for a replicated module.
    fn replicas(&self, to: &RoutedModule<'_>, hosts: &BTreeSet<NodeId>, epoch: Epoch) -> Destination {
        let includes_local = to.own == LocalState::Instance;
        if includes_local && self.prefer.local {
            return Destination::Local;
        }
        let Some(others) = self.other_hosts(to, hosts) else { return Destination::Starting };
        if others.is_empty() {
            return match to.own {
                LocalState::Instance => Destination::Local,
                LocalState::Restarting => unavailable(RESTARTING),
                _ => unavailable("all of the module's hosts are down"),
            };
        }
        let is_near = |host: &NodeId| self.members.get(host).is_some_and(|member| self.prefer.is_near(&**member));
        let (mut hosts, far): (Vec<_>, Vec<_>) = others.into_iter().partition(is_near);
        let near = hosts.len();
        hosts.extend(far);
        // If there is no host in our zone, treat all hosts as equally preferred. A local instance counts as being in
        // our zone, so in that case the other zones remain a fallback.
        let near = if self.prefer.zone.is_some() && (near > 0 || includes_local) { near } else { hosts.len() };
        Destination::Remote { epoch, replicated: true, hosts, near, includes_local }
    }

    /// Returns the remote hosts that calls can be sent to, or `None` if calls should wait for the local instance to
    /// start.
    fn other_hosts(&self, to: &RoutedModule<'_>, hosts: &BTreeSet<NodeId>) -> Option<Vec<NodeId>> {
        let others = |is_good: &dyn Fn(&P) -> bool| -> Vec<NodeId> {
            let others = hosts.iter().filter(|host| **host != self.me.node);
            others.filter(|host| self.members.get(*host).is_some_and(|member| is_good(member))).cloned().collect()
        };
        let serving = others(&|member| is_available(member) && member.serves(to.name));
        if !serving.is_empty() || to.own == LocalState::Instance {
            return Some(serving);
        }
        if hosts.contains(&self.me.node) && !matches!(to.own, LocalState::Failed | LocalState::Restarting) {
            return None;
        }
        // No host is known to be serving, but gossip lags behind, so try any live host. If gossip is not getting
        // through at all, even a node that appears to be dead may still respond.
        let available = others(&is_available);
        Some(if available.is_empty() { others(&|member| member.lifecycle() != Lifecycle::Leaving) } else { available })
    }
}

/// Returns the destination for an external module whose address comes from the node's settings instead of the log.
fn configured(to: &RoutedModule<'_>) -> Destination {
    match to.address {
        Some(address) => Destination::External(address.clone()),
        None => {
            unavailable(format!("no address is configured for the external module; set `external.{}.address`", to.name))
        }
    }
}

fn unavailable(reason: impl Into<String>) -> Destination {
    Destination::Nowhere(reason.into())
}

/// Returns the modules whose [`destination`] may have changed after an update to the state or the membership.
///
/// Modules that have a local instance or an owner hint also depend on local state, so the caller must recheck those
/// separately.
pub fn affected<'a, P: Peer>(
    old_state: &State,
    old_members: &Peers<P>,
    state: &'a State,
    members: &Peers<P>,
) -> Vec<&'a ModuleName> {
    // Comparing pointers is a cheap way to detect that the membership is unchanged.
    let members_changed = !std::ptr::eq(old_members, members);
    if !members_changed && old_state.index == state.index {
        return Vec::new();
    }
    let is_same =
        |node: &NodeId| old_members.get(node).zip(members.get(node)).is_some_and(|(old, new)| old.is_same_process(new));
    let nodes = members_changed.then(|| old_members.keys().chain(members.keys())).into_iter().flatten();
    let replaced: BTreeSet<_> = nodes.filter(|node| !is_same(node)).collect();
    // Both maps are sorted by module name, so they can be joined in a single pass.
    let mut old = old_state.assignments.iter().peekable();
    let affected = state.assignments.iter().filter(|(module, assignment)| {
        while old.next_if(|(other, _)| other != module && other < module).is_some() {}
        let version = old.next_if(|(other, _)| other == module).map(|(_, assignment)| assignment.version);
        version != Some(assignment.version)
            || match &assignment.hosting {
                Hosting::Replicated { .. } | Hosting::Pool { .. } => members_changed,
                Hosting::External { .. } => false,
                Hosting::Exclusive { owner, from, .. } => {
                    replaced.contains(&owner.node)
                        || from.as_ref().is_some_and(|it| replaced.contains(&it.process.node))
                }
            }
    });
    affected.map(|(module, _)| module).collect()
}

fn single_host(epoch: Epoch, host: NodeId) -> Destination {
    Destination::Remote { epoch, replicated: false, hosts: vec![host], near: 1, includes_local: false }
}

fn is_available(member: &impl Peer) -> bool {
    member.is_alive() && matches!(member.lifecycle(), Lifecycle::Joining | Lifecycle::Ready)
}

#[cfg(test)]
mod tests;
