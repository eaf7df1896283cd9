//! Runs the simulation for a single seed.
//!
//! After the cluster starts, faults are injected while clients make calls and an operator moves modules. The faults
//! then stop, and the cluster must recover.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use outpost::simulation::{self, AssignmentRecord, Placement, ProbeHooks, SafetyRule};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use serde::{Deserialize, Serialize};

use crate::{
    app::{MODULES, MOVED, SERVICES},
    attempt_checks,
    book::{self, Calls, Violation},
    chaos::{Chaos, Fault},
    clients::{self, ClientControl, ClientStrategy, MAX_WAITING},
    index_checks, indexes, interpose,
    machine::{Machine, Names, set_right_time},
    network::{Counts, MS, NetworkHandle, Quality},
    parcels,
    paths::Hops,
    pulse, replicas,
    reply_checks::{self, ReplyStats},
    shards,
    shards::RollbackStats,
    site::{Ended, NodeSample, SimNode},
    status, store,
};

/// A second, in nanoseconds.
pub(crate) const SECOND: u64 = 1000 * MS;
/// Time allowed for the cluster to start.
const BEGIN: u64 = 60 * SECOND;
/// Time allowed for the cluster to recover (INV-6).
const RECOVER: u64 = 30 * SECOND;
/// Time for which the cluster must stay healthy to count as recovered.
const WELL: u64 = 2 * SECOND;
/// Duration of the phase after recovery in which every call must succeed.
const CALM: u64 = 6 * SECOND;
/// Time allowed for the final calls to complete.
const LAST: u64 = 8 * SECOND;

/// Tolerance for timers, which have millisecond granularity.
const LATE: Duration = Duration::from_millis(2);
/// Upper bound on the deadline of any call.
const LONGEST_CALL: Duration = Duration::from_millis(8100);

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Seed from which all random choices are derived.
    pub seed: u64,
    /// Duration of fault injection, in simulated seconds.
    pub seconds: u64,
    /// Safety rule to disable, in order to verify that the simulation detects it.
    pub broken: Option<SafetyRule>,
    /// Faults to enable in addition to the defaults.
    pub with: Vec<Fault>,
    /// Faults to enable instead of the defaults, unless this is empty.
    pub only: Vec<Fault>,
    /// Whether the only fault is a module that blocks all workers on every node.
    pub hog: bool,
}

/// Statistics on calls queued for a module.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Waits {
    /// Largest number of calls queued at once on a single node.
    pub max: usize,
    /// Longest time that a call spent queued.
    pub longest_ms: u64,
}

/// The results of a run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// Digest of all delivered traffic, in order. Runs with the same seed have the same digest.
    pub hash: u64,
    /// Duration of the run, in simulated time.
    pub simulated_ms: u64,
    /// Number of nodes.
    pub nodes: usize,
    /// Call outcomes.
    pub calls: Calls,
    /// Forwarding statistics.
    pub hops: Hops,
    /// Number of responses checked.
    pub responses: u64,
    /// Outages longer than a lease, all of which were reported by `status`.
    pub outages: status::Reported,
    /// Queueing statistics.
    pub waits: Waits,
    /// Number of moves requested by the operator.
    pub moves_asked: u64,
    /// Number of aborts requested by the operator, and the number that succeeded.
    pub given_up: (u64, u64),
    /// Number of completed moves.
    pub moves: u64,
    /// Number of ownership changes that were not moves.
    pub failovers: u64,
    /// Number of completed splits.
    pub splits: u64,
    /// Statistics on store rollbacks.
    pub rollbacks: RollbackStats,
    /// Statistics on replies and jobs.
    pub replies: ReplyStats,
    /// Faults by kind.
    pub faults: BTreeMap<String, u64>,
    /// Number of faults injected at a specific step of a move.
    pub sprung: u64,
    /// Number of processes started.
    pub starts: u64,
    /// Time taken to recover, in simulated time.
    pub recovered_ms: u64,
    /// Network statistics.
    pub network: Counts,
    /// First invariant violation, if any.
    pub violation: Option<Violation>,
}

/// Message of the first panic in any task.
static PANIC: Mutex<Option<String>> = Mutex::new(None);

struct World {
    now: u64,
    network: NetworkHandle,
    names: Names,
    random: StdRng,
    sites: Vec<SimNode>,
    clients: Machine,
    orders: Rc<RefCell<ClientControl>>,
    starts: u64,
    /// Maximum time that a call may wait for a module.
    max_call_wait: Duration,
    lease: Duration,
    waits: Waits,
}

impl World {
    fn new(random: &mut StdRng) -> Self {
        let nodes = random.random_range(3..=5);
        let far = random.random_bool(0.3);
        let usual = Quality {
            min: if far { 5.0 } else { 0.1 },
            max: if far { random.random_range(10.0..60.0) } else { random.random_range(0.5..5.0) },
            loss: if random.random_bool(0.5) { 0.0 } else { random.random_range(0.0..0.02) },
        };
        let network = NetworkHandle::new(random.random(), usual);
        let names = Names::default();
        let lease = random.random_range(3..=8);
        // With fast failure detection, a node is declared dead long before its lease expires, so safety depends on the
        // lease alone.
        let (gossip_ms, phi) = match random.random_bool(0.6) {
            true => (random.random_range(100..=150), random.random_range(5..=8)),
            false => (random.random_range(100..=500), random.random_range(6..=16)),
        };
        let max_call_wait = random.random_range(1..6);
        let settings = [
            ("cluster.gossip_interval", format!("{gossip_ms}ms")),
            ("cluster.phi_threshold", phi.to_string()),
            ("cluster.lease_duration", format!("{lease}s")),
            ("cluster.move_timeout", format!("{}s", random.random_range(2..30))),
            ("cluster.drain_timeout", format!("{}s", random.random_range(1..20))),
            ("cluster.max_rebalance_moves", random.random_range(0..=2).to_string()),
            ("cluster.max_call_wait", format!("{max_call_wait}s")),
            ("cluster.max_waiting_calls", MAX_WAITING.to_string()),
            ("store.timeout", "1s".to_owned()),
            ("node.stop_timeout", format!("{}s", random.random_range(2..20))),
        ];
        let settings = settings.map(|(key, value)| (key.to_owned(), value));
        let sites: Vec<SimNode> = (0..nodes).map(|index| SimNode::new(index, &network, &names, &settings)).collect();
        let mut clients = Machine::new("clients", Ipv4Addr::new(10, 1, 0, 1).into(), &network, &names, SECOND);
        let orders = Rc::new(RefCell::new(ClientControl::default()));
        clients.start(std::future::pending::<()>);
        let random = StdRng::seed_from_u64(random.random());
        let max_call_wait = Duration::from_secs(max_call_wait);
        let lease = Duration::from_secs(lease);
        let waits = Waits::default();
        Self { now: 0, network, names, random, sites, clients, orders, starts: 0, max_call_wait, lease, waits }
    }

    fn call(&mut self, clients: usize, pause_ms: u64, focus: &'static str) {
        for client in 0..=clients {
            let habit = if client < clients { ClientStrategy::Random } else { ClientStrategy::Persistent };
            let board = Arc::clone(&self.clients.board);
            let orders = Rc::clone(&self.orders);
            self.clients.spawn(shards::call(format!("k{client}"), habit, Arc::clone(&board), Rc::clone(&orders)));
            self.clients.spawn(clients::call(format!("c{client}"), habit, board, orders, pause_ms, focus));
        }
        for client in 0..replicas::CLIENTS {
            let board = Arc::clone(&self.clients.board);
            self.clients.spawn(replicas::call(format!("r{client}"), board, Rc::clone(&self.orders)));
        }
        self.clients.spawn(parcels::call(Arc::clone(&self.clients.board), Rc::clone(&self.orders)));
        self.clients.spawn(crate::state::rival());
        self.orders.borrow_mut().crowds = true;
        let board = Arc::clone(&self.clients.board);
        let orders = Rc::clone(&self.orders);
        self.clients.spawn(clients::crowd(board, orders, focus));
    }

    /// Advances the simulation by one millisecond.
    fn tick(&mut self) {
        self.now += MS;
        book::at(self.now / MS);
        set_right_time(self.now);
        self.network.advance(self.now);
        for site in &mut self.sites {
            if site.start_when_due(self.now, &self.network, &self.names) {
                self.starts += 1;
                tracing::info!("starting {}", site.name);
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
            tracing::warn!("{} exited: {ended:?}", site.name);
            self.network.note(&format!("{} ended", site.name));
            site.restart_at = Some(self.now + SECOND);
            match ended {
                Ended::Stopped => {}
                Ended::NotStarted(why) => book::violation("node startup", format!("{}: {why}", site.name)),
                Ended::Failed(why) => book::violation("INV-33, node ended", format!("{}: {why}", site.name)),
            }
        }
        self.orders.borrow_mut().nodes = self.sites.iter().map(SimNode::ingress).collect();
        self.check();
    }

    /// Checks the invariants that must hold after every millisecond.
    fn check(&mut self) {
        let now = self.now;
        let mut admit: [Vec<usize>; SERVICES.len()] = Default::default();
        let mut hashes: [Vec<_>; 2] = Default::default();
        for site in &mut self.sites {
            let stands = site.pause.is_some_and(|(until, _)| now < until);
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
                let NodeSample { waiting, waited, .. } = seen;
                let text = format!(
                    "{waiting} calls are queued for a module on {} (longest wait {:?}, or {:?} during startup); the \
                     limits are {MAX_WAITING} calls and {:?}",
                    site.name, waited[0], waited[1], self.max_call_wait
                );
                book::violation("INV-4, wait queue", text);
            }
        }
        book::settle();
        self.check_status();
        index_checks::check();
        reply_checks::check();
        report_reply_violation();
        for (service, admit) in SERVICES.iter().zip(admit) {
            if admit.len() > 1 {
                let names: Vec<&str> = admit.iter().map(|index| self.sites[*index].name.as_str()).collect();
                book::violation("INV-1, two owners", format!("{service} is served by {names:?} at once"));
            }
        }
        for (service, mut ranges) in shards::SERVICES.iter().zip(hashes) {
            ranges.sort_unstable();
            if ranges.array_windows().any(|[(_, last, _), (first, ..)]| first <= last) {
                book::violation(
                    "INV-1, two owners",
                    format!("a key of {service} has two owners; ranges and nodes: {ranges:?}"),
                );
            }
        }
        report_panic();
    }

    fn check_status(&mut self) {
        let running = self.sites.iter().filter(|site| site.serves() && site.pause.is_none() && !site.stops);
        let running: Vec<_> = running.map(SimNode::ingress).collect();
        status::check(&running, self.lease, |node| {
            let site = self.sites.iter_mut().find(|site| site.ingress() == node);
            site.and_then(|site| site.look(|seen| seen.problems())).unwrap_or_default()
        });
    }

    /// Describes why the cluster is not healthy yet, or returns `None` if it is (INV-6).
    fn missing(&mut self) -> Option<String> {
        let mut live = BTreeMap::new();
        for site in &mut self.sites {
            if site.stops {
                return Some(format!("{} is about to stop", site.name));
            }
            let Some((name, generation)) = site.look(|seen| seen.incarnation()) else {
                return Some(format!("{} is not running or has not joined", site.name));
            };
            live.insert(name, generation);
            if let Some(problem) = site.look(|seen| seen.store_problem()).flatten() {
                return Some(format!("{} cannot use the store: {problem}", site.name));
            }
        }
        let placements: Vec<_> = self.sites.iter_mut().filter_map(|site| site.look(|seen| seen.placement())).collect();
        // Only exclusive modules are compared, because a pool keeps scaling while clients are calling it.
        let differs = placements.iter().any(|placement| !exclusive(placement).eq(exclusive(&placements[0])));
        if differs {
            return Some(format!("nodes have applied different placements: {placements:?}"));
        }
        // A call that starts before its host has learned about the pool would bypass the concurrency limit.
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
                    return Some(format!("{} has admits={admits} for `{module}`, but the owner is {owner}", site.name));
                }
            }
        }
        if let Some(module) = MOVED.into_iter().find(|module| !pulse::beats(module)) {
            return Some(format!("the task of `{module}` is not running (INV-9)"));
        }
        let leaders: BTreeSet<_> = self.sites.iter_mut().filter_map(|site| site.look(|seen| seen.leader())).collect();
        match leaders.iter().collect::<Vec<_>>().as_slice() {
            [Some(_)] => None,
            others => Some(format!("nodes do not agree on a leader: {others:?}")),
        }
    }
}

fn exclusive(placement: &Placement) -> impl Iterator<Item = (&String, &AssignmentRecord)> {
    placement.records.iter().filter(|(_, record)| record.kind == "exclusive")
}

/// Runs a plan on the current thread.
///
/// This should be called on a fresh thread, because existing thread-local state would affect the run.
#[must_use]
pub fn run(plan: &Plan) -> Report {
    interpose::seed(plan.seed ^ 0x6f75_7470_6f73_7421);
    interpose::set_now(SECOND);
    std::panic::set_hook(Box::new(|panic| {
        eprintln!("{panic}");
        PANIC.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(panic.to_string());
    }));
    simulation::break_rule(plan.broken);
    indexes::configure(plan.broken);
    reply_checks::configure(plan.broken);
    simulation::watch(ProbeHooks { calls: book::hops, responses: book::passes });
    let mut random = StdRng::seed_from_u64(plan.seed);
    let mut world = World::new(&mut random);
    for site in world.sites.iter_mut() {
        site.machine.splits = plan.hog;
    }
    world.orders.borrow_mut().patient = plan.with.contains(&Fault::Mute) || plan.only.contains(&Fault::Mute);
    let mut chaos = Chaos::new(StdRng::seed_from_u64(random.random()), &plan.with, &plan.only);
    let mut report = Report { seed: plan.seed, nodes: world.sites.len(), ..Report::default() };
    let given_up = Rc::new(Cell::new(0_u64));
    scenario(&mut world, &mut chaos, plan, &mut random, &mut report, &given_up);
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
        rollbacks: store::stats(),
        replies: reply_checks::stats(),
        faults: std::mem::take(&mut chaos.counts),
        sprung: chaos.sprung,
        starts: world.starts,
        network: world.network.counts(),
        violation,
        ..report
    }
}

/// Blocks all workers on every node for ten seconds at a time, and checks that no node loses its lease (INV-9).
fn hog(world: &mut World, seconds: u64) {
    // By this time every node holds a lease and the initial moves have completed.
    const SETTLED_MS: u64 = 10_000;
    for ms in 0..SETTLED_MS + seconds * 1000 {
        for site in world.sites.iter_mut().filter(|_| ms >= SETTLED_MS) {
            site.machine.hogged = ms % 10_000 != 9_999;
            if site.look(|seen| seen.lease_holds()) != Some(true) {
                return book::violation(
                    "INV-9",
                    format!("{} lost its lease while its workers were blocked", site.name),
                );
            }
        }
        world.tick();
    }
    for site in world.sites.iter_mut() {
        site.machine.hogged = false;
    }
}

fn scenario(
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
    world.call(random.random_range(2..=4), random.random_range(5..=60), chaos.focus);
    book::lists(|lists| lists.slow = true);
    if plan.only == [Fault::Stop] {
        attempt_checks::enable();
    } else {
        simulation::disturb_store(true);
    }
    // Fault injection phase.
    let until = if plan.hog { world.now } else { world.now + plan.seconds * SECOND };
    while fine() && world.now < until {
        let World { now, sites, network, .. } = &mut *world;
        for order in chaos.step(*now, sites, network) {
            tracing::info!("operator request to {}: {order:?}", sites[order.at].name);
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
                Err(why) => tracing::info!("operator request rejected: {why}"),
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
    while fine() && world.orders.borrow().in_flight > 0 {
        world.tick();
        if world.now >= until {
            book::violation("INV-4", "a call never completed".to_owned());
        }
    }
    let until = world.now + RECOVER;
    while fine() && world.now < until && !(shards::is_delivered() && reply_checks::is_delivered()) {
        world.tick();
    }
    let running: Vec<(String, u64)> =
        world.sites.iter_mut().filter_map(|site| site.look(|seen| seen.incarnation())).collect();
    book::last_check();
    store::last_check(&running);
    shards::last_check(store::is_rollback_unnoticed());
    index_checks::last_check();
    reply_checks::last_check(store::is_rollback_unnoticed());
    report_reply_violation();
    if fine() {
        for site in &mut world.sites {
            let waiting = site.look(|seen| seen.waiting()).unwrap_or_default();
            if waiting > 0 {
                book::violation(
                    "INV-4, wait queue",
                    format!("{waiting} calls are still queued on {} after all clients stopped", site.name),
                );
            }
        }
    }
}

/// Returns `true` if no invariant has been violated so far.
pub(crate) fn fine() -> bool {
    book::first_violation().is_none()
}

/// Runs until the cluster serves all modules.
fn begin(world: &mut World) {
    let started_by = world.now + BEGIN;
    while fine() {
        world.tick();
        // Applying the current document again is a no-op, so it is safe to retry every second.
        if world.now.is_multiple_of(SECOND) && world.sites[0].serves() {
            world.sites[0].apply(replicas::document());
        }
        match world.missing() {
            None => break,
            Some(missing) if world.now >= started_by => book::violation("cluster startup", missing),
            Some(_) => {}
        }
    }
    tracing::info!("cluster started");
}

/// Reverts all faults and runs until the cluster has recovered.
fn recover(world: &mut World, chaos: &mut Chaos, report: &mut Report) {
    tracing::info!("fault injection stopped");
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
                    book::violation("INV-6", format!("30 s after the last fault: {missing}"));
                }
            }
        }
    }
    tracing::info!("cluster recovered");
}

pub(crate) fn report_panic() {
    if let Some(panic) = PANIC.lock().unwrap_or_else(PoisonError::into_inner).take() {
        book::violation("no panic", panic);
    }
}

fn report_reply_violation() {
    if let Some((invariant, text)) = reply_checks::take_violation() {
        book::violation(invariant, text);
    }
}
