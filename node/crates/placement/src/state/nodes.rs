//! Applies node lifecycle commands: registration, cordoning, draining, leaving and removal.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::id::{Incarnation, ModuleName, NodeId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{KnownInterface, Node, Rejection, State, event_draft::EventDraft};
use crate::{assignment::Hosting, failure::Suspicion, interface::Interface};

/// A request to register a node that has started or restarted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Registration {
    pub node: NodeId,
    pub record: Node,
    /// Interfaces used by the node that were not yet in the state, keyed by digest.
    pub new_interfaces: BTreeMap<String, Interface>,
    /// Log index of the state that the node used for its compatibility check.
    pub compared: u64,
    /// Whether the process holds a lock on the node's name, which proves that all earlier processes have stopped.
    pub is_only_process: bool,
}

impl State {
    pub(super) fn register(&mut self, registration: &Registration, at: Timestamp) -> Result<EventDraft, Rejection> {
        let Registration { node, is_only_process, .. } = registration;
        let mut record = registration.record.clone();
        record.stopped_since = if *is_only_process { 0 } else { record.generation };
        let mut text = format!("{node} joined the cluster");
        if let Some(known) = self.nodes.get(node) {
            // This is a retry of a registration whose response was lost.
            if known.generation == record.generation && !known.left {
                return Ok(EventDraft::new("node-joined", text).on(node));
            }
            if known.generation >= record.generation {
                return Err(Rejection::Superseded {
                    node: node.clone(),
                    known: known.generation,
                    seen: record.generation,
                });
            }
            if known.left {
                record.stopped_since = record.stopped_since.min(known.stopped_since);
            } else if !is_only_process {
                let cause = "it was restarted".to_owned();
                let restart = Suspicion { generation: known.generation, index: self.index, cause, since: at };
                record.predecessor = Some(known.suspicion.clone().unwrap_or(restart));
            }
            // Cordons and drains persist across restarts.
            record.cordoned = known.cordoned;
            record.draining = known.draining;
            record.may_discard_state = known.may_discard_state;
            text = format!("{node} restarted");
        }
        // Run all checks that can fail before modifying anything, because a rejected command must leave the state
        // unchanged.
        self.check_protocol(node, &record)?;
        self.check_shard_keys(&record)?;
        let leaving_store = self.check_state_classes(node, &record)?;
        self.record_interfaces(registration)?;
        self.update_leaving_store(&record, leaving_store);
        let same = |known: &&Node| !known.left && known.version == record.version;
        let since = self.nodes.values().filter(same).map(|known| known.version_since).min();
        record.version_since = since.unwrap_or_else(|| {
            self.interfaces_since = self.index;
            self.index
        });
        if let Some(replaced) = self.nodes.get(node).cloned() {
            self.update_replicas(node, &replaced, &record);
        }
        self.record_shard_keys(&record);
        record.needs_state_check = self.needs_state_check(node, &record);
        let replaced = self.nodes.insert(node.clone(), record);
        self.update_orphans(&replaced.map(|replaced| replaced.modules).unwrap_or_default(), at);
        self.share_programs();
        self.drop_interfaces();
        Ok(EventDraft::new("node-joined", text).on(node))
    }

    /// Returns `true` if a registering node could receive state that was written by a different program version.
    fn needs_state_check(&self, node: &NodeId, record: &Node) -> bool {
        let mut others = self.nodes.iter().filter(|(other, known)| *other != node && !known.left);
        let travels = |name: &ModuleName| record.modules.get(name.module()).is_some_and(|it| it.state.travels());
        others.any(|(_, known)| !known.has_same_program_as(record)) && self.assignments.keys().any(travels)
    }

    pub(super) fn pass_state_check(&mut self, incarnation: &Incarnation) -> Result<EventDraft, Rejection> {
        let node = &incarnation.node;
        self.record_of(incarnation)?.needs_state_check = false;
        Ok(EventDraft::new("state-check-passed", format!("{node} completed the state compatibility check")).on(node))
    }

    /// Checks that a node's protocol level is compatible with every node that may still be running.
    ///
    /// This includes the node's own previous process, which wrote the log that the new process reads.
    fn check_protocol(&self, node: &NodeId, record: &Node) -> Result<(), Rejection> {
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

    /// Stores the new interfaces in a registration.
    ///
    /// The registration is rejected unless the node has checked its interfaces and schemas against all of those in the
    /// state.
    fn record_interfaces(&mut self, registration: &Registration) -> Result<(), Rejection> {
        let Registration { node, record, new_interfaces, compared, .. } = registration;
        let interfaces = || record.modules.values().filter_map(|declared| declared.interface.as_ref());
        let unknown: Vec<&String> = interfaces().filter(|digest| !self.interfaces.contains_key(*digest)).collect();
        let has_all_interfaces = unknown.iter().all(|digest| new_interfaces.contains_key(*digest));
        let is_comparable = record.modules.values().any(|it| it.interface.is_some() || it.has_schemas());
        // Another version may have registered after the node ran its check, or an interface that the node omitted may
        // have been dropped since then.
        if !has_all_interfaces || (*compared < self.interfaces_since && is_comparable) {
            return Err(Rejection::StaleCompatCheck { node: node.clone(), index: self.index });
        }
        let has_new_schema = record.modules.iter().any(|(module, own)| {
            let mut theirs = self.programs().filter_map(|program| program.get(module));
            own.has_schemas() && !theirs.any(|it| it.schema == own.schema && it.collections == own.collections)
        });
        if has_new_schema {
            self.interfaces_since = self.index;
        }
        for digest in unknown {
            let mut replaced = BTreeSet::new();
            for (module, _) in record.modules.iter().filter(|(_, own)| own.interface.as_ref() == Some(digest)) {
                replaced.extend(self.nodes.values().filter_map(|known| known.modules.get(module)?.interface.clone()));
            }
            let known = KnownInterface { since: self.index, interface: new_interfaces[digest].clone(), replaced };
            self.interfaces.insert(digest.clone(), known);
            self.interfaces_since = self.index;
        }
        Ok(())
    }

    /// Updates the replicated modules that a restarted node hosted before.
    ///
    /// The node is removed from those whose interface has changed, unless it is their only host. Otherwise, it would
    /// serve them before the scheduler has checked that the versions are compatible.
    fn update_replicas(&mut self, node: &NodeId, before: &Node, now: &Node) {
        let interface = |record: &Node, module| record.modules.get(module).map(|declared| declared.interface.clone());
        for (module, assignment) in &mut self.assignments {
            let (Hosting::Replicated { hosts } | Hosting::Pool { hosts }) = &mut assignment.hosting else { continue };
            if !hosts.contains(node) {
                continue;
            }
            // Reject changes that were planned on the assumption that the node is dead.
            assignment.version = self.index;
            if interface(before, module) != interface(now, module) && hosts.len() > 1 {
                hosts.remove(node);
                assignment.epoch = assignment.epoch.max(self.epochs_above).next();
            }
        }
    }

    pub(super) fn leave(&mut self, incarnation: &Incarnation, at: Timestamp) -> Result<EventDraft, Rejection> {
        let node = &incarnation.node;
        let record = self.record_of(incarnation)?;
        // The node retries this proposal if the response is lost, so keep the original timestamp.
        if !record.left {
            record.left = true;
            record.left_at = at;
        }
        let program = record.modules.clone();
        self.update_orphans(&program, at);
        self.drop_interfaces();
        Ok(EventDraft::new("node-left", format!("{node} left the cluster")).on(node))
    }

    pub(super) fn expire(&mut self, incarnation: &Incarnation) -> Result<EventDraft, Rejection> {
        let node = &incarnation.node;
        let is_referenced = self.is_referenced(node);
        let record = self.record_of(incarnation)?;
        // Keep the records of cordoned nodes, because a cordon or drain lasts until an operator lifts it.
        if !record.left || record.cordoned || is_referenced {
            return Err(Rejection::NodeInUse(node.clone()));
        }
        self.nodes.remove(node);
        Ok(EventDraft::new("node-removed", format!("removed {node} automatically after a prolonged absence")).on(node))
    }

    pub(super) fn remove_node(&mut self, node: &NodeId) -> Result<EventDraft, Rejection> {
        let is_referenced = self.is_referenced(node);
        let record = self.record(node)?;
        // A node that crashed without leaving can also be removed, once its modules have failed over.
        if !record.left && is_referenced {
            return Err(Rejection::NodeInUse(node.clone()));
        }
        self.nodes.remove(node);
        self.drop_interfaces();
        Ok(EventDraft::new("node-removed", format!("removed {node} from the cluster")).on(node))
    }

    pub(super) fn cordon(&mut self, node: &NodeId, cordoned: bool) -> Result<EventDraft, Rejection> {
        let record = self.record(node)?;
        record.cordoned = cordoned;
        // Uncordoning cancels a drain, whereas cordoning leaves it in progress.
        record.draining &= cordoned;
        record.may_discard_state &= cordoned;
        let event = if cordoned {
            EventDraft::new("node-cordoned", format!("marked {node} as unschedulable"))
        } else {
            EventDraft::new("node-uncordoned", format!("marked {node} as schedulable"))
        };
        Ok(event.on(node))
    }

    pub(super) fn drain(&mut self, node: &NodeId, discard_state: bool) -> Result<EventDraft, Rejection> {
        let record = self.record(node)?;
        record.cordoned = true;
        record.draining = true;
        record.may_discard_state |= discard_state;
        Ok(EventDraft::new("node-drained", format!("started draining {node}")).on(node))
    }

    /// Checks that `incarnation` is the node's current incarnation and has not left.
    pub(super) fn check_current(&self, incarnation: &Incarnation) -> Result<(), Rejection> {
        match self.nodes.get(&incarnation.node) {
            Some(record) if record.generation == incarnation.generation && !record.left => Ok(()),
            Some(record) => Err(superseded(incarnation, record.generation)),
            None => Err(Rejection::UnknownNode(incarnation.node.clone())),
        }
    }

    fn is_referenced(&self, node: &NodeId) -> bool {
        self.assignments.values().any(|assignment| assignment.names(node))
    }

    /// Removes the interfaces that are no longer used by any node.
    fn drop_interfaces(&mut self) {
        // After a shutdown of all nodes, the next version is checked against the one that ran last.
        if self.programs().next().is_none() {
            return;
        }
        let declarations = self.programs().flat_map(|program| program.values());
        let used: BTreeSet<String> = declarations.filter_map(|declared| declared.interface.clone()).collect();
        self.interfaces.retain(|digest, _| used.contains(digest));
    }

    fn record(&mut self, node: &NodeId) -> Result<&mut Node, Rejection> {
        self.nodes.get_mut(node).ok_or_else(|| Rejection::UnknownNode(node.clone()))
    }

    /// Returns the record for `incarnation`, or an error if the node is unknown or has since restarted.
    pub(super) fn record_of(&mut self, incarnation: &Incarnation) -> Result<&mut Node, Rejection> {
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
