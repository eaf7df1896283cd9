use std::collections::BTreeSet;

use outpost_proto::id::Timestamp;
use prost_reflect::{
    prost::Message as _,
    prost_types::{
        DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet, MethodDescriptorProto,
        ServiceDescriptorProto,
        field_descriptor_proto::{Label, Type},
    },
};

use super::*;
use crate::schema::{CollectionSchema, Definition, Field, StateSchema, ValueShape};
use crate::{
    assignment::AssignmentChange,
    scheduler::world::node_record,
    shards::{MethodKeys, Sharding},
    spec::{HostingKind, StateClass},
    state::{Command, ModuleDeclaration, Proposal, ProposalResult, Registration, Rejection},
};

fn named(name: &str) -> ModuleName {
    ModuleName::parse(name).unwrap()
}

fn node(name: &str) -> NodeId {
    NodeId::parse(name).unwrap()
}

/// Builds descriptors for a service `a.S` with the given methods, whose message has a single field of type `kind`.
fn descriptors(methods: &[&str], kind: Type) -> Vec<u8> {
    let field = FieldDescriptorProto {
        name: Some("f".to_owned()),
        number: Some(1),
        label: Some(Label::Optional as i32),
        r#type: Some(kind as i32),
        ..FieldDescriptorProto::default()
    };
    let message = DescriptorProto { name: Some("M".to_owned()), field: vec![field], ..DescriptorProto::default() };
    let methods = methods.iter().map(|name| MethodDescriptorProto {
        name: Some((*name).to_owned()),
        input_type: Some(".a.M".to_owned()),
        output_type: Some(".a.M".to_owned()),
        ..MethodDescriptorProto::default()
    });
    let service = ServiceDescriptorProto {
        name: Some("S".to_owned()),
        method: methods.collect(),
        ..ServiceDescriptorProto::default()
    };
    let file = FileDescriptorProto {
        name: Some("a.proto".to_owned()),
        package: Some("a".to_owned()),
        syntax: Some("proto3".to_owned()),
        message_type: vec![message],
        service: vec![service],
        ..FileDescriptorProto::default()
    };
    FileDescriptorSet { file: vec![file] }.encode_to_vec()
}

/// Builds a node record and the interface of its only module.
fn record(generation: u64, version: &str, descriptors: &[u8]) -> (Node, BTreeMap<String, Interface>) {
    let (digest, interface) = Interface::pack(&BTreeMap::from([("a.S", descriptors)]));
    let declared = ModuleDeclaration {
        services: vec!["a.S".to_owned()],
        interface: Some(digest.clone()),
        ..ModuleDeclaration::new(HostingKind::Exclusive, StateClass::None)
    };
    let record =
        Node { version: version.to_owned(), ..node_record(generation, BTreeMap::from([(named("m"), declared)])) };
    (record, BTreeMap::from([(digest, interface)]))
}

fn apply(state: &mut State, command: Command) -> ProposalResult {
    let proposal = Proposal::new(Timestamp(0), "test".to_owned(), command);
    state.apply(state.index + 1, &proposal)
}

fn register(state: &mut State, name: &str, version: &str, descriptors: &[u8], compared: u64) -> ProposalResult {
    let generation = state.index + 1;
    let (record, new_interfaces) = record(generation, version, descriptors);
    apply(
        state,
        Command::Register(Registration { node: node(name), record, new_interfaces, compared, is_only_process: true }),
    )
}

fn leave(state: &mut State, name: &str) {
    let incarnation = state.incarnation(&node(name)).unwrap();
    apply(state, Command::Leave(incarnation)).unwrap();
}

/// Builds a state by registering the given nodes in order, each with its version and module descriptors.
fn state(nodes: &[(&str, &str, &[u8])]) -> State {
    let mut state = State::default();
    for (name, version, descriptors) in nodes {
        let compared = state.index;
        register(&mut state, name, version, descriptors, compared).unwrap();
    }
    state
}

/// Returns the incompatible nodes and their reasons, assuming that every node except those in `silent` makes calls.
fn unfit(state: &State, silent: &[&str]) -> Vec<(String, String)> {
    let unfit = CompatChecker::default().unfit(state, |node| !silent.contains(&node.as_str())).into_iter();
    unfit.map(|(node, problems)| (node.to_string(), problems[&named("m")].clone())).collect()
}

#[test]
fn identical_and_compatible_interfaces_are_accepted() {
    let one = descriptors(&["Do"], Type::String);
    let two = descriptors(&["Do", "More"], Type::String);
    assert_eq!(unfit(&state(&[("a", "1.0.0", &one), ("b", "2.0.0", &one)]), &[]), []);
    assert_eq!(unfit(&state(&[("a", "1.0.0", &one), ("b", "2.0.0", &two)]), &[]), [], "adding a method is compatible");
}

#[test]
fn incompatible_node_gets_module_after_old_nodes_leave() {
    let one = descriptors(&["Do", "More"], Type::String);
    let two = descriptors(&["Do"], Type::Bytes);
    let mut state = state(&[("a", "1.0.0", &one), ("b", "2.0.0", &two)]);
    let found = unfit(&state, &[]);
    let [(at, problem)] = &found[..] else { panic!("{found:?}") };
    assert_eq!(at, "b");
    for part in ["version 2.0.0", "version 1.0.0 on a", "a.M.f: field type changed", "1 more"] {
        assert!(problem.contains(part), "expected `{part}` in `{problem}`");
    }
    assert_eq!(unfit(&state, &["a"]), [], "nodes that make no calls should be ignored");
    leave(&mut state, "a");
    assert_eq!(unfit(&state, &[]), []);
}

#[test]
fn restart_with_same_interface_keeps_its_version_order() {
    let one = descriptors(&["Do"], Type::String);
    let two = descriptors(&["Do"], Type::Bytes);
    let mut state = state(&[("a", "1.0.0", &one), ("b", "1.0.0", &one), ("c", "2.0.0", &two)]);
    let since = |state: &State, name: &str| state.nodes[&node(name)].version_since;
    for name in ["a", "b", "a"] {
        let compared = state.index;
        register(&mut state, name, "1.0.0", &one, compared).unwrap();
        assert!(matches!(&unfit(&state, &[])[..], [(at, _)] if at == "c"));
        assert!(since(&state, name) < since(&state, "c"));
    }
    // Once no node uses this interface, registering it again makes it the most recent one.
    leave(&mut state, "a");
    leave(&mut state, "b");
    let compared = state.index;
    register(&mut state, "a", "1.0.0", &one, compared).unwrap();
    assert!(matches!(&unfit(&state, &[])[..], [(at, _)] if at == "a"));
    assert!(since(&state, "a") > since(&state, "c"));
}

#[test]
fn rollback_is_compatible_if_upgrade_was() {
    let one = descriptors(&["Do"], Type::String);
    let two = descriptors(&["Do", "More"], Type::String);
    assert_eq!(unfit(&state(&[("a", "v1.10.0", &two), ("b", "v1.9.0", &one)]), &[]), []);
    // Without semver versions, the later registration counts as newer, so this is a method removal.
    let found = unfit(&state(&[("a", "blue", &two), ("b", "green", &one)]), &[]);
    assert!(matches!(&found[..], [(at, problem)] if at == "b" && problem.contains("a.S/More: method was removed")));
}

/// Rollbacks must be accepted even if the version number never changes (INV-18).
#[test]
fn rollback_is_compatible_without_version_bump() {
    let one = descriptors(&["Do"], Type::String);
    let two = descriptors(&["Do", "More"], Type::String);
    let mut state = state(&[("a", "1.0.0", &one), ("b", "1.0.0", &one)]);
    for descriptors in [&two, &one, &two, &one] {
        for name in ["a", "b"] {
            let (record, new_interfaces) = record(99, "1.0.0", descriptors);
            assert_eq!(
                CompatChecker::default().incompatibilities(&state, &node(name), &record, &new_interfaces, false),
                []
            );
            let compared = state.index;
            register(&mut state, name, "1.0.0", descriptors, compared).unwrap();
            assert_eq!(unfit(&state, &[]), []);
        }
    }
}

#[test]
fn joining_node_is_compared_with_all_active_nodes() {
    let one = descriptors(&["Do"], Type::String);
    let two = descriptors(&["Do"], Type::Bytes);
    let state = state(&[("a", "1.0.0", &one)]);
    let problem_for = |name: &str, version: &str, descriptors: &[u8]| {
        let (record, new_interfaces) = record(9, version, descriptors);
        CompatChecker::default()
            .incompatibilities(&state, &node(name), &record, &new_interfaces, false)
            .pop()
            .map(|it| it.problem)
    };
    assert_eq!(problem_for("b", "1.1.0", &one), None);
    let problem = problem_for("b", "2.0.0", &two).unwrap();
    assert!(problem.starts_with("m: version 2.0.0 is incompatible with version 1.0.0 on a: "), "{problem}");
    assert_eq!(problem_for("a", "2.0.0", &two), None, "a node should not conflict with the process it replaces");
}

#[test]
fn override_is_unique_per_rollout_and_shared_by_its_nodes() {
    let [one, two, three] = [Type::String, Type::Bytes, Type::Float].map(|kind| descriptors(&["Do"], kind));
    let needed = |nodes: &[(&str, &str, &[u8])], descriptors: &[u8]| {
        let (record, new_interfaces) = record(9, "1.0.0", descriptors);
        let found =
            CompatChecker::default().incompatibilities(&state(nodes), &node("new"), &record, &new_interfaces, false);
        found.into_iter().map(|it| it.allowed_by).collect::<Vec<_>>()
    };
    let first = needed(&[("a", "1.0.0", &one), ("b", "1.0.0", &one)], &two);
    assert!(matches!(&first[..], [only] if only.to_string().starts_with("\"api:m:")), "{first:?}");
    assert_eq!(needed(&[("b", "1.0.0", &one), ("c", "1.0.0", &two)], &two), first);
    assert_ne!(needed(&[("c", "1.0.0", &two)], &three), first, "the next rollout should need a new override");
    assert_ne!(needed(&[("c", "1.0.0", &two)], &one), first, "the rollback should need a new override");
}

#[test]
fn service_with_state_cannot_be_in_two_modules() {
    let program = |module: &str, state| {
        let (mut record, _) = record(1, "1.0.0", &[]);
        let declared = ModuleDeclaration { state, interface: None, ..record.modules[&named("m")].clone() };
        record.modules = BTreeMap::from([(named(module), declared)]).into();
        record
    };
    let mut state = State::default();
    state.nodes.insert(node("a"), program("counter", StateClass::Durable));
    let problem_for = |state: &State, name, record| {
        CompatChecker::default()
            .incompatibilities(state, &node(name), &record, &BTreeMap::new(), false)
            .pop()
            .map(|it| it.problem)
    };
    assert_eq!(
        problem_for(&state, "b", program("tally", StateClass::Durable)).unwrap(),
        "tally: the state of a.S belongs to module counter on a, and renaming a module does not migrate its state"
    );
    assert_eq!(problem_for(&state, "b", program("counter", StateClass::Durable)), None);
    assert_eq!(problem_for(&state, "b", program("tally", StateClass::None)), None);
    assert_eq!(
        problem_for(&state, "a", program("tally", StateClass::Durable)),
        None,
        "the restart replaces the old module"
    );
    leave(&mut state, "a");
    assert_eq!(problem_for(&state, "b", program("tally", StateClass::Durable)), None);
}

/// Builds a node record with a durable module whose state has the given schema.
fn with_schema(version: &str, definition: Definition) -> Node {
    let (mut record, _) = record(1, version, &[]);
    let mut declared = record.modules[&named("m")].clone();
    declared.state = StateClass::Durable;
    declared.interface = None;
    declared.schema =
        Some(StateSchema { version: 1, root: ValueShape::Defined(0), definitions: vec![definition] }.into());
    record.modules = BTreeMap::from([(named("m"), declared)]).into();
    record
}

#[test]
fn only_debug_rebuilds_allow_irreversible_schema_changes() {
    let program = |variants: &[&str]| {
        let variants = variants.iter().map(|name| ((*name).to_owned(), ValueShape::Opaque)).collect();
        with_schema("1.0.0", Definition::Enum(variants))
    };
    let mut state = State::default();
    state.nodes.insert(node("a"), program(&["Open"]));
    let new = program(&["Open", "Closed"]);
    for (is_debug_build, rejections) in [(false, 1), (true, 0)] {
        let found =
            CompatChecker::default().incompatibilities(&state, &node("a"), &new, &BTreeMap::new(), is_debug_build);
        assert_eq!(found.len(), rejections, "{found:?}");
    }
}

#[test]
fn release_that_adds_an_alias_can_be_rolled_back() {
    let program = |version: &str, aliases: Vec<String>| {
        let fields =
            BTreeMap::from([("a".to_owned(), Field { shape: ValueShape::Opaque, is_required: false, aliases })]);
        with_schema(version, Definition::Struct { fields, denies_unknown: false })
    };
    let mut state = State::default();
    state.nodes.insert(node("a"), program("2.0.0", vec!["b".to_owned()]));
    for (version, rejections) in [("1.0.0", 0), ("3.0.0", 1)] {
        let joining = program(version, Vec::new());
        let found = CompatChecker::default().incompatibilities(&state, &node("b"), &joining, &BTreeMap::new(), false);
        assert_eq!(found.len(), rejections, "{found:?}");
    }
}

/// Builds the schema of a collection whose rows are lists of a struct. Each field is given with whether it is required.
fn collection(position: &str, version: u32, fields: &[(&str, bool)]) -> CollectionSchema {
    let mut all = BTreeMap::new();
    for &(name, is_required) in fields {
        all.insert(name.to_owned(), Field { shape: ValueShape::Opaque, is_required, aliases: Vec::new() });
    }
    let root = ValueShape::List(Box::new(ValueShape::Defined(0)));
    let definitions = vec![Definition::Struct { fields: all, denies_unknown: false }];
    CollectionSchema { position: vec![position.to_owned()], rows: StateSchema { version, root, definitions } }
}

/// Builds a node record with a durable module that has a single collection.
fn with_collection(version: &str, name: &str, schema: CollectionSchema) -> Node {
    let mut record = with_schema(version, Definition::Enum(BTreeMap::new()));
    let mut declared = record.modules[&named("m")].clone();
    declared.collections.insert(name.to_owned(), schema.into());
    record.modules = BTreeMap::from([(named("m"), declared)]).into();
    record
}

/// Returns the problems that `joining` runs into when it replaces `old` on the same node.
fn problems_replacing(old: &Node, joining: &Node, is_debug_build: bool) -> Vec<String> {
    let mut state = State::default();
    state.nodes.insert(node("a"), old.clone());
    let found =
        CompatChecker::default().incompatibilities(&state, &node("a"), joining, &BTreeMap::new(), is_debug_build);
    found.into_iter().map(|it| it.problem).collect()
}

#[test]
fn irreversible_collection_changes_are_rejected_in_both_directions() {
    let old = with_collection("1.0.0", "lines", collection("integer", 1, &[("a", false)]));
    for (schema, change, is_silent) in [
        (collection("string", 1, &[("a", false)]), "position type changed from (integer) to (string)", true),
        (collection("integer", 1, &[("b", false)]), "field `a` was removed from `row[]` and `b` was added", true),
        (collection("integer", 2, &[("a", false)]), "row version changed from 1 to 2", false),
        (collection("integer", 1, &[("a", false), ("b", true)]), "field `row[].b` exists in only one version", false),
    ] {
        let new = with_collection("2.0.0", "lines", schema.clone());
        let expected = format!("in collection `lines`, {change}");
        for found in [problems_replacing(&old, &new, false), problems_replacing(&new, &old, false)] {
            assert!(matches!(&found[..], [only] if only.contains(&expected)), "{found:?}");
        }
        let rebuilt = problems_replacing(&old, &with_collection("1.0.0", "lines", schema), true);
        assert_eq!(rebuilt.len(), usize::from(is_silent), "only silent changes should block a rebuild: {rebuilt:?}");
    }
}

#[test]
fn collections_and_optional_row_fields_can_be_added_and_removed() {
    let old = with_collection("1.0.0", "lines", collection("integer", 1, &[("a", true)]));
    for new in [
        with_collection("2.0.0", "lines", collection("integer", 1, &[("a", true), ("b", false)])),
        with_collection("2.0.0", "notes", collection("string", 2, &[("c", true)])),
        with_schema("2.0.0", Definition::Enum(BTreeMap::new())),
    ] {
        assert_eq!(problems_replacing(&old, &new, false), [""; 0]);
        assert_eq!(problems_replacing(&new, &old, false), [""; 0]);
    }
}

#[test]
fn new_collection_schema_makes_concurrent_checks_stale() {
    let mut state = State::default();
    let mut results = Vec::new();
    for (generation, name, version, compared) in [(1, "a", 1, 0), (2, "b", 2, 1), (3, "c", 3, 1)] {
        let modules = with_collection("1.0.0", "lines", collection("integer", version, &[])).modules;
        let record = Node { modules, ..node_record(generation, BTreeMap::new()) };
        let registration =
            Registration { node: node(name), record, new_interfaces: BTreeMap::new(), compared, is_only_process: true };
        results.push(apply(&mut state, Command::Register(registration)));
    }
    assert!(matches!(results[..], [Ok(_), Ok(_), Err(Rejection::StaleCompatCheck { .. })]), "{results:?}");
}

#[test]
fn rollout_cannot_make_module_non_durable() {
    let program = |uses_store| {
        let (mut record, _) = record(1, "1.0.0", &[]);
        let state = if uses_store { StateClass::Durable } else { StateClass::Ephemeral };
        let declared = ModuleDeclaration { state, uses_store, interface: None, ..record.modules[&named("m")].clone() };
        record.modules = BTreeMap::from([(named("m"), declared)]).into();
        record
    };
    let join = |others: [bool; 2], own| {
        let mut state = State::default();
        state.nodes.extend([node("a"), node("b")].into_iter().zip(others.map(program)));
        let record = program(own);
        let new_interfaces = BTreeMap::new();
        let registration = Registration { node: node("c"), record, new_interfaces, compared: 0, is_only_process: true };
        apply(&mut state, Command::Register(registration)).map(drop)
    };
    assert!(matches!(join([true, true], false), Err(Rejection::NotDurable { module, .. }) if module == named("m")));
    assert_eq!(join([false, false], true), Ok(()));
    assert_eq!(join([true, false], false), Ok(()), "the rollout to a durable version is still in progress");
}

/// Builds the registration for a node with one module, using its major version as the generation.
fn release(name: &str, major: u64, declared: &ModuleDeclaration) -> Registration {
    let modules = BTreeMap::from([(named("m"), declared.clone())]);
    let record = Node { version: format!("{major}.0.0"), ..node_record(major, modules) };
    Registration {
        node: node(name),
        record,
        new_interfaces: BTreeMap::new(),
        compared: u64::MAX,
        is_only_process: true,
    }
}

/// Returns the override that `joining` needs in a cluster where only `first` has run, if any.
fn rejection(first: Registration, joining: Registration, stopped: bool) -> Option<String> {
    let state_location = first.record.modules[&named("m")].state_location();
    let mut state = State::default();
    apply(&mut state, Command::Register(first)).unwrap();
    let change = AssignmentChange::Assign(state.incarnation(&node("a")).unwrap());
    apply(&mut state, Command::Assignment { module: named("m"), expect: 0, change, reason: String::new() }).unwrap();
    state.assignments.get_mut(&named("m")).unwrap().state_location = state_location;
    if stopped {
        leave(&mut state, "a");
    }
    let mut found = CompatChecker::default().incompatibilities(
        &state,
        &joining.node,
        &joining.record,
        &joining.new_interfaces,
        false,
    );
    match apply(&mut state, Command::Register(joining)) {
        Ok(_) => found.pop().map(|it| it.allowed_by.to_string()),
        Err(Rejection::NotDurable { allowed_by, .. }) => Some(allowed_by.to_string()),
        Err(other) => panic!("{other}"),
    }
}

/// A state class change must be accepted in both directions or in neither (INV-18).
#[test]
fn state_class_change_is_accepted_only_if_its_rollback_is() {
    use StateClass::{Durable, Ephemeral, Fixed};
    let mut forms = Vec::new();
    for sharding in [None, Some(Sharding { count: 2, keys: MethodKeys::default() })] {
        for class in [StateClass::None, Fixed, Ephemeral, Durable] {
            let declared = ModuleDeclaration {
                sharding: sharding.clone(),
                ..ModuleDeclaration::new(HostingKind::Exclusive, class)
            };
            if class == Durable {
                forms.push(ModuleDeclaration { uses_store: true, ..declared.clone() });
            }
            forms.push(declared);
        }
    }
    for old in &forms {
        for new in &forms {
            for stopped in [false, true] {
                let upgrade = rejection(release("a", 1, old), release("b", 2, new), stopped);
                let rollback = rejection(release("a", 2, new), release("b", 1, old), stopped);
                assert_eq!(upgrade.is_some(), rollback.is_some(), "{upgrade:?}, {rollback:?}: {old:?} to {new:?}");
                let crosses = old.state.travels() && new.state.travels() && old.uses_store != new.uses_store;
                assert_eq!(upgrade.is_some(), crosses, "{old:?} to {new:?}");
            }
        }
    }
}

#[test]
fn removed_module_backlog_is_checked_except_on_rollback() {
    let mut state = state(&[("a", "2.0.0", &descriptors(&["Do"], Type::String))]);
    for is_stopped in [false, true] {
        if is_stopped {
            leave(&mut state, "a");
        }
        for (version, is_checked) in [("3.0.0", true), ("2.0.0", true), ("1.0.0", false)] {
            let without = Node { version: version.to_owned(), ..node_record(9, BTreeMap::new()) };
            let removed = removed_methods(&state, &node("b"), &without, &BTreeMap::new());
            assert_eq!(RemovedMethod::for_call(&removed, "/a.S/Do").is_some(), is_checked, "{version}");
            assert_eq!(RemovedMethod::for_call(&removed, "/a.Sibling/Do"), None);
        }
    }
}

#[test]
fn registration_without_full_comparison_is_rejected() {
    let one = descriptors(&["Do"], Type::String);
    let two = descriptors(&["Do"], Type::Bytes);
    let mut state = state(&[("a", "1.0.0", &one)]);
    let seen = state.index;
    let uncompared = |name: &str, index| Err(Rejection::StaleCompatCheck { node: node(name), index });
    assert_eq!(register(&mut state, "b", "2.0.0", &two, seen - 1), uncompared("b", 2));
    assert!(!state.nodes.contains_key(&node("b")) && state.interfaces.len() == 1);
    register(&mut state, "b", "2.0.0", &two, seen).unwrap();
    // This is rejected even though the interface is compatible with the state that the node checked against.
    assert_eq!(register(&mut state, "c", "1.0.0", &one, seen), uncompared("c", 4));
    let (record, _) = record(9, "1.0.0", &descriptors(&["Other"], Type::String));
    let new_interfaces = BTreeMap::new();
    let compared = state.index;
    let command =
        Command::Register(Registration { node: node("c"), record, new_interfaces, compared, is_only_process: true });
    assert_eq!(
        apply(&mut state, command),
        uncompared("c", 5),
        "an unknown interface must be included in the registration"
    );
    // A new version number also invalidates earlier checks, because it determines which interface is older.
    let seen = state.index;
    register(&mut state, "c", "3.0.0", &one, seen).unwrap();
    assert_eq!(register(&mut state, "d", "1.0.0", &one, seen), uncompared("d", 7));
}

#[test]
fn restart_with_incompatible_interface_drops_the_replica() {
    let one = descriptors(&["Do"], Type::String);
    let two = descriptors(&["Do"], Type::Bytes);
    let mut state = state(&[("a", "1.0.0", &one), ("b", "1.0.0", &one)]);
    let change = AssignmentChange::Replicate(BTreeSet::from([node("a"), node("b")]));
    apply(&mut state, Command::Assignment { module: named("m"), expect: 0, change, reason: String::new() }).unwrap();
    let hosts =
        |state: &State| state.assignments[&named("m")].hosts().into_iter().map(NodeId::to_string).collect::<Vec<_>>();
    let again = |state: &mut State, name: &str, descriptors: &[u8]| {
        let compared = state.index;
        register(state, name, "1.1.0", descriptors, compared).unwrap();
    };
    again(&mut state, "b", &one);
    assert_eq!(hosts(&state), ["a", "b"]);
    let epoch = state.assignments[&named("m")].epoch;
    again(&mut state, "b", &two);
    assert_eq!(hosts(&state), ["a"]);
    assert!(state.assignments[&named("m")].epoch > epoch);
    again(&mut state, "a", &two);
    assert_eq!(hosts(&state), ["a"], "the last host should be kept");
}

#[test]
fn unused_interfaces_are_removed() {
    let one = descriptors(&["Do"], Type::String);
    let two = descriptors(&["Do"], Type::Bytes);
    let mut state = state(&[("a", "1.0.0", &one), ("b", "1.0.0", &one), ("c", "2.0.0", &two)]);
    leave(&mut state, "a");
    assert_eq!(state.interfaces.len(), 2);
    apply(&mut state, Command::RemoveNode(node("b"))).unwrap();
    assert_eq!(state.interfaces.len(), 1);
    let compared = state.index;
    register(&mut state, "c", "1.0.0", &one, compared).unwrap();
    assert_eq!(state.interfaces.len(), 1, "the new interface should replace the old one");
    let text = serde_json::to_string(&state).unwrap();
    assert_eq!(serde_json::from_str::<State>(&text).unwrap(), state);
}

#[test]
fn unreadable_interface_is_reported() {
    let whole = FileDescriptorSet::decode(&*descriptors(&["Do"], Type::String)).unwrap();
    let mut lacking = whole.clone();
    lacking.file[0].dependency.push("b.proto".to_owned());
    let read =
        |set: &[u8]| Interface::pack(&BTreeMap::from([("a.S", set)])).1.services().map(|services| services.len());
    assert_eq!(read(&whole.encode_to_vec()).unwrap(), 1);
    let problem = read(&lacking.encode_to_vec()).unwrap_err().to_string();
    assert!(problem.contains("`a.S`") && problem.contains("b.proto"), "{problem}");
    assert!(matches!(read(&[]), Err(DescriptorError::Missing(service)) if service == "a.S"));
    assert!(matches!(read(&[0xff]), Err(DescriptorError::Corrupt { .. })));
    let damaged: Interface = serde_json::from_str("\"AAAA\"").unwrap();
    assert!(matches!(damaged.services(), Err(DescriptorError::Packed(_))));
    assert!(serde_json::from_str::<Interface>("\"?\"").is_err());
}
