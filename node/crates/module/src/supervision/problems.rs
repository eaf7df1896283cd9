//! Tracks a module's active problems on one node. This module performs no I/O.
//!
//! Problems are tracked per shard, but are shown to operators as a single line for the whole module. A problem is
//! resolved when its reporter clears it, when the shard leaves the node, or when a new instance of the shard starts
//! serving without having reported it again.

use std::{collections::BTreeMap, time::Duration};

use indexmap::IndexMap;
use outpost_proto::{admin::v1 as admin, id::ModuleName};

use super::{escalation::Tick, history::truncate_message};

/// How long to retain a problem for a shard that is not in the node's instance list. A new instance takes a moment to
/// appear in the list.
const UNLISTED_FOR: Duration = Duration::from_secs(1);

/// A kind of persistent problem that a restart would not fix, ordered from most to least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Problem {
    /// This version of the program cannot read the state held by other nodes. This can be reported even if the node
    /// does not host the module.
    Unreadable,
    /// The module's data belongs to another cluster, or fencing is disabled.
    Fence,
    /// The node's store is unreachable.
    StoreUnreachable,
    /// The application's connection pool cannot provide a connection.
    Pool,
    /// The node cannot receive broadcasts from a peer that is running.
    Broadcasts,
    /// Store operations are failing for some entity keys.
    Store,
    /// An entity's stored reminders cannot be decoded.
    CorruptEntity,
    /// An index cannot be built, for example because two entities have the same unique value.
    Index,
    /// A query has recently failed to read from the store or to decode an item.
    Query,
    /// The deletion of a key prefix keeps failing.
    Deletion,
    /// Dead-lettered deliveries are waiting for an operator to retry or discard them.
    DeadLetters,
    /// Deliveries are overdue, failing repeatedly, or piling up.
    Backlog,
    /// Most renders of a live route are failing.
    LivePages,
    /// An entity is close to its size limit, or an update exceeded the limit.
    LargeEntity,
    /// The module is failing its health checks and is not allowed to restart.
    Health,
    /// An index is still being built. Only queries on that index are affected.
    IndexBuild,
    /// The store is growing or slowing down without limit. The module itself is working normally.
    StoreGrowth,
}

impl Problem {
    pub(super) const ALL: &[Self] = &[
        Self::Unreadable,
        Self::Fence,
        Self::StoreUnreachable,
        Self::Pool,
        Self::Broadcasts,
        Self::Store,
        Self::CorruptEntity,
        Self::Index,
        Self::Query,
        Self::Deletion,
        Self::DeadLetters,
        Self::Backlog,
        Self::LivePages,
        Self::LargeEntity,
        Self::Health,
        Self::IndexBuild,
        Self::StoreGrowth,
    ];

    /// The problems that concern stored data or load, rather than the ability of a node to run the module.
    pub const DATA: &[Self] = &[
        Self::Pool,
        Self::Broadcasts,
        Self::Index,
        Self::Deletion,
        Self::DeadLetters,
        Self::Backlog,
        Self::LivePages,
        Self::LargeEntity,
        Self::IndexBuild,
        Self::StoreGrowth,
    ];

    /// Returns the name used in events and metric labels. These values are stable, since scripts may depend on them.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Unreadable => "unreadable-state",
            Self::Fence => "fence",
            Self::StoreUnreachable => "store-unreachable",
            Self::Pool => "connection-pool",
            Self::Broadcasts => "broadcasts",
            Self::Store => "store",
            Self::CorruptEntity => "corrupt-entity",
            Self::Index => "index",
            Self::Query => "query",
            Self::Deletion => "deletion",
            Self::DeadLetters => "dead-letters",
            Self::Backlog => "backlog",
            Self::LivePages => "live-pages",
            Self::LargeEntity => "large-entity",
            Self::Health => "health",
            Self::IndexBuild => "index-build",
            Self::StoreGrowth => "store-growth",
        }
    }

    /// Returns `false` if all of a module's shards report the same text, because they share the store and its indexes.
    fn is_specific_to_shard(self) -> bool {
        !matches!(
            self,
            Self::StoreUnreachable
                | Self::Pool
                | Self::Broadcasts
                | Self::StoreGrowth
                | Self::IndexBuild
                | Self::Query
                | Self::LivePages
        )
    }

    /// Returns the bit that represents this kind in [`ActiveProblems::mask`].
    pub(super) fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// The most recent report of a problem for one shard.
#[derive(Debug)]
struct ProblemReport {
    at: Tick,
    text: String,
    /// Whether the report was made by a previous instance of the shard.
    is_inherited: bool,
}

#[derive(Debug, Default)]
pub(super) struct ActiveProblems {
    /// The affected shards for each active problem. The inner maps are never empty.
    present: BTreeMap<Problem, BTreeMap<ModuleName, ProblemReport>>,
    /// Total number of reports for each kind of problem.
    failures: IndexMap<Problem, u64>,
}

impl ActiveProblems {
    /// Records a problem for `shard`. Returns `true` if no shard was affected by this problem before.
    pub(super) fn begin(&mut self, now: Tick, problem: Problem, shard: &ModuleName, text: &str) -> bool {
        *self.failures.entry(problem).or_default() += 1;
        let shards = self.present.entry(problem).or_default();
        let is_first = shards.is_empty();
        shards.insert(shard.clone(), ProblemReport { at: now, text: truncate_message(text), is_inherited: false });
        is_first
    }

    /// Clears a problem for `shard`. Returns the problem if no other shard is affected by it.
    pub(super) fn end(&mut self, problem: Problem, shard: &ModuleName) -> Vec<Problem> {
        if let Some(shards) = self.present.get_mut(&problem) {
            shards.remove(shard);
        }
        self.take_ended()
    }

    /// Marks the shard's existing reports as inherited, because a new instance is starting.
    pub(super) fn inherit(&mut self, shard: &ModuleName) {
        let of_instances = self.present.iter_mut().filter(|(problem, _)| **problem != Problem::Unreadable);
        for report in of_instances.filter_map(|(_, shards)| shards.get_mut(shard)) {
            report.is_inherited = true;
        }
    }

    /// Clears the problems that were only reported by previous instances of `shard`. Returns the problems that are now
    /// fully resolved.
    pub(super) fn end_inherited(&mut self, shard: &ModuleName) -> Vec<Problem> {
        for shards in self.present.values_mut() {
            if shards.get(shard).is_some_and(|report| report.is_inherited) {
                shards.remove(shard);
            }
        }
        self.take_ended()
    }

    /// Clears the problems of shards that are not in `hosted`, which must be sorted. Returns the problems that are now
    /// fully resolved.
    ///
    /// Problems under the name of the node belong to no instance, and stay.
    pub(super) fn end_elsewhere(&mut self, now: Tick, hosted: &[&ModuleName]) -> Vec<Problem> {
        for (_, shards) in self.present.iter_mut().filter(|(problem, _)| **problem != Problem::Unreadable) {
            shards.retain(|shard, report| {
                now - report.at < UNLISTED_FOR || hosted.binary_search(&shard).is_ok() || *shard == ModuleName::node()
            });
        }
        self.take_ended()
    }

    fn take_ended(&mut self) -> Vec<Problem> {
        self.present.extract_if(.., |_, shards| shards.is_empty()).map(|(problem, _)| problem).collect()
    }

    /// Returns a bitmask of the active problem kinds.
    pub(super) fn mask(&self) -> u32 {
        self.present.keys().map(|problem| problem.bit()).sum()
    }

    /// Returns the names of the active problem kinds that impair the module.
    pub(super) fn kinds(&self) -> Vec<String> {
        let impairing =
            self.present.keys().filter(|problem| !matches!(problem, Problem::IndexBuild | Problem::StoreGrowth));
        impairing.map(|problem| problem.kind().to_owned()).collect()
    }

    /// Returns one status line per active problem, starting with the most severe.
    pub(super) fn lines(&self) -> impl Iterator<Item = (Problem, String)> {
        self.present.keys().filter_map(|problem| Some((*problem, self.line(*problem)?)))
    }

    /// Returns the status line for a problem.
    ///
    /// The line always quotes the first affected shard, so that it stays stable as other shards report the same
    /// problem.
    pub(super) fn line(&self, problem: Problem) -> Option<String> {
        let shards = self.present.get(&problem)?;
        let (shard, ProblemReport { text, .. }) = shards.first_key_value()?;
        Some(match shards.len() {
            _ if !problem.is_specific_to_shard() || *shard == ModuleName::node() => text.clone(),
            1 if shard.is_shard() => format!("in shard {shard}: {text}"),
            1 => text.clone(),
            count => format!("in {count} shards, including {shard}: {text}"),
        })
    }

    /// Returns the status of every problem kind that has ever been reported.
    ///
    /// If `all` is set, kinds that have never been reported are included too, so that their metrics start at zero.
    pub(super) fn report(&self, all: bool) -> Vec<admin::SupervisedProblem> {
        let listed = Problem::ALL.iter().filter(|problem| all || self.failures.contains_key(*problem));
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
    fn shared_problem_is_one_line_until_last_shard_resolves_it() {
        let mut problems = ActiveProblems::default();
        let shards = shards(256);
        let first_reports = shards.iter().filter(|shard| problems.begin(START, Problem::Store, shard, "no connection"));
        assert_eq!(first_reports.count(), 1);
        problems.begin(START, Problem::Store, &shards[0], &"x".repeat(500));
        let lines: Vec<String> = problems.lines().map(|(_, line)| line).collect();
        assert_eq!(lines, [format!("in 256 shards, including cart/0: {}", "x".repeat(400))]);
        assert_eq!(problems.report(false)[0].failures, 257);
        for shard in &shards[1..] {
            assert_eq!(problems.end(Problem::Store, shard), []);
        }
        assert_eq!(problems.end(Problem::Store, &shards[0]), [Problem::Store]);
        assert_eq!(problems.mask(), 0);
    }

    #[test]
    fn new_instance_clears_problems_unless_reported_again() {
        let mut problems = ActiveProblems::default();
        let shard = &shards(2)[0];
        problems.begin(START, Problem::Fence, shard, "another cluster");
        problems.begin(START, Problem::CorruptEntity, shard, "key 7");
        problems.inherit(shard);
        problems.begin(START, Problem::CorruptEntity, shard, "key 7");
        assert_eq!(problems.end_inherited(shard), [Problem::Fence]);
        assert_eq!(problems.kinds(), ["corrupt-entity"]);
    }

    #[test]
    fn problem_is_resolved_when_shard_leaves() {
        let mut problems = ActiveProblems::default();
        let shards = shards(2);
        problems.begin(START, Problem::Fence, &shards[0], "stays");
        problems.begin(START, Problem::Store, &shards[1], "leaves");
        assert_eq!(
            problems.end_elsewhere(START, &[]),
            [],
            "problems of instances that are not listed yet should be retained"
        );
        assert_eq!(problems.end_elsewhere(UNLISTED_FOR, &[&shards[0]]), [Problem::Store]);
    }
}
