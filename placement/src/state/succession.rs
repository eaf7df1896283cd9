//! Derives the initial state of a diskless cluster from the state of the cluster that it replaces.
//!
//! A successor has a new cluster ID, so that it ignores the nodes of its predecessor. It inherits everything else,
//! including the log index and the ownership of stored data.
//!
//! Stored data belongs to the ID of the first cluster, called the *lineage*, so a successor has nothing to adopt.

use outpost_proto::id::{Epoch, NodeId, Timestamp};

use super::{Event, State};

/// Number of epochs that each era reserves. A power of ten keeps epochs readable.
const EPOCHS_PER_ERA: u64 = 1_000_000_000;

impl State {
    /// Returns `true` if the cluster's nodes have no disks, and rely on the store instead.
    pub fn is_diskless(&self) -> bool {
        self.era > 0
    }

    /// Returns the ID under which the cluster stores its data. Unlike the cluster ID, it is the same in every era.
    pub fn lineage(&self) -> &str {
        self.first_cluster.as_deref().unwrap_or(&self.cluster)
    }

    /// Returns the highest epoch assigned to any module, including those of a previous cluster.
    pub fn highest_epoch(&self) -> Epoch {
        self.assignments.values().map(|assignment| assignment.epoch).fold(self.epochs_above, Epoch::max)
    }

    /// Returns the initial state of the next era. The first era starts from the default state.
    ///
    /// The caller must ensure that this cluster has stopped serving, because its modules fail over immediately. `self`
    /// may lack the cluster's last entries.
    pub fn successor(&self, cluster: &str, founder: &NodeId, at: Timestamp) -> Self {
        let mut next = Self {
            index: self.index + 1,
            cluster: cluster.to_owned(),
            era: self.era + 1,
            is_closed: false,
            // The database that holds the cluster record is the right one by definition, even after a restore.
            store: None,
            store_switched_at: None,
            store_copies: Vec::new(),
            retired: Default::default(),
            ..self.clone()
        };
        let mut kind = "cluster-created";
        let mut text = format!("created cluster {cluster}");
        if self.is_diskless() {
            next.first_cluster = Some(self.lineage().to_owned());
            // Skip the epochs that the missing entries may have assigned.
            next.epochs_above = Epoch((self.highest_epoch().0 / EPOCHS_PER_ERA + 1) * EPOCHS_PER_ERA);
            next.dismiss_nodes(at);
            let cause = if self.is_closed { "had shut down" } else { "was lost" };
            kind = "cluster-replaced";
            text = format!("started era {} because cluster {} {cause}", next.era, self.cluster);
        }
        next.push_event(Event {
            index: next.index,
            at,
            kind: kind.to_owned(),
            module: None,
            node: Some(founder.clone()),
            author: founder.to_string(),
            text,
        });
        next
    }

    /// Marks all nodes as having left, and forgets the ones that are no longer needed.
    fn dismiss_nodes(&mut self, at: Timestamp) {
        for node in self.nodes.values_mut().filter(|node| !node.left) {
            node.left = true;
            node.left_at = at;
        }
        // The next version is checked for compatibility with the nodes that stopped last.
        let last_stop = self.nodes.values().map(|node| node.left_at).max();
        let assignments = &self.assignments;
        self.nodes.retain(|name, node| {
            Some(node.left_at) == last_stop || node.cordoned || assignments.values().any(|it| it.names(name))
        });
        self.drop_interfaces();
    }
}

#[cfg(test)]
mod tests {
    use outpost_proto::id::{Incarnation, ModuleName};

    use super::*;
    use crate::{AssignmentChange, Command, Proposal, ProposalResult, Registration, Rejection, scheduler::world};

    fn process(name: &str) -> Incarnation {
        Incarnation { node: NodeId::parse(name).unwrap(), generation: 1 }
    }

    fn cart() -> ModuleName {
        ModuleName::parse("cart").unwrap()
    }

    fn apply(state: &mut State, command: Command) -> ProposalResult {
        let index = state.index + 1;
        state.apply(index, &Proposal::new(Timestamp(index), String::new(), command))
    }

    fn register(state: &mut State, name: &str) -> ProposalResult {
        let record = crate::Node { raft_id: state.index, ..world::node_record(1, Default::default()) };
        let node = process(name).node;
        let registration = Registration {
            node,
            record,
            new_interfaces: Default::default(),
            compared: state.index,
            before: Vec::new(),
        };
        apply(state, Command::Register(registration))
    }

    fn assign(state: &mut State, name: &str) -> Epoch {
        let expect = state.assignments.get(&cart()).map_or(0, |assignment| assignment.version);
        let change = AssignmentChange::Assign(process(name));
        apply(state, Command::Assignment { module: cart(), expect, change, reason: String::new() }).unwrap();
        state.assignments[&cart()].epoch
    }

    fn successor(state: &State, cluster: &str) -> State {
        state.successor(cluster, &process("founder").node, Timestamp(state.index + 1))
    }

    #[test]
    fn successor_has_higher_epochs_than_entries_that_were_never_copied() {
        let mut first = successor(&State::default(), "first");
        register(&mut first, "a").unwrap();
        assert_eq!(assign(&mut first, "a"), Epoch(1));
        let copy = first.clone();
        let uncopied = assign(&mut first, "a");

        let mut second = successor(&copy, "second");
        // The founder of this era may also crash before anything else is copied.
        let mut third = successor(&second, "third");
        register(&mut second, "b").unwrap();
        register(&mut third, "c").unwrap();
        assert!(uncopied < assign(&mut second, "b"));
        assert!(assign(&mut second, "b") < assign(&mut third, "c"));
        assert_eq!((third.era, third.lineage(), &*third.claim(&cart()).owner), (3, "first", "first"));
    }

    #[test]
    fn nobody_joins_after_the_last_node_has_left() {
        let mut state = successor(&State::default(), "first");
        register(&mut state, "a").unwrap();
        register(&mut state, "b").unwrap();
        apply(&mut state, Command::Leave(process("a"))).unwrap();
        assert!(!state.is_closed);
        apply(&mut state, Command::Leave(process("b"))).unwrap();
        assert_eq!(register(&mut state, "c"), Err(Rejection::Closed));
        register(&mut successor(&state, "second"), "c").unwrap();
    }

    #[test]
    fn nodes_of_earlier_eras_do_not_accumulate() {
        let mut state = State::default();
        for era in 0..10 {
            state = successor(&state, &format!("cluster-{era}"));
            register(&mut state, &format!("a{era}")).unwrap();
            register(&mut state, &format!("b{era}")).unwrap();
            assign(&mut state, &format!("a{era}"));
        }
        assert_eq!(state.nodes.keys().map(NodeId::as_str).collect::<Vec<_>>(), ["a8", "a9", "b8", "b9"]);
    }
}
