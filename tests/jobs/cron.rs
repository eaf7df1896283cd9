//! Tests for scheduled jobs (`Context::cron`).

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use outpost::{App, BoxError, Context, Cron, Module};
use outpost_proto::admin::v1::{RunJobRequest, SupervisedTask, TreeRequest};
use outpost_testkit::{Setup, TestCluster, nodes, until, view::module, within};
use outpost_tests::{
    admin::shown_for,
    processes::{Fleet, START},
};
use tokio::sync::watch;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

#[derive(Debug, Default)]
struct Runs {
    started: watch::Sender<usize>,
    /// Whether new runs hang forever.
    hangs: AtomicBool,
    panics: AtomicBool,
    /// Whether runs ask to be retried in an hour.
    defers: AtomicBool,
    /// Number of hours by which the schedule is shifted on nodes that start afterwards.
    shift: AtomicU64,
    timeout: Option<Duration>,
}

impl Runs {
    fn count(&self) -> usize {
        *self.started.borrow()
    }

    async fn reach(&self, count: usize) {
        within("a run", self.started.subscribe().wait_for(|started| *started >= count)).await.unwrap();
    }

    async fn run(self: Arc<Self>) -> Result<(), BoxError> {
        let hangs = self.hangs.load(SeqCst);
        self.started.send_modify(|started| *started += 1);
        assert!(!self.panics.load(SeqCst), "out of paper");
        if self.defers.load(SeqCst) {
            return Err(outpost::retry_after(tonic::Status::resource_exhausted("429"), HOUR).into());
        }
        if hangs { std::future::pending().await } else { Ok(()) }
    }
}

/// Starts a cluster with a daily job that is first due in about twelve hours.
async fn start(setup: Setup, register: fn(Module) -> Module) -> (TestCluster, Arc<Runs>) {
    start_with(Runs::default(), setup, register).await
}

async fn start_with(runs: Runs, setup: Setup, register: fn(Module) -> Module) -> (TestCluster, Arc<Runs>) {
    #[expect(clippy::disallowed_methods, reason = "the nodes use the system clock")]
    let hour = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() / 3600;
    let runs = Arc::new(runs);
    let shared = Arc::clone(&runs);
    let new = move |ctx: Context| {
        let runs = Arc::clone(&shared);
        let cron = Cron::new(&format!("0 {} * * *", (hour + 12 + runs.shift.load(SeqCst)) % 24), "UTC").unwrap();
        let job = ctx.cron("report", cron, move || Arc::clone(&runs).run());
        if let Some(timeout) = shared.timeout {
            job.timeout(timeout);
        }
        std::future::ready(Ok::<_, BoxError>(()))
    };
    let app = move || App::new("jobs", "1.0.0").add(register(Module::worker("office", new.clone())));
    let cluster = setup.set("cluster.lease_duration", "2s").start(app).await;
    cluster.wait_idle().await;
    (cluster, runs)
}

async fn task(cluster: &TestCluster) -> SupervisedTask {
    let tree = cluster.any_admin().tree(TreeRequest::default()).await.unwrap().into_inner();
    let tasks = tree.nodes.into_iter().flat_map(|node| node.modules).flat_map(|module| module.tasks);
    tasks.into_iter().find(|task| task.name == "report" && task.running > 0).unwrap()
}

async fn run_now(cluster: &TestCluster, name: &str) -> Result<(), tonic::Status> {
    let request = RunJobRequest { module: "office".to_owned(), name: name.to_owned(), author: String::new() };
    cluster.any_admin().run_job(request).await.map(drop)
}

#[tokio::test]
async fn job_runs_once_in_the_cluster_and_catches_up_once() {
    let (cluster, runs) = start(nodes(3), Module::on_every_node).await;
    cluster.hosts_of("office", 3).await;
    for (time, count) in [(DAY / 4, 0), (DAY * 3 / 4, 1), (DAY, 2), (DAY * 30, 3)] {
        cluster.advance(time).await;
        assert_eq!(runs.count(), count);
    }
}

#[tokio::test]
async fn last_run_is_remembered_through_moves_and_restarts() {
    let (mut cluster, runs) = start(nodes(1), |it| it).await;
    for _ in 0..4 {
        cluster.stop("n1").await;
        cluster.restart("n1").await;
        cluster.advance(DAY / 2).await;
    }
    assert_eq!(runs.count(), 2, "restarts should not skip or repeat runs");
    let before = task(&cluster).await;
    cluster.add("n2").await;
    cluster.move_module("office", "n2").await;
    cluster.wait_idle().await;
    let after = task(&cluster).await;
    assert_eq!([after.last_run_ms, after.next_run_ms], [before.last_run_ms, before.next_run_ms]);
    assert!(0 < after.last_run_ms && after.last_run_ms < after.next_run_ms && runs.count() == 2);
}

#[tokio::test]
async fn run_interrupted_by_crash_is_restarted() {
    let (mut cluster, runs) = start(nodes(2), |it| it).await;
    cluster.move_module("office", "n2").await;
    runs.hangs.store(true, SeqCst);
    run_now(&cluster, "report").await.unwrap();
    runs.reach(1).await;
    runs.hangs.store(false, SeqCst);
    cluster.kill("n2");
    runs.reach(2).await;
    cluster.wait_idle().await;
    assert_eq!(runs.count(), 2);
}

#[tokio::test]
#[ignore = "slow"]
async fn failing_job_is_retried_and_shown_until_a_later_run_succeeds() {
    let (cluster, runs) = start(nodes(1).set("delivery.max_attempts", "2"), |it| it).await;
    let unknown = run_now(&cluster, "repot").await.unwrap_err();
    assert!(unknown.message().contains("has no cron job `repot`; it has report"), "{unknown}");
    runs.panics.store(true, SeqCst);
    cluster.advance(DAY).await;
    cluster.advance(HOUR).await;
    assert_eq!(runs.count(), 2);
    shown_for(&cluster, "office", "are delayed").await;
    shown_for(&cluster, "office", "out of paper").await;

    runs.panics.store(false, SeqCst);
    cluster.advance(DAY).await;
    assert_eq!(runs.count(), 3);
    cluster
        .wait_until("no problem", |view| match &module(view, "office")?.runtime_problems[..] {
            [] => Ok(()),
            troubles => Err(troubles.join("\n")),
        })
        .await;
}

#[tokio::test]
async fn deferred_run_waits_for_the_requested_delay() {
    let (cluster, runs) = start(nodes(1), |it| it).await;
    runs.defers.store(true, SeqCst);
    cluster.advance(HOUR * 13).await;
    let deferred = runs.count();
    assert!(deferred <= 3, "{deferred} runs");
    runs.defers.store(false, SeqCst);
    cluster.advance(HOUR * 2).await;
    assert_eq!(runs.count(), deferred + 1);
}

#[tokio::test]
async fn changed_expression_counts_from_the_deploy() {
    let (mut cluster, runs) = start(nodes(1), |it| it).await;
    cluster.advance(HOUR * 13).await;
    cluster.advance(HOUR * 8).await;
    assert_eq!(runs.count(), 1);
    // The new schedule has an occurrence between the last run and the deploy, which must not trigger a catch-up run.
    runs.shift.store(6, SeqCst);
    cluster.stop("n1").await;
    cluster.restart("n1").await;
    for (time, count) in [(Duration::ZERO, 1), (HOUR * 18, 1), (HOUR * 6, 2)] {
        cluster.advance(time).await;
        assert_eq!(runs.count(), count);
    }
}

/// Restarts the node with a schedule whose first occurrence is about 18 hours after the start of the test.
async fn deploy_later_schedule(cluster: &mut TestCluster, runs: &Runs) {
    cluster.stop("n1").await;
    runs.shift.store(6, SeqCst);
    runs.hangs.store(false, SeqCst);
    runs.defers.store(false, SeqCst);
    cluster.restart("n1").await;
}

#[tokio::test]
async fn changed_expression_skips_no_run_after_an_interrupted_one() {
    let (mut cluster, runs) = start(nodes(1).set("node.stop_timeout", "500ms"), |it| it).await;
    runs.hangs.store(true, SeqCst);
    run_now(&cluster, "report").await.unwrap();
    runs.reach(1).await;
    deploy_later_schedule(&mut cluster, &runs).await;
    runs.reach(2).await;
    cluster.wait_idle().await;
    cluster.advance(HOUR * 19).await;
    assert_eq!(runs.count(), 3);
}

#[tokio::test]
async fn changed_expression_keeps_a_pending_retry() {
    let (mut cluster, runs) = start(nodes(1), |it| it).await;
    runs.defers.store(true, SeqCst);
    run_now(&cluster, "report").await.unwrap();
    runs.reach(1).await;
    deploy_later_schedule(&mut cluster, &runs).await;
    for (time, count) in [(HOUR * 2, 2), (HOUR * 17, 3)] {
        cluster.advance(time).await;
        assert_eq!(runs.count(), count);
    }
}

#[tokio::test]
async fn changed_expression_keeps_an_overdue_run() {
    let (mut cluster, runs) = start(nodes(1), |it| it).await;
    cluster.pause("*").await;
    cluster.advance(HOUR * 13).await;
    deploy_later_schedule(&mut cluster, &runs).await;
    cluster.resume("*").await;
    for (time, count) in [(HOUR, 1), (HOUR * 5, 2)] {
        cluster.advance(time).await;
        assert_eq!(runs.count(), count);
    }
}

#[tokio::test]
async fn run_that_hangs_times_out_and_the_job_continues() {
    let runs = Runs { timeout: Some(Duration::from_millis(100)), ..Runs::default() };
    let (cluster, runs) = start_with(runs, nodes(1).set("delivery.max_attempts", "2"), |it| it).await;
    runs.hangs.store(true, SeqCst);
    cluster.advance(DAY).await;
    assert_eq!(runs.count(), 2);
    runs.hangs.store(false, SeqCst);
    cluster.advance(DAY).await;
    assert_eq!(runs.count(), 3);
}

#[tokio::test]
async fn run_outlives_a_move_and_a_shutdown_does_not_count_as_an_attempt() {
    let setup = nodes(2).set("delivery.max_attempts", "1").set("node.stop_timeout", "500ms");
    let (mut cluster, runs) = start(setup, |it| it).await;
    cluster.move_module("office", "n2").await;
    runs.hangs.store(true, SeqCst);
    run_now(&cluster, "report").await.unwrap();
    runs.reach(1).await;
    runs.hangs.store(false, SeqCst);
    cluster.move_module("office", "n1").await;
    let refusal = run_now(&cluster, "report").await.unwrap_err();
    assert!(refusal.message().contains("its state is `running`"), "{refusal}");
    assert_eq!(cluster.stop("n2").await.deliveries_interrupted, 1);
    runs.reach(2).await;
    cluster.wait_idle().await;
    assert_eq!(runs.count(), 2);
}

fn ticks(fleet: &Fleet, index: usize) -> usize {
    fleet.node(index).log().matches("the job ticks").count()
}

/// Waits until one of `nodes` has logged more than `count` ticks, and returns its index.
async fn ticking(fleet: &Fleet, nodes: &[usize], count: usize) -> usize {
    until("a node that runs the job", async || {
        nodes.iter().copied().find(|index| ticks(fleet, *index) > count).ok_or_else(String::new)
    })
    .await
}

#[tokio::test]
#[ignore = "slow"]
async fn paused_node_does_not_continue_a_run_that_another_has_taken_over() {
    let mut fleet = Fleet::of(env!("CARGO_BIN_EXE_node"), 3, &["cluster.lease_duration=2s"]);
    for index in 0..3 {
        fleet.node_mut(index).wrapper.extend(["env", "TEST_APP=job"].map(str::to_owned));
    }
    fleet.start_all().await;
    let request = RunJobRequest { module: "office".to_owned(), name: "report".to_owned(), author: String::new() };
    until("the request", async || fleet.admin(0).run_job(request.clone()).await.map_err(|it| it.to_string())).await;
    let paused = ticking(&fleet, &[0, 1, 2], 0).await;
    fleet.freeze(paused);
    let successor = ticking(&fleet, &[(paused + 1) % 3, (paused + 2) % 3], 0).await;
    let before = ticks(&fleet, paused);
    fleet.thaw(paused);
    fleet.settled(paused, 3, START).await;
    ticking(&fleet, &[successor], ticks(&fleet, successor) + 50).await;
    // Allow one extra tick, because the node may have been frozen just after checking its lease.
    assert!(ticks(&fleet, paused) <= before + 1, "the job ran on two nodes at once");
}

#[tokio::test]
async fn duplicate_job_name_fails_startup() {
    let new = async |ctx: Context| {
        for expression in ["@daily", "@hourly"] {
            ctx.cron("report", Cron::new(expression, "UTC")?, async || Ok(()));
        }
        Ok::<_, BoxError>(())
    };
    let started = App::new("jobs", "1.0.0")
        .add(Module::worker("office", new))
        .start(&outpost::ConfigSources::on_free_ports())
        .await;
    assert!(started.unwrap_err().to_string().contains("duplicate job name `report`"));
}
