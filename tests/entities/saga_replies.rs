//! INV-25: each call gets exactly one reply, which changes its sender once.

use futures_util::future::join_all;
use outpost::{Call, commit_anyway};
use outpost_proto::admin::v1::{DeliveryFilter, change_deliveries_request::Action};
use outpost_testkit::until;
use outpost_tests::{
    admin::{change_deliveries, split},
    attempts::Behavior,
    cluster::nodes,
    durations::{HOUR, MILLISECOND},
    engine::Engine,
    errors::{outage, refusal, too_many_requests},
    on_both_engines,
    postgres::Postgres,
    steps::{
        CacheCall, LedgerCall, Program, ProviderCall, REMINDING, Record, Steps, hanging, replied, task, task_in,
        v1::{
            NumberedHandle, Plan, Receipt, SenderHandle, Task, numbered_server::NumberedCall, sender_server::SenderCall,
        },
    },
    traces::{TRACE, exporting, stop, traced},
};
use tonic::{Code, Status};

on_both_engines!(
    outcome_depends_on_the_error_and_the_receiver,
    store_errors_and_marked_errors_end_in_the_right_outcome,
    discarded_call_is_cancelled_and_never_takes_effect,
    #[ignore = "slow"]
    replies_arrive_once_through_moves_a_split_and_a_crash,
);

type Constructor = fn(&Task) -> Call<Task, Receipt>;

const RECEIVERS: [(&str, Constructor); 3] =
    [("ledger", LedgerCall::apply), ("cache", CacheCall::apply), ("provider", ProviderCall::charge)];

async fn outcome_depends_on_the_error_and_the_receiver(engine: Engine) {
    let steps = Steps::start(engine.nodes(2).set("delivery.max_attempts", "3"), Program::PLAIN).await;
    steps.spread_senders().await;
    // The last column is the outcome for a receiver that is not durable.
    let cases = [
        ("ok", vec![], 1, "done", "done"),
        ("retried", vec![Behavior::Fail(outage()), Behavior::Panic], 3, "done", "done"),
        ("refused", vec![Behavior::Fail(refusal())], 1, "failed: FailedPrecondition", "failed: FailedPrecondition"),
        ("exhausted", vec![Behavior::Fail(outage()); 3], 3, "failed: Unavailable", "unknown: Unavailable"),
        (
            "late-refusal",
            vec![Behavior::Fail(outage()), Behavior::Fail(refusal())],
            2,
            "failed: FailedPrecondition",
            "unknown: FailedPrecondition",
        ),
        (
            "deferred-refusal",
            vec![Behavior::Fail(too_many_requests(10 * MILLISECOND)), Behavior::Fail(refusal())],
            2,
            "failed: FailedPrecondition",
            "unknown: FailedPrecondition",
        ),
    ];
    for (receiver, constructor) in RECEIVERS {
        for (name, script, ..) in &cases {
            let id = format!("{receiver}/{name}");
            steps.rig.script(&id, script.clone());
            steps.send(&id, [replied(constructor(&task(&id)))]).await;
        }
    }
    steps.cluster.wait_idle().await;
    for (receiver, constructor) in RECEIVERS {
        for (name, _, attempts, durable, other) in &cases {
            let id = format!("{receiver}/{name}");
            let outcome = if receiver == "ledger" { durable } else { other };
            assert_eq!(steps.outcomes(&id).await, [format!("{id} {outcome}")]);
            assert_eq!(steps.rig.count(&id), *attempts, "attempts for `{id}`");
            assert_eq!(steps.records(&id).await[0].method, constructor(&Task::default()).method());
            let is_applied = receiver == "ledger" && *durable == "done";
            assert_eq!(steps.applied(&id).await.len(), usize::from(is_applied), "changes by `{id}`");
        }
    }
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

async fn store_errors_and_marked_errors_end_in_the_right_outcome(engine: Engine) {
    let steps = Steps::start(engine.nodes(1), Program::PLAIN).await;
    let with_email = Task { email: "ada@example.org".to_owned(), ..task("owner") };
    steps.send("first", [replied(LedgerCall::apply(&with_email))]).await;
    assert_eq!(steps.wait_for_outcomes("first", 1).await, ["owner done"]);
    steps.cluster.delete_prefix("gone/").await;

    steps.rig.script("deadlock", [Behavior::Deadlock]);
    steps.rig.script("forwarded", [Behavior::Forward("inner")]);
    steps.rig.fail("inner", 1, refusal());
    steps.rig.fail("committed", 1, commit_anyway(Status::unauthenticated("wrong password")));
    steps.rig.script("large", [Behavior::Pad(1_000_000)]);
    steps.rig.script("oversized", [Behavior::Pad(2 << 20)]);
    steps.rig.script("plain-oversized", [Behavior::Pad(2 << 20)]);
    let duplicate = Task { email: with_email.email, ..task("duplicate") };
    let mut calls = vec![LedgerCall::apply(&duplicate), ProviderCall::charge(&task("plain-oversized"))];
    for id in ["deadlock", "forwarded", "committed", "large", "oversized", "gone/ada"] {
        calls.push(LedgerCall::apply(&task(id)));
    }
    steps.send("ada", calls.into_iter().map(replied)).await;
    steps.cluster.wait_idle().await;
    let expected = [
        "committed failed: Unauthenticated",
        "deadlock done",
        "duplicate failed: AlreadyExists",
        "forwarded failed: FailedPrecondition",
        "gone/ada failed: NotFound",
        "large done",
        "oversized failed: OutOfRange",
        "plain-oversized unknown: OutOfRange",
    ];
    assert_eq!(steps.outcomes("ada").await, expected);
    for (id, attempts, changes) in
        [("committed", 1, 1), ("deadlock", 2, 1), ("duplicate", 1, 0), ("forwarded", 1, 0), ("oversized", 1, 0)]
    {
        assert_eq!([steps.rig.count(id), steps.applied(id).await.len()], [attempts, changes], "task `{id}`");
    }
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

/// INV-26.
async fn discarded_call_is_cancelled_and_never_takes_effect(engine: Engine) {
    let steps = Steps::start(engine.nodes(1), Program::PLAIN).await;
    let calls = [
        replied(LedgerCall::apply(&hanging(task_in("account", "running")))),
        replied(LedgerCall::apply(&task_in("account", "waiting"))),
        LedgerCall::apply(&task_in("account", "one-way")),
        replied(ProviderCall::charge(&hanging(task("plain")))),
    ];
    steps.send("ada", calls).await;
    steps.rig.latch.reached(2).await;
    let filter = DeliveryFilter::default();
    assert_eq!(change_deliveries(&steps.cluster, "sender", Action::DiscardPending, filter).await, 4);
    // One of the running attempts succeeds afterwards and the other fails, and neither must bring its call back.
    steps.rig.fail("plain", 1, outage());
    steps.rig.latch.shut(false);
    let expected = ["plain unknown: Cancelled", "running failed: Cancelled", "waiting failed: Cancelled"];
    steps.cluster.wait_idle().await;
    assert_eq!(steps.applied("account").await, [""; 0]);
    assert_eq!(steps.outcomes("ada").await, expected);
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

const SAGA_STEPS: usize = 8;

fn is_refused(step: usize) -> bool {
    step % 4 == 1
}

/// Starts a dozen sagas whose steps follow each other, and returns their keys.
async fn start_sagas(steps: &Steps, name: &str) -> Vec<String> {
    let keys: Vec<String> = (0..12).map(|saga| format!("{name}-{saga}")).collect();
    let mut sends = Vec::new();
    for key in &keys {
        let mut next = None;
        for step in (0..SAGA_STEPS).rev() {
            let id = format!("{key}/{step}");
            // A refusal must not depend on the attempt, since a crash can repeat any attempt.
            if is_refused(step) {
                steps.rig.fail(&id, 100, refusal());
            }
            next = Some(Box::new(Task { work_ms: 30, next, ..task_in(key, &id) }));
        }
        sends.push(steps.send(key, [replied(LedgerCall::apply(&next.unwrap()))]));
    }
    join_all(sends).await;
    keys
}

async fn replies_arrive_once_through_moves_a_split_and_a_crash(engine: Engine) {
    let mut steps = Steps::start(engine.nodes(3).set("cluster.lease_duration", "6s"), Program::PLAIN).await;
    let mut keys = Vec::new();
    for (shard, node) in [("sender/0", "n2"), ("ledger/0", "n3"), ("sender/1", "n3"), ("ledger/1", "n2")] {
        keys.extend(start_sagas(&steps, shard).await);
        steps.place(shard, node).await;
    }
    keys.extend(start_sagas(&steps, "split").await);
    split(&steps.cluster, "sender/0", 2).await.unwrap();
    keys.extend(start_sagas(&steps, "crash").await);
    steps.cluster.kill("n3");
    for key in &keys {
        steps.wait_for_outcomes(key, SAGA_STEPS).await;
    }
    steps.cluster.wait_idle().await;
    for key in &keys {
        let mut outcomes = Vec::new();
        let mut applied = Vec::new();
        for step in 0..SAGA_STEPS {
            if is_refused(step) {
                outcomes.push(format!("{key}/{step} failed: FailedPrecondition"));
            } else {
                outcomes.push(format!("{key}/{step} done"));
                applied.push(format!("{key}/{step}"));
            }
        }
        assert_eq!(steps.outcomes(key).await, outcomes);
        assert_eq!(steps.applied(key).await, applied);
    }
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

#[tokio::test]
async fn only_business_errors_are_final() {
    let engine = Engine::sqlite();
    let steps = Steps::start(engine.nodes(1).encode_all_calls(), Program::PLAIN).await;
    let business =
        [Code::InvalidArgument, Code::NotFound, Code::AlreadyExists, Code::FailedPrecondition, Code::OutOfRange];
    for code in (1..=16).map(Code::from) {
        let id = format!("{code:?}");
        steps.rig.fail(&id, 1, Status::with_details(code, "naïve 100%", "details".into()));
        steps.send(&id, [replied(LedgerCall::apply(&task(&id)))]).await;
    }
    // Without a reply method, the sender would never learn about a refusal.
    steps.rig.fail("one-way", 1, refusal());
    steps.send("ada", [LedgerCall::apply(&task("one-way"))]).await;
    steps.cluster.wait_idle().await;
    assert_eq!(steps.applied("one-way").await, ["one-way"]);
    for code in (1..=16).map(Code::from) {
        let id = format!("{code:?}");
        let record = steps.records(&id).await.remove(0);
        if business.contains(&code) {
            assert_eq!(record.outcome, format!("failed: {id}"));
            assert_eq!((&*record.message, &*record.details), ("naïve 100%", &b"details"[..]));
        } else {
            assert_eq!(record.outcome, "done", "{id} should be retried");
        }
    }
}

#[tokio::test]
async fn sender_is_not_locked_and_its_reply_method_is_retried() {
    let engine = Engine::sqlite();
    let steps = Steps::start(engine.nodes(1).set("delivery.max_attempts", "3"), Program::PLAIN).await;
    steps.send("ada", [replied(LedgerCall::apply(&hanging(task("slow"))))]).await;
    steps.rig.latch.reached(1).await;
    // A refusal by the reply method is not final, because the outcome would be lost.
    steps.rig.script("reply to first", [Behavior::Fail(refusal()), Behavior::Panic]);
    let first = Task { next: Some(Box::new(task("second"))), ..task("first") };
    steps.send("ada", [replied(LedgerCall::apply(&first))]).await;
    assert_eq!(steps.wait_for_outcomes("ada", 2).await, ["first done", "second done"]);
    steps.rig.latch.shut(false);
    steps.cluster.wait_idle().await;
    assert_eq!(steps.outcomes("ada").await, ["first done", "second done", "slow done"]);
    assert_eq!(["first", "reply to first", "second"].map(|id| steps.rig.count(id)), [1, 3, 1]);

    // A reply that keeps failing is kept as a dead letter, and doesn't block the other replies.
    steps.rig.fail("reply to stuck", 3, outage());
    steps.send("bob", [replied(LedgerCall::apply(&task("stuck")))]).await;
    steps.cluster.wait_idle().await;
    steps.send("bob", [replied(LedgerCall::apply(&task("later")))]).await;
    assert_eq!(steps.wait_for_outcomes("bob", 1).await, ["later done"]);
    assert_eq!(steps.backlog("(replies)").await.dead_letters, 1);
    assert_eq!(change_deliveries(&steps.cluster, "sender", Action::Retry, DeliveryFilter::default()).await, 1);
    assert_eq!(steps.wait_for_outcomes("bob", 2).await, ["later done", "stuck done"]);
    assert_eq!(steps.applied("stuck").await, ["stuck"]);
}

#[tokio::test]
async fn reply_reaches_only_the_entity_that_sent_the_call() {
    let engine = Engine::sqlite();
    let steps = Steps::start(engine.nodes(2), Program::PLAIN).await;
    steps.place("numbered/1", "n2").await;
    let numbered: NumberedHandle = steps.cluster.handle("n1");
    for number in [0, -7, 17, i64::MAX] {
        let id = number.to_string();
        let calls = steps.rig.prepare([LedgerCall::apply(&task(&id)).typed().reply_to(NumberedCall::finished)]);
        let plan = Plan { number, calls, ..Plan::default() };
        numbered.send(plan.clone()).await.unwrap();
        steps.cluster.wait_idle().await;
        let records: Vec<Record> = serde_json::from_str(&numbered.get(plan).await.unwrap().get_ref().text).unwrap();
        assert!(matches!(&records[..], [record] if record.id == id && record.outcome == "done"), "{records:?}");
    }

    let foreign = LedgerCall::apply(&task("foreign")).typed().reply_to(NumberedCall::finished).typed();
    let status = steps.try_send("17", [foreign]).await.unwrap_err();
    assert!(status.message().contains("steps.v1.Numbered/Finished"), "{status}");

    let own = SenderCall::send(&Plan { key: REMINDING.to_owned(), ..Plan::default() }).typed::<Task, Receipt, 0>();
    steps.send(REMINDING, [own.clone()]).await;
    let other_module = LedgerCall::apply(&task_in(REMINDING, "foreign"));
    for call in [replied(own.clone()), own.clone().within(HOUR), own.unordered(), other_module] {
        let status = steps.try_send(REMINDING, [call]).await.unwrap_err();
        assert!(status.message().contains("reminder"), "{status}");
    }
    steps.cluster.wait_idle().await;
    assert_eq!(steps.rig.count("foreign"), 0);
}

#[tokio::test]
async fn reply_to_a_deleted_entity_is_dropped_even_if_its_key_is_reused() {
    let engine = Engine::sqlite();
    let steps = Steps::start(engine.nodes(2), Program::PLAIN).await;
    let senders: SenderHandle = steps.cluster.handle("n1");
    let plan = |key: &str, deletes, task| Plan { key: key.to_owned(), deletes, task, ..Plan::default() };
    for key in ["deleted", "restarted", "replaced", "kept"] {
        steps.send(key, [replied(ProviderCall::charge(&hanging(task("old"))))]).await;
    }
    steps.rig.latch.reached(4).await;
    senders.send(plan("deleted", true, None)).await.unwrap();
    senders.send(plan("restarted", true, None)).await.unwrap();
    senders.send(plan("restarted", false, Some(task("new")))).await.unwrap();
    senders.send(plan("replaced", true, Some(task("new")))).await.unwrap();
    senders.send(plan("kept", false, Some(task("new")))).await.unwrap();
    // The new owners load the entities from the store.
    steps.spread_senders().await;

    steps.rig.latch.shut(false);
    steps.cluster.wait_idle().await;
    assert_eq!(steps.outcomes("deleted").await, [""; 0]);
    assert_eq!(steps.outcomes("restarted").await, ["new done"]);
    assert_eq!(steps.outcomes("replaced").await, ["new done"]);
    assert_eq!(steps.outcomes("kept").await, ["new done", "old done"]);
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

#[tokio::test]
async fn one_trace_follows_a_saga_to_its_last_step() {
    let collector = outpost_tests::collector::Collector::start(tonic::transport::Server::builder()).await;
    let steps = Steps::start(exporting(2, &collector, "parentbased_always_off"), Program::PLAIN).await;
    steps.place("ledger/0", "n2").await;
    steps.rig.fail("a", 1, outage());
    steps.rig.fail("b", 1, refusal());
    let second = Task { next: Some(Box::new(task("c"))), ..task("b") };
    let first = Task { next: Some(Box::new(second)), ..task("a") };
    let plan = Plan { key: "ada".to_owned(), task: Some(first), ..Plan::default() };
    steps.cluster.handle::<SenderHandle>("n1").send(traced(plan, "01")).await.unwrap();
    steps.wait_for_outcomes("ada", 3).await;
    let attempts = steps.rig.attempts("");
    assert_eq!(attempts.len(), 7);
    assert!(attempts.iter().all(|attempt| attempt.trace.as_deref() == Some(TRACE)), "{attempts:#?}");
    stop(steps.cluster).await;
}

/// When such a commit is retried, its outbox entry is already gone, which looks the same as a duplicate delivery.
#[tokio::test]
async fn reply_arrives_once_when_the_response_to_a_commit_is_lost_on_postgres() {
    let server = Postgres::start().await;
    let proxy = outpost_tests::proxy::Proxy::before(([127, 0, 0, 1], server.port).into()).await;
    let steps = Steps::start(nodes(1).set("store.url", &server.url_at(proxy.address.port())), Program::PLAIN).await;
    let hold = "
        CREATE TABLE held (name text); GRANT ALL ON held TO shop;
        CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            WHILE EXISTS (SELECT FROM held WHERE name = TG_ARGV[0]) LOOP PERFORM pg_sleep(0.01); END LOOP;
            RETURN NEW;
        END $$;
        CREATE TRIGGER change BEFORE INSERT ON outpost_entities
            FOR EACH ROW WHEN (NEW.module = 'ledger') EXECUTE FUNCTION hold('change');
        CREATE TRIGGER report BEFORE UPDATE ON outpost_outbox FOR EACH ROW EXECUTE FUNCTION hold('report');
        CREATE TRIGGER reply BEFORE INSERT ON outpost_entities
            FOR EACH ROW WHEN (NEW.module = 'sender') EXECUTE FUNCTION hold('reply')";
    server.sql(hold).await;
    steps.rig.fail("report", 100, refusal());
    for (commit, outcome) in [("change", "done"), ("report", "failed: FailedPrecondition"), ("reply", "done")] {
        steps.rig.latch.shut(true);
        steps.send(commit, [replied(LedgerCall::apply(&hanging(task(commit))))]).await;
        server.sql(&format!("INSERT INTO held VALUES ('{commit}')")).await;
        steps.rig.latch.shut(false);
        wait_for_rows(&server, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'", 1).await;
        proxy.drop_responses();
        server.sql("DELETE FROM held").await;
        wait_for_rows(
            &server,
            "SELECT 1 FROM pg_stat_activity WHERE backend_xid IS NOT NULL OR wait_event = 'PgSleep'",
            0,
        )
        .await;
        proxy.cut();
        steps.wait_for_outcomes(commit, 1).await;
        steps.cluster.wait_idle().await;
        assert_eq!(steps.outcomes(commit).await, [format!("{commit} {outcome}")]);
        assert_eq!(steps.applied(commit).await.len(), usize::from(outcome == "done"));
    }
    assert_eq!(server.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

async fn wait_for_rows(server: &Postgres, query: &str, count: usize) {
    until(query, async || {
        let rows = server.sql(query).await.len();
        if rows == count { Ok(()) } else { Err(format!("{rows} rows")) }
    })
    .await;
}
