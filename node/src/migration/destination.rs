//! Decides where the calls of a module go, from the placement and from what nodes say of themselves. Pure.

use std::collections::BTreeSet;

use outpost_proto::id::{Epoch, Incarnation, ModuleName, NodeId};

use crate::{
    membership::{Instance, Lifecycle, Member, Members},
    placement::{Assignment, Hosting, State},
};

/// The place that calls go to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Destination {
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
pub(crate) struct Preference {
    /// The node prefers itself, if it is a host.
    pub(crate) local: bool,
    /// The node prefers hosts that share its value of a label: the label, and the value.
    pub(crate) zone: Option<(String, String)>,
}

impl Preference {
    fn is_near(&self, member: &Member) -> bool {
        self.zone.as_ref().is_some_and(|(label, value)| member.labels.get(label) == Some(value))
    }
}

/// The state that a module has on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Own {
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
pub(crate) fn destination(
    module: &ModuleName,
    assignment: Option<&Assignment>,
    own: Own,
    me: &Incarnation,
    members: &Members,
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
                Some(member) if member.generation == host.generation => on_one(epoch, host.node.clone()),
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
            let others = |good: &dyn Fn(&Member) -> bool| -> Vec<NodeId> {
                let others = hosts.iter().filter(|host| **host != me.node);
                others.filter(|host| members.get(*host).is_some_and(|member| good(member))).cloned().collect()
            };
            let serves = |member: &Member| {
                is_there(member) && member.hosting.get(module).is_some_and(|hosted| hosted.state == Instance::Serving)
            };
            let mut serving = others(&serves);
            if serving.is_empty() && !here {
                if hosts.contains(&me.node) && own != Own::Failed {
                    return Destination::Starting;
                }
                // Gossip arrives a moment late, so a host may serve already. If no gossip arrives at all, a node that seems
                // dead may well answer.
                serving = others(&is_there);
                if serving.is_empty() {
                    serving = others(&|member| member.lifecycle != Lifecycle::Leaving);
                }
            }
            match (serving.is_empty(), here) {
                (true, true) => Destination::Here,
                (true, false) => Destination::Nowhere("none of its hosts is up".to_owned()),
                (false, _) => {
                    let is_near = |host: &NodeId| members.get(host).is_some_and(|member| prefer.is_near(member));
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
pub(crate) fn affected<'a>(
    (old_state, old_members): (&State, &Members),
    (state, members): (&'a State, &Members),
) -> Vec<&'a ModuleName> {
    let has_other_members = !std::ptr::eq(old_members, members);
    if !has_other_members && old_state.index == state.index {
        return Vec::new();
    }
    let process = |members: &Members, node| members.get(node).map(|member| (member.generation, member.address));
    let nodes = has_other_members.then(|| old_members.keys().chain(members.keys())).into_iter().flatten();
    let replaced: BTreeSet<_> = nodes.filter(|node| process(old_members, *node) != process(members, *node)).collect();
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

fn is_there(member: &Member) -> bool {
    member.alive && matches!(member.lifecycle, Lifecycle::Joining | Lifecycle::Ready)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        membership::Hosted,
        placement::{AssignmentChange, MoveCause, scheduler::world::World},
    };

    fn node(name: &str) -> NodeId {
        NodeId::parse(name).unwrap()
    }

    fn cart() -> ModuleName {
        ModuleName::parse("cart").unwrap()
    }

    fn me() -> Incarnation {
        Incarnation { node: node("a"), generation: 1 }
    }

    fn members(others: &[(&str, bool, Option<Instance>)]) -> Members {
        let member = |(name, alive, instance): &(&str, bool, Option<Instance>)| {
            let hosted = |state| (cart(), Hosted { epoch: Epoch(1), state, error: None, bytes: 0, inside: None });
            let hosting = instance.iter().map(|state| hosted(*state)).collect();
            let address = "127.0.0.1:1".parse().unwrap();
            let member = Member { alive: *alive, lifecycle: Lifecycle::Ready, hosting, ..Member::new(1, address) };
            (node(name), member.into())
        };
        others.iter().map(member).collect()
    }

    fn assigned(hosting: Hosting) -> Assignment {
        Assignment {
            external: None,
            version: 1,
            epoch: Epoch(3),
            fence: Epoch(0),
            hosting,
            chosen: false,
            lost: None,
            taken_from: None,
        }
    }

    fn owned_by(name: &str) -> Assignment {
        let owner = Incarnation { node: node(name), generation: 1 };
        let hosting = Hosting::Exclusive { owner, since: Epoch(3), active: true, moving: None, from: None };
        assigned(hosting)
    }

    fn replicated(names: &[&str]) -> Assignment {
        let hosts: BTreeSet<NodeId> = names.iter().map(|name| node(name)).collect();
        let hosting = Hosting::Replicated { hosts };
        assigned(hosting)
    }

    fn go(assignment: &Assignment, own: Own, members: &Members, hint: Option<(u64, &str)>) -> Destination {
        let hint = hint.map(|(epoch, name)| (Epoch(epoch), node(name)));
        let prefer = Preference { local: true, zone: Some(("zone".to_owned(), "x".to_owned())) };
        destination(&cart(), Some(assignment), own, &me(), members, hint.as_ref(), &prefer)
    }

    fn to(epoch: u64, replicated: bool, hosts: &[&str]) -> Destination {
        let hosts: Vec<NodeId> = hosts.iter().map(|name| node(name)).collect();
        Destination::Elsewhere { epoch: Epoch(epoch), replicated, near: hosts.len(), hosts, and_here: false }
    }

    #[test]
    fn an_owner_is_called_even_if_gossip_calls_it_dead() {
        let seen = members(&[("b", false, None)]);
        assert_eq!(go(&owned_by("b"), Own::Nothing, &seen, None), to(3, false, &["b"]));
        assert!(matches!(go(&owned_by("c"), Own::Nothing, &seen, None), Destination::Nowhere(_)));
    }

    #[test]
    fn newer_owner_hint_wins_unless_module_is_local() {
        let seen = members(&[("b", true, None), ("c", true, None)]);
        assert_eq!(go(&owned_by("b"), Own::Nothing, &seen, Some((4, "c"))), to(4, false, &["c"]));
        assert_eq!(go(&owned_by("b"), Own::Nothing, &seen, Some((3, "c"))), to(3, false, &["b"]));
        assert_eq!(go(&owned_by("a"), Own::Instance, &seen, Some((9, "c"))), Destination::Here);
        assert!(matches!(go(&owned_by("b"), Own::Nothing, &seen, Some((4, "a"))), Destination::Nowhere(_)));
    }

    #[test]
    fn live_serving_replicas_come_first() {
        let assignment = replicated(&["b", "c"]);
        let hosts = |seen: &Members| match go(&assignment, Own::Nothing, seen, None) {
            Destination::Elsewhere { hosts, .. } => hosts,
            other => panic!("{other:?}"),
        };
        let serving = Some(Instance::Serving);
        assert_eq!(hosts(&members(&[("b", true, serving), ("c", true, Some(Instance::Starting))])), [node("b")]);
        assert_eq!(hosts(&members(&[("b", false, serving), ("c", true, None)])), [node("c")]);
        assert_eq!(hosts(&members(&[("b", false, serving), ("c", false, serving)])), [node("b"), node("c")]);
    }

    #[test]
    fn replicas_in_the_same_zone_come_first() {
        let serving = Some(Instance::Serving);
        let assignment = replicated(&["b", "c", "d"]);
        let mut seen = members(&[("b", true, serving), ("c", true, serving), ("d", true, serving)]);
        let hosts = |seen: &Members| match go(&assignment, Own::Nothing, seen, None) {
            Destination::Elsewhere { hosts, near, .. } => (hosts, near),
            other => panic!("{other:?}"),
        };
        assert_eq!(hosts(&seen), (["b", "c", "d"].map(node).to_vec(), 3), "nobody says where it is");
        let mut put = |name: &str, zone: &str| {
            let member = Arc::make_mut(seen.get_mut(&node(name)).unwrap());
            member.labels = [("zone".to_owned(), zone.to_owned())].into();
        };
        put("c", "x");
        put("d", "y");
        assert_eq!(hosts(&seen), (["c", "b", "d"].map(node).to_vec(), 1));
        Arc::make_mut(seen.get_mut(&node("c")).unwrap()).hosting.clear();
        assert_eq!(hosts(&seen), (["b", "d"].map(node).to_vec(), 2), "what is near does not serve");
        // The instance here is near, and takes its share.
        let assignment = replicated(&["a", "b", "d"]);
        let prefer = Preference { local: false, zone: Some(("zone".to_owned(), "x".to_owned())) };
        let chosen = destination(&cart(), Some(&assignment), Own::Instance, &me(), &seen, None, &prefer);
        let hosts = ["b", "d"].map(node).to_vec();
        let expected = Destination::Elsewhere { epoch: Epoch(3), replicated: true, hosts, near: 0, and_here: true };
        assert_eq!(chosen, expected);
    }

    #[test]
    fn local_instance_is_preferred_unless_it_failed() {
        let (assignment, seen) = (replicated(&["a", "b"]), members(&[("b", true, Some(Instance::Serving))]));
        assert_eq!(go(&assignment, Own::Instance, &seen, None), Destination::Here);
        assert_eq!(go(&assignment, Own::Starting, &members(&[]), None), Destination::Starting);
        assert_eq!(go(&assignment, Own::Failed, &seen, None), to(3, true, &["b"]));
        assert!(matches!(go(&owned_by("a"), Own::Failed, &seen, None), Destination::Nowhere(_)));
        assert!(matches!(go(&owned_by("a"), Own::Held, &seen, None), Destination::Nowhere(_)));
    }

    #[test]
    fn change_affects_only_the_modules_that_depend_on_it() {
        let mut world = World::new(&["a", "b", "c"], &["cart", "mail", "stock"]);
        for (module, owner) in [("cart", "b"), ("stock", "c")] {
            world.assignment(module, AssignmentChange::Assign(world.incarnation(owner)));
            world.assignment(module, AssignmentChange::Activated);
        }
        let (state, known) = (world.state.clone(), members(&[("b", true, None), ("c", true, None)]));
        let since = |old: &State, state: &State, members: &Members| {
            affected((old, &known), (state, members)).into_iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(since(&state, &state, &known), "");
        assert_eq!(since(&state, &state, &members(&[("b", false, None), ("c", true, None)])), "");
        assert_eq!(since(&state, &state, &members(&[("b", true, None)])), "stock");
        let mut restarted = known.clone();
        Arc::make_mut(restarted.get_mut(&node("b")).unwrap()).generation += 1;
        assert_eq!(since(&state, &state, &restarted), "cart");

        world.assignment("mail", AssignmentChange::Replicate([node("b")].into()));
        assert_eq!(since(&state, &world.state, &known), "mail");
        world
            .assignment("cart", AssignmentChange::BeginMove { to: world.incarnation("c"), cause: MoveCause::Operator });
        world.assignment("cart", AssignmentChange::Handover);
        assert_eq!(since(&state, &world.state, &known), "cart mail");
        assert_eq!(
            since(&world.state, &world.state, &known.clone()),
            "mail",
            "replicas depend on all that gossip says"
        );
        assert_eq!(since(&world.state, &world.state, &restarted), "cart mail", "the source still serves");
    }
}
