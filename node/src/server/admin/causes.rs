//! Reduces the problems of all nodes, modules and shards to one line for each cause (INV-17). Pure.
//!
//! One cause has many symptoms: a wrong store keeps each shard of each durable module off each node. So causes are collected
//! from the root upwards, and a symptom is left out if an earlier line explains it.

use std::collections::{BTreeMap, BTreeSet};

use outpost_placement::{Hosting, Node, State};
use outpost_proto::{
    admin::v1::ClusterModule,
    external::TARGET,
    id::{ModuleName, NodeId},
    shard::abbreviate,
};

use crate::{
    membership::{LeaseHealth, Member, Members, Symptom, Unready},
    supervision::Problem,
};

/// The most modules, and the most nodes, that a line names.
const MAX_NAMES: usize = 12;
/// The most reasons of the scheduler in one line. `outpost module describe` has all of them.
const MAX_REASONS: usize = 4;

/// Returns one line for each cause, root causes first. The caller reports a cluster that `lacks_majority`.
pub(super) fn lines(state: &State, members: &Members, modules: &[ClusterModule], lacks_majority: bool) -> Vec<String> {
    let mut causes = Causes::default();
    let mut store_problems = Vec::new();
    for (node, member) in members.iter().filter(|(_, member)| member.alive) {
        let Some(record) = record(state, node, member) else { continue };
        // Without a majority, nobody renews leases.
        if !lacks_majority {
            causes.add_lease(state, node, member.lease);
        }
        if let Some(problem) = state.store_problem(record) {
            let text = separate_files(state, record).unwrap_or_else(|| format!("durable modules can't run: {problem}"));
            for (module, _) in record.modules.iter().filter(|(_, declared)| declared.uses_store) {
                causes.add(Some(module.as_str()), Some(node), Identity::text(&text), &text);
            }
            store_problems.push(problem);
        } else if let Some(unready) = &member.unready {
            causes.add_unready(node, unready);
        }
    }
    for (node, member) in members.iter().filter(|(_, member)| member.alive) {
        causes.add_symptoms(state, node, member);
    }
    for module in modules {
        if module.kind == TARGET && module.moving_to.is_empty() {
            causes.add_external(module, members);
        }
        causes.add_placement(module, &store_problems);
    }
    causes.add_ejections(members, modules);
    causes.add_unreached(members, modules);
    causes.found.iter().map(Cause::line).collect()
}

/// Returns the log's record of a member, unless it has left or the record is of another process.
fn record<'a>(state: &'a State, node: &NodeId, member: &Member) -> Option<&'a Node> {
    state.nodes.get(node).filter(|record| !record.left && record.generation == member.generation)
}

/// Describes a node that has its own SQLite database, while another node has the cluster's.
fn separate_files(state: &State, record: &Node) -> Option<String> {
    let own = record.store.as_ref()?.as_ref().ok()?;
    let recorded = state.store.as_ref()?;
    let mut present = state.nodes.values().filter(|other| !other.left);
    let is_in_use = present.any(|other| matches!(&other.store, Some(Ok(store)) if store.id == recorded.id));
    (own.is_sqlite() && recorded.is_sqlite() && is_in_use).then(|| {
        format!(
            "durable modules can't run: each node has its own SQLite file, and the data is in {}, so there is no \
             failover; set `store.url` to a PostgreSQL database that all nodes reach",
            recorded.place
        )
    })
}

/// Reports with the same identity have the same cause.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    Text(String),
    /// A kind of problem of one module.
    Kind {
        module: String,
        kind: String,
    },
    StoreOutage,
}

impl Identity {
    fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    fn kind(module: &str, kind: &str) -> Self {
        Self::Kind { module: module.to_owned(), kind: kind.to_owned() }
    }

    fn of(module: &ModuleName, symptom: &Symptom) -> Self {
        match symptom.kind.as_str() {
            "" => Self::text(&symptom.text),
            kind if kind == Problem::StoreAway.kind() => Self::StoreOutage,
            kind => Self::kind(module.module(), kind),
        }
    }
}

#[derive(Debug, Default)]
struct Cause<'a> {
    /// The text of the first report.
    text: String,
    /// The affected modules and shards.
    modules: BTreeSet<&'a str>,
    /// The nodes that report this very text.
    nodes: BTreeSet<&'a str>,
    /// The nodes that report the same cause with other details.
    others: BTreeSet<&'a str>,
}

impl Cause<'_> {
    fn line(&self) -> String {
        let mut line = String::new();
        if !self.modules.is_empty() {
            // Only the shards of one module are joined without a space.
            let modules = abbreviate(self.modules.iter().copied());
            line += &format!("{}: ", list(modules.split(", ")));
        }
        if !self.nodes.is_empty() {
            line += &format!("on {}, ", list(self.nodes.iter().copied()));
        }
        line += &self.text;
        let others = list(self.others.difference(&self.nodes).copied());
        if !others.is_empty() {
            line += &format!(" (also on {others})");
        }
        line
    }
}

fn list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.collect();
    match names.split_at_checked(MAX_NAMES) {
        Some((named, rest)) if !rest.is_empty() => format!("{} and {} more", named.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[derive(Debug, Default)]
struct Causes<'a> {
    found: Vec<Cause<'a>>,
    positions: BTreeMap<Identity, usize>,
}

impl<'a> Causes<'a> {
    fn add(&mut self, module: Option<&'a str>, node: Option<&'a NodeId>, identity: Identity, text: &str) {
        let position = *self.positions.entry(identity).or_insert(self.found.len());
        if position == self.found.len() {
            self.found.push(Cause { text: text.to_owned(), ..Cause::default() });
        }
        let cause = &mut self.found[position];
        cause.modules.extend(module);
        let nodes = if cause.text == text { &mut cause.nodes } else { &mut cause.others };
        nodes.extend(node.map(NodeId::as_str));
    }

    fn add_lease(&mut self, state: &'a State, node: &'a NodeId, lease: LeaseHealth) {
        let what = match lease {
            LeaseHealth::Held => return,
            LeaseHealth::Missing => "the lease is not renewed, so exclusive modules and shards are not served",
            LeaseHealth::Unstable => "the lease keeps expiring, which interrupts exclusive modules and shards",
        };
        let text = format!("{what}; check for CPU starvation, and the network and disks of the voters");
        self.add(None, Some(node), Identity::text(&text), &text);
        for (module, assignment) in &state.assignments {
            if matches!(assignment.hosting, Hosting::Exclusive { .. }) && assignment.hosts().contains(&node) {
                self.add(Some(module.module()), Some(node), Identity::text(&text), &text);
            }
        }
    }

    fn add_unready(&mut self, node: &'a NodeId, unready: &'a Unready) {
        let error = if unready.error.is_empty() { "the first attempt has not ended" } else { &unready.error };
        match &unready.module {
            Some(module) => {
                let text = format!(
                    "the node is not ready, since the module does not start there: {error}; fix its settings, or roll back"
                );
                self.add(Some(module.as_str()), Some(node), Identity::kind(module.as_str(), Symptom::FAILED), &text);
            }
            None => {
                let text =
                    format!("the node is not ready, since it can't write to the store: {error}; check `store.url`");
                self.add(None, Some(node), Identity::text(&text), &text);
            }
        }
    }

    /// Adds the modules that calls do not reach, for a reason that no line explains yet.
    fn add_unreached(&mut self, members: &'a Members, modules: &[ClusterModule]) {
        let named = self.found.iter().flat_map(|cause| &cause.modules);
        let mut explained: BTreeSet<&str> = named.filter_map(|name| name.split('/').next()).collect();
        // A line about a module that serves, such as one for a large entity, does not explain missed calls.
        for module in modules.iter().filter(|module| matches!(module.state.as_str(), "serving" | "impaired")) {
            explained.remove(module.name.as_str());
        }
        for (node, member) in members.iter().filter(|(_, member)| member.alive) {
            for (module, trouble) in member.troubles.iter().filter(|(module, _)| !explained.contains(module.as_str())) {
                if let Some(reason) = &trouble.unreached {
                    let text = format!(
                        "calls fail before they reach the module: {reason}; see `outpost module describe MODULE`"
                    );
                    self.add(Some(module.as_str()), Some(node), Identity::text(&text), &text);
                }
            }
        }
    }

    /// Adds what a node reports about its modules.
    fn add_symptoms(&mut self, state: &State, node: &'a NodeId, member: &'a Member) {
        let storeless = record(state, node, member).filter(|record| state.store_problem(record).is_some());
        for (module, trouble) in &member.troubles {
            let declared = storeless.and_then(|record| record.modules.get(module.module()));
            if declared.is_some_and(|declared| declared.uses_store) {
                continue;
            }
            // In an outage, loads, saves and starts fail too.
            let outage = trouble.symptoms.iter().find(|symptom| symptom.kind == Problem::StoreAway.kind());
            for symptom in outage.map_or(trouble.symptoms.as_slice(), std::slice::from_ref) {
                if symptom.kind != Symptom::EJECTED {
                    self.add(Some(module.module()), Some(node), Identity::of(module, symptom), &symptom.text);
                }
            }
        }
        for (module, load) in &member.pools {
            if let Some(problem) = &load.problem {
                self.add(Some(module.as_str()), Some(node), Identity::text(problem), problem);
            }
        }
    }

    /// Adds the hosts that callers avoid, unless an outage explains that: a host passes on the errors of the modules it calls.
    fn add_ejections(&mut self, members: &'a Members, modules: &[ClusterModule]) {
        let mut hosts = modules.iter().flat_map(|module| &module.hosts);
        let has_dead_host =
            hosts.any(|host| members.iter().any(|(node, member)| node.as_str() == host.node && !member.alive));
        if has_dead_host || self.positions.contains_key(&Identity::StoreOutage) {
            return;
        }
        for (node, member) in members.iter().filter(|(_, member)| member.alive) {
            for (module, trouble) in &member.troubles {
                for symptom in trouble.symptoms.iter().filter(|symptom| symptom.kind == Symptom::EJECTED) {
                    self.add(Some(module.module()), Some(node), Identity::text(&symptom.text), &symptom.text);
                }
            }
        }
    }

    fn add_external(&mut self, module: &'a ClusterModule, members: &'a Members) {
        for (node, member) in members.iter().filter(|(_, member)| member.alive) {
            if let Some(problem) = member.externals.get(module.name.as_str()).and_then(|it| it.problem.as_ref()) {
                self.add(Some(&module.name), Some(node), Identity::kind(&module.name, TARGET), problem);
            }
        }
    }

    /// Adds the reasons why a module or its shards are not where they belong.
    fn add_placement(&mut self, module: &'a ClusterModule, store_problems: &[String]) {
        let has_failed = self.positions.contains_key(&Identity::kind(&module.name, Symptom::FAILED));
        let outage = self.positions.get(&Identity::StoreOutage).map(|position| &self.found[*position]);
        let is_in_outage = outage.is_some_and(|outage| outage.modules.contains(module.name.as_str()));
        let parts = if module.shards.is_empty() { std::slice::from_ref(module) } else { &module.shards };
        for part in parts.iter().filter(|part| !part.problems.is_empty()) {
            let lacks_store = part.problems.iter().any(|it| store_problems.iter().any(|store| it.ends_with(store)));
            let is_failing = has_failed && part.hosts.iter().any(|host| host.state != "serving");
            let waits_for_store =
                is_in_outage && part.hosts.iter().any(|host| host.state == "starting" || host.state == "failed");
            if lacks_store || is_failing || waits_for_store {
                continue;
            }
            let reasons = &part.problems[..part.problems.len().min(MAX_REASONS)];
            let text = format!("{}; see `outpost module describe MODULE`", reasons.join("; "));
            self.add(Some(&part.name), None, Identity::text(&text), &text);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::membership::Trouble;

    /// Returns the lines for reports of a node, a module, a kind and a text.
    fn merged(reports: &[[&str; 4]]) -> Vec<String> {
        let mut members = Members::new();
        for [node, module, kind, text] in reports {
            let new = Member { alive: true, ..Member::new(1, "127.0.0.1:1".parse().unwrap()) };
            let member = Arc::make_mut(members.entry(NodeId::parse(node).unwrap()).or_insert(Arc::new(new)));
            let trouble: &mut Trouble = member.troubles.entry(ModuleName::parse(module).unwrap()).or_default();
            trouble.symptoms.push(Symptom::new(kind, (*text).to_owned()));
        }
        lines(&State::default(), &members, &[], false)
    }

    #[test]
    fn store_outage_is_one_line_and_hides_its_symptoms() {
        let reports = [
            ["a", "cart", "store-unreachable", "no connection"],
            ["a", "cart", "store", "can't save"],
            ["b", "orders", "store-unreachable", "no connection"],
            ["b", "site", "ejected", "avoids a"],
        ];
        assert_eq!(merged(&reports[3..]), ["site: on b, avoids a"]);
        assert_eq!(merged(&reports), ["cart, orders: on a, b, no connection"]);
    }

    #[test]
    fn one_kind_of_problem_is_one_line_for_each_module() {
        let reports =
            [["a", "cart", "fence", "in cart/0"], ["b", "cart", "fence", "in cart/1"], ["b", "orders", "fence", "off"]];
        assert_eq!(merged(&reports), ["cart: on a, in cart/0 (also on b)", "orders: on b, off"]);
    }

    #[test]
    fn modules_that_are_unplaced_for_the_same_reasons_share_a_line() {
        let unplaced = |name: &str| ClusterModule {
            name: name.to_owned(),
            problems: vec!["a: it is cordoned".to_owned(), "b: it is draining".to_owned()],
            ..ClusterModule::default()
        };
        let cart = ClusterModule { shards: ["cart/0", "cart/1", "cart/2"].map(unplaced).into(), ..unplaced("cart") };
        assert_eq!(
            lines(&State::default(), &Members::new(), &[cart, unplaced("orders")], false),
            ["cart/0-2, orders: a: it is cordoned; b: it is draining; see `outpost module describe MODULE`"]
        );
    }
}
