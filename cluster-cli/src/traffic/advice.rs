//! Proposes rules that keep busy calls within a node. The cluster's own plan says what a rule would move.

use outpost_proto::{
    admin::v1::{Cluster, ClusterModule, PlanResponse},
    text::{rate, seconds},
};
use toml::{Table, Value};

use super::{
    price::{Price, cores, module_of},
    rates::Rates,
};

/// The share of its cores above which a node counts as busy.
pub(crate) const BUSY: f64 = 0.7;

/// Two modules with calls between nodes.
#[derive(Debug)]
pub(crate) struct Pair<'a> {
    from: &'a ClusterModule,
    to: &'a ClusterModule,
    remote: f64,
}

/// Returns the pairs with at least `min_rate` calls a second between nodes, the busiest first.
pub(crate) fn pairs<'a>(cluster: &'a Cluster, rates: &Rates, min_rate: f64) -> Vec<Pair<'a>> {
    let find = |name: &str| cluster.modules.iter().find(|module| module.name == name);
    let busy = rates.edges().into_iter().filter(|(_, sum)| sum.remote > 0.0 && sum.remote >= min_rate);
    let mut pairs: Vec<_> = busy
        .filter_map(|((from, to), sum)| Some(Pair { from: find(from)?, to: find(to)?, remote: sum.remote }))
        .collect();
    pairs.sort_by(|a, b| b.remote.total_cmp(&a.remote));
    pairs
}

impl Pair<'_> {
    /// Returns a document with a rule that brings the two together. No rule changes a module's kind, or gathers shards.
    pub(crate) fn joined_in(&self, mut document: Table) -> Option<Table> {
        fn table<'a>(outer: &'a mut Table, key: &str) -> Option<&'a mut Table> {
            outer.entry(key).or_insert(Table::new().into()).as_table_mut()
        }
        let rules = table(table(&mut document, "module")?, &self.to.name)?;
        match (&*self.from.kind, &*self.to.kind) {
            (_, "replicated") => drop(rules.insert("replicas".to_owned(), "every".into())),
            ("exclusive", "exclusive") => {
                rules
                    .entry("with")
                    .or_insert(Value::Array(Vec::new()))
                    .as_array_mut()?
                    .push(self.from.name.clone().into());
            }
            _ => return None,
        }
        Some(document)
    }

    pub(crate) fn describe(&self) -> String {
        format!("{} and {}: {} calls a second between nodes", self.from.name, self.to.name, rate(self.remote))
    }

    /// Describes what the pair's rule saves. `before` is the price of the rules before it.
    pub(crate) fn saving(&self, before: &Price, after: &Price) -> String {
        let edge = after.edges.iter().find(|edge| edge.from == self.from.name && edge.to == self.to.name);
        let time = edge.and_then(|edge| edge.seconds).map(|time| format!("{} a call and ", seconds(-time)));
        format!("together they save {}{}", time.unwrap_or_default(), cores(after.cores - before.cores))
    }
}

/// Returns why a plan is no good advice, whatever it saves.
pub(crate) fn objection(plan: &PlanResponse, cluster: &Cluster, rates: &Rates) -> Option<String> {
    let module = |name: &str| cluster.modules.iter().find(|module| module.name == name);
    let stranded = plan.unplaced.iter().find(|it| module(&it.module).is_some_and(|module| module.problems.is_empty()));
    stranded.map(|it| format!("{}: {}", it.module, it.reasons.join("; "))).or_else(|| {
        plan.changes.iter().find_map(|change| {
            if module(module_of(change))?.state_class == "fixed" {
                return Some(format!("{} would lose its state", change.module));
            }
            let mut new = change.to.iter().filter(|node| !change.from.contains(node));
            new.find(|node| rates.cpu.get(*node).is_some_and(|cpu| *cpu > BUSY))
                .map(|node| format!("{node} is busy already"))
        })
    })
}
