//! The built tool against a made-up cluster: what it prints, how it waits, and what it exits with.

use std::{fs, process::Stdio};

use crate::fake::{Fake, event, host};
use crate::tool::{line_with, outpost, ran};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

/// A placement document, which the fake takes for a pin of cart to node-2.
fn document(text: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("placement.toml");
    fs::write(&path, text).unwrap();
    let path = path.to_str().unwrap().to_owned();
    (dir, path)
}

#[tokio::test]
async fn audit_log_is_printed_and_verified() {
    let fake = Fake::start().await;
    let audit = fake.run(&["cluster", "audit"]).await.ok();
    assert!(audit.contains("node-2 gets nothing new (by ada, from 127.0.0.1:5 at node-1)"), "{audit}");
    let verified = fake.run(&["cluster", "audit", "verify", "-o", "json"]).await.ok();
    let head = verified.split('"').find(|part| part.len() == 64).unwrap().to_owned();
    fake.run(&["cluster", "audit", "verify", "--contains", &head]).await.ok();
    let missing = fake.run(&["cluster", "audit", "verify", "--contains", "00ff"]).await.failed(1);
    assert!(missing.contains("00ff is not part of the chain"), "{missing}");
}

#[tokio::test]
async fn a_cluster_is_shown_in_tables_and_json() {
    let fake = Fake::start().await;
    let status = fake.run(&["status"]).await.ok();
    for line in ["leader        node-1 (term 3)", "modules       3 serving", "nodes         3 ready"] {
        assert!(status.lines().any(|it| it == line), "{line} in\n{status}");
    }
    assert!(fake.run(&["status", "-o", "json"]).await.ok().contains("\"leader\": \"node-1\""));

    let nodes = fake.run(&["node", "list"]).await.ok();
    assert!(nodes.contains(" node-1  ready  leader  1.2.3    127.0.0.1:7000  2        zone=a  0\n"), "{nodes}");
    assert!(fake.run(&["node", "list", "-o", "wide"]).await.ok().contains("GENERATION"));
    let modules = fake.run(&["module", "list"]).await.ok();
    assert!(modules.contains("catalog   replicated 1  serving  2      node-1  shop.v1.catalog   -\n"), "{modules}");
    fake.change_module("cart", |cart| cart.state_class = "ephemeral".to_owned());
    assert!(fake.run(&["module", "list"]).await.ok().contains(" cart      exclusive, ephemeral  serving  2 "));
    assert!(
        fake.run(&["module", "describe", "cart"])
            .await
            .ok()
            .starts_with("cart is serving on node-1 (exclusive, ephemeral, ")
    );
    let voters = fake.run(&["cluster", "voters"]).await.ok();
    assert!(voters.contains(" node-2  follower  2\n"), "{voters}");

    assert_eq!(fake.run(&["module", "hosts", "cart"]).await.ok(), "node-1\n");
    let why = fake.run(&["module", "describe", "cart"]).await.ok();
    assert!(why.contains("node-2  could be  another is its host") && why.contains("(registration)"), "{why}");
    let history = fake.run(&["placement", "history"]).await.ok();
    assert!(history.contains(" 4        2023-11-14T22:13:20Z  ada@desk  reason 4\n"), "{history}");
    assert_eq!(fake.run(&["placement", "show", "3"]).await.ok(), "# version 3\n");
}

#[tokio::test]
async fn unknown_names_get_a_suggestion() {
    let fake = Fake::start().await;
    for (args, message) in [
        (&["module", "hosts", "chekout"][..], "there is no module `chekout`; did you mean `checkout`?"),
        (&["module", "describe", "chekout"], "did you mean `checkout`?"),
        (&["move", "cart", "--to", "nod-2"], "there is no node `nod-2`; did you mean `node-2`"),
        (&["node", "cordon", "node-9"], "the nodes are:\n  node-1"),
        (&["placement", "show", "9"], "there is no version 9"),
    ] {
        let err = fake.run(args).await.failed(2);
        assert!(err.contains(message), "{args:?}: {err}");
    }
    assert_eq!(fake.asked(), Vec::<String>::new(), "nothing was asked for");
}

#[tokio::test]
async fn where_explains_why_a_module_has_no_host() {
    let fake = Fake::start().await;
    fake.change_module("cart", |cart| {
        cart.hosts.clear();
        cart.problems = vec!["no node has zone = b".to_owned()];
    });
    let err = fake.run(&["module", "hosts", "cart"]).await.failed(1);
    assert!(err.contains("no node has zone = b") && err.contains("outpost module describe cart"), "{err}");
}

#[tokio::test]
async fn status_check_fails_while_the_cluster_has_a_problem() {
    let fake = Fake::start().await;
    fake.run(&["status", "--check"]).await.ok();
    fake.change(|cluster| cluster.problems = vec!["cart: on node-1, no store".to_owned()]);
    fake.run(&["status"]).await.ok();
    let checked = fake.run(&["status", "--check", "--wait", "50ms"]).await;
    assert_eq!((checked.code, checked.err.as_str()), (Some(7), "error: the cluster is not healthy: 1 problem\n"));
    assert!(checked.out.contains("  cart: on node-1, no store\n"), "{}", checked.out);

    fake.change(|cluster| cluster.problems.clear());
    fake.change_module("cart", |cart| cart.state = "starting".to_owned());
    assert_eq!(fake.run(&["status", "--check", "-o", "json"]).await.code, Some(7));
    let recover = async {
        // The result is the same if the command is slower than this.
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        fake.change_module("cart", |cart| cart.state = "serving".to_owned());
    };
    let (waited, ()) = tokio::join!(fake.run(&["status", "--check", "--wait", "30s"]), recover);
    waited.ok();
}

#[tokio::test]
async fn plan_exit_code_tells_whether_anything_changes() {
    let fake = Fake::start().await;
    let (_dir, path) = document("pin");
    let plan = fake.run(&["placement", "plan", &path]).await;
    assert_eq!((plan.code, plan.err.as_str()), (Some(6), ""));
    assert!(plan.out.contains("  + module.cart.pin = \"node-2\"\n"), "{}", plan.out);
    assert!(plan.out.contains(" cart    node-1  ->  node-2  pinned\n"), "{}", plan.out);
    assert!(plan.out.ends_with("\ncheck index: 4\n"), "{}", plan.out);

    let (_dir, empty) = document("\n");
    assert_eq!(
        fake.run(&["placement", "plan", &empty]).await.ok(),
        "placement.toml changes nothing.\n\ncheck index: 4\n"
    );
    let (_dir, wrong) = document("wrong");
    let err = fake.run(&["placement", "plan", &wrong]).await.failed(2);
    assert!(err.contains("INVALID_ARGUMENT: placement.toml:1: there is no rule `wrong`"), "{err}");

    let mut child = fake
        .command(&["placement", "plan", "-", "--format", "json", "-o", "json"])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(b"{}").await.unwrap();
    let plan = ran(child).await;
    assert!(plan.code == Some(6) && plan.out.contains("\"index\": 4"), "{plan:?}");
}

#[tokio::test]
async fn apply_waits_until_modules_serve_on_planned_nodes() {
    let fake = Fake::start().await;
    let (_dir, path) = document("pin");
    let (child, mut stderr) = fake.begin(&["placement", "apply", &path, "--reason", "for the disk"]);
    // In force, but not begun: that is no end, although all serve.
    while fake.asked().is_empty() {
        tokio::task::yield_now().await;
    }
    fake.change_module("cart", |cart| {
        cart.state = "moving".to_owned();
        cart.moving_to = "node-2".to_owned();
    });
    line_with(&mut stderr, "1 of 3 modules not there yet: cart moving to node-2").await;
    fake.change_module("cart", |cart| {
        cart.state = "serving".to_owned();
        cart.moving_to = String::new();
        cart.epoch = 3;
        cart.hosts = vec![host("node-2", "serving")];
    });
    let out = ran(child).await;
    assert_eq!(out.code, Some(0));
    assert!(out.out.ends_with("placement.toml is in force, as version 5 of the placement\n"), "{}", out.out);
    assert!(fake.asked()[0].starts_with("apply by ada@") && fake.asked()[0].ends_with(": for the disk"));
}

#[tokio::test]
async fn adopt_waits_until_the_fence_lets_the_module_in() {
    let fake = Fake::start().await;
    fake.change_module("cart", |cart| {
        "impaired".clone_into(&mut cart.state);
        cart.impaired_by = vec!["fence".to_owned()];
        cart.runtime_problems = vec!["run `outpost module adopt cart --from c7`".to_owned()];
    });
    let err = fake.run(&["module", "adopt", "cart", "--from", "c"]).await.failed(1);
    assert!(err.contains("no node reports that the database of cart belongs to cluster c;"), "{err}");
    let (child, mut stderr) = fake.begin(&["module", "adopt", "cart", "--from", "c7"]);
    line_with(&mut stderr, "impaired").await;
    fake.change_module("cart", |cart| cart.impaired_by = vec!["store".to_owned()]);
    assert!(ran(child).await.ok().ends_with("cart takes the data of cluster c7 as its own\n"));
    assert_eq!(fake.asked(), ["adopt cart from c7"]);
}

#[tokio::test]
async fn apply_reports_deviation_from_plan_without_waiting() {
    let fake = Fake::start().await;
    let (_dir, path) = document("pin");
    let ran = fake.run(&["placement", "apply", &path]).await;
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(ran.out.contains("otherwise than planned: cart is on node-1, not on node-2"), "{}", ran.out);
    let (_dir, empty) = document("\n");
    assert_eq!(fake.run(&["placement", "apply", &empty]).await.ok(), "placement.toml is in force already\n");
}

#[tokio::test]
async fn stale_check_index_is_refused_with_its_own_exit_code() {
    let fake = Fake::start().await;
    let (_dir, path) = document("pin");
    for args in [
        &["placement", "apply", &path, "--check-index", "3"][..],
        &["placement", "rollback", "--check-index", "3"],
        &["module", "scale", "catalog", "2", "--check-index", "3"],
        &["move", "cart", "--to", "node-2", "--check-index", "16"],
    ] {
        let err = fake.run(args).await.failed(5);
        assert!(err.contains("ABORTED: ") && err.contains("nothing was done"), "{args:?}: {err}");
    }
}

#[tokio::test]
async fn a_rollback_goes_one_version_back() {
    let fake = Fake::start().await;
    let ran = fake.run(&["placement", "rollback", "--no-wait", "--reason", "too slow", "--author", "bob"]).await.ok();
    assert!(ran.ends_with("version 3 is in force, as version 5 of the placement\n"), "{ran}");
    assert_eq!(fake.asked(), ["rollback to 3 by bob: too slow"]);
}

#[tokio::test]
async fn scaling_waits_for_the_hosts() {
    let fake = Fake::start().await;
    let (child, mut stderr) = fake.begin(&["module", "scale", "catalog", "2"]);
    line_with(&mut stderr, "catalog degraded").await;
    fake.change_module("catalog", |catalog| {
        catalog.state = "serving".to_owned();
        catalog.hosts.push(host("node-2", "serving"));
    });
    assert_eq!(ran(child).await.out, "catalog runs on 2 nodes\n");
    let err = fake.run(&["module", "scale", "cart", "2"]).await.failed(1);
    assert_eq!(err, "error: FAILED_PRECONDITION: cart is exclusive, and has one host\n");
}

#[tokio::test]
async fn pin_cordon_and_forget_report_their_effect() {
    let fake = Fake::start().await;
    for (args, text) in [
        (
            &["module", "pin", "cart", "--to", "node-2", "--reason", "disk", "--ttl", "2h"][..],
            "cart is pinned to node-2 for 2h\n",
        ),
        (&["module", "unpin", "cart"], "cart is not pinned\n"),
        (&["node", "cordon", "node-1"], "node-1 is cordoned: it gets nothing new, and keeps its 2 modules\n"),
        (&["node", "uncordon", "node-1"], "node-1 is not cordoned any more\n"),
        (&["node", "remove", "node-3"], "node-3 is forgotten\n"),
    ] {
        assert_eq!(fake.run(args).await.ok(), text);
    }
    assert_eq!(fake.asked(), ["pin cart to node-2 for 7200 s: disk"]);
    let voters = fake.run(&["cluster", "voters", "set", "1"]).await;
    assert!(voters.out.contains("note: one voter: the placement log is on one disk only"), "{voters:?}");
}

#[tokio::test]
async fn events_follow_prints_new_events() {
    let fake = Fake::start().await;
    let all = fake.run(&["cluster", "log"]).await.ok();
    assert_eq!(all, "2023-11-14T22:13:20Z      1  placed           cart is on node-1\n");
    assert_eq!(fake.run(&["cluster", "log", "--since", "1"]).await.ok(), "");

    let mut child = fake.command(&["cluster", "log", "-f", "-o", "json"]).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    line_with(&mut lines, "\"text\":\"cart is on node-1\"").await;
    fake.happened(event(2, "placed", "orders", "orders is on node-3"));
    line_with(&mut lines, "\"text\":\"orders is on node-3\"").await;
    drop(lines);
    assert_eq!(ran(child).await.ok(), "", "it ends with its reader");
}

#[tokio::test]
async fn completions_know_the_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let script = ran(outpost(&["completions", shell]).spawn().unwrap()).await.ok();
        assert!(script.contains("rollback"), "{shell}");
    }
}
