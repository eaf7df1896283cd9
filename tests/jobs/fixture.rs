//! An application of Rust services, whose methods follow the test's script.
//!
//! ```text
//! api, site ── JobQueue ─┬─▶ provider   (stateless)
//! sender ───── Outbox ───┴─▶ ledger     (durable entities)
//! ```

use std::{future::ready, sync::Arc};

use axum::{
    Router,
    extract::{Path, State},
    routing::get,
};
use outpost::{App, BoxError, Call, Entity, JobQueue, Module, Outbox, Outcome, Reply, Shards};
use outpost_proto::admin::v1::{Backlog, MethodBacklog};
use outpost_testkit::{Setup, TestCluster, until};
use outpost_tests::{
    admin,
    attempts::{self, Behavior},
    durations::MINUTE,
};
use serde::{Deserialize, Serialize};
use tonic::Status;

const APPLY: &str = "/Ledger/apply";
pub(crate) const CHARGE: &str = "/Provider/charge";
pub(crate) const MAIL: &str = "/Provider/mail";
pub(crate) const NOTIFY: &str = "/Provider/notify";
pub(crate) const CHARGED: &str = "/Sender/charged";

type Receivers = (LedgerHandle, ProviderHandle);
pub(crate) type Rig = attempts::Rig<JobQueue<Receivers>>;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Task {
    /// Identifies the call in a test.
    pub(crate) id: String,
    /// The key of the receiving entity or of the queue.
    pub(crate) group: String,
    /// Whether each attempt blocks while the test's latch is closed.
    pub(crate) waits: bool,
    /// Duration of each attempt, in milliseconds.
    pub(crate) work_ms: u64,
}

impl Task {
    async fn attempt(&self, rig: &Rig, method: &str) -> Result<Option<Behavior>, Status> {
        let _running = [rig.enter(method), rig.enter(&self.group)];
        rig.attempt(&self.id, &self.group, self.waits, self.work_ms).await
    }
}

/// Returns a task that has a group of its own.
pub(crate) fn task(id: &str) -> Task {
    task_in(id, id)
}

pub(crate) fn task_in(group: &str, id: &str) -> Task {
    Task { id: id.to_owned(), group: group.to_owned(), ..Task::default() }
}

pub(crate) fn hanging(task: Task) -> Task {
    Task { waits: true, ..task }
}

/// A receiver without entities. Its methods are identical, so that a test can give each of them another queue.
pub(crate) struct Provider(Arc<Rig>);

#[outpost::service]
impl Provider {
    pub async fn charge(&self, task: Task) -> Result<(), Status> {
        task.attempt(&self.0, CHARGE).await.map(drop)
    }

    pub async fn mail(&self, task: Task) -> Result<(), Status> {
        task.attempt(&self.0, MAIL).await.map(drop)
    }

    pub async fn notify(&self, task: Task) -> Result<(), Status> {
        task.attempt(&self.0, NOTIFY).await.map(drop)
    }
}

/// A receiver whose accounts record the IDs of their tasks.
pub(crate) struct Ledger {
    rig: Arc<Rig>,
    others: LedgerHandle,
}

#[outpost::service]
impl Ledger {
    pub async fn apply(&self, account: &mut Entity<Vec<String>>, task: Task) -> Result<(), Status> {
        account.push(task.id.clone());
        if let Some(Behavior::Forward(id)) = task.attempt(&self.rig, APPLY).await? {
            self.others.apply(id, task_in(id, id)).await?;
        }
        Ok(())
    }

    pub async fn get(&self, account: &Entity<Vec<String>>) -> Vec<String> {
        account.to_vec()
    }
}

/// A receiver that no other module has declared as a dependency.
pub(crate) struct Archive;

#[outpost::service]
impl Archive {
    pub async fn store(&self) {}
}

/// An entity that sends the calls that a test has prepared, and records their outcomes.
pub(crate) struct Sender {
    rig: Arc<Rig>,
    outbox: Outbox<Receivers>,
}

#[outpost::service]
impl Sender {
    /// Returns the outbox's error as a value, because callers don't see the message of an internal error.
    pub async fn send(&self, sender: &mut Entity<Vec<String>>, calls: u64) -> Option<String> {
        for call in self.rig.prepared(calls) {
            if let Err(status) = self.outbox.send(sender, call) {
                return Some(format!("{:?}: {}", status.code(), status.message()));
            }
        }
        None
    }

    pub async fn charged(
        &self,
        sender: &mut Entity<Vec<String>>,
        reply: Reply<ProviderChargeArgs, ()>,
    ) -> Result<(), Status> {
        self.record(sender, &reply.request.task, &reply.outcome).await
    }

    pub async fn notified(
        &self,
        sender: &mut Entity<Vec<String>>,
        reply: Reply<ProviderNotifyArgs, ()>,
    ) -> Result<(), Status> {
        self.record(sender, &reply.request.task, &reply.outcome).await
    }

    pub async fn applied(
        &self,
        sender: &mut Entity<Vec<String>>,
        reply: Reply<LedgerApplyArgs, ()>,
    ) -> Result<(), Status> {
        self.record(sender, &reply.request.task, &reply.outcome).await
    }

    /// Attempts a task in a minute.
    pub async fn remind(&self, sender: &mut Entity<Vec<String>>, task: Task) -> Result<(), Status> {
        sender.remind("later", SenderCall::wake(sender.key(), task).after(MINUTE))
    }

    pub async fn wake(&self, _sender: &mut Entity<Vec<String>>, task: Task) -> Result<(), Status> {
        task.attempt(&self.rig, "reminder").await.map(drop)
    }

    pub async fn outcomes(&self, sender: &Entity<Vec<String>>) -> Vec<String> {
        sender.to_vec()
    }
}

impl Sender {
    /// Records an outcome. For the task `a`, this counts as an attempt for `reply to a`.
    async fn record(&self, outcomes: &mut Vec<String>, request: &Task, outcome: &Outcome<()>) -> Result<(), Status> {
        let id = &request.id;
        outcomes.push(match outcome {
            Outcome::Done(()) => format!("{id} done"),
            Outcome::Failed(status) => format!("{id} failed: {:?}", status.code()),
            Outcome::Unknown(status) => format!("{id} unknown: {:?}", status.code()),
        });
        task(&format!("reply to {id}")).attempt(&self.rig, "reply").await.map(drop)
    }
}

async fn site(jobs: JobQueue<ProviderHandle>) -> Result<Router, BoxError> {
    Ok(Router::new().route("/mail/{id}", get(enqueue_mail)).with_state(jobs))
}

async fn enqueue_mail(State(jobs): State<JobQueue<ProviderHandle>>, Path(id): Path<String>) -> String {
    match jobs.enqueue(ProviderCall::mail(task(&id))).await {
        Ok(_) => "enqueued".to_owned(),
        Err(status) => status.to_string(),
    }
}

/// The parts of the application that a test can change.
#[derive(Clone, Copy)]
pub(crate) struct Program {
    pub(crate) provider: fn(Module) -> Module,
    pub(crate) ledger: fn(Module) -> Module,
    /// Whether the provider runs on every node instead of on one.
    pub(crate) is_replicated: bool,
    /// Whether to add the `api` and `site` modules, which enqueue jobs.
    pub(crate) enqueues: bool,
}

impl Program {
    pub(crate) const PLAIN: Self = Self { provider: |it| it, ledger: |it| it, is_replicated: false, enqueues: false };

    pub(crate) fn with_provider(provider: fn(Module) -> Module) -> Self {
        Self { provider, ..Self::PLAIN }
    }

    pub(crate) fn app(self, rig: &Arc<Rig>, node: &str) -> App {
        let provider = if self.is_replicated { provider(rig).on_every_node() } else { provider(rig).on_one_node() };
        let app = App::new("office", "1.0.0")
            .add(sender(rig))
            .add((self.ledger)(ledger(rig)))
            .add((self.provider)(provider))
            .add(Module::service("archive", || Archive));
        if self.enqueues { app.add(api(rig, node)).add(Module::web("site", site).on_every_node()) } else { app }
    }
}

fn sender(rig: &Arc<Rig>) -> Module {
    let rig = Arc::clone(rig);
    Module::entities("sender", move |outbox| Sender { rig: Arc::clone(&rig), outbox }).sharded(Shards::new(4))
}

fn ledger(rig: &Arc<Rig>) -> Module {
    let rig = Arc::clone(rig);
    Module::entities("ledger", move |others| Ledger { rig: Arc::clone(&rig), others }).sharded(Shards::new(2))
}

fn provider(rig: &Arc<Rig>) -> Module {
    let rig = Arc::clone(rig);
    Module::service("provider", move || Provider(Arc::clone(&rig))).stateless()
}

/// Returns a replicated module that lends its job queue to the test.
fn api(rig: &Arc<Rig>, node: &str) -> Module {
    let lend = rig.job_queue_lender(node);
    let new = move |jobs: JobQueue<Receivers>| {
        lend(jobs);
        ready(Ok::<_, BoxError>(()))
    };
    Module::worker("api", new).on_every_node()
}

/// A cluster that runs the application.
pub(crate) struct Office {
    pub(crate) cluster: TestCluster,
    pub(crate) rig: Arc<Rig>,
}

impl Office {
    /// Starts the cluster with a closed latch.
    pub(crate) async fn start(setup: Setup, program: Program) -> Self {
        let rig = Arc::new(Rig::default());
        rig.latch.shut(true);
        let shared = Arc::clone(&rig);
        let cluster = setup.start_each(move |node| program.app(&shared, node)).await;
        cluster.wait_idle().await;
        Self { cluster, rig }
    }

    /// Sends calls from the entity `key` in one transaction.
    pub(crate) async fn try_send<Req, const METHOD: u32>(
        &self,
        key: &str,
        calls: impl IntoIterator<Item = Call<Req, (), METHOD>>,
    ) -> Result<(), String> {
        self.cluster.handle::<SenderHandle>("n1").send(key, self.rig.prepare(calls)).await.unwrap().map_or(Ok(()), Err)
    }

    pub(crate) async fn send<Req, const METHOD: u32>(
        &self,
        key: &str,
        calls: impl IntoIterator<Item = Call<Req, (), METHOD>>,
    ) {
        self.try_send(key, calls).await.unwrap();
    }

    /// Sends `count` calls from 40 entities, which cover all shards.
    pub(crate) async fn send_many<Req, const METHOD: u32>(
        &self,
        count: usize,
        call: impl Fn(usize) -> Call<Req, (), METHOD>,
    ) {
        const SENDERS: usize = 40;
        let call = &call;
        let sends = (0..SENDERS.min(count)).map(|first| async move {
            self.send(&format!("sender-{first}"), (first..count).step_by(SENDERS).map(call)).await;
        });
        futures_util::future::join_all(sends).await;
    }

    /// Returns the sorted outcomes that have changed the entity `key`, such as `a done`.
    pub(crate) async fn outcomes(&self, key: &str) -> Vec<String> {
        let senders: SenderHandle = self.cluster.handle("n1");
        let mut outcomes = until("the sender", async || senders.outcomes(key).await.map_err(|it| it.to_string())).await;
        outcomes.sort();
        outcomes
    }

    /// Waits until the entity `key` has at least `count` replies, and returns their sorted outcomes.
    pub(crate) async fn wait_for_outcomes(&self, key: &str, count: usize) -> Vec<String> {
        until(&format!("{count} replies to `{key}`"), async || {
            let outcomes = self.outcomes(key).await;
            if outcomes.len() >= count { Ok(outcomes) } else { Err(format!("{outcomes:?}")) }
        })
        .await
    }

    /// Returns the IDs of the tasks that have changed an account of the ledger.
    pub(crate) async fn applied(&self, account: &str) -> Vec<String> {
        let ledger: LedgerHandle = self.cluster.handle("n1");
        until("the ledger", async || ledger.get(account).await.map_err(|it| it.to_string())).await
    }

    pub(crate) async fn backlog(&self, receiver: &str) -> Backlog {
        admin::backlog(&self.cluster, receiver).await
    }

    /// Waits until the backlog of one of the provider's methods satisfies `fact`, and returns it.
    pub(crate) async fn wait_for_method(&self, method: &str, fact: impl Fn(&MethodBacklog) -> bool) -> MethodBacklog {
        admin::wait_for_method(&self.cluster, "provider", method, fact).await
    }

    /// Places the sender's shards on two nodes.
    pub(crate) async fn spread_senders(&self) {
        for (shard, node) in [("sender/0", "n1"), ("sender/1", "n2"), ("sender/2", "n1"), ("sender/3", "n2")] {
            self.place(shard, node).await;
        }
    }

    pub(crate) async fn place(&self, module: &str, node: &str) {
        admin::place(&self.cluster, module, node).await;
    }
}
