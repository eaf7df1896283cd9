//! INV-13: a limit on the receiver doesn't change the order of an entity's calls.

use outpost::{Module, Queue};
use outpost_tests::{
    engine::Engine,
    errors::{outage, refusal},
    on_both_engines,
};

use crate::fixture::{
    LedgerApplyArgs, LedgerCall, Office, Program, ProviderCall, ProviderMailArgs, SenderCall, hanging, task, task_in,
};

on_both_engines!(
    limit_keeps_the_order_across_methods,
    limit_and_key_keep_the_order_between_two_entities,
    queue_key_stands_in_for_a_receiver_without_keys,
);

fn order(office: &Office, prefix: &str) -> Vec<String> {
    office.rig.attempts(prefix).into_iter().map(|attempt| attempt.id).collect()
}

async fn limit_keeps_the_order_across_methods(engine: Engine) {
    let program = Program::with_provider(|it| it.queue(Queue::of::<ProviderMailArgs>().concurrency(5)));
    let office = Office::start(engine.nodes(2), program).await;
    office.rig.fail("ada-0", 2, outage());
    office.rig.fail("ada-2", 1, outage());
    office.send("ada", [ProviderCall::mail(hanging(task("ada-0"))), ProviderCall::mail(task("ada-1"))]).await;
    office
        .send("ada", [ProviderCall::charge(task("ada-2")).untyped(), ProviderCall::mail(task("ada-3")).untyped()])
        .await;

    // Neither another sender nor an unordered call has to wait.
    office.send("bob", [ProviderCall::mail(task("free-0"))]).await;
    office.send("ada", [ProviderCall::mail(task("free-1")).unordered()]).await;
    office.rig.attempted("free", 2).await;
    office.rig.latch.shut(false);
    office.rig.attempted("ada", 7).await;
    assert_eq!(order(&office, "ada"), ["ada-0", "ada-0", "ada-0", "ada-1", "ada-2", "ada-2", "ada-3"]);
}

async fn limit_and_key_keep_the_order_between_two_entities(engine: Engine) {
    let ledger = |it: Module| it.queue(Queue::of::<LedgerApplyArgs>().key(|args| args.task.id.clone()).concurrency(5));
    let office = Office::start(engine.nodes(1), Program { ledger, ..Program::PLAIN }).await;
    office.rig.fail("step-0", 2, outage());
    office.rig.fail("step-1", 1, refusal());
    let ids = ["step-0", "step-1", "step-2"];
    office.send("ada", ids.map(|id| LedgerCall::apply("account", task(id)).reply_to(SenderCall::applied))).await;
    office.wait_for_outcomes("ada", 3).await;
    assert_eq!(office.applied("account").await, ["step-0", "step-2"]);
}

async fn queue_key_stands_in_for_a_receiver_without_keys(engine: Engine) {
    let program =
        Program::with_provider(|it| it.queue(Queue::of::<ProviderMailArgs>().key(|args| args.task.group.clone())));
    let office = Office::start(engine.nodes(1), program).await;
    office.rig.fail("slow-0", 1, outage());
    let tasks = [hanging(task_in("slow", "slow-0")), task_in("slow", "slow-1"), task_in("fast", "fast-0")];
    office.send("ada", tasks.map(ProviderCall::mail)).await;
    office.rig.attempted("fast", 1).await;
    office.rig.latch.shut(false);
    office.rig.attempted("slow", 3).await;
    assert_eq!(order(&office, "slow"), ["slow-0", "slow-0", "slow-1"]);
}
