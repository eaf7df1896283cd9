//! Checks INV-33: a running node admits calls to the replicated modules that it hosts, whatever has happened to the other
//! nodes or to the store.
//!
//! A node also keeps hosting a module that runs on every node, unless the others had a reason to think that it was dead.

use crate::{
    book,
    replicas::{PAGE, REPLICATED},
};

/// Time allowed for a node to start a module that it has been assigned, in milliseconds.
const START_MS: u64 = 1000;
/// Time for which an eviction can still arrive after a node was out of touch, in milliseconds.
const EVICTION_MS: u64 = 10_000;

/// The status of a replicated module on one node at one instant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaSample {
    /// Whether the node's own view of the placement lists it as a host.
    pub is_host: bool,
    /// Whether the node would admit a call.
    pub admits: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct Replica {
    /// Whether the module admitted calls in the previous sample.
    admitted: bool,
    /// Number of consecutive samples in which the node was a host, but the module had not started.
    starting_ms: u64,
}

/// The history of the replicated modules in one process.
#[derive(Debug, Default)]
pub struct Availability {
    replicas: [Replica; REPLICATED.len()],
    /// The last time at which the process was paused or could not reach the store.
    out_of_touch_ms: Option<u64>,
}

impl Availability {
    /// Records that the other nodes can't tell at the moment whether the process is running.
    pub fn note_out_of_touch(&mut self) {
        self.out_of_touch_ms = Some(book::now_ms());
    }

    /// Checks a sample of a process that is neither paused nor shutting down. Must be called once per millisecond.
    pub fn check(&mut self, node: &str, samples: [ReplicaSample; REPLICATED.len()]) {
        let may_be_evicted = self.out_of_touch_ms.is_some_and(|at| book::now_ms() - at < EVICTION_MS);
        for (((module, _), replica), sample) in REPLICATED.into_iter().zip(&mut self.replicas).zip(samples) {
            let has_stopped = replica.admitted && !sample.admits;
            replica.admitted = sample.admits;
            replica.starting_ms = if sample.is_host && !sample.admits { replica.starting_ms + 1 } else { 0 };
            if sample.is_host && (has_stopped || replica.starting_ms > START_MS) {
                book::violation(
                    "INV-33, closed replica",
                    format!("{node} hosts `{module}`, but admits no calls to it"),
                );
            } else if has_stopped && module == PAGE && !may_be_evicted {
                let text = format!("{node} has stopped hosting `{module}`, which should run on every node");
                book::violation("INV-33, lost replica", text);
            }
        }
    }
}
