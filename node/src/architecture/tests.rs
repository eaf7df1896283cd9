use super::*;

const RULES: &str = "max_fan_out = 1\nmax_fan_in = 2\ninternal = ['c']\n\
    [[layer]]\nname = 'top'\nmodules = ['a']\n[[layer]]\nname = 'base'\nmodules = ['b', 'c', 'd']\n";

fn name(letter: &str) -> ModuleName {
    ModuleName::parse(letter).unwrap()
}

/// Builds a program with modules `a` to `d`. In `edges`, `ab` means that `a` depends on `b`.
fn program(edges: &str) -> ProgramStructure {
    let mut calls = BTreeMap::from(["a", "b", "c", "d"].map(|it| (name(it), BTreeSet::new())));
    for (from, to) in edges.split_whitespace().map(|edge| edge.split_at(1)) {
        calls.entry(name(from)).or_default().insert(name(to));
    }
    ProgramStructure { calls, ..ProgramStructure::default() }
}

fn check(rules: &str, program: &ProgramStructure, today: &str, earlier: Option<&str>) -> String {
    let rules = ArchitectureRules::parse(rules).unwrap();
    let earlier = earlier.map(|it| ArchitectureRules::parse(it).unwrap());
    let found = rules.findings(&rules.violations(program).unwrap(), today.parse().unwrap(), earlier.as_ref());
    found.iter().map(|it| format!("{} {}", it.rule, it.at)).collect::<Vec<_>>().join("; ")
}

fn with_baseline(edges: &str, until: &str) -> String {
    RULES.to_owned()
        + &render_exceptions(
            &ArchitectureRules::parse(RULES).unwrap().violations(&program(edges)).unwrap(),
            until.parse().unwrap(),
        )
}

#[test]
fn each_rule_reports_its_violation() {
    for (program, expected) in [
        (program("ab bc"), ""),
        (program("ba"), "layer b -> a"),
        (program("ea"), "layer e"),
        (program("ab bc cb"), "cycle b -> c; cycle c -> b"),
        (program("ab ac"), "max_fan_out a"),
        (program("ad bd cd"), "max_fan_in d"),
        (ProgramStructure { open: [name("b"), name("c")].into(), ..program("") }, "internal c"),
        (ProgramStructure { denied_calls: [(name("a"), name("b"))].into(), ..program("ab") }, "policy a -> b"),
        (
            ProgramStructure { denied_events: vec![(name("b"), name("a"), "/a.A/On".into())], ..program("ab") },
            "policy b -> a",
        ),
    ] {
        assert_eq!(check(RULES, &program, "2030-01-01", None), expected);
    }
    assert_eq!(check("allow_cycles = true", &program("ab ba"), "2030-01-01", None), "");
}

#[test]
fn baseline_covers_only_listed_violations_until_expiry() {
    for (then, now, today, expected) in [
        ("ba", "ba", "2030-01-31", ""),
        ("ba", "ba", "2030-02-01", "expired b -> a"),
        ("ba", "ba ca", "2030-01-01", "layer c -> a"),
        ("ba", "", "2030-01-01", "stale b -> a"),
        ("ab ac", "ab ac ad", "2030-01-01", "max_fan_out a"),
        ("ab ac ad", "ab ac", "2030-01-01", "stale a"),
    ] {
        assert_eq!(check(&with_baseline(then, "2030-01-31"), &program(now), today, None), expected);
    }
    let silent = with_baseline("ba", "2030-01-31").replace("predates the rule", " ");
    assert_eq!(check(&silent, &program("ba"), "2030-01-01", None), "reason b -> a");
}

#[test]
fn baseline_cannot_grow() {
    for (then, now, until, expected) in [
        ("ab ac ad", "ab ac", "2030-01-30", ""),
        ("ab ac", "ab ac ad", "2030-01-31", "grown a"),
        ("ba", "ba ca", "2030-01-31", "grown c -> a"),
        ("ba", "ba", "2030-02-01", "grown b -> a"),
    ] {
        let earlier = with_baseline(then, "2030-01-31");
        assert_eq!(check(&with_baseline(now, until), &program(now), "2030-01-01", Some(&earlier)), expected);
    }
}

#[test]
fn invalid_rules_are_rejected() {
    for (rules, expected) in [
        ("internal = ['x']", "module `x` not found (available modules: a, b, c, d)"),
        (&RULES.replace("['a']", "['b']"), "module `b` is listed in both layer `top` and layer `base`"),
        ("layers = []", "unknown field `layers`"),
        ("[[exception]]\nrule = 'layer'\nat = 'a'\nreason = 'r'", "missing field `until`"),
        ("[[exception]]\nrule = 'layer'\nat = 'a'\nreason = 'r'\nuntil = 'soon'", "invalid date `soon`"),
    ] {
        let error = ArchitectureRules::parse(rules).and_then(|rules| rules.violations(&program(""))).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
