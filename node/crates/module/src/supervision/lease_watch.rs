//! Derives the health of the node's lease from periodic samples. This module performs no I/O.

use std::{collections::VecDeque, time::Duration};

use outpost_core::health::LeaseHealth;

use super::escalation::Tick;

/// Maximum time that the node can be without a lease before this is reported. Short gaps only delay calls, and every
/// node has one at startup.
const TOLERATED_GAP: Duration = Duration::from_secs(1);
/// The lease is reported as unstable if it is lost this many times within [`WINDOW`], even if only briefly.
const UNSTABLE_LOSSES: usize = 3;
const WINDOW: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub struct LeaseWatch {
    missing_since: Option<Tick>,
    /// The most recently seen lease term, or 0 if the node has never held a lease.
    term: u64,
    /// Times at which the term changed, each of which indicates that the lease was lost.
    losses: VecDeque<Tick>,
}

impl LeaseWatch {
    /// Records a sample and returns the lease's health. `term` is `None` if the node does not hold a lease.
    ///
    /// A change of term reveals that the lease was lost and reacquired between two samples.
    pub fn sample(&mut self, now: Tick, term: Option<u64>) -> LeaseHealth {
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
