//! Tests resources, modules without a service, a program's own metrics and traces, and internal methods.

use outpost::{BoxError, Config, ConfigSources, Module, Resource};
use outpost_testkit::until;
use outpost_tests::{
    cluster::nodes,
    collector::Collector,
    resources::{Database, app},
    scrape::{self, scrape},
};
use tonic::{Code, transport::Server};
use wallets::v1::{DepositRequest, HoldId, HoldRequest, WalletHandle, wallet_client::WalletClient};

use crate::traces::{exporting, stop};

#[tokio::test]
async fn modules_without_a_service_share_their_node_s_resource_and_move() {
    let setup = nodes(1).set("resources.main-db.url", "here").set("metrics.listen", "127.0.0.1:0");
    let mut cluster = setup.start(app).await;
    // The page would not parse if each module had registered the metric.
    scrape::until(cluster.node("n1"), "own_ticks_total", &[], |ticks| ticks > 0.0).await;
    cluster.add("n2").await;
    assert_eq!(scrape(cluster.node("n2")).await.get("own_ticks_total", &[]), Some(0.0));
    cluster.move_module("tock", "n2").await;
    scrape::until(cluster.node("n2"), "own_ticks_total", &[], |ticks| ticks > 0.0).await;
}

#[tokio::test]
async fn test_replaces_a_resource_that_could_not_be_built() {
    let error = app().start(&ConfigSources::on_free_ports()).await.unwrap_err();
    assert_eq!(error.to_string(), "resource `main-db` can't be built: it has no URL");
    nodes(1).provide(Database::default()).start(app).await.host_of("tick").await;
    // A number is no table, so this resource's settings could never be read.
    let unreadable = || app().provide("port", async |port: Config<u8>| Ok::<_, BoxError>(*port));
    nodes(1).provide(Database::default()).provide(7_u8).start(unreadable).await;
}

#[tokio::test]
async fn resources_and_commands_that_do_not_fit_fail_the_start() {
    let nothing = async || Ok::<_, BoxError>(());
    let takes_u8 = async |_: Resource<u8>| Ok::<_, BoxError>(());
    let gives_u8 = async || Ok::<u8, BoxError>(1);
    let configured = async |_: Config<Database>| Ok::<_, BoxError>(());
    for (app, part) in [
        (app().add(Module::worker("tack", takes_u8)), "module `tack` takes a `Resource<u8>`"),
        (app().provide("early", takes_u8).provide("late", gives_u8), "resource `early` takes a `Resource<u8>`"),
        (app().provide("one", gives_u8).provide("two", gives_u8), "resource `one` is a `u8` too"),
        (app().provide("ticks", gives_u8), "another resource has its name"),
        (app().provide("A.b", gives_u8), "lower-case letters"),
        (app().command("check", "", nothing), "has a command of this name already"),
        (app().command("seed", "", configured), "let a resource take that"),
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
    until("the span of a run", has_come).await;
}

#[tokio::test]
async fn internal_method_refuses_clients_and_serves_a_reminder_in_a_trace_of_its_own() {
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
