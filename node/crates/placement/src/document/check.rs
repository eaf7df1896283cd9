//! Validates a placement document against the modules and nodes that are currently in the cluster.

use std::collections::BTreeSet;

use indexmap::IndexMap;
use outpost_proto::id::{ModuleName, NodeId};

use super::{Document, DocumentError, MAX_ERRORS, kinds, sort_and_truncate, suggestion};
use crate::{
    scheduler::{FilterReason, NodeCondition, NodeSchedulingInfo, SchedulingInfo, missing_label},
    spec::{EffectiveRules, HostingKind, KindName, Pin, ReplicaCount, RuleOrigin, Rules, satisfies},
    state::ModuleDeclaration,
};

/// Maximum number of nodes to list in an error message.
const MAX_LISTED_NODES: usize = 10;

/// Validates a document and returns all errors, including parse errors, sorted by line number.
///
/// The result depends only on the cluster's nodes, its declared modules and the current time. The active spec and the
/// current assignments are ignored.
///
/// Any ready node is considered a possible host, even if it is cordoned. A cordoned node keeps the modules that it
/// already hosts, and a cordon should not prevent the same placement from being applied again.
pub fn check(document: &Document, info: &SchedulingInfo<'_>) -> Vec<DocumentError> {
    let mut check = Validator { document, info, errors: Vec::new(), default_errors: IndexMap::new() };
    check.rules("default", None, &document.spec.default);
    // Searching for similar names is expensive, so stop once we have more errors than will be reported.
    for (module, rules) in &document.spec.modules {
        if check.errors.len() > MAX_ERRORS {
            break;
        }
        check.rules(&format!("module.{module}"), Some(module), rules);
    }
    let effective: IndexMap<&ModuleName, EffectiveRules> = info
        .declared
        .iter()
        .map(|(module, declared)| (module, document.spec.effective(module, declared, info.now)))
        .collect();
    for (module, rules) in effective.iter().filter(|(_, rules)| {
        rules.external.is_none() && matches!(rules.kind, HostingKind::Exclusive | HostingKind::Replicated(_))
    }) {
        check.effective(module, rules, &effective);
    }
    check.finish()
}

struct Validator<'a> {
    document: &'a Document,
    info: &'a SchedulingInfo<'a>,
    errors: Vec<DocumentError>,
    /// Errors caused by rules in the `[default]` section, keyed by rule. To avoid repeating an error for every module,
    /// only the first message and the number of affected modules are stored.
    default_errors: IndexMap<&'static str, (String, usize)>,
}

impl Validator<'_> {
    fn error(&mut self, rule: &str, problem: impl Into<String>) {
        self.errors.push(self.document.error(rule, problem));
    }

    /// Records an error for one of a module's effective rules, attributing it to the section that defined the rule.
    fn error_at_origin(&mut self, module: &ModuleName, rule: &'static str, from: RuleOrigin, problem: String) {
        match from {
            RuleOrigin::Module => self.error(&format!("module.{module}.{rule}"), problem),
            RuleOrigin::Default => {
                let (_, modules) =
                    self.default_errors.entry(rule).or_insert((format!("module `{module}`: {problem}"), 0));
                *modules += 1;
            }
            // The rule is not part of this document, so there is nothing to report.
            RuleOrigin::Registration => {}
        }
    }

    fn finish(mut self) -> Vec<DocumentError> {
        // Validation errors in a section that failed to parse may be spurious, so report only its parse errors.
        let section =
            |rule: &str| rule.split('.').take(if rule.starts_with("module.") { 2 } else { 1 }).collect::<String>();
        let parse_failures: BTreeSet<String> =
            self.document.parse_failures.iter().map(|error| section(&error.rule)).collect();
        if !parse_failures.is_empty() {
            self.default_errors.clear();
        }
        self.errors.retain(|error| !parse_failures.contains(&section(&error.rule)));
        self.errors.extend(self.document.parse_failures.iter().cloned());
        for (rule, (problem, modules)) in std::mem::take(&mut self.default_errors) {
            let others = match modules {
                0 | 1 => String::new(),
                modules => format!(" (and {} other modules)", modules - 1),
            };
            self.error(&format!("default.{rule}"), format!("{problem}{others}"));
        }
        sort_and_truncate(self.errors, &self.document.name)
    }

    fn unknown_module(&mut self, rule: &str, name: &ModuleName) {
        let remedy = suggestion(name.as_str(), self.info.declared.keys().map(ModuleName::as_str));
        self.error(rule, format!("module `{name}` not found in the cluster; {remedy}"));
    }

    /// Validates the rules defined directly in a section, ignoring inherited rules.
    fn rules(&mut self, section: &str, module: Option<&ModuleName>, rules: &Rules) {
        if let Some(name) = module
            && !self.info.declared.contains_key(name)
        {
            self.unknown_module(section, name);
        }
        for (rule, others) in [("affinity", &rules.with), ("anti_affinity", &rules.apart)] {
            let path = format!("{section}.{rule}");
            for other in others.iter().flatten() {
                if Some(other) == module {
                    self.error(&path, "a module cannot refer to itself; remove it from the list");
                } else if !self.info.declared.contains_key(other) {
                    self.unknown_module(&path, other);
                } else if self.info.shards.is_split(other.as_str())
                    && (rule == "affinity" || module.is_some_and(|module| self.info.shards.is_split(module.as_str())))
                {
                    self.error(
                        &path,
                        format!(
                            "cannot refer to module `{other}` because it is sharded across nodes; use `require` with \
                             labels instead"
                        ),
                    );
                }
            }
        }
        let declared = module.and_then(|module| self.info.declared.get(module));
        // Skip unknown modules, which would otherwise be mistaken for the `[default]` section.
        if declared.is_some() == module.is_some() {
            for (key, problem) in kinds::errors(rules, declared) {
                self.error(&format!("{section}.{key}"), problem);
            }
        }
        // Skip the node checks. A pool's nodes are provisioned on demand and may not exist yet, and an external module
        // does not run on a node.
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
            self.error(&format!("{section}.kind"), "a sharded module cannot be replicated; add nodes to scale it out");
        } else if declared.state.is_some() && rules.kind == Some(KindName::Replicated) {
            let problem = "a stateful module cannot be replicated; set `kind = \"exclusive\"`, or register the module with \
                 `.stateless()` if it has no state";
            self.error(&format!("{section}.kind"), problem);
        }
        let requested = rules.kind.or(self.document.spec.default.kind);
        let exclusive = requested.unwrap_or(declared.kind.name()) == KindName::Exclusive || declared.state.is_some();
        // If the section sets `kind = "exclusive"` explicitly, the parser has already rejected `replicas`.
        if exclusive && rules.replicas.is_some() && rules.kind.is_none() {
            let from = if requested.is_some() { "the [default] section" } else { "the module's registration" };
            let remedy = if declared.state.is_some() {
                "remove `replicas`"
            } else {
                "set `kind = \"replicated\"` or remove `replicas`"
            };
            self.error(
                &format!("{section}.replicas"),
                format!("an exclusive module cannot have replicas (`kind` is inherited from {from}); {remedy}"),
            );
        }
        if exclusive && rules.spread.is_some() {
            let problem = "an exclusive module has a single host and cannot be spread; remove `spread`";
            self.error(&format!("{section}.spread"), problem);
        }
    }

    /// Checks that at least one node has the given label and, if specified, a matching value.
    ///
    /// A label that matches no node is either a typo or refers to a node that has not joined yet.
    fn label(&mut self, rule: &str, label: &str, value: Option<&str>) {
        let nodes = || self.info.nodes.values().filter(|node| node.condition != NodeCondition::Left);
        let values: BTreeSet<&str> = nodes().filter_map(|node| node.labels.get(label)).map(String::as_str).collect();
        let problem = match value {
            _ if values.is_empty() => {
                let labels: BTreeSet<&str> = nodes().flat_map(|node| node.labels.keys()).map(String::as_str).collect();
                let remedy = if labels.is_empty() {
                    "add the label to at least one node".to_owned()
                } else {
                    suggestion(label, labels)
                };
                format!("label `{label}` not found on any node; {remedy}")
            }
            Some(value) if !values.iter().any(|has| satisfies(has, value)) => {
                format!(
                    "no node matches {label} = \"{value}\" (available values: {})",
                    Vec::from_iter(values).join(", ")
                )
            }
            _ => return,
        };
        self.error(rule, problem);
    }

    fn pin(&mut self, rule: &str, module: Option<&ModuleName>, pin: &Pin) {
        if !pin.holds(self.info.now) {
            let expires = pin.expires.map(|expires| expires.to_string()).unwrap_or_default();
            self.error(rule, format!("pin expired at {expires}; remove the pin or set `expires` to a later time"));
        }
        match self.info.nodes.get(&pin.node) {
            Some(node) if node.condition == NodeCondition::Left => {
                self.error(
                    rule,
                    format!("node `{}` has left the cluster; pin the module to a different node", pin.node),
                );
            }
            Some(node) => {
                if let Some(module) = module.filter(|module| self.info.declared.contains_key(*module))
                    && !node.has_code(module)
                {
                    let problem = format!(
                        "the program on node `{}` does not include module `{module}`; pin the module to a \
                             different node",
                        pin.node
                    );
                    self.error(rule, problem);
                }
            }
            None => {
                let remedy = suggestion(pin.node.as_str(), self.info.nodes.keys().map(NodeId::as_str));
                self.error(rule, format!("node `{}` not found; {remedy}", pin.node));
            }
        }
    }

    /// Validates a module's effective rules, including those inherited from `[default]`.
    fn effective(&mut self, module: &ModuleName, rules: &EffectiveRules, all: &IndexMap<&ModuleName, EffectiveRules>) {
        let from = &rules.origins;
        if from.kept_exclusive && from.kind == RuleOrigin::Default {
            let problem = format!(
                "a stateful module cannot be replicated; set `kind = \"exclusive\"` in [module.{module}], or register \
                 the module with `.stateless()` if it has no state"
            );
            self.error_at_origin(module, "kind", RuleOrigin::Default, problem);
        }
        if let (Some(pin), HostingKind::Replicated(count)) = (&rules.pin, rules.kind)
            && count != ReplicaCount::Exactly(1)
        {
            let hosts = match count {
                ReplicaCount::Every => "every node".to_owned(),
                ReplicaCount::Exactly(count) => format!("{count} nodes"),
            };
            let problem = format!(
                "cannot pin the module to `{}` because it is replicated on {hosts}; set `kind = \"exclusive\"`, or \
                 use `require` to select its hosts",
                pin.node
            );
            self.error(&format!("module.{module}.pin"), problem);
        }
        for other in rules.with.intersection(&rules.apart) {
            let (rule, origin) =
                if from.apart == RuleOrigin::Module { ("anti_affinity", from.apart) } else { ("affinity", from.with) };
            let problem = format!(
                "module `{other}` is listed in both `affinity` and `anti_affinity`; remove it from one of them"
            );
            self.error_at_origin(module, rule, origin, problem);
        }
        if let Some(pin) = &rules.pin {
            self.pinned(module, rules, pin, all);
        }
        // Without enough eligible nodes, any affinity errors would only be a consequence of that problem.
        if self.check_capacity(module, rules) {
            self.check_affinity(module, rules, all);
        }
    }

    /// Checks that a pin does not conflict with the module's other rules or with the pins of related modules.
    fn pinned(
        &mut self,
        module: &ModuleName,
        rules: &EffectiveRules,
        pin: &Pin,
        all: &IndexMap<&ModuleName, EffectiveRules>,
    ) {
        let path = format!("module.{module}.pin");
        if let Some(missing) =
            self.info.nodes.get(&pin.node).and_then(|node| missing_label(&rules.require, &node.labels))
        {
            let problem =
                format!("node `{}` does not satisfy `require`: {missing}; change either `pin` or `require`", pin.node);
            self.error(&path, problem);
        }
        let pin_of = |other: &ModuleName| all.get(other).and_then(|other| other.pin.as_ref());
        for other in &rules.with {
            if let Some(others) = pin_of(other).filter(|others| others.node != pin.node) {
                let problem = format!(
                    "pin conflicts with the affinity to module `{other}`, which is pinned to `{}`; pin both modules \
                     to the same node, or change `affinity`",
                    others.node
                );
                self.error(&path, problem);
            }
        }
        for other in &rules.apart {
            if pin_of(other).is_some_and(|others| others.node == pin.node) {
                let problem = format!(
                    "pin conflicts with the anti-affinity to module `{other}`, which is also pinned to `{}`; pin one \
                     of the modules to a different node",
                    pin.node
                );
                self.error(&path, problem);
            }
        }
    }

    /// Returns the nodes that satisfy a module's rules, along with the reasons why the remaining nodes were excluded.
    /// Load is not considered.
    fn rejections(&self, module: &ModuleName, rules: &EffectiveRules) -> (Vec<&NodeId>, Vec<String>) {
        let mut eligible = Vec::new();
        let mut rejections = Vec::new();
        for (name, node) in &self.info.nodes {
            match filter_reason(module, rules, node) {
                None => eligible.push(name),
                // Departed nodes would only clutter the error message.
                Some(FilterReason::Left) => {}
                Some(filter_reason) => rejections.push(format!("{name}: {filter_reason}")),
            }
        }
        if rejections.len() > MAX_LISTED_NODES {
            let more = rejections.len() - MAX_LISTED_NODES;
            rejections.truncate(MAX_LISTED_NODES);
            rejections.push(format!("and {more} more"));
        }
        (eligible, rejections)
    }

    /// Returns `true` if enough nodes satisfy the module's own rules. If not, an error may be recorded.
    fn check_capacity(&mut self, module: &ModuleName, rules: &EffectiveRules) -> bool {
        let (eligible, rejections) = self.rejections(module, rules);
        let rejections =
            if rejections.is_empty() { "the cluster has no other nodes".to_owned() } else { rejections.join("; ") };
        let from = &rules.origins;
        if eligible.is_empty() {
            // Unknown labels and nodes have already been reported.
            if from.require != RuleOrigin::Registration && !rules.require.is_empty() && self.labels_exist(rules) {
                let problem = format!("no eligible nodes ({rejections}); change `require` or update the node labels");
                self.error_at_origin(module, "require", from.require, problem);
            }
            return false;
        }
        if let HostingKind::Replicated(ReplicaCount::Exactly(count)) = rules.kind
            && rules.pin.is_none()
            && usize::from(count) > eligible.len()
        {
            let problem = format!(
                "requested {count} replicas, but only {} can host the module ({rejections}); reduce `replicas` to {} \
                 or add nodes",
                nodes(eligible.len()),
                eligible.len()
            );
            self.error_at_origin(module, "replicas", from.replicas, problem);
            return false;
        }
        true
    }

    fn labels_exist(&self, rules: &EffectiveRules) -> bool {
        let exists = |(label, value): (&String, &String)| {
            self.info.nodes.values().any(|node| {
                node.condition != NodeCondition::Left && node.labels.get(label).is_some_and(|has| satisfies(has, value))
            })
        };
        rules.require.iter().all(exists)
    }

    /// Checks that a module can be colocated with every module in its `affinity` list.
    fn check_affinity(
        &mut self,
        module: &ModuleName,
        rules: &EffectiveRules,
        all: &IndexMap<&ModuleName, EffectiveRules>,
    ) {
        let hosts = |kind| match kind {
            HostingKind::Exclusive => Some(1),
            HostingKind::Replicated(ReplicaCount::Exactly(count)) | HostingKind::Pool { hosts: count, .. } => {
                Some(count)
            }
            HostingKind::Replicated(ReplicaCount::Every) | HostingKind::External => None,
        };
        for other in &rules.with {
            let Some(others) = all.get(other).filter(|others| others.external.is_none()) else { continue };
            if let Some(own) = hosts(rules.kind)
                && let Some(theirs) = hosts(others.kind)
                && own > theirs
            {
                let problem = format!(
                    "affinity requires module `{other}` on all {own} hosts, but `{other}` only runs on {theirs}; \
                     scale up `{other}` or reduce `replicas`"
                );
                self.error_at_origin(module, "affinity", rules.origins.with, problem);
                continue;
            }
            let (mine, _) = self.rejections(module, rules);
            let (theirs, _) = self.rejections(other, others);
            let both = mine.iter().filter(|node| theirs.contains(node)).count();
            // If both modules are pinned, the conflict has already been reported as a pin error.
            if both == 0 && !theirs.is_empty() && (rules.pin.is_none() || others.pin.is_none()) {
                let problem = format!(
                    "cannot colocate this module (eligible nodes: {}) with `{other}` (eligible nodes: {}); change \
                     `require` or `pin` for one of them",
                    names(&mine),
                    names(&theirs)
                );
                self.error_at_origin(module, "affinity", rules.origins.with, problem);
            }
        }
    }
}

/// Returns the reason a node cannot host a module, if any. Cordons are ignored because they are temporary.
fn filter_reason<'r>(
    module: &ModuleName,
    rules: &'r EffectiveRules,
    node: &'r NodeSchedulingInfo,
) -> Option<FilterReason<'r>> {
    let program = (!node.has_code(module)).then_some(FilterReason::NoSuchModule);
    node.condition.filter_reason().or(program).or_else(|| missing_label(&rules.require, &node.labels))
}

fn nodes(count: usize) -> String {
    match count {
        1 => "1 node".to_owned(),
        count => format!("{count} nodes"),
    }
}

fn names(nodes: &[&NodeId]) -> String {
    let named: Vec<&str> = nodes.iter().take(MAX_LISTED_NODES).map(|node| node.as_str()).collect();
    match nodes.len().saturating_sub(MAX_LISTED_NODES) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
