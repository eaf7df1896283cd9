//! The placement spec, which describes the desired kind, replica count and location of each module.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use outpost_proto::{
    id::{ModuleName, NodeId, Timestamp},
    keys::labels::DEDICATED,
};
use serde::{Deserialize, Serialize};

use super::{Budget, PoolSize, state::ModuleDeclaration};

/// The desired placement, as defined by a placement document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    /// Fallback rules for modules that are not listed in the document or that leave a rule unset.
    pub default: Rules,
    pub modules: BTreeMap<ModuleName, Rules>,
}

/// The placement rules for a module.
///
/// An unset rule is inherited from the `[default]` section, and then from the module's registration. A rule that is set
/// replaces the default entirely, even if it is an empty list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rules {
    pub kind: Option<KindName>,
    /// Number of hosts for a replicated module.
    pub replicas: Option<ReplicaCount>,
    /// Labels that a node must have in order to host the module.
    pub require: Option<BTreeMap<String, String>>,
    /// Node label used to spread replicas evenly, such as `zone`.
    pub spread: Option<String>,
    /// Modules that must be present on every host of this module (`affinity` in the document).
    pub with: Option<BTreeSet<ModuleName>>,
    /// Modules that must not share a node with this module (`anti_affinity` in the document). The rule is symmetric, so
    /// only one of the two modules needs to declare it.
    pub apart: Option<BTreeSet<ModuleName>>,
    /// Node that the module is pinned to. This is not allowed in the `[default]` section.
    pub pin: Option<Pin>,
    #[serde(skip_serializing_if = "Budget::is_empty")]
    pub budget: Budget,
    /// Address of the service that handles calls while the module is external.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Whether a stateful module is allowed to become external, which discards its state (INV-11).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub discard_state: bool,
    #[serde(skip_serializing_if = "PoolSize::is_empty")]
    pub pool: PoolSize,
}

/// The value of the `kind` key in a placement document. Unlike [`HostingKind`], it does not include a host count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KindName {
    Exclusive,
    Replicated,
    External,
    Pool,
}

/// Describes what happens to a module's state when the module is moved or its node crashes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateClass {
    /// The module is stateless and can be started on any node at any time.
    #[default]
    None,
    /// State is transferred when the module moves, but is lost in a crash.
    Ephemeral,
    /// State is persisted in a store that rejects writes from previous owners.
    Durable,
    /// State cannot be transferred, so the module is not moved automatically. Unknown classes from newer versions also
    /// deserialize to this variant.
    #[serde(other)] // must be the last variant
    Fixed,
}

impl StateClass {
    /// Returns `true` if the module is stateful and therefore cannot have more than one host.
    pub fn is_some(self) -> bool {
        self != Self::None
    }

    /// Returns `true` if the state is transferred when the module moves.
    ///
    /// Moving such a module waits for in-flight calls to complete before the final transfer.
    pub fn travels(self) -> bool {
        matches!(self, Self::Ephemeral | Self::Durable)
    }

    /// Returns the display name of the state class.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Ephemeral => "ephemeral",
            Self::Durable => "durable",
            Self::Fixed => "fixed",
        }
    }
}

/// Specifies how a module is hosted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostingKind {
    /// The module runs on one node at a time and can be stateful.
    Exclusive,
    /// The module runs on multiple nodes. It must be stateless or synchronize its replicas itself.
    Replicated(ReplicaCount),
    /// The module is scaled with demand, and `hosts` is its current desired size. This kind can only be set in a
    /// placement document.
    Pool { size: PoolSize, hosts: u16 },
    /// The module is not implemented in the program and does not run on any node.
    External,
}

impl HostingKind {
    /// Returns the desired number of hosts for a replicated module or pool, or `None` for other kinds.
    pub fn replicas(self) -> Option<ReplicaCount> {
        match self {
            Self::Replicated(count) => Some(count),
            Self::Pool { hosts, .. } => Some(ReplicaCount::Exactly(hosts)),
            Self::Exclusive | Self::External => None,
        }
    }

    /// Returns the name used for this kind in a placement document.
    pub fn name(self) -> KindName {
        match self {
            Self::Exclusive => KindName::Exclusive,
            Self::Replicated(_) => KindName::Replicated,
            Self::Pool { .. } => KindName::Pool,
            Self::External => KindName::External,
        }
    }
}

/// The desired number of hosts for a replicated module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaCount {
    /// Run one replica on every eligible node.
    Every,
    /// Run exactly this many replicas. Zero is only valid for pools.
    Exactly(u16),
}

impl ReplicaCount {
    /// Maximum number of hosts that can be requested for a module.
    pub const MAX: u16 = 1000;
}

/// A rule that binds a module to a specific node until the pin is removed or expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    pub node: NodeId,
    pub reason: String,
    pub expires: Option<Timestamp>,
}

/// The rules that apply to a module after merging its own section, the defaults and its registration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveRules {
    /// Kind of the module. A module that is implemented in the program keeps its declared kind until it has moved to
    /// its `external` address.
    pub kind: HostingKind,
    /// External address of the module, if it is configured as external.
    pub external: Option<String>,
    pub require: BTreeMap<String, String>,
    /// Node label used to spread replicas. This is always `None` for exclusive modules.
    pub spread: Option<String>,
    pub with: BTreeSet<ModuleName>,
    pub apart: BTreeSet<ModuleName>,
    /// The active pin, if any. Expired pins are stored in `origins` instead.
    pub pin: Option<Pin>,
    pub origins: RuleOrigins,
}

/// Records where each effective rule was defined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleOrigins {
    pub kind: RuleOrigin,
    pub replicas: RuleOrigin,
    pub require: RuleOrigin,
    pub spread: RuleOrigin,
    pub with: RuleOrigin,
    pub apart: RuleOrigin,
    /// Whether the spec requests a replicated module or pool, but the module stays exclusive because it is stateful or
    /// sharded.
    pub kept_exclusive: bool,
    pub expired_pin: Option<Pin>,
}

/// The location where a rule was defined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuleOrigin {
    /// The module's registration in the program.
    Registration,
    /// The `[default]` section of the placement document.
    Default,
    /// The module's own section of the placement document.
    Module,
}

impl Spec {
    /// Returns the address of a module if it is configured as external.
    pub fn external(&self, module: &ModuleName) -> Option<&String> {
        self.modules.get(module).filter(|rules| rules.kind == Some(KindName::External))?.address.as_ref()
    }

    pub fn externals(&self) -> impl Iterator<Item = (&ModuleName, &String)> {
        self.modules.keys().filter_map(|module| Some((module, self.external(module)?)))
    }

    pub fn pool(&self, module: &ModuleName) -> Option<PoolSize> {
        self.modules.get(module).filter(|rules| rules.kind == Some(KindName::Pool)).map(|rules| rules.pool)
    }

    pub fn pools(&self) -> impl Iterator<Item = (&ModuleName, PoolSize)> {
        self.modules.keys().filter_map(|module| Some((module, self.pool(module)?)))
    }

    /// Resolves the rules that apply to a module at time `now`.
    pub fn effective(&self, module: &ModuleName, declared: &ModuleDeclaration, now: Timestamp) -> EffectiveRules {
        let none = Rules::default();
        let own = self.modules.get(module.module()).unwrap_or(&none);
        let default = &self.default;

        let (requested, kind_from) = pick(own.kind.as_ref(), default.kind.as_ref());
        let requested = requested.copied().unwrap_or(declared.kind.name());
        let has_one_owner = declared.state.is_some() || declared.sharding.is_some();
        let kept_exclusive = has_one_owner && matches!(requested, KindName::Replicated | KindName::Pool);
        let (count, replicas_from) = pick(own.replicas.as_ref(), default.replicas.as_ref());
        let count = count.copied().or(declared.kind.replicas()).unwrap_or(ReplicaCount::Every);
        let kind = match requested {
            _ if declared.kind == HostingKind::External => HostingKind::External,
            _ if has_one_owner => HostingKind::Exclusive,
            KindName::Exclusive => HostingKind::Exclusive,
            KindName::Replicated => HostingKind::Replicated(count),
            KindName::Pool => HostingKind::Pool { size: own.pool, hosts: own.pool.min() },
            KindName::External => declared.kind,
        };

        let (require, require_from) = pick(own.require.as_ref(), default.require.as_ref());
        let (spread, spread_from) = pick(own.spread.as_ref(), default.spread.as_ref());
        let (with, with_from) = pick(own.with.as_ref(), default.with.as_ref());
        let (apart, apart_from) = pick(own.apart.as_ref(), default.apart.as_ref());
        // A list inherited from `[default]` can contain the module itself, so filter it out.
        let others = |modules: Option<&BTreeSet<ModuleName>>| {
            modules.into_iter().flatten().filter(|other| *other != module).cloned().collect()
        };
        let (pin, expired_pin) = match &own.pin {
            Some(pin) if pin.holds(now) => (Some(pin.clone()), None),
            pin => (None, pin.clone()),
        };
        EffectiveRules {
            kind,
            // Check `discard_state` again here, because the module may have become stateful in a version deployed after
            // the document was validated.
            external: if own.discard_state || !has_one_owner { self.external(module).cloned() } else { None },
            require: require.cloned().unwrap_or_default(),
            spread: if kind == HostingKind::Exclusive { None } else { spread.cloned() },
            with: others(with),
            apart: others(apart),
            pin,
            origins: RuleOrigins {
                kind: kind_from,
                replicas: replicas_from,
                require: require_from,
                spread: spread_from,
                with: with_from,
                apart: apart_from,
                kept_exclusive,
                expired_pin,
            },
        }
    }
}

/// Returns the module's own rule if it is set and the default rule otherwise, along with its origin.
fn pick<'a, T>(own: Option<&'a T>, default: Option<&'a T>) -> (Option<&'a T>, RuleOrigin) {
    match (own, default) {
        (Some(own), _) => (Some(own), RuleOrigin::Module),
        (None, Some(default)) => (Some(default), RuleOrigin::Default),
        (None, None) => (None, RuleOrigin::Registration),
    }
}

/// Returns `true` if a label value satisfies a requirement.
///
/// A requirement such as `">=16"` is compared numerically. Any other requirement must match exactly.
pub(crate) fn satisfies(has: &str, wanted: &str) -> bool {
    has == wanted || parse_minimum(wanted).zip(has.parse::<f64>().ok()).is_some_and(|(min, has)| has >= min)
}

/// Returns the first label that a node lacks or has the wrong value for, along with the required value.
pub(crate) fn unmet_requirement<'r>(
    require: &'r BTreeMap<String, String>,
    labels: &BTreeMap<String, String>,
) -> Option<(&'r String, &'r String)> {
    require.iter().find(|(label, wanted)| !labels.get(*label).is_some_and(|has| satisfies(has, wanted)))
}

/// Returns the module that a node is dedicated to, unless that is `module`.
pub(crate) fn dedicated_to_other<'l>(module: &ModuleName, labels: &'l BTreeMap<String, String>) -> Option<&'l String> {
    labels.get(DEDICATED).filter(|only| *only != module.module())
}

/// Parses the lower bound from a label requirement such as `">=16"`.
pub fn parse_minimum(wanted: &str) -> Option<f64> {
    wanted.strip_prefix(">=")?.trim().parse().ok().filter(|min: &f64| min.is_finite())
}

impl EffectiveRules {
    /// Returns `true` if neither a pin nor the node's labels keep `module` off `node`.
    pub fn allow(&self, module: &ModuleName, node: &NodeId, labels: &BTreeMap<String, String>) -> bool {
        self.pin.as_ref().is_none_or(|pin| pin.node == *node) && self.allow_labels(module, labels)
    }

    /// Returns `true` if a node with these labels has the required ones, and isn't dedicated to another module.
    pub fn allow_labels(&self, module: &ModuleName, labels: &BTreeMap<String, String>) -> bool {
        unmet_requirement(&self.require, labels).is_none() && dedicated_to_other(module, labels).is_none()
    }

    /// Formats each rule along with its origin, such as `kind = exclusive (registration)`.
    pub fn lines(&self) -> Vec<String> {
        let from = &self.origins;
        if let Some(address) = &self.external {
            return vec!["kind = external (module)".to_owned(), format!("address = {address} (module)")];
        }

        let mut lines = vec![match (self.kind, from.kept_exclusive) {
            (_, true) => format!(
                "kind = exclusive (registration; the {} section is overridden because the module is stateful or \
                 sharded)",
                from.kind
            ),
            (HostingKind::Exclusive, _) => format!("kind = exclusive ({})", from.kind),
            (HostingKind::Pool { .. }, _) => format!("kind = pool ({})", from.kind),
            (HostingKind::Replicated(_), _) => format!("kind = replicated ({})", from.kind),
            (HostingKind::External, _) => return vec!["kind = external (registration)".to_owned()],
        }];
        match self.kind {
            HostingKind::Replicated(count) => lines.push(format!("replicas = {count} ({})", from.replicas)),
            HostingKind::Pool { size, hosts } => lines.push(format!(
                "min = {}, max = {}, idle_timeout = {} (desired hosts: {hosts})",
                size.min(),
                size.max(),
                humantime::format_duration(size.idle())
            )),
            HostingKind::Exclusive | HostingKind::External => {}
        }
        for (label, value) in &self.require {
            lines.push(format!("require {label} = {value} ({})", from.require));
        }
        if let Some(label) = &self.spread {
            lines.push(format!("spread = {label} ({})", from.spread));
        }
        for (rule, modules, from) in [("affinity", &self.with, from.with), ("anti_affinity", &self.apart, from.apart)] {
            if !modules.is_empty() {
                let modules: Vec<&str> = modules.iter().map(ModuleName::as_str).collect();
                lines.push(format!("{rule} = {} ({from})", modules.join(", ")));
            }
        }
        if let Some(pin) = &self.pin {
            lines.push(format!("pin = {pin} (module)"));
        }
        if let Some(pin) = &from.expired_pin {
            lines.push(format!("pin = {pin} (module; expired)"));
        }
        lines
    }
}

impl Pin {
    /// Returns `true` if the pin has not expired at time `now`.
    pub fn holds(&self, now: Timestamp) -> bool {
        self.expires.is_none_or(|expires| now < expires)
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, \"{}\"", self.node, self.reason)?;
        if let Some(expires) = self.expires {
            write!(f, ", until {expires}")?;
        }
        Ok(())
    }
}

impl fmt::Display for KindName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Exclusive => "exclusive",
            Self::Replicated => "replicated",
            Self::External => "external",
            Self::Pool => "pool",
        })
    }
}

impl fmt::Display for ReplicaCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Every => f.write_str("every"),
            Self::Exactly(count) => count.fmt(f),
        }
    }
}

impl fmt::Display for RuleOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Registration => "registration",
            Self::Default => "default",
            Self::Module => "module",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::world::declared;

    fn module(name: &str) -> ModuleName {
        ModuleName::parse(name).unwrap()
    }

    #[test]
    fn missing_rules_come_from_default_then_registration() {
        let mut spec = Spec::default();
        let plain = declared(HostingKind::Exclusive, false);
        let of = |spec: &Spec| spec.effective(&module("cart"), &plain, Timestamp(0)).lines();
        assert_eq!(of(&spec), ["kind = exclusive (registration)"]);
        spec.default.kind = Some(KindName::Replicated);
        spec.default.require = Some([("zone".to_owned(), "a".to_owned())].into());
        assert_eq!(
            of(&spec),
            ["kind = replicated (default)", "replicas = every (registration)", "require zone = a (default)"]
        );
        let own =
            Rules { replicas: Some(ReplicaCount::Exactly(2)), require: Some(BTreeMap::new()), ..Rules::default() };
        spec.modules.insert(module("cart"), own);
        assert_eq!(of(&spec), ["kind = replicated (default)", "replicas = 2 (module)"]);
    }

    #[test]
    fn stateful_module_is_exclusive_regardless_of_spec() {
        let mut spec = Spec::default();
        spec.default.kind = Some(KindName::Replicated);
        let effective = spec.effective(&module("cart"), &declared(HostingKind::Exclusive, true), Timestamp(0));
        assert_eq!(effective.kind, HostingKind::Exclusive);
        assert_eq!(
            effective.lines(),
            ["kind = exclusive (registration; the default section is overridden because the module is stateful or \
                 sharded)"]
        );
    }

    #[test]
    fn pin_is_active_until_it_expires() {
        let node = NodeId::parse("node-2").unwrap();
        let pin = Pin { node, reason: "local GPU".into(), expires: Some(Timestamp(1000)) };
        let rules = Rules { pin: Some(pin), ..Rules::default() };
        let spec = Spec { modules: [(module("cart"), rules)].into(), ..Spec::default() };
        let plain = declared(HostingKind::Exclusive, false);
        assert!(spec.effective(&module("cart"), &plain, Timestamp(999)).pin.is_some());
        let after = spec.effective(&module("cart"), &plain, Timestamp(1000));
        assert_eq!(after.pin, None);
        let line = "pin = node-2, \"local GPU\", until 1970-01-01T00:00:01Z (module; expired)";
        assert_eq!(after.lines()[1], line);
    }
}
