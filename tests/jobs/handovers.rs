//! INV-32: an attempt belongs to the node that runs it.

use std::time::Duration;

use outpost::{Queue, StopReport};
use outpost_proto::admin::v1::CordonRequest;
use outpost_testkit::{Setup, until};
use outpost_tests::{
    admin::{shown_for, split},
    cluster::nodes,
    durations::SECOND,
    engine::Engine,
    errors::{outage, refusal},
    on_both_engines,
    postgres::Postgres,
    steps::{CHARGE, MAIL, NOTIFY, Program, ProviderCall, Steps, hanging, replied, task},
};
use tokio::time::sleep;

on_both_engines!(attempts_outlast_their_senders_moves_and_split);

/// The latch opens after this long, which outlasts every grace period and lease of these tests.
const WORK_TIME: Duration = Duration::from_millis(2500);

fn impatient(setup: Setup) -> Setup {
    setup.set("cluster.drain_timeout", "100ms").set("cluster.lease_duration", "2s")
}

/// Starts a cluster in which `sender` is on n2 and `provider` is on the given node.
async fn start_placed(setup: Setup, provider: &str) -> Steps {
    let steps = Steps::start(impatient(setup), Program::PLAIN).await;
    move_senders(&steps, "n2").await;
    steps.place("provider", provider).await;
    steps
}

async fn move_senders(steps: &Steps, node: &str) {
    for shard in 0..4 {
        steps.place(&format!("sender/{shard}"), node).await;
    }
}

/// Keeps the cluster from removing a node, so that only its lease can end its claims.
async fn cordon(steps: &Steps, node: &str) {
    let cordon = CordonRequest { node: node.to_owned(), cordoned: true, ..CordonRequest::default() };
    steps.cluster.any_admin().cordon(cordon).await.unwrap();
}

/// Sends a call that hangs and has a reply, followed by a call that must not overtake it.
async fn send_slow_call(steps: &Steps, key: &str) {
    let slow = replied(ProviderCall::charge(&hanging(task(&format!("{key}/slow")))));
    steps.send(key, [slow, ProviderCall::mail(&task(&format!("{key}/next")))]).await;
    steps.rig.attempted(&format!("{key}/slow"), 1).await;
}

async fn assert_ran_once(steps: &Steps, key: &str) {
    assert_eq!(steps.wait_for_outcomes(key, 1).await, [format!("{key}/slow done")]);
    steps.rig.attempted(&format!("{key}/next"), 1).await;
    steps.cluster.wait_idle().await;
    assert_eq!(steps.rig.count(&format!("{key}/")), 2);
}

async fn attempts_outlast_their_senders_moves_and_split(engine: Engine) {
    let steps = start_placed(engine.nodes(3), "n1").await;
    send_slow_call(&steps, "ada").await;
    // The other ways in which an attempt can end.
    steps.rig.fail("bob/refused", 1, refusal());
    steps.rig.fail("eve/failing", 1, outage());
    steps.send("bob", [replied(ProviderCall::notify(&hanging(task("bob/refused"))))]).await;
    steps.send("eve", [ProviderCall::notify(&hanging(task("eve/failing")))]).await;
    steps.send("joe", [ProviderCall::notify(&hanging(task("joe/one-way")))]).await;
    steps.rig.latch.reached(4).await;

    move_senders(&steps, "n3").await;
    move_senders(&steps, "n1").await;
    for shard in 0..4 {
        split(&steps.cluster, &format!("sender/{shard}"), 2).await.unwrap();
    }
    steps.wait_for_method(NOTIFY, |calls| calls.running == 3).await;
    assert_eq!((steps.rig.count(""), steps.rig.concurrency(NOTIFY).current), (4, 3));

    steps.rig.latch.shut(false);
    assert_ran_once(&steps, "ada").await;
    assert_eq!(steps.outcomes("bob").await, ["bob/refused failed: FailedPrecondition"]);
    assert_eq!(["bob/", "eve/", "joe/"].map(|prefix| steps.rig.count(prefix)), [1, 2, 1]);
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

#[tokio::test]
async fn stateless_receiver_finishes_its_attempts_where_they_are() {
    let steps = start_placed(nodes(2), "n1").await;
    send_slow_call(&steps, "ada").await;
    steps.cluster.move_module("provider", "n2").await;
    // Other calls would be cancelled at the drain timeout.
    sleep(SECOND).await;
    steps.rig.latch.shut(false);
    assert_ran_once(&steps, "ada").await;
}

/// Stops a node while a slow call is running, and lets the call finish later.
async fn stop_during_slow_call(steps: &mut Steps, node: &str) {
    send_slow_call(steps, "ada").await;
    let finish = async {
        sleep(WORK_TIME).await;
        steps.rig.latch.shut(false);
    };
    let (report, ()) = tokio::join!(steps.cluster.stop(node), finish);
    assert_eq!(report, StopReport::default());
}

#[tokio::test]
async fn stopping_node_waits_for_the_attempts_that_it_sends_or_receives() {
    let check = async |provider, stopped| {
        let mut steps = start_placed(nodes(3), provider).await;
        stop_during_slow_call(&mut steps, stopped).await;
        assert_ran_once(&steps, "ada").await;
    };
    tokio::join!(check("n2", "n2"), check("n3", "n2"), check("n3", "n3"));
}

#[tokio::test]
#[ignore = "slow"]
async fn stop_leaves_attempts_their_whole_timeout_by_default() {
    let check = async |provider, stopped| {
        let mut steps = start_placed(nodes(3), provider).await;
        send_slow_call(&steps, "ada").await;
        let finish = async {
            // This outlasts the default `node.stop_timeout` and the grace period of tasks.
            sleep(27 * SECOND).await;
            steps.rig.latch.shut(false);
        };
        let (report, ()) = tokio::join!(steps.cluster.take_node(stopped).stop(), finish);
        assert_eq!(report, StopReport::default(), "the provider is on {provider}, and {stopped} stops");
        assert_ran_once(&steps, "ada").await;
    };
    tokio::join!(check("n2", "n2"), check("n3", "n2"), check("n3", "n3"));
}

#[tokio::test]
async fn last_node_waits_for_its_attempts_and_starts_no_others() {
    let engine = Engine::sqlite();
    let program = Program::with_provider(|it| it.queue(Queue::new(ProviderCall::notify).concurrency(1)));
    let mut steps = Steps::start(engine.nodes(1), program).await;
    steps.send("bob", [ProviderCall::notify(&hanging(task("limited")))]).await;
    steps.rig.attempted("limited", 1).await;
    stop_during_slow_call(&mut steps, "n1").await;
    assert_eq!(steps.rig.count("ada/next"), 0);
    steps.cluster.restart("n1").await;
    assert_ran_once(&steps, "ada").await;
    assert_eq!(steps.rig.count("limited"), 1);
}

#[tokio::test]
async fn attempt_is_retried_and_counted_if_its_node_stops_too_soon_or_crashes() {
    let check = async |crashes| {
        let mut steps = start_placed(nodes(3).set_on("n2", "node.stop_timeout", "500ms"), "n1").await;
        send_slow_call(&steps, "ada").await;
        move_senders(&steps, "n1").await;
        if crashes {
            cordon(&steps, "n2").await;
            steps.cluster.kill("n2");
        } else {
            assert_eq!(steps.cluster.stop("n2").await.deliveries_interrupted, 1);
        }
        steps.rig.attempted("ada/slow", 2).await;
        steps.wait_for_method(CHARGE, |calls| calls.interrupted == 1).await;
        steps.rig.latch.shut(false);
        assert_eq!(steps.wait_for_outcomes("ada", 1).await, ["ada/slow done"]);
    };
    tokio::join!(check(false), check(true));
}

#[tokio::test]
async fn slow_attempt_is_counted_if_its_sender_crashes() {
    let engine = Engine::sqlite();
    let mut steps = Steps::start(engine.mortal_nodes(1), Program::PLAIN).await;
    steps.send("ada", [ProviderCall::charge(&hanging(task("slow")))]).await;
    until("the attempt to be recorded", async || {
        let count = engine.sql("SELECT count(*) FROM outpost_outbox WHERE length(attempts) > 0").await;
        if count == ["1"] { Ok(()) } else { Err(format!("{count:?} entries")) }
    })
    .await;
    steps.cluster.kill("n1");
    steps.cluster.restart("n1").await;
    steps.wait_for_method(CHARGE, |calls| calls.interrupted == 1).await;
}

#[tokio::test]
async fn node_that_lost_its_lease_cancels_an_attempt_that_has_been_retried_on_postgres() {
    let server = Postgres::start().await;
    server.sql("CREATE ROLE second LOGIN IN ROLE shop").await;
    let setup = nodes(1).set("store.url", &server.url());
    let setup = setup.set_on("n2", "store.url", &server.url().replace("shop@", "second@"));
    let mut steps = Steps::start(impatient(setup), Program::PLAIN).await;
    steps.cluster.add("n2").await;
    move_senders(&steps, "n2").await;
    steps.place("provider", "n1").await;
    send_slow_call(&steps, "ada").await;
    move_senders(&steps, "n1").await;
    cordon(&steps, "n2").await;

    server.sql("ALTER ROLE second NOLOGIN").await;
    server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'second'").await;
    steps.rig.attempted("ada/slow", 2).await;
    server.sql("ALTER ROLE second LOGIN").await;
    until("the first attempt to be cancelled", async || match steps.rig.concurrency(CHARGE).current {
        1 => Ok(()),
        running => Err(format!("{running} attempts")),
    })
    .await;
    steps.rig.latch.shut(false);
    assert_eq!(steps.wait_for_outcomes("ada", 1).await, ["ada/slow done"]);
}

#[tokio::test]
async fn running_call_is_not_overdue_but_one_behind_it_is() {
    let steps = Steps::start(nodes(1), Program::PLAIN).await;
    steps.send("bob", [ProviderCall::charge(&hanging(task("alone")))]).await;
    steps.wait_for_method(CHARGE, |calls| calls.running == 1 && calls.lag_ms.is_none()).await;
    steps.send("bob", [ProviderCall::mail(&task("behind"))]).await;
    steps.wait_for_method(MAIL, |calls| calls.lag_ms.is_some()).await;
}

#[tokio::test]
async fn calls_are_only_isolated_after_their_third_crash() {
    let engine = Engine::sqlite();
    // With this limit, three pending calls are reported as a problem.
    let mut steps = Steps::start(engine.mortal_nodes(1).set("delivery.max_backlog", "4"), Program::PLAIN).await;
    steps.send("ada", ["a", "b", "c"].map(|id| ProviderCall::charge(&hanging(task(id))).unordered())).await;
    for attempts in [3, 6, 9] {
        steps.rig.attempted("", attempts).await;
        steps.cluster.kill("n1");
        steps.cluster.restart("n1").await;
    }
    shown_for(&steps.cluster, "sender", "interrupted by several crashes are retried one at a time").await;
    assert!(steps.rig.count("") <= 10, "{:?}", steps.rig.attempts(""));
    steps.rig.latch.shut(false);
    steps.cluster.wait_idle().await;
    assert_eq!(steps.rig.count(""), 12);
}
