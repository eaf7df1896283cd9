//! Jobs by a calendar: `Context::cron`.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use outpost::{App, BoxError, Context, Cron, Module};
use outpost_proto::admin::v1::{RunJobRequest, SupervisedTask, TreeRequest};
use outpost_testkit::{Setup, TestCluster, nodes, until, within};
use tokio::sync::watch;

const DAY: Duration = Duration::from_secs(86_400);

#[derive(Debug, Default)]
struct Runs {
    begun: watch::Sender<usize>,
    /// Whether a run that begins never ends.
    hangs: AtomicBool,
    panics: AtomicBool,
}

impl Runs {
    fn count(&self) -> usize {
        *self.begun.borrow()
    }

    async fn reach(&self, count: usize) {
        within("a run", self.begun.subscribe().wait_for(|begun| *begun >= count)).await.unwrap();
    }

    async fn run(self: Arc<Self>) -> Result<(), BoxError> {
        let hangs = self.hangs.load(SeqCst);
        self.begun.send_modify(|begun| *begun += 1);
        assert!(!self.panics.load(SeqCst), "out of paper");
        if hangs { std::future::pending().await } else { Ok(()) }
    }
}

/// Starts a daily job, which is first due in about twelve hours.
async fn start(setup: Setup, register: fn(Module) -> Module) -> (TestCluster, Arc<Runs>) {
    #[expect(clippy::disallowed_methods, reason = "the nodes have the real clock")]
    let hour = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() / 3600;
    let cron = Cron::new(&format!("0 {} * * *", (hour + 12) % 24), "UTC").unwrap();
    let runs = Arc::new(Runs::default());
    let shared = Arc::clone(&runs);
    let new = move |ctx: Context| {
        let runs = Arc::clone(&shared);
        ctx.cron("report", cron.clone(), move || Arc::clone(&runs).run());
        std::future::ready(Ok::<_, BoxError>(()))
    };
    let app = move || App::new("jobs", "1.0.0").add(register(Module::worker("office", new.clone())));
    let cluster = setup.set("cluster.lease", "2s").start(app).await;
    cluster.idle().await;
    (cluster, runs)
}

async fn task(cluster: &TestCluster) -> SupervisedTask {
    let tree = cluster.any_admin().tree(TreeRequest::default()).await.unwrap().into_inner();
    let tasks = tree.nodes.into_iter().flat_map(|node| node.modules).flat_map(|module| module.tasks);
    tasks.into_iter().find(|task| task.name == "report" && task.running > 0).unwrap()
}

async fn run_now(cluster: &TestCluster, name: &str) -> Result<(), tonic::Status> {
    let request = RunJobRequest { module: "office".to_owned(), name: name.to_owned(), by: String::new() };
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
    assert_eq!(runs.count(), 2, "restarts neither starve nor repeat the job");
    let before = task(&cluster).await;
    cluster.add("n2").await;
    cluster.move_module("office", "n2").await;
    cluster.idle().await;
    let after = task(&cluster).await;
    assert_eq!([after.last_run_ms, after.next_run_ms], [before.last_run_ms, before.next_run_ms]);
    assert!(0 < after.last_run_ms && after.last_run_ms < after.next_run_ms && runs.count() == 2);
}

#[tokio::test]
async fn run_that_a_crash_cuts_short_begins_again() {
    let (mut cluster, runs) = start(nodes(2), |it| it).await;
    cluster.move_module("office", "n2").await;
    runs.hangs.store(true, SeqCst);
    run_now(&cluster, "report").await.unwrap();
    runs.reach(1).await;
    runs.hangs.store(false, SeqCst);
    cluster.kill("n2");
    runs.reach(2).await;
    cluster.idle().await;
    assert_eq!(runs.count(), 2);
}

#[tokio::test]
async fn failed_run_is_shown_and_waits_for_its_next_time() {
    let (cluster, runs) = start(nodes(1), |it| it).await;
    let unknown = run_now(&cluster, "repot").await.unwrap_err();
    assert!(unknown.message().contains("it has no job `repot`; its jobs: report"), "{unknown}");
    runs.panics.store(true, SeqCst);
    cluster.advance(DAY).await;
    assert_eq!((runs.count(), &*task(&cluster).await.last_error), (1, "panic: out of paper"));
    let told = async || {
        let events = cluster.events("office").await;
        events.iter().any(|(_, text)| text.contains("has failed: panic")).then_some(()).ok_or(format!("{events:?}"))
    };
    until("the event", told).await;
    runs.panics.store(false, SeqCst);
    cluster.advance(DAY).await;
    assert_eq!(runs.count(), 2);
}

#[tokio::test]
async fn two_jobs_of_one_name_fail_the_start() {
    let new = async |ctx: Context| {
        for expression in ["@daily", "@hourly"] {
            ctx.cron("report", Cron::new(expression, "UTC")?, async || Ok(()));
        }
        Ok::<_, BoxError>(())
    };
    let started =
        App::new("jobs", "1.0.0").add(Module::worker("office", new)).start(&outpost::Sources::on_free_ports()).await;
    assert!(started.unwrap_err().to_string().contains("there are two jobs `report`"));
}
