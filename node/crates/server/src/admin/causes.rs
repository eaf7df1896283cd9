//! Groups the problems reported for all nodes, modules and shards into one status line per root cause (INV-17).
//!
//! A single cause can have many symptoms. For example, an unreachable store stops every shard of every durable module on every
//! node. The most fundamental causes are therefore listed first, and a symptom is
//! omitted if an earlier line already explains it. This module performs no I/O.
//!
//! The node does this rather than the CLI, so that the dashboard, `outpost status --check` and scripts see the same
//! list.

use std::collections::BTreeSet;

use indexmap::IndexMap;
use outpost_cluster::{LeaderContact, Leadership, LeaseView, Member, Members, NotReadyReason};
use outpost_core::health::{LeaseHealth, Symptom};
use outpost_module::supervision::Problem;
use outpost_placement::{Hosting, Node, State};
use outpost_proto::{
    admin::v1::ClusterModule,
    external::TARGET,
    id::{Incarnation, ModuleName, NodeId},
    shard::abbreviate,
};

/// Maximum number of modules or nodes to list in one line.
const MAX_NAMES: usize = 12;
/// Maximum number of scheduler reasons to include in one line. `outpost module describe` shows the full list.
const MAX_REASONS: usize = 4;

const ISOLATED: &str = "the node has no lease because it cannot reach the leader; allow TCP and UDP between the nodes on \
                        their `cluster.listen` ports, and check that their clocks and `cluster.secret` agree";

#[derive(Debug)]
pub(super) struct StatusLines {
    pub(super) all: Vec<String>,
    /// The subset of `all` that reports [data problems](Problem::DATA).
    pub(super) data: Vec<String>,
}

/// Returns one status line per cause, with root causes first. `me` is the node that reports them.
pub(super) fn lines(
    state: &State,
    members: &Members,
    modules: &[ClusterModule],
    me: &NodeId,
    leadership: &Leadership,
    leases: &LeaseView,
) -> StatusLines {
    let mut causes = RootCauses::default();
    causes.add_store(state, me, leadership);
    // Gossip cannot tell an isolated node from a crashed one, but its lease row can.
    for (node, member) in members.iter().filter(|(_, member)| !member.alive && !member.is_new) {
        let process = Incarnation { node: node.clone(), generation: member.generation };
        if leadership.contact == LeaderContact::Connected && leases.running_without_lease.contains(&process) {
            causes.add(None, Some(node), CauseKey::text(ISOLATED), ISOLATED);
        }
    }
    for (node, member) in members.iter().filter(|(_, member)| member.alive) {
        if member.store.instance != state.store.lineage.instance && member.lease.is_held() {
            let text = format!(
                "the node uses another copy of the store (instance {}, but this node uses {}); make `store.url` lead to \
                 the same database on all nodes",
                member.store.instance, state.store.lineage.instance
            );
            causes.add(None, Some(node), CauseKey::text(&text), &text);
        }
        // A node that has lost the store cannot register again.
        let is_expected = record(state, node, member).is_some() || member.lease == LeaseHealth::NoStore;
        if !is_expected || !state.store.is_settled() {
            continue;
        }
        causes.add_lease(state, node, member.lease);
        if let Some(unready) = &member.unready {
            causes.add_unready(node, unready);
        }
    }
    for (node, member) in members.iter().filter(|(_, member)| member.alive) {
        causes.add_symptoms(node, member);
    }
    for module in modules {
        if module.kind == TARGET && module.moving_to.is_empty() {
            causes.add_external(module, members);
        }
        causes.add_placement(module);
    }
    causes.add_ejections(members, modules);
    causes.add_unreachable(members, modules);
    let all: Vec<String> = causes.found.iter().map(RootCause::line).collect();
    let data = causes.data.iter().map(|key| all[causes.positions[key]].clone()).collect();
    StatusLines { all, data }
}

/// Returns the placement log's record for a member, or `None` if the node has left or the record belongs to a different
/// incarnation.
fn record<'a>(state: &'a State, node: &NodeId, member: &Member) -> Option<&'a Node> {
    state.nodes.get(node).filter(|record| !record.left && record.generation == member.generation)
}

/// Key used to group problem reports. Reports with equal keys are merged into one line.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum CauseKey {
    Text(String),
    /// A specific kind of problem in a specific module.
    Kind {
        module: String,
        kind: String,
    },
    StoreOutage,
    StoreGrowth,
}

impl CauseKey {
    fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    fn kind(module: &str, kind: &str) -> Self {
        Self::Kind { module: module.to_owned(), kind: kind.to_owned() }
    }

    fn of(module: &ModuleName, symptom: &Symptom) -> Self {
        match symptom.kind.as_str() {
            "" => Self::text(&symptom.text),
            kind if kind == Problem::StoreUnreachable.kind() => Self::StoreOutage,
            kind if kind == Problem::StoreGrowth.kind() => Self::StoreGrowth,
            kind if kind == Problem::Broadcasts.kind() => Self::text(&symptom.text),
            // Each node can be stuck on a different index or entity, and the operator has to fix all of them.
            kind if kind == Problem::Index.kind() => Self::text(&symptom.text),
            kind => Self::kind(module.module(), kind),
        }
    }
}

#[derive(Debug, Default)]
struct RootCause<'a> {
    /// Text of the first report received for this cause.
    text: String,
    /// The affected modules and shards.
    modules: BTreeSet<&'a str>,
    /// Nodes whose report matches `text` exactly.
    nodes: BTreeSet<&'a str>,
    /// Nodes that report the same cause with different text.
    others: BTreeSet<&'a str>,
}

impl RootCause<'_> {
    fn line(&self) -> String {
        let mut line = String::new();
        if !self.modules.is_empty() {
            // `abbreviate` joins the shards of a module without spaces, so this splits only between modules.
            let modules = abbreviate(self.modules.iter().copied());
            line += &format!("{}: ", list(modules.split(", ")));
        }
        if !self.nodes.is_empty() {
            line += &format!("on {}, ", list(self.nodes.iter().copied()));
        }
        // The command can only be completed here, because modules with the same cause are merged into one line.
        let names: BTreeSet<&str> = self.modules.iter().filter_map(|name| name.split('/').next()).collect();
        match names.first() {
            Some(name) if names.len() == 1 => {
                line += &self.text.replace("module describe MODULE`", &format!("module describe {name}`"));
            }
            _ => line += &self.text,
        }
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
struct RootCauses<'a> {
    found: Vec<RootCause<'a>>,
    positions: IndexMap<CauseKey, usize>,
    /// The causes that are data problems.
    data: BTreeSet<CauseKey>,
}

impl<'a> RootCauses<'a> {
    fn add(&mut self, module: Option<&'a str>, node: Option<&'a NodeId>, identity: CauseKey, text: &str) {
        let position = *self.positions.entry(identity).or_insert(self.found.len());
        if position == self.found.len() {
            self.found.push(RootCause { text: text.to_owned(), ..RootCause::default() });
        }
        let cause = &mut self.found[position];
        cause.modules.extend(module);
        let nodes = if cause.text == text { &mut cause.nodes } else { &mut cause.others };
        nodes.extend(node.map(NodeId::as_str));
    }

    /// Adds the problems with the store that this node knows about first hand.
    fn add_store(&mut self, state: &State, me: &'a NodeId, leadership: &Leadership) {
        if let Some(outage) = &leadership.outage {
            return self.add(None, Some(me), CauseKey::StoreOutage, outage);
        }
        let text = match (&state.store.abandoned, leadership.contact) {
            (Some(reason), _) => format!(
                "exclusive modules are stopped because the cluster has abandoned this database: {reason}; point \
                 `store.url` at the other database and restart the node, or run `outpost cluster adopt-store` to use \
                 this one and lose the changes that it lacks"
            ),
            (None, _) if state.store.recovery.is_some() => {
                "the database has restarted, failed over or been restored; exclusive modules may be paused for up to one \
                 `cluster.lease_duration`"
                    .to_owned()
            }
            (None, LeaderContact::CutOff | LeaderContact::CutOffFromMajority) => {
                return self.add(None, Some(me), CauseKey::text(ISOLATED), ISOLATED);
            }
            (None, _) if state.is_paused_as_copy() => {
                "no jobs or events run, because the database may be a copy of one that is still in use; cancel those that \
                 must not run here, and start the rest with `outpost job resume --all`"
                    .to_owned()
            }
            (None, _) => return,
        };
        self.add(None, None, CauseKey::text(&text), &text);
    }

    fn add_lease(&mut self, state: &'a State, node: &'a NodeId, lease: LeaseHealth) {
        let text = match lease {
            LeaseHealth::Held => return,
            LeaseHealth::NoStore => "exclusive modules and cron jobs are paused because the store is unreachable",
            LeaseHealth::Isolated => ISOLATED,
            LeaseHealth::Missing => {
                "exclusive modules and shards are unavailable because the node cannot renew its lease; check the node for \
                 CPU starvation, and the database for overload"
            }
            LeaseHealth::Unstable => {
                "exclusive modules and shards are intermittently unavailable because the node's lease keeps expiring; \
                 check the node for CPU starvation, and the database for overload"
            }
        };
        let key = if lease == LeaseHealth::NoStore { CauseKey::StoreOutage } else { CauseKey::text(text) };
        self.add(None, Some(node), key.clone(), text);
        for (module, assignment) in &state.assignments {
            if matches!(assignment.hosting, Hosting::Exclusive { .. }) && assignment.hosts().contains(&node) {
                self.add(Some(module.module()), Some(node), key.clone(), text);
            }
        }
    }

    fn add_unready(&mut self, node: &'a NodeId, unready: &'a NotReadyReason) {
        let error = if unready.error.is_empty() { "the first attempt is still in progress" } else { &unready.error };
        match &unready.module {
            Some(module) => {
                let text = format!(
                    "the node is not ready because the module has not started: {error}; fix the module's \
                     configuration or roll back"
                );
                self.add(Some(module.as_str()), Some(node), CauseKey::kind(module.as_str(), Symptom::FAILED), &text);
            }
            None => {
                let text = format!("the node is not ready: {error}");
                self.add(None, Some(node), CauseKey::text(&text), &text);
            }
        }
    }

    /// Adds a line for each unreachable module that is not already covered by an earlier line.
    fn add_unreachable(&mut self, members: &'a Members, modules: &[ClusterModule]) {
        let named = self.found.iter().flat_map(|cause| &cause.modules);
        let mut explained: BTreeSet<&str> = named.filter_map(|name| name.split('/').next()).collect();
        // If a module is serving, an earlier line about it (such as an oversized entity) does not explain why calls
        // fail to reach it.
        for module in modules.iter().filter(|module| matches!(module.state.as_str(), "serving" | "impaired")) {
            explained.remove(module.name.as_str());
        }
        for (node, member) in members.iter().filter(|(_, member)| member.alive) {
            for (module, health) in
                member.module_health.iter().filter(|(module, _)| !explained.contains(module.as_str()))
            {
                if let Some(reason) = &health.unreached {
                    let text = format!(
                        "calls are failing before they reach the module: {reason}; run `outpost module describe \
                         MODULE` for details"
                    );
                    self.add(Some(module.as_str()), Some(node), CauseKey::text(&text), &text);
                }
            }
        }
    }

    /// Adds the problems that a node reports for its modules.
    fn add_symptoms(&mut self, node: &'a NodeId, member: &'a Member) {
        for (module, health) in &member.module_health {
            // A store outage also makes loads, saves and starts fail, so report only the outage.
            let outage = health.symptoms.iter().find(|symptom| symptom.kind == Problem::StoreUnreachable.kind());
            for symptom in outage.map_or(health.symptoms.as_slice(), std::slice::from_ref) {
                if symptom.kind != Symptom::EJECTED {
                    self.add(Some(module.module()), Some(node), CauseKey::of(module, symptom), &symptom.text);
                }
                if Problem::DATA.iter().any(|problem| problem.kind() == symptom.kind) {
                    self.data.insert(CauseKey::of(module, symptom));
                }
            }
        }
        for (module, load) in &member.pools {
            if let Some(problem) = &load.problem {
                self.add(Some(module.as_str()), Some(node), CauseKey::text(problem), problem);
            }
        }
    }

    /// Adds a line for each host that outlier detection has ejected.
    ///
    /// Ejections are not reported while any host is down or the store is unreachable. In those situations, a healthy
    /// host can be ejected merely for passing on errors from its dependencies.
    fn add_ejections(&mut self, members: &'a Members, modules: &[ClusterModule]) {
        let mut hosts = modules.iter().flat_map(|module| &module.hosts);
        let has_dead_host =
            hosts.any(|host| members.iter().any(|(node, member)| node.as_str() == host.node && !member.alive));
        if has_dead_host || self.positions.contains_key(&CauseKey::StoreOutage) {
            return;
        }
        for (node, member) in members.iter().filter(|(_, member)| member.alive) {
            for (module, health) in &member.module_health {
                for symptom in health.symptoms.iter().filter(|symptom| symptom.kind == Symptom::EJECTED) {
                    self.add(Some(module.module()), Some(node), CauseKey::text(&symptom.text), &symptom.text);
                }
            }
        }
    }

    fn add_external(&mut self, module: &'a ClusterModule, members: &'a Members) {
        for (node, member) in members.iter().filter(|(_, member)| member.alive) {
            if let Some(problem) = member.externals.get(module.name.as_str()).and_then(|it| it.problem.as_ref()) {
                self.add(Some(&module.name), Some(node), CauseKey::kind(&module.name, TARGET), problem);
            }
        }
    }

    /// Adds the scheduler's reasons why a module or its shards are unplaced or misplaced.
    fn add_placement(&mut self, module: &'a ClusterModule) {
        let has_failed = self.positions.contains_key(&CauseKey::kind(&module.name, Symptom::FAILED));
        let outage = self.positions.get(&CauseKey::StoreOutage).map(|position| &self.found[*position]);
        let is_in_outage = outage.is_some_and(|outage| outage.modules.contains(module.name.as_str()));
        let parts = if module.shards.is_empty() { std::slice::from_ref(module) } else { &module.shards };
        for part in parts.iter().filter(|part| !part.problems.is_empty()) {
            let is_failing = has_failed && part.hosts.iter().any(|host| host.state != "serving");
            let waits_for_store =
                is_in_outage && part.hosts.iter().any(|host| host.state == "starting" || host.state == "failed");
            if is_failing || waits_for_store {
                continue;
            }
            let reasons = &part.problems[..part.problems.len().min(MAX_REASONS)];
            let text = format!("{}; run `outpost module describe MODULE` for details", reasons.join("; "));
            self.add(Some(&part.name), None, CauseKey::text(&text), &text);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use outpost_core::health::ModuleHealth;

    use super::*;

    /// Returns the status lines for a list of `[node, module, kind, text]` reports.
    fn merged(reports: &[[&str; 4]]) -> StatusLines {
        let mut members = Members::new();
        for [node, module, kind, text] in reports {
            let new = Member { alive: true, ..Member::new(1, "127.0.0.1:1".parse().unwrap()) };
            let member = Arc::make_mut(members.entry(NodeId::parse(node).unwrap()).or_insert(Arc::new(new)));
            let health: &mut ModuleHealth = member.module_health.entry(ModuleName::parse(module).unwrap()).or_default();
            health.symptoms.push(Symptom::new(kind, (*text).to_owned()));
        }
        lines_of(&members, &[])
    }

    fn lines_of(members: &Members, modules: &[ClusterModule]) -> StatusLines {
        lines(
            &State::default(),
            members,
            modules,
            &NodeId::parse("a").unwrap(),
            &Leadership::default(),
            &LeaseView::default(),
        )
    }

    #[test]
    fn data_problems_are_listed_separately() {
        let lines = merged(&[["a", "cart", "store", "cannot save"], ["a", "cart", "index-build", "50% built"]]);
        assert_eq!(lines.all, ["cart: on a, cannot save", "cart: on a, 50% built"]);
        assert_eq!(lines.data, ["cart: on a, 50% built"]);
    }

    #[test]
    fn store_outage_is_one_line_and_hides_its_symptoms() {
        let reports = [
            ["a", "cart", "store-unreachable", "no connection"],
            ["a", "cart", "store", "can't save"],
            ["b", "orders", "store-unreachable", "no connection"],
            ["b", "site", "ejected", "avoids a"],
        ];
        assert_eq!(merged(&reports[3..]).all, ["site: on b, avoids a"]);
        assert_eq!(merged(&reports).all, ["cart, orders: on a, b, no connection"]);
    }

    #[test]
    fn store_growth_is_one_line() {
        let reports = [["a", "cart", "store-growth", "no vacuum"], ["b", "orders", "store-growth", "no vacuum"]];
        assert_eq!(merged(&reports).all, ["cart, orders: on a, b, no vacuum"]);
    }

    #[test]
    fn problems_are_grouped_by_module_and_kind() {
        let reports =
            [["a", "cart", "fence", "in cart/0"], ["b", "cart", "fence", "in cart/1"], ["b", "orders", "fence", "off"]];
        assert_eq!(merged(&reports).all, ["cart: on a, in cart/0 (also on b)", "orders: on b, off"]);
    }

    #[test]
    fn unplaced_modules_with_same_reasons_share_a_line() {
        let unplaced = |name: &str| ClusterModule {
            name: name.to_owned(),
            problems: vec!["a: it is cordoned".to_owned(), "b: it is draining".to_owned()],
            ..ClusterModule::default()
        };
        let cart = ClusterModule { shards: ["cart/0", "cart/1", "cart/2"].map(unplaced).into(), ..unplaced("cart") };
        assert_eq!(
            lines_of(&Members::new(), &[cart, unplaced("orders")]).all,
            ["cart/0-2, orders: a: it is cordoned; b: it is draining; run `outpost module describe MODULE` for \
                 details"]
        );
    }
}
