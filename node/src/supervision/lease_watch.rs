//! Judges from samples of this node's lease whether operators should hear of it. Pure.

use std::{collections::VecDeque, time::Duration};

use super::escalation::Tick;
use crate::membership::LeaseHealth;

/// A shorter gap only delays calls. Each node has one at its start.
const TOLERATED_GAP: Duration = Duration::from_secs(1);
/// A lease that is lost this often within [`WINDOW`] is unstable, however short the gaps are.
const UNSTABLE_LOSSES: usize = 3;
const WINDOW: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(crate) struct LeaseWatch {
    missing_since: Option<Tick>,
    /// The last term of the lease; 0 before the first one.
    term: u64,
    /// The times at which the lease was seen in a new term.
    losses: VecDeque<Tick>,
}

impl LeaseWatch {
    /// Takes the term of the lease, if the lease holds. The term reveals gaps between two samples.
    pub(crate) fn sample(&mut self, now: Tick, term: Option<u64>) -> LeaseHealth {
        self.losses.retain(|at| now - *at < WINDOW);
        if let Some(term) = term {
            self.missing_since = None;
            if self.term != 0 && self.term != term {
                self.losses.push_back(now);
            }
            self.term = term;
        } else if now - *self.missing_since.get_or_insert(now) >= TOLERATED_GAP {
            return LeaseHealth::Missing;
        }
        if self.losses.len() >= UNSTABLE_LOSSES { LeaseHealth::Unstable } else { LeaseHealth::Held }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn long_gap_is_reported_until_it_ends() {
        let mut watch = LeaseWatch::default();
        assert_eq!(watch.sample(Tick::ZERO, None), LeaseHealth::Held);
        assert_eq!(watch.sample(SECOND, None), LeaseHealth::Missing);
        assert_eq!(watch.sample(2 * SECOND, Some(1)), LeaseHealth::Held);
    }

    #[test]
    fn gaps_between_samples_are_reported_if_they_repeat() {
        let mut watch = LeaseWatch::default();
        for term in 1..=3 {
            assert_eq!(watch.sample(term * SECOND, Some(term.into())), LeaseHealth::Held);
        }
        assert_eq!(watch.sample(4 * SECOND, Some(4)), LeaseHealth::Unstable);
        assert_eq!(watch.sample(4 * SECOND + WINDOW, Some(4)), LeaseHealth::Held);
    }
}
