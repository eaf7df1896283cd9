//! An application's call graph, as printed by `APP modules --graph` and `outpost module graph`.

mod render;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::Serialize;

use crate::admin::v1::{DescribeResponse, Subscriber};

/// Name of the pseudo-caller that represents all external clients.
pub const CLIENTS: &str = "(clients)";
/// Name of the pseudo-caller that represents operators and application code outside of any module.
pub const PROGRAM: &str = "(program)";

/// A graph of modules, with their declared dependencies and observed calls as edges.
#[derive(Debug, Clone, Serialize)]
pub struct Graph {
    /// Modules, sorted by name.
    pub modules: Vec<Vertex>,
    /// Edges, sorted by caller.
    pub edges: Vec<Edge>,
    /// Cycles among the declared dependencies. In each cycle, the first module is repeated at the end.
    pub cycles: Vec<Vec<String>>,
}

/// A module in the graph.
#[derive(Debug, Clone, Serialize)]
pub struct Vertex {
    /// The name of the module.
    pub name: String,
    /// Number of modules that declare a dependency on this module.
    pub fan_in: usize,
    /// Number of dependencies that this module declares.
    pub fan_out: usize,
}

/// A declared or observed relationship between a caller and a module.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Edge {
    /// The caller, which is a module name, [`CLIENTS`] or [`PROGRAM`].
    pub from: String,
    /// Name of the module being called.
    pub to: String,
    /// Whether the caller declares the dependency.
    pub declared: bool,
    /// Fully qualified names of the events that the caller publishes and the callee subscribes to. Subscriptions do not
    /// count as dependencies.
    pub events: Vec<String>,
    /// Call statistics, if any calls were observed.
    pub measured: Option<CallStats>,
}

impl Edge {
    /// Returns `true` if this edge is an event subscription without a declared dependency.
    fn is_subscription(&self) -> bool {
        !self.declared && !self.events.is_empty()
    }
}

/// Throughput and latency statistics for calls over a time window.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct CallStats {
    /// Total call rate.
    pub calls_per_second: f64,
    /// Rate of calls that failed, not counting rejected requests such as `NOT_FOUND`.
    pub errors_per_second: f64,
    /// Rate of calls that were sent to another node.
    pub remote_per_second: f64,
    /// Mean latency of unary calls, or `None` if there were no unary calls.
    pub mean_seconds: Option<f64>,
    /// Median latency, interpolated from histogram buckets.
    pub p50_seconds: Option<f64>,
    /// 99th percentile latency, interpolated from histogram buckets.
    pub p99_seconds: Option<f64>,
    /// Whether any of these values were estimated by sampling direct calls.
    pub estimated: bool,
}

impl Graph {
    /// Builds an application's call graph, annotated with the statistics in `measured`, which is keyed by caller and
    /// callee.
    pub fn new<'a>(program: &'a DescribeResponse, measured: BTreeMap<(&'a str, &'a str), CallStats>) -> Self {
        let mut fan_in: BTreeMap<&str, usize> = BTreeMap::new();
        let mut edges: BTreeMap<(&str, &str), Edge> = BTreeMap::new();
        let new = |from: &str, to: &str| Edge { from: from.to_owned(), to: to.to_owned(), ..Edge::default() };
        for module in &program.modules {
            let from = module.name.as_str();
            for to in &module.dependencies {
                *fan_in.entry(to).or_default() += 1;
                edges.entry((from, to)).or_insert_with(|| new(from, to)).declared = true;
            }
            for Subscriber { event, module: to, .. } in &module.subscribers {
                edges.entry((from, to)).or_insert_with(|| new(from, to)).events.push(event.clone());
            }
        }
        for ((from, to), measured) in measured {
            edges.entry((from, to)).or_insert_with(|| new(from, to)).measured = Some(measured);
        }
        let edges = edges.into_values().collect();
        let modules = program.modules.iter().map(|it| Vertex {
            name: it.name.clone(),
            fan_in: fan_in.get(&*it.name).copied().unwrap_or(0),
            fan_out: it.dependencies.len(),
        });
        Self { modules: modules.collect(), edges, cycles: program.cycles.iter().map(|it| it.modules.clone()).collect() }
    }

    /// Restricts the graph to a subset of its edges.
    ///
    /// If `callee` is set, this retains the edges through which calls can reach that module, directly or transitively.
    /// Otherwise, if `cycles` is `true`, it retains the edges that are part of a cycle.
    ///
    /// # Errors
    /// Returns an error message listing the available modules if `callee` does not exist.
    pub fn filter(self, cycles: bool, callee: Option<&String>) -> Result<Self, String> {
        let names: Vec<&str> = self.modules.iter().map(|it| &*it.name).collect();
        let callees = self.callees();
        match callee {
            Some(module) if !names.contains(&module.as_str()) => {
                Err(format!("module `{module}` not found (available modules: {})", names.join(", ")))
            }
            Some(module) => {
                Ok(self.only(|edge| edge.to == *module || path(&callees, &edge.to, module).is_some(), callee))
            }
            None if cycles => {
                let is_call = |edge: &Edge| edge.from != edge.to && !edge.is_subscription();
                Ok(self.only(|edge| is_call(edge) && path(&callees, &edge.to, &edge.from).is_some(), None))
            }
            None => Ok(self),
        }
    }

    fn callees(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut callees: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for edge in self.edges.iter().filter(|edge| !edge.is_subscription()) {
            callees.entry(edge.from.clone()).or_default().insert(edge.to.clone());
        }
        callees
    }

    fn only(mut self, keep: impl Fn(&Edge) -> bool, also: Option<&String>) -> Self {
        self.edges.retain(keep);
        let kept: BTreeSet<&String> = self.edges.iter().flat_map(|edge| [&edge.from, &edge.to]).chain(also).collect();
        self.modules.retain(|module| kept.contains(&module.name));
        self.cycles.retain(|cycle| cycle.iter().all(|module| kept.contains(module)));
        self
    }
}

/// Returns a shortest path from `from` to `to`, including both endpoints.
///
/// The path always has at least one edge, so passing the same node for both endpoints finds a cycle.
pub fn path<N: Ord + Clone>(graph: &BTreeMap<N, BTreeSet<N>>, from: &N, to: &N) -> Option<Vec<N>> {
    let mut came_from: BTreeMap<&N, &N> = BTreeMap::new();
    let mut queue = VecDeque::from([from]);
    while let Some(here) = queue.pop_front() {
        for next in graph.get(here).into_iter().flatten() {
            if next == to {
                let mut route = vec![next.clone(), here.clone()];
                let mut at = here;
                while at != from {
                    at = came_from[at];
                    route.push(at.clone());
                }
                route.reverse();
                return Some(route);
            }
            if next != from && !came_from.contains_key(next) {
                came_from.insert(next, here);
                queue.push_back(next);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::v1::Module;

    fn graph() -> Graph {
        let modules = [("a", "b"), ("b", "c"), ("c", "b end-x"), ("end-x", "")].map(|(name, calls)| Module {
            name: name.to_owned(),
            dependencies: calls.split_whitespace().map(str::to_owned).collect(),
            ..Module::default()
        });
        let local =
            CallStats { calls_per_second: 4100.0, p99_seconds: Some(0.0004), estimated: true, ..CallStats::default() };
        let remote = CallStats { remote_per_second: 4100.0, estimated: false, ..local };
        let program = DescribeResponse { modules: modules.into(), ..DescribeResponse::default() };
        Graph::new(&program, [((CLIENTS, "a"), remote), (("a", "b"), local)].into())
    }

    fn edges(graph: &Graph) -> Vec<String> {
        graph.edges.iter().map(|edge| format!("{}>{}", edge.from, edge.to)).collect()
    }

    #[test]
    fn filter_retains_only_matching_edges() {
        assert_eq!(edges(&graph().filter(true, None).unwrap()), ["b>c", "c>b"]);
        assert_eq!(edges(&graph().filter(false, Some(&"c".to_owned())).unwrap()), ["(clients)>a", "a>b", "b>c", "c>b"]);
        assert!(graph().filter(false, Some(&"d".to_owned())).unwrap_err().contains("a, b, c, end-x"));
    }

    #[test]
    fn every_format_shows_rates_and_routes() {
        let table = graph().table().split_whitespace().collect::<Vec<_>>().join(" ");
        for (text, part) in [
            (&table, "a b ~4,100 0 400 us local"),
            (&table, "(clients) a 4,100 0 400 us remote"),
            (&table, "b 2 1"),
            (&graph().mermaid(), "m__clients_ ==>|\"4,100/s, p99 400 us\"| m_a"),
            (&graph().mermaid(), "m_c -.-> m_end_x"),
            (&graph().dot(), "\"a\" -> \"b\" [label=\"~4,100/s, p99 400 us\"]"),
        ] {
            assert!(text.contains(part), "expected `{part}` in {text}");
        }
    }
}
