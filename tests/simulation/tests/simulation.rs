//! Tests for the simulator itself, and the seeds that every change must pass. Run these with `--release`.
#![expect(clippy::unwrap_used, reason = "these are tests")]

use std::{path::Path, process::Output};

/// Seeds that `simulation/fixed-seeds` runs. `simulation/new-seeds` runs fresh ones.
const FEW: &str = "20";
/// Number of seeds needed to detect most disabled rules.
const SEEDS: &str = "60";
/// Seeds for rules whose violation needs a precisely timed crash or pause, which only about one in 60 to 80 seeds
/// produces. The run stops at the first violation.
const MANY: &str = "500";

fn simulate(arguments: &[&str]) -> Output {
    std::process::Command::new(env!("CARGO_BIN_EXE_outpost-simulation")).args(arguments).output().unwrap()
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Returns `true` if the output of `run` reports a violation of `invariant` or of one of its subcategories.
fn violates(output: &str, invariant: &str) -> bool {
    let Some((_, violation)) = output.split_once(" failed: ") else { return false };
    violation.strip_prefix(invariant).is_some_and(|rest| rest.starts_with([':', ',', ' ']))
}

#[test]
fn invariants_are_matched_by_their_whole_number() {
    assert!(violates("seed 3 failed: INV-1, two owners: text", "INV-1"));
    assert!(violates("seed 3 failed: INV-6: text", "INV-6"));
    assert!(!violates("seed 3 failed: INV-13, order: text", "INV-1"));
    assert!(!violates("seed 3 failed: INV-6: the task is not running (INV-9)", "INV-9"));
}

/// Every other simulation test depends on runs being deterministic.
#[test]
fn same_seed_replays_the_same_run() {
    for seed in ["1", "2", "3"] {
        let first = simulate(&["replay", seed, "--json"]);
        let second = simulate(&["replay", seed, "--json"]);
        assert!(text(&first).contains("\"hash\":"), "{}", text(&first));
        assert_eq!(text(&first), text(&second), "seed {seed} should be deterministic");
    }
    let [one, two] = ["1", "2"].map(|seed| text(&simulate(&["replay", seed, "--json"])));
    assert_ne!(one, two, "different seeds should produce different runs");
}

#[test]
fn invariants_hold_under_random_faults() {
    let output = simulate(&["run", "--seeds", FEW]);
    println!("{}", text(&output));
    assert!(output.status.success(), "{}", text(&output));
}

/// The default mix contains too few store faults for them to overlap.
#[test]
fn invariants_hold_under_store_faults() {
    let lossless = ["--only", "store-failover", "--only", "store-cut-off"];
    let lossy = ["--only", "store-rollback", "--only", "kill"];
    for faults in [lossless, lossy] {
        let output = simulate(&[["run", "--seeds", "4"].as_slice(), faults.as_slice()].concat());
        assert!(output.status.success(), "{}", text(&output));
    }
}

/// The default mix rarely leaves a single node running for long.
#[test]
fn invariants_hold_when_most_nodes_are_lost() {
    let output =
        simulate(&["run", "--seeds", "4", "--only", "kill-many", "--only", "stranded", "--only", "store-outage"]);
    assert!(output.status.success(), "{}", text(&output));
}

/// Only a run without other faults checks that attempts are not interrupted.
#[test]
fn attempts_survive_graceful_stops() {
    let output = simulate(&["run", "--seeds", "8", "--only", "stop"]);
    assert!(output.status.success(), "{}", text(&output));
}

/// `.ci/slow simulation/hog` runs the same scenario for an hour.
#[test]
fn blocked_workers_do_not_expire_leases() {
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

/// Verifies that the checks are effective by disabling each safety rule in turn and expecting a violation.
#[test]
#[ignore = "takes 15 minutes or more; run by `.ci/slow`"]
fn simulation_detects_each_broken_rule() {
    let rules = [
        // The old owner either admits a new call or responds to one that was already in flight.
        ("early-failover", SEEDS, ["INV-1"; 2]),
        ("no-lease-check", SEEDS, ["INV-1"; 2]),
        // The same check also stops a module's tasks, so a running task may be detected first.
        ("late-response", MANY, ["INV-1"; 2]),
        // With the default deadlines, clients rarely wait long enough to see a failover.
        ("no-caller-fence --with mute", SEEDS, ["INV-1, stale response"; 2]),
        // The duplicate may be of an acknowledged call or of one that was reported as not executed.
        ("second-attempt", SEEDS, ["INV-2, duplicate execution", "INV-2, wrong outcome"]),
        ("early-seal", SEEDS, ["INV-3, lost update"; 2]),
        ("no-fence", SEEDS, ["INV-12, fencing"; 2]),
        // The node either serves the incomplete copy, or assumes that another node is serving and admits no calls.
        ("unsealed-copy", MANY, ["INV-3, wrong state", "INV-6"]),
        ("old-route", SEEDS, ["INV-4, hops"; 2]),
        ("crowd", SEEDS, ["INV-4, wait queue"; 2]),
        ("endless-wait", SEEDS, ["INV-4, wait queue"; 2]),
        ("early-split", SEEDS, ["INV-3, lost update"; 2]),
        ("early-eviction", SEEDS, ["INV-8", "INV-3, lost update"]),
        ("torn-entity", SEEDS, ["INV-8, torn"; 2]),
        ("committed-error", FEW, ["INV-15"; 2]),
        ("two-clusters", SEEDS, ["INV-12, fencing across clusters", "INV-6"]),
        ("doubled-event", SEEDS, ["INV-13"; 2]),
        ("overtaken-event", SEEDS, ["INV-13"; 2]),
        ("silent-status", FEW, ["INV-17"; 2]),
        // An event whose delivery was undone is either overtaken by new events or never delivered again.
        ("no-rescan --only store-rollback", SEEDS, ["INV-13, order", "INV-13, stuck"]),
        ("stale-index", FEW, ["INV-21, entries"; 2]),
        ("two-holders", FEW, ["INV-22, two holders"; 2]),
        ("lost-reply", FEW, ["INV-25, lost reply"; 2]),
        ("late-effect", FEW, ["INV-26, late effect"; 2]),
        ("ignored-claim --only stop", FEW, ["INV-32, repeated"; 2]),
        ("ignored-job-claim --only stop", FEW, ["INV-32, interrupted"; 2]),
        ("leased-replicas", FEW, ["INV-33, closed replica"; 2]),
        ("open-output-gate", SEEDS, ["INV-3, lost update"; 2]),
    ];
    for (broken, seeds, noticed) in rules {
        let options: Vec<&str> = broken.split(' ').collect();
        let output = simulate(&[&["run", "--seeds", seeds, "--break"], options.as_slice()].concat());
        assert_eq!(output.status.code(), Some(1), "{broken} was not detected: {}", text(&output));
        let found = text(&output);
        assert!(
            noticed.iter().any(|noticed| violates(&found, noticed)),
            "{broken} violated an unexpected invariant: {found}"
        );
        assert!(found.contains(&format!("--break {broken}")), "the replay command is missing the flag: {found}");
    }
}
