//! Applies the commands by which nodes join, are drained, leave and are forgotten.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::id::{Epoch, Incarnation, ModuleName, NodeId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{KnownInterface, Node, Rejection, State, event_draft::EventDraft};
use crate::{assignment::Hosting, interface::Interface, spec::StateClass};

/// The request of a node that has started, for the first time or again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Registration {
    pub node: NodeId,
    pub record: Node,
    /// The node's interfaces that it did not find in the state.
    pub brings: BTreeMap<String, Interface>,
    /// The index of the state with whose interfaces the node has compared its own.
    pub compared: u64,
    /// Earlier starts on the node's data directory, back to the last one that the cluster knows.
    pub before: Vec<String>,
}

impl State {
    pub(super) fn register(&mut self, registration: &Registration, at: Timestamp) -> Result<EventDraft, Rejection> {
        let Registration { node, before, .. } = registration;
        let mut record = registration.record.clone();
        if self.retired.contains(&record.raft_id) {
            return Err(Rejection::Retired(node.clone()));
        }
        // Otherwise one node would be taken for the other.
        let taken =
            |(other, known): &(&NodeId, &Node)| *other != node && !known.left && known.raft_id == record.raft_id;
        if let Some((of, _)) = self.nodes.iter().find(taken) {
            return Err(Rejection::Copied { node: node.clone(), of: of.clone() });
        }
        record.marker_since = record.generation;
        let mut text = format!("{node} has joined");
        if let Some(known) = self.nodes.get(node) {
            // The node has registered before, but did not get the answer.
            if known.generation == record.generation && known.marker == record.marker {
                return Ok(EventDraft::new("node-joined", text).on(node));
            }
            if known.generation >= record.generation {
                return Err(Rejection::Superseded {
                    node: node.clone(),
                    known: known.generation,
                    seen: record.generation,
                });
            }
            if known.marker == record.marker {
                if !known.start.is_empty() && !before.contains(&known.start) {
                    return Err(Rejection::Copied { node: node.clone(), of: node.clone() });
                }
                record.marker_since = known.marker_since;
            }
            record.cordoned = known.cordoned;
            record.draining = known.draining;
            record.lets_go = known.lets_go;
            let with = if known.raft_id == record.raft_id { "" } else { " with another data directory" };
            text = format!("{node} has started again{with}");
        }
        self.admit_protocol(node, &record)?;
        self.admit_keys(&record)?;
        let leaving_store = self.admit_classes(node, &record)?;
        self.learn_interfaces(registration)?;
        self.note_leaving_store(&record, leaving_store);
        let same = |known: &&Node| !known.left && known.version == record.version;
        let since = self.nodes.values().filter(same).map(|known| known.version_since).min();
        record.version_since = since.unwrap_or_else(|| {
            self.interfaces_since = self.index;
            self.index
        });
        if let Some(replaced) = self.nodes.get(node).cloned() {
            if replaced.raft_id != record.raft_id {
                self.retired.insert(replaced.raft_id);
            }
            self.give_up_changed(node, &replaced, &record);
        }
        self.begin_epochs_above(record.epochs_above);
        self.learn_keys(&record);
        record.is_on_trial = self.needs_trial(node, &record);
        let replaced = self.nodes.insert(node.clone(), record);
        self.note_orphans(&replaced.map(|replaced| replaced.modules).unwrap_or_default(), at);
        self.learn_store(node);
        self.share_programs();
        self.drop_interfaces();
        Ok(EventDraft::new("node-joined", text).on(node))
    }

    /// Returns whether a node that registers may get a state that another program has written.
    fn needs_trial(&self, node: &NodeId, record: &Node) -> bool {
        let mut others = self.nodes.iter().filter(|(other, known)| *other != node && !known.left);
        let travels = |name: &ModuleName| record.modules.get(name.module()).is_some_and(|it| it.state.travels());
        others.any(|(_, known)| !known.has_program_of(record)) && self.assignments.keys().any(travels)
    }

    pub(super) fn pass_trial(&mut self, incarnation: &Incarnation) -> Result<EventDraft, Rejection> {
        let node = &incarnation.node;
        self.record_of(incarnation)?.is_on_trial = false;
        Ok(EventDraft::new("state-check-passed", format!("{node} has tried the state of the other versions")).on(node))
    }

    /// Checks that a node can work with each node that may still run. Its own last process counts too, since that has
    /// written the log that the node reads.
    fn admit_protocol(&self, node: &NodeId, record: &Node) -> Result<(), Rejection> {
        match self.nodes.iter().find(|(_, known)| !known.left && !known.protocol.works_with(record.protocol)) {
            None => Ok(()),
            Some((other, known)) => Err(Rejection::Protocol {
                node: node.clone(),
                level: record.protocol,
                other: other.clone(),
                other_level: known.protocol,
            }),
        }
    }

    /// Keeps the interfaces that a node brings, if it has compared them and its schemas with all that the state has.
    fn learn_interfaces(&mut self, registration: &Registration) -> Result<(), Rejection> {
        let Registration { node, record, brings, compared, .. } = registration;
        let interfaces = || record.modules.values().filter_map(|declared| declared.interface.as_ref());
        let unknown: Vec<&String> = interfaces().filter(|digest| !self.interfaces.contains_key(*digest)).collect();
        let brought = unknown.iter().all(|digest| brings.contains_key(*digest));
        let is_comparable = record.modules.values().any(|it| it.interface.is_some() || it.schema.is_some());
        if !brought || (*compared < self.interfaces_since && is_comparable) {
            return Err(Rejection::Uncompared { node: node.clone(), index: self.index });
        }
        let has_new_schema = record.modules.iter().any(|(module, own)| {
            let mut theirs = self.programs().filter_map(|program| program.get(module));
            own.schema.is_some() && !theirs.any(|declared| declared.schema == own.schema)
        });
        if has_new_schema {
            self.interfaces_since = self.index;
        }
        for digest in unknown {
            let mut replaced = BTreeSet::new();
            for (module, _) in record.modules.iter().filter(|(_, own)| own.interface.as_ref() == Some(digest)) {
                replaced.extend(self.nodes.values().filter_map(|known| known.modules.get(module)?.interface.clone()));
            }
            let known = KnownInterface { since: self.index, interface: brings[digest].clone(), replaced };
            self.interfaces.insert(digest.clone(), known);
            self.interfaces_since = self.index;
        }
        Ok(())
    }

    /// Makes each new epoch higher than `above`. Modules with a store of their own get a higher epoch at once, since the
    /// store may know the old one. They lose nothing: their state is in the store.
    fn begin_epochs_above(&mut self, above: Epoch) {
        if above <= self.epochs_above {
            return;
        }
        self.epochs_above = above;
        let classes: BTreeMap<ModuleName, StateClass> =
            self.declared().into_iter().map(|(module, declared)| (module.clone(), declared.state)).collect();
        for (module, assignment) in &mut self.assignments {
            let Hosting::Exclusive { since, active, from: None, .. } = &mut assignment.hosting else { continue };
            if assignment.epoch <= above && classes.get(module.module()) == Some(&StateClass::Durable) {
                *since = above.next();
                *active = false;
                assignment.version = self.index;
                assignment.epoch = above.next();
                assignment.fence = above.next();
            }
        }
    }

    /// Removes a node that has started again with another version from replicated modules whose interface has changed
    /// there, if they have other hosts. Otherwise the node would serve them before anybody has checked whether the versions
    /// fit.
    fn give_up_changed(&mut self, node: &NodeId, before: &Node, now: &Node) {
        let interface = |record: &Node, module| record.modules.get(module).map(|declared| declared.interface.clone());
        for (module, assignment) in &mut self.assignments {
            let (Hosting::Replicated { hosts } | Hosting::Pool { hosts }) = &mut assignment.hosting else { continue };
            if interface(before, module) != interface(now, module) && hosts.len() > 1 && hosts.remove(node) {
                assignment.version = self.index;
                assignment.epoch = assignment.epoch.max(self.epochs_above).next();
            }
        }
    }

    pub(super) fn leave(&mut self, incarnation: &Incarnation, at: Timestamp) -> Result<EventDraft, Rejection> {
        let node = &incarnation.node;
        let record = self.record_of(incarnation)?;
        // A node that gets no answer proposes its leave again.
        if !record.left {
            record.left = true;
            record.left_at = at;
        }
        let program = record.modules.clone();
        self.note_orphans(&program, at);
        self.drop_interfaces();
        Ok(EventDraft::new("node-left", format!("{node} has left")).on(node))
    }

    pub(super) fn expire(&mut self, incarnation: &Incarnation) -> Result<EventDraft, Rejection> {
        let node = &incarnation.node;
        let is_named = self.is_named(node);
        let record = self.record_of(incarnation)?;
        // An operator's cordon or drain holds until the operator ends it.
        if !record.left || record.cordoned || is_named {
            return Err(Rejection::StillThere(node.clone()));
        }
        self.nodes.remove(node);
        Ok(EventDraft::new("node-removed", format!("{node} was forgotten: it left long ago")).on(node))
    }

    pub(super) fn forget(&mut self, node: &NodeId) -> Result<EventDraft, Rejection> {
        let is_named = self.is_named(node);
        let record = self.record(node)?;
        // A crashed node can be forgotten too, once other nodes have what it hosted.
        if !record.left && is_named {
            return Err(Rejection::StillThere(node.clone()));
        }
        let raft_id = record.raft_id;
        self.retired.insert(raft_id);
        self.nodes.remove(node);
        self.drop_interfaces();
        Ok(EventDraft::new("node-removed", format!("{node} was forgotten")).on(node))
    }

    pub(super) fn cordon(&mut self, node: &NodeId, cordoned: bool) -> Result<EventDraft, Rejection> {
        let record = self.record(node)?;
        record.cordoned = cordoned;
        record.draining &= cordoned;
        record.lets_go &= cordoned;
        let event = if cordoned {
            EventDraft::new("node-cordoned", format!("{node} gets nothing new"))
        } else {
            EventDraft::new("node-uncordoned", format!("{node} may get modules again"))
        };
        Ok(event.on(node))
    }

    pub(super) fn drain(&mut self, node: &NodeId, lose_state: bool) -> Result<EventDraft, Rejection> {
        let record = self.record(node)?;
        record.cordoned = true;
        record.draining = true;
        record.lets_go |= lose_state;
        Ok(EventDraft::new("node-drained", format!("{node} is to give away what it hosts")).on(node))
    }

    /// Checks that an incarnation is the one in force.
    pub(super) fn in_force(&self, incarnation: &Incarnation) -> Result<(), Rejection> {
        match self.nodes.get(&incarnation.node) {
            Some(record) if record.generation == incarnation.generation && !record.left => Ok(()),
            Some(record) => Err(superseded(incarnation, record.generation)),
            None => Err(Rejection::NoNode(incarnation.node.clone())),
        }
    }

    fn is_named(&self, node: &NodeId) -> bool {
        self.assignments.values().any(|assignment| assignment.names(node))
    }

    /// Removes interfaces that no node has any more.
    fn drop_interfaces(&mut self) {
        let there = self.programs().flat_map(|program| program.values());
        let used: BTreeSet<String> = there.filter_map(|declared| declared.interface.clone()).collect();
        self.interfaces.retain(|digest, _| used.contains(digest));
    }

    fn record(&mut self, node: &NodeId) -> Result<&mut Node, Rejection> {
        self.nodes.get_mut(node).ok_or_else(|| Rejection::NoNode(node.clone()))
    }

    /// Returns the record of a node, unless the node has started again since this incarnation.
    fn record_of(&mut self, incarnation: &Incarnation) -> Result<&mut Node, Rejection> {
        let record = self.record(&incarnation.node)?;
        if record.generation == incarnation.generation {
            Ok(record)
        } else {
            Err(superseded(incarnation, record.generation))
        }
    }
}

fn superseded(incarnation: &Incarnation, known: u64) -> Rejection {
    Rejection::Superseded { node: incarnation.node.clone(), known, seen: incarnation.generation }
}
