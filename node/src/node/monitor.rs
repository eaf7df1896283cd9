//! Module health monitoring.
//!
//! The monitor runs on the control threads, so it keeps working when the workers are blocked. It samples which module
//! is running on each thread and reports problems to the cluster.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::FutureExt as _;
use indexmap::IndexMap;
use outpost_call::{
    context::marks::{self, PollSite},
    executor::Standby,
    host::lag::SchedulerLag,
    routing::table::ServiceTable,
};
use outpost_cluster::{LeaderContact, Leadership, Membership, is_failing};
use outpost_core::{
    config::SupervisionSettings,
    health::{LeaseHealth, ModuleHealth, Symptom},
    machine::{LeaseExpiry, Threads},
};
use outpost_module::{
    ACTIVATION, FACTORY,
    supervision::{Incident, LeaseWatch, Problem, RejectionWatch, SAMPLE_INTERVAL, Stall, StallDetector, Supervisor},
};
use outpost_placement::{Notice, Proposal};
use outpost_proto::{id::ModuleName, text::names};
use outpost_server::{ClusterHandle, NodeInfo, NodePhase};
use outpost_store::node_store::NodeStore;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, timeout},
};

use super::stuck::{self, Evacuation};

/// Problems are published to the cluster once every this many samples.
const PUBLISH_EVERY: u64 = 5;
/// A module is evicted if its total stall time within one minute reaches this multiple of
/// `supervision.stall_threshold`.
const EVICTION_STALL_FACTOR: u32 = 4;

/// How long `outpost status` shows a suspected poison call. The corresponding event remains in the cluster log.
const POISON_CALL_REPORT_TTL: Duration = Duration::from_secs(60);

/// The time and text of each module's latest poison call report. A call is suspected of being a poison call if two
/// hosts were lost while running it.
type PoisonCallReports = IndexMap<ModuleName, (Instant, String)>;

/// Tracks a module's rejected calls on this node.
#[derive(Default)]
struct RejectionTrackers {
    over_budget: RejectionWatch,
    overloaded: RejectionWatch,
}

impl RejectionTrackers {
    /// Samples the module's rejection counters and returns a symptom for each one that keeps rising.
    fn symptoms(&mut self, now: Duration, supervisor: &Supervisor) -> Vec<Symptom> {
        let metrics = &supervisor.info.observer.metrics;
        let mut symptoms = Vec::new();
        if self.over_budget.sample(now, metrics.over_budget.load(Ordering::Relaxed)) {
            let text = "calls are being rejected because the module is over its budget; increase `concurrency` or `queue` in \
                 the placement, or add hosts";
            symptoms.push(text.to_owned().into());
        }
        if self.overloaded.sample(now, metrics.shed.load(Ordering::Relaxed)) {
            let text = "calls are being shed because the worker threads are overloaded; add CPUs or nodes, and check \
                 `outpost module top MODULE`";
            symptoms.push(text.to_owned().into());
        }
        symptoms
    }
}

pub(super) struct Monitor {
    pub(super) info: Arc<NodeInfo>,
    pub(super) table: Arc<ServiceTable>,
    pub(super) view: ClusterHandle,
    pub(super) membership: Membership,
    pub(super) phase: watch::Sender<NodePhase>,
    pub(super) workers: Threads,
    pub(super) lag: Arc<SchedulerLag>,
    pub(super) lease: Arc<LeaseExpiry>,
    pub(super) store: Option<Arc<NodeStore>>,
    pub(super) lease_duration: Duration,
    pub(super) standby: Arc<Standby>,
    pub(super) settings: SupervisionSettings,
    /// Evacuates the node when a module is stuck. If `None`, stuck modules are only reported.
    pub(super) evacuation: Option<Evacuation>,
}

impl Monitor {
    /// Runs the sampling loop. Never returns.
    pub(super) async fn run(self) {
        let modules: IndexMap<PollSite, &Arc<Supervisor>> =
            self.info.supervisors().map(|it| (it.info.host.site, it)).collect();
        let mut stalls = StallDetector::new(self.settings.stall_threshold.get());
        let mut jobs = JoinSet::new();
        let mut ticks = interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let stuck_after = self.settings.stuck_threshold.get();
        let mut reported = false;
        let mut have_run = IndexMap::new();
        let mut suspects = PoisonCallReports::new();
        let mut lease = LeaseWatch::default();
        let mut rejections: Vec<RejectionTrackers> =
            self.info.supervisors().map(|_| RejectionTrackers::default()).collect();
        let started = Instant::now();
        let mut store_failing_since = None;
        let mut sample = 0;
        let mut publish_at = 0;
        loop {
            ticks.tick().await;
            // A `JoinSet` retains finished tasks until they are joined, so reap them to keep it from growing.
            while jobs.try_join_next().is_some() {}
            let busy_times = self.workers.busy_times();
            let is_idle = busy_times.iter().all(Option::is_none);
            // Spawning the probe also wakes an idle worker, which then takes over polling I/O and timers from a blocked
            // one. Skip the probe if all workers are idle, since none of them can be blocked.
            let probed = !is_idle && self.lag.begin();
            if probed {
                let lag = Arc::clone(&self.lag);
                jobs.spawn_on(async move { lag.probe().await }.boxed(), self.workers.handle());
            }
            self.standby.hand_off_stalled(self.workers.handle());
            let mut holds = marks::sample(sample, |site| modules.contains_key(&site));
            // Ignore polls that have been moved off the shared workers, for example by `block_in_place`.
            let horizon = stalls.horizon(sample, busy_times);
            holds.retain(|hold| hold.since >= horizon || !uses_shared_threads(&modules, hold.site));
            let started_at =
                holds.iter().any(|hold| hold.since + 1 == sample && uses_shared_threads(&modules, hold.site));
            let mut by_module: IndexMap<PollSite, Vec<Stall>> = IndexMap::new();
            for stall in stalls.detect(sample, holds) {
                by_module.entry(stall.site.module()).or_default().push(stall);
            }
            for (module, stalls) in &by_module {
                self.handle_stalls(modules[module], stalls, &mut jobs);
            }
            // The workers are making progress if they are idle, the last probe has completed or a new poll has started.
            let all_stuck = stalls.time_without_progress(sample, is_idle || probed || started_at) >= stuck_after;
            if all_stuck {
                let shared = by_module.keys().filter(|site| uses_shared_threads(&modules, **site));
                let blamed = names(shared.map(|site| modules[site].module()));
                stuck::handle_blocked_workers(&self.view, &blamed, self.evacuation.is_some(), reported);
            }
            reported = all_stuck;
            let mut elapsed_samples = 1;
            if sample >= publish_at {
                publish_at = sample + PUBLISH_EVERY;
                let health = lease.sample(started.elapsed(), self.lease.valid_term());
                self.membership.set_lease(explain(health, &self.view.log.leadership().borrow()));
                self.report_poison_calls(&mut suspects);
                store_failing_since = self.can_only_renew().then(|| store_failing_since.unwrap_or_else(Instant::now));
                let lacks_store = store_failing_since.is_some_and(|since| since.elapsed() >= self.lease_duration);
                self.publish(&mut have_run, &suspects, &mut rejections, started.elapsed(), lacks_store);
                elapsed_samples = self.wait_while_idle().await.max(1);
            }
            sample += elapsed_samples;
        }
    }

    /// Returns `true` if the node holds a lease although its other requests to the store fail.
    ///
    /// This happens if the database has run out of connections. The node's shards would never fail over.
    fn can_only_renew(&self) -> bool {
        self.lease.is_valid() && self.store.as_ref().is_some_and(|store| store.is_unreachable())
    }

    /// Asks for the durable modules to be placed elsewhere, and keeps reporting the outage once they have left.
    fn avoid_durable_modules(&self, module_health: &mut BTreeMap<ModuleName, ModuleHealth>) {
        let Some(store) = &self.store else { return };
        let Some(error) = store.condition().borrow().outage.clone() else { return };
        for module in self.info.modules.iter().filter(|module| module.uses_store) {
            let health = module_health.entry(module.supervisor.module().clone()).or_default();
            health.avoid = Some("the node cannot reach the store".to_owned());
            let text = store.database.describe_outage(&error);
            health.symptoms.push(Symptom::new(Problem::StoreUnreachable.kind(), text));
        }
    }

    /// Pauses sampling until a module runs or it is time to publish again. Returns the number of sample intervals that
    /// have passed.
    async fn wait_while_idle(&self) -> u64 {
        // Register first, so that a poll that starts during the check below isn't missed.
        let next_poll = marks::next_poll();
        if self.workers.busy_times().iter().any(Option::is_some) {
            return 0;
        }
        let since = Instant::now();
        let _ = timeout(SAMPLE_INTERVAL * PUBLISH_EVERY as u32, next_poll).await;
        // Cap the result, because no module is to blame if the whole process was suspended.
        PUBLISH_EVERY.min(since.elapsed().div_duration_f64(SAMPLE_INTERVAL) as u64)
    }

    /// Handles the ongoing stalls of one module, escalating if the module is stuck.
    fn handle_stalls(&self, supervisor: &Arc<Supervisor>, stalls: &[Stall], jobs: &mut JoinSet<()>) {
        let threads = supervisor.threads();
        // Only stalls on the shared workers are reported, because dedicated threads don't hold up other modules.
        if threads == 0 {
            // There is no point in evicting a module that has the node to itself.
            let evicts = self.settings.evict_on_stall && self.info.hosted_modules().len() > 1;
            for stall in stalls {
                let starts = [FACTORY, ACTIVATION].iter().any(|name| supervisor.info.host.site.at(name) == stall.site);
                let evict_after =
                    (evicts && !starts).then(|| self.settings.stall_threshold.get() * EVICTION_STALL_FACTOR);
                supervisor.stalled(&self.name(supervisor, stall.site), *stall, evict_after);
            }
        }
        // A module with dedicated threads is only stuck if all of them are blocked.
        let stuck: Vec<&Stall> =
            stalls.iter().filter(|stall| stall.held >= self.settings.stuck_threshold.get()).collect();
        // Report the stall once per second, rather than on every sample.
        if stuck.len() as u64 >= threads
            && let Some(stall) = stuck.iter().find(|stall| stall.held.as_secs() > stall.reported.as_secs())
        {
            let by = self.name(supervisor, stall.site);
            let held = Duration::from_secs(stall.held.as_secs());
            let consequence = match &self.evacuation {
                None => "the node will keep running because `cluster.abort_when_stuck` is disabled",
                Some(evacuation) if evacuation.begin(supervisor, jobs) => {
                    "the module is failing over, and this node will exit once its other modules have moved"
                }
                Some(_) => "the node will keep running because no other node can take over",
            };
            let text = format!("module is stuck: {by} has blocked its thread for {held:?}; {consequence}");
            supervisor.report(Incident::ModuleStuck, consequence, &text);
        }
    }

    /// Returns the name of the method or task identified by `site`.
    ///
    /// The name is looked up in the program's own definitions, so it never contains caller-controlled input.
    fn name(&self, supervisor: &Supervisor, site: PollSite) -> String {
        let slots = self.table.slots().filter(|slot| slot.module_info().host.site == site.module());
        let known =
            slots.flat_map(|slot| slot.service.deliveries.paths()).chain([FACTORY, ACTIVATION].map(str::to_owned));
        let mut names: Vec<String> = known.filter(|name| site.module().at(name) == site).collect();
        names.extend(supervisor.task_at(site).map(|task| format!("task `{task}`")));
        names.sort();
        if names.is_empty() { "a call".to_owned() } else { names.join(" or ") }
    }

    /// Reports suspected poison calls.
    ///
    /// This has to happen on the node where the call originated, because the hosts that ran it are gone.
    fn report_poison_calls(&self, suspects: &mut PoisonCallReports) {
        suspects.retain(|_, (since, _)| since.elapsed() < POISON_CALL_REPORT_TTL);
        for supervisor in self.info.supervisors() {
            let Some(suspicion) = supervisor.info.suspect.take() else { continue };
            if supervisor.note(Incident::ModuleHostsLost, &suspicion.method, &suspicion.text) {
                tracing::error!(module = %supervisor.module(), "{}", suspicion.text);
            }
            suspects.insert(supervisor.module().clone(), (Instant::now(), suspicion.text));
        }
    }

    /// Publishes the problems of local modules over gossip and updates the node's readiness.
    ///
    /// Supervisors are only queried for modules that have run on this node (tracked in `have_run`), failed to start or
    /// failed a state check. Poison calls, rejections and ejected hosts are reported for any module.
    fn publish<'a>(
        &'a self,
        have_run: &mut IndexMap<&'a str, &'a Supervisor>,
        suspects: &PoisonCallReports,
        rejections: &mut [RejectionTrackers],
        now: Duration,
        lacks_store: bool,
    ) {
        let hosting = self.info.hosting();
        let mut hosted: IndexMap<&str, Vec<&ModuleName>> = IndexMap::new();
        for name in hosting.keys() {
            hosted.entry(name.module()).or_default().push(name);
        }
        if !hosted.keys().all(|module| have_run.contains_key(module)) {
            let all = self.info.supervisors().map(|it| (it.module().as_str(), &**it));
            have_run.extend(all.filter(|(module, _)| hosted.contains_key(module)));
        }
        have_run.extend(self.info.unreadable().map(|it| (it.module().as_str(), it)));
        let unstartable = self.info.supervisors().filter(|it| it.starts().failure.is_some());
        have_run.extend(unstartable.map(|it| (it.module().as_str(), &**it)));
        let module_health =
            have_run.iter().flat_map(|(module, it)| it.health_reports(hosted.get(module).map_or(&[], Vec::as_slice)));
        let mut module_health: BTreeMap<ModuleName, ModuleHealth> = module_health.collect();
        for (module, (_, text)) in suspects {
            module_health.entry(module.clone()).or_default().symptoms.insert(0, text.clone().into());
        }
        for (supervisor, rejections) in self.info.supervisors().zip(rejections) {
            for symptom in rejections.symptoms(now, supervisor) {
                module_health.entry(supervisor.module().clone()).or_default().symptoms.push(symptom);
            }
            for text in supervisor.info.outliers.describe_ejections() {
                let symptom = Symptom::new(Symptom::EJECTED, text);
                module_health.entry(supervisor.module().clone()).or_default().symptoms.push(symptom);
            }
            if let Some(reason) = supervisor.info.unreached.reason(Instant::now()) {
                module_health.entry(supervisor.module().clone()).or_default().unreached = Some(reason);
            }
        }
        if lacks_store {
            self.avoid_durable_modules(&mut module_health);
        }
        let unready = is_failing(&self.view.me, &module_health, &self.view.members.borrow());
        let (from, to) =
            if unready { (NodePhase::Serving, NodePhase::Failing) } else { (NodePhase::Failing, NodePhase::Serving) };
        change_phase(&self.phase, from, to);
        self.membership.set_module_health(module_health);
    }
}

/// Returns `true` if `site` belongs to a module that runs on the shared worker threads.
fn uses_shared_threads(modules: &IndexMap<PollSite, &Arc<Supervisor>>, site: PollSite) -> bool {
    modules[&site.module()].threads() == 0
}

/// Sets the node's phase to `to` if it is currently `from`.
///
/// The comparison is needed because other tasks update the phase concurrently.
pub(super) fn change_phase(phase: &watch::Sender<NodePhase>, from: NodePhase, to: NodePhase) {
    phase.send_if_modified(|phase| {
        if *phase != from {
            return false;
        }
        *phase = to;
        true
    });
}

/// Records supervision events in the placement log until the channel is closed.
pub(super) async fn announce(view: ClusterHandle, mut notices: mpsc::Receiver<Notice>) {
    while let Some(notice) = notices.recv().await {
        if let Err(error) = view.log.propose(Proposal::from_notice(view.log.clock().now(), &view.me, notice)).await {
            tracing::debug!(%error, "failed to record supervision event in the placement log");
        }
    }
}

/// Adds the cause to the report of a missing lease, if it is known.
fn explain(health: LeaseHealth, leadership: &Leadership) -> LeaseHealth {
    match (health, leadership.contact) {
        (LeaseHealth::Missing, _) if leadership.outage.is_some() => LeaseHealth::NoStore,
        (LeaseHealth::Missing, LeaderContact::CutOff | LeaderContact::CutOffFromMajority) => LeaseHealth::Isolated,
        _ => health,
    }
}
