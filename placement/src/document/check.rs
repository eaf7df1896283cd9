//! Checks whether a document can be put in force with the modules and nodes that there are now.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::id::{ModuleName, NodeId};

use super::{Document, Fault, MAX_FAULTS, in_order, kinds, meant};
use crate::{
    scheduler::{Facts, NodeFacts, Obstacle, Standing, missing_label, satisfies},
    spec::{Count, EffectiveRules, Kind, KindName, Origin, Pin, Rules},
    state::ModuleDeclaration,
};

/// The number of nodes that a fault names.
const NAMED: usize = 10;

/// Returns all faults of a document, those found while reading included, in the order of their lines. Only the facts
/// about nodes, modules and the time count, not the spec and the assignments.
///
/// A ready node counts as a possible host. A cordoned node does, too: it keeps what it has, and a cordon must not prevent
/// the placement from being put in force again.
pub fn check(document: &Document, facts: &Facts<'_>) -> Vec<Fault> {
    let mut check = Check { document, facts, faults: Vec::new(), of_default: BTreeMap::new() };
    check.rules("default", None, &document.spec.default);
    // The search for similar names is expensive, so it stops after enough faults.
    for (module, rules) in &document.spec.modules {
        if check.faults.len() > MAX_FAULTS {
            break;
        }
        check.rules(&format!("module.{module}"), Some(module), rules);
    }
    let effective: BTreeMap<&ModuleName, EffectiveRules> = facts
        .declared
        .iter()
        .map(|(module, declared)| (module, document.spec.effective(module, declared, facts.now)))
        .collect();
    for (module, rules) in effective
        .iter()
        .filter(|(_, rules)| rules.external.is_none() && matches!(rules.kind, Kind::Exclusive | Kind::Replicated(_)))
    {
        check.effective(module, rules, &effective);
    }
    check.finish()
}

struct Check<'a> {
    document: &'a Document,
    facts: &'a Facts<'a>,
    faults: Vec<Fault>,
    /// The faults that each rule of the default causes in modules: the first module's problem, and the number of such
    /// modules.
    of_default: BTreeMap<&'static str, (String, usize)>,
}

impl Check<'_> {
    fn fault(&mut self, rule: &str, problem: impl Into<String>) {
        let line = self.document.line(rule);
        self.faults.push(Fault {
            name: self.document.name.clone(),
            line,
            rule: rule.to_owned(),
            problem: problem.into(),
        });
    }

    /// Adds a fault of a module's rule, at the place where the rule was given.
    fn fault_of(&mut self, module: &ModuleName, rule: &'static str, from: Origin, problem: String) {
        match from {
            Origin::Module => self.fault(&format!("module.{module}.{rule}"), problem),
            Origin::Default => {
                let (_, modules) = self.of_default.entry(rule).or_insert((format!("module {module}: {problem}"), 0));
                *modules += 1;
            }
            // Nobody asked for the rule in this document.
            Origin::Registration => {}
        }
    }

    fn finish(mut self) -> Vec<Fault> {
        // If a section could not be read in full, other faults of the section may be wrong. The check leaves them out.
        let section =
            |rule: &str| rule.split('.').take(if rule.starts_with("module.") { 2 } else { 1 }).collect::<String>();
        let unread: BTreeSet<String> = self.document.unread.iter().map(|fault| section(&fault.rule)).collect();
        if !unread.is_empty() {
            self.of_default.clear();
        }
        self.faults.retain(|fault| !unread.contains(&section(&fault.rule)));
        self.faults.extend(self.document.unread.iter().cloned());
        for (rule, (problem, modules)) in std::mem::take(&mut self.of_default) {
            let others = match modules {
                0 | 1 => String::new(),
                modules => format!(" (and {} other modules)", modules - 1),
            };
            self.fault(&format!("default.{rule}"), format!("{problem}{others}"));
        }
        in_order(self.faults, &self.document.name)
    }

    fn unknown_module(&mut self, rule: &str, name: &ModuleName) {
        let remedy = meant(name.as_str(), self.facts.declared.keys().map(ModuleName::as_str));
        self.fault(rule, format!("no program in the cluster has a module `{name}`; {remedy}"));
    }

    /// Checks the rules of a section, without those that it gets from elsewhere.
    fn rules(&mut self, section: &str, module: Option<&ModuleName>, rules: &Rules) {
        if let Some(name) = module
            && !self.facts.declared.contains_key(name)
        {
            self.unknown_module(section, name);
        }
        for (rule, others) in [("affinity", &rules.with), ("anti_affinity", &rules.apart)] {
            let path = format!("{section}.{rule}");
            for other in others.iter().flatten() {
                if Some(other) == module {
                    self.fault(&path, "it names the module itself; delete it there");
                } else if !self.facts.declared.contains_key(other) {
                    self.unknown_module(&path, other);
                } else if self.facts.shards.is_split(other.as_str())
                    && (rule == "affinity" || module.is_some_and(|module| self.facts.shards.is_split(module.as_str())))
                {
                    self.fault(
                        &path,
                        format!("`{other}` is sharded over many nodes; use `require` with labels instead"),
                    );
                }
            }
        }
        let declared = module.and_then(|module| self.facts.declared.get(module));
        if declared.is_some() == module.is_some() {
            for (key, problem) in kinds::faults(rules, declared) {
                self.fault(&format!("{section}.{key}"), problem);
            }
        }
        // A pool's machines come when it wants them, and an external module needs none.
        if matches!(rules.kind, Some(KindName::External | KindName::Pool)) {
            return;
        }
        for (label, value) in rules.require.iter().flatten() {
            self.label(&format!("{section}.require"), label, Some(value));
        }
        if let Some(label) = &rules.spread {
            self.label(&format!("{section}.spread"), label, None);
        }
        if let Some(pin) = &rules.pin {
            self.pin(&format!("{section}.pin"), module, pin);
        }
        if let Some(declared) = declared {
            self.kind(section, rules, declared);
        }
    }

    fn kind(&mut self, section: &str, rules: &Rules, declared: &ModuleDeclaration) {
        if declared.sharding.is_some() && rules.kind == Some(KindName::Replicated) {
            self.fault(
                &format!("{section}.kind"),
                "the module is sharded, so it can't be replicated; add nodes to spread it",
            );
        } else if declared.state.is_some() && rules.kind == Some(KindName::Replicated) {
            let problem = "a second host would not see the module's state; let `kind` be \"exclusive\", or register the module with \
                           `.stateless()` if it has none";
            self.fault(&format!("{section}.kind"), problem);
        }
        let asked = rules.kind.or(self.document.spec.default.kind);
        let exclusive = asked.unwrap_or(declared.kind.name()) == KindName::Exclusive || declared.state.is_some();
        // A section that itself says that the module is exclusive was refused when it was read.
        if exclusive && rules.replicas.is_some() && rules.kind.is_none() {
            let from = if asked.is_some() { "the default says so" } else { "its registration says so" };
            let remedy = if declared.state.is_some() {
                "delete `replicas`"
            } else {
                "add `kind = \"replicated\"`, or delete `replicas`"
            };
            self.fault(
                &format!("{section}.replicas"),
                format!("the module is exclusive ({from}), with one host; {remedy}"),
            );
        }
        if exclusive && rules.spread.is_some() {
            let problem = "the module is exclusive: there is one host, and nothing to spread; delete `spread`";
            self.fault(&format!("{section}.spread"), problem);
        }
    }

    /// Checks that some node has a label. If none has, the label is a mistake, or asks for a node that has not joined yet.
    fn label(&mut self, rule: &str, label: &str, value: Option<&str>) {
        let nodes = || self.facts.nodes.values().filter(|node| node.standing != Standing::Left);
        let values: BTreeSet<&str> = nodes().filter_map(|node| node.labels.get(label)).map(String::as_str).collect();
        let problem = match value {
            _ if values.is_empty() => {
                let labels: BTreeSet<&str> = nodes().flat_map(|node| node.labels.keys()).map(String::as_str).collect();
                let remedy = if labels.is_empty() {
                    "none has any label; give it to a node".to_owned()
                } else {
                    meant(label, labels)
                };
                format!("no node has a label `{label}`; {remedy}")
            }
            Some(value) if !values.iter().any(|has| satisfies(has, value)) => {
                format!("no node has {label} = \"{value}\"; the nodes have {}", Vec::from_iter(values).join(", "))
            }
            _ => return,
        };
        self.fault(rule, problem);
    }

    fn pin(&mut self, rule: &str, module: Option<&ModuleName>, pin: &Pin) {
        if !pin.holds(self.facts.now) {
            let expires = pin.expires.map(|expires| expires.to_string()).unwrap_or_default();
            self.fault(rule, format!("it expired at {expires}; delete it, or let it expire later"));
        }
        match self.facts.nodes.get(&pin.node) {
            Some(node) if node.standing == Standing::Left => {
                self.fault(rule, format!("node `{}` has left; pin it to one that is there", pin.node));
            }
            Some(node) => {
                if let Some(module) = module.filter(|module| self.facts.declared.contains_key(*module))
                    && !node.has_code(module)
                {
                    let problem =
                        format!("the program of node `{}` has no module `{module}`; pin it to another", pin.node);
                    self.fault(rule, problem);
                }
            }
            None => {
                let remedy = meant(pin.node.as_str(), self.facts.nodes.keys().map(NodeId::as_str));
                self.fault(rule, format!("there is no node `{}`; {remedy}", pin.node));
            }
        }
    }

    /// Checks the rules that hold for a module: its own, and the default's.
    fn effective(&mut self, module: &ModuleName, rules: &EffectiveRules, all: &BTreeMap<&ModuleName, EffectiveRules>) {
        let from = &rules.origins;
        if from.kept_exclusive && from.kind == Origin::Default {
            let problem = format!(
                "a second host would not see its state; write `kind = \"exclusive\"` in [module.{module}], or register it with \
                 `.stateless()` if it has none"
            );
            self.fault_of(module, "kind", Origin::Default, problem);
        }
        if let (Some(pin), Kind::Replicated(count)) = (&rules.pin, rules.kind)
            && count != Count::Exactly(1)
        {
            let hosts = match count {
                Count::Every => "every node".to_owned(),
                Count::Exactly(count) => format!("{count} nodes"),
            };
            let problem = format!(
                "it binds the module to the one node {}, and the module is replicated on {hosts}; \
                 let `kind` be \"exclusive\", or choose its hosts with `require`",
                pin.node
            );
            self.fault(&format!("module.{module}.pin"), problem);
        }
        for other in rules.with.intersection(&rules.apart) {
            let (rule, origin) =
                if from.apart == Origin::Module { ("anti_affinity", from.apart) } else { ("affinity", from.with) };
            let problem = format!("`affinity` and `anti_affinity` both name `{other}`; delete it in one of the two");
            self.fault_of(module, rule, origin, problem);
        }
        if let Some(pin) = &rules.pin {
            self.pinned(module, rules, pin, all);
        }
        if self.possible(module, rules) {
            self.companions(module, rules, all);
        }
    }

    /// Checks that a pin contradicts no rule and no other pin.
    fn pinned(
        &mut self,
        module: &ModuleName,
        rules: &EffectiveRules,
        pin: &Pin,
        all: &BTreeMap<&ModuleName, EffectiveRules>,
    ) {
        let path = format!("module.{module}.pin");
        if let Some(missing) =
            self.facts.nodes.get(&pin.node).and_then(|node| missing_label(&rules.require, &node.labels))
        {
            let problem =
                format!("node `{}` is not what `require` asks for: {missing}; change one of the two", pin.node);
            self.fault(&path, problem);
        }
        let pin_of = |other: &ModuleName| all.get(other).and_then(|other| other.pin.as_ref());
        for other in &rules.with {
            if let Some(others) = pin_of(other).filter(|others| others.node != pin.node) {
                let problem = format!(
                    "it must share its node with {other}, which is pinned to {}; pin both to one node, or change `affinity`",
                    others.node
                );
                self.fault(&path, problem);
            }
        }
        for other in &rules.apart {
            if pin_of(other).is_some_and(|others| others.node == pin.node) {
                let problem = format!(
                    "it must not share its node with {other}, which is pinned to {} as well; pin one of them elsewhere",
                    pin.node
                );
                self.fault(&path, problem);
            }
        }
    }

    /// Returns the nodes that may host a module by its rules, however full they are, and the obstacles of the other nodes.
    fn against(&self, module: &ModuleName, rules: &EffectiveRules) -> (Vec<&NodeId>, Vec<String>) {
        let mut may = Vec::new();
        let mut against = Vec::new();
        for (name, node) in &self.facts.nodes {
            match obstacle(module, rules, node) {
                None => may.push(name),
                // A node that has left needs no reason.
                Some(Obstacle::Left) => {}
                Some(obstacle) => against.push(format!("{name}: {obstacle}")),
            }
        }
        if against.len() > NAMED {
            let more = against.len() - NAMED;
            against.truncate(NAMED);
            against.push(format!("and {more} others"));
        }
        (may, against)
    }

    /// Returns whether there are enough nodes for the module's own rules, and reports a fault if not.
    fn possible(&mut self, module: &ModuleName, rules: &EffectiveRules) -> bool {
        let (may, against) = self.against(module, rules);
        let against = if against.is_empty() { "there are no other nodes".to_owned() } else { against.join(", ") };
        let from = &rules.origins;
        if may.is_empty() {
            // A label or a node that does not exist was reported already.
            if from.require != Origin::Registration && !rules.require.is_empty() && self.labels_exist(rules) {
                let problem = format!("no node can host it: {against}; change `require`, or the labels of a node");
                self.fault_of(module, "require", from.require, problem);
            }
            return false;
        }
        if let Kind::Replicated(Count::Exactly(count)) = rules.kind
            && rules.pin.is_none()
            && usize::from(count) > may.len()
        {
            let problem = format!(
                "{count} hosts are asked for, and {} can host it ({against}); ask for {} at the most, or add nodes",
                nodes(may.len()),
                may.len()
            );
            self.fault_of(module, "replicas", from.replicas, problem);
            return false;
        }
        true
    }

    fn labels_exist(&self, rules: &EffectiveRules) -> bool {
        let there = |(label, value): (&String, &String)| {
            self.facts.nodes.values().any(|node| {
                node.standing != Standing::Left && node.labels.get(label).is_some_and(|has| satisfies(has, value))
            })
        };
        rules.require.iter().all(there)
    }

    /// Checks that the modules that must be beside this module can be there.
    fn companions(&mut self, module: &ModuleName, rules: &EffectiveRules, all: &BTreeMap<&ModuleName, EffectiveRules>) {
        let hosts = |kind| match kind {
            Kind::Exclusive => Some(1),
            Kind::Replicated(Count::Exactly(count)) | Kind::Pool { hosts: count, .. } => Some(count),
            Kind::Replicated(Count::Every) | Kind::External => None,
        };
        for other in &rules.with {
            let Some(others) = all.get(other).filter(|others| others.external.is_none()) else { continue };
            if let Some(own) = hosts(rules.kind)
                && let Some(theirs) = hosts(others.kind)
                && own > theirs
            {
                let problem = format!(
                    "each of its {own} hosts must have {other} as well, which has {theirs}; ask for more of {other}, or \
                     for fewer hosts"
                );
                self.fault_of(module, "affinity", rules.origins.with, problem);
                continue;
            }
            let (mine, _) = self.against(module, rules);
            let (theirs, _) = self.against(other, others);
            let both = mine.iter().filter(|node| theirs.contains(node)).count();
            if both == 0 && !theirs.is_empty() && (rules.pin.is_none() || others.pin.is_none()) {
                let problem = format!(
                    "no node can host both it and {other}: it can be on {}, and {other} on {}; change `require` or `pin` \
                     of one of them",
                    names(&mine),
                    names(&theirs)
                );
                self.fault_of(module, "affinity", rules.origins.with, problem);
            }
        }
    }
}

/// Returns the obstacle that the rules of a module see in a node. A cordon is none, since it is temporary.
fn obstacle<'r>(module: &ModuleName, rules: &'r EffectiveRules, node: &'r NodeFacts) -> Option<Obstacle<'r>> {
    let program = (!node.has_code(module)).then_some(Obstacle::NoSuchModule);
    node.standing.obstacle().or(program).or_else(|| missing_label(&rules.require, &node.labels))
}

fn nodes(count: usize) -> String {
    match count {
        1 => "1 node".to_owned(),
        count => format!("{count} nodes"),
    }
}

fn names(nodes: &[&NodeId]) -> String {
    let named: Vec<&str> = nodes.iter().take(NAMED).map(|node| node.as_str()).collect();
    match nodes.len().saturating_sub(NAMED) {
        0 => named.join(", "),
        more => format!("{} and {more} others", named.join(", ")),
    }
}
