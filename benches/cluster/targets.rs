//! The comparisons that have an aim. A run ends with one table of them.

use crate::report::{Cell, hundredths};

/// The parts that have such comparisons.
pub(crate) const PARTS: [&str; 7] = ["ingress", "json", "remote", "mixed", "entities", "shards", "external"];

pub(crate) const COLUMNS: [&str; 5] = ["work", "figure", "measured", "aim", "result"];

/// A ratio to a peer in the same run, with its aim.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) work: String,
    pub(crate) metric: &'static str,
    pub(crate) measured: f64,
    pub(crate) aim: f64,
    pub(crate) more_is_better: bool,
}

impl Target {
    pub(crate) fn at_least(work: &str, metric: &'static str, measured: f64, aim: f64) -> Self {
        Self { work: work.to_owned(), metric, measured, aim, more_is_better: true }
    }

    pub(crate) fn at_most(work: &str, metric: &'static str, measured: f64, aim: f64) -> Self {
        Self { more_is_better: false, ..Self::at_least(work, metric, measured, aim) }
    }

    pub(crate) fn is_met(&self) -> bool {
        if self.more_is_better { self.measured >= self.aim } else { self.measured <= self.aim }
    }

    pub(crate) fn row(&self) -> Vec<Cell> {
        let bound = if self.more_is_better { "at least" } else { "at most" };
        let result = if self.is_met() { "met" } else { "**missed**" };
        let aim = format!("{bound} {}", self.aim);
        vec![self.work.as_str().into(), self.metric.into(), hundredths(self.measured), aim.into(), result.into()]
    }
}
