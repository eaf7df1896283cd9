//! An in-memory cluster simulation for scheduler tests.
//!
//! It holds the replicated state and the observed state of each node, and mimics how nodes react to assignment changes.
#![expect(clippy::unwrap_used, reason = "this module is only used in tests")]

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::{
    id::{Incarnation, ModuleName, NodeId, Timestamp},
    protocol::ProtocolLevel,
};

use super::{MoveLimits, NodeCondition, NodeReport, Plan, RuntimeReports, SchedulingInfo, plan};
use crate::{
    assignment::{Assignment, AssignmentChange, Hosting},
    document::{Format, parse},
    spec::{HostingKind, Spec, StateClass},
    state::{Command, ModuleDeclaration, Node, Proposal, Registration, State},
};

pub fn module(name: &str) -> ModuleName {
    ModuleName::parse_shard(name).unwrap()
}

pub fn node(name: &str) -> NodeId {
    NodeId::parse(name).unwrap()
}

pub fn declared(kind: HostingKind, stateful: bool) -> ModuleDeclaration {
    let state = if stateful { StateClass::Fixed } else { StateClass::None };
    ModuleDeclaration::new(kind, state)
}

/// Creates a node record with default settings.
pub fn node_record(generation: u64, modules: BTreeMap<ModuleName, ModuleDeclaration>) -> Node {
    Node {
        generation,
        stopped_since: 0,
        lease_ms: 0,
        labels: BTreeMap::new(),
        application: "shop".to_owned(),
        version: "1".to_owned(),
        version_since: 0,
        modules: modules.into(),
        cordoned: false,
        draining: false,
        may_discard_state: false,
        left: false,
        left_at: Timestamp(0),
        protocol: ProtocolLevel::CURRENT,
        build: String::new(),
        overrides: Vec::new(),
        needs_state_check: false,
        suspicion: None,
        predecessor: None,
        refuted_at: 0,
        store_location: String::new(),
        verified_indexes: Vec::new(),
    }
}

#[derive(Debug, Clone)]
pub struct SchedulerWorld {
    pub state: State,
    pub observed: BTreeMap<NodeId, NodeReport>,
    pub ended: BTreeSet<Incarnation>,
    pub limits: MoveLimits,
    pub now: Timestamp,
    /// Modules declared by nodes that join from now on.
    pub program: BTreeMap<ModuleName, ModuleDeclaration>,
    /// Program version reported by nodes that join from now on.
    pub version: String,
    /// Log index that every node has applied, or `None` if all nodes are up to date.
    pub applied: Option<u64>,
    pub reports: RuntimeReports,
}

impl SchedulerWorld {
    /// Creates a cluster of unlabeled nodes that each declare the given modules as exclusive.
    pub fn new(nodes: &[&str], modules: &[&str]) -> Self {
        let program = modules.iter().map(|name| (module(name), declared(HostingKind::Exclusive, false))).collect();
        let mut world = Self {
            state: State::default(),
            observed: BTreeMap::new(),
            ended: BTreeSet::new(),
            limits: MoveLimits { max_rebalance_moves: 2, max_concurrent_moves: 32 },
            now: Timestamp(0),
            program,
            version: "1".to_owned(),
            applied: None,
            reports: RuntimeReports::default(),
        };
        for name in nodes {
            world.join(name, &[]);
        }
        world
    }

    pub fn command(&mut self, command: Command) {
        let proposal = Proposal::new(self.now, "test".into(), command);
        let index = self.state.index + 1;
        self.state.apply(index, &proposal).unwrap_or_else(|refused| panic!("{refused}: {proposal:?}"));
    }

    /// Adds a node to the cluster, or restarts it if it is already a member.
    pub fn join(&mut self, name: &str, labels: &[(&str, &str)]) {
        self.register(name, labels);
        if self.state.nodes[&node(name)].needs_state_check {
            self.command(Command::PassStateCheck(self.incarnation(name)));
        }
    }

    /// Registers a node without completing its state compatibility check.
    pub fn register(&mut self, name: &str, labels: &[(&str, &str)]) {
        let name = node(name);
        let generation = self.state.nodes.get(&name).map_or(1, |node| node.generation + 1);
        let record = Node {
            labels: labels.iter().map(|(label, value)| ((*label).to_owned(), (*value).to_owned())).collect(),
            version: self.version.clone(),
            ..node_record(generation, self.program.clone())
        };
        self.command(Command::Register(Registration {
            node: name.clone(),
            record,
            new_interfaces: BTreeMap::new(),
            compared: 0,
            is_only_process: true,
        }));
        let observed = NodeReport {
            avoids: BTreeMap::new(),
            cannot_start: BTreeSet::new(),
            condition: NodeCondition::Ready,
            ends: false,
            serves: BTreeSet::new(),
            failed: BTreeMap::new(),
            unfit: BTreeMap::new(),
        };
        self.observed.insert(name, observed);
    }

    pub fn set_condition(&mut self, name: &str, condition: NodeCondition) {
        self.observed.get_mut(&node(name)).unwrap().condition = condition;
    }

    /// Asks a node to shut down, which starts a drain.
    pub fn ends(&mut self, name: &str) {
        let observed = self.observed.get_mut(&node(name)).unwrap();
        observed.condition = NodeCondition::Draining;
        observed.ends = true;
    }

    pub fn fail(&mut self, name: &str, of: &str) {
        let observed = self.observed.get_mut(&node(name)).unwrap();
        observed.failed.insert(module(of), "module `cart` did not start: no database".to_owned());
        observed.serves.remove(&module(of));
    }

    pub fn cordon(&mut self, name: &str, cordoned: bool) {
        self.command(Command::Cordon { node: node(name), cordoned });
    }

    pub fn incarnation(&self, name: &str) -> Incarnation {
        Incarnation { node: node(name), generation: self.state.nodes[&node(name)].generation }
    }

    /// Expires the lease of the node's current incarnation.
    pub fn end(&mut self, name: &str) {
        let incarnation = self.incarnation(name);
        self.ended.insert(incarnation);
    }

    /// Crashes a node and expires its lease.
    pub fn crash(&mut self, name: &str) {
        self.set_condition(name, NodeCondition::Unresponsive);
        self.observed.get_mut(&node(name)).unwrap().serves.clear();
        self.end(name);
    }

    pub fn leave(&mut self, name: &str) {
        let incarnation = self.incarnation(name);
        self.command(Command::Leave(incarnation));
        self.observed.get_mut(&node(name)).unwrap().serves.clear();
    }

    pub fn apply_document(&mut self, text: &str) {
        let document = parse(text, Format::Toml, "placement.toml").unwrap_or_else(|errors| panic!("{errors:?}"));
        self.apply_spec(document.spec);
    }

    pub fn apply_spec(&mut self, spec: Spec) {
        let (expect, _) = self.state.spec();
        self.command(Command::SetSpec { expect, spec, reason: String::new() });
    }

    pub fn assignment(&mut self, name: &str, change: AssignmentChange) {
        let module = module(name);
        let expect = self.state.assignments.get(&module).map_or(0, |assignment| assignment.version);
        self.command(Command::Assignment { module, expect, change, reason: String::new() });
    }

    pub fn info(&self) -> SchedulingInfo<'_> {
        let applied = self.applied.unwrap_or(self.state.index);
        let (_, spec) = self.state.spec();
        let info =
            SchedulingInfo::new(&self.state, spec, self.now, &self.observed, self.ended.clone(), applied, self.limits);
        SchedulingInfo { reports: self.reports.clone(), ..info }
    }

    pub fn plan(&self) -> Plan {
        plan(&self.info())
    }

    /// Returns the planned changes as strings, such as `cart: assign to node-1#1`.
    pub fn changes(&self) -> Vec<String> {
        let text = |planned: &super::PlanStep| match &planned.change {
            AssignmentChange::Replicate(hosts) => {
                let hosts: Vec<&str> = hosts.iter().map(NodeId::as_str).collect();
                format!("{}: replicate on {}", planned.module, hosts.join(", "))
            }
            change => format!("{}: {change}", planned.module),
        };
        self.plan().changes.iter().map(text).collect()
    }

    /// Applies all changes in a plan.
    pub fn apply_plan(&mut self, plan: &Plan) {
        for planned in &plan.changes {
            let module = planned.module.clone();
            let expect = planned.expect;
            let change = planned.change.clone();
            self.command(Command::Assignment { module, expect, change, reason: planned.reason.clone() });
        }
    }

    fn runs(&self, incarnation: &Incarnation) -> bool {
        self.info().runs(incarnation)
    }

    /// Simulates one step of progress on every node, such as activating a module or completing a handover.
    ///
    /// Returns `true` if anything changed.
    pub fn act(&mut self) -> bool {
        let mut acted = false;
        for (name, assignment) in self.state.assignments.clone() {
            let failed = |node: &NodeId| self.observed[node].failed.contains_key(&name);
            let moved = AssignmentChange::Moved { bytes: 0, waited_us: 0 };
            let change = match &assignment.hosting {
                // Complete the handover, or revert it if the module failed on the target.
                Hosting::Exclusive { owner, from: Some(from), .. } if self.runs(owner) && self.runs(&from.process) => {
                    Some(if failed(&owner.node) { AssignmentChange::TakeBack } else { moved })
                }
                Hosting::Exclusive { owner, from: None, active: false, .. }
                    if self.runs(owner) && !failed(&owner.node) =>
                {
                    Some(AssignmentChange::Activated)
                }
                Hosting::Exclusive { active: true, moving: Some(moving), .. } if self.runs(&moving.to) => {
                    (!failed(&moving.to.node)).then_some(AssignmentChange::Handover)
                }
                _ => None,
            };
            if let Some(change) = change {
                self.assignment(name.as_str(), change);
                acted = true;
            }
            let hosts: BTreeSet<NodeId> = self.state.assignments[&name].hosts().into_iter().cloned().collect();
            for (node, observed) in &mut self.observed {
                let up = observed.condition.is_up();
                let should = up && hosts.contains(node) && !observed.failed.contains_key(&name);
                let changed = if should { observed.serves.insert(name.clone()) } else { observed.serves.remove(&name) };
                acted |= changed;
            }
        }
        acted
    }

    /// Alternates between scheduling and simulating nodes until the cluster converges, and returns all applied changes.
    pub fn settle(&mut self) -> Vec<super::PlanStep> {
        let mut changes = Vec::new();
        let bound = 60 + 6 * self.state.assignments.len().max(self.program.len());
        for _ in 0..bound {
            let plan = self.plan();
            self.apply_plan(&plan);
            let acted = self.act();
            if plan.changes.is_empty() && !acted {
                return changes;
            }
            changes.extend(plan.changes);
        }
        panic!("placement did not converge: {:#?}", self.plan());
    }

    /// Returns the hosts of a module as a comma-separated string, such as `node-1, node-2`.
    pub fn hosts(&self, name: &str) -> String {
        let assignment = self.state.assignments.get(&module(name));
        let hosts: Vec<&str> =
            assignment.map(Assignment::hosts).unwrap_or_default().into_iter().map(NodeId::as_str).collect();
        hosts.join(", ")
    }

    pub fn unplaced(&self, name: &str) -> Vec<String> {
        reasons(&self.plan().unplaced, name)
    }

    pub fn misplaced(&self, name: &str) -> Vec<String> {
        reasons(&self.plan().misplaced, name)
    }
}

fn reasons(unmet: &[super::PlacementProblem], name: &str) -> Vec<String> {
    unmet.iter().filter(|unmet| unmet.module.as_str() == name).flat_map(|unmet| unmet.reasons.clone()).collect()
}
