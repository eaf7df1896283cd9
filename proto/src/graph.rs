//! The call graph of a program: who may call whom, and who does. `APP modules --graph` and `outpost module graph` print it.

mod render;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::Serialize;

use crate::admin::v1::{DescribeResponse, Subscriber};

/// The caller that stands for all clients.
pub const CLIENTS: &str = "(clients)";
/// The caller that stands for code outside of modules, and for operators.
pub const PROGRAM: &str = "(program)";

/// Modules, and the calls between them.
#[derive(Debug, Clone, Serialize)]
pub struct Graph {
    /// The modules, in the order of their names.
    pub modules: Vec<Vertex>,
    /// The edges, in the order of their callers.
    pub edges: Vec<Edge>,
    /// Circles of declared edges, each with its first module again at its end.
    pub cycles: Vec<Vec<String>>,
}

/// A module in the graph.
#[derive(Debug, Clone, Serialize)]
pub struct Vertex {
    /// The name of the module.
    pub name: String,
    /// The number of modules that declare this one as a dependency.
    pub fan_in: usize,
    /// The number of this module's declared dependencies.
    pub fan_out: usize,
}

/// A caller and a module that it calls, or may call.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Edge {
    /// A module, [`CLIENTS`] or [`PROGRAM`].
    pub from: String,
    /// The module that is called.
    pub to: String,
    /// Whether the caller declares the dependency.
    pub declared: bool,
    /// The events of the caller that the module subscribes to, by their full names. They make no dependency.
    pub events: Vec<String>,
    /// The calls, if there were any.
    pub measured: Option<CallStats>,
}

impl Edge {
    /// Returns whether only events go this way.
    fn is_subscription(&self) -> bool {
        !self.declared && !self.events.is_empty()
    }
}

/// The figures of some calls in a window of time.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct CallStats {
    /// All calls.
    pub calls_per_second: f64,
    /// The calls that did not end with OK.
    pub errors_per_second: f64,
    /// The calls that went to another node.
    pub remote_per_second: f64,
    /// The mean duration of unary calls, if there were any.
    pub mean_seconds: Option<f64>,
    /// The median duration, interpolated in a histogram's bucket.
    pub p50_seconds: Option<f64>,
    /// The 99th percentile, interpolated likewise.
    pub p99_seconds: Option<f64>,
    /// Whether some of the figures come from the sample of direct calls.
    pub estimated: bool,
}

impl Graph {
    /// Returns the graph of a program, with the figures of each caller and callee that has some.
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

    /// Keeps the edges that answer a question: those of circles, or those by which calls reach `callee`, also through other
    /// modules.
    ///
    /// # Errors
    /// There is no such module. The text names the modules.
    pub fn filter(self, cycles: bool, callee: Option<&String>) -> Result<Self, String> {
        let names: Vec<&str> = self.modules.iter().map(|it| &*it.name).collect();
        let callees = self.callees();
        match callee {
            Some(module) if !names.contains(&module.as_str()) => {
                Err(format!("there is no module `{module}`; the modules are: {}", names.join(", ")))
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

/// Returns a shortest path of at least one edge, with both ends in it.
pub fn path<N: Ord + Clone>(graph: &BTreeMap<N, BTreeSet<N>>, from: &N, to: &N) -> Option<Vec<N>> {
    let mut came_from: BTreeMap<&N, &N> = BTreeMap::new();
    let mut queue = VecDeque::from([from]);
    while let Some(here) = queue.pop_front() {
        for next in graph.get(here).into_iter().flatten() {
            if next == to {
                let mut way = vec![next.clone(), here.clone()];
                let mut at = here;
                while at != from {
                    at = came_from[at];
                    way.push(at.clone());
                }
                way.reverse();
                return Some(way);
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
    fn questions_keep_only_their_edges() {
        assert_eq!(edges(&graph().filter(true, None).unwrap()), ["b>c", "c>b"]);
        assert_eq!(edges(&graph().filter(false, Some(&"c".to_owned())).unwrap()), ["(clients)>a", "a>b", "b>c", "c>b"]);
        assert!(graph().filter(false, Some(&"d".to_owned())).unwrap_err().contains("a, b, c, end-x"));
    }

    #[test]
    fn each_format_shows_rates_and_ways() {
        let table = graph().table().split_whitespace().collect::<Vec<_>>().join(" ");
        for (text, part) in [
            (&table, "a b ~4,100 0 400 us local"),
            (&table, "(clients) a 4,100 0 400 us between nodes"),
            (&table, "b 2 1"),
            (&graph().mermaid(), "m__clients_ ==>|\"4,100/s, p99 400 us\"| m_a"),
            (&graph().mermaid(), "m_c -.-> m_end_x"),
            (&graph().dot(), "\"a\" -> \"b\" [label=\"~4,100/s, p99 400 us\"]"),
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }
}
