//! INV-28: clusters whose nodes only have a database URL and a secret.

mod deployment;

use std::time::Duration;

use outpost_identity::secret::ClusterSecret;
use outpost_proto::admin::v1::{
    Cluster, DeliveriesRequest, DescribeRequest, MoveRequest, RunJobRequest, ScaleRequest, SplitRequest,
};
use outpost_testkit::until;
use outpost_tests::{
    authority::{OTHER_SECRET, SECRET},
    network::Network,
    postgres::Postgres,
    processes::{module, owner},
    store::v1::{GetRequest, PutRequest, store_client::StoreClient},
};
use tokio::time::{Instant, sleep};
use tonic::Code;

use deployment::Deployment;

const LEASE_DURATION: &str = "OUTPOST_CLUSTER__LEASE_DURATION";
/// The line that a node logs if it has to wait before it can join or found a cluster.
const WAITING: &str = "waiting for a heartbeat";
const RESTARTING: &str = "restarting to join the current cluster";

async fn put(deployment: &Deployment, number: usize, value: i64) {
    let request = PutRequest { key: "ada".to_owned(), value };
    StoreClient::new(deployment.channel(number)).put(request).await.unwrap();
}

/// Reads a value from the in-memory module, which doesn't need the store in order to serve.
async fn register(deployment: &Deployment, number: usize) -> i64 {
    let request = GetRequest { key: "ada".to_owned() };
    StoreClient::new(deployment.channel(number)).get(request).await.unwrap().get_ref().value
}

/// Triggers the job, and waits until the store knows that it has completed.
async fn run_job(deployment: &Deployment, number: usize, database: &Postgres) {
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
    let index = deployment.view(number, "a view", |_| true).await.index;
    let query = format!("SELECT 1 FROM outpost_cluster WHERE state_index >= {index}");
    until("the copy", async || database.sql(&query).await.pop().ok_or_else(String::new)).await;
}

#[tokio::test]
async fn cluster_that_was_stopped_restarts_at_once_with_its_durable_state() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    let first = deployment.start(2).await;
    deployment.add(first[0], "ada", 7).await.unwrap();
    put(&deployment, first[1], 42).await;
    run_job(&deployment, first[0], &database).await;
    let scale = ScaleRequest { module: "office".to_owned(), replicas: 1, ..ScaleRequest::default() };
    assert!(!deployment.admin(first[1]).scale(scale).await.unwrap().metadata().contains_key("warning"));
    let before = deployment.settled(first[0], 2, 1).await;
    let stranger = ClusterSecret::parse(OTHER_SECRET).unwrap();
    deployment.admin_with(first[0], &stranger).describe(DescribeRequest {}).await.unwrap_err();
    deployment.stop(&first).await;

    let started_at = Instant::now();
    let next = deployment.start(1).await[0];
    assert_eq!(deployment.get(next, "ada").await.unwrap(), 7);
    eprintln!("served {:?} after the start", started_at.elapsed());
    assert!(!deployment.log(next).contains(WAITING), "the record should have been released");
    assert_eq!(register(&deployment, next).await, 0);
    let after = deployment.settled(next, 1, 1).await;
    assert_eq!((before.era, after.era, after.placement), (1, 2, 1));
    for module in &after.modules {
        assert_eq!(module.state_loss.is_some(), module.name == "store", "only in-memory state is lost: {module:?}");
    }
    assert_eq!(after.problems, [""; 0]);
    assert_eq!(deployment.count_in_logs("the job ran"), 1);
    assert!(deployment.has_only_logs());
}

#[tokio::test]
#[ignore = "slow"]
async fn frozen_cluster_changes_nothing_and_joins_its_successor() {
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
    deployment.settled(old[0], 2, 1).await;
    assert!(deployment.log(old[0]).contains(RESTARTING));
    assert_eq!(deployment.get(old[0], "ada").await.unwrap(), if write.is_ok() { 111 } else { 11 });
}

#[tokio::test]
async fn cluster_with_a_short_lease_survives_the_crash_of_its_leader() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "2s");
    let leader = deployment.start(1).await;
    deployment.add(leader[0], "ada", 7).await.unwrap();
    let others = deployment.start(2).await;
    for &other in &others {
        assert_eq!(deployment.settled(other, 3, 3).await.expected_voters, 3);
    }

    deployment.kill(&leader).await;
    let killed_at = Instant::now();
    assert_eq!(deployment.get(others[0], "ada").await.unwrap(), 7);
    eprintln!("served {:?} after the crash", killed_at.elapsed());
    assert_eq!(deployment.settled(others[0], 2, 1).await.era, 1);
    assert_eq!(deployment.count_in_logs(RESTARTING), 0);
}

#[tokio::test]
async fn cluster_restarts_with_its_data_after_all_nodes_crash() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "3s");
    let crashed = deployment.start(2).await;
    deployment.add(crashed[0], "ada", 7).await.unwrap();
    deployment.kill(&crashed).await;

    let next = deployment.start(1).await[0];
    assert_eq!(deployment.get(next, "ada").await.unwrap(), 7);
    assert_eq!(deployment.settled(next, 1, 1).await.era, 2);
}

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
        ("OUTPOST_CLUSTER__SECRET", "", "belongs to the diskless cluster `store`; set `cluster.secret`"),
    ] {
        // A node without a secret doesn't look for the record until it has registered with the store.
        assert!(database.dump() == before, "the database has changed");
        deployment.set(name, value);
        let stranger = deployment.spawn();
        assert_eq!(deployment.exit_status(stranger).await.code(), Some(2));
        assert!(deployment.log(stranger).contains(error), "{}", deployment.log(stranger));
    }

    // This is the procedure from docs/deployment.md.
    database.sql("UPDATE outpost.outpost_cluster SET secret_id = '', addresses = ''").await;
    deployment.set("OUTPOST_CLUSTER__SECRET", OTHER_SECRET);
    let heir = deployment.start(1).await[0];
    assert_eq!(deployment.get(heir, "ada").await.unwrap(), 7);
}

#[tokio::test]
#[ignore = "slow"]
async fn new_container_takes_over_without_a_network_and_the_old_one_returns_if_it_fails() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "3s");
    // Nothing listens at this address.
    deployment.set("OUTPOST_CLUSTER__ADVERTISE", "127.0.0.1:9");
    let old = deployment.start(1).await[0];
    let new = deployment.start(1).await[0];
    deployment.check_port(new).await;
    deployment.add(old, "ada", 7).await.unwrap();
    deployment.settled(old, 1, 1).await;
    assert_eq!(deployment.count_in_logs("asking the running node to stop"), 0);

    let sent_at = Instant::now();
    assert_eq!(deployment.add(new, "ada", 1).await.unwrap(), 7);
    eprintln!("the first request took {:?}", sent_at.elapsed());

    // A stall hands the service back to the old node, but only until the new one gets its next request.
    deployment.signal(&[new], "STOP");
    deployment.wait_until_ready(old).await;
    deployment.signal(&[new], "CONT");
    let logged = async |number, text, count| {
        (deployment.log(number).matches(text).count() >= count).then_some(()).ok_or_else(String::new)
    };
    until("the new node to stand by again", async || logged(new, "standing by", 2).await).await;
    assert_eq!(deployment.get(new, "ada").await.unwrap(), 8);

    deployment.stop(&[new]).await;
    deployment.wait_until_ready(old).await;
    assert_eq!(deployment.get(old, "ada").await.unwrap(), 8);
    assert!(!deployment.log(old).contains("standing by"), "a node that has made way should not ask for a takeover");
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
    deployment.settled(first[0], 2, 1).await;

    // A container that is restarted in place keeps its name.
    deployment.kill(&first).await;
    let restarted = deployment.start(1).await[0];
    deployment.add(restarted, "ada", 1).await.unwrap();
    assert_eq!(deployment.settled(other, 2, 1).await.era, 1);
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
    let view = deployment.settled(running[0], 5, 3).await;
    // Scale to two in the worst way, by stopping all of the voters at once.
    let mut voters = Vec::new();
    for &number in &running {
        let name = deployment.view(number, "a view", |_| true).await.seen_by;
        voters.extend(view.voters.iter().any(|voter| voter.node == name).then_some(number));
    }
    deployment.stop(&voters).await;
    running.retain(|number| !voters.contains(number));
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
    assert_eq!(deployment.settled(running[0], 3, 3).await.era, 1);
    assert_eq!(deployment.count_in_logs(RESTARTING), 0);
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
        run_job(&deployment, running[round % 3], &database).await;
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
    let view = deployment.settled(running[0], 3, 3).await;
    assert!(view.era > rounds as u64 && view.nodes.len() <= 9, "{view:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn survivor_replaces_a_cluster_that_has_lost_its_only_voter() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    let voter = deployment.start(1).await;
    let survivor = deployment.start(1).await;
    deployment.add(survivor[0], "ada", 7).await.unwrap();
    deployment.kill(&voter).await;
    let killed_at = Instant::now();
    deployment.view(survivor[0], "a successor", |view| view.era == 2).await;
    assert_eq!(deployment.get(survivor[0], "ada").await.unwrap(), 7);
    eprintln!("the survivor served {:?} after the crash", killed_at.elapsed());

    deployment.kill(&survivor).await;
    let started_at = Instant::now();
    let next = deployment.start(1).await[0];
    assert_eq!(deployment.get(next, "ada").await.unwrap(), 7);
    eprintln!("a new node served {:?} after its start", started_at.elapsed());
    assert!(started_at.elapsed() >= Duration::from_secs(8), "the node should have waited for a lease");
}

#[tokio::test]
#[ignore = "slow"]
async fn unresponsive_node_is_removed_and_comes_back_as_a_new_member() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "4s");
    let running = deployment.start(3).await;
    let name = deployment.settled(running[2], 3, 3).await.seen_by;
    deployment.signal(&running[2..], "STOP");
    deployment.settled(running[0], 2, 1).await;
    let is_removed = |view: &Cluster| view.nodes.iter().all(|node| node.name != name);
    deployment.view(running[0], "the removal", |view| is_removed(view) && view.problems.is_empty()).await;
    deployment.signal(&running[2..], "CONT");
    let view = deployment.view(running[2], "a new member", |view| view.seen_by != name).await;
    assert_eq!(view.era, 1);
    deployment.settled(running[0], 3, 3).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn isolated_node_is_unready_until_it_reaches_the_cluster_again() {
    let network = Network::of(0);
    let database = Postgres::start().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "4s");
    let voter = deployment.start(1).await[0];
    let other = deployment.start(1).await[0];
    network.set_port_blocked(deployment.cluster_port(voter), true);
    assert!(deployment.wait_for_probe(other, 503).await.contains("cannot reach the rest of its cluster"));
    deployment.wait_until_ready(voter).await;

    network.set_port_blocked(deployment.cluster_port(voter), false);
    deployment.wait_until_ready(other).await;
    assert_eq!(deployment.count_in_logs(RESTARTING), 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn pool_nodes_do_not_vote_while_there_are_other_nodes() {
    let database = Postgres::database().await;
    let mut deployment = Deployment::new(&database.url());
    let mut regular = deployment.start(1).await;
    deployment.set("OUTPOST_NODE__LABELS", r#"{ outpost-only = "office" }"#);
    deployment.start(2).await;
    deployment.environment.remove("OUTPOST_NODE__LABELS");
    // If the pool nodes were eligible, they would be promoted before these have started.
    regular.extend(deployment.start(2).await);
    let view = deployment.settled(regular[0], 5, 3).await;
    for number in regular {
        let name = deployment.view(number, "a view", |_| true).await.seen_by;
        assert!(view.voters.iter().any(|voter| voter.node == name), "{view:?}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn cluster_without_its_database_is_not_replaced_and_only_stops_what_depends_on_it() {
    let database = Postgres::start().await;
    let mut deployment = Deployment::new(&database.url());
    deployment.set(LEASE_DURATION, "4s");
    deployment.set("OUTPOST_STORE__TIMEOUT", "1s");
    let running = deployment.start(2).await;
    let view = deployment.settled(running[1], 2, 1).await;
    let request = MoveRequest { module: "store".to_owned(), node: view.seen_by.clone(), ..MoveRequest::default() };
    if owner(&view, "store") != Some(&view.seen_by) {
        deployment.admin(running[1]).r#move(request).await.unwrap();
    }
    deployment.view(running[1], "the move", |it| owner(it, "store") == Some(&view.seen_by)).await;
    deployment.add(running[0], "ada", 7).await.unwrap();
    put(&deployment, running[0], 42).await;

    database.sql("ALTER ROLE shop NOLOGIN").await;
    database.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop'").await;
    let has_problem =
        |view: &Cluster| view.problems.iter().any(|it| it.contains("heartbeats to the store are failing"));
    deployment.view(running[0], "the problem", has_problem).await;
    let is_refused = async || match deployment.get(running[0], "ada").await {
        Err(status) if status.code() == Code::Unavailable => Ok(()),
        other => Err(format!("{other:?}")),
    };
    until("cached reads to stop", is_refused).await;
    let job = RunJobRequest { module: "office".to_owned(), name: "report".to_owned(), author: String::new() };
    let response = deployment.admin(running[0]).run_job(job).await.unwrap();
    assert!(response.metadata().get("warning").unwrap().to_str().unwrap().contains("has not been saved"));

    // This node can reach the database, and sees no heartbeat for several leases.
    deployment.set("DATABASE_URL", &database.url().replace("//shop@", "//admin@"));
    deployment.set("OUTPOST_NODE__START_TIMEOUT", "10s");
    let newcomer = deployment.spawn();
    assert_eq!(deployment.exit_status(newcomer).await.code(), Some(3));
    assert!(deployment.log(newcomer).contains("is not writing to the store"), "{}", deployment.log(newcomer));
    assert_eq!(register(&deployment, running[0]).await, 42);
    assert_eq!(deployment.count_in_logs("the job ran"), 0);

    database.sql("ALTER ROLE shop LOGIN").await;
    assert_eq!(until("a read", async || deployment.get(running[0], "ada").await.map_err(|it| it.to_string())).await, 7);
    until("the job", async || (deployment.count_in_logs("the job ran") == 1).then_some(()).ok_or_else(String::new))
        .await;
    let view = deployment.settled(running[0], 2, 1).await;
    assert_eq!((view.era, &module(&view, "store").unwrap().state_loss), (1, &None));
}

#[tokio::test]
async fn running_cluster_repairs_a_record_that_the_database_has_rolled_back() {
    let mut database = Postgres::start().await;
    let mut deployment = Deployment::new(&database.url());
    let first = deployment.start(1).await;
    deployment.add(first[0], "ada", 7).await.unwrap();
    deployment.stop(&first).await;
    database.sql("CREATE TABLE backup AS SELECT * FROM outpost_cluster").await;
    let second = deployment.start(1).await[0];
    database.sql("DELETE FROM outpost_cluster; INSERT INTO outpost_cluster SELECT * FROM backup").await;
    let query = "SELECT 1 FROM outpost_cluster WHERE era = 2 AND is_released = 0";
    until("the repair", async || database.sql(query).await.pop().ok_or_else(String::new)).await;

    database.crash();
    database.resume().await;
    let third = deployment.start(1).await[0];
    assert_eq!(until("a read", async || deployment.get(third, "ada").await.map_err(|it| it.to_string())).await, 7);
    assert_eq!(deployment.settled(second, 2, 1).await.era, 2);
}
