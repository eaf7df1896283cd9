//! Applies the commands that suspect a node of having failed, and that refute a suspicion.
//!
//! ```text
//! trusted ── Suspect ──▶ suspected: gets no read lease ── its read lease has ended ──▶ its preemptible shards fail over
//!    ▲                       │
//!    └──────── Refute ───────┘
//! ```
//!
//! The scheme is that of SWIM (Das, Gupta and Motivala, 2002), with the store in place of gossip. A node that is running
//! and can reach the store therefore keeps its shards, whatever has happened to its links.

use outpost_proto::id::{Incarnation, Timestamp};

use super::{Proposal, Rejection, State, event_draft::EventDraft};
use crate::failure::{Accusation, Suspicion};

impl State {
    /// Returns the suspicion against a member of the cluster or its predecessor, if there is one.
    pub fn suspicion(&self, process: &Incarnation) -> Option<&Suspicion> {
        let record = self.nodes.get(&process.node).filter(|record| !record.left)?;
        record.suspicion.iter().chain(&record.predecessor).find(|it| it.generation == process.generation)
    }

    /// Returns the processes that a member has replaced after they failed.
    pub fn predecessors(&self) -> impl Iterator<Item = Incarnation> {
        self.nodes.iter().filter_map(|(node, record)| {
            Some(Incarnation { node: node.clone(), generation: record.predecessor.as_ref()?.generation })
        })
    }

    /// Returns `true` if one more node can be suspected.
    ///
    /// If most nodes seem to have failed, the cause is more likely an overload, which cold caches would make worse.
    fn can_suspect(&self, proposal: &Proposal) -> bool {
        let mut members = 0;
        let mut suspects = 0;
        for (node, record) in self.nodes.iter().filter(|(_, record)| !record.left) {
            match &record.suspicion {
                Some(_) if node.as_str() == proposal.author => return false,
                // A node that has been silent for a whole lease is gone, and may have been replaced under another name.
                Some(suspicion) if proposal.at.0.saturating_sub(suspicion.since.0) > record.lease_ms => continue,
                Some(_) => suspects += 1,
                None => {}
            }
            members += 1;
        }
        2 * (suspects + 1) <= members
    }

    pub(super) fn suspect(&mut self, proposal: &Proposal, accusation: &Accusation) -> Result<EventDraft, Rejection> {
        let Accusation { process, refuted_at, cause, silence_ms } = accusation;
        let node = &process.node;
        self.check_current(process)?;
        let record = &self.nodes[node];
        if record.suspicion.is_some() || record.refuted_at != *refuted_at {
            return Err(Rejection::SuspicionChanged(node.clone()));
        }
        if !self.can_suspect(proposal) {
            return Err(Rejection::TooManySuspects(node.clone()));
        }
        let since = Timestamp(proposal.at.0.saturating_sub(*silence_ms));
        let suspicion = Suspicion { generation: process.generation, index: self.index, cause: cause.clone(), since };
        self.record_of(process)?.suspicion = Some(suspicion);
        Ok(EventDraft::new("node-suspected", format!("{node} may have failed: {cause}")).on(node))
    }

    pub(super) fn refute(&mut self, process: &Incarnation) -> Result<EventDraft, Rejection> {
        let node = &process.node;
        if self.suspicion(process).is_none() {
            return Err(Rejection::SuspicionChanged(node.clone()));
        }
        let index = self.index;
        let record = self.record_of(process)?;
        record.suspicion = None;
        record.refuted_at = index;
        let program = record.modules.clone();
        // The node is about to get a read lease again, so reject the failovers that have been planned in the meantime.
        for (module, assignment) in &mut self.assignments {
            if assignment.names(node) && program.get(module.module()).is_some_and(|declared| declared.uses_store) {
                assignment.version = index;
            }
        }
        Ok(EventDraft::new("suspicion-refuted", format!("{node} is still running")).on(node))
    }
}
