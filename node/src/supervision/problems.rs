//! Keeps the problems that one module has now on one node. Pure.
//!
//! A problem belongs to a shard, and operators see one line for all shards. It ends in one of three ways: its reporter says
//! so, the shard leaves the node, or a new instance of the shard serves and has not reported it again.

use std::{collections::BTreeMap, time::Duration};

use outpost_proto::{admin::v1 as admin, id::ModuleName};

use super::{escalation::Tick, history::clip};

/// How long a problem is kept for a shard that the node does not list. A new instance is listed a moment after it begins.
const UNLISTED_FOR: Duration = Duration::from_secs(1);

/// The kinds of problems that last, and that no restart mends. The worst come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Problem {
    /// This version of the program can't read the state that other nodes have. The node need not host the module.
    Unreadable,
    /// The data belongs to another cluster, or the fence is off.
    Fence,
    /// The node's store does not answer.
    StoreAway,
    /// The store of the entities fails for some keys.
    Store,
    /// A checkpoint is not written.
    Checkpoint,
    /// The stored reminders of an entity can't be read.
    DamagedEntity,
    /// Deliveries wait for an operator.
    DeadLetters,
    /// Deliveries are late, keep failing, or are too many.
    Backlog,
    /// An entity is near its size limit, or a change has exceeded it.
    LargeEntity,
    /// The health checks of a module fail, and the module may not restart.
    Health,
}

impl Problem {
    pub(super) const ALL: &[Self] = &[
        Self::Unreadable,
        Self::Fence,
        Self::StoreAway,
        Self::Store,
        Self::Checkpoint,
        Self::DamagedEntity,
        Self::DeadLetters,
        Self::Backlog,
        Self::LargeEntity,
        Self::Health,
    ];

    /// Returns the word for events and metrics. Scripts may rely on these words.
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::Unreadable => "unreadable-state",
            Self::Fence => "fence",
            Self::StoreAway => "store-unreachable",
            Self::Store => "store",
            Self::Checkpoint => "checkpoint",
            Self::DamagedEntity => "damaged-entity",
            Self::DeadLetters => "dead-letters",
            Self::Backlog => "backlog",
            Self::LargeEntity => "large-entity",
            Self::Health => "health",
        }
    }

    /// Returns the bit of this kind in [`Problems::mask`].
    pub(super) fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// The last report of a problem of one shard.
#[derive(Debug)]
struct Report {
    at: Tick,
    text: String,
    /// Whether an earlier instance of the shard has made the report.
    is_inherited: bool,
}

#[derive(Debug, Default)]
pub(super) struct Problems {
    /// The shards that have each problem. No inner map is empty.
    present: BTreeMap<Problem, BTreeMap<ModuleName, Report>>,
    /// The number of reports of each kind.
    failures: BTreeMap<Problem, u64>,
}

impl Problems {
    /// Keeps a report. Returns whether no shard had this problem before.
    pub(super) fn begin(&mut self, now: Tick, problem: Problem, shard: &ModuleName, text: &str) -> bool {
        *self.failures.entry(problem).or_default() += 1;
        let shards = self.present.entry(problem).or_default();
        let is_first = shards.is_empty();
        shards.insert(shard.clone(), Report { at: now, text: clip(text), is_inherited: false });
        is_first
    }

    /// Ends a problem of one shard. Returns the problem if no shard has it any more.
    pub(super) fn end(&mut self, problem: Problem, shard: &ModuleName) -> Vec<Problem> {
        if let Some(shards) = self.present.get_mut(&problem) {
            shards.remove(shard);
        }
        self.take_ended()
    }

    /// Notes that a new instance of a shard begins.
    pub(super) fn inherit(&mut self, shard: &ModuleName) {
        let of_instances = self.present.iter_mut().filter(|(problem, _)| **problem != Problem::Unreadable);
        for report in of_instances.filter_map(|(_, shards)| shards.get_mut(shard)) {
            report.is_inherited = true;
        }
    }

    /// Ends the problems that only earlier instances of a shard have reported. Returns those that no shard has any more.
    pub(super) fn end_inherited(&mut self, shard: &ModuleName) -> Vec<Problem> {
        for shards in self.present.values_mut() {
            if shards.get(shard).is_some_and(|report| report.is_inherited) {
                shards.remove(shard);
            }
        }
        self.take_ended()
    }

    /// Ends the problems of the shards that are not `hosted`, a sorted list. Returns those that no shard has any more.
    pub(super) fn end_elsewhere(&mut self, now: Tick, hosted: &[&ModuleName]) -> Vec<Problem> {
        for (_, shards) in self.present.iter_mut().filter(|(problem, _)| **problem != Problem::Unreadable) {
            shards.retain(|shard, report| now - report.at < UNLISTED_FOR || hosted.binary_search(&shard).is_ok());
        }
        self.take_ended()
    }

    fn take_ended(&mut self) -> Vec<Problem> {
        self.present.extract_if(.., |_, shards| shards.is_empty()).map(|(problem, _)| problem).collect()
    }

    /// Returns the present kinds as bits.
    pub(super) fn mask(&self) -> u32 {
        self.present.keys().map(|problem| problem.bit()).sum()
    }

    /// Returns the words of the present kinds.
    pub(super) fn kinds(&self) -> Vec<String> {
        self.present.keys().map(|problem| problem.kind().to_owned()).collect()
    }

    /// Returns one line for each present kind, the worst first.
    pub(super) fn lines(&self) -> impl Iterator<Item = (Problem, String)> {
        self.present.keys().filter_map(|problem| Some((*problem, self.line(*problem)?)))
    }

    /// Describes a problem. The first shard speaks for all, so that the line does not change with each report.
    pub(super) fn line(&self, problem: Problem) -> Option<String> {
        let shards = self.present.get(&problem)?;
        let (shard, Report { text, .. }) = shards.first_key_value()?;
        Some(match shards.len() {
            // The store belongs to the node, so an outage is the same for all shards and modules.
            _ if problem == Problem::StoreAway => text.clone(),
            1 if shard.is_shard() => format!("in shard {shard}: {text}"),
            1 => text.clone(),
            count => format!("in {count} shards; in {shard}, for example: {text}"),
        })
    }

    /// Describes the kinds that were ever reported. With `all`, the others too, so that their metrics begin at 0.
    pub(super) fn report(&self, all: bool) -> Vec<admin::SupervisedProblem> {
        let listed = Problem::ALL.iter().filter(|problem| all || self.failures.contains_key(problem));
        let described = listed.map(|problem| admin::SupervisedProblem {
            kind: problem.kind().to_owned(),
            shards: self.present.get(problem).map_or(0, |shards| shards.len() as u64),
            failures: self.failures.get(problem).copied().unwrap_or_default(),
            text: self.line(*problem).unwrap_or_default(),
        });
        described.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Tick = Duration::ZERO;

    fn shards(count: u16) -> Vec<ModuleName> {
        ModuleName::parse("cart").unwrap().shards(count).collect()
    }

    #[test]
    fn problem_of_many_shards_is_one_line_and_ends_with_the_last() {
        let mut problems = Problems::default();
        let shards = shards(256);
        let beginnings = shards.iter().filter(|shard| problems.begin(START, Problem::Store, shard, "no connection"));
        assert_eq!(beginnings.count(), 1);
        problems.begin(START, Problem::Store, &shards[0], &"x".repeat(500));
        let lines: Vec<String> = problems.lines().map(|(_, line)| line).collect();
        assert_eq!(lines, [format!("in 256 shards; in cart/0, for example: {}", "x".repeat(400))]);
        assert_eq!(problems.report(false)[0].failures, 257);
        for shard in &shards[1..] {
            assert_eq!(problems.end(Problem::Store, shard), []);
        }
        assert_eq!(problems.end(Problem::Store, &shards[0]), [Problem::Store]);
        assert_eq!(problems.mask(), 0);
    }

    #[test]
    fn new_instance_keeps_only_the_problems_that_it_reports_itself() {
        let mut problems = Problems::default();
        let shard = &shards(2)[0];
        problems.begin(START, Problem::Fence, shard, "another cluster");
        problems.begin(START, Problem::DamagedEntity, shard, "key 7");
        problems.inherit(shard);
        problems.begin(START, Problem::DamagedEntity, shard, "key 7");
        assert_eq!(problems.end_inherited(shard), [Problem::Fence]);
        assert_eq!(problems.kinds(), ["damaged-entity"]);
    }

    #[test]
    fn problem_ends_when_its_shard_has_left() {
        let mut problems = Problems::default();
        let shards = shards(2);
        problems.begin(START, Problem::Fence, &shards[0], "stays");
        problems.begin(START, Problem::Store, &shards[1], "leaves");
        assert_eq!(problems.end_elsewhere(START, &[]), [], "the node may not list a new instance yet");
        assert_eq!(problems.end_elsewhere(UNLISTED_FOR, &[&shards[0]]), [Problem::Store]);
    }
}
