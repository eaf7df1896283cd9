//! Determines the cluster time from a set of clock readings. This module performs no I/O.
//!
//! The clock that agrees with the most other clocks wins. Ties are broken in favor of the group with more trusted
//! clocks. In a two-node cluster, this means that a node loses if it has just joined or its clock has just jumped. If
//! the groups are still tied, no clock is trusted.

use std::time::Duration;

use outpost_core::machine::ClockVerdict;
use outpost_proto::id::NodeId;

/// Maximum difference in milliseconds at which two clocks are considered to agree.
const TOLERANCE_MS: u64 = 5_000;

/// A reading of a single node's wall clock.
#[derive(Debug, Clone)]
pub(super) struct ClockReading {
    pub(super) node: NodeId,
    /// Offset of the wall clock from this machine's boot clock, in milliseconds.
    pub(super) origin: i64,
    /// Whether the node currently trusts its own clock.
    pub(super) is_trusted: bool,
}

impl ClockReading {
    pub(super) fn agrees_with(&self, other: &Self) -> bool {
        self.origin.abs_diff(other.origin) <= TOLERANCE_MS
    }

    /// Returns how many of `clocks` agree with this reading, and how many of the agreeing clocks are trusted.
    fn support(&self, clocks: &[&Self]) -> (usize, usize) {
        let agreeing = clocks.iter().filter(|other| other.agrees_with(self));
        (agreeing.clone().count(), agreeing.filter(|other| other.is_trusted).count())
    }
}

/// The result of checking this node's clock against other nodes.
#[derive(Debug)]
pub(super) struct ClockAssessment {
    pub(super) verdict: ClockVerdict,
    /// Human-readable explanation, present if the clock is not trusted.
    pub(super) problem: Option<String>,
}

pub(super) fn assess(own: &ClockReading, others: &[ClockReading]) -> ClockAssessment {
    let all: Vec<&ClockReading> = others.iter().chain([own]).collect();
    let rival = others.iter().filter(|other| !other.agrees_with(own)).max_by_key(|other| other.support(&all));
    let Some(rival) = rival.filter(|rival| rival.support(&all) >= own.support(&all)) else {
        return ClockAssessment { verdict: ClockVerdict { origin: own.origin, is_trusted: true }, problem: None };
    };
    // Round to the nearest second for display.
    let seconds = own.origin.abs_diff(rival.origin).saturating_add(500) / 1000;
    let difference = humantime::format_duration(Duration::from_secs(seconds));
    let side = if own.origin > rival.origin { "ahead of" } else { "behind" };
    let is_tie = rival.support(&all) == own.support(&all);
    let remedy = if is_tie { "no majority agrees with either clock, so check both" } else { "synchronize the clock" };
    let problem = format!(
        "the system clock is {difference} {side} the clock on {}, so reminders are suspended; {remedy}",
        rival.node
    );
    // In a tie, either clock could be right. The earlier time is the safer choice, since nothing expires prematurely.
    let origin = if is_tie { own.origin.min(rival.origin) } else { rival.origin };
    ClockAssessment { verdict: ClockVerdict { origin, is_trusted: false }, problem: Some(problem) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn trusted(origin: i64) -> ClockReading {
        ClockReading { node: NodeId::parse("other").unwrap(), origin, is_trusted: true }
    }

    fn new(origin: i64) -> ClockReading {
        ClockReading { is_trusted: false, ..trusted(origin) }
    }

    #[test]
    fn lone_clock_and_clocks_that_nearly_agree_are_trusted() {
        assert!(assess(&new(HOUR), &[]).verdict.is_trusted);
        assert!(assess(&new(0), &[trusted(4_000), trusted(4_500)]).verdict.is_trusted);
    }

    #[test]
    fn majority_wins_even_against_a_trusted_clock() {
        let assessment = assess(&trusted(HOUR), &[new(0), new(0)]);
        assert_eq!(assessment.verdict, ClockVerdict { origin: 0, is_trusted: false });
        assert!(assessment.problem.unwrap().contains("1h ahead of the clock on other"));
        assert!(assess(&new(0), &[new(0), trusted(HOUR)]).verdict.is_trusted);
    }

    #[test]
    fn one_of_two_clocks_loses_if_it_is_new_or_has_jumped() {
        assert!(assess(&trusted(0), &[new(-HOUR)]).verdict.is_trusted);
        let assessment = assess(&new(-HOUR), &[trusted(0)]);
        assert_eq!(assessment.verdict, ClockVerdict { origin: 0, is_trusted: false });
        assert!(assessment.problem.unwrap().contains("1h behind"));
    }

    #[test]
    fn tie_trusts_neither_clock_and_uses_the_earlier_time() {
        for assessment in [assess(&new(0), &[new(HOUR)]), assess(&trusted(HOUR), &[trusted(0)])] {
            assert_eq!(assessment.verdict, ClockVerdict { origin: 0, is_trusted: false });
            assert!(assessment.problem.unwrap().contains("no majority"));
        }
    }
}
