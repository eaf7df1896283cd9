//! Decides where the calls of a module go, from the placement and from what nodes say of themselves. Pure.

use std::collections::BTreeSet;

use outpost_proto::id::{Epoch, Incarnation, ModuleName, NodeId};

use crate::{
    assignment::{Assignment, Hosting},
    peer::{Lifecycle, Peer, Peers},
    state::State,
};

const RESTARTS: &str = "it has failed, and restarts; see `outpost module tree`";

/// The place that calls go to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// The instance in this process.
    Here,
    /// An instance in this process that has yet to start.
    Starting,
    Elsewhere {
        epoch: Epoch,
        replicated: bool,
        /// The hosts to call, never empty. Those that are near come first.
        hosts: Vec<NodeId>,
        /// The number of hosts that are near. Calls go to the others only if no near host can be reached.
        near: usize,
        /// The instance in this process takes its share of the calls.
        and_here: bool,
    },
    /// The first free seat of a pool's hosts. Calls wait here for one, even while there is no host.
    Pool {
        epoch: Epoch,
        /// The other nodes to ask for a seat.
        hosts: Vec<NodeId>,
        /// The instance in this process has seats too.
        and_here: bool,
    },
    /// A service outside the program, at this address.
    External(String),
    /// No place, for this reason.
    Nowhere(String),
}

/// The hosts of a replicated module that this node prefers to call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Preference {
    /// The node prefers itself, if it is a host.
    pub local: bool,
    /// The node prefers hosts that share its value of a label: the label, and the value.
    pub zone: Option<(String, String)>,
}

impl Preference {
    fn is_near(&self, member: &impl Peer) -> bool {
        self.zone.as_ref().is_some_and(|(label, value)| member.label(label) == Some(value))
    }
}

/// The state that a module has on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalState {
    Nothing,
    Starting,
    /// The instance serves, or its gate is closed during a move.
    Instance,
    /// This node owns the module, but may not serve it now.
    Held,
    /// The module did not start.
    Failed,
    /// The module was released to its new owner.
    Given,
    /// The instance has served, has failed, and restarts.
    Restarting,
    /// This node's program has no code for the module.
    NoCode,
}

/// The node whose calls are routed.
#[derive(Debug)]
pub struct Viewpoint<'a, P> {
    pub me: &'a Incarnation,
    pub members: &'a Peers<P>,
    pub prefer: &'a Preference,
}

/// A module or a shard, as one node knows it.
#[derive(Debug)]
pub struct Callee<'a> {
    pub name: &'a ModuleName,
    pub assignment: Option<&'a Assignment>,
    pub own: LocalState,
    /// The owner that another node has named. It counts if it is newer than the assignment.
    pub hint: Option<(Epoch, NodeId)>,
    /// The module's address in the node's settings.
    pub address: Option<&'a String>,
}

/// Decides where a node's calls of a module go. No other code changes that answer.
pub fn destination<P: Peer>(from: &Viewpoint<'_, P>, to: &Callee<'_>) -> Destination {
    if let Some(address) = to.assignment.and_then(Assignment::address) {
        return Destination::External(address.clone());
    }
    let Some(assignment) = to.assignment.filter(|_| to.own != LocalState::NoCode) else {
        return if to.own == LocalState::NoCode { configured(to) } else { nowhere("it is not placed yet") };
    };
    let epoch = assignment.epoch;
    match &assignment.hosting {
        Hosting::Exclusive { owner, from: source, .. } => {
            // A node that has released a module knows best who serves it, and so does the node that it was released to.
            let is_given = match to.own {
                LocalState::Given => true,
                LocalState::Starting | LocalState::Instance | LocalState::Held => owner == from.me,
                LocalState::Nothing | LocalState::Failed | LocalState::Restarting | LocalState::NoCode => false,
            };
            match source {
                Some(source) if !is_given => from.owner(to, &source.who, source.epoch),
                _ => from.owner(to, owner, epoch),
            }
        }
        Hosting::Replicated { hosts } => from.replicas(to, hosts, epoch),
        // A pool's call takes whichever host is free, so no host is preferred.
        Hosting::Pool { hosts } => {
            let hosts = from.other_hosts(to, hosts).unwrap_or_default();
            Destination::Pool { epoch, hosts, and_here: to.own == LocalState::Instance }
        }
        Hosting::External { .. } => configured(to),
    }
}

impl<P: Peer> Viewpoint<'_, P> {
    /// Returns the way to an exclusive module that `host` serves at an epoch.
    fn owner(&self, to: &Callee<'_>, host: &Incarnation, epoch: Epoch) -> Destination {
        let node = &host.node;
        let hint = to.hint.as_ref().filter(|(newer, _)| *newer > epoch);
        match (to.own, hint) {
            (LocalState::Restarting, _) => nowhere(RESTARTS),
            (LocalState::Instance, _) if host == self.me => Destination::Here,
            (_, Some((_, hinted))) if *hinted == self.me.node => nowhere("it is about to move here"),
            (_, Some((newer, hinted))) => on_one(*newer, hinted.clone()),
            (LocalState::Held, None) if host == self.me => nowhere("its node has lost touch with the cluster"),
            (LocalState::Failed, None) if host == self.me => nowhere("it did not start on its node"),
            (_, None) if host == self.me => Destination::Starting,
            (_, None) => match self.members.get(node) {
                Some(member) if member.generation() == host.generation => on_one(epoch, node.clone()),
                None if *node != self.me.node => nowhere(format!("node `{node}`, which serves it, is not known here")),
                _ => nowhere(format!("node `{node}` served it before its restart")),
            },
        }
    }

    /// Returns the way to a replicated module.
    fn replicas(&self, to: &Callee<'_>, hosts: &BTreeSet<NodeId>, epoch: Epoch) -> Destination {
        let and_here = to.own == LocalState::Instance;
        if and_here && self.prefer.local {
            return Destination::Here;
        }
        let Some(others) = self.other_hosts(to, hosts) else { return Destination::Starting };
        if others.is_empty() {
            return match to.own {
                LocalState::Instance => Destination::Here,
                LocalState::Restarting => nowhere(RESTARTS),
                _ => nowhere("none of its hosts is up"),
            };
        }
        let is_near = |host: &NodeId| self.members.get(host).is_some_and(|member| self.prefer.is_near(&**member));
        let (mut hosts, far): (Vec<_>, Vec<_>) = others.into_iter().partition(is_near);
        let near = hosts.len();
        hosts.extend(far);
        // If no host is near, all are equally good. But an instance here is nearer than others.
        let near = if self.prefer.zone.is_some() && (near > 0 || and_here) { near } else { hosts.len() };
        Destination::Elsewhere { epoch, replicated: true, hosts, near, and_here }
    }

    /// Returns the other hosts that are worth a call. `None` if calls had better wait for the instance that starts here.
    fn other_hosts(&self, to: &Callee<'_>, hosts: &BTreeSet<NodeId>) -> Option<Vec<NodeId>> {
        let others = |is_good: &dyn Fn(&P) -> bool| -> Vec<NodeId> {
            let others = hosts.iter().filter(|host| **host != self.me.node);
            others.filter(|host| self.members.get(*host).is_some_and(|member| is_good(member))).cloned().collect()
        };
        let serving = others(&|member| is_there(member) && member.serves(to.name));
        if !serving.is_empty() || to.own == LocalState::Instance {
            return Some(serving);
        }
        if hosts.contains(&self.me.node) && !matches!(to.own, LocalState::Failed | LocalState::Restarting) {
            return None;
        }
        // Gossip arrives a moment late, so a host may serve already. If no gossip arrives at all, a node that seems dead may
        // well answer.
        let there = others(&is_there);
        Some(if there.is_empty() { others(&|member| member.lifecycle() != Lifecycle::Leaving) } else { there })
    }
}

/// Returns the way to an external module whose address is not in the log.
fn configured(to: &Callee<'_>) -> Destination {
    match to.address {
        Some(address) => Destination::External(address.clone()),
        None => nowhere(format!("it is external, and has no address; set `external.{}.address`", to.name)),
    }
}

fn nowhere(why: impl Into<String>) -> Destination {
    Destination::Nowhere(why.into())
}

/// Returns the modules whose [`destination`] may have changed with the state or the members. A node that has neither an
/// instance nor a hint need not look at any other module.
pub fn affected<'a, P: Peer>(
    old_state: &State,
    old_members: &Peers<P>,
    state: &'a State,
    members: &Peers<P>,
) -> Vec<&'a ModuleName> {
    let has_other_members = !std::ptr::eq(old_members, members);
    if !has_other_members && old_state.index == state.index {
        return Vec::new();
    }
    let is_same =
        |node: &NodeId| old_members.get(node).zip(members.get(node)).is_some_and(|(old, new)| old.is_same_process(new));
    let nodes = has_other_members.then(|| old_members.keys().chain(members.keys())).into_iter().flatten();
    let replaced: BTreeSet<_> = nodes.filter(|node| !is_same(node)).collect();
    // Both maps are sorted, so one pass finds each pair.
    let mut old = old_state.assignments.iter().peekable();
    let affected = state.assignments.iter().filter(|(module, assignment)| {
        while old.next_if(|(other, _)| other != module && other < module).is_some() {}
        let version = old.next_if(|(other, _)| other == module).map(|(_, assignment)| assignment.version);
        version != Some(assignment.version)
            || match &assignment.hosting {
                Hosting::Replicated { .. } | Hosting::Pool { .. } => has_other_members,
                Hosting::External { .. } => false,
                Hosting::Exclusive { owner, from, .. } => {
                    replaced.contains(&owner.node) || from.as_ref().is_some_and(|it| replaced.contains(&it.who.node))
                }
            }
    });
    affected.map(|(module, _)| module).collect()
}

fn on_one(epoch: Epoch, host: NodeId) -> Destination {
    Destination::Elsewhere { epoch, replicated: false, hosts: vec![host], near: 1, and_here: false }
}

fn is_there(member: &impl Peer) -> bool {
    member.is_alive() && matches!(member.lifecycle(), Lifecycle::Joining | Lifecycle::Ready)
}

#[cfg(test)]
mod tests;
