//! Runs the CLI against a fake cluster and checks its output, waiting behavior and exit codes.

use std::{fs, process::Stdio};

use crate::fake::{FakeCluster, event, host};
use crate::tool::{line_with, outpost, output};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

/// Writes a placement document. The fake cluster treats any valid, non-empty document as pinning `cart` to `node-2`.
fn document(text: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("placement.toml");
    fs::write(&path, text).unwrap();
    let path = path.to_str().unwrap().to_owned();
    (dir, path)
}

#[tokio::test]
async fn audit_log_is_printed_and_verified() {
    let fake = FakeCluster::start().await;
    let audit = fake.run(&["cluster", "audit"]).await.ok();
    assert!(audit.contains("marked node-2 as unschedulable (by ada, from 127.0.0.1:5 at node-1)"), "{audit}");
    let verified = fake.run(&["cluster", "audit", "verify", "-o", "json"]).await.ok();
    let head = verified.split('"').find(|part| part.len() == 64).unwrap().to_owned();
    fake.run(&["cluster", "audit", "verify", "--contains", &head]).await.ok();
    let missing = fake.run(&["cluster", "audit", "verify", "--contains", "00ff"]).await.failed(1);
    assert!(missing.contains("hash 00ff not found in the audit log"), "{missing}");
}

#[tokio::test]
async fn cluster_is_shown_as_tables_and_json() {
    let fake = FakeCluster::start().await;
    let status = fake.run(&["status"]).await.ok();
    for line in ["leader        node-1", "modules       3 serving", "nodes         3 ready"] {
        assert!(status.lines().any(|it| it == line), "{line} in\n{status}");
    }
    assert!(fake.run(&["status", "-o", "json"]).await.ok().contains("\"leader\": \"node-1\""));

    let nodes = fake.run(&["node", "list"]).await.ok();
    assert!(nodes.contains(" node-1  ready  1.2.3    127.0.0.1:7000  2        zone=a  0\n"), "{nodes}");
    assert!(fake.run(&["node", "list", "-o", "wide"]).await.ok().contains("GENERATION"));
    let modules = fake.run(&["module", "list"]).await.ok();
    assert!(modules.contains("catalog   replicated 1  serving  node-1  shop.v1.catalog   -\n"), "{modules}");
    fake.change_module("cart", |cart| cart.state_class = "ephemeral".to_owned());
    assert!(fake.run(&["module", "list"]).await.ok().contains(" cart      exclusive, ephemeral  serving  node-1 "));
    assert!(
        fake.run(&["module", "describe", "cart"])
            .await
            .ok()
            .starts_with("cart is serving on node-1 (exclusive, ephemeral)")
    );

    assert_eq!(fake.run(&["module", "hosts", "cart"]).await.ok(), "node-1\n");
    let why = fake.run(&["module", "describe", "cart"]).await.ok();
    assert!(why.contains("node-2  eligible  hosted elsewhere") && why.contains("(registration)"), "{why}");
    let history = fake.run(&["placement", "history"]).await.ok();
    assert!(history.contains(" 4        2023-11-14T22:13:20Z  ada@desk  reason 4\n"), "{history}");
    assert_eq!(fake.run(&["placement", "show", "3"]).await.ok(), "# version 3\n");
}

#[tokio::test]
async fn unknown_names_get_a_suggestion() {
    let fake = FakeCluster::start().await;
    for (args, message) in [
        (&["module", "hosts", "chekout"][..], "module `chekout` not found; did you mean `checkout`?"),
        (&["module", "describe", "chekout"], "did you mean `checkout`?"),
        (&["move", "cart", "--to", "nod-2"], "node `nod-2` not found; did you mean `node-2`"),
        (&["node", "cordon", "node-9"], "available nodes:\n  node-1"),
        (&["placement", "show", "9"], "placement version 9 not found"),
    ] {
        let err = fake.run(args).await.failed(2);
        assert!(err.contains(message), "{args:?}: {err}");
    }
    assert_eq!(fake.requests(), Vec::<String>::new(), "no change should have been requested");
}

#[tokio::test]
async fn hosts_explains_why_module_is_unplaced() {
    let fake = FakeCluster::start().await;
    fake.change_module("cart", |cart| {
        cart.hosts.clear();
        cart.problems = vec!["no node has zone = b".to_owned()];
    });
    let err = fake.run(&["module", "hosts", "cart"]).await.failed(1);
    assert!(err.contains("no node has zone = b") && err.contains("outpost module describe cart"), "{err}");
}

#[tokio::test]
async fn status_check_fails_while_the_cluster_has_a_problem() {
    let fake = FakeCluster::start().await;
    fake.run(&["status", "--check"]).await.ok();
    fake.change(|cluster| cluster.problems = vec!["cart: on node-1, no store".to_owned()]);
    fake.run(&["status"]).await.ok();
    let checked = fake.run(&["status", "--check", "--wait", "50ms"]).await;
    assert_eq!((checked.code, checked.err.as_str()), (Some(7), "error: cluster is unhealthy: 1 problem\n"));
    assert!(checked.out.contains("  cart: on node-1, no store\n"), "{}", checked.out);

    fake.change(|cluster| cluster.problems.clear());
    fake.change(|cluster| cluster.nodes[1].state = "joining".to_owned());
    assert!(fake.run(&["status", "--check"]).await.failed(7).contains("is joining"));

    fake.change(|cluster| cluster.nodes[1].state = "ready".to_owned());
    fake.change_module("cart", |cart| cart.state = "starting".to_owned());
    assert_eq!(fake.run(&["status", "--check", "-o", "json"]).await.code, Some(7));
    let recover = async {
        // The test does not depend on this delay, and still passes if the command takes longer to start.
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        fake.change_module("cart", |cart| cart.state = "serving".to_owned());
    };
    let (waited, ()) = tokio::join!(fake.run(&["status", "--check", "--wait", "30s"]), recover);
    waited.ok();
}

#[tokio::test]
async fn rollout_check_only_ignores_data_problems() {
    let fake = FakeCluster::start().await;
    fake.change_module("cart", |cart| cart.state = "impaired".to_owned());
    fake.change(|cluster| {
        cluster.problems = vec!["cart: 3 dead letters".to_owned()];
        cluster.data_problems = cluster.problems.clone();
    });
    fake.run(&["status", "--check"]).await.failed(7);
    assert!(fake.run(&["status", "--check", "--rollout"]).await.ok().contains("3 dead letters"));

    fake.change(|cluster| cluster.problems.push("cart: on node-1, no store".to_owned()));
    assert!(fake.run(&["status", "--check", "--rollout"]).await.failed(7).contains("1 problem"));
}

#[tokio::test]
async fn check_can_require_a_number_of_ready_nodes() {
    let fake = FakeCluster::start().await;
    fake.run(&["status", "--check", "--min-nodes", "3"]).await.ok();
    fake.change(|cluster| cluster.nodes[2].state = "dead".to_owned());
    let error = fake.run(&["status", "--check", "--min-nodes", "3"]).await.failed(7);
    assert!(error.contains("2 ready nodes, but --min-nodes is 3"), "{error}");
}

#[tokio::test]
async fn plan_exit_code_indicates_changes() {
    let fake = FakeCluster::start().await;
    let (_dir, path) = document("pin");
    let plan = fake.run(&["placement", "plan", &path]).await;
    assert_eq!((plan.code, plan.err.as_str()), (Some(6), ""));
    assert!(plan.out.contains("  + module.cart.pin = \"node-2\"\n"), "{}", plan.out);
    assert!(plan.out.contains(" cart    node-1  ->  node-2  pinned\n"), "{}", plan.out);
    assert!(plan.out.ends_with("\ncheck index: 4\n"), "{}", plan.out);

    let (_dir, empty) = document("\n");
    assert_eq!(
        fake.run(&["placement", "plan", &empty]).await.ok(),
        "No changes. The placement already matches placement.toml.\n\ncheck index: 4\n"
    );
    let (_dir, wrong) = document("wrong");
    let err = fake.run(&["placement", "plan", &wrong]).await.failed(2);
    assert!(err.contains("INVALID_ARGUMENT: placement.toml:1: unknown rule `wrong`"), "{err}");

    let mut child = fake
        .command(&["placement", "plan", "-", "--format", "json", "-o", "json"])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(b"{}").await.unwrap();
    let plan = output(child).await;
    assert!(plan.code == Some(6) && plan.out.contains("\"index\": 4"), "{plan:?}");
}

#[tokio::test]
async fn apply_waits_until_modules_serve_on_planned_nodes() {
    let fake = FakeCluster::start().await;
    let (_dir, path) = document("pin");
    let (child, mut stderr) = fake.begin(&["placement", "apply", &path, "--reason", "for the disk"]);
    // The placement is applied but the move has not started. The CLI must keep waiting even though all modules are
    // serving.
    while fake.requests().is_empty() {
        tokio::task::yield_now().await;
    }
    fake.change_module("cart", |cart| {
        cart.state = "moving".to_owned();
        cart.moving_to = "node-2".to_owned();
    });
    line_with(&mut stderr, "1 of 3 modules not ready: cart moving to node-2").await;
    fake.change_module("cart", |cart| {
        cart.state = "serving".to_owned();
        cart.moving_to = String::new();
        cart.epoch = 3;
        cart.hosts = vec![host("node-2", "serving")];
    });
    let out = output(child).await;
    assert_eq!(out.code, Some(0));
    assert!(out.out.ends_with("applied placement.toml as placement version 5\n"), "{}", out.out);
    assert!(fake.requests()[0].starts_with("apply by ada@") && fake.requests()[0].ends_with(": for the disk"));
}

#[tokio::test]
async fn adopt_waits_until_module_is_no_longer_fenced() {
    let fake = FakeCluster::start().await;
    fake.change_module("cart", |cart| {
        "impaired".clone_into(&mut cart.state);
        cart.impaired_by = vec!["fence".to_owned()];
        cart.runtime_problems = vec!["run `outpost module adopt cart --from c7`".to_owned()];
    });
    let err = fake.run(&["module", "adopt", "cart", "--from", "c"]).await.failed(1);
    assert!(err.contains("no node reports that the database of `cart` belongs to cluster c;"), "{err}");
    let (child, mut stderr) = fake.begin(&["module", "adopt", "cart", "--from", "c7"]);
    line_with(&mut stderr, "impaired").await;
    fake.change_module("cart", |cart| cart.impaired_by = vec!["store".to_owned()]);
    assert!(output(child).await.ok().ends_with("cart adopted the data of cluster c7\n"));
    assert_eq!(fake.requests(), ["adopt cart from c7"]);
}

#[tokio::test]
async fn apply_reports_deviation_from_plan_without_waiting() {
    let fake = FakeCluster::start().await;
    let (_dir, path) = document("pin");
    let output = fake.run(&["placement", "apply", &path]).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(output.out.contains("differs from the plan: cart is on node-1, expected node-2"), "{}", output.out);
    let (_dir, empty) = document("\n");
    assert_eq!(
        fake.run(&["placement", "apply", &empty]).await.ok(),
        "placement unchanged; placement.toml is already applied\n"
    );
}

#[tokio::test]
async fn stale_check_index_has_dedicated_exit_code() {
    let fake = FakeCluster::start().await;
    let (_dir, path) = document("pin");
    for args in [
        &["placement", "apply", &path, "--check-index", "3"][..],
        &["placement", "rollback", "--check-index", "3"],
        &["module", "scale", "catalog", "2", "--check-index", "3"],
        &["move", "cart", "--to", "node-2", "--check-index", "16"],
    ] {
        let err = fake.run(args).await.failed(5);
        assert!(err.contains("ABORTED: ") && err.contains("no changes were made"), "{args:?}: {err}");
    }
}

#[tokio::test]
async fn rollback_defaults_to_previous_version() {
    let fake = FakeCluster::start().await;
    let output =
        fake.run(&["placement", "rollback", "--no-wait", "--reason", "too slow", "--author", "bob"]).await.ok();
    assert!(output.ends_with("applied version 3 as placement version 5\n"), "{output}");
    assert_eq!(fake.requests(), ["rollback to 3 by bob: too slow"]);
}

#[tokio::test]
async fn scaling_waits_for_the_hosts() {
    let fake = FakeCluster::start().await;
    let (child, mut stderr) = fake.begin(&["module", "scale", "catalog", "2"]);
    line_with(&mut stderr, "catalog degraded").await;
    fake.change_module("catalog", |catalog| {
        catalog.state = "serving".to_owned();
        catalog.hosts.push(host("node-2", "serving"));
    });
    assert_eq!(output(child).await.out, "catalog scaled to 2 nodes\n");
    let err = fake.run(&["module", "scale", "cart", "2"]).await.failed(1);
    assert_eq!(err, "error: FAILED_PRECONDITION: cannot scale exclusive module `cart`\n");
}

#[tokio::test]
async fn pin_cordon_and_remove_report_their_effect() {
    let fake = FakeCluster::start().await;
    for (args, text) in [
        (
            &["module", "pin", "cart", "--to", "node-2", "--reason", "disk", "--ttl", "2h"][..],
            "cart pinned to node-2 for 2h\n",
        ),
        (&["module", "unpin", "cart"], "cart is not pinned\n"),
        (&["node", "cordon", "node-1"], "node-1 cordoned; it keeps its 2 modules but will not be assigned new ones\n"),
        (&["node", "uncordon", "node-1"], "node-1 uncordoned\n"),
        (&["node", "remove", "node-3"], "node-3 removed\n"),
        (
            &["cluster", "adopt-store", "--author", "ada"],
            "adopted the store of node-1; run `outpost status` to check that all modules are serving\n",
        ),
    ] {
        assert_eq!(fake.run(args).await.ok(), text);
    }
    assert_eq!(fake.requests(), ["pin cart to node-2 for 7200 s: disk", "adopt store by ada"]);
}

#[tokio::test]
async fn log_follow_prints_new_events() {
    let fake = FakeCluster::start().await;
    let all = fake.run(&["cluster", "log"]).await.ok();
    assert_eq!(all, "2023-11-14T22:13:20Z      1  placed           cart is on node-1\n");
    assert_eq!(fake.run(&["cluster", "log", "--since", "1"]).await.ok(), "");

    let mut child = fake.command(&["cluster", "log", "-f", "-o", "json"]).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    line_with(&mut lines, "\"text\":\"cart is on node-1\"").await;
    fake.push_event(event(2, "placed", "orders", "orders is on node-3"));
    line_with(&mut lines, "\"text\":\"orders is on node-3\"").await;
    drop(lines);
    assert_eq!(output(child).await.ok(), "", "the CLI should exit when stdout is closed");
}

#[tokio::test]
async fn completions_include_subcommands() {
    for shell in ["bash", "zsh", "fish"] {
        let script = output(outpost(&["completions", shell]).spawn().unwrap()).await.ok();
        assert!(script.contains("rollback"), "{shell}");
    }
}
