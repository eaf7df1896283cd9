//! Tests calls that are stored through a `JobQueue`.

use super::*;

const ENQUEUING: Program = Program { enqueues: true, ..Program::PLAIN };

on_both_engines!(enqueued_call_survives_a_crash, unique_id_is_in_use_while_its_call_is_pending);

/// Requests a path from the `site` module, and returns the response body.
async fn visit(steps: &Steps, node: &str, path: &str) -> String {
    let response = steps.cluster.http(node, http::Request::get(path).body("").unwrap()).await;
    response.into_body()
}

async fn enqueued_call_survives_a_crash(engine: Engine) {
    let mut steps = Steps::start(engine.mortal_nodes(1), ENQUEUING).await;
    steps.cluster.pause(MAIL).await;
    let response = visit(&steps, "n1", "/mail/welcome").await;
    assert!(response.contains("enqueued"), "{response}");
    let jobs = steps.rig.job_queue("n1").await;
    jobs.enqueue(LedgerCall::apply(&task_in("later", "delayed")).after(HOUR)).await.unwrap();
    jobs.enqueue(ProviderCall::mail(&task("expired")).within(MINUTE)).await.unwrap();
    assert!(jobs.enqueue_unique("id", LedgerCall::apply(&task_in("account", "unique"))).await.unwrap());
    let enqueues = (0..50).map(|number| jobs.enqueue(LedgerCall::apply(&task_in("account", &number.to_string()))));
    futures_util::future::try_join_all(enqueues).await.unwrap();
    steps.cluster.kill("n1");
    drop(jobs);

    steps.cluster.restart("n1").await;
    let jobs = steps.rig.job_queue("n1").await;
    steps.cluster.advance(50 * MINUTE).await;
    assert!(!jobs.enqueue_unique("id", LedgerCall::apply(&task_in("account", "again"))).await.unwrap());
    assert_eq!([steps.applied("account").await.len(), steps.applied("later").await.len()], [51, 0]);
    steps.cluster.resume(MAIL).await;
    steps.cluster.advance(10 * MINUTE).await;
    assert_eq!(["welcome", "delayed", "expired"].map(|id| steps.rig.count(id)), [1, 1, 0]);
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

async fn unique_id_is_in_use_while_its_call_is_pending(engine: Engine) {
    let setup = engine.nodes(2).set("store.dedupe_ttl", "2s").set("delivery.max_attempts", "1");
    let steps = Steps::start(setup, ENQUEUING).await;
    let queues = [steps.rig.job_queue("n1").await, steps.rig.job_queue("n2").await];
    let call = ProviderCall::mail(&task("delayed")).after(7 * DAY);
    let results = join_all((0..40).map(|number| queues[number % 2].enqueue_unique("delayed", call.clone()))).await;
    assert_eq!(results.into_iter().map(Result::unwrap).filter(|is_stored| *is_stored).count(), 1);
    let jobs = &queues[0];
    assert!(jobs.enqueue_unique("delayed", ProviderCall::charge(&task("other-method"))).await.unwrap());
    steps.rig.fail("dead", 1, outage());
    for id in ["dead", "done"] {
        assert!(jobs.enqueue_unique(id, ProviderCall::mail(&task(id))).await.unwrap());
    }

    until("the ID of the finished call to be released", async || {
        steps.cluster.advance(MINUTE).await;
        let is_stored = jobs.enqueue_unique("done", ProviderCall::mail(&task("done"))).await.unwrap();
        if is_stored { Ok(()) } else { Err("the ID is in use".to_owned()) }
    })
    .await;
    for id in ["delayed", "dead"] {
        assert!(!jobs.enqueue_unique(id, ProviderCall::mail(&task(id))).await.unwrap(), "`{id}` should be in use");
    }
    steps.cluster.advance(7 * DAY).await;
    assert_eq!(["delayed", "other-method", "dead", "done"].map(|id| steps.rig.count(id)), [1, 1, 1, 2]);
}

#[tokio::test]
async fn call_is_made_on_behalf_of_the_module_that_enqueued_it() {
    let policy = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&policy, "provider.modules = ['site', 'sender']\nledger.modules = ['api', 'sender', 'numbered']")
        .unwrap();
    let steps = Steps::start(nodes(2).set("auth.policy", policy.path().to_str().unwrap()), ENQUEUING).await;
    steps.place(QUEUES, "n2").await;
    steps.place("provider", "n1").await;
    let jobs = steps.rig.job_queue("n1").await;
    visit(&steps, "n1", "/mail/from-site").await;
    jobs.enqueue(LedgerCall::apply(&task("from-api"))).await.unwrap();
    let denied = jobs.enqueue(ProviderCall::mail(&task("denied"))).await;
    refused(denied, Code::PermissionDenied, "`api`");
    refused(jobs.enqueue(CacheCall::apply(&task("undeclared")).untyped()).await, Code::PermissionDenied, "depends_on");
    refused(jobs.enqueue(replied(LedgerCall::apply(&task("reply")))).await, Code::FailedPrecondition, "reply method");
    refused(jobs.enqueue(LedgerCall::apply(&task(""))).await, Code::InvalidArgument, "invalid key");
    refused(jobs.enqueue_unique("", LedgerCall::apply(&task("a"))).await, Code::InvalidArgument, "id");
    steps.cluster.wait_idle().await;
    // The policy doesn't allow the built-in module to call either receiver.
    assert_eq!(["from-site", "from-api", ""].map(|id| steps.rig.count(id)), [1, 1, 2]);
}

#[tokio::test]
async fn deleting_a_prefix_deletes_the_calls_with_matching_ids() {
    let steps = Steps::start(nodes(1), ENQUEUING).await;
    let jobs = steps.rig.job_queue("n1").await;
    for id in ["acme/report", "acme2/report"] {
        assert!(jobs.enqueue_unique(id, ProviderCall::mail(&task(id)).after(HOUR)).await.unwrap());
    }
    jobs.enqueue(ProviderCall::mail(&task("anonymous")).after(HOUR)).await.unwrap();
    steps.cluster.delete_prefix("acme/").await;
    refused(jobs.enqueue_unique("acme/new", ProviderCall::mail(&task("acme/new"))).await, Code::NotFound, "deleted");
    steps.cluster.advance(HOUR).await;
    assert_eq!(["acme/", "acme2/", "anonymous"].map(|id| steps.rig.count(id)), [0, 1, 1]);
}
