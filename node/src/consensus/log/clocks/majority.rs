//! Decides which of several clocks has the cluster's time. Pure.
//!
//! The clock wins that most clocks agree with. In a tie, the side with more trusted clocks wins. So one of two nodes
//! loses if it has just joined, or if its clock has just jumped. If that is a tie too, no clock is trusted.

use std::time::Duration;

use outpost_proto::id::NodeId;

use crate::machine::ClockVerdict;

/// Two clocks agree if they differ by no more than this, in milliseconds.
const TOLERANCE_MS: u64 = 5_000;

/// The clock of one node.
#[derive(Debug, Clone)]
pub(super) struct Reading {
    pub(super) node: NodeId,
    /// The clock's time minus this machine's boot clock, in milliseconds.
    pub(super) origin: i64,
    /// Whether the clock's node trusts it so far.
    pub(super) is_trusted: bool,
}

impl Reading {
    pub(super) fn agrees_with(&self, other: &Self) -> bool {
        self.origin.abs_diff(other.origin) <= TOLERANCE_MS
    }

    /// Returns how many of the clocks agree with this one, and how many of those are trusted.
    fn support(&self, clocks: &[&Self]) -> (usize, usize) {
        let agreeing = clocks.iter().filter(|other| other.agrees_with(self));
        (agreeing.clone().count(), agreeing.filter(|other| other.is_trusted).count())
    }
}

/// The verdict on this node's clock.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) verdict: ClockVerdict,
    /// A text for people, if the clock is not trusted.
    pub(super) problem: Option<String>,
}

pub(super) fn judge(own: &Reading, others: &[Reading]) -> Finding {
    let all: Vec<&Reading> = others.iter().chain([own]).collect();
    let rival = others.iter().filter(|other| !other.agrees_with(own)).max_by_key(|other| other.support(&all));
    let Some(rival) = rival.filter(|rival| rival.support(&all) >= own.support(&all)) else {
        return Finding { verdict: ClockVerdict { origin: own.origin, is_trusted: true }, problem: None };
    };
    let seconds = own.origin.abs_diff(rival.origin).saturating_add(500) / 1000;
    let difference = humantime::format_duration(Duration::from_secs(seconds));
    let side = if own.origin > rival.origin { "ahead of" } else { "behind" };
    let is_tie = rival.support(&all) == own.support(&all);
    let remedy = if is_tie { "no majority says which is right: set both clocks" } else { "set its clock" };
    let problem =
        format!("the clock is {difference} {side} that of {}, so the node fires no reminders; {remedy}", rival.node);
    let origin = if is_tie { own.origin.min(rival.origin) } else { rival.origin };
    Finding { verdict: ClockVerdict { origin, is_trusted: false }, problem: Some(problem) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn trusted(origin: i64) -> Reading {
        Reading { node: NodeId::parse("other").unwrap(), origin, is_trusted: true }
    }

    fn new(origin: i64) -> Reading {
        Reading { is_trusted: false, ..trusted(origin) }
    }

    #[test]
    fn lone_clock_and_clocks_that_nearly_agree_are_trusted() {
        assert!(judge(&new(HOUR), &[]).verdict.is_trusted);
        assert!(judge(&new(0), &[trusted(4_000), trusted(4_500)]).verdict.is_trusted);
    }

    #[test]
    fn majority_wins_even_against_a_trusted_clock() {
        let finding = judge(&trusted(HOUR), &[new(0), new(0)]);
        assert_eq!(finding.verdict, ClockVerdict { origin: 0, is_trusted: false });
        assert!(finding.problem.unwrap().contains("1h ahead of that of other"));
        assert!(judge(&new(0), &[new(0), trusted(HOUR)]).verdict.is_trusted);
    }

    #[test]
    fn one_of_two_clocks_loses_if_it_is_new_or_has_jumped() {
        assert!(judge(&trusted(0), &[new(-HOUR)]).verdict.is_trusted);
        let finding = judge(&new(-HOUR), &[trusted(0)]);
        assert_eq!(finding.verdict, ClockVerdict { origin: 0, is_trusted: false });
        assert!(finding.problem.unwrap().contains("1h behind"));
    }

    #[test]
    fn tie_trusts_no_clock_and_takes_the_earlier_time() {
        for finding in [judge(&new(0), &[new(HOUR)]), judge(&trusted(HOUR), &[trusted(0)])] {
            assert_eq!(finding.verdict, ClockVerdict { origin: 0, is_trusted: false });
            assert!(finding.problem.unwrap().contains("no majority"));
        }
    }
}
