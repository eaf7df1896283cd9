//! Counts calls by method and caller.
//!
//! **Invariant:** only the node where a call begins counts it. So the sum over all nodes has each call once.

pub(crate) mod sample;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, OnceLock},
    time::Duration,
};

use arc_swap::ArcSwap;
use foldhash::fast::FixedState;
use opentelemetry::TraceId;
use outpost_proto::{
    graph::{CLIENTS, PROGRAM},
    id::{ModuleName, Timestamp},
};
use parking_lot::Mutex;

use super::counters::{Codes, Durations};
use crate::machine::clock;

/// The maker of a call.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    Clients,
    /// Code that is no module, or an operator.
    Program,
    Module(ModuleName),
}

impl Source {
    pub(crate) fn as_str(&self) -> &str {
        match self {
            Self::Clients => CLIENTS,
            Self::Program => PROGRAM,
            Self::Module(name) => name.as_str(),
        }
    }
}

/// The way that a call has taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Locality {
    /// The call went to the service's trait, without encoding. Only a [`sample`] of these calls is timed.
    Direct,
    /// The call ended on this node, and was encoded.
    Local,
    /// The call was carried to another node.
    Remote,
}

impl Locality {
    const ALL: [Self; 3] = [Self::Direct, Self::Local, Self::Remote];

    pub(crate) fn as_str(self) -> &'static str {
        ["direct", "local", "remote"][self as usize]
    }
}

/// The series of one module, by the path of the method.
#[derive(Debug, Default)]
pub(crate) struct MethodMetrics(ArcSwap<HashMap<String, Vec<Arc<Series>>, FixedState>>);

impl MethodMetrics {
    #[inline]
    pub(crate) fn find(&self, path: &str, from: &str) -> Option<Arc<Series>> {
        self.0.load().get(path)?.iter().find(|series| series.from == from).cloned()
    }

    /// Returns a series, and adds it if it is new. Both names must come from the program, and not from a caller.
    pub(crate) fn open(&self, path: &str, from: &str) -> Arc<Series> {
        loop {
            let known = self.0.load_full();
            if let Some(series) = self.find(path, from) {
                return series;
            }
            let mut more = (*known).clone();
            let method = path.trim_start_matches('/').to_owned();
            more.entry(path.to_owned()).or_default().push(Arc::new(Series {
                method,
                from: from.to_owned(),
                tallies: Default::default(),
            }));
            self.0.compare_and_swap(&known, Arc::new(more));
        }
    }

    /// Returns the number of methods.
    pub(crate) fn len(&self) -> usize {
        self.0.load().len()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Series>> {
        self.0.load().values().flatten().cloned().collect()
    }
}

/// The calls of one method by one caller.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) method: String,
    pub(crate) from: String,
    tallies: [OnceLock<Box<Stats>>; 3],
}

impl Series {
    pub(crate) fn at(&self, locality: Locality) -> &Stats {
        self.tallies[locality as usize].get_or_init(Box::default)
    }

    /// Returns the tallies that are in use.
    pub(crate) fn tallies(&self) -> impl Iterator<Item = (Locality, &Stats)> {
        Locality::ALL.into_iter().filter_map(|locality| Some((locality, &**self.tallies[locality as usize].get()?)))
    }
}

/// The calls of a series that took one way.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(crate) codes: Codes,
    pub(crate) durations: Durations,
    exemplars: Mutex<BTreeMap<usize, Exemplar>>,
}

/// A call whose trace was recorded.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Exemplar {
    pub(crate) trace: TraceId,
    pub(crate) took: Duration,
    pub(crate) at: Timestamp,
}

impl Stats {
    /// Counts the duration of a unary call `weight` times.
    pub(crate) fn took(&self, took: Duration, weight: u64, trace: Option<TraceId>) {
        let bucket = self.durations.add(took, weight);
        if let Some(trace) = trace {
            let exemplar = Exemplar { trace, took, at: clock::wall() };
            self.exemplars.lock().insert(bucket, exemplar);
        }
    }

    /// Returns the last exemplar of each bucket that has one.
    pub(crate) fn exemplars(&self) -> BTreeMap<usize, Exemplar> {
        self.exemplars.lock().clone()
    }
}
