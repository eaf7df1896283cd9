//! Checks the rules that belong to the kinds `external` and `pool`.

use outpost_proto::external::Address;

use crate::{Kind, KindName, ModuleDeclaration, spec::Rules};

/// Returns the key and the problem of each wrong rule. `declared` is `None` for the default.
pub(super) fn faults(rules: &Rules, declared: Option<&ModuleDeclaration>) -> Vec<(&'static str, String)> {
    let asks_external = rules.kind == Some(KindName::External);
    let asks_pool = rules.kind == Some(KindName::Pool);
    let Some(declared) = declared else {
        let is_wrong =
            asks_external || asks_pool || rules.address.is_some() || rules.lose_state || !rules.pool.is_empty();
        return is_wrong
            .then(|| ("kind", "external modules and pools have no default; name each module".to_owned()))
            .into_iter()
            .collect();
    };
    let has_state = declared.state.is_some();
    let is_sharded = declared.sharding.is_some();
    let cases = [
        (
            asks_external && rules.address.is_none(),
            "kind",
            "an external module needs an `address`, such as \"https://pay.example\"",
        ),
        ((asks_external || asks_pool) && is_sharded, "kind", "the module is sharded, and its shards stay on nodes"),
        (
            asks_external && has_state && !rules.lose_state,
            "kind",
            "the module's state can't follow it out; add `discard_state = true`",
        ),
        (!asks_external && rules.lose_state, "discard_state", "it is only for `kind = \"external\"`; delete it"),
        (
            declared.kind == Kind::External && !asks_external && (rules.kind.is_some() || rules.address.is_some()),
            "kind",
            "the program has no code for the module; let `kind` be \"external\"",
        ),
        (
            asks_pool && has_state,
            "kind",
            "a pool's hosts come and go; register the module with `.stateless()` if it has no state",
        ),
        (asks_pool && rules.replicas.is_some(), "replicas", "a pool has `min` and `max`; delete `replicas`"),
        (
            (asks_external || declared.kind == Kind::External) && rules.pin.is_some(),
            "pin",
            "an external module is on no node; remove the pin",
        ),
        (asks_pool && rules.pin.is_some(), "pin", "a pool has several hosts; choose them with `require`"),
        (
            !asks_pool && !asks_external && !rules.pool.is_empty(),
            "kind",
            "`min`, `max` and `idle_timeout` are for `kind = \"pool\"`",
        ),
        (
            rules.pool.max.is_some_and(|max| max < rules.pool.min().max(1)),
            "max",
            "it must be at least 1, and at least `min`",
        ),
    ];
    let address = rules.address.as_ref().and_then(|address| address.parse::<Address>().err());
    let faults = cases.into_iter().filter(|(applies, ..)| *applies).map(|(_, key, problem)| (key, problem.to_owned()));
    faults.chain(address.map(|error| ("address", error.to_string()))).collect()
}
