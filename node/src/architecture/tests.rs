use super::*;

const RULES: &str = "max_fan_out = 1\nmax_fan_in = 2\ninternal = ['c']\n\
    [[layer]]\nname = 'top'\nmodules = ['a']\n[[layer]]\nname = 'base'\nmodules = ['b', 'c', 'd']\n";

fn name(letter: &str) -> ModuleName {
    ModuleName::parse(letter).unwrap()
}

/// Returns the modules `a` to `d`. `ab` stands for a dependency of `a` on `b`.
fn program(edges: &str) -> Structure {
    let mut calls = BTreeMap::from(["a", "b", "c", "d"].map(|it| (name(it), BTreeSet::new())));
    for (from, to) in edges.split_whitespace().map(|edge| edge.split_at(1)) {
        calls.entry(name(from)).or_default().insert(name(to));
    }
    Structure { calls, ..Structure::default() }
}

fn check(rules: &str, program: &Structure, today: &str, earlier: Option<&str>) -> String {
    let rules = Rules::parse(rules).unwrap();
    let earlier = earlier.map(|it| Rules::parse(it).unwrap());
    let found = rules.findings(&rules.violations(program).unwrap(), today.parse().unwrap(), earlier.as_ref());
    found.iter().map(|it| format!("{} {}", it.rule, it.at)).collect::<Vec<_>>().join("; ")
}

fn with_baseline(edges: &str, until: &str) -> String {
    RULES.to_owned()
        + &excuses(&Rules::parse(RULES).unwrap().violations(&program(edges)).unwrap(), until.parse().unwrap())
}

#[test]
fn each_rule_finds_its_violation() {
    for (program, expected) in [
        (program("ab bc"), ""),
        (program("ba"), "layer b -> a"),
        (program("ea"), "layer e"),
        (program("ab bc cb"), "cycle b -> c; cycle c -> b"),
        (program("ab ac"), "max_fan_out a"),
        (program("ad bd cd"), "max_fan_in d"),
        (Structure { open: [name("b"), name("c")].into(), ..program("") }, "internal c"),
        (Structure { refused: [(name("a"), name("b"))].into(), ..program("ab") }, "policy a -> b"),
        (
            Structure { refused_events: vec![(name("b"), name("a"), "/a.A/On".into())], ..program("ab") },
            "policy b -> a",
        ),
    ] {
        assert_eq!(check(RULES, &program, "2030-01-01", None), expected);
    }
    assert_eq!(check("allow_cycles = true", &program("ab ba"), "2030-01-01", None), "");
}

#[test]
fn baseline_excuses_exactly_its_violations_until_its_day() {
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
    let silent = with_baseline("ba", "2030-01-31").replace("older than the rule", " ");
    assert_eq!(check(&silent, &program("ba"), "2030-01-01", None), "reason b -> a");
}

#[test]
fn baseline_may_only_shrink() {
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
fn wrong_rules_are_refused_with_the_reason() {
    for (rules, expected) in [
        ("internal = ['x']", "there is no module `x`; the modules are: a, b, c, d"),
        (&RULES.replace("['a']", "['b']"), "module `b` is in the layers `top` and `base`"),
        ("layers = []", "unknown field `layers`"),
        ("[[exception]]\nrule = 'layer'\nat = 'a'\nreason = 'r'", "missing field `until`"),
        ("[[exception]]\nrule = 'layer'\nat = 'a'\nreason = 'r'\nuntil = 'soon'", "`soon` is no day"),
    ] {
        let error = Rules::parse(rules).and_then(|rules| rules.violations(&program(""))).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
