//! Performance targets, which are summarized in a table at the end of each run.

use crate::report::{Cell, hundredths};

/// Names of the benchmarks that have targets. Each must match an entry in the list in `main.rs`.
pub(crate) const BENCHMARKS: [&str; 7] = ["ingress", "json", "remote", "mixed", "entities", "shards", "external"];

pub(crate) const COLUMNS: [&str; 5] = ["workload", "metric", "measured", "target", "result"];

/// A ratio to a baseline from the same run, and the value that the ratio should reach.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) workload: String,
    pub(crate) metric: &'static str,
    pub(crate) measured: f64,
    pub(crate) threshold: f64,
    pub(crate) higher_is_better: bool,
}

impl Target {
    pub(crate) fn at_least(workload: &str, metric: &'static str, measured: f64, threshold: f64) -> Self {
        Self { workload: workload.to_owned(), metric, measured, threshold, higher_is_better: true }
    }

    pub(crate) fn at_most(workload: &str, metric: &'static str, measured: f64, threshold: f64) -> Self {
        Self { higher_is_better: false, ..Self::at_least(workload, metric, measured, threshold) }
    }

    pub(crate) fn is_met(&self) -> bool {
        if self.higher_is_better { self.measured >= self.threshold } else { self.measured <= self.threshold }
    }

    pub(crate) fn row(&self) -> Vec<Cell> {
        let bound = if self.higher_is_better { "at least" } else { "at most" };
        let result = if self.is_met() { "met" } else { "**missed**" };
        let threshold = format!("{bound} {}", self.threshold);
        vec![
            self.workload.as_str().into(),
            self.metric.into(),
            hundredths(self.measured),
            threshold.into(),
            result.into(),
        ]
    }
}
