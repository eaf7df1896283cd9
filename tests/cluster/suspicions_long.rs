//! INV-1 in real processes: the history stays linearizable through hundreds of kills, pauses and false suspicions.
//!
//! Set `TEST_FAULTS` to change their number.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::future::join_all;
use outpost_proto::admin::v1::EventsRequest;
use outpost_testkit::until;
use outpost_tests::{
    counters::add,
    keyed::v1::counter_client::CounterClient,
    linear::{Deed, MAX_OPERATIONS, Operation, is_linearizable},
    network::{HUB, Network},
    postgres::Postgres,
    processes::{Fleet, START},
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::suspicions::with_key;

const NODES: usize = 3;
const KEYS: usize = 8;
const CLIENTS_PER_NODE: usize = 4;
/// A node that keeps refuting suspicions is trusted for longer and longer, so it is replaced after this many.
const FAULTS_PER_PROCESS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Kill,
    Pause,
    /// A firewall resets the node's links, but it can still refute the suspicion.
    Firewall,
    /// The node is also cut off from the database, so that it loses its shards while its clients keep calling.
    FirewallAndOutage,
}

#[derive(Default)]
struct History {
    started: AtomicUsize,
    registers: Mutex<BTreeMap<usize, Vec<Operation>>>,
    /// The number of increments that each node has acknowledged.
    increments: [AtomicUsize; NODES],
}

impl History {
    /// Calls one node, and retries each increment with the same key until it succeeds.
    async fn client(&self, node: usize, channel: Channel, done: &CancellationToken) {
        let mut client = CounterClient::new(channel);
        while !done.is_cancelled() {
            let number = self.started.fetch_add(1, SeqCst);
            let key = number / (KEYS * MAX_OPERATIONS) * KEYS + rand::random_range(0..KEYS);
            let deed = if rand::random_ratio(1, 2) { Deed::Add(1) } else { Deed::Get };
            let step = add(&key.to_string(), 1);
            let sent = Instant::now();
            let value = loop {
                let call = async {
                    match deed {
                        Deed::Get => client.get(step.clone()).await,
                        _ => client.add(with_key(step.clone(), &number.to_string())).await,
                    }
                };
                match timeout(Duration::from_secs(5), call).await {
                    Ok(Ok(count)) => break count.get_ref().value,
                    failed => assert!(sent.elapsed() < 2 * START, "{deed:?} of key {key} at node {node}: {failed:?}"),
                }
                sleep(Duration::from_millis(20)).await;
            };
            let operation = Operation { deed, sent, response: Some((Instant::now(), value)) };
            self.registers.lock().unwrap().entry(key).or_default().push(operation);
            self.increments[node].fetch_add(usize::from(deed != Deed::Get), SeqCst);
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Reads at one node without ever waiting for long, so that some read arrives at every moment of a fault.
    async fn reader(&self, channel: Channel, done: &CancellationToken) {
        let mut client = CounterClient::new(channel);
        while !done.is_cancelled() {
            let key = self.started.fetch_add(1, SeqCst) / (KEYS * MAX_OPERATIONS) * KEYS + rand::random_range(0..KEYS);
            let sent = Instant::now();
            if let Ok(Ok(count)) = timeout(Duration::from_millis(10), client.get(add(&key.to_string(), 0))).await {
                let response = Some((Instant::now(), count.get_ref().value));
                self.registers.lock().unwrap().entry(key).or_default().push(Operation {
                    deed: Deed::Get,
                    sent,
                    response,
                });
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until a node has acknowledged so many increments that they must have involved every shard.
    async fn progress_at(&self, node: usize) {
        let target = self.increments[node].load(SeqCst) + 50;
        until("increments", async || (self.increments[node].load(SeqCst) >= target).then_some(()).ok_or(String::new()))
            .await;
    }
}

/// Counts the cluster's events by their kinds.
#[derive(Debug, Default)]
struct EventCounts {
    after: u64,
    kinds: BTreeMap<String, usize>,
}

impl EventCounts {
    async fn update(&mut self, fleet: &Fleet, at: usize) {
        let request = EventsRequest { after: self.after, follow: false };
        let mut events = fleet.admin(at).events(request).await.unwrap().into_inner();
        while let Some(event) = events.message().await.unwrap() {
            self.after = event.index;
            *self.kinds.entry(event.kind).or_default() += 1;
        }
    }
}

async fn inject(fault: Fault, victim: usize, fleet: &mut Fleet, network: &Network, database_port: u16) {
    match fault {
        Fault::Kill => fleet.kill(victim).await,
        Fault::Pause => fleet.freeze(victim),
        Fault::Firewall | Fault::FirewallAndOutage => network.reject_peers(victim),
    }
    if fault == Fault::FirewallAndOutage {
        sleep(Duration::from_millis(rand::random_range(0..100))).await;
        network.cut_from_port(victim, database_port);
    }
    // This covers the faults that end before a suspicion, during the wait for the read lease, and after the failover.
    let longest = if fault == Fault::Pause { 2200 } else { 1000 };
    sleep(Duration::from_millis(rand::random_range(longest / 4..longest))).await;
    match fault {
        Fault::Kill => fleet.start(victim),
        Fault::Pause => fleet.thaw(victim),
        Fault::Firewall | Fault::FirewallAndOutage => network.heal(),
    }
}

#[tokio::test]
#[ignore = "slow"]
#[expect(clippy::print_stdout, reason = "the test prints its results")]
async fn history_on_postgres_is_linearizable_through_kills_pauses_and_false_suspicions() {
    let count: usize = std::env::var("TEST_FAULTS").map_or(500, |count| count.parse().unwrap());
    let network = Network::of(NODES);
    let database = Postgres::with("fsync = off\nlisten_addresses = '*'").await;
    database.write("pg_hba.conf", b"host all all all trust\n");
    database.sql("SELECT pg_reload_conf()").await;
    let store = format!("store.url=postgres://shop@{HUB}:{}/shop?sslmode=disable", database.port);
    let mut fleet = network.fleet(env!("CARGO_BIN_EXE_node"), &[&store]);
    for index in 0..NODES {
        fleet.node_mut(index).wrapper.extend(["env", "TEST_APP=counter"].map(str::to_owned));
    }
    fleet.start_all().await;

    let history = History::default();
    let done = CancellationToken::new();
    let channels: Vec<_> = fleet.nodes().iter().map(|node| node.channel()).collect();
    let clients =
        (0..NODES * CLIENTS_PER_NODE).map(|it| history.client(it % NODES, channels[it % NODES].clone(), &done));
    let readers = channels.iter().map(|channel| history.reader(channel.clone(), &done));
    let mut faults = BTreeMap::new();
    let mut events = EventCounts::default();
    tokio::join!(join_all(clients), join_all(readers), async {
        let mut survived = [0; NODES];
        for _ in 0..count {
            let victim = rand::random_range(0..NODES);
            let mut fault = [Fault::Pause, Fault::Firewall, Fault::FirewallAndOutage][rand::random_range(0..3)];
            survived[victim] += 1;
            if survived[victim] > FAULTS_PER_PROCESS {
                survived[victim] = 0;
                fault = Fault::Kill;
            }
            *faults.entry(fault).or_insert(0) += 1;
            inject(fault, victim, &mut fleet, &network, database.port).await;
            history.progress_at(victim).await;
            fleet.settled(victim, NODES, START).await;
            events.update(&fleet, victim).await;
        }
        done.cancel();
    });

    let registers = history.registers.into_inner().unwrap();
    let calls: usize = registers.values().map(Vec::len).sum();
    println!("{calls} calls, faults: {faults:?}, events: {:?}", events.kinds);
    for (key, operations) in registers {
        assert!(is_linearizable(&operations), "key {key} is not linearizable: {operations:#?}");
    }
    assert!(events.kinds["suspicion-refuted"] >= count / 5, "too few of the faults have caused a false suspicion");
}
