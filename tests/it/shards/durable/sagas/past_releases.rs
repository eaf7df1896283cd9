//! Tests that the current version finishes the sagas and jobs that each release of Outpost has left in the store.

use outpost::StopReport;
use outpost_proto::admin::v1::PrefixRequest;

use super::*;
use crate::releases::archives::{self, CENTURY, Data, check};

#[tokio::test]
#[ignore = "slow"]
async fn data_of_each_release_is_read_with_sqlite() {
    check(archives::Engine::Sqlite, "sagas-sqlite", write, read).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn data_of_each_release_is_read_with_postgres() {
    check(archives::Engine::Postgres, "sagas-postgres", write, read).await;
}

async fn start(data: &Data) -> Steps {
    let program = Program::with_provider(|it| {
        it.queue(Queue::new(ProviderCall::notify).key(|task| task.group.clone()).concurrency_per_key(1))
    });
    // With the default, the idempotency key would expire an hour after the archive was recorded.
    Steps::start(data.setup().set("store.dedupe_ttl", "100y"), Program { enqueues: true, ..program }).await
}

/// Returns a task that claims an e-mail address, which is the same for all accounts.
fn sign_up(account: &str) -> Task {
    Task { email: "ada@example.org".to_owned(), ..task(account) }
}

/// Sends a step that signs up `owner`, always with the same idempotency key.
async fn sign_up_owner(steps: &Steps) {
    let mut request =
        tonic::Request::new(Plan { key: "ada".to_owned(), task: Some(sign_up("owner")), ..Plan::default() });
    request.metadata_mut().insert("idempotency-key", "sign-up".parse().unwrap());
    steps.cluster.handle::<SenderHandle>("n1").send(request).await.unwrap();
}

/// Writes pending steps, replies and jobs, as well as pauses, an idempotency key, a unique value and a deleted prefix.
async fn write(data: &Data) {
    let mut steps = start(data).await;
    for method in [FINISHED, NOTIFY] {
        steps.cluster.pause(method).await;
    }
    sign_up_owner(&steps).await;
    steps.rig.fail("declined", 1, refusal());
    let calls = [
        ProviderCall::charge(&task("declined")),
        LedgerCall::apply(&task("delayed")).delay(CENTURY),
        ProviderCall::notify(&task("expired")).within(CENTURY),
    ];
    steps.send("ada", calls.map(replied)).await;

    let jobs = steps.rig.job_queue("n1").await;
    jobs.enqueue(ProviderCall::notify(&task("webhook"))).await.unwrap();
    assert!(jobs.enqueue_unique("digest", ProviderCall::mail(&task("digest")).delay(CENTURY)).await.unwrap());

    let deletion = PrefixRequest { prefix: b"gone/".to_vec(), ..PrefixRequest::default() };
    steps.cluster.any_admin().delete_prefix(deletion).await.unwrap();
    steps.cluster.wait_idle().await;
    assert_eq!(steps.cluster.stop("n1").await, StopReport::default());
}

async fn read(data: &Data) {
    let steps = start(data).await;
    sign_up_owner(&steps).await;
    let jobs = steps.rig.job_queue("n1").await;
    let is_stored = jobs.enqueue_unique("digest", ProviderCall::mail(&task("digest"))).await.unwrap();
    assert!(!is_stored, "the job's ID should be in use");
    steps.cluster.wait_idle().await;
    assert_eq!(steps.applied("owner").await, ["owner"], "the idempotency key should be remembered");
    assert_eq!(steps.rig.count(""), 0, "paused and delayed calls should keep waiting");

    steps.cluster.resume(FINISHED).await;
    assert_eq!(steps.wait_for_outcomes("ada", 2).await, ["declined failed: FailedPrecondition", "owner done"]);

    steps.send("bob", [sign_up("duplicate"), task("gone/bob")].map(|task| replied(LedgerCall::apply(&task)))).await;
    assert_eq!(
        steps.wait_for_outcomes("bob", 2).await,
        ["duplicate failed: AlreadyExists", "gone/bob failed: NotFound"]
    );

    steps.cluster.advance(CENTURY).await;
    steps.cluster.resume(NOTIFY).await;
    steps.cluster.wait_idle().await;
    // After a restart, the node cannot rule out that `expired` has been attempted.
    let expected =
        ["declined failed: FailedPrecondition", "delayed done", "expired unknown: DeadlineExceeded", "owner done"];
    assert_eq!(steps.outcomes("ada").await, expected);
    assert_eq!(["webhook", "digest", "expired"].map(|id| steps.rig.count(id)), [1, 1, 0]);
}
