//! The simulation itself, and the seeds that every change has to pass. To be run with `--release`.
#![expect(clippy::unwrap_used, reason = "these are tests")]

use std::{path::Path, process::Output};

/// For each change: a minute or two on two cores. `.ci/slow` goes on with seeds that nobody has seen.
const FEW: &str = "20";
/// Enough to find most of the rules that can be broken.
const SEEDS: &str = "60";
/// For what takes a crash at one moment of a move to show, or a process that is stopped amid a call until somebody else has
/// taken over: about one seed in sixty to eighty does. The run ends with the first.
const MANY: &str = "500";

fn simulate(arguments: &[&str]) -> Output {
    std::process::Command::new(env!("CARGO_BIN_EXE_outpost-simulation")).args(arguments).output().unwrap()
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// All else rests on this.
#[test]
fn same_seed_replays_the_same_run() {
    for seed in ["1", "2", "3"] {
        let first = simulate(&["replay", seed, "--json"]);
        let second = simulate(&["replay", seed, "--json"]);
        assert!(text(&first).contains("\"hash\":"), "{}", text(&first));
        assert_eq!(text(&first), text(&second), "seed {seed} is not the same the second time");
    }
    let [one, two] = ["1", "2"].map(|seed| text(&simulate(&["replay", seed, "--json"])));
    assert_ne!(one, two, "two seeds are the same");
}

#[test]
fn invariants_hold_under_random_faults() {
    let output = simulate(&["run", "--seeds", FEW]);
    println!("{}", text(&output));
    assert!(output.status.success(), "{}", text(&output));
}

/// `.ci/slow hog` does the same for an hour.
#[test]
fn module_that_holds_all_workers_costs_no_lease() {
    let output = simulate(&["replay", "1", "--hog", "--seconds", "70"]);
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
fn regression_seeds_pass() {
    let list = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions.txt")).unwrap();
    for line in list.lines() {
        let written = line.split('#').next().unwrap_or_default();
        let arguments: Vec<&str> = written.split_whitespace().collect();
        if arguments.is_empty() {
            continue;
        }
        let output = simulate(&[&["replay"], arguments.as_slice()].concat());
        assert!(output.status.success(), "seed {line}: {}", text(&output));
    }
}

/// A simulation that finds nothing may not look. Each of these breaks a rule of the node.
#[test]
#[ignore = "takes a quarter of an hour or more: a step of `.ci/slow`"]
fn simulation_detects_each_broken_rule() {
    let rules = [
        // A call is let in, or one that was already inside is answered.
        ("early-failover", SEEDS, ["INV-1", "I5"]),
        ("no-lease-check", SEEDS, ["INV-1", "I5"]),
        // A node also stops the tasks of a module by this check, so the simulation may notice a task first.
        ("late-response", MANY, ["INV-1", "I5"]),
        // Usually nobody waits for an answer for so long that somebody else has taken over.
        ("no-caller-fence --with mute", SEEDS, ["I5"; 2]),
        // Which call is seen first to be made again: one that has an answer by then, or one that was said not to have run.
        ("second-attempt", SEEDS, ["INV-2", "I7"]),
        ("early-seal", SEEDS, ["I3"; 2]),
        ("forgotten-responses", SEEDS, ["I4"; 2]),
        ("no-fence", SEEDS, ["I6"; 2]),
        // Its node takes it for one that somebody else serves, and lets nobody in; or somebody is let in.
        ("unsealed-copy", MANY, ["I9", "I11"]),
        ("old-route", SEEDS, ["I8"; 2]),
        ("crowd", SEEDS, ["I10"; 2]),
        ("endless-wait", SEEDS, ["I10"; 2]),
        ("early-split", SEEDS, ["I3"; 2]),
        ("early-eviction", SEEDS, ["INV-8", "I3"]),
        ("blind-repeat --with mute", SEEDS, ["INV-2, I4"; 2]),
        ("torn-entity", SEEDS, ["INV-8, torn"; 2]),
        ("committed-error", FEW, ["INV-15"; 2]),
        ("two-clusters", SEEDS, ["INV-12", "I11"]),
        ("doubled-event", SEEDS, ["INV-13"; 2]),
        ("overtaken-event", SEEDS, ["INV-13"; 2]),
        ("silent-status", FEW, ["INV-17"; 2]),
    ];
    for (broken, seeds, noticed) in rules {
        let options: Vec<&str> = broken.split(' ').collect();
        let output = simulate(&[&["run", "--seeds", seeds, "--break"], options.as_slice()].concat());
        assert_eq!(output.status.code(), Some(1), "nobody noticed {broken}: {}", text(&output));
        let found = text(&output);
        assert!(
            noticed.iter().any(|noticed| found.contains(noticed)),
            "{broken} was noticed as something else: {found}"
        );
        assert!(found.contains(&format!("--break {broken}")), "the command does not show it again: {found}");
    }
}
