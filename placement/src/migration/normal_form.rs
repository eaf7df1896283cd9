//! Lets a model checker see that two cores have the same future, although their texts, times and counters differ.

use std::time::Duration;

use outpost_proto::id::Epoch;

use super::{Content, Core, Instance, Phase, Release, Tick};

/// The numbers in a core that grow for ever. The core only compares them, so a checker may replace them by their ranks.
#[derive(Debug, Default)]
pub struct Numbers<'a> {
    /// The first is the epoch that the module knows. The core only passes it on.
    pub epochs: Vec<&'a mut Epoch>,
    /// The ids of moves.
    pub moves: Vec<&'a mut u64>,
}

impl Core {
    /// Brings a core with one module into its normal form, and returns its numbers.
    ///
    /// In the normal form, the instance has the id 0, the lease has the term 1, and the time is zero. Each proposal has been
    /// answered, each pause has a second to go, and each text is empty.
    pub fn normalize(&mut self) -> Numbers<'_> {
        // No `..`, so a new field must choose here.
        let Self {
            me: _,
            classes: _,
            sealed_for: _,
            serves_copies: _,
            lease,
            instances,
            asked,
            failures,
            next,
            looked,
            wanted,
        } = self;
        *lease = lease.map(|_| 1);
        asked.clear();
        failures.clear();
        *next = 1;
        *looked = 0;
        wanted.clear();
        let mut numbers = Numbers::default();
        for Instance { id, phase, content, hooks: _, again: _, keeps, loss: _, own, children } in instances.values_mut()
        {
            *id = 0;
            numbers.epochs.push(own);
            phase.normalize(&mut numbers);
            content.normalize(&mut numbers);
            // No move has the id 0, so this is the same as `None`.
            let (move_id, why) = keeps.get_or_insert_default();
            numbers.moves.push(move_id);
            why.clear();
            numbers.moves.extend(children.as_mut().map(|(move_id, _)| move_id));
        }
        numbers
    }

    /// Forgets by which move an instance got its state, once the instance has served. No decision reads that afterwards.
    pub fn forget_origins(&mut self) {
        for Instance { phase, content, .. } in self.instances.values_mut() {
            let has_served = matches!(phase, Phase::Serving { .. } | Phase::Sealed { .. } | Phase::Given { .. });
            if has_served && matches!(content, Content::Whole { .. }) {
                *content = Content::Own;
            }
        }
    }
}

impl Phase {
    fn normalize<'a>(&'a mut self, numbers: &mut Numbers<'a>) {
        const PAUSE: Tick = Duration::from_secs(1);
        match self {
            Self::Starting | Self::Ready => {}
            Self::Activating { epoch } | Self::Serving { epoch, exclusive: _ } | Self::Held { epoch } => {
                numbers.epochs.push(epoch)
            }
            Self::Sealed { epoch, move_id, closed } => {
                numbers.epochs.push(epoch);
                numbers.moves.push(move_id);
                *closed = closed.map(|_| Tick::ZERO);
            }
            Self::Given { epoch, move_id } => {
                numbers.epochs.push(epoch);
                numbers.moves.push(move_id);
            }
            Self::Failed { error, again, epoch, move_id } => {
                numbers.epochs.push(epoch);
                numbers.moves.extend(move_id);
                error.clear();
                *again = PAUSE;
            }
            Self::Lost { error } => error.clear(),
            Self::Resting { epoch, error, again } => {
                numbers.epochs.push(epoch);
                error.clear();
                *again = PAUSE;
            }
        }
    }
}

impl Content {
    fn normalize<'a>(&'a mut self, numbers: &mut Numbers<'a>) {
        match self {
            Self::Own => {}
            Self::Copy { move_id, copied: _ } => numbers.moves.push(move_id),
            Self::Whole { move_id, epoch, bytes, release, at } => {
                numbers.epochs.push(epoch);
                numbers.moves.push(move_id);
                *bytes = 0;
                *release = Release::default();
                *at = None;
            }
        }
    }
}
