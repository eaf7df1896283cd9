//! Tests for starting, watching and aborting moves, and for draining nodes, against a fake cluster.

use crate::fake::{FakeCluster, end_move, event, host, start_move};
use crate::tool::{line_with, output, send};
use outpost_proto::admin::v1::Event;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

const MIB: u64 = 1024 * 1024;

impl FakeCluster {
    /// Simulates another operator starting move 101, which moves `cart` to `node-2`.
    fn start_other_operators_move(&self) {
        self.change(|cluster| start_move(cluster, "cart", "node-2", "bob@desk"));
        let started = event(101, "move-started", "cart", "moving cart from node-1 to node-2");
        self.push_event(Event { node: "node-2".to_owned(), ..started });
    }

    /// Hands `cart` over to `node-2` with 64 MiB of state, leaving it in the activating phase.
    fn hand_cart_over(&self) {
        self.change_module("cart", |cart| {
            cart.state_class = "durable".to_owned();
            cart.epoch = 3;
        });
        self.phase("cart", "activating", 64 * MIB);
    }

    fn cart_serves_on_node_2(&self, with: &str) {
        let text = format!("moved cart to node-2{with}; calls waited for 12.3ms");
        self.push_event(event(1635, "moved", "cart", &text));
        self.change_module("cart", |cart| {
            end_move(cart);
            cart.epoch = 3;
            cart.hosts = vec![host("node-2", "serving")];
        });
    }

    fn abort_cart_move(&self) {
        self.push_event(event(102, "move-aborted", "cart", "cart remains on node-1: no database"));
        self.change_module("cart", end_move);
    }
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[tokio::test]
async fn move_prints_phases_and_result() {
    let fake = FakeCluster::start().await;
    let (child, mut stderr) = fake.begin(&["move", "cart", "--to", "node-2", "--wait", "--author", "bob"]);
    line_with(&mut stderr, " ms  started move 101").await;
    line_with(&mut stderr, "  starting on node-2").await;
    fake.phase("cart", "copying", 123 * MIB / 10);
    line_with(&mut stderr, "  copying 12.3 MiB").await;
    fake.phase("cart", "draining", 60 * MIB);
    line_with(&mut stderr, "  draining on node-1").await;
    fake.phase("cart", "sealed", 64 * MIB);
    line_with(&mut stderr, "  sealed: callers are waiting, 64.0 MiB of state copied").await;
    fake.hand_cart_over();
    line_with(&mut stderr, "  activating on node-2 (epoch 3)").await;
    fake.cart_serves_on_node_2(", with 64.0 MiB of state");
    let out = output(child).await;
    assert_eq!(out.code, Some(0), "{out:?}");
    assert!(out.out.starts_with("cart moved from node-1 to node-2 in "), "{out:?}");
    let end = ", 64.0 MiB of state, callers waited 12.3ms (epoch 3)\n";
    assert!(out.out.ends_with(end), "{out:?}");
    assert_eq!(fake.requests(), ["move cart to node-2 by bob, discard_state false"]);

    let again = fake.run(&["move", "cart", "--to", "node-2"]).await.ok();
    assert_eq!(again, "cart is already on node-2 (epoch 3)\n");
    let started = fake.run(&["move", "checkout", "--to", "node-2", "--no-wait", "-o", "json"]).await.ok();
    let started = parsed(&started);
    assert_eq!((&started["outcome"], &started["changed"]), (&json!("in-progress"), &json!(true)), "{started}");
}

#[tokio::test]
async fn stateless_move_completes_when_target_serves() {
    let fake = FakeCluster::start().await;
    let (child, mut stderr) = fake.begin(&["move", "cart", "--to", "node-2"]);
    line_with(&mut stderr, "  starting on node-2").await;
    fake.phase("cart", "sealed", 0);
    line_with(&mut stderr, "  sealed: callers are waiting").await;
    fake.cart_serves_on_node_2("");
    let out = output(child).await;
    assert!(out.code == Some(0) && !out.out.contains("of state") && out.out.contains("waited 12.3ms"), "{out:?}");
}

#[tokio::test]
async fn repeated_move_command_follows_the_running_move() {
    let fake = FakeCluster::start().await;
    let (mut first, mut stderr) = fake.begin(&["move", "cart", "--to", "node-2"]);
    line_with(&mut stderr, "  starting on node-2").await;
    send("-INT", &first).await;
    let error = line_with(&mut stderr, "error: ").await;
    assert_eq!(
        error,
        "error: stopped waiting for the move of cart to node-2; the move continues in the background (run `outpost \
         move cart --id 101` to watch it, or `outpost move cart --abort` to abort it)"
    );
    assert_eq!(first.wait().await.unwrap().code(), Some(130));

    fake.push_event(event(101, "move-started", "cart", "moving cart from node-1 to node-2"));
    fake.phase("cart", "copying", MIB);
    let (child, mut stderr) = fake.begin(&["move", "cart", "--to", "node-2", "-o", "json"]);
    line_with(&mut stderr, "  move 101 in progress since 2023-11-14T22:13:20Z (by ada@").await;
    line_with(&mut stderr, "  copying 1.0 MiB").await;
    fake.hand_cart_over();
    line_with(&mut stderr, "  activating on node-2 (epoch 3)").await;
    fake.cart_serves_on_node_2(", with 64.0 MiB of state");
    let out = output(child).await;
    let moved = parsed(&out.out);
    for (key, value) in [
        ("changed", json!(false)),
        ("outcome", json!("moved")),
        ("id", json!(101)),
        ("from", json!("node-1")),
        ("to", json!("node-2")),
        ("epoch", json!(3)),
        // This command did not start the move, so the duration comes from the event timestamps.
        ("elapsed_ms", json!(1534)),
        ("bytes", json!(64 * MIB)),
        ("waited", json!("12.3ms")),
    ] {
        assert_eq!(moved[key], value, "{key} in {moved}");
    }
    assert_eq!(fake.requests().len(), 1, "the move should only be started once");
}

#[tokio::test]
async fn move_wait_follows_a_running_move_without_its_target() {
    let fake = FakeCluster::start().await;
    let none = fake.run(&["move", "cart", "--wait"]).await.failed(1);
    assert!(none.contains("`cart` is on node-1 and has no move in progress; run"), "{none}");
    fake.start_other_operators_move();
    let (child, mut stderr) = fake.begin(&["move", "cart", "--wait"]);
    line_with(&mut stderr, "  move 101 in progress since 2023-11-14T22:13:20Z (by bob@desk)").await;
    fake.hand_cart_over();
    fake.cart_serves_on_node_2(", with 64.0 MiB of state");
    let out = output(child).await.out;
    assert!(out.starts_with("cart moved from node-1 to node-2 in 1534 ms, 64.0 MiB of state, "), "{out}");
}

#[tokio::test]
async fn move_id_follows_only_that_move() {
    let fake = FakeCluster::start().await;
    let unknown = fake.run(&["move", "cart", "--id", "90"]).await.failed(1);
    assert!(unknown.contains("move 90 of `cart` is not in progress and was not found in the cluster log"), "{unknown}");
    fake.start_other_operators_move();
    let other = fake.run(&["move", "cart", "--id", "90"]).await.failed(1);
    assert!(
        other.contains("move 90 of `cart` is not in progress; the active move is 101 from node-1 to node-2"),
        "{other}"
    );
    assert!(other.contains("`outpost move cart --wait` to watch it"), "{other}");
    let here = parsed(&fake.run(&["move", "cart", "--id", "101", "--no-wait", "-o", "json"]).await.ok());
    assert_eq!((&here["outcome"], &here["index"]), (&json!("in-progress"), &json!(101)), "{here}");
    // The move finishes while the CLI is not watching, so the outcome has to come from the cluster log.
    fake.hand_cart_over();
    fake.cart_serves_on_node_2(", with 64.0 MiB of state");
    let ended = fake.run(&["move", "cart", "--id", "101"]).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(ended.out.starts_with("cart moved to node-2 in 1534 ms, 64.0 MiB of state"), "{ended:?}");
}

#[tokio::test]
async fn failed_move_reports_its_reason() {
    let fake = FakeCluster::start().await;
    let (mut child, mut stderr) = fake.begin(&["move", "cart", "--to", "node-2"]);
    line_with(&mut stderr, "  starting on node-2").await;
    fake.abort_cart_move();
    let error = line_with(&mut stderr, "error: ").await;
    assert_eq!(
        error,
        "error: failed to move `cart` to node-2: the move was aborted: cart remains on node-1: no database"
    );
    assert_eq!(child.wait().await.unwrap().code(), Some(1));

    let (child, mut stderr) = fake.begin(&["move", "checkout", "--to", "node-2", "-o", "json"]);
    line_with(&mut stderr, "  starting on node-2").await;
    let taken = event(104, "assigned", "checkout", "assigned checkout to node-3: node-1 is down");
    fake.push_event(taken);
    fake.change_module("checkout", |checkout| {
        end_move(checkout);
        checkout.epoch = 3;
        checkout.hosts = vec![host("node-3", "starting")];
    });
    line_with(&mut stderr, "error: failed to move `checkout` to node-2: the module failed over: ").await;
    let out = output(child).await;
    assert_eq!(out.code, Some(1));
    let report = parsed(&out.out);
    assert_eq!(report["outcome"], "failed-over", "{report}");
    assert_eq!(report["reason"], "assigned checkout to node-3: node-1 is down", "{report}");
}

#[tokio::test]
async fn move_is_rejected_while_moving_to_another_node() {
    let fake = FakeCluster::start().await;
    fake.start_other_operators_move();
    let error = fake.run(&["move", "cart", "--to", "node-3"]).await.failed(1);
    for text in [
        "FAILED_PRECONDITION: the module is already moving to node-2",
        "move 101 from node-1 to node-2, started 2023-11-14T22:13:20Z (by bob@desk): starting on node-2",
        "`outpost move cart --wait` to watch that move, or `outpost move cart --abort` to abort it",
    ] {
        assert!(error.contains(text), "{text} in {error}");
    }
}

#[tokio::test]
async fn move_wait_survives_a_lost_connection() {
    let fake = FakeCluster::start().await;
    let (child, mut stderr) = fake.begin(&["move", "cart", "--to", "node-2"]);
    line_with(&mut stderr, "  starting on node-2").await;
    fake.hang_up();
    fake.cart_serves_on_node_2(", with 64.0 MiB of state");
    let output = output(child).await;
    // The CLI missed the handover, but should still see that the module is on the target node.
    assert!(output.code == Some(0) && output.out.ends_with("callers waited 12.3ms\n"), "{output:?}");
}

#[tokio::test]
async fn move_continues_after_wait_times_out() {
    let fake = FakeCluster::start().await;
    let err = fake.run(&["move", "cart", "--to", "node-2", "--timeout", "200ms"]).await.failed(3);
    assert!(err.contains("error: the move of cart to node-2 did not complete within 200ms: "), "{err}");
    assert!(err.contains("; the move continues in the background (run `outpost move cart --id 101`"), "{err}");
}

#[tokio::test]
async fn move_can_be_aborted_until_its_handover() {
    let fake = FakeCluster::start().await;
    let none = fake.run(&["move", "cart", "--abort"]).await.failed(1);
    assert!(
        none.contains("no move is in progress\n  no move was aborted; run `outpost module list --moving`"),
        "{none}"
    );
    fake.start_other_operators_move();
    let other = fake.run(&["move", "cart", "--abort", "--id", "90"]).await.failed(1);
    assert!(other.contains("a different move is in progress (move 101)"), "{other}");
    let args = ["move", "cart", "--abort", "--id", "101", "--author", "ada", "--reason", "too slow"];
    assert_eq!(fake.run(&args).await.ok(), "cart remains on node-1; move 101 to node-2 aborted\n");
    assert_eq!(fake.requests(), ["abort cart by ada: too slow"]);

    fake.change(|cluster| start_move(cluster, "cart", "node-2", "bob"));
    let json = parsed(&fake.run(&["move", "cart", "--abort", "-o", "json"]).await.ok());
    assert_eq!((&json["outcome"], &json["move"]["to"]), (&json!("aborted"), &json!("node-2")), "{json}");

    fake.change(|cluster| start_move(cluster, "cart", "node-2", "bob"));
    fake.hand_cart_over();
    let late = fake.run(&["move", "cart", "--abort"]).await.failed(1);
    assert!(late.contains("of `cart`: node-2 is already the owner (epoch 3)"), "{late}");
    assert!(late.contains("cannot abort move "), "{late}");
    assert!(late.contains("`outpost move cart --to node-1`"), "{late}");
}

#[tokio::test]
async fn module_list_shows_active_moves() {
    let fake = FakeCluster::start().await;
    assert_eq!(fake.run(&["module", "list", "--moving"]).await.ok(), "no moves in progress\n");
    assert_eq!(fake.run(&["module", "list", "--moving", "-o", "json"]).await.ok(), "[]\n");
    let mut child = fake.command(&["module", "list", "--moving", "--watch", "-o", "json"]).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    line_with(&mut lines, "[]").await;
    fake.start_other_operators_move();
    line_with(&mut lines, "\"phase\":\"starting\"").await;
    fake.phase("cart", "copying", 123 * MIB / 10);
    let line = line_with(&mut lines, "\"phase\":\"copying\"").await;
    assert!(line.contains("\"module\":\"cart\"") && line.contains("\"id\":101"), "{line}");
    let table = fake.run(&["module", "list", "--moving"]).await.ok();
    let row = " cart    101  node-1  node-2  copying  2023-11-14T22:13:20Z  12.3 MiB  bob@desk";
    assert_eq!(table.lines().nth(1), Some(row), "{table}");
    let why = fake.run(&["module", "describe", "cart"]).await.ok();
    assert!(
        why.contains("\nmove:\n  101 from node-1 to node-2, started ") && why.contains(": copying 12.3 MiB\n"),
        "{why}"
    );
    fake.change_module("cart", end_move);
    line_with(&mut lines, "[]").await;
    drop(lines);
    assert_eq!(output(child).await.ok(), "", "the CLI should exit when stdout is closed");
}

#[tokio::test]
async fn drain_waits_for_all_modules_to_leave() {
    let fake = FakeCluster::start().await;
    fake.change_module("checkout", |it| it.state_class = "fixed".to_owned());
    let drain = ["node", "drain", "node-1", "--wait", "--reason", "a new disk", "--author", "bob", "--discard-state"];
    let (child, mut stderr) = fake.begin(&drain);
    let line = line_with(&mut stderr, "remaining: ").await;
    assert!(line.ends_with("cart (serving), catalog (serving), checkout (serving)"), "{line}");
    let status = fake.run(&["status"]).await.ok();
    assert!(status.contains(" node-1  ready, drained  "), "{status}");
    assert!(fake.run(&["node", "list"]).await.ok().contains(" node-1  ready, drained  "));

    fake.change(|cluster| {
        start_move(cluster, "cart", "node-2", "node-1");
        let others =
            cluster.modules.iter_mut().filter(|module| ["catalog", "checkout"].contains(&module.name.as_str()));
        for module in others {
            module.hosts = vec![host("node-3", "serving")];
        }
    });
    line_with(&mut stderr, "remaining: cart (starting on node-2)").await;
    fake.hand_cart_over();
    line_with(&mut stderr, "remaining: cart (activating on node-2)").await;
    fake.change(|cluster| cluster.nodes[0].modules.clear());
    fake.cart_serves_on_node_2(", with 64.0 MiB of state");
    let out = output(child).await;
    assert_eq!(out.code, Some(0), "{out:?}");
    assert_eq!(out.out, "node-1 drained\n");
    assert_eq!(fake.requests(), ["drain node-1 by bob: a new disk, discard_state true"]);

    let json = parsed(&fake.run(&["node", "drain", "node-1", "-o", "json"]).await.out);
    assert_eq!(
        (&json["changed"], &json["done"], &json["remaining"]),
        (&json!(false), &json!(true), &json!([])),
        "{json}"
    );
    let ended = fake.run(&["node", "uncordon", "node-1"]).await.ok();
    assert_eq!(ended, "node-1 uncordoned; it is no longer drained and can host modules again\n");
    assert!(fake.run(&["node", "list"]).await.ok().contains(" node-1  ready  "));
}

#[tokio::test]
async fn drain_timeout_reports_remaining_modules() {
    let fake = FakeCluster::start().await;
    fake.change_module("cart", |cart| {
        cart.problems = vec!["node-1: node is draining".to_owned(), "node-2: node is cordoned".to_owned()];
    });
    let late = fake.run(&["node", "drain", "node-1", "--timeout", "200ms", "-o", "json"]).await;
    assert_eq!(late.code, Some(3), "{late:?}");
    for text in [
        "error: the drain of node-1 did not complete within 200ms: remaining on node-1:\n",
        "\n  cart (serving): node-1: node is draining; node-2: node is cordoned\n",
        "\n  checkout (serving)\n",
        "\nthe drain continues in the background (run `outpost node drain node-1` to keep waiting, or `outpost node \
         uncordon node-1` to cancel it)\n",
    ] {
        assert!(late.err.contains(text), "{text} in {}", late.err);
    }
    let report = parsed(&late.out);
    assert_eq!(report["done"], false, "{report}");
    assert_eq!(report["remaining"][0]["module"], "cart", "{report}");
}

#[tokio::test]
async fn drain_continues_in_background_until_uncordon() {
    let fake = FakeCluster::start().await;
    let started = fake.run(&["node", "drain", "node-1", "--no-wait"]).await.ok();
    assert_eq!(started, "draining node-1: 3 modules remaining\n");
    let (mut child, mut stderr) = fake.begin(&["node", "drain", "node-1"]);
    line_with(&mut stderr, "  node-1 is already marked as drained; waiting for it to empty").await;
    line_with(&mut stderr, "remaining: ").await;
    send("-INT", &child).await;
    line_with(&mut stderr, "error: stopped waiting for the drain of node-1; the drain continues in the background")
        .await;
    assert_eq!(child.wait().await.unwrap().code(), Some(130));

    let (child, mut stderr) = fake.begin(&["node", "drain", "node-1"]);
    line_with(&mut stderr, "remaining: ").await;
    assert!(
        fake.run(&["node", "uncordon", "node-1"]).await.ok().starts_with("node-1 uncordoned; it is no longer drained")
    );
    line_with(&mut stderr, "error: failed to drain node `node-1`: the node was uncordoned before the drain").await;
    assert_eq!(output(child).await.code, Some(1));
    let unknown = fake.run(&["node", "drain", "node-9"]).await.failed(2);
    assert!(unknown.contains("node `node-9` not found"), "{unknown}");
}

#[tokio::test]
async fn events_show_each_move_phase_and_its_cause() {
    let fake = FakeCluster::start().await;
    let mut child = fake.command(&["cluster", "log", "-f", "--since", "100"]).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    for (index, kind, text) in [
        (101, "move-started", "moving cart from node-1 to node-2: the sale"),
        (102, "move-prepared", "cart is ready on node-2"),
        (103, "moved", "moved cart to node-2, with 1.0 MiB of state; calls waited for 2ms"),
        (104, "activated", "cart is serving on node-2"),
        (105, "move-aborted", "cart remains on node-2: module recently failed to start on node-3"),
        (106, "assigned", "assigned cart to node-3: node-2 is down"),
    ] {
        let by = if kind == "move-started" { "ada@desk" } else { "node-2" }.to_owned();
        let event = Event { author: by.clone(), ..event(index, kind, "cart", text) };
        fake.push_event(event);
        let line = line_with(&mut lines, text).await;
        assert_eq!(line, format!("2023-11-14T22:13:20Z {index:>6}  {kind:15}  {text} (by {by})"));
    }
    drop(lines);
    assert_eq!(output(child).await.ok(), "");
}
