//! Computes rates from two readings of the nodes' counters.
//!
//! The interval between the readings is measured separately for each node, using that node's uptime.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use outpost_proto::{
    admin::v1::{DescribeResponse, MethodTraffic, NodeTraffic, SupervisedModule, TrafficResponse},
    codes::NAMES,
    graph::{CallStats, Graph},
};

/// The codes with which a healthy module turns down a request, like an HTTP 404.
const REJECTIONS: [&str; 7] = [
    "INVALID_ARGUMENT",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "FAILED_PRECONDITION",
    "OUT_OF_RANGE",
    "PERMISSION_DENIED",
    "UNAUTHENTICATED",
];

/// Call rates and resource usage of a cluster over a time window.
#[derive(Debug, Default)]
pub(crate) struct TrafficRates {
    pub(crate) flows: Vec<CallFlow>,
    /// CPU utilization of each node, as a fraction of its available cores.
    pub(crate) cpu: BTreeMap<String, f64>,
    /// Number of WebSockets and event streams that are open on each node.
    pub(crate) sockets: BTreeMap<String, u64>,
    /// Supervision status of each module, with one entry for each node that reports on the module.
    pub(crate) supervised: BTreeMap<String, Vec<(String, SupervisedModule)>>,
    /// The live routes of each module, by pattern.
    pub(crate) live_routes: BTreeMap<String, BTreeMap<String, LiveRouteRates>>,
    /// Mean network time of remote calls to each module, in seconds.
    pub(crate) hops: BTreeMap<String, f64>,
    /// Time that calls spent waiting for capacity in each module's budget, in seconds of waiting per elapsed second.
    pub(crate) queued: BTreeMap<String, f64>,
    /// Time that each module spent waiting for its entity store, in seconds of waiting per elapsed second.
    pub(crate) stored: BTreeMap<String, f64>,
    /// Modules that blocked a shared thread during the window.
    pub(crate) stalled: BTreeSet<String>,
}

/// The open pages of a live route on all nodes, and its renders per second.
#[derive(Debug, Default, serde::Serialize)]
pub(crate) struct LiveRouteRates {
    open_pages: u64,
    renders: f64,
    failures: f64,
}

/// The calls made to a method by one caller on one node.
#[derive(Debug)]
pub(crate) struct CallFlow {
    pub(crate) from: String,
    pub(crate) module: String,
    pub(crate) method: String,
    pub(crate) trace_id: String,
    pub(crate) sum: CallRates,
}

/// Per-second rates for a group of calls.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallRates {
    /// Rate of calls by gRPC status code.
    codes: [f64; NAMES.len()],
    pub(crate) remote: f64,
    /// Latency histogram of unary calls, keyed by each bucket's lower and upper bound in microseconds.
    buckets: BTreeMap<(u64, u64), f64>,
    /// Total duration of unary calls, in seconds of call time per elapsed second.
    pub(crate) busy: f64,
    is_estimated: bool,
}

impl TrafficRates {
    /// Computes the rates between two readings.
    ///
    /// For a node that joined or restarted after `before`, the rates cover the node's entire uptime.
    pub(crate) fn between(before: &TrafficResponse, after: &TrafficResponse) -> Self {
        let mut rates = Self::default();
        let start = NodeTraffic::default();
        let mut served = BTreeMap::<&str, CallRates>::new();
        for node in &after.nodes {
            // Counters reset on restart, so the earlier reading has to come from the same process.
            let earlier = before
                .nodes
                .iter()
                .find(|it| it.name == node.name && it.started_ms == node.started_ms)
                .unwrap_or(&start);
            let window = node.uptime_us.saturating_sub(earlier.uptime_us).max(1) as f64;
            let known: HashMap<_, _> = earlier.calls.iter().chain(&earlier.served).map(|it| (key(it), it)).collect();
            let none = MethodTraffic::default();
            let sum = |now| {
                CallRates::between(known.get(&key(now)).copied().unwrap_or(&none), now, &node.bounds_us, window / 1e6)
            };
            for (calls, sum) in node.calls.iter().map(|it| (it, sum(it))).filter(|(_, sum)| sum.calls() > 0.0) {
                let MethodTraffic { from, module, method, trace_id, .. } = calls.clone();
                rates.flows.push(CallFlow { from, module, method, trace_id, sum });
            }
            for it in node.served.iter() {
                served.entry(&it.module).or_default().add(&sum(it));
            }
            let cpu = node.cpu_us.saturating_sub(earlier.cpu_us) as f64 / window / f64::from(node.cores.max(1));
            rates.cpu.insert(node.name.clone(), cpu);
            rates.sockets.insert(node.name.clone(), node.sockets);
            for module in &node.modules {
                let old = earlier.modules.iter().find(|it| it.name == module.name);
                let more = |count: fn(&SupervisedModule) -> u64| count(module).saturating_sub(old.map_or(0, count));
                *rates.queued.entry(module.name.clone()).or_default() += more(|it| it.queued_us) as f64 / window;
                *rates.stored.entry(module.name.clone()).or_default() += more(|it| it.store_us) as f64 / window;
                rates.stalled.extend(
                    (more(|it| it.stalls.iter().map(|stall| stall.total_ms).sum()) > 0).then(|| module.name.clone()),
                );
                rates.add_live_routes(old, module, window / 1e6);
                rates.supervised.entry(module.name.clone()).or_default().push((node.name.clone(), module.clone()));
            }
        }
        // Network time is the difference between the mean latency seen by callers and by the serving node.
        let sent = rates.group_by(|flow| (flow.sum.remote > 0.0).then(|| flow.module.clone()));
        let hop = |(module, sent): (String, CallRates)| {
            Some((module.clone(), (sent.mean()? - served.get(&*module)?.mean()?).max(0.0)))
        };
        Self { hops: sent.into_iter().filter_map(hop).collect(), ..rates }
    }

    fn add_live_routes(&mut self, before: Option<&SupervisedModule>, after: &SupervisedModule, seconds: f64) {
        for route in &after.live_routes {
            let old = before.and_then(|module| module.live_routes.iter().find(|it| it.route == route.route));
            let old = old.cloned().unwrap_or_default();
            let rates = self.live_routes.entry(after.name.clone()).or_default().entry(route.route.clone()).or_default();
            rates.open_pages += route.open_pages;
            rates.renders += route.renders.saturating_sub(old.renders) as f64 / seconds;
            rates.failures += route.failures.saturating_sub(old.failures) as f64 / seconds;
        }
    }

    /// Groups flows by `key` and sums each group, skipping flows for which `key` returns `None`.
    pub(crate) fn group_by<'a, K: Ord>(&'a self, key: impl Fn(&'a CallFlow) -> Option<K>) -> BTreeMap<K, CallRates> {
        let mut sums = BTreeMap::<K, CallRates>::new();
        for (key, flow) in self.flows.iter().filter_map(|flow| Some((key(flow)?, flow))) {
            sums.entry(key).or_default().add(&flow.sum);
        }
        sums
    }

    /// Returns the call rates for each pair of caller and callee.
    pub(crate) fn edges(&self) -> BTreeMap<(&str, &str), CallRates> {
        self.group_by(|flow| Some((&*flow.from, &*flow.module)))
    }

    pub(crate) fn graph(&self, program: &DescribeResponse) -> Graph {
        Graph::new(program, self.edges().into_iter().map(|(edge, sum)| (edge, sum.measured())).collect())
    }
}

fn key(calls: &MethodTraffic) -> [&str; 4] {
    [&calls.module, &calls.method, &calls.from, &calls.route]
}

impl CallRates {
    fn between(before: &MethodTraffic, after: &MethodTraffic, bounds: &[u64], seconds: f64) -> Self {
        let at = |all: &[u64], index| all.get(index).copied().unwrap_or(0_u64);
        let rate = |before, after, index: usize| at(after, index).saturating_sub(at(before, index)) as f64 / seconds;
        let codes = std::array::from_fn(|code| rate(&before.codes, &after.codes, code));
        // The last bucket is unbounded, so we use its lower bound as its upper bound too.
        let ranges = [0].iter().chain(bounds).copied().zip(bounds.iter().chain(bounds.last()).copied());
        let buckets =
            ranges.enumerate().map(|(index, range)| (range, rate(&before.durations, &after.durations, index)));
        Self {
            codes,
            remote: if after.route == "remote" { codes.iter().sum() } else { 0.0 },
            buckets: buckets.filter(|(_, rate)| *rate > 0.0).collect(),
            busy: after.sum_ns.wrapping_sub(before.sum_ns) as f64 / 1e9 / seconds,
            is_estimated: after.route == "direct",
        }
    }

    fn add(&mut self, other: &Self) {
        for (own, other) in self.codes.iter_mut().zip(other.codes) {
            *own += other;
        }
        for (range, rate) in other.buckets.iter() {
            *self.buckets.entry(*range).or_default() += rate;
        }
        self.remote += other.remote;
        self.busy += other.busy;
        self.is_estimated |= other.is_estimated;
    }

    pub(crate) fn calls(&self) -> f64 {
        self.codes.iter().sum()
    }

    /// Returns the rate of calls whose latency was recorded.
    pub(crate) fn timed(&self) -> f64 {
        self.buckets.values().sum()
    }

    pub(crate) fn mean(&self) -> Option<f64> {
        (!self.buckets.is_empty()).then(|| self.busy / self.timed())
    }

    /// Returns the rates of calls that failed for a reason other than their request, keyed by status code name.
    pub(crate) fn errors(&self) -> BTreeMap<&'static str, f64> {
        self.failures().filter(|(code, _)| !REJECTIONS.contains(code)).collect()
    }

    /// Returns the rates of calls that were rejected because of their request, keyed by status code name.
    pub(crate) fn rejections(&self) -> BTreeMap<&'static str, f64> {
        self.failures().filter(|(code, _)| REJECTIONS.contains(code)).collect()
    }

    fn failures(&self) -> impl Iterator<Item = (&'static str, f64)> {
        // Skip code 0, which is `OK`.
        NAMES.into_iter().zip(self.codes).skip(1).filter(|(_, rate)| *rate > 0.0)
    }

    /// Estimates a latency quantile by interpolating within a bucket, like Prometheus's `histogram_quantile`.
    fn quantile(&self, quantile: f64) -> Option<f64> {
        let mut left = self.timed() * quantile;
        self.buckets.iter().find_map(|(&(lower, upper), rate)| {
            let share = left / rate;
            left -= rate;
            (share <= 1.0).then(|| (lower as f64 + share * upper.saturating_sub(lower) as f64) / 1e6)
        })
    }

    pub(crate) fn measured(&self) -> CallStats {
        CallStats {
            calls_per_second: self.calls(),
            errors_per_second: self.errors().values().fold(0.0, |sum, rate| sum + rate),
            remote_per_second: self.remote,
            mean_seconds: self.mean(),
            p50_seconds: self.quantile(0.5),
            p99_seconds: self.quantile(0.99),
            estimated: self.is_estimated,
        }
    }
}
