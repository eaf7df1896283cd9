//! Watches the modules from the control threads: samples who holds a thread, and reports troubles to the cluster.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_placement::{Notice, Proposal};
use outpost_proto::{id::ModuleName, text::names};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval},
};

use super::stuck::{self, Evacuation};
use crate::{
    call::table::Table,
    config::SupervisionSettings,
    context::marks::{self, Site},
    executor::Standby,
    host::lag::Lag,
    machine::{LeaseEnd, Threads},
    membership::{Membership, Symptom, Trouble, is_failing},
    module::{ACTIVATION, FACTORY},
    server::{Facts, Phase, View},
    supervision::{Incident, LeaseWatch, RefusalWatch, SAMPLE_INTERVAL, Stall, Stalls, Supervisor},
};

/// Troubles are published with every so many samples.
const PUBLISH_EVERY: u64 = 5;
/// A module is ejected once its stalls of one minute add up to this many times `supervision.stall_threshold`.
const EJECT_AFTER: u32 = 4;

/// How long `outpost status` shows a call that has lost two hosts. Its event stays.
const SUSPECTED_FOR: Duration = Duration::from_secs(60);

/// The calls that have lost two hosts lately, by module: the time of the report, and its text.
type Suspects = BTreeMap<ModuleName, (Instant, String)>;

/// The calls that one module has refused on this node.
#[derive(Default)]
struct Refusals {
    over_budget: RefusalWatch,
    overloaded: RefusalWatch,
}

impl Refusals {
    /// Samples the module's counters, and describes the refusals that last.
    fn symptoms(&mut self, now: Duration, supervisor: &Supervisor) -> Vec<Symptom> {
        let metrics = &supervisor.facts.observer.metrics;
        let mut symptoms = Vec::new();
        if self.over_budget.sample(now, metrics.over_budget.load(Ordering::Relaxed)) {
            let text = "the module's budget keeps refusing calls; raise `concurrency` or `queue` in the placement, or add hosts";
            symptoms.push(text.to_owned().into());
        }
        if self.overloaded.sample(now, metrics.shed.load(Ordering::Relaxed)) {
            let text =
                "the threads are overloaded and keep shedding calls; add CPU or nodes, and see `outpost module top`";
            symptoms.push(text.to_owned().into());
        }
        symptoms
    }
}

pub(super) struct Monitor {
    pub(super) facts: Arc<Facts>,
    pub(super) table: Arc<Table>,
    pub(super) view: View,
    pub(super) membership: Membership,
    pub(super) phase: watch::Sender<Phase>,
    pub(super) workers: Threads,
    pub(super) lag: Arc<Lag>,
    pub(super) lease: Arc<LeaseEnd>,
    pub(super) standby: Arc<Standby>,
    pub(super) settings: SupervisionSettings,
    /// The means to end a node with a stuck module; `None` if the node only reports such a module.
    pub(super) evacuation: Option<Evacuation>,
}

impl Monitor {
    /// Watches until the future is dropped.
    pub(super) async fn run(self) {
        let modules: BTreeMap<Site, &Arc<Supervisor>> =
            self.facts.supervisors().map(|it| (it.facts.host.site, it)).collect();
        let mut stalls = Stalls::new(self.settings.stall_threshold.get());
        let mut jobs = JoinSet::new();
        let mut ticks = interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let stuck_after = self.settings.stuck_threshold.get();
        let mut reported = false;
        let mut have_run = BTreeMap::new();
        let mut suspects = Suspects::new();
        let mut lease = LeaseWatch::default();
        let mut refusals: Vec<Refusals> = self.facts.supervisors().map(|_| Refusals::default()).collect();
        let started = Instant::now();
        for sample in 0.. {
            ticks.tick().await;
            while jobs.try_join_next().is_some() {}
            // The probe also wakes an idle worker, which takes over the sockets and timers from a blocked one.
            let probed = self.lag.begin();
            if probed {
                let lag = Arc::clone(&self.lag);
                jobs.spawn_on(async move { lag.probe().await }.boxed(), self.workers.handle());
            }
            self.standby.relieve(self.workers.handle());
            let mut holds = marks::sample(sample, |site| modules.contains_key(&site));
            let horizon = stalls.horizon(sample, self.workers.worked());
            holds.retain(|hold| hold.since >= horizon || !uses_shared_threads(&modules, hold.site));
            let began = holds.iter().any(|hold| hold.since + 1 == sample && uses_shared_threads(&modules, hold.site));
            let mut by_module: BTreeMap<Site, Vec<Stall>> = BTreeMap::new();
            for stall in stalls.look(sample, holds) {
                by_module.entry(stall.site.module()).or_default().push(stall);
            }
            for (module, stalls) in &by_module {
                self.judge(modules[module], stalls, &mut jobs);
            }
            let stands = stalls.standstill(sample, probed || began) >= stuck_after;
            if stands {
                let shared = by_module.keys().filter(|site| uses_shared_threads(&modules, **site));
                let blamed = names(shared.map(|site| modules[site].module()));
                stuck::all_workers(&self.view, &blamed, self.evacuation.is_some(), reported);
            }
            reported = stands;
            if sample % PUBLISH_EVERY == 0 {
                self.membership.set_lease(lease.sample(started.elapsed(), self.lease.held_term()));
                self.note_suspects(&mut suspects);
                self.publish(&mut have_run, &suspects, &mut refusals, started.elapsed());
            }
        }
    }

    /// Acts on the polls of one module that hold their threads now.
    fn judge(&self, supervisor: &Arc<Supervisor>, stalls: &[Stall], jobs: &mut JoinSet<()>) {
        let threads = supervisor.threads();
        if threads == 0 {
            // A module that is alone on its node disturbs nobody.
            let ejects = self.settings.evict_on_stall && self.facts.hosted_modules().len() > 1;
            for stall in stalls {
                let starts = [FACTORY, ACTIVATION].iter().any(|name| supervisor.facts.host.site.at(name) == stall.site);
                let eject_after = (ejects && !starts).then(|| self.settings.stall_threshold.get() * EJECT_AFTER);
                supervisor.stalled(&self.name(supervisor, stall.site), *stall, eject_after);
            }
        }
        // A module may hold its own threads, as long as one of them moves on.
        let stuck: Vec<&Stall> =
            stalls.iter().filter(|stall| stall.held >= self.settings.stuck_threshold.get()).collect();
        if stuck.len() as u64 >= threads
            && let Some(stall) = stuck.iter().find(|stall| stall.held.as_secs() > stall.reported.as_secs())
        {
            let by = self.name(supervisor, stall.site);
            let held = Duration::from_secs(stall.held.as_secs());
            let consequence = match &self.evacuation {
                None => "the node stays up (cluster.abort_when_stuck = false)",
                Some(evacuation) if evacuation.begin(supervisor, jobs) => {
                    "another node takes the module over, and this node ends once its other modules have left"
                }
                Some(_) => "the node stays up, since no other node could take over",
            };
            let text = format!("the module is stuck: {by} has held its thread for {held:?}; {consequence}");
            supervisor.report(Incident::ModuleStuck, consequence, &text);
        }
    }

    /// Returns the name of the method or task at a site. The name comes from the program, and never from a caller.
    fn name(&self, supervisor: &Supervisor, site: Site) -> String {
        let slots = self.table.slots().filter(|slot| slot.facts().host.site == site.module());
        let known =
            slots.flat_map(|slot| slot.service.deliveries.paths()).chain([FACTORY, ACTIVATION].map(str::to_owned));
        let mut names: Vec<String> = known.filter(|name| site.module().at(name) == site).collect();
        names.extend(supervisor.task_at(site).map(|task| format!("task `{task}`")));
        names.sort();
        if names.is_empty() { "a call".to_owned() } else { names.join(" or ") }
    }

    /// Reports the calls that have lost two hosts. Only the node where such a call began is left to know of it.
    fn note_suspects(&self, suspects: &mut Suspects) {
        suspects.retain(|_, (since, _)| since.elapsed() < SUSPECTED_FOR);
        for supervisor in self.facts.supervisors() {
            let Some(suspicion) = supervisor.facts.suspect.take() else { continue };
            if supervisor.note(Incident::ModuleHostsLost, &suspicion.method, &suspicion.text) {
                tracing::error!(module = %supervisor.module(), "{}", suspicion.text);
            }
            suspects.insert(supervisor.module().clone(), (Instant::now(), suspicion.text));
        }
    }

    /// Tells other nodes the troubles of the modules here, and sets whether this node is ready. Only modules that
    /// `have_run` here, or whose state was tried here, can have troubles, apart from `suspects`, refusals and ejected hosts.
    fn publish<'a>(
        &'a self,
        have_run: &mut BTreeMap<&'a str, &'a Supervisor>,
        suspects: &Suspects,
        refusals: &mut [Refusals],
        now: Duration,
    ) {
        let hosting = self.facts.hosting();
        let mut hosted: BTreeMap<&str, Vec<&ModuleName>> = BTreeMap::new();
        for name in hosting.keys() {
            hosted.entry(name.module()).or_default().push(name);
        }
        if !hosted.keys().all(|module| have_run.contains_key(module)) {
            let all = self.facts.supervisors().map(|it| (it.module().as_str(), &**it));
            have_run.extend(all.filter(|(module, _)| hosted.contains_key(module)));
        }
        have_run.extend(self.facts.unreadable().map(|it| (it.module().as_str(), it)));
        let unstartable = self.facts.supervisors().filter(|it| it.starts().failure.is_some());
        have_run.extend(unstartable.map(|it| (it.module().as_str(), &**it)));
        let troubles =
            have_run.iter().flat_map(|(module, it)| it.troubles(hosted.get(module).map_or(&[], Vec::as_slice)));
        let mut troubles: BTreeMap<ModuleName, Trouble> = troubles.collect();
        for (module, (_, text)) in suspects {
            troubles.entry(module.clone()).or_default().symptoms.insert(0, text.clone().into());
        }
        for (supervisor, refusals) in self.facts.supervisors().zip(refusals) {
            for symptom in refusals.symptoms(now, supervisor) {
                troubles.entry(supervisor.module().clone()).or_default().symptoms.push(symptom);
            }
            for text in supervisor.facts.outliers.troubles() {
                let symptom = Symptom::new(Symptom::EJECTED, text);
                troubles.entry(supervisor.module().clone()).or_default().symptoms.push(symptom);
            }
            if let Some(reason) = supervisor.facts.unreached.reason(Instant::now()) {
                troubles.entry(supervisor.module().clone()).or_default().unreached = Some(reason);
            }
        }
        let unready = is_failing(&self.view.me, &troubles, &self.view.members.borrow());
        let (from, to) = if unready { (Phase::Serving, Phase::Failing) } else { (Phase::Failing, Phase::Serving) };
        change_phase(&self.phase, from, to);
        self.membership.set_troubles(troubles);
    }
}

/// Returns whether the module of a site runs on the shared workers.
fn uses_shared_threads(modules: &BTreeMap<Site, &Arc<Supervisor>>, site: Site) -> bool {
    modules[&site.module()].threads() == 0
}

/// Changes the node's phase, but only if it is `from`: other tasks change it too.
pub(super) fn change_phase(phase: &watch::Sender<Phase>, from: Phase, to: Phase) {
    phase.send_if_modified(|phase| {
        if *phase != from {
            return false;
        }
        *phase = to;
        true
    });
}

/// Writes the supervisors' notices into the cluster's events, until the future is dropped.
pub(super) async fn announce(view: View, mut notices: mpsc::Receiver<Notice>) {
    while let Some(notice) = notices.recv().await {
        if let Err(error) = view.log.propose(Proposal::of_notice(view.log.clock().now(), &view.me, notice)).await {
            tracing::debug!(%error, "the placement log did not take an event");
        }
    }
}
