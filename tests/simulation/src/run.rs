//! One run, from one seed: a cluster begins; things go wrong while clients call and an operator moves the register; then
//! nothing goes wrong any more, and the cluster must get well.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    path::Path,
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use outpost::simulation::{self, Placement, Record, Rule, Watch};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use serde::{Deserialize, Serialize};

use crate::{
    app::{MODULES, MOVED, SERVICES},
    book::{self, Calls, Violation},
    chaos::{Chaos, Fault},
    clients::{self, Habit, MAX_WAITING, Orders},
    interpose,
    machine::{Machine, Names, set_right_time},
    network::{Counts, MS, Quality, Shared},
    paths::Hops,
    pulse, replicas, shards,
    site::{Ended, Seen, Site},
    status,
};

/// A second, in nanoseconds.
const SECOND: u64 = 1000 * MS;
/// How long a cluster may take to begin.
const BEGIN: u64 = 60 * SECOND;
/// How long it may take to get well. (I11)
const RECOVER: u64 = 30 * SECOND;
/// How long it must be well for before it counts as that.
const WELL: u64 = 2 * SECOND;
/// How long each call must be answered then.
const CALM: u64 = 6 * SECOND;
/// How long the last calls may take.
const LAST: u64 = 8 * SECOND;

/// A timer may be late by the milliseconds that it fires in.
const LATE: Duration = Duration::from_millis(2);
/// No call has more time than this.
const LONGEST_CALL: Duration = Duration::from_millis(8100);

/// What to run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Decides everything else.
    pub seed: u64,
    /// How long things go wrong, in simulated seconds.
    pub seconds: u64,
    /// A rule to break, to see whether it is noticed.
    pub broken: Option<Rule>,
    /// Kinds of faults beside the usual ones.
    pub with: Vec<Fault>,
    /// Whether the only fault is a module that holds all workers of each node.
    pub hog: bool,
}

/// What was seen of calls that wait for a module.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Waits {
    /// How many did at a time, at one node.
    pub max: usize,
    /// How long one did.
    pub longest_ms: u64,
}

/// How it went.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// A digest of all that has arrived at anybody, in order: two runs of one seed have the same.
    pub hash: u64,
    /// How long it was, in simulated time.
    pub simulated_ms: u64,
    /// How many nodes there were.
    pub nodes: usize,
    /// How calls ended.
    pub calls: Calls,
    /// How they went from node to node.
    pub hops: Hops,
    /// Answers that were looked at.
    pub responses: u64,
    /// Outages of more than a lease, each of which `status` has reported.
    pub outages: status::Reported,
    /// How calls waited.
    pub waits: Waits,
    /// Moves that an operator asked for.
    pub moves_asked: u64,
    /// Moves that an operator asked to give up, and those that were.
    pub given_up: (u64, u64),
    /// Moves that were made.
    pub moves: u64,
    /// Changes of the owner without a move.
    pub failovers: u64,
    /// Splits that were made.
    pub splits: u64,
    /// Faults by kind.
    pub faults: BTreeMap<String, u64>,
    /// Faults that hit a move at a step.
    pub sprung: u64,
    /// Processes that were started.
    pub starts: u64,
    /// How long it took to get well, in simulated time.
    pub recovered_ms: u64,
    /// What the network did.
    pub network: Counts,
    /// The promise that was not kept.
    pub violation: Option<Violation>,
}

/// The first panic, of whomever.
static PANIC: Mutex<Option<String>> = Mutex::new(None);

struct World {
    now: u64,
    network: Shared,
    names: Names,
    random: StdRng,
    sites: Vec<Site>,
    clients: Machine,
    orders: Rc<RefCell<Orders>>,
    starts: u64,
    leaders: BTreeMap<u64, usize>,
    /// How long a call may wait for a module.
    max_call_wait: Duration,
    lease: Duration,
    waits: Waits,
}

impl World {
    fn new(random: &mut StdRng, data: &Path) -> Self {
        let nodes = random.random_range(3..=5);
        let far = random.random_bool(0.3);
        let usual = Quality {
            min: if far { 5.0 } else { 0.1 },
            max: if far { random.random_range(10.0..60.0) } else { random.random_range(0.5..5.0) },
            loss: if random.random_bool(0.5) { 0.0 } else { random.random_range(0.0..0.02) },
        };
        let network = Shared::new(random.random(), usual);
        let names = Names::default();
        let lease = random.random_range(3..=8);
        // Often a node is held to be dead long before its lease has ended, and then the lease is all that counts.
        let (gossip_ms, phi) = match random.random_bool(0.6) {
            true => (random.random_range(100..=150), random.random_range(5..=8)),
            false => (random.random_range(100..=500), random.random_range(6..=16)),
        };
        let max_call_wait = random.random_range(1..6);
        let settings = [
            ("cluster.seeds", Site::seeds(nodes)),
            ("cluster.initial_voters", r#"["n1", "n2", "n3"]"#.to_owned()),
            ("cluster.gossip_interval", format!("{gossip_ms}ms")),
            ("cluster.phi_threshold", phi.to_string()),
            ("cluster.lease_duration", format!("{lease}s")),
            ("cluster.move_timeout", format!("{}s", random.random_range(2..30))),
            ("cluster.drain_timeout", format!("{}s", random.random_range(1..20))),
            ("cluster.max_rebalance_moves", random.random_range(0..=2).to_string()),
            ("cluster.max_call_wait", format!("{max_call_wait}s")),
            ("cluster.max_waiting_calls", MAX_WAITING.to_string()),
            ("store.url", simulation::STORE.to_owned()),
            ("store.timeout", "1s".to_owned()),
            ("checkpoints.url", simulation::CHECKPOINTS.to_owned()),
            ("node.stop_timeout", format!("{}s", random.random_range(2..20))),
        ];
        let settings = settings.map(|(key, value)| (key.to_owned(), value));
        let sites: Vec<Site> = (0..nodes).map(|index| Site::new(index, &network, &names, data, &settings)).collect();
        let mut clients = Machine::new("clients", Ipv4Addr::new(10, 1, 0, 1).into(), &network, &names, SECOND);
        let orders = Rc::new(RefCell::new(Orders::default()));
        clients.start(std::future::pending::<()>);
        let random = StdRng::seed_from_u64(random.random());
        let max_call_wait = Duration::from_secs(max_call_wait);
        let lease = Duration::from_secs(lease);
        let leaders = BTreeMap::new();
        let waits = Waits::default();
        Self { now: 0, network, names, random, sites, clients, orders, starts: 0, leaders, max_call_wait, lease, waits }
    }

    fn call(&mut self, clients: usize, pause_ms: u64, favourite: &'static str) {
        for client in 0..=clients {
            let habit = if client < clients { Habit::Roams } else { Habit::Insists };
            let board = Arc::clone(&self.clients.board);
            let orders = Rc::clone(&self.orders);
            self.clients.spawn(shards::call(format!("k{client}"), habit, Arc::clone(&board), Rc::clone(&orders)));
            self.clients.spawn(clients::call(format!("c{client}"), habit, board, orders, pause_ms, favourite));
        }
        for client in 0..replicas::CLIENTS {
            let board = Arc::clone(&self.clients.board);
            self.clients.spawn(replicas::call(format!("r{client}"), board, Rc::clone(&self.orders)));
        }
        self.clients.spawn(crate::state::rival());
        self.orders.borrow_mut().crowds = true;
        let board = Arc::clone(&self.clients.board);
        let orders = Rc::clone(&self.orders);
        self.clients.spawn(clients::crowd(board, orders, favourite));
    }

    /// A millisecond passes.
    fn tick(&mut self) {
        self.now += MS;
        book::at(self.now / MS);
        set_right_time(self.now);
        self.network.advance(self.now);
        for site in &mut self.sites {
            if site.start_when_due(self.now, &self.network, &self.names) {
                self.starts += 1;
                tracing::info!("{} starts", site.name);
            }
        }
        let mut order: Vec<usize> = (0..=self.sites.len()).collect();
        order.shuffle(&mut self.random);
        for index in order {
            let Some(site) = self.sites.get_mut(index) else {
                self.clients.tick();
                continue;
            };
            let Some(ended) = site.tick(self.now) else { continue };
            tracing::warn!("{} ended: {ended:?}", site.name);
            self.network.note(&format!("{} ended", site.name));
            site.restart_at = Some(self.now + SECOND);
            match ended {
                Ended::Stopped => {}
                Ended::NotStarted(why) => book::violation("a node starts", format!("{}: {why}", site.name)),
                Ended::Failed(why) => book::violation("a node goes on", format!("{}: {why}", site.name)),
            }
        }
        self.orders.borrow_mut().nodes = self.sites.iter().map(Site::ingress).collect();
        self.check();
    }

    /// What must be true at each millisecond.
    fn check(&mut self) {
        let now = self.now;
        let mut admit: [Vec<usize>; SERVICES.len()] = Default::default();
        let mut hashes: [Vec<_>; 2] = Default::default();
        for site in &mut self.sites {
            let stands = site.standing.is_some_and(|(until, _)| now < until);
            let Some(seen) = site.see() else { continue };
            for (all, own) in hashes.iter_mut().zip(&seen.hashes).filter(|_| !stands) {
                all.extend(own.iter().map(|(first, last)| (*first, *last, site.index + 1)));
            }
            for (admit, admits) in admit.iter_mut().zip(seen.admits) {
                if admits && !stands {
                    admit.push(site.index);
                }
            }
            self.waits.max = self.waits.max.max(seen.waiting);
            self.waits.longest_ms = self.waits.longest_ms.max(seen.waited[0].as_millis() as u64);
            if seen.waiting > MAX_WAITING || seen.waited[0] > self.max_call_wait + LATE || seen.waited[1] > LONGEST_CALL
            {
                let Seen { waiting, waited, .. } = seen;
                let text = format!(
                    "{waiting} calls wait at {} for a module, for {:?}, or {:?} for its start; {MAX_WAITING} may, for {:?}",
                    site.name, waited[0], waited[1], self.max_call_wait
                );
                book::violation("I10", text);
            }
            let Some(term) = seen.leads_in else { continue };
            let leader = self.leaders.entry(term).or_insert(site.index);
            if *leader != site.index {
                let text = format!("n{} and n{} lead in term {term}", *leader + 1, site.index + 1);
                book::violation("one leader a term", text);
            }
        }
        book::settle();
        self.check_status();
        for (service, admit) in SERVICES.iter().zip(admit) {
            if admit.len() > 1 {
                let names: Vec<&str> = admit.iter().map(|index| self.sites[*index].name.as_str()).collect();
                book::violation("INV-1, I2", format!("{service} is served by {names:?} at once"));
            }
        }
        for (service, mut ranges) in shards::SERVICES.iter().zip(hashes) {
            ranges.sort_unstable();
            if ranges.array_windows().any(|[(_, last, _), (first, ..)]| first <= last) {
                book::violation(
                    "INV-1, I2",
                    format!("a key of {service} has two owners; ranges and nodes: {ranges:?}"),
                );
            }
        }
        if let Some(panic) = PANIC.lock().unwrap_or_else(PoisonError::into_inner).take() {
            book::violation("no panic", panic);
        }
    }

    fn check_status(&mut self) {
        let running = self.sites.iter().filter(|site| site.serves() && site.standing.is_none() && !site.stops);
        let running: Vec<_> = running.map(Site::ingress).collect();
        status::check(&running, self.lease, |node| {
            let site = self.sites.iter_mut().find(|site| site.ingress() == node);
            site.and_then(|site| site.look(|seen| seen.problems())).unwrap_or_default()
        });
    }

    /// What is missing for the cluster to be well. (I11, I12)
    fn missing(&mut self) -> Option<String> {
        let mut live = BTreeMap::new();
        for site in &mut self.sites {
            if site.stops {
                return Some(format!("{} is about to stop", site.name));
            }
            let Some((name, generation)) = site.look(|seen| seen.incarnation()) else {
                return Some(format!("{} does not run, or has not joined", site.name));
            };
            live.insert(name, generation);
        }
        let placements: Vec<_> = self.sites.iter_mut().filter_map(|site| site.look(|seen| seen.placement())).collect();
        // The hosts of a pool follow its demand, and so are never at rest while clients call.
        let differs = placements.iter().any(|placement| !exclusive(placement).eq(exclusive(&placements[0])));
        if differs {
            return Some(format!("nodes have applied different placements: {placements:?}"));
        }
        // A call that begins at a host before that has heard of the pool takes no seat.
        if let Some(missing) = placements.iter().find_map(|placement| replicas::missing(placement, &live)) {
            return Some(missing);
        }
        for (module, record) in exclusive(&placements[0]) {
            let is_owned = record.owner.as_ref().is_some_and(|(owner, generation)| live.get(owner) == Some(generation));
            if !is_owned || !record.active || record.moving_to.is_some() || record.from.is_some() {
                return Some(format!("`{module}` is not settled: {record:?}; nodes: {live:?}"));
            }
        }
        for service in shards::SERVICES {
            let ranges =
                self.sites.iter_mut().filter_map(|site| site.look(|seen| seen.admitted_hashes(service))).flatten();
            if ranges.map(|(first, last)| (first..=last).len()).sum::<usize>() < 1 << 16 {
                return Some(format!("some keys of {service} are not served"));
            }
        }
        for (module, service) in MODULES.into_iter().zip(SERVICES) {
            let Some((owner, _)) = placements[0].records.get(module).and_then(|record| record.owner.as_ref()) else {
                return Some(format!("`{module}` is not placed"));
            };
            for site in &mut self.sites {
                let admits = site.look(|seen| seen.admits(service)) == Some(true);
                if admits != (site.name == *owner) {
                    return Some(format!("{} admits calls of `{module}`: {admits}, and {owner} owns it", site.name));
                }
            }
        }
        if let Some(module) = MOVED.into_iter().find(|module| !pulse::beats(module)) {
            return Some(format!("the task of `{module}` does not run (INV-9)"));
        }
        let leaders: BTreeSet<_> = self.sites.iter_mut().filter_map(|site| site.look(|seen| seen.leader())).collect();
        match leaders.iter().collect::<Vec<_>>().as_slice() {
            [Some(_)] => None,
            others => Some(format!("nodes take these for the leader: {others:?}")),
        }
    }
}

fn exclusive(placement: &Placement) -> impl Iterator<Item = (&String, &Record)> {
    placement.records.iter().filter(|(_, record)| record.kind == "exclusive")
}

/// Runs a plan on this thread, which should be a new one: what others did on it would show. Nodes keep their data below
/// `data`.
#[must_use]
pub fn run(plan: &Plan, data: &Path) -> Report {
    interpose::seed(plan.seed ^ 0x6f75_7470_6f73_7421);
    interpose::set_now(SECOND);
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        PANIC.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(panic.to_string());
    }));
    simulation::break_rule(plan.broken);
    simulation::watch(Watch { calls: book::hops, responses: book::passes });
    let mut random = StdRng::seed_from_u64(plan.seed);
    let mut world = World::new(&mut random, data);
    for site in world.sites.iter_mut() {
        site.machine.splits = plan.hog;
    }
    world.orders.borrow_mut().patient = plan.with.contains(&Fault::Mute);
    let mut chaos = Chaos::new(StdRng::seed_from_u64(random.random()), &plan.with);
    let mut report = Report { seed: plan.seed, nodes: world.sites.len(), ..Report::default() };
    let given_up = Rc::new(Cell::new(0_u64));
    story(&mut world, &mut chaos, plan, &mut random, &mut report, &given_up);
    let (moves, failovers) = book::changes();
    let violation = book::first_violation();
    let calls = book::calls();
    if let Some(violation) = &violation {
        tracing::error!("{violation}");
    }
    simulation::break_rule(None);
    report.given_up.1 = given_up.get();
    Report {
        hash: world.network.hash(),
        simulated_ms: world.now / MS,
        calls,
        hops: book::ways(),
        responses: book::responses(),
        outages: status::reported(),
        waits: world.waits,
        moves,
        failovers,
        splits: book::shards().1,
        faults: std::mem::take(&mut chaos.counts),
        sprung: chaos.sprung,
        starts: world.starts,
        network: world.network.counts(),
        violation,
        ..report
    }
}

/// Lets a module compute on all workers of each node, ten seconds at a time. No node may lose its lease (INV-9).
fn hog(world: &mut World, seconds: u64) {
    // The last node has its lease by then, and the first moves are over.
    const SETTLED_MS: u64 = 10_000;
    for ms in 0..SETTLED_MS + seconds * 1000 {
        for site in world.sites.iter_mut().filter(|_| ms >= SETTLED_MS) {
            site.machine.hogged = ms % 10_000 != 9_999;
            if site.look(|seen| seen.lease_holds()) != Some(true) {
                return book::violation("INV-9", format!("{} has lost its lease to a module that computes", site.name));
            }
        }
        world.tick();
    }
    for site in world.sites.iter_mut() {
        site.machine.hogged = false;
    }
}

fn story(
    world: &mut World,
    chaos: &mut Chaos,
    plan: &Plan,
    random: &mut StdRng,
    report: &mut Report,
    given_up: &Rc<Cell<u64>>,
) {
    begin(world);
    if plan.hog {
        hog(world, plan.seconds);
    }
    world.call(random.random_range(2..=4), random.random_range(5..=60), chaos.favourite);
    book::lists(|lists| lists.slow = true);
    simulation::disturb_store(true);
    // Things go wrong.
    let until = if plan.hog { world.now } else { world.now + plan.seconds * SECOND };
    while fine() && world.now < until {
        let World { now, sites, network, .. } = &mut *world;
        for order in chaos.step(*now, sites, network) {
            tracing::info!("{} is asked: {order:?}", sites[order.at].name);
            let module = order.module;
            let gives_up = order.to.is_none();
            match gives_up {
                true => report.given_up.0 += 1,
                false => report.moves_asked += 1,
            }
            let given_up = Rc::clone(given_up);
            sites[order.at].ask(order, move |response| match response {
                Ok(index) if gives_up => {
                    given_up.set(given_up.get() + 1);
                    book::given_up(module, index);
                }
                Ok(_) => {}
                Err(why) => tracing::info!("it was refused: {why}"),
            });
        }
        world.tick();
    }
    recover(world, chaos, report);
    world.orders.borrow_mut().calm = true;
    let until = world.now + CALM;
    while fine() && world.now < until {
        world.tick();
    }
    world.orders.borrow_mut().stop = true;
    let until = world.now + LAST;
    while fine() && world.orders.borrow().under_way > 0 {
        world.tick();
        if world.now >= until {
            book::violation("INV-4", "a call does not end".to_owned());
        }
    }
    let until = world.now + RECOVER;
    while fine() && world.now < until && !shards::is_delivered() {
        world.tick();
    }
    book::last_check();
    shards::last_check();
    if fine() {
        for site in &mut world.sites {
            let waiting = site.look(|seen| seen.waiting()).unwrap_or_default();
            if waiting > 0 {
                book::violation("I10", format!("{waiting} calls wait at {} although nobody calls", site.name));
            }
        }
    }
}

/// Returns whether no promise is broken so far.
fn fine() -> bool {
    book::first_violation().is_none()
}

/// Runs until the cluster serves all modules.
fn begin(world: &mut World) {
    let started_by = world.now + BEGIN;
    while fine() {
        world.tick();
        // The log ignores a document that is in force, so the site may apply it again.
        if world.now.is_multiple_of(SECOND) && world.sites[0].serves() {
            world.sites[0].apply(replicas::document());
        }
        match world.missing() {
            None => break,
            Some(missing) if world.now >= started_by => book::violation("a cluster begins", missing),
            Some(_) => {}
        }
    }
    tracing::info!("the cluster has begun");
}

/// Ends all faults, and runs until the cluster is well.
fn recover(world: &mut World, chaos: &mut Chaos, report: &mut Report) {
    tracing::info!("no more faults");
    let World { now, sites, network, .. } = &mut *world;
    chaos.end(*now, sites, network);
    world.orders.borrow_mut().crowds = false;
    book::lists(|lists| lists.slow = false);
    simulation::disturb_store(false);
    let ended = world.now;
    let mut well = None;
    while fine() {
        world.tick();
        match world.missing() {
            None => {
                let since = *well.get_or_insert(world.now);
                if world.now - since >= WELL {
                    report.recovered_ms = (since - ended) / MS;
                    break;
                }
            }
            Some(missing) => {
                well = None;
                if world.now - ended >= RECOVER {
                    book::violation("I11, I12", format!("30 s after the last fault: {missing}"));
                }
            }
        }
    }
    tracing::info!("the cluster is well");
}
