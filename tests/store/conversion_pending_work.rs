//! Tests the calls, replies and jobs that an old store has left.

use std::{
    future::ready,
    sync::{Arc, Mutex},
};

use outpost::{App, BoxError, JobQueue, Module, Queue, testing::NoServices};
use outpost_proto::shard::AsKey as _;
use outpost_tests::{
    cluster::TestCluster,
    engine::Engine,
    on_both_engines,
    postgres::Postgres,
    steps::{
        CHARGE, FINISHED, LedgerCall, MAIL, NOTIFY, Program, ProviderCall, Steps, replied, task, task_in,
        v1::{
            Plan, ProviderHandle, Receipt, SenderHandle, Task,
            provider_server::{Provider, ProviderServer},
        },
    },
};
use prost::Message as _;
use tonic::{Request, Response, Status};

use crate::conversion::{CENTURY, blob, idempotency_key, paused_methods, restore};

on_both_engines!(sagas_and_jobs_finish_once, jobs_keep_their_ids_keys_and_history);

/// Returns a task that claims an e-mail address, which is the same for all accounts.
fn sign_up(account: &str) -> Task {
    Task { email: "ada@example.org".to_owned(), ..task(account) }
}

/// Starts the application of the archives `sagas-*`, with the methods paused that were paused in them.
async fn start(engine: &Engine) -> Steps {
    let program = Program::with_provider(|it| {
        it.queue(Queue::new(ProviderCall::notify).key(|task| task.group.clone()).concurrency_per_key(1))
    });
    // With the default, the idempotency keys would have expired an hour after the archive was recorded.
    let setup = engine.nodes(1).set("store.dedupe_ttl", "100y");
    let steps = Steps::start(setup, Program { enqueues: true, ..program }).await;
    if let Engine::Postgres(_) = engine {
        assert_eq!(paused_methods(&steps.cluster).await, ["*"]);
        steps.cluster.pause(FINISHED).await;
        steps.cluster.pause(NOTIFY).await;
        steps.cluster.resume("*").await;
    }
    assert_eq!(paused_methods(&steps.cluster).await, [NOTIFY, FINISHED]);
    steps
}

async fn sagas_and_jobs_finish_once(engine: Engine) {
    restore(&engine, "sagas-").await;
    let steps = start(&engine).await;
    if let Engine::Sqlite(_) = engine {
        let fence = engine.sql("SELECT epoch FROM outpost_fence WHERE shard = 'outpost-queues'").await;
        assert_eq!(fence, ["1000000000"], "an old node should be unable to enqueue jobs in the same file");
    }
    let mut request = Request::new(Plan { key: "ada".to_owned(), task: Some(sign_up("owner")), ..Plan::default() });
    request.metadata_mut().insert("idempotency-key", "sign-up".parse().unwrap());
    steps.cluster.handle::<SenderHandle>("n1").send(request).await.unwrap();
    let jobs = steps.rig.job_queue("n1").await;
    assert!(!jobs.enqueue_unique("digest", ProviderCall::mail(&task("digest"))).await.unwrap());
    let deleted = jobs.enqueue_unique("gone/digest", ProviderCall::mail(&task("gone"))).await.unwrap_err();
    assert_eq!(deleted.code(), tonic::Code::NotFound);
    steps.cluster.wait_idle().await;
    assert_eq!(steps.applied("owner").await, ["owner"], "the idempotency key should be remembered");
    assert_eq!(steps.rig.count(""), 0, "paused and delayed calls should keep waiting");

    // This gives the sender an identity, which its older calls don't have.
    steps.send("ada", [replied(LedgerCall::apply(&task("new")))]).await;
    steps.cluster.resume(FINISHED).await;
    assert_eq!(
        steps.wait_for_outcomes("ada", 3).await,
        ["declined failed: FailedPrecondition", "new done", "owner done"]
    );

    steps.send("bob", [sign_up("duplicate"), task("gone/bob")].map(|task| replied(LedgerCall::apply(&task)))).await;
    assert_eq!(
        steps.wait_for_outcomes("bob", 2).await,
        ["duplicate failed: AlreadyExists", "gone/bob failed: NotFound"]
    );

    steps.cluster.advance(CENTURY).await;
    steps.cluster.resume(NOTIFY).await;
    steps.cluster.wait_idle().await;
    // The old node may have attempted `expired` just before it stopped.
    let expected = [
        "declined failed: FailedPrecondition",
        "delayed done",
        "expired unknown: DeadlineExceeded",
        "new done",
        "owner done",
    ];
    assert_eq!(steps.wait_for_outcomes("ada", 5).await, expected);
    assert_eq!(["webhook", "digest", "delayed", "expired"].map(|id| steps.rig.count(id)), [1, 1, 1, 0]);
}

/// A provider that records the ID of each task along with its idempotency key.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<(String, String)>>>);

impl Recorder {
    fn record(&self, request: &Request<Task>) -> Response<Receipt> {
        let key = request.metadata().get("idempotency-key").unwrap().to_str().unwrap();
        self.0.lock().unwrap().push((request.get_ref().id.clone(), key.to_owned()));
        Response::new(Receipt::default())
    }

    fn ids(&self) -> Vec<String> {
        self.0.lock().unwrap().iter().map(|(id, _)| id.clone()).collect()
    }

    /// Starts an application that only has jobs, and returns its queue.
    async fn start(&self, engine: &Engine) -> (TestCluster, JobQueue<ProviderHandle>) {
        engine.sql("DELETE FROM outpost_fence WHERE module IN ('sender', 'ledger')").await;
        let (lend, mut lent) = tokio::sync::watch::channel(None);
        let recorder = self.clone();
        let app = move || {
            let recorder = recorder.clone();
            let lend = lend.clone();
            let provider = move || ready(Ok::<_, BoxError>(ProviderServer::new(recorder.clone())));
            let api = move |jobs: JobQueue<ProviderHandle>| {
                lend.send_replace(Some(jobs));
                ready(Ok::<_, BoxError>(NoServices))
            };
            App::new("steps", "1.0.0").add(Module::new("provider", provider).stateless()).add(Module::new("api", api))
        };
        let cluster = engine.nodes(1).set("store.dedupe_ttl", "100y").start(app).await;
        for method in paused_methods(&cluster).await {
            cluster.resume(&method).await;
        }
        cluster.wait_idle().await;
        let jobs = lent.wait_for(Option::is_some).await.unwrap().clone().unwrap();
        (cluster, jobs)
    }
}

#[tonic::async_trait]
impl Provider for Recorder {
    async fn charge(&self, request: Request<Task>) -> Result<Response<Receipt>, Status> {
        Ok(self.record(&request))
    }

    async fn mail(&self, request: Request<Task>) -> Result<Response<Receipt>, Status> {
        Ok(self.record(&request))
    }

    async fn notify(&self, request: Request<Task>) -> Result<Response<Receipt>, Status> {
        Ok(self.record(&request))
    }
}

/// Returns a statement that adds a call to the old outbox. Its task has the ID `task-NUMBER`.
fn insert_call(engine: &Engine, module: &str, key: &[u8], method: &str, number: u32, due_ms: i64) -> String {
    let request = blob(engine, &task_in("group", &format!("task-{number}")).encode_to_vec());
    let hash = key.key_hash();
    let key = blob(engine, key);
    let empty = blob(engine, &[]);
    format!(
        "INSERT INTO outpost_outbox (module, hash, receiver, stream, number, nonce, at_ms, request, trace, attempts, \
         due_ms, method, key) VALUES ('{module}', {hash}, 'provider', {key}, {number}, {number}, 1798910718000, \
         {request}, '', {empty}, {due_ms}, '{method}', {key});"
    )
}

async fn jobs_keep_their_ids_keys_and_history(engine: Engine) {
    restore(&engine, "sagas-").await;
    let webhook_key = idempotency_key(&engine, "outpost-queues", NOTIFY).await;
    let calls: [(&[u8], _, _); 4] = [(b"twin", MAIL, 0), (b"twin", CHARGE, 0), (b"\xff", MAIL, 0), (b"dead", MAIL, -1)];
    for (number, (id, method, due_ms)) in (1..).zip(calls) {
        engine.sql(&insert_call(&engine, "outpost-queues", id, method, number, due_ms)).await;
    }
    // Only the record of its ID remains of a job that has finished.
    engine.sql(&format!("DELETE FROM outpost_outbox WHERE key = {}", blob(&engine, b"digest"))).await;

    let recorder = Recorder::default();
    let (_cluster, jobs) = recorder.start(&engine).await;
    let mut ids = recorder.ids();
    ids.sort();
    assert_eq!(ids, ["task-1", "task-2", "task-3", "webhook"]);
    assert!(recorder.0.lock().unwrap().contains(&("webhook".to_owned(), webhook_key)));
    for id in ["digest", "twin", "dead"] {
        assert!(!jobs.enqueue_unique(id, ProviderCall::mail(&task(id))).await.unwrap(), "`{id}` should be in use");
    }
    assert_eq!(engine.sql("SELECT id FROM outpost_jobs WHERE state = 'dead-letter'").await, ["dead"]);
    assert_eq!(engine.sql("SELECT DISTINCT sender FROM outpost_jobs WHERE length(id) = 16").await, ["api"]);
}

#[tokio::test]
async fn events_of_sql_transactions_stay_in_order_on_postgres() {
    let engine = Engine::Postgres(Postgres::database().await);
    restore(&engine, "sagas-").await;
    let mut statements = "DELETE FROM outpost_outbox WHERE module <> 'outpost-queues' OR key <> 'digest';".to_owned();
    for number in 10..40 {
        statements += &insert_call(&engine, "api-outbox", b"ada", [MAIL, CHARGE][number as usize % 2], number, 0);
    }
    // A dead letter holds up the rest of its stream.
    statements += &insert_call(&engine, "api-outbox", b"bob", MAIL, 40, -1);
    statements += &insert_call(&engine, "api-outbox", b"bob", MAIL, 41, 0);
    engine.sql(&statements).await;

    let recorder = Recorder::default();
    let _running = recorder.start(&engine).await;
    assert_eq!(recorder.ids(), Vec::from_iter((10..40).map(|number| format!("task-{number}"))));
}
