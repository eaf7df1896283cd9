//! Keeps a record of the latest failovers, for operators.

use outpost_proto::id::{Incarnation, ModuleName, Timestamp};

use super::State;
use crate::failure::Failover;

/// Number of failovers to retain.
const MAX_FAILOVERS: usize = 8;

impl State {
    /// Records that a module is being taken from `from`, unless that process has left the cluster in good order.
    pub(super) fn begin_failover(&mut self, module: &ModuleName, from: &Incarnation, at: Timestamp) {
        let Some(record) = self.nodes.get(&from.node).filter(|record| !record.left) else { return };
        let is_preemptible = record.modules.get(module.module()).is_some_and(|declared| declared.uses_store);
        let lease_start = Timestamp(at.0.saturating_sub(record.lease_ms));
        let (cause, started_at) = match self.suspicion(from) {
            Some(suspicion) if is_preemptible => (suspicion.cause.clone(), suspicion.since),
            _ if record.generation != from.generation && from.generation >= record.stopped_since => return,
            suspicion => ("its lease expired".to_owned(), suspicion.map_or(lease_start, |it| it.since)),
        };
        let is_same = |it: &Failover| {
            it.from == *from && it.cause == cause && (it.ended_at.is_none() || it.started_at == started_at)
        };
        let position = self.failovers.iter().position(is_same).unwrap_or_else(|| {
            if self.failovers.len() == MAX_FAILOVERS {
                self.failovers.pop_front();
            }
            let (modules, pending) = Default::default();
            self.failovers.push_back(Failover {
                from: from.clone(),
                cause,
                started_at,
                ended_at: None,
                modules,
                pending,
            });
            self.failovers.len() - 1
        });
        let failover = &mut self.failovers[position];
        failover.ended_at = None;
        failover.modules.insert(module.module().to_owned());
        failover.pending.insert(module.clone());
    }

    /// Records that a module is serving.
    pub(super) fn end_failover(&mut self, module: &ModuleName, at: Timestamp) {
        // Changing the list would copy it.
        if !self.failovers.iter().any(|failover| failover.pending.contains(module)) {
            return;
        }
        for failover in self.failovers.iter_mut() {
            if failover.pending.remove(module) && failover.pending.is_empty() {
                failover.ended_at = Some(at);
            }
        }
    }
}
