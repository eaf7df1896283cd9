//! Adds up the backlogs that shards and nodes report.

use std::collections::BTreeMap;

use crate::admin::v1::Backlog;

impl Backlog {
    /// Returns one backlog for each method, in the order of their paths.
    #[must_use]
    pub fn merged(parts: Vec<Self>) -> Vec<Self> {
        let mut sums: BTreeMap<String, Self> = BTreeMap::new();
        for part in parts {
            let sum = sums.entry(part.method.clone()).or_default();
            sum.method = part.method;
            sum.waiting += part.waiting;
            sum.parked += part.parked;
            sum.delivered += part.delivered;
            sum.lag_ms = sum.lag_ms.max(part.lag_ms);
            if sum.error.is_empty() {
                sum.error = part.error;
            }
        }
        sums.into_values().collect()
    }
}
