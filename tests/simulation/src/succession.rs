//! Simulates diskless nodes under faults that cause their cluster to be replaced (INV-28).
//!
//! Each fault hits a random group of nodes, which is often a majority or all of them. Clients can always reach every node,
//! so a cluster that keeps serving after it has been replaced is caught returning a list without its latest entries.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use outpost::{App, Context, Entity, Module, Shards, simulation};
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::{
    book::{self, Calls},
    clients,
    indexes::List,
    machine::{Machine, MachineEnv, Names, set_right_time},
    network::{Link, MS, NetworkHandle, Quality},
    run::{Plan, Report, SECOND, fine, report_panic},
    site::{PauseKind, SimNode},
    v1::{KeyedEntry, Listed, tally_client::TallyClient, tally_server::KeyedTally},
};

/// One key for each node of the largest cluster.
const KEYS: u32 = 5;
/// Time allowed for the cluster to start or to recover.
const RECOVER: u64 = 90 * SECOND;
const CALL_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Stop,
    Pause,
    /// The group cannot reach the other nodes.
    Partition,
    /// The group cannot reach the store.
    StoreCutOff,
    /// The group can only reach clients, and the other nodes are restarted.
    Stranded,
}

/// Each fault and its weight. Only `Stranded` can leave two clusters running at once, so it is the most common.
const FAULTS: [(Fault, u32); 6] = [
    (Fault::Kill, 1),
    (Fault::Stop, 1),
    (Fault::Pause, 1),
    (Fault::Partition, 1),
    (Fault::StoreCutOff, 1),
    (Fault::Stranded, 3),
];

/// Returns an application with a single durable module.
pub(crate) fn app(shards: Shards) -> App {
    App::new("register", "1.0.0").add(Module::entities("tally", Shard).public_methods(["Append"]).sharded(shards))
}

struct Shard(Context);

impl KeyedTally for Shard {
    type State = List;

    /// Appends the ID, unless it is empty. Such a call is served from memory, so the store's fence can't protect it.
    async fn append(&self, list: &mut Entity<List>, entry: KeyedEntry) -> Result<Listed, Status> {
        if !entry.id.is_empty() {
            list.push(entry.id);
        }
        Ok(Listed { ids: list.to_vec(), shard: self.0.module().to_string(), epoch: self.0.epoch() })
    }
}

/// The responses that clients have received.
#[derive(Debug, Default)]
struct History {
    /// The longest list and the highest epoch of any response, by key.
    latest: BTreeMap<u32, Listed>,
    /// The nodes and keys for which a call has succeeded since this was last cleared.
    served: BTreeSet<(SocketAddr, u32)>,
    calls: Calls,
}

impl History {
    /// Checks a response against `earlier`, which was the latest one when its call was sent.
    fn record(&mut self, node: SocketAddr, key: u32, earlier: &Listed, listed: Listed) {
        if !listed.ids.starts_with(&earlier.ids) || listed.epoch < earlier.epoch {
            let text = format!("{node} returned {listed:?} for key {key}, after another call had returned {earlier:?}");
            book::violation("INV-28, stale state", text);
        }
        if listed.ids.iter().collect::<BTreeSet<_>>().len() < listed.ids.len() {
            book::violation("INV-2, duplicate effect", format!("key {key} contains {:?}", listed.ids));
        }
        self.calls.acknowledged += 1;
        self.served.insert((node, key));
        let latest = self.latest.entry(key).or_default();
        latest.epoch = latest.epoch.max(listed.epoch);
        if listed.ids.len() > latest.ids.len() {
            latest.ids = listed.ids;
        }
    }
}

/// Keeps reading random keys through one node, and writing to `own_key`.
///
/// A failed write evicts its entity from memory. If every node wrote to every key, a stranded cluster would soon have no
/// stale state left to return.
async fn call(board: Arc<MachineEnv>, node: SocketAddr, own_key: u32, history: Rc<RefCell<History>>) {
    let mut client = TallyClient::new(clients::channel(&board, node));
    for number in 0_u64.. {
        sleep(Duration::from_millis(rand::random_range(10..150))).await;
        let (key, id) = if rand::random_ratio(1, 4) {
            (own_key, format!("{}-{number}", node.ip()))
        } else {
            (rand::random_range(0..KEYS), String::new())
        };
        let earlier = history.borrow().latest.get(&key).cloned().unwrap_or_default();
        history.borrow_mut().calls.sent += 1;
        match timeout(CALL_TIMEOUT, client.append(KeyedEntry { key, id, ..KeyedEntry::default() })).await {
            Ok(Ok(listed)) => history.borrow_mut().record(node, key, &earlier, listed.into_inner()),
            _ => history.borrow_mut().calls.unknown += 1,
        }
    }
}

struct World {
    now: u64,
    random: StdRng,
    network: NetworkHandle,
    names: Names,
    nodes: Vec<SimNode>,
    clients: Machine,
    history: Rc<RefCell<History>>,
    lease: u64,
    report: Report,
}

impl World {
    fn new(seed: u64, data: &Path) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let quality = Quality { min: 0.1, max: random.random_range(0.5..20.0), loss: random.random_range(0.0..0.01) };
        let network = NetworkHandle::new(random.random(), quality);
        let names = Names::default();
        let lease = random.random_range(3..=8);
        let settings = [
            ("cluster.secret", "5f0c9a7e41d2b8366e1a90c4f7d35b28".to_owned()),
            ("cluster.lease_duration", format!("{lease}s")),
            ("store.url", simulation::STORE.to_owned()),
            ("store.timeout", "1s".to_owned()),
        ];
        let settings = settings.map(|(key, value)| (key.to_owned(), value));
        let mut clients = Machine::new("clients", Ipv4Addr::new(10, 1, 0, 1).into(), &network, &names, SECOND);
        clients.start(std::future::pending::<()>);
        let history = Rc::default();
        let mut nodes = Vec::new();
        for index in 0..random.random_range(1..=KEYS as usize) {
            let mut node = SimNode::new(index, &network, &names, data, &settings);
            node.is_diskless = true;
            node.app = |_| app(Shards::new(4));
            node.machine.set_rate(random.random_range(0.98..1.02));
            clients.spawn(call(Arc::clone(&clients.board), node.ingress(), index as u32, Rc::clone(&history)));
            nodes.push(node);
        }
        let report = Report { seed, nodes: nodes.len(), ..Report::default() };
        Self { now: 0, random, network, names, nodes, clients, history, lease: lease * SECOND, report }
    }

    /// Advances by one millisecond. A process that exits for any reason is restarted, as it would be by a platform.
    fn tick(&mut self) {
        self.now += MS;
        book::at(self.now / MS);
        set_right_time(self.now);
        self.network.advance(self.now);
        self.clients.tick();
        let mut order: Vec<usize> = (0..self.nodes.len()).collect();
        order.shuffle(&mut self.random);
        for index in order {
            let node = &mut self.nodes[index];
            self.report.starts += u64::from(node.start_when_due(self.now, &self.network, &self.names));
            if let Some(ended) = node.tick(self.now) {
                tracing::warn!("{} exited: {ended:?}", node.name);
                node.restart_at = Some(self.now + self.random.random_range(10 * MS..SECOND));
            }
        }
        report_panic();
    }

    fn run_for(&mut self, duration: u64) {
        let until = self.now + duration;
        while fine() && self.now < until {
            self.tick();
        }
    }

    /// Injects a fault into a random group of nodes, and lets it last for up to three leases.
    fn disturb(&mut self) {
        let (fault, _) =
            *FAULTS.choose_weighted(&mut self.random, |(_, weight)| *weight).expect("weights are positive");
        let shortest = if matches!(fault, Fault::Stranded) { self.lease } else { 0 };
        let duration = self.random.random_range(shortest / MS..3 * self.lease / MS) * MS;
        let mut order: Vec<usize> = (0..self.nodes.len()).collect();
        order.shuffle(&mut self.random);
        let (group, others) = order.split_at(self.random.random_range(1..=order.len()));
        tracing::warn!("injecting {fault:?} into the nodes at {group:?} for {} ms", duration / MS);
        *self.report.faults.entry(format!("{fault:?}")).or_default() += 1;
        for &index in group {
            match fault {
                Fault::Kill => self.restart(index),
                Fault::Stop => self.nodes[index].stop(),
                Fault::Pause => self.nodes[index].pause = Some((self.now + duration, PauseKind::Stopped)),
                Fault::Partition => self.separate(index, others),
                Fault::StoreCutOff => self.nodes[index].machine.set_reaches_store(false),
                Fault::Stranded => {
                    self.separate(index, others);
                    self.nodes[index].machine.set_reaches_store(false);
                }
            }
        }
        if matches!(fault, Fault::Stranded) {
            for &index in others {
                self.restart(index);
            }
        }
        self.run_for(duration);
        self.network.heal();
        for node in &self.nodes {
            node.machine.set_reaches_store(true);
        }
    }

    fn restart(&mut self, index: usize) {
        self.nodes[index].kill();
        self.nodes[index].restart_at = Some(self.now + self.random.random_range(0..2 * SECOND));
    }

    fn separate(&self, index: usize, others: &[usize]) {
        for &other in others {
            self.network.set(self.nodes[index].ip(), self.nodes[other].ip(), Link::Cut);
            self.network.set(self.nodes[other].ip(), self.nodes[index].ip(), Link::Cut);
        }
    }

    /// Runs until every key has been served through every node.
    fn recover(&mut self) {
        let since = self.now;
        self.history.borrow_mut().served.clear();
        while fine() && self.history.borrow().served.len() < self.nodes.len() * KEYS as usize {
            self.tick();
            if self.now - since >= RECOVER {
                let served = self.history.borrow().served.clone();
                book::violation("INV-6", format!("90 s after the last fault, only these were served: {served:?}"));
            }
        }
        self.report.recovered_ms = (self.now - since) / MS;
    }
}

/// Runs a plan on the current thread. Succession takes several leases, so faults last for twice the usual time.
pub(crate) fn run(plan: &Plan, data: &Path) -> Report {
    let mut world = World::new(plan.seed, data);
    world.recover();
    let until = world.now + 2 * plan.seconds * SECOND;
    while fine() && world.now < until {
        world.disturb();
        let calm = world.random.random_range(0..2 * world.lease);
        world.run_for(calm);
    }
    world.recover();
    let calls = world.history.borrow().calls;
    Report {
        hash: world.network.hash(),
        simulated_ms: world.now / MS,
        calls,
        network: world.network.counts(),
        violation: book::first_violation(),
        ..std::mem::take(&mut world.report)
    }
}
