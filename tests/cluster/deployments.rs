//! Tests for clusters of real processes that only have a PostgreSQL URL and a secret, and that they are never worse than
//! plain replicas (INV-33).

use std::time::Duration;

use outpost_credentials::secret::ClusterSecret;
use outpost_proto::admin::v1::{
    Cluster, DeliveriesRequest, DescribeRequest, RunJobRequest, ScaleRequest, SplitRequest,
};
use outpost_testkit::until;
use outpost_tests::{
    authority::{OTHER_SECRET, SECRET},
    clients::{Load, Service, failures, tell_process},
    postgres::Postgres,
    processes::{module, node, owner},
    store::v1::{GetRequest, PutRequest, store_client::StoreClient},
};
use tokio::time::{Instant, sleep, timeout};

use crate::deployment_fixture::Deployment;

const LEASE_DURATION: &str = "OUTPOST_CLUSTER__LEASE_DURATION";
const MAX_REBALANCE_MOVES: &str = "OUTPOST_CLUSTER__MAX_REBALANCE_MOVES";
pub(crate) const SECOND: Duration = Duration::from_secs(1);

async fn put(deployment: &Deployment, number: usize, value: i64) {
    let request = PutRequest { key: "ada".to_owned(), value };
    StoreClient::new(deployment.channel(number)).put(request).await.unwrap();
}

/// Reads a value from the in-memory module.
async fn register(deployment: &Deployment, number: usize) -> i64 {
    let request = GetRequest { key: "ada".to_owned() };
    StoreClient::new(deployment.channel(number)).get(request).await.unwrap().get_ref().value
}

/// Triggers the job, and waits until it has completed.
async fn run_job(deployment: &Deployment, number: usize) {
    let before = deployment.count_in_logs("the job ran");
    let request = RunJobRequest { module: "office".to_owned(), name: "report".to_owned(), author: String::new() };
    until("the request", async || deployment.admin(number).run_job(request.clone()).await.map_err(|it| it.to_string()))
        .await;
    until("the run", async || (deployment.count_in_logs("the job ran") > before).then_some(()).ok_or_else(String::new))
        .await;
    let list = DeliveriesRequest { module: "office".to_owned(), limit: 1, ..DeliveriesRequest::default() };
    let is_done = async || match deployment.admin(number).deliveries(list.clone()).await.map(|it| it.into_inner()) {
        Ok(listed) if listed.deliveries.first().is_some_and(|job| job.attempts == 0) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    until("the end of the run", is_done).await;
}

fn epoch(view: &Cluster, name: &str) -> u64 {
    module(view, name).unwrap().epoch
}

// Crashes and restarts

#[tokio::test]
async fn cluster_that_was_stopped_restarts_at_once_with_its_durable_state() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    // The test would time out if anything waited for a lease.
    deployment.set(LEASE_DURATION, "60s");
    let first = deployment.start(2).await;
    deployment.add(first[0], "ada", 7).await.unwrap();
    put(&deployment, first[1], 42).await;
    run_job(&deployment, first[0]).await;
    let scale = ScaleRequest { module: "office".to_owned(), replicas: 1, ..ScaleRequest::default() };
    deployment.admin(first[1]).scale(scale).await.unwrap();
    let before = deployment.settled(first[0], 2).await;
    let stranger = ClusterSecret::parse(OTHER_SECRET).unwrap();
    deployment.admin_with(first[0], &stranger).describe(DescribeRequest {}).await.unwrap_err();
    deployment.stop(&first).await;

    let next = deployment.start(1).await[0];
    assert_eq!(deployment.get(next, "ada").await.unwrap(), 7);
    assert_eq!(register(&deployment, next).await, 0);
    let after = deployment.settled(next, 1).await;
    assert_eq!((&after.id, after.placement), (&before.id, 1));
    for module in &after.modules {
        assert_eq!(module.state_loss.is_some(), module.name == "store", "only in-memory state is lost: {module:?}");
    }
    assert_eq!(after.problems, [""; 0]);
    assert_eq!(deployment.count_in_logs("the job ran"), 1);
    assert!(deployment.has_only_logs());
}

#[tokio::test]
async fn second_of_two_nodes_survives_the_crash_of_the_first() {
    kill_all_but_one(2, 1).await;
}

#[tokio::test]
async fn first_of_two_nodes_survives_the_crash_of_the_second() {
    kill_all_but_one(2, 0).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn any_of_three_nodes_survives_the_crash_of_the_other_two() {
    for survivor in 0..3 {
        kill_all_but_one(3, survivor).await;
    }
}

/// Starts `count` nodes, and kills all except the one that started at position `survivor`.
async fn kill_all_but_one(count: usize, survivor: usize) {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "2s");
    deployment.set(MAX_REBALANCE_MOVES, "0");
    let mut victims = deployment.start_in_order(count).await;
    let survivor = victims.remove(survivor);
    deployment.add(survivor, "ada", 7).await.unwrap();
    put(&deployment, survivor, 42).await;
    deployment.move_module("mailer", victims[0]).await;
    let before = deployment.move_module("store", survivor).await;
    let load = deployment.start_stateless_calls(&[survivor]);
    load.more(20).await;

    deployment.kill(&victims).await;
    let has_taken_over = |view: &Cluster| view.leader == view.seen_by && owner(view, "mailer") == Some(&view.seen_by);
    deployment.view(survivor, "the failover", has_taken_over).await;
    let after = deployment.settled(survivor, 1).await;
    assert_eq!(deployment.get(survivor, "ada").await.unwrap(), 7);
    assert_eq!(register(&deployment, survivor).await, 42);
    assert_eq!((&after.id, epoch(&after, "store")), (&before.id, epoch(&before, "store")));
    load.more(20).await;
    assert_eq!(failures(&load.finish().await), [""; 0]);
    deployment.readiness(survivor).await.unwrap();
    deployment.assert_never_restarted(survivor);
}

#[tokio::test]
async fn after_all_nodes_crash_a_new_one_serves_stateless_calls_at_once_and_entities_after_a_lease() {
    const LEASE: Duration = Duration::from_secs(4);
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "4s");
    let crashed = deployment.start(2).await;
    deployment.add(crashed[0], "ada", 7).await.unwrap();
    let before = deployment.settled(crashed[0], 2).await;
    deployment.kill(&crashed).await;

    let started_at = Instant::now();
    let next = deployment.spawn();
    until("a stateless call", async || {
        tell_process(deployment.channel(next), Service::Everywhere, SECOND).await.map_err(|it| it.to_string())
    })
    .await;
    let stateless = started_at.elapsed();
    assert!(!deployment.log(next).contains("failing over"), "the stateless call waited for the failover");
    assert_eq!(deployment.get(next, "ada").await.unwrap(), 7);
    let durable = started_at.elapsed();
    eprintln!("served a stateless call after {stateless:?}, and an entity after {durable:?}");
    assert!(deployment.log(next).contains("failing over"));
    assert!((LEASE * 5 / 8..stateless + LEASE + 2 * SECOND).contains(&durable), "{durable:?}");
    deployment.wait_until_ready(next).await;
    assert_eq!(deployment.settled(next, 1).await.id, before.id);
}

// Pauses

#[tokio::test]
#[ignore = "slow"]
async fn frozen_node_serves_no_stale_entity_when_it_resumes() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "3s");
    let old = deployment.start(1).await;
    deployment.add(old[0], "ada", 1).await.unwrap();
    deployment.signal(&old, "STOP");
    let new = deployment.start(1).await[0];
    assert_eq!(deployment.add(new, "ada", 10).await.unwrap(), 1);

    // These calls are waiting in the frozen node's socket when it wakes up.
    let wake = async {
        sleep(Duration::from_millis(200)).await;
        deployment.signal(&old, "CONT");
    };
    let (read, write, ()) = tokio::join!(deployment.get(old[0], "ada"), deployment.add(old[0], "ada", 100), wake);
    assert!(!matches!(read, Ok(..11)) && !matches!(write, Ok(..11)), "{read:?} {write:?}");
    deployment.settled(old[0], 2).await;
    assert_eq!(deployment.get(old[0], "ada").await.unwrap(), if write.is_ok() { 111 } else { 11 });
    deployment.assert_never_restarted(old[0]);
}

#[tokio::test]
#[ignore = "slow"]
async fn frozen_node_that_was_removed_rejoins_in_the_same_process() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "2s");
    let running = deployment.start_in_order(2).await;
    let name = deployment.name(running[1]).await;
    deployment.signal(&running[1..], "STOP");
    deployment.settled(running[0], 1).await;
    deployment.view(running[0], "the removal", |view| node(view, &name).is_none() && view.problems.is_empty()).await;
    put(&deployment, running[0], 42).await;

    deployment.signal(&running[1..], "CONT");
    let load = deployment.start_stateless_calls(&running[1..]);
    for &number in &running {
        assert!(node(&deployment.settled(number, 2).await, &name).is_some());
    }
    deployment.move_module("store", running[1]).await;
    assert_eq!(register(&deployment, running[1]).await, 42);
    load.more(20).await;
    assert_eq!(failures(&load.finish().await), [""; 0]);
    deployment.assert_never_restarted(running[1]);
}

/// Simulates a tight CPU quota.
#[tokio::test]
#[ignore = "slow"]
async fn nodes_that_pause_most_of_the_time_only_get_slower() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(MAX_REBALANCE_MOVES, "0");
    let running = deployment.start_in_order(3).await;
    put(&deployment, running[0], 42).await;
    let before = deployment.move_module("store", running[1]).await;
    let mut load = Load::default();
    for &number in &running {
        load.add(&format!("process {number}"), deployment.channel(number), Service::Everywhere, 10 * SECOND);
    }

    for _ in 0..outpost_tests::scaled(40, 240) {
        deployment.signal(&running, "STOP");
        sleep(Duration::from_millis(400)).await;
        deployment.signal(&running, "CONT");
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(failures(&load.finish().await), [""; 0]);
    assert_eq!(deployment.count_in_logs("failing over"), 0);
    assert_eq!(register(&deployment, running[0]).await, 42);
    assert_eq!(epoch(&deployment.settled(running[1], 3).await, "store"), epoch(&before, "store"));
    for number in running {
        deployment.assert_never_restarted(number);
    }
}

// Database failures

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outage {
    /// The server keeps running, but rejects the nodes.
    LockedOut,
    /// The server crashes, and comes back as a new instance.
    Crash,
}

#[tokio::test]
async fn database_outage_only_pauses_exclusive_modules() {
    ride_out(Outage::LockedOut).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn database_restart_only_pauses_exclusive_modules() {
    ride_out(Outage::Crash).await;
}

async fn ride_out(outage: Outage) {
    const LEASE: Duration = Duration::from_secs(2);
    let mut database = Postgres::start().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "2s");
    deployment.set(MAX_REBALANCE_MOVES, "0");
    let running = deployment.start_in_order(2).await;
    deployment.move_module("store", running[1]).await;
    deployment.add(running[0], "ada", 7).await.unwrap();
    put(&deployment, running[0], 42).await;
    // The states of the hosts come from gossip, which lags behind the placement log.
    let hosts_serve =
        |view: &Cluster| view.modules.iter().flat_map(|module| &module.hosts).all(|host| host.state == "serving");
    deployment.settled(running[0], 2).await;
    let before = deployment.view(running[0], "all hosts to serve", hosts_serve).await;
    let load = deployment.start_stateless_calls(&running);

    if outage == Outage::Crash {
        database.crash();
    } else {
        database.sql("ALTER ROLE shop NOLOGIN").await;
        database.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop'").await;
    }
    let began = Instant::now();
    let is_reported =
        |view: &Cluster| view.leader.is_empty() && view.problems.iter().any(|it| it.contains("is unreachable"));
    deployment.view(running[0], "the outage to be reported", is_reported).await;
    sleep(LEASE.saturating_sub(began.elapsed())).await;
    let (durable, in_memory) = tokio::join!(
        timeout(LEASE / 2, deployment.get(running[0], "ada")),
        timeout(LEASE / 2, register(&deployment, running[1])),
    );
    assert!(!matches!(durable, Ok(Ok(_))) && in_memory.is_err(), "served without a lease: {durable:?} {in_memory:?}");
    for &number in &running {
        deployment.readiness(number).await.unwrap();
    }

    if outage == Outage::Crash {
        database.resume().await;
    } else {
        database.sql("ALTER ROLE shop LOGIN").await;
    }
    assert_eq!(register(&deployment, running[0]).await, 42);
    assert_eq!(until("a read", async || deployment.get(running[0], "ada").await.map_err(|it| it.to_string())).await, 7);
    deployment.view(running[0], "all problems to clear", |view| view.problems.is_empty()).await;
    deployment.settled(running[0], 2).await;
    let after = deployment.view(running[0], "all hosts to serve", hosts_serve).await;
    for (before, after) in before.modules.iter().zip(&after.modules) {
        assert_eq!((&after.hosts, &after.state_loss), (&before.hosts, &None), "{}", after.name);
        // A new instance of the database raises all epochs.
        assert!(outage == Outage::Crash || after.epoch == before.epoch, "{before:?} became {after:?}");
    }
    assert_eq!(failures(&load.finish().await), [""; 0]);
    for number in running {
        deployment.assert_never_restarted(number);
    }
}

#[tokio::test]
async fn cluster_continues_with_higher_epochs_after_its_log_is_rolled_back() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "2s");
    deployment.set(MAX_REBALANCE_MOVES, "0");
    let running = deployment.start_in_order(2).await;
    deployment.add(running[0], "ada", 7).await.unwrap();
    let load = deployment.start_stateless_calls(&running);
    let lock = "LOCK outpost_cluster, outpost_log";
    let backup = "CREATE TABLE old_cluster AS TABLE outpost_cluster; CREATE TABLE old_log AS TABLE outpost_log";
    database.sql(&format!("{lock}; {backup}")).await;
    for to in [1, 0] {
        deployment.move_module("mailer", running[to]).await;
    }
    let lost = deployment.move_module("mailer", running[1]).await;

    let restore = "DELETE FROM outpost_cluster; INSERT INTO outpost_cluster TABLE old_cluster; \
                   DELETE FROM outpost_log; INSERT INTO outpost_log TABLE old_log";
    database.sql(&format!("{lock}; {restore}")).await;
    for &number in &running {
        let has_continued = |view: &Cluster| {
            assert!(epoch(view, "mailer") >= epoch(&lost, "mailer") || view.index < lost.index, "{view:?}");
            view.index > lost.index && owner(view, "mailer").is_some()
        };
        let view = deployment.view(number, "the log to continue", has_continued).await;
        assert!(epoch(&view, "mailer") > epoch(&lost, "mailer"), "an epoch was reused: {view:?}");
    }
    deployment.move_module("mailer", running[1]).await;
    assert_eq!(until("a read", async || deployment.get(running[1], "ada").await.map_err(|it| it.to_string())).await, 7);
    let third = deployment.start(1).await[0];
    assert_eq!(deployment.settled(third, 3).await.id, lost.id);
    assert_eq!(failures(&load.finish().await), [""; 0]);
    for number in running {
        deployment.assert_never_restarted(number);
    }
}

// Misconfigured nodes

#[tokio::test]
async fn node_with_wrong_secret_or_name_does_not_write_to_the_database() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    let first = deployment.start(1).await;
    deployment.add(first[0], "ada", 7).await.unwrap();
    deployment.stop(&first).await;
    let before = database.dump();
    for (name, value, error) in [
        ("OUTPOST_CLUSTER__NAME", "staging", "belongs to cluster `store`"),
        ("OUTPOST_CLUSTER__SECRET", OTHER_SECRET, "belongs to a cluster with a different `cluster.secret`"),
        ("OUTPOST_CLUSTER__SECRET", "", "`cluster.secret`"),
    ] {
        deployment.set(name, value);
        let stranger = deployment.spawn();
        assert_eq!(deployment.exit_status(stranger).await.code(), Some(2));
        assert!(deployment.log(stranger).contains(error), "{}", deployment.log(stranger));
        assert!(database.dump() == before, "the database has changed");
        deployment.environment.remove("OUTPOST_CLUSTER__NAME");
    }

    // This is the procedure from docs/deployment.md.
    database.sql("UPDATE outpost.outpost_cluster SET secret_id = '', name = ''").await;
    deployment.set("OUTPOST_CLUSTER__SECRET", OTHER_SECRET);
    let heir = deployment.start(1).await[0];
    assert_eq!(deployment.get(heir, "ada").await.unwrap(), 7);
}

#[tokio::test]
#[ignore = "slow"]
async fn node_with_the_name_of_a_running_one_is_refused() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "4s");
    let other = deployment.start(1).await[0];
    deployment.set("OUTPOST_NODE__NAME", "web");
    let first = deployment.start(1).await;
    let second = deployment.spawn();
    assert_eq!(deployment.exit_status(second).await.code(), Some(3));
    assert!(deployment.log(second).contains("`web` is already running"), "{}", deployment.log(second));
    deployment.settled(first[0], 2).await;

    // A container that is restarted in place keeps its name.
    deployment.kill(&first).await;
    let restarted = deployment.start(1).await[0];
    deployment.add(restarted, "ada", 1).await.unwrap();
    deployment.settled(other, 2).await;
}

// Rollouts

/// Returns a deployment whose nodes reach the database, but not each other.
fn without_a_network(database: &Postgres) -> Deployment {
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "2s");
    // Nothing listens at this address.
    deployment.set("OUTPOST_CLUSTER__ADVERTISE", "127.0.0.1:9");
    deployment
}

#[tokio::test]
#[ignore = "slow"]
async fn new_container_takes_over_without_a_network_and_the_old_one_can_return() {
    let database = Postgres::database().await;
    let mut deployment = without_a_network(&database);
    let old = deployment.start(1).await[0];
    let load = deployment.start_stateless_calls(&[old]);
    let before = deployment.settled(old, 1).await;
    let new = deployment.start(1).await[0];

    // Neither health checks nor stateless calls take anything away from the old node, even after two leases.
    deployment.check_port(new).await;
    let stateless = deployment.start_stateless_calls(&[new]);
    sleep(4 * SECOND).await;
    stateless.more(20).await;
    assert_eq!(failures(&stateless.finish().await), [""; 0]);
    deployment.add(old, "ada", 7).await.unwrap();
    let view = deployment.view(old, "a view", |_| true).await;
    assert_eq!((&view.leader, epoch(&view, "store")), (&before.seen_by, epoch(&before, "store")));

    let sent_at = Instant::now();
    assert_eq!(deployment.add(new, "ada", 1).await.unwrap(), 7);
    eprintln!("the first call to an entity took {:?}", sent_at.elapsed());
    deployment.readiness(old).await.unwrap();

    // The platform switches the traffic back and forth while both containers are running.
    assert_eq!(deployment.get(old, "ada").await.unwrap(), 8);
    assert_eq!(failures(&load.finish().await), [""; 0]);
    assert_eq!(deployment.get(new, "ada").await.unwrap(), 8);

    deployment.kill(&[new]).await;
    assert_eq!(deployment.get(old, "ada").await.unwrap(), 8);
    deployment.assert_never_restarted(old);

    // The usual end of a deploy: the platform stops the old container before the new one has received a call.
    let next = deployment.start(1).await[0];
    deployment.stop(&[old]).await;
    assert_eq!(deployment.get(next, "ada").await.unwrap(), 8);
}

#[tokio::test]
#[ignore = "slow"]
async fn release_whose_factory_fails_never_reports_ready_without_a_network() {
    let database = Postgres::database().await;
    let mut deployment = without_a_network(&database);
    let old = deployment.start(1).await[0];
    put(&deployment, old, 42).await;
    let before = deployment.settled(old, 1).await;

    deployment.set("TEST_BROKEN", "1");
    let broken = deployment.spawn();
    // Keep probing for three leases after the factory has failed.
    let mut end = None;
    let began = Instant::now();
    while end.is_none_or(|end| Instant::now() < end) && !deployment.has_exited(broken) {
        deployment.readiness(broken).await.expect_err("the release should not be ready");
        if end.is_none() && deployment.log(broken).contains("wrong password") {
            end = Some(Instant::now() + 6 * SECOND);
        }
        assert!(began.elapsed() < 30 * SECOND, "the release never ran its factory");
        sleep(Duration::from_millis(10)).await;
    }
    assert!(deployment.log(broken).contains("wrong password"));
    // A stray request must not make the release take over either.
    let stray = tokio::time::timeout(4 * SECOND, deployment.get(broken, "ada")).await;
    assert!(!matches!(stray, Ok(Ok(_))), "{stray:?}");
    assert_eq!(register(&deployment, old).await, 42);
    let view = deployment.view(old, "a view", |_| true).await;
    assert_eq!((&view.leader, epoch(&view, "store")), (&before.seen_by, epoch(&before, "store")));
}

#[tokio::test]
#[ignore = "slow"]
async fn rollout_scaling_and_secret_rotation_fail_no_calls() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set("OUTPOST_INGRESS__STOP_DELAY", "1s");
    let mut running = deployment.start(1).await;
    put(&deployment, running[0], 42).await;
    let traffic = deployment.start_traffic();

    // Replace the only node, and then scale to five.
    let replacement = deployment.start(1).await;
    deployment.stop(&running).await;
    running = [replacement, deployment.start(4).await].concat();
    deployment.settled(running[0], 5).await;
    // Scale to two by stopping the three oldest nodes, including the leader, at once.
    let oldest: Vec<usize> = running.drain(..3).collect();
    deployment.stop(&oldest).await;
    running.extend(deployment.start(1).await);

    for secret in [format!("{SECRET},{OTHER_SECRET}"), format!("{OTHER_SECRET},{SECRET}"), OTHER_SECRET.to_owned()] {
        deployment.set("OUTPOST_CLUSTER__SECRET", &secret);
        for old in std::mem::take(&mut running) {
            running.extend(deployment.start(1).await);
            deployment.stop(&[old]).await;
        }
    }
    let failures = traffic.stop(&deployment, running[0]).await;
    assert!(failures.is_empty(), "{failures:?}");
    assert_eq!(register(&deployment, running[0]).await, 42);
    deployment.settled(running[0], 3).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn replacing_all_nodes_at_once_loses_nothing() {
    let database = Postgres::start().await;
    let (_bouncer, port) = database.bouncer().await;
    let mut deployment = Deployment::new(&database.url_at(port));
    deployment.set(LEASE_DURATION, "2s");
    let rounds = outpost_tests::scaled(6, 100);
    let mut running = deployment.start(3).await;
    let traffic = deployment.start_traffic();
    let split = SplitRequest { module: "counter/0".to_owned(), into: 2, ..SplitRequest::default() };
    for round in 0..rounds {
        run_job(&deployment, running[round % 3]).await;
        if round == 1 {
            until("a split", async || {
                deployment.admin(running[0]).split(split.clone()).await.map_err(|it| it.to_string())
            })
            .await;
        }
        match round % 3 {
            0 => deployment.stop(&running).await,
            _ => deployment.kill(&running).await,
        }
        running = deployment.start(3).await;
    }
    traffic.stop(&deployment, running[0]).await;
    assert_eq!(deployment.count_in_logs("the job ran"), rounds);
    deployment.settled(running[0], 3).await;
}
