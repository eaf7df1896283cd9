//! Tests the parts of the job API that take protobuf methods.

use std::time::Duration;

use outpost::{JobLimits, JobState, Module, Queue, Rate};
use outpost_tests::{
    cluster::nodes,
    durations::HOUR,
    steps::{LedgerCall, MAIL, Program, ProviderCall, Steps, task, task_in},
};

#[tokio::test]
async fn job_queue_runs_protobuf_methods() {
    let provider =
        |it: Module| it.queue(Queue::new(ProviderCall::mail).key(|task| task.group.clone()).concurrency_per_key(1));
    let steps = Steps::start(nodes(1), Program { provider, enqueues: true, ..Program::PLAIN }).await;
    let jobs = steps.rig.job_queue("n1").await;
    jobs.set_limits(Queue::new(ProviderCall::mail), "suspended", JobLimits::new().concurrency(0)).await.unwrap();
    let sent = jobs.enqueue(ProviderCall::mail(&task("sent"))).await.unwrap();
    let suspended = jobs.enqueue(ProviderCall::mail(&task("suspended"))).await.unwrap();
    jobs.enqueue(LedgerCall::apply(&task_in("account", "deposit"))).await.unwrap();
    steps.cluster.wait_idle().await;

    for (id, state) in [(sent, JobState::Succeeded), (suspended, JobState::Ready)] {
        let job = jobs.get(&id).await.unwrap().unwrap();
        assert_eq!((job.state, &*job.method), (state, MAIL));
    }
    assert_eq!(steps.applied("account").await, ["deposit"]);
}

#[tokio::test]
async fn protobuf_methods_can_share_limits() {
    let program = Program::with_provider(|it| {
        it.queue(Queue::new(ProviderCall::mail).unordered().rate(Rate::per_hour(1)))
            .queue(Queue::new(ProviderCall::notify).unordered().share_limits_with(ProviderCall::mail))
    });
    let steps = Steps::start(nodes(1), program).await;
    steps.send("ada", [ProviderCall::mail(&task("mail")), ProviderCall::notify(&task("notify"))]).await;
    for (time, total) in [(Duration::ZERO, 1), (HOUR, 2)] {
        steps.cluster.advance(time).await;
        assert_eq!(steps.rig.count(""), total);
    }
}
