//! Tests for resources, worker modules, custom metrics and traces, and internal methods.

use outpost::{BoxError, Config, ConfigSources, Module, Resource};
use outpost_testkit::until;
use outpost_tests::{
    cluster::nodes,
    collector::Collector,
    resources::{Database, app},
    scrape::{self, scrape},
    traces::{exporting, stop},
};
use tonic::{Code, transport::Server};
use wallets::v1::{DepositRequest, HoldId, HoldRequest, WalletHandle, wallet_client::WalletClient};

#[tokio::test]
async fn workers_share_node_resource_and_move() {
    let setup = nodes(1).set("resources.main-db.url", "here").set("metrics.listen", "127.0.0.1:0");
    let mut cluster = setup.start(app).await;
    // The scrape output would fail to parse if each module had registered the metric separately.
    scrape::until(cluster.node("n1"), "own_ticks_total", &[], |ticks| ticks > 0.0).await;
    cluster.add("n2").await;
    assert_eq!(scrape(cluster.node("n2")).await.get("own_ticks_total", &[]), Some(0.0));
    cluster.move_module("tock", "n2").await;
    scrape::until(cluster.node("n2"), "own_ticks_total", &[], |ticks| ticks > 0.0).await;
}

#[tokio::test]
async fn test_replaces_a_resource_that_could_not_be_built() {
    let error = app().start(&ConfigSources::on_free_ports()).await.unwrap_err();
    assert_eq!(error.to_string(), "failed to create resource `main-db`: it has no URL");
    nodes(1).provide(Database::default()).start(app).await.host_of("tick").await;
    // Settings must be a table, so a `Config<u8>` can never be loaded. Replacing the resource avoids loading it.
    let unreadable = || app().provide("port", async |port: Config<u8>| Ok::<_, BoxError>(*port));
    nodes(1).provide(Database::default()).provide(7_u8).start(unreadable).await;
}

#[tokio::test]
async fn invalid_resources_and_commands_fail_startup() {
    let nothing = async || Ok::<_, BoxError>(());
    let takes_u8 = async |_: Resource<u8>| Ok::<_, BoxError>(());
    let gives_u8 = async || Ok::<u8, BoxError>(1);
    let configured = async |_: Config<Database>| Ok::<_, BoxError>(());
    for (app, part) in [
        (app().add(Module::worker("tack", takes_u8)), "module `tack` requires a `Resource<u8>`"),
        (app().provide("early", takes_u8).provide("late", gives_u8), "resource `early` requires a `Resource<u8>`"),
        (app().provide("one", gives_u8).provide("two", gives_u8), "resource `one` already has type `u8`"),
        (app().provide("ticks", gives_u8), "a resource with this name already exists"),
        (app().provide("A.b", gives_u8), "lowercase letters"),
        (app().command("check", "", nothing), "a command with this name already exists"),
        (app().command("seed", "", configured), "read the configuration in a resource"),
        (app(), "resources.main-db.uri"),
    ] {
        let error =
            app.start(&ConfigSources::on_free_ports().set("resources.main-db.uri", "x")).await.unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[tokio::test]
async fn each_run_of_a_task_begins_a_trace() {
    let collector = Collector::start(Server::builder()).await;
    let setup = exporting(1, &collector, "always_on").set("OTEL_BSP_SCHEDULE_DELAY", "50");
    let _cluster = setup.provide(Database::default()).start(app).await;
    let has_come = async || {
        let roots = collector.tree("", &["name", "outpost.module"]);
        if roots.contains("tick tock") { Ok(()) } else { Err(roots) }
    };
    until("the task's span", has_come).await;
}

#[tokio::test]
async fn internal_method_rejects_clients_and_traces_reminders() {
    let collector = Collector::start(Server::builder()).await;
    let cluster = exporting(1, &collector, "always_on").start(wallets::app).await;
    let hold = HoldId { owner: "ada".to_owned(), hold: "mug".to_owned() };
    let refusal = WalletClient::new(cluster.client("n1")).release(hold).await.unwrap_err();
    assert_eq!(refusal.code(), Code::PermissionDenied, "{refusal}");

    let wallets: WalletHandle = cluster.handle("n1");
    let deposit = |cents| wallets.deposit(DepositRequest { owner: "ada".to_owned(), cents });
    deposit(5).await.unwrap();
    wallets.hold(HoldRequest { owner: "ada".to_owned(), hold: "mug".to_owned(), cents: 5, seconds: 1 }).await.unwrap();
    let is_free = async || if deposit(0).await.unwrap().get_ref().free == 5 { Ok(()) } else { Err(String::new()) };
    until("the reminder", is_free).await;
    stop(cluster).await;
    let tree = collector.tree("", &["name"]);
    let names: Vec<&str> = tree.lines().map(str::trim).collect();
    assert_eq!(names, ["reminder", "wallets.v1.Wallet/Release"], "{:?}", collector.spans());
}
