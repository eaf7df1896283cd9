//! Validates the rules that are specific to external modules and pools.

use outpost_proto::external::Address;

use crate::{HostingKind, KindName, ModuleDeclaration, spec::Rules};

/// Returns the key and an error message for every invalid rule.
///
/// `declared` is `None` when validating the `[default]` section.
pub(super) fn errors(rules: &Rules, declared: Option<&ModuleDeclaration>) -> Vec<(&'static str, String)> {
    let is_external = rules.kind == Some(KindName::External);
    let is_pool = rules.kind == Some(KindName::Pool);
    let Some(declared) = declared else {
        let is_wrong =
            is_external || is_pool || rules.address.is_some() || rules.discard_state || !rules.pool.is_empty();
        return is_wrong
            .then(|| {
                (
                    "kind",
                    "external modules and pools cannot be configured in [default]; use a [module.NAME] section"
                        .to_owned(),
                )
            })
            .into_iter()
            .collect();
    };
    let has_state = declared.state.is_some();
    let is_sharded = declared.sharding.is_some();
    let cases = [
        (
            is_external && rules.address.is_none(),
            "kind",
            "an external module requires an `address`, such as \"https://pay.example\"",
        ),
        ((is_external || is_pool) && is_sharded, "kind", "a sharded module cannot be external or run as a pool"),
        (
            is_external && has_state && !rules.discard_state,
            "kind",
            "state cannot be transferred to an external service; set `discard_state = true` to discard it",
        ),
        (
            !is_external && rules.discard_state,
            "discard_state",
            "this key is only valid with `kind = \"external\"`; remove it",
        ),
        (
            declared.kind == HostingKind::External && !is_external && (rules.kind.is_some() || rules.address.is_some()),
            "kind",
            "the module is not implemented in this program; set `kind = \"external\"`",
        ),
        (
            is_pool && has_state,
            "kind",
            "a stateful module cannot run as a pool; register the module with `.stateless()` if it has no state",
        ),
        (
            is_pool && rules.replicas.is_some(),
            "replicas",
            "`replicas` is not valid for a pool; use `min` and `max` instead",
        ),
        (
            (is_external || declared.kind == HostingKind::External) && rules.pin.is_some(),
            "pin",
            "an external module cannot be pinned to a node; remove `pin`",
        ),
        (is_pool && rules.pin.is_some(), "pin", "a pool cannot be pinned to a node; use `require` to select its hosts"),
        (
            !is_pool && !is_external && !rules.pool.is_empty(),
            "kind",
            "`min`, `max` and `idle_timeout` are only valid with `kind = \"pool\"`",
        ),
        (
            rules.pool.max.is_some_and(|max| max < rules.pool.min().max(1)),
            "max",
            "`max` must be at least 1 and cannot be less than `min`",
        ),
    ];
    let address = rules.address.as_ref().and_then(|address| address.parse::<Address>().err());
    let errors = cases.into_iter().filter(|(applies, ..)| *applies).map(|(_, key, problem)| (key, problem.to_owned()));
    errors.chain(address.map(|error| ("address", error.to_string()))).collect()
}
