//! Renders a call graph as a table, for mermaid, and for Graphviz.

use std::collections::BTreeSet;

use super::{CallStats, Edge, Graph};
use crate::text::{rate, seconds, table};

impl CallStats {
    fn calls(&self) -> String {
        format!("{}{}", if self.estimated { "~" } else { "" }, rate(self.calls_per_second))
    }

    fn route(&self) -> String {
        match (100.0 * self.remote_per_second / self.calls_per_second).ceil() as u32 {
            0 => "local".to_owned(),
            100.. => "between nodes".to_owned(),
            share => format!("{share} % between nodes"),
        }
    }

    fn label(&self) -> String {
        let errors = (self.errors_per_second > 0.0).then(|| format!(", {} errors/s", rate(self.errors_per_second)));
        let p99 = self.p99_seconds.map(|p99| format!(", p99 {}", seconds(p99)));
        format!("{}/s{}{}", self.calls(), errors.unwrap_or_default(), p99.unwrap_or_default())
    }
}

impl Edge {
    /// Returns the events, without their packages.
    fn event_names(&self) -> Option<String> {
        let names: Vec<&str> = self.events.iter().filter_map(|event| event.rsplit('.').next()).collect();
        (!names.is_empty()).then(|| format!("event {}", names.join(", ")))
    }

    fn label(&self) -> Option<String> {
        let parts: Vec<String> =
            self.event_names().into_iter().chain(self.measured.as_ref().map(CallStats::label)).collect();
        (!parts.is_empty()).then(|| parts.join(": "))
    }

    fn is_remote(&self) -> bool {
        self.measured.as_ref().is_some_and(|it| it.remote_per_second > 0.0)
    }
}

impl Graph {
    /// Renders the edges and the modules as tables for a terminal, with the circles below.
    pub fn table(&self) -> String {
        if self.modules.is_empty() {
            return "no modules call each other in a circle\n".to_owned();
        }
        let rows = self.edges.iter().map(|edge| {
            let cell = |text: fn(&CallStats) -> Option<String>| {
                edge.measured.as_ref().and_then(text).unwrap_or("-".to_owned())
            };
            let calls = cell(|it| Some(it.calls()));
            let errors = cell(|it| Some(rate(it.errors_per_second)));
            [
                edge.from.clone(),
                edge.event_names().map_or(edge.to.clone(), |events| format!("{} ({events})", edge.to)),
                calls,
                errors,
                cell(|it| it.p99_seconds.map(seconds)),
                cell(|it| Some(it.route())),
            ]
        });
        let mut text = match self.is_measured() {
            true => table(["FROM", "TO", "CALLS/S", "ERRORS/S", "P99", "ROUTE"], rows),
            false => table(["FROM", "TO"], rows.map(|[from, to, ..]| [from, to])),
        };
        if self.edges.iter().flat_map(|edge| &edge.measured).any(|it| it.estimated) {
            text += " ~ is estimated from a sample of direct calls\n";
        }
        let modules = self.modules.iter().map(|it| [it.name.clone(), it.fan_in.to_string(), it.fan_out.to_string()]);
        let cycles: String = self.cycles.iter().map(|cycle| format!("\ncircle: {}\n", cycle.join(" -> "))).collect();
        format!("{text}\n{}{cycles}", table(["MODULE", "FAN-IN", "FAN-OUT"], modules))
    }

    /// Renders a [mermaid](https://mermaid.js.org) flow chart. Calls between nodes are thick, and idle edges are dotted.
    pub fn mermaid(&self) -> String {
        // `end` is a keyword there and a dash begins an arrow, so no plain name is safe.
        let id = |name: &str| format!("m_{}", name.replace(['-', '(', ')'], "_"));
        let mut text = "graph LR\n".to_owned();
        let idle = if self.is_measured() { "-.->" } else { "-->" };
        text.extend(self.names().iter().map(|name| format!("    {}[\"{name}\"]\n", id(name))));
        text.extend(self.edges.iter().map(|edge| {
            let arrow = match &edge.measured {
                None => idle,
                Some(_) if edge.is_remote() => "==>",
                Some(_) => "-->",
            };
            let label = edge.label().map(|label| format!("|\"{label}\"|")).unwrap_or_default();
            format!("    {} {arrow}{label} {}\n", id(&edge.from), id(&edge.to))
        }));
        text
    }

    /// Renders the graph for [Graphviz](https://graphviz.org), with the lines of [`Graph::mermaid`].
    pub fn dot(&self) -> String {
        let mut text = "digraph calls {\n    rankdir=LR\n    node [shape=box]\n".to_owned();
        text.extend(self.names().iter().map(|name| format!("    \"{name}\"\n")));
        text.extend(self.edges.iter().map(|edge| {
            let mut looks = Vec::from_iter(edge.label().map(|label| format!("label=\"{label}\"")));
            looks.extend(edge.is_remote().then(|| "style=bold".to_owned()));
            looks.extend((self.is_measured() && edge.measured.is_none()).then(|| "style=dotted".to_owned()));
            let looks = if looks.is_empty() { String::new() } else { format!(" [{}]", looks.join(", ")) };
            format!("    \"{}\" -> \"{}\"{looks}\n", edge.from, edge.to)
        }));
        text + "}\n"
    }

    fn is_measured(&self) -> bool {
        self.edges.iter().any(|edge| edge.measured.is_some())
    }

    fn names(&self) -> BTreeSet<&String> {
        self.modules.iter().map(|it| &it.name).chain(self.edges.iter().map(|it| &it.from)).collect()
    }
}
