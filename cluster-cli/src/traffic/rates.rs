//! Computes rates from two readings of the nodes' counters. Each node's own clock gives its window.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use outpost_proto::{
    admin::v1::{DescribeResponse, MethodTraffic, NodeTraffic, SupervisedModule, TrafficResponse},
    codes::NAMES,
    graph::{CallStats, Graph},
};

/// The activity of a cluster in a window of time.
#[derive(Debug, Default)]
pub(crate) struct Rates {
    pub(crate) flows: Vec<Flow>,
    /// The share of its cores that each node has used.
    pub(crate) cpu: BTreeMap<String, f64>,
    /// The supervision of each module, on each node that has some.
    pub(crate) supervised: BTreeMap<String, Vec<(String, SupervisedModule)>>,
    /// The mean seconds that a call of each module spends between nodes, if it goes to another.
    pub(crate) hops: BTreeMap<String, f64>,
    /// The seconds in each second that the calls of each module have waited for its budget.
    pub(crate) queued: BTreeMap<String, f64>,
    /// The seconds in each second that each module has waited for the store of its entities.
    pub(crate) stored: BTreeMap<String, f64>,
    /// The modules that have held a thread in the window.
    pub(crate) stalled: BTreeSet<String>,
}

/// The calls of one method that one caller makes on one node.
#[derive(Debug)]
pub(crate) struct Flow {
    pub(crate) from: String,
    pub(crate) module: String,
    pub(crate) method: String,
    pub(crate) trace_id: String,
    pub(crate) sum: Sum,
}

/// Calls, all per second.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sum {
    codes: [f64; NAMES.len()],
    pub(crate) remote: f64,
    /// The unary calls, by the lower and upper bound of their durations in microseconds.
    buckets: BTreeMap<(u64, u64), f64>,
    /// The seconds that the unary calls took.
    pub(crate) busy: f64,
    is_estimated: bool,
}

impl Rates {
    /// Returns the rates since `before`. A node that is new or has restarted counts since its start.
    pub(crate) fn between(before: &TrafficResponse, after: &TrafficResponse) -> Self {
        let mut rates = Self::default();
        let start = NodeTraffic::default();
        let mut served = BTreeMap::<&str, Sum>::new();
        for node in &after.nodes {
            let earlier = before
                .nodes
                .iter()
                .find(|it| it.name == node.name && it.started_ms == node.started_ms)
                .unwrap_or(&start);
            let window = node.uptime_us.saturating_sub(earlier.uptime_us).max(1) as f64;
            let known: HashMap<_, _> = earlier.calls.iter().chain(&earlier.served).map(|it| (key(it), it)).collect();
            let none = MethodTraffic::default();
            let sum =
                |now| Sum::between(known.get(&key(now)).copied().unwrap_or(&none), now, &node.bounds_us, window / 1e6);
            for (calls, sum) in node.calls.iter().map(|it| (it, sum(it))).filter(|(_, sum)| sum.calls() > 0.0) {
                let MethodTraffic { from, module, method, trace_id, .. } = calls.clone();
                rates.flows.push(Flow { from, module, method, trace_id, sum });
            }
            for it in node.served.iter() {
                served.entry(&it.module).or_default().add(&sum(it));
            }
            let cpu = node.cpu_us.saturating_sub(earlier.cpu_us) as f64 / window / f64::from(node.cores.max(1));
            rates.cpu.insert(node.name.clone(), cpu);
            for module in &node.modules {
                let old = earlier.modules.iter().find(|it| it.name == module.name);
                let more = |count: fn(&SupervisedModule) -> u64| count(module).saturating_sub(old.map_or(0, count));
                *rates.queued.entry(module.name.clone()).or_default() += more(|it| it.queued_us) as f64 / window;
                *rates.stored.entry(module.name.clone()).or_default() += more(|it| it.store_us) as f64 / window;
                rates.stalled.extend(
                    (more(|it| it.stalls.iter().map(|stall| stall.total_ms).sum()) > 0).then(|| module.name.clone()),
                );
                rates.supervised.entry(module.name.clone()).or_default().push((node.name.clone(), module.clone()));
            }
        }
        let sent = rates.by(|flow| (flow.sum.remote > 0.0).then(|| flow.module.clone()));
        let hop = |(module, sent): (String, Sum)| {
            Some((module.clone(), (sent.mean()? - served.get(&*module)?.mean()?).max(0.0)))
        };
        Self { hops: sent.into_iter().filter_map(hop).collect(), ..rates }
    }

    /// Adds up the flows that have the same key. Flows without a key are left out.
    pub(crate) fn by<'a, K: Ord>(&'a self, key: impl Fn(&'a Flow) -> Option<K>) -> BTreeMap<K, Sum> {
        let mut sums = BTreeMap::<K, Sum>::new();
        for (key, flow) in self.flows.iter().filter_map(|flow| Some((key(flow)?, flow))) {
            sums.entry(key).or_default().add(&flow.sum);
        }
        sums
    }

    /// Returns the sum of each caller and callee.
    pub(crate) fn edges(&self) -> BTreeMap<(&str, &str), Sum> {
        self.by(|flow| Some((&*flow.from, &*flow.module)))
    }

    pub(crate) fn graph(&self, program: &DescribeResponse) -> Graph {
        Graph::new(program, self.edges().into_iter().map(|(edge, sum)| (edge, sum.measured())).collect())
    }
}

fn key(calls: &MethodTraffic) -> [&str; 4] {
    [&calls.module, &calls.method, &calls.from, &calls.route]
}

impl Sum {
    fn between(before: &MethodTraffic, after: &MethodTraffic, bounds: &[u64], seconds: f64) -> Self {
        let at = |all: &[u64], index| all.get(index).copied().unwrap_or(0_u64);
        let rate = |before, after, index: usize| at(after, index).saturating_sub(at(before, index)) as f64 / seconds;
        let codes = std::array::from_fn(|code| rate(&before.codes, &after.codes, code));
        // The last bucket has no upper bound, so its calls count at its lower one.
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

    /// Returns the rate of the calls that have a duration.
    pub(crate) fn timed(&self) -> f64 {
        self.buckets.values().sum()
    }

    pub(crate) fn mean(&self) -> Option<f64> {
        (!self.buckets.is_empty()).then(|| self.busy / self.timed())
    }

    /// Returns the rate of each error, by the name of its code.
    pub(crate) fn errors(&self) -> BTreeMap<&'static str, f64> {
        NAMES.into_iter().zip(self.codes).skip(1).filter(|(_, rate)| *rate > 0.0).collect()
    }

    /// Interpolates within a bucket, as Prometheus' `histogram_quantile` does.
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
            errors_per_second: self.codes[1..].iter().sum(),
            remote_per_second: self.remote,
            mean_seconds: self.mean(),
            p50_seconds: self.quantile(0.5),
            p99_seconds: self.quantile(0.99),
            estimated: self.is_estimated,
        }
    }
}
