//! Defines the spec: what operators ask for, as rules for the kind, the number and the place of a module's hosts.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use outpost_proto::id::{ModuleName, NodeId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Budget, PoolSize, state::ModuleDeclaration};

/// The rules of a placement document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    /// The rules for modules that the document does not name, and for what a named module leaves open.
    pub default: Rules,
    pub modules: BTreeMap<ModuleName, Rules>,
}

/// The rules for a module. A rule that is absent comes from the default, and then from the module's registration. A rule
/// that is present, even an empty list, replaces the default's rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rules {
    pub kind: Option<KindName>,
    /// The number of hosts of a replicated module.
    pub replicas: Option<Count>,
    /// Labels that a host must have.
    pub require: Option<BTreeMap<String, String>>,
    /// The label over whose values the hosts of a replicated module are spread evenly.
    pub spread: Option<String>,
    /// Modules that must be on each host of this module.
    pub with: Option<BTreeSet<ModuleName>>,
    /// Modules that must not share a node with this module. The rule holds in both directions, whichever of the two has it.
    pub apart: Option<BTreeSet<ModuleName>>,
    /// The node that the module is bound to. A default has none.
    pub pin: Option<Pin>,
    #[serde(skip_serializing_if = "Budget::is_empty")]
    pub budget: Budget,
    /// The address that the module has while it is external.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Whether the module may become external although it has state (INV-11).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lose_state: bool,
    #[serde(skip_serializing_if = "PoolSize::is_empty")]
    pub pool: PoolSize,
}

/// A kind as a document asks for it, without the count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KindName {
    Exclusive,
    Replicated,
    External,
    Pool,
}

/// The class of a module's state: what happens to it when the module moves, and when the module's node crashes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateClass {
    /// The module has no state. It may be started anywhere at any time.
    #[default]
    None,
    /// The state moves with the module, and is lost in a crash.
    Ephemeral,
    /// The state moves with the module. A crash loses only the changes since the last checkpoint.
    Checkpointed,
    /// The module keeps its state in a store of its own, which a replaced owner can't write to.
    Durable,
    /// The state can't move, so the module stays where it is. Classes that only a newer version knows are read as this one.
    #[serde(other)] // has to be the last
    Fixed,
}

impl StateClass {
    /// Returns whether the module has state, so that two hosts would have two states.
    pub fn is_some(self) -> bool {
        self != Self::None
    }

    /// Returns whether the state moves with the module. A move then waits for the calls inside before it transfers the
    /// rest.
    pub fn travels(self) -> bool {
        matches!(self, Self::Ephemeral | Self::Checkpointed | Self::Durable)
    }

    /// Returns the name of the class, for people.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Ephemeral => "ephemeral",
            Self::Checkpointed => "checkpointed",
            Self::Durable => "durable",
            Self::Fixed => "fixed",
        }
    }
}

/// The way in which a module should be hosted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A single node at a time. The module may hold state.
    Exclusive,
    /// Several nodes. The module has no state, or synchronises its copies itself.
    Replicated(Count),
    /// The module runs on as many nodes as its demand needs: now on `hosts`. Only a spec asks for this.
    Pool { size: PoolSize, hosts: u16 },
    /// No node, since the program has no code for the module.
    External,
}

impl Kind {
    /// Returns the number of hosts, if several nodes may serve the module at a time.
    pub fn replicas(self) -> Option<Count> {
        match self {
            Self::Replicated(count) => Some(count),
            Self::Pool { hosts, .. } => Some(Count::Exactly(hosts)),
            Self::Exclusive | Self::External => None,
        }
    }

    /// Returns the kind as a document names it.
    pub fn name(self) -> KindName {
        match self {
            Self::Exclusive => KindName::Exclusive,
            Self::Replicated(_) => KindName::Replicated,
            Self::Pool { .. } => KindName::Pool,
            Self::External => KindName::External,
        }
    }
}

/// The number of nodes that host a replicated module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Count {
    /// Every node that may host the module.
    Every,
    /// This number of nodes. Only a pool may have none.
    Exactly(u16),
}

impl Count {
    /// The most hosts that a module may ask for.
    pub const MAX: u16 = 1000;
}

/// The binding of a module to a node, until somebody removes the pin or it expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    pub node: NodeId,
    pub reason: String,
    pub expires: Option<Timestamp>,
}

/// The rules that hold for a module, with their origins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EffectiveRules {
    /// The kind of the module. One with code keeps its kind until it has moved to its `external` address.
    pub kind: Kind,
    /// The address, if the module should be external.
    pub external: Option<String>,
    pub require: BTreeMap<String, String>,
    /// The label over whose values the hosts are spread. Only a replicated module has one.
    pub spread: Option<String>,
    pub with: BTreeSet<ModuleName>,
    pub apart: BTreeSet<ModuleName>,
    /// The pin, if it has not expired.
    pub pin: Option<Pin>,
    pub origins: Origins,
}

/// The origin of each rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origins {
    pub kind: Origin,
    pub replicas: Origin,
    pub require: Origin,
    pub spread: Origin,
    pub with: Origin,
    pub apart: Origin,
    /// Whether the spec asks for a replicated module, but the module has state and so stays exclusive.
    pub kept_exclusive: bool,
    pub expired_pin: Option<Pin>,
}

/// The place where a rule was given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The module's registration in the program.
    Registration,
    /// `[default]` of the spec.
    Default,
    /// The module's own table in the spec.
    Module,
}

impl Spec {
    /// Returns the address of a module that should be external.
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

    /// Returns the rules that hold for a module now.
    pub fn effective(&self, module: &ModuleName, declared: &ModuleDeclaration, now: Timestamp) -> EffectiveRules {
        let none = Rules::default();
        let own = self.modules.get(module.module()).unwrap_or(&none);
        let default = &self.default;

        let (asked, kind_from) = pick(own.kind.as_ref(), default.kind.as_ref());
        let asked = asked.copied().unwrap_or(declared.kind.name());
        let has_one_owner = declared.state.is_some() || declared.sharding.is_some();
        let kept_exclusive = has_one_owner && matches!(asked, KindName::Replicated | KindName::Pool);
        let (count, replicas_from) = pick(own.replicas.as_ref(), default.replicas.as_ref());
        let count = count.copied().or(declared.kind.replicas()).unwrap_or(Count::Every);
        let kind = match asked {
            _ if declared.kind == Kind::External => Kind::External,
            _ if has_one_owner => Kind::Exclusive,
            KindName::Exclusive => Kind::Exclusive,
            KindName::Replicated => Kind::Replicated(count),
            KindName::Pool => Kind::Pool { size: own.pool, hosts: own.pool.min() },
            KindName::External => declared.kind,
        };

        let (require, require_from) = pick(own.require.as_ref(), default.require.as_ref());
        let (spread, spread_from) = pick(own.spread.as_ref(), default.spread.as_ref());
        let (with, with_from) = pick(own.with.as_ref(), default.with.as_ref());
        let (apart, apart_from) = pick(own.apart.as_ref(), default.apart.as_ref());
        let others = |modules: Option<&BTreeSet<ModuleName>>| {
            modules.into_iter().flatten().filter(|other| *other != module).cloned().collect()
        };
        let (pin, expired_pin) = match &own.pin {
            Some(pin) if pin.holds(now) => (Some(pin.clone()), None),
            pin => (None, pin.clone()),
        };
        EffectiveRules {
            kind,
            // A later version of the module may have state that the placement does not know of.
            external: self.external(module).filter(|_| own.lose_state || !has_one_owner).cloned(),
            require: require.cloned().unwrap_or_default(),
            spread: spread.filter(|_| kind != Kind::Exclusive).cloned(),
            with: others(with),
            apart: others(apart),
            pin,
            origins: Origins {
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

/// Returns the module's own rule, or else the default's, with its origin.
fn pick<'a, T>(own: Option<&'a T>, default: Option<&'a T>) -> (Option<&'a T>, Origin) {
    match (own, default) {
        (Some(own), _) => (Some(own), Origin::Module),
        (None, Some(default)) => (Some(default), Origin::Default),
        (None, None) => (None, Origin::Registration),
    }
}

/// Returns the number that a required label such as `">=16"` asks for.
pub fn least(wanted: &str) -> Option<f64> {
    wanted.strip_prefix(">=")?.trim().parse().ok().filter(|least: &f64| least.is_finite())
}

impl EffectiveRules {
    /// Returns each rule that holds, with its origin: `kind = exclusive (registration)`.
    pub fn lines(&self) -> Vec<String> {
        let from = &self.origins;
        if let Some(address) = &self.external {
            return vec!["kind = external (module)".to_owned(), format!("address = {address} (module)")];
        }

        let mut lines = vec![match (self.kind, from.kept_exclusive) {
            (_, true) => format!(
                "kind = exclusive (registration: a second host would not see its state; {} asks in vain)",
                from.kind
            ),
            (Kind::Exclusive, _) => format!("kind = exclusive ({})", from.kind),
            (Kind::Pool { .. }, _) => format!("kind = pool ({})", from.kind),
            (Kind::Replicated(_), _) => format!("kind = replicated ({})", from.kind),
            (Kind::External, _) => return vec!["kind = external (registration)".to_owned()],
        }];
        match self.kind {
            Kind::Replicated(count) => lines.push(format!("replicas = {count} ({})", from.replicas)),
            Kind::Pool { size, hosts } => lines.push(format!(
                "min = {}, max = {}, idle_timeout = {}; hosts wanted now: {hosts}",
                size.min(),
                size.max(),
                humantime::format_duration(size.idle())
            )),
            Kind::Exclusive | Kind::External => {}
        }
        for (label, value) in &self.require {
            lines.push(format!("require {label} = {value} ({})", from.require));
        }
        if let Some(label) = &self.spread {
            lines.push(format!("spread over {label} ({})", from.spread));
        }
        for (rule, modules, from) in [("with", &self.with, from.with), ("apart from", &self.apart, from.apart)] {
            if !modules.is_empty() {
                let modules: Vec<&str> = modules.iter().map(ModuleName::as_str).collect();
                lines.push(format!("{rule} {} ({from})", modules.join(", ")));
            }
        }
        if let Some(pin) = &self.pin {
            lines.push(format!("pin = {pin} (module)"));
        }
        if let Some(pin) = &from.expired_pin {
            lines.push(format!("pin = {pin} (module; it has expired, and does not hold)"));
        }
        lines
    }
}

impl Pin {
    /// Returns whether the pin has not expired.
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

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Every => f.write_str("every"),
            Self::Exactly(count) => count.fmt(f),
        }
    }
}

impl fmt::Display for Origin {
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
        let plain = declared(Kind::Exclusive, false);
        let of = |spec: &Spec| spec.effective(&module("cart"), &plain, Timestamp(0)).lines();
        assert_eq!(of(&spec), ["kind = exclusive (registration)"]);
        spec.default.kind = Some(KindName::Replicated);
        spec.default.require = Some([("zone".to_owned(), "a".to_owned())].into());
        assert_eq!(
            of(&spec),
            ["kind = replicated (default)", "replicas = every (registration)", "require zone = a (default)"]
        );
        let own = Rules { replicas: Some(Count::Exactly(2)), require: Some(BTreeMap::new()), ..Rules::default() };
        spec.modules.insert(module("cart"), own);
        assert_eq!(of(&spec), ["kind = replicated (default)", "replicas = 2 (module)"]);
    }

    #[test]
    fn stateful_module_is_exclusive_whatever_the_spec_says() {
        let mut spec = Spec::default();
        spec.default.kind = Some(KindName::Replicated);
        let effective = spec.effective(&module("cart"), &declared(Kind::Exclusive, true), Timestamp(0));
        assert_eq!(effective.kind, Kind::Exclusive);
        assert_eq!(
            effective.lines(),
            ["kind = exclusive (registration: a second host would not see its state; default asks in vain)"]
        );
    }

    #[test]
    fn a_pin_holds_until_it_expires() {
        let node = NodeId::parse("node-2").unwrap();
        let pin = Pin { node, reason: "local GPU".into(), expires: Some(Timestamp(1000)) };
        let rules = Rules { pin: Some(pin), ..Rules::default() };
        let spec = Spec { modules: [(module("cart"), rules)].into(), ..Spec::default() };
        let plain = declared(Kind::Exclusive, false);
        assert!(spec.effective(&module("cart"), &plain, Timestamp(999)).pin.is_some());
        let after = spec.effective(&module("cart"), &plain, Timestamp(1000));
        assert_eq!(after.pin, None);
        let line =
            "pin = node-2, \"local GPU\", until 1970-01-01T00:00:01Z (module; it has expired, and does not hold)";
        assert_eq!(after.lines()[1], line);
    }
}
