use outpost_proto::id::{ModuleName, NodeId, Timestamp};
use proptest::prelude::*;

use super::*;
use crate::{
    scheduler::{MoveLimits, NodeCondition, NodeSchedulingInfo, SchedulingInfo},
    spec::{HostingKind, KindName, Pin, ReplicaCount, Rules, StateClass},
    state::ModuleDeclaration,
};

fn module(name: &str) -> ModuleName {
    ModuleName::parse(name).unwrap()
}

fn read(text: &str) -> Document {
    parse(text, Format::Toml, "placement.toml").unwrap_or_else(|errors| panic!("{errors:?}"))
}

fn messages(errors: &[DocumentError]) -> Vec<String> {
    errors.iter().map(ToString::to_string).collect()
}

fn parse_errors(text: &str, format: Format) -> Vec<String> {
    let name = if format == Format::Toml { "placement.toml" } else { "placement.json" };
    messages(&parse(text, format, name).expect_err("document should be invalid"))
}

const EVERYTHING: &str = r#"
[default]
kind = "replicated"
replicas = 2
[module.checkout]
kind = "exclusive"
require = { zone = "a" }
affinity = ["cart"]
anti_affinity = ["payment"]
pin = { node = "node-2", reason = "local GPU", expires = "2026-12-01T00:00:00Z" }
[module.cart]
replicas = "every"
spread = "zone"
"#;

const EVERYTHING_AS_JSON: &str = r#"{
  "default": { "kind": "replicated", "replicas": 2 },
  "module": {
    "checkout": {
      "kind": "exclusive", "require": { "zone": "a" }, "affinity": ["cart"], "anti_affinity": [ "payment" ],
      "pin": { "node": "node-2", "reason": "local GPU", "expires": "2026-12-01T00:00:00Z" }
    },
    "cart": { "replicas": "every", "spread": "zone" }
  }
}"#;

fn everything() -> Spec {
    let pin = Pin {
        node: NodeId::parse("node-2").unwrap(),
        reason: "local GPU".into(),
        expires: Some(Timestamp(1_796_083_200_000)),
    };
    let checkout = Rules {
        kind: Some(KindName::Exclusive),
        require: Some([("zone".into(), "a".into())].into()),
        with: Some([module("cart")].into()),
        apart: Some([module("payment")].into()),
        pin: Some(pin),
        ..Rules::default()
    };
    let cart = Rules { replicas: Some(ReplicaCount::Every), spread: Some("zone".into()), ..Rules::default() };
    Spec {
        default: Rules {
            kind: Some(KindName::Replicated),
            replicas: Some(ReplicaCount::Exactly(2)),
            ..Rules::default()
        },
        modules: [(module("checkout"), checkout), (module("cart"), cart)].into(),
    }
}

#[test]
fn toml_and_json_parse_to_the_same_spec() {
    assert_eq!(read(EVERYTHING).spec, everything());
    let json = parse(EVERYTHING_AS_JSON, Format::Json, "placement.json").unwrap();
    assert_eq!(json.spec, everything());
    assert_eq!(json.line("module.checkout.pin"), 6);
    assert_eq!(json.line("module.cart.replicas"), 8);
    assert_eq!(read("").spec, Spec::default());
}

#[test]
fn pin_expiry_needs_no_quotes_in_toml() {
    let document = read("[module.cart]\npin = { node = \"a\", reason = \"r\", expires = 2026-12-01T00:00:00Z }");
    let pin = document.spec.modules[&module("cart")].pin.clone().unwrap();
    assert_eq!(pin.expires, Some(Timestamp(1_796_083_200_000)));
}

#[test]
fn all_errors_are_reported_with_line_numbers() {
    let text = r#"
[default]
kind = "sharded"
pin = { node = "a", reason = "r" }
[modul.cart]
[module.Cart]
[module.pricing]
kind = "exclusive"
replicas = 0
replica = 3
require = { zone = 1 }
affinity = "cart"
anti_affinity = ["Payment"]
spread = ""
[module.stock]
kind = "replcated"
replicas = "2"
pin = { nod = "a", expires = "tomorrow" }
"#;
    assert_eq!(
        parse_errors(text, Format::Toml),
        [
            "placement.toml:3: default.kind: sharding cannot be set in a placement document because it cannot be \
             rolled back; use `outpost module split`",
            "placement.toml:4: default.pin: `pin` is not allowed in [default]; pin each module in its own section",
            "placement.toml:5: modul: unknown key; did you mean `module`?",
            "placement.toml:6: module.Cart: invalid module name `Cart`: expected 1 to 63 lowercase letters, digits \
             and hyphens, starting with a letter and not ending with a hyphen",
            "placement.toml:9: module.pricing.replicas: expected an integer between 1 and 1000 or \"every\", found 0",
            "placement.toml:10: module.pricing.replica: unknown key; did you mean `replicas`?",
            "placement.toml:11: module.pricing.require.zone: expected a quoted string, found an integer",
            "placement.toml:12: module.pricing.affinity: expected an array of module names such as [\"cart\"], found \
             a string",
            "placement.toml:13: module.pricing.anti_affinity: invalid module name `Payment`: expected 1 to 63 \
             lowercase letters, digits and hyphens, starting with a letter and not ending with a hyphen",
            "placement.toml:14: module.pricing.spread: string must not be empty; provide a value or remove the key",
            "placement.toml:16: module.stock.kind: unknown kind `replcated`; did you mean \"replicated\"?",
            "placement.toml:17: module.stock.replicas: expected an integer between 1 and 1000 or \"every\", found \
             \"2\"",
            "placement.toml:18: module.stock.pin.expires: failed to parse `tomorrow`: invalid timestamp: expected an \
             RFC 3339 time in UTC, such as 2026-12-01T00:00:00Z",
            "placement.toml:18: module.stock.pin.nod: unknown key; did you mean `node`?",
            "placement.toml:18: module.stock.pin: missing key `node`; specify the node to pin the module to",
            "placement.toml:18: module.stock.pin: missing key `reason`; describe why the module is pinned",
        ]
    );
}

#[test]
fn replicas_with_exclusive_kind_are_rejected() {
    assert_eq!(
        parse_errors("[module.cart]\nreplicas = 2\nkind = \"exclusive\"", Format::Toml),
        ["placement.toml:2: module.cart.replicas: an exclusive module cannot have replicas; remove `replicas` or \
             set `kind = \"replicated\"`"]
    );
}

#[test]
fn syntax_errors_are_reported_with_their_line() {
    let errors = parse_errors("[default]\nkind = \n[module.cart\n", Format::Toml);
    assert!(errors[0].starts_with("placement.toml:2: "), "{errors:?}");
    assert!(errors[1].starts_with("placement.toml:3: "), "{errors:?}");
    let errors = parse_errors("{\n \"default\": {\n  kind: 1 } }", Format::Json);
    assert!(errors[0].starts_with("placement.json:3: invalid JSON at column 3: "), "{errors:?}");
    assert!(parse_errors("", Format::Json)[0].starts_with("placement.json:1: "));
    assert_eq!(parse_errors("[]", Format::Json), ["placement.json:1: expected a table, found an array"]);
}

#[test]
fn duplicate_json_key_is_reported_at_second_occurrence() {
    let text = "{\"module\": {\n\"cart\": {},\n\"cart\": {\"replicas\": 1e3, \"kind\": null}\n}}";
    assert_eq!(
        parse_errors(text, Format::Json),
        ["placement.json:3: module.cart: duplicate key; remove one of the definitions"]
    );
    let text = "{\"module\": {\n\"cart\": {\"replicas\": 1e3,\n\"kind\": null}\n}}";
    assert_eq!(
        parse_errors(text, Format::Json),
        [
            "placement.json:2: module.cart.replicas: expected an integer between 1 and 1000 or \"every\", found a \
             floating-point number",
            "placement.json:3: module.cart.kind: expected a quoted string, found null",
        ]
    );
}

#[test]
fn document_size_and_module_count_are_bounded() {
    let long = format!("# {}", "x".repeat(MAX_SIZE));
    assert_eq!(
        parse_errors(&long, Format::Toml),
        ["placement.toml: document is 262146 bytes, which exceeds the limit of 262144"]
    );
    let many: String = (0..=MAX_MODULES).map(|n| format!("[module.m{n}]\n")).collect();
    assert_eq!(
        parse_errors(&many, Format::Toml),
        ["placement.toml:1: module: document lists 10001 modules, which exceeds the limit of 10000"]
    );
    let enough: String = (0..MAX_MODULES).map(|n| format!("[module.m{n}]\n")).collect();
    assert_eq!(read(&enough).spec.modules.len(), MAX_MODULES);
}

#[test]
fn error_length_and_count_are_bounded() {
    let long = "x".repeat(10_000);
    let text =
        format!("[module.cart]\nkind = \"{}\"\nreplicas = \"{long}\"\n{long} = 1\n[module.{long}]", &long[..1000]);
    let errors = parse_errors(&text, Format::Toml);
    assert_eq!(errors.len(), 4);
    assert!(errors.iter().all(|error| error.len() < 400), "{errors:?}");
    let many: String = (0..1000).map(|n| format!("x{n} = 1\n")).collect();
    let errors = parse_errors(&many, Format::Toml);
    assert_eq!(errors.len(), 101);
    assert_eq!(errors[100], "placement.toml: too many errors; only the first 100 are shown");
    let many: String = (0..MAX_MODULES).map(|n| format!("[module.m{n}]\n")).collect();
    assert_eq!(FakeCluster::new().check(&many).len(), 101);
}

#[test]
fn deeply_nested_documents_are_rejected() {
    let inline = |key: &str, depth: usize| format!("x = {}1{}", format!("{{{key} = ").repeat(depth), "}".repeat(depth));
    for text in [
        format!("{}a = 1", "a.".repeat(100_000)),
        format!("[{}a]", "a.".repeat(100_000)),
        format!("{}a = 1", "\"a\".".repeat(60_000)),
        format!("[{}'a']", "'a' . ".repeat(40_000)),
        inline("a", 50_000),
        inline(&format!("{}a", "\"a\".".repeat(75)), 75),
        inline(&format!("{}a", "a.".repeat(75)), 75),
        format!("x = {}{}", "[".repeat(100_000), "]".repeat(100_000)),
    ] {
        assert!(parse(&text, Format::Toml, "placement.toml").is_err());
    }
    for text in ["[".repeat(100_000), "{\"a\":".repeat(50_000)] {
        assert!(parse(&text, Format::Json, "placement.json").is_err());
    }
}

#[test]
fn spec_renders_in_canonical_form() {
    let text = r#"[default]
kind = "replicated"
replicas = 2

[module.cart]
replicas = "every"
spread = "zone"

[module.checkout]
kind = "exclusive"
require = { zone = "a" }
affinity = ["cart"]
anti_affinity = ["payment"]
pin = { node = "node-2", reason = "local GPU", expires = "2026-12-01T00:00:00Z" }
"#;
    assert_eq!(render(&everything()), text);
    assert_eq!(render(&Spec::default()), "");
}

#[test]
fn spec_diff_lists_changes_rule_by_rule() {
    let old = read(
        "[default]\nspread = \"zone\"\n[module.cart]\nkind = \"exclusive\"\n[module.stock]\naffinity = [\"cart\"]",
    );
    let new = read("[module.cart]\nkind = \"replicated\"\nreplicas = 3\n[module.stock]\naffinity = [\"cart\"]");
    assert_eq!(
        diff(&old.spec, &new.spec),
        ["- default.spread = zone", "~ module.cart.kind: exclusive -> replicated", "+ module.cart.replicas = 3",]
    );
    assert!(diff(&new.spec, &new.spec).is_empty());
}

/// A three-node test cluster. `node-1` and `node-2` are in zone `a`, while `node-3` is in zone `b` and lacks the `gpu`
/// module.
struct FakeCluster {
    nodes: BTreeMap<NodeId, NodeSchedulingInfo>,
    declared: BTreeMap<ModuleName, ModuleDeclaration>,
}

impl FakeCluster {
    fn new() -> Self {
        let modules = ["cart", "checkout", "gpu", "ledger", "payment"];
        let node = |name: &str, zone: &str, modules: &[&str]| {
            let info = NodeSchedulingInfo {
                avoids: BTreeMap::new(),
                cannot_start: Default::default(),
                generation: 1,
                labels: [("zone".to_owned(), zone.to_owned())].into(),
                cordoned: false,
                condition: NodeCondition::Ready,
                may_discard_state: false,
                modules: std::sync::Arc::new(
                    modules
                        .iter()
                        .map(|name| (module(name), crate::scheduler::world::declared(HostingKind::Exclusive, false)))
                        .collect(),
                ),
                serves: std::collections::BTreeSet::new(),
                failed: BTreeMap::new(),
                unfit: std::collections::BTreeMap::new(),
                leaving_store: Default::default(),
                needs_state_check: false,
                newest: true,
            };
            (NodeId::parse(name).unwrap(), info)
        };
        let nodes = [
            node("node-1", "a", &modules),
            node("node-2", "a", &modules),
            node("node-3", "b", &["cart", "checkout", "ledger", "payment"]),
        ];
        let declared = modules.iter().map(|name| {
            let state = if *name == "ledger" { StateClass::Fixed } else { StateClass::None };
            (module(name), ModuleDeclaration::new(HostingKind::Exclusive, state))
        });
        Self { nodes: nodes.into(), declared: declared.collect() }
    }

    fn check(&self, text: &str) -> Vec<String> {
        self.errors(&read(text))
    }

    fn errors(&self, document: &Document) -> Vec<String> {
        let info = SchedulingInfo {
            reports: Default::default(),
            spec: &Spec::default(),
            now: Timestamp(1_796_083_200_000),
            nodes: self.nodes.clone(),
            declared: self.declared.clone(),
            assignments: &BTreeMap::new(),
            ended: Default::default(),
            suspects: Default::default(),
            applied_by_all: 0,
            shards: &Default::default(),
            loads: BTreeMap::new(),
            limits: MoveLimits { max_rebalance_moves: 1, max_concurrent_moves: 32 },
        };
        messages(&check(document, &info))
    }

    fn condition(mut self, node: &str, condition: NodeCondition) -> Self {
        self.nodes.get_mut(&NodeId::parse(node).unwrap()).unwrap().condition = condition;
        self
    }
}

#[test]
fn parse_errors_do_not_hide_validation_errors() {
    let text =
        "[module.cart]\nkind = \"exclusiv\"\nreplicas = 2\n[module.stock]\n[module.payment]\naffinity = [\"ledgr\"]";
    let errors = FakeCluster::new().errors(&super::read(text, Format::Toml, "placement.toml").unwrap());
    let rules: Vec<&str> = errors.iter().filter_map(|error| error.split(": ").nth(1)).collect();
    assert_eq!(rules, ["module.cart.kind", "module.stock", "module.payment.affinity"], "{errors:?}");
}

#[test]
fn valid_document_has_no_errors() {
    let text = r#"
[default]
require = { zone = "a" }
[module.cart]
kind = "replicated"
replicas = 2
[module.checkout]
affinity = ["cart"]
anti_affinity = ["payment"]
pin = { node = "node-2", reason = "near its disk", expires = "2026-12-02T00:00:00Z" }
[module.payment]
require = {}
"#;
    assert_eq!(FakeCluster::new().check(text), [""; 0]);
    assert_eq!(
        FakeCluster::new().check("[module.cart]\naffinity = [\"checkout\"]\n[module.checkout]\naffinity = [\"cart\"]"),
        [""; 0]
    );
}

#[test]
fn unknown_names_are_rejected_with_suggestions() {
    let text = r#"
[module.carts]
[module.cart]
affinity = ["chekout"]
anti_affinity = ["x"]
require = { zone = "c", rack = "1" }
pin = { node = "nod-2", reason = "r" }
[module.payment]
kind = "replicated"
spread = "zoen"
"#;
    assert_eq!(
        FakeCluster::new().check(text),
        [
            "placement.toml:2: module.carts: module `carts` not found in the cluster; did you mean `cart`?",
            "placement.toml:4: module.cart.affinity: module `chekout` not found in the cluster; did you mean \
             `checkout`?",
            "placement.toml:5: module.cart.anti_affinity: module `x` not found in the cluster; expected one of: cart, \
             checkout, gpu, ledger, payment",
            "placement.toml:6: module.cart.require: label `rack` not found on any node; expected one of: zone",
            "placement.toml:6: module.cart.require: no node matches zone = \"c\" (available values: a, b)",
            "placement.toml:7: module.cart.pin: node `nod-2` not found; did you mean `node-2`?",
            "placement.toml:10: module.payment.spread: label `zoen` not found on any node; did you mean `zone`?",
        ]
    );
}

#[test]
fn replicating_a_stateful_module_is_rejected() {
    let text = "[module.ledger]\nkind = \"replicated\"";
    let error = "placement.toml:2: module.ledger.kind: a stateful module cannot be replicated; set `kind = \"exclusive\"`, or \
         register the module with `.stateless()` if it has no state";
    assert_eq!(FakeCluster::new().check(text), [error]);
    let text = "[default]\nkind = \"replicated\"";
    let error = "placement.toml:2: default.kind: module `ledger`: a stateful module cannot be replicated; set `kind = \
         \"exclusive\"` in [module.ledger], or register the module with `.stateless()` if it has no state";
    assert_eq!(FakeCluster::new().check(text), [error]);
    assert_eq!(
        FakeCluster::new().check("[default]\nkind = \"replicated\"\n[module.ledger]\nkind = \"exclusive\""),
        [""; 0]
    );
}

#[test]
fn exclusive_module_rejects_replicas_and_spread() {
    let text = "[module.cart]\nreplicas = 2";
    let error = "placement.toml:2: module.cart.replicas: an exclusive module cannot have replicas (`kind` is inherited from \
         the module's registration); set `kind = \"replicated\"` or remove `replicas`";
    assert_eq!(FakeCluster::new().check(text), [error]);
    let text = "[module.cart]\nspread = \"zone\"";
    let error = "placement.toml:2: module.cart.spread: an exclusive module has a single host and cannot be spread; remove \
         `spread`";
    assert_eq!(FakeCluster::new().check(text), [error]);
}

#[test]
fn contradictory_rules_are_rejected() {
    let text = r#"
[module.cart]
affinity = ["payment", "cart"]
anti_affinity = ["payment", "cart"]
[module.checkout]
kind = "replicated"
pin = { node = "node-1", reason = "r" }
[module.gpu]
require = { zone = "a" }
pin = { node = "node-3", reason = "r", expires = "2026-12-01T00:00:00Z" }
"#;
    assert_eq!(
        FakeCluster::new().check(text),
        [
            "placement.toml:3: module.cart.affinity: a module cannot refer to itself; remove it from the list",
            "placement.toml:4: module.cart.anti_affinity: a module cannot refer to itself; remove it from the list",
            "placement.toml:4: module.cart.anti_affinity: module `payment` is listed in both `affinity` and \
             `anti_affinity`; remove it from one of them",
            "placement.toml:7: module.checkout.pin: cannot pin the module to `node-1` because it is replicated on \
             every node; set `kind = \"exclusive\"`, or use `require` to select its hosts",
            "placement.toml:10: module.gpu.pin: pin expired at 2026-12-01T00:00:00Z; remove the pin or set `expires` \
             to a later time",
            "placement.toml:10: module.gpu.pin: the program on node `node-3` does not include module `gpu`; pin the \
             module to a different node",
        ]
    );
}

#[test]
fn conflicting_pins_are_rejected() {
    let text = r#"
[module.cart]
require = { zone = "a" }
pin = { node = "node-3", reason = "r" }
[module.checkout]
affinity = ["payment"]
pin = { node = "node-1", reason = "r" }
[module.payment]
anti_affinity = ["ledger"]
pin = { node = "node-2", reason = "r" }
[module.ledger]
pin = { node = "node-2", reason = "r" }
"#;
    assert_eq!(
        FakeCluster::new().check(text),
        [
            "placement.toml:4: module.cart.pin: node `node-3` does not satisfy `require`: node label `zone` is `b`, \
             but `a` is required; change either `pin` or `require`",
            "placement.toml:7: module.checkout.pin: pin conflicts with the affinity to module `payment`, which is \
             pinned to `node-2`; pin both modules to the same node, or change `affinity`",
            "placement.toml:10: module.payment.pin: pin conflicts with the anti-affinity to module `ledger`, which is \
             also pinned to `node-2`; pin one of the modules to a different node",
        ]
    );
}

#[test]
fn more_replicas_than_eligible_nodes_are_rejected() {
    let text = "[module.cart]\nkind = \"replicated\"\nreplicas = 3\nrequire = { zone = \"a\" }";
    let error = "placement.toml:3: module.cart.replicas: requested 3 replicas, but only 2 nodes can host the module (node-3: \
         node label `zone` is `b`, but `a` is required); reduce `replicas` to 2 or add nodes";
    assert_eq!(FakeCluster::new().check(text), [error]);
    let text = "[default]\nkind = \"replicated\"\nreplicas = 4\n[module.ledger]\nkind = \"exclusive\"";
    let error = "placement.toml:3: default.replicas: module `cart`: requested 4 replicas, but only 3 nodes can host the \
         module (the cluster has no other nodes); reduce `replicas` to 3 or add nodes (and 3 other modules)";
    assert_eq!(FakeCluster::new().check(text), [error]);
    let text = "[module.cart]\nkind = \"replicated\"\nreplicas = 3";
    let error = "placement.toml:3: module.cart.replicas: requested 3 replicas, but only 2 nodes can host the module (node-2: \
         node is not responding); reduce `replicas` to 2 or add nodes";
    assert_eq!(FakeCluster::new().condition("node-2", NodeCondition::Unresponsive).check(text), [error]);
    assert_eq!(FakeCluster::new().check("[module.cart]\nkind = \"replicated\"\nreplicas = \"every\""), [""; 0]);
}

#[test]
fn module_without_eligible_nodes_is_rejected() {
    let text = "[module.gpu]\nrequire = { zone = \"b\" }";
    let error = "placement.toml:2: module.gpu.require: no eligible nodes (node-1: node label `zone` is `a`, but `b` is \
         required; node-2: node label `zone` is `a`, but `b` is required; node-3: module is not included in the node's \
         program); change `require` or update the node labels";
    assert_eq!(FakeCluster::new().check(text), [error]);
    let text = "[module.cart]\nrequire = { zone = \"b\" }\naffinity = [\"gpu\"]";
    let error = "placement.toml:3: module.cart.affinity: cannot colocate this module (eligible nodes: node-3) with `gpu` \
         (eligible nodes: node-1, node-2); change `require` or `pin` for one of them";
    assert_eq!(FakeCluster::new().check(text), [error]);
    let text = "[module.cart]\nkind = \"replicated\"\nreplicas = 2\naffinity = [\"payment\"]";
    let error = "placement.toml:4: module.cart.affinity: affinity requires module `payment` on all 2 hosts, but `payment` \
         only runs on 1; scale up `payment` or reduce `replicas`";
    assert_eq!(FakeCluster::new().check(text), [error]);
}

#[test]
fn errors_without_source_text_have_no_line_number() {
    let document = Document::of("the placement", read("[module.carts]").spec);
    let error = "the placement: module.carts: module `carts` not found in the cluster; did you mean `cart`?";
    assert_eq!(FakeCluster::new().errors(&document), [error]);
}

prop_compose! {
    fn any_module()(name in "[a-z][a-z0-9-]{0,6}[a-z0-9]") -> ModuleName {
        module(&name)
    }
}

fn text() -> impl Strategy<Value = String> {
    r#"[ -~äß"'\\=.#]{0,8}[!-~ä]"#.prop_map(|text| text)
}

fn label_value() -> impl Strategy<Value = String> {
    prop_oneof![
        text().prop_filter("plain values must not look like comparisons", |text| !text.starts_with(['<', '>', '='])),
        ">=[0-9]{1,3}"
    ]
}

prop_compose! {
    fn pin()(node in "[a-z0-9]{1,5}", reason in text(), expires in proptest::option::of(0_u64..253_402_300_799_999)) -> Pin {
        Pin { node: NodeId::parse(&node).unwrap(), reason, expires: expires.map(Timestamp) }
    }
}

prop_compose! {
    fn rules()(
        kind in proptest::option::of(prop_oneof![Just(KindName::Exclusive), Just(KindName::Replicated), Just(KindName::External), Just(KindName::Pool)]),
        replicas in proptest::option::of(prop_oneof![Just(ReplicaCount::Every), (1_u16..=1000).prop_map(ReplicaCount::Exactly)]),
        require in proptest::option::of(proptest::collection::btree_map(text(), label_value(), 0..3)),
        spread in proptest::option::of(text()),
        with in proptest::option::of(proptest::collection::btree_set(any_module(), 0..3)),
        apart in proptest::option::of(proptest::collection::btree_set(any_module(), 0..3)),
        pin in proptest::option::of(pin()),
        (address, discard_state) in (proptest::option::of(text()), any::<bool>()),
        [min, max, idle] in proptest::array::uniform3(proptest::option::of(1_u16..=1000)),
    ) -> Rules {
        let replicas = if kind == Some(KindName::Exclusive) { None } else { replicas };
        let pool = crate::PoolSize { min, max, idle: idle.map(|seconds| std::time::Duration::from_secs(seconds.into())) };
        Rules { kind, replicas, require, spread, with, apart, pin, address, discard_state, pool, ..Rules::default() }
    }
}

prop_compose! {
    fn spec()(default in rules(), modules in proptest::collection::btree_map(any_module(), rules(), 0..4)) -> Spec {
        Spec { default: Rules { pin: None, ..default }, modules }
    }
}

proptest! {
    #[test]
    fn rendered_spec_round_trips(spec in spec()) {
        let text = render(&spec);
        let again = parse(&text, Format::Toml, "placement.toml");
        prop_assert_eq!(again.map(|document| document.spec), Ok(spec), "{}", text);
    }

    #[test]
    fn diff_is_empty_iff_rendered_specs_are_equal(old in spec(), new in spec()) {
        prop_assert!(diff(&old, &old).is_empty());
        let sections = |spec: &Spec| spec.modules.keys().cloned().collect::<Vec<_>>();
        if sections(&old) == sections(&new) {
            prop_assert_eq!(diff(&old, &new).is_empty(), render(&old) == render(&new));
        }
    }

    #[test]
    fn arbitrary_text_never_panics_the_parser(text in ".{0,200}") {
        _ = parse(&text, Format::Toml, "placement.toml");
        _ = parse(&text, Format::Json, "placement.json");
    }

    #[test]
    fn errors_in_corrupted_documents_have_valid_lines(at in 0_usize..1000, byte in "[\\[\\]{}\"'=.,:\\\\\n0a]", delete in 0_usize..5) {
        for (text, format) in [(EVERYTHING, Format::Toml), (EVERYTHING_AS_JSON, Format::Json)] {
            let at = at % text.len();
            let end = (at + delete).min(text.len());
            let broken = format!("{}{byte}{}", &text[..at], &text[end..]);
            if let Err(errors) = parse(&broken, format, "placement") {
                prop_assert!(errors.iter().all(|error| error.line > 0 && error.line <= broken.lines().count() + 1));
            }
        }
    }
}

#[test]
fn budget_round_trips() {
    let text = "[module.cart]\nconcurrency = 4\nqueue = 0\nqueue_timeout = \"1s 500ms\"\nqueue_bytes = 1024\nthreads = \
         2\nrestart = { max = 9, within = \"1m\" }\nstopped_tasks = [\"expire\"]\n";
    let spec = parse(&text.replace("1024", "\"1 KiB\""), Format::Toml, "p.toml").unwrap().spec;
    assert_eq!(render(&spec), text);
}

#[test]
fn invalid_budget_error_includes_line_and_value() {
    for (rule, error) in [
        ("concurrency = 0", "concurrency: 0 is out of range; expected an integer between 1 and 1000000"),
        ("threads = -1", "threads: expected a non-negative integer, found -1"),
        ("threads = 9999", "threads: 9999 is out of range"),
        ("queue_timeout = \"soon\"", "queue_timeout: invalid duration `soon`"),
        ("queue_bytes = \"much\"", "queue_bytes: invalid size `much`"),
        ("restart = 3", "restart: expected a table"),
        ("restart = { within = \"0s\" }", "restart.within: 0s is out of range"),
        ("stopped_tasks = 1", "stopped_tasks: expected an array of task names"),
    ] {
        let errors = parse(&format!("[module.cart]\n{rule}"), Format::Toml, "p.toml").unwrap_err();
        assert!(errors[0].to_string().starts_with(&format!("p.toml:2: module.cart.{error}")), "{}", errors[0]);
    }
}

#[test]
fn byte_order_mark_is_ignored() {
    for (text, format) in [(EVERYTHING, Format::Toml), (EVERYTHING_AS_JSON, Format::Json)] {
        assert_eq!(parse(&format!("\u{feff}{text}"), format, "placement").unwrap().spec, everything());
    }
}
