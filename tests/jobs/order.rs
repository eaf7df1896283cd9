//! INV-13: a limit on the receiver doesn't change the order of an entity's calls.

use outpost::{Module, Queue};
use outpost_tests::{
    engine::Engine,
    errors::{outage, refusal},
    on_both_engines,
    steps::{LedgerCall, Program, ProviderCall, Steps, hanging, replied, task, task_in},
};

on_both_engines!(
    limit_keeps_the_order_across_methods,
    limit_and_key_keep_the_order_between_two_entities,
    queue_key_stands_in_for_a_receiver_without_keys,
);

fn order(steps: &Steps, prefix: &str) -> Vec<String> {
    steps.rig.attempts(prefix).into_iter().map(|attempt| attempt.id).collect()
}

async fn limit_keeps_the_order_across_methods(engine: Engine) {
    let program = Program::with_provider(|it| it.queue(Queue::new(ProviderCall::mail).concurrency(5)));
    let steps = Steps::start(engine.nodes(2), program).await;
    steps.rig.fail("ada-0", 2, outage());
    steps.rig.fail("ada-2", 1, outage());
    steps.send("ada", [ProviderCall::mail(&hanging(task("ada-0"))), ProviderCall::mail(&task("ada-1"))]).await;
    steps.send("ada", [ProviderCall::charge(&task("ada-2")), ProviderCall::mail(&task("ada-3"))]).await;

    // Neither another sender nor an unordered call has to wait.
    steps.send("bob", [ProviderCall::mail(&task("free-0"))]).await;
    steps.send("ada", [ProviderCall::mail(&task("free-1")).unordered()]).await;
    steps.rig.attempted("free", 2).await;
    steps.rig.latch.shut(false);
    steps.rig.attempted("ada", 7).await;
    assert_eq!(order(&steps, "ada"), ["ada-0", "ada-0", "ada-0", "ada-1", "ada-2", "ada-2", "ada-3"]);
}

async fn limit_and_key_keep_the_order_between_two_entities(engine: Engine) {
    let ledger = |it: Module| it.queue(Queue::new(LedgerCall::apply).key(|task| task.id.clone()).concurrency(5));
    let steps = Steps::start(engine.nodes(1), Program { ledger, ..Program::PLAIN }).await;
    steps.rig.fail("step-0", 2, outage());
    steps.rig.fail("step-1", 1, refusal());
    let ids = ["step-0", "step-1", "step-2"];
    steps.send("ada", ids.map(|id| replied(LedgerCall::apply(&task_in("account", id))))).await;
    steps.wait_for_outcomes("ada", 3).await;
    assert_eq!(steps.applied("account").await, ["step-0", "step-2"]);
}

async fn queue_key_stands_in_for_a_receiver_without_keys(engine: Engine) {
    let program = Program::with_provider(|it| it.queue(Queue::new(ProviderCall::mail).key(|task| task.group.clone())));
    let steps = Steps::start(engine.nodes(1), program).await;
    steps.rig.fail("slow-0", 1, outage());
    let tasks = [hanging(task_in("slow", "slow-0")), task_in("slow", "slow-1"), task_in("fast", "fast-0")];
    steps.send("ada", tasks.iter().map(ProviderCall::mail)).await;
    steps.rig.attempted("fast", 1).await;
    steps.rig.latch.shut(false);
    steps.rig.attempted("slow", 3).await;
    assert_eq!(order(&steps, "slow"), ["slow-0", "slow-0", "slow-1"]);
}
