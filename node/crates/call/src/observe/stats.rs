//! Call metrics broken down by method and caller.
//!
//! **Invariant:** a call is only counted on the node where it originates, so summing across nodes counts each call
//! exactly once.

pub mod sample;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, OnceLock},
    time::Duration,
};

use arc_swap::ArcSwap;
use foldhash::fast::FixedState;
use opentelemetry::TraceId;
use outpost_core::{histogram::LatencyHistogram, machine::clock};
use outpost_proto::{
    graph::{CLIENTS, PROGRAM},
    id::{ModuleName, Timestamp},
};
use parking_lot::Mutex;

use super::counters::CodeCounts;

/// The caller to which a call is attributed in metrics.
#[derive(Debug, Clone)]
pub enum CallSource {
    Clients,
    /// An operator, or application code outside of any module.
    Program,
    Module(ModuleName),
}

impl CallSource {
    pub fn as_str(&self) -> &str {
        match self {
            Self::Clients => CLIENTS,
            Self::Program => PROGRAM,
            Self::Module(name) => name.as_str(),
        }
    }
}

/// How a call was dispatched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Locality {
    /// The service trait was called directly, without encoding. Only a [`sample`] of these calls is timed.
    Direct,
    /// The call was encoded and handled on this node.
    Local,
    /// The call was sent to another node.
    Remote,
}

impl Locality {
    const ALL: [Self; 3] = [Self::Direct, Self::Local, Self::Remote];

    pub fn as_str(self) -> &'static str {
        ["direct", "local", "remote"][self as usize]
    }
}

/// The metric series of a module, keyed by method path.
#[derive(Debug, Default)]
pub struct MethodMetrics(ArcSwap<HashMap<String, Vec<Arc<Series>>, FixedState>>);

impl MethodMetrics {
    #[inline]
    pub fn find(&self, path: &str, from: &str) -> Option<Arc<Series>> {
        self.0.load().get(path)?.iter().find(|series| series.from == from).cloned()
    }

    /// Returns the series for a method and caller, creating it if necessary.
    ///
    /// To keep cardinality bounded, neither name may be derived from client input.
    pub fn open(&self, path: &str, from: &str) -> Arc<Series> {
        loop {
            // Take the snapshot before the lookup, so that a series that is added in between makes the swap fail
            // instead of being duplicated.
            let known = self.0.load_full();
            if let Some(series) = self.find(path, from) {
                return series;
            }
            let mut more = (*known).clone();
            let method = path.trim_start_matches('/').to_owned();
            more.entry(path.to_owned()).or_default().push(Arc::new(Series {
                method,
                from: from.to_owned(),
                by_locality: Default::default(),
            }));
            // If another thread updated the map first, the swap fails and the loop tries again.
            self.0.compare_and_swap(&known, Arc::new(more));
        }
    }

    /// Returns the number of methods that have at least one series.
    pub(crate) fn len(&self) -> usize {
        self.0.load().len()
    }

    pub fn all(&self) -> Vec<Arc<Series>> {
        self.0.load().values().flatten().cloned().collect()
    }
}

/// Metrics for calls from one caller to one method.
#[derive(Debug)]
pub struct Series {
    pub method: String,
    pub from: String,
    by_locality: [OnceLock<Box<CallStats>>; 3],
}

impl Series {
    pub fn at(&self, locality: Locality) -> &CallStats {
        self.by_locality[locality as usize].get_or_init(Box::default)
    }

    /// Returns the statistics for each locality that has been used.
    pub fn by_locality(&self) -> impl Iterator<Item = (Locality, &CallStats)> {
        Locality::ALL.into_iter().filter_map(|locality| Some((locality, &**self.by_locality[locality as usize].get()?)))
    }
}

/// Status code counts and latencies for one locality of a series.
#[derive(Debug, Default)]
pub struct CallStats {
    pub codes: CodeCounts,
    pub durations: LatencyHistogram,
    exemplars: Mutex<BTreeMap<usize, Exemplar>>,
}

/// Links a latency histogram bucket to a recorded trace.
#[derive(Debug, Clone, Copy)]
pub struct Exemplar {
    pub trace: TraceId,
    pub took: Duration,
    pub at: Timestamp,
}

impl CallStats {
    /// Records the latency of a unary call with the given weight.
    pub(crate) fn took(&self, took: Duration, weight: u64, trace: Option<TraceId>) {
        let bucket = self.durations.add(took, weight);
        if let Some(trace) = trace {
            let exemplar = Exemplar { trace, took, at: clock::wall() };
            self.exemplars.lock().insert(bucket, exemplar);
        }
    }

    /// Returns the most recent exemplar for each bucket.
    pub fn exemplars(&self) -> BTreeMap<usize, Exemplar> {
        self.exemplars.lock().clone()
    }
}
