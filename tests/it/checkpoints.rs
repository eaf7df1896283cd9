//! Tests that a module resumes from its latest checkpoint or reports the loss, and that checkpoint failures are
//! visible.

use std::{fs, ops::RangeInclusive, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::join_all;
use outpost::{App, BoxError, Context, Module, SerdeState, State, StateClass, StopReport};
use outpost_proto::admin::v1::{ClusterModule, DrainRequest};
use outpost_testkit::{until, within};
use outpost_tests::{
    cluster::{Setup, TestCluster, module, nodes},
    processes::{Fleet, all_served},
    scrape::get,
    store::v1::{AppendRequest, store_client::StoreClient},
    v1::{
        Answer, Ask, RelayHandle,
        relay_server::{Relay, RelayServer},
    },
};
use serde::{Deserialize, Serialize};
use tokio::{sync::Semaphore, time::sleep};
use tonic::{Request, Response, Status};

const OFTEN: Duration = Duration::from_millis(20);
/// An interval longer than any test runs.
const SELDOM: Duration = Duration::from_secs(600);

#[derive(Default, Serialize, Deserialize)]
struct Ratings {
    mean: f64,
}

/// A service that returns the stored mean, after updating it if the request text is a number.
struct Reviews(State<SerdeState<Ratings>>);

#[tonic::async_trait]
impl Relay for Reviews {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        if let Ok(mean) = request.get_ref().text.parse() {
            self.0.write().mean = mean;
        }
        Ok(Response::new(Answer { text: self.0.read().mean.to_string(), ..Answer::default() }))
    }
}

async fn start(setup: Setup, every: Duration) -> TestCluster {
    let reviews = |state| async { Ok::<_, BoxError>(RelayServer::new(Reviews(state))) };
    let app = move || {
        App::new("shop", "1.0.0").add(Module::new("reviews", reviews).state(StateClass::Checkpointed { every }))
    };
    let cluster = setup.start(app).await;
    cluster.host_of("reviews").await;
    cluster
}

async fn call(cluster: &TestCluster, node: &str, text: &str) -> String {
    let ask = Ask { text: text.to_owned(), ..Ask::default() };
    cluster.handle::<RelayHandle>(node).unary(ask).await.unwrap().into_inner().text
}

/// Waits until the module's status on `n1` satisfies `fact`.
async fn shown(cluster: &TestCluster, fact: impl Fn(&ClusterModule) -> bool) -> ClusterModule {
    until("the expected module status", async || {
        let shown = module(&cluster.view_at("n1").await, "reviews")?.clone();
        if fact(&shown) { Ok(shown) } else { Err(format!("{shown:?}")) }
    })
    .await
}

/// Stops both nodes while `n2` hosts the module, then restarts only `n1`, the sole voter.
async fn stop_all_and_start_without_the_owner() -> TestCluster {
    let mut cluster = start(nodes(2).set("cluster.lease_duration", "2s"), SELDOM).await;
    cluster.move_module("reviews", "n2").await;
    call(&cluster, "n1", "4.5").await;
    let stopped = join_all(["n1", "n2"].map(|node| cluster.take_node(node).stop())).await;
    assert_eq!(stopped, [StopReport::default(); 2]);
    cluster.restart("n1").await;
    // Until n2's lease expires, the lease is reported as the reason instead.
    shown(&cluster, |it| {
        it.problems.concat().starts_with("waiting for n2, which has the only copy of the latest checkpoint")
    })
    .await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn module_waits_for_node_with_latest_checkpoint() {
    let mut cluster = stop_all_and_start_without_the_owner().await;
    cluster.restart("n2").await;
    assert_eq!(shown(&cluster, |it| it.state == "serving").await.state_loss, None);
    assert_eq!(call(&cluster, "n1", "").await, "4.5");
}

#[tokio::test(flavor = "multi_thread")]
async fn discarded_checkpoint_is_reported_as_state_loss() {
    let cluster = stop_all_and_start_without_the_owner().await;
    let request = DrainRequest { node: "n2".to_owned(), discard_state: true, ..DrainRequest::default() };
    cluster.any_admin().drain(request).await.unwrap();
    let lost = shown(&cluster, |it| it.state == "serving").await.state_loss.unwrap().text;
    assert!(lost.starts_with("state on n2 was lost") && lost.contains("from an earlier checkpoint"), "{lost}");
    assert_eq!(call(&cluster, "n1", "").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_all_nodes_during_a_handover_loses_nothing() {
    // The activation that takes the permit lasts until after its node has been asked to stop.
    let slow_activation = Arc::new(Semaphore::new(0));
    let permits = Arc::clone(&slow_activation);
    let reviews = move |state, context: Context| {
        let permits = Arc::clone(&permits);
        let module = context.clone();
        context.on_activate(move |_| {
            let is_slow = permits.forget_permits(1) == 1;
            let module = module.clone();
            async move {
                if is_slow {
                    module.draining().await;
                    sleep(Duration::from_millis(200)).await;
                }
                Ok::<_, BoxError>(())
            }
        });
        async { Ok::<_, BoxError>(RelayServer::new(Reviews(state))) }
    };
    let app = move || {
        let module = Module::new("reviews", reviews.clone()).state(StateClass::Checkpointed { every: SELDOM });
        App::new("shop", "1.0.0").add(module)
    };
    let mut cluster = nodes(2).set("cluster.lease_duration", "2s").start(app).await;
    let target = cluster.node_without("reviews").await;
    call(&cluster, "n1", "4.5").await;

    slow_activation.add_permits(1);
    cluster.start_move("reviews", &target).await.unwrap();
    until("the handover", async || (slow_activation.available_permits() == 0).then_some(()).ok_or_else(String::new))
        .await;
    let stopped = join_all(["n1", "n2"].map(|node| cluster.take_node(node).stop())).await;
    assert_eq!(stopped, [StopReport::default(); 2]);

    cluster.restart("n1").await;
    cluster.restart("n2").await;
    assert_eq!(call(&cluster, "n1", "").await, "4.5");
    assert_eq!(shown(&cluster, |it| it.state == "serving").await.state_loss, None);
}

#[tokio::test]
async fn state_loss_is_reported_only_if_checkpoint_is_missing() {
    let mut cluster = start(nodes(1), SELDOM).await;
    call(&cluster, "n1", "4.5").await;
    cluster.stop("n1").await;
    cluster.restart("n1").await;
    assert_eq!(call(&cluster, "n1", "").await, "4.5");
    assert_eq!(shown(&cluster, |it| it.state == "serving").await.state_loss, None);

    cluster.stop("n1").await;
    let store = rusqlite::Connection::open(cluster.dir().join("n1/store.db")).unwrap();
    store.execute("DELETE FROM outpost_checkpoints", ()).unwrap();
    cluster.restart("n1").await;
    assert_eq!(call(&cluster, "n1", "").await, "0");
    let lost = shown(&cluster, |it| it.state == "serving").await.state_loss.unwrap().text;
    assert!(lost.ends_with("resuming with empty state"), "{lost}");
}

#[tokio::test]
async fn checkpoints_from_previous_cluster_are_reported() {
    let setup = nodes(1).set("checkpoints.url", "file://{dir}/checkpoints");
    let mut cluster = start(setup, SELDOM).await;
    let earlier = cluster.view_at("n1").await.id;
    cluster.stop("n1").await;
    fs::remove_dir_all(cluster.dir().join("n1")).unwrap();
    cluster.restart("n1").await;
    call(&cluster, "n1", "").await;
    let lost = shown(&cluster, |it| it.state == "serving").await.state_loss.unwrap().text;
    assert!(lost.contains(&format!("belong to a different cluster ({earlier})")), "{lost}");
}

/// Waits until a metric's value is within `range`. Scrape output is cached for one second, so this has to poll.
async fn metric_is(cluster: &TestCluster, series: &str, range: RangeInclusive<f64>) {
    until(series, async || {
        let (_, page) = get(cluster.node("n1").metrics_address().unwrap(), "/metrics", "*/*").await.unwrap();
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<f64>().ok());
        value.filter(|value| range.contains(value)).map(drop).ok_or(format!("{value:?}"))
    })
    .await;
}

#[tokio::test]
async fn failed_checkpoint_is_reported_and_keeps_previous_one() {
    const PROBLEMS: &str = r#"outpost_module_problems{module="reviews",kind="checkpoint"}"#;
    const FAILURES: &str = r#"outpost_module_problem_failures_total{module="reviews",kind="checkpoint"}"#;
    const AGE: &str = r#"outpost_module_checkpoint_age_seconds{module="reviews"}"#;
    let mut cluster = start(nodes(1).set("metrics.listen", "127.0.0.1:0"), OFTEN).await;
    call(&cluster, "n1", "NaN").await;
    let impaired = shown(&cluster, |it| it.state == "impaired").await;
    assert_eq!(impaired.impaired_by, ["checkpoint"]);
    assert!(impaired.runtime_problems[0].ends_with("NaN is not a valid JSON number, in field `mean`"), "{impaired:?}");
    metric_is(&cluster, PROBLEMS, 1.0..=1.0).await;

    call(&cluster, "n1", "4.5").await;
    shown(&cluster, |it| it.state == "serving" && it.runtime_problems.is_empty()).await;
    metric_is(&cluster, PROBLEMS, 0.0..=0.0).await;
    until("both events", async || {
        let mut kinds: Vec<String> = cluster.events("reviews").await.into_iter().map(|(kind, _)| kind).collect();
        kinds.retain(|kind| kind.starts_with("problem-"));
        (kinds == ["problem-started", "problem-resolved"]).then_some(()).ok_or(format!("{kinds:?}"))
    })
    .await;

    call(&cluster, "n1", "NaN").await;
    metric_is(&cluster, AGE, 0.5..=60.0).await;
    metric_is(&cluster, FAILURES, 3.0..=f64::MAX).await;
    shown(&cluster, |it| it.runtime_problems.concat().contains("checkpoints are failing (last success was ")).await;
    assert_eq!(cluster.stop("n1").await.states_lost, 1);
    cluster.restart("n1").await;
    assert_eq!(call(&cluster, "n1", "").await, "4.5");
    assert!(shown(&cluster, |it| it.state == "serving").await.state_loss.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn unwritable_checkpoint_store_is_reported_and_exits_with_7() {
    const LIMIT: Duration = Duration::from_secs(30);
    let dir = tempfile::tempdir().unwrap();
    let url = format!("checkpoints.url=file://{}", dir.path().display());
    let mut fleet = Fleet::of(env!("CARGO_BIN_EXE_node"), 1, &[&url]);
    fleet.node_mut(0).wrapper.extend(["env", "TEST_APP=checkpointed"].map(str::to_owned));
    fleet.start(0);
    let id = fleet.until(0, "the module to serve", LIMIT, all_served).await.id;
    // Permissions have no effect on root, so break the directory by replacing it with a file. This is retried because a
    // concurrent checkpoint can recreate the directory.
    let of_cluster: PathBuf = dir.path().join(id);
    until("the directory to be replaced by a file", async || {
        let _ = fs::remove_dir_all(&of_cluster);
        fs::write(&of_cluster, "").map_err(|error| error.to_string())
    })
    .await;
    let append = AppendRequest { id: "one".to_owned(), take_ms: 0 };
    within("a call", StoreClient::new(fleet.node(0).channel()).append(append)).await.unwrap();
    let view = fleet.until(0, "the problem", LIMIT, |view| view.modules[0].state == "impaired").await;
    let trouble = &view.modules[0].runtime_problems[0];
    assert!(trouble.contains("writing the checkpoint failed") && trouble.contains("Not a directory"), "{trouble}");
    fleet.terminate(0);
    assert_eq!(fleet.ended(0, LIMIT).await.code(), Some(7), "{}", fleet.node(0).log());
}
