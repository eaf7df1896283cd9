//! State normalization for the model checker. Two state machines compare as equal after normalization if they differ
//! only in messages, timestamps and counters.

use std::time::Duration;

use outpost_proto::id::Epoch;

use super::{Instance, InstanceContent, InstancePhase, MoveCore, Release, Uptime};

/// Mutable references to the unbounded counters in a [`MoveCore`].
///
/// Only the relative order of these values matters, so a model checker can renumber them.
#[derive(Debug, Default)]
pub struct CounterRefs<'a> {
    /// All stored epochs. The first is the epoch exposed to the module, which the state machine only passes through.
    pub epochs: Vec<&'a mut Epoch>,
    /// All stored move IDs.
    pub moves: Vec<&'a mut u64>,
}

impl MoveCore {
    /// Normalizes a state machine that has a single module, and returns references to its counters.
    ///
    /// In normal form, the instance ID is 0, the lease term is 1 and the current time is zero. No proposals are
    /// pending, every backoff has one second remaining, and all messages are empty.
    pub fn normalize(&mut self) -> CounterRefs<'_> {
        // Destructure exhaustively, so that adding a field forces a decision on how to normalize it.
        let Self {
            me: _,
            classes: _,
            handover_timeout: _,
            serves_copies: _,
            lease,
            instances,
            pending_proposals,
            failures,
            next,
            reconciled_index,
            assigned,
        } = self;
        *lease = lease.map(|_| 1);
        pending_proposals.clear();
        failures.clear();
        *next = 1;
        *reconciled_index = 0;
        assigned.clear();
        let mut counters = CounterRefs::default();
        for Instance { id, phase, content, hooks: _, needs_confirmation: _, release_denied, own, children } in
            instances.values_mut()
        {
            *id = 0;
            counters.epochs.push(own);
            phase.normalize(&mut counters);
            content.normalize(&mut counters);
            // Move IDs are never 0, so the default value is equivalent to `None`.
            let (move_id, reason) = release_denied.get_or_insert_default();
            counters.moves.push(move_id);
            reason.clear();
            counters.moves.extend(children.as_mut().map(|(move_id, _)| move_id));
        }
        counters
    }

    /// Forgets which move supplied an instance's state. This information is irrelevant once the instance has started
    /// serving.
    pub fn forget_origins(&mut self) {
        for Instance { phase, content, .. } in self.instances.values_mut() {
            let has_served = matches!(
                phase,
                InstancePhase::Serving { .. } | InstancePhase::Sealed { .. } | InstancePhase::Released { .. }
            );
            if has_served && matches!(content, InstanceContent::Complete { .. }) {
                *content = InstanceContent::Own;
            }
        }
    }
}

impl InstancePhase {
    fn normalize<'a>(&'a mut self, counters: &mut CounterRefs<'a>) {
        const BACKOFF: Uptime = Duration::from_secs(1);
        match self {
            Self::Starting | Self::Ready => {}
            Self::Activating { epoch } | Self::Serving { epoch, exclusive: _ } | Self::Held { epoch } => {
                counters.epochs.push(epoch)
            }
            Self::Sealed { epoch, move_id, closed } => {
                counters.epochs.push(epoch);
                counters.moves.push(move_id);
                *closed = closed.map(|_| Uptime::ZERO);
            }
            Self::Released { epoch, move_id } => {
                counters.epochs.push(epoch);
                counters.moves.push(move_id);
            }
            Self::Failed { error, retry_at, epoch, move_id } => {
                counters.epochs.push(epoch);
                counters.moves.extend(move_id);
                error.clear();
                *retry_at = BACKOFF;
            }
            Self::Lost { error } => error.clear(),
            Self::AwaitingRetry { epoch, error, retry_at } => {
                counters.epochs.push(epoch);
                error.clear();
                *retry_at = BACKOFF;
            }
        }
    }
}

impl InstanceContent {
    fn normalize<'a>(&'a mut self, counters: &mut CounterRefs<'a>) {
        match self {
            Self::Own => {}
            Self::Copy { move_id, copied: _ } => counters.moves.push(move_id),
            Self::Complete { move_id, epoch, bytes, release, at } => {
                counters.epochs.push(epoch);
                counters.moves.push(move_id);
                *bytes = 0;
                *release = Release::default();
                *at = None;
            }
        }
    }
}
