//! Renders a call graph as a text table, a Mermaid flowchart or a Graphviz graph.

use std::collections::BTreeSet;

use super::{CallStats, Edge, Graph};
use crate::text::{rate, seconds, table};

impl CallStats {
    fn calls(&self) -> String {
        format!("{}{}", if self.estimated { "~" } else { "" }, rate(self.calls_per_second))
    }

    fn route(&self) -> String {
        // Round up so that an edge with any remote calls is never labeled as local.
        match (100.0 * self.remote_per_second / self.calls_per_second).ceil() as u32 {
            0 => "local".to_owned(),
            100.. => "remote".to_owned(),
            share => format!("{share}% remote"),
        }
    }

    fn label(&self) -> String {
        let errors = (self.errors_per_second > 0.0).then(|| format!(", {} errors/s", rate(self.errors_per_second)));
        let p99 = self.p99_seconds.map(|p99| format!(", p99 {}", seconds(p99)));
        format!("{}/s{}{}", self.calls(), errors.unwrap_or_default(), p99.unwrap_or_default())
    }
}

impl Edge {
    /// Formats the edge's event names without their package prefix, or returns `None` if there are no events.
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
    /// Renders the edges and modules as text tables, followed by a list of dependency cycles.
    pub fn table(&self) -> String {
        // The graph is empty when it was filtered for cycles and there are none.
        if self.modules.is_empty() {
            return "no dependency cycles found\n".to_owned();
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
            text += " values marked ~ are estimated by sampling direct calls\n";
        }
        let modules = self.modules.iter().map(|it| [it.name.clone(), it.fan_in.to_string(), it.fan_out.to_string()]);
        let cycles: String = self.cycles.iter().map(|cycle| format!("\ncycle: {}\n", cycle.join(" -> "))).collect();
        format!("{text}\n{}{cycles}", table(["MODULE", "FAN-IN", "FAN-OUT"], modules))
    }

    /// Renders a [Mermaid](https://mermaid.js.org) flowchart. Edges with remote calls are bold, and idle edges are
    /// dotted.
    pub fn mermaid(&self) -> String {
        // Module names can't be used as IDs directly, because `end` is a Mermaid keyword and a dash starts an arrow.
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

    /// Renders the graph in [Graphviz](https://graphviz.org) DOT format, using the same edge styles as
    /// [`Graph::mermaid`].
    pub fn dot(&self) -> String {
        let mut text = "digraph calls {\n    rankdir=LR\n    node [shape=box]\n".to_owned();
        text.extend(self.names().iter().map(|name| format!("    \"{name}\"\n")));
        text.extend(self.edges.iter().map(|edge| {
            let mut attributes = Vec::from_iter(edge.label().map(|label| format!("label=\"{label}\"")));
            attributes.extend(edge.is_remote().then(|| "style=bold".to_owned()));
            attributes.extend((self.is_measured() && edge.measured.is_none()).then(|| "style=dotted".to_owned()));
            let attributes =
                if attributes.is_empty() { String::new() } else { format!(" [{}]", attributes.join(", ")) };
            format!("    \"{}\" -> \"{}\"{attributes}\n", edge.from, edge.to)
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
