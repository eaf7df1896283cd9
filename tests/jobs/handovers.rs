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
};
use tokio::time::sleep;

use crate::fixture::{
    CHARGE, MAIL, NOTIFY, Office, Program, ProviderCall, ProviderNotifyArgs, SenderCall, hanging, task,
};

on_both_engines!(attempts_outlast_their_senders_moves_and_split);

/// The latch opens after this long, which outlasts every grace period and lease of these tests.
const WORK_TIME: Duration = Duration::from_millis(2500);

fn impatient(setup: Setup) -> Setup {
    setup.set("cluster.drain_timeout", "100ms").set("cluster.lease_duration", "2s")
}

/// Starts a cluster in which `sender` is on n2 and `provider` is on the given node.
async fn start_placed(setup: Setup, provider: &str) -> Office {
    let office = Office::start(impatient(setup), Program::PLAIN).await;
    move_senders(&office, "n2").await;
    office.place("provider", provider).await;
    office
}

async fn move_senders(office: &Office, node: &str) {
    for shard in 0..4 {
        office.place(&format!("sender/{shard}"), node).await;
    }
}

/// Keeps the cluster from removing a node, so that only its lease can end its claims.
async fn cordon(office: &Office, node: &str) {
    let cordon = CordonRequest { node: node.to_owned(), cordoned: true, ..CordonRequest::default() };
    office.cluster.any_admin().cordon(cordon).await.unwrap();
}

/// Sends a call that hangs and has a reply, followed by a call that must not overtake it.
async fn send_slow_call(office: &Office, key: &str) {
    let slow = ProviderCall::charge(hanging(task(&format!("{key}/slow")))).reply_to(SenderCall::charged);
    office.send(key, [slow.untyped(), ProviderCall::mail(task(&format!("{key}/next"))).untyped()]).await;
    office.rig.attempted(&format!("{key}/slow"), 1).await;
}

async fn assert_ran_once(office: &Office, key: &str) {
    assert_eq!(office.wait_for_outcomes(key, 1).await, [format!("{key}/slow done")]);
    office.rig.attempted(&format!("{key}/next"), 1).await;
    office.cluster.wait_idle().await;
    assert_eq!(office.rig.count(&format!("{key}/")), 2);
}

async fn attempts_outlast_their_senders_moves_and_split(engine: Engine) {
    let office = start_placed(engine.nodes(3), "n1").await;
    send_slow_call(&office, "ada").await;
    // The other ways in which an attempt can end.
    office.rig.fail("bob/refused", 1, refusal());
    office.rig.fail("eve/failing", 1, outage());
    office.send("bob", [ProviderCall::notify(hanging(task("bob/refused"))).reply_to(SenderCall::notified)]).await;
    office.send("eve", [ProviderCall::notify(hanging(task("eve/failing")))]).await;
    office.send("joe", [ProviderCall::notify(hanging(task("joe/one-way")))]).await;
    office.rig.latch.reached(4).await;

    move_senders(&office, "n3").await;
    move_senders(&office, "n1").await;
    for shard in 0..4 {
        split(&office.cluster, &format!("sender/{shard}"), 2).await.unwrap();
    }
    office.wait_for_method(NOTIFY, |calls| calls.running == 3).await;
    assert_eq!((office.rig.count(""), office.rig.concurrency(NOTIFY).current), (4, 3));

    office.rig.latch.shut(false);
    assert_ran_once(&office, "ada").await;
    assert_eq!(office.outcomes("bob").await, ["bob/refused failed: FailedPrecondition"]);
    assert_eq!(["bob/", "eve/", "joe/"].map(|prefix| office.rig.count(prefix)), [1, 2, 1]);
    assert_eq!(engine.sql("SELECT count(*) FROM outpost_outbox").await, ["0"]);
}

#[tokio::test]
async fn stateless_receiver_finishes_its_attempts_where_they_are() {
    let office = start_placed(nodes(2), "n1").await;
    send_slow_call(&office, "ada").await;
    office.cluster.move_module("provider", "n2").await;
    // Other calls would be cancelled at the drain timeout.
    sleep(SECOND).await;
    office.rig.latch.shut(false);
    assert_ran_once(&office, "ada").await;
}

/// Stops a node while a slow call is running, and lets the call finish later.
async fn stop_during_slow_call(office: &mut Office, node: &str) {
    send_slow_call(office, "ada").await;
    let finish = async {
        sleep(WORK_TIME).await;
        office.rig.latch.shut(false);
    };
    let (report, ()) = tokio::join!(office.cluster.stop(node), finish);
    assert_eq!(report, StopReport::default());
}

#[tokio::test]
async fn stopping_node_waits_for_the_attempts_that_it_sends_or_receives() {
    let check = async |provider, stopped| {
        let mut office = start_placed(nodes(3), provider).await;
        stop_during_slow_call(&mut office, stopped).await;
        assert_ran_once(&office, "ada").await;
    };
    tokio::join!(check("n2", "n2"), check("n3", "n2"), check("n3", "n3"));
}

#[tokio::test]
#[ignore = "slow"]
async fn stop_leaves_attempts_their_whole_timeout_by_default() {
    let check = async |provider, stopped| {
        let mut office = start_placed(nodes(3), provider).await;
        send_slow_call(&office, "ada").await;
        let finish = async {
            // This outlasts the default `node.stop_timeout` and the grace period of tasks.
            sleep(27 * SECOND).await;
            office.rig.latch.shut(false);
        };
        let (report, ()) = tokio::join!(office.cluster.take_node(stopped).stop(), finish);
        assert_eq!(report, StopReport::default(), "the provider is on {provider}, and {stopped} stops");
        assert_ran_once(&office, "ada").await;
    };
    tokio::join!(check("n2", "n2"), check("n3", "n2"), check("n3", "n3"));
}

#[tokio::test]
async fn last_node_waits_for_its_attempts_and_starts_no_others() {
    let engine = Engine::sqlite();
    let program = Program::with_provider(|it| it.queue(Queue::of::<ProviderNotifyArgs>().concurrency(1)));
    let mut office = Office::start(engine.nodes(1), program).await;
    office.send("bob", [ProviderCall::notify(hanging(task("limited")))]).await;
    office.rig.attempted("limited", 1).await;
    stop_during_slow_call(&mut office, "n1").await;
    assert_eq!(office.rig.count("ada/next"), 0);
    office.cluster.restart("n1").await;
    assert_ran_once(&office, "ada").await;
    assert_eq!(office.rig.count("limited"), 1);
}

#[tokio::test]
async fn attempt_is_retried_and_counted_if_its_node_stops_too_soon_or_crashes() {
    let check = async |crashes| {
        let mut office = start_placed(nodes(3).set_on("n2", "node.stop_timeout", "500ms"), "n1").await;
        send_slow_call(&office, "ada").await;
        move_senders(&office, "n1").await;
        if crashes {
            cordon(&office, "n2").await;
            office.cluster.kill("n2");
        } else {
            assert_eq!(office.cluster.stop("n2").await.deliveries_interrupted, 1);
        }
        office.rig.attempted("ada/slow", 2).await;
        office.wait_for_method(CHARGE, |calls| calls.interrupted == 1).await;
        office.rig.latch.shut(false);
        assert_eq!(office.wait_for_outcomes("ada", 1).await, ["ada/slow done"]);
    };
    tokio::join!(check(false), check(true));
}

#[tokio::test]
async fn slow_attempt_is_counted_if_its_sender_crashes() {
    let engine = Engine::sqlite();
    let mut office = Office::start(engine.mortal_nodes(1), Program::PLAIN).await;
    office.send("ada", [ProviderCall::charge(hanging(task("slow")))]).await;
    until("the attempt to be recorded", async || {
        let count = engine.sql("SELECT count(*) FROM outpost_outbox WHERE length(attempts) > 0").await;
        if count == ["1"] { Ok(()) } else { Err(format!("{count:?} entries")) }
    })
    .await;
    office.cluster.kill("n1");
    office.cluster.restart("n1").await;
    office.wait_for_method(CHARGE, |calls| calls.interrupted == 1).await;
}

#[tokio::test]
async fn node_that_lost_its_lease_cancels_an_attempt_that_has_been_retried_on_postgres() {
    let server = Postgres::start().await;
    server.sql("CREATE ROLE second LOGIN IN ROLE shop").await;
    let setup = nodes(1).set("store.url", &server.url());
    let setup = setup.set_on("n2", "store.url", &server.url().replace("shop@", "second@"));
    let mut office = Office::start(impatient(setup), Program::PLAIN).await;
    office.cluster.add("n2").await;
    move_senders(&office, "n2").await;
    office.place("provider", "n1").await;
    send_slow_call(&office, "ada").await;
    move_senders(&office, "n1").await;
    cordon(&office, "n2").await;

    server.sql("ALTER ROLE second NOLOGIN").await;
    server.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'second'").await;
    office.rig.attempted("ada/slow", 2).await;
    server.sql("ALTER ROLE second LOGIN").await;
    until("the first attempt to be cancelled", async || match office.rig.concurrency(CHARGE).current {
        1 => Ok(()),
        running => Err(format!("{running} attempts")),
    })
    .await;
    office.rig.latch.shut(false);
    assert_eq!(office.wait_for_outcomes("ada", 1).await, ["ada/slow done"]);
}

#[tokio::test]
async fn running_call_is_not_overdue_but_one_behind_it_is() {
    let office = Office::start(nodes(1), Program::PLAIN).await;
    office.send("bob", [ProviderCall::charge(hanging(task("alone")))]).await;
    office.wait_for_method(CHARGE, |calls| calls.running == 1 && calls.lag_ms.is_none()).await;
    office.send("bob", [ProviderCall::mail(task("behind"))]).await;
    office.wait_for_method(MAIL, |calls| calls.lag_ms.is_some()).await;
}

#[tokio::test]
async fn calls_are_only_isolated_after_their_third_crash() {
    let engine = Engine::sqlite();
    // With this limit, three pending calls are reported as a problem.
    let mut office = Office::start(engine.mortal_nodes(1).set("delivery.max_backlog", "4"), Program::PLAIN).await;
    office.send("ada", ["a", "b", "c"].map(|id| ProviderCall::charge(hanging(task(id))).unordered())).await;
    for attempts in [3, 6, 9] {
        office.rig.attempted("", attempts).await;
        office.cluster.kill("n1");
        office.cluster.restart("n1").await;
    }
    shown_for(&office.cluster, "sender", "interrupted by several crashes are retried one at a time").await;
    assert!(office.rig.count("") <= 10, "{:?}", office.rig.attempts(""));
    office.rig.latch.shut(false);
    office.cluster.wait_idle().await;
    assert_eq!(office.rig.count(""), 12);
}
