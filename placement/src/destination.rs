//! Decides where the calls of a module go, from the placement and from what nodes say of themselves. Pure.

use std::collections::BTreeSet;

use outpost_proto::id::{Epoch, Incarnation, ModuleName, NodeId};

use crate::{
    assignment::{Assignment, Hosting},
    peer::{Lifecycle, Peer, Peers},
    state::State,
};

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
pub enum Own {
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
}

/// Decides where the calls of one module go. `hint` is what another node answered; it counts if it is newer than the
/// placement.
pub fn destination<P: Peer>(
    module: &ModuleName,
    assignment: Option<&Assignment>,
    own: Own,
    me: &Incarnation,
    members: &Peers<P>,
    hint: Option<&(Epoch, NodeId)>,
    prefer: &Preference,
) -> Destination {
    let Some(assignment) = assignment else { return Destination::Nowhere("it is not placed yet".to_owned()) };
    let (epoch, host) = match &assignment.hosting {
        Hosting::Replicated { .. } => (assignment.epoch, None),
        Hosting::Exclusive { owner, from, .. } => {
            // A node that has released a module knows best who serves it, and so does the node that it was released to.
            let is_given = match own {
                Own::Given => true,
                Own::Starting | Own::Instance | Own::Held => owner == me,
                Own::Nothing | Own::Failed => false,
            };
            match from {
                Some(from) if !is_given => (from.epoch, Some(&from.who)),
                _ => (assignment.epoch, Some(owner)),
            }
        }
    };
    let mine = host == Some(me) && own == Own::Instance;
    if let Some((newer, node)) = hint
        && *newer > epoch
        && !mine
        && host.is_some()
    {
        return if *node == me.node {
            Destination::Nowhere("it is about to move here".to_owned())
        } else {
            on_one(*newer, node.clone())
        };
    }
    match (&assignment.hosting, host) {
        (Hosting::Exclusive { .. }, Some(host)) if host == me => match own {
            Own::Instance => Destination::Here,
            Own::Held => Destination::Nowhere("its node has lost touch with the cluster".to_owned()),
            Own::Failed => Destination::Nowhere("it did not start on its node".to_owned()),
            Own::Nothing | Own::Starting | Own::Given => Destination::Starting,
        },
        (Hosting::Exclusive { owner, .. }, host) => {
            let host = host.unwrap_or(owner);
            match members.get(&host.node) {
                Some(member) if member.generation() == host.generation => on_one(epoch, host.node.clone()),
                _ if host.node == me.node => {
                    Destination::Nowhere(format!("node `{}` served it before its restart", host.node))
                }
                Some(_) => Destination::Nowhere(format!("node `{}`, which serves it, has just restarted", host.node)),
                None => Destination::Nowhere(format!("node `{}`, which serves it, is not known here", host.node)),
            }
        }
        (Hosting::Replicated { hosts }, _) => {
            let here = own == Own::Instance;
            if here && prefer.local {
                return Destination::Here;
            }
            let others = |good: &dyn Fn(&P) -> bool| -> Vec<NodeId> {
                let others = hosts.iter().filter(|host| **host != me.node);
                others.filter(|host| members.get(*host).is_some_and(|member| good(member))).cloned().collect()
            };
            let serves = |member: &P| is_there(member) && member.serves(module);
            let mut serving = others(&serves);
            if serving.is_empty() && !here {
                if hosts.contains(&me.node) && own != Own::Failed {
                    return Destination::Starting;
                }
                // Gossip arrives a moment late, so a host may serve already. If no gossip arrives at all, a node that seems
                // dead may well answer.
                serving = others(&is_there);
                if serving.is_empty() {
                    serving = others(&|member| member.lifecycle() != Lifecycle::Leaving);
                }
            }
            match (serving.is_empty(), here) {
                (true, true) => Destination::Here,
                (true, false) => Destination::Nowhere("none of its hosts is up".to_owned()),
                (false, _) => {
                    let is_near = |host: &NodeId| members.get(host).is_some_and(|member| prefer.is_near(&**member));
                    let (mut hosts, others): (Vec<_>, Vec<_>) = serving.into_iter().partition(is_near);
                    let near = hosts.len();
                    hosts.extend(others);
                    // If no host is near, all are equally good. But an instance here is nearer than others.
                    let near = match prefer.zone {
                        Some(_) if near > 0 || here => near,
                        _ => hosts.len(),
                    };
                    Destination::Elsewhere { epoch: assignment.epoch, replicated: true, hosts, near, and_here: here }
                }
            }
        }
    }
}

/// Returns the modules whose [`destination`] may have changed with the state or the members. A node that has neither an
/// instance nor a hint need not look at any other module.
pub fn affected<'a, P: Peer>(
    (old_state, old_members): (&State, &Peers<P>),
    (state, members): (&'a State, &Peers<P>),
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
                Hosting::Replicated { .. } => has_other_members,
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
