//! Tracks moves in order to time them out, and to back off after one has been aborted. This module performs no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use outpost_core::util::Backoff;
use outpost_placement::{AssignmentChange, SchedulingInfo, State, scheduler};
use outpost_proto::id::{ModuleName, NodeId};
use tokio::time::Instant;

/// Tracks the moves observed by this leader in order to apply timeouts and backoff.
#[derive(Debug, Default)]
pub(super) struct MoveTracker {
    /// Moves in progress, keyed by module and move ID.
    seen: BTreeMap<(ModuleName, u64), MoveInProgress>,
    /// Modules whose most recent move was aborted.
    aborted: BTreeMap<ModuleName, AbortedMove>,
}

/// A move in progress.
#[derive(Debug, Clone)]
struct MoveInProgress {
    since: Instant,
    from: NodeId,
    to: NodeId,
    /// Whether the move has reached the handover phase, in which callers have to wait.
    handed_over: bool,
}

#[derive(Debug, Clone)]
struct AbortedMove {
    /// Number of consecutive aborted moves.
    attempts: u32,
    /// End of the backoff period. Until then, the module is only moved if an operator requests it or its host is
    /// shutting down.
    until: Instant,
    /// The target node of the aborted move, paired with an expiry time. Until that time, the node is only chosen as a
    /// last resort.
    avoid: (NodeId, Instant),
}

/// Returns the target of a planned move.
pub(super) fn target(planned: &scheduler::PlanStep) -> Option<&NodeId> {
    match &planned.change {
        AssignmentChange::StartMove { to, .. } => Some(&to.node),
        _ => None,
    }
}

/// Backoff applied after a move is aborted before the handover.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// Backoff applied after a move is aborted during the handover.
///
/// The maximum is much higher because each attempt stalls callers and is likely to fail again, for example if the state
/// takes longer to transfer than callers are allowed to wait.
const BACKOFF_AFTER_HANDOVER: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(3600));

impl MoveTracker {
    /// Updates the set of moves in progress, and starts a backoff for each move that was aborted.
    pub(super) fn observe(&mut self, state: &State, now: Instant) {
        let mut in_progress = BTreeMap::new();
        for (module, assignment) in &state.assignments {
            if let Some(moving) = assignment.movement() {
                let key = (module.clone(), moving.id);
                let from = assignment
                    .source()
                    .map_or_else(|| assignment.hosts().into_iter().next(), |from| Some(&from.process.node));
                let Some(from) = from.cloned() else { continue };
                let started = MoveInProgress { since: now, from, to: moving.to.node.clone(), handed_over: false };
                let mut seen = self.seen.remove(&key).unwrap_or(started);
                seen.handed_over |= assignment.source().is_some();
                in_progress.insert(key, seen);
            }
        }
        for ((module, _), MoveInProgress { from, to, handed_over, .. }) in
            std::mem::replace(&mut self.seen, in_progress)
        {
            match state.assignments.get(&module) {
                // The move has ended but the module is still on the source node, so the move was aborted.
                Some(assignment) if assignment.hosts() == [&from] => {
                    let attempts = self.aborted.get(&module).map_or(0, |aborted| aborted.attempts) + 1;
                    let delay = if handed_over { BACKOFF_AFTER_HANDOVER } else { BACKOFF }.delay(attempts);
                    // Avoid the failed target for twice the delay, so that the first retry prefers a different node.
                    let until = now + delay;
                    self.aborted.insert(module, AbortedMove { attempts, until, avoid: (to, until + delay) });
                }
                _ => {
                    self.aborted.remove(&module);
                }
            }
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.seen.is_empty()
    }

    /// Returns the time at which this leader first saw a move.
    pub(super) fn started(&self, module: &ModuleName, id: u64) -> Option<Instant> {
        Some(self.seen.get(&(module.clone(), id))?.since)
    }

    pub(super) fn in_backoff(&self, module: &ModuleName, now: Instant) -> bool {
        self.aborted.get(module).is_some_and(|aborted| now < aborted.until)
    }

    /// Picks a different target for each planned move if the previous move to that target was aborted.
    pub(super) fn redirect(&self, changes: &mut [scheduler::PlanStep], info: &mut SchedulingInfo<'_>, now: Instant) {
        let mut redirected = BTreeSet::new();
        for planned in changes.iter() {
            if let Some(to) = target(planned)
                && let Some(AbortedMove { avoid: (avoided, until), .. }) = self.aborted.get(&planned.module)
                && to == avoided
                && now < *until
                && let Some(node) = info.nodes.get_mut(to)
            {
                node.failed.insert(planned.module.clone(), "a recent move to this node was aborted".to_owned());
                redirected.insert(planned.module.clone());
            }
        }
        if redirected.is_empty() {
            return;
        }
        // Replan with those targets marked as failed. If the scheduler finds no alternative, the original move stands.
        for other in scheduler::plan(info).changes {
            if redirected.contains(&other.module)
                && target(&other).is_some()
                && let Some(planned) = changes.iter_mut().find(|planned| planned.module == other.module)
            {
                *planned = other;
            }
        }
    }
}
